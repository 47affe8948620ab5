//! Simulated clients, which retry each request until it is accepted.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use prost::Message as _;
use proto::otlp::collector::ExportTraceServiceRequest;
use proto::otlp::common::{AnyValue, KeyValue, any_value::Value};
use proto::otlp::resource::Resource;
use proto::otlp::trace::span::SpanKind;
use proto::otlp::trace::{ResourceSpans, ScopeSpans, Span};
use tokio::time::{Instant, sleep, timeout};

use crate::distributors::{ClientResponse, Node};
use crate::world::World;

/// The number of spans of each trace in a request.
pub(crate) const SPANS: u64 = 2;
/// The number of traces in a request.
const TRACES: u64 = 6;
/// The number of requests of each client. They come in pairs: the first one has the client side of
/// a call in each of its traces, and the second one the server side. Both have their own trace
/// numbers.
pub(crate) const REQUESTS: u64 = 14;
/// The attribute with the number of the call.
pub(crate) const CALL: &str = "call";
/// The time that a client waits for a response.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The time for which a client retries a request, which is below the two minutes of deduplication.
const RETRY_PERIOD: Duration = Duration::from_secs(60);

/// All clients and the requests that they have sent.
#[derive(Clone)]
pub(crate) struct Clients {
    world: World,
    sent: Arc<Mutex<Vec<Sent>>>,
    /// The percentage of responses that do not reach the client.
    lost_percent: u64,
}

/// A request and its result.
#[derive(Clone, Debug)]
pub(crate) struct Sent {
    pub(crate) traces: Range<u64>,
    pub(crate) is_acknowledged: bool,
    pub(crate) attempts: u64,
    pub(crate) began: Instant,
    pub(crate) took: Duration,
}

impl Clients {
    pub(crate) fn new(world: &World, lost_percent: u64) -> Self {
        Self {
            world: world.clone(),
            sent: Arc::default(),
            lost_percent,
        }
    }

    /// Sends the requests of a client, one after another.
    pub(crate) async fn send(&self, client: u64, to: Vec<Node>) {
        for request in client * REQUESTS..(client + 1) * REQUESTS {
            sleep(self.world.millis(100, 1_500)).await;
            let traces = request * TRACES..(request + 1) * TRACES;
            self.send_one(&format!("c-{client}"), traces, &to).await;
        }
    }

    async fn send_one(&self, name: &str, traces: Range<u64>, to: &[Node]) {
        let request = request(traces.clone(), self.world.unix_nanos());
        let began = Instant::now();
        let (mut attempts, mut is_acknowledged) = (0, false);
        while !is_acknowledged && began.elapsed() < RETRY_PERIOD {
            let up: Vec<_> = to.iter().filter(|node| node.is_up()).collect();
            let Some(node) = self.world.pick(&up) else {
                sleep(self.world.millis(100, 1_000)).await;
                continue;
            };
            attempts += 1;
            let response = timeout(TIMEOUT, node.push(request.clone())).await;
            let (result, pause) = match response {
                Ok(ClientResponse::Ok(outcome)) if self.world.chance(self.lost_percent) => {
                    let result = format!("{} applied, and the response is lost", outcome.spans);
                    (result, self.world.millis(50, 1_000))
                }
                Ok(ClientResponse::Ok(outcome)) => {
                    if outcome.spans != SPANS * TRACES {
                        let taken = outcome.spans;
                        let problem = format!("{name} got an OK for {taken} spans of {traces:?}");
                        self.world.violation(problem);
                    }
                    is_acknowledged = true;
                    ("ok".to_owned(), Duration::ZERO)
                }
                Ok(ClientResponse::Retry(pause, reason)) => {
                    let jitter = self.world.millis(0, 500);
                    (format!("retry: {reason}"), pause + jitter)
                }
                Ok(ClientResponse::NoResponse) => {
                    ("no connection".to_owned(), self.world.millis(50, 1_000))
                }
                Ok(ClientResponse::Rejected(problem)) => {
                    self.world
                        .violation(format!("{name} was rejected: {problem}"));
                    return;
                }
                Err(_) => ("no response".to_owned(), self.world.millis(50, 1_000)),
            };
            let node = node.name();
            let line = format!("{name} sent {traces:?} to {node}, attempt {attempts}: {result}");
            self.world.log(line);
            sleep(pause).await;
        }
        self.sent.lock().push(Sent {
            traces,
            is_acknowledged,
            attempts,
            began,
            took: began.elapsed(),
        });
    }

    pub(crate) fn sent(&self) -> Vec<Sent> {
        self.sent.lock().clone()
    }
}

pub(crate) fn spans_of(request: &ExportTraceServiceRequest) -> u64 {
    let resources = request.resource_spans.iter();
    let scopes = resources.flat_map(|resource| &resource.scope_spans);
    scopes.map(|scope| scope.spans.len() as u64).sum()
}

/// Returns the number of spans by trace.
pub(crate) fn spans_by_trace(request: &ExportTraceServiceRequest) -> BTreeMap<u64, u64> {
    let resources = request.resource_spans.iter();
    let scopes = resources.flat_map(|resource| &resource.scope_spans);
    let mut by_trace = BTreeMap::new();
    for span in scopes.flat_map(|scope| &scope.spans) {
        let trace = span.name.strip_prefix('t').unwrap();
        *by_trace.entry(trace.parse().unwrap()).or_default() += 1;
    }
    by_trace
}

/// Returns the call of which a trace has one side, and whether that is the server side.
pub(crate) fn call(trace: u64) -> (u64, bool) {
    let (request, number) = (trace / TRACES, trace % TRACES);
    (request / 2 * TRACES + number, request % 2 == 1)
}

/// Returns the id of a trace. Both sides of a call have the same one.
pub(crate) fn trace_id(trace: u64) -> Vec<u8> {
    let (call, _) = call(trace);
    [
        call.wrapping_mul(0x9e37_79b9_7f4a_7c15).to_be_bytes(),
        (call + 1).to_le_bytes(),
    ]
    .concat()
}

/// Makes a request with the spans of these traces. The span name has the number of the trace. The
/// first span of each trace is one side of a call.
pub(crate) fn request(traces: Range<u64>, now: u64) -> Bytes {
    let span_id = |trace: u64, span: u64| (trace * SPANS + span + 1).to_be_bytes().to_vec();
    let of_trace = |trace: u64, span: u64| {
        let (call, is_server) = call(trace);
        let (kind, parent_span_id) = match (span, is_server) {
            (0, false) => (SpanKind::Client, Vec::new()),
            (0, true) => (SpanKind::Server, span_id(trace - TRACES, 0)),
            _ => (SpanKind::Internal, span_id(trace, 0)),
        };
        Span {
            trace_id: trace_id(trace),
            span_id: span_id(trace, span),
            parent_span_id,
            name: format!("t{trace}"),
            kind: kind.into(),
            attributes: vec![text(CALL, call.to_string())],
            start_time_unix_nano: now - 1_000_000,
            end_time_unix_nano: now,
            ..Span::default()
        }
    };
    let (_, is_server) = call(traces.start);
    let service = if is_server { "shop" } else { "front" };
    let resource_spans = (0..SPANS).map(|span| ResourceSpans {
        resource: Some(Resource {
            attributes: vec![text("service.name", service.to_owned())],
            ..Resource::default()
        }),
        scope_spans: vec![ScopeSpans {
            spans: traces.clone().map(|trace| of_trace(trace, span)).collect(),
            ..ScopeSpans::default()
        }],
        ..ResourceSpans::default()
    });
    let request = ExportTraceServiceRequest {
        resource_spans: resource_spans.collect(),
    };
    request.encode_to_vec().into()
}

fn text(key: &str, value: String) -> KeyValue {
    KeyValue {
        key: key.into(),
        value: Some(AnyValue {
            value: Some(Value::StringValue(value)),
        }),
        ..KeyValue::default()
    }
}
