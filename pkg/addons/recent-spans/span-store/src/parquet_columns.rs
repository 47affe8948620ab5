//! Reads column chunks of Parquet files as dictionaries with indexes.
//!
//! The `parquet` crate reads footers, and finds pages. Its readers of values create an object
//! for each value, so the values are decoded here: a string is touched once for each entry of a dictionary,
//! not for each row.
//!
//! Only the layout of `docs/internals/block-format.md` is read: at most one dictionary page, then one data page of
//! version 2.

mod column_chunk;
mod delta;
mod entries;
mod hybrid;
mod page;

pub(crate) use column_chunk::ColumnChunk;
pub(crate) use entries::Entries;

/// The distinct values of a column, and the index of each row for [`Entries::get`].
pub(crate) type Indexed = (Entries, Vec<u32>);

/// Why a Parquet file cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum DecodeError {
    /// A value ends after the end of its page.
    #[error("a value is cut off")]
    Truncated,
    /// The content contradicts itself or the format.
    #[error("corrupt: {0}")]
    Corrupt(&'static str),
    /// The file is valid, but has something that this version does not know.
    #[error("not supported: {0}")]
    Unsupported(String),
    /// The footer or a page cannot be decoded.
    #[error("cannot be decoded")]
    Parquet(#[from] parquet::errors::ParquetError),
    /// The file cannot be read.
    #[error("cannot be read")]
    Io(#[from] std::io::Error),
    /// The job has stopped. The file may be intact.
    #[error(transparent)]
    Stopped(#[from] scheduler::Stopped),
}

#[cfg(test)]
mod tests;
