//! Access to the fields of loaded spans: each becomes a dictionary or a list of numbers.

use std::borrow::Cow;
use std::cell::OnceCell;
use std::ops::Range;
use std::sync::Arc;

use crate::columns::tree::{TREE_BYTES_PER_SPAN, TraceTree};
use crate::columns::{ColumnKey, SpanColumns};
use crate::eval::matched_children::MatchedChildren;
use crate::memory::checkpoint_at;

mod values;

use query_syntax::ast::{Field, Intrinsic, Scope};
use query_syntax::value::{Kind, Status, Value};
use values::merge;
pub(crate) use values::{Axis, Bound, Dictionary, Numbers, Position, duration_ns, format_trace_id};

/// Spans, with what was calculated about them so far.
pub(crate) struct Batch<'a> {
    pub(crate) spans: &'a SpanColumns,
    trace_of_rows: OnceCell<Vec<u32>>,
    nested_sets: OnceCell<NestedSets>,
}

#[derive(Default)]
struct NestedSets {
    left: Vec<i64>,
    right: Vec<i64>,
    parent: Vec<i64>,
    children: Vec<i64>,
}

impl<'a> Batch<'a> {
    pub(crate) fn new(spans: &'a SpanColumns) -> Self {
        Self {
            spans,
            trace_of_rows: OnceCell::new(),
            nested_sets: OnceCell::new(),
        }
    }

    /// Returns the rows of each trace.
    pub(crate) fn traces(&self) -> impl Iterator<Item = Range<usize>> + use<'a> {
        self.spans.traces.ranges()
    }

    /// Returns the trace of each span.
    pub(crate) fn trace_of_rows(&self) -> &[u32] {
        self.trace_of_rows.get_or_init(|| {
            let mut traces = Vec::with_capacity(self.spans.len());
            for (trace, rows) in self.traces().enumerate() {
                traces.resize(rows.end, trace as u32);
            }
            traces
        })
    }

    pub(crate) fn is_root(&self, row: usize) -> bool {
        self.spans.parent_ids.get(row) == Some(&0)
    }

    /// Returns the root of a trace: of several the earliest one, and then the one with the smallest id.
    pub(crate) fn root(&self, rows: Range<usize>) -> Option<usize> {
        let roots = rows.filter(|row| self.is_root(*row));
        roots.min_by_key(|row| {
            (
                self.spans.starts_ns.get(*row),
                self.spans.span_ids.get(*row),
            )
        })
    }

    /// Returns the values of a field, for a filter. A stopped job gets none.
    pub(crate) fn bind<'b>(&'b self, field: &Field) -> Bound<'b> {
        if scheduler::reserve(self.bytes_to_bind(field)).is_err() {
            return Bound::Constant(Value::Nil);
        }
        match field {
            Field::AnyScope(key) => self.any_scope(key),
            Field::Scoped(scope, key) => self.attribute(*scope, key),
            Field::Intrinsic(intrinsic) => self.intrinsic(*intrinsic),
        }
    }

    /// Returns the values of a field with one value for each span: that of the first matched event or link.
    pub(crate) fn bind_to_spans<'b>(
        &'b self,
        field: &Field,
        matched: &MatchedChildren,
    ) -> Bound<'b> {
        let bound = match (self.bind(field), field) {
            (Bound::Dictionary(dictionary), Field::Intrinsic(Intrinsic::EventTimeSinceStart)) => {
                Bound::Dictionary(dictionary.with_default(Value::Duration(0)))
            }
            (Bound::Constant(_), Field::Intrinsic(Intrinsic::EventTimeSinceStart)) => {
                Bound::Constant(Value::Duration(0))
            }
            (bound, _) => bound,
        };
        self.of_matched_child(bound, matched)
    }

    /// Reduces the values of events or links to that of each span's first matched one.
    pub(crate) fn of_matched_child<'b>(
        &'b self,
        bound: Bound<'b>,
        matched: &MatchedChildren,
    ) -> Bound<'b> {
        match bound {
            Bound::Dictionary(dictionary) => {
                Bound::Dictionary(self.first_child(dictionary, matched))
            }
            Bound::First(fields) => {
                let fields = fields
                    .into_iter()
                    .map(|field| self.first_child(field, matched));
                Bound::Dictionary(merge(fields.collect(), self.spans.len()))
            }
            other => other,
        }
    }

    /// Returns the values of a column, or `default` for spans that it has no value for.
    pub(crate) fn column<'b>(&'b self, key: &ColumnKey, default: Value) -> Bound<'b> {
        let (columns, axis) = match key {
            ColumnKey::EventName
            | ColumnKey::EventTimeSinceStart
            | ColumnKey::Attribute(Scope::Event, _) => (&self.spans.events.columns, Axis::Event),
            ColumnKey::LinkTraceId
            | ColumnKey::LinkSpanId
            | ColumnKey::Attribute(Scope::Link, _) => (&self.spans.links.columns, Axis::Link),
            _ => (&self.spans.columns, Axis::Span),
        };
        match columns.get(key) {
            Some(column) => Bound::Dictionary(Dictionary::new(column, default, axis)),
            None => Bound::Constant(default),
        }
    }

    /// Estimates the memory for calculating a field, in bytes.
    fn bytes_to_bind(&self, field: &Field) -> usize {
        use Intrinsic::{ChildCount, NestedSetLeft, NestedSetParent, NestedSetRight};
        let (spans, traces) = (self.spans.len(), self.spans.traces.ids.len());
        let values = match field {
            // The text of an id takes twice as much as its value.
            Field::Intrinsic(Intrinsic::TraceId) => traces * 3 * size_of::<Value>(),
            Field::Intrinsic(Intrinsic::TraceDuration) => traces * size_of::<Value>(),
            Field::Intrinsic(ChildCount | NestedSetLeft | NestedSetParent | NestedSetRight)
                if self.nested_sets.get().is_none() =>
            {
                spans * (4 * size_of::<i64>() + TREE_BYTES_PER_SPAN)
            }
            _ => 0,
        };
        values + spans * size_of::<u64>()
    }

    fn attribute<'b>(&'b self, scope: Scope, key: &str) -> Bound<'b> {
        let is_service = scope == Scope::Resource && key == "service.name";
        if !is_service {
            return self.column(&ColumnKey::Attribute(scope, key.into()), Value::Nil);
        }
        // A service always has a name. It is empty if it is missing or not a string.
        let name = Value::String(Arc::from(""));
        match self.column(&ColumnKey::Attribute(scope, key.into()), name.clone()) {
            Bound::Dictionary(mut services) => {
                let is_text = |value: &Value| matches!(value, Value::String(_));
                if !services.values.iter().skip(1).all(is_text) {
                    for value in services
                        .values
                        .to_mut()
                        .iter_mut()
                        .filter(|it| !is_text(it))
                    {
                        *value = name.clone();
                    }
                }
                Bound::Dictionary(services)
            }
            other => other,
        }
    }

    fn any_scope<'b>(&'b self, key: &str) -> Bound<'b> {
        let mut fields = Vec::from(Scope::ALL.map(|scope| self.attribute(scope, key)));
        fields.retain(|field| !matches!(field, Bound::Constant(Value::Nil)));
        if fields.len() <= 1 {
            return fields.pop().unwrap_or(Bound::Constant(Value::Nil));
        }
        let fields: Vec<_> = fields.into_iter().map(Bound::into_dictionary).collect();
        match fields.iter().any(|field| field.axis != Axis::Span) {
            true => Bound::First(fields),
            false => Bound::Dictionary(merge(fields, self.spans.len())),
        }
    }

    fn intrinsic<'b>(&'b self, intrinsic: Intrinsic) -> Bound<'b> {
        let empty = || Value::String(Arc::from(""));
        let integers = |numbers: &[i64]| Bound::Numbers(Numbers::Integers(numbers.to_vec()));
        match intrinsic {
            Intrinsic::Name => self.column(&ColumnKey::Name, empty()),
            Intrinsic::Status => self.column(&ColumnKey::Status, Value::Status(Status::Unset)),
            Intrinsic::StatusMessage => self.column(&ColumnKey::StatusMessage, empty()),
            Intrinsic::Kind => self.column(&ColumnKey::Kind, Value::Kind(Kind::Unspecified)),
            Intrinsic::InstrumentationName => self.column(&ColumnKey::InstrumentationName, empty()),
            Intrinsic::InstrumentationVersion => {
                self.column(&ColumnKey::InstrumentationVersion, empty())
            }
            Intrinsic::EventName => self.column(&ColumnKey::EventName, empty()),
            Intrinsic::EventTimeSinceStart => {
                self.column(&ColumnKey::EventTimeSinceStart, Value::Nil)
            }
            Intrinsic::LinkTraceId => self.column(&ColumnKey::LinkTraceId, empty()),
            Intrinsic::LinkSpanId => self.column(&ColumnKey::LinkSpanId, empty()),
            Intrinsic::Duration => Bound::Numbers(Numbers::Durations(&self.spans.durations_ns)),
            Intrinsic::SpanId => Bound::Ids(&self.spans.span_ids),
            Intrinsic::ParentId => Bound::Ids(&self.spans.parent_ids),
            Intrinsic::RootName => self.of_root(&Field::Intrinsic(Intrinsic::Name)),
            Intrinsic::RootServiceName => {
                self.of_root(&Field::Scoped(Scope::Resource, "service.name".to_owned()))
            }
            Intrinsic::TraceId => self.of_traces(|trace, _| {
                Value::String(format_trace_id(self.spans.traces.id(trace)).into())
            }),
            Intrinsic::TraceDuration => self.of_traces(|_, rows| {
                Value::Duration(self.trace_times(rows).1.try_into().unwrap_or(i64::MAX))
            }),
            Intrinsic::NestedSetLeft => integers(&self.nested_sets().left),
            Intrinsic::NestedSetRight => integers(&self.nested_sets().right),
            Intrinsic::NestedSetParent => integers(&self.nested_sets().parent),
            Intrinsic::ChildCount => integers(&self.nested_sets().children),
        }
    }

    /// Returns the start of a trace and its duration until the end of the last span.
    pub(crate) fn trace_times(&self, rows: Range<usize>) -> (u64, u64) {
        let starts = self.spans.starts_ns.get(rows.clone()).unwrap_or_default();
        let durations = self.spans.durations_ns.get(rows).unwrap_or_default();
        let start = starts.iter().min().copied().unwrap_or(0);
        let ends = starts
            .iter()
            .zip(durations)
            .map(|(start, duration)| start.saturating_add(duration_ns(*duration)));
        (start, ends.max().unwrap_or(start).saturating_sub(start))
    }

    /// Returns the value of each trace's root.
    fn of_root<'b>(&'b self, field: &Field) -> Bound<'b> {
        let Bound::Dictionary(dictionary) = self.bind(field) else {
            return Bound::Constant(Value::String("".into()));
        };
        let roots = self.traces().map(|rows| {
            self.root(rows)
                .map_or(0, |row| dictionary.index(row) as u32)
        });
        Bound::Dictionary(Dictionary {
            indexes: roots.collect(),
            positions: Some(Cow::Borrowed(self.trace_of_rows())),
            ..dictionary
        })
    }

    /// Returns a value for each trace.
    fn of_traces(&self, value: impl Fn(usize, Range<usize>) -> Value) -> Bound<'_> {
        let mut values = vec![Value::Nil];
        let traces = self.traces().enumerate();
        values.extend(traces.map(|(trace, rows)| value(trace, rows)));
        let indexes = (1..values.len() as u32).collect();
        Bound::Dictionary(Dictionary {
            positions: Some(Cow::Borrowed(self.trace_of_rows())),
            ..Dictionary::of_spans(values, indexes)
        })
    }

    fn nested_sets(&self) -> &NestedSets {
        self.nested_sets.get_or_init(|| {
            let mut sets = NestedSets::default();
            let mut tree = TraceTree::default();
            for (trace, rows) in self.traces().enumerate() {
                if checkpoint_at(trace).is_err() {
                    break;
                }
                tree.build(self.spans, rows);
                sets.left.extend(tree.left());
                sets.right.extend(tree.right());
                sets.parent.extend(tree.parent_left());
                sets.children.extend(tree.child_counts());
            }
            sets
        })
    }

    /// Returns the value of the first matched event or link that has one.
    fn first_child<'b>(
        &'b self,
        dictionary: Dictionary<'b>,
        matched: &MatchedChildren,
    ) -> Dictionary<'b> {
        let (children, matched) = match dictionary.axis {
            Axis::Span => return dictionary,
            Axis::Event => (&self.spans.events, &matched.events),
            Axis::Link => (&self.spans.links, &matched.links),
        };
        let indexes = (0..self.spans.len()).map(|row| {
            let mut rows = children.rows(row).filter(|child| matched.contains(*child));
            rows.find_map(|child| Some(dictionary.index(child)).filter(|index| *index != 0))
                .unwrap_or(0) as u32
        });
        Dictionary {
            indexes: indexes.collect(),
            axis: Axis::Span,
            ..dictionary
        }
    }
}
