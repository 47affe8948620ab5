//! Differential test: the Collector and spanmill with the converted file get the same spans. Their
//! series in Prometheus may only differ in what the report names. The cases are in
//! `testdata/collector`.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, ensure};
use futures_util::{StreamExt as _, stream};
use regex::RegexSet;
use serde::Deserialize;
use serde_json::{Map, Value, json};
use spanmill_integration::binaries::binary;
use spanmill_integration::collector::Collector;
use spanmill_integration::ports::Port;
use spanmill_integration::{Prometheus, Spanmill, eventually};
use tokio::process::Command;
use tokio::time::sleep;

use super::{spans, stored_series};

/// Cases that run at a time. Each has four processes, which mostly wait.
const PARALLEL_CASES: usize = 8;

/// Prometheus keeps the dots of OTLP names and adds the units, so that both are compared.
const RECEIVING: &str = "otlp: {translation_strategy: NoUTF8EscapingWithSuffixes}";

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Case {
    /// The set of spans. Default: `shop`.
    spans: Option<String>,
    connectors: Map<String, Value>,
    /// The processors after the connectors, in the order of their names.
    processors: BTreeMap<String, Value>,
    /// Default: remote write. `PROMETHEUS` and `LISTENER` stand for addresses.
    exporters: Option<Map<String, Value>>,
    /// Replaces the pipeline of metrics, or adds others.
    pipelines: Map<String, Value>,
    compares_exemplars: bool,
    /// Parts of the report, each with regular expressions for the lines that only one side has.
    differences: BTreeMap<String, Vec<String>>,
}

#[tokio::test]
async fn span_metrics_differ_only_as_reported() -> anyhow::Result<()> {
    run(include_str!(
        "../../../testdata/collector/span_metrics.yaml"
    ))
    .await
}

#[tokio::test]
async fn service_graphs_differ_only_as_reported() -> anyhow::Result<()> {
    run(include_str!(
        "../../../testdata/collector/service_graphs.yaml"
    ))
    .await
}

#[tokio::test]
async fn exporters_differ_only_as_reported() -> anyhow::Result<()> {
    run(include_str!("../../../testdata/collector/exporters.yaml")).await
}

#[tokio::test]
async fn processors_differ_only_as_reported() -> anyhow::Result<()> {
    run(include_str!("../../../testdata/collector/processors.yaml")).await
}

async fn run(cases: &str) -> anyhow::Result<()> {
    let cases: BTreeMap<String, Case> = serde_saphyr::from_str(cases)?;
    let results = stream::iter(&cases).map(|(name, case)| async move {
        let error = Box::pin(case.run()).await.err()?;
        Some(format!("== {name}: {error:#}"))
    });
    let results: Vec<_> = results.buffer_unordered(PARALLEL_CASES).collect().await;
    let failures: Vec<_> = results.into_iter().flatten().collect();
    ensure!(failures.is_empty(), "{}", failures.join("\n"));
    Ok(())
}

impl Case {
    async fn run(&self) -> anyhow::Result<()> {
        let listener = Port::reserve()?;
        let address = listener.address().to_string();
        let is_scraped = self
            .exporters
            .as_ref()
            .is_some_and(|all| all.contains_key("prometheus"));
        let config = if is_scraped {
            scraping(&address, "/metrics", "[]")
        } else {
            RECEIVING.to_owned()
        };
        let theirs = Prometheus::start_version_3(&config).await?;
        let collector = Collector::start(self.config(&theirs.url(""), &address)?).await?;
        let (config, report) = convert(&collector).await?;
        for sentence in self.differences.keys() {
            ensure!(report.contains(sentence), "no {sentence:?} in\n{report}");
        }
        let (spanmill, ours) = if is_scraped {
            let spanmill = Spanmill::builder().config(&config).start().await?;
            let task = report
                .lines()
                .find_map(|line| line.split_once("metric_relabel_configs: "));
            let rules = task.map_or("[]", |(_, rules)| rules);
            let job = scraping(&spanmill.api_address(), "/metrics/generated", rules);
            (spanmill, Prometheus::start_version_3(&job).await?)
        } else {
            let ours = Prometheus::start_version_3(RECEIVING).await?;
            let config = config.replace(&theirs.url(""), &ours.url(""));
            (Spanmill::builder().config(&config).start().await?, ours)
        };

        let request = spans::request(self.spans.as_deref().unwrap_or("shop"), Duration::ZERO)?;
        spans::send(&collector.otlp_http(), &request).await?;
        spans::send(&spanmill.otlp_http(), &request).await?;
        spanmill.settled().await?;
        // The two could agree before either has delivered its edges to virtual nodes.
        sleep(Duration::from_secs(2)).await;
        let result = eventually("the same series", || async {
            sleep(Duration::from_millis(500)).await;
            self.compare(&theirs, &ours).await
        })
        .await;
        tokio::try_join!(collector.stop(), spanmill.stop())?;
        tokio::try_join!(theirs.stop(), ours.stop())?;
        result
    }

    /// Returns the parts of the Collector's configuration.
    fn config(&self, prometheus: &str, listener: &str) -> anyhow::Result<Vec<Value>> {
        let default = || {
            Map::from_iter([(
                "prometheus_remote_write".to_owned(),
                json!({"endpoint": "PROMETHEUS/api/v1/write"}),
            )])
        };
        let exporters = self.exporters.clone().unwrap_or_else(default);
        let connectors = Vec::from_iter(self.connectors.keys());
        let config = json!({
            "connectors": self.connectors,
            "processors": self.processors,
            "exporters": exporters,
            "service": {"pipelines": {
                "traces": {"receivers": ["otlp"], "exporters": connectors},
                "metrics": {
                    "receivers": connectors,
                    "processors": Vec::from_iter(self.processors.keys()),
                    "exporters": Vec::from_iter(exporters.keys()),
                },
            }},
        });
        let config = config
            .to_string()
            .replace("PROMETHEUS", prometheus)
            .replace("LISTENER", listener);
        let intervals = self
            .connectors
            .keys()
            .map(|name| json!({"connectors": {name: {"metrics_flush_interval": "1s"}}}));
        let own = [
            serde_json::from_str(&config)?,
            json!({"service": {"pipelines": self.pipelines}}),
        ];
        Ok(intervals.chain(own).collect())
    }

    async fn compare(&self, theirs: &Prometheus, ours: &Prometheus) -> anyhow::Result<()> {
        let read = async |prometheus| {
            let mut lines = stored_series::series(prometheus, &["histogram_sum("]).await?;
            ensure!(
                lines
                    .iter()
                    .any(|line| !line.ends_with(" 0") && !line.contains("target_info")),
                "no counts"
            );
            if self.compares_exemplars {
                lines.extend(stored_series::exemplars(prometheus).await?);
            }
            Ok(lines)
        };
        let (theirs, ours) = (
            read(theirs).await.context("collector")?,
            read(ours).await.context("spanmill")?,
        );
        let only_theirs = theirs
            .difference(&ours)
            .map(|line| format!("collector {line}"));
        let only_ours = ours
            .difference(&theirs)
            .map(|line| format!("spanmill {line}"));
        let mut lines: Vec<_> = only_theirs.chain(only_ours).collect();
        let named = RegexSet::new(self.differences.values().flatten())?;
        let patterns = named.patterns().iter().enumerate();
        let absent: Vec<_> = patterns
            .filter(|(index, _)| !lines.iter().any(|line| named.matches(line).matched(*index)))
            .collect();
        lines.retain(|line| !named.is_match(line));
        ensure!(
            lines.is_empty() && absent.is_empty(),
            "expected, but absent: {absent:?}; unexpected:\n{}",
            lines.join("\n")
        );
        Ok(())
    }
}

/// Returns the new configuration without its listeners, and the report.
async fn convert(collector: &Collector) -> anyhow::Result<(String, String)> {
    let mut command = Command::new(binary("spanmillctl")?);
    let output = command
        .args(["convert", "--from", "otelcol"])
        .arg(collector.config_file())
        .output()
        .await?;
    let report = String::from_utf8(output.stderr)?;
    ensure!(
        output.status.success() && !report.contains("unknown key"),
        "{report}"
    );
    let mut config: Map<String, Value> =
        serde_saphyr::from_str(&String::from_utf8(output.stdout)?)?;
    config.remove("distributor");
    Ok((Value::from(config).to_string(), report))
}

fn scraping(address: &str, path: &str, rules: &str) -> String {
    format!(
        "scrape_configs: [{{job_name: scraped, scrape_interval: 1s, honor_labels: true, \
         metrics_path: {path}, metric_relabel_configs: {rules}, \
         static_configs: [{{targets: ['{address}'], labels: {{instance: scraped}}}}]}}]"
    )
}
