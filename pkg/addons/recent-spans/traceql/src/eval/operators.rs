//! The operators of expressions over the values of one span.
//!
//! Logic is two-valued: a comparison with a missing value is false. A calculation without a result,
//! such as a division by zero, has no value.

use std::cmp::Ordering;

use crate::syntax::ast::BinaryOperator;
use crate::value::Value;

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

/// Calculates with two numbers.
pub(crate) fn calculate(operator: BinaryOperator, left: &Value, right: &Value) -> Value {
    let (Some(left_number), Some(right_number)) = (left.as_number(), right.as_number()) else {
        return Value::Nil;
    };
    let integers = match (left, right) {
        (Value::Int(left) | Value::Duration(left), Value::Int(right) | Value::Duration(right)) => {
            Some((*left, *right))
        }
        _ => None,
    };
    let is_division = matches!(operator, BinaryOperator::Divide | BinaryOperator::Modulo);
    if is_division && right_number == 0.0 {
        return Value::Nil;
    }
    let exact = integers.and_then(|(left, right)| match operator {
        BinaryOperator::Add => left.checked_add(right),
        BinaryOperator::Subtract => left.checked_sub(right),
        BinaryOperator::Multiply => left.checked_mul(right),
        BinaryOperator::Divide => left.checked_div(right),
        BinaryOperator::Modulo => left.checked_rem(right),
        _ => None,
    });
    if let Some(result) = exact {
        let is_duration = matches!(left, Value::Duration(_)) || matches!(right, Value::Duration(_));
        return if is_duration {
            Value::Duration(result)
        } else {
            Value::Int(result)
        };
    }
    // Integers also get here if their result overflows, and for every power.
    match operator {
        BinaryOperator::Add => Value::Float(left_number + right_number),
        BinaryOperator::Subtract => Value::Float(left_number - right_number),
        BinaryOperator::Multiply => Value::Float(left_number * right_number),
        BinaryOperator::Divide => Value::Float(left_number / right_number),
        BinaryOperator::Modulo => Value::Float(left_number % right_number),
        BinaryOperator::Power => Value::Float(left_number.powf(right_number)),
        _ => Value::Nil,
    }
}

/// Calculates `-x`.
pub(crate) fn negate(value: &Value) -> Value {
    match value {
        Value::Int(number) => number
            .checked_neg()
            .map_or(Value::Float(-(*number as f64)), Value::Int),
        Value::Duration(number) => number
            .checked_neg()
            .map_or(Value::Float(-(*number as f64)), Value::Duration),
        Value::Float(number) => Value::Float(-number),
        _ => Value::Nil,
    }
}

impl BinaryOperator {
    /// Returns whether it is one of `=`, `!=`, `<`, `<=`, `>` and `>=`.
    pub(crate) fn is_comparison(self) -> bool {
        use BinaryOperator::*;
        matches!(
            self,
            Equal | NotEqual | Less | LessOrEqual | Greater | GreaterOrEqual
        )
    }

    /// Returns whether it is `=~` or `!~`.
    pub(crate) fn is_match(self) -> bool {
        matches!(self, Self::Matches | Self::NotMatches)
    }
}

impl Value {
    /// Returns an integer, a float or a duration in nanoseconds as a number.
    pub(crate) fn as_number(&self) -> Option<f64> {
        match self {
            Value::Int(number) | Value::Duration(number) => Some(*number as f64),
            Value::Float(number) => Some(*number),
            _ => None,
        }
    }

    /// Returns whether the value is missing. An attribute with an unusable value is not.
    pub(crate) fn is_nil(&self) -> bool {
        matches!(self, Value::Nil)
    }

    /// Returns whether a query can use the value.
    pub(crate) fn is_present(&self) -> bool {
        match self {
            Value::Nil => false,
            Value::Array(elements) => !elements.is_empty(),
            _ => true,
        }
    }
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
