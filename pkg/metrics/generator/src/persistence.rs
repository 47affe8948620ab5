//! Restores all tenants at a start, and completes their states at a planned stop.
//!
//! docs/concepts/guarantees.md describes what survives a restart.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use lifecycle::{Shutdown, TaskGroup, run_in_parallel};
use model::TenantId;
use parking_lot::Mutex;
use proto::cluster::TenantState;
use registry::{Snapshot, SnapshotStats};
use telemetry::error_chain;

use crate::homes::{Homes, Voter};
use crate::state::directory::{CONCURRENT_FLUSHES, LoadError, StateFile, TenantDir};
use crate::tenants::Tenants;
use crate::tenants::instance::{Instance, restore_series};

/// The number of tenants that are restored at the same time. Restoring needs CPU time and memory.
const CONCURRENT_RESTORES: usize = 4;

/// The time between two measurements of the spans that a crash would lose.
const MEASURING_INTERVAL: Duration = Duration::from_secs(1);

/// The files of a start that this process will not keep up to date. They have to be removed before the
/// first push.
#[derive(Debug)]
#[must_use = "states that are not removed would be restored again after a crash"]
pub struct RestoredStates {
    tenants: Arc<Tenants>,
    outdated: Vec<TenantDir>,
    /// The directories whose file `home` stays, because it has counts that are in no sample.
    spilled: Vec<TenantDir>,
    /// Whether the whole state directory is outdated.
    is_all: bool,
    /// `None` outside a cluster.
    voter: Option<Voter>,
}

impl RestoredStates {
    /// Removes the files, and completes the start of the restored tenants.
    pub fn remove(self) {
        self.voter.iter().for_each(Voter::remove_saved_votes);
        let Some(state_dir) = &self.tenants.state_dir else {
            return;
        };
        if self.is_all && state_dir.move_aside().is_ok() {
            log_if_not_removed(state_dir.path(), state_dir.flush());
        } else {
            run_in_parallel(CONCURRENT_FLUSHES, self.outdated, |directory| {
                let removed = directory.clear().and_then(|()| directory.flush());
                log_if_not_removed(directory.path(), removed);
            });
        }
        run_in_parallel(CONCURRENT_FLUSHES, self.spilled, |directory| {
            let removed = directory.remove_parts().and_then(|()| directory.flush());
            log_if_not_removed(directory.path(), removed);
        });
        if self.voter.is_none() {
            run_in_parallel(CONCURRENT_FLUSHES, self.tenants.all(), |(tenant, _)| {
                let directory = state_dir.of(&tenant);
                log_if_not_removed(directory.path(), directory.remove_parts());
            });
            for (_, instance) in self.tenants.all() {
                instance.prepare_for_pushes(&self.tenants);
            }
        }
    }
}

fn log_if_not_removed(path: &Path, removed: io::Result<()>) {
    if let Err(error) = removed {
        let (path, error) = (path.display(), error_chain(&error));
        tracing::error!(%path, %error, "cannot delete a restored state; after a crash, counters would go back to its values");
    }
}

/// Restores the tenants of the previous process. Blocks.
pub(crate) fn restore(tenants: &Arc<Tenants>, homes: Option<&Homes>) -> RestoredStates {
    let mut read = RestoredStates {
        tenants: Arc::clone(tenants),
        outdated: Vec::new(),
        spilled: Vec::new(),
        is_all: false,
        voter: homes.map(Homes::restore_votes),
    };
    let Some(state_dir) = &tenants.state_dir else {
        return read;
    };
    let keeps_list = homes.is_some_and(|homes| homes.restore_awaited_generators(state_dir));
    let (last_run, path) = (&state_dir.last_run, state_dir.path().display());
    let mut directories = state_dir.directories().unwrap_or_else(|error| {
        tenants.dependencies.metrics.restore_failures.inc();
        let error = error_chain(&error);
        tracing::warn!(%path, %error, "cannot list saved series, all counters restart from 0");
        read.is_all = true;
        Vec::new()
    });
    if homes.is_none() && last_run.is_trusted {
        directories.retain(|directory| directory.path() != last_run.directory);
        read.outdated = restore_each(tenants, &directories, |directory| {
            restore_latest(tenants, directory, last_run.seed)
        });
        return read;
    }
    if homes.is_none() && last_run.directory.exists() {
        tenants.dependencies.metrics.restore_failures.inc();
        tracing::warn!(%path, "the machine has restarted or changed since spanmill ended without a planned stop; saved series may be outdated, so all counters restart from 0");
    }
    restore_each(tenants, &directories, |directory| {
        // A single process has become a generator of a cluster.
        if let Some(homes) = homes.filter(|_| last_run.is_trusted)
            && let Some((_, tenant, state)) = load_latest(directory, last_run.seed)?
        {
            homes.restore_single(&tenant, state);
            return Ok(Some(SnapshotStats::default()));
        }
        restore_once(tenants, homes, directory)
    });
    let spilled = homes.map(Homes::spill_directories).unwrap_or_default();
    read.is_all |= !directories.is_empty() && spilled.is_empty() && !keeps_list;
    (read.spilled, read.outdated) = directories
        .into_iter()
        .partition(|it| spilled.contains(it.path()));
    read
}

/// Reports a crash of the previous process. Starts the threads that limit and measure what the next one loses.
pub(crate) fn prepare_for_crashes(
    tenants: &Arc<Tenants>,
    homes: Option<Homes>,
    tasks: &TaskGroup,
    shutdown: &Shutdown,
) {
    let Some(state_dir) = tenants.state_dir.clone() else {
        return;
    };
    if let Some(spans) = state_dir.loss_bound.read() {
        tenants.dependencies.metrics.crash_spans.inc_by(spans);
        tracing::warn!(
            spans,
            "the previous process ended without saving its counts, and may have lost about this many acknowledged spans"
        );
    }
    if let Some(homes) = homes.clone() {
        let shutdown = shutdown.clone();
        tasks.spawn_thread("spill-files", move || homes.run_spills(&shutdown));
    }
    let (tenants, shutdown) = (Arc::clone(tenants), shutdown.clone());
    tasks.spawn_thread("unsaved-spans", move || {
        state_dir.loss_bound.record(0);
        while !shutdown.wait_blocking(MEASURING_INTERVAL) {
            let spans = match &homes {
                Some(homes) => homes.unsaved_spans(),
                None => {
                    // Holding all instances during a long round would delay a deletion.
                    let ids = Vec::from_iter(tenants.all().into_iter().map(|(id, _)| id));
                    ids.iter()
                        .filter_map(|id| Some(tenants.get(id)?.uncollected_spans()))
                        .sum()
                }
            };
            state_dir.loss_bound.record(spans);
        }
    });
}

/// Restores directories, and logs the result. Returns those from which nothing was restored.
fn restore_each(
    tenants: &Tenants,
    directories: &[TenantDir],
    restore: impl Fn(&TenantDir) -> Result<Option<SnapshotStats>, LoadError> + Sync,
) -> Vec<TenantDir> {
    let metrics = &tenants.dependencies.metrics;
    let results = Mutex::new((SnapshotStats::default(), Vec::new()));
    run_in_parallel(
        CONCURRENT_RESTORES,
        directories.iter().collect(),
        |directory| {
            let restored = restore(directory).unwrap_or_else(|error| {
            metrics.restore_failures.inc();
            let error = error_chain(&error);
            tracing::warn!(%error, "cannot restore the series of a tenant, its counters restart from 0");
            None
        });
            let (total, unused) = &mut *results.lock();
            match restored {
                Some(stats) => {
                    total.series += stats.series;
                    total.entities += stats.entities;
                }
                None => unused.push(directory.clone()),
            }
        },
    );
    let (total, unused) = results.into_inner();
    if let tenants @ 1.. = (directories.len() - unused.len()) as u64 {
        metrics.tenants_restored.inc_by(tenants);
        metrics.series_restored.inc_by(total.series);
        let (series, label_sets) = (total.series, total.entities);
        tracing::info!(tenants, series, label_sets, "series restored");
    }
    unused
}

/// Restores the state of a single process. Its file stays.
fn restore_latest(
    tenants: &Tenants,
    directory: &TenantDir,
    seed: u64,
) -> Result<Option<SnapshotStats>, LoadError> {
    let Some((file, _, state)) = load_latest(directory, seed)? else {
        return Ok(None);
    };
    start(tenants, directory, &state, |instance| {
        instance.note_restored_file(file)
    })
}

/// Reads the state of a single process, with the file that has it.
fn load_latest(
    directory: &TenantDir,
    seed: u64,
) -> Result<Option<(StateFile, TenantId, TenantState)>, LoadError> {
    // A damaged file is an error only if the other one has no state either.
    let mut without_state = Ok(None);
    // If both files are valid, the process ended before any sample showed the newer one. Either can continue.
    for file in [StateFile::First, StateFile::Second] {
        match directory.load(file, seed) {
            Ok(Some((tenant, saved))) => {
                return Ok(Some((file, tenant, saved.state.unwrap_or_default())));
            }
            Ok(None) => {}
            Err(error) => without_state = Err(error),
        }
    }
    without_state
}

/// Restores files that last only from a planned stop to the next start: those of a cluster, and of 0.1.0.
fn restore_once(
    tenants: &Tenants,
    homes: Option<&Homes>,
    directory: &TenantDir,
) -> Result<Option<SnapshotStats>, LoadError> {
    let restore_edges = |instance: &Instance| {
        instance.waiting_spans().restore_file(directory);
        instance.waiting_requests().restore_file(directory);
    };
    let registry = directory.read(StateFile::Registry)?;
    if registry.is_empty() {
        // The series of a cluster are read when this generator becomes the home again.
        let Some(tenant) = homes.map_or(Ok(None), |homes| homes.restore(directory))? else {
            return Ok(None);
        };
        let restored = tenants.with_instance(&tenant, restore_edges);
        return Ok(restored.ok().map(|()| SnapshotStats::default()));
    }
    let state = TenantState {
        registry,
        learned: directory.read(StateFile::Learned)?,
        activity: directory.read(StateFile::Activity)?,
        ..TenantState::default()
    };
    start(tenants, directory, &state, restore_edges)
}

/// Starts an instance with a state, and passes it to `complete`. Returns `None` if the tenant is being deleted.
fn start(
    tenants: &Tenants,
    directory: &TenantDir,
    state: &TenantState,
    complete: impl FnOnce(&Instance),
) -> Result<Option<SnapshotStats>, LoadError> {
    let dependencies = &tenants.dependencies;
    let damaged = |error| directory.cannot_restore(error);
    let snapshot = Snapshot::open(&state.registry[..]).map_err(damaged)?;
    let header = snapshot.header().clone();
    directory.is_of(&header.tenant)?;
    dependencies.clock.recheck_if_far_from(header.saved_ms);
    let (config, lanes) = (tenants.config_of(&header.tenant), dependencies.max_lanes);
    let (registry, stats) =
        restore_series(state, snapshot, &config, lanes, tenants.corrected_time())
            .map_err(damaged)?;
    let Ok(instance) = tenants.start_restored(&header, registry, state) else {
        return Ok(None);
    };
    complete(&instance);
    Ok(Some(stats))
}

/// Saves the tenants of a single process a last time, so that their states also survive a reboot. Blocks.
pub(crate) fn save(tenants: &Tenants) {
    let Some(state_dir) = &tenants.state_dir else {
        return;
    };
    let (mut saved, mut series) = (0, 0);
    let failures = &tenants.dependencies.metrics.save_failures;
    let earlier_failures = failures.get();
    for (_, instance) in tenants.all() {
        if instance.save_and_close(state_dir) {
            saved += 1;
            series += instance.registry().active().series;
        }
    }
    state_dir.end_planned_stop(failures.get() == earlier_failures);
    if saved > 0 {
        tracing::info!(tenants = saved, series, "series saved for the next start");
    }
}
