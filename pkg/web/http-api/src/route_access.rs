//! Matches a request against declared routes, and translates the access of a route into permissions.

use axum::http::Method;
use percent_encoding::percent_decode_str;
use server::authentication::{RequiredAccess, Role};
use server::{Access, Route};

/// The access of a request, and the tenant in its path, which is empty if there is none.
pub(crate) type Rule<'p> = (Access, &'p str);

/// Returns the rule of the first route that matches a request.
pub(crate) fn find<'p>(routes: &[Route], method: &Method, path: &'p str) -> Option<Rule<'p>> {
    let mut routes = routes.iter().filter(|route| route.has_method(method));
    routes.find_map(|route| Some((route.access, route.tenant_in(path)?)))
}

/// Returns the permissions for a request with this tenant in its path.
pub(crate) fn permissions(access: Access, tenant: &str) -> RequiredAccess {
    // The handler decodes the id, too.
    let decoded = || percent_decode_str(tenant).decode_utf8_lossy().into_owned();
    match access {
        Access::Public | Access::Node => RequiredAccess::Public,
        Access::TenantWriter => RequiredAccess::Tenant(Role::Write),
        Access::TenantReader => RequiredAccess::Tenant(Role::Read),
        Access::TenantAdmin => RequiredAccess::Tenant(Role::Admin),
        Access::PathTenantReader => RequiredAccess::PathTenant(Role::Read, tenant.to_owned()),
        Access::TenantOrStaff => RequiredAccess::TenantStatus(Some(decoded())),
        Access::TenantAdminOrStaff => RequiredAccess::TenantAccount(decoded(), Role::STAFF),
        Access::TenantAdminOrAdmin => RequiredAccess::TenantAccount(decoded(), &[Role::Admin]),
        Access::SpanReader => RequiredAccess::Tenant(Role::Spans),
        Access::MultiTenantSpanReader => RequiredAccess::SeveralTenants(Role::Spans),
        Access::Viewer => RequiredAccess::OptionalTenant(Role::Read),
        Access::ViewerOrStaff => RequiredAccess::TenantStatus(None),
        Access::SpanViewer => RequiredAccess::OptionalTenant(Role::Spans),
        Access::Monitoring => RequiredAccess::AllTenants(&[Role::Read, Role::Admin]),
        Access::Staff => RequiredAccess::AllTenants(Role::STAFF),
        Access::Admin => RequiredAccess::AllTenants(&[Role::Admin]),
    }
}
