//! Reads and changes the account in the record of a tenant.

use std::sync::Arc;

use api::accounts::{AccountResponse, NewToken, TenantState, TokenSummary};
use api::overrides::ChangeRequest;
use document_store::{PATCH_ATTEMPTS, back_off};
use lifecycle::Shutdown;
use model::TenantId;
use overrides::UserOverridesError;
use serde_json::Value;

use super::audit_line::AuditLine;
use super::{OperatorChange, OperatorOverrides, own_tokens};
use crate::accounts::last_use::{LastUses, TokenScope};
use crate::accounts::{Account, AccountChange, StoredToken};
use crate::attribution::{Attribution, PERSON_TOKEN_DAYS};
use crate::record::{Entry, rfc3339};
use crate::record_store::Loaded;

/// The warning for a request that repeats the `request_id` of an earlier one.
const REPEATED_FORM: &str = "This form was sent before, so no further token was issued. If you have lost its token, revoke it and issue another.";

/// The warning for a rotation whose token does not get the lifetime of the old one.
const SHORTENED: &str = "The new token expires with your credential, so its lifetime is shorter than that of the old one. For a later expiry, ask your operator to rotate it.";

impl OperatorOverrides {
    /// Reads the state and the tokens of a tenant from the store. Cancel-safe.
    ///
    /// # Errors
    ///
    /// If the store fails.
    pub async fn account(&self, tenant: &TenantId) -> Result<AccountResponse, UserOverridesError> {
        let loaded = self.records.load(tenant).await?;
        Ok(self.describe_account(tenant, account_of(&loaded)))
    }

    /// Saves the last use of tokens in the background, and at shutdown. `own` returns tokens that this process
    /// knows: their fingerprints, with the seconds since the Unix epoch of their last requests, or 0.
    pub fn save_last_uses(
        &self,
        own: impl Fn(TokenScope) -> LastUses + Send + Sync + 'static,
        shutdown: &Shutdown,
    ) {
        let (store, shutdown) = (Arc::clone(&self.last_use), shutdown.clone());
        self.tasks
            .spawn("token-use", async move { store.run(own, &shutdown).await });
    }

    /// Returns the times that all nodes have saved; `None` if they cannot be read. Cancel-safe.
    pub async fn last_uses(&self) -> Option<Arc<LastUses>> {
        Box::pin(self.last_use.read()).await
    }

    /// Stores a change with its entry in the history, logs it, and applies it in this process. If it issues a token,
    /// the response has `secret`, and the record has `hash`. A repeated `request_id` issues no further token.
    ///
    /// The caller must be a job. Cancel-safe: a write completes in a task of its own.
    ///
    /// # Errors
    ///
    /// [`UserOverridesError`]. If the store fails, the change may be stored anyway.
    pub async fn change_account(
        &self,
        tenant: &TenantId,
        change: &AccountChange,
        request_id: Option<u64>,
        secret: &str,
        hash: &str,
        mut author: Attribution,
    ) -> Result<AccountResponse, UserOverridesError> {
        let _write_lock = self.write_locks.lock(tenant).await?;
        self.follower().store.check_shared()?;
        if let AccountChange::Create(request) = change
            && let Some(plan) = &request.plan
        {
            Box::pin(self.catch_up_with_plans(tenant, vec![plan.as_str()])).await?;
        }
        // All attempts share the id, so that a later one recognizes the write of an earlier one. So does a
        // request that repeats its `request_id`. The other changes are harmless to repeat, and must not be skipped.
        let request_id = request_id.filter(|_| change.issues_token());
        let id = format!("{:016x}", request_id.unwrap_or_else(rand::random));
        let subject = match change {
            AccountChange::Issue(_) => format!("Token {id}."),
            AccountChange::Rotate(old) => format!("Token {id} replaces {}.", old.id),
            AccountChange::Revoke(old) => format!("Token {}.", old.id),
            _ => String::new(),
        };
        let comment = std::mem::take(&mut author.comment);
        let (mut also_revoked, mut gains_expiry, mut is_shortened) = (Vec::new(), false, false);
        let mut unsettled: Option<AuditLine> = None;
        for attempt in 0..PATCH_ATTEMPTS {
            back_off(attempt).await;
            let mut loaded = self.records.load(tenant).await?;
            let now_ms = self.records.now_ms();
            let before = account_of(&loaded);
            let mut account = before.clone();
            let is_stored = loaded.record.entry(&id).is_some() || before.has(&id);
            if let Some(line) = unsettled.take() {
                // A concurrent repetition has the same id but another secret, and logs its own write.
                let is_other = |token: &StoredToken| token.id == id && token.hash != hash;
                line.settle(is_stored && !before.tokens.iter().any(is_other));
            }
            if !is_stored {
                let permitted =
                    own_tokens::permitted(change, &author, &loaded.record, &before, now_ms)?;
                // If the store went back, this write also restores the lost revocations and suspensions.
                let watermarks = &self.follower().layer.accounts.watermarks;
                let is_repair = watermarks.lock().restrict(tenant, &mut account);
                also_revoked = summaries(account.revoked_with(change));
                gains_expiry =
                    author.default_lifetime_ms().is_some() && rotates_unlimited(&account, change);
                let is_done = matches!(change, AccountChange::Revoke(old) if before.has(&old.id) && !account.has(&old.id));
                if !is_done || !also_revoked.is_empty() {
                    account.change(&permitted, &id, hash, &author, now_ms)?;
                }
                is_shortened = own_tokens::bind_to_issuer(&mut account, &before, change, &author);
                if is_repair || account != before || matches!(change, AccountChange::Create(_)) {
                    author.comment = history_comment(&subject, &also_revoked, &comment);
                    let entry = Entry {
                        id: id.clone(),
                        time_ms: now_ms,
                        action: change.action(),
                        author: author.clone(),
                        ..self.settings_after(tenant, &loaded, change)?
                    };
                    account.trim_expired(now_ms);
                    loaded.record.push(entry);
                    loaded.record.account = Some(account.clone());
                    let line = AuditLine::of_account(tenant, &author, change, &id, &also_revoked);
                    if !self.commit(tenant, loaded).await? {
                        // After a lost response, the other writer may have built on this very change.
                        unsettled = Some(line);
                        continue;
                    }
                    line.settle(true);
                }
            }
            // A repeated request has another secret, which was never stored.
            let is_issued = account
                .tokens
                .iter()
                .any(|token| token.id == id && token.hash == hash);
            let token = secret.to_owned();
            let is_repeated = request_id.is_some() && !is_issued;
            let mut warnings = Vec::from_iter(is_repeated.then(|| REPEATED_FORM.to_owned()));
            warnings.extend(is_shortened.then(|| SHORTENED.to_owned()));
            warnings.extend((gains_expiry && !is_shortened).then(|| {
                format!(
                    "Unlike the old token, the new one expires after {PERSON_TOKEN_DAYS} days, because you use single \
                     sign-on. For another lifetime, issue a token with an expiry."
                )
            }));
            warnings.extend(descendants_warning(&account, change, &id, now_ms));
            warnings.extend(own_tokens::chain_warning(&account, &id));
            return Ok(AccountResponse {
                issued: is_issued.then_some(NewToken { id, token }),
                also_revoked,
                warnings,
                ..self.describe_account(tenant, account)
            });
        }
        Err(UserOverridesError::Contended {
            attempts: PATCH_ATTEMPTS,
        })
    }

    /// Returns an entry with the settings after a change. Only a creation validates them, because settings that
    /// have become invalid must not prevent a revocation.
    fn settings_after(
        &self,
        tenant: &TenantId,
        loaded: &Loaded,
        change: &AccountChange,
    ) -> Result<Entry, UserOverridesError> {
        let AccountChange::Create(request) = change else {
            self.check_tenant_limit(loaded)?;
            return Ok(Entry {
                settings: loaded.record.settings.clone(),
                ..Entry::default()
            });
        };
        if loaded.record.account.is_some() {
            return Err(UserOverridesError::TenantExists);
        }
        let plan = request
            .plan
            .iter()
            .map(|plan| ("plan".to_owned(), Value::from(plan.as_str())));
        let patch = OperatorChange::Patch(ChangeRequest {
            settings: plan.collect(),
            ..ChangeRequest::default()
        });
        Ok(self.propose(tenant, loaded, &patch, None)?.entry)
    }

    fn describe_account(&self, tenant: &TenantId, account: Account) -> AccountResponse {
        let now_ms = self.records.now_ms();
        let (valid, expired): (Vec<_>, Vec<_>) = account
            .tokens
            .into_iter()
            .partition(|token| token.is_valid(now_ms));
        AccountResponse {
            tenant: tenant.to_string(),
            state: if account.is_suspended {
                TenantState::Suspended
            } else {
                TenantState::Active
            },
            plan: self.overrides.plan_of(tenant),
            tokens: summaries(valid),
            expired_tokens: summaries(expired),
            ..AccountResponse::default()
        }
    }
}

fn account_of(loaded: &Loaded) -> Account {
    let mut account = loaded.record.account.clone().unwrap_or_default();
    account.link_ancestors();
    account
}

fn summaries(tokens: Vec<StoredToken>) -> Vec<TokenSummary> {
    let summary = |token: StoredToken| TokenSummary {
        id: token.id,
        name: token.name,
        roles: token.roles,
        created_at: rfc3339(token.created_ms),
        expires_at: token.expires_ms.map(rfc3339),
        last_used_at: None,
        issued_by: token.issued_by,
        issued_by_operator: token.issued_by_operator,
    };
    tokens.into_iter().map(summary).collect()
}

/// Returns whether a change rotates a token that was issued without an expiry.
fn rotates_unlimited(account: &Account, change: &AccountChange) -> bool {
    let mut unlimited = account.tokens.iter().filter(|it| it.lifetime_ms.is_none());
    matches!(change, AccountChange::Rotate(old) if unlimited.any(|it| it.id == old.id))
}

fn history_comment(subject: &str, also_revoked: &[TokenSummary], comment: &str) -> String {
    let ids = Vec::from_iter(also_revoked.iter().map(|it| it.id.as_str())).join(", ");
    match ids.is_empty() {
        true => format!("{subject} {comment}"),
        false => format!("{subject} Also revoked: {ids}. {comment}"),
    }
    .trim()
    .to_owned()
}

/// Returns the warning about the valid tokens that descend from a revoked or rotated one. It leaves out the
/// new token, which descends from one that rotates itself.
fn descendants_warning(
    account: &Account,
    change: &AccountChange,
    new_id: &str,
    now_ms: i64,
) -> Option<String> {
    let id = change.old_token_id()?;
    let mut valid = account.descendants(change);
    valid.retain(|token| token.is_valid(now_ms) && token.id != new_id);
    (!valid.is_empty()).then(|| {
        format!(
            "The token {id} has issued tokens that stay valid, directly or through others: {}. If it has leaked, \
             revoke them too.",
            TokenSummary::describe(&summaries(valid))
        )
    })
}
