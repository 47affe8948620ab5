//! What a node knows about the log.

use crate::gossip::LogIdentity;

/// The log as a node sees it. A node without a seat learns leader and voters from gossip.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Status {
    /// The log that the node follows.
    pub log: Option<LogIdentity>,
    /// The name of a leader that reaches a quorum.
    pub leader: Option<String>,
    /// Raft's term of the last known leader.
    pub term: u64,
    /// The voters and learners, sorted by name.
    pub seats: Vec<Seat>,
    /// Whether no leader can be elected again, because too many voters are forgotten or have lost their logs.
    pub is_lost: bool,
    /// The size of this node's entries, in bytes.
    pub log_bytes: usize,
    /// The reason for which this node cannot vote.
    pub failure: Option<String>,
}

/// A voter or learner.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Seat {
    /// The id of its node in the ring.
    pub name: String,
    /// Whether it votes.
    pub is_voter: bool,
    /// Whether it is a distributor.
    pub is_witness: bool,
    /// The number of entries that it has not flushed. Only the leader knows it.
    pub lag: Option<u64>,
}

impl Status {
    /// Returns the seats that vote. During a change, those are the old and the new voters.
    pub fn voters(&self) -> impl Iterator<Item = &Seat> {
        self.seats.iter().filter(|it| it.is_voter)
    }
}
