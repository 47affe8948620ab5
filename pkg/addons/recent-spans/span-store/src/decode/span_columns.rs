//! Converts decoded spans to the input of a query.

use std::sync::Arc;

use query_syntax::Value;
use query_syntax::ast::Scope;
use query_syntax::value::{Kind, Status};
use scheduler::Stopped;
use traceql::columns::{Column, ColumnKey, Projection, SpanColumns, TraceRows};
use traceql::memory;

use super::DecodedSpans;
use super::dictionary::ValueColumn;
use super::values::dictionary_column;

/// The memory for ordering a span and for its fields without a dictionary, in bytes.
const BYTES_PER_SPAN: usize = 72;

pub(super) fn build(spans: DecodedSpans, projection: &Projection) -> Result<SpanColumns, Stopped> {
    scheduler::reserve(spans.len() * BYTES_PER_SPAN)?;
    let order = spans.traces.order();
    let count = spans.len();
    let mut columns = SpanColumns {
        starts_ns: order.apply(&spans.starts_ns),
        events: spans.events.finish(&order)?,
        links: spans.links.finish(&order)?,
        ..SpanColumns::default()
    };
    if projection.has_durations {
        columns.durations_ns = order.apply(&spans.durations_ns);
    }
    if projection.has_span_ids {
        columns.span_ids = order.apply(&spans.span_ids);
        columns.parent_ids = order.apply(&spans.parent_ids);
    }
    let resources: Arc<[u32]> = order.apply(&spans.resources.rows).into();
    let resource_count = spans.resources.encoded.len();
    let of_resource = |values: &ValueColumn| {
        let resources = Some(Arc::clone(&resources));
        to_column(values, None, resource_count).map(|column| Column {
            resources,
            ..column
        })
    };
    let of_span = |values: &ValueColumn| to_column(values, Some(&order.positions), count);
    for key in &projection.columns {
        let column = match key {
            ColumnKey::Name => of_span(&spans.names)?,
            ColumnKey::StatusMessage => with_empty_text(of_span(&spans.status_messages)?),
            ColumnKey::Status => enum_column(
                Status::ALL.map(Value::Status),
                &order.apply(&spans.statuses),
            ),
            ColumnKey::Kind => enum_column(Kind::ALL.map(Value::Kind), &order.apply(&spans.kinds)),
            ColumnKey::InstrumentationName => of_resource(&spans.resources.scope_names)?,
            ColumnKey::InstrumentationVersion => of_resource(&spans.resources.scope_versions)?,
            // Attributes follow below. The others are columns of events and links.
            ColumnKey::Attribute(..)
            | ColumnKey::EventName
            | ColumnKey::EventTimeSinceStart
            | ColumnKey::LinkTraceId
            | ColumnKey::LinkSpanId => continue,
        };
        columns.columns.insert(key.clone(), column);
    }
    for (key, values) in spans.attributes.into_columns() {
        let key = ColumnKey::Attribute(Scope::Span, key);
        columns.columns.insert(key, of_span(&values)?);
    }
    for (scope, attributes) in [
        (Scope::Resource, spans.resources.attributes),
        (Scope::Instrumentation, spans.resources.scope_attributes),
    ] {
        for (key, values) in attributes.into_columns() {
            let key = ColumnKey::Attribute(scope, key);
            columns.columns.insert(key, of_resource(&values)?);
        }
    }
    columns.traces = TraceRows {
        ids: order.trace_ids,
        ends: order.trace_ends,
    };
    Ok(columns)
}

/// Converts a column with `count` rows. Rows go to their positions, if there are any.
pub(super) fn to_column(
    values: &ValueColumn,
    positions: Option<&[u32]>,
    count: usize,
) -> Result<Column, Stopped> {
    memory::reserve_items::<u32>(count)?;
    let mut indexes = Vec::new();
    values.spread(positions, count, &mut indexes);
    dictionary_column(values.dictionary.values(), indexes)
}

/// Converts integers to durations.
pub(super) fn to_durations(mut column: Column) -> Column {
    for value in &mut column.values {
        if let Value::Int(nanoseconds) = value {
            *value = Value::Duration(*nanoseconds);
        }
    }
    column
}

/// Gives an empty string to spans without a value.
pub(crate) fn with_empty_text(mut column: Column) -> Column {
    let empty = column.values.len() as u32;
    column.values.push(Value::String("".into()));
    for index in &mut column.indexes {
        if *index == 0 {
            *index = empty;
        }
    }
    column
}

/// Makes the column of the status or the kind from the numbers in OTLP.
fn enum_column(values: impl IntoIterator<Item = Value>, codes: &[u8]) -> Column {
    let indexes = codes.iter().map(|code| u32::from(*code) + 1);
    Column::new(values, indexes.collect())
}
