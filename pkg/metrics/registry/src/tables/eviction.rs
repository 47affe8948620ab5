//! Eviction: a tenant above its limit loses as few label sets as it must. As in a switch that drops from its longest
//! queue, the service with the most series loses its least used ones. See docs/internals/series-limit.md#which-label-sets-end.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::ops::Range;

use parking_lot::Mutex;

use super::Tables;
use crate::collect::is_short_lived;
use crate::limits::{Charge, Counts, EnvironmentUse, LABEL_OVERFLOW, ServiceKeys, Total};
use crate::schema::{MetricKind, Schema, cells_at};
use crate::slots::Slot;
use crate::table::Table;
use crate::walk::Walk;

/// The time without a span after which a label set counts as unused, in milliseconds.
const UNUSED_MS: i64 = 120_000;

/// The time that is added to the age of a label set, in milliseconds. Otherwise the first span of a new one would
/// look like a high rate.
const LEAST_AGE_MS: i64 = 60_000;

/// The spans per millisecond that a gauge is taken to have, because it counts none: four a minute.
const GAUGE_RATE: f64 = 1.0 / 15_000.0;

/// The table, the services and the total by which label sets share an overflow slot.
type OverflowKey = (usize, ServiceKeys, Option<Total>);

/// A label set that can be evicted.
struct Candidate {
    /// Its table and its number.
    slot: (usize, u32),
    charge: Charge,
    /// The series of its overflow slot, without optional histograms.
    overflow_series: u64,
    updated_ms: i64,
    tier: Tier,
    rate: f64,
    /// What its service has with this label set and those that end after it, in the unit of the limit.
    level: u64,
}

/// The reasons to keep a label set, the strongest first. A lower tier ends before a higher one, in all services.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Tier {
    /// Whether its total would take as much room.
    frees_nothing: bool,
    is_main: bool,
    is_used: bool,
    is_lasting: bool,
}

impl Tables {
    /// Returns the label sets that have to end for the limits on series to hold, by table and slot. Those with an
    /// [evicted value](crate::table::Table::has_evicted_value) have to end, too.
    pub(crate) fn select_evictions(&mut self, now_ms: i64) -> HashSet<(usize, u32)> {
        self.evict_label_values(now_ms);
        if self.limiter.is_exceeded() {
            // The reserve may have room for borrowing totals by now, or histograms that can give way.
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

    /// Evicts label sets until the others fit, together with the overflow slots in which the evicted ones will count.
    fn beyond_series_limit(&mut self, now_ms: i64) -> HashSet<(usize, u32)> {
        if !self.limiter.is_exceeded() {
            return HashSet::new();
        }
        let (candidates, mut overflow_slots) = self.eviction_order(now_ms);
        // Otherwise most spans would count in overflow series that never get room for their histograms.
        let frees_reserve = self.limiter.is_far_above_limit();
        let (mut evicted, mut coming) = (Vec::new(), Counts::default());
        self.limiter.rearranging(|limiter| {
            for candidate in candidates {
                let charge = candidate.charge;
                let has_room = match frees_reserve {
                    true => limiter.is_reserve_free() && !limiter.exceeds_share(|| charge.services),
                    false => limiter.is_reserve_free() || limiter.fits_with(coming),
                };
                if has_room {
                    break;
                }
                limiter.release(charge);
                let key = overflow_key(candidate.slot.0, charge);
                if candidate.tier.is_used && overflow_slots.insert(key) {
                    coming = coming.plus(Counts::one(candidate.overflow_series));
                }
                evicted.push(candidate);
            }
            for candidate in evicted.iter().rev() {
                limiter.hold_total(candidate.charge, candidate.updated_ms);
            }
            // They count against the limits until they have ended.
            for candidate in &evicted {
                limiter.readmit(candidate.charge);
            }
        });
        evicted.into_iter().map(|it| it.slot).collect()
    }

    /// Returns the ordinary label sets in the order of their eviction, and the overflow slots that exist.
    fn eviction_order(&self, now_ms: i64) -> (Vec<Candidate>, HashSet<OverflowKey>) {
        let (mut candidates, mut overflow_slots) = (Vec::new(), HashSet::new());
        let limiter = &self.limiter;
        for (index, table) in self.live() {
            let schema = &table.schema;
            let overflow_series = schema.series() - schema.optional_series();
            // The spans of a gauge are unknown, and a new one can be a problem that has just fired.
            let is_gauge = schema.metrics().all(|it| it.kind == MetricKind::Gauge);
            let slots = table.slots.range(0..table.slots.len());
            for slot in slots.filter(|slot| slot.head.is_in_use()) {
                let charge = schema.charge(slot.labels());
                if slot.head.is_overflow {
                    overflow_slots.insert(overflow_key(index, charge));
                    continue;
                }
                let is_used = slot.head.updated_ms >= now_ms - UNUSED_MS;
                let tier = Tier {
                    frees_nothing: is_used && !limiter.gains_by_evicting(charge),
                    is_main: !limiter
                        .environments
                        .is_minor(schema.environment(slot.labels())),
                    is_used,
                    is_lasting: is_gauge || !is_short_lived(slot.head),
                };
                candidates.push(Candidate {
                    slot: (index, slot.number),
                    charge,
                    overflow_series,
                    updated_ms: slot.head.updated_ms,
                    tier,
                    rate: rate(slot, schema, now_ms),
                    level: 0,
                });
            }
        }
        // The sorts are stable, so the later of two equal slots ends first.
        candidates.sort_by(|a, b| b.tier.cmp(&a.tier).then(b.rate.total_cmp(&a.rate)));
        let mut levels = HashMap::<_, u64>::new();
        for candidate in &mut candidates {
            let service = limiter.charged_service(candidate.charge.services);
            let level = levels.entry(service).or_default();
            *level += match limiter.limits.max_active_series {
                0 => 1,
                _ => candidate.charge.series,
            };
            candidate.level = *level;
        }
        candidates.sort_by_key(|it| (Reverse(it.tier), it.level));
        candidates.reverse();
        (candidates, overflow_slots)
    }

    /// Does what [`rank_environments`] does, without yielding the lock. After a restart, the next collection would be
    /// too late, because a total keeps the room that it has got.
    pub(super) fn rank_environments_now(&mut self) {
        let mut used = EnvironmentUse::default();
        if self.limits_environments() {
            self.measure_nameless(&mut used);
            for (_, table) in self.live() {
                measure(&mut used, table, 0..table.slots.len(), self.collected_ms);
            }
        }
        self.limiter.environments = used.main_environments();
    }

    fn measure_nameless(&self, used: &mut EnvironmentUse) {
        for (environment, spans) in self.limiter.nameless.counts() {
            used.add(Some(environment), spans / LEAST_AGE_MS as f64, None, None);
        }
    }

    /// Returns whether environments compete for a limit. Increments are too short-lived to tell which are busy.
    fn limits_environments(&self) -> bool {
        let limits = self.limiter.limits;
        let mut schemas = self.live().map(|(_, table)| &table.schema);
        !self.holds_increments
            && (limits.max_active_series > 0 || limits.max_active_entities > 0)
            && schemas.any(|schema| schema.overflow.environment.is_some())
    }
}

/// Tells the limiter which environments are the main ones. `live` has the indexes of the live tables.
pub(crate) fn rank_environments(tables: &Mutex<Tables>, live: &[usize], now_ms: i64) {
    let mut used = EnvironmentUse::default();
    {
        let mut tables = tables.lock();
        // This leaves the spans of `LEAST_AGE_MS`, so a burst counts as much as in a new label set.
        let age_ms = now_ms.saturating_sub(tables.collected_ms).max(0) + LEAST_AGE_MS;
        tables
            .limiter
            .nameless
            .decay(LEAST_AGE_MS as f64 / age_ms as f64);
        if !tables.limits_environments() {
            return;
        }
        tables.measure_nameless(&mut used);
    }
    for index in live {
        let mut walk = Walk::new(tables, *index);
        while let Some((table, numbers)) = walk.next_slots() {
            measure(&mut used, table, numbers, now_ms);
        }
    }
    let main = used.main_environments();
    tables.lock().limiter.environments = main;
}

fn measure(used: &mut EnvironmentUse, table: &Table, numbers: Range<u32>, now_ms: i64) {
    let schema = &table.schema;
    for slot in table.slots.range(numbers) {
        let head = slot.head;
        if head.is_in_use() && (!head.is_overflow || schema.overflow.has_services(slot.labels())) {
            used.add(
                schema.environment(slot.labels()),
                rate(slot, schema, now_ms.max(head.updated_ms)),
                (!head.is_overflow).then(|| schema.series()),
                schema.total(slot.labels()),
            );
        }
    }
}

fn overflow_key(table: usize, charge: Charge) -> OverflowKey {
    (table, charge.services, charge.total)
}

/// Estimates the spans per millisecond of a label set, by its first metric.
fn rate(slot: Slot<'_>, schema: &Schema, now_ms: i64) -> f64 {
    if schema
        .metrics()
        .next()
        .is_some_and(|it| it.kind == MetricKind::Gauge)
    {
        return GAUGE_RATE;
    }
    let age_ms = now_ms.saturating_sub(slot.head.started_ms).max(0) + LEAST_AGE_MS;
    spans_of(slot, schema) / age_ms as f64
}

/// Returns the spans that the first metric of a label set has counted.
pub(crate) fn spans_of(slot: Slot<'_>, schema: &Schema) -> f64 {
    let Some(column) = schema.columns().first() else {
        return 0.0;
    };
    match (cells_at(slot.row(), &column.plain_cells()), &column.native) {
        ([count], _) => *count,
        ([buckets @ .., _sum], _) => buckets.iter().sum(),
        ([], Some(native)) => slot.native(native).1.map(|(_, count)| count).sum(),
        ([], None) => 0.0,
    }
}
