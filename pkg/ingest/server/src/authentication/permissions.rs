//! The permissions of a credential: its tenants and its roles.

use std::collections::BTreeSet;
use std::sync::Arc;

use model::{Clock, TenantId};
use prometheus_client::metrics::counter::Counter;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use telemetry::Expected as _;

use super::config::{ALL, CredentialConfig};
use super::error::AccessError;
use super::issued_tokens::{IssuedToken, TokenUse};
use super::people::Group;

/// A kind of request that a credential permits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    /// Pushing spans.
    Write,
    /// Scraping series, and reading the settings of its tenants.
    Read,
    /// Changing the settings of its tenants. With permission for all tenants also everything on the
    /// admin listener.
    Admin,
    /// Reading spans, which can contain personal data. No other role includes this.
    Spans,
    /// Seeing the operator's lists, and each tenant's status, settings, history and usage. It changes
    /// nothing, and needs permission for all tenants.
    Support,
}

/// The tenants that a credential permits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AllowedTenants {
    /// All tenants, also future ones.
    All,
    /// Only these.
    Only(BTreeSet<TenantId>),
}

/// The permissions of a credential. They are in the extensions of each request with a credential.
#[derive(Debug)]
pub struct Permissions {
    name: String,
    tenants: AllowedTenants,
    roles: Vec<Role>,
    /// The end of the validity, in milliseconds since the Unix epoch.
    expires_ms: Option<i64>,
    requests: Counter,
    /// `None` unless this is an issued token.
    token_use: Option<Arc<TokenUse>>,
    is_person: bool,
    /// Empty unless this is the credential of a proxy.
    pub(super) groups: Vec<Group>,
}

impl AllowedTenants {
    /// Reads a validated list of the settings.
    pub(super) fn of(ids: &[String]) -> Self {
        if ids.iter().any(|id| id == ALL) {
            return Self::All;
        }
        let parsed = ids.iter().map(|id| TenantId::parse(id).ok());
        Self::Only(parsed.filter_map(|id| id.expected()).collect())
    }
}

impl Role {
    /// The roles that show the operator's lists to a credential for all tenants.
    pub const STAFF: &'static [Self] = &[Self::Admin, Self::Support];

    /// Returns the name in settings.
    pub fn name(self) -> &'static str {
        match self {
            Self::Write => "write",
            Self::Read => "read",
            Self::Admin => "admin",
            Self::Spans => "spans",
            Self::Support => "support",
        }
    }
}

impl Permissions {
    /// Creates the permissions of a validated credential. `requests` counts its requests.
    pub(super) fn new(config: &CredentialConfig, requests: Counter) -> Self {
        Self {
            name: config.name.clone(),
            tenants: AllowedTenants::of(&config.tenants),
            groups: config.groups.iter().map(Group::new).collect(),
            roles: config.roles.clone(),
            expires_ms: None,
            token_use: None,
            is_person: false,
            requests,
        }
    }

    /// Creates the permissions of an issued token. Unlike in a file, the id `*` means only the tenant of that name.
    pub(super) fn of_token(
        tenant: &TenantId,
        token: &IssuedToken,
        token_use: Arc<TokenUse>,
        requests: Counter,
    ) -> Self {
        Self {
            name: format!("{tenant}/{}", token.id),
            tenants: AllowedTenants::Only([tenant.clone()].into()),
            roles: token.roles.clone(),
            expires_ms: token.expires_ms,
            token_use: Some(token_use),
            is_person: false,
            groups: Vec::new(),
            requests,
        }
    }

    /// Creates permissions of a person whom the proxy with this credential has named.
    pub(super) fn of_person(&self, user: &str, tenants: AllowedTenants, roles: Vec<Role>) -> Self {
        Self {
            // The proxy is named too, so that a person cannot be taken for a credential.
            name: format!("{user} (via {})", self.name),
            tenants,
            roles,
            expires_ms: None,
            token_use: None,
            is_person: true,
            requests: self.requests.clone(),
            groups: Vec::new(),
        }
    }

    /// Returns whether the credential has expired.
    pub(super) fn has_expired(&self, clock: &Clock) -> bool {
        self.expires_ms
            .is_some_and(|end_ms| end_ms <= clock.corrected_millis())
    }

    /// Records a request with an issued token, and rejects it if the token has expired.
    pub(super) fn use_token(&self, clock: &Clock) -> Result<(), AccessError> {
        match &self.token_use {
            Some(token_use) => token_use.record(clock.corrected_millis(), self.expires_ms),
            None => Ok(()),
        }
    }

    /// Returns the name of the credential, for logs. It is not secret.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the id of an issued token; `None` for other credentials.
    pub fn token_id(&self) -> Option<&str> {
        let (_, id) = self.name.split_once('/')?;
        self.token_use.is_some().then_some(id)
    }

    /// Returns whether these are the permissions of a person after single sign-on.
    pub fn is_person(&self) -> bool {
        self.is_person
    }

    /// Returns the end of the validity, in milliseconds since the Unix epoch.
    pub fn expires_ms(&self) -> Option<i64> {
        self.expires_ms
    }

    /// Returns the permitted tenants.
    pub fn tenants(&self) -> &AllowedTenants {
        &self.tenants
    }

    /// Whether a role is permitted.
    pub fn has(&self, role: Role) -> bool {
        self.roles.contains(&role)
    }

    /// Whether all tenants are permitted.
    pub fn is_for_all_tenants(&self) -> bool {
        self.tenants == AllowedTenants::All
    }

    /// Whether the credential may see what operators see. That does not permit any change.
    pub fn is_staff(&self) -> bool {
        self.is_for_all_tenants() && Role::STAFF.iter().any(|role| self.has(*role))
    }

    /// Whether a tenant is permitted.
    pub fn is_for(&self, tenant: &TenantId) -> bool {
        match &self.tenants {
            AllowedTenants::All => true,
            AllowedTenants::Only(tenants) => tenants.contains(tenant),
        }
    }

    /// Returns the permitted tenant if there is only one.
    pub(crate) fn only_tenant(&self) -> Option<&TenantId> {
        match &self.tenants {
            AllowedTenants::Only(tenants) if tenants.len() == 1 => tenants.first(),
            AllowedTenants::All | AllowedTenants::Only(_) => None,
        }
    }

    /// Counts a request with the credential.
    pub(super) fn count_request(&self) {
        self.requests.inc();
    }
}
