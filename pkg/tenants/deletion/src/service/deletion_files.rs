//! Persists the commands to delete tenants, with one small file per tenant.
//!
//! The next process finishes deletions that were interrupted, and knows the finished ones.

use std::fs;
use std::io;
use std::path::PathBuf;

use lifecycle::durable_files;
use model::TenantId;
use serde::{Deserialize, Serialize};
use telemetry::error_chain;

/// A command to delete a tenant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DeletionCommand {
    /// Time of the command, in milliseconds since the Unix epoch. Later commands for the same
    /// tenant have a higher value.
    pub(crate) at_ms: u64,
    /// Whether an operator gave the command on this node. This node then also cleans up what all
    /// nodes share, such as settings in a bucket.
    pub(crate) is_first: bool,
}

impl DeletionCommand {
    /// Combines two commands, so that everything is done that either of them requires. An
    /// unfinished command may require more than a new one, and a late message must not lower the
    /// timestamp.
    pub(crate) fn merge(self, other: Self) -> Self {
        Self {
            at_ms: self.at_ms.max(other.at_ms),
            is_first: self.is_first || other.is_first,
        }
    }
}

/// The format version that is written.
const FORMAT: u32 = 1;

/// The content of a file.
#[derive(Serialize, Deserialize)]
struct FileContent {
    format: u32,
    #[serde(flatten)]
    command: DeletionCommand,
}

/// A directory with one file per tenant.
#[derive(Clone, Debug)]
pub(crate) struct DeletionFiles(PathBuf);

/// A file that cannot be written or removed.
#[derive(Debug, thiserror::Error)]
#[error("cannot record the deletion of the tenant in {}", path.display())]
pub struct DeletionFileError {
    path: PathBuf,
    #[source]
    source: io::Error,
}

impl DeletionFiles {
    /// Uses a directory. It is created with the first file.
    pub(crate) fn new(directory: PathBuf) -> Self {
        Self(directory)
    }

    /// Writes the file of a tenant. It is durable when this returns. Blocks.
    ///
    /// # Errors
    ///
    /// [`DeletionFileError`]. The file may exist or not then.
    pub(crate) fn set(
        &self,
        tenant: &TenantId,
        command: DeletionCommand,
    ) -> Result<(), DeletionFileError> {
        let write = || durable_files::replace(&self.0, &tenant.directory(), &to_bytes(command)?);
        self.checked(write())
    }

    /// Reads the file of a tenant. Files of a later version and damaged ones are logged and left in
    /// place. Blocks.
    pub(crate) fn read(&self, tenant: &TenantId) -> Option<DeletionCommand> {
        let path = self.path_of(tenant);
        match from_bytes(&fs::read(&path).ok()?) {
            Ok(command) => Some(command),
            Err(problem) => {
                let path = path.display();
                tracing::warn!(%path, problem, "cannot read the file of an unfinished deletion");
                None
            }
        }
    }

    /// Removes the file of a tenant, if there is one. Blocks.
    ///
    /// # Errors
    ///
    /// [`DeletionFileError`]. The file may exist or not then.
    pub(crate) fn clear(&self, tenant: &TenantId) -> Result<(), DeletionFileError> {
        self.checked(durable_files::remove_file(&self.path_of(tenant)))
    }

    /// Reads all files. Blocks.
    pub(crate) fn all(&self) -> Vec<(TenantId, DeletionCommand)> {
        let entries = durable_files::if_found(fs::read_dir(&self.0)).unwrap_or_else(|error| {
            let (path, error) = (self.0.display(), error_chain(&error));
            tracing::warn!(%path, %error, "cannot list unfinished deletions of tenants");
            None
        });
        let entries = entries.into_iter().flatten();
        let names = entries.filter_map(|entry| entry.ok()?.file_name().into_string().ok());
        let tenants = names.filter_map(|name| TenantId::from_directory(&name));
        tenants
            .filter_map(|tenant| self.read(&tenant).map(|command| (tenant, command)))
            .collect()
    }

    fn path_of(&self, tenant: &TenantId) -> PathBuf {
        self.0.join(tenant.directory())
    }

    fn checked(&self, result: io::Result<()>) -> Result<(), DeletionFileError> {
        result.map_err(|source| DeletionFileError {
            path: self.0.clone(),
            source,
        })
    }
}

fn to_bytes(command: DeletionCommand) -> serde_json::Result<Vec<u8>> {
    serde_json::to_vec(&FileContent {
        format: FORMAT,
        command,
    })
}

fn from_bytes(bytes: &[u8]) -> Result<DeletionCommand, String> {
    let written: FileContent = serde_json::from_slice(bytes).map_err(|error| error.to_string())?;
    match written.format {
        FORMAT => Ok(written.command),
        other => Err(format!(
            "it has the format {other}, but this version reads only {FORMAT}"
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deletion_files_survive_a_restart_until_they_are_cleared() {
        let root = tempfile::tempdir().unwrap();
        let pending = DeletionFiles::new(root.path().join("deletions"));
        let (acme, globex) = (TenantId::parse("acme"), TenantId::parse("Globex"));
        let (acme, globex) = (acme.unwrap(), globex.unwrap());
        assert_eq!(pending.all(), []);
        pending.clear(&acme).unwrap();
        let command = |at_ms| DeletionCommand {
            at_ms,
            is_first: false,
        };
        pending.set(&acme, command(1)).unwrap();
        pending.set(&globex, command(2)).unwrap();
        pending.clear(&acme).unwrap();
        let again = DeletionFiles::new(root.path().join("deletions"));
        assert_eq!(again.all(), [(globex, command(2))]);
        assert_eq!(again.read(&acme), None);
        // Written by a later version, or damaged.
        for text in [r#"{"format":2,"at_ms":1,"is_first":true}"#, "{", ""] {
            fs::write(again.path_of(&acme), text).unwrap();
            assert_eq!(again.read(&acme), None, "{text}");
        }
    }

    #[test]
    fn late_command_does_not_weaken_an_unfinished_one() {
        let command = |at_ms, is_first| DeletionCommand { at_ms, is_first };
        assert_eq!(command(5, false).merge(command(7, true)), command(7, true));
        assert_eq!(command(7, true).merge(command(5, false)), command(7, true));
        assert_eq!(
            command(7, false).merge(command(5, false)),
            command(7, false)
        );
    }

    #[test]
    fn file_format_matches_its_version() {
        let format = fixtures::Format::new(env!("CARGO_MANIFEST_DIR"), "deletion-order");
        let command = DeletionCommand {
            at_ms: 1_700_000_000_000,
            is_first: true,
        };
        let written = to_bytes(command).unwrap();
        format.check(FORMAT.into(), &written).unwrap();
        for (version, bytes) in format.kept().unwrap() {
            assert_eq!(from_bytes(&bytes), Ok(command), "{version}");
        }
    }
}
