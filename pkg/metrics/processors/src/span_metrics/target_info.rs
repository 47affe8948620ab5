//! The metric `traces_target_info`: one series for each resource, with its attributes as labels.

use model::LabelSetBuf;
use otlp::{AnyValue, KeyValue, ResourceSpans, WireError};
use registry::{InvalidLabels, KeyHasher, LaneKey, Metric, MetricKind, Schema, Update};
use tenant_config::{SpanMetricsConfig, TenantConfig};

use super::dimensions::intrinsic_labels;
use crate::labels::lane_key_encoding::key_of_settings;
use crate::labels::possible_labels::PossibleLabels;
use crate::labels::relabelling::Relabelling;
use crate::labels::{LabelLimits, LabelWriter, ReservedNames, environment_of, label_name};

/// The attributes that make up the labels `job` and `instance`.
const IDENTITY: [&[u8]; 3] = [
    b"service.name",
    b"service.namespace",
    b"service.instance.id",
];

/// The settings of `traces_target_info` for one tenant, compiled.
#[derive(Clone, Debug)]
pub(crate) struct TargetInfo {
    name: String,
    /// Whether series have the label `instance`.
    has_instance: bool,
    /// The label of `separate_environments`, if that is on.
    environment_label: Option<&'static str>,
    /// The only attributes that become labels; empty if all do.
    included: Vec<String>,
    excluded: Vec<Vec<u8>>,
    reserved: ReservedNames,
    relabelling: Option<Relabelling>,
    limits: LabelLimits,
    settings_key: LaneKey,
}

/// The attributes of a resource that identify it.
#[derive(Clone, Copy, Debug, Default)]
struct Identity<'a> {
    name: Option<AnyValue<'a>>,
    namespace: Option<AnyValue<'a>>,
    instance: Option<AnyValue<'a>>,
}

/// The most attributes of a resource that become labels. Further ones are ignored.
const MAX_ATTRIBUTES: usize = 512;

impl TargetInfo {
    pub(super) fn new(settings: &SpanMetricsConfig, config: &TenantConfig) -> Self {
        let excluded = settings.target_info_excluded_dimensions.iter();
        let excluded: Vec<_> = excluded.map(|key| key.as_bytes().to_vec()).collect();
        let own = [&intrinsic_labels(settings)[..], &["job", "instance"]].concat();
        let registry = &config.registry;
        let reserved = ReservedNames::new(&own, registry);
        let limits = LabelLimits::new(registry);
        Self {
            settings_key: key_of_settings(&(
                settings.enable_instance_label,
                config.separate_environments,
                &settings.resource_metrics_key_attributes,
                &excluded,
                &settings.target_info_relabel_configs,
                &reserved,
                limits,
            )),
            name: settings.target_info_metric_name.clone(),
            has_instance: settings.has_instance_label(),
            environment_label: config
                .separate_environments
                .then_some(api::environments::LABEL),
            included: settings.resource_metrics_key_attributes.clone(),
            excluded,
            reserved,
            relabelling: Relabelling::new(&settings.target_info_relabel_configs, registry),
            limits,
        }
    }

    /// Returns the schema, which has one metric.
    pub(crate) fn schema(&self) -> Schema {
        Schema::new([Metric {
            name: self.name.clone(),
            help: "Resources that emitted spans, with their attributes",
            unit: "",
            kind: MetricKind::Gauge,
            sparse: false,
        }])
        .describing_processes(&["instance", "job", api::environments::LABEL])
        .shared_by_service("job")
    }

    /// Returns the labels that series can have.
    pub(crate) fn possible_labels(&self) -> PossibleLabels {
        // Relabelling can produce any label, so no series is ruled out.
        if self.relabelling.is_some() {
            return PossibleLabels::default();
        }
        let excluded = self.excluded.iter().map(|key| self.label(key));
        let instance = (!self.has_instance).then(|| self.limits.name("instance").to_owned());
        let excluded = excluded.filter(|name| Some(name.as_str()) != self.environment_label);
        let excluded = excluded.chain(instance).collect();
        let included = self.included.iter().map(|key| self.label(key.as_bytes()));
        let identity = ["job", "instance"]
            .into_iter()
            .chain(self.environment_label);
        let identity = identity.map(|name| self.limits.name(name).to_owned());
        PossibleLabels {
            names: (!self.included.is_empty()).then(|| included.chain(identity).collect()),
            excluded,
            has_environment: self.environment_label.map(|_| true),
            ..PossibleLabels::default()
        }
    }

    fn label(&self, key: &[u8]) -> String {
        label_name(&String::from_utf8_lossy(key), &self.reserved, self.limits)
    }

    /// Returns the update that sets the series of a resource to 1; `None` if it has neither `job`
    /// nor `instance`.
    pub(crate) fn update(
        &self,
        resource_spans: ResourceSpans<'_>,
    ) -> Result<Option<Update>, WireError> {
        let mut identity = Identity::default();
        for attribute in resource_spans.attributes() {
            let attribute = attribute?;
            identity.add(attribute.key, attribute.value);
        }
        if !identity.is_known(self.has_instance) {
            return Ok(None);
        }
        // The lane key is a hash of the encoded resource. The same attributes in another order
        // take another row of the lane, but lead to the same series.
        let hasher = KeyHasher::new();
        let mut resources = resource_spans.resources();
        let resource = match (resources.next(), resources.next()) {
            (Some(Ok(only)), None) => hasher.key(only),
            _ => hasher.key(resource_spans.as_bytes()),
        };
        let both = [self.settings_key.to_bytes(), resource.to_bytes()];
        let key = hasher.key(both.as_flattened());
        Ok(Some(Update::info(key)))
    }

    /// Writes the labels of a resource. Attributes that are empty or not UTF-8 are ignored. Of
    /// several attributes with one label name, the last counts.
    pub(crate) fn labels(
        &self,
        resource_spans: ResourceSpans<'_>,
        labels: &mut LabelSetBuf,
    ) -> Result<(), InvalidLabels> {
        let mut identity = Identity::default();
        let mut attributes = 0;
        let mut writer = LabelWriter::new(labels, self.limits);
        for attribute in resource_spans.attributes().map_while(Result::ok) {
            identity.add(attribute.key, attribute.value);
            if attributes < MAX_ATTRIBUTES && self.is_label(attribute) {
                let label = self.label(attribute.key);
                attributes += usize::from(writer.value(&label, Some(attribute.value)).is_ok());
            }
        }
        if let Some(label) = self.environment_label
            && let Some(name) = environment_of(resource_spans)
        {
            writer.text(label, &name);
        }
        writer.qualified("job", identity.namespace, identity.name)?;
        if self.has_instance {
            writer.value("instance", identity.instance)?;
        }
        if let Some(relabelling) = &self.relabelling {
            relabelling.apply(Some(resource_spans), labels);
        }
        Ok(())
    }

    /// Returns whether an attribute becomes a label with its own name.
    fn is_label(&self, KeyValue { key, value }: KeyValue<'_>) -> bool {
        let is_digit = key.first().is_some_and(u8::is_ascii_digit);
        !key.is_empty()
            && !is_digit
            && has_text(value)
            && !IDENTITY.contains(&key)
            && (self.included.is_empty() || self.included.iter().any(|name| name.as_bytes() == key))
            && !self.excluded.iter().any(|excluded| excluded == key)
    }
}

impl<'a> Identity<'a> {
    /// Keeps the value of an identifying attribute, if it is the first with its key.
    fn add(&mut self, key: &[u8], value: AnyValue<'a>) {
        let [name, namespace, instance] = IDENTITY;
        let place = match key {
            _ if key == name => &mut self.name,
            _ if key == namespace => &mut self.namespace,
            _ if key == instance => &mut self.instance,
            _ => return,
        };
        place.get_or_insert(value);
    }

    /// Returns whether the resource has a `job`, or an `instance` if series have that label.
    fn is_known(self, has_instance: bool) -> bool {
        self.name.is_some_and(has_text) || has_instance && self.instance.is_some_and(has_text)
    }
}

/// Returns whether a value is not empty as a label.
fn has_text(value: AnyValue<'_>) -> bool {
    !matches!(
        value,
        AnyValue::Empty | AnyValue::String(b"") | AnyValue::Bytes(_)
    )
}
