//! One trace as a waterfall: its spans as a tree, with bars on a time axis.

mod details;
mod tree;

use std::collections::BTreeMap;
use std::sync::Arc;

use maud::{Markup, html};
use scheduler::{Stopped, reserve};

use crate::chart::bar;
use crate::elements::{fact, name, shown, time_of_day};
use crate::format::{counted, duration, exact, percent};
use crate::frame::{Frame, Page};
use crate::palette::Palette;
use crate::session::problem_page;
use telemetry::Expected as _;
use tree::{Row, Tree};

/// The largest number of spans on the page.
const MAX_ROWS: usize = 2_000;
/// The number of services above the waterfall.
const MAX_SERVICES: usize = 12;
/// The width of a level of the tree, in pixels.
const INDENT: usize = 12;
/// The largest indentation, in levels. Deeper spans keep it.
const MAX_INDENT: usize = 20;
/// The memory of a span while the tree is built, in bytes.
const TREE_BYTES_PER_SPAN: usize = 160;
/// The copies of the waterfall while it is put into the page, and that into its frame.
const MARKUP_COPIES: usize = 3;

/// A trace.
#[derive(Clone, Debug, Default)]
pub struct Trace {
    /// The trace id, 32 hexadecimal digits.
    pub id: String,
    /// Its spans, in any order.
    pub spans: Vec<Span>,
    /// Why spans can be missing.
    pub incomplete: Option<String>,
    /// Where the same trace is as JSON.
    pub json_url: Option<String>,
}

/// A span.
#[derive(Clone, Debug, Default)]
pub struct Span {
    /// The span id, 16 hexadecimal digits.
    pub id: String,
    /// The id of the parent; none for a root.
    pub parent_id: Option<String>,
    /// What emitted it.
    pub source: Arc<Source>,
    /// The name.
    pub name: String,
    /// The kind, such as `server`. Empty if it is unknown.
    pub kind: String,
    /// The start, in nanoseconds since 1970.
    pub start_ns: u64,
    /// The duration, in nanoseconds.
    pub duration_ns: u64,
    /// Whether the status is `error`.
    pub is_error: bool,
    /// The message of the status.
    pub status_message: String,
    /// The attributes.
    pub attributes: Vec<Attribute>,
    /// The events of the span.
    pub events: Vec<Event>,
    /// Other spans that it names.
    pub links: Vec<SpanLink>,
    /// The number of attributes, events and links that the client dropped.
    pub dropped: u64,
}

/// The resource that emitted spans.
#[derive(Clone, Debug, Default)]
pub struct Source {
    /// `service.name`.
    pub service: String,
    /// All resource attributes.
    pub resource: Arc<[Attribute]>,
    /// Name and version of the instrumentation library.
    pub library: String,
}

/// An attribute.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Attribute {
    /// The key.
    pub key: String,
    /// The value as text.
    pub value: String,
    /// A query that finds spans with the same value; none if a query cannot compare it.
    pub same: Option<String>,
}

/// Something that happened during a span.
#[derive(Clone, Debug, Default)]
pub struct Event {
    /// The name.
    pub name: String,
    /// The time, in nanoseconds since 1970.
    pub time_ns: u64,
    /// The attributes.
    pub attributes: Vec<Attribute>,
}

/// A reference to another span.
#[derive(Clone, Debug, Default)]
pub struct SpanLink {
    /// The trace of the other span.
    pub trace_id: String,
    /// The id of the other span.
    pub span_id: String,
    /// The attributes.
    pub attributes: Vec<Attribute>,
}

/// The spans of a service in the trace.
#[derive(Clone, Copy, Debug, Default)]
struct ServiceShare {
    spans: u64,
    errors: u64,
    /// The time in which its spans had no running child, in nanoseconds.
    own_ns: u64,
}

/// Returns the indices of the spans that the page shows. The others need no attributes, events and links.
///
/// # Errors
///
/// [`Stopped`] if the job has no memory for the tree.
pub fn shown_spans(spans: &[Span]) -> Result<Vec<usize>, Stopped> {
    reserve(spans.len() * TREE_BYTES_PER_SPAN)?;
    let tree = Tree::of(spans);
    Ok(tree
        .rows
        .iter()
        .take(MAX_ROWS)
        .map(|row| row.span)
        .collect())
}

/// Renders the page of a trace. `opened` is the id of a span whose details are open.
pub fn page(frame: &Frame, trace: &Trace, opened: Option<&str>) -> String {
    let tree = Tree::of(&trace.spans);
    let services = services(&trace.spans, &tree);
    let palette = Palette::of(services.iter().map(|(name, _)| *name));
    let root = tree.rows.first();
    let root = root.and_then(|row| trace.spans.get(row.span).expected());
    let orphans = tree.rows.iter().filter(|row| row.lacks_parent).count();
    // Each row repeats its resource, so the page can be far larger than the trace.
    let mut markup_bytes = 0;
    for row in tree.rows.iter().take(MAX_ROWS) {
        markup_bytes += trace.spans.get(row.span).map_or(0, details::markup_bytes);
        if let Err(reason) = reserve(MARKUP_COPIES * markup_bytes) {
            let text = if frame.is_customer() {
                "There is not enough memory or time to show this trace.".to_owned()
            } else {
                reason.to_string()
            };
            return problem_page(frame, "No trace", &text);
        }
    }
    let content = html! {
        p.up { a href=(frame.link(Page::Query.path())) { "Query" } }
        div.title {
            h1 {
                @if let Some(root) = root {
                    bdi.dim { (root.source.service) } " " (name(&root.name))
                } @else { "Trace" }
            }
            span {
                @if let Some(url) = &trace.json_url { a href=(url) { "JSON" } " · " }
                code #trace-id { (trace.id) }
                " " button.quiet.needs-script type="button" data-copy="trace-id" { "Copy" }
            }
        }
        (facts(trace, &tree))
        @if let Some(reason) = &trace.incomplete {
            div.notice.wait { strong { "Spans can be missing. " } (reason) }
        }
        @if orphans > 0 { (missing_parents(orphans)) }
        (shares(&services, &palette))
        (waterfall(frame, trace, &tree, &palette, opened))
    };
    let title = root.map_or("Trace", |root| &root.name);
    let title: String = title.chars().take(80).collect();
    frame.page(Page::Query, &title, None, &content)
}

/// Renders the page for a trace without stored spans.
pub fn unknown_page(frame: &Frame, id: &str) -> String {
    let content = html! {
        p.up { a href=(frame.link(Page::Query.path())) { "Query" } }
        h1 { "Unknown trace" }
        p { "No span of the trace " code { (id) } " is stored. Possible reasons:" }
        ul.steps {
            li { "The trace is older than the retention of recent spans." }
            li { "Its client did not sample it, or sent it to another tenant." }
            li { "It just ended, and its spans have not arrived yet. Reload the page." }
        }
    };
    frame.page(Page::Query, "Unknown trace", None, &content)
}

/// Returns the services by their own time, longest first.
fn services<'a>(spans: &'a [Span], tree: &Tree) -> Vec<(&'a str, ServiceShare)> {
    let mut shares: BTreeMap<&str, ServiceShare> = BTreeMap::new();
    for (span, own_ns) in spans.iter().zip(&tree.own_ns) {
        let share = shares.entry(&span.source.service).or_default();
        share.spans += 1;
        share.errors += u64::from(span.is_error);
        share.own_ns = share.own_ns.saturating_add(*own_ns);
    }
    let mut shares: Vec<_> = shares.into_iter().collect();
    shares.sort_by_key(|(_, share)| std::cmp::Reverse(share.own_ns));
    shares
}

fn facts(trace: &Trace, tree: &Tree) -> Markup {
    let errors = trace.spans.iter().filter(|span| span.is_error).count();
    html! {
        dl.facts {
            (fact("Duration", seconds(tree.duration_ns())))
            (fact("Started", time_of_day(milliseconds(tree.start_ns))))
            (fact("Spans", exact(trace.spans.len() as u64)))
            div { dt { "Errors" } dd.bad[errors > 0] { (exact(errors as u64)) } }
        }
    }
}

fn missing_parents(orphans: usize) -> Markup {
    html! {
        div.notice.wait {
            strong {
                (counted(orphans as u64, "span"))
                @if orphans == 1 { " has" } @else { " have" }
                " a parent that is not stored. "
            }
            "The parent has not arrived, was not sampled, or was sent to another tenant or server. Such \
            spans are marked, and start a tree of their own."
        }
    }
}

/// Renders where the time was spent.
fn shares(services: &[(&str, ServiceShare)], palette: &Palette<'_>) -> Markup {
    let total: f64 = services.iter().map(|(_, share)| share.own_ns as f64).sum();
    let share_of = |own_ns: u64| own_ns as f64 / total.max(1.0);
    html! {
        ul.service-shares aria-label="Services by their own time" {
            @for (service, share) in services.iter().take(MAX_SERVICES) {
                li title="Own time: no child span was running" {
                    (palette.swatch(service)) (name(service))
                    span.dim {
                        (counted(share.spans, "span"))
                        @if share.errors > 0 { ", " span.bad { "✕ " (exact(share.errors)) " failed" } }
                    }
                    span.own {
                        (bar(share_of(share.own_ns), palette.class(service)))
                        " " (seconds(share.own_ns)) " " span.dim { (percent(share_of(share.own_ns))) }
                    }
                }
            }
            @if services.len() > MAX_SERVICES {
                li.dim { (services.len() - MAX_SERVICES) " more services" }
            }
        }
    }
}

fn waterfall(
    frame: &Frame,
    trace: &Trace,
    tree: &Tree,
    palette: &Palette<'_>,
    opened: Option<&str>,
) -> Markup {
    let left_out = tree.rows.len().saturating_sub(MAX_ROWS);
    let total = tree.duration_ns();
    html! {
        div.waterfall-head {
            label.filter.needs-script {
                span.hidden { "Filter spans" }
                input type="search" placeholder="Filter spans" data-filter="spans" autocomplete="off"
                    spellcheck="false";
            }
            div.ticks aria-hidden="true" {
                span { "0" }
                @for quarter in 1..4 { span { (seconds(total / 4 * quarter)) } }
                span { (seconds(total)) }
            }
        }
        ol.waterfall #spans {
            @for row in tree.rows.iter().take(MAX_ROWS) {
                @if let Some(span) = trace.spans.get(row.span).expected() {
                    li data-name={ (span.source.service) " " (span.name) } {
                        details #{ "span-" (span.id) } open[opened == Some(span.id.as_str())] {
                            (line(span, row, tree, palette))
                            (details::render(frame, span, tree))
                        }
                    }
                }
            }
        }
        @if left_out > 0 {
            p.notice { (counted(left_out as u64, "more span")) " not shown. The JSON has all." }
        }
    }
}

/// Renders the line of a span: its place in the tree, its name and its bar.
fn line(span: &Span, row: &Row, tree: &Tree, palette: &Palette<'_>) -> Markup {
    let class = palette.class(&span.source.service);
    let indent = row.depth.min(MAX_INDENT) * INDENT;
    html! {
        summary.failed[span.is_error] {
            span.who {
                svg.indent width=(indent) height="1" aria-hidden="true" {}
                span.hidden { "Level " (row.depth + 1) ": " }
                (palette.swatch(&span.source.service))
                span.text {
                    bdi.service { (shown(&span.source.service)) } " " bdi { (shown(&span.name)) }
                }
                @if span.is_error { span.tag.bad { "✕ error" } }
                @if row.lacks_parent { span.tag title="Its parent is not stored" { "no parent" } }
            }
            svg.lane aria-hidden="true" {
                @let (start, width) = (tree.percent(span.start_ns), tree.width(span.duration_ns));
                rect.(class) x=(start) width=(width) y="25%" height="50%" {}
                @for event in span.events.iter().take(20) {
                    circle.event cx=(tree.percent(event.time_ns)) cy="50%" r="2.5" {}
                }
            }
            span.took { (seconds(span.duration_ns)) }
        }
    }
}

fn seconds(nanoseconds: u64) -> String {
    duration(nanoseconds as f64 / 1e9)
}

fn milliseconds(nanoseconds: u64) -> i64 {
    i64::try_from(nanoseconds / 1_000_000).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests;
