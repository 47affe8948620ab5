//! The memory pool of all jobs, with the wound-wait rule against deadlocks.
//!
//! If memory is short, the youngest job of the tenant that has the most must give way. Another job that needs the memory
//! stops it. If it needs more itself, it waits.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;

use crate::job::Job;
use crate::{MemoryLimit, Stopped};

/// The bytes that each tenant and each background job gets, however full the pool is. Stopping a smaller job would not help.
const GUARANTEED_BYTES: usize = 1 << 20;

#[derive(Debug)]
pub(crate) struct MemoryPool {
    capacity: MemoryLimit,
    /// The part of the capacity for one tenant. The rest lets other tenants start without waiting.
    pub(crate) tenant_limit: MemoryLimit,
    state: Mutex<State>,
}

/// The memory of a job. Dropping this returns it to the pool.
pub(crate) struct Account<'a>(&'a MemoryPool, u64);

#[derive(Debug)]
struct State {
    /// The memory that the process can spare now, in bytes. It can exceed the capacity.
    available: usize,
    /// The running jobs by their numbers.
    jobs: HashMap<u64, Usage>,
}

#[derive(Debug)]
struct Usage {
    job: Arc<Job>,
    bytes: usize,
}

impl MemoryPool {
    pub(crate) fn new(capacity: MemoryLimit) -> Self {
        let state = Mutex::new(State {
            available: usize::MAX,
            jobs: HashMap::new(),
        });
        Self {
            tenant_limit: capacity.map(|bytes| bytes / 4 * 3),
            capacity,
            state,
        }
    }

    fn available(&self, state: &State) -> usize {
        state.available.min(self.capacity.bytes())
    }

    pub(crate) fn set_available(&self, bytes: usize) {
        self.state.lock().available = bytes;
    }

    pub(crate) fn by_tenant(&self) -> HashMap<Arc<str>, usize> {
        by_tenant(self.state.lock().jobs.values())
    }

    pub(crate) fn jobs(&self) -> Vec<Arc<Job>> {
        let state = self.state.lock();
        state
            .jobs
            .values()
            .map(|usage| Arc::clone(&usage.job))
            .collect()
    }

    pub(crate) fn open(&self, job: &Arc<Job>) -> Account<'_> {
        let usage = Usage {
            job: Arc::clone(job),
            bytes: 0,
        };
        self.state.lock().jobs.insert(job.number, usage);
        Account(self, job.number)
    }

    /// Records memory that a job has already allocated or freed.
    pub(crate) fn settle(&self, job: &Job, bytes: isize) {
        if let Some(usage) = self.state.lock().jobs.get_mut(&job.number) {
            // A job also frees memory of other threads, such as its request.
            usage.bytes = usage.bytes.saturating_add_signed(bytes);
        }
    }

    /// Returns the bytes that a job could reserve without a conflict.
    pub(crate) fn free_bytes(&self, job: &Job) -> usize {
        let state = self.state.lock();
        let (own, all) = totals(job, state.jobs.values());
        self.tenant_limit
            .bytes()
            .saturating_sub(own)
            .min(self.available(&state).saturating_sub(all))
    }

    /// Reserves more memory for a job, and returns whether that succeeded. If not, it may have stopped another job, so
    /// the caller tries again.
    pub(crate) fn try_reserve(&self, job: &Job, bytes: usize) -> Result<bool, Stopped> {
        let state = &mut *self.state.lock();
        let (limit_bytes, available) = (self.tenant_limit.bytes(), self.available(state));
        let held = state.jobs.get(&job.number).map_or(0, |usage| usage.bytes);
        // The caller keeps its memory until this job ends, so neither waiting nor a retry would help.
        let caller = job.caller.and_then(|caller| state.jobs.get(&caller));
        let with_caller = held + caller.map_or(0, |usage| usage.bytes);
        if with_caller.saturating_add(bytes) > limit_bytes {
            return Err(job.stop(Stopped::TooLarge { limit_bytes }));
        }
        let fits = |(own, all): (usize, usize)| {
            own + bytes <= GUARANTEED_BYTES
                || own + bytes <= limit_bytes && all + bytes <= available
        };
        let is_guaranteed = job.class.is_background && held + bytes <= GUARANTEED_BYTES;
        if is_guaranteed || fits(totals(job, state.jobs.values())) {
            state
                .jobs
                .entry(job.number)
                .and_modify(|usage| usage.bytes += bytes);
            return Ok(true);
        }
        // If the job would not fit alone, stopping others is useless. The pool may grow again.
        if !fits((held, held)) {
            return Ok(false);
        }
        // Stopped jobs are about to free their memory.
        let staying = state
            .jobs
            .values()
            .filter(|usage| usage.job.reason().is_none());
        if fits(totals(job, staying.clone())) {
            return Ok(false);
        }
        let mut tenants = by_tenant(staying.clone());
        *tenants.entry(Arc::clone(&job.tenant)).or_default() += bytes;
        let candidates = staying.filter(|usage| usage.bytes > GUARANTEED_BYTES);
        let candidates = candidates.map(|usage| &*usage.job).chain([job]);
        let victim = candidates.max_by_key(|job| {
            (
                tenants.get(&job.tenant),
                !job.class.is_background,
                job.number,
            )
        });
        if let Some(victim) = victim.filter(|victim| victim.number != job.number) {
            victim.stop(Stopped::OutOfMemory);
        }
        Ok(false)
    }
}

impl Account<'_> {
    pub(crate) fn bytes(&self) -> usize {
        self.0
            .state
            .lock()
            .jobs
            .get(&self.1)
            .map_or(0, |usage| usage.bytes)
    }
}

impl Drop for Account<'_> {
    fn drop(&mut self) {
        self.0.state.lock().jobs.remove(&self.1);
    }
}

/// Returns the bytes of a job's tenant, and those of all tenants.
fn totals<'a>(job: &Job, usages: impl Iterator<Item = &'a Usage> + Clone) -> (usize, usize) {
    let own = usages
        .clone()
        .filter(|usage| usage.job.tenant == job.tenant);
    (
        own.map(|usage| usage.bytes).sum(),
        usages.map(|usage| usage.bytes).sum(),
    )
}

fn by_tenant<'a>(usages: impl Iterator<Item = &'a Usage>) -> HashMap<Arc<str>, usize> {
    let mut tenants = HashMap::new();
    for usage in usages {
        *tenants.entry(Arc::clone(&usage.job.tenant)).or_default() += usage.bytes;
    }
    tenants
}
