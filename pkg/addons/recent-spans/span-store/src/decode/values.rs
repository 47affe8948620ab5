//! Converts stored values to those of TraceQL.

use std::mem::discriminant;
use std::sync::Arc;

use otlp::AnyValue;
use otlp::fields::array_value;
use otlp::protobuf_reader::messages;
use query_syntax::Value;
use scheduler::Stopped;
use traceql::columns::Column;
use traceql::memory;

use crate::block::schema::ValueType;

/// Converts a dictionary, and makes a column of it and the index of each row.
pub(crate) fn dictionary_column<'a>(
    entries: impl Iterator<Item = (ValueType, &'a [u8])> + Clone,
    indexes: Vec<u32>,
) -> Result<Column, Stopped> {
    let mut column = Column::new([], indexes);
    memory::grow(&mut column.values, entries.size_hint().0)?;
    scheduler::reserve(entries.clone().map(|(_, bytes)| bytes.len()).sum())?;
    for (position, (value_type, bytes)) in entries.enumerate() {
        memory::checkpoint_at(position)?;
        column.values.push(to_value(value_type, bytes));
    }
    // The lists of a stopped job are incomplete.
    scheduler::checkpoint()?;
    Ok(column)
}

/// Converts a value of a dictionary. Numbers have 8 bytes, little-endian.
fn to_value(value_type: ValueType, bytes: &[u8]) -> Value {
    let number = || bytes.try_into().unwrap_or_default();
    match value_type {
        ValueType::String => Value::String(String::from_utf8_lossy(bytes).into()),
        ValueType::Int => Value::Int(i64::from_le_bytes(number())),
        ValueType::Float => Value::Float(f64::from_le_bytes(number())),
        ValueType::Bool => Value::Bool(bytes != [0]),
        ValueType::Other => match AnyValue::parse(bytes) {
            Ok(AnyValue::String(text)) => Value::String(String::from_utf8_lossy(text).into()),
            Ok(AnyValue::Array(message)) => Value::Array(usable_list(message)),
            _ => Value::Array(Arc::default()),
        },
    }
}

/// Converts an `ArrayValue`. The list is empty if a query cannot use it: with values of several types,
/// or of a type that is no string, number or boolean.
fn usable_list(message: &[u8]) -> Arc<[Value]> {
    let mut list = Vec::new();
    for item in messages(message, array_value::VALUES) {
        let value = match AnyValue::parse(item) {
            Ok(AnyValue::String(text)) => Value::String(String::from_utf8_lossy(text).into()),
            Ok(AnyValue::Int(number)) => Value::Int(number),
            Ok(AnyValue::Double(number)) => Value::Float(number),
            Ok(AnyValue::Bool(value)) => Value::Bool(value),
            _ => return Arc::default(),
        };
        // JavaScript has one type of numbers, and sends `[1, 2.5]` as an integer and a float.
        let is_number = |value: &Value| matches!(value, Value::Int(_) | Value::Float(_));
        let is_same_type = list.first().is_none_or(|first| {
            discriminant(first) == discriminant(&value) || (is_number(first) && is_number(&value))
        });
        if !is_same_type || memory::push(&mut list, value).is_err() {
            return Arc::default();
        }
    }
    memory::reserve_items::<Value>(list.len()).map_or(Arc::default(), |()| list.into())
}
