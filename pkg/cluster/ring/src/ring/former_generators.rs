//! Tombstones for generators that gossip no longer lists, so that queries can say that their spans are missing.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::Ring;
use crate::gossip::{MemberStatus, StoppedGenerator};

/// The largest number of tombstones. They do not expire, because each tenant has its own retention.
const MAX_FORMER_GENERATORS: usize = 512;

/// A generator that is neither a member nor stopped any more, or that has returned with another data directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FormerGenerator {
    /// Its last known state.
    pub last: StoppedGenerator,
    /// The last time at which it counted as alive, in nanoseconds since 1970. If this node has never seen it alive,
    /// the time at which it first heard of it.
    pub alive_until_ns: u64,
}

/// All generators that this node has heard of, by id and token seed. A new data directory has a new seed.
#[derive(Debug, Default)]
pub(super) struct KnownGenerators(BTreeMap<(Arc<str>, u64), Known>);

#[derive(Debug)]
struct Known {
    generator: FormerGenerator,
    /// Whether it is a member or stopped.
    is_listed: bool,
}

impl Ring {
    /// Returns the former generators that were still alive at a time, in nanoseconds since 1970.
    pub fn former_generators(&self, since_ns: u64) -> Vec<FormerGenerator> {
        self.0.known_generators.lock().former(since_ns)
    }
}

impl KnownGenerators {
    /// Records the generators that gossip lists now.
    pub(super) fn update(
        &mut self,
        members: &[MemberStatus],
        stopped: &[StoppedGenerator],
        now_ns: u64,
    ) {
        for known in self.0.values_mut() {
            known.is_listed = false;
        }
        for status in members.iter().filter(|it| it.member.role.generates()) {
            let last = StoppedGenerator {
                id: Arc::clone(&status.member.id),
                incarnation: status.member.incarnation,
                token_seed: status.member.token_seed,
                is_removed: false,
                announcement: Arc::clone(&status.announcement),
            };
            self.record(last, status.member.is_alive, now_ns);
        }
        for last in stopped {
            self.record(last.clone(), false, now_ns);
        }
        let former = self.0.iter().filter(|(_, known)| !known.is_listed);
        if former.clone().count() > MAX_FORMER_GENERATORS {
            let mut by_age: Vec<_> = former
                .map(|(key, known)| (known.generator.alive_until_ns, key.clone()))
                .collect();
            by_age.sort_unstable();
            for (_, key) in by_age.iter().rev().skip(MAX_FORMER_GENERATORS) {
                self.0.remove(key);
            }
        }
    }

    fn record(&mut self, last: StoppedGenerator, is_alive: bool, now_ns: u64) {
        // The seed can arrive after the other keys. Without it, the generator would seem to change its disk.
        if last.token_seed == 0 {
            return;
        }
        let key = (Arc::clone(&last.id), last.token_seed);
        let before = self.0.get(&key).map(|known| &known.generator);
        let alive_until_ns = match before.filter(|_| !is_alive) {
            // Gossip can list an earlier incarnation again when a later one is forgotten.
            Some(before) if before.last.incarnation > last.incarnation => return,
            Some(before) if before.last.incarnation == last.incarnation => before.alive_until_ns,
            _ => now_ns,
        };
        let generator = FormerGenerator {
            last,
            alive_until_ns,
        };
        let known = Known {
            generator,
            is_listed: true,
        };
        self.0.insert(key, known);
    }

    fn former(&self, since_ns: u64) -> Vec<FormerGenerator> {
        self.0
            .values()
            .filter(|known| !known.is_listed && known.generator.alive_until_ns >= since_ns)
            .map(|known| known.generator.clone())
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ring::tests::generator;
    use placement::{MemberState, Role};

    /// A node's state in gossip, with its incarnation and token seed.
    #[derive(Clone, Copy)]
    enum Listed {
        Alive(u64, u64),
        Dead(u64, u64),
        Stopped(u64, u64),
        Removed(u64, u64),
        Distributor,
        Nothing,
    }

    fn update(known: &mut KnownGenerators, listed: Listed, now_ns: u64) {
        let mut status = generator(MemberState::Active, 0.0);
        match listed {
            Listed::Alive(incarnation, token_seed) | Listed::Dead(incarnation, token_seed) => {
                status.member.incarnation = incarnation;
                status.member.token_seed = token_seed;
                status.member.is_alive = matches!(listed, Listed::Alive(..));
                known.update(&[status], &[], now_ns);
            }
            Listed::Stopped(incarnation, token_seed) | Listed::Removed(incarnation, token_seed) => {
                let stopped = StoppedGenerator {
                    id: status.member.id,
                    incarnation,
                    token_seed,
                    is_removed: matches!(listed, Listed::Removed(..)),
                    announcement: status.announcement,
                };
                known.update(&[], &[stopped], now_ns);
            }
            Listed::Distributor => {
                status.member.role = Role::Distributor;
                known.update(&[status], &[], now_ns);
            }
            Listed::Nothing => known.update(&[], &[], now_ns),
        }
    }

    #[test]
    fn generator_is_former_while_gossip_does_not_list_its_data_directory() {
        use Listed::{Alive, Dead, Distributor, Nothing, Removed, Stopped};
        let (alive, dead) = (Alive(1, 7), Dead(1, 7));
        // The time of a step is its index. The result is the last time alive, and whether it was removed.
        for (name, steps, want) in [
            ("dead", &[alive, dead][..], None),
            ("stopped", &[alive, Stopped(1, 7)], None),
            (
                "forgotten",
                &[alive, alive, dead, Nothing],
                Some((1, false)),
            ),
            (
                "stays away",
                &[alive, Stopped(1, 7), Nothing],
                Some((0, false)),
            ),
            ("removed", &[alive, Removed(1, 7), Nothing], Some((0, true))),
            (
                "never alive",
                &[Nothing, dead, dead, Nothing],
                Some((1, false)),
            ),
            ("returns", &[alive, Nothing, Alive(2, 7)], None),
            ("clock set back", &[Alive(2, 7), Nothing, alive], None),
            ("empty disk", &[alive, dead, Alive(2, 8)], Some((0, false))),
            (
                "earlier run",
                &[alive, Alive(2, 7), Removed(1, 7)],
                Some((1, false)),
            ),
            ("seed arrives late", &[Alive(1, 0), alive], None),
            ("distributor", &[Distributor, Nothing], None),
        ] {
            let mut known = KnownGenerators::default();
            for (now_ns, listed) in (0..).zip(steps) {
                update(&mut known, *listed, now_ns);
            }
            let former = known.former(0).into_iter();
            let got: Vec<_> = former
                .map(|it| (it.alive_until_ns, it.last.is_removed))
                .collect();
            assert_eq!(got, Vec::from_iter(want), "{name}");
        }
    }

    #[test]
    fn only_the_latest_former_generators_are_kept() {
        let mut known = KnownGenerators::default();
        for now_ns in 0..600 {
            update(&mut known, Listed::Alive(1, 600 - now_ns), now_ns);
        }
        assert_eq!(known.former(0).len(), MAX_FORMER_GENERATORS);
        assert_eq!(known.former(590).len(), 9);
    }
}
