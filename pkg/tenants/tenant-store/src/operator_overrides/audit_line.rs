//! The audit log's line for a write of a tenant's record.
//!
//! The history is lost with the store, so after a restore only the log tells which changes to repeat. A write can
//! reach the store although its request fails or is canceled. The line is therefore a guard: it is created before the
//! write, and says "may have changed" if it is dropped before the outcome is known.

use api::accounts::TokenSummary;
use api::overrides::ChangeResponse;
use model::TenantId;

use crate::accounts::AccountChange;
use crate::attribution::{Action, Attribution};

// Operators filter by these targets, and a temporary log level cannot hide those of `spanmill_http_api`.
const ACCOUNT_TARGET: &str = "spanmill_http_api::accounts";
const OWN_TOKENS_TARGET: &str = "spanmill_http_api::web_pages::own_forms";
const OVERRIDES_TARGET: &str = "spanmill_http_api::operator_api";

/// A line that is logged when it is dropped. It has no values of settings and no secrets.
#[derive(Debug)]
#[must_use]
pub(super) struct AuditLine {
    tenant: TenantId,
    author: Attribution,
    subject: Subject,
    /// `None` while the outcome of the write is unknown.
    is_stored: Option<bool>,
}

/// The changed part of the record.
#[derive(Debug)]
enum Subject {
    Account(Vec<AccountStep>),
    Overrides { version: u64, settings: String },
}

/// A part of a change of an account. Each has its own line, so that `old_token_id` finds every revoked token.
#[derive(Debug)]
struct AccountStep {
    action: Action,
    old_token_id: Option<String>,
    new_token_id: Option<String>,
}

impl AuditLine {
    /// Prepares the line for a change of an account. A token that the change issues has the `id` of the change.
    pub(super) fn of_account(
        tenant: &TenantId,
        author: &Attribution,
        change: &AccountChange,
        id: &str,
        also_revoked: &[TokenSummary],
    ) -> Self {
        let mut steps = vec![AccountStep {
            action: change.action(),
            old_token_id: change.old_token_id().map(str::to_owned),
            new_token_id: change.issues_token().then(|| id.to_owned()),
        }];
        steps.extend(also_revoked.iter().map(|token| AccountStep {
            action: Action::RevokeToken,
            old_token_id: Some(token.id.clone()),
            new_token_id: None,
        }));
        Self::new(tenant, author, Subject::Account(steps))
    }

    /// Prepares the line for an operator's change of settings.
    pub(super) fn of_overrides(
        tenant: &TenantId,
        author: &Attribution,
        response: &ChangeResponse,
        version: u64,
    ) -> Self {
        let paths = Vec::from_iter(response.changes.iter().map(|it| it.path.as_str()));
        let settings = paths.join(", ");
        Self::new(tenant, author, Subject::Overrides { version, settings })
    }

    fn new(tenant: &TenantId, author: &Attribution, subject: Subject) -> Self {
        Self {
            tenant: tenant.clone(),
            author: author.clone(),
            subject,
            is_stored: None,
        }
    }

    /// Logs the change if it is stored, and discards the line if it is not.
    pub(super) fn settle(mut self, is_stored: bool) {
        self.is_stored = Some(is_stored);
    }
}

impl Drop for AuditLine {
    fn drop(&mut self) {
        let changed = match self.is_stored {
            Some(true) => "changed",
            Some(false) => return,
            None => "may have changed",
        };
        let (tenant, author) = (&self.tenant, &self.author);
        let credential = author.credential.as_deref().unwrap_or("none");
        let peer = author.peer.as_deref();
        match &self.subject {
            Subject::Account(steps) => {
                for step in steps {
                    let action = step.action.to_string();
                    let (old_token_id, new_token_id) = (&step.old_token_id, &step.new_token_id);
                    if author.is_tenant {
                        tracing::info!(
                            target: OWN_TOKENS_TARGET,
                            %tenant,
                            credential,
                            peer,
                            action,
                            old_token_id,
                            new_token_id,
                            "a tenant {changed} its tokens"
                        );
                    } else {
                        tracing::info!(
                            target: ACCOUNT_TARGET,
                            %tenant,
                            credential,
                            peer,
                            action,
                            old_token_id,
                            new_token_id,
                            "an operator {changed} a tenant's account"
                        );
                    }
                }
            }
            Subject::Overrides { version, settings } if tenant.plan_name().is_some() => {
                tracing::info!(
                    target: OVERRIDES_TARGET,
                    plan = tenant.plan_name(),
                    credential,
                    peer,
                    version,
                    settings,
                    "an operator {changed} a plan"
                )
            }
            Subject::Overrides { version, settings } => tracing::info!(
                target: OVERRIDES_TARGET,
                %tenant,
                credential,
                peer,
                version,
                settings,
                "an operator {changed} a tenant's overrides"
            ),
        }
    }
}
