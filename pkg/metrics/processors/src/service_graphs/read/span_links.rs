//! Span links of consumer spans. Each link leads to the producer of a message that the span
//! received, such as those of a batch.

use otlp::Span;

use super::half_edge::HalfEdge;
use crate::attributes::id_padding::padded;
use crate::service_graphs::ServiceGraphs;

/// The most half-edges of a span with links. SDKs allow so many links by default:
/// <https://opentelemetry.io/docs/specs/otel/trace/sdk/#span-limits>.
const MAX_LINKS: usize = 128;

impl ServiceGraphs {
    /// Returns a half-edge for each message that a span has consumed: for each of its links, and
    /// for its parent unless a link leads to it.
    pub(crate) fn half_edges_of_links<'a>(
        &self,
        half: HalfEdge,
        span: &Span<'a>,
    ) -> impl Iterator<Item = HalfEdge> + use<'a> {
        let parent = (half.trace_id, half.parent_span_id);
        let has_parent = half.parent_span_id != [0; 8] && linked(*span).all(|link| link != parent);
        // Without a parent, this half-edge only lets nested spans find the span.
        let is_needed = has_parent || half.has_queue || half.is_broker_request;
        let parent = is_needed.then_some(HalfEdge {
            parent_span_id: if has_parent {
                half.parent_span_id
            } else {
                [0; 8]
            },
            is_already_counted: true,
            ..half
        });
        let links = linked(*span).enumerate();
        let links = links.map(move |(index, (trace_id, parent_span_id))| HalfEdge {
            trace_id,
            span_id: [0; 8],
            parent_span_id,
            // Each link is a call, but the ledger must have the span only once.
            is_already_counted: index > 0,
            // The sampled flag is that of the span's own trace, not of the linked one.
            is_sampled: false,
            ..half
        });
        links.chain(parent).take(MAX_LINKS)
    }
}

/// Returns whether a span has valid links.
pub(crate) fn has_any(span: Span<'_>) -> bool {
    linked(span).next().is_some()
}

/// Returns the trace and span ids of a span's valid links.
fn linked<'a>(span: Span<'a>) -> impl Iterator<Item = ([u8; 16], [u8; 8])> + use<'a> {
    let links = span.links().map_while(Result::ok).take(MAX_LINKS);
    links.filter_map(|link| {
        let is_id = |id: &[u8], length| id.len() <= length && id.iter().any(|byte| *byte != 0);
        let is_valid = is_id(link.trace_id, 16) && is_id(link.span_id, 8);
        is_valid.then(|| (padded(link.trace_id), padded(link.span_id)))
    })
}
