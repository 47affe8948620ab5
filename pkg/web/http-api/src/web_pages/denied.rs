//! Turns a 403 into a page for browsers. It changes only the presentation, never who has access.

use api::accounts::TenantState;
use axum::Router;
use axum::body::to_bytes;
use axum::extract::Request;
use axum::http::header::{ACCEPT, CONTENT_TYPE};
use axum::http::{HeaderValue, Method, StatusCode};
use axum::middleware::{Next, from_fn};
use axum::response::{IntoResponse as _, Response};
use server::authentication::SignedIn;

use super::BROWSER_PAGES;
use crate::html::html_page;

/// The longest reason that is shown, in bytes.
const MAX_REASON_BYTES: usize = 1_024;

/// Wraps routes that have their access control already.
pub fn explain_denials(routes: Router) -> Router {
    routes.layer(from_fn(explain))
}

async fn explain(request: Request, next: Next) -> Response {
    let opens_page = request.method() == Method::GET
        && (BROWSER_PAGES.has)(request.uri().path())
        && request.headers().get(ACCEPT).is_some_and(names_html);
    let uses_single_sign_on = opens_page && request.headers().contains_key("x-forwarded-user");
    let response = next.run(request).await;
    if !opens_page || response.status() != StatusCode::FORBIDDEN {
        return response;
    }
    let is_page = response.headers().get(CONTENT_TYPE).is_some_and(names_html);
    // The sign-in form helps only people who have tokens.
    if is_page && !uses_single_sign_on {
        return response;
    }
    let state = response.extensions().get::<TenantState>().copied();
    let is_signed_in = response.extensions().get::<SignedIn>().is_some();
    let body = to_bytes(response.into_body(), MAX_REASON_BYTES).await;
    let body = body.ok().filter(|_| !is_page).unwrap_or_default();
    let reason = String::from_utf8_lossy(&body);
    let page = ui::session::denied_page(
        state.unwrap_or(TenantState::Active),
        reason.trim(),
        is_signed_in,
    );
    (StatusCode::FORBIDDEN, html_page(page)).into_response()
}

fn names_html(value: &HeaderValue) -> bool {
    value.to_str().is_ok_and(|text| text.contains("text/html"))
}

#[cfg(test)]
mod tests {
    use axum::Extension;
    use axum::body::Body;
    use axum::response::Html;
    use axum::routing::get;
    use tower::ServiceExt as _;

    use super::*;

    #[tokio::test]
    async fn browsers_get_a_page_and_programs_the_text() {
        const DENIED: StatusCode = StatusCode::FORBIDDEN;
        let suspended = || async {
            (
                DENIED,
                Extension(TenantState::Suspended),
                Extension(SignedIn),
                "bare text",
            )
        };
        let routes = Router::new()
            .route("/tenant", get(suspended))
            .route("/query", get(|| async { (DENIED, "no role\n") }))
            .route("/why", get(|| async { (DENIED, Html("token form")) }));
        let routes = explain_denials(routes);
        for (path, accept, header, want, unwanted) in [
            ("/tenant", "text/html", "other", "is suspended", "bare text"),
            ("/tenant", "text/html", "other", "/logout", "no access"),
            ("/tenant", "*/*", "other", "bare text", "<h1>"),
            (
                "/query",
                "text/html",
                "other",
                "Reason: no role.",
                "/logout",
            ),
            ("/why", "text/html", "other", "token form", "<h1>"),
            (
                "/why",
                "text/html",
                "x-forwarded-user",
                "no access",
                "token form",
            ),
        ] {
            let request = axum::http::Request::get(path)
                .header(ACCEPT, accept)
                .header(header, "olga");
            let response = routes
                .clone()
                .oneshot(request.body(Body::empty()).unwrap())
                .await
                .unwrap();
            assert_eq!(response.status(), DENIED, "{path}");
            let body = to_bytes(response.into_body(), usize::MAX).await.unwrap();
            let body = String::from_utf8_lossy(&body);
            assert!(
                body.contains(want) && !body.contains(unwanted),
                "{want}: {body}"
            );
        }
    }
}
