//! Writes OTLP requests in protobuf.
//!
//! Source:
//! <https://github.com/open-telemetry/opentelemetry-proto/blob/main/opentelemetry/proto/trace/v1/trace.proto>.

use encoding::protobuf::{MessageTooLong, OpenMessage, ProtobufWriter};
use otlp::fields::{
    any_value, event, key_value, link, request, resource, resource_spans, scope, scope_spans, span,
    status,
};

use super::MAX_ITEMS;
use super::attributes::{Attributes, Text, Value};

/// `Status.code`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum StatusCode {
    #[default]
    Unset = 0,
    Ok = 1,
    Error = 2,
}

/// `Span.kind`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum SpanKind {
    #[default]
    Unspecified = 0,
    Internal = 1,
    Server = 2,
    Client = 3,
    Producer = 4,
    Consumer = 5,
}

/// The instrumentation scope of spans; empty if it is unknown.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Scope<'a> {
    pub(super) name: Text<'a>,
    pub(super) version: Text<'a>,
}

/// A span. Invalid ids are `None`. Times are in nanoseconds since the Unix epoch.
#[derive(Debug, Default)]
pub(super) struct Span<'a> {
    pub(super) trace_id: Option<[u8; 16]>,
    pub(super) span_id: Option<[u8; 8]>,
    pub(super) parent_span_id: Option<[u8; 8]>,
    pub(super) trace_state: Text<'a>,
    pub(super) name: Text<'a>,
    pub(super) kind: SpanKind,
    pub(super) start: u64,
    pub(super) end: u64,
    pub(super) attributes: Attributes<'a>,
    pub(super) events: LimitedList<Event<'a>>,
    pub(super) links: LimitedList<Link>,
    pub(super) status_code: StatusCode,
    pub(super) status_message: Text<'a>,
}

#[derive(Debug, Default)]
pub(super) struct Event<'a> {
    pub(super) time: u64,
    pub(super) name: Text<'a>,
    pub(super) attributes: Attributes<'a>,
}

/// A link to another span, with the one attribute that OpenTracing references have.
#[derive(Clone, Copy, Debug)]
pub(super) struct Link {
    pub(super) trace_id: Option<[u8; 16]>,
    pub(super) span_id: Option<[u8; 8]>,
    pub(super) ref_type: &'static str,
}

/// The first [`MAX_ITEMS`] items of a list, and the number of dropped ones.
#[derive(Debug)]
pub(super) struct LimitedList<T> {
    pub(super) kept: Vec<T>,
    pub(super) dropped: u64,
}

impl<T> Default for LimitedList<T> {
    fn default() -> Self {
        Self {
            kept: Vec::new(),
            dropped: 0,
        }
    }
}

impl<T> LimitedList<T> {
    /// Makes an empty list with a number of items that were dropped before.
    pub(super) fn with_dropped(dropped: u64) -> Self {
        Self {
            kept: Vec::new(),
            dropped,
        }
    }

    pub(super) fn push(&mut self, item: T) {
        if self.kept.len() < MAX_ITEMS {
            self.kept.push(item);
        } else {
            self.dropped += 1;
        }
    }
}

/// An OTLP request that is being written.
#[derive(Debug, Default)]
pub(super) struct OtlpOutput<'a> {
    writer: ProtobufWriter,
    resource_spans: Option<OpenMessage>,
    scope_spans: Option<(Scope<'a>, OpenMessage)>,
}

impl<'a> OtlpOutput<'a> {
    /// Starts the spans of a resource.
    ///
    /// If this is called for each span, the resource must come from that span. Otherwise the output
    /// could be much longer than the input.
    pub(super) fn resource(&mut self, resource: &Attributes<'_>) -> Result<(), MessageTooLong> {
        self.end_resource()?;
        let writer = &mut self.writer;
        self.resource_spans = Some(writer.open(request::RESOURCE_SPANS));
        let open = writer.open(resource_spans::RESOURCE);
        write_attributes(writer, resource::ATTRIBUTES, resource)?;
        writer.close(open)
    }

    /// Adds a span to the current resource. Consecutive spans with the same scope share one
    /// `ScopeSpans`.
    pub(super) fn span(
        &mut self,
        scope: &Scope<'a>,
        span: &Span<'_>,
    ) -> Result<(), MessageTooLong> {
        let is_same = |(known, _): &(Scope<'a>, OpenMessage)| known == scope;
        if !self.scope_spans.as_ref().is_some_and(is_same) {
            self.scope(scope)?;
        }
        write_span(&mut self.writer, span)
    }

    /// Adds a span that validation rejects as malformed.
    pub(super) fn malformed_span(&mut self) -> Result<(), MessageTooLong> {
        if self.resource_spans.is_none() {
            self.resource(&Attributes::default())?;
        }
        if self.scope_spans.is_none() {
            self.scope(&Scope::default())?;
        }
        // A tag with field number 0 is never valid.
        self.writer.bytes(scope_spans::SPANS, &[0], true);
        Ok(())
    }

    /// Returns the encoded request.
    pub(super) fn finish(mut self) -> Result<Vec<u8>, MessageTooLong> {
        self.end_resource()?;
        Ok(self.writer.finish())
    }

    fn scope(&mut self, scope: &Scope<'a>) -> Result<(), MessageTooLong> {
        self.end_scope()?;
        let writer = &mut self.writer;
        self.scope_spans = Some((scope.clone(), writer.open(resource_spans::SCOPE_SPANS)));
        if *scope != Scope::default() {
            let open = writer.open(scope_spans::SCOPE);
            writer.bytes(scope::NAME, &scope.name, false);
            writer.bytes(scope::VERSION, &scope.version, false);
            writer.close(open)?;
        }
        Ok(())
    }

    fn end_scope(&mut self) -> Result<(), MessageTooLong> {
        let open = self.scope_spans.take();
        open.map_or(Ok(()), |(_, open)| self.writer.close(open))
    }

    fn end_resource(&mut self) -> Result<(), MessageTooLong> {
        self.end_scope()?;
        let open = self.resource_spans.take();
        open.map_or(Ok(()), |open| self.writer.close(open))
    }
}

fn write_span(writer: &mut ProtobufWriter, span: &Span<'_>) -> Result<(), MessageTooLong> {
    // Validation rejects a span without valid ids, whatever else it has. So only the fields that
    // determine the discard reason are written. Otherwise a request of many empty spans would grow
    // a lot.
    let Some(trace_id) = span.trace_id.filter(|id| *id != [0; 16]) else {
        writer.bytes(scope_spans::SPANS, &[], true);
        return Ok(());
    };
    if span.span_id.is_none_or(|id| id == [0; 8]) {
        let open = writer.open(scope_spans::SPANS);
        writer.bytes(span::TRACE_ID, &trace_id, false);
        return writer.close(open);
    }
    let open = writer.open(scope_spans::SPANS);
    writer.bytes(span::TRACE_ID, id(&span.trace_id), false);
    writer.bytes(span::SPAN_ID, id(&span.span_id), false);
    writer.bytes(span::TRACE_STATE, &span.trace_state, false);
    writer.bytes(span::PARENT_SPAN_ID, id(&span.parent_span_id), false);
    writer.bytes(span::NAME, &span.name, false);
    writer.varint(span::KIND, span.kind as u64, false);
    writer.fixed64(span::START_TIME_UNIX_NANO, span.start, false);
    writer.fixed64(span::END_TIME_UNIX_NANO, span.end, false);
    write_attributes(writer, span::ATTRIBUTES, &span.attributes)?;
    writer.varint(
        span::DROPPED_ATTRIBUTES_COUNT,
        span.attributes.dropped,
        false,
    );
    for event in &span.events.kept {
        let open = writer.open(span::EVENTS);
        writer.fixed64(event::TIME_UNIX_NANO, event.time, false);
        writer.bytes(event::NAME, &event.name, false);
        write_attributes(writer, event::ATTRIBUTES, &event.attributes)?;
        writer.varint(
            event::DROPPED_ATTRIBUTES_COUNT,
            event.attributes.dropped,
            false,
        );
        writer.close(open)?;
    }
    writer.varint(span::DROPPED_EVENTS_COUNT, span.events.dropped, false);
    for link in &span.links.kept {
        let open = writer.open(span::LINKS);
        writer.bytes(link::TRACE_ID, id(&link.trace_id), false);
        writer.bytes(link::SPAN_ID, id(&link.span_id), false);
        let ref_type = Value::text(link.ref_type.as_bytes());
        write_attribute(writer, link::ATTRIBUTES, b"opentracing.ref_type", &ref_type)?;
        writer.close(open)?;
    }
    writer.varint(span::DROPPED_LINKS_COUNT, span.links.dropped, false);
    // Written even if it is unset, as the Collector does: the size of spans is a metric, which
    // should be the same.
    let status = writer.open(span::STATUS);
    writer.bytes(status::MESSAGE, &span.status_message, false);
    writer.varint(status::CODE, span.status_code as u64, false);
    writer.close(status)?;
    writer.close(open)
}

fn id<const LENGTH: usize>(id: &Option<[u8; LENGTH]>) -> &[u8] {
    id.as_ref().map_or(&[], |id| id.as_slice())
}

fn write_attributes(
    writer: &mut ProtobufWriter,
    field: u32,
    attributes: &Attributes<'_>,
) -> Result<(), MessageTooLong> {
    attributes
        .iter()
        .try_for_each(|(key, value)| write_attribute(writer, field, key, value))
}

fn write_attribute(
    writer: &mut ProtobufWriter,
    field: u32,
    key: &[u8],
    value: &Value<'_>,
) -> Result<(), MessageTooLong> {
    let attribute = writer.open(field);
    writer.bytes(key_value::KEY, key, false);
    let any = writer.open(key_value::VALUE);
    // The field number is the value's type, so an empty text, `false` and 0 are written too.
    match value {
        Value::Text(text) => writer.bytes(any_value::STRING_VALUE, text, true),
        Value::Bool(value) => writer.varint(any_value::BOOL_VALUE, u64::from(*value), true),
        Value::Int(value) => writer.varint(any_value::INT_VALUE, *value as u64, true),
        Value::Double(value) => writer.fixed64(any_value::DOUBLE_VALUE, value.to_bits(), true),
        Value::Bytes(bytes) => writer.bytes(any_value::BYTES_VALUE, bytes, true),
    }
    writer.close(any)?;
    writer.close(attribute)
}
