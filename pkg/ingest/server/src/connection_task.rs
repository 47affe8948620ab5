//! Runs the short requests of an HTTP/2 connection in the connection's own task.
//!
//! A task for each request would wake another thread for each frame, which then has neither the
//! request nor the state of the connection in its cache. Requests that may take long still get a
//! task, with [`leave_connection_task`]. Measurements: `docs/internals/adr/0031-short-pushes-in-the-connection-task.md`.

use std::cell::Cell;
use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::task::AtomicWaker;
use hyper::rt::Executor;
use parking_lot::Mutex;
use tokio::task::yield_now;
use tokio::time::Instant;

use crate::unstarted_requests::UnstartedRequests;

/// How often the connection and its requests are polled before other tasks run. A request needs two
/// rounds: one to read and process it, and one to write its response.
const MAX_ROUNDS: usize = 4;

/// How long these rounds may take. Requests that are due after that get tasks of their own, so that idle
/// cores help a connection with expensive requests.
const MAX_TURN: Duration = Duration::from_millis(1);

thread_local! {
    static PLACE: Cell<Place> = const { Cell::new(Place::OwnTask) };
    /// When the connection that this thread polls has used [`MAX_TURN`].
    static END_OF_TURN: Cell<Option<Instant>> = const { Cell::new(None) };
}

/// The requests that run in the task of one connection.
pub(crate) struct ConnectionTask {
    accepted: AcceptedRequests,
    running: FuturesUnordered<InlineRequest>,
    wakeups: Arc<Wakeups>,
    unstarted: UnstartedRequests,
}

/// The executor for hyper: it keeps new requests until the connection's task polls them.
#[derive(Clone, Default)]
pub(crate) struct AcceptedRequests(Arc<Mutex<Vec<BoxFuture<'static, ()>>>>);

/// Where the request runs that this thread polls at the moment.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Place {
    OwnTask,
    ConnectionTask,
    Leaving,
}

/// A request in the connection's task. Its output is the request itself if that wants to leave.
struct InlineRequest(Option<BoxFuture<'static, ()>>);

/// A waker that wakes the connection's task only while that is not running. Tokio wakes another
/// thread whenever a running task is woken.
#[derive(Default)]
struct Wakeups {
    is_woken: AtomicBool,
    idle_task: AtomicWaker,
}

impl ConnectionTask {
    /// Creates one without requests. `unstarted` spawns the requests that leave.
    pub(crate) fn new(unstarted: UnstartedRequests) -> Self {
        Self {
            accepted: AcceptedRequests::default(),
            running: FuturesUnordered::new(),
            wakeups: Arc::default(),
            unstarted,
        }
    }

    /// Returns the executor for the connection.
    pub(crate) fn executor(&self) -> AcceptedRequests {
        self.accepted.clone()
    }

    /// Runs a connection and its requests until the connection ends. Cancel-safe.
    pub(crate) async fn run<C: Future>(&mut self, mut connection: Pin<&mut C>) -> C::Output {
        let waker = Waker::from(Arc::clone(&self.wakeups));
        poll_fn(|task| {
            let context = &mut Context::from_waker(&waker);
            END_OF_TURN.set(Some(Instant::now() + MAX_TURN));
            for _ in 0..MAX_ROUNDS {
                self.wakeups.begin_round();
                let ended = connection.as_mut().poll(context);
                let has_spawned = self.poll_requests(context);
                if has_spawned {
                    // This thread runs the new task next. The wake-up lets another one take the connection.
                    task.waker().wake_by_ref();
                }
                if ended.is_ready() || has_spawned || self.wakeups.may_sleep(task.waker()) {
                    return ended;
                }
            }
            // Unlike a wake-up, this resumes the task without waking another thread.
            let _pending = pin!(yield_now()).poll(task);
            Poll::Pending
        })
        .await
    }

    /// Polls the requests that are new or were woken. Returns whether one has left.
    fn poll_requests(&mut self, context: &mut Context<'_>) -> bool {
        for request in self.accepted.0.lock().drain(..) {
            self.running.push(InlineRequest(Some(request)));
        }
        let mut has_spawned = false;
        while let Poll::Ready(Some(leaving)) = self.running.poll_next_unpin(context) {
            if let Some(request) = leaving {
                self.unstarted.execute(request);
                has_spawned = true;
            }
        }
        has_spawned
    }
}

/// Moves the calling request to a task of its own, unless it has one. Then it does not delay the other
/// requests of its connection, and can use another core. Cancel-safe.
pub async fn leave_connection_task() {
    poll_fn(|_| match PLACE.get() {
        Place::OwnTask => Poll::Ready(()),
        Place::ConnectionTask | Place::Leaving => {
            PLACE.set(Place::Leaving);
            // No waker is needed, because a new task is always polled.
            Poll::Pending
        }
    })
    .await;
}

/// Polls a request once as a connection's task does, and returns whether it asks to leave. This is for tests
/// of code that must call [`leave_connection_task`].
pub fn asks_to_leave_connection_task(request: impl Future) -> bool {
    PLACE.set(Place::ConnectionTask);
    let _polled = pin!(request).poll(&mut Context::from_waker(Waker::noop()));
    PLACE.replace(Place::OwnTask) == Place::Leaving
}

impl<F: Future<Output = ()> + Send + 'static> Executor<F> for AcceptedRequests {
    fn execute(&self, request: F) {
        self.0.lock().push(Box::pin(request));
    }
}

impl Future for InlineRequest {
    type Output = Option<BoxFuture<'static, ()>>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        if END_OF_TURN.get().is_some_and(|end| end <= Instant::now()) {
            return Poll::Ready(self.0.take());
        }
        PLACE.set(Place::ConnectionTask);
        // As in a task of its own, a panic ends only this request.
        let polled = catch_unwind(AssertUnwindSafe(|| {
            self.0.as_mut().map(|it| it.as_mut().poll(context))
        }));
        match (polled, PLACE.replace(Place::OwnTask)) {
            (Ok(Some(Poll::Pending)), Place::Leaving) => Poll::Ready(self.0.take()),
            (Ok(Some(Poll::Pending)), _) => Poll::Pending,
            _ => Poll::Ready(None),
        }
    }
}

impl Wakeups {
    fn begin_round(&self) {
        drop(self.idle_task.take());
        // Unlike a store, the swap synchronizes with the wake-up that it clears.
        self.is_woken.swap(false, Ordering::AcqRel);
    }

    /// Returns whether nothing was woken in this round. Then the next wake-up goes to `task`.
    fn may_sleep(&self, task: &Waker) -> bool {
        if self.is_woken.load(Ordering::Acquire) {
            return false;
        }
        self.idle_task.register(task);
        // Another thread may have woken it just before.
        !self.is_woken.load(Ordering::Acquire)
    }
}

impl Wake for Wakeups {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.is_woken.store(true, Ordering::Release);
        self.idle_task.wake();
    }
}

#[cfg(test)]
mod tests;
