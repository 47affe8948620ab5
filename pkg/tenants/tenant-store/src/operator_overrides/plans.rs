//! The rules for plans. A plan has a record like a tenant's, under [its own key](TenantId::of_plan), in which the
//! setting `plan` says that it exists.
//!
//! The store has no transactions, so a removal can race with a tenant that gets the plan. Each writes first and then
//! reads the other's record, as in Dekker's algorithm. At least one of them sees the other, and restores the plan.

use std::collections::BTreeSet;

use api::overrides::{ChangeRequest, ChangedLayer};
use api::plans::PlansResponse;
use document_store::{PATCH_ATTEMPTS, PutError, back_off};
use model::TenantId;
use overrides::{Overrides, UserOverridesError};
use telemetry::error_chain;

use super::proposal::Proposal;
use super::{OperatorChange, OperatorOverrides};
use crate::attribution::{Action, Attribution};
use crate::error::invalid;
use crate::record::timed_settings::{Edit, TimedSettings};
use crate::record::{Entry, Record, named_change};
use crate::record_store::Loaded;

/// The name of this module in logs and their filters.
const LOG_TARGET: &str = "spanmill_overrides::operator_overrides::plans";

/// Maximum number of tenants that an error names.
const NAMED_TENANTS: usize = 5;

/// The comment of the entry that restores a plan.
const RESTORED: &str = "Restored, because a tenant got the plan during its removal.";

/// The problem of a creation or deletion whose name is in the history, while the plan is not in that state.
const OUTDATED_NAME: &str = "is that of an earlier change of this plan; choose another name";

/// The warning for the deletion of a plan that the runtime file has too.
const STAYS_IN_FILE: &str =
    "The runtime file has this plan too, so it stays, with the values of that file.";

impl OperatorOverrides {
    /// Lists the plans of the runtime file and of the API, as this node knows them.
    pub fn plans(&self) -> PlansResponse {
        self.overrides
            .plan_summaries(&self.follower().layer.later_documents())
    }

    /// Returns a clone that rejects the changes which these nodes would ignore, because they know no stored plans.
    #[must_use]
    pub fn with_nodes_without_plans(&self, nodes: Vec<String>) -> Self {
        Self {
            nodes_without_plans: nodes,
            ..self.clone()
        }
    }

    fn check_upgraded(&self) -> Result<(), UserOverridesError> {
        match self.nodes_without_plans.as_slice() {
            [] => Ok(()),
            nodes => Err(UserOverridesError::NodesWithoutPlans(nodes.join(", "))),
        }
    }

    /// Prepares the change of a plan: applies the changes of all tenants by other nodes. The key of a tenant passes.
    pub(super) async fn catch_up_with_tenants(
        &self,
        key: &TenantId,
    ) -> Result<(), UserOverridesError> {
        if key.plan_name().is_some() {
            self.check_upgraded()?;
            self.follower().poll().await?;
        }
        Ok(())
    }

    /// Prepares the change of a tenant: applies what other nodes have changed in the `selected` plans, and in the one
    /// that the runtime file gives it. The key of a plan passes.
    pub(super) async fn catch_up_with_plans(
        &self,
        key: &TenantId,
        selected: Vec<&str>,
    ) -> Result<(), UserOverridesError> {
        if key.plan_name().is_none() {
            let in_file = self.overrides.plan_in_file(key);
            let names = selected.into_iter().chain(in_file.as_deref());
            let plans = BTreeSet::from_iter(names.filter_map(TenantId::of_plan));
            for plan in plans {
                self.follower().catch_up(plan).await?;
            }
        }
        Ok(())
    }

    /// Rejects settings of a tenant that newly select a plan which a node would ignore.
    pub(super) fn check_selection(
        &self,
        before: &TimedSettings,
        after: &TimedSettings,
    ) -> Result<(), UserOverridesError> {
        let is_new = |name: &&str| before.selected_plans().all(|it| it != *name);
        let mut new = after.selected_plans().filter(is_new);
        match new.any(|it| self.overrides.store_has_plan(it)) {
            true => self.check_upgraded(),
            false => Ok(()),
        }
    }

    /// Checks a proposal for the tenants of its plan, and adds what it does to them.
    pub(super) fn complete_plan_proposal(
        &self,
        key: &TenantId,
        record: &Record,
        change: &OperatorChange,
        proposal: &mut Proposal,
    ) -> Result<(), UserOverridesError> {
        let (plan, later) = (
            key.plan_name().unwrap_or_default(),
            self.follower().layer.later_documents(),
        );
        proposal.response.plan = Some(self.overrides.plan_use(plan, &later).0);
        if proposal.is_needed {
            let is_deletion = matches!(change, OperatorChange::DeletePlan(_));
            let warnings =
                self.check_plan(key, &record.settings, &proposal.entry.settings, is_deletion)?;
            proposal.response.warnings.extend(warnings);
            if is_deletion && self.overrides.file_has_plan(plan) {
                proposal.response.warnings.push(STAYS_IN_FILE.to_owned());
            }
        } else if matches!(change, OperatorChange::Rollback(_))
            && !record.settings.creates_plan()
            && !self.overrides.file_has_plan(plan)
        {
            return Err(UserOverridesError::UnknownPlan(plan.to_owned()));
        }
        Ok(())
    }

    /// Rejects valid settings of a plan that remove it from tenants or harm one, now or after an expiry. Returns the
    /// warnings about single tenants. For a tenant, it is [`Self::check_selection`].
    pub(super) fn check_plan(
        &self,
        key: &TenantId,
        before: &TimedSettings,
        after: &TimedSettings,
        is_deletion: bool,
    ) -> Result<Vec<String>, UserOverridesError> {
        let Some(plan) = key.plan_name() else {
            return self.check_selection(before, after).map(|()| Vec::new());
        };
        // A change of a tenant is checked with the plan in force, so it would miss a later exposure of its headers.
        let mut temporary = after.temporary.iter().flat_map(|it| &it.edits);
        if let Some(edit) =
            temporary.find(|it| it.keys.iter().any(|key| key.starts_with("remote_write")))
        {
            let why = "cannot be temporary in a plan; give its tenants another plan for that time";
            return Err(invalid(&edit.keys.join("."), why));
        }
        if is_deletion || (before.creates_plan() && !after.creates_plan()) {
            self.reject_used_plan(plan)?;
        }
        let (later, mut warnings) = (self.follower().layer.later_documents(), None);
        let expiries = before.temporary.iter().chain(&after.temporary);
        for time_ms in BTreeSet::from_iter(expiries.map(|it| it.expires_ms).chain([i64::MIN])) {
            let documents = [before, after].map(|settings| {
                let mut settings = settings.clone();
                settings.expire(time_ms);
                settings.merged().into()
            });
            let checked = self
                .overrides
                .check_plan_for_tenants(key, documents, &later);
            scheduler::checkpoint()?;
            warnings.get_or_insert(checked.map_err(UserOverridesError::Invalid)?);
        }
        Ok(warnings.unwrap_or_default())
    }

    /// Returns the plans that may be both removed and in use after a record is written.
    pub(super) fn plans_at_risk(&self, key: &TenantId, loaded: &Loaded) -> Vec<TenantId> {
        let (settings, record) = (&loaded.record.settings, &loaded.record);
        if let Some(plan) = key.plan_name() {
            let is_removed = !settings.creates_plan() && record.last_with_plan().is_some();
            return Vec::from_iter(self.removable_plan(plan).filter(|_| is_removed));
        }
        // A tenant that keeps its plan needs no further request.
        let is_new = |name: &&str| loaded.selected_plans.iter().all(|it| it != name);
        let new = settings.selected_plans().filter(is_new);
        new.filter_map(|it| self.removable_plan(it)).collect()
    }

    /// Restores those of the plans that are removed and in use, after the record of `key` was written.
    ///
    /// # Errors
    ///
    /// Only if `key` is a plan, and has been restored or cannot be checked. The change of a tenant stands.
    pub(super) async fn keep_used_plans(
        &self,
        key: &TenantId,
        plans: Vec<TenantId>,
    ) -> Result<(), UserOverridesError> {
        for plan in plans {
            if let Some(name) = key.plan_name() {
                let unchecked = |error: UserOverridesError| {
                    UserOverridesError::UncheckedRemoval(error_chain(&error).to_string())
                };
                let polled = self.follower().poll().await;
                polled.map_err(|error| unchecked(error.into()))?;
                if let Err(in_use) = self.reject_used_plan(name) {
                    self.restore_plan(&plan).await.map_err(unchecked)?;
                    return Err(in_use);
                }
            } else if let Err(error) = self.restore_plan(&plan).await {
                let error = error_chain(&error);
                tracing::warn!(target: LOG_TARGET, tenant = %key, %plan, %error, "cannot check that the new plan of this tenant still exists; if it was deleted, the attention list says so");
            }
        }
        Ok(())
    }

    /// Goes back to the last version in which a plan existed, unless it exists.
    async fn restore_plan(&self, key: &TenantId) -> Result<(), UserOverridesError> {
        for attempt in 0..PATCH_ATTEMPTS {
            back_off(attempt).await;
            let mut loaded = self.records.load(key).await?;
            let record = &mut loaded.record;
            let Some(last) = record
                .last_with_plan()
                .filter(|_| !record.settings.creates_plan())
            else {
                return Ok(());
            };
            let mut id = format!("{:016x}", rand::random::<u64>());
            // Otherwise a later deletion with this name would count as a repetition.
            if let Some(name) = record.last_name() {
                id = named_change::labelled(&id, named_change::UNDO, name);
            }
            record.push(Entry {
                id,
                time_ms: self.records.now_ms(),
                action: Action::Rollback(last.version),
                author: Attribution::new(None, RESTORED)?,
                settings: last.settings.clone(),
                ..Entry::default()
            });
            match self.records.publish(key, loaded).await {
                Ok(()) => {
                    tracing::info!(target: LOG_TARGET, plan = key.plan_name(), "restored a plan that a tenant got during its removal");
                    return Ok(());
                }
                Err(PutError::Changed) => {}
                Err(PutError::Store(error)) => return Err(error.into()),
            }
        }
        Err(UserOverridesError::Contended {
            attempts: PATCH_ATTEMPTS,
        })
    }

    fn reject_used_plan(&self, plan: &str) -> Result<(), UserOverridesError> {
        let (summary, tenants) = self
            .overrides
            .plan_use(plan, &self.follower().layer.later_documents());
        let mut names = Vec::from_iter(tenants.iter().take(NAMED_TENANTS).map(ToString::to_string));
        let more = tenants.len() - names.len();
        names.extend((more > 0).then(|| format!("{more} more")));
        names.extend(
            summary
                .is_default
                .then(|| r#"the entry "*" of the runtime file"#.to_owned()),
        );
        match names.is_empty() {
            true => Ok(()),
            false => Err(UserOverridesError::PlanInUse(names.join(", "))),
        }
    }

    /// Returns the key of a plan whose existence depends on the store.
    fn removable_plan(&self, name: &str) -> Option<TenantId> {
        TenantId::of_plan(name).filter(|_| !self.overrides.file_has_plan(name))
    }
}

/// Returns the plans that a tenant's record selects before or after a change; `None` if the change leaves its plan, its
/// destinations and their headers alone.
pub(super) fn involved<'a>(record: &'a Record, change: &'a OperatorChange) -> Option<Vec<&'a str>> {
    let mut plans = Vec::from_iter(record.settings.selected_plans());
    match change {
        OperatorChange::Patch(request) | OperatorChange::Replace(request) => {
            let patches = [&request.settings, &request.add, &request.remove].into_iter();
            let mut edits = patches.flat_map(|it| Edit::all_of(&it.clone().into()));
            let matters = |edit: Edit| match edit.keys.as_slice() {
                [_, key, ..] => key.starts_with("remote_write"),
                _ => true,
            };
            if matches!(change, OperatorChange::Patch(_)) && !edits.any(matters) {
                return None;
            }
            plans.extend(request.settings.get("plan").and_then(|it| it.as_str()));
        }
        _ => {
            let versions = record.entries(ChangedLayer::Operator);
            plans.extend(versions.flat_map(|it| it.settings.selected_plans()));
        }
    }
    Some(plans)
}

/// Checks a request against the existence of its plan, and returns the edit that creates the plan or keeps it.
pub(super) fn existence(
    overrides: &Overrides,
    key: &TenantId,
    record: &Record,
    change: &OperatorChange,
    request: &ChangeRequest,
    is_repeated: bool,
) -> Result<Option<Edit>, UserOverridesError> {
    let Some(plan) = key.plan_name() else {
        return Ok(None);
    };
    if request.settings.contains_key("plan") {
        return Err(invalid(
            "plan",
            "cannot be set in a plan; set it for a tenant",
        ));
    }
    let is_created = record.settings.creates_plan();
    let is_creation = matches!(change, OperatorChange::CreatePlan(_));
    if request.expires_in.is_some() && !matches!(change, OperatorChange::Patch(_)) {
        return Err(invalid("expires_in", "only a PATCH of a plan can expire"));
    }
    let creates = match change {
        _ if is_creation && is_created && !is_repeated => {
            return Err(UserOverridesError::PlanExists);
        }
        // A repetition writes nothing, so it must not succeed if its effect has ended.
        OperatorChange::CreatePlan(_) if is_repeated && !is_created => {
            return Err(invalid("name", OUTDATED_NAME));
        }
        OperatorChange::DeletePlan(_)
            if is_repeated && record.settings != TimedSettings::default() =>
        {
            return Err(invalid("name", OUTDATED_NAME));
        }
        OperatorChange::CreatePlan(_) => true,
        OperatorChange::DeletePlan(_) if is_repeated => false,
        // Only a forced replacement gets past a damaged record, and so has to bring its plan back.
        OperatorChange::Replace(_) if record.last_version == 0 && record.is_trimmed() => {
            !overrides.file_has_plan(plan)
        }
        _ if !is_created && !overrides.file_has_plan(plan) => {
            return Err(UserOverridesError::UnknownPlan(plan.to_owned()));
        }
        OperatorChange::DeletePlan(_)
            if !is_created && record.settings == TimedSettings::default() =>
        {
            return Err(invalid(
                "",
                "only the runtime file has this plan; remove it there",
            ));
        }
        OperatorChange::Replace(_) => is_created,
        _ => false,
    };
    Ok(creates.then(|| Edit {
        keys: vec!["plan".to_owned()],
        value: plan.into(),
    }))
}

/// Drops the settings of a plan that no longer exists, such as those of later changes after the undo of its creation.
pub(super) fn complete_entry(
    overrides: &Overrides,
    key: &TenantId,
    entry: &mut Entry,
) -> Result<(), UserOverridesError> {
    let Some(plan) = key.plan_name() else {
        return Ok(());
    };
    if entry.layer != ChangedLayer::Operator {
        return Err(invalid("layer", "a plan has only the layer operator"));
    }
    if !entry.settings.creates_plan() && !overrides.file_has_plan(plan) {
        entry.settings = TimedSettings::default();
    }
    Ok(())
}
