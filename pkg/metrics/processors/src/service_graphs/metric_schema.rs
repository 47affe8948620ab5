//! The metrics of the service-graphs processor, and the labels that their series can have.

use std::borrow::Cow;
use std::collections::BTreeSet;

use registry::{Metric, MetricKind, Schema, Update};
use tenant_config::{Processor, Processors};

use super::ServiceGraphs;
use crate::labels::possible_labels::PossibleLabels;
use crate::labels::status::StatusLabel;

/// The number of counters of an edge. Their values come first in an update.
const COUNTERS: usize = 2;

/// The metrics of edges that a tenant's processors enable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EdgeMetrics {
    requests: bool,
    latency: bool,
    connection_info: bool,
}

impl EdgeMetrics {
    /// Returns the metrics that these processors switch on.
    pub fn of(processors: Processors) -> Self {
        let both = processors.contains(Processor::ServiceGraphs);
        Self {
            requests: both || processors.contains(Processor::ServiceGraphsRequest),
            latency: both || processors.contains(Processor::ServiceGraphsLatency),
            connection_info: processors.contains(Processor::ServiceGraphsConnectionInfo),
        }
    }
}

impl ServiceGraphs {
    /// Returns the counters and histograms of an edge; `None` if both are off.
    pub(crate) fn schema(&self) -> Option<Schema> {
        let counter = |name: &str, help, sparse| Metric {
            name: format!("traces_service_graph_request_{name}"),
            help,
            unit: "",
            kind: MetricKind::Counter,
            sparse,
        };
        let histogram = |name, help| Metric {
            unit: "seconds",
            kind: self.latency.clone(),
            ..counter(name, help, true)
        };
        let messaging = self.rules.observed.messaging_latency.then(|| {
            let help = "Time from a producer to its consumer in seconds";
            histogram("messaging_system_seconds", help)
        });
        let counters: [_; COUNTERS] = [
            counter("total", "Requests between two services", false),
            counter("failed_total", "Failed requests between two services", true),
        ];
        let histograms = [
            histogram(
                "server_seconds",
                "Duration of requests in seconds, seen from the server",
            ),
            histogram(
                "client_seconds",
                "Duration of requests in seconds, seen from the client",
            ),
        ];
        let EdgeMetrics {
            requests, latency, ..
        } = self.metrics;
        let counters = counters.into_iter().filter(|_| requests);
        let histograms = histograms.into_iter().chain(messaging).filter(|_| latency);
        (requests || latency)
            .then(|| self.with_edge_labels(Schema::new(counters.chain(histograms))))
    }

    /// Returns the updates with their values in the order of the schema.
    pub fn in_schema_order<'u>(&self, updates: &'u [Update]) -> Cow<'u, [Update]> {
        let mut updates = Cow::Borrowed(updates);
        if !self.metrics.requests {
            for update in updates.to_mut() {
                update.values.rotate_left(COUNTERS);
            }
        }
        updates
    }

    /// Returns the gauge of `service-graphs-connection-info`, if that is on. It needs its own table,
    /// because the other metrics can fill an update.
    pub(crate) fn connection_schema(&self) -> Option<Schema> {
        self.metrics.connection_info.then(|| {
            self.with_edge_labels(Schema::new([Metric {
                name: "traces_service_graph_connection_info".to_owned(),
                help: "Connections between two services",
                unit: "",
                kind: MetricKind::Gauge,
                sparse: false,
            }]))
        })
    }

    /// Adds the rules for limits and overflow series.
    fn with_edge_labels(&self, schema: Schema) -> Schema {
        let [client, server, connection_type] = ["client", "server", "connection_type"]
            .map(|name| self.rules.labelling.limits.name(name));
        let schema = schema
            .limiting_labels()
            .shared_by_client_and_server([client, server])
            .keeping_kind(connection_type)
            .counting_failures_in("traces_service_graph_request_failed_total");
        let labelling = &self.rules.labelling;
        let schema = labelling.environment.keep_in(schema, labelling.limits);
        let status = StatusLabel {
            name: self.rules.has_failed_label.then_some("failed"),
            failure: "true",
            success: "false",
            other_success: "false",
        };
        status.keep_in(
            schema,
            self.rules.labelling.limits,
            self.rules.labelling.relabelling.as_ref(),
        )
    }

    /// Returns the labels that series can have.
    pub(crate) fn possible_labels(&self) -> PossibleLabels {
        if self.rules.labelling.relabelling.is_some() {
            return PossibleLabels::default();
        }
        let cut = |name: &str| self.rules.labelling.limits.name(name).to_owned();
        let virtual_node = self
            .rules
            .labelling
            .has_virtual_node_label
            .then(|| cut("virtual_node"));
        let mut names: BTreeSet<String> = ["client", "server", "connection_type"]
            .map(cut)
            .into_iter()
            .chain(virtual_node)
            .chain(self.rules.labelling.environment.label().map(cut))
            .chain(self.rules.has_failed_label.then(|| cut("failed")))
            .chain(
                self.rules
                    .labelling
                    .span_names
                    .iter()
                    .map(|side| cut(super::names::label_writing::span_name_label(*side))),
            )
            .collect();
        for dimension in &self.rules.labelling.dimensions {
            if self.rules.labelling.has_prefix {
                names.insert(dimension.client_label.clone());
                names.insert(dimension.server_label.clone());
            } else {
                names.insert(dimension.label.clone());
            }
        }
        PossibleLabels {
            names: Some(names),
            ..PossibleLabels::default()
        }
    }

    /// Returns the metrics of spans that are part of no edge, if `enable_unpaired_metrics` is on.
    pub(crate) fn lost_schema(&self) -> Option<Schema> {
        let metric = |name: &str, help| Metric {
            name: format!("traces_service_graph_{name}"),
            help,
            unit: "",
            kind: MetricKind::Counter,
            sparse: true,
        };
        self.rules.count_lost.then(|| {
            Schema::new([
                metric("unpaired_spans_total", "Spans without a counterpart"),
                metric("dropped_spans_total", "Spans for which there was no room"),
            ])
        })
    }
}
