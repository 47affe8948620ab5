//! Grafana's requests for recent spans, with exact responses.

#![allow(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    reason = "a test fails by panicking"
)]

use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::ensure;
use prost::Message as _;
use proto::otlp::collector::ExportTraceServiceRequest;
use proto::otlp::common::{AnyValue, KeyValue, any_value};
use proto::otlp::resource::Resource;
use proto::otlp::trace::{ResourceSpans, ScopeSpans, Span, Status, TracesData};
use reqwest::Url;
use serde_json::{Value, json};
use spanmill_integration::Spanmill;
use spanmill_integration::http::client;
use spanmill_integration::traces::{SpanKind, StatusCode, post, text_attribute};

const SECOND: u64 = 1_000_000_000;

/// The trace with an error, and one without.
const FAILED: &str = "000000000000000000000000000000f1";
const HEALTHY: &str = "00000000000000000000000000000001";

const SETTINGS: &str = "
multitenancy_enabled: true
overrides:
  defaults: {metrics_generator: {processors: [span-metrics, local-blocks]}}
";

/// A whole minute, about two minutes ago, in seconds since 1970.
fn minute() -> u64 {
    #[allow(
        clippy::disallowed_methods,
        reason = "the program under test reads the machine's clock, too"
    )]
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
    (now.as_secs() / 60 - 2) * 60
}

fn span(trace: u128, id: u64, name: &str, start_ns: u64, milliseconds: u64) -> Span {
    Span {
        trace_id: trace.to_be_bytes().to_vec(),
        span_id: id.to_be_bytes().to_vec(),
        name: name.into(),
        kind: SpanKind::Server.into(),
        start_time_unix_nano: start_ns,
        end_time_unix_nano: start_ns + milliseconds * 1_000_000,
        ..Span::default()
    }
}

fn of_service(service: &str, spans: Vec<Span>) -> ResourceSpans {
    ResourceSpans {
        resource: Some(Resource {
            attributes: vec![text_attribute("service.name", service)],
            ..Resource::default()
        }),
        scope_spans: vec![ScopeSpans {
            spans,
            ..ScopeSpans::default()
        }],
        ..ResourceSpans::default()
    }
}

/// Two requests for a cart. The first one fails in the second service.
fn spans(minute: u64) -> ExportTraceServiceRequest {
    let start = (minute + 10) * SECOND;
    let mut failed = span(0xf1, 2, "read cart", start + SECOND / 100, 50);
    failed.parent_span_id = 1_u64.to_be_bytes().to_vec();
    failed.status = Some(Status {
        code: StatusCode::Error.into(),
        message: "no connection".into(),
    });
    failed.attributes = vec![KeyValue {
        key: "db.rows".into(),
        value: Some(AnyValue {
            value: Some(any_value::Value::IntValue(5)),
        }),
        ..KeyValue::default()
    }];
    ExportTraceServiceRequest {
        resource_spans: vec![
            of_service(
                "frontend",
                vec![
                    span(0xf1, 1, "GET /cart", start, 100),
                    span(1, 3, "GET /cart", start + 20 * SECOND, 200),
                ],
            ),
            of_service("cart", vec![failed]),
        ],
    }
}

async fn get(
    server: &Spanmill,
    tenant: &str,
    path: &str,
    parameters: &[(&str, &str)],
) -> anyhow::Result<(u16, String)> {
    let url = Url::parse_with_params(&server.api(path), parameters)?;
    let response = client().get(url).header("X-Scope-OrgID", tenant).send();
    let response = response.await?;
    Ok((response.status().as_u16(), response.text().await?))
}

async fn get_json(
    server: &Spanmill,
    path: &str,
    parameters: &[(&str, &str)],
) -> anyhow::Result<Value> {
    let (status, text) = get(server, "acme", path, parameters).await?;
    ensure!(status == 200, "{path} answered {status}: {text}");
    let mut body: Value = serde_json::from_str(&text)?;
    // It tells only how much was read.
    body.as_object_mut().unwrap().remove("metrics");
    Ok(body)
}

#[tokio::test]
async fn grafana_finds_spans_as_soon_as_they_are_accepted() -> anyhow::Result<()> {
    let server = Spanmill::builder().config(SETTINGS).start().await?;
    let minute = minute();
    let request = spans(minute);
    post(&server.otlp_http(), &request, Some("acme"))
        .await?
        .accepted()?;
    let (from, to) = (minute.to_string(), (minute + 60).to_string());
    let within = |query| [("q", query), ("start", from.as_str()), ("end", to.as_str())];
    let milliseconds = |seconds: u64| (seconds * 1_000).to_string();
    let label = |key: &str, value: &str| json!([{"key": key, "value": {"stringValue": value}}]);

    let query = "{} | count_over_time() by (name) with(exemplars=false)";
    let mut parameters = within(query).to_vec();
    parameters.push(("step", "1m"));
    assert_eq!(
        get_json(&server, "/api/metrics/query_range", &parameters).await?,
        json!({"series": [
            {
                "labels": label("name", "GET /cart"),
                "samples": [
                    {"timestampMs": milliseconds(minute)},
                    {"timestampMs": milliseconds(minute + 60), "value": 2},
                ],
            },
            {
                "labels": label("name", "read cart"),
                "samples": [
                    {"timestampMs": milliseconds(minute)},
                    {"timestampMs": milliseconds(minute + 60), "value": 1},
                ],
            },
        ]})
    );
    let query = "{ status = error } | rate()";
    assert_eq!(
        get_json(&server, "/api/metrics/query", &within(query)).await?,
        json!({"series": [{"labels": label("__name__", "rate"), "value": 1.0 / 60.0}]})
    );
    let mut parameters = within("{ status = error }").to_vec();
    parameters.push(("groupBy", "resource.service.name"));
    let summary = get_json(&server, "/api/metrics/summary", &parameters).await?;
    assert_eq!(summary["summaries"][0]["spanCount"], "1");
    assert_eq!(
        summary["summaries"][0]["series"],
        json!([{"key": "resource.service.name", "value": {"type": 5, "s": "cart"}}])
    );

    let found = get_json(&server, "/api/search", &within("{ span.db.rows > 4 }")).await?;
    let trace = &found["traces"][0];
    assert_eq!(found["traces"].as_array().unwrap().len(), 1);
    assert_eq!(trace["traceID"], FAILED);
    assert_eq!(trace["rootServiceName"], "frontend");
    assert_eq!(trace["rootTraceName"], "GET /cart");
    assert_eq!(trace["durationMs"], 100);
    assert_eq!(trace["spanSet"]["matched"], 1);
    assert_eq!(trace["spanSet"]["spans"][0]["spanID"], "0000000000000002");

    tags_are_offered(&server).await?;
    traces_are_complete(&server, &request).await?;
    server.stop().await?;
    Ok(())
}

async fn tags_are_offered(server: &Spanmill) -> anyhow::Result<()> {
    assert_eq!(
        get_json(server, "/api/search/tags", &[]).await?,
        json!({"tagNames": ["db.rows", "service.name"]})
    );
    assert_eq!(
        get_json(server, "/api/v2/search/tags", &[("scope", "span")]).await?,
        json!({"scopes": [{"name": "span", "tags": ["db.rows"]}]})
    );
    assert_eq!(
        get_json(server, "/api/search/tag/service.name/values", &[]).await?,
        json!({"tagValues": ["cart", "frontend"]})
    );
    assert_eq!(
        get_json(server, "/api/v2/search/tag/span.db.rows/values", &[]).await?,
        json!({"tagValues": [{"type": "int", "value": "5"}]})
    );
    let of_frontend = [("q", "{ resource.service.name = `frontend` }")];
    assert_eq!(
        get_json(server, "/api/search/tags", &of_frontend).await?,
        json!({"tagNames": ["service.name"]})
    );
    let of_errors = [("q", "{ status = error }")];
    assert_eq!(
        get_json(server, "/api/v2/search/tag/name/values", &of_errors).await?,
        json!({"tagValues": [{"type": "string", "value": "read cart"}]})
    );
    Ok(())
}

async fn traces_are_complete(
    server: &Spanmill,
    sent: &ExportTraceServiceRequest,
) -> anyhow::Result<()> {
    let path = format!("/api/traces/{FAILED}");
    let protobuf = client()
        .get(server.api(&path))
        .header("X-Scope-OrgID", "acme")
        .header("Accept", "application/protobuf");
    let trace = protobuf.send().await?.bytes().await?;
    let mut spans = TracesData::decode(trace)?.resource_spans;
    spans.sort_by_key(|resource| resource.scope_spans[0].spans[0].span_id.clone());
    let mut want = sent.resource_spans.clone();
    want[0].scope_spans[0].spans.truncate(1);
    // Grafana needs the scope and the status, also if they were not sent.
    for resource in &mut want {
        let scope_spans = &mut resource.scope_spans[0];
        scope_spans.scope.get_or_insert_default();
        scope_spans.spans[0].status.get_or_insert_default();
    }
    assert_eq!(spans, want);

    let trace = get_json(server, &format!("/api/v2/traces/{HEALTHY}"), &[]).await?;
    let spans = &trace["trace"]["resourceSpans"][0]["scopeSpans"][0]["spans"];
    assert_eq!(spans[0]["spanId"], "AAAAAAAAAAM=");
    let unknown = get_json(server, "/api/v2/traces/2", &[]).await?;
    assert_eq!(unknown, json!({"trace": {}}));
    let (status, _) = get(server, "acme", "/api/traces/2", &[]).await?;
    assert_eq!(status, 404);
    Ok(())
}

#[tokio::test]
async fn invalid_requests_say_what_to_do() -> anyhow::Result<()> {
    let file = tempfile::NamedTempFile::new()?;
    let off = "overrides: {off: {metrics_generator: {processors: [span-metrics]}}}";
    std::fs::write(file.path(), off)?;
    let runtime_file = format!(
        "overrides: {{per_tenant_override_config: '{}'}}",
        file.path().display()
    );
    let server = Spanmill::builder().config(SETTINGS).config(&runtime_file);
    let server = server.start().await?;
    for (tenant, path, query, want) in [
        ("acme", "/api/echo", "", (200, "echo\n")),
        (
            "acme",
            "/api/metrics/query",
            "{ bad",
            (400, "line 1, column 3: "),
        ),
        (
            "acme",
            "/api/metrics/query",
            "{}",
            (
                400,
                "not a metrics query: add a function such as `| rate()`, or find traces with /api/search",
            ),
        ),
        (
            "a|b",
            "/api/metrics/query",
            "{} | rate()",
            (200, "{\"series\":[]"),
        ),
        (
            "a/b",
            "/api/metrics/query",
            "{} | rate()",
            (400, "X-Scope-OrgID: "),
        ),
        (
            "off",
            "/api/metrics/query_range",
            "{} | rate()",
            (400, "localblocks processor not found"),
        ),
        // Grafana repeats these requests, and would show each error.
        ("off", "/api/search", "{}", (200, "{\"")),
        ("off", "/api/search/tags", "", (200, "{\"")),
        ("off", "/api/v2/search/tag/name/values", "", (200, "{\"")),
    ] {
        let (status, text) = get(&server, tenant, path, &[("q", query)]).await?;
        let context = format!("{tenant} {path} {query}: {status} {text}");
        assert_eq!(status, want.0, "{context}");
        assert!(text.starts_with(want.1), "{context}");
    }
    server.stop().await?;
    Ok(())
}

#[tokio::test]
async fn reading_spans_requires_a_role_of_its_own() -> anyhow::Result<()> {
    // The hashes of the tokens "test" and "spans".
    let credentials = "
authentication:
  credentials:
    - name: operator
      bearer_hash: sha256:9f86d081884c7d659a2feaa0c55ad015a3bf4f1b2b0b822cd15d6c15b0f00a08
      tenants: '*'
      roles: [write, read, admin]
    - name: grafana
      bearer_hash: sha256:cd6c32ae17a18e16e4fa0c22e84dfd7f82eb8e57dc29dd207faaef00f56ab0b3
      tenants: [acme, globex]
      roles: [spans]
";
    let server = Spanmill::builder().config(SETTINGS).config(credentials);
    let server = server.token("test").start().await?;
    for (token, tenant, want) in [
        ("test", "acme", 403),
        ("spans", "acme", 200),
        ("spans", "acme|globex", 200),
        ("spans", "acme|other", 403),
        ("wrong", "acme", 401),
    ] {
        let request = client()
            .get(server.api("/api/search/tags"))
            .header("X-Scope-OrgID", tenant)
            .bearer_auth(token);
        let status = request.send().await?.status().as_u16();
        assert_eq!(status, want, "{token} {tenant}");
    }
    server.stop().await?;
    Ok(())
}

#[tokio::test]
async fn time_before_the_retention_does_not_look_idle() -> anyhow::Result<()> {
    let (server, minute) = (
        Spanmill::builder().config(SETTINGS).start().await?,
        minute(),
    );
    post(&server.otlp_http(), &spans(minute), Some("acme"))
        .await?
        .accepted()?;
    let parameters = [("q", "{} | rate()"), ("since", "150m"), ("step", "10m")];
    let instant = get_json(&server, "/api/metrics/query", &parameters).await?;
    let per_hour = instant["series"][0]["value"].as_f64().unwrap() * 3_600.0;
    ensure!((per_hour - 3.0).abs() < 0.05, "{instant}");
    let range = get_json(&server, "/api/metrics/query_range", &parameters).await?;
    let first = range["series"][0]["samples"][0]["timestampMs"]
        .as_str()
        .unwrap();
    let first_start = first.parse::<u64>()? / 1_000 - 600;
    ensure!(
        (minute - 3_600..minute - 2_400).contains(&first_start),
        "{range}"
    );
    server.stop().await.map(drop)
}

#[tokio::test]
async fn name_of_a_tag_can_have_slashes() -> anyhow::Result<()> {
    let server = Spanmill::builder().config(SETTINGS).start().await?;
    let mut request = spans(minute());
    request.resource_spans[0].scope_spans[0].spans[0].attributes =
        vec![text_attribute("app.io/values", "cart")];
    post(&server.otlp_http(), &request, Some("acme"))
        .await?
        .accepted()?;
    for (path, want) in [
        ("/api/search/tag/app.io/values/values", json!(["cart"])),
        ("/api/search/tag/app.io%2Fvalues/values", json!(["cart"])),
        (
            "/api/v2/search/tag/span.app.io/values/values",
            json!([{"type": "string", "value": "cart"}]),
        ),
    ] {
        assert_eq!(
            get_json(&server, path, &[]).await?["tagValues"],
            want,
            "{path}"
        );
    }
    assert_eq!(
        get(&server, "acme", "/api/search/tag/name", &[]).await?.0,
        404
    );
    server.stop().await.map(drop)
}
