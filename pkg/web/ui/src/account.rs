//! The pages on which operators create, suspend and delete a tenant, and manage its tokens. They need no script.

pub mod own;

use api::accounts::{AccountResponse, TenantState, TokenRole, TokenSummary};
use maud::{Markup, html};

use crate::change_settings::history::date;
use crate::elements::{copied, fact, name};
use crate::frame::{Frame, Page};
use crate::links::Link;
use crate::tenants::tenant_link;

/// The path of the pages, and the target of their forms.
pub const PATH: &str = "/account";

/// Renders the form that creates a tenant.
pub fn creation_page(frame: &Frame, plans: &[String]) -> String {
    let content = html! {
        p.up { a href=(Page::Tenants.path()) { "Tenants" } }
        h1 { "New tenant" }
        @if frame.is_read_only { p.notice { "Creating a tenant needs the role admin." } }
        form.change method="post" action=(PATH) autocomplete="off" {
            div.fields {
                label.field { "Id" input name="tenant" required autocapitalize="none" spellcheck="false"; }
                label.field { "Plan" select name="plan" {
                    option value="" { "Default" }
                    @for plan in plans { option value=(plan) { (plan) } }
                } }
                (comment())
            }
            p.buttons { button.primary name="step" value="create" disabled[frame.is_read_only] { "Create" } }
        }
    };
    frame.page(Page::Tenants, "New tenant", None, &content)
}

/// Renders the state and the tokens of a tenant, with the forms that change them. The forms that make a token
/// send the random `request_id`, by which the server recognizes a repetition.
pub fn page(frame: &Frame, account: &AccountResponse, can_delete: bool, request_id: u64) -> String {
    let tenant = account.tenant.as_str();
    let once = html! { input type="hidden" name="request" value=(request_id); };
    let content = html! {
        p.up { a href=(Page::Tenants.path()) { "Tenants" } " / " a href=(tenant_link(tenant)) { (name(tenant)) } }
        h1 { "Account of " (name(tenant)) }
        (outcome(account))
        dl.facts { (fact("Plan", account.plan.as_deref().unwrap_or("none"))) (fact("State", state(account.state))) }
        @if account.state == TenantState::Deleted {
            p { "Its requests are rejected until " code { "spanmillctl tenant allow" } "." }
        } @else if frame.is_read_only {
            section { h2 { "Tokens" } (tokens(PATH, account, None)) }
        } @else {
            section { h2 { "Tokens" } (tokens(PATH, account, Some(&once))) (issue_form(PATH, tenant, &once, &TokenRole::ALL, lifetime_hint(frame))) }
            section { (suspension(account)) }
            section { (deletion(tenant, can_delete)) }
        }
    };
    frame.page(
        Page::Tenants,
        &format!("Account of {tenant}"),
        None,
        &content,
    )
}

/// Returns the link to a tenant's account.
pub(crate) fn link(tenant: &str) -> Link {
    Link::to(PATH).with("tenant", tenant)
}

/// Renders the state of a tenant.
pub(crate) fn state(state: TenantState) -> Markup {
    html! { span.tag.bad[state != TenantState::Active] { (state.name()) } }
}

fn outcome(account: &AccountResponse) -> Markup {
    html! {
        @for warning in &account.warnings { p.notice.wait role="status" { (warning) } }
        @if !account.also_revoked.is_empty() {
            p.notice.fine role="status" { "Also revoked: " (TokenSummary::describe(&account.also_revoked)) "." }
        }
        @if let Some(issued) = &account.issued {
            div.notice.fine role="status" {
                strong { "Copy the new token now. It is not shown again." }
                (copied("token", &issued.token))
            }
        }
    }
}

/// Renders the tokens. With the field `once`, it adds the forms that change them at `path`.
fn tokens(path: &str, account: &AccountResponse, once: Option<&Markup>) -> Markup {
    if account.tokens.is_empty() && account.expired_tokens.is_empty() {
        return html! { p.dim { "It has no tokens. Credentials in files are not listed." } };
    }
    let choice = |with_expired: bool| {
        html! {
            label.field { "Token" select name="id" required {
                option value="" { "Choose one" }
                @for token in &account.tokens { option value=(token.id) { (token.id) " " (token.name) } }
                @if with_expired {
                    @for token in &account.expired_tokens { option value=(token.id) { (token.id) " " (token.name) " (expired)" } }
                }
            } }
        }
    };
    let overlap = html! { label.field { "Old token stays valid for" input name="overlap" value="24h" size="14"; } };
    let issued = html! { div.field { div.checkboxes {
        label { input type="checkbox" name="revoke_issued"; " Also revoke the tokens that it issued" }
    } } };
    html! {
        div.scroll { table.stacked.tokens {
            thead { tr { @for head in ["Id", "Name", "Roles", "Issued", "Expires", "Last used"] { th scope="col" { (head) } } } }
            tbody { @for token in account.tokens.iter().chain(&account.expired_tokens) { tr {
                th scope="row" { code { (token.id) } }
                td data-head="Name" { (name(&token.name)) }
                td data-head="Roles" { (token.role_names()) }
                td data-head="Issued" { span {
                    (date(&token.created_at))
                    @if let Some(issuer) = token.issuer() { br; small.dim { " by " (name(issuer)) } }
                } }
                td data-head="Expires" { span {
                    @if let Some(time) = &token.expires_at { (date(time)) } @else { "never" }
                    @if account.expired_tokens.contains(token) { " " span.tag.bad { "expired" } }
                } }
                td data-head="Last used" title="This can be ten minutes behind." {
                    @if let Some(time) = &token.last_used_at { (date(time)) } @else { span.dim { "no use recorded" } }
                }
            } } }
        } }
        @if let Some(once) = once {
            details { summary { "Rotate a token" } (form(path, &account.tenant, "Rotate", &html! { (once) (choice(false)) (overlap) (issued) (comment()) })) }
            details { summary { "Revoke a token" } (form(path, &account.tenant, "Revoke", &html! { (choice(true)) (issued) (comment()) })) }
        }
    }
}

/// Returns the default lifetime of a new token and an example, for a credential that does not expire.
fn lifetime_hint(frame: &Frame) -> &'static str {
    if frame.is_person {
        "90d, or 7d"
    } else {
        "never, or 90d"
    }
}

fn issue_form(path: &str, tenant: &str, once: &Markup, roles: &[TokenRole], hint: &str) -> Markup {
    let fields = html! {
        (once)
        label.field { "Name" input name="name" maxlength="64"; }
        label.field { "Expires after" input name="expires_in" size="14" placeholder=(hint); }
        div.field role="group" aria-label="Roles" {
            "Roles"
            div.checkboxes { @for role in roles {
                label { input type="checkbox" name=(role.name()) checked[*role == TokenRole::Write]; " " (role.name()) }
            } }
        }
    };
    html! { h3 { "New token" } (form(path, tenant, "Issue", &fields)) }
}

fn suspension(account: &AccountResponse) -> Markup {
    let step = if account.state == TenantState::Suspended {
        "Resume"
    } else {
        "Suspend"
    };
    html! {
        h2 { (step) }
        p { "While a tenant is suspended, its requests are rejected. Its data, settings and tokens stay." }
        (form(PATH, &account.tenant, step, &comment()))
    }
}

fn deletion(tenant: &str, can_delete: bool) -> Markup {
    let field =
        html! { label.field { "Type the id to confirm" input name="confirmation" required; } };
    html! {
        h2 { "Delete" }
        p { "This removes the tenant's data, settings and tokens, and cannot be undone. It takes up to a minute. Its usage for invoices stays for 13 months." }
        @if can_delete { (form(PATH, tenant, "Delete", &field)) }
        @else { p.dim { "To delete the tenant, open this page on the admin listener." } }
    }
}

/// Renders a form with one button, so that the Enter key cannot choose another step.
fn form(path: &str, tenant: &str, step: &str, fields: &Markup) -> Markup {
    html! {
        form.change method="post" action=(Link::to(path).with("tenant", tenant)) autocomplete="off" {
            input type="hidden" name="tenant" value=(tenant);
            div.fields { (fields) }
            p.buttons { button name="step" value=(step.to_lowercase()) { (step) } }
        }
    }
}

fn comment() -> Markup {
    html! { label.field.wide { "Comment" input name="comment" maxlength="1024" placeholder="The reason, for the history"; } }
}
