//! Finds a credential by its token, username or client certificate.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use model::TenantId;
use parking_lot::RwLock;
use settings::Secret;

use super::config::CredentialConfig;
use super::issued_tokens::IssuedTokens;
use super::metrics::AuthenticationMetrics;
use super::password::{Digest, KnownPassword, digest, token_digest};
use super::peer_identity::PeerIdentity;
use super::permissions::{AllowedTenants, Permissions};

/// An immutable snapshot of the configured credentials, and the issued tokens.
#[derive(Debug, Default)]
pub(super) struct Credentials {
    /// By the SHA-256 digest of the token. The time of a look-up may leak parts of digests, which
    /// do not help to find a token.
    by_token: HashMap<Digest, Arc<Permissions>>,
    by_username: HashMap<String, Arc<KnownPassword>>,
    by_alternative_name: HashMap<String, Arc<Permissions>>,
    by_common_name: HashMap<String, Arc<Permissions>>,
    by_name: BTreeMap<String, Named>,
    /// The tenants that configured credentials name.
    pub(super) tenants: BTreeSet<TenantId>,
    /// All snapshots share them.
    pub(super) issued: Arc<RwLock<IssuedTokens>>,
}

/// The credential with a name.
#[derive(Debug)]
struct Named {
    permissions: Arc<Permissions>,
    /// The stored hash of its token or password; `None` for a client certificate.
    hash: Option<Secret>,
}

impl Credentials {
    /// Creates a snapshot of validated credentials. Passwords that were verified with the snapshot
    /// `before` need not be verified again.
    pub(super) fn new(
        configs: &[CredentialConfig],
        before: &Self,
        metrics: &AuthenticationMetrics,
    ) -> Self {
        let mut credentials = Self {
            issued: Arc::clone(&before.issued),
            ..Self::default()
        };
        for config in configs {
            let permissions = Arc::new(Permissions::new(config, metrics.requests_of(&config.name)));
            if let AllowedTenants::Only(tenants) = permissions.tenants() {
                credentials.tenants.extend(tenants.iter().cloned());
            }
            let hash = match &config.basic {
                Some(basic) => Some(basic.password_hash.clone()),
                None => Some(config.bearer_hash.clone()).filter(|hash| !hash.is_empty()),
            };
            let named = Named {
                permissions: Arc::clone(&permissions),
                hash,
            };
            credentials.by_name.insert(config.name.clone(), named);
            if let Some(digest) = token_digest(&config.bearer_hash) {
                credentials.by_token.insert(digest, permissions);
            } else if let Some(basic) = &config.basic {
                let known = KnownPassword::new(basic.password_hash.clone(), permissions);
                if let Some(earlier) = before.by_username.get(&basic.username) {
                    known.remember_from(earlier);
                }
                let name = basic.username.clone();
                credentials.by_username.insert(name, Arc::new(known));
            } else if let Some(certificate) = &config.client_certificate {
                let (names, name) = if certificate.san.is_empty() {
                    let name = &certificate.subject_common_name;
                    (&mut credentials.by_common_name, name)
                } else {
                    (&mut credentials.by_alternative_name, &certificate.san)
                };
                names.insert(name.clone(), permissions);
            }
        }
        credentials
    }

    pub(super) fn len(&self) -> usize {
        self.by_name.len()
    }

    /// Returns the names that another snapshot does not have.
    pub(super) fn names_not_in<'a>(&'a self, others: &'a Self) -> impl Iterator<Item = &'a str> {
        let names = self.by_name.keys().map(String::as_str);
        names.filter(|name| !others.by_name.contains_key(*name))
    }

    /// Returns the permissions of the credential with a name, and its stored hash; `None` without a hash.
    pub(super) fn by_name(&self, name: &str) -> Option<(Arc<Permissions>, Secret)> {
        match self.by_name.get(name) {
            Some(named) => Some((Arc::clone(&named.permissions), named.hash.clone()?)),
            None => self.issued.read().by_name.get(name).cloned(),
        }
    }

    pub(super) fn by_token(&self, token: &str) -> Option<Arc<Permissions>> {
        let digest = digest(token);
        let configured = self.by_token.get(&digest).cloned();
        configured.or_else(|| self.issued.read().by_token.get(&digest).cloned())
    }

    pub(super) fn by_username(&self, username: &str) -> Option<&Arc<KnownPassword>> {
        self.by_username.get(username)
    }

    pub(super) fn by_certificate(&self, peer: &PeerIdentity) -> Option<Arc<Permissions>> {
        let alternative = peer.alternative_names.iter();
        let common = peer.common_names.iter();
        alternative
            .filter_map(|name| self.by_alternative_name.get(name))
            .chain(common.filter_map(|name| self.by_common_name.get(name)))
            .next()
            .cloned()
    }
}
