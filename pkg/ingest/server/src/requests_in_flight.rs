//! Counts the requests in flight on an HTTP/2 connection, to close it once it has been idle for
//! long.
//!
//! hyper has no idle timeout for HTTP/2.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::response::Response;
use http_body_util::BodyExt as _;
use tokio::sync::watch;
use tokio::time::timeout;

/// The number of requests in flight on one connection. Clones share it.
#[derive(Clone, Debug)]
pub(crate) struct RequestsInFlight(Arc<watch::Sender<usize>>);

/// Counts one request as in flight until it is dropped.
#[derive(Debug)]
struct InFlight(RequestsInFlight);

impl RequestsInFlight {
    pub(crate) fn new() -> Self {
        Self(Arc::new(watch::Sender::new(0)))
    }

    /// Counts a request until its response has been sent.
    pub(crate) async fn count(
        self,
        response: impl Future<Output = Response>,
    ) -> Result<Response, Infallible> {
        self.0.send_modify(|requests| *requests += 1);
        let in_flight = InFlight(self);
        // The body owns this closure, and with it the guard. Unlike `map_frame`, `map_err` keeps
        // the length of the body.
        let hold_guard = move |error| {
            let _held = &in_flight;
            error
        };
        Ok(response
            .await
            .map(|body| Body::new(body.map_err(hold_guard))))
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
