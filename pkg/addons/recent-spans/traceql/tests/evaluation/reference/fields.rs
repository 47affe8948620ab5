//! Reads the attributes and intrinsics of a span.

use query_syntax::Value;
use query_syntax::ast::*;

use super::trace::Trace;
use crate::spans::{Attribute as KeyValue, Span};

/// Returns the value that a series or a function uses: that of the first matched event or link which has one.
pub(super) fn first_value(trace: &Trace<'_>, index: usize, field: &Field) -> Value {
    let span = trace.spans[index];
    let matched = |scope| {
        trace.matched.borrow()[&(index, scope)]
            .clone()
            .into_iter()
            .flatten()
    };
    if let Field::Intrinsic(Intrinsic::Duration) = field {
        return Value::Duration(span.duration_ns.max(0));
    }
    if let Field::Intrinsic(Intrinsic::EventTimeSinceStart) = field {
        return Value::Duration(
            matched(Scope::Event)
                .next()
                .map_or(0, |event| span.events[event].since_start_ns),
        );
    }
    if let Field::AnyScope(key) = field {
        let scopes = [
            Scope::Span,
            Scope::Resource,
            Scope::Event,
            Scope::Link,
            Scope::Instrumentation,
        ];
        let mut values = scopes
            .into_iter()
            .map(|scope| first_value(trace, index, &Field::Scoped(scope, key.clone())));
        return values
            .find(|value| *value != Value::Nil)
            .unwrap_or_default();
    }
    let events =
        matched(Scope::Event).map(|event| field_value(trace, index, Some(event), None, field));
    let links = matched(Scope::Link).map(|link| field_value(trace, index, None, Some(link), field));
    let mut found = match field {
        Field::Scoped(Scope::Event, _) | Field::Intrinsic(Intrinsic::EventName) => events.collect(),
        Field::Scoped(Scope::Link, _)
        | Field::Intrinsic(Intrinsic::LinkTraceId | Intrinsic::LinkSpanId) => links.collect(),
        _ => Vec::new(),
    };
    found.push(field_value(trace, index, None, None, field));
    found
        .into_iter()
        .find(|value| *value != Value::Nil)
        .unwrap_or_default()
}

pub(super) fn field_value(
    trace: &Trace<'_>,
    index: usize,
    event: Option<usize>,
    link: Option<usize>,
    field: &Field,
) -> Value {
    let span = trace.spans[index];
    let text = |text: &str| Value::String(text.into());
    let get = |attributes: &[KeyValue], key: &str| {
        attributes
            .iter()
            .find(|(known, _)| known == key)
            .map_or(Value::Nil, |(_, value)| value.clone())
    };
    let service = |span: &Span| match get(&span.resource, "service.name") {
        Value::Nil => text(""),
        value => value,
    };
    let event = event.map(|event| &span.events[event]);
    let link = link.map(|link| &span.links[link]);
    let scoped = |scope: Scope, key: &str| match scope {
        Scope::Span => get(&span.attributes, key),
        Scope::Resource if key == "service.name" => service(span),
        Scope::Resource => get(&span.resource, key),
        Scope::Event => event.map_or(Value::Nil, |event| get(&event.attributes, key)),
        Scope::Link => link.map_or(Value::Nil, |link| get(&link.attributes, key)),
        Scope::Instrumentation => get(&span.library.2, key),
    };
    let intrinsic = match field {
        Field::Scoped(scope, key) => return scoped(*scope, key),
        Field::AnyScope(key) => {
            let scopes = [
                Scope::Span,
                Scope::Resource,
                Scope::Event,
                Scope::Link,
                Scope::Instrumentation,
            ];
            let mut values = scopes.into_iter().map(|scope| scoped(scope, key));
            return values
                .find(|value| *value != Value::Nil)
                .unwrap_or_default();
        }
        Field::Intrinsic(intrinsic) => intrinsic,
    };
    let id = |id: u64| {
        if id == 0 {
            text("")
        } else {
            text(&format!("{id:016x}"))
        }
    };
    match intrinsic {
        Intrinsic::Name => text(&span.name),
        Intrinsic::Status => Value::Status(span.status),
        Intrinsic::StatusMessage => text(&span.status_message),
        Intrinsic::Kind => Value::Kind(span.kind),
        // A span that ends before it starts matches no comparison with its duration.
        Intrinsic::Duration if span.duration_ns < 0 => Value::Nil,
        Intrinsic::Duration => Value::Duration(span.duration_ns),
        Intrinsic::SpanId => id(span.span_id),
        Intrinsic::ParentId => id(span.parent_id),
        Intrinsic::ChildCount => Value::Int(
            trace
                .parents
                .iter()
                .filter(|parent| **parent == Some(index))
                .count() as i64,
        ),
        Intrinsic::RootName => trace.root().map_or(text(""), |root| text(&root.name)),
        Intrinsic::RootServiceName => trace.root().map_or(text(""), service),
        Intrinsic::TraceDuration => {
            let start = trace.spans.iter().map(|span| span.start_ns).min().unwrap();
            let end = trace
                .spans
                .iter()
                .map(|span| span.start_ns + span.duration_ns.max(0) as u64)
                .max()
                .unwrap();
            Value::Duration((end - start) as i64)
        }
        Intrinsic::TraceId => text(&format!("{:032x}", span.trace_id)),
        Intrinsic::NestedSetLeft => Value::Int(trace.left[index]),
        Intrinsic::NestedSetRight => Value::Int(trace.right[index]),
        Intrinsic::NestedSetParent => Value::Int(trace.nested_set_parent(index)),
        Intrinsic::EventName => event.map_or(text(""), |event| text(&event.name)),
        Intrinsic::EventTimeSinceStart => {
            event.map_or(Value::Nil, |event| Value::Duration(event.since_start_ns))
        }
        Intrinsic::LinkTraceId => {
            link.map_or(text(""), |link| text(&format!("{:032x}", link.trace_id)))
        }
        Intrinsic::LinkSpanId => link.map_or(text(""), |link| id(link.span_id)),
        Intrinsic::InstrumentationName => text(&span.library.0),
        Intrinsic::InstrumentationVersion => text(&span.library.1),
    }
}
