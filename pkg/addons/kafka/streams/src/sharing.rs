//! Shares partitions by rendezvous hashing among the readers that can reach their leaders.
//!
//! Each reader probes all leaders, and gossips those that do not answer. If no reader reaches a leader, the hash alone
//! decides, so that an outage of Kafka moves nothing and its lag has an owner.
//!
//! Opening a partition also needs its commit, so readers that reach the group's coordinator come first among these.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::reader::{Now, Reader};

/// The id that stands for all brokers together.
pub const ALL_BROKERS: i32 = -1;

/// The id that stands for the coordinator of the group, whichever broker that is.
pub const COORDINATOR: i32 = -2;

/// The time from the first failed call until a reader tells the others. If the broker is at fault, they have noticed
/// that by then, and take nothing over.
const PUBLISH_TIME: Duration = Duration::from_secs(5);

/// That time until it gives up its partitions. By then it has heard whether the others reach the broker.
const GIVE_UP_TIME: Duration = Duration::from_secs(12);

/// The time without a change in gossip after which a reader without the coordinator gives up its open partitions. The
/// others only call the coordinator once they have taken these, and need up to 15 s to report that they fail, too.
const HANDOVER_TIME: Duration = Duration::from_secs(30);

/// The time after which a reader tries again to read partitions that it has given up because its fetches failed.
const RETRY_TIME: Duration = Duration::from_secs(300);

/// The time without a stuck fetch that ends this pause early, for a reader that has partitions of the broker.
const RECOVERY_TIME: Duration = Duration::from_secs(30);

/// A reader, as gossip describes it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Peer {
    /// The id of its node.
    pub id: Arc<str>,
    /// The ids of the brokers that it cannot reach.
    pub unreachable: Vec<i32>,
}

/// How far a reader has got with a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Claim {
    /// The partition is not assigned to it.
    None,
    /// It waits for the commit.
    Assigned,
    /// It has loaded the commit, so it can read without the coordinator.
    Loaded,
}

/// One reader's view of all readers and brokers.
#[derive(Debug)]
pub struct Sharing {
    node: Arc<str>,
    peers: Vec<Peer>,
    /// The time of their last change.
    peers_since: Duration,
    contacts: BTreeMap<i32, Contact>,
    has_changed: bool,
}

#[derive(Debug, Default)]
struct Contact {
    /// The time of the last answer, in milliseconds since the Unix epoch; 0 if there was none.
    answered_ms: i64,
    failing_since: Duration,
    stage: Stage,
    /// The last time at which no other reader has reached the broker either.
    down: Option<Now>,
    /// Whether the login has failed since the last answer.
    is_refused: bool,
    /// Whether the broker answers questions, and only fetches fail. That is no outage, but others should take over.
    is_unreadable: bool,
    /// Since when this reader has had partitions of the broker, and no stuck fetch.
    fetching_since: Option<Duration>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Stage {
    #[default]
    Reachable,
    Failing,
    Published,
    GivenUp,
}

impl Peer {
    fn reaches(&self, broker: i32) -> bool {
        !self.unreachable.contains(&ALL_BROKERS) && !self.unreachable.contains(&broker)
    }
}

impl Sharing {
    /// Starts without readers.
    pub fn new(node: Arc<str>) -> Self {
        Self {
            node,
            peers: Vec::new(),
            peers_since: Duration::ZERO,
            contacts: BTreeMap::new(),
            has_changed: false,
        }
    }

    /// Notes that a call to a broker has failed.
    pub fn note_failure(&mut self, broker: i32, now: Now) {
        let contact = self.contacts.entry(broker).or_default();
        if contact.stage == Stage::Reachable || std::mem::take(&mut contact.is_unreadable) {
            (contact.stage, contact.failing_since) = (Stage::Failing, now.elapsed);
            self.has_changed = true;
        }
    }

    /// Notes whether a fetch is stuck at a leader that has just answered; `None` if this reader has none of its
    /// partitions. Questions do not test fetches, so a reader that has given its partitions up retries after a pause.
    pub fn note_fetches(&mut self, broker: i32, is_stuck: Option<bool>, now: Now) {
        let contact = self.contacts.entry(broker).or_default();
        let since = contact.fetching_since.unwrap_or(now.elapsed);
        contact.fetching_since = (is_stuck == Some(false)).then_some(since);
        let is_pausing = contact.is_unreadable
            && now.elapsed < contact.failing_since + RETRY_TIME
            && now.elapsed < since + RECOVERY_TIME;
        // Partitions that return because the others fail too are not stuck yet. Without the pause, this reader would
        // look healthy and take all of them, and they would circulate.
        let is_unreadable = match is_stuck {
            Some(is_stuck) => is_stuck || is_pausing && contact.stage == Stage::GivenUp,
            None => is_pausing,
        };
        if is_unreadable != contact.is_unreadable {
            contact.stage = if is_unreadable {
                Stage::Failing
            } else {
                Stage::Reachable
            };
            (contact.is_unreadable, contact.failing_since) = (is_unreadable, now.elapsed);
            self.has_changed = true;
        }
    }

    /// Notes that the failures are those of this reader's login. That is no outage, so no producer is awaited.
    pub fn note_refusal(&mut self) {
        let contacts = self.contacts.values_mut();
        contacts.for_each(|contact| contact.is_refused |= contact.stage != Stage::Reachable);
    }

    /// Notes the answer of a broker. If that ends an outage, the `reader` waits for producers.
    pub fn note_answer(&mut self, broker: i32, reader: &mut Reader, now: Now) {
        let contact = self.contacts.entry(broker).or_default();
        if contact.is_unreadable {
            contact.answered_ms = now.unix_ms;
            return;
        }
        let before = std::mem::take(contact);
        contact.answered_ms = now.unix_ms;
        self.has_changed |= before.stage != Stage::Reachable;
        if before.stage >= Stage::Published {
            match broker {
                ALL_BROKERS => tracing::info!("Kafka's brokers answer again"),
                COORDINATOR => tracing::info!("the coordinator of the Kafka group answers again"),
                _ => tracing::info!(broker, "a Kafka broker answers again"),
            }
        }
        // Partitions move while the readers return one by one, so their streams may not have seen the outage.
        if let Some(down) = before.down.filter(|_| !before.is_refused) {
            let length = down.elapsed.saturating_sub(before.failing_since);
            reader.note_outage(before.answered_ms, length.as_millis() as i64, down);
        }
    }

    /// Forgets the brokers that lead no partition.
    pub fn retain_leaders(&mut self, is_leader: impl Fn(i32) -> bool) {
        self.contacts
            .retain(|broker, _| *broker < 0 || is_leader(*broker));
    }

    /// Takes the current readers, this one included. Returns whether partitions may have other owners now.
    pub fn update(&mut self, peers: Vec<Peer>, now: Now) -> bool {
        if peers != self.peers {
            (self.peers_since, self.has_changed) = (now.elapsed, true);
        }
        let mut leaders = self.contacts.keys().filter(|it| **it >= 0).peekable();
        // Then producers have no trouble, even if this reader cannot list the topics.
        let do_all_leaders_answer =
            leaders.peek().is_some() && leaders.all(|it| !self.is_failing(*it));
        let failing = self.contacts.iter_mut();
        for (broker, contact) in failing.filter(|(_, it)| it.stage != Stage::Reachable) {
            let give_up = match *broker {
                COORDINATOR => contact.failing_since.max(self.peers_since) + HANDOVER_TIME,
                _ => contact.failing_since + GIVE_UP_TIME,
            };
            let stage = match now.elapsed {
                time if time >= give_up => Stage::GivenUp,
                time if time >= contact.failing_since + PUBLISH_TIME => Stage::Published,
                _ => Stage::Failing,
            };
            if stage >= Stage::Published && contact.stage < Stage::Published {
                match *broker {
                    ALL_BROKERS => tracing::info!(
                        "no Kafka broker answers, so nodes that reach them take over this node's partitions"
                    ),
                    COORDINATOR => tracing::info!(
                        "the commits of the Kafka group cannot be loaded, so nodes that get them take over this \
                         node's partitions"
                    ),
                    _ => tracing::info!(
                        broker,
                        only_fetches = contact.is_unreadable,
                        "a Kafka broker does not answer, so nodes that reach it take over its partitions"
                    ),
                }
            }
            self.has_changed |= std::mem::replace(&mut contact.stage, stage) != stage;
            let mut others = peers.iter().filter(|peer| peer.id != self.node);
            // Producers do not need the coordinator.
            if *broker != COORDINATOR
                && !contact.is_unreadable
                && !do_all_leaders_answer
                && !others.any(|peer| peer.reaches(*broker))
            {
                contact.down = Some(now);
            }
        }
        self.peers = peers;
        std::mem::take(&mut self.has_changed)
    }

    /// Returns the brokers for [`Peer::unreachable`].
    pub fn unreachable(&self) -> Vec<i32> {
        let contacts = self.contacts.iter();
        let published = contacts.filter(|(_, contact)| contact.stage >= Stage::Published);
        published.map(|(broker, _)| *broker).collect()
    }

    /// Returns whether the last call to a broker has failed.
    pub fn is_failing(&self, broker: i32) -> bool {
        let contact = self.contacts.get(&broker);
        contact.is_some_and(|it| it.stage != Stage::Reachable && !it.is_unreadable)
    }

    /// Returns the reader of a partition. `claim` is that of this reader.
    pub fn owner(
        &self,
        topic: &str,
        partition: i32,
        leader: Option<i32>,
        claim: Claim,
    ) -> Option<&Arc<str>> {
        let leader = leader.unwrap_or(ALL_BROKERS);
        let limit = match claim {
            Claim::None => Stage::Failing,
            Claim::Assigned | Claim::Loaded => Stage::GivenUp,
        };
        let is_able = |peer: &&Peer| match peer.id == self.node {
            true => self.stage(leader).max(self.stage(ALL_BROKERS)) < limit,
            false => peer.reaches(leader),
        };
        let is_loaded = |peer: &&Peer| peer.id == self.node && claim == Claim::Loaded;
        let can_open = |peer: &&Peer| match peer.id == self.node {
            true if is_loaded(peer) => self.stage(COORDINATOR) < Stage::GivenUp,
            true => self.stage(COORDINATOR) < Stage::Published,
            false => !peer.unreachable.contains(&COORDINATOR),
        };
        // If no reader can open the partition, it stays where it is open.
        let readiness = |peer: &&Peer| (can_open(peer), can_open(peer) || is_loaded(peer));
        // All versions in a cluster must agree on this hash.
        let seed = xxh3_64_with_seed(topic.as_bytes(), partition as u64);
        let hash = |peer: &&Peer| xxh3_64_with_seed(peer.id.as_bytes(), seed);
        let weight = |peer: &&Peer| (is_able(peer), readiness(peer), hash(peer));
        self.peers.iter().max_by_key(weight).map(|peer| &peer.id)
    }

    fn stage(&self, broker: i32) -> Stage {
        let contact = self.contacts.get(&broker);
        contact.map_or(Stage::Reachable, |contact| contact.stage)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Now {
        Now {
            elapsed: Duration::from_secs(seconds),
            unix_ms: seconds as i64 * 1_000,
        }
    }

    /// Returns the owners of 1,000 partitions whose leader is the broker 1.
    fn owners(unreachable: &[&[i32]]) -> Vec<String> {
        let peers = (1..).zip(unreachable).map(|(number, brokers)| Peer {
            id: format!("node-{number}").into(),
            unreachable: brokers.to_vec(),
        });
        let sharing = Sharing {
            peers: peers.collect(),
            ..Sharing::new("observer".into())
        };
        let owner = |number| {
            sharing
                .owner("spans", number, Some(1), Claim::None)
                .unwrap()
        };
        (0..1_000).map(|number| owner(number).to_string()).collect()
    }

    #[test]
    fn a_new_reader_takes_its_share_and_moves_no_other_partition() {
        let pairs = owners(&[&[][..]; 3]).into_iter().zip(owners(&[&[][..]; 4]));
        let moved: Vec<_> = pairs.filter(|(before, after)| before != after).collect();
        assert!((200..300).contains(&moved.len()), "{}", moved.len());
        assert!(moved.iter().all(|(_, after)| after == "node-4"));
    }

    #[test]
    fn partitions_that_return_end_the_pause_after_stuck_fetches_only_if_they_stay_readable() {
        let mut sharing = Sharing::new("node".into());
        for (seconds, is_stuck, want) in [
            (0, Some(true), &[][..]),
            (6, Some(true), &[1]),
            (7, Some(false), &[]),
            (10, Some(true), &[]),
            (30, None, &[1]),
            (31, Some(false), &[1]),
            (40, Some(true), &[1]),
            (50, None, &[1]),
            (309, Some(false), &[1]),
            (311, Some(false), &[]),
            // The broker recovers while all readers pause.
            (400, Some(true), &[]),
            (420, Some(true), &[1]),
            (421, Some(false), &[1]),
            (450, Some(false), &[1]),
            (451, Some(false), &[]),
        ] {
            sharing.note_fetches(1, is_stuck, at(seconds));
            sharing.update(Vec::new(), at(seconds));
            assert_eq!(sharing.unreachable(), want, "after {seconds} s");
        }
    }

    #[test]
    fn a_reader_loses_only_the_partitions_that_others_can_read_and_it_cannot() {
        let (two, three) = (owners(&[&[], &[]]), owners(&[&[], &[], &[]]));
        assert_eq!(owners(&[&[], &[], &[1]]), two);
        assert_eq!(owners(&[&[], &[], &[ALL_BROKERS]]), two);
        assert_eq!(owners(&[&[], &[], &[2]]), three);
        assert_eq!(owners(&[&[1], &[1], &[ALL_BROKERS]]), three);
        assert_eq!(owners(&[&[], &[], &[COORDINATOR]]), two);
        assert_eq!(owners(&[&[COORDINATOR], &[COORDINATOR], &[1]]), two);
    }

    #[test]
    fn without_the_coordinator_open_partitions_move_only_to_a_reader_that_has_not_failed_to_open_them()
     {
        let mut sharing = Sharing::new("node-1".into());
        let share = owners(&[&[], &[]])
            .into_iter()
            .filter(|it| it == "node-1")
            .count();
        // The partitions that it keeps if it has loaded their commits, and if it has not.
        for (seconds, does_other_fail, want) in [
            (0, false, [share, share]),
            (5, false, [share, 0]),
            (6, false, [share, 0]),
            (20, false, [share, 0]),
            (21, true, [1_000, share]),
            (100, true, [1_000, share]),
            (101, false, [share, 0]),
            (131, false, [0, 0]),
        ] {
            sharing.note_failure(COORDINATOR, at(seconds));
            let other = Vec::from_iter(does_other_fail.then_some(COORDINATOR));
            let peers = [("node-1", sharing.unreachable()), ("node-2", other)];
            let peers = peers.map(|(id, unreachable)| Peer {
                id: id.into(),
                unreachable,
            });
            sharing.update(peers.into(), at(seconds));
            let kept = [Claim::Loaded, Claim::Assigned].map(|claim| {
                let owners = (0..1_000).filter_map(|it| sharing.owner("spans", it, Some(1), claim));
                owners.filter(|owner| **owner == sharing.node).count()
            });
            assert_eq!(kept, want, "after {seconds} s");
        }
    }
}
