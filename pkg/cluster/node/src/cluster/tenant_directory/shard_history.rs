//! A sliding window of placements. It shows which generators may have tenants that they have not announced yet.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use model::TenantId;
use placement::{Member, Placement, Shard, ShardSettings};
use ring::MemberStatus;

use super::announcement::{DataKind, may_have};

/// How far the window reaches back from a member's last heartbeat, in spread times. The heartbeat, the announcement
/// and the member's own placement can each be late by one.
const WINDOW: u32 = 3;

/// The silence after which every member counts as dead, in spread times.
const SILENCE: u32 = 3;

/// The recent placements of this node.
#[derive(Clone, Debug)]
pub(super) struct ShardHistory {
    /// The time in which gossip reaches all nodes.
    spread_time: Duration,
    /// Oldest first, each with the last time at which it applied.
    placements: Vec<(Arc<Placement>, Instant)>,
    dead: HashMap<Arc<str>, DeadGenerator>,
}

/// A generator whose last announcement may never arrive.
#[derive(Clone, Debug)]
struct DeadGenerator {
    /// The placements by which it got its last spans.
    placements: Vec<Arc<Placement>>,
    /// The last time at which it counted as dead.
    until: Instant,
}

impl ShardHistory {
    pub(super) fn new(spread_time: Duration) -> Self {
        Self {
            spread_time,
            placements: Vec::new(),
            dead: HashMap::new(),
        }
    }

    /// Records the present placement and members. Call this after each change, and before a look-up.
    pub(super) fn observe(
        &mut self,
        placement: &Arc<Placement>,
        members: &[MemberStatus],
        now: Instant,
    ) {
        let spread_time = self.spread_time;
        if let Some((_, until)) = self.placements.last_mut() {
            *until = now;
        }
        if self
            .placements
            .last()
            .is_none_or(|(last, _)| !Arc::ptr_eq(last, placement))
        {
            self.placements.push((Arc::clone(placement), now));
        }
        let mut revived = None;
        for status in members
            .iter()
            .filter(|it| !it.member.is_alive && it.member.role.generates())
        {
            let id = &status.member.id;
            let mut placements = self
                .dead
                .remove(id)
                .map(|dead| dead.placements)
                .unwrap_or_default();
            for recent in self.window(status, now) {
                let member = recent.index_of(id).and_then(|index| recent.member(index));
                if member.is_some_and(|it| it.is_alive)
                    && !placements.iter().any(|it| Arc::ptr_eq(it, recent))
                {
                    placements.push(Arc::clone(recent));
                }
            }
            // This node has never seen it alive, so its last placement can only be reconstructed.
            if placements.is_empty() {
                placements.push(Arc::clone(
                    revived.get_or_insert_with(|| with_all_alive(placement)),
                ));
            }
            self.dead.insert(
                Arc::clone(id),
                DeadGenerator {
                    placements,
                    until: now,
                },
            );
        }
        // The announcement of a generator that returns needs time, too.
        self.dead
            .retain(|_, dead| now - dead.until <= WINDOW * spread_time);
        self.placements
            .retain(|(_, until)| now - *until <= (WINDOW + SILENCE) * spread_time);
    }

    /// Returns the time from which all nodes ask the generator `id` about a tenant that it announces now.
    pub(super) fn asked_from(
        &self,
        id: &str,
        tenant: &TenantId,
        settings: ShardSettings<'_>,
        now: Instant,
    ) -> Instant {
        // Every node has seen one of these placements, and still has it in its window.
        let is_expected = self
            .within(self.spread_time, now)
            .all(|placement| shard_ids(placement, tenant, settings).contains(id));
        if is_expected {
            now
        } else {
            now + self.spread_time
        }
    }

    /// Returns the ids of the members that have announced such data of a tenant, or may have got it since.
    pub(super) fn holders(
        &self,
        members: &[MemberStatus],
        tenant: &TenantId,
        settings: ShardSettings<'_>,
        kind: DataKind,
        now: Instant,
    ) -> HashSet<Arc<str>> {
        let mut shards = HashMap::new();
        let mut was_in_shard = |status: &MemberStatus| {
            let member = &status.member;
            let last = self.dead.get(&member.id).map(|dead| &dead.placements);
            self.window(status, now)
                .chain(last.into_iter().flatten())
                .any(|placement| {
                    let shard = shards.entry(Arc::as_ptr(placement));
                    shard
                        .or_insert_with(|| shard_ids(placement, tenant, settings))
                        .contains(&member.id)
                })
        };
        let holders = members.iter().filter(|status| {
            may_have(&status.announcement, kind, tenant)
                || kind != DataKind::Requests && was_in_shard(status)
        });
        holders
            .map(|status| Arc::clone(&status.member.id))
            .collect()
    }

    fn window(&self, status: &MemberStatus, now: Instant) -> impl Iterator<Item = &Arc<Placement>> {
        self.within(status.heartbeat_age + WINDOW * self.spread_time, now)
    }

    fn within(&self, age: Duration, now: Instant) -> impl Iterator<Item = &Arc<Placement>> {
        let recent = self
            .placements
            .iter()
            .filter(move |(_, until)| now - *until <= age);
        recent.map(|(placement, _)| placement)
    }
}

fn shard_ids(
    placement: &Arc<Placement>,
    tenant: &TenantId,
    settings: ShardSettings<'_>,
) -> HashSet<Arc<str>> {
    let shard = Shard::of(Arc::clone(placement), tenant, settings);
    let members = shard.members().filter_map(|index| placement.member(index));
    members.map(|member| Arc::clone(&member.id)).collect()
}

fn with_all_alive(placement: &Placement) -> Arc<Placement> {
    let members = placement.members().iter().map(|member| Member {
        is_alive: true,
        ..member.clone()
    });
    Arc::new(placement.with(members.collect()))
}

#[cfg(test)]
mod tests;
