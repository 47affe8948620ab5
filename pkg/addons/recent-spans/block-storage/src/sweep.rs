//! The sweep: each tenant in object storage has one generator, its sweeper, that applies the retention to all its
//! blocks, because the generator that wrote one may be gone.
//!
//! A sweeper lists a tenant's objects only when some can have expired. Once a day it also has all indexes checked. It
//! keeps its schedule in memory, and starts with both for a tenant that it does not know. Two sweepers of a tenant
//! only repeat requests, so generators need not agree on the ring.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use model::{ClockState, TenantId};
use ring::Ring;
use telemetry::error_chain;
use tokio::time::sleep;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::BlockStorage;
use crate::health::{DELETE, LIST};
use crate::index_queue::Urgency;
use crate::jobs::background_job;
use crate::object_name::{BlockName, HOUR_MS, Window, hour_expiry_ms};

/// How often a sweeper looks for new tenants and due ones. Queries ignore expired blocks until then.
const SWEEP_INTERVAL: Duration = Duration::from_secs(900);

/// The interval after a failed sweep. It is short enough to keep a lasting failure on the attention list.
const RETRY_INTERVAL: Duration = Duration::from_secs(270);

/// The time before a cluster node's first sweep. Until it knows the other generators, it would sweep all tenants.
const JOIN_DELAY: Duration = Duration::from_secs(20);

/// The number of groups of tenants with a common sweeper. At most this many generators list the tenants.
const GROUPS: u64 = 16;

/// The age of a block at its upload that sweepers allow for, in milliseconds.
const UPLOAD_DELAY_MS: u64 = 600_000;

const DAY_MS: u64 = 24 * HOUR_MS;

const FAILURE: &str = "cannot delete expired spans from object storage; check storage.recent_spans";

/// The ids of the generators that share the sweep. If none is active, this one sweeps all tenants.
#[derive(Default)]
struct Generators {
    own: Arc<str>,
    active: Vec<Arc<str>>,
}

/// The tenants of a sweeper.
type Schedule = HashMap<TenantId, NextSweep>;

/// The time at which a tenant is listed again.
struct NextSweep {
    /// In milliseconds since 1970.
    due_ms: u64,
    /// The tenant is due at once if this changes.
    basis: Basis,
}

#[derive(PartialEq)]
struct Basis {
    day: u64,
    retention: Duration,
    is_flushed: bool,
}

impl Generators {
    fn of(ring: &Ring) -> Self {
        let placement = ring.view().placement();
        let active = placement.members().iter().filter(|it| it.owns_tokens());
        Self {
            own: Arc::clone(&ring.identity().id),
            active: active.map(|member| Arc::clone(&member.id)).collect(),
        }
    }

    /// Returns the groups of this generator by rendezvous hashing, each with the number of its current day.
    fn own_groups(&self, now_ms: u64) -> HashMap<u64, u64> {
        // The days of the groups start at different times, which spreads the daily checks.
        let days = (0..GROUPS).map(|group| (group, (now_ms + group * DAY_MS / GROUPS) / DAY_MS));
        let is_own = |(group, day): &(u64, u64)| {
            // With the day in the hash, a generator that cannot use the store does not keep its tenants.
            let rank = |id: &&Arc<str>| xxh3_64_with_seed(id.as_bytes(), day * GROUPS + group);
            let sweeper = self.active.iter().max_by_key(rank);
            sweeper.is_none_or(|id| *id == self.own)
        };
        days.filter(is_own).collect()
    }
}

impl BlockStorage {
    pub(crate) async fn sweep_periodically(self: &Arc<Self>, ring: Option<Ring>) {
        if ring.is_some() {
            sleep(JOIN_DELAY).await;
        }
        let mut schedule = Schedule::new();
        loop {
            while self.clock.state() != ClockState::Trusted {
                sleep(Duration::from_secs(1)).await;
            }
            let generators = ring.as_ref().map(Generators::of).unwrap_or_default();
            let is_complete = self.sweep(&generators, &mut schedule).await;
            sleep(if is_complete {
                SWEEP_INTERVAL
            } else {
                RETRY_INTERVAL
            })
            .await;
        }
    }

    /// Makes this generator expire a block that it has uploaded, if the tenant's sweeper may see it too late.
    pub(crate) fn remember_if_late(&self, tenant: &TenantId, block: &BlockName) {
        let now_ms = self.ago_ms(Duration::ZERO);
        let expiry_ms = block.expiry_ms(self.retention_for_expiry(tenant));
        if block.summary.last_end_ms + UPLOAD_DELAY_MS < now_ms && expiry_ms < now_ms + DAY_MS {
            self.late_uploads.lock().insert((tenant.clone(), expiry_ms));
        }
    }

    /// Deletes the expired objects of the tenants that are due. Returns whether nothing failed.
    async fn sweep(self: &Arc<Self>, generators: &Generators, schedule: &mut Schedule) -> bool {
        let now_ms = self.ago_ms(Duration::ZERO);
        if let Err(error) = self.update(schedule, &generators.own_groups(now_ms)).await {
            self.metrics.failures.inc();
            self.metrics.failing.failed(LIST, &error);
            tracing::warn!(error = %error_chain(&error), "{FAILURE}");
            return false;
        }
        let mut due: HashSet<_> = self
            .late_uploads
            .lock()
            .extract_if(|(_, expiry_ms)| *expiry_ms <= now_ms)
            .map(|(tenant, _)| tenant)
            .collect();
        let scheduled = schedule.iter().filter(|(_, next)| next.due_ms <= now_ms);
        due.extend(scheduled.map(|(tenant, _)| tenant.clone()));

        let expire =
            |storage: Arc<Self>, tenant| async move { storage.expire_tenant(&tenant).await };
        let (tenants, class) = (due.into_iter().collect(), background_job("expire-blocks"));
        let outputs = self.for_each_tenant(tenants, class, DELETE, FAILURE, expire);
        let mut is_complete = true;
        for (tenant, remaining) in outputs.await {
            let Some(remaining) = remaining.flatten() else {
                is_complete = false;
                match schedule.get_mut(&tenant) {
                    Some(next) => next.due_ms = 0,
                    None => drop(self.late_uploads.lock().insert((tenant, 0))),
                }
                continue;
            };
            if let Some(window) = remaining.without_index {
                self.index_queue.add(&tenant, window, Urgency::Required);
            }
            if let Some(next) = schedule.get_mut(&tenant) {
                // Blocks that arrive from now on can expire before the listed ones, such as with a shorter retention.
                let unseen_ms =
                    hour_expiry_ms(now_ms.saturating_sub(UPLOAD_DELAY_MS), next.basis.retention);
                next.due_ms = remaining.expiry_ms.min(unseen_ms);
            }
        }
        is_complete
    }

    /// Sets a schedule to the tenants of some groups that have objects.
    async fn update(
        &self,
        schedule: &mut Schedule,
        groups: &HashMap<u64, u64>,
    ) -> object_store::Result<()> {
        if groups.is_empty() {
            schedule.clear();
            return Ok(());
        }
        let directories = self.directories(&self.root).await?;
        let tenants = directories
            .iter()
            .filter_map(|directory| TenantId::from_directory(directory.filename()?));
        let (mut previous, mut has_checks) = (std::mem::take(schedule), false);
        for tenant in tenants {
            let Some(&day) = groups.get(&(xxh3_64(tenant.as_str().as_bytes()) % GROUPS)) else {
                continue;
            };
            let basis = Basis {
                day,
                retention: self.retention_for_expiry(&tenant),
                is_flushed: self.retention(&tenant).is_some(),
            };
            let next = previous.remove(&tenant).filter(|next| next.basis == basis);
            if next.is_none() {
                // A generator may have stopped before it indexed its last blocks.
                self.index_queue
                    .add(&tenant, Window::at(0), Urgency::Required);
                has_checks = true;
            }
            schedule.insert(tenant, next.unwrap_or(NextSweep { due_ms: 0, basis }));
        }
        if has_checks {
            self.index_queue.start_round();
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
