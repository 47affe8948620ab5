//! One Parquet file of a block.

use std::fs::File;
use std::path::PathBuf;
use std::sync::Arc;

use query_syntax::Value;
use query_syntax::ast::Scope;
use scheduler::Stopped;
use traceql::columns::Column;

use super::footer::{Footer, FooterCache};
use super::{BlockError, combine};
use crate::ReadAt;
use crate::block::schema::ValueType;
use crate::decode::dictionary_column;
use crate::parquet_columns::{ColumnChunk, DecodeError, Entries, Indexed};
use crate::sized_cache::Shared;

/// An open file, with its footer.
pub(super) struct BlockFile {
    path: PathBuf,
    file: Arc<dyn ReadAt>,
    pub(super) footer: Arc<Shared<Footer>>,
}

impl BlockFile {
    /// Opens the file at `path`, unless it is in object storage.
    pub(super) fn open(
        path: PathBuf,
        remote: Option<&Arc<dyn ReadAt>>,
        footers: &FooterCache,
    ) -> Result<Self, BlockError> {
        let open = || {
            let file = match remote {
                Some(file) => Arc::clone(file),
                None => Arc::new(File::open(&path)?),
            };
            let footer = footers.get(&path, &*file)?;
            Ok((file, footer))
        };
        match open() {
            Ok((file, footer)) => Ok(Self { path, file, footer }),
            Err(source) => Err(BlockError { path, source }),
        }
    }

    /// Returns the number of rows.
    pub(super) fn rows(&self) -> usize {
        self.footer.rows
    }

    /// Returns the position of a column that each block has.
    pub(super) fn required_column(&self, name: &str) -> Result<usize, BlockError> {
        let column = self.footer.column(name);
        column.ok_or_else(|| self.error(DecodeError::Unsupported(format!("no column {name}"))))
    }

    /// Returns the dictionary of a column, without reading the rows.
    pub(super) fn dictionary(&self, column: usize) -> Result<Entries, BlockError> {
        self.read(column, ColumnChunk::read_dictionary)
    }

    /// Returns the distinct values of a column, and the index of each row.
    pub(super) fn indexes(&self, column: usize) -> Result<Indexed, BlockError> {
        self.read(column, ColumnChunk::read_indexes)
    }

    /// Returns the integers of a column that each block has.
    pub(super) fn integers(&self, name: &str) -> Result<Vec<u64>, BlockError> {
        self.read(self.required_column(name)?, ColumnChunk::read_integers)
    }

    fn read<'a, T>(
        &'a self,
        column: usize,
        decode: fn(&ColumnChunk<'a>) -> Result<T, DecodeError>,
    ) -> Result<T, BlockError> {
        let read = || {
            scheduler::checkpoint()?;
            let chunk = ColumnChunk::read(&*self.file, self.footer.chunk(column)?)?;
            let expected = self.footer.checksum(column);
            if expected.is_some_and(|expected| expected != chunk.checksum()) {
                return Err(DecodeError::Corrupt("a column has a wrong checksum"));
            }
            decode(&chunk)
        };
        read().map_err(|source| self.error(source))
    }

    /// Reads a column of strings that each block has.
    pub(super) fn text(&self, name: &str) -> Result<Column, BlockError> {
        self.column(self.required_column(name)?, ValueType::String)
    }

    /// Reads a column with values of one type.
    fn column(&self, column: usize, value_type: ValueType) -> Result<Column, BlockError> {
        let (entries, indexes) = self.indexes(column)?;
        let entries = entries.iter().map(|entry| (value_type, entry));
        dictionary_column(entries, indexes).map_err(|reason| self.stopped(reason))
    }

    /// Reads an attribute. It has a column for each type of its values.
    pub(super) fn attribute(&self, scope: Scope, key: &str) -> Result<Column, BlockError> {
        let mut combined = None;
        for (column, value_type) in self.footer.attribute(scope, key) {
            let column = self.column(*column, *value_type)?;
            combined = Some(match combined {
                Some(earlier) => combine(earlier, column),
                None => column,
            });
        }
        Ok(combined.unwrap_or_else(|| Column::new([], Vec::new())))
    }

    /// Returns whether the dictionaries of an attribute have a value. `None` stands for any value.
    pub(super) fn has_attribute(
        &self,
        scope: Scope,
        key: &str,
        value: Option<&Value>,
    ) -> Result<bool, BlockError> {
        for (column, value_type) in self.footer.attribute(scope, key) {
            if self.has_value(*column, *value_type, value)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns whether the dictionary of a column has a value.
    pub(super) fn has_value(
        &self,
        column: usize,
        value_type: ValueType,
        value: Option<&Value>,
    ) -> Result<bool, BlockError> {
        let Some(value) = value else {
            return Ok(true);
        };
        match (value_type, value) {
            (ValueType::String, Value::String(text)) => {
                let dictionary = self.dictionary(column)?;
                Ok(dictionary.iter().any(|entry| entry == text.as_bytes()))
            }
            // Booleans have no dictionary, and others may be lists with the value.
            (ValueType::Bool, Value::Bool(_)) | (ValueType::Other, _) => Ok(true),
            // Columns of numbers cannot match, because `NeededValues` asks only for strings and booleans.
            _ => Ok(false),
        }
    }

    /// Returns the error for content that contradicts the format.
    pub(super) fn corrupt(&self, reason: &'static str) -> BlockError {
        self.error(DecodeError::Corrupt(reason))
    }

    /// Returns the error for a job that has stopped while it read the file.
    pub(super) fn stopped(&self, reason: Stopped) -> BlockError {
        self.error(reason.into())
    }

    fn error(&self, source: DecodeError) -> BlockError {
        let path = self.path.clone();
        BlockError { path, source }
    }
}
