//! Credentials that are fetched or computed for requests: OAuth 2.0 access tokens, and signatures
//! of AWS. `docs/internals/adr/0055-cloud-credentials-without-reqsign.md` compares them with a library.

mod azure;
mod bearer_tokens;
mod cache;
mod error;
mod google;
mod oauth2;
mod sigv4;
mod token;

use std::sync::Arc;

use http::{HeaderMap, header};
use model::Clock;
use tenant_config::remote_write::EndpointConfig;

use self::azure::AzureIdentity;
pub use self::bearer_tokens::{BearerToken, BearerTokenError, BearerTokens};
use self::cache::Cache;
pub use self::cache::Generation;
pub use self::error::CredentialsError;
use self::google::GoogleCredentials;
use self::oauth2::ClientCredentials;
use self::sigv4::Signer;
pub use self::sigv4::normalize_path;
use self::token::AccessToken;
use crate::environment::Environment;
use crate::error::SetupError;

/// Adds access tokens or AWS signatures to the requests to one endpoint.
#[derive(Debug)]
pub struct Authentication(Method);

#[derive(Debug)]
enum Method {
    /// No credentials, or a static header from the settings.
    Settings,
    /// An access token.
    Token {
        source: TokenSource,
        cache: Cache<AccessToken>,
    },
    /// A signature of AWS.
    SigV4(Signer),
}

/// A source of access tokens.
#[derive(Debug)]
enum TokenSource {
    OAuth2(Box<ClientCredentials>),
    Azure(AzureIdentity),
    Google(GoogleCredentials),
}

impl Authentication {
    /// Selects the method by the settings. Does not connect.
    ///
    /// # Errors
    ///
    /// A setting or file that cannot be used.
    pub fn new(
        config: &EndpointConfig,
        environment: &Environment,
        clock: &Clock,
    ) -> Result<Self, SetupError> {
        if let Some(sigv4) = &config.sigv4 {
            let signer = Signer::new(sigv4, environment)?;
            return Ok(Self(Method::SigV4(signer)));
        }
        let source = if let Some(oauth2) = &config.oauth2 {
            let client = ClientCredentials::new(oauth2, &config.author, environment)?;
            TokenSource::OAuth2(Box::new(client))
        } else if let Some(azure) = &config.azuread {
            TokenSource::Azure(AzureIdentity::new(azure, environment, clock.clone())?)
        } else if let Some(google) = &config.google_iam {
            TokenSource::Google(GoogleCredentials::new(google, environment, clock.clone()))
        } else {
            return Ok(Self(Method::Settings));
        };
        let cache = Cache::default();
        Ok(Self(Method::Token { source, cache }))
    }

    /// Adds the credentials to the headers of a request. Returns their generation, if
    /// [`renew`](Self::renew) can replace them. Cancel-safe.
    ///
    /// # Errors
    ///
    /// The reason why there are no credentials at the moment.
    pub async fn authorize(
        &self,
        url: &reqwest::Url,
        headers: &mut HeaderMap,
        body: &[u8],
    ) -> Result<Option<Generation>, Arc<CredentialsError>> {
        match &self.0 {
            Method::Settings => Ok(None),
            Method::Token { source, cache } => {
                let (token, generation) = cache.get(|| source.fetch()).await?;
                headers.insert(header::AUTHORIZATION, token.authorization());
                Ok(Some(generation))
            }
            Method::SigV4(signer) => signer.sign(url, headers, body).await,
        }
    }

    /// Discards credentials that a destination has not accepted, unless they are new. Returns
    /// whether the next request will have others.
    pub fn renew(&self, rejected: Generation) -> bool {
        match &self.0 {
            Method::Settings => false,
            Method::Token { cache, .. } => cache.discard(rejected),
            Method::SigV4(signer) => signer.renew(rejected),
        }
    }
}

impl TokenSource {
    async fn fetch(&self) -> Result<AccessToken, CredentialsError> {
        match self {
            Self::OAuth2(client) => client.fetch().await,
            Self::Azure(identity) => identity.fetch().await,
            Self::Google(credentials) => credentials.fetch().await,
        }
    }
}
