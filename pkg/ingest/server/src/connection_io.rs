//! Reads and writes the bytes of a client's connection, over TCP or TLS, with a read-ahead buffer.
//!
//! Besides that, it detects whether the client speaks HTTP/1 or HTTP/2, lets other connections go
//! first while the CPUs are busy, closes a connection whose client does not read, and closes
//! connections without losing the last response.

use std::cell::Cell;
use std::io::{self, IoSlice};
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Buf as _, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};
use tokio::task::yield_now;
use tokio::time::{Sleep, sleep};

use crate::cpu_fair_queue::{ConnectionReads, CpuPermit, Decision, PERMIT_BYTES};
use crate::unstarted_requests::UnstartedRequests;

/// The first bytes of every HTTP/2 connection:
/// <https://www.rfc-editor.org/rfc/rfc9113#section-3.4>.
const HTTP2_PREFACE: &[u8; 24] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// How long to wait for the client to close its side of the connection after this side is closed.
///
/// A socket that is closed with unread input sends a TCP reset. Then the client also loses the
/// responses that it has not read yet. So input is read and discarded until the client closes.
const LINGER_TIMEOUT: Duration = Duration::from_millis(500);

/// The most input that is discarded while waiting for the client to close, in bytes.
const MAX_LINGER_BYTES: usize = 1 << 20;

/// The bytes that one system call reads at least, if there are so many. h2 asks for one frame at a time.
const READ_AHEAD_BYTES: usize = 64 << 10;

thread_local! {
    /// The read-ahead buffer of the last connection that became idle on this thread. Most polls find no input, and
    /// the allocator returns a freed buffer of this size to the system.
    static SPARE: Cell<Option<BytesMut>> = const { Cell::new(None) };
}

/// The protocol that a client speaks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Protocol {
    Http1,
    Http2,
}

/// A TCP connection, with or without TLS.
pub(crate) trait Transport: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Transport for T {}

/// The bytes of one accepted connection.
pub(crate) struct ConnectionIo {
    transport: Box<dyn Transport>,
    /// Bytes that were read from the transport, and not yet by hyper. An idle connection has no buffer.
    unread: BytesMut,
    /// Whether the last read filled `unread`.
    has_read_ahead: bool,
    pacing: ReadPacing,
    stall: WriteStall,
    /// Set once this side is closed.
    linger: Option<Linger>,
}

/// Waits for the client to close its side.
struct Linger {
    until: Pin<Box<Sleep>>,
    bytes: usize,
}

/// Paces the reads of a connection, so that no connection keeps others waiting.
#[derive(Debug, Default)]
struct ReadPacing {
    /// Bytes read since the last request for a CPU permit.
    read: usize,
    /// Whether the task has paused since then.
    has_paused: bool,
    unstarted: UnstartedRequests,
    connection: ConnectionReads,
    /// The permit that the connection waits for.
    wait: Option<CpuPermit>,
}

/// A write timeout: how long writing may make no progress.
#[derive(Default)]
struct WriteStall {
    /// `None` for no timeout.
    limit: Option<Duration>,
    /// Runs while writing makes no progress.
    running: Option<Pin<Box<Sleep>>>,
}

impl ConnectionIo {
    pub(crate) fn new(transport: impl Transport + 'static) -> Self {
        Self {
            transport: Box::new(transport),
            unread: BytesMut::new(),
            has_read_ahead: false,
            pacing: ReadPacing::default(),
            stall: WriteStall::default(),
            linger: None,
        }
    }

    /// Sets the write timeout: writing fails once the client has read nothing for this long.
    pub(crate) fn set_write_timeout(&mut self, limit: Option<Duration>) {
        self.stall.limit = limit;
    }

    /// Sets the counter of unstarted requests. Reading pauses while there are too many.
    pub(crate) fn set_unstarted_requests(&mut self, unstarted: UnstartedRequests) {
        self.pacing.unstarted = unstarted;
    }

    /// Returns the state that the requests of the connection share with reading.
    pub(crate) fn reads(&self) -> &ConnectionReads {
        &self.pacing.connection
    }

    /// Reads until it is clear which protocol the client speaks.
    pub(crate) async fn detect_protocol(&mut self) -> io::Result<Protocol> {
        while self.unread.len() < HTTP2_PREFACE.len() {
            let missing = HTTP2_PREFACE.len() - self.unread.len();
            let mut start = (&mut self.transport).take(missing as u64);
            let read = start.read_buf(&mut self.unread).await?;
            if read == 0 || !HTTP2_PREFACE.starts_with(&self.unread) {
                return Ok(Protocol::Http1);
            }
        }
        Ok(Protocol::Http2)
    }

    /// Reads into `out` if that is large, and otherwise into `unread`, which must be empty.
    fn poll_transport(
        &mut self,
        context: &mut Context<'_>,
        out: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<usize>> {
        ready!(self.pacing.poll(context));
        let read = if out.remaining() >= READ_AHEAD_BYTES {
            pin!(self.transport.read_buf(out)).poll(context)
        } else {
            if !self.unread.try_reclaim(READ_AHEAD_BYTES) {
                let new = || BytesMut::with_capacity(READ_AHEAD_BYTES);
                self.unread = SPARE.take().unwrap_or_else(new);
            }
            pin!(self.transport.read_buf(&mut self.unread)).poll(context)
        }?;
        self.pacing.record(match read {
            Poll::Ready(bytes) => Some(bytes),
            Poll::Pending => None,
        });
        read.map(Ok)
    }
}

impl Linger {
    fn new() -> Self {
        Self {
            until: Box::pin(sleep(LINGER_TIMEOUT)),
            bytes: 0,
        }
    }

    /// Discards input until the client closes its side, or a limit is reached.
    fn poll(&mut self, transport: &mut dyn Transport, context: &mut Context<'_>) -> Poll<()> {
        let mut discarded = [0; 4_096];
        while self.bytes < MAX_LINGER_BYTES && self.until.as_mut().poll(context).is_pending() {
            let mut out = ReadBuf::new(&mut discarded);
            let read = ready!(Pin::new(&mut *transport).poll_read(context, &mut out));
            if read.is_err() || out.filled().is_empty() {
                break;
            }
            self.bytes += out.filled().len();
        }
        Poll::Ready(())
    }
}

impl ReadPacing {
    /// Ready when reading may continue.
    fn poll(&mut self, context: &mut Context<'_>) -> Poll<()> {
        if self.read >= PERMIT_BYTES && !self.has_paused {
            // The requests that were just read have to run first: they record their tenant, and
            // the next permit depends on it.
            self.has_paused = true;
            context.waker().wake_by_ref();
            return Poll::Pending;
        }
        if self.has_paused {
            self.wait = self.connection.permit_to_read(self.read);
            (self.read, self.has_paused) = (0, false);
        }
        if let Some(permit) = &mut self.wait {
            if ready!(Pin::new(permit).poll(context)) == Decision::Reject {
                self.connection.begin_rejecting();
            }
            self.wait = None;
            self.connection.end_wait();
        }
        if self.unstarted.are_too_many() {
            // Resumes this task once the worker thread has run the others.
            return pin!(yield_now()).poll(context);
        }
        Poll::Ready(())
    }

    /// Records the bytes of a read; `None` if there was no input yet.
    fn record(&mut self, bytes: Option<usize>) {
        match bytes {
            Some(bytes) => self.read += bytes,
            None => self.has_paused = true,
        }
    }
}

impl WriteStall {
    /// Returns the result of a write, or an error if writing has made no progress for too long.
    fn check<T>(
        &mut self,
        written: Poll<io::Result<T>>,
        context: &mut Context<'_>,
    ) -> Poll<io::Result<T>> {
        let Some(limit) = self.limit else {
            return written;
        };
        if written.is_ready() {
            self.running = None;
            return written;
        }
        let running = self.running.get_or_insert_with(|| Box::pin(sleep(limit)));
        match running.as_mut().poll(context) {
            Poll::Ready(()) => Poll::Ready(Err(io::ErrorKind::TimedOut.into())),
            Poll::Pending => Poll::Pending,
        }
    }
}

impl AsyncRead for ConnectionIo {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        out: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let io = &mut *self;
        if io.unread.is_empty() {
            if std::mem::take(&mut io.has_read_ahead) && out.remaining() < READ_AHEAD_BYTES {
                // h2 would read all frames that have arrived, each into a new buffer. This lets requests
                // take theirs first, so that the next frames use the same memory.
                context.waker().wake_by_ref();
                return Poll::Pending;
            }
            let read = io.poll_transport(context, out);
            io.has_read_ahead = io.unread.len() >= READ_AHEAD_BYTES;
            // Otherwise each idle connection would keep its read-ahead buffer.
            if read.is_pending() {
                let mut buffer = std::mem::take(&mut io.unread);
                if buffer.try_reclaim(READ_AHEAD_BYTES) {
                    SPARE.set(Some(buffer));
                }
            }
            ready!(read)?;
        }
        let taken = io.unread.len().min(out.remaining());
        out.put_slice(io.unread.split_at(taken).0);
        io.unread.advance(taken);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for ConnectionIo {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        data: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.transport).poll_write(context, data);
        self.stall.check(written, context)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        data: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.transport).poll_write_vectored(context, data);
        self.stall.check(written, context)
    }

    fn is_write_vectored(&self) -> bool {
        self.transport.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let written = Pin::new(&mut self.transport).poll_flush(context);
        self.stall.check(written, context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let io = &mut *self;
        if io.linger.is_none() {
            ready!(Pin::new(&mut io.transport).poll_shutdown(context))?;
        }
        let linger = io.linger.get_or_insert_with(Linger::new);
        linger.poll(&mut *io.transport, context).map(Ok)
    }
}

#[cfg(test)]
mod tests;
