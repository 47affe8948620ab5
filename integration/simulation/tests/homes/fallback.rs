//! Fallback series: their model at the destination, their invariants, and long times without a majority.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use generator::MemoryUse;
use model::{Point, TenantId};
use overrides::TenantConfig;
use tempfile::TempDir;

use super::cluster::{Cluster, DISTRIBUTORS, GENERATORS, Options, TICK_MS};
use super::destination::OVERFLOW;
use super::node::{COLLECTION_INTERVAL_MS, Process};
use super::scenario::Scenario;
use super::{Bug, failed_seeds, simulate};

const DELAY_MS: u64 = homes::limits::FALLBACK_DELAY.as_millis() as u64;

/// The fallback series at the destination.
#[derive(Debug, Default)]
pub(super) struct FallbackSeries {
    /// The last sample of each series, by writer, tenant and span name.
    last: BTreeMap<(String, TenantId, String), Point>,
    /// The increase of all series of a writer and a tenant.
    spans: BTreeMap<(String, TenantId), u64>,
    /// The processes that have lacked a quorum for long enough.
    entitled: BTreeSet<String>,
}

/// The time of a process without a quorum.
#[derive(Debug)]
pub(super) struct Lack {
    writer: String,
    since_ms: u64,
    /// The spans of each tenant that its series must show in the end.
    accepted: BTreeMap<TenantId, u64>,
    /// Earlier values of that number, each with the time at which the destination must have it.
    due: VecDeque<(u64, TenantId, u64)>,
}

fn writer(process: &Process) -> String {
    format!("{}-{}", process.member.id, process.member.incarnation)
}

impl FallbackSeries {
    /// Takes a sample. Returns what is wrong with it, if anything.
    pub(super) fn receive(
        &mut self,
        key: (String, TenantId, String),
        point: Point,
    ) -> Option<String> {
        let before = self.last.insert(key.clone(), point);
        let value = before.filter(|it| !it.is_stale()).map(|it| it.value);
        let fault = match value {
            _ if !self.entitled.contains(&key.0) => "comes too early",
            _ if before.is_some_and(|it| it.timestamp_ms >= point.timestamp_ms) => {
                "is out of order"
            }
            None if point.value != 0.0 => "lacks its zero",
            Some(value) if point.value < value => "falls",
            _ => {
                let increase = value
                    .filter(|_| !point.is_stale())
                    .map(|it| point.value - it);
                *self.spans.entry((key.0, key.1)).or_default() += increase.unwrap_or(0.0) as u64;
                return None;
            }
        };
        Some(format!(
            "the fallback series {key:?} {fault}: {point:?} after {before:?}"
        ))
    }

    /// Returns the increase of the series of all tenants, or of one.
    pub(super) fn spans(&self, tenant: Option<&TenantId>) -> u64 {
        let spans = self
            .spans
            .iter()
            .filter(|((_, of), _)| tenant.is_none_or(|it| it == of));
        spans.map(|(_, spans)| spans).sum()
    }

    fn written(&self, writer: &str, tenant: &TenantId) -> u64 {
        self.spans
            .get(&(writer.to_owned(), tenant.clone()))
            .map_or(0, |it| *it)
    }

    /// Returns the series without a staleness marker.
    fn live(&self) -> impl Iterator<Item = &(String, TenantId, String)> {
        self.last
            .iter()
            .filter(|(_, it)| !it.is_stale())
            .map(|(key, _)| key)
    }
}

impl Cluster {
    /// Follows the quorum of each generator, and checks that its fallback series have the spans that are due.
    pub(super) fn watch_fallback(&mut self) {
        let (now_ms, destination) = (self.now_ms, &mut self.destination);
        for node in &self.nodes[GENERATORS] {
            let lacks_quorum = |it: &&Process| it.homes.as_ref().is_some_and(|it| !it.has_quorum());
            let Some(process) = node.process.as_ref().filter(lacks_quorum) else {
                self.lacks.remove(&node.number);
                continue;
            };
            let writer = writer(process);
            if self
                .lacks
                .get(&node.number)
                .is_none_or(|it| it.writer != writer)
            {
                let (accepted, due) = Default::default();
                let since_ms = now_ms;
                self.lacks.insert(
                    node.number,
                    Lack {
                        writer,
                        since_ms,
                        accepted,
                        due,
                    },
                );
            }
            let lack = self.lacks.get_mut(&node.number).unwrap();
            if now_ms + TICK_MS >= lack.since_ms + DELAY_MS {
                destination.fallback.entitled.insert(lack.writer.clone());
            }
            if node.is_frozen || self.is_destination_down {
                let postponed_ms = now_ms + 2 * COLLECTION_INTERVAL_MS;
                lack.due.iter_mut().for_each(|it| it.0 = postponed_ms);
            }
            while let Some((_, tenant, want)) = lack.due.pop_front_if(|it| it.0 <= now_ms) {
                let written = destination.fallback.written(&lack.writer, &tenant);
                if written < want && self.demands_fallback {
                    destination.violations.push(format!(
                        "at {now_ms} ms the fallback series of {} show {written} of {want} spans of {tenant}",
                        lack.writer
                    ));
                }
            }
        }
    }

    /// Notes that a generator has accepted a span.
    pub(super) fn note_accepted(&mut self, number: usize, tenant: &TenantId) {
        let (now_ms, fallback) = (self.now_ms, &self.destination.fallback);
        let is_overdue = |it: &&mut Lack| now_ms >= it.since_ms + DELAY_MS + TICK_MS;
        if let Some(lack) = self.lacks.get_mut(&number).filter(is_overdue) {
            let earlier = fallback.written(&lack.writer, tenant);
            let accepted = lack.accepted.entry(tenant.clone()).or_insert(earlier);
            *accepted += 1;
            lack.due.push_back((
                now_ms + 2 * COLLECTION_INTERVAL_MS,
                tenant.clone(),
                *accepted,
            ));
        }
    }

    /// Describes the fallback series that a running process has not ended. Call this in a healthy cluster.
    pub(super) fn lingering_fallback_series(&self) -> Vec<String> {
        let writers = Vec::from_iter(self.nodes.iter().flat_map(|it| &it.process).map(writer));
        let live = self
            .destination
            .fallback
            .live()
            .filter(|it| writers.contains(&it.0));
        live.map(|key| format!("the fallback series {key:?} does not end"))
            .collect()
    }

    /// Takes the majority from one of three generators, twice. Nothing crashes.
    pub(super) fn lose_majority_for_long(&mut self) {
        let before = self.running();
        for _ in 0..2 {
            let survivor = self.pick(&self.started());
            self.take_majority_from(survivor, false);
            self.wait_between(25_000..45_000);
            if self.random(0..3) == 0 {
                self.stop(&[survivor]);
                self.start(survivor);
                self.wait_between(0..5_000);
            }
            self.heal(&before);
            self.wait_between(15_000..18_000);
        }
    }

    /// Lets the majority come and go, with crashes on both sides and outages of the destination.
    pub(super) fn cause_long_chaos(&mut self) {
        let before = self.running();
        self.may_lose = u64::MAX;
        let survivor = self.pick(&self.started());
        for _ in 0..3 {
            self.take_majority_from(survivor, true);
            self.wait_between(20_000..45_000);
            match self.random(0..5) {
                0 => {
                    self.crash(survivor, self.now_ms);
                    self.start(survivor);
                    self.wait_between(0..40_000);
                }
                1 => self.is_destination_down = true,
                _ => {}
            }
            self.wait_between(0..5_000);
            self.heal(&before);
            self.wait_between(0..5_000);
            self.is_destination_down = false;
        }
        self.wait(20_000);
    }

    fn take_majority_from(&mut self, survivor: usize, may_crash: bool) {
        let mut others = self.started();
        others.retain(|it| *it != survivor);
        match self.random(0..3 + u64::from(may_crash)) {
            0 => self.split(&[survivor, DISTRIBUTORS[1]]),
            1 if others.len() == 2 => self.stop(&others),
            3 => others.iter().for_each(|it| self.crash(*it, self.now_ms)),
            _ => {
                for number in others {
                    self.note("freeze of", number);
                    self.nodes[number].is_frozen = true;
                }
            }
        }
    }
}

/// Three generators, of which two have just frozen. The first is the home of both tenants.
struct Outage {
    cluster: Cluster,
    _directory: TempDir,
}

impl Outage {
    fn begin(configure: fn(&mut TenantConfig)) -> Self {
        let directory = super::data_directory();
        let options = Options {
            pin: "node-1",
            configure,
            ..Options::default()
        };
        let mut cluster = Cluster::new(0, options, directory.path());
        cluster.destination.allows_late_samples = true;
        (0..4).for_each(|number| cluster.start(number));
        cluster.wait(1_500);
        cluster.start_sending();
        cluster.wait(5_000);
        (2..4).for_each(|number| cluster.nodes[number].is_frozen = true);
        Self {
            cluster,
            _directory: directory,
        }
    }

    /// Lets time pass, calls `action` every 400 ms, and returns the number of tenants with fallback series.
    fn run(&mut self, millis: u64, action: impl Fn(&Cluster)) -> usize {
        for _ in 0..millis / 400 {
            action(&self.cluster);
            self.cluster.wait(400);
        }
        let live = self.cluster.destination.fallback.live();
        let tenants = live.map(|it| &it.1).collect::<BTreeSet<_>>().len();
        let homes = self.cluster.nodes[1].accepting().unwrap();
        assert_eq!(homes.fallback_tenants(), tenants as u64);
        tenants
    }

    /// Ends the outage, and checks that each span has counted once.
    fn end(mut self) {
        let cluster = &mut self.cluster;
        cluster.heal(&[1, 2, 3]);
        cluster.wait(10_000);
        cluster.is_sending = false;
        cluster.wait(3 * COLLECTION_INTERVAL_MS);
        assert_eq!(cluster.destination.violations, [""; 0]);
        assert_eq!(cluster.destination.fallback.live().count(), 0);
        assert_eq!(cluster.destination.resets(), 0);
        assert_eq!(
            cluster.destination.spans(),
            cluster.sent.values().sum::<u64>()
        );
    }
}

#[test]
fn without_a_majority_each_span_counts_once_and_soon_whatever_happens() {
    assert_eq!(failed_seeds(Scenario::LongOutage, 7), [0_u64; 0]);
    let (scenario, bug) = (Scenario::LongOutage, Some(Bug::WaitsForTheMajority));
    let mut violations = (0..5).flat_map(|seed| simulate(scenario, seed, bug, false).violations);
    assert!(violations.any(|violation| violation.contains("fallback series of")));
}

#[test]
fn majority_that_comes_and_goes_doubles_no_span_whatever_happens() {
    assert_eq!(failed_seeds(Scenario::LongChaos, 7), [0_u64; 0]);
    // With this seed, a home crashes 75 ms after it has accepted spilled counts.
    let outcome = simulate(Scenario::LongChaos, 1_049_825_307, None, false);
    assert!(outcome.violations.is_empty(), "{outcome:#?}");
}

#[test]
fn tenant_that_is_switched_off_or_scraped_waits_for_the_majority() {
    let mut outage = Outage::begin(|config| config.fallback_series = false);
    assert_eq!(outage.run(40_000, |_| ()), 0);
    outage.end();

    let mut outage = Outage::begin(|_| ());
    let scrape = |cluster: &Cluster, tenant: usize| {
        let generator = cluster.nodes[1].accepting().unwrap().generator();
        generator.note_scraper(&cluster.tenants[tenant]);
    };
    scrape(&outage.cluster, 0);
    assert_eq!(outage.run(160_000, |_| ()), 1);
    assert_eq!(outage.cluster.homes_of_small_tenant(), [1]);
    assert_eq!(outage.run(800, |cluster| scrape(cluster, 1)), 0);
    outage.end();
}

#[test]
fn generator_announces_its_scraper_as_soon_as_its_quorum_returns() {
    let mut outage = Outage::begin(|_| ());
    let cluster = &mut outage.cluster;
    cluster.heal(&[1, 2, 3]);
    cluster.start(DISTRIBUTORS[1]);
    cluster.wait(5_000);
    // A generator ignores scrapes of tenants that it lacks, and all have the large one.
    let (tenant, other) = (cluster.tenants[1].clone(), cluster.tenants[0].clone());
    let scrape = |cluster: &Cluster| {
        let generator = cluster.nodes[3].accepting().unwrap().generator();
        generator.note_scraper(&tenant);
    };
    cluster.split(&[3]);
    // The network partition drops the `scraped` requests that these scrapes cause.
    for wait_ms in [45_000, 4_000] {
        scrape(cluster);
        cluster.wait(wait_ms);
    }
    cluster.heal(&[1, 2, 3, DISTRIBUTORS[1]]);
    cluster.wait(15_000);
    scrape(cluster);
    cluster.wait(1_000);
    let before = cluster.destination.fallback.spans(Some(&other));
    cluster.split(&[2, DISTRIBUTORS[1]]);
    cluster.entries = vec![0, DISTRIBUTORS[1]];
    cluster.wait(45_000);
    let fallback = &cluster.destination.fallback;
    assert_eq!(fallback.spans(Some(&tenant)), 0);
    assert!(fallback.spans(Some(&other)) > before);
    outage.end();
}

#[test]
fn scraped_tenant_waits_on_a_generator_that_no_scrape_has_reached() {
    // The small tenant gets its first spans there during the split. The large one has been its helper.
    for scraped in 0..2 {
        let mut outage = Outage::begin(|_| ());
        let cluster = &mut outage.cluster;
        cluster.heal(&[1, 2, 3]);
        cluster.start(DISTRIBUTORS[1]);
        cluster.wait(5_000);
        let (tenant, other) = (&cluster.tenants[scraped], &cluster.tenants[1 - scraped]);
        let (tenant, other) = (tenant.clone(), other.clone());
        let home = cluster.nodes[1].accepting().unwrap().generator();
        home.note_scraper(&tenant);
        cluster.wait(1_000);
        cluster.split(&[3, DISTRIBUTORS[1]]);
        cluster.entries = vec![0, DISTRIBUTORS[1]];
        cluster.wait(45_000);
        let fallback = &cluster.destination.fallback;
        assert_eq!(fallback.spans(Some(&tenant)), 0, "{tenant}");
        assert!(fallback.spans(Some(&other)) > 0, "{other}");
        // The quorum returns for too short a time to bring another notice.
        cluster.wait(160_000);
        cluster.heal(&[1, 2, 3]);
        cluster.wait(8_000);
        let cut_off = cluster.nodes[3].running().unwrap();
        assert_eq!(cut_off.voter.has_quorum(), Some(true));
        cluster.split(&[3, DISTRIBUTORS[1]]);
        cluster.wait(45_000);
        let fallback = &cluster.destination.fallback;
        assert_eq!(fallback.spans(Some(&tenant)), 0, "{tenant}");
        outage.end();
    }
}

#[test]
fn generator_that_was_cut_off_without_spans_writes_no_fallback_series_when_it_returns() {
    let mut outage = Outage::begin(|_| ());
    outage.cluster.heal(&[1, 2, 3]);
    outage.cluster.split(&[3]);
    assert_eq!(outage.run(40_000, |_| ()), 0);
    outage.cluster.heal(&[1, 2, 3]);
    outage.cluster.wait(10_000);
    assert_eq!(outage.cluster.destination.fallback.spans(None), 0);
    outage.end();
}

#[test]
fn generator_that_is_short_of_cpu_begins_no_fallback_series() {
    let mut outage = Outage::begin(|_| ());
    let tick = |cluster: &Cluster| {
        let throttle = cluster.nodes[1].running().unwrap().voter.throttle();
        throttle.note_tick(cluster.now());
    };
    assert_eq!(outage.run(45_000, tick), 0);
    assert_eq!(outage.cluster.homes_of_small_tenant(), [1]);
}

#[test]
fn fallback_series_exist_only_while_they_have_memory() {
    let mut outage = Outage::begin(|_| ());
    let (limit, used) = (1 << 30, Arc::new(AtomicU64::new(1 << 30)));
    let gauge = Arc::clone(&used);
    outage.cluster.nodes[1]
        .accepting()
        .unwrap()
        .limit_memory(move || MemoryUse {
            used: gauge.load(Ordering::Relaxed),
            limit,
        });
    assert_eq!(outage.run(40_000, |_| ()), 0);
    for (bytes, tenants) in [(0, 2), (limit, 0), (0, 2)] {
        used.store(bytes, Ordering::Relaxed);
        assert_eq!(outage.run(6_000, |_| ()), tenants);
    }
    outage.end();
}

#[test]
fn limit_of_the_tenant_applies_to_the_fallback_series_of_a_generator() {
    // Half of this limit is the reserve, of which the one service needs one overflow series. It gets four of the other
    // five places, because the last is kept for a service that has none.
    let mut outage = Outage::begin(|config| config.max_active_series = 10);
    assert_eq!(outage.run(50_000, |_| ()), 2);
    for tenant in &outage.cluster.tenants {
        let live = outage.cluster.destination.fallback.live();
        let names = Vec::from_iter(live.filter(|it| it.1 == *tenant).map(|it| &*it.2));
        assert_eq!(
            (names.len(), names.contains(&OVERFLOW)),
            (5, true),
            "{names:?}"
        );
    }
    outage.end();
}

#[test]
fn first_span_of_a_new_tenant_gets_a_fallback_series_that_its_deletion_ends() {
    let mut outage = Outage::begin(|_| ());
    assert_eq!(outage.run(40_000, |_| ()), 2);
    let (tenant, cluster) = (TenantId::parse("new").unwrap(), &mut outage.cluster);
    let homes = cluster.nodes[1].accepting().unwrap().clone();
    let push = |cluster: &mut Cluster| {
        let wall_ms = cluster.nodes[1].wall_ms(cluster.now_ms);
        let push = super::cluster::request(tenant.clone(), "pay", cluster.now_ms, wall_ms);
        homes.tenants().push(&push).unwrap().unwrap();
        cluster.wait(TICK_MS);
    };
    push(cluster);
    homes.collect(&tenant, cluster.now());
    push(cluster);
    assert_eq!(cluster.destination.fallback.spans(Some(&tenant)), 1);
    let deletion = homes.generator().begin_deletion(&tenant);
    assert_eq!(
        deletion.unwrap().end_series(Default::default()),
        Ok(Some(1))
    );
    assert_eq!(outage.run(400, |_| ()), 2);
    assert_eq!(outage.cluster.destination.fallback.spans(Some(&tenant)), 2);
}
