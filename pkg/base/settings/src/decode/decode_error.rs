//! Why a value does not fit its setting, and how that is worded.

use std::fmt;

use serde::de::{Error, Expected, Unexpected};

use crate::closest_name::closest_name;
use crate::document_tree::{Content, Node};
use crate::source_text::Place;

/// Number of accepted values that a message lists before `...`.
const LISTED: usize = 24;

/// A decoding error, with its location once that is known.
#[derive(Debug, thiserror::Error)]
#[error("{kind}")]
pub(super) struct DecodeError {
    pub(super) kind: ErrorKind,
    pub(super) at: Option<ErrorLocation>,
}

/// The kinds of decoding errors.
#[derive(Debug, thiserror::Error)]
pub(super) enum ErrorKind {
    /// The value is null where one is needed. It is treated as absent.
    #[error("a value is missing")]
    Null,
    /// A required key is missing.
    #[error("the key {0:?} is missing; it is required")]
    Missing(&'static str),
    /// Any other error, as a message.
    #[error("{0}")]
    Other(String),
}

/// The node that has the error.
#[derive(Debug)]
pub(super) struct ErrorLocation {
    pub(super) path: String,
    pub(super) place: Place,
    pub(super) address: usize,
    pub(super) parent: Option<usize>,
}

impl ErrorKind {
    pub(super) fn message(self, node: &Node) -> String {
        match self {
            Self::Null => format!("{} is not accepted here", describe(node)),
            fault => fault.to_string(),
        }
    }
}

impl From<ErrorKind> for DecodeError {
    fn from(kind: ErrorKind) -> Self {
        Self { kind, at: None }
    }
}

/// Describes a node's value for a message.
pub(super) fn describe(node: &Node) -> String {
    match &node.content {
        Content::Null => "nothing".to_owned(),
        Content::Bool(value) => value.to_string(),
        Content::Integer(value) => value.to_string(),
        Content::Float(value) => node.plain.clone().unwrap_or_else(|| value.to_string()),
        Content::Text(value) => {
            let mut shown: String = value.chars().take(60).collect();
            if shown.len() < value.len() {
                shown.push('\u{2026}');
            }
            format!("{shown:?}")
        }
        Content::Sequence(_) => "a list".to_owned(),
        Content::Mapping(_) => "a mapping".to_owned(),
    }
}

/// Joins names for a message.
pub(super) fn list(names: &[&str]) -> String {
    let shown: Vec<_> = names.iter().take(LISTED).copied().collect();
    let more = if names.len() > LISTED { ", ..." } else { "" };
    format!("{}{more}", shown.join(", "))
}

impl Error for DecodeError {
    fn custom<T: fmt::Display>(message: T) -> Self {
        ErrorKind::Other(message.to_string()).into()
    }

    fn invalid_type(unexpected: Unexpected<'_>, expected: &dyn Expected) -> Self {
        Self::custom(format!(
            "{} is not accepted; expected {expected}",
            words(unexpected)
        ))
    }

    fn invalid_value(unexpected: Unexpected<'_>, expected: &dyn Expected) -> Self {
        Self::invalid_type(unexpected, expected)
    }

    fn unknown_variant(variant: &str, expected: &'static [&'static str]) -> Self {
        let meant = closest_name(variant, expected)
            .map(|meant| format!("; did you mean {meant:?}?"))
            .unwrap_or_default();
        let one_of = if expected.len() == 1 { "" } else { "one of " };
        Self::custom(format!(
            "{variant:?} is not accepted; expected {one_of}{}{meant}",
            list(expected)
        ))
    }

    fn missing_field(field: &'static str) -> Self {
        ErrorKind::Missing(field).into()
    }

    fn duplicate_field(field: &'static str) -> Self {
        Self::custom(format!(
            "{field:?} is set twice, under two of its names; keep one"
        ))
    }
}

fn words(unexpected: Unexpected<'_>) -> String {
    match unexpected {
        Unexpected::Bool(value) => value.to_string(),
        Unexpected::Unsigned(value) => value.to_string(),
        Unexpected::Signed(value) => value.to_string(),
        Unexpected::Float(value) => value.to_string(),
        Unexpected::Str(value) => format!("{value:?}"),
        Unexpected::Unit | Unexpected::Option => "nothing".to_owned(),
        Unexpected::Seq => "a list".to_owned(),
        Unexpected::Map => "a mapping".to_owned(),
        other => other.to_string(),
    }
}
