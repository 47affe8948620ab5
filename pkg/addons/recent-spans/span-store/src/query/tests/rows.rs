//! Spans as comparable rows: the rows that a query reads, and the rows that pushes should give.

use std::collections::{BTreeMap, BTreeSet};

use traceql::columns::{ChildRows, Column};

use super::*;

/// A span as a query sees it, with the values as text.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Row {
    pub(super) trace_id: [u8; 16],
    pub(super) span_id: u64,
    pub(super) parent_id: u64,
    pub(super) start_ns: u64,
    duration_ns: u64,
    fields: BTreeMap<ColumnKey, String>,
    events: Vec<BTreeMap<ColumnKey, String>>,
    links: Vec<BTreeMap<ColumnKey, String>>,
}

/// Collects all spans. Each element has the spans that were evaluated together.
pub(super) struct CollectRows(pub(super) Projection);

impl Evaluation for CollectRows {
    type Part = Vec<Vec<Row>>;

    fn projection(&self) -> &Projection {
        &self.0
    }

    fn start(&self) -> Self::Part {
        Vec::new()
    }

    fn add(&self, part: &mut Self::Part, spans: &SpanColumns) -> Result<(), EvaluationError> {
        let mut rows = Vec::new();
        let mut start = 0;
        for (id, end) in spans.traces.ids.iter().zip(&spans.traces.ends) {
            rows.extend((start..*end as usize).map(|row| to_row(spans, *id, row)));
            start = *end as usize;
        }
        assert_eq!(rows.len(), spans.len());
        part.push(rows);
        Ok(())
    }

    fn merge(&self, part: &mut Self::Part, other: Self::Part) -> Result<(), EvaluationError> {
        part.extend(other);
        Ok(())
    }
}

fn to_row(spans: &SpanColumns, trace_id: [u8; 16], row: usize) -> Row {
    Row {
        trace_id,
        span_id: spans.span_ids[row],
        parent_id: spans.parent_ids[row],
        start_ns: spans.starts_ns[row],
        duration_ns: spans.durations_ns[row],
        fields: fields(&spans.columns, row),
        events: children(&spans.events, row),
        links: children(&spans.links, row),
    }
}

fn fields(columns: &HashMap<ColumnKey, Column>, row: usize) -> BTreeMap<ColumnKey, String> {
    let values = columns.iter().map(|(key, column)| (key, column.value(row)));
    let present = values.filter(|(_, value)| **value != Value::Nil);
    present
        .map(|(key, value)| (key.clone(), format!("{value:?}")))
        .collect()
}

fn children(children: &ChildRows, row: usize) -> Vec<BTreeMap<ColumnKey, String>> {
    let Some(end) = children.ends.get(row) else {
        return Vec::new();
    };
    let start = if row == 0 { 0 } else { children.ends[row - 1] };
    (start..*end)
        .map(|child| fields(&children.columns, child as usize))
        .collect()
}

/// Everything that a query can read.
pub(super) fn everything() -> Projection {
    Projection {
        columns: BTreeSet::from([
            ColumnKey::Name,
            ColumnKey::Status,
            ColumnKey::StatusMessage,
            ColumnKey::Kind,
            ColumnKey::InstrumentationName,
            ColumnKey::InstrumentationVersion,
            ColumnKey::EventName,
            ColumnKey::EventTimeSinceStart,
            ColumnKey::LinkTraceId,
            ColumnKey::LinkSpanId,
        ]),
        has_durations: true,
        has_span_ids: true,
        has_all_attributes: true,
        has_all_child_attributes: true,
        needs_whole_traces: true,
    }
}

/// Returns the names of the spans that were added, in their order.
pub(super) fn names(groups: &[Vec<Row>]) -> Vec<&str> {
    let rows = groups.iter().flatten();
    rows.map(|row| row.fields[&ColumnKey::Name].as_str())
        .collect()
}

pub(super) fn expected_rows(pushes: &[Vec<ResourceSpans>]) -> Vec<Row> {
    let mut rows = Vec::new();
    for resource_spans in pushes.iter().flatten() {
        let resource = resource_spans.resource.clone().unwrap_or_default();
        for scope_spans in &resource_spans.scope_spans {
            let scope = scope_spans.scope.clone().unwrap_or_default();
            let mut shared = expected_attributes(Scope::Resource, &resource.attributes);
            shared.extend(expected_attributes(
                Scope::Instrumentation,
                &scope.attributes,
            ));
            if !scope.name.is_empty() {
                shared.insert(ColumnKey::InstrumentationName, text(&scope.name));
            }
            rows.extend(
                scope_spans
                    .spans
                    .iter()
                    .map(|span| expected_row(span, &shared)),
            );
        }
    }
    rows.sort();
    rows
}

fn expected_row(span: &Span, shared: &BTreeMap<ColumnKey, String>) -> Row {
    let status = span.status.clone().unwrap_or_default();
    let mut fields = shared.clone();
    fields.extend(expected_attributes(Scope::Span, &span.attributes));
    let kinds = [
        "Unspecified",
        "Internal",
        "Server",
        "Client",
        "Producer",
        "Consumer",
    ];
    let statuses = ["Unset", "Ok", "Error"];
    fields.extend([
        (ColumnKey::Name, text(&span.name)),
        (ColumnKey::StatusMessage, text(&status.message)),
        (
            ColumnKey::Kind,
            format!("Kind({})", kinds[span.kind as usize]),
        ),
        (
            ColumnKey::Status,
            format!("Status({})", statuses[status.code as usize]),
        ),
    ]);
    let events = span.events.iter().map(|event| {
        let since_start = event.time_unix_nano.wrapping_sub(span.start_time_unix_nano) as i64;
        let mut fields = expected_attributes(Scope::Event, &event.attributes);
        fields.insert(ColumnKey::EventName, text(&event.name));
        fields.insert(
            ColumnKey::EventTimeSinceStart,
            format!("Duration({since_start})"),
        );
        fields
    });
    let links = span.links.iter().map(|link| {
        let hex = |id: &[u8]| {
            id.iter()
                .map(|byte| format!("{byte:02x}"))
                .collect::<String>()
        };
        let mut fields = expected_attributes(Scope::Link, &link.attributes);
        fields.insert(ColumnKey::LinkTraceId, text(&hex(&link.trace_id)));
        fields.insert(ColumnKey::LinkSpanId, text(&hex(&link.span_id)));
        fields
    });
    let parent = span.parent_span_id.as_slice().try_into();
    Row {
        trace_id: span.trace_id.as_slice().try_into().unwrap(),
        span_id: u64::from_be_bytes(span.span_id.as_slice().try_into().unwrap()),
        parent_id: parent.map_or(0, u64::from_be_bytes),
        start_ns: span.start_time_unix_nano,
        duration_ns: span
            .end_time_unix_nano
            .wrapping_sub(span.start_time_unix_nano),
        fields,
        events: events.collect(),
        links: links.collect(),
    }
}

pub(super) fn text(text: &str) -> String {
    format!("{:?}", Value::String(text.into()))
}

fn expected_attributes(scope: Scope, attributes: &[KeyValue]) -> BTreeMap<ColumnKey, String> {
    let scalar = |value: &any_value::Value| match value {
        any_value::Value::StringValue(text) => Some(Value::String(text.as_str().into())),
        any_value::Value::IntValue(number) => Some(Value::Int(*number)),
        any_value::Value::DoubleValue(number) => Some(Value::Float(*number)),
        any_value::Value::BoolValue(value) => Some(Value::Bool(*value)),
        _ => None,
    };
    let value = |attribute: &KeyValue| match attribute.value.as_ref()?.value.as_ref()? {
        any_value::Value::ArrayValue(array) => {
            let items = array.values.iter().map(|item| scalar(item.value.as_ref()?));
            let items: Vec<_> = items.collect::<Option<_>>()?;
            let kinds: BTreeSet<_> = items
                .iter()
                .map(|it| format!("{it:?}")[..3].replace("Flo", "Int"))
                .collect();
            (kinds.len() == 1).then(|| Value::Array(items.into()))
        }
        other => scalar(other),
    };
    let entry = |attribute: &KeyValue| {
        let value = value(attribute).unwrap_or_else(|| Value::Array(Vec::new().into()));
        let key = ColumnKey::Attribute(scope, attribute.key.as_str().into());
        (key, format!("{value:?}"))
    };
    attributes.iter().map(entry).collect()
}
