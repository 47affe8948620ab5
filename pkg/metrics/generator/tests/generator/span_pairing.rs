//! Pairing of spans: which spans form an edge of the service graph, in whatever order they arrive.

mod messaging;
mod shared_ids;

use std::collections::BTreeMap;

use model::{Clock, Push, TenantId};
use overrides::{Processor, Processors, ServiceGraphsConfig, TenantConfig};
use prost::Message;
use proto::otlp::collector::ExportTraceServiceRequest;
use proto::otlp::common::{AnyValue, KeyValue, any_value::Value};
use proto::otlp::trace::{Span, span::Link};

use crate::harness::{Harness, NOW, SECOND, request};
use crate::restarts::crashes::push_with_crashes;
use crate::service_graphs::{
    CLIENT, CONSUMER, INTERNAL, PRODUCER, SERVER, edges, failed, graphs, id, span, with,
};

type Spans = Vec<(&'static str, Span)>;

/// Returns all permutations of `0..count`.
pub(crate) fn orders(count: usize) -> Vec<Vec<usize>> {
    if count == 0 {
        return vec![Vec::new()];
    }
    let shorter = orders(count - 1).into_iter();
    let with_last = |order: Vec<usize>| {
        (0..count).map(move |place| {
            let mut order = order.clone();
            order.insert(place, count - 1);
            order
        })
    };
    shorter.flat_map(with_last).collect()
}

/// Pushes spans in every order, one by one and in one request, and compares the resulting edges.
async fn assert_edges(
    what: &str,
    change: impl Fn(&mut ServiceGraphsConfig),
    spans: &Spans,
    want: &[(&str, f64)],
) {
    let mut config = TenantConfig {
        processors: Processors::from([Processor::ServiceGraphs]),
        ..TenantConfig::tempo()
    };
    change(&mut config.processor.service_graphs);
    for spans in [spans.clone(), spans.iter().rev().cloned().collect()] {
        let (harness, _directory) = push_with_crashes(&config, spans.into_iter()).await;
        harness.expire();
        assert_eq!(harness.edges().await, edges(want), "{what}, with crashes");
    }
    for order in orders(spans.len()) {
        let ordered = || order.iter().map(|at| spans[*at].clone());
        for is_together in [false, true] {
            let harness = graphs(&change);
            match is_together {
                true => harness.push_together(ordered()),
                false => harness.push_each(ordered()),
            }
            harness.expire();
            let got = harness.edges().await;
            assert_eq!(got, edges(want), "{what}, {order:?}, {is_together}");
            assert_eq!(harness.waiting(), 0, "{what}, {order:?}");
        }
    }
}

impl Harness {
    pub(crate) fn push_together(&self, spans: impl IntoIterator<Item = (&'static str, Span)>) {
        let mut whole = ExportTraceServiceRequest::default();
        for (service, span) in spans {
            let single = request(&[("service.name", service)], vec![span]);
            whole.resource_spans.extend(single.resource_spans);
        }
        let pushed = self.push(Push {
            tenant: TenantId::single(),
            request: whole.encode_to_vec().into(),
            skip_metrics: false,
        });
        pushed.unwrap();
    }
}

fn link(mut span: Span, to: &[u8]) -> Span {
    let links = to.iter().map(|number| Link {
        trace_id: vec![1; 16],
        span_id: id(*number),
        ..Link::default()
    });
    span.links = links.collect();
    span
}

#[tokio::test]
async fn one_request_has_an_edge_to_each_service_that_it_reaches() {
    let messaging = |edge: &str| format!("{edge} messaging_system");
    let message = vec![
        ("orders", span(PRODUCER, 1, 9, 10)),
        ("billing", span(CONSUMER, 2, 1, 10)),
        ("mail", span(CONSUMER, 3, 1, 10)),
        ("stock", span(CONSUMER, 4, 1, 10)),
    ];
    let want = ["orders->billing", "orders->mail", "orders->stock"].map(messaging);
    let want = want.each_ref().map(|edge| (edge.as_str(), 1.0));
    assert_edges("a message with consumers", |_| (), &message, &want).await;

    let received_and_processed = vec![
        ("orders", span(PRODUCER, 1, 9, 10)),
        ("mail", span(CONSUMER, 2, 1, 1)),
        ("mail", span(CONSUMER, 3, 1, 10)),
        ("stock", span(CONSUMER, 4, 1, 10)),
    ];
    assert_edges("twice", |_| (), &received_and_processed, &want[1..]).await;

    let hedged = vec![
        ("web", span(CLIENT, 1, 9, 10)),
        ("search-1", span(SERVER, 2, 1, 10)),
        ("search-2", span(SERVER, 3, 1, 10)),
    ];
    let want = [("web->search-1", 1.0), ("web->search-2", 1.0)];
    assert_edges("a client with servers", |_| (), &hedged, &want).await;
}

fn any_kind(settings: &mut ServiceGraphsConfig) {
    settings.pair_any_span_kind = true;
}

#[tokio::test]
async fn parent_in_another_service_is_a_call_whatever_the_kinds_are() {
    const NO_KIND: i32 = 0;
    for (what, spans, want) in [
        (
            "an ingress with a single span",
            vec![
                ("ingress", span(SERVER, 1, 0, 40)),
                ("backend", span(SERVER, 2, 1, 30)),
            ],
            &[
                ("ingress->backend", 1.0),
                ("user->ingress virtual_node", 1.0),
            ][..],
        ),
        (
            "no kinds",
            vec![
                ("a", span(NO_KIND, 1, 0, 40)),
                ("a", span(NO_KIND, 2, 1, 30)),
                ("b", span(NO_KIND, 3, 2, 20)),
                ("b", span(NO_KIND, 4, 3, 10)),
            ],
            &[("a->b", 1.0)],
        ),
        (
            "two calls by one span",
            vec![
                ("a", span(INTERNAL, 1, 0, 40)),
                ("b", span(SERVER, 2, 1, 10)),
                ("b", span(SERVER, 3, 1, 10)),
            ],
            &[("a->b", 2.0)],
        ),
        (
            "a service with clients only",
            vec![
                (
                    "a",
                    with(span(CLIENT, 1, 0, 40), &[("peer.service", "b-svc")]),
                ),
                ("b", span(CLIENT, 2, 1, 30)),
                ("c", span(SERVER, 3, 2, 20)),
            ],
            &[("a->b", 1.0), ("b->c", 1.0)],
        ),
        (
            "an ordinary call with spans around it",
            vec![
                (
                    "a",
                    with(span(CLIENT, 1, 0, 40), &[("peer.service", "b-svc")]),
                ),
                ("a", span(INTERNAL, 2, 1, 35)),
                ("b", span(SERVER, 3, 2, 30)),
                ("b", span(INTERNAL, 4, 3, 20)),
            ],
            &[("a->b", 1.0)],
        ),
        (
            "an id for both sides",
            vec![
                ("a", span(SERVER, 1, 0, 40)),
                ("a", span(CLIENT, 2, 1, 30)),
                ("b", span(SERVER, 2, 1, 20)),
                ("b", span(INTERNAL, 3, 2, 10)),
            ],
            &[("a->b", 1.0), ("user->a virtual_node", 1.0)],
        ),
    ] {
        assert_edges(what, any_kind, &spans, want).await;
    }
}

#[tokio::test]
async fn parent_may_expire_before_its_child() {
    let harness = graphs(any_kind);
    harness.push_each([("ingress", failed(span(SERVER, 1, 0, 40)))]);
    harness.clock.set(NOW + 6 * SECOND);
    harness.push_each([("backend", span(SERVER, 2, 1, 30))]);
    harness.clock.set(NOW + 11 * SECOND);
    let want = [
        ("ingress->backend", 1.0),
        ("user->ingress virtual_node", 1.0),
    ];
    assert_eq!(harness.edges().await, edges(&want));
    // The ingress's own attributes do not describe the call to it.
    let series = harness.graph_series().await;
    let of = |name: &str| series.get(&format!("{name}{{client=\"ingress\",server=\"backend\"}}"));
    assert_eq!(of("request_server_seconds_sum"), Some(&0.03));
    assert_eq!(of("request_client_seconds_sum"), None);
    assert_eq!(of("request_failed_total"), None);
}

#[tokio::test]
async fn server_span_does_not_name_its_own_host_as_its_caller() {
    let host = [
        ("server.address", "www.shop.example"),
        ("db.system", "mysql"),
    ];
    let old = [("net.host.name", "www.shop.example"), ("http.host", "shop")];
    let caller = [("server.address", "shop"), ("peer.service", "mobile")];
    let new = [("server.address", "shop"), ("service.peer.name", "mobile")];
    for (attributes, want) in [
        (&host, "user->web virtual_node"),
        (&old, "user->web virtual_node"),
        (&caller, "mobile->web virtual_node"),
        (&new, "mobile->web virtual_node"),
    ] {
        let harness = graphs(|settings| {
            let keys = ["server.address", "net.host.name", "http.host", "db.system"];
            settings.peer_attributes = keys.map(str::to_owned).into();
            settings.peer_attributes.push("peer.service".to_owned());
        });
        harness.push_each([("web", with(span(SERVER, 1, 0, 10), attributes))]);
        assert_eq!(harness.edges().await, edges(&[(want, 1.0)]));
    }
}

#[tokio::test]
async fn client_names_a_peer_by_any_name_of_the_attribute() {
    for (attributes, want) in [
        (&[("service.peer.name", "pay")][..], "web->pay virtual_node"),
        (
            &[("peer.service", ""), ("service.peer.name", "pay")],
            "web->pay virtual_node",
        ),
        (
            &[("net.peer.name", "pay.example")],
            "web->pay.example virtual_node",
        ),
        (&[("rpc.system.name", "grpc")], "web->grpc virtual_node"),
        (
            &[("messaging.destination", "jobs")],
            "web->jobs virtual_node",
        ),
    ] {
        let harness = graphs(|settings| {
            let keys = [
                "peer.service",
                "server.address",
                "rpc.system",
                "messaging.destination.name",
            ];
            settings.peer_attributes = keys.map(str::to_owned).into();
        });
        harness.push_each([("web", with(span(CLIENT, 1, 9, 10), attributes))]);
        harness.expire();
        assert_eq!(harness.edges().await, edges(&[(want, 1.0)]));
    }
}

#[tokio::test]
async fn names_of_one_side_make_no_edge_with_the_defaults_of_tempo() {
    let harness = graphs(|_| ());
    let call = with(span(CLIENT, 1, 9, 10), &[("server.service.name", "pay")]);
    harness.push_each([("web", call)]);
    harness.expire();
    assert_eq!(harness.edges().await, edges(&[]));
}

#[tokio::test]
async fn paired_spans_are_kept_for_others_but_do_not_count_against_the_limit() {
    let harness = graphs(|settings| settings.max_items = 2);
    harness.push_each([("a", span(CLIENT, 1, 9, 1)), ("b", span(SERVER, 2, 1, 1))]);
    harness.push_each([("a", span(CLIENT, 3, 9, 1)), ("a", span(CLIENT, 4, 9, 1))]);
    assert_eq!((harness.waiting(), harness.discarded("store_full")), (2, 0));
    harness.clock.set(NOW + 9 * SECOND);
    harness.push_each([("c", span(SERVER, 5, 1, 1))]);
    let want = [("a->b", 1.0), ("a->c", 1.0)];
    assert_eq!(harness.edges().await, edges(&want));
    // Too late for the client span, which has expired.
    harness.expire();
    harness.graph_series().await;
    harness.push_each([("d", span(SERVER, 6, 1, 1))]);
    assert_eq!(harness.edges().await, edges(&want));
    assert_eq!(harness.waiting(), 1);
}

#[tokio::test]
async fn trace_that_is_sent_twice_has_its_calls_twice() {
    let harness = graphs(|_| ());
    let mut spans = vec![
        ("a", span(CLIENT, 1, 9, 10)),
        ("b", span(SERVER, 2, 1, 10)),
        ("c", span(SERVER, 3, 1, 10)),
        ("d", span(SERVER, 4, 1, 10)),
    ];
    for _ in 0..8 {
        harness.push_each(spans.clone());
        spans.rotate_left(1);
    }
    assert_eq!(
        harness.edges().await,
        edges(&[("a->b", 8.0), ("a->c", 8.0), ("a->d", 8.0)])
    );
}
