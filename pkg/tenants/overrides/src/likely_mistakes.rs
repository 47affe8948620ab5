//! A linter for tenant settings: finds values that are accepted, but cannot do what was meant.
//!
//! The rules read single keys and never merge layers, so their cost does not depend on what a layer
//! inherits. No message repeats a secret, a URL or the value that a filter expects of an attribute.

mod amounts;
mod attribute_names;
mod below_plan;
mod destinations;
mod filters;
mod relabel_rules;
mod removals;
mod sent_metrics;
mod span_kinds;
mod unused_settings;

use std::sync::LazyLock;

use serde::de::DeserializeOwned;
use serde_json::Value;
use settings::{Content, Node, Place, Problem, Problems};
use tenant_config::TenantConfig;
use tenant_config::overrides_document::OverridesDocument;

use crate::duplicate_dimension_labels::duplicate_labels;
use crate::incomplete_items;
use crate::key_paths::keys;
use crate::layer::{ALL_TENANTS, Layer};
use crate::layer_stack::deciding_entry;

const SPAN_METRICS: &str = "metrics_generator.processor.span_metrics";
const SERVICE_GRAPHS: &str = "metrics_generator.processor.service_graphs";
const REQUESTS: &str = "metrics_generator.processor.requests";
const PROCESSORS: &str = "metrics_generator.processors";
const REMOTE_WRITE: &str = "metrics_generator.remote_write";

/// The built-in defaults, in the overrides layout.
static BUILT_IN: LazyLock<Value> =
    LazyLock::new(|| serde_json::to_value(OverridesDocument::default()).unwrap_or_default());

/// Returns the warnings about a layer. `below` has the layers that it inherits from, weakest first.
/// Paths start at the layer, such as `metrics_generator.max_active_series`.
pub(crate) fn in_layer(layer: &Layer, below: &[&Layer]) -> Problems {
    between(layer, below, &[])
}

/// Returns the warnings about a layer whose stronger layers are known. They may switch on what it
/// prepares.
pub(crate) fn between(layer: &Layer, below: &[&Layer], above: &[&Layer]) -> Problems {
    let mut linter = Linter {
        layer,
        below,
        above,
        warnings: Problems::new(),
    };
    linter.incomplete_items();
    linter.removals();
    linter.amounts();
    linter.attribute_names();
    linter.duplicate_labels();
    linter.destinations();
    linter.filters();
    linter.span_kinds();
    linter.failure_rules();
    linter.relabel_rules();
    linter.unused_settings();
    linter.warnings
}

/// Returns the warnings about a layer's incomplete items, destinations and duplicate labels, which depend on no other layer.
pub(crate) fn in_layer_alone(layer: &Layer) -> Problems {
    let mut linter = Linter::alone(layer);
    linter.incomplete_items();
    linter.duplicate_labels();
    linter.destinations();
    linter.warnings
}

/// Returns the warnings about what the rules of a layer's destinations do to the metrics of merged settings.
pub(crate) fn in_sent_metrics(layer: &Layer, config: &TenantConfig) -> Problems {
    let mut linter = Linter::alone(layer);
    linter.sent_metrics(config);
    linter.warnings
}

/// Returns the warnings about the values of a tenant's layer that give it less than its plan. `planned` has the layers
/// up to the plan, and `remedy` says how to remove such a value.
pub(crate) fn below_plan(
    layer: &Layer,
    planned: &[&Layer],
    above: &[&Layer],
    plan: &str,
    remedy: &str,
) -> Problems {
    let mut linter = Linter {
        below: planned,
        above,
        ..Linter::alone(layer)
    };
    linter.below_plan(plan, remedy);
    linter.warnings
}

/// Returns the warning about a tenant's id, if it looks as if something else was meant.
pub(crate) fn in_tenant_id(id: &str) -> Option<String> {
    let advice = match id.to_ascii_lowercase().as_str() {
        ALL_TENANTS => return None,
        "defaults" => r#"for all tenants, write "*" in the runtime file"#,
        "plans" | "overrides" => "the block with this name starts at the top of the runtime file",
        id if id.contains('*') => {
            r#"names are not patterns; give each tenant the same plan, or write "*" in the runtime file for all tenants"#
        }
        _ => return None,
    };
    Some(format!("applies only to a tenant named {id:?}; {advice}"))
}

/// Collects the warnings about one layer. Each module adds its rules.
struct Linter<'a> {
    layer: &'a Layer,
    below: &'a [&'a Layer],
    above: &'a [&'a Layer],
    warnings: Problems,
}

/// A value of a layer, with its dotted path and location.
#[derive(Clone)]
struct Setting<'a> {
    path: String,
    node: &'a Node,
    place: &'a Place,
}

impl<'a> Linter<'a> {
    fn alone(layer: &'a Layer) -> Self {
        Self {
            layer,
            below: &[],
            above: &[],
            warnings: Problems::new(),
        }
    }

    fn root(&self) -> Setting<'a> {
        let node = self.layer.node();
        Setting {
            path: String::new(),
            node,
            place: node.place(),
        }
    }

    /// Returns the value that this layer sets at a dotted path.
    fn get(&self, path: &str) -> Option<Setting<'a>> {
        self.root().get(path)
    }

    /// Returns the value that the weaker layers give a key; `None` for the built-in default.
    fn inherited(&self, path: &str) -> Option<&'a Node> {
        strongest_value(self.below.iter().copied(), path)
    }

    /// Returns all layers, weakest first.
    fn layers(&self) -> impl DoubleEndedIterator<Item = &'a Layer> + use<'a> {
        let layers = self.below.iter().copied().chain([self.layer]);
        layers.chain(self.above.iter().copied())
    }

    /// Returns the value of a key after all layers; `None` for the built-in default.
    fn effective<T: DeserializeOwned>(&self, path: &str) -> Option<T> {
        settings::decode(strongest_value(self.layers(), path)?).ok()
    }

    fn incomplete_items(&mut self) {
        self.warnings
            .extend(incomplete_items::warnings(self.layer.node()));
    }

    fn duplicate_labels(&mut self) {
        if self.get(SPAN_METRICS).is_none() && self.get(REQUESTS).is_none() {
            return;
        }
        let node = self.layer.node();
        for Problem { path, message, .. } in duplicate_labels(&node.to_json()) {
            let place = node.locate(&path).clone();
            let warning = Problem::new(path, format!("{message}; the last one is used"));
            self.warnings.push(warning.at(place));
        }
    }

    /// Returns whether a list or an item has a warning about any of its parts.
    fn has_warned(&self, setting: &Setting<'_>) -> bool {
        self.warnings
            .iter()
            .any(|it| it.path.starts_with(&setting.path))
    }

    fn warn(&mut self, setting: &Setting<'_>, message: impl Into<String>) {
        let warning = Problem::new(&setting.path, message);
        self.warnings.push(warning.at(setting.place.clone()));
    }
}

impl<'a> Setting<'a> {
    /// Returns the value at a dotted path below this one, unless it is missing or null.
    fn get(&self, path: &str) -> Option<Self> {
        let mut keys = path.split('.');
        let first = self.node.entry(keys.next()?)?;
        let entry = keys.try_fold(first, |entry, key| entry.value().entry(key))?;
        (!entry.value().is_null()).then(|| self.child(path, entry.value(), entry.place()))
    }

    /// Returns the keys of a block with their values.
    fn entries(&self) -> Vec<(&'a str, Self)> {
        let entries = self.node.entries().iter();
        entries
            .map(|it| (it.key(), self.child(it.key(), it.value(), it.place())))
            .collect()
    }

    /// Returns the items of the list at a dotted path below this value.
    fn list(&self, path: &str) -> Vec<Self> {
        self.get(path).map(|list| list.items()).unwrap_or_default()
    }

    fn items(&self) -> Vec<Self> {
        let item = |(index, node): (usize, &'a Node)| Self {
            path: format!("{}[{index}]", self.path),
            node,
            place: node.place(),
        };
        self.node.items().iter().enumerate().map(item).collect()
    }

    fn child(&self, path: &str, node: &'a Node, place: &'a Place) -> Self {
        let dot = if self.path.is_empty() { "" } else { "." };
        Self {
            path: format!("{}{dot}{path}", self.path),
            node,
            place,
        }
    }

    fn text(&self) -> Option<&'a str> {
        match self.node.content() {
            Content::Text(text) => Some(text),
            _ => None,
        }
    }

    fn decode<T: DeserializeOwned>(&self) -> Option<T> {
        settings::decode(self.node).ok()
    }
}

/// Returns the value of a key in the last layer that has it; `None` for the built-in default.
fn strongest_value<'a>(
    layers: impl DoubleEndedIterator<Item = &'a Layer>,
    path: &str,
) -> Option<&'a Node> {
    let keys = keys(path);
    let mut layers = layers.rev();
    let entry = layers.find_map(|layer| deciding_entry(layer.node(), &keys))?;
    Some(entry.value()).filter(|value| !value.is_null())
}

/// Returns the built-in default at a dotted path.
fn built_in(path: &str) -> Option<&'static Value> {
    let mut keys = path.split('.');
    keys.try_fold(&*BUILT_IN, |block, key| block.get(key))
}

fn last_key(path: &str) -> &str {
    path.rsplit('.').next().unwrap_or(path)
}

#[cfg(test)]
mod tests;
