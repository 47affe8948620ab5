//! The plan for splitting a request: the owner of each span, and the size of each share.

use bytes::Bytes;

use super::share_writer::{LENGTH_BYTES, write_shares};
use super::{Share, Split};
use crate::fields::span;
use crate::protobuf_reader::{Fields, WireError};
use crate::view::Request;

/// The smallest usual size of a span, by which memory for the list of spans is allocated.
const USUAL_SPAN_BYTES: usize = 256;

/// The plan for splitting a request. It tells the size of the result before anything is copied.
#[derive(Debug, Default)]
pub struct SplitPlan {
    /// One share for each owner, in the order of their first spans.
    pub(super) shares: Vec<PlannedShare>,
    /// The index in `shares` for each span; `None` for spans without an owner.
    pub(super) share_of_span: Vec<Option<u16>>,
    /// The number of spans without an owner.
    pub(super) unowned_spans: u64,
    /// The number of scopes, including those without spans.
    scopes: usize,
    /// The number of resources, including those without spans.
    resources: usize,
    /// The number of shares with spans of the current resource.
    shares_of_resource: usize,
    /// The size of all spans in bytes.
    span_bytes: usize,
    /// The largest size of all other fields in all shares together, in bytes.
    enclosing_bytes: usize,
    /// The index in `shares` by owner.
    index_by_owner: Vec<Option<u16>>,
}

/// The planned share of one owner.
#[derive(Debug)]
pub(super) struct PlannedShare {
    /// The number of the owner.
    pub(super) owner: u16,
    /// The number of spans.
    pub(super) spans: u64,
    /// The size of these spans in bytes.
    bytes: usize,
    /// The number of scopes with these spans.
    scopes: usize,
    /// The last scope and the last resource with these spans, counted from 1.
    last_scope: usize,
    last_resource: usize,
}

impl SplitPlan {
    /// Makes a plan. Calls `owner_of` as [`split`](super::split) does.
    ///
    /// # Errors
    ///
    /// The errors of [`split`](super::split).
    pub fn new(
        request: &[u8],
        mut owner_of: impl FnMut(&[u8]) -> Option<u16>,
    ) -> Result<Self, WireError> {
        let mut plan = Self {
            share_of_span: Vec::with_capacity(request.len() / USUAL_SPAN_BYTES),
            ..Self::default()
        };
        let mut other_bytes = request.len();
        for resource_spans in Request::new(request).resource_spans() {
            let resource_spans = resource_spans?;
            let (scopes, span_bytes) = (plan.scopes, plan.span_bytes);
            plan.resources += 1;
            plan.shares_of_resource = 0;
            for scope_spans in resource_spans.scope_spans() {
                plan.scopes += 1;
                for span in scope_spans?.spans() {
                    let span = span?;
                    let owner = owner_of(trace_id(span)?);
                    plan.add(owner, span.len());
                }
            }
            let bytes = resource_spans.as_bytes().len();
            let lengths = (1 + plan.scopes - scopes) * (1 + LENGTH_BYTES);
            let enclosing = bytes - (plan.span_bytes - span_bytes) + lengths;
            plan.enclosing_bytes += plan.shares_of_resource * enclosing;
            other_bytes -= bytes;
        }
        plan.enclosing_bytes += plan.shares.len() * other_bytes;
        Ok(plan)
    }

    /// Returns the number of all spans.
    pub fn spans(&self) -> u64 {
        self.share_of_span.len() as u64
    }

    /// Returns the largest size of all shares together, in bytes; 0 if the request is not copied.
    pub fn copied_bytes(&self) -> usize {
        if self.is_whole() {
            return 0;
        }
        self.span_bytes + self.enclosing_bytes
    }

    /// Splits the request for which this plan was made.
    ///
    /// # Errors
    ///
    /// The errors of [`split`](super::split).
    pub fn split(&self, request: &Bytes) -> Result<Split, WireError> {
        let shares = match self.shares.as_slice() {
            [] => Vec::new(),
            [only] if self.is_whole() => vec![Share {
                owner: only.owner,
                request: request.clone(),
                spans: only.spans,
            }],
            _ => write_shares(request, self)?,
        };
        Ok(Split {
            shares,
            unowned_spans: self.unowned_spans,
        })
    }

    /// Returns whether there is at most one share, which then is the whole request.
    fn is_whole(&self) -> bool {
        match self.shares.len() {
            0 => true,
            1 => self.unowned_spans == 0,
            _ => false,
        }
    }

    /// Returns the capacity for a share in bytes. It is enough if the share's resources and scopes
    /// are up to a quarter larger than the average.
    pub(super) fn capacity(&self, owner: &PlannedShare, request_bytes: usize) -> usize {
        /// The tags and lengths of a resource and a scope.
        const ENCLOSING_FRAME: usize = 12;
        /// The tag and length of a span.
        const SPAN_FRAME: usize = 4;
        let enclosing = request_bytes.saturating_sub(self.span_bytes);
        let each = enclosing / self.scopes.max(1) + ENCLOSING_FRAME;
        // Generous, since growing by one byte would copy the whole share.
        let enclosing = owner.scopes * each * 5 / 4;
        owner.bytes + owner.spans as usize * SPAN_FRAME + enclosing
    }

    #[inline]
    fn add(&mut self, owner: Option<u16>, bytes: usize) {
        self.span_bytes += bytes;
        let index = owner.map(|owner| self.owner_index(owner));
        self.share_of_span.push(index);
        let owner = index.and_then(|index| self.shares.get_mut(usize::from(index)));
        let Some(owner) = owner else {
            self.unowned_spans += 1;
            return;
        };
        owner.spans += 1;
        owner.bytes += bytes;
        if owner.last_scope != self.scopes {
            owner.last_scope = self.scopes;
            owner.scopes += 1;
            self.shares_of_resource += usize::from(owner.last_resource != self.resources);
            owner.last_resource = self.resources;
        }
    }

    #[inline]
    fn owner_index(&mut self, owner: u16) -> u16 {
        if let Some(Some(index)) = self.index_by_owner.get(usize::from(owner)) {
            return *index;
        }
        self.add_owner(owner)
    }

    #[cold]
    fn add_owner(&mut self, owner: u16) -> u16 {
        // Owners are u16, so that there are no more of them than this type has values.
        let index = self.shares.len() as u16;
        if self.index_by_owner.len() <= usize::from(owner) {
            self.index_by_owner.resize(usize::from(owner) + 1, None);
        }
        if let Some(of_owner) = self.index_by_owner.get_mut(usize::from(owner)) {
            *of_owner = Some(index);
        }
        self.shares.push(PlannedShare {
            owner,
            spans: 0,
            bytes: 0,
            scopes: 0,
            last_scope: 0,
            last_resource: 0,
        });
        index
    }
}

/// Returns the trace id of an encoded span; empty if it has none.
#[inline]
fn trace_id(span: &[u8]) -> Result<&[u8], WireError> {
    // All SDKs encode it once and first.
    if let [span::TRACE_ID_TAG, 16, rest @ ..] = span
        && let Some((trace_id, rest)) = rest.split_at_checked(16)
        && rest.first() != Some(&span::TRACE_ID_TAG)
    {
        return Ok(trace_id);
    }
    let mut trace_id = &[][..];
    let mut fields = Fields::new(span);
    while let Some((number, value)) = fields.read()? {
        if number == span::TRACE_ID {
            trace_id = value.bytes(number)?;
        }
    }
    Ok(trace_id)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn trace_id_is_found_at_any_position() {
        let mut usual = vec![0x0a, 16];
        usual.extend([7; 16]);
        assert_eq!(trace_id(&usual), Ok(&[7; 16][..]));
        usual.extend([0x12, 8, 1, 1, 1, 1, 1, 1, 1, 1]);
        assert_eq!(trace_id(&usual), Ok(&[7; 16][..]));

        let late = [0x2a, 1, b'n', 0x0a, 2, 8, 9];
        assert_eq!(trace_id(&late), Ok(&[8, 9][..]));
        assert_eq!(trace_id(&[0x0a, 1, 4, 0x0a, 1, 5]), Ok(&[5][..]));
        assert_eq!(trace_id(&[]), Ok(&[][..]));
        assert_eq!(trace_id(&[0x0a, 16, 1]), Err(WireError::Truncated));
        assert_eq!(trace_id(&[0x08, 1]), Err(WireError::WrongType { field: 1 }));
    }

    #[test]
    fn last_one_of_two_trace_ids_counts() {
        let mut twice = vec![0x0a, 16];
        twice.extend([7; 16]);
        twice.extend([0x0a, 1, 5]);
        assert_eq!(trace_id(&twice), Ok(&[5][..]));
    }
}
