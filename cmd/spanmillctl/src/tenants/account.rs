//! The subcommands of `spanmillctl tenant` for the life cycle and for tokens.

use std::fmt::Write as _;

use api::accounts::{AccountResponse, TokenRole, TokenSummary};
use reqwest::Method;
use serde_json::{Value, json};

use crate::api_client::{ApiClient, Request};
use crate::options::{Output, TenantArgument};
use crate::text_table::{Table, or_dash};

#[derive(Clone, Debug, clap::Subcommand)]
pub(super) enum Command {
    /// Creates a tenant
    Create {
        #[command(flatten)]
        step: Step,
        /// Its plan [default: that of "*" in the runtime file]
        #[arg(long)]
        plan: Option<String>,
    },
    /// Rejects a tenant's requests. Its data, settings and tokens stay
    Suspend(Step),
    /// Accepts requests of a suspended tenant again
    Resume(Step),
    /// Lists the valid tokens of a tenant, without their secrets
    Tokens(TenantArgument),
    /// Issues a token for a tenant, and shows it once
    IssueToken {
        #[command(flatten)]
        step: Step,
        /// The purpose of the token
        #[arg(long, default_value = "")]
        name: String,
        /// Some of write, read, admin and spans, separated by commas
        #[arg(long, value_delimiter = ',', default_value = "write")]
        roles: Vec<TokenRole>,
        /// The duration after which it expires, such as 90d [default: never; 90d after single sign-on]
        #[arg(long, value_name = "DURATION")]
        expires_in: Option<String>,
    },
    /// Replaces a token by one with the same name, roles and lifetime
    RotateToken {
        #[command(flatten)]
        step: Step,
        /// The id of the old token
        #[arg(long)]
        id: String,
        /// How long the old token stays valid, such as 24h [default: it is revoked at once]
        #[arg(long, value_name = "DURATION")]
        overlap: Option<String>,
        /// Also revoke, at once, the tokens that the old one has issued, directly or through others
        #[arg(long)]
        revoke_issued: bool,
    },
    /// Revokes a token
    RevokeToken {
        #[command(flatten)]
        step: Step,
        /// The id of the token
        #[arg(long)]
        id: String,
        /// Also revoke the tokens that it has issued, directly or through others. It may be revoked already
        #[arg(long)]
        revoke_issued: bool,
    },
}

#[derive(Clone, Debug, clap::Args)]
pub(super) struct Step {
    #[command(flatten)]
    tenant: TenantArgument,
    /// The reason, for the history
    #[arg(long, default_value = "")]
    comment: String,
}

impl Command {
    /// Returns the argument that names the tenant.
    pub(super) fn tenant(&self) -> &TenantArgument {
        match self {
            Self::Tokens(tenant) => tenant,
            Self::Create { step, .. }
            | Self::Suspend(step)
            | Self::Resume(step)
            | Self::IssueToken { step, .. }
            | Self::RotateToken { step, .. }
            | Self::RevokeToken { step, .. } => &step.tenant,
        }
    }

    /// Runs the command and returns the text to print.
    pub(super) async fn run(&self, output: Output, client: &ApiClient) -> anyhow::Result<String> {
        let tenant = client.tenant().await?;
        let get = |end: &str| Request::operator(&format!("/api/v1/tenants/{tenant}/{end}"));
        let post = |end: &str, body: Value| get(end).json(Method::POST, &body);
        let request = match self {
            Self::Create { step, plan } => {
                post("create", json!({"plan": plan, "comment": step.comment}))?
            }
            Self::Suspend(step) => post("suspend", json!({"comment": step.comment}))?,
            Self::Resume(step) => post("resume", json!({"comment": step.comment}))?,
            Self::Tokens(_) => get("tokens"),
            Self::IssueToken {
                step,
                name,
                roles,
                expires_in,
            } => post(
                "tokens",
                json!({"name": name, "roles": roles, "expires_in": expires_in, "comment": step.comment}),
            )?,
            Self::RotateToken {
                step,
                id,
                overlap,
                revoke_issued,
            } => post(
                "tokens/rotate",
                with_issued(
                    json!({"id": id, "overlap": overlap, "comment": step.comment}),
                    *revoke_issued,
                ),
            )?,
            Self::RevokeToken {
                step,
                id,
                revoke_issued,
            } => post(
                "tokens/revoke",
                with_issued(json!({"id": id, "comment": step.comment}), *revoke_issued),
            )?,
        };
        output.format(&client.send(&request).await?, text)
    }
}

/// Adds `revoke_issued` to a body only if it is true, because version 0.3.0 rejects the key.
fn with_issued(mut body: Value, revoke_issued: bool) -> Value {
    if let Some(fields) = body.as_object_mut().filter(|_| revoke_issued) {
        fields.insert("revoke_issued".to_owned(), true.into());
    }
    body
}

fn text(account: &AccountResponse) -> String {
    let plan = account.plan.as_deref().unwrap_or("none");
    let mut text = format!(
        "{}: {}, plan: {plan}\n",
        account.tenant,
        account.state.name()
    );
    for (tokens, end) in [
        (&account.tokens, "EXPIRES"),
        (&account.expired_tokens, "EXPIRED"),
    ] {
        if tokens.is_empty() {
            continue;
        }
        text += &Table::of(tokens)
            .left("ID", |it| &it.id)
            .left("NAME", |it| or_dash(&it.name))
            .left("ROLES", |it| it.role_names())
            .left("ISSUED", |it| &it.created_at)
            .left(end, |it| it.expires_at.as_deref().unwrap_or("never"))
            .left("LAST USED", |it| it.last_used_at.as_deref().unwrap_or("-"))
            .left("ISSUED BY", |it| it.issuer().unwrap_or("-"))
            .text();
    }
    // Writing to a string does not fail.
    if !account.also_revoked.is_empty() {
        let tokens = TokenSummary::describe(&account.also_revoked);
        let _ = writeln!(text, "also revoked: {tokens}");
    }
    for warning in &account.warnings {
        let _ = writeln!(text, "warning: {warning}");
    }
    if let Some(issued) = &account.issued {
        let _ = writeln!(
            text,
            "The token {} is shown only once:\n{}",
            issued.id, issued.token
        );
    }
    text
}
