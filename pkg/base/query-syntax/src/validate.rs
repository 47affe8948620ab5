//! Type checker: rejects expressions that cannot be true for any span.

use crate::ast::{BinaryOperator, Expr, Field, Intrinsic, Scope, UnaryOperator};
use crate::error::{Mistake, quote};
use crate::value::Value;

/// The type of an expression, as far as it is known without a span.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ValueType {
    /// An attribute: depends on the span.
    Any,
    Nil,
    /// An integer, a float or a duration.
    Number,
    String,
    Bool,
    Status,
    Kind,
}

/// A checked expression with its text in the query.
#[derive(Debug)]
pub(crate) struct Operand<'a> {
    pub(crate) expr: Expr,
    pub(crate) value_type: ValueType,
    /// Whether it depends on the span.
    pub(crate) has_field: bool,
    /// The number of levels of the expression.
    pub(crate) height: usize,
    pub(crate) text: &'a str,
    pub(crate) offset: usize,
}

type Checked = Result<ValueType, Mistake>;

impl Operand<'_> {
    /// Returns an error for a type mismatch.
    pub(crate) fn expected(&self, expected: &str) -> Mistake {
        let found = self.value_type.describe();
        self.mistake(format!(
            "{} is {found}, expected {expected}",
            quote(self.text)
        ))
    }

    /// Rejects an expression that is neither true nor false.
    pub(crate) fn check_condition(&self) -> Result<(), Mistake> {
        match self.value_type {
            ValueType::Any | ValueType::Bool => Ok(()),
            _ => Err(self.expected("a condition such as `status = error`")),
        }
    }

    /// Rejects an expression that is not a number.
    pub(crate) fn check_number(&self) -> Result<(), Mistake> {
        match self.value_type {
            ValueType::Any | ValueType::Number => Ok(()),
            _ => Err(self.expected("a number or a duration")),
        }
    }

    /// Rejects an expression that has the same value for all spans.
    pub(crate) fn check_field(&self) -> Result<(), Mistake> {
        if self.has_field {
            return Ok(());
        }
        Err(self.expected("a field of the spans such as `name`"))
    }

    fn mistake(&self, message: String) -> Mistake {
        Mistake::new(self.offset, message)
    }

    /// Returns whether every span has a value.
    fn is_always_present(&self) -> bool {
        match &self.expr {
            Expr::Attribute(attribute) => match &attribute.field {
                Field::Intrinsic(_) => true,
                Field::Scoped(Scope::Resource, key) => key == "service.name",
                Field::Scoped(..) | Field::AnyScope(_) => false,
            },
            _ => !self.has_field,
        }
    }
}

impl ValueType {
    /// Returns the type of a constant.
    pub(crate) fn of_value(value: &Value) -> Self {
        match value {
            Value::Nil => Self::Nil,
            Value::String(_) => Self::String,
            Value::Int(_) | Value::Float(_) | Value::Duration(_) => Self::Number,
            Value::Bool(_) => Self::Bool,
            Value::Status(_) => Self::Status,
            Value::Kind(_) => Self::Kind,
            Value::Array(_) => Self::Any,
        }
    }

    /// Returns the type of a field.
    pub(crate) fn of_field(field: &Field) -> Self {
        let Field::Intrinsic(intrinsic) = field else {
            return Self::Any;
        };
        match intrinsic {
            Intrinsic::Status => Self::Status,
            Intrinsic::Kind => Self::Kind,
            Intrinsic::Duration
            | Intrinsic::TraceDuration
            | Intrinsic::EventTimeSinceStart
            | Intrinsic::ChildCount
            | Intrinsic::NestedSetLeft
            | Intrinsic::NestedSetRight
            | Intrinsic::NestedSetParent => Self::Number,
            Intrinsic::Name
            | Intrinsic::StatusMessage
            | Intrinsic::SpanId
            | Intrinsic::ParentId
            | Intrinsic::RootName
            | Intrinsic::RootServiceName
            | Intrinsic::TraceId
            | Intrinsic::EventName
            | Intrinsic::LinkTraceId
            | Intrinsic::LinkSpanId
            | Intrinsic::InstrumentationName
            | Intrinsic::InstrumentationVersion => Self::String,
        }
    }

    fn describe(self) -> &'static str {
        match self {
            Self::Any => "an attribute",
            Self::Nil => "no value",
            Self::Number => "a number",
            Self::String => "a string",
            Self::Bool => "true or false",
            Self::Status => "a status",
            Self::Kind => "a kind",
        }
    }
}

/// Checks the operand of `!x` or `-x`, and returns the type of the result.
pub(crate) fn check_unary(operator: UnaryOperator, operand: &Operand<'_>) -> Checked {
    match operator {
        UnaryOperator::Not => operand.check_condition().map(|()| ValueType::Bool),
        UnaryOperator::Negate => operand.check_number().map(|()| ValueType::Number),
    }
}

/// Checks the operands of an operator, and returns the type of the result.
pub(crate) fn check_binary(
    operator: BinaryOperator,
    left: &Operand<'_>,
    right: &Operand<'_>,
) -> Checked {
    use BinaryOperator as Op;
    match operator {
        Op::And | Op::Or => {
            left.check_condition()?;
            right.check_condition()?;
            Ok(ValueType::Bool)
        }
        Op::Add | Op::Subtract | Op::Multiply | Op::Divide | Op::Modulo | Op::Power => {
            left.check_number()?;
            right.check_number()?;
            Ok(ValueType::Number)
        }
        Op::Equal | Op::NotEqual => {
            if left.value_type == ValueType::Nil {
                return check_nil(operator, right);
            }
            if right.value_type == ValueType::Nil {
                return check_nil(operator, left);
            }
            check_same_type(left, right)
        }
        Op::Less | Op::LessOrEqual | Op::Greater | Op::GreaterOrEqual => {
            for operand in [left, right] {
                use ValueType::{Any, Number, String};
                if !matches!(operand.value_type, Any | Number | String) {
                    let expected = "a number or a string; compare it with `=` or `!=`";
                    return Err(operand.expected(expected));
                }
            }
            check_same_type(left, right)
        }
        Op::Matches | Op::NotMatches => {
            if !matches!(left.value_type, ValueType::Any | ValueType::String) {
                return Err(left.expected("a string, because `=~` and `!~` match text"));
            }
            if !matches!(right.expr, Expr::Literal(Value::String(_))) {
                return Err(right.expected("a regular expression in quotes"));
            }
            Ok(ValueType::Bool)
        }
    }
}

fn check_same_type(left: &Operand<'_>, right: &Operand<'_>) -> Checked {
    let types = [left.value_type, right.value_type];
    if left.value_type == right.value_type || types.contains(&ValueType::Any) {
        return Ok(ValueType::Bool);
    }
    let [left_type, right_type] = types.map(ValueType::describe);
    let (left_text, right_text) = (quote(left.text), quote(right.text));
    Err(right.mistake(format!(
        "{right_text} is {right_type}, but {left_text} is {left_type}"
    )))
}

/// Checks the other side of a comparison with `nil`.
fn check_nil(operator: BinaryOperator, operand: &Operand<'_>) -> Checked {
    if operand.value_type == ValueType::Nil {
        return Err(operand.expected("an attribute to compare with nil"));
    }
    if operator == BinaryOperator::Equal && operand.is_always_present() {
        let message = format!(
            "{} is never nil, expected an attribute that spans may lack",
            quote(operand.text)
        );
        return Err(operand.mistake(message));
    }
    Ok(ValueType::Bool)
}
