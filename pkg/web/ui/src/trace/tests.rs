use super::*;

fn span(id: &str, parent: &str, service: &str, (start_ms, end_ms): (u64, u64)) -> Span {
    Span {
        id: id.to_owned(),
        parent_id: (!parent.is_empty()).then(|| parent.to_owned()),
        source: Arc::new(Source {
            service: service.to_owned(),
            ..Source::default()
        }),
        name: format!("work of {id}"),
        start_ns: start_ms * 1_000_000,
        duration_ns: (end_ms - start_ms) * 1_000_000,
        ..Span::default()
    }
}

fn trace(spans: Vec<Span>) -> Trace {
    Trace {
        id: "0af7".to_owned(),
        spans,
        ..Trace::default()
    }
}

/// The ids in the order of the page, with their depth, and `?` if the parent is missing.
fn outline(spans: &[Span]) -> Vec<String> {
    let rows = Tree::of(spans).rows;
    let mark = |row: &Row| if row.lacks_parent { "?" } else { "" };
    rows.iter()
        .map(|row| format!("{}{}{}", row.depth, spans[row.span].id, mark(row)))
        .collect()
}

#[test]
fn children_follow_their_parent_by_time_and_lost_ones_come_last() {
    let spans = [
        span("lost", "gone", "b", (0, 2)),
        span("late", "root", "b", (5, 9)),
        span("below", "early", "c", (3, 4)),
        span("root", "", "a", (1, 10)),
        span("early", "root", "b", (2, 5)),
    ];
    assert_eq!(
        outline(&spans),
        ["0root", "1early", "2below", "1late", "0lost?"]
    );
}

#[test]
fn loops_and_long_chains_are_shown_completely() {
    let spans = [
        span("a", "b", "x", (0, 9)),
        span("b", "a", "x", (1, 5)),
        span("self", "self", "x", (2, 3)),
    ];
    assert_eq!(outline(&spans), ["0self?", "0a?", "1b"]);
    let chain: Vec<_> = (0..100_000)
        .map(|at: u32| {
            span(
                &at.to_string(),
                &at.checked_sub(1)
                    .map(|it| it.to_string())
                    .unwrap_or_default(),
                "x",
                (0, 1),
            )
        })
        .collect();
    assert_eq!(outline(&chain).len(), 100_000);
}

#[test]
fn own_time_is_the_time_without_running_children() {
    let spans = [
        span("root", "", "a", (0, 100)),
        span("one", "root", "b", (10, 40)),
        span("two", "root", "b", (30, 60)),
        // It ends after its parent.
        span("three", "root", "b", (90, 150)),
    ];
    let own: Vec<_> = Tree::of(&spans)
        .own_ns
        .iter()
        .map(|own| own / 1_000_000)
        .collect();
    assert_eq!(own, [40, 30, 30, 60]);
}

#[test]
fn bars_are_on_one_axis_and_text_is_escaped() {
    let mut failed = span("two", "one", "<db>", (50, 75));
    failed.is_error = true;
    failed.status_message = "<timeout>".to_owned();
    failed.attributes.push(Attribute {
        key: "db.query.text".to_owned(),
        value: "SELECT '<x>'".to_owned(),
        same: Some("{ a = \"b\" }".to_owned()),
    });
    let trace = trace(vec![span("one", "", "shop", (0, 100)), failed]);
    let page = page(&Frame::default(), &trace, Some("two"));
    assert!(page.contains("x=\"50.00%\" width=\"25.00%\""), "{page}");
    assert!(page.contains("id=\"span-two\" open"), "{page}");
    assert!(
        page.contains("✕ error") && page.contains("&lt;timeout&gt;"),
        "{page}"
    );
    assert!(
        page.contains("SELECT '&lt;x&gt;'") && !page.contains("<db>"),
        "{page}"
    );
    assert!(
        page.contains("/query?q=%7B%20a%20%3D%20%22b%22%20%7D"),
        "{page}"
    );
    assert!(!page.contains("not stored"), "{page}");
}

#[test]
fn spans_without_their_parent_are_explained() {
    let trace = trace(vec![span("one", "gone", "shop", (0, 0))]);
    let page = page(&Frame::default(), &trace, None);
    assert!(
        page.contains("1 span has a parent that is not stored."),
        "{page}"
    );
    assert!(
        page.contains(">no parent<") && !page.contains("NaN"),
        "{page}"
    );
    assert!(page.contains("<h1>"), "{page}");
}

#[test]
fn spans_without_a_start_time_do_not_overflow_the_shares() {
    // Such a span lasts from 1970 until now, and eleven of them exceed 64 bits.
    let spans = (0..40).map(|at| {
        let service = ["a", "b"][at % 2];
        span(&at.to_string(), "", service, (0, 1_700_000_000_000))
    });
    let page = page(&Frame::default(), &trace(spans.collect()), None);
    assert_eq!(page.matches(&percent(0.5)).count(), 2, "{page}");
}
