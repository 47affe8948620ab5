//! During an outage of the destination, samples wait on disk. Afterwards all arrive, for the right
//! tenants.

use std::time::Duration;

use anyhow::ensure;
use spanmill_integration::remote_write_sink::SinkResponse;
use spanmill_integration::traces::{Traces, post};
use spanmill_integration::{RemoteWriteSink, Spanmill, eventually};

const CALLS: &str = "traces_spanmetrics_calls_total";
const TENANTS: [(&str, u64); 3] = [("acme", 5), ("globex", 7), ("initech", 11)];

async fn start(sink: &RemoteWriteSink) -> anyhow::Result<Spanmill> {
    Spanmill::builder()
        .config("multitenancy_enabled: true")
        .config(&format!(
            "metrics_generator: {{storage: {{remote_write: [{{url: '{}', name: sink}}]}}}}",
            sink.url()
        ))
        .start()
        .await
}

/// The service of each tenant has the name of the tenant.
async fn push(spanmill: &Spanmill) -> anyhow::Result<()> {
    for (tenant, spans) in TENANTS {
        let traces = Traces::of_service(tenant).spans("pay", spans, Duration::from_millis(3), 1);
        post(&spanmill.otlp_http(), &traces.request(), Some(tenant))
            .await?
            .accepted()?;
    }
    Ok(())
}

/// Waits until the calls of all tenants match the number of pushes. Checks that no tenant has
/// series of another.
async fn arrived(sink: &RemoteWriteSink, pushes: u64) -> anyhow::Result<()> {
    for (tenant, spans) in TENANTS {
        let wanted = (spans * pushes) as f64;
        sink.eventually(&format!("{wanted} calls of {tenant}"), |received| {
            let calls = received.sum(tenant, CALLS, &[]);
            ensure!(calls == wanted, "{calls} calls");
            Ok(())
        })
        .await?;
    }
    let received = sink.received();
    for tenant in received.tenants() {
        for series in received.all_series(tenant) {
            let service = series.labels.get("service").map(String::as_str);
            ensure!(service == Some(tenant), "{tenant} has {series:?}");
        }
    }
    Ok(())
}

/// Waits until `samples` samples could not be sent.
async fn retried(spanmill: &Spanmill) -> anyhow::Result<()> {
    eventually("a retry", || async {
        let metrics = spanmill.metrics().await?;
        let retried = metrics.sum("spanmill_remote_write_samples_retried_total", &[]);
        ensure!(retried > 0.0, "none yet");
        Ok(())
    })
    .await
}

#[tokio::test]
async fn destination_gets_everything_after_an_outage() -> anyhow::Result<()> {
    let sink = RemoteWriteSink::start().await?;
    sink.take_down();
    let spanmill = start(&sink).await?;
    push(&spanmill).await?;
    retried(&spanmill).await?;
    sink.bring_up().await?;
    push(&spanmill).await?;
    arrived(&sink, 2).await?;
    eventually("one log line about the recovery", || async {
        let log = spanmill.log();
        ensure!(
            log.matches("destination responds again").count() == 1,
            "{log}"
        );
        Ok(())
    })
    .await?;
    sink.check_protocol()?;
    let metrics = spanmill.metrics().await?;
    ensure!(metrics.sum("spanmill_remote_write_samples_dropped_total", &[]) == 0.0);
    spanmill
        .finish(&TENANTS.map(|(tenant, spans)| (tenant, spans * 2)))
        .await
}

#[tokio::test]
async fn overloaded_destination_gets_everything_by_retries() -> anyhow::Result<()> {
    let sink = RemoteWriteSink::start().await?;
    sink.respond_next([
        SinkResponse::status(503)?
            .retry_after("1")
            .body("overloaded"),
        SinkResponse::status(429)?,
        SinkResponse::status(500)?,
    ]);
    let spanmill = start(&sink).await?;
    push(&spanmill).await?;
    arrived(&sink, 1).await?;
    sink.check_protocol()?;
    let rejected = sink
        .received()
        .requests
        .iter()
        .filter(|r| r.status != 204)
        .count();
    ensure!(rejected == 3, "{rejected} requests rejected");
    spanmill.finish(&TENANTS).await
}

#[tokio::test]
async fn permanently_rejected_samples_are_counted_and_later_ones_arrive() -> anyhow::Result<()> {
    let sink = RemoteWriteSink::start().await?;
    sink.always_respond(Some(SinkResponse::status(400)?.body("out of order sample")));
    let spanmill = start(&sink).await?;
    push(&spanmill).await?;
    let dropped = "spanmill_remote_write_samples_dropped_total";
    let by_reason = [("endpoint", "sink"), ("reason", "out_of_order")];
    for (tenant, _) in TENANTS {
        eventually("dropped samples", || async {
            let metrics = spanmill.metrics().await?;
            let of_tenant = [by_reason.as_slice(), &[("tenant", tenant)]].concat();
            ensure!(metrics.sum(dropped, &of_tenant) > 0.0, "none of {tenant}");
            Ok(())
        })
        .await?;
    }
    sink.always_respond(None);
    arrived(&sink, 1).await?;
    sink.check_protocol()?;
    spanmill.finish(&TENANTS).await
}
