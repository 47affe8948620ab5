//! The tables of a tenant, with the limiter that they share. One merge or reader uses them at a time.

mod eviction;
mod replacement;

use std::collections::BTreeMap;
use std::sync::Arc;

use model::LabelSetBuf;
use telemetry::Expected;

pub(crate) use self::eviction::{rank_environments, spans_of};
use crate::limits::{Counts, Limiter, Limits, RegistryStats};
use crate::schema::Schema;
use crate::slots::Identity;
use crate::table::{Phase, Table};

/// A reference to a table of a registry, with the schema that defines the layout of its rows.
#[derive(Clone, Debug)]
pub struct TableId {
    pub(crate) index: usize,
    pub(crate) schema: Arc<Schema>,
}

/// The tables of a tenant.
#[derive(Debug, Default)]
pub(crate) struct Tables {
    /// Tables are only appended, so an index stays valid. A successor comes after the table that it
    /// replaces.
    pub(crate) list: Vec<Table>,
    pub(crate) limiter: Limiter,
    pub(crate) key_versions: KeyVersions,
    /// The number of updates that went to an overflow series.
    pub(crate) updates_overflowed: u64,
    /// A buffer for the label set of an update.
    pub(crate) buffer: LabelSetBuf,
    /// How all tables compare label sets; `None` until the external labels are set.
    pub(crate) identity: Option<Identity>,
    /// Whether they belong to a registry of increments.
    pub(crate) holds_increments: bool,
    /// The time of the last collection, or 0.
    pub(crate) collected_ms: i64,
    /// The fingerprints of the info series that another one has replaced lately, each with the time of that collection.
    pub(crate) replaced: BTreeMap<u64, i64>,
    /// The time of the last rotation of rejected label sets.
    rotated_ms: i64,
}

/// Counters of the changes that outdate the keys in lanes. A lane compares them at each merge.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct KeyVersions {
    /// Incremented when slots end, so that lanes remove their keys.
    pub(crate) removals: u64,
    /// Incremented when raw values may lead to other slots, so that lanes remove all keys.
    pub(crate) redirections: u64,
}

impl TableId {
    /// Returns the schema of the table.
    pub fn schema(&self) -> &Schema {
        &self.schema
    }
}

impl Tables {
    pub(crate) fn new(limits: Limits, holds_increments: bool) -> Self {
        let mut tables = Self {
            holds_increments,
            ..Self::default()
        };
        tables.set_limits(limits);
        tables
    }

    /// Returns a table. It must exist.
    #[track_caller]
    pub(crate) fn get(&self, index: usize) -> Option<&Table> {
        self.list.get(index).expected()
    }

    /// Returns a table to change, and the limiter. The table must exist.
    #[track_caller]
    pub(crate) fn get_mut(&mut self, index: usize) -> Option<(&mut Table, &mut Limiter)> {
        Some((self.list.get_mut(index).expected()?, &mut self.limiter))
    }

    /// Returns the live tables with their indexes.
    pub(crate) fn live(&self) -> impl Iterator<Item = (usize, &Table)> {
        self.list
            .iter()
            .enumerate()
            .filter(|(_, table)| table.is_live())
    }

    pub(crate) fn add(&mut self, schema: Schema) -> TableId {
        let (index, schema) = (self.list.len(), Arc::new(schema));
        let identity = self.identity.clone().unwrap_or_default();
        // Most tenants have one or two tables, and a vector would start with room for four.
        self.list.reserve_exact(1);
        self.list.push(Table::new(Arc::clone(&schema), identity));
        self.recount_overflow();
        TableId { index, schema }
    }

    /// Ends the series of a table at the next collection.
    pub(crate) fn retire(&mut self, index: usize) {
        if let Some((table, _)) = self.get_mut(index).filter(|(table, _)| table.is_live()) {
            table.phase = Phase::Retired;
            self.recount_overflow();
        }
    }

    /// Sets the external labels, unless they are set.
    pub(crate) fn init_external_labels(&mut self, labels: &[(String, String)]) {
        if self.identity.is_some() {
            return;
        }
        let external_labels = labels.into();
        let identity = self.identity.insert(Identity { external_labels });
        for table in self.list.iter_mut().filter(|_| !labels.is_empty()) {
            table.slots.set_identity(identity.clone());
        }
    }

    pub(crate) fn set_limits(&mut self, limits: Limits) {
        if self.limiter.limits == limits {
            return;
        }
        self.limiter.limits = limits;
        self.key_versions.redirections += 1;
        let starts = self
            .limiter
            .labels
            .set_max(limits.max_cardinality_per_label);
        for table in &mut self.list {
            // The new limits reject other label sets.
            table.rejected.clear();
            if starts {
                table.count_label_values(&mut self.limiter);
            }
        }
        self.recount_overflow();
    }

    /// Sizes the reserve for the limits and the live tables, and gives the overflow slots their places
    /// in it anew. Those that no longer fit lose their histograms, or end soon.
    pub(crate) fn recount_overflow(&mut self) {
        let mut shared = Counts::default();
        for (_, table) in self.live() {
            let of_table = table.schema.shared_overflow();
            shared.series += of_table.series;
            shared.entities += of_table.entities;
        }
        self.limiter.resize_reserve(shared);
        self.rank_environments_now();
        self.limiter.rearranging(|limiter| {
            let tables = self.list.iter_mut();
            let mut evicted: Vec<_> = tables.map(|it| (it.evict_overflow(limiter), it)).collect();
            // Totals can borrow, so they leave the reserve to the slots that cannot.
            evicted.sort_by_key(|(_, table)| table.schema.has_totals());
            // All names come before any histogram.
            for (slots, table) in &mut evicted {
                for (number, class) in slots {
                    table.restore_claim(*number, *class, limiter);
                }
            }
            for (slots, table) in evicted {
                for (number, _) in slots {
                    table.review_histograms(number, limiter);
                }
            }
        });
    }

    /// Returns the active series, without those that wait for an eviction.
    pub(crate) fn active(&self) -> Counts {
        self.limiter.active().minus(self.unexported())
    }

    fn unexported(&self) -> Counts {
        match self.holds_increments {
            true => Counts::default(),
            false => self.limiter.unexported(),
        }
    }

    pub(crate) fn stats(&self) -> RegistryStats {
        let mut demand = self.limiter.own();
        for table in &self.list {
            let rejected = table.rejected.estimate();
            demand.series += rejected * table.schema.series();
            demand.entities += rejected;
        }
        RegistryStats {
            active: self.active(),
            added: self.limiter.added().minus(self.unexported()),
            demand,
            updates_overflowed: self.updates_overflowed,
        }
    }

    /// Ages the estimates of rejected label sets and values. This happens twice within `idle_ms`, the
    /// time after which an idle series ends.
    pub(crate) fn age_rejected(&mut self, now_ms: i64, idle_ms: i64) {
        // A negative age also rotates, so that the estimates expire after the clock was set back.
        if !(0..idle_ms / 2).contains(&now_ms.saturating_sub(self.rotated_ms)) {
            self.rotated_ms = now_ms;
            self.limiter.labels.rotate();
            self.list
                .iter_mut()
                .for_each(|table| table.rejected.rotate());
        }
    }

    /// Frees ended slots, and advances the removal of retired tables. Call this right after the lanes
    /// have been merged.
    pub(crate) fn free_ended(&mut self) {
        // A successor may still receive label sets from its predecessors, so it has to wait for them.
        let mut awaiting = Vec::new();
        for (index, table) in self.list.iter_mut().enumerate() {
            if table.free_ended(&mut self.limiter) {
                // Attribute values that were replaced can become labels now, so the lanes have to look
                // up their label sets again.
                self.key_versions.redirections += 1;
            }
            if !awaiting.contains(&index) {
                table.advance_removal();
            }
            awaiting.extend(table.successor.filter(|_| !table.is_removed()));
        }
    }
}
