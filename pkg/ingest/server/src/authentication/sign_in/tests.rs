use std::sync::Arc;

use axum::body::Body;
use axum::routing::get;
use lifecycle::{Shutdown, TaskGroup};
use model::Clock;
use settings::Secret;
use tower::ServiceExt as _;

use super::*;
use crate::authentication::{
    AuthenticationConfig, AuthenticationMetrics, BasicConfig, CredentialConfig, Permissions,
    RequiredAccess, Role, SignedIn, hash_password, hash_token,
};
use crate::nodes::NodeAuthenticationConfig;
use crate::tenancy::Tenancy;

const HTML: (&str, &str) = ("accept", "text/html,application/xhtml+xml,*/*;q=0.8");

fn credential(name: &str, tenants: &[&str], roles: &[Role]) -> CredentialConfig {
    CredentialConfig {
        name: name.to_owned(),
        bearer_hash: Secret::new(hash_token(name)),
        tenants: tenants.iter().map(ToString::to_string).collect(),
        roles: roles.to_vec(),
        ..CredentialConfig::default()
    }
}

/// Routes that say whose request they got. Each token is the name of its credential.
fn router() -> Router {
    let config = AuthenticationConfig {
        credentials: vec![
            credential("acme", &["acme"], &[Role::Read]),
            credential("both", &["acme", "globex"], &[Role::Read, Role::Admin]),
            credential("agent", &["acme"], &[Role::Write]),
            CredentialConfig {
                bearer_hash: Secret::default(),
                basic: Some(BasicConfig {
                    username: "ada".to_owned(),
                    password_hash: Secret::new(hash_password("open & shut").unwrap()),
                }),
                ..credential("person", &["*"], &[Role::Read])
            },
        ],
        ..AuthenticationConfig::default()
    };
    assert_eq!(config.validate(""), []);
    let authentication = Authentication::start(
        &config,
        &NodeAuthenticationConfig::default(),
        Clock::system(),
        AuthenticationMetrics::default(),
        &TaskGroup::new(),
        &Shutdown::new(),
    );
    let who = |request: Request| async move {
        let permissions = request
            .extensions()
            .get::<Arc<Permissions>>()
            .unwrap()
            .clone();
        let tenant = request.headers().get("x-scope-orgid");
        let tenant = tenant.map_or("-", |tenant| tenant.to_str().unwrap());
        let is_signed_in = request.extensions().get::<SignedIn>().is_some();
        format!("{} {tenant} {is_signed_in}", permissions.name())
    };
    let routes = Router::new()
        .route("/", get(who).post(who))
        .route("/cluster", get(who))
        .route("/json", get(who).post(who));
    let tenancy = Tenancy {
        multitenancy_enabled: true,
    };
    let needs = |method: &Method, path: &str| match path {
        "/login" | "/logout" => RequiredAccess::Public,
        "/" if method == Method::GET => RequiredAccess::OptionalTenant(Role::Read),
        "/cluster" => RequiredAccess::AllTenants(&[Role::Read]),
        _ => RequiredAccess::Tenant(Role::Read),
    };
    let pages = BrowserPages {
        has: |path| matches!(path, "/" | "/cluster"),
        has_form: |_| false,
        sign_in: |next, problem| format!("{next} {}", problem.unwrap_or("-")).into_response(),
    };
    let authentication = authentication.unwrap().unwrap();
    authentication.protect_pages(routes, tenancy, needs, pages)
}

/// Status, headers and body.
type Answer = (u16, HeaderMap, String);

async fn send(router: &Router, request: Request) -> Answer {
    let (parts, body) = router.clone().oneshot(request).await.unwrap().into_parts();
    let body = axum::body::to_bytes(body, 1 << 16).await.unwrap();
    let body = String::from_utf8(body.to_vec()).unwrap();
    (parts.status.as_u16(), parts.headers, body)
}

async fn ask(router: &Router, method: &str, path: &str, headers: &[(&str, &str)]) -> Answer {
    let mut request = Request::builder().method(method).uri(path);
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    send(router, request.body(Body::empty()).unwrap()).await
}

async fn post_form(router: &Router, path: &str, headers: &[(&str, &str)], form: &str) -> Answer {
    let mut request =
        Request::post(path).header("content-type", "application/x-www-form-urlencoded");
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    send(router, request.body(Body::from(form.to_owned())).unwrap()).await
}

fn text<'a>(headers: &'a HeaderMap, name: &str) -> &'a str {
    headers
        .get(name)
        .map_or("", |value| value.to_str().unwrap())
}

/// The cookie of a session, as a browser sends it.
async fn cookie(router: &Router, form: &str) -> String {
    let (status, headers, body) = post_form(router, "/login", &[], form).await;
    assert_eq!(status, 303, "{body}");
    let cookie = text(&headers, "set-cookie").split(';').next();
    cookie.unwrap().to_owned()
}

#[tokio::test]
async fn session_gives_what_its_credential_gives_and_only_to_read() {
    let router = router();
    let acme = cookie(&router, "token=+acme%0A&username=&password=").await;
    let both = cookie(&router, "token=both").await;
    let person = cookie(&router, "username=ada&password=open+%26+shut").await;
    let agent = cookie(&router, "token=agent").await;
    for (session, method, path, status, want) in [
        (&acme, "GET", "/", 200, "acme acme true"),
        (&acme, "HEAD", "/json", 200, ""),
        (&acme, "GET", "/json?tenant=globex", 403, ""),
        (&acme, "GET", "/?tenant=globex", 403, ""),
        (&acme, "GET", "/cluster", 403, ""),
        (&acme, "POST", "/json", 401, ""),
        (&both, "POST", "/", 401, ""),
        (&both, "DELETE", "/json?tenant=acme", 401, ""),
        // The page lets the viewer choose; a program must name its tenant.
        (&both, "GET", "/", 200, "both - true"),
        (&both, "GET", "/?tenant=globex", 200, "both - true"),
        (&both, "GET", "/?tenant=initech", 403, ""),
        (&both, "GET", "/json", 401, ""),
        (&person, "GET", "/cluster", 200, "person - true"),
        (&agent, "GET", "/", 403, ""),
    ] {
        let headers = [("cookie", session.as_str())];
        let (found, headers, body) = ask(&router, method, path, &headers).await;
        assert_eq!(found, status, "{method} {path}: {body}");
        if found == 200 {
            assert_eq!(body, want, "{method} {path}");
            assert_eq!(text(&headers, "cache-control"), "no-store");
        }
    }
    // The credential itself counts before the session.
    let headers = [("cookie", &*acme), ("authorization", "Bearer both")];
    assert_eq!(ask(&router, "GET", "/", &headers).await.2, "both - false");
}

#[tokio::test]
async fn browser_without_a_credential_is_sent_to_sign_in_and_a_program_is_rejected() {
    let router = router();
    let ended = ("cookie", "spanmill-session=1.2.3.4");
    let wrong = ("authorization", "Bearer wrong");
    for (path, headers, status, location) in [
        ("/", &[HTML][..], 303, "/login"),
        ("/", &[HTML, ended], 303, "/login"),
        (
            "/cluster?a=b&tenant=%C3%BC",
            &[HTML],
            303,
            "/login?next=%2Fcluster%3Fa%3Db%26tenant%3D%25C3%25BC",
        ),
        ("/", &[], 401, ""),
        ("/", &[("accept", "*/*")], 401, ""),
        ("/", &[HTML, wrong], 401, ""),
        ("/json", &[HTML], 401, ""),
    ] {
        let (found, headers, _) = ask(&router, "GET", path, headers).await;
        assert_eq!(found, status, "{path}");
        assert_eq!(text(&headers, "location"), location, "{path}");
        let dialog = text(&headers, "www-authenticate").contains("Basic");
        assert_eq!(dialog, status == 401, "{path}");
    }
    // A script of a page whose session has ended must not open the browser's own dialog.
    let (status, headers, body) = ask(&router, "GET", "/json", &[ended]).await;
    assert_eq!(
        (status, text(&headers, "www-authenticate")),
        (401, "Bearer")
    );
    assert!(body.contains("session has ended"), "{body}");
    // Nor may a person whose credential is not enough: the form says why.
    let agent = cookie(&router, "token=agent").await;
    let (status, _, body) = ask(&router, "GET", "/cluster?a=b", &[HTML, ("cookie", &agent)]).await;
    assert_eq!(status, 403);
    assert!(
        body.starts_with("/cluster?a=b This page is about all tenants"),
        "{body}"
    );
}

#[tokio::test]
async fn rejected_form_says_why_and_starts_no_session() {
    let router = router();
    let long = format!("token=acme&x={}", "x".repeat(MAX_FORM));
    for (form, status, problem) in [
        ("", 401, "/ Enter a token"),
        ("token=%20&username=", 401, "/ Enter a token"),
        ("token=wrong&next=/cluster", 401, "/cluster Wrong token"),
        ("username=ada&password=wrong", 401, "/ Wrong token"),
        ("username=bob&password=open", 401, "/ Wrong token"),
        (&long, 413, "/ request body exceeds"),
    ] {
        let (found, headers, body) = post_form(&router, "/login", &[], form).await;
        assert_eq!(found, status, "{form:.50}: {body}");
        assert!(body.starts_with(problem), "{form:.50}: {body}");
        assert!(!headers.contains_key("set-cookie"), "{form:.50}");
        assert!(!text(&headers, "www-authenticate").contains("Basic"));
    }
}

#[tokio::test]
async fn form_of_another_site_is_rejected() {
    let router = router();
    let host = ("host", "mill.example:3200");
    for (headers, is_taken) in [
        (&[host][..], true),
        (&[host, ("origin", "http://mill.example:3200")], true),
        (&[host, ("origin", "http://MILL.example:3200")], true),
        (&[host, ("origin", "http://mill.example")], false),
        (&[host, ("origin", "http://evil.example")], false),
        (&[host, ("origin", "null")], false),
        (&[("origin", "http://mill.example")], false),
        (&[host, ("sec-fetch-site", "cross-site")], false),
        (&[host, ("sec-fetch-site", "same-site")], false),
        // A proxy has put another name into `Host`.
        (
            &[
                host,
                ("origin", "https://public.example"),
                ("sec-fetch-site", "same-origin"),
            ],
            true,
        ),
    ] {
        for path in ["/login", "/logout"] {
            let (status, response, _) = post_form(&router, path, headers, "token=acme").await;
            let want = if is_taken { 303 } else { 403 };
            assert_eq!(status, want, "{path} {headers:?}");
            assert_eq!(response.contains_key("set-cookie"), is_taken, "{headers:?}");
        }
    }
}

#[tokio::test]
async fn signing_out_takes_the_cookie_that_signing_in_gave() {
    let router = router();
    for (scheme, name) in [
        ("http", "spanmill-session="),
        ("https", "__Host-spanmill-session="),
    ] {
        let origin = format!("{scheme}://mill.example");
        let headers = [("host", "mill.example"), ("origin", &*origin)];
        let (_, given, _) = post_form(&router, "/login", &headers, "token=acme").await;
        let (status, taken, _) = post_form(&router, "/logout", &headers, "").await;
        assert_eq!((status, text(&taken, "location")), (303, "/login"));
        for response in [&given, &taken] {
            let cookie = text(response, "set-cookie");
            assert!(cookie.starts_with(name), "{cookie}");
            assert_eq!(cookie.contains("; Secure"), scheme == "https", "{cookie}");
        }
        let cookie = text(&taken, "set-cookie");
        assert!(cookie.contains("=; Path=/;") && cookie.contains("; Max-Age=0"));
    }
    // A link or an image of another site cannot sign anybody out.
    assert_eq!(ask(&router, "GET", "/logout", &[]).await.0, 405);
}

#[tokio::test]
async fn signing_in_leads_to_a_page_of_this_server_only() {
    let router = router();
    let long = format!("/{}", "x".repeat(MAX_NEXT));
    for (next, want) in [
        ("/", "/"),
        (
            "/service?name=a%20b&tenant=x",
            "/service?name=a%20b&tenant=x",
        ),
        ("/.//evil.example", "/.//evil.example"),
        ("", "/"),
        ("services", "/"),
        ("//evil.example", "/"),
        ("/\\evil.example", "/"),
        ("\\\\evil.example", "/"),
        ("/\t/evil.example", "/"),
        ("/\n/evil.example", "/"),
        ("/x\r\nset-cookie: a=b", "/"),
        (" //evil.example", "/"),
        ("https://evil.example", "/"),
        ("javascript:alert(1)", "/"),
        ("/ü", "/"),
        ("/login", "/"),
        ("/logout?x", "/"),
        (&long, "/"),
    ] {
        let next: String = byte_serialize(next.as_bytes()).collect();
        let form = format!("token=acme&next={next}");
        let (status, headers, _) = post_form(&router, "/login", &[], &form).await;
        assert_eq!((status, text(&headers, "location")), (303, want), "{next}");
        let (status, _, body) = ask(&router, "GET", &format!("/login?next={next}"), &[]).await;
        assert_eq!((status, body), (200, format!("{want} -")), "{next}");
    }
}
