//! The entries of a dictionary: byte strings in one allocation.

use bytes::Buf as _;
use telemetry::Expected as _;

use super::DecodeError;
use super::hybrid::take;

/// Byte strings, one after the other.
#[derive(Clone, Debug, Default)]
pub(crate) struct Entries {
    bytes: Vec<u8>,
    ends: Vec<u32>,
}

impl Entries {
    /// Reads `count` values in `PLAIN` encoding. Without a `length` in bytes, each begins with its own.
    pub(super) fn read(
        mut input: &[u8],
        length: Option<usize>,
        count: u32,
    ) -> Result<Self, DecodeError> {
        let mut entries = Self::default();
        for _ in 0..count {
            let length = match length {
                Some(length) => length,
                None => input.try_get_u32_le().map_err(|_| DecodeError::Truncated)? as usize,
            };
            entries.push(take(&mut input, length)?)?;
        }
        Ok(entries)
    }

    pub(crate) fn len(&self) -> usize {
        self.ends.len()
    }

    /// Returns the entry with an index, counted from 1. Index 0 is a row without value.
    pub(crate) fn get(&self, index: u32) -> Option<&[u8]> {
        let end = |index: u32| Some(*self.ends.get(index.checked_sub(1)? as usize)? as usize);
        let last = end(index)?;
        self.bytes.get(end(index - 1).unwrap_or(0)..last)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &[u8]> {
        let mut start = 0;
        self.ends.iter().map(move |end| {
            let end = *end as usize;
            let entry = self.bytes.get(start..end).expected().unwrap_or_default();
            start = end;
            entry
        })
    }

    fn push(&mut self, entry: &[u8]) -> Result<(), DecodeError> {
        let end = u32::try_from(self.bytes.len() + entry.len())
            .map_err(|_| DecodeError::Unsupported("a column with more than 4 GiB".to_owned()))?;
        self.bytes.extend_from_slice(entry);
        self.ends.push(end);
        Ok(())
    }
}
