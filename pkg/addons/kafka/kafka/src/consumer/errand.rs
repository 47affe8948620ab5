//! A recurring blocking call on a thread of its own, with at most one in flight.

use std::time::Duration;

use lifecycle::TaskGroup;
use streams::Now;
use tokio::sync::oneshot::{self, error::TryRecvError};

use super::problem::Problem;

pub(super) struct Errand<T> {
    running: Option<oneshot::Receiver<Result<T, Problem>>>,
    started: Option<Duration>,
    /// The failure of the last call.
    pub(super) problem: Option<Problem>,
}

impl<T> Default for Errand<T> {
    fn default() -> Self {
        Self {
            running: None,
            started: None,
            problem: None,
        }
    }
}

impl<T: Send + 'static> Errand<T> {
    /// Returns whether the last call has ended, and began at least `interval` ago.
    pub(super) fn is_due(&self, interval: Duration, now: Now) -> bool {
        self.running.is_none()
            && self
                .started
                .is_none_or(|started| now.elapsed >= started + interval)
    }

    pub(super) fn start(
        &mut self,
        tasks: &TaskGroup,
        now: Now,
        call: impl FnOnce() -> Result<T, Problem> + Send + 'static,
    ) {
        let (sender, receiver) = oneshot::channel();
        (self.running, self.started) = (Some(receiver), Some(now.elapsed));
        tasks.spawn_thread("kafka-call", move || drop(sender.send(call())));
    }

    /// Returns the result of a successful call, once.
    pub(super) fn take(&mut self) -> Option<T> {
        let received = self.running.as_mut()?.try_recv();
        self.running
            .take_if(|_| !matches!(received, Err(TryRecvError::Empty)));
        let result = received.ok()?;
        self.problem = result.as_ref().err().cloned();
        result.ok()
    }
}
