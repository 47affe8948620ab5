//! The arithmetic operators, which the parser applies to constants and the engine to the values of spans.
//!
//! A calculation without a result, such as a division by zero, has no value.

use crate::ast::{BinaryOperator, Expr, UnaryOperator};
use crate::value::Value;

/// Calculates with two numbers.
#[inline]
pub fn calculate(operator: BinaryOperator, left: &Value, right: &Value) -> Value {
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
#[inline]
pub fn negate(value: &Value) -> Value {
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

/// Calculates an expression of constant numbers. One with a field or a condition has no value.
pub(crate) fn fold_constants(expression: &Expr) -> Value {
    match expression {
        Expr::Literal(value) => value.clone(),
        Expr::Attribute(_) => Value::Nil,
        Expr::Unary { operator, operand } => match operator {
            UnaryOperator::Negate => negate(&fold_constants(operand)),
            UnaryOperator::Not => Value::Nil,
        },
        Expr::Binary {
            operator,
            left,
            right,
        } => calculate(*operator, &fold_constants(left), &fold_constants(right)),
    }
}

#[cfg(test)]
mod tests;
