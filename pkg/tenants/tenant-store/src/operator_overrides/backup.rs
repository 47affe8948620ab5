//! Exports and imports the record of a tenant. Its history has the tenant's own settings, too.

use std::collections::BTreeSet;

use api::accounts::TokenRole;
use api::backup::{BackupPart, ImportResponse};
use api::overrides::ChangedLayer;
use document_store::{PATCH_ATTEMPTS, PutError, StoreError, back_off};
use model::TenantId;
use overrides::{UserDocument, UserOverridesError};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::OperatorOverrides;
use super::proposal::validate;
use crate::attribution::{Action, Attribution};
use crate::error::invalid;
use crate::record::timed_settings::TimedSettings;
use crate::record::{self, Entry, Record};
use crate::record_store::Loaded;
use crate::tombstones::Tombstone;

/// The effect of a tenant's import.
#[derive(Debug, Default)]
pub struct ImportPlan {
    /// The deletion and the readmission that the caller has to apply before [`OperatorOverrides::import`].
    pub tombstone: Tombstone,
    /// The roles of the tokens in the record.
    pub roles: Vec<TokenRole>,
    /// The result of a dry run.
    pub response: ImportResponse,
    /// `None` if the stored record stays.
    record: Option<Record>,
    /// The operator's settings after the merge; `None` if they are invalid, so that the present ones stay.
    settings: Option<TimedSettings>,
    /// Whether other nodes must not wait for a poll, because they are about to accept the tenant.
    is_urgent: bool,
}

impl OperatorOverrides {
    /// Lists the tenants and plans that have anything in the store. Cancel-safe.
    ///
    /// # Errors
    ///
    /// If the store fails, or is not the right one.
    pub async fn stored_tenants(&self) -> Result<BTreeSet<TenantId>, StoreError> {
        let follower = self.follower();
        follower.store.check_shared()?;
        let mut listed = follower.store.list().await?;
        // An empty backup would replace a good one.
        if listed.is_empty() && !follower.layer.accounts.tenants().is_empty() {
            return Err(StoreError::Empty);
        }
        if let Some(own) = &self.own {
            listed.extend(own.follower().store.list().await?);
        }
        Ok(listed.into_iter().map(|(tenant, _)| tenant).collect())
    }

    /// Returns the content of a tenant's part. Cancel-safe.
    ///
    /// # Errors
    ///
    /// If the store fails, or the record is damaged.
    pub async fn export(&self, tenant: &TenantId) -> Result<String, UserOverridesError> {
        let record = self.records.load(tenant).await?.record;
        Ok(String::from_utf8_lossy(&record.into_bytes(0)).into_owned())
    }

    /// Returns whether a person has changed a tenant's record after a time. Cancel-safe.
    ///
    /// # Errors
    ///
    /// If the store fails, or the record is damaged.
    pub async fn is_changed_after(
        &self,
        tenant: &TenantId,
        time_ms: u64,
    ) -> Result<bool, StoreError> {
        let changed_ms = self.records.load(tenant).await?.record.changed_ms();
        Ok(changed_ms.is_some_and(|it| it.unsigned_abs() > time_ms))
    }

    /// Compares a tenant's part with its record and its tombstone `known`. The caller must be a job. Cancel-safe.
    ///
    /// # Errors
    ///
    /// If the part is invalid, or the store fails.
    pub async fn plan_import(
        &self,
        tenant: &TenantId,
        part: &BackupPart,
        known: Tombstone,
    ) -> Result<ImportPlan, UserOverridesError> {
        let (backup, saved) = read_part(part)?;
        let mut plan = ImportPlan::default();
        if tenant.plan_name().is_some() {
            if backup.account.is_some()
                || backup.version(ChangedLayer::Api) > 0
                || saved.last_ms() > 0
            {
                return Err(invalid("content", "is that of a tenant; export it again"));
            }
            Box::pin(self.catch_up_with_tenants(tenant)).await?;
        } else if backup.settings != TimedSettings::default() {
            let selected = Vec::from_iter(backup.settings.selected_plans());
            Box::pin(self.catch_up_with_plans(tenant, selected)).await?;
        }
        let mut warn = |text: &str| plan.response.warnings.push(text.to_owned());
        if known.last_ms() > saved.last_ms() {
            warn(
                "The tenant is left out, because it was deleted or allowed again after the backup. If it was deleted by mistake, use \"spanmillctl backup restore-tenant\".",
            );
            return Ok(plan);
        }
        let mut loaded = self.records.load(tenant).await?;
        if saved.last_ms() > known.last_ms() {
            let is_older = loaded
                .record
                .changed_ms()
                .map(|it| it.unsigned_abs() < saved.deleted_ms);
            if saved.is_deleted() && is_older == Some(false) {
                warn(
                    "The backup has this tenant as deleted. It stays, because it was changed here since; delete it yourself if it should not.",
                );
                return Ok(plan);
            }
            // Without an older record, the data of a readmitted id belongs to its present customer.
            if saved.deleted_ms > known.last_ms() && is_older.unwrap_or(saved.is_deleted()) {
                warn(
                    "The import deletes this tenant with all data that it has here, because the backup has its deletion.",
                );
                plan.tombstone.deleted_ms = saved.deleted_ms;
                loaded.record = Record::default();
            }
            plan.tombstone.allowed_ms = saved.allowed_ms;
            plan.response.is_changed = true;
        }
        if saved.is_deleted() {
            return Ok(plan);
        }
        self.plan_merge(tenant, &loaded, backup, plan)
    }

    /// Plans the restore of a tenant that was deleted after its part was exported. The caller has to allow the tenant
    /// again after [`Self::import`], and must be a job. `is_same_customer` is the operator's confirmation that no
    /// other customer has had the id since the export. Cancel-safe.
    ///
    /// # Errors
    ///
    /// If the part is invalid, the tenant was not deleted, its id may be another customer's, or the store fails.
    pub async fn plan_restore(
        &self,
        tenant: &TenantId,
        part: &BackupPart,
        known: Tombstone,
        is_same_customer: bool,
        author: &Attribution,
    ) -> Result<ImportPlan, UserOverridesError> {
        let (mut backup, saved) = read_part(part)?;
        if saved.is_deleted() {
            let why = "the backup has this tenant as deleted; use one from before the deletion";
            return Err(invalid("", why));
        }
        if known.deleted_ms <= saved.last_ms() {
            let why = "this tenant was not deleted after the backup; if it is missing, use \"spanmillctl backup import\"";
            return Err(invalid("", why));
        }
        let selected = Vec::from_iter(backup.settings.selected_plans());
        Box::pin(self.catch_up_with_plans(tenant, selected)).await?;
        let loaded = self.records.load(tenant).await?;
        let mut plan = ImportPlan {
            is_urgent: true,
            ..ImportPlan::default()
        };
        let mut warn = |text: &str| plan.response.warnings.push(text.to_owned());
        // The backup cannot know which tokens were revoked before the deletion.
        let account = backup.account.get_or_insert_default();
        account.tokens.clear();
        account.usage_since_ms.get_or_insert(saved.allowed_ms);
        let is_suspended = account.is_suspended;
        // A repeated restore recognizes its entry, even if the backup has no history.
        let id = xxh3_64_with_seed(part.content.as_bytes(), saved.allowed_ms);
        let id = format!("{id:016x}");
        if loaded.record.changed_ms().is_some() {
            let has_entry = loaded.record.entry(&id).is_some();
            let is_restored = match known.is_deleted() {
                // A restore was interrupted before it allowed the tenant. Any token is one that a deletion has left.
                true => has_entry && loaded.record.account.iter().all(|it| it.tokens.is_empty()),
                false => has_entry || loaded.record.shares_history_with(&backup),
            };
            if !is_restored || !loaded.record.covers(&backup) {
                let why = "this id has an account or settings, which may be those of another customer; to replace them, delete the tenant again first";
                return Err(invalid("", why));
            }
            if known.is_deleted() {
                plan.response.is_changed = true;
            } else {
                warn("The tenant is restored already. Its later changes stay.");
            }
            // The earlier restore may have left out the tenant's own settings.
            return self.plan_merge(tenant, &loaded, backup, plan);
        }
        // A customer that sends through a gateway, or with a credential from a file, needs no record.
        if known.allowed_ms > saved.allowed_ms && !is_same_customer {
            let why = "this id was allowed again after the backup, so another customer may have got it. If none has, as after your own \"tenant allow\", add --same-customer (in the API, same_customer=true)";
            return Err(invalid("", why));
        }
        if is_suspended {
            warn("The tenant is suspended, as in the backup. To accept its requests, resume it.");
        }
        let now_ms = self.records.now_ms();
        backup.expire(now_ms);
        backup.push(Entry {
            id,
            time_ms: now_ms,
            action: Action::Create,
            author: author.clone(),
            settings: backup.settings.clone(),
            ..Entry::default()
        });
        self.plan_merge(tenant, &loaded, backup, plan)
    }

    /// Completes a plan with the record of a backup, and validates the settings that result.
    fn plan_merge(
        &self,
        tenant: &TenantId,
        loaded: &Loaded,
        mut backup: Record,
        mut plan: ImportPlan,
    ) -> Result<ImportPlan, UserOverridesError> {
        let mut warn = |text: &str| plan.response.warnings.push(text.to_owned());
        if self.own.is_none() {
            if !backup.current(ChangedLayer::Api).permanent.is_empty() {
                warn(
                    "The tenant's own settings are left out. Set overrides.user_configurable_overrides.enabled, and repeat this command.",
                );
            }
            backup.remove_own_settings();
        } else if backup.has_undated_own_settings() && loaded.record.version(ChangedLayer::Api) > 0
        {
            // They have the time of the export, and would replace settings that are newer.
            backup.remove_own_settings();
        }
        backup.expire(self.records.now_ms());
        let merged = loaded.record.merged_with(&backup, &Attribution::default());
        if merged == loaded.record {
            return Ok(plan);
        }
        self.check_tenant_limit(loaded)?;
        if loaded.record.diverges_from(&backup) {
            warn(
                "The tenant has other changes here than in the backup. The later settings apply; check them.",
            );
        }
        // Settings can become invalid while they are stored. That must not keep the tenant's tokens from being restored.
        plan.settings = Some(merged.settings.clone());
        for layer in [ChangedLayer::Operator, ChangedLayer::Api] {
            let present = loaded.record.current(layer);
            let entry = Entry {
                layer,
                settings: merged.current(layer),
                ..Entry::default()
            };
            let check = || {
                validate(&self.overrides, tenant, entry.clone(), present.clone())?;
                self.check_plan(tenant, &present, &entry.settings, false)
            };
            if entry.settings != present
                && let Err(error) = check()
            {
                scheduler::checkpoint()?;
                if matches!(&error, UserOverridesError::Invalid(it) if it.iter().any(|it| it.path == "plan"))
                {
                    let plans = self.overrides.plans();
                    let missing = entry.settings.selected_plans().map(str::to_owned);
                    plan.response
                        .missing_plans
                        .extend(missing.filter(|it| !plans.contains(it)));
                }
                if let UserOverridesError::PlanInUse(tenants) = error {
                    plan.response.warnings.push(format!(
                        "The backup has this plan as deleted. It stays, because it is in use by {tenants}."
                    ));
                } else {
                    plan.response.invalid_settings.push(error.to_string());
                }
                match layer {
                    ChangedLayer::Operator => plan.settings = None,
                    ChangedLayer::Api => backup.remove_own_settings(),
                }
            }
        }
        let tokens = backup.account.iter().flat_map(|account| &account.tokens);
        plan.roles = tokens.flat_map(|token| token.roles.clone()).collect();
        plan.response.is_changed |=
            loaded.record.merged_with(&backup, &Attribution::default()) != loaded.record;
        plan.record = Some(backup);
        Ok(plan)
    }

    /// Merges the record of a plan into the stored one. If canceled, a repeated import completes it.
    ///
    /// # Errors
    ///
    /// If the store fails.
    pub async fn import(
        &self,
        tenant: &TenantId,
        plan: &ImportPlan,
        author: &Attribution,
    ) -> Result<(), UserOverridesError> {
        let Some(backup) = &plan.record else {
            return Ok(());
        };
        let _write_lock = self.write_locks.lock(tenant).await?;
        for attempt in 0..PATCH_ATTEMPTS {
            back_off(attempt).await;
            let loaded = self.records.load(tenant).await?;
            let mut record = loaded.record.merged_with(backup, author);
            match &plan.settings {
                _ if record.settings == loaded.record.settings => {}
                Some(checked) if *checked == record.settings => {}
                // A concurrent change has led to settings that the plan has not checked.
                Some(_) => {
                    return Err(UserOverridesError::Contended {
                        attempts: attempt + 1,
                    });
                }
                // The history keeps the invalid settings, so that a rollback can restore them when they fit.
                None => record.push(Entry {
                    time_ms: record.changed_ms().unwrap_or_default(),
                    author: author.clone(),
                    settings: loaded.record.settings.clone(),
                    ..Entry::default()
                }),
            }
            // Own settings come first. Otherwise a reader would record their absence as a later change.
            match Box::pin(self.import_own(tenant, &loaded, &record)).await {
                Ok(()) => {}
                Err(PutError::Changed) => continue,
                Err(PutError::Store(error)) => return Err(error.into()),
            }
            let is_unchanged = record == loaded.record;
            let merged = Loaded {
                record,
                is_urgent: plan.is_urgent,
                ..loaded
            };
            if is_unchanged || self.commit(tenant, merged).await? {
                return Ok(());
            }
        }
        Err(UserOverridesError::Contended {
            attempts: PATCH_ATTEMPTS,
        })
    }

    async fn import_own(
        &self,
        tenant: &TenantId,
        loaded: &Loaded,
        merged: &Record,
    ) -> Result<(), PutError> {
        let settings = merged.current(ChangedLayer::Api);
        let Some(own) = self
            .own
            .as_ref()
            .filter(|_| settings != loaded.record.current(ChangedLayer::Api))
        else {
            return Ok(());
        };
        let before = own.follower().get(tenant).await?;
        if before
            .as_ref()
            .is_some_and(|it| it.version.to_string() != loaded.own_version)
        {
            return Err(PutError::Changed);
        }
        let document = Some(settings.permanent)
            .filter(|it| !it.is_empty())
            .map(UserDocument::unchecked);
        let bytes = UserDocument::to_stored(document.as_ref(), rand::random());
        own.follower().publish(tenant, before.as_ref(), bytes).await
    }
}

/// Returns the record and the tombstone in a tenant's part.
pub(super) fn read_part(part: &BackupPart) -> Result<(Record, Tombstone), UserOverridesError> {
    let backup: Record = record::parse(part.content.as_bytes())
        .map_err(|problems| invalid("content", problems.summary()))?;
    // Later changes are checked against the last entry, so that must not differ from what is checked here.
    if backup.settings != backup.current(ChangedLayer::Operator) {
        return Err(invalid(
            "content",
            "the settings are not those of the history; export it again",
        ));
    }
    let saved = Tombstone {
        deleted_ms: part.deleted_ms,
        allowed_ms: part.allowed_ms,
    };
    Ok((backup, saved))
}
