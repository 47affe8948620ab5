//! The end of the old voting: a last, *closed* roster, which names a log instead of voters.
//!
//! It is chosen like any other, so the epoch before it has no quorum left, and any voter can finish an interrupted switch.
//! A cluster that has started on the log has a closed roster too. 0.2.0 adopts either, and then never has a quorum.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{Epoch, Roster};
use crate::view::{LogView, NodeId, Voters};
use crate::voting::{Status, Voting};

/// The voter of a closed roster. 0.2.0 drops unknown fields, but keeps this, and tells operators that it "gets no
/// answer from" it. It is stored, so the text must not change.
const LOG_AS_VOTER: &str =
    "the replicated log, which this cluster uses and version 0.2.0 cannot join (upgrade this node)";

/// A bit in the memory of that voter. `ring forget` only applies to memories that are times in the past.
const UNFORGETTABLE: u64 = 1 << 62;

/// A log that does not exist before the last roster is chosen.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct PlannedLog {
    /// The log.
    pub log: LogView,
    /// See [`LogStatus::generation`](crate::LogStatus::generation).
    pub generation: u32,
    /// Its encoded [`consensus::Founding`], with the first voters.
    pub founding: Vec<u8>,
}

impl Roster {
    pub(super) fn is_closed(&self) -> bool {
        self.log_key().is_some()
    }

    pub(super) fn log_key(&self) -> Option<u64> {
        self.current.voters.get(LOG_AS_VOTER).copied()
    }

    fn names(&self, log: LogView) -> bool {
        self.log_key() == Some(log.id.key | UNFORGETTABLE)
    }
}

impl Voting {
    /// Makes a new cluster with this generator start on the old voting. Call this before the first heartbeat.
    pub fn start_on_old_voting(&mut self) {
        self.status.wants_old_voting = true;
    }

    /// Returns the log that the old voters have chosen, until this node follows it. The owner must start it.
    pub fn chosen_log(&self) -> Option<&PlannedLog> {
        let (planned, status) = (
            self.stored.roster.as_ref()?.next_log.as_ref()?,
            &self.gossip.log,
        );
        let is_behind = status.generation < planned.generation && !self.old.has_followed_log;
        (status.voters.is_empty() || is_behind).then_some(planned)
    }

    /// Returns whether the old voting is in force, or would be in a cluster that is founded now.
    pub(crate) fn uses_old_voting(&self) -> bool {
        match &self.stored.roster {
            Some(roster) => !roster.is_closed(),
            None => {
                let mut generators = self.peers().chain([&self.status]);
                self.has_old_nodes() || generators.any(|it| it.wants_old_voting)
            }
        }
    }

    /// Returns the log and the voters while the roster decides them.
    pub(crate) fn old_voters(&self) -> Option<(Option<LogView>, Vec<NodeId>)> {
        let (log, epoch) = match self.chosen_log() {
            // Until the log reports its voters, a lack of them would end the quorum, and move all tenants.
            Some(chosen) => (
                Some(chosen.log),
                self.stored.roster.as_ref()?.earlier.last()?,
            ),
            None => (None, &self.open_roster()?.current),
        };
        Some((log, epoch.voters.keys().cloned().collect()))
    }

    /// Makes the roster name the present log. That drops the old epochs if the log of the switch is replaced, because
    /// their votes lack its commits.
    pub(crate) fn keep_old_voting_closed(&mut self) {
        self.old.has_followed_log |= self.log.is_some() && self.log == self.gossip.log.current;
        let roster = self.stored.roster.as_ref();
        if let Some(log) = self
            .log
            .filter(|log| !roster.is_some_and(|it| it.names(*log)))
        {
            self.adopt(Roster {
                origin: log.id.number,
                current: closing_epoch(log),
                ..Roster::default()
            });
        }
    }

    /// Returns whether a peer follows the same roster or log as this generator, or will with the next heartbeat.
    pub(crate) fn is_of_this_cluster(&self, peer: &Status) -> bool {
        let roster = self.stored.roster.as_ref();
        let mut nodes = self.gossip.nodes.iter();
        peer.roster.map(|(origin, _)| origin) == roster.map(|it| it.origin)
            && !(roster.is_some_and(Roster::is_closed)
                && nodes.any(|seen| seen.lacks_log && seen.node.id == peer.id))
    }

    /// Returns the roster to send to a node that has the roster `known`.
    pub(crate) fn roster_for(&self, known: Option<(u64, u64)>) -> Option<Roster> {
        let roster = self.stored.roster.as_ref();
        let mut roster = roster.filter(|_| known != self.roster_id())?.clone();
        if let Some(key) = roster.log_key() {
            let voters = &mut roster.current.voters;
            voters.retain(|id, _| id == LOG_AS_VOTER);
            // Of two clusters that meet, the one with more voters stays. 0.2.0 counts them in the roster.
            if known.is_some_and(|(origin, _)| origin != roster.origin) {
                let seats = 2..=self.voters.len();
                voters
                    .extend(seats.map(|seat| (format!("voter {seat} of the replicated log"), key)));
            }
        }
        Some(roster)
    }

    /// Returns the epochs that have votes on tenants.
    pub(crate) fn roster_for_tenants(&self) -> Option<Arc<Roster>> {
        let roster = self.stored.roster.as_ref()?;
        let (current, earlier) = match roster.is_closed() {
            true => self.log.and(roster.earlier.split_last())?,
            false => (&roster.current, &roster.earlier[..]),
        };
        let shared = self.view.roster.clone();
        let shared =
            shared.filter(|it| (it.origin, it.current.number) == (roster.origin, current.number));
        Some(shared.unwrap_or_else(|| {
            Arc::new(Roster {
                origin: roster.origin,
                current: current.clone(),
                earlier: earlier.to_vec(),
                witnesses: roster.witnesses.clone(),
                next_log: None,
            })
        }))
    }

    pub(super) fn open_roster(&self) -> Option<&Roster> {
        self.stored.roster.as_ref().filter(|it| !it.is_closed())
    }

    /// Returns the closed roster, if an operator asks for the switch and all nodes can follow.
    pub(super) fn last_roster(&self) -> Option<Roster> {
        let (roster, planned) = (self.open_roster()?, self.gossip.switch_to.as_ref()?);
        let may_switch = self.status.has_quorum
            && !self.has_old_nodes()
            && planned.log.id.number > roster.current.number;
        may_switch.then(|| Roster {
            next_log: Some(planned.clone()),
            ..roster.followed_by(closing_epoch(planned.log), Voters::new())
        })
    }

    fn has_old_nodes(&self) -> bool {
        self.gossip.nodes.iter().any(|seen| seen.lacks_log)
    }
}

fn closing_epoch(log: LogView) -> Epoch {
    Epoch {
        number: log.id.number,
        voters: [(LOG_AS_VOTER.to_owned(), log.id.key | UNFORGETTABLE)].into(),
        casting_vote: None,
    }
}
