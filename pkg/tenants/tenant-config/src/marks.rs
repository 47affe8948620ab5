//! Annotations at the fields of a tenant's settings, and the lists of keys that are derived from them.
//!
//! A field gets a mark with `#[schemars(transform = empty_inherits)]` or another function of this module. The mark is
//! a keyword in the field's JSON schema, which is read once.

use std::sync::LazyLock;

use schemars::Schema;
use serde_json::json;
use settings::schema_tree::Tree;

use crate::form::{AttributeScope, Group};
use crate::overrides_document::OverridesDocument;

/// The keywords of all marks. Published schemas leave them out.
pub const KEYWORDS: [&str; 4] = [TENANTS_MAY_SET, EMPTY_INHERITS, NAMES_ATTRIBUTES, EXAMPLE];

pub(crate) const TENANTS_MAY_SET: &str = "x-tenants-may-set";
pub(crate) const NAMES_ATTRIBUTES: &str = "x-names-attributes";
pub(crate) const EXAMPLE: &str = "x-example";
const EMPTY_INHERITS: &str = "x-empty-inherits";

static MARKED: LazyLock<MarkedPaths> = LazyLock::new(MarkedPaths::from_schema);

/// The dotted paths of the keys with each mark.
struct MarkedPaths {
    tenants_may_set: Vec<String>,
    empty_inherits: Vec<String>,
}

impl MarkedPaths {
    fn from_schema() -> Self {
        let schema = schemars::schema_for!(OverridesDocument);
        let mut keys = Tree(schema.as_value()).all();
        // The API returns a tenant's settings in this order.
        keys.sort_by_cached_key(|(path, _)| {
            let block = path.split('.').next().map(str::to_owned);
            (block, path.split('.').count(), path.clone())
        });
        let with = |keyword: &str| {
            let marked = keys.iter().filter(|(_, it)| it.get(keyword).is_some());
            Vec::from_iter(marked.map(|(path, _)| path.clone()))
        };
        Self {
            tenants_may_set: with(TENANTS_MAY_SET),
            empty_inherits: with(EMPTY_INHERITS),
        }
    }
}

/// Marks a key that tenants may set themselves, with everything below it. Only operators can set other keys.
/// The key gets a control with this name in a group of the tenants' [form](crate::form).
///
/// Limits and destinations must never have this mark.
pub(crate) fn tenants_may_set(group: Group, name: &'static str) -> impl FnMut(&mut Schema) {
    move |field| {
        let control = json!({"group": group, "name": name});
        field.insert(TENANTS_MAY_SET.to_owned(), control);
    }
}

/// Marks a key whose values are names of attributes. The form suggests those that the tenant sends.
pub(crate) fn names_attributes(field: &mut Schema) {
    field.insert(NAMES_ATTRIBUTES.to_owned(), json!(AttributeScope::Any));
}

/// As [`names_attributes`], for a key that reads only the attributes of resources.
pub(crate) fn names_resource_attributes(field: &mut Schema) {
    field.insert(NAMES_ATTRIBUTES.to_owned(), json!(AttributeScope::Resource));
}

/// Adds an example to a key that the form shows as YAML.
pub(crate) fn example(yaml: &'static str) -> impl FnMut(&mut Schema) {
    move |field| drop(field.insert(EXAMPLE.to_owned(), yaml.into()))
}

/// Marks a key for which 0 or empty text means "not set in this layer", as in Tempo.
pub(crate) fn empty_inherits(field: &mut Schema) {
    field.insert(EMPTY_INHERITS.to_owned(), true.into());
}

/// Returns the dotted paths of the keys that tenants may set themselves.
pub fn settable_by_tenants() -> impl Iterator<Item = &'static str> {
    MARKED.tenants_may_set.iter().map(String::as_str)
}

/// Returns the dotted paths of the keys for which 0 or empty text inherits the value of the weaker layers.
pub fn inheriting_if_empty() -> impl Iterator<Item = &'static str> {
    MARKED.empty_inherits.iter().map(String::as_str)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    /// The user-configurable overrides of Tempo 2.10, their equivalents for `requests` and for all processors, and rules for failures.
    const SETTABLE: &[&str] = &[
        "cost_attribution.dimensions",
        "forwarders",
        "metrics_generator.collection_interval",
        "metrics_generator.disable_collection",
        "metrics_generator.generate_native_histograms",
        "metrics_generator.ingestion_time_range_slack",
        "metrics_generator.native_histogram_bucket_factor",
        "metrics_generator.native_histogram_max_bucket_number",
        "metrics_generator.native_histogram_min_reset_duration",
        "metrics_generator.processors",
        "metrics_generator.separate_environments",
        "metrics_generator.separate_namespaces",
        "metrics_generator.span_name_sanitization",
        "metrics_generator.trace_id_label_name",
        "metrics_generator.failures.exclude",
        "metrics_generator.failures.include",
        "metrics_generator.processor.enable_tracestate_span_multiplier",
        "metrics_generator.processor.filter_policies",
        "metrics_generator.processor.span_multiplier_key",
        "metrics_generator.processor.host_info.host_identifiers",
        "metrics_generator.processor.host_info.metric_name",
        "metrics_generator.processor.requests.dimension_mappings",
        "metrics_generator.processor.requests.dimensions",
        "metrics_generator.processor.requests.enable_tracestate_span_multiplier",
        "metrics_generator.processor.requests.filter_policies",
        "metrics_generator.processor.requests.histogram_buckets",
        "metrics_generator.processor.requests.span_multiplier_key",
        "metrics_generator.processor.service_graphs.dimensions",
        "metrics_generator.processor.service_graphs.enable_client_server_prefix",
        "metrics_generator.processor.service_graphs.enable_messaging_system_latency_histogram",
        "metrics_generator.processor.service_graphs.enable_tracestate_span_multiplier",
        "metrics_generator.processor.service_graphs.enable_virtual_node_label",
        "metrics_generator.processor.service_graphs.filter_policies",
        "metrics_generator.processor.service_graphs.histogram_buckets",
        "metrics_generator.processor.service_graphs.peer_attributes",
        "metrics_generator.processor.service_graphs.span_multiplier_key",
        "metrics_generator.processor.span_metrics.dimension_mappings",
        "metrics_generator.processor.span_metrics.dimensions",
        "metrics_generator.processor.span_metrics.enable_instance_label",
        "metrics_generator.processor.span_metrics.enable_target_info",
        "metrics_generator.processor.span_metrics.enable_tracestate_span_multiplier",
        "metrics_generator.processor.span_metrics.filter_policies",
        "metrics_generator.processor.span_metrics.histogram_buckets",
        "metrics_generator.processor.span_metrics.intrinsic_dimensions",
        "metrics_generator.processor.span_metrics.intrinsic_dimensions.service",
        "metrics_generator.processor.span_metrics.intrinsic_dimensions.span_name",
        "metrics_generator.processor.span_metrics.intrinsic_dimensions.span_kind",
        "metrics_generator.processor.span_metrics.intrinsic_dimensions.status_code",
        "metrics_generator.processor.span_metrics.intrinsic_dimensions.status_message",
        "metrics_generator.processor.span_metrics.span_multiplier_key",
        "metrics_generator.processor.span_metrics.target_info_excluded_dimensions",
    ];

    /// The list is a security boundary, so a new key in it needs this second edit. That includes a new
    /// field of a marked block.
    #[test]
    fn tenants_may_set_exactly_these_keys() {
        let schema = schemars::schema_for!(OverridesDocument);
        let all = Tree(schema.as_value()).all();
        let mut settable = Vec::new();
        for marked in settable_by_tenants() {
            let inside = format!("{marked}.");
            let paths = all.iter().map(|(path, _)| path.as_str());
            settable.push(marked);
            settable.extend(paths.filter(|path| path.starts_with(&inside)));
        }
        assert_eq!(settable, SETTABLE);
    }

    /// A tenant that may set a list may set every key of its items.
    #[test]
    fn tenants_may_set_exactly_these_keys_of_items() {
        let schema = schemars::schema_for!(OverridesDocument);
        let all = Tree(schema.as_value()).all();
        let items = all.iter().filter_map(|(path, _)| path.split_once('['));
        let keys: BTreeSet<_> = items
            .filter(|(list, _)| SETTABLE.contains(list))
            .filter_map(|(_, inside)| inside.rsplit('.').next())
            .collect();
        let of_mappings = ["name", "source_labels", "join", "first_present"];
        let of_policies = [
            "include",
            "include_any",
            "exclude",
            "match_type",
            "attributes",
            "key",
            "value",
        ];
        assert_eq!(keys, of_mappings.into_iter().chain(of_policies).collect());
    }

    /// Layers look keys up by their path, so a mark inside a list or a map would do nothing.
    #[test]
    fn no_mark_is_inside_a_list_or_a_map() {
        for path in settable_by_tenants().chain(inheriting_if_empty()) {
            assert!(!path.contains(['[', '*']), "{path}");
        }
    }
}
