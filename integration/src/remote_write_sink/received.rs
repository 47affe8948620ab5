//! The samples, exemplars and protocol violations that the test destination has seen.

use std::collections::BTreeMap;

use axum::http::{HeaderMap, Method, StatusCode};
use proto::remote_write::{TimeSeries, WriteRequest, v2};

use super::protocol::{self, Version};
use super::request_history::Rejections;
use super::series_index::{SeriesId, SeriesIndex};
use super::sink_response::SinkResponse;
use super::version_2::{self, ReceivedMetadata};
use crate::exposition::Labels;
use crate::native_histogram::NativeHistogram;

/// All received data, by tenant.
#[derive(Debug, Default)]
pub struct Received {
    /// All requests in order, whatever their response was.
    pub requests: Vec<ReceivedRequest>,
    /// Violations of the protocol.
    pub violations: Vec<String>,
    stored: Vec<ReceivedSeries>,
    /// The positions in `stored`, sorted for tests.
    tenants: BTreeMap<String, BTreeMap<SeriesKey, usize>>,
    /// The position in `stored` for each series id. The sink finds a series here without comparing labels.
    positions: BTreeMap<SeriesId, usize>,
    index: SeriesIndex,
    rejections: Rejections,
    /// The number of requests, with or without a response.
    arrived: usize,
    pub(super) takes_any_metric: bool,
    pub(super) accepts_late_samples: bool,
    pub(super) tenant_label: Option<String>,
}

/// A parsed request without a response so far.
#[derive(Debug)]
pub(super) struct Arrival {
    /// The number of the request, from 1.
    pub(super) number: usize,
    pub(super) tenant: String,
    pub(super) version: Version,
    /// The size of the compressed body in bytes.
    pub(super) bytes: usize,
    pub(super) series: Vec<(TimeSeries, Option<ReceivedMetadata>)>,
    /// The id of each series.
    pub(super) ids: Vec<SeriesId>,
    headers: HeaderMap,
}

impl Arrival {
    /// Returns the name of the metric of each series.
    pub(super) fn names(&self) -> impl Iterator<Item = &str> {
        let labels = self.series.iter().flat_map(|(series, _)| &series.labels);
        let names = labels.filter(|label| label.name == "__name__");
        names.map(|label| label.value.as_str())
    }

    /// Returns the numbers of samples, native histograms and exemplars.
    pub(super) fn counts(&self) -> [usize; 3] {
        let mut counts = [0; 3];
        for (series, _) in &self.series {
            let [samples, histograms, exemplars] = &mut counts;
            *samples += series.samples.len();
            *histograms += series.histograms.len();
            *exemplars += series.exemplars.len();
        }
        counts
    }
}

/// The name of a metric and the labels of a series.
type SeriesKey = (String, Labels);

/// A received request.
#[derive(Debug)]
pub struct ReceivedRequest {
    /// The headers.
    pub headers: HeaderMap,
    /// The version of the protocol.
    pub version: Version,
    /// The status of the response.
    pub status: StatusCode,
    /// The number of samples, without native histograms.
    pub samples: usize,
    /// The number of native histograms.
    pub histograms: usize,
    /// The number of exemplars.
    pub exemplars: usize,
}

/// A series with its samples from all successful requests.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ReceivedSeries {
    /// The name of the metric.
    pub name: String,
    /// The labels, without the name.
    pub labels: Labels,
    /// Times in milliseconds since the Unix epoch with their values, in the order of arrival. Late samples
    /// are sorted in if the destination accepts them.
    pub points: Vec<(i64, f64)>,
    /// Whether a point has arrived after a newer one, and was accepted.
    pub has_late_points: bool,
    /// Times and values of native histograms.
    pub histograms: Vec<(i64, NativeHistogram)>,
    /// Exemplars in the order of arrival.
    pub exemplars: Vec<ReceivedExemplar>,
    /// The metadata in the latest request of version 2.0.
    pub metadata: Option<ReceivedMetadata>,
}

/// An exemplar of a series.
#[derive(Clone, Debug, PartialEq)]
pub struct ReceivedExemplar {
    /// The labels, usually the trace id.
    pub labels: Labels,
    /// The observed value.
    pub value: f64,
    /// Milliseconds since 1970.
    pub timestamp_ms: i64,
}

impl ReceivedSeries {
    /// Returns the latest value.
    #[must_use]
    pub fn last(&self) -> Option<f64> {
        self.points.last().map(|(_, value)| *value)
    }

    /// Returns whether the series has ended with a staleness marker.
    #[must_use]
    pub fn has_ended(&self) -> bool {
        let histogram = self.histograms.last().map(|(_, histogram)| histogram.sum);
        let is_stale = |value: f64| value.to_bits() == protocol::STALE;
        self.last().or(histogram).is_some_and(is_stale)
    }
}

impl Received {
    /// Returns the values of `X-Scope-OrgID` in all requests; empty for requests without the
    /// header.
    pub fn tenants(&self) -> impl Iterator<Item = &str> {
        self.tenants.keys().map(String::as_str)
    }

    /// Returns all series of a tenant, sorted by name and labels.
    pub fn all_series(&self, tenant: &str) -> impl Iterator<Item = &ReceivedSeries> {
        self.tenants
            .get(tenant)
            .into_iter()
            .flat_map(|t| t.values())
            .filter_map(|position| self.stored.get(*position))
    }

    /// Returns the series of a tenant's metric that have all of these labels.
    pub fn series<'a>(
        &'a self,
        tenant: &str,
        name: &'a str,
        labels: &'a [(&str, &str)],
    ) -> impl Iterator<Item = &'a ReceivedSeries> {
        self.all_series(tenant).filter(move |series| {
            series.name == name
                && labels
                    .iter()
                    .all(|(name, value)| series.labels.get(*name).is_some_and(|v| v == value))
        })
    }

    /// Returns the sum of the latest values of [`Received::series`].
    #[must_use]
    pub fn sum(&self, tenant: &str, name: &str, labels: &[(&str, &str)]) -> f64 {
        self.series(tenant, name, labels)
            .filter_map(ReceivedSeries::last)
            .sum()
    }

    /// Parses a request and checks the protocol.
    pub(super) fn arrive(&mut self, method: &Method, headers: HeaderMap, body: &[u8]) -> Arrival {
        self.arrived += 1;
        let mut violations = protocol::check_headers(method, &headers);
        let version = Version::of(&headers);
        let read = match version {
            Version::V1 => protocol::decode::<WriteRequest>(body).map(|request| {
                let series = request.timeseries.into_iter();
                series.map(|series| (series, None)).collect::<Vec<_>>()
            }),
            Version::V2 => protocol::decode::<v2::Request>(body).map(|request| {
                let (series, problems) = version_2::read(request, self.takes_any_metric);
                violations.extend(problems);
                let series = series.into_iter();
                series
                    .map(|(series, metadata)| (series, Some(metadata)))
                    .collect()
            }),
        };
        let series = read.unwrap_or_else(|problem| {
            violations.push(problem);
            Vec::new()
        });
        let all = series.iter().map(|(series, _)| series);
        let tenant = headers.get("x-scope-orgid").map_or(String::new(), |value| {
            String::from_utf8_lossy(value.as_bytes()).into_owned()
        });
        let (ids, problems) =
            protocol::check_series(all.clone(), &tenant, &mut self.index, self.takes_any_metric);
        violations.extend(problems);
        if let Some(name) = &self.tenant_label {
            violations.extend(protocol::check_tenant_label(all, name, &tenant));
        }
        let arrival = Arrival {
            number: self.arrived,
            tenant,
            version,
            bytes: body.len(),
            series,
            ids,
            headers,
        };
        violations.extend(self.rejections.check(&arrival));
        self.add_violations(arrival.number, violations);
        arrival
    }

    /// Stores the samples of a request if the response is successful and the destination supports its
    /// version.
    pub(super) fn settle(&mut self, arrival: Arrival, response: &SinkResponse) {
        let status = response.status;
        self.rejections.note(&arrival, status);
        let [samples, histograms, exemplars] = arrival.counts();
        let mut violations = Vec::new();
        if status.is_success() && (response.speaks_v2 || arrival.version == Version::V1) {
            let of_tenant = self.tenants.entry(arrival.tenant).or_default();
            for ((series, metadata), id) in arrival.series.into_iter().zip(arrival.ids) {
                let add = || position_of(&series, of_tenant, &mut self.stored);
                let position = *self.positions.entry(id).or_insert_with(add);
                if let Some(kept) = self.stored.get_mut(position) {
                    violations.extend(keep(kept, series, metadata, self.accepts_late_samples));
                }
            }
        }
        self.add_violations(arrival.number, violations);
        self.requests.push(ReceivedRequest {
            headers: arrival.headers,
            version: arrival.version,
            status,
            samples,
            histograms,
            exemplars,
        });
    }

    /// Records violations of a request.
    pub(super) fn add_violations(&mut self, number: usize, violations: Vec<String>) {
        let say = |violation| format!("request {number}: {violation}");
        self.violations.extend(violations.into_iter().map(say));
    }
}

/// Returns the position of a series in `stored`, and adds the series without points if it is new.
fn position_of(
    series: &TimeSeries,
    of_tenant: &mut BTreeMap<SeriesKey, usize>,
    stored: &mut Vec<ReceivedSeries>,
) -> usize {
    let mut labels = labels(series.labels.clone());
    let name = labels.remove("__name__").unwrap_or_default();
    let key = (name.clone(), labels.clone());
    *of_tenant.entry(key).or_insert_with(|| {
        stored.push(ReceivedSeries {
            name,
            labels,
            ..ReceivedSeries::default()
        });
        stored.len() - 1
    })
}

/// Appends points to those of a series. Returns the points that are out of order.
fn keep(
    kept: &mut ReceivedSeries,
    new: TimeSeries,
    metadata: Option<ReceivedMetadata>,
    accepts_late: bool,
) -> Vec<String> {
    kept.metadata = metadata;
    let mut violations = Vec::new();
    for sample in new.samples {
        let point = (sample.timestamp, sample.value);
        let is_it =
            |(time, value): &(i64, f64)| *time == point.0 && value.to_bits() == point.1.to_bits();
        match kept.points.last() {
            // The sender repeated the request, because it did not get the response.
            Some(last) if last.0 >= point.0 && kept.points.iter().rev().any(is_it) => {
                continue;
            }
            Some(last)
                if last.0 > point.0
                    && accepts_late
                    && kept.points.iter().all(|it| it.0 != point.0) =>
            {
                kept.points
                    .insert(kept.points.partition_point(|it| it.0 < point.0), point);
                kept.has_late_points = true;
                continue;
            }
            Some(last) if last.0 >= point.0 => violations.push(format!(
                "{}{:?}: {point:?} after {last:?}",
                kept.name, kept.labels
            )),
            _ => {}
        }
        kept.points.push(point);
    }
    for histogram in &new.histograms {
        let sample = (histogram.timestamp, NativeHistogram::from(histogram));
        match kept.histograms.last() {
            Some(last) if last.0 >= sample.0 && kept.histograms.contains(&sample) => continue,
            Some(last) if last.0 >= sample.0 => violations.push(format!(
                "{}{:?}: {sample:?} after {last:?}",
                kept.name, kept.labels
            )),
            _ => {}
        }
        kept.histograms.push(sample);
    }
    kept.exemplars
        .extend(new.exemplars.into_iter().map(|exemplar| ReceivedExemplar {
            labels: labels(exemplar.labels),
            value: exemplar.value,
            timestamp_ms: exemplar.timestamp,
        }));
    violations
}

fn labels(labels: Vec<proto::remote_write::Label>) -> Labels {
    labels.into_iter().map(|l| (l.name, l.value)).collect()
}
