//! Joins traces whose spans are in several blocks or parts of the log.
//!
//! Most traces are in one source. The others are found by their ids, taken out of the columns of each
//! source, and merged. Rows of a trace stay in the order of their sources, which is the order of arrival.

use std::ops::Range;
use std::sync::Arc;

use hashbrown::{HashMap, HashSet, HashTable};
use telemetry::Expected as _;
use traceql::Value;
use traceql::columns::{ChildRows, Column, ColumnKey, SpanColumns, TraceRows};
use traceql::value::Kind;
use xxhash_rust::xxh3::xxh3_64;

use crate::unique_spans::{SpanIdentity, resolve};

/// The number of spans up to which comparing all pairs of ids replaces sorting them.
const SMALL_TRACE: usize = 16;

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
pub(super) fn shared_keys(lists: &[Vec<u64>]) -> HashSet<u64> {
    let mut keys = lists.concat();
    keys.sort_unstable();
    let repeated = keys.windows(2).filter_map(|pair| match pair {
        [first, second] if first == second => Some(*first),
        _ => None,
    });
    repeated.collect()
}

/// Removes the traces with these keys from `columns` and returns them.
pub(super) fn take_traces(columns: &mut SpanColumns, keys: &HashSet<u64>) -> SpanColumns {
    let is_taken = |id: &[u8; 16]| keys.contains(&trace_key(id));
    let taken = select(columns, is_taken);
    if !taken.is_empty() {
        retain(columns, |id| !is_taken(id));
    }
    taken
}

/// Returns the traces that `is_selected`, with only the values that they use.
pub(super) fn select(
    columns: &SpanColumns,
    is_selected: impl Fn(&[u8; 16]) -> bool,
) -> SpanColumns {
    let mut traces = TraceRows::default();
    let mut rows = Vec::new();
    for (id, range) in trace_ranges(&columns.traces) {
        if is_selected(id) {
            rows.extend(places(0, range));
            traces.ids.push(*id);
            traces.ends.push(rows.len() as u32);
        }
    }
    gather(&[columns], traces, &rows)
}

/// Merges columns. Spans with the same trace id become one trace.
pub(super) fn merge(sources: &[SpanColumns]) -> SpanColumns {
    let mut parts = Vec::new();
    for (source, columns) in (0..).zip(sources) {
        let ranges = trace_ranges(&columns.traces);
        parts.extend(ranges.map(|(id, range)| (*id, source, range)));
    }
    parts.sort_by_key(|(id, source, _)| (*id, *source));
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

/// Returns whole traces with each span once and unique ids; `None` if they have that already. The columns must
/// include ids and kinds.
pub(super) fn with_unique_spans(columns: &SpanColumns) -> Option<SpanColumns> {
    let mut buffer = Vec::new();
    let mut needs_resolving = |rows: Range<usize>| {
        let ids = columns.span_ids.get(rows).expected();
        has_repeated_id(ids.unwrap_or_default(), &mut buffer)
    };
    if !columns.traces.ranges().any(&mut needs_resolving) {
        return None;
    }
    let kinds = columns.columns.get(&ColumnKey::Kind).expected()?;
    let number = |numbers: &[u64], row: usize| numbers.get(row).expected().copied().unwrap_or(0);
    let identity = |row: usize| SpanIdentity {
        id: number(&columns.span_ids, row),
        parent_id: number(&columns.parent_ids, row),
        kind: match kinds.value(row) {
            Value::Kind(kind) => *kind,
            _ => Kind::Unspecified,
        },
        start_ns: number(&columns.starts_ns, row),
    };
    let mut traces = TraceRows::default();
    let (mut rows, mut span_ids, mut parent_ids) = (Vec::new(), Vec::new(), Vec::new());
    for (id, range) in trace_ranges(&columns.traces) {
        let keep = |(position, span): (usize, SpanIdentity)| {
            let row = (range.start + position) as u32;
            rows.push(Place { source: 0, row });
            span_ids.push(span.id);
            parent_ids.push(span.parent_id);
        };
        let spans = range.clone().map(identity);
        if needs_resolving(range.clone()) {
            resolve(spans).into_iter().for_each(keep);
        } else {
            spans.enumerate().for_each(keep);
        }
        traces.ids.push(*id);
        traces.ends.push(rows.len() as u32);
    }
    Some(SpanColumns {
        span_ids,
        parent_ids,
        ..gather(&[columns], traces, &rows)
    })
}

fn has_repeated_id(ids: &[u64], buffer: &mut Vec<u64>) -> bool {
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
fn gather(sources: &[&SpanColumns], traces: TraceRows, rows: &[Place]) -> SpanColumns {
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
    SpanColumns {
        starts_ns: numbers(|source| &source.starts_ns),
        durations_ns: numbers(|source| &source.durations_ns),
        span_ids: numbers(|source| &source.span_ids),
        parent_ids: numbers(|source| &source.parent_ids),
        traces,
        columns: gather_columns(&columns, rows),
        events: gather_children(&events, rows),
        links: gather_children(&links, rows),
    }
}

fn gather_children(sources: &[&ChildRows], rows: &[Place]) -> ChildRows {
    if sources.iter().all(|source| source.ends.is_empty()) {
        return ChildRows::default();
    }
    let mut children = Vec::new();
    let mut ends = Vec::with_capacity(rows.len());
    for place in rows {
        if let Some(source) = sources.get(place.source as usize).expected() {
            children.extend(places(place.source, source.rows(place.row as usize)));
        }
        ends.push(children.len() as u32);
    }
    let columns: Vec<_> = sources.iter().map(|source| &source.columns).collect();
    ChildRows {
        ends,
        columns: gather_columns(&columns, &children),
    }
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
) -> HashMap<ColumnKey, Column> {
    let mut gathered = HashMap::new();
    for key in sources.iter().flat_map(|source| source.keys()) {
        if !gathered.contains_key(key) {
            let columns: Vec<_> = sources.iter().map(|source| source.get(key)).collect();
            gathered.insert(key.clone(), gather_column(&columns, rows));
        }
    }
    gathered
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
fn retain(columns: &mut SpanColumns, is_kept: impl Fn(&[u8; 16]) -> bool) {
    let mut kept: Vec<Range<usize>> = Vec::new();
    let mut traces = TraceRows::default();
    let mut count = 0;
    for (id, range) in trace_ranges(&columns.traces) {
        if !is_kept(id) {
            continue;
        }
        count += range.len() as u32;
        traces.ids.push(*id);
        traces.ends.push(count);
        match kept.last_mut() {
            Some(last) if last.end == range.start => last.end = range.end,
            _ => kept.push(range),
        }
    }
    columns.traces = traces;
    for numbers in [
        &mut columns.starts_ns,
        &mut columns.durations_ns,
        &mut columns.span_ids,
        &mut columns.parent_ids,
    ] {
        retain_rows(numbers, &kept);
    }
    // Columns of resource attributes share their rows, before and after.
    let mut shared: HashMap<*const u32, Arc<[u32]>> = HashMap::new();
    for column in columns.columns.values_mut() {
        match &mut column.resources {
            Some(resources) => {
                let rows = shared.entry(resources.as_ptr()).or_insert_with(|| {
                    let rows = kept.iter().filter_map(|range| resources.get(range.clone()));
                    rows.flatten().copied().collect()
                });
                *resources = Arc::clone(rows);
            }
            None => retain_rows(&mut column.indexes, &kept),
        }
    }
    retain_children(&mut columns.events, &kept);
    retain_children(&mut columns.links, &kept);
}

fn retain_children(children: &mut ChildRows, kept_spans: &[Range<usize>]) {
    if children.ends.is_empty() {
        return;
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
        retain_rows(&mut column.indexes, &kept);
    }
}

/// Keeps only the rows in ascending ranges.
fn retain_rows<T: Copy>(rows: &mut Vec<T>, kept: &[Range<usize>]) {
    let mut end = 0;
    for range in kept {
        if range.end <= rows.len() {
            rows.copy_within(range.clone(), end);
            end += range.len();
        }
    }
    rows.truncate(end);
}
