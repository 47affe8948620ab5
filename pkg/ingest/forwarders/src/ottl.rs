//! Conditions for spans and span events in the OpenTelemetry Transformation Language (OTTL).
//!
//! This is the subset that filters commonly use. Anything else is an error with its position when
//! the configuration is read. Source:
//! <https://github.com/open-telemetry/opentelemetry-collector-contrib/blob/main/pkg/ottl/LANGUAGE.md>,
//! and the contexts `ottlspan` and `ottlspanevent` beside it.

mod lexer;
mod parser;
mod values;

use otlp::view::Event;
use otlp::{ResourceSpans, ScopeSpans, Span};
use regex::bytes::Regex;

use self::values::{Value, compare};

/// The type of the items that a condition is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Context {
    Span,
    SpanEvent,
}

/// A parsed condition.
#[derive(Clone, Debug)]
pub(crate) struct Condition(Expression);

/// A condition that is not valid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("at character {at}: {problem}")]
pub(crate) struct ConditionError {
    /// The position of the problem, counted in characters from 1.
    at: usize,
    problem: String,
}

/// A span or one of its events, with its resource and scope.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Subject<'a> {
    pub(crate) resource: ResourceSpans<'a>,
    pub(crate) scope: ScopeSpans<'a>,
    pub(crate) span: Span<'a>,
    pub(crate) event: Event<'a>,
}

#[derive(Clone, Debug)]
enum Expression {
    Or(Vec<Expression>),
    And(Vec<Expression>),
    Not(Box<Expression>),
    Compare(Operand, Comparison, Operand),
    IsMatch(Operand, Regex),
    IsRootSpan,
    Constant(bool),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Comparison {
    Equal,
    NotEqual,
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
}

#[derive(Clone, Debug, PartialEq)]
enum Operand {
    Nil,
    Text(String),
    Integer(i64),
    Float(f64),
    Bool(bool),
    ResourceAttribute(String),
    SpanAttribute(String),
    EventAttribute(String),
    ScopeName,
    ScopeVersion,
    SpanName,
    EventName,
    Kind,
    KindText,
    StatusCode,
    StatusMessage,
}

impl Condition {
    /// Parses a condition.
    ///
    /// # Errors
    ///
    /// [`ConditionError`] with the first part that is not supported.
    pub(crate) fn parse(text: &str, context: Context) -> Result<Self, ConditionError> {
        parser::parse(text, context).map(Self)
    }

    /// Returns whether the condition is true.
    pub(crate) fn holds(&self, subject: &Subject<'_>) -> bool {
        self.0.holds(subject)
    }
}

impl Expression {
    fn holds(&self, subject: &Subject<'_>) -> bool {
        match self {
            Self::Or(any) => any.iter().any(|one| one.holds(subject)),
            Self::And(all) => all.iter().all(|one| one.holds(subject)),
            Self::Not(inner) => !inner.holds(subject),
            Self::Compare(left, comparison, right) => {
                compare(left.value(subject), *comparison, right.value(subject))
            }
            Self::IsMatch(operand, pattern) => operand.value(subject).matches(pattern),
            // Some exporters write eight zeros instead of no id.
            Self::IsRootSpan => subject.span.parent_span_id.iter().all(|byte| *byte == 0),
            Self::Constant(value) => *value,
        }
    }
}

impl Operand {
    fn value<'a>(&'a self, subject: &Subject<'a>) -> Value<'a> {
        let Subject { span, event, .. } = subject;
        match self {
            Self::Nil => Value::Nil,
            Self::Text(text) => Value::Text(text.as_bytes()),
            Self::Integer(value) => Value::Integer(*value),
            Self::Float(value) => Value::Float(*value),
            Self::Bool(value) => Value::Bool(*value),
            Self::ResourceAttribute(key) => Value::of_attribute(subject.resource.attributes(), key),
            Self::SpanAttribute(key) => Value::of_attribute(span.attributes(), key),
            Self::EventAttribute(key) => Value::of_attribute(event.attributes(), key),
            Self::ScopeName => Value::Text(subject.scope.scope().unwrap_or_default().name),
            Self::ScopeVersion => Value::Text(subject.scope.scope().unwrap_or_default().version),
            Self::SpanName => Value::Text(span.name),
            Self::EventName => Value::Text(event.name),
            Self::Kind => Value::Integer(span.kind.into()),
            Self::KindText => Value::Text(kind_text(span.kind).as_bytes()),
            Self::StatusCode => Value::Integer(span.status_code.into()),
            Self::StatusMessage => Value::Text(span.status_message),
        }
    }
}

/// Returns the value of OTTL's path `kind.string`.
fn kind_text(kind: i32) -> &'static str {
    match kind {
        1 => "Internal",
        2 => "Server",
        3 => "Client",
        4 => "Producer",
        5 => "Consumer",
        _ => "Unspecified",
    }
}

#[cfg(test)]
mod tests;
