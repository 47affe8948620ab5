//! The life cycle and the tokens of a tenant: `/api/v1/tenants/{id}/create`, `/suspend`, `/resume` and `/tokens`.
//! Times are in RFC 3339.

use std::str::FromStr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Whether the requests of a tenant are accepted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum TenantState {
    /// They are accepted.
    #[default]
    Active,
    /// They are rejected. Its data and settings stay.
    Suspended,
    /// They are rejected, and its data and settings are removed.
    Deleted,
}

/// A kind of request that a token permits for its tenant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum TokenRole {
    /// Pushing spans.
    Write,
    /// Reading series, pages and settings.
    Read,
    /// Changing the tenant's own settings.
    Admin,
    /// Reading spans.
    Spans,
}

/// The body of `POST .../create`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct CreateRequest {
    /// The name of its plan. Default: that of `"*"` in the runtime file.
    pub plan: Option<String>,
    /// The reason, for the history: one line of at most 1,024 bytes.
    #[serde(default)]
    pub comment: String,
}

/// The body of `POST .../suspend` and `/resume`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct StateRequest {
    /// The reason, for the history: one line of at most 1,024 bytes.
    #[serde(default)]
    pub comment: String,
}

/// The body of `POST .../tokens`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct IssueRequest {
    /// The purpose of the token: one line of at most 64 bytes.
    #[serde(default)]
    pub name: String,
    /// Its roles; at least one.
    pub roles: Vec<TokenRole>,
    /// The duration after which it expires, such as `90d`. Default: never, but `90d` for a person after single sign-on.
    pub expires_in: Option<String>,
    /// The reason, for the history: one line of at most 1,024 bytes.
    #[serde(default)]
    pub comment: String,
}

/// The body of `POST .../tokens/rotate`. The new token gets the name, roles and lifetime of the old one. If that has
/// none, the default of a new token applies.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RotateRequest {
    /// The id of the old token.
    pub id: String,
    /// The duration for which the old token stays valid, such as `24h`. Default: it is revoked at once.
    pub overlap: Option<String>,
    /// Whether to revoke at once the tokens that it has issued, directly or through others. Otherwise a warning names them.
    #[serde(default)]
    pub revoke_issued: bool,
    /// The reason, for the history: one line of at most 1,024 bytes.
    #[serde(default)]
    pub comment: String,
}

/// The body of `POST .../tokens/revoke`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RevokeRequest {
    /// The id of the token. With `revoke_issued`, it can be that of a revoked one.
    pub id: String,
    /// Whether to revoke at once the tokens that it has issued, directly or through others. Otherwise a warning names them.
    #[serde(default)]
    pub revoke_issued: bool,
    /// The reason, for the history: one line of at most 1,024 bytes.
    #[serde(default)]
    pub comment: String,
}

/// The state and the tokens of a tenant.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AccountResponse {
    /// The tenant.
    pub tenant: String,
    /// Its state.
    pub state: TenantState,
    /// The name of its plan.
    pub plan: Option<String>,
    /// Its valid tokens, oldest first. Credentials in files are not included.
    pub tokens: Vec<TokenSummary>,
    /// Its latest tokens that have expired and are not revoked, oldest first.
    #[serde(default)]
    pub expired_tokens: Vec<TokenSummary>,
    /// The token that this request has issued. No later response has it.
    pub issued: Option<NewToken>,
    /// The further tokens that this request has revoked because of `revoke_issued`.
    #[serde(default)]
    pub also_revoked: Vec<TokenSummary>,
    /// Sentences about a change that may not do what was meant.
    pub warnings: Vec<String>,
}

/// A token without its secret.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TokenSummary {
    /// Its id, which is not secret.
    pub id: String,
    /// Its purpose.
    pub name: String,
    /// Its roles.
    pub roles: Vec<TokenRole>,
    /// The time at which it was issued.
    pub created_at: String,
    /// The time at which it expires; null for never.
    pub expires_at: Option<String>,
    /// The time of the last request with it, even a rejected one; null if none is known. It can be ten minutes behind.
    pub last_used_at: Option<String>,
    /// The tenant's own credential that issued it; null if an operator did.
    pub issued_by: Option<String>,
    /// The operator who issued it after single sign-on; otherwise null. Tenants do not see this name.
    pub issued_by_operator: Option<String>,
}

/// A token with its secret.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct NewToken {
    /// Its id.
    pub id: String,
    /// The secret, for the header `Authorization: Bearer`.
    pub token: String,
}

impl TenantState {
    /// Returns the name in JSON.
    pub fn name(self) -> &'static str {
        match self {
            Self::Active => "active",
            Self::Suspended => "suspended",
            Self::Deleted => "deleted",
        }
    }
}

impl TokenRole {
    /// All roles.
    pub const ALL: [Self; 4] = [Self::Write, Self::Read, Self::Admin, Self::Spans];

    /// Returns the name in JSON.
    pub fn name(self) -> &'static str {
        match self {
            Self::Write => "write",
            Self::Read => "read",
            Self::Admin => "admin",
            Self::Spans => "spans",
        }
    }
}

impl FromStr for TokenRole {
    type Err = &'static str;

    fn from_str(name: &str) -> Result<Self, Self::Err> {
        let role = Self::ALL.into_iter().find(|role| role.name() == name);
        role.ok_or("a role must be one of write, read, admin, spans")
    }
}

impl AccountResponse {
    /// Removes the names of operators, which a tenant must not see.
    pub fn hide_operators(&mut self) {
        let listed = self.tokens.iter_mut().chain(&mut self.expired_tokens);
        for token in listed.chain(&mut self.also_revoked) {
            token.issued_by_operator = None;
        }
    }
}

impl TokenSummary {
    /// Returns the name of its issuer, if that is known.
    pub fn issuer(&self) -> Option<&str> {
        self.issued_by
            .as_deref()
            .or(self.issued_by_operator.as_deref())
    }

    /// Returns the ids and names of tokens as text for people, such as `00ff (collectors), 00aa`.
    pub fn describe(tokens: &[Self]) -> String {
        let text = |it: &Self| match it.name.as_str() {
            "" => it.id.clone(),
            name => format!("{} ({name})", it.id),
        };
        Vec::from_iter(tokens.iter().map(text)).join(", ")
    }

    /// Returns the names of its roles, separated by commas.
    pub fn role_names(&self) -> String {
        Vec::from_iter(self.roles.iter().map(|role| role.name())).join(", ")
    }
}
