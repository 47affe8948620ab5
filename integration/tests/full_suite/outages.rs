//! Outages of a real application show in Prometheus exactly as the application counted them, and the
//! verdict names their origins.
//!
//! `python/outages` has the application and stages its outages, each for a tenant of its own. All
//! settings that decide what counts have their defaults.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, ensure};
use serde::Deserialize;
use serde_json::json;
use spanmill_integration::exposition::Labels;
use spanmill_integration::ports::Port;
use spanmill_integration::{Prometheus, Spanmill, eventually, java, python};
use tempfile::NamedTempFile;

/// `max_active_series` of the tenants that a scanner visits. Its URLs would take 7,600 series.
const LIMIT: u64 = 5_000;
const LIMITED: [&str; 2] = ["scanner", "errors-at-limit"];

const CALLS: &str = "traces_spanmetrics_calls_total";
const REQUESTS: &str = "traces_service_graph_request_total";
const FAILED: &str = "traces_service_graph_request_failed_total";

/// The default buckets of edges, in seconds.
const BOUNDS: [f64; 13] = [
    0.002, 0.005, 0.01, 0.025, 0.05, 0.1, 0.2, 0.4, 0.8, 1.6, 3.2, 6.4, 12.8,
];

/// The output of `stage_outages.py`.
#[derive(Deserialize)]
struct Truth {
    /// The address of the server without spans.
    partner: String,
    tenants: BTreeMap<String, Counted>,
}

/// The application's own counts during one stage.
#[derive(Deserialize)]
struct Counted {
    /// By client and server.
    edges: Vec<Count>,
    /// By service and span kind.
    spans: Vec<Count>,
    /// By server without spans: the 95th percentile in seconds, measured within the server and around
    /// the call. That of the client spans lies between them.
    p95: BTreeMap<String, (f64, f64)>,
}

#[derive(Deserialize)]
struct Count {
    key: (String, String),
    calls: u64,
    failed: u64,
}

/// Numbers of calls and of failed calls.
type Counts = BTreeMap<(String, String), (u64, u64)>;

/// The comparison of one tenant's series with the truth.
struct Comparison<'a> {
    prometheus: &'a Prometheus,
    tenant: &'a str,
    partner: &'a str,
    counted: &'a Counted,
    differences: Vec<String>,
}

#[tokio::test]
async fn prometheus_has_the_calls_and_failures_that_the_application_counted() -> anyhow::Result<()>
{
    let checkout = java::with_agent("Checkout.java")?;
    let prometheus = Prometheus::start("scrape_configs: []").await?;
    let overrides = NamedTempFile::new()?;
    let limit = json!({"metrics_generator": {"max_active_series": LIMIT}});
    let limits = BTreeMap::from(LIMITED.map(|tenant| (tenant, &limit)));
    std::fs::write(&overrides, json!({"overrides": limits}).to_string())?;
    let config = json!({
        "multitenancy_enabled": true,
        "metrics_generator": {
            "registry": {"inject_tenant_id_as": "tenant"},
            "storage": {"remote_write": [{"url": prometheus.url("/api/v1/write")}]},
        },
        "overrides": {
            "per_tenant_override_config": overrides.path(),
            "defaults": {"metrics_generator": {
                "processors": ["span-metrics", "service-graphs"],
                "collection_interval": "5s",
            }},
        },
    });
    let spanmill = Spanmill::builder().config(&config.to_string());
    let spanmill = spanmill.start().await?;

    let truth = run_shop(
        "stage_outages.py",
        &spanmill,
        "/metrics/generated",
        &checkout,
    )
    .await?;
    let truth: Truth = serde_json::from_str(&truth)?;
    // A span that still waits could add a wrong call after the comparison.
    spanmill.settled().await?;
    wait_for_new_samples(&prometheus).await?;

    let mut differences = Vec::new();
    for (tenant, counted) in &truth.tenants {
        let mut comparison = Comparison {
            prometheus: &prometheus,
            tenant,
            partner: &truth.partner,
            counted,
            differences: Vec::new(),
        };
        println!("{tenant}: {}", comparison.run().await?);
        let lines = comparison.differences.iter();
        differences.extend(lines.map(|line| format!("{tenant}: {line}")));
    }
    ensure!(differences.is_empty(), "\n{}", differences.join("\n"));

    let spans = truth.tenants.iter().map(|(tenant, counted)| {
        let spans = counted.spans.iter().map(|count| count.calls).sum();
        (tenant.as_str(), spans)
    });
    let spans = Vec::from_iter(spans);
    // A scrape lacks the series that the limit has evicted.
    let mut unlimited = spans.clone();
    unlimited.retain(|(tenant, _)| !LIMITED.contains(tenant));
    spanmill.check_scraped(&unlimited).await?;
    spanmill.finish_counted(&spans).await?;
    prometheus.stop().await
}

#[tokio::test]
async fn verdict_names_the_origin_of_each_fault() -> anyhow::Result<()> {
    let checkout = java::with_agent("Checkout.java")?;
    let config =
        "overrides: {defaults: {metrics_generator: {processors: [span-metrics, service-graphs]}}}";
    let spanmill = Spanmill::builder().config(config).start().await?;
    let verdicts = run_shop("name_origins.py", &spanmill, "/api/v1/problems", &checkout).await?;
    println!("{verdicts}");
    spanmill.stop().await.map(drop)
}

/// Runs a script that starts the application and reads `path` of the HTTP API. Returns its output.
async fn run_shop(
    script: &str,
    spanmill: &Spanmill,
    path: &str,
    checkout: &[String],
) -> anyhow::Result<String> {
    // Reserved, so that no other test takes the port of a service while it is down.
    let mut ports = BTreeMap::new();
    for service in ["checkout", "frontend", "inventory", "pricing"] {
        ports.insert(service, Port::reserve()?);
    }
    let numbers = ports.iter().map(|(service, port)| (service, port.number()));
    let numbers = serde_json::to_string(&numbers.collect::<BTreeMap<_, _>>())?;
    let arguments = [spanmill.otlp_http(), spanmill.api(path), numbers];
    let arguments: Vec<_> = arguments
        .iter()
        .chain(checkout)
        .map(String::as_str)
        .collect();
    python::run_long(&format!("outages/{script}"), &arguments).await
}

/// Waits until Prometheus has all of a collection that started after this call, for each tenant.
async fn wait_for_new_samples(prometheus: &Prometheus) -> anyhow::Result<()> {
    // Only the second collection from now shows that all series of the first have arrived.
    for _ in 0..2 {
        let now = prometheus.value("vector(time())", None).await?;
        let behind = format!("max by (tenant) (timestamp({CALLS})) <= {now}");
        eventually("a collection", async || {
            let behind = prometheus.query(&behind, None).await?;
            ensure!(behind.is_empty(), "{behind:?}");
            Ok(())
        })
        .await?;
    }
    Ok(())
}

impl Comparison<'_> {
    /// Compares all numbers, and returns the one that an alert on this outage would use.
    async fn run(&mut self) -> anyhow::Result<String> {
        let (edges, true_edges) = (self.edges().await?, counts(&self.counted.edges));
        let (spans, true_spans) = (self.spans().await?, counts(&self.counted.spans));
        self.compare("edge", &edges, &true_edges);
        self.compare("spans", &spans, &true_spans);
        let database = self.p95("database", "connection_type='database'").await?;
        let partner = format!("server='{}'", self.partner);
        let partner = self.p95("partner", &partner).await?;

        let to = |servers: &[&str]| {
            let is_wanted = |key: &(String, String)| servers.contains(&key.1.as_str());
            summary(&edges, &true_edges, is_wanted)
        };
        let all_edges = summary(&edges, &true_edges, |_| true);
        let all_spans = summary(&spans, &true_spans, |_| true);
        let all = format!("spans: {all_spans}; edges: {all_edges}");
        Ok(match self.tenant {
            "service-down" | "service-hangs" => to(&["inventory", "pricing"]),
            "external-api" => format!("{}; {partner}", to(&["partner"])),
            "healthy" | "slow-database" => format!("database: {database}"),
            tenant if LIMITED.contains(&tenant) => format!("{all}; {}", self.limit().await?),
            _ => all,
        })
    }

    /// Returns the edges, with the application's names for nodes of the right connection type.
    async fn edges(&self) -> anyhow::Result<Counts> {
        let mut counts = Counts::new();
        for metric in [REQUESTS, FAILED] {
            for (labels, value) in self.values(metric).await? {
                let label = |name| labels.get(name).map_or("", String::as_str);
                let server = match (label("client"), label("server"), label("connection_type")) {
                    (_, _, "database") => "database".to_owned(),
                    (_, server, "virtual_node") if server == self.partner => "partner".to_owned(),
                    ("user", server, "virtual_node") | (_, server, "") => server.to_owned(),
                    (_, server, other) => format!("{server} ({other})"),
                };
                let (calls, failed) = counts.entry((label("client").into(), server)).or_default();
                *(if metric == FAILED { failed } else { calls }) += value;
            }
        }
        Ok(counts)
    }

    async fn spans(&self) -> anyhow::Result<Counts> {
        let mut counts = Counts::new();
        for (labels, value) in self.values(CALLS).await? {
            let label = |name| labels.get(name).map_or("", String::as_str);
            let kind = label("span_kind").replace("SPAN_KIND_", "").to_lowercase();
            let (calls, failed) = counts.entry((label("service").into(), kind)).or_default();
            *calls += value;
            *failed += value * u64::from(label("status_code") == "STATUS_CODE_ERROR");
        }
        Ok(counts)
    }

    async fn values(&self, metric: &str) -> anyhow::Result<Vec<(Labels, u64)>> {
        // Includes series that have ended: the limit evicts those of the scanner once they are idle for two minutes.
        let query = format!("last_over_time({metric}{{tenant='{}'}}[1h])", self.tenant);
        let mut values = Vec::new();
        for series in self.prometheus.query(&query, None).await? {
            let (_, value) = *series.values.last().context("no value")?;
            values.push((series.labels, value as u64));
        }
        Ok(values)
    }

    fn compare(&mut self, what: &str, got: &Counts, want: &Counts) {
        for key in got.keys().chain(want.keys()).collect::<BTreeSet<_>>() {
            let (got, want) = (got.get(key), want.get(key));
            if got != want {
                let line = format!("{what} {key:?}: calls and failures are {got:?}, not {want:?}");
                self.differences.push(line);
            }
        }
    }

    /// Checks that `histogram_quantile` is in the bucket of the true percentile.
    async fn p95(&mut self, server: &str, matcher: &str) -> anyhow::Result<String> {
        let (within, around) = *self.counted.p95.get(server).context("no percentile")?;
        let lowest = BOUNDS.into_iter().rfind(|bound| *bound < within);
        let highest = BOUNDS.into_iter().find(|bound| *bound >= around);
        let buckets = lowest.unwrap_or(0.0)..=highest.unwrap_or(f64::INFINITY);
        let query = format!(
            "histogram_quantile(0.95, sum by (le) \
             (traces_service_graph_request_client_seconds_bucket{{tenant='{}', {matcher}}}))",
            self.tenant
        );
        let series = self.prometheus.query(&query, None).await?;
        let got = series.first().and_then(|series| series.values.last());
        let got = got.map_or(f64::NAN, |(_, seconds)| *seconds);
        let [shown, within, around] = [got, within, around].map(|seconds| seconds * 1e3);
        let line = format!("p95 {shown:.1} ms, truly {within:.1} to {around:.1} ms");
        // Overflow series may have no histogram.
        let has_no_histogram = got.is_nan() && LIMITED.contains(&self.tenant);
        if !buckets.contains(&got) && !has_no_histogram {
            self.differences.push(format!("{server}: {line}"));
        }
        Ok(line)
    }

    /// Checks that the limit is a cap, and that only the scanned service loses span names.
    async fn limit(&mut self) -> anyhow::Result<String> {
        let count = format!("count({{tenant='{}'}})", self.tenant);
        let series = self.prometheus.value(&count, None).await? as u64;
        let calls = self.values(CALLS).await?;
        let labels = calls.iter().map(|(labels, _)| labels);
        let overflow = labels.filter(|labels| labels.contains_key("metric_overflow"));
        let services = overflow.map(|labels| labels.get("service").map_or("", String::as_str));
        let services: BTreeSet<_> = services.collect();
        let line = format!("{series} series at a limit of {LIMIT}, overflow of {services:?}");
        if series > LIMIT || services != BTreeSet::from(["frontend"]) {
            self.differences.push(line.clone());
        }
        Ok(line)
    }
}

fn counts(counts: &[Count]) -> Counts {
    let entry = |count: &Count| (count.key.clone(), (count.calls, count.failed));
    counts.iter().map(entry).collect()
}

fn summary(got: &Counts, want: &Counts, is_wanted: impl Fn(&(String, String)) -> bool) -> String {
    let [got, want] = [got, want].map(|counts| {
        let wanted = counts.iter().filter(|(key, _)| is_wanted(key));
        wanted.fold((0, 0), |sum, (_, count)| (sum.0 + count.0, sum.1 + count.1))
    });
    format!(
        "{} of {} calls, {} of {} failures",
        got.0, want.0, got.1, want.1
    )
}
