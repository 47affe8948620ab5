//! Reads files with credentials and certificates, and notices when they are replaced.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use settings::Secret;
use xxhash_rust::xxh3::xxh3_128;

use crate::error::SetupError;

/// Remembers a digest of each file that was read.
#[derive(Debug, Default)]
pub struct Files(BTreeMap<PathBuf, u128>);

impl Files {
    /// Reads a file that a setting names. Blocks.
    ///
    /// # Errors
    ///
    /// A file that cannot be read.
    pub(crate) fn read(&mut self, path: &Path) -> Result<Vec<u8>, SetupError> {
        let contents = std::fs::read(path).map_err(|source| SetupError::File {
            path: path.to_owned(),
            source,
        })?;
        self.0.insert(path.to_owned(), xxh3_128(&contents));
        Ok(contents)
    }

    /// Reads a file with a secret, without leading and trailing white space. Blocks.
    ///
    /// # Errors
    ///
    /// A file that cannot be read.
    pub fn read_text(&mut self, path: &Path) -> Result<String, SetupError> {
        let text = self.read(path)?;
        Ok(String::from_utf8_lossy(&text).trim().to_owned())
    }

    /// Returns whether no file was read.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns whether a file has other contents than when it was read, or can no longer be read.
    /// Blocks.
    ///
    /// Compares contents, because the modification time may stay the same: Kubernetes updates a
    /// mounted secret by changing a symbolic link.
    pub fn have_changed(&self) -> bool {
        self.0.iter().any(|(path, digest)| {
            let now = std::fs::read(path).map(|contents| xxh3_128(&contents));
            now.ok() != Some(*digest)
        })
    }
}

/// Returns a secret of the settings, or the contents of the file that is named in its place.
pub fn secret_or_file(
    secret: &Secret,
    file: &str,
    files: &mut Files,
) -> Result<String, SetupError> {
    if !secret.is_empty() || file.is_empty() {
        return Ok(secret.expose().to_owned());
    }
    files.read_text(Path::new(file))
}
