//! The status line above the map: is something broken, and where does it start?

use maud::{Markup, html};
use telemetry::Expected as _;

use super::graph::{Graph, Node};
use super::text::shortened;
use crate::format::{error_ratio, percent};
use crate::frame::Frame;
use crate::health::Health;
use crate::links::Link;

/// The number of problems of each kind that the line names.
const MAX_NAMED: usize = 4;

/// Formats the size of a node's problem.
type Number = fn(&Node<'_>) -> String;

/// The target of the links on names.
#[derive(Clone, Copy, Debug)]
pub(super) enum Target<'a> {
    /// To the node or edge on the same page.
    Map,
    /// To the page of the service.
    Service(&'a Frame),
}

/// A failing service that the map does not show, because it shows only a part.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Elsewhere {
    pub(super) name: String,
    pub(super) error_ratio: f64,
}

impl Target<'_> {
    fn node(self, node: &Node<'_>) -> Link {
        match self {
            Self::Map => Link::to(&format!("#{}", node.id)),
            Self::Service(frame) => frame.link("/service").with("name", node.name),
        }
    }
}

/// Returns the services where problems start in the whole graph.
pub(super) fn origins(graph: &Graph<'_>) -> Vec<Elsewhere> {
    let (failing, _) = graph.failing();
    let origins = failing.into_iter().map(|node| Elsewhere {
        name: node.name.to_owned(),
        error_ratio: error_ratio(&node.requests),
    });
    origins.collect()
}

/// Renders the line. `elsewhere` has the problems outside of the visible part of the graph.
pub(super) fn line(
    frame: &Frame,
    graph: &Graph<'_>,
    target: Target<'_>,
    elsewhere: &[Elsewhere],
) -> Markup {
    let (failing, affected) = graph.failing();
    let calls = graph.failing_calls();
    let (slow, also_slow) = graph.by_origin(|node| node.slowdown);
    let (some_errors, _) = graph
        .by_origin(|node| (node.health == Health::SomeErrors).then(|| error_ratio(&node.requests)));
    let spreading =
        |class: &str, title: &str, origins: &[&Node<'_>], others: &[&Node<'_>], number: Number| {
            html! {
                @if !origins.is_empty() || !others.is_empty() {
                    span.problem.(class) {
                        strong { (title) }
                        (named(target, origins, number))
                        @if !origins.is_empty() && !others.is_empty() { " · also affected: " }
                        (named(target, others, number))
                    }
                }
            }
        };
    let is_failing = !failing.is_empty() || !affected.is_empty() || !calls.is_empty();
    html! {
        (spreading("bad", "✕ Failing: ", &failing, &affected, errors))
        @if !calls.is_empty() {
            span.problem.bad {
                strong { "✕ Failing calls: " }
                @for (place, (edge, client, server)) in calls.iter().take(MAX_NAMED).enumerate() {
                    @if place > 0 { ", " }
                    @let link = match target {
                        Target::Map => Link::to(&format!("#{}", edge.id)),
                        Target::Service(_) => target.node(client),
                    };
                    a href=(link) {
                        bdi { (shortened(client.name, 20.0)) } " → " bdi { (shortened(server.name, 20.0)) }
                    }
                    " " (percent(error_ratio(&edge.summary.requests)))
                }
                @if calls.len() > MAX_NAMED { " and " (calls.len() - MAX_NAMED) " more" }
            }
        }
        (spreading("wait", "◷ Slower than usual: ", &slow, &also_slow, times))
        @if !is_failing && slow.is_empty() && also_slow.is_empty() {
            span.good {
                "✓ " @if elsewhere.is_empty() { "No service is failing." }
                @else { "None of these services is failing." }
            }
        }
        @if !is_failing && !some_errors.is_empty() {
            span.problem.dim { " A few errors: " (named(target, &some_errors, errors)) }
        }
        @if !elsewhere.is_empty() {
            span.problem.bad {
                strong { "✕ Failing elsewhere: " }
                @for (place, other) in elsewhere.iter().take(MAX_NAMED).enumerate() {
                    @if place > 0 { ", " }
                    a href=(frame.link("/").with("focus", &other.name)) {
                        bdi { (shortened(&other.name, 20.0)) }
                    }
                    " " (percent(other.error_ratio))
                }
            }
        }
    }
}

fn errors(node: &Node<'_>) -> String {
    percent(error_ratio(&node.requests))
}

fn times(node: &Node<'_>) -> String {
    let slowdown = node.slowdown.expected();
    slowdown.map_or_else(String::new, |slowdown| {
        format!("{}×", node.factor(slowdown))
    })
}

fn named(target: Target<'_>, nodes: &[&Node<'_>], number: Number) -> Markup {
    html! {
        @for (place, node) in nodes.iter().take(MAX_NAMED).enumerate() {
            @if place > 0 { ", " }
            a href=(target.node(node)) { bdi { (shortened(node.name, 20.0)) } } " " (number(node))
        }
        @if nodes.len() > MAX_NAMED { " and " (nodes.len() - MAX_NAMED) " more" }
    }
}
