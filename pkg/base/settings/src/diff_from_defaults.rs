//! Shows only the settings that differ from their defaults.

use serde::Serialize;
use serde_json::{Map, Value};

use crate::problem::{Problem, Problems};
use crate::yaml::to_yaml;

/// Returns the settings that differ from their defaults, as YAML.
///
/// Mappings are compared key by key. Other values are compared as a whole, so a changed list is
/// written with all its items. `null` means that a default is removed. Returns `{}` if nothing
/// differs.
///
/// # Errors
///
/// If a value cannot be written as YAML.
pub fn diff_from_defaults<T: Serialize>(settings: &T, defaults: &T) -> Result<String, Problems> {
    let document = |settings: &T| {
        serde_json::to_value(settings).map_err(|error| Problem::new("", error.to_string()))
    };
    let changed_values = changed_values(document(settings)?, &document(defaults)?);
    to_yaml(&changed_values.unwrap_or_else(|| Value::Object(Map::new())))
}

/// Returns the part of a value that differs from its default, as [`diff_from_defaults`] describes;
/// `None` if nothing differs.
pub fn changed_values(value: Value, default: &Value) -> Option<Value> {
    let (values, defaults) = match (value, default) {
        (Value::Object(values), Value::Object(defaults)) => (values, defaults),
        (value, default) => return (value != *default).then_some(value),
    };
    let gone: Vec<_> = defaults
        .keys()
        .filter(|key| !values.contains_key(*key))
        .cloned()
        .collect();
    let mut found: Map<_, _> = values
        .into_iter()
        .filter_map(|(key, value)| {
            let value = match defaults.get(&key) {
                Some(default) => changed_values(value, default)?,
                None => value,
            };
            Some((key, value))
        })
        .collect();
    found.extend(gone.into_iter().map(|key| (key, Value::Null)));
    (!found.is_empty()).then_some(Value::Object(found))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn writes_only_differences() {
        let defaults = json!({
            "same": {"a": 1},
            "block": {"a": 1, "b": [1, 2], "c": {"d": "u"}},
            "gone": true,
        });
        let settings = json!({
            "same": {"a": 1},
            "block": {"a": 1, "b": [1], "c": {"d": "v"}},
            "new": {"e": 5},
        });
        assert_eq!(
            diff_from_defaults(&settings, &defaults).unwrap(),
            "block:\n  b:\n  - 1\n  c:\n    d: v\nnew:\n  e: 5\ngone: null\n"
        );
        assert_eq!(diff_from_defaults(&defaults, &defaults).unwrap(), "{}\n");
    }
}
