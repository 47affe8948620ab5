//! Self-service for tokens: the one way by which a tenant's page and its API list and change them.
//!
//! The caller must be a job of the tenant. Responses and errors name neither operators nor the store.

use api::accounts::AccountResponse;
use axum::extract::FromRequestParts;
use axum::http::StatusCode;
use axum::http::request::Parts;
use model::TenantId;
use overrides::UserOverridesError;
use server::authentication::{Role, hash_token, new_token};
use tenant_store::AccountChange;

use super::OperatorApi;
use crate::rejection::Rejection;
use crate::request_origin::RequestOrigin;

/// The tokens of tenants, for a credential that may manage those of its own.
#[derive(Clone, Copy, Debug)]
pub(crate) struct OwnTokens<'a> {
    api: &'a OperatorApi,
    origin: &'a RequestOrigin,
}

/// A sender who is staff, or may manage its own tokens. Others get 403 before their body is read.
#[derive(Debug)]
pub(super) struct Manager(pub(super) RequestOrigin);

impl FromRequestParts<Option<OperatorApi>> for Manager {
    type Rejection = Rejection;

    async fn from_request_parts(
        parts: &mut Parts,
        api: &Option<OperatorApi>,
    ) -> Result<Self, Rejection> {
        let Ok(origin) = RequestOrigin::from_request_parts(parts, api).await;
        if !origin.is_operator() {
            OwnTokens::new(api.as_ref(), &origin)?;
        }
        Ok(Self(origin))
    }
}

impl<'a> OwnTokens<'a> {
    /// Checks the operator's switch and the roles. Access control has to check the tenant.
    pub(crate) fn new(
        api: Option<&'a OperatorApi>,
        origin: &'a RequestOrigin,
    ) -> Result<Self, Rejection> {
        let forbidden = |why| Err(Rejection::new(StatusCode::FORBIDDEN, why));
        let Some(api) = api.filter(|api| api.has_own_tokens) else {
            return forbidden(
                "This needs the role admin for all tenants. To manage your own tokens, ask your operator for \
                 ui.own_tokens and overrides.operator_api.enabled.",
            );
        };
        if !origin.has(Role::Read) || !origin.has(Role::Admin) {
            return forbidden("Managing tokens needs the roles read and admin.");
        }
        Ok(Self { api, origin })
    }

    /// Returns the tokens of the tenant.
    pub(crate) async fn list(self, tenant: &TenantId) -> Result<AccountResponse, Rejection> {
        let account = self.api.layer.account(tenant).await;
        self.finish(tenant, account).await
    }

    /// Makes a change within the rights of the credential. A repeated `request_id` issues no further token.
    pub(crate) async fn change(
        self,
        tenant: &TenantId,
        change: &AccountChange,
        request_id: Option<u64>,
    ) -> Result<AccountResponse, Rejection> {
        let author = self.origin.attribution(change.comment())?;
        let author = author.by_tenant(self.origin.rights());
        let secret = new_token().map_err(Rejection::internal)?;
        let (layer, hash) = (&self.api.layer, hash_token(&secret));
        let changed = layer.change_account(tenant, change, request_id, &secret, &hash, author);
        self.finish(tenant, Box::pin(changed).await).await
    }

    async fn finish(
        self,
        tenant: &TenantId,
        account: Result<AccountResponse, UserOverridesError>,
    ) -> Result<AccountResponse, Rejection> {
        // Unlike `Rejection::from`, this leaves out the store's error.
        let account = account.map_err(|error| Rejection::new(error.http_status(), error))?;
        let mut account = self.api.complete_account(tenant, account).await;
        account.hide_operators();
        Ok(account)
    }
}
