//! A generator's view of the cluster: what [`Voting`](crate::Voting) tells the state machines of its tenants.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::old_voting::{Roster, SampleBound};

/// The id of a node in the ring.
pub type NodeId = String;

/// Nodes with their *memory*: a number that changes when a node has lost its votes, as in a crash.
pub type Voters = BTreeMap<NodeId, u64>;

/// The cluster as one generator sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct View {
    /// The id of this generator.
    pub id: NodeId,
    /// This generator, as its peers see it.
    pub own: Peer,
    /// The other generators that answer this one, and get its answers.
    pub peers: BTreeMap<NodeId, Peer>,
    /// The generators that are out of reach for so short a time that they may only pause or restart.
    pub awaited: Awaited,
    /// The log that decides on tenants; `None` until one is known, and under the old voting.
    pub log: Option<LogView>,
    /// The generators that vote, sorted.
    pub voters: Vec<NodeId>,
    /// The roster of the old voting. In the log that follows it, this has the epochs before the switch.
    pub roster: Option<Arc<Roster>>,
    /// Whether this generator has voted for the next roster. Then it no longer votes in the present epoch.
    pub is_sealed: bool,
    /// Whether the generators that are missing in `peers` have had the time to answer.
    pub is_settled: bool,
    /// Whether a voter, or a generator in the ring, is missing in `peers`.
    pub misses_a_generator: bool,
    /// The time of the fastest clock when this process entered the log or the epoch. No earlier one has a later sample.
    pub horizon_ms: i64,
}

/// A replicated log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct LogView {
    /// Its id.
    pub id: LogId,
    /// The time that no sample of an earlier log exceeds; 0 in the first log of a cluster.
    pub horizon_ms: i64,
}

/// The id of a log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct LogId {
    /// The time of its start by the fastest clock, in milliseconds. States name their log by it.
    pub number: u64,
    /// The number by which commands name it.
    pub key: u64,
}

/// A set of generators that are out of reach.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Awaited {
    /// These.
    Only(BTreeSet<NodeId>),
    /// All but these. A new process does not know which generators have stopped with the previous one.
    AllBut(BTreeSet<NodeId>),
}

/// A generator that is within reach.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Peer {
    /// A number that increases with each start.
    pub incarnation: u64,
    /// See [`Voters`].
    pub memory: u64,
    /// Its availability zone, or empty.
    pub zone: String,
    /// Whether it reaches a quorum.
    pub has_quorum: bool,
    /// Whether it is about to stop.
    pub is_leaving: bool,
    /// Whether that stop is for good.
    pub is_retiring: bool,
    /// The bound for the marks that it has lost in crashes.
    pub lost_marks: SampleBound,
}

impl Default for Awaited {
    fn default() -> Self {
        Self::Only(BTreeSet::new())
    }
}

impl View {
    /// Returns the number of the log, or of the old voting's epoch; 0 without either.
    pub fn epoch(&self) -> u64 {
        self.log.map_or(self.old_epoch(), |log| log.id.number)
    }

    /// Returns whether a generator, which may be this one, is within reach and could write samples.
    pub fn is_usable(&self, id: &str) -> bool {
        self.generator(id)
            .is_some_and(|generator| generator.has_quorum)
    }

    pub(crate) fn generator(&self, id: &str) -> Option<&Peer> {
        self.peers.get(id).or((id == self.id).then_some(&self.own))
    }

    /// Returns whether a generator is out of reach, but may return soon.
    pub(crate) fn awaits(&self, id: &str) -> bool {
        self.generator(id).is_none()
            && match &self.awaited {
                Awaited::Only(ids) => ids.contains(id),
                Awaited::AllBut(ids) => !ids.contains(id),
            }
    }

    /// Returns whether a generator is awaited, or is within reach without a quorum, as at the end of a pause.
    pub(crate) fn may_work_again(&self, id: &str) -> bool {
        self.awaits(id) || self.generator(id).is_some_and(|it| !it.has_quorum)
    }
}
