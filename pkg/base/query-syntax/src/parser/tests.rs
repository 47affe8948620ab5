use super::{MAX_QUERY_BYTES, parse};
use crate::ast::Attribute;

/// Returns the message for a wrong query.
fn error(text: &str) -> String {
    match parse(text) {
        Ok(query) => panic!("{text} was parsed: {query}"),
        Err(error) => error.to_string(),
    }
}

#[test]
fn mistakes_are_described_with_their_position() {
    for (text, expected) in [
        (
            "",
            "1: found the end of the query, expected spans in braces, as in `{ status = error }`",
        ),
        (
            "rate()",
            "1: found `rate`, expected spans in braces, as in `{ status = error }`",
        ),
        ("{} | rate(1)", "11: found `1`, expected `)`"),
        (
            "{} rate()",
            "4: found `rate`, expected an operator, `|`, `with(...)` or the end of the query",
        ),
        (
            "{ name = } | rate()",
            "10: found `}`, expected a field or a value",
        ),
        (
            "{ name = \"a } | rate()",
            "10: this string does not end, expected `\"`",
        ),
        (
            "{ name = 'a' } | rate()",
            "10: found `'`, which has no meaning here: strings are written in double quotes",
        ),
        ("{ .foo == 1 } | rate()", "8: found `==`, expected `=`"),
        (
            "{ name = 5 } | rate()",
            "10: `5` is a number, but `name` is a string",
        ),
        (
            "{ status = server } | rate()",
            "12: `server` is a kind, but `status` is a status",
        ),
        (
            "{ status > ok } | rate()",
            "3: `status` is a status, expected a number or a string; compare it with `=` or `!=`",
        ),
        (
            "{ .a = true && .b > true }",
            "21: `true` is true or false, expected a number or a string; compare it with `=` or `!=`",
        ),
        (
            "{ span.a =~ \"(\" } | rate()",
            "13: this is not a regular expression: unclosed group",
        ),
        (
            "{ span.a =~ 5 } | rate()",
            "13: `5` is a number, expected a regular expression in quotes",
        ),
        (
            "{ kind =~ \"s.*\" } | rate()",
            "3: `kind` is a kind, expected a string, because `=~` and `!~` match text",
        ),
        (
            "{ name = nil } | rate()",
            "3: `name` is never nil, expected an attribute that spans may lack",
        ),
        (
            "{ nil = resource.service.name }",
            "9: `resource.service.name` is never nil, expected an attribute that spans may lack",
        ),
        (
            "{ nil = nil }",
            "9: `nil` is no value, expected an attribute to compare with nil",
        ),
        (
            "{ name } | rate()",
            "3: `name` is a string, expected a condition such as `status = error`",
        ),
        (
            "{ 1 + 1 } | rate()",
            "3: `1 + 1` is a number, expected a condition such as `status = error`",
        ),
        (
            "{ name + 1 = 2 } | rate()",
            "3: `name` is a string, expected a number or a duration",
        ),
        (
            "{ !(name) }",
            "4: `(name)` is a string, expected a condition such as `status = error`",
        ),
        (
            "{ parent.name = \"x\" } | rate()",
            "3: found `parent.`, expected a field of the span itself; `{ ... } > { ... }` finds spans by their parent",
        ),
        (
            "{ childCount > 1 } | rate()",
            "3: found `childCount`, expected a field such as `name`, `span.childCount` or `.childCount`",
        ),
        (
            "{ span:foo = 1 }",
            "3: found `span:foo`, expected a field such as `span:name`",
        ),
        (
            "{ trace.x = 1 } | rate()",
            "3: found `trace`, expected a field such as `name`, `span.trace` or `.trace`",
        ),
        (
            "{ .foo in (1,2) } | rate()",
            "8: found `in`, expected `}` or an operator such as `=` or `&&`",
        ),
        (
            "{ . = 1 } | rate()",
            "4: expected the name of an attribute after the dot",
        ),
        (
            "{ name = \"ä\" } | rate() # x",
            "25: found `#`, which has no meaning here",
        ),
        (
            "{} | rate() by ()",
            "17: found `)`, expected a field such as `name`, `span.http.route` or `.http.route`",
        ),
        ("{} | rate() by name", "16: found `name`, expected `(`"),
        (
            "{} | rate() by(undefined)",
            "16: found `undefined`, expected a field such as `name`, `span.undefined` or `.undefined`",
        ),
        (
            "{} | rate() by (.a,.b,.c,.d,.e,.f)",
            "13: found 6 fields, expected at most 5 for this function",
        ),
        (
            "{} | avg_over_time(duration) by (name,kind,status,.a,.b)",
            "30: found 5 fields, expected at most 4 for this function",
        ),
        (
            "{} | foo()",
            "6: found `foo`, expected a metrics function such as `rate()`, or a stage such as `{ ... }`, `by(...)`, `select(...)` or `count() > 1`",
        ),
        (
            "{} | by(1) | rate()",
            "9: `1` is a number, expected a field of the spans such as `name`",
        ),
        (
            "{} | avg(name) > 1 | rate()",
            "10: `name` is a string, expected a number or a duration",
        ),
        (
            "{} | count() | rate()",
            "14: found `|`, expected a comparison, as in `count() > 1`",
        ),
        (
            "{} | count() > \"x\" | rate()",
            "16: expected a number or a duration",
        ),
        (
            "{} | count() > 1 / 0",
            "16: expected a number or a duration",
        ),
        (
            "{} | count() > 1 + .a",
            "16: expected a number or a duration",
        ),
        (
            "{} && ({} | rate())",
            "7: found a metrics query, expected spans here",
        ),
        (
            "{} | quantile_over_time(duration)",
            "33: found `)`, expected `,`",
        ),
        (
            "{} | quantile_over_time(duration, 95)",
            "35: found `95`, expected a quantile from 0 to 1, such as 0.9",
        ),
        (
            "{} | compare({ status = error }, 0)",
            "34: found `0`, expected a number of values above 0",
        ),
        (
            "{} | compare({ status = error }, 5, 10, 5)",
            "41: expected an end that is after the start",
        ),
        (
            "{} | compare({ status = error }) | topk(2)",
            "34: found `|`, expected the end of the query, because `compare()` has no stages",
        ),
        (
            "({} | compare({ status = error })) > 2",
            "36: the result of `compare()` has no operators",
        ),
        (
            "{} | rate() | topk(0)",
            "20: found `0`, expected a number of series above 0",
        ),
        (
            "{} | rate() / {} | rate()",
            "15: found `{`, expected a number, or a query in parentheses",
        ),
        (
            "{} | rate() / ({})",
            "15: expected a query with a metrics function here",
        ),
        (
            "5 * 2",
            "1: found only a number, expected a query such as `{ } | rate()`",
        ),
        (
            "({} | rate()) + 1 / 0",
            "19: found two constants, expected the result of a query or a calculation that gives a number",
        ),
        (
            "{} | rate() with()",
            "18: found `)`, expected the name of a hint, as in `with(exemplars=10)`",
        ),
        ("{} | rate() with(sample)", "24: found `)`, expected `=`"),
    ] {
        assert_eq!(error(text), format!("line 1, column {expected}"), "{text}");
    }
}

#[test]
fn excerpt_points_at_the_mistake() {
    let error = parse("{ status = error } // failed\n  | rate() by (name,\n\tfoo)").unwrap_err();
    assert_eq!((error.line, error.column), (3, 2));
    assert_eq!(error.excerpt(), " foo)\n ^");

    let text = format!("{{ .{} = }}", "x".repeat(1000));
    let column = text.len();
    let error = parse(&text).unwrap_err();
    assert_eq!((error.line, error.column), (1, column));
    assert_eq!(
        error.excerpt(),
        format!("{} = }}\n{:>51}", "x".repeat(47), '^')
    );
}

#[test]
fn operators_group_by_precedence_and_from_the_left() {
    for (text, expected) in [
        ("{ .a || .b && .c }", "{ (.a || .b) && .c }"),
        ("{ .a && .b || .c && .d }", "{ ((.a && .b) || .c) && .d }"),
        ("{ .a = 1 + 2 * .b - 3 }", "{ .a = (1 + (2 * .b)) - 3 }"),
        ("{ .a = 2 ^ .b ^ 0 }", "{ .a = 2 ^ (.b ^ 0) }"),
        ("{ .a = -.b ^ 2 * 3 }", "{ .a = (-(.b ^ 2)) * 3 }"),
        ("{ !.a = .b }", "{ (!.a) = .b }"),
        (
            "{} | avg(duration) > 2 * 50ms",
            "{} | avg(duration) > 100ms",
        ),
        (
            "({} | by(name)) | count() > 1",
            "{} | by(name) | count() > 1",
        ),
        (
            "{} | rate() by (name) | topk(10) | bottomk(3)",
            "({} | rate() by (name) | topk(10)) | bottomk(3)",
        ),
        ("{ .a } || { .b } && { .c }", "({ .a } || { .b }) && { .c }"),
        (
            "{ .a } && { .b } >> { .c } > { .d }",
            "{ .a } && (({ .b } >> { .c }) > { .d })",
        ),
        ("{} | rate() + 1 * 2 > 3", "(({} | rate()) + 2) > 3"),
        ("{} | rate() > 1 | topk(2)", "(({} | rate()) > 1) | topk(2)"),
        (
            "{} | rate() | topk(2) > 1m",
            "(({} | rate()) | topk(2)) > 60",
        ),
        (
            "100 * ({} | rate()) / ({} | rate())",
            "(100 * ({} | rate())) / ({} | rate())",
        ),
    ] {
        assert_eq!(parse(text), parse(expected), "{text}");
        assert!(parse(text).is_ok(), "{text}");
    }
    assert_ne!(parse("{ .a || .b && .c }"), parse("{ .a || (.b && .c) }"));
}

#[test]
fn queries_of_grafana_are_valid() {
    for text in [
        "{nestedSetParent<0 && true && status=error} | rate()  with(sample=true)",
        "{nestedSetParent<0 && true} | histogram_over_time(duration) with(sample=true)",
        "{true && span.http.response.status_code != nil} | rate() by(span.http.response.status_code)",
        "{kind=server && true} | quantile_over_time(duration, 0.9) by(resource.service.name)",
        "{true} | compare({duration >= 100ms && duration <= 2s}, 10, 1700000000000000000, 1700000600000000000)",
        "({nestedSetParent<0 && status = error} &>> { status = error }) || ({status = error}) | select(status, resource.service.name, name, nestedSetParent, nestedSetLeft, nestedSetRight)",
        "{status = error} | select(resource.service.name, event.exception.message,event.exception.type) with(most_recent=true)",
        "by(resource.service.name) | count() > 3 | count_over_time()",
        "{}|{.a.=.5}||{.\"b c\"!=nil}|coalesce()|avg(span.items*2)>-1.5|rate()",
    ] {
        assert_eq!(parse(text).map(|_| ()), Ok(()), "{text}");
    }
}

#[test]
fn field_is_parsed_alone() {
    assert_eq!(
        Attribute::parse(" span.\"a b\" ").unwrap().text,
        "span.\"a b\""
    );
    assert_eq!(
        Attribute::parse("service.name").unwrap_err().to_string(),
        "line 1, column 1: found `service`, expected a field such as `name`, `span.service` or `.service`"
    );
    assert!(Attribute::parse("name, kind").is_err());
}

#[test]
fn size_and_depth_of_a_query_are_limited() {
    let times = |count: usize, text: &str| text.repeat(count);
    for (name, text, expected) in [
        (
            "bytes",
            times(MAX_QUERY_BYTES + 1, " "),
            "the query is longer than 131072 bytes",
        ),
        (
            "parentheses",
            times(60_000, "("),
            "the query has more than 50 levels",
        ),
        (
            "inner parentheses",
            format!("{{{}", times(60_000, "(")),
            "the query has more than 50 levels",
        ),
        (
            "not",
            format!("{{{}.a}}", times(60_000, "!")),
            "the query has more than 50 levels",
        ),
        (
            "minus",
            format!("{{{}.a}}", times(60_000, "-")),
            "the query has more than 50 levels",
        ),
        (
            "power",
            format!("{{{}.a}}", times(40_000, "2^")),
            "the query has more than 50 levels",
        ),
        (
            "sum",
            format!("{{{}.a}}", times(40_000, "1+")),
            "the expression has more than 50 levels",
        ),
        (
            "spansets",
            times(30_000, "{}&&"),
            "the query combines more than 100 spansets or results",
        ),
        (
            "numbers",
            times(40_000, "1+"),
            "the query combines more than 100 spansets or results",
        ),
        (
            "patterns",
            format!("{{{}}}", times(101, ".a=~`a`||")),
            "the query has more than 100 regular expressions",
        ),
    ] {
        // On a thread with the default stack of 2 MiB.
        let message = std::thread::spawn(move || error(&text)).join().unwrap();
        assert!(message.ends_with(expected), "{name}: {message}");
    }
}

#[test]
fn query_may_have_thousands_of_conditions() {
    let text = format!(
        "{{ {} }}",
        vec!["trace:id = \"f25ba6a977920ffe4c43a6df93657dc6\""; 2500].join(" || ")
    );
    assert_eq!(parse(&parse(&text).unwrap().to_string()), parse(&text));
}

#[test]
fn setting_has_no_total_limit_for_patterns_and_parses_in_a_stopped_job() {
    let text = format!("{{ {} }}", [r"name =~ `\pL{1,30}`"; 6].join(" || "));
    assert!(
        crate::parse(&text)
            .unwrap_err()
            .to_string()
            .contains("size limit")
    );
    let in_stopped_job = || {
        scheduler::reserve(usize::MAX).unwrap_err();
        (
            crate::parse_setting(&text).is_ok(),
            scheduler::checkpoint().is_ok(),
        )
    };
    let ran =
        scheduler::Scheduler::default().run_here("a", scheduler::JobClass::REQUEST, in_stopped_job);
    assert_eq!(ran, Ok((true, false)));
}

#[test]
fn patterns_of_a_query_share_the_size_limit() {
    let query = |count| {
        crate::parse(&format!(
            "{{ {} }}",
            vec![r"name =~ `\pL{40}`"; count].join(" || ")
        ))
    };
    assert!(query(2).is_ok());
    assert!(query(20).unwrap_err().message.contains("size limit"));
}
