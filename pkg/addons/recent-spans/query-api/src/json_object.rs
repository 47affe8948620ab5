//! Protobuf JSON: integers of 64 bits are strings, and fields with their default value are left out.

use serde_json::{Map, Value};

use crate::until_stopped;

/// A message while its fields are added.
#[derive(Default)]
pub(super) struct Object(Map<String, Value>);

impl Object {
    /// Adds a field, whatever its value.
    pub(super) fn add(&mut self, name: &str, value: impl Into<Value>) {
        self.0.insert(name.to_owned(), value.into());
    }

    /// Adds a field, unless it is empty, 0 or false.
    pub(super) fn set<T: Default + PartialEq + Into<Value>>(&mut self, name: &str, value: T) {
        if value != T::default() {
            self.add(name, value);
        }
    }

    /// Adds an integer of 64 bits, unless it is 0.
    pub(super) fn long(&mut self, name: &str, number: impl Into<i128>) {
        let number = number.into();
        if number != 0 {
            self.add(name, number.to_string());
        }
    }

    /// Adds a list, unless it is empty.
    pub(super) fn list<T>(&mut self, name: &str, items: &[T], write: impl Fn(&T) -> Value) {
        self.set(name, until_stopped(items).map(write).collect::<Vec<_>>());
    }

    pub(super) fn finish(self) -> Value {
        Value::Object(self.0)
    }
}

/// Returns a number. NaN and infinity are strings.
pub(super) fn double(number: f64) -> Value {
    match number {
        _ if number.is_nan() => "NaN".into(),
        f64::INFINITY => "Infinity".into(),
        f64::NEG_INFINITY => "-Infinity".into(),
        _ => number.into(),
    }
}
