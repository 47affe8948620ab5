//! Attenuation of rights: a tenant issues, rotates and revokes only tokens that are no stronger than its own credential.
//!
//! The checks use the record that the change replaces. So they hold on all nodes together, and also on a node that has
//! not heard of a revocation or suspension yet.

use api::accounts::{IssueRequest, TokenRole};
use overrides::UserOverridesError;
use overrides::UserOverridesError::Forbidden;
use settings::duration;

use crate::accounts::{Account, AccountChange};
use crate::attribution::{Attribution, TenantRights};
use crate::error::invalid;
use crate::record::{Record, rfc3339};

/// The number of valid tokens from which a tenant gets no more. Operators need room for theirs.
const MAX_TOKENS: usize = 24;

/// Maximum number of tokens that a tenant issues in an hour. Revocations need no limit, because each ends a token.
const MAX_HOURLY_TOKENS: usize = 20;

/// The number of remaining steps in a chain of tokens from which a new token comes with a warning.
const FEW_STEPS: usize = 14;

const HOUR_MS: i64 = 3_600_000;

/// The longest inherited lifetime in milliseconds: 100 years. A certificate can last longer than a duration can express.
const MAX_LIFETIME_MS: i64 = 100 * 365 * 24 * HOUR_MS;

/// Returns the change that an author may make. A tenant's token without a lifetime expires with its credential,
/// unless the author's default ends earlier.
pub(super) fn permitted(
    change: &AccountChange,
    author: &Attribution,
    record: &Record,
    account: &Account,
    now_ms: i64,
) -> Result<AccountChange, UserOverridesError> {
    let Some(rights) = &author.rights else {
        return Ok(change.clone());
    };
    let rights = in_force(rights, account, now_ms)?;
    match change {
        AccountChange::Issue(request) => {
            let default_ms = author.default_lifetime_ms().map(|ms| now_ms + ms);
            let default_ms = default_ms.into_iter().chain(rights.expires_ms).min();
            let expires_ms = expiry(request, now_ms)?.or(default_ms);
            check_covers(&rights, &request.roles, expires_ms)?;
            check_room(&rights, record, account, now_ms)?;
            let lifetime_ms = expires_ms.map(|end_ms| (end_ms - now_ms).min(MAX_LIFETIME_MS));
            Ok(AccountChange::Issue(IssueRequest {
                expires_in: lifetime_ms.map(|ms| format!("{ms}ms")),
                ..request.clone()
            }))
        }
        AccountChange::Rotate(_) | AccountChange::Revoke(_) => {
            let mut tokens = account.tokens.iter();
            let old = tokens.find(|token| Some(token.id.as_str()) == change.old_token_id());
            // After a rotation with an overlap, a descendant can outlast its ancestor.
            for token in old.into_iter().chain(&account.revoked_with(change)) {
                check_covers(&rights, &token.roles, token.expires_ms)?;
            }
            if change.issues_token() {
                check_room(&rights, record, account, now_ms)?;
            }
            Ok(change.clone())
        }
        _ => Err(Forbidden("Only your operator can do this.".to_owned())),
    }
}

/// Binds the token that a tenant's change has just added to its issuer: it names it, descends from it, and ends no
/// later. The issuer is taken from `before`, because the change may have removed it.
///
/// Returns whether that has shortened the token's life.
pub(super) fn bind_to_issuer(
    account: &mut Account,
    before: &Account,
    change: &AccountChange,
    author: &Attribution,
) -> bool {
    let new = account.tokens.last_mut().filter(|_| change.issues_token());
    let (Some(new), Some(rights)) = (new, &author.rights) else {
        return false;
    };
    let mut tokens = before.tokens.iter();
    let issuer = tokens.find(|it| rights.token_id.as_ref() == Some(&it.id));
    new.issued_by.clone_from(&rights.name);
    if let Some(issuer) = issuer {
        new.descend_from(issuer);
    }
    let issuer_end_ms = issuer.and_then(|it| it.expires_ms);
    let end_ms = rights.expires_ms.into_iter().chain(issuer_end_ms).min();
    let end_ms = end_ms.filter(|end_ms| new.expires_ms.is_none_or(|ms| ms > *end_ms));
    if let Some(end_ms) = end_ms {
        new.full_lifetime_ms = new.lifetime_ms;
        let lifetime_ms = (end_ms - new.created_ms).min(MAX_LIFETIME_MS);
        (new.lifetime_ms, new.expires_ms) = (Some(lifetime_ms), Some(new.created_ms + lifetime_ms));
    }
    // Otherwise replacing a token that expires soon would end the warning, but not prevent the outage.
    match change {
        AccountChange::Issue(request) => {
            new.inherits_warning = request.expires_in.is_none()
                && new.expires_ms.is_some()
                && issuer.is_none_or(|it| !it.is_short_lived());
        }
        _ => {
            let mut tokens = before.tokens.iter();
            let old = tokens.find(|it| Some(it.id.as_str()) == change.old_token_id());
            new.inherits_warning |= end_ms.is_some() && old.is_some_and(|it| !it.is_short_lived());
        }
    }
    end_ms.is_some()
}

/// Returns the warning for a new token that is near the end of its chain.
pub(super) fn chain_warning(account: &Account, new_id: &str) -> Option<String> {
    let new = account.tokens.iter().find(|it| it.id == new_id)?;
    let steps = new.steps_left();
    (steps <= FEW_STEPS).then(|| {
        format!(
            "The new token is in a long chain of tokens that have issued or rotated each other, which has room for \
             {steps} more. To start a new chain, rotate it with another credential."
        )
    })
}

/// Rejects a further token if a limit is reached.
fn check_room(
    rights: &TenantRights,
    record: &Record,
    account: &Account,
    now_ms: i64,
) -> Result<(), UserOverridesError> {
    let valid = account.tokens.iter().filter(|it| it.is_valid(now_ms));
    if valid.count() >= MAX_TOKENS {
        let message = format!("You can have {MAX_TOKENS} tokens. Revoke one first.");
        return Err(invalid("", message));
    }
    let mut tokens = account.tokens.iter();
    if tokens.any(|it| rights.token_id.as_ref() == Some(&it.id) && it.ends_chain()) {
        let message = "Your token ends a long chain of tokens that have issued each other, so it can issue \
                       none. Each rotation of a token by itself adds to that chain. Rotate it with another \
                       credential, or ask your operator to rotate it.";
        return Err(invalid("", message));
    }
    if record.issued_by_tenant_after(now_ms - HOUR_MS) >= MAX_HOURLY_TOKENS {
        return Err(UserOverridesError::TooManyNewTokens(MAX_HOURLY_TOKENS));
    }
    Ok(())
}

/// Returns what an account leaves of the rights.
fn in_force(
    rights: &TenantRights,
    account: &Account,
    now_ms: i64,
) -> Result<TenantRights, UserOverridesError> {
    if account.is_suspended {
        let why = "This tenant is suspended. Contact your operator.";
        return Err(Forbidden(why.to_owned()));
    }
    let stored_end_ms = rights.token_id.as_ref().and_then(|id| {
        let token = account.tokens.iter().find(|token| token.id == *id);
        token.map_or(Some(now_ms), |token| token.expires_ms)
    });
    let expires_ms = rights.expires_ms.into_iter().chain(stored_end_ms).min();
    if expires_ms.is_some_and(|end_ms| end_ms <= now_ms) {
        let why = "Your credential has expired or was revoked. Sign in with another one.";
        return Err(Forbidden(why.to_owned()));
    }
    Ok(TenantRights {
        expires_ms,
        ..rights.clone()
    })
}

/// Rejects a token with a further role or a later expiry.
fn check_covers(
    rights: &TenantRights,
    roles: &[TokenRole],
    expires_ms: Option<i64>,
) -> Result<(), UserOverridesError> {
    let lacking = roles.iter().find(|role| !rights.roles.contains(role));
    let excess = match (lacking, rights.expires_ms) {
        (Some(role), _) => format!("has the role {}, which your credential lacks", role.name()),
        (None, Some(end_ms)) if expires_ms.is_none_or(|ms| ms > end_ms) => {
            format!(
                "outlasts your credential, which expires at {}",
                rfc3339(end_ms)
            )
        }
        _ => return Ok(()),
    };
    Err(Forbidden(format!(
        "The token {excess}. To issue, rotate or revoke it, ask your operator."
    )))
}

/// Returns the end of the lifetime that a request asks for.
fn expiry(request: &IssueRequest, now_ms: i64) -> Result<Option<i64>, UserOverridesError> {
    let lifetime = request
        .expires_in
        .as_deref()
        .map(duration::parse)
        .transpose();
    let lifetime = lifetime.map_err(|error| invalid("expires_in", error.to_string()))?;
    Ok(lifetime.map(|it| now_ms.saturating_add(it.as_millis().try_into().unwrap_or(i64::MAX))))
}
