//! Recorded test cases: the series that Tempo wrote for given inputs and settings, and the
//! comparison of spanmill's series with them.

mod compare;
mod inputs;
mod tempo_labels;

use std::collections::{BTreeMap, BTreeSet};
use std::io::Read as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail};
use serde::Deserialize;
use serde_json::Value;

pub use compare::{Comparison, GainedWeight};
pub use inputs::{Input, PushedSpan, pushed_spans, shift_set_times, shift_times};

use crate::exposition::{Exposition, Labels};
use crate::native_histogram::NativeHistogram;
use crate::remote_write_sink::Received;

/// A recorded case.
#[derive(Clone, Debug, Deserialize)]
pub struct Case {
    /// The name of the directory, which is also the tenant of the recording.
    #[serde(skip)]
    pub name: String,
    /// The input spans.
    pub input: Input,
    /// The block `metrics_generator` of the configuration.
    pub metrics_generator: Value,
    /// The tenant's entry in the overrides.
    pub tenant_overrides: Value,
    /// The settings of the `remote_write` entry, without its URL.
    #[serde(default)]
    pub remote_write: Value,
    /// The rows of `docs/reference/differences-from-tempo.md` that affect the outcome.
    pub touched_by_differences: BTreeSet<String>,
}

/// The name of a metric and the labels of a series.
pub type SeriesId = (String, Labels);

/// The outcome of a case, from the recording or from spanmill.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Outcome {
    /// The last value of each series.
    pub samples: BTreeMap<SeriesId, f64>,
    /// The last value of each native histogram.
    pub histograms: BTreeMap<SeriesId, NativeHistogram>,
    /// The last exemplar of each series.
    pub exemplars: BTreeMap<SeriesId, (Labels, f64)>,
    /// Series whose first sample was neither zero nor an empty histogram.
    pub no_zero_sample: BTreeSet<SeriesId>,
    /// The number of series that have ended.
    pub ended: usize,
    /// The most series that the destination had at one time.
    pub peak: usize,
    /// Spans that reached the generator.
    pub spans_received: f64,
    /// Discarded spans by processor and reason.
    pub discarded: BTreeMap<(String, String), f64>,
}

/// Returns the directory of the recorded cases.
fn testdata() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata/conformance")
}

impl Case {
    /// Returns the sorted names of all cases.
    ///
    /// # Errors
    ///
    /// If the directory cannot be read.
    pub fn names() -> anyhow::Result<BTreeSet<String>> {
        std::fs::read_dir(testdata().join("cases"))?
            .map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()))
            .collect()
    }

    /// Reads the settings of a case.
    ///
    /// # Errors
    ///
    /// If there is no such case, or it cannot be read.
    pub fn load(name: &str) -> anyhow::Result<Self> {
        let path = testdata().join("cases").join(name).join("case.json");
        let text = std::fs::read_to_string(&path).with_context(|| format!("{}", path.display()))?;
        let case: Self = serde_json::from_str(&text).with_context(|| format!("case {name}"))?;
        Ok(Self {
            name: name.to_owned(),
            ..case
        })
    }

    /// Reads the outcome that was recorded with Tempo.
    ///
    /// # Errors
    ///
    /// If it cannot be read.
    pub fn recorded(&self) -> anyhow::Result<Outcome> {
        let path = testdata()
            .join("cases")
            .join(&self.name)
            .join("expected.txt.gz");
        let mut text = String::new();
        flate2::read::GzDecoder::new(std::fs::File::open(&path)?)
            .read_to_string(&mut text)
            .with_context(|| format!("{}", path.display()))?;
        Outcome::parse(&text).with_context(|| format!("{}", path.display()))
    }

    /// Returns a setting in the tenant's `metrics_generator` block, by JSON pointer.
    #[must_use]
    pub fn tenant_setting(&self, pointer: &str) -> Option<&Value> {
        let path = format!("/metrics_generator{pointer}");
        self.tenant_overrides.pointer(&path)
    }

    /// Returns the processors of the tenant.
    #[must_use]
    pub fn processors(&self) -> Vec<&str> {
        let list = self.tenant_setting("/processors").and_then(Value::as_array);
        list.into_iter()
            .flatten()
            .filter_map(Value::as_str)
            .collect()
    }
}

impl Outcome {
    /// Parses the text of a recorded outcome.
    ///
    /// # Errors
    ///
    /// The first line that cannot be read.
    pub fn parse(text: &str) -> anyhow::Result<Self> {
        let mut outcome = Self::default();
        // Not `lines()`: a label value may end in a carriage return.
        for line in text.split('\n').filter(|line| !line.is_empty()) {
            outcome
                .add(line)
                .with_context(|| format!("line {line:?}"))?;
        }
        Ok(outcome)
    }

    fn add(&mut self, line: &str) -> anyhow::Result<()> {
        let (kind, rest) = line.split_once(' ').context("no kind")?;
        match kind {
            "sample" => {
                let (series, value) = series_and_value(rest)?;
                self.samples.insert(series, value);
            }
            "exemplar" => {
                // Label values can contain braces, but come before this one.
                let at = rest.rfind(" {").context("no exemplar labels")?;
                let (series, exemplar) = rest.split_at(at);
                let (labels, value) = exemplar.rsplit_once(' ').context("no value")?;
                let (series, _) = series_and_value(&format!("{series} 0"))?;
                let exemplar = (serde_json::from_str(labels)?, value.parse()?);
                self.exemplars.insert(series, exemplar);
            }
            "no_zero_sample" => {
                let (series, _) = series_and_value(&format!("{rest} 0"))?;
                self.no_zero_sample.insert(series);
            }
            "server" => {
                let ((name, mut labels), value) = series_and_value(rest)?;
                match name.as_str() {
                    "spans_received_total" => self.spans_received = value,
                    "spans_discarded_total" => {
                        let mut take = |label| labels.remove(label).unwrap_or_default();
                        let key = (take("processor"), take("reason"));
                        self.discarded.insert(key, value);
                    }
                    // Other lines are informational and are not compared.
                    _ => {}
                }
            }
            "histogram" => {
                // Label values can contain braces, but come before this one.
                let at = rest.rfind(" {").context("no histogram")?;
                let (series, histogram) = rest.split_at(at);
                let (series, _) = series_and_value(&format!("{series} 0"))?;
                let histogram = NativeHistogram::parse(histogram)?;
                self.histograms.insert(series, histogram);
            }
            other => bail!("unknown kind {other:?}"),
        }
        Ok(())
    }

    /// Creates an outcome from the samples that the destination got with an `X-Scope-OrgID`, and from
    /// spanmill's metrics about the tenant.
    #[must_use]
    pub fn of_tenant(
        tenant: &str,
        org_id: &str,
        received: &Received,
        metrics: &Exposition,
    ) -> Self {
        let mut outcome = Self::default();
        let mut changes = BTreeMap::<i64, isize>::new();
        for series in received.all_series(org_id) {
            let id = (series.name.clone(), series.labels.clone());
            if let Some(exemplar) = series.exemplars.last() {
                let exemplar = (exemplar.labels.clone(), exemplar.value);
                outcome.exemplars.insert(id.clone(), exemplar);
            }
            let first = series.points.first().map(|(_, value)| *value);
            let first_histogram = series.histograms.first().map(|(_, first)| first.count);
            if first.or(first_histogram).is_some_and(|value| value != 0.0) {
                outcome.no_zero_sample.insert(id.clone());
            }
            let markers = usize::from(series.has_ended());
            outcome.ended += markers;
            let times = series.points.iter().map(|it| it.0);
            let times = times.chain(series.histograms.iter().map(|it| it.0));
            if let Some((start, end)) = times.clone().min().zip(times.max()) {
                *changes.entry(start).or_default() += 1;
                *changes.entry(end).or_default() -= isize::from(series.has_ended());
            }
            if let Some((_, histogram)) = series.histograms.iter().nth_back(markers) {
                outcome.histograms.insert(id.clone(), histogram.clone());
            }
            if let Some((_, value)) = series.points.iter().nth_back(markers) {
                outcome.samples.insert(id, *value);
            }
        }
        let mut active = 0_usize;
        for change in changes.into_values() {
            active = active.saturating_add_signed(change);
            outcome.peak = outcome.peak.max(active);
        }
        let of_tenant = [("tenant", tenant)];
        outcome.spans_received = metrics.sum("spanmill_generator_spans_received_total", &of_tenant);
        for sample in metrics.select("spanmill_generator_spans_discarded_total", &of_tenant) {
            let label = |name: &str| sample.labels.get(name).cloned().unwrap_or_default();
            let reason = match label("reason") {
                // Tempo takes such spans for late ones: D57 in `docs/reference/differences-from-tempo.md`.
                reason if reason == "no_end_time" => "outside_metrics_ingestion_slack".to_owned(),
                reason => reason,
            };
            let key = (label("processor"), reason);
            *outcome.discarded.entry(key).or_default() += sample.value;
        }
        outcome
    }
}

fn series_and_value(text: &str) -> anyhow::Result<(SeriesId, f64)> {
    let mut samples = Exposition::parse(text)?.samples.into_iter();
    let sample = samples.next().context("no sample")?;
    Ok(((sample.name, sample.labels), sample.value))
}

#[cfg(test)]
mod tests;
