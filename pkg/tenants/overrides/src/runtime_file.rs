//! The runtime file: plans and settings per tenant, reloaded while the process runs.

use std::collections::BTreeMap;
use std::sync::Arc;

use model::TenantId;
use schemars::JsonSchema;
use serde::Deserialize;
use serde::de::IgnoredAny;
use settings::{Entry, Node, Problem, Problems};
use tenant_config::ignored_tempo_keys::IgnoredKeySummary;
use tenant_config::overrides_document::OverridesDocument;
use tenant_config::remote_write::Author;

use crate::layer::{ALL_TENANTS, Layer, RATE_STRATEGY, unknown_forwarders};
use crate::layer_sources::OverridesSources;
use crate::layer_stack::{LayerStack, Plans};
use crate::reload_status::Rejections;

/// The problem of a file without any content.
pub(crate) const EMPTY_FILE: &str =
    "the file is empty; write `overrides: {}` if there are no settings";

/// Maximum length of a plan's name, in bytes.
const MAX_PLAN_NAME: usize = 64;

/// The checked layers of the runtime file. Invalid parts have their last valid layer, or none.
#[derive(Debug, Default)]
pub(crate) struct RuntimeFile {
    /// The layer for all tenants.
    pub(crate) all_tenants: Option<Arc<Layer>>,
    pub(crate) plans: Plans,
    /// The layers of single tenants.
    pub(crate) tenants: BTreeMap<TenantId, Arc<Layer>>,
    pub(crate) rejections: Rejections,
    /// Warnings about ignored keys and an empty file, for the log.
    pub(crate) warnings: Vec<String>,
    ignored: IgnoredKeySummary,
}

/// The file `overrides.per_tenant_override_config`, with settings per tenant.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "RuntimeFile")]
pub struct RuntimeFileDocument {
    /// Settings by tenant id. The entry `"*"` applies to all tenants; a tenant's own entry takes
    /// precedence.
    #[serde(rename = "overrides")]
    #[schemars(with = "BTreeMap<String, OverridesDocument>")]
    _overrides: BTreeMap<String, IgnoredAny>,
    /// Named sets of settings, which the key `plan` selects. A plan takes precedence over the entry
    /// `"*"`, and a tenant's entry over its plan.
    #[serde(rename = "plans")]
    #[schemars(with = "BTreeMap<String, OverridesDocument>")]
    _plans: BTreeMap<String, IgnoredAny>,
}

impl RuntimeFile {
    /// Reads the file's document. Problems of one entry or plan do not affect the others. Parts
    /// that are as in `before` are not checked again.
    ///
    /// # Errors
    ///
    /// All problems of the document as a whole and of the entry for all tenants.
    pub(crate) fn from_node(
        root: &Node,
        sources: &OverridesSources,
        before: &LayerStack,
    ) -> Result<Self, Problems> {
        settings::decode::<RuntimeFileDocument>(root)?;
        let entries = |key| root.get(key).map_or(&[][..], Node::entries);
        let mut file = Self {
            plans: before.plans.clone(),
            ..Self::default()
        };
        file.rejections.removed_plans = before.plans.keys().cloned().collect();
        if root.is_null() {
            file.warnings
                .push(format!("{}: {EMPTY_FILE}", root.place()));
        }
        // Plans come first, because an entry is checked against the plan that it selects.
        for plan in entries("plans") {
            file.add_plan(plan, sources);
        }
        for entry in entries("overrides") {
            if entry.key() != ALL_TENANTS {
                file.add_tenant(entry, sources, before);
                continue;
            }
            let layer = file.entry(entry, sources, before.all_tenants.as_ref());
            file.all_tenants = Some(layer.map_err(|mut problems| {
                // The cause may be in the plan that the entry selects.
                problems.extend(file.rejections.plans.values().flatten().cloned());
                problems
            })?);
        }
        let ignored = std::mem::take(&mut file.ignored);
        file.warnings.extend(ignored.warnings());
        Ok(file)
    }

    fn add_plan(&mut self, plan: &Entry, sources: &OverridesSources) {
        let (name, path) = (plan.key().to_owned(), format!("plans.{}", plan.key()));
        self.rejections.removed_plans.remove(&name);
        let layer = check_plan_name(plan, &path)
            .and_then(|()| check(plan.value(), &path, sources, self.plans.get(&name)))
            .and_then(|layer| layer.reject_plan(&path));
        match layer {
            Ok(layer) => {
                let layer = self.take(layer, &path);
                self.plans.insert(name, layer);
            }
            Err(problems) => _ = self.rejections.plans.insert(name, problems),
        }
    }

    fn add_tenant(&mut self, entry: &Entry, sources: &OverridesSources, before: &LayerStack) {
        let tenant = match TenantId::parse(entry.key()) {
            Ok(tenant) => tenant,
            Err(error) => {
                let problem = Problem::new(format!("overrides.{}", entry.key()), error.to_string());
                let problem = problem.at(entry.key_place().clone());
                return self.rejections.tenant_ids.push(problem);
            }
        };
        let last_valid = before.by_tenant.get(&tenant);
        let layer = match self.entry(entry, sources, last_valid) {
            Ok(layer) => Some(layer),
            Err(problems) => {
                self.rejections.tenants.insert(tenant.clone(), problems);
                last_valid.cloned()
            }
        };
        self.tenants.extend(layer.map(|layer| (tenant, layer)));
    }

    /// Returns the layer of an entry below `overrides`.
    fn entry(
        &mut self,
        entry: &Entry,
        sources: &OverridesSources,
        before: Option<&Arc<Layer>>,
    ) -> Result<Arc<Layer>, Problems> {
        let path = format!("overrides.{}", entry.key());
        let layer = check(entry.value(), &path, sources, before)?;
        let plan = layer.plan.as_deref().unwrap_or_default();
        match self.rejections.plan_problem(&self.plans, plan) {
            Some(problem) => Err(layer.located(problem, &path).into()),
            None => Ok(self.take(layer, &path)),
        }
    }

    /// Prepares a layer for use, and collects warnings about its ignored keys.
    fn take(&mut self, layer: Layer, path: &str) -> Arc<Layer> {
        if let Some(entry) = layer.entry(RATE_STRATEGY) {
            self.warnings.push(format!(
                "{}: {path}.ingestion.rate_strategy is ignored: it is the same for all tenants, \
                 and set in overrides.defaults",
                entry.place()
            ));
        }
        let layer = layer.without(RATE_STRATEGY);
        self.ignored.add(&layer.ignored(), path);
        Arc::new(layer)
    }
}

/// Checks the settings of an entry or a plan.
fn check(
    document: &Node,
    path: &str,
    sources: &OverridesSources,
    before: Option<&Arc<Layer>>,
) -> Result<Layer, Problems> {
    let mut problems = Problems::new();
    problems.extend(settings::lint_text(document, path, sources.expand_env));
    let author = Author::Admin(Arc::clone(&sources.allowed_addresses));
    match Layer::replacing(before.map(AsRef::as_ref), document, path, author) {
        Ok(layer) => {
            let names = layer.forwarders();
            let unknown = unknown_forwarders(&names, &sources.forwarders);
            problems.extend(unknown.map(|problem| layer.located(problem, path)));
            problems.or(layer)
        }
        Err(more) => {
            problems.add_further(more);
            Err(problems)
        }
    }
}

fn check_plan_name(plan: &Entry, path: &str) -> Result<(), Problems> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    if (1..=MAX_PLAN_NAME).contains(&plan.key().len()) && plan.key().bytes().all(is_allowed) {
        return Ok(());
    }
    let message = format!(
        "is not a name for a plan; use 1 to {MAX_PLAN_NAME} letters, digits, dots, - and _"
    );
    Err(Problem::new(path, message)
        .at(plan.key_place().clone())
        .into())
}
