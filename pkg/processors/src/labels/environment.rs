//! The label of `separate_environments`. Only resources are read, so it costs nothing for each span.

use api::environments::{ATTRIBUTES, LABEL};
use otlp::{AnyValue, ResourceSpans};
use registry::Schema;
use tenant_config::RegistryConfig;

use super::lane_key_encoding::write_bytes;
use super::{LabelLimits, LabelWriter};
use crate::attributes::{KeyIndex, Values, WantedKeys};

/// The attributes that name an environment. Without the setting there are none, and nothing is written.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Environment(Option<[KeyIndex; 2]>);

impl Environment {
    pub(crate) fn new(config: &RegistryConfig, wanted: &mut WantedKeys) -> Self {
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
            Some(label) => schema.keeping_kind(limits.name(label)),
            None => schema,
        }
    }

    /// Returns the environment of a resource.
    pub(crate) fn of<'a>(self, values: Values<'_, 'a>) -> Option<&'a str> {
        self.0?
            .into_iter()
            .find_map(|key| text(values.in_resource(key)?))
    }

    /// Writes its part of the lane key of a resource.
    pub(crate) fn write_key(self, values: Values<'_, '_>, out: &mut Vec<u8>) {
        if self.0.is_some() {
            write_bytes(self.of(values).unwrap_or_default().as_bytes(), out);
        }
    }

    /// Writes the label. Without an environment, an earlier dimension of the same name keeps its value.
    pub(crate) fn write_label(self, values: Values<'_, '_>, writer: &mut LabelWriter<'_>) {
        if let Some(name) = self.of(values) {
            writer.text(LABEL, name);
        }
    }
}

/// Returns the environment of an encoded resource.
pub fn environment_of(resource: ResourceSpans<'_>) -> Option<&str> {
    ATTRIBUTES.into_iter().find_map(|key| {
        let mut attributes = resource.attributes().map_while(Result::ok);
        text(attributes.find(|it| it.key == key.as_bytes())?.value)
    })
}

fn text(value: AnyValue<'_>) -> Option<&str> {
    match value {
        AnyValue::String(text) if !text.is_empty() => str::from_utf8(text).ok(),
        _ => None,
    }
}
