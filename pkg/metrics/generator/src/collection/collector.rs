//! The collector: turns a tenant's series into samples for remote write, and ends idle series.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::time::Duration;

use model::{BUCKETS_PER_BILLED_SAMPLE, Clock, next_collection_ms};
use parking_lot::Mutex;
use processors::span_metrics::sanitization_estimate::LabelSetCounter;
use registry::{CollectStats, Consumer, Registry};
use remote_write::TenantWriter;

use super::held_samples::HeldSamples;
use super::output::{Output, Target};
use super::sample_budget::SampleBudget;
use super::sample_times::SampleTimes;
use crate::metrics::TenantMetrics;
use crate::push::aggregator::Aggregator;
use crate::tenant_settings::{limits, stale_ms};
use crate::time::stream_clock::StreamClock;
use crate::time::{CorrectedTime, TenantTime, WallTime};
use crate::usage::SampleCount;

/// Exemplars are no longer kept for scrapes if the last one was this long ago, in milliseconds.
const EXEMPLAR_SCRAPE_TIMEOUT_MS: i64 = 5 * 60_000;

/// How long Prometheus shows a series after its last sample, in milliseconds.
const LOOKBACK_MS: u64 = 5 * 60_000;

/// The kind of a collection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CollectionKind {
    /// A periodic collection. Its samples are returned, if any are due.
    Periodic,
    /// The last collection of a home without a successor. Every series ends, and the samples are returned.
    End,
    /// The last collection before the process ends. Every series ends if the tenant's settings say so. The samples
    /// are returned.
    Last,
    /// The last collection before the tenant is deleted. Every series ends, and the samples go straight to the
    /// spool, because no state is saved.
    Deletion,
}

/// The result of a collection.
#[derive(Debug, Default)]
pub(crate) struct Collected {
    /// The number of series that ended.
    pub(crate) ended: u64,
    /// Whether anything was removed from the registry, with or without a staleness marker.
    pub(crate) has_removals: bool,
    /// The samples, if the [`CollectionKind`] holds them back from the spool.
    pub(crate) held: Vec<HeldSamples>,
    /// The other samples: those in the spool, and those that only scrapers can get.
    pub(crate) unheld: SampleCount,
    /// Whether it left the samples to a later collection, because of `sample_interval` or the limit on billed samples.
    pub(crate) defers_samples: bool,
}

/// Collects the series of one tenant. Pushes and the schedule use its atomics without waiting for a collection.
#[derive(Debug)]
pub(crate) struct Collector {
    clock: Clock,
    pub(crate) stream_clock: StreamClock,
    pub(crate) writer: Option<TenantWriter>,
    pub(crate) budget: Mutex<SampleBudget>,
    /// The billed samples a minute of the series in the last collection.
    billed_per_minute: AtomicU64,
    /// A [`TenantTime`].
    last_sample_ms: AtomicI64,
    /// The [`TenantTime`] from which `sample_interval` runs. 0 if the next collection has to take samples.
    sampled_ms: AtomicI64,
    /// The [`WallTime`] of the first push since the last collection. 0 if there was none.
    first_push_ms: AtomicI64,
    /// The registry's update counter at a collection that left nothing to do for the next one. 0 if
    /// it did leave something.
    idle_since_update: AtomicU64,
}

/// The rest of a [`Collector`]. Collections and appends borrow it, so only one of them runs at a time.
#[derive(Debug)]
pub(crate) struct CollectorState {
    /// The time of the last collection with samples. Series with later counts are not idle, although collections can be further
    /// apart than the time after which they go stale.
    collected: TenantTime,
    /// The time of the last activity: the start, or the last collection that followed a push.
    active: WallTime,
    /// The time of the last scrape that took exemplars.
    scraped: Option<TenantTime>,
    /// The time of the first record from Kafka in the collections that have deferred their samples, in milliseconds.
    first_deferred_ms: Option<i64>,
    /// Whether the last collection is done.
    is_stopped: bool,
}

impl Collected {
    /// Returns the billed samples for remote write, in quarters.
    pub(crate) fn billed_quarters(&self) -> u64 {
        self.held.iter().map(|it| it.count.billed_quarters()).sum()
    }
}

impl Collector {
    pub(crate) fn new(clock: Clock, writer: Option<TenantWriter>) -> Self {
        Self {
            stream_clock: StreamClock::default(),
            budget: Mutex::default(),
            billed_per_minute: AtomicU64::new(0),
            last_sample_ms: AtomicI64::new(0),
            sampled_ms: AtomicI64::new(0),
            first_push_ms: AtomicI64::new(0),
            idle_since_update: AtomicU64::new(0),
            clock,
            writer,
        }
    }

    /// Returns the time of the newest sample.
    pub(crate) fn last_sample(&self) -> TenantTime {
        TenantTime::from_ms(self.last_sample_ms.load(Ordering::Relaxed))
    }

    /// Returns the billed samples a minute of the series in the last collection, without zeros and staleness markers.
    pub(crate) fn billed_per_minute(&self) -> u64 {
        self.billed_per_minute.load(Ordering::Relaxed)
    }

    /// Gives all further samples a timestamp after this one.
    pub(crate) fn start_series_after(&self, last: TenantTime) {
        self.last_sample_ms.fetch_max(last.ms(), Ordering::Relaxed);
    }

    /// Returns whether all destinations have all samples of this generator.
    pub(crate) fn is_delivered(&self) -> bool {
        self.writer.as_ref().is_none_or(TenantWriter::is_delivered)
    }

    /// Records the time of the first push since the last collection.
    pub(crate) fn note_push(&self, now: WallTime) {
        if !self.has_pushes() {
            // Two pushes can get here at the same time. Either time is good enough.
            self.first_push_ms.store(now.ms(), Ordering::Relaxed);
        }
    }

    fn has_pushes(&self) -> bool {
        self.first_push_ms.load(Ordering::Relaxed) != 0
    }

    /// Returns the time of the first push since the last call, or 0. Notes the activity if there was one.
    pub(crate) fn take_first_push_ms(&self, state: &mut CollectorState) -> i64 {
        let pushed_ms = self.first_push_ms.swap(0, Ordering::Relaxed);
        if pushed_ms != 0 {
            state.active = WallTime::now(&self.clock);
        }
        pushed_ms
    }

    /// Returns whether no push has come for this long.
    pub(crate) fn is_unused_for(&self, state: &CollectorState, time: Duration) -> bool {
        let idle_ms = WallTime::now(&self.clock).ms_since(state.active);
        u128::from(idle_ms.max(0).unsigned_abs()) >= time.as_millis() && !self.has_pushes()
    }

    /// Returns whether a collection would find nothing to do: the last one left nothing, and no push
    /// has come since. Skipping it makes idle tenants cost almost nothing.
    pub(crate) fn is_idle(&self, registry: &Registry) -> bool {
        self.idle_since_update.load(Ordering::Relaxed) == registry.updates() && !self.has_pushes()
    }

    /// Keeps the next collection from being skipped, because the settings or the registry have changed.
    pub(crate) fn wake(&self) {
        self.idle_since_update.store(0, Ordering::Relaxed);
    }

    /// Returns whether a collection may run. None may after the last one: a periodic collection that
    /// has waited for it must not write values after the staleness markers.
    pub(crate) fn admits(&self, state: &mut CollectorState, kind: CollectionKind) -> bool {
        let was_stopped = state.is_stopped;
        state.is_stopped |= kind != CollectionKind::Periodic;
        // A clock that has not run would repeat the last samples, or put new ones after the whole backlog.
        let is_early = self.stream_clock.get().is_some_and(|clock| match kind {
            CollectionKind::Periodic => clock.is_starting(),
            CollectionKind::Last => clock.time_ms().is_none(),
            CollectionKind::End | CollectionKind::Deletion => false,
        });
        !was_stopped && !is_early
    }

    /// Makes the next collection take samples, whatever `sample_interval` is.
    pub(crate) fn request_samples(&self) {
        self.sampled_ms.store(0, Ordering::Relaxed);
    }

    /// Returns whether a periodic collection comes before the next samples are due. With a `sample_interval` of N
    /// collection intervals, they are due at the Nth time of the tenant's schedule after the last ones. See
    /// docs/internals/adr/0096-low-cost-preset.md.
    pub(crate) fn is_before_samples(&self, source: &Aggregator) -> bool {
        let (config, tenant) = (&source.config, &source.identity.tenant);
        let interval = config.collection_interval;
        let extra = config.sample_interval().saturating_sub(interval);
        if extra.is_zero() {
            return false;
        }
        let sampled_ms = self.sampled_ms.load(Ordering::Relaxed);
        let extra_ms = i64::try_from(extra.as_millis()).unwrap_or(i64::MAX);
        let due_ms = next_collection_ms(tenant, interval, sampled_ms.saturating_add(extra_ms));
        // A time before the last samples means that the clock was set back.
        sampled_ms > 0
            && (sampled_ms..due_ms).contains(&self.collection_time().ms())
            && !source.registry.has_pending_changes()
    }

    /// Returns the time of the first record from Kafka that no sample has, in milliseconds.
    fn first_record_ms(&self, state: &CollectorState) -> Option<i64> {
        let clock = self.stream_clock.get()?;
        state.first_deferred_ms.or(clock.first_counted_ms())
    }

    /// Makes a collection without samples. The counts stay in the series.
    pub(crate) fn defer(
        &self,
        state: &mut CollectorState,
        source: &Aggregator,
        metrics: &TenantMetrics,
    ) -> Collected {
        state.first_deferred_ms = self.first_record_ms(state);
        update_metrics(source, metrics);
        Collected {
            defers_samples: true,
            ..Collected::default()
        }
    }

    /// Collects all series. Before that, it ends those of a `former` aggregator, which had other external labels.
    pub(crate) fn collect(
        &self,
        state: &mut CollectorState,
        source: &Aggregator,
        former: Option<&Aggregator>,
        kind: CollectionKind,
        metrics: &TenantMetrics,
    ) -> Collected {
        // Read first, so that an update during this collection keeps the tenant from looking idle.
        let (registry, updates) = (&source.registry, source.registry.updates());
        let is_due =
            kind != CollectionKind::Periodic || former.is_some() || !self.is_before_samples(source);
        // Without a destination the collection goes on, so that scrapers see series end on time.
        let has_destination =
            !source.config.remote_write.is_empty() && !source.config.disable_collection;
        if is_due {
            self.sampled_ms
                .store(self.collection_time().ms(), Ordering::Relaxed);
        } else if has_destination {
            return self.defer(state, source, metrics);
        }
        let pushed_ms = self.take_first_push_ms(state);
        let ends = match kind {
            CollectionKind::Periodic => false,
            CollectionKind::Last => source.config.stale_on_shutdown,
            CollectionKind::End | CollectionKind::Deletion => true,
        };
        let started = self
            .stream_clock
            .time()
            .unwrap_or_else(|| CorrectedTime::now(&self.clock).to_tenant_time());
        let mut collected = Collected::default();
        let former = former.map(|former| (former, true));
        for (source, ends) in former.into_iter().chain([(source, ends)]) {
            let labels = source.registry.external_labels();
            let mut output = self.output(source, &labels, pushed_ms, kind);
            loop {
                let stats = self.write_samples(state, source, ends, &mut output, metrics);
                collected.ended += stats.ended;
                collected.has_removals |= stats.has_removals;
                // A series that continues can wait for the next collection. One that ends cannot, because no state
                // has it.
                if stats.postponed == 0 || !(ends || source.registry.has_pending_changes()) {
                    break;
                }
            }
            output.finish(&mut collected);
            if !Arc::ptr_eq(&source.registry, registry) {
                registry.take_unscraped(&source.registry);
            }
        }
        if !is_due {
            // Usage has only what a destination would get.
            collected.unheld = SampleCount::default();
        }
        (state.collected, state.first_deferred_ms) = (started, None);
        update_metrics(source, metrics);
        if pushed_ms == 0 {
            let is_settled = registry.is_settled()
                && self.is_delivered()
                // The estimate of span names has to age with each collection.
                && source.sanitization_estimate().is_none();
            let since = if is_settled { updates } else { 0 };
            self.idle_since_update.store(since, Ordering::Relaxed);
        }
        collected
    }

    /// Appends held samples to remote write.
    pub(crate) fn append(&self, _: &mut CollectorState, samples: &HeldSamples) {
        if let Some(writer) = &self.writer {
            let mut append = writer.append(&samples.external_labels, &samples.trace_id_label);
            append.pushed_since(samples.pushed_ms);
            samples.replay(&mut append);
            append.commit();
        }
    }

    /// Ends restored series that had these external labels at the destinations, and were saved at `saved`.
    pub(crate) fn end_restored_series(
        &self,
        _: &mut CollectorState,
        source: &Aggregator,
        labels: &[(String, String)],
        saved: CorrectedTime,
    ) {
        // After a longer pause queries no longer show them, or the clock is wrong. It is not checked yet.
        let now = WallTime::now(&self.clock).assume_correct();
        if now.ms_since(saved).unsigned_abs() <= LOOKBACK_MS {
            let mut output = self.output(source, labels, 0, CollectionKind::Deletion);
            let times =
                SampleTimes::new(self.collection_time().ms(), self.last_sample().ms(), None);
            // All count as idle, because the previous process has written their last values.
            source
                .registry
                .collect(times.collection(i64::MAX, &[]), &mut output);
            output.finish(&mut Collected::default());
            self.start_series_after(TenantTime::from_ms(times.now_ms));
        }
    }

    /// Returns the tenant's time for a collection.
    fn collection_time(&self) -> TenantTime {
        let now = CorrectedTime::now(&self.clock).to_tenant_time();
        let event_ms = self
            .stream_clock
            .get()
            .and_then(|clock| clock.collection_ms());
        // A sample that is far ahead of event time is no sign of a wrong clock.
        event_ms.map_or(now, |event_ms| {
            TenantTime::from_ms(event_ms).max(self.last_sample().min(now))
        })
    }

    fn output<'a>(
        &self,
        source: &'a Aggregator,
        labels: &[(String, String)],
        pushed_ms: i64,
        kind: CollectionKind,
    ) -> Output<'a> {
        let config = &source.config;
        let trace_id_label = &config.trace_id_label_name;
        let is_held = kind != CollectionKind::Deletion;
        let target = match (is_held, &self.writer) {
            _ if config.disable_collection => Target::Nowhere,
            (true, _) if !config.remote_write.is_empty() => {
                let samples = HeldSamples::new(labels, trace_id_label, pushed_ms);
                Target::Memory(Box::new(samples))
            }
            (false, Some(writer)) => {
                let mut append = writer.append(labels, trace_id_label);
                append.pushed_since(pushed_ms);
                Target::Spool(Box::new(append))
            }
            (true, _) | (false, None) => Target::Nowhere,
        };
        // A second series of a gauge would break the joins with it.
        Output::new(target, source.identity.fallback_writer.is_some())
    }

    /// Writes a sample of each series. With `ends`, a staleness marker follows it.
    fn write_samples<'a>(
        &self,
        state: &CollectorState,
        source: &'a Aggregator,
        ends: bool,
        output: &mut Output<'a>,
        metrics: &TenantMetrics,
    ) -> CollectStats {
        let clock_ms = self.collection_time().ms();
        let first_record_ms = self.first_record_ms(state);
        let times = SampleTimes::new(clock_ms, self.last_sample().ms(), first_record_ms);
        let now_ms = times.now_ms;
        let stale_ms = stale_ms(&source.config);
        let recent_ms = now_ms.saturating_sub(EXEMPLAR_SCRAPE_TIMEOUT_MS);
        let is_scraped = state.scraped.is_some_and(|it| it.ms() > recent_ms);
        let is_sent = self.writer.is_some() || source.identity.fallback_writer.is_some();
        let consumers = match (is_sent, is_scraped) {
            (true, true) => &[Consumer::RemoteWrite, Consumer::Scrape][..],
            (true, false) => &[Consumer::RemoteWrite],
            (false, _) => &[Consumer::Scrape],
        };
        let idle_since_ms = clock_ms.saturating_sub(stale_ms).min(state.collected.ms());
        let collection = times.collection(idle_since_ms, consumers);
        output.label_sets = source.sanitization_estimate().map(LabelSetCounter::new);
        let collected = match ends {
            true => source.registry.collect_last(collection, output),
            false => source.registry.collect(collection, output),
        };
        let samples =
            std::mem::take(&mut output.value_quarters) as f64 / BUCKETS_PER_BILLED_SAMPLE as f64;
        let per_minute = source.config.billed_per_minute(samples);
        self.billed_per_minute.store(per_minute, Ordering::Relaxed);
        if let Some(label_sets) = output.label_sets.take() {
            metrics.names(label_sets.finish(now_ms, stale_ms));
        }
        // Not `fetch_max`: the time must be able to return from a clock that was far ahead.
        self.last_sample_ms.store(now_ms, Ordering::Relaxed);
        collected
    }
}

impl CollectorState {
    pub(crate) fn new(clock: &Clock) -> Self {
        Self {
            collected: CorrectedTime::now(clock).to_tenant_time(),
            active: WallTime::now(clock),
            scraped: None,
            first_deferred_ms: None,
            is_stopped: false,
        }
    }

    /// Keeps the next collection from ending series because they are idle.
    pub(crate) fn keep_idle_series_once(&mut self) {
        self.collected = TenantTime::from_ms(0);
    }

    /// Records a scrape that takes exemplars. Collections keep them for it.
    pub(crate) fn note_exemplar_scrape(&mut self, now: TenantTime) {
        self.scraped = Some(now);
    }
}

fn update_metrics(source: &Aggregator, metrics: &TenantMetrics) {
    // The metrics describe the ordinary series.
    if source.identity.fallback_writer.is_some() {
        return;
    }
    let (stats, labels) = (source.registry.stats(), source.registry.label_stats());
    metrics
        .registry
        .collected(stats, limits(&source.config), &labels);
}
