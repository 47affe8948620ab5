//! The metrics of one tenant: the ledger of its spans, and the gauges of its edge store and registry.
//! The web pages read their totals from here, too.

use std::sync::Arc;

use api::processors::{Output, PerProcessor, ProcessorKind};
use arc_swap::ArcSwapOption;
use model::TenantId;
use parking_lot::RwLock;
use processors::span_ledger::{DiscardReason, Discarded, Ledger};
use processors::span_metrics::sanitization_estimate::SanitizationStats;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use telemetry::gauge_value;

use super::edge_store_metrics::EdgeMetrics;
use super::registry_metrics::TenantRegistryMetrics;
use super::{ByProcessor, ByReason, ByTenant, GeneratorMetrics};
use crate::metrics::receive_rate::Received;

/// The value of the `processor` label for spans that reached no processor.
const ALL: &str = "all";
/// The reasons why a span reaches no processor.
const REASONS_BEFORE_PROCESSORS: &[DiscardReason] = &[
    DiscardReason::OutsideMetricsIngestionSlack,
    DiscardReason::NoEndTime,
    DiscardReason::MalformedSpan,
    DiscardReason::InvalidId,
    DiscardReason::MetricsGenerationSkipped,
    DiscardReason::Duplicate,
    DiscardReason::NoProcessors,
];

/// The number of spans discarded for one reason.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Discards {
    /// The processor that discarded them, or `all` if they reached no processor.
    pub stage: &'static str,
    /// The reason, as in the metric `spans_discarded`.
    pub reason: &'static str,
    /// The number of spans.
    pub spans: u64,
}

/// The metrics of one tenant. They are removed from the export when this is dropped.
#[derive(Debug)]
pub(crate) struct TenantMetrics {
    families: GeneratorMetrics,
    /// Pushes hold a read lock while they update the counters. Switching a processor on takes the
    /// write lock, so that the processor has missed either all spans of a push or none.
    accounts: RwLock<()>,
    tenant: ByTenant,
    spans_received: Counter,
    bytes_received: Counter,
    /// The spans that reached no processor.
    discarded: DiscardCounters,
    processors: PerProcessor<ArcSwapOption<ProcessorMetrics>>,
    edges: ArcSwapOption<EdgeMetrics>,
    /// It is exported while the processor `requests` is on.
    waiting_requests: ArcSwapOption<Gauge>,
    invalid_weights: Counter,
    pub(crate) registry: TenantRegistryMetrics,
}

/// The counters of a processor. They are exported while it is on.
#[derive(Debug)]
struct ProcessorMetrics {
    counted: Counter,
    discarded: DiscardCounters,
}

/// The counters of discarded spans, for the reasons of one processor.
#[derive(Debug)]
struct DiscardCounters(Vec<(DiscardReason, Counter)>);

impl TenantMetrics {
    /// Starts to export the metrics of a tenant.
    pub(crate) fn new(families: &GeneratorMetrics, tenant: &TenantId) -> Self {
        let tenant = ByTenant {
            tenant: tenant.as_str().into(),
        };
        Self {
            spans_received: families.spans_received.get_or_create_owned(&tenant),
            bytes_received: families.bytes_received.get_or_create_owned(&tenant),
            discarded: DiscardCounters::new(families, &tenant, ALL, REASONS_BEFORE_PROCESSORS),
            processors: Default::default(),
            edges: ArcSwapOption::empty(),
            waiting_requests: ArcSwapOption::empty(),
            invalid_weights: families.invalid_weights.get_or_create_owned(&tenant),
            registry: families.registry.for_tenant(&tenant),
            families: families.clone(),
            accounts: RwLock::default(),
            tenant,
        }
    }

    /// Exports the delay of the tenant's event time, if it has one.
    pub(crate) fn kafka_delay(&self, delay_ms: Option<i64>) {
        let family = &self.families.kafka_delay;
        match delay_ms {
            Some(delay_ms) => _ = family.get_or_create(&self.tenant).set(delay_ms / 1_000),
            None => _ = family.remove(&self.tenant),
        }
    }

    /// Exports the total of spans for invoices. A helper has none.
    pub(crate) fn usage(&self, spans: Option<u64>) {
        let family = &self.families.usage_spans;
        match spans {
            Some(spans) => {
                let counter = family.get_or_create_owned(&self.tenant);
                counter.inc_by(spans.saturating_sub(counter.get()));
            }
            None => _ = family.remove(&self.tenant),
        }
    }

    /// Counts a push.
    pub(crate) fn pushed(&self, bytes: usize, ledger: &Ledger) {
        let _accounts = self.accounts.read();
        self.bytes_received.inc_by(bytes as u64);
        self.spans_received.inc_by(ledger.received);
        self.families.totals.received(ledger.received);
        self.discarded.add(&ledger.discarded);
        self.settled(ledger);
    }

    /// Returns the metrics that all tenants share.
    pub(crate) fn of_process(&self) -> &GeneratorMetrics {
        &self.families
    }

    /// Counts the outcome of spans that were received before.
    pub(crate) fn settled(&self, ledger: &Ledger) {
        for processor in ProcessorKind::all() {
            if let Some(metrics) = &*self.processors[processor].load() {
                metrics.counted.inc_by(ledger[processor].counted);
                metrics.discarded.add(&ledger[processor].discarded);
            }
        }
        self.families.totals.settled(ledger);
        self.invalid_weights.inc_by(ledger.invalid_weights);
        self.registry.spans_overflowed.inc_by(ledger.overflowed);
    }

    /// Records which processors are on. The ledger of a processor that is off is not exported.
    pub(crate) fn processors(&self, is_on: impl Fn(ProcessorKind) -> bool) {
        let _accounts = self.accounts.write();
        for processor in ProcessorKind::all() {
            let (metrics, is_on) = (&self.processors[processor], is_on(processor));
            let was_on = metrics.load().is_some();
            // Tenants that never stored spans have no metrics about that.
            if !processor.makes_series() && !is_on && !was_on {
                continue;
            }
            let labels = self.by_processor(processor);
            let active = &self.families.active_processors;
            active.get_or_create(&labels).set(i64::from(is_on));
            if !is_on {
                metrics.store(None);
                self.remove_processor(processor);
            } else if !was_on {
                metrics.store(Some(Arc::new(self.add_processor(processor))));
            }
        }
        let family = &self.families.waiting_requests;
        if !is_on(ProcessorKind::Requests) {
            self.waiting_requests.store(None);
            family.remove(&self.tenant);
        } else if self.waiting_requests.load().is_none() {
            let gauge = family.get_or_create_owned(&self.tenant);
            self.waiting_requests.store(Some(Arc::new(gauge)));
        }
        if !is_on(ProcessorKind::ServiceGraphs) {
            self.edges.store(None);
            self.families.edges.remove(&self.tenant);
        } else if self.edges.load().is_none() {
            let edges = self.families.edges.for_tenant(&self.tenant);
            self.edges.store(Some(Arc::new(edges)));
        }
    }

    /// Starts to export the ledger of a processor, which has missed all spans so far.
    fn add_processor(&self, processor: ProcessorKind) -> ProcessorMetrics {
        let (families, labels) = (&self.families, self.by_processor(processor));
        let metrics = ProcessorMetrics {
            counted: families.spans_counted.get_or_create_owned(&labels),
            discarded: DiscardCounters::new(
                families,
                &self.tenant,
                processor.name(),
                processor.declaration().reasons,
            ),
        };
        let before = match processor.declaration().output {
            // Its ledger includes the spans that reached no processor.
            Output::StoredSpans => 0,
            Output::Series { .. } => self.discarded_before_processors(),
        };
        let (mut missed, received) = (Discarded::default(), self.spans_received.get());
        missed.add(DiscardReason::ProcessorOff, received.saturating_sub(before));
        metrics.discarded.add(&missed);
        metrics
    }

    fn remove_processor(&self, processor: ProcessorKind) {
        self.families
            .spans_counted
            .remove(&self.by_processor(processor));
        self.remove_discards(processor.name(), processor.declaration().reasons);
    }

    fn remove_discards(&self, processor: &'static str, reasons: &[DiscardReason]) {
        for reason in reasons {
            let labels = by_reason(&self.tenant, processor, *reason);
            self.families.spans_discarded.remove(&labels);
        }
    }

    fn by_processor(&self, processor: ProcessorKind) -> ByProcessor {
        ByProcessor {
            tenant: Arc::clone(&self.tenant.tenant),
            processor: processor.name(),
        }
    }

    /// Updates the gauges of the edge store.
    pub(crate) fn edges(&self, items: i64, waiting_spans: u64) {
        if let Some(edges) = &*self.edges.load() {
            edges.items.set(items);
            edges.waiting_spans.set(gauge_value(waiting_spans));
        }
    }

    /// Updates the number of spans that wait in the request store.
    pub(crate) fn waiting_requests(&self, spans: u64) {
        if let Some(gauge) = &*self.waiting_requests.load() {
            gauge.set(gauge_value(spans));
        }
    }

    /// Counts waiting spans that were imported from another generator.
    pub(crate) fn taken_over(&self, spans: u64) {
        if let Some(edges) = &*self.edges.load() {
            edges.taken_over.inc_by(spans);
        }
    }

    /// Updates the memory use of the edge store.
    pub(crate) fn edge_store_bytes(&self, bytes: usize) {
        if let Some(edges) = &*self.edges.load() {
            edges.bytes.set(gauge_value(bytes));
        }
    }

    /// Records how many label sets are saved by replacing varying parts of span names.
    pub(crate) fn names(&self, stats: SanitizationStats) {
        let families = &self.families;
        families
            .spans_sanitized
            .get_or_create(&self.tenant)
            .inc_by(stats.replaced);
        families
            .post_sanitization_demand
            .get_or_create(&self.tenant)
            .set(gauge_value(stats.label_sets));
    }

    /// Stops exporting metrics about span names. They are only available if names are sanitized or
    /// a dry run is on.
    pub(crate) fn names_off(&self) {
        self.families.spans_sanitized.remove(&self.tenant);
        self.families.post_sanitization_demand.remove(&self.tenant);
    }

    /// Returns the spans and bytes received so far.
    pub(crate) fn received(&self) -> Received {
        Received {
            spans: self.spans_received.get(),
            bytes: self.bytes_received.get(),
        }
    }

    /// Returns the number of spans that reached no processor for a reason.
    pub(crate) fn discarded_for(&self, wanted: DiscardReason) -> u64 {
        let mut all = self.discarded.0.iter();
        let found = all.find(|(reason, _)| *reason == wanted);
        found.map_or(0, |(_, spans)| spans.get())
    }

    /// Returns the number of spans that reached no processor so far.
    pub(crate) fn discarded_before_processors(&self) -> u64 {
        self.discarded.0.iter().map(|(_, spans)| spans.get()).sum()
    }

    /// Returns the discarded spans so far by reason, without reasons that did not occur.
    pub(crate) fn discards(&self) -> Vec<Discards> {
        let mut discards: Vec<_> = self.discarded.discards(ALL).collect();
        for processor in ProcessorKind::all() {
            if let Some(metrics) = &*self.processors[processor].load() {
                discards.extend(metrics.discarded.discards(processor.name()));
            }
        }
        discards
    }
}

impl Drop for TenantMetrics {
    fn drop(&mut self) {
        self.names_off();
        self.kafka_delay(None);
        self.usage(None);
        let families = &self.families;
        for family in [
            &families.spans_received,
            &families.bytes_received,
            &families.invalid_weights,
        ] {
            family.remove(&self.tenant);
        }
        families.edges.remove(&self.tenant);
        families.waiting_requests.remove(&self.tenant);
        for processor in ProcessorKind::all() {
            self.remove_processor(processor);
            let labels = self.by_processor(processor);
            families.active_processors.remove(&labels);
        }
        self.remove_discards(ALL, REASONS_BEFORE_PROCESSORS);
    }
}

impl DiscardCounters {
    fn new(
        families: &GeneratorMetrics,
        tenant: &ByTenant,
        processor: &'static str,
        reasons: &[DiscardReason],
    ) -> Self {
        let counter = |reason: &DiscardReason| {
            let labels = by_reason(tenant, processor, *reason);
            (
                *reason,
                families.spans_discarded.get_or_create_owned(&labels),
            )
        };
        Self(reasons.iter().map(counter).collect())
    }

    fn add(&self, discarded: &Discarded) {
        for (reason, counter) in &self.0 {
            counter.inc_by(discarded.of(*reason));
        }
    }

    fn discards(&self, stage: &'static str) -> impl Iterator<Item = Discards> {
        let discards = self.0.iter().map(move |(reason, spans)| Discards {
            stage,
            reason: reason.into(),
            spans: spans.get(),
        });
        discards.filter(|discards| discards.spans > 0)
    }
}

fn by_reason(tenant: &ByTenant, processor: &'static str, reason: DiscardReason) -> ByReason {
    ByReason {
        tenant: Arc::clone(&tenant.tenant),
        processor,
        reason: reason.into(),
    }
}
