//! Load shedding under memory pressure: rejects spans of the tenants that use the most memory
//! before the process reaches its limit.

pub(crate) mod cgroup;
mod process_memory;
mod tenant_sizes;

use std::path::Path;
use std::time::{Duration, Instant};

use generator::{Generator, Homes, MemoryUse};
use model::TenantId;
use prometheus_client::metrics::gauge::Gauge;
use scheduler::Scheduler;
use server::MemoryBudget;
use telemetry::{MetricsRegistry, gauge_value};

pub use self::process_memory::ProcessMemory;
use self::tenant_sizes::TenantSizes;
use crate::ShutdownGroup;

/// How often memory use is measured, in total and by tenant.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// How often it is measured above half of the soft threshold. A flood of new series takes about 100
/// MB per second, so a small limit could be exceeded between two normal checks.
const FAST_CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// The memory that a collection takes for each series of its tenant, in bytes: the held samples and the state. It is
/// about twice the size of the series itself.
const COLLECTION_BYTES_PER_SERIES: u64 = 64;

/// How often the limits of the cgroup are read again. That takes several files, so it is rarer than the checks.
const LIMIT_INTERVAL: Duration = Duration::from_secs(1);

/// Metrics about memory, all named `memory_*`.
#[derive(Clone, Debug, Default)]
pub struct MemoryMetrics {
    limit: Gauge,
    resident: Gauge,
    in_flight: Gauge,
    jobs: Gauge,
    throttled_tenants: Gauge,
}

/// Memory limit of the process and the thresholds below it, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct MemoryThresholds {
    /// The configured limit, or 90 % of the available memory.
    limit: u64,
    /// Above this, requests of the largest tenants are rejected, at first only some of them.
    pub(crate) soft: u64,
    /// Above this, all requests are rejected.
    hard: u64,
    /// Maximum for requests in flight.
    in_flight: u64,
}

impl MemoryThresholds {
    fn of(limit: u64) -> Self {
        Self {
            limit,
            soft: limit / 100 * 80,
            hard: limit / 100 * 95,
            in_flight: limit / 8,
        }
    }

    /// Returns the bytes that jobs may use while the rest of the process has `others`. They leave room for pushes in
    /// flight. Their minimum fits between the thresholds, so that pages still work beside too many series.
    fn for_jobs(self, others: u64) -> usize {
        let spare = self.soft.saturating_sub(others + self.in_flight / 2);
        spare.max(self.limit / 16) as usize
    }

    /// Returns memory use relative to the soft threshold. At 1.0 the process starts to reject
    /// requests.
    pub(crate) fn relative_use(self) -> f64 {
        self.part(cgroup::resident(Path::new("/proc")))
    }

    fn part(self, resident: u64) -> f64 {
        resident as f64 / self.soft.max(1) as f64
    }

    /// Returns the bytes below the soft threshold that must stay free to collect the largest tenant.
    ///
    /// In a cluster, that collection must stay below the hard threshold even if pushes have filled their third of the
    /// distance. The copies of these series are still to come, and so may the small tenants of another generator.
    fn for_collection(self, usage_by_tenant: &[(TenantId, u64)], has_homes: bool) -> u64 {
        let series = usage_by_tenant.iter().map(|(_, usage)| *usage).max();
        let distance = self.hard - self.soft;
        let free = if has_homes {
            distance / 3 * 2
        } else {
            distance
        };
        (series.unwrap_or(0) * COLLECTION_BYTES_PER_SERIES).saturating_sub(free)
    }

    /// Returns the share of requests to reject for each tenant while the process has `used` bytes. Only a tenant that
    /// grows must also leave the `room` for a collection.
    fn rejections(self, used: u64, room: u64, sizes: &TenantSizes) -> Vec<(TenantId, f64)> {
        let rates_at = |used| match used > self.soft {
            true => rejection_rates(self.pressure(used), sizes.usage.clone()),
            false => Vec::new(),
        };
        // Both lists have the same order, and this one is shorter.
        let mut without_room = rates_at(used).into_iter();
        let rates = rates_at(used + room).into_iter().filter_map(|with_room| {
            let without_room = without_room.next();
            match sizes.is_growing(&with_room.0) {
                true => Some(with_room),
                false => without_room,
            }
        });
        rates.collect()
    }

    /// Returns the memory pressure: 0 up to the soft threshold, 1 at the hard one.
    fn pressure(self, resident: u64) -> f64 {
        let above = resident.saturating_sub(self.soft) as f64;
        above / self.hard.saturating_sub(self.soft).max(1) as f64
    }
}

impl MemoryMetrics {
    /// Creates and registers the metrics.
    pub fn register(registry: &mut MetricsRegistry) -> Self {
        let registry = registry.sub_registry_with_prefix("memory");
        Self {
            limit: registry.add(
                "limit_bytes",
                "Memory limit of the process: the setting, or 90 % of the available memory",
            ),
            resident: registry.add("resident_bytes", "Resident memory of the process"),
            in_flight: registry.add("in_flight_bytes", "Estimated memory of requests in flight"),
            jobs: registry.add(
                "jobs_bytes",
                "Memory of queries, pages and background jobs of tenants",
            ),
            throttled_tenants: registry.add(
                "throttled_tenants",
                "Tenants whose requests are rejected, all or some, because memory is short",
            ),
        }
    }
}

/// Measures memory and follows its limit until shutdown, and rejects requests while it is short.
pub fn watch(
    memory: ProcessMemory,
    budget: MemoryBudget,
    scheduler: Scheduler,
    generator: Option<Generator>,
    metrics: MemoryMetrics,
    background: &ShutdownGroup,
) {
    let shutdown = background.shutdown.clone();
    metrics.limit.set(gauge_value(memory.limit.bytes()));
    let homes = generator.as_ref().and_then(Generator::homes);
    if let Some(homes) = &homes {
        let (limit, scheduler) = (memory.limit.clone(), scheduler.clone());
        homes.limit_memory(move || MemoryUse {
            used: cgroup::resident(Path::new("/proc")).saturating_sub(memory_of_jobs(&scheduler)),
            limit: limit.bytes() as u64,
        });
    }
    background.tasks.spawn_thread("memory-watch", move || {
        let (mut is_short, mut pause) = (false, CHECK_INTERVAL);
        let (mut sizes, mut known_at) = (TenantSizes::default(), 0);
        let (mut refreshed, mut checked) = (Instant::now(), Instant::now());
        while !shutdown.wait_blocking(pause) {
            if refreshed.elapsed() >= LIMIT_INTERVAL {
                memory.refresh();
                refreshed = Instant::now();
            }
            let thresholds = memory.thresholds();
            let resident = cgroup::resident(Path::new("/proc"));
            pause = if resident > thresholds.soft / 2 {
                FAST_CHECK_INTERVAL
            } else {
                CHECK_INTERVAL
            };
            let jobs = memory_of_jobs(&scheduler);
            let others = resident.saturating_sub(jobs);
            let reserved = homes.as_ref().map_or(0, Homes::reserved_bytes);
            scheduler.set_available_memory(thresholds.for_jobs(others + reserved));
            metrics.jobs.set(gauge_value(jobs));
            // Jobs give way themselves. Tenants with many series are not to blame for them.
            let room =
                |sizes: &TenantSizes| thresholds.for_collection(&sizes.usage, homes.is_some());
            let is_old = |since: Instant| since.elapsed() >= CHECK_INTERVAL;
            // Reading all tenants takes time, so a process of constant size does it only under pressure.
            let has_changed =
                others > thresholds.hard / 3 && others.abs_diff(known_at) > thresholds.limit / 64;
            let lacks_room = others + room(&sizes) > thresholds.soft;
            let now = Instant::now();
            if has_changed || lacks_room && sizes.measured_at.is_none_or(is_old) {
                sizes.measure(generator.as_ref(), now);
                known_at = others;
            }
            let room = room(&sizes);
            let rejection_rates = thresholds.rejections(others, room, &sizes);
            sizes.note_rejections(&rejection_rates, now - std::mem::replace(&mut checked, now));
            budget.set_rejection_rates(&rejection_rates);
            if resident >= thresholds.hard {
                budget.reject_all();
            }
            metrics.limit.set(gauge_value(thresholds.limit));
            metrics.resident.set(gauge_value(resident));
            metrics.in_flight.set(gauge_value(budget.used()));
            metrics
                .throttled_tenants
                .set(gauge_value(rejection_rates.len()));
            // Hysteresis: recovery has a lower threshold, so that the log does not flap.
            let used = if is_short {
                resident + thresholds.soft / 10
            } else {
                others
            };
            let rejects = || !thresholds.rejections(used, room, &sizes).is_empty();
            if is_short != (used > thresholds.soft || rejects()) {
                is_short = !is_short;
                log_change(is_short, thresholds, resident, &rejection_rates);
            }
        }
    });
}

fn memory_of_jobs(scheduler: &Scheduler) -> u64 {
    scheduler.memory_by_tenant().values().sum::<usize>() as u64
}

fn log_change(
    is_short: bool,
    thresholds: MemoryThresholds,
    resident: u64,
    rejection_rates: &[(TenantId, f64)],
) {
    if !is_short {
        tracing::info!(
            resident,
            limit = thresholds.limit,
            "memory is sufficient again"
        );
        return;
    }
    let largest = rejection_rates
        .first()
        .map_or("", |(tenant, _)| tenant.as_str());
    tracing::warn!(
        resident,
        limit = thresholds.limit,
        largest,
        "memory is short: rejecting requests of the tenants that use most of it; clients may retry \
         them"
    );
}

/// Returns the share of requests to reject for each tenant, largest memory users first.
///
/// Only tenants with at least an average share of the total are affected. At a third of the maximum
/// pressure, all their requests are rejected. So the others are spared, as long as the large
/// tenants cause the growth.
fn rejection_rates(
    pressure: f64,
    mut usage_by_tenant: Vec<(TenantId, u64)>,
) -> Vec<(TenantId, f64)> {
    let all: u64 = usage_by_tenant.iter().map(|(_, usage)| usage).sum();
    let tenants = usage_by_tenant.len() as u64;
    usage_by_tenant.retain(|(_, usage)| *usage > 0 && usage.saturating_mul(tenants) >= all);
    usage_by_tenant.sort_by(|(a, more), (b, less)| less.cmp(more).then_with(|| a.cmp(b)));
    let over: u64 = usage_by_tenant.iter().map(|(_, usage)| usage).sum();
    let mut left = over as f64 * 3.0 * pressure;
    let rejection_rates = usage_by_tenant.into_iter().map(|(tenant, usage)| {
        let part = (left / usage as f64).clamp(0.0, 1.0);
        left -= usage as f64;
        (tenant, part)
    });
    rejection_rates
        .take_while(|(_, part)| *part > 0.0)
        .collect()
}

#[cfg(test)]
mod tests;
