//! The origin of blocks: a random id of the directory that they were written in.
//!
//! The name of a node is not suitable, because a node can be renamed and keep its blocks.

use std::fmt;
use std::fs;
use std::io;
use std::path::Path;

use lifecycle::durable_files;
use serde::{Deserialize, Serialize};

/// The file with the id, in the directory of recent spans.
const FILE: &str = "origin.id";

/// The id of a generator's directory of recent spans.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Origin(u64);

impl Origin {
    /// Reads the id of a directory, or creates one. A new id may not be on disk until
    /// [`Origin::ensure_saved`] succeeds, so that a node starts on a full disk.
    pub(crate) fn of(directory: &Path) -> io::Result<Self> {
        let path = directory.join(FILE);
        let origin = match fs::read_to_string(&path) {
            // With a new id, the copies of this directory's blocks would count twice.
            Ok(text) => Self::parse(text.trim()).ok_or_else(|| {
                io::Error::other("the file is damaged; restore it, or delete its whole directory")
            }),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                let origin = Self(rand::random());
                match origin.ensure_saved(directory) {
                    Err(error) if !is_disk_full(&error) => Err(error),
                    _ => Ok(origin),
                }
            }
            Err(error) => Err(error),
        };
        origin.map_err(|error| io::Error::other(format!("{}: {error}", path.display())))
    }

    /// Writes the id unless its file exists. No block may be uploaded before, because it would
    /// count twice under the next id.
    pub(crate) fn ensure_saved(self, directory: &Path) -> io::Result<()> {
        if directory.join(FILE).try_exists()? {
            return Ok(());
        }
        durable_files::replace(directory, FILE, format!("{self}\n").as_bytes())
    }

    pub(crate) fn parse(text: &str) -> Option<Self> {
        let number = u64::from_str_radix(text, 16).ok();
        number.filter(|_| text.len() == 16).map(Self)
    }
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

fn is_disk_full(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn id_is_created_on_a_full_disk_and_saved_later() {
        let directory = tempfile::tempdir().unwrap();
        let unfinished = directory.path().join("origin.id.new");
        std::os::unix::fs::symlink("/dev/full", &unfinished).unwrap();
        let origin = Origin::of(directory.path()).unwrap();
        assert!(is_disk_full(
            &origin.ensure_saved(directory.path()).unwrap_err()
        ));

        fs::remove_file(unfinished).unwrap();
        origin.ensure_saved(directory.path()).unwrap();
        assert_eq!(Origin::of(directory.path()).unwrap(), origin);
    }

    #[test]
    fn a_directory_keeps_its_id_and_a_damaged_one_is_not_replaced() {
        let [one, other] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let origin = Origin::of(one.path()).unwrap();
        assert_eq!(Origin::of(one.path()).unwrap(), origin);
        assert_ne!(Origin::of(other.path()).unwrap(), origin);

        fs::write(one.path().join("origin.id"), "00000000000000ff\n").unwrap();
        assert_eq!(Origin::of(one.path()).unwrap(), Origin(255));
        fs::write(one.path().join("origin.id"), "00ff").unwrap();
        let error = Origin::of(one.path()).unwrap_err().to_string();
        assert!(error.contains("origin.id: the file is damaged"), "{error}");
    }
}
