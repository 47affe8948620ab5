//! The times of a tenant's collections. They are the same on every node, so a tenant keeps its
//! rhythm when it moves, and distributors know which spans a crash loses. A generator with many
//! tenants collects up to 250 ms later.

use std::time::Duration;

use xxhash_rust::xxh3::xxh3_64;

use crate::tenant::TenantId;

/// Returns the time of the tenant's first collection after `now_ms`, in milliseconds since the Unix
/// epoch. Each tenant has a fixed offset within its interval, so that collections are spread over time.
pub fn next_collection_ms(tenant: &TenantId, interval: Duration, now_ms: i64) -> i64 {
    let interval_ms = i64::try_from(interval.as_millis()).map_or(i64::MAX, |millis| millis.max(1));
    let phase = xxh3_64(tenant.as_str().as_bytes()) % interval_ms.unsigned_abs();
    next_after(now_ms, interval_ms, phase as i64)
}

/// Returns the first time after `now_ms` that is `phase` into an interval.
fn next_after(now_ms: i64, interval_ms: i64, phase: i64) -> i64 {
    let into = (now_ms - phase).rem_euclid(interval_ms);
    now_ms.saturating_add(interval_ms - into)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn next_time_keeps_the_phase() {
        for (now_ms, want) in [(100, 105), (104, 105), (105, 120), (119, 120)] {
            assert_eq!(next_after(now_ms, 15, 0), want);
        }
        assert_eq!(next_after(100, 15, 7), 112);
        assert_eq!(next_after(112, 15, 7), 127);
    }
}
