//! The parts of the process that the stored layers need.

use std::path::Path;

use lifecycle::{Shutdown, TaskGroup};
use model::Clock;
use overrides::Overrides;

use crate::metrics::TenantStoreMetrics;

/// The parts of the process that the layers use.
#[derive(Clone, Copy, Debug)]
pub struct StoredLayersDependencies<'a> {
    /// The data directory.
    pub storage: &'a Path,
    /// The settings in force.
    pub overrides: &'a Overrides,
    /// The metrics of the store.
    pub metrics: &'a TenantStoreMetrics,
    /// The time of changes and of their expiry.
    pub clock: &'a Clock,
    /// Runs polls and writes.
    pub tasks: &'a TaskGroup,
    /// Ends the polls.
    pub shutdown: &'a Shutdown,
}
