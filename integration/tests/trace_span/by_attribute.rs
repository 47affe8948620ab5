//! If an attribute names the tenant, `trace-span --live` and `missing` say where a span goes, and
//! show a tenant nothing of another one.

use anyhow::ensure;
use serde_json::json;
use server::authentication::hash_token;
use spanmill_integration::Spanmill;
use spanmill_integration::binaries::binary;
use tokio::process::Command;

/// A setting that only `bank` has.
const CANARY: &str = "canary_of_bank";

async fn spanmillctl(spanmill: &Spanmill, token: &str, line: &str) -> anyhow::Result<String> {
    let mut command = Command::new(binary("spanmillctl")?);
    command
        .args(line.split(' '))
        .args(["--url", &spanmill.api("")]);
    let done = command.env("SPANMILL_TOKEN", token).output().await?;
    let problem = String::from_utf8_lossy(&done.stderr);
    ensure!(done.status.success(), "{line}: {problem}");
    Ok(String::from_utf8(done.stdout)?)
}

#[tokio::test]
async fn tenant_learns_where_spans_go_but_not_the_settings_of_others() -> anyhow::Result<()> {
    let directory = tempfile::tempdir()?;
    let write = |name: &str, content: serde_json::Value| {
        let file = directory.path().join(name);
        std::fs::write(&file, content.to_string()).map(|()| file.display().to_string())
    };
    let credentials = json!({"credentials": [
        {"name": "operator", "tenants": "*", "roles": ["admin", "read"], "bearer_hash": hash_token("of-operator")},
        {"name": "shop", "tenants": ["shop"], "roles": ["read"], "bearer_hash": hash_token("of-shop")},
    ]});
    let own = json!({"metrics_generator": {"processors": ["span-metrics"], "processor": {"span_metrics": {"dimensions": [CANARY]}}}});
    let config = json!({
        "multitenancy_enabled": true,
        "authentication": {"file": write("credentials.yaml", credentials)?},
        "distributor": {"tenant": {"from": "attribute", "attributes": ["team"], "id": "unassigned"}},
        "overrides": {"per_tenant_override_config": write("runtime.yaml", json!({"overrides": {"bank": own}}))?},
    });
    let spanmill = Spanmill::builder().config(&config.to_string());
    let spanmill = spanmill.token("of-operator").start().await?;
    // Zipkin has no resources, so this also covers the attribute as a tag.
    let spans = ["shop", "bank"].map(|team| {
        json!({"traceId": "1".repeat(32), "id": "1".repeat(16), "name": "pay", "kind": "SERVER",
            "timestamp": 1_767_225_600_000_000_u64, "duration": 1_000,
            "localEndpoint": {"serviceName": "web"}, "tags": {"team": team}})
    });
    let trace_span = format!("trace-span --live {}", write("spans.json", json!(spans))?);

    for (token, sees_bank) in [("of-operator", true), ("of-shop", false)] {
        let text = spanmillctl(&spanmill, token, &trace_span).await?;
        let (bank, shop) = text.split_once("== tenant shop").unwrap();
        ensure!(
            shop.contains("span-metrics: counted") && !shop.contains(CANARY),
            "{text}"
        );
        ensure!(bank.contains("team names the tenant bank"), "{text}");
        ensure!(bank.contains(CANARY) == sees_bank, "{text}");
        ensure!(bank.contains("span-metrics") == sees_bank, "{text}");
    }

    let text = spanmillctl(&spanmill, "of-shop", "missing web").await?;
    let want = "the resource attribute team must be shop. Spans without it go to unassigned.";
    ensure!(text.contains(want), "{text}");
    ensure!(text.contains("credential allows this tenant"), "{text}");
    spanmill.stop().await.map(drop)
}
