//! The stages that select spans: filters, structural operators, groups and scalar filters.

use hashbrown::HashMap;
use query_syntax::Value;
use query_syntax::ast::{
    Aggregate, Attribute, BinaryOperator, Field, Pipeline, RelationSelection, SpansetExpr,
    SpansetOperator, Stage,
};
use scheduler::Stopped;

use crate::columns::Projection;
use crate::columns::batch::Batch;
use crate::columns::projection::project_program;
use crate::eval::bitmap::Bitmap;
use crate::eval::filter::Filter;
use crate::eval::group_key::GroupKey;
use crate::eval::matched_children::MatchedChildren;
use crate::eval::operators::holds;
use crate::eval::program::Program;
use crate::limits::EvaluationError;
use crate::memory;

mod combiner;

use combiner::combine;

/// A compiled pipeline.
#[derive(Clone, Debug)]
pub(crate) struct Selector {
    spansets: Spansets,
    stages: Vec<CompiledStage>,
    /// The fields of `select()`.
    pub(crate) selected: Vec<Attribute>,
    /// The stages `by()` since the last `coalesce()`, as text.
    pub(crate) group_names: Vec<String>,
}

/// The selected spans.
pub(crate) struct Selection {
    pub(crate) rows: Bitmap,
    /// The group of each span within its trace, after `by()`.
    pub(crate) groups: Option<Groups>,
    pub(crate) matched: MatchedChildren,
}

/// Groups of spans. Each belongs to one trace.
pub(crate) struct Groups {
    pub(crate) of_rows: Vec<u32>,
    /// The values of `by()`, without the stages that `coalesce()` ended.
    pub(crate) values: Vec<Vec<Value>>,
}

#[derive(Clone, Debug)]
enum Spansets {
    Filter(Program),
    Pipeline(Box<Selector>),
    Combined {
        operator: SpansetOperator,
        left: Box<Spansets>,
        right: Box<Spansets>,
    },
}

#[derive(Clone, Debug)]
enum CompiledStage {
    Spansets(Spansets),
    GroupBy(Program),
    Coalesce,
    ScalarFilter {
        aggregate: Aggregate,
        operand: Option<Program>,
        operator: BinaryOperator,
        value: f64,
    },
}

#[derive(Clone, Copy, Debug)]
struct Scalar {
    spans: u64,
    values: u64,
    sum: f64,
    min: f64,
    max: f64,
}

impl Selector {
    pub(crate) fn compile(pipeline: &Pipeline) -> Result<Self, EvaluationError> {
        let mut selected = Vec::new();
        let spansets = Spansets::compile(&pipeline.spansets, &mut selected)?;
        let mut group_names = Vec::new();
        let mut stages = Vec::new();
        for stage in &pipeline.stages {
            stages.push(match stage {
                Stage::Spansets(spansets) => {
                    CompiledStage::Spansets(Spansets::compile(spansets, &mut selected)?)
                }
                Stage::GroupBy(expression) => {
                    group_names.push(format!("by({expression})"));
                    CompiledStage::GroupBy(Program::compile(expression)?)
                }
                Stage::Coalesce => {
                    group_names.clear();
                    CompiledStage::Coalesce
                }
                Stage::Select(attributes) => {
                    selected.extend(attributes.iter().cloned());
                    continue;
                }
                Stage::ScalarFilter {
                    aggregate,
                    operator,
                    value,
                } => {
                    let operand = match aggregate {
                        Aggregate::Count => None,
                        Aggregate::Avg(operand)
                        | Aggregate::Min(operand)
                        | Aggregate::Max(operand)
                        | Aggregate::Sum(operand) => Some(Program::compile(operand)?),
                    };
                    CompiledStage::ScalarFilter {
                        aggregate: aggregate.clone(),
                        operand,
                        operator: *operator,
                        value: value.as_number().unwrap_or(f64::NAN),
                    }
                }
            });
        }
        Ok(Self {
            spansets,
            stages,
            selected,
            group_names,
        })
    }

    /// Adds what the pipeline reads.
    pub(crate) fn project(&self, projection: &mut Projection) {
        self.visit_programs(&mut |program| project_program(program, projection));
        let is_filter = |spansets: &Spansets| matches!(spansets, Spansets::Filter(_));
        let has_simple_stages = self
            .stages
            .iter()
            .all(|stage| matches!(stage, CompiledStage::Spansets(spansets) if is_filter(spansets)));
        if !is_filter(&self.spansets) || !has_simple_stages {
            projection.needs_whole_traces = true;
        }
        if self.has_relations() {
            projection.has_span_ids = true;
        }
    }

    /// Returns the fields of all filters, for the labels of exemplars and the attributes of found spans.
    pub(crate) fn fields(&self) -> Vec<Field> {
        let mut fields: Vec<Field> = Vec::new();
        self.visit_programs(&mut |program| {
            fields.extend(program.fields.iter().cloned());
        });
        fields
    }

    /// Selects spans. Those outside the time range can be removed early if no other span depends on them.
    /// The selection of a stopped job is incomplete.
    pub(crate) fn select(&self, batch: &Batch<'_>, in_range: &Bitmap) -> Selection {
        let is_local = matches!(self.spansets, Spansets::Filter(_)) && self.stages.is_empty();
        let all = if is_local {
            in_range.clone()
        } else {
            Bitmap::new(batch.spans.len(), true)
        };
        let mut selection = self.select_among(batch, all, None, MatchedChildren::default());
        selection.rows.intersect(in_range);
        selection
    }

    /// Selects among spans, separately for each group of the pipeline around this one.
    fn select_among(
        &self,
        batch: &Batch<'_>,
        rows: Bitmap,
        outer: Option<&Groups>,
        mut matched: MatchedChildren,
    ) -> Selection {
        let mut selection = Selection {
            rows: self.spansets.evaluate(batch, rows, outer, &mut matched),
            groups: None,
            matched,
        };
        for stage in &self.stages {
            if selection.rows.is_empty() || selection.apply(batch, stage, outer).is_err() {
                break;
            }
        }
        selection
    }

    fn visit_programs(&self, visit: &mut impl FnMut(&Program)) {
        self.spansets.visit_programs(visit);
        for stage in &self.stages {
            match stage {
                CompiledStage::Spansets(spansets) => spansets.visit_programs(visit),
                CompiledStage::GroupBy(program) => visit(program),
                CompiledStage::ScalarFilter { operand, .. } => operand.iter().for_each(&mut *visit),
                CompiledStage::Coalesce => {}
            }
        }
    }

    fn has_relations(&self) -> bool {
        let stages = self.stages.iter().filter_map(|stage| match stage {
            CompiledStage::Spansets(spansets) => Some(spansets),
            _ => None,
        });
        stages.chain([&self.spansets]).any(Spansets::has_relations)
    }
}

impl Selection {
    fn apply(
        &mut self,
        batch: &Batch<'_>,
        stage: &CompiledStage,
        outer: Option<&Groups>,
    ) -> Result<(), Stopped> {
        match stage {
            CompiledStage::Spansets(spansets) => {
                let rows = std::mem::replace(&mut self.rows, Bitmap::new(0, false));
                self.rows = spansets.evaluate(
                    batch,
                    rows,
                    self.groups.as_ref().or(outer),
                    &mut self.matched,
                );
            }
            CompiledStage::GroupBy(program) => self.group(batch, program, outer)?,
            CompiledStage::Coalesce => self.groups = None,
            CompiledStage::ScalarFilter {
                aggregate,
                operand,
                operator,
                value,
            } => {
                let filter = operand
                    .as_ref()
                    .map(|operand| Filter::of_spans(batch, operand, &self.matched));
                let (of_rows, count) = match self.groups.as_ref().or(outer) {
                    Some(groups) => (groups.of_rows.as_slice(), groups.values.len()),
                    None => (batch.trace_of_rows(), batch.spans.traces.ids.len()),
                };
                memory::reserve_items::<Scalar>(count)?;
                let mut scalars = vec![Scalar::default(); count];
                let group =
                    |row: usize| of_rows.get(row).map_or(usize::MAX, |group| *group as usize);
                for (position, row) in self.rows.rows().enumerate() {
                    memory::checkpoint_at(position)?;
                    if let Some(scalar) = scalars.get_mut(group(row)) {
                        scalar.add(
                            filter
                                .as_ref()
                                .and_then(|filter| filter.value(row).as_number()),
                        );
                    }
                }
                let keeps = |scalar: &Scalar| {
                    let result = scalar.value(aggregate);
                    result.is_some_and(|result| holds(*operator, result.partial_cmp(value)))
                };
                let is_kept: Vec<bool> = scalars.iter().map(keeps).collect();
                self.rows
                    .retain(|row| is_kept.get(group(row)).copied().unwrap_or(false));
            }
        }
        scheduler::checkpoint()
    }

    fn group(
        &mut self,
        batch: &Batch<'_>,
        program: &Program,
        outer: Option<&Groups>,
    ) -> Result<(), Stopped> {
        let filter = Filter::of_spans(batch, program, &self.matched);
        let previous = self.groups.as_ref().or(outer);
        let of_rows = previous.map_or(batch.trace_of_rows(), |groups| &groups.of_rows);
        let mut known = HashMap::new();
        let mut groups = Groups {
            of_rows: vec![0; batch.spans.len()],
            values: Vec::new(),
        };
        for (position, row) in self.rows.rows().enumerate() {
            memory::checkpoint_at(position)?;
            memory::grow_map(&mut known)?;
            memory::grow(&mut groups.values, 1)?;
            let parent = of_rows.get(row).copied().unwrap_or(0);
            // The parent in the key keeps equal values of different traces, or of earlier groups, apart.
            let key = (parent, GroupKey::new(vec![filter.value(row)]));
            let group = *known.entry(key).or_insert_with_key(|(parent, key)| {
                let earlier = previous.and_then(|it| it.values.get(*parent as usize));
                let values = earlier.into_iter().flatten().chain(key.values());
                groups.values.push(values.cloned().collect());
                groups.values.len() as u32 - 1
            });
            if let Some(slot) = groups.of_rows.get_mut(row) {
                *slot = group;
            }
        }
        self.groups = Some(groups);
        Ok(())
    }
}

impl Spansets {
    /// Compiles spansets, and adds the fields of each `select()` in them to `selected`.
    fn compile(
        expression: &SpansetExpr,
        selected: &mut Vec<Attribute>,
    ) -> Result<Self, EvaluationError> {
        Ok(match expression {
            SpansetExpr::Filter(expression) => Spansets::Filter(Program::compile(expression)?),
            SpansetExpr::Pipeline(pipeline) => {
                let mut selector = Selector::compile(pipeline)?;
                selected.append(&mut selector.selected);
                Spansets::Pipeline(Box::new(selector))
            }
            SpansetExpr::Combined {
                operator,
                left,
                right,
            } => Spansets::Combined {
                operator: *operator,
                left: Box::new(Spansets::compile(left, selected)?),
                right: Box::new(Spansets::compile(right, selected)?),
            },
        })
    }

    fn visit_programs(&self, visit: &mut impl FnMut(&Program)) {
        match self {
            Spansets::Filter(program) => visit(program),
            Spansets::Pipeline(selector) => selector.visit_programs(visit),
            Spansets::Combined { left, right, .. } => {
                left.visit_programs(visit);
                right.visit_programs(visit);
            }
        }
    }

    fn has_relations(&self) -> bool {
        match self {
            Spansets::Filter(_) => false,
            Spansets::Pipeline(selector) => selector.has_relations(),
            Spansets::Combined {
                operator,
                left,
                right,
            } => {
                matches!(operator, SpansetOperator::Structural { .. })
                    || left.has_relations()
                    || right.has_relations()
            }
        }
    }

    /// Selects among spans, separately for each group.
    fn evaluate(
        &self,
        batch: &Batch<'_>,
        mut rows: Bitmap,
        groups: Option<&Groups>,
        matched: &mut MatchedChildren,
    ) -> Bitmap {
        match self {
            Spansets::Filter(program) => {
                if !program.is_always_true() {
                    Filter::new(batch, program).retain_with_children(&mut rows, matched);
                }
                rows
            }
            Spansets::Pipeline(selector) => {
                let selection = selector.select_among(batch, rows, groups, std::mem::take(matched));
                *matched = selection.matched;
                selection.rows
            }
            Spansets::Combined {
                operator,
                left,
                right,
            } => {
                if scheduler::checkpoint().is_err() {
                    return rows;
                }
                // Each side sees the events and links that matched before the operator.
                let (mut of_left, mut of_right) = (matched.clone(), matched.clone());
                let left = left.evaluate(batch, rows.clone(), groups, &mut of_left);
                let right = right.evaluate(batch, rows, groups, &mut of_right);
                let returns_only_right = matches!(
                    operator,
                    SpansetOperator::Structural {
                        selection: RelationSelection::Related | RelationSelection::NotRelated,
                        ..
                    }
                );
                if !returns_only_right {
                    matched.narrow_to(&of_left, &left, batch.spans);
                }
                matched.narrow_to(&of_right, &right, batch.spans);
                // A union is the only operator whose result does not depend on the borders of traces and groups.
                if *operator == SpansetOperator::Or {
                    let mut rows = left;
                    rows.unite(&right);
                    return rows;
                }
                combine(batch, *operator, &left, &right, groups)
            }
        }
    }
}

impl Default for Scalar {
    fn default() -> Self {
        Self {
            spans: 0,
            values: 0,
            sum: 0.0,
            min: f64::INFINITY,
            max: f64::NEG_INFINITY,
        }
    }
}

impl Scalar {
    fn add(&mut self, value: Option<f64>) {
        self.spans += 1;
        if let Some(value) = value {
            self.values += 1;
            self.sum += value;
            self.min = self.min.min(value);
            self.max = self.max.max(value);
        }
    }

    fn value(&self, aggregate: &Aggregate) -> Option<f64> {
        let value = match aggregate {
            Aggregate::Count => return Some(self.spans as f64),
            Aggregate::Sum(_) => self.sum,
            Aggregate::Avg(_) => self.sum / self.values as f64,
            Aggregate::Min(_) => self.min,
            Aggregate::Max(_) => self.max,
        };
        (self.values > 0).then_some(value)
    }
}
