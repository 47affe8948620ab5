//! The dimensions of span metrics: which span data becomes which label.

use model::LabelSetBuf;
use otlp::{AnyValue, Span};
use registry::{InvalidLabels, Metric, Schema};
use tenant_config::{IntrinsicDimensions, SpanMetricsConfig, SpanNameSanitization, TenantConfig};

use crate::attributes::{KeyIndex, Values, WantedKeys, WholeResource};
use crate::labels::environment::Environment;
use crate::labels::lane_key_encoding::{write_bytes, write_raw};
use crate::labels::otlp_enum_names;
use crate::labels::possible_labels::PossibleLabels;
use crate::labels::relabelling::Relabelling;
use crate::labels::service_name::ServiceName;
use crate::labels::span_name_template::template;
use crate::labels::status::StatusLabel;
use crate::labels::{LabelLimits, LabelWriter, ReservedNames, label_name};

mod explain;

/// Returns the labels that a configured dimension cannot use: its label gets the prefix `__`.
pub(super) fn intrinsic_labels(settings: &SpanMetricsConfig) -> [&str; 5] {
    [
        &settings.service_label,
        &settings.span_name_label,
        "span_kind",
        "status_code",
        "status_message",
    ]
}

/// The dimensions of the metrics that share their label sets.
#[derive(Clone, Debug)]
pub(super) struct Dimensions {
    intrinsic: IntrinsicDimensions,
    name_sanitization: SpanNameSanitization,
    service_name: ServiceName,
    service_label: String,
    span_name_label: String,
    /// Whether a value of the span takes precedence over one of the resource.
    prefers_span: bool,
    attributes: Vec<Attribute>,
    mappings: Vec<Mapping>,
    environment: Environment,
    target: Option<Target>,
    relabelling: Option<Relabelling>,
    /// `None` unless relabelling reads resource attributes.
    whole_resource: Option<WholeResource>,
    limits: LabelLimits,
}

/// A label whose value comes from one attribute.
#[derive(Clone, Debug)]
struct Attribute {
    key: String,
    index: KeyIndex,
    label: String,
    /// The value if the attribute is missing.
    default: Option<String>,
}

/// A label whose value comes from several attributes (`dimension_mappings`).
#[derive(Clone, Debug)]
struct Mapping {
    label: String,
    sources: Vec<KeyIndex>,
    value: MappedValue,
}

/// How a mapping combines the values of its attributes.
#[derive(Clone, Debug)]
enum MappedValue {
    /// All values, joined with this separator.
    Joined(String),
    /// The first value that is not empty.
    First,
}

/// The sources of the labels `job` and `instance`, which join a series with
/// `traces_target_info`.
#[derive(Clone, Debug)]
pub(super) struct Target {
    name: KeyIndex,
    namespace: KeyIndex,
    instance: Option<KeyIndex>,
}

impl Dimensions {
    /// Compiles the dimensions of all span metrics, followed by the `further` ones of some of them.
    pub(super) fn new(
        settings: &SpanMetricsConfig,
        further: &[String],
        config: &TenantConfig,
        wanted: &mut WantedKeys,
    ) -> Self {
        let registry = &config.registry;
        let limits = LabelLimits::new(registry);
        let reserved = ReservedNames::new(&intrinsic_labels(settings), registry);
        let label = |name: &str| label_name(name, &reserved, limits);
        let relabelling = Relabelling::new(&settings.relabel_configs, registry);
        let reads_resource = relabelling
            .as_ref()
            .is_some_and(|rules| rules.reads_resource);
        Self {
            intrinsic: settings.intrinsic_labels(),
            name_sanitization: config.span_name_sanitization,
            service_name: ServiceName::new(config, wanted),
            service_label: settings.service_label.clone(),
            span_name_label: settings.span_name_label.clone(),
            prefers_span: settings.prefer_span_attributes,
            attributes: settings
                .dimensions
                .iter()
                .chain(further)
                .filter(|key| !settings.excludes(key))
                .map(|key| Attribute {
                    key: key.clone(),
                    index: wanted.want(key),
                    label: label(key),
                    default: settings.dimension_defaults.get(key).cloned(),
                })
                .collect(),
            mappings: settings
                .dimension_mappings
                .iter()
                .map(|mapping| Mapping {
                    label: label(&mapping.name),
                    sources: mapping
                        .source_labels
                        .iter()
                        .map(|key| wanted.want(key))
                        .collect(),
                    value: match mapping.first_present {
                        true => MappedValue::First,
                        false => MappedValue::Joined(mapping.join.clone()),
                    },
                })
                .collect(),
            environment: Environment::new(config, wanted),
            target: (settings.enable_target_info || settings.enable_job_label)
                .then(|| Target::new(wanted, settings.has_instance_label())),
            relabelling,
            whole_resource: reads_resource.then(|| wanted.want_whole_resource()),
            limits,
        }
    }

    /// Returns the labels that series can have.
    pub(super) fn possible_labels(&self) -> PossibleLabels {
        // Relabelling can produce any label, so no series is ruled out.
        if self.relabelling.is_some() {
            return PossibleLabels::default();
        }
        let cut = |name: &str| self.limits.name(name).to_owned();
        let on = |names: [(bool, &str); 2]| {
            let on = names.into_iter().filter(|(is_on, _)| *is_on);
            on.map(|(_, name)| cut(name)).collect::<Vec<_>>()
        };
        let intrinsic = &self.intrinsic;
        let required = on([
            (intrinsic.span_kind, "span_kind"),
            (intrinsic.status_code, "status_code"),
        ]);
        let named = on([
            (intrinsic.service, &self.service_label),
            (intrinsic.span_name, &self.span_name_label),
        ]);
        let of_target = self.target.as_ref();
        let others = on([
            (intrinsic.status_message, "status_message"),
            (of_target.is_some(), "job"),
        ]);
        let instance = of_target.and_then(|target| target.instance);
        let instance = instance.map(|_| cut("instance"));
        let attributes = self
            .attributes
            .iter()
            .map(|attribute| attribute.label.clone());
        let mapped = self.mappings.iter().map(|mapping| mapping.label.clone());
        let names = required.iter().cloned().chain(named).chain(others);
        PossibleLabels {
            names: Some(
                names
                    .chain(instance)
                    .chain(attributes)
                    .chain(mapped)
                    .chain(self.environment.label().map(cut))
                    .collect(),
            ),
            required: required.into_iter().collect(),
            ..PossibleLabels::default()
        }
    }

    /// Returns the schema of metrics with these dimensions.
    pub(super) fn schema(&self, metrics: impl IntoIterator<Item = Metric>) -> Schema {
        let (limits, mut schema) = (self.limits, Schema::new(metrics).limiting_labels());
        if self.intrinsic.service {
            schema = schema.shared_by_service(limits.name(&self.service_label));
        }
        schema = self.environment.keep_in(schema, limits);
        if self.intrinsic.span_kind {
            schema = schema.keeping_kind(limits.name("span_kind"));
        }
        let [unset, ok, error] = [0, 1, 2].map(otlp_enum_names::status_code);
        let status = StatusLabel {
            name: self.intrinsic.status_code.then_some("status_code"),
            failure: &error,
            success: &unset,
            other_success: &ok,
        };
        status.keep_in(schema, limits, self.relabelling.as_ref())
    }

    /// Returns the attributes whose value can come from a resource or a span.
    fn attribute_keys(&self) -> impl Iterator<Item = KeyIndex> {
        let mapped = self.mappings.iter().flat_map(|mapping| &mapping.sources);
        let direct = self.attributes.iter().map(|attribute| &attribute.index);
        direct.chain(mapped).copied()
    }

    /// Returns the value of an attribute that the resource or the span can have.
    fn value<'a>(&self, values: Values<'_, 'a>, key: KeyIndex) -> Option<AnyValue<'a>> {
        let of_span = values.in_span(key).filter(|_| self.prefers_span);
        of_span.or_else(|| values.dimension(key))
    }

    /// Writes the part of the lane key that all spans of a resource share.
    pub(super) fn write_resource_key(&self, values: Values<'_, '_>, out: &mut Vec<u8>) {
        if self.intrinsic.service {
            self.service_name.write_key(values, out);
        }
        for key in self.attribute_keys() {
            write_raw(values.in_resource(key), out);
        }
        self.environment.write_key(values, out);
        if let Some(whole) = self.whole_resource {
            write_raw(values.in_resource(whole.hash), out);
        }
        if let Some(target) = &self.target {
            for key in [Some(target.name), Some(target.namespace), target.instance] {
                write_raw(key.and_then(|key| values.in_resource(key)), out);
            }
        }
    }

    /// Writes the part of the lane key that belongs to one span.
    #[inline]
    pub(super) fn write_span_key(
        &self,
        span: &Span<'_>,
        values: Values<'_, '_>,
        out: &mut Vec<u8>,
    ) {
        if self.intrinsic.span_name {
            write_bytes(span.name, out);
        }
        if self.intrinsic.span_kind {
            out.extend_from_slice(&span.kind.to_le_bytes());
        }
        if self.intrinsic.status_code {
            out.extend_from_slice(&span.status_code.to_le_bytes());
        }
        if self.intrinsic.status_message {
            write_bytes(span.status_message, out);
        }
        self.write_attribute_key(values, out);
    }

    /// Writes the part of the lane key that comes from the attributes of a span or an event.
    #[inline]
    pub(super) fn write_attribute_key(&self, values: Values<'_, '_>, out: &mut Vec<u8>) {
        for key in self.attribute_keys() {
            // A value of the resource is already in its part of the key.
            if self.prefers_span || values.in_resource(key).is_none() {
                write_raw(values.in_span(key), out);
            }
        }
    }

    /// Writes the labels of a span.
    pub(super) fn write_labels(
        &self,
        span: &Span<'_>,
        values: Values<'_, '_>,
        labels: &mut LabelSetBuf,
    ) -> Result<(), InvalidLabels> {
        self.write_original_labels(span, values, labels)?;
        if let Some(relabelling) = &self.relabelling {
            let resource = self
                .whole_resource
                .and_then(|whole| values.whole_resource(whole));
            relabelling.apply(resource, labels);
        }
        Ok(())
    }

    /// Writes the labels before relabelling. Of several labels with one name, the last counts.
    fn write_original_labels(
        &self,
        span: &Span<'_>,
        values: Values<'_, '_>,
        labels: &mut LabelSetBuf,
    ) -> Result<(), InvalidLabels> {
        let mut writer = LabelWriter::new(labels, self.limits);
        if self.intrinsic.service {
            self.service_name
                .write_label(&self.service_label, values, &mut writer)?;
        }
        if self.intrinsic.span_name {
            let name = std::str::from_utf8(span.name).map_err(|_| InvalidLabels)?;
            match self.name_sanitization {
                SpanNameSanitization::Off | SpanNameSanitization::DryRun => {
                    writer.text(&self.span_name_label, name);
                }
                SpanNameSanitization::Enabled => {
                    writer.text(&self.span_name_label, &template(name))
                }
            }
        }
        if self.intrinsic.span_kind {
            writer.text("span_kind", &otlp_enum_names::kind(span.kind));
        }
        if self.intrinsic.status_code {
            writer.text(
                "status_code",
                &otlp_enum_names::status_code(span.status_code),
            );
        }
        if self.intrinsic.status_message {
            writer.value(
                "status_message",
                Some(AnyValue::String(span.status_message)),
            )?;
        }
        for attribute in &self.attributes {
            match (self.value(values, attribute.index), &attribute.default) {
                (None, Some(default)) => writer.text(&attribute.label, default),
                (value, _) => writer.value(&attribute.label, value)?,
            }
        }
        for mapping in &self.mappings {
            let sources = mapping.sources.iter();
            let sources = sources.map(|source| self.value(values, *source));
            match &mapping.value {
                MappedValue::Joined(join) => writer.joined(&mapping.label, join, sources)?,
                MappedValue::First => writer.first(&mapping.label, sources)?,
            }
        }
        self.environment.write_label(values, &mut writer);
        if let Some(target) = &self.target {
            target.write_labels(values, &mut writer)?;
        }
        Ok(())
    }
}

impl Target {
    pub(super) fn new(wanted: &mut WantedKeys, with_instance: bool) -> Self {
        Self {
            name: wanted.want("service.name"),
            namespace: wanted.want("service.namespace"),
            instance: with_instance.then(|| wanted.want("service.instance.id")),
        }
    }

    /// Writes `job`, which is `namespace/name` or `name`, and `instance`.
    fn write_labels(
        &self,
        values: Values<'_, '_>,
        writer: &mut LabelWriter<'_>,
    ) -> Result<(), InvalidLabels> {
        let name = values.in_resource(self.name);
        let namespace = values.in_resource(self.namespace);
        writer.qualified("job", namespace, name)?;
        match self.instance {
            Some(instance) => writer.value("instance", values.in_resource(instance)),
            None => Ok(()),
        }
    }
}
