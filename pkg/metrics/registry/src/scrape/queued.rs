//! The series of a scrape for which [entries](crate::unscraped) wait.

use std::collections::HashSet;

use model::{LabelSet, SampleSink};
use parking_lot::Mutex;

use super::{Family, Scrape};
use crate::sample_writer::SampleWriter;
use crate::schema::{Column, MetricKind, Part, Schema};
use crate::slots::Slot;
use crate::tables::Tables;
use crate::unscraped::queue_of;
use crate::walk::STEP_SLOTS;

/// The label sets of one metric that have entries.
#[derive(Debug, Default)]
pub(crate) struct Queued {
    label_sets: Vec<QueuedLabelSet>,
    /// Their live slots, by table and number.
    replaced: HashSet<(usize, u32)>,
}

#[derive(Debug)]
struct QueuedLabelSet {
    /// The final labels.
    labels: Vec<u8>,
    /// The parts to show, each with the slot that has it.
    parts: Vec<(Part, Source)>,
}

/// A slot, by the index of its table and its number.
#[derive(Clone, Copy, Debug)]
enum Source {
    Entry(usize, u32),
    Live(usize, u32),
}

impl Queued {
    /// Decides what a scrape shows of each label set with entries for a metric: for each part its first entry, or else
    /// the live one.
    pub(crate) fn of(family: &Family, scrape: Scrape, tables: &Tables, entries: &Tables) -> Self {
        let (mut queued, mut seen) = (Self::default(), HashSet::new());
        for table in entries.list.iter().filter(|_| scrape.last_ms.is_some()) {
            let Some(column) = column_of(family, &table.schema) else {
                continue;
            };
            for entry in table.slots.active(0..table.slots.len()) {
                let mut parts = column.parts();
                if parts.any(|part| entry.is_collected(column, part))
                    && seen.insert(entry.labels().as_bytes())
                {
                    queued.add(family, scrape, entry.labels(), tables, entries);
                }
            }
        }
        queued
    }

    fn add(
        &mut self,
        family: &Family,
        scrape: Scrape,
        labels: LabelSet<'_>,
        tables: &Tables,
        entries: &Tables,
    ) {
        let live = live_slot(family, scrape, labels, tables);
        self.replaced
            .extend(live.map(|(index, _, slot)| (index, slot.number)));
        let of_metric: Vec<_> = queue_of(entries, labels)
            .filter_map(|(index, table, entry)| {
                Some((index, column_of(family, &table.schema)?, entry))
            })
            .filter(|(_, column, entry)| {
                column.parts().any(|part| entry.is_collected(column, part))
            })
            .collect();
        let source = |part| {
            let mut waiting = of_metric.iter().enumerate();
            let first = waiting.find(|(_, (_, column, entry))| entry.is_collected(column, part));
            match (first, live) {
                // Text has the same series for both kinds of histograms, so a zero would hide the other's last value.
                (Some((1.., (.., entry))), _) if entry.is_empty() => None,
                (Some((_, (index, _, entry))), _) => Some(Source::Entry(*index, entry.number)),
                (None, Some((index, column, slot))) if column.parts().any(|it| it == part) => {
                    Some(Source::Live(index, slot.number))
                }
                (None, _) => None,
            }
        };
        let parts = [Part::Plain, Part::Native].into_iter();
        self.label_sets.push(QueuedLabelSet {
            labels: labels.as_bytes().to_vec(),
            parts: parts
                .filter_map(|part| Some((part, source(part)?)))
                .collect(),
        });
    }

    /// Returns whether a live slot is written with these label sets.
    pub(super) fn replaces(&self, index: usize, number: u32) -> bool {
        !self.replaced.is_empty() && self.replaced.contains(&(index, number))
    }

    /// Writes the label sets, while `should_continue` returns `true`.
    pub(crate) fn write<S: SampleSink>(
        &self,
        (family, scrape): (&Family, Scrape),
        (tables, entries): (&Mutex<Tables>, &Mutex<Tables>),
        sink: &mut S,
        mut should_continue: impl FnMut(&mut S) -> bool,
    ) {
        for step in self.label_sets.chunks(STEP_SLOTS as usize) {
            for QueuedLabelSet { labels, parts } in step.iter().filter(|it| !it.parts.is_empty()) {
                sink.label_set(LabelSet::from_canonical(labels));
                for (part, source) in parts {
                    let (tables, index, number) = match *source {
                        Source::Entry(index, number) => (entries, index, number),
                        Source::Live(index, number) => (tables, index, number),
                    };
                    write_part(
                        (family, scrape),
                        &mut tables.lock(),
                        (index, number),
                        *part,
                        sink,
                    );
                }
            }
            if !should_continue(sink) {
                return;
            }
        }
    }
}

fn write_part(
    (family, scrape): (&Family, Scrape),
    tables: &mut Tables,
    (index, number): (usize, u32),
    part: Part,
    sink: &mut impl SampleSink,
) -> Option<()> {
    let (table, _) = tables.get_mut(index)?;
    let column = column_of(family, &table.schema)?;
    let mut slot = table.slots.get_mut(number)?;
    let reader = scrape.reader(slot.head);
    SampleWriter::new(&mut slot, &table.schema, reader, sink)
        .write_parts(column, [part].into_iter());
    Some(())
}

/// Returns the column of a metric. One with the same name and another type cannot be in the same scrape.
fn column_of<'a>(family: &Family, schema: &'a Schema) -> Option<&'a Column> {
    let is_histogram = !matches!(family.kind, MetricKind::Counter | MetricKind::Gauge);
    schema.columns().iter().find(|column| {
        column.metric.name == family.name
            && (column.metric.kind == family.kind || is_histogram && column.is_histogram())
    })
}

/// Returns the live slot with some final labels that the scrape would show, with the index of its table.
fn live_slot<'a>(
    family: &Family,
    scrape: Scrape,
    labels: LabelSet<'_>,
    tables: &'a Tables,
) -> Option<(usize, &'a Column, Slot<'a>)> {
    family.members.iter().find_map(|(index, place)| {
        let table = tables.get(*index)?;
        let (identity, column) = (table.slots.identity(), table.schema.columns().get(*place)?);
        let slot = table.slots.find(identity.fingerprint(labels), labels)?;
        let is_shown = scrape.shows(slot.head, slot.row(), slot.labels(), &table.schema, column);
        (identity.is_final(labels) && is_shown).then_some((*index, column, slot))
    })
}
