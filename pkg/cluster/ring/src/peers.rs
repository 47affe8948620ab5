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
use crate::remembered_peers::RememberedPeers;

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
    /// The cluster has nodes of 0.1.0.
    #[error(
        "this version does not join a cluster with nodes of 0.1.0; upgrade all nodes to 0.2.0 first, or stop \
         all nodes and then start them with this version"
    )]
    OldCluster,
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
    /// Whether this node is a seed node or has none, so that the others contact it.
    is_seed: bool,
    pub(crate) remembered: RememberedPeers,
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
    /// Whether the version gate keeps this node out of its cluster.
    pub(crate) is_held_back: bool,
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
            is_seed: settings.join.is_empty(),
            remembered: RememberedPeers::new(&settings.remembered_peers, now),
            clocks: BTreeMap::new(),
            rejected: BTreeMap::new(),
            peak_other_members: 0,
            waits_until: settings.cluster_id.map_or(now, |_| now + CONTACT_TIMEOUT),
            awaits_seeds_until: settings.installation.map_or(now, |_| now + SEED_PATIENCE),
            has_quorum: false,
            is_held_back: false,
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
        self.is_seed = self.seeds.len() < resolved.addresses.len();
        self.has_unresolved_seeds = !resolved.failures.is_empty();
    }

    pub(crate) fn set_quorum(&mut self, has_quorum: bool) {
        self.has_quorum = has_quorum;
    }

    pub(crate) fn is_in_probation(&self) -> bool {
        self.probation_ends.is_some()
    }

    fn is_own(&self, address: SocketAddr) -> bool {
        let is_local = || address.ip().is_loopback() || own_address(Some(address)) == address.ip();
        [self.bound, self.advertised].contains(&address)
            || self.bound.ip().is_unspecified() && self.bound.port() == address.port() && is_local()
    }

    pub(crate) fn cluster_id(&self) -> ClaimedId {
        self.election.own()
    }

    /// Records an authentic message. The first 0.1.0 sends no cluster id.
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
        let other_members = alive().filter(|status| !status.is_self);
        let others = other_members.clone().count();
        let has_seed = self.is_seed || self.seeds.iter().any(|seed| self.clocks.contains_key(seed));
        let addresses = other_members.map(|status| status.gossip_address);
        self.remembered.update(addresses, has_seed, now);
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
        if self.is_held_back {
            return Some(Isolation::OldCluster);
        }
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
mod tests;
