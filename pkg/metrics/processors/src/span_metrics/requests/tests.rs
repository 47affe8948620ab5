//! Compares the series with a plain model, which knows each request because it has made its spans.

use std::collections::BTreeMap;
use std::time::Duration;

use api::processors::{DiscardReason, ProcessorKind};
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use prost::Message as _;
use proto::otlp::collector::ExportTraceServiceRequest;
use proto::otlp::common::{AnyValue, KeyValue, any_value::Value};
use proto::otlp::resource::Resource;
use proto::otlp::trace::{ResourceSpans, ScopeSpans, Span, Status};
use registry::{Baseline, Limits, Registry};
use tenant_config::{
    FilterPolicy, MatchType, PolicyAttribute, PolicyMatch, PolicyValue, Processor, TenantConfig,
};

use crate::service_graphs::EdgeStore;
use crate::span_fields::kind::{CLIENT, CONSUMER, INTERNAL, SERVER};
use crate::span_ledger::Ledger;
use crate::span_reading::ProcessedPush;
use crate::time_slack::TimeSlack;
use crate::{Processors, Tables};

const NOW_MS: i64 = 1_700_000_000_000;
const NOW: u64 = NOW_MS as u64 * 1_000_000;
const PUSHES: usize = 3;
/// An HTTP code, a span status, and whether such a request has failed.
const OUTCOMES: [(i64, i32, bool); 5] = [
    (200, 0, false),
    (200, 2, true),
    (404, 2, false),
    (500, 0, true),
    (500, 1, false),
];

/// A request, whose spans are each inside the one before.
#[derive(Clone, Debug)]
struct Request {
    service: &'static str,
    endpoint: &'static str,
    outcome: (i64, i32, bool),
    weight: i32,
    has_flags: bool,
    has_caller: bool,
    kinds: Vec<i32>,
    /// The push of each span. Inner spans end first.
    pushes: Vec<usize>,
}

prop_compose! {
    fn request()(
        service in prop::sample::select(vec!["web", "api"]),
        endpoint in prop::sample::select(vec!["cart", "pay", "health"]),
        outcome in prop::sample::select(OUTCOMES.to_vec()),
        weight in 1..3,
        (has_flags, has_caller) in any::<(bool, bool)>(),
        outermost in prop::sample::select(vec![SERVER, SERVER, CONSUMER, INTERNAL]),
        inner in prop::collection::vec(prop::sample::select(vec![SERVER, INTERNAL]), 0..4),
        mut pushes in prop::collection::vec(0..PUSHES, 5),
    ) -> Request {
        let kinds = [vec![outermost], inner, vec![CLIENT]].concat();
        pushes.sort_by(|a, b| b.cmp(a));
        let has_caller = has_caller && outermost != INTERNAL;
        Request { service, endpoint, outcome, weight, has_flags, has_caller, kinds, pushes }
    }
}

fn attribute(key: &str, value: Value) -> KeyValue {
    KeyValue {
        key: key.to_owned(),
        value: Some(AnyValue { value: Some(value) }),
        ..KeyValue::default()
    }
}

impl Request {
    fn spans(&self, trace: u128, push: usize) -> ResourceSpans {
        let span = |depth: usize| {
            // A server span can count in place of a later one, or of a root that only wraps it.
            let may_count = depth == 0
                || self.kinds[depth] == SERVER
                    && (push != self.pushes[0] || self.kinds[0] == INTERNAL);
            let is_called = depth == 0 && self.has_caller;
            Span {
                trace_id: trace.to_be_bytes().into(),
                span_id: vec![depth as u8 + 1; 8],
                parent_span_id: vec![if is_called { 99 } else { depth as u8 }; 8],
                flags: u32::from(self.has_flags) * if is_called { 0x301 } else { 0x101 },
                name: if may_count { self.endpoint } else { "inner" }.to_owned(),
                kind: self.kinds[depth],
                start_time_unix_nano: NOW - 500_000_000,
                end_time_unix_nano: NOW,
                attributes: vec![
                    attribute("http.status_code", Value::IntValue(self.outcome.0)),
                    attribute("rate", Value::DoubleValue(1.0 / f64::from(self.weight))),
                ],
                status: Some(Status {
                    code: self.outcome.1,
                    ..Status::default()
                }),
                ..Span::default()
            }
        };
        let depths = (0..self.kinds.len())
            .rev()
            .filter(|it| self.pushes[*it] == push);
        ResourceSpans {
            resource: Some(Resource {
                attributes: vec![attribute(
                    "service.name",
                    Value::StringValue(self.service.to_owned()),
                )],
                ..Resource::default()
            }),
            scope_spans: vec![ScopeSpans {
                spans: depths.map(span).collect(),
                ..ScopeSpans::default()
            }],
            ..ResourceSpans::default()
        }
    }
}

fn config() -> TenantConfig {
    let mut config = TenantConfig {
        processors: [Processor::Requests].into(),
        ..TenantConfig::default()
    };
    config.processor.requests.span_multiplier_key = "rate".to_owned();
    config
        .processor
        .requests
        .filter_policies
        .push(FilterPolicy {
            exclude: Some(PolicyMatch {
                match_type: MatchType::Strict,
                attributes: vec![PolicyAttribute {
                    key: "name".to_owned(),
                    value: PolicyValue::Text("health".to_owned()),
                }],
            }),
            ..FilterPolicy::default()
        });
    config
}

fn check(requests: &[Request]) {
    let (processors, registry) = (
        Processors::new(&config()),
        Registry::new(Limits::default(), 1),
    );
    let (mut tables, mut ledger) = (Tables::default(), Ledger::default());
    for push in 0..PUSHES {
        // As after a change of settings.
        tables = processors.tables(&registry, &tables, NOW_MS);
        let resource_spans = requests
            .iter()
            .zip(1..)
            .map(|(it, trace)| it.spans(trace, push))
            .collect();
        let bytes = ExportTraceServiceRequest { resource_spans }.encode_to_vec();
        let mut read = ProcessedPush::read(
            &bytes,
            &processors,
            TimeSlack::around(NOW, Duration::ZERO),
            None,
        )
        .unwrap();
        read.apply(
            (&registry, &tables),
            NOW_MS,
            (&EdgeStore::default(), NOW_MS),
            |_, _| {},
        );
        ledger.merge(&read.ledger);
    }
    let (mut got, mut want) = (BTreeMap::new(), BTreeMap::<_, [f64; 3]>::new());
    registry.increases(
        &tables.requests.unwrap(),
        &Baseline::default(),
        NOW_MS,
        |row| {
            let labels = Vec::from_iter(
                row.labels
                    .iter()
                    .map(|(name, value)| format!("{name}={value}")),
            );
            got.insert(labels.join(" "), [row.count(0), row.count(1), row.sum(2)]);
        },
    );
    let counted = Vec::from_iter(requests.iter().filter(|it| it.endpoint != "health"));
    for it in &counted {
        let [total, failed, seconds] = want
            .entry(format!("endpoint={} service={}", it.endpoint, it.service))
            .or_default();
        *total += f64::from(it.weight);
        *failed += f64::from(it.weight) * f64::from(it.outcome.2);
        *seconds += f64::from(it.weight) / 2.0;
    }
    assert_eq!(got, want);
    let (own, all) = (ledger[ProcessorKind::Requests], requests.len() as u64);
    assert_eq!(own.counted, counted.len() as u64);
    assert_eq!(
        own.discarded.of(DiscardReason::RequestsFiltered),
        all - own.counted
    );
    assert_eq!(
        own.discarded.of(DiscardReason::NoRequest),
        ledger.received - all
    );
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(84), ..ProptestConfig::default() })]

    #[test]
    fn each_request_counts_once_however_its_spans_are_batched(
        requests in prop::collection::vec(request(), 1..12),
    ) {
        check(&requests);
    }
}

#[test]
fn counter_of_failures_starts_with_the_first_request() {
    let schema = Processors::new(&config())
        .requests
        .unwrap()
        .metrics
        .schema();
    let names = Vec::from_iter(schema.metrics().filter(|it| !it.sparse).map(|it| &it.name));
    assert_eq!(
        names,
        [
            "traces_requests_total",
            "traces_requests_failed_total",
            "traces_requests_duration_seconds"
        ]
    );
}
