//! Deduplicates pushes: recognizes the bytes of a push that was applied before, so that a client's
//! retry is counted once.
//!
//! Each tenant has its own memory of pushes, so a flood of one tenant cannot displace those of
//! another. docs/internals/adr/0014-deduplicate-pushes.md has measurements.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use hashbrown::HashTable;
use model::{ClusterSeed, PushOutcome, hash_request};
use parking_lot::Mutex;
use registry::KeyHasher;
use telemetry::Expected as _;

use self::applied_pushes::Queue;

mod applied_pushes;

/// The shortest and longest time after a push for which its bytes are recognized, in seconds. Between
/// them it is the tenant's slack, because the spans of a retry would count again until then. An
/// OpenTelemetry Collector retries for five minutes.
const MIN_WINDOW_SECONDS: u32 = 120;
const MAX_WINDOW_SECONDS: u32 = 600;

/// The maximum number of pushes to remember for all tenants together. This is enough for 8,700 per
/// second in the shortest window, and takes about 25 MB.
const MAX_PUSHES: usize = 1 << 20;

/// The number of pushes that a tenant can always remember, even if others have used up the shared
/// capacity. This is enough for 8 per second.
const GUARANTEED_PUSHES: usize = 1 << 10;

/// The number of parts of the index. Each part is small enough for a small allocation, because a large
/// one would keep the neighboring memory of requests resident: see docs/internals/adr/0010-mimalloc.md.
const INDEX_PARTS: usize = 8;

/// The number of pushes to forget before the lock is released for a moment.
const FORGET_BATCH: usize = 1 << 10;

/// The number of pushes in a state. Each copy of the state repeats them.
const MAX_TRANSFERRED_PUSHES: usize = 1 << 14;

/// The size of a push in a state: its key, its number of spans and its time.
const PUSH_BYTES: usize = 5 * size_of::<u32>();

/// Remembers the pushes of one tenant.
#[derive(Debug)]
pub(crate) struct PushDeduplicator {
    capacity: SharedCapacity,
    /// A secret of this process.
    own_seed: u64,
    /// Replaces `own_seed` if hashes move to other processes with a state.
    seed: Option<ClusterSeed>,
    known: Mutex<KnownPushes>,
}

/// The outcome of an earlier copy of a push.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EarlierPush {
    /// A copy was applied, with this response.
    Applied(PushOutcome),
    /// A copy is being applied at the moment and may still fail.
    BeingApplied,
}

/// A push that is being applied. Dropping it means that the push has failed, so a retry will be
/// applied.
#[derive(Debug)]
pub(crate) struct PendingPush<'a> {
    deduplicator: &'a PushDeduplicator,
    key: Option<PushKey>,
}

/// Counts the remembered pushes of all tenants of a process. Clones share the count.
#[derive(Clone, Debug, Default)]
pub(crate) struct SharedCapacity(Arc<AtomicUsize>);

/// 96 bits of a keyed hash of a push's bytes. Even with a million remembered pushes, only one in
/// 10^22 pushes is mistaken for another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct PushKey([u32; 3]);

#[derive(Debug, Default)]
struct KnownPushes {
    /// The tenant's `ingestion_time_range_slack`.
    slack: Duration,
    /// The pushes that are being applied: at most one for each thread that pushes.
    pending: Vec<PushKey>,
    applied: Queue,
    /// For each key, the push's number in `applied`. The key determines the part.
    index: [HashTable<u32>; INDEX_PARTS],
}

/// An applied push. It takes only 16 bytes, because there can be a million of them.
#[derive(Clone, Copy, Debug)]
struct Applied {
    key: PushKey,
    spans: u32,
}

impl PushDeduplicator {
    /// Creates an empty memory that shares its capacity with the other tenants. It hashes pushes as
    /// all generators with the seed do; without one, as only this process does.
    pub(crate) fn new(capacity: SharedCapacity, seed: Option<ClusterSeed>) -> Self {
        Self {
            capacity,
            own_seed: KeyHasher::new().key(b"pushes").low_bits(),
            seed,
            known: Mutex::default(),
        }
    }

    /// Sets the tenant's slack, which decides how long pushes are remembered.
    pub(crate) fn set_slack(&self, slack: Duration) {
        self.known.lock().slack = slack;
    }

    /// Starts a push, which the caller has to apply now. An empty push is always new.
    ///
    /// # Errors
    ///
    /// The earlier copy, if the push is not new.
    pub(crate) fn begin(
        &self,
        request: &[u8],
        now_unix_nanos: u64,
    ) -> Result<PendingPush<'_>, EarlierPush> {
        // Hashing reads the whole request, so it comes before the lock that the tenant's pushes share.
        let key = self.key(request);
        if let Some(key) = key {
            let mut known = self.known.lock();
            if let Some(earlier) = known.find_earlier(key, now_unix_nanos) {
                return Err(earlier);
            }
            // Under the same lock as the search, so that only one of two concurrent copies is applied.
            known.pending.push(key);
        }
        Ok(PendingPush {
            deduplicator: self,
            key,
        })
    }

    /// Returns the earlier copy of a push that will not be applied.
    pub(crate) fn find_earlier(&self, request: &[u8], now_unix_nanos: u64) -> Option<EarlierPush> {
        let key = self.key(request)?;
        self.known.lock().find_earlier(key, now_unix_nanos)
    }

    /// Returns the key of a push; `None` if it is empty.
    fn key(&self, request: &[u8]) -> Option<PushKey> {
        (!request.is_empty()).then(|| match self.seed {
            Some(seed) => PushKey::new(seed.hash_push(request)),
            None => PushKey::new(hash_request(request, self.own_seed)),
        })
    }

    /// Forgets pushes that are too old, and frees memory.
    pub(crate) fn forget(&self, now_unix_nanos: u64) {
        let now = seconds(now_unix_nanos);
        // The lock is released after each batch, because pushes wait for it.
        loop {
            let mut known = self.known.lock();
            let forgotten = known.forget(now, FORGET_BATCH, &self.capacity);
            self.capacity.give_back(forgotten);
            if forgotten < FORGET_BATCH {
                known.shrink();
                return;
            }
        }
    }

    /// Returns whether no push is remembered.
    pub(crate) fn is_empty(&self) -> bool {
        let known = self.known.lock();
        known.pending.is_empty() && known.applied.len() == 0
    }

    /// Returns the newest pushes, for the tenant's next home or process, which then gets the retries of clients.
    pub(crate) fn export(&self) -> Vec<u8> {
        let known = self.known.lock();
        let mut bytes = Vec::new();
        for (push, at) in known.applied.newest(MAX_TRANSFERRED_PUSHES) {
            let [a, b, c] = push.key.0;
            bytes.extend(
                [a, b, c, push.spans, at]
                    .into_iter()
                    .flat_map(u32::to_le_bytes),
            );
        }
        bytes
    }

    /// Remembers pushes that another generator with the same seed has applied.
    pub(crate) fn import(&self, bytes: &[u8], now_unix_nanos: u64) {
        let now = seconds(now_unix_nanos);
        let mut known = self.known.lock();
        let (pushes, _) = bytes.as_chunks::<PUSH_BYTES>();
        for push in pushes.iter().take(MAX_TRANSFERRED_PUSHES) {
            let mut numbers = push.as_chunks().0.iter().copied().map(u32::from_le_bytes);
            let [a, b, c, spans, at] = [(); 5].map(|()| numbers.next().unwrap_or_default());
            let key = PushKey([a, b, c]);
            if is_recent(at, now, known.window_seconds()) && known.find(key, now).is_none() {
                let outcome = PushOutcome {
                    spans: spans.into(),
                    ..PushOutcome::default()
                };
                self.capacity.take();
                // The other clock may be ahead. The queue is ordered by time, so all later pushes would get that
                // time, too.
                known.remember(key, at.min(now), &outcome);
            }
        }
    }
}

impl PendingPush<'_> {
    /// Records that the push was applied, with its response.
    pub(crate) fn applied(mut self, outcome: &PushOutcome, now_unix_nanos: u64) {
        if outcome.spans == 0 {
            return;
        }
        let Some(key) = self.key.take() else {
            return;
        };
        let PushDeduplicator {
            capacity, known, ..
        } = self.deduplicator;
        let mut known = known.lock();
        known.pending.retain(|pending| *pending != key);
        let now = seconds(now_unix_nanos);
        // Forgetting up to two pushes for each new one keeps outdated ones from piling up.
        capacity.give_back(known.forget(now, 2, capacity));
        // A tenant makes room from its own pushes, so that a flood cannot evict those of others.
        if known.applied.len() >= GUARANTEED_PUSHES && capacity.is_full() {
            capacity.give_back(known.forget_oldest());
        }
        capacity.take();
        known.remember(key, now, outcome);
    }
}

impl Drop for PendingPush<'_> {
    fn drop(&mut self) {
        if let Some(key) = self.key {
            let mut known = self.deduplicator.known.lock();
            known.pending.retain(|pending| *pending != key);
        }
    }
}

impl Drop for PushDeduplicator {
    fn drop(&mut self) {
        self.capacity.give_back(self.known.get_mut().applied.len());
    }
}

impl KnownPushes {
    fn window_seconds(&self) -> u32 {
        let slack = u32::try_from(self.slack.as_secs()).unwrap_or(u32::MAX);
        slack.clamp(MIN_WINDOW_SECONDS, MAX_WINDOW_SECONDS)
    }

    fn find_earlier(&mut self, key: PushKey, now_unix_nanos: u64) -> Option<EarlierPush> {
        if self.pending.contains(&key) {
            return Some(EarlierPush::BeingApplied);
        }
        let outcome = self.find(key, seconds(now_unix_nanos));
        outcome.map(EarlierPush::Applied)
    }

    /// Returns the response to the push with this key, if it was applied recently.
    fn find(&mut self, key: PushKey, now: u32) -> Option<PushOutcome> {
        let (applied, window) = (&self.applied, self.window_seconds());
        let matches = |number: &u32| applied.get(*number).is_some_and(|a| a.key == key);
        let part = self.index.get_mut(key.part()).expected()?;
        let entry = part.find_entry(key.hash(), matches).ok()?;
        let number = *entry.get();
        if is_recent(applied.at(number).expected()?, now, window) {
            return applied.outcome(number).expected();
        }
        // The push will be applied again and gets a new number.
        entry.remove();
        None
    }

    fn remember(&mut self, key: PushKey, now: u32, outcome: &PushOutcome) {
        let number = self.applied.push(key, now, outcome);
        let hash_of = hasher(&self.applied);
        if let Some(part) = self.index.get_mut(key.part()).expected() {
            part.insert_unique(key.hash(), number, hash_of);
        }
    }

    /// Forgets up to `most` pushes that are too old, and returns their number.
    fn forget(&mut self, now: u32, most: usize, capacity: &SharedCapacity) -> usize {
        // Most retries come soon. The old pushes of one tenant must not take the place of the new
        // ones of another.
        let window = match capacity.is_half_full() {
            true => MIN_WINDOW_SECONDS,
            false => self.window_seconds(),
        };
        let mut forgotten = 0;
        while forgotten < most
            && self
                .applied
                .at(self.applied.first)
                .is_some_and(|at| !is_recent(at, now, window))
        {
            forgotten += self.forget_oldest();
        }
        forgotten
    }

    fn forget_oldest(&mut self) -> usize {
        let number = self.applied.first;
        let Some(oldest) = self.applied.get(number) else {
            return 0;
        };
        // The search is by number, because `find` may have removed this entry, and a later push may have the same
        // key.
        if let Some(part) = self.index.get_mut(oldest.key.part())
            && let Ok(entry) = part.find_entry(oldest.key.hash(), |other| *other == number)
        {
            entry.remove();
        }
        self.applied.pop();
        1
    }

    fn shrink(&mut self) {
        for part in &mut self.index {
            let wanted = part.len() * 2;
            if part.capacity() / 4 > wanted {
                part.shrink_to(wanted, hasher(&self.applied));
            }
        }
    }
}

fn hasher(applied: &Queue) -> impl Fn(&u32) -> u64 {
    |number| {
        applied
            .get(*number)
            .expected()
            .map_or(0, |it| it.key.hash())
    }
}

impl PushKey {
    fn new(hash: u128) -> Self {
        Self([hash as u32, (hash >> 32) as u32, (hash >> 64) as u32])
    }

    /// Uses the last third of the key, because the hash is made of the other two.
    fn part(self) -> usize {
        let [_, _, c] = self.0;
        c as usize % INDEX_PARTS
    }

    /// Any two thirds of the key are a good hash, because the key is one itself.
    fn hash(self) -> u64 {
        let [a, b, _] = self.0;
        u64::from(a) | u64::from(b) << 32
    }
}

impl SharedCapacity {
    fn take(&self) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }

    fn give_back(&self, pushes: usize) {
        self.0.fetch_sub(pushes, Ordering::Relaxed);
    }

    fn is_half_full(&self) -> bool {
        self.0.load(Ordering::Relaxed) >= MAX_PUSHES / 2
    }

    fn is_full(&self) -> bool {
        self.0.load(Ordering::Relaxed) >= MAX_PUSHES
    }
}

/// Returns whether a push that was applied at `at` is within a window at `now`, all in seconds.
fn is_recent(at: u32, now: u32, window: u32) -> bool {
    now.saturating_sub(at) <= window
}

fn seconds(unix_nanos: u64) -> u32 {
    u32::try_from(unix_nanos / 1_000_000_000).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests;
