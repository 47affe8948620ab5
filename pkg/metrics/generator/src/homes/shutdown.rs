//! A planned stop: other generators take the tenants, and the remaining ones are collected a last time.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use homes::{Collection, Phase, Step};
use model::TenantId;
use placement::{Member, MemberState, Shard};

use super::{Homes, shard_settings};

/// How long after its start a generator may not count as alive yet, in milliseconds.
const START_MS: u64 = 10_000;

impl Homes {
    /// Begins a planned stop. A permanent one also gives up the seat of a voter.
    pub fn prepare_stop(&self, is_permanent: bool) {
        let voter = &self.state.voter;
        if is_permanent {
            voter.retire();
        }
        voter.enter(Phase::Leaving);
    }

    /// Lets other generators take tenants although destinations do not have all their samples. Most destinations
    /// reject these samples afterwards.
    pub fn stop_waiting_for_delivery(&self) {
        self.state.may_leave_samples.store(true, Ordering::Relaxed);
    }

    /// Returns the next home of a tenant whose home this is, while that generator claims the tenant. Returns
    /// `None` while the tenant is busy.
    pub fn successor_of(&self, tenant: &TenantId, now: Instant) -> Option<Member> {
        let config = self.tenants.config_of(tenant);
        let placement = self.state.placement.load_full();
        // The ring decides. A first generator that does not answer yet would take the tenant from the second one.
        let shard = Shard::of(Arc::clone(&placement), tenant, shard_settings(&config));
        self.try_with_tenant(tenant, now, |step| {
            let mut order = shard
                .homes()
                .into_iter()
                .filter_map(|it| placement.member(it));
            let first = order.find(|member| !step.host.is_full(&member.id))?;
            let is_next = step.other_first().is_some_and(|next| **next == *first.id);
            (is_next && step.tenant.is_claimed_by(&first.id, step.now)).then(|| first.clone())
        })?
    }

    /// Returns the number of tenants whose state another generator could take from this one, but has not yet.
    pub fn tenants_to_hand_over(&self, now: Instant) -> usize {
        let (placement, view) = (self.state.placement.load(), self.state.voter.view());
        let now_ms = self
            .tenants
            .dependencies
            .clock
            .corrected_millis()
            .unsigned_abs();
        // A generator that has just started is in the ring before it counts as alive, answers and has a quorum.
        // Without it, undelivered samples and those of the last collection would stay here.
        let successors = placement.members().iter().filter(|member| {
            let stays = matches!(member.state, MemberState::Joining | MemberState::Active);
            // The incarnation is the time of the start.
            let runs = member.is_alive || now_ms < member.incarnation.saturating_add(START_MS);
            stays && runs && member.role.generates() && *member.id != view.id
        });
        let may_wait = !self.state.may_leave_samples.load(Ordering::Relaxed);
        self.count_tenants(now, |step| match step.other_first() {
            Some(_) => step.tenant.has_own_state(),
            // Also without a quorum: that can lack only the first answer of the successor.
            // A tenant that fits nowhere is saved instead.
            None => {
                may_wait
                    && step.tenant.is_home()
                    && successors.clone().any(|it| !step.host.is_full(&it.id))
            }
        })
    }

    /// Rejects new pushes, and waits for those in progress.
    pub fn reject_pushes(&self) {
        self.tenants.reject_pushes();
    }

    /// Starts the last collection of the tenants whose home this still is. Pushes must have been rejected.
    ///
    /// Their series end if no generator will continue them. Returns how many these are. Ticks and calls must
    /// continue until [`is_settled`](Self::is_settled).
    pub fn stop(&self, is_permanent: bool, now: Instant) -> u64 {
        self.state.is_stopping.store(true, Ordering::Relaxed);
        let mut ended = 0;
        // Holding the instances during the loop would delay a deletion.
        let tenants: Vec<_> = self
            .tenants
            .largest_last()
            .into_iter()
            .map(|(id, _)| id)
            .collect();
        for tenant in tenants {
            let Some(instance) = self.tenants.get(&tenant) else {
                continue;
            };
            instance.waiting_spans().expire();
            let has_no_future = is_permanent || !instance.is_saved_at_stop();
            if has_no_future || self.tenants.state_dir.is_none() {
                instance.waiting_requests().flush();
            }
            self.with_tenant(&tenant, now, |step| {
                if instance.fallback().is_on() {
                    self.collect_fallback(&tenant, &instance, now);
                    ended += instance.fallback().end(&self.tenants);
                }
                // A full generator continues the series when it has room.
                let may_wait = step.order.iter().any(|id| step.host.is_full(id));
                let ends = has_no_future && step.other_first().is_none() && !may_wait;
                step.collect(Some(if ends {
                    Collection::End
                } else {
                    Collection::Regular
                }));
            });
            ended += self.with_entry(&tenant, |entry| entry.series.ended);
        }
        self.tenants.dependencies.metrics.log_totals();
        ended
    }

    /// Returns whether all last samples are in the spool, homes have confirmed all increments, and no generator
    /// needs the votes of this one.
    pub fn is_settled(&self, now: Instant) -> bool {
        if !self.state.outbox.is_empty() || self.count_tenants(now, |step| step.is_busy()) > 0 {
            return false;
        }
        // Announced before the check. Otherwise generators that stop together would wait for each other.
        self.state.voter.enter(Phase::Finished);
        !self.state.voter.is_needed()
    }

    /// Returns whether a destination with delta temporality lacks samples of a tenant whose home this is.
    pub fn has_pending_deltas(&self) -> bool {
        self.tenants.all().into_iter().any(|(_, instance)| {
            let writer = instance.collector.writer.as_ref();
            instance.is_home() && writer.is_some_and(|it| it.has_pending_deltas())
        })
    }

    fn try_with_tenant<T>(
        &self,
        tenant: &TenantId,
        now: Instant,
        run: impl FnOnce(&mut Step<'_>) -> T,
    ) -> Option<T> {
        self.try_with_entry(tenant, |entry| entry.step(self, tenant, now, run))
    }

    /// Busy tenants count, too. A stop has a deadline, so it cannot wait for their locks.
    fn count_tenants(&self, now: Instant, counts: impl Fn(&mut Step<'_>) -> bool) -> usize {
        let tenants = self.entries().into_iter();
        tenants
            .filter(|(tenant, _)| self.try_with_tenant(tenant, now, &counts).unwrap_or(true))
            .count()
    }
}
