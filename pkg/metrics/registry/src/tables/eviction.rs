//! Eviction: a tenant above its limit keeps the label sets that are used most. See
//! docs/internals/adr/0037-reserve-for-overflow-series.md.

use std::collections::{BTreeMap, HashSet};

use super::Tables;
use crate::limits::LABEL_OVERFLOW;
use crate::schema::{MetricKind, Schema, cells_at};
use crate::slots::Slot;

/// The time without a span after which a label set ranks below all others, in milliseconds.
const UNUSED_MS: i64 = 120_000;

/// The time that is added to the age of a label set, in milliseconds. Otherwise the first span of a new one would
/// look like a high rate.
const LEAST_AGE_MS: i64 = 60_000;

/// The spans per millisecond that a gauge is taken to have, because it counts none: four a minute.
const GAUGE_RATE: f64 = 1.0 / 15_000.0;

impl Tables {
    /// Returns the label sets that have to end for the limits on series to hold, by table and slot. Those with an
    /// [evicted value](crate::table::Table::has_evicted_value) have to end, too.
    pub(crate) fn select_evictions(&mut self, now_ms: i64) -> HashSet<(usize, u32)> {
        self.evict_label_values(now_ms);
        if self.limiter.reserve().has_borrowed() && self.limiter.is_exceeded() {
            // The reserve may have room for these totals by now, or histograms that can give way.
            self.recount_overflow();
        }
        self.beyond_series_limit(now_ms)
    }

    /// Lets each label keep only its most used values, if their limit has been lowered.
    fn evict_label_values(&mut self, now_ms: i64) {
        let names = self.limiter.labels.take_exceeded();
        let tables = self
            .list
            .iter()
            .filter(|table| !names.is_empty() && table.is_live() && table.schema.limits_labels());
        let slots = tables.flat_map(|table| {
            let slots = table.counted(0..table.slots.len());
            slots.map(|slot| (&*table.schema, slot))
        });
        let slots: Vec<_> = slots.collect();
        for name in &names {
            let mut rates: BTreeMap<&str, f64> = BTreeMap::new();
            for (schema, slot) in &slots {
                // The status is never replaced, so that failures stay distinguishable.
                let is_limited = |value: &&str| {
                    *value != LABEL_OVERFLOW && !schema.overflow.is_status(name, value)
                };
                if let Some(value) = slot.labels().get(name).filter(is_limited) {
                    *rates.entry(value).or_default() += rate(*slot, schema, now_ms);
                }
            }
            let mut ranking: Vec<_> = rates.into_iter().collect();
            ranking.sort_by(|a, b| b.1.total_cmp(&a.1));
            self.limiter
                .labels
                .evict(name, ranking.into_iter().map(|(value, _)| value));
        }
    }

    /// Lets all label sets apply for admission again, the most used first. So the shares of services apply, too.
    fn beyond_series_limit(&mut self, now_ms: i64) -> HashSet<(usize, u32)> {
        if !self.limiter.is_exceeded() {
            return HashSet::new();
        }
        let mut ranking = Vec::new();
        for (index, table) in self.live() {
            let schema = &table.schema;
            ranking.extend(table.counted(0..table.slots.len()).map(|slot| {
                let is_unused = slot.head.updated_ms < now_ms - UNUSED_MS;
                let charge = schema.charge(slot.labels());
                let tier = (is_unused, self.limiter.gains_by_evicting(charge));
                let rank = (tier, rate(slot, schema, now_ms));
                (rank, charge, slot.head.updated_ms, (index, slot.number))
            }));
        }
        ranking.sort_by(|(a, ..), (b, ..)| a.0.cmp(&b.0).then(b.1.total_cmp(&a.1)));
        self.limiter.rearranging(|limiter| {
            for (_, charge, ..) in &ranking {
                limiter.release(*charge);
            }
            ranking.retain(|(_, charge, ..)| !limiter.admit(*charge));
            for (_, charge, updated_ms, _) in &ranking {
                limiter.hold_total(*charge, *updated_ms);
            }
            // They count against the limits until they have ended.
            for (_, charge, ..) in &ranking {
                limiter.readmit(*charge);
            }
        });
        ranking.into_iter().map(|(.., slot)| slot).collect()
    }
}

/// Estimates the spans per millisecond of a label set, by its first metric.
fn rate(slot: Slot<'_>, schema: &Schema, now_ms: i64) -> f64 {
    let Some(column) = schema.columns().first() else {
        return 0.0;
    };
    let count = match (cells_at(slot.row(), &column.plain_cells()), &column.native) {
        _ if column.metric.kind == MetricKind::Gauge => return GAUGE_RATE,
        ([count], _) => *count,
        ([buckets @ .., _sum], _) => buckets.iter().sum(),
        ([], Some(native)) => slot.native(native).1.map(|(_, count)| count).sum(),
        ([], None) => 0.0,
    };
    count / (now_ms.saturating_sub(slot.head.started_ms).max(0) + LEAST_AGE_MS) as f64
}
