//! The graph behind the map: nodes, edges, and which of them have a problem.

use std::borrow::Cow;
use std::collections::BTreeMap;

use api::problems::ProblemKind;
use api::services::{
    EdgeSummary, NodeKind, RequestHistory, RequestStats, ServiceSummary, ServicesResponse,
    Unconnected,
};
use telemetry::Expected as _;

use super::groups::Group;
use crate::health::Health;

/// A service, database, queue, external system or folded group.
#[derive(Clone, Debug, Default)]
pub(super) struct Node<'a> {
    pub(super) id: String,
    pub(super) name: &'a str,
    pub(super) namespace: &'a str,
    /// The group that it stands for.
    pub(super) group: Option<&'a Group<'a>>,
    pub(super) kind: NodeKind,
    pub(super) requests: RequestStats,
    pub(super) unconnected: Option<Unconnected>,
    pub(super) history: Option<&'a RequestHistory>,
    pub(super) health: Health,
    /// The problem that starts here.
    pub(super) problem: Option<ProblemKind>,
    /// Whether it is slow, by itself or because of its calls.
    pub(super) is_slowed: bool,
}

/// Calls from one node to another.
#[derive(Clone, Debug)]
pub(super) struct Edge<'a> {
    pub(super) id: String,
    pub(super) summary: Cow<'a, EdgeSummary>,
    /// The positions of the caller and of the called side in the list of nodes.
    pub(super) ends: (usize, usize),
    pub(super) health: Health,
}

/// The graph that the map shows.
#[derive(Clone, Debug, Default)]
pub(super) struct Graph<'a> {
    /// Sorted by name, unless groups are folded.
    pub(super) nodes: Vec<Node<'a>>,
    /// Sorted by the names of both sides, unless groups are folded.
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
        for problem in response
            .verdict
            .problems
            .iter()
            .filter(|problem| !problem.service.is_empty())
        {
            for name in problem.affected.iter().chain([&problem.service]) {
                if let Some(node) = nodes.get_mut(name.as_str()) {
                    node.is_slowed |= problem.kind == ProblemKind::Slow;
                }
            }
            for (_, node) in nodes.iter_mut().filter(|(name, _)| problem.is_at(name)) {
                // A service can have a problem in each environment, and a slowdown must not cover an outage.
                if node.problem.is_none() || problem.kind != ProblemKind::Slow {
                    node.problem = Some(problem.kind);
                }
            }
        }
        let places: BTreeMap<&str, usize> = nodes.keys().copied().zip(0..).collect();
        let edges = response.edges.iter().map(|edge| Edge {
            id: element_id('e', &[&edge.client, &edge.server, &edge.connection_type]),
            summary: Cow::Borrowed(edge),
            ends: (places[edge.client.as_str()], places[edge.server.as_str()]),
            health: Health::of(&edge.requests, response.period_seconds),
        });
        let mut edges: Vec<Edge<'a>> = edges.collect();
        edges.sort_by_cached_key(|edge| (edge.ends, edge.summary.connection_type.clone()));
        Self {
            nodes: nodes.into_values().collect(),
            edges,
        }
    }

    /// Returns the position of a service.
    pub(super) fn find(&self, name: &str) -> Option<usize> {
        self.nodes
            .iter()
            .position(|node| node.name == name && node.group.is_none())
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
        self.keep(&kept);
        found.into_iter().filter(|is_found| *is_found).count()
    }

    /// Keeps the marked nodes and the edges between them.
    pub(super) fn keep(&mut self, kept: &[bool]) {
        self.edges
            .retain(|edge| kept[edge.ends.0] && kept[edge.ends.1]);
        let remaining: Vec<usize> = (0..kept.len()).filter(|node| kept[*node]).collect();
        let place = |node: usize| remaining.partition_point(|other| *other < node);
        for edge in &mut self.edges {
            edge.ends = (place(edge.ends.0), place(edge.ends.1));
        }
        let mut kept = kept.iter().copied();
        self.nodes
            .retain(|_| kept.next().expected().unwrap_or_default());
    }
}

impl<'a> Node<'a> {
    fn of(service: &'a ServiceSummary, period_seconds: f64) -> Self {
        Self {
            id: element_id('n', &[&service.name]),
            name: &service.name,
            namespace: &service.namespace,
            kind: service.kind,
            requests: service.requests,
            unconnected: service.unconnected,
            history: Some(&service.history),
            health: Health::of(&service.requests, period_seconds),
            ..Self::default()
        }
    }
}

/// Returns an element id that is the same on each page. It is a hash of the names (FNV-1a), because
/// names are arbitrary text.
pub(super) fn element_id(prefix: char, names: &[&str]) -> String {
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
