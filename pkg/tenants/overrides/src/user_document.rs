//! A tenant's own settings as a JSON document: parsing, merge patches and the stored format.

pub mod allow_list;
pub mod document_limits;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use document_store::MAX_DOCUMENT_BYTES;
use serde_json::{Map, Value};
use settings::{Node, Place, Problem, Problems, Source};
use tenant_config::layout::keep_text_as_written;
use tenant_config::overrides_document::OverridesDocument;
use tenant_config::remote_write::Author;

use crate::error::UserOverridesError;
use crate::key_paths::visit_leaves;
use crate::layer::{Layer, rename_aliases};

/// Maximum number of entries and items in all blocks and lists of a document. Merging layers
/// compares keys one by one, and every dimension is looked up in each span.
pub(crate) const MAX_VALUES: usize = 4_096;

/// Maximum nesting depth, three times what settings need. Code that walks a document is recursive,
/// so an unlimited depth could overflow the stack.
pub(crate) const MAX_DEPTH: usize = 32;

/// The name of the document in messages.
const NAME: &str = "overrides.json";

/// Key for the format version in a stored document. It is missing in the first format.
const FORMAT_KEY: &str = "format";

/// The format version that is written, and the only one that is read.
const FORMAT: u64 = 1;

/// Number of spaces or tabs at the end of a stored document. Each encodes one bit of a nonce.
const NONCE_BITS: u32 = 64;

/// Settings that a tenant made itself. Contains no null, and each key has its canonical name.
#[derive(Clone, Debug, PartialEq)]
pub struct UserDocument(Value);

/// A changed setting, as JSON.
#[derive(Clone, Debug, PartialEq)]
pub struct ChangedSetting {
    /// Dotted path.
    pub path: String,
    /// The keys of the path, which may contain dots.
    pub keys: Vec<String>,
    /// Previous value; `None` if it was not set.
    pub before: Option<Value>,
    /// New value; `None` if it is no longer set.
    pub after: Option<Value>,
}

impl UserDocument {
    /// Creates a document without settings.
    pub fn empty() -> Self {
        Self(Value::Object(Map::new()))
    }

    /// Wraps the settings of any layer, to compare them.
    pub fn unchecked(settings: Map<String, Value>) -> Self {
        Self(settings.into())
    }

    /// Parses the body of a request that replaces all settings. Null means "not set".
    ///
    /// # Errors
    ///
    /// All problems, each with its dotted path, or an error if the body is not a JSON object.
    pub fn from_request(body: &[u8]) -> Result<Self, UserOverridesError> {
        Self::empty().patched(body)
    }

    /// Returns the document after a JSON merge patch (<https://www.rfc-editor.org/rfc/rfc7386>).
    /// Null removes the tenant's own setting.
    ///
    /// # Errors
    ///
    /// As [`UserDocument::from_request`].
    pub fn patched(&self, patch: &[u8]) -> Result<Self, UserOverridesError> {
        Ok(self.patched_with_layer(patch)?.0)
    }

    /// Returns the result of [`UserDocument::patched`] and its layer, with compiled regular expressions.
    pub fn patched_with_layer(&self, patch: &[u8]) -> Result<(Self, Layer), UserOverridesError> {
        let patch = object(patch)?;
        check_size(&patch).map_err(UserOverridesError::Invalid)?;
        document_limits::check_lengths(&patch, "").map_err(UserOverridesError::Invalid)?;
        check_allowed(&patch).map_err(UserOverridesError::Invalid)?;
        let mut patched = self.0.clone();
        merge_patch(&mut patched, canonical(&patch).to_json());
        let patched = Self(without_null(patched));
        let layer = patched.check_request(Some(self));
        // In a stopped job, a valid expression has a problem, too.
        scheduler::checkpoint()?;
        Ok((patched, layer?))
    }

    /// Parses a stored document; `None` if the settings were deleted.
    ///
    /// # Errors
    ///
    /// If the bytes are not JSON or have an unknown format.
    pub fn from_stored(bytes: &[u8]) -> Result<Option<Self>, Problems> {
        let stored: Value = serde_json::from_slice(bytes)
            .map_err(|error| Problem::new("", format!("is not JSON: {error}")))?;
        if stored.is_null() {
            return Ok(None);
        }
        // The first format has no version, so that Tempo can read the stored settings.
        if let Some(format) = stored.get(FORMAT_KEY).filter(|format| **format != FORMAT) {
            let problem = format!("is {format}, and this version of spanmill knows {FORMAT}");
            return Err(Problem::new(FORMAT_KEY, problem).into());
        }
        check_depth(&stored)?;
        Ok(Some(Self(without_null(canonical(&stored).to_json()))))
    }

    /// Returns the bytes to store. `None` stands for deleted settings.
    ///
    /// The bytes end in whitespace that encodes the nonce, so that no two writes store the same
    /// bytes. Object stores such as S3 derive ETags from the content. Without a nonce, equal
    /// settings would have equal ETags, and a writer could not recognise its own write.
    pub fn to_stored(document: Option<&Self>, nonce: u64) -> Bytes {
        let mut text = document.map_or("null".to_owned(), |document| document.0.to_string());
        text.push('\n');
        let blank = |bit: u32| if nonce >> bit & 1 == 0 { ' ' } else { '\t' };
        text.extend((0..NONCE_BITS).map(blank));
        text.push('\n');
        text.into()
    }

    /// Checks the settings like those of any other layer, and that tenants may change them. Returns
    /// the layer. This compiles nothing, so stored settings do not delay the start.
    ///
    /// # Errors
    ///
    /// All problems, each with its dotted path.
    pub fn layer(&self) -> Result<Layer, Problems> {
        check_size(&self.0)?;
        check_allowed(&self.0)?;
        let expressions = document_limits::expressions(&self.0)?;
        let author = Author::Tenant(Arc::default());
        let mut layer = Layer::from_overrides(&tree(&self.0), "", author)?;
        layer
            .patterns
            .extend(expressions.into_iter().map(|(_, pattern)| pattern));
        document_limits::check_stored(&self.0).or(layer)
    }

    /// Returns the settings as JSON.
    pub fn as_json(&self) -> &Value {
        &self.0
    }

    /// Returns the settings that differ between two documents, sorted by path.
    pub fn changes(before: Option<&Self>, after: Option<&Self>) -> Vec<ChangedSetting> {
        let (before, after) = (settings_of(before), settings_of(after));
        let paths: BTreeSet<_> = before.keys().chain(after.keys()).collect();
        let change = |path: &Vec<String>| {
            let (before, after) = (before.get(path), after.get(path));
            (before != after).then(|| ChangedSetting {
                path: path.join("."),
                keys: path.clone(),
                before: before.cloned(),
                after: after.cloned(),
            })
        };
        paths.into_iter().filter_map(change).collect()
    }

    /// Returns the names of the forwarders in the document.
    pub fn forwarders(&self) -> Vec<String> {
        let names = self.0.get("forwarders").and_then(Value::as_array);
        let names = names.into_iter().flatten().filter_map(Value::as_str);
        names.map(str::to_owned).collect()
    }

    /// Checks the settings of a request. Tempo applies similar rules here in addition to those of a
    /// runtime file.
    fn check_request(&self, before: Option<&Self>) -> Result<Layer, UserOverridesError> {
        let length = self.0.to_string().len();
        if length > MAX_DOCUMENT_BYTES {
            return Err(UserOverridesError::TooLong {
                length,
                limit: MAX_DOCUMENT_BYTES,
            });
        }
        let layer = document_limits::expressions(&self.0).and_then(|expressions| {
            // Stored expressions can exceed the limits of requests. That must not prevent other changes.
            let stored = before.and_then(|before| document_limits::expressions(&before.0).ok());
            let patterns = |expressions: &[(_, Arc<_>)]| {
                Vec::from_iter(expressions.iter().map(|(_, pattern)| Arc::as_ptr(pattern)))
            };
            if stored.is_none_or(|stored| patterns(&stored) != patterns(&expressions)) {
                document_limits::compile(&expressions)?;
            }
            self.layer()
        });
        let mut problems = layer.as_ref().err().cloned().unwrap_or_default();
        problems.add_further(document_limits::check_request(&self.0));
        problems
            .or(())
            .and(layer)
            .map_err(UserOverridesError::Invalid)
    }
}

fn object(body: &[u8]) -> Result<Value, UserOverridesError> {
    let max_values = body.iter().filter(|byte| b",[{".contains(byte)).count();
    scheduler::reserve(body.len() + max_values * 2 * size_of::<Value>())?;
    match serde_json::from_slice(body) {
        Ok(value @ Value::Object(_)) => Ok(value),
        Ok(_) => Err(UserOverridesError::NotJson(
            "it is another value".to_owned(),
        )),
        Err(error) => Err(UserOverridesError::NotJson(error.to_string())),
    }
}

/// Rejects documents with too many values.
pub fn check_size(document: &Value) -> Result<(), Problems> {
    check_depth(document)?;
    let values = values_in(document);
    if values <= MAX_VALUES {
        return Ok(());
    }
    let message = format!("has {values} entries and items; at most {MAX_VALUES} are accepted");
    Err(Problem::new("", message).into())
}

/// Rejects documents that are nested too deeply.
fn check_depth(document: &Value) -> Result<(), Problems> {
    if depth_of(document) <= MAX_DEPTH {
        return Ok(());
    }
    let message = format!("is nested too deeply; at most {MAX_DEPTH} levels are accepted");
    Err(Problem::new("", message).into())
}

fn depth_of(value: &Value) -> usize {
    match value {
        Value::Object(entries) => 1 + entries.values().map(depth_of).max().unwrap_or(0),
        Value::Array(items) => 1 + items.iter().map(depth_of).max().unwrap_or(0),
        _ => 0,
    }
}

fn values_in(value: &Value) -> usize {
    match value {
        Value::Object(entries) => entries.values().map(|value| 1 + values_in(value)).sum(),
        Value::Array(items) => items.iter().map(|item| 1 + values_in(item)).sum(),
        _ => 0,
    }
}

/// Converts JSON to a document tree, so that the code for configuration files can read it. All
/// nodes have the same location.
fn tree(document: &Value) -> Node {
    Node::from_json(document, &Place::start_of(&Source::new(NAME, "")))
}

/// Returns the document with canonical key names.
pub fn canonical(document: &Value) -> Node {
    let mut node = tree(document);
    rename_aliases(&mut node);
    node
}

/// Returns a document in which each number or boolean that stands for text is that text, for comparisons. Version 0.3.0
/// stores the label `5` as a number.
pub fn comparable(document: &Value) -> Value {
    let mut node = canonical(document);
    keep_text_as_written(&mut node, &[]);
    node.to_json()
}

/// Prepares settings that a person has typed for JSON, which loses how values were written. `keys` is the path of `node`.
///
/// # Errors
///
/// If a number is ambiguous.
pub fn prepare_typed(node: &mut Node, keys: &[&str]) -> Result<(), String> {
    keep_text_as_written(node, keys);
    reject_grouped_digits(node)
}

/// Rejects a limit such as `20.000`, which would become 20.
fn reject_grouped_digits(node: &Node) -> Result<(), String> {
    if let Some(whole) = node.written_number().and_then(|it| it.strip_suffix(".000")) {
        return Err(format!(
            "{}: {whole}.000 is ambiguous; write {whole} or {whole}000",
            node.place()
        ));
    }
    node.entries()
        .iter()
        .try_for_each(|it| reject_grouped_digits(it.value()))
}

/// Rejects settings that tenants may not change. Unknown keys are reported as such.
fn check_allowed(document: &Value) -> Result<(), Problems> {
    let node = canonical(document);
    let rejected = allow_list::forbidden_paths(&node.to_json());
    if rejected.is_empty() {
        return Ok(());
    }
    let (_, unknown) = settings::decode_partly::<OverridesDocument>(&node, "");
    let mut problems = Problems::new();
    problems.extend(unknown);
    problems.add_further(
        rejected
            .into_iter()
            .map(|path| Problem::new(path, "cannot be set by tenants; ask the operator")),
    );
    problems.or(())
}

/// Applies a JSON merge patch (<https://www.rfc-editor.org/rfc/rfc7386#section-2>).
fn merge_patch(target: &mut Value, patch: Value) {
    let Value::Object(patch) = patch else {
        *target = patch;
        return;
    };
    let mut entries = match target.take() {
        Value::Object(entries) => entries,
        _ => Map::new(),
    };
    for (key, value) in patch {
        match value {
            Value::Null => _ = entries.shift_remove(&key),
            value => merge_patch(entries.entry(key).or_insert(Value::Null), value),
        }
    }
    *target = entries.into();
}

/// Removes entries that are null.
fn without_null(value: Value) -> Value {
    match value {
        Value::Object(entries) => entries
            .into_iter()
            .filter(|(_, value)| !value.is_null())
            .map(|(key, value)| (key, without_null(value)))
            .collect(),
        value => value,
    }
}

fn settings_of(document: Option<&UserDocument>) -> BTreeMap<Vec<String>, Value> {
    let mut found = BTreeMap::new();
    if let Some(UserDocument(document)) = document {
        visit_leaves(document, &mut Vec::new(), &mut |keys, value| {
            let is_block = value.as_object().is_some_and(Map::is_empty);
            if !is_block {
                let path = keys.iter().map(|key| (*key).to_owned()).collect();
                found.insert(path, value.clone());
            }
        });
    }
    found
}

#[cfg(test)]
mod tests;
