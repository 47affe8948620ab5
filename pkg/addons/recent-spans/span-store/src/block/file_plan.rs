//! The columns of a Parquet file, collected before it is written, because its schema comes first.

use std::fs::File;
use std::path::Path;
use std::sync::Arc;

use lifecycle::Shutdown;
use parquet::basic::{LogicalType, Repetition, Type};
use parquet::errors::ParquetError;
use parquet::file::metadata::KeyValue;
use parquet::file::properties::{WriterProperties, WriterVersion};
use parquet::file::writer::SerializedFileWriter;
use parquet::schema::types::Type as SchemaType;
use query_syntax::ast::Scope;

use super::column_chunk::{Encoder, Values};
use super::schema::{self, AttributeColumn, ValueType};
use super::writer::{WriteBlockError, unless_canceled};
use crate::decode::{AttributeColumns, ValueColumn};

/// The number of copies of metadata that writing a footer makes.
const METADATA_COPIES: usize = 4;

/// A Parquet file with one row group.
#[derive(Default)]
pub(super) struct FilePlan {
    schema: Vec<Arc<SchemaType>>,
    values: Vec<Values>,
    attributes: Vec<String>,
    metadata: Vec<KeyValue>,
}

impl FilePlan {
    pub(super) fn add(&mut self, schema: SchemaType, values: Values) {
        self.schema.push(Arc::new(schema));
        self.values.push(values);
    }

    /// Adds an optional column with the values that have a type.
    pub(super) fn add_typed(
        &mut self,
        name: &str,
        values: impl Into<Arc<ValueColumn>>,
        value_type: ValueType,
    ) -> Result<(), ParquetError> {
        let values = Values::Typed(values.into(), value_type);
        self.add(typed(name, value_type)?, values);
        Ok(())
    }

    /// Adds a column for each key and type.
    pub(super) fn add_attributes(
        &mut self,
        scope: Scope,
        attributes: AttributeColumns,
    ) -> Result<(), WriteBlockError> {
        for (key, values) in attributes.into_columns() {
            let values = Arc::new(values);
            let types = ValueType::ALL.into_iter();
            let types = types.filter(|value_type| values.dictionary.has_type(*value_type));
            for (index, value_type) in types.enumerate() {
                scheduler::reserve(2 * METADATA_COPIES * key.len())?;
                let mut column = AttributeColumn::new(scope, &key, value_type, index == 0);
                // The key `a:int` may have taken the name for integers of the key `a`.
                while self.schema.iter().any(|it| it.name() == column.column) {
                    column.column.push('_');
                }
                self.add_typed(&column.column, Arc::clone(&values), value_type)?;
                self.attributes.push(column.to_line());
            }
        }
        Ok(())
    }

    pub(super) fn add_metadata(&mut self, key: &str, lines: &[String]) {
        let value = lines.join("\n");
        self.metadata.push(KeyValue::new(key.to_owned(), value));
    }

    /// Writes the file and returns its size. Values of columns with a type go to their positions, if there
    /// are any.
    pub(super) fn write(
        mut self,
        path: &Path,
        rows: usize,
        positions: Option<&[u32]>,
        shutdown: &Shutdown,
    ) -> Result<u64, WriteBlockError> {
        let attributes = std::mem::take(&mut self.attributes);
        let texts = self.metadata.iter().flat_map(|entry| &entry.value);
        let footer_bytes =
            METADATA_COPIES * texts.chain(&attributes).map(String::len).sum::<usize>();
        scheduler::reserve(footer_bytes)?;
        self.add_metadata(schema::ATTRIBUTES_KEY, &attributes);
        self.add_metadata(schema::VERSION_KEY, &[schema::VERSION.to_owned()]);
        let schema = SchemaType::group_type_builder("schema").with_fields(self.schema);
        let properties = Arc::new(properties(self.metadata.clone()));
        let file = File::create_new(path)?;
        let mut file = SerializedFileWriter::new(file, Arc::new(schema.build()?), properties)?;
        let descriptors = file.schema_descr().columns().to_vec();
        let mut row_group = file.next_row_group()?;
        let mut encoder = Encoder::new(rows, positions)?;
        let mut checksums = Vec::new();
        for (values, descriptor) in self.values.into_iter().zip(&descriptors) {
            unless_canceled(shutdown)?;
            scheduler::reserve(values.encoding_bytes(rows))?;
            let (bytes, metadata) = encoder.encode(values, descriptor)?;
            // The `parquet` crate cannot write checksums of pages.
            checksums.push(crc32fast::hash(&bytes));
            row_group.append_column(&bytes, metadata)?;
        }
        scheduler::reserve(footer_bytes)?;
        row_group.close()?;
        checksums.push(schema::names_checksum(&descriptors, &self.metadata));
        let lines: Vec<_> = checksums.iter().map(|it| format!("{it:08x}")).collect();
        let key = schema::CHECKSUMS_KEY.to_owned();
        file.append_key_value_metadata(KeyValue::new(key, lines.join("\n")));
        file.finish()?;
        Ok(file.bytes_written() as u64)
    }
}

fn properties(metadata: Vec<KeyValue>) -> WriterProperties {
    WriterProperties::builder()
        .set_writer_version(WriterVersion::PARQUET_2_0)
        .set_created_by(concat!("spanmill ", env!("CARGO_PKG_VERSION")).to_owned())
        .set_key_value_metadata(Some(metadata))
        .set_offset_index_disabled(true)
        .build()
}

pub(super) fn text(name: &str, repetition: Repetition) -> Result<SchemaType, ParquetError> {
    SchemaType::primitive_type_builder(name, Type::BYTE_ARRAY)
        .with_logical_type(Some(LogicalType::String))
        .with_repetition(repetition)
        .build()
}

/// Returns the schema of an optional column for values of a type.
fn typed(name: &str, value_type: ValueType) -> Result<SchemaType, ParquetError> {
    let physical = match value_type {
        ValueType::String => return text(name, Repetition::OPTIONAL),
        ValueType::Int => Type::INT64,
        ValueType::Float => Type::DOUBLE,
        ValueType::Bool => Type::BOOLEAN,
        ValueType::Other => Type::BYTE_ARRAY,
    };
    SchemaType::primitive_type_builder(name, physical)
        .with_repetition(Repetition::OPTIONAL)
        .build()
}
