use std::thread;

use model::{Clock, Push};
use overrides::{Processor, TenantConfig};
use prost::Message as _;
use proto::otlp::collector::ExportTraceServiceRequest;
use proto::otlp::common::{AnyValue, KeyValue, any_value::Value};
use proto::otlp::trace::{ResourceSpans, ScopeSpans, Span};

use super::*;
use crate::tenant_threads::tests::until;
use crate::tenants::instance::tests::{dependencies, instance};

const NOW: u64 = 1_700_000_000_000_000_000;
const SERVER: i32 = 2;
const CLIENT: i32 = 3;

fn start() -> Instance {
    let config = TenantConfig {
        processors: [Processor::ServiceGraphs].into(),
        ..TenantConfig::default()
    };
    instance(&dependencies(config, &Clock::manual(NOW)))
}

/// Pushes one side of some calls.
fn push(instance: &Instance, kind: i32, calls: usize) {
    let span = |trace: u128| Span {
        trace_id: trace.to_be_bytes().into(),
        span_id: vec![kind as u8; 8],
        parent_span_id: vec![kind as u8 + 1; 8],
        kind,
        end_time_unix_nano: NOW,
        ..Span::default()
    };
    let mut resource_spans = ResourceSpans::default();
    resource_spans.scope_spans.push(ScopeSpans {
        spans: (1..=calls as u128).map(span).collect(),
        ..ScopeSpans::default()
    });
    let mut name = KeyValue::default();
    name.key.push_str("service.name");
    name.value = Some(AnyValue {
        value: Some(Value::StringValue(format!("service-{kind}"))),
    });
    resource_spans
        .resource
        .get_or_insert_default()
        .attributes
        .push(name);
    let request = ExportTraceServiceRequest {
        resource_spans: vec![resource_spans],
    };
    let pushed = instance.push(&Push {
        tenant: instance.aggregator().identity.tenant.clone(),
        request: request.encode_to_vec().into(),
        skip_metrics: false,
    });
    pushed.unwrap();
}

fn waiting(instance: &Instance) -> usize {
    instance.aggregator().edges.waiting_spans() as usize
}

fn next_home(state: &TenantState) -> Instance {
    let next = start();
    let role = next.role();
    role.become_helper();
    role.become_home(Some((role.restore(state).unwrap(), state)), 0, i64::MAX);
    next
}

#[test]
fn waiting_spans_from_streams_move_only_with_the_state() {
    let home = start();
    home.with_positions(|it| it.advance(&streams::Push::default(), &[], i64::MAX, i64::MAX));
    push(&home, CLIENT, 3);
    assert_eq!(home.waiting_spans().export(|_| Some(1)).unwrap(), []);
    for state in [home.role().state(), home.role().become_helper().0] {
        let next = next_home(&state);
        assert_eq!((waiting(&next), next.has_positions()), (3, true));
        push(&next, SERVER, 3);
        assert_eq!(waiting(&next), 0);
    }
    assert_eq!((waiting(&home), home.has_positions()), (0, false));
}

#[test]
fn waiting_spans_of_pushes_move_only_by_edge_transfer() {
    let home = start();
    push(&home, CLIENT, 3);
    for state in [home.role().state(), home.role().become_helper().0] {
        assert_eq!(waiting(&next_home(&state)), 0);
    }
    assert_eq!(
        home.waiting_spans().export(|_| Some(1)).unwrap()[0].spans,
        3
    );
}

#[test]
fn spans_beyond_the_limit_are_counted_and_only_a_stop_saves_them() {
    let home = start();
    push(&home, CLIENT, MAX_SPANS_OF_PUSHES + 5);
    for (purpose, extra) in [(Purpose::File, 0), (Purpose::LastFile, 5)] {
        let next = next_home(&home.cut(purpose).state);
        assert_eq!(waiting(&next), MAX_SPANS_OF_PUSHES + extra);
        assert_eq!(home.metrics.of_process().state_spans_omitted.get(), 5);
    }
}

#[test]
fn push_while_the_series_are_encoded_is_not_in_the_cut() {
    let home = start();
    push(&home, CLIENT, 1);
    let cut = home.cut_with(home.locks.exclusive().pause(), Purpose::File, |paused| {
        drop(paused);
        push(&home, SERVER, 1);
        // A lane of this age is merged by its next push.
        home.clock.set(NOW + 2_000_000_000);
        push(&home, CLIENT, 2);
        push(&home, SERVER, 2);
    });
    assert_eq!((cut.label_sets, waiting(&next_home(&cut.state))), (0, 1));
    assert_eq!(home.cut(Purpose::File).label_sets, 1);
}

#[test]
fn push_does_not_wait_for_the_series_of_a_final_state() {
    let home = start();
    push(&home, CLIENT, 3);
    let registry = home.registry();
    thread::scope(|scope| {
        let long_encoding = registry.freeze(home.clock.unix_millis());
        let step_down = scope.spawn(|| home.role().become_helper());
        until(|| !home.is_home());
        push(&home, SERVER, 2);
        drop(long_encoding);
        assert_eq!(step_down.join().unwrap().1, 3);
    });
    assert_eq!(home.role().take_increments().unwrap().1, 2);
}

#[test]
fn endless_push_does_not_prevent_a_cut() {
    let home = start();
    push(&home, CLIENT, 1);
    let cut = home.update_series(|_| home.cut(Purpose::File));
    assert_eq!(waiting(&next_home(&cut.state)), 1);
}

#[test]
fn every_version_of_the_edge_store_is_read() {
    let home = start();
    // The spans of one trace are in one shard, so their order is the same in every process.
    for kind in [CLIENT, SERVER, CLIENT] {
        push(&home, kind, 1);
    }
    let mut state = home.cut(Purpose::File).state;
    let format = fixtures::Format::new(env!("CARGO_MANIFEST_DIR"), "edge-store");
    let written = state.edges.clone();
    format.check(written[0].into(), &written).unwrap();
    for (version, kept) in format.kept().unwrap() {
        state.edges = kept.into();
        assert_eq!(
            next_home(&state).cut(Purpose::File).state.edges,
            written,
            "{version}"
        );
    }
}
