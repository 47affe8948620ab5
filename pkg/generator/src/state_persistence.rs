//! Saves all tenants at a planned stop and restores them at the next start.
//!
//! docs/restarts.md describes what survives a restart.

use std::io;
use std::path::Path;

use lifecycle::run_in_parallel;
use model::TenantId;
use parking_lot::Mutex;
use registry::{Registry, Snapshot, SnapshotHeader, SnapshotStats};
use telemetry::error_chain;

use crate::generator::Generator;
use crate::instance::{Instance, limits};
use crate::state_dir::{LoadError, SaveError, StateDir, StateFile, TenantDir};

/// The number of tenants that are saved, or whose states are deleted, at the same time. Most of the
/// time is spent waiting for the disk, and concurrent writes are flushed together: saving 2,000
/// tenants takes 1.8 s with eight at a time and 1.0 s with 64.
pub(crate) const CONCURRENT_SAVES: usize = 64;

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
}

impl RestoredStates {
    /// Removes the saved states. From now on the data is only in memory.
    pub fn remove(self) {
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

impl Generator {
    /// Restores the tenants that a planned stop saved, with their series. If a state cannot be
    /// used, that tenant starts from 0 and a warning is logged.
    ///
    /// Call this before the first push. Blocks until all states have been read.
    pub fn restore(&self) -> RestoredStates {
        let mut read = RestoredStates {
            state_dir: self.state_dir().cloned(),
            tenants: Vec::new(),
            is_unlisted: false,
        };
        let Some(state_dir) = &read.state_dir else {
            return read;
        };
        if let Some(homes) = self.homes() {
            homes.restore_awaited_generators(state_dir);
        }
        let directories = match state_dir.tenants() {
            Ok(directories) => directories,
            Err(error) => {
                self.metrics().restore_failed();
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
            |directory| match self.restore_tenant(directory) {
                Ok(None) => {}
                Ok(Some(stats)) => {
                    let (tenants, total) = &mut *restored.lock();
                    *tenants += 1;
                    total.series += stats.series;
                    total.entities += stats.entities;
                }
                Err(error) => {
                    self.metrics().restore_failed();
                    let error = error_chain(&error);
                    tracing::warn!(%error, "cannot restore the series of a tenant, its counters restart from 0");
                }
            },
        );
        read.tenants = directories;
        let (tenants, total) = restored.into_inner();
        if tenants > 0 {
            self.metrics().restored(tenants, total.series);
            let (series, label_sets) = (total.series, total.entities);
            tracing::info!(tenants, series, label_sets, "series restored");
        }
        read
    }

    fn restore_tenant(&self, directory: &TenantDir) -> Result<Option<SnapshotStats>, LoadError> {
        let Some(file) = directory.open(StateFile::Registry)? else {
            return self.restore_home(directory);
        };
        let damaged = |error| directory.cannot_restore(StateFile::Registry, error);
        let snapshot = Snapshot::open(file).map_err(damaged)?;
        let header = snapshot.header().clone();
        directory.is_of(&header.tenant)?;
        self.clock().recheck_if_far_from(header.saved_ms);
        let config = self.config_of(&header.tenant);
        let pause_ms = pause_ms(
            &header,
            self.now_ms(),
            config.registry.stale_duration.as_millis(),
        );
        let lanes = self.max_lanes();
        let (registry, stats) =
            Registry::restore(limits(&config), lanes, snapshot, pause_ms).map_err(damaged)?;
        let Ok(instance) = self.start_restored(&header, registry) else {
            // The process stopped before the tenant's deletion was complete. The deletion removes
            // the state.
            return Ok(None);
        };
        self.restore_edges(directory, &header.tenant, &instance);
        Ok(Some(stats))
    }

    /// Restores what a generator of a cluster has saved. Its series are read when it becomes the home again.
    fn restore_home(&self, directory: &TenantDir) -> Result<Option<SnapshotStats>, LoadError> {
        let Some(homes) = self.homes() else {
            return Ok(None);
        };
        let Some(tenant) = homes.restore(directory)? else {
            return Ok(None);
        };
        let restored = self.with_instance(&tenant, |instance| {
            self.restore_edges(directory, &tenant, instance)
        });
        Ok(restored.ok().map(|()| SnapshotStats::default()))
    }

    fn restore_edges(&self, directory: &TenantDir, tenant: &TenantId, instance: &Instance) {
        if let Err(error) = restore_edges(directory, instance) {
            self.metrics().restore_failed();
            let error = error_chain(&error);
            tracing::warn!(%tenant, %error, "cannot restore spans that wait for their counterpart, they will be missing in the service graph");
        }
    }

    /// Saves the series of every tenant, except those that ended at the last collection.
    ///
    /// Call this after [`stop`](Self::stop). Blocks until all states have been written.
    pub fn save(&self) {
        let Some(state_dir) = self.state_dir() else {
            return;
        };
        let saved = Mutex::new((0_u64, SnapshotStats::default()));
        let mut kept = self.instances();
        let has_any = |it: &Instance| !it.registry().is_empty() || it.has_edges();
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
                Err(error) => log_not_saved(&tenant, &error),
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
}

/// Saves a tenant. Returns `None` if it has neither series nor waiting spans.
fn save_tenant(
    directory: &TenantDir,
    instance: &Instance,
) -> Result<Option<SnapshotStats>, SaveError> {
    let saved = directory.save(StateFile::Registry, |out| {
        let stats = instance.save(out)?;
        Ok((stats.entities > 0 || instance.has_edges()).then_some(stats))
    })?;
    if saved.is_some() {
        save_edges(directory, instance)?;
    }
    Ok(saved)
}

pub(crate) fn save_edges(directory: &TenantDir, instance: &Instance) -> Result<(), SaveError> {
    if instance.has_edges() {
        directory.save(StateFile::Edges, |out| {
            let items = instance.save_edges(out)?;
            Ok((items > 0).then_some(items))
        })?;
    }
    Ok(())
}

fn restore_edges(directory: &TenantDir, instance: &Instance) -> Result<(), LoadError> {
    match directory.open(StateFile::Edges)? {
        Some(file) => instance
            .restore_edges(file)
            .map_err(|error| directory.cannot_restore(StateFile::Edges, error)),
        None => Ok(()),
    }
}

pub(crate) fn log_not_saved(tenant: &TenantId, error: &SaveError) {
    let error = error_chain(error);
    tracing::error!(%tenant, %error, "cannot save the complete state of a tenant, the missing part restarts from 0 at the next start");
}

/// Returns how much of the time since a tenant was saved does not count as idle time, in
/// milliseconds. That is all of it, up to the time after which idle series end.
pub(crate) fn pause_ms(header: &SnapshotHeader, now_ms: i64, stale_ms: u128) -> i64 {
    let stale_ms = i64::try_from(stale_ms).unwrap_or(i64::MAX);
    now_ms.saturating_sub(header.saved_ms).clamp(0, stale_ms)
}
