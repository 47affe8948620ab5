//! An immutable snapshot of the settings of all tenants.

pub(crate) mod explanation;
mod inherited_headers;
mod rejected_settings;
pub(crate) mod setting_warnings;
mod shared_settings;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use model::TenantId;
use serde_json::Value;
use settings::{Node, Problems};
use telemetry::Expected;
use tenant_config::TenantConfig;
use tenant_config::overrides_document::{OverridesDocument, to_public_json};

use self::setting_warnings::Warnings;
use crate::layer::{self, Layer, unknown_forwarders};
use crate::layer_sources::OverridesSources;
use crate::layer_stack::stored_plan::StoredPlanKind;
use crate::layer_stack::tenant_map::TenantMap;
use crate::layer_stack::{LayerName, LayerStack, NamedLayer};
use crate::reload_status::{Rejections, Reload};
use crate::runtime_file::RuntimeFile;

/// Number of removed plans above which those without tenants are forgotten. Fewer are kept, because
/// a stored document that this node has not read yet may select them.
const MAX_REMOVED_PLANS: usize = 20;

/// The settings of all tenants at one point in time. Each change clones it, so clones share the large maps.
///
/// Other crates get one only as the preview of a change, with the settings of one tenant.
#[derive(Clone, Debug, Default)]
pub struct Snapshot {
    /// Settings of tenants with a layer of their own.
    pub(crate) tenants: TenantMap<TenantConfig>,
    /// Settings of all other tenants.
    pub(crate) default: Arc<TenantConfig>,
    /// The layers that the settings were merged from.
    pub(crate) layers: LayerStack,
    /// The settings that may not do what was meant.
    pub(crate) found_warnings: Arc<Warnings>,
    /// Notes on ignored keys of the runtime file, for the log. Tempo's files have many, and none needs attention.
    pub(crate) ignored: Vec<String>,
    /// Both kinds as text, for a check of the files. Empty after a reload.
    pub(crate) warnings: Vec<String>,
    pub(crate) rejections: Arc<Rejections>,
    /// The problems of tenants' own stored settings.
    pub(crate) own_problems: BTreeMap<TenantId, Arc<Problems>>,
    /// The number of tenants with [`Snapshot::operator_problems`].
    pub(crate) invalid_documents: usize,
    /// `None` without a runtime file, and until this process has read it.
    pub(crate) reload: Option<Reload>,
    /// Tenants whose entry has been invalid since the process started, and whose destinations were not
    /// saved. Their samples and spans are not sent anywhere.
    pub(crate) unknown_destinations: BTreeSet<TenantId>,
}

impl Snapshot {
    /// Resolves the settings of all tenants from the text of the runtime file. Invalid entries keep
    /// their state in the snapshot `before`.
    pub(crate) fn from_text(
        sources: &OverridesSources,
        text: Option<&str>,
        before: Option<&Self>,
    ) -> Result<Self, Problems> {
        let node = match (text, &sources.runtime_file) {
            (Some(text), Some(path)) => Some(settings::read_str(path.display().to_string(), text)?),
            _ => None,
        };
        Self::resolve(sources, node.as_ref(), before)
    }

    /// Resolves the settings of every tenant. A tenant with an invalid entry keeps its entry from
    /// the snapshot `before`, if it has one there. Only tenants with changed layers are merged again.
    ///
    /// # Errors
    ///
    /// All problems of the runtime file that affect more than single tenants.
    pub(crate) fn resolve(
        sources: &OverridesSources,
        runtime: Option<&Node>,
        before: Option<&Self>,
    ) -> Result<Self, Problems> {
        let no_layers = LayerStack::default();
        let old = before.map_or(&no_layers, |before| &before.layers);
        let file = match runtime {
            Some(root) => RuntimeFile::from_node(root, sources, old)?,
            None => RuntimeFile::default(),
        };
        // A tenant that had no entry in the last valid file keeps running on the defaults.
        let unknown = file.rejections.tenants.keys().filter(|tenant| {
            before.is_none_or(|before| before.unknown_destinations.contains(*tenant))
        });
        let mut snapshot = Self {
            unknown_destinations: unknown.cloned().collect(),
            layers: LayerStack {
                process: Some(Arc::clone(&sources.process)),
                defaults: Some(Arc::clone(&sources.defaults)),
                all_tenants: file.all_tenants,
                plans: file.plans,
                stored_plans: Arc::clone(&old.stored_plans),
                by_tenant: Arc::new(file.tenants),
                by_operator: old.by_operator.clone(),
                by_api: old.by_api.clone(),
            },
            ignored: file.warnings,
            rejections: Arc::new(file.rejections),
            ..Self::default()
        };
        // At the start, the operator's documents are not read yet, so their plans would look unused.
        if before.is_some_and(|before| before.reload.is_some()) {
            snapshot.forget_unused_plans();
        }
        snapshot.forget_replaced_plans();
        snapshot.merge_changed(before)?;
        if before.is_none() {
            let found = snapshot.setting_warnings(None);
            let found = found.iter().map(ToString::to_string);
            snapshot.warnings = snapshot.ignored.iter().cloned().chain(found).collect();
        }
        let mut missing = Problems::new();
        missing.extend(unknown_forwarders(
            &snapshot.default.forwarders,
            &sources.forwarders,
        ));
        missing.or(snapshot)
    }

    /// Merges the layers of the tenants for which they differ from those in `before`, and finds the warnings.
    pub(crate) fn merge_changed(&mut self, before: Option<&Self>) -> Result<(), Problems> {
        self.default = Arc::new(self.merged_document(None)?.into());
        self.found_warnings = Arc::new(Warnings::of_shared_layers(self)?);
        let is_comparable = before
            .is_some_and(|before| before.found_warnings.has_same_shared(&self.found_warnings));
        let mut unchecked = Vec::new();
        let mut tenants = self.layers.tenants();
        tenants.extend(&self.unknown_destinations);
        let configs = tenants.into_iter().map(|tenant| {
            let is_unknown = |snapshot: &Self| snapshot.unknown_destinations.contains(tenant);
            let unchanged = before.filter(|before| {
                is_unknown(before) == is_unknown(self)
                    && self.layers.is_unchanged(&before.layers, tenant)
            });
            // Warnings have line numbers, so they cannot be reused.
            if !unchanged
                .is_some_and(|before| is_comparable && before.stays_without_warnings(tenant))
            {
                unchecked.push(tenant.clone());
            }
            let config = match unchanged {
                Some(before) => Arc::clone(before.for_tenant(tenant)),
                None => self.merge(tenant)?,
            };
            Ok((tenant.clone(), config))
        });
        self.tenants = configs.collect::<Result<_, Problems>>()?;
        for tenant in unchecked {
            self.find_warnings(&tenant);
        }
        Ok(())
    }

    /// Updates the settings and the warnings of all tenants after a change of stored plans.
    pub(crate) fn refresh_plans(&mut self, before: &Self) {
        self.forget_replaced_plans();
        // Merging cannot fail, because each layer was checked when it was created.
        let _ = self.merge_changed(Some(before)).ok().expected();
        self.reuse_unchanged(before);
    }

    /// Forgets the plans that have moved from the runtime file to the API.
    pub(crate) fn forget_replaced_plans(&mut self) {
        let created = self.layers.stored_plans(StoredPlanKind::Created);
        let replaced = created.filter(|name| self.rejections.removed_plans.contains(*name));
        for name in Vec::from_iter(replaced.map(str::to_owned)) {
            self.layers.plans.remove(&name);
            Arc::make_mut(&mut self.rejections)
                .removed_plans
                .remove(&name);
        }
    }

    fn forget_unused_plans(&mut self) {
        if self.rejections.removed_plans.len() <= MAX_REMOVED_PLANS {
            return;
        }
        let layers = &self.layers;
        let entries = layers.by_tenant.values().map(|entry| entry.plan.as_deref());
        let stored = layers
            .by_operator
            .keys()
            .map(|tenant| layers.operator_plan(tenant));
        let used: BTreeSet<_> = entries.chain(stored).flatten().map(str::to_owned).collect();
        let removed = &mut Arc::make_mut(&mut self.rejections).removed_plans;
        for plan in removed.difference(&used) {
            self.layers.plans.remove(plan);
        }
        removed.retain(|plan| used.contains(plan));
    }

    /// Returns whether a tenant's samples and spans are not sent anywhere, because its destinations
    /// are unknown.
    pub(crate) fn lacks_destinations(&self, tenant: Option<&TenantId>) -> bool {
        tenant.is_some_and(|tenant| self.unknown_destinations.contains(tenant))
            || self.layers.of(tenant).any(|layer| layer.lacks_destinations)
    }

    fn merged_document(&self, tenant: Option<&TenantId>) -> Result<OverridesDocument, Problems> {
        let mut document = self.document_with_all_headers(tenant)?;
        self.withhold_headers(tenant, &mut document);
        Ok(document)
    }

    fn document_with_all_headers(
        &self,
        tenant: Option<&TenantId>,
    ) -> Result<OverridesDocument, Problems> {
        let mut document = merged(&Vec::from_iter(self.layers.named(tenant)))?;
        document.plan = self.layers.plan(tenant).unwrap_or_default().to_owned();
        if self.lacks_destinations(tenant) {
            document.metrics_generator.remote_write = Arc::default();
            document.forwarders.clear();
        }
        Ok(document)
    }

    /// Returns the settings of a tenant in the overrides layout, without secrets. `None` returns
    /// those of tenants without a layer of their own.
    pub(crate) fn document(&self, tenant: Option<&TenantId>) -> Result<Value, Problems> {
        to_public_json(&self.merged_document(tenant)?)
    }

    /// Merges the layers of one tenant.
    ///
    /// # Errors
    ///
    /// As [`layer::document`].
    pub(crate) fn merge(&self, tenant: &TenantId) -> Result<Arc<TenantConfig>, Problems> {
        let mut config = TenantConfig::from(self.merged_document(Some(tenant))?);
        // Most tenants have no destinations of their own. They share one list in memory.
        if config.remote_write == self.default.remote_write {
            config.remote_write = Arc::clone(&self.default.remote_write);
        }
        Ok(Arc::new(config))
    }

    /// Updates the settings and the warnings of a tenant after a change of its layers.
    pub(crate) fn refresh(&mut self, tenant: &TenantId) {
        let strongest = self.layers.named(Some(tenant)).next_back();
        let has_own = strongest.is_some_and(|(name, _)| name >= LayerName::Tenant)
            || tenant.plan_name().is_some();
        let config = if has_own || self.unknown_destinations.contains(tenant) {
            // Merging cannot fail, because each layer was checked when it was created.
            self.merge(tenant).ok().expected()
        } else {
            Some(Arc::clone(&self.default))
        };
        if let Some(config) = config.filter(|config| config != self.for_tenant(tenant)) {
            self.tenants.insert(tenant.clone(), config);
        }
        self.find_warnings(tenant);
    }

    /// Returns the layers of one tenant, to try a change on them.
    pub(crate) fn of_tenant(&self, tenant: &TenantId) -> Self {
        Self {
            layers: self.layers.of_tenant(tenant),
            default: Arc::clone(&self.default),
            tenants: TenantMap::from_iter([(tenant.clone(), Arc::clone(self.for_tenant(tenant)))]),
            found_warnings: Arc::new(self.found_warnings.without_tenants()),
            rejections: Arc::clone(&self.rejections),
            unknown_destinations: BTreeSet::from_iter(
                self.unknown_destinations.get(tenant).cloned(),
            ),
            ..Self::default()
        }
    }

    /// Replaces the layer that a tenant set itself. `None` removes it.
    pub(crate) fn set_api_layer(&mut self, tenant: &TenantId, layer: Option<Arc<Layer>>) {
        match layer {
            Some(layer) => self.layers.by_api.insert(tenant.clone(), layer),
            None => self.layers.by_api.remove(tenant),
        };
        self.own_problems.remove(tenant);
        self.refresh(tenant);
    }

    /// Takes the layers of both APIs from `now`. They may have changed while this snapshot was
    /// resolved.
    pub(crate) fn take_stored_layers(&mut self, now: &Self) {
        if !Arc::ptr_eq(&self.layers.stored_plans, &now.layers.stored_plans) {
            let before = self.clone();
            self.layers.stored_plans = Arc::clone(&now.layers.stored_plans);
            self.refresh_plans(&before);
        }
        let before = self.layers.clone();
        self.layers.by_operator.clone_from(&now.layers.by_operator);
        self.layers.by_api.clone_from(&now.layers.by_api);
        self.own_problems.clone_from(&now.own_problems);
        let stored = [&before, &now.layers].into_iter();
        for tenant in
            stored.flat_map(|layers| layers.by_operator.keys().chain(layers.by_api.keys()))
        {
            if !self.layers.is_unchanged(&before, tenant) {
                self.refresh(tenant);
            }
        }
    }

    /// Returns the settings of a tenant.
    pub fn for_tenant(&self, tenant: &TenantId) -> &Arc<TenantConfig> {
        self.tenants.get(tenant).unwrap_or(&self.default)
    }

    /// Reuses the old `Arc` for each tenant whose settings are the same, so that code that compares
    /// pointers sees no change.
    pub(crate) fn reuse_unchanged(&mut self, old: &Self) {
        if self.default == old.default {
            self.default = Arc::clone(&old.default);
        }
        for (tenant, config) in self.tenants.clone().iter() {
            let old = old.for_tenant(tenant);
            if !Arc::ptr_eq(config, old) && config == old {
                self.tenants.insert(tenant.clone(), Arc::clone(old));
            }
        }
        // A tenant whose entry is gone would get the pointer of the defaults, even if its settings are the same.
        for (tenant, config) in old.tenants.iter() {
            if !self.tenants.contains_key(tenant) && *config == self.default {
                self.tenants.insert(tenant.clone(), Arc::clone(config));
            }
        }
    }

    /// Returns all settings in force. The same settings may appear several times.
    pub(crate) fn configs(&self) -> impl Iterator<Item = &TenantConfig> {
        self.tenants
            .iter()
            .map(|(_, config)| config)
            .chain([&self.default])
            .map(AsRef::as_ref)
    }
}

/// Merges layers, of which the weakest comes first.
///
/// # Errors
///
/// As [`layer::document`].
pub(crate) fn merged(layers: &[NamedLayer<'_>]) -> Result<OverridesDocument, Problems> {
    let mut document = layer::document(layers.iter().map(|(_, layer)| *layer))?;
    let headers = &mut document.metrics_generator.remote_write_headers;
    inherited_headers::remove_overridden(headers, layers);
    Ok(document)
}
