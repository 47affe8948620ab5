//! Conversion of results to Tempo's protobuf messages.

use proto::otlp::common::any_value::Value as ProtoValue;
use proto::otlp::common::{AnyValue, ArrayValue, KeyValue};
use proto::tempopb;
use query_syntax::Value;
use query_syntax::value::{Kind, Status};
use traceql::eval::summary::SummaryGroup;
use traceql::results::{Exemplar, FoundSpan, FoundTrace, Label, Series, SpanSet};

use crate::until_stopped;

/// The statistics of each response. Clients take the ratio of the jobs as progress.
pub(super) const METRICS: tempopb::SearchMetrics = tempopb::SearchMetrics {
    inspected_traces: 0,
    inspected_bytes: 0,
    total_blocks: 0,
    completed_jobs: 1,
    total_jobs: 1,
    total_block_bytes: 0,
    inspected_spans: 0,
};

pub(super) fn time_series(series: Series) -> tempopb::TimeSeries {
    let samples = series.samples.into_iter();
    tempopb::TimeSeries {
        labels: labels(&series.labels),
        samples: samples
            .map(|sample| tempopb::Sample {
                value: sample.value,
                timestamp_ms: sample.timestamp_ms.cast_signed(),
            })
            .collect(),
        exemplars: series.exemplars.iter().map(exemplar).collect(),
    }
}

pub(super) fn instant_series(series: Series) -> tempopb::InstantSeries {
    tempopb::InstantSeries {
        labels: labels(&series.labels),
        value: series.samples.first().map_or(0.0, |sample| sample.value),
    }
}

fn exemplar(exemplar: &Exemplar) -> tempopb::Exemplar {
    tempopb::Exemplar {
        labels: labels(&exemplar.labels),
        value: exemplar.value,
        timestamp_ms: exemplar.timestamp_ms.cast_signed(),
    }
}

fn labels(labels: &[Label]) -> Vec<KeyValue> {
    let label = |label: &Label| KeyValue {
        key: label.key.to_string(),
        value: Some(any_value(&label.value)),
        ..KeyValue::default()
    };
    until_stopped(labels).map(label).collect()
}

/// Returns the value of a label. Statuses, kinds and durations are text.
fn any_value(value: &Value) -> AnyValue {
    let value = match value {
        Value::Nil => ProtoValue::StringValue("nil".to_owned()),
        Value::String(text) => ProtoValue::StringValue(text.to_string()),
        Value::Int(number) => ProtoValue::IntValue(*number),
        Value::Float(number) => ProtoValue::DoubleValue(*number),
        Value::Bool(value) => ProtoValue::BoolValue(*value),
        Value::Array(values) => ProtoValue::ArrayValue(ArrayValue {
            values: until_stopped(values).map(any_value).collect(),
        }),
        Value::Duration(_) | Value::Status(_) | Value::Kind(_) => {
            return any_value(&value.to_label());
        }
    };
    AnyValue { value: Some(value) }
}

pub(super) fn found_trace(trace: &FoundTrace) -> tempopb::TraceSearchMetadata {
    let services = trace.services.iter().map(|service| {
        let stats = tempopb::ServiceStats {
            span_count: saturate(service.spans),
            error_count: saturate(service.errors),
        };
        (service.name.to_string(), stats)
    });
    tempopb::TraceSearchMetadata {
        trace_id: format!("{:032x}", u128::from_be_bytes(trace.trace_id)),
        root_service_name: trace.root_service.to_string(),
        root_trace_name: trace.root_name.to_string(),
        start_time_unix_nano: trace.start_ns,
        duration_ms: saturate(trace.duration_ns / 1_000_000),
        // Older clients read only the first set.
        span_set: trace.span_sets.first().map(span_set),
        span_sets: trace.span_sets.iter().map(span_set).collect(),
        service_stats: services.collect(),
    }
}

fn span_set(set: &SpanSet) -> tempopb::SpanSet {
    tempopb::SpanSet {
        spans: until_stopped(&set.spans).map(found_span).collect(),
        matched: saturate(set.matched as u64),
        attributes: labels(&set.attributes),
    }
}

fn found_span(span: &FoundSpan) -> tempopb::Span {
    tempopb::Span {
        span_id: format!("{:016x}", span.span_id),
        name: span.name.as_deref().unwrap_or_default().to_owned(),
        start_time_unix_nano: span.start_ns,
        duration_nanos: span.duration_ns,
        attributes: labels(&span.attributes),
    }
}

/// Returns a group of `GetMetrics`, which leaves the quantiles to the client.
pub(super) fn span_metrics(by: &[String], group: &SummaryGroup) -> tempopb::SpanMetrics {
    let buckets = group.buckets.iter();
    tempopb::SpanMetrics {
        latency_histogram: buckets
            .map(|(bucket, count)| tempopb::RawHistogram {
                bucket: u64::from(*bucket),
                count: *count,
            })
            .collect(),
        series: typed_labels(by, &group.values),
        errors: group.errors,
    }
}

pub(super) fn summary(by: &[String], group: &SummaryGroup) -> tempopb::SpanMetricsSummary {
    let [p50, p90, p95, p99] = group.quantiles_ns;
    tempopb::SpanMetricsSummary {
        span_count: group.spans,
        error_span_count: group.errors,
        series: typed_labels(by, &group.values),
        p99,
        p95,
        p90,
        p50,
    }
}

fn typed_labels(by: &[String], values: &[Value]) -> Vec<tempopb::KeyValue> {
    let pairs = until_stopped(by).zip(values);
    pairs
        .map(|(key, value)| tempopb::KeyValue {
            key: key.clone(),
            value: Some(static_value(value)),
        })
        .collect()
}

/// Returns a value with Tempo's number of its type.
pub(crate) fn static_value(value: &Value) -> tempopb::TraceQlStatic {
    let mut message = tempopb::TraceQlStatic::default();
    match value {
        Value::Nil | Value::Array(_) => {}
        Value::Int(number) => (message.r#type, message.n) = (3, *number),
        Value::Float(number) => (message.r#type, message.f) = (4, *number),
        Value::String(text) => (message.r#type, message.s) = (5, text.to_string()),
        Value::Bool(value) => (message.r#type, message.b) = (6, *value),
        Value::Duration(ns) => (message.r#type, message.d) = (11, ns.cast_unsigned()),
        Value::Status(status) => {
            message.r#type = 12;
            message.status = match status {
                Status::Error => 0,
                Status::Ok => 1,
                Status::Unset => 2,
            };
        }
        Value::Kind(kind) => {
            message.r#type = 13;
            message.kind = match kind {
                Kind::Unspecified => 0,
                Kind::Internal => 1,
                Kind::Client => 2,
                Kind::Server => 3,
                Kind::Producer => 4,
                Kind::Consumer => 5,
            };
        }
    }
    message
}

fn saturate(number: u64) -> u32 {
    u32::try_from(number).unwrap_or(u32::MAX)
}
