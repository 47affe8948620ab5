//! The version gate: keeps this node out of a cluster with nodes of 0.1.0, and such nodes out of its own ring.
//!
//! The datagrams of 0.1.0 and 0.2.0 look the same, so a node must gossip to learn the versions of the others. Until it
//! knows them, it publishes its address as [`CANDIDATE`] instead of [`GRPC`]. For releases up to 0.2.0 it is no member
//! then, so they neither call it nor count it in a quorum.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Instant;

use super::advertised_state::{AdvertisedState, CANDIDATE, GRPC};
use super::failure_detector::{FailureDetector, IncarnationId};
use crate::peers::Isolation;
use crate::protocol_versions::ProtocolVersions;

/// The maximum number of old nodes whose stop a closed gate awaits.
const MAX_AWAITED: usize = 1024;

/// The meaning of another node for the gate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Sighting {
    /// Its keys have not arrived yet.
    Unknown,
    Left,
    /// It runs 0.1.0.
    Old,
    /// It runs 0.2.0, which has no gate, or has not passed its own.
    Neutral,
    /// It has passed its own gate, so old nodes have come later than it.
    Passed,
}

/// The gate of this node.
#[derive(Debug, Default)]
pub(super) struct VersionGate {
    position: Position,
    /// The ids of the live nodes of 0.1.0.
    old_nodes: BTreeSet<Arc<str>>,
    /// The old nodes that were alive, and have neither left nor restarted. Silence does not remove them, because it
    /// may be a partition. Gossip forgets a silent node, so it cannot replace this set.
    awaited: BTreeSet<IncarnationId>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Position {
    /// This node is alone, or does not know all versions yet.
    #[default]
    Undecided,
    /// This node is isolated until the old nodes stop.
    Closed,
    Open,
}

impl Sighting {
    /// Classifies a node. `has_address` says whether it publishes [`GRPC`].
    pub(super) fn of(state: Option<&AdvertisedState>, has_address: bool) -> Self {
        let Some(state) = state else {
            return Self::Unknown;
        };
        match state.protocols {
            _ if state.has_left => Self::Left,
            Some(versions) if versions.is_too_old() => Self::Old,
            Some(versions) if has_address && !versions.includes_too_old() => Self::Passed,
            _ => Self::Neutral,
        }
    }
}

impl VersionGate {
    /// Returns the keys that this node publishes.
    pub(super) fn keys(&self, own: &AdvertisedState) -> BTreeMap<&'static str, String> {
        let mut keys = own.to_keys();
        if self.position != Position::Open
            && let Some(address) = keys.remove(GRPC)
        {
            keys.insert(CANDIDATE, address);
        }
        keys
    }

    /// Returns whether another node can be a member of this node's ring.
    pub(super) fn admits(&self, other: &AdvertisedState) -> bool {
        !self.is_closed() && !other.protocols.is_some_and(ProtocolVersions::is_too_old)
    }

    pub(super) fn is_closed(&self) -> bool {
        self.position == Position::Closed
    }

    pub(super) fn hears_old_nodes(&self) -> bool {
        !self.old_nodes.is_empty()
    }

    /// Stops waiting for the nodes that an operator has declared dead. `forgotten` has their last incarnation by id.
    pub(super) fn forget(&mut self, forgotten: &BTreeMap<String, u64>) {
        self.awaited.retain(|id| {
            let until = forgotten.get(&*id.node);
            until.is_none_or(|until| id.incarnation > *until)
        });
    }

    /// Closes the gate while old nodes outnumber those that have passed theirs. So two new nodes that have met
    /// each other first withdraw from an old cluster, and a stray old node does not prevent restarts in a new one.
    /// After the probation, the gate stays open.
    pub(super) fn update(
        &mut self,
        others: &[(IncarnationId, Sighting)],
        detector: &FailureDetector,
        is_in_probation: bool,
        now: Instant,
    ) {
        let all = |kind| others.iter().filter(move |it| it.1 == kind).map(|it| &it.0);
        let alive = |kind| all(kind).filter(|id| detector.is_alive(id, now));
        let heard = |kind| {
            all(kind)
                .filter(|id| detector.may_be_alive(id, now))
                .count()
        };
        let is_open = self.position == Position::Open;
        let passed = alive(Sighting::Passed).count() + usize::from(is_open);
        let lasting = || alive(Sighting::Old).filter(|id| detector.is_established(id));
        let room = MAX_AWAITED.saturating_sub(self.awaited.len());
        self.awaited.extend(lasting().take(room).cloned());
        self.awaited
            .retain(|id| !is_open && !has_stopped(id, others));
        let is_new =
            |id: &&IncarnationId| detector.may_be_alive(id, now) && !self.awaited.contains(id);
        // Gossip also passes on dead nodes. They may delay the start, but must not interrupt a member.
        let old = match is_open {
            true => alive(Sighting::Old).count(),
            false => self.awaited.len() + all(Sighting::Old).filter(is_new).count(),
        };
        let knows_all = heard(Sighting::Neutral) > 0 && heard(Sighting::Unknown) == 0;
        // Half of a cluster can restart at once. A single old node is more likely a stray one.
        let is_outnumbered = old > passed || is_open && old == passed && old > 1;
        self.position = if is_in_probation && is_outnumbered {
            Position::Closed
        } else if !is_in_probation || passed > 0 || knows_all {
            Position::Open
        } else {
            Position::Undecided
        };
        self.log(lasting().map(|id| Arc::clone(&id.node)).collect());
    }

    fn log(&mut self, old_nodes: BTreeSet<Arc<str>>) {
        if !old_nodes.is_subset(&self.old_nodes) {
            let nodes = Vec::from_iter(old_nodes.iter().cloned()).join(", ");
            if self.is_closed() {
                tracing::error!(nodes, "{}", Isolation::OldCluster);
            } else {
                tracing::error!(nodes, "ignoring nodes of 0.1.0; stop or upgrade them");
            }
        }
        let was_last = old_nodes.is_empty() && self.hears_old_nodes();
        if was_last && self.is_closed() && !self.awaited.is_empty() {
            tracing::warn!(
                nodes = Vec::from_iter(self.awaited.iter().map(|id| &*id.node)).join(", "),
                "waiting for nodes of 0.1.0 that are silent; if they have stopped, restart this node"
            );
        }
        self.old_nodes = old_nodes;
    }
}

/// Returns whether a node has announced its stop, or has started again.
fn has_stopped(id: &IncarnationId, others: &[(IncarnationId, Sighting)]) -> bool {
    others.iter().any(|(other, sighting)| match sighting {
        Sighting::Unknown => false,
        Sighting::Left if other == id => true,
        _ => other.node == id.node && other.incarnation > id.incarnation,
    })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::Position::{Closed, Open, Undecided};
    use super::Sighting::{Left, Neutral, Old, Passed, Unknown};
    use super::*;

    fn id(incarnation: u64) -> IncarnationId {
        IncarnationId {
            node: format!("node-{incarnation}").into(),
            incarnation,
            gossip_address: ([127, 0, 0, 1], 7946).into(),
        }
    }

    /// Returns the positions of a gate during three seconds with live and dead nodes.
    fn positions(
        position: Position,
        alive: &[Sighting],
        dead: &[Sighting],
        is_in_probation: bool,
    ) -> Vec<Position> {
        let others: Vec<_> = (0..).map(id).zip([alive, dead].concat()).collect();
        let mut detector = FailureDetector::new(Duration::from_secs(1));
        let mut gate = VersionGate {
            position,
            ..VersionGate::default()
        };
        let (start, mut positions) = (Instant::now(), Vec::new());
        for round in 0..30 {
            let now = start + Duration::from_millis(100 * round);
            let beat = |id: &IncarnationId| round * u64::from(id.incarnation < alive.len() as u64);
            detector.update(others.iter().map(|(id, _)| (id.clone(), beat(id))), now);
            gate.update(&others, &detector, is_in_probation, now);
            positions.push(gate.position);
        }
        positions.dedup();
        positions
    }

    #[test]
    fn starting_node_becomes_a_member_unless_its_cluster_is_old() {
        for (name, alive, dead, want) in [
            ("alone", &[][..], &[][..], &[Undecided][..]),
            ("0.2.0", &[Neutral], &[Left], &[Open]),
            ("missing keys", &[Neutral, Unknown], &[], &[Undecided]),
            ("0.1.0", &[Old], &[Passed], &[Closed]),
            ("both", &[Neutral, Neutral, Old], &[], &[Closed]),
            ("dead 0.1.0", &[Neutral], &[Old], &[Closed, Open]),
            ("stray 0.1.0", &[Passed, Old], &[], &[Closed, Open]),
        ] {
            assert_eq!(positions(Undecided, alive, dead, true), want, "{name}");
        }
    }

    #[test]
    fn stop_of_an_old_node_opens_the_gate_but_a_partition_does_not() {
        let restarted = IncarnationId {
            incarnation: 9,
            ..id(0)
        };
        for (name, later, want) in [
            ("silent", Some((id(0), Old)), Closed),
            ("forgotten by gossip", None, Closed),
            ("left", Some((id(0), Left)), Open),
            ("upgraded", Some((restarted.clone(), Neutral)), Open),
            ("restarted as it was", Some((restarted, Old)), Closed),
            ("a new cluster runs", Some((id(2), Passed)), Open),
        ] {
            let mut detector = FailureDetector::new(Duration::from_secs(2));
            let (mut gate, start) = (VersionGate::default(), Instant::now());
            for second in 0..1_000 {
                let now = start + Duration::from_secs(second);
                let mut others = vec![(id(1), Neutral)];
                match second {
                    ..100 => others.push((id(0), Old)),
                    _ => others.extend(later.clone()),
                }
                let beat = |it: &IncarnationId| if *it == id(0) { second.min(5) } else { second };
                detector.update(others.iter().map(|(it, _)| (it.clone(), beat(it))), now);
                gate.update(&others, &detector, true, now);
                assert!(second >= 100 || gate.is_closed(), "{name}: {second}");
            }
            assert_eq!(gate.position, want, "{name}");
        }
    }

    #[test]
    fn forgetting_a_crashed_old_node_opens_the_gate() {
        for (name, until, last_beat, want) in [
            ("crashed", 2, 5, Open),
            ("an earlier run was forgotten", 1, 5, Closed),
            ("still alive", 2, 99, Closed),
        ] {
            let mut detector = FailureDetector::new(Duration::from_secs(2));
            let (mut gate, start) = (VersionGate::default(), Instant::now());
            for second in 0..20 {
                let now = start + Duration::from_secs(second);
                detector.update([(id(1), second), (id(2), second.min(last_beat))], now);
                if second >= 15 {
                    gate.forget(&[("node-2".to_owned(), until)].into());
                }
                gate.update(&[(id(1), Neutral), (id(2), Old)], &detector, true, now);
            }
            assert_eq!(gate.position, want, "{name}");
        }
    }

    #[test]
    fn member_withdraws_only_if_it_is_outnumbered_in_its_probation() {
        assert_eq!(positions(Open, &[Old], &[Old; 3], true), [Open]);
        assert_eq!(positions(Open, &[Old; 3], &[], false), [Open]);
        assert_eq!(positions(Open, &[Old; 3], &[], true), [Open, Closed]);
        let half = [Passed, Old, Old];
        assert_eq!(positions(Open, &half, &[], true), [Open, Closed]);
    }
}
