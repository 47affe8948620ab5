//! Mixed requests give the same series, usage and discards as one request for each tenant with its header.

use std::collections::BTreeMap;

use proto::otlp::trace::{Span, Status};
use rand::rngs::Xoshiro256PlusPlus;
use rand::seq::SliceRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use spanmill_integration::Exposition;
use spanmill_integration::exposition::Labels;

use super::*;

const SEEDS: u64 = 40;

/// The last one gets the resources without a namespace.
const TENANTS: [&str; 5] = ["a", "b", "c", "d", "unassigned"];

/// With `count_unpaired_calls`, a server span can wait ten minutes for its client in another tenant.
const SETTINGS: &str = "{distributor: {tenant: {id: unassigned}, usage: {cost_attribution: {enabled: true}}}, \
    overrides: {operator_api: {enabled: true, usage_interval: 1s}, \
    defaults: {ingestion: {burst_size_bytes: 100000000}, \
    metrics_generator: {processors: [span-metrics, service-graphs], \
    processor: {service_graphs: {wait: 1s, count_unpaired_calls: false}, \
    span_metrics: {dimensions: [k8s.namespace.name], enable_target_info: true}}}}}}";

/// Returns the resources of a request with their tenants: calls within and between tenants, some with faults.
fn resources(random: &mut Xoshiro256PlusPlus) -> Vec<(&'static str, ResourceSpans)> {
    let mut resources = Vec::new();
    for _ in 0..random.random_range(1..12) {
        let (calls, mut callers) = (random.random_range(0..5), Vec::<Span>::new());
        let mut tenant = "";
        for kind in [SpanKind::Client, SpanKind::Server] {
            if tenant.is_empty() || random.random_bool(0.3) {
                tenant = TENANTS[random.random_range(0..TENANTS.len())];
            }
            let mut side = resource(tenant.trim_start_matches(TENANTS[4]), calls);
            let service = format!("service-{}", random.random_range(0..3));
            side.resource.as_mut().unwrap().attributes[0] =
                text_attribute("service.name", &service);
            for (number, span) in side.scope_spans[0].spans.iter_mut().enumerate() {
                span.kind = kind.into();
                span.name = format!("operation-{}", random.random_range(0..3));
                span.start_time_unix_nano -= random.random_range(0..2_000_000_000);
                if let Some(caller) = callers.get(number) {
                    span.trace_id.clone_from(&caller.trace_id);
                    span.parent_span_id.clone_from(&caller.span_id);
                }
                match random.random_range(0..12) {
                    0 => span.span_id.clear(),
                    1 => (span.start_time_unix_nano, span.end_time_unix_nano) = (1, 2),
                    2 | 3 => span.status.get_or_insert_with(Status::default).code = 2,
                    _ => {}
                }
            }
            callers.clone_from(&side.scope_spans[0].spans);
            resources.push((tenant, side));
        }
    }
    resources.shuffle(random);
    resources
}

/// Returns the values of the series whose names contain one of `names`, in millionths. Sums depend on their order.
fn values(exposition: &Exposition, names: &[&str]) -> BTreeMap<(String, Labels), i64> {
    let samples = exposition.samples.iter();
    samples
        .filter(|it| names.iter().any(|name| it.name.contains(name)))
        .filter(|it| !it.name.ends_with("_created"))
        .map(|it| {
            (
                (it.name.clone(), it.labels.clone()),
                (it.value * 1e6) as i64,
            )
        })
        .collect()
}

fn assert_same(mixed: &Exposition, separate: &Exposition, names: &[&str]) {
    let (mixed, separate) = (values(mixed, names), values(separate, names));
    assert!(!mixed.is_empty(), "{names:?}");
    assert_eq!(
        Vec::from_iter(mixed.keys()),
        Vec::from_iter(separate.keys())
    );
    for (series, value) in &mixed {
        let other = separate[series];
        assert!(value.abs_diff(other) <= 1, "{series:?}: {value}, {other}");
    }
}

#[tokio::test]
async fn forall_requests() -> anyhow::Result<()> {
    let start = || builder().config(SETTINGS).start();
    let (mixed, separate) = tokio::try_join!(start(), start())?;
    let mut accepted = TENANTS.map(|tenant| (tenant, 0));
    for seed in 0..SEEDS {
        let resources = resources(&mut Xoshiro256PlusPlus::seed_from_u64(seed));
        let request_of = |tenant: Option<&str>| {
            let own = resources.iter();
            let own = own.filter(|(of, _)| tenant.is_none_or(|it| it == *of));
            ExportTraceServiceRequest {
                resource_spans: own.map(|(_, resource)| resource.clone()).collect(),
            }
        };
        let mut rejected = 0;
        for (tenant, accepted) in &mut accepted {
            let request = request_of(Some(tenant));
            let resources = request.resource_spans.iter();
            let spans = Vec::from_iter(resources.flat_map(|it| &it.scope_spans[0].spans));
            let is_usable = |it: &&&Span| !it.span_id.is_empty() && it.end_time_unix_nano > 2;
            *accepted += spans.iter().filter(is_usable).count() as u64;
            if !spans.is_empty() {
                let response = post(&separate.otlp_http(), &request, Some(tenant)).await?;
                rejected += partial(response.accepted()?).0;
            }
        }
        let response = send(&mixed.otlp_http(), &request_of(None)).await?;
        assert_eq!(response.0, rejected, "seed {seed}");
    }
    let mut results = Vec::new();
    for spanmill in [&mixed, &separate] {
        spanmill.settled().await?;
        let costs = text_of(client().get(spanmill.api("/usage_metrics"))).await?;
        results.push((
            usage(&spanmill.admin(""), &accepted).await?,
            Exposition::parse(&costs)?,
            spanmill.metrics().await?,
        ));
    }
    assert_eq!(results[0].0, results[1].0);
    assert_same(&results[0].1, &results[1].1, &["usage_tracker"]);
    for counter in [
        "distributor_spans_",
        "distributor_bytes_",
        "generator_spans_discarded",
    ] {
        assert_same(&results[0].2, &results[1].2, &[counter]);
    }
    for tenant in TENANTS {
        let series = tokio::try_join!(mixed.generated(tenant), separate.generated(tenant))?;
        for family in [CALLS, "traces_service_graph_request_total", ""] {
            assert_same(&series.0, &series.1, &[family]);
        }
    }
    mixed.stop().await?;
    separate.stop().await.map(drop)
}
