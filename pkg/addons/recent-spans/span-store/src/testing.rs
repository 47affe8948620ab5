//! Makes spans for tests.

use std::alloc::System;

use prost::Message as _;
use proto::otlp::collector::ExportTraceServiceRequest;
use proto::otlp::common::{AnyValue, ArrayValue, InstrumentationScope, KeyValue, any_value::Value};
use proto::otlp::resource::Resource;
use proto::otlp::trace::{ResourceSpans, ScopeSpans, Span};

use crate::log::record::{PushSummary, Record, Selection};

#[global_allocator]
static ALLOCATOR: scheduler::CountingAllocator<System> = scheduler::CountingAllocator::new(System);

pub(crate) fn text(key: &str, value: &str) -> KeyValue {
    attribute(key, Some(Value::StringValue(value.to_owned())))
}

pub(crate) fn int(key: &str, value: i64) -> KeyValue {
    attribute(key, Some(Value::IntValue(value)))
}

pub(crate) fn list(key: &str, values: impl IntoIterator<Item = Value>) -> KeyValue {
    let values = values
        .into_iter()
        .map(|value| AnyValue { value: Some(value) });
    let values = values.collect();
    attribute(key, Some(Value::ArrayValue(ArrayValue { values })))
}

pub(crate) fn attribute(key: &str, value: Option<Value>) -> KeyValue {
    KeyValue {
        key: key.to_owned(),
        value: Some(AnyValue { value }),
        ..KeyValue::default()
    }
}

/// Returns a span that starts at `start` and lasts for 10 ns.
pub(crate) fn span(trace: u8, id: u64, parent: u64, start: u64, name: &str) -> Span {
    Span {
        trace_id: [trace; 16].to_vec(),
        span_id: id.to_be_bytes().to_vec(),
        parent_span_id: match parent {
            0 => Vec::new(),
            parent => parent.to_be_bytes().to_vec(),
        },
        name: name.to_owned(),
        start_time_unix_nano: start,
        end_time_unix_nano: start + 10,
        ..Span::default()
    }
}

/// Returns the spans of a service.
pub(crate) fn service(name: &str, spans: Vec<Span>) -> ResourceSpans {
    ResourceSpans {
        resource: Some(Resource {
            attributes: vec![text("service.name", name)],
            ..Resource::default()
        }),
        scope_spans: vec![ScopeSpans {
            scope: Some(InstrumentationScope {
                name: "lib".to_owned(),
                ..InstrumentationScope::default()
            }),
            spans,
            ..ScopeSpans::default()
        }],
        ..ResourceSpans::default()
    }
}

/// Returns a push in which all spans are stored.
pub(crate) fn record(resource_spans: Vec<ResourceSpans>) -> Record {
    let mut summary = PushSummary {
        arrival_ns: 1_000,
        selection: Selection::ALL,
        spans: 0,
        first_start_ns: u64::MAX,
        last_end_ns: 0,
    };
    let scopes = resource_spans.iter().flat_map(|it| &it.scope_spans);
    for span in scopes.flat_map(|scope| &scope.spans) {
        summary.add(&otlp::view::Span::parse(&span.encode_to_vec()).unwrap());
    }
    let request = ExportTraceServiceRequest { resource_spans };
    Record {
        summary,
        request: request.encode_to_vec().into(),
    }
}
