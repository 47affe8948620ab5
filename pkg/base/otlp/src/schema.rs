//! The schema of trace requests: the JSON key, protobuf field number and type of each field.
//!
//! Source: `trace/v1/trace.proto`, `common/v1/common.proto` and `resource/v1/resource.proto` in
//! <https://github.com/open-telemetry/opentelemetry-proto/tree/main/opentelemetry/proto>.

use crate::fields::{
    any_value, array_value, entity_ref, event, key_value, key_value_list, link, request, resource,
    resource_spans, scope, scope_spans, span, status,
};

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
pub(crate) static REQUEST: Message = message(&[many(
    request::RESOURCE_SPANS,
    "resourceSpans",
    Kind::Message(&RESOURCE_SPANS),
)]);

pub(crate) static RESOURCE_SPANS: Message = message(&[
    one(
        resource_spans::RESOURCE,
        "resource",
        Kind::Message(&RESOURCE),
    ),
    many(
        resource_spans::SCOPE_SPANS,
        "scopeSpans",
        Kind::Message(&SCOPE_SPANS),
    ),
    // Early versions of OTLP called a scope an instrumentation library.
    many(
        resource_spans::SCOPE_SPANS,
        "instrumentationLibrarySpans",
        Kind::Message(&SCOPE_SPANS),
    ),
    one(resource_spans::SCHEMA_URL, "schemaUrl", Kind::Text),
]);

static RESOURCE: Message = message(&[
    many(
        resource::ATTRIBUTES,
        "attributes",
        Kind::Message(&KEY_VALUE),
    ),
    one(
        resource::DROPPED_ATTRIBUTES_COUNT,
        "droppedAttributesCount",
        Kind::Uint32,
    ),
    many(
        resource::ENTITY_REFS,
        "entityRefs",
        Kind::Message(&ENTITY_REF),
    ),
]);

static ENTITY_REF: Message = message(&[
    one(entity_ref::SCHEMA_URL, "schemaUrl", Kind::Text),
    one(entity_ref::TYPE, "type", Kind::Text),
    many(entity_ref::ID_KEYS, "idKeys", Kind::Text),
    many(entity_ref::DESCRIPTION_KEYS, "descriptionKeys", Kind::Text),
]);

pub(crate) static SCOPE_SPANS: Message = message(&[
    one(scope_spans::SCOPE, "scope", Kind::Message(&SCOPE)),
    one(
        scope_spans::SCOPE,
        "instrumentationLibrary",
        Kind::Message(&SCOPE),
    ),
    Field {
        is_isolated: true,
        ..many(scope_spans::SPANS, "spans", Kind::Message(&SPAN))
    },
    one(scope_spans::SCHEMA_URL, "schemaUrl", Kind::Text),
]);

static SCOPE: Message = message(&[
    one(scope::NAME, "name", Kind::Text),
    one(scope::VERSION, "version", Kind::Text),
    many(scope::ATTRIBUTES, "attributes", Kind::Message(&KEY_VALUE)),
    one(
        scope::DROPPED_ATTRIBUTES_COUNT,
        "droppedAttributesCount",
        Kind::Uint32,
    ),
]);

pub(crate) static SPAN: Message = message(&[
    one(span::TRACE_ID, "traceId", Kind::Id(16)),
    one(span::SPAN_ID, "spanId", Kind::Id(8)),
    one(span::TRACE_STATE, "traceState", Kind::Text),
    one(span::PARENT_SPAN_ID, "parentSpanId", Kind::Id(8)),
    one(span::FLAGS, "flags", Kind::Fixed32),
    one(span::NAME, "name", Kind::Text),
    one(span::KIND, "kind", Kind::Enum(&SPAN_KINDS)),
    one(
        span::START_TIME_UNIX_NANO,
        "startTimeUnixNano",
        Kind::Fixed64,
    ),
    one(span::END_TIME_UNIX_NANO, "endTimeUnixNano", Kind::Fixed64),
    many(span::ATTRIBUTES, "attributes", Kind::Message(&KEY_VALUE)),
    one(
        span::DROPPED_ATTRIBUTES_COUNT,
        "droppedAttributesCount",
        Kind::Uint32,
    ),
    many(span::EVENTS, "events", Kind::Message(&EVENT)),
    one(
        span::DROPPED_EVENTS_COUNT,
        "droppedEventsCount",
        Kind::Uint32,
    ),
    many(span::LINKS, "links", Kind::Message(&LINK)),
    one(span::DROPPED_LINKS_COUNT, "droppedLinksCount", Kind::Uint32),
    one(span::STATUS, "status", Kind::Message(&STATUS)),
]);

static EVENT: Message = message(&[
    one(event::TIME_UNIX_NANO, "timeUnixNano", Kind::Fixed64),
    one(event::NAME, "name", Kind::Text),
    many(event::ATTRIBUTES, "attributes", Kind::Message(&KEY_VALUE)),
    one(
        event::DROPPED_ATTRIBUTES_COUNT,
        "droppedAttributesCount",
        Kind::Uint32,
    ),
]);

static LINK: Message = message(&[
    one(link::TRACE_ID, "traceId", Kind::Id(16)),
    one(link::SPAN_ID, "spanId", Kind::Id(8)),
    one(link::TRACE_STATE, "traceState", Kind::Text),
    many(link::ATTRIBUTES, "attributes", Kind::Message(&KEY_VALUE)),
    one(
        link::DROPPED_ATTRIBUTES_COUNT,
        "droppedAttributesCount",
        Kind::Uint32,
    ),
    one(link::FLAGS, "flags", Kind::Fixed32),
]);

static STATUS: Message = message(&[
    one(status::MESSAGE, "message", Kind::Text),
    one(status::CODE, "code", Kind::Enum(&STATUS_CODES)),
]);

static KEY_VALUE: Message = message(&[
    one(key_value::KEY, "key", Kind::Text),
    one(key_value::VALUE, "value", Kind::Message(&ANY_VALUE)),
    one(key_value::KEY_STRINDEX, "", Kind::Uint32),
]);

pub(crate) static ANY_VALUE: Message = Message {
    fields: &[
        one(any_value::STRING_VALUE, "stringValue", Kind::Text),
        one(any_value::BOOL_VALUE, "boolValue", Kind::Bool),
        one(any_value::INT_VALUE, "intValue", Kind::Int64),
        one(any_value::DOUBLE_VALUE, "doubleValue", Kind::Double),
        one(
            any_value::ARRAY_VALUE,
            "arrayValue",
            Kind::Message(&ARRAY_VALUE),
        ),
        one(
            any_value::KVLIST_VALUE,
            "kvlistValue",
            Kind::Message(&KEY_VALUE_LIST),
        ),
        one(any_value::BYTES_VALUE, "bytesValue", Kind::Base64),
        one(any_value::STRING_VALUE_STRINDEX, "", Kind::Uint32),
    ],
    oneof: true,
};

static ARRAY_VALUE: Message = message(&[many(
    array_value::VALUES,
    "values",
    Kind::Message(&ANY_VALUE),
)]);

static KEY_VALUE_LIST: Message = message(&[many(
    key_value_list::VALUES,
    "values",
    Kind::Message(&KEY_VALUE),
)]);
