//! HTML responses with security headers.

use axum::http::HeaderName;
use axum::http::header::{CACHE_CONTROL, CONTENT_SECURITY_POLICY};
use axum::response::{Html, IntoResponse, Response};
use ui::assets;

/// Adds security headers to a page.
pub(crate) fn with_security_headers(page: impl IntoResponse) -> Response {
    const NO_SNIFF: (HeaderName, &str) =
        (HeaderName::from_static("x-content-type-options"), "nosniff");
    const NO_REFERRER: (HeaderName, &str) =
        (HeaderName::from_static("referrer-policy"), "same-origin");
    let policy = (CONTENT_SECURITY_POLICY, assets::CONTENT_SECURITY_POLICY);
    let fresh = (CACHE_CONTROL, "no-store");
    ([policy, NO_SNIFF, NO_REFERRER, fresh], page).into_response()
}

/// Returns a short page with security headers.
pub(crate) fn html_page(page: String) -> Response {
    with_security_headers(Html(page))
}
