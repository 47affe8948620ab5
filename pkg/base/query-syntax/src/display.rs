//! Printer: writes a syntax tree as text that parses to the same tree.

use std::fmt::{Display, Formatter, Result, Write};

use crate::ast::{
    Aggregate, Attribute, BinaryOperator, Body, Expr, Function, MetricsExpr, MetricsQuery,
    Pipeline, Query, SpansetExpr, SpansetOperator, Stage, UnaryOperator,
};
use crate::fields;
use crate::parser::STRUCTURAL_OPERATORS;
use crate::value::Value;

/// The units of durations, largest first, with their nanoseconds.
const UNITS: [(&str, i64); 6] = [
    ("h", 3_600_000_000_000),
    ("m", 60_000_000_000),
    ("s", 1_000_000_000),
    ("ms", 1_000_000),
    ("us", 1_000),
    ("ns", 1),
];

impl Display for Query {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        match &self.body {
            Body::Spans(pipeline) => pipeline.fmt(f)?,
            Body::Metrics(series) => series.fmt(f)?,
        }
        if self.hints.is_empty() {
            return Ok(());
        }
        f.write_str(" with (")?;
        write_list(f, &self.hints, |f, hint| {
            write!(f, "{}=", hint.name)?;
            write_constant(f, &hint.value)
        })?;
        f.write_char(')')
    }
}

impl Display for Pipeline {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        self.spansets.fmt(f)?;
        self.stages
            .iter()
            .try_for_each(|stage| write!(f, " | {stage}"))
    }
}

impl Display for SpansetExpr {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        match self {
            Self::Filter(Expr::Literal(Value::Bool(true))) => f.write_str("{ }"),
            Self::Filter(condition) => write!(f, "{{ {condition} }}"),
            Self::Pipeline(pipeline) => write!(f, "({pipeline})"),
            Self::Combined {
                operator,
                left,
                right,
            } => {
                write_spanset_operand(f, left)?;
                write!(f, " {} ", operator.symbol())?;
                write_spanset_operand(f, right)
            }
        }
    }
}

fn write_spanset_operand(f: &mut Formatter<'_>, operand: &SpansetExpr) -> Result {
    match operand {
        SpansetExpr::Filter(_) | SpansetExpr::Pipeline(_) => operand.fmt(f),
        SpansetExpr::Combined { .. } => write!(f, "({operand})"),
    }
}

impl SpansetOperator {
    /// Returns the symbol in a query.
    pub fn symbol(self) -> &'static str {
        match self {
            Self::And => "&&",
            Self::Or => "||",
            Self::Structural {
                relation,
                selection,
            } => STRUCTURAL_OPERATORS
                .into_iter()
                .find(|(_, known, by)| (*known, *by) == (relation, selection))
                .map_or("", |(symbol, ..)| symbol),
        }
    }
}

impl Display for Stage {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        match self {
            Self::Spansets(spansets) => spansets.fmt(f),
            Self::GroupBy(field) => write!(f, "by({field})"),
            Self::Coalesce => f.write_str("coalesce()"),
            Self::Select(attributes) => {
                f.write_str("select(")?;
                write_list(f, attributes, |f, attribute| attribute.fmt(f))?;
                f.write_char(')')
            }
            Self::ScalarFilter {
                aggregate,
                operator,
                value,
            } => {
                match aggregate {
                    Aggregate::Count => f.write_str("count()")?,
                    Aggregate::Avg(argument) => write!(f, "avg({argument})")?,
                    Aggregate::Min(argument) => write!(f, "min({argument})")?,
                    Aggregate::Max(argument) => write!(f, "max({argument})")?,
                    Aggregate::Sum(argument) => write!(f, "sum({argument})")?,
                }
                write!(f, " {} ", operator.symbol())?;
                write_constant(f, value)
            }
        }
    }
}

impl Display for Expr {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        match self {
            Self::Literal(value) => write_constant(f, value),
            Self::Attribute(attribute) => attribute.fmt(f),
            Self::Unary { operator, operand } => {
                f.write_char(match operator {
                    UnaryOperator::Not => '!',
                    UnaryOperator::Negate => '-',
                })?;
                write_operand(f, operand, matches!(**operand, Self::Binary { .. }))
            }
            Self::Binary {
                operator,
                left,
                right,
            } => {
                let needs_parentheses = |operand: &Self| match operand {
                    Self::Binary {
                        operator: inner, ..
                    } => inner.precedence() <= operator.precedence(),
                    _ => false,
                };
                // `-x ^ 2` is `-(x ^ 2)`.
                let is_negative_base =
                    *operator == BinaryOperator::Power && starts_with_minus(left);
                write_operand(f, left, needs_parentheses(left) || is_negative_base)?;
                write!(f, " {} ", operator.symbol())?;
                write_operand(f, right, needs_parentheses(right))
            }
        }
    }
}

fn write_operand(f: &mut Formatter<'_>, operand: &Expr, in_parentheses: bool) -> Result {
    if in_parentheses {
        write!(f, "({operand})")
    } else {
        operand.fmt(f)
    }
}

fn starts_with_minus(expr: &Expr) -> bool {
    match expr {
        Expr::Unary { operator, .. } => *operator == UnaryOperator::Negate,
        Expr::Literal(Value::Int(value) | Value::Duration(value)) => *value < 0,
        Expr::Literal(Value::Float(value)) => value.is_sign_negative(),
        _ => false,
    }
}

impl Display for Attribute {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        f.write_str(&self.text)
    }
}

impl Display for MetricsExpr {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        match self {
            Self::Query(query) => query.fmt(f),
            Self::Number(value) => write_number(f, *value),
            Self::Binary {
                operator,
                left,
                right,
            } => {
                write_series(f, left)?;
                write!(f, " {} ", operator.symbol())?;
                write_series(f, right)
            }
            Self::Top {
                series,
                count,
                is_bottom,
            } => {
                match **series {
                    Self::Query(_) | Self::Top { .. } => series.fmt(f)?,
                    _ => write_series(f, series)?,
                }
                write!(
                    f,
                    " | {}({count})",
                    if *is_bottom { "bottomk" } else { "topk" }
                )
            }
        }
    }
}

fn write_series(f: &mut Formatter<'_>, series: &MetricsExpr) -> Result {
    match series {
        MetricsExpr::Number(_) => series.fmt(f),
        _ => write!(f, "({series})"),
    }
}

impl Display for MetricsQuery {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        write!(f, "{} | {}", self.spans, self.function)?;
        if self.by.is_empty() {
            return Ok(());
        }
        f.write_str(" by (")?;
        write_list(f, &self.by, |f, attribute| attribute.fmt(f))?;
        f.write_char(')')
    }
}

impl Function {
    /// Returns the name in a query.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Rate => "rate",
            Self::CountOverTime => "count_over_time",
            Self::MinOverTime(_) => "min_over_time",
            Self::MaxOverTime(_) => "max_over_time",
            Self::AvgOverTime(_) => "avg_over_time",
            Self::SumOverTime(_) => "sum_over_time",
            Self::QuantileOverTime(..) => "quantile_over_time",
            Self::HistogramOverTime(_) => "histogram_over_time",
            Self::Compare { .. } => "compare",
        }
    }
}

impl Display for Function {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        write!(f, "{}(", self.name())?;
        match self {
            Self::Rate | Self::CountOverTime => {}
            Self::MinOverTime(attribute)
            | Self::MaxOverTime(attribute)
            | Self::AvgOverTime(attribute)
            | Self::SumOverTime(attribute)
            | Self::HistogramOverTime(attribute) => attribute.fmt(f)?,
            Self::QuantileOverTime(attribute, quantiles) => {
                attribute.fmt(f)?;
                for quantile in quantiles {
                    f.write_str(", ")?;
                    write_number(f, *quantile)?;
                }
            }
            Self::Compare {
                selection,
                top,
                period,
            } => {
                write!(f, "{{ {selection} }}, {top}")?;
                if let Some((start, end)) = period {
                    write!(f, ", {start}, {end}")?;
                }
            }
        }
        f.write_char(')')
    }
}

fn write_list<T>(
    f: &mut Formatter<'_>,
    items: &[T],
    mut write: impl FnMut(&mut Formatter<'_>, &T) -> Result,
) -> Result {
    for (index, item) in items.iter().enumerate() {
        if index > 0 {
            f.write_str(", ")?;
        }
        write(f, item)?;
    }
    Ok(())
}

/// Writes a number for which it does not matter whether it is an integer.
fn write_number(f: &mut Formatter<'_>, value: f64) -> Result {
    if value.fract() == 0.0 && value.abs() < 1e15 {
        write!(f, "{value:.0}")
    } else {
        write!(f, "{value:?}")
    }
}

/// Writes a value as in a query. Arrays have no such form.
fn write_constant(f: &mut Formatter<'_>, value: &Value) -> Result {
    match value {
        Value::String(text) => write_string(f, text),
        Value::Int(value) if *value != i64::MIN => write!(f, "{value}"),
        Value::Float(value) => write!(f, "{value:?}"),
        Value::Duration(value) => {
            let unit = UNITS.into_iter().find(|(_, unit_ns)| value % unit_ns == 0);
            let (unit, unit_ns) = unit.filter(|_| *value != 0).unwrap_or(("ns", 1));
            write!(f, "{}{unit}", value / unit_ns)
        }
        _ => f.write_str(fields::constant_name(value).unwrap_or("nil")),
    }
}

/// Writes a string in double quotes, with the escapes of Go.
fn write_string(f: &mut Formatter<'_>, text: &str) -> Result {
    f.write_char('"')?;
    for char in text.chars() {
        match char {
            '"' | '\\' => write!(f, "\\{char}")?,
            '\n' => f.write_str("\\n")?,
            '\t' => f.write_str("\\t")?,
            _ if char.is_control() => write!(f, "\\u{:04x}", u32::from(char))?,
            _ => f.write_char(char)?,
        }
    }
    f.write_char('"')
}

#[cfg(test)]
mod tests;
