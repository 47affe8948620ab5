//! The result of an inspection, as generators send it to each other.

use api::missing_service::{InspectedProcessor, InspectionProgress, SpanExample};
use serde::{Deserialize, Serialize};

/// The result of inspecting a service's spans on one or several generators.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct InspectionReport {
    /// The progress of the inspection.
    pub progress: InspectionProgress,
    /// The start of the inspection in milliseconds since the Unix epoch. `None` if it has not
    /// started.
    pub started_ms: Option<i64>,
    /// The number of seconds for which spans have been recorded.
    pub watched_seconds: f64,
    /// The number of spans of the service.
    pub spans: u64,
    /// The number of spans of all services of the tenant.
    pub tenant_spans: u64,
    /// The number of spans of the tenant without a service name.
    pub unnamed_spans: u64,
    /// The outcome of the service's spans for each processor.
    pub processors: Vec<InspectedProcessor>,
    /// The number of discarded spans by processor and reason.
    pub discards: Vec<SpanDiscards>,
    /// One explained span for each reason.
    pub examples: Vec<ReasonExample>,
    /// The other services whose spans arrived.
    pub services: Vec<String>,
}

/// The number of spans of a service that were discarded for one reason.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SpanDiscards {
    /// The processor, or `all` if the spans reached none.
    pub processor: String,
    /// The reason, as in metrics.
    pub reason: String,
    /// The number of spans.
    pub spans: u64,
}

/// An explained span.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReasonExample {
    /// The reason why it was discarded. `None` if it was counted.
    pub reason: Option<String>,
    /// The span.
    pub example: SpanExample,
}

impl InspectionReport {
    /// Adds the report of another generator.
    pub fn merge(&mut self, other: Self) {
        self.progress = self.progress.min(other.progress);
        self.started_ms = match (self.started_ms, other.started_ms) {
            (Some(own), Some(other)) => Some(own.min(other)),
            (own, other) => own.or(other),
        };
        self.watched_seconds = self.watched_seconds.max(other.watched_seconds);
        self.spans += other.spans;
        self.tenant_spans += other.tenant_spans;
        self.unnamed_spans += other.unnamed_spans;
        for new in other.processors {
            let mut known = self.processors.iter_mut();
            match known.find(|known| known.processor == new.processor) {
                Some(known) => {
                    known.is_on |= new.is_on;
                    known.counted += new.counted;
                    known.overflowed += new.overflowed;
                    known.waiting += new.waiting;
                }
                None => self.processors.push(new),
            }
        }
        for new in other.discards {
            let mut known = self.discards.iter_mut();
            match known.find(|of| of.processor == new.processor && of.reason == new.reason) {
                Some(known) => known.spans += new.spans,
                None => self.discards.push(new),
            }
        }
        for new in other.examples {
            if self.examples.iter().all(|known| known.reason != new.reason) {
                self.examples.push(new);
            }
        }
        self.services.extend(other.services);
        self.services.sort_unstable();
        self.services.dedup();
    }
}
