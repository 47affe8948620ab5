//! Remote write into a real Cortex, judged by its queries for each tenant.

#![allow(clippy::indexing_slicing, reason = "a test fails by panicking")]

use std::time::Duration;

use anyhow::ensure;
use serde_json::{Value, json};
use spanmill_integration::cortex::Cortex;
use spanmill_integration::traces::{Traces, post};
use spanmill_integration::{Spanmill, eventually};

const V1: &str = "prometheus.WriteRequest";
const V2: &str = "io.prometheus.write.v2.Request";
const CALLS: &str = "traces_spanmetrics_calls_total";
const NATIVE_COUNT: &str = "histogram_count(traces_spanmetrics_latency)";
const DROPPED: &str = "spanmill_remote_write_samples_dropped_total";
const PENDING: &str = "spanmill_remote_write_samples_pending";
const RETRIED: &str = "spanmill_remote_write_samples_retried_total";
const DISCARDED_BY_CORTEX: &str = "cortex_discarded_samples_total";

async fn start(cortex: &Cortex, mut destination: Value) -> anyhow::Result<Spanmill> {
    destination["url"] = json!(cortex.url("/api/v1/push"));
    destination["tenant_header"] = json!("X-Scope-OrgID");
    let config = json!({
        "multitenancy_enabled": true,
        "metrics_generator": {"storage": {"remote_write": [destination]}},
        "overrides": {"defaults": {"metrics_generator": {
            "collection_interval": "3s", "generate_native_histograms": "both",
        }}},
    });
    Spanmill::builder()
        .config(&config.to_string())
        .start()
        .await
}

/// Sends `calls` spans for each of `names` span names, which start with `prefix`.
async fn push(
    spanmill: &Spanmill,
    tenant: &str,
    (prefix, names): (&str, u64),
    calls: u64,
) -> anyhow::Result<()> {
    let traces = (0..names).fold(Traces::of_service("shop"), |traces, number| {
        // Letters, because digits in span names count as ids.
        let letters = [number / 20, number % 20].map(|it| char::from(b'g' + it as u8));
        let name = format!("{prefix} {}", String::from_iter(letters));
        traces.spans(&name, calls, Duration::from_millis(5), 1 + number * calls)
    });
    let response = post(&spanmill.otlp_http(), &traces.request(), Some(tenant)).await?;
    response.accepted().map(drop)
}

async fn stored(cortex: &Cortex, tenant: &str, expression: &str, want: u64) -> anyhow::Result<()> {
    eventually(&format!("{want} in {expression} of {tenant}"), || async {
        let sum = cortex.sum(tenant, expression).await?;
        ensure!(sum == want as f64, "{sum}");
        Ok(())
    })
    .await
}

async fn exceeds(
    spanmill: &Spanmill,
    name: &str,
    labels: &[(&str, &str)],
    value: f64,
) -> anyhow::Result<()> {
    eventually(&format!("{name} {labels:?} above {value}"), || async {
        let sum = spanmill.metrics().await?.sum(name, labels);
        ensure!(sum > value, "{sum}");
        Ok(())
    })
    .await
}

async fn nothing_is_dropped(spanmill: &Spanmill) -> anyhow::Result<()> {
    let dropped = spanmill.metrics().await?.sum(DROPPED, &[]);
    ensure!(dropped == 0.0, "{dropped} samples are dropped");
    Ok(())
}

/// Cortex restarts, then spanmill, then spanmill while Cortex is down.
async fn fifty_tenants_through_restarts(version: &str) -> anyhow::Result<()> {
    let flags = [
        "-blocks-storage.tsdb.enable-native-histograms",
        "-ingester.max-exemplars=1000",
    ];
    let mut cortex = Cortex::start(&json!({}), &flags).await?;
    let mut spanmill = start(&cortex, json!({"protobuf_message": version})).await?;
    // Each tenant has another number of calls, so that mixed-up tenants show.
    let tenants = Vec::from_iter((1..=50).map(|calls| (format!("tenant-{calls}"), calls)));
    let steps = [(false, false), (true, false), (false, true), (true, true)];
    for (round, (stops_cortex, restarts_spanmill)) in (1..).zip(steps) {
        let retried = spanmill.metrics().await?.sum(RETRIED, &[]);
        if stops_cortex {
            cortex.take_down().await?;
        }
        for (tenant, calls) in &tenants {
            push(&spanmill, tenant, ("GET", 2), *calls).await?;
        }
        if stops_cortex {
            exceeds(&spanmill, RETRIED, &[], retried).await?;
        }
        if restarts_spanmill {
            nothing_is_dropped(&spanmill).await?;
            spanmill = spanmill.restart().await?.0;
        }
        if stops_cortex {
            cortex.bring_up().await?;
        }
        for (tenant, calls) in &tenants {
            stored(&cortex, tenant, CALLS, 2 * round * calls).await?;
        }
    }
    let from_zero = format!("{CALLS} - min_over_time({CALLS}[1h])");
    for (tenant, calls) in &tenants {
        for expression in ["traces_spanmetrics_latency_count", NATIVE_COUNT, &from_zero] {
            stored(&cortex, tenant, expression, 8 * calls).await?;
        }
        stored(&cortex, tenant, &format!("resets({CALLS}[1h])"), 0).await?;
    }
    nothing_is_dropped(&spanmill).await?;
    spanmill.finish_restarted(8 * (1..=50).sum::<u64>()).await?;
    cortex.take_down().await
}

#[tokio::test]
async fn fifty_tenants_stay_exact_through_restarts_in_version_1() -> anyhow::Result<()> {
    fifty_tenants_through_restarts(V1).await
}

#[tokio::test]
async fn fifty_tenants_stay_exact_through_restarts_in_version_2() -> anyhow::Result<()> {
    fifty_tenants_through_restarts(V2).await
}

/// The backlog of `large` exceeds the 4 MiB that an ingester takes, and that of `limited` exceeds its burst.
#[tokio::test]
async fn backlogs_above_its_limits_arrive() -> anyhow::Result<()> {
    for version in [V1, V2] {
        let limits = json!({"limited": {"ingestion_rate": 1000, "ingestion_burst_size": 600}});
        let mut cortex = Cortex::start(&limits, &[]).await?;
        let spanmill = start(&cortex, json!({"protobuf_message": version})).await?;
        let statement = "select column ".repeat(70);
        let tenants = [
            ("large", (statement.as_str(), 60), 5_000.0),
            ("limited", ("GET", 10), 800.0),
        ];
        cortex.take_down().await?;
        for (tenant, names, _) in tenants {
            push(&spanmill, tenant, names, 1).await?;
        }
        for (tenant, names, backlog) in tenants {
            exceeds(&spanmill, PENDING, &[("tenant", tenant)], backlog).await?;
            push(&spanmill, tenant, names, 2).await?;
        }
        cortex.bring_up().await?;
        for (tenant, (_, names), _) in tenants {
            let from_zero = format!("{CALLS} - min_over_time({CALLS}[1h])");
            stored(&cortex, tenant, &from_zero, 3 * names).await?;
        }
        ensure!(
            cortex.log().contains("larger than max"),
            "no request was too large"
        );
        ensure!(
            cortex
                .own_metric(DISCARDED_BY_CORTEX, "rate_limited")
                .await?
                > 0.0
        );
        nothing_is_dropped(&spanmill).await?;
        spanmill.finish(&[("large", 180), ("limited", 30)]).await?;
        cortex.take_down().await?;
    }
    Ok(())
}

/// The distributor of Cortex rejects long labels, and its ingester rejects series above the limit.
#[tokio::test]
async fn reported_losses_bound_what_it_has_discarded() -> anyhow::Result<()> {
    for version in [V1, V2] {
        let limits = json!({"long": {"max_label_value_length": 100}, "full": {"max_series_per_metric": 300}});
        let flags = ["-blocks-storage.tsdb.enable-native-histograms"];
        let mut cortex = Cortex::start(&limits, &flags).await?;
        let spanmill = start(&cortex, json!({"protobuf_message": version})).await?;
        for tenant in ["long", "full"] {
            push(&spanmill, tenant, ("GET", 30), 1).await?;
        }
        push(&spanmill, "long", (&"too old ".repeat(20), 1), 1).await?;
        for tenant in ["long", "full"] {
            stored(&cortex, tenant, CALLS, 30).await?;
            exceeds(&spanmill, DROPPED, &[("tenant", tenant)], 0.0).await?;
            let metrics = spanmill.metrics().await?;
            let user = format!("user=\"{tenant}\"");
            let discarded = cortex.own_metric(DISCARDED_BY_CORTEX, &user).await?;
            let dropped = |reason| metrics.sum(DROPPED, &[("tenant", tenant), ("reason", reason)]);
            let (certain, at_most) = (dropped("bad_request"), dropped("partly_refused"));
            ensure!(certain + at_most == metrics.sum(DROPPED, &[("tenant", tenant)]));
            // Cortex counts an invalid series once, also if it has a zero before its first value.
            ensure!(
                certain <= discarded + 20.0,
                "{version}, {tenant}: {certain} of {discarded}"
            );
            // Both counts grow with each collection, so a count that is too low must not get time to catch up.
            eventually("a count of all discarded samples", || async {
                let discarded = cortex.own_metric(DISCARDED_BY_CORTEX, &user).await?;
                let metrics = spanmill.metrics().await?;
                let dropped = metrics.sum(DROPPED, &[("tenant", tenant)]);
                ensure!(
                    dropped >= discarded,
                    "{version}, {tenant}: {dropped} of {discarded}"
                );
                Ok(())
            })
            .await?;
        }
        let repeated = cortex
            .own_metric(DISCARDED_BY_CORTEX, "out-of-order")
            .await?;
        ensure!(
            repeated == 0.0,
            "{version}: {repeated} samples were sent again"
        );
        spanmill.finish(&[("long", 31), ("full", 30)]).await?;
        cortex.take_down().await?;
    }
    Ok(())
}

/// The manual warns of both defaults.
#[tokio::test]
async fn it_counts_metadata_and_silently_discards_native_histograms() -> anyhow::Result<()> {
    let mut cortex = Cortex::start(&json!({}), &[]).await?;
    for (tenant, sends) in [("with", true), ("without", false)] {
        let destination = json!({"protobuf_message": V2, "metadata_config": {"send": sends}});
        let spanmill = start(&cortex, destination).await?;
        push(&spanmill, tenant, ("GET", 3), 1).await?;
        stored(&cortex, tenant, CALLS, 3).await?;
        let user = format!("user=\"{tenant}\"");
        let metadata = cortex
            .own_metric("cortex_distributor_metadata_in_total", &user)
            .await?;
        ensure!((metadata > 0.0) == sends, "{tenant}: {metadata}");
        ensure!(cortex.sum(tenant, NATIVE_COUNT).await? == 0.0);
        nothing_is_dropped(&spanmill).await?;
        spanmill.finish(&[(tenant, 3)]).await?;
    }
    cortex.take_down().await
}
