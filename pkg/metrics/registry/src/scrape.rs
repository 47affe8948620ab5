//! Reads series for scrapes, metric by metric.

mod queued;

use model::{LabelSet, SampleSink};
use parking_lot::Mutex;
use telemetry::Expected;

pub(crate) use self::queued::Queued;
use crate::exemplars::Consumer;
use crate::sample_writer::{Reader, SampleWriter};
use crate::schema::{Column, Metric, MetricKind, Schema};
use crate::slots::{SlotHead, SlotMut, SlotState};
use crate::tables::Tables;
use crate::walk::Walk;

/// A metric of a scrape. It can come from several tables.
#[derive(Clone, Debug)]
pub struct Family {
    /// The name, without the suffixes of a histogram's series.
    pub name: String,
    /// The help text, one sentence.
    pub help: &'static str,
    /// The type.
    pub kind: MetricKind,
    /// The tables that have the metric, each with its column index.
    members: Vec<(usize, usize)>,
}

/// The parameters of one scrape.
#[derive(Clone, Copy, Debug, Default)]
pub struct Scrape {
    /// The timestamp of the samples, in milliseconds since the Unix epoch.
    pub now_ms: i64,
    /// Whether the scraper takes exemplars.
    pub takes_exemplars: bool,
    /// The previous visit of the scraper, if it stores what it scrapes. Counters and histograms
    /// that started after it are reported as 0 once, because Prometheus' `rate` ignores the first
    /// value of a series. Remote write sends a zero sample for the same reason.
    pub last_ms: Option<i64>,
}

impl Family {
    /// Returns the metrics of all live tables.
    pub(crate) fn all_of(tables: &Tables) -> Vec<Self> {
        let mut families: Vec<Self> = Vec::new();
        for (index, table) in tables.live() {
            for (place, metric) in table.schema.metrics().enumerate() {
                match families.iter_mut().find(|known| known.name == metric.name) {
                    Some(known) => known.members.push((index, place)),
                    None => families.push(Self::new(metric, vec![(index, place)])),
                }
            }
        }
        families
    }

    /// Adds the metrics that only the entries for scrapers have.
    pub(crate) fn add_queued(families: &mut Vec<Self>, entries: &Tables) {
        for metric in entries.list.iter().flat_map(|table| table.schema.metrics()) {
            if families.iter().all(|known| known.name != metric.name) {
                families.push(Self::new(metric, Vec::new()));
            }
        }
    }

    fn new(metric: &Metric, members: Vec<(usize, usize)>) -> Self {
        Self {
            name: metric.name.clone(),
            help: metric.help,
            kind: metric.kind.clone(),
            members,
        }
    }
}

impl Scrape {
    /// Writes the series of one metric that are not `queued`, while `should_continue` returns `true`.
    pub(crate) fn run<S: SampleSink>(
        self,
        tables: &Mutex<Tables>,
        family: &Family,
        queued: &Queued,
        sink: &mut S,
        mut should_continue: impl FnMut(&mut S) -> bool,
    ) {
        for (index, place) in &family.members {
            let mut walk = Walk::new(tables, *index);
            while let Some((table, numbers)) = walk.next_live_slots() {
                if let Some(column) = table.schema.columns().get(*place).expected() {
                    table.slots.for_each(numbers, |slot| {
                        if !queued.replaces(*index, slot.number) {
                            self.write(slot, &table.schema, column, sink);
                        }
                    });
                }
                if !walk.unlocked(|| should_continue(sink)) {
                    return;
                }
            }
        }
    }

    fn write(
        self,
        mut slot: SlotMut<'_>,
        schema: &Schema,
        column: &Column,
        sink: &mut impl SampleSink,
    ) {
        if self.shows(slot.head, slot.row, slot.labels(), schema, column) {
            let reader = self.reader(slot.head);
            SampleWriter::start(&mut slot, schema, reader, sink).write(column);
        }
    }

    /// Returns whether a metric of a live slot is in the scrape.
    fn shows(
        self,
        head: &SlotHead,
        row: &[f64],
        labels: LabelSet<'_>,
        schema: &Schema,
        column: &Column,
    ) -> bool {
        // A sparse counter appears with its first value that is not 0. The scraper needs an earlier
        // 0, so it is reported even without a value.
        let needs_zero = self.last_ms.is_some()
            && column.metric.kind == MetricKind::Counter
            && !schema.overflow.stays_empty(column, labels);
        let is_absent = column.is_absent(row) && !needs_zero;
        head.state == SlotState::Active && !head.is_deferred && !is_absent && !head.omits(column)
    }

    fn reader(self, head: &SlotHead) -> Reader {
        let is_zero = self
            .last_ms
            .is_some_and(|last_ms| head.started_ms > last_ms);
        Reader {
            now_ms: self.now_ms,
            zero_ms: None,
            // Each scrape must see the same time, or the scraper stores the exemplar again. It drops
            // one that is out of order, and keeps the samples.
            exemplars_from_ms: i64::MIN,
            is_zero,
            consumer: (self.takes_exemplars && !is_zero).then_some(Consumer::Scrape),
        }
    }
}
