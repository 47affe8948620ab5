//! Splitting of requests that a destination rejects as a whole: see `docs/reference/differences-from-tempo.md`.

use super::*;

/// Appends so many series, `m{n="0"}`, `m{n="1"}` and so on, and commits.
fn write_many(writer: &TenantWriter, count: usize) {
    let mut append = writer.append(&[], "traceID");
    let mut labels = LabelSetBuf::new();
    for number in 0..count {
        labels.clear();
        labels.push("n", &number.to_string());
        append.label_set(labels.finish());
        let m = Series {
            name: "m",
            le: None,
        };
        append.series(m, &[point(number as f64)], None);
    }
    append.commit();
}

fn has(request: &pb::WriteRequest, values: &[f64]) -> bool {
    let mut series = request.timeseries.iter();
    series.any(|series| values.contains(&series.samples[0].value))
}

/// Returns the values of all accepted requests.
fn taken(
    destination: &TestDestination,
    is_rejected: impl Fn(&pb::WriteRequest) -> bool,
) -> Vec<u64> {
    let requests = destination.requests.lock();
    let taken = requests.iter().filter(|(_, request)| !is_rejected(request));
    let series = taken.flat_map(|(_, request)| &request.timeseries);
    let mut values: Vec<_> = series
        .map(|series| series.samples[0].value as u64)
        .collect();
    values.sort_unstable();
    values
}

#[tokio::test]
async fn only_the_rejected_series_are_lost() {
    for (message, statuses) in [
        ("prometheus.WriteRequest", [400, 204]),
        ("io.prometheus.write.v2.Request", [400, 204]),
    ] {
        let bad = [77.0, 500.0];
        let (destination, url) = TestDestination::ruled(move |request| {
            Some(match has(request, &bad) {
                true => response_with(statuses[0], &[], "label name is not valid"),
                false => written(statuses[1], &request.timeseries.len().to_string()),
            })
        })
        .await;
        let fixture = start(vec![endpoint_speaking(&url, message)], false);
        let writer = fixture.writer("acme");
        write_many(&writer, 1_000);
        fixture.flush().await;
        let want: Vec<_> = (0..1_000).filter(|n| *n != 77 && *n != 500).collect();
        assert_eq!(taken(&destination, |request| has(request, &bad)), want);
        assert_eq!(fixture.count("samples_sent_total"), 998);
        assert_eq!(fixture.count("samples_dropped_total bad_request"), 2);
        let requests = destination.requests.lock();
        assert!(requests.len() <= 2 * 2 * 10 + 1, "{}", requests.len());
        for (place, (_, request)) in requests.iter().enumerate() {
            let is_again = requests[..place]
                .iter()
                .any(|(_, before)| before == request);
            assert!(!is_again, "no request is sent twice");
        }
        drop(writer);
    }
}

#[tokio::test]
async fn request_that_is_too_large_is_split_until_it_is_accepted() {
    let is_large = |request: &pb::WriteRequest| request.timeseries.len() > 100;
    let (destination, url) = TestDestination::ruled(move |request| {
        is_large(request).then(|| response_with(413, &[], "large"))
    })
    .await;
    let fixture = start(vec![endpoint(&url)], false);
    let writer = fixture.writer("acme");
    write_many(&writer, 1_000);
    fixture.flush().await;
    assert_eq!(
        taken(&destination, is_large),
        (0..1_000).collect::<Vec<_>>()
    );
    assert_eq!(fixture.count("samples_sent_total"), 1_000);
}

#[tokio::test]
async fn destination_that_rejects_everything_does_not_get_each_series_alone() {
    let (destination, url) =
        TestDestination::ruled(|_| Some(response_with(400, &[], "no such tenant"))).await;
    let fixture = start(vec![endpoint(&url)], false);
    let writer = fixture.writer("acme");
    write_many(&writer, 2_000);
    fixture.flush().await;
    let at_most = fixture.count("samples_dropped_total partly_refused");
    assert_eq!(
        fixture.count("samples_dropped_total bad_request") + at_most,
        2_000
    );
    let requests = destination.requests.lock().len();
    assert!(requests < 200, "{requests}");
    drop(writer);
}

#[tokio::test]
async fn failure_during_a_split_is_retried() {
    let bad = [3.0];
    let (destination, url) = TestDestination::ruled(move |request| {
        has(request, &bad).then(|| response_with(400, &[], "out of bounds"))
    })
    .await;
    destination.responses.lock().extend([
        response_with(400, &[], "out of bounds"),
        response_with(503, &[], "later"),
        response_with(429, &[("Retry-After", "0")], "later"),
    ]);
    let fixture = start(vec![endpoint(&url)], false);
    let writer = fixture.writer("acme");
    write_many(&writer, 8);
    fixture.flush().await;
    assert_eq!(fixture.count("samples_sent_total"), 7);
    assert_eq!(fixture.count("samples_dropped_total too_old"), 1);
    drop(writer);
}

#[tokio::test]
async fn rejected_request_is_not_split_if_the_setting_is_off() {
    let (destination, url) = TestDestination::ruled(|_| Some(response_with(400, &[], "no"))).await;
    let mut settings = endpoint(&url);
    settings["divide_refused_requests"] = json!(false);
    let fixture = start(vec![settings], false);
    let writer = fixture.writer("acme");
    write_many(&writer, 8);
    fixture.flush().await;
    assert_eq!(destination.requests.lock().len(), 1);
    assert_eq!(fixture.count("samples_dropped_total partly_refused"), 8);
    drop(writer);
}

/// After an outage, one request has many collections.
#[tokio::test]
async fn splitting_keeps_the_order_of_each_series() {
    for message in ["prometheus.WriteRequest", "io.prometheus.write.v2.Request"] {
        let (destination, url) =
            TestDestination::ruled(|_| Some(response_with(503, &[], ""))).await;
        let fixture = start(vec![endpoint_speaking(&url, message)], false);
        let writer = fixture.writer("acme");
        let mut labels = LabelSetBuf::new();
        for collection in 0..20 {
            let mut append = writer.append(&[], "traceID");
            for number in 0..50 {
                labels.clear();
                labels.push("n", &number.to_string());
                append.label_set(labels.finish());
                let m = Series {
                    name: "m",
                    le: None,
                };
                append.series(m, &[point(f64::from(collection))], None);
            }
            append.commit();
        }
        fixture.remote_write.flush(Duration::from_secs(60)).await;
        let is_bad =
            |series: &pb::TimeSeries| series.labels.iter().any(|label| label.value == "17");
        destination.set_rule(move |request| {
            Some(match request.timeseries.iter().any(is_bad) {
                true => response_with(400, &[], "no"),
                false => written(204, &request.timeseries.len().to_string()),
            })
        });
        destination.requests.lock().clear();
        writer.set_destinations(&TenantDestinations {
            headers: BTreeMap::from([("X-Again".to_owned(), Secret::new("1"))]),
            ..fixture.destinations.clone()
        });
        fixture.flush().await;
        assert_eq!(fixture.count("samples_sent_total"), 49 * 20);
        assert_eq!(fixture.count("samples_dropped_total bad_request"), 20);
        let mut times: BTreeMap<String, Vec<i64>> = BTreeMap::new();
        for (_, request) in destination.requests.lock().iter() {
            if request.timeseries.iter().any(is_bad) {
                continue;
            }
            for series in &request.timeseries {
                let times = times.entry(format!("{:?}", series.labels)).or_default();
                times.push(series.samples[0].timestamp);
            }
        }
        assert_eq!(times.len(), 49);
        for (series, times) in times {
            assert!(
                times.len() == 20 && times.is_sorted(),
                "{series}: {times:?}"
            );
        }
    }
}

/// A destination that rejects a whole request because of one sample, as Prometheus does: one that is
/// older than the latest of its series, or has the same time and another value.
#[derive(Default)]
struct Head {
    stored: BTreeMap<String, Vec<(i64, f64)>>,
    /// Whether its responses are lost after it has stored a request.
    is_cut_off: bool,
}

impl Head {
    fn append(&mut self, request: &pb::WriteRequest) -> Response {
        if self.is_cut_off && !self.stored.is_empty() {
            return response_with(503, &[], "");
        }
        let mut stored = self.stored.clone();
        for series in &request.timeseries {
            let stored = stored.entry(format!("{:?}", series.labels)).or_default();
            for sample in &series.samples {
                let sample = (sample.timestamp, sample.value);
                match stored.last() {
                    Some(last) if *last == sample => {}
                    Some((last, _)) if *last >= sample.0 => {
                        return response_with(400, &[], "out of order sample");
                    }
                    _ => stored.push(sample),
                }
            }
        }
        self.stored = stored;
        match self.is_cut_off {
            true => response_with(503, &[], ""),
            false => {
                let samples = request.timeseries.iter().map(|series| series.samples.len());
                written(204, &samples.sum::<usize>().to_string())
            }
        }
    }
}

/// With so many series that not each can be rejected alone.
const SERIES: usize = 40;

#[tokio::test]
async fn lost_response_costs_no_later_samples() {
    for message in ["prometheus.WriteRequest", "io.prometheus.write.v2.Request"] {
        let head = Arc::new(Mutex::new(Head {
            is_cut_off: true,
            ..Head::default()
        }));
        let rule = Arc::clone(&head);
        let (_, url) = TestDestination::ruled(|_| Some(response_with(503, &[], ""))).await;
        let (destination, up) =
            TestDestination::ruled(move |request| Some(rule.lock().append(request))).await;
        let fixture = start(vec![endpoint_speaking(&url, message)], false);
        let writer = fixture.writer("acme");
        let write = |times: std::ops::Range<i32>| {
            for time in times {
                let mut append = writer.append(&[], "traceID");
                let mut labels = LabelSetBuf::new();
                for number in 0..SERIES {
                    labels.clear();
                    labels.push("n", &number.to_string());
                    append.label_set(labels.finish());
                    let m = Series {
                        name: "m",
                        le: None,
                    };
                    append.series(m, &[point(f64::from(time))], None);
                }
                append.commit();
            }
        };
        // Everything is in one request, which the destination stores completely.
        write(0..5);
        fixture.remote_write.flush(Duration::from_secs(60)).await;
        writer.set_destinations(&TenantDestinations {
            endpoints: [serde_json::from_value(endpoint_speaking(&up, message)).unwrap()].into(),
            headers: BTreeMap::new(),
        });
        while head.lock().stored.is_empty() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        write(5..6);
        head.lock().is_cut_off = false;
        fixture.flush().await;
        let stored = head.lock().stored.clone();
        assert_eq!(stored.len(), SERIES);
        for series in stored.values() {
            let values: Vec<_> = series.iter().map(|(_, value)| *value).collect();
            assert_eq!(values, [0.0, 1.0, 2.0, 3.0, 4.0, 5.0]);
        }
        let rejected = fixture.count("samples_dropped_total out_of_order");
        assert_eq!(
            rejected + fixture.count("samples_sent_total"),
            SERIES as u64 * 6
        );
        drop((writer, destination));
    }
}

/// After an outage that was longer than the destination's out-of-order window.
#[tokio::test]
async fn collection_that_is_too_old_is_rejected_once() {
    let (destination, url) =
        TestDestination::ruled(|_| Some(response_with(400, &[], "out of bounds"))).await;
    let fixture = start(vec![endpoint(&url)], false);
    let writer = fixture.writer("acme");
    let mut append = writer.append(&[], "traceID");
    let mut labels = LabelSetBuf::new();
    for number in 0..1_000 {
        labels.clear();
        labels.push("n", &number.to_string());
        append.label_set(labels.finish());
        let m = Series {
            name: "m",
            le: None,
        };
        append.series(m, &[point(1.0)], None);
    }
    append.commit();
    fixture.flush().await;
    assert_eq!(fixture.count("samples_dropped_total too_old"), 1_000);
    assert_eq!(destination.requests.lock().len(), 1);
}
