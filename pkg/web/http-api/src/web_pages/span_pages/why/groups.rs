//! Groups spans by fields, and messages and statements by their pattern.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use api::failures::Code;
use query_syntax::Value;
use query_syntax::ast::Expr;
use traceql::eval::summary::SummaryGroup;

use super::super::narrower_queries::MAX_LINKED_BYTES;
use super::super::query_results::text_of;

/// Fields with an error message, the most telling first.
pub(super) const MESSAGES: [&str; 2] = ["event.exception.message", "statusMessage"];

/// Fields with the statement of a database query.
pub(super) const STATEMENTS: [&str; 2] = ["span.db.query.text", "span.db.statement"];

/// Spans with the same values or patterns.
#[derive(Debug)]
pub(super) struct Group {
    key: Vec<String>,
    /// The most frequent values.
    fields: Vec<(&'static str, Value)>,
    /// Whether other spans only have the same pattern.
    pub(super) has_variants: bool,
    pub(super) spans: u64,
    /// Whether the spans with the most frequent values all have the status `error`.
    pub(super) has_error_status: bool,
    /// The median duration; with variants, the weighted mean of their medians.
    pub(super) typical_ns: f64,
    pub(super) p99_ns: u64,
}

impl Group {
    /// Returns the value of the first of these fields that has one, or an empty text.
    pub(super) fn text(&self, fields: &[&str]) -> String {
        let text = |field: &&str| {
            let (_, value) = self.fields.iter().find(|(own, _)| own == field)?;
            Some(text_of(value)).filter(|text| *value != Value::Nil && !text.is_empty())
        };
        fields.iter().find_map(text).unwrap_or_default()
    }

    /// Returns the value of a field as a status code.
    pub(super) fn code(&self, field: &str) -> Option<Code<'_>> {
        let (_, value) = self.fields.iter().find(|(own, _)| *own == field)?;
        Some(match value {
            Value::Nil => return None,
            Value::Int(number) => Code::Number(*number),
            Value::Float(number) => Code::Number(*number as i64),
            Value::String(text) => Code::Text(text.as_bytes()),
            _ => Code::Other,
        })
    }

    /// Returns the pattern of the first of these fields that has a value, or an empty text.
    pub(super) fn pattern(&self, fields: &[&str]) -> &str {
        let pattern = |field: &&str| {
            let mut patterns = self.fields.iter().zip(&self.key);
            let ((_, value), pattern) = patterns.find(|((own, _), _)| own == field)?;
            Some(pattern.as_str()).filter(|text| *value != Value::Nil && !text.is_empty())
        };
        fields.iter().find_map(pattern).unwrap_or_default()
    }

    /// Returns a condition for the spans of the group that take about its typical time.
    pub(super) fn typical_condition(&self) -> String {
        let micros = |factor: f64| (factor * self.typical_ns / 1e3) as u64;
        let (from, to) = (micros(0.8), micros(1.25).saturating_add(1));
        format!(
            "{} && duration >= {from}us && duration <= {to}us",
            self.condition()
        )
    }

    /// Returns a condition for the spans of the group. It leaves out long texts and patterns.
    pub(super) fn condition(&self) -> String {
        let conditions = self.fields.iter().filter_map(|(field, value)| {
            let literal = Expr::Literal(value.clone()).to_string();
            let is_usable =
                !matches!(value, Value::Nil | Value::Array(_)) && literal.len() <= MAX_LINKED_BYTES;
            let is_pattern = self.has_variants && is_free_text(field);
            (is_usable && !is_pattern).then(|| format!("{field} = {literal}"))
        });
        conditions
            .reduce(|all, next| format!("{all} && {next}"))
            .unwrap_or_else(|| "true".to_owned())
    }

    /// Returns the values and patterns that identify the group.
    pub(super) fn key(&self) -> &[String] {
        &self.key
    }

    /// Returns the same group of another time or selection. It scans them, so it suits only a few groups.
    pub(super) fn among<'a>(&self, groups: &'a [Group]) -> Option<&'a Group> {
        groups.iter().find(|other| other.key == self.key)
    }

    /// Returns about the sum of all durations.
    pub(super) fn total_ns(&self) -> f64 {
        self.typical_ns * self.spans as f64
    }
}

/// Returns the number of spans.
pub(super) fn total(groups: &[Group]) -> u64 {
    groups.iter().map(|group| group.spans).sum()
}

/// Merges the groups of a summary whose texts have the same pattern. The largest comes first.
pub(super) fn merged(by: &[&'static str], mut summary: Vec<SummaryGroup>) -> Vec<Group> {
    // A group shows the values of its first variant, which must be the most frequent one.
    summary.sort_by_key(|found| Reverse(found.spans));
    let mut groups: BTreeMap<Vec<String>, Group> = BTreeMap::new();
    for found in summary {
        if scheduler::checkpoint().is_err() {
            break;
        }
        let fields: Vec<_> = by.iter().copied().zip(found.values).collect();
        let key = fields
            .iter()
            .map(|(field, value)| pattern(field, text_of(value)));
        let key: Vec<_> = key.collect();
        let [median_ns, _, _, p99_ns] = found.quantiles_ns;
        let new = Group {
            key: key.clone(),
            fields,
            has_variants: false,
            spans: found.spans,
            has_error_status: found.errors == found.spans,
            typical_ns: median_ns as f64,
            p99_ns,
        };
        if let Some(group) = groups.get_mut(&key) {
            group.typical_ns =
                (group.total_ns() + new.total_ns()) / (group.spans + new.spans) as f64;
            group.has_variants = true;
            group.spans += new.spans;
        } else {
            groups.insert(key, new);
        }
    }
    let mut groups: Vec<_> = groups.into_values().collect();
    groups.sort_by_key(|group| Reverse(group.spans));
    groups
}

fn is_free_text(field: &str) -> bool {
    MESSAGES.contains(&field) || STATEMENTS.contains(&field)
}

/// Removes what differs from span to span: words with digits, and the string literals of a statement.
fn pattern(field: &str, mut text: String) -> String {
    if !is_free_text(field) {
        return text;
    }
    if STATEMENTS.contains(&field) {
        text = text.split('\'').step_by(2).collect();
    }
    let words = text.split(|char: char| !char.is_alphanumeric() && char != '-');
    let words = words.filter(|word| !word.is_empty() && !word.contains(char::is_numeric));
    words.collect::<Vec<_>>().join(" ")
}
