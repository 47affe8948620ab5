//! The dependencies of a generator.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use diagnostics::ActivityMemory;
use model::Clock;
use overrides::Overrides;
use remote_write::RemoteWrite;
use scheduler::Scheduler;
use span_store::SpanStore;
use tenant_store::UsageStore;

use crate::metrics::GeneratorMetrics;

/// The components and settings that a generator needs.
#[derive(Clone, Debug)]
pub struct Dependencies {
    /// The settings of all tenants.
    pub overrides: Overrides,
    /// Remote write, the destination of samples. `None` if series are only scraped.
    pub remote_write: Option<RemoteWrite>,
    /// The generator's own metrics.
    pub metrics: GeneratorMetrics,
    /// The source of the current time.
    pub clock: Clock,
    /// The maximum number of pushes of one tenant that are applied at the same time. Use the number
    /// of threads that push.
    pub max_lanes: usize,
    /// Whether a push that was applied recently is recognized and not applied
    /// again.
    pub deduplicate_pushes: bool,
    /// The instance id of this generator, for tenants that configure a label with it.
    pub instance_label: Arc<str>,
    /// The directory in which the states of tenants are saved for the next start. `None`
    /// if series are not saved.
    pub state_dir: Option<PathBuf>,
    /// How long a tenant has to be idle before its instance is removed from memory. All its series
    /// must have ended and all its samples must be delivered. With zero, instances stay.
    pub retire_after: Duration,
    /// Memory for the recent activity that the web pages show.
    pub activity: ActivityMemory,
    /// Runs scrapes, query metrics and the writing of blocks.
    pub scheduler: Scheduler,
    /// Recent spans of tenants with the local-blocks processor. Without it, their spans are not stored.
    pub span_store: Option<Arc<SpanStore>>,
    /// The store for the usage of each day. Without it, only the total of spans is counted.
    pub usage: Option<UsageStore>,
}
