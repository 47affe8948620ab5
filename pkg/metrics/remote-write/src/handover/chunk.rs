//! The binary format of a chunk of samples, which one node sends to another.
//!
//! It begins with `spanhand`, a version, and a CRC-32 of everything after that. Then come the
//! tenant and the origin of the samples, and records as in a segment of the spool. Their positions
//! are those in the spool of the source.

use encoding::Fields;
use model::TenantId;
use telemetry::Expected as _;

use crate::spool::definitions::Definitions;
use crate::spool::record::{HEADER_BYTES, Header, Kind};
use crate::spool::row_encoding::Values;
use crate::spool::{SamplesReader, SpoolImport};

pub(super) const MAGIC: [u8; 8] = *b"spanhand";

/// The only version that is read.
pub(super) const VERSION: u32 = 1;

/// The reason why a chunk cannot be imported.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChunkError {
    /// The chunk is damaged.
    #[error("chunk is damaged: {problem}")]
    Damaged {
        /// What is wrong with it.
        problem: &'static str,
    },
    /// The chunk has another version.
    #[error("chunk has the unsupported version {version}")]
    Version {
        /// The version of the chunk.
        version: u32,
    },
}

fn damaged(problem: &'static str) -> ChunkError {
    ChunkError::Damaged { problem }
}

/// The origin of the samples in a chunk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Origin {
    pub(crate) tenant: TenantId,
    /// The node that exports them.
    pub(crate) source: String,
    /// Identifies the tenant's spool on that node. If the node comes back, it starts another one.
    pub(crate) generation: u64,
    /// The position of the first sample in that spool.
    pub(crate) first: u64,
    /// The position after the last.
    pub(crate) end: u64,
}

/// A valid chunk.
#[derive(Debug)]
pub(crate) struct Chunk<'a> {
    pub(crate) origin: Origin,
    records: &'a [u8],
}

impl<'a> Chunk<'a> {
    /// Decodes and validates a chunk.
    ///
    /// # Errors
    ///
    /// [`ChunkError`].
    pub(crate) fn read(bytes: &'a [u8]) -> Result<Self, ChunkError> {
        let rest = bytes.strip_prefix(&MAGIC);
        let mut fields =
            Fields::new(rest.ok_or(damaged("it does not begin with the magic bytes"))?);
        let version = fields.u32().map_err(|_| damaged("it is too short"))?;
        if version != VERSION {
            return Err(ChunkError::Version { version });
        }
        let checksum = fields.u32().map_err(|_| damaged("it is too short"))?;
        if crc32fast::hash(fields.rest()) != checksum {
            return Err(damaged("its checksum does not match"));
        }
        let chunk = Self::fields(&mut fields).ok_or(damaged("its header cannot be read"))?;
        // Every row is checked before any is written to the spool.
        chunk
            .walk(0, None)
            .ok_or(damaged("a record cannot be read"))?;
        Ok(chunk)
    }

    fn fields(fields: &mut Fields<'a>) -> Option<Self> {
        let origin = Origin {
            tenant: TenantId::parse(fields.text().ok()?).ok()?,
            source: fields.text().ok()?.to_owned(),
            generation: fields.u64().ok()?,
            first: fields.u64().ok()?,
            end: fields.u64().ok()?,
        };
        let records = fields.bytes().ok()?;
        fields.is_empty().then_some(Self { origin, records })
    }

    /// Writes the samples from a position on to `into`.
    pub(crate) fn replay(&self, from: u64, into: &mut SpoolImport) {
        // An error is impossible: `read` has checked everything.
        let _ = self.walk(from, Some(into)).expected();
    }

    /// Reads every row, and writes those from a position on to `sink`, if there is one. Returns
    /// `None` if something cannot be read.
    fn walk(&self, from: u64, mut sink: Option<&mut SpoolImport>) -> Option<()> {
        let mut definitions = Definitions::complete();
        let mut values = Values::default();
        let (mut left, mut position) = (self.records, self.origin.first);
        while !left.is_empty() {
            let header = Header::read(left.get(..HEADER_BYTES)?)?;
            let length = usize::try_from(header.record_bytes()).ok()?;
            let (record, rest) = left.split_at_checked(length)?;
            left = rest;
            if !header.is_intact(record) {
                return None;
            }
            let payload = record.get(HEADER_BYTES..)?;
            if header.kind == Kind::Definitions {
                definitions.add(payload)?;
                continue;
            }
            if header.position < position || header.end() > self.origin.end {
                return None;
            }
            position = header.position;
            let mut rows = SamplesReader::new(header.kind, payload, &definitions)?;
            if let Some(sink) = &mut sink {
                sink.begin_record(rows.head);
            }
            while position < header.end() {
                let row = rows.row()?;
                position += match sink.as_deref_mut().filter(|_| position >= from) {
                    Some(sink) => sink.add_row(&mut rows, row, &mut values)?,
                    None => rows.skip(row, &mut values)?,
                };
            }
            if position != header.end() || !rows.is_at_end() {
                return None;
            }
        }
        Some(())
    }
}
