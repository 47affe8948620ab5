//! The protobuf messages on disk and between nodes. They are our own, because openraft's types can change before 1.0.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::gossip::LogIdentity;
use crate::raft_types::{self as raft, EncodedProposal, LeaderId, Payload};
use crate::table::Answer;

/// A call to another node.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(crate) struct Request {
    #[prost(message, required, tag = "1")]
    pub(crate) log: LogIdentity,
    /// The Raft id of the recipient; 0 for proposals and pings, which any replica takes.
    #[prost(fixed64, tag = "2")]
    pub(crate) recipient: u64,
    #[prost(message, required, tag = "3")]
    pub(crate) vote: Vote,
    /// The entry before those of an append, or else the last entry of the sender.
    #[prost(message, optional, tag = "4")]
    pub(crate) position: Option<LogId>,
    #[prost(oneof = "Call", tags = "5, 6, 7, 8, 9, 10, 11, 12")]
    pub(crate) call: Option<Call>,
}

#[derive(Clone, PartialEq, Eq, prost::Oneof)]
pub(crate) enum Call {
    #[prost(message, tag = "5")]
    Append(Append),
    #[prost(message, tag = "6")]
    PreVote(()),
    #[prost(message, tag = "7")]
    Vote(Candidacy),
    #[prost(message, tag = "8")]
    Snapshot(Snapshot),
    /// Hands the leadership to this replica.
    #[prost(fixed64, tag = "9")]
    Transfer(u64),
    /// A proposal, which a follower relays to its leader.
    #[prost(bytes, tag = "10")]
    Propose(Bytes),
    /// A proposal that must not be relayed again.
    #[prost(bytes, tag = "11")]
    Relayed(Bytes),
    /// Asks whether the recipient is a leader that reaches a quorum.
    #[prost(message, tag = "12")]
    Ping(()),
}

/// The response to any call.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(crate) struct Response {
    #[prost(bool, tag = "1")]
    pub(crate) is_accepted: bool,
    /// The vote of the recipient. A rejected append without it has a conflict at `position`.
    #[prost(message, optional, tag = "2")]
    pub(crate) vote: Option<Vote>,
    #[prost(message, optional, tag = "3")]
    pub(crate) position: Option<LogId>,
    #[prost(message, repeated, tag = "4")]
    pub(crate) answers: Vec<Answer>,
    /// The name of the leader that has committed a proposal.
    #[prost(string, tag = "5")]
    pub(crate) leader: String,
    /// Whether that leader asks for fewer proposals.
    #[prost(bool, tag = "6")]
    pub(crate) is_short_of_cpu: bool,
}

#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(crate) struct Append {
    #[prost(message, repeated, tag = "1")]
    pub(crate) entries: Vec<Entry>,
    #[prost(message, optional, tag = "2")]
    pub(crate) committed: Option<LogId>,
}

#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(crate) struct Candidacy {
    /// The leader that hands over to this candidate.
    #[prost(message, optional, tag = "1")]
    pub(crate) invited_by: Option<Vote>,
}

/// The owner of a log file.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(crate) struct Identity {
    #[prost(message, optional, tag = "1")]
    pub(crate) log: Option<LogIdentity>,
    #[prost(fixed64, tag = "2")]
    pub(crate) replica: u64,
    /// The id of the node in the ring.
    #[prost(string, tag = "3")]
    pub(crate) name: String,
}

/// The voters and learners, and the entry that has set them. That of the first voters is the default.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(crate) struct Seats {
    #[prost(message, required, tag = "1")]
    pub(crate) entry: LogId,
    #[prost(message, required, tag = "2")]
    pub(crate) membership: Membership,
}

#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub(crate) struct Vote {
    #[prost(uint64, tag = "1")]
    pub(crate) term: u64,
    #[prost(fixed64, tag = "2")]
    pub(crate) leader: u64,
    #[prost(bool, tag = "3")]
    pub(crate) is_committed: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, prost::Message)]
pub(crate) struct LogId {
    #[prost(uint64, tag = "1")]
    pub(crate) term: u64,
    #[prost(fixed64, tag = "2")]
    pub(crate) leader: u64,
    #[prost(uint64, tag = "3")]
    pub(crate) index: u64,
}

/// An entry of the log. That of a new leader has neither a proposal nor a membership.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(crate) struct Entry {
    #[prost(message, required, tag = "1")]
    pub(crate) id: LogId,
    #[prost(bytes = "bytes", optional, tag = "2")]
    pub(crate) proposal: Option<Bytes>,
    #[prost(message, optional, tag = "3")]
    pub(crate) membership: Option<Membership>,
}

#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub(crate) struct Membership {
    /// One set, or two during a change (joint consensus).
    #[prost(message, repeated, tag = "1")]
    pub(crate) voters: Vec<Voters>,
    #[prost(btree_map = "fixed64, message", tag = "2")]
    pub(crate) peers: BTreeMap<u64, Peer>,
}

#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub(crate) struct Voters {
    #[prost(fixed64, repeated, tag = "1")]
    pub(crate) ids: Vec<u64>,
}

/// A voter or learner. The log has these facts, because gossip forgets absent nodes.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub(crate) struct Peer {
    #[prost(string, tag = "1")]
    pub(crate) name: String,
    #[prost(string, tag = "2")]
    pub(crate) zone: String,
    #[prost(bool, tag = "3")]
    pub(crate) is_witness: bool,
}

#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(crate) struct Snapshot {
    #[prost(message, optional, tag = "1")]
    pub(crate) applied: Option<LogId>,
    #[prost(message, optional, tag = "2")]
    pub(crate) membership_id: Option<LogId>,
    #[prost(message, required, tag = "3")]
    pub(crate) membership: Membership,
    #[prost(bytes = "bytes", tag = "4")]
    pub(crate) table: Bytes,
}

impl Membership {
    pub(crate) fn is_voter(&self, id: u64) -> bool {
        self.voters.iter().any(|it| it.ids.contains(&id))
    }
}

impl From<raft::Vote> for Vote {
    fn from(vote: raft::Vote) -> Self {
        Self {
            term: vote.leader_id.term,
            leader: vote.leader_id.node_id,
            is_committed: vote.committed,
        }
    }
}

impl From<Vote> for raft::Vote {
    fn from(vote: Vote) -> Self {
        Self {
            leader_id: LeaderId {
                term: vote.term,
                node_id: vote.leader,
            },
            committed: vote.is_committed,
        }
    }
}

impl From<raft::LogId> for LogId {
    fn from(id: raft::LogId) -> Self {
        Self {
            term: id.leader_id.term,
            leader: id.leader_id.node_id,
            index: id.index,
        }
    }
}

impl From<LogId> for raft::LogId {
    fn from(id: LogId) -> Self {
        Self::new(
            LeaderId {
                term: id.term,
                node_id: id.leader,
            },
            id.index,
        )
    }
}

impl From<raft::Entry> for Entry {
    fn from(entry: raft::Entry) -> Self {
        let (proposal, membership) = match entry.payload {
            Payload::Blank => (None, None),
            Payload::Normal(proposal) => (Some(proposal.0), None),
            Payload::Membership(membership) => (None, Some((&membership).into())),
        };
        Self {
            id: entry.log_id.into(),
            proposal,
            membership,
        }
    }
}

impl From<Entry> for raft::Entry {
    fn from(entry: Entry) -> Self {
        let payload = match (entry.proposal, entry.membership) {
            (Some(proposal), _) => Payload::Normal(EncodedProposal(proposal)),
            (None, Some(membership)) => Payload::Membership(membership.into()),
            (None, None) => Payload::Blank,
        };
        Self {
            log_id: entry.id.into(),
            payload,
        }
    }
}

impl From<&raft::Membership> for Membership {
    fn from(membership: &raft::Membership) -> Self {
        let sets = membership.get_joint_config().iter();
        Self {
            voters: sets
                .map(|set| Voters {
                    ids: set.iter().copied().collect(),
                })
                .collect(),
            peers: membership
                .nodes()
                .map(|(id, peer)| (*id, peer.clone()))
                .collect(),
        }
    }
}

impl From<Membership> for raft::Membership {
    fn from(membership: Membership) -> Self {
        let sets = || {
            membership
                .voters
                .iter()
                .map(|set| set.ids.iter().copied().collect())
                .collect()
        };
        // A voter without a name cannot be called, but must still count for the size of a quorum.
        Self::new(sets(), membership.peers).unwrap_or_else(|_| Self::new_with_defaults(sets(), []))
    }
}

impl From<raft::Snapshot> for Snapshot {
    fn from(snapshot: raft::Snapshot) -> Self {
        let stored = &snapshot.meta.last_membership;
        Self {
            applied: snapshot.meta.last_log_id.map(Into::into),
            membership_id: stored.log_id().map(Into::into),
            membership: stored.membership().into(),
            table: snapshot.snapshot,
        }
    }
}

impl From<Snapshot> for raft::Snapshot {
    fn from(snapshot: Snapshot) -> Self {
        let id = snapshot.membership_id.map(Into::into);
        let meta = raft::SnapshotMeta {
            last_log_id: snapshot.applied.map(Into::into),
            last_membership: raft::StoredMembership::new(id, snapshot.membership.into()),
        };
        Self {
            meta,
            snapshot: snapshot.table,
        }
    }
}

#[cfg(test)]
pub(crate) mod tests;
