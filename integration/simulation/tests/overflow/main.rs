//! Overflow series stay within the limit, and show failures.

#![allow(
    clippy::indexing_slicing,
    clippy::unwrap_used,
    reason = "a test fails by panicking"
)]

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use model::{Exemplar, HistogramSample, LabelSet, Point, SampleSink, Series, TenantId};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use registry::{
    Collection, Consumer, KeyHasher, Limits, MAX_METRICS, Metric, MetricKind, NativeBuckets,
    Registry, Schema, Snapshot, SnapshotHeader, TableId, Update,
};

mod eviction;
mod services;

const INTERVAL_MS: i64 = 15_000;
const STALE_MS: i64 = 900_000;

/// A tenant with span metrics, a service graph and an info metric, and what its destination has got.
struct Tenant {
    registry: Registry,
    tables: [TableId; 3],
    schemas: [Schema; 3],
    limits: Limits,
    now_ms: i64,
    destination: Destination,
}

/// Keeps what Prometheus would. A series is its name and its labels, each followed by a comma.
#[derive(Default)]
struct Destination {
    labels: String,
    /// The last value of each series that has not ended.
    live: BTreeMap<(String, String), f64>,
    /// The increase of each series since its first sample.
    increases: BTreeMap<(String, String), f64>,
    /// The change in the number of live series at each time.
    changes: BTreeMap<i64, i64>,
}

impl SampleSink for Destination {
    fn label_set(&mut self, labels: LabelSet<'_>) {
        self.labels = labels.iter().map(|(n, v)| format!("{n}={v},")).collect();
    }

    fn series(&mut self, series: Series<'_>, points: &[Point], _: Option<Exemplar>) {
        let name = format!("{}{}", series.name, series.le.unwrap_or(""));
        for point in points {
            self.sample(
                &name,
                point.timestamp_ms,
                (!point.is_stale()).then_some(point.value),
            );
        }
    }

    fn histogram(&mut self, name: &str, samples: &[HistogramSample<'_>], _: &[Exemplar]) {
        for sample in samples {
            self.sample(
                name,
                sample.timestamp_ms,
                (!sample.sum.is_nan()).then_some(sample.count),
            );
        }
    }
}

impl Destination {
    fn sample(&mut self, name: &str, at_ms: i64, value: Option<f64>) {
        let id = (name.to_owned(), self.labels.clone());
        *self.changes.entry(at_ms).or_default() +=
            i64::from(value.is_some()) - i64::from(self.live.contains_key(&id));
        let Some(value) = value else {
            self.live.remove(&id);
            return;
        };
        if let Some(before) = self.live.insert(id.clone(), value) {
            assert!(value >= before, "{id:?} falls from {before} to {value}");
            *self.increases.entry(id).or_default() += value - before;
        }
    }

    /// Returns `sum(increase(name{labels}))`.
    fn increase(&self, name: &str, labels: &[&str]) -> f64 {
        let series = self.increases.iter().filter(|((of, has), _)| {
            of == name && labels.iter().all(|it| has.contains(&format!("{it},")))
        });
        series.map(|(_, increase)| increase).sum()
    }

    /// Returns the most series that a query finds at any time.
    fn peak(&self) -> u64 {
        let live = self.changes.values().scan(0, |live, change| {
            *live += change;
            Some(*live as u64)
        });
        live.max().unwrap_or(0)
    }

    fn counts(&self) -> (u64, u64) {
        let is_edge = |name: &str| name.starts_with("request");
        let series = self.live.keys();
        let label_sets = series.map(|(name, labels)| (is_edge(name), name == "info", labels));
        let label_sets: BTreeSet<_> = label_sets.collect();
        (self.live.len() as u64, label_sets.len() as u64)
    }

    /// Returns the number of live overflow series with a name.
    fn overflow(&self, name: &str) -> usize {
        let series = self.live.keys();
        series
            .filter(|(of, labels)| of == name && labels.contains("metric_overflow"))
            .count()
    }
}

fn classic(bounds: u32) -> MetricKind {
    let bounds = (1..=bounds).map(f64::from).collect();
    MetricKind::ClassicHistogram { bounds }
}

fn metric(name: &str, unit: &'static str, kind: MetricKind, sparse: bool) -> Metric {
    Metric {
        name: name.to_owned(),
        help: "help",
        unit,
        kind,
        sparse,
    }
}

/// Returns the schema of span metrics in the versions whose overflow series had no status.
fn spans_without_status(histogram: MetricKind) -> Schema {
    Schema::new([
        metric("calls", "", MetricKind::Counter, false),
        metric("latency", "seconds", histogram, false),
        metric("size", "bytes", MetricKind::Counter, false),
    ])
    .limiting_labels()
    .shared_by_service("service")
}

fn schemas(histogram: MetricKind) -> [Schema; 3] {
    let spans = spans_without_status(histogram.clone())
        .keeping_kind("kind")
        .keeping_status("status", "error", &["unset", "ok"]);
    let edges = Schema::new([
        metric("requests", "", MetricKind::Counter, false),
        metric("request_seconds", "seconds", histogram, true),
        metric("requests_failed", "", MetricKind::Counter, true),
    ])
    .shared_by_client_and_server(["client", "server"])
    .counting_failures_in("requests_failed");
    let info = Schema::new([metric("info", "", MetricKind::Gauge, false)]);
    [spans, edges, info.shared_by_service("job")]
}

fn series_limit(max_active_series: u64) -> Limits {
    Limits {
        max_active_series,
        ..Limits::default()
    }
}

impl Tenant {
    /// Creates a tenant whose spans have 19 series for a label set, like the default ones.
    fn with_limit(max_active_series: u64) -> Self {
        Self::new(series_limit(max_active_series), schemas(classic(14)))
    }

    fn new(limits: Limits, schemas: [Schema; 3]) -> Self {
        Self::with_registry(Registry::new(limits, 1), limits, schemas)
    }

    fn with_registry(registry: Registry, limits: Limits, schemas: [Schema; 3]) -> Self {
        Self {
            tables: schemas.clone().map(|it| registry.resume_table(it, 0)),
            registry,
            schemas,
            limits,
            now_ms: STALE_MS,
            destination: Destination::default(),
        }
    }

    fn apply(&self, table: usize, labels: &[(&str, &str)], values: &[f64]) {
        let key = KeyHasher::new().key(format!("{labels:?}").as_bytes());
        let mut update = Update::info(key);
        update.values = [f64::NAN; MAX_METRICS];
        update.values[..values.len()].copy_from_slice(values);
        let table = &self.tables[table];
        self.registry
            .apply(table, &[update], self.now_ms, |_, buffer| {
                labels.iter().for_each(|(n, v)| buffer.push(n, v));
                Ok(())
            });
    }

    fn span(&self, service: &str, name: &str, status: &str) {
        let labels = [
            ("service", service),
            ("name", name),
            ("kind", "server"),
            ("status", status),
        ];
        self.apply(0, &labels, &[1.0, 0.5, 100.0]);
    }

    fn call(&self, client: &str, server: &str, name: &str, fails: bool) {
        let labels = [("client", client), ("server", server), ("name", name)];
        self.apply(1, &labels, &[1.0, 0.5, f64::from(u8::from(fails))]);
    }

    fn scan(&self, service: &str, urls: std::ops::Range<u32>) {
        urls.for_each(|url| self.span(service, &format!("/{url}"), "unset"));
    }

    /// Fills all that the reserve leaves, with one label set for each service.
    fn fill(&self) {
        let overflowed = || self.registry.stats().updates_overflowed;
        let (before, mut services) = (overflowed(), 0..);
        while overflowed() == before {
            self.span(&format!("filler{}", services.next().unwrap()), "/", "unset");
        }
    }

    /// Returns the number of series at the destination afterwards.
    fn collect(&mut self) -> u64 {
        self.now_ms += INTERVAL_MS;
        let collection = Collection {
            now_ms: self.now_ms,
            zero_ms: self.now_ms - 1_000,
            exemplars_from_ms: 0,
            idle_since_ms: self.now_ms - STALE_MS,
            consumers: &[Consumer::RemoteWrite],
        };
        self.registry.collect(collection, &mut self.destination);
        self.destination.counts().0
    }

    fn scraped(&self) -> (u64, u64) {
        let mut scraper = Destination::default();
        for family in self.registry.families(self.now_ms) {
            self.registry
                .walk(&family, self.now_ms, false, &mut scraper, |_| true);
        }
        scraper.counts()
    }

    fn header(&self) -> SnapshotHeader {
        SnapshotHeader {
            tenant: TenantId::single(),
            saved_ms: self.now_ms,
            last_sample_ms: self.now_ms,
            labelling: 0,
        }
    }

    fn restart(&mut self) {
        let mut bytes = Vec::new();
        self.registry.save(&self.header(), &mut bytes).unwrap();
        self.registry = restored(&bytes, self.limits);
        let schemas = self.schemas.clone();
        self.tables = schemas.map(|schema| self.registry.resume_table(schema, self.now_ms));
    }

    fn helper(&self) -> Self {
        let registry = Registry::for_increments(Limits::default(), 1);
        Self::with_registry(registry, Limits::default(), self.schemas.clone())
    }

    fn add_increments(&self, helper: &Self) {
        let mut bytes = Vec::new();
        let taken = helper
            .registry
            .take_increments(&self.header(), 0, &mut bytes);
        taken.unwrap();
        let increments = restored(&bytes, Limits::default());
        self.registry.add_increments(&increments, self.now_ms);
    }

    fn errors_of(&self, service: &str) -> f64 {
        let service = format!("service={service}");
        self.destination
            .increase("calls", &[&service, "status=error", "kind=server"])
    }
}

fn restored(bytes: &[u8], limits: Limits) -> Registry {
    let snapshot = Snapshot::open(bytes).unwrap();
    Registry::restore(limits, 1, snapshot, 0).unwrap().0
}

#[test]
fn failures_keep_their_names_when_successes_have_filled_their_part_of_the_reserve() {
    let mut tenant = Tenant::with_limit(1_000);
    tenant.fill();
    for number in 0..200 {
        tenant.span(&format!("s{number}"), "/", "unset");
        tenant.call(&format!("c{number}"), &format!("s{number}"), "/", false);
    }
    tenant.collect();
    tenant.span("bank", "/pay", "error");
    tenant.call("shop", "bank", "/pay", true);
    let helper = tenant.helper();
    helper.span("mail", "/send", "error");
    helper.call("shop", "mail", "/send", true);
    tenant.add_increments(&helper);
    assert!(tenant.collect() <= 1_000);
    for service in ["bank", "mail"] {
        assert_eq!(tenant.errors_of(service), 1.0);
        let edge = ["client=shop", &format!("server={service}")];
        assert_eq!(tenant.destination.increase("requests_failed", &edge), 1.0);
    }
}

#[test]
fn services_beyond_the_limit_share_series_that_keep_the_status() {
    let mut tenant = Tenant::with_limit(1_000);
    tenant.fill();
    for number in 0..400 {
        tenant.span(&format!("s{number}"), "/", "error");
        tenant.span(&format!("s{number}"), "/", &format!("invented{number}"));
        tenant.call(&format!("c{number}"), &format!("s{number}"), "/", true);
    }
    assert!(tenant.collect() <= 1_000);
    let (destination, shared) = (&tenant.destination, "metric_overflow=true,status=error,");
    assert!(destination.live[&("calls".to_owned(), shared.to_owned())] > 150.0);
    assert_eq!(destination.increase("calls", &["status=error"]), 400.0);
    assert_eq!(destination.increase("requests_failed", &[]), 400.0);
}

/// The table in docs/internals/series-limit.md.
#[test]
fn limit_has_room_for_the_documented_number_of_names() {
    for (limit, want) in [
        (8, [0, 0]),
        (100, [35, 46]),
        (1_000, [473, 496]),
        (10_000, [4_748, 4_996]),
    ] {
        let mut tenant = Tenant::with_limit(limit);
        tenant.registry.retire_table(&tenant.tables[2]);
        let named = [&["unset"][..], &["unset", "error"]].map(|statuses| {
            for _ in 0..6 {
                for status in statuses {
                    (0..limit / 2).for_each(|it| tenant.span(&it.to_string(), "/", status));
                }
                assert!(tenant.collect() <= limit);
            }
            let live = tenant.destination.live.keys();
            live.filter(|(name, labels)| name == "calls" && labels.contains("service="))
                .count()
        });
        assert_eq!(named, want, "{limit}");
    }
}

#[test]
fn histograms_give_way_to_names_and_come_back() {
    let buckets = NativeBuckets::new(1.1, 100, Duration::ZERO);
    let bounds = (1..=14).map(f64::from).collect();
    let both = MetricKind::ClassicAndNative { bounds, buckets };
    let mut tenant = Tenant::new(series_limit(1_000), schemas(both));
    let step = |tenant: &mut Tenant, failing: u32| {
        tenant.scan("shop", 0..100);
        (0..100).for_each(|number| tenant.span(&format!("s{}", number % 3), "/", "unset"));
        (0..failing).for_each(|number| tenant.span(&format!("f{number}"), "/", "error"));
        assert!(tenant.collect() <= 1_000);
        ["latency_count", "latency"].map(|name| tenant.destination.overflow(name))
    };
    assert_eq!(step(&mut tenant, 0), [1, 1]);
    assert_eq!(step(&mut tenant, 40), [0, 0]);
    // The room of the histograms is free from that collection on.
    step(&mut tenant, 40);
    assert!(tenant.errors_of("f39") >= 1.0);
    tenant.restart();
    assert_eq!(step(&mut tenant, 40), [0, 0]);
    let before = tenant
        .destination
        .increase("latency_count", &["metric_overflow=true"]);
    let mut steps = (0..100).map(|_| step(&mut tenant, 0));
    assert_eq!(steps.find(|histograms| *histograms != [0, 0]), Some([1, 1]));
    // What was observed in the meantime does not arrive all at once.
    let after = tenant
        .destination
        .increase("latency_count", &["metric_overflow=true"]);
    assert!(
        (1.0..=100.0).contains(&(after - before)),
        "{before} {after}"
    );
}

#[test]
fn histogram_stays_if_nothing_else_counts_failures() {
    let [_, edges, info] = schemas(classic(14));
    let spans = Schema::new([metric("latency", "seconds", classic(14), false)])
        .shared_by_service("service")
        .keeping_status("status", "error", &["unset", "ok"]);
    // Three shared histograms, two counters of edges, and the info metric.
    let mut tenant = Tenant::new(series_limit(54), [spans, edges, info]);
    for status in ["unset", "ok", "error"] {
        tenant.apply(0, &[("service", "shop"), ("status", status)], &[0.5]);
    }
    assert_eq!(tenant.collect(), 51);
    let errors = tenant
        .destination
        .increase("latency_count", &["status=error"]);
    assert_eq!(errors, 1.0);
}

#[test]
fn flood_makes_room_for_the_label_sets_of_other_services() {
    let mut tenant = Tenant::with_limit(10_000);
    let is_overflowing = |tenant: &mut Tenant, round: u32| {
        tenant.scan("shop", round * 1_000..(round + 1) * 1_000);
        tenant.span("shop", "/buy", "unset");
        let before = tenant.registry.stats().updates_overflowed;
        (0..100).for_each(|name| tenant.span("bank", &name.to_string(), "error"));
        assert!(tenant.collect() <= 10_000);
        tenant.registry.stats().updates_overflowed > before
    };
    tenant.span("shop", "/buy", "unset");
    let rounds = (0..60).take_while(|round| is_overflowing(&mut tenant, *round));
    let rounds = rounds.count() as u32;
    // Far sooner than the flood's series go stale, which takes 60 rounds.
    assert!((9..=14).contains(&rounds), "{rounds}");
    let rounds = f64::from(rounds + 1);
    assert_eq!(tenant.errors_of("bank"), 100.0 * rounds);
    let increase = |labels| tenant.destination.increase("calls", labels);
    assert_eq!(increase(&["service=shop"]), 1_001.0 * rounds + 1.0);
    assert_eq!(increase(&["name=/buy"]), rounds + 1.0);
}

#[test]
fn lowered_limit_ends_the_least_used_series_and_loses_no_span() {
    let mut tenant = Tenant::with_limit(20_000);
    tenant.scan("shop", 0..300);
    assert!(tenant.collect() > 5_000);
    tenant.registry.set_limits(series_limit(1_000));
    for _ in 0..4 {
        tenant.scan("shop", 0..300);
        tenant.scan("shop", 295..300);
        assert!(tenant.collect() <= 1_000);
    }
    let increase = |labels| tenant.destination.increase("calls", labels);
    assert_eq!(increase(&["service=shop"]), 300.0 + 4.0 * 305.0);
    assert_eq!(increase(&["name=/299"]), 9.0);
    assert_eq!(increase(&["name=/294"]), 2.0);
}

/// As after an upgrade from a version in which other series could take all of the limit.
#[test]
fn series_in_the_reserve_end_when_overflow_series_need_their_room() {
    let mut tenant = Tenant::with_limit(0);
    for _ in 0..6 {
        tenant.scan("shop", 0..50);
        tenant.collect();
    }
    tenant.limits = series_limit(50 * 19);
    tenant.restart();
    let totals = [(); 12].map(|()| {
        tenant.scan("shop", 0..10);
        tenant.span("bank", "/pay", "error");
        tenant.collect()
    });
    assert!(totals.iter().all(|total| *total <= 50 * 19), "{totals:?}");
    assert_eq!(tenant.destination.increase("calls", &["name=/9"]), 18.0);
    assert_eq!(tenant.errors_of("bank"), 12.0);
    assert_eq!(
        tenant.destination.increase("calls", &["service=shop"]),
        420.0
    );
}

#[test]
fn saved_overflow_series_without_a_status_end_and_take_no_room() {
    let [_, edges, info] = schemas(classic(14));
    let old = [spans_without_status(classic(14)), edges, info];
    let mut tenant = Tenant::new(series_limit(1_000), old);
    tenant.fill();
    (0..100).for_each(|number| tenant.span(&format!("s{number}"), "/", "unset"));
    tenant.collect();
    tenant.span("s0", "/", "unset");
    let calls = tenant.destination.increase("calls", &[]);
    tenant.schemas = schemas(classic(14));
    tenant.restart();
    (0..20).for_each(|number| tenant.span(&format!("s{number}"), "/", "error"));
    tenant.collect();
    assert!(tenant.collect() <= 1_000);
    assert_eq!(tenant.errors_of("s19"), 1.0);
    assert_eq!(tenant.destination.increase("calls", &[]), calls + 21.0);
    let mut live = tenant.destination.live.keys();
    assert_eq!(live.find(|(_, labels)| !labels.contains("status=")), None);
}

#[test]
fn limit_on_label_values_does_not_replace_the_status() {
    let limits = Limits {
        max_cardinality_per_label: 1,
        ..Limits::default()
    };
    let mut tenant = Tenant::new(limits, schemas(classic(1)));
    tenant.span("shop", "/", "unset");
    tenant.span("shop", "/", "error");
    tenant.collect();
    assert_eq!(tenant.errors_of("shop"), 1.0);
}

/// forall limits from the smallest, histograms, floods, helpers, restarts, changes of bounds and pauses:
/// destinations and scrapers never have more than the limit, and their counters miss nothing.
#[test]
fn forall_histories_the_cap_holds_and_no_failure_is_lost() {
    for seed in 0..96 {
        let random = &mut StdRng::seed_from_u64(seed);
        let mut limit = |least: u64, scale: [u64; 3]| {
            let scale = scale[random.random_range(0..3)];
            random.random_range(least..scale)
        };
        let limits = match seed % 3 {
            0 => Limits {
                max_active_entities: limit(5, [8, 60, 300]),
                ..Limits::default()
            },
            _ => series_limit(limit(9, [30, 400, 2_500])),
        };
        let histogram = |shift: f64| {
            let buckets = NativeBuckets::new(1.1, 100, Duration::ZERO);
            let bounds = vec![1.0, 2.0, 3.0, 4.0 + shift];
            match seed % 4 {
                0 => MetricKind::NativeHistogram { buckets },
                1 => MetricKind::ClassicAndNative { bounds, buckets },
                _ => MetricKind::ClassicHistogram { bounds },
            }
        };
        let mut tenant = Tenant::new(limits, schemas(histogram(0.0)));
        let helper = tenant.helper();
        // Spans, failed spans, calls and failed calls.
        let mut sent = [0.0; 4];
        for step in 0..25 {
            let services = [2, 10, 200][random.random_range(0..3)];
            let names = [1, 1_000][random.random_range(0..2)];
            let failing = [0.0, 0.1, 0.9][random.random_range(0..3)];
            for _ in 0..random.random_range(0..120) {
                let node = if random.random() { &tenant } else { &helper };
                let [one, other, name] =
                    [services, services, names].map(|of| random.random_range(0..of).to_string());
                let fails = random.random_bool(failing);
                let success = if random.random() { "ok" } else { "unset" };
                node.span(&one, &name, if fails { "error" } else { success });
                node.call(&one, &other, &name, fails);
                node.apply(2, &[("job", &one), ("pod", &name)], &[1.0]);
                let failed = f64::from(u8::from(fails));
                sent = [
                    sent[0] + 1.0,
                    sent[1] + failed,
                    sent[2] + 1.0,
                    sent[3] + failed,
                ];
            }
            tenant.add_increments(&helper);
            match random.random_range(0..8) {
                0 => tenant.restart(),
                1 => {
                    tenant.schemas = schemas(histogram(f64::from(step + 1)));
                    for (table, schema) in tenant.tables.iter_mut().zip(&tenant.schemas).take(2) {
                        let (schema, now_ms) = (schema.clone(), tenant.now_ms);
                        *table = tenant.registry.replace_table(table, schema, now_ms);
                    }
                }
                _ => {}
            }
            let what = format!("seed {seed}, step {step}, {limits:?}");
            let check = |(series, label_sets): (u64, u64)| match limits.max_active_series {
                0 => assert!(
                    label_sets <= limits.max_active_entities,
                    "{label_sets}: {what}"
                ),
                limit => assert!(series <= limit, "{series}: {what}"),
            };
            let active = tenant.registry.active();
            check((active.series, active.entities));
            check(tenant.scraped());
            tenant.collect();
            check(tenant.destination.counts());
            let received = [
                tenant.destination.increase("calls", &[]),
                tenant.destination.increase("calls", &["status=error"]),
                tenant.destination.increase("requests", &[]),
                tenant.destination.increase("requests_failed", &[]),
            ];
            assert_eq!(received, sent, "{what}");
            tenant.now_ms += [0, 0, 100_000, STALE_MS / 2][random.random_range(0..4)];
        }
        tenant.now_ms += STALE_MS;
        assert_eq!(tenant.collect(), 0, "seed {seed}");
        assert_eq!(tenant.registry.active(), Default::default(), "seed {seed}");
    }
}

/// Overflow series can lack their histograms, and an edge without failures has no series for them.
#[test]
fn only_series_that_the_destination_had_count_as_ended() {
    let mut tenant = Tenant::with_limit(1_000);
    tenant.call("shop", "bank", "/pay", false);
    tenant.fill();
    for number in 0..200 {
        tenant.span(&format!("s{number}"), "/", "unset");
    }
    tenant.collect();
    let series = tenant.collect();
    assert!(tenant.destination.overflow("latency_count") < tenant.destination.overflow("calls"));

    let now_ms = tenant.now_ms + INTERVAL_MS;
    let last = Collection {
        now_ms,
        zero_ms: now_ms - 2,
        exemplars_from_ms: 0,
        idle_since_ms: now_ms - STALE_MS,
        consumers: &[Consumer::RemoteWrite],
    };
    let stats = tenant.registry.collect_last(last, &mut tenant.destination);
    assert_eq!((stats.ended, tenant.destination.live.len()), (series, 0));
}
