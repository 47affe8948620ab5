//! An index in memory of the times at which tenants were changed. It tells which few records have the latest changes.

use std::cmp::Reverse;
use std::collections::{BTreeSet, HashMap};

use model::TenantId;
use parking_lot::RwLock;
use xxhash_rust::xxh3::xxh3_64;

use crate::record::named_change::UNDO;

/// Number of tenants that are listed for a name.
const LISTED_TENANTS: usize = 10;

/// The last changes of each tenant.
#[derive(Debug, Default)]
pub(crate) struct ChangeTimes(RwLock<HashMap<TenantId, TenantTimes>>);

/// A named change or its undo. The hash takes less memory than the name, which the record has.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Label {
    name_hash: u64,
    is_undo: bool,
}

/// The changes with one label, or the last change of a tenant without one.
#[derive(Debug, Default)]
pub(crate) struct Candidate {
    pub(crate) label: Option<Label>,
    /// The tenants that were changed last, newest first, with their times in milliseconds since the Unix epoch.
    pub(crate) tenants: Vec<(Reverse<i64>, TenantId)>,
    pub(crate) total: usize,
    pub(crate) plans: usize,
    pub(crate) undone: usize,
}

#[derive(Debug, Default)]
pub(super) struct TenantTimes {
    /// The time of the last change without a name, in either layer.
    pub(super) unnamed_ms: Option<i64>,
    /// Newest first.
    pub(super) labels: Box<[LabelUse]>,
}

/// An entry with a label in the history of a tenant.
#[derive(Debug)]
pub(super) struct LabelUse {
    pub(super) label: Label,
    pub(super) time_ms: i64,
    pub(super) is_rolled_back: bool,
}

impl TenantTimes {
    /// Returns whether a named change is taken back: by its undo, or by rollbacks of all its parts.
    fn is_undone(&self, change: Label) -> bool {
        let mut in_force = self.labels.iter().filter(|it| !it.is_rolled_back);
        let last = in_force.find(|it| it.label.name_hash == change.name_hash);
        last.is_none_or(|it| it.label.is_undo)
    }
}

impl Label {
    pub(crate) fn new((kind, name): (&str, &str)) -> Self {
        Self {
            name_hash: xxh3_64(name.as_bytes()),
            is_undo: kind == UNDO,
        }
    }
}

impl Candidate {
    /// Returns the time of its last change.
    pub(crate) fn time_ms(&self) -> i64 {
        self.tenants.first().map_or(0, |(Reverse(time), _)| *time)
    }
}

impl ChangeTimes {
    pub(super) fn set(&self, tenant: &TenantId, times: Option<TenantTimes>) {
        match times {
            Some(times) => self.0.write().insert(tenant.clone(), times),
            None => self.0.write().remove(tenant),
        };
    }

    /// Returns up to `limit` candidates, newest first.
    pub(crate) fn newest(&self, limit: usize, is_only_named: bool) -> Vec<Candidate> {
        let labels = self.newest_labels(limit).into_iter();
        let mut named =
            HashMap::<_, Candidate>::from_iter(labels.map(|it| (it, Candidate::default())));
        let mut unnamed = Vec::new();
        for (tenant, times) in self.0.read().iter() {
            if let Some(time_ms) = times.unnamed_ms.filter(|_| !is_only_named) {
                keep_newest(&mut unnamed, limit, time_ms, tenant);
            }
            for (index, LabelUse { label, time_ms, .. }) in times.labels.iter().enumerate() {
                let mut later = times.labels.iter().take(index);
                if let Some(candidate) = named.get_mut(label)
                    && !later.any(|it| it.label == *label)
                {
                    candidate.label = Some(*label);
                    candidate.total += 1;
                    candidate.plans += usize::from(tenant.plan_name().is_some());
                    candidate.undone += usize::from(!label.is_undo && times.is_undone(*label));
                    keep_newest(&mut candidate.tenants, LISTED_TENANTS, *time_ms, tenant);
                }
            }
        }
        let unnamed = unnamed.into_iter().map(|tenant| Candidate {
            total: 1,
            plans: tenant.1.plan_name().is_some().into(),
            tenants: vec![tenant],
            ..Candidate::default()
        });
        // A label can have vanished between the two passes.
        let named = named.into_values().filter(|it| it.total > 0);
        let mut all = Vec::from_iter(unnamed.chain(named));
        all.sort_by_key(|it| (Reverse(it.time_ms()), it.label));
        all.truncate(limit);
        all
    }

    /// Returns the `limit` labels that were used last. Changes wait for its lock, so it collects no others.
    fn newest_labels(&self, limit: usize) -> Vec<Label> {
        let (mut newest, mut times) = (BTreeSet::new(), HashMap::new());
        for LabelUse { label, time_ms, .. } in self.0.read().values().flat_map(|it| &it.labels) {
            let entry = (Reverse(*time_ms), *label);
            let is_too_old = newest.len() == limit && newest.last().is_none_or(|it| *it < entry);
            if is_too_old || times.get(label).is_some_and(|it| it >= time_ms) {
                continue;
            }
            if let Some(earlier) = times.insert(*label, *time_ms) {
                newest.remove(&(Reverse(earlier), *label));
            }
            newest.insert(entry);
            if newest.len() > limit
                && let Some((_, oldest)) = newest.pop_last()
            {
                times.remove(&oldest);
            }
        }
        newest.into_iter().map(|(_, label)| label).collect()
    }
}

/// Inserts a tenant into a sorted list of at most `limit` tenants.
fn keep_newest(
    list: &mut Vec<(Reverse<i64>, TenantId)>,
    limit: usize,
    time_ms: i64,
    tenant: &TenantId,
) {
    let place = list.partition_point(|(time, id)| (*time, id) < (Reverse(time_ms), tenant));
    if place < limit {
        list.insert(place, (Reverse(time_ms), tenant.clone()));
        list.truncate(limit);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::named_change::CHANGE;

    fn in_force((label, time_ms): (Label, i64)) -> LabelUse {
        LabelUse {
            label,
            time_ms,
            is_rolled_back: false,
        }
    }

    #[test]
    fn many_names_give_the_newest_with_all_their_tenants() {
        let times = ChangeTimes::default();
        for index in 0..3_000 {
            let label = Label::new((CHANGE, &format!("ticket-{}", index % 1_000)));
            let of_tenant = TenantTimes {
                unnamed_ms: None,
                labels: [(label, index)].map(in_force).into(),
            };
            let tenant = TenantId::parse(&format!("t{index}")).unwrap();
            times.set(&tenant, Some(of_tenant));
        }
        assert_eq!(times.newest_labels(3).len(), 3);
        let newest = times.newest(3, true);
        assert_eq!(
            Vec::from_iter(newest.iter().map(|it| (it.time_ms(), it.total))),
            [(2_999, 3), (2_998, 3), (2_997, 3)]
        );
    }

    #[test]
    fn many_tenants_give_few_candidates() {
        let times = ChangeTimes::default();
        let [change, undo] = [CHANGE, UNDO].map(|kind| Label::new((kind, "low")));
        for index in 0..100_000 {
            let undone = (index < 7).then_some((undo, 300_000 + index));
            let labels = undone.into_iter().chain([(change, 100_000 + index)]);
            let of_tenant = TenantTimes {
                unnamed_ms: Some(index),
                labels: labels.map(in_force).collect(),
            };
            times.set(
                &TenantId::parse(&format!("t{index}")).unwrap(),
                Some(of_tenant),
            );
        }
        let newest = times.newest(4, false);
        let summary = |it: &Candidate| (it.time_ms(), it.tenants.len(), it.total, it.undone);
        assert_eq!(
            Vec::from_iter(newest.iter().map(summary)),
            [
                (300_006, 7, 7, 0),
                (199_999, 10, 100_000, 7),
                (99_999, 1, 1, 0),
                (99_998, 1, 1, 0)
            ]
        );
    }
}
