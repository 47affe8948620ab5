//! Traces with matching spans.

use maud::{Markup, html};

use crate::chart::bar;
use crate::elements::{name, time_of_day};
use crate::format::{counted, duration, exact};
use crate::frame::Frame;

/// The found traces.
#[derive(Clone, Debug, Default)]
pub struct Traces {
    /// The traces, newest first.
    pub traces: Vec<FoundTrace>,
    /// Whether there can be more.
    pub is_limited: bool,
}

/// A trace with matching spans.
#[derive(Clone, Debug, Default)]
pub struct FoundTrace {
    /// The trace id, 32 hexadecimal digits.
    pub id: String,
    /// The service of the root span. Empty if there is none.
    pub service: String,
    /// The name of the root span.
    pub name: String,
    /// The start, in milliseconds since 1970.
    pub start_ms: i64,
    /// From the first start to the last end.
    pub seconds: f64,
    /// The number of spans, matching or not.
    pub spans: u64,
    /// The number of failed spans.
    pub errors: u64,
    /// The number of matching spans.
    pub matched: u64,
    /// The first matching spans.
    pub matches: Vec<FoundSpan>,
}

/// A matching span.
#[derive(Clone, Debug, Default)]
pub struct FoundSpan {
    /// The span id, 16 hexadecimal digits.
    pub id: String,
    /// The service. Empty if it is unknown.
    pub service: String,
    /// The name.
    pub name: String,
    /// The duration.
    pub seconds: f64,
    /// Whether the status is `error`.
    pub is_error: bool,
    /// The attributes that the query uses.
    pub attributes: Vec<(String, String)>,
}

/// Renders the traces.
pub(super) fn render(frame: &Frame, found: &Traces) -> Markup {
    let traces = &found.traces;
    html! {
        @if traces.is_empty() {
            p.nothing { "No span matches in this time. Choose a longer time, or a wider filter." }
        } @else {
            p.summary {
                (counted(traces.len() as u64, "trace"))
                @if found.is_limited { ", the newest ones. There are more: make the time shorter to see others" }
            }
            (list(frame, traces))
        }
    }
}

/// Renders traces with their matching spans.
pub(crate) fn list(frame: &Frame, traces: &[FoundTrace]) -> Markup {
    let longest = traces.iter().map(|trace| trace.seconds).fold(0.0, f64::max);
    html! { ol.found { @for trace in traces { (self::trace(frame, trace, longest)) } } }
}

fn trace(frame: &Frame, trace: &FoundTrace, longest: f64) -> Markup {
    let link = frame.link("/trace").with("id", &trace.id);
    let hidden = trace.matched.saturating_sub(trace.matches.len() as u64);
    html! {
        li {
            div.trace {
                a href=(link) {
                    @if trace.service.is_empty() && trace.name.is_empty() { "Trace without a root" }
                    @else { bdi.service { (trace.service) } " " (name(&trace.name)) }
                }
                @if trace.errors > 0 { span.tag.bad { "✕ " (counted(trace.errors, "error")) } }
                span.dim { (counted(trace.spans, "span")) }
                span.took { (bar(trace.seconds / longest.max(f64::MIN_POSITIVE), "")) " " (duration(trace.seconds)) }
                span.dim { (time_of_day(trace.start_ms)) }
            }
            ul.matches {
                @for span in &trace.matches {
                    li {
                        a href={ (link.clone().with("span", &span.id)) "#span-" (span.id) } {
                            @if !span.service.is_empty() { bdi.service { (span.service) } " " }
                            bdi { @if span.name.is_empty() { (span.id) } @else { (span.name) } }
                        }
                        " " (duration(span.seconds))
                        @if span.is_error { " " span.bad { "✕ error" } }
                        @for (key, value) in &span.attributes {
                            " " span.pair { bdi { (key) } "=" bdi { (value) } }
                        }
                    }
                }
                @if hidden > 0 { li.dim { "and " (exact(hidden)) " more" } }
            }
        }
    }
}
