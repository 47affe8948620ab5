//! A single process restarts on the saved series of each release, and the release on those of this version. The first
//! two releases have other default buckets for edges.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use proto::otlp::collector::ExportTraceServiceRequest;
use spanmill_integration::binaries::binary;
use spanmill_integration::traces::{SpanKind, Traces, post};
use spanmill_integration::{Prometheus, Spanmill, eventually};

use super::{FIRST_0_1_0, Release, SECOND_0_1_0, THIRD_0_1_0, V0_2_0, V0_3_0, V0_4_0};

/// The number of servers, each with an edge.
const SERVERS: u64 = 40;
/// The number of series of such an edge with the buckets of the first two releases.
const SERIES_OF_AN_EDGE: u64 = 24;
/// The number of calls to each server that each of the three processes gets.
const CALLS: u64 = 5;

const EDGE: &str = "traces_service_graph_request";

#[tokio::test]
async fn edges_of_64d62cf7_continue_and_return() -> anyhow::Result<()> {
    upgrade_and_go_back(FIRST_0_1_0, 0).await
}

#[tokio::test]
async fn edges_of_88b52431_continue_and_return() -> anyhow::Result<()> {
    upgrade_and_go_back(SECOND_0_1_0, 0).await
}

#[tokio::test]
async fn edges_of_ce549916_continue_and_return() -> anyhow::Result<()> {
    upgrade_and_go_back(THIRD_0_1_0, 0).await
}

#[tokio::test]
async fn edges_of_a379b0d2_continue_and_return() -> anyhow::Result<()> {
    upgrade_and_go_back(V0_2_0, 0).await
}

#[tokio::test]
async fn edges_of_c51a6e06_continue_and_return() -> anyhow::Result<()> {
    upgrade_and_go_back(V0_3_0, 0).await
}

#[tokio::test]
async fn edges_of_e949c565_continue_and_return() -> anyhow::Result<()> {
    upgrade_and_go_back(V0_4_0, 0).await
}

#[tokio::test]
async fn edges_keep_their_buckets_if_more_would_exceed_the_limit() -> anyhow::Result<()> {
    // One service can take 90 % of the limit.
    upgrade_and_go_back(SECOND_0_1_0, SERVERS * SERIES_OF_AN_EDGE * 10 / 9 + 1).await
}

/// Creates a request with both spans of one call of 4 ms to each server.
fn request(number: u64) -> ExportTraceServiceRequest {
    let mut request = ExportTraceServiceRequest::default();
    for server in 0..SERVERS {
        let [mut calling, mut called] = ["shop", &format!("orders-{server}")].map(|service| {
            let traces = Traces::of_service(service);
            let trace = number * SERVERS + server;
            let traces = traces.spans("get", 1, Duration::from_millis(4), trace);
            traces.request().resource_spans.remove(0)
        });
        calling.scope_spans[0].spans[0].kind = SpanKind::Client.into();
        let span = &mut called.scope_spans[0].spans[0];
        span.parent_span_id = span.span_id.clone();
        span.span_id.reverse();
        request.resource_spans.extend([calling, called]);
    }
    request
}

async fn upgrade_and_go_back(release: Release, limit: u64) -> anyhow::Result<()> {
    let previous = release.program()?;
    let prometheus = Prometheus::start("scrape_configs: []").await?;
    let mut spanmill = Spanmill::builder()
        .program(&previous)
        .config(&format!(
            "metrics_generator: {{storage: {{remote_write: [{{url: '{}'}}]}}}}\n\
             overrides: {{defaults: {{metrics_generator: {{processors: [service-graphs], \
             max_active_series: {limit}}}}}}}",
            prometheus.url("/api/v1/write")
        ))
        .start()
        .await?;
    let mut requests = 0;
    for next in [Some(binary("spanmill")?), Some(previous), None] {
        for _ in 0..CALLS {
            requests += 1;
            let response = post(&spanmill.otlp_http(), &request(requests), None).await?;
            response.accepted()?;
            eventually("the calls in Prometheus", || async {
                let calls = format!("sum({EDGE}_client_seconds_count)");
                let calls = prometheus.value(&calls, None).await?;
                ensure!(calls == (requests * SERVERS) as f64, "{calls} calls");
                Ok(())
            })
            .await?;
        }
        let stopped = spanmill.stop_for_now().await?;
        let has_warned = stopped
            .log()
            .contains("keeps its previous histogram buckets");
        let is_postponed = limit > 0 && requests == 2 * CALLS;
        ensure!(has_warned == is_postponed, "{}", stopped.log());
        match next {
            Some(next) => spanmill = stopped.with_program(&next).start().await?,
            None => break,
        }
    }
    check(&prometheus, release, limit).await?;
    prometheus.stop().await
}

async fn check(prometheus: &Prometheus, release: Release, limit: u64) -> anyhow::Result<()> {
    let buckets = format!("{EDGE}_client_seconds_bucket");
    let first_common_bound = if release.has_fast_buckets {
        "0.005"
    } else {
        "0.1"
    };
    for counter in [
        format!("{EDGE}_total"),
        format!("{EDGE}_client_seconds_count"),
        format!("{buckets}{{le=\"{first_common_bound}\"}}"),
    ] {
        let complete = format!("count({counter} == {})", 3 * CALLS);
        let complete = prometheus.value(&complete, None).await?;
        let resets = format!("sum(resets({counter}[1h]))");
        let resets = prometheus.value(&resets, None).await?;
        ensure!(
            (complete, resets) == (SERVERS as f64, 0.0),
            "{counter}: {complete} complete series, {resets} resets"
        );
    }
    if release.has_fast_buckets {
        return Ok(());
    }
    let fast = format!("{buckets}{{le=\"0.005\"}}");
    ensure!(
        prometheus.query(&fast, None).await?.is_empty(),
        "{fast} has not ended"
    );
    let fast = prometheus.query(&format!("{fast}[1h]"), None).await?;
    if limit > 0 {
        ensure!(fast.is_empty(), "{fast:?}");
        return Ok(());
    }
    let samples = &fast.first().context("no new bucket")?.values;
    let ((start, _), (end, calls)) = (samples[0], samples[samples.len() - 1]);
    ensure!(calls == CALLS as f64, "{samples:?}");
    // Calls before the upgrade are only known to take up to 100 ms. No query may show more, or less than they took.
    let only_new = format!("{}ms", ((end - start) * 1e3) as u64);
    for (range, want) in [("1h", 0.004..=0.1), (only_new.as_str(), 0.004..=0.005)] {
        let p95 = format!("histogram_quantile(0.95, sum by (le) (rate({buckets}[{range}])))");
        let p95 = prometheus.value(&p95, Some(end)).await?;
        eprintln!("p95 over {range}: {p95} s");
        ensure!(want.contains(&p95), "p95 over {range}: {p95} s");
    }
    Ok(())
}
