//! The columns of one scope's attributes, found by key.

use std::sync::Arc;

use encoding::protobuf::put_field;
use hashbrown::HashTable;
use otlp::AnyValue;
use otlp::fields::any_value;
use query_syntax::ast::Scope;
use telemetry::Expected as _;
use traceql::columns::{ColumnKey, Projection};
use xxhash_rust::xxh3::xxh3_64;

use super::dictionary::ValueColumn;
use super::parse_attribute;
use crate::block::schema::ValueType;

/// The largest number of attribute keys per scope that a query for all attributes reads.
const MAX_QUERY_COLUMNS: usize = 2_000;

/// The largest number of keys that are remembered although no column has them.
const MAX_UNUSED_KEYS: usize = 2_000;

/// The attributes of spans, resources, events, links or instrumentation scopes. By default, no key gets a
/// column.
#[derive(Debug, Default)]
pub(crate) struct AttributeColumns {
    columns: Vec<KeyColumn>,
    by_key: HashTable<u32>,
    /// The column of the previous attribute.
    previous: usize,
    /// How many keys get a column when they appear.
    new_columns: usize,
    has_values: bool,
    scratch: Vec<u8>,
}

#[derive(Debug)]
struct KeyColumn {
    key: Arc<str>,
    /// The column of the attribute that followed this one last time. Spans of the same code have their
    /// attributes in the same order, so this is usually right.
    next: usize,
    /// `None` if the key is not needed.
    values: Option<ValueColumn>,
}

impl AttributeColumns {
    /// Makes columns for all keys, up to a limit.
    pub(crate) fn all(limit: usize) -> Self {
        Self {
            new_columns: limit,
            has_values: true,
            ..Self::default()
        }
    }

    /// Makes columns for the keys that a query reads. Those that it names do not count against the limit.
    pub(crate) fn for_query(projection: &Projection, scope: Scope) -> Self {
        let has_all = match scope {
            Scope::Event | Scope::Link => projection.has_all_child_attributes,
            Scope::Span | Scope::Resource | Scope::Instrumentation => projection.has_all_attributes,
        };
        let mut columns = if has_all {
            Self::all(MAX_QUERY_COLUMNS)
        } else {
            Self::default()
        };
        for column in &projection.columns {
            if let ColumnKey::Attribute(of, key) = column
                && *of == scope
            {
                columns.has_values = true;
                columns.insert(Arc::clone(key), Some(ValueColumn::default()));
            }
        }
        columns
    }

    /// Returns whether any attribute is needed.
    pub(crate) fn has_values(&self) -> bool {
        self.has_values
    }

    /// Adds an encoded attribute of a row. Returns whether it has a column.
    #[inline]
    pub(crate) fn add(&mut self, row: u32, message: &[u8]) -> bool {
        if !self.has_values {
            return false;
        }
        let Some(attribute) = parse_attribute(message) else {
            return false;
        };
        let Some(column) = self.find(attribute.key) else {
            return false;
        };
        let Some(KeyColumn {
            values: Some(values),
            ..
        }) = self.columns.get_mut(column).expected()
        else {
            return false;
        };
        match attribute.value {
            AnyValue::String(text) => values.push(row, ValueType::String, text),
            AnyValue::Int(number) => values.push(row, ValueType::Int, &number.to_le_bytes()),
            AnyValue::Double(number) => values.push(row, ValueType::Float, &number.to_le_bytes()),
            AnyValue::Bool(value) => values.push(row, ValueType::Bool, &[u8::from(value)]),
            other => {
                self.scratch.clear();
                encode_other(other, &mut self.scratch);
                values.push(row, ValueType::Other, &self.scratch);
            }
        }
        true
    }

    /// Returns the column of a key; `None` if there are too many already.
    #[inline]
    fn find(&mut self, key: &[u8]) -> Option<usize> {
        let expected = self.columns.get(self.previous).map_or(0, |it| it.next);
        if let Some(column) = self.columns.get(expected)
            && column.key.as_bytes() == key
        {
            self.previous = expected;
            return Some(expected);
        }
        let index = self.look_up(key)?;
        if let Some(previous) = self.columns.get_mut(self.previous) {
            previous.next = index;
        }
        self.previous = index;
        Some(index)
    }

    fn look_up(&mut self, key: &[u8]) -> Option<usize> {
        let columns = &self.columns;
        let is_same = |index: &u32| {
            let column = columns.get(*index as usize);
            column.is_some_and(|column| column.key.as_bytes() == key)
        };
        if let Some(index) = self.by_key.find(xxh3_64(key), is_same) {
            return Some(*index as usize);
        }
        let key = Arc::from(std::str::from_utf8(key).ok()?);
        if self.new_columns > 0 {
            self.new_columns -= 1;
            return Some(self.insert(key, Some(ValueColumn::default())));
        }
        // A key without values still gets an entry: `find` predicts the next key from it, and a block's footer
        // lists it.
        (self.columns.len() < MAX_UNUSED_KEYS).then(|| self.insert(key, None))
    }

    fn insert(&mut self, key: Arc<str>, values: Option<ValueColumn>) -> usize {
        let Self {
            columns, by_key, ..
        } = self;
        let (index, hash) = (columns.len(), xxh3_64(key.as_bytes()));
        columns.push(KeyColumn {
            key,
            next: 0,
            values,
        });
        by_key.insert_unique(hash, index as u32, |index| {
            let column = columns.get(*index as usize).expected();
            column.map_or(0, |column| xxh3_64(column.key.as_bytes()))
        });
        index
    }

    /// Returns the columns that have values, with their keys.
    pub(crate) fn into_columns(self) -> impl Iterator<Item = (Arc<str>, ValueColumn)> {
        let columns = self.columns.into_iter();
        columns
            .filter_map(|column| Some((column.key, column.values?)))
            .filter(|(_, values)| !values.cells.is_empty())
    }

    /// Returns the keys that have no column.
    pub(crate) fn keys_without_column(&self) -> impl Iterator<Item = &str> {
        let columns = self.columns.iter();
        columns
            .filter(|column| column.values.is_none())
            .map(|column| &*column.key)
    }

    /// Returns whether there may be more keys without a column than are remembered.
    pub(crate) fn has_unknown_keys(&self) -> bool {
        self.columns.len() >= MAX_UNUSED_KEYS
    }
}

/// Encodes a value that is no string, number or boolean as `AnyValue`.
fn encode_other(value: AnyValue<'_>, out: &mut Vec<u8>) {
    match value {
        AnyValue::Array(message) => put_field(out, any_value::ARRAY_VALUE, message),
        AnyValue::KeyValueList(message) => put_field(out, any_value::KVLIST_VALUE, message),
        AnyValue::Bytes(bytes) => put_field(out, any_value::BYTES_VALUE, bytes),
        AnyValue::Empty
        | AnyValue::String(_)
        | AnyValue::Bool(_)
        | AnyValue::Int(_)
        | AnyValue::Double(_) => {}
    }
}
