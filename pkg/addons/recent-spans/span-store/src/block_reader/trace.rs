//! Reads all spans of one trace, with everything that was received.

use std::ops::Range;

use encoding::protobuf::{WireType, put_field, put_fixed64_field, put_tag, put_varint_field};
use otlp::fields::{any_value, key_value, span, status};
use telemetry::Expected as _;

use super::{BlockError, BlockReader};
use crate::block::schema::{self, ValueType};
use crate::trace_builder::TraceBuilder;

/// The memory for the ids and times of a span, in bytes.
const SPAN_BYTES: usize = 160;

impl BlockReader {
    /// Returns the spans of a trace.
    pub(crate) fn read_trace(&self, id: &[u8; 16]) -> Result<TraceBuilder, BlockError> {
        let mut trace = TraceBuilder::default();
        if self.trace_ids()?.binary_search(id).is_err() {
            return Ok(trace);
        }
        let traces = self.read_traces()?;
        let mut ranges = traces.ids.iter().zip(traces.ranges());
        let Some((_, rows)) = ranges.find(|(known, _)| *known == id) else {
            return Ok(trace);
        };
        if scheduler::reserve(rows.len() * SPAN_BYTES).is_err() {
            return Ok(trace);
        }
        let spans = self.encode_spans(id, rows.clone())?;

        let file = &self.resources;
        let column = file.required_column(schema::OTLP)?;
        let (resources, of_rows) = file.indexes(column)?;
        let file = &self.spans;
        let (_, of_spans) = file.indexes(file.required_column(schema::RESOURCE_ID)?)?;
        for (span, resource) in spans.into_iter().zip(part(&of_spans, &rows)) {
            let row = (*resource as usize).checked_sub(1);
            let index = row.and_then(|row| of_rows.get(row));
            let resource = index.and_then(|index| resources.get(*index));
            let group = trace.group(resource.unwrap_or_default());
            trace.add(group, &span);
        }
        Ok(trace)
    }

    /// Encodes spans as OTLP.
    fn encode_spans(
        &self,
        trace_id: &[u8; 16],
        rows: Range<usize>,
    ) -> Result<Vec<Vec<u8>>, BlockError> {
        let file = &self.spans;
        let numbers = |name| Ok(part(&file.integers(name)?, &rows).to_vec());
        let column = |name| file.required_column(name);
        let mut spans = vec![Vec::new(); rows.len()];
        let (ids, parents) = (numbers(schema::SPAN_ID)?, numbers(schema::PARENT_SPAN_ID)?);
        let (starts, durations) = (numbers(schema::START_TIME)?, numbers(schema::DURATION_NS)?);
        let numbers = ids.iter().zip(parents).zip(starts.iter().zip(durations));
        for (span, ((id, parent), (start, duration))) in spans.iter_mut().zip(numbers) {
            put_field(span, span::TRACE_ID, trace_id);
            // Ids are big-endian in the file, too.
            put_field(span, span::SPAN_ID, &id.to_le_bytes());
            if parent != 0 {
                put_field(span, span::PARENT_SPAN_ID, &parent.to_le_bytes());
            }
            put_fixed64_field(span, span::START_TIME_UNIX_NANO, *start);
            let end = start.wrapping_add(duration);
            put_fixed64_field(span, span::END_TIME_UNIX_NANO, end);
        }
        self.add_values(column(schema::NAME)?, &rows, &mut spans, |name, span| {
            put_field(span, span::NAME, name)
        })?;
        self.add_values(column(schema::KIND)?, &rows, &mut spans, |word, span| {
            push_code(span::KIND, &schema::KINDS, word, span)
        })?;
        for (scope, key) in file.footer.attributes() {
            for (column, value_type) in file.footer.attribute(scope, key) {
                self.add_values(*column, &rows, &mut spans, |value, span| {
                    put_field(
                        span,
                        span::ATTRIBUTES,
                        &encode_attribute(key, *value_type, value),
                    )
                })?;
            }
        }
        if let Some(column) = file.footer.column(schema::REST) {
            // `rest` holds encoded fields of the same `Span`, and protobuf merges by concatenation.
            self.add_values(column, &rows, &mut spans, |rest, span| span.extend(rest))?;
        }

        let mut statuses = vec![Vec::new(); rows.len()];
        let (messages, codes) = (column(schema::STATUS_MESSAGE)?, column(schema::STATUS)?);
        self.add_values(messages, &rows, &mut statuses, |message, status| {
            put_field(status, status::MESSAGE, message)
        })?;
        self.add_values(codes, &rows, &mut statuses, |word, status| {
            push_code(status::CODE, &schema::STATUSES, word, status)
        })?;
        for (span, status) in spans.iter_mut().zip(&statuses) {
            if !status.is_empty() {
                put_field(span, span::STATUS, status);
            }
        }
        Ok(spans)
    }

    /// Calls `add` with each value of some rows, and with the message of its row.
    fn add_values(
        &self,
        column: usize,
        rows: &Range<usize>,
        messages: &mut [Vec<u8>],
        add: impl Fn(&[u8], &mut Vec<u8>),
    ) -> Result<(), BlockError> {
        let (entries, indexes) = self.spans.indexes(column)?;
        for (index, message) in part(&indexes, rows).iter().zip(messages) {
            // A block has a long value once, however many spans repeat it. The result of a stopped job is discarded.
            if let Some(value) = entries.get(*index)
                && scheduler::reserve(value.len()).is_ok()
            {
                add(value, message);
            }
        }
        Ok(())
    }
}

/// Returns some rows of a column. All columns of a file were checked to have the same number of rows.
fn part<'a, T>(column: &'a [T], rows: &Range<usize>) -> &'a [T] {
    column.get(rows.clone()).expected().unwrap_or_default()
}

/// Writes the number that a word has in OTLP, unless it is the default.
fn push_code(field: u32, words: &[&str], word: &[u8], out: &mut Vec<u8>) {
    if let Some(code @ 1..) = words.iter().position(|known| known.as_bytes() == word) {
        put_varint_field(out, field, code as u64);
    }
}

/// Encodes a `KeyValue`.
fn encode_attribute(key: &str, value_type: ValueType, value: &[u8]) -> Vec<u8> {
    let mut encoded = Vec::new();
    match value_type {
        ValueType::String => put_field(&mut encoded, any_value::STRING_VALUE, value),
        ValueType::Bool => {
            put_varint_field(&mut encoded, any_value::BOOL_VALUE, u64::from(value != [0]))
        }
        ValueType::Int => {
            let number = value.try_into().map_or(0, u64::from_le_bytes);
            put_varint_field(&mut encoded, any_value::INT_VALUE, number);
        }
        ValueType::Float => {
            // Parquet and protobuf both store a double in little-endian order.
            put_tag(&mut encoded, any_value::DOUBLE_VALUE, WireType::Fixed64);
            encoded.extend_from_slice(value);
        }
        ValueType::Other => encoded.extend_from_slice(value),
    }
    let mut attribute = Vec::new();
    put_field(&mut attribute, key_value::KEY, key.as_bytes());
    put_field(&mut attribute, key_value::VALUE, &encoded);
    attribute
}
