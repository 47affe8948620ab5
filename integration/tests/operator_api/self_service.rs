//! The pages on which a tenant manages its own tokens and settings.

use std::time::Duration;

use prost::Message as _;
use spanmill_integration::traces::{Traces, text_attribute};

use super::accounts::expect;
use super::backup::control;
use super::*;

const OPERATORS: &str = "token-of-operators";

async fn start() -> anyhow::Result<Spanmill> {
    let config = json!({
        "multitenancy_enabled": true,
        "ui": {"own_tokens": true},
        "overrides": {
            "defaults": {"metrics_generator": {"processors": ["span-metrics"], "collection_interval": "1s"}},
            "operator_api": {"enabled": true},
            "user_configurable_overrides": {"enabled": true, "api": {"check_for_conflicting_runtime_overrides": true}},
        },
        "authentication": {"credentials": [
            {"name": "canary", "bearer_hash": hash_token(OPERATORS), "tenants": ["*"], "roles": ["write", "read", "admin", "spans"]},
            {"name": "acme/file", "bearer_hash": hash_token("acme"), "tenants": ["acme"], "roles": ["write", "read", "admin"]},
            {"name": "sso", "bearer_hash": hash_token("proxy"), "groups": [
                {"name": "acme", "tenants": ["acme"], "roles": ["read", "admin"]},
                {"name": "staff", "tenants": ["*"], "roles": ["read", "admin"]},
                {"name": "hooli", "tenants": ["hooli"], "roles": ["read", "spans"]},
            ]},
        ]},
    });
    Spanmill::builder()
        .token(OPERATORS)
        .config(&config.to_string())
        .start()
        .await
}

fn form(spanmill: &Spanmill, path: &str, body: &str) -> RequestBuilder {
    client()
        .post(spanmill.api(path))
        .header("Origin", spanmill.api(""))
        .body(body.to_owned())
}

/// Makes a step of acme's account as the operator, and returns the token that it issues.
async fn operate(spanmill: &Spanmill, step: &str, body: Value) -> anyhow::Result<Value> {
    let request = client().post(spanmill.api(&format!("/api/v1/tenants/acme/{step}")));
    let request = request
        .header("Content-Type", "application/json")
        .body(body.to_string());
    Ok(json_of(request.bearer_auth(OPERATORS)).await?["issued"].take())
}

#[tokio::test]
async fn own_pages_are_off_by_default() -> anyhow::Result<()> {
    let spanmill = start_with_authentication(json!({})).await?;
    let page = text_of(
        client()
            .get(spanmill.api("/tenant"))
            .bearer_auth("token-of-acme"),
    )
    .await?;
    for path in ["/own-tokens", "/own-settings"] {
        assert!(!page.contains(&format!("\"{path}")), "{page}");
        for request in [
            client().get(spanmill.api(path)),
            form(&spanmill, path, "step=issue&read=on"),
        ] {
            expect(
                request.bearer_auth("token-of-acme"),
                404,
                "Ask your operator",
            )
            .await?;
        }
    }
    spanmill.stop().await.map(drop)
}

#[tokio::test]
async fn tenant_manages_only_tokens_within_its_own_rights() -> anyhow::Result<()> {
    let spanmill = start().await?;
    let own = operate(
        &spanmill,
        "tokens",
        json!({"roles": ["write", "read", "admin"], "expires_in": "30d"}),
    )
    .await?;
    let lasting = operate(&spanmill, "tokens", json!({"roles": ["read"]})).await?;
    let browser = reqwest::Client::builder()
        .no_proxy()
        .redirect(reqwest::redirect::Policy::none())
        .build()?;
    let sign_in = browser
        .post(spanmill.api("/login"))
        .body(format!("token={}", own["token"].as_str().unwrap()));
    let signed_in = sign_in.send().await?;
    let (cookie, _) = signed_in.headers()["set-cookie"]
        .to_str()?
        .split_once(';')
        .unwrap();
    let send = |body: &str| form(&spanmill, "/own-tokens?tenant=acme", body);
    let in_session = |body: &str| send(body).header("Cookie", cookie);
    let by_person = |body: &str| {
        send(body)
            .bearer_auth("proxy")
            .header("X-Forwarded-User", "sam")
            .header("X-Forwarded-Groups", "acme,hooli")
    };
    // A revocation is no repetition, although it has the number of an earlier form.
    let revoke =
        |token: &Value| format!("step=revoke&request=7&id={}", token["id"].as_str().unwrap());

    let first = "step=issue&write=on&request=7&tenant=hooli";
    let page = text_of(in_session(first)).await?;
    let (_, rest) = page.split_once(r#"<code id="token">"#).unwrap();
    let (secret, _) = rest.split_once('<').unwrap();
    let push = || {
        client()
            .post(spanmill.otlp_http())
            .bearer_auth(secret)
            .header("Content-Type", "application/json")
            .body("{}")
    };
    let listed = json_of(
        client()
            .get(spanmill.api("/api/v1/tenants/acme/tokens"))
            .bearer_auth(OPERATORS),
    )
    .await?;
    let tokens = &listed["tokens"];
    assert_eq!(tokens[2]["expires_at"], tokens[0]["expires_at"]);
    let issuer = format!("acme/{}", own["id"].as_str().unwrap());
    assert_eq!(tokens[2]["issued_by"], issuer);

    let reader = "step=issue&read=on";
    for (request, status, part) in [
        (
            client()
                .get(spanmill.api("/tenant"))
                .header("Cookie", cookie),
            200,
            "Manage your tokens",
        ),
        (push(), 200, ""),
        (in_session(first), 200, "sent before"),
        (in_session("step=issue&spans=on"), 403, "role spans"),
        (
            in_session("step=issue&read=on&expires_in=31d"),
            403,
            "outlasts",
        ),
        (in_session(&revoke(&lasting)), 403, "outlasts"),
        (in_session("step=suspend"), 403, "Only your operator"),
        (
            in_session("step=delete&confirmation=acme"),
            400,
            "no known step",
        ),
        (by_person("step=issue&spans=on"), 403, "role spans"),
        (by_person(&revoke(&own)), 403, "role write"),
        (by_person(reader), 200, "not shown again"),
        (
            send(reader).bearer_auth(lasting["token"].as_str().unwrap()),
            403,
            "admin",
        ),
        (
            send(reader)
                .bearer_auth("acme")
                .header("Sec-Fetch-Site", "cross-site"),
            403,
            "only the pages",
        ),
        (
            in_session(reader).header("Sec-Fetch-Site", "cross-site"),
            401,
            "",
        ),
        (
            form(&spanmill, "/own-tokens?tenant=hooli", reader).bearer_auth("acme"),
            403,
            "",
        ),
        (send(&revoke(&lasting)).bearer_auth("acme"), 200, ""),
        (in_session(&revoke(&tokens[2])), 200, ""),
        (push(), 401, ""),
    ] {
        expect(request, status, part).await?;
    }
    assert_eq!(history(&spanmill.api(HISTORY)).await?.len(), 6);
    text_of(send(reader).bearer_auth(OPERATORS)).await?;
    let page = text_of(
        client()
            .get(spanmill.api("/own-tokens"))
            .bearer_auth("acme"),
    )
    .await?;
    assert!(page.contains(" by <") && !page.contains("canary"), "{page}");
    operate(&spanmill, "suspend", json!({})).await?;
    expect(in_session(reader), 403, "suspended").await?;
    let log = spanmill.stop().await?.replace('"', "");
    assert!(!log.contains(secret));
    let id = tokens[2]["id"].as_str().unwrap();
    for field in ["new_token_id", "old_token_id"] {
        assert!(log.contains(&format!("{field}={id}")), "{log}");
    }
    Ok(())
}

/// Sends a form that issues a token, and returns the secret.
async fn secret_of(request: RequestBuilder) -> anyhow::Result<String> {
    let page = text_of(request).await?;
    let (_, rest) = page.split_once(r#"<code id="token">"#).unwrap();
    Ok(rest.split_once('<').unwrap().0.to_owned())
}

#[tokio::test]
async fn end_of_a_leaked_token_names_or_revokes_those_that_it_issued() -> anyhow::Result<()> {
    let spanmill = start().await?;
    let send = |token: &str, body: &str| form(&spanmill, "/own-tokens", body).bearer_auth(token);
    let reads = |token: &str| client().get(spanmill.api("/own-tokens")).bearer_auth(token);
    let (url, mut revoked) = (spanmill.admin(""), Vec::new());
    for way in ["revoke-token", "rotate-token", "form"] {
        let leaked = operate(&spanmill, "tokens", json!({"roles": ["read", "admin"]})).await?;
        let [id, secret] = ["id", "token"].map(|key| leaked[key].as_str().unwrap());
        let child = secret_of(send(secret, "step=issue&read=on&admin=on&name=child")).await?;
        let last = secret_of(send(&child, "step=issue&read=on&admin=on&name=last")).await?;
        let command = format!("tenant {way} acme --id {id}");
        let text = match way {
            "revoke-token" => {
                let warned = control(&url, &command).await?;
                assert!(warned.contains("(last). If it has leaked"), "{warned}");
                expect(reads(&last), 200, "name=\"revoke_issued\"").await?;
                control(&url, &format!("{command} --revoke-issued")).await?
            }
            "rotate-token" => control(&url, &format!("{command} --revoke-issued")).await?,
            _ => {
                text_of(send(
                    "acme",
                    &format!("step=revoke&id={id}&revoke_issued=on"),
                ))
                .await?
            }
        };
        let (_, list) = text.split_once("lso revoked: ").unwrap();
        let (list, _) = list.split_once(" (last)").unwrap();
        revoked.extend(list.split(" (child), ").map(str::to_owned));
        for token in [secret, &child, &last] {
            expect(reads(token), 401, "").await?;
        }
    }
    let log = spanmill.stop().await?.replace('"', "");
    assert_eq!(revoked.len(), 6);
    for id in revoked {
        assert!(log.contains(&format!("old_token_id={id}")), "{log}");
    }
    Ok(())
}

#[tokio::test]
async fn tokens_of_people_expire_by_default_and_keep_their_names() -> anyhow::Result<()> {
    let spanmill = start().await?;
    let by = |user: &str, group: &str, path: &str, body: &str| {
        form(
            &spanmill,
            &format!("{path}?tenant=acme"),
            &format!("tenant=acme&{body}"),
        )
        .bearer_auth("proxy")
        .header("X-Forwarded-User", user)
        .header("X-Forwarded-Groups", group)
    };
    let by_operator = |path: &str, body: &str| by("olga", "staff", path, body);
    let lasting = operate(&spanmill, "tokens", json!({"roles": ["read"]})).await?;
    let (issue, id) = ("step=issue&read=on", lasting["id"].as_str().unwrap());
    for (request, part) in [
        (by("sam", "acme", "/own-tokens", issue), "placeholder=\"90d"),
        (
            by(
                "sam",
                "acme",
                "/own-tokens",
                &format!("{issue}&expires_in=200d"),
            ),
            "sam (via sso)",
        ),
        (by_operator("/own-tokens", issue), ""),
        (by_operator("/account", issue), "olga (via sso)"),
        (
            by_operator("/account", &format!("step=rotate&id={id}")),
            "expires after 90 days",
        ),
    ] {
        expect(request, 200, part).await?;
    }
    operate(&spanmill, "tokens", json!({"roles": ["read"]})).await?;
    let get = |path: &str, token: &str| client().get(spanmill.api(path)).bearer_auth(token);
    let listed = json_of(get("/api/v1/tenants/acme/tokens", OPERATORS)).await?;
    let describe = |token: &Value| {
        let time = |key: &str| Some(humantime::parse_rfc3339(token[key].as_str()?).unwrap());
        let lifetime =
            time("expires_at").map(|end| end.duration_since(time("created_at").unwrap()));
        let days = lifetime.map(|it| it.unwrap().as_secs() / 86_400);
        json!([days, token["issued_by"], token["issued_by_operator"]])
    };
    let got = Vec::from_iter(listed["tokens"].as_array().unwrap().iter().map(describe));
    let (sam, olga) = ("sam (via sso)", "olga (via sso)");
    let want = json!([
        [90, sam, null],
        [200, sam, null],
        [90, null, olga],
        [90, null, olga],
        [90, null, olga],
        [null, null, null],
    ]);
    assert_eq!(json!(got), want);
    assert!(
        control(&spanmill.admin(""), "tenant tokens acme")
            .await?
            .contains(olga)
    );
    let page = text_of(get("/own-tokens", "acme")).await?;
    assert!(page.contains(sam) && !page.contains("olga"), "{page}");
    spanmill.stop().await.map(drop)
}

#[tokio::test]
async fn tenant_previews_and_changes_its_settings_without_seeing_the_operators()
-> anyhow::Result<()> {
    let spanmill = start().await?;
    let generator = json!({"trace_id_label_name": "trace", "registry": {"external_labels": {"cell": "canary"}}});
    let change = json!({"settings": {"metrics_generator": generator}, "comment": "canary"});
    text_of(
        client()
            .patch(spanmill.api(OVERRIDES))
            .bearer_auth(OPERATORS)
            .body(change.to_string()),
    )
    .await?;
    let send = async |body: &str, status: u16, part: &str| {
        let response = form(&spanmill, "/own-settings", body)
            .bearer_auth("acme")
            .send()
            .await?;
        let (got, page) = (response.status(), response.text().await?);
        ensure!(
            got == status && page.contains(part) && !page.contains("canary"),
            "{body}: {got} {page}"
        );
        Ok(())
    };
    let dimension = "seen=0&set=metrics_generator.processor.span_metrics.dimensions:+[region]";
    let send_forever = async {
        for number in 1_u64.. {
            let mut request = Traces::of_service("checkout")
                .spans("pay", 1, Duration::ZERO, number)
                .request();
            request.resource_spans[0].scope_spans[0].spans[0].attributes =
                vec![text_attribute("region", "eu")];
            let push = client().post(spanmill.otlp_http()).bearer_auth("acme");
            text_of(
                push.header("Content-Type", "application/x-protobuf")
                    .body(request.encode_to_vec()),
            )
            .await?;
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        anyhow::Ok(())
    };
    let preview = format!("preview=&{dimension}");
    tokio::select! {
        result = send_forever => result?,
        result = eventually("an estimate", || send(&preview, 200, "The estimate is from")) => result?,
    }
    let label = "apply=&set=metrics_generator.trace_id_label_name:+id";
    for (body, status, part) in [
        ("apply=&plan=pro", 400, "plan"),
        (
            "preview=&limit.metrics_generator.max_active_series=9",
            400,
            "max_active_series",
        ),
        ("apply=0", 400, "Enter a setting"),
        (&format!("apply=&{dimension}"), 200, "Saved."),
        (&format!("apply=&{dimension}"), 412, "since you opened"),
        (label, 409, "name=\"override\""),
        (&format!("{label}&override=on"), 200, "Saved."),
        (
            r#"apply=&unset=["metrics_generator","trace_id_label_name"]"#,
            200,
            "Saved.",
        ),
    ] {
        send(body, status, part).await?;
    }
    let foreign = form(&spanmill, "/own-settings", label).header("Sec-Fetch-Site", "cross-site");
    expect(foreign.bearer_auth("acme"), 403, "only the pages").await?;
    let own = json_of(
        client()
            .get(spanmill.api("/api/overrides"))
            .bearer_auth("acme"),
    )
    .await?;
    assert_eq!(
        own,
        json!({"metrics_generator": {"processor": {"span_metrics": {"dimensions": ["region"]}}}})
    );
    assert_eq!(history(&spanmill.api(HISTORY)).await?.len(), 4);
    spanmill.stop().await.map(drop)
}

#[tokio::test]
async fn preview_of_a_tenant_hides_the_forwarders_of_the_operator() -> anyhow::Result<()> {
    let endpoint = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
    let config = json!({
        "multitenancy_enabled": true,
        "distributor": {"forwarders": [{"name": "canary", "otlpgrpc": {
            "endpoints": [endpoint.local_addr()?],
            "tls": {"insecure": true},
        }}]},
        "overrides": {
            "defaults": {"forwarders": ["canary"]},
            "operator_api": {"enabled": true},
            "user_configurable_overrides": {"enabled": true},
        },
        "authentication": {"credentials": [
            {"name": "operators", "bearer_hash": hash_token(OPERATORS), "tenants": ["*"], "roles": ["read", "admin"]},
            {"name": "acme/file", "bearer_hash": hash_token("acme"), "tenants": ["acme"], "roles": ["read", "admin"]},
        ]},
    });
    let builder = Spanmill::builder().token(OPERATORS);
    let spanmill = builder.config(&config.to_string()).start().await?;
    let body =
        "preview=&override=on&set={forwarders: [], metrics_generator.collection_interval: 1m}";
    let page = text_of(form(&spanmill, "/own-settings", body).bearer_auth("acme")).await?;
    assert!(
        page.contains("Values in force") && !page.contains("canary"),
        "{page}"
    );
    let request = client()
        .patch(spanmill.api("/api/v1/tenants/acme/overrides?dry_run=true"))
        .header("Content-Type", "application/json")
        .body(json!({"settings": {"forwarders": []}}).to_string());
    let preview = json_of(request.bearer_auth(OPERATORS)).await?;
    assert_eq!(preview["in_force"][0]["before"], json!(["canary"]));
    spanmill.stop().await.map(drop)
}
