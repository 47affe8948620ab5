//! Explains the source of each label of span metrics, for `trace-span` and the page about missing
//! services. Normal spans do not pass here.

use model::LabelSetBuf;
use otlp::Span;
use tenant_config::{SpanMetricsConfig, SpanNameSanitization};

use super::{Dimensions, MappedValue};
use crate::attributes::{KeyIndex, Values, is_of_scope};
use crate::labels::span_name_template::template;
use crate::rule::{Rule, shown, shown_text};

impl Dimensions {
    /// Adds an entry to `rules` for each label that the span can have, with its source and value.
    pub(in super::super) fn explain(
        &self,
        settings: &SpanMetricsConfig,
        span: &Span<'_>,
        values: Values<'_, '_>,
        rules: &mut Vec<Rule>,
    ) {
        let mut labels = LabelSetBuf::new();
        if self
            .write_original_labels(span, values, &mut labels)
            .is_err()
        {
            let finding = "a label value is not UTF-8: rejected";
            rules.push(Rule::new("labels", finding));
            return;
        }
        let labels = labels.finish();
        let mut add = |source: String, label: &str, found: Option<String>| {
            let label = self.limits.name(label);
            let finding = match (found, labels.get(label)) {
                (None, None) => "is missing: no label".to_owned(),
                (None, Some(_)) => format!("is missing: {label} has another source"),
                (Some(found), None) => format!("is {found}: no label, because it is empty"),
                (Some(found), Some(value)) => format!("is {found}: {label}={value:?}"),
            };
            rules.push(Rule::new(source, finding));
        };
        let intrinsic = &self.intrinsic;
        if intrinsic.service {
            let name = self.service_name.shown(values);
            add(
                "resource service.name".to_owned(),
                &self.service_label,
                name,
            );
        }
        if intrinsic.span_name {
            let name = shown_text(span.name);
            let template = std::str::from_utf8(span.name).map(template);
            let found = match (self.name_sanitization, template) {
                // The label has the template, so the finding shows both.
                (SpanNameSanitization::Enabled, Ok(template)) => {
                    format!("{name}, sanitized {template:?}")
                }
                _ => name,
            };
            add("span name".to_owned(), &self.span_name_label, Some(found));
        }
        if intrinsic.span_kind {
            add(
                "span kind".to_owned(),
                "span_kind",
                Some(span.kind.to_string()),
            );
        }
        if intrinsic.status_code {
            let code = Some(span.status_code.to_string());
            add("status code".to_owned(), "status_code", code);
        }
        if intrinsic.status_message {
            let message = Some(shown_text(span.status_message));
            add("status message".to_owned(), "status_message", message);
        }
        for attribute in &self.attributes {
            let key = &attribute.key;
            let (place, found) = self.found(values, attribute.index);
            let place = if is_of_scope(key) { "" } else { place };
            let default = attribute.default.as_ref();
            let found = found.or(default.map(|_| "missing, and has a default".to_owned()));
            add(format!("dimension {key}{place}"), &attribute.label, found);
        }
        for (settings, mapping) in settings.dimension_mappings.iter().zip(&self.mappings) {
            let sources = mapping.sources.iter();
            let sources = sources.filter_map(|source| self.value(values, *source).map(shown));
            let found: Vec<_> = sources.collect();
            let between = match mapping.value {
                MappedValue::Joined(_) => " with ",
                MappedValue::First => ", or else ",
            };
            let found = (!found.is_empty()).then(|| found.join(between));
            let name = format!(
                "mapping {} of {}",
                settings.name,
                settings.source_labels.join(", ")
            );
            add(name, &mapping.label, found);
        }
        if let Some(label) = self.environment.label() {
            let name = self.environment.of(values).map(|name| format!("{name:?}"));
            add("separate_environments".to_owned(), label, name);
        }
        if let Some(target) = &self.target {
            let name = values.in_resource(target.name).map(shown);
            let source = "target: service.namespace/service.name".to_owned();
            add(source, "job", name);
            if let Some(instance) = target.instance {
                let instance = values.in_resource(instance).map(shown);
                let source = "target: service.instance.id".to_owned();
                add(source, "instance", instance);
            }
        }
        let mut changed = LabelSetBuf::new();
        if self.relabelling.is_some() && self.write_labels(span, values, &mut changed).is_ok() {
            let result = changed
                .finish()
                .iter()
                .map(|(name, value)| format!("{name}={value:?}"));
            let finding = format!("give {}", result.collect::<Vec<_>>().join(", "));
            rules.push(Rule::new("relabel_configs", finding));
        }
    }

    /// Returns the source of a dimension's value, and the value as text.
    fn found(&self, values: Values<'_, '_>, key: KeyIndex) -> (&'static str, Option<String>) {
        let place = match (values.in_resource(key), values.in_span(key)) {
            (None, None) => "",
            (Some(_), None) => " of the resource",
            (Some(_), Some(_)) if !self.prefers_span => " of the resource",
            (_, Some(_)) => " of the span",
        };
        (place, self.value(values, key).map(shown))
    }
}
