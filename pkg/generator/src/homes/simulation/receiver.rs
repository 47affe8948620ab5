//! A model of the spools and of a receiver that checks each sample.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use model::{Exemplar, HistogramSample, LabelSet, Point, SampleSink, Series, TenantId};
use parking_lot::Mutex;

use crate::homes::Outlet;
use crate::instance::{HeldSamples, Instance};

/// Stands for the span name of the overflow series.
const OVERFLOW: &str = "overflow";

/// A sample of the calls of a tenant's span name.
#[derive(Debug)]
struct Sample {
    tenant: TenantId,
    name: String,
    point: Point,
}

/// The undelivered samples of a generator. Clones share them.
#[derive(Clone, Debug, Default)]
pub(super) struct Spool {
    samples: Arc<Mutex<VecDeque<Sample>>>,
    /// A planted bug.
    hides_samples: bool,
}

#[derive(Debug, Default)]
pub(super) struct Receiver {
    last: BTreeMap<(TenantId, String), Point>,
    /// When each tenant's last sample arrived, and the longest time between two.
    arrived_ms: BTreeMap<TenantId, u64>,
    pub(super) longest_gap_ms: u64,
    pub(super) violations: Vec<String>,
}

struct Sink<'a> {
    tenant: &'a TenantId,
    name: String,
    samples: &'a mut VecDeque<Sample>,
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
}

impl Outlet for Spool {
    fn append(&self, tenant: &TenantId, _: &Instance, held: &HeldSamples) {
        let (name, samples) = (String::new(), &mut *self.samples.lock());
        held.replay(&mut Sink {
            tenant,
            name,
            samples,
        });
    }

    fn is_delivered(&self, tenant: &TenantId, _: &Instance) -> bool {
        self.hides_samples
            || self
                .samples
                .lock()
                .iter()
                .all(|sample| sample.tenant != *tenant)
    }
}

impl Receiver {
    /// Starts to measure the gaps between the samples of a tenant.
    pub(super) fn expect(&mut self, tenant: &TenantId, now_ms: u64) {
        self.arrived_ms.insert(tenant.clone(), now_ms);
    }

    /// Receives all samples of a spool.
    pub(super) fn receive(&mut self, spool: &Spool, writer: usize, now_ms: u64) {
        for Sample {
            tenant,
            name,
            point,
        } in spool.samples.lock().drain(..)
        {
            let before_ms = self
                .arrived_ms
                .insert(tenant.clone(), now_ms)
                .unwrap_or(now_ms);
            self.longest_gap_ms = self.longest_gap_ms.max(now_ms - before_ms);
            let what = format!("at {now_ms} ms node {writer} writes {point:?} for {tenant} {name}");
            match self.last.insert((tenant, name), point) {
                Some(last) if point.timestamp_ms <= last.timestamp_ms => {
                    self.violations
                        .push(format!("{what}, out of order after {last:?}"));
                }
                Some(last) if point.value < last.value => self
                    .violations
                    .push(format!("{what}, so it falls from {last:?}")),
                _ => {}
            }
        }
    }

    /// Returns the span names of a tenant's series with their last values, without the overflow series.
    pub(super) fn series_of(&self, tenant: &TenantId) -> impl Iterator<Item = (&str, u64)> {
        let series = self.last.iter();
        let series = series.filter(move |((of, name), _)| of == tenant && name != OVERFLOW);
        series.map(|((_, name), point)| (&**name, point.value as u64))
    }

    /// Returns the sum of the last values.
    pub(super) fn spans(&self) -> u64 {
        self.last.values().map(|point| point.value as u64).sum()
    }
}

impl SampleSink for Sink<'_> {
    fn label_set(&mut self, labels: LabelSet<'_>) {
        let name = labels.get("span_name").unwrap_or(OVERFLOW);
        name.clone_into(&mut self.name);
    }

    fn series(&mut self, _: Series<'_>, points: &[Point], _: Option<Exemplar>) {
        self.samples.extend(points.iter().map(|point| Sample {
            tenant: self.tenant.clone(),
            name: self.name.clone(),
            point: *point,
        }));
    }

    fn histogram(&mut self, name: &str, _: &[HistogramSample<'_>], _: &[Exemplar]) {
        unreachable!("{name} is not configured");
    }
}
