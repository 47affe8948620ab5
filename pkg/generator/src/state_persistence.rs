//! Saves all tenants at a planned stop and restores them at the next start.
//!
//! docs/restarts.md describes what survives a restart.

use std::io;
use std::path::Path;

use lifecycle::run_in_parallel;
use model::TenantId;
use parking_lot::Mutex;
use registry::{Registry, Snapshot, SnapshotStats};
use telemetry::error_chain;

use crate::homes::{Homes, Voter};
use crate::instance::{Instance, limits, pause_ms};
use crate::state_dir::{CONCURRENT_SAVES, LoadError, SaveError, StateDir, StateFile, TenantDir};
use crate::tenant_instances::Tenants;

/// The number of tenants that are restored at the same time. Restoring needs CPU time and memory.
const CONCURRENT_RESTORES: usize = 4;

/// States that have been restored and are still on disk. They have to be removed before the first
/// push.
#[derive(Debug)]
#[must_use = "states that are not removed would be restored again after a crash"]
pub struct RestoredStates {
    state_dir: Option<StateDir>,
    tenants: Vec<TenantDir>,
    /// Whether the directory could not be listed. Then everything in it is removed.
    is_unlisted: bool,
    /// `None` outside a cluster.
    voter: Option<Voter>,
}

impl RestoredStates {
    /// Removes the saved states. From now on the data is only in memory.
    pub fn remove(self) {
        self.voter.iter().for_each(Voter::remove_saved_votes);
        let Some(state_dir) = self
            .state_dir
            .filter(|_| self.is_unlisted || !self.tenants.is_empty())
        else {
            return;
        };
        // Moves the whole directory with one rename, whatever the number of tenants. Its files are
        // deleted later, while tenants are served.
        if let Err(error) = state_dir.move_aside() {
            let (path, error) = (state_dir.path().display(), error_chain(&error));
            tracing::debug!(%path, %error, "cannot move the restored states aside, deleting them one by one");
            run_in_parallel(CONCURRENT_SAVES, self.tenants, |directory| {
                if let Err(error) = directory.clear() {
                    log_not_removed(directory.path(), &error);
                }
            });
        }
        if let Err(error) = state_dir.sync() {
            log_not_removed(state_dir.path(), &error);
        }
    }
}

fn log_not_removed(path: &Path, error: &io::Error) {
    tracing::error!(
        path = %path.display(),
        error = %error_chain(error),
        "cannot delete a restored state; after a crash, counters would go back to its values"
    );
}

/// Restores the tenants that a planned stop saved. Blocks.
pub(crate) fn restore(tenants: &Tenants, homes: Option<&Homes>) -> RestoredStates {
    let metrics = &tenants.dependencies.metrics;
    let mut read = RestoredStates {
        state_dir: tenants.state_dir.clone(),
        tenants: Vec::new(),
        is_unlisted: false,
        voter: homes.map(Homes::restore_votes),
    };
    let Some(state_dir) = &read.state_dir else {
        return read;
    };
    if let Some(homes) = homes {
        homes.restore_awaited_generators(state_dir);
    }
    let directories = match state_dir.tenants() {
        Ok(directories) => directories,
        Err(error) => {
            metrics.restore_failures.inc();
            tracing::warn!(
                path = %state_dir.path().display(),
                error = %error_chain(&error),
                "cannot list saved series, all counters restart from 0"
            );
            read.is_unlisted = true;
            return read;
        }
    };
    let restored = Mutex::new((0_u64, SnapshotStats::default()));
    run_in_parallel(
        CONCURRENT_RESTORES,
        directories.iter().collect(),
        |directory| match restore_tenant(tenants, homes, directory) {
            Ok(None) => {}
            Ok(Some(stats)) => {
                let (tenants, total) = &mut *restored.lock();
                *tenants += 1;
                total.series += stats.series;
                total.entities += stats.entities;
            }
            Err(error) => {
                metrics.restore_failures.inc();
                let error = error_chain(&error);
                tracing::warn!(%error, "cannot restore the series of a tenant, its counters restart from 0");
            }
        },
    );
    read.tenants = directories;
    let (tenants, total) = restored.into_inner();
    if tenants > 0 {
        metrics.tenants_restored.inc_by(tenants);
        metrics.series_restored.inc_by(total.series);
        let (series, label_sets) = (total.series, total.entities);
        tracing::info!(tenants, series, label_sets, "series restored");
    }
    read
}

/// Restores the directory of a tenant. Returns `None` if it has nothing to restore.
fn restore_tenant(
    tenants: &Tenants,
    homes: Option<&Homes>,
    directory: &TenantDir,
) -> Result<Option<SnapshotStats>, LoadError> {
    let dependencies = &tenants.dependencies;
    let restore_edges = |tenant: &TenantId, instance: &Instance| {
        // Targets come first, because a server span notes the history of its service when it is added.
        if let Err(error) = instance.learned_targets().restore(directory) {
            dependencies.metrics.restore_failures.inc();
            let error = error_chain(&error);
            tracing::warn!(%tenant, %error, "cannot restore the learned targets of calls, unpaired calls lead to external nodes until new calls are paired");
        }
        if let Err(error) = instance.waiting_spans().restore(directory) {
            dependencies.metrics.restore_failures.inc();
            let error = error_chain(&error);
            tracing::warn!(%tenant, %error, "cannot restore spans that wait for their counterpart, they will be missing in the service graph");
        }
    };
    let Some(file) = directory.open(StateFile::Registry)? else {
        // A generator of a cluster has saved this. The series are read when it becomes the home again.
        let Some(tenant) = homes.map_or(Ok(None), |homes| homes.restore(directory))? else {
            return Ok(None);
        };
        let restored = tenants.with_instance(&tenant, |it| restore_edges(&tenant, it));
        return Ok(restored.ok().map(|()| SnapshotStats::default()));
    };
    let damaged = |error| directory.cannot_restore(StateFile::Registry, error);
    let snapshot = Snapshot::open(file).map_err(damaged)?;
    let header = snapshot.header().clone();
    directory.is_of(&header.tenant)?;
    dependencies.clock.recheck_if_far_from(header.saved_ms);
    let (config, lanes) = (tenants.config_of(&header.tenant), dependencies.max_lanes);
    let pause_ms = pause_ms(&header, &config, tenants.now_ms());
    let (registry, stats) =
        Registry::restore(limits(&config), lanes, snapshot, pause_ms).map_err(damaged)?;
    let Ok(instance) = tenants.start_restored(&header, registry) else {
        // The process stopped before the tenant's deletion was complete. The deletion removes
        // the state.
        return Ok(None);
    };
    if let Err(error) =
        instance
            .activity
            .restore(directory, &instance.aggregator(), tenants.now_ms())
    {
        dependencies.metrics.restore_failures.inc();
        let (tenant, error) = (&header.tenant, error_chain(&error));
        tracing::warn!(%tenant, %error, "cannot restore the activity, charts and usual values start again");
    }
    restore_edges(&header.tenant, &instance);
    Ok(Some(stats))
}

/// Saves the series of every tenant, except those that ended at the last collection. Blocks.
pub(crate) fn save(tenants: &Tenants) {
    let Some(state_dir) = &tenants.state_dir else {
        return;
    };
    let saved = Mutex::new((0_u64, SnapshotStats::default()));
    let mut kept = tenants.all();
    let has_any = |it: &Instance| !it.registry().is_empty() || !it.waiting_spans().is_empty();
    kept.retain(|(_, instance)| instance.is_saved_at_stop() && has_any(instance));
    for (tenant, _) in &kept {
        // The kernel serializes the creation of entries in one directory, and threads that wait
        // for it spin. Creating the directories one by one is therefore cheaper.
        state_dir.of(tenant).create();
    }
    run_in_parallel(
        CONCURRENT_SAVES,
        kept,
        |(tenant, instance)| match save_tenant(&state_dir.of(&tenant), &instance) {
            Ok(None) => {}
            Ok(Some(stats)) => {
                let (tenants, total) = &mut *saved.lock();
                *tenants += 1;
                total.series += stats.series;
                total.bytes += stats.bytes;
            }
            Err(error) => error.log(&tenant),
        },
    );
    let (tenants, SnapshotStats { series, bytes, .. }) = saved.into_inner();
    if tenants > 0 {
        if let Err(error) = state_dir.sync() {
            let (path, error) = (state_dir.path().display(), error_chain(&error));
            tracing::warn!(%path, %error, "cannot flush the state directory, the saved series may not survive a loss of power");
        }
        tracing::info!(tenants, series, bytes, "series saved for the next start");
    }
}

/// Saves a tenant. Returns `None` if it has neither series nor waiting spans.
fn save_tenant(
    directory: &TenantDir,
    instance: &Instance,
) -> Result<Option<SnapshotStats>, SaveError> {
    let saved = directory.save(StateFile::Registry, |out| {
        let stats = instance.save(out)?;
        Ok((stats.entities > 0 || !instance.waiting_spans().is_empty()).then_some(stats))
    })?;
    if saved.is_some() {
        instance.waiting_spans().save(directory)?;
        instance.learned_targets().save(directory)?;
        instance.activity.save(directory)?;
    }
    Ok(saved)
}
