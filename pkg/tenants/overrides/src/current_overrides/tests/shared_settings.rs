//! Filters and weights for all processors.

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::json;

use super::*;

const KEYS: [&str; 3] = [
    "filter_policies",
    "span_multiplier_key",
    "enable_tracestate_span_multiplier",
];

/// The places of the keys below `processor`.
const BLOCKS: [&str; 4] = ["", "span_metrics.", "service_graphs.", "requests."];

/// The values that one layer sets, by their path below `processor`.
type Written = Vec<(String, Value)>;

fn excluding(name: &str) -> Value {
    json!([{"exclude": {"match_type": "strict", "attributes": [{"key": "name", "value": name}]}}])
}

fn document(written: &Written) -> Value {
    let mut processor = json!({});
    for (path, value) in written {
        *path.split('.').fold(&mut processor, |it, key| &mut it[key]) = value.clone();
    }
    json!({"metrics_generator": {"processor": processor}})
}

/// Returns the value of a processor's key, with the path and the number of the layer that it comes from.
fn model(layers: &[Written], block: &str, key: &str) -> Option<(Value, String, usize)> {
    let set = |block: &str, key: &str| {
        let path = format!("{block}{key}");
        let mut layers = layers.iter().enumerate().rev();
        let (layer, (_, value)) = layers.find_map(|(layer, written)| {
            Some((layer, written.iter().find(|it| it.0 == path && it.1 != "")?))
        })?;
        (!value.is_null()).then(|| (value.clone(), path.clone(), layer))
    };
    let weighs = |key: &&str| set(block, key).is_some_and(|it| it.0 != false);
    let follows_spans = block == "requests." && key != KEYS[0] && !KEYS[1..].iter().any(weighs);
    let of_spans = set("span_metrics.", key).filter(|_| follows_spans);
    set(block, key).or(set("", key)).or(of_spans)
}

#[test]
fn forall_layers_each_processor_has_and_explains_the_values_of_the_model() {
    const LAYERS: [&str; 3] = ["overrides.defaults", "plan", "tenant"];
    let mut random = StdRng::seed_from_u64(1);
    for _ in 0..100 {
        let layers = LAYERS.map(|layer| {
            let mut written = Written::new();
            for block in BLOCKS {
                let name = format!("{block}{layer}");
                let values = [
                    [excluding(&name), json!([])],
                    [json!(name), json!("")],
                    [json!(true), json!(false)],
                ];
                for (key, [value, none]) in KEYS.into_iter().zip(values) {
                    let value = match random.random_range(0..16) {
                        0 | 1 => value,
                        2 => none,
                        3 => Value::Null,
                        _ => continue,
                    };
                    written.push((format!("{block}{key}"), value));
                }
            }
            written
        });
        let [defaults, plan, mut entry] = layers.each_ref().map(document);
        entry["plan"] = json!("p");
        let config = json!({"overrides": {"defaults": defaults}});
        let file = json!({"plans": {"p": plan}, "overrides": {"a": entry}});
        let harness = Harness::new(&config.to_string(), &file.to_string());
        let in_force = json!(harness.get("a").processor);
        let explained = harness.reloader.overrides.explain(&tenant("a")).unwrap();
        for block in &BLOCKS[1..] {
            for (key, default) in KEYS.into_iter().zip([json!([]), json!(""), json!(false)]) {
                let own = format!("{block}{key}");
                let want = match model(&layers, block, key) {
                    Some((value, path, layer)) => (value, path, LAYERS[layer].to_owned()),
                    None => (default, own.clone(), "built-in".to_owned()),
                };
                let shown = explained.iter().find(|it| it.path.ends_with(&own)).unwrap();
                let path = shown.follows.as_ref().unwrap_or(&shown.path);
                let path = path.replace("metrics_generator.processor.", "");
                let got = (shown.value.clone(), path, shown.layer.to_string());
                assert_eq!(got, want, "{own} of {layers:?}");
                assert_eq!(in_force[block.trim_end_matches('.')][key], want.0);
            }
        }
    }
}

#[test]
fn filters_and_weights_that_miss_a_processor_get_a_warning() {
    const AT_SPANS: &str = "overrides.a.processor.span_metrics.filter_policies";
    const AT_SHARED: &str = "overrides.a.processor.filter_policies";
    const SPANS: &str = "span_metrics: {filter_policies: A}";
    const BOTH: &str = "span_metrics: {filter_policies: A}, requests: {filter_policies: A}";
    const OTHER: &str = "span_metrics: {filter_policies: B}";
    let path_of_warning = |everyone: &str, own: &str, processors: &str| {
        let file = format!(
            "overrides:
  '*': {{metrics_generator: {{processors: [span-metrics, requests], processor: {{{everyone}}}}}}}
  a: {{metrics_generator: {{{processors} processor: {{{own}}}}}}}"
        );
        let file = file.replace('A', &excluding("a").to_string());
        let harness = Harness::new("{}", &file.replace('B', &excluding("b").to_string()));
        assert_eq!(harness.reloader.overrides.rejected(None).len(), 0, "{file}");
        let lines = harness.warned(Some("a"));
        Vec::from_iter(lines.iter().filter_map(|it| it.strip_prefix("3 "))).join(", ")
    };
    for (name, everyone, own, want) in [
        ("only span metrics", "", SPANS, AT_SPANS),
        ("only span metrics change", BOTH, OTHER, AT_SPANS),
        ("over a shared list", "filter_policies: A", OTHER, AT_SPANS),
        ("equal lists", "filter_policies: A", SPANS, ""),
        ("shared", "", "filter_policies: A", ""),
        (
            "requests opt out",
            SPANS,
            "requests: {filter_policies: []}",
            "",
        ),
        (
            "spans opt out",
            "filter_policies: A",
            "span_metrics: {filter_policies: []}",
            "",
        ),
        (
            "an exception",
            "",
            &format!("filter_policies: B, {SPANS}"),
            "",
        ),
        (
            "hidden by a weaker layer",
            SPANS,
            "filter_policies: B",
            AT_SHARED,
        ),
        (
            "hidden everywhere",
            "",
            &format!("filter_policies: B, {BOTH}"),
            AT_SHARED,
        ),
        (
            "a copy of all settings",
            "",
            &format!("filter_policies: [], {BOTH}"),
            "",
        ),
        (
            "moved",
            SPANS,
            "filter_policies: B, span_metrics: {filter_policies: null}",
            "",
        ),
        (
            "hidden weights",
            "span_metrics: {span_multiplier_key: a}",
            "span_multiplier_key: b",
            "overrides.a.processor.span_multiplier_key",
        ),
    ] {
        assert_eq!(path_of_warning(everyone, own, ""), want, "{name}");
    }
    let (requests, spans) = ("processors: [requests],", "processors: [span-metrics],");
    assert_eq!(
        path_of_warning(SPANS, "", requests),
        "overrides.a.processors"
    );
    assert_eq!(path_of_warning("", SPANS, spans), "");
    let weights = "span_metrics: {span_multiplier_key: a}";
    assert_eq!(path_of_warning("", weights, requests), "");
}

#[test]
fn each_list_of_filters_is_checked_and_linted_once() {
    for block in BLOCKS {
        let path = format!("{block}filter_policies");
        let with = |key: &str, value: Value| {
            let spans =
                json!({"match_type": "strict", "attributes": [{"key": key, "value": value}]});
            let entry = document(&vec![(path.clone(), json!([{"exclude": spans}]))]);
            Harness::new("{}", &json!({"overrides": {"a": entry}}).to_string())
        };
        let at = |key: &str| {
            [format!(
                "1 overrides.a.processor.{path}[0].exclude.attributes[0].{key}"
            )]
        };
        let invalid = with("route", json!("a")).reloader.overrides.rejected(None);
        let paths = invalid
            .iter()
            .map(|it| format!("1 {}", it.path.replace("metrics_generator.", "")));
        assert_eq!(Vec::from_iter(paths), at("key"));
        assert_eq!(with("span.name", json!("a")).warned(None), at("key"));
        let incomplete = with("name", Value::Null);
        assert_eq!(incomplete.warned(None), at("value"));
        let in_force = json!(incomplete.get("a").processor).to_string();
        assert!(!in_force.contains("match_type"), "{path}");
    }
}

#[test]
fn shared_filter_by_kind_gets_a_warning_if_the_graph_takes_it() {
    let servers =
        "[{include: {match_type: strict, attributes: [{key: kind, value: SPAN_KIND_SERVER}]}}]";
    for (processor, further, warnings) in [
        ("service-graphs", "", 1),
        (
            "service-graphs, requests",
            "service_graphs: {filter_policies: []}",
            0,
        ),
        ("requests", "", 0),
    ] {
        let file = format!(
            "overrides: {{a: {{metrics_generator: {{processors: [{processor}], \
             processor: {{filter_policies: {servers}, {further}}}}}}}}}"
        );
        assert_eq!(
            Harness::new("{}", &file).warned(None).len(),
            warnings,
            "{file}"
        );
    }
}

#[test]
fn own_value_of_a_processor_conflicts_with_the_shared_one_of_the_runtime_file() {
    let file = "overrides: {a: {metrics_generator: {processor: {span_multiplier_key: a}}}}";
    let overrides = Harness::new("{}", file).reloader.overrides;
    for (key, want) in KEYS.into_iter().zip([false, true, false]) {
        let keys = ["metrics_generator", "processor", "requests", key];
        assert_eq!(
            overrides.runtime_file_sets(&tenant("a"), &keys),
            want,
            "{key}"
        );
    }
}
