//! Encodes column chunks for Parquet files: one dictionary page and one data page.
//!
//! The column writer of the `parquet` crate would hash every value again to build its dictionary. Here the
//! dictionaries are there already, so only the pages are written
//! (`docs/internals/adr/0056-parquet-column-writer.md`).

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use parquet::basic::{Compression, Encoding, ZstdLevel};
use parquet::column::page::{CompressedPage, Page, PageWriter as _};
use parquet::column::writer::ColumnCloseResult;
use parquet::errors::{ParquetError, Result};
use parquet::file::metadata::ColumnChunkMetaData;
use parquet::file::writer::{SerializedPageWriter, TrackedWrite};
use parquet::schema::types::ColumnDescPtr;
use telemetry::Expected as _;
use zstd::bulk::Compressor;

use super::schema::ValueType;
use super::{delta, run_length};
use crate::decode::{Dictionary, ValueColumn};

/// The compression level of zstd. Higher levels need more CPU and save little.
pub(super) const ZSTD_LEVEL: i32 = 1;

/// The size of the encoder's buffers, in bytes per row.
const BUFFER_BYTES_PER_ROW: usize = 32;

/// The largest size of the two page headers of a column, in bytes.
const PAGE_HEADERS_BYTES: usize = 128;

/// The values of a column.
pub(super) enum Values {
    /// Required numbers, with delta encoding.
    Numbers(Vec<i64>),
    /// Required values in plain encoding.
    Plain(Vec<u8>),
    /// Ids in plain encoding. 0 is no value.
    OptionalIds(Vec<u64>),
    /// A dictionary in the order of the rows, and the end of each value's rows.
    Sorted(DictionaryPage, Vec<u32>),
    /// A dictionary, and the index for each row.
    Indexed(DictionaryPage, Vec<u32>),
    /// The values that have this type.
    Typed(Arc<ValueColumn>, ValueType),
}

/// A plain-encoded dictionary page.
#[derive(Debug, Default)]
pub(super) struct DictionaryPage {
    /// The values in plain encoding.
    pub(super) bytes: Vec<u8>,
    /// The number of values.
    pub(super) count: usize,
}

/// Encodes the columns of a row group one after the other, with the same buffers.
pub(super) struct Encoder<'a> {
    compressor: Compressor<'static>,
    rows: usize,
    positions: Option<&'a [u32]>,
    dense: Vec<u32>,
    /// 1 for each row with a value, 0 for the others.
    levels: Vec<u32>,
    indexes: Vec<u32>,
    /// The values of the data page.
    page: Vec<u8>,
}

/// The bytes of a column chunk, and what the footer says about it.
pub(super) type Encoded = (Bytes, ColumnCloseResult);

impl Values {
    /// Returns the memory that encoding needs in addition, in bytes.
    pub(super) fn encoding_bytes(&self, rows: usize) -> usize {
        let mut bytes = rows * BUFFER_BYTES_PER_ROW;
        if let Self::Typed(column, value_type) = self {
            // Each step of the encoding makes a copy, and then frees its input.
            bytes += 2 * page_bytes(&column.dictionary, *value_type);
        }
        bytes
    }
}

impl DictionaryPage {
    /// Adds a text or bytes.
    pub(super) fn push_text(&mut self, text: &[u8]) {
        self.bytes.extend((text.len() as u32).to_le_bytes());
        self.bytes.extend_from_slice(text);
        self.count += 1;
    }

    /// Adds the values of one type. Returns the new number of each value, or `u32::MAX` for values of
    /// other types.
    fn add_typed(&mut self, dictionary: &Dictionary, wanted: ValueType) -> Vec<u32> {
        self.bytes.reserve_exact(page_bytes(dictionary, wanted));
        let number = |(value_type, value): (ValueType, &[u8])| {
            if value_type != wanted {
                return u32::MAX;
            }
            match value_type {
                // The file says that it is UTF-8, and readers reject other bytes.
                ValueType::String => self.push_text(String::from_utf8_lossy(value).as_bytes()),
                ValueType::Other => self.push_text(value),
                ValueType::Int | ValueType::Float | ValueType::Bool => {
                    self.bytes.extend_from_slice(value);
                    self.count += 1;
                }
            }
            self.count as u32 - 1
        };
        dictionary.values().map(number).collect()
    }
}

impl<'a> Encoder<'a> {
    /// Makes an encoder for `rows` rows. Values with a type go to their positions, if there are any.
    pub(super) fn new(rows: usize, positions: Option<&'a [u32]>) -> io::Result<Self> {
        Ok(Self {
            compressor: Compressor::new(ZSTD_LEVEL)?,
            rows,
            positions,
            dense: Vec::new(),
            levels: Vec::new(),
            indexes: Vec::new(),
            page: Vec::new(),
        })
    }

    pub(super) fn encode(&mut self, values: Values, descriptor: &ColumnDescPtr) -> Result<Encoded> {
        self.page.clear();
        match values {
            Values::Numbers(numbers) => delta::encode(&numbers, descriptor),
            Values::Plain(bytes) => {
                self.page = bytes;
                self.finish(descriptor, None, Encoding::PLAIN, None)
            }
            Values::OptionalIds(ids) => {
                self.levels.clear();
                self.levels.extend(ids.iter().map(|id| u32::from(*id != 0)));
                let present = ids.into_iter().filter(|id| *id != 0);
                self.page.extend(present.flat_map(u64::to_be_bytes));
                let nulls = self.rows - self.page.len() / 8;
                self.finish(descriptor, None, Encoding::PLAIN, Some(nulls))
            }
            Values::Sorted(dictionary, ends) => {
                let width = run_length::bit_width(dictionary.count);
                self.page.push(width as u8);
                let mut start = 0;
                for (index, end) in ends.into_iter().enumerate() {
                    let count = (end - start) as usize;
                    run_length::push_run(index as u32, count, width, &mut self.page);
                    start = end;
                }
                let encoding = Encoding::RLE_DICTIONARY;
                self.finish(descriptor, Some(dictionary), encoding, None)
            }
            Values::Indexed(dictionary, indexes) => {
                self.indexes = indexes;
                self.encode_indexes(descriptor, dictionary, None)
            }
            Values::Typed(column, value_type) => self.encode_typed(column, value_type, descriptor),
        }
    }

    fn encode_typed(
        &mut self,
        column: Arc<ValueColumn>,
        value_type: ValueType,
        descriptor: &ColumnDescPtr,
    ) -> Result<Encoded> {
        column.spread(self.positions, self.rows, &mut self.dense);
        let mut dictionary = DictionaryPage::default();
        let numbers = dictionary.add_typed(&column.dictionary, value_type);
        // The page has a copy of the values now. The original is freed before compression makes another one.
        drop(column);
        self.levels.clear();
        self.indexes.clear();
        for number in &self.dense {
            let index = number.checked_sub(1);
            let index = index.and_then(|number| numbers.get(number as usize).expected().copied());
            let index = index.filter(|index| *index != u32::MAX);
            self.levels.push(u32::from(index.is_some()));
            self.indexes.extend(index);
        }
        let nulls = Some(self.rows - self.indexes.len());
        if self.indexes.is_empty() {
            return self.finish(descriptor, None, Encoding::PLAIN, nulls);
        }
        if value_type == ValueType::Bool {
            let value = |index: &u32| dictionary.bytes.get(*index as usize) == Some(&1);
            for values in self.indexes.chunks(8) {
                let bits = values.iter().enumerate();
                let byte = bits.fold(0, |byte, (bit, index)| byte | u8::from(value(index)) << bit);
                self.page.push(byte);
            }
            return self.finish(descriptor, None, Encoding::PLAIN, nulls);
        }
        self.encode_indexes(descriptor, dictionary, nulls)
    }

    fn encode_indexes(
        &mut self,
        descriptor: &ColumnDescPtr,
        dictionary: DictionaryPage,
        nulls: Option<usize>,
    ) -> Result<Encoded> {
        let width = run_length::bit_width(dictionary.count);
        self.page.push(width as u8);
        run_length::encode(&self.indexes, width, &mut self.page);
        let encoding = Encoding::RLE_DICTIONARY;
        self.finish(descriptor, Some(dictionary), encoding, nulls)
    }

    fn compress(&mut self, dictionary: DictionaryPage) -> Result<CompressedPage> {
        let bytes = dictionary.bytes;
        let page = Page::DictionaryPage {
            buf: self.compressor.compress(&bytes)?.into(),
            num_values: count(dictionary.count)?,
            encoding: Encoding::PLAIN,
            is_sorted: false,
        };
        Ok(CompressedPage::new(page, bytes.len()))
    }

    /// Encodes a column whose data page has been prepared. `nulls` is `None` for a required column.
    fn finish(
        &mut self,
        descriptor: &ColumnDescPtr,
        dictionary: Option<DictionaryPage>,
        encoding: Encoding,
        nulls: Option<usize>,
    ) -> Result<Encoded> {
        let rows = self.rows;
        let has_dictionary = dictionary.is_some();
        let dictionary = dictionary.map(|page| self.compress(page)).transpose()?;
        let mut levels = Vec::new();
        if nulls.is_some() {
            run_length::encode(&self.levels, 1, &mut levels);
        }
        // Some readers do not expect a compressed page without values.
        let is_compressed = !self.page.is_empty();
        let values = match is_compressed {
            true => self.compressor.compress(&self.page)?,
            false => Vec::new(),
        };
        // In version 2 of data pages, only the values are compressed. The levels come before them.
        let page = Page::DataPageV2 {
            buf: [&levels[..], &values].concat().into(),
            num_values: count(rows)?,
            encoding,
            num_nulls: count(nulls.unwrap_or(0))?,
            num_rows: count(rows)?,
            def_levels_byte_len: count(levels.len())?,
            rep_levels_byte_len: 0,
            is_compressed,
            statistics: None,
        };
        let page_size = levels.len() + self.page.len();
        // A buffer that grows would take twice the size of the dictionary.
        let dictionary_bytes = dictionary
            .as_ref()
            .map_or(0, CompressedPage::compressed_size);
        let capacity = dictionary_bytes + page.buffer().len() + PAGE_HEADERS_BYTES;
        let mut sink = TrackedWrite::new(Vec::with_capacity(capacity));
        let mut pages = SerializedPageWriter::new(&mut sink);
        let (mut size, mut uncompressed_size, mut data_offset) = (0, 0, 0);
        if let Some(dictionary) = dictionary {
            let written = pages.write_page(dictionary)?;
            data_offset = written.compressed_size as i64;
            size += written.compressed_size;
            uncompressed_size += written.uncompressed_size;
        }
        let written = pages.write_page(CompressedPage::new(page, page_size))?;
        size += written.compressed_size;
        uncompressed_size += written.uncompressed_size;
        let mut encodings = vec![encoding, Encoding::RLE];
        if has_dictionary {
            encodings.push(Encoding::PLAIN);
        }
        let metadata = ColumnChunkMetaData::builder(Arc::clone(descriptor))
            .set_compression(Compression::ZSTD(ZstdLevel::try_new(ZSTD_LEVEL)?))
            .set_encodings(encodings)
            .set_total_compressed_size(size as i64)
            .set_total_uncompressed_size(uncompressed_size as i64)
            .set_num_values(rows as i64)
            .set_dictionary_page_offset(has_dictionary.then_some(0))
            .set_data_page_offset(data_offset);
        let close = ColumnCloseResult {
            bytes_written: size as u64,
            rows_written: rows as u64,
            metadata: metadata.build()?,
            bloom_filter: None,
            column_index: None,
            offset_index: None,
        };
        Ok((sink.into_inner()?.into(), close))
    }
}

/// Returns the largest size of a dictionary page with the values of one type.
fn page_bytes(dictionary: &Dictionary, wanted: ValueType) -> usize {
    let values = dictionary
        .values()
        .filter(|(value_type, _)| *value_type == wanted);
    let bytes = |(_, value): (_, &[u8])| {
        // An invalid byte becomes U+FFFD, which has three.
        let is_invalid =
            wanted == ValueType::String && !value.is_ascii() && str::from_utf8(value).is_err();
        size_of::<u32>() + value.len() * if is_invalid { 3 } else { 1 }
    };
    values.map(bytes).sum()
}

fn count(count: usize) -> Result<u32> {
    u32::try_from(count).map_err(|_| ParquetError::General("a page has too many values".into()))
}
