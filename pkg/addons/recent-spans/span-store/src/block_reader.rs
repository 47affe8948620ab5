//! Reads blocks: only the columns that a query needs.
//!
//! The dictionaries and indexes of a Parquet file become those of a query as they are. A value that spans
//! share is converted once.

mod file;
mod footer;
mod rest;
mod trace;

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use query_syntax::Value;
use query_syntax::ast::Scope;
use query_syntax::value::{Kind, Status};
use traceql::NeededValues;
use traceql::columns::{Column, ColumnKey, Projection, SpanColumns, TraceRows};
use traceql::memory;

use crate::Block;
use crate::block::schema::{self, ValueType};
use crate::buffer_pool;
use crate::decode::with_empty_text;
use crate::parquet_columns::{DecodeError, Entries};
use crate::query::{AttributeNames, KeySet, add_names};

use file::BlockFile;
pub(crate) use footer::FooterCache;

/// A block cannot be read. Other blocks are not affected.
#[derive(Debug, thiserror::Error)]
#[error("cannot read {}", path.display())]
pub struct BlockError {
    /// The file.
    pub path: PathBuf,
    /// What is wrong with it.
    #[source]
    pub source: DecodeError,
}

impl BlockError {
    /// Returns whether the file is gone with the directory of its tenant, which was deleted. Copies in object
    /// storage have no such directory; they also disappear when they expire.
    pub fn is_deleted(&self) -> bool {
        let is_in_block = self.path.extension().is_some_and(|it| it == "parquet");
        let tenant_directory = self.path.ancestors().nth(if is_in_block { 2 } else { 1 });
        matches!(&self.source, DecodeError::Io(error) if error.kind() == io::ErrorKind::NotFound)
            && !tenant_directory.is_some_and(Path::is_dir)
    }
}

/// The open files of a block.
pub(crate) struct BlockReader {
    spans: BlockFile,
    resources: BlockFile,
}

impl BlockReader {
    pub(crate) fn open(block: &Block, footers: &FooterCache) -> Result<Self, BlockError> {
        let remote = block.remote.as_ref();
        let spans = BlockFile::open(block.spans_path(), remote.map(|it| &it.spans), footers)?;
        let resources = BlockFile::open(
            block.resources_path(),
            remote.map(|it| &it.resources),
            footers,
        )?;
        // A corrupt footer must not reserve memory for billions of rows.
        for (file, is_plausible) in [
            (&spans, spans.rows() as u64 == block.summary.spans),
            (&resources, resources.rows() <= spans.rows()),
        ] {
            if !is_plausible {
                return Err(file.corrupt("wrong number of rows"));
            }
        }
        Ok(Self { spans, resources })
    }

    /// Returns the ids of the traces in the block.
    pub(crate) fn trace_ids(&self) -> Result<Vec<[u8; 16]>, BlockError> {
        let column = self.spans.required_column(schema::TRACE_ID)?;
        Ok(to_trace_ids(&self.spans.dictionary(column)?))
    }

    /// Returns whether a query can find something in the block. This reads only dictionaries.
    pub(crate) fn may_have(&self, needed: &NeededValues) -> Result<bool, BlockError> {
        needed.may_be_in(|key, value| match key {
            ColumnKey::Attribute(Scope::Span, key) => Ok(self.spans.footer.may_be_in_rest(key)
                || self.spans.has_attribute(Scope::Span, key, value)?),
            ColumnKey::Attribute(scope, key) => self.resources.has_attribute(*scope, key, value),
            ColumnKey::Name => {
                let column = self.spans.required_column(schema::NAME)?;
                self.spans.has_value(column, ValueType::String, value)
            }
            _ => Ok(true),
        })
    }

    /// Returns the columns of the projection.
    pub(crate) fn load(&self, projection: &Projection) -> Result<SpanColumns, BlockError> {
        let spans = &self.spans;
        let ids = |name| -> Result<Vec<u64>, BlockError> {
            // Ids are big-endian.
            let ids = spans.integers(name)?.into_iter();
            Ok(ids.map(u64::swap_bytes).collect())
        };
        let mut columns = SpanColumns {
            starts_ns: spans.integers(schema::START_TIME)?,
            traces: self.read_traces()?,
            ..SpanColumns::default()
        };
        if projection.has_durations {
            columns.durations_ns = spans.integers(schema::DURATION_NS)?;
        }
        if projection.has_span_ids {
            columns.span_ids = ids(schema::SPAN_ID)?;
            columns.parent_ids = ids(schema::PARENT_SPAN_ID)?;
        }
        let mut resources = None;
        for key in self.needed_columns(projection) {
            let column = match &key {
                ColumnKey::Name => spans.text(schema::NAME)?,
                ColumnKey::Status => self.word_column(schema::STATUS, to_status)?,
                ColumnKey::StatusMessage => with_empty_text(spans.text(schema::STATUS_MESSAGE)?),
                ColumnKey::Kind => self.word_column(schema::KIND, to_kind)?,
                ColumnKey::Attribute(Scope::Span, key) => spans.attribute(Scope::Span, key)?,
                // Events and links have no columns in the file. `add_rest` decodes them.
                ColumnKey::Attribute(Scope::Event | Scope::Link, _)
                | ColumnKey::EventName
                | ColumnKey::EventTimeSinceStart
                | ColumnKey::LinkTraceId
                | ColumnKey::LinkSpanId => continue,
                ColumnKey::Attribute(..)
                | ColumnKey::InstrumentationName
                | ColumnKey::InstrumentationVersion => {
                    self.resource_column(&key, &mut resources)?
                }
            };
            if column.values.len() > 1 {
                columns.columns.insert(key, column);
            }
        }
        self.add_rest(projection, &mut columns)?;
        Ok(columns)
    }

    /// Returns the columns of the projection, and those of all attributes if it has all.
    fn needed_columns(&self, projection: &Projection) -> BTreeSet<ColumnKey> {
        let mut keys = projection.columns.clone();
        if projection.has_all_attributes {
            let attributes = self.attributes();
            keys.extend(attributes.map(|(scope, key)| ColumnKey::Attribute(scope, key)));
        }
        keys
    }

    /// Returns the attributes that have columns.
    fn attributes(&self) -> impl Iterator<Item = (Scope, Arc<str>)> {
        let files = [&self.spans, &self.resources].into_iter();
        let attributes = files.flat_map(|file| file.footer.attributes());
        attributes.map(|(scope, key)| (scope, Arc::clone(key)))
    }

    /// Adds the names of all attributes.
    pub(crate) fn add_attribute_names(&self, names: &mut AttributeNames) -> Result<(), BlockError> {
        names.extend(self.attributes());
        let footer = &self.spans.footer;
        let rest = footer.rest_attributes();
        names.extend(rest.map(|key| (Scope::Span, Arc::from(key))));
        if let Some(children) = footer.child_attributes.get() {
            names.extend(children.iter().cloned());
            return Ok(());
        }
        let children = self.read_child_attributes()?;
        footer.keep_child_attributes(&children);
        add_names(names, children).map_err(|reason| self.spans.stopped(reason))
    }

    /// Returns the attributes of events and links.
    fn read_child_attributes(&self) -> Result<Vec<(Scope, Arc<str>)>, BlockError> {
        let mut keys = KeySet::default();
        if let Some(column) = self.spans.footer.column(schema::REST) {
            let rest = self.spans.dictionary(column)?;
            rest.iter().for_each(|span| keys.add_children(span));
        }
        keys.into_names()
            .map_err(|reason| self.spans.stopped(reason))
    }

    fn read_traces(&self) -> Result<TraceRows, BlockError> {
        let file = &self.spans;
        let (ids, rows) = file.indexes(file.required_column(schema::TRACE_ID)?)?;
        memory::reserve_items::<([u8; 16], u32)>(ids.len())
            .map_err(|reason| file.stopped(reason))?;
        let mut traces = TraceRows {
            ids: to_trace_ids(&ids),
            ends: Vec::with_capacity(ids.len()),
        };
        // The first trace has index 1.
        let mut previous = 1;
        for (row, trace) in (0..).zip(&rows) {
            if *trace != previous {
                if *trace != previous + 1 {
                    return Err(file.corrupt("spans are not sorted by trace"));
                }
                traces.ends.push(row);
                previous = *trace;
            }
        }
        if !rows.is_empty() {
            traces.ends.push(rows.len() as u32);
        }
        buffer_pool::recycle(rows);
        match traces.ends.len() == traces.ids.len() {
            true => Ok(traces),
            false => Err(file.corrupt("a trace has no spans")),
        }
    }

    /// Reads a column whose words have a meaning.
    fn word_column(
        &self,
        name: &str,
        to_value: fn(&str) -> Option<Value>,
    ) -> Result<Column, BlockError> {
        let mut column = self.spans.text(name)?;
        for value in &mut column.values {
            if let Value::String(word) = value {
                let unknown = || self.spans.corrupt("unknown kind or status");
                *value = to_value(word).ok_or_else(unknown)?;
            }
        }
        Ok(column)
    }

    /// Reads a column of the resources, and connects it with the spans. `of_spans` keeps the resource of each span
    /// for the next column.
    fn resource_column(
        &self,
        key: &ColumnKey,
        of_spans: &mut Option<Arc<[u32]>>,
    ) -> Result<Column, BlockError> {
        if of_spans.is_none() {
            let column = self.spans.required_column(schema::RESOURCE_ID)?;
            let (_, rows) = self.spans.indexes(column)?;
            *of_spans = Some(rows.as_slice().into());
            buffer_pool::recycle(rows);
        }
        let file = &self.resources;
        let mut column = match key {
            ColumnKey::Attribute(scope, key) => file.attribute(*scope, key)?,
            ColumnKey::InstrumentationVersion => file.text(schema::INSTRUMENTATION_VERSION)?,
            _ => file.text(schema::INSTRUMENTATION_NAME)?,
        };
        // Index 0 is for spans without resource.
        column.indexes.insert(0, 0);
        column.resources.clone_from(of_spans);
        Ok(column)
    }
}

fn to_trace_ids(entries: &Entries) -> Vec<[u8; 16]> {
    let ids = entries.iter();
    ids.map(|id| id.try_into().unwrap_or_default()).collect()
}

/// Combines two columns of the same rows. The first one has precedence.
fn combine(mut first: Column, second: Column) -> Column {
    if second.values.len() <= 1 {
        return first;
    }
    if first.values.len() <= 1 {
        return second;
    }
    let offset = first.values.len() as u32 - 1;
    for (index, other) in first.indexes.iter_mut().zip(&second.indexes) {
        if *index == 0 && *other > 0 {
            *index = other + offset;
        }
    }
    first.values.extend(second.values.into_iter().skip(1));
    first
}

/// Returns the status that a word means.
pub(crate) fn to_status(word: &str) -> Option<Value> {
    let mut words = schema::STATUSES.into_iter().zip(Status::ALL);
    words.find_map(|(known, status)| (known == word).then_some(Value::Status(status)))
}

/// Returns the kind that a word means.
pub(crate) fn to_kind(word: &str) -> Option<Value> {
    let mut words = schema::KINDS.into_iter().zip(Kind::ALL);
    words.find_map(|(known, kind)| (known == word).then_some(Value::Kind(kind)))
}
