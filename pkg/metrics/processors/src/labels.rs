//! Converts attributes to Prometheus labels: sanitizes names, formats values as text, and
//! truncates both to the tenant's limits.

pub(crate) mod environment;
pub(crate) mod lane_key_encoding;
pub mod otlp_enum_names;
pub(crate) mod possible_labels;
pub(crate) mod relabelling;
pub(crate) mod service_name;
pub(crate) mod span_name_template;
pub(crate) mod status;

use model::LabelSetBuf;
use otlp::AnyValue;
use registry::InvalidLabels;
use tenant_config::RegistryConfig;

pub use self::environment::environment_of;

/// The longest label names and values, in bytes; 0 is no limit.
#[derive(Clone, Copy, Debug)]
pub struct LabelLimits {
    pub(crate) name: usize,
    pub(crate) value: usize,
}

impl LabelLimits {
    /// Returns the limits of a tenant's settings.
    pub fn new(config: &RegistryConfig) -> Self {
        Self {
            name: config.max_label_name_length,
            value: config.max_label_value_length,
        }
    }

    /// Truncates a label value.
    pub(crate) fn cut(self, value: &str) -> &str {
        cut(value, self.value)
    }

    /// Truncates a label name.
    pub(crate) fn name(self, name: &str) -> &str {
        cut(name, self.name)
    }
}

/// The longest text of a value where the tenant has no limit, in bytes. An array or map could
/// have any length.
const MAX_TEXT_BYTES: usize = 64 << 10;

/// The label with the generator that wrote a series, in clusters of the first 0.1.0. It stays reserved,
/// so that an attribute of that name has the same label in all versions.
pub const INSTANCE_LABEL: &str = "spanmill_instance";

/// Label names that attributes cannot set, because spanmill sets them: the intrinsic labels of a
/// processor, the tenant, and the generator. Otherwise a client could forge them.
#[derive(Clone, Debug)]
pub(crate) struct ReservedNames(Vec<String>);

impl ReservedNames {
    /// Returns the reserved names of a processor that sets the labels `own`.
    pub(crate) fn new(own: &[&str], registry: &RegistryConfig) -> Self {
        let always = ["__name__", "le", INSTANCE_LABEL];
        let settings = [
            &*registry.instance_label_name,
            &registry.inject_tenant_id_as,
        ];
        let all = own.iter().copied().chain(always).chain(settings);
        Self(all.map(str::to_owned).collect())
    }

    fn contains(&self, name: &str) -> bool {
        !name.is_empty() && self.0.iter().any(|reserved| reserved == name)
    }
}

/// Appends attribute values to a label set, as text, truncated to the limits.
#[derive(Debug)]
pub(crate) struct LabelWriter<'b> {
    labels: &'b mut LabelSetBuf,
    limits: LabelLimits,
    text: String,
}

impl<'b> LabelWriter<'b> {
    pub(crate) fn new(labels: &'b mut LabelSetBuf, limits: LabelLimits) -> Self {
        Self {
            labels,
            limits,
            text: String::new(),
        }
    }

    pub(crate) fn text(&mut self, name: &str, value: &str) {
        let name = cut(name, self.limits.name);
        self.labels.push(name, cut(value, self.limits.value));
    }

    pub(crate) fn value(
        &mut self,
        name: &str,
        value: Option<AnyValue<'_>>,
    ) -> Result<(), InvalidLabels> {
        self.text.clear();
        self.append(value)?;
        self.flush(name);
        Ok(())
    }

    /// Adds a label with `namespace/name`, or with the name alone if the namespace is empty.
    pub(crate) fn qualified(
        &mut self,
        label: &str,
        namespace: Option<AnyValue<'_>>,
        name: Option<AnyValue<'_>>,
    ) -> Result<(), InvalidLabels> {
        self.text.clear();
        self.append(name)?;
        if namespace.is_some() && !self.text.is_empty() {
            let name = std::mem::take(&mut self.text);
            self.append(namespace)?;
            if !self.text.is_empty() {
                self.text.push(api::namespaces::SEPARATOR);
            }
            self.text.push_str(&name);
        }
        self.flush(label);
        Ok(())
    }

    /// Adds a label that joins the values that are not empty, with `join` between them.
    pub(crate) fn joined<'v>(
        &mut self,
        name: &str,
        join: &str,
        values: impl Iterator<Item = Option<AnyValue<'v>>>,
    ) -> Result<(), InvalidLabels> {
        self.text.clear();
        for value in values {
            let before = self.text.len();
            if before > 0 {
                self.text.push_str(join);
            }
            let joined = self.text.len();
            self.append(value)?;
            if self.text.len() == joined {
                self.text.truncate(before);
            }
        }
        self.flush(name);
        Ok(())
    }

    /// Adds a label with the first value that is not empty.
    pub(crate) fn first<'v>(
        &mut self,
        name: &str,
        values: impl Iterator<Item = Option<AnyValue<'v>>>,
    ) -> Result<(), InvalidLabels> {
        self.text.clear();
        for value in values {
            self.append(value)?;
            if !self.text.is_empty() {
                break;
            }
        }
        self.flush(name);
        Ok(())
    }

    fn append(&mut self, value: Option<AnyValue<'_>>) -> Result<(), InvalidLabels> {
        let enough = match self.limits.value {
            0 => MAX_TEXT_BYTES,
            limit => limit,
        };
        value.map_or(Ok(()), |value| {
            value
                .write_text(&mut self.text, enough)
                .map_err(|_| InvalidLabels)
        })
    }

    fn flush(&mut self, name: &str) {
        let name = cut(name, self.limits.name);
        self.labels.push(name, cut(&self.text, self.limits.value));
    }
}

/// Returns the label name of an attribute: characters that Prometheus does not allow become `_`,
/// a reserved name gets the prefix `__`, and a long name is truncated.
pub(crate) fn label_name(attribute: &str, reserved: &ReservedNames, limits: LabelLimits) -> String {
    let is_word = |character: char| character.is_ascii_alphanumeric() || character == '_';
    let mut name: String = attribute
        .chars()
        .map(|character| if is_word(character) { character } else { '_' })
        .collect();
    if name.starts_with(|first: char| first.is_ascii_digit()) {
        name.insert(0, '_');
    }
    name.truncate(cut(&name, limits.name).len());
    if reserved.contains(&name) {
        name.insert_str(0, "__");
    }
    cut(&name, limits.name).to_owned()
}

/// Truncates text to at most `limit` bytes at a character boundary. 0 is no limit.
fn cut(text: &str, limit: usize) -> &str {
    if limit == 0 || text.len() <= limit {
        return text;
    }
    text.get(..text.floor_char_boundary(limit)).unwrap_or("")
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const OWN: [&str; 3] = ["service", "job", "instance"];
    const LIMITS: LabelLimits = LabelLimits { name: 0, value: 0 };

    proptest! {
        /// forall attributes: the label has a name that Prometheus accepts, and is no reserved
        /// label (docs/internals/threats.md).
        #[test]
        fn no_attribute_makes_a_label_that_is_not_its_own(
            attribute in prop_oneof![
                any::<String>(),
                "(service|job|instance|le|__name__|acme.tenant|spanmill.instance)[.{\"\\\\\n ]?",
            ]
        ) {
            let mut registry = RegistryConfig::default();
            registry.inject_tenant_id_as = "acme_tenant".to_owned();
            let reserved = ReservedNames::new(&OWN, &registry);
            let name = label_name(&attribute, &reserved, LIMITS);
            let is_word = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'_';
            prop_assert!(name.bytes().all(is_word), "{name}");
            prop_assert!(!name.starts_with(|first: char| first.is_ascii_digit()), "{name}");
            let others = ["le", "__name__", "acme_tenant", "spanmill_instance"];
            prop_assert!(OWN.iter().chain(&others).all(|other| *other != name), "{name}");
            prop_assert_eq!(name.is_empty(), attribute.is_empty());
        }
    }
}
