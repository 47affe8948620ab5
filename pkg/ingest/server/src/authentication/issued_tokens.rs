//! The tokens that the API has issued. Unlike the credentials of files, they change one tenant at a time.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering::Relaxed};

use model::TenantId;
use parking_lot::Mutex;
use settings::Secret;

use super::error::AccessError;
use super::metrics::AuthenticationMetrics;
use super::password::{Digest, token_digest};
use super::permissions::{Permissions, Role};

/// The label `credential` of all these tokens. One for each would make thousands of series on every node.
const METRIC_LABEL: &str = "issued-tokens";

/// A token of one tenant.
#[derive(Clone, Debug)]
pub struct IssuedToken {
    /// Its random id. The name of the credential is `TENANT/ID`.
    pub id: String,
    /// The result of [`hash_token`](super::hash_token).
    pub hash: Secret,
    /// Its roles.
    pub roles: Vec<Role>,
    /// The end of its validity, in milliseconds since the Unix epoch.
    pub expires_ms: Option<i64>,
    /// Its purpose.
    pub name: String,
    /// Whether it was issued for so short a time that its expiry needs no warning.
    pub is_short_lived: bool,
    /// Whether a rotation has set its end.
    pub is_replaced: bool,
}

/// An issued token, with its requests to this process.
#[derive(Debug)]
pub struct KnownToken {
    /// Its tenant.
    pub tenant: TenantId,
    /// The token.
    pub token: IssuedToken,
    digest: Digest,
    credential: String,
    token_use: Arc<TokenUse>,
}

/// The requests with one token since the start of the process.
#[derive(Debug)]
pub(super) struct TokenUse {
    tenant: TenantId,
    /// The shared set to which the token's first request adds its tenant.
    senders: Senders,
    /// The time of the last one, in seconds since the Unix epoch; 0 for none.
    last_seconds: AtomicI64,
    /// The number of those after its expiry.
    rejected: AtomicU64,
}

/// The tokens of all tenants.
#[derive(Debug, Default)]
pub(super) struct IssuedTokens {
    pub(super) by_token: HashMap<Digest, Arc<Permissions>>,
    /// With the stored hash.
    pub(super) by_name: HashMap<String, (Arc<Permissions>, Secret)>,
    pub(super) by_tenant: HashMap<TenantId, Vec<Arc<KnownToken>>>,
    senders: Senders,
}

/// The tenants whose tokens had a request. Periodic work visits only these, because most accounts can be dormant.
type Senders = Arc<Mutex<HashSet<TenantId>>>;

impl KnownToken {
    /// Returns a number that identifies the token among those of all tenants. Unlike the id, no client can choose it.
    pub fn fingerprint(&self) -> u64 {
        self.digest
            .iter()
            .take(8)
            .fold(0, |high, byte| high << 8 | u64::from(*byte))
    }

    /// Returns the time of the last request, even a rejected one, in seconds since the Unix epoch; 0 for none.
    pub fn last_used_seconds(&self) -> i64 {
        self.token_use.last_seconds.load(Relaxed)
    }

    /// Returns the number of requests that were rejected because it has expired.
    pub fn rejected_requests(&self) -> u64 {
        self.token_use.rejected.load(Relaxed)
    }
}

impl TokenUse {
    /// Records a request, and rejects it from `expires_ms` on.
    pub(super) fn record(&self, now_ms: i64, expires_ms: Option<i64>) -> Result<(), AccessError> {
        // With one write a second, cores do not compete for the cache line.
        if self.last_seconds.load(Relaxed) != now_ms / 1_000
            && self.last_seconds.swap(now_ms / 1_000, Relaxed) == 0
        {
            self.senders.lock().insert(self.tenant.clone());
        }
        if expires_ms.is_none_or(|end_ms| now_ms < end_ms) {
            return Ok(());
        }
        self.rejected.fetch_add(1, Relaxed);
        Err(AccessError::ExpiredToken)
    }
}

impl IssuedTokens {
    /// Returns the tokens that had a request.
    pub(super) fn used(&self) -> Vec<Arc<KnownToken>> {
        let senders = {
            let mut senders = self.senders.lock();
            senders.retain(|tenant| self.by_tenant.contains_key(tenant));
            Vec::from_iter(senders.iter().cloned())
        };
        let tokens = senders.iter().filter_map(|it| self.by_tenant.get(it));
        let used = tokens.flatten().filter(|it| it.last_used_seconds() != 0);
        used.cloned().collect()
    }

    /// Replaces the tokens of a tenant.
    pub(super) fn set(
        &mut self,
        tenant: &TenantId,
        tokens: Vec<IssuedToken>,
        metrics: &AuthenticationMetrics,
    ) {
        let before = self.by_tenant.remove(tenant).unwrap_or_default();
        for known in &before {
            self.by_token.remove(&known.digest);
            self.by_name.remove(&known.credential);
        }
        for token in tokens {
            // No token matches a damaged hash.
            let Some(digest) = token_digest(&token.hash) else {
                continue;
            };
            let requests = metrics.requests_of(METRIC_LABEL);
            let same = before.iter().find(|known| known.digest == digest);
            let token_use = match same {
                Some(known) => Arc::clone(&known.token_use),
                None => Arc::new(TokenUse {
                    tenant: tenant.clone(),
                    senders: Arc::clone(&self.senders),
                    last_seconds: AtomicI64::default(),
                    rejected: AtomicU64::default(),
                }),
            };
            let permissions = Arc::new(Permissions::of_token(
                tenant,
                &token,
                Arc::clone(&token_use),
                requests,
            ));
            let credential = permissions.name().to_owned();
            self.by_token.insert(digest, Arc::clone(&permissions));
            self.by_name
                .insert(credential.clone(), (permissions, token.hash.clone()));
            let of_tenant = self.by_tenant.entry(tenant.clone()).or_default();
            of_tenant.push(Arc::new(KnownToken {
                tenant: tenant.clone(),
                token,
                digest,
                credential,
                token_use,
            }));
        }
    }
}
