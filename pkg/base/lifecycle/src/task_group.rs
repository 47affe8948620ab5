//! A group of named tasks and threads: its owner can wait for their end, and panics are logged.

use std::any::Any;
use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use futures_util::FutureExt as _;
use tokio::sync::watch;
use tokio::time::timeout;

/// The long-lived tasks and threads of one owner, which joins them before it ends.
///
/// Clones share the group. A panic ends only its own task, and is logged as an error with the name
/// of the task.
#[derive(Clone, Debug, Default)]
pub struct TaskGroup(watch::Sender<Running>);

/// The number of running tasks and threads, by name.
type Running = BTreeMap<&'static str, usize>;

/// Counts one task as running until it is dropped.
struct Entry {
    group: TaskGroup,
    name: &'static str,
}

impl TaskGroup {
    /// Creates an empty group.
    pub fn new() -> Self {
        Self::default()
    }

    /// Runs a future as a task on the current Tokio runtime.
    pub fn spawn(&self, name: &'static str, work: impl Future<Output = ()> + Send + 'static) {
        let entry = self.enter(name);
        #[allow(
            clippy::disallowed_methods,
            reason = "the one place that starts tasks, so that all are named and joined"
        )]
        tokio::spawn(async move {
            let _entry = entry;
            if let Err(panic) = AssertUnwindSafe(work).catch_unwind().await {
                report(name, &*panic);
            }
        });
    }

    /// Runs a function on an operating-system thread of its own.
    ///
    /// For work that computes for long or blocks. The thread has the name of the task. If the
    /// system cannot start a thread, that is logged, and nothing runs.
    pub fn spawn_thread(&self, name: &'static str, work: impl FnOnce() + Send + 'static) {
        let entry = self.enter(name);
        let started = std::thread::Builder::new()
            .name(name.to_owned())
            .spawn(move || {
                let _entry = entry;
                if let Err(panic) = catch_unwind(AssertUnwindSafe(work)) {
                    report(name, &*panic);
                }
            });
        if let Err(error) = started {
            tracing::error!(task = name, %error, "cannot start thread");
        }
    }

    /// Returns the number of running tasks and threads.
    pub fn running(&self) -> usize {
        self.0.borrow().values().sum()
    }

    /// Waits until all tasks and threads have ended, for at most `deadline`.
    ///
    /// Returns the sorted names of those that are still running; they are not stopped. Cancel-safe.
    pub async fn join(&self, deadline: Duration) -> Vec<&'static str> {
        let mut changes = self.0.subscribe();
        let all_ended = changes.wait_for(|running| running.values().all(|count| *count == 0));
        if timeout(deadline, all_ended).await.is_ok() {
            return Vec::new();
        }
        let running = self.0.borrow();
        let names = running.iter().flat_map(|(name, count)| vec![*name; *count]);
        names.collect()
    }

    fn enter(&self, name: &'static str) -> Entry {
        self.0
            .send_modify(|running| *running.entry(name).or_default() += 1);
        let group = self.clone();
        Entry { group, name }
    }
}

impl Drop for Entry {
    fn drop(&mut self) {
        self.group
            .0
            .send_modify(|running| *running.entry(self.name).or_default() -= 1);
    }
}

fn report(name: &'static str, panic: &(dyn Any + Send)) {
    let message = panic
        .downcast_ref::<&str>()
        .copied()
        .or_else(|| panic.downcast_ref::<String>().map(String::as_str))
        .unwrap_or("panic without a message");
    tracing::error!(task = name, panic = message, "task panicked");
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn join_names_what_still_runs_at_the_deadline() {
        let group = TaskGroup::new();
        let (stop, stopped) = oneshot::channel::<()>();
        group.spawn("quick", async {});
        group.spawn("slow", std::future::pending());
        group.spawn("asked", async {
            let _ = stopped.await;
        });
        stop.send(()).unwrap();
        assert_eq!(group.join(Duration::from_secs(5)).await, ["slow"]);
    }

    #[tokio::test]
    async fn join_waits_for_threads_and_for_work_of_clones() {
        let group = TaskGroup::new();
        let (stop, stopped) = std::sync::mpsc::channel::<()>();
        group.spawn_thread("thread", move || {
            let _ = stopped.recv();
        });
        group.clone().spawn("task", async move {
            drop(stop);
        });
        assert_eq!(group.running(), 2);
        assert!(group.join(Duration::from_secs(60)).await.is_empty());
        assert_eq!(group.running(), 0);
    }

    #[tokio::test]
    async fn panic_ends_its_task_alone() {
        let group = TaskGroup::new();
        let (sender, receiver) = oneshot::channel();
        group.spawn("broken", async { panic!("boom") });
        group.spawn_thread("broken-thread", || panic!("{} {}", "formatted", 1));
        group.spawn("healthy", async move {
            tokio::task::yield_now().await;
            sender.send(5).unwrap();
        });
        assert!(group.join(Duration::from_secs(60)).await.is_empty());
        assert_eq!(receiver.await.unwrap(), 5);
    }
}
