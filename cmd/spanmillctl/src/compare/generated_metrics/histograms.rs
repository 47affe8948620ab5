//! Compares the kinds, units, buckets, sums and quantiles of two histograms.

use std::collections::BTreeMap;

use super::GroupComparison;
use crate::compare::alignment::Alignment;
use crate::compare::discovery::Metric;
use crate::compare::distribution::{self, Distribution};
use crate::compare::increase::{Increases, Measured, Verdict, total};
use crate::compare::prometheus_api::Labels;
use crate::compare::report::{Row, number, series_name};
use crate::compare::tolerance::Tolerance;

/// The labels by which quantiles are calculated: those of a service or an edge.
const QUANTILE_LABELS: [&str; 4] = ["service", "service_name", "client", "server"];

const QUANTILES: [(&str, f64); 3] = [("p50", 0.5), ("p90", 0.9), ("p99", 0.99)];

/// The ratios of mean durations that are taken for milliseconds against seconds.
const OTHER_UNIT: std::ops::Range<f64> = 300.0..3000.0;

impl GroupComparison<'_> {
    /// Reports a kind of histogram that only one side has, and selects a kind that both have.
    pub(super) fn choose_histogram_kind(&mut self, [a, b]: &mut [Metric; 2]) {
        let kind = |metric: &Metric| match (metric.is_classic, metric.is_native) {
            (true, true) => "classic and native",
            (true, false) => "classic",
            (false, _) => "native",
        };
        let (name, in_a, in_b) = (&a.name, kind(a), kind(b));
        if in_a != in_b {
            self.sentences
                .push(format!("{name} is {in_a} in A and {in_b} in B"));
            if a.is_native && b.is_native {
                (a.is_classic, b.is_classic) = (false, false);
            }
        }
    }

    /// Compares all but the counts. The durations of B are converted to the unit of A.
    pub(super) async fn compare_histograms(
        &mut self,
        metrics: &[Metric; 2],
        alignment: &Alignment,
        mut a: Measured,
        mut b: Measured,
    ) -> anyhow::Result<()> {
        let name = &metrics[0].name;
        let factor = unit_factor(metrics, &a, &b);
        if factor != 1.0 {
            let [in_a, in_b] = match factor > 1.0 {
                true => ["milliseconds", "seconds"],
                false => ["seconds", "milliseconds"],
            };
            self.sentences.push(format!(
                "{name} is in {in_a} in A and in {in_b} in B; this report shows {in_a}"
            ));
        }
        b.sums
            .values_mut()
            .for_each(|sum| *sum = sum.scaled(factor));
        let title = format!("{name}, sum");
        self.add_total(&title, [&a.sums, &b.sums]);
        // Where the counts differ, the sum would only repeat that difference.
        let has_other_count = |key: &Labels| {
            let [a, b] =
                [&a.counts, &b.counts].map(|side| side.get(key).copied().unwrap_or_default());
            a.compare(&b, self.comparison.tolerance) == Verdict::Different
        };
        a.sums.retain(|key, _| !has_other_count(key));
        b.sums.retain(|key, _| !has_other_count(key));
        self.compare_series(title, &a.sums, &b.sums);
        if metrics.iter().all(|metric| metric.is_classic) {
            self.compare_bounds(metrics, factor).await?;
        }
        self.compare_quantiles(metrics, alignment, [&a.counts, &b.counts], factor)
            .await
    }

    async fn compare_bounds(&mut self, metrics: &[Metric; 2], factor: f64) -> anyhow::Result<()> {
        let (a, mut b) = tokio::try_join!(
            distribution::bounds(&self.comparison.a, &metrics[0], &self.window),
            distribution::bounds(&self.comparison.b, &metrics[1], &self.window)
        )?;
        b.iter_mut().for_each(|bound| *bound *= factor);
        for (side, own, other) in [("A", &a, &b), ("B", &b, &a)] {
            let is_shared = |x: f64| other.iter().any(|y| Tolerance::ROUNDING.allows(x, *y));
            let only = own.iter().copied().filter(|bound| !is_shared(*bound));
            let only = only.map(number).collect::<Vec<_>>().join(", ");
            if !only.is_empty() {
                let name = &metrics[0].name;
                self.sentences
                    .push(format!("{name} has buckets only in {side}: {only}"));
            }
        }
        Ok(())
    }

    async fn compare_quantiles(
        &mut self,
        metrics: &[Metric; 2],
        alignment: &Alignment,
        counts: [&Increases; 2],
        factor: f64,
    ) -> anyhow::Result<()> {
        let is_used = |name: &&str| counts[0].keys().any(|labels| labels.contains_key(*name));
        let by: Vec<_> = QUANTILE_LABELS.into_iter().filter(is_used).collect();
        let by_in_b: Vec<_> = by.iter().map(|name| alignment.name_in_b(name)).collect();
        let (a, b) = tokio::try_join!(
            Distribution::read(&self.comparison.a, &metrics[0], &by, &self.window),
            Distribution::read(&self.comparison.b, &metrics[1], &by_in_b, &self.window)
        )?;
        let b: BTreeMap<_, _> = b
            .iter()
            .map(|(labels, b)| (alignment.key(labels), b))
            .collect();
        let exact_counts = counts.map(|side| counts_by(side, &by));
        let (mut compared, mut rows) = (0, Vec::new());
        for (key, a) in &a {
            let Some(b) = b.get(key).filter(|b| b.count() > 0.0 && a.count() > 0.0) else {
                continue;
            };
            // The buckets lack some spans that the exact counts have, and the sides have other
            // spans in the margins. Each such span can move a quantile by one rank.
            let [in_a, in_b] = exact_counts
                .each_ref()
                .map(|c| c.get(key).copied().unwrap_or(0.0));
            let unknown = (in_a - a.count()).abs() + (in_b - b.count()).abs() + (in_a - in_b).abs();
            let ranks = (unknown + 2.0) / a.count().min(b.count());
            for (name, q) in QUANTILES {
                let is_above = |more: &Distribution, less: &Distribution, factor: f64| {
                    let (more, less) = (more.quantile(q - ranks), less.quantile(q + ranks));
                    self.comparison
                        .quantile_tolerance
                        .is_exceeded(more, less * factor)
                };
                compared += 1;
                if is_above(a, b, factor) || is_above(b, a, 1.0 / factor) {
                    rows.push(Row {
                        name: format!("{name} of {}", series_name(key)),
                        a: Some(a.quantile(q)),
                        b: Some(b.quantile(q) * factor),
                        are_exceeded: [a, *b].map(|side| side.is_above_highest_bound(q)),
                    });
                }
            }
        }
        self.tables
            .push((format!("{}, quantiles", metrics[0].name), compared, rows));
        Ok(())
    }
}

/// Returns the factor from the unit of B to that of A. `traces_spanmetrics_latency` has seconds in
/// Tempo and milliseconds in Agent, so without a unit in the name the values decide.
fn unit_factor(metrics: &[Metric; 2], a: &Measured, b: &Measured) -> f64 {
    if let [Some(a), Some(b)] = metrics.each_ref().map(Metric::units_per_second) {
        return a / b;
    }
    let mean =
        |side: &Measured| total(side.sums.values()).whole / total(side.counts.values()).whole;
    match mean(a) / mean(b) {
        ratio if OTHER_UNIT.contains(&ratio) => 1000.0,
        ratio if OTHER_UNIT.contains(&ratio.recip()) => 0.001,
        _ => 1.0,
    }
}

/// Adds up counts by some of their labels.
fn counts_by(side: &Increases, by: &[&str]) -> BTreeMap<Labels, f64> {
    let mut counts = BTreeMap::new();
    for (labels, increase) in side {
        let mut key = labels.clone();
        key.retain(|name, _| by.contains(&name.as_str()));
        *counts.entry(key).or_default() += increase.whole;
    }
    counts
}
