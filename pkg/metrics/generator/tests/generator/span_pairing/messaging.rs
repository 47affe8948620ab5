//! Producers, queues and consumers.

use super::*;

#[tokio::test]
async fn each_link_is_an_edge_and_the_parent_is_none_twice() {
    let spans = vec![
        ("orders", span(PRODUCER, 1, 9, 10)),
        ("shop", span(PRODUCER, 5, 9, 10)),
        // Its parent is one of the two that it has links to.
        ("billing", link(span(CONSUMER, 2, 1, 10), &[1, 5])),
        // Its parent is the other one.
        ("mail", link(span(CONSUMER, 3, 5, 10), &[1])),
    ];
    let want = [
        ("orders->billing messaging_system", 1.0),
        ("orders->mail messaging_system", 1.0),
        ("shop->billing messaging_system", 1.0),
        ("shop->mail messaging_system", 1.0),
    ];
    let linked = |settings: &mut ServiceGraphsConfig| settings.use_span_links = true;
    assert_edges("links", linked, &spans, &want).await;
}

#[tokio::test]
async fn queue_is_a_node_between_producer_and_consumers() {
    let queue = [
        ("messaging.system", "kafka"),
        ("messaging.destination.name", "jobs"),
    ];
    let old = [("messaging.destination", "jobs")];
    let spans = vec![
        ("orders", with(span(PRODUCER, 1, 9, 10), &queue)),
        ("billing", with(span(CONSUMER, 2, 1, 10), &old)),
        ("mail", with(span(CONSUMER, 3, 1, 10), &queue)),
        ("mail", with(span(CONSUMER, 4, 1, 10), &queue)),
        // The producer of this message is not traced.
        ("stock", with(span(CONSUMER, 5, 8, 10), &queue)),
    ];
    let want = [
        ("jobs->billing messaging_system", 1.0),
        ("jobs->mail messaging_system", 1.0),
        ("jobs->stock messaging_system", 1.0),
        ("orders->jobs messaging_system", 1.0),
    ];
    let nodes = |settings: &mut ServiceGraphsConfig| {
        settings.enable_messaging_system_nodes = true;
    };
    assert_edges("a queue", nodes, &spans, &want).await;

    let harness = graphs(|settings| {
        nodes(settings);
        settings.enable_messaging_system_latency_histogram = true;
    });
    let mut producer = span(PRODUCER, 1, 9, 100);
    producer.end_time_unix_nano -= 50_000_000;
    let temporary = [
        ("messaging.system", "rabbitmq"),
        ("messaging.destination.template", "replies"),
        ("messaging.destination.name", "amq.gen-7"),
    ];
    harness.push_each([
        ("shop", with(producer, &temporary)),
        ("mailer", with(span(CONSUMER, 2, 1, 20), &temporary)),
    ]);
    let series: BTreeMap<_, _> = harness.graph_series().await;
    let to = "{client=\"shop\",connection_type=\"messaging_system\",server=\"replies\"}";
    let from = "{client=\"replies\",connection_type=\"messaging_system\",server=\"mailer\"}";
    let of = |name: &str, labels| series.get(&format!("request_{name}{labels}")).copied();
    assert_eq!(of("client_seconds_sum", to), Some(0.05));
    assert_eq!(of("server_seconds_sum", to), None);
    assert_eq!(of("client_seconds_sum", from), None);
    assert_eq!(of("server_seconds_sum", from), Some(0.02));
    assert_eq!(of("messaging_system_seconds_sum", from), Some(0.03));
}

/// The names of such queues are generated, so each would be a new node.
#[tokio::test]
async fn temporary_and_anonymous_queues_are_named_by_their_system() {
    for flag in [
        "messaging.destination.temporary",
        "messaging.temp_destination",
        "messaging.destination.anonymous",
    ] {
        let harness = graphs(|settings| settings.enable_messaging_system_nodes = true);
        let names = [
            ("messaging.system", "rabbitmq"),
            ("messaging.destination.name", "amq.gen-7"),
        ];
        let mut producer = with(span(PRODUCER, 1, 9, 10), &names);
        producer.attributes.push(KeyValue {
            key: flag.to_owned(),
            value: Some(AnyValue {
                value: Some(Value::BoolValue(true)),
            }),
            ..KeyValue::default()
        });
        harness.push_each([("shop", producer), ("mailer", span(CONSUMER, 2, 1, 20))]);
        let want = [
            ("rabbitmq->mailer messaging_system", 1.0),
            ("shop->rabbitmq messaging_system", 1.0),
        ];
        assert_eq!(harness.edges().await, edges(&want), "{flag}");
    }
}

/// The waiting spans of one generator are imported by another, as when the ring changes.
#[tokio::test]
async fn message_can_get_more_consumers_after_a_restart() {
    let directory = tempfile::TempDir::new().unwrap();
    let start = || {
        let state = Some(directory.path().join("state"));
        let config = TenantConfig {
            processors: Processors::from([Processor::ServiceGraphs]),
            ..TenantConfig::tempo()
        };
        let harness = Harness::start(config, true, state, Clock::manual(NOW));
        harness.generator.restore().remove();
        harness
    };
    let first = start();
    let producer = with(span(PRODUCER, 1, 9, 10), &[("peer.service", "kafka")]);
    first.push_each([("orders", producer), ("billing", span(CONSUMER, 2, 1, 10))]);
    first.generator.stop();
    first.generator.save();
    let second = start();
    second.push_each([
        ("billing", span(CONSUMER, 3, 1, 10)),
        ("mail", span(CONSUMER, 4, 1, 10)),
    ]);
    second.expire();
    let want = [
        ("orders->billing messaging_system", 1.0),
        ("orders->mail messaging_system", 1.0),
    ];
    assert_eq!(second.edges().await, edges(&want));
    assert_eq!(second.discarded("same_call"), 1);
}

#[tokio::test]
async fn nested_receive_and_process_spans_count_once() {
    let queued = |kind, id, parent| {
        let operation = if id == 2 { "receive" } else { "other" };
        let pairs = [
            ("messaging.destination.name", "jobs"),
            ("messaging.operation.type", operation),
        ];
        with(span(kind, id, parent, 10), &pairs)
    };
    let linked = |kind, id, parent| link(queued(kind, id, parent), &[1]);
    for (name, receive, process) in [
        ("no links", queued(CONSUMER, 2, 1), queued(CONSUMER, 3, 2)),
        ("inner link", queued(CONSUMER, 2, 0), linked(CONSUMER, 3, 2)),
        ("outer link", linked(CONSUMER, 2, 0), queued(CONSUMER, 3, 2)),
        ("both links", linked(CONSUMER, 2, 0), linked(CONSUMER, 3, 2)),
        (
            "linked client",
            linked(CLIENT, 2, 0),
            queued(CONSUMER, 3, 2),
        ),
        ("plain client", queued(CLIENT, 2, 1), linked(CONSUMER, 3, 2)),
    ] {
        let spans = vec![
            ("orders", queued(PRODUCER, 1, 9)),
            ("mail", receive),
            ("mail", process),
        ];
        for (has_nodes, any_kind) in [(false, false), (false, true), (true, false), (true, true)] {
            let change = |settings: &mut ServiceGraphsConfig| {
                settings.use_span_links = true;
                settings.enable_messaging_system_nodes = has_nodes;
                settings.pair_any_span_kind = any_kind;
            };
            let want: &[_] = match has_nodes {
                true => &[
                    ("jobs->mail messaging_system", 1.0),
                    ("orders->jobs messaging_system", 1.0),
                ],
                false => &[("orders->mail messaging_system", 1.0)],
            };
            assert_edges(
                &format!("{name}, any kind: {any_kind}"),
                change,
                &spans,
                want,
            )
            .await;
        }
    }
}
