//! An HTTP client for spanmill's API. It finds the listener of a path, and the tenant if none is named.

use std::sync::OnceLock;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use api::problems::ProblemsResponse;
use api::tenants::TenantsResponse;
use futures_util::stream::{self, StreamExt as _};
use model::TenantId;
use reqwest::header::{CONTENT_TYPE, IF_MATCH};
use reqwest::{Client, StatusCode, Url};

use self::error::{Rejected, Unreachable};
use self::request::Route;
use crate::certificates::client_builder;
use crate::options::{Target, variable};

mod discovery;
mod error;
mod request;

pub(crate) use self::error::{
    is_conflict, is_damaged_record, is_forbidden, is_misdirected, is_not_found, is_unknown_path,
};
pub(crate) use self::request::{Request, Response, path};

/// Sends requests to one spanmill.
#[derive(Debug)]
pub(crate) struct ApiClient {
    client: Client,
    /// `None` for the default ports of this machine.
    url: Option<Url>,
    /// The named tenant, or the only one once it is known.
    tenant: OnceLock<String>,
    token: Option<String>,
}

/// The environment variable with the bearer token. There is no flag for it, because other
/// users can read command lines.
const TOKEN: &str = "SPANMILL_TOKEN";

/// The timeout of a usual request.
const TIMEOUT: Duration = Duration::from_secs(30);

/// The number of concurrent requests. All operators share one queue of jobs in the server.
const CONCURRENT_REQUESTS: usize = 4;

impl ApiClient {
    /// Creates a client. It connects with the first request.
    pub(crate) fn new(target: &Target) -> anyhow::Result<Self> {
        let url = target.url.as_deref().map(parse_url).transpose()?;
        let build = |has_tls| anyhow::Ok(client_builder(has_tls, variable)?.build()?);
        // The other listener can have TLS. But plain HTTP has to work without the system's CA certificates.
        let client = match build(true) {
            Err(_) if url.as_ref().is_none_or(|url| url.scheme() == "http") => build(false)?,
            client => client?,
        };
        Ok(Self {
            client,
            url,
            tenant: target
                .tenant
                .clone()
                .map(OnceLock::from)
                .unwrap_or_default(),
            token: variable(TOKEN),
        })
    }

    /// Creates a client for a server of a test.
    #[cfg(test)]
    pub(crate) fn at(url: &str) -> Self {
        let url = Some(url.to_owned());
        Self::new(&Target { url, tenant: None }).unwrap()
    }

    /// Returns the server, for messages.
    pub(crate) fn server(&self) -> String {
        self.url
            .as_ref()
            .map_or_else(|| "127.0.0.1".to_owned(), without_credentials)
    }

    /// Returns the named tenant, or else the only one of the credential or of the server.
    pub(crate) async fn tenant(&self) -> anyhow::Result<TenantId> {
        if let Some(named) = self.tenant.get() {
            return TenantId::parse(named).with_context(|| format!("tenant {named:?}"));
        }
        // This request succeeds without a tenant only if the server has no choice.
        let only = match self
            .send_to_any_listener(&Request::tenant("/api/v1/problems"))
            .await
        {
            Ok(response) => response.parse::<ProblemsResponse>()?.tenant,
            Err(error) if error.is::<Unreachable>() => return Err(error),
            Err(_) => {
                let listed = self.list_tenants().await;
                only_tenant(
                    &listed.context("no --tenant is given, and the tenants cannot be listed")?,
                )?
            }
        };
        Ok(TenantId::parse(self.tenant.get_or_init(|| only))?)
    }

    /// Sends a request, and returns a successful response.
    pub(crate) async fn send(&self, request: &Request) -> anyhow::Result<Response> {
        let result = self.send_to_any_listener(request).await;
        let rejected = result
            .as_ref()
            .err()
            .and_then(anyhow::Error::downcast_ref::<Rejected>);
        if rejected.is_some_and(|rejected| rejected.status == StatusCode::UNAUTHORIZED)
            && request.route != Route::Operator
            && self.tenant.get().is_none()
            && let Ok(listed) = self.list_tenants().await
        {
            let only = only_tenant(&listed)?;
            self.tenant.get_or_init(|| only);
            return self.send_to_any_listener(request).await;
        }
        result
    }

    async fn list_tenants(&self) -> anyhow::Result<TenantsResponse> {
        let request = Request::operator("/api/v1/tenants?limit=5&sending=true");
        self.send_to_any_listener(&request).await?.parse()
    }

    /// Sends a request once, with its path appended to `base`.
    async fn send_to(&self, base: &Url, request: &Request) -> anyhow::Result<Response> {
        let url = format!("{}{}", base.as_str().trim_end_matches('/'), request.path);
        let builder = self.client.request(request.method.clone(), url);
        let mut builder = builder.timeout(TIMEOUT.saturating_add(request.extra_timeout));
        if let Some(body) = &request.body {
            builder = builder
                .header(CONTENT_TYPE, "application/json")
                .body(body.clone());
        }
        if let Some(version) = &request.if_match {
            builder = builder.header(IF_MATCH, version);
        }
        if let Some(tenant) = self
            .tenant
            .get()
            .filter(|_| request.route != Route::Operator)
        {
            builder = builder.header("X-Scope-OrgID", tenant);
        }
        if let Some(token) = &self.token {
            builder = builder.bearer_auth(token);
        }
        let (server, path) = (without_credentials(base), request.path.clone());
        let response = match builder.send().await {
            Err(source) if source.is_connect() => return Err(Unreachable { server, source }.into()),
            response => response.with_context(|| format!("{} {server}{path}", request.method))?,
        };
        let status = response.status();
        let response = Response {
            server,
            path,
            body: response.text().await?,
        };
        if !status.is_success() {
            let method = request.method.clone();
            return Err(Rejected {
                route: request.route,
                method,
                status,
                response,
            }
            .into());
        }
        Ok(response)
    }
}

fn parse_url(text: &str) -> anyhow::Result<Url> {
    const EXPECTED: &str = "--url or SPANMILL_URL must be an address such as http://127.0.0.1:3200";
    let scheme = if text.contains("://") { "" } else { "http://" };
    let mut url = Url::parse(&format!("{scheme}{}", text.trim())).context(EXPECTED)?;
    ensure!(matches!(url.scheme(), "http" | "https"), EXPECTED);
    ensure!(
        url.query().is_none(),
        "{EXPECTED}, without the part from \"?\" on"
    );
    url.set_fragment(None);
    Ok(url)
}

/// Formats a URL without user name, password and final slash.
fn without_credentials(url: &Url) -> String {
    url.origin().ascii_serialization() + url.path().trim_end_matches('/')
}

fn only_tenant(listed: &TenantsResponse) -> anyhow::Result<String> {
    let names: Vec<_> = listed
        .tenants
        .iter()
        .map(|status| status.tenant.as_str())
        .collect();
    let reason = match names.as_slice() {
        _ if !listed.missing.is_empty() => "some nodes do not list their tenants".to_owned(),
        [only] => return Ok((*only).to_owned()),
        [] => "no tenant has sent spans yet".to_owned(),
        _ => format!(
            "there are {} tenants, such as {}",
            listed.total,
            names.join(", ")
        ),
    };
    bail!("{reason}: name one with --tenant or SPANMILL_TENANT")
}

/// Runs the requests for some items, a few at a time. The results have the order of the items.
pub(crate) async fn for_each<I, T>(
    items: impl IntoIterator<Item = I>,
    request: impl AsyncFn(&I) -> T,
) -> Vec<(I, T)> {
    let request = &request;
    let requests = stream::iter(items).map(|item| async move {
        let result = request(&item).await;
        (item, result)
    });
    requests.buffered(CONCURRENT_REQUESTS).collect().await
}
