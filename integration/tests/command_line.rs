//! `spanmillctl` needs one URL, finds the listener and the tenant, and keeps credentials from other servers.

use std::sync::Arc;

use anyhow::{Context, ensure};
use axum::Router;
use axum::http::{HeaderMap, StatusCode};
use axum::response::Redirect;
use axum::routing::get;
use parking_lot::Mutex;
use serde_json::json;
use server::authentication::hash_token;
use spanmill_integration::Spanmill;
use spanmill_integration::binaries::binary;
use spanmill_integration::polling::eventually;
use tokio::net::TcpListener;
use tokio::process::Command;
use tokio::task::JoinSet;

/// Runs a command line with a URL and a token in its environment. Returns its output, or its message as the error.
async fn run(url: &str, token: &str, line: &str) -> anyhow::Result<String> {
    let mut words = line.split_whitespace();
    let mut command = Command::new(binary(words.next().context("no program")?)?);
    command.envs([
        ("SPANMILL_URL", url),
        ("SPANMILL_TOKEN", token),
        ("SPANMILL_TENANT", ""),
    ]);
    let output = command.args(words).output().await?;
    ensure!(
        output.status.success(),
        "{line} at {url}: {}",
        String::from_utf8_lossy(&output.stderr)
    );
    Ok(String::from_utf8(output.stdout)?)
}

async fn prints(url: &str, token: &str, command: &str, want: &str) -> anyhow::Result<()> {
    let output = run(url, token, &format!("spanmillctl {command}")).await?;
    ensure!(output.contains(want), "{command} at {url}: {output}");
    Ok(())
}

async fn fails(url: &str, token: &str, command: &str, want: &str) -> anyhow::Result<()> {
    let result = run(url, token, &format!("spanmillctl {command}")).await;
    ensure!(
        result
            .as_ref()
            .is_err_and(|error| error.to_string().contains(want)),
        "{result:?}"
    );
    Ok(())
}

#[tokio::test]
async fn commands_work_with_either_listener_and_with_a_prefix() -> anyhow::Result<()> {
    let config = json!({
        "multitenancy_enabled": true,
        "http_api_prefix": "/a/b",
        "authentication": {"credentials": [
            {"name": "acme", "bearer_hash": hash_token("own"), "tenants": ["acme"], "roles": ["write", "read", "spans"]},
            {"name": "operator", "bearer_hash": hash_token("all"), "tenants": "*", "roles": ["admin", "read", "spans"]},
        ]},
        "overrides": {
            "operator_api": {"enabled": true},
            "defaults": {"metrics_generator": {"processors": ["span-metrics", "local-blocks"]}},
        },
    });
    let spanmill = Spanmill::builder()
        .config(&config.to_string())
        .token("all")
        .start()
        .await?;
    for (protocol, endpoint) in [
        ("grpc", spanmill.otlp_grpc()),
        ("http", spanmill.otlp_http()),
    ] {
        let line = format!("spangen --spans 50 --protocol {protocol} --endpoint {endpoint}");
        ensure!(run("", "", &line).await.is_err());
        run("", "own\r\n", &line).await?;
    }
    let api = spanmill.api("");
    let trace = eventually("a trace", || async {
        let traces = run(&api, "own", "spanmillctl query {}").await?;
        let id = traces.lines().nth(1).and_then(|row| row.split(' ').next());
        Ok(format!("trace {}", id.context("no trace")?))
    });
    let trace = trace.await?;
    for url in [&api, &spanmill.api("/a/b/"), &spanmill.admin("")] {
        for token in ["own", "all"] {
            prints(url, token, &trace, "TIMELINE").await?;
            prints(
                url,
                token,
                "missing nothing --wait 0s",
                "No spans of nothing",
            )
            .await?;
            prints(url, token, "cardinality", "acme: ").await?;
            prints(url, token, "overrides", "local-blocks").await?;
        }
        let limit = "metrics_generator.max_active_series";
        prints(
            url,
            "all",
            &format!("overrides set {limit}=9000"),
            "unset -> 9000",
        )
        .await?;
        fails(url, "all", "overrides rollback --if-version 0", "412").await?;
        prints(
            url,
            "all",
            &format!("overrides unset {limit}"),
            "9000 -> unset",
        )
        .await?;
        fails(url, "own", "overrides rollback", "403").await?;
        fails(url, "wrong", "status", "SPANMILL_TOKEN").await?;
        fails(url, "wrong", "tenants", "credential: set SPANMILL_TOKEN").await?;
    }
    fails(&api, "own", "trace 1", "no span").await?;
    fails(
        &api,
        "all",
        "overrides set metrics_generator.max_active_serie=1",
        "max_active_series",
    )
    .await?;
    spanmill.stop().await.map(drop)
}

#[tokio::test]
async fn tenant_can_be_left_out_while_there_is_only_one() -> anyhow::Result<()> {
    let spanmill = Spanmill::builder()
        .config("multitenancy_enabled: true")
        .start()
        .await?;
    let api = spanmill.api("");
    let send = format!(
        "spangen --spans 10 --endpoint {} --tenant",
        spanmill.otlp_grpc()
    );
    fails(&api, "", "tenant", "no tenant has sent spans").await?;
    run("", "", &format!("{send} acme")).await?;
    let commands = ["tenant --json", "status --json", "overrides --json"];
    for command in commands {
        prints(&api, "", command, "\"tenant\": \"acme\"").await?;
    }
    run("", "", &format!("{send} globex")).await?;
    for command in commands {
        fails(
            &api,
            "",
            command,
            "such as acme, globex: name one with --tenant",
        )
        .await?;
        prints(
            &api,
            "",
            &format!("--tenant globex {command}"),
            "\"tenant\": \"globex\"",
        )
        .await?;
    }
    spanmill.stop().await.map(drop)
}

/// This happens with a tunnel to one port of a server, while another spanmill runs on the user's machine.
#[tokio::test]
async fn other_processes_and_hosts_get_no_credential() -> anyhow::Result<()> {
    let (named, other) = (
        TcpListener::bind("127.0.0.1:0").await?,
        TcpListener::bind("127.0.0.1:0").await?,
    );
    let url = format!("http://user:password@{}", named.local_addr()?);
    let port = other.local_addr()?.port();
    let listeners = move |process: &str| {
        let other = json!({"is_admin": true, "port": port, "has_tls": false});
        json!({"process": process, "api_prefix": "", "other": other}).to_string()
    };
    let has_credential = Arc::new(Mutex::new(Vec::new()));
    let record = Arc::clone(&has_credential);
    let other_routes = Router::new().fallback(move |headers: HeaderMap| async move {
        record.lock().push(headers.contains_key("authorization"));
        (StatusCode::OK, listeners("local"))
    });
    let no_tenant = (
        StatusCode::UNAUTHORIZED,
        "no tenant: send the header X-Scope-OrgID",
    );
    let named_routes = Router::new()
        .route("/status/overrides/acme", get(no_tenant))
        .route("/api/v1/listeners", get(listeners("remote")))
        .route(
            "/ready",
            get(Redirect::temporary(&format!(
                "http://localhost:{port}/ready"
            ))),
        );
    let mut servers = JoinSet::new();
    servers.spawn(axum::serve(named, named_routes).into_future());
    servers.spawn(axum::serve(other, other_routes).into_future());

    fails(
        &url,
        "token",
        "tenant delete acme --yes",
        "another process responds there",
    )
    .await?;
    let advice = "Name spanmill's admin listener";
    fails(&url, "token", "overrides --tenant acme", advice).await?;
    fails(&url, "token", "ready", "is another host").await?;
    // The first command looks up the tenant before it deletes it.
    ensure!(*has_credential.lock() == [false, false, false]);
    Ok(())
}
