//! A simulated cluster: its time, its nodes, their gossip, and the spans of two tenants.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::Path;
use std::time::{Duration, Instant};

use generator::{HomeMetrics, limits};
use model::{Push, TenantId, next_collection_ms};
use overrides::TenantConfig;
use placement::{MemberState, Shard, ShardSettings};
use prost::Message as _;
use proto::otlp::collector::ExportTraceServiceRequest;
use proto::otlp::trace::{ResourceSpans, ScopeSpans, Span};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::Bug;
use super::cpu::Cpu;
use super::destination::{Destination, Spool};
use super::fallback::Lack;
use super::network::{AcceptedSpill, InFlight, Traffic};
use super::node::{COLLECTION_INTERVAL_MS, DEAD_MS, Node};
use super::scraper::Scraper;
use super::topic::Topic;

const STEP_MS: u64 = 25;
/// The interval of gossip, ticks and pushes. Each tenant sends one span in it.
pub(super) const TICK_MS: u64 = 100;

/// The numbers of the nodes.
pub(super) const GENERATORS: Range<usize> = 1..9;
pub(super) const DISTRIBUTORS: [usize; 3] = [0, 10, 9];
pub(super) const NODES: usize = 11;

/// The settings of one run.
#[derive(Clone, Copy, Debug)]
pub(super) struct Options {
    pub(super) bug: Option<Bug>,
    /// The limit on the series of a tenant, without overflow series; 0 for none.
    pub(super) series_limit: u64,
    pub(super) has_scraper: bool,
    /// Whether the tenants send to Kafka.
    pub(super) has_topic: bool,
    /// Whether generators write usage to a store.
    pub(super) has_usage: bool,
    pub(super) zones: usize,
    /// The `home_generator` of both tenants, or empty.
    pub(super) pin: &'static str,
    /// The time after which a schedule removes an idle tenant; 0 for never.
    pub(super) retire_after: Duration,
    /// Changes the settings of all tenants.
    pub(super) configure: fn(&mut TenantConfig),
}

impl Default for Options {
    fn default() -> Self {
        Self {
            bug: None,
            series_limit: 0,
            has_scraper: false,
            has_topic: false,
            has_usage: false,
            zones: 1,
            pin: "",
            retire_after: Duration::ZERO,
            configure: |_| (),
        }
    }
}

impl Options {
    pub(super) fn zone(self, number: usize) -> usize {
        number % self.zones
    }
}

#[derive(Debug)]
pub(super) struct Cluster {
    seed: u64,
    draws: u64,
    pub(super) options: Options,
    begin: Instant,
    pub(super) now_ms: u64,
    pub(super) nodes: Vec<Node>,
    /// The CPUs of the generators whose work takes time.
    pub(super) cpus: BTreeMap<usize, Cpu>,
    pub(super) calls: Vec<InFlight>,
    /// The traffic that is dropped, with the nodes from and to which it goes.
    pub(super) cuts: BTreeSet<(Traffic, usize, usize)>,
    /// The time until which calls from one node to another wait for their connection.
    pub(super) connected_ms: BTreeMap<(usize, usize), u64>,
    /// The distributors that clients use.
    pub(super) entries: Vec<usize>,
    pub(super) loss_percent: u64,
    /// The number of requests about tenants that each node has received.
    pub(super) requests: [usize; NODES],
    /// The size of the largest series in a whole copy, or of the largest frame of a patch.
    pub(super) largest_copy_bytes: usize,
    pub(super) destination: Destination,
    pub(super) is_destination_down: bool,
    /// The generators without a quorum, and whether they must write fallback series.
    pub(super) lacks: BTreeMap<usize, Lack>,
    pub(super) demands_fallback: bool,
    /// The first tenant has one generator, the second uses all.
    pub(super) tenants: [TenantId; 2],
    pub(super) is_sending: bool,
    /// The number of spans of each tenant and span name that generators with homes have got.
    pub(super) sent: BTreeMap<(TenantId, String), u64>,
    /// For a tenant that has had two homes at once, the span names that had samples before.
    names_before_a_split: BTreeMap<TenantId, BTreeSet<String>>,
    /// For its other names, the number of spans that were sent until it had one home again.
    pub(super) sent_in_a_split: BTreeMap<(TenantId, String), u64>,
    pub(super) scraper: Scraper,
    pub(super) topic: Topic,
    /// A push that a home has applied, which a client may repeat. Only in scenarios without failures.
    repeatable: Option<Push>,
    pub(super) repeats: bool,
    /// The number of spans that the failures may lose.
    pub(super) may_lose: u64,
    /// The part of those that a crash loses, which no generator can count.
    pub(super) may_lose_unnoticed: u64,
    /// The spilled increments that homes have accepted, each with the time of its first arrival.
    pub(super) accepted_spills: BTreeMap<AcceptedSpill, u64>,
    pub(super) log: Vec<String>,
}

impl Cluster {
    pub(super) fn new(seed: u64, options: Options, directory: &Path) -> Self {
        let nodes = (0..NODES).map(|number: usize| Node {
            number,
            skew_ms: xxh3_64_with_seed(&[number as u8], seed) % 2_500,
            directory: directory.join(number.to_string()),
            process: None,
            is_frozen: false,
            disk_ms: 0,
            other_load: 0.0,
            spool: Spool::new(options.bug == Some(Bug::MovesBeforeDelivery)),
            metrics: HomeMetrics::default(),
            surroundings: None,
        });
        Self {
            seed,
            draws: 0,
            options,
            begin: Instant::now(),
            now_ms: 0,
            nodes: nodes.collect(),
            cpus: BTreeMap::new(),
            calls: Vec::new(),
            cuts: BTreeSet::new(),
            connected_ms: BTreeMap::new(),
            entries: vec![0],
            loss_percent: 0,
            requests: [0; NODES],
            largest_copy_bytes: 0,
            destination: Destination::default(),
            is_destination_down: false,
            lacks: BTreeMap::new(),
            demands_fallback: false,
            tenants: ["small", "large"]
                .map(|name| TenantId::parse(&format!("{name}-{seed}")).unwrap()),
            is_sending: false,
            sent: BTreeMap::new(),
            names_before_a_split: BTreeMap::new(),
            sent_in_a_split: BTreeMap::new(),
            scraper: Scraper::default(),
            topic: Topic::default(),
            repeatable: None,
            repeats: false,
            may_lose: 0,
            may_lose_unnoticed: 0,
            accepted_spills: BTreeMap::new(),
            log: Vec::new(),
        }
    }

    pub(super) fn now(&self) -> Instant {
        self.begin + Duration::from_millis(self.now_ms)
    }

    pub(super) fn random(&mut self, range: Range<u64>) -> u64 {
        self.draws += 1;
        range.start
            + xxh3_64_with_seed(&self.draws.to_le_bytes(), self.seed) % (range.end - range.start)
    }

    /// Returns the generators with a process.
    pub(super) fn started(&self) -> Vec<usize> {
        GENERATORS
            .filter(|number| self.nodes[*number].process.is_some())
            .collect()
    }

    pub(super) fn pick(&mut self, among: &[usize]) -> usize {
        among[self.random(0..among.len() as u64) as usize]
    }

    pub(super) fn start(&mut self, number: usize) {
        self.note("start of", number);
        let (now_ms, now) = (self.now_ms, self.now());
        self.nodes[number].start(now_ms, now, self.options);
        // As in production, it becomes ready only when it has heard of the others.
        self.gossip(100);
    }

    /// Lets the tenants send. From now on the destination expects their samples.
    pub(super) fn start_sending(&mut self) {
        self.is_sending = true;
        for tenant in &self.tenants {
            self.destination.expect(tenant, self.now_ms);
        }
    }

    /// Ends a process, and lets the others know it.
    pub(super) fn remove(&mut self, number: usize) {
        self.nodes[number].process = None;
        for process in self.nodes.iter_mut().flat_map(|node| &mut node.process) {
            process.known.remove(&number);
        }
    }

    /// Stops generators as planned, and waits for their end.
    pub(super) fn stop(&mut self, numbers: &[usize]) {
        numbers.iter().for_each(|number| self.begin_stop(*number));
        while numbers
            .iter()
            .any(|number| self.nodes[*number].process.is_some())
        {
            self.wait(TICK_MS);
        }
    }

    pub(super) fn begin_stop(&mut self, number: usize) {
        self.note("stop of", number);
        let process = self.nodes[number].process.as_mut().unwrap();
        process.homes.as_ref().unwrap().prepare_stop(false);
        (process.member.state, process.leaving_ms) = (MemberState::Leaving, Some(self.now_ms));
    }

    pub(super) fn wait_between(&mut self, millis: Range<u64>) {
        let millis = self.random(millis);
        self.wait(millis);
    }

    pub(super) fn wait(&mut self, millis: u64) {
        for _ in 0..millis / STEP_MS {
            self.now_ms += STEP_MS;
            for node in &self.nodes {
                node.process
                    .iter()
                    .for_each(|it| it.clock.set(node.wall_ms(self.now_ms) * 1_000_000));
            }
            if self.now_ms.is_multiple_of(TICK_MS) {
                self.gossip(60);
                (0..self.nodes.len()).for_each(|number| self.tick(number));
                self.watch_fallback();
                self.push();
                self.scrape();
            }
            // A split can end with these calls, or begin.
            self.record_splits();
            self.move_calls();
            self.record_splits();
            self.watch_fallback();
            // The spools are read in any order.
            let first = self.random(0..self.nodes.len() as u64) as usize;
            for node in self.nodes[first..].iter().chain(&self.nodes[..first]) {
                if !self.is_destination_down && node.running().is_some() {
                    self.destination
                        .receive(&node.spool, node.number, self.now_ms);
                }
            }
        }
    }

    /// Lets each node hear each other one with a chance in percent.
    pub(super) fn gossip(&mut self, percent: u64) {
        let started: Vec<_> = (0..NODES)
            .filter(|number| self.nodes[*number].process.is_some())
            .collect();
        let pairs = started
            .iter()
            .flat_map(|from| started.iter().map(move |to| (*from, *to)));
        for (from, to) in pairs.filter(|(from, to)| from != to) {
            if self.random(0..100) >= percent || self.nodes[to].is_frozen {
                continue;
            }
            let sender = self.nodes[from].process.as_ref().unwrap();
            let (member, mut report) = (sender.member.clone(), sender.report.clone());
            if self.options.bug == Some(Bug::KeepsItsChoiceOfHome) {
                report.tenants.iter_mut().for_each(|it| it.home = None);
            }
            let tells = |from: usize, to| {
                !self.nodes[from].is_frozen
                    && self.backlog_ms(from) < DEAD_MS
                    && self.passes(Traffic::Gossip, from, to)
            };
            // Other nodes pass it on.
            let is_alive = tells(from, to)
                || started
                    .iter()
                    .any(|via| tells(from, *via) && tells(*via, to));
            let process = self.nodes[to].process.as_mut().unwrap();
            process.hear(from, (member, report), self.now_ms, is_alive);
        }
    }

    fn tick(&mut self, number: usize) {
        if self.cpus.contains_key(&number) {
            return self.run_loops(number);
        }
        let (now_ms, now, wall_ms) = (
            self.now_ms,
            self.now(),
            self.nodes[number].wall_ms(self.now_ms) as i64,
        );
        let node = &mut self.nodes[number];
        let Some(process) = node.process.as_mut().filter(|_| !node.is_frozen) else {
            return;
        };
        let observation = process.observe(now_ms, self.options.bug);
        let Some(homes) = process.homes.clone() else {
            return;
        };
        if now_ms.is_multiple_of(1_000) {
            process.balance(&self.tenants[0], node.other_load, (now, wall_ms));
        }
        let interval = Duration::from_millis(COLLECTION_INTERVAL_MS);
        // After a freeze, a collection can run before the first tick.
        for tenant in self.tenants.iter().filter(|_| process.closed_ms.is_none()) {
            let has_event_time = homes
                .tenants()
                .get(tenant)
                .is_some_and(|instance| instance.has_event_time());
            if !has_event_time
                && next_collection_ms(tenant, interval, wall_ms - TICK_MS as i64) <= wall_ms
            {
                homes.collect(tenant, now);
            }
        }
        if process.closed_ms.is_none() {
            homes.generator().advance_stream_clocks(now);
        }
        let heartbeats = process.voter.tick(&observation, now);
        if (now_ms / TICK_MS).is_multiple_of(1 + node.disk_ms / TICK_MS) {
            process.voter.flush();
        }
        homes.tick(&mut Default::default(), process.placement.clone(), now);
        homes.internals().check_entries(now).unwrap();
        match (
            process.leaving_ms.map(|at| now_ms - at),
            process.closed_ms.map(|at| now_ms - at),
        ) {
            (Some(leaving_ms @ 600..), None)
                if leaving_ms > 15_000 || homes.tenants_to_hand_over(now) == 0 =>
            {
                process.closed_ms = Some(now_ms);
                homes.reject_pushes();
                homes.stop(false, now);
            }
            (_, Some(closed_ms))
                if (node.spool.is_empty() || self.is_destination_down)
                    && (closed_ms > 3_000 || homes.is_settled(now)) =>
            {
                homes.save(now);
                return self.remove(number);
            }
            _ => {}
        }
        self.hand_samples_over(number);
        self.send_heartbeats(number, heartbeats);
    }

    /// Returns the generators that accept the pushes of a tenant, in its order as a distributor sees it.
    pub(super) fn order(&self, distributor: usize, tenant: &TenantId) -> Vec<usize> {
        let Some(process) = self.nodes[distributor].running() else {
            return Vec::new();
        };
        let placement = process.placement.clone();
        let homes = Shard::of(
            placement.clone(),
            tenant,
            ShardSettings {
                size: None,
                home: self.options.pin,
            },
        )
        .homes();
        let numbers = homes
            .into_iter()
            .map(|it| placement.member(it).unwrap().token_seed as usize);
        numbers
            .filter(|number| self.nodes[*number].accepting().is_some())
            .filter(|number| self.passes(Traffic::Requests, distributor, *number))
            .collect()
    }

    /// Records the series of each tenant whose replaced home does not know of its successor yet.
    fn record_splits(&mut self) {
        if self.options.series_limit == 0 {
            return;
        }
        for tenant in &self.tenants {
            let processes = self.nodes.iter().filter_map(|node| node.process.as_ref());
            let instances = processes.filter_map(|it| it.homes.as_ref()?.tenants().get(tenant));
            if instances.filter(|it| it.is_home()).count() > 1 {
                let names = self.destination.series_of(tenant).map(|it| it.0.to_owned());
                let entry = self.names_before_a_split.entry(tenant.clone());
                let shared = entry.or_insert_with(|| names.collect());
                let mut sent = self.sent.clone();
                sent.retain(|(of, name), _| of == tenant && !shared.contains(name));
                self.sent_in_a_split.extend(sent);
            }
        }
    }

    /// Pushes a span for each tenant.
    fn push(&mut self) {
        if !self.is_sending {
            return;
        }
        for (index, tenant) in self.tenants.clone().into_iter().enumerate() {
            if self.options.has_topic {
                let (push, key) = (self.next_span(&tenant), self.random(0..100));
                self.topic
                    .append(key, push, self.nodes[0].wall_ms(self.now_ms) as i64);
                continue;
            }
            let distributor = self.pick(&self.entries.clone());
            let order = self.order(distributor, &tenant);
            let Some(first) = order.first().copied() else {
                continue;
            };
            let uses_all = index == 1;
            let number = if uses_all { self.pick(&order) } else { first };
            let push = self.next_span(&tenant);
            let repeats = !uses_all && self.repeats && self.random(0..10) == 0;
            self.note_accepted(number, &tenant);
            let tenants = self.nodes[number].accepting().unwrap().tenants();
            tenants.push(&push).unwrap().unwrap();
            let instance = tenants.get(&tenant).unwrap();
            if self.options.bug == Some(Bug::HelperAppliesTheLimit) {
                instance.registry().set_limits(limits(&instance.config()));
            }
            if repeats && instance.is_home() {
                self.repeatable
                    .replace(push)
                    .inspect(|earlier| _ = tenants.push(earlier).unwrap().unwrap());
            }
        }
    }

    fn next_span(&mut self, tenant: &TenantId) -> Push {
        // New series start during the whole run.
        let name = format!("name-{}", self.random(0..2 + self.now_ms / 4_000));
        let wall_ms = self.nodes[0].wall_ms(self.now_ms);
        let push = request(tenant.clone(), &name, self.now_ms, wall_ms);
        *self.sent.entry((tenant.clone(), name)).or_default() += 1;
        push
    }
}

/// Returns a push with one span.
pub(super) fn request(tenant: TenantId, name: &str, trace_id: u64, wall_ms: u64) -> Push {
    let time = wall_ms * 1_000_000;
    let span = Span {
        trace_id: u128::from(trace_id).to_be_bytes().into(),
        span_id: vec![1; 8],
        name: name.to_owned(),
        start_time_unix_nano: time,
        end_time_unix_nano: time,
        ..Span::default()
    };
    let scope_spans = vec![ScopeSpans {
        spans: vec![span],
        ..ScopeSpans::default()
    }];
    let resource_spans = vec![ResourceSpans {
        scope_spans,
        ..ResourceSpans::default()
    }];
    let request = ExportTraceServiceRequest { resource_spans }
        .encode_to_vec()
        .into();
    Push {
        tenant,
        request,
        skip_metrics: false,
    }
}
