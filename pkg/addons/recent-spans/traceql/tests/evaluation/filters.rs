use query_syntax::Value;
use query_syntax::tag_condition;
use spanmill_traceql::Options;

use crate::shop::{evaluate, instant, lines, span};
use crate::spans::{Span, text};

fn numbers(numbers: &[i64]) -> Value {
    Value::Array(numbers.iter().map(|number| Value::Int(*number)).collect())
}

/// Returns the names of the matching spans.
fn names(query: &str, spans: &[Span]) -> Vec<String> {
    let query = format!("{query} | count_over_time() by (name)");
    let lines = lines(&evaluate(&query, instant(), Options::default(), spans).unwrap());
    lines
        .iter()
        .map(|line| line.split('"').nth(1).unwrap().to_owned())
        .collect()
}

#[test]
fn filters_select_the_spans_that_the_specification_names() {
    let spans = [
        span(1, 1, 0, "int", 1, 10).with("v", Value::Int(500)),
        span(2, 1, 0, "float", 1, 10).with("v", Value::Float(500.0)),
        span(3, 1, 0, "string", 1, 10).with("v", text("500")),
        span(4, 1, 0, "zero", 1, 12_000).with("v", Value::Int(0)),
        span(5, 1, 0, "list", 1, 10).with("v", numbers(&[1, 500])),
        span(6, 1, 0, "huge", 1, 10).with("v", Value::Int(1 << 53)),
        span(7, 1, 0, "bytes", 1, 10).with("v", Value::Array([].into())),
        span(8, 1, 0, "none", 1, -3),
        span(9, 1, 0, "events", 1, 10)
            .with_event("exception", "type", text("Timeout"))
            .with_event("retry", "type", text("Reset")),
    ];
    let cases: &[(&str, &[&str])] = &[
        // Numbers compare by value, but not with strings.
        ("{ span.v = 500 }", &["float", "int", "list"]),
        ("{ span.v = 500.0 }", &["float", "int", "list"]),
        ("{ span.v = \"500\" }", &["string"]),
        ("{ span.v < 0.5 }", &["zero"]),
        (
            "{ span.v > 499.5 && span.v <= 500 }",
            &["float", "int", "list"],
        ),
        // A missing value satisfies no comparison, and `!` is true for it.
        ("{ span.v != 500 }", &["huge", "list", "zero"]),
        (
            "{ !(span.v = 500) }",
            &["bytes", "events", "huge", "none", "string", "zero"],
        ),
        ("{ span.v = nil }", &["events", "none"]),
        (
            "{ span.v != nil }",
            &["float", "huge", "int", "list", "string", "zero"],
        ),
        // No calculation can fail or take long.
        ("{ 10 / span.v > 1 }", &[]),
        ("{ 10 / span.v >= 0 }", &["float", "huge", "int"]),
        ("{ 10 % span.v = 10 }", &["float", "huge", "int"]),
        ("{ span.v ^ 2 = 250000 }", &["float", "int"]),
        ("{ span.v / 3 = 166 }", &["int"]),
        // Durations.
        ("{ duration / 2 > 5s }", &["zero"]),
        (
            "{ duration > 0.5 && duration < 1s }",
            &["bytes", "events", "float", "huge", "int", "list", "string"],
        ),
        ("{ duration < 1ms }", &[]),
        // Patterns match the whole string.
        ("{ name =~ \"int\" }", &["int"]),
        ("{ name =~ \"in\" }", &[]),
        ("{ name !~ \".*[en].*\" }", &["float", "list"]),
        // Conditions on events hold for the same event.
        (
            "{ event:name = \"exception\" && event.type = \"Timeout\" }",
            &["events"],
        ),
        (
            "{ event:name = \"exception\" && event.type = \"Reset\" }",
            &[],
        ),
        (
            "{ event:name != \"exception\" && name = \"none\" }",
            &["none"],
        ),
    ];
    for (query, expected) in cases {
        assert_eq!(names(query, &spans), *expected, "{query}");
    }
}

#[test]
fn an_attribute_without_scope_is_that_of_the_span_before_that_of_the_resource() {
    let mut spans = [
        span(1, 1, 0, "own", 1, 10).with("environment", text("override")),
        span(2, 1, 0, "inherited", 1, 10),
    ];
    spans.iter_mut().for_each(|span| {
        span.resource
            .push(("environment".to_owned(), text("production")))
    });

    assert_eq!(
        names("{ .environment = \"production\" }", &spans),
        ["inherited"]
    );
    assert_eq!(
        names("{ resource.environment = \"production\" }", &spans),
        ["inherited", "own"]
    );
}

#[test]
fn structural_operators_select_by_the_position_in_the_trace() {
    // A has the children B and C. B has the child D. X has an unknown parent, and Y itself.
    let spans = [
        span(1, 1, 0, "A", 1, 10),
        span(1, 2, 1, "B", 1, 10),
        span(1, 3, 1, "C", 1, 10),
        span(1, 4, 2, "D", 1, 10),
        span(1, 5, 99, "X", 1, 10),
        span(1, 6, 6, "Y", 1, 10),
        span(2, 1, 0, "E", 1, 10),
    ];
    let cases: &[(&str, &[&str])] = &[
        ("{ name = \"A\" } > { }", &["B", "C"]),
        ("{ name = \"A\" } >> { }", &["B", "C", "D"]),
        ("{ name = \"D\" } < { }", &["B"]),
        ("{ name = \"D\" } << { }", &["A", "B"]),
        ("{ name = \"B\" } ~ { }", &["C"]),
        ("{ name = \"A\" } !>> { }", &["A", "E", "X", "Y"]),
        ("{ name = \"A\" } &> { name = \"C\" }", &["A", "C"]),
        ("{ } > { name =~ \"X|Y\" }", &[]),
        ("{ name = \"A\" } && { name = \"D\" }", &["A", "D"]),
        ("{ name = \"A\" } && { name = \"E\" }", &[]),
        ("{ name = \"A\" } || { name = \"E\" }", &["A", "E"]),
        ("{ nestedSetParent < 0 }", &["A", "E"]),
        ("{ nestedSetParent = 0 }", &["X", "Y"]),
        ("{ nestedSetRight - nestedSetLeft = 1 }", &["C", "D", "E"]),
        (
            "{ rootName = \"A\" && name != \"A\" }",
            &["B", "C", "D", "X", "Y"],
        ),
        ("{ } | count() = 1", &["E"]),
        (
            "({ kind = server } | count() > 0) && ({ name =~ `B|C` } | count() > 1)",
            &["A", "B", "C"],
        ),
        ("({ kind = server } | count() > 1) && { }", &[]),
        (
            "({ } | count() = 1) || ({ name = `D` } | count() = 1)",
            &["D", "E"],
        ),
        (
            "({ name =~ `B|C` } | count() = 1 + 1) > ({ } | count() > 2)",
            &["D"],
        ),
        (
            "{ } | by(kind) | ({ } | by(name) | coalesce() | count() = 1)",
            &["A", "E"],
        ),
        ("{ } | by(kind) | count() = 1", &["A", "E"]),
        (
            "{ name != \"A\" } | { kind = client } | max(duration) > 5ms",
            &["B", "C", "D", "X", "Y"],
        ),
    ];
    for (query, expected) in cases {
        assert_eq!(names(query, &spans), *expected, "{query}");
    }
}

#[test]
fn tags_find_intrinsics_and_values_of_any_type() {
    let spans = [
        span(1, 1, 0, "int", 1, 10)
            .with("v", Value::Int(500))
            .failed(),
        span(1, 2, 1, "text", 1, 10)
            .with("v", text("500"))
            .with("status", text("paid")),
        span(1, 3, 1, "float", 1, 10).with("v", Value::Float(-0.5)),
        span(1, 4, 1, "flag", 1, 10).with("a \"b\"", Value::Bool(true)),
    ];
    let cases: &[(&str, &str, &[&str])] = &[
        ("name", "float", &["float"]),
        ("status", "error", &["int"]),
        ("status", "paid", &["text"]),
        ("kind", "server", &["int"]),
        ("v", "500", &["int", "text"]),
        ("v", "-0.5", &["float"]),
        ("a \"b\"", "true", &["flag"]),
        ("v", "NaN", &[]),
        ("v", "12e34", &[]),
    ];
    for (key, value, expected) in cases {
        let query = format!("{{ {} }}", tag_condition(key, value));
        assert_eq!(names(&query, &spans), *expected, "{query}");
    }
}
