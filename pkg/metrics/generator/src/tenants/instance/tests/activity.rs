//! The activity and the problems that `diagnostics` finds in the series of a real instance.

mod discrepancies;
mod environments;
mod fallback;
mod idle_series;
mod namespaces;
mod outside_caller;
mod requests;
mod series_limit;
mod shared_gateway;

use api::services::NodeKind;
use diagnostics::{ActivityMemory, ActivityReport, ServiceActivity};
use model::{Clock, Push, TenantId};
use overrides::{Overrides, Processor, Processors, TenantConfig};
use prost::Message as _;
use proto::otlp::collector::ExportTraceServiceRequest;
use proto::otlp::common::{AnyValue, KeyValue, any_value::Value};
use proto::otlp::resource::Resource;
use proto::otlp::trace::{ResourceSpans, ScopeSpans, Span, Status};

use crate::collection::CollectionKind;
use crate::dependencies::Dependencies;
use crate::tenants::instance::Instance;
use crate::tenants::instance::tests::{dependencies, instance};

const SECOND: u64 = 1_000_000_000;
const NOW: u64 = 1_700_000_000 * SECOND;

const INTERNAL: i32 = 1;
const SERVER: i32 = 2;
const CLIENT: i32 = 3;
const PRODUCER: i32 = 4;
const CONSUMER: i32 = 5;

struct Tenant {
    instance: Instance,
    clock: Clock,
    pushes: u64,
}

impl Instance {
    fn activity(&self, detail: Option<&str>) -> ActivityReport {
        self.activity_in(None, detail)
    }
}

impl Tenant {
    fn new(memory: ActivityMemory) -> Self {
        Self::with_limit(memory, 0)
    }

    fn with_limit(memory: ActivityMemory, max_active_series: u64) -> Self {
        let mut config = TenantConfig {
            processors: Processors::from_iter([Processor::SpanMetrics, Processor::ServiceGraphs]),
            ..TenantConfig::default()
        };
        config.max_active_series = max_active_series;
        Self::with_config(memory, config)
    }

    fn with_config(memory: ActivityMemory, config: TenantConfig) -> Self {
        let clock = Clock::manual(NOW);
        Self {
            instance: instance(&Dependencies {
                activity: memory,
                ..dependencies(config, &clock)
            }),
            clock,
            pushes: 0,
        }
    }

    fn wait(&self, seconds: u64) {
        self.clock.set(self.clock.unix_nanos() + seconds * SECOND);
    }

    /// `shop` calls `bank`, which takes 100 ms, and `orders-db`, which takes 10 ms.
    fn call(&mut self, fails: bool) {
        self.pushes += 1;
        let trace_id = u128::from(self.pushes).to_be_bytes().to_vec();
        let span = |id: u8, parent: u8, kind, millis: u64, attributes: &[(&str, &str)]| Span {
            trace_id: trace_id.clone(),
            span_id: vec![id; 8],
            parent_span_id: vec![parent; 8],
            name: "pay".to_owned(),
            kind,
            start_time_unix_nano: self.clock.unix_nanos() - millis * SECOND / 1_000,
            end_time_unix_nano: self.clock.unix_nanos(),
            status: Some(Status {
                code: if fails { 2 } else { 0 },
                ..Status::default()
            }),
            attributes: key_values(attributes),
            ..Span::default()
        };
        let database = [("db.system", "postgresql"), ("db.name", "orders-db")];
        let resources = [
            (
                "shop",
                vec![
                    span(1, 9, CLIENT, 100, &[]),
                    span(3, 9, CLIENT, 10, &database),
                ],
            ),
            ("bank", vec![span(2, 1, SERVER, 100, &[])]),
            ("batch", vec![span(4, 9, INTERNAL, 5, &[])]),
        ];
        self.instance.push(&push_of(resources)).unwrap();
    }

    /// Calls for a minute, with a collection every 15 s.
    fn call_for_a_minute(&mut self, calls_in_15_s: u64, failing: u64) {
        for _ in 0..4 {
            (0..calls_in_15_s).for_each(|number| self.call(number < failing));
            self.wait(15);
            self.instance.collect(CollectionKind::Periodic);
        }
    }
}

/// Returns a push with the spans of some services.
fn push_of<const N: usize>(resources: [(&str, Vec<Span>); N]) -> Push {
    let resource_spans = resources.map(|(service, spans)| ResourceSpans {
        resource: Some(Resource {
            attributes: key_values(&[("service.name", service)]),
            ..Resource::default()
        }),
        scope_spans: vec![ScopeSpans {
            spans,
            ..ScopeSpans::default()
        }],
        ..ResourceSpans::default()
    });
    let request = ExportTraceServiceRequest {
        resource_spans: resource_spans.into(),
    };
    Push {
        tenant: TenantId::parse("acme").unwrap(),
        request: request.encode_to_vec().into(),
        skip_metrics: false,
    }
}

/// Adds attributes to each resource of a push.
fn add_to_resources(push: &mut Push, attributes: &[&[(&str, &str)]]) {
    let mut request = ExportTraceServiceRequest::decode(&*push.request).unwrap();
    for (spans, more) in request.resource_spans.iter_mut().zip(attributes) {
        let resource = spans.resource.as_mut().unwrap();
        resource.attributes.extend(key_values(more));
    }
    push.request = request.encode_to_vec().into();
}

fn key_values(pairs: &[(&str, &str)]) -> Vec<KeyValue> {
    let key_value = |(key, value): &(&str, &str)| KeyValue {
        key: (*key).to_owned(),
        value: Some(AnyValue {
            value: Some(Value::StringValue((*value).to_owned())),
        }),
        ..KeyValue::default()
    };
    pairs.iter().map(key_value).collect()
}

fn service<'r>(report: &'r ActivityReport, name: &str) -> &'r ServiceActivity {
    report
        .services
        .iter()
        .find(|service| service.name == name)
        .unwrap()
}

#[test]
fn report_has_the_rates_of_the_last_minute_and_the_last_hour_by_minutes() {
    let mut tenant = Tenant::new(ActivityMemory::new(1 << 20));
    for _ in 0..3 {
        tenant.call_for_a_minute(30, 0);
    }
    tenant.call_for_a_minute(60, 15);
    let report = tenant.instance.activity(Some("bank"));
    let bank = service(&report, "bank");
    assert_eq!((bank.kind, bank.has_calls), (NodeKind::Service, true));
    assert_eq!(
        (bank.requests.per_second, bank.requests.errors_per_second),
        (4.0, 1.0)
    );
    let p95 = bank.requests.durations.quantile(0.95).unwrap();
    assert!((0.064..=0.128).contains(&p95), "{p95}");
    let minutes = bank.minutes.iter().flatten();
    let rates: Vec<_> = minutes.map(|minute| minute.per_second).collect();
    assert_eq!(
        (bank.minutes.len(), rates.first(), rates.last()),
        (60, Some(&2.0), Some(&4.0))
    );
    assert!(!service(&report, "batch").has_calls);
    let database = service(&report, "postgresql/orders-db");
    assert_eq!(
        (database.kind, database.requests.per_second),
        (NodeKind::Database, 4.0)
    );

    let mut edges: Vec<_> = report.edges.iter().map(|edge| &*edge.server).collect();
    edges.sort_unstable();
    assert_eq!(edges, ["bank", "postgresql/orders-db"]);
    let detail = report.detail.unwrap();
    assert_eq!(detail.endpoints[0].requests.per_second, 4.0);
    assert!(detail.traces[0].is_error && detail.traces[0].trace_id.len() == 32);
}

#[test]
fn queues_are_told_from_their_producers_and_consumers() {
    let both = [Processor::ServiceGraphs, Processor::SpanMetrics];
    for (what, processors, has_queue_nodes, observes_absent_side) in [
        ("defaults", &both[..], false, false),
        ("all queues are nodes", &both[..], true, false),
        ("no span metrics", &both[..1], false, false),
        ("absent sides take 0 s", &both[..1], true, true),
    ] {
        let mut config = TenantConfig {
            processors: processors.iter().copied().collect(),
            ..TenantConfig::default()
        };
        config
            .processor
            .service_graphs
            .enable_messaging_system_nodes = has_queue_nodes;
        config.processor.service_graphs.observe_absent_side = observes_absent_side;
        let tenant = Tenant::with_config(ActivityMemory::new(1 << 20), config);
        let span = |id: u8, parent: u8, kind, queue| Span {
            trace_id: vec![1; 16],
            span_id: vec![id; 8],
            parent_span_id: vec![parent; 8],
            name: "message".to_owned(),
            kind,
            start_time_unix_nano: NOW - SECOND / 10,
            end_time_unix_nano: NOW,
            attributes: key_values(&[
                ("messaging.system", "nats"),
                ("messaging.destination.name", queue),
            ]),
            ..Span::default()
        };
        let push = push_of([
            (
                "shop",
                vec![
                    span(1, 0, PRODUCER, "orders"),
                    span(2, 0, PRODUCER, "unread"),
                ],
            ),
            ("mail", vec![span(3, 1, CONSUMER, "orders")]),
            ("audit", vec![span(4, 0, CONSUMER, "events")]),
        ]);
        tenant.instance.push(&push).unwrap();
        let mut want = vec!["events", "orders", "unread"];
        want.retain(|name| has_queue_nodes || *name != "orders");
        // In the second report, the edges are idle.
        for (collections, is_idle) in [(2, false), (12, true)] {
            for _ in 0..collections {
                tenant.wait(15);
                tenant.instance.waiting_spans().expire();
                tenant.instance.collect(CollectionKind::Periodic);
            }
            let report = tenant.instance.activity(None);
            let names_of = |kind| {
                let nodes = report.services.iter().filter(|it| it.kind == kind);
                nodes.map(|it| it.name.as_str()).collect::<Vec<_>>()
            };
            assert_eq!(names_of(NodeKind::Queue), want, "{what}");
            assert_eq!(
                names_of(NodeKind::Service),
                ["audit", "mail", "shop"],
                "{what}"
            );
            for name in &want {
                let requests = &service(&report, name).requests;
                let messages = (requests.per_second * report.period_seconds).round();
                assert_eq!(messages, f64::from(!is_idle), "{what}, {name}");
                let is_timed = requests.durations.quantile(0.5).is_some_and(|it| it > 0.05);
                assert_eq!(is_timed, !is_idle, "{what}, {name}");
            }
        }
    }
}

#[test]
fn tenant_beyond_the_memory_limit_is_recorded_from_its_first_view_on() {
    let memory = ActivityMemory::default();
    let mut tenant = Tenant::new(memory.clone());
    tenant.call_for_a_minute(30, 0);
    assert_eq!(memory.used(), 0);
    // Averages since the series started.
    let report = tenant.instance.activity(None);
    assert_eq!(service(&report, "bank").requests.per_second, 2.0);
    tenant.call_for_a_minute(60, 0);
    let report = tenant.instance.activity(None);
    assert_eq!(service(&report, "bank").requests.per_second, 4.0);
    assert!(memory.used() > 0);
    for _ in 0..61 {
        tenant.call_for_a_minute(1, 0);
    }
    assert_eq!(memory.used(), 0);
}

#[test]
fn idle_time_does_not_lower_the_rate_of_what_comes_after_it() {
    let mut tenant = Tenant::new(ActivityMemory::new(1 << 20));
    tenant.call(false);
    for _ in 0..40 {
        tenant.wait(60);
        tenant.instance.collect(CollectionKind::Periodic);
    }
    tenant.call_for_a_minute(30, 0);
    let report = tenant.instance.activity(None);
    assert_eq!(service(&report, "bank").requests.per_second, 2.0);
}

/// Returns a tenant whose settings change after two minutes with two calls a second.
fn changed_tenant(change: impl FnOnce(&mut TenantConfig)) -> Tenant {
    let mut tenant = Tenant::new(ActivityMemory::new(1 << 20));
    tenant.call_for_a_minute(30, 0);
    tenant.call_for_a_minute(30, 0);
    let mut config = TenantConfig::clone(&tenant.instance.config());
    change(&mut config);
    tenant.instance.update(&Overrides::fixed(config));
    tenant
}

/// Continues with two calls a second, and checks the rate and the chart before each collection.
fn assert_steady_rates(mut tenant: Tenant) {
    for step in 0..8 {
        (0..30).for_each(|_| tenant.call(false));
        tenant.wait(15);
        let report = tenant.instance.activity(None);
        let bank = service(&report, "bank");
        assert_eq!(bank.requests.per_second, 2.0, "step {step}");
        let mut chart: Vec<_> = bank
            .minutes
            .iter()
            .flatten()
            .map(|it| it.per_second)
            .collect();
        chart.dedup();
        assert_eq!(chart, [2.0], "step {step}");
        let again = tenant.instance.activity(None);
        assert_eq!(service(&again, "bank").requests.per_second, 2.0);
        tenant.instance.collect(CollectionKind::Periodic);
    }
}

#[test]
fn rates_include_series_that_a_lower_limit_has_ended() {
    let mut tenant = changed_tenant(|config| config.max_active_series = 8);
    (0..30).for_each(|_| tenant.call(false));
    tenant.wait(15);
    tenant.instance.collect(CollectionKind::Periodic);
    let report = tenant.instance.activity(None);
    let edges: Vec<_> = report
        .edges
        .iter()
        .map(|it| it.requests.per_second)
        .collect();
    assert_eq!(edges, [2.0, 2.0]);
    assert_eq!(service(&report, "bank").requests.per_second, 2.0);
}

#[test]
fn removed_dimension_does_not_lower_rates_or_charts() {
    assert_steady_rates(changed_tenant(|config| {
        config.processor.span_metrics.intrinsic_dimensions.span_name = false;
    }));
}

#[test]
fn other_buckets_do_not_lower_rates_or_charts() {
    assert_steady_rates(changed_tenant(|config| {
        config.processor.span_metrics.histogram_buckets = vec![0.05, 0.5];
    }));
}

#[test]
fn counts_are_not_copied_if_the_copies_would_exceed_the_limit() {
    for (limit, is_recorded) in [(100, false), (1 << 20, true)] {
        let memory = ActivityMemory::new(limit);
        let mut tenant = Tenant::new(memory.clone());
        tenant.call(false);
        tenant.wait(15);
        tenant.instance.collect(CollectionKind::Periodic);
        assert_eq!(memory.used() > 0, is_recorded, "{limit}");
    }
}

#[test]
fn viewed_tenant_is_recorded_only_below_the_ceiling() {
    for (ceiling, is_recorded) in [(100, false), (1 << 20, true)] {
        let memory = ActivityMemory::with_ceiling(0, ceiling);
        let mut tenant = Tenant::new(memory.clone());
        tenant.call_for_a_minute(30, 0);
        let report = tenant.instance.activity(None);
        assert_eq!(service(&report, "bank").requests.per_second, 2.0);
        tenant.call_for_a_minute(30, 0);
        assert_eq!(memory.used() > 0, is_recorded, "{ceiling}");
    }
}

#[test]
fn reports_of_nodes_add_up() {
    let mut tenant = Tenant::new(ActivityMemory::new(1 << 20));
    tenant.call_for_a_minute(30, 3);
    let one = tenant.instance.activity(Some("bank"));
    let mut both = one.clone();
    both.merge(one.clone());
    assert_eq!(both.edges.len(), one.edges.len());
    let (single, sum) = (service(&one, "bank"), service(&both, "bank"));
    assert_eq!(sum.requests.per_second, 2.0 * single.requests.per_second);
    assert_eq!(
        sum.requests.durations.quantile(0.5),
        single.requests.durations.quantile(0.5)
    );
    let last = |service: &ServiceActivity| service.minutes.iter().flatten().last().copied();
    let (single, sum) = (last(single).unwrap(), last(sum).unwrap());
    assert_eq!(
        (sum.per_second, sum.p95_seconds),
        (2.0 * single.per_second, single.p95_seconds)
    );
}

#[test]
fn service_that_fails_at_the_limit_shows_as_failing() {
    // With 100 series the reserve has room for all names. With 8 it has none.
    for (limit, name) in [(100, "bank"), (8, "(overflow)")] {
        let mut tenant = Tenant::with_limit(ActivityMemory::new(1 << 20), limit);
        tenant.call_for_a_minute(15, 0);
        tenant.call_for_a_minute(15, 15);
        tenant.call_for_a_minute(15, 15);
        let report = tenant.instance.activity(Some(name));
        let requests = &service(&report, name).requests;
        assert!(requests.per_second >= 1.0, "{limit}");
        assert_eq!(requests.errors_per_second, requests.per_second, "{limit}");
        assert!(requests.durations.quantile(0.95).is_some(), "{limit}");
        let edge = report.edges.iter().find(|edge| edge.server == name);
        assert!(edge.unwrap().requests.errors_per_second >= 1.0, "{limit}");
        let endpoints = report.detail.unwrap().endpoints;
        let overflow = endpoints.iter().find(|it| it.name == "(overflow)");
        assert!(overflow.unwrap().requests.errors_per_second >= 1.0);
    }
}

#[test]
fn services_have_their_namespaces_with_default_settings() {
    let (own, kubernetes) = ("service.namespace", "k8s.namespace.name");
    let (tenant, long) = (Tenant::new(ActivityMemory::default()), "n".repeat(200));
    for (name, attributes, want) in [
        ("both", vec![(kubernetes, "prod"), (own, "shop")], "shop"),
        ("empty", vec![(own, ""), (kubernetes, "prod")], "prod"),
        ("neither", vec![], ""),
        ("too long", vec![(own, long.as_str())], ""),
    ] {
        let span = Span {
            end_time_unix_nano: NOW,
            ..Span::default()
        };
        let mut push = push_of([(name, vec![span])]);
        let mut request = ExportTraceServiceRequest::decode(&push.request[..]).unwrap();
        let resource = request.resource_spans[0].resource.as_mut().unwrap();
        resource.attributes.extend(key_values(&attributes));
        push.request = request.encode_to_vec().into();
        tenant.instance.push(&push).unwrap();
        let report = tenant.instance.activity(None);
        assert_eq!(service(&report, name).namespace, want, "{name}");
    }
}

#[test]
fn saved_activity_keeps_its_format_and_damage_is_rejected() {
    let format = fixtures::Format::new(env!("CARGO_MANIFEST_DIR"), "activity");
    // The fixture is read and written again, so that it does not depend on the rule.
    let saved = format.kept().unwrap().remove(0).1;
    let processors = [
        Processor::SpanMetrics,
        Processor::ServiceGraphs,
        Processor::Problems,
    ];
    let config = TenantConfig {
        processors: processors.into(),
        ..TenantConfig::default()
    };
    let instance = Tenant::with_config(ActivityMemory::default(), config).instance;
    let (activity, aggregator) = (&instance.activity, instance.aggregator());
    let read = |bytes: &[u8]| activity.read(bytes, aggregator.series(), 1);
    assert!((0..saved.len()).all(|length| read(&saved[..length]).is_err()));
    read(&saved).unwrap();
    let verdict = activity.last_verdict();
    let problems = verdict.problems.iter();
    let problems = Vec::from_iter(problems.map(|it| (&*it.service, it.kind.name())));
    assert_eq!(problems, [("postgresql/products", "slow")]);
    assert_eq!(verdict.ended[0].service, "checkout");
    format.check(1, &activity.export()).unwrap();
}
