//! The last use of all tokens, as one object in the store. A write keeps the later of two times, so nodes can repeat
//! and reorder writes. See docs/internals/adr/0081-use-of-tokens.md.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use document_store::{PATCH_ATTEMPTS, PutError, Store, StoreError, Stored, back_off, blocking};
use lifecycle::Shutdown;
use model::{Clock, TenantId};
use serde::{Deserialize, Serialize};
use telemetry::error_chain;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep, timeout};

/// The released name of this module in logs and their filters.
const LOG_TARGET: &str = "spanmill_overrides::accounts::last_use";

const FORMAT: u32 = 1;

/// The age of a saved time from which a later use is worth a write, in seconds.
const PRECISION_SECONDS: i64 = 300;

/// The time for which a token stays that the writer does not know, in seconds. Its issue may not have arrived there.
const GRACE_SECONDS: u64 = 86_400;

/// The interval of checks for unsaved use, and the time for which a read is cached.
const INTERVAL: Duration = Duration::from_secs(5);

/// The pause after a write for each token. It limits a node's writes to about 1 kB/s, up to 8,000 tokens.
const PAUSE_PER_TOKEN: Duration = Duration::from_millis(30);

/// The longest pause after a write, and the pause after a failed one.
const MAX_PAUSE: Duration = Duration::from_secs(240);

/// Timeout for a read and for the write at shutdown. Neither is worth a long wait.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Seconds since the Unix epoch, by the fingerprint of a token.
pub(crate) type LastUses = BTreeMap<u64, i64>;

/// A choice among the tokens that a process knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TokenScope {
    /// The tokens that had a request. The periodic check for unsaved use reads only these.
    Used,
    /// All tokens. A write reads them to remove former tokens from the stored object.
    All,
}

/// Reads and writes the object.
#[derive(Debug)]
pub(crate) struct LastUseStore {
    store: Store,
    clock: Clock,
    /// The end and the result of the last read. The object has all tenants, so it is too large to read for each list.
    cached: Mutex<Option<(Instant, Option<Arc<LastUses>>)>>,
}

#[derive(Serialize, Deserialize)]
struct Object {
    format: u32,
    tokens: LastUses,
}

#[derive(Deserialize)]
struct Header {
    format: u32,
}

impl LastUseStore {
    pub(crate) fn new(store: &Store, clock: Clock) -> Self {
        Self {
            store: store.clone().of_token_use(),
            clock,
            cached: Mutex::default(),
        }
    }

    /// Returns the saved times; `None` if they cannot be read.
    pub(crate) async fn read(&self) -> Option<Arc<LastUses>> {
        let mut cached = self.cached.lock().await;
        if let Some((end, uses)) = &*cached
            && end.elapsed() < INTERVAL
        {
            return uses.clone();
        }
        let loaded = timeout(TIMEOUT, self.load())
            .await
            .unwrap_or(Err(StoreError::TimedOut));
        if let Err(error) = &loaded {
            tracing::warn!(target: LOG_TARGET, error = %error_chain(error), "cannot read the last use of tokens from the store");
        }
        let uses = loaded.ok().map(|(_, uses)| Arc::new(uses));
        *cached = Some((Instant::now(), uses.clone()));
        uses
    }

    /// Saves the times of `own` until shutdown, and then once more.
    pub(crate) async fn run(&self, own: impl Fn(TokenScope) -> LastUses, shutdown: &Shutdown) {
        let mut saved = LastUses::new();
        let save_forever = async {
            loop {
                // Nodes that start together should not write together.
                sleep(INTERVAL.mul_f64(rand::random_range(0.5..1.5))).await;
                let pause = self.save(&own, &mut saved, PRECISION_SECONDS).await;
                sleep(pause).await;
            }
        };
        tokio::select! {
            () = save_forever => {}
            () = shutdown.requested() => {}
        }
        if timeout(TIMEOUT, self.save(&own, &mut saved, 0))
            .await
            .is_err()
        {
            tracing::warn!(
                target: LOG_TARGET,
                "the store does not respond, so the use of tokens in the last minutes is not saved"
            );
        }
    }

    /// Writes if a token was used after its saved time, and that is `min_age` seconds old. Returns the pause.
    async fn save(
        &self,
        own: impl Fn(TokenScope) -> LastUses,
        saved: &mut LastUses,
        min_age: i64,
    ) -> Duration {
        let now = self.clock.corrected_millis() / 1_000;
        let is_due = own(TokenScope::Used).iter().any(|(token, used)| {
            let saved = saved.get(token).copied().unwrap_or(0);
            *used > saved && now.saturating_sub(saved) >= min_age
        });
        if !is_due {
            return Duration::ZERO;
        }
        match Box::pin(self.merge(&own(TokenScope::All), now)).await {
            Ok(merged) => {
                *saved = merged;
                PAUSE_PER_TOKEN.mul_f64(saved.len() as f64).min(MAX_PAUSE)
            }
            Err(error) => {
                tracing::warn!(target: LOG_TARGET, error = %error_chain(&error), "cannot write the last use of tokens to the store; lists show earlier times until a retry succeeds");
                MAX_PAUSE
            }
        }
    }

    /// Raises the stored times, removes those of former tokens, and returns the result.
    async fn merge(&self, own: &LastUses, now: i64) -> Result<LastUses, StoreError> {
        for attempt in 0..PATCH_ATTEMPTS {
            back_off(attempt).await;
            let (stored, mut tokens) = self.load().await?;
            // A time from a clock that was far ahead would hide all later use.
            tokens.retain(|token, used| {
                now.abs_diff(*used) < GRACE_SECONDS || (*used < now && own.contains_key(token))
            });
            for (token, used) in own.iter().filter(|(_, used)| **used > 0) {
                let known = tokens.entry(*token).or_default();
                *known = (*known).max(*used);
            }
            let object = Object {
                format: FORMAT,
                tokens,
            };
            let bytes = serde_json::to_vec(&object).map_err(invalid)?;
            if stored.as_ref().is_some_and(|it| it.bytes == bytes) {
                return Ok(object.tokens);
            }
            match self.store.put(&key()?, stored.as_ref(), bytes.into()).await {
                Ok(()) => return Ok(object.tokens),
                Err(PutError::Changed) => {}
                Err(PutError::Store(error)) => return Err(error),
            }
        }
        Err(StoreError::Contended)
    }

    async fn load(&self) -> Result<(Option<Stored>, LastUses), StoreError> {
        let stored = self.store.get(&key()?).await?;
        let bytes = stored
            .as_ref()
            .map(|it| it.bytes.clone())
            .unwrap_or_default();
        Ok((stored, blocking(move || decode(&bytes)).await?))
    }
}

/// Decodes the object. A damaged one counts as empty, so that the next write replaces it.
fn decode(bytes: &[u8]) -> Result<LastUses, StoreError> {
    if let Ok(Header { format }) = serde_json::from_slice(bytes)
        && format != FORMAT
    {
        return Err(invalid(format!("unknown format {format}")));
    }
    Ok(serde_json::from_slice::<Object>(bytes)
        .map(|it| it.tokens)
        .unwrap_or_default())
}

/// Returns the key of the object. The store's keys have the syntax of tenant ids.
fn key() -> Result<TenantId, StoreError> {
    TenantId::parse("tokens").map_err(invalid)
}

fn invalid(why: impl std::fmt::Display) -> StoreError {
    StoreError::Record(format!("of the last use of tokens is invalid: {why}"))
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use document_store::config::StoreConfig;
    use rand::rngs::StdRng;
    use rand::{RngExt as _, SeedableRng as _};

    use super::*;

    const START: i64 = 1_800_000_000;

    fn open() -> (tempfile::TempDir, LastUseStore) {
        let directory = tempfile::tempdir().unwrap();
        let store = Store::new(&StoreConfig::default(), directory.path()).unwrap();
        (directory, LastUseStore::new(&store, Clock::manual(0)))
    }

    #[tokio::test]
    async fn forall_requests_and_restarts_the_store_is_at_most_five_minutes_behind() {
        let (_directory, store) = open();
        let mut random = StdRng::seed_from_u64(1);
        let unused = LastUses::from_iter((0..4).map(|token| (token, 0)));
        let mut nodes = vec![(unused.clone(), LastUses::new()); 3];
        let (mut model, mut writes) = (LastUses::new(), 0);
        for now in (START..START + 3_000).step_by(10) {
            store.clock.set(now.unsigned_abs() * 1_000_000_000);
            let (own, saved) = &mut nodes[random.random_range(0..3)];
            let token = random.random_range(0..4);
            own.insert(token, now);
            model.insert(token, now);
            if random.random_bool(0.02) {
                store.save(|_| own.clone(), saved, 0).await;
                assert_eq!(store.load().await.unwrap().1[&token], now);
                (*own, *saved) = (unused.clone(), LastUses::new());
            }
            for (own, saved) in &mut nodes {
                let scans = Cell::new(0);
                let tokens = |scope| {
                    scans.set(scans.get() + u32::from(scope == TokenScope::All));
                    let mut tokens = own.clone();
                    tokens.retain(|_, used| scope == TokenScope::All || *used > 0);
                    tokens
                };
                let pause = store.save(tokens, saved, PRECISION_SECONDS).await;
                assert_eq!(scans.get(), u32::from(!pause.is_zero()), "{now}");
                writes += u32::from(!pause.is_zero());
            }
            let (_, stored) = store.load().await.unwrap();
            for (token, used) in &model {
                assert!(
                    (0..PRECISION_SECONDS).contains(&(used - stored[token])),
                    "{now}"
                );
            }
        }
        assert!(writes < 100, "{writes} writes for 300 requests");
    }

    #[tokio::test]
    async fn write_drops_former_tokens_and_times_of_wrong_clocks() {
        let (_directory, store) = open();
        let before = [(1, 5), (2, 5), (3, START - 60), (4, 2 * START)];
        store.merge(&before.into(), START).await.unwrap();
        let after = store
            .merge(&[(1, 0), (4, START)].into(), START)
            .await
            .unwrap();
        assert_eq!(Vec::from_iter(after), [(1, 5), (3, START - 60), (4, START)]);
    }

    #[tokio::test]
    async fn damaged_object_is_replaced_and_a_later_format_is_kept() {
        let (_directory, store) = open();
        let (key, own) = (key().unwrap(), LastUses::from([(7, START)]));
        store.store.put(&key, None, "{".into()).await.unwrap();
        store.merge(&own, START).await.unwrap();
        let stored = store.load().await.unwrap().0.unwrap();
        let format = fixtures::Format::new(env!("CARGO_MANIFEST_DIR"), "last-use.json");
        format.check(1, &stored.bytes).unwrap();
        store
            .store
            .put(&key, Some(&stored), r#"{"format":2}"#.into())
            .await
            .unwrap();
        store.merge(&own, START).await.unwrap_err();
        assert_eq!(store.read().await, None);
    }
}
