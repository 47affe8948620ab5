//! The roster: the generators that vote, now and in recent epochs, and the quorums among them.

use std::cmp::Ordering;
use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::limits::MAX_EPOCHS;

/// How much later than the number of an epoch the samples of earlier ones can be, in milliseconds. Clocks differ, and
/// the choice of an epoch takes time.
const EPOCH_OVERLAP_MS: i64 = 5 * 60_000;

/// The id of a node in the ring.
pub type NodeId = String;

/// Nodes with their *memory*: a number that changes when a node has lost its votes, as in a crash.
pub type Voters = BTreeMap<NodeId, u64>;

/// The voters between two changes of the roster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Epoch {
    /// Increases with each change. It is at least the time in milliseconds, so other rosters have other numbers.
    pub number: u64,
    /// The generators that vote.
    pub voters: Voters,
    /// The voter whose half is a quorum. Only epochs that the third 0.1.0 has stored have one.
    pub casting_vote: Option<NodeId>,
}

/// The voters of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Roster {
    /// The number of the first epoch. Generators that started apart have rosters of different origins.
    pub origin: u64,
    /// The present epoch.
    pub current: Epoch,
    /// The epochs before it, oldest first.
    pub earlier: Vec<Epoch>,
    /// The distributors that decide which half of the voters can choose the next roster.
    pub witnesses: Voters,
}

impl Epoch {
    /// Returns whether the voters for which `counts` holds can elect a home and confirm its samples.
    pub(crate) fn is_quorum(&self, counts: impl Fn(&str, u64) -> bool) -> bool {
        let casts = |(id, memory): (&NodeId, &u64)| {
            self.casting_vote.as_ref() == Some(id) && counts(id, *memory)
        };
        match compare_with_half(&self.voters, &counts) {
            Ordering::Greater => true,
            Ordering::Equal => self.voters.iter().any(casts),
            Ordering::Less => false,
        }
    }
}

impl Roster {
    /// Returns the roster that follows this one.
    #[must_use]
    pub fn followed_by(&self, current: Epoch, witnesses: Voters) -> Self {
        let expired = usize::from(self.earlier.len() >= MAX_EPOCHS);
        Self {
            origin: self.origin,
            earlier: self.epochs().skip(expired).cloned().collect(),
            current,
            witnesses,
        }
    }

    fn epochs(&self) -> impl DoubleEndedIterator<Item = &Epoch> {
        self.earlier.iter().chain([&self.current])
    }

    /// Returns whether an epoch is older than all that the roster has.
    pub(crate) fn has_dropped(&self, number: u64) -> bool {
        number < self.earlier.first().unwrap_or(&self.current).number
    }

    /// Returns the generators that have voted since an epoch, some of them repeatedly.
    pub(crate) fn voters_since(&self, number: u64) -> impl Iterator<Item = &NodeId> {
        let epochs = self.epochs().filter(move |epoch| epoch.number >= number);
        epochs.flat_map(|epoch| epoch.voters.keys())
    }

    /// Returns whether each quorum since an epoch has a voter for which `knows` holds. Then these voters know of
    /// every write since.
    pub(crate) fn is_covered_since(&self, number: u64, knows: impl Fn(&str, u64) -> bool) -> bool {
        let epochs = self.epochs().skip_while(|epoch| epoch.number != number);
        let mut epochs = epochs.peekable();
        let is_missing = |id: &str, memory| !knows(id, memory);
        // The voters of an epoch that the roster lacks are unknown, so no answers can cover it.
        epochs.peek().is_some() && epochs.all(|epoch| !epoch.is_quorum(is_missing))
    }

    /// Returns a time after which each quorum has a voter for which `knows` holds; 0 if all under this roster do.
    pub(crate) fn covered_after_ms(&self, knows: impl Fn(&str, u64) -> bool) -> Option<i64> {
        let is_covered = |epoch: &&Epoch| !epoch.is_quorum(|id, memory| !knows(id, memory));
        let first = self.epochs().rev().take_while(is_covered).last()?.number;
        Some(if first == self.origin {
            0
        } else {
            first as i64 + EPOCH_OVERLAP_MS
        })
    }

    /// Returns whether these nodes can choose the next roster. Voters that an operator has `forgotten` do not count.
    ///
    /// Any two such sets share a node, and each shares one with every quorum of the present epoch. That node must know
    /// how it has voted. So a voter that `lacks_votes` counts only together with all others.
    pub(crate) fn can_be_changed_by(
        &self,
        nodes: &Voters,
        lacks_votes: impl Fn(&str) -> bool,
        forgotten: &[NodeId],
    ) -> bool {
        let mut voters = self.current.voters.clone();
        voters.retain(|id, _| !forgotten.contains(id));
        let are_all = voters.keys().all(|id| nodes.contains_key(id));
        let Some(first) = voters.keys().next().filter(|_| !are_all) else {
            return true;
        };
        let counts = |id: &str| nodes.contains_key(id) && !lacks_votes(id);
        // Never `Equal`, so that this voter breaks the tie in either direction.
        let has = |id: &NodeId| counts(id).cmp(&true).then(Ordering::Greater);
        let casting_vote = self.current.casting_vote.as_ref();
        // Voters keep these votes on disk, so their memory does not matter. Witnesses have no disk.
        compare_with_half(&voters, |id, _| counts(id))
            .then_with(|| match casting_vote {
                Some(id) if voters.contains_key(id) => has(id),
                _ => {
                    compare_with_half(&self.witnesses, |id, memory| nodes.get(id) == Some(&memory))
                }
            })
            .then_with(|| has(first))
            .is_gt()
    }
}

/// Compares the number of nodes for which `counts` holds with half of all.
pub(crate) fn compare_with_half(nodes: &Voters, counts: impl Fn(&str, u64) -> bool) -> Ordering {
    let counted = nodes.iter().filter(|(id, memory)| counts(id, **memory));
    (2 * counted.count()).cmp(&nodes.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each letter is a node. A capital one has lost its memory.
    fn nodes(letters: &str) -> Voters {
        let node = |letter: char| {
            (
                letter.to_lowercase().to_string(),
                letter.is_uppercase().into(),
            )
        };
        letters.chars().map(node).collect()
    }

    fn roster(epochs: &[&str]) -> Roster {
        let epochs = epochs.iter().zip(1..).map(|(voters, number)| Epoch {
            number,
            voters: nodes(voters),
            casting_vote: None,
        });
        epochs.fold(Roster::default(), |roster, epoch| {
            roster.followed_by(epoch, Voters::new())
        })
    }

    #[test]
    fn no_split_lets_one_side_change_the_roster_while_the_other_changes_it_or_writes() {
        for (voters, witnesses) in (1..=6).flat_map(|count| (0..=3).map(move |more| (count, more)))
        {
            for casting_vote in [None, Some("b".to_owned())] {
                let mut roster = roster(&[&"abcdef"[..voters]]);
                roster.witnesses = nodes(&"xyz"[..witnesses]);
                roster.current.casting_vote = casting_vote;
                for split in 0..1 << 9 {
                    let [one, other] = [0, 1].map(|side| {
                        let all = nodes("abcdefxyz").into_iter().zip(0..);
                        let own = all.filter(|(_, bit)| split >> bit & 1 == side);
                        own.map(|(node, _)| node).collect::<Voters>()
                    });
                    let changes = roster.can_be_changed_by(&one, |_| false, &[]);
                    assert_ne!(
                        changes,
                        roster.can_be_changed_by(&other, |_| false, &[]),
                        "{roster:?} {one:?}"
                    );
                    let other_writes = roster.current.is_quorum(|id, _| other.contains_key(id));
                    assert!(!(changes && other_writes), "{roster:?} {one:?}");
                }
            }
        }
    }

    #[test]
    fn answers_cover_the_past_if_the_missing_voters_never_were_a_quorum() {
        for (name, epochs, answers, want) in [
            ("one crash", &["abc", "Abc"][..], "bc", true),
            ("two crashes", &["abc", "ABc"], "ABc", false),
            ("a crash and a silent voter", &["abc", "Abc"], "Ab", false),
            ("half of the voters", &["abcd"], "cd", true),
            ("only new voters", &["a", "abc"], "bc", false),
            ("a voter that leaves", &["abc", "c"], "bc", true),
            (
                "an epoch that was dropped",
                &["a"; MAX_EPOCHS + 2],
                "a",
                false,
            ),
        ] {
            let knows = |id: &str, memory| nodes(answers).get(id) == Some(&memory);
            assert_eq!(roster(epochs).is_covered_since(1, knows), want, "{name}");
        }
    }

    #[test]
    fn forgotten_voters_do_not_count() {
        let (roster, forgotten) = (roster(&["abc"]), ["a".to_owned(), "b".to_owned()]);
        assert!(!roster.can_be_changed_by(&nodes("c"), |_| false, &forgotten[..1]));
        assert!(roster.can_be_changed_by(&nodes("c"), |_| false, &forgotten));
    }

    #[test]
    fn voter_without_its_votes_counts_only_with_all_others() {
        // Here a capital letter has lost its volume.
        for (name, voters, answers, forgotten, want) in [
            ("one of two", "ab", "Ab", "", true),
            ("the first of two, alone", "ab", "A", "", false),
            ("all three", "abc", "ABC", "", true),
            ("beside a silent voter", "abc", "Ab", "", false),
            ("beside a forgotten voter", "abc", "Ab", "c", true),
            ("in a half", "abcd", "aB", "", false),
            ("as the tie-break", "abcd", "Abc", "", false),
            ("beside a majority", "abcde", "Abcd", "", true),
        ] {
            let (answers, forgotten) =
                (nodes(answers), Vec::from_iter(nodes(forgotten).into_keys()));
            let got =
                roster(&[voters]).can_be_changed_by(&answers, |id| answers[id] == 1, &forgotten);
            assert_eq!(got, want, "{name}");
        }
    }
}
