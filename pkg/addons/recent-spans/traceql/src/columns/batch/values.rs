//! The values of a field: a dictionary, numbers or ids.

use std::borrow::Cow;

use hashbrown::HashMap;
use query_syntax::Value;
use scheduler::Stopped;

use crate::columns::Column;
use crate::memory;

/// The values of a field.
#[derive(Clone, Debug)]
pub(crate) enum Bound<'a> {
    Constant(Value),
    Dictionary(Dictionary<'a>),
    Numbers(Numbers<'a>),
    /// Span ids. 0 is an empty string.
    Ids(&'a [u64]),
    /// The first field with a value, for attributes without a scope.
    First(Vec<Dictionary<'a>>),
}

/// A column with a dictionary. Index 0 stands for a missing value.
#[derive(Clone, Debug)]
pub(crate) struct Dictionary<'a> {
    /// The value of spans that have none.
    pub(super) default: Value,
    pub(super) values: Cow<'a, [Value]>,
    pub(super) indexes: Cow<'a, [u32]>,
    /// For each span the position in `indexes`, if spans share it.
    pub(super) positions: Option<Cow<'a, [u32]>>,
    pub(super) axis: Axis,
}

/// What a column has a value for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Axis {
    Span,
    Event,
    Link,
}

/// Numbers for each span.
#[derive(Clone, Debug)]
pub(crate) enum Numbers<'a> {
    Durations(&'a [u64]),
    Integers(Vec<i64>),
}

/// A span, with one of its events and one of its links.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Position {
    pub(crate) row: usize,
    pub(crate) event: Option<usize>,
    pub(crate) link: Option<usize>,
}

impl Position {
    pub(crate) fn of_span(row: usize) -> Self {
        Self {
            row,
            event: None,
            link: None,
        }
    }
}

impl<'a> Bound<'a> {
    pub(crate) fn value(&self, position: Position) -> Value {
        match self {
            Bound::Constant(value) => value.clone(),
            Bound::Dictionary(dictionary) => dictionary.value(position).clone(),
            Bound::Numbers(numbers) => {
                let known = numbers.known(position.row);
                known.map_or(Value::Nil, |number| numbers.to_value(number))
            }
            Bound::Ids(ids) => Value::String(
                ids.get(position.row)
                    .map_or_else(String::new, |id| format_id(*id))
                    .into(),
            ),
            Bound::First(fields) => {
                let mut values = fields.iter().map(|field| field.value(position));
                values
                    .find(|value| !value.is_nil())
                    .cloned()
                    .unwrap_or_default()
            }
        }
    }

    /// Returns whether the value depends on an event or a link.
    pub(crate) fn has_axis(&self, axis: Axis) -> bool {
        match self {
            Bound::Dictionary(dictionary) => dictionary.axis == axis,
            Bound::First(fields) => fields.iter().any(|field| field.axis == axis),
            Bound::Constant(_) | Bound::Numbers(_) | Bound::Ids(_) => false,
        }
    }

    /// Returns a dictionary or a constant as a dictionary. One of other fields has no values.
    pub(crate) fn into_dictionary(self) -> Dictionary<'a> {
        match self {
            Bound::Dictionary(dictionary) => dictionary,
            Bound::Constant(value) => Dictionary::constant(value),
            Bound::Numbers(_) | Bound::Ids(_) | Bound::First(_) => Dictionary::constant(Value::Nil),
        }
    }

    /// Returns the values with a dictionary, built from those of some spans if there is none.
    pub(crate) fn into_dictionary_of(self, rows: &[u32]) -> Result<Dictionary<'a>, Stopped> {
        match self {
            Bound::Numbers(numbers) => build_dictionary(
                rows,
                |row| numbers.get(row),
                |number| numbers.to_value(number),
            ),
            Bound::Ids(ids) => build_dictionary(
                rows,
                |row| ids.get(row).copied().unwrap_or(0) as i64,
                |id| Value::String(format_id(id as u64).into()),
            ),
            other => Ok(other.into_dictionary()),
        }
    }
}

impl<'a> Dictionary<'a> {
    pub(super) fn new(column: &'a Column, default: Value, axis: Axis) -> Self {
        Self {
            default,
            values: Cow::Borrowed(&column.values),
            indexes: Cow::Borrowed(&column.indexes),
            positions: column.resources.as_deref().map(Cow::Borrowed),
            axis,
        }
    }

    /// Makes a dictionary with an index for each span.
    pub(super) fn of_spans(values: Vec<Value>, indexes: Vec<u32>) -> Self {
        Self {
            default: Value::Nil,
            values: Cow::Owned(values),
            indexes: Cow::Owned(indexes),
            positions: None,
            axis: Axis::Span,
        }
    }

    fn constant(value: Value) -> Self {
        Self::of_spans(Vec::new(), Vec::new()).with_default(value)
    }

    /// Returns the number of distinct values, with the missing one.
    pub(crate) fn len(&self) -> usize {
        self.values.len().max(1)
    }

    pub(crate) fn get(&self, index: usize) -> &Value {
        if index == 0 {
            &self.default
        } else {
            self.values.get(index).unwrap_or(&self.default)
        }
    }

    /// Replaces a missing value.
    pub(crate) fn with_default(self, default: Value) -> Self {
        Self { default, ..self }
    }

    /// Replaces each list once, so that all series with it share the replacement.
    pub(crate) fn replace_lists(&mut self, replace: fn(&[Value]) -> Value) -> Result<(), Stopped> {
        if !self.iter().any(|value| matches!(value, Value::Array(_))) {
            return Ok(());
        }
        memory::reserve_items::<Value>(self.len())?;
        for value in self.values.to_mut().iter_mut().chain([&mut self.default]) {
            if let Value::Array(elements) = &*value {
                scheduler::reserve(2 * memory::value_bytes(value))?;
                *value = replace(elements);
            }
        }
        Ok(())
    }

    /// Returns all distinct values.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Value> {
        (0..self.len()).map(|index| self.get(index))
    }

    pub(crate) fn index(&self, row: usize) -> usize {
        let row = match &self.positions {
            Some(positions) => positions.get(row).map_or(usize::MAX, |row| *row as usize),
            None => row,
        };
        self.indexes.get(row).map_or(0, |index| *index as usize)
    }

    fn index_at(&self, position: Position) -> usize {
        let row = match self.axis {
            Axis::Span => Some(position.row),
            Axis::Event => position.event,
            Axis::Link => position.link,
        };
        row.map_or(0, |row| self.index(row))
    }

    fn value(&self, position: Position) -> &Value {
        self.get(self.index_at(position))
    }

    pub(crate) fn indexes(&self) -> &[u32] {
        &self.indexes
    }

    pub(crate) fn positions(&self) -> Option<&[u32]> {
        self.positions.as_deref()
    }

    pub(crate) fn holds_at(&self, position: Position, table: &[bool]) -> bool {
        table.get(self.index_at(position)).copied().unwrap_or(false)
    }
}

impl Numbers<'_> {
    pub(crate) fn get(&self, row: usize) -> i64 {
        match self {
            Numbers::Durations(durations) => durations
                .get(row)
                .map_or(0, |duration| duration_ns(*duration) as i64),
            Numbers::Integers(numbers) => numbers.get(row).copied().unwrap_or(0),
        }
    }

    /// Returns the number for a filter. A span that ends before it starts has no duration there.
    pub(crate) fn known(&self, row: usize) -> Option<i64> {
        match self {
            Numbers::Durations(durations) => {
                let duration = durations.get(row).map(|duration| *duration as i64);
                duration.filter(|duration| *duration >= 0)
            }
            Numbers::Integers(numbers) => numbers.get(row).copied(),
        }
    }

    pub(crate) fn to_value(&self, number: i64) -> Value {
        match self {
            Numbers::Durations(_) => Value::Duration(number),
            Numbers::Integers(_) => Value::Int(number),
        }
    }
}

/// Returns a stored duration, which is negative if the span ends before it starts, as at least 0.
pub(crate) fn duration_ns(stored: u64) -> u64 {
    (stored as i64).max(0) as u64
}

pub(crate) fn format_trace_id(id: [u8; 16]) -> String {
    format!("{:032x}", u128::from_be_bytes(id))
}

pub(crate) fn format_id(id: u64) -> String {
    if id == 0 {
        String::new()
    } else {
        format!("{id:016x}")
    }
}

/// Returns one column with the first value of several. A stopped job gets no values.
pub(super) fn merge<'a>(fields: Vec<Dictionary<'a>>, len: usize) -> Dictionary<'a> {
    let mut values = vec![Value::Nil];
    if memory::grow(&mut values, fields.iter().map(Dictionary::len).sum()).is_err() {
        return Dictionary::constant(Value::Nil);
    }
    let mut offsets = Vec::new();
    for field in &fields {
        offsets.push(values.len());
        values.extend(field.iter().cloned());
    }
    let indexes = (0..len).map(|row| {
        let found = fields.iter().zip(&offsets).find_map(|(field, offset)| {
            let index = field.index(row);
            (index != 0 || !field.default.is_nil()).then_some(offset + index)
        });
        found.unwrap_or(0) as u32
    });
    Dictionary::of_spans(values, indexes.collect())
}

fn build_dictionary(
    rows: &[u32],
    number: impl Fn(usize) -> i64,
    value: impl Fn(i64) -> Value,
) -> Result<Dictionary<'static>, Stopped> {
    let mut values = vec![Value::Nil];
    let mut known = HashMap::new();
    let mut indexes = vec![0; rows.last().map_or(0, |row| *row as usize + 1)];
    for (position, row) in rows.iter().enumerate() {
        memory::checkpoint_at(position)?;
        memory::grow_map(&mut known)?;
        memory::grow(&mut values, 1)?;
        let number = number(*row as usize);
        let index = *known.entry(number).or_insert_with(|| {
            values.push(value(number));
            values.len() as u32 - 1
        });
        if let Some(slot) = indexes.get_mut(*row as usize) {
            *slot = index;
        }
    }
    Ok(Dictionary::of_spans(values, indexes))
}
