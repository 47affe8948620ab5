//! The service map: services as nodes, calls as edges, drawn as SVG.

#![expect(
    clippy::indexing_slicing,
    reason = "nodes, edges and layers are numbered by this module, never by its input"
)]

mod arrange;
mod draw;
mod fold;
mod graph;
mod groups;
mod layout;
pub(crate) mod problems;
mod tables;
mod text;
mod view;

use api::services::{ServicesResponse, Unconnected};
use maud::{Markup, html};

use crate::elements::{partial_notice, time_notices, time_of_day};
use crate::format::period;
use crate::frame::{ASK_OPERATOR, Frame, NOT_IN_PLAN, Page};
use crate::links::Link;
use crate::same_requests::aligned;
use graph::Graph;
use view::{Part, View};

/// Seconds between two refreshes.
const REFRESH_SECONDS: u32 = 5;
/// Seconds between two refreshes of a map with more than `MANY` nodes, whose page is large.
const SLOW_REFRESH_SECONDS: u32 = 15;
const MANY: usize = 100;

/// The part of the map to show.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MapOptions {
    /// Shows only this service and its neighbors. If no service has this name, the services whose
    /// names contain it.
    pub focus: Option<String>,
    /// Unfolds the group of this service, on a large map.
    pub group: Option<String>,
    /// `groups` or `all`. Otherwise a large map shows its problems, or its groups if there is none.
    pub view: Option<String>,
}

/// Renders the page with the service map.
pub fn page(frame: &Frame, response: &ServicesResponse, options: &MapOptions) -> String {
    let response = &aligned(response);
    let whole = Graph::of(response);
    let groups = groups::of(&whole);
    let view = View::select(&whole, &groups, response, options);
    let graph = &view.graph;
    let names: Vec<&str> = whole.nodes.iter().map(|node| node.name).collect();
    let focus = match view.part {
        Part::Neighbors(focus) => Some(focus),
        _ => None,
    };
    let link = |environment: Option<&str>, service: &str| match graph.find(service) {
        Some(node) if environment == frame.environment.as_deref() => {
            Link::to(&format!("#{}", graph.nodes[node].id))
        }
        _ => frame.link_in(environment, "/").with("focus", service),
    };
    let content = html! {
        div.map-head {
            h1 { (view.title()) }
            @if focus.is_some() && groups.is_empty() { a href=(frame.link("/")) { "Show all services" } }
            (search(frame, focus, &names))
            (updated(response))
        }
        (partial_notice(frame, &response.missing))
        (crate::environments::choice(frame, Page::Map, &response.verdict))
        div #map-notices data-live { (notices(frame, response, &whole)) }
        p.map-state #map-state data-live { (problems::line(frame, response, link)) }
        div #map-views data-live {
            @if !groups.is_empty() { (view.switch(frame, whole.nodes.len(), groups.len())) }
        }
        @if graph.nodes.is_empty() {
            (nothing(frame, response))
        } @else {
            (map(frame, graph))
            (groups::cards(frame, &whole, &groups))
            details.map-tables #map-tables {
                summary { "Show as tables" }
                div.scroll { (tables::services(frame, graph)) }
                div.scroll { (tables::calls(frame, graph)) }
            }
        }
        (problems::last_hour(frame, response))
    };
    let refresh = match graph.nodes.len() > MANY {
        true => SLOW_REFRESH_SECONDS,
        false => REFRESH_SECONDS,
    };
    frame.page(Page::Map, "Service map", Some(refresh), &content)
}

fn map(frame: &Frame, graph: &Graph<'_>) -> Markup {
    let arrangement = match arrange::arrange(graph) {
        Ok(arrangement) => arrangement,
        Err(reason) => return html! { p.notice { (reason) } },
    };
    let (width, height) = (arrangement.size.width, arrangement.size.height);
    html! {
        div.map #map {
            div.map-view {
                svg #map-svg role="group" aria-label="Service map" width=(width) height=(height)
                    viewBox={ "0 0 " (width) " " (height) } {
                    (draw::arrows())
                    (draw::graph(frame, graph, &arrangement))
                }
            }
            div.map-tools.needs-script role="group" aria-label="Zoom" {
                button type="button" data-zoom="in" aria-label="Zoom in" title="Zoom in (+, or Ctrl and the wheel)" { "+" }
                button type="button" data-zoom="out" aria-label="Zoom out" title="Zoom out (-)" { "−" }
                button type="button" data-zoom="fit" aria-label="Fit: show everything" title="Show everything (0)" { "Fit" }
                span.dim #map-more hidden { "Drag for more" }
            }
            (draw::legend())
            aside.map-panel #map-panel aria-label="Details" hidden {}
        }
    }
}

fn search(frame: &Frame, focus: Option<&str>, names: &[&str]) -> Markup {
    html! {
        form.map-search #map-search role="search" action="/" {
            (frame.tenant_input())
            input type="search" name="focus" list="map-names" placeholder="Find a service"
                aria-label="Find a service" autocomplete="off" value=[focus];
            datalist #map-names data-live { @for name in names { option value=(name) {} } }
        }
    }
}

/// Renders the time of the numbers. The script turns it into "3 s ago".
fn updated(response: &ServicesResponse) -> Markup {
    html! {
        span.map-time #map-time data-live {
            @if let Some(until) = response.until_ms {
                span data-ago=(until) { "Updated at " (time_of_day(until)) }
                " · average of the last " (period(response.period_seconds))
            }
        }
    }
}

fn notices(frame: &Frame, response: &ServicesResponse, graph: &Graph<'_>) -> Markup {
    let all_off = !graph.nodes.is_empty()
        && graph
            .nodes
            .iter()
            .all(|node| node.unconnected == Some(Unconnected::ProcessorOff));
    html! {
        (time_notices(frame, &response.time_rejections))
        @if response.left_out > 0 {
            div.notice {
                (response.left_out) " more services and calls are not shown: the history keeps a \
                limited number."
            }
        }
        @if all_off && !frame.allows("service-graphs") {
            div.notice { strong { "Calls between services are not counted. " } (NOT_IN_PLAN) }
        } @else if all_off && frame.is_customer() {
            div.notice { strong { "Calls between services are not counted. " } (ASK_OPERATOR) }
        } @else if all_off {
            div.notice {
                strong { "Calls between services are not counted. " }
                "Add " code { "service-graphs" } " to " code { "metrics_generator.processors" }
                " in the overrides of this tenant, and edges appear with the next traces."
            }
        } @else if graph.edges.is_empty() && !graph.nodes.is_empty() {
            div.notice {
                strong { "No calls between services yet. " }
                "An edge needs the client span of the caller and the server span of the called \
                service, in the same trace. "
                a href=(frame.link("/missing")) { "See what happened to the spans" }
            }
        }
    }
}

/// Renders the page for a tenant without services.
fn nothing(frame: &Frame, response: &ServicesResponse) -> Markup {
    html! {
        div.map-nothing {
            @if !response.services.is_empty() {
                p { "No service has this name." }
                p { a href=(frame.link("/")) { "Show all services" } }
            } @else if !response.verdict.problems.is_empty() {
                p { "All series have ended. " a href=(frame.link("/send")) { "Send traces" } }
            } @else if frame.environment.is_some() {
                p { "This environment has no series." }
            } @else if response.has_spans {
                p { "Spans have arrived. Services appear here with the next update." }
            } @else {
                p { "No spans have arrived yet." }
                p { a href=(frame.link("/send")) { "Send traces" } }
            }
        }
    }
}

#[cfg(test)]
mod tests;
