//! Checks and applies the documents of the API for operators.

use std::sync::Arc;

use api::overrides::ChangedLayer;
use model::TenantId;
use serde_json::Value;
use settings::{Problem, Problems};

use super::Overrides;
use crate::key_paths::visit_leaves;
use crate::layer_sources::OverridesSources;
use crate::layer_stack::deciding_entry;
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
        load(
            &mut state,
            &self.0.rules.load_full(),
            tenant,
            Some(document),
        );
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
            ChangedLayer::Operator => state.layers.by_operator = now.by_operator,
            ChangedLayer::Api => state.layers.by_api = now.by_api,
        }
        state.explain(tenant)
    }

    /// Applies stored documents of operators. `None` removes a tenant's document. An invalid one
    /// shows in [`Overrides::rejected`]. Blocks.
    pub fn set_operator_documents(&self, documents: Vec<(TenantId, Option<Value>)>) {
        if documents.is_empty() {
            return;
        }
        self.update(|snapshot| {
            // Loaded under the lock, so that a concurrent `reload_secrets` cannot leave a document with old secrets.
            let rules = self.0.rules.load();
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
            let stored = &mut snapshot.layers.by_operator;
            let mut operator = Arc::unwrap_or_clone(stored.remove(tenant).unwrap_or_default());
            // `set_operator_documents` skips an equal document. It must not skip a repaired one, which clears the
            // problem.
            operator.document = Value::Null;
            operator.problems = Problem::new("", reason).into();
            stored.insert(tenant.clone(), Arc::new(operator));
        });
    }

    /// Returns the names of the plans that can be selected, sorted.
    pub fn plans(&self) -> Vec<String> {
        let snapshot = self.0.snapshot.load();
        let plans = snapshot.rejections.selectable(&snapshot.layers.plans);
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
        let Some(plan) = snapshot.layers.plans.get(plan) else {
            return Vec::new();
        };
        let entry = snapshot.layers.by_tenant.get(tenant);
        let mut paths = Vec::new();
        visit_leaves(
            &plan.node().to_json(),
            &mut Vec::new(),
            &mut |keys, value| {
                let stored = keys.iter().try_fold(document, |block, key| block.get(key));
                let in_file = || Some(deciding_entry(entry?.node(), keys)?.value().to_json());
                let stronger = stored.cloned().or_else(in_file);
                if !value.is_object() && stronger.is_some_and(|stronger| stronger != *value) {
                    paths.push(keys.join("."));
                }
            },
        );
        paths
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

fn load(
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
