//! The page on which a tenant lists, issues, rotates and revokes its own tokens.

use api::accounts::{AccountResponse, TokenRole};
use maud::html;

use super::{issue_form, lifetime_hint, outcome, tokens};
use crate::elements::name;
use crate::frame::{Frame, Page};
use crate::tenants::tenant_link;

/// The path of the page, and the target of its forms.
pub const PATH: &str = "/own-tokens";

/// The viewer's credential, and the state of the forms.
#[derive(Clone, Copy, Debug)]
pub struct Form<'a> {
    /// The roles of the credential.
    pub roles: &'a [TokenRole],
    /// Its id, if it is one of the tokens.
    pub token_id: Option<&'a str>,
    /// Whether it expires.
    pub expires: bool,
    /// The reason why a form was rejected.
    pub failure: Option<&'a str>,
    /// A random number, by which the server recognizes a repetition.
    pub request_id: u64,
}

/// Renders the page.
pub fn page(frame: &Frame, account: &AccountResponse, form: &Form<'_>) -> String {
    let tenant = account.tenant.as_str();
    let once = html! { input type="hidden" name="request" value=(form.request_id); };
    let hint = if form.expires && !frame.is_person {
        "as yours, or 7d"
    } else {
        lifetime_hint(frame)
    };
    let content = html! {
        p.up { a href=(tenant_link(tenant)) { (name(tenant)) } }
        h1 { "Your tokens" }
        @if let Some(why) = form.failure { p.notice.bad role="alert" { strong { "The request failed. " } (why) } }
        (outcome(account))
        p.dim {
            "You can issue, rotate and revoke tokens that have no further role and no later expiry than your own credential."
            @if form.expires { " For a token that lasts longer, ask your operator." }
            " A token stays valid when its issuer is revoked, unless you choose to revoke both."
            @if let Some(id) = form.token_id { " Yours is the token " code { (id) } "; revoking it signs you out." }
        }
        section { (tokens(PATH, account, Some(&once))) (issue_form(PATH, tenant, &once, form.roles, hint)) }
    };
    frame.page(Page::Usage, "Your tokens", None, &content)
}
