//! Tracks the senders of gossip, including those that are not members: their cluster id, their clock,
//! and why their datagrams were rejected. Decides from these whether this node is isolated.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use placement::MemberState;

use crate::cluster_id::{Admission, ClaimedId, IdElection};
use crate::config::GossipSettings;
use crate::gossip::frame::FrameError;
use crate::gossip::seed_nodes::ResolvedSeeds;
use crate::gossip::{MemberStatus, own_address};

/// How long a sender's clock and rejection are remembered. It is a little longer than the interval
/// at which all nodes contact their seed nodes.
const CONTACT_TIMEOUT: Duration = Duration::from_secs(12);
/// The probation after a start. A node that was not isolated for this long never counts as isolated
/// again, so that faults of other nodes cannot take it out of service.
const PROBATION: Duration = Duration::from_secs(30);
/// How long a node of an installation waits for silent seed nodes. If they have another key, their
/// gossip shows that by then: DNS may cache the addresses for 30 s, and they resolve them every 10 s.
const SEED_PATIENCE: Duration = Duration::from_secs(60);
/// The maximum number of tracked senders.
const MAX_SENDERS: usize = 1024;

/// The reason why a node that has just started is not part of its cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Isolation {
    /// Other nodes have another key, label, cluster id or time.
    #[error("the gossip of other nodes is rejected, because {0}")]
    Rejected(FrameError),
    /// No seed node responds.
    #[error(
        "no node of memberlist.join_members responds; check that they run, that UDP reaches them, and \
         whether they log rejected gossip, or set memberlist.bootstrap on the first node of a cluster"
    )]
    NoResponse,
    /// Some nodes respond, but more seed nodes are silent.
    #[error(
        "most nodes of memberlist.join_members do not respond; check that they run, and whether they \
         log rejected gossip"
    )]
    FewResponses,
    /// The node needs no seed node, but was in a cluster before.
    #[error("waiting for the other nodes of the cluster")]
    Waiting,
    /// The node would form a new cluster with fewer than this number of generators.
    #[error("a new cluster waits until {0} generators run, because of memberlist.min_generators")]
    TooFewGenerators(usize),
}

/// The state that this node keeps about the senders of gossip.
#[derive(Debug)]
pub(crate) struct Peers {
    election: IdElection,
    bound: SocketAddr,
    advertised: SocketAddr,
    bootstraps: bool,
    /// The number of generators for which this node waits; `None` if it does not wait any more.
    awaited_generators: Option<usize>,
    /// The seed nodes, without this one.
    seeds: BTreeSet<SocketAddr>,
    has_unresolved_seeds: bool,
    /// The last time that each sender reported, in milliseconds since the Unix epoch.
    clocks: BTreeMap<SocketAddr, (i64, Instant)>,
    rejected: BTreeMap<SocketAddr, (FrameError, Instant)>,
    /// The highest number of other live members since the start.
    peak_other_members: usize,
    /// Until when a node with a known cluster id waits to be contacted by the other members.
    waits_until: Instant,
    /// Until when a node of an installation waits for most of its seed nodes.
    awaits_seeds_until: Instant,
    /// Whether this node reaches a majority of the voters.
    has_quorum: bool,
    /// `None` after the probation.
    probation_ends: Option<Instant>,
}

impl Peers {
    /// Creates the state of a node that starts. `proposal` must be random.
    pub(crate) fn new(
        settings: &GossipSettings,
        bound: SocketAddr,
        advertised: SocketAddr,
        proposal: u64,
        now: Instant,
    ) -> Self {
        Self {
            election: IdElection::new(settings.cluster_id, settings.installation, proposal),
            bound,
            advertised,
            bootstraps: settings.bootstrap,
            awaited_generators: (settings.min_generators > 1).then_some(settings.min_generators),
            seeds: BTreeSet::new(),
            has_unresolved_seeds: !settings.join.is_empty(),
            clocks: BTreeMap::new(),
            rejected: BTreeMap::new(),
            peak_other_members: 0,
            waits_until: settings.cluster_id.map_or(now, |_| now + CONTACT_TIMEOUT),
            awaits_seeds_until: settings.installation.map_or(now, |_| now + SEED_PATIENCE),
            has_quorum: false,
            probation_ends: Some(now + PROBATION),
        }
    }

    /// Replaces the seed nodes. An empty result, from a lookup that timed out, changes nothing.
    pub(crate) fn set_seeds(&mut self, resolved: &ResolvedSeeds) {
        if *resolved == ResolvedSeeds::default() {
            return;
        }
        let others = resolved
            .addresses
            .iter()
            .filter(|seed| !self.is_own(**seed));
        self.seeds = others.copied().collect();
        self.has_unresolved_seeds = !resolved.failures.is_empty();
    }

    pub(crate) fn set_quorum(&mut self, has_quorum: bool) {
        self.has_quorum = has_quorum;
    }

    fn is_own(&self, address: SocketAddr) -> bool {
        let is_local = || address.ip().is_loopback() || own_address(Some(address)) == address.ip();
        [self.bound, self.advertised].contains(&address)
            || self.bound.ip().is_unspecified() && self.bound.port() == address.port() && is_local()
    }

    pub(crate) fn cluster_id(&self) -> ClaimedId {
        self.election.own()
    }

    /// Records an authentic message. Earlier versions send no cluster id.
    pub(crate) fn receive(
        &mut self,
        from: SocketAddr,
        cluster: Option<ClaimedId>,
        time_ms: i64,
        now: Instant,
    ) -> Admission {
        let admission = cluster.map_or(Admission::Accepted, |id| {
            self.election.receive(from, id, &self.seeds, now)
        });
        if admission != Admission::Rejected && self.clocks.len() < MAX_SENDERS {
            self.clocks.insert(from, (time_ms, now));
            self.rejected.remove(&from);
        }
        admission
    }

    /// Records a rejected datagram, if a node with other settings or another time can cause it.
    pub(crate) fn reject(&mut self, from: SocketAddr, reason: FrameError, now: Instant) {
        let is_from_a_node = has_other_settings(reason)
            || matches!(reason, FrameError::Stale | FrameError::OtherClusterId);
        if is_from_a_node && self.rejected.len() < MAX_SENDERS {
            self.rejected.insert(from, (reason, now));
        }
    }

    /// Processes the current members, and expires old observations.
    pub(crate) fn update(&mut self, members: &[MemberStatus], now: Instant) {
        self.clocks
            .retain(|_, (_, at)| now.duration_since(*at) < CONTACT_TIMEOUT);
        self.rejected
            .retain(|_, (_, at)| now.duration_since(*at) < CONTACT_TIMEOUT);
        let alive = || members.iter().filter(|status| status.member.is_alive);
        let others = alive().filter(|status| !status.is_self).count();
        if others > 0 && self.peak_other_members == 0 {
            // The time that this node was alone does not count as agreement with others.
            self.election.update(false, false, now);
        }
        self.peak_other_members = self.peak_other_members.max(others);
        let generators = || alive().filter(|status| status.member.role.generates());
        let has_joined =
            |status: &MemberStatus| !status.is_self && status.member.state != MemberState::Joining;
        self.awaited_generators
            .take_if(|awaited| generators().count() >= *awaited || generators().any(has_joined));
        if self.isolation(now).is_some() {
            self.probation_ends = Some(now + PROBATION);
        }
        self.probation_ends.take_if(|end| *end <= now);
        let own = self.election.own();
        if !own.is_final {
            // Only generators store the id. Other nodes must not choose a new one while all
            // generators restart.
            let agree = (others > 0 || self.isolation(now).is_none())
                && generators().next().is_some()
                && alive().all(|status| status.cluster_id == Some(own.id));
            let is_member =
                |seed: &SocketAddr| alive().any(|status| status.gossip_address == *seed);
            // A node that is alone takes the long wait: it may have lost its disk, and its cluster
            // may not have contacted it yet.
            let has_all_seeds =
                others > 0 && !self.has_unresolved_seeds && self.seeds.iter().all(is_member);
            self.election.update(agree, has_all_seeds, now);
        }
    }

    /// Returns why this node has not joined its cluster; `None` if it has, or after the probation.
    pub(crate) fn isolation(&self, now: Instant) -> Option<Isolation> {
        self.lack_of_contact(now)
            .or(self.awaited_generators.map(Isolation::TooFewGenerators))
    }

    fn lack_of_contact(&self, now: Instant) -> Option<Isolation> {
        self.probation_ends?;
        if self.peak_other_members > 0 {
            return self.outnumbered(now);
        }
        if let Some((_, reason)) = self.rejections().next() {
            return Some(Isolation::Rejected(reason));
        }
        if !self.bootstraps && (self.has_unresolved_seeds || !self.seeds.is_empty()) {
            return Some(Isolation::NoResponse);
        }
        (now < self.waits_until).then_some(Isolation::Waiting)
    }

    /// Returns why the members that this node has found may not be its cluster. Nodes with the same wrong
    /// key find each other, as when distributors and generators are updated at the same time. They are
    /// isolated if they are outnumbered by the seed nodes whose gossip they reject, or may still reject.
    fn outnumbered(&self, now: Instant) -> Option<Isolation> {
        // With most voters, this is the part that writes samples.
        if self.has_quorum && self.election.own().installation.is_some() {
            return None;
        }
        let mut rejected_seeds = self
            .rejections()
            .filter(|(from, reason)| self.seeds.contains(from) && has_other_settings(*reason));
        if let Some((_, reason)) = rejected_seeds.nth(self.peak_other_members) {
            return Some(Isolation::Rejected(reason));
        }
        let seeds = self.seeds.iter();
        let silent = seeds.filter(|seed| !self.clocks.contains_key(*seed));
        let lacks_responses = silent.count() > self.peak_other_members
            || self.seeds.is_empty() && self.has_unresolved_seeds;
        (lacks_responses && !self.bootstraps && now < self.awaits_seeds_until)
            .then_some(Isolation::FewResponses)
    }

    pub(crate) fn rejections(&self) -> impl Iterator<Item = (SocketAddr, FrameError)> {
        self.rejected
            .iter()
            .map(|(from, (reason, _))| (*from, *reason))
    }

    /// Returns the current time by the clock of each sender, in milliseconds since the Unix epoch.
    pub(crate) fn clocks(&self, now: Instant) -> Vec<(SocketAddr, i64)> {
        let clocks = self.clocks.iter().map(|(from, (time_ms, at))| {
            (
                *from,
                time_ms.saturating_add(now.duration_since(*at).as_millis() as i64),
            )
        });
        clocks.collect()
    }
}

fn has_other_settings(reason: FrameError) -> bool {
    matches!(
        reason,
        FrameError::OtherCluster | FrameError::NotEncrypted | FrameError::UnknownKey
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::MemberlistConfig;

    fn address(port: u16) -> SocketAddr {
        ([127, 0, 0, 1], port).into()
    }

    fn peers(seeds: &[u16], bootstrap: bool, now: Instant) -> Peers {
        let config = MemberlistConfig {
            bootstrap,
            ..MemberlistConfig::default()
        };
        let mut peers = Peers::new(&config.settings().unwrap(), address(1), address(1), 0, now);
        peers.set_seeds(&ResolvedSeeds {
            addresses: seeds.iter().copied().map(address).collect(),
            failures: Vec::new(),
        });
        peers
    }

    /// Returns an active generator that agrees with `peers` on the cluster id. Number 1 is the node itself.
    fn generator(number: u16, peers: &Peers) -> MemberStatus {
        MemberStatus {
            member: crate::test_members::generator(number.into()),
            gossip_address: address(number),
            heartbeat_age: Duration::ZERO,
            load: 0.0,
            has_our_cluster_seed: true,
            protocols: None,
            cluster_id: Some(peers.cluster_id().id),
            settings_digest: None,
            change_notice: "".into(),
            report: "".into(),
            is_self: number == 1,
        }
    }

    #[test]
    fn new_cluster_waits_for_enough_generators_but_a_running_one_is_joined() {
        use MemberState::{Active, Joining};
        let waits = Some(Isolation::TooFewGenerators(3));
        for (case, others, want) in [
            ("alone", &[][..], waits),
            ("two of three", &[(Joining, true)], waits),
            ("three", &[(Joining, true), (Joining, true)], None),
            ("one is dead", &[(Joining, true), (Active, false)], waits),
            ("a running cluster", &[(Active, true)], None),
        ] {
            let config = MemberlistConfig {
                min_generators: 3,
                ..MemberlistConfig::default()
            };
            let (settings, now) = (config.settings().unwrap(), Instant::now());
            let mut peers = Peers::new(&settings, address(1), address(1), 0, now);
            let mut members = vec![generator(1, &peers)];
            for (number, (state, is_alive)) in (2..).zip(others) {
                let mut other = generator(number, &peers);
                (other.member.state, other.member.is_alive) = (*state, *is_alive);
                members.push(other);
            }
            peers.update(&members, now);
            assert_eq!(peers.isolation(now), want, "{case}");
            let later = now + 2 * PROBATION;
            peers.update(&members[..1], later);
            assert_eq!(peers.isolation(later), want, "{case}, alone again");
        }
    }

    #[test]
    fn two_nodes_with_a_new_key_are_isolated_before_the_others_contact_them() {
        let few = Some(Isolation::FewResponses);
        let wrong_key = Some(Isolation::Rejected(FrameError::UnknownKey));
        for (case, installation, responding, rejected, has_quorum, seconds, want) in [
            ("most seeds are silent", "a", 2..3, 0..0, false, 0, few),
            ("most seeds respond", "a", 2..5, 0..0, false, 0, None),
            ("the others stay silent", "a", 2..3, 0..0, false, 60, None),
            (
                "they have the old key",
                "a",
                2..3,
                3..6,
                false,
                60,
                wrong_key,
            ),
            (
                "most generators have the new key",
                "a",
                2..3,
                3..6,
                true,
                0,
                None,
            ),
            ("no installation", "", 2..3, 0..0, false, 0, None),
        ] {
            let config = MemberlistConfig {
                installation: installation.to_owned(),
                ..MemberlistConfig::default()
            };
            let (settings, start) = (config.settings().unwrap(), Instant::now());
            let mut peers = Peers::new(&settings, address(1), address(1), 0, start);
            peers.set_seeds(&ResolvedSeeds {
                addresses: (1..6).map(address).collect(),
                failures: Vec::new(),
            });
            let now = start + Duration::from_secs(seconds);
            for port in responding {
                peers.receive(address(port), None, 0, now);
                peers.peak_other_members += 1;
            }
            for port in rejected {
                peers.reject(address(port), FrameError::UnknownKey, now);
            }
            peers.set_quorum(has_quorum);
            assert_eq!(peers.isolation(now), want, "{case}");
        }
    }

    #[test]
    fn node_is_isolated_until_its_cluster_accepts_it() {
        let wrong_key = Some(Isolation::Rejected(FrameError::UnknownKey));
        for (case, seeds, bootstrap, others, rejected, want) in [
            ("its own seed", &[1][..], false, 0, &[][..], None),
            (
                "silent seed",
                &[1, 2],
                false,
                0,
                &[],
                Some(Isolation::NoResponse),
            ),
            ("bootstrap", &[1, 2], true, 0, &[], None),
            ("bootstrap with a wrong key", &[1], true, 0, &[9], wrong_key),
            (
                "another node has a wrong key",
                &[2, 3],
                false,
                1,
                &[3],
                None,
            ),
            (
                "two with a wrong key",
                &[2, 3, 4],
                false,
                1,
                &[3, 4],
                wrong_key,
            ),
            ("strangers", &[2], false, 1, &[8, 9], None),
        ] {
            let now = Instant::now();
            let mut peers = peers(seeds, bootstrap, now);
            peers.peak_other_members = others;
            for port in rejected {
                peers.reject(address(*port), FrameError::UnknownKey, now);
            }
            assert_eq!(peers.isolation(now), want, "{case}");
        }
    }

    #[test]
    fn generator_that_is_alone_chooses_an_id_after_ten_minutes_unless_it_is_isolated() {
        for (seeds, want) in [(&[1][..], true), (&[1, 2], false)] {
            let start = Instant::now();
            let mut peers = peers(seeds, false, start);
            let members = [generator(1, &peers)];
            for (seconds, is_final) in [(0, false), (599, false), (600, want)] {
                peers.update(&members, start + Duration::from_secs(seconds));
                assert_eq!(peers.cluster_id().is_final, is_final, "{seeds:?} {seconds}");
            }
        }
    }

    #[test]
    fn working_node_is_not_isolated_by_a_new_one_with_a_wrong_key() {
        let mut peers = peers(&[1], false, Instant::now());
        let later = Instant::now() + PROBATION;
        peers.update(&[], later);
        peers.reject(address(2), FrameError::UnknownKey, later);
        assert_eq!(peers.isolation(later), None);
    }
}
