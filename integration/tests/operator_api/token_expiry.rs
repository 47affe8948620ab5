//! Operators and customers see that a token expires, that its requests are rejected, and when it was last used.

use spanmill_integration::binaries::binary;
use spanmill_integration::ports::Port;
use spanmill_integration::{ClusterConfig, Network, Node, Target};
use tokio::process::Command;
use tonic::transport::Endpoint;

use super::accounts::expect;
use super::*;

const OPERATORS: &str = "token-of-operators";
const STATUS: &str = "/api/v1/tenants/acme";
const TOKENS: &str = "/api/v1/tenants/acme/tokens";
const ATTENTION: &str = "/api/v1/attention";
const EXPIRED: &str = "the token has expired";

fn config() -> Value {
    json!({
        "multitenancy_enabled": true,
        "overrides": {"operator_api": {"enabled": true}},
        "authentication": {"credentials": [
            {"name": "operators", "bearer_hash": hash_token(OPERATORS), "tenants": "*", "roles": ["write", "read", "admin"]},
        ]},
    })
}

fn get(url: &str, token: &str) -> RequestBuilder {
    client().get(url).bearer_auth(token)
}

fn post(url: &str, token: &str, body: &Value) -> RequestBuilder {
    let request = client().post(url).bearer_auth(token);
    request
        .header("Content-Type", "application/json")
        .body(body.to_string())
}

/// Returns the secret of a new token.
async fn issue(url: &str, name: &str, lifetime: &str) -> anyhow::Result<String> {
    let body = json!({"name": name, "roles": ["write", "read"], "expires_in": lifetime});
    let response = json_of(post(url, OPERATORS, &body)).await?;
    Ok(response["issued"]["token"].as_str().unwrap().to_owned())
}

#[tokio::test]
async fn expiry_shows_to_clients_customers_and_operators() -> anyhow::Result<()> {
    let (zipkin, jaeger, jaeger_grpc) = (Port::reserve()?, Port::reserve()?, Port::reserve()?);
    let mut config = config();
    config["distributor"]["receivers"] = json!({
        "zipkin": {"endpoint": zipkin.address()},
        "jaeger": {"protocols": {"thrift_http": {"endpoint": jaeger.address()}, "grpc": {"endpoint": jaeger_grpc.address()}}},
    });
    let spanmill = Spanmill::builder()
        .token(OPERATORS)
        .config(&config.to_string())
        .start()
        .await?;
    let (tokens, empty) = (spanmill.api(TOKENS), json!({}));
    // Two weeks and a second.
    let reader = issue(&tokens, "<dashboards>", "1209601s").await?;
    let warning = "(<dashboards>) expires on";
    eventually("the warning", || {
        expect(get(&spanmill.api(STATUS), &reader), 200, warning)
    })
    .await?;
    expect(get(&spanmill.api(ATTENTION), OPERATORS), 200, warning).await?;
    expect(
        get(&spanmill.api("/services"), &reader),
        200,
        "(&lt;dashboards&gt;) expires on",
    )
    .await?;

    let old = issue(&tokens, "collectors", "1s").await?;
    eventually("the expiry", || {
        expect(post(&spanmill.otlp_http(), &old, &empty), 401, EXPIRED)
    })
    .await?;
    // A later change must not make the token unknown, or reset its count.
    issue(&tokens, "short-lived", "7d").await?;
    for (port, path) in [(&zipkin, "/api/v2/spans"), (&jaeger, "/api/traces")] {
        let url = format!("http://{}{path}", port.address());
        expect(post(&url, &old, &empty), 401, EXPIRED).await?;
    }
    for (url, path) in [
        (
            spanmill.otlp_grpc(),
            "/opentelemetry.proto.collector.trace.v1.TraceService/Export",
        ),
        (
            format!("http://{}", jaeger_grpc.address()),
            "/jaeger.api_v2.CollectorService/PostSpans",
        ),
    ] {
        let mut grpc = tonic::client::Grpc::new(Endpoint::from_shared(url)?.connect().await?);
        grpc.ready().await?;
        let mut request = tonic::Request::new(bytes::Bytes::new());
        request
            .metadata_mut()
            .insert("authorization", format!("Bearer {old}").parse()?);
        let response = grpc.unary(request, path.parse()?, server::grpc::BytesCodec);
        let status = response.await.unwrap_err();
        assert_eq!(status.code(), tonic::Code::Unauthenticated);
        assert!(status.message().contains(EXPIRED), "{status}");
    }
    let sign_in = client().post(spanmill.api("/login"));
    expect(sign_in.body(format!("token={old}")), 401, "has expired").await?;

    let refusals = r#"refusals_total{reason="unknown_credential"}"#;
    expect(get(&spanmill.api("/metrics"), OPERATORS), 200, refusals).await?;
    let status = json_of(get(&spanmill.api(STATUS), &reader)).await?;
    assert_eq!(status["rejected_requests"][0]["requests"], 6, "{status}");
    let kinds = status["attention"].as_array().unwrap().iter();
    assert_eq!(
        Vec::from_iter(kinds.map(|it| &it["kind"])),
        ["expired_token", "expiring_token"]
    );
    expect(
        get(&spanmill.api("/tenant"), &reader),
        200,
        "(collectors) has expired",
    )
    .await?;
    expect(
        get(&spanmill.api(ATTENTION), OPERATORS),
        200,
        "(collectors) expired on",
    )
    .await?;

    let before = json_of(get(&tokens, OPERATORS)).await?;
    let last_use = before["tokens"][0]["last_used_at"].as_str().unwrap();
    assert!(before["tokens"][1]["last_used_at"].is_null(), "{before}");
    let (spanmill, _) = spanmill.restart().await?;
    assert_eq!(
        json_of(get(&spanmill.api(TOKENS), OPERATORS)).await?,
        before
    );
    assert_eq!(history(&spanmill.api(HISTORY)).await?.len(), 3);
    let output = Command::new(binary("spanmillctl")?)
        .env("SPANMILL_TOKEN", OPERATORS)
        .args(["tenant", "tokens", "acme", "--url", &spanmill.api("")])
        .output()
        .await?;
    let text = String::from_utf8(output.stdout)?;
    assert!(
        text.contains(last_use) && text.contains("EXPIRED"),
        "{text}"
    );
    spanmill.stop().await.map(drop)
}

#[test]
fn generator_shows_the_use_of_tokens_on_distributors() -> anyhow::Result<()> {
    Network::run(async |mut network| {
        let store = tempfile::tempdir()?;
        let [first, second, third] = network.add_hosts(["g1", "d1", "d2"])?;
        let mut config = config();
        config["node_authentication"] = json!({"token": "token-of-the-cluster"});
        config["overrides"]["user_configurable_overrides"] =
            json!({"client": {"local": {"path": store.path()}}});
        let config = ClusterConfig::seeded_by(&[&first]).with(&config.to_string())?;
        let generator = Node::start(first, Target::Generator, &config).await?;
        let distributors = [
            Node::start(second, Target::Distributor, &config).await?,
            Node::start(third, Target::Distributor, &config).await?,
        ];
        let (tokens, empty) = (generator.api(TOKENS), json!({}));
        let reader = issue(&tokens, "dashboards", "90d").await?;
        let old = issue(&tokens, "collectors", "1s").await?;
        for node in &distributors {
            eventually("the expiry", || {
                expect(post(&node.otlp_http(), &old, &empty), 401, EXPIRED)
            })
            .await?;
        }
        eventually("the requests to show", || async {
            let status = json_of(get(&generator.api(STATUS), &reader)).await?;
            ensure!(status["rejected_requests"][0]["requests"] == 2, "{status}");
            ensure!(
                status["attention"].as_array().map(Vec::len) == Some(1),
                "{status}"
            );
            let list = json_of(get(&tokens, OPERATORS)).await?;
            ensure!(
                list["expired_tokens"][0]["last_used_at"].is_string(),
                "{list}"
            );
            expect(
                get(&generator.api(ATTENTION), OPERATORS),
                200,
                "(collectors) expired on",
            )
            .await
        })
        .await
    })
}
