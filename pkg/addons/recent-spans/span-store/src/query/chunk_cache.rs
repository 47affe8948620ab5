//! An LRU cache of decoded chunks of the log, with a memory limit. The panels of a dashboard read the
//! same spans, again and again.

use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use scheduler::MemoryLimit;
use traceql::columns::{Projection, SpanColumns};

use super::source::{chunk_error, read_chunk};
use crate::block_reader::BlockError;
use crate::decode::SpanDecoder;
use crate::sized_cache::{Shared, SizedCache};
use crate::{Chunk, Segment};

/// The largest number of columns that are decoded because of earlier queries.
const MAX_COLUMNS: usize = 50;

/// A cache of columns, by the address of the segment and the offset of the chunk.
#[derive(Debug)]
pub(super) struct ChunkCache(Mutex<SizedCache<(usize, u64), Entry>>);

#[derive(Debug)]
struct Entry {
    /// Keeps the address from being used for another segment.
    segment: Weak<Segment>,
    /// The size of the chunk. The last chunk of a log grows.
    chunk_bytes: u64,
    projection: Projection,
    columns: Arc<Shared<SpanColumns>>,
}

impl ChunkCache {
    pub(super) fn new(limit: impl Into<MemoryLimit>) -> Self {
        Self(Mutex::new(SizedCache::new(limit)))
    }

    /// Returns the columns of a chunk: at least those of the projection.
    pub(super) fn load(
        &self,
        segment: &Arc<Segment>,
        chunk: &Chunk,
        projection: &Projection,
    ) -> Result<Arc<Shared<SpanColumns>>, BlockError> {
        let key = (Arc::as_ptr(segment) as usize, chunk.offset);
        let mut wanted = projection.clone();
        if let Some(entry) = self.0.lock().get(&key) {
            if entry.chunk_bytes == chunk.bytes && includes(&entry.projection, projection) {
                return Ok(Arc::clone(&entry.columns));
            }
            extend(&mut wanted, &entry.projection);
        }
        let stopped = |reason| chunk_error(segment, reason);
        let mut decoder = SpanDecoder::new(&wanted);
        for record in &read_chunk(segment, chunk)? {
            scheduler::reserve(record.request.len()).map_err(stopped)?;
            decoder.add(record);
        }
        let columns = decoder.finish().map_err(stopped)?;
        // The nodes of a B-tree are about half full.
        let keys = wanted
            .columns
            .iter()
            .map(|key| 2 * size_of_val(key) + key.heap_bytes());
        let bytes = columns.heap_bytes() + keys.sum::<usize>();
        let mut entries = self.0.lock();
        let columns = entries.share(columns, bytes);
        let entry = Entry {
            segment: Arc::downgrade(segment),
            chunk_bytes: chunk.bytes,
            projection: wanted,
            columns: Arc::clone(&columns),
        };
        // Segments end when they are converted to a block.
        entries.demote(|entry| entry.segment.strong_count() == 0);
        entries.insert(key, entry, bytes);
        Ok(columns)
    }
}

/// Returns whether columns of the first projection can be used for the second one.
fn includes(decoded: &Projection, wanted: &Projection) -> bool {
    if wanted.has_all_attributes {
        // A query for all attributes reads every decoded column, so extra columns would change its
        // result.
        return decoded == wanted;
    }
    wanted.columns.is_subset(&decoded.columns)
        && (decoded.has_durations || !wanted.has_durations)
        && (decoded.has_span_ids || !wanted.has_span_ids)
}

/// Adds the fields of an earlier query, so that both find their columns next time.
fn extend(wanted: &mut Projection, earlier: &Projection) {
    if wanted.has_all_attributes
        || earlier.has_all_attributes
        || wanted.columns.len() + earlier.columns.len() > MAX_COLUMNS
    {
        return;
    }
    wanted.columns.extend(earlier.columns.iter().cloned());
    wanted.has_durations |= earlier.has_durations;
    wanted.has_span_ids |= earlier.has_span_ids;
}
