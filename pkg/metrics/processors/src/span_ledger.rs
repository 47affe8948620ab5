//! The span ledger: accounts for every span of a push.
//!
//! For each processor, received spans = counted + discarded for each reason + waiting. For service
//! graphs, "received" includes spans that another generator handed over, which counts them as
//! discarded with the reason `handed_over`. Recent spans have a complete account of their own.
//! `counted` is incremented where a span is added to a
//! series, and never computed by subtraction. So a lost span shows up as a difference.

use std::ops::{Index, IndexMut};

pub use api::processors::DiscardReason;
use api::processors::{PerProcessor, ProcessorKind};
use model::PushOutcome;
use registry::Applied;
use strum::VariantArray as _;

/// The counts of one push. They are added to the metrics once, at its end.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Ledger {
    /// All spans of the push.
    pub received: u64,
    /// Spans that reached no processor.
    pub discarded: Discarded,
    /// The outcome for each processor; `ledger[kind]` is short for it. One that stores spans also has those that
    /// reached no processor, because spans outside the time slack are stored nevertheless.
    pub processors: PerProcessor<ProcessorLedger>,
    /// Spans whose sampling rate is invalid. They are counted with weight 1.
    pub invalid_weights: u64,
    /// Spans that were counted in an overflow series because of a limit.
    pub overflowed: u64,
}

/// The counts of one processor.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ProcessorLedger {
    /// Spans that were added to a series.
    pub counted: u64,
    /// The other spans, by reason.
    pub discarded: Discarded,
}

/// The number of discarded spans by reason.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Discarded([u64; DiscardReason::VARIANTS.len()]);

impl Discarded {
    /// Adds spans that were discarded for a reason.
    #[inline]
    pub fn add(&mut self, reason: DiscardReason, spans: u64) {
        if let Some(count) = self.0.get_mut(reason as usize) {
            *count += spans;
        }
    }

    /// Returns the number of spans that were discarded for a reason.
    pub fn of(&self, reason: DiscardReason) -> u64 {
        self.0.get(reason as usize).copied().unwrap_or_default()
    }

    /// Adds the counts of another push.
    pub fn merge(&mut self, other: &Self) {
        for (count, other) in self.0.iter_mut().zip(other.0) {
            *count += other;
        }
    }
}

impl ProcessorLedger {
    fn merge(&mut self, other: &Self) {
        self.counted += other.counted;
        self.discarded.merge(&other.discarded);
    }

    /// Adds the result of updates to the registry.
    pub fn applied(&mut self, applied: Applied) {
        self.counted += applied.counted;
        self.discarded
            .add(DiscardReason::InvalidUtf8, applied.invalid);
    }
}

impl Index<ProcessorKind> for Ledger {
    type Output = ProcessorLedger;

    #[inline]
    fn index(&self, kind: ProcessorKind) -> &ProcessorLedger {
        &self.processors[kind]
    }
}

impl IndexMut<ProcessorKind> for Ledger {
    #[inline]
    fn index_mut(&mut self, kind: ProcessorKind) -> &mut ProcessorLedger {
        &mut self.processors[kind]
    }
}

impl Ledger {
    /// Adds the counts of another ledger.
    pub fn merge(&mut self, other: &Self) {
        self.received += other.received;
        self.discarded.merge(&other.discarded);
        for kind in ProcessorKind::all() {
            self[kind].merge(&other[kind]);
        }
        self.invalid_weights += other.invalid_weights;
        self.overflowed += other.overflowed;
    }

    /// Returns the ledger of a push whose client asked for no metrics. All spans have this reason,
    /// even if they are invalid.
    pub fn skipped(received: u64) -> Self {
        Self::discarded(received, DiscardReason::MetricsGenerationSkipped)
    }

    /// Returns the ledger of a push that was applied before and is not applied again.
    pub fn duplicate(received: u64) -> Self {
        Self::neither_counted_nor_stored(received, DiscardReason::Duplicate)
    }

    /// Returns the ledger of spans from Kafka whose resources cannot be read.
    pub fn unreadable(received: u64) -> Self {
        Self::neither_counted_nor_stored(received, DiscardReason::MalformedSpan)
    }

    fn neither_counted_nor_stored(received: u64, reason: DiscardReason) -> Self {
        let mut ledger = Self::discarded(received, reason);
        for kind in storing() {
            ledger[kind].discarded.add(reason, received);
        }
        ledger
    }

    /// Returns this ledger for a tenant without any processor. A processor that is off exports no
    /// metrics, so the spans are discarded before the processors.
    pub fn without_processors(&self) -> Self {
        let mut discarded = self.discarded;
        let spans = self[ProcessorKind::SpanMetrics]
            .discarded
            .of(DiscardReason::ProcessorOff);
        discarded.add(DiscardReason::NoProcessors, spans);
        let mut ledger = Self {
            received: self.received,
            discarded,
            ..Self::default()
        };
        for kind in storing() {
            ledger[kind] = self[kind];
        }
        ledger
    }

    fn discarded(received: u64, reason: DiscardReason) -> Self {
        let mut ledger = Self {
            received,
            ..Self::default()
        };
        ledger.discarded.add(reason, received);
        ledger
    }

    /// Returns the number of spans discarded for a reason, over all processors that make series.
    pub fn discarded_for(&self, reason: DiscardReason) -> u64 {
        let processors = ProcessorKind::with_series().map(|kind| self[kind].discarded.of(reason));
        self.discarded.of(reason) + processors.sum::<u64>()
    }

    /// Returns the response to the client. Spans that a retry cannot help are reported as rejected.
    /// Spans outside the time slack or without a time are among them only if the tenant has a
    /// processor, which would have counted them.
    pub fn outcome(&self, has_processor: bool) -> PushOutcome {
        let mut rejected_spans = 0;
        let mut reasons = Vec::new();
        for (reason, problem) in [
            (DiscardReason::MalformedSpan, "are not valid protobuf"),
            (
                DiscardReason::InvalidId,
                "have a trace id longer than 16 or a span id longer than 8 bytes",
            ),
            (
                DiscardReason::OutsideMetricsIngestionSlack,
                "ended too long ago or end in the future, and are not counted: see \
                 metrics_ingestion_time_range_slack",
            ),
            (
                DiscardReason::NoEndTime,
                "have no end time or timestamp, and are not counted",
            ),
        ] {
            let spans = self.discarded.of(reason);
            let is_by_time = matches!(
                reason,
                DiscardReason::OutsideMetricsIngestionSlack | DiscardReason::NoEndTime
            );
            if spans > 0 && (has_processor || !is_by_time) {
                rejected_spans += spans;
                reasons.push(format!("{spans} spans {problem}"));
            }
        }
        PushOutcome {
            spans: self.received,
            rejected_spans,
            message: reasons.join("; "),
        }
    }
}

/// Returns the processors that store spans, and so account for all of them.
fn storing() -> impl Iterator<Item = ProcessorKind> {
    ProcessorKind::all().filter(|kind| !kind.makes_series())
}
