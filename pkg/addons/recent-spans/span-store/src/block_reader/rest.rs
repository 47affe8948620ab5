//! Attributes, events and links that have no column. They are decoded from encoded spans, only if a query
//! reads them.

use otlp::Span;
use query_syntax::ast::Scope;
use telemetry::Expected as _;
use traceql::columns::{ChildRows, Column, ColumnKey, Projection, SpanColumns};
use traceql::memory;

use super::{BlockError, BlockReader, combine};
use crate::block::schema;
use crate::decode::SpanDecoder;

impl BlockReader {
    /// Adds the events, the links and the attributes that have no column.
    pub(super) fn add_rest(
        &self,
        projection: &Projection,
        columns: &mut SpanColumns,
    ) -> Result<(), BlockError> {
        let file = &self.spans;
        let is_in_rest = |key: &ColumnKey| match key {
            ColumnKey::Attribute(Scope::Span, key) => file.footer.may_be_in_rest(key),
            ColumnKey::Attribute(Scope::Event | Scope::Link, _)
            | ColumnKey::EventName
            | ColumnKey::EventTimeSinceStart
            | ColumnKey::LinkTraceId
            | ColumnKey::LinkSpanId => true,
            _ => false,
        };
        let keys = projection.columns.iter().filter(|key| is_in_rest(key));
        let projection = Projection {
            columns: keys.cloned().collect(),
            has_all_attributes: projection.has_all_attributes && file.footer.has_rest_attributes(),
            has_all_child_attributes: projection.has_all_child_attributes,
            ..Projection::default()
        };
        if projection == Projection::default() {
            return Ok(());
        }
        let Some(column) = file.footer.column(schema::REST) else {
            return Ok(());
        };
        let (messages, indexes) = file.indexes(column)?;
        let stopped = |reason| file.stopped(reason);
        let mut decoder = SpanDecoder::new(&projection);
        let mut attributes = Vec::new();
        // The rows with something in `rest`. They have the same trace id for the decoder, so it keeps
        // their order.
        let mut rows = Vec::new();
        for (row, index) in indexes.iter().enumerate() {
            let Some(message) = messages.get(*index) else {
                continue;
            };
            scheduler::reserve(message.len()).map_err(stopped)?;
            attributes.clear();
            let span = Span::parse_with(message, |attribute| {
                attributes.push(attribute);
                Ok(())
            });
            if let Ok(mut span) = span {
                span.start_time_unix_nano = *columns.starts_ns.get(row).expected().unwrap_or(&0);
                decoder.add_span(&span, 0, &attributes);
                rows.push(row);
            }
        }
        if rows.is_empty() {
            return Ok(());
        }
        drop(messages);
        let decoded = decoder.finish().map_err(stopped)?;
        columns.events = spread_children(decoded.events, &rows, file.rows());
        columns.links = spread_children(decoded.links, &rows, file.rows());
        for (key, column) in decoded.columns {
            if matches!(key, ColumnKey::Attribute(Scope::Span, _)) && column.values.len() > 1 {
                memory::reserve_items::<u32>(file.rows()).map_err(stopped)?;
                let column = spread(column, &rows, file.rows());
                let combined = match columns.columns.remove(&key) {
                    Some(first) => combine(first, column),
                    None => column,
                };
                columns.columns.insert(key, combined);
            }
        }
        Ok(())
    }
}

/// Moves the values of a column to some of `count` rows.
fn spread(column: Column, rows: &[usize], count: usize) -> Column {
    let mut indexes = vec![0; count];
    for (row, index) in rows.iter().zip(&column.indexes) {
        if let Some(place) = indexes.get_mut(*row).expected() {
            *place = *index;
        }
    }
    Column { indexes, ..column }
}

/// Moves events or links to some of `count` spans.
fn spread_children(children: ChildRows, rows: &[usize], count: usize) -> ChildRows {
    if children.ends.is_empty() {
        return children;
    }
    let mut ends = Vec::with_capacity(count);
    let mut last = 0;
    for (row, end) in rows.iter().zip(&children.ends) {
        ends.resize(*row, last);
        ends.push(*end);
        last = *end;
    }
    ends.resize(count, last);
    ChildRows { ends, ..children }
}
