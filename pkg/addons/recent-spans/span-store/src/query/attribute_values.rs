//! The values of an attribute, for autocompletion in query editors.

use std::collections::BTreeMap;

use hashbrown::{HashMap, HashSet};
use query_syntax::Value;
use query_syntax::ast::{
    Attribute, BinaryOperator, Body, Expr, Field, Function, Intrinsic, MetricsExpr, MetricsQuery,
    Pipeline, Query, Scope, SpansetExpr,
};
use scheduler::Stopped;
use traceql::columns::{Column, ColumnKey, Projection, SpanColumns};
use traceql::{EvaluationError, Options, Plan, TimeRange, memory};

use super::{Evaluation, Progress, QueryError, QueryOutcome, QueryRunner, QueryScope};
use crate::block_reader::{to_kind, to_status};

/// Collects the distinct values of columns, without looking at each span.
struct DistinctValues {
    projection: Projection,
    limit: usize,
}

/// Distinct values. Their text with the type is the key, because floats cannot be one.
type ValuesByText = HashMap<String, Value>;

impl QueryRunner {
    /// Returns at most `limit` distinct values of a field, in ascending order. With a filter, only spans that
    /// match it and start in the time range count, and the most frequent values are returned, beginning with
    /// the most frequent one. Without one, all blocks and chunks of the log that overlap the range count. This
    /// blocks the thread.
    ///
    /// # Errors
    ///
    /// [`QueryError`].
    pub fn attribute_values(
        &self,
        field: &Field,
        filter: Option<&Expr>,
        limit: usize,
        scope: &QueryScope,
    ) -> Result<QueryOutcome<Vec<Value>>, QueryError> {
        let columns = column_keys(field);
        if filter.is_some() || columns.is_empty() {
            return self.values_by_frequency(field, filter, limit, scope);
        }
        let evaluation = DistinctValues {
            projection: Projection {
                columns: columns.into_iter().collect(),
                ..Projection::default()
            },
            limit,
        };
        let outcome = self.run(&evaluation, scope)?;
        let sorted = BTreeMap::from_iter(outcome.part);
        Ok(QueryOutcome {
            part: sorted.into_values().take(limit).collect(),
            unreadable: outcome.unreadable,
        })
    }

    /// Counts the spans of each value with a metrics query.
    fn values_by_frequency(
        &self,
        field: &Field,
        filter: Option<&Expr>,
        limit: usize,
        scope: &QueryScope,
    ) -> Result<QueryOutcome<Vec<Value>>, QueryError> {
        let attribute = Attribute {
            text: "value".to_owned(),
            field: field.clone(),
        };
        let mut expression = filter.cloned().unwrap_or(Expr::Literal(Value::Bool(true)));
        // Without this condition, spans that lack a well-known attribute would add the value "nil".
        if !matches!(field, Field::Intrinsic(_)) {
            let is_present = Expr::Binary {
                operator: BinaryOperator::NotEqual,
                left: Box::new(Expr::Attribute(attribute.clone())),
                right: Box::new(Expr::Literal(Value::Nil)),
            };
            expression = Expr::Binary {
                operator: BinaryOperator::And,
                left: Box::new(expression),
                right: Box::new(is_present),
            };
        }
        let query = Query {
            body: Body::Metrics(MetricsExpr::Query(MetricsQuery {
                spans: Pipeline {
                    spansets: SpansetExpr::Filter(expression),
                    stages: Vec::new(),
                },
                function: Function::CountOverTime,
                by: vec![attribute],
            })),
            hints: Vec::new(),
        };

        let Ok(range) = TimeRange::instant(scope.from_ns.saturating_sub(1), scope.until_ns) else {
            return Ok(Progress::default().finish(Vec::new()));
        };
        let options = Options {
            keeps_lists: true,
            ..Options::default()
        };
        let plan = Plan::new(&query, range, options)?;
        let outcome = self.run(&plan, scope)?;
        let mut counted = Vec::new();
        for series in outcome.part.finish(&plan)?.series {
            let label = series.labels.into_iter().find(|it| &*it.key == "value");
            if let (Some(sample), Some(label)) = (series.samples.first(), label) {
                counted.push((sample.value, label.value));
            }
        }
        counted.sort_by(|(left, _), (right, _)| right.total_cmp(left));
        let values = counted.into_iter().flat_map(|(_, value)| match value {
            Value::Array(elements) => elements.to_vec(),
            value => vec![value],
        });
        let mut known = HashSet::new();
        let values = values.filter(|value| known.insert(value.fingerprint()));
        // Labels have statuses and kinds as strings, so their types must be restored.
        let to_value = |value: Value| match (field, &value) {
            (Field::Intrinsic(Intrinsic::Status), Value::String(word)) => to_status(word),
            (Field::Intrinsic(Intrinsic::Kind), Value::String(word)) => to_kind(word),
            _ => Some(value),
        };
        Ok(QueryOutcome {
            part: values.filter_map(to_value).take(limit).collect(),
            unreadable: outcome.unreadable,
        })
    }
}

/// Returns the columns of a field. Empty for fields that are calculated.
fn column_keys(field: &Field) -> Vec<ColumnKey> {
    match field {
        Field::AnyScope(key) => Scope::ALL
            .map(|scope| ColumnKey::Attribute(scope, key.as_str().into()))
            .to_vec(),
        Field::Scoped(scope, key) => vec![ColumnKey::Attribute(*scope, key.as_str().into())],
        Field::Intrinsic(intrinsic) => match intrinsic {
            Intrinsic::Name => vec![ColumnKey::Name],
            Intrinsic::Status => vec![ColumnKey::Status],
            Intrinsic::StatusMessage => vec![ColumnKey::StatusMessage],
            Intrinsic::Kind => vec![ColumnKey::Kind],
            Intrinsic::EventName => vec![ColumnKey::EventName],
            Intrinsic::InstrumentationName => vec![ColumnKey::InstrumentationName],
            Intrinsic::InstrumentationVersion => vec![ColumnKey::InstrumentationVersion],
            _ => Vec::new(),
        },
    }
}

impl Evaluation for DistinctValues {
    type Part = ValuesByText;

    fn projection(&self) -> &Projection {
        &self.projection
    }

    fn start(&self) -> ValuesByText {
        HashMap::new()
    }

    fn add(&self, part: &mut ValuesByText, spans: &SpanColumns) -> Result<(), EvaluationError> {
        let maps = [&spans.columns, &spans.events.columns, &spans.links.columns];
        for key in &self.projection.columns {
            for column in maps.iter().filter_map(|columns| columns.get(key)) {
                add_values(column, self.limit, part)?;
            }
        }
        Ok(())
    }

    fn merge(&self, part: &mut ValuesByText, other: ValuesByText) -> Result<(), EvaluationError> {
        part.extend(other);
        Ok(())
    }
}

fn add_values(column: &Column, limit: usize, part: &mut ValuesByText) -> Result<(), Stopped> {
    // A dictionary may have entries that no span uses, as for the kind.
    let is_small = column.values.len() <= 16;
    let used: HashSet<u32> = match is_small {
        true => column.indexes.iter().copied().collect(),
        false => HashSet::new(),
    };
    for (index, value) in (0..).zip(&column.values) {
        if is_small && !used.contains(&index) {
            continue;
        }
        let items = match value {
            Value::Nil => continue,
            Value::Array(items) => items,
            value => std::slice::from_ref(value),
        };
        for item in items {
            if part.len() >= limit {
                return Ok(());
            }
            scheduler::reserve(2 * memory::value_bytes(item))?;
            part.insert(format!("{item:?}"), item.clone());
        }
    }
    Ok(())
}
