//! Writes the shares of a request: one copy for each owner, with its spans only.

use bytes::Bytes;
use encoding::protobuf::{WireType, short_tag};
use encoding::set_padded_varint;

use super::Share;
use super::split_plan::SplitPlan;
use crate::fields::{request, resource_spans, scope_spans};
use crate::protobuf_reader::{Fields, WireError};

/// The size of all lengths that are written here. With a fixed size, a length can be filled in once
/// it is known: a varint may be longer than necessary.
pub(super) const LENGTH_BYTES: usize = 5;

/// Writes all shares of a plan.
pub(super) fn write_shares(request: &[u8], plan: &SplitPlan) -> Result<Vec<Share>, WireError> {
    let writers = plan.shares.iter().map(|share| ShareWriter {
        bytes: Vec::with_capacity(plan.capacity(share, request.len())),
        ..ShareWriter::default()
    });
    let mut splitter = RequestSplitter {
        writers: writers.collect(),
        share_of_span: plan.share_of_span.iter(),
        resource: OtherFields::default(),
        scope: OtherFields::default(),
    };
    splitter.split_request(request)?;
    let written = splitter.writers.into_iter().zip(&plan.shares);
    let shares = written.map(|(writer, share)| Share {
        owner: share.owner,
        request: Bytes::from(writer.bytes),
        spans: share.spans,
    });
    Ok(shares.collect())
}

/// Reads a request once, and writes all shares on the way.
#[derive(Debug)]
struct RequestSplitter<'a> {
    writers: Vec<ShareWriter>,
    /// The index of the writer for each span that is still to come.
    share_of_span: std::slice::Iter<'a, Option<u16>>,
    /// The current `ResourceSpans`.
    resource: OtherFields<'a>,
    /// The current `ScopeSpans`.
    scope: OtherFields<'a>,
}

/// The request for one owner, as far as it is written.
#[derive(Debug, Default)]
struct ShareWriter {
    bytes: Vec<u8>,
    /// The position for the length of the open `ResourceSpans`.
    resource_length: Option<usize>,
    /// The position for the length of the open `ScopeSpans`.
    scope_length: Option<usize>,
}

/// The fields of a message besides those that are split. Each copy of the message has all of them.
#[derive(Debug, Default)]
struct OtherFields<'a> {
    /// The fields before the first one that is split; `None` until that is read.
    before: Option<&'a [u8]>,
    /// The other fields after it.
    after: Vec<u8>,
    /// The indexes of the writers that have an open copy of the message.
    open_in: Vec<u16>,
}

impl<'a> RequestSplitter<'a> {
    fn split_request(&mut self, message: &'a [u8]) -> Result<(), WireError> {
        let mut other_fields = OtherFields::default();
        let mut fields = Fields::new(message);
        loop {
            let rest = fields.rest();
            let Some((number, value)) = fields.read()? else {
                break;
            };
            if number != request::RESOURCE_SPANS {
                other_fields.add(rest, &fields);
                continue;
            }
            // Every share has spans, so that each needs these fields.
            if other_fields.end_before(message, rest) {
                for writer in &mut self.writers {
                    writer.bytes.extend_from_slice(other_fields.before());
                }
            }
            self.split_resource_spans(value.bytes(number)?)?;
        }
        for writer in &mut self.writers {
            writer.bytes.extend_from_slice(&other_fields.after);
        }
        Ok(())
    }

    fn split_resource_spans(&mut self, message: &'a [u8]) -> Result<(), WireError> {
        self.resource.clear();
        let mut fields = Fields::new(message);
        loop {
            let rest = fields.rest();
            let Some((number, value)) = fields.read()? else {
                break;
            };
            if number == resource_spans::SCOPE_SPANS {
                self.resource.end_before(message, rest);
                self.split_scope_spans(value.bytes(number)?)?;
            } else {
                self.resource.add(rest, &fields);
            }
        }
        for index in self.resource.open_in.drain(..) {
            if let Some(writer) = self.writers.get_mut(usize::from(index))
                && let Some(position) = writer.resource_length.take()
            {
                writer.close(position, &self.resource.after);
            }
        }
        Ok(())
    }

    fn split_scope_spans(&mut self, message: &'a [u8]) -> Result<(), WireError> {
        self.scope.clear();
        let mut fields = Fields::new(message);
        // Consecutive spans of one share are copied together: `run` begins with the first of them.
        let (mut share, mut run) = (None, message);
        loop {
            let rest = fields.rest();
            let Some((number, _)) = fields.read()? else {
                break;
            };
            if number == scope_spans::SPANS {
                self.scope.end_before(message, rest);
                let next_share = self.share_of_span.next().copied().flatten();
                if next_share != share {
                    self.append(share, until(run, rest));
                    (share, run) = (next_share, rest);
                }
            } else {
                self.append(share, until(run, rest));
                share = None;
                self.scope.add(rest, &fields);
            }
        }
        self.append(share, run);
        for index in self.scope.open_in.drain(..) {
            if let Some(writer) = self.writers.get_mut(usize::from(index))
                && let Some(position) = writer.scope_length.take()
            {
                writer.close(position, &self.scope.after);
            }
        }
        Ok(())
    }

    /// Appends spans to a share. Without one, they have no owner and are left out.
    fn append(&mut self, share: Option<u16>, spans: &[u8]) {
        let Some(index) = share else {
            return;
        };
        let Some(writer) = self.writers.get_mut(usize::from(index)) else {
            return;
        };
        if writer.resource_length.is_none() {
            writer.resource_length =
                Some(writer.open(request::RESOURCE_SPANS, self.resource.before()));
            self.resource.open_in.push(index);
        }
        if writer.scope_length.is_none() {
            writer.scope_length =
                Some(writer.open(resource_spans::SCOPE_SPANS, self.scope.before()));
            self.scope.open_in.push(index);
        }
        writer.bytes.extend_from_slice(spans);
    }
}

impl ShareWriter {
    /// Starts a submessage with its first fields. Returns the position for its length.
    fn open(&mut self, field: u32, fields: &[u8]) -> usize {
        self.bytes.push(short_tag(field, WireType::Bytes));
        let position = self.bytes.len();
        self.bytes.extend_from_slice(&[0; LENGTH_BYTES]);
        self.bytes.extend_from_slice(fields);
        position
    }

    /// Ends a submessage with its last fields, and fills in its length.
    fn close(&mut self, position: usize, fields: &[u8]) {
        self.bytes.extend_from_slice(fields);
        let start = position + LENGTH_BYTES;
        let length = self.bytes.len() - start;
        let reserved = self.bytes.get_mut(position..).unwrap_or_default();
        if let Some(target) = reserved.first_chunk_mut::<LENGTH_BYTES>() {
            set_padded_varint(target, length as u64);
        }
    }
}

impl<'a> OtherFields<'a> {
    fn clear(&mut self) {
        self.before = None;
        self.after.clear();
        self.open_in.clear();
    }

    /// Ends [`before`](Self::before) where `rest`, the end of the message, begins. Returns `false`
    /// if it had ended already.
    #[inline]
    fn end_before(&mut self, message: &'a [u8], rest: &'a [u8]) -> bool {
        let is_first = self.before.is_none();
        if is_first {
            self.before = Some(until(message, rest));
        }
        is_first
    }

    fn before(&self) -> &'a [u8] {
        self.before.unwrap_or_default()
    }

    /// Keeps the field that was just read, unless it is one of those before.
    fn add(&mut self, rest: &[u8], fields: &Fields<'_>) {
        if self.before.is_some() {
            self.after.extend_from_slice(until(rest, fields.rest()));
        }
    }
}

/// Returns the part of `from` before `rest`, where both are suffixes of the same message.
#[inline]
fn until<'a>(from: &'a [u8], rest: &[u8]) -> &'a [u8] {
    from.get(..from.len() - rest.len()).unwrap_or_default()
}
