//! Link-time interposition that makes librdkafka deliver each record batch as one message, still compressed.
//!
//! librdkafka would decompress a whole fetch without a limit, and allocate a message for each record. So the program
//! is linked with `--wrap` for two of its internal functions. The first marks each fetched batch as gzip. The second
//! "decompresses" it to one record, the *envelope*, whose value is the batch. librdkafka still handles offsets, epochs
//! and transactions. See docs/internals/adr/0054-librdkafka.md.
//!
//! Sources: <https://kafka.apache.org/documentation/#recordbatch>, and `rdkafka_fetcher.c` and
//! `rdkafka_msgset_reader.c` in <https://github.com/confluentinc/librdkafka/tree/master/src>.

use std::cell::Cell;
use std::ffi::{c_int, c_void};
use std::ptr::{copy_nonoverlapping, null_mut};
use std::slice;

use rdkafka::bindings as c;

/// The size of a batch without its records.
const HEADER_BYTES: usize = 61;

/// The indexes of fields in a batch. `ATTRIBUTES` is the low byte.
const LENGTH: usize = 8;
const EPOCH: usize = 12;
const VERSION: usize = 16;
const CHECKSUM: usize = 17;
const ATTRIBUTES: usize = 22;
const LAST_OFFSET_DELTA: usize = 23;

/// The index of the attributes in the formats before Kafka 0.11.
const OLD_ATTRIBUTES: usize = 17;

/// Bits of the attributes. All bits of `CODEC` together name no codec.
const CODEC: u8 = 0b111;
const GZIP: u8 = 1;
const CONTROL: u8 = 1 << 5;

/// One empty header. It distinguishes an envelope from a record in an old format, which cannot have headers.
const ENVELOPE_HEADERS: &[u8] = &[2, 0, 0];

thread_local! {
    /// The first and last address of the batches that this thread has marked last.
    static MARKED: Cell<(usize, usize)> = const { Cell::new((0, 0)) };
}

unsafe extern "C" {
    fn __real_rd_slice_narrow_relative(
        reader: *mut c_void,
        saved: *mut c_void,
        size: usize,
    ) -> c_int;
    fn rd_slice_peeker(reader: *const c_void, start: *mut *mut u8) -> usize;
}

/// Marks the batches of one partition, just before librdkafka parses them.
///
/// The only other call in a consumer is for the records of an uncompressed batch, and only empty ones remain so.
#[unsafe(no_mangle)]
unsafe extern "C" fn __wrap_rd_slice_narrow_relative(
    reader: *mut c_void,
    saved: *mut c_void,
    size: usize,
) -> c_int {
    let mut start = null_mut();
    // SAFETY: The arguments are those of the real function. The second call returns the contiguous bytes at the
    // reader's position. They are part of a response on the heap, and no message refers to them yet.
    unsafe {
        let result = __real_rd_slice_narrow_relative(reader, saved, size);
        if result != 0 && size > 0 && rd_slice_peeker(reader, &raw mut start) >= size {
            mark(slice::from_raw_parts_mut(start, size));
            MARKED.set((start.addr(), start.addr() + size));
        }
        result
    }
}

/// Returns the envelope for the records of a marked batch; null for other data.
#[unsafe(no_mangle)]
unsafe extern "C" fn __wrap_rd_gz_decompress(
    records: *const u8,
    size: c_int,
    result_size: *mut u64,
) -> *mut u8 {
    let ((start, end), size) = (MARKED.get(), size.cast_unsigned() as usize);
    if records.addr() < start + HEADER_BYTES || records.addr() + size > end {
        return null_mut();
    }
    // SAFETY: Both are within the response that this thread is parsing.
    let (mut header, records) = unsafe {
        (
            records
                .sub(HEADER_BYTES)
                .cast::<[u8; HEADER_BYTES]>()
                .read(),
            slice::from_raw_parts(records, size),
        )
    };
    header[ATTRIBUTES] = header[CHECKSUM];
    // With an earlier offset, librdkafka would drop a batch in which reading starts.
    let offset_delta = integer(&header, LAST_OFFSET_DELTA).unwrap_or(0);
    let prefix = record_prefix(
        offset_delta,
        &[],
        HEADER_BYTES + size,
        ENVELOPE_HEADERS.len(),
    );
    let parts: &[&[u8]] = if header[ATTRIBUTES] & CONTROL == 0 {
        &[&prefix, &header, records, ENVELOPE_HEADERS]
    } else {
        // The end of a transaction is never compressed, and librdkafka must read it.
        &[records]
    };
    let (total, mut written) = (parts.iter().map(|part| part.len()).sum(), 0);
    // SAFETY: The allocator needs no client, and aborts rather than fail. The result has room for all parts, and the
    // caller frees it.
    unsafe {
        let result = c::rd_kafka_mem_malloc(null_mut(), total).cast::<u8>();
        for part in parts {
            copy_nonoverlapping(part.as_ptr(), result.add(written), part.len());
            written += part.len();
        }
        result_size.write(total as u64);
        result
    }
}

/// Marks all complete batches. A fetch can end within one.
fn mark(mut batches: &mut [u8]) {
    while let Some(length) = integer(batches, LENGTH)
        && let Some(batch) = batches.split_off_mut(..EPOCH + length as usize)
    {
        let codec = if batch.len() > HEADER_BYTES { GZIP } else { 0 };
        if batch.get(VERSION) != Some(&2) {
            // The old formats nest compressed messages. librdkafka now reports them as unsupported.
            if let Some(attributes) = batch
                .get_mut(OLD_ATTRIBUTES)
                .filter(|bits| **bits & CODEC != 0)
            {
                *attributes |= CODEC;
            }
        } else if let Some(header) = batch.first_chunk_mut::<HEADER_BYTES>() {
            // Without `check.crcs`, the checksum is unused.
            header[CHECKSUM] = header[ATTRIBUTES];
            header[ATTRIBUTES] = header[ATTRIBUTES] & !CODEC | codec;
        }
    }
}

/// Returns a batch for a record in an old format. It has no leader epoch, length or checksum.
pub(crate) fn single_batch(offset: i64, timestamp_ms: i64, key: &[u8], value: &[u8]) -> Vec<u8> {
    let (no_epoch, no_producer, no_headers) = ([0xff; 4], [0xff; 14], [0]);
    let (time, count) = (timestamp_ms.to_be_bytes(), 1_u32.to_be_bytes());
    let prefix = record_prefix(0, key, value.len(), no_headers.len());
    let start = [
        &offset.to_be_bytes()[..],
        &[0; 4],
        &no_epoch,
        &[2],
        &[0; 10],
    ]
    .concat();
    [
        &start[..],
        &time,
        &time,
        &no_producer,
        &count,
        &prefix,
        value,
        &no_headers,
    ]
    .concat()
}

/// Returns the bytes of a record before its value.
fn record_prefix(
    offset_delta: u32,
    key: &[u8],
    value_bytes: usize,
    header_bytes: usize,
) -> Vec<u8> {
    let mut prefix = Vec::with_capacity(key.len() + 32);
    // The first two are the attributes and the timestamp delta.
    for number in [0, 0, offset_delta as usize, key.len()] {
        push_varint(number, &mut prefix);
    }
    prefix.extend_from_slice(key);
    push_varint(value_bytes, &mut prefix);
    let field_bytes = prefix.len();
    push_varint(field_bytes + value_bytes + header_bytes, &mut prefix);
    prefix.rotate_left(field_bytes);
    prefix
}

fn push_varint(number: usize, bytes: &mut Vec<u8>) {
    let mut zigzag = number << 1;
    while zigzag >= 0x80 {
        bytes.push(zigzag as u8 | 0x80);
        zigzag >>= 7;
    }
    bytes.push(zigzag as u8);
}

fn integer(bytes: &[u8], index: usize) -> Option<u32> {
    Some(u32::from_be_bytes(*bytes.get(index..)?.first_chunk()?))
}

#[cfg(test)]
mod tests {
    /// Before you change the version, check the signatures and all callers of the three internal functions.
    #[test]
    fn librdkafka_has_the_version_whose_internals_were_checked() {
        assert_eq!(rdkafka::util::get_rdkafka_version().0 >> 16, 0x02_10);
    }
}
