//! Server streaming: splits a large result into messages that gRPC clients accept by default.
//!
//! Each message has other series, traces or tags, and clients add them up:
//! <https://github.com/grafana/grafana/pull/99037>. Grafana does not do so for an instant query, whose
//! result is therefore one message.

use std::convert::Infallible;
use std::iter;

use bytes::Bytes;
use futures_util::stream;
use http::{HeaderMap, Response, header};
use http_body::Frame;
use http_body_util::StreamBody;
use prost::Message;
use server::grpc::{CONTENT_TYPE, message_prefix};
use tonic::Status;
use tonic::body::Body;

use crate::QueryError;

/// The longest message of a stream in bytes. Clients accept 4 MiB by default.
pub(super) const MAX_MESSAGE_BYTES: usize = 4_000_000;

/// The number of messages that a result may have.
#[derive(Clone, Copy)]
pub(super) enum Messages {
    /// One, of at most this many bytes. A larger result is an error.
    One(usize),
    /// As few as possible, of at most [`MAX_MESSAGE_BYTES`] each.
    Several,
}

/// A result that is encoded while the client reads it. Protobuf merges messages whose bytes are joined.
pub(super) struct Pieces {
    /// The fields that each message has.
    common: Vec<u8>,
    /// A message for each element of the result.
    elements: iter::Peekable<Box<dyn Iterator<Item = Vec<u8>> + Send>>,
}

impl Pieces {
    /// Creates the pieces of a list. `field` returns that list in a message.
    pub(super) fn new<M: Message + Default + 'static, T: 'static>(
        common: &M,
        field: fn(&mut M) -> &mut Vec<T>,
        elements: impl Iterator<Item = T> + Send + 'static,
    ) -> Self {
        let encode = move |element| {
            let mut message = M::default();
            field(&mut message).push(element);
            // The response of a stopped job ends with an error.
            scheduler::reserve(message.encoded_len()).ok()?;
            Some(message.encode_to_vec())
        };
        let elements: Box<dyn Iterator<Item = _> + Send> = Box::new(elements.map_while(encode));
        Self {
            common: common.encode_to_vec(),
            elements: elements.peekable(),
        }
    }

    /// Responds with at least one message, or with an error.
    pub(super) fn into_response(self, messages: Messages) -> Response<Body> {
        let mut rest = Some(self);
        let frames = iter::from_fn(move || {
            let mut pieces = rest.take()?;
            let mut frames = match pieces.next_message(messages) {
                Ok(frames) => frames,
                Err(status) => return Some(vec![trailers(&status)]),
            };
            if pieces.elements.peek().is_some() {
                rest = Some(pieces);
            } else {
                frames.push(trailers(&Status::ok("")));
            }
            Some(frames)
        });
        let frames = stream::iter(frames.flatten().map(Ok::<_, Infallible>));
        let mut response = Response::new(Body::new(StreamBody::new(frames)));
        response
            .headers_mut()
            .insert(header::CONTENT_TYPE, CONTENT_TYPE);
        response
    }

    fn next_message(&mut self, messages: Messages) -> Result<Vec<Frame<Bytes>>, Status> {
        let max_bytes = match messages {
            Messages::One(max_bytes) => max_bytes,
            Messages::Several => MAX_MESSAGE_BYTES,
        };
        let (mut bytes, mut parts) = (self.common.len(), Vec::new());
        while let Some(element) = self
            .elements
            .next_if(|element| bytes + element.len() <= max_bytes)
        {
            bytes += element.len();
            parts.push(element);
        }
        if matches!(messages, Messages::One(_)) && self.elements.peek().is_some() {
            return Err(Status::resource_exhausted(format!(
                "the result exceeds the limit of {max_bytes} bytes for its gRPC message: ask for fewer series, \
                 for example with topk(), or switch off streaming"
            )));
        }
        if parts.is_empty() && self.elements.peek().is_some() {
            return Err(Status::resource_exhausted(format!(
                "one entry of the result exceeds the limit of {max_bytes} bytes for a gRPC message: select fewer \
                 spans or attributes, or switch off streaming"
            )));
        }
        scheduler::reserve(parts.len() * size_of::<Frame<Bytes>>()).map_err(QueryError::from)?;
        let parts = iter::once(message_prefix(bytes).to_vec())
            .chain(parts)
            .chain([self.common.clone()]);
        Ok(parts.map(|part| Frame::data(part.into())).collect())
    }
}

fn trailers(status: &Status) -> Frame<Bytes> {
    let mut headers = HeaderMap::new();
    if status.add_header(&mut headers).is_err() {
        telemetry::broken_invariant();
    }
    Frame::trailers(headers)
}
