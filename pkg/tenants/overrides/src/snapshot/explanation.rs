//! The source of each setting of a tenant: its layer, file and line.

use model::TenantId;
use serde::Serialize;
use serde_json::Value;
use settings::{Entry, Problems};
use tenant_config::overrides_document::{OverridesDocument, preset_key, to_public_json};

use crate::key_paths::{self, PROCESSOR, visit_leaves};
use crate::layer_stack::{LayerName, deciding_entry};
use crate::operator_layer::OperatorLayer;
use crate::snapshot::Snapshot;

/// A setting in force, and where it comes from.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct ExplainedSetting {
    /// Dotted path in the overrides layout.
    pub path: String,
    /// The value, without secrets.
    pub value: Value,
    /// The layer that sets the value, or the key that it follows, such as `compatibility`.
    pub layer: LayerName,
    /// File, line and column of the key. For a default that a layer restores with null, the
    /// location of the null. `None` for the APIs, and with `last_valid`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub place: Option<String>,
    /// The value without the defaults of its parts, if that differs from `value`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub written: Option<Value>,
    /// Name of the plan, if that is the layer.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub plan: Option<String>,
    /// Whether the value is from an earlier version of its layer, because the current one is rejected.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub last_valid: bool,
    /// Dotted path of the key whose value a processor's filters or weights have taken.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub follows: Option<String>,
}

impl Snapshot {
    /// Returns each setting of a tenant with its layer, in the order of the layout.
    ///
    /// # Errors
    ///
    /// If a value does not fit. This cannot happen, because each layer was checked.
    pub fn explain(&self, tenant: &TenantId) -> Result<Vec<ExplainedSetting>, Problems> {
        let merged = self.merged_document(Some(tenant))?;
        let (document, processor) = (
            to_public_json(&merged)?,
            &merged.metrics_generator.processor,
        );
        let built_in = to_public_json(&OverridesDocument::default())?;
        let mut found = Vec::new();
        visit_leaves(&document, &mut Vec::new(), &mut |keys, value| {
            let follows = match keys {
                [_, "processor", block, key] => processor.followed_key(block, key),
                _ => None,
            };
            let follows = follows.map(|path| format!("{PROCESSOR}.{path}"));
            let mut source = match &follows {
                Some(path) => self.source(tenant, &key_paths::keys(path)),
                None => self.source(tenant, keys),
            };
            let set = source.filter(|(_, entry)| !entry.value().is_null());
            // A value that no layer sets can only differ from the default through a preset.
            if set.is_none() && value_at(&built_in, keys) != Some(value) {
                source = self.source(tenant, preset_key(keys));
            }
            let written = set.map(|(layer, entry)| {
                let stored = self.stored_value(tenant, keys, layer).cloned();
                stored.unwrap_or_else(|| written_part(value, &entry.value().to_json()))
            });
            let last_valid = source.is_some_and(|(layer, _)| self.is_last_valid(tenant, layer));
            let in_file = source.filter(|(layer, _)| !layer.is_stored() && !last_valid);
            let layer = match source {
                Some((layer, entry)) if !entry.value().is_null() => layer,
                _ => LayerName::BuiltIn,
            };
            let plan = self.layers.plan(Some(tenant));
            found.push(ExplainedSetting {
                path: keys.join("."),
                value: value.clone(),
                layer,
                place: in_file.map(|(_, entry)| entry.key_place().to_string()),
                written: written.filter(|written| written != value),
                plan: plan.filter(|_| layer.is_plan()).map(str::to_owned),
                last_valid,
                follows,
            });
        });
        Ok(found)
    }

    /// Returns the strongest layer that sets a key or resets it with null, and its entry.
    fn source(&self, tenant: &TenantId, keys: &[&str]) -> Option<(LayerName, &Entry)> {
        let mut layers = self.layers.named(Some(tenant)).rev();
        layers.find_map(|(name, layer)| Some((name, deciding_entry(layer.node(), keys)?)))
    }

    /// Returns a setting of destinations as the operator stored it, with the names of its secrets.
    fn stored_value(&self, tenant: &TenantId, keys: &[&str], layer: LayerName) -> Option<&Value> {
        let operator = self.operator_layer(tenant, layer)?;
        // Only a valid document certainly has no secret.
        let is_shown = keys.get(1)?.starts_with("remote_write")
            && operator.problems.is_empty()
            && !self.lacks_destinations(Some(tenant));
        value_at(&operator.document, keys).filter(|_| is_shown)
    }

    /// Returns the stored document behind a layer that operators write through the API.
    fn operator_layer(&self, tenant: &TenantId, layer: LayerName) -> Option<&OperatorLayer> {
        let layers = &self.layers;
        match layer {
            LayerName::Operator => layers.by_operator.get(tenant).map(AsRef::as_ref),
            LayerName::StoredPlan => Some(
                &layers
                    .stored_plans
                    .get(layers.plan(Some(tenant))?)?
                    .settings,
            ),
            _ => None,
        }
    }

    fn is_last_valid(&self, tenant: &TenantId, layer: LayerName) -> bool {
        let rejections = &self.rejections;
        match layer {
            LayerName::BuiltIn | LayerName::Process | LayerName::Defaults => false,
            LayerName::Api => self.own_problems.contains_key(tenant),
            LayerName::Operator | LayerName::StoredPlan => (self.operator_layer(tenant, layer))
                .is_some_and(|operator| !operator.problems.is_empty() && !operator.is_partial),
            _ if !rejections.file.is_empty() => true,
            LayerName::Everyone => false,
            LayerName::Plan => self.layers.plan(Some(tenant)).is_some_and(|plan| {
                rejections.plans.contains_key(plan) || rejections.removed_plans.contains(plan)
            }),
            LayerName::Tenant => rejections.tenants.contains_key(tenant),
        }
    }
}

fn value_at<'a>(document: &'a Value, keys: &[&str]) -> Option<&'a Value> {
    keys.iter().try_fold(document, |block, key| block.get(key))
}

/// Returns the keys of `shown` that `written` has. No value comes from `written`, which has secrets.
fn written_part(shown: &Value, written: &Value) -> Value {
    match (shown, written) {
        (Value::Array(shown), Value::Array(written)) if shown.len() == written.len() => {
            let items = shown.iter().zip(written);
            items
                .map(|(shown, written)| written_part(shown, written))
                .collect()
        }
        (Value::Object(shown), Value::Object(written)) => written
            .iter()
            .filter_map(|(key, written)| Some((key, written_part(shown.get(key)?, written))))
            .collect(),
        _ => shown.clone(),
    }
}
