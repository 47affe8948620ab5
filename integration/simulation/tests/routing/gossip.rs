//! A model of gossip: what each node knows of the others, and when.
//!
//! The state that a node announces comes from production code, and failures are detected by the
//! same rule as there.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use placement::{Member, MemberState, Placement, Role};
use ring::RingView;
use ring::lifecycler::Lifecycler;
use tokio::time::sleep;

use crate::network::Network;
use crate::world::{Tasks, World};

/// The interval at which nodes update their views. They gossip every second time.
pub(crate) const TICK: Duration = Duration::from_millis(100);
/// The number of ticks in a round of gossip.
const TICKS_PER_ROUND: u64 = 2;
/// The number of peers with which a node exchanges its state in a round.
const PEERS_PER_ROUND: usize = 3;
/// The time without a heartbeat after which a node is dead.
const TIMEOUT: Duration = Duration::from_millis(1_600);
/// The number of heartbeats after which a node is alive.
const MIN_HEARTBEATS: u32 = 2;

#[derive(Clone)]
pub(crate) struct Gossip(Arc<Inner>);

struct Inner {
    world: World,
    network: Network,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    ticks: u64,
    nodes: Vec<Node>,
    /// The last view of any node. It is reused, since most nodes soon have the same one and
    /// computing it is the most expensive part.
    seen: Placement,
}

struct Node {
    name: Arc<str>,
    address: SocketAddr,
    role: Role,
    token_seed: u64,
    view: RingView,
    /// The partition of the node. Nodes of different partitions cannot exchange their state.
    part: u64,
    process: Option<Process>,
}

struct Process {
    incarnation: u64,
    lifecycler: Lifecycler,
    has_left: bool,
    heartbeat: u64,
    known: BTreeMap<usize, Arc<NodeInfo>>,
    /// The heartbeats of the other nodes.
    heartbeats: BTreeMap<usize, HeartbeatRecord>,
    last_update: Instant,
    doubted_until: Option<Instant>,
    last_heard: Option<Instant>,
}

/// The announced state of a node.
struct NodeInfo {
    heartbeat: u64,
    has_left: bool,
    member: Member,
}

/// The heartbeats that a node has received from another one.
struct HeartbeatRecord {
    incarnation: u64,
    heartbeat: u64,
    rises: u32,
    last: Instant,
}

fn now() -> Instant {
    tokio::time::Instant::now().into_std()
}

impl Gossip {
    pub(crate) fn new(world: World, network: Network) -> Self {
        Self(Arc::new(Inner {
            world,
            network,
            state: Mutex::default(),
        }))
    }

    /// Adds a node that is not running yet; returns its number.
    pub(crate) fn add(&self, name: &Arc<str>, address: SocketAddr, role: Role) -> usize {
        let token_seed = self.0.world.number(0, u64::MAX);
        let mut state = self.0.state.lock();
        state.nodes.push(Node {
            name: Arc::clone(name),
            address,
            role,
            token_seed,
            view: RingView::default(),
            part: 0,
            process: None,
        });
        state.nodes.len() - 1
    }

    /// Returns the ring as a node sees it.
    pub(crate) fn view(&self, node: usize) -> RingView {
        self.0.state.lock().nodes[node].view.clone()
    }

    /// Starts an incarnation of a node.
    pub(crate) fn join(&self, node: usize, incarnation: u64) {
        let now = now();
        let mut state = self.0.state.lock();
        let node = &mut state.nodes[node];
        node.process = Some(Process {
            incarnation,
            lifecycler: Lifecycler::new(node.role, now),
            has_left: false,
            heartbeat: 0,
            known: BTreeMap::new(),
            heartbeats: BTreeMap::new(),
            last_update: now,
            doubted_until: None,
            last_heard: None,
        });
        node.view.update(Vec::new());
    }

    pub(crate) fn set_state(&self, node: usize, to: MemberState) {
        let mut state = self.0.state.lock();
        if let Some(process) = &mut state.nodes[node].process {
            process.lifecycler.set_state(to, now());
        }
    }

    /// Announces that a node has left.
    pub(crate) fn leave(&self, node: usize) {
        if let Some(process) = &mut self.0.state.lock().nodes[node].process {
            process.has_left = true;
        }
    }

    pub(crate) fn end(&self, node: usize) {
        let mut state = self.0.state.lock();
        state.nodes[node].process = None;
    }

    /// Returns whether a node announces that it is leaving.
    pub(crate) fn is_leaving(&self, node: usize) -> bool {
        let state = self.0.state.lock();
        let process = state.nodes[node].process.as_ref();
        process.is_some_and(|process| process.lifecycler.at(now()).0 == MemberState::Leaving)
    }

    /// Divides the nodes into partitions.
    pub(crate) fn divide(&self, part_of: impl Fn(usize) -> u64) {
        for (number, node) in self.0.state.lock().nodes.iter_mut().enumerate() {
            node.part = part_of(number);
        }
    }

    /// Returns when a node last heard of another one; `None` if it never has.
    pub(crate) fn last_heard(&self, node: usize) -> Option<Instant> {
        let state = self.0.state.lock();
        state.nodes[node].process.as_ref()?.last_heard
    }

    /// Returns a difference between the views of nodes and the nodes that are alive, if there is
    /// one.
    pub(crate) fn disagreement(&self) -> Option<String> {
        let state = self.0.state.lock();
        let there = state.nodes.iter().filter(|node| node.process.is_some());
        let mut want: Vec<_> = there.clone().map(|node| node.name.clone()).collect();
        want.sort();
        there.clone().find_map(|node| {
            let placement = node.view.placement();
            let alive = placement.members().iter().filter(|member| member.is_alive);
            let seen: Vec<_> = alive.map(|member| member.id.clone()).collect();
            (seen != want).then(|| format!("{} sees {seen:?} of {want:?}", node.name))
        })
    }

    /// Starts gossip, and moves the wall clock.
    pub(crate) fn run(&self, background: &Tasks) {
        let gossip = self.clone();
        background.spawn(async move {
            loop {
                sleep(TICK).await;
                gossip.0.world.unix_nanos();
                gossip.tick();
            }
        });
    }

    fn tick(&self) {
        let Inner {
            world,
            network,
            state,
        } = &*self.0;
        let mut state = state.lock();
        let now = now();
        state.ticks += 1;
        let running: Vec<_> = (0..state.nodes.len())
            .filter(|number| {
                let node = &state.nodes[*number];
                node.process.is_some() && !network.is_frozen(&node.name)
            })
            .collect();
        for number in &running {
            state.nodes[*number].announce(*number, now);
        }
        if state.ticks.is_multiple_of(TICKS_PER_ROUND) {
            for number in &running {
                let others: Vec<_> = running.iter().filter(|other| *other != number).collect();
                for _ in 0..PEERS_PER_ROUND {
                    let Some(other) = world.pick(&others) else {
                        continue;
                    };
                    if state.nodes[*number].part != state.nodes[**other].part {
                        continue;
                    }
                    let loss_percent = network.loss_percent();
                    if world.chance(loss_percent) {
                        continue;
                    }
                    state.exchange(*number, **other);
                    if !world.chance(loss_percent) {
                        state.exchange(**other, *number);
                    }
                }
            }
        }
        let State { nodes, seen, .. } = &mut *state;
        for number in &running {
            nodes[*number].update_view(*number, now, world, seen);
        }
    }
}

impl State {
    fn exchange(&mut self, from: usize, to: usize) {
        let known = match &self.nodes[from].process {
            Some(process) => process.known.clone(),
            None => return,
        };
        let Some(process) = &mut self.nodes[to].process else {
            return;
        };
        for (about, news) in known {
            let age = |news: &NodeInfo| (news.member.incarnation, news.heartbeat);
            let is_new = process
                .known
                .get(&about)
                .is_none_or(|old| age(old) < age(&news));
            if about != to && is_new {
                process.known.insert(about, news);
            }
        }
    }
}

impl Node {
    fn announce(&mut self, number: usize, now: Instant) {
        let Some(process) = &mut self.process else {
            return;
        };
        let (state, tokens) = process.lifecycler.at(now);
        process.heartbeat += 1;
        let member = Member {
            id: Arc::clone(&self.name),
            incarnation: process.incarnation,
            role: self.role,
            state,
            zone: "".into(),
            address: self.address,
            token_seed: self.token_seed,
            tokens,
            version: "".into(),
            is_alive: true,
        };
        let news = NodeInfo {
            heartbeat: process.heartbeat,
            has_left: process.has_left,
            member,
        };
        process.known.insert(number, Arc::new(news));
    }

    /// Updates the view of this node by what it has heard.
    fn update_view(
        &mut self,
        number: usize,
        now: Instant,
        world: &World,
        last_seen: &mut Placement,
    ) {
        let Some(process) = &mut self.process else {
            return;
        };
        if now - process.last_update > TIMEOUT / 2 {
            process.doubted_until = Some(now + TIMEOUT / 4);
        }
        process.last_update = now;
        let is_doubted = process.doubted_until.is_some_and(|until| now < until);
        let mut members = Vec::new();
        for (about, news) in &process.known {
            let incarnation = news.member.incarnation;
            let record = process.heartbeats.entry(*about).or_insert(HeartbeatRecord {
                incarnation,
                heartbeat: news.heartbeat,
                rises: 0,
                last: now,
            });
            if record.incarnation < incarnation {
                *record = HeartbeatRecord {
                    incarnation,
                    heartbeat: news.heartbeat,
                    rises: 0,
                    last: now,
                };
            } else if record.heartbeat < news.heartbeat {
                record.heartbeat = news.heartbeat;
                if !is_doubted {
                    record.rises += 1;
                    record.last = now;
                    if *about != number {
                        process.last_heard = Some(now);
                    }
                }
            }
            if !news.has_left {
                let mut member = news.member.clone();
                let is_heard = record.rises >= MIN_HEARTBEATS && now - record.last <= TIMEOUT;
                member.is_alive = *about == number || is_heard;
                members.push(member);
            }
        }
        members.sort_by(|one, other| one.id.cmp(&other.id));
        if self.view.placement().members() == members {
            return;
        }
        let before = self.view.placement();
        let has = |list: &[Member], member: &Member| list.contains(member);
        let new = members.iter().filter(|m| !has(before.members(), m));
        let gone = before.members().iter();
        let gone = gone.filter(|m| !members.iter().any(|other| other.id == m.id));
        let gone = gone.map(|member| format!("-{}", member.id));
        let news: Vec<_> = new.map(seen).chain(gone).collect();
        world.log(format!("{} sees {}", self.name, news.join(" ")));
        *last_seen = last_seen.with(members);
        self.view
            .replace(last_seen.with_assignments(before.assignments().clone()));
        if self.role == Role::Distributor {
            world.span_audit().sees(&self.name, self.view.placement());
        }
    }
}

fn seen(member: &Member) -> String {
    let state: &str = member.state.into();
    let dead = if member.is_alive { "" } else { ",dead" };
    format!("{}({state},{}{dead})", member.id, member.tokens)
}
