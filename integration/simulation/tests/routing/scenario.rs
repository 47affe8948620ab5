//! The scenario of a seed: the operator's actions and the failures.

use std::time::Duration;

use placement::MemberState;
use tokio::time::sleep;

use crate::cluster::Cluster;
use crate::generators::Node;
use crate::world::World;

/// An action of the operator.
#[derive(Clone, Copy, Debug)]
enum Change {
    Restart,
    Leave,
    Join,
    ReadOnly,
    RestartDistributor,
}

const CHANGES: [Change; 5] = [
    Change::Restart,
    Change::Leave,
    Change::Join,
    Change::ReadOnly,
    Change::RestartDistributor,
];

/// A failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    /// A generator crashes, and its connections are closed.
    Crash,
    /// A generator and its machine disappear, and connections stay open without responses.
    Vanish,
    Freeze,
    Slow,
    LoseResponses,
    Cut,
    Reset,
    Loss,
    Partition,
    CrashDistributor,
}

const FAULTS: [Fault; 10] = [
    Fault::Crash,
    Fault::Vanish,
    Fault::Freeze,
    Fault::Slow,
    Fault::LoseResponses,
    Fault::Cut,
    Fault::Reset,
    Fault::Loss,
    Fault::Partition,
    Fault::CrashDistributor,
];

/// Executes actions of the operator, one after another.
pub(crate) async fn changes(cluster: Cluster, count: u64) {
    for _ in 0..count {
        sleep(cluster.world.millis(200, 4_000)).await;
        let change = *cluster.world.pick(&CHANGES).unwrap();
        apply_change(&cluster, change).await;
    }
}

async fn apply_change(cluster: &Cluster, change: Change) {
    let world = &cluster.world;
    match change {
        Change::Join => {
            if let Some(node) = cluster.absent() {
                node.start();
            }
        }
        Change::RestartDistributor => {
            let nodes = &cluster.distributors;
            let node = world.pick(nodes).unwrap();
            if nodes.iter().all(|node| node.is_up()) {
                node.stop(true).await;
                sleep(world.millis(100, 2_000)).await;
                node.start();
            }
        }
        Change::Restart | Change::Leave | Change::ReadOnly => {
            let Some((node, _reserved)) = generator_to_take_down(cluster) else {
                return;
            };
            match change {
                Change::Leave => node.stop(false).await,
                Change::ReadOnly => {
                    node.set_state(MemberState::ReadOnly);
                    sleep(world.millis(500, 5_000)).await;
                    node.set_state(MemberState::Active);
                }
                _ => {
                    node.stop(true).await;
                    sleep(world.millis(50, 4_000)).await;
                    node.start();
                }
            }
        }
    }
}

/// Reserves a generator that can be taken down, because another one stays.
fn generator_to_take_down(cluster: &Cluster) -> Option<(Node, crate::generators::Reserved)> {
    let stay: Vec<_> = cluster.generators_up();
    let node = cluster.world.pick(&stay)?.clone();
    if stay.len() < 2 {
        return None;
    }
    let reserved = node.reserve()?;
    Some((node, reserved))
}

/// Injects failures, one after another.
pub(crate) async fn faults(cluster: Cluster, scenario: Scenario) {
    for _ in 0..scenario.faults {
        sleep(cluster.world.millis(100, 5_000)).await;
        let fault = match scenario.kind {
            Kind::Only(fault) => fault,
            Kind::Changes | Kind::Anything => *cluster.world.pick(&FAULTS).unwrap(),
        };
        inject(&cluster, fault).await;
    }
}

async fn inject(cluster: &Cluster, fault: Fault) {
    let (world, network) = (&cluster.world, &cluster.network);
    let distributor = world.pick(&cluster.distributors).unwrap();
    let node = world.pick(&cluster.generators_up()).cloned();
    match (fault, node) {
        (Fault::Loss, _) => {
            let percent = world.number(1, 31);
            world.log(format!("{percent} % of all packets are lost"));
            network.lose(percent);
            sleep(world.millis(1_000, 10_000)).await;
            network.lose(0);
            world.log("no packets are lost any more");
        }
        (Fault::Partition, _) => {
            let parts = world.number(0, u64::MAX);
            world.log(format!("gossip is partitioned: {:b}", parts & 0xff));
            cluster.gossip.divide(|number| (parts >> (number % 64)) & 1);
            sleep(world.millis(500, 10_000)).await;
            cluster.gossip.divide(|_| 0);
            world.log("gossip is whole again");
        }
        (Fault::CrashDistributor, _) => {
            if cluster.distributors.iter().all(|node| node.is_up()) {
                distributor.stop(false).await;
                sleep(world.millis(100, 3_000)).await;
                distributor.start();
            }
        }
        (Fault::Reset, Some(node)) => {
            world.log(format!(
                "connections between {} and {} are reset",
                distributor.name(),
                node.name()
            ));
            network.reset(distributor.name(), node.name());
        }
        (Fault::LoseResponses, Some(node)) => node.lose_responses(world.number(1, 4)),
        (Fault::Slow, Some(node)) => {
            let before = world.millis(0, 3_000) * u32::from(world.chance(50));
            let after = world.millis(0, 7_000) * u32::from(world.chance(70));
            world.log(format!("{} is slow: {before:?}, {after:?}", node.name()));
            node.slow(before, after);
            sleep(world.millis(500, 8_000)).await;
            node.slow(Duration::ZERO, Duration::ZERO);
            world.log(format!("{} is fast again", node.name()));
        }
        (Fault::Cut, Some(node)) => {
            let ends = match world.chance(50) {
                true => (distributor.name(), node.name()),
                false => (node.name(), distributor.name()),
            };
            world.log(format!("no packets get from {} to {}", ends.0, ends.1));
            network.cut(ends.0, ends.1, true);
            sleep(world.millis(500, 15_000)).await;
            network.cut(ends.0, ends.1, false);
            world.log(format!("packets get from {} to {} again", ends.0, ends.1));
        }
        (Fault::Freeze, Some(node)) => {
            let Some(_reserved) = node.reserve() else {
                return;
            };
            world.log(format!("{} is frozen", node.name()));
            network.freeze(node.name(), true);
            sleep(world.millis(300, 15_000)).await;
            network.freeze(node.name(), false);
            world.log(format!("{} runs again", node.name()));
            // Keeps it reserved until the others can distinguish it from a node that has just
            // started.
            sleep(Duration::from_millis(100)).await;
        }
        (Fault::Crash | Fault::Vanish, Some(node)) => {
            let Some(_reserved) = node.reserve() else {
                return;
            };
            network.vanish(node.name(), matches!(fault, Fault::Vanish));
            node.crash();
            sleep(world.millis(50, 6_000)).await;
            network.vanish(node.name(), false);
            node.start();
        }
        (
            Fault::Reset
            | Fault::LoseResponses
            | Fault::Slow
            | Fault::Cut
            | Fault::Freeze
            | Fault::Crash
            | Fault::Vanish,
            None,
        ) => {}
    }
}

/// The kind of events in a scenario.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// Actions of the operator, and no failures.
    Changes,
    /// This failure for one generator after another, each of which comes back.
    Only(Fault),
    Anything,
}

/// The parameters of a simulation, which the seed determines.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Scenario {
    pub(crate) kind: Kind,
    pub(crate) generators: u8,
    /// Further generators that may join later.
    pub(crate) spare: u8,
    pub(crate) changes: u64,
    pub(crate) faults: u64,
    /// The number of sequences of failures that run in parallel.
    pub(crate) sequences: u64,
}

impl Scenario {
    pub(crate) fn draw(seed: u64, world: &World) -> Self {
        let kind = match seed % 18 {
            1 => Kind::Only(Fault::Crash),
            10 => Kind::Only(Fault::Vanish),
            seed if seed.is_multiple_of(3) => Kind::Changes,
            _ => Kind::Anything,
        };
        // One generator has to stay besides the one that fails and the one that has just come back.
        let least = if matches!(kind, Kind::Only(_)) { 3 } else { 2 };
        Self {
            kind,
            generators: world.number(least, 7) as u8,
            spare: world.number(0, 3) as u8,
            changes: match kind {
                Kind::Changes => world.number(2, 7),
                Kind::Only(_) => 0,
                Kind::Anything => world.number(0, 4),
            },
            faults: match kind {
                Kind::Changes => 0,
                Kind::Only(_) | Kind::Anything => world.number(1, 5),
            },
            sequences: match kind {
                Kind::Changes | Kind::Only(_) => 1,
                Kind::Anything => world.number(1, 3),
            },
        }
    }
}
