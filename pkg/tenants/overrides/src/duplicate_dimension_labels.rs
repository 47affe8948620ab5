//! Detects dimensions of span metrics or requests that result in the same label.
//!
//! Label names allow fewer characters than attribute names, so `http.method` and `http_method` both
//! become `http_method`. Tempo 2.10 rejects this as well.

use std::collections::HashMap;

use serde_json::Value;
use settings::Problem;

/// Labels of span metrics and of all series. A dimension with one of these names gets the prefix
/// `__`.
const RESERVED_LABELS: [&str; 7] = [
    "__name__",
    "le",
    "service",
    "span_name",
    "span_kind",
    "status_code",
    "status_message",
];

/// Returns a problem for each dimension whose label another one has already.
pub(crate) fn duplicate_labels(document: &Value) -> Vec<Problem> {
    let blocks = ["span_metrics", "requests"].into_iter();
    blocks
        .flat_map(|block| duplicates_in(document, block))
        .collect()
}

fn duplicates_in(document: &Value, block: &str) -> Vec<Problem> {
    let list = |key: &str| {
        let path = format!("/metrics_generator/processor/{block}/{key}");
        let items = document.pointer(&path).and_then(Value::as_array);
        items.cloned().unwrap_or_default()
    };
    let dimensions = list("dimensions").into_iter().enumerate();
    let dimensions = dimensions.map(|(index, name)| (format!("dimensions[{index}]"), name));
    let mappings = list("dimension_mappings").into_iter().enumerate();
    let mappings = mappings.map(|(index, mut mapping)| {
        let name = mapping.get_mut("name").map(Value::take);
        (
            format!("dimension_mappings[{index}].name"),
            name.unwrap_or_default(),
        )
    });
    let mut first: HashMap<String, String> = HashMap::new();
    let mut problems = Vec::new();
    for (key, name) in dimensions.chain(mappings) {
        let Some(name) = name.as_str() else { continue };
        let label = label_name(name);
        match first.get(&label) {
            Some(other) => problems.push(Problem::new(
                format!("metrics_generator.processor.{block}.{key}"),
                format!("results in the label {label}, which {other} has already"),
            )),
            None => {
                first.insert(label, key);
            }
        }
    }
    problems
}

/// Returns the label name that the generator derives from a dimension.
fn label_name(dimension: &str) -> String {
    let is_word = |c: char| c.is_ascii_alphanumeric() || c == '_';
    let mut name: String = dimension
        .chars()
        .map(|c| if is_word(c) { c } else { '_' })
        .collect();
    if name.starts_with(|first: char| first.is_ascii_digit()) {
        name.insert(0, '_');
    }
    if RESERVED_LABELS.contains(&name.as_str()) {
        name.insert_str(0, "__");
    }
    name
}
