//! A decompressed data page, and the values in it.

use bytes::Bytes;
use parquet::basic::Encoding;

use super::hybrid::{count_present, read_indexes, spread};
use super::{DecodeError, Entries, Indexed, delta};
use crate::buffer_pool::{self, Pooled};

/// A data page whose definition levels are separated from its values.
#[derive(Debug)]
pub(super) struct DataPage {
    pub(super) encoding: Encoding,
    /// The number of rows.
    rows: usize,
    /// The number of values that are present.
    present: usize,
    /// Definition levels, unless all values are present.
    levels: Option<Bytes>,
    values: Bytes,
}

impl DataPage {
    /// Makes a page. One of a required column has no `levels`.
    pub(super) fn new(
        rows: usize,
        encoding: Encoding,
        levels: Option<Bytes>,
        values: Bytes,
    ) -> Result<Self, DecodeError> {
        let present = match &levels {
            Some(levels) => count_present(levels, rows)?,
            None => rows,
        };
        Ok(Self {
            encoding,
            rows,
            present,
            levels: levels.filter(|_| present < rows),
            values,
        })
    }

    /// Returns the dictionary index of each row, plus 1. Rows without value have 0.
    pub(super) fn read_indexes(&self, dictionary_size: usize) -> Result<Vec<u32>, DecodeError> {
        let indexes = self.spread(|out| match self.encoding {
            // A column without values has no dictionary.
            _ if self.present == 0 => Ok(()),
            Encoding::RLE_DICTIONARY | Encoding::PLAIN_DICTIONARY => {
                let (width, packed) = self.values.split_first().ok_or(DecodeError::Truncated)?;
                out.resize(self.present, 0);
                read_indexes(packed, u32::from(*width), out)
            }
            other => Err(unsupported(other)),
        })?;
        let largest = indexes.iter().fold(0, |largest, index| largest.max(*index));
        if largest as usize > dictionary_size {
            return Err(DecodeError::Corrupt("dictionary index without entry"));
        }
        Ok(indexes)
    }

    /// Returns the integer of each row. Rows without value have 0.
    pub(super) fn read_integers(&self) -> Result<Vec<u64>, DecodeError> {
        self.spread(|out| match self.encoding {
            Encoding::PLAIN => {
                let (integers, _) = self.values.as_chunks::<8>();
                let integers = integers.get(..self.present).ok_or(DecodeError::Truncated)?;
                out.extend(integers.iter().map(|bytes| u64::from_le_bytes(*bytes)));
                Ok(())
            }
            Encoding::DELTA_BINARY_PACKED => {
                delta::read_integers(&mut &*self.values, self.present, out)?;
                match out.len() == self.present {
                    true => Ok(()),
                    false => Err(DecodeError::Corrupt("fewer integers than values")),
                }
            }
            other => Err(unsupported(other)),
        })
    }

    /// Returns plain booleans with a dictionary of those that occur.
    pub(super) fn read_booleans(&self) -> Result<Indexed, DecodeError> {
        let bytes = self.values.get(..self.present.div_ceil(8));
        let bytes = bytes.ok_or(DecodeError::Truncated)?;
        let bits = bytes
            .iter()
            .flat_map(|byte| (0..8).map(move |bit| byte >> bit & 1));
        // The dictionary starts with the first value, so that it can end there if the other one never occurs.
        let first = bits.clone().next().unwrap_or(0);
        let indexes = self.spread(|out| {
            out.extend(
                bits.take(self.present)
                    .map(|bit| u32::from(bit ^ first) + 1),
            );
            Ok(())
        })?;
        let distinct = indexes.iter().copied().max().unwrap_or(0);
        Ok((
            Entries::read(vec![first, first ^ 1].into(), Some(1), distinct)?,
            indexes,
        ))
    }

    /// Returns the values that `read` appends to an empty buffer, with zeros for the rows without value.
    fn spread<T: Pooled>(
        &self,
        read: impl FnOnce(&mut Vec<T>) -> Result<(), DecodeError>,
    ) -> Result<Vec<T>, DecodeError> {
        let mut present = buffer_pool::take(self.present)?;
        read(&mut present)?;
        let Some(levels) = &self.levels else {
            return Ok(present);
        };
        let mut rows = buffer_pool::take(self.rows)?;
        spread(levels, self.rows, &present, &mut rows)?;
        buffer_pool::recycle(present);
        Ok(rows)
    }
}

fn unsupported(encoding: Encoding) -> DecodeError {
    DecodeError::Unsupported(format!("encoding {encoding}"))
}
