use telemetry::{encode_metrics, new_metrics_registry};

use super::*;

fn tenant(id: &str) -> TenantId {
    TenantId::parse(id).unwrap()
}

fn with_capacity(tenants: usize) -> DistributorMetrics {
    let metrics = DistributorMetrics::register(&mut new_metrics_registry());
    metrics.tenants.write().capacity = tenants;
    metrics
}

/// The names are an interface: dashboards and alerts query them.
#[test]
fn exported_names_and_labels_are_stable() {
    let mut registry = new_metrics_registry();
    let metrics = DistributorMetrics::register(&mut registry);
    let acme = metrics.for_tenant(&tenant("acme"));
    acme.received(5, 700);
    acme.pushed(3);
    acme.truncated(4);
    acme.rejected(DiscardReason::InvalidTraceId, 2);
    acme.rejected(DiscardReason::MalformedSpan, 0);
    metrics.count_not_admitted(NotAdmitted::ForbiddenTenant, 6);
    let duration = Duration::from_millis(1);
    metrics.count_push(Receiver::OtlpGrpc, PushResult::Partial, duration);
    let rejected = PushResult::Rejected(DiscardReason::TooLarge);
    metrics.count_push(Receiver::OtlpHttp, rejected, duration);

    let text = encode_metrics(&registry);
    for line in [
        r#"spanmill_distributor_spans_received_total{tenant="acme"} 5"#,
        r#"spanmill_distributor_spans_pushed_total{tenant="acme"} 3"#,
        r#"spanmill_distributor_spans_refused_total{tenant="acme",reason="invalid_trace_id"} 2"#,
        r#"spanmill_distributor_spans_not_admitted_total{reason="forbidden_tenant"} 6"#,
        r#"spanmill_distributor_bytes_received_total{tenant="acme"} 700"#,
        r#"spanmill_distributor_attributes_truncated_total{tenant="acme"} 4"#,
        r#"spanmill_distributor_pushes_total{receiver="otlp_grpc",result="partial"} 1"#,
        r#"spanmill_distributor_pushes_total{receiver="otlp_http",result="too_large"} 1"#,
        r#"spanmill_distributor_push_duration_seconds_count{receiver="otlp_grpc"} 1"#,
        r#"spanmill_distributor_push_duration_seconds_bucket{le="0.0005",receiver="otlp_grpc"} 0"#,
        r#"spanmill_distributor_push_duration_seconds_bucket{le="0.002",receiver="otlp_grpc"} 1"#,
    ] {
        assert!(text.contains(line), "missing {line}\n{text}");
    }
    assert!(!text.contains("malformed_span"), "{text}");
}

#[test]
fn totals_of_a_tenant_are_its_counters() {
    let metrics = with_capacity(2);
    let acme = metrics.for_tenant(&tenant("acme"));
    acme.received(5, 700);
    acme.rejected(DiscardReason::InvalidTraceId, 2);
    let want = TenantTotals {
        spans: 5,
        bytes: 700,
        rejected: vec![("invalid_trace_id", 2)],
        rejected_requests: Vec::new(),
    };
    assert_eq!(metrics.tenant_totals(&tenant("acme")), Some(want));
    acme.pushed(3);
    assert_eq!(metrics.rejected_spans(), [(tenant("acme"), 2)]);
    assert_eq!(metrics.tenant_totals(&tenant("globex")), None);
}

#[test]
fn tenants_beyond_the_capacity_share_one_label() {
    let metrics = with_capacity(2);
    let start = Instant::now();
    for (id, spans) in [("a", 1), ("b", 2), ("c", 4), ("d", 8), ("a", 16)] {
        metrics.for_tenant_at(&tenant(id), start).received(spans, 0);
    }
    assert_eq!(received(&metrics), [("<other>", 12), ("a", 17), ("b", 2)]);
}

#[test]
fn series_of_idle_tenants_end_to_make_room() {
    let metrics = with_capacity(2);
    let start = Instant::now();
    let at = |sweeps: u32| start + sweeps * (IDLE_PERIOD + Duration::from_secs(1));
    metrics.for_tenant_at(&tenant("idle"), start).received(1, 0);
    let idle = metrics.for_tenant_at(&tenant("idle"), start);
    idle.rejected(DiscardReason::Unavailable, 1);
    drop(idle);
    let in_flight = metrics.for_tenant_at(&tenant("in-flight"), start);
    in_flight.received(2, 0);

    // At the first sweep both have been used since the start. At the second one only the tenant
    // whose push is in flight stays.
    metrics.for_tenant_at(&tenant("new"), at(1)).received(4, 0);
    assert_eq!(
        received(&metrics),
        [("<other>", 4), ("idle", 1), ("in-flight", 2)]
    );
    metrics.for_tenant_at(&tenant("new"), at(2)).received(8, 0);
    assert_eq!(
        received(&metrics),
        [("<other>", 4), ("new", 8), ("in-flight", 2)]
    );
    let again = metrics.for_tenant_at(&tenant("in-flight"), at(2));
    assert!(Arc::ptr_eq(&again, &in_flight));
    let rejected = RejectedLabels {
        tenant: Arc::from("idle"),
        reason: DiscardReason::Unavailable,
    };
    assert!(metrics.families.spans_refused.get(&rejected).is_none());
}

#[test]
fn tenant_is_forgotten_unless_a_push_is_in_flight() {
    let metrics = with_capacity(2);
    let a = metrics.for_tenant(&tenant("a"));
    a.received(5, 700);
    a.rejected(DiscardReason::Unavailable, 5);
    assert!(!metrics.forget(&tenant("a")));
    assert_eq!(received(&metrics), [("a", 5)]);
    drop(a);
    assert!(metrics.forget(&tenant("a")));
    assert_eq!(received(&metrics), []);
    assert_eq!(metrics.rejected_spans(), []);
    assert!(metrics.forget(&tenant("a")));
}

fn received(metrics: &DistributorMetrics) -> Vec<(&'static str, u64)> {
    ["<other>", "a", "b", "c", "d", "idle", "new", "in-flight"]
        .into_iter()
        .filter_map(|id| {
            let label = TenantLabel {
                tenant: Arc::from(id),
            };
            let counter = metrics.families.spans_received.get(&label)?;
            Some((id, counter.get()))
        })
        .collect()
}

#[test]
fn tenant_without_a_push_between_two_calls_is_forgotten() {
    let metrics = with_capacity(9);
    let (acme, globex) = (tenant("acme"), tenant("globex"));
    let in_flight = metrics.for_tenant(&acme);
    metrics.for_tenant(&globex);
    let known = || {
        metrics
            .rejected_spans()
            .into_iter()
            .map(|(tenant, _)| tenant)
    };
    metrics.forget_unused(&HashSet::new());
    assert_eq!(known().count(), 2, "both have pushed since the last call");
    metrics.for_tenant(&globex);
    metrics.forget_unused(&HashSet::new());
    assert_eq!(known().count(), 2, "a push is in flight");
    drop(in_flight);
    metrics.forget_unused(&HashSet::from([acme.clone()]));
    assert_eq!(Vec::from_iter(known()), [acme], "it has an instance");
    metrics.forget_unused(&HashSet::new());
    assert_eq!(known().count(), 0);
}
