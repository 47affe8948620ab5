//! Requests that fail because of their size, at destinations that do not say so.

use super::partial::{collect, count};
use super::*;

/// Takes the sizes of the requests so far.
fn sizes(destination: &TestDestination) -> Vec<usize> {
    let requests = std::mem::take(&mut *destination.requests.lock());
    requests.iter().map(|(_, request)| count(request)).collect()
}

/// Waits until nothing is pending. A flush does not wait for a destination that keeps failing.
async fn drained(fixture: &Fixture) {
    let waiting = async {
        while fixture.remote_write.flush(Duration::ZERO).await > 0 {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    let drained = tokio::time::timeout(Duration::from_secs(60), waiting).await;
    assert!(drained.is_ok(), "samples are stuck");
}

#[tokio::test]
#[ignore = "slow"]
async fn backlog_arrives_once_and_in_order_whatever_a_large_request_gets() {
    for status in [307, 400, 401, 403, 413, 422, 429, 500, 502, 503] {
        let (destination, url) = TestDestination::ruled(move |request| {
            (count(request) > 60).then(|| response_with(status, &[], "no for user=acme"))
        })
        .await;
        let fixture = start(vec![endpoint(&url)], false);
        let writer = fixture.writer("acme");
        for collection in 0..100 {
            collect(&writer, 40, 15 * collection);
        }
        drained(&fixture).await;
        assert_eq!(fixture.count("samples_sent_total"), 4_000, "{status}");
        let mut times = vec![Vec::new(); 40];
        let requests = destination.requests.lock();
        for (_, request) in requests.iter().filter(|(_, it)| count(it) <= 60) {
            for sample in request.timeseries.iter().flat_map(|it| &it.samples) {
                times[sample.value as usize].push(sample.timestamp);
            }
        }
        let is_whole = |times: &Vec<i64>| times.len() == 100 && times.is_sorted_by(|a, b| a < b);
        assert!(times.iter().all(is_whole), "{status}");
    }
}

#[tokio::test]
async fn outage_is_followed_by_two_small_requests() {
    let outage = (0..20).map(|_| response_with(503, &[], ""));
    let (destination, url) = TestDestination::start(outage).await;
    let fixture = start(vec![endpoint(&url)], false);
    let writer = fixture.writer("acme");
    collect(&writer, 4_096, 0);
    drained(&fixture).await;
    assert_eq!(sizes(&destination)[19..], [16, 16, 32, 4_048]);
    assert_eq!(fixture.count("samples_sent_total"), 4_096);
}

#[tokio::test]
async fn backlog_that_is_too_old_is_not_sent_in_small_requests() {
    let outage = (0..20).map(|_| response_with(503, &[], ""));
    let (destination, url) = TestDestination::start(outage).await;
    destination.set_rule(|_| Some(response_with(400, &[], "out of bounds")));
    let fixture = start(vec![endpoint(&url)], false);
    let writer = fixture.writer("acme");
    collect(&writer, 2_048, 0);
    drained(&fixture).await;
    assert_eq!(sizes(&destination)[20..], [16, 32, 2_000]);
}

/// Cortex checks the size of messages and the burst of its rate limit in different places.
#[tokio::test]
async fn parts_of_a_split_request_get_smaller_if_they_keep_failing() {
    let (destination, url) = TestDestination::ruled(|request| match count(request) {
        600.. => Some(response_with(413, &[], "")),
        100.. => Some(response_with(429, &[], "")),
        _ => None,
    })
    .await;
    let fixture = start(vec![endpoint(&url)], false);
    let writer = fixture.writer("acme");
    collect(&writer, 1_000, 0);
    drained(&fixture).await;
    let accepted = sizes(&destination).into_iter().filter(|size| *size < 100);
    assert_eq!(accepted.sum::<usize>(), 1_000);
    assert_eq!(fixture.count("samples_sent_total"), 1_000);
}

/// Each tenant would have to fail several times, at one probe in five seconds for all of them.
#[tokio::test]
async fn large_requests_of_many_tenants_do_not_keep_the_circuit_breaker_open() {
    let (destination, url) = TestDestination::ruled(|request| {
        (count(request) > 60).then(|| response_with(500, &[], ""))
    })
    .await;
    let fixture = start(vec![endpoint(&url)], true);
    let writers = Vec::from_iter((0..30).map(|number| fixture.writer(&format!("t{number}"))));
    for writer in &writers {
        collect(writer, 400, 0);
    }
    drained(&fixture).await;
    let accepted = sizes(&destination).into_iter().filter(|size| *size <= 60);
    let accepted = Vec::from_iter(accepted);
    assert_eq!((accepted[0], accepted.iter().sum()), (16, 30 * 400_usize));
}

#[tokio::test]
async fn occasional_rejection_of_a_size_that_worked_does_not_make_requests_small() {
    let responses = [204, 400].map(|status| response_with(status, &[], "no"));
    let (destination, url) = TestDestination::start(responses).await;
    let fixture = start(vec![endpoint(&url)], false);
    let writer = fixture.writer("acme");
    for (second, want) in (0..).zip([&[1_000][..], &[1_000, 500, 500], &[1_000]]) {
        collect(&writer, 1_000, second);
        drained(&fixture).await;
        assert_eq!(sizes(&destination), want);
    }
}

#[tokio::test]
async fn one_series_that_is_too_large_does_not_make_all_requests_small() {
    let (destination, url) = TestDestination::ruled(|request| {
        let mut series = request.timeseries.iter();
        let is_large = series.any(|series| series.samples[0].value == 999.0);
        is_large.then(|| response_with(413, &[], ""))
    })
    .await;
    let fixture = start(vec![endpoint(&url)], false);
    let writer = fixture.writer("acme");
    collect(&writer, 1_000, 0);
    drained(&fixture).await;
    sizes(&destination);
    collect(&writer, 900, 1);
    drained(&fixture).await;
    assert_eq!(sizes(&destination), [500, 400]);
}

#[tokio::test]
async fn failure_after_a_request_with_the_most_bytes_repeats_no_sample() {
    let responses = [204, 503].map(|status| response_with(status, &[], ""));
    let (destination, url) = TestDestination::start(responses).await;
    let fixture = start(vec![endpoint(&url)], false);
    let writer = fixture.writer("acme");
    let mut append = writer.append(&[], "traceID");
    for number in 0..100 {
        let mut labels = LabelSetBuf::new();
        labels.push("statement", &format!("{number:05000}"));
        append.label_set(labels.finish());
        for name in 0..19 {
            let name = &format!("m{name}");
            append.series(Series { name, le: None }, &[point(1.0)], None);
        }
    }
    append.commit();
    drained(&fixture).await;
    // The limit of 8 MiB is within the 88th label set.
    assert_eq!(sizes(&destination), [88 * 19, 12 * 19, 12 * 19]);
}
