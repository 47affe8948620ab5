//! Runs queries over a tenant's blocks and log.
//!
//! The spans are divided into sources: blocks, and chunks of the log. A few threads load the needed columns of
//! one source after the other and evaluate them, each with its own partial result.

mod attribute_names;
mod attribute_values;
mod chunk_cache;
mod evaluation;
mod source;
mod trace_join;
mod trace_lookup;
mod workers;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use hashbrown::{HashMap, HashSet};
use parking_lot::Mutex;
use scheduler::{MemoryLimit, Stopped};
use traceql::columns::ColumnKey;
use traceql::{EvaluationError, Projection, SpanColumns, memory};

use crate::Snapshot;
use crate::block_reader::{BlockError, FooterCache};
use crate::buffer_pool;
use crate::sized_cache::Shared;

pub use attribute_names::AttributeNames;
pub(crate) use attribute_names::{KeySet, add_names};
use chunk_cache::ChunkCache;
pub use evaluation::Evaluation;
use source::Source;
use trace_join::{
    has_repeated_ids, make_spans_unique, merge, select, shared_keys, take_traces, trace_key,
};

/// How long before and after the time range of a query the other spans of a trace are searched.
const MAX_TRACE_DISTANCE_NS: u64 = 3600 * 1_000_000_000;

/// The number of joined spans that are evaluated together.
const MAX_JOINED_SPANS: usize = 200_000;

/// The size of the joined spans that are evaluated together if memory is short, in bytes.
const MIN_JOINED_BYTES: usize = 1 << 20;

/// Process-wide settings of queries.
#[derive(Clone, Debug)]
pub struct QueryConfig {
    /// The largest number of threads of a query.
    pub threads: usize,
    /// The free memory that each further thread needs, in bytes.
    pub bytes_per_thread: usize,
    /// The memory for parsed footers of blocks.
    pub footer_cache: MemoryLimit,
    /// The memory for decoded parts of the log.
    pub log_cache: MemoryLimit,
}

/// The spans that a query reads.
#[derive(Clone, Debug)]
pub struct QueryScope {
    /// The spans of the tenant.
    pub snapshot: Snapshot,
    /// The earliest start of a span, in nanoseconds since 1970.
    pub from_ns: u64,
    /// The latest start of a span, in nanoseconds since 1970.
    pub until_ns: u64,
}

/// The result of a query, which is not finished yet.
#[derive(Debug)]
pub struct QueryOutcome<P> {
    /// The result over all spans that could be read.
    pub part: P,
    /// The blocks and parts of the log that could not be read.
    pub unreadable: Vec<BlockError>,
}

/// A query has no result.
pub type QueryError = EvaluationError;

/// Runs queries of all tenants. The job that calls it limits time and memory.
#[derive(Debug)]
pub struct QueryRunner {
    threads: usize,
    bytes_per_thread: usize,
    footers: FooterCache,
    chunks: ChunkCache,
}

/// The state that the threads of a query share.
#[derive(Default)]
struct Progress {
    unreadable: Mutex<Vec<BlockError>>,
    /// Traces that are in several sources, with the order of the source.
    joined: Mutex<Vec<(usize, SpanColumns)>>,
    /// Traces that started before do not change the result, in nanoseconds since 1970.
    useful_from_ns: AtomicU64,
}

impl Default for QueryConfig {
    fn default() -> Self {
        Self {
            threads: std::thread::available_parallelism().map_or(1, usize::from),
            bytes_per_thread: 48 << 20,
            footer_cache: MemoryLimit::from(16 << 20),
            log_cache: MemoryLimit::from(64 << 20),
        }
    }
}

impl QueryRunner {
    /// Makes a runner without any threads. Each query starts its own.
    pub fn new(config: &QueryConfig) -> Self {
        Self {
            threads: config.threads,
            bytes_per_thread: config.bytes_per_thread.max(1),
            footers: FooterCache::new(config.footer_cache.clone()),
            chunks: ChunkCache::new(config.log_cache.clone()),
        }
    }

    /// Evaluates a query over all spans of the scope. This blocks the thread.
    ///
    /// # Errors
    ///
    /// [`QueryError`]. Blocks that cannot be read are no error, but part of the outcome.
    pub fn run<E: Evaluation>(
        &self,
        evaluation: &E,
        scope: &QueryScope,
    ) -> Result<QueryOutcome<E::Part>, QueryError> {
        let mut projection = evaluation.projection().clone();
        let has_whole_traces = projection.needs_whole_traces;
        if has_whole_traces {
            // `make_spans_unique` reads these.
            projection.has_span_ids = true;
            projection.columns.insert(ColumnKey::Kind);
        }
        let distance = if has_whole_traces {
            MAX_TRACE_DISTANCE_NS
        } else {
            0
        };
        let (sources, in_range) = source::select(scope, distance);
        let progress = Progress::default();
        let keys = match has_whole_traces && sources.len() > 1 {
            true => self.read_trace_keys(&projection, &sources, &progress)?,
            false => vec![Vec::new(); sources.len()],
        };
        let shared = shared_keys(&keys)?;
        let sources: Vec<_> = sources.into_iter().zip(keys).collect();
        let (in_range, nearby) = sources.split_at(in_range);
        let skipped = Mutex::new(Vec::from_iter(nearby));
        let needed = evaluation.needed_values();
        let load = |source: &Source| {
            let columns = source.load(&projection, &self.footers, &self.chunks);
            columns.map_err(|it| progress.note_unreadable(it)).ok()
        };
        let evaluate =
            |part: &mut E::Part, (source, keys): &(Source, Vec<u64>)| -> Result<bool, QueryError> {
                if source.last_end_ns < progress.useful_from_ns.load(Ordering::Relaxed) {
                    return Ok(false);
                }
                if matches!(source.may_have(&needed, &self.footers), Ok(false)) {
                    return Ok(false);
                }
                // An unreadable source does not count as skipped, because the join would read it again.
                let Some(mut columns) = load(source) else {
                    return Ok(true);
                };
                if keys.iter().any(|key| shared.contains(key)) {
                    let taken = take_traces(make_mut(&mut columns)?, &shared)?;
                    progress.add_joined(source.order, taken);
                }
                add_spans(evaluation, part, &mut columns)?;
                if let Some(columns) = Arc::into_inner(columns) {
                    buffer_pool::recycle_columns(columns.value);
                }
                let useful_from_ns = evaluation.useful_from_ns(part);
                let shared_time = &progress.useful_from_ns;
                shared_time.fetch_max(useful_from_ns, Ordering::Relaxed);
                Ok(true)
            };
        let start = || evaluation.start();
        let mut parts = self.for_each(in_range, start, |part, source| {
            if !evaluate(part, source)? {
                skipped.lock().push(source);
            }
            Ok(())
        })?;
        // Skipped sources can contain further spans of the traces that have to be joined.
        memory::reserve_items::<u64>(2 * shared.len())?;
        let joined = progress.joined_keys();
        let mut others = skipped.into_inner();
        others.retain(|(_, keys)| {
            scheduler::checkpoint().is_ok() && keys.iter().any(|key| joined.contains(key))
        });
        self.for_each(
            &others,
            || (),
            |(), (source, _)| {
                if let Some(columns) = load(source) {
                    let taken = select(&columns, |id| joined.contains(&trace_key(id)))?;
                    progress.add_joined(source.order, taken);
                }
                Ok(())
            },
        )?;
        parts.extend(self.evaluate_joined(evaluation, &progress)?);
        let mut part = evaluation.start();
        if source::overlaps_stored_period(scope) {
            // A count is 0 instead of missing, also if no source was read: all may lack a needed
            // value, or the range may lie between two of them.
            evaluation.add(&mut part, &SpanColumns::default())?;
        }
        for other in parts {
            evaluation.merge(&mut part, other)?;
        }
        Ok(progress.finish(part))
    }

    /// Returns the keys of the traces in each source.
    fn read_trace_keys(
        &self,
        projection: &Projection,
        sources: &[Source],
        progress: &Progress,
    ) -> Result<Vec<Vec<u64>>, QueryError> {
        let read = |lists: &mut Vec<_>, source: &Source| {
            match source.trace_ids(projection, &self.footers, &self.chunks) {
                Ok(ids) => lists.push((source.order, ids.iter().map(trace_key).collect())),
                Err(error) => progress.note_unreadable(error),
            }
            Ok(())
        };
        let lists = self.for_each(sources, Vec::new, read)?;
        let mut lists: HashMap<usize, Vec<u64>> = lists.into_iter().flatten().collect();
        let keys = sources.iter().map(|source| lists.remove(&source.order));
        Ok(keys.map(Option::unwrap_or_default).collect())
    }

    /// Merges the traces that are in several sources, and evaluates them.
    fn evaluate_joined<E: Evaluation>(
        &self,
        evaluation: &E,
        progress: &Progress,
    ) -> Result<Vec<E::Part>, QueryError> {
        let mut joined = std::mem::take(&mut *progress.joined.lock());
        if joined.is_empty() {
            return Ok(Vec::new());
        }
        // Threads finish in any order, but the spans of a trace must stay in the order of arrival.
        joined.sort_by_key(|(order, _)| *order);
        let joined: Vec<SpanColumns> = joined.into_iter().map(|(_, columns)| columns).collect();
        let spans: usize = joined.iter().map(SpanColumns::len).sum();
        // A group is copied twice, and its evaluation needs memory, too.
        let group_bytes = (scheduler::free_bytes() / 4).max(MIN_JOINED_BYTES);
        let bytes = memory::collect(joined.iter().map(SpanColumns::heap_bytes))?;
        let count = bytes.iter().sum::<usize>().div_ceil(group_bytes);
        let count = count.max(spans.div_ceil(MAX_JOINED_SPANS)) as u64;
        let groups: Vec<u64> = (0..count).collect();
        let evaluate = |part: &mut E::Part, group: &u64| {
            let columns = if count == 1 {
                merge(&joined)?
            } else {
                let is_in_group = |id: &[u8; 16]| trace_key(id) % count == *group;
                let parts = joined.iter().map(|columns| select(columns, is_in_group));
                merge(&parts.collect::<Result<Vec<_>, _>>()?)?
            };
            add_spans(evaluation, part, &mut Arc::new(Shared::uncached(columns)))
        };
        self.for_each(&groups, || evaluation.start(), evaluate)
    }
}

impl Progress {
    fn finish<P>(self, part: P) -> QueryOutcome<P> {
        let unreadable = self.unreadable.into_inner();
        QueryOutcome { part, unreadable }
    }

    /// Returns the keys of the traces that are joined.
    fn joined_keys(&self) -> HashSet<u64> {
        let joined = self.joined.lock();
        let ids = joined.iter().flat_map(|(_, columns)| &columns.traces.ids);
        ids.map(trace_key).collect()
    }

    fn note_unreadable(&self, error: BlockError) {
        // A stopped job fails to read intact files, too. Its result is discarded.
        if error.is_deleted() || scheduler::checkpoint().is_err() {
            return;
        }
        let mut unreadable = self.unreadable.lock();
        if unreadable.iter().all(|known| known.path != error.path) {
            tracing::warn!(
                path = %error.path.display(),
                error = &error.source as &dyn std::error::Error,
                "cannot read recent spans"
            );
            unreadable.push(error);
        }
    }

    fn add_joined(&self, order: usize, columns: SpanColumns) {
        if !columns.is_empty() {
            self.joined.lock().push((order, columns));
        }
    }
}

/// Adds spans to a part. Duplicates and shared ids can be resolved only in whole traces.
fn add_spans<E: Evaluation>(
    evaluation: &E,
    part: &mut E::Part,
    spans: &mut Arc<Shared<SpanColumns>>,
) -> Result<(), EvaluationError> {
    if evaluation.projection().needs_whole_traces && has_repeated_ids(spans) {
        make_spans_unique(make_mut(spans)?)?;
    }
    evaluation.add(part, spans)
}

/// Returns columns that can be changed: a copy, if the cache has them.
fn make_mut(columns: &mut Arc<Shared<SpanColumns>>) -> Result<&mut SpanColumns, Stopped> {
    if Arc::strong_count(columns) > 1 {
        scheduler::reserve(columns.heap_bytes())?;
    }
    Ok(&mut Arc::make_mut(columns).value)
}

#[cfg(test)]
mod tests;
