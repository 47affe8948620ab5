//! The spans of a tenant, and the totals that its settings must make of them.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use model::{Push, TenantId};
use overrides::{HistogramMode, Processor, TenantConfig};
use proptest::prelude::*;
use prost::Message as _;
use proto::otlp::collector::ExportTraceServiceRequest;
use proto::otlp::common::{AnyValue, KeyValue, any_value::Value};
use proto::otlp::resource::Resource;
use proto::otlp::trace::{ResourceSpans, ScopeSpans, Span, Status};

use super::destination::Quantity;

/// The weight of all spans if the tenant reads `tracestate`, and if it reads the attribute `ratio`.
const WEIGHT: f64 = 4.0;

/// Calls from one service to another: a client span and a server span for each of some span names.
#[derive(Clone, Copy, Debug)]
pub(super) struct Burst {
    service: u8,
    names: u8,
    fails: bool,
    /// Whether the spans have the attribute `cluster`.
    has_cluster: bool,
    /// The logarithm of the shortest duration.
    speed: u8,
}

/// The expected totals of a tenant's spans.
#[derive(Debug, Default)]
pub(super) struct Truth {
    /// The time, quantity and increase of each burst.
    added: Vec<(u64, Quantity, f64)>,
    /// The part of this that a crash may have lost.
    in_doubt: BTreeMap<Quantity, f64>,
    /// Whether it has ever had a limit on series. Overflow series can lack histograms.
    pub(super) has_limit: bool,
}

impl Burst {
    pub(super) fn any() -> impl Strategy<Value = Self> {
        Self::to_one_of(3)
    }

    pub(super) fn to_one_of(services: u8) -> impl Strategy<Value = Self> {
        let names = prop_oneof![3 => 1..3_u8, 1 => 3..20_u8];
        let parts = (0..services, names, any::<bool>(), any::<bool>(), 0..10_u8);
        parts.prop_map(|(service, names, fails, has_cluster, speed)| Self {
            service,
            names,
            fails,
            has_cluster,
            speed,
        })
    }

    pub(super) fn one_call(service: u8) -> Self {
        Self {
            service,
            names: 1,
            fails: false,
            has_cluster: false,
            speed: 0,
        }
    }

    pub(super) fn failing(self) -> Self {
        Self {
            fails: true,
            ..self
        }
    }

    pub(super) fn server(self) -> String {
        format!("service-{}", self.service)
    }

    pub(super) fn calls(self) -> f64 {
        f64::from(self.names)
    }

    pub(super) fn failures(self) -> f64 {
        if self.fails { self.calls() } else { 0.0 }
    }

    pub(super) fn push(self, tenant: &TenantId, now_ns: u64) -> Push {
        let first_id: u128 = rand::random::<u64>().into();
        let side = |service: &str, is_server: bool| {
            let mut attributes = vec![attribute("ratio", Value::DoubleValue(1.0 / WEIGHT))];
            attributes.extend(self.has_cluster.then(|| text("cluster", "prod")));
            let spans = (0..self.names).map(|name| Span {
                trace_id: (first_id << 8 | u128::from(name)).to_be_bytes().into(),
                span_id: vec![1 + u8::from(is_server); 8],
                parent_span_id: if is_server { vec![1; 8] } else { Vec::new() },
                trace_state: "ot=th:c".to_owned(),
                name: format!("GET /{name}"),
                kind: if is_server { 2 } else { 3 },
                start_time_unix_nano: now_ns - (1_000_000 << (self.speed + name % 4)),
                end_time_unix_nano: now_ns,
                attributes: attributes.clone(),
                status: Some(Status {
                    code: if self.fails { 2 } else { 0 },
                    ..Status::default()
                }),
                ..Span::default()
            });
            let attributes = vec![text("service.name", service), text("host.id", service)];
            ResourceSpans {
                resource: Some(Resource {
                    attributes,
                    ..Resource::default()
                }),
                scope_spans: vec![ScopeSpans {
                    spans: spans.collect(),
                    ..ScopeSpans::default()
                }],
                ..ResourceSpans::default()
            }
        };
        let resource_spans = vec![side("shop", false), side(&self.server(), true)];
        Push {
            tenant: tenant.clone(),
            request: ExportTraceServiceRequest { resource_spans }
                .encode_to_vec()
                .into(),
            skip_metrics: false,
        }
    }
}

impl Truth {
    pub(super) fn note_settings(&mut self, config: &TenantConfig) {
        self.has_limit |= config.max_active_series + config.max_active_entities > 0;
    }

    pub(super) fn add(&mut self, burst: Burst, config: &TenantConfig, now_ms: u64) {
        let has = |processor| config.processors.contains(processor);
        let (of_spans, of_graphs) = (
            &config.processor.span_metrics,
            &config.processor.service_graphs,
        );
        let weight = |key: &str, reads_tracestate| {
            if reads_tracestate || !key.is_empty() {
                WEIGHT
            } else {
                1.0
            }
        };
        // The only filter of span metrics excludes client spans.
        let sides = if of_spans.filter_policies.is_empty() {
            2.0
        } else {
            1.0
        };
        let spans = sides
            * weight(
                &of_spans.span_multiplier_key,
                of_spans.enable_tracestate_span_multiplier,
            );
        let calls = weight(
            &of_graphs.span_multiplier_key,
            of_graphs.enable_tracestate_span_multiplier,
        );
        let counts = has(Processor::SpanMetrics) || has(Processor::SpanMetricsCount);
        let observes = has(Processor::SpanMetrics) || has(Processor::SpanMetricsLatency);
        let histograms = config.generate_native_histograms;
        let of_requests = &config.processor.requests;
        let requests = weight(
            &of_requests.span_multiplier_key,
            of_requests.enable_tracestate_span_multiplier,
        );
        // The only filter of requests excludes errors.
        let serves =
            has(Processor::Requests) && (!burst.fails || of_requests.filter_policies.is_empty());
        for (quantity, applies, each) in [
            (Quantity::Served, serves, requests),
            (Quantity::ServedFailures, serves && burst.fails, requests),
            (Quantity::Calls, counts, spans),
            (
                Quantity::Errors,
                counts && burst.fails && of_spans.intrinsic_labels().status_code,
                spans,
            ),
            (
                Quantity::Classic,
                observes && histograms != HistogramMode::Native,
                spans,
            ),
            (
                Quantity::Native,
                observes && histograms != HistogramMode::Classic,
                spans,
            ),
            (Quantity::Requests, has(Processor::ServiceGraphs), calls),
            (
                Quantity::Failures,
                has(Processor::ServiceGraphs) && burst.fails,
                calls,
            ),
        ] {
            self.added
                .extend(applies.then(|| (now_ms, quantity, each * f64::from(burst.names))));
        }
    }

    /// Allows the loss of what was sent since a time.
    pub(super) fn may_lose_since(&mut self, since_ms: u64) {
        for (_, quantity, count) in self.added.extract_if(.., |(at_ms, ..)| *at_ms >= since_ms) {
            *self.in_doubt.entry(quantity).or_default() += count;
        }
    }

    /// Returns the increases that are right for a reader that has got all samples since a time.
    pub(super) fn expected(&self, quantity: Quantity, since_ms: u64) -> RangeInclusive<f64> {
        let added = self.added.iter().filter(|added| added.1 == quantity);
        let all: f64 = added.clone().map(|added| added.2).sum();
        let certain = added.filter(|it| it.0 >= since_ms).map(|it| it.2).sum();
        let may_be_omitted =
            self.has_limit && matches!(quantity, Quantity::Classic | Quantity::Native);
        let least = if may_be_omitted { 0.0 } else { certain };
        least..=all + self.in_doubt.get(&quantity).unwrap_or(&0.0)
    }
}

fn attribute(key: &str, value: Value) -> KeyValue {
    KeyValue {
        key: key.to_owned(),
        value: Some(AnyValue { value: Some(value) }),
        ..KeyValue::default()
    }
}

fn text(key: &str, value: &str) -> KeyValue {
    attribute(key, Value::StringValue(value.to_owned()))
}
