//! Builds OTLP requests from the sets of spans in `testdata/collector/spans.yaml`.

use std::collections::BTreeMap;
use std::time::{Duration, UNIX_EPOCH};

use anyhow::Context;
use serde::Deserialize;
use serde_json::{Map, Value, json};
use spanmill_integration::http::{client, text_of};

#[derive(Deserialize)]
struct Resource {
    resource: Map<String, Value>,
    spans: Vec<Span>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Span {
    /// Its tens are the id of the trace.
    id: u64,
    parent: Option<u64>,
    links: Vec<u64>,
    name: String,
    kind: String,
    ms: u64,
    status: u8,
    state: String,
    attributes: Map<String, Value>,
    exceptions: usize,
}

/// Returns a request in JSON with the spans of a set, which ended `age` ago.
pub(super) fn request(set: &str, age: Duration) -> anyhow::Result<String> {
    let text = include_str!("../../../testdata/collector/spans.yaml")
        .replace("LONG_TEXT", &"x".repeat(3000));
    let sets: BTreeMap<String, Vec<Resource>> = serde_saphyr::from_str(&text)?;
    let end = UNIX_EPOCH.elapsed()? - age;
    let resources = sets.get(set).context("no such spans")?.iter().map(|resource| {
        let spans: Vec<_> = resource.spans.iter().map(|span| span.to_otlp(end)).collect();
        json!({"resource": {"attributes": attributes(&resource.resource)}, "scopeSpans": [{"spans": spans}]})
    });
    Ok(json!({"resourceSpans": resources.collect::<Vec<_>>()}).to_string())
}

pub(super) async fn send(url: &str, request: &str) -> anyhow::Result<()> {
    let post = client()
        .post(url)
        .header("Content-Type", "application/json");
    text_of(post.body(request.to_owned())).await.map(drop)
}

impl Span {
    fn to_otlp(&self, end: Duration) -> Value {
        let (trace_id, span_id) = (
            |id: u64| format!("{:032x}", id / 10),
            |id: u64| format!("{id:016x}"),
        );
        let kinds = ["", "internal", "server", "client", "producer", "consumer"];
        let links = self
            .links
            .iter()
            .map(|id| json!({"traceId": trace_id(*id), "spanId": span_id(*id)}));
        let event =
            json!({"attributes": [{"key": "exception.type", "value": {"stringValue": "Timeout"}}]});
        json!({
            "traceId": trace_id(self.id),
            "spanId": span_id(self.id),
            "parentSpanId": self.parent.map(span_id).unwrap_or_default(),
            "traceState": self.state,
            "name": self.name,
            "kind": kinds.iter().position(|kind| *kind == self.kind).unwrap(),
            "startTimeUnixNano": (end - Duration::from_millis(self.ms)).as_nanos().to_string(),
            "endTimeUnixNano": end.as_nanos().to_string(),
            "status": {"code": self.status},
            "attributes": attributes(&self.attributes),
            "links": links.collect::<Vec<_>>(),
            "events": vec![event; self.exceptions],
        })
    }
}

fn attributes(map: &Map<String, Value>) -> Value {
    let any_value = |value: &Value| match value {
        Value::String(_) => json!({"stringValue": value}),
        Value::Bool(_) => json!({"boolValue": value}),
        Value::Number(number) if number.is_f64() => json!({"doubleValue": value}),
        Value::Number(_) => json!({"intValue": value}),
        _ => value.clone(),
    };
    map.iter()
        .map(|(key, value)| json!({"key": key, "value": any_value(value)}))
        .collect()
}
