//! Identifies the sender of a request: for audit lines in the log, for what it may see, and for the rights that it may
//! pass on.

use std::convert::Infallible;
use std::sync::Arc;

use api::accounts::TokenRole;
use axum::extract::FromRequestParts;
use http::header::AUTHORIZATION;
use http::request::Parts;
use overrides::UserOverridesError;
use server::PeerAddress;
use server::authentication::{PeerIdentity, Permissions, Role, SignedIn};
use tenant_store::{Attribution, TenantRights};

/// The sender of a request. Handlers take it as an argument.
#[derive(Clone, Debug)]
pub(crate) struct RequestOrigin {
    access: Option<Arc<Permissions>>,
    peer: Option<PeerAddress>,
    /// The expiry of the client certificate, if that is the credential, in milliseconds since the Unix epoch.
    certificate_end_ms: Option<i64>,
}

/// Whether a request is from an operator or support, who may see files, destinations and nodes. Without
/// authentication it is true, so ports that tenants share must not have the route.
#[derive(Clone, Copy, Debug)]
pub(crate) struct IsOperator(pub(crate) bool);

impl RequestOrigin {
    /// Returns the name of the credential, or `none` without authentication.
    pub(crate) fn credential(&self) -> &str {
        self.access.as_deref().map_or("none", Permissions::name)
    }

    /// Returns whether the sender has a role. Without authentication it has all.
    pub(crate) fn has(&self, role: Role) -> bool {
        self.access.as_ref().is_none_or(|access| access.has(role))
    }

    /// Returns the same as [`IsOperator`].
    pub(crate) fn is_operator(&self) -> bool {
        self.access.as_deref().is_none_or(Permissions::is_staff)
    }

    /// Returns the rights that the sender may pass on to a token. A session has those of its credential.
    pub(crate) fn rights(&self) -> TenantRights {
        let id = self.access.as_deref().and_then(Permissions::token_id);
        let end_ms = self.access.as_deref().and_then(Permissions::expires_ms);
        let own = self.access.as_deref().filter(|it| !it.is_staff());
        TenantRights {
            name: own.map(|it| it.name().to_owned()),
            token_id: id.map(str::to_owned),
            roles: TokenRole::ALL
                .into_iter()
                .filter(|role| self.has(role_of(*role)))
                .collect(),
            expires_ms: end_ms.or(self.certificate_end_ms),
        }
    }

    /// Returns the sender and its comment, for the history of overrides and the log.
    pub(crate) fn attribution(&self, comment: &str) -> Result<Attribution, UserOverridesError> {
        let credential = self.access.as_deref().map(Permissions::name);
        let author = Attribution::new(credential, comment)?.with_peer(&self.peer());
        let is_person = self.access.as_deref().is_some_and(Permissions::is_person);
        Ok(if is_person {
            author.by_person()
        } else {
            author
        })
    }

    /// Returns the address of the client, or of the proxy in front of it.
    pub(crate) fn peer(&self) -> String {
        self.peer
            .map_or("unknown".to_owned(), |peer| peer.to_string())
    }
}

impl<S: Sync> FromRequestParts<S> for RequestOrigin {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Infallible> {
        let has_other_credential = parts.headers.contains_key(AUTHORIZATION)
            || parts.extensions.get::<SignedIn>().is_some();
        let certificate = parts.extensions.get::<Arc<PeerIdentity>>();
        Ok(Self {
            certificate_end_ms: certificate
                .filter(|_| !has_other_credential)
                .map(|it| it.expires_ms),
            access: parts.extensions.get::<Arc<Permissions>>().cloned(),
            peer: parts.extensions.get::<PeerAddress>().copied(),
        })
    }
}

impl<S: Sync> FromRequestParts<S> for IsOperator {
    type Rejection = Infallible;

    async fn from_request_parts(request: &mut Parts, _: &S) -> Result<Self, Infallible> {
        let permissions = request.extensions.get::<Arc<Permissions>>();
        Ok(Self(
            permissions.is_none_or(|permissions| permissions.is_staff()),
        ))
    }
}

/// Returns the role in access control for the role of a token.
pub(crate) fn role_of(role: TokenRole) -> Role {
    match role {
        TokenRole::Write => Role::Write,
        TokenRole::Read => Role::Read,
        TokenRole::Admin => Role::Admin,
        TokenRole::Spans => Role::Spans,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn certificate_bounds_tokens_only_if_it_is_the_credential() {
        let certificate = Arc::new(PeerIdentity {
            expires_ms: 7,
            ..PeerIdentity::default()
        });
        let request = || http::Request::builder().extension(Arc::clone(&certificate));
        for (request, want) in [
            (request(), Some(7)),
            (request().header(AUTHORIZATION, "Bearer a"), None),
            (request().extension(SignedIn), None),
        ] {
            let (mut parts, ()) = request.body(()).unwrap().into_parts();
            let Ok(origin) = RequestOrigin::from_request_parts(&mut parts, &()).await;
            assert_eq!(origin.rights().expires_ms, want);
        }
    }
}
