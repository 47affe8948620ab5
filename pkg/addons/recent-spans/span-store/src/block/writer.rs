//! Writes decoded spans as a block.

use std::fs;
use std::io;
use std::path::Path;

use lifecycle::Shutdown;
use parquet::basic::{LogicalType, Repetition, TimeUnit, Type};
use parquet::errors::ParquetError;
use parquet::schema::types::Type as SchemaType;
use query_syntax::ast::Scope;
use scheduler::Stopped;

use super::column_chunk::{DictionaryPage, Values};
use super::file_plan::{FilePlan, text};
use super::schema::{self, ValueType};
use super::{BlockSummary, RESOURCES_FILE, SPANS_FILE};
use crate::decode::{DecodedSpans, Resources, ValueColumn};

/// The memory for sorting and encoding the columns that each span has, in bytes per span.
const BYTES_PER_ROW: usize = 96;

/// A block could not be written.
#[derive(Debug, thiserror::Error)]
pub(crate) enum WriteBlockError {
    /// Writing to disk failed.
    #[error("cannot write the files of the block")]
    Io(#[from] io::Error),
    /// The spans cannot be encoded.
    #[error("cannot encode the spans as Parquet")]
    Parquet(#[from] ParquetError),
    /// The process is shutting down.
    #[error("canceled by a shutdown")]
    Canceled,
    /// The job has exceeded a limit, or its segment was deleted.
    #[error(transparent)]
    Stopped(#[from] Stopped),
    /// The blocks would waste disk space.
    #[error("the blocks would be much larger than the log")]
    LargerThanLog,
}

/// Returns an error after a shutdown.
pub(crate) fn unless_canceled(shutdown: &Shutdown) -> Result<(), WriteBlockError> {
    match shutdown.is_triggered() {
        true => Err(WriteBlockError::Canceled),
        false => Ok(()),
    }
}

/// Writes the files of a block to `directory`, which must not exist, and returns what is in them.
pub(crate) fn write(
    mut spans: DecodedSpans,
    id: u64,
    directory: &Path,
    shutdown: &Shutdown,
) -> Result<BlockSummary, WriteBlockError> {
    let first_start_ns = spans.starts_ns.iter().min().copied().unwrap_or(0);
    let durations = spans.starts_ns.iter().zip(&spans.durations_ns);
    // The duration has wrapped if a span ends before its start. Queries find such a span by its start.
    let ends = durations.map(|(start, duration)| start.wrapping_add(*duration).max(*start));
    let last_end_ns = ends.max().unwrap_or(0);

    scheduler::reserve(spans.len() * BYTES_PER_ROW)?;
    fs::create_dir(directory)?;
    let resources = std::mem::take(&mut spans.resources);
    let ids = resources.ids();
    let (rows, path) = (spans.len(), directory.join(SPANS_FILE));
    let (file, positions) = plan_spans(spans, &ids, &resources.rows)?;
    let mut bytes = file.write(&path, rows, Some(&positions), shutdown)?;
    let path = directory.join(RESOURCES_FILE);
    bytes += plan_resources(resources, &ids)?.write(&path, ids.len(), None, shutdown)?;
    Ok(BlockSummary {
        id,
        first_start_ms: first_start_ns / 1_000_000,
        last_end_ms: last_end_ns.div_ceil(1_000_000),
        spans: rows as u64,
        bytes,
    })
}

/// Returns the file with the spans, and the row of each.
fn plan_spans(
    spans: DecodedSpans,
    resource_ids: &[i64],
    resource_rows: &[u32],
) -> Result<(FilePlan, Vec<u32>), WriteBlockError> {
    let order = spans.traces.order();
    let numbers = |values: &[u64]| {
        let values = order.apply(values);
        Values::Numbers(values.into_iter().map(|value| value as i64).collect())
    };
    let words = |words: &[&str], codes: &[u8]| {
        let mut page = DictionaryPage::default();
        for word in words {
            page.push_text(word.as_bytes());
        }
        let codes = order.apply(codes).into_iter().map(u32::from).collect();
        Values::Indexed(page, codes)
    };
    let trace_ids = DictionaryPage {
        bytes: order.trace_ids.concat(),
        count: order.trace_ids.len(),
    };
    let span_ids = order.apply(&spans.span_ids);
    let span_ids = span_ids.into_iter().flat_map(u64::to_be_bytes).collect();
    let mut file = FilePlan::default();
    file.add(
        fixed(schema::TRACE_ID, 16, Repetition::REQUIRED)?,
        Values::Sorted(trace_ids, order.trace_ends.clone()),
    );
    file.add(
        fixed(schema::SPAN_ID, 8, Repetition::REQUIRED)?,
        Values::Plain(span_ids),
    );
    file.add(
        fixed(schema::PARENT_SPAN_ID, 8, Repetition::OPTIONAL)?,
        Values::OptionalIds(order.apply(&spans.parent_ids)),
    );
    let start_time = SchemaType::primitive_type_builder(schema::START_TIME, Type::INT64)
        .with_logical_type(Some(LogicalType::timestamp(true, TimeUnit::NANOS)))
        .with_repetition(Repetition::REQUIRED);
    file.add(start_time.build()?, numbers(&spans.starts_ns));
    file.add(number(schema::DURATION_NS)?, numbers(&spans.durations_ns));
    file.add(
        text(schema::KIND, Repetition::REQUIRED)?,
        words(&schema::KINDS, &spans.kinds),
    );
    file.add(
        text(schema::STATUS, Repetition::REQUIRED)?,
        words(&schema::STATUSES, &spans.statuses),
    );
    file.add(
        number(schema::RESOURCE_ID)?,
        Values::Indexed(ids_page(resource_ids), order.apply(resource_rows)),
    );
    file.add_typed(schema::NAME, spans.names, ValueType::String)?;
    file.add_typed(
        schema::STATUS_MESSAGE,
        spans.status_messages,
        ValueType::String,
    )?;
    let rest_keys: Vec<_> = match spans.attributes.has_unknown_keys() {
        true => vec!["*".to_owned()],
        false => {
            let keys = spans.attributes.keys_without_column();
            keys.map(schema::escape).collect()
        }
    };
    file.add_attributes(Scope::Span, spans.attributes)?;
    if !spans.rest.cells.is_empty() {
        file.add_typed(schema::REST, spans.rest, ValueType::Other)?;
    }
    file.add_metadata(schema::REST_ATTRIBUTES_KEY, &rest_keys);
    Ok((file, order.positions))
}

fn plan_resources(resources: Resources, ids: &[i64]) -> Result<FilePlan, WriteBlockError> {
    let mut file = FilePlan::default();
    let rows = (0..ids.len() as u32).collect();
    file.add(
        number(schema::RESOURCE_ID)?,
        Values::Indexed(ids_page(ids), rows),
    );
    file.add_attributes(Scope::Resource, resources.attributes)?;
    file.add_typed(
        schema::INSTRUMENTATION_NAME,
        resources.scope_names,
        ValueType::String,
    )?;
    file.add_typed(
        schema::INSTRUMENTATION_VERSION,
        resources.scope_versions,
        ValueType::String,
    )?;
    file.add_attributes(Scope::Instrumentation, resources.scope_attributes)?;
    let encoded = ValueColumn {
        cells: (0..ids.len() as u32).map(|row| (row, row)).collect(),
        dictionary: resources.encoded,
    };
    file.add_typed(schema::OTLP, encoded, ValueType::Other)?;
    Ok(file)
}

fn ids_page(ids: &[i64]) -> DictionaryPage {
    DictionaryPage {
        bytes: ids.iter().flat_map(|id| id.to_le_bytes()).collect(),
        count: ids.len(),
    }
}

fn fixed(name: &str, length: i32, repetition: Repetition) -> Result<SchemaType, ParquetError> {
    SchemaType::primitive_type_builder(name, Type::FIXED_LEN_BYTE_ARRAY)
        .with_length(length)
        .with_repetition(repetition)
        .build()
}

fn number(name: &str) -> Result<SchemaType, ParquetError> {
    SchemaType::primitive_type_builder(name, Type::INT64)
        .with_repetition(Repetition::REQUIRED)
        .build()
}
