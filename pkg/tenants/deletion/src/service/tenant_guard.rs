//! Rejects requests of deleted and suspended tenants on every node, also after a restart, until an operator
//! allows or resumes the tenant.
//!
//! The operator's files may still name the tenant, and its clients may keep sending. Neither brings
//! it back.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use api::accounts::TenantState;
use axum::Router;
use axum::extract::Request;
use axum::middleware::{Next, from_fn};
use axum::response::Response;
use generator::{Generator, TenantDeletion, TenantDeletionError};
use http::Method;
use model::TenantId;
use parking_lot::RwLock;
use server::authentication::{
    AccessError, AuthenticationMetrics, Permissions, RequiredAccess, Role, SignedIn,
};
use server::{Tenancy, TenantStates};
use telemetry::LogThrottle;
use tenant_store::{Accounts, Tombstone};

use super::deletion_files::DeletionFileError;
use super::tenant_timestamps::TenantTimestamps;

/// Minimum interval between log lines about rejected requests.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// The tenants whose requests are rejected.
#[derive(Debug)]
pub struct TenantGuard {
    /// When tenants were last allowed again.
    pub(super) allowed: TenantTimestamps,
    accounts: Arc<Accounts>,
    tenancy: Tenancy,
    /// `None` if this process generates no metrics.
    generator: Option<Generator>,
    tenants: RwLock<HashMap<TenantId, DeletedTenant>>,
    /// The tombstones in the store that are later than the commands which this node has applied.
    pub(super) stored: RwLock<HashMap<TenantId, Tombstone>>,
    metrics: AuthenticationMetrics,
    log: LogThrottle,
}

#[derive(Debug)]
struct DeletedTenant {
    /// Time of the deletion.
    at_ms: u64,
    /// Keeps the generator from creating the tenant again, for example by a push from a node that
    /// does not know of the deletion yet. `None` without a generator, and during another deletion.
    generator_deletion: Option<TenantDeletion>,
}

impl TenantGuard {
    pub(super) fn new(
        allowed: TenantTimestamps,
        accounts: Arc<Accounts>,
        tenancy: Tenancy,
        generator: Option<Generator>,
        metrics: AuthenticationMetrics,
    ) -> Self {
        Self {
            allowed,
            accounts,
            tenancy,
            generator,
            tenants: RwLock::default(),
            stored: RwLock::default(),
            metrics,
            log: LogThrottle::new(LOG_INTERVAL),
        }
    }

    /// Returns when a tenant was deleted, if its requests are rejected.
    pub fn deletion_time(&self, tenant: &TenantId) -> Option<u64> {
        self.own_deletion_time(tenant).or_else(|| {
            let stored = self.stored_tombstone(tenant);
            let holds = stored.is_deleted() && stored.deleted_ms > self.allowed.last(tenant);
            holds.then_some(stored.deleted_ms)
        })
    }

    /// As [`Self::deletion_time`], without the deletions that only the store has.
    pub(super) fn own_deletion_time(&self, tenant: &TenantId) -> Option<u64> {
        self.tenants.read().get(tenant).map(|one| one.at_ms)
    }

    pub(super) fn stored_tombstone(&self, tenant: &TenantId) -> Tombstone {
        self.stored.read().get(tenant).copied().unwrap_or_default()
    }

    /// Returns whether the requests of a tenant are accepted.
    pub fn state(&self, tenant: &TenantId) -> TenantState {
        if self.deletion_time(tenant).is_some() {
            TenantState::Deleted
        } else if self.accounts.is_suspended(tenant) {
            TenantState::Suspended
        } else {
            TenantState::Active
        }
    }

    /// Returns when a deleted tenant was last allowed again, in milliseconds since the Unix epoch, or 0.
    pub fn allowed_ms(&self, tenant: &TenantId) -> u64 {
        let stored = self.stored_tombstone(tenant);
        self.allowed.last(tenant).max(stored.allowed_ms)
    }

    /// Returns the deleted tenants.
    pub fn deleted(&self) -> Vec<TenantId> {
        let mut tenants = Vec::from_iter(self.stored.read().keys().cloned());
        tenants
            .retain(|it| self.own_deletion_time(it).is_none() && self.deletion_time(it).is_some());
        tenants.extend(self.tenants.read().keys().cloned());
        tenants
    }

    /// Returns the accounts, which say whether a tenant is suspended.
    pub fn accounts(&self) -> &Accounts {
        &self.accounts
    }

    /// Returns the checks for the admission of spans.
    pub fn states(self: Arc<Self>) -> TenantStates {
        let guard = Arc::clone(&self);
        TenantStates {
            reject: Box::new(move |tenant| guard.reject(tenant)),
            inspect: Box::new(move |tenant| Some(self.inactive(tenant)?.1)),
        }
    }

    fn are_all_active(&self) -> bool {
        self.tenants.read().is_empty()
            && self.stored.read().is_empty()
            && !self.accounts.has_suspended()
    }

    /// Returns the state of a tenant that is not active, with the error for its requests.
    fn inactive(&self, tenant: &TenantId) -> Option<(TenantState, AccessError)> {
        if self.are_all_active() {
            return None;
        }
        match self.state(tenant) {
            TenantState::Active => None,
            state @ TenantState::Suspended => Some((state, AccessError::Suspended)),
            state @ TenantState::Deleted => Some((state, AccessError::Deleted)),
        }
    }

    /// Returns the error for a request of a tenant that is not active, and counts it.
    pub fn reject(&self, tenant: &TenantId) -> Option<AccessError> {
        let (state, error) = self.inactive(tenant)?;
        self.metrics.rejected(&error);
        if let Some(suppressed) = self.log.admit() {
            tracing::warn!(%tenant, suppressed, "rejected a request of a {} tenant", state.name());
        }
        Some(error)
    }

    /// Wraps routes to reject requests of tenants that are not active. `needs` returns the access that a
    /// request requires, which tells whether it belongs to a tenant.
    pub fn guard<F>(self: Arc<Self>, router: Router, needs: F) -> Router
    where
        F: Fn(&Method, &str) -> RequiredAccess + Clone + Send + Sync + 'static,
    {
        router.layer(from_fn(move |request: Request, next: Next| {
            let rejection = self.rejection(&request, &needs);
            async move {
                match rejection {
                    Some(response) => response,
                    None => next.run(request).await,
                }
            }
        }))
    }

    /// Returns the response for a request of a deleted or suspended tenant. Its extensions have the [`TenantState`]
    /// and the request's [`SignedIn`], so that a page can explain it.
    pub fn rejection(
        &self,
        request: &Request,
        needs: impl Fn(&Method, &str) -> RequiredAccess,
    ) -> Option<Response> {
        if self.are_all_active() {
            return None;
        }
        let (uri, headers) = (request.uri(), request.headers());
        let tenancy = &self.tenancy;
        let permissions = request.extensions().get::<Arc<Permissions>>();
        let required = needs(request.method(), uri.path()).for_credential(permissions);
        // Operators may look at the data of a suspended tenant, but not add to it.
        let is_exempt = permissions.is_some_and(|it| match &required {
            RequiredAccess::Tenant(Role::Write) => false,
            // The operator's Prometheus has to scrape the last counts.
            RequiredAccess::Tenant(Role::Read)
            | RequiredAccess::OptionalTenant(Role::Read)
            | RequiredAccess::PathTenant(Role::Read, _) => it.is_for_all_tenants(),
            _ => it.is_staff(),
        });
        let reject = |tenant: &TenantId| {
            if is_exempt && self.state(tenant) == TenantState::Suspended {
                return None;
            }
            let mut response = self.reject(tenant)?.response(headers);
            response.extensions_mut().insert(self.state(tenant));
            if request.extensions().get::<SignedIn>().is_some() {
                response.extensions_mut().insert(SignedIn);
            }
            Some(response)
        };
        let tenant = match required {
            // A request without a tenant is rejected by its handler. If the URL and the headers
            // name different tenants, the handler uses the one in the headers.
            RequiredAccess::Tenant(_) | RequiredAccess::OptionalTenant(_) => {
                let named = tenancy.named(uri, headers);
                named.unwrap_or_else(|_| tenancy.tenant(headers).ok())?
            }
            RequiredAccess::SeveralTenants(_) => {
                let named = tenancy.several(uri, headers).ok()?;
                return named.iter().find_map(reject);
            }
            RequiredAccess::PathTenant(_, tenant) => TenantId::parse(&tenant).ok()?,
            RequiredAccess::Public
            | RequiredAccess::TenantStatus(_)
            | RequiredAccess::TenantAccount(..)
            | RequiredAccess::AllTenants(_) => return None,
        };
        reject(&tenant)
    }

    /// Keeps the generator from creating a tenant. Returns `None` without a generator.
    ///
    /// # Errors
    ///
    /// [`TenantDeletionError::InProgress`] while another deletion of the tenant is running.
    pub(super) fn block_generator(
        &self,
        tenant: &TenantId,
    ) -> Result<Option<TenantDeletion>, TenantDeletionError> {
        let Some(generator) = &self.generator else {
            return Ok(None);
        };
        let mut rejected = self.tenants.write();
        // While the handle of a finished deletion exists, `begin_deletion` fails with `InProgress`.
        let kept = rejected
            .get_mut(tenant)
            .and_then(|one| one.generator_deletion.take());
        match kept {
            Some(generator_deletion) => Ok(Some(generator_deletion)),
            None => generator.begin_deletion(tenant).map(Some),
        }
    }

    /// Rejects requests of a deleted tenant and returns true. Does nothing if the tenant was
    /// allowed again after the deletion, or without multi-tenancy. `generator_deletion` is kept as long as
    /// requests are rejected.
    pub(super) fn reject_requests(
        &self,
        tenant: &TenantId,
        at_ms: u64,
        generator_deletion: Option<TenantDeletion>,
    ) -> bool {
        let mut rejected = self.tenants.write();
        let is_rejected = self.tenancy.multitenancy_enabled && at_ms > self.allowed.last(tenant);
        if is_rejected {
            rejected.insert(
                tenant.clone(),
                DeletedTenant {
                    at_ms,
                    generator_deletion,
                },
            );
        }
        is_rejected
    }

    /// Accepts requests of a tenant again, unless it was deleted after `at_ms`. This is durable
    /// when it returns. Blocks.
    pub(super) fn allow(&self, tenant: &TenantId, at_ms: u64) -> Result<(), DeletionFileError> {
        // Recorded first: `reject_requests` reads the time under the lock, so a deletion that ends now cannot add the
        // tenant again.
        self.allowed.record(tenant, at_ms)?;
        let mut rejected = self.tenants.write();
        if rejected.get(tenant).is_some_and(|one| one.at_ms < at_ms) {
            rejected.remove(tenant);
        }
        Ok(())
    }
}
