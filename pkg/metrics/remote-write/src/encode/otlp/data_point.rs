//! Encodes a value as a data point of OTLP, without its attributes.

use model::Exemplar;
use otlp::fields::{
    exponential_histogram_data_point, histogram_data_point, metric, number_data_point,
};
use prost::Message as _;
use proto::otlp::metrics as pb;
use proto::otlp::metrics::exponential_histogram_data_point::Buckets;

use super::delta::Sample;
use super::totals::Totals;

/// The most buckets from the first to the last of an exponential histogram. OTLP has no sparse
/// form. At the highest resolution, this is enough for durations from a nanosecond to centuries.
const MAX_BUCKETS: u32 = 1 << 14;

/// The type of a metric, with what its data points need besides their values.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Shape<'a> {
    Gauge,
    Sum,
    Histogram { bounds: &'a [f64], has_sum: bool },
    Exponential { zero_threshold: f64 },
}

/// A data point.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DataPoint<'a> {
    pub(crate) shape: Shape<'a>,
    pub(crate) sample: &'a Sample,
    /// Whether it ends the series.
    pub(crate) is_stale: bool,
    pub(crate) exemplars: &'a [Exemplar],
}

impl Shape<'_> {
    /// Returns the number of the field of `Metric` that has the data points.
    pub(crate) fn data_field(self) -> u32 {
        match self {
            Self::Gauge => metric::GAUGE,
            Self::Sum => metric::SUM,
            Self::Histogram { .. } => metric::HISTOGRAM,
            Self::Exponential { .. } => metric::EXPONENTIAL_HISTOGRAM,
        }
    }

    /// Returns the number of the field of a data point that has the attributes.
    pub(crate) fn attributes_field(self) -> u32 {
        match self {
            Self::Gauge | Self::Sum => number_data_point::ATTRIBUTES,
            Self::Histogram { .. } => histogram_data_point::ATTRIBUTES,
            Self::Exponential { .. } => exponential_histogram_data_point::ATTRIBUTES,
        }
    }

    /// Returns how many samples of the spool a data point stands for.
    pub(crate) fn samples(self) -> u64 {
        match self {
            // `+Inf` and `_count` are always there.
            Self::Histogram { bounds, has_sum } => bounds.len() as u64 + 2 + u64::from(has_sum),
            Self::Gauge | Self::Sum | Self::Exponential { .. } => 1,
        }
    }
}

impl DataPoint<'_> {
    /// Returns the encoded message.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let totals = &self.sample.totals;
        let start_time_unix_nano = nanos(self.sample.start_ms);
        let time_unix_nano = nanos(self.sample.time_ms);
        let exemplars = self.exemplars.iter().map(exemplar).collect();
        let flags = match self.is_stale {
            true => pb::DataPointFlags::NoRecordedValueMask as u32,
            false => 0,
        };
        match self.shape {
            Shape::Gauge | Shape::Sum => pb::NumberDataPoint {
                attributes: Vec::new(),
                start_time_unix_nano,
                time_unix_nano,
                value: Some(pb::number_data_point::Value::AsDouble(totals.sum)),
                exemplars,
                flags,
            }
            .encode_to_vec(),
            // A point that ends the series has bounds and a sum as well, because Prometheus writes
            // staleness markers only for the series that it finds in it.
            Shape::Histogram { bounds, has_sum } => pb::HistogramDataPoint {
                attributes: Vec::new(),
                start_time_unix_nano,
                time_unix_nano,
                count: totals.count(),
                sum: has_sum.then_some(totals.sum),
                bucket_counts: dense(totals, 0, bounds.len() + 1),
                explicit_bounds: bounds.to_vec(),
                exemplars,
                flags,
            }
            .encode_to_vec(),
            Shape::Exponential { zero_threshold } => {
                let mut totals = totals.clone();
                while range(&totals).is_some_and(|(_, length)| length > MAX_BUCKETS) {
                    totals.halve();
                }
                pb::ExponentialHistogramDataPoint {
                    attributes: Vec::new(),
                    start_time_unix_nano,
                    time_unix_nano,
                    count: totals.count(),
                    sum: Some(totals.sum),
                    scale: totals.scale.into(),
                    zero_count: totals.zero_count,
                    positive: range(&totals).map(|(offset, length)| Buckets {
                        offset,
                        bucket_counts: dense(&totals, offset, length as usize),
                    }),
                    flags,
                    exemplars,
                    zero_threshold,
                }
                .encode_to_vec()
            }
        }
    }
}

/// Returns the index of the first bucket that is not empty, and the number of buckets from there to
/// the last.
fn range(totals: &Totals) -> Option<(i32, u32)> {
    let (first, last) = (totals.buckets.first()?.0, totals.buckets.last()?.0);
    Some((first, last.abs_diff(first).saturating_add(1)))
}

/// Returns the counts of consecutive buckets.
fn dense(totals: &Totals, first: i32, length: usize) -> Vec<u64> {
    let mut counts = vec![0; length];
    for (index, count) in &totals.buckets {
        if let Some(place) = counts.get_mut(index.abs_diff(first) as usize) {
            *place = *count;
        }
    }
    counts
}

fn exemplar(exemplar: &Exemplar) -> pb::Exemplar {
    pb::Exemplar {
        time_unix_nano: nanos(exemplar.timestamp_ms),
        value: Some(pb::exemplar::Value::AsDouble(exemplar.value)),
        trace_id: exemplar.trace_id.to_vec(),
    }
}

fn nanos(millis: i64) -> u64 {
    u64::try_from(millis).map_or(0, |millis| millis.saturating_mul(1_000_000))
}
