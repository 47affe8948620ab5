//! The table of a generator's tenants. Only those that it works for have an [`Entry`], which ticks visit
//! unless it rests.
//!
//! A voter knows all tenants of the cluster. Between two requests, each of the others is only a row with its votes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::Duration;

use homes::{Tenant, View, Vote};
use model::TenantId;
use parking_lot::{Mutex, RwLock};
use placement::Placement;

use super::entry::Entry;

/// The tenants of a generator. A thread may hold an entry while it locks the table, but never the reverse.
#[derive(Debug, Default)]
pub(super) struct Entries(RwLock<Tables>);

/// Tenants with their entries, sorted by name.
pub(super) type EntryList = Vec<(TenantId, Arc<Mutex<Entry>>)>;

/// The part of the metrics that some tenants account for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Totals {
    pub(super) homes: usize,
    pub(super) copy_bytes: usize,
}

/// No tenant is in both maps.
#[derive(Debug, Default)]
struct Tables {
    entries: BTreeMap<TenantId, Slot>,
    rows: BTreeMap<TenantId, Box<Tenant>>,
    /// All entries by their [`Slot::visit_at`].
    visits: BTreeSet<(Duration, TenantId)>,
    /// The sum over the entries that rest, and the view and the ring in which they do.
    resting: Totals,
    view: Weak<View>,
    placement: Weak<Placement>,
    /// The epoch in which obsolete rows were last deleted.
    swept_epoch: u64,
}

#[derive(Debug)]
struct Slot {
    entry: Arc<Mutex<Entry>>,
    /// The end of its rest, and its part of [`Tables::resting`]. Both are 0 while it is awake.
    visit_at: Duration,
    totals: Totals,
}

impl Entries {
    pub(super) fn get(&self, tenant: &TenantId) -> Option<Arc<Mutex<Entry>>> {
        Some(Arc::clone(&self.0.read().entries.get(tenant)?.entry))
    }

    /// Returns the entry of a tenant. A new one continues with the tenant's row.
    pub(super) fn get_or_add(&self, tenant: &TenantId) -> Arc<Mutex<Entry>> {
        self.get(tenant).unwrap_or_else(|| {
            let tables = &mut *self.0.write();
            let slot = tables.entries.entry(tenant.clone()).or_insert_with(|| {
                let machine = tables.rows.remove(tenant).unwrap_or_default();
                tables.visits.insert((Duration::ZERO, tenant.clone()));
                Slot {
                    entry: Arc::new(Mutex::new(Entry::new(*machine))),
                    visit_at: Duration::ZERO,
                    totals: Totals::default(),
                }
            });
            Arc::clone(&slot.entry)
        })
    }

    pub(super) fn all(&self) -> EntryList {
        let tables = self.0.read();
        let entries = tables.entries.iter();
        entries
            .map(|(id, it)| (id.clone(), Arc::clone(&it.entry)))
            .collect()
    }

    /// Returns the entries that a tick must visit, by name, and the totals of all others. A rest ends at the time
    /// `until`, and with another view or ring.
    pub(super) fn take_due(
        &self,
        (view, placement): (&Arc<View>, &Arc<Placement>),
        until: Duration,
    ) -> (EntryList, Totals) {
        let tables = &mut *self.0.write();
        // The weak references keep both allocations, so no later value can have one of these addresses.
        let is_same = std::ptr::eq(tables.view.as_ptr(), &**view)
            && std::ptr::eq(tables.placement.as_ptr(), &**placement);
        (tables.view, tables.placement) = (Arc::downgrade(view), Arc::downgrade(placement));
        let due = (tables.visits.iter()).take_while(|(at, _)| !is_same || *at <= until);
        let mut due = Vec::from_iter(due.map(|(_, tenant)| tenant.clone()));
        due.sort_unstable();
        let due = due.into_iter().filter_map(|tenant| {
            let slot = tables.schedule(&tenant, Duration::ZERO, Totals::default())?;
            Some((tenant, Arc::clone(&slot.entry)))
        });
        (due.collect(), tables.resting)
    }

    /// Lets ticks skip a tenant until a time. The caller holds its entry.
    pub(super) fn rest(&self, tenant: &TenantId, until: Duration, totals: Totals) {
        self.0.write().schedule(tenant, until, totals);
    }

    /// Makes the next tick visit a tenant. The caller holds its entry.
    pub(super) fn wake(&self, tenant: &TenantId) {
        self.rest(tenant, Duration::ZERO, Totals::default());
    }

    /// Replaces the locked entry of a tenant by a row, unless no proof depends on its votes.
    pub(super) fn remove(&self, tenant: &TenantId, entry: &mut Entry, view: &View) {
        // A thread that waits for the lock sees this, and looks the tenant up again.
        entry.is_removed = true;
        let row = (!entry.machine.is_obsolete(view)).then(|| Box::new(entry.machine.clone()));
        let mut tables = self.0.write();
        tables.schedule(tenant, Duration::ZERO, Totals::default());
        tables.visits.remove(&(Duration::ZERO, tenant.clone()));
        tables.entries.remove(tenant);
        tables.rows.extend(row.map(|row| (tenant.clone(), row)));
    }

    /// Deletes obsolete rows. Only a new epoch makes any.
    pub(super) fn sweep(&self, view: &View) {
        let mut tables = self.0.write();
        if std::mem::replace(&mut tables.swept_epoch, view.epoch()) != view.epoch() {
            tables.rows.retain(|_, row| !row.is_obsolete(view));
        }
    }

    /// Returns the votes on all tenants. The caller must hold no entry, and no request may be answered any more.
    pub(super) fn votes(&self) -> BTreeMap<String, Vote> {
        let tables = self.0.read();
        let rows = tables.rows.iter();
        let mut votes: BTreeMap<_, _> = rows
            .map(|(id, row)| (id.to_string(), row.vote().clone()))
            .collect();
        let entries = tables.entries.iter();
        let entries = Vec::from_iter(entries.map(|(id, it)| (id.clone(), Arc::clone(&it.entry))));
        drop(tables);
        // An entry that is removed meanwhile still has its votes.
        let entries = entries.iter();
        votes.extend(entries.map(|(id, it)| (id.to_string(), it.lock().machine.vote().clone())));
        votes
    }

    /// Returns whether the next tick visits a tenant. Only simulations call this.
    pub(super) fn is_awake(&self, tenant: &TenantId) -> bool {
        let visit = (Duration::ZERO, tenant.clone());
        self.0.read().visits.contains(&visit)
    }

    /// Checks the table against a visit of all entries, after a tick. Only simulations call this: they have one thread,
    /// so the order of the locks does not matter.
    pub(super) fn check(&self, now: Duration) -> Result<(), String> {
        let tables = self.0.read();
        let slots = tables.entries.iter();
        let visits = BTreeSet::from_iter(slots.map(|(id, it)| (it.visit_at, id.clone())));
        if tables.visits != visits {
            return Err(format!("visits are {:?}, not {visits:?}", tables.visits));
        }
        let mut resting = Totals::default();
        for (tenant, slot) in (tables.entries.iter()).filter(|(_, it)| !it.visit_at.is_zero()) {
            let seen = tables.view.upgrade().zip(tables.placement.upgrade());
            let entry = slot.entry.lock();
            let until = seen.and_then(|(view, ring)| entry.rests_until(&view, &ring, now));
            if until != Some(slot.visit_at) {
                return Err(format!(
                    "{tenant} rests until {until:?}, not {:?}",
                    slot.visit_at
                ));
            }
            resting.homes += usize::from(entry.machine.is_home());
            resting.copy_bytes += entry.machine.copy_bytes();
        }
        if tables.resting != resting {
            return Err(format!("totals are {:?}, not {resting:?}", tables.resting));
        }
        Ok(())
    }
}

impl Tables {
    /// Sets the time of a tenant's next visit, and what it accounts for until then.
    fn schedule(&mut self, tenant: &TenantId, at: Duration, totals: Totals) -> Option<&Slot> {
        let slot = self.entries.get_mut(tenant)?;
        let before = std::mem::replace(&mut slot.totals, totals);
        self.resting.homes = self.resting.homes + totals.homes - before.homes;
        self.resting.copy_bytes = self.resting.copy_bytes + totals.copy_bytes - before.copy_bytes;
        if slot.visit_at != at {
            self.visits.remove(&(slot.visit_at, tenant.clone()));
            self.visits.insert((at, tenant.clone()));
            slot.visit_at = at;
        }
        Some(slot)
    }
}

#[cfg(test)]
mod tests {
    use homes::{Epoch, Roster};
    use serde_json::json;

    use super::*;

    /// Returns a view whose roster has only this epoch.
    fn view(number: u64) -> View {
        let current = Epoch {
            number,
            ..Epoch::default()
        };
        let roster = Roster {
            current,
            ..Roster::default()
        };
        View {
            roster: Some(Arc::new(roster)),
            ..View::default()
        }
    }

    #[test]
    fn row_keeps_the_votes_until_their_epoch_is_dropped() {
        let (entries, tenant) = (Entries::default(), TenantId::parse("a").unwrap());
        let mut vote = serde_json::to_value(Vote::default()).unwrap();
        (vote["epoch"], vote["promised"]) = (json!(1), json!(7));
        let vote: Vote = serde_json::from_value(vote).unwrap();
        *entries.get_or_add(&tenant).lock().machine.vote_mut() = vote.clone();
        for _ in 0..2 {
            entries.remove(&tenant, &mut entries.get_or_add(&tenant).lock(), &view(1));
            entries.sweep(&view(1));
            assert!(entries.all().is_empty());
            assert_eq!(entries.votes(), [("a".to_owned(), vote.clone())].into());
        }
        entries.sweep(&view(2));
        assert_eq!(entries.votes(), BTreeMap::new());
    }
}
