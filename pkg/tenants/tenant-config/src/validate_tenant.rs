//! Validates tenant settings beyond what their types check.
//!
//! Problems have paths in the overrides layout, without the tenant.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use api::environments;
use api::processors::Processor;
use patterns::FilterPattern;
use settings::{Problem, duration};

use crate::metric_names::metric_name_problem;
use crate::query_metrics::{MAX_QUERY_METRICS, QueryMetricConfig};
use crate::remote_write::relabel::{RelabelAction, RelabelConfig, is_label_name};
use crate::remote_write::{headers, validate_list};
use crate::shared_settings::{BLOCKS, FILTERS};
use crate::span_metrics::{
    DimensionMapping, FilterPolicy, MatchType, PolicyAttribute, PolicyMatch, SpanMetricsConfig,
};
use crate::{FailuresConfig, TenantConfig};

const MIN_COLLECTION_INTERVAL: Duration = Duration::from_secs(1);

/// Maximum number of buckets in a histogram. Each bucket is one series per label set.
const MAX_BUCKETS: usize = 1_000;

/// Filter keys that are span fields. All others name an attribute.
const FILTER_FIELDS: [&str; 3] = ["kind", "name", "status"];

/// Labels of span metrics whose names cannot be changed.
const FIXED_SPAN_LABELS: [&str; 6] = [
    "span_kind",
    "status_code",
    "status_message",
    "job",
    "instance",
    "le",
];

/// Returns all problems of one layer's settings.
pub fn validate_tenant(config: &TenantConfig) -> Vec<Problem> {
    let mut problems = Found(Vec::new());
    problems.registry(config);
    problems.environment_label(config);
    problems.failures(&config.failures);
    problems.positive(
        "metrics_generator.ingestion_time_range_slack",
        config.ingestion_time_range_slack,
    );
    for (key, problem) in validate_list(&config.remote_write) {
        problems.add(format!("metrics_generator.remote_write{key}"), problem);
    }
    for (name, value) in &config.remote_write_headers {
        let path = format!("metrics_generator.remote_write_headers.{name}");
        if let Err(problem) = headers::parse(name, value.expose()) {
            problems.add(path, problem);
        }
    }

    problems.span_metrics("span_metrics", &config.processor.span_metrics);
    problems.span_metrics("requests", &config.processor.requests.as_span_metrics());

    let path = "metrics_generator.processor.service_graphs";
    let graphs = &config.processor.service_graphs;
    problems.buckets(path, &graphs.histogram_buckets);
    problems.names(&format!("{path}.dimensions"), &graphs.dimensions);
    problems.relabelling(&format!("{path}.relabel_configs"), &graphs.relabel_configs);
    problems.positive(&format!("{path}.wait"), graphs.wait);
    if graphs.max_items == 0 {
        problems.add(format!("{path}.max_items"), "must be above 0");
    }

    // Several processors can have the same list, which is checked once.
    let own = BLOCKS
        .iter()
        .filter_map(|(kind, _)| config.processor.filters(*kind));
    let mut lists = BTreeMap::from_iter(own);
    lists.insert(FILTERS.to_owned(), &config.processor.filter_policies);
    for (path, policies) in lists {
        problems.filters(&format!("metrics_generator.processor.{path}"), policies);
    }

    let path = "metrics_generator.processor.host_info";
    let identifiers = &config.processor.host_info.host_identifiers;
    problems.attributes(&format!("{path}.host_identifiers"), identifiers);
    if config.processor.host_info.metric_name.is_empty() {
        problems.add(format!("{path}.metric_name"), "may not be empty");
    }

    let path = "metrics_generator.processor.local_blocks";
    let local_blocks = &config.processor.local_blocks;
    for (key, value) in [
        (
            "complete_block_timeout",
            local_blocks.complete_block_timeout,
        ),
        ("max_block_duration", local_blocks.max_block_duration),
    ] {
        problems.positive(&format!("{path}.{key}"), value);
    }
    let path = format!("{path}.excluded_attributes");
    problems.names(&path, &local_blocks.excluded_attributes);
    problems.query_metrics(&config.processor.queries);
    problems.0
}

/// Returns the settings of the registry that get in the way of a label that the tenant has switched on. The two may come
/// from different layers, so merged settings need this check again.
pub fn label_conflicts(config: &TenantConfig) -> Vec<Problem> {
    let mut problems = Found(Vec::new());
    problems.environment_label(config);
    problems.0
}

/// Warns about query metrics without recent spans. Checked on the merged settings, because the queries
/// and the processor may come from different layers.
pub fn query_metrics_warning(config: &TenantConfig) -> Option<String> {
    let has_spans = config.processors.contains(Processor::LocalBlocks);
    (!config.processor.queries.is_empty() && !has_spans).then(|| {
        "processor.queries has no effect, because the processor local-blocks is not enabled"
            .to_owned()
    })
}

/// Warns if series become stale before they are collected. Checked on the merged settings, because
/// the two durations may come from different layers.
pub fn staleness_warning(config: &TenantConfig) -> Option<String> {
    let registry = &config.registry;
    let interval = config.sample_interval();
    let key = match interval == config.collection_interval {
        true => "collection_interval",
        false => "sample_interval",
    };
    (registry.stale_duration < interval).then(|| {
        format!(
            "registry.stale_duration ({}) is shorter than {key} ({}): series without \
             new spans end before they are collected",
            duration::format(registry.stale_duration),
            duration::format(interval)
        )
    })
}

/// Returns the first problem of a histogram's bounds, with the item that has it, such as `[2]`.
fn buckets_problem(buckets: &[f64]) -> Option<(String, String)> {
    let count = buckets.len();
    if count == 0 {
        return Some((String::new(), "needs at least one bound".to_owned()));
    }
    if count > MAX_BUCKETS {
        let message = format!("has {count} bounds; at most {MAX_BUCKETS} are accepted");
        return Some((String::new(), message));
    }
    let mut below = f64::NEG_INFINITY;
    for (index, &bound) in buckets.iter().enumerate() {
        let message = if !bound.is_finite() {
            "must be a finite number; the bucket +Inf is always there".to_owned()
        } else if bound <= below {
            format!("{bound} is not above the bound before it ({below})")
        } else {
            below = bound;
            continue;
        };
        return Some((format!("[{index}]"), message));
    }
    None
}

struct Found(Vec<Problem>);

impl Found {
    fn add(&mut self, path: impl Into<String>, message: impl Into<String>) {
        self.0.push(Problem::new(path, message));
    }

    fn registry(&mut self, config: &TenantConfig) {
        let registry = &config.registry;
        if config.collection_interval < MIN_COLLECTION_INTERVAL {
            self.add(
                "metrics_generator.collection_interval",
                format!(
                    "{} is below the minimum of 1s",
                    duration::format(config.collection_interval)
                ),
            );
        }
        let path = "metrics_generator.registry";
        self.positive(&format!("{path}.stale_duration"), registry.stale_duration);
        for (key, length) in [
            ("max_label_name_length", registry.max_label_name_length),
            ("max_label_value_length", registry.max_label_value_length),
        ] {
            if length == 0 {
                self.add(format!("{path}.{key}"), "must be above 0");
            }
        }
        for name in registry.external_labels.keys() {
            let label = format!("{path}.external_labels.{name}");
            self.label_name(label, name);
        }
        for (key, name) in [
            ("inject_tenant_id_as", &registry.inject_tenant_id_as),
            ("instance_label_name", &registry.instance_label_name),
        ] {
            if !name.is_empty() {
                self.label_name(format!("{path}.{key}"), name);
            }
        }
        self.label_name(
            "metrics_generator.trace_id_label_name".to_owned(),
            &config.trace_id_label_name,
        );
        let price = config.price_per_million_samples;
        if !(price >= 0.0 && price.is_finite()) {
            self.add(
                "metrics_generator.price_per_million_samples",
                format!("{price} is not accepted; expected 0 or more"),
            );
        }
        let factor = config.native_histogram_bucket_factor;
        if !(factor > 1.0 && factor.is_finite()) {
            self.add(
                "metrics_generator.native_histogram_bucket_factor",
                format!("{factor} is not accepted; expected a number above 1"),
            );
        }
    }

    /// Rejects settings that would keep an environment from having its own series, and so its own verdict. A label set
    /// with the value of an external label shares its series with the one that lacks the label.
    fn environment_label(&mut self, config: &TenantConfig) {
        let registry = &config.registry;
        let label = environments::LABEL;
        let conflicts = [
            (
                registry
                    .external_labels
                    .get(label)
                    .is_some_and(|value| !value.is_empty()),
                "rename or remove registry.external_labels.environment",
            ),
            (
                registry.inject_tenant_id_as == label,
                "change registry.inject_tenant_id_as",
            ),
            (
                registry.instance_label_name == label,
                "change registry.instance_label_name",
            ),
            (
                registry.max_label_name_length < label.len(),
                "raise registry.max_label_name_length",
            ),
        ];
        for (is_conflict, advice) in conflicts {
            if is_conflict && config.separate_environments {
                self.add(
                    "metrics_generator.separate_environments",
                    format!("needs the label `{label}` for itself; an operator must {advice}"),
                );
            }
        }
    }

    fn span_metrics(&mut self, block: &str, config: &SpanMetricsConfig) {
        let path = &format!("metrics_generator.processor.{block}");
        self.buckets(path, &config.histogram_buckets);
        for (key, names) in [
            ("dimensions", &config.dimensions),
            ("calls_dimensions", &config.calls_dimensions),
            ("histogram_dimensions", &config.histogram_dimensions),
            ("events.dimensions", &config.events.dimensions),
            ("exclude_dimensions", &config.exclude_dimensions),
            (
                "resource_metrics_key_attributes",
                &config.resource_metrics_key_attributes,
            ),
        ] {
            self.names(&format!("{path}.{key}"), names);
        }
        self.mappings(path, &config.dimension_mappings);
        self.relabelling(&format!("{path}.relabel_configs"), &config.relabel_configs);
        self.relabelling(
            &format!("{path}.target_info_relabel_configs"),
            &config.target_info_relabel_configs,
        );

        let mut labels = BTreeSet::from(FIXED_SPAN_LABELS);
        for (key, label) in [
            ("span_name_label", &config.span_name_label),
            ("service_label", &config.service_label),
        ] {
            self.label_name(format!("{path}.{key}"), label);
            if !labels.insert(label) {
                let message =
                    format!("{label:?} is also the name of another label of span metrics");
                self.add(format!("{path}.{key}"), message);
            }
        }
        if !config.namespace.is_empty() {
            let namespace = config.namespace.replace(['.', '-'], "_");
            self.metric_name(format!("{path}.namespace"), &namespace);
        }
        let mut names = BTreeSet::from(["size_total"]);
        for (key, name) in [
            ("calls_metric_name", &config.calls_metric_name),
            ("duration_metric_name", &config.duration_metric_name),
            ("events_metric_name", &config.events_metric_name),
            ("target_info_metric_name", &config.target_info_metric_name),
        ] {
            self.metric_name(format!("{path}.{key}"), name);
            if !names.insert(name) {
                let message = format!("{name:?} is also the name of another span metric");
                self.add(format!("{path}.{key}"), message);
            }
        }
    }

    /// Checks rules that apply before spans are counted.
    fn relabelling(&mut self, path: &str, rules: &[RelabelConfig]) {
        use RelabelAction::{Drop, DropEqual, Keep, KeepEqual};
        for (index, rule) in rules.iter().enumerate() {
            let path = format!("{path}[{index}]");
            let mut labels = rule.source_labels.iter().chain([&rule.target_label]);
            if matches!(rule.action, Drop | DropEqual | Keep | KeepEqual) {
                self.add(
                    path,
                    "cannot drop series; use filter_policies or write_relabel_configs",
                );
            } else if labels.any(|label| label == "__name__" || label == "le") {
                self.add(
                    path,
                    "has neither __name__ nor le; use write_relabel_configs",
                );
            } else if let Err(problem) = rule.compile() {
                self.add(path, problem);
            }
        }
    }

    fn metric_name(&mut self, path: String, name: &str) {
        if let Some(problem) = metric_name_problem(name) {
            self.add(path, problem);
        }
    }

    fn query_metrics(&mut self, queries: &[QueryMetricConfig]) {
        let path = "metrics_generator.processor.queries";
        if queries.len() > MAX_QUERY_METRICS {
            let count = queries.len();
            self.add(
                path,
                format!("has {count} queries; at most {MAX_QUERY_METRICS} are accepted"),
            );
            return;
        }
        let mut names = BTreeSet::new();
        for (index, query) in queries.iter().enumerate() {
            if let Some(problem) = query.name_problem() {
                self.add(format!("{path}[{index}].name"), problem);
            } else if !names.insert(&query.name) {
                let problem = format!("{:?} is also the name of another query", query.name);
                self.add(format!("{path}[{index}].name"), problem);
            }
            if let Err(problem) = query.parse() {
                self.add(format!("{path}[{index}].query"), problem);
            }
        }
    }

    fn positive(&mut self, path: &str, value: Duration) {
        if value.is_zero() {
            self.add(path, "must be longer than 0s");
        }
    }

    fn label_name(&mut self, path: String, name: &str) {
        if !is_label_name(name) {
            self.add(
                path,
                format!(
                    "{name:?} is not a label name: letters, digits and _ are accepted, and no digit \
                     first"
                ),
            );
        } else if name == "__name__" {
            self.add(path, "the label \"__name__\" is the name of the metric");
        } else if name == crate::FALLBACK_LABEL {
            self.add(
                path,
                format!("the label {name:?} is reserved for fallback series; choose another name"),
            );
        }
    }

    /// Checks a list of attributes that may not be empty.
    fn attributes(&mut self, path: &str, names: &[String]) {
        if names.is_empty() {
            self.add(path, "needs at least one attribute");
        }
        self.names(path, names);
    }

    fn names(&mut self, path: &str, names: &[String]) {
        for (index, name) in names.iter().enumerate() {
            if name.is_empty() {
                self.add(format!("{path}[{index}]"), "may not be empty");
            }
        }
    }

    fn buckets(&mut self, path: &str, buckets: &[f64]) {
        if let Some((item, message)) = buckets_problem(buckets) {
            self.add(format!("{path}.histogram_buckets{item}"), message);
        }
    }

    fn mappings(&mut self, path: &str, mappings: &[DimensionMapping]) {
        for (index, mapping) in mappings.iter().enumerate() {
            let path = format!("{path}.dimension_mappings[{index}]");
            if mapping.name.is_empty() {
                self.add(format!("{path}.name"), "may not be empty");
            }
            self.attributes(&format!("{path}.source_labels"), &mapping.source_labels);
            if mapping.first_present && !mapping.join.is_empty() {
                self.add(
                    format!("{path}.join"),
                    "has no effect with first_present: remove one of them",
                );
            }
        }
    }

    fn filters(&mut self, path: &str, policies: &[FilterPolicy]) {
        for (index, policy) in policies.iter().enumerate() {
            let path = format!("{path}[{index}]");
            let sides = [
                ("include", &policy.include),
                ("include_any", &policy.include_any),
                ("exclude", &policy.exclude),
            ];
            if sides.iter().all(|(_, spans)| spans.is_none()) {
                self.add(path, "needs include or exclude");
                continue;
            }
            for (side, spans) in sides {
                if let Some(spans) = spans {
                    self.policy_match(&format!("{path}.{side}"), spans);
                }
            }
        }
    }

    fn failures(&mut self, config: &FailuresConfig) {
        for (list, rules) in [("include", &config.include), ("exclude", &config.exclude)] {
            for (index, rule) in rules.iter().enumerate() {
                self.policy_match(&format!("{}.{list}[{index}]", FailuresConfig::PATH), rule);
            }
        }
    }

    fn policy_match(&mut self, path: &str, spans: &PolicyMatch) {
        for (index, PolicyAttribute { key, value }) in spans.attributes.iter().enumerate() {
            let path = format!("{path}.attributes[{index}]");
            let attribute = key
                .strip_prefix("span.")
                .or_else(|| key.strip_prefix("resource."));
            if attribute.is_none_or(str::is_empty) && !FILTER_FIELDS.contains(&key.as_str()) {
                self.add(
                    format!("{path}.key"),
                    format!(
                        "{key:?} is not accepted; expected span. or resource. before an attribute, \
                         or one of kind, name, status"
                    ),
                );
            }
            if spans.match_type == MatchType::Regex
                && let Err(error) = FilterPattern::validate(&value.to_string())
            {
                self.add(format!("{path}.value"), error.to_string());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn separate_environments_need_their_label() {
        let mut config = TenantConfig::default();
        let (registry, label) = (&mut config.registry, || environments::LABEL.to_owned());
        registry
            .external_labels
            .insert(label(), "production".to_owned());
        (registry.inject_tenant_id_as, registry.instance_label_name) = (label(), label());
        registry.max_label_name_length = 10;
        assert_eq!(validate_tenant(&config).len(), 0);
        config.separate_environments = true;
        assert_eq!(validate_tenant(&config).len(), 4);
    }

    #[test]
    fn label_of_fallback_series_is_reserved() {
        let (mut config, label) = (TenantConfig::default(), || crate::FALLBACK_LABEL.to_owned());
        let registry = &mut config.registry;
        registry.external_labels.insert(label(), "a".to_owned());
        (registry.inject_tenant_id_as, registry.instance_label_name) = (label(), label());
        assert_eq!(validate_tenant(&config).len(), 3);
    }
}
