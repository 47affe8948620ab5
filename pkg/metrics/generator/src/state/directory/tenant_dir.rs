//! The state files of one tenant, and the format of a saved state. See docs/internals/formats.md.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use encoding::Fields;
use lifecycle::durable_files::{self, Replacement, if_found, sync_directory};
use model::TenantId;
use prost::Message as _;
use proto::cluster::SavedHome;
use registry::RestoreError;
use xxhash_rust::xxh3::{Xxh3, xxh3_64_with_seed};

use crate::state::pieces;

/// The first bytes of a saved state. Its version, a checksum and a [`SavedHome`] follow.
const MAGIC: [u8; 8] = *b"spanhome";
const VERSION: u32 = 1;

/// The first bytes of a state that is outdated, or not complete yet.
const INVALID: [u8; 8] = [0; 8];

/// The seed for the checksum of the file `home`. The voters decide whether its state is outdated.
pub(crate) const HOME_SEED: u64 = 0;

/// A state file of a tenant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StateFile {
    /// The two files to which a single process writes its state in turn.
    First,
    Second,
    /// In a cluster: the states and increments that no other generator has taken.
    Home,
    /// The next content of `Home`, until it is complete.
    NextHome,
    /// In a cluster: the waiting spans that no other generator has taken.
    Edges,
    /// In a cluster: the spans of the request store that no other generator has taken.
    Requests,
    /// With `Edges`, the parts of a state as a single process of the first or second 0.1.0 saves and reads them.
    Registry,
    Learned,
    Activity,
}

/// The state directory of a tenant.
#[derive(Clone, Debug)]
pub(crate) struct TenantDir(pub(super) PathBuf);

/// An error for a state that could not be written.
#[derive(Debug, thiserror::Error)]
#[error("cannot write {}", path.display())]
pub(crate) struct SaveError {
    pub(super) path: PathBuf,
    #[source]
    pub(super) source: io::Error,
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

impl StateFile {
    const ALL: [Self; 9] = [
        Self::First,
        Self::Second,
        Self::Home,
        Self::NextHome,
        Self::Edges,
        Self::Requests,
        Self::Registry,
        Self::Learned,
        Self::Activity,
    ];

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::First => "state.0",
            Self::Second => "state.1",
            Self::Home => "home",
            Self::NextHome => "home.new",
            Self::Edges => "edges",
            Self::Requests => "requests",
            Self::Registry => "registry",
            Self::Learned => "learned",
            Self::Activity => "activity",
        }
    }
}

impl TenantDir {
    pub(crate) fn path(&self) -> &Path {
        &self.0
    }

    fn file(&self, file: StateFile) -> PathBuf {
        self.0.join(file.name())
    }

    /// Writes a state, and returns its size in bytes. [`load`](Self::load) needs the same `seed` for the checksum.
    ///
    /// # Errors
    ///
    /// [`SaveError`].
    pub(crate) fn save(
        &self,
        file: StateFile,
        saved: &SavedHome,
        seed: u64,
    ) -> Result<u64, SaveError> {
        let pieces = pieces::of_saved(saved.clone());
        let message: Vec<&[u8]> = pieces.iter().map(|piece| &**piece).collect();
        let mut hasher = Xxh3::with_seed(seed);
        for piece in &message {
            hasher.update(piece);
        }
        let checksum = hasher.digest().to_le_bytes();
        let header = [&MAGIC[..], &VERSION.to_le_bytes(), &checksum].concat();
        self.overwrite(file, &header, &message)
    }

    /// Replaces the file `home` atomically, and flushes it. Returns its size in bytes.
    ///
    /// # Errors
    ///
    /// [`SaveError`]. Then the file has its old content, or after a call of `before_rename` perhaps its new one.
    pub(crate) fn replace_home(
        &self,
        saved: &SavedHome,
        seed: u64,
        before_rename: impl FnOnce(),
    ) -> Result<u64, SaveError> {
        let (next, path) = (self.file(StateFile::NextHome), self.file(StateFile::Home));
        let new_directories = self.0.ancestors().take_while(|it| !it.exists()).count();
        // A part of the file would take room on a full disk.
        let bytes = (self.save(StateFile::NextHome, saved, seed))
            .inspect_err(|_| drop(fs::remove_file(&next)))?;
        let replace = || {
            File::open(&next)?.sync_all()?;
            before_rename();
            Replacement::of(&path).via(&next).finish()?;
            self.0
                .ancestors()
                .skip(1)
                .take(new_directories)
                .try_for_each(sync_directory)
        };
        replace()
            .map(|()| bytes)
            .map_err(|source| SaveError { path, source })
    }

    /// Deletes the state files, so that no loss of power brings the file `home` back.
    ///
    /// # Errors
    ///
    /// [`SaveError`], if that file may remain. On a disk that cannot be read, it does if it `has_existed`.
    pub(crate) fn remove_home(&self, has_existed: bool) -> Result<(), SaveError> {
        let path = self.file(StateFile::Home);
        match self.clear().and(self.flush()) {
            // A read-only file system also refuses to delete a file that does not exist.
            Err(source) if path.try_exists().unwrap_or(has_existed) => {
                Err(SaveError { path, source })
            }
            _ => Ok(()),
        }
    }

    /// Writes bytes that have checksums of their own.
    ///
    /// # Errors
    ///
    /// [`SaveError`].
    pub(crate) fn write(&self, file: StateFile, bytes: &[u8]) -> Result<u64, SaveError> {
        self.overwrite(file, &[], &[bytes])
    }

    /// Writes a file in place, which is ten times as fast as replacing it, and mostly needs no free space.
    fn overwrite(&self, file: StateFile, header: &[u8], body: &[&[u8]]) -> Result<u64, SaveError> {
        let path = self.file(file);
        let open = || {
            File::options()
                .write(true)
                .create(true)
                .truncate(false)
                .open(&path)
        };
        let write = || {
            let file = match if_found(open())? {
                Some(file) => file,
                None => fs::create_dir_all(&self.0).and_then(|()| open())?,
            };
            let mut length = header.len() as u64;
            for piece in body {
                file.write_all_at(piece, length)?;
                length += piece.len() as u64;
            }
            if file.metadata()?.len() > length {
                file.set_len(length)?;
            }
            // The header comes last, so that an interrupted write does not look like damage.
            file.write_all_at(header, 0).map(|()| length)
        };
        write().map_err(|source| SaveError { path, source })
    }

    /// Marks a state as outdated, if the file exists.
    ///
    /// # Errors
    ///
    /// [`SaveError`].
    pub(crate) fn invalidate(&self, file: StateFile) -> Result<(), SaveError> {
        let path = self.file(file);
        let opened = File::options().write(true).open(&path);
        let written = if_found(opened.and_then(|file| file.write_all_at(&INVALID, 0)));
        written
            .map(drop)
            .map_err(|source| SaveError { path, source })
    }

    /// Reads a state; `None` if the file is missing, outdated or was not completed.
    ///
    /// # Errors
    ///
    /// [`LoadError`].
    pub(crate) fn load(
        &self,
        file: StateFile,
        seed: u64,
    ) -> Result<Option<(TenantId, SavedHome)>, LoadError> {
        let bytes = self.read(file)?;
        if bytes.is_empty() || bytes.starts_with(&INVALID) {
            return Ok(None);
        }
        let (tenant, saved) = decode(&bytes, seed).map_err(|error| self.cannot_restore(error))?;
        self.is_of(&tenant)?;
        Ok(Some((tenant, saved)))
    }

    /// Returns the content of a file; empty if it does not exist.
    ///
    /// # Errors
    ///
    /// [`LoadError::Open`].
    pub(crate) fn read(&self, file: StateFile) -> Result<Bytes, LoadError> {
        let path = self.file(file);
        let bytes = if_found(fs::read(&path)).map_err(|source| LoadError::Open { path, source })?;
        Ok(bytes.unwrap_or_default().into())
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

    /// Adds the path of the directory to an error.
    pub(crate) fn cannot_restore(&self, source: RestoreError) -> LoadError {
        let path = self.0.clone();
        LoadError::Restore { path, source }
    }

    /// Deletes the state files, and the directory if it is empty then.
    ///
    /// # Errors
    ///
    /// The file system's error. Then some files may remain.
    pub(crate) fn clear(&self) -> io::Result<()> {
        for file in StateFile::ALL {
            if_found(fs::remove_file(self.file(file)))?;
        }
        // The directory may contain files that are not ours.
        let _ = fs::remove_dir(&self.0);
        Ok(())
    }

    /// Deletes the parts that a planned stop wrote for 0.1.0, so that no loss of power brings them back.
    ///
    /// # Errors
    ///
    /// The file system's error.
    pub(crate) fn remove_parts(&self) -> io::Result<()> {
        if_found(fs::remove_file(self.file(StateFile::Edges)))?;
        durable_files::remove_file(&self.file(StateFile::Registry))
    }

    /// Flushes the files to disk, or the removal of the directory.
    ///
    /// # Errors
    ///
    /// The file system's error.
    pub(crate) fn flush(&self) -> io::Result<()> {
        for file in StateFile::ALL {
            if_found(File::open(self.file(file)).and_then(|file| file.sync_all()))?;
        }
        // The removal of a directory is a change of its parent.
        let existing = self.0.ancestors().find(|directory| directory.exists());
        existing.map_or(Ok(()), sync_directory)
    }
}

fn decode(bytes: &Bytes, seed: u64) -> Result<(TenantId, SavedHome), RestoreError> {
    let mut fields = Fields::new(bytes);
    if fields.array()? != MAGIC {
        return Err(RestoreError::Foreign);
    }
    let version = fields.u32()?;
    if version != VERSION {
        return Err(RestoreError::Version { version });
    }
    if fields.u64()? != xxh3_64_with_seed(fields.rest(), seed) {
        return Err(RestoreError::damaged("its checksum is wrong"));
    }
    let saved = SavedHome::decode(bytes.slice_ref(fields.rest()));
    let saved = saved.map_err(|_| RestoreError::damaged("its message cannot be read"))?;
    let tenant = TenantId::parse(&saved.tenant)
        .map_err(|_| RestoreError::damaged("its tenant id is invalid"))?;
    Ok((tenant, saved))
}

#[cfg(test)]
mod tests {
    use proto::cluster::{
        AppliedIncrements, ExternalLabels, Increments, StateVersion, TenantState,
    };

    use super::*;

    fn saved() -> SavedHome {
        let (source, incarnation) = ("g-1".to_owned(), 5);
        SavedHome {
            tenant: "acme".to_owned(),
            state: Some(TenantState {
                version: Some(StateVersion { term: 1, number: 2 }),
                registry: "series".into(),
                applied: vec![AppliedIncrements {
                    source: source.clone(),
                    incarnation,
                    sequence: 3,
                    applied_ms: 4,
                }],
                pushes: "pushes".into(),
                labels: Some(ExternalLabels {
                    names: vec!["a".to_owned()],
                    values: vec!["b".to_owned()],
                }),
                ..TenantState::default()
            }),
            increments: vec![Increments {
                source,
                incarnation,
                sequence: 6,
                spans: 7,
                registry: "counts".into(),
                ..Increments::default()
            }],
            tenures: Vec::new(),
        }
    }

    fn written() -> Bytes {
        let root = tempfile::tempdir().unwrap();
        let directory = TenantDir(root.path().join("tenant"));
        // The state replaces a longer one.
        directory.write(StateFile::Home, &[7; 1_000]).unwrap();
        directory.save(StateFile::Home, &saved(), 0).unwrap();
        directory.read(StateFile::Home).unwrap()
    }

    #[test]
    fn every_version_of_the_file_is_read() {
        let format = fixtures::Format::new(env!("CARGO_MANIFEST_DIR"), "home");
        format.check(VERSION.into(), &written()).unwrap();
        for (version, kept) in format.kept().unwrap() {
            assert_eq!(decode(&kept.into(), 0).unwrap().1, saved(), "{version}");
        }
    }

    #[test]
    fn state_that_is_written_in_pieces_is_read() {
        let root = tempfile::tempdir().unwrap();
        let (directory, mut large) = (TenantDir(root.path().join("tenant")), saved());
        large.state.as_mut().unwrap().registry = vec![7; pieces::LARGE_BYTES].into();
        directory.save(StateFile::First, &large, 9).unwrap();
        let written = directory.read(StateFile::First).unwrap();
        assert!(decode(&written, 9).unwrap().1 == large);
    }

    #[test]
    fn changed_or_missing_bytes_and_another_seed_are_noticed() {
        let written = written();
        assert!(decode(&written, 1).is_err());
        for place in 0..written.len() {
            let mut changed = written.to_vec();
            changed[place] ^= 1;
            for damaged in [changed.into(), written.slice(..place)] {
                assert!(decode(&damaged, 0).is_err(), "{place}");
            }
        }
    }
}
