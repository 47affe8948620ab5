//! The sign-in form, the choice of a tenant, and pages with nothing but a message.

use api::accounts::TenantState;
use maud::{Markup, html};

use crate::elements::{name, name_filter};
use crate::frame::{Frame, document};
use crate::links::Link;

/// Renders the sign-in form. It posts `token`, or `username` and `password`, to `/login`, with the page
/// to show afterwards as `next`. `problem` says why the last attempt failed.
pub fn login_page(next: &str, problem: Option<&str>) -> String {
    let next = local_path(next);
    bare(
        "Sign in",
        &html! {
            h1 { "Sign in to spanmill" }
            @if let Some(problem) = problem { p.notice.bad role="alert" { (problem) } }
            form method="post" action="/login" {
                input type="hidden" name="next" value=(next);
                // Password managers need a user name to store the token under. Without `name`, it is not sent.
                input type="text" value="token" autocomplete="username" hidden;
                label { "Token" input type="password" name="token" required autofocus autocomplete="off"; }
                button.primary type="submit" { "Sign in" }
            }
            p.or { span { "or" } }
            form method="post" action="/login" {
                input type="hidden" name="next" value=(next);
                label { "Username" input type="text" name="username" required autocomplete="username" autocapitalize="none" spellcheck="false"; }
                label { "Password" input type="password" name="password" required autocomplete="current-password"; }
                button type="submit" { "Sign in" }
            }
            p.dim { "These are the credentials in " code { "authentication" } " of the configuration, with the role " code { "read" } "." }
        },
    )
}

/// Renders the tenants that the viewer may see. Each links to `next`. If `are_all` is false there can
/// be others, and the page has a field to type one.
pub fn choose_tenant_page(frame: &Frame, tenants: &[String], are_all: bool, next: &str) -> String {
    let next = local_path(next);
    let path = next.split('?').next().unwrap_or("/");
    let content = html! {
        div.title {
            h1 { "Choose a tenant" }
            (name_filter("choices"))
        }
        @if tenants.is_empty() {
            p.notice { "No tenant has sent spans yet." }
        }
        ul #choices .choices {
            @for tenant in tenants {
                li data-name=(tenant) { a href=(with_tenant(next, tenant)) { (name(tenant)) } }
            }
        }
        @if !are_all {
            form action=(path) {
                label { "Another tenant " input type="text" name="tenant" required autocomplete="off"; }
                " " button type="submit" { "Open" }
            }
        }
    };
    frame.page(None, "Choose a tenant", None, &content)
}

/// Renders a page with only a message, such as an error or the address of the web pages. `link` is a
/// URL to continue at.
pub fn explain_page(title: &str, paragraphs: &[&str], link: Option<&str>) -> String {
    bare(
        title,
        &html! {
            h1 { (title) }
            @for paragraph in paragraphs { p { (paragraph) } }
            @if let Some(link) = link { p { a href=(link) { (link) } } }
        },
    )
}

/// Renders the page for a viewer without access. `reason` is shown unless the tenant's state is the cause.
pub fn denied_page(state: TenantState, reason: &str, is_signed_in: bool) -> String {
    let (title, text) = match state {
        TenantState::Active => (
            "You have no access to this page",
            "Ask your operator if you need it.",
        ),
        TenantState::Suspended => (
            "This tenant is suspended",
            "New spans and queries are rejected. Settings and tokens are kept. Ask your operator to resume it.",
        ),
        TenantState::Deleted => (
            "This tenant was deleted",
            "Its data is no longer available. Ask your operator if you did not expect this.",
        ),
    };
    let header = html! { header.top { a.brand href="/" { "spanmill" } } };
    let content = html! {
        div.card {
            h1 { (title) }
            p { (text) }
            @if state == TenantState::Active {
                @if !reason.is_empty() { p.dim { "Reason: " (reason) "." } }
                p { a href="/" { "Go to the start page" } }
            }
            @if is_signed_in { form method="post" action="/logout" { button type="submit" { "Sign out" } } }
        }
    };
    document(title, None, &header, &content)
}

/// Renders an error page with the navigation.
pub fn problem_page(frame: &Frame, title: &str, text: &str) -> String {
    frame.page(None, title, None, &html! { h1 { (title) } p { (text) } })
}

/// Returns the path if it is local to this server, or else `/`. This prevents open redirects.
pub fn local_path(next: &str) -> &str {
    // Browsers read `\` as `/`, and skip tabs and line breaks.
    let leads_away = next.starts_with("//") || next.contains(['\\', '\t', '\n', '\r']);
    match next.starts_with('/') && !leads_away {
        true => next,
        false => "/",
    }
}

/// Returns the path with its tenant parameter replaced.
fn with_tenant(path: &str, tenant: &str) -> Link {
    let (path, query) = path.split_once('?').unwrap_or((path, ""));
    let kept = query
        .split('&')
        .filter(|pair| !pair.is_empty() && !pair.starts_with("tenant="));
    let kept: Vec<_> = kept.collect();
    let path = match kept.is_empty() {
        true => path.to_owned(),
        false => format!("{path}?{}", kept.join("&")),
    };
    Link::to(&path).with("tenant", tenant)
}

/// A page without navigation.
fn bare(title: &str, content: &Markup) -> String {
    document(title, None, &html! {}, &html! { div.card { (content) } })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sign_in_leads_to_pages_of_this_server_only() {
        let cases = [
            ("/services?sort=rate", "/services?sort=rate"),
            ("", "/"),
            ("//example.com", "/"),
            ("/\\example.com", "/"),
            ("/\t/example.com", "/"),
            ("https://example.com", "/"),
            ("javascript:alert(1)", "/"),
        ];
        for (next, want) in cases {
            assert_eq!(local_path(next), want, "{next:?}");
            let page = login_page(next, None);
            let field = format!("name=\"next\" value=\"{want}\"");
            assert_eq!(page.matches(&field).count(), 2, "{next:?}");
        }
    }

    #[test]
    fn sign_in_says_what_failed() {
        let page = login_page("/", Some("<unknown> token"));
        assert!(
            page.contains("role=\"alert\">&lt;unknown&gt; token<"),
            "{page}"
        );
        assert!(!page.contains("<nav"), "{page}");
    }

    #[test]
    fn choice_replaces_the_tenant_and_keeps_the_page() {
        let tenants = ["acme".to_owned(), "a&b".to_owned()];
        let next = "/services?tenant=old&sort=rate";
        let page = choose_tenant_page(&Frame::default(), &tenants, false, next);
        assert!(
            page.contains("href=\"/services?sort=rate&amp;tenant=acme\""),
            "{page}"
        );
        assert!(page.contains("tenant=a%26b\""), "{page}");
        assert!(!page.contains("tenant=old"), "{page}");
        assert_eq!(with_tenant("/", "acme").as_str(), "/?tenant=acme");
    }
}
