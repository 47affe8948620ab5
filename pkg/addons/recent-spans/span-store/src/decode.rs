//! Decodes pushes of the log to columns with dictionaries, for queries and for blocks.
//!
//! Values are compared as bytes: each distinct value of a column is stored once, and a span only has its
//! number. Nothing is allocated for a span whose values have been seen before.

mod attribute_columns;
mod children;
mod dictionary;
mod resources;
mod row_order;
mod span_columns;
mod values;

use encoding::protobuf::put_field;
use otlp::fields::{resource, scope, span};
use otlp::protobuf_reader::{Fields, messages};
use otlp::{KeyValue, Request, ResourceSpans, ScopeSpans, Span, WireError};
use query_syntax::ast::Scope;
use scheduler::Stopped;
use telemetry::Expected as _;
use traceql::columns::{ColumnKey, Projection, SpanColumns};
use traceql::memory::checkpoint_at;

pub(crate) use self::attribute_columns::AttributeColumns;
use self::children::Children;
pub(crate) use self::dictionary::{Dictionary, ValueColumn};
pub(crate) use self::resources::Resources;

use self::row_order::TraceIds;
pub(crate) use self::span_columns::with_empty_text;
pub(crate) use self::values::dictionary_column;
use crate::block::schema::ValueType;
use crate::log::record::Record;

/// The largest number of attribute keys of spans that get a column in a block.
const MAX_BLOCK_COLUMNS: usize = 500;

/// The size in bytes from which the attributes of a message are counted before they are decoded.
const LARGE_MESSAGE_BYTES: usize = 256 << 10;

/// The most memory for an attribute besides its value, in bytes: entries in buffers that have just doubled.
const BYTES_PER_ATTRIBUTE: usize = 80;

/// Decodes pushes to columns.
#[derive(Debug)]
pub struct SpanDecoder {
    projection: Projection,
    has_names: bool,
    has_status_messages: bool,
    /// Whether everything is kept that a block stores.
    is_for_block: bool,
    spans: DecodedSpans,
    rest: Vec<u8>,
}

/// Spans in the order of their arrival.
#[derive(Debug)]
pub(crate) struct DecodedSpans {
    pub(crate) traces: TraceIds,
    pub(crate) starts_ns: Vec<u64>,
    /// The end minus the start, wrapping around.
    pub(crate) durations_ns: Vec<u64>,
    pub(crate) span_ids: Vec<u64>,
    /// 0 for a root.
    pub(crate) parent_ids: Vec<u64>,
    /// The kind as in OTLP; 0 if it is unknown.
    pub(crate) kinds: Vec<u8>,
    /// The status as in OTLP; 0 if it is unknown.
    pub(crate) statuses: Vec<u8>,
    pub(crate) names: ValueColumn,
    pub(crate) status_messages: ValueColumn,
    pub(crate) attributes: AttributeColumns,
    /// The fields without a column, as encoded spans. Only for blocks.
    pub(crate) rest: ValueColumn,
    pub(crate) resources: Resources,
    events: Children,
    links: Children,
}

impl SpanDecoder {
    /// Decodes what a query reads.
    pub fn new(projection: &Projection) -> Self {
        let has = |key| projection.columns.contains(&key);
        let attributes = |scope| AttributeColumns::for_query(projection, scope);
        Self {
            has_names: has(ColumnKey::Name),
            has_status_messages: has(ColumnKey::StatusMessage),
            is_for_block: false,
            spans: DecodedSpans::new(projection, attributes),
            projection: projection.clone(),
            rest: Vec::new(),
        }
    }

    /// Decodes everything that a block stores.
    pub(crate) fn for_block() -> Self {
        let projection = Projection::default();
        Self {
            has_names: true,
            has_status_messages: true,
            is_for_block: true,
            spans: DecodedSpans::new(&projection, |_| AttributeColumns::all(MAX_BLOCK_COLUMNS)),
            projection,
            rest: Vec::new(),
        }
    }

    /// Adds the stored spans of a push. What is not valid protobuf is left out.
    pub fn add(&mut self, record: &Record) {
        // `finish` reports that the job has stopped.
        let (mut spans, mut is_running) = (0, true);
        self.add_if(record, |_| {
            spans += 1;
            is_running &= checkpoint_at(spans).is_ok();
            is_running
        });
    }

    /// Adds those of them that `is_wanted` accepts. It gets each encoded span of the push, also if it is not stored.
    pub(crate) fn add_if(&mut self, record: &Record, mut is_wanted: impl FnMut(&[u8]) -> bool) {
        let request: &[u8] = &record.request;
        let mut attributes = Vec::new();
        for resource_spans in Request::new(request).resource_spans().map_while(Result::ok) {
            for scope_spans in resource_spans.scope_spans().map_while(Result::ok) {
                self.add_scope(
                    resource_spans,
                    scope_spans,
                    record,
                    &mut attributes,
                    &mut is_wanted,
                );
            }
        }
    }

    fn add_scope<'a>(
        &mut self,
        resource_spans: ResourceSpans<'a>,
        scope_spans: ScopeSpans<'a>,
        record: &Record,
        attributes: &mut Vec<&'a [u8]>,
        is_wanted: &mut impl FnMut(&[u8]) -> bool,
    ) {
        // Added with the first stored span: a block has no resources without spans.
        let mut resource = None;
        for message in scope_spans.spans().map_while(Result::ok) {
            if !is_wanted(message)
                || message.len() >= LARGE_MESSAGE_BYTES
                    && scheduler::reserve(decoded_bytes(message, span::ATTRIBUTES)).is_err()
            {
                continue;
            }
            attributes.clear();
            let span = Span::parse_with(message, |attribute| {
                attributes.push(attribute);
                Ok(())
            });
            let Ok(span) = span else { continue };
            if !record.summary.selection.includes(&span) {
                continue;
            }
            let number = match resource {
                Some(number) => number,
                None => {
                    if self
                        .reserve_for_resource(resource_spans, scope_spans)
                        .is_err()
                    {
                        return;
                    }
                    let resources = &mut self.spans.resources;
                    let Ok(number) = resources.find_or_add(resource_spans, scope_spans) else {
                        return;
                    };
                    *resource.insert(number)
                }
            };
            self.add_span(&span, number, attributes);
        }
    }

    fn reserve_for_resource(
        &self,
        resource_spans: ResourceSpans<'_>,
        scope_spans: ScopeSpans<'_>,
    ) -> Result<(), Stopped> {
        if !self.is_for_block || resource_spans.as_bytes().len() < LARGE_MESSAGE_BYTES {
            return Ok(());
        }
        let resources = resource_spans
            .resources()
            .map_while(Result::ok)
            .map(|resource| decoded_bytes(resource, resource::ATTRIBUTES));
        let scopes = scope_spans
            .scopes()
            .map_while(Result::ok)
            .map(|scope| decoded_bytes(scope, scope::ATTRIBUTES));
        // They are stored both encoded and as columns.
        scheduler::reserve(2 * resources.chain(scopes).sum::<usize>())
    }

    #[inline]
    pub(crate) fn add_span(&mut self, span: &Span<'_>, resource: u32, attributes: &[&[u8]]) {
        let spans = &mut self.spans;
        let row = spans.starts_ns.len() as u32;
        spans.traces.push(span.trace_id);
        spans.starts_ns.push(span.start_time_unix_nano);
        let duration = span
            .end_time_unix_nano
            .wrapping_sub(span.start_time_unix_nano);
        spans.durations_ns.push(duration);
        spans.span_ids.push(id(span.span_id));
        spans.parent_ids.push(id(span.parent_span_id));
        spans.kinds.push(code(span.kind, 5));
        spans.statuses.push(code(span.status_code, 2));
        spans.resources.rows.push(resource);
        if self.has_names {
            spans.names.push(row, ValueType::String, span.name);
        }
        if self.has_status_messages && !span.status_message.is_empty() {
            let message = span.status_message;
            spans.status_messages.push(row, ValueType::String, message);
        }
        self.rest.clear();
        for attribute in attributes {
            let is_added = spans.attributes.add(row, attribute);
            if !is_added && self.is_for_block {
                put_field(&mut self.rest, span::ATTRIBUTES, attribute);
            }
        }
        if self.is_for_block {
            // A span that was parsed before has no errors.
            let _ = copy_fields_without_column(span.message, &mut self.rest);
            if !self.rest.is_empty() {
                spans.rest.push(row, ValueType::Other, &self.rest);
            }
        } else {
            spans.events.add_events(row, span);
            spans.links.add_links(row, span);
        }
    }

    /// Returns the number of spans so far.
    pub fn len(&self) -> usize {
        self.spans.starts_ns.len()
    }

    /// Returns whether there are no spans yet.
    pub fn is_empty(&self) -> bool {
        self.spans.starts_ns.is_empty()
    }

    /// Returns the columns that the projection names, with the spans of each trace next to each other.
    ///
    /// # Errors
    ///
    /// [`Stopped`], also if the job has stopped while spans were added.
    pub fn finish(self) -> Result<SpanColumns, Stopped> {
        span_columns::build(self.spans, &self.projection)
    }

    /// Returns everything that was decoded.
    pub(crate) fn into_spans(self) -> DecodedSpans {
        self.spans
    }
}

impl DecodedSpans {
    fn new(projection: &Projection, attributes: impl Fn(Scope) -> AttributeColumns) -> Self {
        Self {
            traces: TraceIds::default(),
            starts_ns: Vec::new(),
            durations_ns: Vec::new(),
            span_ids: Vec::new(),
            parent_ids: Vec::new(),
            kinds: Vec::new(),
            statuses: Vec::new(),
            names: ValueColumn::default(),
            status_messages: ValueColumn::default(),
            attributes: attributes(Scope::Span),
            rest: ValueColumn::default(),
            resources: Resources::new(
                attributes(Scope::Resource),
                attributes(Scope::Instrumentation),
            ),
            events: Children::new(Scope::Event, projection, attributes(Scope::Event)),
            links: Children::new(Scope::Link, projection, attributes(Scope::Link)),
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.starts_ns.len()
    }
}

/// Returns the most memory for decoding a message that has its attributes in this field, in bytes.
fn decoded_bytes(message: &[u8], field: u32) -> usize {
    2 * message.len() + BYTES_PER_ATTRIBUTE * messages(message, field).count()
}

/// Returns an id as a number. Shorter ids are padded with zeros on the left.
pub(crate) fn id(bytes: &[u8]) -> u64 {
    match bytes.try_into() {
        Ok(bytes) => u64::from_be_bytes(bytes),
        Err(_) => bytes
            .iter()
            .fold(0, |id: u64, byte| id << 8 | u64::from(*byte)),
    }
}

/// Returns the number of an enum; 0 if it is unknown.
fn code(value: i32, max: u8) -> u8 {
    u8::try_from(value)
        .ok()
        .filter(|it| *it <= max)
        .unwrap_or(0)
}

/// Copies the fields of a span that have no column in a block: trace state, dropped counts, events,
/// links, flags, and fields of later versions.
fn copy_fields_without_column(message: &[u8], rest: &mut Vec<u8>) -> Result<(), WireError> {
    let mut fields = Fields::new(message);
    loop {
        let before = fields.rest();
        let Some((number, _)) = fields.read()? else {
            return Ok(());
        };
        let has_column = matches!(
            number,
            span::TRACE_ID
                | span::SPAN_ID
                | span::PARENT_SPAN_ID
                | span::NAME
                | span::KIND
                | span::START_TIME_UNIX_NANO
                | span::END_TIME_UNIX_NANO
                | span::ATTRIBUTES
                | span::STATUS
        );
        if !has_column {
            let length = before.len() - fields.rest().len();
            rest.extend_from_slice(before.get(..length).expected().unwrap_or_default());
        }
    }
}

/// Decodes an attribute. Invalid ones are left out.
#[inline]
fn parse_attribute(message: &[u8]) -> Option<KeyValue<'_>> {
    // Most values are short texts, which need no loop over the fields.
    if let Some((key, value)) = KeyValue::split_key(message)
        && let Some(text) = KeyValue::short_string(value)
    {
        let value = otlp::AnyValue::String(text);
        return Some(KeyValue { key, value });
    }
    KeyValue::parse(message).ok()
}

#[cfg(test)]
mod tests;
