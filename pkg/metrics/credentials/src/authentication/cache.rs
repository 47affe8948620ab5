//! A cache for credentials that expire, such as access tokens.
//!
//! It renews them once three quarters of their lifetime are over. Until they expire, one request
//! at a time does that, and the others use the current ones. So a token endpoint that fails or
//! hangs delays almost nothing while there is a valid token.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, timeout};

use super::error::CredentialsError;

/// The pause after a failed fetch while there are no valid credentials, for all requests together.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// The pause after a failed fetch while the current credentials are still valid.
const RENEWAL_RETRY_INTERVAL: Duration = Duration::from_secs(30);

/// The longest that a request waits for new credentials while the current ones are still valid.
const RENEWAL_TIMEOUT: Duration = Duration::from_secs(5);

/// The age from which credentials are replaced because a destination has not accepted them. Without it, a
/// destination that rejects all credentials would cause one fetch for each request.
const MIN_AGE: Duration = Duration::from_secs(30);

/// Credentials with a lifetime.
pub(super) trait Expiring {
    /// The time for which they were valid when they were issued; `None` if they do not expire.
    fn lifetime(&self) -> Option<Duration>;
}

/// A version number that distinguishes cached credentials from earlier and later ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Generation(u64);

/// Credentials, fetched when they are needed and kept until shortly before they expire.
#[derive(Debug)]
pub(super) struct Cache<T> {
    state: parking_lot::Mutex<State<T>>,
    /// Held during a fetch, so that requests without valid credentials wait for the same one.
    fetching: tokio::sync::Mutex<()>,
}

#[derive(Debug)]
struct State<T> {
    current: Option<Issued<T>>,
    /// The last failure, if nothing was fetched since.
    failure: Option<(Instant, Arc<CredentialsError>)>,
    fetched: u64,
}

#[derive(Debug)]
struct Issued<T> {
    credentials: T,
    generation: Generation,
    at: Instant,
}

/// The state of a cache for one request.
enum Lookup<T> {
    /// Credentials that need no renewal now.
    Found(T, Generation),
    /// No valid credentials, and a recent failure to fetch some.
    Failed(Arc<CredentialsError>),
    /// New credentials are due; with the current ones if they are still valid.
    Due(Option<(T, Generation)>),
}

impl<T> Default for Cache<T> {
    fn default() -> Self {
        Self {
            state: parking_lot::Mutex::new(State {
                current: None,
                failure: None,
                fetched: 0,
            }),
            fetching: tokio::sync::Mutex::default(),
        }
    }
}

impl<T: Clone + Expiring> Cache<T> {
    /// Returns valid credentials, fetched if necessary. Cancel-safe.
    ///
    /// # Errors
    ///
    /// The failure of the last fetch.
    pub(super) async fn get<F>(
        &self,
        fetch: impl FnOnce() -> F,
    ) -> Result<(T, Generation), Arc<CredentialsError>>
    where
        F: Future<Output = Result<T, CredentialsError>>,
    {
        let _guard = match self.look_up(Instant::now()) {
            Lookup::Found(credentials, generation) => return Ok((credentials, generation)),
            Lookup::Failed(error) => return Err(error),
            Lookup::Due(Some(current)) => match self.fetching.try_lock() {
                Ok(guard) => guard,
                Err(_) => return Ok(current),
            },
            Lookup::Due(None) => self.fetching.lock().await,
        };
        // Another request may have fetched some, or failed to, while this one waited.
        let now = Instant::now();
        let current = match self.look_up(now) {
            Lookup::Found(credentials, generation) => return Ok((credentials, generation)),
            Lookup::Failed(error) => return Err(error),
            Lookup::Due(current) => current,
        };
        let fetched = match &current {
            Some(_) => match timeout(RENEWAL_TIMEOUT, fetch()).await {
                Ok(fetched) => fetched,
                Err(_) => Err(CredentialsError::Timeout(RENEWAL_TIMEOUT)),
            },
            None => fetch().await,
        };
        let mut state = self.state.lock();
        match fetched {
            Ok(credentials) => {
                state.fetched += 1;
                let generation = Generation(state.fetched);
                state.failure = None;
                state.current = Some(Issued {
                    credentials: credentials.clone(),
                    generation,
                    at: now,
                });
                Ok((credentials, generation))
            }
            Err(error) => {
                let error = Arc::new(error);
                state.failure = Some((Instant::now(), Arc::clone(&error)));
                current.ok_or(error)
            }
        }
    }

    /// Discards credentials that a destination has not accepted, unless they are new. Returns whether
    /// the next request will use others.
    pub(super) fn discard(&self, rejected: Generation) -> bool {
        let mut state = self.state.lock();
        let now = Instant::now();
        match &state.current {
            Some(current) if current.generation == rejected => {
                let is_old = now.duration_since(current.at) >= MIN_AGE;
                if is_old {
                    state.current = None;
                }
                is_old
            }
            // Another request has discarded them, and maybe fetched new ones.
            _ => true,
        }
    }

    fn look_up(&self, now: Instant) -> Lookup<T> {
        let state = self.state.lock();
        let current = state.current.as_ref();
        let current = current.filter(|issued| issued.is_younger_than(now, 1.0));
        let interval = match current {
            Some(_) => RENEWAL_RETRY_INTERVAL,
            None => RETRY_INTERVAL,
        };
        let failure = state.failure.as_ref();
        let failure = failure.filter(|(failed, _)| now.duration_since(*failed) < interval);
        match (current, failure) {
            (Some(issued), failure) if failure.is_some() || issued.is_younger_than(now, 0.75) => {
                Lookup::Found(issued.credentials.clone(), issued.generation)
            }
            (None, Some((_, error))) => Lookup::Failed(Arc::clone(error)),
            (current, _) => {
                Lookup::Due(current.map(|issued| (issued.credentials.clone(), issued.generation)))
            }
        }
    }
}

impl<T: Expiring> Issued<T> {
    fn is_younger_than(&self, now: Instant, share_of_lifetime: f64) -> bool {
        let lifetime = self.credentials.lifetime();
        lifetime.is_none_or(|lifetime| {
            now.duration_since(self.at) < lifetime.mul_f64(share_of_lifetime)
        })
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use tokio::time::advance;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// A token that is valid for 100 seconds.
    #[derive(Clone, Debug, PartialEq)]
    struct Token(u32);

    impl Expiring for Token {
        fn lifetime(&self) -> Option<Duration> {
            Some(100 * SECOND)
        }
    }

    #[tokio::test(start_paused = true)]
    async fn issuer_that_hangs_delays_one_request_at_a_time_while_the_token_is_valid() {
        let cache = Cache::default();
        cache.get(|| ready(Ok(Token(1)))).await.unwrap();
        advance(80 * SECOND).await;
        let request = async || {
            let start = Instant::now();
            let (token, _) = cache.get(pending).await.unwrap();
            (token, start.elapsed())
        };
        let (first, second) = tokio::join!(request(), request());
        assert_eq!(first, (Token(1), RENEWAL_TIMEOUT));
        assert_eq!(second, (Token(1), Duration::ZERO));
        assert_eq!(request().await, (Token(1), Duration::ZERO));
        advance(20 * SECOND).await;
        let fetched = cache.get(|| ready(Ok(Token(2)))).await.unwrap();
        assert_eq!(fetched.0, Token(2));
    }

    #[tokio::test(start_paused = true)]
    async fn token_that_has_replaced_a_rejected_one_is_kept() {
        let cache = Cache::default();
        let (_, first) = cache.get(|| ready(Ok(Token(1)))).await.unwrap();
        assert!(!cache.discard(first), "it is new");
        advance(MIN_AGE).await;
        assert!(cache.discard(first));
        let (_, second) = cache.get(|| ready(Ok(Token(2)))).await.unwrap();
        advance(MIN_AGE).await;
        // The response to a request that was sent before.
        assert!(cache.discard(first));
        assert_eq!(cache.get(pending).await.unwrap(), (Token(2), second));
    }
}
