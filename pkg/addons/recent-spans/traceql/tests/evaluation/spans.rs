//! Plain spans, and their conversion to columns.

use std::sync::Arc;

use hashbrown::HashMap;
use query_syntax::ast::Scope;
use query_syntax::value::{Kind, Status, Value};
use spanmill_traceql::columns::{ChildRows, Column, ColumnKey, SpanColumns, TraceRows};

/// An attribute of a span, its resource, its library, an event or a link.
pub(crate) type Attribute = (String, Value);

#[derive(Clone, Debug)]
pub(crate) struct Span {
    pub trace_id: u128,
    pub span_id: u64,
    pub parent_id: u64,
    pub name: String,
    pub kind: Kind,
    pub status: Status,
    pub status_message: String,
    pub start_ns: u64,
    pub duration_ns: i64,
    pub attributes: Vec<Attribute>,
    pub resource: Vec<Attribute>,
    pub library: (String, String, Vec<Attribute>),
    pub events: Vec<Event>,
    pub links: Vec<Link>,
}

#[derive(Clone, Debug)]
pub(crate) struct Event {
    pub name: String,
    pub since_start_ns: i64,
    pub attributes: Vec<Attribute>,
}

#[derive(Clone, Debug)]
pub(crate) struct Link {
    pub trace_id: u128,
    pub span_id: u64,
    pub attributes: Vec<Attribute>,
}

pub(crate) fn text(value: &str) -> Value {
    Value::String(Arc::from(value))
}

/// Converts spans to columns. Resource attributes are shared by spans, as the store loads them.
pub(crate) fn columns(spans: &[Span]) -> SpanColumns {
    let mut sorted: Vec<&Span> = spans.iter().collect();
    sorted.sort_by_key(|span| span.trace_id);
    let mut columns = SpanColumns::default();
    let mut resources: Vec<&Vec<Attribute>> = Vec::new();
    let mut resource_rows = Vec::new();
    let (mut own, mut events, mut links) =
        (Builder::default(), Builder::default(), Builder::default());
    for (row, span) in sorted.iter().enumerate() {
        columns.starts_ns.push(span.start_ns);
        columns.durations_ns.push(span.duration_ns as u64);
        columns.span_ids.push(span.span_id);
        columns.parent_ids.push(span.parent_id);
        if columns.traces.ids.last() != Some(&span.trace_id.to_be_bytes()) {
            columns.traces.ids.push(span.trace_id.to_be_bytes());
            columns.traces.ends.push(0);
        }
        *columns.traces.ends.last_mut().unwrap() = row as u32 + 1;

        own.set(row, ColumnKey::Name, text(&span.name));
        own.set(row, ColumnKey::Kind, Value::Kind(span.kind));
        own.set(row, ColumnKey::Status, Value::Status(span.status));
        own.set(row, ColumnKey::StatusMessage, text(&span.status_message));
        own.set(row, ColumnKey::InstrumentationName, text(&span.library.0));
        own.set(
            row,
            ColumnKey::InstrumentationVersion,
            text(&span.library.1),
        );
        own.set_attributes(row, Scope::Span, &span.attributes);
        own.set_attributes(row, Scope::Instrumentation, &span.library.2);
        let resource = resources
            .iter()
            .position(|known| **known == span.resource)
            .unwrap_or(resources.len());
        if resource == resources.len() {
            resources.push(&span.resource);
        }
        resource_rows.push(resource as u32);

        for event in &span.events {
            events.set(events.rows, ColumnKey::EventName, text(&event.name));
            events.set(
                events.rows,
                ColumnKey::EventTimeSinceStart,
                Value::Duration(event.since_start_ns),
            );
            events.set_attributes(events.rows, Scope::Event, &event.attributes);
            events.rows += 1;
        }
        for link in &span.links {
            links.set(
                links.rows,
                ColumnKey::LinkTraceId,
                text(&format!("{:032x}", link.trace_id)),
            );
            links.set(
                links.rows,
                ColumnKey::LinkSpanId,
                text(&format!("{:016x}", link.span_id)),
            );
            links.set_attributes(links.rows, Scope::Link, &link.attributes);
            links.rows += 1;
        }
        columns.events.ends.push(events.rows as u32);
        columns.links.ends.push(links.rows as u32);
    }
    own.rows = sorted.len();
    columns.columns = own.finish();

    let mut shared = Builder {
        rows: resources.len(),
        ..Builder::default()
    };
    for (row, resource) in resources.iter().enumerate() {
        shared.set_attributes(row, Scope::Resource, resource);
    }
    let resource_rows: Arc<[u32]> = resource_rows.into();
    for (key, column) in shared.finish() {
        columns.columns.insert(
            key,
            Column {
                resources: Some(resource_rows.clone()),
                ..column
            },
        );
    }
    columns.events = ChildRows {
        ends: columns.events.ends,
        columns: events.finish(),
    };
    columns.links = ChildRows {
        ends: columns.links.ends,
        columns: links.finish(),
    };
    columns.traces = TraceRows {
        ids: columns.traces.ids,
        ends: columns.traces.ends,
    };
    columns
}

#[derive(Default)]
struct Builder {
    rows: usize,
    columns: HashMap<ColumnKey, Column>,
    /// The index of each value, by its text.
    indexes: HashMap<(ColumnKey, String), usize>,
}

impl Builder {
    fn set(&mut self, row: usize, key: ColumnKey, value: Value) {
        let column = self.columns.entry(key.clone()).or_insert_with(|| Column {
            values: vec![Value::Nil],
            ..Column::default()
        });
        let index = *self
            .indexes
            .entry((key, format!("{value:?}")))
            .or_insert_with(|| {
                column.values.push(value);
                column.values.len() - 1
            });
        column.indexes.resize(row, 0);
        column.indexes.push(index as u32);
    }

    /// The first attribute with a key counts.
    fn set_attributes(&mut self, row: usize, scope: Scope, attributes: &[Attribute]) {
        for (index, (key, value)) in attributes.iter().enumerate() {
            if !attributes[..index].iter().any(|(known, _)| known == key) {
                self.set(
                    row,
                    ColumnKey::Attribute(scope, key.as_str().into()),
                    value.clone(),
                );
            }
        }
    }

    fn finish(mut self) -> HashMap<ColumnKey, Column> {
        for column in self.columns.values_mut() {
            column.indexes.resize(self.rows, 0);
        }
        self.columns
    }
}
