//! Metrics of the distributor itself, in total and by tenant.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use model::{PushOutcome, TenantId};
use parking_lot::{Mutex, RwLock};
use prometheus_client::encoding::{EncodeLabelSet, EncodeLabelValue, LabelValueEncoder};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::histogram::Histogram;
use strum::VariantArray;
use telemetry::MetricsRegistry;

use crate::error::DiscardReason;
use crate::rejections::{RejectedRequests, TenantRejections};
use crate::shared_requests::NotAdmitted;

/// The largest number of tenants with their own series: twice what a large hosted service has.
///
/// Clients can send any tenant id unless a proxy or `authentication` checks it, so without this
/// limit they could fill the memory.
const MAX_TENANTS: usize = 20_000;

/// The `tenant` label of all tenants beyond [`MAX_TENANTS`]. It is not a valid tenant id.
const OTHER_TENANTS: &str = "<other>";

/// How long a tenant must have been idle before its series are removed to make room for another
/// tenant, once there are [`MAX_TENANTS`].
const IDLE_PERIOD: Duration = Duration::from_secs(600);

/// Metrics of the distributor, all named `distributor_*`.
///
/// For every tenant, spans received = pushed + rejected, exactly, whenever no push is in flight.
/// Clones share the counters.
#[derive(Clone, Debug)]
pub struct DistributorMetrics {
    families: Families,
    pushes: Family<PushLabels, Counter>,
    push_duration: Family<ReceiverLabel, Histogram>,
    receiver_spans: Family<ReceiverSpans, Counter>,
    not_admitted: Family<NotAdmittedLabel, Counter>,
    tenants: Arc<RwLock<Tenants>>,
}

/// A tenant's totals at this distributor since its first push, for the web pages.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TenantTotals {
    /// Spans in valid requests.
    pub spans: u64,
    /// Decompressed bytes of these requests.
    pub bytes: u64,
    /// Spans that no generator has applied, by reason.
    pub rejected: Vec<(&'static str, u64)>,
    /// Requests that got an error.
    pub rejected_requests: Vec<RejectedRequests>,
}

#[derive(Clone, Debug)]
struct Families {
    spans_received: Family<TenantLabel, Counter>,
    spans_pushed: Family<TenantLabel, Counter>,
    spans_refused: Family<RejectedLabels, Counter>,
    bytes_received: Family<TenantLabel, Counter>,
    spans_possibly_duplicated: Family<TenantLabel, Counter>,
    spans_recognised: Family<TenantLabel, Counter>,
    spans_unowned: Family<TenantLabel, Counter>,
    attributes_truncated: Family<TenantLabel, Counter>,
}

#[derive(Debug)]
struct Tenants {
    by_id: HashMap<TenantId, Arc<TenantMetrics>>,
    /// The metrics of all tenants beyond the capacity.
    other: Option<Arc<TenantMetrics>>,
    capacity: usize,
    last_sweep: Instant,
}

/// The metrics of one tenant. Dropping them ends their series.
#[derive(Debug)]
pub(crate) struct TenantMetrics {
    families: Families,
    label: TenantLabel,
    spans_received: Counter,
    spans_pushed: Counter,
    bytes_received: Counter,
    pub(crate) rejections: TenantRejections,
    /// The time at which spans were last rejected, by reason.
    last_rejected: Mutex<HashMap<DiscardReason, Instant>>,
    /// Whether the tenant has pushed spans since the last sweep.
    is_used: AtomicBool,
}

/// The protocol by which a push arrived. The names of variants are label values.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub(crate) enum Receiver {
    OtlpGrpc,
    OtlpHttp,
    Zipkin,
    JaegerGrpc,
    JaegerThriftHttp,
    JaegerThriftCompact,
    JaegerThriftBinary,
    Kafka,
}

/// The result of a push, as a label value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum PushResult {
    /// All spans were accepted.
    Ok,
    /// Some spans were rejected.
    Partial,
    /// No span was accepted.
    Rejected(DiscardReason),
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct TenantLabel {
    tenant: Arc<str>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct RejectedLabels {
    tenant: Arc<str>,
    reason: DiscardReason,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct PushLabels {
    receiver: Receiver,
    result: PushResult,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ReceiverSpans {
    receiver: Receiver,
    result: &'static str,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ReceiverLabel {
    receiver: Receiver,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct NotAdmittedLabel {
    reason: NotAdmitted,
}

impl DistributorMetrics {
    /// Creates the metrics and registers each under its full name.
    pub fn register(registry: &mut MetricsRegistry) -> Self {
        let registry = registry.sub_registry_with_prefix("distributor");
        Self {
            families: Families {
                spans_received: registry.add("spans_received", "Spans in valid requests, by tenant"),
                spans_pushed: registry.add(
                    "spans_pushed",
                    "Received spans that a generator has applied, by tenant",
                ),
                spans_refused: registry.add(
                    "spans_refused",
                    "Received spans that no generator has applied, by tenant and reason",
                ),
                bytes_received: registry.add(
                    "bytes_received",
                    "Bytes of valid requests, as decompressed protobuf, by tenant",
                ),
                spans_possibly_duplicated: registry.add(
                    "spans_possibly_duplicated",
                    "Spans that may have been counted twice, by tenant: the generator that may have applied \
             them had ended or stayed silent, so that another one got them; or two distributors sent them to \
             different generators; or a generator got them twice with deduplicate_pushes: false",
                ),
                spans_recognised: registry.add(
                    "spans_recognised",
                    "Spans of repeated requests that were not sent to generators again, because these had \
             applied all of them, by tenant",
                ),
                spans_unowned: registry.add(
                    "spans_unowned",
                    "Spans rejected because the ring had no active generator, by tenant; clients were told to retry",
                ),
                attributes_truncated: registry.add(
                    "attributes_truncated",
                    "Attributes whose key or value was above max_attribute_bytes and was truncated, by tenant",
                ),
            },
            pushes: registry.add("pushes", "Requests by receiver and result"),
            push_duration: registry.add_histograms(
                "push_duration_seconds",
                "Time from the arrival of a request's headers to its response, by receiver",
                // From 0.5 ms to about 8 s.
                || Histogram::new((0..8).map(|power| 0.000_5 * 4_f64.powi(power))),
            ),
            receiver_spans: registry.add(
                "receiver_spans",
                "Spans in valid requests, by receiver and result: accepted or refused, as the client was \
             told",
            ),
            not_admitted: registry.add(
                "spans_not_admitted",
                "Spans that were discarded because their resource names no tenant that may get them, by reason",
            ),
            tenants: Arc::new(RwLock::new(Tenants {
                by_id: HashMap::new(),
                other: None,
                capacity: MAX_TENANTS,
                last_sweep: Instant::now(),
            })),
        }
    }

    /// Returns the metrics of one tenant, and makes them at its first push.
    ///
    /// This costs one look-up. Do not keep the result for longer than one push: it keeps
    /// the series of an idle tenant alive.
    pub(crate) fn for_tenant(&self, tenant: &TenantId) -> Arc<TenantMetrics> {
        self.for_tenant_at(tenant, Instant::now())
    }

    fn for_tenant_at(&self, tenant: &TenantId, now: Instant) -> Arc<TenantMetrics> {
        if let Some(known) = self.tenants.read().by_id.get(tenant) {
            known.is_used.store(true, Ordering::Relaxed);
            return Arc::clone(known);
        }
        let mut tenants = self.tenants.write();
        let is_sweep_due = now.saturating_duration_since(tenants.last_sweep) >= IDLE_PERIOD;
        if tenants.by_id.len() >= tenants.capacity && is_sweep_due {
            tenants.forget_unused(now, &HashSet::new());
        }
        if tenants.by_id.len() >= tenants.capacity && !tenants.by_id.contains_key(tenant) {
            let other = tenants
                .other
                .get_or_insert_with(|| Arc::new(self.families.for_tenant(OTHER_TENANTS)));
            return Arc::clone(other);
        }
        let metrics = tenants
            .by_id
            .entry(tenant.clone())
            .or_insert_with(|| Arc::new(self.families.for_tenant(tenant.as_str())));
        Arc::clone(metrics)
    }

    /// Returns whether a tenant has its own series.
    pub(crate) fn has_tenant(&self, tenant: &TenantId) -> bool {
        self.tenants.read().by_id.contains_key(tenant)
    }

    /// Counts spans that no tenant gets. They have no tenant label, because clients can send any name.
    pub(crate) fn count_not_admitted(&self, reason: NotAdmitted, spans: u64) {
        let labels = NotAdmittedLabel { reason };
        self.not_admitted.get_or_create(&labels).inc_by(spans);
    }

    /// Removes the series of a tenant until its next push, unless a push is in flight. Returns
    /// whether they are gone.
    pub fn forget(&self, tenant: &TenantId) -> bool {
        let by_id = &mut self.tenants.write().by_id;
        let is_in_use = |metrics: &Arc<TenantMetrics>| Arc::strong_count(metrics) > 1;
        if by_id.get(tenant).is_some_and(is_in_use) {
            return false;
        }
        by_id.remove(tenant);
        true
    }

    /// Removes the series of tenants without a push since the last call, except those in `kept`.
    pub fn forget_unused(&self, kept: &HashSet<TenantId>) {
        self.tenants.write().forget_unused(Instant::now(), kept);
    }

    /// Returns the totals of a tenant; `None` if it has sent nothing, or has no series of its own.
    pub fn tenant_totals(&self, tenant: &TenantId) -> Option<TenantTotals> {
        let metrics = self.tenants.read().by_id.get(tenant).cloned()?;
        Some(TenantTotals {
            spans: metrics.spans_received.get(),
            bytes: metrics.bytes_received.get(),
            rejected: metrics.rejected_by_reason(),
            rejected_requests: metrics.rejections.list(),
        })
    }

    /// Returns the reasons for a tenant's rejected spans, each with the time since the last one.
    pub fn rejection_ages(&self, tenant: &TenantId) -> Vec<(&'static str, Duration)> {
        let Some(metrics) = self.tenants.read().by_id.get(tenant).cloned() else {
            return Vec::new();
        };
        let times = metrics.last_rejected.lock();
        times
            .iter()
            .map(|(reason, time)| (reason.into(), time.elapsed()))
            .collect()
    }

    /// Returns every tenant with its own series, and how many of its spans were rejected.
    pub fn rejected_spans(&self) -> Vec<(TenantId, u64)> {
        let tenants = self.tenants.read();
        let rejected = tenants.by_id.iter().map(|(tenant, metrics)| {
            let received = metrics.spans_received.get();
            // Spans in flight count as rejected for that moment.
            let rejected = received.saturating_sub(metrics.spans_pushed.get());
            (tenant.clone(), rejected)
        });
        rejected.collect()
    }

    /// Counts the spans of a request by the result that its client gets.
    pub(crate) fn count_receiver_spans(&self, receiver: Receiver, accepted: u64, rejected: u64) {
        for (result, spans) in [("accepted", accepted), ("refused", rejected)] {
            if spans > 0 {
                let labels = ReceiverSpans { receiver, result };
                self.receiver_spans.get_or_create(&labels).inc_by(spans);
            }
        }
    }

    /// Counts a request that got its response, and the time that it took.
    pub(crate) fn count_push(&self, receiver: Receiver, result: PushResult, duration: Duration) {
        self.pushes
            .get_or_create(&PushLabels { receiver, result })
            .inc();
        self.push_duration
            .get_or_create(&ReceiverLabel { receiver })
            .observe(duration.as_secs_f64());
    }
}

impl Tenants {
    /// Removes tenants without a push since the last sweep, except those in `kept`.
    ///
    /// Each push in flight holds a clone of its tenant's metrics, and no clone can be made while
    /// the map is locked. So a tenant never has two sets of counters.
    fn forget_unused(&mut self, now: Instant, kept: &HashSet<TenantId>) {
        self.last_sweep = now;
        self.by_id.retain(|tenant, metrics| {
            metrics.is_used.swap(false, Ordering::Relaxed)
                || Arc::strong_count(metrics) > 1
                || kept.contains(tenant)
        });
    }
}

impl Families {
    fn for_tenant(&self, tenant: &str) -> TenantMetrics {
        let label = TenantLabel {
            tenant: Arc::from(tenant),
        };
        TenantMetrics {
            spans_received: self.spans_received.get_or_create_owned(&label),
            spans_pushed: self.spans_pushed.get_or_create_owned(&label),
            bytes_received: self.bytes_received.get_or_create_owned(&label),
            families: self.clone(),
            label,
            rejections: TenantRejections::default(),
            last_rejected: Mutex::default(),
            is_used: AtomicBool::new(true),
        }
    }
}

impl TenantMetrics {
    /// Counts a valid request.
    pub(crate) fn received(&self, spans: u64, bytes: usize) {
        self.spans_received.inc_by(spans);
        self.bytes_received.inc_by(bytes as u64);
    }

    /// Counts spans that a generator has applied.
    pub(crate) fn pushed(&self, spans: u64) {
        self.spans_pushed.inc_by(spans);
    }

    /// Counts spans that may have been applied already and are sent where they are not
    /// deduplicated.
    pub(crate) fn possibly_duplicated(&self, spans: u64) {
        let counter = &self.families.spans_possibly_duplicated;
        counter.get_or_create(&self.label).inc_by(spans);
    }

    /// Counts spans of a repeated request that generators had applied already.
    pub(crate) fn deduplicated(&self, spans: u64) {
        let counter = &self.families.spans_recognised;
        counter.get_or_create(&self.label).inc_by(spans);
    }

    /// Counts spans for which the ring has no generator.
    pub(crate) fn unowned(&self, spans: u64) {
        if spans > 0 {
            let counter = &self.families.spans_unowned;
            counter.get_or_create(&self.label).inc_by(spans);
        }
    }

    /// Counts spans that no generator has applied.
    pub(crate) fn rejected(&self, reason: DiscardReason, spans: u64) {
        if spans > 0 {
            self.last_rejected.lock().insert(reason, Instant::now());
            self.families
                .spans_refused
                .get_or_create(&self.rejected_labels(reason))
                .inc_by(spans);
        }
    }

    /// Counts attributes that were truncated.
    pub(crate) fn truncated(&self, attributes: u64) {
        let counter = &self.families.attributes_truncated;
        counter.get_or_create(&self.label).inc_by(attributes);
    }

    fn rejected_by_reason(&self) -> Vec<(&'static str, u64)> {
        let reasons = DiscardReason::VARIANTS.iter();
        let rejected = reasons.filter_map(|reason| {
            let labels = self.rejected_labels(*reason);
            let spans = self.families.spans_refused.get(&labels)?.get();
            Some((reason.into(), spans))
        });
        rejected.collect()
    }

    fn rejected_labels(&self, reason: DiscardReason) -> RejectedLabels {
        RejectedLabels {
            tenant: Arc::clone(&self.label.tenant),
            reason,
        }
    }
}

impl Drop for TenantMetrics {
    fn drop(&mut self) {
        self.families.spans_received.remove(&self.label);
        self.families.spans_pushed.remove(&self.label);
        self.families.bytes_received.remove(&self.label);
        self.families.spans_possibly_duplicated.remove(&self.label);
        self.families.spans_recognised.remove(&self.label);
        self.families.spans_unowned.remove(&self.label);
        self.families.attributes_truncated.remove(&self.label);
        for reason in DiscardReason::VARIANTS {
            self.families
                .spans_refused
                .remove(&self.rejected_labels(*reason));
        }
    }
}

impl EncodeLabelValue for Receiver {
    fn encode(&self, encoder: &mut LabelValueEncoder<'_>) -> Result<(), std::fmt::Error> {
        EncodeLabelValue::encode(&<&'static str>::from(self), encoder)
    }
}

impl PushResult {
    /// Returns the result of a push that was applied.
    pub(crate) fn of(outcome: &PushOutcome) -> Self {
        match outcome.rejected_spans {
            0 => Self::Ok,
            _ => Self::Partial,
        }
    }
}

impl EncodeLabelValue for PushResult {
    fn encode(&self, encoder: &mut LabelValueEncoder<'_>) -> Result<(), std::fmt::Error> {
        match self {
            Self::Ok => EncodeLabelValue::encode(&"ok", encoder),
            Self::Partial => EncodeLabelValue::encode(&"partial", encoder),
            Self::Rejected(reason) => reason.encode(encoder),
        }
    }
}

#[cfg(test)]
mod tests;
