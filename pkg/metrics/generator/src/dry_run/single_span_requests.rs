//! Splits a request into requests with one span each.

use bytes::Bytes;
use encoding::protobuf::put_field;
use otlp::fields::{request, resource_spans, scope_spans};
use otlp::{Request, ResourceSpans, ScopeSpans, Span, WireError};

/// One span, and the request that contains only this span.
#[derive(Clone, Debug)]
pub(crate) struct SingleSpan<'a> {
    pub(crate) resource: ResourceSpans<'a>,
    pub(crate) scope: ScopeSpans<'a>,
    /// The encoded span.
    pub(crate) message: &'a [u8],
    pub(crate) request: Bytes,
}

/// Returns all spans of a request in their order.
///
/// # Errors
///
/// [`WireError`] if anything but a single span is not OTLP.
pub(crate) fn single_spans(request: &[u8]) -> Result<Vec<SingleSpan<'_>>, WireError> {
    let mut spans = Vec::new();
    for resource in Request::new(request).resource_spans() {
        let resource = resource?;
        for scope in resource.scope_spans() {
            let scope = scope?;
            for message in scope.spans() {
                let message = message?;
                spans.push(SingleSpan {
                    resource,
                    scope,
                    message,
                    request: request_of(resource, scope, message)?,
                });
            }
        }
    }
    Ok(spans)
}

impl<'a> SingleSpan<'a> {
    /// Parses the span; `None` if it is malformed.
    pub(crate) fn span(&self) -> Option<Span<'a>> {
        Span::parse(self.message).ok()
    }
}

/// Encodes a request with one span, its resource and its scope.
pub(crate) fn request_of(
    resource: ResourceSpans<'_>,
    scope: ScopeSpans<'_>,
    message: &[u8],
) -> Result<Bytes, WireError> {
    let mut of_resource = Vec::new();
    for resource in resource.resources() {
        put_field(&mut of_resource, resource_spans::RESOURCE, resource?);
    }
    let mut of_scope = Vec::new();
    for scope in scope.scopes() {
        put_field(&mut of_scope, scope_spans::SCOPE, scope?);
    }
    put_field(&mut of_scope, scope_spans::SPANS, message);
    put_field(&mut of_resource, resource_spans::SCOPE_SPANS, &of_scope);
    let mut request = Vec::new();
    put_field(&mut request, request::RESOURCE_SPANS, &of_resource);
    Ok(request.into())
}
