//! Reconciliation: computes the patch from a tenant's stored settings to those that a file declares.

use api::overrides::OverridesResponse;
use overrides::user_document::comparable;
use serde_json::{Map, Value};

use crate::record::timed_settings::Edit;

/// The difference between stored and declared settings.
#[derive(Debug, Default)]
pub struct Reconciliation {
    /// A JSON merge patch; empty if there is nothing to do.
    pub patch: Map<String, Value>,
    /// The dotted paths of settings that stay, although they are not declared.
    pub undeclared: Vec<String>,
    /// The dotted paths of settings that stay, because a temporary change decides them.
    pub temporary: Vec<String>,
}

impl Reconciliation {
    /// Compares settings. Only with `prunes` does the patch remove those that are not declared.
    pub fn new(stored: &OverridesResponse, declared: &Value, prunes: bool) -> Self {
        let present = Edit::all_of(&comparable(&stored.settings.clone().into()));
        let declared = Edit::all_of(&comparable(declared));
        let undeclared = present
            .iter()
            .filter(|old| !declared.iter().any(|new| new.overlaps(old)));
        let removals = undeclared.map(|old| Edit::removal(old.keys.clone()));
        let values = declared
            .iter()
            .filter(|new| !present.contains(new))
            .cloned();
        let mut result = Self {
            temporary: stored.expiring.iter().map(|it| it.path.clone()).collect(),
            ..Self::default()
        };
        for edit in removals.chain(values) {
            let path = edit.keys.join(".");
            if result.temporary.contains(&path) {
                continue;
            }
            if edit.value.is_null() && !prunes {
                result.undeclared.push(path);
            } else {
                insert(&mut result.patch, &edit.keys, edit.value);
            }
        }
        result
    }
}

fn insert(block: &mut Map<String, Value>, keys: &[String], value: Value) {
    match keys {
        [] => {}
        [key] => _ = block.insert(key.clone(), value),
        [key, below @ ..] => {
            if let Value::Object(inner) = block.entry(key).or_insert_with(|| Map::new().into()) {
                insert(inner, below, value);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use api::overrides::ExpiringSetting;
    use rand::rngs::StdRng;
    use rand::{RngExt as _, SeedableRng as _};
    use serde_json::json;

    use super::*;
    use crate::record::timed_settings::TimedSettings;

    #[test]
    fn stored_number_equals_its_text_only_where_the_setting_is_text() {
        let label = |value: Value| json!({"registry": {"external_labels": {"a": value}}});
        let dimension = |value: Value| json!({"processor": {"requests": {"dimensions": [value]}}});
        let filter = |value: Value| json!({"processor": {"filter_policies": [{"exclude": {"attributes": [{"key": "a", "value": value}]}}]}});
        for (name, old, new, is_same) in [
            ("number", label(json!(5)), label(json!("5")), true),
            ("boolean", label(json!(true)), label(json!("true")), true),
            ("item", dimension(json!(5)), dimension(json!("5")), true),
            (
                "fraction",
                dimension(json!(1.1)),
                dimension(json!("1.1")),
                true,
            ),
            (
                "other spelling",
                dimension(json!(1.1)),
                dimension(json!("1.10")),
                false,
            ),
            (
                "typed value",
                filter(json!(404)),
                filter(json!("404")),
                false,
            ),
        ] {
            let mut stored = OverridesResponse::default();
            stored.settings.insert("metrics_generator".to_owned(), old);
            let found = Reconciliation::new(&stored, &json!({"metrics_generator": new}), true);
            assert_eq!(found.patch.is_empty(), is_same, "{name}");
        }
    }

    #[test]
    fn forall_files_one_patch_reaches_the_declared_settings() {
        let mut random = StdRng::seed_from_u64(1);
        for _ in 0..500 {
            let (prunes, mut stored) = (random.random(), OverridesResponse::default());
            let (mut declared, mut want) = (Map::new(), Map::new());
            for keys in [["a", "x"], ["a", "y.z"], ["b", "x"]].map(|it| it.map(str::to_owned)) {
                let [old, new] =
                    [(); 2].map(|()| [None, Some(1), Some(2)][random.random_range(0..3)]);
                let mut result = if prunes { new } else { new.or(old) };
                if random.random_bool(0.2) {
                    stored.expiring.push(ExpiringSetting {
                        path: keys.join("."),
                        expires_at: String::new(),
                    });
                    result = old;
                }
                for (document, value) in [
                    (&mut stored.settings, old),
                    (&mut declared, new),
                    (&mut want, result),
                ] {
                    if let Some(value) = value {
                        insert(document, &keys, json!(value));
                    }
                }
            }
            let patch = Reconciliation::new(&stored, &declared.into(), prunes).patch;
            assert_eq!(patch.is_empty(), stored.settings == want);
            let mut settings = TimedSettings::of(Some(&stored.settings.into()));
            settings.edit(Edit::all_of(&patch.into()), 1, None);
            assert_eq!(settings.merged(), want);
        }
    }
}
