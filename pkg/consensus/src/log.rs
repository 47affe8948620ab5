//! The handle through which a process uses the log. It only exchanges data with the node, which runs elsewhere.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::{fmt, io, mem};

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::config::Config;
use crate::discovery::Discovery;
use crate::error::{AnswerError, ProposeError};
use crate::gossip::{Announcement, Founding, Member};
use crate::queue::{Queue, Ticket};
use crate::status::Status;
use crate::table::{Answer, Command};
use crate::thread::{Thread, Transport};

/// One node's access to the replicated log. No method blocks or calls back. Dropping the last clone stops the node.
#[derive(Clone)]
pub struct Log {
    pub(crate) shared: Arc<Shared>,
    /// `None` in a simulation.
    pub(crate) thread: Option<Arc<Thread>>,
}

/// The data between a handle and its node.
pub(crate) struct Shared {
    pub(crate) config: Config,
    pub(crate) discovery: Mutex<Discovery>,
    pub(crate) queue: Mutex<Queue>,
    pub(crate) submitted: Notify,
    pub(crate) answered: Notify,
    /// Wakes the supervisor of the replica, after a change of the log or a stop.
    pub(crate) changed: Notify,
    is_stopping: AtomicBool,
    pub(crate) is_short_of_cpu: AtomicBool,
}

impl Log {
    /// Starts a node on a thread of its own, so that a busy process does not delay its heartbeats.
    ///
    /// A generator creates `file` at once, because a [plan](Self::plan) needs its Raft id. Errors of the disk go to
    /// [`Status::failure`].
    pub fn start(config: Config, file: PathBuf, transport: Arc<dyn Transport>) -> io::Result<Self> {
        let shared = Shared::new(config, rand::random());
        let thread = Some(Arc::new(Thread::start(shared.clone(), file, transport)?));
        Ok(Self { shared, thread })
    }

    /// Answers a [`Transport::call`] of another node, which the caller has authenticated. It is cancel-safe.
    pub async fn answer(&self, request: Bytes) -> Result<Bytes, AnswerError> {
        self.thread
            .as_ref()
            .ok_or(AnswerError::Unavailable)?
            .answer(request)
            .await
    }

    /// Sets the generators and distributors that gossip knows, including this node.
    pub fn set_members(&self, members: Arc<[Member]>) {
        self.shared.discovery.lock().members = members;
    }

    /// Sets whether the process is short of CPU. Then it proposes less often, and as the leader asks all others to.
    pub fn set_short_of_cpu(&self, is_short: bool) {
        self.shared
            .is_short_of_cpu
            .store(is_short, Ordering::Relaxed);
    }

    /// Returns what the node must gossip.
    pub fn announcement(&self) -> Announcement {
        self.shared.discovery.lock().announcement()
    }

    /// Returns leader, voters and lag, as of the last quarter of a second.
    pub fn status(&self) -> Arc<Status> {
        self.shared.discovery.lock().status.clone()
    }

    /// Plans a log that replaces the present one. Returns `None` until most present generators have opened their files.
    pub fn plan(&self, now_ms: i64) -> Option<Founding> {
        self.shared.discovery.lock().plan(now_ms)
    }

    /// Follows a planned log, unless the node has one of the same or a later generation. Gossip spreads it, and any
    /// majority of its first voters starts it.
    pub fn adopt(&self, founding: &Founding) {
        if self.shared.discovery.lock().adopt(founding) {
            self.shared.changed.notify_one();
        }
    }

    /// Queues a command for the log with this [number](crate::LogIdentity::number). It is retried until it times out.
    pub fn submit(&self, log: u64, command: Command) -> Ticket {
        let ticket = self.shared.queue.lock().push(log, command);
        self.shared.submitted.notify_one();
        if self.shared.is_stopping() {
            self.shared.answered.notify_one();
        }
        ticket
    }

    /// Returns the new results. Each ticket gets exactly one, in the order of the tickets.
    pub fn take_answers(&self) -> Vec<(Ticket, Result<Answer, ProposeError>)> {
        mem::take(&mut self.shared.queue.lock().answers)
    }

    /// Waits until there may be new results. It is cancel-safe, and wakes only one caller.
    pub async fn answered(&self) {
        self.shared.answered.notified().await;
    }

    /// Returns whether a node that is [leaving](crate::Standing::Leaving) has given up its seat and its leadership, as
    /// far as others can take them.
    pub fn has_handed_over(&self) -> bool {
        self.shared.discovery.lock().has_handed_over()
    }

    /// Stops the node, and waits until its file is closed.
    pub async fn stop(&self) {
        self.shared.stop();
        if let Some(thread) = &self.thread {
            thread.ended().await;
        }
    }
}

impl fmt::Debug for Log {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_tuple("Log").field(&self.status()).finish()
    }
}

impl Shared {
    pub(crate) fn new(config: Config, seed: u64) -> Arc<Self> {
        Arc::new(Self {
            discovery: Mutex::new(Discovery::new(&config, seed)),
            config,
            queue: Mutex::default(),
            submitted: Notify::new(),
            answered: Notify::new(),
            changed: Notify::new(),
            is_stopping: AtomicBool::new(false),
            is_short_of_cpu: AtomicBool::new(false),
        })
    }

    pub(crate) fn stop(&self) {
        self.is_stopping.store(true, Ordering::Release);
        self.changed.notify_one();
    }

    pub(crate) fn is_stopping(&self) -> bool {
        self.is_stopping.load(Ordering::Acquire)
    }
}
