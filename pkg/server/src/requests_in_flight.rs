//! Counts the requests in flight on an HTTP/2 connection, to close it once it has been idle for
//! long.
//!
//! hyper has no idle timeout for HTTP/2.

use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use http::Response;
use http_body::{Body, Frame, SizeHint};
use tokio::sync::watch;
use tokio::time::timeout;

/// The number of requests in flight on one connection. Clones share it.
#[derive(Clone, Debug)]
pub(crate) struct RequestsInFlight(Arc<watch::Sender<usize>>);

/// Counts one request as in flight until it is dropped.
#[derive(Debug)]
struct InFlight(RequestsInFlight);

/// A response body. Its request is in flight until the body has been sent.
pub(crate) struct CountedBody {
    inner: axum::body::Body,
    _in_flight: InFlight,
}

impl RequestsInFlight {
    pub(crate) fn new() -> Self {
        Self(Arc::new(watch::Sender::new(0)))
    }

    /// Counts a request until its response has been sent.
    pub(crate) async fn count(
        self,
        response: impl Future<Output = Response<axum::body::Body>>,
    ) -> Result<Response<CountedBody>, Infallible> {
        self.0.send_modify(|requests| *requests += 1);
        let in_flight = InFlight(self);
        Ok(response.await.map(|inner| CountedBody {
            inner,
            _in_flight: in_flight,
        }))
    }

    /// Waits until no request has been in flight for `duration`.
    pub(crate) async fn idle_for(&self, duration: Duration) {
        let mut requests = self.0.subscribe();
        loop {
            // Neither wait fails, because `self` holds the sender.
            let _ = requests.wait_for(|requests| *requests == 0).await;
            if timeout(duration, requests.changed()).await.is_err() {
                return;
            }
        }
    }
}

impl Drop for InFlight {
    fn drop(&mut self) {
        let RequestsInFlight(requests) = &self.0;
        requests.send_modify(|requests| *requests = requests.saturating_sub(1));
    }
}

impl Body for CountedBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        Pin::new(&mut self.inner).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.inner.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.inner.size_hint()
    }
}
