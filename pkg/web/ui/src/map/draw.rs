//! Draws the map as SVG. `map.css` has the styles; only attributes that depend on numbers are here.

use std::fmt::Write as _;

use api::problems::ProblemKind;
use api::services::{NodeKind, RequestStats, Unconnected};
use maud::{Markup, html};

use super::arrange::{Arrangement, PADDING};
use super::graph::{Edge, Graph, Node};
use super::layout::{ARROW, NODE, Point, Route};
use super::text::lines;
use crate::elements::{kind_text, shown};
use crate::format::{count, error_ratio, latency, percent, quantile, rate};
use crate::frame::Frame;
use crate::health::{FAILING, Health, SOME_ERRORS};
use crate::links::Link;

/// Renders all elements that change with the numbers, in the order of the Tab key: column by
/// column, each node before its calls.
pub(super) fn graph(frame: &Frame, graph: &Graph<'_>, arrangement: &Arrangement) -> Markup {
    let mut order: Vec<(Point, usize)> = arrangement.nodes.iter().copied().zip(0..).collect();
    order.sort_unstable();
    let mut calls: Vec<Vec<(&Edge<'_>, &Route)>> = vec![Vec::new(); graph.nodes.len()];
    for (edge, route) in graph.edges.iter().zip(&arrangement.routes) {
        calls[edge.ends.0].push((edge, route));
    }
    html! {
        g #map-graph data-live data-width=(arrangement.size.width)
            data-height=(arrangement.size.height) {
            @for (corner, reason, services) in &arrangement.headings {
                text.heading x=(corner.x) y=(corner.y) {
                    (services) @if *services == 1 { " service" } @else { " services" }
                    " without calls: " (why_unconnected(*reason))
                }
            }
            @for (corner, place) in order {
                (node(frame, &graph.nodes[place], corner, arrangement.widths[place]))
                @for (edge, route) in &calls[place] {
                    (self::edge(graph, edge, route, corner))
                }
            }
        }
    }
}

/// Renders the arrow heads. They are outside of the part that a refresh replaces, because edges
/// refer to them by id.
pub(super) fn arrows() -> Markup {
    html! {
        defs {
            @for health in [Health::Fine, Health::SomeErrors, Health::Failing] {
                marker id={ "arrow-" (health.class()) } class=(health.class())
                    markerUnits="userSpaceOnUse" markerWidth=(ARROW) markerHeight="12"
                    refX="0" refY="6" orient="auto" {
                    path d={ "M0 0L" (ARROW) " 6L0 12z" } {}
                }
            }
        }
    }
}

/// Renders the legend of shapes and colors.
pub(super) fn legend() -> Markup {
    let sample = |class: &str, kind: NodeKind| {
        html! {
            svg viewBox="-4 -4 164 68" aria-hidden="true" {
                g.node.(class) { path.shape d=(shape(kind, NODE.width)) {} }
            }
        }
    };
    let line = |class: &str, width: &str| {
        html! {
            svg viewBox="0 0 44 16" aria-hidden="true" {
                g.edge.(class) { path d="M0 8H44" stroke-width=(width) {} }
            }
        }
    };
    html! {
        details.map-legend {
            summary { "Legend" }
            ul {
                li { (sample("fine", NodeKind::Service)) "Service" }
                li { (sample("fine", NodeKind::Database)) "Database" }
                li { (sample("fine", NodeKind::Queue)) "Queue" }
                li { (sample("fine", NodeKind::External)) "Outside: sends no spans" }
                li { (sample("lonely", NodeKind::Service)) "Without calls" }
                li { (sample("failing", NodeKind::Service)) "Origin: failing, down or silent" }
                li { (sample("fine slowed", NodeKind::Service)) "Origin: slow" }
                li { (sample("failing affected", NodeKind::Service)) "✕ " (percent(FAILING)) " or more fail" }
                li { (sample("some", NodeKind::Service)) "✕ " (percent(SOME_ERRORS)) " or more fail, or slowed by a call" }
                li { (line("fine", "5")) "The wider, the more requests" }
                li { span { "9/s" br; "45 ms" } "Requests, and 95 % are faster" }
                li.needs-script { span { "← ↑ ↓ →" } "To the next service" }
            }
        }
    }
}

/// Renders a node. Only the origin of a problem is filled.
fn node(frame: &Frame, node: &Node<'_>, corner: Point, width: i32) -> Markup {
    let health = match node.problem {
        Some(ProblemKind::Slow) => node.health.min(Health::SomeErrors),
        Some(_) => Health::Failing,
        None => node.health,
    };
    let is_affected = node.problem.is_none() && (node.is_slowed || health == Health::Failing);
    let has_requests = node.requests.per_second > 0.0;
    let (first_line, second_line) = lines(node.name);
    let (name_y, numbers_y) = if second_line.is_empty() {
        (26, 44)
    } else {
        (20, 51)
    };
    // Below the lid of a cylinder.
    let drop = match node.kind {
        NodeKind::Database => 2,
        _ => 0,
    };
    html! {
        a.node.(health.class()).lonely[node.unconnected.is_some()].affected[is_affected]
            .slowed[node.is_slowed].group[node.group.is_some()] #(node.id) href=(link(frame, node))
            transform={ "translate(" (corner.x) " " (corner.y) ")" } {
            title { (node_text(node)) }
            @if node.group.is_some() { path.stack d={ "M8 64H" (width - 8) } {} }
            path.shape d=(shape(node.kind, width)) {}
            text.name x=(PADDING) y=(name_y + drop) {
                (first_line)
                @if !second_line.is_empty() { tspan x=(PADDING) dy="15" { (second_line) } }
            }
            text.numbers x=(PADDING) y=(numbers_y + drop) {
                @if has_requests { (numbers(&node.requests)) } @else { (description(node)) }
            }
            // The numbers of a problem are in its evidence, which covers another period.
            @match (node.problem, node.health) {
                (None, Health::Fine) => {}
                (None, _) => (badge("errors", &format!("✕ {}", percent(error_ratio(&node.requests))), width)),
                (Some(ProblemKind::Slow), _) => (badge("slow", "slow", width)),
                (Some(kind), _) => (badge("errors", kind.name(), width)),
            }
        }
    }
}

/// Returns the link to the page of a service, or to the unfolded group.
pub(super) fn link(frame: &Frame, node: &Node<'_>) -> Link {
    match node.group {
        Some(group) => group.link(frame),
        None => frame.link("/service").with("name", node.name),
    }
}

/// Returns the kind of a node, or the size of a group.
pub(super) fn description(node: &Node<'_>) -> String {
    match node.group {
        Some(group) => group.size(),
        None => kind_text(node.kind).to_owned(),
    }
}

/// Renders a short text on the upper right corner of a node.
fn badge(class: &str, text: &str, node_width: i32) -> Markup {
    let width = 16 + 7 * i32::try_from(text.chars().count()).unwrap_or_default();
    html! {
        g.badge.(class) {
            rect x=(node_width - width - 4) y="-12" width=(width) height="18" rx="9" {}
            text x=(node_width - 4 - width / 2) y="1" { (text) }
        }
    }
}

fn edge(graph: &Graph<'_>, edge: &Edge<'_>, route: &Route, corner: Point) -> Markup {
    let requests = &edge.summary.requests;
    let class = edge.health.class();
    let (caller, called) = graph.ends(edge);
    let line = if route.stops.is_empty() {
        loop_line(corner)
    } else {
        line(route)
    };
    let line_id = format!("l{}", edge.id);
    html! {
        a.edge.(class) #(edge.id) href={ "#r" (edge.id) }
            stroke-width=(line_width(requests.per_second))
            data-from=(caller.id) data-to=(called.id) {
            title { (shown(caller.name)) " calls " (shown(called.name)) ": " (requests_text(requests)) }
            path id=(line_id) d=(line) marker-end={ "url(#arrow-" (class) ")" } {}
            use.near href={ "#" (line_id) } {}
            @if let Some(label) = route.label {
                text x=(label.x) y=(label.y + 4) {
                    (rate(requests.per_second))
                    @if edge.health != Health::Fine { tspan.errors { " ✕" } }
                }
            }
        }
    }
}

/// Returns the SVG path of an edge, up to its arrow head.
fn line(route: &Route) -> String {
    let mut path = String::new();
    let mut from: Option<Point> = None;
    for (place, (left, right)) in route.stops.iter().enumerate() {
        let is_last = place + 1 == route.stops.len();
        // Writing to a string does not fail.
        let _ = match from {
            None => write!(path, "M{} {}", left.x, left.y),
            Some(from) => {
                let end = match is_last {
                    true => left.x - ARROW * (left.x - from.x).signum(),
                    false => left.x,
                };
                let middle = i32::midpoint(from.x, end);
                write!(
                    path,
                    "C{middle} {} {middle} {} {end} {}",
                    from.y, left.y, left.y
                )
            }
        };
        if left != right {
            let _ = write!(path, "H{}", right.x);
        }
        from = Some(*right);
    }
    path
}

/// Returns the path for calls of a service to itself, a small arc on top of the node.
fn loop_line(corner: Point) -> String {
    let (x, y) = (corner.x + 16, corner.y);
    let (top, right, end) = (y - 18, x + 36, y - ARROW);
    format!("M{x} {y}C{x} {top} {right} {top} {right} {end}")
}

/// Returns the width of a line in pixels: it doubles from 1/s to 30/s, and again to 3,000/s.
fn line_width(per_second: f64) -> String {
    let width = 1.6 + 1.1 * (1.0 + per_second.max(0.0)).log10();
    format!("{:.1}", width.min(7.0))
}

/// Renders the outline of a node.
fn shape(kind: NodeKind, width: i32) -> String {
    match kind {
        NodeKind::Service => format!(
            "M8 0H{}a8 8 0 0 1 8 8V52a8 8 0 0 1-8 8H8a8 8 0 0 1-8-8V8a8 8 0 0 1 8-8z",
            width - 8
        ),
        // A cylinder.
        NodeKind::Database => format!(
            "M0 4C0-2 {width}-2 {width} 4V56C{width} 62 0 62 0 56zM{width} 4C{width} 10 0 10 0 4"
        ),
        // A pipe.
        NodeKind::Queue => format!(
            "M5 0H{0}c7 0 7 60 0 60H5C-2 60-2 0 5 0zM{0} 60c-7 0-7-60 0-60",
            width - 5
        ),
        // A hexagon.
        NodeKind::External => format!("M9 0H{}l9 30l-9 30H9L0 30z", width - 9),
    }
}

/// Returns the reason why services have no edges.
pub(super) fn why_unconnected(reason: Option<Unconnected>) -> &'static str {
    match reason {
        Some(Unconnected::ProcessorOff) => "calls are not counted for this tenant",
        Some(Unconnected::OnlyInternalSpans) => "only internal spans arrive",
        Some(Unconnected::Unpaired) => "the spans of the other side are missing",
        None => "none in this period",
    }
}

fn numbers(requests: &RequestStats) -> String {
    match latency(requests) {
        Some(latency) => format!("{} · {latency}", rate(requests.per_second)),
        None => rate(requests.per_second),
    }
}

fn node_text(node: &Node<'_>) -> String {
    let mut text = format!("{}, {}", shown(node.name), description(node));
    if node.requests.per_second > 0.0 {
        text.push_str(": ");
        text.push_str(&requests_text(&node.requests));
    }
    if let Some(kind) = node.problem {
        // Writing to a string does not fail.
        let _ = write!(text, ", {}", kind.name());
    }
    text
}

/// Describes requests in words, for screen readers and tooltips.
fn requests_text(requests: &RequestStats) -> String {
    let mut text = match requests.per_second {
        rate if rate > 0.0 && rate < 0.1 => format!("{} requests per minute", count(rate * 60.0)),
        rate => format!("{} requests per second", count(rate)),
    };
    // Writing to a string does not fail.
    let _ = write!(text, ", {} failed", percent(error_ratio(requests)));
    if requests.p95_seconds.is_some() {
        let p95 = quantile(requests.p95());
        let _ = write!(text, ", 95th percentile {p95}");
    }
    text
}
