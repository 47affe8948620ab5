//! A seeded simulation of [`Voting`] alone: lost and late calls, one-way cuts, crashes, joins and planned stops.
#![cfg(test)]

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use spanmill_homes::{
    Failure, Gossip, Heartbeat, Identity, Phase, Roster, Sighting, Stored, View, Voting,
};

const SECOND: u64 = 1000;
const MINUTE: u64 = 60 * SECOND;
const TIMEOUT_MS: u64 = spanmill_homes::limits::CALL_TIMEOUT.as_millis() as u64;

struct Node {
    own: Identity,
    voting: Option<Voting>,
    disk: Stored,
    phase: Phase,
    started_ms: u64,
    clock_lead_ms: u64,
    /// The view that was checked last. A stopped node would start with its roster and its seal.
    view: Arc<View>,
}

#[derive(Clone, Copy)]
struct Call {
    from: usize,
    to: usize,
    /// The incarnation that waits for the answer; 0 after a timeout.
    incarnation: u64,
    sent: Duration,
}

enum Message {
    Request(Heartbeat),
    Answer(Result<Heartbeat, Failure>),
}

struct Cluster {
    random: SmallRng,
    now_ms: u64,
    tick_ms: u64,
    nodes: Vec<Node>,
    network: BTreeMap<u64, Vec<(Call, Message)>>,
    /// The calls that fail, by caller and callee.
    cuts: BTreeSet<(usize, usize)>,
    /// Whether gossip has forgotten the nodes behind a cut.
    forgets: bool,
    loss: f64,
    max_delay_ms: u64,
    /// Each roster that a node has adopted, by its origin and the epoch before it. New generators start
    /// another origin if most generators that they know have no roster.
    successors: BTreeMap<(u64, u64), Arc<Roster>>,
}

fn seeds(default: u64) -> impl Iterator<Item = u64> {
    let setting = |name| {
        std::env::var(name)
            .ok()
            .map(|value| value.parse::<u64>().unwrap())
    };
    // `make test-full` starts at a random seed.
    let first = std::env::var("SPANMILL_SIMULATION_SEEDS").map_or(0, |seeds| {
        seeds.split("..").next().unwrap().parse().unwrap()
    });
    let all = first..first + default * setting("SPANMILL_VOTING_SCALE").unwrap_or(1);
    let seeds = setting("SPANMILL_VOTING_SEED").map_or(all, |seed| seed..seed + 1);
    seeds.inspect(|seed| println!("seed {seed}"))
}

fn failure(is_refused: bool) -> Message {
    Message::Answer(Err(Failure {
        reason: String::new(),
        is_refused,
    }))
}

impl Cluster {
    /// Starts a healthy cluster. The generators come first, then up to three distributors.
    fn new(seed: u64, generators: usize) -> Self {
        let mut cluster = Self {
            random: SmallRng::seed_from_u64(seed),
            now_ms: 0,
            tick_ms: 100,
            nodes: Vec::new(),
            network: BTreeMap::new(),
            cuts: BTreeSet::new(),
            forgets: false,
            loss: 0.0,
            max_delay_ms: 5,
            successors: BTreeMap::new(),
        };
        for node in 0..generators + cluster.random.random_range(0..=3) {
            cluster.join(node < generators);
        }
        cluster.run(5 * SECOND);
        cluster.assert_all_vote();
        cluster
    }

    fn join(&mut self, is_generator: bool) -> usize {
        let node = self.nodes.len();
        // Ties are decided by id, so new nodes must not always be last.
        let id = format!("{}{node}", self.random.random_range('a'..='z'));
        self.nodes.push(Node {
            own: Identity {
                id,
                is_generator,
                ..Identity::default()
            },
            voting: None,
            disk: Stored::default(),
            phase: Phase::Running,
            started_ms: 0,
            clock_lead_ms: self.random.random_range(1..20 * SECOND),
            view: Arc::default(),
        });
        self.start(node);
        node
    }

    /// Starts a process, in place of any that runs. It keeps its memory only after a planned stop.
    fn start(&mut self, node: usize) {
        let node = &mut self.nodes[node];
        node.own.incarnation += 1;
        if node.phase != Phase::Finished {
            node.own.memory = node.own.incarnation;
        }
        (node.phase, node.started_ms) = (Phase::Running, self.now_ms);
        let clock_ms = (self.now_ms + node.clock_lead_ms) as i64;
        node.voting = Some(Voting::new(node.own.clone(), node.disk.clone(), clock_ms));
    }

    fn cut(&mut self, one: usize, other: usize) {
        self.cuts.extend([(one, other), (other, one)]);
    }

    fn gossip(&self, observer: usize) -> Gossip {
        let own = &self.nodes[observer];
        let mut gossip = Gossip {
            phase: own.phase,
            proven_epoch: own.view.epoch(),
            ..Gossip::default()
        };
        for (index, node) in self.nodes.iter().enumerate() {
            let is_cut = self.cuts.contains(&(index, observer));
            if index == observer || is_cut && self.forgets {
                continue;
            }
            if node.phase == Phase::Finished {
                gossip.stopped.push(node.own.id.clone());
                continue;
            }
            gossip.nodes.push(Sighting {
                node: Identity {
                    memory: node.own.incarnation,
                    ..node.own.clone()
                },
                is_alive: node.voting.is_some() && !is_cut,
                is_leaving: node.phase == Phase::Leaving,
                can_vote: true,
            });
        }
        gossip
    }

    fn uptime(&self, node: usize) -> Duration {
        Duration::from_millis(self.now_ms - self.nodes[node].started_ms)
    }

    /// Runs one step of a living node, and checks the cluster after it.
    fn step<T>(&mut self, index: usize, action: impl FnOnce(&mut Voting) -> T) -> Option<T> {
        let (uptime, node) = (self.uptime(index), &mut self.nodes[index]);
        let voting = node.voting.as_mut()?;
        voting.set_time(uptime, (self.now_ms + node.clock_lead_ms) as i64);
        let result = action(voting);
        if let Some(stored) = voting.take_changed().filter(|_| node.own.is_generator) {
            node.disk = stored.clone();
        }
        if !Arc::ptr_eq(&node.view, voting.view()) {
            node.view = Arc::clone(voting.view());
            if let Some(roster) = node.view.roster.clone() {
                self.check(&roster);
            }
        }
        Some(result)
    }

    fn check(&mut self, roster: &Arc<Roster>) {
        let previous = roster.earlier.last().map_or(0, |epoch| epoch.number);
        let first = self
            .successors
            .entry((roster.origin, previous))
            .or_insert_with(|| {
                println!(
                    "{} ms: {:?}, witnesses {:?}",
                    self.now_ms, roster.current, roster.witnesses
                );
                Arc::clone(roster)
            });
        assert_eq!(first, roster, "an epoch has two successors");
        let related = self
            .successors
            .values()
            .filter(|other| other.origin == roster.origin);
        for ended in related.rev().skip(1) {
            assert!(
                !self.has_unsealed_quorum(ended),
                "{:?} has a successor and a quorum",
                ended.current
            );
        }
    }

    /// Returns whether a quorum votes in an epoch, or could when it hears of it.
    fn has_unsealed_quorum(&self, roster: &Roster) -> bool {
        let epoch = &roster.current;
        let mut voters = self.nodes.iter().filter(|node| {
            (node.view.epoch(), node.view.is_sealed) <= (epoch.number, false)
                && node
                    .view
                    .roster
                    .as_ref()
                    .is_none_or(|own| own.origin == roster.origin)
                && epoch.voters.get(&node.own.id) == Some(&node.own.memory)
        });
        let count = voters.clone().count();
        let casts = voters.any(|node| epoch.casting_vote.as_ref() == Some(&node.own.id));
        2 * count + usize::from(casts) > epoch.voters.len()
    }

    fn schedule(&mut self, delay_ms: u64, call: Call, message: Message) {
        self.network
            .entry(self.now_ms + delay_ms)
            .or_default()
            .push((call, message));
    }

    fn transmit(&mut self, call: Call, message: Message) {
        let is_cut = self.cuts.contains(&(call.from, call.to));
        if !is_cut && !self.random.random_bool(self.loss) {
            let delay_ms = self.random.random_range(1..=self.max_delay_ms);
            return self.schedule(delay_ms, call, message);
        }
        self.schedule(TIMEOUT_MS, call, failure(false));
        if !is_cut && self.random.random() {
            let delay_ms = self.random.random_range(1..10 * SECOND);
            self.schedule(
                delay_ms,
                Call {
                    incarnation: 0,
                    ..call
                },
                message,
            );
        }
    }

    fn step_and_send(
        &mut self,
        from: usize,
        action: impl FnOnce(&mut Voting) -> Vec<(String, Heartbeat)>,
    ) {
        for (to, heartbeat) in self.step(from, action).unwrap_or_default() {
            let call = Call {
                from,
                to: to[1..].parse().unwrap(),
                incarnation: self.nodes[from].own.incarnation,
                sent: self.uptime(from),
            };
            self.transmit(call, Message::Request(heartbeat));
        }
    }

    fn deliver(&mut self, call: Call, message: Message) {
        match message {
            Message::Request(heartbeat) => {
                let answer = self.step(call.to, |voting| {
                    Message::Answer(Ok(voting.answer(heartbeat)))
                });
                self.transmit(call, answer.unwrap_or_else(|| failure(true)));
            }
            Message::Answer(result)
                if self.nodes[call.from].own.incarnation == call.incarnation =>
            {
                let by = self.nodes[call.to].own.id.clone();
                self.step_and_send(call.from, |voting| voting.answered(&by, call.sent, result));
            }
            Message::Answer(_) => {}
        }
    }

    fn run(&mut self, duration_ms: u64) {
        for _ in 0..duration_ms / self.tick_ms {
            let next_tick_ms = self.now_ms + self.tick_ms;
            while let Some(due) = self
                .network
                .first_entry()
                .filter(|due| *due.key() <= next_tick_ms)
            {
                self.now_ms = *due.key();
                for (call, message) in due.remove() {
                    self.deliver(call, message);
                }
            }
            self.now_ms = next_tick_ms;
            for index in 0..self.nodes.len() {
                let gossip = self.gossip(index);
                self.step_and_send(index, |voting| voting.tick(gossip));
                let node = &mut self.nodes[index];
                if node.phase == Phase::Leaving
                    && node.voting.take_if(|voting| !voting.is_needed()).is_some()
                {
                    node.phase = Phase::Finished;
                }
            }
        }
    }

    /// Runs with few ticks, to save CPU time.
    fn run_long(&mut self, duration_ms: u64) {
        self.tick_ms = 900;
        self.run(duration_ms);
        self.tick_ms = 100;
    }

    fn add_random_fault(&mut self) {
        let count = self.nodes.len();
        let [node, other] = [(); 2].map(|()| self.random.random_range(0..count));
        match self.random.random_range(0..12) {
            0 | 1 => _ = self.cuts.insert((node, other)),
            2 => self.cuts.extend((0..count).map(|from| (from, node))),
            3 => {
                let sides: Vec<bool> = (0..count).map(|_| self.random.random()).collect();
                self.split(&sides);
            }
            4 => self.cuts.clear(),
            5 => self.nodes[node].voting = None,
            6 if count < 8 => _ = self.join(other % 3 != 0),
            7 if self.nodes[node].own.is_generator && self.nodes[node].voting.is_some() => {
                self.nodes[node].phase = Phase::Leaving
            }
            8 => self.loss = self.random.random_range(0.0..0.4),
            9 => self.max_delay_ms = self.random.random_range(1..700),
            _ => self.start(node),
        }
    }

    fn split(&mut self, sides: &[bool]) {
        let pairs = (0..sides.len()).flat_map(|from| (0..sides.len()).map(move |to| (from, to)));
        self.cuts = pairs
            .filter(|(from, to)| sides[*from] != sides[*to])
            .collect();
    }

    fn heal(&mut self) {
        println!("{} ms: the faults end", self.now_ms);
        (self.cuts, self.loss, self.max_delay_ms) = (BTreeSet::new(), 0.0, 5);
        for node in 0..self.nodes.len() {
            if self.nodes[node].voting.is_none() || self.nodes[node].phase != Phase::Running {
                self.start(node);
            }
        }
        self.run(12 * SECOND);
        self.assert_all_vote();
    }

    fn can_write(&self, node: usize) -> bool {
        let view = &self.nodes[node].view;
        view.own.has_quorum && !view.is_sealed
    }

    fn assert_all_vote(&self) {
        let last = &self.nodes[0].view.roster.as_ref().unwrap().current;
        assert_eq!(last.casting_vote, None);
        for (index, Node { own, view, .. }) in self.nodes.iter().enumerate() {
            let votes =
                view.epoch() == last.number && last.voters.get(&own.id) == Some(&own.memory);
            assert!(
                !own.is_generator || votes && self.can_write(index),
                "{view:?}"
            );
        }
    }
}

#[test]
fn each_epoch_has_one_successor_and_all_vote_after_healing() {
    for seed in seeds(150) {
        let mut cluster = Cluster::new(seed, 1 + seed as usize % 5);
        for _ in 0..30 {
            cluster.add_random_fault();
            let pause_ms = cluster.random.random_range(0..3 * SECOND);
            cluster.run(pause_ms);
        }
        cluster.heal();
    }
}

#[test]
fn a_minority_with_new_generators_has_no_quorum_in_a_split_of_an_hour() {
    for seed in seeds(1) {
        let mut cluster = Cluster::new(seed, 3);
        // The minority also has all distributors.
        let mut is_majority: Vec<_> = (0..cluster.nodes.len()).map(|node| node < 2).collect();
        for minute in 0..65 {
            cluster.forgets = minute >= 10;
            if minute == 15 {
                for _ in 0..3 {
                    cluster.join(true);
                }
                is_majority.resize(cluster.nodes.len(), false);
            }
            if minute == 30 {
                cluster.start(2);
            }
            cluster.split(&is_majority);
            cluster.run_long(MINUTE);
            let has_quorum = cluster.nodes.iter().map(|node| node.view.own.has_quorum);
            assert_eq!(
                has_quorum.collect::<Vec<_>>(),
                is_majority,
                "minute {minute}"
            );
        }
        cluster.heal();
    }
}

#[test]
fn exactly_one_side_of_a_split_writes() {
    for seed in seeds(30) {
        let generators = 2 + seed as usize % 5;
        let mut cluster = Cluster::new(seed, generators);
        let sides: Vec<bool> = (0..cluster.nodes.len())
            .map(|_| cluster.random.random())
            .collect();
        cluster.split(&sides);
        cluster.run(5 * SECOND);
        let winners = (0..generators).map(|node| cluster.can_write(node) == sides[node]);
        assert_eq!(winners.collect::<BTreeSet<_>>().len(), 1, "{sides:?}");
        assert!((0..generators).any(|node| cluster.can_write(node)));
    }
}

#[test]
fn the_roster_comes_to_rest_under_a_lasting_partial_cut() {
    for seed in seeds(30) {
        let generators = 3 + seed as usize % 4;
        let mut cluster = Cluster::new(seed, generators);
        for one in 0..cluster.nodes.len() {
            for other in 0..one {
                match cluster.random.random_range(0..6) {
                    0 => cluster.cut(one, other),
                    1 => _ = cluster.cuts.insert((one, other)),
                    2 => _ = cluster.cuts.insert((other, one)),
                    _ => {}
                }
            }
        }
        cluster.start(0);
        // Absent voters are removed after ten minutes.
        for pause_ms in [20 * SECOND, 10 * MINUTE] {
            cluster.run_long(pause_ms);
            let before = cluster.successors.len();
            cluster.run(15 * SECOND);
            let views = cluster
                .nodes
                .iter()
                .map(|node| (&node.own.id, node.view.peers.keys()));
            // A voter that few others reach is removed and added again, once in ten minutes.
            assert!(
                cluster.successors.len() <= before + 2,
                "{:?}",
                views.collect::<Vec<_>>()
            );
        }
        cluster.heal();
    }
}

#[test]
fn heartbeats_without_news_do_not_grow_with_the_cluster() {
    let mut cluster = Cluster::new(1, 30);
    cluster.run(5 * SECOND);
    let mut sizes = Vec::new();
    // Long enough that messages are in transit whenever the simulation stops.
    cluster.max_delay_ms = 300;
    cluster.run(SECOND);
    for (_, message) in cluster.network.values().flatten() {
        if let Message::Request(heartbeat) | Message::Answer(Ok(heartbeat)) = message {
            sizes.push(serde_json::to_vec(heartbeat).unwrap().len());
        }
    }
    let largest = sizes.into_iter().max().unwrap();
    assert!(largest < 320, "{largest} bytes");
}
