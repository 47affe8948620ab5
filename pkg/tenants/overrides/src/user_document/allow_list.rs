//! The allow list of tenants' own settings: the keys whose fields have the mark `tenants_may_set`, and
//! everything below them.

use serde_json::{Map, Value};
use telemetry::Expected;
use tenant_config::marks::settable_by_tenants;

use crate::key_paths::visit_leaves;

/// Returns the dotted paths in a document that tenants may not set, including those that are null.
/// A block around allowed settings is not reported, even if it has the wrong type: decoding the
/// document does that.
pub(crate) fn forbidden_paths(document: &Value) -> Vec<String> {
    let mut forbidden_paths = Vec::new();
    visit_leaves(document, &mut Vec::new(), &mut |keys, _| {
        if !settable_by_tenants().any(|allowed| overlaps(allowed, keys)) {
            forbidden_paths.push(keys.join("."));
        }
    });
    forbidden_paths
}

/// Returns whether a tenant may set the key at a path.
pub fn is_allowed(keys: &[&str]) -> bool {
    settable_by_tenants()
        .any(|allowed| overlaps(allowed, keys) && allowed.split('.').count() <= keys.len())
}

/// Returns whether one path starts with the other. They are compared key by key, because the keys of a
/// document may contain dots.
fn overlaps(allowed: &str, keys: &[&str]) -> bool {
    allowed
        .split('.')
        .zip(keys)
        .all(|(allowed, key)| allowed == *key)
}

/// Returns the part of a document that tenants may set.
pub fn allowed_part(document: &Value) -> Value {
    let mut part = Value::Object(Map::new());
    for path in settable_by_tenants() {
        let value = path
            .split('.')
            .try_fold(document, |value, key| value.get(key));
        let Some(value) = value else { continue };
        let place = path.split('.').try_fold(&mut part, |block, key| {
            Some(
                block
                    .as_object_mut()?
                    .entry(key)
                    .or_insert(Map::new().into()),
            )
        });
        if let Some(place) = place.expected() {
            *place = value.clone();
        }
    }
    part
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use tenant_config::overrides_document::OverridesDocument;

    #[test]
    fn every_allowed_path_exists_in_the_schema() {
        for path in settable_by_tenants() {
            let mut document = Value::Null;
            for key in path.rsplit('.') {
                document = json!({ key: document });
            }
            let place = settings::Place::start_of(&settings::Source::new("test", ""));
            let node = settings::Node::from_json(&document, &place);
            let (_, problems) = settings::decode_partly::<OverridesDocument>(&node, "");
            // The content of an ignored block is not checked.
            assert_eq!(problems.summary(), "", "{path:?}");
            assert_eq!(forbidden_paths(&document), Vec::<String>::new());
        }
    }

    #[test]
    fn rejects_limits_and_destinations_even_as_null() {
        for key in [
            "compatibility",
            "preset",
            "sample_interval",
            "max_active_series",
            "max_active_entities",
            "limiter_type",
            "max_cardinality_per_label",
            "remote_write",
            "remote_write_headers",
            "ring_size",
            "registry",
            "stale_on_shutdown",
            "fallback_series",
        ] {
            for value in [
                json!(1),
                json!([]),
                json!({}),
                json!({"a": null}),
                Value::Null,
            ] {
                let document = json!({"metrics_generator": {key: value}});
                assert_eq!(forbidden_paths(&document).len(), 1, "{document}");
            }
        }
        for document in [
            json!({"ingestion": null}),
            json!({"metrics_generator_max_active_series": 1}),
            json!({"metrics_generator": {"processor": {"service_graphs": {"max_items": null}}}}),
            json!({"metrics_generator": {"processor": {"service_graphs": {"wait": "1h"}}}}),
        ] {
            assert_eq!(forbidden_paths(&document).len(), 1, "{document}");
        }
    }

    #[test]
    fn accepts_null_and_empty_blocks() {
        for document in [
            json!({}),
            json!({"metrics_generator": null}),
            json!({"metrics_generator": {"processor": {}}}),
            json!({"metrics_generator": {"processor": {"span_metrics": null}}}),
            json!({"cost_attribution": {"dimensions": {"a.b": "c"}}}),
            json!({"metrics_generator": {"processor": {"span_metrics": {
                "intrinsic_dimensions": {"service": false}}}}}),
        ] {
            assert_eq!(forbidden_paths(&document), Vec::<String>::new());
        }
    }

    #[test]
    fn tenant_part_contains_only_allowed_settings() {
        let document = json!({"ingestion": {"rate_limit_bytes": 1}, "metrics_generator": {
            "max_active_series": 1, "collection_interval": "15s",
            "processor": {"service_graphs": {"wait": "1s", "dimensions": ["a"]}},
        }});
        let want = json!({"metrics_generator": {
            "collection_interval": "15s",
            "processor": {"service_graphs": {"dimensions": ["a"]}},
        }});
        assert_eq!(allowed_part(&document), want);
    }
}
