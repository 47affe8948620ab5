//! All layers of all tenants, and their order.

pub(crate) mod stored_plan;
pub(crate) mod tenant_map;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use model::TenantId;
use serde::Serialize;
use settings::{Entry, Node};

use self::stored_plan::{StoredPlan, StoredPlanKind};
use self::tenant_map::TenantMap;
use crate::layer::Layer;
use crate::operator_layer::OperatorLayer;

/// The name of a layer. Later variants take precedence.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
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
    /// The tenant's plan in the runtime file.
    #[serde(rename = "plan")]
    Plan,
    /// The settings that operators gave that plan through the API. Users see both parts as one layer.
    #[serde(rename = "plan")]
    StoredPlan,
    /// The tenant's entry in the runtime file.
    #[serde(rename = "tenant")]
    Tenant,
    /// Settings that an operator made through the API.
    #[serde(rename = "operator")]
    Operator,
    /// What the tenant set through the API.
    #[serde(rename = "api")]
    Api,
}

impl LayerName {
    /// Returns whether this is either part of a plan.
    pub(crate) fn is_plan(self) -> bool {
        matches!(self, Self::Plan | Self::StoredPlan)
    }

    /// Returns whether operators write this layer through the API.
    pub(crate) fn is_from_operator_api(self) -> bool {
        matches!(self, Self::StoredPlan | Self::Operator)
    }

    /// Returns whether this layer is in the store, and so has no place in a file.
    pub(crate) fn is_stored(self) -> bool {
        self.is_from_operator_api() || self == Self::Api
    }
}

impl fmt::Display for LayerName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

/// A layer with its name.
pub(crate) type NamedLayer<'a> = (LayerName, &'a Layer);

/// Plans by name.
pub(crate) type Plans = BTreeMap<String, Arc<Layer>>;

/// All layers. In its methods, the tenant `None` stands for those without a layer of their own, and the key of a plan
/// for a tenant that has nothing but that plan.
#[derive(Clone, Debug, Default)]
pub(crate) struct LayerStack {
    pub(crate) process: Option<Arc<Layer>>,
    pub(crate) defaults: Option<Arc<Layer>>,
    pub(crate) all_tenants: Option<Arc<Layer>>,
    /// The plans of the runtime file.
    pub(crate) plans: Plans,
    pub(crate) stored_plans: Arc<BTreeMap<String, Arc<StoredPlan>>>,
    pub(crate) by_tenant: Arc<BTreeMap<TenantId, Arc<Layer>>>,
    pub(crate) by_operator: TenantMap<OperatorLayer>,
    /// Settings that tenants made through the API.
    pub(crate) by_api: TenantMap<Layer>,
}

impl LayerStack {
    /// Returns the layers that apply to a tenant with their names, weakest first.
    pub(crate) fn named<'a>(
        &'a self,
        tenant: Option<&TenantId>,
    ) -> impl DoubleEndedIterator<Item = NamedLayer<'a>> + use<'a> {
        let [plan, stored_plan] = self.plan(tenant).map_or([None; 2], |it| self.parts(it));
        let entry = tenant.and_then(|tenant| self.by_tenant.get(tenant));
        let operator = tenant.and_then(|tenant| self.by_operator.get(tenant)?.layer.as_ref());
        let own = tenant.and_then(|tenant| self.by_api.get(tenant));
        [
            (LayerName::Process, self.process.as_ref()),
            (LayerName::Defaults, self.defaults.as_ref()),
            (LayerName::Everyone, self.all_tenants.as_ref()),
            (LayerName::Plan, plan),
            (LayerName::StoredPlan, stored_plan),
            (LayerName::Tenant, entry),
            (LayerName::Operator, operator),
            (LayerName::Api, own),
        ]
        .into_iter()
        .filter_map(|(name, layer)| Some((name, layer?.as_ref())))
    }

    /// Returns the layers that apply to a tenant, weakest first.
    pub(crate) fn of(&self, tenant: Option<&TenantId>) -> impl Iterator<Item = &Layer> {
        self.named(tenant).map(|(_, layer)| layer)
    }

    /// Returns the layers of a plan, weakest first.
    pub(crate) fn of_plan(&self, name: &str) -> Vec<NamedLayer<'_>> {
        let names = [LayerName::Plan, LayerName::StoredPlan].into_iter();
        let parts = names.zip(self.parts(name));
        Vec::from_iter(parts.filter_map(|(name, layer)| Some((name, layer?.as_ref()))))
    }

    /// Returns the layers that a plan has in the runtime file and in the store.
    fn parts(&self, name: &str) -> [Option<&Arc<Layer>>; 2] {
        let in_file = self.plans.get(name);
        let stored = self.stored_plans.get(name).filter(|it| match it.kind {
            StoredPlanKind::Addition => in_file.is_some(),
            StoredPlanKind::Created | StoredPlanKind::Unknown => true,
            StoredPlanKind::Deleted => in_file.is_none(),
        });
        [in_file, stored.and_then(|it| it.settings.layer.as_ref())]
    }

    /// Returns whether this node has the settings of a plan, also of a removed one.
    pub(crate) fn has_plan(&self, name: &str) -> bool {
        self.parts(name).iter().any(Option::is_some)
    }

    /// Returns whether the API has ever changed a tenant's plan, even if nothing of that is left.
    pub(crate) fn has_plan_record(&self, tenant: Option<&TenantId>) -> bool {
        self.plan(tenant)
            .is_some_and(|name| self.stored_plans.contains_key(name))
    }

    /// Returns the names of the plans of a kind in the store.
    pub(crate) fn stored_plans(&self, kind: StoredPlanKind) -> impl Iterator<Item = &str> {
        let plans = self.stored_plans.iter();
        plans.filter_map(move |(name, plan)| (plan.kind == kind).then_some(name.as_str()))
    }

    /// Returns the name of the plan that the strongest layer selects.
    pub(crate) fn plan(&self, tenant: Option<&TenantId>) -> Option<&str> {
        if let Some(name) = tenant.and_then(TenantId::plan_name) {
            let in_file = self.plans.get_key_value(name).map(|it| it.0.as_str());
            return in_file.or_else(|| Some(self.stored_plans.get_key_value(name)?.0));
        }
        tenant
            .and_then(|tenant| self.operator_plan(tenant))
            .or_else(|| self.by_tenant.get(tenant?)?.plan.as_deref())
            .or_else(|| self.all_tenants.as_ref()?.plan.as_deref())
            .filter(|name| !name.is_empty())
    }

    /// Returns the operator's last selection of a plan that this node has.
    pub(crate) fn operator_plan(&self, tenant: &TenantId) -> Option<&str> {
        let operator = self.by_operator.get(tenant)?;
        let selected = operator.layer.as_ref()?.plan.as_deref()?;
        let mut names = std::iter::once(selected).chain(operator.previous_plan.as_deref());
        names.find(|name| name.is_empty() || self.has_plan(name))
    }

    /// Returns the plan that a tenant would have if one of its layers did not select the empty name.
    pub(crate) fn deselected_plan(
        &self,
        tenant: &TenantId,
        (name, layer): NamedLayer<'_>,
    ) -> Option<Vec<NamedLayer<'_>>> {
        layer.plan.as_ref().filter(|plan| plan.is_empty())?;
        let other = match name {
            LayerName::Operator => self.by_tenant.get(tenant).and_then(|it| it.plan.as_deref()),
            _ => self.operator_plan(tenant),
        };
        let plan = other.or_else(|| self.plan(None))?;
        Some(self.of_plan(plan)).filter(|layers| !layers.is_empty())
    }

    /// Returns whether a tenant's layers give the same settings in both stacks.
    pub(crate) fn is_unchanged(&self, before: &Self, tenant: &TenantId) -> bool {
        if self.has_plan_record(Some(tenant)) != before.has_plan_record(Some(tenant)) {
            return false;
        }
        let mut before = before.named(Some(tenant));
        self.named(Some(tenant)).all(|(name, layer)| {
            let old = before.next();
            old.is_some_and(|(old_name, old)| old_name == name && old.has_same_effect(layer))
        }) && before.next().is_none()
    }

    /// Returns the tenants with a layer of their own, sorted.
    pub(crate) fn tenants(&self) -> BTreeSet<&TenantId> {
        let stored = self.by_operator.keys().chain(self.by_api.keys());
        self.by_tenant.keys().chain(stored).collect()
    }

    /// Returns the stack without the layers of other tenants.
    pub(crate) fn of_tenant(&self, tenant: &TenantId) -> Self {
        let entry = self.by_tenant.get(tenant);
        let entry = entry.map(|layer| (tenant.clone(), Arc::clone(layer)));
        Self {
            process: self.process.clone(),
            defaults: self.defaults.clone(),
            all_tenants: self.all_tenants.clone(),
            plans: self.plans.clone(),
            stored_plans: Arc::clone(&self.stored_plans),
            by_tenant: Arc::new(BTreeMap::from_iter(entry)),
            by_operator: self.by_operator.only(tenant),
            by_api: self.by_api.only(tenant),
        }
    }
}

/// Returns whether a layer has a value for a key.
pub(crate) fn sets(layer: &Layer, keys: &[&str]) -> bool {
    deciding_entry(layer.node(), keys).is_some_and(|entry| !entry.value().is_null())
}

/// Returns the entry that has the value of a key, or null for the key or a block around it.
pub(crate) fn deciding_entry<'a>(document: &'a Node, keys: &[&str]) -> Option<&'a Entry> {
    let (key, below) = keys.split_first()?;
    let entry = document.entry(key)?;
    if entry.value().is_mapping() {
        return deciding_entry(entry.value(), below);
    }
    Some(entry)
}
