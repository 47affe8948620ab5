//! The name of a resource's service. With `separate_namespaces` it begins with the namespace, so all that goes by
//! this name tells namesakes apart. Only resources are read, so it costs nothing for each span.

use api::namespaces::ATTRIBUTE;
use otlp::AnyValue;
use registry::InvalidLabels;
use tenant_config::TenantConfig;

use super::LabelWriter;
use super::lane_key_encoding::write_raw;
use crate::attributes::{KeyIndex, Values, WantedKeys};
use crate::rule::shown;

/// The attributes that name a service.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ServiceName {
    name: KeyIndex,
    /// `None` without the setting.
    namespace: Option<KeyIndex>,
}

impl ServiceName {
    pub(crate) fn new(config: &TenantConfig, wanted: &mut WantedKeys) -> Self {
        Self {
            name: wanted.want("service.name"),
            namespace: config.separate_namespaces.then(|| wanted.want(ATTRIBUTE)),
        }
    }

    /// Returns the attribute `service.name`.
    #[inline]
    pub(crate) fn name<'a>(self, values: Values<'_, 'a>) -> Option<AnyValue<'a>> {
        values.in_resource(self.name)
    }

    /// Returns the namespace, if it is part of the name.
    #[inline]
    pub(crate) fn namespace<'a>(self, values: Values<'_, 'a>) -> Option<&'a [u8]> {
        match values.in_resource(self.namespace?)? {
            AnyValue::String(text) if !text.is_empty() => Some(text),
            _ => None,
        }
    }

    /// Writes its part of the lane key of a resource.
    pub(crate) fn write_key(self, values: Values<'_, '_>, out: &mut Vec<u8>) {
        write_raw(self.name(values), out);
        if self.namespace.is_some() {
            write_raw(self.namespace(values).map(AnyValue::String), out);
        }
    }

    pub(crate) fn write_label(
        self,
        label: &str,
        values: Values<'_, '_>,
        writer: &mut LabelWriter<'_>,
    ) -> Result<(), InvalidLabels> {
        let namespace = self.namespace(values).map(AnyValue::String);
        writer.qualified(label, namespace, self.name(values))
    }

    /// Returns the attributes for an explanation; `None` without `service.name`.
    pub(crate) fn shown(self, values: Values<'_, '_>) -> Option<String> {
        let name = shown(self.name(values)?);
        Some(match self.namespace(values).map(AnyValue::String) {
            Some(namespace) => format!("{name} in the namespace {}", shown(namespace)),
            None => name,
        })
    }
}
