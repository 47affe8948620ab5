//! The data model of generated traces, before they are encoded.

use std::borrow::Cow;
use std::time::Duration;

use serde::Serialize;

/// The value of an attribute.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Value {
    /// A string.
    Text(Cow<'static, str>),
    /// An integer.
    Int(i64),
}

impl From<&'static str> for Value {
    fn from(text: &'static str) -> Self {
        Self::Text(Cow::Borrowed(text))
    }
}

impl From<String> for Value {
    fn from(text: String) -> Self {
        Self::Text(Cow::Owned(text))
    }
}

impl From<i64> for Value {
    fn from(number: i64) -> Self {
        Self::Int(number)
    }
}

/// Attributes in the order in which they are sent.
pub(crate) type Attributes = Vec<(&'static str, Value)>;

/// Span kinds, with their numbers in OTLP.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
#[serde(rename_all = "snake_case")]
#[allow(missing_docs, reason = "the terms of OpenTelemetry")]
pub(crate) enum Kind {
    Internal = 1,
    Server = 2,
    Client = 3,
    Producer = 4,
    Consumer = 5,
}

/// The source of spans: one instance of a service.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Resource {
    /// The attributes of the resource.
    pub(crate) attributes: Attributes,
}

/// One span of a [`Trace`].
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Span {
    /// The index of the resource in the workload's list.
    pub(crate) resource: usize,
    /// The index of the parent in the trace. Parents come before their children.
    pub(crate) parent: Option<usize>,
    /// The name of the instrumentation library.
    pub(crate) scope: &'static str,
    /// The name of the span. With `churn`, its last [`GENERATION_DIGITS`] bytes are digits that
    /// change over time.
    pub(crate) name: String,
    /// The number of the label set, if it is replaced over time.
    pub(crate) churn: Option<u32>,
    /// The span kind.
    pub(crate) kind: Kind,
    /// The message of the status `ERROR`; `None` leaves the status unset.
    pub(crate) failure: Option<&'static str>,
    /// The start of the span, in nanoseconds after the start of the trace.
    pub(crate) start: u64,
    /// The end of the span, in nanoseconds after the start of the trace.
    pub(crate) end: u64,
    /// For a span that hangs: the time by which it outlasts its trace. It replaces `end`, and the span is
    /// sent that much later.
    pub(crate) overrun: Option<Duration>,
    /// For the client span of a call to a service: the index of a resource of that service. It is not
    /// sent; the ground truth needs it if the call has no server span.
    pub(crate) callee: Option<usize>,
    /// The attributes of an event `exception` at the end of the span.
    pub(crate) exception: Option<Attributes>,
    /// The attributes of the span.
    pub(crate) attributes: Attributes,
}

/// The number of digits at the end of a span name that contain the generation of its label set.
pub(crate) const GENERATION_DIGITS: usize = 4;

/// The spans of one trace, parents before children.
pub(crate) type Trace = Vec<Span>;
