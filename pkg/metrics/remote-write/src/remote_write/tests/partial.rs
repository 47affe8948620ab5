//! Destinations that store the valid samples of a request and reject the others, as Mimir, Cortex and
//! Thanos do; and the cost of rejections at others.

use std::collections::BTreeSet;

use super::*;

/// The samples that a destination stored, by series.
type Stored = Arc<Mutex<BTreeMap<String, Vec<i64>>>>;

const SERIES: usize = 300;

/// Appends the series `m{n="0"}`, `m{n="1"}` and so on, with a time in seconds, and commits.
pub(super) fn collect(writer: &TenantWriter, series: usize, second: i64) {
    let mut append = writer.append(&[], "traceID");
    let mut labels = LabelSetBuf::new();
    for number in 0..series {
        labels.clear();
        labels.push("n", &number.to_string());
        append.label_set(labels.finish());
        let m = Series {
            name: "m",
            le: None,
        };
        let point = Point {
            timestamp_ms: 1_700_000_000_000 + 1000 * second,
            value: number as f64,
        };
        append.series(m, &[point], None);
    }
    append.commit();
}

/// Stores the samples that `is_valid` accepts. Returns how many were rejected.
fn store(
    stored: &Stored,
    request: &pb::WriteRequest,
    is_valid: impl Fn(&BTreeMap<String, Vec<i64>>, &str) -> bool,
) -> usize {
    let mut stored = stored.lock();
    let mut rejected = 0;
    for series in &request.timeseries {
        let labels = series.labels.iter();
        let name: String = labels.map(|label| format!("{}.", label.value)).collect();
        if is_valid(&stored, &name) {
            let times = series.samples.iter().map(|sample| sample.timestamp);
            stored.entry(name).or_default().extend(times);
        } else {
            rejected += series.samples.len();
        }
    }
    rejected
}

pub(super) fn count(request: &pb::WriteRequest) -> usize {
    let series = request.timeseries.iter();
    series.map(|series| series.samples.len()).sum()
}

fn with_requests_of(url: &str, message: &str, samples: u64) -> serde_json::Value {
    let mut settings = endpoint_speaking(url, message);
    // Requests keep room for the zero before a new series.
    settings["queue_config"]["max_samples_per_send"] = json!(samples + 1);
    settings
}

const BOTH: [&str; 2] = ["prometheus.WriteRequest", "io.prometheus.write.v2.Request"];

#[tokio::test]
async fn series_limit_costs_no_request_and_delays_no_other_series() {
    for (message, status) in BOTH.into_iter().flat_map(|it| [(it, 400), (it, 429)]) {
        let stored = Stored::default();
        let known = Arc::clone(&stored);
        // As in Mimir, the headers of 2.0 claim that everything was written.
        let (destination, url) = TestDestination::ruled(move |request| {
            let all = count(request).to_string();
            let rejected = store(&known, request, |known, name| {
                known.contains_key(name) || known.len() < 250
            });
            let headers = [("X-Prometheus-Remote-Write-Samples-Written", all.as_str())];
            Some(match rejected {
                0 => response_with(200, &headers, ""),
                _ => response_with(
                    status,
                    &headers,
                    "user=acme: per-user series limit of 250 exceeded (err-mimir-max-series-per-user)",
                ),
            })
        })
        .await;
        let fixture = start(vec![with_requests_of(&url, message, 100)], false);
        let writer = fixture.writer("acme");
        for second in 0..20 {
            collect(&writer, SERIES, second);
            fixture.flush().await;
        }
        // Each collection has three requests. The third one has the rejected series.
        assert_eq!(destination.requests.lock().len(), 20 * 3, "{message}");
        let stored = stored.lock();
        assert_eq!(stored.len(), 250);
        assert!(stored.values().all(|times| times.len() == 20));
        assert_eq!(fixture.count("samples_sent_total"), 20 * 200);
        let at_most = fixture.count("samples_dropped_total partly_refused");
        assert_eq!(at_most, 20 * 100);
        assert_eq!(fixture.count("samples_pending"), 0);
        let newest = "highest_sent_timestamp_seconds{tenant=\"acme\",endpoint=\"sink\"}";
        assert_eq!(fixture.metric(newest).as_deref(), Some("1700000019.0"));
        drop(writer);
    }
}

/// At its limit, Mimir stores the valid samples of each request.
#[tokio::test]
#[ignore = "slow"]
async fn collection_of_24_000_series_takes_two_requests_at_most() {
    for message in BOTH {
        let (destination, url) = TestDestination::ruled(|request| {
            let all = count(request).to_string();
            let headers = [("X-Prometheus-Remote-Write-Samples-Written", all.as_str())];
            let text = "limit of 20000 exceeded (err-mimir-max-series-per-user)";
            Some(response_with(400, &headers, text))
        })
        .await;
        let fixture = start(vec![endpoint_speaking(&url, message)], false);
        let writer = fixture.writer("acme");
        for second in 1..=3 {
            collect(&writer, 24_000, second);
            fixture.flush().await;
            let requests = destination.requests.lock().len();
            assert!(requests <= 2 * second as usize, "{message}: {requests}");
        }
        drop(writer);
    }
}

/// The request is larger than the burst that the destination allows, so it would never be accepted.
#[tokio::test]
async fn requests_get_smaller_if_a_rate_limit_never_admits_them() {
    let (_destination, url) = TestDestination::ruled(|request| {
        let text = "ingestion rate limit (25000) exceeded";
        (count(request) > 10_000).then(|| response_with(429, &[], text))
    })
    .await;
    let fixture = start(vec![endpoint(&url)], false);
    let writer = fixture.writer("acme");
    collect(&writer, 24_000, 0);
    fixture.flush().await;
    assert_eq!(fixture.count("samples_sent_total"), 24_000);
    drop(writer);
}

#[tokio::test]
async fn samples_above_a_rate_limit_are_dropped_once_if_retries_are_off() {
    for divides in [true, false] {
        let (destination, url) = TestDestination::ruled(|request| {
            (count(request) > 15_000).then(|| response_with(429, &[], "slow down"))
        })
        .await;
        destination
            .responses
            .lock()
            .push_back(response_with(503, &[], ""));
        let mut settings = endpoint(&url);
        settings["queue_config"]["retry_on_http_429"] = json!(false);
        settings["divide_refused_requests"] = json!(divides);
        let fixture = start(vec![settings], false);
        let writer = fixture.writer("acme");
        for second in 0..2 {
            collect(&writer, 20_000, second);
            fixture.flush().await;
        }
        // Only the 503 is retried. The second collection arrives in smaller requests.
        assert_eq!(fixture.count("samples_retried_total"), 20_000);
        assert_eq!(fixture.count("samples_dropped_total rate_limited"), 20_000);
        assert_eq!(fixture.count("samples_sent_total"), 20_000);
        drop(writer);
    }
}

#[tokio::test]
async fn rejected_samples_are_counted_exactly_where_the_destination_says_how_many() {
    for (message, status) in [(BOTH[0], 409), (BOTH[1], 400)] {
        let stored = Stored::default();
        let known = Arc::clone(&stored);
        let (destination, url) = TestDestination::ruled(move |request| {
            let rejected = store(&known, request, |_, name| !name.ends_with("7."));
            let written = (count(request) - rejected).to_string();
            let headers = [(
                "X-Prometheus-Remote-Write-Samples-Written",
                written.as_str(),
            )];
            let text = match status {
                409 => format!(
                    "store locally for endpoint a:1: add {rejected} samples: out of order sample"
                ),
                _ => "out of order sample for series {n=\"7\"}".to_owned(),
            };
            Some(match rejected {
                0 => response_with(200, &headers, ""),
                _ => response_with(status, &headers, &text),
            })
        })
        .await;
        let fixture = start(vec![endpoint_speaking(&url, message)], false);
        let writer = fixture.writer("acme");
        collect(&writer, SERIES, 0);
        fixture.flush().await;
        assert_eq!(destination.requests.lock().len(), 1);
        assert_eq!(stored.lock().len(), 270);
        assert_eq!(fixture.count("samples_sent_total"), 270);
        assert_eq!(fixture.count("samples_dropped_total out_of_order"), 30);
        assert_eq!(fixture.count("samples_dropped_total partly_refused"), 0);
        drop(writer);
    }
}

/// Newer versions of Thanos say only that there was a conflict.
#[tokio::test]
async fn conflict_without_a_number_is_not_sent_again() {
    let stored = Stored::default();
    let known = Arc::clone(&stored);
    let (destination, url) = TestDestination::ruled(move |request| {
        let rejected = store(&known, request, |_, name| !name.ends_with("17."));
        let text = "store locally for endpoint a:1: conflict";
        (rejected > 0).then(|| response_with(409, &[], text))
    })
    .await;
    let fixture = start(vec![endpoint(&url)], false);
    let writer = fixture.writer("acme");
    for second in 0..10 {
        collect(&writer, SERIES, second);
        fixture.flush().await;
        let mut requests = destination.requests.lock();
        assert_eq!(requests.len(), 1, "{second}");
        requests.clear();
    }
    assert_eq!(
        fixture.count("samples_dropped_total partly_refused"),
        300 * 10
    );
    assert_eq!(stored.lock().len(), 297);
    drop(writer);
}

/// In 1.0, Prometheus rejects a whole request with such a series.
#[tokio::test]
async fn series_that_is_always_rejected_costs_one_more_request_after_the_first_time() {
    for message in BOTH {
        let is_bad = |request: &pb::WriteRequest| {
            let mut series = request.timeseries.iter();
            series.any(|series| series.samples.iter().any(|sample| sample.value == 123.0))
        };
        let (destination, url) = TestDestination::ruled(move |request| {
            Some(match is_bad(request) {
                true => response_with(400, &[], "out of order sample"),
                false => written(204, &count(request).to_string()),
            })
        })
        .await;
        let fixture = start(vec![endpoint_speaking(&url, message)], false);
        let writer = fixture.writer("acme");
        for second in 0..10 {
            collect(&writer, SERIES, second);
            fixture.flush().await;
            let mut requests = destination.requests.lock();
            let most = if second == 0 { 1 + 2 * 9 } else { 2 };
            assert!(requests.len() <= most, "{second}: {}", requests.len());
            let taken = requests.iter().filter(|(_, request)| !is_bad(request));
            let taken: usize = taken.map(|(_, request)| count(request)).sum();
            assert_eq!(taken, SERIES - 1);
            requests.clear();
        }
        assert_eq!(fixture.count("samples_dropped_total out_of_order"), 10);
        // Another client has stopped writing the series.
        destination.set_rule(|request| Some(written(204, &count(request).to_string())));
        for most in [2, 1] {
            collect(&writer, SERIES, 20 - most as i64);
            fixture.flush().await;
            assert_eq!(destination.requests.lock().len(), most);
            destination.requests.lock().clear();
        }
        assert_eq!(fixture.count("samples_dropped_total out_of_order"), 10);
        drop(writer);
    }
}

/// The destination stores the valid samples, too, but its texts are unknown.
#[tokio::test]
async fn rejections_with_unknown_texts_cost_a_bounded_number_of_requests() {
    let (destination, url) = TestDestination::ruled(|request| {
        let is_odd = |series: &pb::TimeSeries| series.samples[0].value as u64 % 2 == 1;
        let mut series = request.timeseries.iter();
        series.any(is_odd).then(|| response_with(400, &[], "odd"))
    })
    .await;
    let fixture = start(vec![endpoint(&url)], false);
    let writer = fixture.writer("acme");
    for second in 0..100 {
        collect(&writer, SERIES, second);
        fixture.flush().await;
    }
    // The isolated series have a request of their own for each collection.
    let requests = destination.requests.lock().len();
    assert!(requests <= 2 * 100 + 80, "{requests}");
    // Only series that were rejected alone are known to be lost.
    let lost = fixture.count("samples_dropped_total bad_request");
    assert!((1..=100 * SERIES as u64 / 2).contains(&lost), "{lost}");
    let dropped = lost + fixture.count("samples_dropped_total partly_refused");
    let sent = fixture.count("samples_sent_total");
    assert_eq!(dropped + sent, 100 * SERIES as u64);
    drop(writer);
}

#[tokio::test]
async fn requests_are_not_split_by_series_while_the_queue_lags() {
    let (destination, url) = TestDestination::start([]).await;
    let mut settings = with_requests_of(&url, BOTH[0], SERIES as u64);
    settings["queue_config"]["max_backoff"] = json!("5s");
    settings["queue_config"]["max_shards"] = json!(1);
    let fixture = start(vec![settings], false);
    let writer = fixture.writer("acme");
    // An accepted request shows that the size is not the cause.
    collect(&writer, SERIES, 0);
    fixture.flush().await;
    for minute in 1..=10 {
        collect(&writer, SERIES, 60 * minute);
    }
    destination.requests.lock().clear();
    let is_bad = |series: &pb::TimeSeries| series.samples[0].value == 17.0;
    destination.set_rule(move |request| {
        let mut series = request.timeseries.iter();
        series.any(is_bad).then(|| response_with(400, &[], "no"))
    });
    fixture.flush().await;
    // Of the last collection, only the rejected series is lost.
    assert_eq!(fixture.count("samples_sent_total"), 2 * SERIES as u64 - 1);
    let requests = destination.requests.lock().len();
    assert!(requests <= 9 + 1 + 2 * 9, "{requests}");
}

#[tokio::test]
async fn request_size_that_a_destination_accepts_is_remembered() {
    let (destination, url) = TestDestination::ruled(|request| {
        let is_large = request.timeseries.len() > 100;
        is_large.then(|| response_with(400, &[], "received message larger than max (2 vs 1)"))
    })
    .await;
    let fixture = start(vec![endpoint(&url)], false);
    let writer = fixture.writer("acme");
    let mut requests = Vec::new();
    for second in 0..3 {
        collect(&writer, SERIES, second);
        fixture.flush().await;
        requests.push(std::mem::take(&mut *destination.requests.lock()).len());
    }
    assert_eq!(fixture.count("samples_sent_total"), 3 * SERIES as u64);
    // 300 and twice 150 are too large.
    assert_eq!(requests, [7, 4, 4]);
}

#[tokio::test]
async fn redirected_samples_are_kept_until_the_address_is_changed() {
    let (destination, url) = TestDestination::start([]).await;
    let there = url.clone();
    let (moved, old_url) =
        TestDestination::ruled(move |_| Some(response_with(308, &[("Location", &there)], "")))
            .await;
    let fixture = start(vec![endpoint_of_ones(&old_url)], false);
    let writer = fixture.writer("acme");
    for value in [1.0, 2.0] {
        write_one(&writer, value);
    }
    assert_eq!(fixture.remote_write.flush(Duration::from_secs(60)).await, 2);
    assert!(!moved.requests.lock().is_empty());
    assert!(destination.requests.lock().is_empty(), "it is not followed");
    writer.set_destinations(&TenantDestinations {
        endpoints: [serde_json::from_value(endpoint_of_ones(&url)).unwrap()].into(),
        headers: BTreeMap::new(),
    });
    fixture.flush().await;
    assert_eq!(destination.values(), [1.0, 2.0]);
    assert_eq!(fixture.count("samples_sent_total"), 2);
}

/// As Prometheus before 3.8, which responds with 500 and stores nothing of such a request.
#[tokio::test]
async fn destination_without_native_histograms_gets_everything_else() {
    for message in BOTH {
        let (destination, url) = TestDestination::ruled(|request| {
            let mut series = request.timeseries.iter();
            Some(match series.any(|series| !series.histograms.is_empty()) {
                true => response_with(500, &[], "native histograms are disabled\n"),
                false => written(204, &count(request).to_string()),
            })
        })
        .await;
        let fixture = start(vec![endpoint_speaking(&url, message)], false);
        let writer = fixture.writer("acme");
        let mut requests = Vec::new();
        for second in 0..3 {
            let mut append = writer.append(&[], "traceID");
            append.label_set(model::LabelSet::EMPTY);
            let time_ms = point(0.0).timestamp_ms + second;
            let histogram = HistogramSample::empty(time_ms, 3, 1.0);
            append.histogram("latency", &[histogram], &[]);
            let calls = Series {
                name: "calls",
                le: None,
            };
            append.series(calls, &[point(second as f64)], None);
            append.commit();
            fixture.flush().await;
            requests.push(std::mem::take(&mut *destination.requests.lock()));
        }
        let names = |requests: &[(HeaderMap, pb::WriteRequest)]| -> Vec<BTreeSet<String>> {
            let names = |request: &pb::WriteRequest| {
                let labels = request.timeseries.iter().flat_map(|series| &series.labels);
                labels.map(|label| label.value.clone()).collect()
            };
            requests.iter().map(|(_, request)| names(request)).collect()
        };
        let calls = BTreeSet::from(["calls".to_owned()]);
        let both = BTreeSet::from(["calls".to_owned(), "latency".to_owned()]);
        let [first, second, third] = requests.try_into().unwrap();
        assert_eq!(names(&first), [both, calls.clone()]);
        assert_eq!(names(&second), std::slice::from_ref(&calls));
        assert_eq!(names(&third), [calls]);
        assert_eq!(fixture.count("samples_sent_total"), 3);
        let dropped = fixture.count("samples_dropped_total native_histograms_disabled");
        assert_eq!(dropped, 3);
        assert_eq!(fixture.count("samples_pending"), 0);
    }
}

/// Some versions of Prometheus respond with 500, and their own sender would repeat the request
/// forever.
#[tokio::test]
async fn samples_that_stay_too_old_delay_no_others() {
    let too_old = point(3.0).timestamp_ms;
    let (_, url) = TestDestination::ruled(move |request| {
        let samples = request.timeseries.iter().flat_map(|series| &series.samples);
        let mut times = samples.map(|sample| sample.timestamp);
        times
            .any(|time| time < too_old)
            .then(|| response_with(500, &[], "too old sample\n"))
    })
    .await;
    let fixture = start(vec![endpoint(&url)], false);
    let writer = fixture.writer("acme");
    for value in 0..6 {
        write_one(&writer, f64::from(value));
    }
    fixture.flush().await;
    assert_eq!(fixture.count("samples_dropped_total too_old"), 3);
    assert_eq!(fixture.count("samples_sent_total"), 3);
}
