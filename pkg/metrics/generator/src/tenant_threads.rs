//! Runs the periodic work of tenants so that a slow tenant delays no other.
//!
//! One thread works for one tenant after the other. If a tenant takes long, it keeps that thread, and a new one
//! continues with the others. So the cause does not matter: many series, long labels, or a lock that a move holds.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::sync::Arc;
use std::time::{Duration, Instant};

use lifecycle::TaskGroup;
use model::TenantId;
use parking_lot::{Condvar, Mutex, MutexGuard};

/// How long other tenants wait for one.
const PATIENCE: Duration = Duration::from_millis(200);

/// The most threads. All tenants are slow if the machine is overloaded, and more threads would not help then.
const MAX_THREADS: usize = 16;

/// The threads of one loop over tenants. The default has none and works in the calling thread, as simulations need.
#[derive(Debug, Default)]
pub struct TenantThreads(Option<Arc<Shared>>);

struct Shared {
    tasks: TaskGroup,
    name: &'static str,
    patience: Duration,
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Default)]
struct State {
    queue: VecDeque<(TenantId, Box<dyn FnOnce() + Send>)>,
    /// The number of the thread that takes work from the queue. All others end after their tenant.
    current: u64,
    has_started: bool,
    /// The tenant of each thread that works, and since when.
    working: BTreeMap<u64, (TenantId, Instant)>,
}

/// One of the threads. It is also dropped after a panic, and if the system cannot start it.
struct Worker {
    shared: Arc<Shared>,
    number: u64,
}

impl TenantThreads {
    /// Starts its threads in `tasks`. After it is dropped, they finish their work and end.
    pub fn new(tasks: &TaskGroup, name: &'static str) -> Self {
        Self::with_patience(tasks, name, PATIENCE)
    }

    fn with_patience(tasks: &TaskGroup, name: &'static str, patience: Duration) -> Self {
        Self(Some(Arc::new(Shared {
            tasks: tasks.clone(),
            name,
            patience,
            state: Mutex::default(),
            changed: Condvar::new(),
        })))
    }

    /// Returns whether earlier work of a tenant still runs. Only [`run`](Self::run) can make this true.
    pub(crate) fn is_busy(&self, tenant: &TenantId) -> bool {
        let shared = self.0.as_ref();
        shared.is_some_and(|shared| shared.state.lock().is_busy(tenant))
    }

    /// Does some work for each of several tenants, in order, and skips those that are busy. Returns when only slow
    /// tenants are left.
    pub(crate) fn run(&mut self, work: Vec<(TenantId, impl FnOnce() + Send + 'static)>) {
        let Some(shared) = self.0.as_ref().filter(|_| !work.is_empty()) else {
            return work.into_iter().for_each(|(_, work)| work());
        };
        let mut state = shared.state.lock();
        for (tenant, work) in work {
            if !state.is_busy(&tenant) {
                state.queue.push_back((tenant, Box::new(work)));
            }
        }
        shared.changed.notify_all();
        while !state.is_done() {
            if !std::mem::replace(&mut state.has_started, true) {
                let worker = Worker {
                    shared: Arc::clone(shared),
                    number: state.current,
                };
                let start = || shared.tasks.spawn_thread(shared.name, || worker.run());
                MutexGuard::unlocked(&mut state, start);
            }
            let pause = shared.patience / 4;
            (shared.changed).wait_while_for(&mut state, |state| !state.is_done(), pause);
            let current = state.working.get(&state.current);
            let is_slow = current.is_some_and(|(_, since)| since.elapsed() >= shared.patience);
            if is_slow && state.working.len() < MAX_THREADS {
                state.replace_thread();
            }
        }
    }
}

impl Drop for TenantThreads {
    fn drop(&mut self) {
        if let Some(shared) = &self.0 {
            shared.state.lock().replace_thread();
            shared.changed.notify_all();
        }
    }
}

impl fmt::Debug for Shared {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.name)
    }
}

impl State {
    fn is_busy(&self, tenant: &TenantId) -> bool {
        self.working.values().any(|(busy, _)| busy == tenant)
    }

    fn is_done(&self) -> bool {
        self.queue.is_empty() && !self.working.contains_key(&self.current)
    }

    fn replace_thread(&mut self) {
        self.current += 1;
        self.has_started = false;
    }
}

impl Worker {
    fn run(self) {
        let mut state = self.shared.state.lock();
        while state.current == self.number {
            let Some((tenant, work)) = state.queue.pop_front() else {
                self.shared.changed.notify_all();
                self.shared.changed.wait(&mut state);
                continue;
            };
            state.working.insert(self.number, (tenant, Instant::now()));
            MutexGuard::unlocked(&mut state, work);
            state.working.remove(&self.number);
        }
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        let mut state = self.shared.state.lock();
        state.working.remove(&self.number);
        if state.current == self.number {
            state.replace_thread();
        }
    }
}

#[cfg(test)]
pub(crate) mod tests;
