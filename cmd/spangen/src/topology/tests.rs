use std::collections::{BTreeMap, BTreeSet};

use rand::SeedableRng;

use super::*;
use crate::trace::{Kind, Value};

fn text<'a>(attributes: &'a crate::trace::Attributes, key: &str) -> Option<&'a Value> {
    attributes.iter().find(|(k, _)| *k == key).map(|(_, v)| v)
}

fn shop_traces(count: usize) -> (Topology, Vec<Trace>) {
    let topology = Topology::parse(WEB_SHOP).unwrap();
    let mut random = StdRng::seed_from_u64(1);
    let traces = (0..count).map(|_| topology.trace(&mut random)).collect();
    (topology, traces)
}

#[test]
fn children_lie_within_their_parents_except_consumers() {
    let (_, traces) = shop_traces(500);
    for trace in &traces {
        for span in trace {
            assert!(span.start < span.end, "{span:?}");
            let Some(parent) = span.parent.and_then(|parent| trace.get(parent)) else {
                continue;
            };
            match span.kind {
                Kind::Consumer => assert!(span.start >= parent.end, "{span:?}"),
                _ => assert!(
                    parent.start <= span.start && span.end <= parent.end,
                    "{span:?}"
                ),
            }
        }
    }
}

#[test]
fn calls_are_client_and_server_pairs() {
    let (topology, traces) = shop_traces(500);
    let mut pairs = BTreeSet::new();
    for trace in &traces {
        for span in trace {
            let parent = span.parent.and_then(|parent| trace.get(parent));
            let parent = parent.map(|parent| (parent.kind, parent.resource == span.resource));
            match (span.kind, parent) {
                (Kind::Server, Some((kind, same))) => {
                    assert_eq!((kind, same), (Kind::Client, false))
                }
                (Kind::Consumer, Some((kind, _))) => assert_eq!(kind, Kind::Producer),
                (Kind::Client | Kind::Producer | Kind::Internal, Some((_, same))) => assert!(same),
                (Kind::Server, None) => {}
                (kind, None) => panic!("a {kind:?} span without a parent"),
            }
            let service = topology.resources().get(span.resource).unwrap();
            let service = text(&service.attributes, "service.name").unwrap().clone();
            pairs.insert((format!("{service:?}"), span.kind));
        }
    }
    let services: BTreeSet<_> = pairs.iter().map(|(service, _)| service).collect();
    assert_eq!(services.len(), 6);
    let kinds: BTreeSet<_> = pairs.iter().map(|(_, kind)| *kind).collect();
    assert_eq!(kinds.len(), 5);
}

#[test]
fn failed_requests_say_so_in_status_and_attributes() {
    let (_, traces) = shop_traces(3_000);
    let mut failed = BTreeMap::new();
    for span in traces.iter().flatten() {
        if let Some(Value::Int(status)) = text(&span.attributes, "http.response.status_code") {
            assert_eq!(span.failure.is_some(), *status == 500, "{span:?}");
            assert_eq!(
                text(&span.attributes, "error.type").is_some(),
                *status == 500
            );
            let seen = failed.entry(span.name.clone()).or_insert((0, 0));
            seen.0 += 1;
            seen.1 += i32::from(span.failure.is_some());
        }
    }
    let (charges, failures) = failed["POST /charges"];
    assert!(
        failures > 0 && failures * 10 < charges,
        "{failures} of {charges}"
    );
}

#[test]
fn a_seed_gives_the_same_traces_again() {
    assert_eq!(shop_traces(5).1, shop_traces(5).1);
}

#[test]
fn median_of_a_log_normal_is_what_was_asked_for() {
    let mut random = StdRng::seed_from_u64(3);
    let median = Duration::from_millis(10);
    let mut nanos: Vec<_> = (0..10_001)
        .map(|_| log_normal(median, 0.5, &mut random))
        .collect();
    nanos.sort_unstable();
    let (middle, high) = (nanos[5_000], nanos[8_413]);
    assert!((9_700_000..10_300_000).contains(&middle), "{middle}");
    // One sigma above the median lies 84.13 %.
    assert!((15_900_000..17_100_000).contains(&high), "{high}");
}

/// Median latency in milliseconds and percent of failures, by the name of a span.
fn measured(topology: &Topology) -> BTreeMap<String, (u64, usize)> {
    let mut random = StdRng::seed_from_u64(11);
    let mut by_name: BTreeMap<String, Vec<(u64, bool)>> = BTreeMap::new();
    for span in (0..4_000).flat_map(|_| topology.trace(&mut random)) {
        let measured = ((span.end - span.start) / 1_000_000, span.failure.is_some());
        by_name.entry(span.name).or_default().push(measured);
    }
    let sum_up = |(name, mut spans): (String, Vec<(u64, bool)>)| {
        spans.sort_unstable();
        let failed = spans.iter().filter(|(_, failed)| *failed).count();
        (name, (spans[spans.len() / 2].0, failed * 100 / spans.len()))
    };
    by_name.into_iter().map(sum_up).collect()
}

#[test]
fn an_incident_changes_its_place_alone() {
    let shop = Topology::parse(WEB_SHOP).unwrap();
    let incidents: BTreeMap<_, _> = shop.incidents().unwrap().into_iter().collect();
    let usual = measured(&shop);
    let slow = measured(&incidents["slow database"]);
    let broken = measured(&incidents["errors in payments"]);
    for (spans, name, latency, failed) in [
        (&usual, "SELECT products", 1..4, 0..1),
        (&slow, "SELECT products", 600..800, 3..8),
        (&broken, "SELECT products", 1..4, 0..1),
        (&usual, "POST /charges", 70..100, 1..5),
        (&slow, "POST /charges", 70..100, 1..5),
        (&broken, "POST /charges", 70..100, 38..52),
    ] {
        let (median, percent) = spans[name];
        assert!(latency.contains(&median), "{name}: {median} ms");
        assert!(failed.contains(&percent), "{name}: {percent} %");
    }
}

#[test]
fn a_scanner_floods_the_entry_service_with_names_while_errors_go_on() {
    let shop = Topology::parse(WEB_SHOP).unwrap();
    let incidents: BTreeMap<_, _> = shop.incidents().unwrap().into_iter().collect();
    let spans = measured(&incidents["errors during a scan"]);
    let unknown = spans.keys().filter(|name| name.ends_with(".php")).count();
    assert!((2_300..2_500).contains(&unknown), "{unknown} of 4,000");
    assert!((33..57).contains(&spans["POST /charges"].1));
}

#[test]
fn client_spans_name_their_target_as_the_libraries_of_their_language_do() {
    const ADDRESS: &str = "server.address server.port";
    let cases = [
        ("java", "GET /b", "errors: 0", format!("url.full {ADDRESS}")),
        (
            "java",
            "GET /b",
            "down: true",
            format!("url.full {ADDRESS}"),
        ),
        ("python", "GET /b", "down: true", "http.url".to_owned()),
        (
            "java",
            "B/Get",
            "down: true",
            format!("rpc.service rpc.method {ADDRESS}"),
        ),
        (
            "python",
            "B/Get",
            "errors: 0",
            "rpc.service rpc.method".to_owned(),
        ),
        ("go", "B/Get", "errors: 0", format!("rpc.method {ADDRESS}")),
        ("go", "B/Get", "down: true", "rpc.method".to_owned()),
    ];
    for (language, operation, fault, want) in cases {
        let topology = Topology::parse(&format!(
            "
            services:
              - name: a
                language: {language}
                operations: [{{http: GET /, weight: 1, calls: [{{to: b, operation: {operation}}}]}}]
              - {{name: b, operations: [{{http: GET /b}}, {{grpc: B/Get}}]}}
            incidents: [{{name: x, at: b, {fault}}}]
            "
        ));
        let (_, topology) = topology.unwrap().incidents().unwrap().remove(0);
        let trace = topology.trace(&mut StdRng::seed_from_u64(1));
        let keys = trace[1].attributes.iter().map(|(key, _)| *key);
        let parts = ["url", "server.", "service", "rpc.method"];
        let keys = keys.filter(|key| parts.iter().any(|part| key.contains(part)));
        let keys = keys.collect::<Vec<_>>().join(" ");
        assert_eq!(keys, want, "{language}, {operation}, {fault}");
    }
}

#[test]
fn systems_without_spans_and_consumers_can_be_down() {
    let cases = [
        (
            "at: catalog-db, down: true",
            "SELECT products",
            Some((0, 100)),
        ),
        (
            "at: catalog-db, hang: 1s, timeout: 2s",
            "SELECT products",
            Some((2_000, 100)),
        ),
        ("at: shipping, down: true", "process order-events", None),
    ];
    for (fault, name, want) in cases {
        let first = format!("\nincidents:\n  - {{name: x, {fault}}}\n");
        let shop = Topology::parse(&WEB_SHOP.replace("\nincidents:\n", &first)).unwrap();
        let spans = measured(&shop.incidents().unwrap()[0].1);
        assert_eq!(spans.get(name).copied(), want, "{fault}");
    }
}

#[test]
fn mistakes_are_named_with_their_place() {
    let service = |operations: &str| format!("services: [{{name: a, operations: [{operations}]}}]");
    let incident = |keys: &str| {
        service("{http: GET /, weight: 1}, {work: w}")
            + &format!("\nincidents: [{{name: x, {keys}}}]")
    };
    let cases = [
        ("services: []".to_owned(), "no operation has a weight"),
        ("sevices: []".to_owned(), "sevices"),
        (service("{http: /x, weight: 1}"), "METHOD /route"),
        (
            service("{work: x, http: GET /, weight: 1}"),
            "exactly one of",
        ),
        (service("{consumes: q}"), "no queue is named q"),
        (service("{http: GET /, latency: 5}"), "not a duration"),
        (
            service("{http: GET /, weight: 1, calls: [{to: b, operation: c}]}"),
            "service a, GET /: no service, database or queue is named b",
        ),
        (
            service("{http: GET /, weight: 1, calls: [{to: a, operation: GET /}]}"),
            "a GET / > a GET /",
        ),
        (
            service("{http: GET /, weight: 1}") + "\nincidents: [{name: x, at: b}]",
            "incident x: no service or database is named b",
        ),
        (
            service("{http: GET /, weight: 1}") + "\nincidents: [{name: x, at: a, operation: b}]",
            "incident x: no service or database is named a with operation b",
        ),
        (incident(""), "incident x: at: must name"),
        (incident("delay: 1s, errors: 5"), "at: must name"),
        (incident("at: a, customer: b"), "b is not in customers"),
        (incident("at: b, version: v2"), "need a service"),
        (incident("at: a, exception: b"), "must be TYPE: MESSAGE"),
        (incident("delay: 2days"), "at most 24h"),
        (incident("scanner: 101"), "from 0 to 100"),
        (
            incident("at: a, down: true"),
            "a GET / is called from outside",
        ),
        (
            incident("at: a, operation: w, hang: 1s"),
            "only http and grpc",
        ),
        (
            incident("at: a, down: true, hang: 1s"),
            "exclude each other",
        ),
        (incident("at: a, timeout: 1s"), "timeout needs hang"),
        (
            service("{http: GET /, weight: 1, calls: [{to: b, operation: c}]}")
                + "\napis: [{name: b}]",
            "the operation of b must be METHOD /route",
        ),
    ];
    for (yaml, want) in cases {
        let problem = Topology::parse(&yaml).unwrap_err().to_string();
        assert!(problem.contains(want), "{yaml}\n{problem}");
    }
}
