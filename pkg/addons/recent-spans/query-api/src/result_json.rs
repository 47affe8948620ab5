//! The results of queries in protobuf JSON, as Tempo writes it. Grafana reads it strictly into protobuf
//! messages, so there may be no other fields.
//!
//! A response can have millions of values, so it is written one series or trace at a time.

use query_syntax::Value;
use serde::{Serialize, Serializer};
use serde_json::{Map, Value as Json, json};
use traceql::eval::summary::SummaryGroup;
use traceql::results::{
    Exemplar, FoundSpan, FoundTrace, Label, ResultSet, Sample, SearchResult, Series, SpanSet,
};

use super::grpc::messages::static_value;
use super::json_object::{Object, double};
use super::until_stopped;

/// A list whose elements are converted by a function while it is written.
struct List<'a, T, W>(&'a [T], fn(&'a T) -> W);

#[derive(Serialize)]
struct MetricsResponse<'a, W> {
    series: List<'a, Series, W>,
    metrics: Json,
    #[serde(skip_serializing_if = "Option::is_none")]
    status: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    message: Option<&'a str>,
}

#[derive(Serialize)]
struct SearchResponse<'a> {
    traces: List<'a, FoundTrace, Json>,
    metrics: Json,
}

#[derive(Serialize)]
struct SeriesJson<'a> {
    labels: Json,
    samples: List<'a, Sample, SampleJson>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    exemplars: Vec<Json>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct SampleJson {
    timestamp_ms: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<Json>,
}

impl<'a, T, W: Serialize> Serialize for List<'a, T, W> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(until_stopped(self.0).map(self.1))
    }
}

/// Returns the response of a range query. `incomplete` is why the result is not complete.
pub(super) fn range<'a>(result: &'a ResultSet, incomplete: Option<&'a str>) -> impl Serialize {
    metrics_response(List(&result.series, series), incomplete)
}

/// Returns the response of an instant query.
pub(super) fn instant<'a>(result: &'a ResultSet, incomplete: Option<&'a str>) -> impl Serialize {
    metrics_response(List(&result.series, instant_series), incomplete)
}

/// Returns the response of a search.
pub(super) fn search(result: &SearchResult, is_complete: bool) -> impl Serialize {
    SearchResponse {
        traces: List(&result.traces, trace),
        // Tempo's response has no other field for an incomplete result.
        metrics: json!({"completedJobs": 1, "totalJobs": if is_complete { 1 } else { 2 }}),
    }
}

/// Returns the response of `/api/metrics/summary`. `by` are the attributes as the request has them.
pub(super) fn summary(by: &[String], groups: &[SummaryGroup]) -> Json {
    let mut response = Object::default();
    response.list("summaries", groups, |group| {
        let mut object = Object::default();
        object.add("spanCount", group.spans.to_string());
        object.long("errorSpanCount", group.errors);
        let labels = by.iter().zip(&group.values);
        let labels = labels.map(|(key, value)| json!({"key": key, "value": typed_value(value)}));
        object.add("series", labels.collect::<Json>());
        let [p50, p90, p95, p99] = group.quantiles_ns;
        for (name, value) in [("p99", p99), ("p95", p95), ("p90", p90), ("p50", p50)] {
            object.long(name, value);
        }
        object.finish()
    });
    response.finish()
}

fn metrics_response<'a, W>(
    series: List<'a, Series, W>,
    incomplete: Option<&'a str>,
) -> MetricsResponse<'a, W> {
    MetricsResponse {
        series,
        metrics: json!({"completedJobs": 1, "totalJobs": 1}),
        status: incomplete.map(|_| "PARTIAL"),
        message: incomplete,
    }
}

fn series(series: &Series) -> SeriesJson<'_> {
    SeriesJson {
        labels: until_stopped(&series.labels).map(label).collect(),
        samples: List(&series.samples, |sample| SampleJson {
            timestamp_ms: sample.timestamp_ms.to_string(),
            value: non_zero(sample.value),
        }),
        exemplars: until_stopped(&series.exemplars).map(exemplar).collect(),
    }
}

fn instant_series(series: &Series) -> Json {
    let mut object = Object::default();
    object.add(
        "labels",
        until_stopped(&series.labels).map(label).collect::<Json>(),
    );
    let value = series.samples.first().map_or(0.0, |sample| sample.value);
    object.set("value", non_zero(value));
    object.finish()
}

fn exemplar(exemplar: &Exemplar) -> Json {
    let mut object = Object::default();
    object.add(
        "labels",
        until_stopped(&exemplar.labels).map(label).collect::<Json>(),
    );
    object.set("value", non_zero(exemplar.value));
    object.add("timestampMs", exemplar.timestamp_ms.to_string());
    object.finish()
}

fn label(label: &Label) -> Json {
    json!({"key": *label.key, "value": any_value(&label.value)})
}

fn any_value(value: &Value) -> Json {
    match value {
        Value::Nil => json!({"stringValue": "nil"}),
        Value::String(text) => json!({"stringValue": **text}),
        Value::Int(value) => json!({"intValue": value.to_string()}),
        Value::Float(value) => json!({"doubleValue": number(*value)}),
        Value::Bool(value) => json!({"boolValue": value}),
        Value::Array(values) => {
            json!({"arrayValue": {"values": until_stopped(values).map(any_value).collect::<Json>()}})
        }
        // In labels, these are text.
        Value::Duration(_) | Value::Status(_) | Value::Kind(_) => any_value(&value.to_label()),
    }
}

/// Returns Tempo's message `TraceQLStatic`.
fn typed_value(value: &Value) -> Json {
    let (value, mut object) = (static_value(value), Object::default());
    object.set("type", value.r#type);
    object.long("n", value.n);
    object.set("f", non_zero(value.f));
    object.set("s", value.s);
    object.set("b", value.b);
    object.long("d", value.d.cast_signed());
    object.set("status", value.status);
    object.set("kind", value.kind);
    object.finish()
}

fn trace(trace: &FoundTrace) -> Json {
    let mut object = Object::default();
    object.add(
        "traceID",
        format!("{:032x}", u128::from_be_bytes(trace.trace_id)),
    );
    object.set("rootServiceName", &*trace.root_service);
    object.set("rootTraceName", &*trace.root_name);
    object.add("startTimeUnixNano", trace.start_ns.to_string());
    object.set("durationMs", trace.duration_ns / 1_000_000);
    let sets: Vec<_> = until_stopped(&trace.span_sets).map(span_set).collect();
    // Older clients read only the first set.
    object.set("spanSet", trace.span_sets.first().map(span_set));
    object.add("spanSets", sets);
    let services = trace.services.iter().map(|service| {
        let mut counts = Object::default();
        counts.add("spanCount", service.spans);
        counts.set("errorCount", service.errors);
        (service.name.to_string(), counts.finish())
    });
    object.set("serviceStats", services.collect::<Map<_, _>>());
    object.finish()
}

fn span_set(set: &SpanSet) -> Json {
    let mut object = Object::default();
    object.add(
        "spans",
        until_stopped(&set.spans).map(span).collect::<Json>(),
    );
    object.add("matched", set.matched);
    object.list("attributes", &set.attributes, label);
    object.finish()
}

fn span(span: &FoundSpan) -> Json {
    let mut object = Object::default();
    object.add("spanID", format!("{:016x}", span.span_id));
    object.set("name", span.name.as_deref().unwrap_or_default());
    object.add("startTimeUnixNano", span.start_ns.to_string());
    object.long("durationNanos", span.duration_ns);
    object.list("attributes", &span.attributes, label);
    object.finish()
}

/// Returns a floating-point number. Whole numbers have no decimal point.
fn number(value: f64) -> Json {
    const MAX_WHOLE: f64 = 9_007_199_254_740_992.0;
    match value.fract() == 0.0 && value.abs() < MAX_WHOLE {
        true => (value as i64).into(),
        false => double(value),
    }
}

fn non_zero(value: f64) -> Option<Json> {
    (value != 0.0).then(|| number(value))
}

#[cfg(test)]
mod tests;
