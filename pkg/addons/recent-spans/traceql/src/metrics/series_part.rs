//! The cells of a query's series, while spans are added.

use std::mem::discriminant;

use query_syntax::Value;
use query_syntax::ast::{Field, Function};
use scheduler::Stopped;

use crate::columns::batch::{Batch, Bound, Dictionary, Numbers};
use crate::eval::matched_children::MatchedChildren;
use crate::eval::pipeline::Selection;
use crate::limits::{EvaluationError, check_size};
use crate::memory;
use crate::metrics::buckets::{doubling, fine_bucket};
use crate::metrics::cells::Cells;
use crate::metrics::exemplars::{Exemplars, LabelSource};
use crate::metrics::grouping::{Assigner, Groups, MissingValues, list_label, nil_label};
use crate::metrics::plan::{Plan, QueryPlan};
use crate::metrics::well_known::is_well_known;

/// The cells of a query's series.
#[derive(Clone, Debug)]
pub(crate) struct SeriesPart {
    pub(crate) groups: Groups,
    pub(crate) cells: Cells,
    pub(crate) exemplars: Exemplars,
}

impl SeriesPart {
    /// Makes an empty part that keeps up to a number of exemplars.
    pub(crate) fn new(cells: Cells, exemplars: usize) -> Self {
        Self {
            groups: Groups::default(),
            cells,
            exemplars: Exemplars::new(exemplars),
        }
    }

    pub(crate) fn add(
        &mut self,
        query: &QueryPlan,
        batch: &Batch<'_>,
        selection: &Selection,
        plan: &Plan,
    ) -> Result<(), EvaluationError> {
        let Selection { rows, matched, .. } = selection;
        let values = query
            .function
            .field()
            .map(|field| Measured::new(batch, field, matched))
            .transpose()?;
        memory::reserve_items::<u32>(batch.spans.len())?;
        let mut selected = rows.to_rows();
        // Spans without a value are removed before the grouping, so that they create no series.
        match &values {
            None => {}
            Some(values) if matches!(query.function, Function::HistogramOverTime(_)) => {
                selected.retain(|row| values.doubling(*row as usize).is_some());
            }
            Some(values) => selected.retain(|row| !values.number(*row as usize).is_nan()),
        }
        if selected.is_empty() {
            return Ok(());
        }

        let dictionaries = query.by.iter().map(|attribute| {
            let bound = batch.bind_to_spans(&attribute.field, matched);
            let mut dictionary = bound.into_dictionary_of(&selected)?;
            if !plan.options.keeps_lists {
                dictionary.replace_lists(list_label)?;
            }
            Ok(if is_well_known(&attribute.field) {
                dictionary.with_default(nil_label())
            } else {
                dictionary
            })
        });
        let dictionaries = dictionaries.collect::<Result<Vec<_>, Stopped>>()?;
        let assigner = Assigner {
            groups: &mut self.groups,
            range: &plan.range,
            starts_ns: &batch.spans.starts_ns,
            // Cells are numbered with 32 bits.
            max_cells: plan.options.max_cells.min(u32::MAX as usize),
            missing: if plan.options.keeps_lists || query.function.has_buckets() {
                MissingValues::Omitted
            } else {
                MissingValues::Named
            },
        };
        let spans = assigner.assign(selected, &dictionaries)?;
        self.cells
            .resize(self.groups.len() * plan.range.intervals())?;

        let pairs = spans.cells_and_rows();
        match &values {
            None => self.cells.count(&spans.cells),
            Some(values) => match query.function {
                Function::HistogramOverTime(_) => {
                    self.cells.add_to_buckets(pairs.map(|(cell, row)| {
                        (cell, values.doubling(row).unwrap_or(0), values.number(row))
                    }))?
                }
                Function::QuantileOverTime(..) => {
                    self.cells.add_to_buckets(pairs.map(|(cell, row)| {
                        let number = values.number(row);
                        (cell, fine_bucket(number), number)
                    }))?
                }
                _ => self
                    .cells
                    .add_values(pairs.map(|(cell, row)| (cell, values.number(row)))),
            },
        }
        check_size(self.cells.len(), plan.options.max_cells)?;

        let has_whole_traces = plan.projection().needs_whole_traces;
        let labels = LabelSource::new(batch, matched, &query.label_fields, has_whole_traces);
        self.exemplars.add(&plan.range, &spans, labels, |position| {
            match (&values, spans.rows.get(position)) {
                (Some(values), Some(row)) => values.number(*row as usize),
                _ => f64::NAN,
            }
        });
        Ok(())
    }

    pub(crate) fn merge(
        &mut self,
        other: SeriesPart,
        intervals: usize,
        max_cells: usize,
    ) -> Result<(), EvaluationError> {
        // Results pass through several empty parts, which need not copy them.
        let is_same_function = discriminant(&self.cells) == discriminant(&other.cells);
        let fits = other.groups.size(intervals).max(other.cells.len()) <= max_cells;
        if is_same_function && fits && self.groups.len() == 0 {
            (self.groups, self.cells) = (other.groups, other.cells);
            self.exemplars.merge(other.exemplars, |cell| cell);
            return Ok(());
        }
        let mut groups = Vec::new();
        for key in other.groups.keys() {
            groups.push(self.groups.number(key.clone())? as usize);
        }
        let cells = self.groups.len().saturating_mul(intervals);
        check_size(self.groups.size(intervals), max_cells)?;
        self.cells.resize(cells)?;
        let cell = |cell: usize| {
            groups
                .get(cell / intervals)
                .map_or(usize::MAX, |group| group * intervals + cell % intervals)
        };
        self.cells.merge(other.cells, cell)?;
        self.exemplars.merge(other.exemplars, cell);
        check_size(self.cells.len(), max_cells)
    }
}

/// The values that a function measures.
enum Measured<'a> {
    Numbers(Numbers<'a>),
    /// Each distinct value as a number (NaN if it is not numeric), and its power-of-two bucket.
    Dictionary {
        dictionary: Dictionary<'a>,
        numbers: Vec<f64>,
        doublings: Vec<Option<i32>>,
    },
}

impl<'a> Measured<'a> {
    fn new(
        batch: &'a Batch<'a>,
        field: &Field,
        matched: &MatchedChildren,
    ) -> Result<Self, Stopped> {
        Ok(match batch.bind_to_spans(field, matched) {
            Bound::Numbers(numbers) => Measured::Numbers(numbers),
            other => {
                let dictionary = other.into_dictionary();
                memory::reserve_items::<(f64, Option<i32>)>(dictionary.len())?;
                let numbers = dictionary
                    .iter()
                    .map(|value| value.as_number().unwrap_or(f64::NAN))
                    .collect();
                let doublings = dictionary.iter().map(doubling).collect();
                Measured::Dictionary {
                    dictionary,
                    numbers,
                    doublings,
                }
            }
        })
    }

    fn number(&self, row: usize) -> f64 {
        match self {
            Measured::Numbers(numbers) => numbers.get(row) as f64,
            Measured::Dictionary {
                dictionary,
                numbers,
                ..
            } => numbers
                .get(dictionary.index(row))
                .copied()
                .unwrap_or(f64::NAN),
        }
    }

    fn doubling(&self, row: usize) -> Option<i32> {
        match self {
            Measured::Numbers(Numbers::Durations(stored)) => doubling(&Value::Duration(
                stored.get(row).map_or(0, |stored| *stored as i64),
            )),
            Measured::Numbers(numbers) => doubling(&Value::Int(numbers.get(row))),
            Measured::Dictionary {
                dictionary,
                doublings,
                ..
            } => doublings.get(dictionary.index(row)).copied().flatten(),
        }
    }
}
