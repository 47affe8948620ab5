//! Span metrics with the names, units and labels of the spanmetrics connector and of Grafana Agent.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::ensure;
use proto::otlp::collector::ExportTraceServiceRequest;
use proto::otlp::trace::span::Event;
use serde_json::Value;
use spanmill_integration::binaries::binary;
use spanmill_integration::spanmill::SINGLE_TENANT;
use spanmill_integration::traces::{Traces, post, text_attribute};
use spanmill_integration::{RemoteWriteSink, Spanmill};
use tokio::process::Command;

/// The latest values of series, by metric name and labels as `name=value name=value`.
type Series = BTreeMap<String, BTreeMap<String, f64>>;

/// Returns three server spans of 500 ms. The first has attributes and events.
fn request() -> ExportTraceServiceRequest {
    let traces = Traces::of_service("cart").spans("GET", 3, Duration::from_millis(500), 1);
    let mut request = traces.request();
    let exception = |kind| Event {
        name: "exception".to_owned(),
        attributes: vec![text_attribute("exception.type", kind)],
        ..Event::default()
    };
    for resource_spans in &mut request.resource_spans {
        if let Some(resource) = &mut resource_spans.resource {
            resource.attributes.extend([
                text_attribute("service.namespace", "shop"),
                text_attribute("service.instance.id", "cart-1"),
                text_attribute("region", "north"),
                text_attribute("process.pid", "7"),
            ]);
        }
        let spans = resource_spans.scope_spans.iter_mut();
        if let Some(span) = spans.flat_map(|scope| &mut scope.spans).next() {
            span.attributes = vec![
                text_attribute("region", "south"),
                text_attribute("code", "500"),
            ];
            span.events = ["Timeout", "Timeout", "Refused", "Timeout"]
                .map(exception)
                .into();
            span.events.extend(vec![Event::default(); 200]);
        }
    }
    request
}

/// Starts spanmill with these keys in `span_metrics`, and sends the spans.
async fn start(keys: &str) -> anyhow::Result<(Spanmill, RemoteWriteSink)> {
    let sink = RemoteWriteSink::start().await?;
    let config = format!(
        "metrics_generator: {{storage: {{remote_write: [{{url: '{}'}}]}}}}\n\
         overrides: {{defaults: {{metrics_generator: {{processors: [span-metrics], \
         processor: {{span_metrics: {{{keys}}}}}}}}}}}",
        sink.url()
    );
    let spanmill = Spanmill::builder().config(&config).start().await?;
    let response = post(&spanmill.otlp_http(), &request(), None).await?;
    response.accepted()?;
    Ok((spanmill, sink))
}

/// Stops spanmill, and returns the series that it has sent.
async fn finish(spanmill: Spanmill, sink: &RemoteWriteSink) -> anyhow::Result<Series> {
    spanmill.finish_counted(&[(SINGLE_TENANT, 3)]).await?;
    sink.check_protocol()?;
    let mut all = Series::new();
    for series in sink.received().all_series("") {
        let labels = series.labels.iter();
        let labels: Vec<_> = labels
            .map(|(name, value)| format!("{name}={value}"))
            .collect();
        let values = all.entry(series.name.clone()).or_default();
        values.extend(series.last().map(|value| (labels.join(" "), value)));
    }
    Ok(all)
}

async fn series(keys: &str) -> anyhow::Result<Series> {
    let (spanmill, sink) = start(keys).await?;
    finish(spanmill, &sink).await
}

fn values(series: &Series, name: &str) -> Vec<String> {
    let values = series.get(name).into_iter().flatten();
    values
        .map(|(labels, value)| format!("{labels} {value}"))
        .collect()
}

const KIND: &str = "span_kind=SPAN_KIND_SERVER";
const STATUS: &str = "status_code=STATUS_CODE_UNSET";

#[tokio::test]
async fn presets_give_the_names_labels_and_buckets_of_the_other_programs() -> anyhow::Result<()> {
    let connector =
        format!("instance=cart-1 job=shop/cart service_name=cart {KIND} span_name=GET {STATUS}");
    let agent = format!("operation=GET service_name=cart {KIND} {STATUS}");
    for (preset, namespace, duration, labels) in [
        (
            "spanmetrics-connector",
            "traces_span_metrics",
            "duration_milliseconds",
            connector,
        ),
        ("agent", "traces_spanmetrics", "latency", agent),
    ] {
        let series = series(&format!("metric_names: {preset}")).await?;
        let calls = format!("{namespace}_calls_total");
        let duration = format!("{namespace}_{duration}");
        assert_eq!(series.len(), 4, "{:?}", series.keys());
        assert_eq!(values(&series, &calls), [format!("{labels} 3")]);
        assert_eq!(
            values(&series, &format!("{duration}_sum")),
            [format!("{labels} 1500")]
        );
        let buckets = values(&series, &format!("{duration}_bucket"));
        assert_eq!(buckets.len(), 17);
        for (le, count) in [("le=2 ", " 0"), ("le=400 ", " 0"), ("le=800 ", " 3")] {
            let mut buckets = buckets.iter();
            let found = buckets.any(|bucket| bucket.contains(le) && bucket.ends_with(count));
            ensure!(found, "{preset} has no bucket {le}with{count}");
        }
    }
    Ok(())
}

#[tokio::test]
async fn each_metric_has_its_own_dimensions_with_their_defaults() -> anyhow::Result<()> {
    let series = series(
        "namespace: '', prefer_span_attributes: true, \
         exclude_dimensions: [service.name, span.name, span.kind, status.code, process.pid], \
         dimensions: [process.pid], calls_dimensions: [code], histogram_dimensions: [region], \
         dimension_defaults: {code: 200, exception.type: none}, \
         events: {enabled: true, dimensions: [exception.type]}",
    )
    .await?;
    assert_eq!(values(&series, "calls_total"), ["code=200 2", "code=500 1"]);
    assert_eq!(
        values(&series, "latency_count"),
        ["region=north 2", "region=south 1"]
    );
    // The span has 204 events, of which 128 count.
    assert_eq!(
        values(&series, "events_total"),
        [
            "exception_type=Refused 1",
            "exception_type=Timeout 3",
            "exception_type=none 124"
        ]
    );
    Ok(())
}

#[tokio::test]
async fn key_attributes_limit_the_labels_of_the_resource() -> anyhow::Result<()> {
    let series = series(
        "metric_names: spanmetrics-connector, enable_target_info: true, \
         resource_metrics_key_attributes: [service.name, region]",
    )
    .await?;
    assert_eq!(
        values(&series, "target_info"),
        ["job=shop/cart region=north 1"]
    );
    assert_eq!(
        values(&series, "traces_span_metrics_calls_total"),
        [format!(
            "job=shop/cart service_name=cart {KIND} span_name=GET {STATUS} 3"
        )]
    );
    Ok(())
}

#[tokio::test]
async fn exemplars_have_the_unit_of_the_histogram_and_can_be_switched_off() -> anyhow::Result<()> {
    for (limit, want) in [(1, &[500.0][..]), (0, &[])] {
        let keys = format!("histogram_unit: ms, max_exemplars_per_series: {limit}");
        let (spanmill, sink) = start(&keys).await?;
        finish(spanmill, &sink).await?;
        let received = sink.received();
        let exemplars = received.all_series("").flat_map(|series| &series.exemplars);
        let values: Vec<_> = exemplars.map(|exemplar| exemplar.value).collect();
        assert_eq!(values, want);
    }
    Ok(())
}

#[tokio::test]
async fn pages_and_red_read_renamed_metrics_in_milliseconds() -> anyhow::Result<()> {
    let (spanmill, sink) =
        start("metric_names: agent, calls_metric_name: n_total, duration_metric_name: t").await?;
    let service = reqwest::get(spanmill.api("/api/v1/service?name=cart")).await?;
    let service: Value = serde_json::from_str(&service.error_for_status()?.text().await?)?;
    assert_eq!(
        service["service"]["requests"]["mean_seconds"], 0.5,
        "{service}"
    );
    assert_eq!(service["endpoints"][0]["name"], "GET");
    let served = r#"service_name="cart", span_kind=~"SPAN_KIND_SERVER|SPAN_KIND_CONSUMER""#;
    let copied = service["queries"][2]["promql"].as_str().unwrap_or_default();
    assert_eq!(
        copied.lines().last().unwrap_or_default(),
        format!(
            "histogram_quantile(0.95, sum by (le) (rate(traces_spanmetrics_t_bucket{{{served}}}[1m]))) \
             / 1000"
        )
    );
    let mut red = Command::new(binary("spanmillctl")?);
    red.args(["red", "--interval", "1s", "--url", &spanmill.api("")]);
    let table = String::from_utf8(red.output().await?.stdout)?;
    // The median is the middle of the bucket from 400 to 800 ms.
    let row = table.lines().find(|line| line.contains("cart"));
    ensure!(row.is_some_and(|row| row.contains("600")), "{table}");
    finish(spanmill, &sink).await.map(drop)
}
