//! Counts the messages of large clusters, at rest and in a rolling restart. Gossip and calls take no time and never fail.
//!
//! `SPANMILL_SIMULATION_SIZES=30:10000,300:100000` selects the numbers of generators and tenants.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use generator::simulation_access::{Homes, LARGE_BYTES, MAX_MOVES};
use generator::{Dependencies, HomeMetrics, Observation, Voter};
use homes::limits::RETURN_TIME;
use homes::{Failure, Heartbeat, Identity};
use model::{Clock, ClusterSeed, TenantId, next_collection_ms};
use overrides::{Processor, Processors, TenantConfig};
use placement::tokens::TOKENS;
use placement::{Member, MemberState, Placement, Shard};
use prost::Message as _;
use proto::cluster::home_request::Kind;
use proto::cluster::{HomeAnswers, HomeOutcome, HomeRequest, HomeRequests};
use tempfile::TempDir;

use super::cluster::{TICK_MS, request};
use super::dependencies;
use super::destination::{Destination, Spool};
use super::network::take_calls;

/// The sizes of `make test`. With fewer tenants, the hashes of a few would decide.
const SIZES: &str = "12:360,36:360";

/// The collection interval. Each measurement takes as long, so it has one regular collection of each tenant.
const INTERVAL: Duration = Duration::from_secs(15);
const TICKS: u64 = INTERVAL.as_millis() as u64 / TICK_MS;

struct Cluster {
    directory: TempDir,
    begin: Instant,
    ticks: u64,
    /// The tick of the last change of the ring, or of the first pushes.
    changed: u64,
    clock: Clock,
    generators: Vec<Option<Generator>>,
    observation: Observation,
    placement: Arc<Placement>,
    tenants: Vec<TenantId>,
    destination: Destination,
    /// The messages of each generator, and the number of requests about each tenant.
    messages: Vec<Messages>,
    requests: Vec<u64>,
}

struct Generator {
    homes: Homes,
    member: Member,
    spool: Spool,
    /// Its tenants by the tick of their collection, and the number of changes of its instances that this includes.
    schedule: (Vec<Vec<TenantId>>, Option<u64>),
}

/// The messages that a generator has sent and received. A call and its answer count once, and the bytes are those of both.
#[derive(Clone, Copy, Debug, Default)]
struct Messages {
    heartbeats: f64,
    calls: f64,
    requests: f64,
    bytes: f64,
}

/// The messages of one interval, for each second.
struct Measurement {
    /// The averages of the generators that have kept running and kept their role.
    worker: Messages,
    voter: Messages,
    restarted: Option<Messages>,
    /// The number of requests about each tenant in the whole interval.
    requests: Vec<u64>,
}

impl Cluster {
    /// Starts generators in three zones, and gives each tenant a series.
    fn new(generators: usize, tenants: usize) -> Self {
        let tenant = |number| TenantId::parse(&format!("tenant-{number}")).unwrap();
        let mut cluster = Self {
            directory: super::data_directory(),
            begin: Instant::now(),
            ticks: 0,
            changed: 0,
            clock: Clock::manual(1_700_000_000_000_000_000),
            generators: (0..generators).map(|_| None).collect(),
            observation: Observation::default(),
            placement: Arc::default(),
            tenants: (0..tenants).map(tenant).collect(),
            destination: Destination::default(),
            messages: vec![Messages::default(); generators],
            requests: vec![0; tenants],
        };
        (0..generators).for_each(|number| cluster.start(number));
        cluster.gossip();
        cluster.run(30);
        // Until a new roster has this age, each probe goes to all generators.
        cluster.advance_clock(RETURN_TIME);
        let now_ms = cluster.clock.unix_millis().unsigned_abs();
        for tenant in &cluster.tenants {
            let homes = &cluster.generator(cluster.order(tenant)[0]).homes;
            let push = request(tenant.clone(), "name", now_ms, now_ms);
            homes.tenants().push(&push).unwrap().unwrap();
        }
        cluster.changed = cluster.ticks;
        cluster.run(10);
        cluster
    }

    fn start(&mut self, number: usize) {
        self.start_with(number, Some(Processor::SpanMetricsCount));
    }

    fn start_with(&mut self, number: usize, processor: Option<Processor>) {
        let member = Member {
            incarnation: self.clock.unix_millis().unsigned_abs(),
            zone: (number % 3).to_string().into(),
            ..super::member(number)
        };
        let own = Identity {
            id: member.id.to_string(),
            incarnation: member.incarnation,
            memory: member.incarnation,
            zone: member.zone.to_string(),
            is_generator: true,
        };
        let endpoint = serde_json::json!({"url": "http://destination.invalid"});
        let mut config = TenantConfig {
            processors: Processors::from_iter(processor),
            remote_write: [serde_json::from_value(endpoint).unwrap()].into(),
            ..TenantConfig::default()
        };
        config.collection_interval = INTERVAL;
        let (directory, spool) = (self.directory.path().join(&own.id), Spool::default());
        let homes = Homes::new(
            Dependencies {
                state_dir: Some(directory.join("state")),
                ..dependencies(config, &self.clock)
            },
            Voter::open(own, &directory, self.clock.clone(), self.now()),
            ClusterSeed::from_text("cluster"),
            HomeMetrics::default(),
            Box::new(spool.clone()),
        );
        homes.generator().restore().remove();
        self.generators[number] = Some(Generator {
            homes,
            member,
            spool,
            schedule: Default::default(),
        });
    }

    /// Stops a generator as planned, and starts it a second later. It gets its tokens in steps, as in production.
    fn restart(&mut self, number: usize) {
        let homes = self.generator(number).homes.clone();
        homes.prepare_stop(false);
        self.advertise(number, MemberState::Leaving, TOKENS);
        self.run_until(|now| homes.tenants_to_hand_over(now) == 0);
        homes.reject_pushes();
        homes.stop(false, self.now());
        self.run_until(|now| homes.is_settled(now));
        homes.save(self.now());
        self.generators[number] = None;
        self.gossip();
        self.run(10);
        self.start(number);
        for step in 1..=4 {
            self.advertise(number, MemberState::Active, step * TOKENS / 4);
            self.run(10);
        }
    }

    fn advertise(&mut self, number: usize, state: MemberState, tokens: u16) {
        let member = &mut self.generators[number].as_mut().unwrap().member;
        (member.state, member.tokens) = (state, tokens);
        self.gossip();
    }

    fn gossip(&mut self) {
        self.changed = self.ticks;
        let members = self.generators.iter().flatten();
        let members = members.map(|it| it.member.clone()).collect();
        self.placement = Arc::new(self.placement.with(members));
        self.observation.members = self.placement.members().to_vec();
    }

    fn generator(&self, number: usize) -> &Generator {
        self.generators[number].as_ref().unwrap()
    }

    /// Returns the generators that should be a tenant's home and the holder of its copy.
    fn order(&self, tenant: &TenantId) -> [usize; 2] {
        let order = Shard::new(Arc::clone(&self.placement), tenant, 0).homes();
        [0, 1].map(|place| self.placement.member(order[place]).unwrap().token_seed as usize)
    }

    /// Returns whether each generator has a seat.
    fn seats(&self) -> Vec<bool> {
        let view = self.generator(0).homes.internals().view();
        let voters = &view.roster.as_ref().unwrap().current.voters;
        let generators = self.generators.iter().flatten();
        let seats = generators.map(|it| voters.contains_key(&*it.member.id));
        seats.collect()
    }

    fn now(&self) -> Instant {
        self.begin + Duration::from_millis(self.ticks * TICK_MS)
    }

    fn advance_clock(&self, time: Duration) {
        let now_ms = self.clock.unix_millis().unsigned_abs();
        self.clock.set(now_ms * 1_000_000 + time.as_nanos() as u64);
    }

    fn run_until(&mut self, is_done: impl Fn(Instant) -> bool) {
        let has_ended = (0..TICKS).any(|_| {
            self.run(1);
            is_done(self.now())
        });
        assert!(has_ended, "a stop does not end");
    }

    fn run(&mut self, ticks: u64) {
        for _ in 0..ticks {
            self.ticks += 1;
            self.advance_clock(Duration::from_millis(TICK_MS));
            (0..self.generators.len()).for_each(|number| self.tick(number));
        }
    }

    fn tick(&mut self, number: usize) {
        let now = self.now();
        let Some(generator) = &mut self.generators[number] else {
            return;
        };
        let (homes, due) = (generator.homes.clone(), generator.due(self.ticks));
        let heartbeats = homes.internals().voter().tick(&self.observation, now);
        self.send_heartbeats(number, heartbeats);
        // Visits of tenants that rest send nothing, and would take a third of the time.
        if self.ticks <= self.changed + 10 || self.ticks.is_multiple_of(10) {
            homes.tick(&mut Default::default(), Arc::clone(&self.placement), now);
            self.make_calls(number);
        }
        // Each tenant has its own moment within the tick, so their requests share no calls.
        for tenant in due {
            homes.collect(&tenant, now);
            self.make_calls(number);
        }
        let spool = self.generator(number).spool.clone();
        self.destination
            .receive(&spool, number, self.ticks * TICK_MS);
    }

    fn send_heartbeats(&mut self, from: usize, heartbeats: Vec<(Member, Heartbeat)>) {
        let (voter, now) = (
            self.generator(from).homes.internals().voter().clone(),
            self.now(),
        );
        let size = |heartbeat: &Heartbeat| serde_json::to_vec(heartbeat).unwrap().len();
        for (member, heartbeat) in heartbeats {
            // Encoding the lists of a cluster that starts would take most of the time.
            let is_counted = self.ticks > 30;
            let (to, sent) = (
                member.token_seed as usize,
                is_counted.then(|| size(&heartbeat)),
            );
            let receiver = self.generators[to].as_ref();
            let answer = receiver.map(|it| it.homes.internals().voter().answer(heartbeat, now));
            if let Some(sent) = sent {
                self.count(from, to, sent + answer.as_ref().map_or(0, size), None);
            }
            let further = voter.answered(&member.id, now, answer.ok_or_else(refusal), now);
            self.send_heartbeats(from, further);
        }
    }

    /// Makes the calls of a generator, and all that follow from them.
    fn make_calls(&mut self, first: usize) {
        let (mut callers, now) = (VecDeque::from([first]), self.now());
        while let Some(from) = callers.pop_front() {
            let homes = self.generator(from).homes.clone();
            for call in take_calls(&homes, now) {
                let to = call.to.token_seed as usize;
                let receiver = self.generators[to].as_ref();
                let message = bytes::Bytes::from(call.message.concat());
                let answer = receiver.map(|it| it.homes.answer(message.clone(), now).unwrap());
                let answer = answer.map(|pieces| bytes::Bytes::from(pieces.concat()));
                let requests = HomeRequests::decode(message.clone()).unwrap().requests;
                for request in &requests {
                    let number = request.tenant.trim_start_matches("tenant-");
                    self.requests[number.parse::<usize>().unwrap()] += 1;
                }
                let bytes = message.len() + answer.as_ref().map_or(0, |it| it.len());
                self.count(from, to, bytes, Some(requests.len()));
                callers.extend(answer.iter().map(|_| to).chain([from]));
                homes.finish(call, answer.ok_or_else(refusal), now);
            }
        }
    }

    /// Counts a call with some requests about tenants, or a heartbeat.
    fn count(&mut self, from: usize, to: usize, bytes: usize, requests: Option<usize>) {
        let each = 1.0 / INTERVAL.as_secs_f64();
        for number in [from, to] {
            let messages = &mut self.messages[number];
            messages.bytes += each * bytes as f64;
            messages.requests += each * requests.unwrap_or(0) as f64;
            match requests {
                Some(_) => messages.calls += each,
                None => messages.heartbeats += each,
            }
        }
    }

    /// Runs an interval, at whose beginning a generator may restart.
    fn measure(&mut self, restarted: Option<usize>) -> Measurement {
        self.messages.fill(Messages::default());
        self.requests.fill(0);
        let (end, seats_before) = (self.ticks + TICKS, self.seats());
        restarted.into_iter().for_each(|it| self.restart(it));
        self.run(end - self.ticks);
        let seats = self.seats();
        let average = |has_seat| {
            let group: Vec<_> = (0..seats.len())
                .filter(|it| Some(*it) != restarted)
                .filter(|it| [seats[*it], seats_before[*it]] == [has_seat; 2])
                .map(|it| self.messages[it])
                .collect();
            let of = |part: fn(&Messages) -> f64| {
                group.iter().map(part).sum::<f64>() / group.len() as f64
            };
            Messages {
                heartbeats: of(|it| it.heartbeats),
                calls: of(|it| it.calls),
                requests: of(|it| it.requests),
                bytes: of(|it| it.bytes),
            }
        };
        Measurement {
            worker: average(false),
            voter: average(true),
            restarted: restarted.map(|it| self.messages[it]),
            requests: self.requests.clone(),
        }
    }
}

impl Generator {
    /// Returns the tenants to collect in a tick.
    fn due(&mut self, tick: u64) -> Vec<TenantId> {
        let ((by_tick, seen), changes) = (&mut self.schedule, self.homes.tenants().changes());
        if seen.replace(changes) != Some(changes) {
            *by_tick = vec![Vec::new(); TICKS as usize];
            for (tenant, _) in self.homes.tenants().all() {
                let tick = next_collection_ms(&tenant, INTERVAL, 0).unsigned_abs() / TICK_MS;
                by_tick[(tick % TICKS) as usize].push(tenant);
            }
        }
        by_tick[(tick % TICKS) as usize].clone()
    }
}

fn refusal() -> Failure {
    Failure {
        reason: String::new(),
        is_refused: true,
    }
}

/// Measures a cluster at rest, in the restart of a worker, and in that of a voter. Checks what holds for any size.
fn measure(generators: usize, tenants: usize) -> [Measurement; 3] {
    let mut cluster = Cluster::new(generators, tenants);
    let seats = cluster.seats();
    let [worker, voter] =
        [false, true].map(|seat| seats.iter().position(|it| *it == seat).unwrap());
    let at_rest = cluster.measure(None);
    assert!(
        at_rest.requests.iter().all(|it| (4..=6).contains(it)),
        "a copy, and marks"
    );

    let orders: Vec<_> = cluster.tenants.iter().map(|it| cluster.order(it)).collect();
    for (number, generator) in cluster.generators.iter().flatten().enumerate() {
        generator.homes.tick(
            &mut Default::default(),
            Arc::clone(&cluster.placement),
            cluster.now(),
        );
        let own = orders.iter().filter(|order| order.contains(&number));
        assert_eq!(
            generator.homes.internals().entries().len(),
            own.count(),
            "ticks visit only homes and copies"
        );
    }

    let of_worker = cluster.measure(Some(worker));
    for (tenant, order) in orders.iter().enumerate() {
        let (before, now) = (at_rest.requests[tenant], of_worker.requests[tenant]);
        match order.contains(&worker) {
            true => assert!(before < now && now <= 80, "tenant {tenant} moves: {now}"),
            false => assert_eq!(now, before, "tenant {tenant} stays"),
        }
    }
    assert_eq!(cluster.seats(), seats);

    let of_voter = cluster.measure(Some(voter));
    assert!(!cluster.seats()[voter], "it has handed its seat on");
    let destination = &cluster.destination;
    assert_eq!(destination.violations, [""; 0]);
    assert_eq!(
        (destination.spans(), destination.resets()),
        (tenants as u64, 0)
    );
    assert!(destination.longest_gap_ms(cluster.ticks * TICK_MS) <= (TICKS + 20) * TICK_MS);
    [at_rest, of_worker, of_voter]
}

fn print(generators: usize, tenants: usize, measurements: &[Measurement; 3]) {
    let cell = |it: Messages| {
        let (heartbeats, calls, requests, kb) =
            (it.heartbeats, it.calls, it.requests, it.bytes / 1e3);
        format!("{heartbeats:.0} + {calls:.0} ({requests:.0}), {kb:.0} KB")
    };
    let row = |name, part: fn(&Measurement) -> Option<Messages>| {
        let cells = measurements
            .each_ref()
            .map(|it| part(it).map_or("–".to_owned(), cell));
        println!(
            "| {generators} | {tenants} | {name} | {} |",
            cells.join(" | ")
        );
    };
    row("a worker", |it| Some(it.worker));
    row("a voter", |it| Some(it.voter));
    row("the one that restarts", |it| it.restarted);
}

#[test]
fn messages_of_a_worker_follow_its_tenants_in_a_cluster_of_any_size() {
    let sizes = std::env::var("SPANMILL_SIMULATION_SIZES").unwrap_or_else(|_| SIZES.to_owned());
    for size in sizes.split(',') {
        let (generators, tenants) = size.split_once(':').unwrap();
        let (generators, tenants) = (generators.parse().unwrap(), tenants.parse().unwrap());
        let measurements = measure(generators, tenants);
        print(generators, tenants, &measurements);
        // A collection has five marks and a copy, and a worker receives as many copies as it sends. Hashes give
        // workers a little more than their share. A new epoch adds two rounds.
        let collections = 1.2 * tenants as f64 / generators as f64 / INTERVAL.as_secs_f64();
        let limits = [7.0, 12.0, 20.0];
        for (Measurement { worker, .. }, requests) in measurements.iter().zip(limits) {
            assert!(worker.heartbeats <= 16.0, "{size}: {worker:?}");
            assert!(
                worker.requests <= requests * collections,
                "{size}: {worker:?}"
            );
        }
    }
}

#[test]
fn tenants_move_to_new_generators_a_few_at_a_time() {
    grow_to_twelve(&[]);
}

#[test]
fn declined_moves_leave_their_permits_to_other_tenants() {
    grow_to_twelve(&[3, 4, 5, 6, 7, 8]);
}

/// Adds nine generators to three. The `unfit` ones have no processors.
fn grow_to_twelve(unfit: &[usize]) {
    let mut cluster = Cluster::new(3, 400);
    cluster.run(TICKS);
    cluster.generators.resize_with(12, || None);
    cluster.messages.resize(12, Messages::default());
    for number in 3..12 {
        let processor = (!unfit.contains(&number)).then_some(Processor::SpanMetricsCount);
        cluster.start_with(number, processor);
    }
    cluster.gossip();
    let is_home = |cluster: &Cluster, number, tenant: &TenantId| {
        let instance = cluster.generator(number).homes.tenants().get(tenant);
        instance.is_some_and(|it| it.is_home())
    };
    let homes = |cluster: &Cluster| {
        let tenants = cluster.tenants.iter();
        tenants.filter(|it| is_home(cluster, 0, it)).count()
    };
    for _ in 0..TICKS {
        let before = homes(&cluster);
        cluster.changed = cluster.ticks;
        cluster.run(1);
        assert!(before <= homes(&cluster) + MAX_MOVES);
    }
    for tenant in &cluster.tenants {
        let first = cluster.order(tenant)[0];
        assert_ne!(is_home(&cluster, first, tenant), unfit.contains(&first));
    }
    let destination = &cluster.destination;
    assert_eq!((destination.spans(), destination.resets()), (400, 0));
    assert!(destination.longest_gap_ms(cluster.ticks * TICK_MS) <= (TICKS + 20) * TICK_MS);
}

#[test]
fn copy_of_an_unchanged_label_set_takes_few_bytes() {
    let mut cluster = Cluster::new(3, 1);
    let bytes_of_an_interval = |cluster: &mut Cluster| {
        cluster.run(2 * TICKS);
        // Sender and receiver both count a message.
        cluster.measure(None).voter.bytes * INTERVAL.as_secs_f64() * 3.0 / 2.0
    };
    let before = bytes_of_an_interval(&mut cluster);
    let (tenant, now_ms) = (&cluster.tenants[0], cluster.clock.unix_millis() as u64);
    let home = &cluster.generator(cluster.order(tenant)[0]).homes;
    for number in 1..=2_000_u64 {
        let name = xxhash_rust::xxh3::xxh3_128(&number.to_le_bytes()).to_string();
        let push = request(tenant.clone(), &name, number, now_ms);
        home.tenants().push(&push).unwrap().unwrap();
    }
    let each = (bytes_of_an_interval(&mut cluster) - before) / 2_000.0;
    assert_eq!(cluster.destination.spans(), 2_001);
    assert!(each <= 15.0, "{each}");
}

#[test]
fn locked_tenant_keeps_its_home_and_blocks_neither_calls_nor_a_stop() {
    let mut cluster = Cluster::new(3, 1);
    cluster.run(TICKS);
    let (tenant, now) = (&cluster.tenants[0], cluster.now());
    let outcomes = cluster.order(tenant).map(|number| {
        let homes = &cluster.generator(number).homes;
        // The lock stands for a long step.
        homes.internals().with_entry(tenant, |_| {
            assert_eq!(homes.tenants_to_hand_over(now), 1);
            assert!(homes.successor_of(tenant, now).is_none());

            let probe = HomeRequest {
                tenant: tenant.to_string(),
                kind: Some(Kind::Probe(true)),
                ..HomeRequest::default()
            };
            homes
                .internals()
                .queue_request("gone", tenant, probe.clone());
            assert_eq!(homes.drain_outbox(now).1.len(), 1);

            let call = HomeRequests {
                sender: "other".to_owned(),
                receiver: homes.internals().view().id.clone(),
                requests: vec![probe],
            };
            let pieces = homes.answer(call.encode_to_vec().into(), now).unwrap();
            let response = HomeAnswers::decode(bytes::Bytes::from(pieces.concat())).unwrap();
            response.answers[0].outcome()
        })
    });
    assert_eq!(outcomes, [HomeOutcome::Occupied, HomeOutcome::Unavailable]);
}

#[test]
fn large_tenant_is_last_at_a_stop_and_its_copy_gets_time() {
    let mut cluster = Cluster::new(3, 30);
    cluster.run(TICKS);
    let (tenant, now_ms) = (
        cluster.tenants[0].clone(),
        cluster.clock.unix_millis() as u64,
    );
    let [home, holder] = cluster
        .order(&tenant)
        .map(|it| cluster.generator(it).homes.clone());
    for number in 1..=3_000_u64 {
        let hash = |part| xxhash_rust::xxh3::xxh3_128_with_seed(&number.to_le_bytes(), part);
        let name: String = (0..30).map(|part| hash(part).to_string()).collect();
        let push = request(tenant.clone(), &name, number, now_ms);
        home.tenants().push(&push).unwrap().unwrap();
    }
    cluster.run(TICKS + 30);
    assert_eq!(home.tenants().largest_last().pop().unwrap(), tenant);
    assert!(
        holder
            .internals()
            .with_entry(&tenant, |entry| entry.state_bytes)
            >= LARGE_BYTES
    );

    // The collection takes a minute, and then the copy fails at once.
    home.collect(&tenant, cluster.now());
    for after_ms in [60_000, 60_200] {
        let now = cluster.now() + Duration::from_millis(after_ms);
        home.internals()
            .with_tenant(&tenant, now, |step| step.tick());
        let call = take_calls(&home, now)
            .into_iter()
            .find(|it| it.is_large)
            .unwrap();
        assert_eq!(*call.to.id, *holder.internals().view().id);
        home.finish(call, Ok(bytes::Bytes::new()), now);
    }
}
