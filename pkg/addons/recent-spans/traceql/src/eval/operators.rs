//! The comparison operators of expressions over the values of one span.
//!
//! Logic is two-valued: a comparison with a missing value is false.

use std::cmp::Ordering;

use query_syntax::Value;
use query_syntax::ast::BinaryOperator;

/// Compares two values. An array matches if any of its elements does.
pub(crate) fn compare(operator: BinaryOperator, left: &Value, right: &Value) -> bool {
    match (left, right) {
        // Two lists take quadratic time. The result of a stopped job is discarded.
        (Value::Array(elements), other) => elements
            .iter()
            .take_while(|_| scheduler::checkpoint().is_ok())
            .any(|element| compare(operator, element, other)),
        (other, Value::Array(elements)) => elements
            .iter()
            .any(|element| compare(operator, other, element)),
        (Value::String(left), Value::String(right)) => {
            holds(operator, Some(left.as_bytes().cmp(right.as_bytes())))
        }
        (Value::Bool(left), Value::Bool(right)) => is_equal(operator, left == right),
        (Value::Status(left), Value::Status(right)) => is_equal(operator, left == right),
        (Value::Kind(left), Value::Kind(right)) => is_equal(operator, left == right),
        (Value::Int(left) | Value::Duration(left), Value::Int(right) | Value::Duration(right)) => {
            holds(operator, Some(left.cmp(right)))
        }
        (Value::Float(left), Value::Float(right)) => holds(operator, left.partial_cmp(right)),
        (Value::Int(left) | Value::Duration(left), Value::Float(right)) => {
            holds(operator, compare_with_float(*left, *right))
        }
        (Value::Float(left), Value::Int(right) | Value::Duration(right)) => holds(
            operator,
            compare_with_float(*right, *left).map(Ordering::reverse),
        ),
        _ => false,
    }
}

/// Compares exactly, also above 2^53, where several integers round to the same float.
fn compare_with_float(integer: i64, float: f64) -> Option<Ordering> {
    let rounded = (integer as f64).partial_cmp(&float)?;
    // `i64::MAX` rounds to 2^63. A cast of that float to `i64` would saturate, and make the two equal.
    Some(rounded.then_with(|| i128::from(integer).cmp(&(float as i128))))
}

/// Returns whether the result of a comparison satisfies the operator. `None` is a comparison with NaN.
pub(crate) fn holds(operator: BinaryOperator, ordering: Option<Ordering>) -> bool {
    match operator {
        BinaryOperator::Equal => ordering == Some(Ordering::Equal),
        BinaryOperator::NotEqual => ordering != Some(Ordering::Equal),
        BinaryOperator::Less => ordering == Some(Ordering::Less),
        BinaryOperator::LessOrEqual => ordering.is_some_and(Ordering::is_le),
        BinaryOperator::Greater => ordering == Some(Ordering::Greater),
        BinaryOperator::GreaterOrEqual => ordering.is_some_and(Ordering::is_ge),
        _ => false,
    }
}

fn is_equal(operator: BinaryOperator, are_equal: bool) -> bool {
    match operator {
        BinaryOperator::Equal => are_equal,
        BinaryOperator::NotEqual => !are_equal,
        _ => false,
    }
}

#[cfg(test)]
mod tests;
