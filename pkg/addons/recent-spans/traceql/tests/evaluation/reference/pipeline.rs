//! Selects the spans of a trace with filters, spanset operators and pipeline stages.

use std::collections::BTreeMap;

use query_syntax::Value;
use query_syntax::ast::*;

use super::expressions::{calculate, compare_numbers, number};
use super::fields::first_value;
use super::trace::{Children, Trace};

/// A set of spans of a trace, by position, with the values of `by()`.
type Group = Vec<usize>;

pub(super) fn select(trace: &Trace<'_>, pipeline: &Pipeline, all: Group) -> Vec<usize> {
    let mut groups: Vec<Group> = vec![spansets(trace, &pipeline.spansets, all)];
    for stage in &pipeline.stages {
        groups.retain(|group| !group.is_empty());
        groups = match stage {
            Stage::Spansets(expression) => groups
                .into_iter()
                .map(|group| spansets(trace, expression, group))
                .collect(),
            Stage::GroupBy(expression) => {
                let mut split: BTreeMap<(usize, String), Group> = BTreeMap::new();
                for (number, group) in groups.iter().enumerate() {
                    for index in group {
                        let value = stage_value(trace, *index, expression);
                        split
                            .entry((number, format!("{value:?}")))
                            .or_default()
                            .push(*index);
                    }
                }
                split.into_values().collect()
            }
            Stage::Coalesce => vec![groups.concat()],
            Stage::Select(_) => groups,
            Stage::ScalarFilter {
                aggregate,
                operator,
                value,
            } => {
                let value = number(value).unwrap();
                let keeps = |group: &Group| {
                    let result = scalar(trace, group, aggregate);
                    result.is_some_and(|result| compare_numbers(*operator, result, value))
                };
                groups.into_iter().filter(keeps).collect()
            }
        };
    }
    groups.concat()
}

/// Returns the argument of a stage. Only fields are generated there.
fn stage_value(trace: &Trace<'_>, index: usize, expression: &Expr) -> Value {
    match expression {
        Expr::Attribute(Attribute { field, .. })
            if *field != Field::Intrinsic(Intrinsic::Duration) =>
        {
            first_value(trace, index, field)
        }
        _ => calculate(trace, index, None, None, expression),
    }
}

fn scalar(trace: &Trace<'_>, group: &Group, aggregate: &Aggregate) -> Option<f64> {
    let values = |expression: &Expr| {
        let value = |index: &usize| number(&stage_value(trace, *index, expression));
        Some(group.iter().filter_map(value).collect::<Vec<f64>>())
            .filter(|values| !values.is_empty())
    };
    match aggregate {
        Aggregate::Count => Some(group.len() as f64),
        Aggregate::Sum(expression) => values(expression).map(|values| values.iter().sum()),
        Aggregate::Avg(expression) => {
            values(expression).map(|values| values.iter().sum::<f64>() / values.len() as f64)
        }
        Aggregate::Min(expression) => {
            values(expression).map(|values| values.into_iter().fold(f64::MAX, f64::min))
        }
        Aggregate::Max(expression) => {
            values(expression).map(|values| values.into_iter().fold(f64::MIN, f64::max))
        }
    }
}

fn spansets(trace: &Trace<'_>, expression: &SpansetExpr, group: Group) -> Group {
    let (operator, left, right) = match expression {
        SpansetExpr::Filter(filter) => {
            return group
                .into_iter()
                .filter(|index| matches(trace, *index, filter))
                .collect();
        }
        SpansetExpr::Pipeline(pipeline) => return select(trace, pipeline, group),
        SpansetExpr::Combined {
            operator,
            left,
            right,
        } => (operator, left, right),
    };
    let before = trace.matched.borrow().clone();
    let left = spansets(trace, left, group.clone());
    if let SpansetOperator::Structural { selection, .. } = operator
        && *selection != RelationSelection::BothSides
    {
        trace.matched.replace(before);
    }
    let right = spansets(trace, right, group);
    let mut found = match operator {
        SpansetOperator::And if left.is_empty() || right.is_empty() => Vec::new(),
        SpansetOperator::And | SpansetOperator::Or => [left, right].concat(),
        SpansetOperator::Structural {
            relation,
            selection,
        } => {
            let has_left = |right: &usize| {
                left.iter()
                    .any(|left| trace.is_related(*left, *relation, *right))
            };
            let has_right = |left: &usize| {
                right
                    .iter()
                    .any(|right| trace.is_related(*left, *relation, *right))
            };
            let expected = *selection != RelationSelection::NotRelated;
            let mut found: Group = right
                .iter()
                .copied()
                .filter(|index| has_left(index) == expected)
                .collect();
            if *selection == RelationSelection::BothSides {
                found.extend(left.iter().copied().filter(has_right));
            }
            found
        }
    };
    found.sort_unstable();
    found.dedup();
    found
}

/// A filter is true if it is for one event (or none) and one link (or none).
fn matches(trace: &Trace<'_>, index: usize, filter: &Expr) -> bool {
    let span = trace.spans[index];
    let choices = |count: usize| {
        if count == 0 {
            vec![None]
        } else {
            (0..count).map(Some).collect()
        }
    };
    let (mut events, mut links) = (Children::new(), Children::new());
    for event in choices(span.events.len()) {
        for link in choices(span.links.len()) {
            if calculate(trace, index, event, link, filter) == Value::Bool(true) {
                events.insert(event);
                links.insert(link);
            }
        }
    }
    let is_match = !events.is_empty();
    for (scope, found) in [(Scope::Event, events), (Scope::Link, links)] {
        let mut matched = trace.matched.borrow_mut();
        let known = matched.entry((index, scope)).or_default();
        *known = if known.is_disjoint(&found) {
            &*known | &found
        } else {
            &*known & &found
        };
    }
    is_match
}
