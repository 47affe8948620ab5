//! A limited number of threads for blocking work.
//!
//! A semaphore before `spawn_blocking` limits only the work. On a busy machine, a thread loses the CPU between its
//! result and its return to the pool, so the next job starts another one.

use std::sync::Arc;
use std::time::Duration;

use telemetry::Expected as _;
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::sync::Semaphore;
use tokio::task::JoinError;

/// How long an idle thread stays.
const KEEP_ALIVE: Duration = Duration::from_secs(1);

/// Threads that start when they are needed. Clones share them.
#[derive(Clone, Debug)]
pub(super) struct ThreadPool {
    threads: Arc<Threads>,
    /// Jobs wait here, where they are dropped if their caller gives up.
    permits: Arc<Semaphore>,
}

/// A runtime of which only the blocking threads are used.
#[derive(Debug)]
struct Threads(Option<Runtime>);

impl ThreadPool {
    pub(super) fn new(name: &'static str, threads: usize) -> Self {
        let runtime = Builder::new_current_thread()
            .thread_name(name)
            .max_blocking_threads(threads)
            .thread_keep_alive(KEEP_ALIVE)
            .build();
        Self {
            // Only a runtime with I/O can fail to start.
            threads: Arc::new(Threads(runtime.ok().expected())),
            permits: Arc::new(Semaphore::new(threads)),
        }
    }

    /// Runs a job, and fails if it panics. If this is canceled, a job that has started continues.
    pub(super) async fn run<T: Send + 'static>(
        &self,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, JoinError> {
        let permit = Arc::clone(&self.permits).acquire_owned().await;
        let caller = Handle::current();
        let pool = self
            .threads
            .0
            .as_ref()
            .map_or(&caller, Runtime::handle)
            .clone();
        let running = pool.spawn_blocking(move || {
            // Tasks that the job starts belong to the caller's runtime.
            let _kept = (permit, caller.enter());
            job()
        });
        running.await
    }
}

impl Drop for Threads {
    fn drop(&mut self) {
        // A plain drop would block, which a task must not.
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    #[expect(clippy::disallowed_methods, reason = "the test joins the task")]
    async fn job_runs_in_the_pool_and_starts_tasks_outside_of_it() {
        let name = || std::thread::current().name().map(str::to_owned);
        let pool = ThreadPool::new("pool", 1);
        let job = move || (name(), tokio::spawn(async move { name() }));
        let (of_job, task) = pool.run(job).await.unwrap();
        drop(pool);
        assert_eq!(of_job.as_deref(), Some("pool"));
        assert_eq!(task.await.unwrap(), name());
    }
}
