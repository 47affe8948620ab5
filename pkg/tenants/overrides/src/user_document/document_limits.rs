//! Limits on tenants' own settings, in addition to the rules for the runtime file. They keep one
//! tenant from using too much memory or CPU time.
//!
//! The ranges are those of Tempo 2.10.

use std::sync::Arc;
use std::time::Duration;

use patterns::{Budget, FilterPattern, PatternError};
use serde_json::Value;
use settings::{Problem, Problems, duration};
use tenant_config::FailuresConfig;
use tenant_config::metric_names::metric_name_problem;

use crate::duplicate_dimension_labels::duplicate_labels;
use crate::key_paths::SHARING_BLOCKS;

const HOUR: Duration = Duration::from_secs(3_600);

/// Allowed ranges of durations: key, minimum and maximum.
const RANGES: [(&str, Duration, Duration); 2] = [
    (
        "collection_interval",
        Duration::from_secs(15),
        Duration::from_secs(300),
    ),
    (
        "ingestion_time_range_slack",
        Duration::ZERO,
        HOUR.saturating_mul(12),
    ),
];

/// Maximum number of buckets in a native histogram. They do not count towards the limit on series.
const MAX_NATIVE_BUCKETS: u64 = 1_000;

/// Maximum number of entries in a list or block.
const MAX_ENTRIES: usize = 64;

/// Maximum number of regular expressions.
const MAX_EXPRESSIONS: usize = 32;

/// Maximum number of conditions in all filters, and of attributes in all dimension mappings. Each one takes time for
/// every span, and memory for every resource of a push.
const MAX_ATTRIBUTES: usize = 256;

/// Maximum length of a text or of a dotted path, in bytes. Names and separators are copied into every label set.
const MAX_TEXT_BYTES: usize = 1 << 10;

/// Maximum length of a value in a filter, in bytes.
const MAX_FILTER_VALUE_BYTES: usize = 64 << 10;

/// A regular expression of a filter, with its dotted path.
pub(crate) type Expression = (String, Arc<FilterPattern>);

/// Returns the regular expressions of all filters and rules for failures, without compiling them.
///
/// # Errors
///
/// If there are too many.
pub(crate) fn expressions(document: &Value) -> Result<Vec<Expression>, Problems> {
    let mut expressions = Vec::new();
    let mut count = 0;
    for (path, spans) in policy_matches(document) {
        if spans.get("match_type").and_then(Value::as_str) != Some("regex") {
            continue;
        }
        let attributes = spans.get("attributes").and_then(Value::as_array);
        for (at, attribute) in attributes.into_iter().flatten().enumerate() {
            count += 1;
            if let Some(text) = attribute.get("value").and_then(Value::as_str) {
                let path = format!("{path}.attributes[{at}].value");
                expressions.push((path, FilterPattern::shared(text)));
            }
        }
    }
    if count > MAX_EXPRESSIONS {
        let message =
            format!("has {count} regular expressions; at most {MAX_EXPRESSIONS} are accepted");
        return Err(Problem::new("", message).into());
    }
    Ok(expressions)
}

/// Returns the sides of all filter policies and the rules for failures, each with its dotted path.
fn policy_matches(document: &Value) -> Vec<(String, &Value)> {
    let items = |path: String| {
        let list = document.pointer(&format!("/{}", path.replace('.', "/")));
        let items = list.and_then(Value::as_array).into_iter().flatten();
        (items.enumerate()).map(move |(index, item)| (format!("{path}[{index}]"), item))
    };
    let mut found = Vec::new();
    for block in SHARING_BLOCKS {
        for (path, policy) in items(format!("{block}.filter_policies")) {
            for side in ["include", "include_any", "exclude"] {
                found.extend(policy.get(side).map(|it| (format!("{path}.{side}"), it)));
            }
        }
    }
    for list in FailuresConfig::LISTS {
        found.extend(items(format!("{}.{list}", FailuresConfig::PATH)));
    }
    found
}

/// Compiles the expressions of a request within one budget.
///
/// # Errors
///
/// The first one that exceeds a limit. Invalid ones are reported with the other settings.
pub(crate) fn compile(expressions: &[Expression]) -> Result<(), Problems> {
    let mut budget = Budget::default();
    for (path, pattern) in expressions {
        match pattern.compile_within(&mut budget) {
            Ok(()) | Err(PatternError::Invalid(_)) => {}
            Err(error) => return Err(Problem::new(path, error.to_string()).into()),
        }
    }
    Ok(())
}

/// Rejects the first key or text that is too long. This comes before other checks, whose problems repeat the keys.
pub fn check_lengths(value: &Value, path: &str) -> Result<(), Problems> {
    let check = |what: &str, length: usize, limit: usize| {
        if length <= limit {
            return Ok(());
        }
        let message = format!("has {what} of {length} bytes; at most {limit} are accepted");
        Err(Problems::from(Problem::new(path, message)))
    };
    match value {
        Value::String(text) if path.ends_with("].value") => {
            check("a value", text.len(), MAX_FILTER_VALUE_BYTES)
        }
        Value::String(text) => check("a text", text.len(), MAX_TEXT_BYTES),
        Value::Array(items) => items
            .iter()
            .enumerate()
            .try_for_each(|(index, item)| check_lengths(item, &format!("{path}[{index}]"))),
        Value::Object(entries) => entries.iter().try_for_each(|(key, value)| {
            let joint = if path.is_empty() { "" } else { "." };
            let path = format!("{path}{joint}{key}");
            check("a key with a path", path.len(), MAX_TEXT_BYTES)?;
            check_lengths(value, &path)
        }),
        _ => Ok(()),
    }
}

/// Returns the number of items in all lists with this key.
fn count_items(value: &Value, key: &str) -> usize {
    let count_below = |value| count_items(value, key);
    match value {
        Value::Array(items) => items.iter().map(count_below).sum(),
        Value::Object(entries) => {
            let own = entries
                .get(key)
                .and_then(Value::as_array)
                .map_or(0, Vec::len);
            own + entries.values().map(count_below).sum::<usize>()
        }
        _ => 0,
    }
}

/// Returns problems that make a document unusable, even if it was stored already.
pub(crate) fn check_stored(document: &Value) -> Problems {
    let mut problems = Problems::new();
    let name = document.pointer("/metrics_generator/processor/host_info/metric_name");
    if let Some(name) = name.and_then(Value::as_str)
        && !name.is_empty()
        && let Some(problem) = metric_name_problem(name)
    {
        problems.push(Problem::new(
            "metrics_generator.processor.host_info.metric_name",
            problem,
        ));
    }
    problems
}

/// Reports lists and blocks with too many entries. Each dimension takes memory for every resource
/// of a request, and each bucket for every label set.
fn find_too_long(value: &Value, path: &str, problems: &mut Vec<Problem>) {
    let entries: Vec<(String, &Value)> = match value {
        Value::Array(items) => {
            let items = items.iter().enumerate();
            items
                .map(|(index, item)| (format!("{path}[{index}]"), item))
                .collect()
        }
        Value::Object(entries) => {
            let joint = if path.is_empty() { "" } else { "." };
            let entries = entries.iter();
            entries
                .map(|(key, value)| (format!("{path}{joint}{key}"), value))
                .collect()
        }
        _ => return,
    };
    if entries.len() > MAX_ENTRIES {
        let message = format!(
            "has {} entries; at most {MAX_ENTRIES} are accepted",
            entries.len()
        );
        problems.push(Problem::new(path, message));
        return;
    }
    for (path, value) in entries {
        find_too_long(value, &path, problems);
    }
}

/// Returns problems for which a request is rejected.
pub(crate) fn check_request(document: &Value) -> Vec<Problem> {
    let mut problems = Vec::new();
    find_too_long(document, "", &mut problems);
    for (key, setting) in [
        ("attributes", "filter_policies"),
        ("source_labels", "dimension_mappings"),
    ] {
        let count = count_items(document, key);
        if count > MAX_ATTRIBUTES {
            let message = format!(
                "has {count} {key} in all {setting}; at most {MAX_ATTRIBUTES} are accepted"
            );
            problems.push(Problem::new("", message));
        }
    }
    for (key, least, most) in RANGES {
        let value = document.pointer(&format!("/metrics_generator/{key}"));
        let value = value.and_then(Value::as_str);
        if let Some(value) = value.and_then(|text| duration::parse(text).ok())
            && !(least..=most).contains(&value)
        {
            problems.push(Problem::new(
                format!("metrics_generator.{key}"),
                format!(
                    "{} is not accepted; expected {} to {}",
                    duration::format(value),
                    duration::format(least),
                    duration::format(most)
                ),
            ));
        }
    }
    let factor = document.pointer("/metrics_generator/native_histogram_bucket_factor");
    if let Some(factor) = factor.and_then(Value::as_f64)
        && factor <= 1.0
    {
        problems.push(Problem::new(
            "metrics_generator.native_histogram_bucket_factor",
            format!("{factor} is not accepted; expected a number above 1"),
        ));
    }
    let buckets = document.pointer("/metrics_generator/native_histogram_max_bucket_number");
    // `1.0` is accepted as a whole number too, so compare as a float.
    if let Some(buckets) = buckets.and_then(Value::as_f64)
        && !(1.0..=MAX_NATIVE_BUCKETS as f64).contains(&buckets)
    {
        problems.push(Problem::new(
            "metrics_generator.native_histogram_max_bucket_number",
            format!("{buckets} is not accepted; expected 1 to {MAX_NATIVE_BUCKETS}"),
        ));
    }
    problems.extend(duplicate_labels(document));
    problems
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn limits_the_length_of_lists() {
        let with = |count: usize| {
            let names: Vec<_> = (0..count).map(|number| format!("a{number}")).collect();
            json!({"metrics_generator": {"processor": {"span_metrics": {"dimensions": names}}}})
        };
        assert!(check_request(&with(MAX_ENTRIES)).is_empty());
        let problems = check_request(&with(MAX_ENTRIES + 1));
        assert_eq!(problems.len(), 1);
        assert_eq!(
            problems[0].path,
            "metrics_generator.processor.span_metrics.dimensions"
        );
    }

    #[test]
    fn counts_buckets_in_every_notation() {
        let with =
            |buckets| json!({"metrics_generator": {"native_histogram_max_bucket_number": buckets}});
        for (buckets, want) in [
            (json!(160), 0),
            (json!(0), 1),
            (json!(0.0), 1),
            (json!(1e9), 1),
        ] {
            assert_eq!(
                check_request(&with(buckets.clone())).len(),
                want,
                "{buckets}"
            );
        }
    }
}
