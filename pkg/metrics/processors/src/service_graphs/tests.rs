//! Compares the edge store with its specification.

mod specification;

use std::sync::LazyLock;
use std::time::Duration;

use model::LabelSetBuf;
use proptest::prelude::*;
use proptest::sample::{Index, select};
use proptest::test_runner::RngSeed;
use prost::Message as _;
use proto::otlp::collector::ExportTraceServiceRequest;
use proto::otlp::common::{AnyValue, KeyValue, any_value::Value};
use proto::otlp::resource::Resource;
use proto::otlp::trace::{self as encoded, ResourceSpans, ScopeSpans, Status};
use strum::VariantArray as _;
use tenant_config::{
    FilterPolicy, MatchType, PolicyAttribute, PolicyMatch, PolicyValue, Processor, TenantConfig,
};

use self::specification::{Edges, Kind, Parent, QUEUE, Span, Trace};
use super::names::node_names::Naming;
use super::pair::outcome_recorder::MatchEvent;
use super::{EdgeStore, EdgeUpdates, LATE_MS};
use crate::Processors;
use crate::span_ledger::DiscardReason;
use crate::span_reading::ProcessedPush;
use crate::time_slack::TimeSlack;

const START_MS: i64 = 1_700_000_000_000;

/// The most spans of a trace. With a second between requests, all arrive within `wait`.
const MAX_SPANS: usize = 8;

static DEFAULTS: LazyLock<Processors> = LazyLock::new(|| processors(false));
static QUEUE_NODES: LazyLock<Processors> = LazyLock::new(|| processors(true));

/// What happens after a span was added to the next request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Then {
    AddNext,
    Send,
    SendAndRestore,
}

/// The spans of a trace in the order of their arrival.
type Delivery = Vec<(usize, Then)>;

/// An edge store, and the sums of its results.
struct Run {
    processors: &'static Processors,
    store: EdgeStore,
    now_ms: i64,
    edges: Edges,
    /// The spans that were counted or discarded.
    settled: u64,
}

impl Run {
    fn new(processors: &'static Processors) -> Self {
        Self {
            processors,
            store: EdgeStore::default(),
            now_ms: START_MS,
            edges: Edges::new(),
            settled: 0,
        }
    }

    fn graphs(&self) -> &'static super::ServiceGraphs {
        self.processors.service_graphs.as_ref().unwrap()
    }

    fn send(&mut self, resource_spans: Vec<ResourceSpans>) {
        let request = ExportTraceServiceRequest { resource_spans }.encode_to_vec();
        let slack = TimeSlack::around(START_MS as u64 * 1_000_000, Duration::from_secs(60));
        let mut push = ProcessedPush::read(&request, self.processors, slack, None).unwrap();
        let updates = push.match_half_edges(&self.store, self.now_ms).unwrap();
        self.count(&updates);
    }

    fn pass(&mut self, milliseconds: i64) {
        self.now_ms += milliseconds;
        self.count(&self.store.expire(self.graphs().rules(), self.now_ms));
    }

    fn restore(&mut self) {
        let (rules, next) = (self.graphs().rules(), EdgeStore::default());
        let (learned, image) = (self.store.learned(), self.store.image(self.now_ms, 100));
        if !learned.is_empty() {
            next.learn(&learned[..], rules).unwrap();
        }
        if !image.bytes.is_empty() {
            next.add_image(&image.bytes, rules, self.now_ms).unwrap();
        }
        self.store = next;
    }

    fn count(&mut self, results: &EdgeUpdates) {
        let reasons = DiscardReason::VARIANTS.iter();
        self.settled += reasons.map(|it| results.discarded.of(*it)).sum::<u64>();
        for (update, source) in results.updates.iter().zip(&results.labels) {
            let mut labels = LabelSetBuf::new();
            self.graphs().edge_labels(source, &mut labels);
            let labels = labels.finish();
            let is_host =
                labels.get("client") != Some("user") && labels.get("server") != Some("unknown");
            let of = |name| {
                labels
                    .get(name)
                    .filter(|it| !is_host || *it != "virtual_node")
            };
            let edge = ["client", "server", "connection_type"].map(of);
            let edge = edge.map(|it| it.unwrap_or_default().to_owned());
            // NaN, which leaves a metric unchanged, becomes 0.
            let sums = self.edges.entry(edge).or_default();
            sums[0] += update.values[0] as u32;
            sums[1] += update.values[1] as u32;
            self.settled += u64::from(update.spans);
        }
    }
}

fn processors(has_queue_nodes: bool) -> Processors {
    let mut config = TenantConfig {
        processors: [Processor::ServiceGraphs].into(),
        ..TenantConfig::default()
    };
    config
        .processor
        .service_graphs
        .enable_messaging_system_nodes = has_queue_nodes;
    with_filter(config)
}

fn with_filter(mut config: TenantConfig) -> Processors {
    config.processor.service_graphs.filter_policies = vec![FilterPolicy {
        exclude: Some(PolicyMatch {
            match_type: MatchType::Strict,
            attributes: vec![PolicyAttribute {
                key: "span.component".to_owned(),
                value: PolicyValue::Text("proxy".to_owned()),
            }],
        }),
        ..FilterPolicy::default()
    }];
    Processors::new(&config)
}

fn encode(trace: &Trace, at: usize, uses_links: bool) -> ResourceSpans {
    let span = trace.0[at];
    let attribute = |key: &str, value: &str| KeyValue {
        key: key.to_owned(),
        value: Some(AnyValue {
            value: Some(Value::StringValue(value.to_owned())),
        }),
        ..KeyValue::default()
    };
    let queue = Some(attribute("messaging.destination.name", QUEUE));
    let (kind, of_kind) = match span.kind {
        Kind::Internal => (1, None),
        Kind::Server => (2, None),
        Kind::Client => (3, None),
        Kind::Query => (3, Some(attribute("db.system.name", "postgresql"))),
        Kind::Producer => (4, queue),
        Kind::Consumer => (5, queue),
    };
    let status = if span.is_failed { "503" } else { "200" };
    let status = (span.has_status).then(|| attribute("http.response.status_code", status));
    let host = span.host.map(|host| attribute("server.address", host));
    let proxy = span.is_filtered.then(|| attribute("component", "proxy"));
    let id = |at: usize| vec![at as u8 + 1; 8];
    let mut encoded = encoded::Span {
        trace_id: vec![1; 16],
        span_id: id(at),
        parent_span_id: match span.parent {
            Parent::None => Vec::new(),
            Parent::Missing => id(MAX_SPANS),
            Parent::At(parent) => id(parent),
        },
        kind,
        attributes: [of_kind, status, host, proxy]
            .into_iter()
            .flatten()
            .collect(),
        start_time_unix_nano: (START_MS as u64 - 50) * 1_000_000,
        end_time_unix_nano: START_MS as u64 * 1_000_000,
        status: span.is_failed.then(|| Status {
            code: 2,
            ..Status::default()
        }),
        ..encoded::Span::default()
    };
    // A link to the producer must give the same edges as a parent.
    let is_leaf = trace.spans().all(|(it, _)| trace.parent(it) != Some(at));
    let has_producer = (trace.parent(at)).is_some_and(|it| trace.0[it].kind == Kind::Producer);
    if uses_links && span.kind == Kind::Consumer && has_producer && is_leaf {
        encoded.links.push(encoded::span::Link {
            trace_id: encoded.trace_id.clone(),
            span_id: std::mem::take(&mut encoded.parent_span_id),
            ..Default::default()
        });
    }
    ResourceSpans {
        resource: Some(Resource {
            attributes: vec![attribute("service.name", span.service)],
            ..Resource::default()
        }),
        scope_spans: vec![ScopeSpans {
            spans: vec![encoded],
            ..ScopeSpans::default()
        }],
        ..ResourceSpans::default()
    }
}

/// Returns whether the edges of a trace can depend on its split into requests. The manual names these exceptions:
/// docs/reference/service-graphs.md#order-of-arrival.
fn needs_one_request(trace: &Trace) -> bool {
    trace.spans().any(|(at, span)| {
        let outer = trace.outer_spans(at);
        let has_gap = outer
            .first()
            .is_some_and(|it| trace.parent(at) != Some(*it));
        let stands_for_query = |(distance, it): (usize, &usize)| {
            let orm = trace.0[*it];
            [orm.kind, span.kind] == [Kind::Query; 2]
                && (distance > 0
                    || orm.is_failed
                    || span.is_filtered
                    || orm.target() != span.target())
        };
        // A span that has counted, or has given way to a nested one, can expire before a later span finds it through
        // internal spans.
        let has_counted = |caller: usize| {
            let mut others = (0..trace.0.len()).filter(|it| *it != at);
            let is_nested = |it| {
                trace.outer_spans(it).contains(&caller) || trace.outer_spans(caller).contains(&it)
            };
            trace.0[caller].kind == Kind::Query
                || others.any(|it| trace.caller(it) == Some(caller) || is_nested(it))
        };
        let indirect = trace.caller(at).filter(|it| trace.parent(at) != Some(*it));
        has_gap
            || indirect.is_some_and(has_counted)
            || outer.iter().enumerate().any(stands_for_query)
    })
}

/// Returns whether one call has consumers and other spans of a service. The first one gives the connection type.
fn has_mixed_call(trace: &Trace) -> bool {
    let calls = trace.spans().filter_map(|(at, span)| {
        let caller = trace.caller(at)?;
        let is_once =
            trace.0[caller].calls() || matches!(span.kind, Kind::Producer | Kind::Consumer);
        is_once.then(|| ((caller, span.service), trace.connection(caller, at)))
    });
    let calls: Vec<_> = calls.collect();
    (calls.iter()).any(|a| calls.iter().any(|b| a.0 == b.0 && a.1 != b.1))
}

/// Returns any tree of spans, whether or not a library would write it.
fn traces() -> impl Strategy<Value = Trace> {
    use Kind::{Client, Consumer, Internal, Producer, Query, Server};
    let kinds = vec![
        Client, Client, Client, Server, Server, Query, Query, Producer, Consumer, Consumer,
        Internal,
    ];
    let service = prop::option::weighted(0.4, select(vec!["a", "b", "c"]));
    let host = prop::option::of(select(vec!["b", "b", "c"]));
    let parent = (0..12_u8, any::<Index>());
    let span = (select(kinds), service, parent, host, any::<[bool; 2]>());
    prop::collection::vec(span, 1..=MAX_SPANS).prop_map(|choices| {
        let mut trace = Trace(Vec::new());
        for (at, (kind, service, parent, host, flags)) in choices.into_iter().enumerate() {
            let parent = match parent {
                (11, _) => Parent::Missing,
                _ if at == 0 => Parent::None,
                (_, index) => Parent::At(index.index(at)),
            };
            let inherited = match parent {
                Parent::At(parent) => trace.0[parent].service,
                Parent::None | Parent::Missing => "a",
            };
            trace.0.push(Span {
                service: service.unwrap_or(inherited),
                kind,
                parent,
                host: host.filter(|_| matches!(kind, Client | Query)),
                is_failed: flags[0],
                has_status: flags[1] && matches!(kind, Client | Server),
                is_filtered: false,
            });
        }
        // Otherwise the store would learn that a host leads to a service with another name.
        for (at, span) in trace.clone().spans() {
            if let Some(caller) = trace.caller(at).map(|it| &mut trace.0[it])
                && caller.kind == Client
            {
                caller.host = caller.host.filter(|host| *host == span.service);
            }
        }
        trace
    })
}

fn deliveries() -> impl Strategy<Value = Delivery> {
    let order = Just(Vec::from_iter(0..MAX_SPANS)).prop_shuffle();
    let then = select(vec![Then::Send, Then::AddNext, Then::SendAndRestore]);
    let steps = (order, prop::collection::vec(then, MAX_SPANS));
    steps.prop_map(|(order, then)| order.into_iter().zip(then).collect())
}

/// Sends a trace, and lets it expire. Returns its edges, and checks what holds with all settings.
fn deliver(
    processors: &'static Processors,
    trace: &Trace,
    delivery: Delivery,
    uses_links: bool,
    restored_second: usize,
) -> Edges {
    let (mut run, mut request) = (Run::new(processors), Vec::new());
    let may_split = !needs_one_request(trace);
    for (at, then) in delivery.into_iter().filter(|(at, _)| *at < trace.0.len()) {
        request.push(encode(trace, at, uses_links));
        if may_split && then != Then::AddNext {
            run.send(std::mem::take(&mut request));
            run.now_ms += 1_000;
        }
        if then == Then::SendAndRestore {
            run.restore();
        }
    }
    run.send(request);
    // No span expires in the first ten seconds, and all do in the next ones.
    run.now_ms = START_MS + 9_000;
    for second in 0..=MAX_SPANS {
        run.pass(1_000);
        if second == restored_second {
            run.restore();
        }
    }
    let (after_wait, waiting) = (run.edges.clone(), run.store.waiting_spans());
    run.pass(LATE_MS);
    // Only a server span whose parent is missing may wait longer.
    let is_orphan = |span: &Span| span.kind == Kind::Server && span.parent == Parent::Missing;
    if !trace.0.iter().any(is_orphan) {
        assert_eq!((&after_wait, waiting), (&run.edges, 0));
    }
    let left = (run.store.items(), run.store.waiting_spans());
    assert_eq!((run.settled, left), (trace.0.len() as u64, (0, 0)));
    for (edge, [calls, failures]) in &run.edges {
        assert!(failures <= calls, "{edge:?}: {failures} of {calls}");
    }
    run.edges
}

proptest! {
    // `PROPTEST_CASES` sets another number of traces.
    #![proptest_config(ProptestConfig {
        cases: std::env::var("PROPTEST_CASES").map_or(2_000, |it| it.parse().unwrap()),
        rng_seed: RngSeed::Fixed(1),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn forall_traces_orders_splits_and_restores_the_store_has_the_specified_edges(
        trace in traces(),
        delivery in deliveries(),
        uses_links: bool,
        restored_second in 0..2 * MAX_SPANS,
    ) {
        let edges = deliver(&DEFAULTS, &trace, delivery, uses_links, restored_second);
        if !has_mixed_call(&trace) {
            prop_assert_eq!(edges, trace.edges());
        }
    }

    #[test]
    fn forall_traces_and_filters_the_store_has_the_specified_edges_and_no_new_ones(
        whole in traces(),
        excluded in prop::collection::vec(prop::bool::weighted(0.3), MAX_SPANS),
        delivery in deliveries(),
        uses_links: bool,
        restored_second in 0..2 * MAX_SPANS,
    ) {
        let spans = whole.0.iter().zip(excluded);
        let trace = Trace(spans.map(|(span, is_filtered)| Span { is_filtered, ..*span }).collect());
        let of = |processors, trace| {
            deliver(processors, trace, delivery.clone(), uses_links, restored_second)
        };
        let (edges, with_queues) = (of(&DEFAULTS, &trace), of(&QUEUE_NODES, &trace));
        if !has_mixed_call(&trace) {
            prop_assert_eq!(&edges, &trace.edges());
            for (filtered, all) in [(edges, whole.edges()), (with_queues, of(&QUEUE_NODES, &whole))] {
                for (edge, [calls, failures]) in filtered {
                    let most = all.get(&edge).copied().unwrap_or_default();
                    prop_assert!(calls <= most[0] && failures <= most[1], "{edge:?} {all:?}");
                }
            }
        }
    }

    #[test]
    fn forall_traces_the_edges_with_queue_nodes_do_not_depend_on_the_delivery(
        trace in traces(),
        delivery in deliveries(),
        uses_links: bool,
        restored_second in 0..2 * MAX_SPANS,
    ) {
        let edges = deliver(&QUEUE_NODES, &trace, delivery, uses_links, restored_second);
        if !has_mixed_call(&trace) {
            let at_once = (0..MAX_SPANS).map(|at| (at, Then::AddNext)).collect();
            prop_assert_eq!(edges, deliver(&QUEUE_NODES, &trace, at_once, uses_links, usize::MAX));
        }
    }
}

#[test]
fn recorded_edges_have_the_names_of_their_series() {
    let mut config = TenantConfig {
        processors: [Processor::ServiceGraphs].into(),
        ..TenantConfig::default()
    };
    config.processor.service_graphs.max_queues_and_databases = 1;
    let mut run = Run::new(Box::leak(Box::new(Processors::new(&config))));
    run.store.record();
    let trace = Trace(Vec::from(["b", "c"].map(|host| Span {
        service: "a",
        kind: Kind::Query,
        parent: Parent::None,
        host: Some(host),
        is_failed: false,
        has_status: false,
        is_filtered: false,
    })));
    run.send(vec![encode(&trace, 0, false), encode(&trace, 1, false)]);
    let namings = run
        .store
        .record()
        .take()
        .into_iter()
        .map(|event| match event {
            MatchEvent::Edge { labels, .. } => labels.naming,
            other => panic!("{other:?}"),
        });
    assert_eq!(namings.collect::<Vec<_>>(), [Naming::Own, Naming::Server]);
}

fn plain_span(service: &'static str, kind: Kind, parent: Parent, is_filtered: bool) -> Span {
    Span {
        service,
        kind,
        parent,
        host: None,
        is_failed: false,
        has_status: false,
        is_filtered,
    }
}

#[test]
fn call_through_excluded_proxies_makes_no_edge() {
    let trace = Trace(vec![
        plain_span("cart", Kind::Client, Parent::None, false),
        plain_span("cart.shop", Kind::Client, Parent::At(0), true),
        plain_span("stock.shop", Kind::Server, Parent::At(1), true),
        plain_span("stock", Kind::Server, Parent::At(2), false),
    ]);
    let delivery = (0..MAX_SPANS).rev().map(|at| (at, Then::Send)).collect();
    assert_eq!(
        deliver(&DEFAULTS, &trace, delivery, false, usize::MAX),
        Edges::new()
    );
}

#[test]
fn message_stays_on_its_edge_if_its_first_span_is_excluded() {
    let trace = |is_filtered| {
        let mut spans = vec![plain_span("a", Kind::Producer, Parent::None, false)];
        for service in ["b", "c"] {
            spans.push(plain_span(
                service,
                Kind::Consumer,
                Parent::At(0),
                is_filtered,
            ));
            spans.push(plain_span(service, Kind::Internal, Parent::At(0), false));
        }
        Trace(spans)
    };
    for processors in [&DEFAULTS, &QUEUE_NODES] {
        let [filtered, all] = [true, false].map(|is_filtered| {
            let delivery = (0..MAX_SPANS)
                .map(|at| (at, Then::SendAndRestore))
                .collect();
            deliver(processors, &trace(is_filtered), delivery, false, usize::MAX)
        });
        assert_eq!(filtered, all);
    }
}

#[test]
fn excluded_call_takes_no_external_node_and_hides_its_late_server() {
    let mut config = TenantConfig {
        processors: [Processor::ServiceGraphs].into(),
        ..TenantConfig::default()
    };
    config.processor.service_graphs.max_external_nodes = 1;
    let mut run = Run::new(Box::leak(Box::new(with_filter(config))));
    let call = |host, is_filtered| Span {
        host: Some(host),
        ..plain_span("a", Kind::Client, Parent::None, is_filtered)
    };
    let server = plain_span("b", Kind::Server, Parent::At(0), false);
    let trace = Trace(vec![call("b", true), server, call("c", false)]);
    for (at, _) in trace.spans() {
        run.send(vec![encode(&trace, at, false)]);
        run.pass(20_000);
    }
    run.pass(LATE_MS);
    assert_eq!((run.edges, run.settled), (trace.edges(), 3));
}

/// Random traces seldom have these shapes. Their spans are listed in the order of arrival, with their parents' places.
#[test]
fn spans_that_expire_at_different_times_have_the_specified_edges() {
    use Kind::{Client, Consumer, Internal, Server};
    let cases: [(&str, &[_]); 3] = [
        (
            "a span between two others expires first",
            &[
                ("a", Client, None, None),
                ("a", Client, Some(0), None),
                ("b", Client, Some(0), None),
                ("a", Client, Some(1), Some("b")),
            ],
        ),
        (
            "the span above the caller expires first",
            &[
                ("a", Consumer, None, None),
                ("a", Internal, Some(0), None),
                ("b", Consumer, Some(1), None),
            ],
        ),
        (
            "the record of a call expires before its caller",
            &[
                ("a", Consumer, Some(2), None),
                ("b", Server, Some(2), None),
                ("a", Client, None, None),
                ("b", Client, Some(2), None),
            ],
        ),
    ];
    for (what, spans) in cases {
        let spans = spans.iter().map(|&(service, kind, parent, host)| Span {
            service,
            kind,
            parent: parent.map_or(Parent::None, Parent::At),
            host,
            is_failed: false,
            has_status: false,
            is_filtered: false,
        });
        let trace = Trace(spans.collect());
        let delivery = (0..MAX_SPANS).map(|at| (at, Then::Send)).collect();
        assert_eq!(
            deliver(&DEFAULTS, &trace, delivery, false, usize::MAX),
            trace.edges(),
            "{what}"
        );
    }
}
