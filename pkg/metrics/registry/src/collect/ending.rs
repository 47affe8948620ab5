//! The end of a series' life, whatever its cause: the last value, and then a staleness marker. A series that has
//! had no sample yet gets its zero before both. See docs/internals/adr/0058-life-of-a-series.md.

use std::collections::HashSet;

use model::{HistogramSample, Point, SampleSink, Series};

use crate::fingerprint::hash_labels;
use crate::sample_writer::{Reader, SampleWriter};
use crate::schema::{Column, Part, Schema};
use crate::slots::Slot;
use crate::table::Table;
use crate::unscraped::{Entry, Queues};

/// How the series of one slot end.
#[derive(Clone, Copy, Debug)]
pub(super) struct Ending<'a> {
    /// The reader for the last values; `None` if destinations have them.
    pub(super) last_values: Option<Reader>,
    /// The timestamp of the staleness markers.
    pub(super) now_ms: i64,
    /// Whether the other metrics of the slot continue.
    pub(super) only_histograms: bool,
    /// The queues for the last values, if scrapers lack them.
    pub(super) queues: Option<Queues<'a>>,
}

/// The fingerprints of a label set and a metric name, and a part of that metric.
type SeriesKey = (u64, u64, Part);

/// The series that end in one collection.
#[derive(Debug, Default)]
pub(super) struct Endings {
    /// The series of retired tables so far.
    occupied: HashSet<SeriesKey>,
    /// The series of retired tables whose end is postponed to the next collection.
    waiting: HashSet<SeriesKey>,
    /// The classic buckets of the current table that its successors lack, each with the bit of its metric.
    pub(super) removed_buckets: Vec<(u8, String)>,
}

impl Endings {
    /// Returns whether a slot has to wait for the next collection, because an older life of one of its series ends
    /// in this one. Destinations reject two samples of a series for one time.
    #[inline]
    pub(super) fn delays(&mut self, table: &Table, number: u32) -> bool {
        (!self.occupied.is_empty() || !table.is_live()) && self.occupy(table, number)
    }

    /// Notes the series of a retired slot. Returns whether an earlier slot had any of them.
    fn occupy(&mut self, table: &Table, number: u32) -> bool {
        let Some(slot) = table.slots.get(number).filter(|slot| slot.head.is_in_use()) else {
            return false;
        };
        let labels = table.slots.identity().fingerprint(slot.labels());
        let mut parts = table.schema.parts();
        let waits = parts.any(|(column, part)| self.occupied.contains(&key(labels, column, part)));
        for (column, part) in table.schema.parts().filter(|_| !table.is_live()) {
            if slot.has_counts(column, part) || slot.is_collected(column, part) {
                self.occupied.insert(key(labels, column, part));
                self.waiting
                    .extend(waits.then(|| key(labels, column, part)));
            }
        }
        waits
    }

    /// Returns whether an earlier life of a series ends only in a later collection.
    pub(super) fn ends_later(
        &self,
        table: &Table,
        slot: Slot<'_>,
        column: &Column,
        part: Part,
    ) -> bool {
        let labels = || table.slots.identity().fingerprint(slot.labels());
        !self.waiting.is_empty() && self.waiting.contains(&key(labels(), column, part))
    }

    /// Writes the end of a slot's series, and returns the number of staleness markers. `None` is a broken invariant.
    pub(super) fn write(
        &self,
        ending: Ending<'_>,
        table: &mut Table,
        number: u32,
        sink: &mut impl SampleSink,
    ) -> Option<u64> {
        if let Some(queues) = ending.queues {
            ending.queue_last_values(queues, table, table.slots.get(number)?);
        }
        if let Some(reader) = ending.last_values {
            ending.write_last_values(reader, table, number, sink)?;
        }
        let slot = table.slots.get(number)?;
        // The histograms that have moved continue in the successor, except for some of their buckets.
        let moved = table.moved.get(number as usize).copied().unwrap_or(0);
        let removed = self
            .removed_buckets
            .iter()
            .filter(|(bit, _)| moved & bit != 0);
        let (mut has_labels, mut markers) = (false, 0);
        for column in ending.columns(&table.schema) {
            let mut parts = column
                .parts()
                .filter(|part| slot.is_collected(column, *part))
                .peekable();
            let mut buckets = removed
                .clone()
                .filter(|(bit, _)| *bit == column.bit)
                .peekable();
            if parts.peek().is_none() && buckets.peek().is_none() {
                continue;
            }
            if !std::mem::replace(&mut has_labels, true) {
                sink.label_set(slot.labels());
                sink.started(slot.head.started_ms);
            }
            sink.metric(column.metric.metadata());
            for part in parts {
                markers += write_markers(column, part, ending.now_ms, sink);
            }
            for (_, le) in buckets {
                sink.series(column.bucket(le), &[Point::stale(ending.now_ms)], None);
                markers += 1;
            }
        }
        // A late push can restart the slot, and these buckets must not end again.
        if let Some(moved) = table.moved.get_mut(number as usize) {
            *moved = 0;
        }
        Some(markers)
    }
}

impl Ending<'_> {
    fn includes(self, column: &Column) -> bool {
        !self.only_histograms || column.is_histogram()
    }

    fn columns(self, schema: &Schema) -> impl Iterator<Item = &Column> {
        let columns = schema.columns().iter();
        columns.filter(move |column| self.includes(column))
    }

    fn queue_last_values(self, queues: Queues<'_>, table: &Table, slot: Slot<'_>) {
        queues.add(Entry::LastValue, table, slot, |column, part| {
            self.includes(column) && parts_with_values(slot, column).contains(&part)
        });
    }

    fn write_last_values(
        self,
        reader: Reader,
        table: &mut Table,
        number: u32,
        sink: &mut impl SampleSink,
    ) -> Option<()> {
        let (slot, schema) = (table.slots.get(number)?, &table.schema);
        let shown = |column| (column, parts_with_values(slot, column));
        let columns = self.columns(schema).map(shown);
        let columns: Vec<_> = columns.filter(|(_, parts)| !parts.is_empty()).collect();
        if columns.is_empty() {
            return Some(());
        }
        let mut slot = table.slots.get_mut(number)?;
        let mut writer = SampleWriter::start(&mut slot, schema, reader, sink);
        let mut collected = 0;
        for (column, parts) in columns {
            writer.write_parts(column, parts.iter().copied());
            collected |= if parts.contains(&Part::Plain) {
                column.bit
            } else {
                0
            };
        }
        slot.head.collected |= collected;
        Some(())
    }
}

fn key(labels: u64, column: &Column, part: Part) -> SeriesKey {
    (labels, hash_labels(column.metric.name.as_bytes()), part)
}

/// Returns the parts of a metric that have a last value. Histograms that were omitted all along have none.
fn parts_with_values(slot: Slot<'_>, column: &Column) -> Vec<Part> {
    let is_shown = |part| !slot.head.omits(column) || slot.is_collected(column, part);
    let parts = column.parts();
    parts
        .filter(|part| slot.has_counts(column, *part) && is_shown(*part))
        .collect()
}

/// Writes a staleness marker for each series of a part of a metric. Returns their number.
fn write_markers(column: &Column, part: Part, now_ms: i64, sink: &mut impl SampleSink) -> u64 {
    if part == Part::Native {
        sink.histogram(&column.metric.name, &[HistogramSample::stale(now_ms)], &[]);
        return 1;
    }
    let stale = [Point::stale(now_ms)];
    for le in &column.le {
        sink.series(column.bucket(le), &stale, None);
    }
    let names: &[&str] = match column.le.is_empty() {
        true => &[&column.metric.name],
        false => &[&column.sum_name, &column.count_name],
    };
    for name in names {
        sink.series(Series { name, le: None }, &stale, None);
    }
    (column.le.len() + names.len()) as u64
}
