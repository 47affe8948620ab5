//! Fallback series: a second registry in which a helper adds up its own increments while no home can take them.
//!
//! A label names the process, so these series have one writer without any agreement. They are in no state, and end
//! with the process. [`Homes`](crate::Homes) decides when they begin and end. See docs/internals/adr/0100-fallback-series.md.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use processors::span_ledger::Ledger;
use registry::{Limits, Registry, Snapshot};
use telemetry::Expected as _;

use super::{Instance, billed_samples};
use crate::collection::{Collected, CollectionKind, Collector, CollectorState};
use crate::push::aggregator::{Aggregator, Identity};
use crate::tenant_settings::limits;
use crate::tenants::Tenants;
use crate::time::{CorrectedTime, TenantTime};
use crate::usage::Meter;

/// The fallback series of an instance.
#[derive(Debug)]
pub(super) struct Fallback {
    /// It is locked before the locks of the instance.
    series: Mutex<Option<Box<Series>>>,
    /// Whether `series` is set, and how many it has. Ticks must not wait for a collection.
    is_on: AtomicBool,
    count: AtomicU64,
    /// The start of the instance, in milliseconds since the Unix epoch.
    started_ms: i64,
}

/// An instance as the writer of fallback series.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FallbackHandle<'a>(pub(super) &'a Instance);

#[derive(Debug)]
struct Series {
    aggregator: Aggregator,
    /// Its times and its budget are apart from those of the ordinary series, which a later home continues.
    collector: Collector,
    state: CollectorState,
    /// Its tallies have new ids, so they add to those of the home.
    usage: Meter,
}

impl Fallback {
    pub(super) fn new(started_ms: i64) -> Self {
        Self {
            series: Mutex::default(),
            is_on: AtomicBool::new(false),
            count: AtomicU64::new(0),
            started_ms,
        }
    }
}

impl FallbackHandle<'_> {
    /// Returns whether the helper's new counts are for fallback series. Then they must reach no home and no file.
    pub(crate) fn is_on(self) -> bool {
        self.0.fallback.is_on.load(Ordering::Relaxed)
    }

    /// Returns whether there are fallback series that have not ended.
    pub(crate) fn has_series(self) -> bool {
        self.series() > 0
    }

    /// Returns the number of these series after their last collection.
    pub(crate) fn series(self) -> u64 {
        self.0.fallback.count.load(Ordering::Relaxed)
    }

    /// Returns whether the instance may have counts that are older than this.
    pub(crate) fn may_have_counts_older_than(self, age: Duration) -> bool {
        let age_ms = self
            .0
            .clock
            .unix_millis()
            .abs_diff(self.0.fallback.started_ms);
        Duration::from_millis(age_ms) > age
    }

    /// Begins without series. `writer` is the value of their label.
    pub(crate) fn begin(self, tenants: &Tenants, writer: Arc<str>) {
        let Self(instance) = self;
        let (config, clock) = (instance.config(), &instance.clock);
        let identity = Identity {
            fallback_writer: Some(writer),
            ..instance.aggregator().identity.clone()
        };
        let (collector, now) = (
            Collector::new(clock.clone(), None),
            CorrectedTime::now(clock),
        );
        // Earlier series of this process had the same labels.
        let newest_ms = tenants.outlet.newest_ms(&identity.tenant, instance);
        collector.start_series_after(TenantTime::from_ms(now.ms().max(newest_ms.unwrap_or(0))));
        let registry = Registry::new(limits(&config), 1);
        *instance.fallback.series.lock() = Some(Box::new(Series {
            usage: Meter::new(&identity.tenant, tenants.dependencies.usage.clone()),
            aggregator: Aggregator::new(identity, config, registry, now.ms()),
            state: CollectorState::new(clock),
            collector,
        }));
        instance.fallback.is_on.store(true, Ordering::Relaxed);
    }

    /// Adds the helper's new counts to the series, and writes their samples. Returns the number of series whose counts
    /// were rejected. `is_last` says that the series end next, and no home may come for the counts.
    pub(crate) fn collect(self, tenants: &Tenants, is_last: bool) -> u64 {
        let Self(instance) = self;
        let mut series = instance.fallback.series.lock();
        let Some(series) = series.as_deref_mut() else {
            return 0;
        };
        let former = series.apply_settings(instance);
        // Counts without a sample stay with the helper. A takeover replaces the baselines of delta temporality, so a
        // last value must not be higher than the sample before it.
        let rejected = match is_last || former.is_some() || series.takes_samples(instance) {
            true => series.add_increments(instance),
            false => 0,
        };
        series.collect(instance, tenants, former.as_ref(), CollectionKind::Periodic);
        let registry = &series.aggregator.registry;
        // A series that is no longer active may still lack its staleness marker.
        let count = registry.active().series.max((!registry.is_empty()).into());
        instance.fallback.count.store(count, Ordering::Relaxed);
        rejected
    }

    /// Writes last values and staleness markers, and returns the number of series. Counts since the last sample are
    /// left for the home.
    pub(crate) fn end(self, tenants: &Tenants) -> u64 {
        let fallback = &self.0.fallback;
        let Some(mut series) = fallback.series.lock().take() else {
            return 0;
        };
        fallback.is_on.store(false, Ordering::Relaxed);
        fallback.count.store(0, Ordering::Relaxed);
        series.collect(self.0, tenants, None, CollectionKind::End)
    }
}

impl Series {
    /// Follows the settings of the helper. Returns the aggregator whose series must end for their external labels.
    fn apply_settings(&mut self, instance: &Instance) -> Option<Aggregator> {
        let (config, now_ms) = (instance.config(), instance.tenant_time().ms());
        if !Arc::ptr_eq(&self.aggregator.config, &config) {
            self.aggregator.registry.set_limits(limits(&config));
            self.aggregator = self.aggregator.with_config(config, now_ms);
        } else if let Some(next) = self.aggregator.with_postponed_buckets(now_ms) {
            self.aggregator = next;
        }
        self.aggregator.has_outdated_labels().then(|| {
            let registry = Registry::new(limits(&self.aggregator.config), 1);
            let next = self.aggregator.with_registry(registry, now_ms);
            std::mem::replace(&mut self.aggregator, next)
        })
    }

    /// Returns whether neither `sample_interval` nor the limit on billed samples defers a periodic collection now.
    fn takes_samples(&self, instance: &Instance) -> bool {
        let (source, collector, now) = (&self.aggregator, &self.collector, instance.tenant_time());
        !collector.is_before_samples(source)
            && !billed_samples::skips_collection(collector, source, CollectionKind::Periodic, now)
    }

    fn add_increments(&self, instance: &Instance) -> u64 {
        let Some((counts, _)) = instance.role().take_increments() else {
            return 0;
        };
        self.usage.add(&counts.usage);
        let restored = Snapshot::open(&counts.registry[..])
            .and_then(|snapshot| Registry::restore(Limits::default(), 1, snapshot, 0));
        // This process has just written them.
        let Some((increments, _)) = restored.ok().expected() else {
            return 0;
        };
        let now_ms = instance.tenant_time().ms();
        let added = self.aggregator.registry.add_increments(&increments, now_ms);
        instance.metrics.settled(&Ledger {
            overflowed: added.overflowed_spans,
            ..Ledger::default()
        });
        added.rejected_series
    }

    /// Passes usage to the store, and then samples to the outlet. Returns the number of series that have ended.
    fn collect(
        &mut self,
        instance: &Instance,
        tenants: &Tenants,
        former: Option<&Aggregator>,
        kind: CollectionKind,
    ) -> u64 {
        let (source, collector, now) = (&self.aggregator, &self.collector, instance.tenant_time());
        let is_skipped = billed_samples::skips_collection(collector, source, kind, now);
        let collected = match former.is_some() || !is_skipped && !source.registry.is_empty() {
            true => collector.collect(&mut self.state, source, former, kind, &instance.metrics),
            false => Collected::default(),
        };
        billed_samples::charge_collection(collector, source, Some(&collected), now.ms());
        self.usage.note_series(source.registry.active().series);
        // After a crash in between, an invoice must not have less than the destination.
        self.usage.remove_stored(false);
        self.usage.publish(&self.usage.export());
        for samples in &collected.held {
            instance.usage.count_samples(samples.count);
            tenants
                .outlet
                .append(&source.identity.tenant, instance, samples);
        }
        collected.ended
    }
}

#[cfg(test)]
mod tests;
