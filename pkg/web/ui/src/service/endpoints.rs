//! The endpoints of a service, each with links to its spans.

use api::services::{EndpointSummary, ServiceResponse};
use maud::{Markup, html};

use super::request_cells;
use crate::elements::{name, request_heads};
use crate::format::count;
use crate::frame::{Frame, SpanAccess};
use crate::prepared_queries::{escaped, of_service, quoted};

/// Stands for an identifier in a sanitized span name.
const PLACEHOLDER: &str = "<_>";
/// Stands for the names that did not fit the limit of series.
const OVERFLOW: &str = "(overflow)";

/// Renders the requests that the service handles.
pub(super) fn section(frame: &Frame, response: &ServiceResponse) -> Markup {
    let endpoints = response.endpoints.iter();
    let served: Vec<_> = endpoints.filter(|it| it.has_requests()).collect();
    html! {
        h2 { "Endpoints" }
        @if served.is_empty() {
            p.dim { "It handled no requests: it sent no " code { "SERVER" } " or " code { "CONSUMER" } " spans, and no root spans of a job." }
        } @else {
            div.scroll { table.stacked {
                thead { tr { th scope="col" { "Span name" } (request_heads()) } }
                tbody { @for endpoint in served { (row(frame, response, endpoint)) } }
            } }
            @if !matches!(frame.spans, SpanAccess::Stored | SpanAccess::Denied) && frame.allows("local-blocks") && !frame.is_customer() {
                p.dim { "With the processor " code { "local-blocks" } ", each row leads to its spans." }
            }
        }
        @if response.left_out > 0 {
            p.dim { (count(response.left_out as f64)) " more are not listed: the history is full." }
        }
    }
}

fn row(frame: &Frame, response: &ServiceResponse, endpoint: &EndpointSummary) -> Markup {
    html! {
        tr {
            th scope="row" {
                @match frame.query_link(|| spans_of(&response.service.name, endpoint)) {
                    Some(link) => a href=(link) { (name(&endpoint.name)) },
                    None => (name(&endpoint.name)),
                }
                @if kind(endpoint) == "consumer" { " " span.tag { "consumer" } }
                @if kind(endpoint) == "internal" { " " span.tag { "job" } }
            }
            (request_cells(&endpoint.requests, response.period_seconds))
        }
    }
}

/// Returns the span kind as TraceQL names it.
fn kind(endpoint: &EndpointSummary) -> String {
    endpoint
        .kind
        .trim_start_matches("SPAN_KIND_")
        .to_lowercase()
}

/// Returns the query for the spans of an endpoint. Stored spans have their original names.
fn spans_of(service: &str, endpoint: &EndpointSummary) -> String {
    let mut conditions = vec![of_service(service)];
    if !endpoint.kind.is_empty() {
        conditions.push(format!("kind = {}", kind(endpoint)));
    }
    if endpoint.name.contains(PLACEHOLDER) {
        let pattern = escaped(&endpoint.name);
        conditions.push(format!(
            "name =~ {}",
            quoted(&pattern.replace(PLACEHOLDER, ".*"))
        ));
    } else if !matches!(&*endpoint.name, "" | OVERFLOW) {
        conditions.push(format!("name = {}", quoted(&endpoint.name)));
    }
    format!("{{ {} }}", conditions.join(" && "))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn endpoint(name: &str, kind: &str) -> EndpointSummary {
        EndpointSummary {
            name: name.to_owned(),
            kind: format!("SPAN_KIND_{kind}"),
            ..EndpointSummary::default()
        }
    }

    #[test]
    fn only_handled_requests_are_listed() {
        let kinds = ["SERVER", "CONSUMER", "CLIENT", "PRODUCER", "INTERNAL"];
        let response = ServiceResponse {
            endpoints: kinds.map(|kind| endpoint(kind, kind)).into(),
            ..ServiceResponse::default()
        };
        let section = section(&Frame::default(), &response).into_string();
        assert_eq!(
            kinds.map(|kind| section.contains(kind)),
            [true, true, false, false, false]
        );
    }

    #[test]
    fn queries_find_the_original_names() {
        for (name, condition) in [
            ("GET /{id}", r#" && name = "GET /{id}""#),
            ("GET /a?id=<_>", r#" && name =~ "GET /a\\?id=.*""#),
            (OVERFLOW, ""),
        ] {
            let want =
                format!(r#"{{ resource.service.name = "cart" && kind = server{condition} }}"#);
            assert_eq!(spans_of("cart", &endpoint(name, "SERVER")), want);
        }
    }
}
