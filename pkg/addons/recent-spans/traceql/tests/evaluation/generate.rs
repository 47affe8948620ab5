//! Random spans and queries, from a seed.

use query_syntax::ast::*;
use query_syntax::value::{Kind, Status, Value};

use crate::spans::{Event, Link, Span, text};

pub(crate) const SECOND: u64 = 1_000_000_000;

/// The middle of the generated starts.
pub(crate) const BASE: u64 = 1_700_000_040 * SECOND;

/// A generator of random numbers (SplitMix64).
pub(crate) struct Random(pub u64);

impl Random {
    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    pub(crate) fn below(&mut self, limit: usize) -> usize {
        (self.next() % limit as u64) as usize
    }

    pub(crate) fn chance(&mut self, percent: usize) -> bool {
        self.below(100) < percent
    }

    pub(crate) fn pick<T: Clone>(&mut self, choices: &[T]) -> T {
        choices[self.below(choices.len())].clone()
    }

    fn value(&mut self) -> Value {
        let number = Value::Int;
        match self.below(9) {
            0 | 1 => text(self.pick(&["x", "y", "500", "nil", ""])),
            2 | 3 => number(self.pick(&[0, 1, 2, 3, 500, -7])),
            4 => Value::Float(self.pick(&[0.0, 0.25, 2.0, 500.0, -7.5, 1e21])),
            5 => Value::Bool(self.chance(50)),
            6 => Value::Array([number(1), number(500)].into()),
            7 => Value::Array([text("x"), text("z")].into()),
            _ => Value::Array([].into()),
        }
    }

    fn attributes(&mut self) -> Vec<(String, Value)> {
        let mut attributes = Vec::new();
        for key in ["a", "b", "c"] {
            if self.chance(45) {
                attributes.push((key.to_owned(), self.value()));
            }
        }
        attributes
    }

    pub(crate) fn spans(&mut self) -> Vec<Span> {
        let mut spans = Vec::new();
        let resources: Vec<_> = (0..3)
            .map(|_| {
                let mut resource = self.attributes();
                if self.chance(80) {
                    resource.push((
                        "service.name".to_owned(),
                        text(self.pick(&["x", "shop", ""])),
                    ));
                }
                resource
            })
            .collect();
        for trace in 0..1 + self.below(6) {
            let trace_id = (trace as u128 + 1) << 64 | u128::from(self.next());
            let count = if self.chance(10) {
                40
            } else {
                1 + self.below(8)
            };
            for index in 0..count {
                // Most spans have an earlier one as parent. Some have none, an unknown one or themselves.
                let parent_id = match self.below(12) {
                    0 => 0,
                    1 => 999,
                    2 => index as u64 + 1,
                    _ => self.below(index + 1) as u64,
                };
                spans.push(Span {
                    trace_id,
                    span_id: if self.chance(3) { 1 } else { index as u64 + 1 },
                    parent_id,
                    name: self.pick(&["x", "y", "GET /", ""]).to_owned(),
                    kind: self.pick(&[Kind::Server, Kind::Client, Kind::Internal]),
                    status: self.pick(&[Status::Unset, Status::Error, Status::Ok]),
                    status_message: self.pick(&["", "boom"]).to_owned(),
                    start_ns: BASE - 100 * SECOND
                        + self.below(200) as u64 * SECOND
                        + self.below(2) as u64,
                    duration_ns: self.pick(&[
                        -5,
                        0,
                        1,
                        2,
                        3,
                        1000,
                        1024,
                        1025,
                        50_000_000,
                        3_000_000_000,
                    ]),
                    attributes: self.attributes(),
                    resource: self.pick(&resources),
                    library: (
                        self.pick(&["", "lib"]).to_owned(),
                        "1".to_owned(),
                        self.attributes(),
                    ),
                    events: (0..self.below(3))
                        .map(|_| Event {
                            name: self.pick(&["exception", "x"]).to_owned(),
                            since_start_ns: self.below(3) as i64,
                            attributes: self.attributes(),
                        })
                        .collect(),
                    links: (0..self.below(4).saturating_sub(1))
                        .map(|_| Link {
                            trace_id: 1 << 64,
                            span_id: 1,
                            attributes: self.attributes(),
                        })
                        .collect(),
                });
            }
        }
        spans
    }

    pub(crate) fn field(&mut self) -> Attribute {
        let key = self.pick(&["a", "b", "c"]).to_owned();
        let scope = self.pick(&[
            Scope::Span,
            Scope::Span,
            Scope::Resource,
            Scope::Event,
            Scope::Link,
            Scope::Instrumentation,
        ]);
        let field = match self.below(10) {
            0..4 => Field::Scoped(scope, key),
            4 | 5 => Field::AnyScope(key),
            6 => Field::Scoped(Scope::Resource, "service.name".to_owned()),
            _ => Field::Intrinsic(self.pick(&[
                Intrinsic::Name,
                Intrinsic::Status,
                Intrinsic::StatusMessage,
                Intrinsic::Kind,
                Intrinsic::Duration,
                Intrinsic::SpanId,
                Intrinsic::ParentId,
                Intrinsic::ChildCount,
                Intrinsic::RootName,
                Intrinsic::RootServiceName,
                Intrinsic::TraceDuration,
                Intrinsic::TraceId,
                Intrinsic::NestedSetLeft,
                Intrinsic::NestedSetRight,
                Intrinsic::NestedSetParent,
                Intrinsic::EventName,
                Intrinsic::EventTimeSinceStart,
                Intrinsic::LinkTraceId,
                Intrinsic::LinkSpanId,
                Intrinsic::InstrumentationName,
                Intrinsic::InstrumentationVersion,
            ])),
        };
        let text = match &field {
            Field::AnyScope(key) => format!(".{key}"),
            Field::Scoped(scope, key) => format!("{}.{key}", scope.name()),
            Field::Intrinsic(intrinsic) => intrinsic.name().to_owned(),
        };
        Attribute { text, field }
    }

    fn operand(&mut self, depth: usize) -> Expr {
        use BinaryOperator::*;
        match self.below(10) {
            0..5 => Expr::Attribute(self.field()),
            5..8 => Expr::Literal(match self.below(4) {
                0 => Value::Duration(self.pick(&[0, 1024, 3_000_000_000])),
                1 => Value::Status(Status::Error),
                _ => match self.value() {
                    Value::Array(_) => Value::Kind(Kind::Server),
                    value => value,
                },
            }),
            _ if depth == 0 => Expr::Literal(Value::Int(2)),
            8 => Expr::Unary {
                operator: UnaryOperator::Negate,
                operand: Box::new(Expr::Attribute(self.field())),
            },
            _ => {
                let operator = self.pick(&[Add, Subtract, Multiply, Divide, Modulo, Power]);
                binary(operator, self.operand(depth - 1), self.operand(depth - 1))
            }
        }
    }

    pub(crate) fn condition(&mut self, depth: usize) -> Expr {
        use BinaryOperator::*;
        if depth > 0 && self.chance(50) {
            let left = self.condition(depth - 1);
            return match self.below(5) {
                0 => Expr::Unary {
                    operator: UnaryOperator::Not,
                    operand: Box::new(left),
                },
                1 | 2 => binary(And, left, self.condition(depth - 1)),
                _ => binary(Or, left, self.condition(depth - 1)),
            };
        }
        match self.below(12) {
            0 => Expr::Attribute(self.field()),
            1 => Expr::Literal(Value::Bool(self.chance(70))),
            2 | 3 => binary(
                self.pick(&[Equal, NotEqual]),
                Expr::Attribute(self.field()),
                Expr::Literal(Value::Nil),
            ),
            4 => {
                let pattern = Expr::Literal(text(self.pick(&["x|y", "GET.*", "5..", ""])));
                binary(
                    self.pick(&[Matches, NotMatches]),
                    Expr::Attribute(self.field()),
                    pattern,
                )
            }
            _ => {
                let operator =
                    self.pick(&[Equal, NotEqual, Less, LessOrEqual, Greater, GreaterOrEqual]);
                binary(operator, self.operand(2), self.operand(1))
            }
        }
    }

    fn spansets(&mut self, depth: usize) -> SpansetExpr {
        if depth == 0 || self.chance(60) {
            let filter = if self.chance(25) {
                Expr::Literal(Value::Bool(true))
            } else {
                self.condition(3)
            };
            return SpansetExpr::Filter(filter);
        }
        if self.chance(30) {
            let spansets = self.spansets(depth - 1);
            let stages = vec![self.stage(), self.stage()];
            return SpansetExpr::Pipeline(Box::new(Pipeline { spansets, stages }));
        }
        let relations = [
            Relation::Child,
            Relation::Descendant,
            Relation::Parent,
            Relation::Ancestor,
            Relation::Sibling,
        ];
        let selections = [
            RelationSelection::Related,
            RelationSelection::NotRelated,
            RelationSelection::BothSides,
        ];
        let operator = match self.below(6) {
            0 => SpansetOperator::And,
            1 => SpansetOperator::Or,
            _ => SpansetOperator::Structural {
                relation: self.pick(&relations),
                selection: self.pick(&selections),
            },
        };
        let (left, right) = (
            Box::new(self.spansets(depth - 1)),
            Box::new(self.spansets(depth - 1)),
        );
        SpansetExpr::Combined {
            operator,
            left,
            right,
        }
    }

    fn stage(&mut self) -> Stage {
        use BinaryOperator::*;
        match self.below(6) {
            0 => Stage::Spansets(self.spansets(1)),
            1 | 2 => Stage::GroupBy(Expr::Attribute(self.field())),
            3 => Stage::Coalesce,
            _ => {
                let field = Expr::Attribute(self.field());
                let aggregates = [
                    Aggregate::Count,
                    Aggregate::Avg(field.clone()),
                    Aggregate::Min(field.clone()),
                    Aggregate::Max(field.clone()),
                    Aggregate::Sum(field),
                ];
                Stage::ScalarFilter {
                    aggregate: self.pick(&aggregates),
                    operator: self.pick(&[Less, Greater, GreaterOrEqual, NotEqual]),
                    value: Value::Int(self.pick(&[1, 2, 1000])),
                }
            }
        }
    }

    pub(crate) fn query(&mut self) -> MetricsQuery {
        let spansets = self.spansets(2);
        let stages = (0..self.below(5).saturating_sub(2))
            .map(|_| self.stage())
            .collect();
        let field = self.field();
        let function = match self.below(9) {
            0 => Function::Rate,
            1 | 2 => Function::CountOverTime,
            3 => Function::MinOverTime(field),
            4 => Function::MaxOverTime(field),
            5 => Function::AvgOverTime(field),
            6 => Function::SumOverTime(field),
            7 => Function::QuantileOverTime(field, vec![0.0, 0.5, 0.9]),
            _ => Function::HistogramOverTime(field),
        };
        let by = (0..self.below(4)).map(|_| self.field()).collect();
        MetricsQuery {
            spans: Pipeline { spansets, stages },
            function,
            by,
        }
    }
}

pub(crate) fn binary(operator: BinaryOperator, left: Expr, right: Expr) -> Expr {
    Expr::Binary {
        operator,
        left: Box::new(left),
        right: Box::new(right),
    }
}
