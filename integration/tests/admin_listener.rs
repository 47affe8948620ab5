//! Operators' pages are only on the admin listener, and GET requests change nothing. With TLS,
//! clients of the admin listener need a certificate.

use anyhow::ensure;
use reqwest::Method;
use serde_json::json;
use spanmill_integration::Spanmill;
use spanmill_integration::binaries::binary;
use spanmill_integration::certificate_authority::{CertificateAuthority, Identity};
use spanmill_integration::http::client;
use tokio::process::Command;

const PATHS: [&str; 28] = [
    "/",
    "/ready",
    "/metrics",
    "/metrics/generated",
    "/metrics/generated/targets",
    "/status",
    "/status/config",
    "/status/overrides",
    "/status/overrides/acme",
    "/status/runtime_config",
    "/status/services",
    "/status/version",
    "/api/v1/tenants",
    "/api/v1/tenants/acme/cardinality",
    "/api/v1/tenants/acme/delete",
    "/api/v1/tenants/acme/allow",
    "/api/overrides",
    "/usage_metrics",
    "/ring",
    "/ring/forget",
    "/ring/switch-to-log",
    "/memberlist",
    "/generator/prepare-downscale",
    "/generator/read-only",
    "/generator/ring",
    "/debug/pprof/",
    "/shutdown",
    "/flush",
];

/// See `docs/internals/threats.md`.
#[tokio::test]
async fn ports_for_spans_have_no_operator_pages() -> anyhow::Result<()> {
    let spanmill = Spanmill::builder()
        .config("multitenancy_enabled: true")
        .start()
        .await?;
    let traces = spanmill.otlp_http();
    let http = traces.trim_end_matches("/v1/traces");
    for port in [http, &spanmill.otlp_grpc(), &spanmill.internal_grpc()] {
        for path in PATHS {
            for method in [Method::GET, Method::POST] {
                let request = client().request(method.clone(), format!("{port}{path}"));
                let response = request.send().await?;
                // A gRPC-only port responds with 415 or with the gRPC status 12 (UNIMPLEMENTED).
                let grpc = response.headers().get("grpc-status");
                let is_unimplemented = grpc.is_some_and(|status| status == "12");
                let status = response.status();
                ensure!(
                    [404, 415].contains(&status.as_u16()) || is_unimplemented,
                    "{method} {port}{path}: {status}"
                );
            }
        }
    }
    // With several tenants, the port for scrapes does not list all of them.
    for path in [
        "/api/v1/tenants",
        "/api/v1/tenants/acme/cardinality",
        "/status/config",
        "/status/overrides",
        "/status/runtime_config",
        "/debug/pprof/",
    ] {
        let status = client().get(spanmill.api(path)).send().await?.status();
        ensure!(status == 404, "{path}: {status}");
    }
    for (tenant, want) in [("acme", 200), ("globex", 403)] {
        let own = client().get(spanmill.api("/status/overrides/acme"));
        let status = own.header("X-Scope-OrgID", tenant).send().await?.status();
        ensure!(status == want, "{tenant}: {status}");
    }
    spanmill.finish(&[]).await
}

#[tokio::test]
async fn web_pages_of_other_sites_cannot_use_the_admin_listener() -> anyhow::Result<()> {
    let spanmill = Spanmill::builder().start().await?;
    let delete = spanmill.admin("/api/v1/tenants/single-tenant/delete");
    let delete = client()
        .post(delete)
        .header("Content-Type", "application/json")
        .body(json!({"tenant": "single-tenant"}).to_string());
    let read = client().get(spanmill.admin("/status/config"));
    for request in [
        // The name resolves to this machine only for a moment.
        read.header("Host", "evil.example:3201"),
        delete.header("Origin", "http://evil.example:3201"),
    ] {
        let response = request.send().await?;
        ensure!(response.status() == 403, "{response:?}");
    }
    spanmill.finish(&[]).await
}

#[tokio::test]
async fn nothing_is_changed_or_ended_over_http() -> anyhow::Result<()> {
    let spanmill = Spanmill::builder().start().await?;
    for path in ["/shutdown", "/flush", "/-/reload", "/quit", "/debug/pprof/"] {
        for method in [Method::GET, Method::POST] {
            for url in [spanmill.api(path), spanmill.admin(path)] {
                let request = client().request(method.clone(), url.clone());
                let status = request.send().await?.status();
                ensure!(status == 404, "{method} {url}: {status}");
            }
        }
    }
    spanmill.finish(&[]).await
}

#[tokio::test]
async fn admin_pages_with_tls_require_a_client_certificate() -> anyhow::Result<()> {
    let authority = CertificateAuthority::new()?;
    let (server, operator) = (authority.issue("server")?, authority.issue("operator")?);
    let stranger = CertificateAuthority::new()?.issue("stranger")?;
    let tls = json!({
        "cert_file": server.certificate,
        "key_file": server.key,
        "client_ca_file": authority.certificate(),
    });
    let config = json!({"server": {"admin_tls_config": tls}}).to_string();
    let spanmill = Spanmill::builder().config(&config).start().await?;
    let plain = client().get(spanmill.admin("/status")).send().await;
    ensure!(plain.is_err(), "without TLS: {plain:?}");

    let url = spanmill.admin("").replace("http:", "https:");
    let ask = async |command: &[&str], identity: Option<&Identity>| {
        let mut spanmillctl = Command::new(binary("spanmillctl")?);
        spanmillctl.args(command).args(["--url", &url]);
        spanmillctl.env("SPANMILL_CA_FILE", authority.certificate());
        if let Some(identity) = identity {
            spanmillctl.env("SPANMILL_CERT_FILE", &identity.certificate);
            spanmillctl.env("SPANMILL_KEY_FILE", &identity.key);
        }
        let output = spanmillctl.output().await?;
        let text = String::from_utf8_lossy(&output.stderr).into_owned();
        anyhow::Ok((output.status.success(), text))
    };
    for (who, identity, is_let_in) in [
        ("nobody", None, false),
        ("a stranger", Some(&stranger), false),
        ("an operator", Some(&operator), true),
    ] {
        let (is_done, body) = ask(&["tenants"], identity).await?;
        ensure!(is_done == is_let_in, "{who}: {body}");
    }
    // Queries need the HTTP API, where a token would not be encrypted.
    let (is_done, body) = ask(&["query", "{}"], Some(&operator)).await?;
    ensure!(!is_done && body.contains("it has no TLS"), "{body}");
    // The other listeners keep their own settings.
    spanmill.finish(&[]).await
}
