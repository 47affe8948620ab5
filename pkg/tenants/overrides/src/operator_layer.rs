//! The layer that operators set through the API. It may have any setting, but no secret and no file.

mod destination_rules;

use std::collections::BTreeSet;
use std::sync::Arc;

use serde_json::{Value, json};
use settings::{Entry, Node, Place, Problem, Problems, Source};
use tenant_config::remote_write::Author;
use tenant_config::remote_write::allowed_addresses::AllowedAddresses;

use self::destination_rules::Substitution;
use crate::key_paths::visit_leaves;
use crate::layer::{Layer, RATE_STRATEGY, unknown_forwarders};
use crate::named_secrets::SecretValues;
use crate::tempo_flat_keys::take_flat_keys;

/// The parts of the configuration that documents of operators depend on.
#[derive(Clone, Debug, Default)]
pub(crate) struct OperatorRules {
    pub(crate) secrets: Arc<SecretValues>,
    pub(crate) allowed_addresses: Arc<AllowedAddresses>,
    pub(crate) forwarders: Arc<BTreeSet<String>>,
}

/// A stored document of an operator, and the layer in force for it.
#[derive(Clone, Debug, Default)]
pub(crate) struct OperatorLayer {
    /// The stored document; null if it cannot be read.
    pub(crate) document: Value,
    pub(crate) layer: Option<Arc<Layer>>,
    pub(crate) problems: Problems,
    /// Whether the layer has only the valid settings of an invalid document.
    pub(crate) is_partial: bool,
    /// The plan that an earlier document selected. It stays while the runtime file of this node
    /// lacks the new one.
    pub(crate) previous_plan: Option<String>,
}

impl OperatorRules {
    /// Returns the layer for a document, with the values of its secrets. Does not check its plan.
    ///
    /// # Errors
    ///
    /// All problems, each with its dotted path.
    pub(crate) fn check(&self, document: &Value) -> Result<Layer, Problems> {
        // A flat key would bypass the rules for destinations.
        text_problems(tree(document)).or(())?;
        let mut resolved = document.clone();
        let substitution = Substitution::apply(&mut resolved, &self.secrets);
        substitution.problems.clone().or(())?;
        let author = Author::Admin(Arc::clone(&self.allowed_addresses));
        let layer = Layer::from_overrides(&tree(&resolved), "", author)
            .map_err(|problems| substitution.without_secrets(problems))?;
        let mut problems = Problems::new();
        problems.extend(unknown_forwarders(&layer.forwarders(), &self.forwarders));
        let ignored = layer.ignored().into_iter();
        problems.extend(ignored.map(|key| Problem::new(key.path, "has no effect; remove it")));
        if layer.entry(RATE_STRATEGY).is_some() {
            let message = "is the same for all tenants; set it in overrides.defaults";
            problems.push(Problem::new(RATE_STRATEGY.join("."), message));
        }
        problems.or(layer)
    }

    /// Returns the layer for a stored document. If that is invalid, the last valid one stays. If
    /// this process has seen none, its valid settings apply, so that the tenant keeps its limits.
    pub(crate) fn load(&self, document: Value, before: Option<&OperatorLayer>) -> OperatorLayer {
        let last_valid = before
            .filter(|before| !before.is_partial)
            .and_then(|before| before.layer.clone());
        let (layer, problems, is_partial) = match self.check(&document) {
            Ok(layer) => (Some(Arc::new(layer)), Problems::new(), false),
            Err(problems) if last_valid.is_some() => (last_valid, problems, false),
            Err(problems) => (self.valid_part(&document).map(Arc::new), problems, true),
        };
        OperatorLayer {
            document,
            layer,
            problems,
            is_partial,
            previous_plan: None,
        }
    }

    /// Returns a layer with the settings that are valid on their own.
    fn valid_part(&self, document: &Value) -> Option<Layer> {
        let empty = tree(&json!({}));
        let (mut valid, mut numbers) = (empty.clone(), empty.clone());
        let mut lacks_destinations = false;
        visit_leaves(document, &mut Vec::new(), &mut |keys, value| {
            let Some((key, blocks)) = keys.split_last() else {
                return;
            };
            let add_to = |node: &mut Node| node.insert_below(blocks, Entry::new(key, tree(value)));
            let mut alone = empty.clone();
            add_to(&mut alone);
            if self.check(&alone.to_json()).is_err() {
                lacks_destinations |= keys.iter().any(|key| key.starts_with("remote_write"));
                return;
            }
            add_to(&mut valid);
            if value.is_number() || keys == ["plan"] {
                add_to(&mut numbers);
            }
        });
        // Names can conflict with each other. Limits are numbers, which cannot.
        let layer = self.check(&valid.to_json()).or_else(|_| {
            lacks_destinations = true;
            self.check(&numbers.to_json())
        });
        let mut layer = layer.ok()?;
        layer.lacks_destinations = lacks_destinations;
        Some(layer)
    }
}

/// Finds flat keys, placeholders and invisible characters.
fn text_problems(mut document: Node) -> Problems {
    let mut problems = Problems::new();
    for problem in settings::lint_text(&document, "", false) {
        let message = if problem.message.contains("--config.expand-env") {
            r#"the API does not replace environment variables; write the value, or {"secret": "NAME"}"#
        } else {
            &problem.message
        };
        problems.push(Problem::new(&problem.path, message));
    }
    for (blocks, entry) in take_flat_keys(&mut document) {
        let path = format!("{}.{}", blocks.join("."), entry.key());
        let message = "is written as a flat key; the API accepts only this nested path";
        problems.push(Problem::new(path, message));
    }
    problems
}

fn tree(document: &Value) -> Node {
    Node::from_json(document, &Place::start_of(&Source::new("", "")))
}

#[cfg(test)]
mod tests;
