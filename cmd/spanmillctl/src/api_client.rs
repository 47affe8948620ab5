//! An HTTP client for spanmill's API, with the credentials and certificates of the environment.

use std::time::Duration;

use anyhow::{Context as _, bail};
use reqwest::header::CONTENT_TYPE;
use reqwest::{Certificate, Client, Identity, Method, StatusCode, Url};
use serde::de::DeserializeOwned;
use serde_json::Value;

/// Sends requests to one spanmill, for one tenant if it is named.
#[derive(Clone, Debug)]
pub(crate) struct ApiClient {
    client: Client,
    url: String,
    tenant: Option<String>,
    token: Option<String>,
    timeout: Duration,
}

/// The error for a 404 without a body: the server has no such path.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{url} has no {path}. Possible reasons: the path is on the admin address (port 3201 by \
     default), the process is not part of a cluster, or it has another role (distributors have no \
     series, generators have no receivers)"
)]
pub(crate) struct UnknownPath {
    url: String,
    path: String,
}

/// The environment variable with the bearer token. There is no flag for it, because other
/// users can read command lines.
const TOKEN: &str = "SPANMILL_TOKEN";

/// Environment variables with paths of PEM files: the CA certificates to use instead of the
/// system's, the client certificate, and its key.
const CA_FILE: &str = "SPANMILL_CA_FILE";
const CERT_FILE: &str = "SPANMILL_CERT_FILE";
const KEY_FILE: &str = "SPANMILL_KEY_FILE";

/// The timeout of a usual request.
const TIMEOUT: Duration = Duration::from_secs(30);

impl ApiClient {
    /// Creates a client. It connects with the first request.
    pub(crate) fn new(url: &str, tenant: Option<&str>) -> anyhow::Result<Self> {
        let scheme = if url.contains("://") { "" } else { "http://" };
        let url = format!("{scheme}{}", url.trim_end_matches('/'));
        let has_tls = !url.to_ascii_lowercase().starts_with("http://");
        Ok(Self {
            client: client(has_tls, |name| std::env::var(name).ok())?,
            url,
            tenant: tenant.map(str::to_owned),
            token: std::env::var(TOKEN).ok(),
            timeout: TIMEOUT,
        })
    }

    /// Adds `extra` to the timeout, for requests that take long on purpose.
    pub(crate) fn with_extra_timeout(self, extra: Duration) -> Self {
        Self {
            timeout: TIMEOUT + extra,
            ..self
        }
    }

    /// Sends a GET request and returns the body of the response.
    pub(crate) async fn get(&self, path: &str) -> anyhow::Result<String> {
        self.send(Method::GET, path, None).await
    }

    /// Sends a request, with a JSON body if there is one, and returns the body of the response.
    pub(crate) async fn send(
        &self,
        method: Method,
        path: &str,
        body: Option<String>,
    ) -> anyhow::Result<String> {
        let url = &self.url;
        let request = self.client.request(method.clone(), format!("{url}{path}"));
        let mut request = request.timeout(self.timeout);
        if let Some(body) = body {
            request = request.header(CONTENT_TYPE, "application/json").body(body);
        }
        if let Some(tenant) = &self.tenant {
            request = request.header("X-Scope-OrgID", tenant);
        }
        if let Some(token) = &self.token {
            request = request.bearer_auth(token);
        }
        let response = match request.send().await {
            Err(problem) if problem.is_connect() => {
                return Err(problem).with_context(|| {
                    format!(
                        "cannot connect to {url}: is spanmill running? Use --url if its HTTP API \
                         has another address"
                    )
                });
            }
            response => response.with_context(|| format!("{method} {url}{path}"))?,
        };
        let status = response.status();
        let body = response.text().await?;
        match status {
            StatusCode::OK => Ok(body),
            StatusCode::UNAUTHORIZED => bail!(
                "{url} requires a tenant or a credential: name the tenant with --tenant, and set \
                 {TOKEN} to a bearer token ({})",
                body.trim()
            ),
            StatusCode::NOT_FOUND if body.trim().is_empty() => Err(UnknownPath {
                url: url.clone(),
                path: path.to_owned(),
            }
            .into()),
            _ => bail!("{method} {url}{path}: {status}: {}", body.trim()),
        }
    }
}

/// Builds the HTTP client with the certificates that environment variables name.
pub(crate) fn client(
    has_tls: bool,
    of_environment: impl Fn(&str) -> Option<String>,
) -> anyhow::Result<Client> {
    // Fails only if a provider is installed already.
    let _ = rustls::crypto::ring::default_provider().install_default();
    let read = |name: &str| {
        let file = of_environment(name).filter(|file| !file.is_empty());
        let text = file.map(|file| {
            std::fs::read(&file).with_context(|| format!("{name}: cannot read {file}"))
        });
        text.transpose()
    };
    let mut builder = Client::builder().no_proxy();
    if let Some(roots) = read(CA_FILE)? {
        let roots = Certificate::from_pem_bundle(&roots).context(CA_FILE)?;
        builder = builder.tls_certs_only(roots);
    } else if !has_tls {
        // Without this, building the client fails on systems that have no CA certificates.
        builder = builder.tls_certs_only([]);
    }
    match (read(CERT_FILE)?, read(KEY_FILE)?) {
        (None, None) => {}
        (Some(mut pair), Some(key)) => {
            pair.push(b'\n');
            pair.extend(key);
            builder = builder.identity(Identity::from_pem(&pair).context(CERT_FILE)?);
        }
        _ => bail!("{CERT_FILE} and {KEY_FILE} belong together: set both or neither"),
    }
    Ok(builder.build()?)
}

/// Appends a query to a path. Leaves out parameters without a value.
pub(crate) fn path(path: &str, query: &[(&str, &str)]) -> anyhow::Result<String> {
    let given = query.iter().filter(|(_, value)| !value.is_empty());
    let url = Url::parse_with_params(&format!("http://localhost{path}"), given)?;
    let query = url.query().map(|query| format!("?{query}"));
    Ok(format!("{}{}", url.path(), query.unwrap_or_default()))
}

/// Parses the JSON that the server at `url` has returned for `path`.
pub(crate) fn parse<T: DeserializeOwned>(body: &str, url: &str, path: &str) -> anyhow::Result<T> {
    serde_json::from_str(body).with_context(|| format!("unexpected response from {url}{path}"))
}

/// Indents a response, for `--json`.
pub(crate) fn pretty(body: &str) -> anyhow::Result<String> {
    let response: Value = serde_json::from_str(body)?;
    Ok(format!("{response:#}\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn incomplete_or_unreadable_certificates_are_rejected() {
        let rejected = |variables: &[(&str, &str)]| {
            let made = client(true, |name| {
                let found = variables.iter().find(|(variable, _)| *variable == name);
                found.map(|(_, value)| (*value).to_owned())
            });
            made.err().map(|error| error.to_string())
        };
        assert_eq!(rejected(&[]), None);
        assert_eq!(rejected(&[(CA_FILE, "")]), None);
        let missing = "/nowhere/ca.pem";
        let want = format!("SPANMILL_CA_FILE: cannot read {missing}");
        assert_eq!(rejected(&[(CA_FILE, missing)]), Some(want));
        let some = concat!(env!("CARGO_MANIFEST_DIR"), "/Cargo.toml");
        let want = "SPANMILL_CERT_FILE and SPANMILL_KEY_FILE belong together: set both or neither";
        assert_eq!(rejected(&[(CERT_FILE, some)]).as_deref(), Some(want));
        assert_eq!(rejected(&[(KEY_FILE, some)]).as_deref(), Some(want));
        let not_pem = rejected(&[(CERT_FILE, some), (KEY_FILE, some)]);
        assert_eq!(not_pem.as_deref(), Some("SPANMILL_CERT_FILE"));
    }
}
