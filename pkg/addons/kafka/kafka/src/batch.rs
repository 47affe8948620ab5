//! Reads Kafka's record batches: <https://kafka.apache.org/documentation/#recordbatch>.

use std::ops::Range;

mod decompression;

pub use self::decompression::Decompressor;

/// The size of a batch without its records.
const HEADER_BYTES: usize = 61;

/// Bits of a batch's attributes.
const CODEC: u16 = 0b111;
const LOG_APPEND_TIME: u16 = 1 << 3;
const DELETE_HORIZON: u16 = 1 << 6;

/// A batch as the broker stores it.
#[derive(Debug)]
pub struct Batch {
    /// Its offsets. After a compaction, not all of them have a record.
    pub offsets: Range<i64>,
    /// The epoch of the leader that has stored it; -1 if there is none.
    pub leader_epoch: i32,
    /// The number of its records.
    pub records: u32,
    /// Its highest timestamp, in milliseconds since the Unix epoch; -1 if there is none.
    pub last_ms: i64,
    base_ms: i64,
    attributes: u16,
    bytes: Vec<u8>,
}

/// A record of a batch. A missing key or value is empty.
#[derive(Debug)]
pub struct BatchRecord<'a> {
    /// Its offset.
    pub offset: i64,
    /// Its timestamp, in milliseconds since the Unix epoch.
    pub timestamp_ms: Option<i64>,
    /// Its key.
    pub key: &'a [u8],
    /// Its value.
    pub value: &'a [u8],
    headers: &'a [u8],
}

/// The reason why the records of a batch are skipped.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum BatchError {
    /// The decompressed records have more than this many bytes.
    #[error(
        "the batch has more than {0} bytes after decompression; let the producer write smaller batches, or raise memory_limit"
    )]
    TooLarge(usize),
    /// The batch cannot be read.
    #[error(
        "the batch is damaged, or compressed in a format before Kafka 0.11; check the producer and the topic's message.format.version"
    )]
    Unreadable,
}

impl Batch {
    /// Reads the header. Returns `None` if that is invalid.
    pub fn new(bytes: Vec<u8>) -> Option<Self> {
        // The indexes follow from the header's layout: https://kafka.apache.org/documentation/#recordbatch.
        let first = i64::from_be_bytes(field(&bytes, 0)?);
        let last_delta = u32::from_be_bytes(field(&bytes, 23)?);
        Some(Self {
            offsets: first..first.checked_add(i64::from(last_delta) + 1)?,
            leader_epoch: i32::from_be_bytes(field(&bytes, 12)?),
            attributes: u16::from_be_bytes(field(&bytes, 21)?),
            base_ms: i64::from_be_bytes(field(&bytes, 27)?),
            last_ms: i64::from_be_bytes(field(&bytes, 35)?),
            records: u32::from_be_bytes(field(&bytes, 57)?),
            bytes,
        })
    }

    /// Returns its stored size.
    pub fn bytes(&self) -> usize {
        self.bytes.len()
    }

    /// Returns its buffer.
    pub fn into_buffer(self) -> Vec<u8> {
        self.bytes
    }

    /// Returns the timestamp of its first record; 0 if a compaction has replaced that in the header.
    pub fn first_ms(&self) -> i64 {
        if self.attributes & (DELETE_HORIZON | LOG_APPEND_TIME) == DELETE_HORIZON {
            return 0;
        }
        self.timestamp_ms(0).min(self.last_ms)
    }

    /// Takes the first record from the result of [`Decompressor::records`]. Returns `None` if there is no valid one.
    pub fn take_record<'a>(&self, records: &mut &'a [u8]) -> Option<BatchRecord<'a>> {
        let (_attributes, mut fields) = take_bytes(records)?.split_first()?;
        let timestamp_ms = self.timestamp_ms(take_varint(&mut fields)?);
        let offset = self.offsets.start.checked_add(take_varint(&mut fields)?)?;
        let (key, value) = (take_bytes(&mut fields)?, take_bytes(&mut fields)?);
        let _header_count = take_varint(&mut fields)?;
        self.offsets.contains(&offset).then_some(BatchRecord {
            offset,
            timestamp_ms: (timestamp_ms > 0).then_some(timestamp_ms),
            key,
            value,
            headers: fields,
        })
    }

    fn timestamp_ms(&self, delta_ms: i64) -> i64 {
        if self.attributes & LOG_APPEND_TIME == 0 {
            self.base_ms.saturating_add(delta_ms)
        } else {
            // The broker writes its time only into this field. The deltas are still those of the producer.
            self.last_ms
        }
    }

    fn codec(&self) -> u16 {
        self.attributes & CODEC
    }

    fn body(&self) -> &[u8] {
        self.bytes.get(HEADER_BYTES..).unwrap_or_default()
    }
}

impl BatchRecord<'_> {
    /// Returns the names and values of its headers.
    pub fn headers(&self) -> impl Iterator<Item = (&[u8], &[u8])> {
        let mut rest = self.headers;
        std::iter::from_fn(move || Some((take_bytes(&mut rest)?, take_bytes(&mut rest)?)))
    }
}

fn field<const N: usize>(bytes: &[u8], index: usize) -> Option<[u8; N]> {
    bytes.get(index..)?.first_chunk().copied()
}

fn take_varint(bytes: &mut &[u8]) -> Option<i64> {
    let mut zigzag = 0;
    for index in 0..10 {
        let byte = *bytes.split_off_first()?;
        zigzag |= u64::from(byte & 0x7f) << (7 * index);
        if byte < 0x80 {
            return Some((zigzag >> 1).cast_signed() ^ -(zigzag & 1).cast_signed());
        }
    }
    None
}

fn take_bytes<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    // The length -1 means null.
    let length = usize::try_from(take_varint(bytes)?).unwrap_or(0);
    bytes.split_off(..length)
}
