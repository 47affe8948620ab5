//! Compresses the message of a unary call, and sends it again in a simpler form if the node cannot read it.

use bytes::Bytes;
use http::{HeaderMap, HeaderValue};
use server::grpc::ENCODING;
use server::nodes::{ContextInUse, ContextKey, NODE_ENCODING, compress};
use tokio::task::spawn_blocking;

use crate::connection::OpenConnection;
use crate::grpc_message::GrpcMessage;
use crate::{Call, CallError, Connection};

/// The size in bytes from which a message gains too little from a context.
const LONG_MESSAGE_BYTES: usize = 128 << 10;

/// The size in bytes from which compression would hold up a worker thread for more than a few milliseconds.
const BLOCKING_BYTES: usize = 1 << 20;

impl Connection {
    /// Makes a call with compression. Returns `None` if it has had no effect, and must be made without.
    pub(crate) async fn send_compressed(
        &self,
        connection: &OpenConnection,
        call: &Call<'_>,
    ) -> Option<Result<Bytes, CallError>> {
        let length: usize = call.pieces.iter().map(Bytes::len).sum();
        let tenant = call.tenant.filter(|_| length < LONG_MESSAGE_BYTES);
        let key = tenant.map(|tenant| ContextKey::new(tenant, connection.number));
        let mut context = key.and_then(|key| self.client().contexts.begin_call(key));
        loop {
            let has_context = context.is_some();
            let result = self.send_with(connection, call, length, context.take());
            match result.await? {
                Err(CallError::Status(it)) if has_context && ContextInUse::is_unknown(&it) => {
                    call.send_state.mark_not_sent();
                }
                Err(CallError::Status(it)) if connection.rejects_compression(&it) => {
                    call.send_state.mark_not_sent();
                    return None;
                }
                result => return Some(result),
            }
        }
    }

    /// Sends a message of `length` bytes once; `None` if it is not worth compressing.
    async fn send_with(
        &self,
        connection: &OpenConnection,
        call: &Call<'_>,
        length: usize,
        context: Option<ContextInUse<'_>>,
    ) -> Option<Result<Bytes, CallError>> {
        let mut pieces = match call.pieces {
            [_, _, ..] if call.tenant.is_some() => vec![Bytes::from(call.pieces.concat())],
            pieces => pieces.to_vec(),
        };
        let frames = if length < BLOCKING_BYTES {
            compress(&pieces, context.as_ref().map_or(&[], ContextInUse::bytes))
        } else {
            let pieces = pieces.clone();
            spawn_blocking(move || compress(&pieces, &[])).await.ok()?
        };
        if context.is_none() {
            // The copy of a long batch is not accounted for.
            pieces.clear();
        }
        let message = match (frames, &context) {
            (Some(frames), _) => GrpcMessage::compressed(frames.into()),
            // It may shorten the next message.
            (None, Some(_)) => GrpcMessage::new(&pieces),
            (None, None) => return None,
        };
        let headers = || {
            let mut headers = (call.headers)()?;
            headers.insert(ENCODING, HeaderValue::from_static(NODE_ENCODING));
            if let Some(context) = &context {
                context.write(&mut headers);
            }
            Ok(headers)
        };
        let on_response = |headers: &HeaderMap| {
            if let (Some(context), [message]) = (&context, pieces.as_slice()) {
                context.finish_call(message, headers);
            }
            (call.on_response)(headers);
        };
        let compressed = Call {
            headers: &headers,
            on_response: &on_response,
            ..*call
        };
        Some(self.send_message(connection, &compressed, message).await)
    }
}

#[cfg(test)]
mod tests;
