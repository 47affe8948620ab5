//! Tasks and threads that share a shutdown signal.

use lifecycle::{Shutdown, TaskGroup};
use tokio::sync::oneshot;

/// Tasks that are stopped together.
#[derive(Clone, Debug, Default)]
pub struct ShutdownGroup {
    /// The signal that stops the tasks.
    pub shutdown: Shutdown,
    /// The running tasks.
    pub tasks: TaskGroup,
}

impl ShutdownGroup {
    /// Starts a task that the shutdown cancels.
    pub fn spawn_until_shutdown(
        &self,
        name: &'static str,
        work: impl Future<Output = ()> + Send + 'static,
    ) {
        let shutdown = self.shutdown.clone();
        self.tasks.spawn(name, async move {
            tokio::select! {
                () = work => {}
                () = shutdown.requested() => {}
            }
        });
    }

    /// Runs work as a task, so that it continues if the caller is canceled. There is no result after
    /// a panic, which is logged.
    pub fn run_as_task<T: Send + 'static>(
        &self,
        name: &'static str,
        work: impl Future<Output = T> + Send + 'static,
    ) -> oneshot::Receiver<T> {
        let (sender, receiver) = oneshot::channel();
        self.tasks.spawn(name, async move {
            // The receiver is gone if the caller was canceled.
            let _ = sender.send(work.await);
        });
        receiver
    }

    /// Does the same as [`run_as_task`](Self::run_as_task) for work that blocks.
    pub fn run_on_thread<T: Send + 'static>(
        &self,
        name: &'static str,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> oneshot::Receiver<T> {
        let (sender, receiver) = oneshot::channel();
        self.tasks.spawn_thread(name, move || {
            let _ = sender.send(work());
        });
        receiver
    }
}
