//! The life of a tenant: creation, tokens, suspension and deletion, without a file to edit.

use std::fs;
use std::time::{Duration, Instant};

use model::TenantId;
use prost::Message as _;
use spanmill_integration::binaries::binary;
use spanmill_integration::file_search::files_with;
use spanmill_integration::spanmill::block_directory;
use spanmill_integration::traces::{Traces, text_attribute};
use spanmill_integration::{ClusterConfig, Network, Node, Target};
use tokio::process::Command;
use tonic::Code;
use tonic::transport::{Channel, Endpoint};

use super::*;

const OPERATORS: &str = "token-of-operators";

fn get(url: &str) -> RequestBuilder {
    client().get(url).bearer_auth(OPERATORS)
}

fn post(url: &str, token: &str, body: &Value) -> RequestBuilder {
    client()
        .post(url)
        .bearer_auth(token)
        .header("Content-Type", "application/json")
        .body(body.to_string())
}

pub(super) async fn expect(request: RequestBuilder, status: u16, part: &str) -> anyhow::Result<()> {
    let response = request.send().await?;
    let (got, text) = (response.status(), response.text().await?);
    ensure!(
        got == status && text.contains(part),
        "want {status} {part}: {got} {text}"
    );
    Ok(())
}

/// Sends an empty OTLP request on an open gRPC connection.
async fn export(channel: &Channel, token: &str) -> anyhow::Result<Code> {
    let mut client = tonic::client::Grpc::new(channel.clone());
    client.ready().await?;
    let mut request = tonic::Request::new(bytes::Bytes::new());
    let credential = format!("Bearer {token}").parse()?;
    request.metadata_mut().insert("authorization", credential);
    let path = "/opentelemetry.proto.collector.trace.v1.TraceService/Export".parse()?;
    let response = client.unary(request, path, server::grpc::BytesCodec).await;
    Ok(response.err().map_or(Code::Ok, |status| status.code()))
}

/// Runs a subcommand of `spanmillctl tenant` for hooli.
async fn control(url: &str, arguments: &str) -> anyhow::Result<Value> {
    let output = Command::new(binary("spanmillctl")?)
        .env("SPANMILL_TOKEN", OPERATORS)
        .arg("tenant")
        .args(arguments.split(' '))
        .args(["hooli", "--json", "--url", url])
        .output()
        .await?;
    ensure!(output.status.success(), "{output:?}");
    Ok(serde_json::from_slice(&output.stdout)?)
}

/// Returns the id and the secret of a new token.
fn issued(response: &Value) -> [String; 2] {
    ["id", "token"].map(|key| response["issued"][key].as_str().unwrap().to_owned())
}

#[tokio::test]
async fn tenant_lives_from_creation_to_deletion() -> anyhow::Result<()> {
    let file = tempfile::NamedTempFile::new()?;
    fs::write(
        &file,
        "plans: {free: {metrics_generator: {allowed_processors: [span-metrics]}}}\noverrides: {}",
    )?;
    let spanmill =
        start_with_authentication(json!({"per_tenant_override_config": file.path()})).await?;
    let (api, otlp) = (spanmill.api(""), spanmill.otlp_http());
    let url = |end: &str| format!("{api}/api/v1/tenants/hooli/{end}");
    let push = |token: &str| post(&otlp, token, &json!({}));
    let change =
        |query: &str| patch(&url(query), &json!({"max_active_series": 500})).bearer_auth(OPERATORS);

    expect(change("overrides?dry_run=true"), 200, "hooli is unknown").await?;
    expect(
        post(&url("create"), OPERATORS, &json!({"plan": "gold"})),
        400,
        "plan",
    )
    .await?;
    control(&api, "create --plan free").await?;
    expect(post(&url("create"), OPERATORS, &json!({})), 409, "exists").await?;
    for search in ["OOL", "Free"] {
        let listed = json_of(get(
            &spanmill.api(&format!("/api/v1/tenants?search={search}"))
        ))
        .await?;
        assert!(
            listed["total"] == 1 && listed["tenants"][0]["plan"] == "free",
            "{listed}"
        );
    }

    expect(
        post(&url("tokens"), OPERATORS, &json!({"roles": ["spans"]})),
        403,
        "spans",
    )
    .await?;
    let [id, token] = issued(&control(&api, "issue-token --roles write,read,admin").await?);
    expect(push(&token), 200, "").await?;
    expect(push(&token).header("X-Scope-OrgID", "acme"), 403, "").await?;
    expect(post(&url("resume"), &token, &json!({})), 403, "all tenants").await?;
    let browser = reqwest::Client::builder()
        .no_proxy()
        .redirect(reqwest::redirect::Policy::none())
        .build()?;
    let signed_in = browser
        .post(spanmill.api("/login"))
        .body(format!("token={token}"))
        .send()
        .await?;
    let (cookie, _) = signed_in.headers()["set-cookie"]
        .to_str()?
        .split_once(';')
        .unwrap();
    let page = || {
        client()
            .get(format!("{api}/tenant"))
            .header("Cookie", cookie)
    };
    expect(page(), 200, "hooli").await?;
    let channel = Endpoint::from_shared(spanmill.otlp_grpc())?
        .connect()
        .await?;
    assert_eq!(export(&channel, &token).await?, Code::Ok);

    control(&api, "suspend").await?;
    expect(push(&token), 403, "suspended").await?;
    expect(page(), 403, "suspended").await?;
    assert_eq!(export(&channel, &token).await?, Code::PermissionDenied);
    expect(get(&spanmill.api("/services?tenant=hooli")), 200, "").await?;
    expect(get(&spanmill.api("/tenants?state=suspended")), 200, "hooli").await?;
    assert_eq!(control(&api, "resume").await?["plan"], "free");
    expect(push(&token), 200, "").await?;

    let [_, next] = issued(&control(&api, &format!("rotate-token --id {id} --overlap 1h")).await?);
    expect(push(&token), 200, "").await?;
    control(&api, &format!("revoke-token --id {id}")).await?;
    expect(push(&token), 401, "").await?;
    expect(page(), 401, "session has ended").await?;
    assert_eq!(export(&channel, &token).await?, Code::Unauthenticated);
    expect(push(&next), 200, "").await?;
    assert!(files_with(&next, &spanmill.directory().join("data/overrides"))?.is_empty());
    assert!(!control(&api, "tokens").await?.to_string().contains(&next));
    assert_eq!(history(&url("overrides/history")).await?.len(), 6);

    control(&api, "delete --yes").await?;
    expect(push(&next), 401, "").await?;
    expect(change("overrides"), 200, "hooli was deleted").await?;
    assert!(!spanmill.stop().await?.contains(&next));
    Ok(())
}

#[tokio::test]
async fn page_makes_the_steps_and_deletes_only_on_the_admin_listener() -> anyhow::Result<()> {
    let spanmill = start_with_authentication(json!({})).await?;
    let (api, admin) = (spanmill.api(""), spanmill.admin(""));
    let other = "http://other.example".to_owned();
    for (server, origin, step, status, part) in [
        (&api, &other, "create", 403, "only the pages"),
        (&api, &api, "create", 200, "Account of"),
        (&api, &api, "issue&write=on", 200, "not shown again"),
        (&api, &api, "suspend", 200, "Resume"),
        (
            &api,
            &api,
            "delete&confirmation=hooli",
            403,
            "admin listener",
        ),
        (
            &admin,
            &admin,
            "delete&confirmation=acme",
            400,
            "type its id",
        ),
        (
            &admin,
            &admin,
            "delete&confirmation=hooli",
            200,
            "tenant allow",
        ),
    ] {
        let form = client()
            .post(format!("{server}/account"))
            .header("Origin", origin)
            .body(format!("tenant=hooli&step={step}"));
        expect(form.bearer_auth(OPERATORS), status, part).await?;
    }
    let own = client().get(spanmill.api("/account?tenant=acme"));
    expect(own.bearer_auth("token-of-acme"), 403, "").await?;
    spanmill.stop().await.map(drop)
}

#[tokio::test]
async fn pages_do_not_advise_a_forbidden_processor() -> anyhow::Result<()> {
    let config = "overrides: {defaults: {metrics_generator: {allowed_processors: [span-metrics]}}}";
    let spanmill = Spanmill::builder().config(config).start().await?;
    let page = client()
        .get(spanmill.admin("/query?tenant=acme"))
        .send()
        .await?
        .text()
        .await?;
    assert!(
        page.contains("The plan does not include") && !page.contains("local-blocks"),
        "{page}"
    );
    let query = client()
        .get(spanmill.api("/api/metrics/query_range?q=%7B%7D%7Crate()&since=5m"))
        .header("X-Scope-OrgID", "acme");
    let error = query.send().await?.text().await?;
    assert!(
        error.contains("plan does not include") && !error.contains("local-blocks"),
        "{error}"
    );
    spanmill.stop().await.map(drop)
}

#[tokio::test]
async fn tokens_work_while_the_store_is_down_and_after_a_restart() -> anyhow::Result<()> {
    let spanmill = start_with_authentication(json!({})).await?;
    let [_, token] = issued(&control(&spanmill.api(""), "issue-token").await?);
    // A file in the place of the store fails all requests.
    let store = spanmill.directory().join("data/overrides");
    fs::rename(&store, store.with_file_name("away"))?;
    block_directory(&store)?;
    expect(get(&spanmill.api("/api/v1/tenants/hooli/tokens")), 503, "").await?;
    expect(post(&spanmill.otlp_http(), &token, &json!({})), 200, "").await?;
    let (spanmill, _) = spanmill.restart().await?;
    expect(post(&spanmill.otlp_http(), &token, &json!({})), 200, "").await?;
    spanmill.stop().await.map(drop)
}

#[tokio::test]
async fn new_file_is_a_secret_at_once_and_a_path_is_none() -> anyhow::Result<()> {
    let root = tempfile::tempdir()?;
    let directory = root.path().join("secrets");
    fs::create_dir(&directory)?;
    let spanmill = start_with_authentication(json!({"secrets_directory": directory})).await?;
    let outside = root.path().join("outside");
    for (name, status) in [
        ("acme-key", 200),
        (".hidden", 400),
        ("../outside", 400),
        (outside.to_str().unwrap(), 400),
    ] {
        fs::write(directory.join(name), "canary\n")?;
        let headers = json!({"remote_write_headers": {"X-Key": {"secret": name}}});
        expect(
            patch(&spanmill.api(OVERRIDES), &headers).bearer_auth(OPERATORS),
            status,
            "",
        )
        .await?;
    }
    spanmill.stop().await.map(drop)
}

#[tokio::test]
async fn preview_warns_of_an_id_and_of_a_low_rate_limit() -> anyhow::Result<()> {
    let defaults =
        json!({"metrics_generator": {"processors": ["span-metrics"], "collection_interval": "1s"}});
    let spanmill = start_with_authentication(json!({"defaults": defaults})).await?;
    let token = issued(&control(&spanmill.api(""), "issue-token --roles write").await?);
    let send_forever = async {
        for number in 1_u64.. {
            let traces = Traces::of_service("checkout").spans("pay", 1, Duration::ZERO, number);
            let mut request = traces.request();
            let span = &mut request.resource_spans[0].scope_spans[0].spans[0];
            span.attributes = vec![text_attribute("order", &number.to_string())];
            let push = client().post(spanmill.otlp_http()).bearer_auth(&token[1]);
            let push = push.header("Content-Type", "application/x-protobuf");
            expect(push.body(request.encode_to_vec()), 200, "").await?;
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        anyhow::Ok(())
    };
    let url = spanmill.api("/api/v1/tenants/hooli/overrides?dry_run=true&for=2s");
    let change = json!({"settings": {
        "ingestion": {"rate_limit_bytes": 10},
        "metrics_generator": {"processor": {"span_metrics": {"dimensions": ["order"]}}},
    }});
    let warned = eventually("both warnings", async || {
        let request = client().patch(&url).bearer_auth(OPERATORS);
        let text = text_of(request.body(change.to_string())).await?;
        let parts = [
            "order keeps getting new values",
            "that number keeps growing",
            "The rate limit would reject about",
        ];
        ensure!(parts.iter().all(|part| text.contains(part)), "{text}");
        Ok(())
    });
    tokio::select! {
        sent = send_forever => sent?,
        warned = warned => warned?,
    }
    spanmill.stop().await.map(drop)
}

#[tokio::test]
async fn list_pages_through_ten_thousand_tenants() -> anyhow::Result<()> {
    let store = tempfile::tempdir()?;
    for number in 0..10_000 {
        let directory = store
            .path()
            .join(TenantId::parse(&format!("t{number:04}"))?.directory());
        let account = json!({"is_suspended": number < 7, "tokens": []});
        let record = json!({"format": 2, "nonce": 1, "settings": {"permanent": {}}, "account": account, "last_version": 0, "history": []});
        fs::create_dir(&directory)?;
        fs::write(directory.join("operator.json"), record.to_string())?;
    }
    let local = json!({"client": {"local": {"path": store.path()}}});
    let spanmill = start_with_authentication(json!({"user_configurable_overrides": local})).await?;
    for (query, total, first) in [
        ("limit=10000", 10_001, "acme"),
        ("search=t99&after=0:t9949", 100, "t9950"),
        ("state=suspended", 7, "t0000"),
    ] {
        let start = Instant::now();
        let page = json_of(get(&spanmill.api(&format!("/api/v1/tenants?{query}")))).await?;
        println!("{query}: {:?}", start.elapsed());
        assert_eq!(page["total"], total, "{query}");
        assert_eq!(page["tenants"][0]["tenant"], first, "{query}");
    }
    spanmill.stop().await.map(drop)
}

#[test]
fn gossip_brings_tokens_suspensions_and_revocations_to_other_nodes() -> anyhow::Result<()> {
    Network::run(async |mut network| {
        let store = tempfile::tempdir()?;
        let [first, second] = network.add_hosts(["g1", "d1"])?;
        let config = json!({
            "multitenancy_enabled": true,
            "node_authentication": {"token": "token-of-the-cluster"},
            "authentication": {"credentials": [
                {"name": "operators", "bearer_hash": hash_token(OPERATORS), "tenants": "*", "roles": ["read", "admin"]},
            ]},
            "overrides": {
                "operator_api": {"enabled": true},
                "user_configurable_overrides": {"poll_interval": "1h", "client": {"local": {"path": store.path()}}},
            },
        });
        let config = ClusterConfig::seeded_by(&[&first]).with(&config.to_string())?;
        let writer = Node::start(first, Target::Generator, &config).await?;
        let other = Node::start(second, Target::Distributor, &config).await?;
        let (api, url) = (writer.api(""), other.api("/api/v1/tenants/hooli/settings"));
        let [id, token] = issued(&control(&api, "issue-token --roles read").await?);
        let revoke = format!("revoke-token --id {id}");
        for (step, status) in [
            ("tokens", 200),
            ("suspend", 403),
            ("resume", 200),
            (revoke.as_str(), 401),
        ] {
            control(&api, step).await?;
            eventually(step, || {
                expect(client().get(&url).bearer_auth(&token), status, "")
            })
            .await?;
        }
        Ok(())
    })
}

#[tokio::test]
async fn reloading_the_page_issues_no_further_token() -> anyhow::Result<()> {
    let spanmill = start_with_authentication(json!({})).await?;
    let url = spanmill.api("/account?tenant=acme");
    let mut step = "issue&write=on".to_owned();
    for want in [1, 2] {
        let page = text_of(get(&url)).await?;
        let (_, rest) = page.split_once(r#"name="request" value=""#).unwrap();
        let (request, _) = rest.split_once('"').unwrap();
        for part in ["Copy the new token", "no further token"] {
            let form = client()
                .post(&url)
                .bearer_auth(OPERATORS)
                .header("Origin", spanmill.api(""));
            expect(
                form.body(format!("tenant=acme&request={request}&step={step}")),
                200,
                part,
            )
            .await?;
        }
        let account = json_of(get(&spanmill.api("/api/v1/tenants/acme/tokens"))).await?;
        assert_eq!(account["tokens"].as_array().unwrap().len(), want);
        step = format!(
            "rotate&overlap=1h&id={}",
            account["tokens"][0]["id"].as_str().unwrap()
        );
    }
    // A repetition changes nothing, so the log must not name its token as rotated.
    let log = spanmill.stop().await?;
    assert_eq!(log.matches("old_token_id=").count(), 1, "{log}");
    Ok(())
}

#[tokio::test]
async fn admin_gains_no_role_by_a_token() -> anyhow::Result<()> {
    let spanmill = start_with_authentication(json!({})).await?;
    let url = spanmill.api("/api/v1/tenants/hooli/tokens");
    for (role, status) in [("write", 403), ("read", 403), ("admin", 200)] {
        expect(
            post(&url, "token-of-admins", &json!({"roles": [role]})),
            status,
            role,
        )
        .await?;
    }
    let [id, _] = issued(&control(&spanmill.api(""), "issue-token --roles write").await?);
    expect(
        post(
            &format!("{url}/rotate"),
            "token-of-admins",
            &json!({"id": id}),
        ),
        403,
        "write",
    )
    .await?;
    spanmill.stop().await.map(drop)
}

#[tokio::test]
async fn reader_of_all_tenants_scrapes_a_suspended_one() -> anyhow::Result<()> {
    let spanmill = start_with_authentication(json!({})).await?;
    text_of(post(
        &spanmill.api("/api/v1/tenants/acme/suspend"),
        OPERATORS,
        &json!({}),
    ))
    .await?;
    for (token, status) in [("token-of-readers", 200), ("token-of-acme", 403)] {
        let scrape = client()
            .get(spanmill.api("/metrics/generated"))
            .header("X-Scope-OrgID", "acme");
        expect(scrape.bearer_auth(token), status, "").await?;
        let usage = client().get(spanmill.api("/api/v1/tenants/acme/usage"));
        expect(usage.bearer_auth(token), status, "").await?;
    }
    spanmill.stop().await.map(drop)
}

#[tokio::test]
async fn reused_id_revives_no_token_and_gets_a_warning() -> anyhow::Result<()> {
    let spanmill = start_with_authentication(json!({})).await?;
    let id = json!({"tenant": "hooli"});
    for (step, body, status, part) in [
        ("delete", &id, 200, ""),
        // This leaves an account, as a deletion does while the store is down.
        ("tokens", &json!({"roles": ["read"]}), 200, "was deleted"),
        ("allow", &id, 409, "delete the tenant again"),
        ("delete", &id, 200, ""),
        ("allow", &id, 200, ""),
        ("create", &json!({}), 200, "usage of both"),
    ] {
        let url = spanmill.admin(&format!("/api/v1/tenants/hooli/{step}"));
        expect(post(&url, OPERATORS, body), status, part).await?;
    }
    spanmill.stop().await.map(drop)
}

#[tokio::test]
async fn each_change_and_the_deletion_of_a_mistyped_id_get_a_warning() -> anyhow::Result<()> {
    let spanmill = start_with_authentication(json!({})).await?;
    let admin = spanmill.admin("");
    // acme is idle, and has only a credential.
    for (tenant, limit) in [("acme", 500), ("acne", 500), ("acne", 600)] {
        let url = format!("{admin}/api/v1/tenants/{tenant}/overrides");
        let change = patch(&url, &json!({"max_active_series": limit}));
        let text = text_of(change.bearer_auth(OPERATORS)).await?;
        assert_eq!(text.contains("is unknown"), tenant != "acme", "{text}");
    }
    let form = client()
        .post(format!("{admin}/account"))
        .header("Origin", &admin)
        .body("tenant=acne&step=delete&confirmation=acne");
    expect(form.bearer_auth(OPERATORS), 200, "acne is unknown").await?;
    for tenant in ["acme", "amce"] {
        let output = Command::new(binary("spanmillctl")?)
            .env("SPANMILL_TOKEN", OPERATORS)
            .args(["tenant", "delete", tenant, "--yes", "--url", &admin])
            .output()
            .await?;
        ensure!(output.status.success(), "{output:?}");
        let text = String::from_utf8(output.stderr)?;
        assert_eq!(text.contains("is unknown"), tenant != "acme", "{text}");
    }
    spanmill.stop().await.map(drop)
}
