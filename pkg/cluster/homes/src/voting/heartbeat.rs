//! Heartbeats, and the failure detector that their answers feed.

use std::collections::BTreeMap;
use std::ops::Not;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::Phase;
use super::agreement::{Acceptor, Motion};
use crate::limits::{
    CALL_TIMEOUT, CLOCK_LEAD_STEP_MS, HEARTBEAT_INTERVAL, MAX_CLOCK_LEAD_MS, MAX_PROPOSAL_TIME,
    SILENCE,
};
use crate::roster::{NodeId, Roster};
use crate::sample_bound::SampleBound;
use crate::view::Peer;

/// The incarnation and the serial number of a status.
pub(super) type StatusVersion = (u64, u64);

/// A call between two nodes, or its answer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Heartbeat {
    pub(super) status: Status,
    /// Whether the status lacks its lists, because the receiver has it already. So the size of a heartbeat without
    /// news does not depend on the number of generators.
    pub(super) is_brief: bool,
    /// The version of the receiver's status that the sender has.
    pub(super) seen: StatusVersion,
    pub(super) clock_ms: i64,
    /// The sender's roster, if the receiver may have another one.
    pub(super) roster: Option<Roster>,
    pub(super) motion: Option<Motion>,
    /// In the answer to a motion: the votes on the next roster.
    pub(super) acceptor: Option<Acceptor>,
}

/// The reason why a heartbeat has no answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    /// The text for operators.
    pub reason: String,
    /// Whether the connection was refused. Then there is no need to wait for further answers.
    pub is_refused: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Status {
    pub(super) id: NodeId,
    pub(super) incarnation: u64,
    /// Increases with each change of the other fields.
    pub(super) serial: u64,
    pub(super) memory: u64,
    pub(super) zone: String,
    pub(super) phase: Phase,
    /// The origin and the epoch of its roster.
    pub(super) roster: Option<(u64, u64)>,
    pub(super) is_sealed: bool,
    /// Whether it is a voter that may have lost votes on the next roster. Versions up to 0.3.0 neither set nor read it.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub(super) lacks_votes: bool,
    pub(super) has_quorum: bool,
    pub(super) proven_epoch: u64,
    /// Whether it stops for good, and so gives up its seat even without a successor.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub(super) is_retiring: bool,
    /// Set from 0.2.0 on. Without it, 0.2.0 would give each generator a seat.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub(super) limits_voters: bool,
    /// The ids and incarnations of the generators that answer it.
    pub(super) hears: Arc<BTreeMap<NodeId, u64>>,
    /// The ids of the generators in `hears` that also get its answers, sorted.
    pub(super) reaches: Arc<[NodeId]>,
    #[serde(default, skip_serializing_if = "SampleBound::is_empty")]
    pub(super) lost_marks: SampleBound,
}

/// The connection to another generator.
#[derive(Clone, Debug, Default)]
pub(super) struct Link {
    pub(super) status: Status,
    /// Whether that status says that it gets answers from this process.
    pub(super) is_mutual: bool,
    /// The version of this node's status that it has.
    pub(super) seen: StatusVersion,
    /// The time until which its last answer counts.
    pub(super) heard_until: Duration,
    pub(super) failure: Option<String>,
    /// Whether it gets no heartbeats now.
    pub(super) is_resting: bool,
    /// Since when it must not rest, until it answers a later heartbeat.
    pub(super) woken: Option<Duration>,
    /// The time of its last heartbeat to this node.
    pub(super) called: Duration,
    pub(super) send_at: Duration,
    /// News waits for the answer to the last heartbeat until this time. Otherwise an overload would feed itself.
    pub(super) busy_until: Duration,
    /// The start of the time in which neither this node nor its peers have reached it.
    pub(super) absent_since: Duration,
    /// The time from which it counts as cut off, if it stays alive in gossip and out of this node's reach.
    pub(super) cut_off_at: Option<Duration>,
    pub(super) clock_lead_ms: Option<i64>,
}

impl Heartbeat {
    /// Returns whether it asks for a vote. That must be on disk before the answer leaves.
    pub fn has_motion(&self) -> bool {
        self.motion.is_some()
    }

    /// Removes the vote from the answer to a motion.
    pub fn withhold_vote(&mut self) {
        self.acceptor = None;
    }

    /// Returns whether its sender runs 0.1.0. Such a node must get no answer, or it could change the roster.
    pub fn is_from_unsupported_release(&self) -> bool {
        // A node sends brief heartbeats only after an answer.
        !self.is_brief && !self.status.limits_voters
    }

    /// Returns the timeout of its call.
    pub fn timeout(&self) -> Duration {
        match self.motion {
            Some(_) => MAX_PROPOSAL_TIME,
            None => CALL_TIMEOUT,
        }
    }

    /// Returns whether it may change the roster or the votes on the next one.
    pub(super) fn concerns_roster(&self) -> bool {
        self.roster.is_some() || self.motion.is_some() || self.acceptor.is_some()
    }
}

impl Status {
    pub(super) fn version(&self) -> StatusVersion {
        (self.incarnation, self.serial)
    }

    /// Returns whether it gets answers from this process. Its list can still name the previous one.
    pub(super) fn hears(&self, other: &Self) -> bool {
        self.hears.get(&other.id) == Some(&other.incarnation)
    }

    pub(super) fn reaches(&self, id: &str) -> bool {
        let found = self
            .reaches
            .binary_search_by(|other| other.as_str().cmp(id));
        found.is_ok()
    }

    pub(super) fn without_lists(&self) -> Self {
        Self {
            id: self.id.clone(),
            zone: self.zone.clone(),
            limits_voters: false,
            hears: Arc::default(),
            reaches: Arc::default(),
            lost_marks: SampleBound::default(),
            ..*self
        }
    }

    pub(super) fn as_peer(&self) -> Peer {
        Peer {
            incarnation: self.incarnation,
            memory: self.memory,
            zone: self.zone.clone(),
            has_quorum: self.has_quorum,
            is_leaving: self.phase >= Phase::Leaving,
            is_retiring: self.is_retiring,
            lost_marks: self.lost_marks.clone(),
        }
    }
}

impl Link {
    pub(super) fn new(now: Duration) -> Self {
        Self {
            heard_until: now,
            absent_since: now,
            ..Self::default()
        }
    }

    /// Returns whether calls work in both directions.
    pub(super) fn is_peer(&self, now: Duration) -> bool {
        self.is_mutual && now < self.heard_until
    }

    pub(super) fn is_due(&self, now: Duration) -> bool {
        !self.is_resting && now >= self.send_at.max(self.busy_until)
    }

    pub(super) fn wake(&mut self, now: Duration) {
        (self.is_resting, self.woken) = (false, Some(now));
    }

    /// Takes the status and the clock from a call or an answer. `own` is the status of this node.
    pub(super) fn read(&mut self, heartbeat: &Heartbeat, own: &Status, now_ms: i64) {
        let status = &heartbeat.status;
        let is_newer =
            status.incarnation != self.status.incarnation || status.serial > self.status.serial;
        if is_newer && !heartbeat.is_brief {
            (self.status, self.is_mutual) = (status.clone(), status.hears(own));
        }
        // A late message shows too small a lead, so the estimate falls only slowly.
        let earlier_ms = self.clock_lead_ms.unwrap_or(0);
        let lead_ms = (heartbeat.clock_ms.saturating_sub(now_ms))
            .max(earlier_ms.saturating_sub_unsigned(CLOCK_LEAD_STEP_MS / 10));
        self.clock_lead_ms = Some(if lead_ms <= MAX_CLOCK_LEAD_MS {
            lead_ms
        } else {
            0
        });
    }

    pub(super) fn record(
        &mut self,
        result: Result<&Heartbeat, &Failure>,
        sent: Duration,
        own: &Status,
        now_ms: i64,
    ) {
        // The result of an earlier heartbeat does not end the wait for the last one.
        if sent + HEARTBEAT_INTERVAL >= self.busy_until {
            self.busy_until = Duration::ZERO;
        }
        // Counted from the call, because its answer may have waited while this process was frozen.
        let heard_until = sent + SILENCE;
        // Calls overlap, and a later one has been answered already.
        if heard_until < self.heard_until {
            return;
        }
        match result {
            Ok(answer) => {
                (self.heard_until, self.failure, self.seen) = (heard_until, None, answer.seen);
                self.woken.take_if(|woken| *woken < sent);
                self.read(answer, own, now_ms);
            }
            Err(failure) => {
                self.failure = Some(failure.reason.clone());
                if failure.is_refused {
                    self.heard_until = self.heard_until.min(sent);
                }
            }
        }
    }
}
