//! Drives the replicated log: shows it the ring, starts it when [`Voting`] says so, and reports its status.

use std::collections::BTreeSet;

use consensus::{Announcement, Log, LogIdentity, Member, Role, Standing};
use homes::{LogId, LogStatus, LogView, NodeId, View, Voting};
use placement::{LogReport, MemberState};

use super::{Observation, Voter};

impl Voter {
    /// Returns the handle of the log; `None` in a querier.
    pub fn log(&self) -> Option<&Log> {
        self.0.log.as_ref()
    }

    /// Returns whether the log decides on tenants. A distributor takes any log that it follows for that.
    pub fn is_on_log(&self) -> bool {
        match self.is_generator() {
            true => self.view().log.is_some(),
            false => self.log().is_some_and(|log| log.status().log.is_some()),
        }
    }

    /// Returns what this node must gossip about its replica.
    pub fn announcement(&self) -> Announcement {
        self.log().map(Log::announcement).unwrap_or_default()
    }

    /// Returns the sorted ids of all voters if this node is one of them, and otherwise none.
    pub fn voters(&self) -> Vec<NodeId> {
        let view = self.view();
        let voters: BTreeSet<_> = match self.log().filter(|_| self.is_on_log()) {
            Some(log) => log.status().voters().map(|it| it.name.clone()).collect(),
            None => view.voters.iter().cloned().collect(),
        };
        if !voters.contains(&view.id) {
            return Vec::new();
        }
        voters.into_iter().collect()
    }

    /// Returns the status of this node's replica for operators.
    pub fn log_report(&self) -> LogReport {
        let status = self.log().map(Log::status).unwrap_or_default();
        let leads = self.is_on_log() && status.leader.as_ref() == Some(&self.view().id);
        let seats = status.seats.iter().filter(|_| leads);
        LogReport {
            leader_term: leads.then_some(status.term),
            lag: seats
                .filter_map(|it| Some((it.name.clone(), it.lag?)))
                .collect(),
            failure: status.failure.clone(),
        }
    }

    /// Returns whether the others still need this node, which is about to stop. Ticks must continue meanwhile.
    pub fn is_needed(&self) -> bool {
        match self.is_generator() {
            true => self.0.voting.lock().is_needed(),
            false => self.log().is_some_and(|log| !log.has_handed_over()),
        }
    }

    pub(super) fn is_generator(&self) -> bool {
        self.0.files.is_some()
    }

    pub(super) fn show_members(&self, observation: &Observation, view: &View) {
        if let Some(log) = self.log() {
            log.set_members(members(observation, view).into());
        }
    }

    /// Returns the input for [`Voting`]. `view` is the one from which the log has its members.
    pub(super) fn log_status(&self, view: &View) -> LogStatus {
        let Some(log) = self.log() else {
            return LogStatus::default();
        };
        let status = log.status();
        // While a generator with a new volume replaces its former self, it has two seats.
        let generators = status.voters().filter(|it| !it.is_witness);
        let generators: BTreeSet<_> = generators.map(|it| &it.name).collect();
        LogStatus {
            current: status.log.map(log_view),
            generation: status.log.map_or(0, |it| it.generation),
            voters: generators.into_iter().cloned().collect(),
            has_witness: status.voters().any(|it| it.is_witness),
            leader: status.leader.clone(),
            is_lost: status.is_lost,
            has_handed_over: view.own.is_leaving && log.has_handed_over(),
        }
    }

    pub(super) fn start_log_if_needed(&self, voting: &mut Voting) {
        let Some(log) = self.log() else { return };
        let Some(generation) = voting.take_need_for_log() else {
            return;
        };
        // With another generation, gossip has just brought a log, which this one would replace.
        let planned = log.plan(voting.new_log_ms());
        let Some(founding) = planned.filter(|it| it.log.generation == generation) else {
            return;
        };
        if generation > 0 {
            tracing::error!(
                "most voters are forgotten or have lost their volumes, so this generator starts a new log; all \
                 counters restart at 0"
            );
        }
        log.adopt(&founding);
    }
}

pub(super) fn log_view(log: LogIdentity) -> LogView {
    LogView {
        id: LogId {
            number: log.founded_ms.unsigned_abs(),
            key: log.number(),
        },
        horizon_ms: if log.generation == 0 {
            0
        } else {
            log.founded_ms
        },
    }
}

/// Returns the nodes that can have a replica, and those that an operator has declared dead.
fn members(observation: &Observation, view: &View) -> Vec<Member> {
    let listed = observation.members.iter().filter_map(|member| {
        let role = match member.role {
            placement::Role::Distributor => Role::Witness,
            role => role.generates().then_some(Role::Generator)?,
        };
        // Heartbeats are faster than gossip, and only they tell of a stop for good.
        let own = (*member.id == view.id).then_some(&view.own);
        let standing = match view.peers.get(&*member.id).or(own) {
            Some(peer) if peer.is_retiring => Standing::Gone,
            Some(peer) if peer.is_leaving => Standing::Leaving,
            None if !member.is_alive => Standing::Absent,
            _ if member.state == MemberState::Leaving => Standing::Leaving,
            _ => Standing::Present,
        };
        // Nobody follows the log of a dead node, so it must not keep the others from starting their first one.
        if standing == Standing::Absent && view.epoch() == 0 {
            return None;
        }
        Some(Member {
            name: member.id.to_string(),
            zone: member.zone.to_string(),
            role,
            standing,
            announcement: observation.announcements.get(&*member.id)?.clone(),
        })
    });
    let is_dead = |id: &&NodeId| {
        !view.peers.contains_key(*id) && observation.members.iter().all(|it| *it.id != ***id)
    };
    let forgotten = observation
        .forgotten
        .keys()
        .filter(is_dead)
        .map(|id| Member {
            name: id.clone(),
            zone: String::new(),
            role: Role::Generator,
            standing: Standing::Gone,
            announcement: Announcement::default(),
        });
    listed.chain(forgotten).collect()
}
