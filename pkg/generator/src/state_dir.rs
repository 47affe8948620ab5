//! The directory for the state that a planned stop saves: a directory with some [`StateFile`]s
//! for each tenant.
//!
//! A file is written completely or not at all. It has to be gone before its tenant gets the first
//! push after a start, because a later crash must not bring an old state back. To achieve this
//! quickly, the whole directory is renamed at once, and its files are deleted later.

use std::fs::{self, File};
use std::io::{self, BufReader, BufWriter, ErrorKind};
use std::path::{Path, PathBuf};

use durable_files::{if_found, remove_directory, sync_directory, sync_parent};
use model::TenantId;
use registry::RestoreError;
use telemetry::error_chain;

/// The number of tenants that are saved, or whose states are deleted, at the same time. Most of the
/// time is spent waiting for the disk, and concurrent writes are flushed together: saving 2,000
/// tenants takes 1.8 s with eight at a time and 1.0 s with 64.
pub(crate) const CONCURRENT_SAVES: usize = 64;

/// A state file of a tenant.
#[derive(Clone, Copy, Debug)]
pub(crate) enum StateFile {
    /// The series.
    Registry,
    /// The spans that wait for their counterpart in the service graph.
    Edges,
    /// What service graphs have learned about targets. In a cluster it is part of the home's state.
    Learned,
    /// The verdict and the charts. In a cluster they are part of the home's state.
    Activity,
    /// In a cluster, instead of the series: what no other generator has taken.
    Home,
}

impl StateFile {
    const ALL: [Self; 5] = [
        Self::Registry,
        Self::Edges,
        Self::Learned,
        Self::Activity,
        Self::Home,
    ];

    fn name(self) -> &'static str {
        match self {
            Self::Registry => "registry",
            Self::Edges => "edges",
            Self::Learned => "learned",
            Self::Activity => "activity",
            Self::Home => "home",
        }
    }

    /// Returns the temporary name while the file is being written.
    fn unfinished(self) -> String {
        format!("{}.unfinished", self.name())
    }
}

/// The state directory of a process.
#[derive(Clone, Debug)]
pub(crate) struct StateDir(PathBuf);

/// The extension of the directory to which restored states are moved.
const ASIDE: &str = "restored";

/// An error for a state that could not be written.
#[derive(Debug, thiserror::Error)]
#[error("cannot write {}", path.display())]
pub(crate) struct SaveError {
    path: PathBuf,
    #[source]
    source: io::Error,
}

/// An error for a state that could not be used.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LoadError {
    /// The file cannot be opened.
    #[error("cannot open {}", path.display())]
    Open {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    /// The file cannot be restored.
    #[error("cannot use {}", path.display())]
    Restore {
        path: PathBuf,
        #[source]
        source: RestoreError,
    },
    /// The file is in the directory of another tenant.
    #[error("{} belongs to tenant {tenant}", path.display())]
    Misplaced { path: PathBuf, tenant: TenantId },
}

impl SaveError {
    pub(crate) fn log(&self, tenant: &TenantId) {
        let error = error_chain(self);
        tracing::error!(%tenant, %error, "cannot save the complete state of a tenant, the missing part restarts from 0 at the next start");
    }
}

impl StateDir {
    pub(crate) fn new(path: PathBuf) -> Self {
        Self(path)
    }

    pub(crate) fn path(&self) -> &Path {
        &self.0
    }

    /// Returns the directories of tenants.
    ///
    /// # Errors
    ///
    /// The file system's error. It is no error if there is no state directory yet.
    pub(crate) fn tenants(&self) -> io::Result<Vec<TenantDir>> {
        let entries = if_found(fs::read_dir(&self.0))?;
        let mut tenants = Vec::new();
        for entry in entries.into_iter().flatten() {
            let entry = entry?;
            if entry.file_type()?.is_dir() {
                tenants.push(TenantDir(entry.path()));
            }
        }
        tenants.sort_by(|a, b| a.0.cmp(&b.0));
        Ok(tenants)
    }

    /// Flushes the directory and its parent to disk, so that added and removed tenants survive a
    /// loss of power.
    ///
    /// # Errors
    ///
    /// The file system's error.
    pub(crate) fn sync(&self) -> io::Result<()> {
        sync_directory(&self.0)?;
        sync_parent(&self.0)
    }

    /// Moves all states to another directory, from which nothing is restored. Call
    /// [`sync`](Self::sync) afterwards, and [`remove_aside`](Self::remove_aside) to delete them.
    ///
    /// # Errors
    ///
    /// The file system's error, for example if the state directory is a mount point. Then nothing
    /// has changed.
    pub(crate) fn move_aside(&self) -> io::Result<()> {
        // Renaming a symbolic link would move only the link. Anything else that is not a directory
        // is not ours.
        if self.0.is_symlink() || !self.0.is_dir() {
            return Err(ErrorKind::NotADirectory.into());
        }
        let aside = self.aside();
        fs::create_dir_all(&aside)?;
        // An earlier process may have ended before it had deleted its own.
        let mut places = (0_u32..).map(|number| aside.join(number.to_string()));
        let free = places.find(|place| !place.exists());
        fs::rename(&self.0, free.unwrap_or(aside))?;
        fs::create_dir(&self.0)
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
        self.0.with_extension(ASIDE)
    }

    pub(crate) fn of(&self, tenant: &TenantId) -> TenantDir {
        TenantDir(self.0.join(tenant.directory()))
    }
}

/// The state directory of a tenant.
#[derive(Clone, Debug)]
pub(crate) struct TenantDir(PathBuf);

/// Returns the entries of a directory, or none if it cannot be read.
fn entries(directory: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory).into_iter().flatten();
    entries
        .filter_map(|entry| Some(entry.ok()?.path()))
        .collect()
}

impl TenantDir {
    /// Creates the directory. Errors are ignored here, because [`save`](Self::save) reports them.
    pub(crate) fn create(&self) {
        let _ = fs::create_dir_all(&self.0);
    }

    fn file(&self, file: StateFile) -> PathBuf {
        self.0.join(file.name())
    }

    /// Writes a file and flushes it to disk. It survives a loss of power once [`StateDir::sync`]
    /// has flushed the directory. If `write` returns `None`, there is nothing to save and no file
    /// is kept.
    ///
    /// # Errors
    ///
    /// [`SaveError`]. Then there is no file.
    pub(crate) fn save<T>(
        &self,
        file: StateFile,
        write: impl FnOnce(BufWriter<&File>) -> io::Result<Option<T>>,
    ) -> Result<Option<T>, SaveError> {
        let path = self.0.join(file.unfinished());
        let saved = self.save_as(&path, file, write);
        if !matches!(&saved, Ok(Some(_))) {
            // Anything left over is removed at the next start.
            let _ = fs::remove_file(&path);
            let _ = fs::remove_dir(&self.0);
        }
        saved.map_err(|source| SaveError { path, source })
    }

    fn save_as<T>(
        &self,
        path: &Path,
        file: StateFile,
        write: impl FnOnce(BufWriter<&File>) -> io::Result<Option<T>>,
    ) -> io::Result<Option<T>> {
        fs::create_dir_all(&self.0)?;
        let unfinished = File::create(path)?;
        let saved = write(BufWriter::new(&unfinished))?;
        if saved.is_some() {
            unfinished.sync_all()?;
            fs::rename(path, self.file(file))?;
            sync_directory(&self.0)?;
        }
        Ok(saved)
    }

    /// Opens a file. Returns `None` if it does not exist.
    ///
    /// # Errors
    ///
    /// [`LoadError::Open`].
    pub(crate) fn open(&self, file: StateFile) -> Result<Option<BufReader<File>>, LoadError> {
        let path = self.file(file);
        let file =
            if_found(File::open(&path)).map_err(|source| LoadError::Open { path, source })?;
        Ok(file.map(BufReader::new))
    }

    /// Checks that the directory belongs to a tenant.
    ///
    /// # Errors
    ///
    /// [`LoadError::Misplaced`].
    pub(crate) fn is_of(&self, tenant: &TenantId) -> Result<(), LoadError> {
        if self.0.ends_with(tenant.directory()) {
            return Ok(());
        }
        Err(LoadError::Misplaced {
            path: self.0.clone(),
            tenant: tenant.clone(),
        })
    }

    /// Adds the path of the file to an error.
    pub(crate) fn cannot_restore(&self, file: StateFile, source: RestoreError) -> LoadError {
        LoadError::Restore {
            path: self.file(file),
            source,
        }
    }

    /// Deletes the state files, including unfinished ones, and the directory if it is empty. Call
    /// [`StateDir::sync`] afterwards to make this survive a loss of power.
    ///
    /// # Errors
    ///
    /// The file system's error. Then some files may remain.
    pub(crate) fn clear(&self) -> io::Result<()> {
        for file in StateFile::ALL {
            for path in [self.file(file), self.0.join(file.unfinished())] {
                if_found(fs::remove_file(path))?;
            }
        }
        // The directory may contain other files of the tenant.
        if fs::remove_dir(&self.0).is_err() {
            return sync_directory(&self.0);
        }
        Ok(())
    }

    pub(crate) fn path(&self) -> &Path {
        &self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn state_moved_aside_is_not_restored_and_deleted_later() {
        let directory = tempfile::tempdir().unwrap();
        let state_dir = StateDir::new(directory.path().join("state"));
        let [a, b] = ["a", "b"].map(|id| TenantId::parse(id).unwrap());
        // The second time, the directory still has the states that were moved before.
        for _ in 0..2 {
            for tenant in [&a, &b] {
                let write = |mut out: BufWriter<&File>| {
                    io::Write::write_all(&mut out, b"series")?;
                    Ok(Some(()))
                };
                let saved = state_dir.of(tenant).save(StateFile::Registry, write);
                assert_eq!(saved.unwrap(), Some(()));
            }
            assert_eq!(state_dir.tenants().unwrap().len(), 2);
            state_dir.move_aside().unwrap();
            state_dir.sync().unwrap();
            assert_eq!(state_dir.tenants().unwrap().len(), 0);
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
