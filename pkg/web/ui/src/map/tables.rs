//! The content of the map as tables: for screen readers, for browsers without scripts, and the
//! source of the details that the script shows.

use api::services::{NodeKind, RequestStats};
use maud::{Markup, html};

use super::MANY;
use super::draw::{description, link, why_unconnected};
use super::fold::FOLDED;
use super::graph::{Graph, Node};
use crate::chart::{p95_sparkline, sparkline};
use crate::elements::{quantile_cells, request_heads, shown};
use crate::format::{error_ratio, percent, rate};
use crate::frame::{Frame, SpanAccess};
use crate::health::Health;
use crate::prepared_queries::{self, errors_of, slow_requests_of};

pub(super) fn services(frame: &Frame, graph: &Graph<'_>) -> Markup {
    html! {
        table.stacked {
            caption { "Services" }
            thead { tr {
                th scope="col" { "Name" }
                th scope="col" { "Kind" }
                (request_heads())
                th scope="col" { "Last hour" }
                th scope="col" { "Map" }
                @if has_queries(frame, graph) { th scope="col" { "Spans" } }
            } }
            tbody #map-services data-live {
                @for node in &graph.nodes {
                    tr id={ "r" (node.id) } {
                        th scope="row" {
                            a href=(link(frame, node)) {
                                bdi { (shown(node.name)) }
                            }
                        }
                        td data-head="Kind" {
                            (description(node))
                            @if node.unconnected.is_some() {
                                br; span.dim { "No calls: " (why_unconnected(node.unconnected)) }
                            }
                        }
                        @if node.group.is_none() {
                            (requests_cells(&node.requests, node.health))
                            td data-head="Last hour" { (last_hour(node, graph.nodes.len() > MANY)) }
                            td data-head="Map" { a href=(frame.link("/").with("focus", node.name)) { "Neighbors" } }
                        }
                        @if has_queries(frame, graph) && node.kind == NodeKind::Service && node.group.is_none() {
                            td data-head="Spans" {
                                (query(frame, "Errors", || errors_of(node.name, &node.requests))) " "
                                (query(frame, "Slow requests", || slow_requests_of(node.name, &node.requests)))
                            }
                        }
                    }
                }
            }
        }
    }
}

pub(super) fn calls(frame: &Frame, graph: &Graph<'_>) -> Markup {
    let name = |node: usize| shown(graph.nodes[node].name);
    html! {
        table.stacked {
            caption { "Calls" }
            thead { tr {
                th scope="col" { "Caller" }
                th scope="col" { "Called" }
                th scope="col" { "Connection" }
                (request_heads())
                @if has_queries(frame, graph) { th scope="col" { "Spans" } }
            } }
            tbody #map-calls data-live {
                @for edge in &graph.edges {
                    tr id={ "r" (edge.id) } {
                        th scope="row" { bdi { (name(edge.ends.0)) } }
                        th scope="row" { bdi { (name(edge.ends.1)) } }
                        td data-head="Connection" { (connection(&edge.summary.connection_type)) }
                        (requests_cells(&edge.summary.requests, edge.health))
                        @if has_queries(frame, graph) && edge.summary.connection_type != FOLDED {
                            td data-head="Spans" { (query(frame, "Find these calls", || prepared_queries::calls(&edge.summary))) }
                        }
                    }
                }
            }
        }
    }
}

/// Returns whether rows link to queries. On large maps, they would double the size of the page.
fn has_queries(frame: &Frame, graph: &Graph<'_>) -> bool {
    frame.spans == SpanAccess::Stored && graph.nodes.len() <= MANY
}

/// Renders a link to a prepared query. The script shows it with the details, too.
fn query(frame: &Frame, title: &str, query: impl FnOnce() -> String) -> Markup {
    html! { @if let Some(link) = frame.query_link(query) { a.query href=(link) { (title) } } }
}

/// Renders the problem of a service in the last hour, or its requests. Large maps show only
/// problems, to keep the page small.
fn last_hour(node: &Node<'_>, is_large: bool) -> Markup {
    let Some(history) = node.history else {
        return Markup::default();
    };
    html! {
        @if node.health == Health::Failing {
            span.errors { (sparkline(&history.errors_per_second, rate)) } "errors"
        } @else if node.is_slowed {
            (p95_sparkline(history)) "p95"
        } @else if !is_large && !history.per_second.is_empty() {
            (sparkline(&history.per_second, rate)) "requests"
        }
    }
}

fn requests_cells(requests: &RequestStats, health: Health) -> Markup {
    let errors = health.text_class();
    html! {
        td.number data-head="Requests" { (rate(requests.per_second)) }
        td.number data-head="Errors" { span class=[errors] {
            @if errors.is_some() { "✕ " }
            @if requests.per_second > 0.0 { (percent(error_ratio(requests))) } @else { "–" }
        } }
        (quantile_cells(requests))
    }
}

/// Returns the meaning of the label `connection_type`.
fn connection(connection_type: &str) -> &str {
    match connection_type {
        "" => "Request between two services",
        "database" => "Database query",
        "messaging_system" => "Message through a queue",
        "virtual_node" => "One side sends no spans",
        FOLDED => "Sum of the calls of a group",
        other => other,
    }
}
