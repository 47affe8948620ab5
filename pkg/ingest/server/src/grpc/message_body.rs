//! The reader of gRPC's length-prefixed messages, within limits of size, memory and time.

use std::time::Duration;

use axum::BoxError;
use bytes::{Buf as _, Bytes};
use http_body::Body;
use http_body_util::BodyExt as _;
use tokio::time::timeout;
use tonic::Status;

use crate::decompression::{DecompressionError, Encoding, decompress_with};
use crate::memory_budget::{Overloaded, RequestMemory};
use crate::message_buffer::MessageBuffer;

/// The length of the prefix of each message: a compression flag, and the length in four bytes.
pub const PREFIX_BYTES: usize = 5;

/// How long a client may take to send one message.
const MESSAGE_READ_TIMEOUT: Duration = Duration::from_secs(30);

/// How long a client may take to end a unary call after its message.
const END_TIMEOUT: Duration = Duration::from_secs(10);

/// The messages in the body of a gRPC call.
///
/// The length of a message is checked before its content is read, so that nothing is buffered for a
/// message that is too long. An uncompressed message in one HTTP/2 frame is not copied.
pub struct MessageBody<B> {
    body: B,
    encoding: Option<Encoding>,
    /// The bytes to which a message in Zstandard can refer.
    context: Bytes,
    limit: usize,
    memory: RequestMemory,
    /// The unread rest of the last frame.
    unread: Bytes,
    is_first_message: bool,
}

/// A message as it was sent.
struct SentMessage {
    bytes: Bytes,
    compression: Option<Encoding>,
}

impl<B: Body<Data = Bytes, Error: Into<BoxError>> + Unpin> MessageBody<B> {
    pub(crate) fn new(
        body: B,
        encoding: Option<Encoding>,
        limit: usize,
        memory: RequestMemory,
    ) -> Self {
        Self {
            body,
            encoding,
            context: Bytes::new(),
            limit,
            memory,
            unread: Bytes::new(),
            is_first_message: true,
        }
    }

    /// Returns the decompressed message of a unary call, once the request has ended.
    ///
    /// Not cancel-safe: the bytes that were read are lost.
    ///
    /// # Errors
    ///
    /// The status for the client. It is `UNAVAILABLE` without memory, and `RESOURCE_EXHAUSTED` for
    /// a message that is too long. tonic's own check responds to that with `OUT_OF_RANGE`, which
    /// OTLP clients retry.
    pub async fn only_message(mut self) -> Result<Bytes, Status> {
        let message = self.next_message().await?;
        let message =
            message.ok_or_else(|| Status::internal("request ended before its message"))?;
        // While the end is missing, the message stays in memory.
        let memory = self.memory.clone();
        let has_more = memory.read_within(END_TIMEOUT, self.has_more()).await;
        if in_time(has_more, "the request does not end")? {
            return Err(Status::internal("a second message, where one is expected"));
        }
        Ok(message)
    }

    pub(crate) fn set_context(&mut self, context: Bytes) {
        self.context = context;
    }

    /// Reads the request to its end, because an earlier response would reset the stream.
    pub(crate) async fn discard(mut self) {
        let _ = timeout(MESSAGE_READ_TIMEOUT, self.discard_rest()).await;
    }

    /// Returns the next message, decompressed; `None` at the end of the request.
    pub(super) async fn next_message(&mut self) -> Result<Option<Bytes>, Status> {
        let result = self.read_and_decompress().await;
        if self.memory.rejection().is_some() && self.memory.is_drained_when_rejected() {
            // After the timeout, the response resets the stream.
            let _ = timeout(MESSAGE_READ_TIMEOUT, self.discard_rest()).await;
        }
        result
    }

    async fn read_and_decompress(&mut self) -> Result<Option<Bytes>, Status> {
        if let Some(overloaded) = self.memory.rejection() {
            return Err(overloaded.to_grpc());
        }
        // A stream may pause between its messages for any time.
        if !std::mem::take(&mut self.is_first_message) && !self.has_more().await? {
            return Ok(None);
        }
        let memory = self.memory.clone();
        let sent = memory.read_within(MESSAGE_READ_TIMEOUT, self.read()).await;
        let sent = in_time(sent, "message took too long to arrive")?;
        let Some(SentMessage { bytes, compression }) = sent else {
            return Ok(None);
        };
        let Some(encoding) = compression else {
            return Ok(Some(bytes));
        };
        let context = self.context.clone();
        match decompress_with(encoding, bytes, context, self.limit, &self.memory).await {
            Ok(message) => Ok(Some(message)),
            Err(DecompressionError::TooLarge { limit }) => Err(too_large(limit)),
            Err(DecompressionError::Overloaded(overloaded)) => Err(overloaded.to_grpc()),
            Err(DecompressionError::Corrupt { source }) => Err(Status::invalid_argument(format!(
                "compressed message is corrupt: {source}"
            ))),
        }
    }

    async fn read(&mut self) -> Result<Option<SentMessage>, Status> {
        if !self.has_more().await? {
            return Ok(None);
        }
        let mut prefix = self.take(PREFIX_BYTES).await?;
        let (flag, length) = (prefix.get_u8(), prefix.get_u32() as usize);
        // The prefix would keep the buffer of its frame in memory.
        drop(prefix);
        if length > self.limit {
            return Err(too_large(self.limit));
        }
        self.memory.grow_to(length).map_err(Overloaded::to_grpc)?;
        let compression = match (flag, self.encoding) {
            (0, _) => None,
            (1, Some(encoding)) => Some(encoding),
            (1, None) => {
                return Err(Status::internal(
                    "message is compressed without an encoding",
                ));
            }
            _ => return Err(Status::internal(format!("compression flag is {flag}"))),
        };
        let bytes = self.take(length).await?;
        Ok(Some(SentMessage { bytes, compression }))
    }

    /// Returns the next `length` bytes. They are copied only if they span several frames.
    async fn take(&mut self, length: usize) -> Result<Bytes, Status> {
        let mut pieces = MessageBuffer::default();
        while pieces.len() < length {
            if !self.has_more().await? {
                // A client that cancels a request causes this.
                return Err(Status::cancelled(
                    "the request ended before its message did",
                ));
            }
            let missing = length - pieces.len();
            let piece = self.unread.split_to(missing.min(self.unread.len()));
            if piece.len() == length {
                return Ok(piece);
            }
            if pieces.is_empty() {
                pieces = MessageBuffer::with_capacity(length);
            }
            pieces.extend_from_slice(&piece);
        }
        Ok(pieces.into())
    }

    /// Waits until there are unread bytes. Returns `false` at the end of the request.
    async fn has_more(&mut self) -> Result<bool, Status> {
        while self.unread.is_empty() {
            let Some(frame) = self.body.frame().await else {
                return Ok(false);
            };
            let frame = frame.map_err(|error| Status::from_error(error.into()))?;
            // Trailers have no bytes.
            self.unread = frame.into_data().unwrap_or_default();
        }
        Ok(true)
    }

    async fn discard_rest(&mut self) {
        while self.has_more().await.unwrap_or(false) {
            self.unread = Bytes::new();
        }
    }
}

/// Returns the prefix of an uncompressed message of `length` bytes, which must be below 4 GiB.
pub fn message_prefix(length: usize) -> [u8; PREFIX_BYTES] {
    prefix_with_flag(length, false)
}

/// Returns the prefix of a message of `length` bytes as it is sent, which must be below 4 GiB.
pub fn prefix_with_flag(length: usize, is_compressed: bool) -> [u8; PREFIX_BYTES] {
    let [a, b, c, d] = u32::try_from(length).unwrap_or(u32::MAX).to_be_bytes();
    [is_compressed.into(), a, b, c, d]
}

/// Returns the result of [`RequestMemory::read_within`], with the message `late` if the client took too long.
fn in_time<T>(
    read: Result<Option<Result<T, Status>>, Overloaded>,
    late: &str,
) -> Result<T, Status> {
    let read = read.map_err(Overloaded::to_grpc)?;
    read.ok_or_else(|| Status::deadline_exceeded(late))?
}

fn too_large(limit: usize) -> Status {
    Status::resource_exhausted(format!(
        "message exceeds the limit of {limit} bytes, as sent or decompressed"
    ))
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use axum::body::Body;
    use futures_util::StreamExt as _;
    use futures_util::stream::{iter, pending};
    use tonic::Code;

    use super::*;

    const FRAMED: &[u8] = b"\0\0\0\0\x03abc";

    /// Returns a body with these frames. If `is_open`, it never ends.
    fn body_of(frames: &[&'static [u8]], is_open: bool) -> MessageBody<Body> {
        let frames = iter(frames.to_vec()).map(Ok::<_, Infallible>);
        let body = Body::from_stream(frames.chain(pending().take(usize::from(is_open))));
        MessageBody::new(body, None, 100, RequestMemory::default())
    }

    async fn read_in(frames: &[&'static [u8]]) -> Result<Bytes, Status> {
        body_of(frames, false).only_message().await
    }

    #[tokio::test(start_paused = true)]
    async fn request_must_end_soon_after_its_only_message() {
        assert_eq!(read_in(&[FRAMED, b""]).await.unwrap(), "abc");
        for frames in [
            &[FRAMED, b"\0"] as &[&[u8]],
            &[b"\0\0\0\0\x01a\0\0\0\0\x01b"],
        ] {
            assert_eq!(read_in(frames).await.unwrap_err().code(), Code::Internal);
        }
        let error = body_of(&[FRAMED], true).only_message().await.unwrap_err();
        assert_eq!(error.code(), Code::DeadlineExceeded);
    }

    #[tokio::test]
    async fn message_is_complete_however_it_is_split() {
        for first in 0..=FRAMED.len() {
            for second in first..=FRAMED.len() {
                let pieces = [&FRAMED[..first], &FRAMED[first..second], &FRAMED[second..]];
                assert_eq!(read_in(&pieces).await.unwrap(), "abc", "{first} {second}");
            }
        }
        assert_eq!(read_in(&[b"\0\0\0\0\0"]).await.unwrap(), "");
        for end in 0..FRAMED.len() {
            assert!(read_in(&[&FRAMED[..end]]).await.is_err(), "{end}");
        }
    }

    /// Many clients send the prefix in a frame of its own.
    #[tokio::test]
    async fn message_in_one_frame_is_not_copied() {
        for pieces in [&[FRAMED] as &[_], &[&FRAMED[..5], &FRAMED[5..]]] {
            let message = read_in(pieces).await.unwrap();
            assert_eq!(message.as_ptr(), FRAMED[5..].as_ptr());
        }
    }

    #[tokio::test(start_paused = true)]
    async fn stalled_message_times_out_and_a_pause_between_messages_does_not() {
        for sent in [0, 3, 6] {
            let stalled = &FRAMED[..sent];
            let error = body_of(&[stalled], true).next_message().await.unwrap_err();
            assert_eq!(error.code(), Code::DeadlineExceeded, "{sent}");
        }
        let hour = Duration::from_secs(3_600);
        for (second, is_cut_off) in [(&FRAMED[..0], false), (&FRAMED[..6], true)] {
            let mut body = body_of(&[FRAMED, second], true);
            assert_eq!(body.next_message().await.unwrap().unwrap(), "abc");
            let waited = timeout(hour, body.next_message()).await;
            assert_eq!(waited.is_ok(), is_cut_off);
        }
    }
}
