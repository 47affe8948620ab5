//! Queues with the names of services, and polls.

use model::Clock;

use super::{accurate, assert_trace, parse, start_in};
use crate::harness::{NOW, SECOND};

const SEND: &str = "shop producer 1 messaging.destination.name=mail";
const POLL: &str = "mail client 2 messaging.operation.type=receive";
const HTTP: &str = "mail client 3^2 server.address=sqs";

#[tokio::test]
async fn stopped_consumer_gets_no_calls_of_a_queue_with_its_name() {
    let harness = accurate();
    harness.send(0, &[SEND, "mail consumer 2^1"]);
    let send_now = |trace, line| {
        let (service, mut span) = parse(trace, line);
        span.end_time_unix_nano = harness.clock.unix_nanos();
        span.start_time_unix_nano = span.end_time_unix_nano - SECOND;
        harness.push_each([(service, span)]);
    };
    // More than a day, with pauses in which no span of the queue is stored.
    for trace in 1..=50 {
        for _ in 0..4 {
            send_now(100, "job internal 1");
            harness.pass(601).await;
        }
        send_now(trace, SEND);
        harness.pass(11).await;
        let calls = harness.graph_calls().await;
        let unpaired = format!("shop->queue/mail messaging_system {trace}/0");
        assert_eq!(
            calls,
            ["shop->mail messaging_system 1/0", unpaired.as_str()]
        );
    }
}

#[tokio::test]
async fn stopped_consumer_is_known_after_a_restart() {
    let (directory, clock) = (tempfile::tempdir().unwrap(), Clock::manual(NOW));
    let first = start_in(directory.path(), &clock);
    first.send(0, &[SEND, "mail consumer 2^1"]);
    first.pass(11).await;
    first.generator.stop();
    first.generator.save();
    let second = start_in(directory.path(), &clock);
    second.send(1, &[SEND]);
    second.pass(11).await;
    assert_eq!(
        second.graph_calls().await,
        [
            "shop->mail messaging_system 1/0",
            "shop->queue/mail messaging_system 1/0"
        ]
    );
}

#[tokio::test]
async fn queue_keeps_its_name_until_a_service_has_it() {
    let harness = accurate();
    harness.send(0, &[SEND]);
    harness.pass(11).await;
    harness.send(1, &[SEND, "mail server 5"]);
    harness.pass(11).await;
    harness.send(1, &["audit consumer 2^1"]);
    harness.send(2, &["audit consumer 2^1 messaging.destination.name=mail"]);
    harness.pass(11).await;
    assert_eq!(
        harness.graph_calls().await,
        [
            "queue/mail->audit messaging_system 2/0",
            "shop->mail messaging_system 1/0",
            "shop->queue/mail messaging_system 1/0",
            "user->mail virtual_node 1/0"
        ]
    );
}

#[tokio::test]
async fn service_takes_the_name_of_a_queue_in_any_order() {
    let want = [
        "shop->queue/mail messaging_system 1/0",
        "user->mail virtual_node 1/0",
    ];
    assert_trace("a server", &[SEND, "mail server 5"], &want).await;
}

#[tokio::test]
async fn poll_below_a_missing_local_parent_is_no_message() {
    let from_queue = &["kafka->mail messaging_system 1/0"][..];
    for (what, flags, others, want) in [
        ("local", 0x101, &[][..], &[][..]),
        ("remote", 0x301, &[], from_queue),
        ("unknown", 0, &[], from_queue),
        ("with a message", 0x101, &["mail consumer 3^2"], from_queue),
        (
            "wrong flags",
            0x101,
            &[SEND],
            &["shop->mail messaging_system 1/0"],
        ),
    ] {
        let harness = accurate();
        let line = "mail consumer 2^1 messaging.operation=receive messaging.system=kafka";
        let (service, mut poll) = parse(0, line);
        poll.flags = flags;
        harness.push_each([(service, poll)]);
        harness.send(0, others);
        harness.pass(11).await;
        assert_eq!(harness.graph_calls().await, want, "{what}");
    }
}

#[tokio::test]
async fn request_that_carries_a_poll_is_no_call() {
    let settle = "mail client 2 messaging.operation.type=settle";
    let linked = "mail client 2 link=1 messaging.operation.type=receive";
    let callback = "mail consumer 2 messaging.operation=receive";
    for (what, lines, want) in [
        ("empty", &[HTTP, POLL][..], &[][..]),
        ("a peer", &[POLL, "mail client 3^2 peer.service=sqs"], &[]),
        ("an acknowledgement", &[HTTP, settle], &[]),
        (
            "a message",
            &[SEND, HTTP, linked],
            &["shop->mail messaging_system 1/0"],
        ),
        (
            "a broker with spans",
            &[HTTP, POLL, "broker server 4^3"],
            &["mail->broker 1/0"],
        ),
        (
            "a callback",
            &[HTTP, callback],
            &["mail->sqs virtual_node 1/0"],
        ),
    ] {
        let harness = accurate();
        harness.push_together(lines.iter().map(|line| parse(0, line)));
        harness.pass(11).await;
        assert_eq!(harness.graph_calls().await, want, "{what}");
        assert_eq!(harness.waiting(), 0, "{what}");
    }
}

#[tokio::test]
async fn call_after_the_end_of_a_poll_counts() {
    let harness = accurate();
    let (service, mut poll) = parse(0, POLL);
    poll.start_time_unix_nano -= SECOND;
    poll.end_time_unix_nano -= SECOND;
    harness.push_together([(service, poll), parse(0, HTTP)]);
    harness.pass(11).await;
    assert_eq!(harness.graph_calls().await, ["mail->sqs virtual_node 1/0"]);
}
