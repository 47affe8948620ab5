//! `compare()`: the most frequent values of each attribute, for selected spans and for all others.
//!
//! Each column is read once. Columns of resources and traces are counted by resource and trace.

use hashbrown::{HashMap, HashTable};
use query_syntax::Value;
use query_syntax::ast::{Expr, Field, Intrinsic, Scope};
use scheduler::Stopped;

use crate::columns::batch::{Batch, Bound, Dictionary};
use crate::columns::projection::{project_field, project_program};
use crate::columns::{ColumnKey, Projection};
use crate::eval::bitmap::Bitmap;
use crate::eval::filter::Filter;
use crate::eval::group_key::is_same;
use crate::eval::program::Program;
use crate::limits::{EvaluationError, check_size};
use crate::memory;
use crate::metrics::exemplars::field_name;
use crate::metrics::grouping::{IntervalFinder, list_label, nil_label};
use crate::metrics::plan::Plan;
use crate::metrics::well_known::WELL_KNOWN;

/// The largest number of counters that an attribute keeps: a graph has two for each interval and value.
const MAX_KEPT_COUNTERS: usize = 1 << 18;

/// The number of values that an attribute keeps in any case.
const MIN_KEPT_VALUES: usize = 100;

/// Values of an attribute up to this number are counted exactly. Of more, the most frequent ones are kept.
const MAX_VALUES: usize = 50_000;

/// The largest number of counters for the resources or the traces of a batch.
const MAX_SHARED_COUNTERS: usize = 1 << 19;

/// Other fields that are compared.
const INTRINSICS: [Intrinsic; 8] = [
    Intrinsic::Name,
    Intrinsic::Status,
    Intrinsic::StatusMessage,
    Intrinsic::Kind,
    Intrinsic::RootName,
    Intrinsic::RootServiceName,
    Intrinsic::InstrumentationName,
    Intrinsic::InstrumentationVersion,
];

/// The arguments of `compare()`.
#[derive(Clone, Debug)]
pub(crate) struct ComparisonPlan {
    selection: Program,
    pub(crate) top: usize,
    period: Option<(u64, u64)>,
}

/// The counts of all attributes.
#[derive(Clone, Debug, Default)]
pub(crate) struct Comparison {
    pub(crate) attributes: HashMap<String, ValueCounts>,
}

/// How often each value of an attribute occurs.
///
/// A row of counters has one for each interval of the baseline, then one for each interval of the
/// selection.
#[derive(Clone, Debug, Default)]
pub(crate) struct ValueCounts {
    table: HashTable<u32>,
    pub(crate) values: Vec<Value>,
    pub(crate) counts: Vec<u64>,
    pub(crate) totals: Vec<u64>,
}

/// Counts the values of one column after the other.
struct Counter {
    rows: Vec<u32>,
    /// The counter of each row within those of its value.
    slots: Vec<u32>,
    width: usize,
    /// The counts by resource and by trace, with the address of the column that assigns them to spans.
    shared: Vec<(usize, Vec<u32>)>,
}

/// The counts of a column's values.
struct Found {
    /// The indexes of the values in the dictionary.
    indexes: Vec<u32>,
    /// The counters of each value, then those of all other values.
    counts: Vec<u32>,
}

impl ComparisonPlan {
    pub(crate) fn compile(
        selection: &Expr,
        top: usize,
        period: Option<(u64, u64)>,
    ) -> Result<Self, EvaluationError> {
        Ok(Self {
            selection: Program::compile(selection)?,
            top,
            period,
        })
    }

    pub(crate) fn project(&self, projection: &mut Projection) {
        project_program(&self.selection, projection);
        INTRINSICS
            .iter()
            .for_each(|intrinsic| project_field(&Field::Intrinsic(*intrinsic), projection));
        projection.has_all_attributes = true;
    }
}

impl Comparison {
    pub(crate) fn add(
        &mut self,
        comparison: &ComparisonPlan,
        batch: &Batch<'_>,
        rows: &Bitmap,
        plan: &Plan,
    ) -> Result<(), EvaluationError> {
        if rows.is_empty() {
            return Ok(());
        }
        let intervals = plan.range.intervals();
        let mut selected = rows.clone();
        Filter::new(batch, &comparison.selection).retain(&mut selected);
        if let Some((after, until)) = comparison.period {
            let is_in_period = |start: &u64| after < *start && *start <= until;
            selected.retain(|row| batch.spans.starts_ns.get(row).is_some_and(is_in_period));
        }
        let finder = IntervalFinder::new(&plan.range);
        let slot = |row: usize| {
            let start = batch.spans.starts_ns.get(row).copied().unwrap_or(0);
            let interval = if intervals == 1 {
                0
            } else {
                finder.interval(start)
            };
            interval
                + if selected.contains(row) {
                    intervals as u32
                } else {
                    0
                }
        };
        memory::reserve_items::<[u32; 2]>(batch.spans.len())?;
        let mut counter = Counter {
            slots: rows.rows().map(slot).collect(),
            rows: rows.to_rows(),
            width: 2 * intervals,
            shared: Vec::new(),
        };

        for intrinsic in INTRINSICS {
            let field = Field::Intrinsic(intrinsic);
            self.count(&mut counter, &field_name(&field), batch.bind(&field))?;
        }
        for (scope, key) in WELL_KNOWN {
            let column = ColumnKey::Attribute(scope, key.into());
            let field = batch.column(&column, nil_label());
            self.count(&mut counter, &format!("{}.{key}", scope.name()), field)?;
        }
        for column in batch.spans.columns.keys() {
            if let ColumnKey::Attribute(scope, key) = column
                && !WELL_KNOWN.contains(&(*scope, key))
            {
                let field = batch.bind(&Field::Scoped(*scope, key.to_string()));
                self.count(&mut counter, &format!("{}.{key}", scope.name()), field)?;
            }
        }
        let has_service = ColumnKey::Attribute(Scope::Resource, "service.name".into());
        if !batch.spans.columns.contains_key(&has_service) {
            let empty = Bound::Constant(Value::String("".into()));
            self.count(&mut counter, "resource.service.name", empty)?;
        }
        self.check_size(plan.options.max_cells)
    }

    pub(crate) fn merge(
        &mut self,
        other: Comparison,
        max_cells: usize,
    ) -> Result<(), EvaluationError> {
        for (name, other) in other.attributes {
            let counts = self.attributes.entry(name).or_default();
            if counts.totals.is_empty() {
                *counts = other;
                continue;
            }
            let width = other.totals.len();
            if counts.totals.len() != width {
                return Err(EvaluationError::DifferentQueries);
            }
            for (value, row) in other.values.iter().zip(other.counts.chunks(width.max(1))) {
                counts.add(value, row)?;
            }
            counts.add_total(&other.totals);
            counts.prune(width)?;
        }
        self.check_size(max_cells)
    }

    /// Counts the values of a field.
    fn count(
        &mut self,
        counter: &mut Counter,
        name: &str,
        field: Bound<'_>,
    ) -> Result<(), Stopped> {
        let dictionary = field.into_dictionary();
        let found = counter.count(&dictionary)?;
        let mut rows = found.counts.chunks_exact(counter.width);
        let mut present = Vec::new();
        for (index, row) in found.indexes.iter().zip(&mut rows) {
            let value = dictionary.get(*index as usize);
            if !value.is_nil() && row.iter().any(|count| *count > 0) {
                present.push((value, row));
            }
        }
        let others = rows.next().filter(|row| row.iter().any(|count| *count > 0));
        if present.is_empty() && others.is_none() {
            return Ok(());
        }
        let counts = self.attributes.entry_ref(name).or_default();
        let mut wide = Vec::with_capacity(counter.width);
        let widen = |row: &[u32], wide: &mut Vec<u64>| {
            wide.clear();
            wide.extend(row.iter().map(|count| u64::from(*count)));
        };
        if let Some(row) = others {
            widen(row, &mut wide);
            counts.add_total(&wide);
        }
        for (value, row) in present {
            widen(row, &mut wide);
            match value {
                Value::Array(elements) if elements.is_empty() => counts.add(&nil_label(), &wide)?,
                Value::Array(elements) => {
                    scheduler::reserve(2 * memory::value_bytes(value))?;
                    counts.add(&list_label(elements), &wide)?;
                }
                value => counts.add(value, &wide)?,
            }
            counts.add_total(&wide);
        }
        counts.prune(counter.width)
    }

    fn check_size(&self, limit: usize) -> Result<(), EvaluationError> {
        let sizes = self.attributes.values().map(|it| it.counts.len());
        check_size(sizes.sum(), limit)
    }
}

impl ValueCounts {
    /// Adds the counters of a value.
    pub(crate) fn add(&mut self, value: &Value, row: &[u64]) -> Result<(), Stopped> {
        scheduler::checkpoint()?;
        let hash = value.fingerprint();
        let is_value = |index: &u32| {
            self.values
                .get(*index as usize)
                .is_some_and(|known| is_same(known, value))
        };
        let number = match self.table.find(hash, is_value) {
            Some(number) => *number as usize,
            None => {
                let number = self.values.len();
                memory::grow(&mut self.values, 1)?;
                self.values.push(value.clone());
                memory::grow(&mut self.counts, row.len())?;
                self.counts.resize(self.counts.len() + row.len(), 0);
                let hash_of = |index: &u32| {
                    self.values
                        .get(*index as usize)
                        .map_or(0, Value::fingerprint)
                };
                self.table.insert_unique(hash, number as u32, hash_of);
                number
            }
        };
        let first = number * row.len();
        for (sum, count) in self.counts.iter_mut().skip(first).zip(row) {
            *sum += count;
        }
        Ok(())
    }

    pub(crate) fn add_total(&mut self, row: &[u64]) {
        if self.totals.is_empty() {
            self.totals = row.to_vec();
        } else {
            for (sum, count) in self.totals.iter_mut().zip(row) {
                *sum += count;
            }
        }
    }

    /// Keeps the most frequent values if there are far too many.
    fn prune(&mut self, width: usize) -> Result<(), Stopped> {
        let limit = kept_values(width);
        if self.values.len() <= 2 * limit || width == 0 {
            return Ok(());
        }
        let frequencies = self.counts.chunks_exact(width).map(|row| {
            let (baseline, selection) = row.split_at(width / 2);
            [baseline.iter().sum(), selection.iter().sum()]
        });
        let kept = most_frequent(&frequencies.collect::<Vec<[u64; 2]>>(), limit);
        let pruned = std::mem::take(self);
        self.totals = pruned.totals;
        for index in kept {
            let first = index as usize * width;
            if let (Some(value), Some(row)) = (
                pruned.values.get(index as usize),
                pruned.counts.get(first..first + width),
            ) {
                self.add(value, row)?;
            }
        }
        Ok(())
    }
}

impl Counter {
    fn count(&mut self, dictionary: &Dictionary<'_>) -> Result<Found, Stopped> {
        let width = self.width;
        // More values would be pruned at once.
        let limit = (2 * kept_values(width)).min(MAX_VALUES);
        // Choosing among values takes as much as six counters for each.
        memory::reserve_items::<u32>(dictionary.len().min(limit) * width + 6 * dictionary.len())?;
        if dictionary.len() <= limit {
            let mut counts = vec![0; (dictionary.len() + 1) * width];
            self.visit(dictionary, |index, slot, count| {
                if let Some(sum) = counts.get_mut(index * width + slot) {
                    *sum += count;
                }
            });
            let indexes = (0..dictionary.len() as u32).collect();
            return Ok(Found { indexes, counts });
        }

        let mut frequencies = vec![[0, 0]; dictionary.len()];
        self.visit(dictionary, |index, slot, count| {
            let side = usize::from(slot >= width / 2);
            if let Some(sum) = frequencies
                .get_mut(index)
                .and_then(|sums| sums.get_mut(side))
            {
                *sum += u64::from(count);
            }
        });
        // Spans without the attribute are not reported, so they must not displace a real value.
        if let Some(missing) = frequencies.first_mut()
            && dictionary.get(0).is_nil()
        {
            *missing = [0, 0];
        }
        let indexes = most_frequent(&frequencies, limit);
        let mut numbers = vec![indexes.len() as u32; dictionary.len()];
        for (number, index) in indexes.iter().enumerate() {
            if let Some(slot) = numbers.get_mut(*index as usize) {
                *slot = number as u32;
            }
        }
        let is_missing_nil = dictionary.get(0).is_nil();
        let mut counts = vec![0; (indexes.len() + 1) * width];
        self.visit(dictionary, |index, slot, count| {
            let number = numbers
                .get(index)
                .map_or(usize::MAX, |number| *number as usize);
            if (index != 0 || !is_missing_nil)
                && let Some(sum) = counts.get_mut(number * width + slot)
            {
                *sum += count;
            }
        });
        Ok(Found { indexes, counts })
    }

    /// Calls a function with the value, the counter and the number of spans. Spans of a resource or trace
    /// are counted only once for all columns.
    fn visit(&mut self, dictionary: &Dictionary<'_>, mut add: impl FnMut(usize, usize, u32)) {
        let width = self.width;
        let spans = self.rows.iter().zip(&self.slots);
        let Some(positions) = dictionary.positions() else {
            let indexes = dictionary.indexes();
            for (row, slot) in spans {
                add(
                    indexes
                        .get(*row as usize)
                        .map_or(0, |index| *index as usize),
                    *slot as usize,
                    1,
                );
            }
            return;
        };
        let len = dictionary.indexes().len();
        if len * width > MAX_SHARED_COUNTERS {
            for (row, slot) in spans {
                add(dictionary.index(*row as usize), *slot as usize, 1);
            }
            return;
        }
        let address = positions.as_ptr().addr();
        if !self.shared.iter().any(|(known, _)| *known == address) {
            let mut counts = vec![0; len * width];
            for (row, slot) in spans {
                let position = positions
                    .get(*row as usize)
                    .map_or(usize::MAX, |position| *position as usize);
                if let Some(count) = counts.get_mut(
                    position
                        .saturating_mul(width)
                        .saturating_add(*slot as usize),
                ) {
                    *count += 1;
                }
            }
            self.shared.push((address, counts));
        }
        let counts = self
            .shared
            .iter()
            .find(|(known, _)| *known == address)
            .map_or(&[][..], |(_, counts)| counts);
        for (index, row) in dictionary.indexes().iter().zip(counts.chunks_exact(width)) {
            for (slot, count) in row.iter().enumerate().filter(|(_, count)| **count > 0) {
                add(*index as usize, slot, *count);
            }
        }
    }
}

/// Returns the number of values that remain after pruning, if each has `width` counters.
fn kept_values(width: usize) -> usize {
    (MAX_KEPT_COUNTERS / width.max(1)).clamp(MIN_KEPT_VALUES, MAX_VALUES)
}

/// Returns the indexes of the values that occur most often in the baseline or in the selection.
fn most_frequent(frequencies: &[[u64; 2]], limit: usize) -> Vec<u32> {
    let mut kept = Vec::new();
    // Each side gets half of the limit. Otherwise a large baseline would displace the values of a small selection.
    for side in [0, 1] {
        let frequency = |index: &u32| {
            let count = frequencies
                .get(*index as usize)
                .and_then(|counts| counts.get(side));
            std::cmp::Reverse(count.copied().unwrap_or(0))
        };
        let mut indexes: Vec<u32> = (0..frequencies.len() as u32)
            .filter(|index| frequency(index).0 > 0)
            .collect();
        let count = limit / 2;
        if indexes.len() > count {
            indexes.select_nth_unstable_by_key(count, frequency);
            indexes.truncate(count);
        }
        kept.extend(indexes);
    }
    kept.sort_unstable();
    kept.dedup();
    kept
}
