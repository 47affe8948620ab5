//! Generators with limited CPU time, and clients that time out and retry at any distributor. Nothing crashes and no link
//! is cut, so the model is plain: each span counts once.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use placement::{Assignment, Assignments};
use prost::Message as _;
use proto::otlp::collector::ExportTraceServiceRequest;
use tokio::time::{Instant, sleep, timeout};

use crate::clients::{self, SPANS};
use crate::cluster::{Cluster, in_virtual_time};
use crate::distributors::ClientResponse;
use crate::generators::{Counts, Node};
use crate::world::{Bug, TENANT, Tasks, World};

const SECOND: Duration = Duration::from_secs(1);
/// The timeout of a Collector.
const TIMEOUT: Duration = Duration::from_secs(5);
/// The number of traces in a request.
const TRACES: u64 = 6;
/// The size of a span in a spike, and the bytes that a generator applies in a second.
const SPAN_BYTES: u64 = 10_000;
const SPEED: u64 = 1_000_000;
/// The length of a spike.
const SPIKE: Duration = Duration::from_secs(6);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Trouble {
    /// Generators get no CPU time for up to 70 s at a time.
    Starved,
    /// Clients send five times what all generators can apply, and the tenant grows.
    Spike,
}

/// Clients that send each request when it is due, whatever became of earlier ones.
#[derive(Clone)]
struct Load {
    cluster: Cluster,
    trouble: Trouble,
    tasks: Tasks,
    totals: Arc<Mutex<Totals>>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Totals {
    sent: u64,
    accepted: u64,
    rejections: u64,
}

#[test]
fn each_span_counts_once_whatever_happens_to_starved_generators() {
    check_seeds(Trouble::Starved, 20);
}

/// Runs one in `step` seeds.
fn check_seeds(trouble: Trouble, step: usize) {
    if let Ok(seed) = std::env::var("SPANMILL_SIMULATION_SEED") {
        let (log, wrong) = run(seed.parse().unwrap(), trouble, None);
        println!("{}", log.join("\n"));
        assert!(wrong.is_empty(), "{wrong:#?}");
        return;
    }
    for seed in crate::seeds().step_by(step) {
        let (_, wrong) = run(seed, trouble, None);
        assert!(
            wrong.is_empty(),
            "SPANMILL_SIMULATION_SEED={seed}: {wrong:#?}"
        );
    }
}

/// Returns the log and the violations.
fn run(seed: u64, trouble: Trouble, bug: Option<Bug>) -> (Vec<String>, Vec<String>) {
    in_virtual_time(async |directory| {
        let world = World::new(seed, bug).with_automatic_size();
        let (distributors, generators) = (world.number(2, 4) as u8, world.number(2, 5) as u8);
        let cluster = Cluster::new(&world, distributors, generators, directory);
        let background = Tasks::default();
        cluster.start(generators, &background);
        // Joining nodes get their tokens step by step.
        sleep(5 * SECOND).await;
        let load = Load {
            cluster: cluster.clone(),
            trouble,
            tasks: Tasks::default(),
            totals: Arc::default(),
        };
        match trouble {
            Trouble::Starved => starve(&load).await,
            Trouble::Spike => spike(&load).await,
        }
        load.tasks.drain(120 * SECOND).await;
        cluster.finish(&background).await;
        load.check();
        world.log_and_violations()
    })
}

async fn starve(load: &Load) {
    let Cluster { world, network, .. } = &load.cluster;
    let generators = load.cluster.generators_up();
    resize(&load.cluster, generators.len()).await;
    let longest = *world.pick(&[6_000, 20_000, 70_000]).unwrap();
    let end = Instant::now() + Duration::from_millis(longest) + 10 * SECOND;
    for node in generators.into_iter().take(world.number(1, 5) as usize) {
        // Responses wait for CPU time too, so a pause begins with pushes that are applied but not confirmed.
        node.slow(world.millis(0, 300), world.millis(200, 900));
        let (world, network) = (world.clone(), network.clone());
        load.tasks.spawn(async move {
            let mut pause = Duration::from_millis(longest);
            while Instant::now() + pause < end {
                sleep(world.millis(1_000, 4_000)).await;
                world.log(format!("{} gets no CPU time for {pause:?}", node.name()));
                network.freeze(node.name(), true);
                sleep(pause).await;
                network.freeze(node.name(), false);
                pause = world.millis(500, 3_000);
            }
        });
    }
    // The tenant keeps all generators until the first pause has met some requests.
    let mut shortest = 6_000;
    while Instant::now() < end {
        load.send(
            world.millis(std::mem::replace(&mut shortest, 2_000), 10_000),
            3,
        )
        .await;
        resize(&load.cluster, world.number(1, 5) as usize).await;
    }
}

async fn spike(load: &Load) {
    let cluster = &load.cluster;
    let generators = cluster.generators_up();
    generators.iter().for_each(|node| node.limit_cpu(SPEED));
    let capacity = SPEED * generators.len() as u64 / (TRACES * SPANS * SPAN_BYTES);
    let growth = async {
        for size in 2..=generators.len() {
            resize(cluster, size).await;
        }
    };
    tokio::join!(biased; load.send(SPIKE / 2, 5 * capacity), growth);
    // Accepted requests would lag: one generator can count its share of a request long before the other does.
    let spans = || generators.iter().map(Node::spans).sum::<u64>();
    let before = spans();
    load.send(SPIKE, 5 * capacity).await;
    let possible = SPEED * generators.len() as u64 * SPIKE.as_secs() / SPAN_BYTES;
    let counted = spans() - before;
    let result = format!("{counted} of {possible} possible spans were counted");
    match 10 * counted >= 8 * possible {
        true => cluster.world.log(result),
        false => cluster.world.violation(result),
    }
}

/// Gives the tenant another number of generators. The distributors learn of it one after the other.
async fn resize(cluster: &Cluster, size: usize) {
    for node in &cluster.distributors {
        sleep(cluster.world.millis(0, 400)).await;
        let assignment = Assignment {
            size,
            home: None,
            takes_any_span: false,
        };
        let assignments = Assignments::from_iter([(TENANT.into(), assignment)]);
        let ring = node.ring();
        ring.replace(ring.placement().with_assignments(assignments));
    }
}

impl Load {
    async fn send(&self, duration: Duration, per_second: u64) {
        let (start, pause) = (Instant::now(), SECOND / per_second as u32);
        for count in 1..=duration.div_duration_f64(pause) as u32 {
            let number = self.totals.lock().sent;
            self.totals.lock().sent += 1;
            self.tasks.spawn(self.clone().send_until_accepted(number));
            tokio::time::sleep_until(start + pause * count).await;
        }
    }

    async fn send_until_accepted(self, number: u64) {
        let (world, request) = (&self.cluster.world, self.request(number));
        let patience = if world.chance(20) {
            world.millis(100, 3_000)
        } else {
            TIMEOUT
        };
        let (mut timeouts, mut loses_response) = ([patience].into_iter(), world.chance(10));
        loop {
            let node = world.pick(&self.cluster.distributors).unwrap();
            let limit = timeouts.next().unwrap_or(TIMEOUT);
            let response = timeout(limit, node.push(request.clone())).await;
            world.log(format!("request {number} at {}: {response:?}", node.name()));
            match response {
                Ok(ClientResponse::Ok(_)) if std::mem::take(&mut loses_response) => {
                    sleep(SECOND).await
                }
                Ok(ClientResponse::Ok(_)) => break,
                Ok(ClientResponse::Retry(pause, _)) => {
                    self.totals.lock().rejections += 1;
                    // A proxy retries at once.
                    sleep((pause + world.millis(0, 5_000)) * u32::from(world.chance(80))).await;
                }
                Err(_) if limit < TIMEOUT => sleep(world.millis(100, 1_000)).await,
                Err(_) => return world.violation(format!("request {number} timed out")),
                Ok(other) => return world.violation(format!("request {number}: {other:?}")),
            }
        }
        self.totals.lock().accepted += 1;
    }

    fn request(&self, number: u64) -> Bytes {
        let now = self.cluster.world.unix_nanos();
        let request = clients::request(number * TRACES..(number + 1) * TRACES, now);
        if self.trouble == Trouble::Starved {
            return request;
        }
        let mut request = ExportTraceServiceRequest::decode(request).unwrap();
        for resource in &mut request.resource_spans {
            for span in &mut resource.scope_spans[0].spans {
                span.trace_state = "x".repeat(SPAN_BYTES as usize);
            }
        }
        request.encode_to_vec().into()
    }

    fn check(&self) {
        let (world, totals) = (&self.cluster.world, *self.totals.lock());
        let mut counts = Counts::new();
        for process in self.cluster.take_ended().into_values() {
            for (trace, spans) in process.counted.spans {
                *counts.entry(trace).or_default() += spans;
            }
        }
        let traces = totals.sent * TRACES;
        if let Some(trace) = (0..traces).find(|trace| counts.get(trace) != Some(&SPANS)) {
            let (counted, sent, first) =
                (counts.values().sum::<u64>(), traces * SPANS, trace / TRACES);
            world.violation(format!(
                "{counted} counted for {sent} spans; request {first} has {}",
                if counts.get(&trace) > Some(&SPANS) {
                    "too many"
                } else {
                    "too few"
                }
            ));
        }
        let nodes = self.cluster.distributors.iter();
        let reported: u64 = nodes
            .flat_map(|it| it.possibly_duplicated().into_values())
            .sum();
        // Without a rejection, the trouble has missed the requests.
        if totals.accepted < totals.sent || totals.rejections == 0 || reported > 0 {
            world.violation(format!(
                "{totals:?}, and {reported} spans possibly duplicated"
            ));
        }
    }
}

mod full_suite {
    use super::*;

    #[test]
    fn each_span_counts_once_and_generators_stay_productive_whatever_happens_in_a_spike() {
        check_seeds(Trouble::Spike, 100);
    }

    #[test]
    fn bug_that_shares_no_records_between_distributors_is_found() {
        for trouble in [Trouble::Starved, Trouble::Spike] {
            let mut found =
                (0..10).flat_map(|seed| run(seed, trouble, Some(Bug::SharesNoRecords)).1);
            assert!(found.any(|line| line.contains("too many")), "{trouble:?}");
        }
    }

    #[test]
    fn bug_that_takes_a_slow_generator_for_dead_is_found() {
        let bug = Some(Bug::FailsOverInDoubt);
        let mut found = (0..10).flat_map(|seed| run(seed, Trouble::Starved, bug).1);
        assert!(found.any(|line| line.contains("too many")));
    }
}
