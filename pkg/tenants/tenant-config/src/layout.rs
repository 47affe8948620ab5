//! The type of each key in the overrides layout, read from its JSON schema.

use std::collections::{HashMap, HashSet};
use std::sync::LazyLock;

use schemars::Schema;
use serde_json::Value;
use settings::schema_tree::Tree;
use settings::{Content, Node};

use crate::overrides_document::OverridesDocument;

/// The types of values that need special care.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ValueType {
    /// Keys with values, which layers merge one by one.
    Block,
    /// A count, or a size in bytes.
    WholeNumber,
}

static SCHEMA: LazyLock<Schema> = LazyLock::new(|| schemars::schema_for!(OverridesDocument));

/// The dotted paths of the keys that are absent by default.
static OPTIONAL: LazyLock<HashSet<String>> = LazyLock::new(|| {
    let keys = Tree(SCHEMA.as_value()).all().into_iter();
    let optional = keys.filter(|(_, property)| {
        let second_types = ["/anyOf/1/type", "/type/1"].map(|it| property.pointer(it));
        second_types.into_iter().flatten().any(|it| it == "null")
    });
    optional.map(|(path, _)| path).collect()
});

/// Types by dotted path. `[]` stands for any item of a list.
static TYPES: LazyLock<HashMap<String, ValueType>> = LazyLock::new(|| {
    let tree = Tree(SCHEMA.as_value());
    let typed = tree.all().into_iter().filter_map(|(path, property)| {
        match tree.type_in_words(property).as_str() {
            "whole number" | "size" => Some((path, ValueType::WholeNumber)),
            words if words == "block" || words.starts_with("map") => Some((path, ValueType::Block)),
            _ => None,
        }
    });
    typed.collect()
});

/// Returns the type of the key at a dotted path, in which `[]` stands for any item of a list.
pub fn value_type(path: &str) -> Option<ValueType> {
    TYPES.get(path).copied()
}

/// Returns whether null is a value of the key at a dotted path, such as `a[2].b`.
pub fn accepts_null(path: &str) -> bool {
    let without_indexes = Vec::from_iter(path.split(['[', ']']).step_by(2));
    OPTIONAL.contains(&without_indexes.join("[]"))
}

/// Gives each block with nothing below it the value `{}`, which changes nothing.
///
/// YAML reads such a block as null, which would remove all its settings. It usually remains when its
/// last line is commented out. Call this before the document becomes JSON, which has only one null.
pub fn fill_blank_blocks(document: &mut Node) {
    fill_below(document, "");
}

fn fill_below(block: &mut Node, prefix: &str) {
    for (key, value) in block.entries_mut() {
        if value.is_mapping() {
            fill_below(value, &format!("{prefix}{key}."));
        } else if value.is_blank()
            // This null may be all that keeps a key from a tenant's own server: docs/internals/adr/0057-empty-headers.md.
            && !key.ends_with("remote_write_headers")
            && value_type(&format!("{prefix}{key}")) == Some(ValueType::Block)
        {
            *value = Node::empty(value.place().clone());
        }
    }
}

/// Turns numbers and booleans into text as they were written, where a setting expects text. `keys` is the path of
/// `node`.
///
/// Call this before the document becomes JSON, in which `1.10` would be `1.1`.
pub fn keep_text_as_written(node: &mut Node, keys: &[&str]) {
    let root = SCHEMA.as_value();
    if let Some(schema) = keys
        .iter()
        .try_fold(root, |block, key| schema_of_key(block, key))
    {
        keep_text(node, schema);
    }
}

fn keep_text(node: &mut Node, schema: &'static Value) {
    let tree = Tree(SCHEMA.as_value());
    if matches!(
        node.content(),
        Content::Bool(_) | Content::Integer(_) | Content::Float(_)
    ) && matches!(tree.type_in_words(schema).as_str(), "text" | "secret")
        && let Ok(text) = settings::decode::<String>(node)
    {
        *node = Node::from_json(&text.into(), node.place());
    }
    for (key, value) in node.entries_mut() {
        if let Some(schema) = schema_of_key(schema, key) {
            keep_text(value, schema);
        }
    }
    if let Some(schema) = tree.resolve(schema).get("items") {
        node.retain_items(|_, item| {
            keep_text(item, schema);
            true
        });
    }
}

/// Returns the schema of a key in a block or a map.
fn schema_of_key(block: &'static Value, key: &str) -> Option<&'static Value> {
    let block = Tree(SCHEMA.as_value()).resolve(block);
    let declared = block.get("properties").and_then(|keys| keys.get(key));
    declared.or_else(|| block.get("additionalProperties"))
}
