use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use app::config::AppConfig;
use http_api::tempo_metric_names::{NAMES, describe};
use serde_json::{Value, json};
use settings::schema_tree;

use super::schemas::{FLAT_KEYS, WITH_FLAT_KEYS, configuration_schema, runtime_file_schema};

#[test]
fn every_key_of_the_schema_has_a_description() {
    for schema in [configuration_schema(), runtime_file_schema()] {
        let tree = schema_tree::Tree(&schema);
        let all = tree.all();
        assert!(all.len() > 80, "{}", all.len());
        for (path, property) in all {
            assert_ne!(schema_tree::description(tree, property), "", "{path}");
        }
    }
}

/// The defaults in the schema are those of the program, except for secrets.
#[test]
fn schema_has_the_defaults_of_the_process() {
    let schema = configuration_schema();
    let tree = schema_tree::Tree(&schema);
    let defaults = serde_json::to_value(AppConfig::default()).unwrap();
    let mut compared = 0;
    for (path, property) in tree.all() {
        let in_force = defaults.pointer(&format!("/{}", path.replace('.', "/")));
        let (Some(in_force), Some(default)) = (in_force, property.get("default")) else {
            continue;
        };
        if tree.block(property).is_none() {
            assert_eq!(default, in_force, "{path}");
            compared += 1;
        }
    }
    assert!(compared > 70, "{compared}");
}

#[test]
fn schema_accepts_ignored_keys_aliases_and_flat_keys_only() {
    let schema = configuration_schema();
    assert_eq!(schema["additionalProperties"], false);
    let top = &schema["properties"];
    assert_eq!(top["ingester"]["deprecated"], true);
    assert_eq!(top["auth_enabled"]["type"], "boolean");
    assert_eq!(
        top["auth_enabled"]["description"],
        "The same as `multitenancy_enabled`."
    );
    assert_eq!(
        top["http_api_prefix"]["type"],
        json!(["string", "number", "boolean"])
    );
    assert_eq!(top["server"]["default"], Value::Null);
    let types = &schema["$defs"];
    assert_eq!(
        types["ServerConfig"]["properties"]["throughput"]["deprecated"],
        true
    );
    for of_type in WITH_FLAT_KEYS {
        let flat = types[of_type]["patternProperties"].as_object().unwrap();
        assert!(flat.contains_key(FLAT_KEYS), "{of_type}");
    }
}

#[test]
fn every_metric_has_a_unique_name_and_a_description() {
    let described = app::metric_descriptions();
    assert!(described.len() > 40, "{}", described.len());
    for (index, metric) in described.iter().enumerate() {
        assert!(metric.name.starts_with("spanmill_"), "{metric:?}");
        assert!(!metric.help.is_empty(), "{metric:?}");
        assert!(
            described
                .iter()
                .skip(index + 1)
                .all(|other| other.name != metric.name)
        );
    }
}

#[test]
fn each_tempo_name_is_unique_and_derived_from_existing_metrics() {
    let ours: BTreeSet<String> = app::metric_descriptions()
        .into_iter()
        .map(|ours| ours.name)
        .collect();
    for name in NAMES {
        for of in name.of {
            assert!(ours.contains(of.metric), "{}: {}", name.name, of.metric);
        }
    }
    let described = describe();
    let names: BTreeSet<_> = described.iter().map(|metric| &metric.name).collect();
    assert_eq!(names.len(), described.len());
}

/// Names with the prefix of metrics that are not in `/metrics`: labels of generated series, and a
/// metric of `/usage_metrics`.
const OTHER_NAMES: [&str; 3] = [
    "spanmill_fallback",
    "spanmill_instance",
    "spanmill_usage_tracker_spans_received_total",
];

#[test]
fn metrics_in_the_documentation_are_registered() {
    let described = app::metric_descriptions();
    let mut named = 0;
    for file in documents() {
        let text = std::fs::read_to_string(&file).unwrap();
        let words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
        let is_metric = |word: &&str| {
            // A name that ends with an underscore stands for several metrics. A digit begins the version
            // in the name of a package.
            let rest = word.strip_prefix("spanmill_").unwrap_or_default();
            rest.starts_with(char::is_alphabetic)
                && !word.ends_with('_')
                && !OTHER_NAMES.contains(word)
        };
        for word in words.filter(is_metric) {
            named += 1;
            let histogram = ["_bucket", "_sum", "_count"].map(|suffix| word.strip_suffix(suffix));
            let is_named = |name: &str| name == word || histogram.contains(&Some(name));
            assert!(
                described.iter().any(|metric| is_named(&metric.name)),
                "{}: {word} is not registered",
                file.display()
            );
        }
    }
    assert!(named > 100, "{named}");
}

/// Returns the paths of all documentation, alerts and example configurations.
fn documents() -> Vec<PathBuf> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let mut documents = vec![root.join("README.md"), root.join("ARCHITECTURE.md")];
    let mut directories = ["config", "docs", "operations"]
        .map(|name| root.join(name))
        .to_vec();
    while let Some(directory) = directories.pop() {
        for entry in std::fs::read_dir(directory).unwrap() {
            let path = entry.unwrap().path();
            match path.extension().and_then(|extension| extension.to_str()) {
                _ if path.is_dir() => directories.push(path),
                Some("md" | "yaml" | "json") => documents.push(path),
                _ => {}
            }
        }
    }
    documents
}
