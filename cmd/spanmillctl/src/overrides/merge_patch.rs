//! Builds a JSON merge patch (RFC 7396) from arguments such as `a.b=[c]`.

use std::path::Path;

use anyhow::{Context as _, bail, ensure};
use serde_json::{Map, Value};
use settings::{Content, Node};

use super::typed_settings;

/// The maximum number of keys in a path. No setting has half as many.
const MAX_DEPTH: usize = 16;

/// Nested settings, in which null removes a setting.
#[derive(Debug, Default)]
pub(super) struct MergePatch(pub(super) Map<String, Value>);

impl MergePatch {
    /// Reads a YAML or JSON file.
    pub(super) fn read(file: &Path) -> anyhow::Result<Self> {
        let name = file.display();
        match typed_settings::to_json(settings::read_file(file)?)? {
            Value::Object(settings) => Ok(Self(settings)),
            _ => bail!("{name} has no settings: expected keys such as metrics_generator"),
        }
    }

    /// Adds `PATH=VALUE`.
    pub(super) fn assign(&mut self, assignment: &str) -> anyhow::Result<()> {
        let (path, text) = assignment.split_once('=').with_context(|| {
            format!("expected SETTING=VALUE, not {assignment:?}. A tenant is named with --tenant")
        })?;
        let value = settings::read_str(path, text.trim())?;
        // An empty variable in a script must not remove a limit.
        ensure!(
            !value.is_null(),
            "{path} has no value: use \"overrides unset\" to remove it, or '\"\"' for empty text"
        );
        // The path decides the type of the value.
        let keys = keys(path)?;
        let nest = |value: Node, key: &String| Node::empty(value.place().clone()).with(key, value);
        let settings = typed_settings::to_json(keys.iter().rev().fold(value, nest))?;
        let value = keys.iter().try_fold(&settings, |block, key| block.get(key));
        self.insert(path, value.cloned().unwrap_or_default())
    }

    /// Adds `PATH=ITEM` or `PATH=[ITEMS]` as a list.
    pub(super) fn assign_items(&mut self, assignment: &str) -> anyhow::Result<()> {
        let (path, item) = assignment.split_once('=').with_context(|| {
            format!("expected SETTING=ITEM, not {assignment:?}. A tenant is named with --tenant")
        })?;
        match settings::read_str(path, item.trim())?.content() {
            Content::Null => bail!("{path} has no item: write one after the ="),
            Content::Sequence(_) => self.assign(assignment),
            // As in YAML, commas then separate items.
            _ => self.assign(&format!("{path}=[{item}]")),
        }
    }

    /// Adds a value at a dotted path. Rejects a path that has a value already.
    pub(super) fn insert(&mut self, path: &str, value: Value) -> anyhow::Result<()> {
        let twice = || format!("{path} is given twice, or together with its block");
        let mut keys = keys(path)?;
        let last = keys.pop().unwrap_or_default();
        let mut block = &mut self.0;
        for key in keys {
            let inner = block.entry(key).or_insert_with(|| Map::new().into());
            block = inner.as_object_mut().with_context(twice)?;
        }
        ensure!(block.insert(last, value).is_none(), twice());
        Ok(())
    }
}

/// Splits a path at the dots outside of double quotes.
fn keys(path: &str) -> anyhow::Result<Vec<String>> {
    let mut is_quoted = false;
    let keys = path.split(|character| {
        is_quoted ^= character == '"';
        character == '.' && !is_quoted
    });
    let keys: Vec<_> = keys.map(|key| key.trim().replace('"', "")).collect();
    ensure!(
        !is_quoted
            && keys.len() <= MAX_DEPTH
            && keys
                .iter()
                .all(|key| !key.is_empty() && !key.contains(['[', '='])),
        "{path:?} is not a path such as metrics_generator.max_active_series. Lists are set as a whole"
    );
    Ok(keys)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn patch(assignments: &[&str]) -> anyhow::Result<Value> {
        let mut patch = MergePatch::default();
        assignments
            .iter()
            .try_for_each(|assignment| patch.assign(assignment))?;
        Ok(patch.0.into())
    }

    #[test]
    fn assignments_become_nested_values() {
        let patch = patch(&[
            "a.b=0",
            " a.c = [x.y,z]\r",
            "a.\"d.e\"=007",
            "f=http://h/?q=1",
            "g=\"\"",
            "plan=1.10",
        ]);
        let want = json!({"a": {"b": 0, "c": ["x.y", "z"], "d.e": "007"}, "f": "http://h/?q=1", "g": "", "plan": "1.10"});
        assert_eq!(patch.unwrap(), want);
    }

    #[test]
    fn items_become_a_list() {
        for (items, want) in [
            ("1.10", json!(["1.10"])),
            ("a, b", json!(["a", "b"])),
            (" [a,b]", json!(["a", "b"])),
            ("{a: b}", json!([{"a": "b"}])),
        ] {
            let mut patch = MergePatch::default();
            patch.assign_items(&format!("forwarders={items}")).unwrap();
            assert_eq!(patch.0["forwarders"], want);
        }
    }

    #[test]
    fn blank_block_in_a_file_unsets_nothing() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let text = "metrics_generator:\n  # max_active_series: 9\ningestion: null\n";
        std::fs::write(&file, text).unwrap();
        let patch = Value::from(MergePatch::read(file.path()).unwrap().0);
        assert_eq!(patch, json!({"metrics_generator": {}, "ingestion": null}));
    }

    #[test]
    fn mistakes_are_named() {
        for (assignments, want) in [
            (&["acme"][..], "--tenant"),
            (&["a="], "has no value"),
            (&["a=20.000"], "write 20 or 20000"),
            (&["a..b=1"], "not a path"),
            (&["a.\"b=1"], "not a path"),
            (&["a[0].b=1"], "set as a whole"),
            (&["a=1", "a=2"], "twice"),
            (&["a=1", "a.b=2"], "twice"),
        ] {
            let error = patch(assignments).unwrap_err().to_string();
            assert!(error.contains(want), "{assignments:?}: {error}");
        }
    }
}
