//! The I/O of a node, which the simulation replaces.

use std::io;

use bytes::Bytes;
use openraft::AsyncRuntime;

use crate::store::Opened;

pub(crate) trait Host: Send + Sync + 'static {
    /// The source of tasks, monotonic time and randomness.
    type Runtime: AsyncRuntime;

    /// Passes a request to another node. The caller has the timeout.
    fn call(&self, to: &str, request: Bytes) -> impl Future<Output = io::Result<Bytes>> + Send;

    /// Opens the stored log, or creates an empty one. It blocks.
    fn open(&self) -> io::Result<Opened>;

    /// Runs work that waits for the disk.
    fn run_blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> impl Future<Output = io::Result<T>> + Send;
}
