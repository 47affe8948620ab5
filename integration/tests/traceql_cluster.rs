//! Any node of a cluster answers queries over the spans of all generators, and names those that do not
//! respond.

#![allow(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    reason = "a test fails by panicking"
)]

mod uninvolved_generator;

use std::fs;
use std::time::{Duration, UNIX_EPOCH};

use serde_json::{Value, json};
use spanmill_integration::http::{client, text_of};
use spanmill_integration::traces::{Traces, post};
use spanmill_integration::{ClusterConfig, Network, Node, Target, eventually};

/// The number of traces, each with one span. It is large enough for each generator to get some.
const TRACES: u64 = 60;

const COUNT: &str = "/api/metrics/query?q=%7B%7D%20%7C%20count_over_time()&since=5m";

async fn get(node: &Node, path: &str) -> anyhow::Result<Value> {
    let text = text_of(client().get(node.api(path))).await?;
    Ok(serde_json::from_str(&text)?)
}

fn count(response: &Value) -> u64 {
    response["series"][0]["value"].as_u64().unwrap_or(0)
}

/// Makes a node forget a generator that has been killed.
async fn forget(node: &Node, id: &str) -> anyhow::Result<()> {
    node.wait_until_dead(id).await?;
    let request = client().post(node.admin("/ring/forget"));
    let request = request.header("Content-Type", "application/json");
    text_of(request.body(json!({"id": id}).to_string())).await?;
    Ok(())
}

/// Waits until a query without `partial=true` has this count and this message.
async fn expect(node: &Node, path: &str, spans: u64, message: Option<&str>) -> anyhow::Result<()> {
    eventually(path, || async {
        let response = get(node, path).await?;
        let status = message.map(|_| "PARTIAL");
        anyhow::ensure!(
            count(&response) == spans
                && response["message"].as_str() == message
                && response["status"].as_str() == status,
            "{response}"
        );
        Ok(())
    })
    .await
}

#[test]
fn any_node_answers_for_all_generators() -> anyhow::Result<()> {
    Network::run(check_queries)
}

async fn check_queries(mut network: Network) -> anyhow::Result<()> {
    let hosts = network.add_hosts(["g1", "g2", "g3", "d1", "q1"])?;
    let config = ClusterConfig::seeded_by(&[&hosts[0], &hosts[3]])
        .with("overrides: {defaults: {metrics_generator: {processors: [span-metrics, local-blocks]}}}")?
        .with("query_frontend: {api_timeout: 10s}")?;
    let mut nodes = Vec::new();
    for host in hosts {
        let target = match host.name() {
            "d1" => Target::Distributor,
            "q1" => Target::Querier,
            _ => Target::Generator,
        };
        let is_lenient = host.name() == "d1";
        let layer = format!("query_frontend: {{metrics: {{partial_results: {is_lenient}}}}}");
        nodes.push(Node::start(host, target, &config.clone().with(&layer)?).await?);
    }
    let [g1, g2, g3, distributor, querier] = &mut nodes[..] else {
        unreachable!()
    };
    distributor.wait_for_generators(3).await?;
    querier.wait_for_generators(3).await?;
    for number in 1..=TRACES {
        let spans = Traces::of_service("shop").spans("GET /", 1, Duration::from_millis(5), number);
        let answer = post(&distributor.otlp_http(), &spans.request(), None).await?;
        answer.accepted()?;
    }

    for node in [&*g1, &*g3, &*distributor, &*querier] {
        let response = get(node, COUNT).await?;
        assert_eq!(
            count(&response),
            TRACES,
            "{}: {response}",
            node.host().name()
        );
        assert_eq!(response["status"], Value::Null);
    }
    let found = get(querier, "/api/search?q=%7B%7D&limit=100").await?;
    assert_eq!(found["traces"].as_array().unwrap().len() as u64, TRACES);
    for number in 1..=TRACES {
        let trace = get(querier, &format!("/api/v2/traces/{number:x}")).await?;
        let spans = &trace["trace"]["resourceSpans"][0]["scopeSpans"][0]["spans"];
        assert_eq!(
            spans.as_array().map(Vec::len),
            Some(1),
            "trace {number}: {trace}"
        );
    }
    let values = get(querier, "/api/search/tag/service.name/values").await?;
    assert_eq!(values["tagValues"], serde_json::json!(["shop"]));

    let why = querier.api("/why?service=shop&kind=failing&since_ms=0");
    let page = text_of(client().get(&why)).await?;
    assert!(page.contains("0 of 60 requests"), "{page}");

    g2.stop().await?;
    for node in [&*querier, &*distributor] {
        eventually("the news of the stop", || async {
            let ring = node.ring().await?;
            let mut members = ring["members"].as_array().into_iter().flatten();
            anyhow::ensure!(members.all(|member| member["id"] != "g2"), "{ring}");
            Ok(())
        })
        .await?;
    }
    let page = text_of(client().get(&why)).await?;
    assert_eq!(page.matches("g2 is stopped").count(), 1, "{page}");
    let range = COUNT.replace("query?", "query_range?");
    for path in [COUNT, &range, "/api/metrics/summary?q=%7B%7D&groupBy=name"] {
        let response = client().get(querier.api(path)).send().await?;
        assert_eq!(response.status(), 503, "{path}");
        let text = response.text().await?;
        assert!(text.contains("g2 is stopped"), "{text}");
    }
    assert_eq!(get(distributor, COUNT).await?["status"], "PARTIAL");
    let partial = format!("{COUNT}&partial=true");
    let response = get(querier, &partial).await?;
    assert_eq!(response["status"], "PARTIAL", "{response}");
    assert_eq!(
        response["message"],
        "g2 is stopped, so spans on its disk are missing"
    );
    g2.begin()?;
    g2.ready().await?;
    eventually("the spans of g2", || async {
        let response = get(querier, COUNT).await?;
        anyhow::ensure!(
            count(&response) == TRACES && response["status"].is_null(),
            "{response}"
        );
        Ok(())
    })
    .await?;

    g2.kill().await?;
    let response = get(querier, &partial).await?;
    assert_eq!(response["status"], "PARTIAL", "{response}");
    let message = response["message"].as_str().unwrap();
    assert!(message.contains("g2 did not respond"), "{message}");
    assert!(
        !message.contains("g1") && !message.contains("g3"),
        "{message}"
    );
    let rest = count(&response);
    assert!(0 < rest && rest < TRACES, "{response}");

    let lost = Some("spans of this time can be missing, because the disk of g2 is gone");
    forget(querier, "g2").await?;
    expect(querier, COUNT, rest, lost).await?;
    expect(g1, COUNT, rest, lost).await?;
    let start = UNIX_EPOCH.elapsed()?.as_secs() + 1;
    let later = COUNT.replace("since=5m", &format!("start={start}&end={}", start + 60));
    expect(querier, &later, 0, None).await?;
    // The disk has never had spans of that age.
    let start = start - 3 * 3_600;
    let earlier = COUNT.replace("since=5m", &format!("start={start}&end={}", start + 60));
    expect(querier, &earlier, 0, None).await?;

    g2.begin()?;
    g2.ready().await?;
    expect(querier, COUNT, TRACES, None).await?;

    // The id returns, but its spans do not.
    g2.stop().await?;
    fs::remove_dir_all(g2.directory().join("data"))?;
    g2.begin()?;
    g2.ready().await?;
    expect(querier, COUNT, rest, lost).await?;
    // This node has never heard of the old disk. The generators that it asks have.
    expect(g2, COUNT, rest, lost).await
}
