//! The entries of a dictionary: byte strings that stay in their page.

use bytes::{Buf as _, Bytes};
use telemetry::Expected as _;
use traceql::memory;

use super::DecodeError;
use super::hybrid::take;

/// Byte strings, one after the other.
#[derive(Clone, Debug, Default)]
pub(crate) struct Entries {
    bytes: Bytes,
    /// The size of the length before each entry, in bytes.
    prefix: usize,
    ends: Vec<u32>,
}

impl Entries {
    /// Reads `count` values in `PLAIN` encoding. Without a `length` in bytes, each begins with its own.
    pub(super) fn read(
        bytes: Bytes,
        length: Option<usize>,
        count: u32,
    ) -> Result<Self, DecodeError> {
        let (mut input, mut ends) = (&*bytes, Vec::new());
        memory::grow(&mut ends, bytes.len().min(count as usize))?;
        for _ in 0..count {
            let length = match length {
                Some(length) => length,
                None => input.try_get_u32_le().map_err(|_| DecodeError::Truncated)? as usize,
            };
            take(&mut input, length)?;
            // A column chunk has at most 1 GiB.
            ends.push((bytes.len() - input.len()) as u32);
        }
        let prefix = if length.is_some() {
            0
        } else {
            size_of::<u32>()
        };
        Ok(Self {
            bytes,
            prefix,
            ends,
        })
    }

    pub(crate) fn len(&self) -> usize {
        self.ends.len()
    }

    /// Returns the entry with an index, counted from 1. Index 0 is a row without value.
    pub(crate) fn get(&self, index: u32) -> Option<&[u8]> {
        let end = |index: u32| Some(*self.ends.get(index.checked_sub(1)? as usize)? as usize);
        let last = end(index)?;
        self.bytes
            .get(end(index - 1).unwrap_or(0) + self.prefix..last)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &[u8]> + Clone {
        let mut start = 0;
        self.ends.iter().map(move |end| {
            let end = *end as usize;
            let entry = self
                .bytes
                .get(start + self.prefix..end)
                .expected()
                .unwrap_or_default();
            start = end;
            entry
        })
    }
}
