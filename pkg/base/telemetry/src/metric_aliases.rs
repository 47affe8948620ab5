//! Exposes existing metrics under additional names, such as those of Tempo.
//!
//! The values are read from the OpenMetrics text of a scrape, so that nothing has to be counted
//! twice.

use std::collections::HashMap;
use std::fmt::Write;

use encoding::prometheus_text::SampleLine;
use indexmap::IndexMap;

/// Stands for the name of the family in [`AliasSamples`], because names are more than half of the text.
const SHORT_NAME: &str = "_";

/// An additional name for existing metrics.
#[derive(Clone, Copy, Debug)]
pub struct MetricAlias {
    /// The name, for a counter without `_total`.
    pub name: &'static str,
    /// Its type.
    pub kind: AliasKind,
    /// The existing metrics. Samples with the same resulting labels are summed.
    pub of: &'static [AliasSource],
    /// Its labels. A label is left out if the sample does not have it.
    pub labels: &'static [(&'static str, AliasLabel)],
}

/// The type of a [`MetricAlias`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AliasKind {
    /// Its samples are named with `_total`.
    Counter,
    /// A counter whose samples are not named with `_total`, as in Tempo. OpenMetrics requires that
    /// suffix for counters, so the type in the text is `unknown`.
    CounterWithoutTotal,
    /// A value that goes up and down.
    Gauge,
    /// Classic buckets. Those of metrics that are summed must be the same.
    Histogram,
}

/// The source of the samples of a [`MetricAlias`].
#[derive(Clone, Copy, Debug)]
pub struct AliasSource {
    /// The name of the samples, as in [`crate::MetricDescription`].
    pub metric: &'static str,
    /// A label and its accepted values; `None` to use all samples.
    pub only: Option<(&'static str, &'static [&'static str])>,
}

/// The value of a label.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AliasLabel {
    /// The value of this label of the sample.
    Of(&'static str),
    /// A fixed text.
    Text(&'static str),
}

/// The sample lines of the sources of aliases, by the name of their family.
#[derive(Debug)]
pub(crate) struct AliasSamples(HashMap<&'static str, String>);

impl AliasKind {
    /// Returns the name of the type, as in [`crate::MetricDescription`].
    pub fn name(self) -> &'static str {
        match self {
            Self::Counter | Self::CounterWithoutTotal => "counter",
            Self::Gauge => "gauge",
            Self::Histogram => "histogram",
        }
    }

    fn openmetrics(self) -> &'static str {
        match self {
            Self::CounterWithoutTotal => "unknown",
            other => other.name(),
        }
    }

    /// Returns the suffix of a sample name, for a source sample with `suffix`.
    fn suffix(self, suffix: &str) -> &str {
        match self {
            Self::Counter => "_total",
            Self::CounterWithoutTotal | Self::Gauge => "",
            Self::Histogram => suffix,
        }
    }
}

impl MetricAlias {
    /// Returns the name of its samples; for a histogram without their suffixes.
    pub fn sample_name(&self) -> String {
        format!("{}{}", self.name, self.kind.suffix(""))
    }

    /// Returns the help text, which names the sources.
    pub fn meaning(&self) -> String {
        let mut text = String::from("As ");
        for (place, of) in self.of.iter().enumerate() {
            let and = if place == 0 { "" } else { " and " };
            // Writing to a string does not fail.
            let _ = write!(text, "{and}{}", of.metric);
            if let Some((label, values)) = of.only {
                let _ = write!(text, " with {label} {}", values.join(", "));
            }
        }
        text
    }

    /// Appends its OpenMetrics text, unless it has no sample.
    pub(crate) fn write(&self, samples: &AliasSamples, out: &mut String) {
        let mut values = IndexMap::<String, String>::new();
        for of in self.of {
            let family = samples.0.get(of.family()).map_or("", String::as_str);
            for sample in family.lines().flat_map(SampleLine::parse) {
                let is_meant = of.only.is_none_or(|(label, only)| {
                    sample.label(label).is_some_and(|v| only.contains(&v))
                });
                if is_meant && let Some(suffix) = sample.name.strip_prefix(SHORT_NAME) {
                    values
                        .entry(self.series(&sample, suffix))
                        .and_modify(|value| *value = sum(value, sample.value))
                        .or_insert_with(|| sample.value.to_owned());
                }
            }
        }
        if values.is_empty() {
            return;
        }
        let (name, kind) = (self.name, self.kind.openmetrics());
        let _ = writeln!(
            out,
            "# HELP {name} {}.\n# TYPE {name} {kind}",
            self.meaning()
        );
        for (series, value) in values {
            let _ = writeln!(out, "{series} {value}");
        }
    }

    /// Returns the name and the labels for a source sample, whose name has `suffix` after that of
    /// its family.
    fn series(&self, sample: &SampleLine<'_>, suffix: &str) -> String {
        let mut text = format!("{}{}", self.name, self.kind.suffix(suffix));
        let mut open = '{';
        for (name, from) in self.labels {
            let value = match from {
                AliasLabel::Of(label) => sample.label(label),
                AliasLabel::Text(text) => Some(*text),
            };
            if let Some(value) = value {
                let _ = write!(text, "{open}{name}=\"{value}\"");
                open = ',';
            }
        }
        if open == ',' {
            text.push('}');
        }
        text
    }
}

impl AliasSource {
    /// Returns the name of the metric family in OpenMetrics: the name of the samples without the
    /// suffix of the type.
    fn family(&self) -> &'static str {
        let suffixes = ["_total", "_info"].into_iter();
        let mut stripped = suffixes.filter_map(|suffix| self.metric.strip_suffix(suffix));
        stripped.next().unwrap_or(self.metric)
    }
}

impl AliasSamples {
    /// Returns a place for the sources of aliases.
    pub(crate) fn new(aliases: &[MetricAlias]) -> Self {
        let sources = aliases.iter().flat_map(|alias| alias.of);
        Self(sources.map(|of| (of.family(), String::new())).collect())
    }

    /// Keeps the samples in the OpenMetrics text of one metric, if it is a source.
    pub(crate) fn read(&mut self, text: &str) {
        let help = text.strip_prefix("# HELP ");
        if let Some((name, _)) = help.and_then(|help| help.split_once(' '))
            && let Some(kept) = self.0.get_mut(name)
        {
            // Label values escape line breaks.
            for rest in text.lines().filter_map(|line| line.strip_prefix(name)) {
                kept.extend([SHORT_NAME, rest, "\n"]);
            }
            kept.shrink_to_fit();
        }
    }
}

/// Adds two values. Whole numbers stay exact above 2^53, where a float would be rounded.
fn sum(one: &str, other: &str) -> String {
    let whole = |text: &str| text.parse::<u64>().ok();
    let float = |text: &str| text.parse().unwrap_or(f64::NAN);
    match whole(one).and_then(|one| one.checked_add(whole(other)?)) {
        Some(sum) => sum.to_string(),
        None => (float(one) + float(other)).to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "\
# HELP a_spans Spans.
# TYPE a_spans counter
a_spans_total{tenant=\"x\",reason=\"late\"} 9007199254740993
a_spans_total{tenant=\"x\",reason=\"full\"} 2
a_spans_total{reason=\"full\",tenant=\"\\\"},{y=\\\\\"} 3
# HELP a_took_seconds Time.
# TYPE a_took_seconds histogram
a_took_seconds_sum{by=\"grpc\"} 0.5
a_took_seconds_count{by=\"grpc\"} 2
a_took_seconds_bucket{le=\"0.1\",by=\"grpc\"} 1
a_took_seconds_bucket{le=\"+Inf\",by=\"grpc\"} 2
a_took_seconds_sum{by=\"http\"} 0.25
a_took_seconds_count{by=\"http\"} 1
a_took_seconds_bucket{le=\"0.1\",by=\"http\"} 0
a_took_seconds_bucket{le=\"+Inf\",by=\"http\"} 1
# HELP a_spans_waiting Spans.
# TYPE a_spans_waiting gauge
a_spans_waiting 7
";

    fn written(name: MetricAlias) -> Vec<String> {
        let (mut samples, mut added) = (AliasSamples::new(&[name]), String::new());
        for metric in TEXT.split("# HELP ") {
            samples.read(&format!("# HELP {metric}"));
        }
        name.write(&samples, &mut added);
        added.lines().map(str::to_owned).collect()
    }

    const TENANT: (&str, AliasLabel) = ("user", AliasLabel::Of("tenant"));

    #[test]
    fn samples_with_the_same_labels_are_summed_to_the_last_digit() {
        let spans = MetricAlias {
            name: "b_spans",
            kind: AliasKind::Counter,
            of: &[AliasSource {
                metric: "a_spans_total",
                only: None,
            }],
            labels: &[TENANT, ("type", AliasLabel::Text("span"))],
        };
        assert_eq!(spans.sample_name(), "b_spans_total");
        assert_eq!(
            written(spans),
            [
                "# HELP b_spans As a_spans_total.",
                "# TYPE b_spans counter",
                "b_spans_total{user=\"x\",type=\"span\"} 9007199254740995",
                "b_spans_total{user=\"\\\"},{y=\\\\\",type=\"span\"} 3",
            ]
        );
    }

    #[test]
    fn only_samples_with_a_value_that_is_named_count_and_metrics_add_up() {
        let full = MetricAlias {
            name: "b_full",
            kind: AliasKind::CounterWithoutTotal,
            of: &[
                AliasSource {
                    metric: "a_spans_total",
                    only: Some(("reason", &["full", "other"])),
                },
                AliasSource {
                    metric: "a_spans_waiting",
                    only: None,
                },
            ],
            labels: &[],
        };
        assert_eq!(
            written(full),
            [
                "# HELP b_full As a_spans_total with reason full, other and a_spans_waiting.",
                "# TYPE b_full unknown",
                "b_full 12",
            ]
        );
        let none = [AliasSource {
            metric: "a_spans_total",
            only: Some(("reason", &["other"])),
        }];
        let of = Box::leak(Box::new(none));
        assert_eq!(written(MetricAlias { of, ..full }), [""; 0]);
    }

    #[test]
    fn histograms_keep_their_buckets_in_order() {
        let took = MetricAlias {
            name: "b_seconds",
            kind: AliasKind::Histogram,
            of: &[AliasSource {
                metric: "a_took_seconds",
                only: None,
            }],
            labels: &[("le", AliasLabel::Of("le"))],
        };
        assert_eq!(
            written(took),
            [
                "# HELP b_seconds As a_took_seconds.",
                "# TYPE b_seconds histogram",
                "b_seconds_sum 0.75",
                "b_seconds_count 3",
                "b_seconds_bucket{le=\"0.1\"} 1",
                "b_seconds_bucket{le=\"+Inf\"} 3",
            ]
        );
    }
}
