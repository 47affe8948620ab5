use api::missing_service::{
    InspectedProcessor, InspectionProgress, MissingServiceResponse, SpanExample, Verdict,
};
use api::tenants::EffectiveSetting;
use axum::body::{Body, to_bytes};
use axum::http::Request;
use diagnostics::{InspectionReport, ReasonExample, SpanDiscards};
use model::{Push, PushSpans as _, TenantId};
use overrides::{Overrides, TenantConfig};
use server::Tenancy;
use tower::ServiceExt as _;
use ui::missing::reasons::{SERIES_LIMIT, explain};

use super::diagnosis::DiagnosisInput;
use super::{MissingServices, Services};
use crate::tenants::tests::tenants;

fn processor(name: &str, counted: u64, overflowed: u64) -> InspectedProcessor {
    InspectedProcessor {
        processor: name.to_owned(),
        is_on: true,
        counted,
        overflowed,
        waiting: 0,
    }
}

fn discards(processor: &str, reason: &str, spans: u64) -> SpanDiscards {
    SpanDiscards {
        processor: processor.to_owned(),
        reason: reason.to_owned(),
        spans,
    }
}

/// A service from which 10 spans arrived.
fn found(processors: [InspectedProcessor; 2], discards: &[SpanDiscards]) -> DiagnosisInput {
    DiagnosisInput {
        service: "bank".to_owned(),
        report: Some(InspectionReport {
            progress: InspectionProgress::Done,
            spans: 10,
            processors: processors.into(),
            discards: discards.to_vec(),
            ..InspectionReport::default()
        }),
        ..DiagnosisInput::default()
    }
}

#[test]
fn verdict_depends_on_problems_and_not_on_normal_discards() {
    let counted = processor("span-metrics", 10, 0);
    let off = InspectedProcessor {
        is_on: false,
        ..processor("service-graphs", 0, 0)
    };
    let is_off = discards("service-graphs", "processor_off", 10);
    let internal = |spans| discards("service-graphs", "kind_not_applicable", spans);
    let edges = |counted| processor("service-graphs", counted, 0);
    for (name, found, want, problems) in [
        (
            "all",
            found([counted.clone(), edges(10)], &[]),
            Verdict::Counted,
            0,
        ),
        (
            "one is off",
            found(
                [counted.clone(), off.clone()],
                std::slice::from_ref(&is_off),
            ),
            Verdict::Counted,
            0,
        ),
        (
            "some internal",
            found([counted.clone(), edges(2)], &[internal(8)]),
            Verdict::Counted,
            0,
        ),
        (
            "only internal",
            found([counted.clone(), edges(0)], &[internal(10)]),
            Verdict::NotCounted,
            1,
        ),
        (
            "some unpaired",
            found(
                [counted.clone(), edges(2)],
                &[discards("service-graphs", "unpaired", 8)],
            ),
            Verdict::PartlyCounted,
            1,
        ),
        (
            "at the limit",
            found([processor("span-metrics", 10, 10), edges(10)], &[]),
            Verdict::NotCounted,
            1,
        ),
    ] {
        let response = found.diagnose();
        let found = response.findings.iter().filter(|of| of.is_problem).count();
        assert_eq!((response.verdict, found), (want, problems), "{name}");
    }
    assert_eq!(
        DiagnosisInput::default().diagnose().verdict,
        Verdict::SilentTenant
    );
}

#[test]
fn finding_has_example_and_setting_and_only_operators_see_file_positions() {
    let mut found = found(
        [
            processor("span-metrics", 0, 0),
            processor("service-graphs", 0, 0),
        ],
        &[discards("all", "outside_metrics_ingestion_slack", 10)],
    );
    let example = SpanExample {
        name: "pay".to_owned(),
        ..SpanExample::default()
    };
    found.report.as_mut().unwrap().examples = vec![ReasonExample {
        reason: Some("outside_metrics_ingestion_slack".to_owned()),
        example: example.clone(),
    }];
    found.settings = vec![EffectiveSetting {
        path: "metrics_generator.ingestion_time_range_slack".to_owned(),
        value: "\"30s\"".to_owned(),
        layer: "tenant".to_owned(),
        place: Some("/etc/overrides.yaml:3:5".to_owned()),
        ..EffectiveSetting::default()
    }];
    for shows_places in [false, true] {
        found.shows_places = shows_places;
        let response = found.clone().diagnose();
        let [finding] = &response.findings[..] else {
            panic!("{response:?}");
        };
        assert_eq!(finding.example.as_ref(), Some(&example));
        assert_eq!(finding.settings[0].value, "\"30s\"");
        assert_eq!(finding.settings[0].place.is_some(), shows_places);
    }
}

#[test]
fn finding_names_the_shared_filter_that_a_processor_follows() {
    let mut found = found(
        [
            processor("span-metrics", 0, 0),
            processor("service-graphs", 0, 0),
        ],
        &[discards("span-metrics", "span_metrics_filtered", 10)],
    );
    let shared = EffectiveSetting {
        path: "metrics_generator.processor.filter_policies".to_owned(),
        ..EffectiveSetting::default()
    };
    let own = EffectiveSetting {
        path: "metrics_generator.processor.span_metrics.filter_policies".to_owned(),
        follows: Some(shared.path.clone()),
        ..EffectiveSetting::default()
    };
    found.settings = vec![shared.clone(), own];
    assert_eq!(found.diagnose().findings[0].settings, [shared]);
}

#[test]
fn suggests_similar_names_only_for_an_unknown_service_without_spans() {
    let mut found = found(
        [
            processor("span-metrics", 0, 0),
            processor("service-graphs", 0, 0),
        ],
        &[],
    );
    found.service = "chekout".to_owned();
    found.known = ["bank", "checkout", "Chekout-worker"]
        .map(str::to_owned)
        .into();
    assert!(found.clone().diagnose().similar.is_empty());
    found.report.as_mut().unwrap().spans = 0;
    assert_eq!(
        found.clone().diagnose().similar,
        ["checkout", "Chekout-worker"]
    );
    found.known.push("chekout".to_owned());
    assert!(found.diagnose().similar.is_empty());
}

#[test]
fn every_setting_in_the_findings_exists() {
    let overrides = Overrides::fixed(TenantConfig::default());
    let tenant = TenantId::parse("acme").unwrap();
    let settings = crate::tenants::settings_of(&overrides, &tenant);
    let reasons = [
        SERIES_LIMIT,
        "outside_metrics_ingestion_slack",
        "span_metrics_filtered",
        "service_graphs_filtered",
        "unpaired",
        "store_full",
        "processor_off",
        "no_host",
    ];
    for reason in reasons {
        let named = explain(reason).unwrap().settings;
        assert!(!named.is_empty(), "{reason}");
        for path in named {
            assert!(
                settings.iter().any(|setting| setting.path == *path),
                "{path}"
            );
        }
    }
}

#[tokio::test]
async fn first_request_starts_the_recording_for_a_known_tenant() {
    let (generator, tenants) = tenants(TenantConfig::default());
    let tenancy = Tenancy {
        multitenancy_enabled: true,
    };
    let missing = MissingServices {
        tenant_source: None,
        services: Services {
            generator: Some(generator.clone()),
            cluster: None,
            tenancy,
            trace_url: String::new(),
        },
        tenants: Some(tenants),
        overrides: Overrides::fixed(TenantConfig::default()),
    };
    let ask = async |query: &str| {
        let path = format!("/api/v1/missing-service?{query}");
        let request = Request::get(path).body(Body::empty()).unwrap();
        let response = missing.clone().routes().oneshot(request).await.unwrap();
        let status = response.status().as_u16();
        let body = to_bytes(response.into_body(), 1 << 20).await.unwrap();
        let response = serde_json::from_slice::<MissingServiceResponse>(&body);
        (status, response.ok())
    };
    assert_eq!(ask("tenant=acme").await, (400, None));
    let verdict = async || {
        let (_, response) = ask("name=bank&tenant=acme").await;
        let response = response.unwrap();
        (response.verdict, response.progress)
    };
    assert_eq!(
        verdict().await,
        (Verdict::SilentTenant, InspectionProgress::Queued)
    );
    let push = Push {
        tenant: TenantId::parse("acme").unwrap(),
        request: Vec::new().into(),
        skip_metrics: false,
    };
    generator.push(push).await.unwrap();
    assert_eq!(
        verdict().await,
        (Verdict::NotArrived, InspectionProgress::Recording)
    );
}
