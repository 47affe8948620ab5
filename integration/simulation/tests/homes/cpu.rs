//! Generators with limited CPU and many tenants.
//!
//! A CPU is one queue. Calls, heartbeats and their timer wait in it. Ticks and collections have their own threads, so they
//! begin in time and only lengthen the queue. Without throttling it grows until all calls time out.

use std::collections::BTreeMap;

use generator::simulation_access::Schedule;
use generator::{Call, TICK};
use model::TenantId;
use prost::Message as _;
use proto::cluster::HomeRequests;

use super::Bug;
use super::cluster::{Cluster, GENERATORS, Options, TICK_MS, request};
use super::node::COLLECTION_INTERVAL_MS;

/// CPU time in microseconds: to send or to answer a call, for each request in it, and for each tenant in a tick.
pub(super) const CALL_US: u64 = 100;
const REQUEST_US: u64 = 300;
const TENANT_US: u64 = 2;
/// CPU time in microseconds for a spill file, from its creation to its removal.
const FILE_US: u64 = 4_000;

const TENANTS_PER_GENERATOR: usize = 50;
const SHORTAGE_MS: u64 = 60_000;
const RECOVERY_MS: u64 = 60_000;
/// With this seed, many collections of one generator are due together.
const SEED_WITH_BURSTS: u64 = 987_981_683;

/// The CPU of a generator, and its loops.
#[derive(Debug, Default)]
pub(super) struct Cpu {
    /// `None` for no limit.
    cores: Option<f64>,
    used_us: u64,
    /// The number of spill files that it created while it was throttled.
    throttled_files: u64,
    /// The time at which the queue is empty.
    idle_at_us: u64,
    /// The time at which the heartbeat timer has its turn, while it is in the queue.
    heartbeat_ms: Option<u64>,
    tick_ms: u64,
    schedule_ms: u64,
    schedule: Schedule,
}

impl Cpu {
    /// Adds work to the queue, and returns the time of its end.
    fn enqueue(&mut self, work_us: u64, now_ms: u64) -> u64 {
        let takes_us = self.cores.map_or(0.0, |cores| work_us as f64 / cores);
        self.used_us += work_us;
        self.idle_at_us = self.idle_at_us.max(now_ms * 1_000) + takes_us as u64;
        self.idle_at_us / 1_000
    }
}

/// Returns the CPU time of a call for each of both generators.
pub(super) fn work_us(call: &Call) -> u64 {
    let message = HomeRequests::decode(&*call.message.concat()).unwrap();
    CALL_US + REQUEST_US * message.requests.len() as u64
}

impl Cluster {
    /// Lets a node do some work, and returns the time of its end.
    pub(super) fn work(&mut self, number: usize, work_us: impl FnOnce() -> u64) -> u64 {
        let cpu = self.cpus.get_mut(&number);
        cpu.map_or(self.now_ms, |cpu| cpu.enqueue(work_us(), self.now_ms))
    }

    /// Returns how long new work of a node has to wait.
    pub(super) fn backlog_ms(&self, number: usize) -> u64 {
        let cpu = self.cpus.get(&number);
        cpu.map_or(0, |cpu| {
            (cpu.idle_at_us / 1_000).saturating_sub(self.now_ms)
        })
    }

    /// Runs those loops of a generator with a [`Cpu`] that are due.
    pub(super) fn run_loops(&mut self, number: usize) {
        let (now_ms, now, bug) = (self.now_ms, self.now(), self.options.bug);
        let turn_ms = now_ms + self.backlog_ms(number);
        let Some(process) = &mut self.nodes[number].process else {
            return;
        };
        let (cpu, homes) = (
            self.cpus.get_mut(&number).unwrap(),
            process.homes.clone().unwrap(),
        );
        if now_ms >= cpu.schedule_ms {
            let generator = homes.generator();
            let pause = cpu.schedule.collect_due(&generator, now, false);
            cpu.schedule_ms = now_ms + pause.as_millis() as u64;
        }
        if now_ms >= cpu.tick_ms {
            let files = homes.spill_directories();
            homes.tick(&mut Default::default(), process.placement.clone(), now);
            let new_files = homes.spill_directories().difference(&files).count() as u64;
            if homes.throttle().is_on() {
                cpu.throttled_files += new_files;
            }
            cpu.enqueue(FILE_US * new_files, now_ms);
            cpu.enqueue(TENANT_US * homes.internals().entries().len() as u64, now_ms);
            cpu.tick_ms = now_ms + homes.throttle().stretch(TICK).as_millis() as u64;
        }
        if *cpu.heartbeat_ms.get_or_insert(turn_ms) < now_ms + TICK_MS {
            cpu.heartbeat_ms = None;
            if bug != Some(Bug::IgnoresLackOfCpu) {
                homes.throttle().note_tick(now);
            }
            let observation = process.observe(now_ms, bug);
            let heartbeats = process.voter.tick(&observation, now);
            self.send_heartbeats(number, heartbeats);
        }
    }

    fn push_span_of(&mut self, tenant: &TenantId) {
        if let Some(first) = self.order(0, tenant).first() {
            let wall_ms = self.nodes[0].wall_ms(self.now_ms);
            let push = request(tenant.clone(), "name", self.now_ms, wall_ms);
            let homes = self.nodes[*first].accepting().unwrap();
            homes.tenants().push(&push).unwrap().unwrap();
            *self
                .sent
                .entry((tenant.clone(), String::new()))
                .or_default() += 1;
        }
    }

    /// Lets random tenants send for some time. Returns the longest time for which one had no samples.
    fn send_for(&mut self, tenants: &[TenantId], millis: u64) -> u64 {
        let gaps = (0..millis / TICK_MS).map(|_| {
            self.wait(TICK_MS);
            let tenant = &tenants[self.random(0..tenants.len() as u64) as usize];
            self.push_span_of(tenant);
            self.destination.silence_ms(self.now_ms)
        });
        gaps.max().unwrap()
    }

    /// Returns the votes' highest term of each tenant, which each takeover raises.
    fn terms(&self) -> BTreeMap<String, u64> {
        let mut terms = BTreeMap::new();
        let generators = self.nodes.iter().filter_map(|node| node.accepting());
        for (tenant, vote) in generators.flat_map(|homes| homes.internals().votes()) {
            let promised = serde_json::to_value(vote).unwrap()["promised"].as_u64();
            let term = terms.entry(tenant).or_default();
            *term = promised.unwrap().max(*term);
        }
        terms
    }

    fn is_throttled(&self, number: usize) -> bool {
        let homes = self.nodes[number].accepting();
        homes.is_some_and(|homes| homes.throttle().is_on())
    }
}

/// Gives generators a part of the CPU that they need, and then half as much again as they need. Returns the violations.
fn starve(seed: u64, bug: Option<Bug>) -> Vec<String> {
    let directory = tempfile::tempdir().unwrap();
    let options = Options {
        bug,
        zones: 3,
        ..Options::default()
    };
    let mut cluster = Cluster::new(seed, options, directory.path());
    cluster.destination.allows_late_samples = true;
    let count = cluster.random(3..7);
    let generators = Vec::from_iter(GENERATORS.take(count as usize));
    cluster.start(0);
    for number in &generators {
        cluster.cpus.insert(*number, Cpu::default());
        cluster.start(*number);
    }
    cluster.wait(3_000);
    let tenant = |number| TenantId::parse(&format!("tenant-{seed}-{number}")).unwrap();
    let tenants = Vec::from_iter((0..TENANTS_PER_GENERATOR * generators.len()).map(tenant));
    tenants.iter().for_each(|it| cluster.push_span_of(it));
    cluster.wait(3 * COLLECTION_INTERVAL_MS);
    cluster.cpus.values_mut().for_each(|cpu| cpu.used_us = 0);
    cluster.wait(COLLECTION_INTERVAL_MS);
    let used_us = cluster.cpus.values().map(|cpu| cpu.used_us).max().unwrap();
    let need = used_us as f64 / (COLLECTION_INTERVAL_MS * 1_000) as f64;
    let give = |cluster: &mut Cluster, factor: f64| {
        for cpu in cluster.cpus.values_mut() {
            cpu.cores = Some(need * factor);
        }
    };
    let (terms, times) = (cluster.terms(), cluster.random(2..5));
    give(&mut cluster, 1.0 / times as f64);
    let gap_ms = cluster.send_for(&tenants, SHORTAGE_MS);
    let mut violations = Vec::new();
    // Tenants take turns, and half of the lowest rate is one in a second.
    if gap_ms > TENANTS_PER_GENERATOR as u64 * 1_000 {
        violations.push(format!("a tenant has no samples for {gap_ms} ms"));
    }
    let files: u64 = cluster.cpus.values().map(|cpu| cpu.throttled_files).sum();
    let quota_us = need / times as f64 * (count * SHORTAGE_MS * 1_000) as f64;
    // Three generators have the cheapest rounds, so a file for every sixteenth takes a sixth of their time.
    if (files * FILE_US) as f64 > quota_us / 4.0 {
        violations.push(format!("{files} spill files take much of the CPU"));
    }
    assert!(
        gap_ms > COLLECTION_INTERVAL_MS + 1_000,
        "seed {seed} has enough CPU"
    );
    let moved = cluster
        .terms()
        .into_iter()
        .filter(|(id, term)| terms[id] != *term)
        .count();
    if moved > tenants.len() / 20 {
        violations.push(format!("{moved} tenants are taken over"));
    }
    give(&mut cluster, 1.5);
    let is_normal = (0..RECOVERY_MS / 5_000).any(|_| {
        cluster.send_for(&tenants, 5_000) <= COLLECTION_INTERVAL_MS + 1_000
            && !generators.iter().any(|it| cluster.is_throttled(*it))
    });
    if !is_normal {
        violations.push("the cluster does not recover".to_owned());
    }
    println!(
        "seed {seed}: {count} generators, 1/{times} of the CPU, gap {gap_ms} ms, {moved} moves, {files} files, end at {} ms",
        cluster.now_ms
    );
    cluster.wait(3 * COLLECTION_INTERVAL_MS);
    for ((tenant, _), sent) in &cluster.sent {
        let counted: u64 = cluster.destination.series_of(tenant).map(|it| it.1).sum();
        if counted != *sent {
            violations.push(format!("{tenant} has {counted} of {sent} spans"));
        }
    }
    if cluster.destination.resets() > 0 {
        violations.push("counters are reset".to_owned());
    }
    violations.append(&mut cluster.destination.violations);
    violations
}

#[test]
fn all_tenants_get_samples_whatever_happens_to_the_cpu() {
    let failed = super::seeds()
        .step_by(35)
        .chain([SEED_WITH_BURSTS])
        .filter_map(|seed| Some((seed, starve(seed, None).into_iter().next()?)));
    assert_eq!(Vec::from_iter(failed), []);
}

#[test]
fn throttled_generator_without_a_quorum_saves_all_its_tenants() {
    let directory = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::new(0, Options::default(), directory.path());
    let generators = Vec::from_iter(GENERATORS.take(3));
    cluster.start(0);
    generators.iter().for_each(|it| cluster.start(*it));
    cluster.wait(3_000);
    let tenant = |number| TenantId::parse(&format!("tenant-{number}")).unwrap();
    (0..45).for_each(|it| cluster.push_span_of(&tenant(it)));
    cluster.wait(3 * COLLECTION_INTERVAL_MS);
    (0..45).for_each(|it| cluster.push_span_of(&tenant(it)));
    for number in &generators[1..] {
        cluster.crash(*number, cluster.now_ms);
    }
    let homes = cluster.nodes[generators[0]].accepting().unwrap().clone();
    for _ in 0..100 {
        homes.throttle().note_tick(cluster.now());
        cluster.wait(300);
    }
    assert!(homes.throttle().is_on() && !homes.has_quorum());
    assert!(homes.spill_directories().len() > 5);
    assert_eq!(homes.unsaved_spans(), 0);
}

#[test]
fn samples_stop_without_throttling() {
    let mut violations = (0..3).flat_map(|seed| starve(seed, Some(Bug::IgnoresLackOfCpu)));
    assert!(violations.any(|it| it.contains("has no samples")));
}

#[test]
fn short_stall_has_short_effects() {
    let directory = super::data_directory();
    let mut cluster = Cluster::new(0, Options::default(), directory.path());
    cluster.start(0);
    for number in GENERATORS.take(3) {
        cluster.cpus.entry(number).or_default().cores = Some(1.0);
        cluster.start(number);
    }
    cluster.wait(3_000);
    let tenant = |number| TenantId::parse(&format!("tenant-0-{number}")).unwrap();
    let tenants = Vec::from_iter((0..3 * TENANTS_PER_GENERATOR).map(tenant));
    tenants.iter().for_each(|it| cluster.push_span_of(it));
    cluster.wait(8 * COLLECTION_INTERVAL_MS);
    for number in GENERATORS.take(3) {
        cluster.work(number, || 700_000);
    }
    cluster.send_for(&tenants, 1_000);
    assert!(GENERATORS.take(3).all(|it| cluster.is_throttled(it)));
    let gap_ms = cluster.send_for(&tenants, 12_000);
    assert!(gap_ms <= 3 * COLLECTION_INTERVAL_MS, "{gap_ms} ms");
}
