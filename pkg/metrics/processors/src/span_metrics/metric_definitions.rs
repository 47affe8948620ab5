//! The names, types and help texts of span metrics. `spanmillctl red` finds the metrics in a scrape by
//! their help texts.

use registry::{Metric, MetricKind};
use tenant_config::{HistogramUnit, TenantConfig};

use crate::histogram_kind::histogram_kind;

pub(super) fn calls_metric(config: &TenantConfig) -> Metric {
    let name = &config.processor.span_metrics.calls_metric_name;
    counter(config, name, "Spans, each counted with its weight")
}

pub(super) fn events_metric(config: &TenantConfig) -> Metric {
    let name = &config.processor.span_metrics.events_metric_name;
    counter(
        config,
        name,
        "Span events, each counted with the weight of its span",
    )
}

pub(super) fn size_metric(config: &TenantConfig) -> Metric {
    Metric {
        unit: "bytes",
        ..counter(config, "size_total", "Bytes of the encoded spans")
    }
}

pub(super) fn duration_metric(config: &TenantConfig) -> Metric {
    let settings = &config.processor.span_metrics;
    Metric {
        name: settings.full_name(&settings.duration_metric_name),
        help: match settings.histogram_unit {
            HistogramUnit::Seconds => "Duration of spans in seconds",
            HistogramUnit::Milliseconds => "Duration of spans in milliseconds",
        },
        unit: settings.histogram_unit.name(),
        kind: histogram_kind(config, &settings.bounds()),
        sparse: false,
    }
}

fn counter(config: &TenantConfig, name: &str, help: &'static str) -> Metric {
    Metric {
        name: config.processor.span_metrics.full_name(name),
        help,
        unit: "",
        kind: MetricKind::Counter,
        sparse: false,
    }
}
