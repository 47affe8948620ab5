//! The binary format of a spool record: a header with a checksum, and a payload. A segment file is a
//! sequence of records. docs/internals/spool-format.md describes the payloads, with their rows and shapes.
//!
//! A record has the number of samples that were written before it. So a reader that cannot read
//! one record knows from the next how many samples are missing.

use encoding::Fields;
use telemetry::Expected as _;

/// The first bytes of every record, by which a reader finds the next one after a damaged one.
pub(crate) const MARK: [u8; 4] = [0xf5, b'S', b'p', b'R'];

/// The size of the header in bytes.
pub(crate) const HEADER_BYTES: usize = 33;

/// The largest valid payload in bytes. A row is never split, so one with very many long series
/// makes a large record.
pub(crate) const MAX_PAYLOAD_BYTES: u32 = 64 << 20;

/// The size in bytes of the mark, the length and the checksum.
const UNCHECKED_BYTES: usize = 12;

/// The kind of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// Label sets, series and shapes that later records refer to.
    Definitions = 1,
    /// Samples.
    Samples = 2,
    /// Samples that were imported from another node, and that some destinations have already.
    Imported = 3,
}

/// The header of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Header {
    pub(crate) kind: Kind,
    /// The size of the payload in bytes.
    pub(crate) length: u32,
    /// The number of samples that were written before it.
    pub(crate) position: u64,
    /// The number of its samples.
    pub(crate) samples: u32,
    /// The time of its latest sample, in milliseconds since the Unix epoch.
    pub(crate) newest_ms: i64,
    checksum: u32,
}

/// A record that is not written yet.
#[derive(Clone, Debug)]
pub(crate) struct NewRecord {
    pub(crate) kind: Kind,
    /// Room for the header, and the payload.
    pub(crate) bytes: Vec<u8>,
    /// As in [`Header`].
    pub(crate) samples: u32,
    pub(crate) newest_ms: i64,
}

impl Header {
    /// Returns the position after its last sample.
    pub(crate) fn end(&self) -> u64 {
        self.position.saturating_add(self.samples.into())
    }

    /// Returns the size of the whole record in bytes.
    pub(crate) fn record_bytes(&self) -> u64 {
        HEADER_BYTES as u64 + u64::from(self.length)
    }

    /// Parses a header; `None` if the bytes are none.
    pub(crate) fn read(bytes: &[u8]) -> Option<Self> {
        let mut fields = Fields::new(bytes.strip_prefix(&MARK)?);
        let length = fields.u32().ok()?;
        let checksum = fields.u32().ok()?;
        let kind = match fields.byte().ok()? {
            1 => Kind::Definitions,
            2 => Kind::Samples,
            3 => Kind::Imported,
            _ => return None,
        };
        let header = Self {
            kind,
            length,
            position: fields.u64().ok()?,
            samples: fields.u32().ok()?,
            newest_ms: fields.i64().ok()?,
            checksum,
        };
        (length <= MAX_PAYLOAD_BYTES).then_some(header)
    }

    /// Returns whether the checksum of a whole record matches.
    pub(crate) fn is_intact(&self, record: &[u8]) -> bool {
        checksum(record) == Some(self.checksum)
    }
}

impl NewRecord {
    /// Writes the header. `position` is the number of samples that were written before it.
    pub(crate) fn seal(&mut self, position: u64) {
        let record = &mut self.bytes;
        let length = record.len().saturating_sub(HEADER_BYTES) as u32;
        put(record, 0, &MARK);
        put(record, 4, &length.to_le_bytes());
        put(record, 12, &[self.kind as u8]);
        put(record, 13, &position.to_le_bytes());
        put(record, 21, &self.samples.to_le_bytes());
        put(record, 25, &self.newest_ms.to_le_bytes());
        // The checksum comes last, because it covers the other fields.
        let checksum = checksum(record).expected().unwrap_or_default();
        put(record, 8, &checksum.to_le_bytes());
    }
}

/// Overwrites bytes of a record, which has room for them.
pub(super) fn put(record: &mut [u8], at: usize, bytes: &[u8]) {
    if let Some(place) = record.get_mut(at..at + bytes.len()).expected() {
        place.copy_from_slice(bytes);
    }
}

/// Returns the checksum of a record, without its mark and the checksum itself.
fn checksum(record: &[u8]) -> Option<u32> {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(record.get(4..8)?);
    hasher.update(record.get(UNCHECKED_BYTES..)?);
    Some(hasher.finalize())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(payload: &[u8]) -> Vec<u8> {
        let mut record = NewRecord {
            kind: Kind::Samples,
            bytes: [&[0; HEADER_BYTES], payload].concat(),
            samples: 3,
            newest_ms: -1,
        };
        record.seal(7);
        record.bytes
    }

    #[test]
    fn record_comes_back_and_no_flipped_bit_is_missed() {
        let sealed = record(b"payload");
        let header = Header::read(&sealed).unwrap();
        assert_eq!((header.kind, header.length), (Kind::Samples, 7));
        assert_eq!(
            (header.position, header.end(), header.newest_ms),
            (7, 10, -1)
        );
        assert!(header.is_intact(&sealed));
        for bit in 0..sealed.len() * 8 {
            let mut flipped = sealed.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            let missed = Header::read(&flipped).is_some_and(|header| header.is_intact(&flipped));
            assert!(!missed, "bit {bit}");
        }
    }
}
