//! Single sign-on through a real nginx and oauth2-proxy, with the configuration of the manual.

use spanmill_integration::needs;
use spanmill_integration::ports::Port;
use spanmill_integration::process::Process;

use super::accounts::expect;
use super::*;

const MANUAL: &str = include_str!("../../../docs/operators/single-sign-on.md");

fn block(language: &str) -> &'static str {
    let mut blocks = MANUAL.split("```");
    blocks
        .find_map(|block| block.strip_prefix(language))
        .unwrap()
}

#[tokio::test]
async fn oauth2_proxy_signs_people_in_until_they_are_removed() -> anyhow::Result<()> {
    let (proxy, nginx) = (needs::program("oauth2-proxy")?, needs::program("nginx")?);
    let mut authentication: Value = serde_saphyr::from_str(block("yaml"))?;
    let harness = json!({"name": "harness", "bearer_hash": hash_token("harness"), "tenants": ["*"], "roles": ["read", "admin"]});
    authentication["credentials"]
        .as_array_mut()
        .unwrap()
        .push(harness);
    let config = json!({
        "multitenancy_enabled": true,
        "overrides": {"operator_api": {"enabled": true}},
        "authentication": authentication,
    });
    let spanmill = Spanmill::builder()
        .token("harness")
        .config(&config.to_string())
        .start()
        .await?;
    let (proxy_port, nginx_port) = (Port::reserve()?, Port::reserve()?);
    let arguments: [&str; 5] = [
        &spanmill.api_address(),
        proxy.to_str().unwrap(),
        &proxy_port.address().to_string(),
        nginx.to_str().unwrap(),
        &nginx_port.address().to_string(),
    ];
    python::run_long("single_sign_on.py", &arguments).await?;
    spanmill.stop().await.map(drop)
}

#[tokio::test]
async fn people_behind_nginx_have_the_roles_of_their_groups() -> anyhow::Result<()> {
    let program = needs::program("nginx")?;
    let config = json!({
        "multitenancy_enabled": true,
        "overrides": {"operator_api": {"enabled": true}, "user_configurable_overrides": {"enabled": true}},
        "ui": {"public_otlp_http_url": "https://spans.example.com/v1/traces"},
        "authentication": {"credentials": [
            {"name": "operators", "bearer_hash": hash_token("token-of-operators"), "tenants": ["*"], "roles": ["read", "admin"]},
            {"name": "readers", "bearer_hash": hash_token("readers"), "tenants": ["*"], "roles": ["read"]},
            {"name": "sso", "bearer_hash": hash_token("PROXY_TOKEN"), "groups": [
                {"name": "operators", "tenants": ["*"], "roles": ["read", "admin"]},
                {"name": "support", "tenants": ["*"], "roles": ["read", "support"]},
                {"name": "acme-admins", "tenants": ["acme"], "roles": ["read", "admin"]},
            ]},
        ]},
    });
    let spanmill = Spanmill::builder()
        .token("token-of-operators")
        .config(&config.to_string())
        .start()
        .await?;
    let (front, sign_on, directory) = (Port::reserve()?, Port::reserve()?, tempfile::tempdir()?);
    let text = include_str!("nginx.conf")
        .replace("LOCATIONS", block("nginx"))
        .replace("127.0.0.1:4180", &sign_on.address().to_string())
        .replace("http://127.0.0.1:3200", &spanmill.api(""))
        .replace("FRONT", &front.address().to_string());
    std::fs::write(directory.path().join("nginx.conf"), text)?;
    let arguments = ["-e", "stderr", "-p", ".", "-c", "nginx.conf"].map(str::to_owned);
    let mut nginx = Process::start("nginx", &program, &arguments, directory.path())?;
    let site = format!("http://{}", front.address());
    let by = |person: &str, request: RequestBuilder| {
        request.header("Cookie", format!("person={person}"))
    };
    let get = |person: &str, path: &str| by(person, client().get(format!("{site}{path}")));
    let claiming = |request: RequestBuilder| {
        request
            .header("X-Forwarded-User", "olga")
            .header("X-Forwarded-Groups", "operators")
    };
    let form = |person: &str, path: &str| {
        let request = by(person, client().post(format!("{site}{path}?tenant=acme")));
        request
            .header("Origin", &site)
            .body("limit.metrics_generator.max_active_series=2000&apply=")
    };
    let own = |tenant: &str| {
        let request = by("sam", client().patch(format!("{site}/api/overrides")));
        request
            .header("X-Scope-OrgID", tenant)
            .body(r#"{"metrics_generator": {"processors": ["span-metrics"]}}"#)
    };
    let step = |end: &str| {
        let url = format!("{site}/api/v1/tenants/acme/{end}");
        let request = by("sam", client().post(url));
        request
            .header("Content-Type", "application/json")
            .body("{}")
    };
    let direct = || client().get(spanmill.api("/api/v1/tenants"));
    eventually("nginx to listen", async || {
        expect(get("olga", "/"), 200, "Needs attention").await
    })
    .await?;

    for (request, status, part) in [
        (form("olga", "/change-settings"), 200, "Saved as version 1"),
        (get("sam", HISTORY), 200, "olga@example.com (via sso)"),
        (get("sam", "/tenants"), 200, "acme"),
        (get("sam", "/api/v1/usage"), 200, "month"),
        (get("sam", "/status/config"), 403, "admin"),
        // Admin of one tenant and reader of all do not add up to admin of all.
        (form("sam", "/change-settings"), 403, "admin"),
        (form("sam", "/account"), 403, "admin"),
        (own("globex"), 403, "admin"),
        (own("acme"), 200, ""),
        (
            by("sam", client().patch(format!("{site}/api/overrides"))).body("{}"),
            401,
            "X-Scope-OrgID",
        ),
        (step("suspend"), 403, "admin"),
        (step("tokens"), 403, "admin"),
        (step("overrides/rollback"), 403, "admin"),
        (get("sam", "/tenant?tenant=acmee"), 200, "acmee is unknown"),
        (
            own("acme").header("Origin", "http://other.example"),
            403,
            "other sites",
        ),
        (get("carl", "/tenant"), 200, "0 of 2,000"),
        (
            get("carl", "/send"),
            200,
            "https://spans.example.com/v1/traces",
        ),
        (get("carl", "/tenant?tenant=globex"), 403, "this tenant"),
        (
            claiming(get("stranger", "/tenants")),
            403,
            "none of your groups",
        ),
        (claiming(direct()), 401, "no credential"),
        (claiming(direct()).bearer_auth("readers"), 403, "admin"),
        (direct().bearer_auth("PROXY_TOKEN"), 403, "X-Forwarded-User"),
    ] {
        expect(request, status, part).await?;
    }
    for path in [
        "/tenant?tenant=acme",
        "/account?tenant=acme",
        "/change-settings?tenant=acme",
    ] {
        for (person, has_form) in [("olga", true), ("sam", false)] {
            let page = text_of(get(person, path)).await?;
            assert_eq!(
                page.contains(r#"method="post""#),
                has_form,
                "{person}: {page}"
            );
        }
    }
    nginx.stop().await?;
    spanmill.stop().await.map(drop)
}
