//! Relabelling before aggregation: a processor's `relabel_configs`. See docs/operators/customize-metrics.md.
//!
//! The rules run where labels are written, which is once for each new lane key.

use model::LabelSetBuf;
use otlp::ResourceSpans;
use relabel::{EditedLabels, Relabeller};
use telemetry::Expected as _;
use tenant_config::RegistryConfig;
use tenant_config::remote_write::relabel::RelabelConfig;

use crate::labels::{LabelLimits, LabelWriter, ReservedNames, label_name};

/// The prefixes of labels that only the rules see: resource attributes, and intermediate results.
const RESOURCE: &str = "__resource_";
const TEMPORARY: &str = "__tmp";

/// The most attributes of a resource that the rules see.
const MAX_RESOURCE_ATTRIBUTES: usize = 128;

/// Compiled rules.
#[derive(Clone, Debug)]
pub(crate) struct Relabelling {
    rules: Relabeller,
    /// Whether a rule names resource attributes.
    pub(crate) reads_resource: bool,
    reserved: ReservedNames,
    /// The labels that a resource attribute must not replace when a rule copies all of them.
    intrinsic: ReservedNames,
    limits: LabelLimits,
}

impl Relabelling {
    /// Compiles validated rules. Returns `None` if there are none.
    pub(crate) fn new(rules: &[RelabelConfig], registry: &RegistryConfig) -> Option<Self> {
        if rules.is_empty() {
            return None;
        }
        let mut sources = rules
            .iter()
            .flat_map(|rule| rule.source_labels.iter().chain([&rule.regex]));
        let intrinsic = [
            "job",
            "instance",
            "span_kind",
            "status_code",
            "metric_overflow",
        ];
        Some(Self {
            rules: Relabeller::new(rules).ok().expected()?,
            reads_resource: sources.any(|source| source.contains(RESOURCE)),
            reserved: ReservedNames::new(&[], registry),
            intrinsic: ReservedNames::new(&intrinsic, registry),
            limits: LabelLimits::new(registry),
        })
    }

    /// Replaces labels by the result of the rules.
    pub(crate) fn apply(&self, resource: Option<ResourceSpans<'_>>, labels: &mut LabelSetBuf) {
        if let Some(resource) = resource.filter(|_| self.reads_resource) {
            let mut writer = LabelWriter::new(
                labels,
                LabelLimits {
                    name: 0,
                    ..self.limits
                },
            );
            for attribute in resource
                .attributes()
                .map_while(Result::ok)
                .take(MAX_RESOURCE_ATTRIBUTES)
            {
                let key = attribute
                    .key
                    .get(..self.limits.name)
                    .unwrap_or(attribute.key);
                let name = label_name(&String::from_utf8_lossy(key), &self.intrinsic, self.limits);
                // A value that is not UTF-8 is left out, as in the target info.
                let _ = writer.value(&format!("{RESOURCE}{name}"), Some(attribute.value));
            }
        }
        let mut edited = EditedLabels::default();
        edited.set_all(labels.finish().iter());
        // Validation rejects rules that drop series.
        let _ = self.rules.apply(&mut edited);
        labels.clear();
        let mut writer = LabelWriter::new(labels, self.limits);
        for (name, value) in edited.iter() {
            if !name.starts_with(RESOURCE) && !name.starts_with(TEMPORARY) {
                writer.text(&label_name(name, &self.reserved, self.limits), value);
            }
        }
    }
}
