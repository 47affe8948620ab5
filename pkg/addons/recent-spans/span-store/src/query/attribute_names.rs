//! The names of all attributes, for autocompletion in query editors.

use std::collections::BTreeSet;
use std::sync::Arc;

use hashbrown::HashMap;
use otlp::fields::{event, key_value, link, resource, scope, span};
use otlp::protobuf_reader::messages;
use otlp::{Request, Span, WireError};
use query_syntax::Value;
use query_syntax::ast::{Expr, Scope};
use scheduler::Stopped;
use telemetry::Expected as _;
use traceql::columns::{ChildRows, ColumnKey, Projection, SpanColumns};
use traceql::memory;
use traceql::{EvaluationError, NeededValues, SpanFilter, TimeRange};

use super::source::{self, Source, Spans};
use super::{Evaluation, Progress, QueryError, QueryOutcome, QueryRunner, QueryScope};
use crate::block_reader::{BlockError, BlockReader, FooterCache};
use crate::log::record::Record;

/// The most attributes that are narrowed by a filter. That loads a column for each.
const MAX_FILTERED_NAMES: usize = 250;

/// Attributes with their scopes.
pub type AttributeNames = BTreeSet<(Scope, Arc<str>)>;

/// Distinct keys of attributes.
#[derive(Debug, Default)]
pub(crate) struct KeySet {
    /// The keys of each scope, in the order of [`Scope::ALL`].
    keys: [HashMap<Box<[u8]>, ()>; 5],
}

/// Collects the attributes of the spans that match a filter.
struct MatchingNames {
    filter: SpanFilter,
    projection: Projection,
}

impl QueryRunner {
    /// Returns the attributes of all blocks and chunks of the log that overlap the time range. This blocks the
    /// thread.
    ///
    /// # Errors
    ///
    /// [`QueryError`].
    pub fn attribute_names(
        &self,
        scope: &QueryScope,
    ) -> Result<QueryOutcome<AttributeNames>, QueryError> {
        let (sources, _) = source::select(scope, 0);
        let progress = Progress::default();
        let read = |names: &mut AttributeNames, source: &Source| {
            if let Err(error) = source.add_attribute_names(&self.footers, names) {
                progress.note_unreadable(error);
            }
            Ok(())
        };
        let mut parts = self.for_each(&sources, AttributeNames::new, read)?;
        let mut names = parts.pop().unwrap_or_default();
        add_names(&mut names, parts.into_iter().flatten())?;
        Ok(progress.finish(names))
    }

    /// Returns the attributes of the spans that match a filter and start in the time range. Without a condition, or
    /// with too many attributes, this is [`Self::attribute_names`], which reads much less. This blocks the thread.
    ///
    /// # Errors
    ///
    /// [`QueryError`].
    pub fn matching_attribute_names(
        &self,
        filter: Option<&Expr>,
        scope: &QueryScope,
    ) -> Result<QueryOutcome<AttributeNames>, QueryError> {
        let condition = match filter {
            None | Some(Expr::Literal(Value::Bool(true))) => return self.attribute_names(scope),
            Some(condition) => condition,
        };
        let Ok(range) = TimeRange::instant(scope.from_ns.saturating_sub(1), scope.until_ns) else {
            return Ok(Progress::default().finish(AttributeNames::new()));
        };
        let filter = SpanFilter::new(condition, range)?;
        let projection = Projection {
            has_all_attributes: true,
            has_all_child_attributes: true,
            ..filter.projection()
        };
        let all = self.attribute_names(scope)?;
        if all.part.len() > MAX_FILTERED_NAMES {
            return Ok(all);
        }
        self.run(&MatchingNames { filter, projection }, scope)
    }
}

impl Evaluation for MatchingNames {
    type Part = AttributeNames;

    fn projection(&self) -> &Projection {
        &self.projection
    }

    fn needed_values(&self) -> NeededValues {
        self.filter.needed_values().clone()
    }

    fn start(&self) -> AttributeNames {
        AttributeNames::new()
    }

    fn add(&self, names: &mut AttributeNames, spans: &SpanColumns) -> Result<(), EvaluationError> {
        let rows = self.filter.rows(spans)?;
        let children = [&spans.events, &spans.links]
            .map(|children| children.ends.last().map_or(0, |end| *end as usize));
        memory::reserve_items::<usize>(children.iter().sum())?;
        let rows_of = |children: &ChildRows| -> Vec<usize> {
            rows.iter().flat_map(|row| children.rows(*row)).collect()
        };
        for (columns, rows) in [
            (&spans.columns, &rows),
            (&spans.events.columns, &rows_of(&spans.events)),
            (&spans.links.columns, &rows_of(&spans.links)),
        ] {
            for (key, column) in columns {
                scheduler::checkpoint()?;
                if let ColumnKey::Attribute(scope, name) = key
                    && rows.iter().any(|row| column.index(*row) != 0)
                {
                    names.insert((*scope, Arc::clone(name)));
                }
            }
        }
        Ok(())
    }

    fn merge(
        &self,
        names: &mut AttributeNames,
        other: AttributeNames,
    ) -> Result<(), EvaluationError> {
        names.extend(other);
        Ok(())
    }
}

impl Source {
    fn add_attribute_names(
        &self,
        footers: &FooterCache,
        names: &mut AttributeNames,
    ) -> Result<(), BlockError> {
        match &self.spans {
            Spans::Block(block) => {
                BlockReader::open(block, footers)?.add_attribute_names(names)?;
            }
            Spans::Chunk(segment, chunk) => {
                let mut keys = KeySet::default();
                for record in &source::read_chunk(segment, chunk)? {
                    // What cannot be decoded is not part of any query.
                    let _ = add_keys(record, &mut keys);
                }
                keys.into_names()
                    .and_then(|keys| add_names(names, keys))
                    .map_err(|reason| source::chunk_error(segment, reason))?;
            }
        }
        Ok(())
    }
}

impl KeySet {
    /// Adds the key of an encoded attribute.
    fn add(&mut self, scope: Scope, attribute: &[u8]) {
        if let Some(key) = messages(attribute, key_value::KEY).next()
            && let Some(keys) = self.keys.get_mut(scope as usize).expected()
            && !keys.contains_key(key)
            && memory::grow_map(keys).is_ok()
            && scheduler::reserve(key.len()).is_ok()
        {
            keys.insert(key.into(), ());
        }
    }

    /// Adds the attributes of a span's events and links.
    pub(crate) fn add_children(&mut self, span: &[u8]) {
        if scheduler::checkpoint().is_err() {
            return;
        }
        for event in messages(span, span::EVENTS) {
            messages(event, event::ATTRIBUTES)
                .for_each(|attribute| self.add(Scope::Event, attribute));
        }
        for link in messages(span, span::LINKS) {
            messages(link, link::ATTRIBUTES).for_each(|attribute| self.add(Scope::Link, attribute));
        }
    }

    /// Returns the attributes whose keys are text. Fails if some are missing because the job has stopped.
    pub(crate) fn into_names(self) -> Result<Vec<(Scope, Arc<str>)>, Stopped> {
        scheduler::checkpoint()?;
        let keys = self.keys.into_iter().zip(Scope::ALL);
        memory::collect(keys.flat_map(|(keys, scope)| {
            let name = move |key: Box<[u8]>| Some((scope, str::from_utf8(&key).ok()?.into()));
            keys.into_keys().filter_map(name)
        }))
    }
}

/// Adds attributes, of which there can be millions.
pub(crate) fn add_names(
    names: &mut AttributeNames,
    others: impl IntoIterator<Item = (Scope, Arc<str>)>,
) -> Result<(), Stopped> {
    for name in others {
        scheduler::checkpoint()?;
        names.insert(name);
    }
    Ok(())
}

fn add_keys(record: &Record, keys: &mut KeySet) -> Result<(), WireError> {
    for resource_spans in Request::new(&record.request).resource_spans() {
        let resource_spans = resource_spans?;
        for resource in resource_spans.resources() {
            messages(resource?, resource::ATTRIBUTES)
                .for_each(|attribute| keys.add(Scope::Resource, attribute));
        }
        for scope_spans in resource_spans.scope_spans() {
            let scope_spans = scope_spans?;
            for scope in scope_spans.scopes() {
                messages(scope?, scope::ATTRIBUTES)
                    .for_each(|attribute| keys.add(Scope::Instrumentation, attribute));
            }
            for message in scope_spans.spans() {
                let span = Span::parse_with(message?, |attribute| {
                    keys.add(Scope::Span, attribute);
                    Ok(())
                })?;
                keys.add_children(span.message);
            }
        }
    }
    Ok(())
}
