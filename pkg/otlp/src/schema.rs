//! The schema of trace requests: the JSON key, protobuf field number and type of each field.
//!
//! Source: `trace/v1/trace.proto`, `common/v1/common.proto` and `resource/v1/resource.proto` in
//! <https://github.com/open-telemetry/opentelemetry-proto/tree/main/opentelemetry/proto>.

/// A message type.
pub(crate) struct Message {
    /// Its fields.
    pub(crate) fields: &'static [Field],
    /// Whether the fields are a `oneof`: at most one is set, and zero differs from missing.
    pub(crate) oneof: bool,
}

/// A field of a message.
pub(crate) struct Field {
    /// The key in JSON; empty if the field is not read from JSON.
    pub(crate) name: &'static str,
    /// The field number in protobuf.
    pub(crate) number: u32,
    /// The type, or that of one element if the field is repeated.
    pub(crate) kind: Kind,
    /// Whether the field is a list.
    pub(crate) repeated: bool,
    /// Whether an error in an element affects only that element.
    pub(crate) is_isolated: bool,
}

/// The type of a field.
#[derive(Clone, Copy)]
pub(crate) enum Kind {
    Message(&'static Message),
    Text,
    Base64,
    /// Bytes in hexadecimal, with their expected number.
    Id(usize),
    Bool,
    /// A number, or one of these names, which are numbered from 0.
    Enum(&'static [&'static str]),
    Int64,
    Uint32,
    Fixed32,
    Fixed64,
    Double,
}

const fn one(number: u32, name: &'static str, kind: Kind) -> Field {
    Field {
        name,
        number,
        kind,
        repeated: false,
        is_isolated: false,
    }
}

const fn many(number: u32, name: &'static str, kind: Kind) -> Field {
    Field {
        name,
        number,
        kind,
        repeated: true,
        is_isolated: false,
    }
}

const fn message(fields: &'static [Field]) -> Message {
    Message {
        fields,
        oneof: false,
    }
}

const SPAN_KINDS: [&str; 6] = [
    "SPAN_KIND_UNSPECIFIED",
    "SPAN_KIND_INTERNAL",
    "SPAN_KIND_SERVER",
    "SPAN_KIND_CLIENT",
    "SPAN_KIND_PRODUCER",
    "SPAN_KIND_CONSUMER",
];

const STATUS_CODES: [&str; 3] = ["STATUS_CODE_UNSET", "STATUS_CODE_OK", "STATUS_CODE_ERROR"];

/// `ExportTraceServiceRequest`.
pub(crate) static REQUEST: Message =
    message(&[many(1, "resourceSpans", Kind::Message(&RESOURCE_SPANS))]);

pub(crate) static RESOURCE_SPANS: Message = message(&[
    one(1, "resource", Kind::Message(&RESOURCE)),
    many(2, "scopeSpans", Kind::Message(&SCOPE_SPANS)),
    // Early versions of OTLP called a scope an instrumentation library.
    many(
        2,
        "instrumentationLibrarySpans",
        Kind::Message(&SCOPE_SPANS),
    ),
    one(3, "schemaUrl", Kind::Text),
]);

static RESOURCE: Message = message(&[
    many(1, "attributes", Kind::Message(&KEY_VALUE)),
    one(2, "droppedAttributesCount", Kind::Uint32),
    many(3, "entityRefs", Kind::Message(&ENTITY_REF)),
]);

static ENTITY_REF: Message = message(&[
    one(1, "schemaUrl", Kind::Text),
    one(2, "type", Kind::Text),
    many(3, "idKeys", Kind::Text),
    many(4, "descriptionKeys", Kind::Text),
]);

pub(crate) static SCOPE_SPANS: Message = message(&[
    one(1, "scope", Kind::Message(&SCOPE)),
    one(1, "instrumentationLibrary", Kind::Message(&SCOPE)),
    Field {
        is_isolated: true,
        ..many(2, "spans", Kind::Message(&SPAN))
    },
    one(3, "schemaUrl", Kind::Text),
]);

static SCOPE: Message = message(&[
    one(1, "name", Kind::Text),
    one(2, "version", Kind::Text),
    many(3, "attributes", Kind::Message(&KEY_VALUE)),
    one(4, "droppedAttributesCount", Kind::Uint32),
]);

pub(crate) static SPAN: Message = message(&[
    one(1, "traceId", Kind::Id(16)),
    one(2, "spanId", Kind::Id(8)),
    one(3, "traceState", Kind::Text),
    one(4, "parentSpanId", Kind::Id(8)),
    one(16, "flags", Kind::Fixed32),
    one(5, "name", Kind::Text),
    one(6, "kind", Kind::Enum(&SPAN_KINDS)),
    one(7, "startTimeUnixNano", Kind::Fixed64),
    one(8, "endTimeUnixNano", Kind::Fixed64),
    many(9, "attributes", Kind::Message(&KEY_VALUE)),
    one(10, "droppedAttributesCount", Kind::Uint32),
    many(11, "events", Kind::Message(&EVENT)),
    one(12, "droppedEventsCount", Kind::Uint32),
    many(13, "links", Kind::Message(&LINK)),
    one(14, "droppedLinksCount", Kind::Uint32),
    one(15, "status", Kind::Message(&STATUS)),
]);

static EVENT: Message = message(&[
    one(1, "timeUnixNano", Kind::Fixed64),
    one(2, "name", Kind::Text),
    many(3, "attributes", Kind::Message(&KEY_VALUE)),
    one(4, "droppedAttributesCount", Kind::Uint32),
]);

static LINK: Message = message(&[
    one(1, "traceId", Kind::Id(16)),
    one(2, "spanId", Kind::Id(8)),
    one(3, "traceState", Kind::Text),
    many(4, "attributes", Kind::Message(&KEY_VALUE)),
    one(5, "droppedAttributesCount", Kind::Uint32),
    one(6, "flags", Kind::Fixed32),
]);

static STATUS: Message = message(&[
    one(2, "message", Kind::Text),
    one(3, "code", Kind::Enum(&STATUS_CODES)),
]);

static KEY_VALUE: Message = message(&[
    one(1, "key", Kind::Text),
    one(2, "value", Kind::Message(&ANY_VALUE)),
    one(3, "", Kind::Uint32),
]);

pub(crate) static ANY_VALUE: Message = Message {
    fields: &[
        one(1, "stringValue", Kind::Text),
        one(2, "boolValue", Kind::Bool),
        one(3, "intValue", Kind::Int64),
        one(4, "doubleValue", Kind::Double),
        one(5, "arrayValue", Kind::Message(&ARRAY_VALUE)),
        one(6, "kvlistValue", Kind::Message(&KEY_VALUE_LIST)),
        one(7, "bytesValue", Kind::Base64),
        one(8, "", Kind::Uint32),
    ],
    oneof: true,
};

static ARRAY_VALUE: Message = message(&[many(1, "values", Kind::Message(&ANY_VALUE))]);

static KEY_VALUE_LIST: Message = message(&[many(1, "values", Kind::Message(&KEY_VALUE))]);
