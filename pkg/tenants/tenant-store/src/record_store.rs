//! Reads and writes the records of tenants, with optimistic locking.

mod account_notice;
pub(crate) mod applied_layer;
pub(crate) mod change_times;

use std::error::Error;
use std::sync::Arc;

use api::overrides::ChangedLayer;
use document_store::config::UserConfigurableConfig;
use document_store::{
    PATCH_ATTEMPTS, PutError, Store, StoreError, Stored, Version, back_off, blocking,
};
use model::TenantId;
use overrides::UserDocument;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use self::account_notice::AccountNotice;
use self::applied_layer::{AppliedLayer, COPY_FILE};
use super::record::{Entry, Record, parse};
use crate::attribution::{Action, Attribution};
use crate::dependencies::StoredLayersDependencies;
use crate::follower::Follower;
use crate::follower::local_copy::{LocalCopy, SAVE_INTERVAL};
use crate::record::timed_settings::TimedSettings;

/// The released name of this module in logs and their filters.
const LOG_TARGET: &str = "spanmill_overrides::operator_overrides::record_store";

/// The records in the store. Clones share them and are cheap.
#[derive(Clone, Debug)]
pub(crate) struct RecordStore {
    pub(crate) follower: Arc<Follower<AppliedLayer>>,
    /// The store of tenants' own settings; `None` if these do not apply.
    own: Option<Store>,
    /// Shared, to keep the futures of requests small.
    pub(crate) notice: Arc<AccountNotice>,
}

/// A record with all entries that follow from the time and from the tenant's own settings.
#[derive(Debug, Default)]
pub(crate) struct Loaded {
    pub(crate) record: Record,
    /// The object that a write replaces.
    pub(crate) stored: Option<Stored>,
    /// The stored version of the tenant's own settings; empty if there is no object.
    pub(crate) own_version: String,
    /// Whether the tenant has own settings that are not deleted.
    pub(crate) has_own: bool,
    /// Whether its write must not wait for the polls of other nodes, whatever its last change is.
    pub(crate) is_urgent: bool,
    /// The plans that the stored object selects.
    pub(crate) selected_plans: Vec<String>,
}

impl RecordStore {
    /// Applies the operator's settings from the store, or else from the local copy, and follows their changes.
    pub(crate) async fn start(
        config: &UserConfigurableConfig,
        store: &Store,
        dependencies: StoredLayersDependencies<'_>,
    ) -> Result<Self, StoreError> {
        let layer = AppliedLayer::new(dependencies);
        let copy = LocalCopy::new(dependencies.storage.join(COPY_FILE), layer.clock.clone());
        let metrics = dependencies.metrics.only_counters();
        let follower = Follower::new(layer, store.of_records(), metrics, copy);
        let (has_copy, follower) = blocking(move || Ok((follower.restore(), follower))).await?;
        // Read before the poll, which then has all changes that it names. A poll that fails is repeated.
        let notice = Arc::new(AccountNotice::new(store));
        let seen = Box::pin(notice.current()).await;
        match follower.poll_at_start().await {
            Ok(()) => {}
            // Unlike an outage, this does not end, and changes would create records beside the copied ones.
            Err(error @ StoreError::OtherLayout(_)) => return Err(error),
            Err(error) if has_copy => tracing::warn!(
                target: LOG_TARGET,
                error = &error as &dyn Error,
                "cannot read the operator's overrides from the store; this node's copy applies until it responds"
            ),
            // Without these settings, samples could go to a wrong destination, and that cannot be undone.
            Err(error) => return Err(StoreError::NoCopy(Box::new(error))),
        }
        let records = Self {
            follower,
            own: config.enabled.then(|| store.clone()),
            notice,
        };
        let (running, interval, shutdown) = (
            records.clone(),
            config.poll_interval,
            dependencies.shutdown.clone(),
        );
        dependencies.tasks.spawn("operator-overrides", async move {
            let maintain_until_shutdown = async {
                while timeout(SAVE_INTERVAL, shutdown.requested()).await.is_err() {
                    running.maintain().await;
                }
            };
            tokio::select! {
                () = running.follower.run(interval) => {}
                () = running.notice.follow(&running.follower, seen) => {}
                () = maintain_until_shutdown => running.maintain().await,
            }
        });
        Ok(records)
    }

    async fn maintain(&self) {
        let follower = Arc::clone(&self.follower);
        // This fails only after a panic, which is logged.
        let _ = spawn_blocking(move || {
            follower.layer.expire();
            follower.save();
            follower.layer.accounts.watermarks.lock().log_new();
        })
        .await;
    }

    pub(crate) fn now_ms(&self) -> i64 {
        self.follower.layer.clock.corrected_millis()
    }

    /// Reads a tenant's record.
    pub(crate) async fn load(&self, tenant: &TenantId) -> Result<Loaded, StoreError> {
        let mut stored = self.follower.get(tenant).await?;
        let mut own = None;
        if let Some(store) = &self.own {
            // The two objects only belong together if the record is the same before and after.
            for _ in 0..PATCH_ATTEMPTS {
                own = Some(store.get(tenant).await?);
                let before = std::mem::replace(&mut stored, self.follower.get(tenant).await?);
                if version_of(before.as_ref()) == version_of(stored.as_ref()) {
                    break;
                }
            }
        }
        let now_ms = self.now_ms();
        blocking(move || {
            let record = stored
                .as_ref()
                .map(|stored| parse(&stored.bytes))
                .transpose();
            let record = record.map_err(|problems| StoreError::Record(problems.summary()))?;
            let mut loaded = Loaded {
                record: record.unwrap_or_default(),
                stored,
                ..Loaded::default()
            };
            loaded.record.expire(now_ms);
            let selected = loaded.record.settings.selected_plans();
            loaded.selected_plans = selected.map(str::to_owned).collect();
            if let Some(own) = own {
                loaded.reconcile(own.as_ref(), now_ms);
            }
            Ok(loaded)
        })
        .await
    }

    /// Returns an empty record that replaces the stored one, even if that is damaged.
    pub(crate) async fn load_empty(&self, tenant: &TenantId) -> Result<Loaded, StoreError> {
        Ok(Loaded {
            stored: self.follower.get(tenant).await?,
            ..Loaded::default()
        })
    }

    /// Writes a record with new settings of the operator, and applies them. Not cancel-safe.
    pub(crate) async fn publish(
        &self,
        tenant: &TenantId,
        mut loaded: Loaded,
    ) -> Result<(), PutError> {
        if tenant.plan_name().is_some() {
            loaded.record.keep_deleted_plan();
        }
        // A deletion revokes all tokens, and leaves no history that says so.
        let ends_account =
            loaded.record.account.is_none() && self.follower.layer.accounts.has(tenant);
        let is_urgent = ends_account || loaded.is_urgent || loaded.record.is_urgent();
        let bytes = encode(loaded.record).await?;
        let written = self
            .follower
            .publish(tenant, loaded.stored.as_ref(), bytes)
            .await;
        // A write that seems to have failed can be in the store, too. Its retry then changes nothing.
        if is_urgent {
            self.notice.add(tenant).await;
        }
        written
    }

    async fn write_history(&self, tenant: &TenantId, loaded: Loaded) -> Result<(), PutError> {
        let bytes = encode(loaded.record).await?;
        self.follower
            .put(tenant, loaded.stored.as_ref(), bytes)
            .await
    }

    /// Writes the unconfirmed entry for a change of a tenant's own settings from `before` to `version`.
    pub(crate) async fn write_intent(
        &self,
        tenant: &TenantId,
        before: Option<&Stored>,
        version: &Version,
        document: Option<&UserDocument>,
        author: &Attribution,
    ) -> Result<(), PutError> {
        for attempt in 0..PATCH_ATTEMPTS {
            back_off(attempt).await;
            let mut loaded = self.load(tenant).await?;
            // The change is based on settings that are replaced by now, so its own write would fail.
            if loaded.own_version != version_of(before) {
                break;
            }
            // An earlier attempt was stored, but its response was lost.
            if loaded.record.entry(&version.to_string()).is_some() {
                return Ok(());
            }
            loaded.record.push(Entry {
                id: version.to_string(),
                time_ms: self.now_ms(),
                layer: ChangedLayer::Api,
                action: author.action,
                author: author.clone(),
                settings: TimedSettings::of(document.map(UserDocument::as_json)),
                replaces: Some(version_of(before)),
                ..Entry::default()
            });
            match self.write_history(tenant, loaded).await {
                Err(PutError::Changed) => {}
                written => return written,
            }
        }
        Err(PutError::Changed)
    }

    /// Returns the number of the entry for a version of the tenant's own settings, if that version was stored.
    pub(crate) async fn confirm(
        &self,
        tenant: &TenantId,
        version: &Version,
    ) -> Result<Option<u64>, StoreError> {
        let loaded = self.load(tenant).await?;
        let entry = loaded.record.entry(&version.to_string());
        let number = entry
            .filter(|entry| entry.replaces.is_none())
            .map(|entry| entry.version);
        if number.is_some() {
            // Readers confirm the entry themselves. This write keeps it if a node without history writes next, and
            // puts it on the lists of recent changes of all nodes.
            let bytes = encode(loaded.record).await?;
            let _ = Box::pin(self.follower.publish(tenant, loaded.stored.as_ref(), bytes)).await;
        }
        Ok(number)
    }
}

impl Loaded {
    /// Makes the history agree with the tenant's own stored settings.
    fn reconcile(&mut self, own: Option<&Stored>, now_ms: i64) {
        self.own_version = version_of(own);
        self.record.resolve_intents(&self.own_version);
        let document = own.map_or(Ok(None), |own| UserDocument::from_stored(&own.bytes));
        self.has_own = !matches!(document, Ok(None));
        let Ok(document) = document else { return };
        let settings = TimedSettings::of(document.as_ref().map(UserDocument::as_json));
        if settings != self.record.current(ChangedLayer::Api) {
            self.record.push(Entry {
                time_ms: now_ms,
                layer: ChangedLayer::Api,
                action: Action::Found,
                settings,
                ..Entry::default()
            });
        }
    }
}

fn version_of(stored: Option<&Stored>) -> String {
    stored
        .map(|stored| stored.version.to_string())
        .unwrap_or_default()
}

async fn encode(record: Record) -> Result<bytes::Bytes, StoreError> {
    blocking(move || Ok(record.into_bytes(rand::random()))).await
}
