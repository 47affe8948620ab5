//! The directory for saved states: a directory with some [`StateFile`]s for each tenant. See
//! docs/internals/adr/0051-save-the-state-at-each-collection.md.
//!
//! A single process flushes files only at a planned stop. Until then the kernel has them, which is enough after a
//! crash of the process. [`LastRun`] tells the next process whether it can trust them.

mod last_run;
mod loss_bound;
mod tenant_dir;

use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use lifecycle::durable_files::{if_found, remove_directory, sync_directory, sync_parent};
use lifecycle::run_in_parallel;
use model::TenantId;
use parking_lot::Mutex;

pub(crate) use self::last_run::LastRun;
use self::loss_bound::LossBound;
pub(crate) use self::tenant_dir::{HOME_SEED, LoadError, SaveError, StateFile, TenantDir};

/// The number of tenants whose files are flushed or deleted at the same time. Most of the time is spent
/// waiting for the disk, and concurrent writes are flushed together.
pub(crate) const CONCURRENT_FLUSHES: usize = 64;

/// The extension of the directory to which outdated states are moved.
const ASIDE: &str = "restored";

/// The state directory of a process.
#[derive(Debug)]
pub(crate) struct StateDir {
    path: PathBuf,
    /// Only a single process uses it. In a cluster, the voters know whether a state is the newest.
    pub(crate) last_run: LastRun,
    pub(crate) loss_bound: LossBound,
}

impl StateDir {
    pub(crate) fn open(path: PathBuf) -> Self {
        Self {
            last_run: LastRun::read(&path),
            loss_bound: LossBound::beside(&path),
            path,
        }
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    pub(crate) fn of(&self, tenant: &TenantId) -> TenantDir {
        TenantDir(self.path.join(tenant.directory()))
    }

    /// Returns all subdirectories: those of tenants, and that of [`LastRun`].
    ///
    /// # Errors
    ///
    /// The file system's error. It is no error if there is no state directory yet.
    pub(crate) fn directories(&self) -> io::Result<Vec<TenantDir>> {
        let mut directories = Vec::new();
        for entry in if_found(fs::read_dir(&self.path))?.into_iter().flatten() {
            let entry = entry?;
            // The state directory may be a file system of its own.
            if entry.file_type()?.is_dir() && entry.file_name() != "lost+found" {
                directories.push(TenantDir(entry.path()));
            }
        }
        directories.sort_by(|a, b| a.0.cmp(&b.0));
        Ok(directories)
    }

    /// Flushes all files and directories to disk, so that they survive a loss of power.
    ///
    /// # Errors
    ///
    /// One of the file system's errors.
    pub(crate) fn flush(&self) -> io::Result<()> {
        let flushed = Mutex::new(Ok(()));
        run_in_parallel(CONCURRENT_FLUSHES, self.directories()?, |directory| {
            if let Err(error) = directory.flush() {
                *flushed.lock() = Err(error);
            }
        });
        if_found(sync_directory(&self.path))?;
        sync_parent(&self.path)?;
        flushed.into_inner()
    }

    /// Moves all states to another directory, from which nothing is restored. That takes one rename, whatever the
    /// number of tenants. Call [`flush`](Self::flush) afterwards, and [`remove_aside`](Self::remove_aside) to
    /// delete them.
    ///
    /// # Errors
    ///
    /// The file system's error, for example if the state directory is a mount point. Then nothing
    /// has changed.
    pub(crate) fn move_aside(&self) -> io::Result<()> {
        // Renaming a symbolic link would move only the link. Anything else that is not a directory
        // is not ours.
        if self.path.is_symlink() || !self.path.is_dir() {
            return Err(ErrorKind::NotADirectory.into());
        }
        let aside = self.aside();
        fs::create_dir_all(&aside)?;
        // An earlier process may have ended before it had deleted its own.
        let mut places = (0_u32..).map(|number| aside.join(number.to_string()));
        let free = places.find(|place| !place.exists());
        fs::rename(&self.path, free.unwrap_or(aside))?;
        fs::create_dir(&self.path)
    }

    /// Deletes states that were moved aside, also by earlier processes, until `should_continue` returns
    /// `false`.
    pub(crate) fn remove_aside(&self, should_continue: impl Fn() -> bool) {
        let aside = self.aside();
        for place in entries(&aside) {
            for tenant in entries(&place) {
                if !should_continue() {
                    return;
                }
                // Anything that stays is tried again after the next start.
                let _ = fs::remove_dir_all(tenant);
            }
            let _ = fs::remove_dir(place);
        }
        let _ = fs::remove_dir(aside);
    }

    /// Deletes all states of a tenant.
    ///
    /// # Errors
    ///
    /// The file system's error. Then some files may remain.
    pub(crate) fn remove(&self, tenant: &TenantId) -> io::Result<()> {
        remove_directory(self.of(tenant).path())?;
        let mut places = entries(&self.aside()).into_iter();
        places.try_for_each(|place| remove_directory(&place.join(tenant.directory())))
    }

    fn aside(&self) -> PathBuf {
        self.path.with_extension(ASIDE)
    }

    /// Ends a planned stop, of a single process or in a cluster. Unless it `has_saved_all`, the next process reports a loss.
    pub(crate) fn end_planned_stop(&self, has_saved_all: bool) {
        if has_saved_all {
            self.loss_bound.end();
        }
        // The marker comes last, and only after success, because it makes the next process trust the files after a
        // reboot.
        if let Err(error) = self.flush().and_then(|()| self.last_run.end()) {
            let (path, error) = (self.path().display(), telemetry::error_chain(&error));
            tracing::warn!(%path, %error, "cannot flush the state directory, the saved series may not survive a reboot");
        }
    }
}

/// Returns the entries of a directory, or none if it cannot be read.
fn entries(directory: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory).into_iter().flatten();
    entries
        .filter_map(|entry| Some(entry.ok()?.path()))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn state_moved_aside_is_not_restored_and_deleted_later() {
        let directory = tempfile::tempdir().unwrap();
        let state_dir = StateDir::open(directory.path().join("state"));
        let [a, b] = ["a", "b"].map(|id| TenantId::parse(id).unwrap());
        // The second time, the directory still has the states that were moved before.
        for _ in 0..2 {
            for tenant in [&a, &b] {
                state_dir
                    .of(tenant)
                    .write(StateFile::Edges, b"spans")
                    .unwrap();
            }
            assert_eq!(state_dir.directories().unwrap().len(), 2);
            state_dir.move_aside().unwrap();
            state_dir.flush().unwrap();
            assert_eq!(state_dir.directories().unwrap().len(), 0);
        }
        let left = || {
            let places = entries(&state_dir.aside()).into_iter();
            places.flat_map(|place| entries(&place)).collect::<Vec<_>>()
        };
        assert_eq!(left().len(), 4);
        state_dir.remove(&a).unwrap();
        let left_of_b = left();
        assert!(left_of_b.len() == 2 && left_of_b.iter().all(|left| left.ends_with(b.directory())));
        state_dir.remove_aside(|| false);
        assert_eq!(left(), left_of_b);
        state_dir.remove_aside(|| true);
        assert!(!state_dir.aside().exists());
    }
}
