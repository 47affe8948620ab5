//! Restarts: a generator saves its state, and the next one continues with it.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use encoding::{put_bytes, put_signed};
use model::{Clock, Push, TenantId};
use overrides::{
    FilterPolicy, HistogramMode, MatchType, PolicyAttribute, PolicyMatch, PolicyValue, Processor,
    Processors, TenantConfig,
};
use proptest::prelude::*;
use prost::Message;
use proto::otlp::trace::Span;
use registry::binary_format::BlockWriter;
use spanmill_generator::Scraper;
use tempfile::TempDir;

use crate::harness::{Harness, MILLISECOND, NOW, SECOND, attributes, request};

pub(crate) mod crashes;
mod requests;
pub(crate) mod service_graphs;

const MINUTE: u64 = 60 * SECOND;
const CALLS: &str = "traces_spanmetrics_calls_total";

/// A data directory, and the generators that use it one after the other.
struct Restarts {
    directory: TempDir,
    clock: Clock,
}

impl Restarts {
    fn new() -> Self {
        Self {
            directory: TempDir::new().unwrap(),
            clock: Clock::manual(NOW),
        }
    }

    fn start(&self, config: &TenantConfig) -> Harness {
        let harness = Harness::start(
            config.clone(),
            true,
            Some(self.directory.path().join("state")),
            self.clock.clone(),
        );
        harness.generator.restore().remove();
        harness
    }

    /// Stops a generator as planned, one minute after its last push.
    fn stop(&self, harness: Harness) {
        self.pass(MINUTE);
        self.stop_at_once(harness);
    }

    fn stop_at_once(&self, harness: Harness) {
        harness.generator.stop();
        harness.generator.save();
    }

    fn pass(&self, nanos: u64) {
        self.clock.set(self.clock.unix_nanos() + nanos);
    }

    /// Returns the state files of all tenants.
    fn files(&self) -> Vec<PathBuf> {
        let Ok(tenants) = fs::read_dir(self.directory.path().join("state")) else {
            return Vec::new();
        };
        let files = tenants.flat_map(|tenant| fs::read_dir(tenant.unwrap().path()).unwrap());
        let files = files.map(|file| file.unwrap().path());
        files.filter(|file| *file != self.marker()).collect()
    }

    fn marker(&self) -> PathBuf {
        self.directory.path().join("state/last-run/edges")
    }

    /// Returns the file from which the single tenant would be restored.
    fn valid_file(&self) -> PathBuf {
        let mut files = self.files();
        files.retain(|file| {
            file.parent()
                .unwrap()
                .ends_with(TenantId::single().directory())
        });
        files.retain(|file| fs::read(file).unwrap().starts_with(b"spanhome"));
        let [file] = files.try_into().unwrap();
        file
    }

    /// Stops a generator, and leaves only the files that earlier versions write.
    fn stop_as_earlier_version(&self, harness: Harness) {
        self.stop_at_once(harness);
        fs::remove_dir_all(self.marker().parent().unwrap()).unwrap();
        for file in self
            .files()
            .iter()
            .filter(|file| file.extension().is_some())
        {
            fs::remove_file(file).unwrap();
        }
    }

    /// Pushes spans that end now.
    fn push(&self, harness: &Harness, tenant: &str, names: &[&str]) {
        let now = self.clock.unix_nanos();
        let span = |(at, name): (usize, &&str)| Span {
            trace_id: vec![at as u8 + 1; 16],
            span_id: vec![at as u8 + 1; 8],
            name: (*name).to_owned(),
            kind: 2,
            start_time_unix_nano: now - 100 * MILLISECOND,
            end_time_unix_nano: now,
            attributes: attributes(&[("route", "/")]),
            ..Span::default()
        };
        let spans = names.iter().enumerate().map(span).collect();
        let resource = [("service.name", "shop"), ("host.name", "node-1")];
        let pushed = harness.push(Push {
            tenant: TenantId::parse(tenant).unwrap(),
            request: request(&resource, spans).encode_to_vec().into(),
            skip_metrics: false,
        });
        pushed.unwrap();
    }
}

impl Harness {
    /// Returns the number of calls of all label sets.
    async fn all_calls(&self) -> Vec<f64> {
        let samples = self.scrape().await.into_iter();
        let calls = samples.filter(|(series, _)| series.starts_with(CALLS));
        calls.map(|(_, value)| value).collect()
    }

    fn state(&self, metric: &str) -> u64 {
        self.own()[&format!("state_{metric}_total")]
    }
}

fn span_metrics() -> TenantConfig {
    TenantConfig {
        processors: Processors::from_iter([Processor::SpanMetrics]),
        ..TenantConfig::tempo()
    }
}

/// Settings with all processors and types of metrics.
fn everything() -> TenantConfig {
    let mut config = TenantConfig {
        processors: Processors::from_iter([
            Processor::SpanMetrics,
            Processor::ServiceGraphs,
            Processor::HostInfo,
            Processor::Requests,
        ]),
        ..TenantConfig::tempo()
    };
    config.processor.span_metrics.enable_target_info = true;
    config.processor.service_graphs.enable_unpaired_metrics = true;
    config.generate_native_histograms = HistogramMode::Both;
    config
}

#[tokio::test]
async fn a_restart_cannot_be_seen_in_a_scrape() {
    let restarts = Restarts::new();
    let config = everything();
    let before = restarts.start(&config);
    restarts.push(&before, "single-tenant", &["a", "b", "b"]);
    restarts.pass(MINUTE);
    before.generator.stop();
    let want = before.open_metrics().await;
    for name in [
        "# {traceID=",
        "calls_total",
        "latency_bucket",
        "host_info",
        "traces_requests_failed_total",
        "graph_request_total",
    ] {
        assert!(want.contains(name), "no {name} in\n{want}");
    }
    before.generator.save();

    let after = restarts.start(&config);
    assert_eq!(after.open_metrics().await, want);
    assert_eq!(
        (
            after.state("tenants_restored"),
            after.state("restore_failures")
        ),
        (1, 0)
    );
    assert!(after.state("series_restored") > 40);
}

#[tokio::test]
async fn counters_continue_after_restarts_and_new_series_appear() {
    let restarts = Restarts::new();
    for round in 1..=3 {
        let harness = restarts.start(&span_metrics());
        restarts.push(&harness, "single-tenant", &["a", "a"]);
        if round == 3 {
            restarts.push(&harness, "single-tenant", &["b"]);
        }
        let calls = harness.all_calls().await;
        assert_eq!(calls[0], f64::from(round) * 2.0);
        assert_eq!(calls.get(1), (round == 3).then_some(&1.0));
        restarts.stop(harness);
    }
}

#[tokio::test]
async fn state_stays_on_disk_until_it_is_removed() {
    let restarts = Restarts::new();
    let first = restarts.start(&span_metrics());
    restarts.push(&first, "single-tenant", &["a"]);
    restarts.stop(first);

    let state_dir = restarts.directory.path().join("state");
    let clock = restarts.clock.clone();
    let interrupted = Harness::start(span_metrics(), true, Some(state_dir), clock);
    drop(interrupted.generator.restore());
    drop(interrupted);

    assert_eq!(restarts.start(&span_metrics()).all_calls().await, [1.0]);
}

#[tokio::test]
async fn damaged_state_is_counted_and_begins_at_0() {
    let restarts = Restarts::new();
    let first = restarts.start(&span_metrics());
    for tenant in ["single-tenant", "other"] {
        restarts.push(&first, tenant, &["a"]);
    }
    restarts.stop(first);
    let file = &restarts.valid_file();
    let mut bytes = fs::read(file).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    fs::write(file, bytes).unwrap();

    let next = restarts.start(&span_metrics());
    assert_eq!(
        (
            next.state("tenants_restored"),
            next.state("restore_failures")
        ),
        (1, 1)
    );
    assert!(!file.exists());
    assert_eq!(
        next.generator.tenants(),
        [TenantId::parse("other").unwrap()]
    );
    restarts.push(&next, "single-tenant", &["a"]);
    assert_eq!(next.all_calls().await, [1.0]);
}

#[tokio::test]
async fn state_in_the_directory_of_another_tenant_is_not_used() {
    let restarts = Restarts::new();
    let first = restarts.start(&span_metrics());
    restarts.push(&first, "other", &["a"]);
    restarts.stop(first);
    let state = restarts.directory.path().join("state");
    let directory = |tenant: &str| state.join(TenantId::parse(tenant).unwrap().directory());
    fs::rename(directory("other"), directory("single-tenant")).unwrap();

    let next = restarts.start(&span_metrics());
    assert_eq!(next.state("restore_failures"), 1);
    assert_eq!(next.generator.tenants(), []);
}

#[tokio::test]
async fn pause_up_to_the_stale_duration_does_not_count_as_idle() {
    let mut config = span_metrics();
    config.registry.stale_duration = Duration::from_secs(600);
    for (pause, calls) in [(19 * MINUTE, vec![1.0]), (21 * MINUTE, vec![])] {
        let restarts = Restarts::new();
        let first = restarts.start(&config);
        restarts.push(&first, "single-tenant", &["a"]);
        restarts.stop(first);
        restarts.pass(pause);
        let next = restarts.start(&config);
        assert_eq!(next.all_calls().await, [1.0]);
        next.generator.stop();
        assert_eq!(next.all_calls().await, calls, "{pause}");
    }
}

#[tokio::test]
async fn settings_changed_during_a_restart_end_only_obsolete_series() {
    let restarts = Restarts::new();
    let mut config = span_metrics();
    let first = restarts.start(&config);
    restarts.push(&first, "single-tenant", &["a"]);
    restarts.stop(first);

    // The buckets have changed. The counter of calls continues.
    config.processor.span_metrics.histogram_buckets = vec![1.0];
    let second = restarts.start(&config);
    restarts.push(&second, "single-tenant", &["a", "a"]);
    let scrape = second.scrape().await;
    let buckets = scrape.keys().filter(|series| series.contains("le="));
    assert_eq!(buckets.count(), 2);
    assert_eq!(second.all_calls().await, [3.0]);
    restarts.stop(second);

    // A label was removed. Series that had it end after their last value.
    config.processor.span_metrics.intrinsic_dimensions.span_name = false;
    let third = restarts.start(&config);
    restarts.push(&third, "single-tenant", &["a"]);
    restarts.pass(MINUTE);
    restarts.stop(third);
    let fourth = restarts.start(&config);
    restarts.pass(MINUTE);
    fourth.generator.stop();
    assert_eq!(fourth.all_calls().await, [1.0]);
}

#[tokio::test]
async fn more_buckets_wait_until_the_limit_has_room_for_them() {
    let restarts = Restarts::new();
    let mut config = span_metrics();
    config.max_active_series = 1_000;
    config.processor.span_metrics.histogram_buckets = vec![1.0];
    let first = restarts.start(&config);
    restarts.push(&first, "single-tenant", &["a", "b"]);
    restarts.stop(first);
    let buckets = async |harness: &Harness| {
        let scrape = harness.scrape().await;
        scrape.keys().filter(|it| it.contains("le=")).count()
    };

    // Only one label set would fit.
    config.processor.span_metrics.histogram_buckets = (1..=600).map(f64::from).collect();
    let second = restarts.start(&config);
    restarts.push(&second, "single-tenant", &["a", "b"]);
    assert_eq!(second.all_calls().await, [2.0, 2.0]);
    assert_eq!(buckets(&second).await, 2 * 2);
    restarts.stop(second);

    config.max_active_series = 2_000;
    let third = restarts.start(&config);
    assert_eq!(third.all_calls().await, [2.0, 2.0]);
    assert_eq!(buckets(&third).await, 2 * 601);
}

#[tokio::test]
async fn stale_on_shutdown_ends_all_series_and_saves_none() {
    let restarts = Restarts::new();
    let mut config = span_metrics();
    config.stale_on_shutdown = true;
    let first = restarts.start(&config);
    restarts.push(&first, "single-tenant", &["a"]);
    restarts.pass(MINUTE);
    first.generator.stop();
    assert_eq!(first.all_calls().await, [0.0; 0]);
    first.generator.save();
    assert_eq!(restarts.files(), Vec::<PathBuf>::new());
}

#[test]
fn replicas_of_a_scraper_get_their_zeros_after_a_restart_and_none_after_a_value() {
    let restarts = Restarts::new();
    // Returns whether a replica gets a series that started at some time as 0.
    let gets_zero = |harness: &Harness, last_ms: i64, started_ms: i64| {
        let target = harness
            .generator
            .scrape_target(&TenantId::single())
            .unwrap();
        let scraper = Scraper {
            group: b"Prometheus".to_vec(),
            last_ms,
            first_ms: restarts.clock.unix_millis(),
        };
        let series = target.series(Some(&scraper), false).unwrap();
        started_ms > series.scrape.last_ms.unwrap()
    };
    let first = restarts.start(&span_metrics());
    restarts.push(&first, "single-tenant", &["old"]);
    assert!(!gets_zero(&first, 0, restarts.clock.unix_millis()));
    restarts.pass(SECOND);
    restarts.push(&first, "single-tenant", &["new"]);
    let started_ms = restarts.clock.unix_millis();
    restarts.stop(first);

    // The next process knows no visit of any replica.
    let second = restarts.start(&span_metrics());
    assert!(gets_zero(&second, 0, started_ms) && gets_zero(&second, 0, started_ms));
    assert!(!gets_zero(
        &second,
        restarts.clock.unix_millis(),
        started_ms
    ));
    // A crash, and another address of a load balancer.
    drop(second);
    assert!(!gets_zero(&restarts.start(&span_metrics()), 0, started_ms));
}

#[tokio::test]
async fn tenant_without_series_leaves_no_file() {
    let restarts = Restarts::new();
    let first = restarts.start(&span_metrics());
    restarts.push(&first, "single-tenant", &["a"]);
    assert_eq!(first.all_calls().await, [1.0]);
    restarts.pass(MINUTE);
    restarts.stop(first);
    let second = restarts.start(&span_metrics());
    restarts.pass(20 * MINUTE);
    restarts.stop(second);
    assert_eq!(restarts.files(), Vec::<PathBuf>::new());
}

#[tokio::test]
async fn unwritable_directory_does_not_prevent_a_stop() {
    let restarts = Restarts::new();
    let state = restarts.directory.path().join("state");
    fs::write(&state, "not a directory").unwrap();
    let first = restarts.start(&span_metrics());
    assert_eq!(first.state("restore_failures"), 1);
    restarts.push(&first, "single-tenant", &["a"]);
    restarts.stop(first);
    assert_eq!(fs::read(&state).unwrap(), b"not a directory");
}
