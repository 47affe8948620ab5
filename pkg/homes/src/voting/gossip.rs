//! The input of [`Voting`](super::Voting): the nodes that gossip knows, and the status of the log.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::old_voting::PlannedLog;
use crate::view::{LogView, NodeId};

/// The fixed properties of a process.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Identity {
    /// Its id in the ring.
    pub id: NodeId,
    /// A number that increases with each start.
    pub incarnation: u64,
    /// See [`Voters`](crate::Voters). It is the incarnation, unless the process has restored its votes.
    pub memory: u64,
    /// Its availability zone, or empty.
    pub zone: String,
    /// Whether it is a generator.
    pub is_generator: bool,
}

/// The ring as a node sees it, and the node's own progress.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Gossip {
    /// The other distributors and generators.
    pub nodes: Vec<Sighting>,
    /// The nodes that an operator has declared dead, each with the last incarnation that this applies to.
    pub forgotten: BTreeMap<NodeId, u64>,
    /// The phase of this node.
    pub phase: Phase,
    /// Whether it stops for good.
    pub is_retiring: bool,
    /// Whether its clock is wrong, so that it holds its samples.
    pub has_wrong_clock: bool,
    /// The last epoch in which no home on this node needs the voters of earlier ones.
    pub proven_epoch: u64,
    /// The log that this node follows.
    pub log: LogStatus,
    /// The log that would follow the old voting, while an operator asks for the switch.
    pub switch_to: Option<PlannedLog>,
}

/// What a node knows about the log, from its replica or from gossip.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogStatus {
    /// The log; `None` if no node is known to have one.
    pub current: Option<LogView>,
    /// The number of logs that were given up before it.
    pub generation: u32,
    /// The generators that vote, sorted.
    pub voters: Vec<NodeId>,
    /// Whether a distributor votes too.
    pub has_witness: bool,
    /// The leader.
    pub leader: Option<NodeId>,
    /// Whether the voters that are not gone and still have their volumes are no majority.
    pub is_lost: bool,
    /// Whether this node stops, and the log can do without it.
    pub has_handed_over: bool,
}

/// Another node in the ring.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Sighting {
    /// Its properties, with the incarnation as its memory.
    pub node: Identity,
    /// Whether its gossip arrives.
    pub is_alive: bool,
    /// Whether it is about to stop.
    pub is_leaving: bool,
    /// Whether it runs 0.2.0, which has only the old voting.
    pub lacks_log: bool,
}

/// A phase in the life of a process.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Phase {
    /// It may not have found its cluster yet.
    #[default]
    Joining,
    /// It is part of the cluster.
    Running,
    /// It is about to stop.
    Leaving,
    /// It has written its last samples, and only votes for those of others.
    Finished,
}
