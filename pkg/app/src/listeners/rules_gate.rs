//! Rejects the requests of tenants while this node is not ready and may have outdated tokens, suspensions or deletions.
//!
//! The gate comes before authentication. Otherwise a revoked token would get data, and a valid one 401, which clients
//! do not retry. Routes for nodes and operators stay open: their credentials are in files, and they repair the node.

use std::sync::Arc;

use axum::Router;
use axum::extract::Request;
use axum::middleware::{Next, from_fn};
use axum::response::Response;
use http::{Method, StatusCode};
use node::readiness::Readiness;
use server::authentication::{Permissions, RequiredAccess, Role};
use telemetry::StoreFailures;

/// The gate in front of all listeners. Clones share their state.
#[derive(Clone, Debug)]
pub(crate) struct RulesGate {
    pub(crate) readiness: Readiness,
    /// The failures of the store with the accounts.
    pub(crate) store_failures: StoreFailures,
}

impl RulesGate {
    /// Puts the gate in front of routes. `needs` returns the permissions for a method and a path.
    pub(crate) fn wrap(
        self,
        routes: Router,
        needs: impl Fn(&Method, &str) -> RequiredAccess + Clone + Send + Sync + 'static,
    ) -> Router {
        routes.layer(from_fn(move |request: Request, next: Next| {
            let needs = needs(request.method(), request.uri().path());
            let rejection = self.rejection(&request, &needs);
            // On the routes that tenants share with operators, an unknown token may be one that this node has yet to read.
            let is_unsure =
                matches!(needs, RequiredAccess::TenantAccount(..)) && self.has_old_rules(&needs);
            let retry = is_unsure.then(|| self.readiness.unavailable(&request));
            async move {
                if let Some(response) = rejection {
                    return response;
                }
                let response = next.run(request).await;
                let is_unknown = response.status() == StatusCode::UNAUTHORIZED;
                retry.filter(|_| is_unknown).unwrap_or(response)
            }
        }))
    }

    /// Returns the response for a request that has to wait.
    pub(crate) fn rejection(&self, request: &Request, needs: &RequiredAccess) -> Option<Response> {
        let must_wait = match needs {
            RequiredAccess::Public | RequiredAccess::AllTenants(_) => false,
            // Operators share these routes with tenants, so only a gate behind authentication can tell.
            RequiredAccess::TenantAccount(..) if !is_tenant(request) => false,
            _ => self.has_old_rules(needs),
        };
        must_wait.then(|| self.readiness.unavailable(request))
    }

    /// Returns whether the rules may be too old for a tenant's request.
    fn has_old_rules(&self, needs: &RequiredAccess) -> bool {
        match needs {
            _ if !self.readiness.has_current_rules() => true,
            // A push returns no data, and a node that is cut off may be the only one that its clients reach.
            RequiredAccess::Tenant(Role::Write) => false,
            // Neither other nodes nor the store can tell such a generator about a revocation.
            _ => self.readiness.fault().is_some() && self.store_failures.describe().is_some(),
        }
    }
}

/// Returns whether a request is authenticated, with a credential that is not one of staff.
fn is_tenant(request: &Request) -> bool {
    let permissions = request.extensions().get::<Arc<Permissions>>();
    permissions.is_some_and(|it| !it.is_staff())
}

#[cfg(test)]
mod tests {
    use axum::body::Body;
    use lifecycle::Shutdown;
    use node::readiness::Stage;
    use server::grpc::Health;

    use super::*;

    #[test]
    fn tenants_wait_only_while_the_node_is_not_ready_and_its_rules_may_be_old() {
        let gate = RulesGate {
            readiness: Readiness::new(Health::new(Shutdown::new())),
            store_failures: StoreFailures::default(),
        };
        let waiting = || {
            [
                RequiredAccess::Public,
                RequiredAccess::AllTenants(&[Role::Admin]),
                RequiredAccess::Tenant(Role::Write),
                RequiredAccess::TenantStatus(None),
            ]
            .map(|needs| {
                gate.rejection(&Request::new(Body::empty()), &needs)
                    .is_some()
            })
        };
        for stage in [Stage::Starting, Stage::Joining, Stage::Stopping] {
            gate.readiness.enter(stage);
            assert_eq!(waiting(), [false, false, true, true], "{stage}");
        }
        gate.readiness.enter(Stage::Running);
        for (is_cut_off, store_fails) in
            [(false, false), (true, false), (false, true), (true, true)]
        {
            gate.readiness.set_fault(is_cut_off.then(String::new));
            if store_fails {
                gate.store_failures.failed("read", &std::fmt::Error);
            }
            assert_eq!(waiting(), [false, false, false, is_cut_off && store_fails]);
        }
    }
}
