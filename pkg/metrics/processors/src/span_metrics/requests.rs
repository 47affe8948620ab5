//! The processor `requests`: span metrics of only those spans that are requests, with a counter of failures in
//! place of the labels for kind and status. See docs/reference/request-metrics.md.

use api::requests::Place;
use otlp::Span;
use registry::{Metric, Update};
use tenant_config::{Processor, SpanMetricsConfig, TenantConfig, requests};

use super::SpanMetrics;
use super::metric_definitions::{calls_metric, duration_metric};
use crate::attributes::{Values, WantedKeys};
use crate::rule::Rule;
use crate::span_status::SpanStatus;

/// The processor `requests` of one tenant.
#[derive(Debug)]
pub struct Requests {
    /// Filters, weighs and labels the requests.
    pub metrics: SpanMetrics,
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
        Some(Box::new(Self { metrics, config }))
    }

    /// Returns the settings that name its metrics and labels.
    pub fn settings(&self) -> &SpanMetricsConfig {
        &self.config.processor.span_metrics
    }

    /// Inserts the counter of failures between the calls and the duration of an update of span metrics.
    #[inline]
    pub(crate) fn with_outcome(mut update: Update, is_failed: bool) -> Update {
        update.values[2] = update.values[1];
        update.values[1] = if is_failed { update.weight } else { 0.0 };
        update
    }

    /// Returns the result of each rule for a span.
    pub(crate) fn explain(
        &self,
        span: &Span<'_>,
        values: Values<'_, '_>,
        status: SpanStatus,
    ) -> Vec<Rule> {
        let class = self.metrics.classifier.classify(span, values, status).class;
        if class.place != Place::Request {
            let finding = "no server span, consumer span or internal root span: no request";
            return vec![Rule::new("span kind", finding)];
        }
        let outcome = match (class.is_failed, status.is_error()) {
            (true, true) => "is error: failed",
            (true, false) => "is unset, but an attribute shows a server error: failed",
            (false, true) => {
                "is error, but an answer such as 404 is no fault of the server: not failed"
            }
            (false, false) => "is no error: not failed",
        };
        let mut rules = vec![
            Rule::new(
                "span kind",
                "a request, unless another span of its service counts for it",
            ),
            Rule::new("status", outcome),
        ];
        rules.extend(self.metrics.explain(&self.config, span, values));
        rules
    }
}

#[cfg(test)]
mod tests;
