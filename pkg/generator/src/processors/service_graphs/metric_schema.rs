//! The metrics of the service-graphs processor, and the labels that their series can have.

use std::collections::BTreeSet;

use registry::{Metric, MetricKind, Schema};

use super::ServiceGraphs;
use crate::possible_labels::PossibleLabels;

impl ServiceGraphs {
    /// Returns the metrics of an edge, in the order of an update's values.
    pub(crate) fn schema(&self) -> Schema {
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
        let metrics = [
            counter("total", "Requests between two services", false),
            counter("failed_total", "Failed requests between two services", true),
            histogram(
                "server_seconds",
                "Duration of requests in seconds, seen from the server",
            ),
            histogram(
                "client_seconds",
                "Duration of requests in seconds, seen from the client",
            ),
        ];
        let [client, server, connection_type] =
            ["client", "server", "connection_type"].map(|name| self.limits.name(name));
        let schema = Schema::new(metrics.into_iter().chain(messaging))
            .limiting_labels()
            .shared_by_client_and_server([client, server])
            .keeping_kind(connection_type)
            .counting_failures_in("traces_service_graph_request_failed_total");
        let [failure, success] = ["true", "false"].map(|value| self.limits.cut(value));
        match self.rules.has_failed_label {
            true => schema.keeping_status(self.limits.name("failed"), failure, &[success]),
            false => schema,
        }
    }

    /// Returns the labels that series can have.
    pub(crate) fn possible_labels(&self) -> PossibleLabels {
        let cut = |name: &str| self.limits.name(name).to_owned();
        let virtual_node = self.has_virtual_node_label.then(|| cut("virtual_node"));
        let mut names: BTreeSet<String> = ["client", "server", "connection_type"]
            .map(cut)
            .into_iter()
            .chain(virtual_node)
            .chain(self.rules.has_failed_label.then(|| cut("failed")))
            .chain(
                self.span_names
                    .iter()
                    .map(|side| cut(super::label_writing::span_name_label(*side))),
            )
            .collect();
        for dimension in &self.dimensions {
            if self.has_prefix {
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
