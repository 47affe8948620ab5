//! All layers of all tenants, and which layer each value comes from.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use model::TenantId;
use serde::Serialize;
use serde_json::Value;
use settings::{Node, Problems};

use crate::layer::{self, Layer};
use crate::overrides_document::{OverridesDocument, preset_key, to_public_json};

/// The name of a layer. Later variants take precedence.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub enum LayerName {
    /// The default if no layer sets the key, or if a layer sets it to null.
    #[serde(rename = "built-in")]
    BuiltIn,
    /// The `metrics_generator` block of the configuration.
    #[serde(rename = "metrics_generator")]
    Process,
    /// `overrides.defaults` in the configuration.
    #[serde(rename = "overrides.defaults")]
    Defaults,
    /// The entry `"*"` of the runtime file.
    #[serde(rename = "*")]
    Everyone,
    /// The tenant's entry in the runtime file.
    #[serde(rename = "tenant")]
    Tenant,
    /// What the tenant set through the API.
    #[serde(rename = "api")]
    Api,
}

impl fmt::Display for LayerName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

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
    /// location of the null. `None` for the API.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub place: Option<String>,
}

/// All layers.
#[derive(Clone, Debug, Default)]
pub(crate) struct LayerStack {
    pub(crate) process: Option<Arc<Layer>>,
    pub(crate) defaults: Option<Arc<Layer>>,
    pub(crate) all_tenants: Option<Arc<Layer>>,
    pub(crate) by_tenant: BTreeMap<TenantId, Arc<Layer>>,
    /// What tenants set through the API.
    pub(crate) by_api: BTreeMap<TenantId, Arc<Layer>>,
}

impl LayerStack {
    /// Returns the layers that apply to all tenants, weakest first.
    pub(crate) fn shared(&self) -> impl Iterator<Item = &Layer> {
        [&self.process, &self.defaults, &self.all_tenants]
            .into_iter()
            .flatten()
            .map(AsRef::as_ref)
    }

    /// Returns the layers that apply to a tenant, weakest first.
    pub(crate) fn for_tenant(&self, tenant: &TenantId) -> impl Iterator<Item = &Layer> {
        let own = self.by_tenant.get(tenant).map(AsRef::as_ref);
        let api = self.by_api.get(tenant).map(AsRef::as_ref);
        self.shared().chain(own).chain(api)
    }

    /// Returns the tenants with a layer of their own, sorted.
    pub(crate) fn tenants(&self) -> BTreeSet<&TenantId> {
        self.by_tenant.keys().chain(self.by_api.keys()).collect()
    }

    /// Returns whether a tenant has a layer of its own.
    pub(crate) fn has_own(&self, tenant: &TenantId) -> bool {
        self.by_tenant.contains_key(tenant) || self.by_api.contains_key(tenant)
    }

    /// Returns the settings of a tenant in the overrides layout, without secrets. `None` returns
    /// those of tenants without a layer of their own.
    pub(crate) fn document(&self, tenant: Option<&TenantId>) -> Result<Value, Problems> {
        to_public_json(&match tenant {
            Some(tenant) => layer::document(self.for_tenant(tenant))?,
            None => layer::document(self.shared())?,
        })
    }

    /// Returns each setting of a tenant with its layer, in the order of the layout.
    pub(crate) fn explain(&self, tenant: &TenantId) -> Result<Vec<ExplainedSetting>, Problems> {
        let document = self.document(Some(tenant))?;
        let built_in = to_public_json(&OverridesDocument::default())?;
        let mut found = Vec::new();
        visit_leaves(&document, &mut Vec::new(), &mut |keys, value| {
            let (mut layer, mut place) = self.deciding_layer(tenant, keys);
            let default = keys.iter().try_fold(&built_in, |block, key| block.get(key));
            if layer == LayerName::BuiltIn && default != Some(value) {
                (layer, place) = self.deciding_layer(tenant, preset_key(keys));
            }
            found.push(ExplainedSetting {
                path: keys.join("."),
                value: value.clone(),
                layer,
                place,
            });
        });
        Ok(found)
    }

    /// Returns the strongest layer that sets a key, and the location.
    fn deciding_layer(&self, tenant: &TenantId, keys: &[&str]) -> (LayerName, Option<String>) {
        if self.by_api.get(tenant).is_some_and(|it| sets(it, keys)) {
            return (LayerName::Api, None);
        }
        let layers = [
            (LayerName::Tenant, self.by_tenant.get(tenant)),
            (LayerName::Everyone, self.all_tenants.as_ref()),
            (LayerName::Defaults, self.defaults.as_ref()),
            (LayerName::Process, self.process.as_ref()),
        ];
        for (name, layer) in layers {
            match layer.map(|layer| key_state(layer.node(), keys)) {
                Some(KeyState::Value(place)) => return (name, Some(place)),
                Some(KeyState::Null(place)) => return (LayerName::BuiltIn, Some(place)),
                Some(KeyState::Absent) | None => {}
            }
        }
        (LayerName::BuiltIn, None)
    }
}

/// What a document says about a key.
enum KeyState {
    Absent,
    /// The key or a block around it is null, at this location.
    Null(String),
    /// The key has a value, at this location.
    Value(String),
}

/// Returns whether a layer has a value for a key.
pub(crate) fn sets(layer: &Layer, keys: &[&str]) -> bool {
    matches!(key_state(layer.node(), keys), KeyState::Value(_))
}

fn key_state(document: &Node, keys: &[&str]) -> KeyState {
    let mut node = document;
    for key in keys {
        let Some(entry) = node.entry(key) else {
            return KeyState::Absent;
        };
        node = entry.value();
        let place = || entry.key_place().to_string();
        if node.is_null() {
            return KeyState::Null(place());
        }
        if !node.is_mapping() {
            return KeyState::Value(place());
        }
    }
    KeyState::Absent
}

/// Calls `visit` with the path of each value that is not a mapping with keys.
pub(crate) fn visit_leaves<'a>(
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
