//! The clean-shutdown marker of a single process: it tells whether the saved states are the newest ones.
//!
//! They are after a planned stop, and as long as the kernel has not restarted. After a loss of power, a file can
//! be complete and still older than a sample. Continuing it would make counters fall.

use std::hash::{BuildHasher as _, RandomState};
use std::path::{Path, PathBuf};
use std::{fmt, fs, io};

use lifecycle::durable_files;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::{SaveError, StateFile};

/// The marker looks like a file of a tenant, because the first and second 0.1.0 delete those at their start. So the states
/// from before a downgrade do not return after the next upgrade.
const DIRECTORY: &str = "last-run";
const FILE: StateFile = StateFile::Edges;

const FORMAT: u32 = 1;

/// A random id that Linux chooses at each boot: <https://man7.org/linux/man-pages/man4/random.4.html>.
const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";

/// The marker of the previous process, and then of this one.
pub(crate) struct LastRun {
    pub(crate) directory: PathBuf,
    /// Whether the states of the previous process can continue.
    pub(crate) is_trusted: bool,
    /// A secret for the checksums of states and the hashes of pushes. It changes if the states are not trusted,
    /// so that none of them can return later.
    pub(crate) seed: u64,
    /// Whether this process has written its marker.
    has_begun: Mutex<bool>,
}

#[derive(Deserialize, Serialize)]
struct Marker {
    format: u32,
    seed: u64,
    /// Empty if the system has none.
    boot_id: String,
    is_flushed: bool,
}

impl LastRun {
    /// Reads the marker in a state directory.
    pub(super) fn read(state_dir: &Path) -> Self {
        let directory = state_dir.join(DIRECTORY);
        // An unreadable marker counts as a missing one. That is the safe side: counters start at 0.
        let bytes = fs::read(directory.join(FILE.name())).unwrap_or_default();
        let marker = serde_json::from_slice::<Marker>(&bytes).ok();
        let trusted = marker.filter(|marker| marker.is_trusted(&boot_id()));
        Self {
            directory,
            is_trusted: trusted.is_some(),
            seed: trusted.map_or_else(|| RandomState::new().hash_one(0), |marker| marker.seed),
            has_begun: Mutex::new(false),
        }
    }

    /// Records that states are no longer flushed. Call this before each change of a state; only the first call writes.
    ///
    /// # Errors
    ///
    /// [`SaveError`]. Then changes must be flushed.
    pub(crate) fn begin(&self) -> Result<(), SaveError> {
        let mut has_begun = self.has_begun.lock();
        if !*has_begun {
            self.write(false).map_err(|source| SaveError {
                path: self.directory.clone(),
                source,
            })?;
            *has_begun = true;
        }
        Ok(())
    }

    /// Records that all states are flushed.
    ///
    /// # Errors
    ///
    /// The file system's error.
    pub(crate) fn end(&self) -> io::Result<()> {
        let mut has_begun = self.has_begun.lock();
        if std::mem::take(&mut *has_begun) {
            self.write(true)?;
        }
        Ok(())
    }

    fn write(&self, is_flushed: bool) -> io::Result<()> {
        let marker = Marker {
            format: FORMAT,
            seed: self.seed,
            boot_id: boot_id(),
            is_flushed,
        };
        durable_files::replace(&self.directory, FILE.name(), &serde_json::to_vec(&marker)?)
    }
}

/// Does not reveal the seed.
impl fmt::Debug for LastRun {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LastRun").finish_non_exhaustive()
    }
}

impl Marker {
    fn is_trusted(&self, boot_id: &str) -> bool {
        let is_same_boot = !boot_id.is_empty() && self.boot_id == boot_id;
        self.format == FORMAT && (self.is_flushed || is_same_boot)
    }
}

fn boot_id() -> String {
    let text = fs::read_to_string(BOOT_ID).unwrap_or_default();
    text.trim().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_version_is_trusted_only_in_its_own_boot() {
        let format = fixtures::Format::new(env!("CARGO_MANIFEST_DIR"), "last-run");
        for (_, kept) in format.kept().unwrap() {
            let mut marker: Marker = serde_json::from_slice(&kept).unwrap();
            format
                .check(FORMAT.into(), &serde_json::to_vec(&marker).unwrap())
                .unwrap();
            assert!(marker.is_trusted("first") && !marker.is_trusted("second"));
            marker.boot_id.clear();
            assert!(!marker.is_trusted(""), "a system without boot ids");
        }
    }
}
