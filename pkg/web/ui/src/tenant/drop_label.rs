//! The override that removes a label from a tenant's series.

use std::collections::BTreeMap;

use api::tenants::{DropLabelsEstimate, EffectiveSetting};
use serde_json::Value;

use crate::yaml;

const SPAN_METRICS: &str = "metrics_generator.processor.span_metrics";
const REQUESTS: &str = "metrics_generator.processor.requests";
const SERVICE_GRAPHS: &str = "metrics_generator.processor.service_graphs";
/// The lists of attributes that become labels of span metrics.
const DIMENSION_LISTS: [&str; 4] = [
    "dimensions",
    "calls_dimensions",
    "histogram_dimensions",
    "events.dimensions",
];
/// Span fields that have a setting of the same name in `intrinsic_dimensions`.
const INTRINSIC: [&str; 3] = ["span_kind", "status_code", "status_message"];

/// The way to remove labels.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Override {
    /// The YAML for the runtime file; none if no setting removes any of the labels.
    pub(super) yaml: Option<String>,
    /// Notes, such as labels that a metric keeps.
    pub(super) notes: Vec<String>,
    /// Settings that the tenant made through the API, which has precedence over the file.
    pub(super) set_by_tenant: Vec<String>,
}

/// The settings that change, by dotted path, with their values as YAML.
struct Changes<'a> {
    settings: &'a [EffectiveSetting],
    labels: &'a [String],
    values: BTreeMap<String, String>,
    notes: Vec<String>,
}

/// Finds the settings that give series the labels.
pub(super) fn override_for(
    tenant: &str,
    drop: &DropLabelsEstimate,
    settings: &[EffectiveSetting],
) -> Override {
    let mut changes = Changes {
        settings,
        labels: &drop.labels,
        values: BTreeMap::new(),
        notes: Vec::new(),
    };
    let metrics = || drop.families.iter().flat_map(|family| &family.metrics);
    let has = |prefix: &str| metrics().any(|metric| metric.starts_with(prefix));
    let namespace = changes.name("namespace", "traces_spanmetrics");
    let names = [
        changes.name("calls_metric_name", "calls_total"),
        changes.name("duration_metric_name", "latency"),
        changes.name("events_metric_name", "events_total"),
        "size_total".to_owned(),
    ];
    if names.iter().any(|name| match namespace.as_str() {
        "" => has(name),
        namespace => has(&format!("{}_{name}", namespace.replace(['.', '-'], "_"))),
    }) {
        changes.span_metrics();
    }
    if has("traces_requests_") {
        changes.requests();
    }
    if has("traces_service_graph_") {
        changes.service_graphs();
    }
    let target_info = changes.name("target_info_metric_name", "traces_target_info");
    if has(&target_info) {
        changes.notes.push(format!(
            "{target_info} has a label for each resource attribute. Name the attribute in \
             {SPAN_METRICS}.target_info_excluded_dimensions to remove it."
        ));
    }
    for EffectiveSetting { path, layer, .. } in settings {
        if layer == "operator" && changes.values.contains_key(path) {
            changes.notes.push(format!(
                "An operator has set {path} through the API, which takes precedence over the \
                 file. Change it with spanmillctl overrides set."
            ));
        }
    }
    let is_by_tenant = |path: &&String| {
        let mut settings = settings.iter();
        settings.any(|setting| &setting.path == *path && setting.layer == "api")
    };
    Override {
        set_by_tenant: changes
            .values
            .keys()
            .filter(is_by_tenant)
            .cloned()
            .collect(),
        yaml: (!changes.values.is_empty()).then(|| document(tenant, &changes.values)),
        notes: changes.notes,
    }
}

impl Changes<'_> {
    /// Returns the value of a setting as JSON, with the changes so far.
    fn current(&self, path: &str) -> Option<&str> {
        let setting = self.settings.iter().find(|setting| setting.path == path);
        let value = self
            .values
            .get(path)
            .or(setting.map(|setting| &setting.value));
        value.map(String::as_str)
    }

    /// Returns a name in the settings of span metrics, or `default` if a node does not report the key.
    fn name(&self, key: &str, default: &str) -> String {
        let value = self.current(&format!("{SPAN_METRICS}.{key}"));
        let name = value.and_then(|value| serde_json::from_str(value).ok());
        name.unwrap_or_else(|| default.to_owned())
    }

    fn span_metrics(&mut self) {
        let service = self.name("service_label", "service");
        let span_name = self.name("span_name_label", "span_name");
        let mappings = format!("{SPAN_METRICS}.dimension_mappings");
        for label in self.labels {
            let path = match label.as_str() {
                _ if *label == service => {
                    self.notes.push(format!(
                        "Without {service} there are no numbers for each service any more."
                    ));
                    format!("{SPAN_METRICS}.intrinsic_dimensions.service")
                }
                _ if *label == span_name => {
                    format!("{SPAN_METRICS}.intrinsic_dimensions.span_name")
                }
                intrinsic if INTRINSIC.contains(&intrinsic) => {
                    format!("{SPAN_METRICS}.intrinsic_dimensions.{intrinsic}")
                }
                "instance" => format!("{SPAN_METRICS}.enable_instance_label"),
                "job" => {
                    self.notes.push(
                        "Span metrics have job as long as enable_target_info or enable_job_label is on.".to_owned(),
                    );
                    continue;
                }
                _ => {
                    let mut is_dimension = false;
                    for list in DIMENSION_LISTS {
                        let path = format!("{SPAN_METRICS}.{list}");
                        is_dimension |= self.remove_from(&path, &[label], Value::as_str);
                    }
                    let is_mapped = self.remove_from(&mappings, &[label], mapped_name);
                    if !is_dimension && !is_mapped {
                        self.notes.push(format!(
                            "No setting of span metrics makes the label {label}."
                        ));
                    }
                    continue;
                }
            };
            self.values.insert(path, "false".to_owned());
        }
    }

    fn requests(&mut self) {
        for label in self.labels {
            let is_dimension =
                self.remove_from(&format!("{REQUESTS}.dimensions"), &[label], Value::as_str);
            let mappings = format!("{REQUESTS}.dimension_mappings");
            if !self.remove_from(&mappings, &[label], mapped_name) && !is_dimension {
                self.notes.push(format!("To remove {label} from requests, add a labeldrop rule to {REQUESTS}.relabel_configs."));
            }
        }
    }

    fn service_graphs(&mut self) {
        let dimensions = format!("{SERVICE_GRAPHS}.dimensions");
        for label in self.labels {
            if label == "virtual_node" || label == "failed" {
                let path = format!("{SERVICE_GRAPHS}.enable_{label}_label");
                self.values.insert(path, "false".to_owned());
                continue;
            }
            // With enable_client_server_prefix one dimension makes both labels.
            let plain = label
                .strip_prefix("client_")
                .or_else(|| label.strip_prefix("server_"));
            let names = [label.as_str(), plain.unwrap_or(label)];
            if !self.remove_from(&dimensions, &names, Value::as_str) {
                self.notes
                    .push(format!("Service graphs need the label {label}."));
            }
        }
    }

    /// Removes the entries of a list that make a label of one of these names; returns whether
    /// there were any.
    fn remove_from(
        &mut self,
        path: &str,
        labels: &[&str],
        attribute: fn(&Value) -> Option<&str>,
    ) -> bool {
        let list = self.current(path).unwrap_or("[]");
        let Ok(mut list) = serde_json::from_str::<Vec<Value>>(list) else {
            return false;
        };
        let before = list.len();
        list.retain(|entry| {
            let attribute = attribute(entry);
            !attribute.is_some_and(|name| labels.iter().any(|label| makes(name, label)))
        });
        if list.len() == before {
            return false;
        }
        // JSON is YAML.
        self.values
            .insert(path.to_owned(), Value::from(list).to_string());
        true
    }
}

fn mapped_name(entry: &Value) -> Option<&str> {
    entry.get("name")?.as_str()
}

/// Returns whether an attribute becomes a label of this name. Characters that labels cannot have
/// become `_`, and digits and reserved names get the prefix `_`.
fn makes(attribute: &str, label: &str) -> bool {
    let is_word = |character: char| character.is_ascii_alphanumeric() || character == '_';
    let name: String = attribute
        .chars()
        .map(|character| if is_word(character) { character } else { '_' })
        .collect();
    let prefixes = ["", "_", "__"];
    let mut rest = prefixes
        .iter()
        .filter_map(|prefix| label.strip_prefix(prefix));
    rest.any(|rest| rest == name)
}

/// Returns a runtime file with only these settings.
fn document(tenant: &str, values: &BTreeMap<String, String>) -> String {
    let mut document = format!("overrides:\n  {}:\n", yaml::text(tenant));
    let mut before: Vec<&str> = Vec::new();
    for (path, value) in values {
        let keys: Vec<&str> = path.split('.').collect();
        let shared = keys
            .iter()
            .zip(&before)
            .take_while(|(key, other)| key == other)
            .count();
        for (depth, key) in keys.iter().enumerate().skip(shared) {
            let end = match depth + 1 == keys.len() {
                true => format!(" {value}"),
                false => String::new(),
            };
            let indent = "  ".repeat(2 + depth);
            document.push_str(&format!("{indent}{key}:{end}\n"));
        }
        before = keys;
    }
    document
}

#[cfg(test)]
mod tests {
    use api::tenants::DropLabelsFamily;

    use super::*;

    fn setting(path: &str, value: &str, layer: &str) -> EffectiveSetting {
        EffectiveSetting {
            path: path.to_owned(),
            value: value.to_owned(),
            layer: layer.to_owned(),
            ..EffectiveSetting::default()
        }
    }

    fn drop(labels: &[&str], metrics: &[&str]) -> DropLabelsEstimate {
        let owned = |texts: &[&str]| texts.iter().map(|&text| text.to_owned()).collect();
        DropLabelsEstimate {
            labels: owned(labels),
            families: vec![DropLabelsFamily {
                metrics: owned(metrics),
                ..DropLabelsFamily::default()
            }],
            ..DropLabelsEstimate::default()
        }
    }

    #[test]
    fn each_kind_of_label_has_its_setting() {
        let settings = [
            setting(
                "metrics_generator.processor.span_metrics.dimensions",
                r#"["http.method","http.route","k8s.pod.name"]"#,
                "api",
            ),
            setting(
                "metrics_generator.processor.span_metrics.dimension_mappings",
                r#"[{"name":"deployment","source_labels":["a: \"b\""],"join":"/"},{"name":"x","source_labels":["y"],"join":""}]"#,
                "tenant",
            ),
            setting(
                "metrics_generator.processor.service_graphs.dimensions",
                r#"["http.route"]"#,
                "*",
            ),
        ];
        let labels = ["span_name", "http_route", "http_method", "x", "other"];
        let metrics = [
            "traces_spanmetrics_calls_total",
            "traces_service_graph_request_total",
        ];
        let response = override_for("007", &drop(&labels, &metrics), &settings);
        let want = r#"overrides:
  "007":
    metrics_generator:
      processor:
        service_graphs:
          dimensions: []
        span_metrics:
          dimension_mappings: [{"name":"deployment","source_labels":["a: \"b\""],"join":"/"}]
          dimensions: ["k8s.pod.name"]
          intrinsic_dimensions:
            span_name: false
"#;
        assert_eq!(response.yaml.unwrap(), want);
        let by_tenant = ["metrics_generator.processor.span_metrics.dimensions"];
        assert_eq!(response.set_by_tenant, by_tenant);
        let other = "No setting of span metrics makes the label other.";
        assert!(
            response.notes.iter().any(|kept| kept == other),
            "{:?}",
            response.notes
        );
    }

    #[test]
    fn label_that_a_metric_needs_has_no_override() {
        let metrics = ["traces_service_graph_request_total"];
        let response = override_for("acme", &drop(&["client"], &metrics), &[]);
        assert_eq!(response.yaml, None);
        assert_eq!(response.notes, ["Service graphs need the label client."]);
    }

    #[test]
    fn prefixed_label_belongs_to_one_dimension() {
        let path = "metrics_generator.processor.service_graphs.dimensions";
        let settings = [setting(path, r#"["cloud.region","zone"]"#, "tenant")];
        let metrics = ["traces_service_graph_request_total"];
        let response = override_for("acme", &drop(&["client_cloud_region"], &metrics), &settings);
        let yaml = response.yaml.unwrap();
        assert!(
            yaml.ends_with("          dimensions: [\"zone\"]\n"),
            "{yaml}"
        );
    }

    #[test]
    fn attributes_are_found_by_their_labels() {
        let cases = [
            ("http.route", "http_route", true),
            ("2xx", "_2xx", true),
            ("service", "__service", true),
            ("http.route", "route", false),
        ];
        for (attribute, label, want) in cases {
            assert_eq!(makes(attribute, label), want, "{attribute} {label}");
        }
    }
}
