//! Runs the handler of a request as a job of the [`scheduler`], and streams its response with backpressure.
//!
//! The job owns a large response until the client has read it. So that memory counts for the tenant, and a client that
//! does not read cannot keep it.

use std::io::{self, BufWriter, Write};
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::response::{IntoResponse as _, Response};
use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;
use futures_util::stream::try_unfold;
use http::response::Parts;
use http::{HeaderMap, HeaderValue, StatusCode, header};
use http_body::{Body as _, Frame};
use http_body_util::{BodyExt as _, StreamBody};
use parking_lot::Mutex;
use scheduler::{JobClass, Scheduler, Stopped};
use tokio::sync::{mpsc, oneshot};
use tonic::{Code, Status};

use crate::{grpc, gzip};

/// The bytes that are sent at a time. A shorter response is sent whole.
const CHUNK_BYTES: usize = 64 << 10;

/// The time in which a client must read a response, from its first chunk.
const SEND_LIMIT: Duration = Duration::from_secs(120);

type WriteBody = Box<dyn FnOnce(&mut dyn Write) -> io::Result<()> + Send>;

/// The function that writes a body, in the extensions of its response.
#[derive(Clone)]
struct BodyWriter(Arc<Mutex<Option<WriteBody>>>);

/// Passes a response from its job to the connection.
struct ResponseSender {
    /// Waits for the first chunk, so that an early failure still gets its own status.
    head: Option<(Parts, oneshot::Sender<Parts>)>,
    chunk: Vec<u8>,
    frames: mpsc::Sender<Frame<Bytes>>,
}

/// Returns a response whose body is written while the client reads it, with gzip if the request accepts that. Only
/// for a handler that [`respond_in_job`] runs.
pub fn streamed(
    request: &HeaderMap,
    content_type: &'static str,
    write: impl FnOnce(&mut dyn Write) -> io::Result<()> + Send + 'static,
) -> Response {
    let takes_gzip = gzip::is_accepted(request);
    let write = move |output: &mut dyn Write| {
        if !takes_gzip {
            return write(output);
        }
        let mut output = BufWriter::new(GzEncoder::new(output, Compression::fast()));
        write(&mut output)?;
        output.into_inner()?.try_finish()
    };
    let headers = [
        (header::CONTENT_TYPE, content_type),
        (header::VARY, "accept-encoding"),
    ];
    let encoding = takes_gzip.then_some([(header::CONTENT_ENCODING, gzip::GZIP)]);
    // The router would give an empty body the header `Content-Length: 0`.
    let unknown_length = Body::from_stream(futures_util::stream::empty::<io::Result<Bytes>>());
    let mut response = (headers, encoding, unknown_length).into_response();
    let writer = BodyWriter(Arc::new(Mutex::new(Some(Box::new(write)))));
    response.extensions_mut().insert(writer);
    response
}

/// Runs a handler as a job. If the job stops after the first chunk, the body ends with an error.
///
/// Cancel-safe: the job stops when the future or the response is dropped.
///
/// # Errors
///
/// [`Stopped`] if the job stops before the first chunk.
pub async fn respond_in_job(
    scheduler: &Scheduler,
    tenant: &str,
    class: JobClass,
    handler: impl Future<Output = Response> + Send + 'static,
) -> Result<Response, Stopped> {
    let ((head_sender, head), (frame_sender, frames)) = (oneshot::channel(), mpsc::channel(2));
    let work = async move { send(handler.await, head_sender, frame_sender).await };
    let job = scheduler.start(tenant, class, work).await?;
    // A job that has streamed nothing drops the sender. Its result is then the whole response.
    let Ok(head) = job.unless_stopped(head).await? else {
        return job.result().await?.ok().flatten().ok_or(Stopped::Failed);
    };
    let body = try_unfold((frames, job), async |(mut frames, job)| {
        if let Some(frame) = frames.recv().await {
            return Ok(Some((frame, (frames, job))));
        }
        // The channel also closes when the job stops. The client must not take that body for complete.
        job.result().await.map_err(io::Error::other)?.map(|_| None)
    });
    Ok(Response::from_parts(head, Body::new(StreamBody::new(body))))
}

/// Returns the HTTP status and the gRPC code for the client of a stopped job.
pub fn status_of(reason: Stopped) -> (StatusCode, Code) {
    match reason {
        // Most other status codes make clients retry, and the job would fail again.
        Stopped::TimedOut { .. } => (StatusCode::UNPROCESSABLE_ENTITY, Code::DeadlineExceeded),
        Stopped::TooLarge { .. } => (StatusCode::UNPROCESSABLE_ENTITY, Code::ResourceExhausted),
        Stopped::Canceled => (StatusCode::UNPROCESSABLE_ENTITY, Code::Cancelled),
        Stopped::OutOfMemory | Stopped::TooManyJobs => {
            (StatusCode::TOO_MANY_REQUESTS, Code::ResourceExhausted)
        }
        Stopped::Failed => (StatusCode::INTERNAL_SERVER_ERROR, Code::Internal),
    }
}

/// Returns the response for a stopped job, in the protocol of a request with these headers.
pub fn rejection(reason: Stopped, request: &HeaderMap) -> Response {
    let (status, code) = status_of(reason);
    if grpc::is_grpc(request) {
        return Status::new(code, reason.to_string()).into_http();
    }
    let retry_after = [(header::RETRY_AFTER, HeaderValue::from_static("1"))];
    let retry_after = (status == StatusCode::TOO_MANY_REQUESTS).then_some(retry_after);
    (status, retry_after, format!("{reason}\n")).into_response()
}

/// Sends a long response in chunks, and returns a short one.
async fn send(
    response: Response,
    head_sender: oneshot::Sender<Parts>,
    frames: mpsc::Sender<Frame<Bytes>>,
) -> io::Result<Option<Response>> {
    if response
        .size_hint()
        .upper()
        .is_some_and(|bytes| bytes <= CHUNK_BYTES as u64)
    {
        return Ok(Some(response));
    }
    let (mut head, mut body) = response.into_parts();
    let writer = head.extensions.remove::<BodyWriter>();
    let mut sender = ResponseSender {
        head: Some((head, head_sender)),
        chunk: Vec::new(),
        frames,
    };
    if let Some(write) = writer.and_then(|writer| writer.0.lock().take()) {
        write(&mut sender)?;
    }
    while let Some(frame) = body.frame().await {
        match frame.map_err(io::Error::other)?.into_data() {
            // A slice instead of a copy would keep the whole buffer alive after the job.
            Ok(data) => sender.write_all(&data)?,
            Err(trailers) => {
                sender.send_chunk()?;
                sender.send_frame(trailers)?;
            }
        }
    }
    match sender.head.take() {
        Some((head, _)) => Ok(Some(Response::from_parts(head, sender.chunk.into()))),
        None => sender.send_chunk().map(|()| None),
    }
}

impl ResponseSender {
    fn send_chunk(&mut self) -> io::Result<()> {
        if self.chunk.is_empty() {
            return Ok(());
        }
        let frame = Frame::data(Bytes::copy_from_slice(&self.chunk));
        // The connection frees the copy on another thread, so the job would stay charged for it.
        scheduler::disown(self.chunk.len());
        self.chunk.clear();
        self.send_frame(frame)
    }

    fn send_frame(&mut self, frame: Frame<Bytes>) -> io::Result<()> {
        // The result of a stopped job can be incomplete.
        scheduler::checkpoint().map_err(io::Error::other)?;
        if let Some((head, sender)) = self.head.take() {
            scheduler::restart_deadline(SEND_LIMIT);
            // If the client has gone, sending the frame fails, too.
            let _ = sender.send(head);
        }
        let sent = scheduler::wait(self.frames.send(frame)).map_err(io::Error::other)?;
        sent.map_err(|_| io::ErrorKind::BrokenPipe.into())
    }
}

impl Write for ResponseSender {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        // A full chunk waits for the next byte, so that a response of exactly one chunk is still sent
        // whole.
        if self.chunk.len() == CHUNK_BYTES {
            self.send_chunk()?;
        }
        let part = bytes.get(..CHUNK_BYTES - self.chunk.len()).unwrap_or(bytes);
        self.chunk.extend_from_slice(part);
        Ok(part.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use axum::body::to_bytes;

    use super::*;

    /// Responds with some bytes, and then needs memory.
    async fn respond(bytes: usize, memory_bytes: usize) -> Result<Response, Stopped> {
        let response = streamed(&HeaderMap::new(), "text/plain", move |output| {
            output.write_all(&vec![7; bytes])?;
            scheduler::reserve(memory_bytes).map_err(io::Error::other)
        });
        respond_in_job(&Scheduler::default(), "a", JobClass::REQUEST, async {
            response
        })
        .await
    }

    #[tokio::test]
    async fn only_long_responses_are_streamed() {
        for bytes in [0, CHUNK_BYTES, CHUNK_BYTES + 1, 20 * CHUNK_BYTES] {
            let body = respond(bytes, 0).await.unwrap().into_body();
            assert_eq!(body.size_hint().exact().is_none(), bytes > CHUNK_BYTES);
            assert_eq!(to_bytes(body, usize::MAX).await.unwrap(), vec![7; bytes]);
        }
    }

    #[tokio::test]
    async fn response_of_a_stopped_job_never_looks_complete() {
        assert!(matches!(
            respond(10, usize::MAX).await,
            Err(Stopped::TooLarge { .. })
        ));
        let body = respond(20 * CHUNK_BYTES, usize::MAX)
            .await
            .unwrap()
            .into_body();
        let error = to_bytes(body, usize::MAX).await.unwrap_err();
        assert!(error.to_string().contains("memory_limit"), "{error}");
    }
}
