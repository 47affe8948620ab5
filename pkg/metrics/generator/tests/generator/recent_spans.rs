//! The local-blocks processor: which spans are stored, and how they are accounted for.

use model::{Push, TenantId};
use overrides::{Processor, Processors, TenantConfig};
use prost::Message as _;
use proto::otlp::trace::Span;
use span_store::decode::SpanDecoder;
use traceql::Projection;
use traceql::columns::SpanColumns;

use crate::harness::{Harness, NOW, SECOND, request};

fn with(processors: &[Processor], change: impl FnOnce(&mut TenantConfig)) -> Harness {
    let mut config = TenantConfig {
        processors: Processors::from_iter(processors.iter().copied()),
        ..TenantConfig::default()
    };
    change(&mut config);
    Harness::new(config)
}

fn acme() -> TenantId {
    TenantId::parse("acme").unwrap()
}

fn span(id: u8, kind: i32, ended_seconds_ago: u64) -> Span {
    let end = NOW - ended_seconds_ago * SECOND;
    Span {
        trace_id: vec![7; 16],
        span_id: vec![id; 8],
        parent_span_id: vec![9; 8],
        name: "pay".to_owned(),
        kind,
        start_time_unix_nano: end - SECOND,
        end_time_unix_nano: end,
        ..Span::default()
    }
}

fn push(spans: Vec<Span>, skip_metrics: bool) -> Push {
    Push {
        tenant: acme(),
        request: request(&[("service.name", "shop")], spans)
            .encode_to_vec()
            .into(),
        skip_metrics,
    }
}

impl Harness {
    /// Returns a tenant's spans as a query reads them from the log.
    fn stored(&self) -> SpanColumns {
        let mut decoder = SpanDecoder::new(&Projection {
            has_span_ids: true,
            ..Projection::default()
        });
        let store = self.generator.span_store().unwrap();
        for segment in store.tenant(&acme()).unwrap().snapshot().segments {
            for chunk in segment.chunks() {
                for record in segment.read(&chunk).unwrap() {
                    decoder.add(&record);
                }
            }
        }
        decoder.finish().unwrap()
    }

    /// Returns the ledger of the processor: received, stored, and discarded for two reasons.
    fn span_ledger(&self, reasons: [&str; 2]) -> [u64; 4] {
        let own = self.own();
        let of = "{tenant=\"acme\",processor=\"local-blocks\"";
        let [first, second] =
            reasons.map(|reason| own[&format!("spans_discarded_total{of},reason=\"{reason}\"}}")]);
        [
            own["spans_received_total{tenant=\"acme\"}"],
            own[&format!("spans_counted_total{of}}}")],
            first,
            second,
        ]
    }
}

#[test]
fn late_spans_are_stored_although_metrics_do_not_count_them() {
    let harness = with(&[Processor::SpanMetrics, Processor::LocalBlocks], |_| {});
    let mut broken = span(4, 2, 0);
    broken.trace_id = vec![7; 17];
    let spans = vec![span(1, 2, 0), span(2, 2, 601), span(3, 2, 3_601), broken];
    let outcome = harness.push(push(spans, false)).unwrap();
    assert_eq!(outcome.rejected_spans, 3);
    assert_eq!(
        harness.stored().span_ids,
        [1, 2].map(|id| u64::from_be_bytes([id; 8]))
    );
    let reasons = ["outside_retention", "invalid_id"];
    assert_eq!(harness.span_ledger(reasons), [4, 2, 1, 1]);
}

#[test]
fn spans_are_stored_once_even_if_the_client_wants_no_metrics() {
    let harness = with(&[Processor::LocalBlocks], |_| {});
    for _ in 0..2 {
        let outcome = harness.push(push(vec![span(1, 2, 600)], true)).unwrap();
        assert_eq!(outcome.rejected_spans, 0);
    }
    assert_eq!(harness.stored().len(), 1);
    let reasons = ["duplicate", "outside_retention"];
    assert_eq!(harness.span_ledger(reasons), [2, 1, 1, 0]);
}

#[test]
fn filter_keeps_server_spans_only_if_it_is_set() {
    for (is_on, stored) in [(false, 2), (true, 1)] {
        let harness = with(&[Processor::LocalBlocks], |config| {
            config.processor.local_blocks.filter_server_spans = is_on;
        });
        let spans = vec![span(1, 2, 0), span(2, 3, 0)];
        harness.push(push(spans, false)).unwrap();
        assert_eq!(harness.stored().len(), stored);
        let reasons = ["no_server_span", "not_written"];
        assert_eq!(
            harness.span_ledger(reasons),
            [2, stored as u64, 2 - stored as u64, 0]
        );
    }
}

#[test]
fn deleted_tenant_has_no_spans() {
    let harness = with(&[Processor::LocalBlocks], |_| {});
    harness.push(push(vec![span(1, 2, 0)], false)).unwrap();
    let deletion = harness.generator.begin_deletion(&acme()).unwrap();
    deletion.remove_spans().unwrap();
    let store = harness.generator.span_store().unwrap();
    assert!(store.tenant(&acme()).is_none());
}

#[test]
fn tenant_without_the_processor_has_neither_files_nor_metrics_of_it() {
    let harness = with(&[Processor::SpanMetrics], |_| {});
    harness.push(push(vec![span(1, 2, 0)], false)).unwrap();
    assert!(harness.generator.span_store().is_none());
    let own = harness.own();
    assert!(own.keys().all(|series| !series.contains("local-blocks")));
}
