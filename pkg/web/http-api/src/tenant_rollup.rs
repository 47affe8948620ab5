//! A roll-up of the series of tenants on `/metrics`, for `detailed_tenant_metrics: false`.
//!
//! It rewrites the OpenMetrics text of a scrape. By the rule of its metric, a series with a tenant
//! label is kept, left out, or added to a *total*: a series with the same labels, but no tenant.
//!
//! The total of a counter grows by the increases of its series from one scrape to the next. A plain sum
//! would fall when a tenant leaves, which Prometheus would take for a reset. A total ends with its last series.

mod rules;

use std::collections::HashMap;
use std::fmt::Write as _;
use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;

use encoding::prometheus_text::SampleLine;
use indexmap::IndexMap;
use parking_lot::Mutex;

use self::rules::{Outcome, Rule};

/// The labels that name a tenant. Tempo has the second in `tempo_limits_overrides`.
const TENANT_LABELS: [&str; 2] = ["tenant", "user"];

/// The totals of counters and histograms, which last from one scrape to the next.
///
/// Clones are cheap and share the totals.
#[derive(Clone, Debug, Default)]
pub struct TenantRollup {
    by_metric: Arc<Mutex<HashMap<String, Arc<Totals>>>>,
    hasher: RandomState,
}

/// The roll-up of one scrape.
#[derive(Debug)]
pub(crate) struct Scrape {
    rollup: TenantRollup,
    /// The totals at its start, for the metrics that it has not reached yet.
    before: HashMap<String, Arc<Totals>>,
}

/// The totals of one metric.
#[derive(Debug, Default)]
struct Totals {
    /// The values by name and labels, in the order of the text, because that of buckets matters.
    values: IndexMap<String, f64>,
    /// The values of the series in them, by the hash of name and labels. Without zeros and gauges.
    parts: HashMap<u64, f64>,
}

impl TenantRollup {
    /// Starts a scrape. Call it before the scrape reads any metric.
    pub(crate) fn start_scrape(&self) -> Scrape {
        Scrape {
            rollup: self.clone(),
            before: self.by_metric.lock().clone(),
        }
    }

    /// Replaces the totals of a metric if they are still those of `before`. Returns the current ones.
    ///
    /// Of overlapping scrapes only the first counts. The other may have read older values, which would look like resets.
    fn compare_and_swap(
        &self,
        metric: &str,
        before: Option<&Arc<Totals>>,
        next: Totals,
    ) -> Arc<Totals> {
        let next = Arc::new(next);
        let mut by_metric = self.by_metric.lock();
        match by_metric.get(metric) {
            Some(current) if before.is_none_or(|before| !Arc::ptr_eq(before, current)) => {
                Arc::clone(current)
            }
            _ => {
                by_metric.insert(metric.to_owned(), Arc::clone(&next));
                next
            }
        }
    }
}

impl Scrape {
    /// Returns the roll-up of the next piece of the text, which must consist of whole metrics.
    pub(crate) fn roll_up(&mut self, piece: &str) -> String {
        let mut text = String::new();
        let mut lines = piece.lines().peekable();
        while let Some(line) = lines.next() {
            text.extend([line, "\n"]);
            let declaration = line.strip_prefix("# TYPE ");
            if let Some((metric, kind)) = declaration.and_then(|rest| rest.split_once(' ')) {
                let samples = std::iter::from_fn(|| lines.next_if(|line| !line.starts_with('#')));
                self.write_metric(metric, kind == "gauge", samples, &mut text);
            } else if line == "# EOF" {
                // Metrics without series are not in the text.
                for (metric, before) in self.before.drain() {
                    self.rollup
                        .compare_and_swap(&metric, Some(&before), Totals::default());
                }
            }
        }
        text
    }

    /// Appends the lines of a metric that are kept, and then its totals.
    fn write_metric<'a>(
        &mut self,
        metric: &str,
        is_gauge: bool,
        lines: impl Iterator<Item = &'a str>,
        text: &mut String,
    ) {
        let rule = Rule::of(metric, is_gauge);
        let before = self.before.remove(metric);
        let mut next = Totals::default();
        for line in lines {
            let Some((sample, value)) = sample_of_tenant(line) else {
                text.extend([line, "\n"]);
                continue;
            };
            match rule.outcome(value, sample.label("reason")) {
                Outcome::Keep => text.extend([line, "\n"]),
                Outcome::LeaveOut => {}
                Outcome::AddToTotal if is_gauge => {
                    *next.values.entry(without_tenant(&sample)).or_default() += value;
                }
                Outcome::AddToTotal => {
                    let part = self.rollup.hasher.hash_one((sample.name, &sample.labels));
                    next.add_increase(before.as_deref(), without_tenant(&sample), part, value);
                }
            }
        }
        if is_gauge || (before.is_none() && next.values.is_empty()) {
            next.write(text);
        } else {
            let current = self.rollup.compare_and_swap(metric, before.as_ref(), next);
            current.write(text);
        }
    }
}

impl Totals {
    /// Adds the increase of the series `part` since `before` to a total. A lower value is a reset, as in PromQL.
    fn add_increase(&mut self, before: Option<&Self>, total: String, part: u64, value: f64) {
        let last = before.and_then(|before| before.parts.get(&part).copied());
        let increase = value - last.filter(|last| *last <= value).unwrap_or_default();
        let start = |total: &String| before?.values.get(total).copied();
        let total = self.values.entry(total);
        *total.or_insert_with_key(|total| start(total).unwrap_or_default()) += increase;
        if value > 0.0 {
            self.parts.insert(part, value);
        }
    }

    fn write(&self, text: &mut String) {
        for (series, value) in &self.values {
            // Writing to a string does not fail.
            let _ = writeln!(text, "{series} {value}");
        }
    }
}

/// Returns the sample in a line with its value, if it has a tenant label.
fn sample_of_tenant(line: &str) -> Option<(SampleLine<'_>, f64)> {
    let sample = SampleLine::parse(line).ok()?;
    TENANT_LABELS.iter().find_map(|name| sample.label(name))?;
    let value = sample.value.parse().ok()?;
    Some((sample, value))
}

/// Returns the name and the labels of a sample's total.
fn without_tenant(sample: &SampleLine<'_>) -> String {
    let mut series = sample.name.to_owned();
    let mut separator = "{";
    for (name, value) in &sample.labels {
        if !TENANT_LABELS.contains(name) {
            series.extend([separator, name, "=\"", value, "\""]);
            separator = ",";
        }
    }
    if separator == "," {
        series.push('}');
    }
    series
}

#[cfg(test)]
mod tests;
