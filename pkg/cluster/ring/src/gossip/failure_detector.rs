//! A failure detector: a node is alive if its heartbeat has increased recently.
//!
//! A heartbeat is a number that its node increases with each round of gossip, and that the others
//! pass on. chitchat has an adaptive failure detector. This one has a fixed timeout instead: the
//! time until a dead node is noticed is known, and a node that is busy for a second does not count
//! as dead.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How often a heartbeat has to increase before its node counts as alive. The first value proves
/// nothing. The second may come from two others that remember different values of a dead node.
const MIN_INCREASES: u32 = 2;

/// One run of a node: its id, its incarnation, and its address.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct IncarnationId {
    /// The id of the node.
    pub(crate) node: Arc<str>,
    /// A number that increases with each start.
    pub(crate) incarnation: u64,
    /// The address of its gossip.
    pub(crate) gossip_address: SocketAddr,
}

/// The heartbeats of all other nodes.
#[derive(Debug)]
pub(crate) struct FailureDetector {
    /// How long a node may be silent.
    timeout: Duration,
    nodes: BTreeMap<IncarnationId, Heartbeat>,
    last_update: Option<Instant>,
    /// Until then, heartbeats may have waited in the socket while this process was frozen.
    ignored_until: Option<Instant>,
    last_heard: Option<Instant>,
}

#[derive(Clone, Copy, Debug)]
struct Heartbeat {
    value: u64,
    increases: u32,
    /// When the node was first heard of.
    first: Instant,
    /// When the value last increased.
    last: Instant,
}

impl FailureDetector {
    /// Creates a detector for which a node is dead after `timeout` without a new heartbeat.
    pub(crate) fn new(timeout: Duration) -> Self {
        Self {
            timeout,
            nodes: BTreeMap::new(),
            last_update: None,
            ignored_until: None,
            last_heard: None,
        }
    }

    /// Records the heartbeats of all other nodes. Nodes without one are forgotten.
    pub(crate) fn update(
        &mut self,
        heartbeats: impl IntoIterator<Item = (IncarnationId, u64)>,
        now: Instant,
    ) {
        // If this process was frozen, the heartbeats that it reads first may be old.
        let was_frozen = self
            .last_update
            .is_some_and(|last| now.saturating_duration_since(last) > self.timeout / 2);
        if was_frozen {
            self.ignored_until = now.checked_add(self.timeout / 4);
        }
        self.last_update = Some(now);
        let is_ignored = self.ignored_until.is_some_and(|until| now < until);
        let mut known = std::mem::take(&mut self.nodes);
        for (id, value) in heartbeats {
            let mut heartbeat = known.remove(&id).unwrap_or(Heartbeat {
                value,
                increases: 0,
                first: now,
                last: now,
            });
            if value > heartbeat.value {
                heartbeat.value = value;
                if !is_ignored {
                    heartbeat.increases = heartbeat.increases.saturating_add(1);
                    heartbeat.last = now;
                    self.last_heard = Some(now);
                } else if now.saturating_duration_since(heartbeat.last) <= self.timeout {
                    // An old heartbeat revives no node. But a live one must not die because it is ignored.
                    heartbeat.last = now;
                }
            }
            self.nodes.insert(id, heartbeat);
        }
    }

    /// Whether a node is alive.
    pub(crate) fn is_alive(&self, id: &IncarnationId, now: Instant) -> bool {
        self.nodes.get(id).is_some_and(|heartbeat| {
            heartbeat.increases >= MIN_INCREASES
                && now.saturating_duration_since(heartbeat.last) <= self.timeout
        })
    }

    /// Whether a node is alive, or has not been known for long enough to tell.
    pub(crate) fn may_be_alive(&self, id: &IncarnationId, now: Instant) -> bool {
        self.age(id, now) <= self.timeout
    }

    /// Whether a node has been alive for longer than old heartbeats of a dead node are passed on.
    pub(crate) fn is_established(&self, id: &IncarnationId) -> bool {
        self.nodes.get(id).is_some_and(|heartbeat| {
            heartbeat.last.saturating_duration_since(heartbeat.first) > self.timeout
        })
    }

    /// Returns the time since the last heartbeat of a node; zero if the node is unknown.
    pub(crate) fn age(&self, id: &IncarnationId, now: Instant) -> Duration {
        self.nodes.get(id).map_or(Duration::ZERO, |heartbeat| {
            now.saturating_duration_since(heartbeat.last)
        })
    }

    /// Returns the time of the last heartbeat of any other node; `None` if there was none.
    /// Heartbeats that waited in the socket while this process was frozen do not count.
    pub(crate) fn last_heard(&self) -> Option<Instant> {
        self.last_heard
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(2);

    fn node(id: &str) -> IncarnationId {
        IncarnationId {
            node: id.into(),
            incarnation: 1,
            gossip_address: ([127, 0, 0, 1], 7946).into(),
        }
    }

    /// Updates every 100 ms, in which the heartbeat increases by one.
    fn beat(detector: &mut FailureDetector, from: Instant, rounds: u32, first: u64) -> Instant {
        let mut now = from;
        for round in 0..rounds {
            now = from + Duration::from_millis(100) * round;
            detector.update([(node("a"), first + u64::from(round))], now);
        }
        now
    }

    #[test]
    fn node_is_alive_from_the_second_increase_until_the_timeout() {
        let (mut detector, start) = (FailureDetector::new(TIMEOUT), Instant::now());
        let second = beat(&mut detector, start, 2, 100);
        assert!(!detector.is_alive(&node("a"), second));
        let third = beat(&mut detector, second, 1, 102);
        assert!(detector.is_alive(&node("a"), third));
        assert!(detector.is_alive(&node("a"), third + TIMEOUT));
        let later = third + TIMEOUT + Duration::from_millis(1);
        assert!(!detector.is_alive(&node("a"), later));
        assert_eq!(detector.age(&node("a"), later), later - third);
    }

    #[test]
    fn node_whose_heartbeat_never_increases_is_dead() {
        let (mut detector, start) = (FailureDetector::new(TIMEOUT), Instant::now());
        for round in 0..10 {
            detector.update([(node("a"), 5)], start + Duration::from_millis(100) * round);
        }
        assert!(!detector.is_alive(&node("a"), start + Duration::from_secs(1)));
        assert_eq!(detector.last_heard(), None);
    }

    #[test]
    fn heartbeats_that_waited_while_this_process_was_frozen_are_ignored() {
        let (mut detector, start) = (FailureDetector::new(TIMEOUT), Instant::now());
        let before = beat(&mut detector, start, 5, 100);
        let thawed = before + Duration::from_secs(60);
        detector.update([(node("a"), 106)], thawed);
        detector.update([(node("a"), 107)], thawed + Duration::from_millis(100));
        assert_eq!(detector.last_heard(), Some(before));
        assert!(!detector.is_alive(&node("a"), thawed));
        let believed = thawed + Duration::from_millis(500);
        detector.update([(node("a"), 108)], believed);
        assert_eq!(detector.last_heard(), Some(believed));
        assert!(detector.is_alive(&node("a"), believed));
    }

    #[test]
    fn own_pause_below_the_timeout_declares_no_node_dead() {
        for pause in (1..20).map(|tenths| Duration::from_millis(100) * tenths) {
            let mut detector = FailureDetector::new(TIMEOUT);
            let thawed = beat(&mut detector, Instant::now(), 5, 100) + pause;
            for round in 0..10 {
                let now = thawed + Duration::from_millis(100 * round);
                detector.update([(node("a"), 200 + round)], now);
                assert!(detector.is_alive(&node("a"), now), "{pause:?}");
            }
        }
    }

    #[test]
    fn node_is_established_after_the_timeout() {
        let (mut detector, start) = (FailureDetector::new(TIMEOUT), Instant::now());
        beat(&mut detector, start, 21, 100);
        assert!(!detector.is_established(&node("a")));
        beat(&mut detector, start + Duration::from_millis(2100), 1, 200);
        assert!(detector.is_established(&node("a")));
    }

    #[test]
    fn node_without_a_heartbeat_is_forgotten() {
        let (mut detector, start) = (FailureDetector::new(TIMEOUT), Instant::now());
        let last = beat(&mut detector, start, 5, 100);
        detector.update([], last);
        assert!(!detector.is_alive(&node("a"), last));
    }
}
