//! Joins traces whose spans are in several blocks or parts of the log.
//!
//! Most traces are in one source. The others are found by their ids, taken out of the columns of each
//! source, and merged. Rows of a trace stay in the order of their sources, which is the order of arrival.

use std::ops::Range;
use std::sync::Arc;

use hashbrown::{HashMap, HashSet, HashTable};
use query_syntax::Value;
use query_syntax::value::Kind;
use scheduler::Stopped;
use telemetry::Expected as _;
use traceql::columns::{ChildRows, Column, ColumnKey, SpanColumns, TraceRows};
use traceql::memory;
use xxhash_rust::xxh3::xxh3_64;

use crate::unique_spans::{SpanIdentity, resolve};

/// The number of spans up to which comparing all pairs of ids replaces sorting them.
const SMALL_TRACE: usize = 16;

/// The approximate memory for resolving the ids of a trace, in bytes for each span.
const RESOLVING_BYTES_PER_SPAN: usize = 128;

/// The approximate memory for listing a trace and its rows, in bytes.
const BYTES_PER_TRACE: usize = 64;

/// The bits for each trace in the Bloom filter of [`shared_keys`]. This gives 3 % of false positives.
const FILTER_BITS_PER_KEY: usize = 16;

/// A position in the columns of one of several sources.
#[derive(Clone, Copy, Debug)]
struct Place {
    source: u32,
    row: u32,
}

/// Returns a hash of a trace id. A collision is harmless: both traces go through the join, which
/// compares full ids.
pub(super) fn trace_key(id: &[u8; 16]) -> u64 {
    xxh3_64(id)
}

/// Returns the keys that are in more than one list. A list has each key once.
pub(super) fn shared_keys(lists: &[Vec<u64>]) -> Result<HashSet<u64>, Stopped> {
    // A Bloom filter finds the candidates. Sorting would need a copy of all keys, and could not be interrupted.
    let words = lists.iter().map(Vec::len).sum::<usize>() * FILTER_BITS_PER_KEY / 64 + 1;
    memory::reserve_items::<u64>(words)?;
    let mut filter = vec![0_u64; words];
    let mut counts = HashMap::new();
    for list in lists {
        scheduler::checkpoint()?;
        for key in list {
            let (position, bit) = (((key >> 32) * words as u64) >> 32, 1 << (key % 64));
            if let Some(word) = filter.get_mut(position as usize).expected() {
                if *word & bit != 0 {
                    memory::grow_map(&mut counts)?;
                    counts.insert(*key, 0_u32);
                }
                *word |= bit;
            }
        }
    }
    // Exact counts remove the false positives of the filter.
    for list in lists {
        scheduler::checkpoint()?;
        for key in list {
            if let Some(count) = counts.get_mut(key) {
                *count += 1;
            }
        }
    }
    counts.retain(|_, count| *count > 1);
    memory::reserve_items::<u64>(2 * counts.len())?;
    Ok(counts.into_keys().collect())
}

/// Removes the traces with these keys from `columns` and returns them.
pub(super) fn take_traces(
    columns: &mut SpanColumns,
    keys: &HashSet<u64>,
) -> Result<SpanColumns, Stopped> {
    let is_taken = |id: &[u8; 16]| keys.contains(&trace_key(id));
    let taken = select(columns, is_taken)?;
    if !taken.is_empty() {
        retain_traces(columns, |id| !is_taken(id))?;
    }
    Ok(taken)
}

/// Returns the traces that `is_selected`, with only the values that they use.
pub(super) fn select(
    columns: &SpanColumns,
    is_selected: impl Fn(&[u8; 16]) -> bool,
) -> Result<SpanColumns, Stopped> {
    let mut traces = TraceRows::default();
    let mut rows = Vec::new();
    for (id, range) in trace_ranges(&columns.traces) {
        if is_selected(id) {
            memory::grow(&mut rows, range.len())?;
            memory::grow(&mut traces.ids, 1)?;
            rows.extend(places(0, range));
            traces.ids.push(*id);
            traces.ends.push(rows.len() as u32);
        }
    }
    gather(&[columns], traces, &rows)
}

/// Merges columns. Spans with the same trace id become one trace.
pub(super) fn merge(sources: &[SpanColumns]) -> Result<SpanColumns, Stopped> {
    let bytes = sources.iter().map(|source| {
        source.traces.ids.len() * BYTES_PER_TRACE + source.len() * size_of::<Place>()
    });
    scheduler::reserve(bytes.sum())?;
    let mut parts = Vec::new();
    for (source, columns) in (0..).zip(sources) {
        let ranges = trace_ranges(&columns.traces);
        parts.extend(ranges.map(|(id, range)| (*id, source, range)));
    }
    parts.sort_unstable_by_key(|(id, source, _)| (*id, *source));
    let mut traces = TraceRows::default();
    let mut rows = Vec::with_capacity(sources.iter().map(SpanColumns::len).sum());
    for (id, source, range) in parts {
        rows.extend(places(source, range));
        let end = rows.len() as u32;
        match traces.ends.last_mut() {
            Some(last) if traces.ids.last() == Some(&id) => *last = end,
            _ => {
                traces.ids.push(id);
                traces.ends.push(end);
            }
        }
    }
    let sources: Vec<_> = sources.iter().collect();
    gather(&sources, traces, &rows)
}

/// Returns whether two spans of a trace have the same id.
pub(super) fn has_repeated_ids(columns: &SpanColumns) -> bool {
    let mut buffer = Vec::new();
    columns
        .traces
        .ranges()
        .any(|rows| has_repeated_id(columns, rows, &mut buffer))
}

/// Leaves each span once in its trace, with a unique id. The columns must have whole traces, ids and kinds.
pub(super) fn make_spans_unique(columns: &mut SpanColumns) -> Result<(), Stopped> {
    let (mut buffer, mut kept, mut ends, mut count) = (Vec::new(), Vec::new(), Vec::new(), 0);
    for rows in columns.traces.ranges() {
        if has_repeated_id(columns, rows.clone(), &mut buffer) {
            scheduler::reserve(rows.len() * RESOLVING_BYTES_PER_SPAN)?;
            for (position, span) in resolve(rows.clone().map(|row| identity(columns, row))) {
                let row = rows.start + position;
                let ids = columns
                    .span_ids
                    .get_mut(row)
                    .zip(columns.parent_ids.get_mut(row));
                if let Some((id, parent_id)) = ids.expected() {
                    (*id, *parent_id) = (span.id, span.parent_id);
                }
                count += 1;
                push_range(&mut kept, row..row + 1);
            }
        } else {
            count += rows.len() as u32;
            push_range(&mut kept, rows);
        }
        ends.push(count);
    }
    columns.traces.ends = ends;
    retain_spans(columns, &kept)
}

fn identity(columns: &SpanColumns, row: usize) -> SpanIdentity {
    let number = |numbers: &[u64]| numbers.get(row).expected().copied().unwrap_or(0);
    let kinds = columns.columns.get(&ColumnKey::Kind);
    SpanIdentity {
        id: number(&columns.span_ids),
        parent_id: number(&columns.parent_ids),
        kind: match kinds.map(|kinds| kinds.value(row)) {
            Some(Value::Kind(kind)) => *kind,
            _ => Kind::Unspecified,
        },
        start_ns: number(&columns.starts_ns),
    }
}

fn has_repeated_id(columns: &SpanColumns, rows: Range<usize>, buffer: &mut Vec<u64>) -> bool {
    let ids = columns.span_ids.get(rows).expected().unwrap_or_default();
    if ids.len() <= SMALL_TRACE {
        let is_repeated = |(position, id)| ids.iter().take(position).any(|earlier| earlier == id);
        return ids.iter().enumerate().any(is_repeated);
    }
    ids.clone_into(buffer);
    buffer.sort_unstable();
    buffer.dedup();
    buffer.len() < ids.len()
}

fn places(source: u32, rows: Range<usize>) -> impl Iterator<Item = Place> {
    (rows.start as u32..rows.end as u32).map(move |row| Place { source, row })
}

fn trace_ranges(traces: &TraceRows) -> impl Iterator<Item = (&[u8; 16], Range<usize>)> {
    traces.ids.iter().zip(traces.ranges())
}

/// Copies rows of several sources.
fn gather(
    sources: &[&SpanColumns],
    traces: TraceRows,
    rows: &[Place],
) -> Result<SpanColumns, Stopped> {
    let numbers = |field: fn(&SpanColumns) -> &[u64]| -> Vec<u64> {
        if sources.iter().all(|source| field(source).is_empty()) {
            return Vec::new();
        }
        let value = |place: &Place| {
            let source = sources.get(place.source as usize).expected()?;
            field(source).get(place.row as usize).copied()
        };
        rows.iter()
            .map(|place| value(place).unwrap_or_default())
            .collect()
    };
    let columns: Vec<_> = sources.iter().map(|source| &source.columns).collect();
    let events: Vec<_> = sources.iter().map(|source| &source.events).collect();
    let links: Vec<_> = sources.iter().map(|source| &source.links).collect();
    memory::reserve_items::<[u64; 4]>(rows.len())?;
    Ok(SpanColumns {
        starts_ns: numbers(|source| &source.starts_ns),
        durations_ns: numbers(|source| &source.durations_ns),
        span_ids: numbers(|source| &source.span_ids),
        parent_ids: numbers(|source| &source.parent_ids),
        traces,
        columns: gather_columns(&columns, rows)?,
        events: gather_children(&events, rows)?,
        links: gather_children(&links, rows)?,
    })
}

fn gather_children(sources: &[&ChildRows], rows: &[Place]) -> Result<ChildRows, Stopped> {
    if sources.iter().all(|source| source.ends.is_empty()) {
        return Ok(ChildRows::default());
    }
    let mut children = Vec::new();
    let mut ends = Vec::with_capacity(rows.len());
    for place in rows {
        if let Some(source) = sources.get(place.source as usize).expected() {
            let rows = source.rows(place.row as usize);
            memory::grow(&mut children, rows.len())?;
            children.extend(places(place.source, rows));
        }
        ends.push(children.len() as u32);
    }
    let columns: Vec<_> = sources.iter().map(|source| &source.columns).collect();
    Ok(ChildRows {
        ends,
        columns: gather_columns(&columns, &children)?,
    })
}

/// Returns the events or links of some spans.
fn child_range(ends: &[u32], spans: Range<usize>) -> Range<usize> {
    let end = |span: usize| ends.get(span).expected().map_or(0, |end| *end as usize);
    let start = spans.start.checked_sub(1).map_or(0, end);
    start..spans.end.checked_sub(1).map_or(0, end).max(start)
}

fn gather_columns(
    sources: &[&HashMap<ColumnKey, Column>],
    rows: &[Place],
) -> Result<HashMap<ColumnKey, Column>, Stopped> {
    let mut gathered = HashMap::new();
    for key in sources.iter().flat_map(|source| source.keys()) {
        if !gathered.contains_key(key) {
            let columns: Vec<_> = sources.iter().map(|source| source.get(key)).collect();
            let values: usize = columns
                .iter()
                .flatten()
                .map(|column| column.values.len())
                .sum();
            let indexes_bytes = (values + rows.len()) * size_of::<u32>();
            scheduler::reserve(indexes_bytes + values.min(rows.len()) * size_of::<Value>())?;
            let column = gather_column(&columns, rows);
            // The first value is always `Nil`, so a column with one value is empty.
            if column.values.len() > 1 {
                gathered.insert(key.clone(), column);
            }
        }
    }
    Ok(gathered)
}

fn gather_column(sources: &[Option<&Column>], rows: &[Place]) -> Column {
    let mut dictionary = ValueDictionary::new(sources.len() > 1);
    // The new index of each value, or 0 if no row has had it yet.
    let mut new_indexes: Vec<Vec<u32>> = sources
        .iter()
        .map(|source| vec![0; source.map_or(0, |column| column.values.len())])
        .collect();
    let mut index_of = |place: &Place| {
        let column = (*sources.get(place.source as usize).expected()?)?;
        let index = column.index(place.row as usize);
        let new_index = new_indexes
            .get_mut(place.source as usize)?
            .get_mut(index)
            .filter(|_| index > 0)?;
        if *new_index == 0 {
            *new_index = dictionary.index(column.values.get(index).expected()?);
        }
        Some(*new_index)
    };
    let indexes = rows
        .iter()
        .map(|place| index_of(place).unwrap_or(0))
        .collect();
    Column {
        values: dictionary.values,
        indexes,
        resources: None,
    }
}

/// Gives distinct values an index.
struct ValueDictionary {
    values: Vec<Value>,
    /// Finds values that were added before. Values of only one source are distinct already.
    index_of: Option<HashTable<u32>>,
}

impl ValueDictionary {
    fn new(has_duplicates: bool) -> Self {
        Self {
            values: vec![Value::Nil],
            index_of: has_duplicates.then(HashTable::new),
        }
    }

    fn index(&mut self, value: &Value) -> u32 {
        let Self { values, index_of } = self;
        let index = values.len() as u32;
        if let Some(index_of) = index_of {
            let hash = value.fingerprint();
            let is_equal = |index: &u32| values.get(*index as usize) == Some(value);
            if let Some(index) = index_of.find(hash, is_equal) {
                return *index;
            }
            index_of.insert_unique(hash, index, |index| {
                let value = values.get(*index as usize).expected();
                value.map_or(0, Value::fingerprint)
            });
        }
        values.push(value.clone());
        index
    }
}

/// Removes all traces that are not `is_kept`.
fn retain_traces(
    columns: &mut SpanColumns,
    is_kept: impl Fn(&[u8; 16]) -> bool,
) -> Result<(), Stopped> {
    let mut kept: Vec<Range<usize>> = Vec::new();
    let mut traces = TraceRows::default();
    memory::grow(&mut traces.ids, columns.traces.ids.len())?;
    let mut count = 0;
    for (id, range) in trace_ranges(&columns.traces) {
        if !is_kept(id) {
            continue;
        }
        count += range.len() as u32;
        traces.ids.push(*id);
        traces.ends.push(count);
        push_range(&mut kept, range);
    }
    columns.traces = traces;
    retain_spans(columns, &kept)
}

/// Appends a range, or extends the last one by it.
fn push_range(ranges: &mut Vec<Range<usize>>, range: Range<usize>) {
    match ranges.last_mut() {
        Some(last) if last.end == range.start => last.end = range.end,
        _ => ranges.push(range),
    }
}

/// Keeps only the spans in ascending ranges. The caller updates the traces.
fn retain_spans(columns: &mut SpanColumns, kept: &[Range<usize>]) -> Result<(), Stopped> {
    for numbers in [
        &mut columns.starts_ns,
        &mut columns.durations_ns,
        &mut columns.span_ids,
        &mut columns.parent_ids,
    ] {
        retain_rows(numbers, kept);
    }
    // Columns of resource attributes share their rows, before and after.
    let mut shared: HashMap<*const u32, Arc<[u32]>> = HashMap::new();
    for column in columns.columns.values_mut() {
        scheduler::checkpoint()?;
        match &mut column.resources {
            Some(resources) => {
                let rows = shared.entry(resources.as_ptr()).or_insert_with(|| {
                    let rows = kept.iter().filter_map(|range| resources.get(range.clone()));
                    rows.flatten().copied().collect()
                });
                *resources = Arc::clone(rows);
            }
            None => retain_rows(&mut column.indexes, kept),
        }
    }
    retain_children(&mut columns.events, kept)?;
    retain_children(&mut columns.links, kept)
}

fn retain_children(children: &mut ChildRows, kept_spans: &[Range<usize>]) -> Result<(), Stopped> {
    if children.ends.is_empty() {
        return Ok(());
    }
    let kept: Vec<_> = kept_spans
        .iter()
        .map(|spans| child_range(&children.ends, spans.clone()))
        .collect();
    let mut count = 0;
    for (spans, range) in kept_spans.iter().zip(&kept) {
        let ends = children.ends.get_mut(spans.clone()).expected();
        for end in ends.unwrap_or_default() {
            *end = count + (*end - range.start as u32);
        }
        count += range.len() as u32;
    }
    retain_rows(&mut children.ends, kept_spans);
    for column in children.columns.values_mut() {
        scheduler::checkpoint()?;
        retain_rows(&mut column.indexes, &kept);
    }
    Ok(())
}

/// Keeps only the rows in ascending ranges.
fn retain_rows<T: Copy>(rows: &mut Vec<T>, kept: &[Range<usize>]) {
    let mut end = 0;
    for range in kept {
        // A column that the query did not load has no rows.
        if range.end <= rows.len() {
            rows.copy_within(range.clone(), end);
            end += range.len();
        }
    }
    rows.truncate(end);
}
