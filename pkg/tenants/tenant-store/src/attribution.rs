//! The author, the reason and the kind of a change, for the history.

use api::accounts::TokenRole;
use overrides::UserOverridesError;
use serde::{Deserialize, Serialize};
use strum::Display;

use crate::error::invalid;

/// Maximum length of a comment in bytes.
const MAX_COMMENT_BYTES: usize = 1_024;

/// The default lifetime of a token that a person issues after single sign-on, in days. spanmill does not learn when
/// the person leaves, so the token has to end by itself.
pub(crate) const PERSON_TOKEN_DAYS: i64 = 90;

/// The author of a change and the reason, for the history.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attribution {
    pub(crate) credential: Option<String>,
    pub(crate) comment: String,
    /// The address of the client, which only the log gets.
    #[serde(skip)]
    pub(crate) peer: Option<Box<str>>,
    /// The action for the entry of a tenant's own settings.
    #[serde(skip)]
    pub(crate) action: Action,
    /// Whether the tenant itself has changed its tokens. These entries have their own limit in the history.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_tenant: bool,
    /// Whether `credential` is a person after single sign-on.
    #[serde(skip)]
    pub(crate) is_person: bool,
    /// The bounds of a tenant's change of its tokens; `None` for an operator.
    #[serde(skip)]
    pub(crate) rights: Option<Box<TenantRights>>,
}

/// The rights of the credential with which a tenant changes its tokens.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TenantRights {
    /// Its name for the tenant's list of tokens; `None` for an operator, whose name a tenant must not see.
    pub name: Option<String>,
    /// Its id, if it is a token of the account.
    pub token_id: Option<String>,
    /// Its roles.
    pub roles: Vec<TokenRole>,
    /// The end of its validity, in milliseconds since the Unix epoch.
    pub expires_ms: Option<i64>,
}

/// The cause of a version.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, Display)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub(crate) enum Action {
    #[default]
    Change,
    /// The layer went back to this version.
    Rollback(u64),
    /// The change with this version expired.
    Expiry(u64),
    /// A writer without history has stored the tenant's own settings.
    Found,
    Create,
    Suspend,
    Resume,
    IssueToken,
    RotateToken,
    RevokeToken,
}

impl Attribution {
    /// Creates an attribution. `credential` is `None` without authentication.
    ///
    /// # Errors
    ///
    /// If the comment is too long or has control characters.
    pub fn new(credential: Option<&str>, comment: &str) -> Result<Self, UserOverridesError> {
        let comment = comment.trim();
        if comment.len() > MAX_COMMENT_BYTES || comment.contains(char::is_control) {
            let message = format!(
                "must be one line of at most {MAX_COMMENT_BYTES} bytes, without control characters"
            );
            return Err(invalid("comment", message));
        }
        Ok(Self {
            credential: credential.map(str::to_owned),
            comment: comment.to_owned(),
            ..Self::default()
        })
    }

    /// Adds the address of the client.
    #[must_use]
    pub fn with_peer(self, peer: &str) -> Self {
        Self {
            peer: Some(peer.into()),
            ..self
        }
    }

    /// Marks the credential as a person after single sign-on.
    #[must_use]
    pub fn by_person(self) -> Self {
        Self {
            is_person: true,
            ..self
        }
    }

    /// Returns the lifetime of a new token that names none, in milliseconds; `None` for no limit.
    pub(crate) fn default_lifetime_ms(&self) -> Option<i64> {
        self.is_person.then_some(PERSON_TOKEN_DAYS * 86_400_000)
    }

    /// Returns the name of the person if that is an operator. A tenant's credential has its name in its rights.
    pub(crate) fn operator_person(&self) -> Option<&str> {
        let is_operator = self.rights.as_ref().is_none_or(|it| it.name.is_none());
        self.credential
            .as_deref()
            .filter(|_| self.is_person && is_operator)
    }

    /// Marks a change of tokens as the tenant's own, which its rights bound.
    #[must_use]
    pub fn by_tenant(self, rights: TenantRights) -> Self {
        Self {
            is_tenant: true,
            rights: Some(Box::new(rights)),
            ..self
        }
    }
}
