//! Prints random trees and parses them again.

use proptest::prelude::*;

use crate::ast::*;
use crate::parse;
use crate::value::{Kind, Status, Value};

fn attribute() -> impl Strategy<Value = Attribute> {
    prop::sample::select(vec![
        ".http.route",
        "span.a-b/c",
        "span.\"a b\"",
        "resource.\"x\\\"y\".z",
        "event.level",
        "link.n",
        "instrumentation.lang",
    ])
    .prop_map(|text| Attribute::parse(text).unwrap())
}

fn intrinsic(names: &'static [&'static str]) -> impl Strategy<Value = Expr> {
    prop::sample::select(names).prop_map(|text| Expr::Attribute(Attribute::parse(text).unwrap()))
}

fn binary(
    operators: &'static [BinaryOperator],
    operands: impl Strategy<Value = Expr> + Clone,
) -> impl Strategy<Value = Expr> {
    (prop::sample::select(operators), operands.clone(), operands).prop_map(
        |(operator, left, right)| Expr::Binary {
            operator,
            left: Box::new(left),
            right: Box::new(right),
        },
    )
}

fn unary(
    operator: UnaryOperator,
    operand: impl Strategy<Value = Expr>,
) -> impl Strategy<Value = Expr> {
    operand.prop_map(move |operand| Expr::Unary {
        operator,
        operand: Box::new(operand),
    })
}

fn number_value() -> impl Strategy<Value = Value> {
    prop_oneof![
        any::<i64>().prop_map(Value::Int),
        (-5..5_i64).prop_map(Value::Int),
        prop::num::f64::NORMAL.prop_map(Value::Float),
        (-100_000..100_000_i64).prop_map(|value| Value::Duration(value * 1_000_000)),
    ]
}

fn number() -> impl Strategy<Value = Expr> + Clone {
    let leaf = prop_oneof![
        number_value().prop_map(Expr::Literal),
        attribute().prop_map(Expr::Attribute),
        intrinsic(&[
            "duration",
            "trace:duration",
            "nestedSetParent",
            "span:childCount"
        ]),
    ];
    leaf.prop_recursive(3, 12, 2, |inner| {
        // The parser turns `-5` into a literal.
        let not_literal = inner
            .clone()
            .prop_filter("literal", |expr| !matches!(expr, Expr::Literal(_)));
        prop_oneof![
            unary(UnaryOperator::Negate, not_literal),
            binary(
                &[
                    BinaryOperator::Add,
                    BinaryOperator::Subtract,
                    BinaryOperator::Multiply,
                    BinaryOperator::Divide,
                    BinaryOperator::Modulo,
                    BinaryOperator::Power,
                ],
                inner,
            ),
        ]
    })
    .boxed()
}

fn condition() -> impl Strategy<Value = Expr> + Clone {
    let text = prop_oneof![
        ".{0,8}".prop_map(|text| Expr::Literal(Value::String(text.into()))),
        intrinsic(&[
            "name",
            "span:id",
            "rootName",
            "event:name",
            "instrumentation:version"
        ]),
    ]
    .boxed();
    let pattern = ("[a-z.]{0,8}").prop_map(|text| Expr::Literal(Value::String(text.into())));
    let matches = (text.clone(), pattern, any::<bool>()).prop_map(|(left, right, is_match)| {
        let operator = if is_match {
            BinaryOperator::Matches
        } else {
            BinaryOperator::NotMatches
        };
        Expr::Binary {
            operator,
            left: Box::new(left),
            right: Box::new(right),
        }
    });
    let equal = &[BinaryOperator::Equal, BinaryOperator::NotEqual];
    let ordered = &[
        BinaryOperator::Less,
        BinaryOperator::LessOrEqual,
        BinaryOperator::Greater,
        BinaryOperator::GreaterOrEqual,
        BinaryOperator::Equal,
    ];
    let status = prop::sample::select(vec![Status::Error, Status::Ok, Status::Unset])
        .prop_map(|status| Expr::Literal(Value::Status(status)));
    let kind = prop::sample::select(vec![Kind::Server, Kind::Unspecified, Kind::Consumer])
        .prop_map(|kind| Expr::Literal(Value::Kind(kind)));
    let missing = prop_oneof![
        attribute().prop_map(Expr::Attribute),
        Just(Expr::Literal(Value::Nil)),
    ]
    .boxed();
    let leaf = prop_oneof![
        any::<bool>().prop_map(|value| Expr::Literal(Value::Bool(value))),
        attribute().prop_map(Expr::Attribute),
        binary(ordered, number()),
        binary(ordered, text),
        binary(equal, prop_oneof![status, intrinsic(&["status"])].boxed()),
        binary(equal, prop_oneof![kind, intrinsic(&["span:kind"])].boxed()),
        binary(equal, missing).prop_filter("nil = nil", |expr| {
            !matches!(expr, Expr::Binary { left, right, .. } if left == right)
        }),
        matches,
    ];
    leaf.prop_recursive(4, 16, 2, |inner| {
        prop_oneof![
            unary(UnaryOperator::Not, inner.clone()),
            binary(&[BinaryOperator::And, BinaryOperator::Or], inner),
        ]
    })
    .boxed()
}

fn spansets() -> impl Strategy<Value = SpansetExpr> {
    let relation = prop::sample::select(vec![
        Relation::Child,
        Relation::Descendant,
        Relation::Parent,
        Relation::Ancestor,
        Relation::Sibling,
    ]);
    let selection = prop::sample::select(vec![
        RelationSelection::Related,
        RelationSelection::NotRelated,
        RelationSelection::BothSides,
    ]);
    let operator = prop_oneof![
        Just(SpansetOperator::And),
        Just(SpansetOperator::Or),
        (relation, selection).prop_map(|(relation, selection)| SpansetOperator::Structural {
            relation,
            selection
        }),
    ]
    .boxed();
    condition()
        .prop_map(SpansetExpr::Filter)
        .prop_recursive(3, 5, 2, move |inner| {
            (operator.clone(), inner.clone(), inner).prop_map(|(operator, left, right)| {
                SpansetExpr::Combined {
                    operator,
                    left: Box::new(left),
                    right: Box::new(right),
                }
            })
        })
}

fn stage() -> impl Strategy<Value = Stage> {
    let argument = prop_oneof![
        attribute().prop_map(Expr::Attribute),
        binary(
            &[BinaryOperator::Divide],
            attribute().prop_map(Expr::Attribute).boxed()
        ),
    ];
    let aggregate = prop_oneof![
        Just(Aggregate::Count),
        argument.clone().prop_map(Aggregate::Avg),
        argument.clone().prop_map(Aggregate::Min),
        argument.clone().prop_map(Aggregate::Max),
        argument.clone().prop_map(Aggregate::Sum),
    ];
    prop_oneof![
        spansets().prop_map(Stage::Spansets),
        argument.prop_map(Stage::GroupBy),
        Just(Stage::Coalesce),
        prop::collection::vec(attribute(), 1..4).prop_map(Stage::Select),
        (aggregate, number_value()).prop_map(|(aggregate, value)| Stage::ScalarFilter {
            aggregate,
            operator: BinaryOperator::GreaterOrEqual,
            value,
        }),
    ]
}

fn pipeline() -> impl Strategy<Value = Pipeline> {
    (spansets(), prop::collection::vec(stage(), 0..3))
        .prop_map(|(spansets, stages)| Pipeline { spansets, stages })
}

fn metrics() -> impl Strategy<Value = MetricsExpr> {
    let function = prop_oneof![
        Just(Function::Rate),
        Just(Function::CountOverTime),
        attribute().prop_map(Function::MinOverTime),
        attribute().prop_map(Function::MaxOverTime),
        attribute().prop_map(Function::AvgOverTime),
        attribute().prop_map(Function::SumOverTime),
        attribute().prop_map(Function::HistogramOverTime),
        (attribute(), prop::collection::vec(0.0..=1.0, 1..3))
            .prop_map(|(attribute, quantiles)| Function::QuantileOverTime(attribute, quantiles)),
    ];
    let by = prop::collection::vec(attribute(), 0..5);
    let query = (pipeline(), function, by).prop_map(|(spans, function, by)| {
        MetricsExpr::Query(MetricsQuery {
            spans,
            function,
            by,
        })
    });
    let operator = prop::sample::select(vec![
        BinaryOperator::Divide,
        BinaryOperator::Power,
        BinaryOperator::Greater,
        BinaryOperator::Subtract,
    ]);
    query.prop_recursive(3, 4, 2, move |inner| {
        let number = prop::num::f64::NORMAL.prop_map(MetricsExpr::Number);
        prop_oneof![
            (
                operator.clone(),
                inner.clone(),
                prop_oneof![inner.clone(), number]
            )
                .prop_map(|(operator, left, right)| MetricsExpr::Binary {
                    operator,
                    left: Box::new(left),
                    right: Box::new(right),
                }),
            (inner, 1..100_usize, any::<bool>()).prop_map(|(series, count, is_bottom)| {
                MetricsExpr::Top {
                    series: Box::new(series),
                    count,
                    is_bottom,
                }
            }),
        ]
    })
}

fn compare() -> impl Strategy<Value = MetricsExpr> {
    let period = prop::option::of((1..1000_u64, 1000..2000_u64));
    (pipeline(), condition(), 1..100_usize, period).prop_map(|(spans, selection, top, period)| {
        let function = Function::Compare {
            selection,
            top,
            period,
        };
        MetricsExpr::Query(MetricsQuery {
            spans,
            function,
            by: Vec::new(),
        })
    })
}

fn query() -> impl Strategy<Value = Query> {
    let body = prop_oneof![
        pipeline().prop_map(Body::Spans),
        metrics().prop_map(Body::Metrics),
        compare().prop_map(Body::Metrics),
    ];
    let hint = ("[a-z_]{1,8}", number_value()).prop_map(|(name, value)| Hint { name, value });
    (body, prop::collection::vec(hint, 0..3)).prop_map(|(body, hints)| Query { body, hints })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    /// forall trees: the printed text parses to the same tree.
    #[test]
    fn printed_tree_parses_to_the_same_tree(query in query()) {
        let text = query.to_string();
        match parse(&text) {
            Ok(parsed) => prop_assert!(parsed == query, "{text} was parsed as {parsed}"),
            Err(error) => prop_assert!(false, "{error}: {text}"),
        }
    }
}

#[test]
fn printed_text_has_only_the_parentheses_that_it_needs() {
    for (text, expected) in [
        ("{}|rate()by(name)", "{ } | rate() by (name)"),
        (
            "{(name=`a`)&&((duration>90s))} | by(name) | count()>2",
            "{ name = \"a\" && duration > 90s } | by(name) | count() > 2",
        ),
        ("{ .a + (.b * 2) > -(.c) }", "{ .a + .b * 2 > -.c }"),
        (
            "{ (-2) ^ 2 = .a - (.b - .c) }",
            "{ (-2) ^ 2 = .a - (.b - .c) }",
        ),
        (
            "{} | rate() * 100 > 1.50 | topk(3) with(exemplars=false)",
            "((({ } | rate()) * 100) > 1.5) | topk(3) with (exemplars=false)",
        ),
    ] {
        assert_eq!(parse(text).unwrap().to_string(), expected);
    }
}
