//! The binary format of saved state: records in blocks with checksums. Records consist of the
//! fields of [`encoding`].
//!
//! The reader does not trust its input. It checks all lengths, and no input makes it panic.

mod checksummed_blocks;

use std::io;

use encoding::FieldError;

pub use self::checksummed_blocks::{BlockReader, BlockWriter};

/// An error for a saved state that cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// Reading from the file system failed.
    #[error("the data cannot be read")]
    Read(#[source] io::Error),
    /// The file does not start like a saved state.
    #[error("the data is not a saved state of spanmill")]
    Foreign,
    /// A version of spanmill with another format wrote it.
    #[error("format version {version} is not supported")]
    Version {
        /// The version of the format.
        version: u32,
    },
    /// The content is damaged.
    #[error("the data is damaged: {problem}")]
    Damaged {
        /// What is wrong with it.
        problem: &'static str,
    },
}

impl RestoreError {
    /// Creates an error for damaged content.
    pub const fn damaged(problem: &'static str) -> Self {
        Self::Damaged { problem }
    }
}

impl From<FieldError> for RestoreError {
    fn from(error: FieldError) -> Self {
        Self::damaged(match error {
            FieldError::Truncated => "a record is truncated",
            FieldError::VarintTooLong => "a number is too long",
            FieldError::OutOfRange => "a number is too large",
            FieldError::NotUtf8 => "a text is not UTF-8",
        })
    }
}
