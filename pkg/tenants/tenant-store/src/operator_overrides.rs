//! Settings that the operator changes through the API, with history and expiry.
//!
//! Each tenant and each [plan](plans) has one record in the store of `user_configurable`. A change reads it, adds a version, and
//! writes it on the condition that no other writer was faster.

mod account;
mod audit_line;
mod backup;
mod backup_losses;
mod desired_settings;
mod in_force;
mod list_edits;
mod own_tokens;
mod plans;
mod proposal;
mod recent_changes;

use std::collections::BTreeMap;
use std::sync::Arc;

use api::overrides::{
    ChangeRequest, ChangeResponse, ChangedLayer, ExpiringSetting, HistoryResponse,
    OverridesResponse, RollbackRequest, UndoRequest, change_name,
};
use document_store::config::UserConfigurableConfig;
use document_store::{IfMatch, PATCH_ATTEMPTS, PutError, StoreError, back_off};
use lifecycle::TaskGroup;
use model::TenantId;
use overrides::{Overrides, UserOverridesError};
use serde_json::Value;
use tenant_config::TenantConfig;
use tokio::sync::oneshot;

use self::audit_line::AuditLine;
use self::proposal::Proposal;
use crate::accounts::last_use::LastUseStore;
use crate::attribution::Attribution;
use crate::dependencies::StoredLayersDependencies;
use crate::error::invalid;
use crate::follower::Follower;
use crate::record::{self, Entry, Record, named_change, rfc3339};
use crate::record_store::applied_layer::AppliedLayer;
use crate::record_store::{Loaded, RecordStore};
use crate::user_configurable::{Change, Changed, UserOverrides};
use crate::write_locks::WriteLocks;

pub use self::backup::ImportPlan;
pub use self::backup_losses::Losses;
pub use self::desired_settings::Reconciliation;
pub use self::proposal::ProposedLayer;
pub use self::recent_changes::SYMPTOMS_MARK;

/// The settings that the operator changes. Clones share them and are cheap.
#[derive(Clone, Debug)]
pub struct OperatorOverrides {
    records: RecordStore,
    own: Option<UserOverrides>,
    overrides: Overrides,
    /// 0 means no limit.
    max_tenants: usize,
    tasks: TaskGroup,
    write_locks: Arc<WriteLocks>,
    last_use: Arc<LastUseStore>,
    /// The nodes that the changes through this clone have to respect.
    nodes_without_plans: Vec<String>,
}

/// A request of the operator.
#[derive(Clone, Debug)]
pub enum OperatorChange {
    /// Sets and removes some settings.
    Patch(ChangeRequest),
    /// Replaces all settings.
    Replace(ChangeRequest),
    /// Goes back to an earlier version.
    Rollback(RollbackRequest),
    /// Takes a named change back, and keeps later ones.
    Undo(UndoRequest),
    /// Creates a plan with these settings.
    CreatePlan(ChangeRequest),
    /// Deletes a plan. The request has no settings.
    DeletePlan(ChangeRequest),
}

/// A valid change that was not made.
#[derive(Clone, Debug)]
pub struct DryRun {
    /// The difference, without a preview.
    pub response: ChangeResponse,
    /// The layer after the change.
    pub layer: ProposedLayer,
    /// The settings that would be in force.
    pub config: Arc<TenantConfig>,
}

impl OperatorOverrides {
    pub(crate) fn new(
        config: &UserConfigurableConfig,
        records: RecordStore,
        own: Option<UserOverrides>,
        dependencies: StoredLayersDependencies<'_>,
    ) -> Self {
        Self {
            last_use: Arc::new(LastUseStore::new(
                &records.follower.store,
                dependencies.clock.clone(),
            )),
            records,
            own,
            overrides: dependencies.overrides.clone(),
            max_tenants: config.api.max_tenants,
            tasks: dependencies.tasks.clone(),
            write_locks: Arc::default(),
            nodes_without_plans: Vec::new(),
        }
    }

    pub(crate) fn follower(&self) -> &Arc<Follower<AppliedLayer>> {
        &self.records.follower
    }

    /// Reads the operator's settings for a tenant, and the tenant's history. Cancel-safe.
    ///
    /// # Errors
    ///
    /// If the store fails.
    pub async fn read(
        &self,
        tenant: &TenantId,
    ) -> Result<(OverridesResponse, HistoryResponse), UserOverridesError> {
        let record = self.records.load(tenant).await?.record;
        let current = describe(tenant, &record);
        Ok((
            current,
            HistoryResponse {
                tenant: tenant.to_string(),
                entries: record.into_history()?,
            },
        ))
    }

    /// Validates a change without making it. The caller must be a job. Cancel-safe.
    ///
    /// # Errors
    ///
    /// As [`Self::change`].
    pub async fn dry_run(
        &self,
        tenant: &TenantId,
        change: &OperatorChange,
        if_match: Option<&IfMatch>,
    ) -> Result<DryRun, UserOverridesError> {
        Box::pin(self.catch_up_with_tenants(tenant)).await?;
        let loaded = self.load(tenant, change, if_match).await?;
        let proposal = self.propose(tenant, &loaded, change, if_match)?;
        let (layer, mut response) = (
            ProposedLayer::of(tenant, &proposal.entry),
            proposal.response,
        );
        let mut config = self.overrides.for_tenant(tenant);
        if proposal.is_needed {
            let state = layer.state(&self.overrides, tenant)?;
            response.in_force = in_force::difference(
                &self.overrides,
                &state,
                tenant,
                response.layer,
                &response.changes,
            )?;
            // For a plan, this key only marks its creation.
            response
                .in_force
                .retain(|it| tenant.plan_name().is_none() || it.path != "plan");
            config = Arc::clone(state.for_tenant(tenant));
        }
        Ok(DryRun {
            response,
            layer,
            config,
        })
    }

    /// Stores a change, logs it, and applies it in this process. Without `if_match`, it is made on top of concurrent
    /// changes.
    ///
    /// The caller must be a job. Cancel-safe: a write completes in a task of its own.
    ///
    /// # Errors
    ///
    /// [`UserOverridesError`]. If the store fails, the change may be stored anyway; the history then has it.
    pub async fn change(
        &self,
        tenant: &TenantId,
        change: &OperatorChange,
        if_match: Option<&IfMatch>,
        author: Attribution,
    ) -> Result<ChangeResponse, UserOverridesError> {
        if if_match.is_none() && matches!(change, OperatorChange::Replace(_)) {
            return Err(UserOverridesError::VersionRequired);
        }
        let _write_lock = self.write_locks.lock(tenant).await?;
        // In the wrong store, the change may seem to need no write.
        self.follower().store.check_shared()?;
        Box::pin(self.catch_up_with_tenants(tenant)).await?;
        // All attempts share the id, so that a later one recognizes the write of an earlier one.
        let id = change.entry_id(rand::random())?;
        let mut attempted = ChangeResponse::default();
        let mut unsettled: Option<AuditLine> = None;
        for attempt in 0..PATCH_ATTEMPTS {
            back_off(attempt).await;
            let mut loaded = self.load(tenant, change, if_match).await?;
            let is_stored = loaded.record.entry(&id).is_some();
            if let Some(line) = unsettled.take() {
                line.settle(is_stored);
            }
            // The store's response to the last attempt was lost, and another change has followed it.
            if is_stored {
                return Ok(attempted);
            }
            let Proposal {
                entry,
                response,
                is_needed,
            } = self.propose(tenant, &loaded, change, if_match)?;
            if !is_needed {
                return Ok(response);
            }
            let entry = Entry {
                id: id.clone(),
                author: author.clone(),
                ..entry
            };
            if entry.layer == ChangedLayer::Api {
                let version = self.replace_own(tenant, loaded, entry, &response).await?;
                return Ok(ChangeResponse {
                    stored: true,
                    version,
                    ..response
                });
            }
            loaded.record.push(entry);
            attempted = ChangeResponse {
                stored: true,
                version: loaded.record.last_version,
                ..response
            };
            let line = AuditLine::of_overrides(tenant, &author, &attempted, attempted.version);
            let committed = self.commit(tenant, loaded).await;
            if matches!(
                committed,
                Err(UserOverridesError::PlanInUse(_) | UserOverridesError::UncheckedRemoval(_))
            ) || *committed.as_ref().unwrap_or(&false)
            {
                line.settle(true);
                return committed.map(|_| attempted);
            }
            committed?;
            unsettled = Some(line);
        }
        Err(UserOverridesError::Contended {
            attempts: PATCH_ATTEMPTS,
        })
    }

    /// Deletes the operator's settings for a tenant, and the tenant's account and history. Cancel-safe.
    ///
    /// # Errors
    ///
    /// If the store fails.
    pub async fn delete_tenant(&self, tenant: &TenantId) -> Result<(), UserOverridesError> {
        self.follower().store.check_shared()?;
        for attempt in 0..PATCH_ATTEMPTS {
            back_off(attempt).await;
            // Stores delete without a condition, so an empty record takes the place of the old one.
            let empty = self.records.load_empty(tenant).await?;
            if empty.stored.is_none() || self.commit(tenant, empty).await? {
                return Ok(());
            }
        }
        Err(UserOverridesError::Contended {
            attempts: PATCH_ATTEMPTS,
        })
    }

    /// Reads the record for a change, and applies the latest versions of the plans that it is checked with.
    async fn load(
        &self,
        tenant: &TenantId,
        change: &OperatorChange,
        if_match: Option<&IfMatch>,
    ) -> Result<Loaded, UserOverridesError> {
        let loaded = match self.records.load(tenant).await {
            Err(StoreError::Record(_)) if change.is_forced(if_match) => {
                let mut empty = self.records.load_empty(tenant).await?;
                if empty
                    .stored
                    .as_ref()
                    .is_some_and(|it| record::is_later(&it.bytes))
                {
                    return Err(UserOverridesError::LaterRecord);
                }
                // A change of settings must neither resume a tenant nor end its tokens.
                empty.record.account = self.follower().layer.accounts.get(tenant);
                empty.record.mark_history_lost(self.records.now_ms());
                empty
            }
            loaded => loaded?,
        };
        if let Some(plans) = plans::involved(&loaded.record, change) {
            Box::pin(self.catch_up_with_plans(tenant, plans)).await?;
        }
        Ok(loaded)
    }

    fn check_tenant_limit(&self, loaded: &Loaded) -> Result<(), UserOverridesError> {
        let limit = self.max_tenants;
        if loaded.stored.is_none() && limit > 0 && self.follower().tenants() >= limit {
            return Err(UserOverridesError::TooManyTenants { limit });
        }
        Ok(())
    }

    fn propose(
        &self,
        tenant: &TenantId,
        loaded: &Loaded,
        change: &OperatorChange,
        if_match: Option<&IfMatch>,
    ) -> Result<Proposal, UserOverridesError> {
        // An undo creates no record.
        if !matches!(change, OperatorChange::Undo(_)) {
            self.check_tenant_limit(loaded)?;
        }
        let mut proposal = Proposal::new(
            &self.overrides,
            tenant,
            &loaded.record,
            change,
            self.records.now_ms(),
        )?;
        let version = proposal.response.version;
        let holds = match if_match {
            None | Some(IfMatch::Any) => true,
            Some(IfMatch::New) => version == 0,
            Some(IfMatch::Versions(versions)) => versions.contains(&version.to_string()),
        };
        if !holds {
            return Err(UserOverridesError::VersionMismatch);
        }
        proposal.is_needed |= change.is_forced(if_match);
        if tenant.plan_name().is_some() {
            self.complete_plan_proposal(tenant, &loaded.record, change, &mut proposal)?;
        } else {
            self.check_selection(&loaded.record.settings, &proposal.entry.settings)?;
        }
        Ok(proposal)
    }

    /// Writes a record. Returns false if another writer was faster.
    async fn commit(&self, tenant: &TenantId, loaded: Loaded) -> Result<bool, UserOverridesError> {
        let (sender, response) = oneshot::channel();
        let (this, tenant) = (self.clone(), tenant.clone());
        self.tasks.spawn("operator-change", async move {
            let at_risk = this.plans_at_risk(&tenant, &loaded);
            let committed = match this.records.publish(&tenant, loaded).await {
                Ok(()) => Box::pin(this.keep_used_plans(&tenant, at_risk))
                    .await
                    .map(|()| true),
                Err(PutError::Changed) => Ok(false),
                Err(PutError::Store(error)) => Err(error.into()),
            };
            // The receiver is gone if the client disconnected.
            let _ = sender.send(committed);
        });
        response.await.map_err(|_| UserOverridesError::Stopping)?
    }

    /// Replaces the tenant's own settings by those of an entry, and returns the new version.
    async fn replace_own(
        &self,
        tenant: &TenantId,
        loaded: Loaded,
        entry: Entry,
        response: &ChangeResponse,
    ) -> Result<u64, UserOverridesError> {
        let disabled = "tenants' own settings do not apply: overrides.user_configurable_overrides.enabled is false";
        let own = self
            .own
            .as_ref()
            .ok_or_else(|| invalid("layer", disabled))?;
        let change = Change::Replace(Value::from(entry.settings.permanent).to_string().into());
        let if_match = if loaded.has_own {
            IfMatch::Versions(vec![loaded.own_version])
        } else {
            IfMatch::New
        };
        let author = Attribution {
            action: entry.action,
            ..entry.author
        };
        let next_version = loaded.record.last_version.saturating_add(1);
        let on_written = {
            let (tenant, author, response) = (tenant.clone(), author.clone(), response.clone());
            move |changed: Option<&Changed>| {
                let version = changed.and_then(|it| it.history_version);
                let version = version.unwrap_or(next_version);
                let line = AuditLine::of_overrides(&tenant, &author, &response, version);
                if changed.is_some() {
                    line.settle(true);
                }
            }
        };
        let changed = own.change(
            tenant,
            change,
            Some(if_match),
            true,
            Some(author),
            on_written,
        );
        Ok(Box::pin(changed)
            .await?
            .history_version
            .unwrap_or(next_version))
    }
}

impl OperatorChange {
    /// Returns the reason that the request gives.
    pub fn comment(&self) -> &str {
        match self {
            Self::Patch(request)
            | Self::Replace(request)
            | Self::CreatePlan(request)
            | Self::DeletePlan(request) => &request.comment,
            Self::Rollback(request) => &request.comment,
            Self::Undo(request) => &request.comment,
        }
    }

    /// Returns the name of the change that the request makes or undoes.
    fn name(&self) -> Result<Option<String>, UserOverridesError> {
        let name = match self {
            Self::Patch(request)
            | Self::Replace(request)
            | Self::CreatePlan(request)
            | Self::DeletePlan(request) => request.name.as_deref(),
            Self::Rollback(_) => None,
            Self::Undo(request) => Some(request.name.as_str()),
        };
        name.map(change_name)
            .transpose()
            .map_err(|rule| invalid("name", rule))
    }

    fn entry_id(&self, random: u64) -> Result<String, UserOverridesError> {
        let id = format!("{random:016x}");
        Ok(match (self.name()?, self) {
            (None, _) => id,
            (Some(name), Self::Undo(_)) => named_change::labelled(&id, named_change::UNDO, &name),
            (Some(name), _) => named_change::labelled(&id, named_change::CHANGE, &name),
        })
    }

    /// Returns whether the change replaces any record, even a damaged one.
    fn is_forced(&self, if_match: Option<&IfMatch>) -> bool {
        matches!((self, if_match), (Self::Replace(_), Some(IfMatch::Any)))
    }
}

fn describe(tenant: &TenantId, record: &Record) -> OverridesResponse {
    let mut expiring = BTreeMap::new();
    for change in &record.settings.temporary {
        expiring.extend(
            change
                .edits
                .iter()
                .map(|edit| (edit.keys.join("."), rfc3339(change.expires_ms))),
        );
    }
    let mut settings = record.settings.merged();
    if tenant.plan_name().is_some() {
        settings.shift_remove("plan");
    }
    OverridesResponse {
        tenant: tenant.to_string(),
        version: record.version(ChangedLayer::Operator),
        settings,
        expiring: expiring
            .into_iter()
            .map(|(path, expires_at)| ExpiringSetting { path, expires_at })
            .collect(),
    }
}

#[cfg(test)]
mod tests;
