mod announcements;
mod rejections;

use std::time::Duration;

use generator::{Dependencies, GeneratorMetrics};
use http::{HeaderMap, Request};
use http_body_util::BodyExt as _;
use model::{Clock, PushSpans as _, TenantId, TraceTokens};
use overrides::{Overrides, Processor, Processors, TenantConfig};
use placement::{Member, MemberState, Role, placement_hash};
use proto::otlp::collector::ExportTraceServiceRequest;
use proto::otlp::common::any_value::Value;
use proto::otlp::common::{AnyValue, KeyValue};
use proto::otlp::resource::Resource;
use proto::otlp::trace::span::SpanKind;
use proto::otlp::trace::{ResourceSpans, ScopeSpans, Span};
use server::NodeAuthenticationConfig;
use server::nodes::{NODE_TOKEN_HEADER, NOT_APPLIED_HEADER};
use settings::Secret;
use span_store::SpanStore;
use tonic::Code;
use tower::ServiceExt as _;

use super::*;

const NOW: u64 = 1_700_000_000_000_000_000;
const SECOND: Duration = Duration::from_secs(1);
const TOKEN: &str = "the-token-of-this-cluster";

/// The generator `g-1` of a cluster.
struct Fixture {
    pushes: NodePushService,
    ring: RingView,
    registry: telemetry::MetricsRegistry,
    begin: Instant,
    last_response: Arc<parking_lot::Mutex<Instant>>,
    shutdown: Shutdown,
}

impl Drop for Fixture {
    fn drop(&mut self) {
        self.shutdown.trigger();
    }
}

fn seed() -> ClusterSeed {
    ClusterSeed::from_text("cluster")
}

fn member(number: u64) -> Member {
    Member {
        id: format!("g-{number}").into(),
        incarnation: 1,
        role: Role::Generator,
        state: MemberState::Active,
        zone: "".into(),
        address: "127.0.0.1:9095".parse().unwrap(),
        token_seed: number,
        tokens: 16,
        version: "".into(),
        is_alive: true,
    }
}

impl Fixture {
    fn new(members: u64) -> Self {
        Self::with(members, Processor::ServiceGraphs)
    }

    fn with(members: u64, processor: Processor) -> Self {
        Self::with_store(members, processor, None)
    }

    fn with_store(
        members: u64,
        processor: Processor,
        store: Option<(Arc<SpanStore>, TenantDirectory)>,
    ) -> Self {
        let (span_store, directory) = store.unzip();
        let mut registry = telemetry::new_metrics_registry();
        let generator = Generator::new(Dependencies {
            overrides: Overrides::fixed(TenantConfig {
                processors: Processors::from_iter([Processor::SpanMetrics, processor]),
                ring_size: Some(0),
                ..TenantConfig::tempo()
            }),
            remote_write: None,
            metrics: GeneratorMetrics::register(&mut registry),
            clock: Clock::manual(NOW),
            max_lanes: 1,
            deduplicate_pushes: true,
            instance_label: "g-1".into(),
            state_dir: None,
            retire_after: Duration::ZERO,
            scheduler: Default::default(),
            activity: generator::ActivityMemory::default(),
            span_store,
            usage: None,
        });
        let ring = RingView::new((1..=members).map(member).collect());
        let begin = Instant::now();
        let last_response = Arc::new(parking_lot::Mutex::new(begin));
        let read_last_response = Arc::clone(&last_response);
        let dependencies = NodePushDependencies {
            directory,
            generator,
            ring: ring.clone(),
            id: "g-1".into(),
            incarnation: 2,
            seed: seed(),
            authentication: NodeAuthentication::new(&NodeAuthenticationConfig {
                token: Secret::new(TOKEN),
                ..NodeAuthenticationConfig::default()
            }),
            has_rejoined: Arc::new(move |since| *read_last_response.lock() > since),
            budget: MemoryBudget::unlimited(),
            metrics: NodePushMetrics::register(&mut registry),
        };
        let shutdown = Shutdown::new();
        Self {
            pushes: NodePushService::start(dependencies, &TaskGroup::new(), &shutdown),
            ring,
            registry,
            begin,
            last_response,
            shutdown,
        }
    }

    /// Returns the metadata of a push with its times since the start, split by the current ring.
    fn push(&self, request: &[u8], sent: Duration, arrives: Duration) -> Result<u64, Rejection> {
        self.push_by(
            placement_hash(&self.ring.placement()),
            request,
            sent,
            arrives,
        )
    }

    fn push_by(
        &self,
        placement: u64,
        request: &[u8],
        sent: Duration,
        arrives: Duration,
    ) -> Result<u64, Rejection> {
        let mut headers = headers(placement, sent);
        headers.insert(NODE_TOKEN_HEADER, TOKEN.parse().unwrap());
        let request = Bytes::copy_from_slice(request);
        let now = self.begin + arrives;
        let metadata = PushMetadata::read(&headers).unwrap();
        let outcome = self.pushes.push(&metadata, request, now);
        outcome.map(|outcome| outcome.spans).map_err(|status| {
            let marked = NotApplied::from_headers(status.metadata().as_ref());
            (status.code(), marked)
        })
    }

    /// Returns the number of spans received, counted and duplicate.
    fn ledger(&self) -> [u64; 3] {
        let tenant = "tenant=\"acme\"";
        [
            format!("spans_received_total{{{tenant}}}"),
            format!("spans_counted_total{{{tenant},processor=\"span-metrics\"}}"),
            format!("spans_discarded_total{{{tenant},processor=\"all\",reason=\"duplicate\"}}"),
        ]
        .map(|series| self.metric(&series))
    }

    fn metric(&self, series: &str) -> u64 {
        let text = telemetry::encode_metrics(&self.registry);
        let prefix = format!("spanmill_generator_{series} ");
        let value = text.lines().find_map(|line| line.strip_prefix(&prefix));
        value.map_or(0, |value| value.parse().unwrap())
    }

    fn generator(&self) -> &Generator {
        &self.pushes.0.dependencies.generator
    }
}

type Rejection = (Code, Option<NotApplied>);

fn rejected(why: NotApplied) -> Result<u64, Rejection> {
    Err((Code::Unavailable, Some(why)))
}

fn metadata(placement: u64, sent_at: Duration) -> PushMetadata {
    PushMetadata {
        tenant: TenantId::parse("acme").unwrap(),
        sender: "d-1".into(),
        incarnation: 1,
        sent_at,
        expires_in: 5 * SECOND,
        placement,
        expected_incarnation: None,
        skip_metrics: false,
        needs_series: false,
    }
}

fn headers(placement: u64, sent_at: Duration) -> HeaderMap {
    let mut headers = HeaderMap::new();
    let metadata = metadata(placement, sent_at);
    metadata.write(&mut headers).unwrap();
    headers
}

/// Returns a request with one span.
fn spans(trace: u8) -> Vec<u8> {
    let span = Span {
        trace_id: vec![trace; 16],
        span_id: vec![1; 8],
        kind: SpanKind::Client.into(),
        start_time_unix_nano: NOW - 1_000_000,
        end_time_unix_nano: NOW,
        ..Span::default()
    };
    let scope_spans = ScopeSpans {
        spans: vec![span],
        ..ScopeSpans::default()
    };
    let name = KeyValue {
        key: "service.name".to_owned(),
        value: Some(AnyValue {
            value: Some(Value::StringValue("shop".to_owned())),
        }),
        ..KeyValue::default()
    };
    ExportTraceServiceRequest {
        resource_spans: vec![ResourceSpans {
            resource: Some(Resource {
                attributes: vec![name],
                ..Resource::default()
            }),
            scope_spans: vec![scope_spans],
            ..ResourceSpans::default()
        }],
    }
    .encode_to_vec()
}

#[tokio::test]
async fn response_over_grpc_has_the_outcome_of_the_spans() {
    let fixture = Fixture::new(1);
    let placement = placement_hash(&fixture.ring.placement());
    let call = |token: Option<&'static str>| {
        let message = spans(1);
        let mut framed = vec![0, 0, 0, 0, u8::try_from(message.len()).unwrap()];
        framed.extend(message);
        let mut request = Request::post(NODE_PUSH)
            .body(axum::body::Body::from(framed))
            .unwrap();
        *request.headers_mut() = headers(placement, Duration::ZERO);
        request
            .headers_mut()
            .insert("content-type", "application/grpc".parse().unwrap());
        request
            .headers_mut()
            .insert("spanmill-context", "1.0".parse().unwrap());
        if let Some(token) = token {
            request
                .headers_mut()
                .insert(NODE_TOKEN_HEADER, token.parse().unwrap());
        }
        fixture
            .pushes
            .routes(1 << 20, 1 << 20)
            .into_router()
            .oneshot(request)
    };
    for (token, code) in [(None, "16"), (Some("the-token-of-another-one"), "7")] {
        let response = call(token).await.unwrap();
        assert_eq!(response.headers()["grpc-status"], code);
        assert!(!response.headers().contains_key(NOT_APPLIED_HEADER));
    }
    assert_eq!(fixture.generator().tenants(), []);
    assert_eq!(
        fixture.metric("node_pushes_refused_total{reason=\"not_a_node\"}"),
        2
    );

    let response = call(Some(TOKEN)).await.unwrap();
    assert_eq!(response.headers()["spanmill-context"], "65536");
    let body = response.into_body().collect().await.unwrap();
    assert_eq!(body.trailers().unwrap()["grpc-status"], "0");
    let answer = cluster::PushOutcome::decode(body.to_bytes().slice(5..)).unwrap();
    assert_eq!((answer.spans, answer.rejected_spans), (1, 0));
    assert_eq!(fixture.ledger(), [1, 1, 0]);
}

#[test]
fn pushes_of_a_batch_are_accepted_or_rejected_one_by_one() {
    let fixture = Fixture::new(1);
    let metadata = |placement| PushMetadata::read(&headers(placement, SECOND)).unwrap();
    let ours = metadata(placement_hash(&fixture.ring.placement()));
    let requests = [spans(1), b"\xff".to_vec(), spans(1), spans(2)];
    let pushes = cluster::Pushes {
        lengths: requests
            .iter()
            .map(|request| request.len() as u32)
            .collect(),
        messages: requests.concat().into(),
    };
    let all = |metadata: &PushMetadata, pushes: &cluster::Pushes| {
        let message = Bytes::from(pushes.encode_to_vec());
        let answered = fixture
            .pushes
            .push_all(metadata, message, fixture.begin + SECOND);
        let answers = answered?.answers;
        Ok(answers.into_iter().map(|answer| {
            let spans = answer.outcome.map_or(0, |outcome| outcome.spans);
            (Code::from(answer.code as i32), spans, answer.not_applied)
        }))
    };
    let taken = |spans| (Code::Ok, spans, String::new());
    let bad = (Code::InvalidArgument, 0, String::new());
    let answers: Result<Vec<_>, Status> = all(&ours, &pushes).map(Iterator::collect);
    assert_eq!(
        answers.unwrap(),
        [taken(1), bad.clone(), taken(1), taken(1)]
    );
    assert_eq!(fixture.ledger(), [3, 2, 1]);

    let mut leaving = member(1);
    leaving.state = MemberState::Leaving;
    fixture.ring.update(vec![leaving]);
    let next = [spans(3), spans(1)];
    let next = cluster::Pushes {
        lengths: next.iter().map(|request| request.len() as u32).collect(),
        messages: next.concat().into(),
    };
    let answers: Result<Vec<_>, Status> = all(&ours, &next).map(Iterator::collect);
    let left = (Code::Unavailable, 0, "leaving".to_owned());
    assert_eq!(answers.unwrap(), [left, taken(1)]);

    for lengths in [vec![1], vec![1, 1, 1], vec![u32::MAX, u32::MAX]] {
        let messages = Bytes::from_static(b"ab");
        let rejected = all(&ours, &cluster::Pushes { lengths, messages }).map(drop);
        assert_eq!(rejected.unwrap_err().code(), Code::Unimplemented);
    }
}

#[tokio::test]
async fn push_leaves_its_connection_task_if_it_may_block() {
    for (name, processor, is_known, leaves) in [
        ("new tenant", Processor::ServiceGraphs, false, true),
        ("known tenant", Processor::ServiceGraphs, true, false),
        ("spans on disk", Processor::LocalBlocks, true, true),
    ] {
        let fixture = Fixture::with(1, processor);
        if is_known {
            let pushed = fixture.push(&spans(1), Duration::ZERO, Duration::ZERO);
            assert_eq!(pushed, Ok(1));
        }
        let mut headers = headers(placement_hash(&fixture.ring.placement()), Duration::ZERO);
        headers.insert("content-type", server::grpc::CONTENT_TYPE);
        headers.insert(NODE_TOKEN_HEADER, TOKEN.parse().unwrap());
        let message = spans(2);
        let framed = [&server::grpc::message_prefix(message.len()), &message[..]].concat();
        let mut request = Request::post(NODE_PUSH).body(framed.into()).unwrap();
        *request.headers_mut() = headers;
        let call = accept_call(request, 1 << 20, |parts, body| {
            fixture.pushes.clone().call(parts, body)
        });
        assert_eq!(
            server::asks_to_leave_connection_task(call),
            leaves,
            "{name}"
        );
    }
}

#[test]
fn same_share_counts_once() {
    let fixture = Fixture::new(1);
    for _ in 0..2 {
        assert_eq!(fixture.push(&spans(1), SECOND, SECOND), Ok(1));
    }
    assert_eq!(fixture.push(&spans(2), SECOND, SECOND), Ok(1));
    assert_eq!(fixture.ledger(), [3, 2, 1]);
}

#[tokio::test]
async fn batch_of_edges_is_accepted_or_rejected_for_each_tenant() {
    let fixture = Fixture::new(1);
    let acme = TenantId::parse("acme").unwrap();
    let pushed = fixture.push(&spans(1), SECOND, SECOND);
    assert_eq!(pushed, Ok(1));
    let moved = fixture
        .generator()
        .export_edges(&acme, |_| Some(1))
        .unwrap();
    let halves = &moved[0].half_edges[..];
    let of = |tenant: &str, halves: &[u8]| cluster::EdgesOfTenant {
        tenant: tenant.to_owned(),
        halves: halves.to_vec(),
    };
    let edges = cluster::Edges {
        tenants: vec![of("a/b", halves), of("acme", halves), of("b", b"\xff")],
    };
    let message = edges.encode_to_vec().into();
    let answered = fixture.pushes.import_all_edges(message).await;
    let answers = cluster::PushAnswers::decode(answered.unwrap()).unwrap();
    let answers = answers.answers.into_iter().map(|answer| {
        let spans = answer.outcome.map_or(0, |outcome| outcome.spans);
        (Code::from(answer.code as i32), spans)
    });
    let answers: Vec<_> = answers.collect();
    let want = [
        (Code::InvalidArgument, 0),
        (Code::Ok, 1),
        (Code::FailedPrecondition, 0),
    ];
    assert_eq!(answers, want);
}
