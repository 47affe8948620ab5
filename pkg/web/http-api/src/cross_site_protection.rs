//! Protects the admin listener from requests by other websites (CSRF and DNS rebinding).
//!
//! Without authentication, everyone who can reach this listener is trusted. A browser on an
//! operator's machine can reach it, and may send requests on behalf of any website that is open
//! there.

use std::net::IpAddr;

use axum::Router;
use axum::extract::Request;
use axum::http::StatusCode;
use axum::http::header::{HOST, ORIGIN};
use axum::http::uri::Authority;
use axum::middleware::{Next, from_fn};
use axum::response::IntoResponse;
use server::authentication::is_own_browser_form;

use crate::web_pages::BROWSER_PAGES;

/// Rejects requests with an `Origin` header. Browsers add it to requests that a web page makes, and
/// the pages of this listener make none, except for the forms that change a tenant.
/// `Authentication::protect_pages` handles the forms to sign in and out earlier.
///
/// With `is_local`, also rejects host names that others could point to this machine. To the
/// browser, such a website would have the same origin as this listener, and could read its data.
pub fn reject_cross_site(pages: Router, is_local: bool) -> Router {
    pages.layer(from_fn(move |request: Request, next: Next| async move {
        match rejection(&request, is_local) {
            Some(message) => (StatusCode::FORBIDDEN, message).into_response(),
            None => next.run(request).await,
        }
    }))
}

fn rejection(request: &Request, is_local: bool) -> Option<&'static str> {
    let is_own_form = (BROWSER_PAGES.has_form)(request.uri().path())
        && is_own_browser_form(request.uri(), request.headers());
    if request.headers().contains_key(ORIGIN) && !is_own_form {
        return Some("requests from web pages are not allowed here\n");
    }
    let host = request
        .headers()
        .get(HOST)
        .and_then(|host| host.to_str().ok());
    let host = host.and_then(|host| host.parse::<Authority>().ok());
    let host = request.uri().authority().or(host.as_ref())?;
    (is_local && !is_local_host(host.host())).then_some(
        "this listener only accepts requests from this machine: use an address or localhost in the \
         URL, or configure authentication\n",
    )
}

/// Returns whether a host is an address, or a name that public DNS cannot resolve.
fn is_local_host(host: &str) -> bool {
    let host = host.trim_matches(['[', ']']);
    host.parse::<IpAddr>().is_ok() || !host.contains('.') || host.ends_with(".localhost")
}

#[cfg(test)]
mod tests {
    use axum::body::Body;
    use axum::routing::get;
    use tower::ServiceExt as _;

    use super::*;

    async fn ask(is_local: bool, headers: &[(&str, &str)]) -> u16 {
        let pages = Router::new().route("/", get(async || ()));
        let mut request = Request::builder().uri("/");
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let request = request.body(Body::empty()).unwrap();
        let response = reject_cross_site(pages, is_local).oneshot(request).await;
        response.unwrap().status().as_u16()
    }

    #[tokio::test]
    async fn rejects_requests_of_web_pages() {
        for is_local in [true, false] {
            let headers = [
                ("host", "localhost:3201"),
                ("origin", "http://localhost:3201"),
            ];
            assert_eq!(ask(is_local, &headers).await, 403);
            assert_eq!(ask(is_local, &headers[..1]).await, 200);
        }
    }

    #[tokio::test]
    async fn loopback_ports_reject_foreign_host_names() {
        for (host, is_local_host) in [
            ("127.0.0.1:3201", true),
            ("[::1]:3201", true),
            ("localhost:3201", true),
            ("LOCALHOST", true),
            ("spanmill.localhost:3201", true),
            ("admin.evil.example:3201", false),
            ("127.0.0.1.evil.example", false),
            ("evil.example.:3201", false),
        ] {
            let want = if is_local_host { 200 } else { 403 };
            assert_eq!(ask(true, &[("host", host)]).await, want, "{host}");
            assert_eq!(ask(false, &[("host", host)]).await, 200, "{host}");
        }
        assert_eq!(ask(true, &[]).await, 200);
    }
}
