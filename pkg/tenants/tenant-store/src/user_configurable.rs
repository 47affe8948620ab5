//! Settings that tenants change themselves through the API.
//!
//! They are kept in a store that several processes share. Changes are written with optimistic
//! locking: a write succeeds only if the stored version is still the one that it is based on. Every
//! process follows the store and applies changes.

mod checks;

use std::error::Error;
use std::ops::ControlFlow;
use std::sync::Arc;

use document_store::config::UserConfigurableConfig;
use document_store::{IfMatch, PATCH_ATTEMPTS, PutError, Store, Stored, Version};
use lifecycle::TaskGroup;
use model::TenantId;
use overrides::key_paths::keys;
use overrides::user_document::allow_list;
use overrides::{
    ChangedSetting, ExplainedSetting, Layer, LayerName, Overrides, SettingWarning, UserDocument,
    UserOverridesError,
};
use serde_json::Value;
use settings::Problems;
use tokio::sync::oneshot;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use crate::accounts::applied_accounts::Accounts;
use crate::attribution::Attribution;
use crate::dependencies::StoredLayersDependencies;
use crate::follower::local_copy::{LocalCopy, SAVE_INTERVAL};
use crate::follower::{Follower, StoredLayer};
use crate::record_store::RecordStore;
use crate::write_locks::WriteLocks;

/// The released name of this module in logs and their filters.
const LOG_TARGET: &str = "spanmill_overrides::user_configurable";

/// The name of the local copy in the data directory.
pub(crate) const COPY_FILE: &str = "own-overrides.json";

/// The settings that tenants change themselves. Clones share them and are cheap.
#[derive(Clone, Debug)]
pub struct UserOverrides(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    follower: Arc<Follower<OwnLayer>>,
    /// `None` if changes have no history.
    history: Option<RecordStore>,
    overrides: Overrides,
    rejects_conflicts: bool,
    /// 0 means no limit.
    max_tenants: usize,
    tasks: TaskGroup,
    write_locks: WriteLocks,
}

/// The layer of tenants' own settings.
#[derive(Debug)]
pub(crate) struct OwnLayer {
    overrides: Overrides,
    /// `None` if the operator's API is off.
    accounts: Option<Arc<Accounts>>,
}

/// A change of a tenant's settings.
#[derive(Clone, Debug)]
pub enum Change {
    /// Replaces all settings. The body is JSON.
    Replace(bytes::Bytes),
    /// Applies a JSON merge patch (<https://www.rfc-editor.org/rfc/rfc7386>).
    Patch(bytes::Bytes),
    /// Deletes all settings.
    Delete,
}

/// The settings of a tenant and their version.
#[derive(Clone, Debug)]
pub struct StoredOverrides {
    /// The settings.
    pub document: UserDocument,
    /// Their version.
    pub version: Version,
}

/// The result of a change.
#[derive(Clone, Debug)]
pub struct Changed {
    /// The new settings; `None` after a deletion.
    pub now: Option<StoredOverrides>,
    /// The previous version; `None` if there were no settings.
    pub before: Option<Version>,
    /// The number of its entry in the history, if that is known.
    pub history_version: Option<u64>,
    /// The settings that changed.
    pub changes: Vec<ChangedSetting>,
}

/// A valid change that is not stored yet.
struct ValidChange {
    /// The stored object that it is based on.
    before: Option<Stored>,
    old_version: Option<Version>,
    new: Option<UserDocument>,
    changes: Vec<ChangedSetting>,
}

impl UserOverrides {
    /// Reads all stored settings, applies them, and polls for changes every `poll_interval` until
    /// shutdown. If the store does not respond, the start is delayed by some seconds and logs a
    /// warning; the local copy applies until it responds.
    ///
    /// If canceled, nothing is left running.
    pub(crate) async fn start(
        config: &UserConfigurableConfig,
        store: Store,
        history: Option<RecordStore>,
        dependencies: StoredLayersDependencies<'_>,
    ) -> Self {
        let StoredLayersDependencies {
            overrides,
            metrics,
            tasks,
            shutdown,
            storage,
            clock,
        } = dependencies;
        let follower = Follower::new(
            OwnLayer {
                overrides: overrides.clone(),
                accounts: history
                    .as_ref()
                    .map(|it| Arc::clone(&it.follower.layer.accounts)),
            },
            store,
            metrics.clone(),
            LocalCopy::new(storage.join(COPY_FILE), clock.clone()),
        );
        let restoring = Arc::clone(&follower);
        // This fails only after a panic, which is logged.
        let _ = spawn_blocking(move || restoring.restore()).await;
        if let Err(error) = follower.poll_at_start().await {
            tracing::warn!(
                target: LOG_TARGET,
                error = &error as &dyn Error,
                "cannot read the settings of tenants from the store; this node's copy applies until it responds"
            );
        }
        let (polling, interval, shutdown) = (
            Arc::clone(&follower),
            config.poll_interval,
            shutdown.clone(),
        );
        tasks.spawn("overrides-poll", async move {
            let save_until_shutdown = async {
                let mut is_running = true;
                while is_running {
                    is_running = timeout(SAVE_INTERVAL, shutdown.requested()).await.is_err();
                    let saving = Arc::clone(&polling);
                    // No start depends on this copy, so an empty one needs no file.
                    let _ = spawn_blocking(move || saving.save_unless_empty()).await;
                }
            };
            tokio::select! {
                () = polling.run(interval) => {}
                () = save_until_shutdown => {}
            }
        });
        Self(Arc::new(Inner {
            follower,
            history,
            overrides: overrides.clone(),
            rejects_conflicts: config.api.check_for_conflicting_runtime_overrides,
            max_tenants: config.api.max_tenants,
            tasks: tasks.clone(),
            write_locks: WriteLocks::default(),
        }))
    }

    pub(crate) fn follower(&self) -> &Arc<Follower<OwnLayer>> {
        &self.0.follower
    }

    /// Reads a tenant's own settings from the store. Cancel-safe.
    ///
    /// # Errors
    ///
    /// [`UserOverridesError::NotFound`] if there are none, or an error of the store.
    pub async fn stored(&self, tenant: &TenantId) -> Result<StoredOverrides, UserOverridesError> {
        let stored = self.0.follower.get(tenant).await?;
        let stored = stored.ok_or(UserOverridesError::NotFound)?;
        Ok(StoredOverrides {
            document: read(&stored)?.ok_or(UserOverridesError::NotFound)?,
            version: stored.version,
        })
    }

    /// Returns the settings in force that tenants may change, in the overrides layout, and the
    /// version of the tenant's own settings, if there are any.
    ///
    /// # Errors
    ///
    /// If a value cannot be serialized.
    pub fn merged(&self, tenant: &TenantId) -> Result<(Value, Option<Version>), Problems> {
        let document = self.0.overrides.document(Some(tenant))?;
        let version = self.0.follower.version(tenant);
        Ok((allow_list::allowed_part(&document), version))
    }

    /// Returns the same settings as [`UserOverrides::merged`], each with the layer that it comes
    /// from. Locations in the operator's files are left out.
    ///
    /// # Errors
    ///
    /// If a value cannot be serialized.
    pub fn explained(
        &self,
        tenant: &TenantId,
    ) -> Result<(Vec<ExplainedSetting>, Option<Version>), Problems> {
        let mut settings = self.0.overrides.explain(tenant)?;
        settings.retain(|setting| allow_list::is_allowed(&keys(&setting.path)));
        for setting in &mut settings {
            setting.place = None;
        }
        Ok((settings, self.0.follower.version(tenant)))
    }

    /// Returns the warnings about a tenant's own settings in force.
    pub fn warnings(&self, tenant: &TenantId) -> Vec<SettingWarning> {
        let mut warnings = self.0.overrides.warnings(Some(tenant));
        warnings.retain(|warning| warning.layer == LayerName::Api);
        warnings
    }

    /// Changes a tenant's own settings, stores them, and applies them in this process. Replacing
    /// and deleting require the stored version in `if_match`.
    ///
    /// `on_written` is called after the write, even if the caller no longer waits. It gets `None` if the store
    /// failed, and may have the change. Without an `author`, the history gets no entry.
    ///
    /// Validation runs on this thread, so the caller must be a job unless it deletes. Cancel-safe: a change is either
    /// not made at all, or completes in a task of its own.
    ///
    /// # Errors
    ///
    /// [`UserOverridesError`]. If the store fails, the change may be stored anyway; it then applies
    /// after the next poll.
    pub async fn change(
        &self,
        tenant: &TenantId,
        change: Change,
        if_match: Option<IfMatch>,
        with_conflicts: bool,
        author: Option<Attribution>,
        mut on_written: impl FnOnce(Option<&Changed>) + Send + 'static,
    ) -> Result<Changed, UserOverridesError> {
        if if_match.is_none() && !matches!(change, Change::Patch(_)) {
            return Err(UserOverridesError::VersionRequired);
        }
        let write_lock = Arc::new(self.0.write_locks.lock(tenant).await?);
        for _ in 0..PATCH_ATTEMPTS {
            let valid = self
                .validate(tenant, &change, if_match.as_ref(), with_conflicts)
                .await?;
            scheduler::checkpoint()?;
            let (sender, response) = oneshot::channel();
            let (overrides, tenant, write_lock) =
                (self.clone(), tenant.clone(), Arc::clone(&write_lock));
            let author = author.clone();
            self.0.tasks.spawn("overrides-change", async move {
                // The task holds the lock too, because the write continues if the caller is canceled.
                let _write_lock = write_lock;
                let outcome = match overrides.commit(&tenant, valid, author).await {
                    Ok(changed) => {
                        on_written(Some(&changed));
                        ControlFlow::Break(Ok(changed))
                    }
                    Err(PutError::Store(error)) => {
                        on_written(None);
                        ControlFlow::Break(Err(error))
                    }
                    Err(PutError::Changed) => ControlFlow::Continue(on_written),
                };
                // The receiver is gone if the client disconnected.
                let _ = sender.send(outcome);
            });
            match response.await.map_err(|_| UserOverridesError::Stopping)? {
                ControlFlow::Break(outcome) => return Ok(outcome?),
                ControlFlow::Continue(_) if if_match.is_some() => {
                    return Err(UserOverridesError::VersionMismatch);
                }
                ControlFlow::Continue(unused) => on_written = unused,
            }
        }
        Err(UserOverridesError::Contended {
            attempts: PATCH_ATTEMPTS,
        })
    }

    /// Returns the settings after a change and their difference, without making it. The caller must be a job. Cancel-safe.
    ///
    /// # Errors
    ///
    /// As [`Self::change`].
    pub async fn check(
        &self,
        tenant: &TenantId,
        change: &Change,
        if_match: Option<&IfMatch>,
        with_conflicts: bool,
    ) -> Result<(UserDocument, Vec<ChangedSetting>), UserOverridesError> {
        let valid = self.validate(tenant, change, if_match, with_conflicts);
        let ValidChange { new, changes, .. } = valid.await?;
        Ok((new.unwrap_or_else(UserDocument::empty), changes))
    }

    /// Checks a change against the stored settings.
    async fn validate(
        &self,
        tenant: &TenantId,
        change: &Change,
        if_match: Option<&IfMatch>,
        with_conflicts: bool,
    ) -> Result<ValidChange, UserOverridesError> {
        let before = self.0.follower.get(tenant).await?;
        let old = match (before.as_ref().map(read), change) {
            (None, _) => None,
            (Some(Ok(old)), _) => old,
            (Some(Err(broken)), Change::Patch(_)) => return Err(broken),
            // An invalid document can be replaced or deleted, so it counts as existing.
            (Some(Err(_)), _) => Some(UserDocument::empty()),
        };
        let old_version = before.as_ref().filter(|_| old.is_some());
        let old_version = old_version.map(|stored| stored.version.clone());
        if if_match.is_some_and(|if_match| !if_match.holds_for(old_version.as_ref())) {
            self.0.follower.metrics.conflicts.inc();
            return Err(UserOverridesError::VersionMismatch);
        }
        if before.is_none() {
            self.check_tenant_limit()?;
        }
        let empty = UserDocument::empty();
        let new = match change {
            Change::Replace(body) => Some(empty.patched(body)?),
            Change::Patch(body) => Some(old.as_ref().unwrap_or(&empty).patched(body)?),
            Change::Delete if old.is_none() => return Err(UserOverridesError::NotFound),
            Change::Delete => None,
        };
        let document = new.as_ref();
        if let Some(document) = document {
            self.check_forwarders(document)?;
            self.check_labels(tenant, document)?;
        }
        let changes = UserDocument::changes(old.as_ref(), document);
        if self.0.rejects_conflicts && !with_conflicts {
            self.check_conflicts(tenant, &changes)?;
        }
        Ok(ValidChange {
            before,
            old_version,
            new,
            changes,
        })
    }

    /// Stores a change with its entry in the history, and applies it. Not cancel-safe.
    async fn commit(
        &self,
        tenant: &TenantId,
        change: ValidChange,
        author: Option<Attribution>,
    ) -> Result<Changed, PutError> {
        let document = change.new;
        let bytes = UserDocument::to_stored(document.as_ref(), rand::random());
        let (before, version) = (change.before.as_ref(), Version::of(&bytes));
        let history = self.0.history.as_ref().zip(author.as_ref());
        // Stores have no transaction over two objects. With the intent first, a crash leaves no change without an
        // entry.
        if let Some((history, author)) = history {
            history
                .write_intent(tenant, before, &version, document.as_ref(), author)
                .await?;
        }
        let written = self.0.follower.publish(tenant, before, bytes).await;
        let history_version = match (written, history) {
            (Ok(()), None) => None,
            (Ok(()), Some((history, _))) => {
                // The change is stored, so a failure here costs only the number in the response.
                history.confirm(tenant, &version).await.unwrap_or_default()
            }
            // After a lost response, the other writer may have built on this very change.
            (Err(PutError::Changed), Some((history, _))) => Some(
                history
                    .confirm(tenant, &version)
                    .await?
                    .ok_or(PutError::Changed)?,
            ),
            (Err(error), _) => return Err(error),
        };
        Ok(Changed {
            now: document.map(|document| StoredOverrides { document, version }),
            before: change.old_version,
            history_version,
            changes: change.changes,
        })
    }
}

impl StoredLayer for OwnLayer {
    const NAME: &'static str = "tenants' own overrides";

    type Document = Layer;

    fn parse(bytes: &[u8]) -> Result<Option<Layer>, Problems> {
        let document = UserDocument::from_stored(bytes)?;
        document.as_ref().map(UserDocument::layer).transpose()
    }

    fn apply(&self, documents: Vec<(TenantId, Option<Layer>)>) {
        let layers = documents
            .into_iter()
            .map(|(tenant, layer)| (tenant, layer.map(Arc::new)));
        self.overrides.set_api_layers(layers.collect());
    }

    fn reject(&self, tenant: &TenantId, problems: &Problems) {
        self.overrides.reject_own_document(tenant, problems);
    }

    fn expects_records(&self) -> bool {
        self.accounts.as_ref().is_some_and(|it| !it.is_empty())
    }
}

/// Parses a stored document; `None` if the settings were deleted.
///
/// # Errors
///
/// [`UserOverridesError::Broken`] if it is invalid. Whoever wrote it has to fix or remove it.
fn read(stored: &Stored) -> Result<Option<UserDocument>, UserOverridesError> {
    UserDocument::from_stored(&stored.bytes)
        .map_err(|problems| UserOverridesError::Broken(problems.summary()))
}

#[cfg(test)]
mod tests;
