//! Values of attributes, of intrinsics and of literals in a query.

use std::fmt;
use std::sync::Arc;

use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

/// A value with its type. Values of different types are different: the integer 500 is not the string
/// "500".
#[derive(Clone, Debug, Default, PartialEq)]
pub enum Value {
    /// No value: the span does not have the attribute.
    #[default]
    Nil,
    /// A string.
    String(Arc<str>),
    /// An integer.
    Int(i64),
    /// A floating-point number.
    Float(f64),
    /// True or false.
    Bool(bool),
    /// A duration in nanoseconds.
    Duration(i64),
    /// The status of a span.
    Status(Status),
    /// The kind of a span.
    Kind(Kind),
    /// A list of strings, of numbers or of booleans.
    ///
    /// An empty list also stands for an attribute that exists, but whose value a query cannot use:
    /// bytes, a map, a list of mixed types or no value at all. It is neither equal to `nil` nor
    /// different from it.
    Array(Arc<[Value]>),
}

impl Value {
    /// Returns an integer, a float or a duration in nanoseconds as a number.
    #[inline]
    pub fn as_number(&self) -> Option<f64> {
        match self {
            Value::Int(number) | Value::Duration(number) => Some(*number as f64),
            Value::Float(number) => Some(*number),
            _ => None,
        }
    }

    /// Returns whether the value is missing. An attribute with an unusable value is not.
    #[inline]
    pub fn is_nil(&self) -> bool {
        matches!(self, Value::Nil)
    }

    /// Returns whether a query can use the value.
    #[inline]
    pub fn is_present(&self) -> bool {
        match self {
            Value::Nil => false,
            Value::Array(elements) => !elements.is_empty(),
            _ => true,
        }
    }

    /// Returns the value as it appears in labels: durations, statuses and kinds are strings.
    #[inline]
    pub fn to_label(&self) -> Value {
        match self {
            Value::Duration(nanoseconds) => Value::String(format_duration(*nanoseconds).into()),
            Value::Status(status) => Value::String(status.as_str().into()),
            Value::Kind(kind) => Value::String(kind.as_str().into()),
            other => other.clone(),
        }
    }

    /// Returns a hash of the type and the bits, for tables of distinct values.
    #[inline]
    pub fn fingerprint(&self) -> u64 {
        match self {
            Value::Nil => 0,
            Value::String(text) => xxh3_64(text.as_bytes()),
            Value::Int(number) => xxh3_64_with_seed(&number.to_le_bytes(), 1),
            Value::Float(number) => xxh3_64_with_seed(&number.to_le_bytes(), 2),
            Value::Bool(value) => xxh3_64_with_seed(&[u8::from(*value)], 3),
            Value::Duration(number) => xxh3_64_with_seed(&number.to_le_bytes(), 4),
            Value::Status(status) => xxh3_64_with_seed(&[*status as u8], 5),
            Value::Kind(kind) => xxh3_64_with_seed(&[*kind as u8], 6),
            Value::Array(items) => items.iter().fold(7, |hash, item| {
                xxh3_64_with_seed(&item.fingerprint().to_le_bytes(), hash)
            }),
        }
    }
}

/// The status of a span.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Status {
    /// The call failed.
    Error,
    /// The call was marked as successful.
    Ok,
    /// The default.
    Unset,
}

/// The kind of a span.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Kind {
    /// Not set, or unknown.
    Unspecified,
    /// An operation inside a service.
    Internal,
    /// Handles a remote call.
    Server,
    /// Makes a remote call.
    Client,
    /// Sends a message.
    Producer,
    /// Receives a message.
    Consumer,
}

impl Status {
    /// All statuses, in the order of their numbers in OTLP.
    pub const ALL: [Self; 3] = [Self::Unset, Self::Ok, Self::Error];

    /// Returns the status as it is written in a query.
    #[inline]
    pub fn as_str(self) -> &'static str {
        match self {
            Status::Error => "error",
            Status::Ok => "ok",
            Status::Unset => "unset",
        }
    }
}

impl Kind {
    /// All kinds, in the order of their numbers in OTLP.
    pub const ALL: [Self; 6] = [
        Self::Unspecified,
        Self::Internal,
        Self::Server,
        Self::Client,
        Self::Producer,
        Self::Consumer,
    ];

    /// Returns the kind as it is written in a query.
    #[inline]
    pub fn as_str(self) -> &'static str {
        match self {
            Kind::Unspecified => "unspecified",
            Kind::Internal => "internal",
            Kind::Server => "server",
            Kind::Client => "client",
            Kind::Producer => "producer",
            Kind::Consumer => "consumer",
        }
    }
}

impl fmt::Display for Status {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.as_str())
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.as_str())
    }
}

/// Formats a duration as in Go: `170ms`, `1.073741825s`, `1h0m5s`.
pub fn format_duration(nanoseconds: i64) -> String {
    let sign = if nanoseconds < 0 { "-" } else { "" };
    let total = nanoseconds.unsigned_abs();
    let (unit, name) = match total {
        0 => return "0s".to_owned(),
        1..1_000 => (1, "ns"),
        1_000..1_000_000 => (1_000, "µs"),
        1_000_000..1_000_000_000 => (1_000_000, "ms"),
        _ => (1_000_000_000, "s"),
    };
    let (mut whole, rest) = (total / unit, total % unit);
    let mut prefix = String::new();
    if whole >= 3_600 && name == "s" {
        prefix = format!("{}h{}m", whole / 3_600, whole / 60 % 60);
        whole %= 60;
    } else if whole >= 60 && name == "s" {
        prefix = format!("{}m", whole / 60);
        whole %= 60;
    }
    if rest == 0 {
        return format!("{sign}{prefix}{whole}{name}");
    }
    let digits = unit.ilog10() as usize;
    let fraction = format!("{rest:0digits$}");
    format!(
        "{sign}{prefix}{whole}.{}{name}",
        fraction.trim_end_matches('0')
    )
}
