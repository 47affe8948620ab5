//! The TraceQL condition of the pages selects exactly the stored spans that have failed by the rule of ingest.

use std::collections::BTreeSet;

use api::failures::{CONTEXT_KEYS, keys};
use model::{Push, TenantId};
use overrides::{
    MatchType, PolicyAttribute, PolicyMatch, PolicyValue, Processor, QueryMetricConfig,
    TenantConfig,
};
use processors::Processors;
use processors::span_reading::ProcessedPush;
use processors::time_slack::TimeSlack;
use prost::Message as _;
use proto::otlp::common::{AnyValue, KeyValue, any_value::Value};
use proto::otlp::trace::{Span, Status};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};

use crate::harness::{Harness, NOW, SECOND, block_on, request};

const SPANS: u32 = 4_000;
const OUTCOMES: &str = "SUCCESS CLIENT_ERROR SERVER_ERROR lost";
const SYSTEMS: &str = "grpc jsonrpc connectrpc thrift";
const HTTP_CODES: &str = "0 101 200 399 400 404 499 500 503 599 600 pending";
const RPC_CODES: &str = "-32700 -32603 -32602 -32601 -32600 -32002 -1 0 1 2 3 4 5 11 12 14 15 16 17 404 \
    OK CANCELLED canceled UNKNOWN not_found NOT_FOUND Internal UNAVAILABLE data_loss UNAUTHENTICATED SERVICE_ERROR";

fn word(random: &mut StdRng, words: &'static str) -> &'static str {
    Vec::from_iter(words.split(' ')).choose(random).unwrap()
}

fn attribute(random: &mut StdRng, key: &str) -> KeyValue {
    let words = match key {
        "outcome" => OUTCOMES,
        "rpc.system.name" | "rpc.system" => SYSTEMS,
        "mcp.method.name" => "tools/call",
        "error" => "true false",
        "error.type" => " none 500 timeout",
        _ if key.contains("rpc") => RPC_CODES,
        _ => HTTP_CODES,
    };
    let text = word(random, words);
    let typed = match random.random_range(0..5) {
        0 => text.parse().map(Value::DoubleValue).ok(),
        1 => text.parse().map(Value::BoolValue).ok(),
        2 => text.parse().map(Value::IntValue).ok(),
        _ => None,
    };
    let value = Some(typed.unwrap_or(Value::StringValue(text.to_owned())));
    KeyValue {
        key: key.to_owned(),
        value: Some(AnyValue { value }),
        ..KeyValue::default()
    }
}

fn span(random: &mut StdRng, number: u32) -> Span {
    // With many codes in one span, a refusal would nearly always decide.
    let (all, count) = (keys(), random.random_range(0..4));
    let mut own = BTreeSet::from_iter((0..count).map(|_| *all.choose(random).unwrap()));
    own.extend(CONTEXT_KEYS.into_iter().filter(|_| random.random_bool(0.4)));
    Span {
        trace_id: u128::from(number + 1).to_be_bytes().into(),
        span_id: vec![1; 8],
        name: number.to_string(),
        kind: random.random_range(0..6),
        start_time_unix_nano: NOW - SECOND,
        end_time_unix_nano: NOW,
        attributes: Vec::from_iter(own.into_iter().map(|key| attribute(random, key))),
        status: Some(Status {
            code: *[0, 0, 1, 2, 2].choose(random).unwrap(),
            ..Status::default()
        }),
        ..Span::default()
    }
}

fn rule(random: &mut StdRng) -> PolicyMatch {
    let text = |text: &str| PolicyValue::Text(text.to_owned());
    let strict = [
        ("kind", text("SPAN_KIND_SERVER")),
        ("status", text("STATUS_CODE_ERROR")),
        ("resource.service.name", text("shop")),
        ("span.outcome", text("CLIENT_ERROR")),
        ("span.status", text("404")),
        ("span.status", PolicyValue::Integer(503)),
        ("span.http.status_code", PolicyValue::Double(404.0)),
        ("span.error", PolicyValue::Boolean(true)),
    ];
    let regex = [
        ("kind", text("CONSUMER|UNSPECIFIED|CLIENT")),
        ("status", text("UNSET|OK")),
        ("name", text("1.$")),
        ("resource.service.name", text("^b")),
        ("span.http.response.status_code", text(r"^4\d\d$|^503$")),
        ("span.error", text("ru")),
        ("span.outcome", text("(?i)error")),
    ];
    let lists = [
        (MatchType::Strict, &strict[..]),
        (MatchType::Regex, &regex[..]),
    ];
    let (match_type, conditions) = *lists.choose(random).unwrap();
    let attributes = (0..random.random_range(1..3)).map(|_| {
        let (key, value) = conditions.choose(random).unwrap().clone();
        let key = key.to_owned();
        PolicyAttribute { key, value }
    });
    PolicyMatch {
        match_type,
        attributes: attributes.collect(),
    }
}

fn failed_at_ingest(config: &TenantConfig, push: &[u8]) -> BTreeSet<u32> {
    let processors = Processors::new(&TenantConfig {
        processors: [Processor::SpanMetrics].into(),
        ..config.clone()
    });
    let slack = TimeSlack::around(NOW, config.ingestion_time_range_slack);
    let read = ProcessedPush::read(push, &processors, slack, None).unwrap();
    let spans = (0..).zip(read.classified_spans());
    let failed = spans.filter(|(_, (_, _, class))| class.is_failed);
    failed.map(|(number, _)| number).collect()
}

async fn failed_in_storage(mut config: TenantConfig, push: Vec<u8>) -> BTreeSet<u32> {
    let failure = config.failures.conditions().failure();
    config.processors = [Processor::LocalBlocks].into();
    config.processor.queries = [QueryMetricConfig {
        name: "failed_total".to_owned(),
        query: format!("{{ {failure} }} | count_over_time() by (name)"),
    }]
    .into();
    let harness = Harness::new(config);
    let push = Push {
        tenant: TenantId::single(),
        request: push.into(),
        skip_metrics: false,
    };
    harness.push(push).unwrap();
    for seconds in [1, 40] {
        harness.clock.set(NOW + seconds * SECOND);
        block_on(harness.generator.evaluate_query_metrics());
    }
    let series = harness.scrape().await.into_keys();
    let numbers = series.filter_map(|it| it.split('"').nth(1)?.parse().ok());
    numbers.collect()
}

#[tokio::test]
async fn forall_spans_and_rules_the_search_finds_the_failures_of_ingest() {
    for seed in 0..16 {
        let random = &mut StdRng::seed_from_u64(seed);
        let mut config = TenantConfig::default();
        config.failures.include = (0..seed % 3).map(|_| rule(random)).collect();
        config.failures.exclude = (0..seed / 3 % 3).map(|_| rule(random)).collect();
        let spans = Vec::from_iter((0..SPANS).map(|number| span(random, number)));
        let (shop, bank) = spans.split_at(spans.len() / 2);
        let push = [("shop", shop), ("bank", bank)]
            .map(|(name, spans)| request(&[("service.name", name)], spans.into()).encode_to_vec())
            .concat();
        let want = failed_at_ingest(&config, &push);
        let got = failed_in_storage(config.clone(), push).await;
        assert!(seed > 0 || want.len() > spans.len() / 4);
        let wrong = want.symmetric_difference(&got).next();
        let wrong = wrong.map(|it| (&spans[*it as usize], want.contains(it)));
        assert_eq!(wrong, None, "seed {seed}: {:?}", config.failures);
    }
}
