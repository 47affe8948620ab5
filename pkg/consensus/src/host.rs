//! What a node needs from its process: gossip, calls, a file, and an async runtime.

use std::cmp::Reverse;
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use openraft::AsyncRuntime;

use crate::file::LogFile;

/// The I/O of a node.
pub trait Host: Send + Sync + 'static {
    /// The source of tasks, monotonic time and randomness.
    type Runtime: AsyncRuntime;

    /// Returns the nodes that gossip knows, including this one.
    fn members(&self) -> Arc<[Member]>;

    /// Passes a request to [`Node::answer`](crate::Node::answer) of a node. The caller has the timeout.
    fn call(&self, to: &str, request: Bytes) -> impl Future<Output = io::Result<Bytes>> + Send;

    /// Opens the file of the log, or creates it and flushes its directory. It may block.
    fn open_file(&self) -> io::Result<Box<dyn LogFile>>;

    /// Runs work that waits for the disk.
    fn run_blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> impl Future<Output = io::Result<T>> + Send {
        Self::Runtime::spawn_blocking(work)
    }
}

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
    /// The last result of its [`Node::announcement`](crate::Node::announcement).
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
    /// It is prepared for a downscale, or forgotten.
    Gone,
}

/// What a node gossips about its replica.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Announcement {
    /// The log that it follows.
    #[prost(message, optional, tag = "1")]
    pub log: Option<LogIdentity>,
    /// Its Raft id, while its log is open. Each empty log gets a new one, because it has forgotten earlier votes.
    #[prost(fixed64, optional, tag = "2")]
    pub replica: Option<u64>,
    /// Whether its replica lists it as a voter.
    #[prost(bool, tag = "3")]
    pub is_voter: bool,
    /// Whether it is a leader that reaches a quorum.
    #[prost(bool, tag = "4")]
    pub is_leader: bool,
}

/// The id of a log. Terms and versions can only be compared within one log.
#[derive(Clone, Copy, PartialEq, Eq, Hash, prost::Message)]
pub struct LogIdentity {
    /// The number of logs that operators have given up before this one.
    #[prost(uint32, tag = "1")]
    pub generation: u32,
    /// The time of its start, in milliseconds since the Unix epoch.
    #[prost(int64, tag = "2")]
    pub founded_ms: i64,
    /// A random number, for logs that start at the same time.
    #[prost(fixed64, tag = "3")]
    pub nonce: u64,
}

impl LogIdentity {
    /// Returns a key that is highest for the log that stays if several meet: the oldest of the last generation.
    pub(crate) fn rank(self) -> (u32, Reverse<i64>, u64) {
        (self.generation, Reverse(self.founded_ms), self.nonce)
    }
}
