//! Combines the exporters behind all converted components into spanmill's destinations.
//!
//! Each old component has its own exporters, but spanmill sends all series to all destinations.
//! Relabelling rules restore the differences.

use super::processors::report_metrics_processor;
use super::span_metrics::joined;
use super::{Converter, Processor};
use crate::Outcome::{Converted, ToDo};
use crate::output::Yaml;
use crate::pipeline::Pipeline;
use crate::setting::Setting;

/// How an exporter names the series.
#[derive(Clone, Debug, Default)]
pub(super) struct Naming {
    /// The prefix of all metrics.
    pub(super) namespace: String,
    /// Whether names end with their unit and `_total`.
    pub(super) has_suffixes: bool,
    pub(super) has_target_info: bool,
    pub(super) is_scraped: bool,
}

/// One exporter, with the changes that it makes to the metrics.
#[derive(Debug, Default)]
pub(super) struct Destination {
    /// The path of the exporter.
    pub(super) name: String,
    pub(super) naming: Naming,
    /// The entries of `remote_write`; none if Prometheus scrapes the exporter.
    pub(super) endpoints: Vec<Yaml>,
    /// Labels for series that do not have them.
    pub(super) labels: Vec<(String, Yaml)>,
    /// The relabelling rules of the components before the exporter.
    pub(super) rules: Vec<Yaml>,
    /// The paths of the components before the exporter whose settings were converted with it.
    pub(super) via: Vec<String>,
    /// Whether a component before the exporter makes the metrics delta, or cumulative.
    pub(super) is_delta: Option<bool>,
    pub(super) processors: Vec<Processor>,
}

impl Converter<'_> {
    /// Converts the exporters that get the metrics of the component `source`, which has this index.
    pub(super) fn downstream(
        &mut self,
        pipeline: &Pipeline<'_>,
        index: usize,
        source: &Setting,
        processor: Processor,
    ) {
        let downstream = pipeline.downstream(index);
        if downstream.routes.is_empty() {
            let message = "its metrics reach no exporter in this file; add a destination, see \
                           docs/prometheus.md";
            source.remark(ToDo, message);
        }
        for component in &downstream.processors {
            report_metrics_processor(component);
        }
        for component in &downstream.reached_twice {
            let message = "gets the same metrics in several ways, of which the shortest was \
                           converted; check the others";
            component.settings.remark(ToDo, message);
        }
        for route in &downstream.routes {
            let exporter = route.exporter.settings;
            let mut known = self.destinations.iter_mut();
            if let Some(known) = known.find(|known| known.name == exporter.path) {
                known.processors.push(processor);
                if known.via != super::exporters::converted_components(route) {
                    let message = format!(
                        "its metrics reach {} through other components than those converted \
                         first; check the write_relabel_configs",
                        exporter.path
                    );
                    source.remark(ToDo, message);
                }
                for via in route.via.iter().filter(|via| !via.settings.is_reported()) {
                    let message = format!(
                        "is left out, because {} was converted with the components of another \
                         route; put what it changes into write_relabel_configs",
                        exporter.path
                    );
                    via.settings.report(ToDo, message);
                }
            } else if let Some(mut destination) = self.exporter(pipeline, route) {
                destination.processors.push(processor);
                self.destinations.push(destination);
            }
        }
    }

    /// Returns the naming of span metrics, which the first exporter decides.
    pub(super) fn naming(&mut self) -> Naming {
        let Some((first, others)) = self.destinations.split_first() else {
            return Naming {
                has_suffixes: true,
                ..Naming::default()
            };
        };
        let mut naming = first.naming.clone();
        for other in others {
            naming.has_target_info |= other.naming.has_target_info;
            if (&other.naming.namespace, other.naming.has_suffixes)
                != (&naming.namespace, naming.has_suffixes)
            {
                let message = format!(
                    "gets the metric names of {}, which differ from its own; rename them with \
                     write_relabel_configs",
                    first.name
                );
                self.report.general(ToDo, &other.name, message);
            }
        }
        naming
    }

    /// Returns the entries of `remote_write`, and sets the labels that all destinations share.
    pub(super) fn finish_destinations(&mut self) -> Vec<Yaml> {
        let destinations = std::mem::take(&mut self.destinations);
        let mut common = destinations
            .first()
            .map(|first| first.labels.clone())
            .unwrap_or_default();
        common.retain(|label| {
            destinations
                .iter()
                .all(|other| other.labels.contains(label))
        });
        let has_target_info = self
            .tenant
            .get("processor.span_metrics.enable_target_info")
            .is_some();
        let mut endpoints = Vec::new();
        for destination in destinations {
            let mut rules = self.selection(&destination, has_target_info);
            rules.extend(destination.rules);
            let own = destination
                .labels
                .into_iter()
                .filter(|label| !common.contains(label));
            rules.extend(own.map(|(name, value)| {
                Yaml::map([
                    ("source_labels", Yaml::texts([&name])),
                    ("regex", Yaml::text("")),
                    ("target_label", Yaml::Text(name)),
                    ("replacement", value),
                ])
            }));
            if destination.naming.is_scraped && !rules.is_empty() {
                let message = "had other metrics, names or labels than spanmill's /metrics/generated, \
                               which has all; adapt them with metric_relabel_configs in Prometheus";
                self.report.general(ToDo, &destination.name, message);
            }
            if self.input.format != crate::Format::AgentStatic
                && !destination.naming.has_suffixes
                && destination.processors.contains(&Processor::ServiceGraphs)
            {
                let message = "adds no suffixes, so recent connectors' service graphs lack _seconds and \
                               _total, which spanmill's have; if yours do, rename them with write_relabel_configs";
                self.report.general(ToDo, &destination.name, message);
            }
            let has_span_metrics = destination.processors.contains(&Processor::SpanMetrics);
            let is_delta = destination
                .is_delta
                .unwrap_or(self.has_delta_temporality && has_span_metrics);
            for mut endpoint in destination.endpoints {
                if is_delta && endpoint.get("protocol").is_some() {
                    endpoint.set("temporality", "delta");
                }
                let mut rules = rules.clone();
                if let Some(Yaml::List(own)) = endpoint.get("write_relabel_configs") {
                    rules.extend(own.iter().cloned());
                }
                if !rules.is_empty() {
                    endpoint.set("write_relabel_configs", Yaml::List(rules));
                }
                endpoints.push(endpoint);
            }
        }
        if !common.is_empty() {
            self.tenant
                .set("registry.external_labels", Yaml::Map(common));
        }
        endpoints
    }

    /// Returns rules that drop the metrics that an exporter did not get, and add its namespace to
    /// those whose names spanmill cannot set.
    fn selection(&mut self, destination: &Destination, has_target_info: bool) -> Vec<Yaml> {
        let name = || ("source_labels", Yaml::texts(["__name__"]));
        let drop = |names: &str| {
            Yaml::map([
                name(),
                ("regex", Yaml::text(names)),
                ("action", Yaml::text("drop")),
            ])
        };
        let mut rules = Vec::new();
        for (processor, names) in &self.metric_names {
            if !destination.processors.contains(processor) {
                rules.push(drop(names));
            } else if *processor == Processor::SpanMetrics {
                if has_target_info && !destination.naming.has_target_info {
                    rules.push(drop(".*target_info"));
                }
            } else if !destination.naming.namespace.is_empty() {
                rules.push(Yaml::map([
                    name(),
                    ("regex", Yaml::Text(format!("({names})"))),
                    ("target_label", Yaml::text("__name__")),
                    (
                        "replacement",
                        Yaml::Text(joined(&[&destination.naming.namespace, "$$1"])),
                    ),
                ]));
            }
        }
        if !rules.is_empty() && !destination.naming.is_scraped {
            let message = "write_relabel_configs select and name the metrics that it got";
            self.report.general(Converted, &destination.name, message);
        }
        rules
    }
}
