//! The label of `separate_environments`. Only resources are read, so it costs nothing for each span.

use std::borrow::Cow;

use api::environments::{ATTRIBUTES, LABEL};
use otlp::{AnyValue, ResourceSpans};
use registry::Schema;
use tenant_config::TenantConfig;

use super::lane_key_encoding::write_raw;
use super::{LabelLimits, LabelWriter};
use crate::attributes::{KeyIndex, Values, WantedKeys};

/// The attributes that name an environment. Without the setting there are none, and nothing is written.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Environment(Option<[KeyIndex; 2]>);

impl Environment {
    pub(crate) fn new(config: &TenantConfig, wanted: &mut WantedKeys) -> Self {
        Self(
            config
                .separate_environments
                .then(|| ATTRIBUTES.map(|key| wanted.want(key))),
        )
    }

    /// Returns the name of the label, if series can have it.
    pub(crate) fn label(self) -> Option<&'static str> {
        self.0.map(|_| LABEL)
    }

    /// Keeps the label in the overflow series of services. Otherwise an environment would seem silent at the limit.
    pub(crate) fn keep_in(self, schema: Schema, limits: LabelLimits) -> Schema {
        match self.label() {
            Some(label) => schema.keeping_environment(limits.name(label)),
            None => schema,
        }
    }

    /// Returns the environment of a resource.
    pub(crate) fn of<'a>(self, values: Values<'_, 'a>) -> Option<Cow<'a, str>> {
        text(self.value(values)?)
    }

    fn value<'a>(self, values: Values<'_, 'a>) -> Option<AnyValue<'a>> {
        self.0?
            .into_iter()
            .find_map(|key| normalized(values.in_resource(key)?))
    }

    /// Writes its part of the lane key of a resource.
    pub(crate) fn write_key(self, values: Values<'_, '_>, out: &mut Vec<u8>) {
        if self.0.is_some() {
            write_raw(self.value(values), out);
        }
    }

    /// Writes the label. Without an environment, an earlier dimension of the same name keeps its value.
    pub(crate) fn write_label(self, values: Values<'_, '_>, writer: &mut LabelWriter<'_>) {
        if let Some(name) = self.of(values) {
            writer.text(LABEL, &name);
        }
    }
}

/// Returns the environment of an encoded resource.
pub fn environment_of(resource: ResourceSpans<'_>) -> Option<Cow<'_, str>> {
    let value = ATTRIBUTES.into_iter().find_map(|key| {
        let mut attributes = resource.attributes().map_while(Result::ok);
        normalized(attributes.find(|it| it.key == key.as_bytes())?.value)
    });
    text(value?)
}

/// Returns an integer, or trimmed text that is not empty. Other values name no environment.
fn normalized(value: AnyValue<'_>) -> Option<AnyValue<'_>> {
    match value {
        AnyValue::String(bytes) => {
            let name = str::from_utf8(bytes).ok()?.trim_ascii();
            (!name.is_empty()).then_some(AnyValue::String(name.as_bytes()))
        }
        AnyValue::Int(_) => Some(value),
        _ => None,
    }
}

/// Formats a normalized value. That allocates for an integer, so lane keys use the value itself.
fn text(value: AnyValue<'_>) -> Option<Cow<'_, str>> {
    match value {
        AnyValue::String(bytes) => str::from_utf8(bytes).ok().map(Cow::Borrowed),
        AnyValue::Int(number) => Some(Cow::Owned(number.to_string())),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn environment_is_trimmed_text_or_an_integer() {
        for (case, value, want) in [
            ("padded", AnyValue::String(b" prod\n"), Some("prod")),
            ("blank", AnyValue::String(b" "), None),
            ("not UTF-8", AnyValue::String(b"\xff"), None),
            ("integer", AnyValue::Int(42), Some("42")),
            ("boolean", AnyValue::Bool(true), None),
        ] {
            assert_eq!(normalized(value).and_then(text).as_deref(), want, "{case}");
        }
    }
}
