use api::missing_service::AppliedRule;
use api::services::ServiceSummary;
use api::tenants::DiscardedSpans;

use super::*;

fn sample_response(verdict: Verdict) -> MissingServiceResponse {
    MissingServiceResponse {
        tenant: "acme".to_owned(),
        service: "<script>bank".to_owned(),
        verdict,
        progress: InspectionProgress::Done,
        started_ms: Some(1_700_000_000_000),
        watched_seconds: 30.0,
        spans: 120,
        tenant_spans: 1_120,
        ..MissingServiceResponse::default()
    }
}

fn text(page: &str) -> String {
    let mut text = String::new();
    let mut is_tag = false;
    for character in page.chars() {
        match character {
            '<' => is_tag = true,
            '>' => is_tag = false,
            other if !is_tag => text.push(other),
            _ => {}
        }
    }
    text
}

#[test]
fn a_reason_has_its_setting_and_an_example() {
    let mut response = sample_response(Verdict::NotCounted);
    let processor = |name: &str, counted| InspectedProcessor {
        processor: name.to_owned(),
        is_on: true,
        counted,
        ..InspectedProcessor::default()
    };
    response.processors = vec![
        processor("span-metrics", 120),
        processor("service-graphs", 0),
    ];
    response.findings = vec![Finding {
        processor: "service-graphs".to_owned(),
        reason: "unpaired".to_owned(),
        spans: 120,
        is_problem: true,
        what: "The other side never arrived".to_owned(),
        settings: vec![EffectiveSetting {
            path: "metrics_generator.processor.service_graphs.wait".to_owned(),
            value: "\"10s\"".to_owned(),
            layer: "tenant".to_owned(),
            place: Some("overrides.yaml:7:9".to_owned()),
            ..EffectiveSetting::default()
        }],
        example: Some(SpanExample {
            name: "<script>pay".to_owned(),
            rules: vec![AppliedRule {
                rule: "edge".to_owned(),
                finding: "<script>of its parent".to_owned(),
            }],
            ..SpanExample::default()
        }),
        ..Finding::default()
    }];
    let page = page(&Frame::default(), &response);
    assert_eq!(page.matches("<script").count(), 1, "{page}");
    let text = text(&page);
    for wanted in [
        "bank has metrics, but its calls are missing on the map.",
        "120 spans of this service and 1,000 of others arrived",
        "120 of 120 spans: The other side never arrived",
        "overrides.acme.metrics_generator.processor.service_graphs.wait is &quot;10s&quot;, set in overrides.yaml:7:9",
        "edge &lt;script&gt;of its parent",
    ] {
        assert!(
            text.replace("edge&", "edge &").contains(wanted),
            "{wanted}: {text}"
        );
    }
}

#[test]
fn silence_leads_to_checks_that_fit() {
    let mut response = sample_response(Verdict::NotArrived);
    response.similar = vec!["Bank".to_owned()];
    response.unnamed_spans = 3;
    response.rejected = vec![DiscardedSpans {
        reason: "invalid_trace_id".to_owned(),
        spans: 7,
        ..DiscardedSpans::default()
    }];
    let frame = Frame {
        tenant: Some("acme".to_owned()),
        has_tenants: true,
        ..Frame::default()
    };
    let page = page(&frame, &response);
    let text = text(&page);
    for wanted in [
        "Did you mean Bank?",
        "3 spans without any name",
        "X-Scope-OrgID must be acme",
        "7 spans: The trace id is not 16 bytes",
    ] {
        assert!(text.contains(wanted), "{wanted}: {text}");
    }
    assert!(
        page.contains("/missing?tenant=acme&amp;name=Bank\""),
        "{page}"
    );
    response.progress = InspectionProgress::Recording;
    let early = super::page(&Frame::default(), &response);
    assert!(early.contains("class=\"notice\"") && early.contains("Watching for 30 s"));
}

#[test]
fn steps_name_the_attributes_and_link_to_the_fallback_only_for_operators() {
    for (fallback, sees_all_tenants, wanted, has_link) in [
        (Some("unassigned"), true, "go to unassigned.", true),
        (Some("unassigned"), false, "go to unassigned.", false),
        (None, true, "are discarded.", false),
    ] {
        let mut response = sample_response(Verdict::NotArrived);
        response.tenant_source = Some(api::receivers::TenantSource {
            attributes: vec!["team".to_owned(), "k8s.namespace.name".to_owned()],
            fallback: fallback.map(str::to_owned),
        });
        let frame = Frame {
            has_tenants: true,
            sees_all_tenants,
            ..Frame::default()
        };
        let page = page(&frame, &response);
        let text = text(&page);
        for wanted in ["attribute team, or else k8s.namespace.name names", wanted] {
            assert!(text.contains(wanted), "{wanted}: {text}");
        }
        let link = "/missing?tenant=unassigned&amp;name=%3Cscript%3Ebank";
        assert_eq!(page.contains(link), has_link, "{page}");
    }
}

#[test]
fn services_without_calls_are_offered_first() {
    let service = |name: &str, unconnected| ServiceSummary {
        name: name.to_owned(),
        unconnected,
        ..ServiceSummary::default()
    };
    let known = ServicesResponse {
        services: vec![
            service("shop", None),
            service("<script>", Some(Unconnected::OnlyInternalSpans)),
        ],
        ..ServicesResponse::default()
    };
    let page = choice_page(&Frame::default(), &known);
    assert!(page.contains("<option value=\"shop\">"), "{page}");
    assert_eq!(page.matches("name=%3Cscript%3E").count(), 1, "{page}");
    assert_eq!(page.matches("name=shop").count(), 1, "{page}");
    assert!(text(&page).contains("it sends only internal spans"));
}

#[test]
fn customer_sees_no_settings_nodes_or_advice_beyond_the_plan() {
    let mut response = sample_response(Verdict::NotCounted);
    response.missing = vec![api::tenants::MissingNode {
        node: "node-7".to_owned(),
        why: String::new(),
    }];
    response.findings = vec![Finding {
        reason: "processor_off".to_owned(),
        is_problem: true,
        what: "The tenant does not have this processor".to_owned(),
        advice: NOT_IN_PLAN.to_owned(),
        settings: vec![EffectiveSetting::default()],
        ..Finding::default()
    }];
    for sees_all_tenants in [false, true] {
        let frame = Frame {
            has_tenants: true,
            sees_all_tenants,
            ..Frame::default()
        };
        let text = text(&page(&frame, &response));
        assert!(
            text.contains("Partial result") && text.contains(NOT_IN_PLAN),
            "{text}"
        );
        for word in ["node-7", "processor", "overrides"] {
            assert_eq!(text.contains(word), sees_all_tenants, "{word}: {text}");
        }
    }
}
