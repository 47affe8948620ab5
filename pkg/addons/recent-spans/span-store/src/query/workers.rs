//! The threads of a query.

use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;

use super::{QueryError, QueryRunner};
use crate::buffer_pool;

impl QueryRunner {
    /// Calls `work` with each item on several threads. Returns the state of each thread.
    pub(super) fn for_each<'a, T: Sync, S: Send>(
        &self,
        items: &'a [T],
        start: impl Fn() -> S + Sync,
        work: impl Fn(&mut S, &'a T) -> Result<(), QueryError> + Sync,
    ) -> Result<Vec<S>, QueryError> {
        let next = AtomicUsize::new(0);
        let work_through = |thread: usize| {
            let mut state = start();
            // Each thread has columns of its own. A query should not fail because there are many cores.
            while (thread == 0 || scheduler::free_bytes() >= self.bytes_per_thread)
                && let Some(item) = items.get(next.fetch_add(1, Ordering::Relaxed))
            {
                scheduler::checkpoint()?;
                work(&mut state, item)?;
            }
            Ok(state)
        };
        let states = Mutex::new(Vec::new());
        let affordable = scheduler::free_bytes() / self.bytes_per_thread;
        scheduler::on_threads(items.len().min(self.threads).min(affordable), &|thread| {
            let state = work_through(thread);
            buffer_pool::clear();
            if state.is_err() {
                // The others have nothing to do anymore.
                next.store(items.len(), Ordering::Relaxed);
            }
            states.lock().push(state);
        })?;
        states.into_inner().into_iter().collect()
    }
}
