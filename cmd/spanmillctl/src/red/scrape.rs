//! Sums the request metrics or span metrics of a scrape by service, and computes their increase and quantiles.

use std::collections::{BTreeMap, HashMap};

use api::services::{AboveHighestBound, RequestStats};

use super::Kinds;
use super::samples::{self, Labels, ParseError, Sample};
use crate::compare::Distribution;

const REQUESTS: &str = "traces_requests_total";

/// The span metrics of one scrape, by series.
#[derive(Clone, Debug, Default)]
pub(super) struct Scrape(HashMap<Key, f64>);

/// The identity of a series.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Key {
    labels: Labels,
    counter: Counter,
}

/// The metric that a series belongs to.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Counter {
    Calls,
    Failures,
    /// The sum of all durations, in seconds.
    Duration,
    /// A histogram bucket, with the bits of its upper bound: `f64` itself has no `Hash`.
    Bucket(u64),
}

/// The names of a tenant's span metrics.
struct Names<'a> {
    calls: &'a str,
    durations: &'a str,
    /// The number of units of the durations in a second.
    per_second: f64,
}

impl<'a> Names<'a> {
    /// Finds the metrics by their help texts, because tenants can rename them.
    fn find(text: &'a str, kinds: Kinds) -> Self {
        let mut names = Self {
            calls: "traces_spanmetrics_calls_total",
            durations: "traces_spanmetrics_latency",
            per_second: 1.0,
        };
        let helps = text.lines().filter_map(|line| line.strip_prefix("# HELP "));
        for (name, help) in helps.filter_map(|line| line.split_once(' ')) {
            match help {
                "Spans, each counted with its weight" => names.calls = name,
                "Duration of spans in seconds" => names.durations = name,
                "Duration of spans in milliseconds" => {
                    (names.durations, names.per_second) = (name, 1e3);
                }
                _ => {}
            }
        }
        let has = |name: &str| text.lines().any(|line| line.starts_with(name));
        if has(REQUESTS) && (kinds != Kinds::All || !has(names.calls)) {
            return Self {
                calls: REQUESTS,
                durations: "traces_requests_duration_seconds",
                per_second: 1.0,
            };
        }
        names
    }
}

impl Scrape {
    /// Parses the span metrics of a text. Ignores all other metrics.
    pub(super) fn read(text: &str, kinds: Kinds) -> Result<Self, ParseError> {
        let mut scrape = Self::default();
        let names = Names::find(text, kinds);
        for sample in samples::parse(text) {
            let mut sample = sample?;
            let counter = match sample.name.strip_prefix(names.durations) {
                _ if sample.name == names.calls => Some(Counter::Calls),
                _ if sample.name == "traces_requests_failed_total" => {
                    (names.calls == REQUESTS).then_some(Counter::Failures)
                }
                Some("_sum") => {
                    sample.value /= names.per_second;
                    Some(Counter::Duration)
                }
                Some("_bucket") => sample
                    .label("le")
                    .and_then(|le| le.parse::<f64>().ok())
                    .map(|bound| Counter::Bucket((bound / names.per_second).to_bits())),
                _ => None,
            };
            let Some(counter) = counter else { continue };
            if is_wanted(&sample, kinds) {
                let Sample { labels, value, .. } = sample;
                scrape.0.insert(Key { labels, counter }, value);
            }
        }
        Ok(scrape)
    }

    /// Returns whether it was read from request metrics. Only those have a counter of failures.
    pub(super) fn has_only_requests(&self) -> bool {
        self.0.keys().any(|key| key.counter == Counter::Failures)
    }

    /// Returns whether the scrape has no span metrics.
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

/// Returns whether a series counts requests. A series without a span kind does, because tenants
/// can switch that label off.
fn is_wanted(sample: &Sample<'_>, kinds: Kinds) -> bool {
    kinds == Kinds::All
        || matches!(
            sample.label("span_kind"),
            None | Some("SPAN_KIND_SERVER" | "SPAN_KIND_CONSUMER")
        )
}

/// Requests between two scrapes, by service.
#[derive(Clone, Debug, Default)]
pub(super) struct Services(pub(super) BTreeMap<String, Red>);

/// Requests, errors and durations of a service.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Red {
    /// The number of requests.
    pub(super) calls: f64,
    /// The number of failed requests.
    pub(super) errors: f64,
    /// The sum of all durations, in seconds.
    seconds: f64,
    /// The upper bound in seconds and the cumulative count of each series of buckets.
    buckets: Vec<(f64, f64)>,
}

impl Services {
    /// Computes the increase from one scrape to the next. A counter that decreased was reset.
    pub(super) fn between(first: &Scrape, second: &Scrape) -> Self {
        let mut services = Self::default();
        for (key, value) in &second.0 {
            let before = first.0.get(key).copied().unwrap_or(0.0);
            let increase = if *value < before {
                *value
            } else {
                value - before
            };
            let label = |name| key.labels.get(name).map(String::as_str);
            let service = label("service").or(label("service_name"));
            let service = service.unwrap_or(match label("metric_overflow") {
                Some(_) => "(overflow)",
                None => "(no service)",
            });
            let red = services.0.entry(service.to_owned()).or_default();
            match key.counter {
                Counter::Calls => {
                    red.calls += increase;
                    if label("status_code") == Some("STATUS_CODE_ERROR") {
                        red.errors += increase;
                    }
                }
                Counter::Failures => red.errors += increase,
                Counter::Duration => red.seconds += increase,
                Counter::Bucket(bits) => red.buckets.push((f64::from_bits(bits), increase)),
            }
        }

        services
    }

    /// Returns whether there were no requests.
    pub(super) fn is_idle(&self) -> bool {
        self.0.values().all(|red| red.calls == 0.0)
    }
}

impl Red {
    /// Returns the rates for a period of `seconds`.
    pub(super) fn requests(&self, seconds: f64) -> RequestStats {
        let durations = Distribution::cumulative(self.buckets.clone());
        let timed = durations.count();
        let quantile = |quantile| (timed > 0.0).then(|| durations.quantile(quantile));
        RequestStats {
            per_second: self.calls / seconds,
            errors_per_second: self.errors / seconds,
            differs_from_status: false,
            mean_seconds: (timed > 0.0).then(|| self.seconds / timed),
            lowest_bound_seconds: durations.lowest_bound(),
            p50_seconds: quantile(0.5),
            p95_seconds: quantile(0.95),
            p99_seconds: quantile(0.99),
            above_highest_bound: AboveHighestBound {
                p50: durations.is_above_highest_bound(0.5),
                p95: durations.is_above_highest_bound(0.95),
                p99: durations.is_above_highest_bound(0.99),
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn request_metrics_take_precedence_unless_all_spans_are_wanted() {
        let text = "traces_spanmetrics_calls_total 20\ntraces_requests_total 10\ntraces_requests_failed_total 3\n";
        for (kinds, want) in [(Kinds::Served, (10.0, 3.0)), (Kinds::All, (20.0, 0.0))] {
            let services =
                Services::between(&Scrape::default(), &Scrape::read(text, kinds).unwrap());
            let red = &services.0["(no service)"];
            assert_eq!((red.calls, red.errors), want);
        }
    }

    fn calls(service: &str, kind: &str, status: &str, value: u32) -> String {
        format!(
            "traces_spanmetrics_calls_total{{service=\"{service}\",span_kind=\"SPAN_KIND_{kind}\",\
             status_code=\"STATUS_CODE_{status}\"}} {value}\n"
        )
    }

    #[test]
    fn failures_in_overflow_series_count() {
        let overflow = |labels: &str, value: u32| {
            format!(
                "traces_spanmetrics_calls_total{{metric_overflow=\"true\",{labels}\
                 status_code=\"STATUS_CODE_ERROR\"}} {value}\n"
            )
        };
        let before = calls("shop", "SERVER", "UNSET", 1);
        let named = overflow("service=\"shop\",span_kind=\"SPAN_KIND_SERVER\",", 3);
        let after = calls("shop", "SERVER", "UNSET", 2) + &named + &overflow("", 5);
        let Services(services) = Services::between(&scrape(&before), &scrape(&after));
        let counts =
            ["shop", "(overflow)"].map(|name| (services[name].calls, services[name].errors));
        assert_eq!(counts, [(4.0, 3.0), (5.0, 5.0)]);
    }

    fn scrape(text: &str) -> Scrape {
        Scrape::read(text, Kinds::Served).unwrap()
    }

    #[test]
    fn increases_are_summed_by_service() {
        let first = calls("a", "SERVER", "UNSET", 10) + &calls("a", "SERVER", "ERROR", 1);
        let second = calls("a", "SERVER", "UNSET", 30)
            + &calls("a", "SERVER", "ERROR", 6)
            + &calls("a", "CLIENT", "UNSET", 99)
            + &calls("b", "CONSUMER", "UNSET", 4);
        let services = Services::between(&scrape(&first), &scrape(&second)).0;
        let read: Vec<_> = services
            .iter()
            .map(|(name, red)| (name.as_str(), red.calls, red.errors))
            .collect();
        assert_eq!(read, [("a", 25.0, 5.0), ("b", 4.0, 0.0)]);

        let all = Scrape::read(&second, Kinds::All).unwrap();
        let services = Services::between(&Scrape::default(), &all).0;
        assert_eq!(services["a"].calls, 135.0);
    }

    #[test]
    fn counter_that_decreased_was_reset() {
        let before = scrape(&calls("a", "SERVER", "UNSET", 100));
        let after = scrape(&calls("a", "SERVER", "UNSET", 7));
        assert_eq!(Services::between(&before, &after).0["a"].calls, 7.0);
        assert!(Services::between(&after, &after).is_idle());
    }

    /// Values that Prometheus gives for the same buckets.
    #[test]
    fn quantiles_are_interpolated_like_prometheus() {
        let mut text = String::new();
        for (le, count) in [("0.1", 10), ("0.2", 30), ("0.4", 30), ("+Inf", 40)] {
            text += &format!(
                "traces_spanmetrics_latency_bucket{{service=\"a\",span_name=\"x\",le=\"{le}\"}} {count}\n\
                 traces_spanmetrics_latency_bucket{{service=\"a\",span_name=\"y\",le=\"{le}\"}} {count}\n"
            );
        }
        let services = Services::between(&Scrape::default(), &scrape(&text)).0;
        for (quantile, want) in [
            (0.125, 0.05),
            (0.25, 0.1),
            (0.5, 0.15),
            (0.75, 0.2),
            (0.99, 0.4),
        ] {
            let got = Distribution::cumulative(services["a"].buckets.clone()).quantile(quantile);
            assert!((got - want).abs() < 1e-12, "{quantile}: {got}");
        }
        assert_eq!(Red::default().requests(1.0).p50_seconds, None);
    }
}
