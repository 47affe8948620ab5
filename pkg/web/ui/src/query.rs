//! The page for TraceQL queries over recent spans: an editor, examples, and the result as a chart,
//! as found traces, or as a comparison.

mod comparison;
mod form;
pub(crate) mod found;
mod graph;
mod problem;

use maud::{Markup, html};

pub use self::comparison::{Comparison, Difference};
pub use self::found::{FoundSpan, FoundTrace, Traces};
pub use self::graph::{Exemplar, Graph, Series, Unit};
pub use self::problem::Problem;
use crate::elements::copied;
use crate::frame::{ASK_OPERATOR, Frame, NOT_IN_PLAN, Page};
use crate::links::Link;
use crate::prepared_queries::PreparedQuery;

/// The request of the viewer, as in the URL.
#[derive(Clone, Debug, Default)]
pub struct Request {
    /// The query.
    pub query: String,
    /// The length of a time range that ends now, such as `15m`. Empty if the range is fixed.
    pub since: String,
    /// A fixed time range, in seconds since 1970.
    pub period: Option<(u64, u64)>,
    /// The time between two values, such as `30s`. Empty for the default.
    pub step: String,
    /// Whether a metrics query shows the traces that it counts.
    pub shows_traces: bool,
}

/// The result below the editor.
#[derive(Clone, Debug)]
pub enum Outcome {
    /// Values over time.
    Graph(Graph),
    /// Traces with matching spans.
    Traces(Traces),
    /// How selected spans differ from the others.
    Comparison(Comparison),
    /// The query has no result.
    Problem(Problem),
    /// The tenant's spans are not stored.
    NotStored,
}

/// The response to a request.
#[derive(Clone, Debug)]
pub struct Response {
    /// The result.
    pub outcome: Outcome,
    /// Why the result is not complete.
    pub incomplete: Option<String>,
    /// Where the same result is as JSON.
    pub json_url: Option<String>,
    /// Queries to start with.
    pub examples: Vec<PreparedQuery>,
}

impl Request {
    /// Returns a link to the same query.
    fn link(&self, frame: &Frame) -> Link {
        let link = self.link_to(frame, &self.query);
        match self.shows_traces {
            true => link.with("show", "traces"),
            false => link,
        }
    }

    /// Returns a link to another query over the same time.
    pub(crate) fn link_to(&self, frame: &Frame, query: &str) -> Link {
        let step = Some(self.step.as_str()).filter(|step| !step.is_empty());
        let link = frame.link(Page::Query.path()).with("q", query);
        let link = match self.period {
            Some((start, end)) => link
                .with("start", &start.to_string())
                .with("end", &end.to_string()),
            None => link.with("since", &self.since),
        };
        link.with_some("step", step)
    }
}

/// Renders the page.
pub fn page(frame: &Frame, request: &Request, response: &Response) -> String {
    let content = html! {
        h1 { "Query recent spans" }
        @if matches!(response.outcome, Outcome::NotStored) {
            (not_stored(frame))
        } @else {
            (form::render(frame, request, &response.outcome))
            @if let Some(reason) = &response.incomplete {
                div.notice.wait role="status" { strong { "Partial result. " } (reason) }
            }
            (result(frame, request, response))
            (examples(frame, request, &response.examples))
            (syntax())
        }
    };
    frame.page(Page::Query, "Query", None, &content)
}

fn result(frame: &Frame, request: &Request, response: &Response) -> Markup {
    let is_metrics = matches!(response.outcome, Outcome::Graph(_)) || request.shows_traces;
    let other_view = |shows_traces| {
        let request = Request {
            shows_traces,
            ..request.clone()
        };
        request.link(frame)
    };
    let current = |is_current: bool| is_current.then_some("page");
    html! {
        section #result aria-label="Result" {
            @if !matches!(response.outcome, Outcome::Problem(_)) {
                div.views {
                    @if is_metrics {
                        a href=(other_view(false)) aria-current=[current(!request.shows_traces)] { "Chart" }
                        a href=(other_view(true)) aria-current=[current(request.shows_traces)] { "Traces" }
                    }
                    @if let Some(url) = &response.json_url { a.json href=(url) { "JSON" } }
                }
            }
            @match &response.outcome {
                Outcome::Graph(graph) => (graph::render(frame, request, graph)),
                Outcome::Traces(traces) => (found::render(frame, traces)),
                Outcome::Comparison(comparison) => (comparison::render(frame, request, comparison)),
                Outcome::Problem(problem) => (problem::render(&request.query, problem)),
                Outcome::NotStored => {}
            }
        }
    }
}

/// Renders how to store spans.
pub(crate) fn not_stored(frame: &Frame) -> Markup {
    if !frame.allows("local-blocks") {
        return html! { div.notice { strong { "Recent spans are not stored. " } (NOT_IN_PLAN) } };
    }
    if frame.is_customer() {
        return html! { div.notice { strong { "Recent spans are not stored. " } (ASK_OPERATOR) } };
    }
    html! {
        div.notice {
            strong { "Recent spans are not stored" }
            @if let Some(tenant) = frame.named_tenant() { " for the tenant " bdi { (tenant) } }
            ". "
            "With the processor " code { "local-blocks" } " spanmill keeps them for a limited time. Then you \
            can search them, look at traces, find the causes of problems, and calculate metrics after the fact."
        }
        h2 { "Switch it on" }
        p { "For all tenants, in the configuration of spanmill:" }
        (copied("setting", "\
overrides:
  defaults:
    metrics_generator:
      processors: [span-metrics, service-graphs, local-blocks]"))
        p {
            "For one tenant, add " code { "local-blocks" } " to its " code { "metrics_generator.processors" }
            " in the file with overrides. It is read again while spanmill runs; spans that arrive after \
            that are stored."
        }
    }
}

fn examples(frame: &Frame, request: &Request, examples: &[PreparedQuery]) -> Markup {
    html! {
        @if !examples.is_empty() {
            section #examples {
                h2 { "Examples" }
                ul.examples {
                    @for example in examples {
                        li {
                            a href=(request.link_to(frame, &example.query))
                                aria-current=[(example.query == request.query).then_some("true")] {
                                bdi { (example.title) }
                            }
                            code { (example.query) }
                        }
                    }
                }
            }
        }
    }
}

/// Renders a summary of the language.
fn syntax() -> Markup {
    const ROWS: [(&str, &str); 8] = [
        (
            "{ span.http.route = \"/cart\" && duration > 100ms }",
            "Spans by their attributes and fields: name, kind, status, duration, resource.service.name",
        ),
        (
            "{ name =~ \"GET .*\" }",
            "Regular expressions, for the whole text",
        ),
        ("{ span.user.id != nil }", "Spans that have an attribute"),
        (
            "{ kind = server } >> { status = error }",
            "Failed spans somewhere below a server span",
        ),
        (
            "{ status = error } | count() > 2",
            "Traces with more than two failed spans",
        ),
        (
            "{ } | rate() by (name)",
            "Spans per second; count_over_time() counts them",
        ),
        (
            "{ } | quantile_over_time(duration, .5, .95)",
            "Quantiles; also min_, max_, avg_, sum_ and histogram_over_time",
        ),
        (
            "({ status = error } | rate()) / ({ } | rate())",
            "Calculations with metrics, here the share of errors",
        ),
    ];
    html! {
        details.syntax {
            summary { "Syntax" }
            dl { @for (query, meaning) in ROWS { dt { code { (query) } } dd { (meaning) } } }
        }
    }
}

#[cfg(test)]
mod tests;
