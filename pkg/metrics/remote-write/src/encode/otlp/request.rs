//! Groups data points by resource and metric, and encodes them as an export request.
//!
//! Encoded messages of the same type can be concatenated. So the attributes of a label set are
//! encoded once for all its metrics.

use std::collections::BTreeMap;

use encoding::protobuf::put_field;
use otlp::fields::{metric_data, metrics_request, resource_metrics, scope_metrics};
use prost::Message as _;
use proto::otlp::common::{AnyValue, InstrumentationScope, KeyValue, any_value};
use proto::otlp::metrics as pb;
use proto::otlp::resource::Resource;
use telemetry::Expected as _;

use super::data_point::{DataPoint, Shape};
use crate::config::OtlpNames;

/// Units of Prometheus and OTLP.
const UNITS: [(&str, &str); 3] = [("seconds", "s"), ("milliseconds", "ms"), ("bytes", "By")];

/// An upper bound in bytes for the scope and the lengths around a resource or metric.
const OVERHEAD_BYTES: usize = 64;

/// A label set as resource and attributes.
#[derive(Clone, Debug, Default)]
pub(crate) struct EncodedLabels {
    resource: Vec<u8>,
    attributes: Vec<Vec<u8>>,
}

/// The name and metadata of a metric, as in Prometheus.
#[derive(Clone, Copy, Debug)]
pub(crate) struct MetricName<'a> {
    pub(crate) name: &'a str,
    /// Whether the name is from `otlp_names`.
    pub(crate) is_renamed: bool,
    pub(crate) help: &'a str,
    pub(crate) unit: &'a str,
}

/// An unfinished request.
#[derive(Debug)]
pub(crate) struct ExportRequest {
    temporality: pb::AggregationTemporality,
    resources: BTreeMap<Vec<u8>, Vec<Metric>>,
    bytes: usize,
}

#[derive(Debug)]
struct Metric {
    /// The message without data.
    head: pb::Metric,
    data_field: u32,
    data: Vec<u8>,
}

impl EncodedLabels {
    /// Encodes labels. `job` and `instance` become the attributes of the resource from which
    /// Prometheus derives them.
    pub(crate) fn new<'a>(
        labels: impl Iterator<Item = (&'a str, &'a str)>,
        names: &OtlpNames,
    ) -> Self {
        let (mut resource, mut attributes) = (Resource::default(), Vec::new());
        let mut add = |key, value| resource.attributes.push(attribute(key, value));
        for (name, value) in labels {
            match name {
                "job" => match value.split_once('/') {
                    Some((namespace, service)) if !namespace.is_empty() && !service.is_empty() => {
                        add("service.namespace", namespace);
                        add("service.name", service);
                    }
                    _ => add("service.name", value),
                },
                "instance" => add("service.instance.id", value),
                _ => {
                    let key = names.attributes.get(name).map_or(name, String::as_str);
                    attributes.push(attribute(key, value).encode_to_vec());
                }
            }
        }
        Self {
            resource: resource.encode_to_vec(),
            attributes,
        }
    }
}

impl MetricName<'_> {
    /// Returns the unit in OTLP. It is empty unless the name has it, because Prometheus would add it
    /// to the name. A renamed metric always has it.
    fn otlp_unit(self) -> &'static str {
        let name = self.name.strip_suffix("_total").unwrap_or(self.name);
        let is_named = self.is_renamed || name.rsplit('_').next() == Some(self.unit);
        let known = UNITS
            .iter()
            .find(|(unit, _)| is_named && *unit == self.unit);
        known.map_or("", |(_, unit)| unit)
    }
}

impl ExportRequest {
    /// Makes an empty request.
    pub(crate) fn new(temporality: pb::AggregationTemporality) -> Self {
        Self {
            temporality,
            resources: BTreeMap::new(),
            bytes: 0,
        }
    }

    /// Returns an upper bound of the encoded size in bytes.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Adds a data point.
    pub(crate) fn add(
        &mut self,
        name: MetricName<'_>,
        labels: &EncodedLabels,
        point: DataPoint<'_>,
    ) {
        if !self.resources.contains_key(&labels.resource) {
            self.bytes += OVERHEAD_BYTES + labels.resource.len();
            self.resources.insert(labels.resource.clone(), Vec::new());
        }
        let Some(metrics) = self.resources.get_mut(&labels.resource).expected() else {
            return;
        };
        let data_field = point.shape.data_field();
        let is_it =
            |metric: &Metric| metric.data_field == data_field && metric.head.name == name.name;
        let place = metrics.iter().position(is_it).unwrap_or_else(|| {
            let metric = Metric::new(name, point.shape, self.temporality);
            self.bytes += OVERHEAD_BYTES + metric.head.encoded_len();
            metrics.push(metric);
            metrics.len() - 1
        });
        let Some(metric) = metrics.get_mut(place).expected() else {
            return;
        };
        let mut encoded = point.encode();
        for attribute in &labels.attributes {
            put_field(&mut encoded, point.shape.attributes_field(), attribute);
        }
        let before = metric.data.len();
        put_field(&mut metric.data, metric_data::DATA_POINTS, &encoded);
        self.bytes += metric.data.len() - before;
    }

    /// Returns the encoded `ExportMetricsServiceRequest`, and starts the next one.
    pub(crate) fn finish(&mut self) -> Vec<u8> {
        let scope = InstrumentationScope {
            name: "spanmill".to_owned(),
            // Not the version of the program: destinations such as VictoriaMetrics make a label of it,
            // so any other value, or none, would replace all series.
            version: "0.1.0".to_owned(),
            ..InstrumentationScope::default()
        };
        let scope = scope.encode_to_vec();
        let mut request = Vec::with_capacity(std::mem::take(&mut self.bytes));
        for (resource, metrics) in std::mem::take(&mut self.resources) {
            let mut scope_metrics = Vec::new();
            put_field(&mut scope_metrics, scope_metrics::SCOPE, &scope);
            for metric in metrics {
                let mut encoded = metric.head.encode_to_vec();
                put_field(&mut encoded, metric.data_field, &metric.data);
                put_field(&mut scope_metrics, scope_metrics::METRICS, &encoded);
            }
            let mut resource_metrics = Vec::new();
            put_field(&mut resource_metrics, resource_metrics::RESOURCE, &resource);
            put_field(
                &mut resource_metrics,
                resource_metrics::SCOPE_METRICS,
                &scope_metrics,
            );
            put_field(
                &mut request,
                metrics_request::RESOURCE_METRICS,
                &resource_metrics,
            );
        }
        request
    }
}

impl Metric {
    fn new(
        name: MetricName<'_>,
        shape: Shape<'_>,
        temporality: pb::AggregationTemporality,
    ) -> Self {
        let aggregation_temporality = temporality.into();
        let data = match shape {
            Shape::Gauge => Vec::new(),
            Shape::Sum => pb::Sum {
                data_points: Vec::new(),
                aggregation_temporality,
                is_monotonic: true,
            }
            .encode_to_vec(),
            Shape::Histogram { .. } => pb::Histogram {
                data_points: Vec::new(),
                aggregation_temporality,
            }
            .encode_to_vec(),
            Shape::Exponential { .. } => pb::ExponentialHistogram {
                data_points: Vec::new(),
                aggregation_temporality,
            }
            .encode_to_vec(),
        };
        Self {
            head: pb::Metric {
                name: name.name.to_owned(),
                description: name.help.to_owned(),
                unit: name.otlp_unit().to_owned(),
                data: None,
            },
            data_field: shape.data_field(),
            data,
        }
    }
}

fn attribute(key: &str, value: &str) -> KeyValue {
    KeyValue {
        key: key.to_owned(),
        value: Some(AnyValue {
            value: Some(any_value::Value::StringValue(value.to_owned())),
        }),
        ..KeyValue::default()
    }
}
