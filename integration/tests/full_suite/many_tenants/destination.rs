//! A destination with tenants: a reverse proxy with Mimir's paths, and one Prometheus for each `X-Scope-OrgID`.

use std::collections::HashMap;

use anyhow::Context;
use axum::Router;
use axum::http::{HeaderMap, StatusCode, Uri};
use bytes::Bytes;
use spanmill_integration::http::client;
use spanmill_integration::prometheus::Prometheus;
use tokio::net::TcpListener;
use tokio::task::JoinSet;

/// Serves at `address` until the result is dropped.
pub(super) async fn serve(
    address: &str,
    tenants: &[(&str, &Prometheus)],
) -> anyhow::Result<JoinSet<std::io::Result<()>>> {
    let urls = tenants
        .iter()
        .map(|(tenant, prometheus)| ((*tenant).to_owned(), prometheus.url("")));
    let urls: HashMap<_, _> = urls.collect();
    let router = Router::new().fallback(
        move |uri: Uri, headers: HeaderMap, body: Bytes| async move {
            let response = forward(&urls, uri.path(), headers, body).await;
            response.map_err(|error| (StatusCode::BAD_GATEWAY, error.to_string()))
        },
    );
    let mut server = JoinSet::new();
    server.spawn(axum::serve(TcpListener::bind(address).await?, router).into_future());
    Ok(server)
}

async fn forward(
    urls: &HashMap<String, String>,
    path: &str,
    headers: HeaderMap,
    body: Bytes,
) -> anyhow::Result<(StatusCode, Bytes)> {
    let tenant = headers
        .get("x-scope-orgid")
        .context("no tenant")?
        .to_str()?;
    let url = urls.get(tenant).context("unknown tenant")?;
    let path = path
        .trim_start_matches("/prometheus")
        .replace("/push", "/write");
    let response = client()
        .post(format!("{url}{path}"))
        .headers(headers)
        .body(body)
        .send()
        .await?;
    Ok((response.status(), response.bytes().await?))
}
