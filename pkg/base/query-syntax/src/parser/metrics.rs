//! Metrics functions, and calculations with their results.

use super::{Parsed, Parser};
use crate::arithmetic::calculate;
use crate::ast::{Attribute, BinaryOperator, Function, MetricsExpr, MetricsQuery, Pipeline};
use crate::error::Mistake;
use crate::lexer::Token;
use crate::value::Value;

/// The maximum number of fields in `by(...)`. Functions that add a label of their own have one less.
const MAX_GROUP_BY: usize = 5;

/// The values for each attribute that `compare()` returns by default.
const DEFAULT_COMPARE_TOP: usize = 10;

const NANOSECONDS_PER_SECOND: f64 = 1e9;

impl Parser<'_> {
    /// Parses a metrics function. None if there is something else.
    pub(super) fn function(&mut self) -> Parsed<Option<Function>> {
        let Token::Word(name) = self.next.token else {
            return Ok(None);
        };
        let of_attribute: fn(Attribute) -> Function = match name {
            "rate" | "count_over_time" => {
                self.advance()?;
                self.expect("(")?;
                self.expect(")")?;
                return Ok(Some(match name {
                    "rate" => Function::Rate,
                    _ => Function::CountOverTime,
                }));
            }
            "quantile_over_time" => return self.quantiles().map(Some),
            "compare" => return self.compare().map(Some),
            "min_over_time" => Function::MinOverTime,
            "max_over_time" => Function::MaxOverTime,
            "avg_over_time" => Function::AvgOverTime,
            "sum_over_time" => Function::SumOverTime,
            "histogram_over_time" => Function::HistogramOverTime,
            _ => return Ok(None),
        };
        self.advance()?;
        self.expect("(")?;
        let attribute = self.attribute()?;
        self.expect(")")?;
        Ok(Some(of_attribute(attribute)))
    }

    fn quantiles(&mut self) -> Parsed<Function> {
        self.advance()?;
        self.expect("(")?;
        let attribute = self.attribute()?;
        let mut quantiles = Vec::new();
        self.expect(",")?;
        loop {
            let quantile = match self.next.token {
                Token::Literal(Value::Float(value)) => value,
                Token::Literal(Value::Int(value)) => value as f64,
                _ => f64::NAN,
            };
            if !(0.0..=1.0).contains(&quantile) {
                return Err(self.expected("a quantile from 0 to 1, such as 0.9"));
            }
            self.advance()?;
            quantiles.push(quantile);
            if !self.take(",")? {
                break;
            }
        }
        self.expect(")")?;
        Ok(Function::QuantileOverTime(attribute, quantiles))
    }

    /// Parses `compare({...}, top, start, end)`, of which the last three are optional.
    fn compare(&mut self) -> Parsed<Function> {
        self.advance()?;
        self.expect("(")?;
        let selection = self.filter()?;
        let mut top = DEFAULT_COMPARE_TOP;
        let mut period = None;
        if self.take(",")? {
            top = self.positive_integer("a number of values above 0")?;
            if self.take(",")? {
                let start = self.positive_integer("a start in nanoseconds since 1970")?;
                self.expect(",")?;
                let offset = self.next.range.start;
                let end = self.positive_integer("an end in nanoseconds since 1970")?;
                if end <= start {
                    return Err(Mistake::new(
                        offset,
                        "expected an end that is after the start",
                    ));
                }
                period = Some((start as u64, end as u64));
            }
        }
        self.expect(")")?;
        Ok(Function::Compare {
            selection,
            top,
            period,
        })
    }

    fn positive_integer(&mut self, expected: &str) -> Parsed<usize> {
        match self.next.token {
            Token::Literal(Value::Int(value @ 1..)) => {
                self.advance()?;
                usize::try_from(value).map_err(|_| self.error("this number is too large"))
            }
            _ => Err(self.expected(expected)),
        }
    }

    /// Parses `by(...)` after a metrics function.
    pub(super) fn metrics_query(
        &mut self,
        spans: Pipeline,
        function: Function,
    ) -> Parsed<MetricsExpr> {
        let offset = self.next.range.start;
        let has_groups = !matches!(function, Function::Compare { .. });
        let by = if has_groups && self.take_word("by")? {
            self.attributes()?
        } else {
            Vec::new()
        };
        let max = match function {
            Function::AvgOverTime(_)
            | Function::QuantileOverTime(..)
            | Function::HistogramOverTime(_) => MAX_GROUP_BY - 1,
            _ => MAX_GROUP_BY,
        };
        if by.len() > max {
            let message = format!(
                "found {} fields, expected at most {max} for this function",
                by.len()
            );
            return Err(Mistake::new(offset, message));
        }
        Ok(MetricsExpr::Query(MetricsQuery {
            spans,
            function,
            by,
        }))
    }

    /// Parses calculations, comparisons, `| topk(n)` and `| bottomk(n)` after a result.
    pub(super) fn second_stages(&mut self, series: MetricsExpr) -> Parsed<MetricsExpr> {
        let mut series = self.calculation(series, 0)?;
        while self.is_next("|") {
            self.check_series(&series)?;
            self.count_combined()?;
            self.advance()?;
            let is_bottom = match self.next.token {
                Token::Word("topk") => false,
                Token::Word("bottomk") => true,
                _ => return Err(self.expected("`topk` or `bottomk`")),
            };
            self.advance()?;
            self.expect("(")?;
            let count = self.positive_integer("a number of series above 0")?;
            self.expect(")")?;
            let top = MetricsExpr::Top {
                series: Box::new(series),
                count,
                is_bottom,
            };
            series = self.calculation(top, 0)?;
        }
        Ok(series)
    }

    /// Parses the operators after a result that bind at least so tightly.
    fn calculation(&mut self, mut left: MetricsExpr, minimum: u8) -> Parsed<MetricsExpr> {
        while let Some(operator) = self.operator()?
            && !matches!(operator, BinaryOperator::And | BinaryOperator::Or)
            && !operator.is_match()
            && operator.precedence() >= minimum
        {
            let offset = self.next.range.start;
            self.check_operand(&left, offset)?;
            self.advance()?;
            let right = self.metrics_operand()?;
            let right = self.calculation(right, operator.right_precedence())?;
            self.check_operand(&right, offset)?;
            left = match (&left, &right) {
                (MetricsExpr::Number(left), MetricsExpr::Number(right)) => {
                    let value = calculate(operator, &Value::Float(*left), &Value::Float(*right));
                    let Some(value) = value.as_number().filter(|value| value.is_finite()) else {
                        let message = "found two constants, expected the result of a query or a \
                            calculation that gives a number";
                        return Err(Mistake::new(offset, message));
                    };
                    MetricsExpr::Number(value)
                }
                _ => MetricsExpr::Binary {
                    operator,
                    left: Box::new(left),
                    right: Box::new(right),
                },
            };
        }
        Ok(left)
    }

    /// Parses a number, or a metrics query in parentheses. Durations are in seconds, like the results
    /// of functions.
    pub(super) fn metrics_operand(&mut self) -> Parsed<MetricsExpr> {
        self.count_combined()?;
        let offset = self.next.range.start;
        if self.take("(")? {
            let part = self.part()?;
            self.expect(")")?;
            return match part {
                super::Part::Metrics(series) => Ok(series),
                _ => Err(Mistake::new(
                    offset,
                    "expected a query with a metrics function here",
                )),
            };
        }
        match self.constant()? {
            Some(Value::Int(value)) => Ok(MetricsExpr::Number(value as f64)),
            Some(Value::Float(value)) => Ok(MetricsExpr::Number(value)),
            Some(Value::Duration(value)) => {
                Ok(MetricsExpr::Number(value as f64 / NANOSECONDS_PER_SECOND))
            }
            Some(_) => Err(Mistake::new(offset, "expected a number")),
            None => Err(self.expected("a number, or a query in parentheses")),
        }
    }

    fn check_operand(&self, operand: &MetricsExpr, offset: usize) -> Parsed<()> {
        if is_compare(operand) {
            return Err(Mistake::new(
                offset,
                "the result of `compare()` has no operators",
            ));
        }
        Ok(())
    }

    /// Rejects what `topk` and `bottomk` cannot choose from.
    fn check_series(&self, series: &MetricsExpr) -> Parsed<()> {
        if is_compare(series) {
            return Err(self.expected("the end of the query, because `compare()` has no stages"));
        }
        if let MetricsExpr::Number(_) = series {
            return Err(self.expected("an operator and a query, because a number has no series"));
        }
        Ok(())
    }
}

fn is_compare(series: &MetricsExpr) -> bool {
    matches!(
        series,
        MetricsExpr::Query(MetricsQuery {
            function: Function::Compare { .. },
            ..
        })
    )
}
