//! Assembles the trace that a client gets from the parts that nodes have found.

use otlp::copy_fields::{Keep, copy_fields};
use otlp::sanitize::sanitize;
use otlp::{Span, WireError};
use telemetry::Expected as _;
use traceql::value::Kind;

use crate::decode::id;
use crate::protobuf::{messages, push_field};
use crate::unique_spans::{SpanIdentity, resolve};

/// The field of `TracesData` with the resources.
const RESOURCES: u32 = 1;
/// The field of `ResourceSpans` and of `ScopeSpans` that leads to spans.
const SPANS: u32 = 2;
/// The fields of `Span` with its id and that of its parent.
const SPAN_ID: u32 = 2;
const PARENT_SPAN_ID: u32 = 4;

/// Returns an encoded `TracesData` that every client can decode, with each span once and unique ids. `parts` are
/// the concatenated results of [`QueryRunner::find_trace`](crate::QueryRunner::find_trace) on all nodes.
pub fn assemble_trace(parts: &[u8]) -> Vec<u8> {
    let trace = sanitize(parts);
    with_unique_spans(&trace).ok().expected().unwrap_or(trace)
}

fn with_unique_spans(trace: &[u8]) -> Result<Vec<u8>, WireError> {
    let scopes = messages(trace, RESOURCES).flat_map(|resource| messages(resource, SPANS));
    let spans = scopes.flat_map(|scope| messages(scope, SPANS));
    let received = spans.map(identity).collect::<Result<Vec<_>, _>>()?;
    let mut remaining = resolve(received.iter().copied()).into_iter().peekable();
    let mut positions = 0..;
    let mut copy_span = |span: &[u8], out: &mut Vec<u8>| {
        let current = positions.next();
        let Some((position, resolved)) = remaining.next_if(|(next, _)| Some(*next) == current)
        else {
            return Ok(Keep::No);
        };
        out.extend_from_slice(span);
        if received.get(position) != Some(&resolved) {
            // The last value of a field counts: https://protobuf.dev/programming-guides/encoding/#last-one-wins
            push_field(SPAN_ID, &resolved.id.to_be_bytes(), out);
            if resolved.parent_id != 0 {
                push_field(PARENT_SPAN_ID, &resolved.parent_id.to_be_bytes(), out);
            }
        }
        Ok(Keep::Yes)
    };
    let mut unique = Vec::with_capacity(trace.len());
    copy_fields(trace, RESOURCES, &mut unique, |resource, out| {
        copy_fields(resource, SPANS, out, |scope, out| {
            copy_fields(scope, SPANS, out, &mut copy_span)?;
            Ok(keep_with_spans(out))
        })?;
        Ok(keep_with_spans(out))
    })?;
    Ok(unique)
}

/// Keeps a resource or a scope unless all its spans were duplicates.
fn keep_with_spans(message: &[u8]) -> Keep {
    messages(message, SPANS)
        .next()
        .map_or(Keep::No, |_| Keep::Yes)
}

fn identity(message: &[u8]) -> Result<SpanIdentity, WireError> {
    let span = Span::parse(message)?;
    let kind = Kind::ALL.get(span.kind as usize).copied();
    Ok(SpanIdentity {
        id: id(span.span_id),
        parent_id: id(span.parent_span_id),
        kind: kind.unwrap_or(Kind::Unspecified),
        start_ns: span.start_time_unix_nano,
    })
}
