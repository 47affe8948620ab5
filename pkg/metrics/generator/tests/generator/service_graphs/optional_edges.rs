//! Edges and labels that settings add.

use super::*;

/// In Tempo, an edge to a database completes at once, so the database's own span finds no client.
#[tokio::test]
async fn database_with_a_span_of_its_own_can_be_waited_for() {
    let client = || with(span(CLIENT, 1, 9, 50), &[("db.name", "orders")]);
    let server = || span(SERVER, 2, 1, 40);
    let at_once = graphs(|_| ());
    at_once.push_each([("a", client()), ("pg", server())]);
    assert_eq!(at_once.waiting(), 1);
    assert_eq!(at_once.edges().await, edges(&[("a->orders database", 1.0)]));

    let waits = graphs(|config| config.database_wait_for_server = true);
    waits.push_each([("a", client()), ("pg", server())]);
    assert_eq!(waits.edges().await, edges(&[("a->pg database", 1.0)]));
    let labels = "{client=\"a\",connection_type=\"database\",server=\"pg\"}";
    let sum = waits.graph_series().await[&format!("request_server_seconds_sum{labels}")];
    assert_eq!(sum, 0.04);
    waits.push_each([("a", client())]);
    waits.expire();
    let want = [("a->pg database", 1.0), ("a->orders database", 1.0)];
    assert_eq!(waits.edges().await, edges(&want));
}

#[tokio::test]
async fn time_of_a_message_on_its_way_is_observed_when_asked_for() {
    let harness = graphs(|config| config.enable_messaging_system_latency_histogram = true);
    let mut producer = span(PRODUCER, 1, 9, 100);
    producer.end_time_unix_nano -= 50 * MILLISECOND;
    let consumer = span(CONSUMER, 2, 1, 20);
    harness.push_each([("shop", producer), ("mailer", consumer)]);
    let labels = "{client=\"shop\",connection_type=\"messaging_system\",server=\"mailer\"}";
    let series = harness.graph_series().await;
    assert_eq!(
        series[&format!("request_messaging_system_seconds_sum{labels}")],
        0.03
    );
    assert_eq!(series[&format!("request_total{labels}")], 1.0);
}

#[tokio::test]
async fn dimensions_are_those_of_both_sides() {
    for (prefix, want) in [
        (
            false,
            "{client=\"a\",region=\"eu\",server=\"b\",tier=\"gold\"}",
        ),
        (
            true,
            "{client=\"a\",client_region=\"us\",server=\"b\",server_region=\"eu\",server_tier=\"gold\"}",
        ),
    ] {
        let harness = graphs(|config| {
            config.dimensions = vec!["region".to_owned(), "tier".to_owned()];
            config.enable_client_server_prefix = prefix;
        });
        let client = with(span(CLIENT, 1, 9, 1), &[("region", "us")]);
        let server = with(span(SERVER, 2, 1, 1), &[("region", "eu"), ("tier", "gold")]);
        harness.push_each([("a", client), ("b", server)]);
        let series = harness.graph_series().await;
        assert_eq!(
            series.get(&format!("request_total{want}")),
            Some(&1.0),
            "{series:?}"
        );
    }
}

/// In Tempo, a client and a server span with an internal span between them never pair.
#[tokio::test]
async fn internal_spans_are_bridged_when_asked_for() {
    let spans = [
        ("a", span(CLIENT, 1, 9, 40)),
        ("a", span(INTERNAL, 2, 1, 30)),
        ("proxy", span(INTERNAL, 3, 2, 20)),
        ("b", span(SERVER, 4, 3, 10)),
    ];
    let orders = [
        [0, 1, 2, 3],
        [3, 2, 1, 0],
        [3, 1, 0, 2],
        [2, 3, 0, 1],
        [1, 3, 2, 0],
    ];
    for order in orders {
        for (bridge, want) in [(true, &[("a->b", 1.0)][..]), (false, &[])] {
            let harness = graphs(|config| config.bridge_internal_spans = bridge);
            harness.push_each(order.map(|at: usize| spans[at].clone()));
            assert_eq!(harness.edges().await, edges(want), "{order:?}");
            assert_eq!(harness.discarded("kind_not_applicable"), 2);
        }
    }
}

#[tokio::test]
async fn consumer_of_a_batch_has_an_edge_for_each_link() {
    for (use_span_links, want) in [
        (true, &[("shop->mailer messaging_system", 3.0)][..]),
        (false, &[("user->mailer virtual_node", 1.0)]),
    ] {
        let harness = graphs(|config| config.use_span_links = use_span_links);
        let producer = |number: u8| Span {
            trace_id: vec![number; 16],
            ..span(PRODUCER, number, 0, 10)
        };
        let mut consumer = span(CONSUMER, 9, 0, 5);
        consumer.links = (4..7)
            .map(|number| Link {
                trace_id: vec![number; 16],
                span_id: id(number),
                ..Link::default()
            })
            .collect();
        harness.push_each([("shop", producer(4)), ("shop", producer(5))]);
        harness.push_each([("mailer", consumer), ("shop", producer(6))]);
        assert_eq!(harness.edges().await, edges(want));
        assert_eq!(harness.waiting(), if use_span_links { 0 } else { 3 });
    }
}

#[tokio::test]
async fn only_valid_links_make_edges_and_no_more_than_sdks_allow() {
    let harness = graphs(|config| config.use_span_links = true);
    let link = |trace: u8, span: &[u8]| Link {
        trace_id: vec![trace; 16],
        span_id: span.to_vec(),
        ..Link::default()
    };
    let mut consumer = span(CONSUMER, 9, 7, 5);
    consumer.links = vec![link(1, &[]), link(0, &id(1)), link(1, &[1; 9])];
    harness.push_each([("mailer", consumer.clone())]);
    // Its parent determines which side of the call it is.
    harness.push_each([("shop", span(PRODUCER, 7, 0, 10))]);
    let once = edges(&[("shop->mailer messaging_system", 1.0)]);
    assert_eq!(harness.edges().await, once);
    consumer.links = (1..=200).map(|number| link(number, &id(1))).collect();
    harness.push_each([("mailer", consumer)]);
    let kept = harness.own_of("processor_service_graphs_edges{tenant=\"single-tenant\"}");
    assert_eq!(kept, 128);
}
