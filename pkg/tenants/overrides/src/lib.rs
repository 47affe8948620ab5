//! Settings that can differ per tenant ("overrides").
//!
//! The settings of a tenant come from several layers, which are merged key by key into a
//! [`TenantConfig`]. From weakest to strongest: built-in defaults, the `metrics_generator` block of
//! the configuration, `overrides.defaults`, the `"*"` entry of the runtime file, the tenant's plan,
//! its entry in the runtime file, the operator's settings from the API, and the tenant's own.
//!
//! [`Overrides::for_tenant`] returns the settings in force.
//!
//! The types of the settings are in the crate `tenant-config`, and the store is `document-store`. A module uses only
//! those below it in the table of `ARCHITECTURE.md`.

mod accounts;
mod attribution;
pub mod backup_file;
pub mod config;
pub mod current_overrides;
mod dependencies;
mod duplicate_dimension_labels;
mod error;
mod follower;
mod incomplete_items;
mod inspection;
mod key_paths;
mod last_valid;
mod layer;
mod layer_sources;
mod layer_stack;
mod likely_mistakes;
mod metrics;
mod named_secrets;
mod operator_layer;
mod operator_overrides;
mod record;
mod record_store;
mod reload_status;
mod runtime_file;
mod snapshot;
mod store_identity;
mod stored_layers;
mod tempo_flat_keys;
mod tombstones;
mod usage_store;
pub mod user_configurable;
mod user_document;
mod write_locks;

pub use accounts::applied_accounts::Accounts;
pub use accounts::{AccountChange, StoredToken};
pub use attribution::{Attribution, TenantRights};
pub use config::{OVERRIDES_DIR, OverridesConfig};
pub use current_overrides::Overrides;
pub use dependencies::StoredLayersDependencies;
pub use document_store::config::UserConfigurableConfig;
pub use document_store::{IfMatch, MAX_DOCUMENT_BYTES, StoreError, Version};
pub use error::UserOverridesError;
pub use inspection::{
    InspectedOverrides, check_runtime_file, config_in_force, inspect, inspect_tenant,
};
pub use layer_sources::OverridesSources;
pub use layer_stack::LayerName;
pub use metrics::OverridesMetrics;
pub use named_secrets::NamedSecret;
pub use operator_overrides::{
    DryRun, ImportPlan, OperatorChange, OperatorOverrides, ProposedLayer, Reconciliation,
};
pub use reload_status::{RejectedSetting, Reload, ReloadResult};
pub use runtime_file::RuntimeFileDocument;
pub use snapshot::explanation::ExplainedSetting;
pub use snapshot::setting_warnings::SettingWarning;
pub use store_identity::StoreIdentity;
pub use stored_layers::StoredLayers;
pub use stored_layers::peer_copies::{CopyCursor, CopyPages};
// Rustdoc 1.95 panics if it inlines `TenantConfig::series_settings`.
#[doc(no_inline)]
pub use tenant_config::{
    AllowedAddresses, Author, Compatibility, CostAttributionConfig, CounterLabel, CounterQuery,
    DimensionMapping, EdgeSide, EndpointConfig, EventsConfig, FilterPolicy, HistogramMode,
    HistogramUnit, IngestionConfig, IntrinsicDimensions, LimiterType, LocalBlocksConfig, MatchType,
    MetricNames, PolicyAttribute, PolicyMatch, PolicyValue, Processor, ProcessorDocument,
    Processors, QueryMetricConfig, RateStrategy, RegistryConfig, RegistryDocument,
    RemoteWriteHeaders, ServiceGraphsConfig, SpanMetricsConfig, SpanNameSanitization, TenantConfig,
    VirtualNodes,
};
pub use tombstones::{Tombstone, TombstoneStore, Tombstones};
pub use usage_store::{Month, UsageSources, UsageStore};
pub use user_configurable::{Change, Changed, StoredOverrides, UserOverrides};
pub use user_document::{ChangedSetting, UserDocument};
