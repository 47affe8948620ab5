//! Searches: the newest traces with matching spans.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use hashbrown::HashMap;
use query_syntax::ast::{Body, Field, Intrinsic, MetricsExpr, Pipeline, Query, Scope};
use query_syntax::value::{Status, Value};
use scheduler::Stopped;

use crate::columns::batch::{Batch, Bound, Position, duration_ns};
use crate::columns::needed_values::NeededValues;
use crate::columns::projection::project_field;
use crate::columns::{Projection, SpanColumns};
use crate::eval::bitmap::Bitmap;
use crate::eval::pipeline::{Selection, Selector};
use crate::limits::EvaluationError;
use crate::memory;
use crate::metrics::exemplars::{LabelSource, label_fields};
use crate::metrics::time_range::TimeRange;
use crate::results::second_stage::compare_labels;
use crate::results::{FoundSpan, FoundTrace, Label, SearchResult, ServiceStats, SpanSet};

/// A search that is ready to be evaluated. Threads share it.
#[derive(Clone, Debug)]
pub struct SearchPlan {
    selector: Selector,
    range: TimeRange,
    limits: SearchLimits,
    /// The fields that become attributes of the found spans.
    fields: Vec<Field>,
    projection: Projection,
    needed_values: NeededValues,
}

/// How much a search returns.
#[derive(Clone, Copy, Debug)]
pub struct SearchLimits {
    /// The number of traces.
    pub traces: usize,
    /// The number of spans for each set of spans. 0 returns all.
    pub spans: usize,
}

/// The traces found in some of the spans.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct SearchPart {
    pub(crate) traces: Vec<FoundTrace>,
    /// The number of traces to keep.
    pub(crate) limit: usize,
    /// For merged traces, the start of the part that had the root, in nanoseconds since 1970. Nodes do not send the
    /// start of a root, but it is usually their first span.
    pub(crate) root_starts_ns: HashMap<[u8; 16], u64>,
}

/// Describes the found traces of one batch.
struct Finder<'a> {
    plan: &'a SearchPlan,
    batch: &'a Batch<'a>,
    selection: &'a Selection,
    labels: LabelSource<'a>,
    service: Bound<'a>,
    name: Bound<'a>,
    status: Bound<'a>,
}

impl SearchPlan {
    /// Prepares a search. A metrics query finds the spans that it would count.
    pub fn new(
        query: &Query,
        range: TimeRange,
        limits: SearchLimits,
    ) -> Result<Self, EvaluationError> {
        let selector = match &query.body {
            Body::Spans(pipeline) => Selector::compile(pipeline)?,
            Body::Metrics(expression) => {
                Selector::compile(spans_of(expression).ok_or(EvaluationError::NoSpans)?)?
            }
        };
        let mut projection = Projection::default();
        selector.project(&mut projection);
        let fields = label_fields(selector.fields(), &selector.selected);
        let always = [
            Intrinsic::RootName,
            Intrinsic::RootServiceName,
            Intrinsic::TraceDuration,
            Intrinsic::Status,
        ];
        let always = always.map(Field::Intrinsic);
        fields
            .iter()
            .chain(&always)
            .for_each(|field| project_field(field, &mut projection));
        Ok(Self {
            selector,
            range,
            limits,
            fields,
            projection,
            needed_values: NeededValues::of(query),
        })
    }

    /// Returns the fields that the search reads.
    pub fn projection(&self) -> &Projection {
        &self.projection
    }

    /// Returns the values that spans must have to match.
    pub fn needed_values(&self) -> &NeededValues {
        &self.needed_values
    }

    /// Returns an empty part.
    pub fn start(&self) -> SearchPart {
        SearchPart {
            limit: self.limits.traces,
            ..SearchPart::default()
        }
    }
}

impl SearchPart {
    /// Searches spans.
    pub fn add(&mut self, plan: &SearchPlan, spans: &SpanColumns) -> Result<(), EvaluationError> {
        scheduler::checkpoint()?;
        let batch = Batch::new(spans);
        let in_range = Bitmap::from_values(&spans.starts_ns, |start| plan.range.contains(start));
        let selection = plan.selector.select(&batch, &in_range);
        scheduler::checkpoint()?;
        if selection.rows.is_empty() {
            return Ok(());
        }
        let mut finder = Finder {
            plan,
            batch: &batch,
            selection: &selection,
            labels: LabelSource::new(&batch, &selection.matched, &plan.fields, true),
            service: batch.bind(&Field::Scoped(Scope::Resource, "service.name".to_owned())),
            name: batch.bind(&Field::Intrinsic(Intrinsic::Name)),
            status: batch.bind(&Field::Intrinsic(Intrinsic::Status)),
        };
        let useful_from_ns = self.useful_from_ns();
        let mut found = Vec::new();
        for (trace, rows) in batch.traces().enumerate() {
            if selection.rows.has_any_in(rows.clone())
                && let (start_ns, _) = batch.trace_times(rows.clone())
                && start_ns >= useful_from_ns
            {
                memory::grow(&mut found, 1)?;
                found.push((start_ns, trace, rows));
            }
        }
        found.sort_unstable_by_key(|(start_ns, trace, _)| (Reverse(*start_ns), *trace));
        for (_, trace, rows) in found.into_iter().take(plan.limits.traces) {
            memory::push(&mut self.traces, finder.describe(trace, rows)?)?;
        }
        // This also sorts: `useful_from_ns` expects the oldest trace at the end.
        self.truncate();
        Ok(())
    }

    /// Returns the time before which the start of other traces does not matter, because there are enough newer
    /// ones. In nanoseconds since 1970.
    pub fn useful_from_ns(&self) -> u64 {
        let is_full = self.traces.len() >= self.limit;
        let oldest = self.traces.last().filter(|_| is_full);
        oldest.map_or(0, |trace| trace.start_ns)
    }

    /// Adds the traces found in other spans. It keeps all, because a later part can show that a trace is older.
    pub fn merge(&mut self, other: SearchPart) -> Result<(), EvaluationError> {
        let ids = self.traces.iter().map(|trace| trace.trace_id);
        let positions: HashMap<[u8; 16], usize> = ids.zip(0..).collect();
        for trace in other.traces {
            let position = positions.get(&trace.trace_id);
            if let Some(known) = position.and_then(|position| self.traces.get_mut(*position)) {
                let root_start_ns = self
                    .root_starts_ns
                    .entry(known.trace_id)
                    .or_insert(known.start_ns);
                known.merge(trace, root_start_ns)?;
            } else {
                memory::push(&mut self.traces, trace)?;
            }
        }
        Ok(())
    }

    /// Returns the found traces.
    pub fn finish(mut self, plan: &SearchPlan) -> SearchResult {
        self.truncate();
        // Each part keeps this limit, but a merged trace has the spans of several parts.
        if plan.limits.spans > 0 {
            for set in self
                .traces
                .iter_mut()
                .flat_map(|trace| &mut trace.span_sets)
            {
                set.spans.truncate(plan.limits.spans);
            }
        }
        SearchResult {
            traces: self.traces,
        }
    }

    /// Keeps the newest traces.
    pub fn truncate(&mut self) {
        self.traces
            .sort_by_key(|trace| (Reverse(trace.start_ns), trace.trace_id));
        self.traces.truncate(self.limit);
    }
}

impl FoundTrace {
    /// Returns a sort key that is smallest for the part whose root counts.
    fn root_rank(&self, root_start_ns: u64) -> (bool, u64, &str, &str) {
        let has_no_root = self.root_name.is_empty() && self.root_service.is_empty();
        (
            has_no_root,
            root_start_ns,
            &self.root_service,
            &self.root_name,
        )
    }

    /// Adds what another node knows about the same trace. The order of the nodes does not matter.
    fn merge(&mut self, other: FoundTrace, root_start_ns: &mut u64) -> Result<(), Stopped> {
        let sets = self.span_sets.iter().chain(&other.span_sets);
        let bytes = sets.map(|set| size_of_val(set) + size_of_val(set.spans.as_slice()));
        // Growing and sorting each need a copy.
        scheduler::reserve(2 * bytes.sum::<usize>())?;
        if other.root_rank(other.start_ns) < self.root_rank(*root_start_ns) {
            *root_start_ns = other.start_ns;
            self.root_name = other.root_name;
            self.root_service = other.root_service;
        }
        let end = (self.start_ns + self.duration_ns).max(other.start_ns + other.duration_ns);
        self.start_ns = self.start_ns.min(other.start_ns);
        self.duration_ns = end - self.start_ns;

        self.span_sets.extend(other.span_sets);
        self.span_sets
            .sort_by(|left, right| compare_labels(&left.attributes, &right.attributes));
        self.span_sets.dedup_by(|set, kept| {
            let is_same = set.attributes == kept.attributes;
            if is_same {
                kept.take_spans(set);
            }
            is_same
        });

        self.services.extend(other.services);
        self.services
            .sort_by(|left, right| left.name.cmp(&right.name));
        self.services.dedup_by(|service, kept| {
            let is_same = service.name == kept.name;
            if is_same {
                kept.spans += service.spans;
                kept.errors += service.errors;
            }
            is_same
        });
        Ok(())
    }
}

impl SpanSet {
    /// Takes the spans of another node. A span that both list counts once.
    fn take_spans(&mut self, other: &mut SpanSet) {
        let identity = |span: &FoundSpan| (span.start_ns, span.span_id, span.duration_ns);
        self.spans.append(&mut other.spans);
        let listed = self.spans.len();
        self.spans.sort_by_key(identity);
        self.spans.dedup_by_key(|span| identity(span));
        self.matched = (self.matched + other.matched).saturating_sub(listed - self.spans.len());
    }
}

impl Finder<'_> {
    fn describe(&mut self, trace: usize, rows: Range<usize>) -> Result<FoundTrace, Stopped> {
        let (start_ns, duration_ns) = self.batch.trace_times(rows.clone());
        let root = self.batch.root(rows.clone());
        let text =
            |field: &Bound<'_>| root.map_or_else(|| Arc::from(""), |row| text_of(field, row));
        let mut services: BTreeMap<Arc<str>, (u64, u64)> = BTreeMap::new();
        for row in rows.clone() {
            memory::checkpoint_at(row)?;
            let (spans, errors) = services.entry(text_of(&self.service, row)).or_default();
            *spans += 1;
            *errors += u64::from(
                self.status.value(Position::of_span(row)) == Value::Status(Status::Error),
            );
        }
        let services = services
            .into_iter()
            .map(|(name, (spans, errors))| ServiceStats {
                name,
                spans,
                errors,
            });
        Ok(FoundTrace {
            trace_id: self.batch.spans.traces.id(trace),
            root_service: text(&self.service),
            root_name: text(&self.name),
            start_ns,
            duration_ns,
            span_sets: self.span_sets(rows)?,
            services: services.collect(),
        })
    }

    fn span_sets(&mut self, rows: Range<usize>) -> Result<Vec<SpanSet>, Stopped> {
        let groups = self.selection.groups.as_ref();
        let mut members: Vec<(u32, Vec<usize>)> = Vec::new();
        let mut positions: HashMap<u32, usize> = HashMap::new();
        for row in self.selection.rows.rows_in(rows) {
            let group = groups
                .and_then(|groups| groups.of_rows.get(row))
                .copied()
                .unwrap_or(0);
            let position = *positions.entry(group).or_insert(members.len());
            match members.get_mut(position) {
                Some((_, rows)) => rows.push(row),
                None => memory::push(&mut members, (group, vec![row]))?,
            }
        }
        let mut sets = Vec::new();
        for (group, mut rows) in members {
            let matched = rows.len();
            rows.sort_by_key(|row| self.batch.spans.starts_ns.get(*row).copied());
            if self.plan.limits.spans > 0 {
                rows.truncate(self.plan.limits.spans);
            }
            let values = groups.and_then(|groups| groups.values.get(group as usize));
            let values = values.map(Vec::as_slice).unwrap_or_default();
            let attributes = self.plan.selector.group_names.iter().zip(values);
            let attributes = attributes
                .map(|(name, value)| Label::new(name.as_str(), value.to_label()))
                .collect();
            let spans = memory::collect(rows.into_iter().map(|row| self.span(row)))?;
            memory::push(
                &mut sets,
                SpanSet {
                    spans,
                    matched,
                    attributes,
                },
            )?;
        }
        Ok(sets)
    }

    fn span(&mut self, row: usize) -> FoundSpan {
        let spans = self.batch.spans;
        let mut found = FoundSpan {
            span_id: spans.span_ids.get(row).copied().unwrap_or(0),
            name: None,
            start_ns: spans.starts_ns.get(row).copied().unwrap_or(0),
            duration_ns: spans
                .durations_ns
                .get(row)
                .map_or(0, |duration| duration_ns(*duration)),
            attributes: Vec::new(),
        };
        for label in self.labels.values(row) {
            match (&*label.key, &label.value) {
                ("name", Value::String(name)) => found.name = Some(name.clone()),
                // The found span has a field of its own for the duration.
                ("duration", _) => {}
                (key, _) => found
                    .attributes
                    .push(Label::new(without_scope(key), label.value)),
            }
        }
        found
    }
}

/// Returns the pipeline of the first query in an expression.
fn spans_of(expression: &MetricsExpr) -> Option<&Pipeline> {
    match expression {
        MetricsExpr::Query(query) => Some(&query.spans),
        MetricsExpr::Number(_) => None,
        MetricsExpr::Binary { left, right, .. } => spans_of(left).or_else(|| spans_of(right)),
        MetricsExpr::Top { series, .. } => spans_of(series),
    }
}

fn text_of(field: &Bound<'_>, row: usize) -> Arc<str> {
    match field.value(Position::of_span(row)) {
        Value::String(text) => text,
        _ => Arc::from(""),
    }
}

fn without_scope(name: &str) -> &str {
    let mut prefixes = Scope::ALL
        .into_iter()
        .map(|scope| name.strip_prefix(scope.name())?.strip_prefix('.'));
    prefixes.find_map(|rest| rest).unwrap_or(name)
}
