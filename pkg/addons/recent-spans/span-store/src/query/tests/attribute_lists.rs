//! Lists of attribute names and values.

use query_syntax::ast::{Attribute, Body, Pipeline, SpansetExpr};
use query_syntax::value::Kind;

use super::*;

fn condition(filter: &str) -> query_syntax::ast::Expr {
    match query_syntax::parse(filter).unwrap().body {
        Body::Spans(Pipeline {
            spansets: SpansetExpr::Filter(expression),
            ..
        }) => expression,
        other => panic!("{other:?}"),
    }
}

#[test]
fn attributes_of_blocks_and_of_the_log_are_listed() {
    let store = Store::with_pushes(&traces(&["a", "b", "b", "c"]), 0b0011);
    let names = runner().attribute_names(&store.scope()).unwrap().part;
    let expected = [
        (Scope::Span, "region"),
        (Scope::Span, "size"),
        (Scope::Resource, "service.name"),
        (Scope::Event, "reason"),
    ];
    let names: Vec<_> = names
        .iter()
        .map(|(scope, name)| (*scope, &**name))
        .collect();
    assert_eq!(names, expected);
}

#[test]
fn values_of_an_attribute_are_listed_and_filtered() {
    let store = Store::with_pushes(&traces(&["a", "b", "b", "c"]), 0b0011);
    let texts = |values: &[&str]| -> Vec<Value> {
        values
            .iter()
            .map(|value| Value::String((*value).into()))
            .collect()
    };
    for (field, filter, expected) in [
        ("span.region", None, texts(&["a", "b", "c"])),
        (".region", None, texts(&["a", "b", "c"])),
        ("event.reason", None, texts(&["a", "b", "c"])),
        ("name", None, texts(&["a", "b", "c"])),
        ("rootServiceName", None, texts(&["shop"])),
        ("kind", None, vec![Value::Kind(Kind::Server)]),
        ("span.size", Some("{ name = `c` }"), vec![Value::Int(3)]),
        ("span.region", Some("{ span.size > 0 }"), texts(&["b", "c"])),
        (
            "kind",
            Some("{ name = `a` }"),
            vec![Value::Kind(Kind::Server)],
        ),
    ] {
        let attribute = Attribute::parse(field).unwrap();
        let filter = filter.map(condition);
        let scope = store.scope();
        let values = runner().attribute_values(&attribute.field, filter.as_ref(), 10, &scope);
        assert_eq!(values.unwrap().part, expected, "{field}");
    }
}

#[test]
fn names_and_elements_of_lists_follow_the_filter() {
    let push = |(trace, name): (u8, &str)| {
        let mut span = span(trace, 1, 0, START_NS, name);
        span.attributes = vec![list(
            &format!("of.{name}"),
            [1, 2, 1].map(any_value::Value::IntValue),
        )];
        span.events = vec![span::Event {
            attributes: vec![int(name, 1)],
            ..span::Event::default()
        }];
        vec![service(name, vec![span])]
    };
    let filter = condition("{ resource.service.name = `a` && span.missing = nil }");
    let expected = AttributeNames::from([
        (Scope::Span, "of.a".into()),
        (Scope::Resource, "service.name".into()),
        (Scope::Event, "a".into()),
    ]);
    for blocks in 0..4 {
        let store = Store::with_pushes(&[(1, "b"), (2, "a")].map(push), blocks);
        let names = runner().matching_attribute_names(Some(&filter), &store.scope());
        assert_eq!(names.unwrap().part, expected, "{blocks}");
        let field = Attribute::parse("span.of.a").unwrap().field;
        let values = runner().attribute_values(&field, Some(&filter), 10, &store.scope());
        assert_eq!(values.unwrap().part, [1, 2].map(Value::Int), "{blocks}");
    }
}

#[test]
fn thousands_of_names_are_listed_without_loading_their_columns() {
    let mut span = span(1, 1, 0, START_NS, "a");
    span.attributes = (0..2_500).map(|key| int(&format!("k{key}"), 1)).collect();
    let store = Store::with_pushes(&[vec![service("shop", vec![span])]], 0);
    let filter = condition("{ span.k2499 = 1 }");
    let names = runner().matching_attribute_names(Some(&filter), &store.scope());
    assert_eq!(names.unwrap().part.len(), 2_501);
}
