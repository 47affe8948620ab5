//! The sources of a query: blocks, and chunks of the log.

use std::cmp::Reverse;
use std::sync::Arc;

use traceql::NeededValues;
use traceql::columns::{Projection, SpanColumns};

use super::QueryScope;
use super::chunk_cache::ChunkCache;
use crate::block_reader::{BlockError, BlockReader, FooterCache};
use crate::log::record::Record;
use crate::parquet_columns::DecodeError;
use crate::sized_cache::Shared;
use crate::{Block, Chunk, Segment};

/// Spans that are loaded together.
pub(super) struct Source {
    /// The position of the source in the order of arrival.
    pub(super) order: usize,
    first_start_ns: u64,
    pub(super) last_end_ns: u64,
    pub(super) spans: Spans,
}

pub(super) enum Spans {
    Block(Arc<Block>),
    Chunk(Arc<Segment>, Chunk),
}

/// Returns whether the time range overlaps the period from the first to the last stored span.
///
/// Blocks know their times in milliseconds. Those of the log are rounded in the same way, so that the answer
/// does not change when the log is converted.
pub(super) fn overlaps_stored_period(scope: &QueryScope) -> bool {
    let blocks = scope.snapshot.blocks.iter();
    let blocks = blocks.map(|block| (block.summary.first_start_ms, block.summary.last_end_ms));
    let chunks = scope.snapshot.segments.iter().flat_map(|it| it.chunks());
    let chunks = chunks.map(|chunk| {
        let last_end_ms = chunk.last_end_ns.div_ceil(1_000_000);
        (chunk.first_start_ns / 1_000_000, last_end_ms)
    });
    let period = blocks
        .chain(chunks)
        .reduce(|one, other| (one.0.min(other.0), one.1.max(other.1)));
    period.is_some_and(|(first_ms, last_ms)| {
        first_ms.saturating_mul(1_000_000) <= scope.until_ns
            && last_ms.saturating_mul(1_000_000) >= scope.from_ns
    })
}

/// Returns the sources with spans in the time range, and how many they are, followed by those up to `distance`
/// away. Each group begins with the newest source.
pub(super) fn select(scope: &QueryScope, distance_ns: u64) -> (Vec<Source>, usize) {
    let blocks = scope.snapshot.blocks.iter().map(|block| {
        let summary = &block.summary;
        (
            summary.first_start_ms.saturating_mul(1_000_000),
            summary.last_end_ms.saturating_mul(1_000_000),
            Spans::Block(Arc::clone(block)),
        )
    });
    let chunks = scope.snapshot.segments.iter().flat_map(|segment| {
        let chunks = segment.chunks().into_iter();
        chunks.map(|chunk| {
            let spans = Spans::Chunk(Arc::clone(segment), chunk);
            (chunk.first_start_ns, chunk.last_end_ns, spans)
        })
    });
    let mut sources: Vec<_> = blocks
        .chain(chunks)
        .enumerate()
        .map(|(order, (first_start_ns, last_end_ns, spans))| Source {
            order,
            first_start_ns,
            last_end_ns,
            spans,
        })
        .collect();
    let is_within = |source: &Source, distance_ns: u64| {
        source.first_start_ns <= scope.until_ns.saturating_add(distance_ns)
            && source.last_end_ns >= scope.from_ns.saturating_sub(distance_ns)
    };
    sources.retain(|source| is_within(source, distance_ns));
    // A search wants the newest traces. Once it has enough, it skips the older sources.
    sources.sort_by_key(|source| (!is_within(source, 0), Reverse(source.last_end_ns)));
    let in_range = sources.partition_point(|source| is_within(source, 0));
    (sources, in_range)
}

/// Reads the pushes of a chunk.
pub(super) fn read_chunk(segment: &Segment, chunk: &Chunk) -> Result<Vec<Record>, BlockError> {
    scheduler::reserve(chunk.bytes as usize).map_err(|reason| chunk_error(segment, reason))?;
    segment
        .read(chunk)
        .map_err(|error| chunk_error(segment, error))
}

/// Returns the error for a chunk that was not read.
pub(super) fn chunk_error(segment: &Segment, source: impl Into<DecodeError>) -> BlockError {
    BlockError {
        path: segment.path().to_owned(),
        source: source.into(),
    }
}

impl Source {
    /// Loads the columns of a projection.
    pub(super) fn load(
        &self,
        projection: &Projection,
        footers: &FooterCache,
        chunks: &ChunkCache,
    ) -> Result<Arc<Shared<SpanColumns>>, BlockError> {
        match &self.spans {
            Spans::Block(block) => {
                let columns = BlockReader::open(block, footers)?.load(projection)?;
                Ok(Arc::new(Shared::uncached(columns)))
            }
            Spans::Chunk(segment, chunk) => chunks.load(segment, chunk, projection),
        }
    }

    /// Returns whether a query can find something in the spans.
    pub(super) fn may_have(
        &self,
        needed: &NeededValues,
        footers: &FooterCache,
    ) -> Result<bool, BlockError> {
        match &self.spans {
            Spans::Block(block) => BlockReader::open(block, footers)?.may_have(needed),
            Spans::Chunk(..) => Ok(true),
        }
    }

    /// Returns the ids of the traces.
    pub(super) fn trace_ids(
        &self,
        projection: &Projection,
        footers: &FooterCache,
        chunks: &ChunkCache,
    ) -> Result<Vec<[u8; 16]>, BlockError> {
        match &self.spans {
            Spans::Block(block) => BlockReader::open(block, footers)?.trace_ids(),
            // The evaluation needs the same columns next, so load them through the cache.
            Spans::Chunk(segment, chunk) => {
                let columns = chunks.load(segment, chunk, projection)?;
                Ok(columns.traces.ids.clone())
            }
        }
    }
}
