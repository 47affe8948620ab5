//! Warnings about tenants' settings that are in force, but cannot do what was meant.
//!
//! They are part of the snapshot, so `check-config`, the log, the APIs and the attention list show the same ones.

use std::collections::{BTreeMap, HashSet};
use std::fmt;
use std::ops::RangeBounds;
use std::sync::Arc;

use model::TenantId;
use settings::{Problem, Problems};
use tenant_config::TenantConfig;
use tenant_config::validate_tenant::{label_conflicts, query_metrics_warning, staleness_warning};

use crate::key_paths::{keys, visit_leaves};
use crate::layer::{ALL_TENANTS, Layer, path_in_process_block};
use crate::layer_stack::tenant_map::TenantMap;
use crate::layer_stack::{LayerName, NamedLayer, deciding_entry};
use crate::likely_mistakes;
use crate::snapshot::{Snapshot, inherited_headers, merged, shared_settings};

/// The released name of this module in logs and their filters.
const LOG_TARGET: &str = "spanmill_overrides::setting_warnings";

/// Maximum number of warnings that one change writes to the log.
const LOGGED_WARNINGS: usize = 100;

const NOT_ALL_TENANTS: &str = r#"in the API, "*" is one tenant with that name, and no other tenant gets these settings; unset them, and write them below "*" in the runtime file"#;

const HIDDEN_BY_API: &str = r#"has no effect, because an operator has set another value through the API; remove it here, or there with "spanmillctl overrides unset""#;

/// A setting that is in force, but probably does not do what was meant. A tenant may only see those of the
/// layer [`LayerName::Api`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SettingWarning {
    /// The tenant, if its entry or its stored document has the setting.
    pub tenant: Option<TenantId>,
    /// The plan, if it has the setting.
    pub plan: Option<String>,
    /// The layer that has the setting.
    pub layer: LayerName,
    /// Dotted path from the top of the file or document; may be empty.
    pub path: String,
    /// File, line and column; `None` for stored documents, and for an earlier version of a rejected entry.
    pub place: Option<String>,
    /// The effect of the setting, and the right spelling.
    pub message: String,
    /// The setting and its value, if that holds the tenant below its plan. One rollout can do so to many tenants.
    pub below_plan: Option<String>,
}

/// The warnings of a snapshot.
#[derive(Clone, Debug, Default)]
pub(crate) struct Warnings {
    /// The warnings about the layers that tenants share.
    shared: Arc<[SettingWarning]>,
    /// The further ones of each tenant that has any.
    tenants: TenantMap<[SettingWarning]>,
}

/// The layers of a tenant or of a plan, weakest first, and the names for their paths.
struct Subject<'a> {
    tenant: Option<&'a TenantId>,
    plan: Option<&'a str>,
    layers: Vec<NamedLayer<'a>>,
}

impl SettingWarning {
    /// Returns what identifies the warning. Its place does not, because lines move when the file is edited.
    pub fn identity(&self) -> (Option<&TenantId>, LayerName, &str, &str) {
        (self.tenant.as_ref(), self.layer, &self.path, &self.message)
    }
}

impl fmt::Display for SettingWarning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(place) = &self.place {
            write!(f, "{place}: ")?;
        }
        f.write_str(&Problem::new(&self.path, &self.message).summary())
    }
}

impl Warnings {
    /// Finds the warnings of the layers that tenants share.
    ///
    /// # Errors
    ///
    /// As [`merged`].
    pub(crate) fn of_shared_layers(snapshot: &Snapshot) -> Result<Self, Problems> {
        let stack = &snapshot.layers;
        let everyone = Subject::of(snapshot, None);
        let base = everyone.below(LayerName::Plan);
        let mut found = Vec::new();
        for &(name, layer) in &base {
            found.extend(everyone.in_layer((name, layer), &everyone.below(name)));
        }
        found.extend(everyone.conflicts(&snapshot.default));
        found.extend(everyone.sent_metrics(LayerName::BuiltIn..LayerName::Plan, &snapshot.default));
        for name in snapshot.selectable_plans() {
            let parts = stack.of_plan(name);
            let plan = Subject {
                tenant: None,
                plan: Some(name),
                layers: [base.as_slice(), &parts].concat(),
            };
            for layer in parts {
                found.extend(plan.in_layer(layer, &plan.below(layer.0)));
            }
            let config = merged(&plan.layers)?.into();
            found.extend(plan.headers(&config, true));
            found.extend(plan.sent_metrics(LayerName::Plan.., &config));
        }
        Ok(Self {
            shared: found.into(),
            tenants: TenantMap::default(),
        })
    }

    /// Returns the warnings without those of single tenants.
    pub(crate) fn without_tenants(&self) -> Self {
        Self {
            shared: Arc::clone(&self.shared),
            tenants: TenantMap::default(),
        }
    }

    /// Returns whether the shared layers have the same warnings in both.
    pub(crate) fn has_same_shared(&self, other: &Self) -> bool {
        let [own, other] = [self, other].map(|all| all.shared.iter().map(SettingWarning::identity));
        own.eq(other)
    }

    /// Logs the warnings that `logged` does not have.
    pub(crate) fn log_new(&self, logged: &Self) {
        let changed = self.tenants.changed(&logged.tenants).into_iter();
        let lists = changed.filter_map(|it| Some((self.tenants.get(it)?, logged.tenants.get(it))));
        let (mut seen, mut new) = (HashSet::new(), Vec::new());
        for (now, before) in std::iter::once((&self.shared, Some(&logged.shared))).chain(lists) {
            if before.is_some_and(|before| Arc::ptr_eq(before, now)) {
                continue;
            }
            let before = before.into_iter().flat_map(|before| before.iter());
            seen.extend(before.map(SettingWarning::identity));
            new.extend(now.iter().filter(|warning| seen.insert(warning.identity())));
        }
        for warning in new.iter().take(LOGGED_WARNINGS) {
            tracing::warn!(
                target: LOG_TARGET,
                tenant = warning.tenant.as_ref().map(TenantId::as_str),
                layer = %warning.layer,
                warning = warning.to_string(),
                "a setting may not do what was meant"
            );
        }
        if new.len() > LOGGED_WARNINGS {
            let more = new.len() - LOGGED_WARNINGS;
            tracing::warn!(target: LOG_TARGET, more, "further settings may not do what was meant");
        }
    }

    fn of_tenant(&self, tenant: &TenantId) -> &[SettingWarning] {
        self.tenants.get(tenant).map_or(&[], AsRef::as_ref)
    }
}

impl Snapshot {
    /// Returns the warnings that affect a tenant, or all warnings.
    pub fn setting_warnings(&self, only: Option<&TenantId>) -> Vec<SettingWarning> {
        let Warnings { shared, tenants } = self.found_warnings.as_ref();
        let mut all = Vec::from_iter(shared.iter());
        if let Some(tenant) = only {
            let plan = self.layers.plan(only);
            all.retain(|warning| warning.plan.is_none() || warning.plan.as_deref() == plan);
            all.extend(self.found_warnings.of_tenant(tenant));
        } else {
            let sorted = BTreeMap::from_iter(tenants.iter());
            all.extend(sorted.into_values().flat_map(|warnings| warnings.iter()));
        }
        // Each tenant of a plan can have the same warning about it.
        let mut seen = HashSet::new();
        all.retain(|&warning| seen.insert(warning.identity()));
        let with_valid_place = |warning: &SettingWarning| SettingWarning {
            place: (warning.place.clone()).filter(|_| !self.is_from_earlier_file(warning)),
            ..warning.clone()
        };
        all.into_iter().map(with_valid_place).collect()
    }

    /// Finds the warnings of a tenant, after its settings have been merged.
    pub(crate) fn find_warnings(&mut self, tenant: &TenantId) {
        let subject = Subject::of(self, Some(tenant));
        let mut found = Vec::new();
        for &(name, layer) in &subject.layers {
            if name < LayerName::Tenant {
                continue;
            }
            let about_id = id_warning(tenant, (name, layer));
            found.extend(about_id.map(|problem| subject.warning((name, layer), problem)));
            let mut below = subject.below(name);
            if let Some(plan) = self.layers.deselected_plan(tenant, (name, layer)) {
                below.retain(|(name, _)| !name.is_plan());
                below.extend(plan);
                below.sort_by_key(|(name, _)| *name);
            }
            found.extend(subject.in_layer((name, layer), &below));
        }
        found.extend(subject.hidden_in_entry());
        found.extend(subject.below_plan());
        found.extend(subject.conflicts(self.for_tenant(tenant)));
        let is_withheld = self.withholds_headers(Some(tenant));
        found.extend(subject.headers(&self.with_all_headers(tenant), is_withheld));
        found.extend(subject.sent_metrics(LayerName::Tenant.., self.for_tenant(tenant)));
        found.retain(|warning| !self.found_warnings.shared.contains(warning));
        if found != self.found_warnings.of_tenant(tenant) {
            let tenants = &mut Arc::make_mut(&mut self.found_warnings).tenants;
            match found.is_empty() {
                true => tenants.remove(tenant),
                false => tenants.insert(tenant.clone(), found.into()),
            };
        }
    }

    /// Returns whether a tenant has no warnings, and can only get any by a change of the layers that apply to it.
    pub(crate) fn stays_without_warnings(&self, tenant: &TenantId) -> bool {
        let deselects_plan = |layer: &Layer| layer.plan.as_deref() == Some("");
        let mut layers = self.layers.named(Some(tenant));
        self.found_warnings.of_tenant(tenant).is_empty()
            && !layers.any(|(name, layer)| name >= LayerName::Tenant && deselects_plan(layer))
    }

    fn is_from_earlier_file(&self, warning: &SettingWarning) -> bool {
        let rejections = &self.rejections;
        warning.layer >= LayerName::Everyone
            && (!rejections.file.is_empty()
                || (warning.plan.iter()).any(|plan| rejections.plans.contains_key(plan))
                || (warning.tenant.iter()).any(|tenant| rejections.tenants.contains_key(tenant)))
    }
}

impl<'a> Subject<'a> {
    fn of(snapshot: &'a Snapshot, tenant: Option<&'a TenantId>) -> Self {
        Self {
            tenant,
            plan: snapshot.layers.plan(tenant),
            layers: snapshot.layers.named(tenant).collect(),
        }
    }

    fn below(&self, above: LayerName) -> Vec<NamedLayer<'a>> {
        let layers = self.layers.iter().copied();
        layers.filter(|(name, _)| *name < above).collect()
    }

    /// Returns the likely mistakes of one layer.
    fn in_layer(&self, layer: NamedLayer<'_>, below: &[NamedLayer<'_>]) -> Vec<SettingWarning> {
        let below = Vec::from_iter(below.iter().map(|(_, layer)| *layer));
        // A shared layer has other layers above it for each tenant.
        let found = if self.tenant.is_some() {
            let above = self.layers.iter().filter(|(name, _)| *name > layer.0);
            let above = Vec::from_iter(above.map(|(_, layer)| *layer));
            likely_mistakes::between(layer.1, &below, &above)
        } else {
            likely_mistakes::in_layer(layer.1, &below)
        };
        let found = found.into_iter();
        found.map(|problem| self.warning(layer, problem)).collect()
    }

    /// Returns a warning for each setting of the tenant's entry to which the operator's layer gives another value.
    fn hidden_in_entry(&self) -> Vec<SettingWarning> {
        let layer = |wanted| self.layers.iter().find(|(name, _)| *name == wanted);
        let mut found = Vec::new();
        if let (Some(entry), Some((_, operator))) =
            (layer(LayerName::Tenant), layer(LayerName::Operator))
        {
            visit_leaves(
                &entry.1.node().to_json(),
                &mut Vec::new(),
                &mut |keys, value| {
                    let stronger = deciding_entry(operator.node(), keys);
                    if !value.is_object()
                        && stronger.is_some_and(|it| it.value().to_json() != *value)
                    {
                        found.push(
                            self.warning(*entry, Problem::new(keys.join("."), HIDDEN_BY_API)),
                        );
                    }
                },
            );
        }
        found
    }

    /// Returns a warning for each value for one tenant that gives the tenant less than its plan.
    fn below_plan(&self) -> Vec<SettingWarning> {
        let layer = |wanted| self.layers.iter().find(|(name, _)| *name == wanted);
        let Some(plan) = self.plan else {
            return Vec::new();
        };
        let (operator, stored) = (layer(LayerName::Operator), layer(LayerName::StoredPlan));
        // If the file selects the plan, its author has seen both values, unless the API has set that of the plan.
        let is_selected = operator.is_some_and(|it| it.1.plan.is_some());
        let entry = layer(LayerName::Tenant).filter(|_| is_selected || stored.is_some());
        if operator.is_none() && entry.is_none() {
            return Vec::new();
        }
        let planned = Vec::from_iter(self.below(LayerName::Tenant).into_iter().map(|it| it.1));
        let check = |layer: NamedLayer<'_>, above: &[&Layer], remedy| {
            let found = likely_mistakes::below_plan(layer.1, &planned, above, plan, remedy);
            let is_unseen = |problem: &Problem| {
                let is_stored = |it: &NamedLayer<'_>| {
                    deciding_entry(it.1.node(), &keys(&problem.path)).is_some()
                };
                layer.0 == LayerName::Operator || is_selected || stored.is_some_and(is_stored)
            };
            Vec::from_iter(found.into_iter().filter(is_unseen).map(|problem| {
                let value = layer
                    .1
                    .entry(&keys(&problem.path))
                    .map(|it| it.value().to_json());
                SettingWarning {
                    below_plan: value.map(|value| format!("{}: {value}", problem.path)),
                    ..self.warning(layer, problem)
                }
            }))
        };
        let unset = r#"remove it with "spanmillctl overrides unset""#;
        let mut found = operator.map_or_else(Vec::new, |it| check(*it, &[], unset));
        if let Some(&entry) = entry {
            let above = Vec::from_iter(operator.map(|it| it.1));
            found.extend(check(entry, &above, "remove it from the runtime file"));
        }
        found
    }

    /// Returns the warnings about two settings that do not fit together. Each is about the one in the stronger layer.
    fn conflicts(&self, config: &TenantConfig) -> Vec<SettingWarning> {
        let checks = [
            (
                staleness_warning(config),
                &[
                    "metrics_generator.registry.stale_duration",
                    "metrics_generator.sample_interval",
                    "metrics_generator.collection_interval",
                ][..],
            ),
            (
                query_metrics_warning(config),
                &[
                    "metrics_generator.processor.queries",
                    "metrics_generator.processors",
                ],
            ),
        ];
        let located = checks.into_iter().filter_map(|(message, paths)| {
            let message = message?;
            let (layer, path) = self.layers.iter().rev().find_map(|layer| {
                let is_set = |path: &&str| deciding_entry(layer.1.node(), &keys(path)).is_some();
                Some((*layer, paths.iter().copied().find(is_set)?))
            })?;
            Some(self.warning(layer, Problem::new(path, message)))
        });
        let shared = shared_settings::warnings(&self.layers, config).into_iter();
        let shared = shared.map(|(layer, problem)| self.warning(layer, problem));
        let labels = label_conflicts(config).into_iter();
        let labels = labels.filter_map(|problem| self.label_conflict(problem));
        located.chain(shared).chain(labels).collect()
    }

    /// Locates a conflict about a label in the strongest layer that has its switch or settings of the registry.
    fn label_conflict(&self, Problem { path, message, .. }: Problem) -> Option<SettingWarning> {
        const REGISTRY: &str = "metrics_generator.registry";
        self.layers.iter().rev().find_map(|&layer| {
            let has = |path: &str| layer.1.entry(&keys(path)).is_some();
            let problem = match has(&path) {
                true => Problem::new(&path, &message),
                false => {
                    has(REGISTRY).then(|| Problem::new(REGISTRY, format!("{path} {message}")))?
                }
            };
            Some(self.warning(layer, problem))
        })
    }

    /// Returns the warnings about the rules of the destinations in some layers, so that shared rules are not
    /// compiled again for each tenant.
    fn sent_metrics(
        &self,
        names: impl RangeBounds<LayerName>,
        config: &TenantConfig,
    ) -> Vec<SettingWarning> {
        let mut found = Vec::new();
        for &layer in self.layers.iter().filter(|(name, _)| names.contains(name)) {
            let problems = likely_mistakes::in_sent_metrics(layer.1, config).into_iter();
            found.extend(problems.map(|problem| self.warning(layer, problem)));
        }
        found
    }

    fn headers(&self, config: &TenantConfig, is_withheld: bool) -> Vec<SettingWarning> {
        let found = inherited_headers::warnings(&self.layers, config, is_withheld).into_iter();
        found
            .map(|(layer, problem)| self.warning(layer, problem))
            .collect()
    }

    /// Converts a problem whose path starts at a layer.
    fn warning(&self, (name, layer): NamedLayer<'_>, problem: Problem) -> SettingWarning {
        let tenant = self.tenant.filter(|_| name >= LayerName::Tenant);
        let plan = self.plan.filter(|_| name.is_plan());
        let above = match name {
            LayerName::Defaults => "overrides.defaults".to_owned(),
            LayerName::Everyone => format!("overrides.{ALL_TENANTS}"),
            LayerName::Plan | LayerName::StoredPlan => {
                format!("plans.{}", plan.unwrap_or_default())
            }
            LayerName::Tenant => format!("overrides.{}", tenant.map_or("", TenantId::as_str)),
            LayerName::BuiltIn | LayerName::Process | LayerName::Operator | LayerName::Api => {
                String::new()
            }
        };
        let place = problem.place.as_ref();
        let place = place.unwrap_or_else(|| layer.node().locate(&problem.path));
        let path = match name {
            LayerName::Process => path_in_process_block(&problem.path),
            _ => problem.path.clone(),
        };
        let parts = [above.as_str(), &path].into_iter();
        SettingWarning {
            tenant: tenant.cloned(),
            plan: plan.map(str::to_owned),
            layer: name,
            path: Vec::from_iter(parts.filter(|part| !part.is_empty())).join("."),
            place: (!name.is_stored()).then(|| place.to_string()),
            message: problem.message,
            below_plan: None,
        }
    }
}

/// Returns the warning about the id under which a tenant's layer was written.
fn id_warning(tenant: &TenantId, (name, layer): NamedLayer<'_>) -> Option<Problem> {
    // Removing or expiring all stored settings leaves an empty document, and has to end the warning.
    if name > LayerName::Tenant && layer.node().entries().is_empty() {
        return None;
    }
    let message = match tenant.as_str() {
        ALL_TENANTS => NOT_ALL_TENANTS.to_owned(),
        id => likely_mistakes::in_tenant_id(id)?,
    };
    Some(Problem::new("", message))
}
