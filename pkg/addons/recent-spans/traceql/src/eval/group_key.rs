//! Values that identify a group of spans or a series.

use std::hash::{Hash, Hasher};

use query_syntax::Value;

/// Values as the key of a hash table. Floats are the same if their bits are.
#[derive(Clone, Debug)]
pub(crate) struct GroupKey(Box<[Value]>);

impl GroupKey {
    pub(crate) fn new(values: Vec<Value>) -> Self {
        Self(values.into())
    }

    pub(crate) fn values(&self) -> &[Value] {
        &self.0
    }
}

impl PartialEq for GroupKey {
    fn eq(&self, other: &Self) -> bool {
        are_same(&self.0, &other.0)
    }
}

impl Eq for GroupKey {}

impl Hash for GroupKey {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.0.iter().for_each(|value| hash_value(value, state));
    }
}

/// Returns whether two values have the same type and bits.
pub(crate) fn is_same(left: &Value, right: &Value) -> bool {
    match (left, right) {
        (Value::Float(left), Value::Float(right)) => left.to_bits() == right.to_bits(),
        (Value::Array(left), Value::Array(right)) => are_same(left, right),
        _ => left == right,
    }
}

fn are_same(left: &[Value], right: &[Value]) -> bool {
    let mut pairs = left.iter().zip(right);
    left.len() == right.len() && pairs.all(|(left, right)| is_same(left, right))
}

fn hash_value<H: Hasher>(value: &Value, state: &mut H) {
    std::mem::discriminant(value).hash(state);
    match value {
        Value::Nil => {}
        Value::String(text) => text.hash(state),
        Value::Int(number) | Value::Duration(number) => number.hash(state),
        Value::Float(number) => number.to_bits().hash(state),
        Value::Bool(value) => value.hash(state),
        Value::Status(status) => status.hash(state),
        Value::Kind(kind) => kind.hash(state),
        Value::Array(elements) => elements
            .iter()
            .for_each(|element| hash_value(element, state)),
    }
}
