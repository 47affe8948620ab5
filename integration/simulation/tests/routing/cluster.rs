//! Runs one simulation, and checks its result.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::clients::{self, Clients, SPANS, Sent};
use crate::generators::Ended;
use crate::gossip::{Gossip, TICK};
use crate::network::Network;
use crate::scenario::{self, Fault, Kind, Scenario};
use crate::span_audit::NodeIncarnation;
use crate::world::{Bug, Tasks, World};
use crate::{distributors, generators};

/// The time until all nodes have the same view of the ring after the last failure. A dead node is
/// detected within three seconds, and a live one within two.
const CONVERGENCE: Duration = Duration::from_secs(5);
const CLIENTS: u64 = 2;

#[derive(Clone)]
pub(crate) struct Cluster {
    pub(crate) world: World,
    pub(crate) network: Network,
    pub(crate) gossip: Gossip,
    pub(crate) distributors: Vec<distributors::Node>,
    generators: Vec<generators::Node>,
}

impl Cluster {
    /// Makes nodes that do not run yet.
    pub(crate) fn new(world: &World, distributors: u8, generators: u8, directory: &Path) -> Self {
        let network = Network::new(world.clone());
        let gossip = Gossip::new(world.clone(), network.clone());
        let distributor = |number: u8| {
            let name = format!("d-{number}");
            distributors::Node::new(&name, number, world, &network, &gossip)
        };
        let generator = |number: u8| {
            let name = format!("g-{number}");
            let state_dir = directory.join(&name);
            generators::Node::new(&name, number, world, &network, &gossip, state_dir)
        };
        Self {
            distributors: (1..=distributors).map(distributor).collect(),
            generators: (1..=generators).map(generator).collect(),
            world: world.clone(),
            network,
            gossip,
        }
    }

    /// Starts gossip, all distributors, and this number of generators.
    pub(crate) fn start(&self, generators: u8, background: &Tasks) {
        self.gossip.run(background);
        self.distributors.iter().for_each(|node| node.start());
        let first = self.generators.iter().take(generators.into());
        first.for_each(generators::Node::start);
    }

    /// Stops all nodes at the end of a simulation.
    pub(crate) async fn finish(&self, background: &Tasks) {
        for node in &self.distributors {
            node.stop(true).await;
        }
        background.kill();
        self.generators.iter().for_each(generators::Node::finish);
    }

    /// Returns the results of all incarnations of generators.
    pub(crate) fn take_ended(&self) -> BTreeMap<NodeIncarnation, Ended> {
        self.generators
            .iter()
            .flat_map(generators::Node::take_ended)
            .collect()
    }

    /// Returns the generators that are up and not reserved.
    pub(crate) fn generators_up(&self) -> Vec<generators::Node> {
        let nodes = self.generators.iter();
        let free = nodes.filter(|node| node.is_up() && !node.is_busy());
        free.cloned().collect()
    }

    /// Returns a generator that can join.
    pub(crate) fn absent(&self) -> Option<&generators::Node> {
        let mut nodes = self.generators.iter();
        nodes.find(|node| !node.is_up() && !node.is_busy())
    }
}

/// The result of a simulation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Outcome {
    /// The events that must not happen.
    pub(crate) wrong: Vec<String>,
    /// All events in order.
    pub(crate) log: Vec<String>,
    /// The number of events of each kind, which shows whether the simulation covers them.
    pub(crate) seen: BTreeMap<String, u64>,
}

/// Runs the simulation of a seed.
pub(crate) fn run(seed: u64, bug: Option<Bug>) -> Outcome {
    in_virtual_time(async |directory| simulate(seed, bug, directory).await)
}

/// Runs a simulation on one thread, with a directory for the states of its nodes.
pub(crate) fn in_virtual_time<T>(simulation: impl AsyncFnOnce(&Path) -> T) -> T {
    let directory = match Path::new("/dev/shm").is_dir() {
        true => tempfile::tempdir_in("/dev/shm"),
        false => tempfile::tempdir(),
    };
    let directory = directory.unwrap();
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .build();
    let runtime = runtime.unwrap();
    runtime.block_on(simulation(directory.path()))
}

async fn simulate(seed: u64, bug: Option<Bug>, directory: &Path) -> Outcome {
    let world = World::new(seed, bug);
    let scenario = Scenario::draw(seed, &world);
    world.log(format!("seed {seed}: {scenario:?}"));
    let cluster = Cluster::new(&world, 2, scenario.generators + scenario.spare, directory);
    let background = Tasks::default();
    cluster.start(scenario.generators, &background);
    sleep(Duration::from_millis(1_500)).await;

    let lost_percent = match scenario.kind {
        Kind::Changes | Kind::Only(_) => 0,
        Kind::Anything => world.number(0, 10),
    };
    let clients = Clients::new(&world, lost_percent);
    let (sending, changing) = (Tasks::default(), Tasks::default());
    for number in 1..=CLIENTS {
        let (clients, to) = (clients.clone(), cluster.distributors.clone());
        sending.spawn(async move { clients.send(number, to).await });
    }
    changing.spawn(scenario::changes(cluster.clone(), scenario.changes));
    for _ in 0..scenario.sequences {
        changing.spawn(scenario::faults(cluster.clone(), scenario));
    }
    let long = Duration::from_secs(600);
    changing.drain(long).await;
    world.log("no more changes");
    let quiet_since = Instant::now();
    while let Some(disagreement) = cluster.gossip.disagreement() {
        if quiet_since.elapsed() > CONVERGENCE {
            world.violation(format!(
                "views differ for {:?}: {disagreement}",
                quiet_since.elapsed()
            ));
            break;
        }
        sleep(TICK).await;
    }
    sending.drain(long).await;
    cluster.finish(&background).await;
    check_spans(&cluster, &scenario, &clients)
}

/// Checks that every span was counted as often as it should have been.
fn check_spans(cluster: &Cluster, scenario: &Scenario, clients: &Clients) -> Outcome {
    let world = &cluster.world;
    let ended = cluster.take_ended();
    let mut seen = BTreeMap::<String, u64>::new();
    let mut add = |what: &str, count: u64| *seen.entry(what.to_owned()).or_default() += count;
    let of = |trace: u64| {
        let sum = |of: fn(&Ended) -> &generators::Counts| {
            let processes = ended.values();
            processes
                .filter_map(|process| of(process).get(&trace))
                .sum::<u64>()
        };
        let collected = sum(|process| &process.collected.spans);
        (collected, sum(|process| &process.counted.spans))
    };
    let nodes = cluster.distributors.iter();
    let possibly_duplicated: BTreeMap<_, _> =
        nodes.flat_map(|node| node.possibly_duplicated()).collect();
    let sent = clients.sent();
    for sent in &sent {
        add("requests", 1);
        add("requests retried", u64::from(sent.attempts > 1));
        add("requests given up", u64::from(!sent.is_acknowledged));
        if scenario.kind != Kind::Anything && !sent.is_acknowledged {
            world.violation(format!("{:?} was never accepted", sent.traces));
        }
        let most = match scenario.kind {
            Kind::Only(Fault::Crash) => Duration::from_secs(2),
            // A push in doubt waits until its generator is back. The next failure can hit it too.
            Kind::Only(_) => Duration::from_secs(10) * scenario.faults as u32,
            Kind::Changes | Kind::Anything => Duration::MAX,
        };
        if sent.took > most {
            world.violation(format!(
                "{:?} was not accepted for {:?}",
                sent.traces, sent.took
            ));
        }
        for trace in sent.traces.clone() {
            let (collected, counted) = of(trace);
            let lost = SPANS.saturating_sub(collected);
            if sent.is_acknowledged && lost > 0 {
                add("spans lost by crashes", lost);
                if lost > counted - collected {
                    world.violation(format!(
                        "trace {trace} was acknowledged; counted {counted}, collected {collected}"
                    ));
                }
            }
            if counted > SPANS {
                world.log(format!(
                    "trace {trace} is counted {counted} times and collected {collected}, after {} attempts",
                    sent.attempts
                ));
                if scenario.kind == Kind::Changes {
                    world.violation(format!("trace {trace} is counted {counted} times"));
                }
            }
        }
    }
    check_pairs(world, scenario, &sent, &ended);
    let span_audit = world.span_audit();
    let doubles = span_audit.check(world, &cluster.network, &sent, &ended, &possibly_duplicated);
    for (why, spans) in doubles {
        add(&format!("spans counted twice: {why}"), spans);
    }
    let possibly_duplicated = possibly_duplicated.values().sum();
    add("spans possibly duplicated", possibly_duplicated);
    for process in ended.values() {
        add("incarnations of generators", 1);
        add("spans deduplicated", process.duplicates);
        for (reason, pushes) in &process.rejected {
            add(&format!("pushes rejected: {reason}"), *pushes);
        }
    }
    let (log, wrong) = world.log_and_violations();
    Outcome { wrong, log, seen }
}

/// Checks how often the two sides of each call were matched.
fn check_pairs(
    world: &World,
    scenario: &Scenario,
    sent: &[Sent],
    ended: &BTreeMap<NodeIncarnation, Ended>,
) {
    let mut sides = BTreeMap::<u64, [u64; 2]>::new();
    for sent in sent {
        for trace in sent.traces.clone() {
            let processes = ended.values();
            let spans = processes.filter_map(|process| process.counted.spans.get(&trace));
            let (call, is_server) = clients::call(trace);
            sides.entry(call).or_default()[usize::from(is_server)] = spans.sum::<u64>() / SPANS;
        }
    }
    for (call, [client, server]) in sides {
        let processes = ended.values();
        let pairs: u64 = processes
            .filter_map(|process| process.counted.pairs.get(&call))
            .sum();
        // One calling span can meet several called ones, also one that is counted twice.
        let most = if client == 0 { 0 } else { server };
        if pairs > most || scenario.kind == Kind::Changes && pairs == 0 {
            world.violation(format!(
                "call {call} was matched {pairs} times; its sides were counted {client} and {server} times"
            ));
        }
    }
}
