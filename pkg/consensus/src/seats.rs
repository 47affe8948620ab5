//! Chooses the voters: one, three or five, spread over the zones. Raft makes any choice safe.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use crate::config::{MAX_VOTERS, MIN_VOTERS};
use crate::gossip::{Member, Role, Standing};
use crate::wire::Peer;

/// A replica that votes or could vote.
#[derive(Clone, Debug)]
pub(crate) struct Candidate {
    pub(crate) id: u64,
    pub(crate) peer: Peer,
    pub(crate) has_seat: bool,
    pub(crate) standing: Standing,
}

impl Candidate {
    /// Returns the replica that a node gossips, without a seat.
    pub(crate) fn offered_by(member: &Member) -> Option<Self> {
        Some(Self {
            id: member.announcement.replica?,
            peer: Peer {
                name: member.name.clone(),
                zone: member.zone.clone(),
                is_witness: member.role == Role::Witness,
            },
            has_seat: false,
            standing: member.standing,
        })
    }
}

/// Returns the ids of the next voters.
pub(crate) fn assign(candidates: &[Candidate]) -> BTreeSet<u64> {
    let seated = || candidates.iter().filter(|it| it.has_seat);
    let present = candidates
        .iter()
        .filter(|it| it.standing == Standing::Present);
    let (witnesses, mut generators): (Vec<_>, Vec<_>) = present.partition(|it| it.peer.is_witness);
    if generators.is_empty() {
        // The whole cluster stops. Any majority of its voters can start it again.
        return seated().map(|it| it.id).collect();
    }
    let mut voters = Vec::new();
    while voters.len() < MAX_VOTERS
        && let Some(next) = generators
            .iter()
            .copied()
            .min_by_key(|it| (in_zone(&voters, it), !it.has_seat, &it.peer.name))
    {
        generators.retain(|it| it.id != next.id);
        voters.push(next);
    }
    // If stops removed voters, the cluster could only start again with the generator that stopped last.
    for standing in [Standing::Leaving, Standing::Absent] {
        let kept = seated().filter(|it| it.standing == standing && !it.peer.is_witness);
        voters.extend(kept.take(MIN_VOTERS.saturating_sub(voters.len())));
    }
    if voters.len() % 2 == 0 {
        // Of two equal zones, the one with most distributors should survive the loss of the other.
        let order = |it: &&Candidate| {
            (
                in_zone(&voters, it),
                Reverse(in_zone(&witnesses, it)),
                !it.has_seat,
            )
        };
        match witnesses.iter().copied().min_by_key(order) {
            Some(witness) => voters.push(witness),
            None => voters.truncate(voters.len() - 1),
        }
    }
    voters.iter().map(|it| it.id).collect()
}

fn in_zone(others: &[&Candidate], candidate: &Candidate) -> usize {
    others
        .iter()
        .filter(|it| it.peer.zone == candidate.peer.zone)
        .count()
}

#[cfg(test)]
mod tests {
    use rand::rngs::SmallRng;
    use rand::{RngExt as _, SeedableRng as _};

    use super::Standing::{Absent, Gone, Leaving, Present};
    use super::*;

    #[test]
    fn forall_nodes_the_seats_are_odd_spread_and_stable() {
        for seed in 0..3_000 {
            let mut random = SmallRng::seed_from_u64(seed);
            let candidates = (0..random.random_range(1..12)).map(|id: u64| Candidate {
                id,
                peer: Peer {
                    name: id.to_string(),
                    zone: random.random_range(0..3).to_string(),
                    is_witness: random.random_bool(0.2),
                },
                has_seat: random.random(),
                standing: [Present, Present, Present, Leaving, Absent, Gone]
                    [random.random_range(0..6)],
            });
            let mut all: Vec<_> = candidates.collect();
            let voters = assign(&all);
            let votes = |it: &Candidate| voters.contains(&it.id);
            let count = |is: &dyn Fn(&Candidate) -> bool| all.iter().filter(|it| is(it)).count();
            let runs = |it: &Candidate| it.standing == Present && !it.peer.is_witness;
            if count(&runs) == 0 {
                assert!(all.iter().all(|it| votes(it) == it.has_seat), "seed {seed}");
                continue;
            }
            let usable =
                count(&|it| runs(it) || it.has_seat && it.standing != Gone && !it.peer.is_witness);
            let generators = count(&runs).clamp(usable.min(3), 5);
            let expected = match (
                generators % 2,
                count(&|it| it.standing == Present && it.peer.is_witness),
            ) {
                (1, _) => (generators, 0),
                (_, 0) => (generators - 1, 0),
                _ => (generators + 1, 1),
            };
            assert_eq!(
                (voters.len(), count(&|it| votes(it) && it.peer.is_witness)),
                expected,
                "seed {seed}"
            );
            let beside =
                |other: &Candidate| count(&|it| votes(it) && it.peer.zone == other.peer.zone);
            for spare in all.iter().filter(|it| runs(it) && !votes(it)) {
                assert_eq!(
                    count(&|it| votes(it) && beside(it) > beside(spare) + 1),
                    0,
                    "seed {seed}"
                );
            }
            all.iter_mut().for_each(|it| it.has_seat = votes(it));
            assert_eq!(assign(&all), voters, "seed {seed}: the seats move again");
        }
    }
}
