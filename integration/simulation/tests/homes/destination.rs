//! A model of the spools and of a destination that checks each sample and computes increases as Prometheus does.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use generator::simulation_access::{HeldSamples, Outlet};
use model::{Exemplar, HistogramSample, LabelSet, Point, SampleSink, Series, TenantId};
use parking_lot::Mutex;

use super::fallback::FallbackSeries;

/// Stands for the span name of the overflow series.
pub(super) const OVERFLOW: &str = "overflow";

/// A sample of the calls of a tenant's span name.
#[derive(Debug)]
struct Sample {
    tenant: TenantId,
    name: String,
    /// The label of a fallback series.
    writer: Option<String>,
    point: Point,
    /// The time at which its series started from 0.
    started_ms: i64,
}

/// The undelivered samples of a generator. Clones share them.
#[derive(Clone, Debug, Default)]
pub(super) struct Spool {
    samples: Arc<Mutex<VecDeque<Sample>>>,
    /// A planted bug.
    hides_samples: bool,
}

#[derive(Debug, Default)]
pub(super) struct Destination {
    /// The samples of each series, sorted by time.
    series: BTreeMap<(TenantId, String), Vec<Sample>>,
    pub(super) fallback: FallbackSeries,
    /// Whether a sample may arrive after later ones. A frozen home delivers what was confirmed before.
    pub(super) allows_late_samples: bool,
    /// When each tenant's last sample arrived, and the longest time between two.
    arrived_ms: BTreeMap<TenantId, u64>,
    longest_gap_ms: u64,
    pub(super) violations: Vec<String>,
}

struct Sink<'a> {
    tenant: &'a TenantId,
    writer: Option<String>,
    name: String,
    started_ms: i64,
    samples: &'a mut VecDeque<Sample>,
}

impl Sample {
    fn is_restart_after(&self, before: &Self) -> bool {
        self.started_ms != before.started_ms
    }
}

impl Spool {
    pub(super) fn new(hides_samples: bool) -> Self {
        Self {
            hides_samples,
            ..Self::default()
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.samples.lock().is_empty()
    }

    /// Moves the samples of a tenant to the end of another spool.
    pub(super) fn hand_over(&self, tenant: &TenantId, to: &Self) {
        let mut samples = self.samples.lock();
        let (moved, kept) = samples.drain(..).partition(|it| it.tenant == *tenant);
        *samples = kept;
        to.samples.lock().extend::<VecDeque<_>>(moved);
    }
}

impl Outlet for Spool {
    fn append(&self, tenant: &TenantId, held: &HeldSamples, _: i64) {
        let (name, samples) = (String::new(), &mut *self.samples.lock());
        let writer = held
            .external_labels
            .iter()
            .find(|it| it.0 == "spanmill_fallback");
        held.replay(&mut Sink {
            writer: writer.map(|it| it.1.clone()),
            tenant,
            name,
            started_ms: 0,
            samples,
        });
    }

    fn newest_ms(&self, _: &TenantId) -> Option<i64> {
        None
    }

    fn is_delivered(&self, tenant: &TenantId) -> bool {
        self.hides_samples
            || self
                .samples
                .lock()
                .iter()
                .all(|sample| sample.tenant != *tenant)
    }
}

impl Destination {
    /// Starts to measure the gaps between the samples of a tenant.
    pub(super) fn expect(&mut self, tenant: &TenantId, now_ms: u64) {
        self.arrived_ms.insert(tenant.clone(), now_ms);
    }

    /// Takes the time since `since_ms` out of each tenant's present gap.
    pub(super) fn excuse_silence(&mut self, since_ms: u64, now_ms: u64) {
        for arrived_ms in self.arrived_ms.values_mut() {
            *arrived_ms += now_ms - since_ms.max(*arrived_ms);
        }
    }

    /// Receives all samples of a spool.
    pub(super) fn receive(&mut self, spool: &Spool, writer: usize, now_ms: u64) {
        for sample in spool.samples.lock().drain(..) {
            if let Some(writer) = sample.writer {
                let key = (writer, sample.tenant, sample.name);
                self.violations
                    .extend(self.fallback.receive(key, sample.point));
                continue;
            }
            let before_ms = self
                .arrived_ms
                .insert(sample.tenant.clone(), now_ms)
                .unwrap_or(now_ms);
            self.longest_gap_ms = self.longest_gap_ms.max(now_ms - before_ms);
            let series = self
                .series
                .entry((sample.tenant.clone(), sample.name.clone()))
                .or_default();
            let time_ms = sample.point.timestamp_ms;
            let place = series.partition_point(|other| other.point.timestamp_ms < time_ms);
            if let Some(Sample { point, .. }) = series.get(place)
                && (!self.allows_late_samples || point.timestamp_ms == time_ms)
            {
                self.violations.push(format!(
                    "at {now_ms} ms node {writer} writes {sample:?}, out of order after {point:?}"
                ));
            }
            series.insert(place, sample);
        }
    }

    /// Returns each sample that is lower than the one before it, or from a later start, with that one.
    fn drops(&self) -> impl Iterator<Item = (&Sample, &Sample)> {
        let pairs = self
            .series
            .values()
            .flat_map(|series| series.iter().zip(&series[1..]));
        pairs.filter(|(before, next)| {
            next.point.value < before.point.value || next.is_restart_after(before)
        })
    }

    /// Returns the number of counters that have started again.
    pub(super) fn resets(&self) -> usize {
        self.drops().count()
    }

    /// Describes the falls to a value that Prometheus would count a second time.
    pub(super) fn falls(&self, has_event_time: bool) -> impl Iterator<Item = String> {
        // A zero sample is lost if the home fails between its copy and its samples. Then all counts are new.
        let falls = self.drops().filter(move |(_, next)| {
            // After a lost state, event time goes back to the commit. A new series can so get the old start time.
            if has_event_time && next.point.value == 0.0 {
                return false;
            }
            let series = self.series[&(next.tenant.clone(), next.name.clone())].iter();
            let mut earlier = series.take_while(|other| other.point != next.point);
            !earlier.all(|earlier| next.is_restart_after(earlier))
        });
        falls.map(|(before, next)| format!("{next:?} falls from {:?}", before.point))
    }

    /// Returns the number of restarts that lack their zero sample.
    pub(super) fn missing_zeros(&self) -> usize {
        self.drops()
            .filter(|(_, next)| next.point.value > 0.0)
            .count()
    }

    /// Returns the number of series whose first sample has counts, which `increase()` misses.
    pub(super) fn series_without_a_zero(&self) -> usize {
        let first = self.series.values().filter_map(|series| series.first());
        first.filter(|sample| sample.point.value > 0.0).count()
    }

    /// Returns the span names of a tenant's series with their last values, without the overflow series.
    pub(super) fn series_of(&self, tenant: &TenantId) -> impl Iterator<Item = (&str, u64)> {
        let series = self.series.iter();
        let series = series.filter(move |((of, name), _)| of == tenant && name != OVERFLOW);
        series.map(|((_, name), samples)| (&**name, samples.last().unwrap().point.value as u64))
    }

    /// Returns the timestamps of a series, without that of its first zero.
    pub(super) fn times_ms(&self, tenant: &TenantId, name: &str) -> Vec<i64> {
        let samples = self.series[&(tenant.clone(), name.to_owned())].iter();
        samples.skip(1).map(|it| it.point.timestamp_ms).collect()
    }

    /// Returns the longest time without samples of a tenant, including the present one.
    pub(super) fn longest_gap_ms(&self, now_ms: u64) -> u64 {
        self.longest_gap_ms.max(self.silence_ms(now_ms))
    }

    /// Returns the longest time since the last sample of a tenant.
    pub(super) fn silence_ms(&self, now_ms: u64) -> u64 {
        let gaps = self
            .arrived_ms
            .values()
            .map(|arrived_ms| now_ms - arrived_ms);
        gaps.fold(0, u64::max)
    }

    /// Returns the longest time between the timestamps of a tenant, and its largest increase at one of them.
    pub(super) fn largest_step(&self) -> (u64, u64) {
        let mut increases = BTreeMap::<_, u64>::new();
        for ((tenant, _), series) in &self.series {
            for (before, next) in series.iter().zip(&series[1..]) {
                *increases
                    .entry((tenant, next.point.timestamp_ms))
                    .or_default() += (next.point.value - before.point.value) as u64;
            }
        }
        let pairs = increases.keys().zip(increases.keys().skip(1));
        let gaps = pairs
            .filter(|(before, next)| before.0 == next.0)
            .map(|(before, next)| next.1.abs_diff(before.1));
        (gaps.max().unwrap(), *increases.values().max().unwrap())
    }

    /// Returns the increase of all counters.
    pub(super) fn spans(&self) -> u64 {
        let last = self.series.values().filter_map(|series| series.last());
        let peaks = self.drops().map(|(before, _)| before).chain(last);
        peaks.map(|sample| sample.point.value as u64).sum::<u64>() + self.fallback.spans(None)
    }
}

impl SampleSink for Sink<'_> {
    fn label_set(&mut self, labels: LabelSet<'_>) {
        let name = labels.get("span_name").unwrap_or(OVERFLOW);
        name.clone_into(&mut self.name);
    }

    fn started(&mut self, timestamp_ms: i64) {
        self.started_ms = timestamp_ms;
    }

    fn series(&mut self, _: Series<'_>, points: &[Point], _: Option<Exemplar>) {
        self.samples.extend(points.iter().map(|point| Sample {
            tenant: self.tenant.clone(),
            name: self.name.clone(),
            writer: self.writer.clone(),
            point: *point,
            started_ms: self.started_ms,
        }));
    }

    fn histogram(&mut self, name: &str, _: &[HistogramSample<'_>], _: &[Exemplar]) {
        unreachable!("{name} is not configured");
    }
}
