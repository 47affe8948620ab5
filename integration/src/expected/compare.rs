//! Compares an outcome with the recorded one, except for intended differences.
//!
//! No series may be missing, and none may be extra. D1, D2 and so on are the rows of
//! `docs/reference/differences-from-tempo.md`; each recorded case lists the rows that affect it.

mod limit;

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use self::limit::limited;
use super::tempo_labels::as_tempo;
use super::{Case, Outcome, SeriesId};
use crate::exposition::Labels;
use crate::native_histogram::NativeHistogram;

/// Gauges. Unlike counters, they do not start with a zero sample (D23).
const GAUGES: [&str; 2] = [TARGET_INFO, "traces_host_info"];

const TARGET_INFO: &str = "traces_target_info";

/// The metric with the number of calls.
const CALLS: &str = "traces_spanmetrics_calls_total";

/// The relative tolerance of sums, which depend on the order of floating-point additions.
const SUM_TOLERANCE: f64 = 1e-9;
/// The relative tolerance of counts with fractional weights. Whole counts are exact.
const COUNT_TOLERANCE: f64 = 1e-12;

/// The number of digits in a trace id (D25).
const TRACE_ID_DIGITS: usize = 32;

/// The rules for comparing the outcome of one case.
#[derive(Clone, Debug, Default)]
pub struct Comparison {
    /// Prefixes of the metrics to compare; empty means all.
    pub only: Vec<&'static str>,
    /// D3: the configured buckets, which Tempo ignored.
    pub buckets: Option<Vec<f64>>,
    /// D5: weights that Tempo ignored.
    pub gained: Option<GainedWeight>,
    /// D4: weights that Tempo rounded up.
    pub exact_weights: bool,
    /// D22: spanmill counts every root span of a trace, Tempo only the last one.
    pub more_virtual_nodes: bool,
    /// D51: the prefix of host names that Tempo treats as clients of their own spans.
    pub own_host: Option<&'static str>,
    /// D20: the limit that the case reaches.
    pub limit: Option<u64>,
    /// D26: a label that Tempo overwrote.
    pub without_label: Option<&'static str>,
    /// Invalid labels of target info, which Tempo counts as discarded spans.
    pub target_info: bool,
}

/// Weight that spanmill counts in addition to the recorded one.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct GainedWeight {
    /// The value of the label `span_name`.
    pub span_name: &'static str,
    /// The additional weight.
    pub weight: f64,
    /// The duration of the span that it belongs to, in seconds.
    pub seconds: f64,
}

impl Comparison {
    /// Creates the rules for a case from its list of differences.
    #[must_use]
    pub fn of(case: &Case) -> Self {
        let touched = |row: &str| case.touched_by_differences.contains(row);
        let buckets = case
            .metrics_generator
            .pointer("/processor/span_metrics/histogram_buckets")
            .and_then(Value::as_array)
            .map(|list| list.iter().filter_map(Value::as_f64).collect());
        let limit = case
            .tenant_setting("/max_active_series")
            .and_then(Value::as_u64);
        let target_info = case.tenant_setting("/processor/span_metrics/enable_target_info");
        // For spans of 10 ms: the string "0.5" has the weight 2 instead of 1, and the number 2.0
        // the weight 2 instead of 0.5.
        let gained = GainedWeight {
            span_name: "mult",
            weight: 2.5,
            seconds: 0.01,
        };
        Self {
            only: Vec::new(),
            buckets: buckets.filter(|_| touched("D3")),
            gained: touched("D5").then_some(gained),
            exact_weights: touched("D4"),
            more_virtual_nodes: touched("D22"),
            own_host: touched("D51").then_some("127.0.0.1"),
            limit: limit.filter(|_| touched("D20")),
            without_label: touched("D26").then_some("service"),
            target_info: target_info.and_then(Value::as_bool) == Some(true),
        }
    }

    /// Compares series and exemplars. Returns a line for each difference.
    #[must_use]
    pub fn differences(&self, recorded: &Outcome, ours: &Outcome) -> Vec<String> {
        let recorded = self.prepared(recorded);
        let ours = self.prepared(ours);
        if let Some(limit) = self.limit {
            return limited(limit, &recorded, &ours);
        }
        let mut found = Vec::new();
        found.extend((ours.ended > 0).then(|| format!("{} series have ended", ours.ended)));
        let wanted = self.with_gains(recorded.samples.clone());
        let (wanted, samples) = match &self.buckets {
            Some(buckets) => {
                check_buckets(buckets, &ours.samples, &mut found);
                (
                    without_buckets(wanted),
                    without_buckets(ours.samples.clone()),
                )
            }
            None => (wanted, ours.samples.clone()),
        };
        self.compare("sample", &wanted, &samples, &mut found, |id, want, got| {
            is_close(&id.0, *want, *got) || self.may_be_more(id) && got > want
        });
        let wanted = self.histograms_with_gains(&recorded);
        self.compare(
            "histogram",
            &wanted,
            &ours.histograms,
            &mut found,
            |id, want, got| is_same(want, got) || self.may_be_more(id) && got.count > want.count,
        );
        if self.buckets.is_none() {
            let wanted = padded(&recorded.exemplars);
            self.compare(
                "exemplar",
                &wanted,
                &ours.exemplars,
                &mut found,
                // Native histograms can have another exemplar (D13, D27).
                |id, a, b| a == b || self.may_be_more(id) || recorded.histograms.contains_key(id),
            );
        }
        let gauges = |ids: &BTreeSet<SeriesId>| -> BTreeMap<SeriesId, ()> {
            let gauges = ids.iter().filter(|id| GAUGES.contains(&id.0.as_str()));
            gauges.map(|id| (id.clone(), ())).collect()
        };
        let wanted = gauges(&recorded.no_zero_sample);
        let got = ours
            .no_zero_sample
            .iter()
            .map(|id| (id.clone(), ()))
            .collect();
        self.compare("no_zero_sample", &wanted, &got, &mut found, |_, (), ()| {
            true
        });
        found
    }

    /// Compares the counters of span metrics. Returns a line for each difference.
    #[must_use]
    pub fn counter_differences(&self, recorded: &Outcome, ours: &Outcome) -> Vec<String> {
        let mut differences = Vec::new();
        if recorded.spans_received != ours.spans_received {
            differences.push(format!(
                "spans received: {} recorded, {} ours",
                recorded.spans_received, ours.spans_received
            ));
        }
        let compared = |(processor, reason): &&(String, String)| {
            matches!(processor.as_str(), "all" | "span-metrics")
                && !(self.target_info && reason == "invalid_utf8")
        };
        let keys: BTreeSet<_> = recorded
            .discarded
            .keys()
            .chain(ours.discarded.keys())
            .filter(compared)
            .collect();
        for key in keys {
            let of = |outcome: &Outcome| outcome.discarded.get(key).copied().unwrap_or(0.0);
            if of(recorded) != of(ours) {
                differences.push(format!(
                    "discarded by {} as {}: {} recorded, {} ours",
                    key.0,
                    key.1,
                    of(recorded),
                    of(ours)
                ));
            }
        }
        differences
    }

    /// Returns the compared metrics, with labels in Tempo's format.
    fn prepared(&self, outcome: &Outcome) -> Outcome {
        let compared = |id: &SeriesId| {
            self.only.is_empty() || self.only.iter().any(|prefix| id.0.starts_with(prefix))
        };
        let mut outcome = as_tempo(match self.own_host {
            Some(host) => called_by_user(host, outcome),
            None => outcome.clone(),
        });
        outcome.samples.retain(|id, _| compared(id));
        outcome.histograms.retain(|id, _| compared(id));
        outcome.exemplars.retain(|id, _| compared(id));
        outcome.no_zero_sample.retain(compared);
        outcome
    }

    fn with_gains(&self, mut samples: BTreeMap<SeriesId, f64>) -> BTreeMap<SeriesId, f64> {
        if let Some(gained) = self.gained {
            for ((name, labels), value) in &mut samples {
                let of_span = labels
                    .get("span_name")
                    .is_some_and(|n| n == gained.span_name);
                // Sizes have no weight, and empty buckets lie below the span.
                if of_span && !name.ends_with("_size_total") && *value > 0.0 {
                    let sum = name.ends_with("_sum");
                    *value += gained.weight * if sum { gained.seconds } else { 1.0 };
                }
            }
        }
        samples
    }

    /// D4: replaces rounded weights by those of the calls, which are exact.
    fn histograms_with_gains(&self, recorded: &Outcome) -> BTreeMap<SeriesId, NativeHistogram> {
        let mut histograms = recorded.histograms.clone();
        let Some(gained) = self.gained.filter(|_| self.exact_weights) else {
            return histograms;
        };
        let counted = self.with_gains(recorded.samples.clone());
        for ((_, labels), histogram) in &mut histograms {
            let of_span = labels
                .get("span_name")
                .is_some_and(|n| n == gained.span_name);
            let calls = counted.get(&(CALLS.to_owned(), labels.clone()));
            if let Some(calls) = calls.filter(|_| of_span) {
                // All spans of the series are in one bucket.
                histogram.count = *calls;
                histogram.counts = vec![*calls];
                histogram.sum = calls * gained.seconds;
                histogram.is_float = calls.fract() != 0.0;
            }
        }
        histograms
    }

    /// Compares two maps. If a label is ignored, several series of spanmill can match one recorded
    /// series. Then one of them must have its value.
    fn compare<T: std::fmt::Debug>(
        &self,
        what: &str,
        recorded: &BTreeMap<SeriesId, T>,
        ours: &BTreeMap<SeriesId, T>,
        differences: &mut Vec<String>,
        equal: impl Fn(&SeriesId, &T, &T) -> bool,
    ) {
        let recorded = self.by_compared_id(recorded);
        let ours = self.by_compared_id(ours);
        for (id, values) in &recorded {
            match ours.get(id) {
                None => differences.push(format!("{what} {} {values:?}: missing", show(id))),
                Some(got) => {
                    for want in values {
                        if !got.iter().any(|got| equal(id, want, got)) {
                            differences.push(format!(
                                "{what} {}: {want:?} recorded, {got:?} ours",
                                show(id)
                            ));
                        }
                    }
                }
            }
        }
        for (id, values) in &ours {
            // D59: target info that Tempo leaves out.
            let is_target_info = id.0 == TARGET_INFO;
            if !recorded.contains_key(id) && !self.may_be_more(id) && !is_target_info {
                differences.push(format!("{what} {} {values:?}: extra", show(id)));
            }
        }
    }

    /// D22: returns whether a series may be missing in the recording, or have a lower value there.
    fn may_be_more(&self, (_, labels): &SeriesId) -> bool {
        // A case cuts the names of labels.
        let is_virtual = |(name, value): (&String, &String)| {
            name.starts_with("connection_t") && value == "virtual_node"
        };
        self.more_virtual_nodes && labels.iter().any(is_virtual)
    }

    fn by_compared_id<'a, T>(
        &self,
        map: &'a BTreeMap<SeriesId, T>,
    ) -> BTreeMap<SeriesId, Vec<&'a T>> {
        let mut by_id: BTreeMap<SeriesId, Vec<&T>> = BTreeMap::new();
        for (id, value) in map {
            let mut id = id.clone();
            if let Some(label) = self.without_label {
                id.1.remove(label);
            }
            by_id.entry(id).or_default().push(value);
        }
        by_id
    }
}

/// D51: changes edges from a host to edges from the user.
fn called_by_user(host: &str, outcome: &Outcome) -> Outcome {
    let renamed = |id: &SeriesId| {
        let (name, mut labels) = id.clone();
        if let Some(client) = labels.get_mut("client").filter(|it| it.starts_with(host)) {
            "user".clone_into(client);
        }
        (name, labels)
    };
    let mut called = outcome.clone();
    called.samples.clear();
    for (id, value) in &outcome.samples {
        *called.samples.entry(renamed(id)).or_default() += value;
    }
    let exemplars = outcome.exemplars.iter();
    called.exemplars = exemplars
        .map(|(id, it)| (renamed(id), it.clone()))
        .collect();
    called
}

fn is_close(name: &str, want: f64, got: f64) -> bool {
    let tolerance = if name.ends_with("_sum") {
        SUM_TOLERANCE
    } else {
        COUNT_TOLERANCE
    };
    want == got || (want - got).abs() <= tolerance * want.abs().max(got.abs())
}

/// Returns whether two histograms are equal. Reset hints are not compared, because Tempo does not
/// write them.
fn is_same(want: &NativeHistogram, got: &NativeHistogram) -> bool {
    let close = |a: &f64, b: &f64| (a - b).abs() <= COUNT_TOLERANCE * a.abs().max(b.abs());
    is_close("_sum", want.sum, got.sum)
        && close(&want.count, &got.count)
        && want.counts.len() == got.counts.len()
        && want
            .counts
            .iter()
            .zip(&got.counts)
            .all(|(a, b)| close(a, b))
        && *want
            == NativeHistogram {
                count: want.count,
                sum: want.sum,
                counts: want.counts.clone(),
                ..got.clone()
            }
}

/// D25: pads trace ids to their full length, and removes those that consist of zeros.
fn padded(exemplars: &BTreeMap<SeriesId, (Labels, f64)>) -> BTreeMap<SeriesId, (Labels, f64)> {
    let mut exemplars = exemplars.clone();
    for (labels, _) in exemplars.values_mut() {
        for value in labels.values_mut() {
            *value = format!("{value:0>TRACE_ID_DIGITS$}");
        }
    }
    exemplars.retain(|_, (labels, _)| {
        let mut ids = labels.values();
        ids.any(|id| id.contains(|digit| digit != '0'))
    });
    exemplars
}

/// D3: keeps only the last bucket, which equals the count. [`check_buckets`] checks the others.
fn without_buckets(mut samples: BTreeMap<SeriesId, f64>) -> BTreeMap<SeriesId, f64> {
    samples.retain(|(_, labels), _| labels.get("le").is_none_or(|le| le == "+Inf"));
    samples
}

/// D3: checks that every histogram has exactly the configured bounds.
fn check_buckets(buckets: &[f64], ours: &BTreeMap<SeriesId, f64>, differences: &mut Vec<String>) {
    let mut bounds: BTreeMap<SeriesId, Vec<f64>> = BTreeMap::new();
    for (name, labels) in ours.keys() {
        let mut labels = labels.clone();
        if let Some(bound) = labels.remove("le").and_then(|le| le.parse().ok()) {
            bounds
                .entry((name.clone(), labels))
                .or_default()
                .push(bound);
        }
    }
    let mut wanted = buckets.to_vec();
    wanted.push(f64::INFINITY);
    for (id, mut got) in bounds {
        got.sort_by(f64::total_cmp);
        if got != wanted {
            differences.push(format!(
                "buckets {}: {wanted:?} wanted, {got:?} ours",
                show(&id)
            ));
        }
    }
}

fn show((name, labels): &SeriesId) -> String {
    format!("{name}{labels:?}")
}
