//! Footers of Parquet files: where the columns are, and which attributes they have. Parsed ones are kept up
//! to a limit of memory.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use hashbrown::HashMap;
use parking_lot::Mutex;
use parquet::file::FOOTER_SIZE;
use parquet::file::metadata::{
    ColumnChunkMetaData, FileMetaData, FooterTail, ParquetMetaData, ParquetMetaDataReader,
};
use query_syntax::ast::Scope;
use scheduler::MemoryLimit;
use traceql::memory::arc_bytes;

use crate::ReadAt;
use crate::block::schema::{self, AttributeColumn, ValueType};
use crate::parquet_columns::DecodeError;
use crate::sized_cache::{Shared, SizedCache};

/// Stands for any key in the metadata.
const ANY_KEY: &str = "*";

/// The memory in which a footer can keep the attributes of events and links, in bytes.
const CHILD_ATTRIBUTES_BYTES: usize = 8 << 10;

/// The approximate memory of a name in one of a footer's maps, without its text, in bytes.
const BYTES_PER_NAME: usize = 100;

/// The approximate ratio between the sizes of a parsed footer and an encoded one.
const PARSED_SIZE_RATIO: usize = 8;

/// The position of a column, and the type of its values.
type TypedColumn = (usize, ValueType);

/// A parsed footer.
#[derive(Debug)]
pub(super) struct Footer {
    parquet: ParquetMetaData,
    pub(super) rows: usize,
    columns: HashMap<String, usize>,
    attributes: BTreeMap<(Scope, Arc<str>), Vec<TypedColumn>>,
    rest_attributes: BTreeSet<String>,
    /// The CRC-32 of each column. Empty if the file has none.
    checksums: Vec<u32>,
    /// The attributes of events and links, once an editor has asked for them.
    pub(super) child_attributes: OnceLock<Vec<(Scope, Arc<str>)>>,
}

/// The footers that were used last.
#[derive(Debug)]
pub(crate) struct FooterCache(Mutex<SizedCache<PathBuf, Arc<Shared<Footer>>>>);

impl Footer {
    fn read(file: &dyn ReadAt) -> Result<Self, DecodeError> {
        let parquet = read_metadata(file)?;
        let metadata = parquet.file_metadata();
        let value = |key| {
            let mut entries = metadata.key_value_metadata().into_iter().flatten();
            entries.find(|entry| entry.key == key)?.value.as_deref()
        };
        let version = value(schema::VERSION_KEY).unwrap_or("none");
        if version != schema::VERSION {
            return Err(DecodeError::Unsupported(format!("version {version}")));
        }
        if parquet.num_row_groups() > 1 {
            return Err(DecodeError::Unsupported("several row groups".to_owned()));
        }
        let rows = u32::try_from(metadata.num_rows())
            .map_err(|_| DecodeError::Corrupt("invalid number of rows"))?;
        let descriptors = metadata.schema_descr().columns().iter().enumerate();
        let columns: HashMap<_, _> = descriptors
            .filter_map(|(index, it)| Some((it.path().parts().first()?.clone(), index)))
            .collect();
        let mut attributes = BTreeMap::<_, Vec<_>>::new();
        let lines = value(schema::ATTRIBUTES_KEY).unwrap_or_default().lines();
        for attribute in lines.filter_map(AttributeColumn::from_line) {
            if let Some(column) = columns.get(&attribute.column) {
                let types = attributes.entry((attribute.scope, Arc::from(attribute.key)));
                types.or_default().push((*column, attribute.value_type));
            }
        }
        let rest_attributes = value(schema::REST_ATTRIBUTES_KEY).unwrap_or_default();
        let checksums = value(schema::CHECKSUMS_KEY).map(|text| read_checksums(text, metadata));
        Ok(Self {
            checksums: checksums.transpose()?.unwrap_or_default(),
            rows: rows as usize,
            columns,
            attributes,
            rest_attributes: rest_attributes.lines().map(schema::unescape).collect(),
            child_attributes: OnceLock::new(),
            parquet,
        })
    }

    pub(super) fn column(&self, name: &str) -> Option<usize> {
        self.columns.get(name).copied()
    }

    pub(super) fn chunk(&self, column: usize) -> Result<&ColumnChunkMetaData, DecodeError> {
        let group = self.parquet.row_groups().first();
        let chunk = group.and_then(|group| group.columns().get(column));
        let chunk = chunk.ok_or(DecodeError::Corrupt("no row group"))?;
        match usize::try_from(chunk.num_values()) == Ok(self.rows) {
            true => Ok(chunk),
            false => Err(DecodeError::Corrupt(
                "a column has the wrong number of rows",
            )),
        }
    }

    pub(super) fn checksum(&self, column: usize) -> Option<u32> {
        self.checksums.get(column).copied()
    }

    /// Returns the columns of an attribute, one for each type.
    pub(super) fn attribute(&self, scope: Scope, key: &str) -> &[TypedColumn] {
        let columns = self.attributes.get(&(scope, Arc::from(key)));
        columns.map_or(&[], Vec::as_slice)
    }

    /// Returns the attributes that have columns.
    pub(super) fn attributes(&self) -> impl Iterator<Item = (Scope, &Arc<str>)> {
        self.attributes.keys().map(|(scope, key)| (*scope, key))
    }

    /// Returns the attributes of spans that have no column, as far as their names are known.
    pub(super) fn rest_attributes(&self) -> impl Iterator<Item = &str> {
        let keys = self.rest_attributes.iter().map(String::as_str);
        keys.filter(|key| *key != ANY_KEY)
    }

    /// Returns whether a span may have this attribute without a column for it.
    pub(super) fn may_be_in_rest(&self, key: &str) -> bool {
        self.rest_attributes.contains(key) || self.rest_attributes.contains(ANY_KEY)
    }

    /// Returns whether any attribute of a span has no column.
    pub(super) fn has_rest_attributes(&self) -> bool {
        !self.rest_attributes.is_empty()
    }

    /// Keeps the attributes of events and links, if they fit into the memory that the cache has counted for them.
    pub(super) fn keep_child_attributes(&self, attributes: &[(Scope, Arc<str>)]) {
        let names = attributes.iter().map(|(_, name)| arc_bytes(&**name));
        if size_of_val(attributes) + names.sum::<usize>() <= CHILD_ATTRIBUTES_BYTES {
            self.child_attributes.get_or_init(|| attributes.to_vec());
        }
    }

    fn memory(&self) -> usize {
        let names = self
            .columns
            .keys()
            .chain(&self.rest_attributes)
            .map(String::len);
        let names = names.chain(self.attributes().map(|(_, key)| key.len()));
        let names: usize = names.map(|length| length + BYTES_PER_NAME).sum();
        let children = self
            .column(schema::REST)
            .map_or(0, |_| CHILD_ATTRIBUTES_BYTES);
        self.parquet.memory_size() + names + children
    }
}

impl FooterCache {
    pub(crate) fn new(limit: impl Into<MemoryLimit>) -> Self {
        Self(Mutex::new(SizedCache::new(limit)))
    }

    /// Returns the footer of `file`, which is at `path`. Files never change.
    pub(super) fn get(
        &self,
        path: &Path,
        file: &dyn ReadAt,
    ) -> Result<Arc<Shared<Footer>>, DecodeError> {
        if let Some(footer) = self.0.lock().get(path) {
            return Ok(Arc::clone(footer));
        }
        // The lock is not held here, because the read can wait for object storage and has a checkpoint.
        let footer = Footer::read(file)?;
        let (key, bytes) = (path.to_owned(), footer.memory());
        let mut footers = self.0.lock();
        let footer = footers.share(footer, bytes);
        footers.insert(key, Arc::clone(&footer), bytes);
        Ok(footer)
    }
}

/// Returns the checksums of the columns, after verifying that of the names.
fn read_checksums(text: &str, metadata: &FileMetaData) -> Result<Vec<u32>, DecodeError> {
    let columns = metadata.schema_descr().columns();
    let entries = metadata.key_value_metadata().map_or(&[][..], Vec::as_slice);
    let parsed = text.lines().map(|line| u32::from_str_radix(line, 16).ok());
    let mut checksums: Vec<_> = parsed.collect::<Option<_>>().unwrap_or_default();
    let has_right_names = checksums.pop() == Some(schema::names_checksum(columns, entries));
    match has_right_names && checksums.len() == columns.len() {
        true => Ok(checksums),
        false => Err(DecodeError::Corrupt("the footer has a wrong checksum")),
    }
}

/// Reads the metadata at the end of a file. Its length is in the last bytes.
fn read_metadata(file: &dyn ReadAt) -> Result<ParquetMetaData, DecodeError> {
    let before =
        |end: u64, length: usize| end.checked_sub(length as u64).ok_or(DecodeError::Truncated);
    let size = file.size()?;
    let end = before(size, FOOTER_SIZE)?;
    let tail = FooterTail::try_from(&file.read_range(end..size)?[..])?;
    let start = before(end, tail.metadata_length())?;
    let bytes = file.read_range(start..end)?;
    scheduler::reserve(bytes.len() * PARSED_SIZE_RATIO)?;
    Ok(ParquetMetaDataReader::decode_metadata(&bytes)?)
}
