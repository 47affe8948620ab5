//! A model of Prometheus: it stores samples by their final labels, and computes increases.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use generator::simulation_access::{HeldSamples, Outlet, copy_samples};
use model::{
    Exemplar, HistogramSample, LabelSet, Metadata, MetricType, Point, SampleSink, Series, TenantId,
};
use parking_lot::Mutex;

/// A total that a query computes, independent of the names and labels of the series.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Quantity {
    Calls,
    /// The calls with the status of an error.
    Errors,
    /// The observations in the classic and the native histograms of spans.
    Classic,
    Native,
    /// The requests and the failed requests of the service graph.
    Requests,
    Failures,
    /// The requests and the failed requests of the processor `requests`.
    Served,
    ServedFailures,
}

type Labels = BTreeMap<String, String>;

/// The series of one label set, by their names with `le`.
type Row = BTreeMap<String, Samples>;

/// The samples of all tenants.
#[derive(Debug, Default)]
pub(super) struct Destination {
    rows: BTreeMap<TenantId, BTreeMap<Labels, Row>>,
    /// The time of each tenant's latest sample in the spool of each node.
    newest_ms: BTreeMap<(usize, TenantId), i64>,
    /// Whether it takes no samples.
    is_down: bool,
    /// The samples that wait meanwhile, each with the node in whose spool they are.
    spooled: Vec<(usize, TenantId, HeldSamples)>,
    /// The samples that came out of order, or for a time that had one.
    pub(super) rejected: Vec<String>,
}

#[derive(Debug)]
struct Samples {
    kind: MetricType,
    is_native: bool,
    /// Of a native histogram, its counts.
    points: Vec<Point>,
}

/// The outlet of a generator whose samples arrive at once, or at the end of an outage.
#[derive(Debug)]
pub(super) struct Recorder {
    pub(super) destination: Arc<Mutex<Destination>>,
    pub(super) node: usize,
}

pub(super) struct Sink<'a> {
    rows: &'a mut BTreeMap<Labels, Row>,
    rejected: &'a mut Vec<String>,
    external_labels: &'a [(String, String)],
    /// The present label set. It is not in `rows` meanwhile.
    row: Option<(Labels, Row)>,
    kind: MetricType,
}

impl Quantity {
    pub(super) const ALL: [Self; 8] = [
        Self::Calls,
        Self::Errors,
        Self::Classic,
        Self::Native,
        Self::Requests,
        Self::Failures,
        Self::Served,
        Self::ServedFailures,
    ];

    fn selects(self, labels: &Labels, name: &str, samples: &Samples) -> bool {
        let is_of_spans = samples.kind == MetricType::Histogram
            && !name.contains("service_graph")
            && !name.starts_with("traces_requests");
        match self {
            Self::Calls => name.ends_with("calls_total"),
            Self::Errors => {
                name.ends_with("calls_total") && labels.values().any(|it| it.ends_with("ERROR"))
            }
            Self::Classic => is_of_spans && name.ends_with("_count"),
            Self::Native => is_of_spans && samples.is_native,
            Self::Requests => name == "traces_service_graph_request_total",
            Self::Failures => name == "traces_service_graph_request_failed_total",
            Self::Served => name == "traces_requests_total",
            Self::ServedFailures => name == "traces_requests_failed_total",
        }
    }
}

impl Destination {
    pub(super) fn sink<'a>(
        &'a mut self,
        tenant: &'a TenantId,
        external_labels: &'a [(String, String)],
    ) -> Sink<'a> {
        Sink {
            rows: self.rows.entry(tenant.clone()).or_default(),
            rejected: &mut self.rejected,
            external_labels,
            row: None,
            kind: MetricType::Unknown,
        }
    }

    pub(super) fn is_down(&self) -> bool {
        self.is_down
    }

    /// Begins or ends an outage. After one, the spools are sent one after the other, whichever has the older samples.
    pub(super) fn set_down(&mut self, is_down: bool) {
        self.is_down = is_down;
        if !is_down {
            self.spooled.sort_by_key(|(node, ..)| *node);
            for (_, tenant, samples) in std::mem::take(&mut self.spooled) {
                samples.replay(&mut self.sink(&tenant, &samples.external_labels));
            }
        }
    }

    /// Moves the samples of a tenant from one spool to the end of another.
    pub(super) fn hand_over(&mut self, tenant: &TenantId, from: usize, to: usize) {
        let moved = self
            .spooled
            .extract_if(.., |it| it.0 == from && it.1 == *tenant);
        let moved: Vec<_> = moved
            .map(|(_, tenant, samples)| (to, tenant, samples))
            .collect();
        self.spooled.extend(moved);
    }

    /// Returns the values of a label in the counters of calls that have no staleness marker.
    pub(super) fn active_values(&self, tenant: &TenantId, label: &str) -> BTreeSet<&str> {
        let calls = self.of(tenant).filter(|(labels, name, samples)| {
            samples.is_active() && Quantity::Calls.selects(labels, name, samples)
        });
        calls
            .filter_map(|(labels, ..)| Some(labels.get(label)?.as_str()))
            .collect()
    }

    /// Returns `increase()` over all time, without extrapolation.
    pub(super) fn increase(&self, tenant: &TenantId, quantity: Quantity) -> f64 {
        let selected = self
            .of(tenant)
            .filter(|(labels, name, samples)| quantity.selects(labels, name, samples));
        selected.map(|(.., samples)| samples.increase()).sum()
    }

    /// Does the same for the series of a metric that have some labels.
    pub(super) fn increase_of(
        &self,
        tenant: &TenantId,
        metric: &str,
        wanted: &[(&str, &str)],
    ) -> f64 {
        let selected = self.of(tenant).filter(|(labels, name, _)| {
            let has =
                |(name, value): &(&str, &str)| labels.get(*name).is_some_and(|it| it == value);
            *name == metric && wanted.iter().all(has)
        });
        selected.map(|(.., samples)| samples.increase()).sum()
    }

    /// Describes the series of a quantity, for the message of a failure.
    pub(super) fn describe(&self, tenant: &TenantId, quantity: Quantity) -> String {
        let selected = self
            .of(tenant)
            .filter(|(labels, name, samples)| quantity.selects(labels, name, samples));
        let lines = selected.map(|(labels, name, samples)| {
            let values: Vec<_> = samples.points.iter().map(|point| point.value).collect();
            format!("\n{name} {:?} {values:?}", labels.values())
        });
        lines.collect()
    }

    /// Returns the number of series without a staleness marker, and that of their label sets.
    pub(super) fn active(&self, tenant: &TenantId) -> (u64, u64) {
        let rows = self.rows.get(tenant).into_iter().flat_map(BTreeMap::values);
        let active = rows.map(|row| row.values().filter(|it| it.is_active()).count() as u64);
        (
            active.clone().sum(),
            active.filter(|series| *series > 0).count() as u64,
        )
    }

    /// Describes a series without a staleness marker. A tenant that falls silent keeps the gauge of that problem.
    pub(super) fn without_end(&self, tenant: &TenantId) -> Option<String> {
        let found = self
            .of(tenant)
            .find(|(_, name, samples)| samples.is_active() && !name.contains("problem"));
        found.map(|series| format!("{series:?}"))
    }

    /// Describes a counter that falls to a value above 0. If zeros may be lacking, a restart can look like that.
    pub(super) fn fall(&self, tenant: &TenantId, may_lack_zeros: bool) -> Option<String> {
        self.find_counter(tenant, |samples| {
            let falls = |(before, next): (f64, f64)| next < before && next > 0.0;
            // A staleness marker is no number, so nothing falls from or to it.
            let mut pairs = samples
                .points
                .windows(2)
                .map(|it| (it[0].value, it[1].value));
            match may_lack_zeros {
                true => !samples.is_native && pairs.any(falls),
                false => samples.steps().any(falls),
            }
        })
    }

    /// Describes a counter with a life that does not start at 0.
    pub(super) fn start_without_zero(&self, tenant: &TenantId) -> Option<String> {
        self.find_counter(tenant, |samples| {
            let mut lives = samples.points.split(|point| point.is_stale());
            lives.any(|life| life.first().is_some_and(|first| first.value != 0.0))
        })
    }

    /// Searches the series that only increase. A bucket that is added to a histogram starts with the observations
    /// that are known to be in it, so only the highest bucket is among them.
    fn find_counter(
        &self,
        tenant: &TenantId,
        is_wrong: impl Fn(&Samples) -> bool,
    ) -> Option<String> {
        let found = self.of(tenant).find(|(_, name, samples)| {
            let is_lower_bucket = name.contains(" le=") && !name.ends_with("+Inf");
            samples.kind != MetricType::Gauge && !is_lower_bucket && is_wrong(samples)
        });
        found.map(|series| format!("{series:?}"))
    }

    fn of(&self, tenant: &TenantId) -> impl Iterator<Item = (&Labels, &String, &Samples)> {
        let rows = self.rows.get(tenant).into_iter().flatten();
        rows.flat_map(|(labels, row)| {
            row.iter()
                .map(move |(name, samples)| (labels, name, samples))
        })
    }
}

impl Samples {
    fn is_active(&self) -> bool {
        !self.points.last().unwrap().is_stale()
    }

    fn increase(&self) -> f64 {
        let step = |(before, next)| if next < before { next } else { next - before };
        self.steps().map(step).sum()
    }

    /// Returns each value with the one before it. A range has no staleness markers.
    fn steps(&self) -> impl Iterator<Item = (f64, f64)> {
        let values = self.points.iter().filter(|point| !point.is_stale());
        let values = values.map(|point| point.value);
        values.clone().zip(values.skip(1))
    }
}

impl Outlet for Recorder {
    fn append(&self, tenant: &TenantId, samples: &HeldSamples, last_sample_ms: i64) {
        let destination = &mut *self.destination.lock();
        let key = (self.node, tenant.clone());
        destination.newest_ms.insert(key, last_sample_ms);
        if destination.is_down {
            let copy = copy_samples(samples).unwrap();
            destination.spooled.push((self.node, tenant.clone(), copy));
        } else {
            samples.replay(&mut destination.sink(tenant, &samples.external_labels));
        }
    }

    fn is_delivered(&self, tenant: &TenantId) -> bool {
        let destination = self.destination.lock();
        !destination
            .spooled
            .iter()
            .any(|it| it.0 == self.node && it.1 == *tenant)
    }

    fn newest_ms(&self, tenant: &TenantId) -> Option<i64> {
        let destination = self.destination.lock();
        destination
            .newest_ms
            .get(&(self.node, tenant.clone()))
            .copied()
    }
}

impl Sink<'_> {
    fn add(&mut self, name: String, is_native: bool, points: impl Iterator<Item = Point>) {
        let (labels, row) = self.row.as_mut().unwrap();
        let samples = row.entry(name.clone()).or_insert(Samples {
            kind: self.kind,
            is_native,
            points: Vec::new(),
        });
        for point in points {
            match samples.points.last() {
                Some(last) if last.timestamp_ms >= point.timestamp_ms => {
                    self.rejected
                        .push(format!("{name} {labels:?}: {point:?} after {last:?}"));
                }
                _ => samples.points.push(point),
            }
        }
    }
}

impl Drop for Sink<'_> {
    fn drop(&mut self) {
        self.rows.extend(self.row.take());
    }
}

impl SampleSink for Sink<'_> {
    fn label_set(&mut self, labels: LabelSet<'_>) {
        self.rows.extend(self.row.take());
        let own = labels
            .iter()
            .map(|(name, value)| (name.to_owned(), value.to_owned()));
        let labels: Labels = self.external_labels.iter().cloned().chain(own).collect();
        let row = self.rows.remove(&labels).unwrap_or_default();
        self.row = Some((labels, row));
    }

    fn metric(&mut self, metadata: Metadata<'_>) {
        self.kind = metadata.kind;
    }

    fn series(&mut self, series: Series<'_>, points: &[Point], _: Option<Exemplar>) {
        let name = series.le.map_or_else(
            || series.name.to_owned(),
            |le| [series.name, " le=", le].concat(),
        );
        self.add(name, false, points.iter().copied());
    }

    fn histogram(&mut self, name: &str, samples: &[HistogramSample<'_>], _: &[Exemplar]) {
        let points = samples.iter().map(|sample| Point {
            timestamp_ms: sample.timestamp_ms,
            value: if sample.sum.is_nan() {
                sample.sum
            } else {
                sample.count
            },
        });
        self.add(name.to_owned(), true, points);
    }
}
