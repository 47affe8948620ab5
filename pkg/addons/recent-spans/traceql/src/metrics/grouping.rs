//! Sorts spans into cells: the series by the values of `by()`, and the interval by their start.

use hashbrown::HashMap;
use query_syntax::Value;
use query_syntax::ast::Expr;
use scheduler::Stopped;

use crate::columns::batch::Dictionary;
use crate::eval::group_key::GroupKey;
use crate::limits::{EvaluationError, check_size};
use crate::memory;
use crate::metrics::time_range::TimeRange;

/// The memory of a group apart from its cells, for its key, labels and series. In cells.
const CELLS_PER_GROUP: usize = 32;

/// Combinations of distinct values up to this number are looked up in an array.
const MAX_ARRAY: usize = 1 << 18;

const UNKNOWN: u32 = u32::MAX;

/// The groups of a query, numbered in the order of their first span.
#[derive(Clone, Debug, Default)]
pub(crate) struct Groups {
    numbers: HashMap<GroupKey, u32>,
    keys: Vec<GroupKey>,
}

/// Maps start times to intervals without a division.
#[derive(Clone, Copy, Debug)]
pub(crate) struct IntervalFinder {
    first_border_ns: u64,
    step_ns: u64,
    steps_per_ns: f64,
}

/// The spans of a batch that a query counts, with their cells.
#[derive(Debug, Default)]
pub(crate) struct Assignment {
    pub(crate) rows: Vec<u32>,
    pub(crate) cells: Vec<u32>,
}

/// Assigns the spans of one batch.
pub(crate) struct Assigner<'a> {
    pub(crate) groups: &'a mut Groups,
    pub(crate) range: &'a TimeRange,
    pub(crate) starts_ns: &'a [u64],
    /// The largest number of cells.
    pub(crate) max_cells: usize,
    pub(crate) missing: MissingValues,
}

/// How missing values identify a series.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MissingValues {
    /// Their labels are left out. If all values are missing, the first one is the string "nil".
    Named,
    /// Their labels are left out.
    Omitted,
}

impl Groups {
    /// Returns about how much memory the groups need, in cells.
    pub(crate) fn size(&self, intervals: usize) -> usize {
        self.len()
            .saturating_mul(intervals.saturating_add(CELLS_PER_GROUP))
    }

    pub(crate) fn len(&self) -> usize {
        self.keys.len()
    }

    pub(crate) fn keys(&self) -> &[GroupKey] {
        &self.keys
    }

    /// Returns the number of a group, which is a new one if the key is unknown.
    pub(crate) fn number(&mut self, key: GroupKey) -> Result<u32, Stopped> {
        scheduler::checkpoint()?;
        memory::grow_map(&mut self.numbers)?;
        memory::grow(&mut self.keys, 1)?;
        Ok(*self.numbers.entry(key).or_insert_with_key(|key| {
            self.keys.push(key.clone());
            self.keys.len() as u32 - 1
        }))
    }
}

impl IntervalFinder {
    pub(crate) fn new(range: &TimeRange) -> Self {
        Self {
            first_border_ns: range.first_border_ns(),
            step_ns: range.step_ns(),
            steps_per_ns: 1.0 / range.step_ns() as f64,
        }
    }

    pub(crate) fn interval(&self, start_ns: u64) -> u32 {
        // Intervals are closed on the right: the 1 puts a start on a border into the earlier interval.
        let offset = start_ns.saturating_sub(self.first_border_ns + 1);
        let estimate = (offset as f64 * self.steps_per_ns) as u64;
        // Rounding moves the estimate by at most one.
        let corrected = if estimate * self.step_ns > offset {
            estimate - 1
        } else if (estimate + 1) * self.step_ns <= offset {
            estimate + 1
        } else {
            estimate
        };
        corrected as u32
    }
}

impl Assignment {
    /// Returns the cell and the row of each span.
    pub(crate) fn cells_and_rows(&self) -> impl Iterator<Item = (u32, usize)> {
        let rows = self.rows.iter().map(|row| *row as usize);
        self.cells.iter().copied().zip(rows)
    }
}

impl Assigner<'_> {
    /// Returns the cell of each span. `by` has the fields that distinguish the series.
    pub(crate) fn assign(
        mut self,
        rows: Vec<u32>,
        by: &[Dictionary<'_>],
    ) -> Result<Assignment, EvaluationError> {
        let cells = match by {
            _ if rows.is_empty() => Vec::new(),
            [] => {
                let group = self.group(Vec::new())?;
                self.cells(&rows, |_, _| Ok(group))?
            }
            [field] => {
                let mut known = vec![UNKNOWN; field.len()];
                self.cells(&rows, |assigner, row| {
                    let index = field.index(row);
                    let Some(group) = known.get_mut(index) else {
                        return Ok(0);
                    };
                    if *group == UNKNOWN {
                        *group = assigner.group(vec![field.get(index).clone()])?;
                    }
                    Ok(*group)
                })?
            }
            _ => self.by_several(&rows, by)?,
        };
        Ok(Assignment { rows, cells })
    }

    fn by_several(
        &mut self,
        rows: &[u32],
        by: &[Dictionary<'_>],
    ) -> Result<Vec<u32>, EvaluationError> {
        let combine = |row: usize| {
            by.iter().fold(0, |sum, field| {
                sum * field.len() as u128 + field.index(row) as u128
            })
        };
        let values = |row: usize| {
            by.iter()
                .map(|field| field.get(field.index(row)).clone())
                .collect()
        };
        let combinations = by.iter().fold(1, |product: u128, field| {
            product.saturating_mul(field.len() as u128)
        });
        if combinations <= MAX_ARRAY as u128 {
            let mut known = vec![UNKNOWN; combinations as usize];
            return self.cells(rows, |assigner, row| {
                let index = by
                    .iter()
                    .fold(0, |sum, field| sum * field.len() + field.index(row));
                let Some(group) = known.get_mut(index) else {
                    return Ok(0);
                };
                if *group == UNKNOWN {
                    *group = assigner.group(values(row))?;
                }
                Ok(*group)
            });
        }
        let mut known: HashMap<u128, u32> = HashMap::new();
        self.cells(rows, |assigner, row| {
            let index = combine(row);
            if let Some(group) = known.get(&index) {
                return Ok(*group);
            }
            let group = assigner.group(values(row))?;
            memory::grow_map(&mut known)?;
            known.insert(index, group);
            Ok(group)
        })
    }

    fn cells(
        &mut self,
        rows: &[u32],
        mut group: impl FnMut(&mut Self, usize) -> Result<u32, EvaluationError>,
    ) -> Result<Vec<u32>, EvaluationError> {
        let intervals = self.range.intervals() as u32;
        let finder = IntervalFinder::new(self.range);
        memory::reserve_items::<u32>(rows.len())?;
        let mut cells = Vec::with_capacity(rows.len());
        for row in rows {
            let row = *row as usize;
            let start = self.starts_ns.get(row).copied().unwrap_or(0);
            let interval = if intervals == 1 {
                0
            } else {
                finder.interval(start)
            };
            cells.push(group(self, row)? * intervals + interval);
        }
        Ok(cells)
    }

    fn group(&mut self, values: Vec<Value>) -> Result<u32, EvaluationError> {
        let group = self
            .groups
            .number(GroupKey::new(self.missing.identify(values)))?;
        check_size(self.groups.size(self.range.intervals()), self.max_cells)?;
        Ok(group)
    }
}

impl MissingValues {
    fn identify(self, mut values: Vec<Value>) -> Vec<Value> {
        if self == MissingValues::Named
            && values.iter().all(Value::is_nil)
            && let Some(first) = values.first_mut()
        {
            *first = nil_label();
        }
        values
    }
}

/// Returns the label value of a list: its only element, as for most HTTP headers, or text such as `["a","b"]`.
pub(crate) fn list_label(elements: &[Value]) -> Value {
    match elements {
        [] => Value::Nil,
        [only] => only.clone(),
        _ => {
            let mut text = String::new();
            for element in elements {
                text.push(if text.is_empty() { '[' } else { ',' });
                text += &Expr::Literal(element.clone()).to_string();
            }
            Value::String((text + "]").into())
        }
    }
}

/// Returns the label value "nil", which stands for missing values.
pub(crate) fn nil_label() -> Value {
    Value::String("nil".into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn intervals_are_exact_at_their_borders() {
        let second = 1_000_000_000;
        for step in [second, 7 * second, 120_000_000, 3_600 * second] {
            let start = 1_700_000_000 * second;
            let range = TimeRange::graph(start, start + step * 100, step).unwrap();
            let finder = IntervalFinder::new(&range);
            for interval in [0, 1, 50, 100] {
                let border = range.after_ns() + interval * step;
                for time in [border + 1, border + 2, border + step / 2, border + step] {
                    assert_eq!(
                        finder.interval(time) as usize,
                        range.interval(time),
                        "{step} {interval}"
                    );
                    assert_eq!(finder.interval(time) as u64, interval, "{step} {interval}");
                }
            }
        }
    }
}
