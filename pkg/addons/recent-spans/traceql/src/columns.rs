//! Spans as columns: the input of an evaluation.
//!
//! A string, a status code and any other attribute value is stored once in its column's dictionary.
//! An evaluation tests each distinct value once, and then only looks up the results for the spans.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use hashbrown::HashMap;
use query_syntax::Value;
use query_syntax::ast::Scope;

use crate::memory::{arc_bytes, value_bytes};

pub(crate) mod batch;
pub(crate) mod needed_values;
pub(crate) mod projection;
pub(crate) mod tree;

/// The fields of spans that an evaluation reads.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Projection {
    /// Attributes and other fields with a dictionary.
    pub columns: BTreeSet<ColumnKey>,
    /// Whether durations are read.
    pub has_durations: bool,
    /// Whether ids of spans and of their parents are read.
    pub has_span_ids: bool,
    /// Whether all attributes of spans, resources and instrumentation scopes are read, as for `compare()`.
    pub has_all_attributes: bool,
    /// Whether all attributes of events and links are read.
    pub has_all_child_attributes: bool,
    /// Whether all spans of a trace must be in the same [`SpanColumns`], also those outside the time
    /// range.
    pub needs_whole_traces: bool,
}

/// Identifies a column with a dictionary.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum ColumnKey {
    /// An attribute.
    Attribute(Scope, Arc<str>),
    /// The name of a span.
    Name,
    /// The status.
    Status,
    /// The status message. Spans without one have an empty string.
    StatusMessage,
    /// The kind.
    Kind,
    /// The name of the instrumentation library.
    InstrumentationName,
    /// The version of the instrumentation library.
    InstrumentationVersion,
    /// The name of an event.
    EventName,
    /// The time between the start of the span and an event, as [`Value::Duration`].
    EventTimeSinceStart,
    /// The trace id of a link, as 32 hexadecimal digits.
    LinkTraceId,
    /// The span id of a link, as 16 hexadecimal digits.
    LinkSpanId,
}

/// Spans as columns. The spans of a trace are next to each other, in their order of arrival if it is
/// known: it determines the numbers of `nestedSetLeft`, `nestedSetRight` and `nestedSetParent`.
///
/// A field is empty if the [`Projection`] did not ask for it. An attribute that no span has needs no column.
#[derive(Clone, Debug, Default)]
pub struct SpanColumns {
    /// The start of each span, in nanoseconds since 1970. Its length is the number of spans.
    pub starts_ns: Vec<u64>,
    /// The durations, in nanoseconds: the end minus the start, wrapping around. A span that ends
    /// before it starts is counted as a span without duration.
    pub durations_ns: Vec<u64>,
    /// The span ids.
    pub span_ids: Vec<u64>,
    /// The ids of the parents. 0 for a root.
    pub parent_ids: Vec<u64>,
    /// Which rows belong to which trace.
    pub traces: TraceRows,
    /// The columns with a dictionary, except those of events and links.
    pub columns: HashMap<ColumnKey, Column>,
    /// The events.
    pub events: ChildRows,
    /// The links.
    pub links: ChildRows,
}

/// The traces of spans, in ascending order of their ids.
#[derive(Clone, Debug, Default)]
pub struct TraceRows {
    /// The id of each trace.
    pub ids: Vec<[u8; 16]>,
    /// The end of each trace's rows: the first row of the next trace.
    pub ends: Vec<u32>,
}

/// A column with a dictionary.
#[derive(Clone, Debug, Default)]
pub struct Column {
    /// The distinct values. The first one is [`Value::Nil`].
    pub values: Vec<Value>,
    /// The index of the value for each span, or for each resource if `resources` is present.
    pub indexes: Vec<u32>,
    /// The index of the resource for each span, which is shared by the columns of resource attributes.
    pub resources: Option<Arc<[u32]>>,
}

/// Events or links: any number for each span.
#[derive(Clone, Debug, Default)]
pub struct ChildRows {
    /// The end of each span's rows: the first row of the next span. Empty if no span has any.
    pub ends: Vec<u32>,
    /// The columns.
    pub columns: HashMap<ColumnKey, Column>,
}

impl ColumnKey {
    /// Returns the memory of an attribute's name, in bytes.
    pub fn heap_bytes(&self) -> usize {
        match self {
            ColumnKey::Attribute(_, name) => arc_bytes(&**name),
            _ => 0,
        }
    }
}

impl SpanColumns {
    /// Returns the number of spans.
    pub fn len(&self) -> usize {
        self.starts_ns.len()
    }

    /// Returns whether there are no spans.
    pub fn is_empty(&self) -> bool {
        self.starts_ns.is_empty()
    }

    /// Returns the allocated memory, in bytes.
    pub fn heap_bytes(&self) -> usize {
        fn capacity_bytes<T>(items: &Vec<T>) -> usize {
            items.capacity() * size_of::<T>()
        }
        let numbers = [
            &self.starts_ns,
            &self.durations_ns,
            &self.span_ids,
            &self.parent_ids,
        ];
        let ends = [&self.traces.ends, &self.events.ends, &self.links.ends];
        let mut bytes = capacity_bytes(&self.traces.ids);
        bytes += numbers.into_iter().map(capacity_bytes).sum::<usize>();
        bytes += ends.into_iter().map(capacity_bytes).sum::<usize>();
        for columns in [&self.columns, &self.events.columns, &self.links.columns] {
            bytes += columns.allocation_size();
            for (key, column) in columns {
                bytes += key.heap_bytes();
                bytes += capacity_bytes(&column.indexes) + capacity_bytes(&column.values);
                bytes += column.values.iter().map(value_bytes).sum::<usize>();
            }
        }
        let shared = self
            .columns
            .values()
            .find_map(|column| column.resources.as_deref());
        bytes + shared.map_or(0, arc_bytes)
    }
}

impl TraceRows {
    /// Returns the rows of each trace.
    pub fn ranges(&self) -> impl Iterator<Item = Range<usize>> {
        let mut start = 0;
        self.ends.iter().map(move |end| {
            let rows = start..*end as usize;
            start = rows.end;
            rows
        })
    }

    /// Returns the id of a trace.
    pub(crate) fn id(&self, trace: usize) -> [u8; 16] {
        self.ids.get(trace).copied().unwrap_or_default()
    }
}

impl Column {
    /// Makes a column with an index for each span. Index 1 is the first of the `values`.
    pub fn new(values: impl IntoIterator<Item = Value>, indexes: Vec<u32>) -> Self {
        Self {
            values: std::iter::once(Value::Nil).chain(values).collect(),
            indexes,
            resources: None,
        }
    }

    /// Returns the index of a span's value in the dictionary.
    pub fn index(&self, row: usize) -> usize {
        let row = match &self.resources {
            Some(resources) => resources.get(row).map_or(usize::MAX, |row| *row as usize),
            None => row,
        };
        self.indexes.get(row).map_or(0, |index| *index as usize)
    }

    /// Returns a span's value.
    pub fn value(&self, row: usize) -> &Value {
        self.values.get(self.index(row)).unwrap_or(&Value::Nil)
    }
}

impl ChildRows {
    /// Returns the rows of a span's events or links.
    pub fn rows(&self, span: usize) -> Range<usize> {
        let Some(end) = self.ends.get(span) else {
            return 0..0;
        };
        let start = span.checked_sub(1).and_then(|before| self.ends.get(before));
        start.map_or(0, |start| *start as usize)..*end as usize
    }
}
