//! Simulates gossip in virtual time, with real nodes of a ring over datagrams in memory.
//!
//! A seed decides which changes and faults happen. It does not decide which node chitchat contacts, so
//! a seed that fails may have to run several times to fail again.
//!
//! `SPANMILL_SIMULATION_SEEDS=FIRST..END` sets the seeds (100 by default, from 0).
//! `SPANMILL_SIMULATION_SEED=N` runs a single one and prints its log.
#![allow(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    clippy::print_stdout,
    reason = "a test fails by panicking, and prints the log of a simulation"
)]

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::Duration;

use parking_lot::Mutex;
use placement::{NodeReport, Role, TenantReport};
use tokio::time::sleep;

use crate::cluster::{Bug, Cluster};
use crate::world::World;

mod churn;
mod cluster;
mod world;

/// The default seeds.
const SEEDS: Range<u64> = 0..100;
/// The seeds among which one must find a planted bug. About one in twenty does.
const SEEDS_FOR_A_BUG: Range<u64> = 0..400;

/// The result of one seed.
struct Outcome {
    violations: Vec<String>,
    log: Vec<String>,
    longest_detection: Duration,
    longest_convergence: Duration,
}

/// Runs a future in a single thread whose clock advances when all tasks wait.
fn in_virtual_time<T>(simulated: impl Future<Output = T>) -> T {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .build();
    runtime.unwrap().block_on(simulated)
}

fn run(seed: u64, bug: Option<Bug>) -> Outcome {
    in_virtual_time(async {
        let mut cluster = Cluster::new(seed, bug);
        cluster.run(seed).await;
        let (log, violations) = cluster.world.log_and_violations();
        Outcome {
            violations,
            log,
            longest_detection: cluster.longest_detection,
            longest_convergence: cluster.longest_convergence,
        }
    })
}

/// Rate limits of the whole cluster are divided by this number.
#[test]
fn nodes_know_the_number_of_distributors_three_seconds_after_a_change() {
    for seed in 0..10 {
        in_virtual_time(async {
            let mut cluster = Cluster::new(seed, None);
            for node in cluster.nodes.iter_mut().take(3) {
                node.role = Role::Distributor;
            }
            let assert_known = async |cluster: &Cluster, distributors: usize| {
                sleep(Duration::from_secs(3)).await;
                for (id, known) in cluster.known_distributors() {
                    assert_eq!(known, distributors, "seed {seed}, {id}");
                }
            };
            for number in [0, 1, 3] {
                cluster.start(number).await;
            }
            assert_known(&cluster, 2).await;
            cluster.start(2).await;
            assert_known(&cluster, 3).await;
            cluster.leave(1).await;
            assert_known(&cluster, 2).await;
            cluster.crash(2);
            assert_known(&cluster, 1).await;
        });
    }
}

#[test]
fn every_node_agrees_again_after_changes_and_faults() {
    if let Ok(seed) = std::env::var("SPANMILL_SIMULATION_SEED") {
        let outcome = run(seed.parse().unwrap(), None);
        println!("{}", outcome.log.join("\n"));
        assert!(outcome.violations.is_empty(), "{:#?}", outcome.violations);
        return;
    }
    let seeds = fixtures::simulation_seeds(SEEDS).unwrap();
    let (next, failures) = (AtomicU64::new(seeds.start), Mutex::new(Vec::new()));
    let longest = Mutex::new((Duration::ZERO, Duration::ZERO));
    let workers = thread::available_parallelism().map_or(1, usize::from);
    thread::scope(|scope| {
        for _ in 0..workers {
            scope.spawn(|| {
                loop {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    if seed >= seeds.end {
                        return;
                    }
                    let outcome = run(seed, None);
                    let mut longest = longest.lock();
                    longest.0 = longest.0.max(outcome.longest_detection);
                    longest.1 = longest.1.max(outcome.longest_convergence);
                    if !outcome.violations.is_empty() {
                        failures.lock().push((seed, outcome));
                    }
                }
            });
        }
    });
    let (detection, convergence) = longest.into_inner();
    println!(
        "{seeds:?}: dead nodes are noticed within {detection:?}, nodes agree within {convergence:?}"
    );
    let mut failures = failures.into_inner();
    failures.sort_by_key(|(seed, _)| *seed);
    // The log is printed here, because the next run of the seed can differ.
    for (seed, outcome) in &failures {
        println!(
            "seed {seed}: {:#?}\n{}",
            outcome.violations,
            outcome.log.join("\n")
        );
    }
    let failed: Vec<_> = failures.iter().map(|(seed, _)| seed).collect();
    assert!(failed.is_empty(), "these seeds failed: {failed:?}");
}

async fn converged_cluster(world: &Arc<World>, nodes: usize) -> Cluster {
    let mut cluster = Cluster::of_size(world.clone(), nodes as u64, None);
    for number in 0..nodes {
        cluster.start(number).await;
    }
    cluster.converge().await;
    cluster
}

/// A node that is short of CPU skips exchanges, so it has fewer to lose.
#[test]
fn no_node_counts_as_dead_if_datagrams_are_lost_while_all_are_short_of_cpu() {
    for seed in 0..5 {
        in_virtual_time(async {
            let world = World::new(seed);
            let cluster = converged_cluster(&world, 5).await;
            for number in 0..5 {
                cluster.ring(number).set_short_of_cpu(true);
            }
            world.loss_percent.store(10, Ordering::SeqCst);
            cluster
                .run_without_false_deaths(Duration::from_secs(20))
                .await;
            assert_eq!(world.log_and_violations().1, [""; 0], "seed {seed}");
        });
    }
}

/// The heartbeat of a dead member stays late, which must not keep the others from skipping exchanges.
#[test]
fn nodes_that_are_short_of_cpu_send_less_gossip_also_after_a_crash() {
    for seed in 0..5 {
        in_virtual_time(async {
            let world = World::new(seed);
            let mut cluster = converged_cluster(&world, 6).await;
            cluster.crash(5);
            cluster.converge().await;
            let sent_bytes = async |is_short: bool| {
                for number in 0..5 {
                    cluster.ring(number).set_short_of_cpu(is_short);
                }
                world.sent_bytes.store(0, Ordering::SeqCst);
                cluster
                    .run_without_false_deaths(Duration::from_secs(20))
                    .await;
                world.sent_bytes.load(Ordering::SeqCst)
            };
            let (usual, reduced) = (sent_bytes(false).await, sent_bytes(true).await);
            assert_eq!(world.log_and_violations().1, [""; 0], "seed {seed}");
            assert!(
                reduced < usual / 2,
                "seed {seed}: {reduced} of {usual} bytes"
            );
        });
    }
}

#[test]
fn planted_bugs_are_found() {
    for (bug, message) in [
        (Bug::SameIncarnation, "views differ"),
        (Bug::GossipsAfterCrash, "is dead, not noticed"),
    ] {
        let found = SEEDS_FOR_A_BUG.into_iter().find(|seed| {
            let violations = run(*seed, Some(bug)).violations;
            violations.iter().any(|problem| problem.contains(message))
        });
        println!("{bug:?} is found with seed {found:?}");
        assert!(found.is_some(), "{bug:?}");
    }
}

mod full_suite {
    use super::*;

    /// Together the reports are longer than the longest message, also when compressed.
    #[test]
    fn node_joins_fifty_others_with_reports_of_64_tenants_without_ip_fragments() {
        in_virtual_time(async {
            let world = World::new(1);
            world.loss_percent.store(1, Ordering::SeqCst);
            let mut cluster = Cluster::of_size(world.clone(), 50, None);
            for number in 0..50 {
                cluster.start(number).await;
            }
            cluster.converge().await;
            let word = |_| format!("{:x}", world.number(0, u64::MAX));
            for number in 0..50 {
                let tenant = |_| TenantReport {
                    id: (0..3).map(word).collect(),
                    ..TenantReport::default()
                };
                cluster.ring(number).set_report(&NodeReport {
                    tenants: (0..64).map(tenant).collect(),
                    ..NodeReport::default()
                });
            }
            sleep(Duration::from_secs(1)).await;
            cluster.start(50).await;
            cluster.converge().await;
            assert_eq!(world.log_and_violations().1, [""; 0]);
            sleep(Duration::from_secs(1)).await;
            for number in 0..=50 {
                let reports = cluster.ring(number).reports();
                let tenants = reports.iter().map(|(_, report)| report.tenants.len());
                assert_eq!(tenants.sum::<usize>(), 50 * 64, "node {number}");
            }
        });
    }
}
