//! The encoding of a push in the log: a header of fixed size, then the OTLP request.
//!
//! All numbers are little-endian. See `docs/internals/block-format.md`.

use std::io::{self, BufRead};

use bytes::{Buf as _, BufMut as _, Bytes};
pub use otlp::selection::{PushSummary, Selection};

/// The first bytes of a segment: a name and the version of the format.
pub const SEGMENT_HEADER: [u8; 8] = *b"SMSPANS\x01";

/// The size of a record's header in bytes.
pub const HEADER_BYTES: usize = 56;

/// The flag of records that keep only server spans and roots.
const SERVER_SPANS_ONLY: u32 = 1;

/// A push that was read from the log.
#[derive(Clone, Debug)]
pub struct Record {
    /// The summary of the push.
    pub summary: PushSummary,
    /// The encoded `ExportTraceServiceRequest`.
    pub request: Bytes,
}

/// The reason why bytes are not a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RecordError {
    /// The record continues after the end of the segment.
    #[error("the record is incomplete")]
    Truncated,
    /// The checksum is wrong.
    #[error("the checksum of the record is wrong")]
    Checksum,
}

/// Encodes the header of a record.
pub(crate) fn encode_header(summary: &PushSummary, request: &[u8]) -> [u8; HEADER_BYTES] {
    let mut header = [0; HEADER_BYTES];
    let flags = u32::from(summary.selection.has_only_server_spans) * SERVER_SPANS_ONLY;
    let (mut crc, fields) = header.split_at_mut(4);
    let mut out = &mut *fields;
    out.put_u32_le(request.len() as u32);
    out.put_u32_le(summary.spans);
    out.put_u32_le(flags);
    out.put_u64_le(summary.arrival_ns);
    out.put_u64_le(summary.selection.min_end_ns);
    out.put_u64_le(summary.selection.max_end_ns);
    out.put_u64_le(summary.first_start_ns);
    out.put_u64_le(summary.last_end_ns);
    crc.put_u32_le(checksum(fields, request));
    header
}

/// Reads the record at the beginning of `bytes`, and returns it with its size.
///
/// # Errors
///
/// [`RecordError`].
pub fn decode(bytes: &Bytes) -> Result<(Record, usize), RecordError> {
    let header: &[u8; HEADER_BYTES] = bytes.first_chunk().ok_or(RecordError::Truncated)?;
    let (crc, length, summary) = decode_header(header);
    let end = HEADER_BYTES + length;
    if end > bytes.len() {
        return Err(RecordError::Truncated);
    }
    let request = bytes.slice(HEADER_BYTES..end);
    if checksum(header.split_at(4).1, &request) != crc {
        return Err(RecordError::Checksum);
    }
    Ok((Record { summary, request }, end))
}

/// Checks the next record of a file without keeping its request, because a damaged length can have any value. Returns
/// its summary and its size.
pub(crate) fn verify(
    file: &mut impl BufRead,
) -> io::Result<Result<(PushSummary, u64), RecordError>> {
    let mut header = [0; HEADER_BYTES];
    match file.read_exact(&mut header) {
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {
            return Ok(Err(RecordError::Truncated));
        }
        read => read?,
    }
    let (crc, length, summary) = decode_header(&header);
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(header.split_at(4).1);
    let mut request = io::Read::take(file, length as u64);
    while request.limit() > 0 {
        let piece = request.fill_buf()?;
        let bytes = piece.len();
        if bytes == 0 {
            return Ok(Err(RecordError::Truncated));
        }
        hasher.update(piece);
        request.consume(bytes);
    }
    if hasher.finalize() != crc {
        return Ok(Err(RecordError::Checksum));
    }
    Ok(Ok((summary, (HEADER_BYTES + length) as u64)))
}

/// Returns the checksum, the length of the request and the summary.
fn decode_header(header: &[u8; HEADER_BYTES]) -> (u32, usize, PushSummary) {
    let mut fields = header.as_slice();
    let (crc, length) = (fields.get_u32_le(), fields.get_u32_le());
    let (spans, flags, arrival_ns) = (
        fields.get_u32_le(),
        fields.get_u32_le(),
        fields.get_u64_le(),
    );
    let summary = PushSummary {
        arrival_ns,
        spans,
        selection: Selection {
            min_end_ns: fields.get_u64_le(),
            max_end_ns: fields.get_u64_le(),
            has_only_server_spans: flags & SERVER_SPANS_ONLY != 0,
        },
        first_start_ns: fields.get_u64_le(),
        last_end_ns: fields.get_u64_le(),
    };
    (crc, length as usize, summary)
}

fn checksum(header: &[u8], request: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(header);
    hasher.update(request);
    hasher.finalize()
}
