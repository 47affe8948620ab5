//! Connects the protocol to the module `spill`: lends it the tenants under their locks, and sends what it has withheld.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use homes::{Answer, Collection, Tenant};
use lifecycle::Shutdown;
use model::TenantId;

use super::entry::Entry;
use super::series_host::SeriesHost;
use super::{Homes, wire};
use crate::spill::{Change, Locked, Withheld};
use crate::throttle::Work;

/// The longest wait for a locked tenant. The next scan finds it again.
const LOCK_TIMEOUT: Duration = Duration::from_millis(5);

impl Homes {
    /// Writes and removes spill files until shutdown. Blocks.
    pub(crate) fn run_spills(&self, shutdown: &Shutdown) {
        let pass = |now, limit| self.spill(now, limit);
        self.state.spills.run(shutdown, || self.has_quorum(), pass);
    }

    /// Does that work in a tick if no thread does, as during a stop and in simulations.
    pub(super) fn spill_without_a_thread(&self, now: Instant) {
        let pass = |now, limit| self.spill(now, limit);
        self.state.spills.run_once(now, pass);
    }

    /// Returns how long the oldest counts have been due for a sample or a home. Spilled ones count, too, because
    /// their disk may not return from a crash.
    pub(crate) fn collection_lag(&self, now: Instant) -> Duration {
        let until = self.state.spills.collected_until();
        self.state.voter.time(now).saturating_sub(until)
    }

    /// Returns the number of spans that were only in memory at the last scan.
    pub(crate) fn unsaved_spans(&self) -> u64 {
        self.state.spills.unsaved_spans()
    }

    /// Returns whether any states or increments have spans that are neither in samples nor at a home.
    pub(crate) fn has_unwritten_spans(&self) -> bool {
        let view = self.state.voter.view();
        (self.entries().iter()).any(|(_, entry)| entry.lock().machine.unwritten_spans(&view) > 0)
    }

    /// Returns the directories with a spill file.
    pub(crate) fn spill_directories(&self) -> BTreeSet<PathBuf> {
        let directory = |entry: &Entry| Some(entry.spill.directory()?.to_owned());
        self.entries()
            .iter()
            .filter_map(|(_, entry)| directory(&entry.lock()))
            .collect()
    }

    /// Runs a pass of the writer, for up to `limit` overdue tenants.
    fn spill(&self, now: Instant, limit: usize) {
        let (writer, now) = (&self.state.spills, self.state.voter.time(now));
        let Some(mut pass) = writer.begin_pass(&self.tenants, self.throttle(), now) else {
            return;
        };
        pass.scan_if_due(&self.state.voter.view(), |scan| {
            for (tenant, entry) in self.entries() {
                match entry.try_lock_for(LOCK_TIMEOUT) {
                    Some(mut entry) => scan.add(entry.lend(&tenant)),
                    None => scan.add_busy(&tenant),
                }
            }
        });
        pass.change_files(
            limit,
            self.has_quorum(),
            |tenant| self.prepare_change(tenant, now),
            |change| self.finish_change(&change),
        );
    }

    fn prepare_change(&self, tenant: &TenantId, now: Duration) -> Option<Change> {
        // Without a directory there is no file, and no reason to wait for the lock.
        self.tenants.state_dir.as_ref()?;
        let entry = self.state.entries.get(tenant)?;
        let mut entry = entry
            .try_lock_for(LOCK_TIMEOUT)
            .filter(|it| !it.is_removed)?;
        Change::prepare(
            entry.lend(tenant),
            (&self.tenants, &self.state.memory),
            &self.state.voter.view(),
            now,
            |saved| self.file_content(tenant, saved),
        )
    }

    fn finish_change(&self, change: &Change) {
        self.with_entry(change.tenant(), |entry| {
            let send = self.sender(change.tenant(), entry.series.state_bytes);
            change.finish(&mut entry.spill, &entry.machine, send);
        });
    }

    /// Returns a function that queues a tenant's withheld requests.
    fn sender(&self, tenant: &TenantId, state_bytes: usize) -> impl FnMut(Withheld) {
        let outbox = &self.state.outbox;
        move |(to, request, ticket): Withheld| outbox.add(&to, tenant, request, ticket, state_bytes)
    }
}

impl SeriesHost<'_> {
    /// Ends a step: notes its progress, and sends withheld requests or asks for the write that they need.
    pub(super) fn update_spill(&mut self, machine: &Tenant, knows_home: bool) {
        let (homes, tenant) = (self.homes, self.tenant);
        let interval = || homes.tenants.config_of(tenant).collection_interval;
        let send = homes.sender(tenant, self.series.state_bytes);
        let needs_change = self
            .spill
            .end_step((machine, self.view), self.now, interval, send);
        // Without a home, increments are rejected again and again. Those writes wait for spare time.
        if needs_change && knows_home {
            homes.state.spills.hurry(tenant);
        }
    }
}

impl Entry {
    /// Returns an answer if it may leave. Otherwise it returns no decision, and the candidate repeats its claim.
    pub(super) fn withhold_state(
        &mut self,
        homes: &Homes,
        tenant: &TenantId,
        answer: Answer,
    ) -> Answer {
        if !self.spill.withholds_answer(&answer, &self.machine) {
            return answer;
        }
        homes.state.spills.hurry(tenant);
        Answer::default()
    }

    /// Collects increments at once that a helper had on its disk, or else spills them. That file goes now.
    pub(super) fn secure_overdue_counts(&mut self, homes: &Homes, tenant: &TenantId, now: Instant) {
        self.spill.note_overdue_counts();
        homes.state.spills.hurry(tenant);
        if homes.throttle().admits(Work::Requests) {
            homes.throttle().charge(Work::Requests);
            self.step(homes, tenant, now, |step| {
                step.collect(Some(Collection::Regular))
            });
        }
    }

    fn lend<'a>(&'a mut self, id: &'a TenantId) -> Locked<'a> {
        Locked {
            id,
            spill: &mut self.spill,
            machine: &self.machine,
            applied: &self.series.applied,
            memory: &self.series.memory,
            transfer_time: wire::transfer_time(self.series.state_bytes),
        }
    }
}
