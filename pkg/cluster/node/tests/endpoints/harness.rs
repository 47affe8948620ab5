//! The test harness: a generator without remote write and files.

use std::collections::BTreeMap;
use std::time::Duration;

use axum::Router;
use generator::{ActivityMemory, Dependencies, Generator, GeneratorMetrics};
use model::{Clock, Push, TenantId};
use overrides::{Overrides, TenantConfig};
use prost::Message as _;
use proto::otlp::collector::ExportTraceServiceRequest;
use proto::otlp::common::{AnyValue, KeyValue, any_value::Value};
use proto::otlp::resource::Resource;
use proto::otlp::trace::{ResourceSpans, ScopeSpans, Span};
use server::Tenancy;
use spanmill_node::scrape_endpoint;

pub(crate) const MILLISECOND: u64 = 1_000_000;
pub(crate) const SECOND: u64 = 1_000_000_000;
/// The time at which each test starts.
pub(crate) const NOW: u64 = 1_700_000_000 * SECOND;

pub(crate) struct Harness {
    pub(crate) generator: Generator,
    pub(crate) clock: Clock,
    own: telemetry::MetricsRegistry,
}

impl Harness {
    pub(crate) fn new(config: TenantConfig) -> Self {
        let (mut own, clock) = (telemetry::new_metrics_registry(), Clock::manual(NOW));
        let generator = Generator::new(Dependencies {
            overrides: Overrides::fixed(config),
            remote_write: None,
            metrics: GeneratorMetrics::register(&mut own),
            clock: clock.clone(),
            max_lanes: 4,
            deduplicate_pushes: true,
            instance_label: "host-1".into(),
            state_dir: None,
            retire_after: Duration::ZERO,
            scheduler: Default::default(),
            activity: ActivityMemory::default(),
            span_store: None,
            usage: None,
        });
        Self {
            generator,
            clock,
            own,
        }
    }

    pub(crate) fn push_spans(&self, resource: &[(&str, &str)], spans: Vec<Span>) {
        let push = Push {
            tenant: TenantId::single(),
            request: request(resource, spans).encode_to_vec().into(),
            skip_metrics: false,
        };
        self.generator.apply_push(&push).unwrap().unwrap();
    }

    pub(crate) fn routes(&self) -> Router {
        let address = "127.0.0.1:3200".parse().unwrap();
        scrape_endpoint::routes(self.generator.clone(), Tenancy::default(), address, "")
    }

    /// Returns the generator's own metrics without the prefix `spanmill_generator_`. Only whole
    /// numbers are included.
    pub(crate) fn own(&self) -> BTreeMap<String, u64> {
        let text = telemetry::encode_metrics(&self.own);
        let lines = text
            .lines()
            .filter_map(|line| line.strip_prefix("spanmill_generator_"));
        let samples = lines.filter_map(|line| {
            let (series, value) = line.rsplit_once(' ')?;
            Some((series.to_owned(), value.parse().ok()?))
        });
        samples.collect()
    }
}

fn text(value: &str) -> AnyValue {
    AnyValue {
        value: Some(Value::StringValue(value.to_owned())),
    }
}

fn attributes(pairs: &[(&str, &str)]) -> Vec<KeyValue> {
    let attribute = |(key, value): &(&str, &str)| KeyValue {
        key: (*key).to_owned(),
        value: Some(text(value)),
        ..KeyValue::default()
    };
    pairs.iter().map(attribute).collect()
}

/// Returns a request with the spans of one resource.
pub(crate) fn request(resource: &[(&str, &str)], spans: Vec<Span>) -> ExportTraceServiceRequest {
    ExportTraceServiceRequest {
        resource_spans: vec![ResourceSpans {
            resource: Some(Resource {
                attributes: attributes(resource),
                ..Resource::default()
            }),
            scope_spans: vec![ScopeSpans {
                spans,
                ..ScopeSpans::default()
            }],
            ..ResourceSpans::default()
        }],
    }
}
