//! Middleware that rejects requests without the required permissions.

use std::sync::Arc;

use axum::Router;
use axum::extract::Request;
use axum::middleware::{Next, from_fn};
use axum::response::Response;
use http::{HeaderValue, Method, header};
use model::TenantId;

use super::Authentication;
use super::browser_session::Session;
use super::error::AccessError;
use super::peer_identity::PeerIdentity;
use super::people;
use super::permissions::{Permissions, Role};
use super::sign_in::{self, BrowserPages};
use crate::tenancy::{TENANT_HEADER, Tenancy, TenantError};

/// The permissions that a route requires.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RequiredAccess {
    /// None: the route is public, such as a health check.
    Public,
    /// The role, for the tenant that the request names in its header or in `?tenant=`.
    Tenant(Role),
    /// As [`RequiredAccess::Tenant`], but the request may name no tenant although its credential
    /// permits several. The page then shows a choice of [`Permissions::tenants`].
    OptionalTenant(Role),
    /// As [`RequiredAccess::Tenant`], for each of several tenants that are joined by `|`.
    SeveralTenants(Role),
    /// The role, for a tenant in the path.
    PathTenant(Role, String),
    /// One of the roles, for all tenants.
    AllTenants(&'static [Role]),
    /// `read` for a tenant, or `admin` or `support` for all tenants. The tenant is in the path; with `None` it is
    /// named as for [`RequiredAccess::OptionalTenant`].
    TenantStatus(Option<String>),
    /// `admin` for the tenant in the path. Staff need one of the roles instead.
    TenantAccount(String, &'static [Role]),
}

/// Marks requests of a browser session, in their extensions. The page can then offer to sign out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SignedIn;

/// The access control of a listener.
#[derive(Clone)]
pub(crate) struct AccessControl {
    authentication: Authentication,
    tenancy: Tenancy,
    /// `None` if browsers cannot sign in.
    pages: Option<BrowserPages>,
}

impl RequiredAccess {
    /// Returns the rule that applies to a credential, which is never `TenantStatus` or `TenantAccount`.
    /// Without authentication there are no permissions, and only operators reach such a route.
    #[must_use]
    pub fn for_credential(self, permissions: Option<&Arc<Permissions>>) -> Self {
        let is_staff = || permissions.is_none_or(|permissions| permissions.is_staff());
        match self {
            Self::TenantStatus(_) if is_staff() => Self::AllTenants(Role::STAFF),
            Self::TenantStatus(Some(tenant)) => Self::PathTenant(Role::Read, tenant),
            Self::TenantStatus(None) => Self::OptionalTenant(Role::Read),
            Self::TenantAccount(_, roles) if is_staff() => Self::AllTenants(roles),
            Self::TenantAccount(tenant, _) => Self::PathTenant(Role::Admin, tenant),
            other => other,
        }
    }
}

impl Authentication {
    /// Wraps a router, including its fallback, so that it only gets requests with the permissions
    /// that `required` returns for their method and path.
    ///
    /// If the credential permits a single tenant and the request names none, the header with that
    /// tenant is added. The extensions of accepted requests have an `Arc<Permissions>`.
    pub fn protect<F>(&self, router: Router, tenancy: Tenancy, required: F) -> Router
    where
        F: Fn(&Method, &str) -> RequiredAccess + Send + Sync + 'static,
    {
        AccessControl::new(self.clone(), tenancy, None).wrap(router, required)
    }

    /// Wraps a router as [`protect`](Self::protect), if some of its routes are pages for browsers.
    ///
    /// Adds `/login` and `/logout`, for which `required` must return [`RequiredAccess::Public`].
    /// After signing in, `GET` and `HEAD` requests of the browser have the permissions of its
    /// credential, and so have forms of these pages. Other requests need the credential itself, so
    /// that no other site can change anything through the browser.
    /// A browser that opens a page without a credential is
    /// redirected to `/login`.
    pub fn protect_pages<F>(
        &self,
        router: Router,
        tenancy: Tenancy,
        required: F,
        pages: BrowserPages,
    ) -> Router
    where
        F: Fn(&Method, &str) -> RequiredAccess + Send + Sync + 'static,
    {
        let router = router.merge(sign_in::routes(self.clone(), pages));
        AccessControl::new(self.clone(), tenancy, Some(pages)).wrap(router, required)
    }

    /// Counts a rejected request, and logs it at most every ten seconds.
    pub(super) fn record_rejection(&self, error: &AccessError) {
        self.0.metrics.rejected(error);
        tracing::debug!(%error, "request rejected");
        if let Some(suppressed) = self.0.rejections.admit() {
            let reason = error.reason();
            tracing::warn!(reason, suppressed, "request rejected by authentication");
        }
    }
}

impl AccessControl {
    pub(crate) fn new(
        authentication: Authentication,
        tenancy: Tenancy,
        pages: Option<BrowserPages>,
    ) -> Self {
        Self {
            authentication,
            tenancy,
            pages,
        }
    }

    fn wrap<F>(self, router: Router, required: F) -> Router
    where
        F: Fn(&Method, &str) -> RequiredAccess + Send + Sync + 'static,
    {
        let required = Arc::new(required);
        router.layer(from_fn(move |request: Request, next| {
            let required = required(request.method(), request.uri().path());
            self.clone().respond(required, request, next)
        }))
    }

    async fn respond(self, required: RequiredAccess, mut request: Request, next: Next) -> Response {
        if let Some(rejection) = self.rejection(&required, &mut request).await {
            return rejection;
        }
        let has_session = request.extensions().get::<SignedIn>().is_some();
        let mut response = next.run(request).await;
        if has_session {
            // Neither a proxy nor the browser may show the page after signing out.
            let headers = response.headers_mut().entry(header::CACHE_CONTROL);
            headers.or_insert(HeaderValue::from_static("no-store"));
        }
        response
    }

    /// Checks a request, and adds its permissions to its extensions. Returns the response if it is rejected.
    async fn rejection(
        &self,
        required: &RequiredAccess,
        request: &mut Request,
    ) -> Option<Response> {
        if *required == RequiredAccess::Public {
            return None;
        }
        let admit = |request: &mut Request, permissions| self.admit(required, request, permissions);
        let error = self.authorize(required, request, admit).await.err()?;
        Some(self.reject(&error, request))
    }

    /// Counts a rejected request, and returns its response.
    pub(crate) fn reject(&self, error: &AccessError, request: &Request) -> Response {
        let pages = self.pages.filter(|pages| pages.are_opened_by(request));
        // This redirect is the usual way to the sign-in form, so it does not count as a rejection.
        if pages.is_some() && error.is_solved_by_signing_in() {
            return sign_in::redirect(request.uri());
        }
        self.authentication.record_rejection(error);
        match pages {
            Some(pages) => pages.rejection(request.uri(), error),
            None => error.response(request.headers()),
        }
    }

    /// Checks the credential of a request, and returns the result of `permit` for its permissions. A person has
    /// several sets of them, and the first that suffices counts.
    pub(crate) async fn authorize<T>(
        &self,
        required: &RequiredAccess,
        request: &mut Request,
        permit: impl Fn(&mut Request, Arc<Permissions>) -> Result<T, AccessError>,
    ) -> Result<T, AccessError> {
        let permissions = self.permissions(request).await?;
        if permissions.groups.is_empty() {
            return permit(request, permissions);
        }
        // The proxy adds its credential to the requests that other sites make through the browser, too.
        if !request.method().is_safe() && !sign_in::is_own_form(request.uri(), request.headers()) {
            return Err(AccessError::Person(
                "pages of other sites may not send this request",
            ));
        }
        let names_tenant = matches!(
            self.tenancy.named(request.uri(), request.headers()),
            Ok(Some(_))
        );
        let choices = people::permissions(&permissions, request.headers(), names_tenant)?;
        // Otherwise a person would read one tenant and change another one at the same URL.
        let is_ambiguous = choices
            .windows(2)
            .any(|pair| matches!(pair, [one, other] if one.only_tenant() != other.only_tenant()));
        let needs_tenant = matches!(
            required,
            RequiredAccess::Tenant(_) | RequiredAccess::SeveralTenants(_)
        );
        if is_ambiguous
            && needs_tenant
            && self.tenancy.several(request.uri(), request.headers()) == Err(TenantError::Missing)
        {
            return Err(TenantError::Missing.into());
        }
        let mut first_error = None;
        for person in choices {
            match permit(request, Arc::new(person)) {
                Ok(permitted) => return Ok(permitted),
                Err(error) => first_error = first_error.or(Some(error)),
            }
        }
        Err(first_error.unwrap_or(AccessError::Person(
            "none of your groups in X-Forwarded-Groups has a role here",
        )))
    }

    /// Adds permissions to a request if they suffice for it. Otherwise the request is unchanged.
    fn admit(
        &self,
        required: &RequiredAccess,
        request: &mut Request,
        permissions: Arc<Permissions>,
    ) -> Result<(), AccessError> {
        let required = &required.clone().for_credential(Some(&permissions));
        match required {
            RequiredAccess::Public => {}
            // `for_credential` has replaced this rule. If it ever does not, the request is denied.
            RequiredAccess::TenantStatus(_) | RequiredAccess::TenantAccount(..) => {
                telemetry::broken_invariant();
                return Err(AccessError::AllTenants);
            }
            RequiredAccess::Tenant(role) | RequiredAccess::OptionalTenant(role) => {
                require_role(&permissions, *role)?;
                let named = self.tenancy.named(request.uri(), request.headers())?;
                match (named, permissions.only_tenant()) {
                    (Some(tenant), _) => require_tenant(&permissions, &tenant)?,
                    (None, Some(only)) => set_tenant_header(request, only)?,
                    (None, None) if matches!(required, RequiredAccess::OptionalTenant(_)) => {}
                    (None, None) => return Err(TenantError::Missing.into()),
                }
            }
            RequiredAccess::SeveralTenants(role) => {
                require_role(&permissions, *role)?;
                match self.tenancy.several(request.uri(), request.headers()) {
                    Ok(tenants) => {
                        for tenant in tenants {
                            require_tenant(&permissions, &tenant)?;
                        }
                    }
                    Err(error) => match permissions.only_tenant() {
                        Some(only) if error == TenantError::Missing => {
                            set_tenant_header(request, only)?;
                        }
                        _ => return Err(error.into()),
                    },
                }
            }
            RequiredAccess::PathTenant(role, tenant) => {
                require_role(&permissions, *role)?;
                let tenant = TenantId::parse(tenant).map_err(TenantError::Invalid)?;
                require_tenant(&permissions, &tenant)?;
            }
            RequiredAccess::AllTenants(roles) => {
                if !permissions.is_for_all_tenants() {
                    return Err(AccessError::AllTenants);
                }
                if let (false, Some(role)) = (
                    roles.iter().any(|role| permissions.has(*role)),
                    roles.first(),
                ) {
                    return Err(AccessError::Role(*role));
                }
            }
        }
        request.extensions_mut().insert(permissions);
        Ok(())
    }

    /// Returns the permissions of a request. An `Authorization` header has precedence over a
    /// browser session, and a session over a client certificate.
    async fn permissions(&self, request: &mut Request) -> Result<Arc<Permissions>, AccessError> {
        let accepts_session = self
            .pages
            .is_some_and(|pages| pages.accept_session(request))
            && !request.headers().contains_key(header::AUTHORIZATION);
        let session = match accepts_session {
            true => self.authentication.session(request.headers()),
            false => Session::None,
        };
        if let Session::Valid(permissions) = session {
            permissions.count_request();
            request.extensions_mut().insert(SignedIn);
            return Ok(permissions);
        }
        let peer = request.extensions().get::<Arc<PeerIdentity>>().cloned();
        let permissions = self
            .authentication
            .permissions(request.headers(), peer.as_deref());
        match (permissions.await, session) {
            (Err(AccessError::NoCredential), Session::Ended) => Err(AccessError::SessionEnded),
            (permissions, _) => permissions,
        }
    }
}

/// Adds the header with a tenant.
fn set_tenant_header(request: &mut Request, tenant: &TenantId) -> Result<(), TenantError> {
    let value = HeaderValue::from_str(tenant.as_str()).map_err(|_| TenantError::NotText)?;
    request.headers_mut().insert(TENANT_HEADER, value);
    Ok(())
}

fn require_role(permissions: &Permissions, role: Role) -> Result<(), AccessError> {
    if permissions.has(role) {
        return Ok(());
    }
    Err(AccessError::Role(role))
}

fn require_tenant(permissions: &Permissions, tenant: &TenantId) -> Result<(), AccessError> {
    if permissions.is_for(tenant) {
        return Ok(());
    }
    Err(AccessError::Tenant)
}
