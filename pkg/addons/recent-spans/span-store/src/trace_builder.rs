//! Builds an encoded OTLP `TracesData` from spans of blocks and of the log.

use encoding::protobuf::{MAX_FIELD_HEADER_BYTES, put_field, wrap_field};
use hashbrown::DefaultHashBuilder;
use indexmap::IndexMap;
use otlp::copy_fields::{Keep, copy_fields};
use otlp::fields::{GROUP_ITEMS, request, resource_spans, scope_spans};
use otlp::protobuf_reader::messages;
use otlp::{ResourceSpans, ScopeSpans, WireError};
use telemetry::Expected as _;

/// Spans, grouped by their resource and instrumentation scope.
#[derive(Clone, Debug, Default)]
pub(crate) struct TraceBuilder {
    /// The encoded spans of each group, by the encoded `ResourceSpans` with one
    /// scope and no spans.
    groups: IndexMap<Vec<u8>, Vec<Vec<u8>>, DefaultHashBuilder>,
}

impl TraceBuilder {
    /// Returns the group of a resource and scope: an encoded `ResourceSpans` with one scope and no spans.
    pub(crate) fn group(&mut self, resource: &[u8]) -> usize {
        // The scopes of a large resource each have a copy of it. A stopped job adds no more.
        let resource = if scheduler::reserve(resource.len()).is_ok() {
            resource
        } else {
            &[]
        };
        let known = self.groups.get_index_of(resource);
        known.unwrap_or_else(|| self.groups.insert_full(resource.to_vec(), Vec::new()).0)
    }

    /// Adds an encoded span to a group, unless the job has stopped.
    pub(crate) fn add(&mut self, group: usize, span: &[u8]) {
        if scheduler::reserve(span.len()).is_ok()
            && let Some((_, spans)) = self.groups.get_index_mut(group).expected()
        {
            spans.push(span.to_vec());
        }
    }

    /// Adds the spans of another source.
    pub(crate) fn merge(&mut self, other: Self) {
        for (resource, spans) in other.groups {
            self.groups.entry(resource).or_default().extend(spans);
        }
    }

    /// Returns the size of the spans in bytes.
    pub(crate) fn bytes(&self) -> usize {
        self.groups.values().flatten().map(Vec::len).sum()
    }

    /// Returns the encoded `TracesData`. Scopes of the same resource are together. It is empty if the job has stopped.
    pub(crate) fn finish(self) -> Result<Vec<u8>, WireError> {
        let pieces = self
            .groups
            .iter()
            .flat_map(|(encoded, spans)| spans.iter().chain([encoded]));
        let bytes = pieces
            .map(|piece| piece.len() + 2 * MAX_FIELD_HEADER_BYTES)
            .sum();
        if scheduler::reserve(bytes).is_err() {
            return Ok(Vec::new());
        }
        let mut trace = Vec::with_capacity(bytes);
        let mut resources = IndexMap::<_, Vec<_>, DefaultHashBuilder>::default();
        for (encoded, spans) in self.groups {
            let mut resource = Vec::new();
            copy_without_spans(&encoded, &mut resource)?;
            let scope: Vec<u8> = messages(&encoded, resource_spans::SCOPE_SPANS)
                .flatten()
                .copied()
                .collect();
            resources.entry(resource).or_default().push((scope, spans));
        }
        for (resource, scopes) in resources {
            let resource_start = trace.len();
            trace.extend(resource);
            for (scope, spans) in scopes {
                let scope_start = trace.len();
                trace.extend(scope);
                for span in spans {
                    put_field(&mut trace, scope_spans::SPANS, &span);
                }
                wrap_field(&mut trace, resource_spans::SCOPE_SPANS, scope_start);
            }
            wrap_field(&mut trace, request::RESOURCE_SPANS, resource_start);
        }
        Ok(trace)
    }
}

/// Replaces `out` by the resource and the scope as a `ResourceSpans` without spans. `scope` is a buffer.
pub(crate) fn encode_resource(
    resource_spans: ResourceSpans<'_>,
    scope_spans: ScopeSpans<'_>,
    scope: &mut Vec<u8>,
    out: &mut Vec<u8>,
) -> Result<(), WireError> {
    scope.clear();
    out.clear();
    copy_without_spans(resource_spans.as_bytes(), out)?;
    copy_without_spans(scope_spans.as_bytes(), scope)?;
    put_field(out, resource_spans::SCOPE_SPANS, scope);
    Ok(())
}

/// Copies a `ResourceSpans` without its scopes, or a `ScopeSpans` without its spans.
pub(crate) fn copy_without_spans(message: &[u8], out: &mut Vec<u8>) -> Result<(), WireError> {
    copy_fields(message, GROUP_ITEMS, out, |_, _| Ok(Keep::No))?;
    Ok(())
}
