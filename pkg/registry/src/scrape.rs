//! Reads series for scrapes, metric by metric.

use std::sync::Arc;

use model::SampleSink;

use crate::collect::{Consumer, STEP_SLOTS, SlotTimes, SlotWriter};
use crate::schema::MetricKind;
use crate::series_table::{SlotState, Table};
use crate::tenant_registry::{Registry, State};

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

impl Registry {
    /// Merges the lanes and returns the metrics for a scrape.
    pub fn families(&self, now_ms: i64) -> Vec<Family> {
        self.merge_lanes(now_ms);
        let mut families: Vec<Family> = Vec::new();
        let state = self.state.lock();
        let tables = state.tables.iter().enumerate();
        for (index, table) in tables.filter(|(_, table)| !table.retired) {
            for (place, column) in table.schema.columns().iter().enumerate() {
                let metric = &column.metric;
                match families.iter_mut().find(|known| known.name == metric.name) {
                    Some(known) => known.members.push((index, place)),
                    None => families.push(Family {
                        name: metric.name.clone(),
                        help: metric.help,
                        kind: metric.kind.clone(),
                        members: vec![(index, place)],
                    }),
                }
            }
        }
        families
    }

    /// Notes that a scraper gets the current exemplars from a snapshot, so that collections release them.
    pub fn mark_exemplars_as_scraped(&self, now_ms: i64) {
        self.merge_lanes(now_ms);
        for table in &mut self.state.lock().tables {
            table.exemplars.show_all();
        }
    }

    /// Writes the series of one metric to `sink` with their current values, and with exemplars if
    /// requested. After every few slots, `should_continue` decides whether to continue.
    pub fn walk<S: SampleSink>(
        &self,
        family: &Family,
        now_ms: i64,
        takes_exemplars: bool,
        sink: &mut S,
        should_continue: impl FnMut(&mut S) -> bool,
    ) {
        let scrape = Scrape {
            now_ms,
            takes_exemplars,
            last_ms: None,
        };
        self.scrape(family, scrape, sink, should_continue);
    }

    /// Writes the series of one metric to `sink`, as the scraper needs them. After every few slots,
    /// `should_continue` decides whether to continue.
    pub fn scrape<S: SampleSink>(
        &self,
        family: &Family,
        scrape: Scrape,
        sink: &mut S,
        mut should_continue: impl FnMut(&mut S) -> bool,
    ) {
        for (index, place) in &family.members {
            let slots = self.state.lock().tables.get(*index).map_or(0, Table::len);
            for first in (0..slots).step_by(STEP_SLOTS as usize) {
                let mut state = self.state.lock();
                for slot in first..slots.min(first + STEP_SLOTS) {
                    state.scrape_slot((*index, *place), slot, scrape, sink);
                }
                drop(state);
                if !should_continue(sink) {
                    return;
                }
            }
        }
    }
}

impl State {
    fn scrape_slot(
        &mut self,
        (index, place): (usize, usize),
        number: u32,
        scrape: Scrape,
        sink: &mut impl SampleSink,
    ) {
        let Some(table) = self.tables.get_mut(index) else {
            return;
        };
        let Some(slot) = table.slot(number).copied() else {
            return;
        };
        if slot.state != SlotState::Active || table.retired {
            return;
        }
        let schema = Arc::clone(&table.schema);
        let Some(column) = schema.columns().get(place) else {
            return;
        };
        // A sparse counter appears with its first value that is not 0. The scraper needs an earlier
        // 0, so it is reported even without a value.
        let is_counter = column.metric.kind == MetricKind::Counter;
        if column.is_absent(table.row(number)) && (scrape.last_ms.is_none() || !is_counter) {
            return;
        }
        let is_zero = scrape
            .last_ms
            .is_some_and(|last_ms| slot.started_ms > last_ms);
        sink.label_set(table.label_set(&slot));
        sink.started(slot.started_ms);
        let mut writer = SlotWriter {
            times: SlotTimes {
                now_ms: scrape.now_ms,
                is_zero,
                ..SlotTimes::default()
            },
            consumer: (scrape.takes_exemplars && !is_zero).then_some(Consumer::Scrape),
            exemplars: slot.exemplars,
            sink,
        };
        writer.column(table, number, column);
        writer.native(table, number, column, None);
    }
}
