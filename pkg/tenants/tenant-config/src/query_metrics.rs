//! Settings of query metrics: counters that a tenant defines by TraceQL queries.

use query_syntax::ast::{Attribute, Body, Field, Function, Intrinsic, MetricsExpr, MetricsQuery};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::metric_names::metric_name_problem;

/// Maximum number of query metrics of a tenant. Each one is evaluated at every collection.
pub(crate) const MAX_QUERY_METRICS: usize = 50;

/// Prefix of the names of generated metrics.
const GENERATED_PREFIX: &str = "traces_";

/// A counter that is calculated by a TraceQL query.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct QueryMetricConfig {
    /// Name of the metric. By convention, counters end with `_total`. Default: none.
    pub name: String,
    /// TraceQL query, such as `{ status = error } | count_over_time() by (resource.service.name)`. Its
    /// function is `count_over_time()`, `rate()` or `sum_over_time(...)`: the metric is a counter, for
    /// which PromQL's `rate()` works. Attributes in `by` become labels without their scope, with `_`
    /// instead of other characters: `service_name`. Default: none.
    pub query: String,
}

/// A query that can become a counter.
#[derive(Clone, Debug, PartialEq)]
pub struct CounterQuery {
    /// The syntax tree. Its function gives the increase of the counter.
    pub query: query_syntax::ast::Query,
    /// The attributes in `by`.
    pub labels: Vec<CounterLabel>,
}

/// An attribute that becomes a label.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CounterLabel {
    /// The attribute, as written in the query.
    pub attribute: String,
    /// The name of the label.
    pub name: String,
}

impl QueryMetricConfig {
    /// Parses the query.
    ///
    /// # Errors
    ///
    /// The reason why it cannot become a counter.
    pub fn parse(&self) -> Result<CounterQuery, String> {
        let mut query =
            query_syntax::parse_setting(&self.query).map_err(|error| error.to_string())?;
        let counted = match &mut query.body {
            Body::Metrics(MetricsExpr::Query(counted)) => counted,
            Body::Metrics(_) => {
                return Err(
                    "uses operators on its results: define a metric for each part, and \
                     calculate in PromQL"
                        .to_owned(),
                );
            }
            Body::Spans(_) => {
                return Err(
                    "selects spans, but counts nothing: add `| count_over_time()`".to_owned(),
                );
            }
        };
        check_function(counted)?;
        let mut labels: Vec<CounterLabel> = Vec::new();
        for attribute in &counted.by {
            let label = label_name(attribute)?;
            if labels.iter().any(|known| known.name == label) {
                return Err(format!("has two labels named {label:?}"));
            }
            labels.push(CounterLabel {
                attribute: attribute.text.clone(),
                name: label,
            });
        }
        if counted.function == Function::Rate {
            // The counter has the number of spans. PromQL calculates the rate.
            counted.function = Function::CountOverTime;
        }
        Ok(CounterQuery { query, labels })
    }

    /// Returns a problem with the name.
    pub(crate) fn name_problem(&self) -> Option<String> {
        let name = &self.name;
        if let Some(problem) = metric_name_problem(name) {
            return Some(problem);
        }
        name.starts_with(GENERATED_PREFIX).then(|| {
            format!("{name:?} could be the name of a generated metric: use a name without {GENERATED_PREFIX:?}")
        })
    }
}

/// Checks that values of different intervals can be added up.
fn check_function(counted: &MetricsQuery) -> Result<(), String> {
    let instead = match &counted.function {
        Function::Rate | Function::CountOverTime | Function::SumOverTime(_) => return Ok(()),
        Function::MinOverTime(_)
        | Function::MaxOverTime(_)
        | Function::QuantileOverTime(..)
        | Function::HistogramOverTime(_) => "use the span metrics' histogram",
        Function::AvgOverTime(_) => {
            "define metrics with sum_over_time and count_over_time, and divide them in PromQL"
        }
        Function::Compare { .. } => "use it in a query for a chart",
    };
    let name = counted.function.name();
    Err(format!(
        "{name} cannot become a counter, because its results cannot be added up: {instead}"
    ))
}

/// Returns the label name of an attribute: its key without the scope.
///
/// # Errors
///
/// If each span or trace would have its own series.
fn label_name(attribute: &Attribute) -> Result<String, String> {
    let key = match &attribute.field {
        Field::AnyScope(key) | Field::Scoped(_, key) => key.as_str(),
        Field::Intrinsic(intrinsic) => match intrinsic {
            Intrinsic::Name => "span_name",
            Intrinsic::Kind => "span_kind",
            Intrinsic::Status => "status",
            Intrinsic::StatusMessage => "status_message",
            Intrinsic::RootName => "root_name",
            Intrinsic::RootServiceName => "root_service",
            Intrinsic::EventName => "event_name",
            Intrinsic::InstrumentationName => "scope_name",
            Intrinsic::InstrumentationVersion => "scope_version",
            Intrinsic::Duration
            | Intrinsic::SpanId
            | Intrinsic::ParentId
            | Intrinsic::ChildCount
            | Intrinsic::TraceDuration
            | Intrinsic::TraceId
            | Intrinsic::NestedSetLeft
            | Intrinsic::NestedSetRight
            | Intrinsic::NestedSetParent
            | Intrinsic::EventTimeSinceStart
            | Intrinsic::LinkTraceId
            | Intrinsic::LinkSpanId => {
                return Err(format!(
                    "groups by {}, which would make a series for almost every span",
                    attribute.text
                ));
            }
        },
    };
    let mut label: String = key
        .chars()
        .map(|c| if c.is_ascii_alphanumeric() { c } else { '_' })
        .collect();
    if label.starts_with(|first: char| first.is_ascii_digit()) || label.starts_with("__") {
        label.insert_str(0, "attribute_");
    }
    Ok(label)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(query: &str) -> Result<CounterQuery, String> {
        let config = QueryMetricConfig {
            name: "errors_total".to_owned(),
            query: query.to_owned(),
        };
        config.parse()
    }

    #[test]
    fn labels_are_keys_without_their_scope() {
        for (by, labels) in [
            ("resource.service.name", &["service_name"][..]),
            ("name, kind, status", &["span_name", "span_kind", "status"]),
            ("span.http.route, .tier", &["http_route", "tier"]),
            (r#"span."a b", span.5xx"#, &["a_b", "attribute_5xx"]),
        ] {
            let query = parse(&format!("{{ status = error }} | rate() by ({by})"));
            let names: Vec<_> = { query.unwrap().labels.into_iter() }
                .map(|label| label.name)
                .collect();
            assert_eq!(names, labels, "{by}");
        }
    }

    #[test]
    fn queries_that_cannot_become_a_counter_are_rejected_with_the_reason() {
        for (query, reason) in [
            ("{ status = error }", "counts nothing"),
            (
                "{} | avg_over_time(duration)",
                "avg_over_time cannot become a counter",
            ),
            ("{} | quantile_over_time(duration, .9)", "histogram"),
            ("{} | compare({ status = error })", "compare cannot become"),
            ("{} | rate() by (trace:id)", "almost every span"),
            (
                "{} | rate() by (span.x, resource.x)",
                "two labels named \"x\"",
            ),
            ("{} | rate() > 3", "uses operators on its results"),
            ("{ status = } | rate()", "line 1"),
        ] {
            let error = parse(query).unwrap_err();
            assert!(error.contains(reason), "{query}: {error}");
        }
    }

    #[test]
    fn names_are_metric_names_that_no_generated_metric_has() {
        for (name, is_accepted) in [
            ("checkout_errors_total", true),
            ("a:b", true),
            ("", false),
            ("5xx", false),
            ("a-b", false),
            ("traces_spanmetrics_calls_total", false),
        ] {
            let config = QueryMetricConfig {
                name: name.to_owned(),
                query: String::new(),
            };
            assert_eq!(config.name_problem().is_none(), is_accepted, "{name}");
        }
    }
}
