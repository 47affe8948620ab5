//! The position up to which a tenant's samples have been exported to other nodes, in a file on the
//! exporting node.

use std::path::Path;

use super::checked_file;
use crate::spool::binary_fields::Fields;

const MAGIC: [u8; 8] = *b"spangave";
const FILE: &str = "handed-over";

/// The position in a tenant's spool up to which samples have been exported.
///
/// This node never sends a sample before it again, whatever its cursors say.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ExportedPosition {
    /// Identifies this spool of the tenant. If the node starts another one later, its positions
    /// begin at 0 again.
    pub(crate) generation: u64,
    /// The position after the last exported sample.
    pub(crate) position: u64,
}

impl ExportedPosition {
    /// Reads the file in a tenant's directory. Returns `None` if nothing was ever exported, or the
    /// file cannot be read.
    pub(crate) fn read(directory: &Path) -> Option<Self> {
        match checked_file::read(&directory.join(FILE), &MAGIC) {
            Ok(payload) => Self::of(&payload?),
            Err(error) => {
                tracing::error!(
                    error = %telemetry::error_chain(&error),
                    "cannot read which samples were handed over; some may be sent again"
                );
                None
            }
        }
    }

    /// Saves the file and syncs it.
    ///
    /// # Errors
    ///
    /// An error of the system. Then the previous file is still there.
    #[cfg(test)]
    pub(crate) fn write(self, directory: &Path) -> std::io::Result<()> {
        let mut payload = self.generation.to_le_bytes().to_vec();
        payload.extend_from_slice(&self.position.to_le_bytes());
        checked_file::write(&directory.join(FILE), &MAGIC, &payload, true)
    }

    fn of(payload: &[u8]) -> Option<Self> {
        let mut fields = Fields::new(payload);
        Some(Self {
            generation: fields.u64()?,
            position: fields.u64()?,
        })
    }
}
