//! Service graphs: pushes spans and checks the edges at the scrape endpoint.

use std::collections::BTreeMap;
use std::time::Duration;

use model::{Push, TenantId};
use overrides::{
    FilterPolicy, MatchType, PolicyAttribute, PolicyMatch, PolicyValue, Processor, Processors,
    ServiceGraphsConfig, TenantConfig,
};
use prost::Message;
use proto::otlp::trace::{Span, Status, span::Link};

use crate::harness::{Harness, MILLISECOND, NOW, SECOND, attributes, request};

mod connector_series;
mod limits;
mod optional_edges;
mod subprocessors;
mod weights;

pub(crate) const INTERNAL: i32 = 1;
pub(crate) const SERVER: i32 = 2;
pub(crate) const CLIENT: i32 = 3;
pub(crate) const PRODUCER: i32 = 4;
pub(crate) const CONSUMER: i32 = 5;

pub(crate) fn graphs(change: impl FnOnce(&mut ServiceGraphsConfig)) -> Harness {
    let mut config = TenantConfig {
        processors: Processors::from_iter([Processor::ServiceGraphs]),
        ..TenantConfig::tempo()
    };
    change(&mut config.processor.service_graphs);
    Harness::with(config, false)
}

impl Harness {
    /// Pushes spans one by one, each in its own request.
    pub(crate) fn push_each(&self, spans: impl IntoIterator<Item = (&'static str, Span)>) {
        for (service, span) in spans {
            let request = request(&[("service.name", service)], vec![span]);
            let pushed = self.push(Push {
                tenant: TenantId::single(),
                request: request.encode_to_vec().into(),
                skip_metrics: false,
            });
            pushed.unwrap();
        }
        self.balanced();
    }

    /// Returns the series of service graphs, by their name after `traces_service_graph_`.
    pub(crate) async fn graph_series(&self) -> BTreeMap<String, f64> {
        let samples = self.scrape().await.into_iter();
        self.balanced();
        let samples = samples.filter_map(|(series, value)| {
            let name = series.strip_prefix("traces_service_graph_")?;
            Some((name.to_owned(), value))
        });
        samples.collect()
    }

    fn own_of(&self, series: &str) -> u64 {
        self.own().get(series).copied().unwrap_or(0)
    }

    /// Checks that every received span is counted, discarded for a reason, or waiting.
    fn balanced(&self) {
        let own = self.own();
        let sum = |name: &str| -> u64 {
            let of_name = own.iter().filter(|(series, _)| series.starts_with(name));
            of_name.map(|(_, value)| value).sum()
        };
        let received =
            sum("spans_received_total{") + sum("processor_service_graphs_spans_taken_over_total{");
        let settled = sum("spans_counted_total{") + sum("spans_discarded_total{");
        assert_eq!(received, settled + self.waiting(), "{own:?}");
    }

    /// Lets all waiting spans expire.
    pub(crate) fn expire(&self) {
        self.clock.set(NOW + 11 * SECOND);
    }

    /// Returns the edges as `client->server connection_type`, with their number of requests.
    pub(crate) async fn edges(&self) -> BTreeMap<String, f64> {
        let samples = self.graph_series().await.into_iter();
        let edges = samples.filter_map(|(series, value)| {
            let labels = series.strip_prefix("request_total")?;
            let of = |name: &str| {
                let start = labels.split_once(&format!("{name}=\""));
                start.map_or("", |(_, rest)| rest.split_once('"').unwrap().0)
            };
            let edge = format!(
                "{}->{} {}",
                of("client"),
                of("server"),
                of("connection_type")
            );
            Some((edge.trim().to_owned(), value))
        });
        edges.collect()
    }

    pub(crate) fn discarded(&self, reason: &str) -> u64 {
        self.own_of(&format!(
            "spans_discarded_total{{tenant=\"single-tenant\",processor=\"service-graphs\",reason=\"{reason}\"}}"
        ))
    }

    pub(crate) fn waiting(&self) -> u64 {
        self.own_of("processor_service_graphs_waiting_spans{tenant=\"single-tenant\"}")
    }
}

pub(crate) fn id(number: u8) -> Vec<u8> {
    if number == 0 {
        Vec::new()
    } else {
        vec![number; 8]
    }
}

/// Returns a span of trace 1 that took `milliseconds` and ended now.
pub(crate) fn span(kind: i32, span_id: u8, parent: u8, milliseconds: u64) -> Span {
    Span {
        trace_id: vec![1; 16],
        span_id: id(span_id),
        parent_span_id: id(parent),
        kind,
        start_time_unix_nano: NOW - milliseconds * MILLISECOND,
        end_time_unix_nano: NOW,
        ..Span::default()
    }
}

pub(crate) fn with(mut span: Span, pairs: &[(&str, &str)]) -> Span {
    span.attributes = attributes(pairs);
    span
}

pub(crate) fn failed(mut span: Span) -> Span {
    span.status = Some(Status {
        code: 2,
        ..Status::default()
    });
    span
}

pub(crate) fn edges(edges: &[(&str, f64)]) -> BTreeMap<String, f64> {
    edges
        .iter()
        .map(|(edge, requests)| ((*edge).to_owned(), *requests))
        .collect()
}

#[tokio::test]
async fn spans_pair_in_either_order() {
    let harness = graphs(|_| ());
    let (client, server) = (span(CLIENT, 1, 9, 300), span(SERVER, 2, 1, 200));
    harness.push_each([("a", client.clone()), ("b", server.clone())]);
    harness.push_each([("b", server), ("a", client)]);
    let series = harness.graph_series().await;
    let of = |name: &str| series.get(&format!("request_{name}{{client=\"a\",server=\"b\"}}"));
    assert_eq!(of("total"), Some(&2.0));
    assert_eq!(of("client_seconds_sum"), Some(&0.6));
    assert_eq!(of("server_seconds_sum"), Some(&0.4));
    assert_eq!(of("server_seconds_count"), Some(&2.0));
    let bucket = "request_server_seconds_bucket{client=\"a\",server=\"b\",le=\"0.2\"}";
    assert_eq!(series[bucket], 2.0);
    assert_eq!(of("failed_total"), None);
    assert_eq!(harness.waiting(), 0);

    harness.push_each([
        ("a", span(CLIENT, 1, 9, 1)),
        ("b", failed(span(SERVER, 2, 1, 1))),
    ]);
    let series = harness.graph_series().await;
    assert_eq!(
        series["request_failed_total{client=\"a\",server=\"b\"}"],
        1.0
    );
}

#[tokio::test]
async fn spans_without_a_counterpart_give_virtual_nodes_or_are_unpaired() {
    let harness = graphs(|_| ());
    let peer = |peer: &'static str| [("peer.service", peer)];
    harness.push_each([
        ("shop", with(span(CLIENT, 1, 9, 100), &peer("stripe"))),
        ("shop", span(CLIENT, 2, 9, 100)),
        ("shop", span(SERVER, 3, 8, 100)),
    ]);
    assert!(harness.edges().await.is_empty());
    assert_eq!(harness.waiting(), 3);
    harness.clock.set(NOW + 9 * SECOND);
    assert!(harness.edges().await.is_empty());
    harness.expire();
    let want = edges(&[("shop->stripe virtual_node", 1.0)]);
    assert_eq!(harness.edges().await, want);
    assert_eq!((harness.waiting(), harness.discarded("unpaired")), (0, 2));
}

/// In Tempo, several roots of a trace overwrite each other, and the absent client is observed with
/// 0 s.
#[tokio::test]
async fn every_root_counts_at_once_and_its_absent_client_took_no_time() {
    for observe_absent_side in [false, true] {
        let harness = graphs(|config| config.observe_absent_side = observe_absent_side);
        let mobile = [("peer.service", "mobile")];
        harness.push_each([
            ("web", span(SERVER, 1, 0, 100)),
            ("web", span(SERVER, 2, 0, 100)),
            ("web", with(span(SERVER, 3, 0, 100), &mobile)),
            ("", span(SERVER, 4, 0, 100)),
        ]);
        let want = [
            ("user->web virtual_node", 2.0),
            ("mobile->web virtual_node", 1.0),
        ];
        assert_eq!(harness.edges().await, edges(&want));
        assert_eq!(harness.discarded("no_service_name"), 1);
        let series = harness.graph_series().await;
        let labels = "{client=\"user\",connection_type=\"virtual_node\",server=\"web\"}";
        let count = |side: &str| series.get(&format!("request_{side}_seconds_count{labels}"));
        assert_eq!(count("server"), Some(&2.0));
        assert_eq!(count("client"), observe_absent_side.then_some(&2.0));
    }
}

#[tokio::test]
async fn database_is_named_by_the_first_that_names_it() {
    for (attributes, want) in [
        (&[("db.name", "orders")][..], "orders"),
        (&[("db.system", "redis")], "redis"),
        (&[("db.system.name", "redis")], "redis"),
        (&[("db.namespace", "new"), ("db.name", "old")], "new"),
        (&[("db.name", "d"), ("peer.service", "pg")], "pg"),
        (&[("db.name", "d"), ("service.peer.name", "pg")], "pg"),
        (&[("db.name", "d"), ("server.address", "host")], "host"),
        (&[("db.name", "d"), ("net.peer.name", "host")], "host"),
        // Empty values are treated like missing ones.
        (&[("db.name", ""), ("db.system", "redis")], "redis"),
        (
            &[
                ("db.name", "d"),
                ("peer.service", ""),
                ("server.address", ""),
            ],
            "d",
        ),
        (
            &[
                ("db.name", "d"),
                ("server.address", ""),
                ("net.peer.name", "host"),
            ],
            "host",
        ),
        (
            &[
                ("db.name", "d"),
                ("network.peer.address", "10.0.0.1"),
                ("network.peer.port", "5432"),
            ],
            "10.0.0.1:5432",
        ),
        (
            &[
                ("db.name", "d"),
                ("net.sock.peer.addr", "10.0.0.1"),
                ("net.sock.peer.port", "5432"),
            ],
            "10.0.0.1:5432",
        ),
    ] {
        let harness = graphs(|_| ());
        harness.push_each([("a", with(span(CLIENT, 1, 9, 50), attributes))]);
        let want = format!("a->{want} database");
        assert_eq!(harness.edges().await, edges(&[(&want, 1.0)]));
    }
}

/// Filters out server spans.
pub(crate) fn only_clients(config: &mut ServiceGraphsConfig) {
    config.filter_policies = vec![FilterPolicy {
        include_any: None,
        include: None,
        exclude: Some(PolicyMatch {
            match_type: MatchType::Strict,
            attributes: vec![PolicyAttribute {
                key: "kind".to_owned(),
                value: PolicyValue::Text("SPAN_KIND_SERVER".to_owned()),
            }],
        }),
    }];
}

#[tokio::test]
async fn filtered_span_that_is_bridged_is_in_the_ledger_once() {
    let spans = [
        ("a", span(CLIENT, 2, 9, 40)),
        ("a", span(INTERNAL, 3, 2, 30)),
        ("b", span(SERVER, 4, 3, 10)),
    ];
    for order in [[2, 1, 0], [2, 0, 1], [0, 1, 2], [1, 0, 2]] {
        let harness = graphs(|config| {
            only_clients(config);
            config.bridge_internal_spans = true;
        });
        harness.push_each(order.map(|at: usize| spans[at].clone()));
        assert!(harness.edges().await.is_empty(), "{order:?}");
        assert_eq!(harness.discarded("service_graphs_filtered"), 2, "{order:?}");
    }
}

#[tokio::test]
async fn push_with_only_new_label_sets_is_applied() {
    let harness = graphs(|config| config.dimensions = vec!["d".to_owned()]);
    // The work for one span must not grow with the number of waiting ones.
    let clients = (0..100_000_u32).map(|number| Span {
        trace_id: [&[1; 12][..], &number.to_be_bytes()].concat(),
        ..with(span(CLIENT, 1, 9, 1), &[("d", &number.to_string())])
    });
    let request = request(&[("service.name", "a")], clients.collect());
    let pushed = harness.push(Push {
        tenant: TenantId::single(),
        request: request.encode_to_vec().into(),
        skip_metrics: false,
    });
    pushed.unwrap();
    assert_eq!(harness.waiting(), 100_000);
    harness.expire();
    harness.graph_series().await;
    assert_eq!(harness.discarded("unpaired"), 100_000);
}

#[tokio::test]
async fn counterpart_of_a_filtered_span_is_discarded_as_well() {
    let client = || with(span(CLIENT, 1, 9, 1), &[("peer.service", "b")]);
    let server = || span(SERVER, 2, 1, 1);
    for spans in [
        [("a", client()), ("b", server())],
        [("b", server()), ("a", client())],
    ] {
        let harness = graphs(only_clients);
        harness.push_each(spans);
        harness.expire();
        assert!(harness.edges().await.is_empty());
        assert_eq!(harness.discarded("service_graphs_filtered"), 2);
        assert_eq!(
            harness.own_of("processor_service_graphs_edges{tenant=\"single-tenant\"}"),
            0
        );
    }
}

#[tokio::test]
async fn span_with_the_id_of_another_replaces_it() {
    let harness = graphs(|_| ());
    harness.push_each([("x", span(CLIENT, 1, 9, 1)), ("a", span(CLIENT, 1, 9, 1))]);
    harness.push_each([("b", span(SERVER, 2, 1, 1))]);
    assert_eq!(harness.edges().await, edges(&[("a->b", 1.0)]));
    assert_eq!((harness.waiting(), harness.discarded("replaced")), (0, 1));
}
