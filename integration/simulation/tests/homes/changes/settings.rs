//! The settings that a history changes. A new setting of tenants needs a line in one of the lists here.

use std::collections::BTreeMap;
use std::fmt;

use model::TenantId;
use overrides::{Overrides, TenantConfig};
use proptest::prelude::*;
use serde_json::{Value, json};

/// The longest `collection_interval` or `sample_interval`, and the longest `stale_duration` below, in milliseconds.
pub(super) const LONGEST_INTERVAL_MS: u64 = 2_000;
pub(super) const LONGEST_STALE_MS: u64 = 12_000;

/// The settings of a tenant before any change.
const FIRST: &str = r#"{
    "processors": ["span-metrics", "service-graphs"],
    "collection_interval": "2s",
    "sample_interval": "0s",
    "registry": {"stale_duration": "12s"},
    "native_histogram_min_reset_duration": "1s",
    "native_histogram_max_bucket_number": 3,
    "remote_write": [{"url": "https://destination.invalid"}]
}"#;

/// The number of settings at the start of [`VARIED`] that change most often, because they end or move series.
const FREQUENT: usize = 15;

/// Paths below `metrics_generator`, each with a list of values. `spans` and `graphs` stand for the blocks of the
/// processors.
const VARIED: &[(&str, &str)] = &[
    (
        "processors",
        r#"[[], ["span-metrics"], ["span-metrics-count", "host-info"], ["span-metrics-latency", "service-graphs"], ["span-metrics", "service-graphs", "problems"], ["span-metrics", "service-graphs", "requests"]]"#,
    ),
    ("generate_native_histograms", r#"["native", "both"]"#),
    ("max_active_series", "[60, 200, 900]"),
    ("limiter_type", r#"["entity"]"#),
    ("max_active_entities", "[30, 50]"),
    ("home_generator", r#"["node-1", "node-2", "node-3"]"#),
    (
        "registry.external_labels",
        r#"[{"cluster": "prod"}, {"cluster": "test"}]"#,
    ),
    ("registry.instance_label_name", r#"["pod"]"#),
    (
        "spans.metric_names",
        r#"["spanmetrics-connector", "agent"]"#,
    ),
    ("spans.dimensions", r#"[["cluster"]]"#),
    ("spans.calls_dimensions", r#"[["ratio"], ["code"]]"#),
    (
        "spans.histogram_buckets",
        "[[0.004, 0.128], [0.002, 0.004, 0.1, 0.128, 3]]",
    ),
    (
        "spans.relabel_configs",
        r#"[[{"source_labels": ["status_code"], "regex": "STATUS_CODE_(.*)", "target_label": "status_code"}], [{"action": "labeldrop", "regex": "span_name"}], [{"source_labels": ["status_code"], "regex": "STATUS_CODE_(ERROR)", "target_label": "outcome"}, {"action": "labeldrop", "regex": "status_code"}]]"#,
    ),
    ("registry.stale_duration", r#"["1s"]"#),
    ("max_cardinality_per_label", "[4]"),
    ("collection_interval", r#"["1s"]"#),
    ("sample_interval", r#"["2s"]"#),
    ("preset", r#"["low-cost"]"#),
    ("compatibility", r#"["tempo"]"#),
    ("native_histogram_bucket_factor", "[1.01, 4]"),
    ("native_histogram_max_bucket_number", "[0, 1]"),
    ("native_histogram_min_reset_duration", r#"["1h"]"#),
    ("span_name_sanitization", r#"["enabled", "dry_run"]"#),
    ("separate_environments", "[true]"),
    ("separate_namespaces", "[true]"),
    ("stale_on_shutdown", "[true]"),
    ("disable_collection", "[true]"),
    ("remote_write", "[[]]"),
    ("ring_size", "[0, 2]"),
    ("registry.inject_tenant_id_as", r#"["tenant"]"#),
    ("registry.max_label_name_length", "[20]"),
    ("registry.max_label_value_length", "[17]"),
    (
        "processor.host_info.host_identifiers",
        r#"[["service.name"]]"#,
    ),
    ("processor.host_info.metric_name", r#"["hosts"]"#),
    ("spans.calls_metric_name", r#"["my_calls_total"]"#),
    ("spans.dimension_defaults", r#"[{"cluster": "prod"}]"#),
    (
        "spans.dimension_mappings",
        r#"[[{"name": "site", "source_labels": ["cluster"]}]]"#,
    ),
    ("spans.duration_metric_name", r#"["my_duration"]"#),
    ("spans.enable_instance_label", "[false]"),
    ("spans.enable_job_label", "[true]"),
    ("spans.enable_target_info", "[true]"),
    ("spans.enable_tracestate_span_multiplier", "[true]"),
    ("spans.events.dimensions", r#"[["cluster"]]"#),
    ("spans.events.enabled", "[true]"),
    ("spans.events_metric_name", r#"["my_events_total"]"#),
    (
        "spans.exclude_dimensions",
        r#"[["cluster"], ["span.name"]]"#,
    ),
    (
        "spans.filter_policies",
        r#"[[{"exclude": {"match_type": "strict", "attributes": [{"key": "kind", "value": "SPAN_KIND_CLIENT"}]}}]]"#,
    ),
    ("spans.histogram_dimensions", r#"[["ratio"]]"#),
    ("spans.histogram_unit", r#"["ms"]"#),
    ("spans.intrinsic_dimensions.service", "[false]"),
    ("spans.intrinsic_dimensions.span_kind", "[false]"),
    ("spans.intrinsic_dimensions.span_name", "[false]"),
    ("spans.intrinsic_dimensions.status_code", "[false]"),
    ("spans.intrinsic_dimensions.status_message", "[true]"),
    ("spans.namespace", r#"["mine"]"#),
    ("spans.prefer_span_attributes", "[true]"),
    ("spans.resource_metrics_key_attributes", r#"[["host.id"]]"#),
    ("spans.service_label", r#"["app"]"#),
    ("spans.span_multiplier_key", r#"["ratio"]"#),
    ("spans.span_name_label", r#"["operation"]"#),
    ("spans.target_info_excluded_dimensions", r#"[["host.id"]]"#),
    ("spans.target_info_metric_name", r#"["my_info"]"#),
    (
        "spans.target_info_relabel_configs",
        r#"[[{"action": "labeldrop", "regex": "host_id"}]]"#,
    ),
    ("graphs.dimensions", r#"[["cluster"]]"#),
    ("graphs.enable_client_server_prefix", "[true]"),
    ("graphs.enable_failed_label", "[true]"),
    ("graphs.enable_messaging_system_latency_histogram", "[true]"),
    ("graphs.enable_tracestate_span_multiplier", "[true]"),
    ("graphs.enable_unpaired_metrics", "[true]"),
    ("graphs.enable_virtual_node_label", "[true]"),
    ("graphs.histogram_buckets", "[[0.1, 1]]"),
    ("graphs.observe_absent_side", "[true]"),
    (
        "graphs.relabel_configs",
        r#"[[{"action": "labeldrop", "regex": "client"}]]"#,
    ),
    ("graphs.span_multiplier_key", r#"["ratio"]"#),
    ("graphs.span_name_labels", r#"[["server"]]"#),
    ("processor.requests.dimensions", r#"[["cluster"]]"#),
    (
        "processor.requests.dimension_defaults",
        r#"[{"cluster": "prod"}]"#,
    ),
    (
        "processor.requests.dimension_mappings",
        r#"[[{"name": "site", "source_labels": ["cluster"]}]]"#,
    ),
    (
        "processor.requests.enable_tracestate_span_multiplier",
        "[true]",
    ),
    (
        "processor.requests.filter_policies",
        r#"[[{"exclude": {"match_type": "strict", "attributes": [{"key": "status", "value": "STATUS_CODE_ERROR"}]}}]]"#,
    ),
    ("processor.requests.histogram_buckets", "[[0.004, 0.128]]"),
    (
        "processor.requests.relabel_configs",
        r#"[[{"action": "labeldrop", "regex": "endpoint"}]]"#,
    ),
    ("processor.requests.span_multiplier_key", r#"["ratio"]"#),
];

/// Settings that have no effect on how a series begins, ends or is named. A block stands for all its settings.
const WITHOUT_EFFECT: &[&str] = &[
    // Generators only see its result in `processors`.
    "allowed_processors",
    // Generators only see their results in the blocks of the processors.
    "processor.enable_tracestate_span_multiplier",
    "processor.filter_policies",
    "processor.span_multiplier_key",
    // Series only see it as a limit on series. Its pauses take minutes, so the generator has a model test for them.
    "max_billed_samples_per_minute",
    // Only pages show them.
    "price_currency",
    "price_per_million_samples",
    // It decides which spans arrive.
    "ingestion_time_range_slack",
    // They decide which requests have failed.
    "failures",
    // They concern exemplars, recent spans and requests.
    "trace_id_label_name",
    "spans.max_exemplars_per_series",
    "processor.requests.max_exemplars_per_series",
    "processor.local_blocks",
    "remote_write_headers",
    // `collection_interval` replaces it.
    "registry.collection_interval",
    // They decide which spans are a call, and how a side without spans is named. All calls here are pairs.
    "graphs.bridge_internal_spans",
    "graphs.count_unpaired_calls",
    "graphs.database_name_attributes",
    "graphs.database_wait_for_server",
    "graphs.enable_messaging_system_nodes",
    "graphs.filter_policies",
    "graphs.max_external_nodes",
    "graphs.max_items",
    "graphs.max_late_items",
    "graphs.max_queues_and_databases",
    "graphs.name_databases_by_peer",
    "graphs.name_databases_by_system",
    "graphs.pair_any_span_kind",
    "graphs.peer_attributes",
    "graphs.unknown_server_name",
    "graphs.use_http_status",
    "graphs.use_span_links",
    "graphs.virtual_nodes",
    "graphs.wait",
    "graphs.workers",
];

/// Settings of series that come from recent spans, or from long times without a majority, which the model lacks.
const NOT_MODELLED: &[&str] = &[
    "processor.queries",
    "processor.query_metrics_delay",
    "fallback_series",
];

/// A new value for a setting of [`VARIED`].
#[derive(Clone, Copy)]
pub(super) struct Change {
    setting: usize,
    /// The position of the value. The one after the last takes the setting out again.
    value: usize,
}

/// The settings of a tenant that differ from [`FIRST`].
#[derive(Clone, Debug, Default)]
pub(super) struct Document(BTreeMap<usize, Value>);

impl Change {
    pub(super) fn any() -> impl Strategy<Value = Self> {
        let setting = prop_oneof![3 => 0..FREQUENT, 1 => 0..VARIED.len()];
        (setting, 0..60_usize).prop_map(|(setting, value)| Self {
            setting,
            value: value % (values(setting).len() + 1),
        })
    }

    /// Returns the change of a setting to its value at a position.
    pub(super) fn of(path: &str, value: usize) -> Self {
        let setting = VARIED.iter().position(|it| it.0 == path).unwrap();
        Self { setting, value }
    }

    fn value(self) -> Option<Value> {
        values(self.setting).get(self.value).cloned()
    }
}

impl fmt::Debug for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{}: {}",
            VARIED[self.setting].0,
            self.value().unwrap_or_default()
        )
    }
}

impl Document {
    pub(super) fn with(&self, change: Change) -> Self {
        let mut settings = self.0.clone();
        settings.remove(&change.setting);
        settings.extend(change.value().map(|value| (change.setting, value)));
        Self(settings)
    }

    /// Returns the document that an operator would store.
    pub(super) fn json(&self) -> Value {
        let mut block: Value = serde_json::from_str(FIRST).unwrap();
        for (setting, value) in &self.0 {
            let path = full_path(VARIED[*setting].0);
            *path
                .split('.')
                .fold(&mut block, |block, key| &mut block[key]) = value.clone();
        }
        json!({"metrics_generator": block})
    }
}

fn values(setting: usize) -> Vec<Value> {
    serde_json::from_str(VARIED[setting].1).unwrap()
}

fn full_path(path: &str) -> String {
    match path.split_once('.') {
        Some(("spans", key)) => format!("processor.span_metrics.{key}"),
        Some(("graphs", key)) => format!("processor.service_graphs.{key}"),
        _ => path.to_owned(),
    }
}

/// Returns the paths of a block's settings that are not among `listed`.
fn unlisted(path: &str, block: &Value, listed: &[String]) -> Vec<String> {
    let below = block.as_object().filter(|block| !block.is_empty());
    let of = |(key, value): (&String, _)| {
        unlisted(
            format!("{path}.{key}").trim_start_matches('.'),
            value,
            listed,
        )
    };
    match below {
        _ if listed.iter().any(|it| it == path) => Vec::new(),
        Some(below) => below.iter().flat_map(of).collect(),
        None => vec![path.to_owned()],
    }
}

#[test]
fn every_setting_is_varied_or_listed() {
    let defaults = Overrides::fixed(TenantConfig::default())
        .document(None)
        .unwrap();
    let varied = VARIED.iter().map(|(path, _)| path);
    let listed = varied.chain(WITHOUT_EFFECT).chain(NOT_MODELLED);
    let listed: Vec<_> = listed.map(|path| full_path(path)).collect();
    assert_eq!(
        unlisted("", &defaults["metrics_generator"], &listed),
        [""; 0]
    );
    assert!(unlisted("", &defaults["metrics_generator"], &[]).len() >= VARIED.len());
}

/// A value that is rejected would leave the settings as they are, and test nothing.
#[test]
fn every_value_is_accepted() {
    let (overrides, tenant) = (
        Overrides::fixed(TenantConfig::default()),
        TenantId::single(),
    );
    let mut rejected = Vec::new();
    for setting in 0..VARIED.len() {
        for value in 0..=values(setting).len() {
            let document = Document::default().with(Change { setting, value });
            overrides.set_operator_documents(vec![(tenant.clone(), Some(document.json()))]);
            rejected.extend(overrides.rejected(None));
        }
    }
    assert!(rejected.is_empty(), "{rejected:#?}");
}
