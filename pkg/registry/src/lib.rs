//! The registry of a tenant: its live series and their limits.
//!
//! A span becomes an [`Update`], which is added to a *lane*: a table of changes that only one push
//! uses at a time. Lanes are merged into *tables* of cumulative series. There each label set gets
//! its slot, and the limits apply. Collections and scrapes lock the tables for only a few slots at
//! a time, so that pushes do not wait for them.

mod admission;
mod allocation_size;
pub mod binary_format;
mod collect;
mod counter_increase;
mod exemplar_reader;
mod exemplars;
mod fingerprint;
mod hyperloglog;
mod increments;
mod label_arena;
mod label_changes;
mod label_limiter;
mod lane;
mod lane_key_table;
mod lane_merge;
mod lane_pool;
mod native_bucket_storage;
mod native_buckets;
mod native_histogram;
mod native_histogram_merge;
mod overflow_series;
mod rejected_label_sets;
mod retired_tables;
mod schema;
mod scrape;
mod series_limiter;
mod series_table;
mod series_update;
mod snapshot;
mod survey;
mod table_replacement;
mod tenant_registry;
mod top_values;

pub use binary_format::RestoreError;
pub use collect::{CollectStats, Collection, Consumer};
pub use counter_increase::{Baseline, Increase};
pub use fingerprint::{KeyHasher, LaneKey};
pub use hyperloglog::{Cardinality, RecentCardinality};
pub use increments::AddedIncrements;
pub use label_changes::LabelChange;
pub use label_limiter::{LABEL_OVERFLOW, LabelStats};
pub use native_buckets::NativeBuckets;
pub use schema::{Metric, MetricKind, Schema};
pub use scrape::{Family, Scrape};
pub use series_limiter::{Counts, Limits};
pub use series_update::{Applied, InvalidLabels, MAX_METRICS, Update};
pub use snapshot::{Snapshot, SnapshotHeader, SnapshotStats};
pub use survey::{
    DecodeSurveyError, FamilySurvey, LabelSurvey, MergeSurveysError, MetricSurvey, Survey,
    series_of,
};
pub use tenant_registry::{Registry, RegistryStats, TableId};
pub use top_values::TopValues;
