//! A column chunk: a dictionary, followed by a data page.

use std::sync::Arc;

use bytes::Bytes;
use parquet::basic::{Compression, Encoding, Type};
use parquet::column::page::{Page, PageReader as _};
use parquet::file::metadata::ColumnChunkMetaData;
use parquet::file::serialized_reader::SerializedPageReader;
use zstd::bulk::Decompressor;
use zstd::zstd_safe::get_frame_content_size;

use super::page::DataPage;
use super::{DecodeError, Entries, Indexed};
use crate::{ReadAt, buffer_pool};

/// The largest column chunk, in bytes. Blocks have much smaller ones.
const MAX_BYTES: u64 = 1 << 30;

/// The bytes of a column chunk, and what the footer says about it.
pub(crate) struct ColumnChunk<'a> {
    metadata: &'a ColumnChunkMetaData,
    bytes: Bytes,
    rows: usize,
}

/// The pages of a column chunk, still compressed.
type Pages = SerializedPageReader<Bytes>;

impl<'a> ColumnChunk<'a> {
    /// Reads the column chunk described by `metadata` from `file`.
    pub(crate) fn read(
        file: &dyn ReadAt,
        metadata: &'a ColumnChunkMetaData,
    ) -> Result<Self, DecodeError> {
        let description = metadata.column_descr();

        if description.max_rep_level() > 0 || description.max_def_level() > 1 {
            return Err(DecodeError::Unsupported("nested columns".to_owned()));
        }
        let start = metadata
            .dictionary_page_offset()
            .unwrap_or_else(|| metadata.data_page_offset());
        let (Ok(start), Ok(size), Ok(rows)) = (
            u64::try_from(start),
            u64::try_from(metadata.compressed_size()),
            u32::try_from(metadata.num_values()),
        ) else {
            return Err(DecodeError::Corrupt("invalid position of a column"));
        };
        if size > MAX_BYTES || start.saturating_add(size) > file.size()? {
            return Err(DecodeError::Corrupt("a column ends after the file"));
        }
        let bytes = file.read_range(start..start + size)?;
        Ok(Self {
            metadata,
            bytes,
            rows: rows as usize,
        })
    }

    /// Returns the CRC-32 of the chunk as it is in the file.
    pub(crate) fn checksum(&self) -> u32 {
        crc32fast::hash(&self.bytes)
    }

    /// Returns the entries of the dictionary, without reading the rows.
    pub(crate) fn read_dictionary(&self) -> Result<Entries, DecodeError> {
        self.dictionary(&mut self.pages()?)
    }

    /// Returns the distinct values, and for each row the position of its value plus 1. A row without value
    /// has 0.
    pub(crate) fn read_indexes(&self) -> Result<Indexed, DecodeError> {
        let mut pages = self.pages()?;
        let entries = self.dictionary(&mut pages)?;
        let page = self.data_page(&mut pages)?;
        if self.metadata.column_type() == Type::BOOLEAN && page.encoding == Encoding::PLAIN {
            return page.read_booleans();
        }
        let indexes = page.read_indexes(entries.len())?;
        Ok((entries, indexes))
    }

    /// Returns the integer of each row, with the bits of a `u64`. A row without value has 0.
    pub(crate) fn read_integers(&self) -> Result<Vec<u64>, DecodeError> {
        self.data_page(&mut self.pages()?)?.read_integers()
    }

    fn pages(&self) -> Result<Pages, DecodeError> {
        let metadata = self
            .metadata
            .clone()
            .into_builder()
            // The crate would allocate a buffer for each decompressed page.
            .set_compression(Compression::UNCOMPRESSED)
            // The bytes begin with the first page.
            .set_dictionary_page_offset(None)
            .set_data_page_offset(0)
            .build()?;
        let bytes = Arc::new(self.bytes.clone());
        Ok(Pages::new(bytes, &metadata, self.rows, None)?)
    }

    /// Reads the first page if the column has a dictionary.
    fn dictionary(&self, pages: &mut Pages) -> Result<Entries, DecodeError> {
        if self.metadata.dictionary_page_offset().is_none() {
            return Ok(Entries::default());
        }
        let Some(Page::DictionaryPage {
            buf, num_values, ..
        }) = pages.get_next_page()?
        else {
            return Err(DecodeError::Corrupt("no dictionary"));
        };
        let column = self.metadata.column_descr();
        let length = match (column.physical_type(), column.type_length()) {
            (Type::BYTE_ARRAY, _) => None,
            (Type::INT64 | Type::DOUBLE, _) => Some(8),
            (Type::FIXED_LEN_BYTE_ARRAY, length @ 1..) => Some(length as usize),
            _ => return Err(DecodeError::Corrupt("values without a length")),
        };
        Entries::read(self.decompress(buf)?, length, num_values)
    }

    /// Reads the next page, which must have all rows.
    fn data_page(&self, pages: &mut Pages) -> Result<DataPage, DecodeError> {
        let Some(Page::DataPageV2 {
            mut buf,
            num_values,
            encoding,
            def_levels_byte_len,
            rep_levels_byte_len: 0,
            is_compressed,
            ..
        }) = pages.get_next_page()?
        else {
            return Err(DecodeError::Corrupt("no data page of version 2"));
        };
        if num_values as usize != self.rows {
            return Err(DecodeError::Corrupt("a page has the wrong number of rows"));
        }
        if def_levels_byte_len as usize > buf.len() {
            return Err(DecodeError::Truncated);
        }
        // The levels at the start of a page are never compressed.
        let levels = buf.split_to(def_levels_byte_len as usize);
        if is_compressed {
            buf = self.decompress(buf)?;
        }
        let is_optional = self.metadata.column_descr().max_def_level() == 1;
        DataPage::new(self.rows, encoding, is_optional.then_some(levels), buf)
    }

    fn decompress(&self, bytes: Bytes) -> Result<Bytes, DecodeError> {
        match self.metadata.compression() {
            Compression::ZSTD(_) => {}
            Compression::UNCOMPRESSED => return Ok(bytes),
            other => return Err(DecodeError::Unsupported(format!("compression {other}"))),
        }
        let size = self.metadata.uncompressed_size().cast_unsigned();
        if size > MAX_BYTES {
            return Err(DecodeError::Corrupt("invalid size of a column"));
        }
        // The size in the footer is that of both pages.
        let page_size = get_frame_content_size(&bytes).ok().flatten();
        let size = page_size.map_or(size, |page_size| page_size.min(size));
        let mut out: Vec<u8> = buffer_pool::take(size as usize)?;
        Decompressor::new()?.decompress_to_buffer(&bytes, &mut out)?;
        Ok(buffer_pool::share(out))
    }
}
