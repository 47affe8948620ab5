//! Exemplars: a random choice of the traces behind a result.
//!
//! The time range is divided into slices. Each keeps the two traces with the smallest hashes, so the choice
//! does not depend on the order in which spans are added or parts are merged.

use std::ops::Range;

use hashbrown::HashSet;
use query_syntax::Value;
use query_syntax::ast::{Attribute, Field, Intrinsic, Scope};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::columns::batch::{Batch, Bound, Position, format_trace_id};
use crate::eval::matched_children::MatchedChildren;
use crate::memory::checkpoint_at;
use crate::metrics::grouping::Assignment;
use crate::metrics::time_range::TimeRange;
use crate::results::Label;

/// The number of exemplars in a slice of time.
const PER_SLICE: usize = 2;

/// The seed of the hash that chooses traces.
const SEED: u64 = 0x7370_616e_6d69_6c6c;

/// The chosen spans.
#[derive(Clone, Debug, Default)]
pub(crate) struct Exemplars {
    pub(crate) slices: Vec<Vec<Candidate>>,
}

/// A chosen span.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Candidate {
    pub(crate) hash: u64,
    pub(crate) start_ns: u64,
    /// The span's series and interval.
    pub(crate) cell: u32,
    /// The value that the function reads. NaN if it only counts spans.
    pub(crate) value: f64,
    pub(crate) labels: Vec<Label>,
}

/// The fields that become labels of exemplars.
pub(crate) struct LabelSource<'a> {
    batch: &'a Batch<'a>,
    matched: &'a MatchedChildren,
    fields: &'a [Field],
    /// The position in `fields`, the name and the values of each field.
    bound: Vec<(usize, String, Bound<'a>)>,
    has_whole_traces: bool,
}

impl Exemplars {
    pub(crate) fn new(limit: usize) -> Self {
        let slices = match limit {
            0 => 0,
            _ => (limit / PER_SLICE).max(1),
        };
        let slices = vec![Vec::new(); slices];
        Self { slices }
    }

    /// Chooses among spans. `value` returns what the function reads of the span at a position of the
    /// assignment.
    pub(crate) fn add(
        &mut self,
        range: &TimeRange,
        spans: &Assignment,
        mut labels: LabelSource<'_>,
        value: impl Fn(usize) -> f64,
    ) {
        if self.slices.is_empty() {
            return;
        }
        let batch = labels.batch;
        let mut threshold = self.threshold();
        let mut first = 0;
        for (trace, rows) in batch.traces().enumerate() {
            let rest = spans.rows.get(first..).unwrap_or_default();
            let count = rest
                .iter()
                .take_while(|row| (**row as usize) < rows.end)
                .count();
            let members: Range<usize> = first..first + count;
            first += count;
            if count == 0 {
                continue;
            }
            let id = batch.spans.traces.id(trace);
            let hash = xxh3_64_with_seed(&id, SEED);
            if hash > threshold {
                continue;
            }
            let position = members.start + (hash % count as u64) as usize;
            let row = spans.rows.get(position).map_or(0, |row| *row as usize);
            let start_ns = batch.spans.starts_ns.get(row).copied().unwrap_or(0);
            let slice = self.slice(range, start_ns);
            if !self.accepts(slice, hash) {
                continue;
            }
            if scheduler::checkpoint().is_err() {
                return;
            }
            self.insert(
                slice,
                Candidate {
                    hash,
                    start_ns,
                    cell: spans.cells.get(position).copied().unwrap_or(0),
                    value: value(position),
                    labels: labels.of(id, row),
                },
            );
            threshold = self.threshold();
        }
    }

    /// Adds the choice of another part. `cell` returns the position of its cells here.
    pub(crate) fn merge(&mut self, other: Exemplars, cell: impl Fn(usize) -> usize) {
        for (slice, candidates) in other.slices.into_iter().enumerate() {
            for candidate in candidates {
                if self.accepts(slice, candidate.hash) {
                    let cell = cell(candidate.cell as usize) as u32;
                    self.insert(slice, Candidate { cell, ..candidate });
                }
            }
        }
    }

    /// Returns one span for each trace.
    pub(crate) fn finish(self, limit: usize) -> Vec<Candidate> {
        let mut candidates: Vec<Candidate> = self.slices.into_iter().flatten().collect();
        // The limit applies in the order of hashes. In the order of time, it would favor early traces.
        candidates.sort_by_key(|candidate| (candidate.hash, candidate.start_ns));
        candidates.dedup_by_key(|candidate| candidate.hash);
        candidates.truncate(limit);
        candidates.sort_by_key(|candidate| candidate.start_ns);
        candidates
    }

    fn slice(&self, range: &TimeRange, start_ns: u64) -> usize {
        let length = u128::from(range.until_ns() - range.after_ns()).max(1);
        let offset = u128::from(start_ns.saturating_sub(range.after_ns() + 1));
        ((offset * self.slices.len() as u128 / length) as usize)
            .min(self.slices.len().saturating_sub(1))
    }

    fn accepts(&self, slice: usize, hash: u64) -> bool {
        // An equal hash is another part of a chosen trace, and may have an earlier span.
        self.slices.get(slice).is_some_and(|candidates| {
            candidates.len() < PER_SLICE || candidates.last().is_some_and(|last| hash <= last.hash)
        })
    }

    fn insert(&mut self, slice: usize, candidate: Candidate) {
        if let Some(candidates) = self.slices.get_mut(slice) {
            let key = |candidate: &Candidate| (candidate.hash, candidate.start_ns);
            let position = candidates.partition_point(|other| key(other) < key(&candidate));
            candidates.insert(position, candidate);
            candidates.dedup_by_key(|candidate| candidate.hash);
            candidates.truncate(PER_SLICE);
        }
    }

    /// Returns the hash above which no slice accepts a trace.
    fn threshold(&self) -> u64 {
        let last = self.slices.iter().map(|slice| slice.get(PER_SLICE - 1));
        let largest = last.map(|last| last.map_or(u64::MAX, |last| last.hash));
        largest.max().unwrap_or(0)
    }
}

impl<'a> LabelSource<'a> {
    pub(crate) fn new(
        batch: &'a Batch<'a>,
        matched: &'a MatchedChildren,
        fields: &'a [Field],
        has_whole_traces: bool,
    ) -> Self {
        Self {
            batch,
            matched,
            fields,
            bound: Vec::new(),
            has_whole_traces,
        }
    }

    /// Returns the labels of a span.
    fn of(&mut self, trace_id: [u8; 16], row: usize) -> Vec<Label> {
        let trace_id = Value::String(format_trace_id(trace_id).into());
        let mut labels = vec![Label::new("trace:id", trace_id)];
        let values = self.values(row).into_iter();
        labels.extend(values.filter(|label| !matches!(label.value, Value::Array(_))));
        labels
    }

    /// Returns the fields that the span has. The first scope with an attribute hides the others. A stopped job gets
    /// only some.
    pub(crate) fn values(&mut self, row: usize) -> Vec<Label> {
        if self.bound.is_empty() {
            let fields = self.fields.iter().enumerate();
            let scoped = fields.flat_map(|(index, field)| {
                scoped_fields(field)
                    .into_iter()
                    .map(move |field| (index, field))
            });
            let readable =
                scoped.filter(|(_, field)| self.has_whole_traces || !needs_whole_traces(field));
            let bind = |(index, field)| {
                (
                    index,
                    field_name(&field),
                    self.batch.bind_to_spans(&field, self.matched),
                )
            };
            self.bound = readable.map(bind).collect();
        }
        let mut labels: Vec<Label> = Vec::new();
        let mut last_found = None;
        for (position, (index, name, field)) in self.bound.iter().enumerate() {
            if checkpoint_at(position).is_err() {
                break;
            }
            let value = field.value(Position::of_span(row)).to_label();
            let is_known =
                || last_found == Some(index) || labels.iter().any(|label| *label.key == **name);
            if !value.is_nil() && !is_known() {
                labels.push(Label::new(name.as_str(), value));
                last_found = Some(index);
            }
        }
        if !self.has_whole_traces
            && self.batch.is_root(row)
            && self.fields.iter().any(needs_whole_traces)
        {
            // Without whole traces there is no tree to read this from, but it is -1 for every root.
            labels.push(Label::new("nestedSetParent", Value::Int(-1)));
        }
        labels
    }
}

/// Returns the fields that become labels, each once.
pub(crate) fn label_fields(fields: Vec<Field>, by: &[Attribute]) -> Vec<Field> {
    // The trace id is left out, because exemplars and found traces have it anyway.
    let mut known: HashSet<_> = HashSet::from([&Field::Intrinsic(Intrinsic::TraceId)]);
    let all = fields
        .iter()
        .chain(by.iter().map(|attribute| &attribute.field));
    all.filter(|field| known.insert(*field)).cloned().collect()
}

/// Returns a field as it is written in a query.
pub(crate) fn field_name(field: &Field) -> String {
    match field {
        Field::AnyScope(key) => format!(".{key}"),
        Field::Scoped(scope, key) => format!("{}.{key}", scope.name()),
        Field::Intrinsic(intrinsic) => intrinsic.name().to_owned(),
    }
}

/// Returns the fields that an attribute without a scope can mean.
fn scoped_fields(field: &Field) -> Vec<Field> {
    match field {
        Field::AnyScope(key) => Scope::ALL
            .into_iter()
            .map(|scope| Field::Scoped(scope, key.clone()))
            .collect(),
        other => vec![other.clone()],
    }
}

/// Returns whether the field is a position in the trace. A filter that only asks for roots does not
/// need whole traces.
fn needs_whole_traces(field: &Field) -> bool {
    matches!(field, Field::Intrinsic(Intrinsic::NestedSetParent))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn trace_in_several_parts_keeps_its_earliest_span_in_any_order_of_merging() {
        for parts in [[(1, 10), (2, 20), (2, 30)], [(1, 10), (2, 30), (2, 20)]] {
            let mut merged = Exemplars::new(PER_SLICE);
            for (hash, start_ns) in parts {
                let slices = vec![vec![Candidate {
                    hash,
                    start_ns,
                    cell: 0,
                    value: 0.0,
                    labels: Vec::new(),
                }]];
                merged.merge(Exemplars { slices }, |cell| cell);
            }
            let chosen = merged.finish(PER_SLICE);
            let starts: Vec<_> = chosen.iter().map(|span| span.start_ns).collect();
            assert_eq!(starts, [10, 20], "{parts:?}");
        }
    }
}
