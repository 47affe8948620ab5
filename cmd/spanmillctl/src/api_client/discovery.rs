//! Service discovery: finds the listener and the prefix that serve a path.
//!
//! A request first goes to the named URL, so that proxies, tunnels and older servers work. If it is misdirected,
//! the server tells its prefix and its other port. The host never changes. The other port gets the request only
//! if the same process responds there: with a tunnel or a container, it can belong to another program.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use api::listeners::{LISTENERS, ListenersResponse, OtherListener};
use reqwest::Url;

use super::error::{Unreachable, is_misdirected, is_not_served, is_unknown_path};
use super::{ApiClient, Request, Response, Route, without_credentials};

const DEFAULT_API: &str = "http://127.0.0.1:3200";
const DEFAULT_ADMIN: &str = "http://127.0.0.1:3201";

/// The timeout of a request for the listeners. A firewall may drop packets to the other port.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

/// A listener and its description of the process.
#[derive(Debug)]
struct Server {
    /// The URL without `http_api_prefix`.
    root: Url,
    listeners: ListenersResponse,
}

impl ApiClient {
    /// Sends a request to the listener that has its path.
    pub(super) async fn send_to_any_listener(&self, request: &Request) -> anyhow::Result<Response> {
        if let Some(url) = &self.url {
            return self.send_starting_at(url, request).await;
        }
        let (usual, other) = match request.route {
            Route::Operator => (DEFAULT_ADMIN, DEFAULT_API),
            Route::Tenant | Route::BelowPrefix => (DEFAULT_API, DEFAULT_ADMIN),
        };
        let other = Url::parse(other)?;
        let result = self.send_starting_at(&Url::parse(usual)?, request).await;
        let is_unreachable = result.as_ref().is_err_and(anyhow::Error::is::<Unreachable>);
        if is_unreachable && self.probe(&other).await.is_ok() {
            return self.send_starting_at(&other, request).await;
        }
        result
    }

    async fn send_starting_at(&self, named: &Url, request: &Request) -> anyhow::Result<Response> {
        let mut error = match self.send_to(named, request).await {
            Err(error) if is_misdirected(&error) => error,
            result => return result,
        };
        let Some(server) = self.discover(named).await else {
            return Err(error);
        };
        let base = server.base(&server.root, request);
        if without_credentials(&base) != without_credentials(named) {
            error = match self.send_to(&base, request).await {
                Err(error) if is_misdirected(&error) => error,
                result => return result,
            };
        }
        // The admin listener has nothing below the prefix.
        let may_be_admin_path = request.route != Route::BelowPrefix;
        let other = server.listeners.other;
        let Some(other) = other.filter(|other| !other.is_admin || may_be_admin_path) else {
            return Err(error);
        };
        let root = match self.verified_url(&server, other).await {
            Ok(root) => root,
            Err(problem) if is_not_served(&error) => return Err(problem),
            Err(_) => return Err(error),
        };
        match self.send_to(&server.base(&root, request), request).await {
            Err(second) if is_unknown_path(&second) => Err(error),
            // The API names the role that the path needs. The admin listener always asks for the highest.
            Err(second)
                if other.is_admin && is_misdirected(&second) && !is_unknown_path(&error) =>
            {
                Err(error)
            }
            result => result,
        }
    }

    /// Describes the server at a URL. The URL may end with the server's prefix, and begin with a path of a proxy.
    async fn discover(&self, named: &Url) -> Option<Server> {
        let path = named.path().trim_end_matches('/');
        let slashes = path.rmatch_indices('/').map(|(index, _)| index);
        for index in std::iter::once(path.len()).chain(slashes) {
            let (start, rest) = path.split_at(index);
            let mut root = named.clone();
            root.set_path(start);
            if let Ok(listeners) = self.probe(&root).await {
                let is_named = rest.is_empty() || rest == listeners.api_prefix;
                return is_named.then_some(Server { root, listeners });
            }
        }
        None
    }

    /// Returns the URL of the other listener, if a credential is as safe there as at the named one.
    async fn verified_url(&self, server: &Server, other: OtherListener) -> anyhow::Result<Url> {
        let mut url = server.root.clone();
        url.set_path("");
        // These fail only for URLs of other schemes.
        let _ = url.set_scheme(if other.has_tls { "https" } else { "http" });
        let _ = url.set_port(Some(other.port));
        let check = async {
            ensure!(
                other.has_tls || server.root.scheme() == "http",
                "it has no TLS"
            );
            let found = self.probe(&url).await?;
            ensure!(
                found.process == server.listeners.process,
                "another process responds there"
            );
            Ok(())
        };
        check.await.with_context(|| {
            format!(
                "{} does not serve this command. Name spanmill's {} with --url, if necessary on spanmill's own \
                 host. Cannot use {}",
                without_credentials(&server.root),
                if other.is_admin { "admin listener" } else { "HTTP API" },
                without_credentials(&url),
            )
        })?;
        Ok(url)
    }

    /// Requests the listeners, without token and password.
    async fn probe(&self, root: &Url) -> anyhow::Result<ListenersResponse> {
        let request = self.client.get(without_credentials(root) + LISTENERS);
        let response = request.timeout(PROBE_TIMEOUT).send().await?;
        let body = response.error_for_status()?.text().await?;
        serde_json::from_str(&body).context("another program responds there")
    }
}

impl Server {
    /// Returns the URL to which the path of a request is appended.
    fn base(&self, root: &Url, request: &Request) -> Url {
        let mut base = root.clone();
        if request.route == Route::BelowPrefix {
            // Unlike joined text, `set_path` cannot change the host.
            let start = root.path().trim_end_matches('/');
            base.set_path(&format!("{start}{}", self.listeners.api_prefix));
        }
        base
    }
}
