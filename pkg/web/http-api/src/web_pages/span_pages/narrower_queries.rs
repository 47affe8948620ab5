//! Drill-down queries: they select the spans of one series, or with one value of an attribute.

use query_syntax::Value;
use query_syntax::ast::{
    Attribute, BinaryOperator, Body, Expr, Field, Function, Intrinsic, MetricsExpr, MetricsQuery,
    Pipeline, SpansetExpr, Stage,
};
use traceql::results::Label;

/// The longest value in a link, in bytes. Servers and proxies limit the length of a URL.
pub(super) const MAX_LINKED_BYTES: usize = 500;

/// Returns the query that selects the spans of an expression; the first one if there are several.
pub(super) fn metrics_query(expression: &MetricsExpr) -> Option<&MetricsQuery> {
    match expression {
        MetricsExpr::Query(query) => Some(query),
        MetricsExpr::Number(_) => None,
        MetricsExpr::Binary { left, right, .. } => {
            metrics_query(left).or_else(|| metrics_query(right))
        }
        MetricsExpr::Top { series, .. } => metrics_query(series),
    }
}

/// Returns the part of a query that selects spans.
pub(super) fn spans_of(body: &Body) -> Option<&Pipeline> {
    match body {
        Body::Spans(pipeline) => Some(pipeline),
        Body::Metrics(expression) => metrics_query(expression).map(|query| &query.spans),
    }
}

/// Returns a query for the spans of a series; `None` if its labels are not those of spans.
pub(super) fn of_series(expression: &MetricsExpr, labels: &[Label]) -> Option<String> {
    let query = metrics_query(expression)?;
    let conditions = query.by.iter().filter_map(|attribute| {
        let label = labels.iter().find(|label| *label.key == *attribute.text)?;
        Some(has_label(attribute, &label.value))
    });
    Some(narrowed(&query.spans, conditions).to_string())
}

/// Returns a query for the spans that `compare()` selects and that have a value of an attribute.
pub(super) fn of_selection(query: &MetricsQuery, key: &str, value: &Value) -> Option<String> {
    let Function::Compare { selection, .. } = &query.function else {
        return None;
    };
    let conditions = [selection.clone(), has_compared_value(key, value)?];
    Some(narrowed(&query.spans, conditions.into_iter()).to_string())
}

/// Returns a query for those of some spans that have a value of an attribute.
pub(super) fn with_value(spans: &str, key: &str, value: &Value) -> Option<String> {
    let condition = has_compared_value(key, value)?;
    Some(format!("{spans} | {{ {condition} }}"))
}

/// Returns a condition for a label of `compare()`, whose keys are not quoted; `None` if it is too long for a link.
fn has_compared_value(key: &str, value: &Value) -> Option<Expr> {
    let field = match key.split_once('.') {
        Some((scope, name)) => ui::prepared_queries::attribute(scope, name),
        None => key.to_owned(),
    };
    let condition = has_label(&Attribute::parse(&field).ok()?, value);
    (condition.to_string().len() <= MAX_LINKED_BYTES).then_some(condition)
}

/// Returns a condition for the spans with a label value, which can stand for a list.
fn has_label(attribute: &Attribute, value: &Value) -> Expr {
    let is_equal = equals(attribute.clone(), value);
    match has_elements(attribute, value) {
        Some(is_list) => Expr::Binary {
            operator: BinaryOperator::Or,
            left: Box::new(is_equal),
            right: Box::new(is_list),
        },
        None => is_equal,
    }
}

/// Returns a condition for a value as in labels, where durations, statuses and kinds are text.
fn equals(attribute: Attribute, value: &Value) -> Expr {
    let has_constants = matches!(
        attribute.field,
        Field::Intrinsic(
            Intrinsic::Status
                | Intrinsic::Kind
                | Intrinsic::Duration
                | Intrinsic::TraceDuration
                | Intrinsic::EventTimeSinceStart
        )
    );
    let value = match value {
        Value::String(text) if has_constants => constant(text),
        // Attributes without a value have this label.
        Value::String(text) if **text == *"nil" => Value::Nil,
        other => other.clone(),
    };
    Expr::Binary {
        operator: BinaryOperator::Equal,
        left: Box::new(Expr::Attribute(attribute)),
        right: Box::new(Expr::Literal(value)),
    }
}

/// Returns a condition for the elements of a label such as `["a","b"]`, which can stand for a list.
fn has_elements(attribute: &Attribute, label: &Value) -> Option<Expr> {
    let (Field::AnyScope(_) | Field::Scoped(..), Value::String(text)) = (&attribute.field, label)
    else {
        return None;
    };
    let elements: Vec<serde_json::Value> = serde_json::from_str(text).ok()?;
    let condition = |element: &serde_json::Value| format!("{attribute} = {element}");
    let conditions: Vec<String> = elements.iter().map(condition).collect();
    let query = query_syntax::parse(&format!("{{ ({}) }}", conditions.join(" && "))).ok()?;
    match &spans_of(&query.body)?.spansets {
        SpansetExpr::Filter(filter) => Some(filter.clone()),
        _ => None,
    }
}

/// Reads a constant such as `error` or `15ms`.
fn constant(text: &str) -> Value {
    let parsed = query_syntax::parse(&format!("{{ duration = {text} }}"))
        .or_else(|_| query_syntax::parse(&format!("{{ status = {text} }}")))
        .or_else(|_| query_syntax::parse(&format!("{{ kind = {text} }}")));
    match parsed.map(|query| query.body) {
        Ok(Body::Spans(Pipeline {
            spansets: SpansetExpr::Filter(Expr::Binary { right, .. }),
            ..
        })) => match *right {
            Expr::Literal(value) => value,
            _ => Value::Nil,
        },
        _ => Value::Nil,
    }
}

/// Adds conditions to a pipeline: within its braces if it is a single filter.
fn narrowed(spans: &Pipeline, conditions: impl Iterator<Item = Expr>) -> Pipeline {
    let joined = conditions.reduce(and);
    let Some(joined) = joined else {
        return spans.clone();
    };
    match &spans.spansets {
        SpansetExpr::Filter(filter) if spans.stages.is_empty() => Pipeline {
            spansets: SpansetExpr::Filter(match filter {
                Expr::Literal(Value::Bool(true)) => joined,
                _ => and(filter.clone(), joined),
            }),
            stages: Vec::new(),
        },
        _ => {
            let mut spans = spans.clone();
            spans
                .stages
                .push(Stage::Spansets(SpansetExpr::Filter(joined)));
            spans
        }
    }
}

fn and(left: Expr, right: Expr) -> Expr {
    Expr::Binary {
        operator: BinaryOperator::And,
        left: Box::new(left),
        right: Box::new(right),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn series_query(query: &str, labels: &[(&str, Value)]) -> String {
        let parsed = query_syntax::parse(query).unwrap();
        let Body::Metrics(expression) = parsed.body else {
            panic!("{query}");
        };
        let labels = labels.iter().map(|(key, value)| Label {
            key: (*key).into(),
            value: value.clone(),
        });
        let labels: Vec<_> = labels.collect();
        let narrowed = of_series(&expression, &labels).unwrap();
        assert!(query_syntax::parse(&narrowed).is_ok(), "{narrowed}");
        narrowed
    }

    #[test]
    fn spans_of_a_series_have_its_labels() {
        let text = |text: &str| Value::String(text.into());
        let cases = [
            (
                "{ kind = server } | rate() by (resource.service.name)",
                vec![("resource.service.name", text("a\"b"))],
                "{ kind = server && resource.service.name = \"a\\\"b\" }",
            ),
            (
                "{ } | rate() by (status, span.code) > 3",
                vec![("status", text("error")), ("span.code", Value::Int(5))],
                "{ status = error && span.code = 5 }",
            ),
            (
                "{ } > { name = \"x\" } | quantile_over_time(duration, .5) by (kind)",
                vec![("kind", text("server")), ("p", Value::Float(0.5))],
                "{ } > { name = \"x\" } | { kind = server }",
            ),
            (
                "{ } | rate() by (span.region)",
                vec![("span.region", text("nil"))],
                "{ span.region = nil }",
            ),
            (
                "{ } | rate() by (.a)",
                vec![(".a", text("[1,2]"))],
                r#"{ .a = "[1,2]" || (.a = 1 && .a = 2) }"#,
            ),
            ("{ } | rate()", Vec::new(), "{ }"),
        ];
        for (query, labels, want) in cases {
            assert_eq!(series_query(query, &labels), want, "{query}");
        }
    }
}
