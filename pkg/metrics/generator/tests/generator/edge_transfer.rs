//! Edge transfer: waiting spans move to another generator when the ring changes.

use std::collections::BTreeMap;

use model::{Clock, Push, TenantId};
use overrides::{Processor, Processors, TenantConfig};
use prost::Message;
use proto::otlp::trace::Span;
use spanmill_generator::{EdgeTransfer, ImportEdgesError};
use tempfile::TempDir;

use crate::harness::{Harness, MILLISECOND, NOW, SECOND, attributes, request};
use crate::restarts::service_graphs::{CALLS_BETWEEN, graphs};

const SERVER: i32 = 2;
const CLIENT: i32 = 3;

/// Two generators of one cluster.
struct Two {
    source: Harness,
    target: Harness,
    clock: Clock,
}

impl Two {
    fn start(config: &TenantConfig) -> Self {
        let clock = Clock::manual(NOW);
        let start = || Harness::start(config.clone(), true, None, clock.clone());
        Self {
            source: start(),
            target: start(),
            clock: clock.clone(),
        }
    }

    /// Moves all waiting spans from the source to the target, and returns their number.
    fn move_all(&self) -> u64 {
        let taken = self.source.take(|_| Some(7));
        for part in &taken {
            assert_eq!(part.owner, 7);
            assert_eq!(self.target.accept(part), part.spans);
        }
        taken.iter().map(|part| part.spans).sum()
    }

    /// Returns the series of both generators, added up.
    async fn graph(&self) -> BTreeMap<String, f64> {
        let mut sums = BTreeMap::new();
        for (series, value) in self.source.graph().await {
            *sums.entry(series).or_default() += value;
        }
        for (series, value) in self.target.graph().await {
            *sums.entry(series).or_default() += value;
        }
        sums
    }

    fn balance(&self) -> bool {
        self.source.balances() && self.target.balances()
    }
}

impl Harness {
    fn take(&self, owner_of: impl Fn(&[u8; 16]) -> Option<u16>) -> Vec<EdgeTransfer> {
        let taken = self.generator.export_edges(&TenantId::single(), owner_of);
        taken.unwrap()
    }

    fn accept(&self, part: &EdgeTransfer) -> u64 {
        let accepted = self
            .generator
            .import_edges(&TenantId::single(), &part.half_edges);
        accepted.unwrap()
    }

    fn push_span(&self, service: &str, span: Span) {
        let pushed = self.push(Push {
            tenant: TenantId::single(),
            request: request(&[("service.name", service)], vec![span])
                .encode_to_vec()
                .into(),
            skip_metrics: false,
        });
        pushed.unwrap();
    }

    fn graph_metric(&self, name: &str) -> u64 {
        let series = format!("processor_service_graphs_{name}{{tenant=\"single-tenant\"}}");
        self.own()[&series]
    }

    fn graph_discards(&self, reason: &str) -> u64 {
        let series = format!(
            "spans_discarded_total{{tenant=\"single-tenant\",processor=\"service-graphs\",reason=\"{reason}\"}}"
        );
        self.own()[&series]
    }

    fn counted(&self) -> u64 {
        let counted = "spans_counted_total{tenant=\"single-tenant\",processor=\"service-graphs\"}";
        self.own()[counted]
    }
}

/// Returns a span of a trace. A client span has the id 1, and a server span is its child.
fn span(trace: u8, kind: i32, ratio: &str) -> Span {
    let (span_id, parent) = if kind == CLIENT { (1, 9) } else { (2, 1) };
    Span {
        trace_id: vec![trace; 16],
        span_id: vec![span_id; 8],
        parent_span_id: vec![parent; 8],
        kind,
        start_time_unix_nano: NOW - 100 * MILLISECOND,
        end_time_unix_nano: NOW,
        attributes: attributes(&[("ratio", ratio)]),
        ..Span::default()
    }
}

fn only_graphs() -> TenantConfig {
    let mut config = TenantConfig {
        processors: Processors::from_iter([Processor::ServiceGraphs]),
        ..TenantConfig::tempo()
    };
    config.processor.service_graphs.span_multiplier_key = "ratio".to_owned();
    config
}

const TOTAL: &str = "traces_service_graph_request_total{client=\"a\",server=\"b\"}";

#[tokio::test]
async fn spans_in_different_generators_pair_after_a_transfer() {
    for (at_source, at_target) in [(CLIENT, SERVER), (SERVER, CLIENT)] {
        let two = Two::start(&only_graphs());
        let service = |kind| if kind == CLIENT { "a" } else { "b" };
        two.source
            .push_span(service(at_source), span(1, at_source, "1"));
        two.target
            .push_span(service(at_target), span(1, at_target, "1"));
        assert_eq!(two.move_all(), 1);
        assert_eq!(two.graph().await[TOTAL], 1.0);
        assert_eq!(two.source.graph().await, []);
        assert_eq!(two.source.graph_discards("handed_over"), 1);
        assert_eq!(two.source.graph_metric("waiting_spans"), 0);
        assert_eq!(two.target.graph_metric("spans_taken_over_total"), 1);
        assert_eq!(two.target.graph_metric("waiting_spans"), 0);
        assert_eq!((two.source.counted(), two.target.counted()), (0, 2));
        assert!(two.balance());

        two.clock.set(NOW + 60 * SECOND);
        assert_eq!(two.graph().await[TOTAL], 1.0);
        assert!(two.balance());
    }
}

/// Whichever spans are waiting when they are moved, the series of both generators together are the
/// same as those of one generator that receives all spans.
#[tokio::test]
async fn edges_are_the_same_whenever_waiting_spans_are_transferred() {
    let steady = Harness::with(graphs(), true);
    CALLS_BETWEEN
        .iter()
        .for_each(|call| steady.push_call(*call));
    let want: BTreeMap<_, _> = steady.graph().await.into_iter().collect();
    assert!(want.len() > 20, "{want:?}");
    for cut in 1..CALLS_BETWEEN.len() {
        let two = Two::start(&graphs());
        let (before, after) = CALLS_BETWEEN.split_at(cut);
        before.iter().for_each(|call| two.source.push_call(*call));
        two.move_all();
        assert_eq!(two.source.graph_metric("edges"), 0, "{cut}");
        after.iter().for_each(|call| two.target.push_call(*call));
        assert_eq!(two.graph().await, want, "{cut}");
        assert!(two.balance(), "{cut}");

        // Spans that reached the target first are found by those that are moved later.
        let two = Two::start(&graphs());
        before.iter().for_each(|call| two.source.push_call(*call));
        after.iter().for_each(|call| two.target.push_call(*call));
        two.move_all();
        assert_eq!(two.graph().await, want, "late, {cut}");
        assert!(two.balance(), "late, {cut}");
    }
}

#[tokio::test]
async fn transferred_span_waits_for_the_rest_of_its_time() {
    let two = Two::start(&only_graphs());
    two.source.push_span("b", span(1, SERVER, "1"));
    two.clock.set(NOW + 6 * SECOND);
    two.move_all();
    two.clock.set(NOW + 9 * SECOND);
    two.target.scrape().await;
    assert_eq!(two.target.graph_metric("waiting_spans"), 1);
    two.clock.set(NOW + 11 * SECOND);
    two.target.scrape().await;
    assert_eq!(two.target.graph_metric("waiting_spans"), 0);
    assert_eq!(two.target.graph_discards("unpaired"), 1);
    assert!(two.balance());
}

/// An edge has the weight of the span that arrived last, at whichever generator.
#[tokio::test]
async fn order_of_arrival_is_kept_in_a_transfer() {
    let two = Two::start(&only_graphs());
    two.source.push_span("a", span(1, CLIENT, "0.5"));
    two.clock.set(NOW + SECOND);
    two.target.push_span("b", span(1, SERVER, "0.25"));
    two.clock.set(NOW + 2 * SECOND);
    two.move_all();
    assert_eq!(two.graph().await[TOTAL], 4.0);
    assert!(two.balance());
}

#[test]
fn each_owner_gets_its_traces_and_the_others_stay() {
    let two = Two::start(&only_graphs());
    for trace in 1..=6 {
        two.source.push_span("a", span(trace, CLIENT, "1"));
    }
    let taken = two.source.take(|trace_id| match trace_id[0] {
        1 | 4 => Some(8),
        2 => Some(3),
        _ => None,
    });
    let parts: Vec<_> = taken.iter().map(|part| (part.owner, part.spans)).collect();
    assert_eq!(parts, [(3, 1), (8, 2)]);
    assert_eq!(two.source.graph_metric("waiting_spans"), 3);
    two.target.accept(&taken[1]);
    two.target.push_span("b", span(4, SERVER, "1"));
    two.target.push_span("b", span(2, SERVER, "1"));
    assert_eq!(two.target.counted(), 2);
    assert_eq!(two.target.graph_metric("waiting_spans"), 2);
    assert!(two.balance());
}

#[test]
fn many_waiting_spans_are_transferred_in_parts() {
    let two = Two::start(&only_graphs());
    let spans = (0..5_000_u32).map(|number| {
        let mut span = span(1, CLIENT, "1");
        span.trace_id[..4].copy_from_slice(&number.to_be_bytes());
        span
    });
    let pushed = two.source.push(Push {
        tenant: TenantId::single(),
        request: request(&[("service.name", "a")], spans.collect())
            .encode_to_vec()
            .into(),
        skip_metrics: false,
    });
    pushed.unwrap();
    let taken = two.source.take(|_| Some(1));
    let spans: Vec<u64> = taken.iter().map(|part| part.spans).collect();
    assert_eq!(spans, [4_096, 904]);
    assert!(
        taken[0].half_edges.len() < 1 << 20,
        "{}",
        taken[0].half_edges.len()
    );
    for part in &taken {
        two.target.accept(part);
    }
    assert_eq!(two.target.graph_metric("waiting_spans"), 5_000);
    assert!(two.balance());
}

#[test]
fn same_waiting_spans_are_imported_once() {
    let two = Two::start(&only_graphs());
    two.source.push_span("a", span(1, CLIENT, "1"));
    let taken = two.source.take(|_| Some(1));
    two.target.push_span("b", span(1, SERVER, "1"));
    for _ in 0..2 {
        assert_eq!(two.target.accept(&taken[0]), 1);
        assert_eq!(two.target.counted(), 2);
        assert_eq!(two.target.graph_metric("edges"), 0);
        assert!(two.balance());
    }
}

#[test]
fn damaged_waiting_spans_change_nothing() {
    let two = Two::start(&only_graphs());
    two.target.push_span("b", span(1, SERVER, "1"));
    two.source.push_span("a", span(1, CLIENT, "1"));
    let taken = two.source.take(|_| Some(1));
    let half_edges = &taken[0].half_edges;
    for end in 0..half_edges.len() {
        let accepted = two
            .target
            .generator
            .import_edges(&TenantId::single(), &half_edges[..end]);
        let error = accepted.unwrap_err();
        assert!(
            matches!(error, ImportEdgesError::Unreadable { .. }),
            "{end}: {error}"
        );
    }
    assert_eq!(two.target.graph_metric("waiting_spans"), 1);
    assert_eq!(two.target.graph_metric("spans_taken_over_total"), 0);
    two.target.accept(&taken[0]);
    assert_eq!(two.target.counted(), 2);
    assert!(two.balance());
}

#[test]
fn waiting_spans_are_rejected_without_service_graphs() {
    let two = Two::start(&only_graphs());
    two.source.push_span("a", span(1, CLIENT, "1"));
    let taken = two.source.take(|_| Some(1));
    let without = Harness::new(TenantConfig::default());
    let error = without
        .generator
        .import_edges(&TenantId::single(), &taken[0].half_edges)
        .unwrap_err();
    assert_eq!(
        error.to_string(),
        "the processor for these spans is off for the tenant"
    );
}

#[test]
fn stopped_generator_exports_and_reclaims_spans_but_imports_none() {
    let two = Two::start(&only_graphs());
    two.source.push_span("a", span(1, CLIENT, "1"));
    two.target.generator.stop();
    two.source.generator.stop();
    let tenant = TenantId::single();
    let taken = two.source.take(|_| Some(1));
    let error = two
        .target
        .generator
        .import_edges(&tenant, &taken[0].half_edges)
        .unwrap_err();
    assert_eq!(
        error.to_string(),
        "cannot import spans that wait for their counterpart now: the generator is stopping"
    );
    let back = two.source.generator.reclaim_edges(&tenant, &taken[0]);
    assert_eq!(back.unwrap(), 1);
    assert_eq!(two.source.graph_metric("waiting_spans"), 1);
    assert!(two.source.balances());
}

/// If a transfer fails, the spans are saved for the next start like others.
#[tokio::test]
async fn reclaimed_spans_are_saved() {
    let directory = TempDir::new().unwrap();
    let clock = Clock::manual(NOW);
    let start = || {
        let state = Some(directory.path().join("state"));
        let mut config = graphs();
        config.processor.service_graphs.filter_policies.clear();
        let harness = Harness::start(config, true, state, clock.clone());
        harness.generator.restore().remove();
        harness
    };
    let first = start();
    first.push_span("a", span(1, CLIENT, "1"));
    first.generator.stop();
    let taken = first.take(|_| Some(1));
    let tenant = TenantId::single();
    first.generator.reclaim_edges(&tenant, &taken[0]).unwrap();
    first.generator.save();
    let second = start();
    second.push_span("b", span(1, SERVER, "1"));
    let graph: BTreeMap<_, _> = second.graph().await.into_iter().collect();
    assert_eq!(graph[TOTAL], 1.0);
    assert!(second.balances());
}

/// A planned stop saves waiting spans in the same format.
#[tokio::test]
async fn waiting_spans_have_the_format_of_their_version() {
    let format = fixtures::Format::new(env!("CARGO_MANIFEST_DIR"), "edges");
    let source = Harness::start(only_graphs(), true, None, Clock::manual(NOW));
    source.push_span("web", span(1, CLIENT, "1"));
    // Spans that arrive at the same time are in no particular order.
    source.clock.set(NOW + SECOND);
    source.push_span("shop", span(2, SERVER, "0.5"));
    let [part] = source.take(|_| Some(7)).try_into().unwrap();
    let version: [u8; 4] = part.half_edges[8..12].try_into().unwrap();
    let version = u32::from_le_bytes(version);
    format.check(version.into(), &part.half_edges).unwrap();
    for (version, kept) in format.kept().unwrap() {
        let target = Harness::start(only_graphs(), true, None, source.clock.clone());
        let accept = |halves: &[u8]| target.generator.import_edges(&TenantId::single(), halves);
        assert_eq!(accept(&kept[..]).unwrap(), 2, "{version}");
        target.push_span("shop", span(1, SERVER, "1"));
        target.push_span("web", span(2, CLIENT, "1"));
        let counted: f64 = target.graph().await.iter().map(|(_, value)| value).sum();
        assert!(counted > 0.0, "{version}");
        assert_eq!(target.counted(), 4, "{version}");
        let mut later = kept.clone();
        later[8] += 1;
        let rejected = accept(&later[..]).unwrap_err();
        let rejected = telemetry::error_chain(&rejected).to_string();
        let want = format!("format version {} is not supported", version + 1);
        assert!(rejected.ends_with(&want), "{rejected}");
    }
}

/// The format that nodes of the previous and the next version read.
#[test]
fn batches_and_their_responses_have_the_format_of_their_version() {
    let pushes = proto::cluster::Pushes {
        lengths: vec![3, 0, 300],
        messages: [b"abc" as &[u8], &[7; 300]].concat().into(),
    };
    let format = fixtures::Format::new(env!("CARGO_MANIFEST_DIR"), "pushes");
    format.check(1, &pushes.encode_to_vec()).unwrap();
    for (version, kept) in format.kept().unwrap() {
        let read = proto::cluster::Pushes::decode(&kept[..]);
        assert_eq!(read, Ok(pushes.clone()), "{version}");
    }
    let taken = proto::cluster::PushAnswer {
        outcome: Some(proto::cluster::PushOutcome {
            spans: 300,
            rejected_spans: 2,
            message: "why".to_owned(),
        }),
        ..Default::default()
    };
    let rejected = proto::cluster::PushAnswer {
        code: 14,
        message: "the generator is leaving".to_owned(),
        not_applied: "leaving".to_owned(),
        outcome: None,
    };
    let answers = proto::cluster::PushAnswers {
        answers: vec![taken, rejected],
    };
    let format = fixtures::Format::new(env!("CARGO_MANIFEST_DIR"), "push-answers");
    format.check(1, &answers.encode_to_vec()).unwrap();
    for (version, kept) in format.kept().unwrap() {
        let read = proto::cluster::PushAnswers::decode(&kept[..]);
        assert_eq!(read, Ok(answers.clone()), "{version}");
    }
}

/// The message that a generator of the previous or the next version reads.
#[test]
fn edges_of_several_tenants_have_the_format_of_their_version() {
    let of_tenant = |tenant: &str, halves: &[u8]| proto::cluster::EdgesOfTenant {
        tenant: tenant.to_owned(),
        halves: halves.to_vec(),
    };
    let edges = proto::cluster::Edges {
        tenants: vec![of_tenant("acme", &[7; 300]), of_tenant("shop", b"half")],
    };
    let format = fixtures::Format::new(env!("CARGO_MANIFEST_DIR"), "edges-of-tenants");
    format.check(1, &edges.encode_to_vec()).unwrap();
    for (version, kept) in format.kept().unwrap() {
        let read = proto::cluster::Edges::decode(&kept[..]);
        assert_eq!(read, Ok(edges.clone()), "{version}");
    }
}

/// The response that a distributor of the previous or the next version reads.
#[test]
fn response_to_a_push_has_the_format_of_its_version() {
    let format = fixtures::Format::new(env!("CARGO_MANIFEST_DIR"), "push-outcome");
    let outcome = proto::cluster::PushOutcome {
        spans: 300,
        rejected_spans: 2,
        message: "why".to_owned(),
    };
    format.check(1, &outcome.encode_to_vec()).unwrap();
    for (version, mut kept) in format.kept().unwrap() {
        // A field of a later version, with the number 15 and an integer value.
        kept.extend([15 << 3, 1]);
        let read = proto::cluster::PushOutcome::decode(&kept[..]);
        assert_eq!(read, Ok(outcome.clone()), "{version}");
    }
}
