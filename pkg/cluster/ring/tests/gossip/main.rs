//! Gossip over real sockets, in virtual time: nodes that find each other, and nodes that must not.
#![allow(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    reason = "a test fails by panicking"
)]

use std::io;
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::ops::Deref;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use chitchat::transport::UdpTransport;
use chitchat::{ChitchatConfig, ChitchatId, spawn_chitchat};
use lifecycle::TaskGroup;
use model::Clock;
use parking_lot::Mutex;
use placement::{MemberState, Role};
use rand::Rng as _;
use settings::Secret;
use spanmill_ring::{DatagramSocket, ForgetError, Identity, MemberlistConfig, Ring, RingMetrics};
use telemetry::{MetricsRegistry, encode_metrics, new_metrics_registry};
use tokio::runtime::{EnterGuard, Runtime};

use self::virtual_time::{clock, new_runtime, step, wait};

mod foreign_datagrams;
mod frame_corpus;
mod traffic;
mod virtual_time;

/// The name of a seed node that a test resolves itself.
const NAME: &str = "gossip.test";

/// How a node is started.
#[derive(Clone)]
struct Plan {
    id: &'static str,
    incarnation: u64,
    role: Role,
    zone: String,
    port: u16,
    label: &'static str,
    keys: Vec<[u8; 32]>,
    join: Vec<SocketAddr>,
}

/// A node with a runtime of its own, so that it can be killed.
struct Node {
    ring: Ring,
    metrics: MetricsRegistry,
    runtime: Rc<Runtime>,
}

/// A ring whose methods read the virtual time of its node.
struct EnteredRing<'a> {
    ring: &'a Ring,
    _runtime: EnterGuard<'a>,
}

impl Deref for EnteredRing<'_> {
    type Target = Ring;

    fn deref(&self) -> &Ring {
        self.ring
    }
}

/// Returns a loopback address that no other process uses. Nodes keep sending to the port of a dead node, so no
/// node of another test may get that port.
fn own_ip() -> Ipv4Addr {
    let [_, a, b, c] = std::process::id().to_be_bytes();
    Ipv4Addr::new(127, a | 0x40, b, c)
}

fn generator(id: &'static str) -> Plan {
    Plan {
        id,
        incarnation: 1,
        role: Role::Generator,
        zone: String::new(),
        port: 0,
        label: "here",
        keys: vec![[7; 32]],
        join: Vec::new(),
    }
}

/// A UDP socket with its own resolver for [`NAME`].
#[derive(Debug)]
struct Named {
    socket: tokio::net::UdpSocket,
    address: Arc<Mutex<Option<SocketAddr>>>,
}

#[async_trait]
impl DatagramSocket for Named {
    async fn send_to(&self, datagram: &[u8], to: SocketAddr) -> io::Result<usize> {
        self.socket.send_to(datagram, to).await
    }

    async fn recv_from(&self, buffer: &mut [u8]) -> io::Result<(usize, SocketAddr)> {
        self.socket.recv_from(buffer).await
    }

    async fn look_up(&self, name: &str, _port: u16) -> io::Result<Vec<SocketAddr>> {
        assert_eq!(name, NAME);
        let found = *self.address.lock();
        found.map_or(Err(io::ErrorKind::NotFound.into()), |found| Ok(vec![found]))
    }
}

impl Plan {
    fn joining(mut self, nodes: &[&Node]) -> Self {
        self.join = nodes.iter().map(|node| node.address()).collect();
        self
    }

    fn start(&self) -> Node {
        let join = self.join.iter().map(SocketAddr::to_string).collect();
        self.start_over(join, None)
    }

    /// Starts a node with these seed nodes. `name` is the current address of [`NAME`], if a test uses it.
    fn start_over(
        &self,
        join_members: Vec<String>,
        name: Option<Arc<Mutex<Option<SocketAddr>>>>,
    ) -> Node {
        let config = MemberlistConfig {
            bind_addr: vec![own_ip().to_string()],
            bind_port: self.port,
            join_members,
            cluster_label: self.label.to_owned(),
            secret_keys: self
                .keys
                .iter()
                .map(|key| Secret::new(STANDARD.encode(key)))
                .collect(),
            ..MemberlistConfig::default()
        };
        let identity = Identity {
            id: self.id.into(),
            incarnation: self.incarnation,
            role: self.role,
            zone: self.zone.as_str().into(),
            address: ([127, 0, 0, 1], 9095).into(),
            token_seed: 1,
            version: "test".into(),
            cluster_seed: "seed".to_owned(),
        };
        let mut metrics = new_metrics_registry();
        let runtime = new_runtime();
        let (settings, clock) = (config.settings().unwrap(), clock());
        let of_ring = RingMetrics::register(&mut metrics);
        let tasks = TaskGroup::new();
        let ring = runtime.block_on(async {
            let Some(address) = name else {
                let started = Ring::start(settings, identity, clock, of_ring, &tasks);
                return started.await.unwrap();
            };
            let socket = tokio::net::UdpSocket::bind(settings.bind).await.unwrap();
            let bound = socket.local_addr().unwrap();
            let socket = Arc::new(Named { socket, address });
            Ring::with_socket(socket, bound, settings, identity, clock, of_ring, &tasks).await
        });
        Node {
            ring,
            metrics,
            runtime,
        }
    }

    fn start_active(&self) -> Node {
        let node = self.start();
        node.ring().set_state(MemberState::Active);
        node
    }
}

impl Node {
    fn ring(&self) -> EnteredRing<'_> {
        EnteredRing {
            ring: &self.ring,
            _runtime: self.runtime.enter(),
        }
    }

    fn address(&self) -> SocketAddr {
        self.ring().gossip_address()
    }

    /// Returns the id and state of the members that are alive.
    fn alive(&self) -> Vec<(String, MemberState)> {
        let members = self.ring().members();
        let members = members.iter().map(|status| &status.member);
        members
            .filter(|member| member.is_alive)
            .map(|member| (member.id.to_string(), member.state))
            .collect()
    }

    /// Waits until exactly these members are alive and active.
    fn waits_for(&self, ids: &[&str]) {
        let want: Vec<_> = ids
            .iter()
            .map(|id| ((*id).to_owned(), MemberState::Active))
            .collect();
        wait(|| (self.alive() == want).then_some(()), || self.alive());
    }

    fn metric(&self, line: &str) -> u64 {
        let text = encode_metrics(&self.metrics);
        let value = text.lines().find_map(|found| found.strip_prefix(line));
        value.map_or(0, |value| value.trim().parse().unwrap())
    }

    fn waits_for_metric(&self, line: &str, at_least: u64) {
        wait(
            || (self.metric(line) >= at_least).then_some(()),
            || encode_metrics(&self.metrics),
        );
    }

    fn rejected(&self, reason: &str, at_least: u64) {
        self.waits_for_metric(&of_reason(reason), at_least);
    }

    fn leave(self) {
        let ring = self.ring.clone();
        let left = self.runtime.spawn(async move { ring.leave().await });
        wait(|| left.is_finished().then_some(()), || "leaving");
    }

    /// Stops the node without leaving the cluster.
    fn kill(self) {
        drop(self.runtime);
    }
}

fn of_reason(reason: &str) -> String {
    format!("spanmill_ring_gossip_refused_total{{reason=\"{reason}\"}}")
}

/// A socket that a node contacts as its seed node.
fn tap() -> (UdpSocket, SocketAddr) {
    let tap = UdpSocket::bind((own_ip(), 0)).unwrap();
    let address = tap.local_addr().unwrap();
    tap.set_nonblocking(true).unwrap();
    (tap, address)
}

#[test]
fn nodes_find_each_other_and_see_each_change() {
    let a = generator("a").start_active();
    let b = generator("b").joining(&[&a]).start_active();
    let mut plan = generator("c").joining(&[&b]);
    plan.role = Role::All;
    plan.zone = "z1".to_owned();
    let c = plan.start();
    c.ring().set_load(0.456);
    for node in [&a, &b, &c] {
        let want = [
            ("a".to_owned(), MemberState::Active),
            ("b".to_owned(), MemberState::Active),
            ("c".to_owned(), MemberState::Joining),
        ];
        wait(|| (node.alive() == want).then_some(()), || node.alive());
        assert_eq!(node.ring().live_distributors(), 1);
    }
    let view = a.ring().view();
    let changes = view.changes();
    c.ring().set_state(MemberState::Active);
    for node in [&a, &b, &c] {
        node.waits_for(&["a", "b", "c"]);
    }
    let status = wait(
        || {
            let members = a.ring().members();
            let found = members.iter().find(|status| &*status.member.id == "c");
            found.filter(|status| status.load > 0.0).cloned()
        },
        || a.ring().members(),
    );
    assert_eq!(status.load, 0.46);
    assert_eq!(&*status.member.zone, "z1");
    assert_eq!(status.gossip_address, c.address());
    assert!(status.has_our_cluster_seed && !status.is_self);
    let tokens = || {
        let placement = view.placement();
        placement
            .members()
            .iter()
            .map(|member| member.tokens)
            .collect::<Vec<_>>()
    };
    wait(|| (tokens() == [512, 512, 512]).then_some(()), tokens);
    assert!(changes.has_changed().unwrap());
}

#[test]
fn name_of_a_seed_node_is_resolved_until_it_has_an_address() {
    let a = generator("a").start_active();
    let name = Arc::default();
    let b = generator("b").start_over(vec![NAME.to_owned()], Some(Arc::clone(&name)));
    b.ring().set_state(MemberState::Active);
    b.waits_for(&["b"]);
    *name.lock() = Some(a.address());
    a.waits_for(&["a", "b"]);
    b.waits_for(&["a", "b"]);
    // Another node replaces it at another address, and knows no other node.
    a.kill();
    let c = generator("c").start_active();
    *name.lock() = Some(c.address());
    b.waits_for(&["b", "c"]);
    c.waits_for(&["b", "c"]);
}

#[test]
fn node_that_leaves_is_removed_and_a_dead_one_stays_until_it_is_forgotten() {
    let a = generator("a").start_active();
    let b = generator("b").joining(&[&a]).start_active();
    let c = generator("c").joining(&[&a]).start_active();
    for node in [&a, &b, &c] {
        node.waits_for(&["a", "b", "c"]);
    }
    assert_eq!(a.ring().forget("c"), Err(ForgetError::Alive));
    assert_eq!(a.ring().forget("d"), Err(ForgetError::Unknown));
    c.leave();
    for node in [&a, &b] {
        wait(
            || (node.ring().members().len() == 2).then_some(()),
            || node.ring().members(),
        );
    }
    let d = generator("d").joining(&[&a]).start_active();
    a.waits_for(&["a", "b", "d"]);
    d.waits_for(&["a", "b", "d"]);
    b.kill();
    a.waits_for(&["a", "d"]);
    d.waits_for(&["a", "d"]);
    let dead = a.ring().members();
    assert_eq!(dead.len(), 3, "{dead:#?}");
    let owner = a.ring().view().placement();
    assert!(
        owner
            .members()
            .iter()
            .any(|member| &*member.id == "b" && !member.owns_tokens())
    );
    a.ring().forget("b").unwrap();
    for node in [&a, &d] {
        wait(
            || (node.ring().members().len() == 2).then_some(()),
            || node.ring().members(),
        );
    }
}

#[test]
fn restarted_node_replaces_its_earlier_incarnation() {
    let a = generator("a").start_active();
    let mut plan = generator("b").joining(&[&a]);
    let b = plan.start_active();
    a.waits_for(&["a", "b"]);
    plan.port = b.address().port();
    b.kill();
    plan.incarnation = 2;
    let b = plan.start_active();
    let lives = || -> Vec<u64> {
        let members = a.ring().members();
        members
            .iter()
            .map(|status| status.member.incarnation)
            .collect()
    };
    wait(|| (lives() == [1, 2]).then_some(()), lives);
    a.waits_for(&["a", "b"]);
    b.waits_for(&["a", "b"]);
    assert!(!a.ring().has_duplicate() && !b.ring().has_duplicate());
}

#[test]
fn later_one_of_two_nodes_with_the_same_id_is_inactive_until_the_other_stops() {
    let witness = generator("w").start_active();
    let early = generator("a").joining(&[&witness]).start_active();
    witness.waits_for(&["a", "w"]);
    let mut plan = generator("a").joining(&[&witness]);
    plan.incarnation = 2;
    plan.zone = "other".to_owned();
    let late = plan.start_active();
    wait(
        || late.ring().has_duplicate().then_some(()),
        || late.ring().members(),
    );
    wait(
        || early.ring().has_duplicate().then_some(()),
        || early.ring().members(),
    );
    assert_eq!(late.ring().state(), (MemberState::Joining, 0));
    assert_eq!(early.ring().state().0, MemberState::Active);
    let zone = || -> Vec<String> {
        let members = witness.ring().members();
        members
            .iter()
            .map(|status| status.member.zone.to_string())
            .collect()
    };
    assert_eq!(zone(), ["", ""]);
    early.leave();
    wait(|| (zone() == ["other", ""]).then_some(()), zone);
    witness.waits_for(&["a", "w"]);
    assert_eq!(late.ring().state().0, MemberState::Active);
}

/// A message of the fourth node is longer than a datagram may be.
#[test]
fn state_that_does_not_fit_one_datagram_arrives() {
    let mut random = rand::rng();
    let mut zone = || {
        let mut bytes = vec![0; 20_000];
        random.fill_bytes(&mut bytes);
        STANDARD.encode(bytes)
    };
    let mut plans = ["a", "b", "c", "d"].map(generator);
    for plan in &mut plans {
        plan.zone = zone();
    }
    let a = plans[0].start_active();
    let mut nodes: Vec<Node> = Vec::new();
    for plan in plans.iter().skip(1) {
        nodes.push(plan.clone().joining(&[&a]).start_active());
    }
    nodes.push(a);
    let late = generator("e").joining(&[&nodes[3]]).start_active();
    late.waits_for(&["a", "b", "c", "d", "e"]);
    let members = late.ring().members();
    for (plan, status) in plans.iter().zip(members.iter()) {
        assert!(*status.member.zone == *plan.zone, "zone of {}", plan.id);
    }
}

#[test]
fn node_knows_the_time_since_the_last_heartbeat() {
    let a = generator("a").start_active();
    assert_eq!(a.ring().last_heard(), None);
    let b = generator("b").joining(&[&a]).start_active();
    wait(|| a.ring().last_heard(), || a.ring().members());
    a.waits_for(&["a", "b"]);
    b.kill();
    a.waits_for(&["a"]);
    assert!(a.ring().last_heard().unwrap() >= Duration::from_secs(1));
}

#[test]
fn distributors_are_counted_for_cluster_wide_limits() {
    let distributor = |id| {
        let mut plan = generator(id);
        plan.role = Role::Distributor;
        plan
    };
    let a = distributor("a").start_active();
    let b = distributor("b").joining(&[&a]).start_active();
    let c = generator("c").joining(&[&a]).start_active();
    let count = |node: &Node, want| {
        let found = || node.ring().live_distributors();
        wait(|| (found() == want).then_some(()), found);
    };
    for node in [&a, &b, &c] {
        count(node, 2);
        node.waits_for(&["a", "b", "c"]);
    }
    assert_eq!(a.ring().state(), (MemberState::Active, 0));
    b.kill();
    count(&a, 1);
    count(&c, 1);
}

#[tokio::test]
async fn error_for_a_port_in_use_names_the_setting() {
    let (_taken, address) = tap();
    let config = MemberlistConfig {
        bind_addr: vec![own_ip().to_string()],
        bind_port: address.port(),
        ..MemberlistConfig::default()
    };
    let identity = Identity {
        id: Arc::from("a"),
        incarnation: 1,
        role: Role::All,
        zone: Arc::from(""),
        address,
        token_seed: 1,
        version: Arc::from(""),
        cluster_seed: String::new(),
    };
    let tasks = TaskGroup::new();
    let started = Ring::start(
        config.settings().unwrap(),
        identity,
        Clock::system(),
        RingMetrics::default(),
        &tasks,
    );
    let want =
        format!("cannot receive gossip at {address}/UDP, check memberlist.bind_addr and bind_port");
    assert_eq!(started.await.unwrap_err().to_string(), want);
}
