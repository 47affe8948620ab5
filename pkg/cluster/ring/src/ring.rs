//! This node's membership in the hash ring, which assigns traces to generators. [`Ring`] sets the
//! state of this node, and reads that of the other members.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use lifecycle::{Shutdown, TaskGroup};
use model::Clock;
use parking_lot::Mutex;
use placement::{Member, MemberState, NodeReport, Role};
use tokio::net::UdpSocket;
use tokio::sync::{Notify, watch};
use tokio::time::timeout;

use self::diagnostics::SettingsComparison;
pub use self::former_generators::FormerGenerator;
use self::former_generators::KnownGenerators;
use self::reports::Reports;
use self::summary::{common_protocol, desired_generators};
use crate::advertised_address::{self, with_grpc_address};
use crate::config::GossipSettings;
use crate::gossip::advertised_state::AdvertisedState;
use crate::gossip::membership::{Duplicate, Membership};
use crate::gossip::seed_nodes;
use crate::gossip::{self, DatagramSocket, Gossip, MemberStatus, StoppedGenerator};
use crate::lifecycler::Lifecycler;
use crate::metrics::RingMetrics;
use crate::peers::Peers;
use crate::protocol_versions::ProtocolVersions;
use crate::ring_view::RingView;
use crate::time;

mod diagnostics;
mod former_generators;
mod reports;
mod summary;

/// How long the start waits for the names of seed nodes. They are resolved again later.
const FIRST_RESOLVE_TIMEOUT: Duration = Duration::from_secs(2);

/// The fixed properties of this node in the ring.
#[derive(Clone, Debug)]
pub struct Identity {
    /// Its id, unique in the cluster.
    pub id: Arc<str>,
    /// A number that increases with each start; see [`Node`](crate::Node).
    pub incarnation: u64,
    /// Its role.
    pub role: Role,
    /// Its availability zone, or empty.
    pub zone: Arc<str>,
    /// The address at which other nodes reach its internal gRPC.
    pub address: SocketAddr,
    /// The seed of its tokens.
    pub token_seed: u64,
    /// The version of its software.
    pub version: Arc<str>,
    /// The fingerprint of its cluster seed, from
    /// [`RingConfig::cluster_seed_fingerprint`](crate::config::RingConfig).
    pub cluster_seed: String,
}

/// This node in the ring. Clones share it.
#[derive(Clone, Debug)]
pub struct Ring(Arc<Shared>);

/// The state that the handle and the gossip task share.
#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) identity: Identity,
    /// The address at which other nodes reach the gossip of this one.
    pub(crate) gossip_address: SocketAddr,
    pub(crate) metrics: RingMetrics,
    /// Notified when the state of this node has changed.
    pub(crate) changed: Notify,
    /// Triggered when this node leaves the cluster.
    pub(crate) leaving: Shutdown,
    pub(crate) ended: watch::Sender<bool>,
    view: RingView,
    members: ArcSwap<Vec<MemberStatus>>,
    stopped: ArcSwap<Vec<StoppedGenerator>>,
    known_generators: Mutex<KnownGenerators>,
    forgotten: ArcSwap<BTreeMap<String, u64>>,
    own: Mutex<OwnState>,
    pub(crate) peers: Mutex<Peers>,
    settings: Mutex<SettingsComparison>,
    reports: Mutex<Reports>,
    pub(crate) clock: Clock,
}

/// The state of this node, and what it has logged about others.
#[derive(Debug)]
struct OwnState {
    lifecycler: Lifecycler,
    load: f64,
    announcement: Arc<str>,
    /// Whether this node will not start again.
    is_removed: bool,
    /// The dead nodes that an operator asked this node to forget: their last incarnation, and the
    /// time of the request.
    forgotten: BTreeMap<String, (u64, Instant)>,
    duplicate: Option<Duplicate>,
    last_heard: Option<Instant>,
    /// Members for which another cluster seed was logged.
    logged_seeds: BTreeSet<Arc<str>>,
    /// Members for which the lack of a common protocol version was logged.
    logged_protocols: BTreeSet<Arc<str>>,
}

/// The address of gossip cannot be bound.
#[derive(Debug, thiserror::Error)]
#[error("cannot receive gossip at {address}/UDP, check memberlist.bind_addr and bind_port")]
pub struct StartRingError {
    address: SocketAddr,
    source: io::Error,
}

/// A member cannot be forgotten.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ForgetError {
    /// There is no member with this id.
    #[error("there is no member with this id")]
    Unknown,
    /// It is alive, and would be in the list again at once.
    #[error("the member is alive; stop it, and it is removed by itself")]
    Alive,
}

impl Ring {
    /// Joins the cluster. The node accepts no spans until [`set_state`](Self::set_state). It is not
    /// an error if no other node answers.
    ///
    /// # Errors
    ///
    /// [`StartRingError`] if the address cannot be bound.
    pub async fn start(
        settings: GossipSettings,
        identity: Identity,
        clock: Clock,
        metrics: RingMetrics,
        tasks: &TaskGroup,
    ) -> Result<Self, StartRingError> {
        let address = settings.bind;
        let failed = |source| StartRingError { address, source };
        let socket = UdpSocket::bind(address).await.map_err(failed)?;
        let bound = socket.local_addr().map_err(failed)?;
        #[cfg(target_os = "linux")]
        if let Err(error) = crate::gossip::frame::socket_filter::attach(&socket) {
            tracing::debug!(%error, "cannot attach the socket filter for gossip");
        }
        let socket = Arc::new(socket);
        Ok(Self::with_socket(socket, bound, settings, identity, clock, metrics, tasks).await)
    }

    /// Joins the cluster as [`start`](Self::start), over the socket of a simulation.
    pub async fn with_socket(
        socket: Arc<dyn DatagramSocket>,
        bound: SocketAddr,
        settings: GossipSettings,
        identity: Identity,
        clock: Clock,
        metrics: RingMetrics,
        tasks: &TaskGroup,
    ) -> Self {
        let resolve = seed_nodes::resolve(&*socket, &settings.join);
        let resolved = timeout(FIRST_RESOLVE_TIMEOUT, resolve).await;
        let resolved = resolved.unwrap_or_default();
        let gossip_address = advertised_address::gossip_address(&settings, bound, &resolved);
        gossip::warn_if_unprotected(&settings, bound);
        let identity = with_grpc_address(identity, gossip_address.ip());
        let now = time::now();
        let mut peers = Peers::new(&settings, bound, gossip_address, rand::random(), now);
        peers.set_seeds(&resolved);
        let shared = Arc::new(Shared {
            peers: Mutex::new(peers),
            settings: Mutex::default(),
            reports: Mutex::default(),
            clock,
            gossip_address,
            metrics,
            changed: Notify::new(),
            leaving: Shutdown::new(),
            ended: watch::Sender::new(false),
            view: RingView::default(),
            members: ArcSwap::default(),
            stopped: ArcSwap::default(),
            known_generators: Mutex::default(),
            forgotten: ArcSwap::default(),
            own: Mutex::new(OwnState {
                lifecycler: Lifecycler::new(identity.role, now),
                load: 0.0,
                announcement: Arc::default(),
                is_removed: false,
                forgotten: BTreeMap::new(),
                duplicate: None,
                last_heard: None,
                logged_seeds: BTreeSet::new(),
                logged_protocols: BTreeSet::new(),
            }),
            identity,
        });
        tracing::info!(
            id = %shared.identity.id,
            gossip = %gossip_address,
            grpc = %shared.identity.address,
            "joining the cluster"
        );
        let mut own = shared
            .advertised_state(shared.identity.incarnation, now)
            .member;
        own.is_alive = true;
        shared.view.update(vec![own]);
        let (seeds, resolved) = watch::channel(resolved);
        if !settings.join.is_empty() {
            let socket = Arc::clone(&socket);
            let resolve = gossip::resolve_seeds(socket, settings.clone(), shared.clone(), seeds);
            tasks.spawn("gossip-seeds", resolve);
        }
        let gossip = Gossip {
            socket,
            settings,
            shared: shared.clone(),
            seeds: resolved,
        };
        tasks.spawn("gossip", Box::pin(gossip.run()));
        Self(shared)
    }

    /// Returns the ring as this node sees it. It is updated with each change.
    pub fn view(&self) -> RingView {
        self.0.view.clone()
    }

    /// Returns the address at which other nodes reach the gossip of this one.
    pub fn gossip_address(&self) -> SocketAddr {
        self.0.gossip_address
    }

    /// Returns the gossip addresses of recent members, for [`GossipSettings::remembered_peers`] of the next start.
    pub fn remembered_peers(&self) -> BTreeSet<SocketAddr> {
        self.0.peers.lock().remembered.addresses()
    }

    /// Returns the fixed properties of this node.
    pub fn identity(&self) -> &Identity {
        &self.0.identity
    }

    /// Sets the state of this node. A generator that becomes active gets its tokens in steps,
    /// within three seconds.
    pub fn set_state(&self, state: MemberState) {
        self.change_lifecycle(|lifecycler, now| lifecycler.set_state(state, now));
    }

    /// Keeps this generator read-only for some time, or until fewer than half of the generators are active.
    pub fn quarantine(&self, duration: Duration) {
        self.change_lifecycle(|lifecycler, now| lifecycler.quarantine(now + duration));
    }

    /// Sets whether this node is read-only instead of active, as an operator requested.
    pub fn set_read_only(&self, is_read_only: bool) {
        self.change_lifecycle(|lifecycler, now| lifecycler.set_read_only(is_read_only, now));
    }

    /// Sets whether this node is joining instead of active, because of a fault.
    pub fn set_suspended(&self, is_suspended: bool) {
        self.change_lifecycle(|lifecycler, now| lifecycler.set_suspended(is_suspended, now));
    }

    /// Changes the state of this node, and publishes it at once.
    fn change_lifecycle(&self, change: impl FnOnce(&mut Lifecycler, Instant)) {
        change(&mut self.0.own.lock().lifecycler, time::now());
        self.0.changed.notify_one();
    }

    /// Sets the load of this node as a share of its capacity: the larger one of CPU and memory. 1
    /// is fully loaded.
    pub fn set_load(&self, load: f64) {
        // Each change is sent to all nodes, so the load is rounded to hundredths.
        let load = if load.is_finite() { load.max(0.0) } else { 0.0 };
        self.0.own.lock().load = (load * 100.0).round() / 100.0;
    }

    /// Returns the state that this node advertises, and the number of tokens for which it accepts
    /// spans.
    pub fn state(&self) -> (MemberState, u16) {
        self.0.own.lock().lifecycler.at(time::now())
    }

    /// Whether another node has the id of this one.
    pub fn has_duplicate(&self) -> bool {
        self.0.own.lock().duplicate.is_some()
    }

    /// Returns all members sorted by id, this node included.
    pub fn members(&self) -> Arc<Vec<MemberStatus>> {
        self.0.members.load_full()
    }

    /// Returns the number of distributors that accept spans from clients, at least 1. Cluster-wide
    /// limits are divided by it.
    pub fn live_distributors(&self) -> usize {
        // A read-only node with both roles still accepts spans as a distributor, for other
        // generators.
        let accepts_spans = |state| matches!(state, MemberState::Active | MemberState::ReadOnly);
        let is_one = |member: &Member| {
            member.is_alive && member.role.distributes() && accepts_spans(member.state)
        };
        let members = self.members();
        let count = members
            .iter()
            .filter(|status| is_one(&status.member))
            .count();
        count.max(1)
    }

    /// Returns the number of generators that would have a load of 70 % with the current traffic, at
    /// least 1. It is higher if the series of the largest tenants would not fit on so few.
    pub fn desired_generators(&self) -> u64 {
        desired_generators(&self.members(), &self.reports())
    }

    /// Returns the time since the last heartbeat of any other node; `None` if there was none.
    /// Heartbeats that waited while this process was frozen do not count. So after a freeze this is
    /// at least the time that the freeze took, until new gossip arrives. Until then, this node
    /// cannot know whether others have taken over its tokens.
    pub fn last_heard(&self) -> Option<Duration> {
        self.0.own.lock().last_heard.map(time::since)
    }

    /// Removes a dead member from the lists of all nodes. Without that, they remove it after ten
    /// minutes. If the node starts again, it becomes a member again.
    ///
    /// # Errors
    ///
    /// [`ForgetError`] if there is no such member, or it is alive.
    pub fn forget(&self, id: &str) -> Result<(), ForgetError> {
        let members = self.members();
        let member_status = members.iter().find(|status| &*status.member.id == id);
        let is_missed = |(_, report): &(_, NodeReport)| report.unanswered.contains_key(id);
        let incarnation = match member_status.map(|status| &status.member) {
            Some(member) if member.is_alive => return Err(ForgetError::Alive),
            Some(member) => member.incarnation,
            // Generators remember a voter for longer than gossip does. An incarnation is a start time.
            None if self.reports().iter().any(is_missed)
                || self.stopped_generators().iter().any(|it| &*it.id == id) =>
            {
                self.0.clock.unix_millis().unsigned_abs()
            }
            None => return Err(ForgetError::Unknown),
        };
        let entry = (incarnation, time::now());
        self.0.own.lock().forgotten.insert(id.to_owned(), entry);
        self.0.changed.notify_one();
        Ok(())
    }

    /// Returns the nodes that an operator asked any node to forget in the last ten minutes, each
    /// with its last incarnation.
    pub fn forgotten(&self) -> Arc<BTreeMap<String, u64>> {
        self.0.forgotten.load_full()
    }

    /// Tells the other nodes that this one will not start again, and that object storage has its
    /// spans. Call it before [`Ring::leave`].
    pub fn announce_removal(&self) {
        self.0.own.lock().is_removed = true;
    }

    /// Leaves the cluster: the other nodes remove this one at once. Returns when the message has
    /// been sent, after three rounds of gossip. Cancel-safe.
    pub async fn leave(&self) {
        self.0.leaving.trigger();
        let mut ended = self.0.ended.subscribe();
        // Fails only if the gossip task no longer exists, and then there is nothing to wait for.
        let _ = ended.wait_for(|ended| *ended).await;
    }

    /// Returns the generators that have left and not returned, sorted by id. They are listed for a
    /// while, because queries miss the recent spans on their disks.
    pub fn stopped_generators(&self) -> Arc<Vec<StoppedGenerator>> {
        self.0.stopped.load_full()
    }
}

impl Shared {
    /// Returns the state of this node for gossip.
    pub(crate) fn advertised_state(&self, incarnation: u64, now: Instant) -> AdvertisedState {
        let change_notice = Arc::clone(&self.settings.lock().change_notice);
        let own = self.own.lock();
        let (state, tokens) = own.lifecycler.at(now);
        let identity = &self.identity;
        AdvertisedState {
            member: Member {
                id: identity.id.clone(),
                incarnation,
                role: identity.role,
                state,
                zone: identity.zone.clone(),
                address: identity.address,
                token_seed: identity.token_seed,
                tokens,
                version: identity.version.clone(),
                is_alive: false,
            },
            load: own.load,
            cluster_seed: identity.cluster_seed.clone(),
            protocols: Some(ProtocolVersions::OURS),
            cluster_id: Some(self.peers.lock().cluster_id().id),
            settings_digest: self.settings.lock().digest,
            change_notice,
            announcement: Arc::clone(&own.announcement),
            report: self.reports.lock().own(),
            has_left: false,
            is_removed: own.is_removed,
        }
    }

    /// Replaces the member list.
    pub(crate) fn update_members(
        &self,
        membership: Membership,
        hears_old_nodes: bool,
        last_heard: Option<Instant>,
        now: Instant,
    ) {
        let Membership {
            mut members,
            duplicate,
            stopped,
            forgotten,
        } = membership;
        let (list, assignments) = self.apply_reports(&mut members);
        self.forgotten.store(Arc::new(forgotten));
        self.record_duplicate(duplicate, now);
        self.log_incompatible(&members);
        self.compare_settings(&members, now);
        self.peers.lock().update(&members, now);
        self.own.lock().last_heard = last_heard;
        let (state, tokens) = self.own.lock().lifecycler.at(now);
        self.metrics.own(state, tokens, duplicate.is_some());
        let desired = desired_generators(&members, &self.reports.lock().parsed);
        self.metrics.members(&members, desired);
        let protocol = common_protocol(&members).filter(|_| !hears_old_nodes);
        self.metrics.protocol(protocol);
        self.own.lock().lifecycler.review_quarantine(&list, now);
        // The lock covers all three lists, so that a query finds a generator that moves between them.
        let mut known = self.known_generators.lock();
        known.update(&members, &stopped, self.clock.unix_nanos());
        self.stopped.store(Arc::new(stopped));
        self.members.store(Arc::new(members));
        drop(known);
        let old = self.view.placement();
        let assignments = assignments.filter(|it| it != old.assignments());
        if old.members() != list {
            self.metrics.changes.inc();
        } else if assignments.is_none() {
            return;
        }
        // One step, so that the balancer sees that a choice has vanished together with its generator.
        let mut new = old.with(list);
        if let Some(assignments) = assignments {
            new = new.with_assignments(assignments);
        }
        self.view.replace(new);
    }

    /// Returns the dead nodes to forget, with their last incarnation. The incarnation is `None`
    /// once the request is older than `max_age`; after that the node is not returned again.
    pub(crate) fn forgotten(&self, max_age: Duration, now: Instant) -> Vec<(String, Option<u64>)> {
        let mut own = self.own.lock();
        let is_recent = |since: Instant| now.saturating_duration_since(since) < max_age;
        let all = own.forgotten.iter();
        let nodes = all
            .map(|(id, (until, since))| (id.clone(), is_recent(*since).then_some(*until)))
            .collect();
        own.forgotten.retain(|_, (_, since)| is_recent(*since));
        nodes
    }

    /// Returns whether a live member has this gossip address.
    pub(crate) fn has_live_member_at(&self, address: SocketAddr) -> bool {
        (self.members.load().iter()).any(|it| it.gossip_address == address && it.member.is_alive)
    }

    /// Whether any other node is alive.
    pub(crate) fn has_others(&self) -> bool {
        let members = self.members.load();
        members
            .iter()
            .any(|status| !status.is_self && status.member.is_alive)
    }
}

#[cfg(test)]
mod tests;
