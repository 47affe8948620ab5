//! A node's view of the cluster's Raft log, as it gossips it for operators.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The protocol by which a generator agrees with the others on the homes of tenants.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Agreement {
    /// The voting of 0.2.0.
    OldVoting,
    /// The old voting has ended, and the log has had no leader yet.
    Switching,
    /// The Raft log.
    Log,
    /// The node is no generator, or has not found its cluster yet.
    #[serde(other)]
    Unknown,
}

/// The status of a node's replica of the log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LogReport {
    /// Raft's term, while this node is a leader that reaches a quorum.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub leader_term: Option<u64>,
    /// The number of entries that each voter or learner has not flushed. Only the leader knows it.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub lag: BTreeMap<String, u64>,
    /// The reason for which the replica does not run.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failure: Option<String>,
}

impl LogReport {
    pub(crate) fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}
