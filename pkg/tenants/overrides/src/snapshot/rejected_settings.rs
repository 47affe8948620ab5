//! Lists the settings of a snapshot that are not in force.

use std::collections::BTreeSet;
use std::sync::Arc;

use model::TenantId;
use settings::{Problem, Problems};

use super::Snapshot;
use crate::layer_stack::LayerName;
use crate::reload_status::RejectedSetting;

impl Snapshot {
    pub(crate) fn plan_problem(&self, name: &str) -> Option<Problem> {
        self.rejections.plan_problem(&self.layers.plans, name)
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
        // Plans change only with the runtime file, which replaces the rejections.
        self.invalid_documents = if Arc::ptr_eq(&self.rejections, &before.rejections) {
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
