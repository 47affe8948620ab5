//! Saves what no other generator has taken at a planned stop, and restores it. See docs/internals/formats.md.
//!
//! A restored state is only a copy. It continues if the takeover shows that it is the newest.

use std::time::Instant;

use homes::Saved;
use model::TenantId;
use proto::cluster::{SavedHome, StateVersion, TenantState};
use registry::Snapshot;
use telemetry::error_chain;

use super::{Homes, Voter, wire};
use crate::state::directory::{HOME_SEED, LoadError, SaveError, StateFile, TenantDir};

impl Homes {
    /// Saves the states and increments that no other generator has, and the spans that wait for their
    /// counterpart. Call this after [`stop`](Self::stop), when ticks have ended.
    pub fn save(&self, now: Instant) {
        self.save_votes();
        self.state.spills.close();
        let Some(state_dir) = &self.tenants.state_dir else {
            return;
        };
        let (mut tenants, mut is_complete) = (0, true);
        for (tenant, _) in self.entries() {
            match self.save_tenant(&tenant, &state_dir.of(&tenant), now) {
                Ok(is_saved) => tenants += u64::from(is_saved),
                Err(error) => {
                    is_complete = false;
                    let error = error_chain(&error);
                    tracing::error!(%tenant, %error, "cannot save the complete state of a tenant, the missing part restarts from 0 at the next start");
                }
            }
        }
        state_dir.end_planned_stop(is_complete);
        if tenants > 0 {
            tracing::info!(tenants, "series saved for the next start");
        }
    }

    /// Ends a permanent stop. It only [saves](Self::save) if this generator has counts that no home has confirmed
    /// or a tenant for which the others are full, and returns whether it did.
    pub fn save_if_needed(&self, now: Instant) -> bool {
        self.state.spills.close();
        let (mut spans, mut is_waiting) = (0, false);
        for (tenant, _) in self.entries() {
            let has_ended = self.with_entry(&tenant, |entry| entry.series.has_ended);
            self.with_tenant(&tenant, now, |step| {
                let saved = step.take_saved();
                let unwritten = saved.tenures.iter().map(homes::Tenure::unwritten_spans);
                let unconfirmed = saved.counts.iter().map(|counts| counts.increments.spans);
                let left: u64 = unwritten.chain(unconfirmed).sum();
                if !has_ended {
                    spans += left;
                    is_waiting |= !saved.tenures.is_empty()
                        && step.order.iter().any(|id| step.host.is_full(id));
                    // The counts were taken only to be measured. `save` takes them again.
                    step.tenant.restore(saved);
                } else if left > 0 {
                    step.host.report(homes::Event::PossiblyLost(left));
                }
            });
        }
        let is_needed = spans > 0 || is_waiting;
        if is_needed {
            self.save(now);
            tracing::warn!(
                spans,
                "no home has confirmed the last counts of this generator; to keep them, start it again, and remove \
                 it when most voters work and the other generators have memory for its tenants"
            );
        } else {
            self.state.voter.remove_files();
            for (_, entry) in self.entries() {
                entry.lock().spill.forget();
            }
            if let Some(state_dir) = &self.tenants.state_dir {
                state_dir.loss_bound.end();
            }
            for (_, instance) in self.tenants.all() {
                instance.waiting_spans().log_unsaved();
            }
        }
        is_needed
    }

    fn save_votes(&self) {
        // This waits for answers in progress. The next process has the same memory, so the file must have every
        // vote.
        *self.state.is_saved.write() = true;
        self.state.voter.save_votes(self.state.entries.votes());
    }

    /// Continues with the votes of the previous process. Returns the voter, which still has their file.
    pub(crate) fn restore_votes(&self) -> Voter {
        for (tenant, vote) in self.state.voter.take_saved_votes() {
            if let Ok(tenant) = TenantId::parse(&tenant) {
                self.with_entry(&tenant, |entry| *entry.machine.vote_mut() = vote);
            }
        }
        self.state.voter.clone()
    }

    /// Restores the file `home` of a directory, and returns its tenant; `None` if there is no such file.
    ///
    /// # Errors
    ///
    /// [`LoadError`]. Then nothing was restored.
    pub(crate) fn restore(&self, directory: &TenantDir) -> Result<Option<TenantId>, LoadError> {
        let Some((tenant, saved)) = directory.load(StateFile::Home, HOME_SEED)? else {
            return Ok(None);
        };
        if !self.restore_saved(&tenant, saved) {
            return Ok(None);
        }
        self.with_entry(&tenant, |entry| {
            let spans = entry.machine.unwritten_spans(&homes::View::default());
            entry.spill.keep_restored_file(directory, spans);
        });
        Ok(Some(tenant))
    }

    /// Continues the state of a single process as that of a former home. Any term of a real home replaces it.
    pub(crate) fn restore_single(&self, tenant: &TenantId, mut state: TenantState) {
        let snapshot = Snapshot::open(&state.registry[..]);
        state.last_sample_ms = snapshot.map_or(0, |it| it.header().last_sample_ms);
        state.version = Some(StateVersion { term: 1, number: 0 });
        self.restore_saved(
            tenant,
            SavedHome {
                state: Some(state),
                ..SavedHome::default()
            },
        );
    }

    /// Returns whether the tenant was restored. One that is being deleted is not.
    fn restore_saved(&self, tenant: &TenantId, saved: SavedHome) -> bool {
        if self.tenants.is_being_deleted(tenant) {
            return false;
        }
        let state = saved.state.as_ref();
        if let Some(Ok(snapshot)) = state.map(|state| Snapshot::open(&state.registry[..])) {
            let clock = &self.tenants.dependencies.clock;
            clock.recheck_if_far_from(snapshot.header().saved_ms);
        }
        self.with_entry(tenant, |entry| {
            entry.machine.restore(wire::read_saved(saved))
        });
        true
    }

    /// Returns the content of the file `home`.
    pub(super) fn file_content(&self, tenant: &TenantId, saved: Saved) -> SavedHome {
        wire::saved(tenant, &self.state.voter.view().id, saved)
    }

    /// Saves a tenant. Returns whether there was anything to save.
    fn save_tenant(
        &self,
        tenant: &TenantId,
        directory: &TenantDir,
        now: Instant,
    ) -> Result<bool, SaveError> {
        let saved = self.with_tenant(tenant, now, |step| step.take_saved());
        let saved = self.file_content(tenant, saved);
        let is_spilled = self.with_entry(tenant, |entry| entry.spill.has_file());
        let save_nothing = || match is_spilled {
            true => directory.remove_home(true).map(|()| false),
            false => Ok(false),
        };
        let instance = self.tenants.get(tenant);
        let waiting = instance.as_ref().map(|instance| instance.waiting_spans());
        if self.with_entry(tenant, |entry| entry.series.has_ended) {
            waiting.iter().for_each(|waiting| waiting.log_unsaved());
            return save_nothing();
        }
        let waiting = waiting.filter(|it| !it.is_empty());
        if saved.state.is_none() && saved.increments.is_empty() && waiting.is_none() {
            return save_nothing();
        }
        match is_spilled {
            // A kill during the stop must leave the spilled counts.
            true => directory.replace_home(&saved, HOME_SEED, || {})?,
            false => directory.save(StateFile::Home, &saved, HOME_SEED)?,
        };
        if let Some((waiting, instance)) = waiting.zip(instance.as_ref()) {
            waiting.save_file(directory)?;
            instance.waiting_requests().save_file(directory)?;
        }
        Ok(true)
    }
}
