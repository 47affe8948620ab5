use api::services::{RequestHistory, ServiceSummary};

use super::*;

fn sample_response() -> ServiceResponse {
    ServiceResponse {
        service: ServiceSummary {
            name: "cart".to_owned(),
            history: RequestHistory {
                step_seconds: 15.0,
                per_second: vec![Some(1.0), Some(2.0)],
                ..RequestHistory::default()
            },
            ..ServiceSummary::default()
        },
        traces: vec![TraceSummary {
            trace_id: "0af7651916cd43dd8448eb211c80319c".to_owned(),
            is_error: true,
            ..TraceSummary::default()
        }],
        queries: vec![PromqlQuery {
            title: PromqlQuery::REQUESTS.to_owned(),
            promql: "sum(rate(x{service=\"</pre>\"}[5m]))".to_owned(),
        }],
        ..ServiceResponse::default()
    }
}

#[test]
fn trace_is_a_link_or_can_be_copied() {
    let mut response = sample_response();
    let page_without = page(&Frame::default(), &response);
    let id = "id=\"trace-0\">0af7651916cd43dd8448eb211c80319c<";
    assert!(page_without.contains(id) && page_without.contains("ui.trace_url"));
    response.traces[0].url = Some("https://traces.example.com/?id=\"1\"".to_owned());
    let page_with = page(&Frame::default(), &response);
    let link = "<a href=\"https://traces.example.com/?id=&quot;1&quot;\"";
    assert!(page_with.contains(link) && !page_with.contains("ui.trace_url"));
}

#[test]
fn chart_copies_its_own_query() {
    let page = page(&Frame::default(), &sample_response());
    assert_eq!(page.matches("data-copy=\"query-0\">Copy PromQL").count(), 1);
    let query = "id=\"query-0\">sum(rate(x{service=&quot;&lt;/pre&gt;&quot;}[5m]))<";
    assert!(page.contains(query), "{page}");
}

#[test]
fn missing_data_says_which_setting_brings_it() {
    let mut response = sample_response();
    response.service.unconnected = Some(Unconnected::ProcessorOff);
    let off = page(&Frame::default(), &response);
    assert!(
        off.contains("span_metrics.enable_target_info: true"),
        "{off}"
    );
    assert!(
        off.contains("does not have the processor service-graphs"),
        "{off}"
    );
    response.has_target_info = true;
    let on = page(&Frame::default(), &response);
    assert!(!on.contains("enable_target_info"), "{on}");
}

#[test]
fn database_has_callers_and_no_endpoints() {
    let mut response = sample_response();
    response.service.kind = NodeKind::Database;
    let page = page(&Frame::default(), &response);
    assert!(
        page.contains("Called by") && !page.contains("Endpoints"),
        "{page}"
    );
}

#[test]
fn discrepancy_has_its_numbers_and_says_what_to_do() {
    let mut response = sample_response();
    assert!(!page(&Frame::default(), &response).contains("trace-span"));
    for (is_of_failures, want) in [
        (false, "40 calls from other services, but 1 request."),
        (
            true,
            "40 failed calls from other services, but 1 failed request.",
        ),
    ] {
        response.discrepancy = Some(Discrepancy {
            is_of_failures,
            period_seconds: 90.0,
            calls: 39.9,
            requests: 1.0,
        });
        let page = page(&Frame::default(), &response);
        assert!(
            page.contains(want) && page.contains("spanmillctl trace-span"),
            "{page}"
        );
    }
}
