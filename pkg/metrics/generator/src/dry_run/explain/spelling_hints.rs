//! Hints for dimensions that are spelled like their label, such as `k8s_namespace_name` for the attribute
//! `k8s.namespace.name`. Such a dimension never has a value.

use api::processors::ProcessorKind;
use otlp::{KeyValue, Span, WireError};
use overrides::{ServiceGraphsConfig, SpanMetricsConfig, TenantConfig};
use processors::attributes::{SCOPE_NAME, SCOPE_VERSION};
use processors::rule::Rule;

use crate::dry_run::single_span_requests::SingleSpan;

/// The keys of the attributes that dimensions can name.
#[derive(Debug)]
pub(super) struct AttributeKeys<'a> {
    /// Those of the span, its resource and its scope.
    of_span: Vec<&'a str>,
    of_events: Vec<&'a str>,
}

impl<'a> AttributeKeys<'a> {
    pub(super) fn of(single: &SingleSpan<'a>, span: Span<'a>) -> Self {
        let attributes = span.attributes().chain(single.resource.attributes());
        let events = span.events().map_while(Result::ok);
        Self {
            of_span: keys(attributes)
                .chain([SCOPE_NAME, SCOPE_VERSION])
                .collect(),
            of_events: events.flat_map(|event| keys(event.attributes())).collect(),
        }
    }

    /// Adds the hints for a processor to its rules, if it has dimensions.
    pub(super) fn hint(&self, kind: ProcessorKind, config: &TenantConfig, rules: &mut Vec<Rule>) {
        match kind {
            ProcessorKind::SpanMetrics => {
                self.hint_span_metrics(&config.processor.span_metrics, rules)
            }
            ProcessorKind::ServiceGraphs => {
                self.hint_service_graphs(&config.processor.service_graphs, rules)
            }
            ProcessorKind::Requests => {
                self.hint_span_metrics(&config.processor.requests.as_span_metrics(), rules)
            }
            _ => {}
        }
    }

    fn hint_span_metrics(&self, settings: &SpanMetricsConfig, rules: &mut Vec<Rule>) {
        let with_events = [self.of_span.as_slice(), &self.of_events].concat();
        let lists = [
            ("dimensions", &settings.dimensions, &self.of_span),
            (
                "calls_dimensions",
                &settings.calls_dimensions,
                &self.of_span,
            ),
            (
                "histogram_dimensions",
                &settings.histogram_dimensions,
                &self.of_span,
            ),
            (
                "events.dimensions",
                &settings.events.dimensions,
                &with_events,
            ),
        ];
        let mappings = settings.dimension_mappings.iter();
        let mappings = mappings.map(|it| ("source_labels", &it.source_labels, &self.of_span));
        for (setting, names, keys) in lists.into_iter().chain(mappings) {
            for name in names {
                add_hint(name, &[], keys, setting, rules);
            }
        }
    }

    /// Adds the hints for service graphs, whose labels can have a prefix.
    fn hint_service_graphs(&self, settings: &ServiceGraphsConfig, rules: &mut Vec<Rule>) {
        for name in &settings.dimensions {
            add_hint(
                name,
                &["client_", "server_"],
                &self.of_span,
                "dimensions",
                rules,
            );
        }
    }
}

fn keys<'a>(
    attributes: impl Iterator<Item = Result<KeyValue<'a>, WireError>>,
) -> impl Iterator<Item = &'a str> {
    let attributes = attributes.map_while(Result::ok);
    attributes.filter_map(|attribute| std::str::from_utf8(attribute.key).ok())
}

/// Adds a hint if `name` is none of the keys, but is spelled like one, perhaps after one of the `prefixes`.
fn add_hint(name: &str, prefixes: &[&str], keys: &[&str], setting: &str, rules: &mut Vec<Rule>) {
    if keys.contains(&name) {
        return;
    }
    let without_prefix = prefixes
        .iter()
        .filter_map(|prefix| name.strip_prefix(prefix));
    let mut spellings = [name].into_iter().chain(without_prefix);
    let find = |name| keys.iter().find(|key| letters(key).eq(letters(name)));
    let Some(key) = spellings.find_map(find) else {
        return;
    };
    let hint = Rule::new(
        format!("dimension {name}"),
        format!("the attribute is called {key:?}: write that in {setting}"),
    );
    // It follows the rule which says that the dimension is missing.
    let missing = rules.iter().rposition(|rule| rule.rule == hint.rule);
    rules.insert(missing.map_or(rules.len(), |at| at + 1), hint);
}

/// Returns the letters and digits of a name, in lower case. Labels have `_` for all other characters.
fn letters(name: &str) -> impl Iterator<Item = char> {
    let characters = name.chars().filter(|it| it.is_alphanumeric());
    characters.map(|it| it.to_ascii_lowercase())
}
