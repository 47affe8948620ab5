//! Borrowed views of the messages of an OTLP trace request.
//!
//! A view has slices of the encoded request and decodes fields on demand. Strings are bytes, which
//! are only checked for valid UTF-8 if they become labels.
//!
//! If a scalar field occurs twice, the last value counts, and if a message occurs twice, both are
//! merged. This is what protobuf requires:
//! <https://protobuf.dev/programming-guides/encoding/#last-one-wins>. The messages are defined in
//! <https://github.com/open-telemetry/opentelemetry-proto/blob/main/opentelemetry/proto/trace/v1/trace.proto>.

mod attribute;

pub use attribute::{AnyValue, InvalidUtf8, KeyValue};

use crate::fields::{
    event, link, request, resource, resource_spans, scope, scope_spans, span, status,
};
use crate::protobuf_reader::{FieldValue, Fields, WireError};

/// An iterator over the encoded messages of one repeated field.
#[derive(Clone, Copy, Debug)]
pub struct Messages<'a> {
    fields: Fields<'a>,
    number: u32,
}

impl<'a> Messages<'a> {
    fn new(message: &'a [u8], number: u32) -> Self {
        Self {
            fields: Fields::new(message),
            number,
        }
    }
}

impl<'a> Iterator for Messages<'a> {
    type Item = Result<&'a [u8], WireError>;

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        loop {
            match self.fields.read() {
                Ok(None) => return None,
                Ok(Some((number, value))) if number == self.number => {
                    return Some(value.bytes(number));
                }
                Ok(Some(_)) => {}
                Err(error) => return Some(Err(error)),
            }
        }
    }
}

/// `ExportTraceServiceRequest`, or `tempopb.PushSpansRequest`, which has the same first field.
#[derive(Clone, Copy, Debug)]
pub struct Request<'a>(&'a [u8]);

impl<'a> Request<'a> {
    /// Makes a view of an encoded request.
    pub fn new(message: &'a [u8]) -> Self {
        Self(message)
    }

    /// Returns field 1, `resource_spans`.
    pub fn resource_spans(self) -> impl Iterator<Item = Result<ResourceSpans<'a>, WireError>> {
        Messages::new(self.0, request::RESOURCE_SPANS).map(|message| message.map(ResourceSpans))
    }

    /// Returns field 2 of a `PushSpansRequest`: whether the client wants no metrics.
    ///
    /// # Errors
    ///
    /// [`WireError`] if the request is not protobuf.
    pub fn skip_metrics_generation(self) -> Result<bool, WireError> {
        let mut fields = Fields::new(self.0);
        let mut skip = false;
        while let Some((number, value)) = fields.read()? {
            if number == 2 {
                skip = value.varint(number)? != 0;
            }
        }
        Ok(skip)
    }
}

/// `ResourceSpans`: the spans of one resource.
#[derive(Clone, Copy, Debug)]
pub struct ResourceSpans<'a>(&'a [u8]);

impl<'a> ResourceSpans<'a> {
    /// Makes a view of an encoded message.
    pub fn new(message: &'a [u8]) -> Self {
        Self(message)
    }

    /// Returns the encoded message.
    pub fn as_bytes(self) -> &'a [u8] {
        self.0
    }

    /// Returns the encoded `Resource` messages. Usually there is one, or none.
    pub fn resources(self) -> Messages<'a> {
        Messages::new(self.0, resource_spans::RESOURCE)
    }

    /// Returns the attributes of the resource; none if there is no resource.
    pub fn attributes(self) -> impl Iterator<Item = Result<KeyValue<'a>, WireError>> {
        self.resources().flat_map(|resource| {
            let (message, error) = match resource {
                Ok(message) => (message, None),
                Err(error) => (&[][..], Some(Err(error))),
            };
            Messages::new(message, resource::ATTRIBUTES)
                .map(|attribute| attribute.and_then(KeyValue::parse))
                .chain(error)
        })
    }

    /// Returns field 2, `scope_spans`.
    pub fn scope_spans(self) -> impl Iterator<Item = Result<ScopeSpans<'a>, WireError>> {
        Messages::new(self.0, resource_spans::SCOPE_SPANS).map(|message| message.map(ScopeSpans))
    }
}

/// `ScopeSpans`: the spans of one instrumentation scope.
#[derive(Clone, Copy, Debug)]
pub struct ScopeSpans<'a>(&'a [u8]);

impl<'a> ScopeSpans<'a> {
    /// Makes a view of an encoded message.
    pub fn new(message: &'a [u8]) -> Self {
        Self(message)
    }

    /// Returns the encoded message.
    pub fn as_bytes(self) -> &'a [u8] {
        self.0
    }

    /// Returns the encoded `InstrumentationScope` messages. Usually there is one, or none.
    pub fn scopes(self) -> Messages<'a> {
        Messages::new(self.0, scope_spans::SCOPE)
    }

    /// Returns the `InstrumentationScope`; empty if there is none.
    ///
    /// # Errors
    ///
    /// [`WireError`] if the message is not protobuf.
    pub fn scope(self) -> Result<Scope<'a>, WireError> {
        let mut scope = Scope::default();
        for message in self.scopes() {
            scope.merge(message?)?;
        }
        Ok(scope)
    }

    /// Returns the encoded spans, for [`Span::parse`].
    pub fn spans(self) -> Messages<'a> {
        Messages::new(self.0, scope_spans::SPANS)
    }
}

/// `InstrumentationScope`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Scope<'a> {
    /// Field 1.
    pub name: &'a [u8],
    /// Field 2.
    pub version: &'a [u8],
}

impl<'a> Scope<'a> {
    fn merge(&mut self, message: &'a [u8]) -> Result<(), WireError> {
        let mut fields = Fields::new(message);
        while let Some((number, value)) = fields.read()? {
            match number {
                scope::NAME => self.name = value.bytes(number)?,
                scope::VERSION => self.version = value.bytes(number)?,
                _ => {}
            }
        }
        Ok(())
    }
}

/// `Span`, with the decoded fields that all processors need.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Span<'a> {
    /// The encoded message.
    pub message: &'a [u8],
    /// Field 1; 16 bytes in a valid span.
    pub trace_id: &'a [u8],
    /// Field 2; 8 bytes in a valid span.
    pub span_id: &'a [u8],
    /// Field 3, the W3C `tracestate`.
    pub trace_state: &'a [u8],
    /// Field 4; empty for a root span.
    pub parent_span_id: &'a [u8],
    /// Field 5.
    pub name: &'a [u8],
    /// Field 6, a `SpanKind`; 0 is unspecified.
    pub kind: i32,
    /// Field 7, nanoseconds since the Unix epoch.
    pub start_time_unix_nano: u64,
    /// Field 8, nanoseconds since the Unix epoch.
    pub end_time_unix_nano: u64,
    /// `status.code`; 0 is unset, 1 ok, 2 error.
    pub status_code: i32,
    /// `status.message`.
    pub status_message: &'a [u8],
    /// Field 16: the W3C trace flags in the low 8 bits, see [`Span::is_sampled`].
    pub flags: u32,
}

/// The W3C trace flag of a sampled trace.
const SAMPLED: u32 = 1;

impl<'a> Span<'a> {
    /// Decodes a span.
    ///
    /// # Errors
    ///
    /// [`WireError`] if the message is not a span.
    pub fn parse(message: &'a [u8]) -> Result<Self, WireError> {
        Self::parse_with(message, |_| Ok(()))
    }

    /// Decodes a span, and calls `attribute` with each encoded attribute. So one pass over the
    /// bytes reads everything.
    ///
    /// # Errors
    ///
    /// [`WireError`] if the message is not a span, or the error of `attribute`.
    #[inline]
    pub fn parse_with(
        message: &'a [u8],
        mut attribute: impl FnMut(&'a [u8]) -> Result<(), WireError>,
    ) -> Result<Self, WireError> {
        let mut span = Self {
            message,
            ..Self::default()
        };
        let mut fields = Fields::new(message);
        // Encoders write the fields in the order of their numbers. This fast path expects that order;
        // the loop below reads all others, and those in another order.
        if let Some(trace_id) = fields.read_short(span::TRACE_ID_TAG) {
            span.trace_id = trace_id;
        }
        if let Some(span_id) = fields.read_short(span::SPAN_ID_TAG) {
            span.span_id = span_id;
        }
        if let Some(parent_span_id) = fields.read_short(span::PARENT_SPAN_ID_TAG) {
            span.parent_span_id = parent_span_id;
        }
        if let Some(name) = fields.read_short(span::NAME_TAG) {
            span.name = name;
        }
        if let Some(kind) = fields.read_small_varint(span::KIND_TAG) {
            span.kind = i32::from(kind);
        }
        if let Some(start_time_unix_nano) = fields.read_fixed64(span::START_TIME_TAG) {
            span.start_time_unix_nano = start_time_unix_nano;
        }
        if let Some(end_time_unix_nano) = fields.read_fixed64(span::END_TIME_TAG) {
            span.end_time_unix_nano = end_time_unix_nano;
        }
        while let Some((number, value)) = fields.read()? {
            match number {
                span::ATTRIBUTES => {
                    attribute(value.bytes(number)?)?;
                    while let Some(next) = fields.read_short(span::ATTRIBUTES_TAG) {
                        attribute(next)?;
                    }
                }
                span::TRACE_ID => span.trace_id = value.bytes(number)?,
                span::SPAN_ID => span.span_id = value.bytes(number)?,
                span::TRACE_STATE => span.trace_state = value.bytes(number)?,
                span::PARENT_SPAN_ID => span.parent_span_id = value.bytes(number)?,
                span::NAME => span.name = value.bytes(number)?,
                span::KIND => span.kind = enumeration(value, number)?,
                span::START_TIME_UNIX_NANO => span.start_time_unix_nano = value.fixed64(number)?,
                span::END_TIME_UNIX_NANO => span.end_time_unix_nano = value.fixed64(number)?,
                span::STATUS => span.merge_status(value.bytes(number)?)?,
                span::FLAGS => span.flags = value.fixed32(number)?,
                _ => {}
            }
        }
        Ok(span)
    }

    /// Returns the duration of the span in nanoseconds; 0 if it has no start time, or ends before
    /// it starts.
    #[inline]
    pub fn duration_nanos(&self) -> u64 {
        match self.start_time_unix_nano {
            0 => 0,
            start => self.end_time_unix_nano.saturating_sub(start),
        }
    }

    /// Returns whether the span has the flag for a sampled trace. Many exporters do not set flags
    /// at all.
    #[inline]
    pub fn is_sampled(&self) -> bool {
        self.flags & SAMPLED != 0
    }

    fn merge_status(&mut self, message: &'a [u8]) -> Result<(), WireError> {
        let mut fields = Fields::new(message);
        while let Some((number, value)) = fields.read()? {
            match number {
                status::MESSAGE => self.status_message = value.bytes(number)?,
                status::CODE => self.status_code = enumeration(value, number)?,
                _ => {}
            }
        }
        Ok(())
    }

    /// Returns field 9, `attributes`.
    pub fn attributes(self) -> impl Iterator<Item = Result<KeyValue<'a>, WireError>> {
        Messages::new(self.message, span::ATTRIBUTES)
            .map(|attribute| attribute.and_then(KeyValue::parse))
    }

    /// Returns field 11, `events`.
    pub fn events(self) -> impl Iterator<Item = Result<Event<'a>, WireError>> {
        Messages::new(self.message, span::EVENTS).map(|event| event.and_then(Event::parse))
    }

    /// Returns field 13, `links`.
    pub fn links(self) -> impl Iterator<Item = Result<Link<'a>, WireError>> {
        Messages::new(self.message, span::LINKS).map(|link| link.and_then(Link::parse))
    }
}

/// Returns the value of an enum, which is an int32: the low 32 bits of the varint.
#[inline]
fn enumeration(value: FieldValue<'_>, field: u32) -> Result<i32, WireError> {
    Ok(value.varint(field)? as i32)
}

/// `Span.Event`.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Event<'a> {
    /// The encoded message.
    pub message: &'a [u8],
    /// Field 1, nanoseconds since the Unix epoch.
    pub time_unix_nano: u64,
    /// Field 2.
    pub name: &'a [u8],
}

impl<'a> Event<'a> {
    /// Decodes an event.
    ///
    /// # Errors
    ///
    /// [`WireError`] if the message is not an event.
    pub fn parse(message: &'a [u8]) -> Result<Self, WireError> {
        let mut event = Self {
            message,
            ..Self::default()
        };
        let mut fields = Fields::new(message);
        while let Some((number, value)) = fields.read()? {
            match number {
                event::TIME_UNIX_NANO => event.time_unix_nano = value.fixed64(number)?,
                event::NAME => event.name = value.bytes(number)?,
                _ => {}
            }
        }
        Ok(event)
    }

    /// Returns field 3, `attributes`.
    pub fn attributes(self) -> impl Iterator<Item = Result<KeyValue<'a>, WireError>> {
        Messages::new(self.message, event::ATTRIBUTES)
            .map(|attribute| attribute.and_then(KeyValue::parse))
    }
}

/// `Span.Link`.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Link<'a> {
    /// The encoded message.
    pub message: &'a [u8],
    /// Field 1.
    pub trace_id: &'a [u8],
    /// Field 2.
    pub span_id: &'a [u8],
    /// Field 3, the W3C `tracestate`.
    pub trace_state: &'a [u8],
}

impl<'a> Link<'a> {
    /// Decodes a link.
    ///
    /// # Errors
    ///
    /// [`WireError`] if the message is not a link.
    pub fn parse(message: &'a [u8]) -> Result<Self, WireError> {
        let mut link = Self {
            message,
            ..Self::default()
        };
        let mut fields = Fields::new(message);
        while let Some((number, value)) = fields.read()? {
            match number {
                link::TRACE_ID => link.trace_id = value.bytes(number)?,
                link::SPAN_ID => link.span_id = value.bytes(number)?,
                link::TRACE_STATE => link.trace_state = value.bytes(number)?,
                _ => {}
            }
        }
        Ok(link)
    }

    /// Returns field 4, `attributes`.
    pub fn attributes(self) -> impl Iterator<Item = Result<KeyValue<'a>, WireError>> {
        Messages::new(self.message, link::ATTRIBUTES)
            .map(|attribute| attribute.and_then(KeyValue::parse))
    }
}
