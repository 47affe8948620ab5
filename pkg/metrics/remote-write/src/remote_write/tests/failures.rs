//! Error responses: samples are retried or dropped, and other tenants do not wait.

use super::*;

#[tokio::test]
async fn temporary_failures_are_retried_in_order() {
    for statuses in [[500, 503, 429], [401, 403, 401]] {
        let responses = statuses.map(|status| response_with(status, &[("Retry-After", "0")], "no"));
        let (destination, url) = TestDestination::start(responses).await;
        let fixture = start(vec![endpoint_of_ones(&url)], false);
        let writer = fixture.writer("acme");
        write_one(&writer, 1.0);
        write_one(&writer, 2.0);
        fixture.flush().await;
        assert_eq!(
            destination.values(),
            [1.0, 1.0, 1.0, 1.0, 2.0],
            "{statuses:?}"
        );
        assert_eq!(fixture.count("samples_sent_total"), 2);
        assert_eq!(fixture.count("samples_retried_total"), 3);
        drop(writer);
    }
}

#[tokio::test]
async fn rejected_samples_are_dropped_by_reason_and_the_next_are_sent() {
    let responses = [
        response_with(400, &[], "out of order"),
        response_with(404, &[], ""),
    ];
    let (destination, url) = TestDestination::start(responses).await;
    let fixture = start(vec![endpoint_of_ones(&url)], false);
    let writer = fixture.writer("acme");
    for value in [1.0, 2.0, 3.0] {
        write_one(&writer, value);
    }
    fixture.flush().await;
    let values: Vec<_> = destination.series().iter().map(|r| r[0].1[0]).collect();
    assert_eq!(values, [1.0, 2.0, 3.0], "each once");
    for (reason, want) in [("out_of_order", "1"), ("not_found", "1")] {
        let key = format!(
            "samples_dropped_total{{tenant=\"acme\",endpoint=\"sink\",reason=\"{reason}\"}}"
        );
        assert_eq!(fixture.metric(&key).as_deref(), Some(want), "{reason}");
    }
}

#[tokio::test]
async fn tenant_that_cannot_be_sent_does_not_hold_up_another() {
    let (destination, url) =
        TestDestination::start([response_with(503, &[("Retry-After", "3600")], "")]).await;
    let fixture = start(vec![endpoint_of_ones(&url)], true);
    let stuck = fixture.writer("stuck");
    let fine = fixture.writer("fine");
    write_one(&stuck, 1.0);
    while destination.requests.lock().is_empty() {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    for value in [2.0, 3.0] {
        write_one(&fine, value);
    }
    while fixture.remote_write.flush(Duration::ZERO).await > 1 {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    assert_eq!(destination.values(), [1.0, 2.0, 3.0]);
}

#[tokio::test]
async fn endless_response_is_cut_off() {
    let endless = futures_util::stream::repeat_with(|| {
        Ok::<_, std::convert::Infallible>(Bytes::from_static(&[b'x'; 1024]))
    });
    let response = Response::builder()
        .status(500)
        .body(Body::from_stream(endless))
        .unwrap();
    let (destination, url) = TestDestination::start([response]).await;
    let fixture = start(vec![endpoint(&url)], false);
    let writer = fixture.writer("acme");
    write_one(&writer, 1.0);
    fixture.flush().await;
    assert_eq!(destination.series().len(), 2);
}
