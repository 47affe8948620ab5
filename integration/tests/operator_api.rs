//! The API and the form with which operators change the settings of any tenant.

#![allow(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    reason = "a test fails by panicking"
)]

use anyhow::ensure;
use reqwest::RequestBuilder;
use serde_json::{Value, json};
use server::authentication::hash_token;
use spanmill_integration::http::{client, text_of};
use spanmill_integration::{Spanmill, eventually, python};

mod accounts;
mod backup;
mod changes;
mod cluster;
mod own_api;
mod own_form;
mod people;
mod plans;
mod random_admins;
mod rollouts;
mod self_service;
mod start_in_outage;
mod store_faults;
mod token_expiry;
mod two_admins;
mod usage;

const OVERRIDES: &str = "/api/v1/tenants/acme/overrides";
const HISTORY: &str = "/api/v1/tenants/acme/overrides/history";
const SETTINGS: &str = "/api/v1/tenants/acme/settings";

/// Returns the request that sets some keys below `metrics_generator`.
fn patch(url: &str, generator: &Value) -> RequestBuilder {
    client()
        .patch(url)
        .body(json!({"settings": {"metrics_generator": generator}}).to_string())
}

/// Returns the request with which the tenant does that itself.
fn own_patch(url: &str, generator: &Value) -> RequestBuilder {
    let request = client().patch(url).header("X-Scope-OrgID", "acme");
    request.body(json!({"metrics_generator": generator}).to_string())
}

async fn json_of(request: RequestBuilder) -> anyhow::Result<Value> {
    Ok(serde_json::from_str(&text_of(request).await?)?)
}

async fn history(url: &str) -> anyhow::Result<Vec<Value>> {
    let response = json_of(client().get(url).bearer_auth("token-of-operators")).await?;
    Ok(response["entries"].as_array().unwrap().clone())
}

/// Waits until a key below `metrics_generator` has a value in force.
async fn in_force(url: &str, key: &str, want: &str) -> anyhow::Result<()> {
    eventually("the setting to be in force", || async {
        let settings = json_of(client().get(url).bearer_auth("token-of-operators")).await?;
        let path = format!("metrics_generator.{key}");
        let setting = settings
            .as_array()
            .unwrap()
            .iter()
            .find(|setting| setting["path"] == path);
        ensure!(
            setting.is_some_and(|setting| setting["value"] == want),
            "{url}: {setting:?}"
        );
        Ok(())
    })
    .await
}

async fn start_with_authentication(mut overrides: Value) -> anyhow::Result<Spanmill> {
    let credential = |name: &str, tenant: &str, roles: &[&str]| json!({"name": name, "bearer_hash": hash_token(&format!("token-of-{name}")), "tenants": [tenant], "roles": roles});
    overrides["operator_api"] = json!({"enabled": true});
    let config = json!({
        "multitenancy_enabled": true,
        "overrides": overrides,
        "authentication": {"credentials": [
            credential("acme", "acme", &["read", "admin"]),
            credential("readers", "*", &["read"]),
            credential("admins", "*", &["admin"]),
            credential("operators", "*", &["write", "read", "admin"]),
        ]},
    });
    Spanmill::builder()
        .token("token-of-operators")
        .config(&config.to_string())
        .start()
        .await
}

#[tokio::test]
async fn only_valid_changes_by_admins_of_all_tenants_are_stored() -> anyhow::Result<()> {
    let spanmill =
        start_with_authentication(json!({"user_configurable_overrides": {"enabled": true}}))
            .await?;
    let (url, limit) = (spanmill.api(OVERRIDES), json!({"max_active_series": 500}));
    for token in ["token-of-acme", "token-of-readers"] {
        let form = client()
            .post(spanmill.api("/change-settings?tenant=acme"))
            .header("Origin", spanmill.api(""));
        for request in [
            patch(&url, &limit),
            client().get(spanmill.admin(HISTORY)),
            form.body("apply=0"),
        ] {
            assert_eq!(
                request.bearer_auth(token).send().await?.status(),
                403,
                "{token}"
            );
        }
        let page = client()
            .get(spanmill.api("/tenant?tenant=acme"))
            .bearer_auth(token);
        assert!(!text_of(page).await?.contains("change-settings"));
    }
    let body = |body: Value| client().patch(&url).body(body.to_string());
    let password = json!({"remote_write": [{"url": "http://destination.invalid", "basic_auth": {"username": "a", "password": "canary"}}]});
    for (request, status, cause) in [
        (
            patch(&url, &limit).header("Origin", "http://other.example"),
            403,
            "web pages",
        ),
        (
            patch(&url, &json!({"max_activ_series": 1})),
            400,
            "max_activ_series",
        ),
        (patch(&url, &password), 400, "password"),
        (patch(&format!("{url}?dryrun=true"), &limit), 400, "dry_run"),
        (patch(&url, &limit).header("If-Match", "3"), 412, "If-Match"),
        (
            body(json!({"settings": {}, "expires": "1h"})),
            400,
            "expires_in",
        ),
        (
            body(json!({"settings": {}, "expires_in": "0s"})),
            400,
            "from 1s",
        ),
        (
            body(json!({"settings": {}, "comment": "a\u{1b}[2J"})),
            400,
            "comment",
        ),
        (
            client().put(&url).body(r#"{"settings": {}}"#),
            428,
            "If-Match",
        ),
        (
            client().post(format!("{url}/rollback")).body("{}"),
            404,
            "no change to undo",
        ),
        (
            patch(&format!("{url}?dry_run=true"), &limit),
            200,
            "cannot be estimated",
        ),
    ] {
        let response = request.bearer_auth("token-of-operators").send().await?;
        let (got, text) = (response.status(), response.text().await?);
        assert!(
            got == status && text.contains(cause) && !text.contains("canary"),
            "{cause}: {got} {text}"
        );
    }
    for is_stored in [true, false] {
        let response = json_of(patch(&url, &limit).bearer_auth("token-of-operators")).await?;
        assert_eq!(
            json!([response["stored"], response["version"]]),
            json!([is_stored, 1])
        );
    }
    let own = own_patch(
        &spanmill.api("/api/overrides?comment=slower"),
        &json!({"collection_interval": "30s"}),
    );
    text_of(own.bearer_auth("token-of-acme")).await?;
    let entries = history(&spanmill.admin(HISTORY)).await?;
    let entries: Value = entries
        .iter()
        .map(|entry| json!([entry["layer"], entry["credential"], entry["comment"]]))
        .collect();
    assert_eq!(
        entries,
        json!([["api", "acme", "slower"], ["operator", "operators", ""]])
    );
    in_force(&spanmill.admin(SETTINGS), "max_active_series", "500").await?;
    assert!(!spanmill.stop().await?.contains("canary"));
    Ok(())
}

/// See `docs/internals/threats.md`.
#[tokio::test]
async fn form_is_only_accepted_from_the_servers_own_pages() -> anyhow::Result<()> {
    let protected = start_with_authentication(json!({})).await?;
    let open = Spanmill::builder()
        .config("overrides: {operator_api: {enabled: true}}")
        .start()
        .await?;
    let send = async |origin: &str, headers: &[(&str, &str)]| {
        let mut request = client().post(format!("{origin}/change-settings?tenant=single-tenant"));
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let request = request.bearer_auth("token-of-operators").body("preview=0");
        request.send().await.unwrap().status()
    };
    for origin in [protected.api(""), protected.admin(""), open.admin("")] {
        for (headers, want) in [
            (&[("Origin", origin.as_str())][..], 200),
            (
                &[("Origin", origin.as_str()), ("Sec-Fetch-Site", "same-site")],
                403,
            ),
            (&[("Origin", "http://other.example")], 403),
            (&[("Origin", "null")], 403),
            (&[], 403),
        ] {
            assert_eq!(send(&origin, headers).await, want, "{origin} {headers:?}");
        }
    }
    // Clients can reach this port, and tenants' own changes are off.
    assert_eq!(send(&open.api(""), &[("Origin", &open.api(""))]).await, 404);
    assert_eq!(
        own_patch(&open.api("/api/overrides"), &json!({}))
            .send()
            .await?
            .status(),
        404
    );
    assert_eq!(
        patch(&open.api(OVERRIDES), &json!({}))
            .send()
            .await?
            .status(),
        404
    );
    protected.stop().await?;
    open.finish(&[]).await
}

#[tokio::test]
async fn form_undoes_no_change_by_accident() -> anyhow::Result<()> {
    let spanmill = start_with_authentication(json!({})).await?;
    let other_admin = patch(
        &spanmill.admin(OVERRIDES),
        &json!({"max_active_series": 500}),
    );
    text_of(other_admin.bearer_auth("token-of-operators")).await?;
    let send = async |body: &'static str| {
        let request = client().post(spanmill.admin("/change-settings?tenant=acme"));
        let request = request.header("Origin", spanmill.admin("")).body(body);
        request.bearer_auth("token-of-operators").send().await
    };
    for (body, status, cause) in [
        ("seen=0&apply=0", 412, "since you opened"),
        (
            "seen=0&apply=&set=metrics_generator.max_active_series:+9",
            412,
            "since you opened",
        ),
        ("seen=1&apply=&set=metrics_generator:", 400, "has no value"),
    ] {
        let response = send(body).await?;
        assert_eq!(response.status(), status, "{body}");
        let page = response.text().await?;
        assert!(
            page.contains(cause) && page.contains(r#"name="seen" value="1""#),
            "{page}"
        );
    }
    send("seen=1&seen=0&apply=0").await?;
    assert_eq!(history(&spanmill.admin(HISTORY)).await?.len(), 2);
    spanmill.stop().await.map(drop)
}

#[tokio::test]
async fn admin_changes_settings_in_a_browser() -> anyhow::Result<()> {
    let file = tempfile::NamedTempFile::new()?;
    std::fs::write(
        &file,
        "plans: {pro: {metrics_generator: {max_active_series: 900}}}",
    )?;
    let spanmill =
        start_with_authentication(json!({"per_tenant_override_config": file.path()})).await?;
    python::browse(
        "browse_settings_form.py",
        &[&spanmill.api(""), "token-of-operators"],
    )
    .await?;
    in_force(&spanmill.admin(SETTINGS), "max_active_series", "2000").await?;
    spanmill.stop().await.map(drop)
}
