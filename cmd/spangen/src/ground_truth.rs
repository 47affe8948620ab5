//! The ground truth for tests of service graphs: the exact edges of all generated traces, and the
//! spans of each service.
//!
//! It is computed from the traces before they are encoded, without any code of spanmill's
//! processors.

use std::collections::BTreeMap;

use serde::Serialize;

use crate::request_template::TemplateValues;
use crate::trace::Kind;

mod trace_edges;

pub(crate) use trace_edges::{Rules, TraceEdges};

/// The service graph of the spans generated so far.
#[derive(Debug, Default)]
pub(crate) struct GroundTruth {
    traces: u64,
    spans: Spans,
    edges: BTreeMap<EdgeKey, Requests>,
    unpaired: BTreeMap<UnpairedSpan, u64>,
    services: BTreeMap<ServiceKey, Calls>,
}

/// Numbers of spans: `generated = in_edges + unpaired + without_edge`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub(crate) struct Spans {
    /// All spans, without repetitions.
    pub(crate) generated: u64,
    /// Spans that are a side of an edge.
    pub(crate) in_edges: u64,
    /// Spans without an edge, because their other side is missing or arrives too late.
    pub(crate) unpaired: u64,
    /// Internal spans, which have no edge.
    pub(crate) without_edge: u64,
    /// Spans of requests that were sent twice.
    pub(crate) repeated: u64,
}

/// The identity of an edge.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub(crate) struct EdgeKey {
    /// The calling service, or `user` for requests from outside.
    pub(crate) client: String,
    /// The called service, or the name of a system without own spans.
    pub(crate) server: String,
    /// `messaging_system`, `database`, `virtual_node` or empty.
    pub(crate) connection_type: &'static str,
    /// The side without a span.
    pub(crate) absent: Option<Side>,
}

/// A side of an edge.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
#[allow(missing_docs, reason = "the terms of service graphs")]
pub(crate) enum Side {
    Client,
    Server,
}

/// A span without an edge, because its other side is missing.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub(crate) struct UnpairedSpan {
    /// The service of the span.
    pub(crate) service: String,
    /// The side that the span is.
    pub(crate) side: Side,
    /// `messaging_system` or empty.
    pub(crate) connection_type: &'static str,
}

/// The requests of an edge, with durations in nanoseconds.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub(crate) struct Requests {
    /// The number of requests.
    pub(crate) requests: u64,
    /// The number of requests that failed on at least one side.
    pub(crate) failed: u64,
    /// The durations of the client spans.
    pub(crate) client_nanoseconds: Vec<u64>,
    /// The durations of the server spans. For databases, those of the client spans.
    pub(crate) server_nanoseconds: Vec<u64>,
    /// The times of messages between producer and consumer.
    pub(crate) messaging_nanoseconds: Vec<u64>,
}

/// The spans of one kind in a service.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
struct ServiceKey {
    service: String,
    kind: Kind,
}

/// A number of spans, and how many of them failed.
#[derive(Clone, Copy, Debug, Default, Serialize)]
struct Calls {
    spans: u64,
    failed: u64,
}

/// The format of the file.
#[derive(Serialize)]
struct File<'a> {
    traces: u64,
    spans: Spans,
    edges: Vec<Edge<'a>>,
    unpaired: Vec<Unpaired<'a>>,
    services: Vec<Service<'a>>,
}

#[derive(Serialize)]
struct Service<'a> {
    #[serde(flatten)]
    key: &'a ServiceKey,
    #[serde(flatten)]
    calls: &'a Calls,
}

#[derive(Serialize)]
struct Edge<'a> {
    #[serde(flatten)]
    key: &'a EdgeKey,
    #[serde(flatten)]
    requests: &'a Requests,
}

#[derive(Serialize)]
struct Unpaired<'a> {
    #[serde(flatten)]
    span: &'a UnpairedSpan,
    spans: u64,
}

impl GroundTruth {
    /// Adds a batch with its ids and times. `repeated` of its spans are sent twice.
    pub(crate) fn add(&mut self, graph: &TraceEdges, values: &TemplateValues, repeated: u64) {
        self.traces += graph.traces;
        self.spans.generated += graph.spans.generated;
        self.spans.in_edges += graph.spans.in_edges;
        self.spans.unpaired += graph.spans.unpaired;
        self.spans.without_edge += graph.spans.without_edge;
        self.spans.repeated += repeated;
        for edge in &graph.edges {
            let requests = match self.edges.get_mut(&edge.key) {
                Some(requests) => requests,
                None => self.edges.entry(edge.key.clone()).or_default(),
            };
            requests.requests += 1;
            requests.failed += u64::from(edge.failed);
            for (durations, length, overrun) in [
                (&mut requests.client_nanoseconds, edge.client, 0),
                (&mut requests.server_nanoseconds, edge.server, edge.overrun),
                (&mut requests.messaging_nanoseconds, edge.messaging, 0),
            ] {
                // Rounded like the encoded times: start and end each, not their difference.
                let ago = |before| values.ago(edge.trace, before);
                let length = length.map(|(from, to)| ago(from).saturating_sub(ago(to)));
                durations.extend(length.map(|length| length + overrun));
            }
        }
        for (key, calls) in &graph.services {
            let sum = self.services.entry(key.clone()).or_default();
            sum.spans += calls.spans;
            sum.failed += calls.failed;
        }
        for span in &graph.unpaired {
            *self.unpaired.entry(span.clone()).or_default() += 1;
        }
    }

    /// Formats the service graph as JSON, with sorted durations.
    pub(crate) fn json(mut self) -> serde_json::Result<Vec<u8>> {
        for requests in self.edges.values_mut() {
            requests.client_nanoseconds.sort_unstable();
            requests.server_nanoseconds.sort_unstable();
            requests.messaging_nanoseconds.sort_unstable();
        }
        let edges = self.edges.iter();
        let unpaired = self.unpaired.iter();
        let services = self.services.iter();
        serde_json::to_vec(&File {
            traces: self.traces,
            spans: self.spans,
            edges: edges
                .map(|(key, requests)| Edge { key, requests })
                .collect(),
            unpaired: unpaired
                .map(|(span, spans)| Unpaired {
                    span,
                    spans: *spans,
                })
                .collect(),
            services: services
                .map(|(key, calls)| Service { key, calls })
                .collect(),
        })
    }
}

#[cfg(test)]
mod tests;
