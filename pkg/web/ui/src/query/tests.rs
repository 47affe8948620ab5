use super::*;

fn request(query: &str) -> Request {
    Request {
        query: query.to_owned(),
        since: "15m".to_owned(),
        ..Request::default()
    }
}

fn frame() -> Frame {
    Frame {
        tenant: Some("acme".to_owned()),
        has_tenants: true,
        sees_all_tenants: true,
        ..Frame::default()
    }
}

fn page_of(request: &Request, outcome: Outcome) -> String {
    let response = Response {
        outcome,
        incomplete: None,
        json_url: Some("/api/search?q=x".to_owned()),
        examples: vec![PreparedQuery {
            title: "All <b>".to_owned(),
            query: "{ }".to_owned(),
        }],
    };
    page(&frame(), request, &response)
}

#[test]
fn form_repeats_the_request_and_escapes_it() {
    let request = Request {
        step: "30s".to_owned(),
        ..request("{ name = \"</textarea>\" }")
    };
    let page = page_of(&request, Outcome::Traces(Traces::default()));
    assert!(
        page.contains(">\n{ name = &quot;&lt;/textarea&gt;&quot; }</textarea>"),
        "{page}"
    );
    assert!(page.contains("<option value=\"15m\" selected>"), "{page}");
    assert!(page.contains("name=\"step\" value=\"30s\""), "{page}");
    assert!(page.contains("name=\"tenant\" value=\"acme\""), "{page}");
    let example = "/query?tenant=acme&amp;q=%7B%20%7D&amp;since=15m&amp;step=30s\"";
    assert!(
        page.contains(example) && page.contains("All &lt;b&gt;"),
        "{page}"
    );
}

#[test]
fn fixed_time_range_stays_in_the_form_and_in_links() {
    let request = Request {
        since: String::new(),
        period: Some((1_700_000_000, 1_700_000_060)),
        ..request("{ }")
    };
    let page = page_of(&request, Outcome::Graph(Graph::default()));
    assert!(
        page.contains("selected>22:13:20 – 22:14:20 UTC</option>"),
        "{page}"
    );
    assert!(
        page.contains("name=\"start\" value=\"1700000000\""),
        "{page}"
    );
    assert!(
        page.contains("&amp;start=1700000000&amp;end=1700000060&amp;show=traces\""),
        "{page}"
    );
}

#[test]
fn mistake_is_marked_and_the_editor_refers_to_it() {
    let problem = Problem {
        message: "expected `}`".to_owned(),
        position: Some((1, 5)),
    };
    let page = page_of(&request("{ a b"), Outcome::Problem(problem));
    assert!(
        page.contains("Line 1, column 5: </strong>expected `}`"),
        "{page}"
    );
    assert!(page.contains("{ a <mark>b</mark>"), "{page}");
    assert!(
        page.contains("aria-describedby=\"problem\" data-line=\"1\" data-column=\"5\""),
        "{page}"
    );
}

#[test]
fn tenants_without_stored_spans_see_the_setting() {
    let page = page_of(&request("{ }"), Outcome::NotStored);
    assert!(
        page.contains("processors: [span-metrics, service-graphs, local-blocks]"),
        "{page}"
    );
    assert!(
        page.contains("<bdi>acme</bdi>") && !page.contains("<textarea"),
        "{page}"
    );
}

#[test]
fn found_spans_link_to_their_place_in_the_trace() {
    let span = FoundSpan {
        id: "00f1".to_owned(),
        name: "GET <x>".to_owned(),
        seconds: 0.012,
        is_error: true,
        attributes: vec![("http.route".to_owned(), "/x".to_owned())],
        ..FoundSpan::default()
    };
    let trace = FoundTrace {
        id: "abc".to_owned(),
        matched: 3,
        matches: vec![span],
        ..FoundTrace::default()
    };
    let found = Traces {
        traces: vec![trace],
        is_limited: false,
    };
    let page = page_of(&request("{ }"), Outcome::Traces(found));
    assert!(
        page.contains("/trace?tenant=acme&amp;id=abc&amp;span=00f1#span-00f1\""),
        "{page}"
    );
    assert!(
        page.contains("GET &lt;x&gt;") && page.contains("and 2 more"),
        "{page}"
    );
    assert!(page.contains("Trace without a root"), "{page}");
}

#[test]
fn comparison_without_differences_says_why() {
    for (selected, others, want) in [
        (0, 9, "No span is selected"),
        (9, 0, "no other spans"),
        (9, 9, "clearly more frequent"),
    ] {
        let comparison = Comparison {
            selected,
            others,
            differences: Vec::new(),
        };
        let page = page_of(&request("{ }"), Outcome::Comparison(comparison));
        assert!(page.contains(want), "{page}");
    }
}
