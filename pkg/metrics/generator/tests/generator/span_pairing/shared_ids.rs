//! Server spans that have the id of their client span, as in Zipkin.

use super::*;
use crate::service_graphs::only_clients;

#[tokio::test]
async fn server_with_the_id_of_its_client_is_called_by_it() {
    let spans = vec![
        ("gateway", span(SERVER, 1, 0, 40)),
        ("gateway", span(CLIENT, 2, 1, 30)),
        ("reviews", span(SERVER, 2, 1, 20)),
    ];
    let want = [
        ("gateway->reviews", 1.0),
        ("user->gateway virtual_node", 1.0),
    ];
    assert_edges("a shared id", |_| (), &spans, &want).await;
}

#[tokio::test]
async fn filtered_server_with_the_id_of_its_client_hides_the_call_in_any_order() {
    for parent in [0, 9] {
        let client = with(span(CLIENT, 1, parent, 30), &[("peer.service", "api")]);
        let server = with(
            span(SERVER, 1, parent, 20),
            &[(otlp::ZIPKIN_SHARED, "true")],
        );
        let spans = vec![("app", client), ("api", server)];
        assert_edges("a filtered server", only_clients, &spans, &[]).await;
    }
}

/// Some tracers give the server span the id of the client span. For a server span without a parent,
/// and for one whose parent is the client of another call, this shared id is the only link to its
/// client.
#[tokio::test]
async fn services_that_share_ids_are_known_by_their_first_call() {
    let harness = graphs(|_| ());
    harness.push_each(calls_with_shared_ids(1));
    for (trace, order) in (2..).zip(orders(4)) {
        let spans = calls_with_shared_ids(trace);
        harness.push_each(order.iter().map(|at| spans[*at].clone()));
    }
    harness.expire();
    let want = [("api->stock", 25.0), ("app->api", 25.0)];
    assert_eq!(harness.edges().await, edges(&want));
    assert_eq!(harness.waiting(), 0);

    // Without a client, the caller is `user`, as before.
    let mut root = span(SERVER, 1, 0, 10);
    root.trace_id = vec![99; 16];
    root.end_time_unix_nano = NOW + 11 * SECOND;
    harness.push_each([("api", root)]);
    harness.clock.set(NOW + 30 * SECOND);
    assert_eq!(harness.edges().await["user->api virtual_node"], 1.0);
}

/// Returns two calls, `app` to `api` and `api` to `stock`, of which each has one id for both sides.
fn calls_with_shared_ids(trace: u8) -> Spans {
    let of_trace = |mut span: Span| {
        span.trace_id = vec![trace; 16];
        span
    };
    vec![
        ("app", of_trace(span(CLIENT, 1, 0, 50))),
        ("api", of_trace(span(SERVER, 1, 0, 40))),
        ("api", of_trace(span(CLIENT, 2, 1, 30))),
        ("stock", of_trace(span(SERVER, 2, 1, 20))),
    ]
}

#[tokio::test]
async fn service_still_shares_ids_after_a_call_whose_client_sends_no_spans() {
    let harness = graphs(|_| ());
    harness.push_each(calls_with_shared_ids(1));
    let mut alone = span(SERVER, 7, 6, 10);
    alone.trace_id = vec![2; 16];
    harness.push_each([("stock", alone)]);
    harness.expire();
    assert_eq!(harness.edges().await["api->stock"], 1.0);

    // In this order, the parent of the span of `stock` would be taken for its client.
    let spans = calls_with_shared_ids(3);
    let in_order = [0, 3, 1, 2].map(|index: usize| spans[index].clone());
    harness.push_each(in_order);
    harness.clock.set(NOW + 22 * SECOND);
    let want = [("api->stock", 2.0), ("app->api", 2.0)];
    assert_eq!(harness.edges().await, edges(&want));
}

/// `stock` is also called by a service whose client spans have ids of their own. One more service
/// shares ids with `api`, but not with `stock`.
#[tokio::test]
async fn service_that_shares_ids_with_some_callers_is_called_by_the_others_as_well() {
    for order in [[0, 1], [1, 0]] {
        let harness = graphs(|_| ());
        harness.push_each(calls_with_shared_ids(1));
        let of_trace = |trace: u8, mut span: Span| {
            span.trace_id = vec![trace; 16];
            span
        };
        let own_ids = [
            ("web", of_trace(2, span(CLIENT, 5, 9, 30))),
            ("stock", of_trace(2, span(SERVER, 6, 5, 20))),
        ];
        harness.push_each(order.map(|at: usize| own_ids[at].clone()));
        // This call is complete at once, so it needs no room in the store.
        assert_eq!(harness.edges().await["web->stock"], 1.0, "{order:?}");
        let mixed = [
            ("app", of_trace(3, span(CLIENT, 5, 9, 30))),
            ("stock", of_trace(3, span(SERVER, 6, 5, 20))),
        ];
        harness.push_each(order.map(|at: usize| mixed[at].clone()));
        harness.expire();
        let want = [
            ("api->stock", 1.0),
            ("app->api", 1.0),
            ("app->stock", 1.0),
            ("web->stock", 1.0),
        ];
        assert_eq!(harness.edges().await, edges(&want), "{order:?}");
        assert_eq!(harness.waiting(), 0);
    }
}

#[tokio::test]
async fn shared_id_at_the_root_is_learned_although_servers_arrive_first() {
    let server_first = |trace| calls_with_shared_ids(trace).into_iter().take(2).rev();
    let harness = graphs(|_| ());
    harness.push_together(server_first(1));
    harness.expire();
    assert_eq!(harness.edges().await, edges(&[("app->api", 1.0)]));

    let harness = graphs(|_| ());
    harness.push_each((1..=20).flat_map(server_first));
    harness.expire();
    let want = [("app->api", 20.0), ("user->api virtual_node", 1.0)];
    assert_eq!(harness.edges().await, edges(&want));
}
