//! Starts the two layers of overrides that are in the store: the operator's and the tenants' own.

pub(crate) mod peer_copies;

use std::sync::Arc;

use document_store::{IfMatch, Store, StoreError, blocking};
use model::TenantId;
use overrides::{OVERRIDES_DIR, OverridesConfig, UserOverridesError};
use serde::{Deserialize, Serialize};

use crate::accounts::applied_accounts::Accounts;
use crate::dependencies::StoredLayersDependencies;
use crate::follower::change_notice::ChangeNotice;
use crate::operator_overrides::OperatorOverrides;
use crate::record_store::RecordStore;
use crate::store_identity::{StoreIdentity, StoreNotice};
use crate::tombstones::TombstoneStore;
use crate::usage_store::UsageStore;
use crate::user_configurable::{COPY_FILE, Change, UserOverrides};

/// The layers that APIs change. Clones share them and are cheap.
#[derive(Clone, Debug, Default)]
pub struct StoredLayers {
    /// `None` if tenants may not change their settings.
    pub own: Option<UserOverrides>,
    /// `None` if the operator's API is off.
    pub operator: Option<OperatorOverrides>,
    /// The usage of tenants, in the same store. `None` if the operator's API is off.
    pub usage: Option<UsageStore>,
    /// The id of the store, which a cluster has to keep current. `None` if the operator's API is off.
    pub identity: Option<StoreIdentity>,
    /// The deleted tenants. `None` if the operator's API is off.
    pub tombstones: Option<TombstoneStore>,
}

/// The value in gossip.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
struct Notices {
    api: ChangeNotice,
    operator: ChangeNotice,
    /// Whether the node logs its changes in the index, if the store has one. Versions up to 0.3.0 do not.
    indexed: bool,
    /// This part is read in each round, and not only after a change.
    #[serde(flatten)]
    store: StoreNotice,
}

impl StoredLayers {
    /// Applies the stored settings of the enabled layers, and follows their changes until shutdown. A store
    /// that does not respond delays this by some seconds.
    ///
    /// # Errors
    ///
    /// Invalid settings of the store, a store without conditional writes, or [`StoreError::NoCopy`].
    pub async fn start(
        config: &OverridesConfig,
        dependencies: StoredLayersDependencies<'_>,
    ) -> Result<Self, StoreError> {
        let mut layers = Self::default();
        if !config.user_configurable_overrides.enabled {
            // No deletion of a tenant would reach this file any more. The directory may be read-only.
            let _ = std::fs::remove_file(dependencies.storage.join(COPY_FILE));
        }
        if !config.uses_store() {
            return Ok(layers);
        }
        let shared = &config.user_configurable_overrides;
        let store = Store::new(&shared.client, &dependencies.storage.join(OVERRIDES_DIR))?;
        if shared.client.confirm_versioning {
            store.confirm().await?;
        }
        let mut records = None;
        if config.operator_api.enabled {
            let (started, tombstones) = tokio::join!(
                Box::pin(RecordStore::start(shared, &store, dependencies)),
                TombstoneStore::open(&store, dependencies.storage)
            );
            (records, layers.tombstones) = (Some(started?), Some(tombstones));
            let failures = &dependencies.metrics.store_failing;
            layers.identity = Some(StoreIdentity::new(&store, failures.clone()));
            let (interval, clock) = (
                config.operator_api.usage_interval,
                dependencies.clock.clone(),
            );
            layers.usage = Some(UsageStore::with_store(
                store.clone(),
                dependencies.storage,
                interval,
                clock,
                failures.clone(),
            ));
        }
        if shared.enabled {
            layers.own =
                Some(UserOverrides::start(shared, store, records.clone(), dependencies).await);
        }
        layers.operator = records.map(|records| {
            OperatorOverrides::new(shared, records, layers.own.clone(), dependencies)
        });
        Ok(layers)
    }

    /// Returns the accounts in force. There are none if the operator's API is off.
    pub fn accounts(&self) -> Arc<Accounts> {
        let operator = self.operator.as_ref();
        operator
            .map(|it| Arc::clone(&it.follower().layer.accounts))
            .unwrap_or_default()
    }

    /// Returns whether either layer is enabled.
    pub fn is_enabled(&self) -> bool {
        self.own.is_some() || self.operator.is_some()
    }

    /// Deletes a tenant's settings in both layers, and its history, also in this node's copies. Cancel-safe.
    ///
    /// # Errors
    ///
    /// If the store fails.
    pub async fn delete_tenant(&self, tenant: &TenantId) -> Result<(), UserOverridesError> {
        if let Some(own) = &self.own {
            match own
                .change(
                    tenant,
                    Change::Delete,
                    Some(IfMatch::Any),
                    true,
                    None,
                    |_| (),
                )
                .await
            {
                // The tenant had no settings, or no longer has any.
                Ok(_) | Err(UserOverridesError::NotFound | UserOverridesError::VersionMismatch) => {
                }
                Err(error) => return Err(error),
            }
        }
        // The history goes last. While the tenant's own settings exist, a reader of the record would add them again.
        if let Some(operator) = &self.operator {
            operator.delete_tenant(tenant).await?;
        }
        // The response says that the data is gone, so this cannot wait for the next periodic write.
        let (own, operator) = (self.own.clone(), self.operator.clone());
        let save = move || {
            own.inspect(|it| it.follower().save_unless_empty());
            operator.inspect(|it| it.follower().save());
            Ok(())
        };
        Ok(blocking(save).await?)
    }

    /// Fetches and applies a tenant's settings and account without waiting for a notice. If the store fails, a poll
    /// does that later. Cancel-safe.
    pub async fn refresh(&self, tenant: &TenantId) {
        if let Some(operator) = &self.operator {
            Box::pin(operator.follower().refresh(tenant.clone())).await;
        }
        if let Some(own) = &self.own {
            Box::pin(own.follower().refresh(tenant.clone())).await;
        }
    }

    /// Returns the text that tells other nodes about the latest changes by this process.
    pub fn notice(&self) -> String {
        let mut notices = Notices {
            indexed: true,
            ..Notices::default()
        };
        if let Some(own) = &self.own {
            notices.api = own.follower().notice();
        }
        if let Some(operator) = &self.operator {
            notices.operator = operator.follower().notice();
        }
        if let Some(identity) = &self.identity {
            notices.store = identity.notice();
        }
        serde_json::to_string(&notices).unwrap_or_default()
    }

    /// Compares this node's store with those of the other ready nodes, given as their names and notices.
    /// `is_alone` says that the cluster has no other member, not even a dead one.
    pub fn compare_stores<'a>(
        &self,
        others: impl Iterator<Item = (&'a str, &'a str)>,
        is_alone: bool,
    ) {
        let Some(identity) = &self.identity else {
            return;
        };
        let parse = |(node, notice)| Some((node, serde_json::from_str(notice).ok()?));
        identity.compare(&Vec::from_iter(others.filter_map(parse)), is_alone);
    }

    /// Lets this starting node become ready with its store. Call [`compare_stores`](Self::compare_stores) first.
    /// Cancel-safe.
    ///
    /// # Errors
    ///
    /// If a ready node has another store, or the store was replaced during the start and cannot be read.
    pub async fn admit(&self) -> Result<(), StoreError> {
        let (Some(identity), Some(operator)) = (&self.identity, &self.operator) else {
            return Ok(());
        };
        // The mount has come late, so the accounts in force are not those of this store.
        if identity.has_changed() {
            Box::pin(operator.follower().poll()).await?;
            if let Some(own) = &self.own {
                Box::pin(own.follower().poll()).await?;
            }
        }
        identity.admit()
    }

    /// Returns whether a notice is from a version up to 0.3.0, which knows neither the index nor stored plans.
    pub fn is_notice_of_old_node(notice: &str) -> bool {
        #[derive(Deserialize)]
        struct Writer {
            #[serde(default)]
            indexed: bool,
        }
        // A node without a store has no notice.
        serde_json::from_str(notice).is_ok_and(|it: Writer| !it.indexed)
    }

    /// Makes the next polls list the store if one of these notices is from a node that does not write to the index.
    pub fn watch_writers<'a>(&self, mut notices: impl Iterator<Item = &'a str>) {
        if notices.any(Self::is_notice_of_old_node) {
            if let Some(own) = &self.own {
                own.follower().note_unindexed_writer();
            }
            if let Some(operator) = &self.operator {
                operator.follower().note_unindexed_writer();
            }
        }
    }

    /// Fetches, in the background, the documents that another process has changed between two of its notices.
    pub fn follow(&self, before: &str, now: &str) {
        // Polls find the changes of a node whose notices this version cannot read.
        let [before, now] =
            [before, now].map(|text| serde_json::from_str::<Notices>(text).unwrap_or_default());
        if let Some(own) = &self.own {
            own.follower().follow(&before.api, &now.api);
        }
        if let Some(operator) = &self.operator {
            operator.follower().follow(&before.operator, &now.operator);
        }
    }
}
