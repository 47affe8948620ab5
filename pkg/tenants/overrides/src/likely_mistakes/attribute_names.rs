//! Rules about settings that name attributes: scopes as in filters, patterns, and lists in one text.

use super::{Linter, REQUESTS, SERVICE_GRAPHS, SPAN_METRICS, Setting};
use crate::key_paths::PROCESSOR;

/// The lists of span metrics whose attributes become labels.
const DIMENSIONS: [&str; 4] = [
    "dimensions",
    "calls_dimensions",
    "histogram_dimensions",
    "events.dimensions",
];

/// The other settings with one attribute or a list of them, by their block.
const OTHERS: [(&str, &[&str]); 6] = [
    (PROCESSOR, &["span_multiplier_key"]),
    (
        SPAN_METRICS,
        &[
            "target_info_excluded_dimensions",
            "resource_metrics_key_attributes",
            "span_multiplier_key",
        ],
    ),
    (REQUESTS, &["span_multiplier_key"]),
    (
        SERVICE_GRAPHS,
        &[
            "dimensions",
            "peer_attributes",
            "database_name_attributes",
            "span_multiplier_key",
        ],
    ),
    (
        "metrics_generator.processor.host_info",
        &["host_identifiers"],
    ),
    (
        "metrics_generator.processor.local_blocks",
        &["excluded_attributes"],
    ),
];

/// Span fields as `exclude_dimensions` names them, with their labels.
const FIELDS: [(&str, &str); 4] = [
    ("service.name", "service"),
    ("span.name", "span_name"),
    ("span.kind", "span_kind"),
    ("status.code", "status_code"),
];

/// Prefixes by which filters, TraceQL and the Collector's OTTL select where an attribute is. A longer
/// one comes before a shorter one that it starts with.
const SCOPES: [&str; 6] = [
    "resource.attributes.",
    "span.attributes.",
    "attributes.",
    "resource.",
    "span.",
    ".",
];

/// Attributes that only look as if they had a scope. Datadog's and OpenTracing's clients and Beyla send them.
pub(super) const UNSCOPED: [&str; 4] = [
    "resource.name",
    "span.type",
    "span.kind",
    "span.metrics.skip",
];

/// Attributes of OpenTelemetry's semantic conventions that people know as labels.
const WELL_KNOWN: &str = "cloud.availability_zone cloud.provider cloud.region container.id container.name \
    db.collection.name db.namespace db.operation.name db.system db.system.name deployment.environment \
    deployment.environment.name host.id host.name http.method http.request.method http.response.status_code \
    http.route http.status_code http.target http.url k8s.cluster.name k8s.container.name \
    k8s.deployment.name k8s.namespace.name k8s.node.name k8s.pod.name k8s.pod.uid \
    messaging.destination.name messaging.system net.peer.name peer.service rpc.grpc.status_code rpc.method \
    rpc.service rpc.system server.address server.port service.instance.id service.name service.namespace \
    service.version telemetry.sdk.language telemetry.sdk.name telemetry.sdk.version url.full url.path \
    user_agent.original";

impl Linter<'_> {
    pub(super) fn attribute_names(&mut self) {
        for (block, keys) in OTHERS {
            let Some(block) = self.get(block) else {
                continue;
            };
            for setting in keys.iter().filter_map(|key| block.get(key)) {
                for name in setting.items().iter().chain([&setting]) {
                    self.attribute(name, name.text().unwrap_or_default());
                }
                self.labels_for_attributes(&setting.items());
            }
            if let Some(key) = block.get("span_multiplier_key") {
                self.multiplier_key(&key);
            }
        }
        for block in [self.get(SPAN_METRICS), self.get(REQUESTS)]
            .into_iter()
            .flatten()
        {
            self.span_metrics_attributes(&block);
        }
    }

    fn span_metrics_attributes(&mut self, block: &Setting<'_>) {
        for setting in DIMENSIONS.iter().flat_map(|key| block.list(key)) {
            match setting.text().unwrap_or_default() {
                "span.name" | "span.kind" | "status.code" if block.path == REQUESTS => {
                    self.warn(
                        &setting,
                        "is a field of spans and not an attribute; remove it",
                    );
                }
                name @ ("span.name" | "span.kind" | "status.code") => {
                    let label = name.replace('.', "_");
                    let message = format!(
                        "is a field of spans and not an attribute; remove it, because \
                         intrinsic_dimensions.{label} adds that label by default"
                    );
                    self.warn(&setting, message);
                }
                name => self.attribute(&setting, name),
            }
        }
        let defaults = block.get("dimension_defaults");
        for mut names in DIMENSIONS.map(|key| block.list(key)) {
            // With a default, a dimension that no span has is a constant label.
            let has_default = |name| defaults.iter().any(|it| it.node.get(name).is_some());
            names.retain(|name| !name.text().is_some_and(has_default));
            self.labels_for_attributes(&names);
        }
        for mapping in block.list("dimension_mappings") {
            self.labels_for_attributes(&mapping.list("source_labels"));
            for source in mapping.list("source_labels") {
                self.attribute(&source, source.text().unwrap_or_default());
            }
        }
        for (name, setting) in defaults.iter().flat_map(Setting::entries) {
            self.attribute(&setting, name);
        }
        let excluded = block.list("exclude_dimensions");
        if !excluded.is_empty() {
            self.excluded_dimensions(&excluded);
        }
    }

    fn excluded_dimensions(&mut self, excluded: &[Setting<'_>]) {
        let lists = DIMENSIONS.map(|key| self.effective(&format!("{SPAN_METRICS}.{key}")));
        let dimensions: Vec<Vec<String>> = lists.into_iter().flatten().collect();
        let is_dimension = |name| dimensions.iter().flatten().any(|it| it == name);
        let labels = FIELDS.map(|(field, label)| (field, label, is_dimension(label)));
        for setting in excluded {
            let name = setting.text().unwrap_or_default();
            match labels.iter().find(|it| name == it.0 || name == it.1) {
                Some((field, label, false)) if name == *label => {
                    let message = format!("is the name of the label; write {field}");
                    self.warn(setting, message);
                }
                Some(_) => {}
                None => self.attribute(setting, name),
            }
        }
    }

    /// Finds names such as `http_route`. A list that also has `http.route` means both.
    fn labels_for_attributes(&mut self, names: &[Setting<'_>]) {
        for setting in names {
            if let Some(meant) = setting.text().and_then(|name| meant_attribute(name, &[]))
                && names.iter().all(|other| other.text() != Some(meant))
            {
                self.warn(
                    setting,
                    format!("is not how the attribute is spelled; write {meant}"),
                );
            }
        }
    }

    fn multiplier_key(&mut self, setting: &Setting<'_>) {
        let text = setting
            .decode::<String>()
            .unwrap_or_default()
            .to_ascii_lowercase();
        let is_value = text.starts_with(|c: char| c.is_ascii_digit())
            || text.parse::<f64>().is_ok()
            || text.parse::<bool>().is_ok();
        let advice = if text == "tracestate" || text.starts_with("ot=") {
            "for the rate in tracestate, set enable_tracestate_span_multiplier: true"
        } else if is_value || text.contains('=') {
            "let the services send their rate in an attribute, and write only its name here"
        } else {
            return;
        };
        self.warn(
            setting,
            format!("is read as the name of an attribute, so it scales no count; {advice}"),
        );
    }

    fn attribute(&mut self, setting: &Setting<'_>, name: &str) {
        if let Some(message) = misspelling(name) {
            self.warn(setting, message);
        }
    }
}

/// Returns the attribute from which a name differs only in separators or case, among the well-known ones
/// and the tenant's `dimensions`.
pub(super) fn meant_attribute<'a>(name: &str, dimensions: &'a [String]) -> Option<&'a str> {
    let plain = |byte: u8| match byte {
        b'.' | b'-' => b'_',
        byte => byte.to_ascii_lowercase(),
    };
    let known = dimensions
        .iter()
        .map(String::as_str)
        .chain(WELL_KNOWN.split(' '));
    let mut alike = known.filter(|it| it.bytes().map(plain).eq(name.bytes().map(plain)));
    let first = alike.next()?;
    (first != name && alike.all(|it| it != name)).then_some(first)
}

/// Returns why no attribute is likely to have this name.
fn misspelling(name: &str) -> Option<String> {
    if name.contains(',') {
        return Some(format!(
            "{name:?} is read as the name of one attribute; write each name as an item of a list"
        ));
    }
    if name.contains('*') {
        return Some(format!(
            "{name:?} is not read as a pattern; write the whole name of each attribute"
        ));
    }
    if name.trim() != name {
        return Some(format!("has a space at an end; write {:?}", name.trim()));
    }
    if matches!(name, "span.name" | "span.status") {
        return Some(format!(
            "{name} is a field of spans, and only attributes are read here"
        ));
    }
    let mut scopes = SCOPES.into_iter().filter(|_| !UNSCOPED.contains(&name));
    let (scope, key) = scopes.find_map(|scope| Some((scope, name.strip_prefix(scope)?)))?;
    Some(format!(
        "{scope:?} is read as part of the attribute's name here; write {key}"
    ))
}
