//! Spansets and the stages after them.

use super::{Parsed, Parser};
use crate::ast::{
    Aggregate, Expr, MetricsExpr, Pipeline, Relation, RelationSelection, SpansetExpr,
    SpansetOperator, Stage,
};
use crate::error::Mistake;
use crate::lexer::Token;
use crate::validate::Operand;
use crate::value::Value;

/// The operators that select spans by their position in the trace.
pub(crate) const STRUCTURAL_OPERATORS: [(&str, Relation, RelationSelection); 15] = [
    (">", Relation::Child, RelationSelection::Related),
    (">>", Relation::Descendant, RelationSelection::Related),
    ("<", Relation::Parent, RelationSelection::Related),
    ("<<", Relation::Ancestor, RelationSelection::Related),
    ("~", Relation::Sibling, RelationSelection::Related),
    ("!>", Relation::Child, RelationSelection::NotRelated),
    ("!>>", Relation::Descendant, RelationSelection::NotRelated),
    ("!<", Relation::Parent, RelationSelection::NotRelated),
    ("!<<", Relation::Ancestor, RelationSelection::NotRelated),
    ("!~", Relation::Sibling, RelationSelection::NotRelated),
    ("&>", Relation::Child, RelationSelection::BothSides),
    ("&>>", Relation::Descendant, RelationSelection::BothSides),
    ("&<", Relation::Parent, RelationSelection::BothSides),
    ("&<<", Relation::Ancestor, RelationSelection::BothSides),
    ("&~", Relation::Sibling, RelationSelection::BothSides),
];

/// The whole query without hints, or what is between parentheses.
pub(super) enum Part {
    /// Spans, which operators can combine.
    Spansets(SpansetExpr),
    /// Values over time.
    Metrics(MetricsExpr),
}

impl<'a> Parser<'a> {
    /// Parses the whole query without hints, or what is between parentheses.
    pub(super) fn part(&mut self) -> Parsed<Part> {
        self.enter()?;
        let part = match self.next.token {
            Token::Literal(Value::Int(_) | Value::Float(_) | Value::Duration(_))
            | Token::Symbol("-") => {
                let number = self.metrics_operand()?;
                Part::Metrics(self.second_stages(number)?)
            }
            // A query that begins with a stage is about all spans.
            Token::Word("by" | "coalesce" | "select" | "count" | "avg" | "min" | "max" | "sum") => {
                let spansets = SpansetExpr::Filter(Expr::Literal(Value::Bool(true)));
                let stages = vec![self.stage()?];
                self.stages(Pipeline { spansets, stages })?
            }
            _ => match self.spansets()? {
                Part::Spansets(spansets) => self.stages(into_pipeline(spansets))?,
                Part::Metrics(series) => Part::Metrics(self.second_stages(series)?),
            },
        };
        self.leave();
        Ok(part)
    }

    /// Parses `| stage | ...`, up to a metrics function and what follows it.
    fn stages(&mut self, mut pipeline: Pipeline) -> Parsed<Part> {
        while self.take("|")? {
            if let Some(function) = self.function()? {
                let series = self.metrics_query(pipeline, function)?;
                return Ok(Part::Metrics(self.second_stages(series)?));
            }
            let stage = self.stage()?;
            pipeline.stages.push(stage);
        }
        if pipeline.stages.is_empty() {
            return Ok(Part::Spansets(pipeline.spansets));
        }
        Ok(Part::Spansets(SpansetExpr::Pipeline(Box::new(pipeline))))
    }

    /// Parses spansets that `&&` and `||` combine, from the left.
    fn spansets(&mut self) -> Parsed<Part> {
        let mut left = match self.related_spansets()? {
            Part::Spansets(spansets) => spansets,
            other => return Ok(other),
        };
        loop {
            let operator = match self.next.token {
                Token::Symbol("&&") => SpansetOperator::And,
                Token::Symbol("||") => SpansetOperator::Or,
                _ => return Ok(Part::Spansets(left)),
            };
            self.advance()?;
            let right = self.only_spansets(Self::related_spansets)?;
            left = SpansetExpr::Combined {
                operator,
                left: Box::new(left),
                right: Box::new(right),
            };
        }
    }

    /// Parses spansets that structural operators combine, from the left.
    fn related_spansets(&mut self) -> Parsed<Part> {
        let mut left = match self.spanset()? {
            Part::Spansets(spansets) => spansets,
            other => return Ok(other),
        };
        while let Token::Symbol(symbol) = self.next.token
            && let Some((_, relation, selection)) = STRUCTURAL_OPERATORS
                .into_iter()
                .find(|(known, ..)| *known == symbol)
        {
            self.advance()?;
            let right = self.only_spansets(Self::spanset)?;
            left = SpansetExpr::Combined {
                operator: SpansetOperator::Structural {
                    relation,
                    selection,
                },
                left: Box::new(left),
                right: Box::new(right),
            };
        }
        Ok(Part::Spansets(left))
    }

    /// Parses `{ ... }` or `(...)`.
    fn spanset(&mut self) -> Parsed<Part> {
        self.count_combined()?;
        if self.is_next("{") {
            return Ok(Part::Spansets(SpansetExpr::Filter(self.filter()?)));
        }
        if !self.take("(")? {
            return Err(self.expected("spans in braces, as in `{ status = error }`"));
        }
        let part = self.part()?;
        if !self.take(")")? {
            return Err(self.expected("`)`, `|` or an operator"));
        }
        Ok(part)
    }

    /// Parses a side of an operator between spansets, and rejects metrics functions there.
    fn only_spansets(&mut self, parse: fn(&mut Self) -> Parsed<Part>) -> Parsed<SpansetExpr> {
        let offset = self.next.range.start;
        match parse(self)? {
            Part::Spansets(spansets) => Ok(spansets),
            Part::Metrics(_) => {
                let message = "found a metrics query, expected spans here";
                Err(Mistake::new(offset, message))
            }
        }
    }

    fn stage(&mut self) -> Parsed<Stage> {
        match self.next.token {
            Token::Symbol("{" | "(") => Ok(Stage::Spansets(self.only_spansets(Self::spansets)?)),
            Token::Word("by") => {
                self.advance()?;
                Ok(Stage::GroupBy(self.argument()?.expr))
            }
            Token::Word("coalesce") => {
                self.advance()?;
                self.expect("(")?;
                self.expect(")")?;
                Ok(Stage::Coalesce)
            }
            Token::Word("select") => {
                self.advance()?;
                Ok(Stage::Select(self.attributes()?))
            }
            Token::Word(word @ ("count" | "avg" | "min" | "max" | "sum")) => {
                self.advance()?;
                let aggregate = self.aggregate(word)?;
                self.scalar_filter(aggregate)
            }
            _ => Err(self.expected(
                "a metrics function such as `rate()`, or a stage such as `{ ... }`, `by(...)`, \
                 `select(...)` or `count() > 1`",
            )),
        }
    }

    fn aggregate(&mut self, word: &str) -> Parsed<Aggregate> {
        if word == "count" {
            self.expect("(")?;
            self.expect(")")?;
            return Ok(Aggregate::Count);
        }
        let argument = self.argument()?;
        argument.check_number()?;
        Ok(match word {
            "avg" => Aggregate::Avg(argument.expr),
            "min" => Aggregate::Min(argument.expr),
            "max" => Aggregate::Max(argument.expr),
            _ => Aggregate::Sum(argument.expr),
        })
    }

    /// Parses `(expression)`, which must depend on the span.
    fn argument(&mut self) -> Parsed<Operand<'a>> {
        self.expect("(")?;
        let argument = self.expression()?;
        self.expect(")")?;
        argument.check_field()?;
        Ok(argument)
    }

    /// Parses the comparison after an aggregate.
    fn scalar_filter(&mut self, aggregate: Aggregate) -> Parsed<Stage> {
        let Some(operator) = self.operator()?.filter(|it| it.is_comparison()) else {
            return Err(self.expected("a comparison, as in `count() > 1`"));
        };
        self.advance()?;
        Ok(Stage::ScalarFilter {
            aggregate,
            operator,
            value: self.calculated_number()?,
        })
    }
}

/// Returns spansets as the start of a pipeline. Parentheses around its first stages have no effect.
pub(super) fn into_pipeline(spansets: SpansetExpr) -> Pipeline {
    match spansets {
        SpansetExpr::Pipeline(pipeline) => *pipeline,
        spansets => Pipeline {
            spansets,
            stages: Vec::new(),
        },
    }
}
