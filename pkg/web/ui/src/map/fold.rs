//! The readable parts of a large graph: the paths to its problems, its groups, or one of them unfolded.

use std::borrow::Cow;
use std::cmp::Reverse;
use std::collections::BTreeMap;

use api::problems::Problem;
use api::services::EdgeSummary;

use super::graph::{Edge, Graph, Node, element_id};
use super::groups::{CallTree, Group};
use crate::health::Health;

/// The most problems whose paths are drawn.
const MAX_PROBLEMS: usize = 8;
/// The most affected services that are drawn besides the paths, for all problems together.
const MAX_AFFECTED: usize = 12;
/// The number of edges of folded groups that are drawn even if all nodes are connected without them.
const SPARE_EDGES: usize = 3;

/// The connection type of the sum of several edges.
pub(super) const FOLDED: &str = "folded";

/// Returns the origins of problems, the nearest services that they affect, and a shortest path on
/// which requests reach each origin.
pub(super) fn problem_paths<'a>(whole: &Graph<'a>, problems: &[Problem]) -> Graph<'a> {
    let depths = CallTree::of(whole).depths;
    let mut kept = vec![false; whole.nodes.len()];
    let problems = &problems[..problems.len().min(MAX_PROBLEMS)];
    for problem in problems
        .iter()
        .filter(|problem| !problem.service.is_empty())
    {
        let affected: Vec<usize> = problem
            .affected
            .iter()
            .filter_map(|name| whole.find(name))
            .collect();
        for node in affected.iter().take(MAX_AFFECTED / problems.len()) {
            kept[*node] = true;
        }
        let of_server = || whole.nodes.iter().position(|node| problem.is_at(node.name));
        let mut next = whole.find(&problem.service).or_else(of_server);
        // An origin without callers would look as if it had no calls at all.
        let entry = next.filter(|origin| depths[*origin] == 0);
        let calls = whole.edges.iter().filter(|edge| Some(edge.ends.0) == entry);
        for call in calls.take(MAX_AFFECTED / problems.len()) {
            kept[call.ends.1] = true;
        }
        while let Some(node) = next {
            kept[node] = true;
            let calls = whole.edges.iter().filter(|edge| edge.ends.1 == node);
            next = calls
                .map(|edge| edge.ends.0)
                .filter(|caller| depths[*caller] < depths[node])
                .min_by_key(|caller| !affected.contains(caller));
        }
    }
    let mut graph = whole.clone();
    graph.keep(&kept);
    graph
}

/// Returns a graph with one node for each group, or with the members of `open` and the groups next to
/// them; and the number of edges of groups that it leaves out.
pub(super) fn folded<'a>(
    whole: &Graph<'a>,
    groups: &'a [Group<'a>],
    open: Option<&Group<'_>>,
    period_seconds: f64,
) -> (Graph<'a>, usize) {
    let mut graph = Graph::default();
    let mut places = vec![0; whole.nodes.len()];
    for group in groups {
        let is_open = open.is_some_and(|open| open.key == group.key);
        for &member in &group.members {
            places[member] = graph.nodes.len();
            graph
                .nodes
                .extend(is_open.then(|| whole.nodes[member].clone()));
        }
        graph
            .nodes
            .extend((!is_open).then(|| group_node(whole, group)));
    }
    let is_subject = |node: &Node<'_>| open.is_none() || node.group.is_none();
    let mut kept: Vec<bool> = graph.nodes.iter().map(is_subject).collect();
    let mut bundles: BTreeMap<(usize, usize), Vec<&Edge<'a>>> = BTreeMap::new();
    for edge in &whole.edges {
        let ends @ (from, to) = (places[edge.ends.0], places[edge.ends.1]);
        if graph.nodes[from].group.is_none() && graph.nodes[to].group.is_none() {
            graph.edges.push(Edge {
                ends,
                ..edge.clone()
            });
        } else if from != to && (kept[from] || kept[to]) {
            bundles.entry(ends).or_default().push(edge);
        }
    }

    // Nearly all groups call each other, and all those lines would hide the rest. The edges nearest to
    // the entry come first, then those that stand for most calls.
    let depths = CallTree::of(whole).depths;
    let mut bundles: Vec<_> = bundles.into_iter().collect();
    bundles.sort_by_cached_key(|(_, calls)| {
        let depth = calls.iter().map(|call| depths[call.ends.0]).min();
        (depth, Reverse(calls.len()))
    });
    let group_depth = |node: &Node<'_>| {
        node.group?
            .members
            .iter()
            .map(|member| depths[*member])
            .min()
    };
    let mut lacks_edge = kept.clone();
    for edge in &graph.edges {
        lacks_edge[edge.ends.1] = false;
    }
    let (mut spare, mut left_out) = (SPARE_EDGES, 0);
    for (ends @ (from, to), calls) in bundles {
        let is_to_origin = |call: &&Edge<'_>| whole.nodes[call.ends.1].problem.is_some();
        if !lacks_edge[from] && !lacks_edge[to] && !calls.iter().any(is_to_origin) {
            // A cycle would move the entry away from the left side.
            let leads_back =
                open.is_none() && group_depth(&graph.nodes[from]) >= group_depth(&graph.nodes[to]);
            if spare == 0 || leads_back {
                left_out += 1;
                continue;
            }
            spare -= 1;
        }
        for node in [from, to] {
            (lacks_edge[node], kept[node]) = (false, true);
        }
        graph.edges.push(sum(&graph, ends, &calls, period_seconds));
    }
    graph.keep(&kept);
    (graph, left_out)
}

fn group_node<'a>(whole: &Graph<'a>, group: &'a Group<'a>) -> Node<'a> {
    let mut members = group.members.iter().map(|member| &whole.nodes[*member]);
    let origin = members.find(|member| member.problem.is_some());
    Node {
        id: element_id('n', &[FOLDED, group.key]),
        name: &group.title,
        group: Some(group),
        problem: origin.and_then(|origin| origin.problem),
        is_slowed: origin.is_some_and(|origin| origin.is_slowed),
        ..Node::default()
    }
}

/// Returns one edge for several. It has no durations, because quantiles cannot be added.
fn sum<'a>(
    graph: &Graph<'a>,
    ends: (usize, usize),
    calls: &[&Edge<'a>],
    period_seconds: f64,
) -> Edge<'a> {
    let mut summary = EdgeSummary {
        connection_type: FOLDED.to_owned(),
        ..EdgeSummary::default()
    };
    for call in calls {
        summary.requests.per_second += call.summary.requests.per_second;
        summary.requests.errors_per_second += call.summary.requests.errors_per_second;
    }
    Edge {
        id: element_id('e', &[&graph.nodes[ends.0].id, &graph.nodes[ends.1].id]),
        ends,
        health: Health::of(&summary.requests, period_seconds),
        summary: Cow::Owned(summary),
    }
}
