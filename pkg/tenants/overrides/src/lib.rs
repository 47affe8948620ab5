//! Settings that can differ per tenant ("overrides").
//!
//! The settings of a tenant come from several layers, which are merged key by key into a
//! [`TenantConfig`]. From weakest to strongest: built-in defaults, the `metrics_generator` block of
//! the configuration, `overrides.defaults`, the `"*"` entry of the runtime file, the tenant's plan
//! from that file and from the API, its entry in the runtime file, the operator's settings from the API, and the tenant's own.
//!
//! [`Overrides::for_tenant`] returns the settings in force.
//!
//! The types of the settings are in the crate `tenant-config`. The crate `tenant-store` keeps the last two layers in a
//! directory or a bucket. It parses them with [`user_document`], previews a change as a [`Snapshot`], and applies it
//! with [`Overrides::set_operator_documents`] or [`Overrides::set_api_layers`].
//!
//! A module uses only those of lower layers in `cmd/xtask/src/layout/layers.rs`.

pub mod config;
pub mod current_overrides;
mod duplicate_dimension_labels;
mod error;
mod incomplete_items;
mod inspection;
pub mod key_paths;
mod last_valid;
mod layer;
mod layer_sources;
mod layer_stack;
mod likely_mistakes;
mod metrics;
mod named_secrets;
mod operator_layer;
mod reload_status;
mod runtime_file;
mod snapshot;
mod tempo_flat_keys;
pub mod user_document;

pub use config::{OVERRIDES_DIR, OverridesConfig};
pub use current_overrides::Overrides;
pub use error::UserOverridesError;
pub use inspection::{
    InspectedOverrides, check_runtime_file, config_in_force, inspect, inspect_tenant,
};
pub use layer::Layer;
pub use layer_sources::OverridesSources;
pub use layer_stack::LayerName;
pub use metrics::OverridesMetrics;
pub use named_secrets::NamedSecret;
pub use reload_status::{RejectedSetting, Reload, ReloadResult};
pub use runtime_file::RuntimeFileDocument;
pub use snapshot::Snapshot;
pub use snapshot::explanation::ExplainedSetting;
pub use snapshot::setting_warnings::SettingWarning;
// Rustdoc 1.95 panics if it inlines `TenantConfig::series_settings`.
#[doc(no_inline)]
pub use tenant_config::{
    AllowedAddresses, Author, Compatibility, CostAttributionConfig, CounterLabel, CounterQuery,
    DimensionMapping, EdgeSide, EndpointConfig, EventsConfig, FilterPolicy, HistogramMode,
    HistogramUnit, IngestionConfig, IntrinsicDimensions, LimiterType, LocalBlocksConfig, MatchType,
    MetricNames, PolicyAttribute, PolicyMatch, PolicyValue, Preset, Processor, ProcessorDocument,
    Processors, QueryMetricConfig, RateStrategy, RegistryConfig, RemoteWriteHeaders,
    ServiceGraphsConfig, SpanMetricsConfig, SpanNameSanitization, TenantConfig, VirtualNodes,
};
pub use user_document::{ChangedSetting, UserDocument};
