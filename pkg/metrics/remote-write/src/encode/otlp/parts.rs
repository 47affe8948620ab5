//! Makes smaller OTLP requests from one that a destination rejects. This runs only after rejections,
//! so it decodes and encodes whole messages.

use prost::Message as _;
use proto::otlp::metrics::metric::Data;
use proto::otlp::metrics::{self as pb, ExportMetricsServiceRequest};
use telemetry::Expected as _;

use super::data_point::Shape;
use super::framing;
use crate::encode::Request;

/// The properties of a data point that are the same in all types.
#[derive(Clone, Copy, Debug)]
struct Summary {
    /// The number of samples of the spool that it stands for.
    samples: u64,
    exemplars: usize,
    time_unix_nano: u64,
    is_exponential: bool,
}

/// Splits a request in half; `None` if it has only one data point. The first half has the older
/// points of a series.
pub(crate) fn split_in_half(whole: &Request) -> Option<[Request; 2]> {
    let mut request = decode(whole)?;
    let middle = data_points(&mut request) / 2;
    let half = |is_first| {
        let mut places = 0_u64..;
        part(whole, request.clone(), |_| {
            places.next().is_some_and(|place| place < middle) == is_first
        })
    };
    (middle > 0).then(|| [half(true), half(false)])
}

/// Returns a request without its exponential histograms.
pub(crate) fn without_exponential_histograms(whole: &Request) -> Option<Request> {
    Some(part(whole, decode(whole)?, |point| !point.is_exponential))
}

/// Returns how many samples of a request a number of its data points stands for. Unless these are
/// none or all, it is an estimate by the average.
pub(crate) fn samples_of(whole: &Request, points: u64) -> u64 {
    if points == 0 {
        return 0;
    }
    let all = decode(whole).map_or(1, |mut request| data_points(&mut request).max(1));
    (whole.samples * points.min(all)).div_ceil(all)
}

fn decode(whole: &Request) -> Option<ExportMetricsServiceRequest> {
    let message = framing::unpack(whole.protocol, &whole.body, u64::MAX).ok();
    let decode = |message: Vec<u8>| ExportMetricsServiceRequest::decode(message.as_slice()).ok();
    message.and_then(decode).expected()
}

fn data_points(request: &mut ExportMetricsServiceRequest) -> u64 {
    let mut all = 0;
    retain(request, |_| {
        all += 1;
        true
    });
    all
}

/// Encodes the data points that `keeps` selects as a request in the protocol of `whole`.
fn part(
    whole: &Request,
    mut request: ExportMetricsServiceRequest,
    mut keeps: impl FnMut(Summary) -> bool,
) -> Request {
    let (mut samples, mut exemplars, mut highest_nanos) = (0, 0, 0);
    retain(&mut request, |point| {
        let is_kept = keeps(point);
        if is_kept {
            samples += point.samples;
            exemplars += point.exemplars as u64;
            highest_nanos = point.time_unix_nano.max(highest_nanos);
        }
        is_kept
    });
    Request {
        body: framing::pack(whole.protocol, &request.encode_to_vec()),
        protocol: whole.protocol,
        samples,
        exemplars,
        highest_timestamp_ms: (highest_nanos / 1_000_000) as i64,
    }
}

/// Keeps the data points that `keeps` selects, and removes what becomes empty.
fn retain(request: &mut ExportMetricsServiceRequest, mut keeps: impl FnMut(Summary) -> bool) {
    request.resource_metrics.retain_mut(|resource| {
        resource.scope_metrics.retain_mut(|scope| {
            scope.metrics.retain_mut(|metric| {
                let data = metric.data.as_mut();
                data.is_some_and(|data| retain_points(data, &mut keeps))
            });
            !scope.metrics.is_empty()
        });
        !resource.scope_metrics.is_empty()
    });
}

/// Returns whether any data points are left.
fn retain_points(data: &mut Data, keeps: &mut impl FnMut(Summary) -> bool) -> bool {
    let mut keeps = |samples, exemplars: &[pb::Exemplar], time_unix_nano, is_exponential| {
        keeps(Summary {
            samples,
            exemplars: exemplars.len(),
            time_unix_nano,
            is_exponential,
        })
    };
    match data {
        Data::Gauge(pb::Gauge { data_points }) | Data::Sum(pb::Sum { data_points, .. }) => {
            data_points.retain(|it| keeps(1, &it.exemplars, it.time_unix_nano, false));
            !data_points.is_empty()
        }
        Data::Histogram(pb::Histogram { data_points, .. }) => {
            data_points.retain(|it| {
                let shape = Shape::Histogram {
                    bounds: &it.explicit_bounds,
                    has_sum: it.sum.is_some(),
                };
                keeps(shape.samples(), &it.exemplars, it.time_unix_nano, false)
            });
            !data_points.is_empty()
        }
        Data::ExponentialHistogram(pb::ExponentialHistogram { data_points, .. }) => {
            data_points.retain(|it| keeps(1, &it.exemplars, it.time_unix_nano, true));
            !data_points.is_empty()
        }
    }
}
