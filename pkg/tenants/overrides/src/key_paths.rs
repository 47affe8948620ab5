//! Paths of keys in documents of settings.

use serde_json::Value;

/// The block with the settings of all processors.
pub(crate) const PROCESSOR: &str = "metrics_generator.processor";

/// The blocks that can have filters and weights.
pub(crate) const SHARING_BLOCKS: [&str; 4] = [
    PROCESSOR,
    "metrics_generator.processor.span_metrics",
    "metrics_generator.processor.service_graphs",
    "metrics_generator.processor.requests",
];

/// Splits a dotted path into its keys, none of which may contain a dot.
pub fn keys(path: &str) -> Vec<&str> {
    path.split('.').collect()
}

/// Calls `visit` with the path of each value that is not a mapping with keys.
pub fn visit_leaves<'a>(
    value: &'a Value,
    keys: &mut Vec<&'a str>,
    visit: &mut impl FnMut(&[&str], &Value),
) {
    match value {
        Value::Object(entries) if !entries.is_empty() => {
            for (key, value) in entries {
                keys.push(key);
                visit_leaves(value, keys, visit);
                keys.pop();
            }
        }
        value => visit(keys, value),
    }
}
