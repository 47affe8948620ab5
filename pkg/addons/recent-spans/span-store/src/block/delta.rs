//! Encodes a column of integers as `DELTA_BINARY_PACKED`, with the column writer of the `parquet` crate.

use std::sync::Arc;

use parquet::basic::{Compression, Encoding, ZstdLevel};
use parquet::column::writer::ColumnWriterImpl;
use parquet::data_type::Int64Type;
use parquet::errors::Result;
use parquet::file::properties::{EnabledStatistics, WriterProperties, WriterVersion};
use parquet::file::writer::{SerializedPageWriter, TrackedWrite};
use parquet::schema::types::ColumnDescPtr;

use super::column_chunk::{Encoded, ZSTD_LEVEL};

/// Returns the column chunk of a required column.
pub(super) fn encode(values: &[i64], descriptor: &ColumnDescPtr) -> Result<Encoded> {
    let properties = WriterProperties::builder()
        .set_dictionary_enabled(false)
        .set_encoding(Encoding::DELTA_BINARY_PACKED)
        .set_compression(Compression::ZSTD(ZstdLevel::try_new(ZSTD_LEVEL)?))
        // Our reader expects all rows in one data page of version 2.
        .set_writer_version(WriterVersion::PARQUET_2_0)
        .set_data_page_row_count_limit(usize::MAX)
        .set_data_page_size_limit(usize::MAX)
        // Readers skip files by the range of the values. A single page needs no index.
        .set_statistics_enabled(EnabledStatistics::Chunk)
        .set_offset_index_disabled(true)
        .build();
    let mut sink = TrackedWrite::new(Vec::new());
    let pages = Box::new(SerializedPageWriter::new(&mut sink));
    let mut writer =
        ColumnWriterImpl::<Int64Type>::new(Arc::clone(descriptor), Arc::new(properties), pages);
    writer.write_batch(values, None, None)?;
    let metadata = writer.close()?;
    Ok((sink.into_inner()?.into(), metadata))
}

#[cfg(test)]
mod tests {
    use std::fs::File;

    use lifecycle::Shutdown;
    use parquet::basic::{Repetition, Type};
    use parquet::file::reader::{FileReader as _, SerializedFileReader};
    use parquet::file::statistics::Statistics;
    use parquet::schema::types::Type as SchemaType;
    use proptest::prelude::*;

    use crate::block::column_chunk::Values;
    use crate::block::file_plan::FilePlan;
    use crate::parquet_columns::ColumnChunk;

    fn assert_round_trip(values: &[i64]) {
        let column = SchemaType::primitive_type_builder("n", Type::INT64);
        let column = column.with_repetition(Repetition::REQUIRED);
        let mut plan = FilePlan::default();
        plan.add(column.build().unwrap(), Values::Numbers(values.to_vec()));
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("numbers");
        plan.write(&path, values.len(), None, &Shutdown::new())
            .unwrap();

        let file = File::open(path).unwrap();
        let reader = SerializedFileReader::new(file.try_clone().unwrap()).unwrap();
        let metadata = reader.metadata().row_group(0).column(0);
        let read = ColumnChunk::read(&file, metadata).unwrap().read_integers();
        let read = read.unwrap().into_iter().map(u64::cast_signed);
        assert!(read.eq(values.iter().copied()));
        let Some(Statistics::Int64(range)) = metadata.statistics() else {
            panic!("{metadata:?}")
        };
        assert_eq!(range.min_opt(), values.iter().min());
        assert_eq!(range.max_opt(), values.iter().max());
    }

    /// By default, the crate starts another page after 20,000 rows or 1 MiB.
    #[test]
    fn large_column_stays_in_one_page() {
        assert_round_trip(&[0, i64::MAX].repeat(80_000));
    }

    proptest! {
        #[test]
        fn forall_integers_the_file_has_them_and_their_range(
            values in prop::collection::vec(any::<i64>(), 1..600),
            shift in prop_oneof![Just(0), 0..64],
        ) {
            let values: Vec<i64> = values.into_iter().map(|value| value >> shift).collect();
            assert_round_trip(&values);
        }
    }
}
