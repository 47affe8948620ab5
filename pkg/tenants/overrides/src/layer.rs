//! One layer of tenant settings, and how layers are merged.
//!
//! Each layer is a document that is checked on its own. Merging works on documents, key by key, and
//! the result is decoded once into a [`TenantConfig`].

use std::cell::LazyCell;
use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};

use api::processors::Processors;
use patterns::FilterPattern;
use serde_json::value::RawValue;
use settings::{Content, Entry, Node, Problem, Problems};
use tenant_config::TenantConfig;
use tenant_config::ignored_tempo_keys::IgnoredKey;
use tenant_config::layout::{accepts_null, fill_blank_blocks};
use tenant_config::marks;
use tenant_config::overrides_document::OverridesDocument;
use tenant_config::remote_write::Author;
use tenant_config::validate_tenant::validate_tenant;

use crate::key_paths::keys;
use crate::{incomplete_items, tempo_flat_keys};

/// The entry that applies to all tenants.
pub(crate) const ALL_TENANTS: &str = "*";

/// Alternative key names: the path of the block, the alternative name, and the real name.
const ALIASES: [(&str, &str, &str); 2] = [
    (
        "metrics_generator.processor.span_metrics",
        "dimension_mapings",
        "dimension_mappings",
    ),
    (
        "metrics_generator.processor.host_info",
        "host_identifies",
        "host_identifiers",
    ),
];

/// One checked layer, in the overrides layout.
#[derive(Clone, Debug)]
pub struct Layer {
    node: Node,
    author: Author,
    /// Whether the layer applies to several tenants, whose other layers differ.
    pub(crate) is_shared: bool,
    /// Keeps the patterns that a request has compiled until the generator needs them.
    pub(crate) patterns: Vec<Arc<FilterPattern>>,
    /// The plan that the layer selects. The empty name selects none.
    pub(crate) plan: Option<String>,
    /// Whether the layer had settings of destinations that are lost. Those of weaker layers are
    /// then wrong for its tenants.
    pub(crate) lacks_destinations: bool,
    /// The layer as it is saved. Later versions with the same content share it.
    pub(crate) saved: Arc<OnceLock<SavedEntry>>,
}

/// A serialized entry or plan.
#[derive(Debug)]
pub(crate) struct SavedEntry {
    pub(crate) json: Box<RawValue>,
    pub(crate) lacks_destinations: bool,
}

/// Path of a key that only the main configuration may set.
pub(crate) const RATE_STRATEGY: &[&str] = &["ingestion", "rate_strategy"];

/// Path of a tenant's processors.
const PROCESSORS: &[&str] = &["metrics_generator", "processors"];

/// Path of a tenant's remote-write destinations.
const REMOTE_WRITE: &[&str] = &["metrics_generator", "remote_write"];

impl Layer {
    /// Creates a layer from an overrides document. `path` is its dotted path, and `author` decides
    /// which destinations it may name.
    ///
    /// # Errors
    ///
    /// All problems of the document.
    pub(crate) fn from_overrides(
        document: &Node,
        path: &str,
        author: Author,
    ) -> Result<Self, Problems> {
        Self::replacing(None, document, path, author)
    }

    /// Creates a layer like [`Layer::from_overrides`]. Skips the checks if only the locations differ
    /// from those of the layer `before`, which has the same author.
    pub(crate) fn replacing(
        before: Option<&Self>,
        document: &Node,
        path: &str,
        author: Author,
    ) -> Result<Self, Problems> {
        let mut document = document.clone();
        let mut problems = Problems::new();
        let flat = tempo_flat_keys::take_flat_keys(&mut document);
        problems.extend(tempo_flat_keys::nest(&mut document, flat, path));
        let mut node = canonical(document);
        // `canonical` moves the interval out of the registry block. If one is still there, both
        // were set.
        if let Some(entry) = node
            .get_path(&["metrics_generator", "registry"])
            .and_then(|registry| registry.entry("collection_interval"))
        {
            let path = format!("{path}.metrics_generator.registry.collection_interval");
            let message = "is set twice: here and beside registry; keep one";
            problems.push(Problem::new(path, message).at(entry.place().clone()));
        }
        for path in marks::inheriting_if_empty() {
            let path = keys(path);
            if node.get_path(&path).is_some_and(is_empty) {
                remove(&mut node, &path);
            }
        }
        if let Some(before) = before
            && before.node.has_same_content(&node)
        {
            return problems.or(Self {
                saved: Arc::clone(&before.saved),
                ..Self::new(node, path, author)
            });
        }
        problems.extend(check(&node, path, &author, str::to_owned));
        problems.or(Self::new(node, path, author))
    }

    /// Creates a layer from the tenant settings in the `metrics_generator` block of the
    /// configuration.
    ///
    /// # Errors
    ///
    /// All problems of these settings.
    pub(crate) fn from_process(block: &Node) -> Result<Self, Problems> {
        let mut generator = Node::empty(block.place().clone());
        for (from, to) in [
            ("compatibility", "compatibility"),
            ("processor", "processor"),
            ("registry", "registry"),
            ("limiter_type", "limiter_type"),
            (
                "metrics_ingestion_time_range_slack",
                "ingestion_time_range_slack",
            ),
        ] {
            if let Some(entry) = block.entry(from) {
                generator.insert(entry.clone().renamed(to));
            }
        }
        let storage = block.get("storage");
        if let Some(entry) = storage.and_then(|storage| storage.entry("remote_write")) {
            generator.insert(entry.clone());
        }
        let node = Node::empty(block.place().clone()).with("metrics_generator", generator);
        let node = canonical(node);
        let author = Author::Operator;
        check(&node, "", &author, path_in_process_block).or(Self::new(node, "", author))
    }

    fn new(node: Node, path: &str, author: Author) -> Self {
        let name = |plan| settings::decode::<Option<String>>(plan).ok().flatten();
        Self {
            plan: node.get("plan").map(|plan| name(plan).unwrap_or_default()),
            is_shared: author == Author::Operator
                || path.starts_with("plans.")
                || path.strip_prefix("overrides.") == Some(ALL_TENANTS),
            node,
            author,
            patterns: Vec::new(),
            lacks_destinations: false,
            saved: Arc::default(),
        }
    }

    /// Returns whether two versions of a layer give the same settings.
    pub(crate) fn has_same_effect(&self, other: &Self) -> bool {
        self.lacks_destinations == other.lacks_destinations
            && (std::ptr::eq(self, other) || self.node.has_same_content(&other.node))
    }

    /// Rejects the key `plan`, for layers that cannot select one. `path` is that of the layer.
    pub(crate) fn reject_plan(self, path: &str) -> Result<Self, Problems> {
        if self.plan.as_ref().is_none_or(String::is_empty) {
            return Ok(self);
        }
        let message = r#"cannot be set here; set it in the runtime file, for a tenant or "*""#;
        Err(self.located(Problem::new("plan", message), path).into())
    }

    /// Returns a problem of this layer with its location and its whole path.
    pub(crate) fn located(&self, problem: Problem, path: &str) -> Problem {
        let place = self.node.locate(&problem.path).clone();
        Problem::new(format!("{path}.{}", problem.path), problem.message).at(place)
    }

    /// Returns the names of the forwarders that the layer sets.
    pub(crate) fn forwarders(&self) -> Vec<String> {
        let names = self.node.get("forwarders").map(settings::decode);
        names.and_then(Result::ok).unwrap_or_default()
    }

    /// Returns the layer without a key that only the main configuration may set.
    pub(crate) fn without(mut self, path: &[&str]) -> Self {
        remove(&mut self.node, path);
        self
    }

    /// Returns whether the tenant wrote this layer through the API.
    pub(crate) fn is_by_tenant(&self) -> bool {
        matches!(self.author, Author::Tenant(_))
    }

    /// Returns the keys that are always ignored.
    pub(crate) fn ignored(&self) -> Vec<IgnoredKey> {
        IgnoredKey::find_in(&self.node)
    }

    /// Returns the document, with each key under its canonical name and path.
    pub(crate) fn node(&self) -> &Node {
        &self.node
    }

    /// Returns the entry at a path, if the layer has one.
    pub(crate) fn entry(&self, path: &[&str]) -> Option<&Entry> {
        let (last, above) = path.split_last()?;
        self.node.get_path(above)?.entry(last)
    }
}

/// Merges layers into the settings of a tenant. The weakest layer comes first.
///
/// Mappings are merged key by key. Any other value replaces the one below it, so lists are replaced
/// and never appended to. A missing key or an empty block inherits, and null restores the built-in
/// default. The processors that a tenant sets through the API are added to its others, as in Tempo 2.10.
///
/// # Errors
///
/// A value that does not fit. This cannot happen if each layer was checked.
pub(crate) fn document<'a>(
    layers: impl IntoIterator<Item = &'a Layer>,
) -> Result<OverridesDocument, Problems> {
    let mut layers = layers.into_iter().peekable();
    let Some(first) = layers.peek() else {
        return Ok(OverridesDocument::default());
    };
    let mut merged = Node::empty(first.node.place().clone());
    let mut author = Author::default();
    let mut inherited = Processors::default();
    for layer in layers {
        if layer.is_by_tenant() {
            inherited = match merged.get_path(PROCESSORS) {
                Some(processors) => settings::decode(processors)?,
                None => Processors::default(),
            };
        }
        merge(&mut merged, &layer.node);
        // A list is replaced as a whole, so all destinations have one author, who decides their allowed addresses.
        if layer.entry(REMOTE_WRITE).is_some() {
            author = layer.author.clone();
        }
    }
    incomplete_items::remove(&mut merged);
    let mut document = settings::decode::<OverridesDocument>(&merged)?;
    let generator = &mut document.metrics_generator;
    generator.processors = generator.processors.union(inherited);
    if let Some(allowed) = generator.allowed_processors {
        generator.processors = generator.processors.within(allowed);
    }
    Ok(complete(document, &merged, &author))
}

/// Sets the author of a document's destinations, and gives the keys that `node` does not set the
/// values of their presets.
fn complete(mut document: OverridesDocument, node: &Node, author: &Author) -> OverridesDocument {
    for endpoint in Arc::make_mut(&mut document.metrics_generator.remote_write) {
        endpoint.author = author.clone();
    }
    if let Some(block) = node.get("metrics_generator") {
        let is_set = |path: &[&str]| block.get_path(path).is_some_and(|value| !value.is_null());
        document.metrics_generator.apply_presets(is_set);
    }
    document
}

fn merge(base: &mut Node, over: &Node) {
    for entry in over.entries() {
        if entry.value().is_null() {
            base.remove(entry.key());
            continue;
        }
        if !entry.value().is_mapping() {
            base.insert(entry.clone());
            continue;
        }
        if !base.get(entry.key()).is_some_and(Node::is_mapping) {
            // Merge into an empty mapping instead of cloning, so that a null inside it means
            // "default" here as well.
            base.insert(entry.clone().emptied());
        }
        if let Some(below) = base.get_mut(entry.key()) {
            merge(below, entry.value());
        }
    }
}

/// Converts a canonical path to that in the `metrics_generator` block of the configuration.
pub(crate) fn path_in_process_block(path: &str) -> String {
    match path {
        "metrics_generator.collection_interval" => {
            "metrics_generator.registry.collection_interval".to_owned()
        }
        "metrics_generator.ingestion_time_range_slack" => {
            "metrics_generator.metrics_ingestion_time_range_slack".to_owned()
        }
        path => match path.strip_prefix("metrics_generator.remote_write") {
            Some(below) => format!("metrics_generator.storage.remote_write{below}"),
            None => path.to_owned(),
        },
    }
}

/// Returns all problems of a document. `written` converts a canonical path to the path that the user wrote.
fn check(node: &Node, prefix: &str, author: &Author, written: impl Fn(&str) -> String) -> Problems {
    let (document, found) = settings::decode_partly::<OverridesDocument>(node, prefix);
    let mut problems = Problems::new();
    problems.extend(found.into_iter().map(|mut problem| {
        problem.path = written(&problem.path);
        problem
    }));
    let config = TenantConfig::from(complete(document.unwrap_or_default(), node, author));
    let full = |path: &str| match prefix {
        "" => written(path),
        prefix => format!("{prefix}.{path}"),
    };
    let gaps = LazyCell::new(|| {
        let block = node.get("metrics_generator");
        let gaps = block.map(|it| settings::list_gaps(it, "metrics_generator", accepts_null));
        gaps.unwrap_or_default()
    });
    problems.add_further(validate_tenant(&config).into_iter().map(|mut problem| {
        // The problem of a whole item, such as "needs include or exclude", does not name its likely cause.
        let inside = format!("{}.", problem.path);
        if problem.path.ends_with(']')
            && let Some(gap) = gaps.iter().find(|gap| gap.path.starts_with(&inside))
        {
            let message = format!("has no value, and the item is invalid: {}", problem.message);
            problem = Problem::new(&gap.path, message);
        }
        let place = node.locate(&problem.path).clone();
        problem.path = full(&problem.path);
        problem.at(place)
    }));
    problems
}

/// Returns the document with each key under its canonical name and path, and `{}` for blank blocks.
fn canonical(mut node: Node) -> Node {
    fill_blank_blocks(&mut node);
    rename_aliases(&mut node);
    // Overrides have `collection_interval` beside the registry block, the `metrics_generator` block
    // of the configuration has it inside.
    if let Some(generator) = node.get_mut("metrics_generator")
        && generator.get("collection_interval").is_none()
        && let Some(registry) = generator.get_mut("registry")
        && let Some(entry) = registry.remove("collection_interval")
    {
        generator.insert(entry);
    }
    node
}

/// Renames alternative keys to their real names. If both are set, keeps both, which decoding then
/// reports.
pub(crate) fn rename_aliases(node: &mut Node) {
    for (above, alias, key) in ALIASES {
        if let Some(block) = node.get_path_mut(&keys(above))
            && block.get(key).is_none()
            && let Some(entry) = block.remove(alias)
        {
            block.insert(entry.renamed(key));
        }
    }
}

fn remove(node: &mut Node, path: &[&str]) {
    if let Some((last, above)) = path.split_last()
        && let Some(block) = node.get_path_mut(above)
    {
        block.remove(last);
    }
}

fn is_empty(node: &Node) -> bool {
    match node.content() {
        Content::Integer(value) => *value == 0,
        Content::Float(value) => *value == 0.0,
        Content::Text(text) => {
            text.is_empty() || settings::duration::parse(text).is_ok_and(|value| value.is_zero())
        }
        _ => false,
    }
}

/// Returns a problem for each forwarder name that is not configured.
pub(crate) fn unknown_forwarders(
    names: &[String],
    known: &BTreeSet<String>,
) -> impl Iterator<Item = Problem> {
    let named = names.iter().enumerate();
    let unknown = named.filter(|(_, name)| !known.contains(*name));
    unknown.map(|(index, name)| {
        let message = format!("there is no forwarder {name:?} in distributor.forwarders");
        Problem::new(format!("forwarders[{index}]"), message)
    })
}

#[cfg(test)]
mod tests;
