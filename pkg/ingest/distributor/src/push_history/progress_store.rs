//! The records that have a [`Progress`], in limited memory that tenants share fairly.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use server::recent_requests::DEDUPLICATION_PERIOD;
use telemetry::Expected as _;
use tokio::time::Instant;

use super::conflicts::{Reporter, Summary};
use super::{Progress, PushKey, PushRecord};

/// The memory of all tenants in bytes. A span of a split request takes one. The tenant with the most loses its oldest
/// pushes first.
pub(super) const MAX_BYTES: usize = 32 << 20;

/// How long an incomplete push is kept after its last attempt: the longest period for which generators deduplicate.
pub(super) const INCOMPLETE_LIFE: Duration = Duration::from_secs(600);

/// The interval at which expired pushes are removed.
const SWEEP_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub(super) struct ProgressStore {
    pushes: HashMap<PushKey, StoredProgress>,
    /// Sorted, so that simulations are repeatable.
    tenants: BTreeMap<String, TenantPushes>,
    bytes: usize,
    last_number: u64,
    next_sweep: Option<Instant>,
}

#[derive(Debug)]
pub(super) struct StoredProgress {
    pub(super) progress: Arc<Progress>,
    pub(super) summary: Summary,
    expires_at: Instant,
    /// Higher than that of all earlier records.
    number: u64,
}

#[derive(Debug, Default)]
struct TenantPushes {
    by_expiry: BTreeMap<(Instant, u64), PushKey>,
    bytes: usize,
}

impl ProgressStore {
    pub(super) fn get(&self, key: PushKey, now: Instant) -> Option<&StoredProgress> {
        self.pushes.get(&key).filter(|it| now < it.expires_at)
    }

    pub(super) fn get_mut(&mut self, key: PushKey, now: Instant) -> Option<&mut StoredProgress> {
        self.pushes.get_mut(&key).filter(|it| now < it.expires_at)
    }

    /// Replaces the progress of a push by that of the record, or removes it if the record has none.
    pub(super) fn replace(&mut self, record: PushRecord, reporter: Reporter, now: Instant) {
        let key = record.key();
        if !self.pushes.is_empty() {
            self.remove(key);
            self.sweep(now);
        }
        let life = match record.is_complete() {
            true => DEDUPLICATION_PERIOD,
            false => INCOMPLETE_LIFE,
        };
        let expires_at = now + life.saturating_sub(record.age());
        let summary = Summary::of(&record, reporter);
        let Some(progress) = record.progress else {
            return;
        };
        let bytes = progress.memory_bytes();
        self.make_room(bytes);
        self.last_number += 1;
        self.bytes += bytes;
        let tenant = self.tenants.entry(progress.tenant.clone()).or_default();
        tenant.bytes += bytes;
        tenant.by_expiry.insert((expires_at, self.last_number), key);
        let stored = StoredProgress {
            progress: progress.into(),
            summary,
            expires_at,
            number: self.last_number,
        };
        self.pushes.insert(key, stored);
    }

    fn make_room(&mut self, bytes: usize) {
        while self.bytes + bytes > MAX_BYTES
            && let Some(heaviest) = self.tenants.values().max_by_key(|it| it.bytes)
        {
            // Several go at once, because the search reads all tenants.
            let count = heaviest.by_expiry.len().div_ceil(16);
            for key in Vec::from_iter(heaviest.by_expiry.values().take(count).copied()) {
                self.remove(key);
            }
        }
    }

    fn sweep(&mut self, now: Instant) {
        if self.next_sweep.is_some_and(|next| now < next) {
            return;
        }
        self.next_sweep = Some(now + SWEEP_INTERVAL);
        let tenants = self.tenants.values();
        let expired = tenants.flat_map(|it| it.by_expiry.range(..=(now, u64::MAX)));
        for key in Vec::from_iter(expired.map(|(_, key)| *key)) {
            self.remove(key);
        }
        self.pushes.shrink_to(2 * self.pushes.len());
    }

    fn remove(&mut self, key: PushKey) {
        if let Some(stored) = self.pushes.remove(&key)
            && let Some(tenant) = self.tenants.get_mut(&stored.progress.tenant).expected()
        {
            let bytes = stored.progress.memory_bytes();
            self.bytes -= bytes;
            tenant.bytes -= bytes;
            tenant.by_expiry.remove(&(stored.expires_at, stored.number));
            if tenant.by_expiry.is_empty() {
                self.tenants.remove(&stored.progress.tenant);
            }
        }
    }

    #[cfg(test)]
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }
}

impl StoredProgress {
    /// Returns the time since the record of an incomplete push was made.
    pub(super) fn age(&self, now: Instant) -> Duration {
        INCOMPLETE_LIFE.saturating_sub(self.expires_at - now)
    }
}
