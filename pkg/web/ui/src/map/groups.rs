//! Divides a large graph into groups that each fit on a screen: by namespace, and within a large
//! namespace, or without any, by subtrees of the calls.

use std::collections::{BTreeMap, VecDeque};

use api::services::NodeKind;
use maud::{Markup, html};

use super::graph::Graph;
use crate::elements::{kind, name, shown};
use crate::format::{counted, rate};
use crate::frame::Frame;
use crate::links::Link;

/// The most nodes of a group, and of a map that needs no groups.
pub(super) const MAX_MEMBERS: usize = 30;

/// Nodes that are folded together.
#[derive(Debug)]
pub(super) struct Group<'a> {
    pub(super) title: String,
    /// The name of its first member. Links name a group by a member, so they stay valid when groups
    /// change.
    pub(super) key: &'a str,
    /// Positions in the whole graph, ascending.
    pub(super) members: Vec<usize>,
}

/// A breadth-first spanning forest of the calls, from the nodes without callers.
pub(super) struct CallTree {
    /// All nodes, each after its parent.
    order: Vec<usize>,
    parents: Vec<Option<usize>>,
    /// The number of calls from a root to each node.
    pub(super) depths: Vec<usize>,
}

impl Group<'_> {
    pub(super) fn link(&self, frame: &Frame) -> Link {
        frame.link("/").with("group", self.key)
    }

    pub(super) fn size(&self) -> String {
        counted(self.members.len() as u64, "service")
    }
}

impl CallTree {
    pub(super) fn of(graph: &Graph<'_>) -> Self {
        let count = graph.nodes.len();
        let (mut callees, mut is_seen) = (vec![Vec::new(); count], vec![true; count]);
        for (from, to) in graph.edges.iter().map(|edge| edge.ends) {
            callees[from].push(to);
            is_seen[to] &= from == to;
        }
        let mut tree = Self {
            order: Vec::new(),
            parents: vec![None; count],
            depths: vec![0; count],
        };
        let mut waiting: VecDeque<usize> = (0..count).filter(|node| is_seen[*node]).collect();
        // A cycle may have no root that leads to it.
        while let Some(node) = waiting
            .pop_front()
            .or_else(|| is_seen.iter().position(|seen| !seen))
        {
            is_seen[node] = true;
            tree.order.push(node);
            for &callee in &callees[node] {
                if !std::mem::replace(&mut is_seen[callee], true) {
                    tree.parents[callee] = Some(node);
                    tree.depths[callee] = tree.depths[node] + 1;
                    waiting.push_back(callee);
                }
            }
        }
        tree
    }
}

/// Returns the groups, sorted by title; none for a small graph. They do not depend on rates.
pub(super) fn of<'a>(graph: &Graph<'a>) -> Vec<Group<'a>> {
    if graph.nodes.len() <= MAX_MEMBERS {
        return Vec::new();
    }
    let tree = CallTree::of(graph);
    let namespaces = namespaces(graph, &tree);
    let mut parts: BTreeMap<&str, Vec<Vec<usize>>> = BTreeMap::new();
    // From the leaves upwards, a node takes its subtrees along while they fit into one group.
    let mut subtrees: Vec<Vec<Vec<usize>>> = vec![Vec::new(); graph.nodes.len()];
    for &node in tree.order.iter().rev() {
        let finished = parts.entry(namespaces[node]).or_default();
        let mut own = vec![node];
        subtrees[node].sort_by_key(Vec::len);
        for subtree in std::mem::take(&mut subtrees[node]) {
            if own.len() + subtree.len() <= MAX_MEMBERS {
                own.extend(subtree);
            } else {
                finished.push(subtree);
            }
        }
        match tree.parents[node].filter(|parent| namespaces[*parent] == namespaces[node]) {
            Some(parent) => subtrees[parent].push(own),
            None => finished.push(own),
        }
    }
    let mut groups = Vec::new();
    let has_several_namespaces = parts.len() > 1;
    for (namespace, parts) in parts {
        let parts = packed(parts);
        let is_whole = parts.len() == 1;
        for mut members in parts {
            let is_service = |node: &&usize| graph.nodes[**node].kind == NodeKind::Service;
            let key = graph.nodes[*members.iter().find(is_service).unwrap_or(&members[0])].name;
            let title = if namespace.is_empty() || !has_several_namespaces {
                format!("around {}", shown(key))
            } else if is_whole {
                namespace.to_owned()
            } else {
                format!("{namespace}: around {}", shown(key))
            };
            members.sort_unstable();
            groups.push(Group {
                title,
                key,
                members,
            });
        }
    }
    groups.sort_by(|one, other| one.title.cmp(&other.title));
    groups
}

/// Returns the namespace of each node. A system without spans gets that of its first caller, or else
/// of a service that it calls.
fn namespaces<'a>(graph: &Graph<'a>, tree: &CallTree) -> Vec<&'a str> {
    let namespace = |node: usize| {
        if graph.nodes[node].kind == NodeKind::Service {
            return graph.nodes[node].namespace;
        }
        let callee = || Some(graph.edges.iter().find(|edge| edge.ends.0 == node)?.ends.1);
        graph.nodes[tree.parents[node].or_else(callee).unwrap_or(node)].namespace
    };
    (0..graph.nodes.len()).map(namespace).collect()
}

/// Joins small parts (bin packing, first fit decreasing).
fn packed(mut parts: Vec<Vec<usize>>) -> Vec<Vec<usize>> {
    parts.sort_by_key(|part| (std::cmp::Reverse(part.len()), part[0]));
    let mut bins: Vec<Vec<usize>> = Vec::new();
    for part in parts {
        match bins
            .iter_mut()
            .find(|bin| bin.len() + part.len() <= MAX_MEMBERS)
        {
            Some(bin) => bin.extend(part),
            None => bins.push(part),
        }
    }
    bins
}

/// Renders the groups as cards that unfold to their members.
pub(super) fn cards(frame: &Frame, graph: &Graph<'_>, groups: &[Group<'_>]) -> Markup {
    html! {
        div.map-groups #map-groups data-live {
            @for group in groups {
                @let members = group.members.iter().map(|member| &graph.nodes[*member]);
                @let problems = members.clone().filter(|node| node.problem.is_some()).count();
                details id=(super::graph::element_id('g', &[group.key])) {
                    summary {
                        bdi { (group.title) } " " span.dim { (group.size()) }
                        @if problems > 0 { " " span.tag.bad { (counted(problems as u64, "problem")) } }
                    }
                    p { a href=(group.link(frame)) { "Show on the map" } }
                    ul { @for node in members { li {
                        span {
                            a href=(frame.link("/").with("focus", node.name)) { (name(node.name)) }
                            (kind(node.kind))
                            @if let Some(problem) = node.problem { " " span.tag.bad { (problem.name()) } }
                        }
                        span.number.dim { (rate(node.requests.per_second)) }
                    } } }
                }
            }
        }
    }
}
