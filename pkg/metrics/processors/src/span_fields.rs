//! The meanings of the fields `kind` and `flags` of an OTLP span.

use otlp::Span;

/// The values of `SpanKind`.
pub(crate) mod kind {
    pub(crate) const UNSPECIFIED: i32 = 0;
    pub(crate) const INTERNAL: i32 = 1;
    pub(crate) const SERVER: i32 = 2;
    pub(crate) const CLIENT: i32 = 3;
    pub(crate) const PRODUCER: i32 = 4;
    pub(crate) const CONSUMER: i32 = 5;
}

/// The bits of `SpanFlags` that describe the parent.
const HAS_IS_REMOTE: u32 = 0x100;
const IS_REMOTE: u32 = 0x200;

/// The process that has the parent of a span.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Parent {
    Remote,
    Local,
    /// Older SDKs set no flags.
    Unknown,
}

impl Parent {
    /// Reads the flags of a span, whether or not it has a parent.
    #[inline]
    pub(crate) fn declared_by(span: &Span<'_>) -> Self {
        match span.flags {
            flags if flags & IS_REMOTE != 0 => Self::Remote,
            flags if flags & HAS_IS_REMOTE != 0 => Self::Local,
            _ => Self::Unknown,
        }
    }
}
