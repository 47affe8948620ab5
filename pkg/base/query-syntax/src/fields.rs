//! The names of fields and constants in a query.

use crate::ast::{Intrinsic, Scope};
use crate::value::{Kind, Status, Value};

/// The names of the fields that are not attributes.
const INTRINSICS: [(&str, Intrinsic); 29] = [
    ("name", Intrinsic::Name),
    ("status", Intrinsic::Status),
    ("statusMessage", Intrinsic::StatusMessage),
    ("kind", Intrinsic::Kind),
    ("duration", Intrinsic::Duration),
    ("rootName", Intrinsic::RootName),
    ("rootServiceName", Intrinsic::RootServiceName),
    ("traceDuration", Intrinsic::TraceDuration),
    ("nestedSetLeft", Intrinsic::NestedSetLeft),
    ("nestedSetRight", Intrinsic::NestedSetRight),
    ("nestedSetParent", Intrinsic::NestedSetParent),
    ("span:name", Intrinsic::Name),
    ("span:status", Intrinsic::Status),
    ("span:statusMessage", Intrinsic::StatusMessage),
    ("span:kind", Intrinsic::Kind),
    ("span:duration", Intrinsic::Duration),
    ("span:id", Intrinsic::SpanId),
    ("span:parentID", Intrinsic::ParentId),
    ("span:childCount", Intrinsic::ChildCount),
    ("trace:id", Intrinsic::TraceId),
    ("trace:duration", Intrinsic::TraceDuration),
    ("trace:rootName", Intrinsic::RootName),
    ("trace:rootService", Intrinsic::RootServiceName),
    ("event:name", Intrinsic::EventName),
    ("event:timeSinceStart", Intrinsic::EventTimeSinceStart),
    ("link:traceID", Intrinsic::LinkTraceId),
    ("link:spanID", Intrinsic::LinkSpanId),
    ("instrumentation:name", Intrinsic::InstrumentationName),
    ("instrumentation:version", Intrinsic::InstrumentationVersion),
];

/// The constants with a name.
const CONSTANTS: [(&str, Value); 14] = [
    ("true", Value::Bool(true)),
    ("false", Value::Bool(false)),
    ("nil", Value::Nil),
    ("minInt", Value::Int(i64::MIN)),
    ("maxInt", Value::Int(i64::MAX)),
    ("error", Value::Status(Status::Error)),
    ("ok", Value::Status(Status::Ok)),
    ("unset", Value::Status(Status::Unset)),
    ("unspecified", Value::Kind(Kind::Unspecified)),
    ("internal", Value::Kind(Kind::Internal)),
    ("server", Value::Kind(Kind::Server)),
    ("client", Value::Kind(Kind::Client)),
    ("producer", Value::Kind(Kind::Producer)),
    ("consumer", Value::Kind(Kind::Consumer)),
];

impl Scope {
    /// The scopes, in the order in which `.key` looks for an attribute.
    pub const ALL: [Self; 5] = [
        Self::Span,
        Self::Resource,
        Self::Event,
        Self::Link,
        Self::Instrumentation,
    ];

    /// Returns the name in a query.
    #[inline]
    pub fn name(self) -> &'static str {
        match self {
            Self::Span => "span",
            Self::Resource => "resource",
            Self::Event => "event",
            Self::Link => "link",
            Self::Instrumentation => "instrumentation",
        }
    }

    /// Returns the scope with a name.
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|scope| scope.name() == name)
    }
}

impl Intrinsic {
    /// Returns the field with a name, such as `duration` or `span:duration`.
    pub fn from_name(name: &str) -> Option<Self> {
        INTRINSICS
            .iter()
            .find(|(known, _)| *known == name)
            .map(|(_, field)| *field)
    }

    /// Returns the first name of the field, such as `duration`.
    pub fn name(self) -> &'static str {
        INTRINSICS
            .iter()
            .find(|(_, field)| *field == self)
            .map_or("", |(name, _)| name)
    }
}

/// Returns the constant with a name, such as `error` or `maxInt`.
pub(crate) fn constant(name: &str) -> Option<Value> {
    CONSTANTS
        .into_iter()
        .find(|(known, _)| *known == name)
        .map(|(_, value)| value)
}

/// Returns the name of a constant.
pub(crate) fn constant_name(value: &Value) -> Option<&'static str> {
    CONSTANTS
        .into_iter()
        .find(|(_, known)| known == value)
        .map(|(name, _)| name)
}
