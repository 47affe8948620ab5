//! The contribution of one span or edge to the metrics of a label set.

use crate::fingerprint::LaneKey;

/// The maximum number of metrics of one label set.
pub const MAX_METRICS: usize = 5;

/// The contribution of one span to the metrics of one label set.
#[derive(Clone, Copy, Debug)]
pub struct Update {
    /// The hash of the raw values of the label set.
    pub key: LaneKey,
    /// The number of spans that this one represents, according to its sampling rate. Finite and
    /// above 0.
    pub weight: f64,
    /// The number of received spans, independent of the weight: 1, or 2 for an edge.
    pub spans: u8,
    /// Whether the trace is sampled, so that it is likely to be stored. Exemplars of sampled traces
    /// take precedence between two collections.
    pub is_sampled: bool,
    /// The position of the span in the push. The last update of a push provides the exemplar.
    pub order: u32,
    /// One value for each metric of the schema: the increment of a counter, the new value of a
    /// gauge, or the value that a histogram observes `weight` times. `NaN` leaves the metric
    /// unchanged.
    pub values: [f64; MAX_METRICS],
    /// The trace id for exemplars. All zero for none.
    pub trace_id: [u8; 16],
    /// The timestamp of the exemplar, in milliseconds since the Unix epoch.
    pub timestamp_ms: i64,
}

impl Update {
    /// Creates an update that sets the only metric of a label set, a gauge, to 1. It is for info
    /// metrics, whose only information is the labels.
    pub fn info(key: LaneKey) -> Self {
        let mut values = [f64::NAN; MAX_METRICS];
        values[0] = 1.0;
        Self {
            key,
            weight: 1.0,
            spans: 1,
            is_sampled: false,
            order: 0,
            values,
            trace_id: [0; 16],
            timestamp_ms: 0,
        }
    }
}

/// The outcome of the spans of a batch of updates.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Applied {
    /// The number of counted spans, including those in overflow series.
    pub counted: u64,
    /// The number of spans without a valid label set.
    pub invalid: u64,
    /// The number of counted spans that went to an overflow series.
    pub overflowed: u64,
}

/// An error for a label set with a value that is not UTF-8.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a label value is not valid UTF-8")]
pub struct InvalidLabels;
