//! Service graphs with the accurate defaults: every call counts once, whichever sides report it.

use std::collections::BTreeMap;
use std::path::Path;

use model::Clock;
use overrides::{Processor, Processors, ServiceGraphsConfig, TenantConfig};
use proto::otlp::trace::{Span, span::Link};

use crate::harness::{Harness, SECOND};
use crate::restarts::crashes::push_with_crashes;
use crate::service_graphs::{CLIENT, CONSUMER, INTERNAL, PRODUCER, SERVER, failed, id, span, with};
use crate::span_pairing::orders;

mod late_spans;
mod node_limits;
mod one_trace;
mod queues;
mod targets;

fn config(change: impl FnOnce(&mut ServiceGraphsConfig)) -> TenantConfig {
    let mut config = TenantConfig {
        processors: Processors::from([Processor::ServiceGraphs]),
        ..TenantConfig::default()
    };
    change(&mut config.processor.service_graphs);
    config
}

fn accurate() -> Harness {
    Harness::with(config(|_| ()), false)
}

/// Starts a generator that continues with the state in a directory.
fn start_in(directory: &Path, clock: &Clock) -> Harness {
    let state = Some(directory.join("state"));
    let harness = Harness::start(config(|_| ()), false, state, clock.clone());
    harness.generator.restore().remove();
    harness
}

/// Reads a span of a trace: `SERVICE KIND ID^PARENT`, then `failed`, `link=ID` and attributes.
fn parse(trace: u32, line: &str) -> (&'static str, Span) {
    let mut words = line.split_whitespace();
    let service = &*words.next().unwrap().to_owned().leak();
    let kinds = [
        ("client", CLIENT),
        ("server", SERVER),
        ("producer", PRODUCER),
        ("consumer", CONSUMER),
        ("internal", INTERNAL),
    ];
    let kind = BTreeMap::from(kinds)[words.next().unwrap()];
    let ids = words.next().unwrap();
    let (own, parent) = ids.split_once('^').unwrap_or((ids, "0"));
    let pairs = words.filter_map(|word| word.split_once('='));
    let (links, attributes): (Vec<_>, Vec<_>) = pairs.partition(|(key, _)| *key == "link");
    let span = span(kind, own.parse().unwrap(), parent.parse().unwrap(), 50);
    let mut span = with(span, &attributes);
    span.name = format!("{service}-{own}");
    span.trace_id = (trace + 1).to_be_bytes().repeat(4);
    let link = |(_, to): &(&str, &str)| Link {
        trace_id: span.trace_id.clone(),
        span_id: id(to.parse().unwrap()),
        ..Link::default()
    };
    span.links = links.iter().map(link).collect();
    match line.contains(" failed") {
        true => (service, failed(span)),
        false => (service, span),
    }
}

impl Harness {
    /// Pushes the spans of a trace one by one.
    fn send(&self, trace: u32, lines: &[&str]) {
        self.push_each(lines.iter().map(|line| parse(trace, line)));
    }

    /// Lets time pass, and spans expire.
    async fn pass(&self, seconds: u64) {
        self.clock.set(self.clock.unix_nanos() + seconds * SECOND);
        self.graph_series().await;
    }

    /// Returns the edges as `client->server connection_type calls/failed`, sorted.
    async fn graph_calls(&self) -> Vec<String> {
        let series = self.graph_series().await;
        let mut edges = BTreeMap::<String, [f64; 2]>::new();
        for (series, value) in &series {
            let (name, labels) = series.split_once('{').unwrap();
            let of = |name: &str| {
                let start = labels.split_once(&format!("{name}=\""));
                start.map_or("", |(_, rest)| rest.split_once('"').unwrap().0)
            };
            let place = ["request_total", "request_failed_total"].iter();
            if let Some(place) = place.into_iter().position(|it| *it == name) {
                let kind = of("connection_type");
                let edge = format!("{}->{} {kind}", of("client"), of("server"));
                edges.entry(edge.trim().to_owned()).or_default()[place] += value;
            }
        }
        let edges = edges.into_iter();
        edges
            .map(|(edge, [calls, failed])| format!("{edge} {calls}/{failed}"))
            .collect()
    }
}

/// Pushes a trace in every order, one span after the other and in one request. Its edges must be
/// complete after `wait`, and stay as they are.
async fn assert_trace(what: &str, lines: &[&str], want: &[&str]) {
    for lines in [lines.to_vec(), lines.iter().rev().copied().collect()] {
        let spans = lines.iter().map(|line| parse(0, line));
        let (harness, _directory) = push_with_crashes(&config(|_| ()), spans).await;
        harness.pass(11).await;
        assert_eq!(
            harness.graph_calls().await,
            want,
            "{what}, with crashes, {lines:?}"
        );
    }
    for order in orders(lines.len()) {
        for is_together in [false, true] {
            let harness = accurate();
            let spans = order.iter().map(|at| parse(0, lines[*at]));
            match is_together {
                true => harness.push_together(spans),
                false => harness.push_each(spans),
            }
            for seconds in [11, 12 * 60] {
                harness.pass(seconds).await;
                let context = format!("{what}, {order:?}, together: {is_together}, {seconds} s");
                assert_eq!(harness.graph_calls().await, want, "{context}");
                assert_eq!(harness.waiting(), 0, "{context}");
            }
        }
    }
}

#[tokio::test]
async fn compatibility_with_tempo_counts_only_pairs() {
    let tempo = TenantConfig {
        processors: Processors::from([Processor::ServiceGraphs]),
        ..TenantConfig::tempo()
    };
    let harness = Harness::with(tempo, false);
    harness.send(
        0,
        &[
            "web client 1 server.address=pay",
            "pay server 2^1 http.status_code=503",
        ],
    );
    harness.send(1, &["web client 1 failed server.address=pay"]);
    harness.send(
        2,
        &[
            "web client 1",
            "api server 3^7",
            "web producer 4 messaging.system=kafka",
        ],
    );
    harness.send(3, &["web client 1 db.system=redis db.name=0"]);
    harness.pass(11).await;
    assert_eq!(
        harness.graph_calls().await,
        ["web->0 database 1/0", "web->pay 1/0"]
    );
    assert_eq!(harness.discarded("unpaired"), 4);
}

#[tokio::test]
async fn span_names_can_be_labels() {
    use overrides::EdgeSide::{Client, Server};
    for (sides, paired, unpaired) in [
        (
            vec![Client],
            r#"client_span_name="web-1",server="pay""#,
            r#"client_span_name="web-5",server="pay""#,
        ),
        (
            vec![Server],
            r#"server="pay",server_span_name="pay-2""#,
            r#"server="pay""#,
        ),
    ] {
        let harness = Harness::with(config(|it| it.span_name_labels = sides), false);
        harness.send(0, &["web client 1 server.address=pay", "pay server 2^1"]);
        harness.send(1, &["web client 5 server.address=pay"]);
        harness.pass(11).await;
        let series = harness.graph_series().await;
        for labels in [paired, unpaired] {
            let name = format!("request_total{{client=\"web\",{labels}}}");
            assert_eq!(series.get(&name), Some(&1.0), "{name}: {series:?}");
        }
    }
}
