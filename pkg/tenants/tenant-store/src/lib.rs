//! The data of tenants that all nodes share in a directory or a bucket: settings from the APIs with their history,
//! accounts and tokens, usage for invoices, deletions, and backups of these.
//!
//! [`StoredLayers::start`] opens the store and polls it for changes. Writes use the optimistic locking of the crate
//! `document-store`. The crate `overrides` checks the settings, and merges them with those from files.
//!
//! Log filters name these modules as `spanmill_overrides::*`, so each log line sets its `target`.
//!
//! A module uses only those of lower layers in `cmd/xtask/src/layout/layers.rs`.

mod accounts;
mod attribution;
pub mod backup_file;
mod dependencies;
mod error;
mod follower;
mod group_commit;
mod metrics;
mod operator_overrides;
mod record;
mod record_store;
mod store_identity;
mod stored_layers;
mod tombstones;
mod usage_store;
mod user_configurable;
mod write_locks;

pub use accounts::applied_accounts::Accounts;
pub use accounts::last_use::TokenScope;
pub use accounts::{AccountChange, StoredToken};
pub use attribution::{Attribution, TenantRights};
pub use dependencies::StoredLayersDependencies;
pub use metrics::TenantStoreMetrics;
pub use operator_overrides::{
    DryRun, ImportPlan, Losses, OperatorChange, OperatorOverrides, ProposedLayer, Reconciliation,
    SYMPTOMS_MARK,
};
pub use store_identity::StoreIdentity;
pub use stored_layers::StoredLayers;
pub use stored_layers::peer_copies::{CopyCursor, CopyPages};
pub use tombstones::{Tombstone, TombstoneStore, Tombstones};
pub use usage_store::{Month, UsageSources, UsageStore};
pub use user_configurable::{Change, Changed, StoredOverrides, UserOverrides};
