//! A token bucket that limits how often a tenant may change its settings. Each change writes log
//! lines and an object in a store that all tenants share.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use model::TenantId;
use parking_lot::Mutex;

/// Time between changes in the long run.
const INTERVAL: Duration = Duration::from_secs(1);

/// Number of changes that are allowed at once.
pub(super) const BURST: u32 = 200;

/// For each tenant, the time at which its bucket is full again.
#[derive(Debug, Default)]
pub(super) struct ChangeRateLimiter {
    full_at: HashMap<TenantId, Instant>,
    /// Number of tenants after the last cleanup. Full buckets are removed when the map has doubled.
    size_after_cleanup: usize,
}

/// A token for one change. Dropping it returns the token, unless the change was made.
#[derive(Debug)]
pub(crate) struct ChangePermit {
    rate_limiter: Arc<Mutex<ChangeRateLimiter>>,
    tenant: TenantId,
    is_used: bool,
}

impl ChangePermit {
    /// Takes a token, or returns how long the tenant has to wait for one.
    pub(super) fn take(
        rate_limiter: &Arc<Mutex<ChangeRateLimiter>>,
        tenant: &TenantId,
    ) -> Result<Self, Duration> {
        rate_limiter.lock().take(tenant, Instant::now())?;
        Ok(Self {
            rate_limiter: Arc::clone(rate_limiter),
            tenant: tenant.clone(),
            is_used: false,
        })
    }

    /// Uses up the token, because the change was made.
    pub(crate) fn use_up(mut self) {
        self.is_used = true;
    }
}

impl Drop for ChangePermit {
    fn drop(&mut self) {
        if !self.is_used {
            self.rate_limiter.lock().give_back(&self.tenant);
        }
    }
}

impl ChangeRateLimiter {
    fn take(&mut self, tenant: &TenantId, now: Instant) -> Result<(), Duration> {
        if self.full_at.len() > 2 * self.size_after_cleanup + 100 {
            self.full_at.retain(|_, full_at| *full_at > now);
            self.size_after_cleanup = self.full_at.len();
        }
        let most = now + INTERVAL * (BURST - 1);
        let full_at = self.full_at.entry(tenant.clone()).or_insert(now);
        if *full_at > most {
            return Err(*full_at - most);
        }
        *full_at = now.max(*full_at) + INTERVAL;
        Ok(())
    }

    fn give_back(&mut self, tenant: &TenantId) {
        if let Some(full_at) = self.full_at.get_mut(tenant) {
            *full_at -= INTERVAL;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_tenant_has_its_own_burst_and_refill() {
        let mut rate_limiter = ChangeRateLimiter::default();
        let [busy, other] = ["busy", "other"].map(|id| TenantId::parse(id).unwrap());
        let start = Instant::now();
        for _ in 0..BURST {
            assert_eq!(rate_limiter.take(&busy, start), Ok(()));
        }
        assert_eq!(rate_limiter.take(&busy, start), Err(INTERVAL));
        assert_eq!(rate_limiter.take(&other, start), Ok(()));
        let next = start + INTERVAL;
        assert_eq!(rate_limiter.take(&busy, next), Ok(()));
        assert_eq!(
            rate_limiter.take(&busy, next + INTERVAL / 2),
            Err(INTERVAL / 2)
        );
    }

    #[test]
    fn returns_the_permit_of_a_rejected_change() {
        let rate_limiter: Arc<Mutex<ChangeRateLimiter>> = Arc::default();
        let tenant = TenantId::parse("busy").unwrap();
        let full_at = || rate_limiter.lock().full_at[&tenant];
        let first = ChangePermit::take(&rate_limiter, &tenant).unwrap();
        let after_one = full_at();
        let second = ChangePermit::take(&rate_limiter, &tenant).unwrap();
        assert_eq!(full_at(), after_one + INTERVAL);
        drop(second);
        assert_eq!(full_at(), after_one);
        first.use_up();
        assert_eq!(full_at(), after_one);
    }

    #[test]
    fn forgets_idle_tenants() {
        let mut rate_limiter = ChangeRateLimiter::default();
        let start = Instant::now();
        for number in 0..1_000 {
            let tenant = TenantId::parse(&format!("t{number}")).unwrap();
            assert_eq!(
                rate_limiter.take(&tenant, start + 2 * INTERVAL * number),
                Ok(())
            );
        }
        assert!(
            rate_limiter.full_at.len() < 200,
            "{}",
            rate_limiter.full_at.len()
        );
    }
}
