//! Limits the HTTP/2 requests that have been read from connections and not started yet.
//!
//! One read can bring hundreds of requests. Until its task first runs, a request takes some KiB of
//! memory that no [`MemoryBudget`](crate::MemoryBudget) covers.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use hyper::rt::Executor;
use hyper_util::rt::TokioExecutor;

/// The number of unstarted requests at which a listener pauses reading from its connections.
const MAX_UNSTARTED: usize = 1_000;

/// Spawns the requests of a listener's HTTP/2 connections, and counts those that have not started.
/// Cloning is cheap and shares the count.
#[derive(Clone, Debug, Default)]
pub(crate) struct UnstartedRequests(Arc<AtomicUsize>);

/// Counts one request as unstarted until it is dropped.
struct Unstarted(UnstartedRequests);

impl UnstartedRequests {
    /// Whether reading has to wait until some of the requests have started.
    pub(crate) fn are_too_many(&self) -> bool {
        self.0.load(Ordering::Relaxed) >= MAX_UNSTARTED
    }

    fn add(&self) -> Unstarted {
        self.0.fetch_add(1, Ordering::Relaxed);
        Unstarted(self.clone())
    }
}

impl Drop for Unstarted {
    fn drop(&mut self) {
        self.0.0.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Spawns a request that leaves its connection's task.
impl<F> Executor<F> for UnstartedRequests
where
    F: Future<Output = ()> + Send + 'static,
{
    fn execute(&self, request: F) {
        let unstarted = self.add();
        TokioExecutor::new().execute(async move {
            drop(unstarted);
            request.await;
        });
    }
}
