//! The files with the positions up to which a tenant's samples have been exported to other nodes,
//! or imported from them.

use std::io;
use std::path::Path;

use encoding::{Fields, put_bytes, put_varint};

use crate::spool::checked_file;

const EXPORTED_MAGIC: [u8; 8] = *b"spangave";
const EXPORTED_FILE: &str = "handed-over";

const MAGIC: [u8; 8] = *b"spantook";
const FILE: &str = "taken-over";

/// The most sources that are remembered. That is more nodes than a cluster loses while one of them
/// retries.
const MAX_SOURCES: usize = 64;

/// The position for each source, which prevents a repeated chunk from being imported twice.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ImportedPositions {
    /// The source of the latest import is the last one.
    sources: Vec<Source>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Source {
    id: String,
    generation: u64,
    position: u64,
}

/// Reads the position after the last exported sample from a tenant's directory. This node never
/// sends a sample before it again, whatever its cursors say. Returns `None` if nothing was ever
/// exported, or the file cannot be read.
pub(crate) fn exported_position(directory: &Path) -> Option<u64> {
    let payload = checked_file::read(&directory.join(EXPORTED_FILE), &EXPORTED_MAGIC);
    let payload = payload.unwrap_or_else(|error| {
        tracing::error!(
            error = %telemetry::error_chain(&error),
            "cannot read which samples were handed over; some may be sent again"
        );
        None
    })?;
    let mut fields = Fields::new(&payload);
    let _generation = fields.u64().ok()?;
    fields.u64().ok()
}

/// Saves the position up to which samples of a generation of the spool have been exported, as the first 0.1.0 does.
#[cfg(test)]
pub(crate) fn write_exported_position(directory: &Path, generation: u64, position: u64) {
    let payload = [generation, position].map(u64::to_le_bytes).concat();
    checked_file::write(
        &directory.join(EXPORTED_FILE),
        &EXPORTED_MAGIC,
        &payload,
        true,
    )
    .unwrap();
}

impl ImportedPositions {
    /// Reads the file in a tenant's directory. Returns no positions if it is missing or cannot be
    /// read.
    pub(crate) fn read(directory: &Path) -> Self {
        match checked_file::read(&directory.join(FILE), &MAGIC) {
            Ok(payload) => payload.and_then(|it| Self::of(&it)).unwrap_or_default(),
            Err(error) => {
                tracing::warn!(
                    error = %telemetry::error_chain(&error),
                    "cannot read which samples were imported; if they are sent again, they are delivered twice"
                );
                Self::default()
            }
        }
    }

    /// Returns the position up to which samples of a source have been imported.
    pub(crate) fn position(&self, id: &str, generation: u64) -> u64 {
        let mut sources = self.sources.iter();
        let known = sources.find(|source| source.id == id && source.generation == generation);
        known.map_or(0, |source| source.position)
    }

    /// Sets the position up to which samples of a source have been imported.
    pub(crate) fn set_position(&mut self, id: &str, generation: u64, position: u64) {
        self.sources
            .retain(|source| source.id != id || source.generation != generation);
        if self.sources.len() >= MAX_SOURCES {
            self.sources.remove(0);
        }
        self.sources.push(Source {
            id: id.to_owned(),
            generation,
            position,
        });
    }

    /// Saves the file.
    ///
    /// # Errors
    ///
    /// An error of the system. Then the previous file is still there.
    pub(crate) fn write(&self, directory: &Path, syncs: bool) -> io::Result<()> {
        let mut payload = Vec::new();
        put_varint(&mut payload, self.sources.len() as u64);
        for source in &self.sources {
            put_bytes(&mut payload, source.id.as_bytes());
            payload.extend_from_slice(&source.generation.to_le_bytes());
            payload.extend_from_slice(&source.position.to_le_bytes());
        }
        checked_file::write(&directory.join(FILE), &MAGIC, &payload, syncs)
    }

    fn of(payload: &[u8]) -> Option<Self> {
        let mut fields = Fields::new(payload);
        let mut sources = Vec::new();
        for _ in 0..fields.index().ok()?.min(MAX_SOURCES) {
            sources.push(Source {
                id: fields.text().ok()?.to_owned(),
                generation: fields.u64().ok()?,
                position: fields.u64().ok()?,
            });
        }
        Some(Self { sources })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_latest_sources_are_known_after_a_restart() {
        let directory = tempfile::tempdir().unwrap();
        let mut imported = ImportedPositions::read(directory.path());
        for number in 0..MAX_SOURCES as u64 {
            imported.set_position("host", number, 10 * number);
        }
        imported.set_position("host", 0, 7);
        imported.set_position("other", 0, 8);
        imported.write(directory.path(), true).unwrap();
        let mut read = ImportedPositions::read(directory.path());
        assert_eq!(read, imported);
        for (id, generation, want) in [
            ("host", 0, 7),
            ("other", 0, 8),
            ("host", 2, 20),
            ("host", 1, 0),
            ("nobody", 0, 0),
        ] {
            assert_eq!(read.position(id, generation), want, "{id} {generation}");
        }
        std::fs::write(directory.path().join(FILE), b"spantook").unwrap();
        read = ImportedPositions::read(directory.path());
        assert_eq!(read, ImportedPositions::default());
    }
}
