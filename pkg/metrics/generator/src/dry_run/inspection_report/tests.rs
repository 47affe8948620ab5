use std::sync::Arc;

use api::missing_service::InspectionProgress;
use model::{Clock, Push, TenantId};
use overrides::{Processor, Processors, TenantConfig};
use prost::Message as _;
use proto::otlp::collector::ExportTraceServiceRequest;
use proto::otlp::common::{AnyValue, KeyValue, any_value::Value};
use proto::otlp::resource::Resource;
use proto::otlp::trace::{ResourceSpans, ScopeSpans, Span};

use super::*;
use crate::collection::CollectionKind;
use crate::tenants::instance::Instance;
use crate::tenants::instance::tests::{dependencies, instance};

const SECOND: u64 = 1_000_000_000;
const NOW: u64 = 1_700_000_000 * SECOND;

const INTERNAL: i32 = 1;
const SERVER: i32 = 2;
const CLIENT: i32 = 3;

struct Tenant {
    instance: Instance,
    clock: Clock,
}

/// Returns a span of trace `trace` with its id and that of its parent.
fn span(trace: u8, id: u8, parent: u8, kind: i32, name: &str, end: u64) -> Span {
    Span {
        trace_id: vec![trace; 16],
        span_id: vec![id; 8],
        parent_span_id: if parent == 0 {
            Vec::new()
        } else {
            vec![parent; 8]
        },
        name: name.to_owned(),
        kind,
        start_time_unix_nano: end - SECOND / 10,
        end_time_unix_nano: end,
        ..Span::default()
    }
}

impl Tenant {
    fn new(change: impl FnOnce(&mut TenantConfig)) -> Self {
        let mut config = TenantConfig {
            processors: Processors::from_iter([Processor::SpanMetrics, Processor::ServiceGraphs]),
            ..TenantConfig::tempo()
        };
        change(&mut config);
        let clock = Clock::manual(NOW);
        let instance = instance(&dependencies(config, &clock));
        Self { instance, clock }
    }

    fn wait(&self, seconds: u64) {
        self.clock.set(self.clock.unix_nanos() + seconds * SECOND);
    }

    fn push(&self, resources: &[(&str, &[Span])]) {
        let resource_spans = resources.iter().map(|(service, spans)| {
            let name = KeyValue {
                key: "service.name".to_owned(),
                value: Some(AnyValue {
                    value: Some(Value::StringValue((*service).to_owned())),
                }),
                ..KeyValue::default()
            };
            ResourceSpans {
                resource: Some(Resource {
                    attributes: if service.is_empty() {
                        Vec::new()
                    } else {
                        vec![name]
                    },
                    ..Resource::default()
                }),
                scope_spans: vec![ScopeSpans {
                    spans: spans.to_vec(),
                    ..ScopeSpans::default()
                }],
                ..ResourceSpans::default()
            }
        });
        let request = ExportTraceServiceRequest {
            resource_spans: resource_spans.collect(),
        };
        let push = Push {
            tenant: TenantId::parse("acme").unwrap(),
            request: request.encode_to_vec().into(),
            skip_metrics: false,
        };
        self.instance.push(&push).unwrap();
    }

    fn report(&self, service: &str) -> InspectionReport {
        let inspection = self.instance.inspect(service, 0).unwrap();
        self.instance.inspection_report(&inspection)
    }
}

/// Returns the number of discarded spans by processor and reason.
fn discards(report: &InspectionReport) -> Vec<(&str, &str, u64)> {
    let discards = report.discards.iter();
    discards
        .map(|of| (of.processor.as_str(), of.reason.as_str(), of.spans))
        .collect()
}

fn processor<'r>(report: &'r InspectionReport, name: &str) -> &'r InspectedProcessor {
    let mut processors = report.processors.iter();
    processors.find(|of| of.processor == name).unwrap()
}

/// Returns the rules that were applied to the example for a reason.
fn example<'r>(report: &'r InspectionReport, reason: &str) -> (&'r str, Vec<&'r str>) {
    let mut examples = report.examples.iter();
    let found = examples.find(|of| of.reason.as_deref() == Some(reason));
    let example = &found.unwrap().example;
    let rules = example.rules.iter().map(|rule| rule.rule.as_str());
    (&example.name, rules.collect())
}

#[test]
fn spans_of_one_service_are_counted_by_reason_and_explained() {
    let tenant = Tenant::new(|config| {
        let policies = r#"[{"exclude": {"match_type": "strict", "attributes": [{"key": "name", "value": "health"}]}}]"#;
        config.processor.span_metrics.filter_policies = serde_json::from_str(policies).unwrap();
    });
    assert_eq!(
        tenant.report("bank").progress,
        InspectionProgress::Recording
    );
    tenant.push(&[
        ("shop", &[span(1, 1, 9, CLIENT, "call", NOW)]),
        (
            "bank",
            &[
                span(1, 2, 1, SERVER, "pay", NOW),
                span(1, 3, 2, INTERNAL, "health", NOW),
                span(2, 2, 1, SERVER, "late", NOW - 3_600 * SECOND),
                span(3, 2, 1, SERVER, "alone", NOW),
            ],
        ),
        ("", &[span(4, 1, 0, INTERNAL, "unnamed", NOW)]),
    ]);
    let report = tenant.report("bank");
    assert_eq!(
        (report.spans, report.tenant_spans, report.unnamed_spans),
        (4, 6, 1)
    );
    assert_eq!(processor(&report, "service-graphs").waiting, 1);
    tenant.wait(41);
    let report = tenant.report("bank");
    assert_eq!(report.progress, InspectionProgress::Done);
    assert_eq!(
        discards(&report),
        [
            ("all", "outside_metrics_ingestion_slack", 1),
            ("span-metrics", "span_metrics_filtered", 1),
            ("service-graphs", "kind_not_applicable", 1),
            ("service-graphs", "unpaired", 1),
        ]
    );
    assert_eq!(processor(&report, "span-metrics").counted, 2);
    assert_eq!(processor(&report, "service-graphs").counted, 1);
    assert_eq!(report.services, ["shop"]);
    let (name, rules) = example(&report, "outside_metrics_ingestion_slack");
    assert_eq!(
        (name, rules.last()),
        ("late", Some(&"ingestion_time_range_slack"))
    );
    let (name, rules) = example(&report, "span_metrics_filtered");
    assert_eq!(
        (name, rules.last()),
        ("health", Some(&"filter_policies[0].exclude"))
    );
    assert_eq!(example(&report, "unpaired").0, "alone");
}

#[test]
fn the_other_side_can_arrive_before_the_inspection_starts_or_after_it_stops_to_record() {
    let tenant = Tenant::new(|_| {});
    tenant.push(&[("shop", &[span(1, 1, 9, CLIENT, "call", NOW)])]);
    tenant.report("bank");
    tenant.push(&[("bank", &[span(1, 2, 1, SERVER, "pay", NOW)])]);
    tenant.wait(29);
    let now = tenant.clock.unix_nanos();
    tenant.push(&[("bank", &[span(2, 2, 1, SERVER, "pay", now)])]);
    tenant.wait(2);
    let client = span(2, 1, 9, CLIENT, "call", now);
    let too_late = span(3, 2, 1, SERVER, "pay", now);
    tenant.push(&[("shop", &[client]), ("bank", &[too_late])]);
    let report = tenant.report("bank");
    assert_eq!(
        (report.progress, report.spans),
        (InspectionProgress::Pairing, 2)
    );
    assert_eq!(processor(&report, "service-graphs").counted, 2);
}

#[test]
fn series_beyond_the_limit_of_the_tenant_are_noticed() {
    let tenant = Tenant::new(|config| config.max_active_series = 60);
    let spans: Vec<_> = (1..=40)
        .map(|id| {
            span(
                id,
                1,
                0,
                INTERNAL,
                &format!("{}", char::from(b'A' + id)),
                NOW,
            )
        })
        .collect();
    tenant.push(&[("greedy", &spans)]);
    tenant.report("bank");
    tenant.push(&[("bank", &[span(50, 1, 0, INTERNAL, "pay", NOW)])]);
    tenant.wait(6);
    let of_spans = |report: &InspectionReport| {
        let spans = processor(report, "span-metrics");
        (spans.counted, spans.overflowed)
    };
    assert_eq!(of_spans(&tenant.report("bank")), (1, 1));
    tenant.push(&[("greedy", &spans[..1])]);
    tenant.report("greedy");
    tenant.push(&[("greedy", &spans[..1])]);
    tenant.wait(6);
    assert_eq!(of_spans(&tenant.report("greedy")), (1, 0));
}

#[test]
fn inspections_are_limited_and_can_be_restarted() {
    let tenant = Tenant::new(|_| {});
    let inspect = |service, after_ms| tenant.instance.inspect(service, after_ms);
    let first = inspect("a", 0).unwrap();
    let again_ms = tenant.clock.unix_millis() + 1;
    assert!(Arc::ptr_eq(&first, &inspect("a", again_ms).unwrap()));
    assert!(inspect("b", 0).is_some() && inspect("c", 0).is_some());
    assert!(inspect("d", 0).is_none());
    tenant.wait(41);
    assert!(Arc::ptr_eq(&first, &inspect("a", 0).unwrap()));
    assert!(!Arc::ptr_eq(&first, &inspect("a", again_ms).unwrap()));
    assert!(inspect("d", 0).is_some());
    tenant.wait(601);
    tenant.instance.collect(CollectionKind::Periodic);
    assert!(tenant.instance.inspections.is_empty());
}
