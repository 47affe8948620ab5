//! The contents of requests: samples, labels and headers.

use super::*;
use crate::spool::cursor::{self, Cursor, Found};

#[tokio::test]
async fn pending_requests_are_encoded_as_they_are_sent_later() {
    let (destination, url) = TestDestination::start([]).await;
    let fixture = start(vec![endpoint_of_ones(&url)], false);
    let writer = fixture.writer("acme");
    write_one(&writer, 1.0);
    write_one(&writer, 2.0);
    // Nothing is sent until the test awaits something.
    let encoded = writer.pending_requests().unwrap();
    let decoded = encoded.iter().map(|body| {
        let raw = snap::raw::Decoder::new().decompress_vec(body).unwrap();
        pb::WriteRequest::decode(raw.as_slice()).unwrap()
    });
    let decoded: Vec<_> = decoded.collect();
    fixture.flush().await;
    let requests = destination.requests.lock();
    let sent: Vec<_> = requests
        .iter()
        .map(|(_, request)| request.clone())
        .collect();
    assert_eq!(sent.len(), 2);
    assert_eq!(decoded, sent);
}

#[tokio::test]
async fn collection_arrives_whole_and_in_order() {
    let (destination, url) = TestDestination::start([]).await;
    let mut settings = endpoint(&url);
    settings["queue_config"]["max_samples_per_send"] = json!(2);
    let fixture = start(vec![settings], false);
    let writer = fixture.writer("acme");

    let external = [
        ("cluster".to_owned(), "x1".to_owned()),
        ("service".to_owned(), "hidden".to_owned()),
        ("empty".to_owned(), String::new()),
    ];
    // A collection runs on a thread of its own, outside the runtime.
    std::thread::scope(|scope| {
        scope.spawn(|| {
            let mut append = writer.append(&external, "trace_id");
            let mut labels = LabelSetBuf::new();
            labels.push("service", "web");
            append.label_set(labels.finish());
            let bucket = Series {
                name: "latency_bucket",
                le: Some("0.5"),
            };
            let exemplar = Exemplar {
                trace_id: [0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 255],
                value: 0.25,
                timestamp_ms: 7,
            };
            append.series(bucket, &[point(0.0), point(3.0)], Some(exemplar));
            let calls = Series {
                name: "calls",
                le: None,
            };
            append.series(calls, &[], None);
            append.series(calls, &[point(4.0)], None);
            append.commit();
        });
    });
    fixture.flush().await;

    assert_eq!(
        destination.series(),
        [
            vec![(
                "__name__=latency_bucket cluster=x1 le=0.5 service=web".to_owned(),
                vec![0.0, 3.0]
            )],
            vec![(
                "__name__=calls cluster=x1 service=web".to_owned(),
                vec![4.0]
            )]
        ]
    );
    let exemplars = destination.requests.lock()[0].1.timeseries[0]
        .exemplars
        .clone();
    let label = &exemplars[0].labels[0];
    assert_eq!(
        (label.name.as_str(), label.value.as_str()),
        ("trace_id", "000102030405060708090a0b0c0d0eff")
    );
    assert_eq!((exemplars[0].value, exemplars[0].timestamp), (0.25, 7));
    let by = "{tenant=\"acme\",endpoint=\"sink\"}";
    for (name, want) in [
        ("samples_sent_total", "3"),
        ("exemplars_sent_total", "1"),
        ("samples_pending", "0"),
        ("spool_age_seconds", "0.0"),
        ("lag_seconds", "0.0"),
        ("highest_sent_timestamp_seconds", "1700000000.004"),
    ] {
        assert_eq!(
            fixture.metric(&format!("{name}{by}")).as_deref(),
            Some(want),
            "{name}"
        );
    }
}

#[tokio::test]
async fn append_that_is_not_committed_sends_nothing() {
    let (destination, url) = TestDestination::start([]).await;
    let fixture = start(vec![endpoint(&url)], false);
    let writer = fixture.writer("acme");
    let mut append = writer.append(&[], "traceID");
    let calls = Series {
        name: "calls",
        le: None,
    };
    append.label_set(model::LabelSet::EMPTY);
    append.series(calls, &[point(1.0)], None);
    drop(append);
    write_one(&writer, 2.0);
    fixture.flush().await;
    assert_eq!(destination.series().len(), 1);
}

#[tokio::test]
async fn requests_have_the_tenant_and_its_headers() {
    let (destination, url) = TestDestination::start([]).await;
    let mut settings = endpoint(&url);
    settings["headers"] = json!({"X-Extra": "endpoint", "X-Kept": "yes"});
    let fixture = start(vec![settings], true);
    let own = BTreeMap::from([
        ("x-extra".to_owned(), Secret::new("tenant")),
        ("Content-Type".to_owned(), Secret::new("text/plain")),
    ]);
    let mut destinations = fixture.destinations.clone();
    destinations.headers = own;
    let acme = fixture.remote_write.writer(&id("acme"), &destinations);
    write_one(&acme, 1.0);
    fixture.flush().await;
    destinations.headers = BTreeMap::from([("X-Scope-OrgID".to_owned(), Secret::new("other"))]);
    acme.set_destinations(&destinations);
    write_one(&acme, 2.0);
    fixture.flush().await;
    let requests = destination.requests.lock();
    let shown: Vec<_> = requests
        .iter()
        .map(|(headers, _)| {
            ["x-scope-orgid", "x-extra", "x-kept", "content-type"]
                .map(|name| headers[name].to_str().unwrap().to_owned())
        })
        .collect();
    assert_eq!(
        shown,
        [
            ["acme", "tenant", "yes", "application/x-protobuf"],
            ["other", "endpoint", "yes", "application/x-protobuf"],
        ]
    );
}

#[tokio::test]
async fn single_tenant_is_not_named_to_the_destination() {
    let (destination, url) = TestDestination::start([]).await;
    let fixture = start(vec![endpoint(&url)], false);
    let writer = fixture.writer("single-tenant");
    write_one(&writer, 1.0);
    fixture.flush().await;
    assert!(
        !destination.requests.lock()[0]
            .0
            .contains_key("x-scope-orgid")
    );
}

#[tokio::test]
async fn endpoints_apply_their_own_rules() {
    let (plain, plain_url) = TestDestination::start([]).await;
    let (edited, edited_url) = TestDestination::start([]).await;
    let mut settings = endpoint(&edited_url);
    settings["write_relabel_configs"] = json!([
        {"source_labels": ["__name__"], "regex": "latency.*", "action": "drop"},
        {"regex": "cluster", "action": "labeldrop"},
        {"source_labels": ["le"], "target_label": "bound"},
    ]);
    let fixture = start(vec![endpoint(&plain_url), settings], false);
    let writer = fixture.writer("acme");
    let mut append = writer.append(&[("cluster".to_owned(), "x1".to_owned())], "traceID");
    let mut labels = LabelSetBuf::new();
    labels.push("service", "web");
    append.label_set(labels.finish());
    for (name, le) in [
        ("latency_bucket", Some("1")),
        ("size_bucket", Some("2")),
        ("calls", None),
    ] {
        append.series(Series { name, le }, &[point(1.0)], None);
    }
    append.commit();
    fixture.flush().await;
    let labels = |destination: &TestDestination| -> Vec<String> {
        let requests = destination.series().into_iter().flatten();
        requests.map(|(labels, _)| labels).collect()
    };
    assert_eq!(
        labels(&plain),
        [
            "__name__=latency_bucket cluster=x1 le=1 service=web",
            "__name__=size_bucket cluster=x1 le=2 service=web",
            "__name__=calls cluster=x1 service=web",
        ]
    );
    assert_eq!(
        labels(&edited),
        [
            "__name__=size_bucket bound=2 le=2 service=web",
            "__name__=calls service=web",
        ]
    );
}

#[tokio::test]
async fn cursor_is_written_once_for_a_collection_with_or_without_a_request() {
    let drop_all = json!([{"source_labels": ["__name__"], "regex": "calls", "action": "drop"}]);
    for (rules, requests) in [(json!([]), 3), (drop_all, 0)] {
        let (destination, url) = TestDestination::start([]).await;
        let mut settings = endpoint(&url);
        settings["write_relabel_configs"] = rules;
        let fixture = start(vec![settings], false);
        let writer = fixture.writer("acme");
        let (key, directory) = (
            writer.tenant.queues()[0].key,
            writer.tenant.spool.directory(),
        );
        let saved = || match Cursor::read(&cursor::path(directory, key)) {
            Found::Cursor(cursor) => cursor,
            other => panic!("{other:?}"),
        };
        let first = saved().sequence;
        for collections in 1..=3 {
            write_one(&writer, collections as f64);
            // Without a request, a flush can return before the run has ended.
            let is_saved = async {
                while saved().frontier < collections {
                    sleep(Duration::from_millis(1)).await;
                }
            };
            let patience = Duration::from_secs(60);
            tokio::time::timeout(patience, is_saved).await.unwrap();
            assert_eq!(saved().sequence - first, collections);
        }
        assert_eq!(destination.requests.lock().len(), requests);
    }
}

#[tokio::test]
async fn only_the_generator_sets_the_label_of_fallback_series() {
    let (destination, url) = TestDestination::start([]).await;
    let fixture = start(vec![endpoint_of_ones(&url)], false);
    let writer = fixture.writer("acme");
    let fallback = [("spanmill_fallback".to_owned(), "g-1".to_owned())];
    for external in [&[][..], &fallback] {
        let mut append = writer.append(external, "traceID");
        let mut labels = LabelSetBuf::new();
        labels.push("spanmill_fallback", "span");
        append.label_set(labels.finish());
        append.series(
            Series {
                name: "calls",
                le: None,
            },
            &[point(1.0)],
            None,
        );
        append.commit();
        fixture.flush().await;
    }
    let sent = destination
        .series()
        .concat()
        .into_iter()
        .map(|(labels, _)| labels);
    let ordinary = "__name__=calls exported_spanmill_fallback=span";
    assert_eq!(
        Vec::from_iter(sent),
        [
            ordinary.to_owned(),
            format!("{ordinary} spanmill_fallback=g-1")
        ]
    );
}
