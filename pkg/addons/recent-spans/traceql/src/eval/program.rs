//! Expressions, compiled for evaluation: constants are calculated once, fields are numbered and patterns
//! are parsed.

use std::sync::Arc;

use patterns::{PatternError, QueryPattern};
use query_syntax::Value;
use query_syntax::arithmetic::{calculate, negate};
use query_syntax::ast::{BinaryOperator, Expr, Field, Intrinsic, UnaryOperator};

use crate::eval::operators::{compare, holds};
use crate::limits::EvaluationError;

/// A compiled expression.
#[derive(Clone, Debug)]
pub(crate) struct Program {
    pub(crate) root: Node,
    /// The fields that it reads.
    pub(crate) fields: Vec<Field>,
}

/// A node of a compiled expression.
#[derive(Clone, Debug)]
pub(crate) enum Node {
    Literal(Value),
    /// A field, by its index in [`Program::fields`].
    Field(usize),
    /// Whether the span has no parent.
    IsRoot,
    Not(Box<Node>),
    Negate(Box<Node>),
    /// `= nil`, or `!= nil` if `is_nil` is false.
    CompareNil {
        operand: Box<Node>,
        is_nil: bool,
    },
    /// `=~`, or `!~` if `is_match` is false.
    Match {
        operand: Box<Node>,
        pattern: Arc<QueryPattern>,
        is_match: bool,
    },
    Compare {
        operator: BinaryOperator,
        left: Box<Node>,
        right: Box<Node>,
    },
    Calculate {
        operator: BinaryOperator,
        left: Box<Node>,
        right: Box<Node>,
    },
    And(Box<Node>, Box<Node>),
    Or(Box<Node>, Box<Node>),
}

impl Program {
    pub(crate) fn compile(expression: &Expr) -> Result<Self, EvaluationError> {
        let mut compiler = Compiler::default();
        let root = compiler.compile(expression)?;
        Ok(Self {
            root,
            fields: compiler.fields,
        })
    }

    /// Returns whether all spans match.
    pub(crate) fn is_always_true(&self) -> bool {
        matches!(self.root, Node::Literal(Value::Bool(true)))
    }
}

impl Node {
    /// Calculates the value. `field` returns that of a field.
    pub(crate) fn evaluate(
        &self,
        field: &impl Fn(usize) -> Value,
        is_root: &impl Fn() -> bool,
    ) -> Value {
        match self {
            Node::Literal(value) => value.clone(),
            Node::Field(index) => field(*index),
            Node::IsRoot => Value::Bool(is_root()),
            Node::Not(operand) => match operand.evaluate(field, is_root) {
                Value::Bool(value) => Value::Bool(!value),
                _ => Value::Nil,
            },
            Node::Negate(operand) => negate(&operand.evaluate(field, is_root)),
            Node::CompareNil { operand, is_nil } => {
                let value = operand.evaluate(field, is_root);
                Value::Bool(if *is_nil {
                    value.is_nil()
                } else {
                    value.is_present()
                })
            }
            Node::Match {
                operand,
                pattern,
                is_match,
            } => Value::Bool(matches(
                &operand.evaluate(field, is_root),
                pattern,
                *is_match,
            )),
            Node::Compare {
                operator,
                left,
                right,
            } => Value::Bool(compare(
                *operator,
                &left.evaluate(field, is_root),
                &right.evaluate(field, is_root),
            )),
            Node::Calculate {
                operator,
                left,
                right,
            } => calculate(
                *operator,
                &left.evaluate(field, is_root),
                &right.evaluate(field, is_root),
            ),
            Node::And(left, right) => {
                Value::Bool(left.is_true(field, is_root) && right.is_true(field, is_root))
            }
            Node::Or(left, right) => {
                Value::Bool(left.is_true(field, is_root) || right.is_true(field, is_root))
            }
        }
    }

    /// Returns whether the value is `true`.
    pub(crate) fn is_true(
        &self,
        field: &impl Fn(usize) -> Value,
        is_root: &impl Fn() -> bool,
    ) -> bool {
        matches!(self.evaluate(field, is_root), Value::Bool(true))
    }

    /// Returns whether the value is always `true` or `false`.
    pub(crate) fn is_boolean(&self) -> bool {
        match self {
            Node::Literal(value) => matches!(value, Value::Bool(_)),
            Node::Not(operand) => operand.is_boolean(),
            Node::Field(_) | Node::Negate(_) | Node::Calculate { .. } => false,
            Node::IsRoot
            | Node::CompareNil { .. }
            | Node::Match { .. }
            | Node::Compare { .. }
            | Node::And(..)
            | Node::Or(..) => true,
        }
    }

    /// Calls a function with the index of each field that the node reads.
    pub(crate) fn visit_fields(&self, visit: &mut impl FnMut(usize)) {
        match self {
            Node::Literal(_) | Node::IsRoot => {}
            Node::Field(index) => visit(*index),
            Node::Not(operand)
            | Node::Negate(operand)
            | Node::CompareNil { operand, .. }
            | Node::Match { operand, .. } => operand.visit_fields(visit),
            Node::Compare { left, right, .. }
            | Node::Calculate { left, right, .. }
            | Node::And(left, right)
            | Node::Or(left, right) => {
                left.visit_fields(visit);
                right.visit_fields(visit);
            }
        }
    }

    /// Returns whether the node needs to know which spans have no parent.
    pub(crate) fn reads_parents(&self) -> bool {
        match self {
            Node::IsRoot => true,
            Node::Literal(_) | Node::Field(_) => false,
            Node::Not(operand)
            | Node::Negate(operand)
            | Node::CompareNil { operand, .. }
            | Node::Match { operand, .. } => operand.reads_parents(),
            Node::Compare { left, right, .. }
            | Node::Calculate { left, right, .. }
            | Node::And(left, right)
            | Node::Or(left, right) => left.reads_parents() || right.reads_parents(),
        }
    }
}

#[derive(Default)]
struct Compiler {
    fields: Vec<Field>,
}

impl Compiler {
    fn compile(&mut self, expression: &Expr) -> Result<Node, EvaluationError> {
        scheduler::checkpoint()?;
        let node = match expression {
            Expr::Literal(value) => return Ok(Node::Literal(value.clone())),
            Expr::Attribute(attribute) => return Ok(Node::Field(self.field(&attribute.field))),
            Expr::Unary { operator, operand } => {
                let operand = Box::new(self.compile(operand)?);
                match operator {
                    UnaryOperator::Not => Node::Not(operand),
                    UnaryOperator::Negate => Node::Negate(operand),
                }
            }
            Expr::Binary {
                operator,
                left,
                right,
            } => {
                let (left, right) = (self.compile(left)?, self.compile(right)?);
                self.binary(*operator, left, right)?
            }
        };
        let mut is_constant = !node.reads_parents();
        node.visit_fields(&mut |_| is_constant = false);
        if !is_constant {
            return Ok(node);
        }
        // A calculation without a result, such as a division by zero, is not the `nil` of a comparison.
        Ok(match node.evaluate(&|_| Value::Nil, &|| false) {
            Value::Nil => node,
            value => Node::Literal(value),
        })
    }

    fn binary(
        &self,
        operator: BinaryOperator,
        left: Node,
        right: Node,
    ) -> Result<Node, EvaluationError> {
        use BinaryOperator::*;
        Ok(match operator {
            // `true && x` equals `x` only for a boolean: `&&` turns any other value into `false`.
            And => match (left, right) {
                (Node::Literal(Value::Bool(true)), other)
                | (other, Node::Literal(Value::Bool(true)))
                    if other.is_boolean() =>
                {
                    other
                }
                (left, right) => Node::And(Box::new(left), Box::new(right)),
            },
            Or => Node::Or(Box::new(left), Box::new(right)),
            Matches | NotMatches => {
                let Node::Literal(Value::String(pattern)) = &right else {
                    return Err(EvaluationError::InvalidPattern {
                        pattern: String::new(),
                        reason: "it must be a string".to_owned(),
                    });
                };
                let pattern = QueryPattern::compile(pattern).map_err(|error| match error {
                    PatternError::Stopped(reason) => reason.into(),
                    error => EvaluationError::InvalidPattern {
                        pattern: pattern.to_string(),
                        reason: format!("this {error}"),
                    },
                })?;
                Node::Match {
                    operand: Box::new(left),
                    pattern: Arc::new(pattern),
                    is_match: operator == Matches,
                }
            }
            Equal | NotEqual => match (left, right) {
                (Node::Literal(Value::Nil), operand) | (operand, Node::Literal(Value::Nil)) => {
                    Node::CompareNil {
                        operand: Box::new(operand),
                        is_nil: operator == Equal,
                    }
                }
                (Node::Field(index), other) => {
                    self.comparison(operator, Node::Field(index), self.as_id(index, other))
                }
                (other, Node::Field(index)) => {
                    self.comparison(operator, self.as_id(index, other), Node::Field(index))
                }
                (left, right) => self.comparison(operator, left, right),
            },
            Less | LessOrEqual | Greater | GreaterOrEqual => self.comparison(operator, left, right),
            Add | Subtract | Multiply | Divide | Modulo | Power => Node::Calculate {
                operator,
                left: Box::new(left),
                right: Box::new(right),
            },
        })
    }

    /// Returns a literal that is compared with an id in the form of stored ids. Logs and other systems write ids in
    /// upper case, or without leading zeros.
    fn as_id(&self, field: usize, operand: Node) -> Node {
        use query_syntax::ast::Intrinsic::{LinkSpanId, LinkTraceId, ParentId, SpanId, TraceId};
        let digits = match self.fields.get(field) {
            Some(Field::Intrinsic(TraceId | LinkTraceId)) => 32,
            Some(Field::Intrinsic(SpanId | ParentId | LinkSpanId)) => 16,
            _ => return operand,
        };
        match operand {
            Node::Literal(Value::String(id)) if !id.is_empty() => {
                let id = format!("{:0>digits$}", id.to_ascii_lowercase());
                Node::Literal(Value::String(id.into()))
            }
            other => other,
        }
    }

    fn comparison(&self, operator: BinaryOperator, left: Node, right: Node) -> Node {
        let (operator, left, right) = match (left, right) {
            (left @ Node::Literal(_), right @ Node::Field(_)) => (mirror(operator), right, left),
            other => (operator, other.0, other.1),
        };
        if let (Node::Field(index), Node::Literal(number)) = (&left, &right)
            && let Some(float) = number.as_number()
            && self.fields.get(*index) == Some(&Field::Intrinsic(Intrinsic::NestedSetParent))
            && let Some(node) = root_test(operator, float)
        {
            return node;
        }
        Node::Compare {
            operator,
            left: Box::new(left),
            right: Box::new(right),
        }
    }

    fn field(&mut self, field: &Field) -> usize {
        self.fields
            .iter()
            .position(|known| known == field)
            .unwrap_or_else(|| {
                self.fields.push(field.clone());
                self.fields.len() - 1
            })
    }
}

fn matches(value: &Value, pattern: &QueryPattern, is_match: bool) -> bool {
    match value {
        Value::String(text) => pattern.is_match(text) == is_match,
        Value::Array(elements) => elements
            .iter()
            .any(|element| matches(element, pattern, is_match)),
        _ => false,
    }
}

/// Returns the operator after the operands have changed sides.
fn mirror(operator: BinaryOperator) -> BinaryOperator {
    match operator {
        BinaryOperator::Less => BinaryOperator::Greater,
        BinaryOperator::LessOrEqual => BinaryOperator::GreaterOrEqual,
        BinaryOperator::Greater => BinaryOperator::Less,
        BinaryOperator::GreaterOrEqual => BinaryOperator::LessOrEqual,
        other => other,
    }
}

/// Returns a comparison of `nestedSetParent` that only asks whether the span is a root, which needs no
/// other span of the trace. The value is -1 for roots, and at least 0 for others.
fn root_test(operator: BinaryOperator, number: f64) -> Option<Node> {
    let is_same_for_others = match operator {
        BinaryOperator::Less | BinaryOperator::GreaterOrEqual => number <= 0.0,
        _ => number < 0.0,
    };
    if !is_same_for_others {
        return None;
    }
    let root = holds(operator, (-1.0).partial_cmp(&number));
    let others = holds(operator, 0.0.partial_cmp(&number));
    Some(match (root, others) {
        (true, false) => Node::IsRoot,
        (false, true) => Node::Not(Box::new(Node::IsRoot)),
        _ => Node::Literal(Value::Bool(root)),
    })
}
