//! Admission of requests with spans: one step finds the tenant, and checks the credential and the tenant's state.
//!
//! It runs before the body is read, so that rejected requests cost little. Its result is an [`Admitted`], without
//! which a receiver cannot push.

use std::fmt;
use std::sync::Arc;

use axum::Router;
use axum::extract::Request;
use axum::middleware::{Next, from_fn};
use axum::response::Response;
use http::{Extensions, HeaderMap, Method, Uri};
use model::TenantId;
use telemetry::Expected as _;

use crate::authentication::{
    AccessControl, AccessError, Authentication, Permissions, RequiredAccess, Role,
};
use crate::tenancy::{TENANT_HEADER, Tenancy, TenantError};

/// Decides whose spans a request may have. Clones share it.
#[derive(Clone)]
pub struct Admission(Arc<Rules>);

/// The parts of an [`Admission`].
#[derive(Default)]
pub struct AdmissionDependencies {
    /// Whether requests have to name a tenant.
    pub tenancy: Tenancy,
    /// `None` if requests need no credential.
    pub authentication: Option<Authentication>,
    /// Whether a request that names no tenant is admitted as a [`SharedClient`].
    pub admits_shared_clients: bool,
    /// `None` if all tenants are active.
    pub states: Option<TenantStates>,
}

/// The checks for deleted and suspended tenants. Each returns the error for a tenant that is not active.
pub struct TenantStates {
    /// The check of a whole request, which also counts and logs the rejection.
    pub reject: StateCheck,
    /// The check of a part of a request.
    pub inspect: StateCheck,
}

type StateCheck = Box<dyn Fn(&TenantId) -> Option<AccessError> + Send + Sync>;

/// The owner of the spans of an admitted request.
#[derive(Clone, Debug)]
pub enum Admitted {
    /// All spans belong to this tenant, which is active, and which the credential permits.
    Tenant(TenantId),
    /// The spans name their tenants.
    Shared(SharedClient),
}

/// A client that sends the spans of several tenants in one request.
#[derive(Clone, Debug)]
pub struct SharedClient {
    admission: Admission,
    /// `None` without authentication.
    permissions: Option<Arc<Permissions>>,
}

struct Rules {
    tenancy: Tenancy,
    access: Option<AccessControl>,
    admits_shared_clients: bool,
    states: Option<TenantStates>,
}

/// The result of the admission, in the extensions of a request. The receiver reports a missing tenant in the format of
/// its protocol.
#[derive(Clone)]
struct Decision(Result<Admitted, TenantError>);

impl Admission {
    /// Creates the admission of a process.
    pub fn new(dependencies: AdmissionDependencies) -> Self {
        let tenancy = dependencies.tenancy;
        let access = |authentication| AccessControl::new(authentication, tenancy, None);
        Self(Arc::new(Rules {
            tenancy,
            access: dependencies.authentication.map(access),
            admits_shared_clients: dependencies.admits_shared_clients,
            states: dependencies.states,
        }))
    }

    /// Wraps the router of a receiver, including its fallback. Only requests for which `required` returns
    /// [`RequiredAccess::Public`] pass without admission.
    pub fn wrap<F>(self, router: Router, required: F) -> Router
    where
        F: Fn(&Method, &str) -> RequiredAccess + Clone + Send + Sync + 'static,
    {
        router.layer(from_fn(move |mut request: Request, next: Next| {
            let is_public =
                required(request.method(), request.uri().path()) == RequiredAccess::Public;
            let admission = self.clone();
            async move {
                if !is_public && let Some(rejection) = admission.admit(&mut request).await {
                    return rejection;
                }
                next.run(request).await
            }
        }))
    }

    /// Admits a datagram, which has no headers. Returns `None` if its tenant is not active, or if it would need a
    /// credential.
    pub fn admit_datagram(&self) -> Option<Result<Admitted, TenantError>> {
        let decision = self.owner(&HeaderMap::new(), None);
        (self.0.access.is_none() && self.state_error(&decision).is_none()).then_some(decision)
    }

    /// Admits a request, for [`Admitted::take`]. Returns the response if it is rejected.
    pub(crate) async fn admit(&self, request: &mut Request) -> Option<Response> {
        let decision = match &self.0.access {
            None => self.owner(request.headers(), None),
            Some(access) => {
                let permit = |request: &mut Request, permissions| {
                    self.permitted_owner(request.uri(), request.headers(), &permissions)
                };
                let required = RequiredAccess::Tenant(Role::Write);
                match access.authorize(&required, request, permit).await {
                    Ok(admitted) => Ok(admitted),
                    Err(error) => return Some(access.reject(&error, request)),
                }
            }
        };
        if let Some(error) = self.state_error(&decision) {
            return Some(error.response(request.headers()));
        }
        request.extensions_mut().insert(Decision(decision));
        None
    }

    /// Returns the tenant in the header, or else the only one of the credential, or else a shared client.
    fn owner(
        &self,
        headers: &HeaderMap,
        permissions: Option<&Arc<Permissions>>,
    ) -> Result<Admitted, TenantError> {
        if !self.0.tenancy.multitenancy_enabled || headers.contains_key(TENANT_HEADER) {
            return self.0.tenancy.tenant(headers).map(Admitted::Tenant);
        }
        match permissions.and_then(|permissions| permissions.only_tenant()) {
            Some(only) => Ok(Admitted::Tenant(only.clone())),
            None if self.0.admits_shared_clients => Ok(Admitted::Shared(SharedClient {
                admission: self.clone(),
                permissions: permissions.cloned(),
            })),
            None => Err(TenantError::Missing),
        }
    }

    fn permitted_owner(
        &self,
        uri: &Uri,
        headers: &HeaderMap,
        permissions: &Arc<Permissions>,
    ) -> Result<Admitted, AccessError> {
        if !permissions.has(Role::Write) {
            return Err(AccessError::Role(Role::Write));
        }
        // `?tenant=` does not name the tenant of spans. They must not silently go to another one.
        if uri.query().is_some()
            && let Some(named) = self.0.tenancy.named(uri, headers)?
        {
            if !permissions.is_for(&named) {
                return Err(AccessError::Tenant);
            }
            self.0.tenancy.tenant(headers)?;
        }
        match self.owner(headers, Some(permissions))? {
            Admitted::Tenant(tenant) if !permissions.is_for(&tenant) => Err(AccessError::Tenant),
            admitted => Ok(admitted),
        }
    }

    fn state_error(&self, decision: &Result<Admitted, TenantError>) -> Option<AccessError> {
        let tenant = decision.as_ref().ok()?.tenant()?;
        (self.0.states.as_ref()?.reject)(tenant)
    }
}

impl fmt::Debug for Admission {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Admission")
    }
}

impl Admitted {
    /// Removes the result of the admission from the extensions of a request.
    ///
    /// # Errors
    ///
    /// [`TenantError`] if the request does not name a tenant, or has not passed an [`Admission`].
    pub fn take(extensions: &mut Extensions) -> Result<Self, TenantError> {
        let decision = extensions.remove::<Decision>().expected();
        decision.map_or(Err(TenantError::Missing), |Decision(decision)| decision)
    }

    /// Returns the tenant of all spans; `None` for a shared client.
    pub fn tenant(&self) -> Option<&TenantId> {
        match self {
            Self::Tenant(tenant) => Some(tenant),
            Self::Shared(_) => None,
        }
    }
}

impl SharedClient {
    /// Returns the name of its credential; empty without authentication.
    pub fn credential(&self) -> &str {
        self.permissions.as_ref().map_or("", |it| it.name())
    }

    /// Checks a tenant that its spans name.
    ///
    /// # Errors
    ///
    /// [`AccessError::Tenant`], or else [`AccessError::Deleted`] or [`AccessError::Suspended`]. So a client learns
    /// nothing about a tenant that its credential does not permit.
    pub fn admit(&self, tenant: &TenantId) -> Result<(), AccessError> {
        if (self.permissions.as_ref()).is_some_and(|it| !it.is_for(tenant)) {
            return Err(AccessError::Tenant);
        }
        let states = self.admission.0.states.as_ref();
        let error = states.and_then(|states| (states.inspect)(tenant));
        error.map_or(Ok(()), Err)
    }
}
