//! One unary gRPC call to a node, made directly with the crate `h2`.
//!
//! Unlike tonic's client, this knows whether the message was sent, and does not copy it:
//! `docs/internals/adr/0004-tonic-with-a-bytes-codec-and-axum.md`.

use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures_util::FutureExt as _;
use h2::client::ResponseFuture;
use h2::{Reason, RecvStream, SendStream};
use http::header::InvalidHeaderValue;
use http::{HeaderMap, HeaderValue, Method, Response, StatusCode, Uri, header};
use model::TenantId;
use server::grpc::{CONTENT_TYPE, PREFIX_BYTES};
use tokio::time::{Instant, timeout};
use tonic::{Code, Status};

use crate::CallError;
use crate::connection::{Connection, OpenConnection};
use crate::grpc_message::GrpcMessage;

const TRAILERS: HeaderValue = HeaderValue::from_static("trailers");

const PENDING: u8 = 0;
const IN_FLIGHT: u8 = 1;
const CANCELED: u8 = 2;

/// Makes the headers of a call, for each connection over which it is sent.
pub type MakeHeaders<'a> = dyn Fn() -> Result<HeaderMap, InvalidHeaderValue> + Sync + 'a;

/// A unary call.
pub struct Call<'a> {
    /// The method, from [`Connection::uri`].
    pub uri: &'a Uri,
    /// The headers besides those of gRPC and the token.
    pub headers: &'a MakeHeaders<'a>,
    /// The message of the request. Each piece is compressed by itself, and must have the data of one tenant only.
    pub pieces: &'a [Bytes],
    /// The tenant of all pieces, if they may be compressed together, and with its earlier messages as the context.
    pub tenant: Option<&'a TenantId>,
    /// The time to connect, send and read the response.
    pub timeout: Duration,
    /// The largest response in bytes, with its prefix.
    pub max_body_bytes: usize,
    /// Tells the caller whether the message was sent, also after it has dropped the call.
    pub send_state: &'a SendState,
    /// Gets the headers of the response, whatever its status.
    pub on_response: &'a (dyn Fn(&HeaderMap) + Sync),
}

/// The state of a push, shared by the task that sends it and the one that waits for the response.
///
/// It decides the race between sending and canceling: a push is either in flight or canceled, never
/// both.
#[derive(Debug, Default)]
pub struct SendState(AtomicU8);

/// The message of a call that is being sent.
///
/// Dropped without a response, it resets the stream. This frees unsent bytes at once, and not only
/// when the connection can send again.
pub(crate) struct RequestBody {
    pub(crate) stream: SendStream<GrpcMessage>,
    pub(crate) has_response: bool,
}

impl Connection {
    /// Makes a call and returns the message of the response. Cancel-safe, but a call that was sent may still be
    /// executed.
    ///
    /// # Errors
    ///
    /// [`CallError`].
    pub async fn call(&self, call: &Call<'_>) -> Result<Bytes, CallError> {
        let (start, mut used) = (Instant::now(), None);
        let sending = async {
            loop {
                let is_first_try = used.is_none();
                let connection = used.insert(self.get().await?);
                match self.send(connection, call).await {
                    // A second try helps if the connection has just reached its maximum age, or
                    // the node had too many streams.
                    Err(CallError::NotSent(_)) if is_first_try => call.send_state.mark_not_sent(),
                    result => return result,
                }
            }
        };
        let response = timeout(call.timeout, sending).await;
        response.unwrap_or_else(|_| {
            if let Some(connection) = used {
                self.discard_if_silent(&connection, start);
            }
            Err(call.send_state.time_out())
        })
    }

    /// Makes a [`call`](Self::call) for callers that do not track whether it was sent.
    ///
    /// # Errors
    ///
    /// [`CallError`].
    pub async fn unary(
        &self,
        path: &str,
        headers: &HeaderMap,
        pieces: &[Bytes],
        timeout: Duration,
        max_response_bytes: usize,
    ) -> Result<Bytes, CallError> {
        let call = Call {
            uri: &self.uri(path),
            headers: &|| Ok(headers.clone()),
            pieces,
            tenant: None,
            timeout,
            max_body_bytes: PREFIX_BYTES + max_response_bytes,
            send_state: &SendState::default(),
            on_response: &|_| {},
        };
        self.call(&call).await
    }

    /// Opens the connection unless it is open. Cancel-safe.
    ///
    /// # Errors
    ///
    /// [`CallError::Connect`].
    pub async fn open(&self) -> Result<(), CallError> {
        self.get().await?;
        Ok(())
    }

    /// Sends the headers of a call.
    pub(crate) async fn open_stream(
        &self,
        connection: &OpenConnection,
        uri: Uri,
        mut headers: HeaderMap,
    ) -> Result<(ResponseFuture, RequestBody), CallError> {
        headers.insert(header::CONTENT_TYPE, CONTENT_TYPE);
        headers.insert(header::TE, TRAILERS);
        let request = self.request(Method::POST, uri, headers);
        let mut sender = connection.sender.clone().ready().await.map_err(not_sent)?;
        let (response, stream) = sender.send_request(request, false).map_err(not_sent)?;
        let body = RequestBody {
            stream,
            has_response: false,
        };
        // Waits while the node accepts no more streams.
        sender.ready().await.map_err(not_sent)?;
        Ok((response, body))
    }

    async fn send(&self, connection: &OpenConnection, call: &Call<'_>) -> Result<Bytes, CallError> {
        if self.compresses(connection)
            && let Some(result) = self.send_compressed(connection, call).await
        {
            return result;
        }
        self.send_message(connection, call, GrpcMessage::new(call.pieces))
            .await
    }

    pub(crate) async fn send_message(
        &self,
        connection: &OpenConnection,
        call: &Call<'_>,
        message: GrpcMessage,
    ) -> Result<Bytes, CallError> {
        let headers = (call.headers)().map_err(|_| {
            CallError::NotSent("the id of this node does not fit a header".to_owned())
        })?;
        let _waiting = connection.begin_call();
        let (mut response, mut body) = self
            .open_stream(connection, call.uri.clone(), headers)
            .await?;
        if !call.send_state.mark_in_flight() {
            return Err(CallError::NotSent("the call was canceled".to_owned()));
        }
        // All at once, so that it goes out together with the headers. Flow control holds back what
        // the node does not accept yet, and for pushes the budget for bytes in flight limits that.
        send_whole(&mut body.stream, message, &mut response)?;
        let response = response.await?;
        connection.record_response();
        (call.on_response)(response.headers());
        let result = read_response(response, call.max_body_bytes).await;
        body.has_response = true;
        result
    }
}

impl SendState {
    /// Marks the push as in flight. Returns `false` if it was canceled and must not be sent.
    #[inline]
    pub fn mark_in_flight(&self) -> bool {
        self.change(PENDING, IN_FLIGHT) || self.0.load(Ordering::Relaxed) == IN_FLIGHT
    }

    /// Returns whether the node may have received the push.
    #[inline]
    pub fn is_in_flight(&self) -> bool {
        self.0.load(Ordering::Relaxed) == IN_FLIGHT
    }

    /// Marks the push as pending again, after the node has certainly not received it.
    pub(crate) fn mark_not_sent(&self) {
        self.change(IN_FLIGHT, PENDING);
    }

    /// Cancels the push. Returns `false` if it is in flight, so that the node may have it.
    #[inline]
    pub fn cancel(&self) -> bool {
        self.change(PENDING, CANCELED) || self.0.load(Ordering::Relaxed) == CANCELED
    }

    /// Returns the failure of a call whose time is up, and cancels it if it was not sent yet.
    pub fn time_out(&self) -> CallError {
        CallError::TimedOut {
            was_sent: !self.cancel(),
        }
    }

    #[inline]
    fn change(&self, from: u8, to: u8) -> bool {
        let order = Ordering::Relaxed;
        self.0.compare_exchange(from, to, order, order).is_ok()
    }
}

impl Drop for RequestBody {
    fn drop(&mut self) {
        if !self.has_response {
            self.stream.send_reset(Reason::CANCEL);
        }
    }
}

/// Sends the whole body of a request.
pub(crate) fn send_whole(
    stream: &mut SendStream<GrpcMessage>,
    body: GrpcMessage,
    response: &mut ResponseFuture,
) -> Result<(), CallError> {
    let Err(error) = stream.send_data(body, true) else {
        return Ok(());
    };
    // A node rejects an unknown encoding by the headers alone, and may have reset the stream since. Without that
    // status, the next try would be compressed again.
    let response = response.now_or_never().and_then(Result::ok);
    match response.and_then(|it| Status::from_header_map(it.headers())) {
        Some(status) if status.code() == Code::Unimplemented => Err(status.into()),
        _ => Err(not_sent(error)),
    }
}

/// Reads a response to its end, and returns its message if the status is OK.
async fn read_response(
    response: Response<RecvStream>,
    max_bytes: usize,
) -> Result<Bytes, CallError> {
    let in_doubt = |reason: &str| Err(CallError::InDoubt(reason.to_owned()));
    let mut body = response_body(response)?;
    let mut message = BytesMut::new();
    while let Some(data) = body.data().await.transpose()? {
        if message.len() + data.len() > max_bytes {
            return in_doubt(&format!("a response of more than {max_bytes} bytes"));
        }
        if message.is_empty() {
            // A buffer that grows by doubling could take twice the memory of a large response.
            message.reserve(announced_bytes(&data).unwrap_or(0).min(max_bytes));
        }
        // Fails only if the connection has ended, which the next read reports.
        let _ = body.flow_control().release_capacity(data.len());
        message.extend_from_slice(&data);
    }
    check_trailers(&mut body).await?;
    if message.len() < PREFIX_BYTES {
        return in_doubt("a response without a message");
    }
    Ok(message.freeze().slice(PREFIX_BYTES..))
}

/// Converts an error from before the message was sent, when the node cannot have applied the call.
pub(crate) fn not_sent(error: h2::Error) -> CallError {
    CallError::NotSent(telemetry::error_chain(&error).to_string())
}

/// Returns the body of a response, unless its headers report a failure.
pub(crate) fn response_body(response: Response<RecvStream>) -> Result<RecvStream, CallError> {
    let (parts, body) = response.into_parts();
    // gRPC calls this a Trailers-Only response: without a message, the status is in the headers.
    if let Some(status) = Status::from_header_map(&parts.headers) {
        return Err(status.into());
    }
    if parts.status != StatusCode::OK {
        return Err(CallError::Http(parts.status));
    }
    Ok(body)
}

/// Checks that the status at the end of a response is OK.
pub(crate) async fn check_trailers(body: &mut RecvStream) -> Result<(), CallError> {
    match Status::from_header_map(&body.trailers().await?.unwrap_or_default()) {
        None => Err(CallError::InDoubt("a response without a status".to_owned())),
        Some(status) if status.code() != Code::Ok => Err(status.into()),
        Some(_) => Ok(()),
    }
}

/// Returns the size of a message with its prefix, which is a flag and the length.
fn announced_bytes(start: &[u8]) -> Option<usize> {
    let [_, length @ ..] = *start.first_chunk::<PREFIX_BYTES>()?;
    PREFIX_BYTES.checked_add(u32::from_be_bytes(length) as usize)
}
