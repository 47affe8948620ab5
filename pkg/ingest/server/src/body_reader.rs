//! Reads HTTP request bodies: within a size limit, a time limit and a memory budget, decompressed.

use std::time::Duration;

use axum::body::{Body, BodyDataStream};
use bytes::Bytes;
use futures_util::TryStreamExt as _;
use http::{HeaderMap, StatusCode, header};
use tokio::time::timeout;
use tonic::Code;

use crate::decompression::{ACCEPTED, DecompressionError, Encoding, decompress};
use crate::memory_budget::{Overloaded, RequestMemory};
use crate::message_buffer::MessageBuffer;

/// How long a client may take to send a body, by default. As Tempo's `http_server_read_timeout`.
pub const BODY_READ_TIMEOUT: Duration = Duration::from_secs(30);

/// A request body was rejected.
#[derive(Debug, thiserror::Error)]
pub enum BodyError {
    /// It is too long, as sent or decompressed.
    #[error("request body exceeds the limit of {limit} bytes, as sent or decompressed")]
    TooLarge {
        /// The limit in bytes.
        limit: usize,
    },
    /// Its compression is not supported, or it has several.
    #[error("content encoding {encoding:?} is not one of {}", ACCEPTED)]
    Unsupported {
        /// The value of the header.
        encoding: String,
    },
    /// It cannot be decompressed.
    #[error("request body is not valid {encoding}")]
    Corrupt {
        /// The encoding.
        encoding: &'static str,
        /// The error of the decoder.
        #[source]
        source: std::io::Error,
    },
    /// The connection or stream ended before the body did.
    #[error("request body ended early")]
    Interrupted {
        /// The error of the connection.
        #[from]
        source: axum::Error,
    },
    /// There is no memory or CPU time for it now.
    #[error(transparent)]
    Overloaded(#[from] Overloaded),
    /// The client took too long.
    #[error("request body took longer than {limit:?}")]
    TimedOut {
        /// The time limit.
        limit: Duration,
    },
}

impl BodyError {
    /// Returns the HTTP status for the client. Only [`BodyError::Overloaded`] is worth a retry.
    pub fn http_status(&self) -> StatusCode {
        self.codes().0
    }

    /// Returns the code of the `google.rpc.Status` in the response.
    pub fn grpc_code(&self) -> Code {
        self.codes().1
    }

    /// Returns both codes, so that they cannot get out of step.
    fn codes(&self) -> (StatusCode, Code) {
        match self {
            Self::TooLarge { .. } => (StatusCode::PAYLOAD_TOO_LARGE, Code::ResourceExhausted),
            Self::Unsupported { .. } => (StatusCode::UNSUPPORTED_MEDIA_TYPE, Code::Unimplemented),
            Self::Corrupt { .. } | Self::Interrupted { .. } => {
                (StatusCode::BAD_REQUEST, Code::InvalidArgument)
            }
            Self::Overloaded(error) => (error.http_status(), error.grpc_code()),
            Self::TimedOut { .. } => (StatusCode::REQUEST_TIMEOUT, Code::DeadlineExceeded),
        }
    }
}

/// Reads a whole body, and decompresses it according to its `Content-Encoding`.
///
/// `limit` applies to the bytes as sent, and again to the decompressed ones. The client has the
/// time `within` to send the body, usually [`BODY_READ_TIMEOUT`]. An uncompressed body that arrives
/// in one piece is not copied. Not cancel-safe: the bytes that were read are lost.
///
/// # Errors
///
/// [`BodyError`], before more than the limit is held in memory.
pub async fn read_body(
    headers: &HeaderMap,
    body: Body,
    limit: usize,
    within: Duration,
) -> Result<Bytes, BodyError> {
    read_held_body(headers, body, limit, within, &RequestMemory::default()).await
}

/// Reads a body as [`read_body`], within a memory reservation.
///
/// `memory` grows before memory is used, to the size of the body as sent and decompressed. A body
/// without room is read to its end and discarded, up to both limits, so that the client can go on
/// using the connection. [`RequestMemory::reserve`] describes the exception.
///
/// # Errors
///
/// As [`read_body`], and [`BodyError::Overloaded`].
pub async fn read_held_body(
    headers: &HeaderMap,
    body: Body,
    limit: usize,
    within: Duration,
    memory: &RequestMemory,
) -> Result<Bytes, BodyError> {
    let encoding = content_encoding(headers)?;
    let declared = content_length(headers).unwrap_or(0);
    if declared > limit {
        return Err(BodyError::TooLarge { limit });
    }
    let mut body = body.into_data_stream();
    let read = async {
        // Callers ignore a failed reservation, so that the body is drained below before they respond.
        if let Some(overloaded) = memory.rejection() {
            return Err(overloaded.into());
        }
        memory.grow_to(declared)?;
        // The time limit is for the client. It must not cover decompression, which waits for CPU.
        let sent = memory.read_within(within, collect(&mut body, limit, declared, memory));
        let sent = sent.await?.ok_or(BodyError::TimedOut { limit: within })??;
        let Some(encoding) = encoding else {
            return Ok(sent);
        };
        let decompressed = decompress(encoding, sent, limit, memory).await;
        decompressed.map_err(|error| match error {
            DecompressionError::TooLarge { limit } => BodyError::TooLarge { limit },
            DecompressionError::Corrupt { source } => BodyError::Corrupt {
                encoding: encoding.name(),
                source,
            },
            DecompressionError::Overloaded(overloaded) => overloaded.into(),
        })
    }
    .await;
    if matches!(read, Err(BodyError::Overloaded(_))) && memory.is_drained_when_rejected() {
        // After the timeout the connection is closed.
        let _ = timeout(within, discard(&mut body, limit)).await;
    }
    read
}

/// Reads the rest of a body, up to a length.
async fn discard(body: &mut BodyDataStream, limit: usize) {
    let mut length = 0;
    while length <= limit
        && let Ok(Some(data)) = body.try_next().await
    {
        length += data.len();
    }
}

/// Reads all data of a body. `expected` is its declared length, or 0.
async fn collect(
    body: &mut BodyDataStream,
    limit: usize,
    expected: usize,
    memory: &RequestMemory,
) -> Result<Bytes, BodyError> {
    let Some(first) = body.try_next().await? else {
        return Ok(Bytes::new());
    };
    if first.len() > limit {
        return Err(BodyError::TooLarge { limit });
    }
    memory.grow_to(first.len())?;
    let Some(second) = body.try_next().await? else {
        return Ok(first);
    };
    let mut whole = MessageBuffer::with_capacity(expected.max(first.len() + second.len()));
    whole.extend_from_slice(&first);
    let mut next = Some(second);
    while let Some(data) = next {
        if whole.len() + data.len() > limit {
            return Err(BodyError::TooLarge { limit });
        }
        memory.grow_to(whole.len() + data.len())?;
        whole.extend_from_slice(&data);
        next = body.try_next().await?;
    }
    Ok(whole.into())
}

/// Returns the declared length of a body.
pub fn content_length(headers: &HeaderMap) -> Option<usize> {
    let length = headers.get(header::CONTENT_LENGTH)?;
    length.to_str().ok()?.parse().ok()
}

/// Returns the compression of the body; `None` if it has none.
fn content_encoding(headers: &HeaderMap) -> Result<Option<Encoding>, BodyError> {
    let mut found = None;
    for value in headers.get_all(header::CONTENT_ENCODING) {
        let unsupported = || BodyError::Unsupported {
            encoding: String::from_utf8_lossy(value.as_bytes()).into_owned(),
        };
        let name = value
            .to_str()
            .map_err(|_| unsupported())?
            .trim()
            .to_ascii_lowercase();
        if matches!(name.as_str(), "" | "identity") {
            continue;
        }
        if found.is_some() {
            return Err(unsupported());
        }
        found = Some(Encoding::named(&name).ok_or_else(unsupported)?);
    }
    Ok(found)
}

#[cfg(test)]
mod tests;
