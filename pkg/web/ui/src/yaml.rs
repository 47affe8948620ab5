//! Writes YAML, for snippets and forms.

use std::fmt::Write as _;

use serde_json::Value;

/// Formats a value in block style. An empty list or map is empty text.
pub fn document(value: &Value) -> String {
    match value {
        Value::Array(_) | Value::Object(_) if !is_block(value) => String::new(),
        _ => nested(value),
    }
}

fn nested(value: &Value) -> String {
    let indented = |value| nested(value).replace('\n', "\n  ");
    let lines = match value {
        Value::String(string) => return text(string),
        Value::Array(items) if !items.is_empty() => {
            Vec::from_iter(items.iter().map(|item| format!("- {}", indented(item))))
        }
        Value::Object(entries) if !entries.is_empty() => {
            Vec::from_iter(entries.iter().map(|(key, value)| {
                let gap = if is_block(value) { "\n  " } else { " " };
                format!("{}:{gap}{}", text(key), indented(value))
            }))
        }
        other => return other.to_string(),
    };
    lines.join("\n")
}

fn is_block(value: &Value) -> bool {
    value.as_array().is_some_and(|it| !it.is_empty())
        || value.as_object().is_some_and(|it| !it.is_empty())
}

/// Formats a string as a YAML scalar: in double quotes, unless it reads as the same text without them.
pub(crate) fn text(text: &str) -> String {
    if is_plain(text) {
        return text.to_owned();
    }
    let mut quoted = String::from("\"");
    for character in text.chars() {
        // Writing to a string does not fail.
        let _ = match character {
            '"' | '\\' => write!(quoted, "\\{character}"),
            '\n' => write!(quoted, "\\n"),
            '\t' => write!(quoted, "\\t"),
            // Bidirectional control characters would change how the snippet looks; YAML forbids the
            // others.
            '\u{200e}'
            | '\u{200f}'
            | '\u{202a}'..='\u{202e}'
            | '\u{2028}'
            | '\u{2029}'
            | '\u{2066}'..='\u{2069}'
            | '\u{feff}' => write!(quoted, "\\u{:04x}", u32::from(character)),
            control if control.is_control() => write!(quoted, "\\u{:04x}", u32::from(control)),
            other => write!(quoted, "{other}"),
        };
    }
    quoted.push('"');
    quoted
}

/// Returns whether the unquoted text parses as the same string, and not as a number, boolean or null.
fn is_plain(text: &str) -> bool {
    let is_word = |character: char| character.is_ascii_alphanumeric() || "-_./".contains(character);
    let reserved = ["true", "false", "null", "yes", "no", "on", "off", "y", "n"];
    text.starts_with(|first: char| first.is_ascii_alphabetic())
        && text.chars().all(is_word)
        && !reserved.contains(&text.to_ascii_lowercase().as_str())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_stays_text() {
        let cases = [
            ("acme-1", "acme-1"),
            ("http.route", "http.route"),
            ("", "\"\""),
            ("1e3", "\"1e3\""),
            ("No", "\"No\""),
            ("a: b # c", "\"a: b # c\""),
            ("*", "\"*\""),
            ("a\"\\\n\u{7}\u{202e}b", "\"a\\\"\\\\\\n\\u0007\\u202eb\""),
        ];
        for (given, want) in cases {
            assert_eq!(text(given), want, "{given:?}");
        }
    }
}
