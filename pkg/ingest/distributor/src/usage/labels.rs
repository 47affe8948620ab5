//! Maps attributes to the labels by which a tenant's usage is counted.

use std::collections::BTreeMap;

use otlp::KeyValue;

/// The value of a label for spans without its attributes.
const MISSING: &str = "__missing__";

/// The value of all labels for usage beyond the limit of label sets.
const OVERFLOW: &str = "__overflow__";

/// The longest value of a label, in bytes. Longer values are truncated.
const MAX_VALUE_BYTES: usize = 1_024;

/// Labels that every series has in addition. One series with a label twice fails the scrape of all tenants.
const RESERVED_LABELS: [&str; 3] = ["__name__", "tenant", "tracker"];

/// The labels of one tenant and the attributes that each is read from.
#[derive(Debug, Default)]
pub(super) struct LabelMapping {
    dimensions: BTreeMap<String, String>,
    /// Labels in the order of their names, each with indexes in `attributes`. The first attribute
    /// that a span has gives the value.
    labels: Vec<(String, Vec<usize>)>,
    attributes: Vec<Attribute>,
    /// The labels of usage beyond the limit, in Prometheus' text format.
    overflow_labels: String,
}

#[derive(Debug)]
struct Attribute {
    key: Box<[u8]>,
    is_of_resource: bool,
    is_of_span: bool,
}

/// The attribute values of one span and its resource, and the labels made of them.
///
/// It is reused for all spans, so that known label sets need no allocation.
#[derive(Debug, Default)]
pub(super) struct LabelValues {
    of_resource: Vec<String>,
    of_span: Vec<String>,
    text: String,
}

impl LabelMapping {
    pub(super) fn new(dimensions: &BTreeMap<String, String>) -> Self {
        let mut attributes = Vec::new();
        let mut labels = BTreeMap::<String, Vec<usize>>::new();
        for (written, label) in dimensions {
            let attribute = Attribute::new(written);
            let own_name = String::from_utf8_lossy(&attribute.key);
            let label = if label.is_empty() {
                &own_name
            } else {
                label.as_str()
            };
            let of_label = labels.entry(label_name(label)).or_default();
            of_label.push(attributes.len());
            attributes.push(attribute);
        }
        let mut mapping = Self {
            dimensions: dimensions.clone(),
            labels: labels.into_iter().collect(),
            attributes,
            overflow_labels: String::new(),
        };
        let mut overflow = String::new();
        for (name, _) in &mapping.labels {
            push_label(name, OVERFLOW, &mut overflow);
        }
        mapping.overflow_labels = overflow;
        mapping
    }

    /// Returns whether this was made for these dimensions.
    pub(super) fn is_for(&self, dimensions: &BTreeMap<String, String>) -> bool {
        self.dimensions == *dimensions
    }

    /// Returns whether spans of one resource may have different labels.
    pub(super) fn uses_span_attributes(&self) -> bool {
        self.attributes.iter().any(|attribute| attribute.is_of_span)
    }

    /// Returns the labels of usage beyond the limit.
    pub(super) fn overflow_labels(&self) -> &str {
        &self.overflow_labels
    }
}

impl Attribute {
    fn new(written: &str) -> Self {
        let (key, is_of_resource, is_of_span) = match (
            written.strip_prefix("resource."),
            written.strip_prefix("span."),
        ) {
            (Some(key), _) => (key, true, false),
            (None, Some(key)) => (key, false, true),
            (None, None) => (written, true, true),
        };
        Self {
            key: key.as_bytes().into(),
            is_of_resource,
            is_of_span,
        }
    }
}

impl LabelValues {
    /// Removes the values of the resource and its span.
    pub(super) fn begin_resource(&mut self, mapping: &LabelMapping) {
        reset(&mut self.of_resource, mapping);
        self.begin_span(mapping);
    }

    /// Removes the values of the span.
    pub(super) fn begin_span(&mut self, mapping: &LabelMapping) {
        reset(&mut self.of_span, mapping);
    }

    /// Reads an attribute of the resource.
    pub(super) fn resource_attribute(&mut self, mapping: &LabelMapping, found: KeyValue<'_>) {
        for (attribute, value) in mapping.attributes.iter().zip(&mut self.of_resource) {
            if attribute.is_of_resource {
                set_if_empty(attribute, found, value);
            }
        }
    }

    /// Reads an attribute of the span.
    pub(super) fn span_attribute(&mut self, mapping: &LabelMapping, found: KeyValue<'_>) {
        for (attribute, value) in mapping.attributes.iter().zip(&mut self.of_span) {
            if attribute.is_of_span {
                set_if_empty(attribute, found, value);
            }
        }
    }

    /// Returns the labels in Prometheus' text format, each followed by a comma.
    pub(super) fn labels(&mut self, mapping: &LabelMapping) -> &str {
        self.text.clear();
        for (name, attributes) in &mapping.labels {
            let value = attributes.iter().find_map(|index| {
                [&self.of_resource, &self.of_span]
                    .into_iter()
                    .filter_map(|values| values.get(*index))
                    .find(|value| !value.is_empty())
            });
            push_label(name, value.map_or(MISSING, String::as_str), &mut self.text);
        }
        &self.text
    }
}

fn reset(values: &mut Vec<String>, mapping: &LabelMapping) {
    values.resize_with(mapping.attributes.len(), String::new);
    values.iter_mut().for_each(String::clear);
}

/// Sets the value if the attribute has the right key and there is none yet. Text that is not UTF-8
/// counts as missing.
fn set_if_empty(attribute: &Attribute, found: KeyValue<'_>, value: &mut String) {
    if value.is_empty() && *attribute.key == *found.key {
        if found.value.write_text(value, MAX_VALUE_BYTES).is_err() {
            value.clear();
        }
        value.truncate(value.floor_char_boundary(MAX_VALUE_BYTES));
    }
}

fn push_label(name: &str, value: &str, text: &mut String) {
    text.push_str(name);
    text.push_str("=\"");
    for character in value.chars() {
        match character {
            '\\' => text.push_str("\\\\"),
            '"' => text.push_str("\\\""),
            '\n' => text.push_str("\\n"),
            other => text.push(other),
        }
    }
    text.push_str("\",");
}

/// Makes a valid label name: characters other than letters, digits and `_` become `_`.
fn label_name(label: &str) -> String {
    let is_word = |c: char| c.is_ascii_alphanumeric() || c == '_';
    let mut name: String = label
        .chars()
        .map(|c| if is_word(c) { c } else { '_' })
        .collect();
    if name.is_empty() || name.starts_with(|first: char| first.is_ascii_digit()) {
        name.insert(0, '_');
    }
    if RESERVED_LABELS.contains(&name.as_str()) {
        // Prometheus renames conflicting labels in the same way.
        name.insert_str(0, "exported_");
    }
    name
}

#[cfg(test)]
mod tests {
    use otlp::AnyValue;

    use super::*;

    fn mapping(dimensions: &[(&str, &str)]) -> LabelMapping {
        let owned = |(attribute, label): &(&str, &str)| (attribute.to_string(), label.to_string());
        LabelMapping::new(&dimensions.iter().map(owned).collect())
    }

    fn attribute<'a>(key: &'a str, value: AnyValue<'a>) -> KeyValue<'a> {
        KeyValue {
            key: key.as_bytes(),
            value,
        }
    }

    #[test]
    fn attributes_become_labels_of_their_scope() {
        let mapping = mapping(&[
            ("both", ""),
            ("resource.a.b", ""),
            ("span.a.b", "of span"),
            ("team", "owner"),
            ("squad", "owner"),
            ("tenant", ""),
            ("9", ""),
        ]);
        let mut values = LabelValues::default();
        values.begin_resource(&mapping);
        values.resource_attribute(&mapping, attribute("a.b", AnyValue::Int(5)));
        values.resource_attribute(&mapping, attribute("both", AnyValue::String(b"one")));
        values.span_attribute(&mapping, attribute("both", AnyValue::String(b"two")));
        values.span_attribute(&mapping, attribute("a.b", AnyValue::String(b"q\"\\\n")));
        values.span_attribute(&mapping, attribute("team", AnyValue::String(b"core")));
        values.span_attribute(&mapping, attribute("9", AnyValue::String(b"\xff")));
        assert_eq!(
            values.labels(&mapping),
            "_9=\"__missing__\",a_b=\"5\",both=\"one\",exported_tenant=\"__missing__\",\
             of_span=\"q\\\"\\\\\\n\",owner=\"core\","
        );
        values.begin_span(&mapping);
        values.span_attribute(&mapping, attribute("squad", AnyValue::String(b"x")));
        values.span_attribute(&mapping, attribute("team", AnyValue::String(b"y")));
        assert!(values.labels(&mapping).contains("owner=\"x\""));
        assert!(values.labels(&mapping).contains("of_span=\"__missing__\""));
    }

    #[test]
    fn long_values_are_cut_at_a_character() {
        let mapping = mapping(&[("a", "")]);
        let mut values = LabelValues::default();
        values.begin_resource(&mapping);
        let long = "x".to_owned() + &"ä".repeat(MAX_VALUE_BYTES);
        values.span_attribute(&mapping, attribute("a", AnyValue::String(long.as_bytes())));
        let want = format!("a=\"x{}\",", "ä".repeat(511));
        assert_eq!(values.labels(&mapping), want);
    }
}
