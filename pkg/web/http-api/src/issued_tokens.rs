//! Passes the tokens of accounts to authentication. Reports their use and expiry, for lists of tokens, the attention
//! list and a tenant's status.

use std::collections::BTreeMap;
use std::time::{Duration, UNIX_EPOCH};

use api::accounts::AccountResponse;
use api::attention::{AttentionItem, AttentionKind};
use api::tenants::RejectedRequests;
use model::TenantId;
use server::Authentication;
use server::authentication::{AccessError, IssuedToken, KnownToken};
use settings::Secret;
use tenant_store::{Accounts, OperatorOverrides, StoredToken, TokenScope};

use crate::request_origin::role_of;

/// The time after its last request for which a token counts as in use, in seconds.
const IN_USE_SECONDS: i64 = 300;

/// The last time that RFC 3339 can express, in seconds since the Unix epoch.
const MAX_SECONDS: i64 = 253_402_300_799;

/// Makes authentication accept the tokens of all accounts, and follow their changes.
pub fn accept_tokens(accounts: &Accounts, authentication: Authentication) {
    accounts.observe_tokens(move |tenant, tokens| {
        let tokens = tokens.iter().map(|token| IssuedToken {
            id: token.id.clone(),
            hash: Secret::new(token.hash.as_str()),
            roles: token.roles.iter().copied().map(role_of).collect(),
            expires_ms: token.expires_ms,
            name: token.name.clone(),
            is_short_lived: token.is_short_lived(),
            is_replaced: token.is_replaced(),
        });
        authentication.set_tokens(tenant, tokens.collect());
    });
}

/// Returns the last use of tokens on this node, for [`OperatorOverrides::save_last_uses`].
pub fn last_uses(authentication: &Authentication, scope: TokenScope) -> BTreeMap<u64, i64> {
    let tokens = match scope {
        TokenScope::Used => authentication.used_tokens(),
        TokenScope::All => authentication.issued_tokens(None),
    };
    tokens
        .iter()
        .map(|it| (it.fingerprint(), it.last_used_seconds()))
        .collect()
}

/// Gives each token the later of its saved use and its use on this node.
pub(crate) async fn add_last_use(
    layer: &OperatorOverrides,
    authentication: &Authentication,
    tenant: &TenantId,
    account: &mut AccountResponse,
) {
    let known = authentication.issued_tokens(Some(tenant));
    // A new token has no use yet, so a sign-up needs no read.
    if known.len() <= usize::from(account.issued.is_some()) {
        return;
    }
    let saved = layer.last_uses().await.unwrap_or_else(|| {
        let warning = "The last use of tokens cannot be read now, so it can be later than listed.";
        account.warnings.push(warning.to_owned());
        std::sync::Arc::default()
    });
    for listed in account.tokens.iter_mut().chain(&mut account.expired_tokens) {
        if let Some(known) = known.iter().find(|it| it.token.id == listed.id) {
            let saved = saved.get(&known.fingerprint()).copied().unwrap_or(0);
            let seconds = saved.max(known.last_used_seconds());
            listed.last_used_at = (seconds > 0).then(|| rfc3339(seconds));
        }
    }
}

/// Returns this node's items about the tokens of a tenant, or with `None` of all. The tenant sees them too.
pub(crate) fn items(
    authentication: &Authentication,
    tenant: Option<&TenantId>,
) -> Vec<AttentionItem> {
    let (tokens, now_ms) = (
        authentication.issued_tokens(tenant),
        authentication.now_ms(),
    );
    tokens.iter().filter_map(|it| item(it, now_ms)).collect()
}

/// Returns the tenants, or the one that is named, whose status depends on requests with tokens on this node.
pub fn tenants_to_report(
    authentication: &Authentication,
    tenant: Option<&TenantId>,
) -> Vec<TenantId> {
    let mut tokens = match tenant {
        Some(_) => authentication.issued_tokens(tenant),
        None => authentication.used_tokens(),
    };
    let now_ms = authentication.now_ms();
    tokens.retain(|it| {
        it.rejected_requests() > 0 || (it.token.is_replaced && item(it, now_ms).is_some())
    });
    tokens.iter().map(|it| it.tenant.clone()).collect()
}

/// Returns the requests that this node has rejected for the expired tokens of a tenant.
pub(crate) fn rejected_requests(
    authentication: &Authentication,
    tenant: &TenantId,
) -> Option<RejectedRequests> {
    let mut tokens = authentication.issued_tokens(Some(tenant));
    tokens.retain(|it| it.rejected_requests() > 0);
    let last = tokens.iter().max_by_key(|it| it.last_used_seconds())?;
    Some(RejectedRequests {
        reason: AccessError::ExpiredToken.reason().to_owned(),
        setting: None,
        requests: tokens.iter().map(|it| it.rejected_requests()).sum(),
        last_error: format!("the token {} has expired", title(last)),
    })
}

fn item(known: &KnownToken, now_ms: i64) -> Option<AttentionItem> {
    let (token, rejected) = (&known.token, known.rejected_requests());
    let end_ms = token.expires_ms?;
    let left_ms = end_ms.saturating_sub(now_ms);
    let is_in_use = now_ms / 1_000 - known.last_used_seconds() < IN_USE_SECONDS;
    let is_near = (1..=StoredToken::WARNING_MS).contains(&left_ms) && !token.is_short_lived;
    let nearness = 1.0 - left_ms as f64 / StoredToken::WARNING_MS as f64;
    let (kind, weight, event, advice) = if left_ms <= 0 && rejected > 0 && is_in_use {
        let advice = "Its requests are rejected. Give its clients a new token.";
        (
            AttentionKind::ExpiredToken,
            rejected as f64,
            "expired",
            advice,
        )
    } else if is_near && !token.is_replaced {
        let advice = "Give its clients a new token before then, and revoke this one.";
        (AttentionKind::ExpiringToken, nearness, "expires", advice)
    } else if is_near && is_in_use {
        let advice = "It was rotated, but is still in use. Give its clients the new token.";
        (AttentionKind::ExpiringToken, nearness, "expires", advice)
    } else {
        return None;
    };
    let end = rfc3339(end_ms / 1_000)
        .replace('T', " at ")
        .replace('Z', " UTC");
    Some(AttentionItem {
        kind,
        tenant: Some(known.tenant.to_string()),
        other_tenants: 0,
        subject: token.id.clone(),
        text: format!("The token {} {event} on {end}. {advice}", title(known)),
        weight,
    })
}

fn title(known: &KnownToken) -> String {
    match known.token.name.as_str() {
        "" => known.token.id.clone(),
        name => format!("{} ({name})", known.token.id),
    }
}

fn rfc3339(unix_seconds: i64) -> String {
    let since_epoch = Duration::from_secs(unix_seconds.clamp(0, MAX_SECONDS).unsigned_abs());
    humantime::format_rfc3339_seconds(UNIX_EPOCH + since_epoch).to_string()
}

#[cfg(test)]
mod tests;
