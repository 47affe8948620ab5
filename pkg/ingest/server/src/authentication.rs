//! Authentication and authorization of requests.
//!
//! A request presents a bearer token, a username and password, a client certificate, or the session
//! of a browser. Each credential has [`Permissions`]: its tenants and roles.
//! [`Authentication::protect`] checks them before a request reaches its route.
//!
//! If the settings have no credentials, nothing is checked, and every request may name any tenant.

mod access_control;
mod browser_session;
pub mod config;
mod credentials;
mod credentials_file;
mod error;
mod issued_tokens;
mod metrics;
mod password;
pub(crate) mod peer_identity;
mod people;
mod permissions;
mod sign_in;

use std::sync::Arc;
use std::time::Duration;

use arc_swap::{ArcSwap, ArcSwapOption};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::{HeaderMap, HeaderValue, header};
use lifecycle::{Shutdown, TaskGroup};
use model::{Clock, TenantId};
use settings::Problems;
use telemetry::LogThrottle;

pub use self::access_control::{RequiredAccess, SignedIn};
pub use self::config::{
    AuthenticationConfig, BasicConfig, ClientCertificateConfig, CredentialConfig, GroupConfig,
};
pub use self::error::AccessError;
pub use self::issued_tokens::{IssuedToken, KnownToken};
pub use self::metrics::AuthenticationMetrics;
pub use self::password::{HashError, hash_password, hash_token, new_token};
pub use self::peer_identity::PeerIdentity;
pub use self::permissions::{AllowedTenants, Permissions, Role};
pub use self::sign_in::{BrowserPages, is_own_browser_form, sign_in_routes};

pub(crate) use self::access_control::AccessControl;
pub(crate) use self::password::{Digest, digest};

use self::browser_session::{Session, Sessions};
use self::credentials::Credentials;
use self::credentials_file::CredentialsFile;
use self::password::PasswordVerifier;
use crate::nodes::NodeAuthenticationConfig;

/// The least interval between two log lines about rejected requests.
const REJECTION_LOG_INTERVAL: Duration = Duration::from_secs(10);

/// The current credentials. Cloning is cheap and shares them.
#[derive(Clone, Debug)]
pub struct Authentication(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    current: ArcSwap<Credentials>,
    file_problems: ArcSwapOption<String>,
    passwords: PasswordVerifier,
    sessions: Sessions,
    clock: Clock,
    metrics: AuthenticationMetrics,
    rejections: LogThrottle,
}

/// The content of an `Authorization` header or of the sign-in form.
enum Presented {
    Token(String),
    Password { username: String, password: String },
}

impl Authentication {
    /// Reads the credentials from the settings and from their file. Checks the file for changes
    /// every second until shutdown. Returns `None` if there are neither: then nothing is
    /// authenticated.
    ///
    /// Browser sessions are valid on all nodes that have the token of `nodes`.
    ///
    /// If the file becomes invalid later, the last valid credentials stay in use,
    /// `spanmill_authentication_reload_failed` is 1, and a warning names the line.
    ///
    /// # Errors
    ///
    /// All problems of the file.
    pub fn start(
        config: &AuthenticationConfig,
        nodes: &NodeAuthenticationConfig,
        clock: Clock,
        metrics: AuthenticationMetrics,
        tasks: &TaskGroup,
        shutdown: &Shutdown,
    ) -> Result<Option<Self>, Problems> {
        if !config.is_on() {
            return Ok(None);
        }
        let mut file = CredentialsFile::new(config);
        let credentials = file.read()?.unwrap_or_default();
        let authentication = Self(Arc::new(Shared {
            current: ArcSwap::from_pointee(Credentials::default()),
            file_problems: ArcSwapOption::empty(),
            passwords: PasswordVerifier::new(),
            sessions: Sessions::new(nodes, clock.clone()),
            clock,
            metrics,
            rejections: LogThrottle::new(REJECTION_LOG_INTERVAL),
        }));
        authentication.replace(&credentials);
        if file.is_named() {
            let (authentication, shutdown) = (authentication.clone(), shutdown.clone());
            tasks.spawn_thread("credentials-reload", move || {
                while !shutdown.wait_blocking(credentials_file::CHECK_INTERVAL) {
                    authentication.reload(&mut file);
                }
            });
        }
        Ok(Some(authentication))
    }

    /// Checks the settings and their file without starting anything.
    ///
    /// # Errors
    ///
    /// All problems of the file.
    pub fn check(config: &AuthenticationConfig) -> Result<(), Problems> {
        CredentialsFile::new(config).read().map(drop)
    }

    /// Returns why the current content of the credentials file is not in use; `None` if it is.
    pub fn file_problems(&self) -> Option<String> {
        self.0.file_problems.load().as_deref().cloned()
    }

    /// Replaces the issued tokens of a tenant. This applies to the next request, also of an open connection or a
    /// browser session.
    pub fn set_tokens(&self, tenant: &TenantId, tokens: Vec<IssuedToken>) {
        let current = self.0.current.load();
        current.issued.write().set(tenant, tokens, &self.0.metrics);
    }

    /// Returns the issued tokens of a tenant, or with `None` of all. They include expired ones.
    pub fn issued_tokens(&self, tenant: Option<&TenantId>) -> Vec<Arc<KnownToken>> {
        let current = self.0.current.load();
        let issued = current.issued.read();
        match tenant {
            Some(tenant) => issued.by_tenant.get(tenant).cloned().unwrap_or_default(),
            None => issued.by_tenant.values().flatten().cloned().collect(),
        }
    }

    /// Returns the issued tokens that had a request to this process. Its cost does not grow with dormant accounts.
    pub fn used_tokens(&self) -> Vec<Arc<KnownToken>> {
        self.0.current.load().issued.read().used()
    }

    /// Returns the time by which tokens expire, in milliseconds since the Unix epoch.
    pub fn now_ms(&self) -> i64 {
        self.0.clock.corrected_millis()
    }

    /// Returns the tenants that configured credentials name.
    pub fn tenants(&self) -> Vec<TenantId> {
        self.0.current.load().tenants.iter().cloned().collect()
    }

    /// Returns whether a configured credential names a tenant.
    pub fn has_tenant(&self, tenant: &TenantId) -> bool {
        self.0.current.load().tenants.contains(tenant)
    }

    fn reload(&self, file: &mut CredentialsFile) {
        match file.read() {
            Ok(None) => {}
            Ok(Some(credentials)) => {
                self.replace(&credentials);
                self.0.file_problems.store(None);
                tracing::info!(credentials = credentials.len(), "credentials reloaded");
            }
            Err(problems) => {
                self.0.metrics.reload_failed();
                self.0.file_problems.store(Some(problems.summary().into()));
                tracing::warn!(
                    %problems,
                    "credentials file is invalid, keeping the last valid credentials"
                );
            }
        }
    }

    fn replace(&self, credentials: &[CredentialConfig]) {
        let before = self.0.current.load();
        let now = Credentials::new(credentials, &before, &self.0.metrics);
        for removed in before.names_not_in(&now) {
            self.0.metrics.removed(removed);
        }
        self.0.metrics.reloaded(now.len());
        self.0.current.store(Arc::new(now));
    }

    /// Returns the permissions of a request, by its `Authorization` header, or else by the client
    /// certificate of its connection.
    ///
    /// Cancel-safe.
    async fn permissions(
        &self,
        headers: &HeaderMap,
        peer: Option<&PeerIdentity>,
    ) -> Result<Arc<Permissions>, AccessError> {
        let current = self.0.current.load_full();
        let permissions = match (presented(headers)?, peer) {
            (Some(presented), _) => self.verify(&current, presented).await?,
            (None, Some(peer)) => current.by_certificate(peer),
            (None, None) => return Err(AccessError::NoCredential),
        };
        let permissions = permissions.ok_or(AccessError::UnknownCredential)?;
        permissions.count_request();
        Ok(permissions)
    }

    /// Returns the permissions of a token or a password; `None` if it is unknown or wrong.
    async fn verify(
        &self,
        current: &Credentials,
        presented: Presented,
    ) -> Result<Option<Arc<Permissions>>, AccessError> {
        match presented {
            Presented::Token(token) => {
                let Some(permissions) = current.by_token(&token) else {
                    return Ok(None);
                };
                permissions.use_token(&self.0.clock)?;
                Ok(Some(permissions))
            }
            Presented::Password { username, password } => {
                let Some(known) = current.by_username(&username) else {
                    return Ok(None);
                };
                let is_right = self.0.passwords.verify(known, password).await?;
                Ok(is_right.then(|| known.permissions()))
            }
        }
    }

    /// Returns the browser session of a request.
    fn session(&self, headers: &HeaderMap) -> Session {
        let current = self.0.current.load();
        let session = self.0.sessions.find(&current, headers);
        if let Session::Valid(permissions) = &session
            && permissions.use_token(&self.0.clock).is_err()
        {
            return Session::Ended;
        }
        session
    }

    /// Checks the content of the sign-in form, and starts a session. Returns the permissions of the
    /// credential and the value of `Set-Cookie`.
    async fn sign_in(
        &self,
        presented: Presented,
        is_https: bool,
    ) -> Result<(Arc<Permissions>, HeaderValue), AccessError> {
        let current = self.0.current.load_full();
        let permissions = self.verify(&current, presented).await?;
        let permissions = permissions.ok_or(AccessError::UnknownCredential)?;
        let cookie = self
            .0
            .sessions
            .start(&current, permissions.name(), is_https);
        let cookie = cookie.ok_or(AccessError::UnknownCredential)?;
        permissions.count_request();
        Ok((permissions, cookie))
    }
}

/// Parses the `Authorization` header; `None` if there is none. Several headers with different
/// values are an error, as for the tenant.
fn presented(headers: &HeaderMap) -> Result<Option<Presented>, AccessError> {
    let mut values = headers.get_all(header::AUTHORIZATION).iter();
    let Some(value) = values.next() else {
        return Ok(None);
    };
    if values.any(|other| other != value) {
        return Err(AccessError::MalformedCredential);
    }
    let parsed = value.to_str().ok().and_then(|value| {
        let (scheme, rest) = value.trim().split_once(' ')?;
        let rest = rest.trim();
        if scheme.eq_ignore_ascii_case("bearer") {
            return Some(Presented::Token(rest.to_owned()));
        }
        if !scheme.eq_ignore_ascii_case("basic") {
            return None;
        }
        let pair = String::from_utf8(STANDARD.decode(rest).ok()?).ok()?;
        // Only the password may contain colons: <https://www.rfc-editor.org/rfc/rfc7617#section-2>.
        let (username, password) = pair.split_once(':')?;
        Some(Presented::Password {
            username: username.to_owned(),
            password: password.to_owned(),
        })
    });
    parsed.map(Some).ok_or(AccessError::MalformedCredential)
}

#[cfg(test)]
mod tests;
