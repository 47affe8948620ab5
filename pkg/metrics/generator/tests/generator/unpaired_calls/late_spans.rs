//! The other side of a call arrives after `wait`.

use model::{Clock, TenantId};

use super::{accurate, config, start_in};
use crate::harness::{Harness, NOW};

const CLIENT: &str = "web client 1 server.address=pay.svc";
const TIMED_OUT: &str = "web client 1 failed server.address=pay.svc";
const SERVER: &str = "pay server 2^1";
const SEND: &str = "shop producer 1 messaging.destination.name=orders";

/// Longer than `wait` and the ten minutes after it, in seconds.
const FOR_GOOD: u64 = 11 * 60;

#[tokio::test]
async fn late_server_span_adds_its_duration_but_no_call() {
    for (client, server, want) in [
        (TIMED_OUT, SERVER, "web->pay 2/1"),
        (TIMED_OUT, "pay server 2^1 failed", "web->pay 2/1"),
        (CLIENT, "pay server 2^1 failed", "web->pay 2/1"),
        (CLIENT, SERVER, "web->pay 2/0"),
    ] {
        let harness = accurate();
        harness.send(0, &[CLIENT, SERVER]);
        harness.send(1, &[client]);
        harness.pass(11).await;
        harness.pass(580).await;
        harness.send(1, &[server, "pay server 3^1"]);
        harness.pass(11).await;
        let series = harness.graph_series().await;
        let of = |name: &str| series[&format!("request_{name}{{client=\"web\",server=\"pay\"}}")];
        assert_eq!(
            ["client_seconds_count", "server_seconds_count"].map(of),
            [2.0, 2.0]
        );
        harness.pass(FOR_GOOD).await;
        assert_eq!(harness.graph_calls().await, [want], "{client}, {server}");
    }
}

#[tokio::test]
async fn late_server_span_of_the_first_call_teaches_its_target() {
    let harness = accurate();
    harness.send(0, &[TIMED_OUT]);
    harness.pass(13).await;
    harness.send(0, &[SERVER]);
    harness.send(1, &[TIMED_OUT]);
    harness.pass(FOR_GOOD).await;
    assert_eq!(
        harness.graph_calls().await,
        ["web->pay 1/1", "web->pay.svc virtual_node 1/1"]
    );
}

#[tokio::test]
async fn late_server_span_of_any_nested_client_span_adds_no_call() {
    for inner in [
        "web client 3^1 failed server.address=pay.svc",
        "web client 3^1",
    ] {
        for server in [SERVER, "pay server 2^3"] {
            let harness = accurate();
            harness.send(0, &[CLIENT, SERVER]);
            harness.send(1, &[inner, TIMED_OUT]);
            harness.pass(30).await;
            harness.send(1, &[server]);
            harness.pass(FOR_GOOD).await;
            assert_eq!(
                harness.graph_calls().await,
                ["web->pay 2/1"],
                "{inner}, {server}"
            );
        }
    }
}

#[tokio::test]
async fn server_span_with_a_late_parent_in_its_own_service_is_no_call() {
    let harness = accurate();
    harness.send(0, &[CLIENT, SERVER]);
    harness.send(1, &[SERVER]);
    harness.pass(30).await;
    harness.send(1, &["pay server 1"]);
    harness.pass(FOR_GOOD).await;
    assert_eq!(
        harness.graph_calls().await,
        ["user->pay virtual_node 1/0", "web->pay 1/0"]
    );
}

#[tokio::test]
async fn redundant_spans_survive_a_restart_and_count_only_with_a_counterpart() {
    let (directory, clock) = (tempfile::tempdir().unwrap(), Clock::manual(NOW));
    let first = start_in(directory.path(), &clock);
    first.send(0, &[CLIENT, SERVER, "pay server 3^1"]);
    first.send(1, &["shop producer 5", "mail consumer 2^1 link=5"]);
    first.generator.stop();
    first.generator.save();
    let second = start_in(directory.path(), &clock);
    second.send(1, &[SEND]);
    second.pass(FOR_GOOD).await;
    assert_eq!(
        second.graph_calls().await,
        ["shop->mail messaging_system 2/0", "web->pay 1/0"]
    );
}

#[tokio::test]
async fn server_span_keeps_waiting_if_parents_usually_arrive() {
    let harness = accurate();
    harness.send(0, &[CLIENT, SERVER]);
    for trace in 1..6 {
        harness.send(trace, &[SERVER]);
    }
    harness.pass(300).await;
    assert_eq!(
        (harness.graph_calls().await, harness.waiting()),
        (vec!["web->pay 1/0".to_owned()], 5)
    );
    for trace in 1..5 {
        harness.send(trace, &[TIMED_OUT]);
    }
    assert_eq!(harness.graph_calls().await, ["web->pay 5/4"]);
    harness.pass(320).await;
    assert_eq!(
        harness.graph_calls().await,
        ["user->pay virtual_node 1/0", "web->pay 5/4"]
    );
}

#[tokio::test]
async fn calls_from_a_load_balancer_are_not_delayed_by_paired_ones() {
    let harness = accurate();
    for second in 0..60 {
        harness.send(2 * second, &[CLIENT, SERVER]);
        harness.send(2 * second + 1, &[SERVER]);
        harness.pass(1).await;
    }
    harness.pass(11).await;
    // Only the first ones wait, while nothing is known but one paired call.
    assert_eq!(
        harness.graph_calls().await,
        ["user->pay virtual_node 50/0", "web->pay 60/0"]
    );
}

#[tokio::test]
async fn late_client_span_of_a_counted_server_span_does_not_count_again() {
    let harness = accurate();
    harness.send(0, &[SERVER]);
    harness.pass(120).await;
    harness.send(0, &[CLIENT]);
    harness.pass(11).await;
    assert_eq!(harness.graph_calls().await, ["user->pay virtual_node 1/0"]);
    // Now it is known that the client spans of this service come, but late.
    harness.send(1, &[SERVER]);
    harness.pass(120).await;
    harness.send(1, &[CLIENT]);
    assert_eq!(
        harness.graph_calls().await,
        ["user->pay virtual_node 1/0", "web->pay 1/0"]
    );
}

#[tokio::test]
async fn slow_consumers_are_connected_to_their_producer() {
    let slow = "mail consumer 2^1 messaging.destination.name=orders-subscription";
    let through_queue = [
        "orders->mail messaging_system 1/0",
        "shop->orders messaging_system 1/0",
    ];
    let beside_fast = [
        "shop->mail messaging_system 1/0",
        "shop->stock messaging_system 1/0",
    ];
    for (early, late, want) in [
        (&[SEND][..], &[slow, "mail consumer 3^1"][..], through_queue),
        (&[SEND], &["mail consumer 2 link=1"], through_queue),
        (
            &["orders producer 1 messaging.destination.name=orders"],
            &[slow],
            [
                "orders->queue/orders messaging_system 1/0",
                "queue/orders->mail messaging_system 1/0",
            ],
        ),
        (&[SEND, "stock consumer 4^1"], &[slow], beside_fast),
        (
            &["mail consumer 2^1 messaging.destination=orders"],
            &[SEND],
            through_queue,
        ),
    ] {
        let harness = accurate();
        harness.send(0, early);
        harness.pass(300).await;
        harness.send(0, late);
        harness.pass(11).await;
        assert_eq!(harness.graph_calls().await, want, "{early:?}, {late:?}");
    }
}

#[tokio::test]
async fn external_calls_make_room_first_and_evicted_server_spans_count() {
    let harness = Harness::with(config(|it| it.max_late_items = 64), false);
    for trace in 0..100 {
        harness.send(trace, &[CLIENT, SERVER]);
    }
    harness.send(100, &[TIMED_OUT]);
    for trace in 200..700 {
        harness.send(trace, &["web client 1 server.address=cards.example"]);
    }
    harness.pass(11).await;
    harness.send(100, &[SERVER]);
    assert_eq!(harness.waiting(), 0, "the late span has found its client");
    for trace in 1_000..1_500 {
        harness.send(trace, &[SERVER]);
    }
    harness.pass(11).await;
    assert!(
        (1..=64).contains(&harness.waiting()),
        "{}",
        harness.waiting()
    );
    harness.pass(FOR_GOOD).await;
    let want = [
        "user->pay virtual_node 500/0",
        "web->cards.example virtual_node 500/0",
        "web->pay 101/1",
    ];
    assert_eq!(harness.graph_calls().await, want);
}

/// Leaves a counted client span, a server span that keeps waiting, and a counted producer.
async fn leave_late_spans(harness: &Harness) {
    harness.send(0, &[CLIENT, SERVER]);
    harness.send(1, &[TIMED_OUT]);
    harness.send(2, &[SERVER]);
    harness.send(3, &[SEND]);
    harness.pass(11).await;
}

async fn send_counterparts(harness: &Harness) {
    harness.pass(30).await;
    harness.send(1, &[SERVER]);
    harness.send(2, &[CLIENT]);
    harness.send(3, &["mail consumer 2^1"]);
    harness.pass(FOR_GOOD).await;
}

#[tokio::test]
async fn late_counterparts_are_recognized_after_restarts() {
    let (directory, clock) = (tempfile::tempdir().unwrap(), Clock::manual(NOW));
    let mut harness = start_in(directory.path(), &clock);
    leave_late_spans(&harness).await;
    for _ in 0..2 {
        harness.generator.stop();
        harness.generator.save();
        harness = start_in(directory.path(), &clock);
        // Restored spans are in the ledger of the previous process.
        harness.pass(11).await;
    }
    send_counterparts(&harness).await;
    let want = [
        "orders->mail messaging_system 1/0",
        "shop->orders messaging_system 1/0",
        "web->pay 3/1",
    ];
    assert_eq!(harness.graph_calls().await, want);
}

#[tokio::test]
async fn counted_client_span_follows_its_trace_to_another_generator() {
    for is_server_first in [false, true] {
        let clock = Clock::manual(NOW);
        let start = || Harness::start(config(|_| ()), true, None, clock.clone());
        let (source, target, tenant) = (start(), start(), TenantId::single());
        source.send(0, &[CLIENT, SERVER]);
        source.send(1, &[TIMED_OUT]);
        source.pass(11).await;
        if is_server_first {
            target.send(1, &[SERVER]);
        }
        for part in source.generator.export_edges(&tenant, |_| Some(0)).unwrap() {
            target
                .generator
                .import_edges(&tenant, &part.half_edges)
                .unwrap();
        }
        if !is_server_first {
            target.pass(30).await;
            target.send(1, &[SERVER]);
        }
        target.pass(FOR_GOOD).await;
        assert_eq!(source.graph_calls().await, ["web->pay 2/1"]);
        assert_eq!(
            target.graph_calls().await,
            ["web->pay 0/0"],
            "only the server's duration"
        );
    }
}
