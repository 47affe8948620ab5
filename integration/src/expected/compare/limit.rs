//! Compares outcomes at a limit of series, where the label sets differ on purpose.

use std::collections::{BTreeMap, BTreeSet};

use super::is_close;
use crate::expected::{Outcome, SeriesId};
use crate::exposition::Labels;

/// D20: checks that no span is lost, that the limit is not exceeded, and that every label set has
/// all of its series. Overflow series may lack the histogram, and then its totals are lower.
pub(super) fn limited(limit: u64, recorded: &Outcome, ours: &Outcome) -> Vec<String> {
    const OVERFLOW: &str = "metric_overflow";
    /// The shared overflow series of span metrics, which exist whatever the limit is.
    const SMALLEST_LIMIT: u64 = 6;
    type Totals = BTreeMap<(String, Option<String>), f64>;
    let totals = |outcome: &Outcome| -> Totals {
        let mut totals = Totals::new();
        for ((name, labels), value) in &outcome.samples {
            let key = (name.clone(), labels.get("le").cloned());
            *totals.entry(key).or_default() += value;
        }
        for ((name, _), histogram) in &outcome.histograms {
            let counts = histogram.by_key().into_iter();
            let parts = counts.map(|(key, count)| (format!("{name} {key}"), count));
            let zero = (format!("{name} zero"), histogram.zero_count);
            let count = (format!("{name} count"), histogram.count);
            let sum = (format!("{name}_sum"), histogram.sum);
            for (part, value) in parts.chain([zero, count, sum]) {
                *totals.entry((part, None)).or_default() += value;
            }
        }
        totals
    };
    let metrics = |outcome: &Outcome| -> BTreeSet<(SeriesId, Option<String>)> {
        let samples = outcome.samples.keys();
        let all = samples.chain(outcome.histograms.keys()).cloned();
        all.map(|(name, mut labels)| {
            let le = labels.remove("le");
            ((name, labels), le)
        })
        .collect()
    };
    let mut differences = Vec::new();
    let mut slots: BTreeMap<Labels, BTreeSet<(String, Option<String>)>> = BTreeMap::new();
    for ((name, labels), le) in metrics(ours) {
        slots.entry(labels).or_default().insert((name, le));
    }
    let whole = metrics(recorded).into_iter();
    let whole: BTreeSet<_> = whole.map(|((name, _), le)| (name, le)).collect();
    let overflow = |labels: &&Labels| labels.contains_key(OVERFLOW);
    let is_counter = |name: &str| name.ends_with("_total");
    let mut counters = whole.clone();
    counters.retain(|(name, _)| is_counter(name));
    // The spans of the label sets without a histogram.
    let mut unobserved = 0.0;
    for (labels, series) in &slots {
        if overflow(&labels) && *series == counters {
            let calls = ("traces_spanmetrics_calls_total".to_owned(), labels.clone());
            unobserved += ours.samples.get(&calls).unwrap_or(&0.0);
        } else if *series != whole {
            differences.push(format!("label set {labels:?} has only {series:?}"));
        }
    }
    let (wanted, got) = (totals(recorded), totals(ours));
    for key in wanted.keys().chain(got.keys()).collect::<BTreeSet<_>>() {
        let (want, have, name) = (wanted.get(key), got.get(key), &key.0);
        let (all, observed) = (*want.unwrap_or(&0.0), *have.unwrap_or(&0.0));
        let is_right = if is_counter(name) || unobserved == 0.0 {
            want.is_some() && have.is_some() && is_close(name, all, observed)
        } else if name.ends_with("count") {
            is_close(name, all, observed + unobserved)
        } else {
            let is_sum = name.ends_with("_sum");
            is_close(name, all, observed)
                || observed < all && (is_sum || all <= observed + unobserved)
        };
        if !is_right {
            differences.push(format!("total {key:?}: {want:?} recorded, {have:?} ours"));
        }
    }
    if !slots.keys().any(|labels| overflow(&labels)) {
        differences.push("no overflow label set".to_owned());
    }
    for labels in slots.keys().filter(overflow) {
        let mut others = labels.keys().filter(|label| *label != OVERFLOW);
        let kept = [
            "service",
            "span_kind",
            "status_code",
            "client",
            "server",
            "connection_type",
        ];
        if others.any(|label| !kept.contains(&label.as_str())) {
            differences.push(format!(
                "overflow label set {labels:?} has more than its services, kind and status"
            ));
        }
    }
    // Label sets end when the totals of services need their room.
    let all: usize = slots.values().map(BTreeSet::len).sum();
    let active = all.saturating_sub(ours.ended).max(ours.peak);
    if active as u64 > limit.max(SMALLEST_LIMIT) {
        differences.push(format!("{active} series, the limit is {limit}"));
    }
    differences
}
