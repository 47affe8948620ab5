//! The sign-in form for browsers: `/login`, `/logout`, and the redirects to and from them.

use std::time::Duration;

use axum::Router;
use axum::extract::{Request, State};
use axum::response::{IntoResponse, Response};
use form_urlencoded::{byte_serialize, parse};
use http::uri::Authority;
use http::{HeaderMap, HeaderValue, Method, StatusCode, Uri, header};

use super::error::AccessError;
use super::{Authentication, Presented, browser_session};
use crate::body_reader::read_body;
use crate::peer_address::PeerAddress;
use crate::route_table::{Access, Route, RouteTable};

const LOGIN: &str = "/login";
const LOGOUT: &str = "/logout";

/// The longest sign-in form, in bytes.
const MAX_FORM: usize = 8 << 10;

/// How long a browser may take to send the form.
const FORM_READ_TIMEOUT: Duration = Duration::from_secs(10);

/// The longest path to return to after signing in, in bytes. Encoded, it is up to three times as
/// long, and still fits the form.
const MAX_NEXT: usize = 2 << 10;

/// The web pages of a listener, for browsers that have to sign in.
#[derive(Clone, Copy, Debug)]
pub struct BrowserPages {
    /// Whether a path is that of a web page.
    pub has: fn(path: &str) -> bool,
    /// Whether a path is the target of a form that a signed-in browser may send.
    pub has_form: fn(path: &str) -> bool,
    /// Renders the sign-in form. It sends `token`, or `username` and `password`, to `/login` by
    /// `POST`, with `next`: the path to open afterwards, which is local and safe to link to.
    /// `problem` says in a sentence what was wrong.
    pub sign_in: fn(next: &str, problem: Option<&str>) -> Response,
}

impl BrowserPages {
    /// Whether a browser session can stand for the credential of a request.
    pub(super) fn accept_session(&self, request: &Request) -> bool {
        match *request.method() {
            Method::GET | Method::HEAD => true,
            Method::POST => {
                (self.has_form)(request.uri().path())
                    && is_own_browser_form(request.uri(), request.headers())
            }
            _ => false,
        }
    }

    /// Whether a request comes from a browser that opens a page, and not from a program.
    pub(super) fn are_opened_by(&self, request: &Request) -> bool {
        let accepted = request.headers().get_all(header::ACCEPT).iter();
        let mut accepted = accepted.filter_map(|value| value.to_str().ok());
        request.method() == Method::GET
            && !request.headers().contains_key(header::AUTHORIZATION)
            && accepted.any(|value| value.contains("text/html"))
            && (self.has)(request.uri().path())
    }

    /// Returns a page that says why a request was rejected, and offers to sign in with another
    /// credential.
    pub(super) fn rejection(&self, uri: &Uri, error: &AccessError) -> Response {
        self.form(error.http_status(), next_of(uri), Some(&problem(error)))
    }

    fn form(&self, status: StatusCode, next: &str, problem: Option<&str>) -> Response {
        let mut response = (self.sign_in)(next, problem);
        *response.status_mut() = status;
        let headers = response.headers_mut();
        headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
        // With `no-referrer`, browsers would send the form with `Origin: null`.
        let policy = HeaderValue::from_static("same-origin");
        headers.insert(header::REFERRER_POLICY, policy);
        if status == StatusCode::UNAUTHORIZED {
            // `Basic` would open the browser's own dialog.
            let scheme = HeaderValue::from_static("Bearer");
            headers.insert(header::WWW_AUTHENTICATE, scheme);
        }
        response
    }
}

impl AccessError {
    /// Whether signing in can solve it: the request has no valid credential.
    pub(super) fn is_solved_by_signing_in(&self) -> bool {
        match self {
            Self::NoCredential | Self::UnknownCredential | Self::SessionEnded => true,
            Self::MalformedCredential
            | Self::ExpiredToken
            | Self::Busy
            | Self::Person(_)
            | Self::Role(_)
            | Self::Tenant
            | Self::AllTenants
            | Self::Deleted
            | Self::Suspended
            | Self::Unnamed(_) => false,
        }
    }
}

/// Redirects a browser to the sign-in form, and after that back to the requested page.
pub(super) fn redirect(page: &Uri) -> Response {
    match next_of(page) {
        "/" => see_other(LOGIN),
        next => {
            let next: String = byte_serialize(next.as_bytes()).collect();
            see_other(&format!("{LOGIN}?next={next}"))
        }
    }
}

/// Returns the routes of the sign-in form.
pub(super) fn routes(authentication: Authentication, pages: BrowserPages) -> Router {
    route_table().router.with_state((authentication, pages))
}

/// Declares the routes that [`Authentication::protect_pages`] adds.
pub fn sign_in_routes() -> Vec<Route> {
    route_table().routes
}

fn route_table() -> RouteTable<(Authentication, BrowserPages)> {
    RouteTable::default()
        .get(LOGIN, Access::Public, show)
        .post(LOGIN, Access::Public, sign_in)
        .post(LOGOUT, Access::Public, sign_out)
}

type SignInState = State<(Authentication, BrowserPages)>;

async fn show(State((_, pages)): SignInState, uri: Uri) -> Response {
    let query = uri.query().unwrap_or_default().as_bytes();
    let next = parse(query).find(|(key, _)| key == "next");
    let next = next.map(|(_, next)| next).unwrap_or_default();
    pages.form(StatusCode::OK, local_path(&next), None)
}

async fn sign_in(State((authentication, pages)): SignInState, request: Request) -> Response {
    let (parts, body) = request.into_parts();
    let body = match is_own_form(&parts.uri, &parts.headers) {
        true => read_body(&parts.headers, body, MAX_FORM, FORM_READ_TIMEOUT).await,
        false => return foreign_form(pages),
    };
    let form = match &body {
        Ok(form) => form,
        Err(error) => return pages.form(error.http_status(), "/", Some(&error.to_string())),
    };
    let field = |name: &str| {
        let mut fields = parse(form);
        let found = fields.find(|(key, _)| key == name);
        found.map(|(_, value)| value).unwrap_or_default()
    };
    let next = field("next");
    let next = local_path(&next);
    let (token, username) = (field("token"), field("username"));
    let presented = match (token.trim(), &*username) {
        ("", "") => None,
        ("", username) => Some(Presented::Password {
            username: username.to_owned(),
            password: field("password").into_owned(),
        }),
        (token, _) => Some(Presented::Token(token.to_owned())),
    };
    let signed_in = match presented {
        Some(presented) => {
            let is_https = is_https(&parts.headers);
            authentication.sign_in(presented, is_https).await
        }
        None => Err(AccessError::NoCredential),
    };
    match signed_in {
        Ok((permissions, cookie)) => {
            let peer = parts.extensions.get::<PeerAddress>();
            let peer = peer.map(ToString::to_string).unwrap_or_default();
            tracing::info!(
                credential = permissions.name(),
                peer,
                "signed in with a browser"
            );
            with_cookie(see_other(next), Some(cookie))
        }
        Err(error) => {
            authentication.record_rejection(&error);
            pages.form(error.http_status(), next, Some(&problem(&error)))
        }
    }
}

async fn sign_out(State((_, pages)): SignInState, request: Request) -> Response {
    if !is_own_form(request.uri(), request.headers()) {
        return foreign_form(pages);
    }
    let cookie = browser_session::forget(is_https(request.headers()));
    with_cookie(see_other(LOGIN), cookie)
}

fn foreign_form(pages: BrowserPages) -> Response {
    let problem = "The form was sent by another site. If a proxy is in front of this server, it \
                   must pass on the header Host.";
    pages.form(StatusCode::FORBIDDEN, "/", Some(problem))
}

/// Returns whether a browser says that a page of this server has sent a form. Other sites cannot forge that.
pub fn is_own_browser_form(uri: &Uri, headers: &HeaderMap) -> bool {
    headers.contains_key(header::ORIGIN) && is_own_form(uri, headers)
}

/// Whether a form was sent by a page of this server, or by a program. Without this check, another
/// site could sign users out, or in with a credential of its own.
///
/// Browsers report the sender in `Sec-Fetch-Site`, but only over HTTPS and to localhost. Otherwise
/// `Origin` has the host of the page.
pub(super) fn is_own_form(uri: &Uri, headers: &HeaderMap) -> bool {
    if let Some(site) = headers.get("sec-fetch-site") {
        return site == "same-origin" || site == "none";
    }
    let Some(origin) = headers.get(header::ORIGIN) else {
        return true;
    };
    let origin = origin.to_str().ok().and_then(|origin| {
        let (_, host) = origin.split_once("://")?;
        host.parse::<Authority>().ok()
    });
    let host = headers.get(header::HOST);
    let host = host.and_then(|host| host.to_str().ok()?.parse::<Authority>().ok());
    // HTTP/2 has the host in the URI, and HTTP/1 in a header.
    origin.is_some() && origin.as_ref() == uri.authority().or(host.as_ref())
}

/// Whether the browser uses HTTPS, to this server or to a proxy in front of it.
fn is_https(headers: &HeaderMap) -> bool {
    // The listener cannot tell, because a proxy may terminate TLS.
    let origin = headers.get(header::ORIGIN);
    origin.is_some_and(|origin| origin.as_bytes().starts_with(b"https://"))
}

fn next_of(page: &Uri) -> &str {
    local_path(page.path_and_query().map_or("/", |path| path.as_str()))
}

/// Returns the path to open after signing in, or `/` if it could lead to another server.
///
/// Browsers interpret `//host` and `/\host` as another server, and ignore tabs and line breaks in a
/// URL.
fn local_path(next: &str) -> &str {
    let path = next.split(['?', '#']).next().unwrap_or_default();
    let is_local = next.starts_with('/')
        && !next.starts_with("//")
        && next.len() <= MAX_NEXT
        && next
            .bytes()
            .all(|byte| byte.is_ascii_graphic() && byte != b'\\');
    match is_local && path != LOGIN && path != LOGOUT {
        true => next,
        false => "/",
    }
}

/// Responds with `303 See Other`: the browser opens the path with `GET`.
fn see_other(path: &str) -> Response {
    let location = HeaderValue::from_str(path).unwrap_or(HeaderValue::from_static("/"));
    (StatusCode::SEE_OTHER, [(header::LOCATION, location)]).into_response()
}

fn with_cookie(mut response: Response, cookie: Option<HeaderValue>) -> Response {
    if let Some(cookie) = cookie {
        response.headers_mut().insert(header::SET_COOKIE, cookie);
    }
    response
}

/// Explains an error to a person, with what to do about it.
fn problem(error: &AccessError) -> String {
    match error {
        AccessError::NoCredential => "Enter a token, or a username and a password.".to_owned(),
        AccessError::UnknownCredential => "Wrong token, username or password.".to_owned(),
        AccessError::ExpiredToken => "This token has expired. Use a new one.".to_owned(),
        AccessError::Busy => {
            "Too many passwords are being checked. Try again in a few seconds.".to_owned()
        }
        AccessError::Role(role) => format!(
            "Your credential lacks the role {}, which this page needs.",
            role.name()
        ),
        AccessError::Tenant => "Your credential is not valid for this tenant.".to_owned(),
        AccessError::AllTenants => {
            "This page is about all tenants, and your credential is not valid for all.".to_owned()
        }
        AccessError::MalformedCredential
        | AccessError::SessionEnded
        | AccessError::Person(_)
        | AccessError::Deleted
        | AccessError::Suspended
        | AccessError::Unnamed(_) => format!("This page cannot be shown: {error}."),
    }
}

#[cfg(test)]
mod tests;
