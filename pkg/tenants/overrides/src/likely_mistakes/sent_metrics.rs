//! Rules about `write_relabel_configs`, which are tried on the names of the metrics.

use regex::Regex;
use tenant_config::TenantConfig;
use tenant_config::metric_names::MetricNames;
use tenant_config::registry::HistogramMode;
use tenant_config::remote_write::ExportProtocol;
use tenant_config::remote_write::relabel::{RelabelAction, RelabelConfig};
use tenant_config::span_metrics::SpanMetricsConfig;

use super::{Linter, REMOTE_WRITE, Setting};
use crate::incomplete_items::missing_in_rule;

const NAME: &str = "__name__";

/// The counters and gauges whose names no setting changes.
const FIXED_NAMES: [&str; 8] = [
    "traces_service_graph_request_total",
    "traces_service_graph_request_failed_total",
    "traces_service_graph_connection_info",
    "traces_service_graph_unpaired_spans_total",
    "traces_service_graph_dropped_spans_total",
    tenant_config::requests::TOTAL,
    tenant_config::requests::FAILED,
    "traces_problem",
];

/// The histograms whose names no setting changes.
const FIXED_HISTOGRAMS: [&str; 4] = [
    "traces_service_graph_request_server_seconds",
    "traces_service_graph_request_client_seconds",
    "traces_service_graph_request_messaging_system_seconds",
    tenant_config::requests::DURATION,
];

impl Linter<'_> {
    pub(super) fn sent_metrics(&mut self, config: &TenantConfig) {
        for destination in self.root().list(REMOTE_WRITE) {
            let rules = destination.list("write_relabel_configs").into_iter();
            let rules = rules.filter(|rule| missing_in_rule(rule.node).is_none());
            let rules = Vec::from_iter(rules.filter_map(|rule| Some((rule.decode()?, rule))));
            if !rules.is_empty() {
                let protocol = destination.get("protocol").and_then(|it| it.decode());
                let protocol = protocol.unwrap_or_default();
                self.try_rules(&rules, &self.metric_names(config, protocol), protocol);
            }
        }
    }

    /// Returns the names that series can have, whichever processors are on.
    fn metric_names(&self, config: &TenantConfig, protocol: ExportProtocol) -> Vec<String> {
        let mut span_metrics = vec![SpanMetricsConfig::clone(&config.processor.span_metrics)];
        if self.layer.is_shared {
            for metric_names in [MetricNames::Tempo, MetricNames::SpanmetricsConnector] {
                let mut preset = SpanMetricsConfig {
                    metric_names,
                    ..SpanMetricsConfig::default()
                };
                preset.apply_preset(|_| false);
                span_metrics.push(preset);
            }
        }
        let (mut names, mut histograms) = (Vec::new(), Vec::new());
        for it in span_metrics {
            let counters = [
                it.calls_metric_name.as_str(),
                "size_total",
                &it.events_metric_name,
            ];
            names.extend(counters.map(|name| it.full_name(name)));
            histograms.push(it.full_name(&it.duration_metric_name));
            names.push(it.target_info_metric_name);
        }
        histograms.extend(FIXED_HISTOGRAMS.map(str::to_owned));
        let is_exact = !self.layer.is_shared && protocol == ExportProtocol::RemoteWrite;
        let is_only = |mode| is_exact && config.generate_native_histograms == mode;
        for name in histograms
            .iter()
            .filter(|_| !is_only(HistogramMode::Native))
        {
            names.extend(["bucket", "sum", "count"].map(|part| format!("{name}_{part}")));
        }
        if !is_only(HistogramMode::Classic) {
            names.extend(histograms);
        }
        names.extend(FIXED_NAMES.map(str::to_owned));
        names.push(config.processor.host_info.metric_name.clone());
        names.extend(
            config
                .processor
                .queries
                .iter()
                .map(|query| query.name.clone()),
        );
        names
    }

    fn try_rules(
        &mut self,
        rules: &[(RelabelConfig, Setting<'_>)],
        names: &[String],
        protocol: ExportProtocol,
    ) {
        let mut left = Vec::from_iter(names);
        let mut is_renamed = false;
        for (index, (rule, setting)) in rules.iter().enumerate() {
            let keeps = matches!(rule.action, RelabelAction::Keep | RelabelAction::LabelKeep);
            match rule.action {
                RelabelAction::LabelKeep | RelabelAction::LabelDrop => {
                    let Ok(regex) = rule.compile() else { continue };
                    let is_lost = |label| {
                        regex.is_match(label) != keeps
                            && !rules.iter().skip(index).any(|it| may_write(&it.0, label))
                    };
                    let has_buckets = protocol == ExportProtocol::RemoteWrite
                        && left.iter().any(|name| name.ends_with("_bucket"));
                    let (label, what) = if is_lost(NAME) {
                        (NAME, "names of the metrics")
                    } else if has_buckets && is_lost("le") {
                        ("le", "bounds of the buckets")
                    } else {
                        continue;
                    };
                    let must = if keeps { "must" } else { "must not" };
                    self.warn(
                        setting,
                        format!("removes the {what}; regex {must} match {label}"),
                    );
                }
                RelabelAction::Keep | RelabelAction::Drop
                    if rule.source_labels == [NAME] && !is_renamed =>
                {
                    let Ok(regex) = rule.compile() else { continue };
                    let had_any = !left.is_empty();
                    left.retain(|name| regex.is_match(name) == keeps);
                    if !names.iter().any(|name| regex.is_match(name)) {
                        self.unmatched(setting, rule, names);
                    } else if had_any && left.is_empty() {
                        let message = "leaves none of the generated metrics; a series is sent only \
                                       if it matches each keep, and no drop";
                        self.warn(setting, message);
                    }
                }
                _ => is_renamed |= may_write(rule, NAME),
            }
        }
    }

    /// Warns about a `keep` or a `drop` that matches none of the names.
    fn unmatched(&mut self, setting: &Setting<'_>, rule: &RelabelConfig, names: &[String]) {
        let first_match = |pattern: &str| {
            let regex = Regex::new(&format!("(?i){pattern}")).ok()?;
            names
                .iter()
                .find(|name| regex.find(name).is_some_and(|it| !it.is_empty()))
        };
        let near_miss = first_match(&rule.regex.replace(".*", "*").replace('*', ".*"));
        // Tenants of a shared destination may have names of their own, and a drop may be meant for any program.
        let is_certain = !self.layer.is_shared || rule.regex.contains("traces");
        let (effect, example) = match rule.action {
            RelabelAction::Keep => (
                "nothing is sent",
                near_miss.or(names.first().filter(|_| is_certain)),
            ),
            _ => ("nothing is dropped", near_miss),
        };
        if let Some(example) = example {
            let message = format!(
                "matches no metric, so {effect}; regex must match a whole name such as {example}, \
                 and .* stands for any text"
            );
            self.warn(setting, message);
        }
    }
}

fn may_write(rule: &RelabelConfig, label: &str) -> bool {
    let is_mapped = rule.action == RelabelAction::LabelMap && rule.replacement == label;
    is_mapped || rule.target_label == label || rule.target_label.contains('$')
}
