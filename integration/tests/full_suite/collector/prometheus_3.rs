//! Remote write 1.0, 2.0 and OTLP give Prometheus 3 the same series.

use std::time::Duration;

use anyhow::ensure;
use serde_json::json;
use spanmill_integration::{Prometheus, Spanmill, eventually};

use super::{spans, stored_series};

#[tokio::test]
async fn all_protocols_give_the_same_classic_and_native_histograms() -> anyhow::Result<()> {
    let start = || Box::pin(Prometheus::start_version_3(""));
    let (first, second, otlp) = tokio::try_join!(start(), start(), start())?;
    let config = json!({
        "metrics_generator": {"storage": {"remote_write": [
            {"url": first.url("/api/v1/write"), "protobuf_message": "prometheus.WriteRequest"},
            {"url": second.url("/api/v1/write"), "protobuf_message": "io.prometheus.write.v2.Request"},
            {"url": otlp.url("/api/v1/otlp/v1/metrics"), "protocol": "otlp-http"},
        ]}},
        "overrides": {"defaults": {"metrics_generator": {
            "processors": ["span-metrics", "service-graphs"],
            "compatibility": "tempo",
            "generate_native_histograms": "both",
            "processor": {"span_metrics": {"enable_target_info": true}, "service_graphs": {"wait": "1s"}},
        }}},
    });
    let spanmill = Spanmill::builder()
        .config(&config.to_string())
        .start()
        .await?;
    spans::send(
        &spanmill.otlp_http(),
        &spans::request("shop", Duration::ZERO)?,
    )
    .await?;
    spanmill.settled().await?;
    eventually("the same series", || async {
        let functions = ["histogram_sum(", "histogram_quantile(0.9, "];
        let wanted = stored_series::series(&first, &functions).await?;
        for prometheus in [&second, &otlp] {
            for counts in [
                "traces_spanmetrics_calls_total",
                "traces_spanmetrics_latency_count",
                "histogram_count(traces_spanmetrics_latency)",
            ] {
                ensure!(prometheus.value(&format!("sum({counts})"), None).await? == 16.0);
            }
            let found = stored_series::series(prometheus, &functions).await?;
            ensure!(
                found == wanted,
                "{:#?}",
                Vec::from_iter(found.symmetric_difference(&wanted))
            );
            ensure!(!stored_series::exemplars(prometheus).await?.is_empty());
        }
        Ok(())
    })
    .await?;
    let fallbacks = spanmill
        .metrics()
        .await?
        .sum("spanmill_remote_write_fallbacks_total", &[]);
    ensure!(fallbacks == 0.0, "remote write 2.0 was not accepted");
    spanmill.stop().await?;
    tokio::try_join!(first.stop(), second.stop(), otlp.stop())?;
    Ok(())
}
