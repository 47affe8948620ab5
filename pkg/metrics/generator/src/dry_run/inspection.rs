//! Records the outcome of one service's spans for a limited time.
//!
//! Each push is read a second time. The service's spans go through the tenant's processors into a
//! separate registry, so their ledger contains no other spans. The spans of other services only
//! complete the edges of this service.

mod example_spans;

use std::collections::BTreeSet;
use std::sync::Arc;

use api::missing_service::InspectionProgress;
use arc_swap::ArcSwap;
use diagnostics::{Overflow, Split};
use model::Push;
use overrides::TenantConfig;
use parking_lot::Mutex;
use processors::Processors;
use processors::service_graphs::EdgeUpdates;
use processors::span_ledger::Ledger;
use processors::span_reading::ProcessedPush;
use processors::time_slack::TimeSlack;
use registry::{Limits, Registry};

use self::example_spans::Samples;
use crate::push::aggregator::Aggregator;

/// The maximum number of services of a tenant that are inspected, or whose results are kept, at the
/// same time. Every push is read once more for each of them.
const MAX_INSPECTIONS: usize = 3;
/// How long spans are recorded, in milliseconds.
const RECORDING_MS: i64 = 30_000;
/// How long the result is kept after the start, in milliseconds.
const KEPT_MS: i64 = 10 * 60_000;
/// The longest time to wait for the other sides of calls, in milliseconds.
const MAX_PAIRING_MS: i64 = 5 * 60_000;
/// The maximum number of label sets of the service. Further ones share an overflow series.
const MAX_LABEL_SETS: u64 = 10_000;
const MAX_SERIES: u64 = 400_000;
/// The maximum number of names of other services that are kept, to suggest similar ones.
const MAX_SERVICES: usize = 2_000;

/// The inspections of a tenant's services, oldest first.
#[derive(Debug, Default)]
pub(crate) struct Inspections(ArcSwap<Vec<Arc<Inspection>>>);

/// An inspection of one service.
#[derive(Debug)]
pub(crate) struct Inspection {
    service: String,
    /// The settings of the tenant at the start of the inspection.
    pub(crate) config: Arc<TenantConfig>,
    pub(crate) started_ms: i64,
    /// Counts the spans of the service.
    pub(crate) aggregator: Aggregator,
    /// Only `service-graphs`, for the spans of other services.
    pairing: Processors,
    pub(crate) recorded: Mutex<Recorded>,
}

/// The data recorded so far.
#[derive(Debug, Default)]
pub(crate) struct Recorded {
    pub(crate) tenant_spans: u64,
    pub(crate) unnamed_spans: u64,
    pub(crate) services: BTreeSet<String>,
    /// The ledger of the service's spans.
    pub(crate) ledger: Ledger,
    pub(crate) samples: Samples,
    pub(crate) overflow: Overflow,
}

impl Inspections {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.load().is_empty()
    }

    /// Passes on a push of `spans` spans. The instance has applied it, so it can be parsed.
    pub(crate) fn apply(&self, push: &Push, spans: u64, slack: TimeSlack, now_unix_nanos: u64) {
        for inspection in self.0.load().iter() {
            inspection.apply(push, spans, slack, now_unix_nanos);
        }
    }

    /// Returns the inspection of a service, and starts one if there is none. An inspection starts
    /// again if it has ended and started before `after_ms`, or if settings have changed. Returns
    /// `None` if too many others are running.
    pub(crate) fn find_or_start(
        &self,
        service: &str,
        config: &Arc<TenantConfig>,
        after_ms: i64,
        now_ms: i64,
        start: impl Fn() -> Inspection,
    ) -> Option<Arc<Inspection>> {
        let is_done = |one: &Arc<Inspection>| one.progress(now_ms) == InspectionProgress::Done;
        let is_wanted = |one: &Arc<Inspection>| {
            one.service == service
                && Arc::ptr_eq(&one.config, config)
                && !(is_done(one) && one.started_ms < after_ms)
                && !one.is_outdated(now_ms)
        };
        // The update is repeated if another one comes between, but the inspection starts only once.
        let mut new = None;
        self.0.rcu(|now| {
            let mut all = Vec::clone(now);
            if all.iter().any(is_wanted) {
                return all;
            }
            all.retain(|one| one.service != service);
            if all.len() >= MAX_INSPECTIONS
                && let Some(done) = all.iter().position(is_done)
            {
                all.remove(done);
            }
            if all.len() < MAX_INSPECTIONS {
                all.push(Arc::clone(new.get_or_insert_with(|| Arc::new(start()))));
            }
            all
        });
        self.0.load().iter().find(|one| is_wanted(one)).cloned()
    }

    /// Removes inspections whose results are too old.
    pub(crate) fn forget_outdated(&self, now_ms: i64) {
        let is_kept = |one: &&Arc<Inspection>| !one.is_outdated(now_ms);
        if self.0.load().iter().any(|one| !is_kept(&one)) {
            self.0
                .rcu(|now| Vec::from_iter(now.iter().filter(is_kept).cloned()));
        }
    }
}

impl Inspection {
    /// Starts to inspect a service with the settings of the tenant's aggregator.
    pub(crate) fn new(service: &str, tenant: &Aggregator, max_lanes: usize, now_ms: i64) -> Self {
        let limits = Limits {
            max_active_entities: MAX_LABEL_SETS,
            max_active_series: MAX_SERIES,
            ..Limits::default()
        };
        let registry = Registry::new(limits, max_lanes);
        let mut recording = TenantConfig::clone(&tenant.config);
        // With these metrics, the updates contain the trace ids of spans that found no other side.
        recording.processor.service_graphs.enable_unpaired_metrics = true;
        let mut pairing = recording.clone();
        let only = recording.processors.iter();
        pairing.processors = only.filter(|processor| processor.makes_edges()).collect();
        let aggregator = Aggregator::new(
            tenant.identity.clone(),
            Arc::new(recording),
            registry,
            now_ms,
        );
        if let Some(rules) = aggregator.edge_rules() {
            // This fails only if the tenant has learned nothing.
            let _ = aggregator.edges.learn(&*tenant.edges.learned(), rules);
        }
        // A span that waits already may have its other side in this service.
        let mut waiting = Vec::new();
        if let Some(rules) = aggregator.edge_rules()
            && tenant.edges.save(now_ms, &mut waiting).is_ok()
        {
            // If this fails, some spans can look unpaired in the first seconds.
            let _ = aggregator.edges.restore(&*waiting, rules, now_ms, |_| {});
        }
        Self {
            service: service.to_owned(),
            config: Arc::clone(&tenant.config),
            started_ms: now_ms,
            aggregator,
            pairing: Processors::new(&pairing),
            recorded: Mutex::default(),
        }
    }

    fn recording_ends_ms(&self) -> i64 {
        self.started_ms.saturating_add(RECORDING_MS)
    }

    /// Returns the time at which the last recorded span has waited for long enough.
    pub(crate) fn ends_ms(&self) -> i64 {
        let own = &self.aggregator;
        let wait = match own.edge_rules().is_some() || own.request_rules().is_some() {
            true => self.config.processor.service_graphs.wait.as_millis(),
            false => 0,
        };
        let wait = i64::try_from(wait).unwrap_or(i64::MAX).min(MAX_PAIRING_MS);
        self.recording_ends_ms().saturating_add(wait)
    }

    pub(crate) fn progress(&self, now_ms: i64) -> InspectionProgress {
        match now_ms {
            now if now < self.recording_ends_ms() => InspectionProgress::Recording,
            now if now <= self.ends_ms() => InspectionProgress::Pairing,
            _ => InspectionProgress::Done,
        }
    }

    /// Returns for how long spans have been recorded, in seconds.
    pub(crate) fn watched_seconds(&self, now_ms: i64) -> f64 {
        (now_ms - self.started_ms).clamp(0, RECORDING_MS) as f64 / 1e3
    }

    /// Returns whether the result is too old to be used.
    fn is_outdated(&self, now_ms: i64) -> bool {
        now_ms >= self.started_ms.saturating_add(KEPT_MS)
    }

    /// Records a push that contains `spans` spans.
    fn apply(&self, push: &Push, spans: u64, slack: TimeSlack, now_unix_nanos: u64) {
        let now_ms = (now_unix_nanos / 1_000_000) as i64;
        match self.progress(now_ms) {
            InspectionProgress::Recording => {}
            InspectionProgress::Pairing if !push.skip_metrics => {
                return self.pair(&push.request, slack, now_ms);
            }
            _ => return,
        }
        let mut split = Split::of(
            &push.request,
            &self.service,
            self.config.separate_namespaces,
        );
        let ledger = match push.skip_metrics {
            true => Ledger::skipped(split.service_spans),
            false => {
                // The spans of other services come first, so that those of this service find them
                // at once.
                self.pair(&split.others, slack, now_ms);
                self.record(&split.of_service, slack, now_ms)
            }
        };
        let mut recorded = self.recorded.lock();
        recorded.tenant_spans += spans;
        recorded.unnamed_spans += split.unnamed_spans;
        for service in std::mem::take(&mut split.services) {
            if recorded.services.len() < MAX_SERVICES {
                recorded.services.insert(service);
            }
        }
        recorded.ledger.merge(&ledger);
        if ledger.received > 0 {
            let wait_ms = self.ends_ms() - self.recording_ends_ms();
            let samples = &mut recorded.samples;
            samples.add(&split.of_service.into(), &ledger, now_unix_nanos, wait_ms);
        }
    }

    /// Lets spans of other services complete edges of this service.
    fn pair(&self, request: &[u8], slack: TimeSlack, now_ms: i64) {
        if self.pairing.service_graphs.is_some()
            && let Ok(mut read) = ProcessedPush::read(request, &self.pairing, slack, None)
        {
            read.exclude_from_ledger();
            let edges = read.match_half_edges(&self.aggregator.edges, now_ms);
            self.settle(edges, now_ms);
        }
    }

    /// Applies spans of this service, and returns their outcome.
    fn record(&self, request: &[u8], slack: TimeSlack, now_ms: i64) -> Ledger {
        let own = &self.aggregator;
        let read = ProcessedPush::read(request, &own.processors, slack, None);
        let Ok(mut read) = read else {
            return Ledger::default();
        };
        let series = (&*own.registry, &own.tables);
        let waiting = (&*own.edges, &*own.requests, now_ms);
        read.apply(series, now_ms, waiting, |edges, ledger| {
            ledger.merge(&self.count_edges(edges, now_ms));
        });
        read.ledger
    }

    /// Records the outcome of spans that have waited.
    fn settle(&self, edges: Option<EdgeUpdates>, now_ms: i64) {
        if let Some(edges) = edges {
            let ledger = self.count_edges(edges, now_ms);
            self.recorded.lock().ledger.merge(&ledger);
        }
    }

    /// Counts edges of this service, and its spans that remain without an edge.
    fn count_edges(&self, mut edges: EdgeUpdates, now_ms: i64) -> Ledger {
        let mut ledger = Ledger::default();
        edges.forget_uncounted();
        self.aggregator.count_edges(&edges, now_ms, &mut ledger);
        if !edges.lost.is_empty() {
            let samples = &mut self.recorded.lock().samples;
            edges.lost.iter().for_each(|span| samples.lost(span));
        }
        ledger
    }

    /// Expires spans that have waited for too long.
    pub(crate) fn expire(&self, now_ms: i64) {
        let (edges, rules) = (&self.aggregator.edges, self.aggregator.edge_rules());
        self.settle(rules.map(|rules| edges.expire(rules, now_ms)), now_ms);
        let requests = self.aggregator.expire_requests(now_ms);
        self.recorded.lock().ledger.merge(&requests);
    }
}
