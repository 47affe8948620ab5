//! Middleware that runs each request of a tenant as a job.
//!
//! The access rules say which requests belong to a tenant. So a new route is limited without further code.

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::Request;
use axum::middleware::{Next, from_fn};
use model::TenantId;
use scheduler::{JobClass, Scheduler};
use server::Tenancy;
use server::authentication::{RequiredAccess, Role};
use server::request_job::{rejection, respond_in_job};

use crate::access_rules::AccessRules;
use crate::listener::ListenerKind;
use crate::tenant_jobs::OPERATORS;

/// A status page. It has to work under overload, and outlasts the longest trial of a processor.
const STATUS_PAGE: JobClass = JobClass {
    name: "status-page",
    time_limit: Duration::from_secs(360),
    niceness: 0,
    ..JobClass::REQUEST
};

/// Decides which requests are jobs.
#[derive(Debug)]
pub struct TenantJobs {
    /// Runs the jobs.
    pub scheduler: Scheduler,
    /// Finds the tenant of a request.
    pub tenancy: Tenancy,
    /// The access of each route.
    pub rules: Arc<AccessRules>,
    /// The limits of requests to the query API.
    pub queries: JobClass,
}

impl TenantJobs {
    /// Wraps the routes of a listener. Access control has to come before, because it can add the tenant.
    pub fn wrap(self, kind: ListenerKind, routes: Router) -> Router {
        if !matches!(
            kind,
            ListenerKind::Api | ListenerKind::Admin | ListenerKind::Internal
        ) {
            return routes;
        }
        let jobs = Arc::new(self);
        routes.layer(from_fn(move |request: Request, next: Next| {
            let (job, scheduler) = (jobs.job_for(kind, &request), jobs.scheduler.clone());
            async move {
                let Some((tenant, class)) = job else {
                    return next.run(request).await;
                };
                let headers = request.headers().clone();
                let response =
                    respond_in_job(&scheduler, tenant.as_str(), class, next.run(request));
                response
                    .await
                    .unwrap_or_else(|reason| rejection(reason, &headers))
            }
        }))
    }

    /// Returns the tenant that is charged for a request, and the limits; `None` if the request is not a job.
    fn job_for(&self, kind: ListenerKind, request: &Request) -> Option<(String, JobClass)> {
        let (uri, headers) = (request.uri(), request.headers());
        // A scrape starts its own job, on the tenant's home.
        if uri.path().strip_prefix(&self.rules.prefix) == Some("/metrics/generated") {
            return None;
        }
        // Without authentication, tenants can open some status pages. They must not fill the admin listener's queue.
        let operators = if kind == ListenerKind::Admin {
            OPERATORS
        } else {
            "operators on the API"
        };
        let kind = match kind {
            // Operators see the same pages about a tenant as the tenant does. Their commands are not limited.
            ListenerKind::Admin if request.method().is_safe() => ListenerKind::Api,
            other => other,
        };
        let required = self.rules.required(kind, request.method(), uri.path());
        let class = match required.for_credential(request.extensions().get()) {
            RequiredAccess::AllTenants([Role::Admin, ..]) if kind == ListenerKind::Api => {
                return Some((operators.to_owned(), STATUS_PAGE));
            }
            RequiredAccess::Public
            | RequiredAccess::AllTenants(_)
            | RequiredAccess::TenantStatus(_)
            | RequiredAccess::TenantAccount(..)
            | RequiredAccess::Tenant(Role::Write) => return None,
            RequiredAccess::PathTenant(_, tenant) => {
                // The handler can accept an id that is percent-encoded here.
                let tenant = TenantId::parse(&tenant).unwrap_or_else(|_| TenantId::single());
                return Some((tenant.to_string(), JobClass::REQUEST));
            }
            RequiredAccess::SeveralTenants(_) | RequiredAccess::Tenant(Role::Spans) => self.queries,
            RequiredAccess::Tenant(_) | RequiredAccess::OptionalTenant(_) => JobClass {
                // A page outlasts its queries, so that it can show their errors.
                time_limit: JobClass::REQUEST
                    .time_limit
                    .max(self.queries.time_limit.saturating_mul(2)),
                ..JobClass::REQUEST
            },
        };
        let named = self.tenancy.several(uri, headers).unwrap_or_default();
        let tenant = named
            .into_iter()
            .next()
            .or_else(|| self.tenancy.tenant(headers).ok());
        // Requests without a valid tenant share one set of limits.
        Some((tenant.unwrap_or_else(TenantId::single).to_string(), class))
    }
}
