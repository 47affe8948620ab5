//! Files of the `parquet` crate's writer, read back.

use std::fs::File;
use std::sync::Arc;

use parquet::basic::{Compression, Encoding};
use parquet::data_type::{
    BoolType, ByteArray, ByteArrayType, DataType, FixedLenByteArray, FixedLenByteArrayType,
    Int64Type,
};
use parquet::file::properties::{WriterProperties, WriterVersion};
use parquet::file::reader::{FileReader as _, SerializedFileReader};
use parquet::file::writer::SerializedFileWriter;
use parquet::schema::parser::parse_message_type;
use proptest::prelude::*;

use super::page::DataPage;
use super::*;

/// How a column is written.
#[derive(Clone, Copy, Debug)]
struct Layout {
    version: WriterVersion,
    /// The encoding of the values; `None` for a dictionary.
    encoding: Option<Encoding>,
    page_rows: usize,
}

const DICTIONARY: Layout = Layout {
    version: WriterVersion::PARQUET_2_0,
    encoding: None,
    page_rows: 1 << 20,
};

const fn encoded(encoding: Encoding) -> Layout {
    Layout {
        encoding: Some(encoding),
        ..DICTIONARY
    }
}

/// Writes `values` as the only column of a file.
fn write<T: DataType>(column: &str, values: &[Option<T::T>], layout: Layout) -> File {
    let schema = parse_message_type(&format!("message m {{ {column} }}")).unwrap();
    let properties = WriterProperties::builder()
        .set_encoding(layout.encoding.unwrap_or(Encoding::PLAIN))
        .set_writer_version(layout.version)
        .set_compression(Compression::ZSTD(Default::default()))
        .set_dictionary_enabled(layout.encoding.is_none())
        .set_data_page_row_count_limit(layout.page_rows)
        .set_write_batch_size(layout.page_rows);
    let file = tempfile::tempfile().unwrap();
    let mut writer = SerializedFileWriter::new(
        file.try_clone().unwrap(),
        Arc::new(schema),
        Arc::new(properties.build()),
    )
    .unwrap();
    let mut group = writer.next_row_group().unwrap();
    let mut writer_of_column = group.next_column().unwrap().unwrap();
    let present: Vec<T::T> = values.iter().flatten().cloned().collect();
    let levels: Vec<i16> = values.iter().map(|it| i16::from(it.is_some())).collect();
    let levels = column.starts_with("optional").then_some(levels.as_slice());
    writer_of_column
        .typed::<T>()
        .write_batch(&present, levels, None)
        .unwrap();
    writer_of_column.close().unwrap();
    group.close().unwrap();
    writer.close().unwrap();
    file
}

/// Calls `check` with the column chunk of a file.
fn with_column<R>(file: &File, check: impl FnOnce(ColumnChunk<'_>) -> R) -> R {
    let reader = SerializedFileReader::new(file.try_clone().unwrap()).unwrap();
    check(ColumnChunk::read(file, reader.metadata().row_group(0).column(0)).unwrap())
}

/// Returns the value of each row.
fn resolve((entries, indexes): (Entries, Vec<u32>)) -> Vec<Option<Vec<u8>>> {
    let value = |index: &u32| Some(entries.get(*index)?.to_vec());
    indexes.iter().map(value).collect()
}

/// Runs of missing and present values, of which many are equal.
fn rows<T: Clone + std::fmt::Debug>(
    value: impl Strategy<Value = T>,
) -> impl Strategy<Value = Vec<Option<T>>> {
    let run = (prop::option::weighted(0.7, value), 1..40_usize);
    prop::collection::vec(run, 1..40).prop_map(|runs| {
        let runs = runs
            .into_iter()
            .map(|(value, count)| std::iter::repeat_n(value, count));
        runs.flatten().collect()
    })
}

proptest! {
    #[test]
    fn forall_strings_each_row_has_its_value(values in rows("[a-c]{0,2}|[a-z]{5}")) {
        let rows: Vec<_> = values.iter().map(|it| Some(ByteArray::from(it.as_deref()?))).collect();
        let file = write::<ByteArrayType>("optional binary c (UTF8);", &rows, DICTIONARY);
        let expected: Vec<_> = values.iter().map(|it| Some(it.as_ref()?.clone().into_bytes())).collect();
        let (entries, indexes) = with_column(&file, |column| column.read_indexes()).unwrap();
        let distinct: std::collections::BTreeSet<_> = entries.iter().collect();
        prop_assert_eq!(distinct.len(), entries.len());
        prop_assert_eq!(resolve((entries, indexes)), expected);
    }

    #[test]
    fn forall_integers_each_row_has_its_value(
        values in rows(prop_oneof![0..5_i64, any::<i64>(), 1_766_600_000_000_000_000..1_766_600_060_000_000_000_i64]),
        encoding in prop::sample::select(&[Encoding::PLAIN, Encoding::DELTA_BINARY_PACKED]),
    ) {
        let file = write::<Int64Type>("optional int64 c;", &values, encoded(encoding));
        let expected: Vec<_> = values.iter().map(|it| it.unwrap_or(0) as u64).collect();
        let integers = with_column(&file, |column| column.read_integers()).unwrap();
        prop_assert_eq!(integers, expected);
        let expected: Vec<_> = values.iter().map(|it| Some(it.as_ref()?.to_le_bytes().to_vec())).collect();
        let file = write::<Int64Type>("optional int64 c;", &values, DICTIONARY);
        let indexed = with_column(&file, |column| column.read_indexes()).unwrap();
        prop_assert_eq!(resolve(indexed), expected);
    }

    #[test]
    fn forall_booleans_each_row_has_its_value(values in rows(any::<bool>())) {
        let file = write::<BoolType>("optional boolean c;", &values, encoded(Encoding::PLAIN));
        let expected: Vec<_> = values.iter().map(|it| Some(vec![u8::from((*it)?)])).collect();
        let indexed = with_column(&file, |column| column.read_indexes()).unwrap();
        let distinct: std::collections::BTreeSet<_> = values.iter().flatten().collect();
        prop_assert_eq!(indexed.0.len(), distinct.len());
        prop_assert_eq!(resolve(indexed), expected);
    }

    #[test]
    fn forall_ids_each_row_has_its_value(values in prop::collection::vec(0..300_u64, 1..900)) {
        let rows: Vec<_> = values
            .iter()
            .map(|value| Some(FixedLenByteArray::from(value.to_be_bytes().to_vec())))
            .collect();
        let file = write::<FixedLenByteArrayType>("required fixed_len_byte_array(8) c;", &rows, DICTIONARY);
        let expected: Vec<_> = values.iter().map(|value| Some(value.to_be_bytes().to_vec())).collect();
        let indexed = with_column(&file, |column| column.read_indexes()).unwrap();
        prop_assert_eq!(resolve(indexed), expected);
    }
}

proptest! {
    #[test]
    fn forall_bytes_a_page_is_read_or_rejected(
        bytes in prop::collection::vec(prop_oneof![any::<u8>(), 0..9_u8], 0..99),
        levels in 0..12_u32,
        rows in 0..300_u32,
    ) {
        let encodings = [Encoding::PLAIN, Encoding::RLE_DICTIONARY, Encoding::DELTA_BINARY_PACKED];
        let (levels, values) = bytes.split_at(bytes.len().min(levels as usize));
        for encoding in encodings {
            for levels in [None, Some(levels.to_vec().into())] {
                let Ok(page) = DataPage::new(rows as usize, encoding, levels, values.to_vec().into()) else { continue };
                if let Ok(indexes) = page.read_indexes(5) {
                    prop_assert_eq!(indexes.len(), rows as usize);
                    prop_assert!(indexes.iter().all(|index| *index <= 5));
                }
                if let Ok(integers) = page.read_integers() {
                    prop_assert_eq!(integers.len(), rows as usize);
                }
                if let Ok((_, indexes)) = page.read_booleans() {
                    prop_assert_eq!(indexes.len(), rows as usize);
                }
                for length in [None, Some(8)] {
                    if let Ok(entries) = Entries::read(values.to_vec().into(), length, rows) {
                        prop_assert_eq!(entries.len(), rows as usize);
                    }
                }
            }
        }
    }
}

#[test]
fn dictionary_indexes_of_every_width_are_unpacked() {
    for width in 0..=32 {
        let largest = (1_u64 << width) - 1;
        let expected: Vec<u64> = (0..77).map(|row| (row * 0x9E37_79B9) & largest).collect();
        let mut packed = vec![10 << 1 | 1];
        let mut bits = 0_u128;
        for (row, value) in expected.iter().enumerate() {
            bits |= u128::from(*value) << (row % 8 * width % 8);
            let end = (row + 1) * width / 8 - row * width / 8;
            packed.extend_from_slice(&bits.to_le_bytes()[..end]);
            bits >>= end * 8;
        }
        packed.extend_from_slice(&bits.to_le_bytes()[..4]);
        let mut indexes = vec![0; expected.len()];
        hybrid::read_indexes(&packed, width as u32, &mut indexes).unwrap();
        let expected: Vec<u32> = expected
            .iter()
            .map(|it| (*it as u32).wrapping_add(1))
            .collect();
        assert_eq!(indexes, expected, "{width} bits");
    }
}

#[test]
fn layouts_that_blocks_do_not_have_are_rejected() {
    let version = WriterVersion::PARQUET_1_0;
    let cases = [
        (
            Layout {
                version,
                ..DICTIONARY
            },
            "corrupt: no data page of version 2",
        ),
        (
            Layout {
                page_rows: 2,
                ..DICTIONARY
            },
            "corrupt: a page has the wrong number of rows",
        ),
        (encoded(Encoding::PLAIN), "not supported: encoding PLAIN"),
    ];
    for (layout, expected) in cases {
        let file = write::<Int64Type>("optional int64 c;", &[Some(7); 9], layout);
        let error = with_column(&file, |column| column.read_indexes()).unwrap_err();
        assert_eq!(error.to_string(), expected);
    }
}
