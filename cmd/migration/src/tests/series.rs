//! Cases that the comparison with the real Collector (`integration/tests/full_suite/collector`) cannot show: other
//! programs and versions, and statements without a translation.

use super::*;

fn transformed(group: &serde_json::Value) -> String {
    let pipeline = collector("", "", "").replace(
        "[spanmetrics], exporters",
        "[spanmetrics], processors: [transform], exporters",
    );
    printed(
        Format::Collector,
        &format!("{pipeline}\nprocessors: {{transform: {{metric_statements: [{group}]}}}}"),
    )
}

#[test]
fn statements_without_a_translation_are_tasks_and_change_nothing() {
    let set = r#"set(datapoint.attributes["a"], "b") where"#;
    let test = r#"datapoint.attributes["span.name"] == "a""#;
    for (name, statement) in [
        (
            "function",
            r#"set(datapoint.attributes["a"], Concat(["a", "b"], ""))"#,
        ),
        ("field", r#"set(metric.unit, "s")"#),
        ("operator", &format!("{set} datapoint.value_int > 1")),
        (
            "invalid pattern",
            &format!(r#"{set} IsMatch(metric.name, "(")"#),
        ),
        (
            "name by attribute",
            &format!(r#"set(metric.name, "a") where {test}"#),
        ),
        (
            "resource by attribute",
            &format!(r#"set(resource.attributes["a"], "b") where {test}"#),
        ),
        ("many tests", &format!("{set} {}", [test; 40].join(" or "))),
        ("deep nesting", &format!("{set} {}", "(".repeat(100_000))),
    ] {
        let text = transformed(&statement.into());
        assert!(
            text.contains("metric_statements[0]: has no translation"),
            "{name}: {text}"
        );
        assert!(!text.contains("relabel_configs:"), "{name}: {text}");
    }
}

#[test]
fn statement_for_other_metrics_is_no_task() {
    let text = transformed(&r#"scale_metric(10.0) where metric.name == "cpu""#.into());
    assert!(
        text.contains("[0]: changes no series of span_metrics"),
        "{text}"
    );
}

#[test]
fn statement_after_a_change_of_its_groups_condition_is_a_task() {
    let text = transformed(&serde_json::json!({
        "context": "datapoint",
        "conditions": [r#"attributes["span.name"] == "a""#],
        "statements": [r#"set(attributes["span.name"], "b")"#, r#"set(attributes["c"], "d")"#],
    }));
    assert!(text.contains(".statements[0]: relabelling in"), "{text}");
    assert!(
        text.contains(".statements[1]: has no translation"),
        "{text}"
    );
}

#[test]
fn processors_of_alloy_are_translated() {
    let rest = r#"otelcol.processor.transform "g" {
  metric_statements {
    context = "datapoint"
    statements = [`set(attributes["zone"], "north")`]
  }
  output { metrics = [otelcol.processor.filter.g.input] }
}
otelcol.processor.filter "g" {
  metrics { datapoint = ["attributes[\"client\"] == \"probe\""] }
  output { metrics = [otelcol.exporter.prometheus.d.input] }
}
prometheus.remote_write "d" {
  endpoint { url = "http://a/push" }
}"#;
    let text = printed(
        Format::Alloy,
        &alloy("g", rest).replace("exporter.prometheus.g", "processor.transform.g"),
    );
    assert!(
        text.contains("replacement: north") && text.contains("regex: probe"),
        "{text}"
    );
    assert!(!text.contains("left out"), "{text}");
}

#[test]
fn old_image_keeps_its_old_behavior() {
    let config = "{receivers: {otlp: {}}, connectors: {spanmetrics: {}, servicegraph: {}}, \
        exporters: {prometheus: {add_metric_suffixes: false}}, service: {pipelines: {\
        traces: {receivers: [otlp], exporters: [spanmetrics, servicegraph]}, \
        metrics: {receivers: [spanmetrics, servicegraph], exporters: [prometheus]}}}}";
    for (version, is_recent) in [(120, false), (165, true)] {
        let resource = format!(
            "apiVersion: opentelemetry.io/v1beta1\nkind: OpenTelemetryCollector\nspec:\n  \
             image: otel/opentelemetry-collector-contrib:0.{version}.0\n  config: {config}"
        );
        let config = run(Format::Collector, &resource, false).unwrap().config;
        for key in [
            "enable_tracestate_span_multiplier",
            "use_span_links",
            "virtual_nodes",
        ] {
            assert_eq!(config.contains(key), is_recent, "{key}: {config}");
        }
        assert_eq!(
            config.contains("calls_metric_name: calls\n"),
            !is_recent,
            "{config}"
        );
    }
}

#[test]
fn labels_with_two_sources_are_differences() {
    for (level, key, from, wanted) in [
        ("datapoint", "job", "span.name", "can replace the label job"),
        (
            "resource",
            "instance",
            "host.name",
            "can replace the label instance",
        ),
        (
            "datapoint",
            "span_name",
            "span.name",
            "span_name and span.name share",
        ),
        (
            "datapoint",
            "span-kind",
            "span.name",
            "span-kind and span.kind share",
        ),
        (
            "resource",
            "host_name",
            "host.name",
            "host_name and host.name share",
        ),
    ] {
        let statement =
            format!(r#"set({level}.attributes["{key}"], {level}.attributes["{from}"])"#);
        let text = transformed(&statement.into());
        assert!(text.contains(wanted), "{text}");
    }
    let text = transformed(&r#"set(datapoint.attributes["span.name"], "a")"#.into());
    assert!(!text.contains("share the label"), "{text}");
    let exporter = "resource_to_telemetry_conversion: {enabled: true}";
    let text = printed(Format::Collector, &collector("", "", exporter));
    assert!(text.contains("also job and instance"), "{text}");
}

#[test]
fn missing_attribute_matches_no_pattern() {
    let config = |condition: &str| {
        let text = transformed(
            &format!(r#"set(datapoint.attributes["x"], "y") where {condition}"#).into(),
        );
        text.split_once("To do").unwrap().0.to_owned()
    };
    let optional = config(r#"IsMatch(resource.attributes["a"], "^b?$")"#);
    assert!(
        optional.contains(r#"regex: ".+""#) && optional.contains(r#"regex: "1;1""#),
        "{optional}"
    );
    for condition in [
        r#"IsMatch(resource.attributes["a"], "b")"#,
        r#"resource.attributes["a"] == nil"#,
    ] {
        assert!(!config(condition).contains("__tmp"), "{condition}");
    }
}
