//! A generator's view of the cluster: what [`Voting`](crate::Voting) tells the state machines of its tenants.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::earlier_versions::lacks_epoch;
use crate::roster::{NodeId, Roster, Voters};
use crate::sample_bound::SampleBound;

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
    /// `None` until a new cluster has chosen its voters.
    pub roster: Option<Arc<Roster>>,
    /// Whether this generator has voted for the next roster. Then it no longer votes in the present epoch.
    pub is_sealed: bool,
    /// Whether the generators that are missing in `peers` have had the time to answer.
    pub is_settled: bool,
    /// Whether a voter, or a generator in the ring, is missing in `peers`.
    pub misses_a_generator: bool,
    /// The time of the fastest clock when the epoch began. No earlier epoch has a later sample.
    pub horizon_ms: i64,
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
    /// Returns the number of the epoch; 0 without a roster.
    pub fn epoch(&self) -> u64 {
        let roster = self.roster.as_ref();
        roster.map_or(0, |roster| roster.current.number)
    }

    /// Returns whether a generator, which may be this one, is within reach and could write samples.
    pub fn is_usable(&self, id: &str) -> bool {
        self.generator(id)
            .is_some_and(|generator| generator.has_quorum)
    }

    fn generator(&self, id: &str) -> Option<&Peer> {
        self.peers.get(id).or((id == self.id).then_some(&self.own))
    }

    /// Returns a time after which these nodes have the mark of every sample.
    pub(crate) fn covered_after_ms(&self, nodes: &Voters) -> Option<i64> {
        let roster = self.roster.as_ref()?;
        let lost = |id: &str| Some(&self.generator(id)?.lost_marks);
        // A generator that has crashed later than the others has a higher bound, which may not be needed.
        let bounds = nodes.keys().filter_map(|id| Some(lost(id)?.until_ms));
        let covered = bounds.chain([0]).filter_map(|until_ms| {
            let knows = |id: &str, memory| {
                nodes.get(id) == Some(&memory)
                    || lost(id).is_some_and(|lost| {
                        lost.until_ms <= until_ms && lost.memories.contains(&memory)
                    })
            };
            Some(roster.covered_after_ms(knows)?.max(until_ms))
        });
        covered.min()
    }

    /// Returns whether this generator votes on requests of an epoch.
    pub(crate) fn votes_in(&self, epoch: u64) -> bool {
        let current = self.roster.as_ref().map(|roster| roster.current.number);
        current == Some(epoch) && !self.is_sealed
    }

    /// Returns whether these nodes are a quorum.
    pub(crate) fn is_quorum(&self, nodes: &Voters) -> bool {
        let has = |id: &str, memory| nodes.get(id) == Some(&memory);
        self.roster
            .as_ref()
            .is_some_and(|roster| roster.current.is_quorum(has))
    }

    /// Returns the generators that have voted since an epoch; `None` without a roster.
    pub(crate) fn voters_since(&self, epoch: u64) -> Option<BTreeSet<NodeId>> {
        let roster = self.roster.as_ref()?;
        Some(roster.voters_since(epoch).cloned().collect())
    }

    /// Returns whether these nodes know of every write since an epoch.
    pub(crate) fn is_covered_since(&self, epoch: u64, nodes: &Voters) -> bool {
        self.is_covered_by(epoch, |id, memory| nodes.get(id) == Some(&memory))
    }

    /// Returns whether it has a quorum, but the generators within reach may not know of every write since an epoch.
    pub(crate) fn has_doubt_since(&self, epoch: u64) -> bool {
        self.own.has_quorum
            && epoch != self.epoch()
            && !self.is_covered_by(epoch, |id, memory| self.reaches(id, memory))
    }

    /// Returns whether there is no doubt since an epoch, or will be none if the awaited generators return with their
    /// votes. That is false after a crash of the majority.
    pub(crate) fn expects_proof_since(&self, epoch: u64) -> bool {
        self.is_covered_by(epoch, |id, memory| {
            self.reaches(id, memory) || self.awaits(id)
        })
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

    /// Returns whether a home may have crashed since an epoch, and an awaited generator may have its copy.
    /// Generators that have `answered` the claim are not awaited. Otherwise a rolling restart would prolong the wait.
    pub(crate) fn awaits_copy_of(&self, home: &str, epoch: u64, answered: &Voters) -> bool {
        // The numbers of memories and epochs are the times at which they began.
        let has_crashed = self.generator(home).is_some_and(|it| it.memory > epoch);
        has_crashed
            && !lacks_epoch(epoch)
            && match &self.awaited {
                Awaited::Only(ids) => ids
                    .iter()
                    .any(|id| self.awaits(id) && !answered.contains_key(id)),
                Awaited::AllBut(_) => self.misses_a_generator,
            }
    }

    /// Returns the number of the epoch before the present one, or of that if there is none.
    pub(crate) fn previous_epoch(&self) -> u64 {
        let previous = self.roster.as_ref().and_then(|it| it.earlier.last());
        previous.map_or(self.epoch(), |epoch| epoch.number)
    }

    fn reaches(&self, id: &str, memory: u64) -> bool {
        self.generator(id).is_some_and(|it| it.memory == memory)
    }

    fn is_covered_by(&self, epoch: u64, knows: impl Fn(&str, u64) -> bool) -> bool {
        let covers = |roster: &Arc<Roster>| roster.is_covered_since(epoch, knows);
        lacks_epoch(epoch) || self.roster.as_ref().is_some_and(covers)
    }

    /// Returns whether an epoch is so old that voters may have deleted their votes of it.
    pub(crate) fn has_dropped(&self, epoch: u64) -> bool {
        self.roster
            .as_ref()
            .is_some_and(|roster| roster.has_dropped(epoch))
    }
}
