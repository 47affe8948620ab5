//! Forwarders that are not required, and send from queues.

use super::*;

#[test]
fn delay_of_an_endpoint_can_only_extend_the_backoff() {
    for (name, earlier_failures, requested_ms, want_ms) in [
        ("no delay", 0, None, 500),
        ("zero", 0, Some(0), 500),
        ("shorter", 2, Some(1), 2_000),
        ("longer", 2, Some(7_000), 7_000),
        ("zero after many failures", 100, Some(0), 10_000),
        ("above the longest back-off", 100, Some(30_000), 30_000),
    ] {
        let delay = backoff(earlier_failures, requested_ms.map(Duration::from_millis));
        assert_eq!(delay, Duration::from_millis(want_ms), "{name}");
    }
}

#[tokio::test]
async fn optional_forwarder_retries_until_the_endpoint_accepts() {
    let fixture = Fixture::new(vec![ForwarderConfig::default()]);
    let soon =
        server::error_response::retry_info(Status::unavailable("full"), Duration::from_millis(1));
    fixture.sinks[0].fail_next(vec![Fault::Status(soon); 3]);
    let (first, second) = (bytes(&["a"]), bytes(&["b"]));
    fixture.forwarders.enqueue(&tenant("acme"), &first);
    fixture.forwarders.enqueue(&tenant("acme"), &second);
    fixture
        .wait_for_metric("requests_total{forwarder=\"0\",result=\"taken\"} 2")
        .await;
    fixture
        .wait_for_metric("requests_total{forwarder=\"0\",result=\"unavailable\"} 3")
        .await;
    fixture
        .wait_for_metric("queued_bytes{forwarder=\"0\"} 0")
        .await;
    assert_eq!(fixture.sinks[0].accepted(), [acme(&first), acme(&second)]);
}

#[tokio::test]
async fn optional_forwarder_sends_a_repeated_request_once() {
    let fixture = Fixture::new(vec![ForwarderConfig::default()]);
    let (sent, long) = (bytes(&["a"]), long_request());
    for request in [&sent, &long, &sent, &long] {
        fixture.forwarders.enqueue(&tenant("acme"), request);
    }
    fixture.forwarders.enqueue(&tenant("globex"), &sent);
    fixture.stop().await;
    let result = |result: &str| format!("requests_total{{forwarder=\"0\",result=\"{result}\"}}");
    fixture
        .wait_for_metric(&format!("{} 4", result("taken")))
        .await;
    fixture
        .wait_for_metric(&format!("{} 3", result("repeated")))
        .await;
}

#[tokio::test]
async fn queued_requests_of_a_deleted_tenant_are_dropped() {
    let fixture = Fixture::new(vec![ForwarderConfig::default()]);
    fixture.sinks[0].fail_next([unavailable()]);
    fixture.forwarders.enqueue(&tenant("acme"), &bytes(&["a"]));
    let result = |result: &str, count| {
        format!("requests_total{{forwarder=\"0\",result=\"{result}\"}} {count}")
    };
    fixture.wait_for_metric(&result("unavailable", 1)).await;
    fixture.forwarders.enqueue(&tenant("acme"), &bytes(&["b"]));
    fixture.forwarders.forget(&tenant("acme"));
    fixture.wait_for_metric(&result("deleted", 2)).await;
    fixture
        .wait_for_metric("queued_bytes{forwarder=\"0\"} 0")
        .await;
    let other = bytes(&["c"]);
    fixture.forwarders.enqueue(&tenant("globex"), &other);
    // Shutdown sends queued requests without waiting for their delay.
    fixture.stop().await;
    assert_eq!(fixture.sinks[0].accepted(), [("globex".to_owned(), other)]);
}

#[tokio::test]
async fn dropped_requests_are_counted_by_reason() {
    let fixture = Fixture::new(vec![ForwarderConfig {
        queue_size: 1,
        max_elapsed_time: Duration::from_secs(5),
        ..ForwarderConfig::default()
    }]);
    let sink = &fixture.sinks[0];
    let enqueue = |names: &[&str]| fixture.forwarders.enqueue(&tenant("acme"), &bytes(names));
    let result = |result: &str| format!("requests_total{{forwarder=\"0\",result=\"{result}\"}} 1");

    sink.fail_next([Fault::Status(Status::invalid_argument("bad"))]);
    enqueue(&["a"]);
    fixture.wait_for_metric(&result("refused")).await;
    // The delay is longer than max_elapsed_time.
    sink.fail_next([unavailable()]);
    enqueue(&["a", "b"]);
    fixture.wait_for_metric(&result("expired")).await;
    // The first stays in flight until the end of the test, and the second fills the queue.
    sink.fail_next([Fault::Silent]);
    enqueue(&["f"]);
    while !sink.0.lock().faults.is_empty() {
        tokio::task::yield_now().await;
    }
    enqueue(&["b"]);
    enqueue(&["c", "d", "e"]);
    fixture.wait_for_metric(&result("queue_full")).await;
    fixture
        .wait_for_metric("spans_lost_total{forwarder=\"0\"} 6")
        .await;
}
