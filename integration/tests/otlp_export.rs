//! A server with OpenTelemetry's own messages and grpcio receives exact metrics over OTLP.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use serde::Deserialize;
use serde_json::{Value, json};
use spanmill_integration::certificate_authority::CertificateAuthority;
use spanmill_integration::python::Server;
use spanmill_integration::remote_write_sink::RemoteWriteSink;
use spanmill_integration::spanmill::SINGLE_TENANT;
use spanmill_integration::traces::{Traces, post};
use spanmill_integration::{ClusterConfig, Network, Node, Spanmill, Target, eventually};

const CALLS: &str = "traces_spanmetrics_calls_total";
const DROPPED: &str = "spanmill_remote_write_samples_dropped_total";
const BOTH: &str = "overrides: {defaults: {metrics_generator: {generate_native_histograms: both}}}";

/// A running `receive_otlp_metrics.py`.
struct Destination {
    server: Server,
    address: String,
}

/// A line that it prints.
#[derive(Debug, Deserialize)]
struct DataPoint {
    headers: BTreeMap<String, String>,
    scopes: Value,
    name: String,
    kind: String,
    temporality: u8,
    labels: BTreeMap<String, String>,
    start: u64,
    time: u64,
    /// The value of a counter, or the count of a histogram.
    value: f64,
    point: Value,
}

impl Destination {
    async fn start(host: Ipv4Addr, flags: &[&str]) -> anyhow::Result<Self> {
        let host = host.to_string();
        let server = Server::start("receive_otlp_metrics.py", &[&[&*host], flags].concat())?;
        let port = eventually("the destination to listen", || async {
            let log = server.log();
            let port = |line| {
                serde_json::from_str::<Value>(line)
                    .ok()?
                    .get("port")?
                    .as_u64()
            };
            log.lines().find_map(port).with_context(|| log.clone())
        })
        .await?;
        let address = format!("{host}:{port}");
        Ok(Self { server, address })
    }

    /// Returns the settings of a destination with delta temporality.
    fn delta_config(&self) -> String {
        let url = format!("http://{}", self.address);
        config_with(json!({"url": url, "protocol": "otlp-grpc", "temporality": "delta"}))
    }

    /// Returns the data points of the calls, or of a type of histogram.
    fn points(&self, kind: &str) -> Vec<DataPoint> {
        let log = self.server.log();
        let all = log
            .lines()
            .filter_map(|line| serde_json::from_str(line).ok());
        all.filter(|it: &DataPoint| it.kind == kind && (kind != "sum" || it.name == CALLS))
            .collect()
    }

    /// Returns the sum of the increases of the only series. Checks that their intervals do not overlap.
    fn total(&self, kind: &str) -> anyhow::Result<f64> {
        let mut points = self.points(kind);
        points.sort_by_key(|it| it.time);
        let mut end = 0;
        for point in &points {
            ensure!(point.temporality == 1, "{point:?}");
            ensure!(end <= point.start && point.start < point.time, "{points:?}");
            end = point.time;
        }
        Ok(points.iter().map(|it| it.value).sum())
    }

    async fn wait_for_total(&self, want: f64) -> anyhow::Result<()> {
        eventually("the increases", || async {
            for kind in ["sum", "histogram", "exponential_histogram"] {
                let total = self.total(kind)?;
                ensure!(total == want, "{total} instead of {want} in the {kind}");
            }
            Ok(())
        })
        .await
    }
}

fn config_with(settings: Value) -> String {
    json!({"metrics_generator": {"storage": {"remote_write": [settings]}}}).to_string()
}

/// Pushes spans of 0.75 s.
async fn push(url: &str, name: &str, spans: u64, first_trace: u64) -> anyhow::Result<()> {
    let duration = Duration::from_millis(750);
    let traces = Traces::of_service("shop").spans(name, spans, duration, first_trace);
    post(url, &traces.request(), None).await?.accepted()?;
    Ok(())
}

#[tokio::test]
async fn totals_arrive_at_a_destination_that_throttles_and_accepts_only_small_messages()
-> anyhow::Result<()> {
    const NAMES: u64 = 20;
    let authority = CertificateAuthority::new()?;
    let identity = authority.issue("localhost")?;
    let tls = ["--tls", &identity.certificate, &identity.key];
    let flags = [&tls[..], &["--busy", "2", "--max-bytes", "4000"]].concat();
    let destination = Destination::start(Ipv4Addr::LOCALHOST, &flags).await?;
    let config = config_with(json!({
        "url": format!("https://{}", destination.address),
        "protocol": "otlp-grpc",
        "bearer_token": "token-of-the-test",
        "headers": {"X-Team": "shop"},
        "tls_config": {"ca_file": authority.certificate()},
        "queue_config": {"max_shards": 1},
    }));
    let spanmill = Spanmill::builder()
        .config(BOTH)
        .config(&config)
        .start()
        .await?;
    for name in 0..NAMES {
        push(
            &spanmill.otlp_http(),
            &format!("op-{name}"),
            3,
            1 + name * 3,
        )
        .await?;
    }
    let last = |kind| {
        let points = destination.points(kind).into_iter();
        let by_name = points.map(|it| (it.labels.get("span_name").cloned(), it));
        by_name.collect::<BTreeMap<_, _>>().into_values()
    };
    eventually("all series", || async {
        for kind in ["sum", "histogram", "exponential_histogram"] {
            let values: Vec<_> = last(kind).map(|it| it.value).collect();
            ensure!(values == [3.0; NAMES as usize], "{kind}: {values:?}");
        }
        Ok(())
    })
    .await?;
    for point in last("histogram") {
        ensure!(point.temporality == 2 && 0 < point.start && point.start < point.time);
        ensure!(point.headers["authorization"] == "Bearer token-of-the-test");
        ensure!(point.headers["x-team"] == "shop");
        // Destinations make labels of the scope, so it is the same in every release.
        ensure!(point.scopes == json!([["spanmill", "0.1.0"]]));
        let point = point.point;
        let bucket = (
            point["explicitBounds"][9].clone(),
            &point["bucketCounts"][9],
        );
        ensure!(bucket == (json!(1.024), &json!("3")), "{point}");
        ensure!(point["sum"] == 2.25, "{point}");
    }
    for DataPoint { point, .. } in last("exponential_histogram") {
        // 0.75 is above 2^(-4/8) and below 2^(-3/8).
        let buckets = json!({"offset": -4, "bucketCounts": ["3"]});
        ensure!(
            point["scale"] == 3 && point["positive"] == buckets,
            "{point}"
        );
    }
    let histograms = destination.points("histogram");
    let exemplars = histograms.iter().map(|it| &it.point["exemplars"][0]);
    let exemplars = exemplars.filter(|it| it["asDouble"] == 0.75 && it["traceId"].is_string());
    ensure!(exemplars.count() >= NAMES as usize);

    let metrics = spanmill.metrics().await?;
    ensure!(metrics.sum(DROPPED, &[]) == 0.0, "{}", spanmill.log());
    ensure!(spanmill.log().contains("RESOURCE_EXHAUSTED: slow down"));
    spanmill.finish(&[(SINGLE_TENANT, 3 * NAMES)]).await
}

#[tokio::test]
async fn zero_bucket_has_the_same_bound_as_in_remote_write() -> anyhow::Result<()> {
    const BOUND: f64 = 2.938_735_877_055_719e-39;
    let destination = Destination::start(Ipv4Addr::LOCALHOST, &[]).await?;
    let sink = RemoteWriteSink::start().await?;
    let config = json!({"metrics_generator": {"storage": {"remote_write": [
        {"url": format!("http://{}", destination.address), "protocol": "otlp-grpc"},
        {"url": sink.url()},
    ]}}});
    let builder = Spanmill::builder().config(BOTH);
    let spanmill = builder.config(&config.to_string()).start().await?;
    let traces = Traces::of_service("shop").spans("op", 1, Duration::ZERO, 1);
    post(&spanmill.otlp_http(), &traces.request(), None)
        .await?
        .accepted()?;
    eventually("the span in both zero buckets", || async {
        let point = destination.points("exponential_histogram").pop();
        let point = point.context("no data point")?.point;
        // serde_json may read the last digit differently.
        let ratio = point["zeroThreshold"].as_f64().unwrap_or_default() / BOUND;
        ensure!(
            point["zeroCount"] == "1" && (ratio - 1.0).abs() < 1e-12,
            "{point}"
        );
        let received = sink.received();
        let mut series = received
            .tenants()
            .flat_map(|tenant| received.all_series(tenant));
        let (_, last) = series
            .find_map(|series| series.histograms.last())
            .context("no sample")?;
        ensure!(
            last.zero_count == 1.0 && last.zero_threshold == BOUND,
            "{last:?}"
        );
        Ok(())
    })
    .await?;
    spanmill.finish(&[(SINGLE_TENANT, 1)]).await
}

#[tokio::test]
async fn increases_add_up_across_a_planned_restart_and_a_crash() -> anyhow::Result<()> {
    let destination = Destination::start(Ipv4Addr::LOCALHOST, &[]).await?;
    let builder = Spanmill::builder().config(BOTH);
    let spanmill = builder.config(&destination.delta_config()).start().await?;
    push(&spanmill.otlp_http(), "op", 5, 100).await?;
    destination.wait_for_total(5.0).await?;
    push(&spanmill.otlp_http(), "op", 7, 200).await?;

    let (spanmill, _) = spanmill.restart().await?;
    push(&spanmill.otlp_http(), "op", 11, 300).await?;
    destination.wait_for_total(23.0).await?;
    ensure!(spanmill.metrics().await?.sum(DROPPED, &[]) == 0.0);
    // Otherwise the request in flight would be sent again.
    eventually("the response", || async {
        let metrics = spanmill.metrics().await?;
        ensure!(metrics.sum("spanmill_remote_write_samples_pending", &[]) == 0.0);
        Ok(())
    })
    .await?;

    let spanmill = spanmill.kill().await?.start().await?;
    push(&spanmill.otlp_http(), "op", 13, 400).await?;
    destination.wait_for_total(36.0).await?;
    spanmill.finish_counted(&[(SINGLE_TENANT, 13)]).await
}

/// The first home still has its baselines when the tenant returns.
#[test]
fn increases_add_up_across_planned_moves_and_restarts_in_a_cluster() -> anyhow::Result<()> {
    Network::run(async |mut network| {
        let [d1, g1, g2] = network.add_hosts(["d1", "g1", "g2"])?;
        let destination = Destination::start(network.own_address(), &[]).await?;
        let config = ClusterConfig::seeded_by(&[&d1, &g1])
            .with(BOTH)?
            .with("overrides: {defaults: {metrics_generator: {processors: [span-metrics]}}}")?
            .with(&destination.delta_config())?
            .with("overrides: {defaults: {metrics_generator: {home_generator: g2}}}")?;
        let mut g1 = Node::start(g1, Target::Generator, &config).await?;
        let mut d1 = Node::start(d1, Target::Distributor, &config).await?;
        d1.wait_for_generators(1).await?;
        push(&d1.otlp_http(), "op", 5, 100).await?;
        destination.wait_for_total(5.0).await?;

        let mut g2 = Node::start(g2, Target::Generator, &config).await?;
        eventually("the first collection after the move", || async {
            ensure!(
                g2.metrics()
                    .await?
                    .sum("spanmill_remote_write_samples_sent_total", &[])
                    > 0.0
            );
            Ok(())
        })
        .await?;
        push(&d1.otlp_http(), "op", 7, 200).await?;
        destination.wait_for_total(12.0).await?;
        ensure!(g2.metrics().await?.sum(DROPPED, &[]) == 0.0);

        // These spans are usually in no sample yet when the tenant moves.
        push(&d1.otlp_http(), "op", 11, 300).await?;
        g2.stop().await?;
        push(&d1.otlp_http(), "op", 13, 400).await?;
        destination.wait_for_total(36.0).await?;
        ensure!(g1.metrics().await?.sum(DROPPED, &[]) == 0.0);

        // Without a successor, the baselines are in the saved state.
        g1.restart().await?;
        d1.wait_for_generators(1).await?;
        let url = d1.otlp_http();
        eventually("a push", || push(&url, "op", 17, 500)).await?;
        destination.wait_for_total(53.0).await?;
        ensure!(g1.metrics().await?.sum(DROPPED, &[]) == 0.0);
        d1.stop().await?;
        g1.stop().await.map(drop)
    })
}

#[tokio::test]
async fn no_dimension_gets_the_attribute_of_the_tenant() -> anyhow::Result<()> {
    let destination = Destination::start(Ipv4Addr::LOCALHOST, &[]).await?;
    let config = config_with(json!({
        "url": format!("http://{}", destination.address),
        "protocol": "otlp-grpc",
        "otlp_names": {"attributes": {"tenant": "org.id", "team": "org_id"}},
    }));
    let mappings =
        ["org_id", "team"].map(|it| json!({"name": it, "source_labels": ["service.name"]}));
    let overrides = json!({"overrides": {"defaults": {"metrics_generator": {
        "registry": {"inject_tenant_id_as": "tenant"},
        "processor": {"span_metrics": {"dimension_mappings": mappings, "span_name_label": "tenant"}},
    }}}});
    let spanmill = Spanmill::builder()
        .config(&config)
        .config(&overrides.to_string())
        .start()
        .await?;
    push(&spanmill.otlp_http(), "pay", 3, 1).await?;
    let point = eventually("the calls", || async {
        destination.points("sum").pop().context("none")
    })
    .await?;
    for (key, want) in [
        ("org.id", Some(SINGLE_TENANT)),
        ("org_id", None),
        ("exported_org_id", Some("shop")),
        ("exported_exported_org_id", Some("shop")),
        ("exported_tenant", Some("pay")),
    ] {
        ensure!(
            point.labels.get(key).map(String::as_str) == want,
            "{key}: {point:?}"
        );
    }
    spanmill.finish(&[(SINGLE_TENANT, 3)]).await
}
