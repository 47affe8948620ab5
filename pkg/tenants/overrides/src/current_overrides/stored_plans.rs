//! Applies the plans of the API, finds their tenants, and checks a change of a plan for each of them.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;

use api::plans::{PlanSummary, PlansResponse};
use model::TenantId;
use serde_json::Value;
use settings::{Problem, Problems};
use tenant_config::TenantConfig;
use tenant_config::validate_tenant::label_conflicts;

use super::Overrides;
use super::operator_documents::load;
use crate::layer_stack::LayerName;
use crate::layer_stack::stored_plan::{StoredPlan, StoredPlanKind};
use crate::operator_layer::OperatorRules;
use crate::snapshot::Snapshot;
use crate::snapshot::setting_warnings::SettingWarning;

/// Maximum number of warnings about single tenants for one change.
const MAX_WARNINGS: usize = 20;

/// The operator's documents that tenants will have after expiries.
type LaterDocuments<'a> = &'a [(TenantId, Value)];

impl Overrides {
    /// Lists the plans with the numbers of their tenants.
    pub fn plan_summaries(&self, later: LaterDocuments<'_>) -> PlansResponse {
        let snapshot = self.0.snapshot.load();
        let (names, tenants) = (
            snapshot.selectable_plans(),
            tenants_by_plan(&snapshot, later),
        );
        let summary = |name: &&str| summary(&snapshot, name, tenants.get(*name));
        let stored = snapshot.layers.stored_plans.keys();
        PlansResponse {
            plans: names.iter().map(summary).collect(),
            former: Vec::from_iter(stored.filter(|it| !names.contains(it.as_str())).cloned()),
        }
    }

    /// Returns the summary and the tenants of a plan, even of one that does not exist.
    pub fn plan_use(&self, plan: &str, later: LaterDocuments<'_>) -> (PlanSummary, Vec<TenantId>) {
        let snapshot = self.0.snapshot.load();
        let tenants = tenants_by_plan(&snapshot, later).remove(plan);
        let summary = summary(&snapshot, plan, tenants.as_ref());
        (summary, tenants.into_iter().flatten().cloned().collect())
    }

    /// Returns whether the runtime file has a plan, or keeps a removed one for its tenants.
    pub fn file_has_plan(&self, plan: &str) -> bool {
        let snapshot = self.0.snapshot.load();
        snapshot.rejections.knows_plan(&snapshot.layers.plans, plan)
    }

    /// Returns whether a plan has settings from the API.
    pub fn store_has_plan(&self, plan: &str) -> bool {
        let snapshot = self.0.snapshot.load();
        let parts = snapshot.layers.of_plan(plan);
        let stored = snapshot.layers.stored_plans.get(plan);
        parts.iter().any(|it| it.0 == LayerName::StoredPlan)
            && stored.is_some_and(|it| it.document(plan) != serde_json::json!({}))
    }

    /// Returns the plan that a tenant has unless the API selects one.
    pub fn plan_in_file(&self, tenant: &TenantId) -> Option<String> {
        selected(&self.0.snapshot.load(), tenant, None).map(str::to_owned)
    }

    /// Returns the settings that a tenant would have if a plan had another stored document.
    pub fn with_plan_document(
        &self,
        tenant: &TenantId,
        plan: &str,
        document: Value,
    ) -> Arc<TenantConfig> {
        let mut state = self.0.snapshot.load().of_tenant(tenant);
        apply(
            &mut state,
            &self.0.rules.load_full(),
            vec![(plan.to_owned(), Some(document))],
        );
        Arc::clone(state.for_tenant(tenant))
    }

    /// Compares the merged settings of a plan's tenants with two valid documents of the plan. Returns the warnings that
    /// only single tenants get. Ends early if the caller's job has stopped.
    ///
    /// # Errors
    ///
    /// The first tenant whose inherited headers would be exposed, or whose settings would contradict each other.
    pub fn check_plan_for_tenants(
        &self,
        key: &TenantId,
        [before, after]: [Value; 2],
        later: LaterDocuments<'_>,
    ) -> Result<Vec<String>, Problems> {
        let (now, rules) = (self.0.snapshot.load_full(), self.0.rules.load_full());
        let plan = key.plan_name().unwrap_or_default();
        let of_plan = self.with_stored_document(key, after.clone());
        let of_plan = of_plan.setting_warnings(Some(key));
        // The first record of a plan is itself a change: inherited headers are withheld from then on.
        let before = Some(before).filter(|_| now.layers.stored_plans.contains_key(plan));
        let bases = [before, Some(after)].map(|document| {
            let mut base = Snapshot::clone(&now);
            set(&mut base, &rules, plan, document);
            base.forget_replaced_plans();
            base
        });
        let mut warnings = Vec::new();
        for (tenant, document, others) in distinct_tenants(&bases[1], plan, later) {
            if scheduler::checkpoint().is_err() {
                break;
            }
            let [old, new] = bases.each_ref().map(|base| {
                let mut state = base.of_tenant(tenant);
                match document {
                    Some(document) => load(&mut state, &rules, tenant, Some(document.clone())),
                    None => state.refresh(tenant),
                }
                state
            });
            let subject = match others {
                0 => format!("the tenant {tenant}"),
                _ => format!("the tenant {tenant} and {others} more"),
            };
            check_tenant(&old, &new, tenant).map_err(|mut problems| {
                let when = document.map_or("", |_| ", when a temporary change expires");
                problems.push(Problem::new(
                    "",
                    format!("this would be so for {subject}{when}; change that tenant first"),
                ));
                problems
            })?;
            let known = old.setting_warnings(Some(tenant));
            let known =
                HashSet::<_>::from_iter(known.iter().chain(&of_plan).map(SettingWarning::identity));
            let found = new.setting_warnings(Some(tenant));
            let found = found.iter().filter(|it| !known.contains(&it.identity()));
            warnings.extend(found.map(|it| format!("For {subject}: {it}")));
        }
        if warnings.len() > MAX_WARNINGS {
            let more = warnings.drain(MAX_WARNINGS..).len();
            warnings.push(format!(
                "There are {more} more warnings about single tenants."
            ));
        }
        Ok(warnings)
    }
}

/// Replaces stored plans, and merges the settings of their tenants again.
pub(super) fn apply(
    snapshot: &mut Snapshot,
    rules: &OperatorRules,
    plans: Vec<(String, Option<Value>)>,
) {
    let before = snapshot.clone();
    for (name, document) in plans {
        set(snapshot, rules, &name, document);
    }
    snapshot.refresh_plans(&before);
}

/// As [`apply`], and logs the plans that are invalid.
pub(super) fn apply_and_log(
    snapshot: &mut Snapshot,
    rules: &OperatorRules,
    plans: Vec<(String, Option<Value>)>,
) {
    if plans.is_empty() {
        return;
    }
    let names = BTreeSet::from_iter(plans.iter().map(|(name, _)| name.clone()));
    apply(snapshot, rules, plans);
    for (plan, problems) in snapshot.invalid_plans().filter(|it| names.contains(it.0)) {
        tracing::warn!(
            plan,
            problems = problems.summary(),
            "stored settings of a plan are rejected"
        );
    }
}

fn set(snapshot: &mut Snapshot, rules: &OperatorRules, name: &str, document: Option<Value>) {
    let plans = Arc::make_mut(&mut snapshot.layers.stored_plans);
    let before = plans.remove(name);
    if let Some(document) = document {
        let plan = StoredPlan::load(rules, document, before.as_deref());
        plans.insert(name.to_owned(), Arc::new(plan));
    }
}

fn check_tenant(old: &Snapshot, new: &Snapshot, tenant: &TenantId) -> Result<(), Problems> {
    new.check_inherited_headers(tenant, || old.clone())?;
    let [known, found] = [old, new].map(|it| label_conflicts(it.for_tenant(tenant)));
    let mut problems = Problems::new();
    problems.extend(found.into_iter().filter(|it| !known.contains(it)));
    problems.or(())
}

/// Returns one of each group of a plan's tenants with equal layers, its later document, and the number of the others.
fn distinct_tenants<'a>(
    snapshot: &'a Snapshot,
    plan: &str,
    later: LaterDocuments<'a>,
) -> Vec<(&'a TenantId, Option<&'a Value>, usize)> {
    let layers = &snapshot.layers;
    let mut groups = BTreeMap::<_, (_, Option<&Value>, usize)>::new();
    for tenant in layers.tenants() {
        if layers.plan(Some(tenant)) == Some(plan) {
            let own = layers
                .named(Some(tenant))
                .filter(|it| it.0 >= LayerName::Tenant);
            let own = Vec::from_iter(own.map(|(name, it)| (name, it.node().to_json().to_string())));
            groups
                .entry((own, snapshot.lacks_destinations(Some(tenant))))
                .and_modify(|group| group.2 += 1)
                .or_insert((tenant, None, 0));
        }
    }
    let later = later
        .iter()
        .filter(|(tenant, it)| selected(snapshot, tenant, Some(it)) == Some(plan));
    let later = later.map(|(tenant, document)| (tenant, Some(document), 0));
    groups.into_values().chain(later).collect()
}

/// Returns the plan that a tenant's entry or an operator's document selects, or else that of `"*"`.
fn selected<'a>(
    snapshot: &'a Snapshot,
    tenant: &TenantId,
    document: Option<&'a Value>,
) -> Option<&'a str> {
    let in_file = || snapshot.layers.by_tenant.get(tenant)?.plan.as_deref();
    let stored = document.and_then(|it| it.get("plan")?.as_str());
    stored
        .or_else(in_file)
        .or_else(|| snapshot.layers.plan(None))
}

/// Returns the tenants with settings that have each plan, wait for it, or get it after an expiry.
fn tenants_by_plan<'a>(
    snapshot: &'a Snapshot,
    later: LaterDocuments<'a>,
) -> BTreeMap<&'a str, BTreeSet<&'a TenantId>> {
    let layers = &snapshot.layers;
    let now = layers.tenants().into_iter().flat_map(|tenant| {
        let document = layers.by_operator.get(tenant).map(|it| &it.document);
        [
            layers.plan(Some(tenant)),
            selected(snapshot, tenant, document),
        ]
        .map(|plan| (tenant, plan))
    });
    let later = later
        .iter()
        .map(|(tenant, it)| (tenant, selected(snapshot, tenant, Some(it))));
    let mut found = BTreeMap::<_, BTreeSet<_>>::new();
    for (tenant, plan) in now.chain(later) {
        if let Some(plan) = plan {
            found.entry(plan).or_default().insert(tenant);
        }
    }
    found
}

fn summary(snapshot: &Snapshot, plan: &str, tenants: Option<&BTreeSet<&TenantId>>) -> PlanSummary {
    let layers = &snapshot.layers;
    PlanSummary {
        plan: plan.to_owned(),
        in_file: snapshot
            .rejections
            .selectable(&layers.plans)
            .any(|it| it == plan),
        in_api: layers
            .stored_plans(StoredPlanKind::Created)
            .any(|it| it == plan),
        tenants: tenants.map_or(0, BTreeSet::len),
        is_default: layers.plan(None) == Some(plan),
    }
}
