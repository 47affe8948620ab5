//! What nodes tell each other about the log outside of Raft.

use std::cmp::Reverse;

use crate::wire::{Membership, Seats};

/// A node of the cluster, as gossip shows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// Its id in the ring.
    pub name: String,
    /// Its availability zone, or empty.
    pub zone: String,
    /// Its role.
    pub role: Role,
    /// Its state in the ring.
    pub standing: Standing,
    /// The last result of its [`Log::announcement`](crate::Log::announcement).
    pub announcement: Announcement,
}

/// The part that a node can play.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// A generator, with its log on disk.
    Generator,
    /// A distributor, with its log in memory. It votes only to make the number of voters odd.
    Witness,
}

/// How far the cluster can rely on a node, best first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Standing {
    /// It runs.
    Present,
    /// It runs, but is about to stop.
    Leaving,
    /// It has stopped or does not answer, and may return.
    Absent,
    /// It is prepared for a downscale, or forgotten. Unless it runs, its announcement must be the default.
    Gone,
}

/// What a node gossips about its replica.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Announcement {
    /// The log that it follows.
    #[prost(message, optional, tag = "1")]
    pub log: Option<LogIdentity>,
    /// Its Raft id, while its file is open. Each empty file gets a new one, because it has forgotten earlier votes.
    #[prost(fixed64, optional, tag = "2")]
    pub replica: Option<u64>,
    /// Its term, while it is a leader that reaches a quorum.
    #[prost(uint64, optional, tag = "3")]
    pub(crate) leader_term: Option<u64>,
    #[prost(message, optional, tag = "4")]
    pub(crate) seats: Option<Seats>,
}

/// A new log and its first voters.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub struct Founding {
    /// The id of the log.
    #[prost(message, required, tag = "1")]
    pub log: LogIdentity,
    #[prost(message, required, tag = "2")]
    pub(crate) membership: Membership,
}

/// The id of a log. Terms and versions can only be compared within one log.
#[derive(Clone, Copy, PartialEq, Eq, Hash, prost::Message)]
pub struct LogIdentity {
    /// The number of logs that were given up before this one.
    #[prost(uint32, tag = "1")]
    pub generation: u32,
    /// The time of its start, in milliseconds since the Unix epoch.
    #[prost(int64, tag = "2")]
    pub founded_ms: i64,
    /// A random number. A log inherits its upper half from the one that it replaces.
    #[prost(fixed64, tag = "3")]
    pub nonce: u64,
}

impl Founding {
    /// Returns the names of the first voters.
    pub fn voters(&self) -> impl Iterator<Item = &str> {
        self.membership.peers.values().map(|it| it.name.as_str())
    }
}

impl LogIdentity {
    /// Returns a short form of the id, which has no order.
    pub fn number(self) -> u64 {
        (1 << 62) + self.nonce % (1 << 62)
    }

    /// Returns the number that it shares with its predecessors and successors.
    pub(crate) fn lineage(self) -> u64 {
        self.nonce >> 32
    }

    /// Returns whether the other log was given up for this one, or for a predecessor of it.
    pub(crate) fn replaces(self, other: Self) -> bool {
        self.lineage() == other.lineage() && self.generation > other.generation
    }

    /// Returns a key that is highest for the oldest log of the last generation.
    pub(crate) fn rank(self) -> (u32, Reverse<i64>, u64) {
        (self.generation, Reverse(self.founded_ms), self.nonce)
    }
}
