//! Calculations with results: `topk`, comparisons and arithmetic.

use std::cmp::Ordering;

use hashbrown::HashMap;
use query_syntax::Value;
use query_syntax::arithmetic::calculate;
use query_syntax::ast::BinaryOperator;
use scheduler::Stopped;

use crate::eval::group_key::GroupKey;
use crate::eval::operators::compare;
use crate::memory;
use crate::results::Label;
use crate::results::finish::Line;

/// A side of a calculation.
#[derive(Clone, Debug)]
pub(crate) enum Operand {
    Number(f64),
    Series(Vec<Line>),
}

impl Operand {
    /// Calculates with the values of each interval. Series match if their labels are equal, apart from the
    /// name. A series without other labels matches all.
    ///
    /// A comparison keeps the values for which it is true.
    pub(crate) fn combine(
        self,
        operator: BinaryOperator,
        right: Operand,
    ) -> Result<Operand, Stopped> {
        let lines = match (self, right) {
            (Operand::Number(left), Operand::Number(right)) => {
                return Ok(Operand::Number(apply(operator, left, right, left)));
            }
            (Operand::Series(mut lines), Operand::Number(right)) => {
                let values = lines.iter_mut().flat_map(|line| &mut line.values);
                for (position, value) in values.enumerate() {
                    memory::checkpoint_at(position)?;
                    *value = apply(operator, *value, right, *value);
                }
                lines
            }
            (Operand::Number(left), Operand::Series(mut lines)) => {
                let values = lines.iter_mut().flat_map(|line| &mut line.values);
                for (position, value) in values.enumerate() {
                    memory::checkpoint_at(position)?;
                    *value = apply(operator, left, *value, *value);
                }
                lines
            }
            (Operand::Series(left), Operand::Series(right)) => {
                combine_series(operator, left, right)?
            }
        };
        Ok(Operand::without_empty_series(lines))
    }

    /// Keeps the largest or smallest values of each interval.
    ///
    /// Of equal values, `topk` prefers the first and `bottomk` the last series in the order of their labels.
    pub(crate) fn top(self, count: usize, is_bottom: bool) -> Result<Operand, Stopped> {
        let Operand::Series(mut lines) = self else {
            return Ok(self);
        };
        if lines.len() <= count {
            return Ok(Operand::Series(lines));
        }
        sort_by_labels(&mut lines)?;
        if is_bottom {
            lines.reverse();
        }
        let intervals = lines.first().map_or(0, |line| line.values.len());
        for interval in 0..intervals {
            scheduler::checkpoint()?;
            let values = lines
                .iter_mut()
                .filter_map(|line| line.values.get_mut(interval));
            let mut values: Vec<&mut f64> = values.filter(|value| !value.is_nan()).collect();
            values.sort_by(|left, right| match is_bottom {
                true => left.total_cmp(right),
                false => right.total_cmp(left),
            });
            for value in values.into_iter().skip(count) {
                *value = f64::NAN;
            }
        }
        Ok(Operand::without_empty_series(lines))
    }

    /// Leaves out the series that have no value.
    fn without_empty_series(mut lines: Vec<Line>) -> Operand {
        lines.retain(|line| line.values.iter().any(|value| !value.is_nan()));
        Operand::Series(lines)
    }
}

fn combine_series(
    operator: BinaryOperator,
    left: Vec<Line>,
    right: Vec<Line>,
) -> Result<Vec<Line>, Stopped> {
    let for_all_left = matching_all(&right);
    if let (Some(single), None) = (matching_all(&left), for_all_left) {
        let combine = |line: &Line| combine_lines(operator, single, line, line.clone());
        return memory::collect(right.iter().map(combine));
    }
    let mut by_labels = HashMap::new();
    for line in &right {
        scheduler::checkpoint()?;
        memory::grow_map(&mut by_labels)?;
        by_labels.insert(key(&line.labels), line);
    }
    let find = |line: &Line| for_all_left.or_else(|| by_labels.get(&key(&line.labels)).copied());
    let combine = |line: Line| Some(combine_lines(operator, &line, find(&line)?, line.clone()));
    let combined = memory::collect(left.into_iter().map(combine))?;
    Ok(combined.into_iter().flatten().collect())
}

/// Returns the only series, if it has no labels apart from its name.
fn matching_all(lines: &[Line]) -> Option<&Line> {
    match lines {
        [line] if identity(&line.labels).is_empty() => Some(line),
        _ => None,
    }
}

/// Calculates with two series, and returns the result with the labels of a third one.
fn combine_lines(operator: BinaryOperator, left: &Line, right: &Line, labels: Line) -> Line {
    let kept = &labels.values;
    let pairs = left.values.iter().zip(&right.values).zip(kept);
    let values = pairs
        .map(|((left, right), kept)| apply(operator, *left, *right, *kept))
        .collect();
    Line { values, ..labels }
}

/// Returns the result for one interval, NaN if there is none. A comparison returns `kept` if it is true.
fn apply(operator: BinaryOperator, left: f64, right: f64, kept: f64) -> f64 {
    if left.is_nan() || right.is_nan() {
        return f64::NAN;
    }
    let (left, right) = (Value::Float(left), Value::Float(right));
    let result = match operator.is_comparison() {
        true => compare(operator, &left, &right).then_some(kept),
        false => calculate(operator, &left, &right).as_number(),
    };
    result.unwrap_or(f64::NAN)
}

/// Returns the labels that identify a series in a calculation.
fn identity(labels: &[Label]) -> Vec<&Label> {
    labels
        .iter()
        .filter(|label| &*label.key != "__name__")
        .collect()
}

fn key(labels: &[Label]) -> GroupKey {
    let mut labels = identity(labels);
    labels.sort_by(|left, right| left.key.cmp(&right.key));
    let values = labels
        .into_iter()
        .flat_map(|label| [Value::String(label.key.clone()), label.value.clone()]);
    GroupKey::new(values.collect())
}

/// Sorts series by their labels.
pub(crate) fn sort_by_labels(lines: &mut [Line]) -> Result<(), Stopped> {
    // Series share long values, but a sort reads them for each series and cannot be stopped. So their total length
    // is limited, too: to 16 times the memory.
    let labels = lines.iter().flat_map(|line| &line.labels);
    let text_bytes: usize = labels.map(|label| memory::value_bytes(&label.value)).sum();
    scheduler::reserve(size_of_val(lines).max(text_bytes / 16))?;
    let mut comparisons = 0;
    lines.sort_by(|left, right| {
        comparisons += 1;
        // This only lets other jobs run. The checkpoint below reports a failure.
        let _ = memory::checkpoint_at(comparisons);
        compare_labels(&left.labels, &right.labels)
    });
    scheduler::checkpoint()
}

/// Orders series by the number of their labels, then by keys and values.
pub(crate) fn compare_labels(left: &[Label], right: &[Label]) -> Ordering {
    left.len().cmp(&right.len()).then_with(|| {
        let pairs = left.iter().zip(right);
        let mut orders = pairs.map(|(left, right)| {
            left.key
                .cmp(&right.key)
                .then_with(|| compare_values(&left.value, &right.value))
        });
        orders
            .find(|order| order.is_ne())
            .unwrap_or(Ordering::Equal)
    })
}

/// Orders the values of labels: strings ascending, then numbers descending, as in Tempo.
pub(crate) fn compare_values(left: &Value, right: &Value) -> Ordering {
    match (left, right) {
        (Value::String(left), Value::String(right)) => left.cmp(right),
        (Value::Int(left), Value::Int(right)) => right.cmp(left),
        (Value::Bool(left), Value::Bool(right)) => left.cmp(right),
        (Value::Array(left), Value::Array(right)) => {
            let pairs = left.iter().zip(right.iter());
            let mut orders = pairs.map(|(left, right)| compare_values(left, right));
            orders
                .find(|order| order.is_ne())
                .unwrap_or(left.len().cmp(&right.len()))
        }
        _ => match (left.as_number(), right.as_number()) {
            (Some(left_number), Some(right_number)) => right_number
                .total_cmp(&left_number)
                .then_with(|| rank(left).cmp(&rank(right))),
            _ => rank(left).cmp(&rank(right)),
        },
    }
}

fn rank(value: &Value) -> u8 {
    match value {
        Value::Nil => 0,
        Value::String(_) => 1,
        Value::Bool(_) => 2,
        Value::Status(_) => 3,
        Value::Kind(_) => 4,
        Value::Int(_) => 5,
        Value::Duration(_) => 6,
        Value::Float(_) => 7,
        Value::Array(_) => 8,
    }
}
