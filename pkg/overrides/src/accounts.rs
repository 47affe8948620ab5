//! The account of a tenant: the part of its record that says that it exists, whether it is suspended, and which
//! tokens it has.

pub(crate) mod applied_accounts;
pub(crate) mod watermarks;

use api::accounts::{
    CreateRequest, IssueRequest, RevokeRequest, RotateRequest, StateRequest, TokenRole,
};
use serde::{Deserialize, Serialize};
use settings::duration;

use crate::attribution::Action;
use crate::error::{UserOverridesError, invalid};

/// Maximum number of a tenant's valid tokens.
const MAX_TOKENS: usize = 32;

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
    pub(crate) name: String,
    /// The hash of its secret.
    pub hash: String,
    /// Its roles.
    pub roles: Vec<TokenRole>,
    pub(crate) created_ms: i64,
    /// The lifetime that its successor gets. `expires_ms` does not tell, because a rotation can lower it.
    lifetime_ms: Option<i64>,
    /// The end of its validity, in milliseconds since the Unix epoch.
    pub expires_ms: Option<i64>,
}

/// The state and the tokens of a tenant.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Account {
    pub(crate) is_suspended: bool,
    /// Oldest first.
    pub(crate) tokens: Vec<StoredToken>,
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

    /// Returns its name in the history.
    pub fn name(&self) -> String {
        self.action().to_string()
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

impl Account {
    pub(crate) fn expire(&mut self, now_ms: i64) {
        self.tokens
            .retain(|token| token.expires_ms.is_none_or(|end_ms| end_ms > now_ms));
    }

    /// Makes a change. A new token gets `id` and `hash`.
    pub(crate) fn change(
        &mut self,
        change: &AccountChange,
        id: &str,
        hash: &str,
        now_ms: i64,
    ) -> Result<(), UserOverridesError> {
        let new_token = |name: &str, roles: &[TokenRole], lifetime_ms: Option<i64>| StoredToken {
            id: id.to_owned(),
            name: name.to_owned(),
            hash: hash.to_owned(),
            roles: TokenRole::ALL
                .into_iter()
                .filter(|role| roles.contains(role))
                .collect(),
            created_ms: now_ms,
            lifetime_ms,
            expires_ms: lifetime_ms.map(|ms| now_ms.saturating_add(ms)),
        };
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
                let old = self.end_token(&request.id, now_ms.saturating_add(overlap_ms))?;
                let new = new_token(&old.name, &old.roles, old.lifetime_ms);
                self.tokens.push(new);
            }
            AccountChange::Revoke(request) => {
                self.end_token(&request.id, now_ms)?;
            }
        }
        // This removes a revoked token, so that the clocks of other nodes do not matter.
        self.expire(now_ms);
        if self.tokens.len() > MAX_TOKENS {
            return Err(invalid(
                "",
                format!("a tenant can have {MAX_TOKENS} tokens; revoke one"),
            ));
        }
        Ok(())
    }

    /// Lets a token expire at a time, unless it expires earlier.
    fn end_token(&mut self, id: &str, end_ms: i64) -> Result<&StoredToken, UserOverridesError> {
        let token = self.tokens.iter_mut().find(|token| token.id == id);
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
