//! Nodes with a disk, and a network that loses and delays their calls.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use homes::{Failure, Gossip, Heartbeat, Identity, Phase, Roster, Sighting, Stored, View, Voting};
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};

pub(crate) const SECOND: u64 = 1000;
pub(crate) const MINUTE: u64 = 60 * SECOND;
const TIMEOUT_MS: u64 = homes::limits::CALL_TIMEOUT.as_millis() as u64;

pub(crate) struct Node {
    pub(crate) own: Identity,
    pub(crate) voting: Option<Voting>,
    disk: Stored,
    pub(crate) phase: Phase,
    pub(crate) is_retiring: bool,
    /// The time that a write to its disk takes.
    pub(crate) disk_ms: u64,
    started_ms: u64,
    clock_lead_ms: u64,
    /// The view that was checked last. A stopped node would start with its roster and its seal.
    pub(crate) view: Arc<View>,
}

#[derive(Clone, Copy)]
pub(crate) struct Call {
    from: usize,
    to: usize,
    /// The incarnation that waits for the answer; 0 after a timeout.
    incarnation: u64,
    sent: Duration,
}

pub(crate) enum Message {
    Request(Heartbeat),
    /// The answer to a motion, which waits for the disk of the process with this incarnation.
    Flush(u64, Heartbeat),
    Answer(Result<Heartbeat, Failure>),
}

pub(crate) struct Cluster {
    pub(crate) random: SmallRng,
    pub(crate) now_ms: u64,
    tick_ms: u64,
    pub(crate) nodes: Vec<Node>,
    pub(crate) network: BTreeMap<u64, Vec<(Call, Message)>>,
    /// The calls that fail, by caller and callee.
    pub(crate) cuts: BTreeSet<(usize, usize)>,
    /// Whether gossip has forgotten the nodes behind a cut.
    pub(crate) forgets: bool,
    loss: f64,
    pub(crate) max_delay_ms: u64,
    /// Each roster that a node has adopted, by its origin and the epoch before it. New generators start
    /// another origin if most generators that they know have no roster.
    pub(crate) successors: BTreeMap<(u64, u64), Arc<Roster>>,
}

fn failure(is_refused: bool) -> Message {
    Message::Answer(Err(Failure {
        reason: String::new(),
        is_refused,
    }))
}

impl Cluster {
    /// Starts a healthy cluster. The generators come first, then up to three distributors.
    pub(crate) fn new(seed: u64, generators: usize) -> Self {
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
        cluster.assert_all_work();
        cluster
    }

    pub(crate) fn join(&mut self, is_generator: bool) -> usize {
        let node = self.nodes.len();
        // Ties are decided by id, so new nodes must not always be last.
        let id = format!("{}{node}", self.random.random_range('a'..='z'));
        self.nodes.push(Node {
            own: Identity {
                id,
                is_generator,
                zone: (node % 3).to_string(),
                ..Identity::default()
            },
            voting: None,
            disk: Stored::default(),
            phase: Phase::Running,
            is_retiring: false,
            disk_ms: 0,
            started_ms: 0,
            clock_lead_ms: self.random.random_range(1..20 * SECOND),
            view: Arc::default(),
        });
        self.start(node);
        node
    }

    /// Starts a process, in place of any that runs. It keeps its memory only after a planned stop.
    pub(crate) fn start(&mut self, node: usize) {
        let node = &mut self.nodes[node];
        node.own.incarnation += 1;
        if node.phase != Phase::Finished {
            node.own.memory = node.own.incarnation;
        }
        (node.phase, node.started_ms) = (Phase::Running, self.now_ms);
        let clock_ms = (self.now_ms + node.clock_lead_ms) as i64;
        node.voting = Some(Voting::new(node.own.clone(), node.disk.clone(), clock_ms));
    }

    /// Starts a process with an empty volume, in place of any that runs.
    pub(crate) fn lose_volume(&mut self, index: usize) {
        println!("{} ms: node {index} loses its volume", self.now_ms);
        let node = &mut self.nodes[index];
        (node.disk, node.phase, node.view) = (Stored::default(), Phase::Running, Arc::default());
        self.start(index);
    }

    /// Returns whether no epoch had so few voters that this one may have chosen the next set alone.
    pub(crate) fn never_decided_alone(&self, node: usize) -> bool {
        let mut epochs = self.successors.values().map(|roster| &roster.current);
        epochs.all(|it| it.voters.len() > 2 || !it.voters.contains_key(&self.nodes[node].own.id))
    }

    pub(crate) fn cut(&mut self, one: usize, other: usize) {
        self.cuts.extend([(one, other), (other, one)]);
    }

    fn gossip(&self, observer: usize) -> Gossip {
        let own = &self.nodes[observer];
        let mut gossip = Gossip {
            phase: own.phase,
            is_retiring: own.is_retiring,
            proven_epoch: own.view.epoch(),
            ..Gossip::default()
        };
        for (index, node) in self.nodes.iter().enumerate() {
            let is_cut = self.cuts.contains(&(index, observer));
            if index == observer || is_cut && self.forgets {
                continue;
            }
            if node.phase == Phase::Finished {
                continue;
            }
            gossip.nodes.push(Sighting {
                node: Identity {
                    memory: node.own.incarnation,
                    ..node.own.clone()
                },
                is_alive: node.voting.is_some() && !is_cut,
                is_leaving: node.phase == Phase::Leaving,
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
        if !Arc::ptr_eq(&node.view, voting.view()) {
            node.view = Arc::clone(voting.view());
            if let Some(roster) = node.view.roster.clone() {
                self.check(&roster);
            }
        }
        Some(result)
    }

    fn flush(&mut self, node: usize) {
        let node = &mut self.nodes[node];
        let voting = node.voting.as_mut().filter(|_| node.own.is_generator);
        if let Some(stored) = voting.and_then(Voting::take_changed) {
            node.disk = stored.clone();
        }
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
        if call.from == call.to {
            return self.schedule(0, call, message);
        }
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
            Message::Request(heartbeat) if heartbeat.has_motion() => {
                match self.step(call.to, |voting| voting.answer(heartbeat)) {
                    Some(answer) => {
                        let node = &self.nodes[call.to];
                        let message = Message::Flush(node.own.incarnation, answer);
                        self.schedule(node.disk_ms, call, message);
                    }
                    None => self.transmit(call, failure(true)),
                }
            }
            Message::Flush(incarnation, answer) => {
                let node = &self.nodes[call.to];
                if node.voting.is_some() && node.own.incarnation == incarnation {
                    self.flush(call.to);
                    self.transmit(call, Message::Answer(Ok(answer)));
                }
            }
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

    pub(crate) fn run(&mut self, duration_ms: u64) {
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
                self.step_and_send(index, |voting| voting.tick(&gossip));
                let node = &self.nodes[index];
                let ends = node.phase == Phase::Leaving
                    && node.voting.as_ref().is_some_and(|it| !it.is_needed());
                if ends || self.random.random_range(0..=node.disk_ms / self.tick_ms) == 0 {
                    self.flush(index);
                }
                if ends {
                    (self.nodes[index].voting, self.nodes[index].phase) = (None, Phase::Finished);
                }
            }
        }
    }

    /// Stops a generator as planned. Like a real one, it waits for the others for a limited time.
    pub(crate) fn stop(&mut self, node: usize) {
        self.nodes[node].phase = Phase::Leaving;
        for _ in 0..150 {
            if self.nodes[node].voting.is_some() {
                self.run(100);
            }
        }
        self.flush(node);
        (self.nodes[node].voting, self.nodes[node].phase) = (None, Phase::Finished);
    }

    /// Returns the voters that a node knows.
    pub(crate) fn voters(&self, node: usize) -> Vec<usize> {
        let voters = &self.nodes[node]
            .view
            .roster
            .as_ref()
            .unwrap()
            .current
            .voters;
        voters.keys().map(|id| id[1..].parse().unwrap()).collect()
    }

    /// Runs with few ticks, to save CPU time.
    pub(crate) fn run_long(&mut self, duration_ms: u64) {
        self.tick_ms = 900;
        self.run(duration_ms);
        self.tick_ms = 100;
    }

    pub(crate) fn add_random_fault(&mut self) {
        let count = self.nodes.len();
        let [node, other] = [(); 2].map(|()| self.random.random_range(0..count));
        match self.random.random_range(0..13) {
            0 | 1 => _ = self.cuts.insert((node, other)),
            2 => self.cuts.extend((0..count).map(|from| (from, node))),
            3 => {
                let sides: Vec<bool> = (0..count).map(|_| self.random.random()).collect();
                self.split(&sides);
            }
            4 => self.cuts.clear(),
            5 => self.nodes[node].voting = None,
            6 if count < 10 => _ = self.join(other % 3 != 0),
            7 if self.nodes[node].own.is_generator && self.nodes[node].voting.is_some() => {
                self.nodes[node].phase = Phase::Leaving
            }
            8 => self.loss = self.random.random_range(0.0..0.4),
            9 => self.max_delay_ms = self.random.random_range(1..700),
            10 => self.nodes[node].disk_ms = self.random.random_range(0..3 * SECOND),
            _ => self.start(node),
        }
    }

    pub(crate) fn split(&mut self, sides: &[bool]) {
        let pairs = (0..sides.len()).flat_map(|from| (0..sides.len()).map(move |to| (from, to)));
        self.cuts = pairs
            .filter(|(from, to)| sides[*from] != sides[*to])
            .collect();
    }

    pub(crate) fn heal(&mut self) {
        println!("{} ms: the faults end", self.now_ms);
        (self.cuts, self.loss, self.max_delay_ms) = (BTreeSet::new(), 0.0, 5);
        for node in 0..self.nodes.len() {
            self.nodes[node].disk_ms = 0;
            if self.nodes[node].voting.is_none() || self.nodes[node].phase != Phase::Running {
                self.start(node);
            }
        }
        self.run(12 * SECOND);
        self.assert_all_work();
    }

    pub(crate) fn can_write(&self, node: usize) -> bool {
        let view = &self.nodes[node].view;
        view.own.has_quorum && !view.is_sealed
    }

    /// Checks that the running generators can write, and that five of them vote, or all.
    pub(crate) fn assert_all_work(&self) {
        let runs = |node: &&Node| node.own.is_generator && node.voting.is_some();
        let running: Vec<_> = self.nodes.iter().filter(runs).collect();
        let last = &running[0].view.roster.as_ref().unwrap().current;
        for Node { view, .. } in &running {
            let works = view.epoch() == last.number && view.own.has_quorum && !view.is_sealed;
            assert!(works, "{view:?}");
        }
        let votes = |node: &&&Node| last.voters.get(&node.own.id) == Some(&node.own.memory);
        let seats = running.len().min(5);
        let found = (running.iter().filter(votes).count(), last.voters.len());
        assert_eq!(found, (seats, seats), "{last:?}");
    }
}
