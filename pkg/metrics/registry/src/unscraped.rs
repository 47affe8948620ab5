//! The last values and zeros that scrapers have still to get. See docs/internals/adr/0058-life-of-a-series.md.
//!
//! A collection sends these samples at once, but a scraper comes when it likes. So collections also put them into a
//! queue for each label set. A scrape shows the first entry of a series instead of its live value, until all
//! scrapers have had it. The zero of a new label set needs no entry, because its start time tells that it is new.

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use model::{LabelSet, LabelSetBuf};
use parking_lot::Mutex;
use telemetry::Expected as _;

use crate::binary_format::RestoreError;
use crate::common_metrics::CommonMetrics;
use crate::fingerprint::hash_labels;
use crate::limits::Counts;
use crate::schema::{Column, MetricKind, Part, Schema};
use crate::slots::{Identity, Slot, SlotState};
use crate::snapshot::{self, Snapshot, SnapshotHeader};
use crate::table::{END_SOON_MS, Table};
use crate::tables::Tables;

/// The round of an entry that has not been the first of its queue yet.
const NOT_SHOWN: i64 = i64::MAX;

/// The most entries of a label set. If settings change faster than scrapers come, these miss further counts.
const MAX_ENTRIES: usize = 16;

/// The progress of a tenant's slowest scraper. Times are in milliseconds since the Unix epoch.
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
    /// Whether a scrape has come between a change of settings and its collection.
    is_too_late: AtomicBool,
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

    /// Lets the next collection add no entries. A scraper may have newer values already, and would count them twice.
    pub(crate) fn note_early_scrape(&self) {
        self.is_too_late.store(true, Ordering::Relaxed);
    }

    /// Returns the queues for a collection, if it has to add entries.
    pub(crate) fn queues(&self) -> Option<Queues<'_>> {
        let is_too_late = self.is_too_late.swap(false, Ordering::Relaxed);
        let (entries, scraped) = (&self.entries, (*self.scraped.lock())?);
        (!is_too_late).then_some(Queues { entries, scraped })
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
                has_changed |=
                    advance_entry(table, number, (scraped, round), &mut waiting) == Some(true);
            }
            table.slots.free_ended(|_| {});
        }
        list.retain(|table| !table.slots.is_empty());
        has_changed
    }

    /// Tells the limiter how much room the entries take in scrapes, if the tenant is at its limit.
    pub(crate) fn count_lingering(&self, tables: &mut Tables) {
        tables.limiter.lingering = match tables.limiter.reserve().used().entities {
            0 => Counts::default(),
            _ => lingering(&self.entries.lock(), tables),
        };
    }

    /// Lets scrapes show the deferred slots that fit beside the entries. Returns whether there were any.
    pub(crate) fn show_deferred(&self, tables: &mut Tables) -> bool {
        self.count_lingering(tables);
        let (entries, scraped) = (&self.entries, *self.scraped.lock());
        let before = tables.limiter.reserve().deferred();
        // A zero must not come before the last value of an earlier life.
        if before.entities == 0 || tables.list.iter().any(Table::has_pending_changes) {
            return false;
        }
        for table in tables.list.iter_mut().filter(|it| it.is_live()) {
            table.show_deferred(&mut tables.limiter, |table, slot| {
                // Scrapers may have come since its start, so that time does not tell them that it is new.
                if let Some(scraped) = scraped {
                    Queues { entries, scraped }.add(Entry::Zero, table, slot, |column, _| {
                        !slot.head.omits(column)
                            && !table.schema.overflow.stays_empty(column, slot.labels())
                    });
                }
            });
        }
        tables.limiter.reserve().deferred() != before
    }

    /// Returns whether a series whose last value waits has begun again. Only a collection adds its zero.
    pub(crate) fn lacks_zeros(&self, tables: &Tables) -> bool {
        let entries = self.entries.lock();
        let queued = entries
            .list
            .iter()
            .flat_map(|it| it.slots.active(0..it.slots.len()));
        let mut ended = queued.filter(|entry| !entry.is_empty()).map(Slot::labels);
        ended.any(|labels| {
            tables.live().any(|(_, table)| {
                let slot = table
                    .slots
                    .find(table.slots.identity().fingerprint(labels), labels);
                slot.is_some_and(|slot| {
                    slot.head.is_in_use() && !new_lives(&entries, table, slot).is_empty()
                })
            })
        })
    }

    /// Returns the most entries of any label set.
    pub(crate) fn depth(&self) -> usize {
        let entries = self.entries.lock();
        let queued = entries
            .list
            .iter()
            .flat_map(|it| it.slots.active(0..it.slots.len()));
        let depths = queued.map(|entry| queue_of(&entries, entry.labels()).count());
        depths.max().unwrap_or(0)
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
        let (identity, mut buffer) = (table.slots.identity(), LabelSetBuf::new());
        let labels = identity.final_labels(slot.labels(), &mut buffer);
        // The two lowest values are no times.
        (END_SOON_MS + 2..self.scraped.counted_before_ms).contains(&slot.head.updated_ms)
            && !slot.head.is_deferred
            && slot.head.started_ms <= self.scraped.started_until_ms
            && queue_of(&self.entries.lock(), labels).next().is_none()
    }

    /// Adds a zero for the parts of a slot that begin while the last value of an earlier life waits.
    pub(crate) fn add_zeros_after_earlier_lives(self, table: &Table, slot: Slot<'_>) {
        let parts = new_lives(&self.entries.lock(), table, slot);
        self.add(Entry::Zero, table, slot, |column, part| {
            parts.contains(&(column.bit, part))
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
            let lacks_zero = slot.head.is_deferred && kind == Entry::LastValue;
            let entries = &mut self.entries.lock();
            for kind in lacks_zero.then_some(Entry::Zero).into_iter().chain([kind]) {
                let _ = append(entries, kind, labels, (schema, slot), includes).expected();
            }
        }
    }
}

/// Returns at least the series that no longer count against the limits, but are still to come in scrapes.
fn lingering(entries: &Tables, tables: &Tables) -> Counts {
    let is_live = |labels: LabelSet<'_>, column: &Column| {
        tables.live().any(|(_, table)| {
            let slot = table
                .slots
                .find(table.slots.identity().fingerprint(labels), labels);
            slot.is_some_and(|it| {
                it.head.is_in_use() && !it.head.is_deferred && !it.head.omits(column)
            }) && table
                .schema
                .metrics()
                .any(|it| it.name == column.metric.name)
        })
    };
    let mut lingering = Counts {
        series: tables.live().map(|(_, it)| it.ending_histograms()).sum(),
        entities: 0,
    };
    for table in &entries.list {
        for entry in table.slots.active(0..table.slots.len()) {
            let ended = table.schema.columns().iter().filter(|column| {
                column.parts().any(|part| entry.is_collected(column, part))
                    && !is_live(entry.labels(), column)
            });
            let series: u64 = ended.map(|column| column.series).sum();
            lingering.series += series;
            lingering.entities += u64::from(series > 0);
        }
    }
    lingering
}

/// Removes an entry that all scrapers have had, and returns whether they have. `waiting` has the metrics of earlier
/// entries that stay, by the hashes of label set and name.
fn advance_entry(
    table: &mut Table,
    number: u32,
    (scraped, round): (Scraped, i64),
    waiting: &mut HashSet<(u64, u64)>,
) -> Option<bool> {
    let entry = table.slots.active(number..number + 1).next()?;
    let labels = hash_labels(entry.labels().as_bytes());
    let parts = table
        .schema
        .parts()
        .filter(|(column, part)| entry.is_collected(column, *part));
    let metrics: Vec<_> = parts
        .map(|(column, _)| (labels, hash_labels(column.metric.name.as_bytes())))
        .collect();
    let is_first = !metrics.iter().any(|metric| waiting.contains(metric));
    let is_zero = entry.is_empty() && !metrics.is_empty();
    let mut entry = table.slots.get_mut(number)?;
    let is_shown = is_first
        && entry.head.updated_ms <= scraped.round
        && entry.head.started_ms <= scraped.started_until_ms;
    if !is_shown {
        waiting.extend(metrics);
        entry.head.updated_ms = if is_first {
            entry.head.updated_ms.min(round)
        } else {
            NOT_SHOWN
        };
    } else if is_zero {
        // It has stood in for a live value, so it stays without its parts until scrapers have had that, too.
        for (column, part) in table.schema.parts() {
            entry.clear_part(column, part);
        }
        entry.head.updated_ms = round;
    } else {
        entry.end();
    }
    Some(is_shown)
}

/// Returns the parts of a slot that have had no sample yet, and whose last entry is the end of an earlier life.
fn new_lives(entries: &Tables, table: &Table, slot: Slot<'_>) -> Vec<(u8, Part)> {
    let begins = |(column, part): &(&Column, Part)| {
        !entries.list.is_empty()
            && !slot.is_collected(column, *part)
            && !slot.head.omits(column)
            // The parts of a replaced table that have no counts have moved on.
            && (table.is_live() || slot.has_counts(column, *part))
    };
    let follows_an_end = |(column, part): &(&Column, Part)| {
        let (identity, mut buffer) = (table.slots.identity(), LabelSetBuf::new());
        let mut queue = queue_of(entries, identity.final_labels(slot.labels(), &mut buffer));
        let last = queue.rfind(|(_, queued, entry)| {
            let mut columns = queued.schema.columns().iter();
            columns.any(|it| it.metric.name == column.metric.name && entry.is_collected(it, *part))
        });
        last.is_some_and(|(.., entry)| !entry.is_empty())
    };
    let parts = table.schema.parts().filter(begins).filter(follows_an_end);
    parts.map(|(column, part)| (column.bit, part)).collect()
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
    if queue_of(entries, labels).count() >= MAX_ENTRIES {
        return Some(());
    }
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
