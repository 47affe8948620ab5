//! The account of a tenant: the part of its record that says that it exists, whether it is suspended, and which
//! tokens it has.

pub(crate) mod applied_accounts;
pub(crate) mod last_use;
mod lineage;
pub(crate) mod watermarks;

use api::accounts::{
    CreateRequest, IssueRequest, RevokeRequest, RotateRequest, StateRequest, TokenRole,
};
use overrides::UserOverridesError;
use serde::{Deserialize, Serialize};
use settings::duration;

use crate::attribution::{Action, Attribution};
use crate::error::invalid;

/// Maximum number of a tenant's valid tokens.
const MAX_TOKENS: usize = 32;

/// The number of expired tokens that a change keeps, so that their requests are recognized.
const KEPT_EXPIRED_TOKENS: usize = 8;

/// Maximum length of a token's name in bytes.
const MAX_NAME_BYTES: usize = 64;

/// A step in the life cycle of a tenant or of a token.
#[derive(Clone, Debug)]
pub enum AccountChange {
    /// Creates the tenant.
    Create(CreateRequest),
    /// Rejects its requests.
    Suspend(StateRequest),
    /// Accepts its requests again.
    Resume(StateRequest),
    /// Adds a token.
    Issue(IssueRequest),
    /// Replaces a token.
    Rotate(RotateRequest),
    /// Removes a token.
    Revoke(RevokeRequest),
}

/// A token as the record has it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredToken {
    /// The random id of the change that issued it.
    pub id: String,
    /// Its purpose.
    pub name: String,
    /// The hash of its secret.
    pub hash: String,
    /// Its roles.
    pub roles: Vec<TokenRole>,
    pub(crate) created_ms: i64,
    /// The lifetime that it was issued with. `expires_ms` does not tell, because a rotation can lower it.
    pub(crate) lifetime_ms: Option<i64>,
    /// The lifetime that its successor gets instead, if the expiry of its issuer has shortened its own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) full_lifetime_ms: Option<i64>,
    /// The end of its validity, in milliseconds since the Unix epoch.
    pub expires_ms: Option<i64>,
    /// The tenant's credential that issued it; `None` for an operator. The history can have dropped that entry.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) issued_by: Option<String>,
    /// The operator who issued it after single sign-on. Tenants must not see the name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) issued_by_operator: Option<String>,
    /// The ids of the tokens from which it descends, with its issuer last. They include revoked ones.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    ancestors: Vec<String>,
    /// Whether the token has inherited its expiry from a long-lived credential.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) inherits_warning: bool,
}

/// The state and the tokens of a tenant.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Account {
    pub(crate) is_suspended: bool,
    /// Oldest first. They include expired ones.
    pub(crate) tokens: Vec<StoredToken>,
    /// After a restore, the time from which the usage of the id is this customer's, in milliseconds since the Unix
    /// epoch. Otherwise that is the last readmission.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) usage_since_ms: Option<u64>,
}

impl AccountChange {
    /// Returns the reason that the request gives.
    pub fn comment(&self) -> &str {
        match self {
            Self::Create(request) => &request.comment,
            Self::Suspend(request) | Self::Resume(request) => &request.comment,
            Self::Issue(request) => &request.comment,
            Self::Rotate(request) => &request.comment,
            Self::Revoke(request) => &request.comment,
        }
    }

    /// Returns whether it adds a token.
    pub(crate) fn issues_token(&self) -> bool {
        matches!(self, Self::Issue(_) | Self::Rotate(_))
    }

    /// Returns the id of the token that it revokes or rotates. The log needs it, because the history is lost with
    /// the store, and a restore makes that token valid again.
    pub(crate) fn old_token_id(&self) -> Option<&str> {
        match self {
            Self::Rotate(request) => Some(&request.id),
            Self::Revoke(request) => Some(&request.id),
            Self::Create(_) | Self::Suspend(_) | Self::Resume(_) | Self::Issue(_) => None,
        }
    }

    pub(crate) fn action(&self) -> Action {
        match self {
            Self::Create(_) => Action::Create,
            Self::Suspend(_) => Action::Suspend,
            Self::Resume(_) => Action::Resume,
            Self::Issue(_) => Action::IssueToken,
            Self::Rotate(_) => Action::RotateToken,
            Self::Revoke(_) => Action::RevokeToken,
        }
    }
}

impl StoredToken {
    /// The time from the first warning to the expiry, in milliseconds.
    pub const WARNING_MS: i64 = 14 * 86_400_000;

    /// Returns whether it was meant to be so brief that a warning about its expiry would last all its life.
    pub fn is_short_lived(&self) -> bool {
        !self.inherits_warning && self.lifetime_ms.is_some_and(|ms| ms <= Self::WARNING_MS)
    }

    /// Returns whether a rotation has set its end.
    pub fn is_replaced(&self) -> bool {
        self.expires_ms
            != self
                .lifetime_ms
                .map(|ms| self.created_ms.saturating_add(ms))
    }

    pub(crate) fn is_valid(&self, now_ms: i64) -> bool {
        self.expires_ms.is_none_or(|end_ms| end_ms > now_ms)
    }
}

impl Account {
    /// Makes a change. A new token gets `id` and `hash`.
    pub(crate) fn change(
        &mut self,
        change: &AccountChange,
        id: &str,
        hash: &str,
        author: &Attribution,
        now_ms: i64,
    ) -> Result<(), UserOverridesError> {
        let new_token = |name: &str, roles: &[TokenRole], lifetime_ms: Option<i64>| {
            let lifetime_ms = lifetime_ms.or(author.default_lifetime_ms());
            StoredToken {
                id: id.to_owned(),
                name: name.to_owned(),
                hash: hash.to_owned(),
                roles: TokenRole::ALL
                    .into_iter()
                    .filter(|role| roles.contains(role))
                    .collect(),
                created_ms: now_ms,
                lifetime_ms,
                full_lifetime_ms: None,
                expires_ms: lifetime_ms.map(|ms| now_ms.saturating_add(ms)),
                issued_by: None,
                issued_by_operator: author.operator_person().map(str::to_owned),
                ancestors: Vec::new(),
                inherits_warning: false,
            }
        };
        let further = self.revoked_with(change);
        self.tokens.retain(|token| !further.contains(token));
        match change {
            AccountChange::Create(_) => {}
            AccountChange::Suspend(_) => self.is_suspended = true,
            AccountChange::Resume(_) => self.is_suspended = false,
            AccountChange::Issue(request) => {
                let lifetime_ms = validate(request)?;
                self.tokens
                    .push(new_token(&request.name, &request.roles, lifetime_ms));
            }
            AccountChange::Rotate(request) => {
                let overlap_ms = millis("overlap", request.overlap.as_deref())?.unwrap_or(0);
                let old = self.end_token(&request.id, now_ms, overlap_ms)?;
                let new = StoredToken {
                    inherits_warning: old.inherits_warning,
                    ..new_token(
                        &old.name,
                        &old.roles,
                        old.full_lifetime_ms.or(old.lifetime_ms),
                    )
                };
                if overlap_ms == 0 {
                    self.revoke(&request.id)?;
                }
                self.tokens.push(new);
            }
            // The warning of an earlier revocation may have named the further tokens.
            AccountChange::Revoke(request) if !further.is_empty() && !self.has(&request.id) => {}
            AccountChange::Revoke(request) => self.revoke(&request.id)?,
        }
        if self.tokens.iter().filter(|it| it.is_valid(now_ms)).count() > MAX_TOKENS {
            return Err(invalid(
                "",
                format!("a tenant can have {MAX_TOKENS} tokens; revoke one"),
            ));
        }
        Ok(())
    }

    /// Returns whether it has a token, even an expired one.
    pub(crate) fn has(&self, id: &str) -> bool {
        self.tokens.iter().any(|token| token.id == id)
    }

    /// Removes the oldest of too many expired tokens. Short-lived ones go first, or a job that issues one each hour
    /// would displace the token that collectors still send.
    pub(crate) fn trim_expired(&mut self, now_ms: i64) {
        let expired = self.tokens.iter().filter(|it| !it.is_valid(now_ms));
        let mut dropped = Vec::from_iter(expired.cloned());
        dropped.sort_by_key(|it| (!it.is_short_lived(), it.expires_ms));
        dropped.truncate(dropped.len().saturating_sub(KEPT_EXPIRED_TOKENS));
        self.tokens.retain(|it| !dropped.contains(it));
    }

    /// Removes a token, so that the clocks of other nodes do not matter.
    fn revoke(&mut self, id: &str) -> Result<(), UserOverridesError> {
        let place = self.tokens.iter().position(|token| token.id == id);
        self.tokens
            .remove(place.ok_or(UserOverridesError::UnknownToken)?);
        Ok(())
    }

    /// Lets a valid token expire after an overlap, unless it expires earlier.
    fn end_token(
        &mut self,
        id: &str,
        now_ms: i64,
        overlap_ms: i64,
    ) -> Result<&StoredToken, UserOverridesError> {
        let end_ms = now_ms.saturating_add(overlap_ms);
        let token = self
            .tokens
            .iter_mut()
            .find(|token| token.id == id && token.is_valid(now_ms));
        let token = token.ok_or(UserOverridesError::UnknownToken)?;
        token.expires_ms = Some(token.expires_ms.map_or(end_ms, |ms| ms.min(end_ms)));
        Ok(token)
    }
}

/// Checks a request for a token, and returns the token's lifetime in milliseconds.
fn validate(request: &IssueRequest) -> Result<Option<i64>, UserOverridesError> {
    if request.name.len() > MAX_NAME_BYTES || request.name.contains(char::is_control) {
        return Err(invalid(
            "name",
            format!("must be one line of at most {MAX_NAME_BYTES} bytes"),
        ));
    }
    if request.roles.is_empty() {
        return Err(invalid("roles", "needs some of write, read, admin, spans"));
    }
    match millis("expires_in", request.expires_in.as_deref())? {
        Some(..1_000) => Err(invalid("expires_in", "must be at least 1s")),
        lifetime_ms => Ok(lifetime_ms),
    }
}

fn millis(field: &str, text: Option<&str>) -> Result<Option<i64>, UserOverridesError> {
    let parsed = text.map(|text| duration::parse(text.trim())).transpose();
    let parsed = parsed.map_err(|error| invalid(field, error.to_string()))?;
    Ok(parsed.map(|time| i64::try_from(time.as_millis()).unwrap_or(i64::MAX)))
}
