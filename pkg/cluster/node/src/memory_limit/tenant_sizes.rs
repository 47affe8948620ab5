//! The sizes of tenants, and which of them grow.
//!
//! The room for a collection is kept by stopping growth. Rejecting a tenant of constant size would gain none of it.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use generator::Generator;
use model::TenantId;

/// How long a tenant must keep its size, while its requests are accepted, until it has stopped growing.
const GROWTH_TIME: Duration = Duration::from_secs(10);

/// How long all requests of a growing tenant are rejected until it may show that it has stopped. It gets one such
/// chance, because a flood would add series with each.
const RETRY_TIME: Duration = Duration::from_secs(30);

/// The part of its series that a tenant must add to grow, as a divisor.
const GROWTH_DIVISOR: u64 = 64;

/// The last measurement of all tenants.
#[derive(Debug, Default)]
pub(super) struct TenantSizes {
    /// The memory use of each tenant, as its number of series and waiting spans. Both take about the same memory.
    pub(super) usage: Vec<(TenantId, u64)>,
    pub(super) measured_at: Option<Instant>,
    growth: HashMap<TenantId, Growth>,
}

/// The size of a tenant.
#[derive(Clone, Copy, Debug)]
pub(super) struct TenantSize {
    /// Its series, also those that this process counts for its home.
    pub(super) series: u64,
    /// Its waiting spans. They are no growth, because they come and go with its accepted requests.
    pub(super) waiting_spans: u64,
    /// Whether this process has its series, rather than only counts for its home.
    pub(super) has_series: bool,
}

#[derive(Debug)]
struct Growth {
    /// The lowest size since its last growth.
    base: TenantSize,
    /// The rest of the [`GROWTH_TIME`].
    left: Duration,
    /// How long all its requests were rejected since it last showed that it had stopped growing.
    rejected: Duration,
    /// The last measurement after which some of its requests were rejected.
    rejected_at: Option<Instant>,
}

impl TenantSizes {
    /// Measures the tenants of a generator.
    pub(super) fn measure(&mut self, generator: Option<&Generator>, now: Instant) {
        let loads = generator.map(Generator::tenant_loads).unwrap_or_default();
        let homes = generator.and_then(Generator::homes);
        let sizes = loads.into_iter().map(|(tenant, load)| {
            let as_helper = homes.as_ref().map_or(0, |it| it.helper_series(&tenant));
            let size = TenantSize {
                series: load.active_series + as_helper,
                waiting_spans: load.waiting_spans,
                has_series: load.active_series > 0,
            };
            (tenant, size)
        });
        self.update(sizes.collect(), now);
    }

    pub(super) fn update(&mut self, sizes: Vec<(TenantId, TenantSize)>, now: Instant) {
        let elapsed = now.duration_since(self.measured_at.replace(now).unwrap_or(now));
        let mut before = std::mem::take(&mut self.growth);
        self.usage.clear();
        for (tenant, size) in sizes {
            // Series that arrive with a restart or a move are no growth.
            let known = before.remove(&tenant);
            let known = known.filter(|it| it.base.has_series == size.has_series);
            let mut growth = known.unwrap_or(Growth {
                base: size,
                left: Duration::ZERO,
                rejected: Duration::ZERO,
                rejected_at: None,
            });
            if size.series > growth.base.series + growth.base.series / GROWTH_DIVISOR {
                (growth.base, growth.left) = (size, GROWTH_TIME);
            }
            // Series that expire during a rejection return after it, which is no growth.
            if growth.rejected_at.is_none_or(|at| now >= at + GROWTH_TIME) {
                growth.base.series = growth.base.series.min(size.series);
                growth.rejected = Duration::ZERO;
            }
            if !growth.left.is_zero() && growth.left <= elapsed {
                growth.rejected = Duration::ZERO;
            }
            // The growth may be as old as the previous measurement.
            growth.left = growth.left.saturating_sub(elapsed);
            self.usage
                .push((tenant.clone(), size.series + size.waiting_spans));
            self.growth.insert(tenant, growth);
        }
    }

    pub(super) fn is_growing(&self, tenant: &TenantId) -> bool {
        let growth = self.growth.get(tenant);
        growth.is_some_and(|it| !it.left.is_zero())
    }

    /// Notes the rejection rates of a time. A tenant that cannot send has not shown that it has stopped growing.
    pub(super) fn note_rejections(&mut self, rates: &[(TenantId, f64)], time: Duration) {
        for (tenant, rate) in rates {
            let Some(growth) = self.growth.get_mut(tenant) else {
                continue;
            };
            growth.rejected_at = self.measured_at;
            if *rate >= 1.0 && !growth.left.is_zero() {
                let is_first = growth.rejected < RETRY_TIME;
                growth.rejected += time;
                growth.left = match is_first && growth.rejected >= RETRY_TIME {
                    true => Duration::ZERO,
                    false => growth.left + time,
                };
            }
        }
    }
}
