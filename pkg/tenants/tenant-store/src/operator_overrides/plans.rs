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

impl OperatorOverrides {
    /// Lists the plans of the runtime file and of the API, as this node knows them.
    pub fn plans(&self) -> PlansResponse {
        self.overrides
            .plan_summaries(&self.follower().layer.later_documents())
    }

    /// Applies the changes by other nodes on which a change depends: for a plan those of all tenants, and for a tenant
    /// that of the plan which it gets.
    pub(super) async fn catch_up(
        &self,
        key: &TenantId,
        selected: Option<&str>,
    ) -> Result<(), UserOverridesError> {
        let follower = self.follower();
        if key.plan_name().is_some() {
            follower.poll().await?;
        } else if let Some(plan) = selected.and_then(|it| self.removable_plan(it)) {
            let stored = follower.get(&plan).await?;
            if stored.is_some_and(|it| Some(it.version) != follower.version(&plan)) {
                follower.refresh(plan).await;
            }
        }
        Ok(())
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
        }
        Ok(())
    }

    /// Rejects valid settings of a plan that remove it from tenants or harm one, now or after an expiry. Returns the
    /// warnings about single tenants. The key of a tenant passes.
    pub(super) fn check_plan(
        &self,
        key: &TenantId,
        before: &TimedSettings,
        after: &TimedSettings,
        is_deletion: bool,
    ) -> Result<Vec<String>, UserOverridesError> {
        let Some(plan) = key.plan_name() else {
            return Ok(Vec::new());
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
                self.follower().poll().await?;
                if let Err(in_use) = self.reject_used_plan(name) {
                    self.restore_plan(&plan).await?;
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
        OperatorChange::CreatePlan(_) => true,
        // Only a forced replacement gets past a damaged record, and so has to bring its plan back.
        OperatorChange::Replace(_) if record.last_version == 0 && record.is_trimmed() => {
            !overrides.file_has_plan(plan)
        }
        _ if !is_created && !is_repeated && !overrides.file_has_plan(plan) => {
            return Err(UserOverridesError::UnknownPlan(plan.to_owned()));
        }
        OperatorChange::DeletePlan(_)
            if !is_created && !is_repeated && record.settings == TimedSettings::default() =>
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
