//! Requests of the commands that use the admin API, and their output as text or JSON.

use std::time::Duration;

use reqwest::Method;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::api_client::{ApiClient, parse, pretty};

/// Arguments of all commands that read the admin API: its URL and the output format.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct ApiArgs {
    /// URL of spanmill's admin API. With a single tenant, read-only commands also work with the
    /// HTTP API (port 3200)
    #[arg(long, default_value = "http://127.0.0.1:3201")]
    pub(crate) url: String,

    /// Print the response of spanmill as JSON
    #[arg(long)]
    pub(crate) json: bool,

    #[arg(skip)]
    extra_timeout: Duration,
}

impl ApiArgs {
    /// Adds to the timeout, for requests that take long on purpose.
    pub(crate) fn with_extra_timeout(&self, extra_timeout: Duration) -> Self {
        Self {
            extra_timeout,
            ..self.clone()
        }
    }

    /// Sends a GET request and formats the response: as JSON with `--json`, by `text` otherwise.
    pub(crate) async fn get<T: DeserializeOwned>(
        &self,
        path: &str,
        text: fn(&T) -> String,
    ) -> anyhow::Result<String> {
        self.send(Method::GET, path, None, text).await
    }

    /// Does the same as [`get`](Self::get) for a POST request.
    pub(crate) async fn post<T: DeserializeOwned>(
        &self,
        path: &str,
        request: &impl Serialize,
        text: fn(&T) -> String,
    ) -> anyhow::Result<String> {
        let request = serde_json::to_string(request)?;
        self.send(Method::POST, path, Some(request), text).await
    }

    async fn send<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        request: Option<String>,
        text: fn(&T) -> String,
    ) -> anyhow::Result<String> {
        let client = ApiClient::new(&self.url, None)?.with_extra_timeout(self.extra_timeout);
        let body = client.send(method, path, request).await?;
        match self.json {
            true => pretty(&body),
            false => Ok(text(&parse(&body, &self.url, path)?)),
        }
    }
}
