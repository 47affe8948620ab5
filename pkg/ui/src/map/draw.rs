//! Draws the map as SVG. `map.css` has the styles; only attributes that depend on numbers are here.

use std::fmt::Write as _;

use api::problems::ProblemKind;
use api::services::{NodeKind, RequestStats, Unconnected};
use maud::{Markup, html};

use super::arrange::Arrangement;
use super::graph::{Edge, Graph, Node};
use super::layout::{NODE, Point, Route};
use super::text::shortened;
use crate::elements::{kind_text, shown};
use crate::format::{count, error_ratio, latency, percent, quantile, rate};
use crate::frame::Frame;
use crate::health::{FAILING, Health, SOME_ERRORS};

/// The length of an arrow head.
const ARROW: i32 = 9;
/// The width of a name in a node, in units of its font size.
const NAME_WIDTH: f64 = 10.0;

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
                (node(frame, &graph.nodes[place], corner))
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
            svg viewBox="-4 -4 164 58" aria-hidden="true" {
                g.node.(class) { path.shape d=(shape(kind)) {} }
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
                li { (sample("failing affected", NodeKind::Service)) "✕ " (whole_percent(FAILING)) " or more fail" }
                li { (sample("some", NodeKind::Service)) "✕ " (whole_percent(SOME_ERRORS)) " or more fail, or slowed by a call" }
                li { (line("fine", "5")) "The wider, the more requests" }
                li { span { "9/s" br; "45 ms" } "Requests, and 95 % are faster" }
                li.needs-script { span { "← ↑ ↓ →" } "To the next service" }
            }
        }
    }
}

/// Renders a node. Only the origin of a problem is filled.
fn node(frame: &Frame, node: &Node<'_>, corner: Point) -> Markup {
    let health = match node.problem {
        Some(ProblemKind::Slow) => node.health.min(Health::SomeErrors),
        Some(_) => Health::Failing,
        None => node.health,
    };
    let is_affected = node.problem.is_none() && (node.is_slowed || health == Health::Failing);
    let has_requests = node.requests.per_second > 0.0;
    // Below the lid of a cylinder.
    let drop = match node.kind {
        NodeKind::Database => 3,
        _ => 0,
    };
    html! {
        a.node.(health.class()).lonely[node.unconnected.is_some()].affected[is_affected]
            .slowed[node.is_slowed] #(node.id)
            href=(frame.link("/service").with("name", node.name))
            transform={ "translate(" (corner.x) " " (corner.y) ")" } {
            title { (node_text(node)) }
            path.shape d=(shape(node.kind)) {}
            text.name x="13" y=(21 + drop) { (shortened(node.name, NAME_WIDTH)) }
            text.numbers x="13" y=(38 + drop) {
                @if has_requests { (numbers(&node.requests)) } @else { (kind_text(node.kind)) }
            }
            @match (node.problem, node.health) {
                (None, Health::Fine) => {}
                (Some(ProblemKind::Slow), _) => (badge("slow", "slow")),
                (Some(kind @ (ProblemKind::Down | ProblemKind::Silent)), _) | (Some(kind), Health::Fine) => {
                    (badge("errors", kind.name()))
                }
                _ => (badge("errors", &errors(&node.requests))),
            }
        }
    }
}

/// Renders a short text on the upper right corner of a node.
fn badge(class: &str, text: &str) -> Markup {
    let width = 12 + 7 * i32::try_from(text.chars().count()).unwrap_or_default();
    html! {
        g.badge.(class) {
            rect x=(NODE.width - width - 4) y="-12" width=(width) height="18" rx="9" {}
            text x=(NODE.width - 4 - width / 2) y="1" { (text) }
        }
    }
}

fn edge(graph: &Graph<'_>, edge: &Edge<'_>, route: &Route, corner: Point) -> Markup {
    let requests = &edge.summary.requests;
    let class = edge.health.class();
    let (caller, called) = graph.ends(edge);
    let (label, line) = match route.stops.is_empty() {
        true => loop_line(corner),
        false => (route.label, line(route)),
    };
    let line_id = format!("l{}", edge.id);
    html! {
        a.edge.(class).crowded[!route.has_room] #(edge.id) href={ "#r" (edge.id) }
            stroke-width=(line_width(requests.per_second))
            data-from=(caller.id) data-to=(called.id) {
            title { (shown(caller.name)) " calls " (shown(called.name)) ": " (requests_text(requests)) }
            path id=(line_id) d=(line) marker-end={ "url(#arrow-" (class) ")" } {}
            use.near href={ "#" (line_id) } {}
            // The line passes between the rate and the latency.
            text x=(label.x) y=(label.y - 5) {
                @if edge.health != Health::Fine {
                    tspan.errors x=(label.x) dy="-13" { (errors(requests)) }
                    tspan x=(label.x) dy="13" { (rate(requests.per_second)) }
                } @else {
                    (rate(requests.per_second))
                }
                @if let Some(latency) = latency(requests) {
                    tspan x=(label.x) dy="18" { (latency) }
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

/// Returns the path for calls of a service to itself, a small arc on top of the node, and the
/// position of its label.
fn loop_line(corner: Point) -> (Point, String) {
    let (x, y) = (corner.x + 16, corner.y);
    let label = Point {
        x: x + 18,
        y: y - 20,
    };
    let (top, right, end) = (y - 18, x + 36, y - ARROW);
    (
        label,
        format!("M{x} {y}C{x} {top} {right} {top} {right} {end}"),
    )
}

/// Returns the width of a line in pixels: it doubles from 1/s to 30/s, and again to 3,000/s.
fn line_width(per_second: f64) -> String {
    let width = 1.6 + 1.1 * (1.0 + per_second.max(0.0)).log10();
    format!("{:.1}", width.min(7.0))
}

/// Renders the outline of a node.
fn shape(kind: NodeKind) -> &'static str {
    match kind {
        NodeKind::Service => {
            "M8 0H148a8 8 0 0 1 8 8V42a8 8 0 0 1-8 8H8a8 8 0 0 1-8-8V8a8 8 0 0 1 8-8z"
        }
        // A cylinder.
        NodeKind::Database => "M0 4C0-2 156-2 156 4V46C156 52 0 52 0 46zM0 4C0 10 156 10 156 4",
        // A pipe.
        NodeKind::Queue => {
            "M5 0H151C158 0 158 50 151 50H5C-2 50-2 0 5 0zM151 0C144 0 144 50 151 50"
        }
        // A hexagon.
        NodeKind::External => "M9 0H147L156 25L147 50H9L0 25z",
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

/// Formats the share of failed requests for small places: `✕ 3 %`.
fn errors(requests: &RequestStats) -> String {
    format!("✕ {}", whole_percent(error_ratio(requests)))
}

fn whole_percent(share: f64) -> String {
    // Rounded down, so that a value below a limit of the legend does not look like the limit.
    format!("{} %", (share * 100.0 + 1e-9).floor())
}

fn numbers(requests: &RequestStats) -> String {
    match latency(requests) {
        Some(latency) => format!("{} · {latency}", rate(requests.per_second)),
        None => rate(requests.per_second),
    }
}

fn node_text(node: &Node<'_>) -> String {
    let mut text = format!("{}, {}", shown(node.name), kind_text(node.kind));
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
        rate if rate > 0.0 && rate < 0.1 => format!("{:.1} requests per minute", rate * 60.0),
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
