//! The simulated cluster: starts, stops and breaks nodes at random, and checks what each node sees.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use lifecycle::TaskGroup;
use placement::{Member, MemberState, Role, placement_hash};
use ring::{Identity, MemberlistConfig, Ring, RingMetrics};
use settings::Secret;
use tokio::time::{Instant, sleep};

use crate::world::World;

/// The time in which all nodes must agree after the last fault. Parts of a cluster that were cut off
/// from each other reconnect through their seed nodes, which they contact every ten seconds.
const CONVERGENCE: Duration = Duration::from_secs(15);
/// The time in which all nodes must notice a dead node, without other faults.
const DEATH_DETECTION: Duration = Duration::from_secs(3);
/// The interval between two checks.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// A bug that the simulation must find.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Bug {
    /// A restarted node has the same incarnation as before.
    SameIncarnation,
    /// A crashed node continues to gossip.
    GossipsAfterCrash,
}

/// A node and its identity, which survives restarts.
pub(crate) struct Node {
    pub(crate) id: Arc<str>,
    pub(crate) role: Role,
    token_seed: u64,
    port: u16,
    last_byte: u8,
    incarnation: u64,
    process: Option<Process>,
}

/// A running process of a node.
struct Process {
    ring: Ring,
    is_dead: Arc<AtomicBool>,
    /// The state that the simulation set.
    state: MemberState,
    started: Instant,
}

/// All nodes of a run.
pub(crate) struct Cluster {
    pub(crate) world: Arc<World>,
    bug: Option<Bug>,
    key: Option<Secret>,
    pub(crate) gossip_interval: Duration,
    pub(crate) nodes: Vec<Node>,
    /// The longest time until all nodes noticed a dead one.
    pub(crate) longest_detection: Duration,
    /// The longest time until all nodes agreed.
    pub(crate) longest_convergence: Duration,
}

impl Cluster {
    pub(crate) fn new(seed: u64, bug: Option<Bug>) -> Self {
        let world = World::new(seed);
        let count = world.number(3, 6);
        Self::of_size(world, count, bug)
    }

    /// Creates a cluster with `count` nodes and a spare one.
    pub(crate) fn of_size(world: Arc<World>, count: u64, bug: Option<Bug>) -> Self {
        let node = |number: u64| Node {
            id: format!("n-{number:02}").into(),
            role: match number {
                1 => Role::Distributor,
                _ => Role::Generator,
            },
            token_seed: world.number(0, u64::MAX),
            port: 7946,
            last_byte: u8::try_from(number).unwrap(),
            incarnation: 0,
            process: None,
        };
        Self {
            // The last one may join later.
            nodes: (1..=count + 1).map(node).collect(),
            key: world
                .chance(70)
                .then(|| Secret::new(STANDARD.encode([7; 32]))),
            bug,
            gossip_interval: MemberlistConfig::default().gossip_interval,
            longest_detection: Duration::ZERO,
            longest_convergence: Duration::ZERO,
            world,
        }
    }

    /// Starts a node, or starts it again.
    pub(crate) async fn start(&mut self, number: usize) {
        let seed_nodes = self.nodes.iter().take(2).map(|node| node.address());
        let seed_nodes = seed_nodes.map(|address| address.to_string()).collect();
        let world = &self.world;
        let node = &mut self.nodes[number];
        if self.bug != Some(Bug::SameIncarnation) || node.incarnation == 0 {
            node.incarnation += 1;
        }
        let address = node.address();
        world.log(format!(
            "{} starts at {address}, incarnation {}",
            node.id, node.incarnation
        ));
        let config = MemberlistConfig {
            bind_addr: vec![address.ip().to_string()],
            bind_port: address.port(),
            join_members: seed_nodes,
            gossip_interval: self.gossip_interval,
            cluster_label: "simulated".to_owned(),
            secret_keys: self.key.iter().cloned().collect(),
            ..MemberlistConfig::default()
        };
        let identity = Identity {
            id: Arc::clone(&node.id),
            incarnation: node.incarnation,
            role: node.role,
            zone: "".into(),
            address: (address.ip(), 9095).into(),
            token_seed: node.token_seed,
            version: "simulated".into(),
            cluster_seed: "seed".to_owned(),
        };
        let is_dead = Arc::new(AtomicBool::new(false));
        let tasks = TaskGroup::new();
        let ring = Ring::with_socket(
            world.open_socket(address, &is_dead),
            address,
            config.settings().unwrap(),
            identity,
            world.clock.clone(),
            RingMetrics::register(&mut telemetry::new_metrics_registry()),
            &tasks,
        );
        let ring = ring.await;
        ring.set_state(MemberState::Active);
        node.process = Some(Process {
            ring,
            is_dead,
            state: MemberState::Active,
            started: Instant::now(),
        });
    }

    /// Returns the ring of a running node.
    pub(crate) fn ring(&self, number: usize) -> &Ring {
        &self.nodes[number].process.as_ref().unwrap().ring
    }

    fn set_state(&mut self, number: usize, state: MemberState) {
        let node = &mut self.nodes[number];
        if let Some(process) = &mut node.process {
            let name: &str = state.into();
            self.world.log(format!("{} is {name}", node.id));
            process.ring.set_state(state);
            process.state = state;
        }
    }

    /// Stops a node, which announces that it leaves.
    pub(crate) async fn leave(&mut self, number: usize) {
        let node = &mut self.nodes[number];
        if let Some(process) = node.process.take() {
            self.world.log(format!("{} leaves", node.id));
            process.ring.leave().await;
            self.world.close_socket(node.address());
        }
    }

    /// Ends a node without an announcement, as SIGKILL does.
    pub(crate) fn crash(&mut self, number: usize) {
        let node = &mut self.nodes[number];
        if let Some(process) = node.process.take() {
            self.world.log(format!("{} crashes", node.id));
            if self.bug == Some(Bug::GossipsAfterCrash) {
                return;
            }
            process.is_dead.store(true, Ordering::SeqCst);
            self.world.close_socket(node.address());
            // Ends its tasks. The closed socket keeps the announcement from other nodes.
            TaskGroup::new().spawn("crash", async move { process.ring.leave().await });
        }
    }

    /// Returns the number of distributors that each running node knows, by the id of the node.
    pub(crate) fn known_distributors(&self) -> Vec<(Arc<str>, usize)> {
        let running = self.running();
        running
            .map(|(node, process)| (Arc::clone(&node.id), process.ring.live_distributors()))
            .collect()
    }

    fn running(&self) -> impl Iterator<Item = (&Node, &Process)> {
        let nodes = self.nodes.iter();
        nodes.filter_map(|node| Some((node, node.process.as_ref()?)))
    }

    /// Returns a random running node; `None` if fewer than three run.
    fn random_node(&self) -> Option<usize> {
        let numbers = 0..self.nodes.len();
        let running: Vec<_> = numbers
            .filter(|number| self.nodes[*number].process.is_some())
            .collect();
        (running.len() > 2).then(|| running[self.world.number(0, running.len() as u64) as usize])
    }

    /// Returns a difference between the view of a node and the actual state of the cluster, if there
    /// is one.
    fn disagreement(&self) -> Option<String> {
        let summary = |member: &Member| {
            let id = &member.id;
            (id.clone(), member.incarnation, member.state, member.tokens)
        };
        let actual: Vec<_> = self
            .running()
            .map(|(node, process)| {
                let (state, tokens) = process.ring.state();
                (node.id.clone(), node.incarnation, state, tokens)
            })
            .collect();
        let mut placements = BTreeSet::new();
        for (node, process) in self.running() {
            let placement = process.ring.view().placement();
            let alive = placement.members().iter().filter(|member| member.is_alive);
            let seen: Vec<_> = alive.map(summary).collect();
            if seen != actual {
                return Some(format!("{} sees {seen:?} instead of {actual:?}", node.id));
            }
            if process.ring.state().0 != process.state {
                return Some(format!("{} is not in the state that was set", node.id));
            }
            placements.insert(placement_hash(&placement));
        }
        (placements.len() > 1).then(|| "nodes place traces differently".to_owned())
    }

    /// Waits until all nodes agree.
    pub(crate) async fn converge(&mut self) {
        let begin = Instant::now();
        while let Some(disagreement) = self.disagreement() {
            if begin.elapsed() > CONVERGENCE {
                let problem = format!("views differ for {:?}: {disagreement}", begin.elapsed());
                self.world.violation(problem);
                return;
            }
            sleep(CHECK_INTERVAL).await;
        }
        self.longest_convergence = self.longest_convergence.max(begin.elapsed());
    }

    /// Waits until all nodes have noticed that a node is dead.
    async fn wait_for_death_detection(&mut self, number: usize) {
        let (begin, id) = (Instant::now(), self.nodes[number].id.clone());
        let sees_it_alive = |process: &Process| {
            let placement = process.ring.view().placement();
            let mut members = placement.members().iter();
            members.any(|member| member.id == id && member.is_alive)
        };
        while self.running().any(|(_, process)| sees_it_alive(process)) {
            if begin.elapsed() > DEATH_DETECTION {
                let problem = format!("{id} is dead, not noticed for {:?}", begin.elapsed());
                self.world.violation(problem);
                return;
            }
            sleep(CHECK_INTERVAL).await;
        }
        self.longest_detection = self.longest_detection.max(begin.elapsed());
    }

    /// Lets time pass. No node may consider a running one dead.
    pub(crate) async fn run_without_false_deaths(&self, time: Duration) {
        let end = Instant::now() + time;
        while Instant::now() < end {
            sleep(CHECK_INTERVAL).await;
            if let Some(problem) = self.false_death() {
                self.world.violation(problem);
                return;
            }
        }
    }

    /// Returns a problem if a node considers another one dead although both run for some time.
    fn false_death(&self) -> Option<String> {
        let is_settled = |process: &Process| process.started.elapsed() > Duration::from_secs(5);
        let settled = || self.running().filter(|(_, process)| is_settled(process));
        settled().find_map(|(node, process)| {
            let members = process.ring.members();
            let sees_alive = |other: &Node| {
                let seen = members.iter().find(|status| status.member.id == other.id);
                seen.is_some_and(|seen| seen.member.is_alive)
            };
            let mut others = settled().filter(|(other, _)| other.id != node.id);
            let (other, _) = others.find(|(other, _)| !sees_alive(other))?;
            Some(format!("{} considers {} dead", node.id, other.id))
        })
    }

    /// Does what an operator does: stops, restarts or adds a node, or changes its state.
    async fn random_change(&mut self) {
        let Some(number) = self.random_node() else {
            return;
        };
        let pause = self.world.millis(50, 4_000);
        match self.world.number(0, 4) {
            0 => self.leave(number).await,
            1 => {
                self.leave(number).await;
                self.run_without_false_deaths(pause).await;
                self.start(number).await;
            }
            2 => {
                let stopped = self.nodes.iter().position(|node| node.process.is_none());
                if let Some(stopped) = stopped {
                    self.start(stopped).await;
                }
            }
            _ => {
                let inactive = [MemberState::ReadOnly, MemberState::Leaving];
                let state = inactive[self.world.number(0, 2) as usize];
                self.set_state(number, state);
                self.run_without_false_deaths(pause).await;
                self.set_state(number, MemberState::Active);
            }
        }
        self.run_without_false_deaths(pause).await;
    }

    /// Crashes a node, or disturbs the network for a while.
    async fn random_fault(&mut self) {
        let Some(number) = self.random_node() else {
            return;
        };
        let pause = self.world.millis(50, 6_000);
        let address = self.nodes[number].address();
        let addresses = || self.nodes.iter().map(Node::address);
        match self.world.number(0, 6) {
            0 => {
                self.crash(number);
                self.wait_for_death_detection(number).await;
                sleep(pause).await;
                self.start(number).await;
            }
            1 => {
                self.crash(number);
                sleep(pause / 2).await;
                // A new container can have another address.
                self.nodes[number].port += u16::from(self.world.chance(40));
                self.start(number).await;
            }
            2 => {
                let percent = self.world.number(1, 31);
                self.world.log(format!("{percent} % of datagrams are lost"));
                self.world.loss_percent.store(percent, Ordering::SeqCst);
                sleep(pause * 2).await;
                self.world.loss_percent.store(0, Ordering::SeqCst);
            }
            3 => {
                // Each bit assigns a node to one of two parts.
                let parts = self.world.number(0, u64::MAX);
                let is_in_first = |address: &SocketAddr| {
                    let SocketAddr::V4(address) = address else {
                        return false;
                    };
                    parts >> address.ip().octets()[3] & 1 == 1
                };
                let (first, second): (Vec<_>, Vec<_>) = addresses().partition(is_in_first);
                self.world
                    .log(format!("{first:?} are separated from {second:?}"));
                let links = first.iter().flat_map(|a| second.iter().map(|b| (*a, *b)));
                let links = links.flat_map(|(a, b)| [(a, b), (b, a)]).collect();
                self.break_links(links, pause * 2).await;
            }
            4 => {
                let is_incoming = self.world.chance(50);
                let direction = if is_incoming { "receives" } else { "sends" };
                self.world.log(format!("{address} {direction} nothing"));
                let others = addresses().filter(|other| *other != address);
                let links = others.map(|other| match is_incoming {
                    true => (other, address),
                    false => (address, other),
                });
                self.break_links(links.collect(), pause * 2).await;
            }
            _ => {
                let other = addresses().find(|other| *other != address).unwrap();
                self.world
                    .log(format!("datagrams from {address} to {other} are lost"));
                self.break_links(BTreeSet::from([(address, other)]), pause * 2)
                    .await;
            }
        }
    }

    async fn break_links(&self, links: BTreeSet<(SocketAddr, SocketAddr)>, time: Duration) {
        *self.world.broken_links.lock() = links;
        sleep(time).await;
        self.world.broken_links.lock().clear();
        self.world.log("all links work again");
    }

    /// Runs the simulation. Every third seed has only planned changes, the others have faults.
    pub(crate) async fn run(&mut self, seed: u64) {
        let first = self.nodes.len() - 1;
        for number in 0..first {
            self.start(number).await;
            sleep(self.world.millis(0, 500)).await;
        }
        self.converge().await;
        for _ in 0..self.world.number(1, 5) {
            match seed.is_multiple_of(3) {
                true => self.random_change().await,
                false => self.random_fault().await,
            }
            self.converge().await;
        }
    }
}

impl Node {
    fn address(&self) -> SocketAddr {
        ([10, 0, 0, self.last_byte], self.port).into()
    }
}
