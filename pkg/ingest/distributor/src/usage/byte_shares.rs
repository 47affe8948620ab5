//! Divides the bytes of a request among its spans, without a remainder.
//!
//! Each span has its own bytes, including tag and length of its field. All other bytes of its
//! scope, its resource and the request are divided evenly among the spans in them. The first spans
//! get one byte more until nothing is left.

use otlp::fields::{request, resource_spans, scope_spans};
use otlp::protobuf_reader::Fields;

/// A message within another.
#[derive(Clone, Copy, Debug)]
pub(super) struct Submessage<'a> {
    /// The encoded message, without tag and length.
    pub(super) message: &'a [u8],
    /// Its size in bytes, with tag and length.
    pub(super) bytes: u64,
}

/// Returns the messages of one repeated field, up to the first error.
pub(super) fn submessages(message: &[u8], number: u32) -> impl Iterator<Item = Submessage<'_>> {
    let mut fields = Fields::new(message);
    std::iter::from_fn(move || {
        loop {
            let before = fields.rest().len();
            let (found, value) = fields.read().ok()??;
            if found == number {
                let bytes = before.saturating_sub(fields.rest().len()) as u64;
                let message = value.bytes(number).ok()?;
                return Some(Submessage { message, bytes });
            }
        }
    })
}

/// The number of spans, and the size of the submessages that contain them, in a request, a
/// `ResourceSpans` or a `ScopeSpans`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct SpanContent {
    /// The number of spans, at any depth.
    pub(super) spans: u64,
    /// The size of direct submessages that have spans, in bytes.
    pub(super) bytes: u64,
}

impl SpanContent {
    /// Measures a request.
    pub(super) fn of_request(message: &[u8]) -> Self {
        Self::of_submessages(
            submessages(message, request::RESOURCE_SPANS),
            Self::of_resource,
        )
    }

    /// Measures a `ResourceSpans`.
    pub(super) fn of_resource(message: &[u8]) -> Self {
        Self::of_submessages(
            submessages(message, resource_spans::SCOPE_SPANS),
            Self::of_scope,
        )
    }

    /// Measures a `ScopeSpans`.
    pub(super) fn of_scope(message: &[u8]) -> Self {
        let mut content = Self::default();
        for span in submessages(message, scope_spans::SPANS) {
            content.spans += 1;
            content.bytes += span.bytes;
        }
        content
    }

    fn of_submessages<'a>(
        submessages: impl Iterator<Item = Submessage<'a>>,
        of: fn(&[u8]) -> Self,
    ) -> Self {
        let mut content = Self::default();
        for part in submessages {
            let spans = of(part.message).spans;
            if spans > 0 {
                content.spans += spans;
                content.bytes += part.bytes;
            }
        }
        content
    }

    /// Divides the other bytes of a message of `whole` bytes into one share for each span.
    pub(super) fn shares(self, whole: u64) -> EvenShares {
        EvenShares::new(whole.saturating_sub(self.bytes), self.spans)
    }
}

/// Shares that add up to a whole and differ by one at most.
#[derive(Clone, Copy, Debug)]
pub(super) struct EvenShares {
    each: u64,
    /// The number of remaining shares that are larger by one.
    larger: u64,
}

impl EvenShares {
    fn new(whole: u64, count: u64) -> Self {
        Self {
            each: whole.checked_div(count).unwrap_or_default(),
            larger: whole.checked_rem(count).unwrap_or_default(),
        }
    }

    /// Returns the sum of the next `count` shares.
    pub(super) fn take(&mut self, count: u64) -> u64 {
        let larger = self.larger.min(count);
        self.larger -= larger;
        self.each * count + larger
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shares_add_up_to_the_whole() {
        let mut shares = EvenShares::new(11, 4);
        let each: Vec<_> = (0..4).map(|_| shares.take(1)).collect();
        assert_eq!(each, [3, 3, 3, 2]);
        let mut shares = EvenShares::new(11, 4);
        assert_eq!([shares.take(2), shares.take(2)], [6, 5]);
        assert_eq!(EvenShares::new(11, 0).take(0), 0);
    }
}
