//! Lists the settings of a snapshot that are not in force.

use std::collections::BTreeSet;
use std::sync::Arc;

use model::TenantId;
use settings::{Problem, Problems};

use super::Snapshot;
use crate::layer_stack::LayerName;
use crate::layer_stack::stored_plan::StoredPlanKind;
use crate::reload_status::RejectedSetting;

impl Snapshot {
    /// Returns the names of the plans that the API can select.
    pub(crate) fn selectable_plans(&self) -> BTreeSet<&str> {
        let in_file = self.rejections.selectable(&self.layers.plans);
        let created = self.layers.stored_plans(StoredPlanKind::Created);
        in_file.chain(created).collect()
    }

    /// Returns the reason why the API cannot select a plan. The empty name selects none.
    pub(crate) fn plan_problem(&self, name: &str) -> Option<Problem> {
        let message = match self.layers.stored_plans.get(name).map(|it| it.kind) {
            Some(StoredPlanKind::Created) => return None,
            _ if name.is_empty() || self.rejections.knows_plan(&self.layers.plans, name) => {
                return self.rejections.plan_problem(&self.layers.plans, name);
            }
            Some(StoredPlanKind::Unknown) => {
                format!(
                    "the record of the plan {name:?} cannot be read; repair it, or select another"
                )
            }
            Some(StoredPlanKind::Deleted) => format!(
                r#"the plan {name:?} was deleted; restore it with "spanmillctl plans rollback", or select another"#
            ),
            _ => match settings::closest_name(name, &Vec::from_iter(self.selectable_plans())) {
                Some(closest) => format!("there is no plan {name:?}; did you mean {closest:?}?"),
                None => format!(
                    r#"there is no plan {name:?}; add it to the runtime file or with "spanmillctl plans create", or select another"#
                ),
            },
        };
        Some(Problem::new("plan", message))
    }

    /// Returns the stored plans that are invalid and not deleted, with their problems.
    pub(crate) fn invalid_plans(&self) -> impl Iterator<Item = (&String, &Problems)> {
        let plans = self.layers.stored_plans.iter();
        plans
            .filter(|(_, it)| {
                it.kind != StoredPlanKind::Deleted && !it.settings.problems.is_empty()
            })
            .map(|(name, it)| (name, &it.settings.problems))
    }

    /// Returns the problems of the operator's stored document for a tenant.
    pub(crate) fn operator_problems(&self, tenant: &TenantId) -> Problems {
        let Some(operator) = self.layers.by_operator.get(tenant) else {
            return Problems::new();
        };
        let plan = operator
            .layer
            .as_ref()
            .and_then(|layer| layer.plan.as_ref());
        let mut problems = operator.problems.clone();
        problems.extend(plan.and_then(|plan| self.plan_problem(plan)));
        problems
    }

    /// Updates the number of invalid documents from that of the previous snapshot.
    pub(crate) fn count_invalid_documents(&mut self, before: &Self) {
        let count = |snapshot: &Self, tenants: &[&TenantId]| {
            let problems = tenants.iter().map(|it| snapshot.operator_problems(it));
            problems.filter(|it| !it.is_empty()).count()
        };
        let stored = &self.layers.by_operator;
        // The plans of the runtime file change only together with the rejections.
        let has_same_plans = Arc::ptr_eq(&self.rejections, &before.rejections)
            && Arc::ptr_eq(&self.layers.stored_plans, &before.layers.stored_plans);
        self.invalid_documents = if has_same_plans {
            let changed = stored.changed(&before.layers.by_operator);
            (before.invalid_documents + count(self, &changed))
                .saturating_sub(count(before, &changed))
        } else {
            count(self, &Vec::from_iter(stored.keys()))
        };
    }

    /// Returns the problems that affect a tenant, or all problems.
    pub(crate) fn rejected(&self, only: Option<&TenantId>) -> Vec<RejectedSetting> {
        let mut found = Vec::new();
        let mut add = |layer, tenant: Option<&TenantId>, plan: Option<&String>, all: &Problems| {
            found.extend(all.iter().map(|problem| RejectedSetting {
                tenant: tenant.cloned(),
                plan: plan.cloned(),
                layer,
                path: problem.path.clone(),
                place: problem.place.as_ref().map(ToString::to_string),
                reason: problem.message.clone(),
            }));
        };
        let is_wanted = |tenant: &TenantId| only.is_none_or(|only| only == tenant);
        let rejections = &self.rejections;
        add(LayerName::Everyone, None, None, &rejections.file);
        // Problems of an earlier file would name the wrong lines.
        if rejections.file.is_empty() {
            // The tenant's entry may be rejected because of a plan that it does not have yet.
            let wants_all_plans = only.is_none_or(|only| rejections.tenants.contains_key(only));
            for (plan, problems) in &rejections.plans {
                if wants_all_plans || self.layers.plan(only) == Some(plan.as_str()) {
                    add(LayerName::Plan, None, Some(plan), problems);
                }
            }
            add(LayerName::Tenant, None, None, &rejections.tenant_ids);
            for (tenant, problems) in &rejections.tenants {
                if is_wanted(tenant) {
                    add(LayerName::Tenant, Some(tenant), None, problems);
                }
            }
        }
        for (plan, problems) in self.invalid_plans() {
            if only.is_none() || self.layers.plan(only) == Some(plan.as_str()) {
                let mut named = Problems::new();
                named.extend(problems.iter().map(|it| {
                    let path = format!("plans.{plan}.{}", it.path);
                    Problem::new(path.trim_end_matches('.'), &it.message)
                }));
                add(LayerName::StoredPlan, None, Some(plan), &named);
            }
        }
        let stored = match only {
            Some(tenant) => BTreeSet::from([tenant]),
            None => self.layers.by_operator.keys().collect(),
        };
        for tenant in stored {
            let problems = self.operator_problems(tenant);
            add(LayerName::Operator, Some(tenant), None, &problems);
        }
        for (tenant, problems) in &self.own_problems {
            if is_wanted(tenant) {
                add(LayerName::Api, Some(tenant), None, problems.as_ref());
            }
        }
        found
    }
}
