//! Finds the configuration in a file: the file itself, or a part of Kubernetes objects or Helm values.

use std::collections::BTreeSet;

use settings::{Content, Entry, Node};

use crate::merge::Part;
use crate::setting::parse_yaml;
use crate::{ConvertError, File, Format, Input, variables};

/// Maximum number of YAML documents, and of parts of them, that look like a configuration. Each takes
/// memory for all lines before it.
const MAX_CANDIDATES: usize = 100;

/// Parts of the names of components that make metrics from spans, without underscores.
const GENERATORS: [&str; 5] = [
    "spanmetrics",
    "servicegraph",
    "hostinfo",
    "grafanacloud",
    "metricsgenerator",
];

/// A configuration, or one of several that are merged.
#[derive(Debug)]
pub(crate) struct Document {
    /// The name of the Kubernetes object, or else the path in the file.
    name: String,
    /// The key that the configuration has in its file.
    key: String,
    /// The text, after as many empty lines as keep the line numbers of the file.
    pub(crate) text: String,
    /// The configuration, if it is a block of the file's YAML. `text` then has it as JSON.
    pub(crate) block: Option<Node>,
    /// Whether the Collector's Helm chart merges it into its defaults.
    pub(crate) is_chart_values: bool,
    /// The minor version of the Collector's image, such as 94 for 0.94.0.
    pub(crate) collector_version: Option<u32>,
    /// The `image` of Helm values.
    image: Option<Node>,
}

impl Document {
    fn of_text(text: String) -> Self {
        Self {
            name: String::new(),
            key: String::new(),
            text,
            block: None,
            is_chart_values: false,
            collector_version: None,
            image: None,
        }
    }

    pub(crate) fn is_named(&self, name: &str) -> bool {
        name == self.name || name == self.full_name()
    }

    fn full_name(&self) -> String {
        [self.name.as_str(), &self.key]
            .join("/")
            .trim_start_matches('/')
            .to_owned()
    }
}

/// Returns the configuration in a file. Only Alloy's can have several parts: the keys of a ConfigMap.
pub(crate) fn find(input: &Input<'_>, file: File<'_>) -> Result<Vec<Document>, ConvertError> {
    let unusable = |message| ConvertError::Unusable {
        file: file.name.to_owned(),
        message,
    };
    let whole = || vec![Document::of_text(file.text.to_owned())];
    if is_configuration(input.format, file.text) {
        return Ok(whole());
    }
    let mut found = Vec::new();
    let parts = split(file.text).into_iter();
    // Other objects are not parsed: they may have templates, or be nested too deeply.
    let parts = parts.filter(|(_, text)| {
        beginnings(input.format)
            .iter()
            .any(|start| text.contains(start.trim_end_matches(':')))
    });
    for (index, (lines_before, text)) in parts.enumerate() {
        match parse_yaml(file.name, &("\n".repeat(lines_before) + &text)) {
            Ok(root) => search(input.format, &root, None, "", &mut found),
            Err(error)
                if makes_metrics(&text)
                    && (!input.format.has_alloy_syntax() || text.contains(": |")) =>
            {
                return Err(error);
            }
            Err(_) => {}
        }
        if index.max(found.len()) > MAX_CANDIDATES {
            return Err(unusable(format!(
                "has more than {MAX_CANDIDATES} configurations; pass only the one that handles traces"
            )));
        }
    }
    prefer(&mut found, |document| {
        input.select.iter().any(|name| document.is_named(name))
    });
    let group = |document: &Document| {
        if input.format.has_alloy_syntax() && !document.name.is_empty() {
            document.name.clone()
        } else {
            document.full_name()
        }
    };
    let generating = found
        .iter()
        .filter(|document| makes_metrics(&document.text));
    let generating: BTreeSet<_> = generating.map(group).collect();
    prefer(&mut found, |document| generating.contains(&group(document)));
    let mut names: Vec<_> = found.iter().map(group).collect();
    if input.format.has_alloy_syntax() {
        names.dedup();
    }
    if names.len() > 1 {
        return Err(unusable(format!(
            "has several configurations; choose one of {names:?} with --select"
        )));
    }
    for document in &mut found {
        document.collector_version = document
            .collector_version
            .or_else(|| version_of_pods(file.text));
    }
    if found.is_empty() && refers_to_chart(file.text) {
        return Err(unusable(
            "refers to a Helm chart, but lacks the configuration that the chart makes; convert the output of \
             `helm template` with the same values"
                .to_owned(),
        ));
    }
    if found.is_empty() && file.text.lines().any(|line| line.starts_with("kind: ")) {
        let program = input.format.program();
        return Err(unusable(format!(
            "has Kubernetes objects, but none with a configuration of {program}; check --from"
        )));
    }
    Ok(if found.is_empty() { whole() } else { found })
}

/// Returns whether a file has an object with which Argo CD, Flux, k3s or kustomize installs a chart.
fn refers_to_chart(text: &str) -> bool {
    let kinds = text.lines().filter_map(|line| line.strip_prefix("kind: "));
    let mut kinds = kinds.filter_map(|rest| rest.split_whitespace().next());
    kinds.any(|kind| match kind.trim_matches(['"', '\'']) {
        "Application" | "ApplicationSet" => text.contains("chart:") || text.contains("helm:"),
        "HelmRelease" | "HelmChart" => true,
        "Kustomization" => text.contains("helmCharts:"),
        _ => false,
    })
}

/// Reads the files without a configuration as further values of the Collector's chart, if another file
/// has such values. Each of them can set a part of the image.
pub(crate) fn complete_values(parts: &mut [Part<'_>]) -> Result<(), ConvertError> {
    let Some(path) = parts
        .iter()
        .map(|part| &part.document)
        .find(|document| document.is_chart_values || document.key == "alternateConfig")
        .map(|document| document.name.clone())
    else {
        return Ok(());
    };
    let path: Vec<_> = path.split_terminator('.').collect();
    let (mut repository, mut tag) = (String::new(), String::new());
    for Part { name, document, .. } in &mut *parts {
        if document.key.is_empty() && !is_configuration(Format::Collector, &document.text) {
            let root = parse_yaml(name, &document.text)?;
            if has_section(&root) || root.get("extensions").is_some() {
                continue;
            }
            let values = root.get_path(&path).unwrap_or(&root);
            *document = Document {
                block: values.get("config").cloned(),
                is_chart_values: true,
                image: values.get("image").cloned(),
                ..Document::of_text("{}".to_owned())
            };
        }
        for (key, value) in [("repository", &mut repository), ("tag", &mut tag)] {
            if let Some(text) = document
                .image
                .as_ref()
                .and_then(|image| text_at(image, &[key]))
            {
                text.clone_into(value);
            }
        }
    }
    if !repository.is_empty() {
        let version = version_of_image(&format!("{repository}:{tag}"));
        for part in parts {
            part.document.collector_version = version;
        }
    }
    Ok(())
}

/// Returns whether a block has a section of a Collector's configuration.
fn has_section(block: &Node) -> bool {
    beginnings(Format::Collector)
        .iter()
        .any(|key| block.get(key.trim_end_matches(':')).is_some())
        || block.get_path(&["service", "pipelines"]).is_some()
}

/// Keeps the documents that match, unless none does.
fn prefer(documents: &mut Vec<Document>, matches: impl Fn(&Document) -> bool) {
    if documents.iter().any(&matches) {
        documents.retain(matches);
    }
}

/// Returns how lines at the top level of a configuration typically begin.
fn beginnings(format: Format) -> &'static [&'static str] {
    match format {
        Format::Alloy | Format::AgentFlow => &[
            "otelcol.",
            "prometheus.remote_write ",
            "prometheus.relabel ",
            "local.file ",
            "declare ",
        ],
        // Not `service`, which Helm values have as well.
        Format::Collector => &[
            "receivers:",
            "processors:",
            "connectors:",
            "exporters:",
            "pipelines:",
        ],
        Format::AgentStatic => &["traces:", "tempo:"],
        Format::Tempo => &["distributor:", "metrics_generator:"],
    }
}

fn is_configuration(format: Format, text: &str) -> bool {
    text.lines().any(|line| {
        beginnings(format)
            .iter()
            .any(|start| line.starts_with(start))
    })
}

fn makes_metrics(text: &str) -> bool {
    let text = text.replace('_', "");
    GENERATORS.iter().any(|name| text.contains(name))
}

/// Splits a YAML stream into its documents, each with the number of lines before it.
fn split(text: &str) -> Vec<(usize, String)> {
    let mut documents = vec![(0, String::new())];
    for (index, line) in text.split_inclusive('\n').enumerate() {
        if line.trim_end() == "---" || line.starts_with("--- #") {
            documents.push((index + 1, String::new()));
        } else if let Some((_, document)) = documents.last_mut() {
            document.push_str(line);
        }
    }
    documents
}

/// Collects the configurations below a node. `object` names the Kubernetes object around it.
fn search(
    format: Format,
    node: &Node,
    object: Option<&str>,
    path: &str,
    found: &mut Vec<Document>,
) {
    if let Content::Sequence(items) = node.content() {
        for (index, item) in items.iter().enumerate() {
            search(format, item, object, &format!("{path}[{index}]"), found);
        }
    }
    let kind = text_at(node, &["kind"]);
    let object = kind
        .map(|kind| text_at(node, &["metadata", "name"]).unwrap_or(kind))
        .or(object);
    for entry in node.entries() {
        if found.len() > MAX_CANDIDATES {
            return;
        }
        let Some(document) = embedded(format, entry) else {
            let path = format!("{path}.{}", entry.key());
            search(
                format,
                entry.value(),
                object,
                path.trim_start_matches('.'),
                found,
            );
            continue;
        };
        // The chart can be a dependency of another one, or be installed by a resource of Flux or Argo CD.
        let is_chart = path.is_empty()
            || ["opentelemetry-collector", "values", "valuesObject"]
                .iter()
                .any(|end| path.ends_with(end));
        found.push(Document {
            name: object.unwrap_or(path).to_owned(),
            key: entry.key().to_owned(),
            is_chart_values: is_chart && entry.key() == "config" && document.block.is_some(),
            collector_version: version_beside(node),
            image: node.get("image").cloned(),
            ..document
        });
    }
}

/// Returns the value of an entry if it is a configuration.
fn embedded(format: Format, entry: &Entry) -> Option<Document> {
    let value = entry.value();
    if let Content::Text(text) = value.content() {
        return (text.contains('\n') && is_configuration(format, text)).then(|| {
            Document::of_text(
                "\n".repeat(entry.key_place().line() as usize) + &variables::unmask(text),
            )
        });
    }
    (format == Format::Collector
        && has_section(value)
        && entry.key().to_ascii_lowercase().ends_with("config"))
    .then(|| Document {
        block: Some(value.clone()),
        ..Document::of_text(value.to_json().to_string())
    })
}

fn text_at<'n>(node: &'n Node, path: &[&str]) -> Option<&'n str> {
    match node.get_path(path)?.content() {
        Content::Text(text) => Some(text),
        _ => None,
    }
}

/// Returns the version in the `image` of a resource or of Helm values.
fn version_beside(node: &Node) -> Option<u32> {
    if let Some(image) = text_at(node, &["image"]) {
        return version_of_image(image);
    }
    let repository = text_at(node, &["image", "repository"])?;
    version_of_image(&format!(
        "{repository}:{}",
        text_at(node, &["image", "tag"])?
    ))
}

/// Returns the version of the Collectors in a file's pods, if all have the same.
fn version_of_pods(text: &str) -> Option<u32> {
    let pods = split(text)
        .into_iter()
        .filter(|(_, object)| object.contains(" containers:"));
    let pods: String = pods.map(|(_, object)| object).collect();
    let images = pods
        .lines()
        .filter_map(|line| line.trim_start_matches([' ', '-']).strip_prefix("image:"));
    let mut versions = images.filter_map(version_of_image);
    let first = versions.next()?;
    versions.all(|other| other == first).then_some(first)
}

fn version_of_image(image: &str) -> Option<u32> {
    // Other distributions have their own version numbers.
    let (_, rest) = image.rsplit_once("opentelemetry-collector")?;
    let (_, tag) = rest.split_once(':')?;
    tag.trim_start_matches('v')
        .strip_prefix("0.")?
        .split('.')
        .next()?
        .parse()
        .ok()
}
