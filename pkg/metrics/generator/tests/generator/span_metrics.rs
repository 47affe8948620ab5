//! Span metrics: pushes spans and checks the series at the scrape endpoint.

use std::collections::BTreeMap;

use model::{Push, PushError, PushOutcome, TenantId};
use overrides::{
    DimensionMapping, FilterPolicy, MatchType, PolicyAttribute, PolicyMatch, PolicyValue,
    Processor, Processors, SpanNameSanitization, TenantConfig,
};
use prost::Message;
use proto::otlp::common::any_value::Value;
use proto::otlp::common::{AnyValue, ArrayValue, InstrumentationScope, KeyValue};
use proto::otlp::trace::{ScopeSpans, Span, Status};

use crate::harness::{Harness, MILLISECOND, NOW, SECOND, attributes, request, text};

mod name_sanitization;
mod overflow_series;
mod rejected_spans;
mod target_info;

fn span_metrics() -> TenantConfig {
    TenantConfig {
        processors: Processors::from_iter([Processor::SpanMetrics]),
        ..TenantConfig::default()
    }
}

/// Returns the labels of the overflow series for the default span of a service.
fn overflow(service: &str) -> String {
    let rest = "span_kind=\"SPAN_KIND_SERVER\",status_code=\"STATUS_CODE_UNSET\"";
    format!("{{metric_overflow=\"true\",service=\"{service}\",{rest}}}")
}

impl Harness {
    fn push_bytes(&self, request: Vec<u8>) -> Result<PushOutcome, PushError> {
        self.push(Push {
            tenant: TenantId::single(),
            request: request.into(),
            skip_metrics: false,
        })
    }

    fn push_spans(&self, resource: &[(&str, &str)], spans: Vec<Span>) -> PushOutcome {
        let request = request(resource, spans).encode_to_vec();
        self.push_bytes(request).unwrap()
    }

    /// Returns the label sets of the calls counter, with their values.
    async fn calls(&self) -> BTreeMap<String, f64> {
        let name = "traces_spanmetrics_calls_total";
        let samples = self.scrape().await.into_iter();
        let calls = samples
            .filter_map(|(series, value)| Some((series.strip_prefix(name)?.to_owned(), value)));
        calls.collect()
    }

    /// Returns the label sets of the target info.
    async fn target_info(&self) -> Vec<String> {
        let series = self.scrape().await.into_keys();
        let infos = series.filter_map(|id| Some(id.strip_prefix("traces_target_info")?.to_owned()));
        infos.collect()
    }

    fn has_own(&self, line: &str) -> bool {
        let (series, value) = line.rsplit_once(' ').unwrap();
        self.own().get(series) == Some(&value.parse().unwrap())
    }

    /// The number is an estimate: in one of a thousand runs, two label sets look like one.
    fn sanitized_demand(&self) -> u64 {
        self.own()["registry_post_sanitization_demand_estimate{tenant=\"single-tenant\"}"]
    }
}

/// Returns a server span of 100 ms that ended now.
fn span(name: &str, pairs: &[(&str, &str)]) -> Span {
    Span {
        trace_id: vec![1; 16],
        span_id: vec![1; 8],
        name: name.to_owned(),
        kind: 2,
        start_time_unix_nano: NOW - 100 * MILLISECOND,
        end_time_unix_nano: NOW,
        attributes: attributes(pairs),
        ..Span::default()
    }
}

const SHOP: &[(&str, &str)] = &[("service.name", "shop")];

/// Returns `{service="shop",span_kind="SPAN_KIND_SERVER",span_name=NAME,status_code=UNSET}` with
/// the labels `more`, which must be sorted before or after these.
fn labels(before: &str, name: &str, after: &str) -> String {
    format!(
        "{{{before}service=\"shop\",span_kind=\"SPAN_KIND_SERVER\",span_name=\"{name}\",status_code=\"STATUS_CODE_UNSET\"{after}}}"
    )
}

#[tokio::test]
async fn span_gives_calls_latency_and_size() {
    let harness = Harness::new(span_metrics());
    let get = span("GET /", &[]);
    let size = get.encoded_len() as f64;
    let outcome = harness.push_spans(SHOP, vec![get.clone(), get]);
    assert_eq!((outcome.spans, outcome.rejected_spans), (2, 0));
    let series = harness.scrape().await;
    assert_eq!(series.len(), 19);
    let of = |name: &str| series[&format!("traces_spanmetrics_{name}{}", labels("", "GET /", ""))];
    assert_eq!(of("calls_total"), 2.0);
    assert_eq!(of("size_total"), 2.0 * size);
    assert_eq!(of("latency_count"), 2.0);
    assert_eq!(of("latency_sum"), 0.2);
    let bucket = |le: &str| {
        let le = format!(",le=\"{le}\"");
        series[&format!(
            "traces_spanmetrics_latency_bucket{}",
            labels("", "GET /", &le)
        )]
    };
    assert_eq!(
        (bucket("0.064"), bucket("0.128"), bucket("+Inf")),
        (0.0, 2.0, 2.0)
    );
}

#[tokio::test]
async fn dimensions_come_from_the_resource_before_the_span() {
    let mut config = span_metrics();
    config.processor.span_metrics.dimensions = ["both", "http.method", "service", "missing"]
        .map(str::to_owned)
        .to_vec();
    config.processor.span_metrics.dimension_mappings = vec![DimensionMapping {
        name: "route".to_owned(),
        source_labels: ["http.method", "none", "both"].map(str::to_owned).to_vec(),
        join: "/".to_owned(),
        first_present: false,
    }];
    let harness = Harness::new(config);
    let resource = [("service.name", "shop"), ("both", "resource")];
    let pairs = [
        ("both", "span"),
        ("http.method", "GET"),
        ("service", "mine"),
    ];
    harness.push_spans(&resource, vec![span("a", &pairs)]);
    let want = "{__service=\"mine\",both=\"resource\",http_method=\"GET\",route=\"GET/resource\",service=\"shop\",span_kind=\"SPAN_KIND_SERVER\",span_name=\"a\",status_code=\"STATUS_CODE_UNSET\"}";
    assert_eq!(
        harness.calls().await,
        BTreeMap::from([(want.to_owned(), 1.0)])
    );
}

#[tokio::test]
async fn mapping_takes_the_first_attribute_that_is_present() {
    let mut config = span_metrics();
    config.processor.span_metrics.dimension_mappings = vec![DimensionMapping {
        name: "http_code".to_owned(),
        source_labels: ["http.response.status_code", "http.status_code"]
            .map(str::to_owned)
            .to_vec(),
        join: String::new(),
        first_present: true,
    }];
    let harness = Harness::new(config);
    let spans = [
        ("new", vec![("http.response.status_code", "200")]),
        ("old", vec![("http.status_code", "201")]),
        (
            "both",
            vec![
                ("http.status_code", "203"),
                ("http.response.status_code", "202"),
            ],
        ),
        (
            "empty",
            vec![
                ("http.response.status_code", ""),
                ("http.status_code", "204"),
            ],
        ),
        ("none", vec![]),
    ];
    let spans = spans.map(|(name, pairs)| span(name, &pairs));
    harness.push_spans(SHOP, spans.to_vec());
    let want = [
        labels("http_code=\"200\",", "new", ""),
        labels("http_code=\"201\",", "old", ""),
        labels("http_code=\"202\",", "both", ""),
        labels("http_code=\"204\",", "empty", ""),
        labels("", "none", ""),
    ];
    let want = want.map(|labels| (labels, 1.0));
    assert_eq!(harness.calls().await, BTreeMap::from(want));
}

#[tokio::test]
async fn name_and_version_of_the_scope_are_dimensions() {
    let scope = |name: &str, version: &str, spans| ScopeSpans {
        scope: Some(InstrumentationScope {
            name: name.to_owned(),
            version: version.to_owned(),
            ..InstrumentationScope::default()
        }),
        spans,
        ..ScopeSpans::default()
    };
    let mut config = span_metrics();
    config.processor.span_metrics.dimensions = ["otel.scope.name", "otel.scope.version"]
        .map(str::to_owned)
        .to_vec();
    let harness = Harness::new(config);
    let mut push = request(SHOP, vec![]);
    // In Zipkin's format, the scope is among the attributes of a span.
    let of_zipkin = span("a", &[("otel.scope.name", "brave")]);
    push.resource_spans[0].scope_spans = vec![
        scope("http", "1.0", vec![span("a", &[]), span("a", &[])]),
        scope("idle", "1.0", vec![]),
        scope("sql", "", vec![span("a", &[])]),
        scope("", "", vec![span("a", &[]), of_zipkin]),
    ];
    for count in [1.0, 2.0] {
        // Another push, which the same lane handles.
        push.resource_spans[0].schema_url = count.to_string();
        harness.push_bytes(push.encode_to_vec()).unwrap();
        let of = |scope: &str| labels(scope, "a", "");
        let want = [
            (
                of("otel_scope_name=\"http\",otel_scope_version=\"1.0\","),
                2.0 * count,
            ),
            (of("otel_scope_name=\"sql\","), count),
            (of("otel_scope_name=\"brave\","), count),
            (of(""), count),
        ];
        assert_eq!(harness.calls().await, BTreeMap::from(want));
    }
}

/// Tempo writes lists without quotes and separators, so different lists can give the same label
/// value.
#[tokio::test]
async fn different_lists_are_different_series() {
    let mut config = span_metrics();
    config.processor.span_metrics.dimensions = vec!["team".to_owned()];
    let harness = Harness::new(config);
    let with = |teams: &[&str]| {
        let values = teams.iter().map(|team| text(team)).collect();
        let mut span = span("a", &[]);
        span.attributes = vec![KeyValue {
            key: "team".to_owned(),
            value: Some(AnyValue {
                value: Some(Value::ArrayValue(ArrayValue { values })),
            }),
            ..KeyValue::default()
        }];
        span
    };
    harness.push_spans(SHOP, vec![with(&["a", "b"]), with(&["ab"])]);
    // The scrape escapes quotes with backslashes.
    let want = [r#"[\"a\",\"b\"]"#, r#"[\"ab\"]"#];
    let want = want.map(|teams| (labels("", "a", &format!(",team=\"{teams}\"")), 1.0));
    assert_eq!(harness.calls().await, BTreeMap::from(want));
}

#[tokio::test]
async fn service_with_the_most_series_overflows_first() {
    let mut config = span_metrics();
    // A label set has a counter, a histogram with 17 series, and another counter. The reserve is 100.
    config.max_active_series = 10 * 19 + 100;
    let harness = Harness::new(config);
    let names = (0..50).map(|number| span(&format!("noisy {number}"), &[]));
    harness.push_spans(&[("service.name", "noisy")], names.collect());
    harness.push_spans(SHOP, vec![span("pay", &[])]);
    let calls = harness.calls().await;
    assert_eq!(calls[&labels("", "pay", "")], 1.0);
    assert_eq!(calls[&overflow("noisy")], 41.0);
    assert_eq!(calls.len(), 11);
}

#[tokio::test]
async fn each_host_has_a_series_and_its_spans_are_counted() {
    let mut config = span_metrics();
    config.processors = Processors::from_iter([Processor::HostInfo]);
    let harness = Harness::new(config);
    let mut late = span("late", &[]);
    late.end_time_unix_nano = NOW - 601_000 * MILLISECOND;
    let node = [
        ("service.name", "shop"),
        ("k8s.node.name", "node-1"),
        ("host.id", "h-1"),
    ];
    harness.push_spans(&node, vec![span("a", &[]), late]);
    harness.push_spans(&node, vec![span("b", &[])]);
    harness.push_spans(&[("host.id", "h-2")], vec![]);
    harness.push_spans(SHOP, vec![span("c", &[])]);
    let mut bytes = request(&[("host.id", "h-3")], vec![span("d", &[])]).encode_to_vec();
    let at = bytes
        .windows(3)
        .position(|window| window == b"h-3")
        .unwrap();
    bytes[at] = 0xff;
    harness.push_bytes(bytes).unwrap();
    let host = |id: &str, source: &str| {
        format!("traces_host_info{{grafana_host_id=\"{id}\",host_source=\"{source}\"}}")
    };
    let want = BTreeMap::from([
        (host("node-1", "k8s.node.name"), 1.0),
        (host("h-2", "host.id"), 1.0),
    ]);
    assert_eq!(harness.scrape().await, want);
    for line in [
        "spans_received_total{tenant=\"single-tenant\"} 5",
        "spans_counted_total{tenant=\"single-tenant\",processor=\"host-info\"} 2",
        "spans_discarded_total{tenant=\"single-tenant\",processor=\"host-info\",reason=\"no_host\"} 1",
        "spans_discarded_total{tenant=\"single-tenant\",processor=\"host-info\",reason=\"invalid_utf8\"} 1",
        "spans_discarded_total{tenant=\"single-tenant\",processor=\"all\",reason=\"outside_metrics_ingestion_slack\"} 1",
    ] {
        assert!(harness.has_own(line), "{line}");
    }
}

#[tokio::test]
async fn number_and_its_text_are_one_series() {
    let mut config = span_metrics();
    config.processor.span_metrics.dimensions = vec!["k".to_owned()];
    let harness = Harness::new(config);
    let with = |value: Value| {
        let mut span = span("a", &[]);
        span.attributes = vec![KeyValue {
            key: "k".to_owned(),
            value: Some(AnyValue { value: Some(value) }),
            ..KeyValue::default()
        }];
        span
    };
    let (number, text) = (Value::IntValue(5), Value::StringValue("5".to_owned()));
    harness.push_spans(SHOP, vec![with(number), with(text)]);
    let calls: Vec<f64> = harness.calls().await.into_values().collect();
    assert_eq!(calls, [2.0]);
}

/// Missing parts of a message are empty, as OTLP defines. They crash Tempo.
#[tokio::test]
async fn message_without_resource_or_value_is_read_as_empty() {
    let harness = Harness::new(span_metrics());
    let mut bare = request(&[], vec![span("a", &[])]);
    bare.resource_spans[0].resource = None;
    bare.resource_spans[0].scope_spans[0].spans[0].attributes = vec![KeyValue {
        key: "k".to_owned(),
        ..KeyValue::default()
    }];
    harness.push_bytes(bare.encode_to_vec()).unwrap();
    assert_eq!(harness.calls().await.len(), 1);
}

#[tokio::test]
async fn broken_frame_applies_nothing() {
    let harness = Harness::new(span_metrics());
    let mut bytes = request(SHOP, vec![span("good", &[])]).encode_to_vec();
    bytes.extend([0x0a, 100]);
    let rejected = harness.push_bytes(bytes);
    assert!(matches!(rejected, Err(PushError::Malformed { .. })));
    assert!(harness.calls().await.is_empty());
}

#[tokio::test]
async fn label_that_is_not_utf8_costs_only_its_span() {
    let harness = Harness::new(span_metrics());
    let mut bytes = request(SHOP, vec![span("AAAA", &[]), span("good", &[])]).encode_to_vec();
    let at = bytes
        .windows(4)
        .position(|window| window == b"AAAA")
        .unwrap();
    bytes[at] = 0xff;
    harness.push_bytes(bytes).unwrap();
    assert_eq!(harness.calls().await.len(), 1);
    assert!(harness.has_own("spans_discarded_total{tenant=\"single-tenant\",processor=\"span-metrics\",reason=\"invalid_utf8\"} 1"));
}

#[tokio::test]
async fn long_labels_are_cut_between_characters_and_share_a_series() {
    let mut config = span_metrics();
    config.registry.max_label_value_length = 5;
    config.processor.span_metrics.intrinsic_dimensions.span_kind = false;
    config
        .processor
        .span_metrics
        .intrinsic_dimensions
        .status_code = false;
    let harness = Harness::new(config);
    let spans = vec![
        span("abcd\u{e9}1", &[]),
        span("abcd\u{e9}2", &[]),
        span("abcd", &[]),
    ];
    harness.push_spans(SHOP, spans);
    let want = "{service=\"shop\",span_name=\"abcd\"}".to_owned();
    assert_eq!(harness.calls().await, BTreeMap::from([(want, 3.0)]));
}

#[tokio::test]
async fn status_and_its_message_are_labels_when_asked_for() {
    let mut config = span_metrics();
    config
        .processor
        .span_metrics
        .intrinsic_dimensions
        .status_message = true;
    config.processor.span_metrics.intrinsic_dimensions.span_kind = false;
    let harness = Harness::new(config);
    let mut failed = span("a", &[]);
    failed.status = Some(Status {
        code: 2,
        message: "boom".to_owned(),
    });
    harness.push_spans(SHOP, vec![failed]);
    let want = "{service=\"shop\",span_name=\"a\",status_code=\"STATUS_CODE_ERROR\",status_message=\"boom\"}";
    assert_eq!(
        harness.calls().await,
        BTreeMap::from([(want.to_owned(), 1.0)])
    );
}

#[tokio::test]
async fn client_that_wants_no_metrics_gets_none() {
    let harness = Harness::new(span_metrics());
    let push = Push {
        tenant: TenantId::single(),
        request: request(SHOP, vec![span("a", &[])]).encode_to_vec().into(),
        skip_metrics: true,
    };
    assert_eq!(harness.push(push).unwrap().spans, 1);
    assert!(harness.scrape().await.is_empty());
    assert!(harness.has_own("spans_discarded_total{tenant=\"single-tenant\",processor=\"all\",reason=\"metrics_generation_skipped\"} 1"));
}

#[tokio::test]
async fn stopped_generator_rejects_pushes_with_a_retry_delay() {
    let harness = Harness::new(span_metrics());
    harness.push_spans(SHOP, vec![span("a", &[])]);
    harness.generator.stop();
    let rejected = harness.push_bytes(request(SHOP, vec![]).encode_to_vec());
    assert!(matches!(rejected, Err(PushError::Unavailable { .. })));
}
