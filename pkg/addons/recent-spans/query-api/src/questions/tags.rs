//! Queries for the names and values of attributes, for autocompletion in query editors.

use std::collections::{BTreeMap, BTreeSet};

use query_syntax::Value;
use query_syntax::ast::{Attribute, Body, Expr, Field, Query, SpansetExpr};
use serde::{Deserialize, Serialize};
use span_store::{QueryOutcome, QueryRunner, QueryScope};
use traceql::limits::MalformedPart;

use super::{AnyQuestion, Question, Read, Times};
use crate::error::QueryError;
use crate::to_json;

/// The number of values of an attribute in a response, unless the request has a limit.
pub(crate) const DEFAULT_TAG_VALUES: usize = 10_000;

/// Asks for the names of attributes.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct TagNamesQuestion {
    /// Selects spans. Empty for all.
    #[serde(default)]
    pub query: String,
    pub times: Times,
}

/// Asks for the values of an attribute.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct TagValuesQuestion {
    /// The attribute or intrinsic, as in a query.
    pub attribute: String,
    /// The most values, if that is above the default.
    #[serde(default)]
    pub limit: usize,
    /// Selects spans. Empty for all.
    pub query: String,
    pub times: Times,
}

/// Names of attributes by the names of their scopes.
pub(crate) type TagNames = BTreeMap<String, BTreeSet<String>>;

/// A value of an attribute.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct TagValue {
    /// `string`, `int`, `float`, `bool` or `keyword`.
    #[serde(rename = "type")]
    pub kind: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub value: String,
}

/// A filter for the values of an attribute.
#[derive(Debug)]
pub struct TagValuesPlan {
    field: Field,
    limit: usize,
    filter: Option<Expr>,
}

impl Question for TagNamesQuestion {
    type Plan = Option<Expr>;
    type Part = TagNames;

    fn plan(&self) -> Result<Self::Plan, QueryError> {
        Ok(editor_filter(&self.query))
    }

    fn bounds(&self) -> (u64, u64) {
        self.times.bounds()
    }

    fn empty(_: &Self::Plan) -> TagNames {
        TagNames::new()
    }

    fn read(filter: &Self::Plan, runner: &QueryRunner, scope: &QueryScope) -> Read<TagNames> {
        let outcome = runner.matching_attribute_names(filter.as_ref(), scope)?;
        let mut part = TagNames::new();
        for (scope, name) in outcome.part {
            let names = part.entry(scope.name().to_owned()).or_default();
            names.insert(name.to_string());
        }
        Ok(QueryOutcome {
            part,
            unreadable: outcome.unreadable,
        })
    }

    fn merge(part: &mut TagNames, other: TagNames) -> Result<(), QueryError> {
        for (scope, names) in other {
            part.entry(scope).or_default().extend(names);
        }
        Ok(())
    }

    fn encode(part: &TagNames) -> Vec<u8> {
        to_json(part).into_bytes()
    }

    fn decode(bytes: &[u8]) -> Result<TagNames, MalformedPart> {
        serde_json::from_slice(bytes).map_err(|_| MalformedPart)
    }

    fn into_any(self) -> AnyQuestion {
        AnyQuestion::TagNames(self)
    }
}

impl Question for TagValuesQuestion {
    type Plan = TagValuesPlan;
    type Part = BTreeSet<TagValue>;

    fn plan(&self) -> Result<TagValuesPlan, QueryError> {
        let field = Attribute::parse(&self.attribute)?.field;
        Ok(TagValuesPlan {
            field,
            // One more shows whether the list is cut.
            limit: self.limit.max(DEFAULT_TAG_VALUES).saturating_add(1),
            filter: editor_filter(&self.query),
        })
    }

    fn bounds(&self) -> (u64, u64) {
        self.times.bounds()
    }

    fn empty(_: &TagValuesPlan) -> BTreeSet<TagValue> {
        BTreeSet::new()
    }

    fn read(plan: &TagValuesPlan, runner: &QueryRunner, scope: &QueryScope) -> Read<Self::Part> {
        let filter = plan.filter.as_ref();
        let outcome = runner.attribute_values(&plan.field, filter, plan.limit, scope)?;
        Ok(QueryOutcome {
            part: outcome.part.iter().filter_map(TagValue::of).collect(),
            unreadable: outcome.unreadable,
        })
    }

    fn merge(part: &mut BTreeSet<TagValue>, other: BTreeSet<TagValue>) -> Result<(), QueryError> {
        part.extend(other);
        Ok(())
    }

    fn encode(part: &BTreeSet<TagValue>) -> Vec<u8> {
        to_json(part).into_bytes()
    }

    fn decode(bytes: &[u8]) -> Result<BTreeSet<TagValue>, MalformedPart> {
        serde_json::from_slice(bytes).map_err(|_| MalformedPart)
    }

    fn into_any(self) -> AnyQuestion {
        AnyQuestion::TagValues(self)
    }
}

/// Returns the filter of the query in an editor. It can be unfinished: then too many tags help more than an error.
fn editor_filter(text: &str) -> Option<Expr> {
    let query = query_syntax::parse(text).ok();
    single_filter(query.or_else(|| finished_conditions(text))?)
}

/// Returns the valid conditions of an unfinished `{ a && b && ... }`; `None` for any other form, in which
/// leaving out a condition could hide values.
fn finished_conditions(text: &str) -> Option<Query> {
    let inner = text.trim().strip_prefix('{')?;
    let inner = inner.strip_suffix('}').unwrap_or(inner);
    if inner.contains(['(', '|', '{']) {
        return None;
    }
    let is_valid = |condition: &&str| {
        !condition.trim().is_empty() && query_syntax::parse(&format!("{{{condition}}}")).is_ok()
    };
    let conditions: Vec<_> = inner.split("&&").filter(is_valid).collect();
    conditions.first()?;
    query_syntax::parse(&format!("{{{}}}", conditions.join("&&"))).ok()
}

/// Returns the expression of a query that is only `{ ... }`.
fn single_filter(query: Query) -> Option<Expr> {
    let Body::Spans(pipeline) = query.body else {
        return None;
    };
    match pipeline.spansets {
        SpansetExpr::Filter(filter) if pipeline.stages.is_empty() => Some(filter),
        _ => None,
    }
}

impl TagValue {
    /// Returns a value with its type; `None` if there is no literal for it.
    fn of(value: &Value) -> Option<Self> {
        let (kind, value) = match value {
            Value::Nil | Value::Array(_) | Value::Duration(_) => return None,
            Value::String(text) => ("string", text.to_string()),
            Value::Int(number) => ("int", number.to_string()),
            Value::Float(number) => ("float", float_literal(*number)),
            Value::Bool(value) => ("bool", value.to_string()),
            Value::Status(status) => ("keyword", status.to_string()),
            Value::Kind(kind) => ("keyword", kind.to_string()),
        };
        Some(Self {
            kind: kind.to_owned(),
            value,
        })
    }
}

/// Returns a float as Tempo writes it: with a fraction or an exponent, so that it is not parsed as
/// an integer.
fn float_literal(number: f64) -> String {
    if number.is_nan() {
        return "NaN.0".to_owned();
    }
    if number.is_infinite() {
        return if number > 0.0 { "+Inf.0" } else { "-Inf.0" }.to_owned();
    }
    let size = number.abs();
    if size != 0.0 && !(1e-4..1e21).contains(&size) {
        // Go writes exponents with a sign and two digits.
        let text = format!("{number:e}");
        let (digits, exponent) = text.split_once('e').unwrap_or((&text, "0"));
        let exponent: i32 = exponent.parse().unwrap_or(0);
        return format!("{digits}e{exponent:+03}");
    }
    let text = number.to_string();
    match text.contains('.') {
        true => text,
        false => format!("{text}.0"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unfinished_query_keeps_its_valid_conditions() {
        for (case, text, want) in [
            ("no value", "{.a=1 && name=}", Some("{.a=1}")),
            (
                "no brace",
                "{name= && .a=1 && .b=2 && ",
                Some("{.a=1 && .b=2}"),
            ),
            ("nothing valid", "{name=}", None),
            ("alternative", "{.a=1 && .b=2 || name=}", None),
            ("negation", "{!(.a=1 && .b=2 && name=)}", None),
        ] {
            let filter = |query| single_filter(query).unwrap();
            let want = want.map(|text| filter(query_syntax::parse(text).unwrap()));
            assert_eq!(finished_conditions(text).map(filter), want, "{case}");
        }
    }

    #[test]
    fn floats_are_not_confused_with_integers() {
        for (number, want) in [
            (500.0, "500.0"),
            (2.5, "2.5"),
            (1e-7, "1e-07"),
            (1e21, "1e+21"),
            (f64::NAN, "NaN.0"),
            (f64::INFINITY, "+Inf.0"),
            (0.0, "0.0"),
        ] {
            assert_eq!(float_literal(number), want);
        }
    }
}
