//! A real Prometheus stores the exemplars of late and early spans. It would drop one that is not later
//! than the previous one of its series, and Prometheus 3 would respond to remote write 2.0 with 400.

use std::time::Duration;

use anyhow::ensure;
use spanmill_integration::traces::{Traces, post};
use spanmill_integration::{Prometheus, Spanmill, eventually};

const MINUTE: i64 = 60_000_000_000;

/// The durations of the spans of a push, in milliseconds. Each gives an exemplar.
const DURATIONS: [u64; 3] = [1, 10, 100];

#[tokio::test]
async fn exemplars_of_classic_histograms_are_in_order() -> anyhow::Result<()> {
    check("classic", "traces_spanmetrics_latency_bucket").await
}

#[tokio::test]
async fn exemplars_of_native_histograms_are_in_order() -> anyhow::Result<()> {
    check("native", "traces_spanmetrics_latency").await
}

async fn check(histograms: &str, metric: &str) -> anyhow::Result<()> {
    let prometheus = Prometheus::start("scrape_configs: []").await?;
    let config = format!(
        "
        metrics_generator:
          storage: {{remote_write: [{{url: '{}'}}]}}
          processor: {{span_metrics: {{max_exemplars_per_series: 3}}}}
        overrides: {{defaults: {{metrics_generator: {{generate_native_histograms: {histograms}}}}}}}
        ",
        prometheus.url("/api/v1/write")
    );
    let mut spanmill = Spanmill::builder().config(&config).start().await?;
    let mut sent = 0;
    for (name, minutes, restarts) in [
        ("in time", 0, false),
        ("late", -9, false),
        ("early", 9, false),
        ("in time after an early one", 0, false),
        ("late after a restart", -9, true),
    ] {
        if restarts {
            spanmill = spanmill.restart().await?.0;
        }
        send(&spanmill, sent + 1, minutes).await?;
        sent += DURATIONS.len() as u64;
        eventually(&format!("the exemplars of spans {name}"), || async {
            let stored = prometheus.query_exemplars(metric, (0.0, 4e9)).await?;
            ensure!(stored.len() as u64 == sent, "{stored:?}");
            Ok(())
        })
        .await?;
    }
    spanmill.finish_restarted(sent).await?;
    prometheus.stop().await
}

/// Sends spans that all end in the same nanosecond, some minutes from now.
async fn send(spanmill: &Spanmill, first_trace: u64, minutes: i64) -> anyhow::Result<()> {
    let count = DURATIONS.len() as u64;
    let traces = Traces::of_service("shop").spans("GET", count, Duration::ZERO, first_trace);
    let mut request = traces.request();
    let scopes = (request.resource_spans.iter_mut()).flat_map(|it| &mut it.scope_spans);
    for (span, milliseconds) in scopes.flat_map(|it| &mut it.spans).zip(DURATIONS) {
        let end = (span.end_time_unix_nano).saturating_add_signed(minutes * MINUTE);
        span.start_time_unix_nano = end - milliseconds * 1_000_000;
        span.end_time_unix_nano = end;
    }
    let response = post(&spanmill.otlp_http(), &request, None).await?;
    response.accepted().map(drop)
}
