//! The last values and zeros that scrapers have still to get. See docs/internals/adr/0058-life-of-a-series.md.
//!
//! A collection sends these samples at once, but a scraper comes when it likes. So collections also put them into a
//! queue for each label set. A scrape shows the first entry of a series instead of its live value, until all
//! scrapers have had it. The zero of a new label set needs no entry, because its start time tells that it is new.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use model::{LabelSet, LabelSetBuf};
use parking_lot::Mutex;
use telemetry::Expected as _;

use crate::binary_format::RestoreError;
use crate::common_metrics::CommonMetrics;
use crate::fingerprint::hash_labels;
use crate::schema::{Column, MetricKind, Part, Schema};
use crate::slots::{Identity, Slot, SlotState};
use crate::snapshot::{self, Snapshot, SnapshotHeader};
use crate::table::{END_SOON_MS, Table};
use crate::tables::Tables;

/// The round of an entry that has not been the first of its queue yet.
const NOT_SHOWN: i64 = i64::MAX;

/// What all scrapers of a tenant have got. Times are in milliseconds since the Unix epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Scraped {
    /// Each has had the series of this round, or of a later one.
    pub round: i64,
    /// Each has had the counts from before this time.
    pub counted_before_ms: i64,
    /// Each has had the values of series that started until this time, and not just their zeros.
    pub started_until_ms: i64,
}

/// The queues of all label sets.
#[derive(Debug, Default)]
pub(crate) struct Unscraped {
    /// Each slot is an entry, and the order of the tables is that of each queue. An entry has the final labels. The
    /// parts that are marked as collected belong to it. `updated_ms` is the round since which it is the first one.
    pub(crate) entries: Mutex<Tables>,
    /// `None` while the tenant has no scrapers.
    scraped: Mutex<Option<Scraped>>,
}

/// The kind of an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Entry {
    Zero,
    LastValue,
}

/// Adds the entries of one collection.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Queues<'a> {
    entries: &'a Mutex<Tables>,
    scraped: Scraped,
}

impl Unscraped {
    pub(crate) fn set_scraped(&self, scraped: Option<Scraped>) {
        *self.scraped.lock() = scraped;
    }

    /// Returns the queues for a collection; `None` if the tenant has no scrapers.
    pub(crate) fn queues(&self) -> Option<Queues<'_>> {
        let (entries, scraped) = (&self.entries, (*self.scraped.lock())?);
        Some(Queues { entries, scraped })
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.entries.lock().list.is_empty()
    }

    /// Takes over the queues of another registry. This one must have none.
    pub(crate) fn take_from(&self, former: &Self) {
        *self.entries.lock() = std::mem::take(&mut *former.entries.lock());
        self.set_scraped(*former.scraped.lock());
    }

    /// Removes the entries that all scrapers have had. Scrapes show the next ones from `round` on. Returns whether
    /// any was removed.
    pub(crate) fn advance(&self, round: i64) -> bool {
        let (scraped, list) = (*self.scraped.lock(), &mut self.entries.lock().list);
        let Some(scraped) = scraped else {
            return !std::mem::take(list).is_empty();
        };
        let (mut waiting, mut has_changed) = (HashSet::new(), false);
        for table in &mut *list {
            for number in 0..table.slots.len() {
                let Some(entry) = table.slots.active(number..number + 1).next() else {
                    continue;
                };
                let labels = hash_labels(entry.labels().as_bytes());
                if waiting.contains(&labels) {
                    continue;
                }
                let is_shown = entry.head.updated_ms <= scraped.round
                    && entry.head.started_ms <= scraped.started_until_ms;
                let mut parts = table.schema.parts();
                let is_zero = entry.is_empty()
                    && parts.any(|(column, part)| entry.is_collected(column, part));
                let Some(mut entry) = table.slots.get_mut(number) else {
                    continue;
                };
                has_changed |= is_shown;
                if is_shown && !is_zero {
                    entry.end();
                    continue;
                }
                if is_shown {
                    // A zero has stood in for a live value. It stays without its parts until that is shown, too.
                    table
                        .schema
                        .parts()
                        .for_each(|(column, part)| entry.clear_part(column, part));
                    entry.head.updated_ms = NOT_SHOWN;
                }
                entry.head.updated_ms = entry.head.updated_ms.min(round);
                waiting.insert(labels);
            }
            table.slots.free_ended(|_| {});
        }
        list.retain(|table| !table.slots.is_empty());
        has_changed
    }

    /// Returns whether a queue ends with a last value. A new life of that series needs a zero after it, which only a
    /// collection adds.
    pub(crate) fn awaits_new_lives(&self) -> bool {
        let entries = self.entries.lock();
        let mut later = HashSet::new();
        let tables = entries.list.iter().rev();
        let mut slots = tables.flat_map(|table| table.slots.active(0..table.slots.len()));
        slots.any(|slot| later.insert(hash_labels(slot.labels().as_bytes())) && !slot.is_empty())
    }

    /// Returns a snapshot of all entries; empty if there are none.
    pub(crate) fn save(&self, header: &SnapshotHeader) -> Vec<u8> {
        let mut bytes = Vec::new();
        if !self.is_empty() {
            // Writing to memory cannot fail.
            let written = snapshot::write(&self.entries, header, &mut bytes, |_, _, _| {});
            let _ = written.ok().expected();
        }
        bytes
    }

    /// Replaces all entries by those of a snapshot.
    pub(crate) fn restore(&self, snapshot: &[u8]) -> Result<(), RestoreError> {
        let mut entries = Tables::default();
        if !snapshot.is_empty() {
            Snapshot::open(snapshot)?.read_into(&mut entries, 0)?;
        }
        for table in &mut entries.list {
            // The rounds were those of another process.
            let numbers = 0..table.slots.len();
            table
                .slots
                .for_each(numbers, |slot| slot.head.updated_ms = NOT_SHOWN);
        }
        *self.entries.lock() = entries;
        Ok(())
    }
}

impl Queues<'_> {
    /// Returns whether all scrapers have the values of a slot.
    pub(crate) fn have_shown(self, table: &Table, slot: Slot<'_>) -> bool {
        let mut buffer = LabelSetBuf::new();
        let labels = table
            .slots
            .identity()
            .final_labels(slot.labels(), &mut buffer);
        // The two lowest values are no times.
        (END_SOON_MS + 2..self.scraped.counted_before_ms).contains(&slot.head.updated_ms)
            && slot.head.started_ms <= self.scraped.started_until_ms
            && queue_of(&self.entries.lock(), labels).next().is_none()
    }

    /// Adds a zero for the parts of a slot that begin in this collection, if an earlier life waits in the queue.
    pub(crate) fn add_zeros_after_earlier_lives(self, table: &Table, slot: Slot<'_>) {
        let begins = |column: &Column, part| {
            // The parts of a replaced table that have no counts have moved on.
            !slot.is_collected(column, part)
                && !slot.head.omits(column)
                && (table.is_live() || slot.has_counts(column, part))
        };
        if !table
            .schema
            .parts()
            .any(|(column, part)| begins(column, part))
        {
            return;
        }
        let (entries, mut buffer) = (self.entries.lock(), LabelSetBuf::new());
        if entries.list.is_empty() {
            return;
        }
        let labels = table
            .slots
            .identity()
            .final_labels(slot.labels(), &mut buffer);
        // For each part, whether its last entry is a last value.
        let mut has_ended = HashMap::new();
        for (_, queued, entry) in queue_of(&entries, labels) {
            let parts = queued.schema.parts();
            for (earlier, part) in parts.filter(|(column, part)| entry.is_collected(column, *part))
            {
                has_ended.insert((earlier.metric.name.clone(), part), !entry.is_empty());
            }
        }
        drop(entries);
        self.add(Entry::Zero, table, slot, |column, part| {
            begins(column, part)
                && has_ended.get(&(column.metric.name.clone(), part)) == Some(&true)
        });
    }

    /// Adds an entry with some parts of a slot's metrics. Gauges have no counts that a scraper could miss.
    pub(crate) fn add(
        self,
        kind: Entry,
        table: &Table,
        slot: Slot<'_>,
        includes: impl Fn(&Column, Part) -> bool,
    ) {
        let schema = &*table.schema;
        let includes = |column: &Column, part| {
            column.metric.kind != MetricKind::Gauge && includes(column, part)
        };
        if schema.parts().any(|(column, part)| includes(column, part)) {
            let mut buffer = LabelSetBuf::new();
            let labels = table
                .slots
                .identity()
                .final_labels(slot.labels(), &mut buffer);
            let _ = append(
                &mut self.entries.lock(),
                kind,
                labels,
                (schema, slot),
                includes,
            )
            .expected();
        }
    }
}

/// Returns the entries of a label set in their order, each with its table and the index of that.
pub(crate) fn queue_of<'a>(
    entries: &'a Tables,
    labels: LabelSet<'a>,
) -> impl DoubleEndedIterator<Item = (usize, &'a Table, Slot<'a>)> {
    let hash = hash_labels(labels.as_bytes());
    let tables = entries.list.iter().enumerate();
    tables.filter_map(move |(index, table)| Some((index, table, table.slots.find(hash, labels)?)))
}

fn append(
    entries: &mut Tables,
    kind: Entry,
    labels: LabelSet<'_>,
    (schema, source): (&Schema, Slot<'_>),
    includes: impl Fn(&Column, Part) -> bool,
) -> Option<()> {
    let last = queue_of(entries, labels).next_back();
    let first = last.map_or(0, |(index, ..)| index + 1);
    let mut later = entries.list.iter().enumerate().skip(first);
    let found = later.find(|(_, table)| *table.schema == *schema);
    let index = found.map_or(entries.list.len(), |(index, _)| index);
    if index == entries.list.len() {
        // A copy, because a reference would keep the source table from being removed.
        let schema = Arc::new(schema.clone());
        entries.list.push(Table::new(schema, Identity::default()));
    }
    let (table, limiter) = entries.get_mut(index)?;
    let hash = hash_labels(labels.as_bytes());
    let number = table.slots.add(hash, labels, false, source.head.started_ms);
    if kind == Entry::LastValue {
        let mut all = CommonMetrics::new(schema, schema, Column::continues_as);
        all.add(source, table, number, limiter, NOT_SHOWN)?;
    }
    let mut entry = table.slots.get_mut(number)?;
    (entry.head.state, entry.head.updated_ms) = (SlotState::Active, NOT_SHOWN);
    for (column, part) in schema.parts() {
        match (part, &column.native) {
            _ if !includes(column, part) => entry.clear_part(column, part),
            (Part::Native, Some(native)) => {
                let natives = &mut *entry.natives;
                natives.continue_as(number, native.place, source.native(native).0);
                natives.note_collected(number, native.place);
            }
            _ => entry.head.collected |= column.bit,
        }
    }
    Some(())
}
