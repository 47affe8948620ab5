//! Evaluates an expression for one span: logic, comparisons and arithmetic.

use query_syntax::Value;
use query_syntax::ast::*;

use super::fields::field_value;
use super::trace::Trace;

pub(super) fn calculate(
    trace: &Trace<'_>,
    index: usize,
    event: Option<usize>,
    link: Option<usize>,
    expression: &Expr,
) -> Value {
    let value = |expression| calculate(trace, index, event, link, expression);
    match expression {
        Expr::Literal(value) => value.clone(),
        Expr::Attribute(attribute) => field_value(trace, index, event, link, &attribute.field),
        Expr::Unary {
            operator: UnaryOperator::Not,
            operand,
        } => match value(operand) {
            Value::Bool(value) => Value::Bool(!value),
            _ => Value::Nil,
        },
        Expr::Unary {
            operator: UnaryOperator::Negate,
            operand,
        } => match value(operand) {
            Value::Int(number) => Value::Int(-number),
            Value::Duration(number) => Value::Duration(-number),
            Value::Float(number) => Value::Float(-number),
            _ => Value::Nil,
        },
        Expr::Binary {
            operator,
            left,
            right,
        } => {
            let is_nil = |expression: &Expr| matches!(expression, Expr::Literal(Value::Nil));
            if is_nil(left) || is_nil(right) {
                let value = value(if is_nil(left) { right } else { left });
                let is_unusable = matches!(&value, Value::Array(elements) if elements.is_empty());
                return Value::Bool(match operator {
                    BinaryOperator::Equal => value == Value::Nil,
                    _ => value != Value::Nil && !is_unusable,
                });
            }
            let (left_value, right_value) = (value(left), value(right));
            match operator {
                BinaryOperator::And => {
                    Value::Bool(left_value == Value::Bool(true) && right_value == Value::Bool(true))
                }
                BinaryOperator::Or => {
                    Value::Bool(left_value == Value::Bool(true) || right_value == Value::Bool(true))
                }
                BinaryOperator::Add
                | BinaryOperator::Subtract
                | BinaryOperator::Multiply
                | BinaryOperator::Divide
                | BinaryOperator::Modulo
                | BinaryOperator::Power => arithmetic(*operator, &left_value, &right_value),
                _ => Value::Bool(compare(*operator, &left_value, &right_value)),
            }
        }
    }
}

fn compare(operator: BinaryOperator, left: &Value, right: &Value) -> bool {
    if let Value::Array(elements) = left {
        return elements
            .iter()
            .any(|element| compare(operator, element, right));
    }
    if let Value::Array(elements) = right {
        return elements
            .iter()
            .any(|element| compare(operator, left, element));
    }
    match (left, right) {
        (Value::String(left), Value::String(right)) => match operator {
            BinaryOperator::Matches | BinaryOperator::NotMatches => {
                let pattern = regex::Regex::new(&format!("^({right})$")).unwrap();
                pattern.is_match(left) == (operator == BinaryOperator::Matches)
            }
            BinaryOperator::Equal => left == right,
            BinaryOperator::NotEqual => left != right,
            BinaryOperator::Less => left < right,
            BinaryOperator::LessOrEqual => left <= right,
            BinaryOperator::Greater => left > right,
            _ => left >= right,
        },
        _ => match (number(left), number(right)) {
            (Some(left), Some(right)) => compare_numbers(operator, left, right),
            _ if std::mem::discriminant(left) != std::mem::discriminant(right)
                || *left == Value::Nil =>
            {
                false
            }
            _ => match operator {
                BinaryOperator::Equal => left == right,
                BinaryOperator::NotEqual => left != right,
                _ => false,
            },
        },
    }
}

pub(super) fn compare_numbers(operator: BinaryOperator, left: f64, right: f64) -> bool {
    match operator {
        BinaryOperator::Equal => left == right,
        BinaryOperator::NotEqual => left != right,
        BinaryOperator::Less => left < right,
        BinaryOperator::LessOrEqual => left <= right,
        BinaryOperator::Greater => left > right,
        BinaryOperator::GreaterOrEqual => left >= right,
        _ => false,
    }
}

fn arithmetic(operator: BinaryOperator, left: &Value, right: &Value) -> Value {
    let (Some(x), Some(y)) = (number(left), number(right)) else {
        return Value::Nil;
    };
    let is_whole = !matches!(left, Value::Float(_)) && !matches!(right, Value::Float(_));
    let result = match operator {
        BinaryOperator::Add => x + y,
        BinaryOperator::Subtract => x - y,
        BinaryOperator::Multiply => x * y,
        BinaryOperator::Divide | BinaryOperator::Modulo if y == 0.0 => return Value::Nil,
        BinaryOperator::Divide if is_whole => (x / y).trunc(),
        BinaryOperator::Divide => x / y,
        BinaryOperator::Modulo => x % y,
        _ => return Value::Float(x.powf(y)),
    };
    if is_whole {
        Value::Int(result as i64)
    } else {
        Value::Float(result)
    }
}

pub(super) fn number(value: &Value) -> Option<f64> {
    match value {
        Value::Int(number) | Value::Duration(number) => Some(*number as f64),
        Value::Float(number) => Some(*number),
        _ => None,
    }
}
