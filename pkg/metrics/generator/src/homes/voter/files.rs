//! The files `roster.json`, `votes.json` and `sample-bounds.json`. See docs/internals/formats.md.
//!
//! Errors are only logged. A full disk must not stop the samples of a cluster.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{fs, io};

use homes::{SampleBounds, Stored, Vote};
use lifecycle::durable_files::{self, if_found};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use telemetry::{LogThrottle, error_chain};

use crate::homes::SETTING_LOG_INTERVAL;

const ROSTER: &str = "roster.json";
/// The name of a roster that could not be replaced. It is shorter, so that the directory needs no more space.
const OUTDATED_ROSTER: &str = "roster.old";
const VOTES: &str = "votes.json";
const BOUNDS: &str = "sample-bounds.json";
const FORMAT: u32 = 1;

/// The votes by tenant.
pub(super) type Votes = BTreeMap<String, Vote>;

/// The result of the last write of `roster.json`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum RosterFile {
    /// It has all votes.
    #[default]
    Current,
    /// The write has failed. The next process will know that it lacks votes.
    SetAside,
    /// The disk allows no change, so the next process would take earlier votes for the last ones.
    Misleading,
}

/// The files of one generator.
#[derive(Debug)]
pub(super) struct Files {
    directory: PathBuf,
    instance_id: String,
    log: LogThrottle,
}

#[derive(Serialize, Deserialize)]
struct File<T> {
    format: u32,
    instance_id: String,
    content: T,
}

#[derive(Serialize, Deserialize)]
struct SavedVotes {
    memory: u64,
    tenants: Votes,
}

impl Files {
    pub(super) fn new(directory: &Path, instance_id: &str) -> Self {
        Self {
            directory: directory.to_owned(),
            instance_id: instance_id.to_owned(),
            log: LogThrottle::new(SETTING_LOG_INTERVAL),
        }
    }

    pub(super) fn read_roster(&self) -> Option<Stored> {
        self.or_log(ROSTER, self.read(ROSTER))?
    }

    /// Returns the last roster that was written before a write failed.
    pub(super) fn read_outdated_roster(&self) -> Option<Stored> {
        let stored = self.or_log(OUTDATED_ROSTER, self.read(OUTDATED_ROSTER))?;
        stored.map(Stored::outdated)
    }

    pub(super) fn write_roster(&self, stored: &Stored) -> RosterFile {
        if self.or_log(ROSTER, self.write(ROSTER, stored)).is_some() {
            self.remove(OUTDATED_ROSTER);
            return RosterFile::Current;
        }
        let set_aside = self.or_log(ROSTER, self.set_roster_aside());
        set_aside.map_or(RosterFile::Misleading, |()| RosterFile::SetAside)
    }

    /// Keeps the next process from taking the stored votes for complete. This works on a full disk.
    fn set_roster_aside(&self) -> io::Result<()> {
        let path = self.directory.join(ROSTER);
        if fs::exists(&path)? {
            fs::rename(&path, self.directory.join(OUTDATED_ROSTER))
                .or_else(|_| fs::remove_file(&path))?;
            durable_files::sync_parent(&path)?;
        }
        Ok(())
    }

    pub(super) fn remove_roster(&self) {
        self.remove(OUTDATED_ROSTER);
        self.remove(ROSTER);
    }

    /// Returns the memory and the votes of the previous process, if that stopped as planned.
    pub(super) fn read_votes(&self) -> Option<(u64, Votes)> {
        let SavedVotes { memory, tenants } = self.or_log(VOTES, self.read(VOTES))??;
        Some((memory, tenants))
    }

    pub(super) fn write_votes(&self, memory: u64, tenants: Votes) {
        self.or_log(VOTES, self.write(VOTES, SavedVotes { memory, tenants }));
    }

    pub(super) fn remove_votes(&self) {
        self.remove(VOTES);
    }

    pub(super) fn read_bounds(&self) -> Option<SampleBounds> {
        self.or_log(BOUNDS, self.read(BOUNDS))?
    }

    pub(super) fn write_bounds(&self, bounds: &SampleBounds) {
        // Outdated bounds would permit samples that are out of order.
        if self.or_log(BOUNDS, self.write(BOUNDS, bounds)).is_none() {
            self.remove_bounds();
        }
    }

    pub(super) fn remove_bounds(&self) {
        self.remove(BOUNDS);
    }

    fn remove(&self, name: &str) {
        self.or_log(name, durable_files::remove_file(&self.directory.join(name)));
    }

    /// Returns `None` if there is no file, or that of a node with another id.
    fn read<T: DeserializeOwned>(&self, name: &str) -> io::Result<Option<T>> {
        let Some(bytes) = if_found(fs::read(self.directory.join(name)))? else {
            return Ok(None);
        };
        let file: File<T> = serde_json::from_slice(&bytes)?;
        if file.format != FORMAT {
            return Err(io::Error::other(format!(
                "it has the unknown format {}",
                file.format
            )));
        }
        Ok((file.instance_id == self.instance_id).then_some(file.content))
    }

    fn write(&self, name: &str, content: impl Serialize) -> io::Result<()> {
        let file = File {
            format: FORMAT,
            instance_id: self.instance_id.clone(),
            content,
        };
        durable_files::replace(&self.directory, name, &serde_json::to_vec(&file)?)
    }

    fn or_log<T>(&self, name: &str, result: io::Result<T>) -> Option<T> {
        if let Err(error) = &result
            && self.log.admit().is_some()
        {
            tracing::error!(
                path = %self.directory.join(name).display(),
                error = %error_chain(error),
                "cannot use a file with the votes of this generator, continuing without it; check the disk, or a \
                 restart can reset counters"
            );
        }
        result.ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_version_of_the_files_is_read_whole_but_only_by_its_generator() {
        for (format, name) in [
            ("roster", ROSTER),
            ("votes", VOTES),
            ("sample-bounds", BOUNDS),
        ] {
            let format = fixtures::Format::new(env!("CARGO_MANIFEST_DIR"), format);
            let versions = format.kept().unwrap();
            assert!(!versions.is_empty());
            for (_, kept) in versions {
                let [from, to] = [(); 2].map(|()| tempfile::tempdir().unwrap());
                fs::write(from.path().join(name), kept).unwrap();
                let [read, written] =
                    [&from, &to].map(|directory| Files::new(directory.path(), "g-1"));
                read.read_roster()
                    .inspect(|stored| _ = written.write_roster(stored));
                read.read_bounds()
                    .inspect(|bounds| written.write_bounds(bounds));
                if let Some((memory, votes)) = read.read_votes() {
                    written.write_votes(memory, votes);
                }
                format
                    .check(FORMAT.into(), &fs::read(to.path().join(name)).unwrap())
                    .unwrap();
                let other = Files::new(from.path(), "g-2");
                assert_eq!((other.read_roster(), other.read_votes()), (None, None));
            }
        }
    }
}
