//! Requests to token endpoints and metadata services, and their responses.

use std::time::Duration;

use http::{HeaderValue, header};
use model::Clock;
use serde::Deserialize;
use serde_json::Value;
use settings::Secret;
use tenant_config::remote_write::EndpointConfig;
use tokio::task::spawn_blocking;

use super::cache::Expiring;
use super::error::CredentialsError;
use crate::environment::Environment;
use crate::headers::secret_header;
use crate::http_client;
use crate::redaction::SentSecrets;
use crate::response_body::{printable, read_capped};

/// The timeout of metadata services. They are on the same host or network.
const METADATA_TIMEOUT: Duration = Duration::from_secs(5);

/// An access token, as the value of the `Authorization` header.
#[derive(Clone, Debug)]
pub(super) struct AccessToken {
    authorization: HeaderValue,
    lifetime: Option<Duration>,
    /// The time at which it expires, in seconds since the Unix epoch, if the issuer says so.
    expires_on: Option<f64>,
}

/// The response of a token endpoint.
///
/// Source: <https://www.rfc-editor.org/rfc/rfc6749#section-5.1>.
#[derive(Deserialize)]
struct TokenResponse {
    #[serde(default)]
    access_token: String,
    #[serde(default)]
    token_type: String,
    /// Seconds. A number, but a string in responses of Azure's metadata service.
    #[serde(default)]
    expires_in: Value,
    /// What Azure App Service sends in its place: seconds since the Unix epoch, or a date.
    #[serde(default)]
    expires_on: Value,
}

impl AccessToken {
    pub(super) fn authorization(&self) -> HeaderValue {
        self.authorization.clone()
    }

    /// Returns the token without the scheme of the header.
    pub(super) fn value(&self) -> Option<Secret> {
        let (_, token) = self.authorization.to_str().ok()?.split_once(' ')?;
        Some(Secret::new(token))
    }

    /// Reads the response of a token endpoint, which is a form or JSON.
    ///
    /// # Errors
    ///
    /// A response without a token.
    fn read(body: &[u8], is_form: bool) -> Result<Self, CredentialsError> {
        let response = match is_form {
            true => {
                let pairs = form_urlencoded::parse(body);
                let pairs = pairs.map(|(name, value)| (name.into_owned(), value.into()));
                serde_json::from_value(Value::Object(pairs.collect()))
            }
            false => serde_json::from_slice(body),
        };
        let response: TokenResponse =
            response.map_err(|_| CredentialsError::Incomplete("access token"))?;
        if response.access_token.is_empty() {
            return Err(CredentialsError::Incomplete("access token"));
        }
        let scheme = match response.token_type.as_str() {
            "" => "Bearer",
            scheme if scheme.eq_ignore_ascii_case("bearer") => "Bearer",
            scheme => scheme,
        };
        let authorization = secret_header(format!("{scheme} {}", response.access_token));
        let authorization = authorization.ok_or(CredentialsError::Malformed)?;
        let number = |value: &Value| match value {
            Value::String(text) => text.parse().ok(),
            value => value.as_f64(),
        };
        Ok(Self {
            authorization,
            lifetime: number(&response.expires_in).and_then(lifetime),
            expires_on: number(&response.expires_on),
        })
    }

    /// Takes the lifetime from the time at which the token expires, if the issuer says only that.
    pub(super) fn with_lifetime_from(mut self, clock: &Clock) -> Self {
        let now = Duration::from_nanos(clock.unix_nanos()).as_secs_f64();
        let left = self.expires_on.map(|expires_on| expires_on - now);
        self.lifetime = self.lifetime.or(left.and_then(lifetime));
        self
    }
}

/// Returns a lifetime of so many seconds. As in Go, a token without one is used until a destination
/// does not accept it.
fn lifetime(seconds: f64) -> Option<Duration> {
    let seconds = Some(seconds).filter(|seconds| *seconds > 0.0);
    seconds.and_then(|seconds| Duration::try_from_secs_f64(seconds).ok())
}

impl Expiring for AccessToken {
    fn lifetime(&self) -> Option<Duration> {
        self.lifetime
    }
}

/// Returns the connection settings for an issuer with a well-known address. The proxy that the
/// environment names is used.
pub(super) fn issuer(url: &str) -> EndpointConfig {
    EndpointConfig {
        url: Secret::new(url),
        proxy_from_environment: true,
        ..EndpointConfig::default()
    }
}

/// Returns the connection settings for a metadata service, which no proxy can reach.
pub(super) fn metadata_service(url: &str) -> EndpointConfig {
    EndpointConfig {
        url: Secret::new(url),
        remote_timeout: METADATA_TIMEOUT,
        ..EndpointConfig::default()
    }
}

/// Makes an HTTP client for an issuer. It is not kept, because tokens are valid for a long time.
///
/// # Errors
///
/// A setting or file that cannot be used.
pub(super) async fn connect(
    config: &EndpointConfig,
    environment: &Environment,
) -> Result<reqwest::Client, CredentialsError> {
    let (config, environment) = (config.clone(), environment.clone());
    let opening = spawn_blocking(move || http_client::for_issuer(&config, &environment));
    Ok(opening.await.map_err(CredentialsError::Interrupted)??)
}

/// Posts a form, and reads a token from the response.
///
/// # Errors
///
/// No response, or one without a token.
pub(super) async fn post(
    client: &reqwest::Client,
    url: reqwest::Url,
    authorization: Option<HeaderValue>,
    form: &[(&str, &str)],
) -> Result<AccessToken, CredentialsError> {
    let mut request = client
        .post(url)
        .header(header::CONTENT_TYPE, "application/x-www-form-urlencoded")
        .body(encode(form));
    if let Some(authorization) = authorization {
        request = request.header(header::AUTHORIZATION, authorization);
    }
    send_for_token(request).await
}

/// Encodes a form.
pub(super) fn encode(form: &[(&str, &str)]) -> String {
    let mut text = form_urlencoded::Serializer::new(String::new());
    text.extend_pairs(form);
    text.finish()
}

/// Sends a request, and reads a token from the response.
///
/// # Errors
///
/// No response, or one without a token.
pub(super) async fn send_for_token(
    request: reqwest::RequestBuilder,
) -> Result<AccessToken, CredentialsError> {
    let (content_type, body) = send(request.header(header::ACCEPT, "application/json")).await?;
    let is_form = ["application/x-www-form-urlencoded", "text/plain"]
        .iter()
        .any(|form| content_type.starts_with(form));
    // Some issuers send JSON as plain text.
    AccessToken::read(&body, is_form && !body.trim_ascii_start().starts_with(b"{"))
}

/// Sends a request. Returns the content type and body of a successful response.
///
/// # Errors
///
/// No response, or one with an error.
pub(super) async fn send(
    request: reqwest::RequestBuilder,
) -> Result<(String, Vec<u8>), CredentialsError> {
    let silent = |error: reqwest::Error| CredentialsError::Silent(error.without_url());
    let (client, request) = request.build_split();
    let request = request.map_err(silent)?;
    let secrets = SentSecrets::of_request(&request);
    let mut response = client.execute(request).await.map_err(silent)?;
    let status = response.status();
    let content_type = response.headers().get(header::CONTENT_TYPE);
    let content_type = content_type.and_then(|value| value.to_str().ok());
    let content_type = content_type.unwrap_or_default().to_lowercase();
    let mut body = Vec::new();
    // Within the timeout of the request. A truncated token could look valid.
    let read = read_capped(&mut response, &mut body).await;
    if status.is_success() {
        read.map_err(silent)?;
    } else {
        secrets.remove_from(&mut body);
        return Err(CredentialsError::Rejected {
            status,
            body: printable(&String::from_utf8_lossy(&body)),
        });
    }
    Ok((content_type, body))
}
