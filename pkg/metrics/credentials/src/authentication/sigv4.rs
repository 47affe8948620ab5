//! AWS Signature Version 4, for Amazon Managed Service for Prometheus.
//!
//! Source:
//! <https://docs.aws.amazon.com/IAM/latest/UserGuide/reference_sigv-create-signed-request.html>.

mod msk;
mod profile;

use std::sync::Arc;
use std::time::Duration;

use http::{HeaderMap, Method, header};
use object_store::aws::{
    AmazonS3Builder, AmazonS3ConfigKey, AwsAuthorizer, AwsCredential, AwsCredentialProvider,
};
use object_store::client::{HttpClient, HttpConnector, HttpRequest, HttpRequestBody};
use object_store::{ClientOptions, RetryConfig};
use reqwest::Url;
use ring_crypto::digest::{SHA256, digest};
use tenant_config::remote_write::EndpointConfig;
use tenant_config::remote_write::cloud::SigV4Config;
use tenant_config::remote_write::tenant_header::ORG_ID;

use self::profile::Profile;
use super::cache::{Cache, Expiring, Generation};
use super::error::CredentialsError;
use super::token::{self, issuer, metadata_service};
use crate::environment::Environment;
use crate::error::SetupError;
use crate::http_client;

/// The name of Amazon Managed Service for Prometheus in signatures.
const SERVICE: &str = "aps";

/// The duration of a session with an assumed role. Every role allows this much.
const SESSION: Duration = Duration::from_secs(3600);

/// The time after which the keys of a profile or of the host are read again. The provider of the
/// host's keys renews them at least this long before they expire.
const KEYS_LIFETIME: Duration = Duration::from_secs(60);

/// The environment variables that select and configure the credentials of the host.
const VARIABLES: [(&str, AmazonS3ConfigKey); 13] = [
    ("AWS_ACCESS_KEY_ID", AmazonS3ConfigKey::AccessKeyId),
    ("AWS_SECRET_ACCESS_KEY", AmazonS3ConfigKey::SecretAccessKey),
    ("AWS_SESSION_TOKEN", AmazonS3ConfigKey::Token),
    (
        "AWS_WEB_IDENTITY_TOKEN_FILE",
        AmazonS3ConfigKey::WebIdentityTokenFile,
    ),
    ("AWS_ROLE_ARN", AmazonS3ConfigKey::RoleArn),
    ("AWS_ROLE_SESSION_NAME", AmazonS3ConfigKey::RoleSessionName),
    ("AWS_ENDPOINT_URL_STS", AmazonS3ConfigKey::StsEndpoint),
    (
        "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI",
        AmazonS3ConfigKey::ContainerCredentialsRelativeUri,
    ),
    (
        "AWS_CONTAINER_CREDENTIALS_FULL_URI",
        AmazonS3ConfigKey::ContainerCredentialsFullUri,
    ),
    (
        "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE",
        AmazonS3ConfigKey::ContainerAuthorizationTokenFile,
    ),
    (
        "AWS_EC2_METADATA_SERVICE_ENDPOINT",
        AmazonS3ConfigKey::MetadataEndpoint,
    ),
    ("AWS_METADATA_ENDPOINT", AmazonS3ConfigKey::MetadataEndpoint),
    ("AWS_IMDSV1_FALLBACK", AmazonS3ConfigKey::ImdsV1Fallback),
];

/// Signs requests to one endpoint.
#[derive(Debug)]
pub(super) struct Signer {
    region: String,
    service: String,
    source: Source,
    role: Option<Role>,
    /// The keys of a profile, of the host or of the session with a role. The provider of the host's
    /// keys caches them, too, but not its failures: each request would wait for another one.
    cache: Cache<Keys>,
    environment: Environment,
}

/// Where the keys come from.
#[derive(Debug)]
enum Source {
    /// The settings of the endpoint.
    Settings(Arc<AwsCredential>),
    /// The shared credentials file.
    Profile(Profile),
    /// The environment, a web identity, the container or the instance.
    Host(AwsCredentialProvider),
}

/// A role to assume.
#[derive(Debug)]
struct Role {
    url: Url,
    parameters: Vec<(String, String)>,
}

#[derive(Clone, Debug)]
struct Keys {
    credential: Arc<AwsCredential>,
    lifetime: Duration,
}

impl Expiring for Keys {
    fn lifetime(&self) -> Option<Duration> {
        Some(self.lifetime)
    }
}

impl Signer {
    /// Selects the keys and the region by the settings and the environment. Does not connect.
    ///
    /// # Errors
    ///
    /// A setting or file that cannot be used.
    pub(super) fn new(config: &SigV4Config, environment: &Environment) -> Result<Self, SetupError> {
        let profile = Profile::select(config, environment);
        let region = Some(config.region.as_str()).filter(|region| !region.is_empty());
        let region = region.or(environment.get("AWS_REGION"));
        let region = region.or(environment.get("AWS_DEFAULT_REGION"));
        let region = match region {
            Some(region) => Some(region.to_owned()),
            None => profile.region(),
        };
        let region = region.ok_or_else(|| {
            SetupError::invalid(
                "sigv4.region",
                "is required, because neither AWS_REGION nor the profile has it",
            )
        })?;
        let is_set = |name| environment.get(name).is_some();
        let source = if !config.access_key.is_empty() {
            Source::Settings(Arc::new(AwsCredential {
                key_id: config.access_key.clone(),
                secret_key: config.secret_key.expose().to_owned(),
                token: None,
            }))
        } else if !config.profile.is_empty() {
            profile
                .keys()
                .map_err(|error| SetupError::invalid("sigv4.profile", error.to_string()))?;
            Source::Profile(profile)
        } else if !is_set("AWS_ACCESS_KEY_ID")
            && !is_set("AWS_WEB_IDENTITY_TOKEN_FILE")
            && profile.keys().is_ok()
        {
            Source::Profile(profile)
        } else {
            Source::Host(host_provider(&region, environment)?)
        };
        Ok(Self {
            role: Role::of(config, &region, environment)?,
            region,
            service: match config.service_name.as_str() {
                "" => SERVICE.to_owned(),
                service => service.to_owned(),
            },
            source,
            cache: Cache::default(),
            environment: environment.clone(),
        })
    }

    /// Adds the headers of a signature to those of a request with the method POST. Returns which
    /// credentials it was made with, if [`renew`](Self::renew) can replace them.
    ///
    /// # Errors
    ///
    /// The reason why there are no credentials at the moment.
    pub(super) async fn sign(
        &self,
        url: &Url,
        headers: &mut HeaderMap,
        body: &[u8],
    ) -> Result<Option<Generation>, Arc<CredentialsError>> {
        let (credential, generation) = match (&self.source, &self.role) {
            (Source::Settings(credential), None) => (Arc::clone(credential), None),
            (source, role) => {
                let (keys, generation) = self.cache.get(|| self.fetch()).await?;
                // The provider of the host's keys would return the same ones.
                let can_renew = role.is_some() || !matches!(source, Source::Host(_));
                (keys.credential, can_renew.then_some(generation))
            }
        };
        let signer = AwsAuthorizer::new(&credential, &self.service, &self.region);
        add_signature(&signer, &credential, url, headers, body)?;
        Ok(generation)
    }

    /// Discards keys that a destination has not accepted, unless they are new. Returns whether the
    /// next request will have others.
    pub(super) fn renew(&self, rejected: Generation) -> bool {
        self.cache.discard(rejected)
    }

    async fn fetch(&self) -> Result<Keys, CredentialsError> {
        let credential = self.source_keys().await?;
        match &self.role {
            None => Ok(Keys {
                credential,
                lifetime: KEYS_LIFETIME,
            }),
            Some(role) => {
                role.assume(&credential, &self.region, &self.environment)
                    .await
            }
        }
    }

    /// Returns the keys without regard to a role.
    async fn source_keys(&self) -> Result<Arc<AwsCredential>, CredentialsError> {
        match &self.source {
            Source::Settings(credential) => Ok(Arc::clone(credential)),
            Source::Profile(profile) => profile.keys().map(Arc::new),
            Source::Host(provider) => provider
                .get_credential()
                .await
                .map_err(|error| CredentialsError::Aws(Box::new(error))),
        }
    }
}

impl Role {
    fn of(
        config: &SigV4Config,
        region: &str,
        environment: &Environment,
    ) -> Result<Option<Self>, SetupError> {
        if config.role_arn.is_empty() {
            return Ok(None);
        }
        let service = match config.use_fips_sts_endpoint {
            true => "sts-fips",
            false => "sts",
        };
        let domain = match region.starts_with("cn-") {
            true => "amazonaws.com.cn",
            false => "amazonaws.com",
        };
        let url = match environment.get("AWS_ENDPOINT_URL_STS") {
            Some(url) => url.to_owned(),
            None => format!("https://{service}.{region}.{domain}/"),
        };
        let url = url.parse().map_err(|error| {
            SetupError::invalid(
                "sigv4.region",
                format!("does not give a valid STS endpoint for role_arn: {error}"),
            )
        })?;
        let session = match config.session_name.as_str() {
            "" => "spanmill",
            name => name,
        };
        let seconds = SESSION.as_secs().to_string();
        let mut parameters = vec![
            ("Action".to_owned(), "AssumeRole".to_owned()),
            ("Version".to_owned(), "2011-06-15".to_owned()),
            ("RoleArn".to_owned(), config.role_arn.clone()),
            ("RoleSessionName".to_owned(), session.to_owned()),
            ("DurationSeconds".to_owned(), seconds),
        ];
        if !config.external_id.is_empty() {
            parameters.push(("ExternalId".to_owned(), config.external_id.clone()));
        }
        for (number, (key, value)) in (1..).zip(&config.tags) {
            parameters.push((format!("Tags.member.{number}.Key"), key.clone()));
            parameters.push((format!("Tags.member.{number}.Value"), value.clone()));
        }
        Ok(Some(Self { url, parameters }))
    }

    /// Starts a session with the role.
    ///
    /// Source: <https://docs.aws.amazon.com/STS/latest/APIReference/API_AssumeRole.html>.
    async fn assume(
        &self,
        credential: &AwsCredential,
        region: &str,
        environment: &Environment,
    ) -> Result<Keys, CredentialsError> {
        let parameters = self.parameters.iter();
        let parameters: Vec<_> = parameters
            .map(|(name, value)| (name.as_str(), value.as_str()))
            .collect();
        let body = token::encode(&parameters);
        let mut headers = HeaderMap::new();
        let form = header::HeaderValue::from_static("application/x-www-form-urlencoded");
        headers.insert(header::CONTENT_TYPE, form);
        let signer = AwsAuthorizer::new(credential, "sts", region);
        add_signature(
            &signer,
            credential,
            &self.url,
            &mut headers,
            body.as_bytes(),
        )?;
        let client = token::connect(&issuer(self.url.as_str()), environment).await?;
        let request = client.post(self.url.clone()).headers(headers).body(body);
        let (_, response) = token::send(request).await?;
        let response = String::from_utf8_lossy(&response);
        let element = |name| {
            element(&response, name).ok_or(CredentialsError::Incomplete("credentials of the role"))
        };
        Ok(Keys {
            credential: Arc::new(AwsCredential {
                key_id: element("AccessKeyId")?,
                secret_key: element("SecretAccessKey")?,
                token: Some(element("SessionToken")?),
            }),
            lifetime: SESSION,
        })
    }
}

/// Normalizes a URL's path as Prometheus does: without empty segments and without a slash at the
/// end. AWS would compute another signature otherwise.
pub fn normalize_path(url: &mut Url) {
    let segments = url.path().split('/').filter(|segment| !segment.is_empty());
    let path = segments.fold(String::new(), |path, segment| path + "/" + segment);
    url.set_path(&path);
}

fn add_signature(
    signer: &AwsAuthorizer<'_>,
    credential: &AwsCredential,
    url: &Url,
    headers: &mut HeaderMap,
    body: &[u8],
) -> Result<(), CredentialsError> {
    // The signer panics on characters that are not allowed in a header.
    let is_text = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_graphic());
    let token = credential.token.as_deref();
    if !is_text(&credential.key_id) || !token.is_none_or(is_text) {
        return Err(CredentialsError::Malformed);
    }
    let mut request = HttpRequest::new(HttpRequestBody::empty());
    *request.method_mut() = Method::POST;
    *request.uri_mut() = url
        .as_str()
        .parse()
        .map_err(|_| CredentialsError::Malformed)?;
    // As in Prometheus, the tenant is not signed. Amazon computes the signature without it
    // (https://github.com/grafana/tempo/issues/2973).
    let tenants = Vec::from_iter(headers.get_all(ORG_ID).iter().cloned());
    headers.remove(ORG_ID);
    *request.headers_mut() = std::mem::take(headers);
    signer
        .try_authorize(&mut request, Some(digest(&SHA256, body).as_ref()))
        .map_err(|error| CredentialsError::Aws(Box::new(error)))?;
    *headers = std::mem::take(request.headers_mut());
    headers.extend(tenants.into_iter().map(|tenant| (ORG_ID, tenant)));
    if let Some(token) = headers.get_mut("x-amz-security-token") {
        token.set_sensitive(true);
    }
    Ok(())
}

/// Returns the text of the first XML element of a name. Keys have no characters that XML would
/// escape.
fn element(xml: &str, name: &str) -> Option<String> {
    let (_, rest) = xml.split_once(&format!("<{name}>"))?;
    let (text, _) = rest.split_once("</")?;
    Some(text.trim().to_owned()).filter(|text| !text.is_empty())
}

/// Returns a provider of the keys in the environment, of a web identity, the container or the
/// instance. It caches and renews them.
fn host_provider(
    region: &str,
    environment: &Environment,
) -> Result<AwsCredentialProvider, SetupError> {
    let endpoint = match environment.get("AWS_WEB_IDENTITY_TOKEN_FILE") {
        Some(_) => issuer("https://sts.amazonaws.com"),
        None => metadata_service("http://169.254.169.254"),
    };
    let mut builder = AmazonS3Builder::new()
        .with_bucket_name("none")
        .with_region(region)
        .with_http_connector(CredentialsConnector {
            endpoint,
            environment: environment.clone(),
        })
        .with_retry(RetryConfig {
            max_retries: 2,
            retry_timeout: Duration::from_secs(10),
            ..RetryConfig::default()
        });
    for (name, key) in VARIABLES {
        if let Some(value) = environment.get(name) {
            builder = builder.with_config(key, value);
        }
    }
    let store = builder.build().map_err(|error| {
        SetupError::invalid("sigv4", telemetry::error_chain(&error).to_string())
    })?;
    Ok(Arc::clone(store.credentials()))
}

/// Makes the HTTP client for the provider of the host's keys, so that it uses the same proxy and
/// timeouts as other requests for credentials.
#[derive(Debug)]
struct CredentialsConnector {
    endpoint: EndpointConfig,
    environment: Environment,
}

impl HttpConnector for CredentialsConnector {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        let client = http_client::for_issuer(&self.endpoint, &self.environment);
        let client = client.map_err(|error| object_store::Error::Generic {
            store: "credentials",
            source: Box::new(error),
        })?;
        Ok(HttpClient::new(client))
    }
}
