//! Reads the rest of request bodies that were not read to their end.
//!
//! Over HTTP/1, a response before the end of the body would close the connection, and a client
//! that still writes would see that instead of the response. Over HTTP/2 it would reset the
//! stream. The data that the client has sent by then arrives for a closed stream, and after ten
//! thousand such errors hyper closes the connection, with the requests of others on it: a gateway
//! sends the requests of many tenants over one.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use lifecycle::TaskGroup;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tokio::time::timeout;

/// The bytes that are read of the rest of a body: more than any receiver accepts by default. For
/// a longer body the stream is reset.
const MAX_BYTES: usize = 32 << 20;

/// How long reading the rest of a body may take.
const READ_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a client may pause while the rest of its body is read.
const PAUSE_TIMEOUT: Duration = Duration::from_secs(1);

/// The number of bodies of one listener whose rest is read at the same time. The streams of
/// further ones are reset.
const MAX_CONCURRENT: usize = 256;

/// Reads and discards the rest of bodies, in the background.
#[derive(Clone, Debug)]
pub(crate) struct BodyDrain {
    slots: Arc<Semaphore>,
    tasks: TaskGroup,
}

/// A request body whose rest is read when it is dropped.
pub(crate) struct DrainedBody {
    /// `None` after the end of the body.
    inner: Option<Incoming>,
    drain: BodyDrain,
}

impl BodyDrain {
    /// Creates a drain that reads in `tasks`.
    pub(crate) fn new(tasks: TaskGroup) -> Self {
        Self {
            slots: Arc::new(Semaphore::new(MAX_CONCURRENT)),
            tasks,
        }
    }

    fn read(&self, mut rest: Incoming) {
        let Ok(slot) = Arc::clone(&self.slots).try_acquire_owned() else {
            return;
        };
        self.tasks.spawn("rest-of-request", async move {
            let _slot = slot;
            let mut read = 0;
            let reading = async {
                while read <= MAX_BYTES
                    && let Ok(Some(Ok(frame))) = timeout(PAUSE_TIMEOUT, rest.frame()).await
                {
                    read += frame.data_ref().map_or(0, Bytes::len);
                }
            };
            // After a timeout the body is dropped, which resets its stream.
            let _ = timeout(READ_TIMEOUT, reading).await;
        });
    }
}

impl DrainedBody {
    /// Wraps a body.
    pub(crate) fn new(inner: Incoming, drain: &BodyDrain) -> Self {
        Self {
            inner: Some(inner),
            drain: drain.clone(),
        }
    }
}

impl Body for DrainedBody {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, hyper::Error>>> {
        let Some(inner) = &mut self.inner else {
            return Poll::Ready(None);
        };
        let frame = ready!(Pin::new(inner).poll_frame(context));
        if !matches!(frame, Some(Ok(_))) {
            self.inner = None;
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.inner.as_ref().is_none_or(Body::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        let hint = self.inner.as_ref().map(Body::size_hint);
        hint.unwrap_or_else(|| SizeHint::with_exact(0))
    }
}

impl Drop for DrainedBody {
    fn drop(&mut self) {
        let rest = self.inner.take().filter(|rest| !rest.is_end_stream());
        // When the runtime has shut down, there is nothing left that could read.
        if let Some(rest) = rest
            && Handle::try_current().is_ok()
        {
            self.drain.read(rest);
        }
    }
}
