//! The graph behind the map: nodes, edges, and which of them have a problem.

use std::collections::BTreeMap;

use api::services::{
    EdgeSummary, NodeKind, RequestHistory, RequestStats, ServiceSummary, ServicesResponse,
    Unconnected,
};
use telemetry::Expected as _;

use crate::format::error_ratio;
use crate::format::more_than;
use crate::health::Health;

/// The ratio of a p95 to its usual value from which a service is slow.
const SLOW_FACTOR: f64 = 3.0;
/// A p95 below this, in seconds, is never slow.
const SLOW_FROM_SECONDS: f64 = 0.01;
/// The number of requests below which a 95th percentile depends on one or two slow requests.
const SLOW_FROM_REQUESTS: f64 = 20.0;
/// The number of values of the last hour that are needed to know what is usual.
const MIN_HISTORY: usize = 2;

/// A service, database, queue or external system.
#[derive(Debug, Default)]
pub(super) struct Node<'a> {
    pub(super) id: String,
    pub(super) name: &'a str,
    pub(super) kind: NodeKind,
    pub(super) requests: RequestStats,
    pub(super) unconnected: Option<Unconnected>,
    pub(super) history: Option<&'a RequestHistory>,
    pub(super) health: Health,
    /// The ratio to its usual p95, if it is slow.
    pub(super) slowdown: Option<f64>,
}

/// Calls from one node to another.
#[derive(Debug)]
pub(super) struct Edge<'a> {
    pub(super) id: String,
    pub(super) summary: &'a EdgeSummary,
    /// The positions of the caller and of the called side in the list of nodes.
    pub(super) ends: (usize, usize),
    pub(super) health: Health,
}

/// The graph that the map shows.
#[derive(Debug, Default)]
pub(super) struct Graph<'a> {
    /// Sorted by name.
    pub(super) nodes: Vec<Node<'a>>,
    /// Sorted by the names of both sides.
    pub(super) edges: Vec<Edge<'a>>,
}

impl<'a> Graph<'a> {
    pub(super) fn of(response: &'a ServicesResponse) -> Self {
        let mut nodes: BTreeMap<&str, Node<'a>> = response
            .services
            .iter()
            .map(|service| {
                let node = Node::of(service, response.period_seconds);
                (service.name.as_str(), node)
            })
            .collect();
        for edge in &response.edges {
            for name in [&edge.client, &edge.server] {
                // The activity report is limited in size, so it can have an edge without its service.
                nodes.entry(name).or_insert_with(|| Node {
                    id: element_id('n', &[name]),
                    name,
                    kind: NodeKind::External,
                    ..Node::default()
                });
            }
        }
        let places: BTreeMap<&str, usize> = nodes.keys().copied().zip(0..).collect();
        let edges = response.edges.iter().map(|edge| Edge {
            id: element_id('e', &[&edge.client, &edge.server, &edge.connection_type]),
            summary: edge,
            ends: (places[edge.client.as_str()], places[edge.server.as_str()]),
            health: Health::of(&edge.requests, response.period_seconds),
        });
        let mut edges: Vec<Edge<'a>> = edges.collect();
        edges.sort_by_key(|edge| (edge.ends, &edge.summary.connection_type));
        Self {
            nodes: nodes.into_values().collect(),
            edges,
        }
    }

    /// Returns the caller and the called side of an edge.
    pub(super) fn ends(&self, edge: &Edge<'a>) -> (&Node<'a>, &Node<'a>) {
        (&self.nodes[edge.ends.0], &self.nodes[edge.ends.1])
    }

    /// Keeps the service with that name, or those whose names contain the text, and their
    /// neighbors. Returns the number of matching services.
    pub(super) fn focus(&mut self, text: &str) -> usize {
        let is_exact = self.nodes.iter().any(|node| node.name == text);
        let lower = text.to_lowercase();
        let found: Vec<bool> = self
            .nodes
            .iter()
            .map(|node| match is_exact {
                true => node.name == text,
                false => node.name.to_lowercase().contains(&lower),
            })
            .collect();
        self.edges
            .retain(|edge| found[edge.ends.0] || found[edge.ends.1]);
        let mut kept = found.clone();
        for edge in &self.edges {
            kept[edge.ends.0] = true;
            kept[edge.ends.1] = true;
        }
        let remaining: Vec<usize> = (0..kept.len()).filter(|node| kept[*node]).collect();
        let place = |node: usize| remaining.partition_point(|other| *other < node);
        for edge in &mut self.edges {
            edge.ends = (place(edge.ends.0), place(edge.ends.1));
        }
        let mut kept = kept.into_iter();
        self.nodes
            .retain(|_| kept.next().expected().unwrap_or_default());
        found.into_iter().filter(|is_found| *is_found).count()
    }

    /// Returns the failing nodes, worst first: those where the problem starts, and their callers.
    pub(super) fn failing(&self) -> (Vec<&Node<'a>>, Vec<&Node<'a>>) {
        // A caller can pass the threshold before the service that causes its errors.
        let causes_failure = |node: &Node<'a>| {
            self.edges
                .iter()
                .filter(|edge| edge.summary.server == node.name)
                .any(|edge| {
                    let (caller, _) = self.ends(edge);
                    let errors = edge.summary.requests.errors_per_second;
                    caller.health == Health::Failing
                        && 2.0 * errors > caller.requests.errors_per_second
                })
        };
        self.by_origin(|node| {
            let is_failing = node.health == Health::Failing
                || node.health == Health::SomeErrors && causes_failure(node);
            is_failing.then(|| error_ratio(&node.requests))
        })
    }

    /// Returns the nodes with a problem, worst first: those that call no other such node, and the
    /// rest. Problems spread from a called service to its callers, so they start at the first
    /// group. `problem` returns the severity.
    pub(super) fn by_origin(
        &self,
        problem: impl Fn(&Node<'a>) -> Option<f64>,
    ) -> (Vec<&Node<'a>>, Vec<&Node<'a>>) {
        let severities: Vec<_> = self.nodes.iter().map(&problem).collect();
        let mut calls_affected = vec![false; self.nodes.len()];
        for (caller, called) in self.edges.iter().map(|edge| edge.ends) {
            calls_affected[caller] |= caller != called && severities[called].is_some();
        }
        let (mut origins, mut others) = (Vec::new(), Vec::new());
        for ((node, severity), calls) in self.nodes.iter().zip(severities).zip(calls_affected) {
            match (severity, calls) {
                (Some(_), false) => origins.push(node),
                (Some(_), true) => others.push(node),
                (None, _) => {}
            }
        }
        // Whole percentages, so that the order is stable between refreshes.
        let badness = |node: &&Node<'a>| {
            std::cmp::Reverse(problem(node).map(|badness| (badness * 100.0) as u64))
        };
        origins.sort_by_key(badness);
        others.sort_by_key(badness);
        (origins, others)
    }

    /// Returns failing calls whose services are not failing as a whole, with both sides.
    pub(super) fn failing_calls(&self) -> Vec<(&Edge<'a>, &Node<'a>, &Node<'a>)> {
        self.edges
            .iter()
            .filter(|edge| edge.health == Health::Failing)
            .map(|edge| (edge, &self.nodes[edge.ends.0], &self.nodes[edge.ends.1]))
            .filter(|(_, _, server)| server.health != Health::Failing)
            .collect()
    }
}

impl<'a> Node<'a> {
    fn of(service: &'a ServiceSummary, period_seconds: f64) -> Self {
        Self {
            id: element_id('n', &[&service.name]),
            name: &service.name,
            kind: service.kind,
            requests: service.requests,
            unconnected: service.unconnected,
            history: Some(&service.history),
            health: Health::of(&service.requests, period_seconds),
            slowdown: slowdown(service, period_seconds),
        }
    }

    /// Formats a slowdown as a whole number. Above the highest bound of the histogram it is a minimum.
    pub(super) fn factor(&self, slowdown: f64) -> String {
        match self.requests.above_highest_bound.p95 {
            true => more_than(&slowdown.floor().to_string()),
            false => slowdown.round().to_string(),
        }
    }
}

/// Returns the ratio of the current p95 to the usual one, if it is high. The usual p95 is the lower
/// quartile of the last hour, so that a problem of half an hour does not become usual.
fn slowdown(service: &ServiceSummary, period_seconds: f64) -> Option<f64> {
    let now = service.requests.p95_seconds?;
    let history = service.history.p95_seconds.iter();
    let mut usual: Vec<f64> = history.copied().flatten().collect();
    usual.sort_by(f64::total_cmp);
    let factor = now / usual.get(usual.len() / 4)?;
    let is_slow = usual.len() >= MIN_HISTORY
        && service.requests.per_second * period_seconds >= SLOW_FROM_REQUESTS
        && now >= SLOW_FROM_SECONDS
        && factor.is_finite()
        && factor >= SLOW_FACTOR;
    is_slow.then_some(factor)
}

/// Returns an element id that is the same on each page. It is a hash of the names (FNV-1a), because
/// names are arbitrary text.
fn element_id(prefix: char, names: &[&str]) -> String {
    let mut hash = 0xcbf2_9ce4_8422_2325_u64;
    for name in names {
        // A byte that never occurs in UTF-8 separates the names.
        for byte in name.bytes().chain([0xff]) {
            hash = (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
        }
    }
    format!("{prefix}{hash:016x}")
}

#[cfg(test)]
mod tests;
