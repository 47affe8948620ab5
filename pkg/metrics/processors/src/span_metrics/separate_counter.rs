//! A counter with more dimensions than the other span metrics, and so with a table of its own: calls
//! with `calls_dimensions`, and span events.

use model::LabelSetBuf;
use otlp::Span;
use registry::{InvalidLabels, KeyHasher, LaneKey, Metric, Schema};

use super::dimensions::Dimensions;
use crate::attributes::Values;
use crate::labels::lane_key_encoding::key_of_settings;
use crate::labels::possible_labels::PossibleLabels;

/// A counter with its own dimensions.
#[derive(Debug)]
pub struct SeparateCounter {
    metric: Metric,
    dimensions: Dimensions,
    hasher: KeyHasher,
    /// The first part of all lane keys.
    settings_key: LaneKey,
}

impl SeparateCounter {
    pub(super) fn new(metric: Metric, dimensions: Dimensions) -> Self {
        Self {
            metric,
            settings_key: key_of_settings(&dimensions),
            dimensions,
            hasher: KeyHasher::new(),
        }
    }

    /// Returns the schema, which has one metric.
    pub(crate) fn schema(&self) -> Schema {
        self.dimensions.schema([self.metric.clone()])
    }

    /// Returns the labels that series can have.
    pub(crate) fn possible_labels(&self) -> PossibleLabels {
        self.dimensions.possible_labels()
    }

    /// Returns the part of a lane key that all spans of a resource share.
    pub(crate) fn resource_key(&self, values: Values<'_, '_>, scratch: &mut Vec<u8>) -> LaneKey {
        self.key(self.settings_key, scratch, |out| {
            self.dimensions.write_resource_key(values, out);
        })
    }

    /// Returns the lane key of a span.
    pub(crate) fn span_key(
        &self,
        resource_key: LaneKey,
        span: &Span<'_>,
        values: Values<'_, '_>,
        scratch: &mut Vec<u8>,
    ) -> LaneKey {
        self.key(resource_key, scratch, |out| {
            self.dimensions.write_span_key(span, values, out);
        })
    }

    /// Returns the lane key of an event. `values` has the event's values in place of the span's.
    pub(crate) fn event_key(
        &self,
        span_key: LaneKey,
        values: Values<'_, '_>,
        scratch: &mut Vec<u8>,
    ) -> LaneKey {
        self.key(span_key, scratch, |out| {
            self.dimensions.write_attribute_key(values, out);
        })
    }

    /// Hashes the key of the enclosing part of a request with what `write` adds, so that each byte of a
    /// request is hashed once.
    fn key(
        &self,
        outer: LaneKey,
        scratch: &mut Vec<u8>,
        write: impl FnOnce(&mut Vec<u8>),
    ) -> LaneKey {
        scratch.clear();
        scratch.extend_from_slice(&outer.to_bytes());
        write(scratch);
        self.hasher.key(scratch)
    }

    /// Writes the labels of a span.
    pub(crate) fn labels(
        &self,
        span: &Span<'_>,
        values: Values<'_, '_>,
        labels: &mut LabelSetBuf,
    ) -> Result<(), InvalidLabels> {
        self.dimensions.write_labels(span, values, labels)
    }
}
