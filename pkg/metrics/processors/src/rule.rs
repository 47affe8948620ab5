//! One line of an explanation: a rule, and its result for a span. Each processor describes its own
//! rules, and the caller puts them together.

use std::borrow::Cow;

use otlp::AnyValue;
use serde::Serialize;

/// The result of one rule.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Rule {
    /// The setting or the part of the span that the rule is about.
    pub rule: Cow<'static, str>,
    /// The result for this span.
    pub finding: Cow<'static, str>,
}

impl Rule {
    /// Creates the line for a rule and its result.
    pub fn new(rule: impl Into<Cow<'static, str>>, finding: impl Into<Cow<'static, str>>) -> Self {
        Self {
            rule: rule.into(),
            finding: finding.into(),
        }
    }
}

/// The maximum number of bytes shown of a value that is not text.
const SHOWN_BYTES: usize = 4 << 10;

/// Formats an attribute value for people.
pub fn shown(value: AnyValue<'_>) -> String {
    if let AnyValue::String(text) = value {
        return shown_text(text);
    }
    let mut text = String::new();
    match value.write_text(&mut text, SHOWN_BYTES) {
        Ok(()) => text,
        Err(_) => "not UTF-8".to_owned(),
    }
}

/// Formats text for people, in quotes.
pub fn shown_text(text: &[u8]) -> String {
    match std::str::from_utf8(text) {
        Ok(text) => format!("{text:?}"),
        Err(_) => format!("{:?}, which is not UTF-8", String::from_utf8_lossy(text)),
    }
}

/// Formats an id in hexadecimal.
pub fn hex(id: &[u8]) -> String {
    id.iter().map(|byte| format!("{byte:02x}")).collect()
}
