//! Remote write 2.0, and the fallback to 1.0.

use super::*;
use crate::sender::destination::negotiation::FALLBACK;

const V1: &str = "0.1.0 application/x-protobuf";
const V2: &str = "2.0.0 application/x-protobuf;proto=io.prometheus.write.v2.Request";

fn version(version: &str, value: f64) -> (String, f64) {
    (version.to_owned(), value)
}

/// The specification asks for 415. Some destinations that support only 1.0 respond with 204 without
/// counts, and store nothing.
#[tokio::test]
async fn auto_repeats_the_request_in_1_0_and_tries_2_0_after_an_hour() {
    for unsupported in [
        || response_with(415, &[], "no"),
        || response_with(204, &[], ""),
    ] {
        let responses = [
            unsupported(),
            written(204, "1"),
            written(204, "1"),
            unsupported(),
        ];
        let (destination, url) = TestDestination::start(responses).await;
        let clock = Clock::manual(1);
        let settings = endpoint_speaking(&url, "auto");
        let fixture = start_at(clock.clone(), vec![settings], false);
        let writer = fixture.writer("acme");
        write_one(&writer, 1.0);
        fixture.flush().await;
        write_one(&writer, 2.0);
        fixture.flush().await;
        clock.set(1 + u64::try_from(FALLBACK.as_nanos()).unwrap());
        write_one(&writer, 3.0);
        fixture.flush().await;
        assert_eq!(
            destination.versions(),
            [
                version(V2, 1.0),
                version(V1, 1.0),
                version(V1, 2.0),
                version(V2, 3.0),
                version(V1, 3.0),
            ]
        );
        let by = "{tenant=\"acme\",endpoint=\"sink\"}";
        let sent = fixture.metric(&format!("samples_sent_total{by}"));
        assert_eq!(sent.as_deref(), Some("3"));
        let fallbacks = fixture.metric("fallbacks_total{endpoint=\"sink\"}");
        assert_eq!(fallbacks.as_deref(), Some("2"));
    }
}

#[tokio::test]
async fn requests_already_encoded_in_2_0_arrive_in_1_0_after_a_fallback() {
    let responses = [
        response_with(503, &[("Retry-After", "0")], ""),
        response_with(415, &[], ""),
    ];
    let (destination, url) = TestDestination::start(responses).await;
    let mut settings = endpoint_of_ones(&url);
    settings["protobuf_message"] = json!("auto");
    let fixture = start(vec![settings], false);
    let writer = fixture.writer("acme");
    for value in [1.0, 2.0, 3.0] {
        write_one(&writer, value);
    }
    fixture.flush().await;
    assert_eq!(
        destination.versions(),
        [
            version(V2, 1.0),
            version(V2, 1.0),
            version(V1, 1.0),
            version(V1, 2.0),
            version(V1, 3.0),
        ]
    );
    let fallbacks = fixture.metric("fallbacks_total{endpoint=\"sink\"}");
    assert_eq!(fallbacks.as_deref(), Some("1"));
    assert_eq!(fixture.count("samples_retried_total"), 1, "only the 503");
}

#[tokio::test]
async fn every_sample_arrives_once_and_in_order_after_a_fallback_of_several_shards() {
    // It responds with 204 and no counts, as if it had stored nothing of 2.0.
    let (destination, url) = TestDestination::start([]).await;
    let mut settings = endpoint_speaking(&url, "auto");
    settings["queue_config"] = json!({"min_shards": 4, "max_samples_per_send": 6, "min_backoff": "1h", "max_backoff": "1h"});
    let fixture = start(vec![settings], false);
    let writer = fixture.writer("acme");
    for value in [1.0, 2.0, 3.0] {
        let mut append = writer.append(&[], "traceID");
        for service in 0..20 {
            let mut labels = LabelSetBuf::new();
            labels.push("service", &service.to_string());
            append.label_set(labels.finish());
            append.series(
                Series {
                    name: "calls",
                    le: None,
                },
                &[point(value)],
                None,
            );
        }
        append.commit();
    }
    fixture.flush().await;
    let mut stored: BTreeMap<String, Vec<f64>> = BTreeMap::new();
    for ((version, _), request) in destination.versions().into_iter().zip(destination.series()) {
        for (labels, values) in request.into_iter().filter(|_| version == V1) {
            stored.entry(labels).or_default().extend(values);
        }
    }
    assert_eq!(
        stored.into_values().collect::<Vec<_>>(),
        [[1.0, 2.0, 3.0]; 20]
    );
    assert_eq!(fixture.count("samples_sent_total"), 60);
    assert_eq!(fixture.count("samples_retried_total"), 0);
}

#[tokio::test]
async fn auto_stays_with_2_0_where_it_is_supported() {
    let (destination, url) = TestDestination::start([written(200, "1"), written(204, "1")]).await;
    let fixture = start(vec![endpoint_speaking(&url, "auto")], false);
    let writer = fixture.writer("acme");
    for value in [1.0, 2.0] {
        write_one(&writer, value);
        fixture.flush().await;
    }
    assert_eq!(destination.versions(), [version(V2, 1.0), version(V2, 2.0)]);
}

#[tokio::test]
async fn each_endpoint_gets_one_collection_in_its_own_version() {
    let (first, first_url) = TestDestination::start([]).await;
    let (second, second_url) = TestDestination::start([written(204, "1")]).await;
    let settings = vec![
        endpoint(&first_url),
        endpoint_speaking(&second_url, "io.prometheus.write.v2.Request"),
    ];
    let fixture = start(settings, false);
    let writer = fixture.writer("acme");
    write_one(&writer, 1.0);
    fixture.flush().await;
    assert_eq!(first.versions(), [version(V1, 1.0)]);
    assert_eq!(second.versions(), [version(V2, 1.0)]);
    assert_eq!(first.series(), second.series());
}

/// In 2.0, samples count as sent if the destination says that it has written them.
#[tokio::test]
async fn partial_writes_are_counted_by_the_destinations_headers() {
    let responses = [
        written(204, "2"),
        written(400, "1"),
        written(500, "1"),
        written(204, "9"),
        response_with(204, &[], ""),
        response_with(415, &[], ""),
    ];
    let (destination, url) = TestDestination::start(responses).await;
    let mut settings = endpoint_speaking(&url, "io.prometheus.write.v2.Request");
    settings["queue_config"]["max_samples_per_send"] = json!(3);
    let fixture = start(vec![settings], false);
    let writer = fixture.writer("acme");
    for _ in 0..5 {
        let mut append = writer.append(&[], "traceID");
        append.label_set(model::LabelSet::EMPTY);
        for name in ["a", "b", "c"] {
            append.series(Series { name, le: None }, &[point(1.0)], None);
        }
        append.commit();
    }
    fixture.flush().await;
    assert_eq!(
        destination.versions().len(),
        6,
        "only the 500 is sent again"
    );
    let by = "tenant=\"acme\",endpoint=\"sink\"";
    for (name, want) in [
        (format!("samples_sent_total{{{by}}}"), "6"),
        (format!("samples_retried_total{{{by}}}"), "3"),
        (
            format!("samples_dropped_total{{{by},reason=\"not_written\"}}"),
            "4",
        ),
        (
            format!("samples_dropped_total{{{by},reason=\"bad_request\"}}"),
            "2",
        ),
        (
            format!("samples_dropped_total{{{by},reason=\"unsupported_media_type\"}}"),
            "3",
        ),
    ] {
        assert_eq!(fixture.metric(&name).as_deref(), Some(want), "{name}");
    }
}

#[tokio::test]
async fn relabelling_applies_in_2_0_too() {
    let (destination, url) = TestDestination::start([written(204, "1")]).await;
    let mut settings = endpoint_speaking(&url, "io.prometheus.write.v2.Request");
    settings["write_relabel_configs"] = json!([
        {"source_labels": ["__name__"], "regex": "latency.*", "action": "drop"},
        {"source_labels": ["le"], "target_label": "bound"},
    ]);
    let fixture = start(vec![settings], false);
    let writer = fixture.writer("acme");
    let mut append = writer.append(&[("cluster".to_owned(), "x1".to_owned())], "traceID");
    let mut labels = LabelSetBuf::new();
    labels.push("service", "web");
    append.label_set(labels.finish());
    for name in ["latency_bucket", "size_bucket"] {
        let le = Some("1");
        append.series(Series { name, le }, &[point(1.0)], None);
    }
    append.commit();
    fixture.flush().await;
    let series = destination.series().into_iter().flatten();
    let labels: Vec<_> = series.map(|(labels, _)| labels).collect();
    assert_eq!(
        labels,
        ["__name__=size_bucket bound=1 cluster=x1 le=1 service=web"]
    );
}
