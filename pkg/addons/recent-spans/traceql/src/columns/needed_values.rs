//! Predicate pushdown: the values that spans must have to match a query. Spans that do not have them
//! need not be loaded.

use query_syntax::Value;
use query_syntax::ast::{
    BinaryOperator, Body, Expr, Field, Intrinsic, MetricsExpr, Query, RelationSelection, Scope,
    SpansetExpr, SpansetOperator,
};

use crate::columns::ColumnKey;

/// The values that a query looks for, as far as they are known: at least one span of a matching trace has all
/// values of one alternative.
#[derive(Clone, Debug, PartialEq)]
pub struct NeededValues {
    alternatives: Vec<Vec<NeededValue>>,
}

/// A value that a span must have.
#[derive(Clone, Debug, PartialEq)]
struct NeededValue {
    column: ColumnKey,
    /// `None` for any value.
    value: Option<Value>,
}

impl NeededValues {
    /// Returns the needs of a query that may find something in any span.
    pub fn anything() -> Self {
        Self {
            alternatives: vec![Vec::new()],
        }
    }

    /// Returns what a query looks for.
    pub fn of(query: &Query) -> Self {
        match &query.body {
            Body::Spans(pipeline) => Self::of_spansets(&pipeline.spansets),
            Body::Metrics(expression) => Self::of_metrics(expression),
        }
    }

    /// Returns what an expression of metrics queries looks for.
    pub(crate) fn of_metrics(expression: &MetricsExpr) -> Self {
        match expression {
            MetricsExpr::Query(query) => Self::of_spansets(&query.spans.spansets),
            MetricsExpr::Number(_) => Self {
                alternatives: Vec::new(),
            },
            MetricsExpr::Binary { left, right, .. } => {
                Self::of_metrics(left).or(Self::of_metrics(right))
            }
            MetricsExpr::Top { series, .. } => Self::of_metrics(series),
        }
    }

    pub(crate) fn of_spansets(spansets: &SpansetExpr) -> Self {
        match spansets {
            SpansetExpr::Filter(expression) => {
                let mut values = Vec::new();
                add_needed_values(expression, &mut values);
                Self {
                    alternatives: vec![values],
                }
            }
            SpansetExpr::Pipeline(pipeline) => Self::of_spansets(&pipeline.spansets),
            SpansetExpr::Combined {
                operator,
                left,
                right,
            } => {
                let (left, right) = (Self::of_spansets(left), Self::of_spansets(right));
                if *operator == SpansetOperator::Or {
                    return left.or(right);
                }
                // Both sides must be in the trace, but maybe not among the same spans.
                let needs_left = !matches!(
                    operator,
                    SpansetOperator::Structural {
                        selection: RelationSelection::NotRelated,
                        ..
                    }
                );
                match needs_left && right.is_anything() {
                    true => left,
                    false => right,
                }
            }
        }
    }

    fn or(mut self, other: Self) -> Self {
        self.alternatives.extend(other.alternatives);
        self
    }

    fn is_anything(&self) -> bool {
        self.alternatives.iter().any(Vec::is_empty)
    }

    /// Returns whether spans can match. `has` returns whether one of them has a value in a column; `None`
    /// stands for any value.
    ///
    /// # Errors
    ///
    /// The error of `has`.
    pub fn may_be_in<E>(
        &self,
        mut has: impl FnMut(&ColumnKey, Option<&Value>) -> Result<bool, E>,
    ) -> Result<bool, E> {
        if self.is_anything() {
            return Ok(true);
        }
        'alternatives: for values in &self.alternatives {
            for needed in values {
                if !has(&needed.column, needed.value.as_ref())? {
                    continue 'alternatives;
                }
            }
            return Ok(true);
        }
        Ok(false)
    }
}

/// Adds what a span must have so that the expression is true.
fn add_needed_values(expression: &Expr, values: &mut Vec<NeededValue>) {
    let Expr::Binary {
        operator,
        left,
        right,
    } = expression
    else {
        return;
    };
    if *operator == BinaryOperator::And {
        add_needed_values(left, values);
        add_needed_values(right, values);
        return;
    }
    let (attribute, literal) = match (&**left, &**right) {
        (Expr::Attribute(attribute), Expr::Literal(literal))
        | (Expr::Literal(literal), Expr::Attribute(attribute)) => (attribute, literal),
        _ => return,
    };
    let is_comparison = operator.is_comparison() || operator.is_match();
    if !is_comparison || (*operator == BinaryOperator::Equal && *literal == Value::Nil) {
        return;
    }
    // Other types may equal numbers that are stored differently.
    let has_exact_value =
        *operator == BinaryOperator::Equal && matches!(literal, Value::String(_) | Value::Bool(_));
    let value = has_exact_value.then(|| literal.clone());
    let column = match &attribute.field {
        // A missing name of a service is an empty string.
        Field::Scoped(Scope::Resource, key) if key == "service.name" => match &value {
            Some(Value::String(text)) if !text.is_empty() => {
                ColumnKey::Attribute(Scope::Resource, key.as_str().into())
            }
            _ => return,
        },
        Field::Scoped(scope @ (Scope::Span | Scope::Resource | Scope::Instrumentation), key) => {
            ColumnKey::Attribute(*scope, key.as_str().into())
        }
        Field::Intrinsic(Intrinsic::Name) if value.is_some() => ColumnKey::Name,
        // An attribute of any scope may belong to an event, and those are not in a dictionary.
        _ => return,
    };
    values.push(NeededValue { column, value });
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns whether spans with the name `A`, the service `shop` and the attribute `region = "eu"` are
    /// loaded for a query.
    fn is_loaded(query: &str) -> bool {
        let query = query_syntax::parse(query).unwrap();
        let has = |column: &ColumnKey, value: Option<&Value>| {
            let stored = match column {
                ColumnKey::Name => "A",
                ColumnKey::Attribute(Scope::Resource, key) if &**key == "service.name" => "shop",
                ColumnKey::Attribute(Scope::Span, key) if &**key == "region" => "eu",
                _ => return Ok::<_, ()>(false),
            };
            Ok(value.is_none_or(|value| *value == Value::String(stored.into())))
        };
        NeededValues::of(&query).may_be_in(has).unwrap()
    }

    #[test]
    fn spans_without_the_needed_values_are_not_loaded() {
        for (query, expected) in [
            ("{}", true),
            ("{ name = `A` }", true),
            ("{ name = `B` }", false),
            ("{ name != `A` }", true),
            ("{ span.region = `eu` && name = `A` }", true),
            ("{ span.region = `us` }", false),
            ("{ span.region =~ `u.*` }", true),
            ("{ span.region > 5 }", true),
            ("{ `us` = span.region }", false),
            ("{ span.zone != nil }", false),
            ("{ span.zone = nil }", true),
            ("{ span.zone != `a` }", false),
            ("{ .zone = `a` }", true),
            ("{ event.zone = `a` }", true),
            ("{ !(span.zone = `a`) }", true),
            ("{ span.zone = `a` || name = `A` }", true),
            ("{ resource.service.name != `shop` }", true),
            ("{ resource.service.name = `` }", true),
            ("{ resource.service.name = `other` }", false),
            ("{ name = `A` } || { name = `B` }", true),
            ("{ name = `C` } || { name = `B` }", false),
            ("{ name = `B` } >> {}", false),
            ("{ name = `B` } !>> {}", true),
            ("{ name = `A` } >> { name = `B` }", false),
            ("{ name = `B` } | rate()", false),
            ("({ name = `B` } | count() > 1) && {}", false),
            ("({ name = `B` } | count() > 1) || {}", true),
            ("({ name = `B` } | rate()) / ({} | rate())", true),
        ] {
            assert_eq!(is_loaded(query), expected, "{query}");
        }
    }
}
