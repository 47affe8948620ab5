//! A tenant manages its tokens and reads the usage of earlier months, through the API and `spanmillctl`.

use spanmill_integration::binaries::binary;
use spanmill_integration::fake_clock::FakeClock;
use tokio::process::Command;

use super::accounts::expect;
use super::*;

fn config(own_tokens: bool) -> String {
    let mut config = usage::config();
    config["ui"] = json!({"own_tokens": own_tokens});
    config["authentication"] = json!({"credentials": [
        {"name": "operators", "bearer_hash": hash_token("operators"), "tenants": ["*"], "roles": ["write", "read", "admin"]},
        {"name": "support", "bearer_hash": hash_token("support"), "tenants": ["*"], "roles": ["support"]},
        {"name": "file", "bearer_hash": hash_token("acme"), "tenants": ["acme"], "roles": ["write", "read", "admin"]},
        {"name": "blind", "bearer_hash": hash_token("blind"), "tenants": ["acme"], "roles": ["admin"]},
        {"name": "sso", "bearer_hash": hash_token("proxy"), "groups": [
            {"name": "staff", "tenants": ["*"], "roles": ["write", "read", "admin"]},
        ]},
    ]});
    config.to_string()
}

fn post(spanmill: &Spanmill, path: &str, token: &str, body: &Value) -> RequestBuilder {
    let request = client().post(spanmill.api(&format!("/api/v1/tenants/{path}")));
    let request = request.header("Content-Type", "application/json");
    request.bearer_auth(token).body(body.to_string())
}

/// Runs `spanmillctl` with a token, and returns its JSON.
async fn control(spanmill: &Spanmill, token: &str, arguments: &str) -> anyhow::Result<Value> {
    let output = Command::new(binary("spanmillctl")?)
        .env("SPANMILL_TOKEN", token)
        .args(arguments.split(' '))
        .args(["--json", "--url", &spanmill.api("")])
        .output()
        .await?;
    ensure!(output.status.success(), "{output:?}");
    Ok(serde_json::from_slice(&output.stdout)?)
}

#[tokio::test]
async fn tokens_stay_with_the_operator_without_the_switch() -> anyhow::Result<()> {
    let builder = Spanmill::builder().token("operators");
    let spanmill = builder.config(&config(false)).start().await?;
    for command in ["tenant tokens acme", "tenant issue-token acme"] {
        let error = control(&spanmill, "acme", command).await.unwrap_err();
        assert!(error.to_string().contains("ui.own_tokens"), "{error}");
        control(&spanmill, "operators", command).await?;
    }
    for path in ["acme/tokens", "acme/tokens/rotate", "acme/tokens/revoke"] {
        let malformed = post(&spanmill, path, "acme", &json!(7));
        expect(malformed, 403, "ui.own_tokens").await?;
    }
    spanmill.stop().await.map(drop)
}

#[tokio::test]
async fn tenant_manages_tokens_through_the_api_within_its_own_rights() -> anyhow::Result<()> {
    let builder = Spanmill::builder().token("operators");
    let spanmill = builder.config(&config(true)).start().await?;
    let by_olga = async |body: Value| {
        let request = post(&spanmill, "acme/tokens", "proxy", &body);
        let request = request.header("X-Forwarded-User", "olga");
        let mut account = json_of(request.header("X-Forwarded-Groups", "staff")).await?;
        assert_eq!(account["tokens"][0]["issued_by_operator"], "olga (via sso)");
        anyhow::Ok(account["issued"].take())
    };
    let own = by_olga(json!({"roles": ["write", "read", "admin"], "expires_in": "30d"})).await?;
    let lasting = by_olga(json!({"roles": ["write"], "expires_in": "60d"})).await?;
    let [id, secret] = ["id", "token"].map(|key| own[key].as_str().unwrap());
    let run = async |token: &str, command: &str| {
        let account = control(&spanmill, token, &format!("tenant {command} --tenant acme")).await?;
        ensure!(!account.to_string().contains("olga"), "{account}");
        anyhow::Ok(account)
    };

    let end = run(secret, "tokens").await?["tokens"][0]["expires_at"].take();
    let issued = run(secret, "issue-token --roles read").await?;
    assert_eq!(issued["tokens"][2]["expires_at"], end);
    assert_eq!(issued["tokens"][2]["issued_by"], format!("acme/{id}"));
    let reader = issued["issued"]["token"].as_str().unwrap();
    let (read, other) = (json!({"roles": ["read"]}), json!({"id": lasting["id"]}));
    for (path, token, body, part) in [
        (
            "acme/tokens",
            secret,
            &json!({"roles": ["spans"]}),
            "role spans",
        ),
        (
            "acme/tokens",
            secret,
            &json!({"roles": ["read"], "expires_in": "31d"}),
            "outlasts",
        ),
        ("acme/tokens/rotate", secret, &other, "outlasts"),
        ("acme/tokens/revoke", secret, &other, "outlasts"),
        ("acme/suspend", secret, &json!({}), ""),
        ("hooli/tokens", secret, &read, ""),
        ("acme/tokens", reader, &read, "admin"),
        ("acme/tokens", "blind", &read, "read and admin"),
        ("acme/tokens", "support", &read, "admin"),
    ] {
        expect(post(&spanmill, path, token, body), 403, part).await?;
    }
    let foreign = post(&spanmill, "acme/tokens", secret, &read);
    expect(
        foreign.header("Origin", "http://other.example"),
        403,
        "web pages",
    )
    .await?;
    let list = |tenant: &str, token: &str| {
        let url = spanmill.api(&format!("/api/v1/tenants/{tenant}/tokens"));
        client().get(url).bearer_auth(token)
    };
    expect(list("hooli", secret), 403, "").await?;
    expect(list("acme", reader), 403, "admin").await?;
    expect(list("acme", "support"), 200, "olga").await?;

    // A token that rotates itself gains no time.
    let rotated = run(secret, &format!("rotate-token --id {id}")).await?;
    assert_eq!(rotated["tokens"][2]["expires_at"], end);
    assert!(
        rotated["warnings"][0]
            .to_string()
            .contains("expires with your credential")
    );
    expect(list("acme", secret), 401, "").await?;
    let next = rotated["issued"]["token"].as_str().unwrap();
    expect(list("acme", next), 200, "").await?;
    let revoked = run("acme", &format!("revoke-token --id {id} --revoke-issued")).await?;
    assert_eq!(revoked["also_revoked"].as_array().unwrap().len(), 2);
    expect(list("acme", next), 401, "").await?;

    text_of(post(&spanmill, "acme/suspend", "operators", &json!({}))).await?;
    expect(list("acme", "acme"), 403, "suspended").await?;
    spanmill.stop().await.map(drop)
}

#[tokio::test]
async fn tenant_sees_its_earlier_months() -> anyhow::Result<()> {
    let clock = FakeClock::new()?;
    let age_seconds = 45 * 86_400;
    clock.set_ahead(-age_seconds)?;
    let builder = Spanmill::builder()
        .token("operators")
        .environment(clock.environment());
    let spanmill = builder.config(&config(false)).start().await?;
    let push = client().post(spanmill.otlp_http()).bearer_auth("acme");
    let push = push.header("Content-Type", "application/json");
    text_of(push.body(usage::spans(age_seconds.unsigned_abs()))).await?;
    let month = control(&spanmill, "acme", "usage --tenant acme").await?["month"].take();
    let month = month.as_str().unwrap();
    let stopped = spanmill.stop_for_now().await?;
    clock.set_ahead(0)?;
    let spanmill = stopped.start().await?;

    let report = control(
        &spanmill,
        "acme",
        &format!("usage --tenant acme --month {month}"),
    )
    .await?;
    assert_eq!(report["usage"]["spans"], 100);
    let get = |path: &str| client().get(spanmill.api(path)).bearer_auth("acme");
    let mut page = text_of(get("/tenant")).await?;
    assert!(
        page.contains("This month") && !page.contains("100 spans"),
        "{page}"
    );
    while !page.contains(&format!("Usage in {month}")) {
        let (_, link) = page.split_once("id=\"earlier-month\" href=\"").unwrap();
        let (link, _) = link.split_once('#').unwrap();
        page = text_of(get(&link.replace("&amp;", "&"))).await?;
    }
    assert!(
        page.contains("100 spans") && page.contains("later-month"),
        "{page}"
    );
    expect(get("/tenant?month=2001-01"), 200, "one of the 13 before").await?;
    expect(
        get(&format!("/api/v1/tenants/hooli/usage?month={month}")),
        403,
        "",
    )
    .await?;
    spanmill.stop().await.map(drop)
}
