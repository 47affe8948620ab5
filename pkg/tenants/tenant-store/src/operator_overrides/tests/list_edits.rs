//! Requests that add items to lists, or remove some.

use super::*;

const CONFIG: &str = "overrides: {defaults: {metrics_generator: {
  remote_write: [{url: 'https://ours'}],
  processor: {span_metrics: {dimensions: [a], histogram_buckets: [1, 4]}}}}}";

fn span_metrics(block: &Value) -> Value {
    json!({"metrics_generator": {"processor": {"span_metrics": block}}})
}

#[tokio::test]
async fn list_starts_from_the_value_without_the_settings_of_the_tenant() {
    let storage = tempfile::tempdir().unwrap();
    let process = Process::start_with(storage.path(), 0, CONFIG, OverridesConfig::default());
    let process = process.await.unwrap();
    let patch = Change::Patch(
        span_metrics(&json!({"dimensions": ["own"]}))
            .to_string()
            .into(),
    );
    let own = process.layers.own.as_ref().unwrap();
    own.change(&acme(), patch, None, false, None, |_| ())
        .await
        .unwrap();
    let send = async |mut request: Value| {
        request["settings"] = json!({});
        let change = OperatorChange::Patch(from_value(request).unwrap());
        let response = process.change(change).await;
        let response = response.map_err(|it| telemetry::error_chain(&it).to_string())?;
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
