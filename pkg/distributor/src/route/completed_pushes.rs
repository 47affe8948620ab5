//! Remembers completed pushes, so that a retry of one whose response was lost counts once.
//!
//! Generators deduplicate their shares of a retry, but only while they live and the ring splits the
//! push into the same shares. So the distributor itself repeats its response, for the shortest
//! time that generators deduplicate. As nothing is left to do for such a push, one hash of its bytes is
//! all that has to be kept.

use model::{Push, PushOutcome, hash_request};
use parking_lot::Mutex;
use server::recent_requests::{DEDUPLICATION_PERIOD, RecentRequests};
use tokio::time::Instant;
use xxhash_rust::xxh3::xxh3_64;

/// The number of pushes in one generation, which is 1,900 a second for the whole period. Two
/// generations take 12 MB at most.
const MAX_PER_GENERATION: usize = 7 << 15;

/// Pushes whose spans have all been applied by generators.
#[derive(Debug)]
pub(super) struct CompletedPushes {
    created_at: Instant,
    /// `None` if equal pushes are not duplicates.
    recent: Option<Mutex<RecentRequests<PushKey, CompletedPush>>>,
}

/// 96 bits of a hash over a push's bytes and its tenant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct PushKey([u8; 12]);

/// Kept to 8 bytes, as there may be many.
#[derive(Clone, Copy, Debug, Default)]
struct CompletedPush {
    /// Seconds since `created_at`.
    at: u32,
    spans: u32,
}

impl CompletedPushes {
    /// Makes an empty set, which stays empty if `is_enabled` is `false`.
    pub(super) fn new(is_enabled: bool) -> Self {
        let created_at = Instant::now();
        let recent = RecentRequests::new(DEDUPLICATION_PERIOD, MAX_PER_GENERATION, created_at);
        let recent = is_enabled.then(|| Mutex::new(recent));
        Self { created_at, recent }
    }

    /// Returns the key of a push; `None` if it is not to be remembered.
    pub(super) fn key(&self, push: &Push) -> Option<PushKey> {
        // The key does not include `skip_metrics`. Such a push must not hide a later one that wants
        // metrics.
        let is_remembered = self.recent.is_some() && !push.skip_metrics;
        is_remembered.then(|| PushKey::of(push))
    }

    /// Returns the outcome of the completed push with this key, if there was one.
    pub(super) fn outcome(&self, key: PushKey) -> Option<PushOutcome> {
        let push = self.recent.as_ref()?.lock().values(key).next()?;
        // A look-up does not rotate the generations, so the entry can be of any age.
        let age = self.seconds_at(Instant::now()).saturating_sub(push.at);
        (u64::from(age) < DEDUPLICATION_PERIOD.as_secs()).then(|| PushOutcome {
            spans: push.spans.into(),
            ..PushOutcome::default()
        })
    }

    /// Records a completed push. Returns `false` if its outcome does not fit in here, because it
    /// has rejected spans or a message.
    pub(super) fn record(&self, key: Option<PushKey>, outcome: &PushOutcome) -> bool {
        let (Some(key), Some(recent)) = (key, &self.recent) else {
            return true;
        };
        let is_plain = outcome.rejected_spans == 0 && outcome.message.is_empty();
        let Some(spans) = u32::try_from(outcome.spans).ok().filter(|_| is_plain) else {
            return false;
        };
        let now = Instant::now();
        let at = self.seconds_at(now);
        *recent.lock().entry(key, now) = CompletedPush { at, spans };
        true
    }

    fn seconds_at(&self, now: Instant) -> u32 {
        u32::try_from((now - self.created_at).as_secs()).unwrap_or(u32::MAX)
    }
}

impl PushKey {
    fn of(push: &Push) -> Self {
        let tenant = xxh3_64(push.tenant.as_str().as_bytes());
        let hash = hash_request(&push.request, tenant);
        let [key @ .., _, _, _, _] = hash.to_le_bytes();
        Self(key)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use bytes::Bytes;
    use model::TenantId;

    use super::*;

    fn push(tenant: &str, request: impl Into<Bytes>) -> Push {
        Push {
            tenant: TenantId::parse(tenant).unwrap(),
            request: request.into(),
            skip_metrics: false,
        }
    }

    fn spans(spans: u64) -> PushOutcome {
        PushOutcome {
            spans,
            ..PushOutcome::default()
        }
    }

    fn outcome(completed: &CompletedPushes, push: &Push) -> Option<PushOutcome> {
        completed.outcome(completed.key(push)?)
    }

    fn record(completed: &CompletedPushes, push: &Push, outcome: &PushOutcome) -> bool {
        completed.record(completed.key(push), outcome)
    }

    #[tokio::test(start_paused = true)]
    async fn outcome_of_a_push_is_known_for_two_minutes() {
        let completed = CompletedPushes::new(true);
        let one = push("acme", "one");
        assert!(record(&completed, &one, &spans(7)));
        tokio::time::advance(Duration::from_secs(100)).await;
        let two = push("acme", "two");
        assert!(record(&completed, &two, &spans(8)));
        tokio::time::advance(Duration::from_secs(19)).await;
        assert_eq!(outcome(&completed, &one), Some(spans(7)));
        tokio::time::advance(Duration::from_secs(1)).await;
        assert_eq!(outcome(&completed, &one), None);
        // The previous generation is still searched.
        assert!(record(&completed, &push("acme", "three"), &spans(9)));
        assert_eq!(outcome(&completed, &two), Some(spans(8)));
    }

    #[tokio::test]
    async fn push_is_known_by_its_tenant_and_its_bytes() {
        let completed = CompletedPushes::new(true);
        record(&completed, &push("acme", "one"), &spans(7));
        let skipped = Push {
            skip_metrics: true,
            ..push("acme", "one")
        };
        record(
            &completed,
            &Push {
                skip_metrics: true,
                ..push("acme", "skipped")
            },
            &spans(7),
        );
        for push in [
            push("other", "one"),
            push("acme", "two"),
            push("acme", "skipped"),
            skipped,
        ] {
            assert_eq!(outcome(&completed, &push), None, "{push:?}");
        }
    }

    #[tokio::test]
    async fn push_with_rejected_spans_is_not_recorded() {
        let completed = CompletedPushes::new(true);
        let rejected = PushOutcome {
            rejected_spans: 1,
            ..spans(7)
        };
        assert!(!record(&completed, &push("acme", "one"), &rejected));
        assert_eq!(outcome(&completed, &push("acme", "one")), None);
    }

    #[tokio::test]
    async fn nothing_is_recorded_when_disabled() {
        let completed = CompletedPushes::new(false);
        assert!(record(&completed, &push("acme", "one"), &spans(7)));
        assert_eq!(outcome(&completed, &push("acme", "one")), None);
    }

    #[tokio::test(start_paused = true)]
    async fn oldest_pushes_are_removed_when_there_are_too_many() {
        let completed = CompletedPushes::new(true);
        let number = |number: usize| push("acme", number.to_le_bytes().to_vec());
        for each in 0..=2 * MAX_PER_GENERATION {
            record(&completed, &number(each), &spans(1));
        }
        let known = |each| outcome(&completed, &number(each)).is_some();
        let found = [
            0,
            MAX_PER_GENERATION - 1,
            MAX_PER_GENERATION,
            2 * MAX_PER_GENERATION,
        ]
        .map(known);
        assert_eq!(found, [false, false, true, true]);
    }
}
