//! The input of [`Voting`](super::Voting): the nodes that gossip knows.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::roster::NodeId;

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
