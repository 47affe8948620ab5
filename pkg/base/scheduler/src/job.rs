//! The state that the threads of a job share with its caller: the deadline, and why it has stopped.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{self, Thread};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::current_job::current;
use crate::memory_pool::Account;
use crate::{JobClass, Scheduler, Stopped, adopt};

/// A job on a thread of its own. Dropping this cancels the job.
#[derive(Debug)]
pub struct RunningJob<T> {
    job: Arc<Job>,
    /// The output, and the bytes that the job had not freed at its end.
    result: oneshot::Receiver<(T, usize)>,
}

#[derive(Debug)]
pub(crate) struct Job {
    pub(crate) scheduler: Scheduler,
    /// Younger jobs have higher numbers.
    pub(crate) number: u64,
    /// The number of the tenant's job that has started this one.
    pub(crate) caller: Option<u64>,
    pub(crate) tenant: Arc<str>,
    pub(crate) class: JobClass,
    /// The start of the time limit, and its length.
    time_limit: Mutex<(Instant, Duration)>,
    reason: OnceLock<Stopped>,
    stopped: CancellationToken,
}

/// Wakes a parked thread.
struct Unpark {
    thread: Thread,
    /// A nested wait on the same thread can use up the token of `unpark`, but not this.
    is_woken: AtomicBool,
}

impl<T> RunningJob<T> {
    pub(crate) fn new(job: Arc<Job>, result: oneshot::Receiver<(T, usize)>) -> Self {
        Self { job, result }
    }

    /// Waits for the output. Dropping the future cancels the job.
    ///
    /// # Errors
    ///
    /// [`Stopped`]. The output of a stopped job can be incomplete, so it is never returned.
    pub async fn result(mut self) -> Result<T, Stopped> {
        let ended = self.job.unless_stopped(&mut self.result).await?;
        let (output, bytes) = ended.map_err(|_| self.job.stop(Stopped::Failed))?;
        adopt(bytes);
        self.job.reason().map_or(Ok(output), Err)
    }

    /// Waits for a future, such as a message of the job. As cancel-safe as that future.
    ///
    /// # Errors
    ///
    /// [`Stopped`] if the job stops first.
    pub async fn unless_stopped<F: Future>(&self, future: F) -> Result<F::Output, Stopped> {
        self.job.unless_stopped(future).await
    }
}

impl<T> Drop for RunningJob<T> {
    fn drop(&mut self) {
        self.job.stop(Stopped::Canceled);
    }
}

impl Job {
    pub(crate) fn new(scheduler: Scheduler, tenant: &str, class: JobClass) -> Arc<Self> {
        static NEXT_NUMBER: AtomicU64 = AtomicU64::new(0);
        Arc::new(Self {
            scheduler,
            number: NEXT_NUMBER.fetch_add(1, Ordering::Relaxed),
            caller: current()
                .filter(|caller| *caller.tenant == *tenant)
                .map(|caller| caller.number),
            tenant: tenant.into(),
            class,
            time_limit: Mutex::new((Instant::now(), class.time_limit)),
            reason: OnceLock::new(),
            stopped: CancellationToken::new(),
        })
    }

    pub(crate) fn open_account(self: &Arc<Self>) -> Account<'_> {
        self.scheduler.0.memory.open(self)
    }

    /// Stops the job, and returns the first reason that it was stopped for.
    pub(crate) fn stop(&self, reason: Stopped) -> Stopped {
        if self.reason.set(reason).is_ok() {
            if let Some(observer) = &self.scheduler.0.observer
                // Dropping a `RunningJob` also cancels a job that has succeeded.
                && reason != Stopped::Canceled
            {
                observer.stopped(&self.tenant, self.class.name, reason);
            }
            self.stopped.cancel();
        }
        self.reason().unwrap_or(reason)
    }

    pub(crate) fn reason(&self) -> Option<Stopped> {
        self.reason.get().copied()
    }

    pub(crate) fn restart_deadline(&self, limit: Duration) {
        *self.time_limit.lock() = (Instant::now(), limit);
    }

    /// Returns the time until the deadline, if the job may continue.
    pub(crate) fn time_left(&self) -> Result<Duration, Stopped> {
        let ((start, limit), name) = (*self.time_limit.lock(), self.class.time_limit_name);
        let left = limit.saturating_sub(start.elapsed());
        if left.is_zero() {
            self.stop(Stopped::TimedOut { limit, name });
        }
        self.reason().map_or(Ok(left), Err)
    }

    /// Waits for a future in a task, until the job stops.
    pub(crate) async fn unless_stopped<F: Future>(&self, future: F) -> Result<F::Output, Stopped> {
        let mut future = pin!(self.until_signal(future));
        // The job can move its deadline meanwhile.
        loop {
            if let Ok(output) = timeout(self.time_left()?, &mut future).await {
                return output;
            }
        }
    }

    /// Waits for a future on this thread, until the job stops. Unlike Tokio's function, this can be nested.
    pub(crate) fn block_on<F: Future>(&self, future: F) -> Result<F::Output, Stopped> {
        block_on(self.until_signal(future), || self.time_left())?
    }

    async fn until_signal<F: Future>(&self, future: F) -> Result<F::Output, Stopped> {
        let (mut future, mut stopped) = (pin!(future), pin!(self.stopped.cancelled()));
        poll_fn(|context| {
            if stopped.as_mut().poll(context).is_ready() {
                // The job has its reason already, and `stop` returns that one.
                return Poll::Ready(Err(self.stop(Stopped::Canceled)));
            }
            future.as_mut().poll(context).map(Ok)
        })
        .await
    }
}

impl Wake for Unpark {
    fn wake(self: Arc<Self>) {
        self.is_woken.store(true, Ordering::Release);
        self.thread.unpark();
    }
}

/// Polls a future on this thread until it is ready, or `time_left` fails.
pub(crate) fn block_on<F: Future>(
    future: F,
    time_left: impl Fn() -> Result<Duration, Stopped>,
) -> Result<F::Output, Stopped> {
    let unpark = Arc::new(Unpark {
        thread: thread::current(),
        // The first poll must not wait for a wake-up.
        is_woken: AtomicBool::new(true),
    });
    let (mut future, waker) = (pin!(future), Waker::from(Arc::clone(&unpark)));
    loop {
        let left = time_left()?;
        if !unpark.is_woken.swap(false, Ordering::Acquire) {
            thread::park_timeout(left);
        } else if let Poll::Ready(output) = future.as_mut().poll(&mut Context::from_waker(&waker)) {
            return Ok(output);
        }
    }
}
