//! Paths of keys in documents of settings.

use serde_json::Value;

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
