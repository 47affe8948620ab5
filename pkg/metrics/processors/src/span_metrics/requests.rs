//! The processor `requests`: span metrics of only those spans that are requests, with a counter of failures in
//! place of the labels for kind and status. See docs/reference/request-metrics.md.

use otlp::Span;
use registry::Metric;
use tenant_config::{Processor, SpanMetricsConfig, TenantConfig, requests};

use super::SpanMetrics;
use super::metric_definitions::{calls_metric, duration_metric};
use crate::attributes::{Values, WantedKeys};
use crate::request_store::RequestRules;
use crate::rule::Rule;
use crate::span_status::StatusKeys;

/// The processor `requests` of one tenant.
#[derive(Debug)]
pub struct Requests {
    /// Filters, weighs and labels the requests.
    pub metrics: SpanMetrics,
    /// The settings of the store in which they wait.
    pub rules: RequestRules,
    /// The tenant's settings, with those of this processor in place of span metrics.
    config: TenantConfig,
}

impl Requests {
    /// Compiles the settings. Returns `None` if the processor is off.
    pub(crate) fn new(config: &TenantConfig, wanted: &mut WantedKeys) -> Option<Box<Self>> {
        if !config.processors.contains(Processor::Requests) {
            return None;
        }
        let mut config = config.clone();
        config.processors = [Processor::SpanMetricsCount, Processor::SpanMetricsLatency].into();
        config.processor.span_metrics = config.processor.requests.as_span_metrics();
        let mut metrics = SpanMetrics::new(&config, wanted)?;
        let schema = metrics.dimensions.schema([
            Metric {
                help: "Requests that a service has handled",
                ..calls_metric(&config)
            },
            Metric {
                name: requests::FAILED.to_owned(),
                help: "Requests that have failed by a fault of the service",
                ..calls_metric(&config)
            },
            Metric {
                help: "Duration of requests in seconds",
                ..duration_metric(&config)
            },
        ]);
        metrics.schema = schema.counting_failures_in(requests::FAILED);
        if let Some(limit) = config.processor.requests.max_exemplars_per_series {
            metrics.schema = metrics.schema.limiting_exemplars(limit);
        }
        // It is state of one tenant, and tenants with equal settings share their processors.
        metrics.sanitization_estimate = None;
        Some(Box::new(Self {
            metrics,
            rules: RequestRules::new(&config),
            config,
        }))
    }

    /// Returns the settings that name its metrics and labels.
    pub fn settings(&self) -> &SpanMetricsConfig {
        &self.config.processor.span_metrics
    }

    /// Returns the result of each rule that needs no other span of the trace.
    pub(crate) fn explain(
        &self,
        span: &Span<'_>,
        values: Values<'_, '_>,
        status_keys: &StatusKeys,
    ) -> Vec<Rule> {
        let status = status_keys.read_all(span, values);
        let classified = self.metrics.classifier.classify(span, values, status);
        if !classified.role.may_count() {
            return Vec::new();
        }
        let mut rules = vec![status_keys.explain(span, values)];
        rules.extend(self.metrics.explain(&self.config, span, values));
        rules
    }
}
