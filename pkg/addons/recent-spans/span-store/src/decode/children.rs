//! Events or links of spans, for queries.

use std::fmt::Write as _;

use hashbrown::HashMap;
use otlp::Span;
use otlp::fields::{event, link};
use otlp::protobuf_reader::messages;
use query_syntax::ast::Scope;
use scheduler::Stopped;
use telemetry::Expected as _;
use traceql::columns::{ChildRows, ColumnKey, Projection};
use traceql::memory;

use super::attribute_columns::AttributeColumns;
use super::dictionary::ValueColumn;
use super::row_order::RowOrder;
use super::span_columns::{to_column, to_durations};
use crate::block::schema::ValueType;

/// The events or the links of spans.
#[derive(Debug)]
pub(super) struct Children {
    attributes: AttributeColumns,
    scope: Scope,
    /// Whether the query reads any field of them.
    is_needed: bool,
    /// The span of each event or link.
    spans: Vec<u32>,
    /// Names of events, or trace ids of links.
    names: ValueColumn,
    /// Times of events since the start of their span, or span ids of links.
    details: ValueColumn,
    text: String,
}

impl Children {
    pub(super) fn new(scope: Scope, projection: &Projection, attributes: AttributeColumns) -> Self {
        let fields = match scope {
            Scope::Event => [ColumnKey::EventName, ColumnKey::EventTimeSinceStart],
            _ => [ColumnKey::LinkTraceId, ColumnKey::LinkSpanId],
        };
        let has_field = fields.iter().any(|it| projection.columns.contains(it));
        Self {
            is_needed: has_field || attributes.has_values(),
            attributes,
            scope,
            spans: Vec::new(),
            names: ValueColumn::default(),
            details: ValueColumn::default(),
            text: String::new(),
        }
    }

    #[inline]
    pub(super) fn add_events(&mut self, span: u32, message: &Span<'_>) {
        if !self.is_needed {
            return;
        }
        for event in message.events().map_while(Result::ok) {
            let row = self.spans.len() as u32;
            if memory::push(&mut self.spans, span).is_err() {
                return;
            }
            self.names.push(row, ValueType::String, event.name);
            let since_start = event
                .time_unix_nano
                .wrapping_sub(message.start_time_unix_nano);
            self.details
                .push(row, ValueType::Int, &since_start.to_le_bytes());
            for attribute in messages(event.message, event::ATTRIBUTES) {
                self.attributes.add(row, attribute);
            }
        }
    }

    #[inline]
    pub(super) fn add_links(&mut self, span: u32, message: &Span<'_>) {
        if !self.is_needed {
            return;
        }
        for link in message.links().map_while(Result::ok) {
            let row = self.spans.len() as u32;
            if memory::push(&mut self.spans, span).is_err() {
                return;
            }
            for (column, id) in [
                (&mut self.names, link.trace_id),
                (&mut self.details, link.span_id),
            ] {
                self.text.clear();
                for byte in id {
                    // Writing to a String cannot fail.
                    let _ = write!(self.text, "{byte:02x}");
                }
                column.push(row, ValueType::String, self.text.as_bytes());
            }
            for attribute in messages(link.message, link::ATTRIBUTES) {
                self.attributes.add(row, attribute);
            }
        }
    }

    /// Returns the events or links in the order of their spans.
    pub(super) fn finish(self, order: &RowOrder) -> Result<ChildRows, Stopped> {
        if self.spans.is_empty() {
            return Ok(ChildRows::default());
        }
        memory::reserve_items::<u32>(2 * order.positions.len() + self.spans.len())?;
        let position = |span: &u32| *order.positions.get(*span as usize).expected().unwrap_or(&0);
        let mut ends = vec![0_u32; order.positions.len()];
        for span in &self.spans {
            if let Some(count) = ends.get_mut(position(span) as usize).expected() {
                *count += 1;
            }
        }
        let mut row = 0;
        for end in &mut ends {
            row += *end;
            *end = row;
        }
        // Fills each span's rows from the back, so that they stay in order.
        let mut next = ends.clone();
        let mut positions = vec![0; self.spans.len()];
        for (place, span) in positions.iter_mut().zip(&self.spans).rev() {
            if let Some(next) = next.get_mut(position(span) as usize).expected() {
                *next -= 1;
                *place = *next;
            }
        }
        let column = |values: &ValueColumn| to_column(values, Some(&positions), positions.len());
        let scope = self.scope;
        let mut columns = HashMap::new();
        for (key, values) in self.attributes.into_columns() {
            columns.insert(ColumnKey::Attribute(scope, key), column(&values)?);
        }
        if scope == Scope::Event {
            columns.insert(ColumnKey::EventName, column(&self.names)?);
            let times = to_durations(column(&self.details)?);
            columns.insert(ColumnKey::EventTimeSinceStart, times);
        } else {
            columns.insert(ColumnKey::LinkTraceId, column(&self.names)?);
            columns.insert(ColumnKey::LinkSpanId, column(&self.details)?);
        }
        Ok(ChildRows { ends, columns })
    }
}
