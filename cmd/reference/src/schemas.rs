//! Generates the JSON schemas of the configuration file and of the runtime file from the types of the
//! settings.

use app::config::AppConfig;
use app::config::ignored_tempo_settings::IGNORED;
use overrides::RuntimeFileDocument;
use schemars::schema_for;
use serde_json::{Map, Value, json};
use settings::schema_tree;
use tenant_config::marks;

/// Alternative key names: the type, the alternative name, and the real key.
const ALIASES: [(&str, &str, &str); 3] = [
    ("AppConfig", "auth_enabled", "multitenancy_enabled"),
    (
        "SpanMetricsConfig",
        "dimension_mapings",
        "dimension_mappings",
    ),
    ("HostInfoConfig", "host_identifies", "host_identifiers"),
];

/// Types that accept the keys of Tempo's flat overrides format.
pub(super) const WITH_FLAT_KEYS: [&str; 2] = ["OverridesConfig", "Overrides"];

/// Pattern of those keys.
pub(super) const FLAT_KEYS: &str =
    "^((metrics_generator|ingestion|compaction|block|max|parquet)_.*|unsafe_query_hints)$";

/// Types whose other keys are ignored.
const PARTLY_READ: [&str; 3] = [
    "QueryFrontend",
    "QueryFrontendMetrics",
    "QueryFrontendSearch",
];

/// Returns the JSON schema of the configuration file.
pub(crate) fn configuration_schema() -> Value {
    let mut schema = schema_for!(AppConfig).to_value();
    for (blocks, keys) in IGNORED {
        if let Some(properties) = schema_tree::block_mut(&mut schema, blocks) {
            for key in keys {
                let ignored = "Without effect: a key of Tempo that does not concern spanmill.";
                properties.insert(
                    (*key).to_owned(),
                    json!({"description": ignored, "deprecated": true}),
                );
            }
        }
    }
    add_foreign_kafka_keys(&mut schema);
    complete_schema(schema)
}

/// Adds the keys for Kafka that are translated or removed before the file is decoded.
fn add_foreign_kafka_keys(schema: &mut Value) {
    if let Some(properties) = schema_tree::block_mut(schema, &[]) {
        let about = "Tempo's Kafka topic. It is read unless `distributor.receivers.kafka` is set.";
        properties.insert("ingest".to_owned(), json!({"description": about}));
    }
    // The type of `aws_msk` is shared with remote write, which accepts no further keys.
    for path in kafka::config::foreign_keys().filter(|path| !path.contains("aws_msk")) {
        let path: Vec<_> = kafka::config::RECEIVER
            .into_iter()
            .chain(path.split('.'))
            .collect();
        if let Some((key, blocks)) = path.split_last()
            && let Some(properties) = schema_tree::block_mut(schema, blocks)
        {
            let about = "A key of the Collector that has a newer name, or no effect in spanmill.";
            properties.insert(
                (*key).to_owned(),
                json!({"description": about, "deprecated": true}),
            );
        }
    }
}

/// Returns the JSON schema of the runtime file.
pub(crate) fn runtime_file_schema() -> Value {
    complete_schema(schema_for!(RuntimeFileDocument).to_value())
}

/// Adds what the types cannot express: unknown keys are errors, and some keys have alternative
/// names.
fn complete_schema(mut schema: Value) -> Value {
    complete_type("AppConfig", &mut schema);
    if let Some(types) = schema.get_mut("$defs").and_then(Value::as_object_mut) {
        for (name, of_type) in types {
            complete_type(name, of_type);
        }
    }
    accept_unquoted_text(&mut schema);
    schema
}

/// Accepts numbers and booleans for text settings, because YAML allows `username: 007` without
/// quotes.
fn accept_unquoted_text(schema: &mut Value) {
    match schema {
        Value::Object(fields) => {
            let is_text = fields.get("type").is_some_and(|of| of == "string");
            if is_text && !fields.contains_key("const") && !fields.contains_key("enum") {
                fields.insert("type".to_owned(), json!(["string", "number", "boolean"]));
            }
            fields.values_mut().for_each(accept_unquoted_text);
        }
        Value::Array(items) => items.iter_mut().for_each(accept_unquoted_text),
        _ => {}
    }
}

fn complete_type(name: &str, of_type: &mut Value) {
    let Some(of_type) = of_type.as_object_mut() else {
        return;
    };
    let Some(properties) = of_type.get_mut("properties").and_then(Value::as_object_mut) else {
        return;
    };
    for property in properties.values_mut().filter_map(Value::as_object_mut) {
        // Each key of a block already has its own default.
        if property.get("default").is_some_and(Value::is_object) {
            property.shift_remove("default");
        }
        property.retain(|keyword, _| !marks::KEYWORDS.contains(&keyword.as_str()));
    }
    add_aliases(name, properties);
    let accepts_others = PARTLY_READ.contains(&name);
    of_type.insert("additionalProperties".to_owned(), accepts_others.into());
    if WITH_FLAT_KEYS.contains(&name) {
        let flat = json!({FLAT_KEYS: {"description": "A key of Tempo's flat overrides."}});
        of_type.insert("patternProperties".to_owned(), flat);
    }
}

fn add_aliases(name: &str, properties: &mut Map<String, Value>) {
    for (of_type, alias, key) in ALIASES {
        if of_type == name
            && let Some(mut property) = properties.get(key).cloned()
            && let Some(fields) = property.as_object_mut()
        {
            fields.insert(
                "description".to_owned(),
                format!("The same as `{key}`.").into(),
            );
            fields.insert("deprecated".to_owned(), Value::Bool(true));
            properties.insert(alias.to_owned(), property);
        }
    }
}
