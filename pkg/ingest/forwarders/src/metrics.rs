//! Metrics of forwarders, by forwarder.

use std::sync::Arc;

use prometheus_client::encoding::{EncodeLabelSet, EncodeLabelValue, LabelValueEncoder};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use telemetry::MetricsRegistry;

/// Metrics of all forwarders, named `forwarder_*`. Clones share the counters.
///
/// Each request to an optional forwarder has exactly one final result for each endpoint: taken,
/// partial, repeated, filtered, refused, expired, queue_full, stopped or deleted.
#[derive(Clone, Debug, Default)]
pub struct ForwarderMetrics {
    requests: Family<ResultLabels, Counter>,
    spans_filtered: Family<ForwarderLabel, Counter>,
    spans_lost: Family<ForwarderLabel, Counter>,
    queued_bytes: Family<ForwarderLabel, Gauge>,
}

/// The metrics of one forwarder.
#[derive(Clone, Debug)]
pub(crate) struct OneForwarderMetrics {
    families: ForwarderMetrics,
    label: ForwarderLabel,
    pub(crate) queued_bytes: Gauge,
}

/// The result of a request, or of a chunk of a long one, at one endpoint. The names of variants are
/// label values.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub(crate) enum ForwardResult {
    /// The endpoint accepted it.
    Taken,
    /// The endpoint accepted it except for some spans, which it rejected for good.
    Partial,
    /// The endpoint had accepted it before, and the client sent it again.
    Repeated,
    /// The filter left no span.
    Filtered,
    /// The endpoint did not accept it now. The forwarder or the client retries.
    Unavailable,
    /// The endpoint rejected it for good.
    Refused,
    /// It was dropped after `max_elapsed_time`.
    Expired,
    /// It was dropped because the queue of its tenant, or of all tenants, was full.
    QueueFull,
    /// It was dropped at shutdown.
    Stopped,
    /// It was dropped because its tenant was deleted.
    Deleted,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ForwarderLabel {
    forwarder: Arc<str>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ResultLabels {
    forwarder: Arc<str>,
    result: ForwardResult,
}

impl ForwarderMetrics {
    /// Creates the metrics and registers each under its full name.
    pub fn register(registry: &mut MetricsRegistry) -> Self {
        let registry = registry.sub_registry_with_prefix("forwarder");
        Self {
            requests: registry.add(
                "requests",
                "Requests to endpoints of forwarders, by forwarder and result",
            ),
            spans_filtered: registry.add(
                "spans_filtered",
                "Spans that the filter of a forwarder dropped, by forwarder",
            ),
            spans_lost: registry.add(
                "spans_lost",
                "Spans that an endpoint of a forwarder did not accept and that are not sent again, by forwarder",
            ),
            queued_bytes: registry.add(
                "queued_bytes",
                "Bytes in the queues for endpoints of forwarders, by forwarder",
            ),
        }
    }

    pub(crate) fn for_forwarder(&self, forwarder: &str) -> OneForwarderMetrics {
        let label = ForwarderLabel {
            forwarder: Arc::from(forwarder),
        };
        OneForwarderMetrics {
            queued_bytes: self.queued_bytes.get_or_create_owned(&label),
            families: self.clone(),
            label,
        }
    }
}

impl OneForwarderMetrics {
    pub(crate) fn count_request(&self, result: ForwardResult) {
        let labels = ResultLabels {
            forwarder: Arc::clone(&self.label.forwarder),
            result,
        };
        self.families.requests.get_or_create(&labels).inc();
    }

    /// Counts a request and its spans that an endpoint did not accept.
    pub(crate) fn count_lost_request(&self, result: ForwardResult, spans: u64) {
        self.count_request(result);
        self.count_lost_spans(spans);
    }

    pub(crate) fn count_lost_spans(&self, spans: u64) {
        self.families
            .spans_lost
            .get_or_create(&self.label)
            .inc_by(spans);
    }

    pub(crate) fn count_filtered(&self, spans: u64) {
        if spans > 0 {
            self.families
                .spans_filtered
                .get_or_create(&self.label)
                .inc_by(spans);
        }
    }
}

impl EncodeLabelValue for ForwardResult {
    fn encode(&self, encoder: &mut LabelValueEncoder<'_>) -> Result<(), std::fmt::Error> {
        EncodeLabelValue::encode(&<&'static str>::from(self), encoder)
    }
}
