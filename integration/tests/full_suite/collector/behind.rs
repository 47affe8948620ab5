//! A Collector behind our clients accepts their requests, and they read its responses, with each
//! compression that they offer. It compresses a gRPC response like the request.

use std::time::Duration;

use anyhow::ensure;
use serde_json::json;
use spanmill_integration::collector::Collector;
use spanmill_integration::ports::Port;
use spanmill_integration::spangen::Spangen;
use spanmill_integration::spanmill::SINGLE_TENANT;
use spanmill_integration::traces::{Traces, post};
use spanmill_integration::{Spanmill, eventually};

/// Starts a Collector that also receives gRPC, and passes spans on to `counter`. Returns it with its
/// ports for gRPC and for scrapes.
async fn start(counter: &Spanmill) -> anyhow::Result<(Collector, [Port; 2])> {
    let (grpc, scrapes) = (Port::reserve()?, Port::reserve()?);
    let collector = Collector::start([json!({
        "receivers": {"otlp": {"protocols": {"grpc": {"endpoint": grpc.address()}}}},
        "exporters": {
            "otlp_grpc": {"endpoint": counter.otlp_grpc(), "tls": {"insecure": true}, "timeout": "60s"},
            "prometheus": {"endpoint": scrapes.address()},
        },
        "service": {"pipelines": {
            "traces": {"receivers": ["otlp"], "exporters": ["otlp_grpc"]},
            "metrics": {"receivers": ["otlp"], "exporters": ["prometheus"]},
        }},
    })])
    .await?;
    Ok((collector, [grpc, scrapes]))
}

#[tokio::test]
async fn spangen_reports_all_spans_as_accepted() -> anyhow::Result<()> {
    let counter = Spanmill::builder().start().await?;
    let (collector, [grpc, _scrapes]) = start(&counter).await?;
    let (grpc_url, http_url) = (format!("http://{}", grpc.address()), collector.otlp_http());
    let mut sent = 0;
    for (seed, url, options) in [
        (1, &grpc_url, "--protocol=grpc"),
        (2, &grpc_url, "--protocol=grpc --gzip"),
        (3, &http_url, "--protocol=http"),
        (4, &http_url, "--protocol=http --gzip"),
    ] {
        let line = format!("--profile=reference --spans=200 --timeout=60s --seed={seed} {options}");
        let arguments = Vec::from_iter(line.split(' '));
        let spangen = Spangen::start(url, SINGLE_TENANT, &arguments)?;
        let report = spangen.report().await?;
        let spans = report.spans;
        ensure!(
            spans.sent >= 200 && spans.accepted == spans.sent,
            "{options}: {report:?}"
        );
        sent += spans.sent;
    }
    let calls = [(SINGLE_TENANT, sent)];
    eventually("all calls", || counter.check_scraped(&calls)).await?;
    collector.stop().await?;
    counter.finish(&calls).await
}

/// Forwarders never compress, and the export of metrics always does.
#[tokio::test]
async fn forwarded_spans_and_exported_metrics_are_accepted_at_the_first_attempt()
-> anyhow::Result<()> {
    let counter = Spanmill::builder().start().await?;
    let (collector, [grpc, _scrapes]) = start(&counter).await?;
    let config = json!({
        "distributor": {"forwarders": [{
            "name": "collector",
            "required": true,
            "timeout": "60s",
            "otlpgrpc": {"endpoints": [grpc.address()], "tls": {"insecure": true}},
        }]},
        "metrics_generator": {"storage": {"remote_write": [
            {"name": "grpc", "protocol": "otlp-grpc", "url": format!("http://{}", grpc.address())},
            {"name": "http", "protocol": "otlp-http", "url": collector.otlp_http().replace("traces", "metrics")},
        ]}},
        "overrides": {"defaults": {"forwarders": ["collector"]}},
    });
    let spanmill = Spanmill::builder()
        .config(&config.to_string())
        .start()
        .await?;
    let traces = Traces::of_service("shop").spans("GET", 100, Duration::from_millis(5), 1);
    post(&spanmill.otlp_http(), &traces.request(), None)
        .await?
        .accepted()?;
    let calls = [(SINGLE_TENANT, 100)];
    eventually("all calls", || counter.check_scraped(&calls)).await?;
    let metrics = eventually("delivered samples", || async {
        let metrics = spanmill.metrics().await?;
        for endpoint in ["grpc", "http"] {
            let name = "spanmill_remote_write_samples_sent_total";
            ensure!(metrics.sum(name, &[("endpoint", endpoint)]) > 0.0);
        }
        Ok(metrics)
    })
    .await?;
    for outcome in ["dropped", "retried"] {
        let name = format!("spanmill_remote_write_samples_{outcome}_total");
        ensure!(metrics.sum(&name, &[]) == 0.0, "{}", spanmill.log());
    }
    spanmill.finish(&calls).await?;
    collector.stop().await?;
    counter.finish(&calls).await
}
