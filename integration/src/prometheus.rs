//! Runs a real Prometheus that scrapes, receives remote write and evaluates queries.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use serde_json::Value;
use tempfile::TempDir;

use crate::exposition::Labels;
use crate::http::{client, text_of};
use crate::needs;
use crate::polling::eventually;
use crate::ports::Port;
use crate::process::Process;

/// A running Prometheus with its own data directory.
#[derive(Debug)]
pub struct Prometheus {
    process: Process,
    program: PathBuf,
    arguments: Vec<String>,
    ip: Ipv4Addr,
    port: Port,
    directory: TempDir,
}

/// A series in the result of a query.
#[derive(Clone, Debug, PartialEq)]
pub struct Series {
    /// The labels, including the name of the metric as `__name__`.
    pub labels: Labels,
    /// Times in seconds since the Unix epoch with their values, oldest first. The value of a native
    /// histogram is its count.
    pub values: Vec<(f64, f64)>,
}

/// An exemplar that Prometheus stored.
#[derive(Clone, Debug, PartialEq)]
pub struct StoredExemplar {
    /// The labels of the series.
    pub series: Labels,
    /// The labels of the exemplar, such as the trace id.
    pub labels: Labels,
    /// The observed value.
    pub value: f64,
    /// The time in seconds since the Unix epoch.
    pub timestamp: f64,
}

impl Prometheus {
    /// Starts Prometheus with this configuration and waits until it is ready.
    ///
    /// # Errors
    ///
    /// If `prometheus` is not installed, or does not become ready.
    pub async fn start(config: &str) -> anyhow::Result<Self> {
        Self::start_at(Ipv4Addr::LOCALHOST, config).await
    }

    /// Does the same at an address in the network of a test.
    ///
    /// # Errors
    ///
    /// As [`start`](Self::start).
    pub async fn start_at(ip: Ipv4Addr, config: &str) -> anyhow::Result<Self> {
        Self::start_program(needs::program("prometheus")?, ip, config, &[]).await
    }

    /// Starts Prometheus 3, which also receives OTLP and remote write 2.0.
    ///
    /// # Errors
    ///
    /// As [`start`](Self::start).
    pub async fn start_version_3(config: &str) -> anyhow::Result<Self> {
        let program = needs::tool_file(
            "prometheus3",
            "Prometheus 3: `make test-full` builds it with Go",
        )?;
        let flags = [
            "--web.enable-otlp-receiver",
            "--enable-feature=otlp-deltatocumulative",
        ];
        Self::start_program(program, Ipv4Addr::LOCALHOST, config, &flags).await
    }

    async fn start_program(
        program: PathBuf,
        ip: Ipv4Addr,
        config: &str,
        flags: &[&str],
    ) -> anyhow::Result<Self> {
        let directory = TempDir::new()?;
        let port = Port::reserve()?;
        let config_file = directory.path().join("prometheus.yaml");
        std::fs::write(&config_file, config)?;
        let mut arguments = vec![
            format!("--config.file={}", config_file.display()),
            format!(
                "--storage.tsdb.path={}",
                directory.path().join("data").display()
            ),
            format!("--web.listen-address={ip}:{}", port.number()),
            "--web.enable-remote-write-receiver".into(),
            "--enable-feature=exemplar-storage,native-histograms".into(),
            "--log.level=warn".into(),
        ];
        arguments.extend(flags.iter().map(|flag| (*flag).to_owned()));
        let process = Process::start("prometheus", &program, &arguments, directory.path())?;
        let prometheus = Self {
            process,
            program,
            arguments,
            ip,
            port,
            directory,
        };
        prometheus.ready().await?;
        Ok(prometheus)
    }

    async fn ready(&self) -> anyhow::Result<()> {
        let ready = self.url("/-/ready");
        eventually("prometheus to be ready", || text_of(client().get(&ready))).await?;
        Ok(())
    }

    /// Stops it until [`Prometheus::bring_up`].
    ///
    /// # Errors
    ///
    /// If it does not stop cleanly.
    pub async fn take_down(&mut self) -> anyhow::Result<()> {
        let status = self.process.stop().await?;
        ensure!(status.success(), "prometheus ended with {status}");
        Ok(())
    }

    /// Starts it again with the same port and data.
    ///
    /// # Errors
    ///
    /// If it does not become ready.
    pub async fn bring_up(&mut self) -> anyhow::Result<()> {
        self.process = Process::start(
            "prometheus",
            &self.program,
            &self.arguments,
            self.directory.path(),
        )?;
        self.ready().await
    }

    /// Returns the URL of a page.
    #[must_use]
    pub fn url(&self, path: &str) -> String {
        format!("http://{}:{}{path}", self.ip, self.port.number())
    }

    /// Evaluates an expression at `time`, or now.
    ///
    /// # Errors
    ///
    /// If Prometheus rejects the expression.
    pub async fn query(&self, expression: &str, time: Option<f64>) -> anyhow::Result<Vec<Series>> {
        let mut parameters = vec![("query", expression.to_owned())];
        parameters.extend(time.map(|time| ("time", time.to_string())));
        let data = self.api("query", &parameters).await?;
        read_series(&data)
    }

    /// Returns the value of an expression whose result must be exactly one series.
    ///
    /// # Errors
    ///
    /// As [`Prometheus::query`], or if the result is not exactly one series.
    pub async fn value(&self, expression: &str, time: Option<f64>) -> anyhow::Result<f64> {
        let series = self.query(expression, time).await?;
        match series.as_slice() {
            [one] => one
                .values
                .last()
                .map(|(_, value)| *value)
                .context("no value"),
            other => anyhow::bail!("{expression} gives {} series: {other:?}", other.len()),
        }
    }

    /// Returns the values of an expression between two times. All arguments are in seconds.
    ///
    /// # Errors
    ///
    /// As [`Prometheus::query`].
    pub async fn query_range(
        &self,
        expression: &str,
        (start, end): (f64, f64),
        step: f64,
    ) -> anyhow::Result<Vec<Series>> {
        let parameters = [
            ("query", expression.to_owned()),
            ("start", start.to_string()),
            ("end", end.to_string()),
            ("step", step.to_string()),
        ];
        let data = self.api("query_range", &parameters).await?;
        read_series(&data)
    }

    /// Returns the exemplars of a selector between two times in seconds.
    ///
    /// # Errors
    ///
    /// As [`Prometheus::query`].
    pub async fn query_exemplars(
        &self,
        selector: &str,
        (start, end): (f64, f64),
    ) -> anyhow::Result<Vec<StoredExemplar>> {
        let parameters = [
            ("query", selector.to_owned()),
            ("start", start.to_string()),
            ("end", end.to_string()),
        ];
        let data = self.api("query_exemplars", &parameters).await?;
        let mut exemplars = Vec::new();
        for series in list(&data)? {
            let labels = read_labels(field(series, "seriesLabels")?)?;
            for exemplar in list(field(series, "exemplars")?)? {
                exemplars.push(StoredExemplar {
                    series: labels.clone(),
                    labels: read_labels(field(exemplar, "labels")?)?,
                    value: number(field(exemplar, "value")?)?,
                    timestamp: number(field(exemplar, "timestamp")?)?,
                });
            }
        }
        Ok(exemplars)
    }

    /// Returns the values of a label in the series of a selector, sorted.
    ///
    /// # Errors
    ///
    /// As [`Prometheus::query`].
    pub async fn label_values(&self, selector: &str, label: &str) -> anyhow::Result<Vec<String>> {
        let path = format!("label/{label}/values");
        let data = self.api(&path, &[("match[]", selector.to_owned())]).await?;
        Ok(serde_json::from_value(data)?)
    }

    /// Stops it and waits for the end of the process.
    ///
    /// # Errors
    ///
    /// If it does not stop cleanly.
    pub async fn stop(mut self) -> anyhow::Result<()> {
        self.take_down().await
    }

    async fn api(&self, path: &str, parameters: &[(&str, String)]) -> anyhow::Result<Value> {
        let mut url = reqwest::Url::parse(&self.url(&format!("/api/v1/{path}")))?;
        url.query_pairs_mut().extend_pairs(parameters);
        let response: Value = serde_json::from_str(&text_of(client().get(url)).await?)?;
        Ok(field(&response, "data")?.clone())
    }
}

/// Runs `promtool`, which comes with Prometheus, in a directory.
///
/// # Errors
///
/// The problems that it finds.
pub async fn promtool(directory: &Path, arguments: &[&str]) -> anyhow::Result<()> {
    let output = tokio::process::Command::new(needs::program("promtool")?)
        .args(arguments)
        .current_dir(directory)
        .output()
        .await?;
    ensure!(
        output.status.success(),
        "promtool {arguments:?}: {}{}",
        String::from_utf8_lossy(&output.stdout),
        String::from_utf8_lossy(&output.stderr)
    );
    Ok(())
}

fn read_series(data: &Value) -> anyhow::Result<Vec<Series>> {
    list(field(data, "result")?)?
        .iter()
        .map(|series| {
            let values = match (series.get("value"), series.get("histogram")) {
                (Some(value), _) => vec![read_value(value)?],
                (None, Some(histogram)) => vec![read_count(histogram)?],
                (None, None) => match series
                    .get("histograms")
                    .filter(|_| series.get("values").is_none())
                {
                    Some(range) => list(range)?
                        .iter()
                        .map(read_count)
                        .collect::<Result<_, _>>()?,
                    None => list(field(series, "values")?)?
                        .iter()
                        .map(read_value)
                        .collect::<Result<_, _>>()?,
                },
            };
            Ok(Series {
                labels: read_labels(field(series, "metric")?)?,
                values,
            })
        })
        .collect()
}

fn read_value(pair: &Value) -> anyhow::Result<(f64, f64)> {
    match list(pair)?.as_slice() {
        [time, value] => Ok((number(time)?, number(value)?)),
        other => anyhow::bail!("{other:?} is no pair of time and value"),
    }
}

fn read_count(pair: &Value) -> anyhow::Result<(f64, f64)> {
    match list(pair)?.as_slice() {
        [time, histogram] => Ok((number(time)?, number(field(histogram, "count")?)?)),
        other => anyhow::bail!("{other:?} is no pair of time and histogram"),
    }
}

fn read_labels(object: &Value) -> anyhow::Result<Labels> {
    let labels: BTreeMap<String, String> = serde_json::from_value(object.clone())?;
    Ok(labels)
}

/// Prometheus writes times as numbers and values as text.
fn number(value: &Value) -> anyhow::Result<f64> {
    match value {
        Value::String(text) => Ok(text.parse()?),
        other => other
            .as_f64()
            .with_context(|| format!("{other} is no number")),
    }
}

fn field<'a>(value: &'a Value, name: &str) -> anyhow::Result<&'a Value> {
    value
        .get(name)
        .with_context(|| format!("no {name} in {value}"))
}

fn list(value: &Value) -> anyhow::Result<&Vec<Value>> {
    value
        .as_array()
        .with_context(|| format!("{value} is no list"))
}
