//! The details of a span: attributes, events, links and what emitted it.

use maud::{Markup, html};

use super::tree::Tree;
use super::{Attribute, Event, Span, SpanLink, seconds};
use crate::format::exact;
use crate::frame::{Frame, Page};

/// The tags around a span, in bytes.
const SPAN_TAG_BYTES: usize = 700;
/// The tags around an attribute, an event or a link, in bytes.
const ITEM_TAG_BYTES: usize = 160;

/// Estimates the size of a span on the page, with its line in the waterfall.
pub(super) fn markup_bytes(span: &Span) -> usize {
    // An entity has up to six bytes, and a percent-encoded byte three.
    let text = |text: &str| text.len() + 5 * text.matches(['&', '<', '>', '"']).count();
    let attribute = |attribute: &Attribute| {
        let query = attribute.same.as_ref().map_or(0, String::len);
        ITEM_TAG_BYTES + text(&attribute.key) + text(&attribute.value) + 3 * query
    };
    let table =
        |attributes: &[Attribute]| ITEM_TAG_BYTES + attributes.iter().map(attribute).sum::<usize>();
    let events = span
        .events
        .iter()
        .map(|event| text(&event.name) + table(&event.attributes));
    let links = span
        .links
        .iter()
        .map(|link| 3 * (link.trace_id.len() + link.span_id.len()) + table(&link.attributes));
    SPAN_TAG_BYTES
        + 2 * (text(&span.name) + text(&span.source.service))
        + text(&span.status_message)
        + text(&span.source.library)
        + table(&span.attributes)
        + table(&span.source.resource)
        + events.chain(links).sum::<usize>()
}

/// Renders the details.
pub(super) fn render(frame: &Frame, span: &Span, tree: &Tree) -> Markup {
    let offset_ns = span.start_ns.saturating_sub(tree.start_ns);
    html! {
        div.span-details {
            @if !span.status_message.is_empty() {
                p.notice.bad[span.is_error] { (span.status_message) }
            }
            p.dim {
                "Started after " (seconds(offset_ns))
                @if !span.kind.is_empty() { " · kind " (span.kind) }
                " · span id " code { (span.id) }
                @if !span.source.library.is_empty() { " · recorded by " bdi { (span.source.library) } }
            }
            (attributes(frame, "Attributes", &span.attributes))
            @if !span.events.is_empty() {
                h3 { "Events" }
                @for event in &span.events { (self::event(frame, span, event)) }
            }
            @if !span.links.is_empty() {
                h3 { "Links" }
                @for link in &span.links { (self::link(frame, link)) }
            }
            (attributes(frame, "Resource", &span.source.resource))
            @if span.dropped > 0 {
                p.dim { "Dropped by the client: " (exact(span.dropped)) " attributes, events or links." }
            }
        }
    }
}

fn attributes(frame: &Frame, title: &str, attributes: &[Attribute]) -> Markup {
    html! {
        @if !attributes.is_empty() {
            @if !title.is_empty() { h3 { (title) } }
            table.attributes {
                tbody {
                    @for attribute in attributes {
                        tr {
                            th scope="row" { bdi { (attribute.key) } }
                            td {
                                @if attribute.value.contains('\n') { pre tabindex="0" { (attribute.value) } }
                                @else { bdi { (attribute.value) } }
                                @if let Some(query) = &attribute.same {
                                    " " a.same href=(frame.link(Page::Query.path()).with("q", query))
                                        title="Find spans with the same value" { "find" }
                                }
                            }
                        }
                    }
                }
            }
        }
    }
}

fn event(frame: &Frame, span: &Span, event: &Event) -> Markup {
    let offset_ns = event.time_ns.saturating_sub(span.start_ns);
    html! {
        div.event {
            strong { bdi { (event.name) } } " " span.dim { "after " (seconds(offset_ns)) }
            (attributes(frame, "", &event.attributes))
        }
    }
}

fn link(frame: &Frame, link: &SpanLink) -> Markup {
    let other = frame.link("/trace").with("id", &link.trace_id);
    let other = other.with("span", &link.span_id);
    html! {
        div.event {
            a href={ (other) "#span-" (link.span_id) } { "Span " code { (link.span_id) } }
            " of the trace " code { (link.trace_id) }
            (attributes(frame, "", &link.attributes))
        }
    }
}
