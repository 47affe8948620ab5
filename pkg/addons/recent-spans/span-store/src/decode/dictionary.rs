//! A dictionary of values: numbers each distinct value, in the order in which they appear.

use hashbrown::HashTable;
use telemetry::Expected as _;
use xxhash_rust::xxh3::xxh3_64;

use crate::block::schema::ValueType;

/// The distinct values of a column as bytes: text, 8 bytes little-endian for numbers, 1 for a boolean,
/// or an encoded OTLP `AnyValue`.
#[derive(Debug, Default)]
pub(crate) struct Dictionary {
    bytes: Vec<u8>,
    /// The end of each value in `bytes`.
    ends: Vec<u32>,
    types: Vec<ValueType>,
    table: HashTable<Entry>,
}

/// The number of a value, with a part of its hash. So most comparisons need no value.
#[derive(Clone, Copy, Debug)]
struct Entry {
    number: u32,
    hash: u32,
}

/// A column in which not every row has a value.
#[derive(Debug, Default)]
pub(crate) struct ValueColumn {
    pub(crate) dictionary: Dictionary,
    /// The rows with a value, in ascending order, and the number of the value.
    pub(crate) cells: Vec<(u32, u32)>,
}

impl Dictionary {
    /// Returns the number of a value, and adds it if it is new.
    #[inline]
    pub(crate) fn number(&mut self, value_type: ValueType, value: &[u8]) -> u32 {
        let hash = (xxh3_64(value) >> 32) as u32 ^ value_type as u32;
        let Self {
            bytes,
            ends,
            types,
            table,
        } = self;
        let is_same = |entry: &Entry| {
            entry.hash == hash
                && types.get(entry.number as usize) == Some(&value_type)
                && slice(bytes, ends, entry.number) == value
        };
        if let Some(entry) = table.find(spread(hash), is_same) {
            return entry.number;
        }
        let number = ends.len() as u32;
        table.insert_unique(spread(hash), Entry { number, hash }, |entry| {
            spread(entry.hash)
        });
        bytes.extend_from_slice(value);
        ends.push(bytes.len() as u32);
        types.push(value_type);
        number
    }

    /// Returns the number of distinct values.
    pub(crate) fn len(&self) -> usize {
        self.ends.len()
    }

    /// Returns whether any value has this type.
    pub(crate) fn has_type(&self, value_type: ValueType) -> bool {
        self.types.contains(&value_type)
    }

    /// Returns the values with their types, in the order of their numbers.
    pub(crate) fn values(&self) -> impl Iterator<Item = (ValueType, &[u8])> + Clone {
        let numbers = 0..self.ends.len() as u32;
        let values = numbers.map(|number| slice(&self.bytes, &self.ends, number));
        self.types.iter().copied().zip(values)
    }
}

/// Makes a hash of 64 bits, because the table uses the highest and the lowest bits.
#[inline]
fn spread(hash: u32) -> u64 {
    u64::from(hash).wrapping_mul(0x9e37_79b9_7f4a_7c15)
}

#[inline]
fn slice<'a>(bytes: &'a [u8], ends: &[u32], number: u32) -> &'a [u8] {
    let end = |number: u32| *ends.get(number as usize).expected().unwrap_or(&0) as usize;
    let start = number.checked_sub(1).map_or(0, end);
    bytes.get(start..end(number)).expected().unwrap_or_default()
}

impl ValueColumn {
    /// Adds the value of a row.
    #[inline]
    pub(crate) fn push(&mut self, row: u32, value_type: ValueType, value: &[u8]) {
        let number = self.dictionary.number(value_type, value);
        self.cells.push((row, number));
    }

    /// Writes the number of each row's value plus one to `rows`, or 0 for a row without a value. A row's
    /// place is `positions[row]`, or the row itself without positions.
    pub(crate) fn spread(&self, positions: Option<&[u32]>, count: usize, rows: &mut Vec<u32>) {
        rows.clear();
        rows.resize(count, 0);
        for (row, number) in &self.cells {
            let position = match positions {
                Some(positions) => positions.get(*row as usize).copied().unwrap_or(u32::MAX),
                None => *row,
            };
            if let Some(place) = rows.get_mut(position as usize).expected() {
                *place = number + 1;
            }
        }
    }
}
