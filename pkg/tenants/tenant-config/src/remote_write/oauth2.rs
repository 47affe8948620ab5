//! Access tokens from an OAuth 2.0 authorization server.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use settings::Secret;

use super::tls::TlsClientConfig;
use super::{Author, EndpointConfig};

/// Access tokens from the client credentials grant of OAuth 2.0 (RFC 6749, section 4.4). Keys and
/// defaults are those of `oauth2` in Prometheus.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct OAuth2Config {
    /// Client id. Required.
    pub client_id: String,

    /// Client secret.
    pub client_secret: Secret,

    /// File with the client secret. It is read again when it changes.
    pub client_secret_file: String,

    /// Scopes to request. Default: none.
    pub scopes: Vec<String>,

    /// URL of the token endpoint, `http` or `https`. Required.
    pub token_url: Secret,

    /// Further parameters of the token request, such as `audience`. Default: none.
    pub endpoint_params: BTreeMap<String, Secret>,

    /// TLS settings of the token endpoint.
    pub tls_config: TlsClientConfig,

    /// Proxy for the token endpoint; see `proxy_url` of the destination.
    pub proxy_url: Secret,

    /// Hosts without a proxy, for the token endpoint; see `no_proxy` of the destination.
    pub no_proxy: String,

    /// Whether the environment names the proxy for the token endpoint; see `proxy_from_environment`
    /// of the destination.
    pub proxy_from_environment: bool,

    /// Headers for the proxy of the token endpoint; see `proxy_connect_header` of the destination.
    pub proxy_connect_header: BTreeMap<String, Vec<Secret>>,
}

impl OAuth2Config {
    /// Returns the connection settings of the token endpoint as a destination, so that the same
    /// validation and client code apply to both.
    pub fn token_endpoint(&self, author: &Author) -> EndpointConfig {
        EndpointConfig {
            url: self.token_url.clone(),
            tls_config: self.tls_config.clone(),
            proxy_url: self.proxy_url.clone(),
            no_proxy: self.no_proxy.clone(),
            proxy_from_environment: self.proxy_from_environment,
            proxy_connect_header: self.proxy_connect_header.clone(),
            author: author.clone(),
            ..EndpointConfig::default()
        }
    }

    /// Returns the keys that cannot be used, each with the reason.
    pub fn problems(&self, author: &Author) -> Vec<(String, String)> {
        let mut problems = Vec::new();
        let mut add = |key: &str, problem: &str| {
            problems.push((format!("oauth2.{key}"), problem.to_owned()));
        };
        if self.client_id.is_empty() {
            add("client_id", "is required");
        }
        if !self.client_secret.is_empty() && !self.client_secret_file.is_empty() {
            add(
                "client_secret",
                "client_secret_file is set as well; keep one",
            );
        }
        if matches!(author, Author::Tenant(_)) && !self.client_secret_file.is_empty() {
            add("client_secret_file", super::validate_endpoint::FILES_ONLY);
        }
        let endpoint = self.token_endpoint(author).validate().into_iter();
        problems.extend(endpoint.map(|(key, problem)| match key.as_str() {
            "url" => ("oauth2.token_url".to_owned(), problem),
            key => (format!("oauth2.{key}"), problem),
        }));
        problems
    }
}
