//! The memory limit of the process, and the shares of its components. Without a setting, it follows the cgroup.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use generator::ActivityMemory;
use lifecycle::TaskGroup;
use scheduler::{AdjustableLimit, CpuQuota, MemoryLimit, Scheduler, SchedulerConfig, StopObserver};
use server::{CpuFairQueue, MemoryBudget};
use settings::ByteSize;

use super::{MemoryThresholds, cgroup};

/// The assumed memory in bytes if neither cgroup nor machine can be read.
const FALLBACK_MEMORY: u64 = 1 << 30;

/// The memory that the process may use. Clones share it.
#[derive(Clone, Debug)]
pub struct ProcessMemory {
    /// The configured limit, or 90 % of the available memory.
    pub limit: MemoryLimit,
    /// The memory of the cgroup or machine; `None` with a configured limit.
    available: Option<AdjustableLimit>,
}

impl ProcessMemory {
    /// Takes the limit from the setting. 0 means the limit of the cgroup or machine.
    pub fn new(setting: ByteSize) -> Self {
        if setting != ByteSize::default() {
            return Self {
                limit: setting.as_usize().into(),
                available: None,
            };
        }
        let available =
            AdjustableLimit::new(read_available(None).unwrap_or(FALLBACK_MEMORY) as usize);
        Self {
            limit: available.limit().map(|bytes| bytes / 10 * 9),
            available: Some(available),
        }
    }

    /// Reads the limit of the cgroup again, unless a limit is configured.
    pub(super) fn refresh(&self) {
        let previous = self.limit.bytes();
        if let Some(available) = &self.available
            && let Some(bytes) = read_available(Some(available.limit().bytes() as u64))
        {
            available.set(bytes as usize);
        }
        let limit = self.limit.bytes();
        if limit != previous {
            tracing::info!(previous, limit, "the memory limit has changed");
        }
    }

    /// Returns the thresholds of the current limit.
    pub(crate) fn thresholds(&self) -> MemoryThresholds {
        MemoryThresholds::of(self.limit.bytes() as u64)
    }

    /// Creates the memory budget for requests in flight, with a fair queue for CPU time. `tasks`
    /// and `max_client_wait` are as in [`CpuFairQueue::new`].
    pub fn budget(&self, tasks: TaskGroup, max_client_wait: Option<Duration>) -> MemoryBudget {
        let in_flight = |bytes: usize| MemoryThresholds::of(bytes as u64).in_flight as usize;
        MemoryBudget::with_cpu_queue(
            self.limit.map(in_flight),
            CpuFairQueue::new(tasks, read_cpu_quota(), max_client_wait),
        )
    }

    /// Creates the scheduler for the jobs of tenants. They share two fifths of the limit.
    pub fn scheduler(&self, observer: Arc<dyn StopObserver>) -> Scheduler {
        Scheduler::new(SchedulerConfig {
            cpu_quota: read_cpu_quota(),
            memory: self.limit.map(|bytes| bytes / 5 * 2),
            observer: Some(observer),
            ..SchedulerConfig::default()
        })
    }

    /// Creates the limits for the history of the web pages. It can grow after requests are rejected, so it must fit
    /// between the thresholds.
    pub fn history(&self, wanted_bytes: usize) -> ActivityMemory {
        ActivityMemory::with_ceiling(
            self.limit.map(move |bytes| wanted_bytes.min(bytes / 16)),
            self.limit.map(|bytes| bytes / 8),
        )
    }
}

fn read_available(previous: Option<u64>) -> Option<u64> {
    cgroup::available_memory(Path::new("/proc"), Path::new("/sys/fs/cgroup"), previous)
}

fn read_cpu_quota() -> Option<CpuQuota> {
    cgroup::processor_quota(Path::new("/proc"), Path::new("/sys/fs/cgroup"))
}
