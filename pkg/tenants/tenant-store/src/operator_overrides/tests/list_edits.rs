//! Requests that add items to lists, or remove some.

use super::*;

const CONFIG: &str = "overrides: {defaults: {metrics_generator: {
  remote_write: [{url: 'https://ours'}],
  processor: {span_metrics: {dimensions: [a], histogram_buckets: [1, 4]}}}}}";

fn span_metrics(block: &Value) -> Value {
    json!({"metrics_generator": {"processor": {"span_metrics": block}}})
}

const PLANS: &str = "plans:
  pro: {metrics_generator: {processor: {span_metrics: {dimensions: [a, route]}}}}
  narrow: {metrics_generator: {processors: [span-metrics, service-graphs, host-info], allowed_processors: [span-metrics, service-graphs]}}
overrides: {}";

async fn start_with_plans(storage: &Path) -> Process {
    let path = storage.join("runtime.yaml");
    fs::write(&path, PLANS).unwrap();
    let config = OverridesConfig {
        per_tenant_override_config: path,
        ..OverridesConfig::default()
    };
    Process::start_with(storage, 0, CONFIG, config)
        .await
        .unwrap()
}

async fn patch(process: &Process, mut request: Value) -> Result<ChangeResponse, String> {
    if request.get("settings").is_none() {
        request["settings"] = json!({});
    }
    let change = OperatorChange::Patch(from_value(request).unwrap());
    let response = process.change(change).await;
    response.map_err(|it| telemetry::error_chain(&it).to_string())
}

#[tokio::test]
async fn list_of_a_temporary_plan_is_not_changed() {
    let storage = tempfile::tempdir().unwrap();
    let process = start_with_plans(storage.path()).await;
    let trial = json!({"settings": {"plan": "pro"}, "expires_in": "1h"});
    patch(&process, trial).await.unwrap();
    let dimensions = |item: &str| span_metrics(&json!({"dimensions": [item]}));
    for (verb, item) in [("add", "region"), ("add", "route"), ("remove", "a")] {
        let error = patch(&process, json!({verb: dimensions(item)}))
            .await
            .unwrap_err();
        assert!(error.contains("temporary change of plan"), "{error}");
    }
    // The plan does not set this list. A repetition meets the temporary value of its first request.
    let buckets = span_metrics(&json!({"histogram_buckets": [2]}));
    for is_first in [true, false] {
        let request = json!({"add": buckets, "name": "a", "expires_in": "3h"});
        assert_eq!(patch(&process, request).await.unwrap().stored, is_first);
    }
    process.limits_at(2);
    let added = patch(&process, json!({"add": dimensions("region")})).await;
    assert_eq!(
        added.unwrap().changes[0].after,
        Some(json!(["a", "region"]))
    );
}

#[tokio::test]
async fn removal_of_a_processor_keeps_forbidden_ones_and_names_those_that_stay_on() {
    let storage = tempfile::tempdir().unwrap();
    let process = start_with_plans(storage.path()).await;
    patch(&process, json!({"settings": {"plan": "narrow"}}))
        .await
        .unwrap();
    let processors = |name: &str| json!({"metrics_generator": {"processors": [name]}});
    let change = Change::Patch(processors("service-graphs").to_string().into());
    let own = process.layers.own.as_ref().unwrap();
    own.change(&acme(), change, None, false, None, |_| ())
        .await
        .unwrap();
    for (name, list, stays_on) in [
        (
            "service-graphs",
            Some(json!(["span-metrics", "host-info"])),
            true,
        ),
        ("service-graphs", None, true),
        ("span-metrics-size", None, true),
        ("span-metrics", Some(json!(["host-info"])), false),
    ] {
        let mut response = patch(&process, json!({"remove": processors(name)}))
            .await
            .unwrap();
        assert_eq!(
            response.changes.pop().and_then(|it| it.after),
            list,
            "{name}"
        );
        let warnings = response.warnings.concat();
        assert_eq!(
            warnings.contains(&format!("keeps {name},")),
            stays_on,
            "{warnings}"
        );
    }
}

#[tokio::test]
async fn list_starts_from_the_value_without_the_settings_of_the_tenant() {
    let storage = tempfile::tempdir().unwrap();
    let process = Process::start_with(storage.path(), 0, CONFIG, OverridesConfig::default());
    let process = process.await.unwrap();
    let change = Change::Patch(
        span_metrics(&json!({"dimensions": ["own"]}))
            .to_string()
            .into(),
    );
    let own = process.layers.own.as_ref().unwrap();
    own.change(&acme(), change, None, false, None, |_| ())
        .await
        .unwrap();
    let send = async |request: Value| {
        let response = patch(&process, request).await?;
        Ok::<_, String>(Value::from_iter(
            response.changes.into_iter().filter_map(|it| it.after),
        ))
    };
    let dimensions = |item: &str| span_metrics(&json!({"dimensions": [item]}));
    let buckets = span_metrics(&json!({"histogram_buckets": [2.5, 4.0]}));
    for (request, want) in [
        (json!({"add": dimensions("a")}), json!([])),
        (json!({"remove": dimensions("b")}), json!([])),
        (json!({"add": dimensions("b")}), json!([["a", "b"]])),
        (json!({"add": buckets}), json!([[1.0, 2.5, 4.0]])),
        (
            json!({"add": dimensions("c"), "remove": dimensions("a"), "expires_in": "1h"}),
            json!([["b", "c"]]),
        ),
    ] {
        assert_eq!(send(request.clone()).await, Ok(want), "{request}");
    }
    let destination = json!({"metrics_generator": {"remote_write": [{"url": "https://theirs"}]}});
    for (items, want) in [
        (dimensions("d"), "has a temporary value"),
        (dimensions("c"), "has a temporary value"),
        (destination, "is inherited"),
        (
            json!({"metrics_generator": {"max_active_series": [1]}}),
            "has no list",
        ),
        (
            json!({"metrics_generator": {"procesors": ["a"]}}),
            "has no list",
        ),
    ] {
        let error = send(json!({"add": items})).await.unwrap_err();
        assert!(error.contains(want), "{error}");
    }
}
