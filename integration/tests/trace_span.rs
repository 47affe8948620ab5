//! `spanmillctl trace-span` explains spans correctly: for recorded requests, it gives the same
//! counts and series as a running spanmill.

#![allow(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    clippy::disallowed_methods,
    reason = "a test fails by panicking; spans must arrive now by the clock of the process"
)]

mod by_attribute;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::{Context as _, ensure};
use prost::Message as _;
use proto::otlp::collector::ExportTraceServiceRequest;
use serde_json::Value;
use spanmill_integration::binaries::binary;
use spanmill_integration::expected::Input;
use spanmill_integration::traces::post;
use spanmill_integration::{Exposition, Spanmill};

const CONFIG: &str = "
multitenancy_enabled: true
overrides:
  defaults:
    metrics_generator:
      processors: [span-metrics, service-graphs, host-info, requests]
      # What was recorded is not late by the time it takes to send it.
      ingestion_time_range_slack: 10m
      processor:
        service_graphs: {wait: 1s}
        span_metrics:
          dimensions: [http.method]
          filter_policies: [{exclude: {match_type: strict, attributes: [{key: kind, value: SPAN_KIND_PRODUCER}]}}]
";

const RECEIVED: &str = "spanmill_distributor_spans_received_total";
const REJECTED: &str = "spanmill_distributor_spans_refused_total";
const COUNTED: &str = "spanmill_generator_spans_counted_total";
const DISCARDED: &str = "spanmill_generator_spans_discarded_total";

/// Numbers of spans by component or processor, and outcome.
type Counts = BTreeMap<(String, String), u64>;

#[tokio::test]
async fn explanations_of_recorded_spans_match_counts_and_series() -> anyhow::Result<()> {
    let spanmill = Spanmill::builder().config(CONFIG).start().await?;
    let now = SystemTime::now().duration_since(UNIX_EPOCH)?;
    let mut tenants = Vec::new();
    let mut inputs = Input::Edge.requests(u64::try_from(now.as_nanos())?)?;
    inputs.extend(
        Input::Real
            .requests(u64::try_from(now.as_nanos())?)?
            .into_iter()
            .take(8),
    );
    for (number, request) in inputs.into_iter().enumerate() {
        // Spans in invalid protobuf cannot be encoded again here. The generator's tests cover them.
        let Ok(decoded) = ExportTraceServiceRequest::decode(&request[..]) else {
            continue;
        };
        let scopes = decoded
            .resource_spans
            .iter()
            .flat_map(|resource| &resource.scope_spans);
        if scopes.flat_map(|scope| &scope.spans).next().is_none() {
            continue;
        }
        let tenant = format!("tenant-{number}");
        post(&spanmill.otlp_http(), &decoded, Some(&tenant))
            .await?
            .accepted()?;
        let file = spanmill.directory().join(format!("{tenant}.pb"));
        std::fs::write(&file, decoded.encode_to_vec())?;
        tenants.push((tenant, file));
    }
    ensure!(tenants.len() > 40, "{} requests", tenants.len());
    spanmill.settled().await?;
    let metrics = spanmill.metrics().await?;
    for (tenant, file) in &tenants {
        let now = humantime::format_rfc3339(UNIX_EPOCH + now).to_string();
        let explanation = trace_span(&spanmill, file, tenant, &now).await?;
        let counts = explained_counts(&explanation);
        ensure!(
            counts == metric_counts(&metrics, tenant),
            "{tenant}: {counts:?} is explained, but {:?}",
            metric_counts(&metrics, tenant)
        );
        let generated = spanmill.generated(tenant).await?;
        let of_calls = [("tenant", &**tenant), ("processor", "span-metrics")];
        let (counted, calls) = (
            metrics.sum(COUNTED, &of_calls),
            generated.sum("traces_spanmetrics_calls_total", &[]),
        );
        ensure!(
            counted == calls,
            "{tenant}: {counted} counted, {calls} calls"
        );
        let series = explained_series(&explanation);
        let scraped = scraped_series(&generated);
        ensure!(
            series == scraped,
            "{tenant}: {series:?} are explained, but {scraped:?}"
        );
    }
    spanmill.stop().await.map(drop)
}

async fn trace_span(
    spanmill: &Spanmill,
    file: &Path,
    tenant: &str,
    now: &str,
) -> anyhow::Result<Value> {
    let output = tokio::process::Command::new(binary("spanmillctl")?)
        .args(["trace-span", "--config.file=spanmill.yaml", "--json"])
        .args(["--tenant", tenant, "--now", now])
        .arg(file)
        .current_dir(spanmill.directory())
        .output()
        .await?;
    ensure!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
    serde_json::from_slice(&output.stdout).context("no JSON")
}

fn text(value: &Value) -> String {
    value.as_str().unwrap().to_owned()
}

fn explained_counts(explanation: &Value) -> Counts {
    let mut counts = Counts::new();
    for span in explanation["spans"].as_array().unwrap() {
        if let Some(reason) = span["refused"]["reason"].as_str() {
            let by = match text(&span["refused"]["by"]).as_str() {
                "generator" => "all".to_owned(),
                other => other.to_owned(),
            };
            *counts.entry((by, reason.to_owned())).or_default() += 1;
        }
        for processor in span["processors"].as_array().unwrap() {
            let what = match &processor["verdict"] {
                Value::String(counted) => counted.clone(),
                discarded => text(&discarded["discarded"]),
            };
            *counts
                .entry((text(&processor["processor"]), what))
                .or_default() += 1;
        }
    }
    counts
}

fn metric_counts(metrics: &Exposition, tenant: &str) -> Counts {
    let of_tenant = [("tenant", tenant)];
    let mut counts = Counts::new();
    let mut add = |by: &str, what: &str, spans: f64| {
        if spans > 0.0 {
            counts.insert((by.to_owned(), what.to_owned()), spans as u64);
        }
    };
    for sample in metrics.select(COUNTED, &of_tenant) {
        add(&sample.labels["processor"], "counted", sample.value);
    }
    for sample in metrics.select(DISCARDED, &of_tenant) {
        add(
            &sample.labels["processor"],
            &sample.labels["reason"],
            sample.value,
        );
    }
    for sample in metrics.select(REJECTED, &of_tenant) {
        add("distributor", &sample.labels["reason"], sample.value);
    }
    assert!(metrics.sum(RECEIVED, &of_tenant) > 0.0, "{tenant}");
    counts
}

/// Returns series by name and labels; of a histogram only the count.
fn explained_series(explanation: &Value) -> BTreeSet<(String, BTreeMap<String, String>)> {
    let spans = explanation["spans"].as_array().unwrap().iter();
    let parts = spans.flat_map(|span| {
        let processors = span["processors"].as_array().unwrap().iter();
        processors.chain([span])
    });
    parts
        .flat_map(|part| part["series"].as_array().unwrap())
        .map(|series| {
            let suffix = if series["kind"] == "histogram" {
                "_count"
            } else {
                ""
            };
            let labels = series["labels"].as_object().unwrap().iter();
            let labels = labels.map(|(name, value)| (name.clone(), text(value)));
            (text(&series["metric"]) + suffix, labels.collect())
        })
        .collect()
}

fn scraped_series(generated: &Exposition) -> BTreeSet<(String, BTreeMap<String, String>)> {
    let samples = generated.samples.iter();
    samples
        .filter(|sample| {
            !["_bucket", "_sum", "_created"]
                .iter()
                .any(|end| sample.name.ends_with(end))
        })
        .map(|sample| (sample.name.clone(), sample.labels.clone()))
        .collect()
}

#[tokio::test]
async fn unusual_traces_give_the_right_series_or_name_the_setting() -> anyhow::Result<()> {
    const DIRECTORY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/testdata/unusual-traces");
    // The input, its configuration, and the parts of a line that the output must have.
    let cases: [(&str, &str, &[&str]); 13] = [
        (
            "two-consumers",
            "plain",
            &["client=\"orders\"", "server=\"mail\""],
        ),
        (
            "shared-span-id",
            "plain",
            &["client=\"gateway\"", "server=\"reviews\""],
        ),
        (
            "db-system-name",
            "plain",
            &["\"database\"", "server=\"cache.example\""],
        ),
        ("db-net-peer-name", "plain", &["server=\"db-2.example\""]),
        (
            "service-peer-name",
            "plain",
            &["client=\"web\"", "server=\"pay\""],
        ),
        (
            "server-server",
            "",
            &["client=\"ingress-nginx\"", "server=\"backend\""],
        ),
        ("server-server", "plain", &["pair_any_span_kind"]),
        (
            "link-not-used",
            "",
            &["client=\"orders\"", "server=\"billing\""],
        ),
        ("link-not-used", "plain", &["use_span_links", "with true"]),
        (
            "own-host-as-client",
            "own-host-as-client",
            &["client=\"user\""],
        ),
        (
            "target-info-empty-value",
            "target-info-empty-value",
            &["traces_target_info", "k8s_pod_name=\"p-1\""],
        ),
        ("sample-rate", "sample-rate", &["SampleRate", " 20, from"]),
        ("array-value", "array-value", &[r#"[\"a\",\"b\"]"#]),
    ];
    for (input, config, parts) in cases {
        let mut command = tokio::process::Command::new(binary("spanmillctl")?);
        command
            .current_dir(DIRECTORY)
            .args(["trace-span", &format!("{input}.json")]);
        command.args((!config.is_empty()).then(|| format!("--config.file={config}.yaml")));
        let output = String::from_utf8(command.output().await?.stdout)?;
        let has_line = output
            .lines()
            .any(|line| parts.iter().all(|part| line.contains(part)));
        ensure!(has_line, "{input}: no line has {parts:?}:\n{output}");
    }
    Ok(())
}
