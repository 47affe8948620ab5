//! Tests the locks of an instance on real threads, which the simulations do not have.
//!
//! Two instances take turns as the home, while other threads push, retry, read Kafka, collect and change settings.
//! The model is a count of the distinct spans. A seed fixes the operations, and the kernel chooses their order.

use std::collections::BTreeMap;
use std::sync::Barrier;
use std::thread;

use bytes::Bytes;
use model::{ClusterSeed, Exemplar, HistogramSample, LabelSet, Point, SampleSink, Series};
use proto::cluster::TenantState;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use streams::{Batch, Position, Positions, RecordEnd};

use super::*;

const SEEDS: u64 = 40;

/// The operations of each thread for one seed.
const STEPS: u64 = 40;

/// The spans of each push and of each record.
const SPANS: u64 = 20;

/// The services of pushes and of records.
const PUSHED: &str = "pushed";
const RECORDED: &str = "recorded";

struct Cluster {
    tenant: TenantId,
    instances: [Instance; 2],
    /// All samples of the records' series.
    samples: Mutex<Vec<Point>>,
}

/// The last sample of each service.
#[derive(Default)]
struct Totals {
    service: &'static str,
    points: BTreeMap<&'static str, Point>,
}

impl Cluster {
    fn new() -> Self {
        let tenant = TenantId::parse("acme").unwrap();
        let dependencies = Dependencies {
            max_lanes: 2,
            ..dependencies(settings(0), &Clock::manual(NOW))
        };
        let instances = [Registry::new, Registry::for_increments].map(|registry| {
            let seed = Some(ClusterSeed::from_text("cluster"));
            let deduplicator = Some(PushDeduplicator::new(Default::default(), seed));
            let registry = registry(Limits::default(), 2);
            let instance = Instance::new(&tenant, &dependencies, deduplicator, registry);
            // With event time, records would wait for the reports of a reader.
            let now_ms = instance.clock.unix_millis();
            instance.stream_clock().note_direct_push(now_ms);
            instance
        });
        Self {
            tenant,
            instances,
            samples: Mutex::default(),
        }
    }

    fn any(&self, random: &mut StdRng) -> &Instance {
        &self.instances[random.random_range(0..2)]
    }

    fn home_and_helper(&self) -> (&Instance, &Instance) {
        match &self.instances {
            [home, helper] | [helper, home] if home.is_home() && !helper.is_home() => {
                (home, helper)
            }
            _ => panic!("the tenant has no home, or two"),
        }
    }

    fn push(&self, number: u64, instance: u64) {
        let push = Push {
            tenant: self.tenant.clone(),
            request: request(PUSHED, number),
            skip_metrics: false,
        };
        until(|| self.instances[instance as usize % 2].push(&push).is_ok());
    }

    /// Offers a record to both instances until one has counted it.
    fn read(&self, offset: u64) {
        let (requests, time_ms) = (request(RECORDED, offset), (NOW / 1_000_000) as i64);
        let position = Position {
            epoch: 0,
            offset: offset as i64,
        };
        let record = RecordEnd {
            position,
            bytes: requests.len() as u32,
            spans: SPANS as u32,
        };
        let push = streams::Push {
            from: position,
            batches: vec![Batch {
                timestamp_ms: time_ms,
                time_ms,
                records: vec![record],
                requests,
            }],
            time_ms,
            ..streams::Push::default()
        };
        let count = |it: &Instance| it.count_records(&self.tenant, &push, i64::MAX).counted;
        until(|| (self.instances.iter()).any(|it| count(it).position > position));
    }

    fn collect(&self, instance: &Instance) -> Totals {
        let mut totals = Totals::default();
        let collected = instance.collect(CollectionKind::Periodic);
        for samples in collected.unwrap_or_default().held {
            samples.replay(&mut totals);
        }
        self.samples.lock().extend(totals.points.get(RECORDED));
        totals
    }

    fn send_increments(&self) {
        let (home, helper) = self.home_and_helper();
        if let Some((counts, spans)) = helper.role().take_increments() {
            let rejected = home.role().add_increments(&counts.registry, spans);
            assert_eq!(rejected.unwrap(), 0);
        }
    }

    fn hand_over(&self) {
        let (home, helper) = self.home_and_helper();
        let (state, _) = home.role().become_helper();
        let restored = Some((helper.role().restore(&state).unwrap(), &state));
        helper.role().become_home(restored, 0, i64::MAX);
        self.check_cut(&state);
    }

    /// Checks that a state has exactly the records before its position, from which readers continue after a crash.
    fn check_cut(&self, state: &TenantState) {
        let registry = self.instances[0].role().registry_of(state).unwrap();
        let (mut totals, after_ms) = (Totals::default(), ((NOW + MINUTE) / 1_000_000) as i64);
        let collection = registry::Collection {
            now_ms: after_ms + 3,
            zero_ms: after_ms + 1,
            exemplars_from_ms: 0,
            idle_since_ms: 0,
            consumers: &[],
        };
        registry.collect(collection, &mut totals);
        let answer = Positions::import(&state.positions).advance(&Default::default(), &[], 0, 0);
        let records = answer.counted.position.offset as u64;
        assert_eq!(totals.of(RECORDED), records * SPANS, "spans of a state");
    }
}

impl Totals {
    fn of(&self, service: &str) -> u64 {
        self.points.get(service).map_or(0, |it| it.value as u64)
    }
}

impl SampleSink for Totals {
    fn label_set(&mut self, labels: LabelSet<'_>) {
        let is_pushed = String::from_utf8_lossy(labels.as_bytes()).contains(PUSHED);
        self.service = if is_pushed { PUSHED } else { RECORDED };
    }

    fn series(&mut self, _: Series<'_>, points: &[Point], _: Option<Exemplar>) {
        self.points.insert(self.service, *points.last().unwrap());
    }

    fn histogram(&mut self, _: &str, _: &[HistogramSample<'_>], _: &[Exemplar]) {}
}

/// Returns settings that differ for each number, and give the same series.
fn settings(number: u64) -> TenantConfig {
    let endpoint = serde_json::json!({"url": "http://destination.invalid"});
    let mut config = TenantConfig {
        processors: Processors::from_iter([Processor::SpanMetricsCount]),
        remote_write: [serde_json::from_value(endpoint).unwrap()].into(),
        ..TenantConfig::default()
    };
    config.max_active_series = 1_000 + number;
    config
}

fn request(service: &str, number: u64) -> Bytes {
    let span = |id: u64| Span {
        trace_id: (u128::from(number) + 1).to_be_bytes().into(),
        span_id: id.to_be_bytes().into(),
        end_time_unix_nano: NOW,
        ..Span::default()
    };
    request_of(service, (1..=SPANS).map(span).collect())
}

#[test]
fn forall_orders_of_threads_each_span_counts_once() {
    let operations: [fn(&Cluster, u64, &mut StdRng); 7] = [
        // Two clients send the same pushes, so a retry can meet its original.
        |cluster, step, _| cluster.push(step, step),
        |cluster, step, _| cluster.push(step, step),
        |cluster, step, random| {
            cluster.read(step);
            cluster.read(random.random_range(0..=step));
        },
        |cluster, _, random| drop(cluster.collect(cluster.any(random))),
        |cluster, _, random| drop(cluster.collect(cluster.any(random))),
        |cluster, step, random| (cluster.any(random)).update(&Overrides::fixed(settings(step))),
        // The home protocol does these one after the other.
        |cluster, _, random| match random.random_range(0..3) {
            0 => cluster.send_increments(),
            1 => cluster.hand_over(),
            _ => cluster.check_cut(&cluster.home_and_helper().0.role().state()),
        },
    ];
    for seed in 0..SEEDS {
        let (cluster, start) = (&Cluster::new(), &Barrier::new(operations.len()));
        thread::scope(|scope| {
            for (number, operation) in (0..).zip(operations) {
                scope.spawn(move || {
                    let random = &mut StdRng::seed_from_u64(seed + number * SEEDS);
                    start.wait();
                    for step in 0..STEPS {
                        // A thread that wakes interrupts another, so they also mix on a single core.
                        thread::sleep(Duration::from_micros(random.random_range(1..500)));
                        operation(cluster, step, random);
                    }
                });
            }
        });

        // The states tell both instances of all pushes, so a retry may go to the other one.
        cluster.hand_over();
        cluster.hand_over();
        (0..STEPS).for_each(|number| cluster.push(number, number + 1));
        cluster.send_increments();
        let totals = cluster.collect(cluster.home_and_helper().0);
        let counted = [PUSHED, RECORDED].map(|service| totals.of(service));
        assert_eq!(counted, [STEPS * SPANS; 2], "seed {seed}");
        let mut samples = cluster.samples.lock();
        samples.sort_by_key(|it| it.timestamp_ms);
        for pair in samples.windows(2) {
            let is_later = pair[0].timestamp_ms < pair[1].timestamp_ms;
            assert!(is_later && pair[0].value <= pair[1].value, "{pair:?}");
        }
    }
}
