//! What tenants ask about the roster: quorums, and proofs that a state is the newest.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::Roster;
use crate::earlier_versions::lacks_epoch;
use crate::view::{Awaited, NodeId, View, Voters};

impl View {
    /// Returns the number of the last epoch with votes; 0 without a roster.
    pub(crate) fn old_epoch(&self) -> u64 {
        let roster = self.roster.as_ref();
        roster.map_or(0, |roster| roster.current.number)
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
