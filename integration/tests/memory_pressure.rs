//! A process in a small cgroup that receives more than it can handle is not killed, and tenants
//! that send little lose no spans.

#![allow(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    reason = "a test fails by panicking"
)]

use std::io::Write as _;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use anyhow::ensure;
use flate2::Compression;
use flate2::write::GzEncoder;
use futures_util::future::try_join_all;
use prost::Message as _;
use proto::otlp::collector::ExportTraceServiceRequest;
use spanmill_integration::Spanmill;
use spanmill_integration::cgroup::Cgroup;
use spanmill_integration::http::client;
use spanmill_integration::quick::full_or;
use spanmill_integration::spangen::{Report, Spangen};
use spanmill_integration::traces::{Traces, post};

mod cgroups;

const MEMORY: u64 = 512 << 20;

/// A memory limit in bytes that series can fill in a short time.
const LITTLE_MEMORY: u64 = 128 << 20;

/// Rate limits that are never reached.
const CONFIG: &str = "
multitenancy_enabled: true
overrides:
  defaults:
    ingestion: {rate_limit_bytes: 1000000000, burst_size_bytes: 1000000000}
    metrics_generator: {processors: [span-metrics], collection_interval: 15s}
";

/// A spanmill with a memory limit.
struct Confined {
    spanmill: Spanmill,
    /// `None` if this user may not create cgroups. Then spanmill gets the limit as a setting only.
    cgroup: Option<Cgroup>,
    bytes: u64,
}

impl Confined {
    async fn start(bytes: u64) -> anyhow::Result<Self> {
        let builder = Spanmill::builder().config(CONFIG);
        let cgroup = Cgroup::new(bytes, None);
        let spanmill = match &cgroup {
            Ok(cgroup) => cgroup.within(builder.start()).await?,
            Err(_) => {
                let limit = format!("memory_limit: {}", bytes / 10 * 9);
                builder.config(&limit).start().await?
            }
        };
        let limit = spanmill
            .metrics()
            .await?
            .sum("spanmill_memory_limit_bytes", &[]);
        ensure!(limit == (bytes / 10 * 9) as f64, "limit is {limit}");
        Ok(Self {
            spanmill,
            cgroup: cgroup.ok(),
            bytes,
        })
    }

    /// Checks that the process was not killed and never exceeded the limit.
    fn check(&self) -> anyhow::Result<()> {
        if let Some(cgroup) = &self.cgroup {
            ensure!(cgroup.killed()? == 0, "a process was killed");
        }
        let peak = self.spanmill.peak_resident_bytes()?;
        ensure!(peak < self.bytes, "{peak} bytes of memory");
        Ok(())
    }
}

/// Returns whether all rejected requests can be retried.
fn all_is_retryable(report: &Report) -> bool {
    let gave_up = |reason: &String| reason.starts_with("gave up: ");
    report.spans.unknown == 0 && report.reasons.keys().all(gave_up)
}

#[tokio::test]
async fn flood_of_series_is_limited_and_another_tenant_loses_no_span() -> anyhow::Result<()> {
    let confined = Confined::start(LITTLE_MEMORY).await?;
    let spanmill = &confined.spanmill;
    let endpoint = spanmill.otlp_grpc();
    let duration = full_or("--duration=20s", "--duration=8s");
    let flood = Spangen::start(
        &endpoint,
        "flood",
        &[
            "--profile=reference",
            "--series=5000000",
            "--rate=max",
            "--in-flight=16",
            duration,
            "--retry-for=1s",
        ],
    )?;
    let quiet = Spangen::start(
        &endpoint,
        "quiet",
        &["--rate=200", duration, "--retry-for=0s", "--timeout=60s"],
    )?;
    let (flood, quiet) = tokio::try_join!(flood.report(), quiet.report())?;

    confined.check()?;
    let is_whole = quiet.spans.accepted == quiet.spans.sent && quiet.retries == 0;
    ensure!(is_whole, "{quiet:?}\n{}", spanmill.log());
    ensure!(
        flood.spans.accepted > 0 && all_is_retryable(&flood),
        "{flood:?}"
    );
    let metrics = spanmill.metrics().await?;
    let rejected = metrics.sum(
        "spanmill_distributor_pushes_total",
        &[("result", "overloaded")],
    );
    ensure!(rejected > 0.0, "nothing was rejected: {flood:?}");
    let calls = [
        ("quiet", quiet.spans.accepted),
        ("flood", flood.spans.accepted),
    ];
    // Reading the series of the noisy tenant would take longer than the rest of the test.
    spanmill.check_scraped(&calls[..1]).await?;
    confined.spanmill.finish_counted(&calls).await
}

#[tokio::test]
async fn requests_above_capacity_wait_or_can_be_retried() -> anyhow::Result<()> {
    let confined = Confined::start(MEMORY).await?;
    let endpoint = confined.spanmill.otlp_grpc();
    let arguments = [
        "--profile=reference",
        "--rate=max",
        "--connections=10",
        "--in-flight=40",
        "--duration=8s",
        "--timeout=60s",
    ];
    let start = |tenant| Spangen::start(&endpoint, tenant, &arguments);
    let (a, b) = (start("a")?, start("b")?);
    let (a, b) = tokio::try_join!(a.report(), b.report())?;
    confined.check()?;
    ensure!(all_is_retryable(&a) && all_is_retryable(&b), "{a:?} {b:?}");
    let calls = [("a", a.spans.accepted), ("b", b.spans.accepted)];
    ensure!(calls.iter().all(|(_, accepted)| *accepted > 0), "{calls:?}");
    confined.spanmill.finish(&calls).await
}

fn gzip(request: &ExportTraceServiceRequest) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
    encoder.write_all(&request.encode_to_vec()).unwrap();
    encoder.finish().unwrap()
}

mod full_suite {
    use super::*;

    /// See `docs/internals/threats.md`. The length at the end of a gzip file with several members is only that of
    /// the last one.
    #[tokio::test]
    async fn requests_with_a_false_length_stay_within_the_memory_limit() -> anyhow::Result<()> {
        const REQUESTS: u64 = 50;

        let spanmill = Spanmill::builder()
            .config(CONFIG)
            .config("memory_limit: 512MiB")
            .start()
            .await?;
        let url = spanmill.otlp_http();
        let one_span = |number| Traces::of_service("shop").spans("pay", 1, Duration::ZERO, number);
        // A resource of 19 MiB without spans.
        let long = gzip(&Traces::of_service(&"x".repeat(19 << 20)).request());
        ensure!(long.len() < 30_000, "{} bytes", long.len());
        let rejected = AtomicU64::new(0);
        let lie = async |number| {
            loop {
                // A new span each time, so that it is never too old.
                let body = [long.as_slice(), &gzip(&one_span(number).request())].concat();
                let request = client()
                    .post(&url)
                    .header("x-scope-orgid", "liar")
                    .header("content-type", "application/x-protobuf")
                    .header("content-encoding", "gzip")
                    .body(body);
                let response = request.send().await?;
                if response.status() == 200 {
                    return anyhow::Ok(());
                }
                ensure!(response.status() == 503, "{response:?}");
                rejected.fetch_add(1, Ordering::Relaxed);
                tokio::time::sleep(Duration::from_millis(50 + number)).await;
            }
        };
        let is_over = AtomicBool::new(false);
        let lies = async {
            let all = try_join_all((1..=REQUESTS).map(lie)).await;
            is_over.store(true, Ordering::Relaxed);
            all
        };
        let honest = async {
            let mut sent = 0;
            while !is_over.load(Ordering::Relaxed) {
                sent += 1;
                let response = post(&url, &one_span(sent).request(), Some("quiet")).await?;
                response.accepted()?;
            }
            anyhow::Ok(sent)
        };
        let (_, quiet) = tokio::try_join!(lies, honest)?;
        let peak = spanmill.peak_resident_bytes()?;
        ensure!(peak < 256 << 20, "{peak} bytes of memory");
        let rejected = rejected.into_inner();
        ensure!(rejected > 0, "nothing was rejected");
        spanmill
            .finish(&[("liar", REQUESTS), ("quiet", quiet)])
            .await
    }
}
