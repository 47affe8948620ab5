//! The limits that a distributor applies to requests: a tenant's rate, by a leaky bucket, the length
//! of its attributes, and the memory of all requests in flight.

mod leaky_bucket;

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use model::TenantId;
use overrides::{IngestionConfig, Overrides, RateStrategy, TenantConfig};
use parking_lot::{Mutex, RwLock};
use server::MemoryBudget;

use self::leaky_bucket::BucketFull;
pub(crate) use self::leaky_bucket::LeakyBucket;
use crate::config::DistributorConfig;

/// The largest number of tenants with their own bucket.
///
/// Clients can send any tenant id unless a proxy or `authentication` checks it, so without this
/// limit they could fill the memory.
const MAX_TENANTS: usize = 20_000;

/// The least time between two removals of empty buckets, below the capacity and at it.
const SWEEP_INTERVAL: Duration = Duration::from_secs(60);
const FULL_SWEEP_INTERVAL: Duration = Duration::from_secs(1);

/// The longest retry delay sent to a client. With a very low rate it would be long, and the limit
/// may be raised meanwhile.
const MAX_RETRY_AFTER: Duration = Duration::from_secs(60);

/// The limits of all tenants. Clones share them.
#[derive(Clone, Debug)]
pub struct Limits(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    overrides: Overrides,
    budget: MemoryBudget,
    /// The retry delay sent to rate-limited clients; `None` for the time until their push fits.
    retry_after: Option<Duration>,
    /// The number by which global rates are divided.
    live_distributors: AtomicU64,
    /// For tenants without a limit of their own.
    max_attribute_bytes: u64,
    tenants: RwLock<Tenants>,
}

/// A push that is above a limit of its tenant.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LimitError {
    /// The tenant has sent too much in a short time. A retry can succeed.
    #[error(
        "RATE_LIMITED: a push of {bytes} bytes is over the tenant's limit of {rate} bytes a second \
         (ingestion.rate_limit_bytes, with a burst of {burst})"
    )]
    RateLimited {
        /// The decompressed size of the push in bytes.
        bytes: u64,
        /// The bytes per second that this distributor accepts from the tenant.
        rate: u64,
        /// The bytes that it accepts at once.
        burst: u64,
        /// The time until the push fits; `None` if `retry_info_enabled` of the tenant is `false`.
        retry_after: Option<Duration>,
    },
    /// The push is larger than the burst, so that it can never be accepted.
    #[error(
        "RATE_LIMITED: a push of {bytes} bytes is larger than the tenant's burst of {burst} bytes, and \
         is never accepted: send fewer spans in a request, or raise ingestion.burst_size_bytes"
    )]
    LargerThanBurst {
        /// The decompressed size of the push in bytes.
        bytes: u64,
        /// The bytes that are accepted at once.
        burst: u64,
    },
}

/// The buckets by tenant.
#[derive(Debug)]
struct Tenants {
    by_id: HashMap<TenantId, Arc<Mutex<LeakyBucket>>>,
    /// The bucket that all tenants beyond the capacity share.
    other: Arc<Mutex<LeakyBucket>>,
    capacity: usize,
    last_sweep: Instant,
}

impl Limits {
    /// Makes limits that follow the tenants' current settings. `budget` is the memory that requests
    /// in flight share.
    pub fn new(overrides: Overrides, budget: MemoryBudget, config: &DistributorConfig) -> Self {
        Self::with_capacity(overrides, budget, config, MAX_TENANTS, Instant::now())
    }

    fn with_capacity(
        overrides: Overrides,
        budget: MemoryBudget,
        config: &DistributorConfig,
        capacity: usize,
        now: Instant,
    ) -> Self {
        let retry_after = config.retry_after_on_resource_exhausted;
        Self(Arc::new(Inner {
            overrides,
            budget,
            retry_after: (!retry_after.is_zero()).then_some(retry_after),
            live_distributors: AtomicU64::new(1),
            max_attribute_bytes: config.max_attribute_bytes(),
            tenants: RwLock::new(Tenants {
                by_id: HashMap::new(),
                other: Arc::new(Mutex::new(LeakyBucket::new(now))),
                capacity,
                last_sweep: now,
            }),
        }))
    }

    /// Sets the number of live distributors in the cluster, by which global rates are divided. 0
    /// counts as 1. Default: 1.
    pub fn set_live_distributors(&self, count: u64) {
        let count = count.max(1);
        self.0.live_distributors.store(count, Ordering::Relaxed);
    }

    /// Returns the current settings of a tenant.
    pub(crate) fn tenant_config(&self, tenant: &TenantId) -> Arc<TenantConfig> {
        self.0.overrides.for_tenant(tenant)
    }

    /// Returns whether the forwarders of a tenant are known.
    pub(crate) fn are_destinations_known(&self, tenant: &TenantId) -> bool {
        self.0.overrides.are_destinations_known(tenant)
    }

    /// Returns the memory that requests in flight share.
    pub(crate) fn budget(&self) -> &MemoryBudget {
        &self.0.budget
    }

    /// Returns the largest size of keys and text values of attributes, in bytes.
    pub(crate) fn max_attribute_bytes(&self, limits: &IngestionConfig) -> usize {
        let max = match limits.max_attribute_bytes {
            0 => self.0.max_attribute_bytes,
            limit => limit,
        };
        usize::try_from(max).unwrap_or(usize::MAX)
    }

    /// Takes an admitted push of `bytes` bytes out of the tenant's rate again.
    pub(crate) fn refund(&self, tenant: &TenantId, bytes: u64) {
        self.0.bucket(tenant, Instant::now()).lock().remove(bytes);
    }

    /// Counts a push of `bytes` bytes towards the tenant's rate.
    ///
    /// # Errors
    ///
    /// [`LimitError`] if it is above the limit. It is not counted then.
    pub(crate) fn admit(
        &self,
        tenant: &TenantId,
        limits: &IngestionConfig,
        bytes: u64,
        now: Instant,
    ) -> Result<(), LimitError> {
        let burst = limits.burst_size_bytes;
        let rate = distributor_rate(
            limits.rate_strategy,
            limits.rate_limit_bytes,
            self.0.live_distributors.load(Ordering::Relaxed),
        );
        if bytes > burst {
            return Err(LimitError::LargerThanBurst { bytes, burst });
        }
        let bucket = self.0.bucket(tenant, now);
        let result = bucket.lock().add(now, bytes, rate, burst);
        result.map_err(|BucketFull { wait }| LimitError::RateLimited {
            bytes,
            rate,
            burst,
            retry_after: limits
                .retry_info_enabled
                .then(|| self.0.retry_after.unwrap_or(wait.min(MAX_RETRY_AFTER))),
        })
    }
}

/// Returns the rate that one distributor accepts. Only the rate is divided and not the burst, as in
/// Tempo.
fn distributor_rate(strategy: RateStrategy, rate: u64, live_distributors: u64) -> u64 {
    match strategy {
        RateStrategy::Local => rate,
        RateStrategy::Global => rate / live_distributors,
    }
}

impl Inner {
    fn bucket(&self, tenant: &TenantId, now: Instant) -> Arc<Mutex<LeakyBucket>> {
        if let Some(known) = self.tenants.read().by_id.get(tenant) {
            return Arc::clone(known);
        }
        let mut tenants = self.tenants.write();
        tenants.sweep_if_due(now);
        // Another push may have added the tenant between the two locks.
        if tenants.by_id.len() >= tenants.capacity && !tenants.by_id.contains_key(tenant) {
            return Arc::clone(&tenants.other);
        }
        let bucket = tenants
            .by_id
            .entry(tenant.clone())
            .or_insert_with(|| Arc::new(Mutex::new(LeakyBucket::new(now))));
        Arc::clone(bucket)
    }
}

impl Tenants {
    /// Removes empty buckets, which are the same as new ones.
    ///
    /// A push that is about to use a bucket holds a clone of it, and no clone can be made while the
    /// map is locked.
    fn sweep_if_due(&mut self, now: Instant) {
        let interval = match self.by_id.len() >= self.capacity {
            true => FULL_SWEEP_INTERVAL,
            false => SWEEP_INTERVAL,
        };
        if now.saturating_duration_since(self.last_sweep) < interval {
            return;
        }
        self.last_sweep = now;
        self.by_id
            .retain(|_, bucket| Arc::strong_count(bucket) > 1 || !bucket.lock().is_empty(now));
    }
}

#[cfg(test)]
mod tests;
