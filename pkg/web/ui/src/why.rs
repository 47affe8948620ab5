//! The drill-down page of a problem: its errors or slow statements, what sets its spans apart, the
//! endpoints that it affects, and some traces.

use api::problems::ProblemKind;
use maud::{Markup, html};

use crate::chart::bar;
use crate::elements::time_of_day;
use crate::format::{counted, exact, percent};
use crate::frame::{Frame, Page};
use crate::query::{FoundTrace, Request, found, not_stored};

/// The number of rows of the comparison.
const MAX_SUSPECTS: usize = 6;

/// The number of further values in such a row.
const MAX_ALIKE: usize = 3;

/// The number of characters in a cell. The trace has the whole text.
const MAX_CHARACTERS: usize = 400;

/// The problem that the page explains.
#[derive(Clone, Debug)]
pub struct Subject {
    /// The origin. Empty if all spans have stopped.
    pub service: String,
    /// The kind of the problem.
    pub kind: ProblemKind,
    /// The start, in milliseconds since 1970.
    pub since_ms: i64,
    /// The end, if it is known.
    pub until_ms: Option<i64>,
    /// The sentence of the verdict, while that lists the problem.
    pub evidence: Option<String>,
    /// Whether the verdict lists it as a notice.
    pub is_notice: bool,
}

/// The spans that the findings are about.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Basis {
    /// The requests that the origin handled.
    #[default]
    Requests,
    /// The callers' spans of calls to the origin.
    Calls,
    /// The spans before a silence.
    LastSpans,
}

/// The evidence for a problem in the stored spans.
#[derive(Clone, Debug, Default)]
pub struct Findings {
    /// The spans that were read.
    pub basis: Basis,
    /// The time that was read, in seconds since 1970.
    pub period: (u64, u64),
    /// Whether the problem began before that time.
    pub is_shortened: bool,
    /// The number of requests or calls.
    pub spans: u64,
    /// The number of failed or slow ones.
    pub bad: u64,
    /// Whether spans from before the problem are stored.
    pub has_before: bool,
    /// The tables above the comparison.
    pub causes: Vec<Table>,
    /// How bad spans differ from good ones, the likeliest cause first. `None` without good spans.
    pub suspects: Option<Vec<Suspect>>,
    /// The tables below the comparison.
    pub details: Vec<Table>,
    /// Typical traces, or the last ones before a silence.
    pub traces: Vec<FoundTrace>,
    /// The query for more traces.
    pub query: String,
    /// Why the findings are not complete.
    pub incomplete: Option<String>,
}

/// A value of an attribute that sets the bad spans apart.
#[derive(Clone, Debug)]
pub struct Suspect {
    /// The attribute.
    pub attribute: String,
    /// The callers or root spans that have it. `None` for the bad spans themselves.
    pub holder: Option<String>,
    /// The value.
    pub value: String,
    /// Attribute, holder and value of other findings with the same shares.
    pub alike: Vec<(String, Option<String>, String)>,
    /// The share of the bad spans that have it, from 0 to 1.
    pub bad: f64,
    /// The share of the good spans of the same time, if there are any.
    pub good: Option<f64>,
    /// The share of the good spans before the problem, if there are any.
    pub before: Option<f64>,
    /// The query for the spans with the value.
    pub query: Option<String>,
}

/// The content of a table, which decides its title and columns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Topic {
    /// Messages and exceptions.
    Errors,
    /// Slow database queries.
    Statements,
    /// The spans within slow requests.
    InnerSpans,
    /// The origin's endpoints.
    Endpoints,
    /// The calls to the origin.
    Calls,
    /// The endpoints of direct and indirect callers.
    Callers,
    /// The instances that sent spans before.
    Instances,
    /// The endpoints that had requests before.
    StoppedEndpoints,
}

/// Groups of spans. A table without rows is not shown.
#[derive(Clone, Debug)]
pub struct Table {
    /// The content.
    pub topic: Topic,
    /// The time for the queries of the rows, in seconds since 1970.
    pub period: (u64, u64),
    /// The most important groups.
    pub rows: Vec<Row>,
    /// The number of other groups.
    pub left_out: usize,
}

/// A group of spans.
#[derive(Clone, Debug)]
pub struct Row {
    /// A title, a place, and then numbers.
    pub cells: Vec<String>,
    /// Whether the title is one of several similar ones.
    pub has_variants: bool,
    /// Whether there were about as many before the problem.
    pub is_usual: bool,
    /// The query for the spans.
    pub query: String,
}

impl Topic {
    /// Returns the id, the title and the column headers. `bad` is the header for bad spans.
    fn layout(self, bad: &'static str) -> (&'static str, &'static str, Vec<&'static str>) {
        match self {
            Self::Errors => (
                "errors",
                "Errors, where they start",
                vec!["Error", "Starts at", "Spans"],
            ),
            Self::Statements => (
                "statements",
                "Slow statements",
                vec!["Statement", "Caller", bad, "Duration", "Before"],
            ),
            Self::InnerSpans => (
                "inner-spans",
                "Within the slow requests",
                vec!["Span", "Calls", "Spans", "Duration", "Before"],
            ),
            Self::Endpoints => (
                "affected",
                "Affected endpoints",
                vec!["Endpoint", "Service", bad, "Share", "Duration", "Before"],
            ),
            Self::Calls => (
                "affected",
                "Affected calls",
                vec!["Call", "Caller", bad, "Share", "Duration", "Before"],
            ),
            Self::Callers => (
                "callers",
                "Affected endpoints of callers",
                vec!["Endpoint", "Service", "Affected", "Failed", "Duration"],
            ),
            Self::Instances => (
                "instances",
                "Instances that sent spans before",
                vec!["Instance", "Service", "Before", "Since"],
            ),
            Self::StoppedEndpoints => (
                "affected",
                "Affected endpoints",
                vec!["Endpoint", "Service", "Before", "Since"],
            ),
        }
    }
}

/// Renders the page. There are no findings if the tenant's spans are not stored.
pub fn page(frame: &Frame, subject: &Subject, findings: Option<&Findings>) -> String {
    let service = &subject.service;
    // The verdict covers another time, so its numbers would seem to contradict those of the tables.
    let has_numbers = findings.is_some_and(|findings| findings.bad > 0);
    let evidence = subject.evidence.as_ref().filter(|_| !has_numbers);
    let content = html! {
        div.causes {
            h1 {
                @if subject.until_ms.is_some() { "Why was " } @else { "Why is " }
                @if service.is_empty() { "everything" }
                @else { a href=(frame.link("/service").with("name", service)) { bdi { (service) } } }
                " " (subject.kind.name())
                @if let Some(name) = &frame.environment { " in " bdi { (api::environments::shortened(name)) } }
                "?"
            }
            p {
                @if let Some(until_ms) = subject.until_ms {
                    "From " (time_of_day(subject.since_ms)) " to " (time_of_day(until_ms))
                } @else { "Since " (time_of_day(subject.since_ms)) }
                @if let Some(evidence) = evidence { " · " bdi { (evidence) } }
            }
            @if subject.is_notice {
                p { span.tag { "Notice" } " Users do not feel this change, so it raises no alert." }
            }
            @if let Some(findings) = findings { (sections(frame, subject, findings)) }
            @else { (not_stored(frame)) }
        }
    };
    frame.page(None, "Why?", None, &content)
}

fn sections(frame: &Frame, subject: &Subject, findings: &Findings) -> Markup {
    let bad = if subject.kind == ProblemKind::Slow {
        "Slow"
    } else {
        "Failed"
    };
    let request = request_for(findings.period);
    html! {
        @if let Some(reason) = &findings.incomplete {
            div.notice.wait role="status" { strong { "Partial result. " } (reason) }
        }
        (basis(frame, subject, findings))
        @for causes in &findings.causes { (table(frame, causes, bad)) }
        @if let Some(found) = &findings.suspects { (suspects(frame, &request, found, bad, findings.incomplete.is_none())) }
        @for details in &findings.details { (table(frame, details, bad)) }
        @if !findings.traces.is_empty() {
            section #traces {
                h2 { @if findings.basis == Basis::LastSpans { "The last traces" } @else { "Typical traces" } }
                (found::list(frame, &findings.traces))
                p { a href=(request.link_to(frame, &findings.query)) { "More traces" } }
            }
        }
    }
}

/// Renders which spans were read, and what to do if there are none.
fn basis(frame: &Frame, subject: &Subject, findings: &Findings) -> Markup {
    let time = |seconds: u64| time_of_day(seconds.cast_signed() * 1_000);
    let period = html! { "from " (time(findings.period.0)) " to " (time(findings.period.1)) };
    let noun = if findings.basis == Basis::Calls {
        "call"
    } else {
        "request"
    };
    html! {
        @if findings.basis == Basis::LastSpans {
            p #basis {
                "Either the processes have stopped, or their spans get lost on the way. "
                a href=(frame.link(Page::Missing.path())) { "Check whether spanmill rejects them" } ". "
                @if findings.traces.is_empty() { "No spans are stored " } @else { "These are the last spans, " }
                (period) "."
            }
        } @else if findings.spans > 0 && (findings.bad > 0 || findings.incomplete.is_none()) {
            p.dim #basis {
                (exact(findings.bad)) " of " (counted(findings.spans.max(findings.bad), noun)) " " (period)
                @if subject.kind != ProblemKind::Slow { " failed. " }
                @else if findings.has_before { " were slower than 99 % of those before. " }
                @else { " took about the typical time or longer. No successful spans from before the problem were found. " }
                @if findings.basis == Basis::Calls { "These are the spans of the callers. " }
                @if findings.is_shortened { "Only this last part of the problem was read. " }
                "Numbers count stored spans, and are not corrected for sampling."
            }
        } @else if findings.incomplete.is_none() {
            div.notice #basis {
                "No requests or calls were found " (period) ". They may have expired, or their attributes \
                do not name their target. "
                a href=(request_for(findings.period).link_to(frame, "{ kind = client }")) { "Show all calls of this time" } "."
            }
        }
    }
}

fn suspects(
    frame: &Frame,
    request: &Request,
    suspects: &[Suspect],
    bad: &'static str,
    is_complete: bool,
) -> Markup {
    let holder = |holder: &Option<String>| html! { @if let Some(holder) = holder { span.dim { " of " (text(holder, "–")) } } };
    html! {
        section #differences {
            h2 { "What sets the " (bad.to_lowercase()) " spans apart" }
            @if suspects.is_empty() && !is_complete {
                p.nothing { "Nothing stands out in the part of the spans that could be read." }
            } @else if suspects.is_empty() {
                p.nothing { "No version, instance or other attribute is clearly more frequent in these spans, their callers or their root spans." }
            } @else {
                div.scroll { table.stacked.comparison {
                    thead { tr { @for head in ["Attribute", "Value", bad, "Good", "Before"] { th scope="col" { (head) } } } }
                    tbody { @for row in suspects.iter().take(MAX_SUSPECTS) { tr {
                        th scope="row" { (text(&row.attribute, "–")) (holder(&row.holder)) }
                        td data-head="Value" {
                            @match &row.query {
                                Some(query) => a href=(request.link_to(frame, query)) { (text(&row.value, "(empty)")) },
                                None => (text(&row.value, "(empty)")),
                            }
                            @for (attribute, of, value) in row.alike.iter().take(MAX_ALIKE) {
                                div.dim.alike { "also " (text(attribute, "–")) (holder(of)) " = " (text(value, "(empty)")) }
                            }
                            @if row.alike.len() > MAX_ALIKE { div.dim.alike { "and " (row.alike.len() - MAX_ALIKE) " more" } }
                        }
                        @for (head, share, color) in [(bad, Some(row.bad), "c1"), ("Good", row.good, "c0"), ("Before", row.before, "c0")] {
                            td data-head=(head) {
                                @if let Some(share) = share { (bar(share, color)) " " (percent(share)) } @else { "–" }
                            }
                        }
                    } } }
                } }
                @if suspects.len() > MAX_SUSPECTS { p.dim { "and " (suspects.len() - MAX_SUSPECTS) " more" } }
            }
        }
    }
}

fn table(frame: &Frame, table: &Table, bad: &'static str) -> Markup {
    let (id, title, heads) = table.topic.layout(bad);
    let request = request_for(table.period);
    let has_news = table.rows.iter().any(|row| !row.is_usual);
    html! {
        @if !table.rows.is_empty() {
            section id=(id) {
                h2 { (title) }
                div.scroll { table.stacked {
                    thead { tr {
                        @for (column, head) in heads.iter().enumerate() { th.number[column > 1] scope="col" { (head) } }
                    } }
                    tbody { @for row in &table.rows { tr {
                        @for (column, (cell, head)) in row.cells.iter().zip(&heads).enumerate() {
                            @if column == 0 {
                                th scope="row" {
                                    a href=(request.link_to(frame, &row.query)) { (text(cell, "(not given)")) }
                                    @if row.has_variants { span.dim { " and similar" } }
                                    @if row.is_usual && has_news { span.dim { " · also before the problem" } }
                                }
                            } @else { td.number[column > 1] data-head=(head) { (text(cell, "–")) } }
                        }
                    } } }
                } }
                @if table.left_out > 0 { p.dim { "and " (exact(table.left_out as u64)) " more" } }
            }
        }
    }
}

fn text(text: &str, if_empty: &str) -> Markup {
    let start: String = text.chars().take(MAX_CHARACTERS).collect();
    html! { bdi { (start) @if text.is_empty() { (if_empty) } @else if start.len() < text.len() { "…" } } }
}

fn request_for(period: (u64, u64)) -> Request {
    Request {
        period: Some(period),
        ..Request::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn heading_names_the_environment() {
        let frame = Frame {
            environment: Some("<staging>".to_owned()),
            ..Frame::default()
        };
        let subject = Subject {
            service: "payments".to_owned(),
            kind: ProblemKind::Down,
            since_ms: 0,
            until_ms: None,
            evidence: None,
            is_notice: false,
        };
        let html = page(&frame, &subject, None);
        assert!(html.contains(" in <bdi>&lt;staging&gt;</bdi>?"), "{html}");
    }
}
