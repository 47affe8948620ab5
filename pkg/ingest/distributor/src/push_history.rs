//! A replicated cache of recent pushes, so that a client's retry counts once at any distributor.
//!
//! A generator recognizes only the bytes that it got itself. If a generator is silent, or the tenant's generators have
//! changed, a retry would be split into other shares. So each distributor records what became of a push, and sends its
//! records to the other distributors. A retry of a complete push gets the same response, and that of an incomplete one
//! continues from its record. docs/internals/adr/0073-slow-is-not-dead.md has the reasons and limits.

mod conflicts;
mod progress_store;
mod record;
mod record_log;
mod replication;
mod settled_parts;

use std::sync::Arc;
use std::time::Duration;

use model::PushOutcome;
use parking_lot::Mutex;
use prost::{DecodeError, Message as _};
use server::recent_requests::{DEDUPLICATION_PERIOD, RecentRequests};
use tokio::sync::Notify;
use tokio::time::Instant;

use self::conflicts::{Reporter, Summary};
use self::progress_store::ProgressStore;
use self::record::PushRecords;
pub(crate) use self::record::{Progress, PushKey, PushRecord, ShareRecord};
use self::record_log::RecordLog;
pub(crate) use self::record_log::Urgency;
pub use self::replication::RECORD_PUSHES;
pub(crate) use self::settled_parts::SettledParts;
use crate::metrics::TenantMetrics;

/// The number of complete pushes in one generation, which is 1,900 a second for the whole period. Two generations take
/// 26 MB at most.
const MAX_PER_GENERATION: usize = 7 << 15;

/// The recent pushes of all distributors, as far as this one knows them. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct PushHistory(Arc<Shared>);

/// What is known of an earlier attempt of a push.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum EarlierAttempt {
    /// Generators have applied all spans, with this response.
    Complete(PushOutcome),
    /// Some spans are not applied, or in doubt.
    Incomplete {
        progress: Arc<Progress>,
        origin: u16,
        version: u32,
        age: Duration,
    },
}

#[derive(Debug, Default)]
struct Shared {
    state: Mutex<State>,
    /// Wakes the replication.
    has_urgent: Notify,
    /// Wakes the pushes that wait for the replication.
    has_replicated: Notify,
}

#[derive(Debug)]
struct State {
    created_at: Instant,
    complete: RecentRequests<PushKey, CompletePush>,
    /// Incomplete pushes, and complete ones whose response has more than a number of spans.
    detailed: ProgressStore,
    /// The own records, for the other distributors.
    log: RecordLog,
}

/// A complete push.
#[derive(Clone, Debug, Default)]
struct CompletePush {
    /// The end of its life, in seconds since `created_at`.
    expires_at: u32,
    summary: Summary,
}

impl PushHistory {
    /// Adds the records in a call of [`RECORD_PUSHES`].
    ///
    /// # Errors
    ///
    /// [`DecodeError`] if the message is malformed. Nothing is added then.
    pub fn receive(&self, message: &[u8]) -> Result<(), DecodeError> {
        let now = Instant::now();
        for record in PushRecords::decode(message)?.records {
            // Pushes wait for this lock, so it is not held for the whole message.
            self.0.state.lock().merge(record, Reporter::new(), now);
        }
        Ok(())
    }

    /// Returns the last known attempt of a push. After a stall of this process, it first waits for the records that
    /// it has missed. Cancel-safe.
    pub(crate) async fn find(&self, key: PushKey) -> Option<EarlierAttempt> {
        let current_at = {
            let (mut state, now) = (self.0.state.lock(), Instant::now());
            match state.log.outdated_until(now) {
                None => return state.find(key, now),
                Some(time) => time,
            }
        };
        tokio::time::sleep_until(current_at).await;
        self.0.state.lock().find(key, Instant::now())
    }

    /// Adds a record of this distributor.
    pub(crate) fn record(
        &self,
        record: PushRecord,
        urgency: Urgency,
        metrics: &Arc<TenantMetrics>,
    ) {
        self.add(record, urgency, Arc::downgrade(metrics));
    }

    fn add(&self, record: PushRecord, urgency: Urgency, reporter: Reporter) {
        let (mut state, now) = (self.0.state.lock(), Instant::now());
        state.log.append(&record, urgency, now);
        state.merge(record, reporter, now);
        drop(state);
        if urgency == Urgency::AtOnce {
            self.0.has_urgent.notify_one();
        }
    }
}

impl Default for State {
    fn default() -> Self {
        let created_at = Instant::now();
        Self {
            created_at,
            complete: RecentRequests::new(DEDUPLICATION_PERIOD, MAX_PER_GENERATION, created_at),
            detailed: ProgressStore::default(),
            log: RecordLog::default(),
        }
    }
}

impl State {
    fn find(&self, key: PushKey, now: Instant) -> Option<EarlierAttempt> {
        let detailed = self.detailed.get(key, now);
        if let Some(complete) = self.find_complete(key, now) {
            let response = detailed.and_then(|it| it.progress.response());
            return Some(EarlierAttempt::Complete(response.unwrap_or(PushOutcome {
                spans: complete.summary.spans.into(),
                ..PushOutcome::default()
            })));
        }
        let stored = detailed.filter(|it| it.progress.response.is_none())?;
        Some(EarlierAttempt::Incomplete {
            progress: Arc::clone(&stored.progress),
            origin: stored.summary.origin,
            version: stored.summary.version.into(),
            age: stored.age(now),
        })
    }

    fn find_complete(&self, key: PushKey, now: Instant) -> Option<CompletePush> {
        // A look-up does not rotate the generations, so the entry can be of any age.
        let push = self.complete.values(key).next()?;
        (self.seconds_at(now) < push.expires_at).then_some(push)
    }

    /// Adds a record unless a complete or later one is known.
    fn merge(&mut self, record: PushRecord, reporter: Reporter, now: Instant) {
        let key = record.key();
        let new = Summary::of(&record, reporter.clone());
        // A record can arrive again, or after one that continues it.
        let is_outdated =
            |known: &Summary| known.continues(&new) && !record.is_complete() && !new.is_own();
        if let Some(mut known) = self.find_complete(key, now) {
            if !is_outdated(&known.summary) && known.summary.report_conflict(&new) {
                *self.complete.entry(key, now) = known;
            }
            return;
        }
        if let Some(known) = self.detailed.get_mut(key, now)
            && known.progress.response.is_none()
            && !new.continues(&known.summary)
        {
            if is_outdated(&known.summary) {
                return;
            }
            known.summary.report_conflict(&new);
            let is_later = match known.progress.shares.is_empty() {
                true => new.version >= known.summary.version,
                false => new.version > known.summary.version,
            };
            if !record.is_complete() && !is_later {
                return;
            }
        }
        if record.is_complete() {
            let life = DEDUPLICATION_PERIOD.saturating_sub(record.age());
            *self.complete.entry(key, now) = CompletePush {
                expires_at: self.seconds_at(now + life),
                summary: new,
            };
        }
        self.detailed.replace(record, reporter, now);
    }

    fn seconds_at(&self, now: Instant) -> u32 {
        u32::try_from((now - self.created_at).as_secs()).unwrap_or(u32::MAX)
    }
}

#[cfg(test)]
mod tests;
