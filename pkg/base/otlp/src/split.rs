//! Splits a request into one request for each owner of its spans.
//!
//! Spans are copied as encoded bytes and in the same order, together with all other fields of their
//! resource and scope. The request is read twice: first to find the owners, then to copy. So a
//! request with a single owner is not copied at all, and each copy is allocated with its final
//! size.

mod share_writer;
mod split_plan;

use bytes::Bytes;

use crate::protobuf_reader::WireError;

pub use split_plan::SplitPlan;

/// A request that was split by the owners of its spans.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Split {
    /// One share for each owner with spans, in the order of their first spans.
    pub shares: Vec<Share>,
    /// The number of spans without an owner, which are in no share.
    pub unowned_spans: u64,
}

/// The part of a request for one owner.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Share {
    /// The number of the owner, as returned by `owner_of`.
    pub owner: u16,
    /// A request with the spans of this owner only, without resources and scopes that have none of
    /// them. If all spans have this owner, it is the original request and not a copy.
    pub request: Bytes,
    /// The number of spans, at least 1.
    pub spans: u64,
}

/// Splits an OTLP `ExportTraceServiceRequest` by owner.
///
/// `owner_of` is called once for each span, in order, with its trace id. The id may have any
/// length, and is empty if the span has none. Owners should be numbered from 0, as tables are as
/// long as the highest number.
///
/// Each share has a copy of the resources and scopes of its spans, so that all shares together may
/// be larger than the request. A [`SplitPlan`] tells their size in advance.
///
/// Only the structure of the request and the trace ids are read: [validate](crate::validate::check) the
/// request before. If a span has two trace ids, the first counts if it is the span's first field, as
/// SDKs write it; otherwise the last one counts.
///
/// # Errors
///
/// [`WireError`] if the request, a `ResourceSpans` or a `ScopeSpans` is not protobuf, or a span is
/// malformed before the end of its trace id.
pub fn split(
    request: &Bytes,
    owner_of: impl FnMut(&[u8]) -> Option<u16>,
) -> Result<Split, WireError> {
    SplitPlan::new(request, owner_of)?.split(request)
}
