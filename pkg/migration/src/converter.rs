//! Translates the components of a pipeline into spanmill's settings.

mod agent_static;
mod credentials;
mod destinations;
mod exporters;
mod processors;
mod receivers;
mod rules;
mod service_graphs;
mod span_metrics;
mod values;

use std::collections::HashMap;
use std::time::Duration;

use self::destinations::Destination;
use crate::Outcome::{Converted, Differs, NotNeeded, ToDo};
use crate::output::Yaml;
use crate::pipeline::{Component, Pipeline, Role};
use crate::report::ACCURATE_EDGES;
use crate::setting::Setting;
use crate::{ConvertError, Input, Report};

/// The block of the new configuration that applies to all tenants.
const TENANT: &str = "overrides.defaults.metrics_generator";

/// Maximum number of components, which bounds the search for routes.
const MAX_COMPONENTS: usize = 2000;

/// The processors of spanmill that replace a component.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Processor {
    SpanMetrics,
    ServiceGraphs,
    HostInfo,
}

/// The state of a conversion from the Agent, Alloy or a Collector.
pub(crate) struct Converter<'a> {
    input: &'a Input<'a>,
    /// The notes that belong to no setting.
    report: Report,
    /// The block `distributor.receivers`.
    receivers: Yaml,
    /// The settings below [`TENANT`], except for the list of processors.
    tenant: Yaml,
    /// The names in that list.
    processors: Vec<&'static str>,
    /// The processors that were converted, each with a regular expression for its metric names.
    metric_names: Vec<(Processor, String)>,
    destinations: Vec<Destination>,
    /// The addresses of the settings that became variables, by the name that their path gives.
    variables: HashMap<String, Vec<usize>>,
    collection_interval: Option<Duration>,
    has_classic_histograms: bool,
    has_native_histograms: bool,
    has_delta_temporality: bool,
}

impl Processor {
    const ALL: [Self; 3] = [Self::SpanMetrics, Self::ServiceGraphs, Self::HostInfo];

    fn of(component: &Component<'_>) -> Option<Self> {
        match (component.role, component.kind.as_str()) {
            (Role::Connector | Role::Processor, "spanmetrics") => Some(Self::SpanMetrics),
            (Role::Connector | Role::Processor, "servicegraph") => Some(Self::ServiceGraphs),
            (Role::Connector, "hostinfo" | "grafanacloud") => Some(Self::HostInfo),
            _ => None,
        }
    }
}

impl<'a> Converter<'a> {
    pub(crate) fn new(input: &'a Input<'a>) -> Self {
        Self {
            input,
            report: Report::default(),
            receivers: Yaml::EMPTY,
            tenant: Yaml::EMPTY,
            processors: Vec::new(),
            metric_names: Vec::new(),
            destinations: Vec::new(),
            variables: HashMap::new(),
            collection_interval: None,
            has_classic_histograms: false,
            has_native_histograms: false,
            has_delta_temporality: false,
        }
    }

    /// Converts the components that make metrics from spans, and those before and after them.
    pub(crate) fn pipeline(&mut self, pipeline: &Pipeline<'_>) -> Result<(), ConvertError> {
        if pipeline.size() > MAX_COMPONENTS {
            let message = format!("has more than {MAX_COMPONENTS} components; pass fewer");
            return Err(ConvertError::unusable(self.input, message));
        }
        let components = pipeline.components.iter().enumerate();
        let mut sources: Vec<_> = components
            .filter_map(|(index, component)| {
                let processor = Processor::of(component)?;
                Some((index, component, processor, pipeline.upstream(index)))
            })
            .collect();
        if sources.is_empty() {
            let message = "has no spanmetrics, servicegraph or host info component at its top \
                           level; if it is in another file or a module, put all components into \
                           one file";
            return Err(ConvertError::unusable(self.input, message));
        }
        if sources.iter().any(|(.., upstream)| !upstream.is_empty()) {
            for (_, unused, ..) in sources.extract_if(.., |(.., upstream)| upstream.is_empty()) {
                unused
                    .settings
                    .report(NotNeeded, "gets no spans in this file");
            }
        }
        let mut first = None;
        for wanted in Processor::ALL {
            let mut found = sources.iter().filter(|source| source.2 == wanted);
            let Some((index, component, _, upstream)) = found.next() else {
                continue;
            };
            self.upstream(component.settings, upstream);
            let influences = processors::influences(upstream);
            let (name, common) =
                first.get_or_insert((&component.settings.path, influences.clone()));
            if influences != *common {
                let message = format!(
                    "gets other spans than {name}, but all of spanmill's processors get the same; \
                     separate them with filter_policies or tenants"
                );
                component.settings.remark(ToDo, message);
            }
            self.downstream(pipeline, *index, component.settings, wanted);
            match (wanted, component.role) {
                (Processor::SpanMetrics, Role::Connector) => self.connector(component.settings),
                (Processor::SpanMetrics, _) => self.span_metrics_processor(component.settings),
                (Processor::ServiceGraphs, _) => self.service_graphs(component.settings),
                (Processor::HostInfo, _) => self.host_info(component.settings),
            }
            self.close(component.settings);
            for (_, further, ..) in found {
                report_second(further.settings, component.settings);
            }
        }
        for component in &pipeline.components {
            processors::report_unrelated(component);
        }
        Ok(())
    }

    /// Reports the settings of a block that nothing has converted.
    fn close(&mut self, block: &Setting) {
        if self.input.format.has_alloy_syntax() {
            let message = "spanmill has its own metrics at /metrics";
            block.report_keys(NotNeeded, &["debug_metrics"], message);
        }
        block.report_remaining();
        block.mark_reported();
    }

    fn enable(&mut self, source: &Setting, name: &'static str, processor: Processor, names: &str) {
        self.processors.push(name);
        self.metric_names.push((processor, names.to_owned()));
        source.remark(Converted, format!("the processor {name}"));
    }

    /// Sets a setting of the tenant, and reports it as the equivalent of `source`.
    fn set(&mut self, source: &Setting, path: &str, value: impl Into<Yaml>) {
        self.tenant.set(path, value);
        let short = path.strip_prefix("processor.").unwrap_or(path);
        source.report(Converted, short);
    }

    /// Returns the new configuration and the report.
    pub(crate) fn finish(mut self) -> (Yaml, Report) {
        let mut config = Yaml::EMPTY;
        config.set("distributor.receivers", self.finish_receivers());
        let endpoints = self.finish_destinations();
        if !endpoints.is_empty() {
            config.set(
                "metrics_generator.storage.remote_write",
                Yaml::List(endpoints),
            );
        }
        let mut tenant = Yaml::map([("processors", Yaml::texts(self.processors.clone()))]);
        if let Some(interval) = self.collection_interval {
            tenant.set("collection_interval", interval);
        }
        tenant.set("ingestion_time_range_slack", "1h");
        // The old programs pair spans as Tempo does. Slack and buckets are set on their own.
        if self.processors.contains(&"service-graphs") {
            tenant.set("compatibility", "tempo");
            let message = format!(
                "set to tempo, to keep the edges of {}. Without it, spanmill also counts \
                 {ACCURATE_EDGES}; see docs/compatibility.md",
                self.input.format.program()
            );
            self.report.general(Converted, "compatibility", message);
        }
        if self.has_native_histograms {
            let mode = if self.has_classic_histograms {
                "both"
            } else {
                "native"
            };
            tenant.set("generate_native_histograms", mode);
        }
        if let (Yaml::Map(first), Yaml::Map(rest)) = (&mut tenant, &mut self.tenant) {
            first.append(rest);
        }
        config.set(TENANT, tenant);
        self.report_general_differences();
        (config, self.report)
    }

    fn report_general_differences(&mut self) {
        let program = self.input.format.program();
        let mut differs = |topic, message: String| self.report.general(Differs, topic, message);
        differs(
            "late spans",
            format!(
                "{program} counts spans of any age; spanmill discards those older than \
                 ingestion_time_range_slack, which is set to 1h"
            ),
        );
        differs(
            "rate limit",
            "spanmill accepts 15 MB of spans per second; for more, raise \
             overrides.defaults.ingestion.rate_limit_bytes"
                .to_owned(),
        );
        if self.has_native_histograms && self.has_classic_histograms {
            differs(
                "histograms",
                "spanmill has one type for all processors, so it writes both native and classic \
                 histograms"
                    .to_owned(),
            );
        }
        let message = format!(
            "while {program} still runs, give spanmill other ports and another Prometheus, or \
             both write the same series; see docs/migrate-from-alloy.md"
        );
        self.report.general(ToDo, "running both", message);
    }
}

fn report_second(second: &Setting, first: &Setting) {
    let message = format!(
        "left out: a tenant has one of these, and {} was converted; convert a copy of the \
         file without that one, and use the result for a second tenant or process",
        first.path
    );
    second.report(ToDo, message);
}
