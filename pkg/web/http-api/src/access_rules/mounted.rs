//! Checks at the start that the routes of receivers and the internal listener get the access that they declare.

use axum::Router;
use axum::extract::{MatchedPath, Request};
use axum::http::StatusCode;
use axum::middleware::{Next, from_fn};
use axum::response::IntoResponse as _;
use server::DeclaredRouter;

use super::AccessRules;
use crate::listener::ListenerKind;
use crate::rejection::Rejection;

impl AccessRules {
    /// Returns the handlers for a listener. Switches off those whose declaration [`AccessRules::new`] has not collected.
    pub fn mount(&self, kind: ListenerKind, handlers: DeclaredRouter) -> Router {
        let routes = handlers.routes().iter();
        let missing = routes.filter(|route| !self.routes(kind).contains(route));
        let paths = Vec::from_iter(missing.map(|route| route.path.clone()));
        if paths.is_empty() {
            return handlers.into_router();
        }
        tracing::error!(
            ?paths,
            "routes are switched off, because the access rules lack them; report this bug"
        );
        switch_off(handlers.into_router(), move |path| {
            paths.iter().any(|it| it == path)
        })
    }
}

/// Responds with 501 in place of some routes. `is_off` gets their path as it is written in the router.
pub(super) fn switch_off(
    routes: Router,
    is_off: impl Fn(&str) -> bool + Clone + Send + Sync + 'static,
) -> Router {
    routes.layer(from_fn(move |request: Request, next: Next| {
        let path = request.extensions().get::<MatchedPath>();
        let is_off = path.is_some_and(|path| is_off(path.as_str()));
        async move {
            if is_off {
                let message = "this route does not declare its access";
                return Rejection::new(StatusCode::NOT_IMPLEMENTED, message).into_response();
            }
            next.run(request).await
        }
    }))
}

#[cfg(test)]
mod tests {
    use axum::body::Body;
    use axum::routing::any;
    use server::{Access, Route};
    use tower::ServiceExt as _;

    use super::*;

    #[tokio::test]
    async fn handler_is_served_only_with_the_access_that_it_declares() {
        let cases = [
            ("/api/v2/spans", Access::TenantWriter, 200),
            ("/api/v1/spans", Access::Admin, 501),
            ("/new", Access::TenantWriter, 501),
        ];
        let mut handlers = DeclaredRouter::default();
        for (path, access, _) in cases {
            handlers = handlers.route(Route::any(path, access), any(async || ()));
        }
        let router = AccessRules::new("", "/v1/traces").mount(ListenerKind::Zipkin, handlers);
        for (path, _, want) in cases {
            let request = Request::post(path).body(Body::empty()).unwrap();
            let response = router.clone().oneshot(request).await.unwrap();
            assert_eq!(response.status(), want, "{path}");
        }
    }
}
