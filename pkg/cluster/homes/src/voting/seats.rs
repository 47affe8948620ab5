//! Assigns the seats of voters: at most five, spread over the zones, and never fewer than three because of a stop.

use std::collections::BTreeMap;

use crate::limits::{MAX_VOTERS, MIN_VOTERS};
use crate::roster::{NodeId, Voters};

/// A generator that votes or could vote.
#[derive(Clone, Copy, Debug)]
pub(super) struct Candidate<'a> {
    pub(super) id: &'a NodeId,
    pub(super) memory: u64,
    pub(super) zone: &'a str,
    pub(super) has_seat: bool,
    pub(super) standing: Standing,
}

/// How far the cluster can rely on a generator, best first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Standing {
    /// It answers, or has only just fallen silent.
    Present,
    /// It answers, but is about to stop.
    Leaving,
    /// It has stopped or does not answer, and may return.
    Absent,
    /// It will not return.
    Gone,
}

/// Returns the next voters.
pub(super) fn assign(candidates: &[Candidate<'_>]) -> Voters {
    let mut seated: Vec<_> = candidates.iter().filter(|it| it.has_seat).collect();
    let mut voters = spread_over_zones(candidates);
    if voters.is_empty() {
        // The whole cluster stops. Any majority of its voters can start it again.
        voters = seated;
    } else if voters.len() < MIN_VOTERS {
        // If stops removed voters, the cluster could only start again with the generator that stopped last.
        seated.retain(|it| matches!(it.standing, Standing::Leaving | Standing::Absent));
        seated.sort_by_key(|it| it.standing);
        let mut three = voters.clone();
        three.extend(seated.into_iter().take(MIN_VOTERS - voters.len()));
        let absent = three.iter().filter(|it| it.standing == Standing::Absent);
        // One voter of two would have no quorum.
        if three.len() == MIN_VOTERS && absent.count() <= 1 {
            voters = three;
        }
    }
    let voters = voters.into_iter();
    voters.map(|it| (it.id.clone(), it.memory)).collect()
}

/// Returns present generators, each from the zone with the fewest so far. A seat only moves to improve that spread.
fn spread_over_zones<'a>(candidates: &'a [Candidate<'a>]) -> Vec<&'a Candidate<'a>> {
    let present = candidates
        .iter()
        .filter(|it| it.standing == Standing::Present);
    let mut present: Vec<_> = present.collect();
    present.sort_by_key(|it| (!it.has_seat, it.id));
    let mut counts = BTreeMap::<&str, usize>::new();
    let mut ranked = Vec::new();
    for candidate in present {
        let count = counts.entry(candidate.zone).or_default();
        *count += 1;
        ranked.push((*count, candidate));
    }
    ranked.sort_by_key(|(place_in_zone, _)| *place_in_zone);
    let chosen = ranked.into_iter().take(MAX_VOTERS);
    chosen.map(|(_, candidate)| candidate).collect()
}

#[cfg(test)]
mod tests {
    use rand::rngs::SmallRng;
    use rand::{RngExt as _, SeedableRng as _};

    use super::Standing::{Absent, Gone, Leaving, Present};
    use super::*;

    #[test]
    fn seats_follow_their_rules_for_any_generators() {
        let ids: Vec<NodeId> = ('a'..='l').map(String::from).collect();
        for seed in 0..5_000 {
            let mut random = SmallRng::seed_from_u64(seed);
            let (count, zones) = (
                random.random_range(1..=ids.len()),
                random.random_range(1..=3),
            );
            let candidates = ids[..count].iter().map(|id| Candidate {
                id,
                memory: 1,
                zone: ["x", "y", "z"][random.random_range(0..zones)],
                has_seat: random.random(),
                standing: [Present, Present, Leaving, Absent, Gone][random.random_range(0..5)],
            });
            let mut all: Vec<_> = candidates.collect();
            let voters = assign(&all);
            let votes = |it: &Candidate<'_>| voters.contains_key(it.id);
            let count =
                |is: &dyn Fn(&Candidate<'_>) -> bool| all.iter().filter(|it| is(it)).count();
            let (present, case) = (
                count(&|it| it.standing == Present),
                format!("{all:?} {voters:?}"),
            );
            if present == 0 {
                assert!(all.iter().all(|it| votes(it) == it.has_seat), "{case}");
                continue;
            }
            let may_vote =
                |it: &Candidate<'_>| it.standing == Present || it.has_seat && it.standing != Gone;
            assert!(all.iter().all(|it| may_vote(it) || !votes(it)), "{case}");
            let answering = count(&|it| may_vote(it) && it.standing <= Leaving);
            let want = match count(&may_vote) >= 3 && answering >= 2 {
                true => present.clamp(3, 5),
                false => present,
            };
            assert_eq!(voters.len(), want, "{case}");
            assert_eq!(
                count(&|it| votes(it) && it.standing == Present),
                present.min(5),
                "{case}"
            );
            assert!(
                2 * count(&|it| votes(it) && it.standing <= Leaving) > want,
                "{case}"
            );
            let in_zone = |zone: &str| count(&|it| votes(it) && it.zone == zone);
            for spare in all.iter().filter(|it| it.standing == Present && !votes(it)) {
                let is_fair =
                    |voter: &Candidate<'_>| in_zone(voter.zone) <= in_zone(spare.zone) + 1;
                assert!(all.iter().filter(|it| votes(it)).all(is_fair), "{case}");
            }
            all.iter_mut()
                .for_each(|it| it.has_seat = voters.contains_key(it.id));
            assert_eq!(assign(&all), voters, "the seats move again: {case}");
        }
    }
}
