//! Checks and applies the documents of the API for operators. In place of a tenant, each function takes the key of a plan.

use std::collections::BTreeMap;
use std::sync::Arc;

use api::overrides::ChangedLayer;
use model::TenantId;
use serde_json::Value;
use settings::{Problem, Problems};

use super::{Overrides, stored_plans};
use crate::key_paths::visit_leaves;
use crate::layer_sources::OverridesSources;
use crate::layer_stack::deciding_entry;
use crate::layer_stack::stored_plan::StoredPlan;
use crate::operator_layer::{OperatorLayer, OperatorRules};
use crate::snapshot::Snapshot;
use crate::snapshot::explanation::ExplainedSetting;

impl Overrides {
    /// Returns the state that a tenant would have with an operator's document.
    /// The caller limits the size of the document.
    ///
    /// # Errors
    ///
    /// All problems, each with its dotted path.
    pub fn with_operator_document(
        &self,
        tenant: &TenantId,
        document: &Value,
    ) -> Result<Snapshot, Problems> {
        if tenant.plan_name().is_some() {
            let (_, settings) = StoredPlan::split(document.clone());
            self.0.rules.load_full().check(&settings)?;
            return Ok(self.with_stored_document(tenant, document.clone()));
        }
        let layer = self.0.rules.load_full().check(document)?;
        let mut candidate = self.0.snapshot.load().of_tenant(tenant);
        // A plan that was removed must not prevent other changes of the tenants that still have it.
        if let Some(plan) = layer.plan.as_deref()
            && candidate.layers.operator_plan(tenant) != Some(plan)
            && let Some(problem) = candidate.plan_problem(plan)
        {
            return Err(problem.into());
        }
        let operator = Arc::new(OperatorLayer {
            layer: Some(Arc::new(layer)),
            ..OperatorLayer::default()
        });
        candidate
            .layers
            .by_operator
            .insert(tenant.clone(), operator);
        let config = candidate.merge(tenant)?;
        candidate.tenants.insert(tenant.clone(), config);
        candidate.find_warnings(tenant);
        Ok(candidate)
    }

    /// Returns the state that a tenant has with a stored document, which may have become invalid.
    pub fn with_stored_document(&self, tenant: &TenantId, document: Value) -> Snapshot {
        let mut state = self.0.snapshot.load().of_tenant(tenant);
        let rules = self.0.rules.load_full();
        if let Some(plan) = tenant.plan_name() {
            stored_plans::apply(&mut state, &rules, vec![(plan.to_owned(), Some(document))]);
            state.refresh(tenant);
        } else {
            load(&mut state, &rules, tenant, Some(document));
        }
        state
    }

    /// Returns the state that a tenant has with a stored document and without its own settings.
    pub fn without_own_settings(&self, tenant: &TenantId, document: Value) -> Snapshot {
        let mut state = self.with_stored_document(tenant, document);
        state.set_api_layer(tenant, None);
        state
    }

    /// Explains the settings of a candidate without its change of one stored layer. The other layers are those of
    /// the candidate, so that a concurrent change of them does not look like a part of this one.
    ///
    /// # Errors
    ///
    /// As [`Snapshot::explain`].
    pub fn explain_before(
        &self,
        candidate: &Snapshot,
        tenant: &TenantId,
        changed: ChangedLayer,
    ) -> Result<Vec<ExplainedSetting>, Problems> {
        let mut state = candidate.of_tenant(tenant);
        let now = self.0.snapshot.load().layers.of_tenant(tenant);
        match changed {
            _ if tenant.plan_name().is_some() => {
                (state.layers.plans, state.layers.stored_plans) = (now.plans, now.stored_plans);
            }
            ChangedLayer::Operator => state.layers.by_operator = now.by_operator,
            ChangedLayer::Api => state.layers.by_api = now.by_api,
        }
        state.explain(tenant)
    }

    /// Applies stored documents of operators. `None` removes a tenant's document. An invalid one
    /// shows in [`Overrides::rejected`]. Blocks.
    pub fn set_operator_documents(&self, mut documents: Vec<(TenantId, Option<Value>)>) {
        if documents.is_empty() {
            return;
        }
        self.update(|snapshot| {
            // Loaded under the lock, so that a concurrent `reload_secrets` cannot leave a document with old secrets.
            let rules = self.0.rules.load();
            let plans = documents.extract_if(.., |(key, _)| key.plan_name().is_some());
            let plans = plans.filter_map(|(key, it)| Some((key.plan_name()?.to_owned(), it)));
            let mut plans = Vec::from_iter(plans);
            plans.retain(|(name, document)| {
                let before = snapshot.layers.stored_plans.get(name);
                before.map(|it| it.document(name)) != *document
            });
            stored_plans::apply_and_log(snapshot, &rules, plans);
            for (tenant, document) in documents {
                let before = snapshot.layers.by_operator.get(&tenant);
                if before.map(|before| &before.document) != document.as_ref() {
                    load(snapshot, &rules, &tenant, document);
                    log_problems(snapshot, &tenant);
                }
            }
        });
    }

    /// Shows a stored document that cannot be read as rejected. The last one stays in force.
    pub fn reject_operator_document(&self, tenant: &TenantId, reason: String) {
        self.update(|snapshot| {
            let reject = |operator: &mut OperatorLayer| {
                // `set_operator_documents` skips an equal document. It must not skip a repaired one, which clears the
                // problem.
                operator.document = Value::Null;
                operator.problems = Problem::new("", reason).into();
            };
            if let Some(plan) = tenant.plan_name() {
                let before = snapshot.clone();
                let stored =
                    Arc::make_mut(&mut snapshot.layers.stored_plans).entry(plan.to_owned());
                let stored =
                    stored.or_insert_with(|| Arc::new(StoredPlan::unknown(&self.0.rules.load())));
                reject(&mut Arc::make_mut(stored).settings);
                return snapshot.refresh_plans(&before);
            }
            let stored = &mut snapshot.layers.by_operator;
            let mut operator = Arc::unwrap_or_clone(stored.remove(tenant).unwrap_or_default());
            reject(&mut operator);
            stored.insert(tenant.clone(), Arc::new(operator));
        });
    }

    /// Returns the names of the plans that can be selected, sorted.
    pub fn plans(&self) -> Vec<String> {
        let snapshot = self.0.snapshot.load();
        let plans = snapshot.selectable_plans().into_iter();
        plans.map(str::to_owned).collect()
    }

    /// Returns the name of a tenant's plan.
    pub fn plan_of(&self, tenant: &TenantId) -> Option<String> {
        let snapshot = self.0.snapshot.load();
        snapshot.layers.plan(Some(tenant)).map(str::to_owned)
    }

    /// Returns the paths of a plan's settings that the tenant's entry or an operator's document override.
    pub fn overridden_in_plan(
        &self,
        tenant: &TenantId,
        plan: &str,
        document: &Value,
    ) -> Vec<String> {
        let snapshot = self.0.snapshot.load();
        let entry = snapshot.layers.by_tenant.get(tenant);
        let mut paths = BTreeMap::new();
        for (_, part) in snapshot.layers.of_plan(plan) {
            visit_leaves(
                &part.node().to_json(),
                &mut Vec::new(),
                &mut |keys, value| {
                    let stored = keys.iter().try_fold(document, |block, key| block.get(key));
                    let in_file = || Some(deciding_entry(entry?.node(), keys)?.value().to_json());
                    let stronger = stored.cloned().or_else(in_file);
                    let differs = !value.is_object() && stronger.is_some_and(|it| it != *value);
                    paths.insert(keys.join("."), differs);
                },
            );
        }
        paths.retain(|_, differs| *differs);
        paths.into_keys().collect()
    }

    /// Returns the names of all secrets, sorted.
    pub fn secret_names(&self) -> Vec<String> {
        self.0
            .rules
            .load()
            .secrets
            .by_name
            .keys()
            .cloned()
            .collect()
    }

    /// Reads the files of secrets, and applies new values.
    pub(super) fn reload_secrets(&self, sources: &OverridesSources) {
        let before = self.0.rules.load_full();
        let secrets = Arc::new(before.secrets.reread(&sources.secrets));
        if secrets == before.secrets {
            return;
        }
        if let Some(problem) = &secrets.unreadable {
            tracing::warn!(%problem, "secrets keep their last values");
        }
        let rules = Arc::new(OperatorRules {
            secrets,
            ..OperatorRules::clone(&before)
        });
        self.update(|snapshot| {
            self.0.rules.store(Arc::clone(&rules));
            let plans = snapshot.layers.stored_plans.iter();
            let plans = plans
                .filter(|(_, it)| rules.secrets.affect(&before.secrets, &it.settings.document));
            let plans =
                Vec::from_iter(plans.map(|(name, it)| (name.clone(), Some(it.document(name)))));
            stored_plans::apply_and_log(snapshot, &rules, plans);
            for (tenant, operator) in snapshot.layers.by_operator.clone().iter() {
                if rules.secrets.affect(&before.secrets, &operator.document) {
                    load(snapshot, &rules, tenant, Some(operator.document.clone()));
                    log_problems(snapshot, tenant);
                }
            }
        });
        tracing::info!("files of overrides.secrets reloaded");
    }
}

pub(super) fn load(
    snapshot: &mut Snapshot,
    rules: &OperatorRules,
    tenant: &TenantId,
    document: Option<Value>,
) {
    let layers = &mut snapshot.layers;
    let previous_plan = layers.operator_plan(tenant).map(str::to_owned);
    let before = layers.by_operator.remove(tenant);
    if let Some(document) = document {
        let operator = OperatorLayer {
            previous_plan,
            ..rules.load(document, before.as_deref())
        };
        layers
            .by_operator
            .insert(tenant.clone(), Arc::new(operator));
    }
    snapshot.refresh(tenant);
}

fn log_problems(snapshot: &Snapshot, tenant: &TenantId) {
    let problems = snapshot.operator_problems(tenant).summary();
    if !problems.is_empty() {
        tracing::warn!(%tenant, problems, "stored settings of the operator are rejected");
    }
}
