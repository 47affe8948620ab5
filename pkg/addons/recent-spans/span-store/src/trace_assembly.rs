//! Assembles the trace that a client gets from the parts that nodes have found.

use encoding::protobuf::{MAX_FIELD_HEADER_BYTES, put_field, wrap_field};
use otlp::fields::{GROUP_ITEMS, request, resource_spans, scope_spans, span};
use otlp::protobuf_reader::messages;
use otlp::sanitize::sanitize;
use otlp::{Span, WireError};
use query_syntax::value::Kind;
use scheduler::Stopped;
use telemetry::Expected as _;

use crate::decode::id;
use crate::trace_builder::copy_without_spans;
use crate::unique_spans::{SpanIdentity, resolve};

/// The fields that lead from `TracesData` to a span.
const SPAN_PATH: [u32; 3] = [
    request::RESOURCE_SPANS,
    resource_spans::SCOPE_SPANS,
    scope_spans::SPANS,
];
/// The most bytes for their tags and lengths.
const HEADERS_BYTES: usize = SPAN_PATH.len() * MAX_FIELD_HEADER_BYTES;

/// The memory that `resolve` needs for each span, in bytes.
const RESOLUTION_BYTES: usize = 128;

/// Returns an encoded `TracesData` that every client can decode, with each span once and unique ids. `parts` are
/// the concatenated results of [`QueryRunner::find_trace`](crate::QueryRunner::find_trace) on all nodes.
///
/// # Errors
///
/// [`Stopped`] if the trace is too large for the job. It needs one more copy of the trace.
pub fn assemble_trace(parts: &[u8]) -> Result<Vec<u8>, Stopped> {
    let scopes = messages(parts, request::RESOURCE_SPANS)
        .flat_map(|resource| messages(resource, resource_spans::SCOPE_SPANS));
    let spans = scopes.flat_map(|scope| messages(scope, scope_spans::SPANS));
    let mut received = Vec::new();
    for span in spans {
        scheduler::checkpoint()?;
        received.extend(match identity(span) {
            Ok(identity) => Some(identity),
            Err(_) => identity(&sanitized(span, &SPAN_PATH)?).ok().expected(),
        });
    }
    scheduler::reserve(received.len() * RESOLUTION_BYTES)?;
    let mut remaining = resolve(received.iter().copied()).into_iter().peekable();
    let mut positions = 0..;
    let mut copy_span = |span: &[u8], out: &mut Vec<u8>| {
        let current = positions.next();
        let Some((position, resolved)) = remaining.next_if(|(next, _)| Some(*next) == current)
        else {
            return Ok(());
        };
        let mut span = sanitized(span, &SPAN_PATH)?;
        if received.get(position) != Some(&resolved) {
            // The last value of a field counts: https://protobuf.dev/programming-guides/encoding/#last-one-wins
            put_field(&mut span, span::SPAN_ID, &resolved.id.to_be_bytes());
            if resolved.parent_id != 0 {
                put_field(
                    &mut span,
                    span::PARENT_SPAN_ID,
                    &resolved.parent_id.to_be_bytes(),
                );
            }
        }
        make_room(out, span.len())?;
        put_field(out, scope_spans::SPANS, &span);
        Ok(())
    };
    let mut trace = Vec::new();
    make_room(&mut trace, parts.len())?;
    for resource in messages(parts, request::RESOURCE_SPANS) {
        let copy_scope = |scope: &[u8], out: &mut Vec<u8>| {
            let path = [request::RESOURCE_SPANS, resource_spans::SCOPE_SPANS];
            copy_group(scope, &path, out, &mut copy_span)
        };
        copy_group(resource, &[request::RESOURCE_SPANS], &mut trace, copy_scope)?;
    }
    Ok(trace)
}

/// Copies a resource or a scope, unless all its spans were duplicates.
fn copy_group(
    message: &[u8],
    path: &[u32],
    out: &mut Vec<u8>,
    mut copy_child: impl FnMut(&[u8], &mut Vec<u8>) -> Result<(), Stopped>,
) -> Result<(), Stopped> {
    let (start, mut own_fields) = (out.len(), Vec::new());
    // What follows a malformed field is left out.
    let _ = copy_without_spans(message, &mut own_fields);
    let own_fields = sanitized(&own_fields, path)?;
    make_room(out, own_fields.len())?;
    out.extend_from_slice(&own_fields);
    messages(message, GROUP_ITEMS).try_for_each(|child| copy_child(child, out))?;
    match path.last() {
        Some(field) if out.len() > start + own_fields.len() => wrap_field(out, *field, start),
        _ => out.truncate(start),
    }
    Ok(())
}

/// Sanitizes the message at a path in `TracesData`. A whole trace at once would need several times its size.
fn sanitized(message: &[u8], path: &[u32]) -> Result<Vec<u8>, Stopped> {
    scheduler::reserve(4 * message.len())?;
    let mut trace = Vec::with_capacity(message.len() + HEADERS_BYTES);
    trace.extend_from_slice(message);
    for field in path.iter().rev() {
        wrap_field(&mut trace, *field, 0);
    }
    trace = sanitize(&trace);
    let inner = path.iter().try_fold(trace.as_slice(), |outer, field| {
        messages(outer, *field).next()
    });
    Ok(inner.expected().unwrap_or_default().to_vec())
}

/// Makes room for a message and the headers around it. The buffer grows by an eighth instead of doubling.
fn make_room(out: &mut Vec<u8>, bytes: usize) -> Result<(), Stopped> {
    let needed = out.len() + bytes + HEADERS_BYTES;
    if needed > out.capacity() {
        let capacity = needed + needed / 8;
        scheduler::reserve(capacity)?;
        out.reserve_exact(capacity - out.len());
    }
    Ok(())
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
