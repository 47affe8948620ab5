//! Bearer tokens for logins outside of HTTP, such as Kafka's.

use std::time::{Duration, SystemTime};

use settings::Secret;
use tenant_config::remote_write::Author;
use tenant_config::remote_write::cloud::SigV4Config;
use tenant_config::remote_write::oauth2::OAuth2Config;

use super::cache::Expiring as _;
use super::error::CredentialsError;
use super::oauth2::ClientCredentials;
use super::sigv4::Signer;
use crate::environment::Environment;
use crate::error::SetupError;

/// A source of bearer tokens. It does not cache them.
#[derive(Debug)]
pub struct BearerTokens(Issuer);

/// A bearer token.
#[derive(Debug)]
pub struct BearerToken {
    /// The token, without a scheme.
    pub value: Secret,
    /// The time for which it is valid, if the issuer says so.
    pub lifetime: Option<Duration>,
}

/// The reason why there is no token. The next attempt may succeed.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
pub struct BearerTokenError(CredentialsError);

#[derive(Debug)]
enum Issuer {
    OAuth2(Box<ClientCredentials>),
    AmazonMsk(Box<Signer>),
}

impl BearerTokens {
    /// Returns a source that asks a token endpoint of OAuth 2.0. Does not connect.
    ///
    /// # Errors
    ///
    /// A setting or file that cannot be used.
    pub fn oauth2(config: &OAuth2Config) -> Result<Self, SetupError> {
        let client = ClientCredentials::new(config, &Author::Operator, &Environment::of_process())?;
        Ok(Self(Issuer::OAuth2(Box::new(client))))
    }

    /// Returns a source that signs tokens for Amazon MSK. Does not connect.
    ///
    /// # Errors
    ///
    /// A setting or file that cannot be used.
    pub fn amazon_msk(config: &SigV4Config) -> Result<Self, SetupError> {
        let signer = Signer::new(config, &Environment::of_process())?;
        Ok(Self(Issuer::AmazonMsk(Box::new(signer))))
    }

    /// Returns a new token. Cancel-safe.
    ///
    /// # Errors
    ///
    /// The reason why there is none.
    pub async fn fetch(&self, now: SystemTime) -> Result<BearerToken, BearerTokenError> {
        let token = match &self.0 {
            Issuer::OAuth2(client) => client.fetch().await.and_then(|token| {
                Ok(BearerToken {
                    value: token.value().ok_or(CredentialsError::Malformed)?,
                    lifetime: token.lifetime(),
                })
            }),
            Issuer::AmazonMsk(signer) => signer.msk_token(now).await,
        };
        token.map_err(BearerTokenError)
    }
}
