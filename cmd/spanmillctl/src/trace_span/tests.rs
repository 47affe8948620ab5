use std::path::Path;

use super::*;

/// Both spans of a call, and a span whose trace id is too short.
const REQUEST: &str = r#"{"resourceSpans": [
  {"resource": {"attributes": [{"key": "service.name", "value": {"stringValue": "shop"}}]},
   "scopeSpans": [{"spans": [
     {"traceId": "0000000000000000000000000000000a", "spanId": "0000000000000001", "name": "pay",
      "kind": 3, "startTimeUnixNano": "1000000000", "endTimeUnixNano": "2000000000"},
     {"traceId": "0a", "spanId": "0000000000000002", "name": "short"}]}]},
  {"resource": {"attributes": [{"key": "service.name", "value": {"stringValue": "bank"}}]},
   "scopeSpans": [{"spans": [
     {"traceId": "0000000000000000000000000000000a", "spanId": "0000000000000003",
      "parentSpanId": "0000000000000001", "name": "take", "kind": 2,
      "attributes": [{"key": "http.method", "value": {"stringValue": "POST"}}],
      "startTimeUnixNano": "1000000000", "endTimeUnixNano": "2000000000"}]}]}]}"#;

const CONFIG: &str = "
overrides:
  defaults:
    metrics_generator:
      processors: [span-metrics-count, service-graphs]
      processor:
        span_metrics:
          dimensions: [http.method]
          filter_policies: [{exclude: {match_type: strict, attributes: [{key: name, value: pay}]}}]
      remote_write:
        - url: http://127.0.0.1:9090/write
          name: main
          write_relabel_configs: [{action: drop, source_labels: [__name__], regex: .*_client_.*}]
";

fn to_protobuf(bytes: Vec<u8>) -> anyhow::Result<Vec<u8>> {
    input::to_protobuf(bytes, Default::default())
}

fn args(directory: &Path, spans: &str) -> Args {
    let write = |name: &str, text: &str| {
        let file = directory.join(name);
        std::fs::write(&file, text).unwrap();
        file
    };
    Args {
        file: write("spans.json", spans),
        tenant: Some(TenantId::parse("acme").unwrap()),
        config_file: Some(write("config.yaml", CONFIG)),
        own_settings: None,
        live: false,
        expand_env: false,
        now: None,
        json: false,
    }
}

#[test]
fn output_has_the_rules_and_series_of_each_span() {
    let directory = tempfile::tempdir().unwrap();
    let args = args(directory.path(), REQUEST);
    let example = include_str!("example.txt");
    assert_eq!(run(&args).unwrap(), example);
    let page = include_str!("../../../../docs/troubleshooting/missing-span.md");
    assert!(
        page.contains(example),
        "docs/troubleshooting/missing-span.md has another example"
    );
}

#[test]
fn now_sets_the_time_of_arrival() {
    let directory = tempfile::tempdir().unwrap();
    // The spans end at 2026-01-01T00:00:02Z.
    let request = REQUEST.replace("UnixNano\": \"", "UnixNano\": \"176722560");
    let late = Args {
        now: Some(unix_nanos("2026-01-01T00:11:00Z").unwrap()),
        json: true,
        ..args(directory.path(), &request)
    };
    let json: serde_json::Value = serde_json::from_str(&run(&late).unwrap()).unwrap();
    let reasons = json["spans"].as_array().unwrap().iter();
    let reasons: Vec<_> = reasons.map(|span| &span["refused"]["reason"]).collect();
    let slack = "outside_metrics_ingestion_slack";
    assert_eq!(reasons, [slack, "invalid_trace_id", slack]);
}

#[test]
fn own_settings_of_the_tenant_apply() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("own.json");
    let own = r#"{"metrics_generator": {"processor": {"span_metrics": {"dimensions": []}}}}"#;
    std::fs::write(&file, own).unwrap();
    let mut args = args(directory.path(), REQUEST);
    assert!(run(&args).unwrap().contains("http_method="));
    args.own_settings = Some(file.clone());
    assert!(!run(&args).unwrap().contains("http_method="));
    let marked = format!("\u{feff}{own}");
    let utf16 = Vec::from_iter(marked.encode_utf16().flat_map(u16::to_le_bytes));
    std::fs::write(&file, utf16).unwrap();
    assert!(!run(&args).unwrap().contains("http_method="));
    std::fs::write(&file, r#"{"metrics_generator": {"max_active_series": 1}}"#).unwrap();
    let rejected = run(&args).unwrap_err().to_string();
    assert!(
        rejected.contains("metrics_generator.max_active_series"),
        "{rejected}"
    );
}

#[test]
fn a_single_span_can_have_its_resource_as_a_field() {
    let span = r#"{"traceId": "0000000000000000000000000000000a", "spanId": "0000000000000001",
        "resource": {"attributes": [{"key": "service.name", "value": {"stringValue": "s"}}]}}"#;
    let single = to_protobuf(span.into()).unwrap();
    let request = format!(
        r#"{{"resourceSpans": [{{"resource": {{"attributes": [{{"key": "service.name",
        "value": {{"stringValue": "s"}}}}]}}, "scopeSpans": [{{"spans": [{span}]}}]}}]}}"#
    );
    let request = otlp::json::to_protobuf(request.as_bytes()).unwrap().request;
    assert_eq!(single, request);
    // Protobuf is returned unchanged, even if its first bytes look like JSON.
    assert_eq!(to_protobuf(request.clone()).unwrap(), request);
    let other = to_protobuf(b"{\"a\": 1}".to_vec()).unwrap_err();
    assert!(other.to_string().contains("neither"), "{other}");
}

#[test]
fn reads_each_line_of_a_file_from_the_collector() {
    let directory = tempfile::tempdir().unwrap();
    let request: serde_json::Value = serde_json::from_str(REQUEST).unwrap();
    let [client, server] = [0, 1].map(|index| {
        serde_json::json!({"resourceSpans": [request["resourceSpans"][index]]}).to_string()
    });
    let logs = r#"{"resourceLogs": []}"#;
    let example = include_str!("example.txt");
    for (name, file) in [
        ("lines", format!("{client}\n{server}\n")),
        (
            "byte order mark, CRLF and empty lines",
            format!("\u{feff}\r\n{client}\r\n\r\n{server}\r\n\r\n"),
        ),
        ("no line break at the end", format!("{client}\n{server}")),
        ("logs between them", format!("{client}\n{logs}\n{server}\n")),
    ] {
        let args = args(directory.path(), &file);
        assert_eq!(run(&args).unwrap(), example, "{name}");
    }
    for (file, problem) in [
        (
            format!("{client}\n\n{{\"a\": 1}}\n"),
            "line 3: is neither an OTLP request",
        ),
        (
            format!("{client}\n{}", &server[..20]),
            "cannot be read as JSON: EOF while parsing a string at line 2",
        ),
        (logs.to_owned(), "no spans"),
    ] {
        let error = run(&args(directory.path(), &file)).unwrap_err();
        let error = format!("{error:#}");
        assert!(error.contains(problem), "{error}");
    }
}

/// The same two spans in the formats of the Collector, Tempo, Grafana and Jaeger.
#[test]
fn traces_are_read_as_other_tools_write_them() {
    let [client, server] = [("shop", 3, "01", ""), ("bank", 2, "02", "0000000000000001")].map(
        |(service, kind, span, parent)| {
            format!(
                r#"{{"resource":{{"attributes":[{{"key":"service.name","value":{{"stringValue":"{service}"}}}}]}},"scopeSpans":[{{"spans":[{{"traceId":"0000000000000000000000000000000a","spanId":"00000000000000{span}","parentSpanId":"{parent}","name":"pay","kind":{kind}}}]}}]}}"#
            )
        },
    );
    let request = format!(r#"{{"resourceSpans":[{client},{server}]}}"#);
    let want = otlp::json::to_protobuf(request.as_bytes()).unwrap().request;
    let base64 = format!(r#"{{"batches":[{client},{server}]}}"#)
        .replace(
            "0000000000000000000000000000000a",
            "AAAAAAAAAAAAAAAAAAAACg==",
        )
        .replace("0000000000000001", "AAAAAAAAAAE=")
        .replace("0000000000000002", "AAAAAAAAAAI=");
    let utf16 = request.encode_utf16().flat_map(u16::to_le_bytes);
    for (what, text) in [
        (
            "lines of a Collector, with other signals",
            format!(
                "{{\"resourceSpans\":[{client}]}}\n{{\"resourceLogs\":[]}}\n{{\"resourceSpans\":[{server}]}}\n"
            )
            .into_bytes(),
        ),
        ("a list", format!(r#"[{{"resourceSpans":[{client},{server}]}}]"#).into()),
        ("snake case", request.replace("resourceSpans", "resource_spans").into()),
        ("Grafana", request.replace("resourceSpans", "batches").into()),
        ("a protobuf library", base64.replace("batches", "resourceSpans").into()),
        (
            "base64 in snake case",
            base64.replace("parentSpan", "parent_span").replace("Id\"", "_id\"").into(),
        ),
        ("Tempo", base64.into()),
        ("Tempo, version 2 of the API", format!(r#"{{"trace":{request}}}"#).into()),
        ("Jaeger", format!(r#"{{"result":{request}}}"#).into()),
        ("a byte order mark", format!("\u{feff}{request}").into()),
        ("PowerShell", [0xff, 0xfe].into_iter().chain(utf16).collect()),
    ] {
        assert_eq!(to_protobuf(text).unwrap(), want, "{what}");
    }
    for (text, want) in [
        (
            &br#"{"data": null, "errors": [{"code": 404, "msg": "trace not found"}]}"#[..],
            "an error of Jaeger: \"trace not found\"",
        ),
        (&[0x1f, 0x8b, 8], "gunzip"),
        (b"```json\n[]\n```", "not JSON: it starts with \"```json\""),
    ] {
        let error = to_protobuf(text.to_vec()).unwrap_err().to_string();
        assert!(error.contains(want), "{error}");
    }
}

/// A failed call from `web` to `pay` in OTLP, and in the formats of Zipkin and Jaeger.
const OTLP_CALL: &str = r#"[
  {"traceId": "0000000000000000000000000000000a", "spanId": "0000000000000001", "name": "get", "kind": 3,
   "resource": {"attributes": [{"key": "service.name", "value": {"stringValue": "web"}}]},
   "startTimeUnixNano": "1000000000", "endTimeUnixNano": "1050000000"},
  {"traceId": "0000000000000000000000000000000a", "spanId": "0000000000000002", "name": "take", "kind": 2,
   "resource": {"attributes": [{"key": "service.name", "value": {"stringValue": "pay"}}]},
   "parentSpanId": "0000000000000001", "status": {"code": 2},
   "attributes": [{"key": "http.method", "value": {"stringValue": "POST"}}],
   "startTimeUnixNano": "1000000000", "endTimeUnixNano": "1050000000"}]"#;

const ZIPKIN_CALL: [&str; 2] = [
    r#"{"traceId": "000000000000000a", "id": "0000000000000001", "name": "get", "kind": "CLIENT",
        "localEndpoint": {"serviceName": "web"}, "timestamp": 1000000, "duration": 50000}"#,
    r#"{"traceId": "000000000000000a", "id": "0000000000000002", "parentId": "0000000000000001", "name": "take",
        "kind": "SERVER", "localEndpoint": {"serviceName": "pay"}, "timestamp": 1000000, "duration": 50000,
        "tags": {"http.method": "POST", "error": "true"}}"#,
];

const ZIPKIN_V1_CALL: &str = r#"[
  {"traceId": "a", "id": "1", "name": "get", "timestamp": 1000000, "duration": 50000,
   "annotations": [{"timestamp": 1000000, "value": "cs", "endpoint": {"serviceName": "web"}}]},
  {"traceId": "a", "id": "2", "parentId": "1", "name": "take", "timestamp": 1000000, "duration": 50000,
   "annotations": [{"timestamp": 1000000, "value": "sr", "endpoint": {"serviceName": "pay"}}],
   "binaryAnnotations": [{"key": "http.method", "value": "POST"}, {"key": "error", "value": "true"}]}]"#;

const JAEGER_CALL: &str = r#"{"traceID": "a", "warnings": null, "spans": [
  {"traceID": "a", "spanID": "1", "operationName": "get", "references": [], "startTime": 1000000,
   "duration": 50000, "tags": [{"key": "span.kind", "type": "string", "value": "client"}], "logs": null,
   "processID": "p1"},
  {"traceID": "a", "spanID": "2", "operationName": "take", "startTime": 1000000, "duration": 50000,
   "references": [{"refType": "CHILD_OF", "traceID": "a", "spanID": "1"}], "processID": "p2",
   "tags": [{"key": "span.kind", "type": "string", "value": "server"}, {"key": "error", "type": "bool", "value": true},
            {"key": "http.method", "type": "string", "value": "POST"}],
   "logs": [{"timestamp": 1000000, "fields": [{"key": "event", "type": "string", "value": "retry"}]}]}],
  "processes": {"p1": {"serviceName": "web", "tags": []}, "p2": {"serviceName": "pay"}}}"#;

#[test]
fn files_of_zipkin_and_jaeger_are_explained_like_the_same_spans_in_otlp() {
    let directory = tempfile::tempdir().unwrap();
    let explain = |file: &str| {
        let args = args(directory.path(), file);
        run(&Args { json: true, ..args }).unwrap()
    };
    let want = explain(OTLP_CALL);
    assert!(
        want.contains("traces_service_graph_request_failed_total"),
        "{want}"
    );
    let [client, server] = ZIPKIN_CALL;
    for (name, file) in [
        ("Zipkin", format!("[{client},{server}]")),
        (
            "Zipkin's list of traces",
            format!("[[{client}],[],[{server}]]"),
        ),
        (
            "Zipkin, one span after the other",
            format!("\u{feff}{client}\r\n{server}"),
        ),
        ("Zipkin, version 1", ZIPKIN_V1_CALL.to_owned()),
        (
            "Jaeger",
            format!(r#"{{"data": [{JAEGER_CALL}], "total": 0, "errors": null}}"#),
        ),
        ("Jaeger, only the trace", JAEGER_CALL.to_owned()),
    ] {
        assert_eq!(explain(&file), want, "{name}");
    }
}

#[test]
fn invalid_file_of_zipkin_or_jaeger_names_the_format_and_the_cause() {
    for (file, want) in [
        (
            ZIPKIN_CALL[0].replace("50000", "\"50ms\""),
            "the span with the id \"0000000000000001\" is not a valid span of Zipkin: invalid type: string \"50ms\", \
             expected a JSON number",
        ),
        (
            JAEGER_CALL.replace("\"p2\":", "\"p3\":"),
            "is not a valid trace of Jaeger: span 2 has the processID \"p2\", which is not in \"processes\"",
        ),
        (
            JAEGER_CALL.replace("startTime", "start"),
            "is not a valid trace of Jaeger: missing field `startTime`",
        ),
    ] {
        let error = to_protobuf(file.into_bytes()).unwrap_err();
        assert_eq!(format!("{error:#}"), want);
    }
}

#[test]
fn tags_of_zipkin_have_the_types_that_the_receiver_gives_them() {
    let directory = tempfile::tempdir().unwrap();
    let args = args(directory.path(), &ZIPKIN_CALL[1].replace("POST", "7"));
    assert!(run(&args).unwrap().contains("is \"7\": http_method"));
    let receiver = "distributor: {receivers: {zipkin: {parse_string_tags: true}}}";
    std::fs::write(
        args.config_file.as_ref().unwrap(),
        [CONFIG, receiver].concat(),
    )
    .unwrap();
    assert!(run(&args).unwrap().contains("is 7: http_method"));
}

#[test]
fn dimension_that_is_spelled_like_its_label_gets_the_name_of_the_attribute() {
    let directory = tempfile::tempdir().unwrap();
    let args = args(directory.path(), OTLP_CALL);
    let hints = |processor: &str| {
        let config = format!(
            "overrides: {{defaults: {{metrics_generator: {{processors: [span-metrics, service-graphs], \
             processor: {{{processor}}}}}}}}}"
        );
        std::fs::write(args.config_file.as_ref().unwrap(), config).unwrap();
        let text = run(&args).unwrap();
        let hints = text
            .lines()
            .filter_map(|line| line.split_once("the attribute is called "));
        let hints: Vec<_> = hints.map(|(_, hint)| hint.to_owned()).collect();
        hints
    };
    let method = "\"http.method\": write that in ";
    for (settings, list) in [
        ("span_metrics: {dimensions: [http_method]}", "dimensions"),
        (
            "span_metrics: {calls_dimensions: [HTTP.Method]}",
            "calls_dimensions",
        ),
        (
            "span_metrics: {dimension_mappings: [{name: verb, source_labels: [http_method]}]}",
            "source_labels",
        ),
        ("service_graphs: {dimensions: [http_method]}", "dimensions"),
        (
            "service_graphs: {dimensions: [server_http_method]}",
            "dimensions",
        ),
    ] {
        assert_eq!(hints(settings), [format!("{method}{list}")], "{settings}");
    }
    // Both resources have it.
    assert_eq!(
        hints("service_graphs: {dimensions: [service_name]}").len(),
        2
    );
    assert!(hints("span_metrics: {dimensions: [http.method, http_route]}").is_empty());
}

#[test]
fn comment_lines_are_skipped_and_keep_the_line_numbers() {
    let commented = format!(
        "// from the ticket\n{}",
        REQUEST.replacen('\n', "\n  # shop\n", 1)
    );
    assert_eq!(
        to_protobuf(commented.into()).unwrap(),
        to_protobuf(REQUEST.into()).unwrap()
    );
    let error = format!("{:#}", to_protobuf("// a\n// b\n{]".into()).unwrap_err());
    assert!(error.contains("line 3"), "{error}");
}

#[test]
fn include_any_bypasses_include_but_not_exclude() {
    let named = |side: &str, name: &str| {
        format!("{{{side}: {{match_type: strict, attributes: [{{key: name, value: {name}}}]}}}}")
    };
    for (policies, want, rule) in [
        (
            &[("include_any", "pay")][..],
            [true, false],
            "no include_any matches: rejected",
        ),
        (
            &[("include_any", "pay"), ("include_any", "take")],
            [true, true],
            "name is \"take\": included",
        ),
        (
            &[("include", "take"), ("include_any", "pay")],
            [true, true],
            "name is \"take\": passes",
        ),
        (
            &[("include", "other"), ("include_any", "pay")],
            [true, false],
            "name is \"take\", not \"other\": rejected",
        ),
        (
            &[("include_any", "pay"), ("exclude", "pay")],
            [false, false],
            "name is \"pay\": rejected",
        ),
    ] {
        let directory = tempfile::tempdir().unwrap();
        let args = args(directory.path(), REQUEST);
        let list: Vec<_> = policies
            .iter()
            .map(|(side, name)| named(side, name))
            .collect();
        let config = CONFIG.replace(&named("exclude", "pay"), &list.join(", "));
        std::fs::write(args.config_file.as_ref().unwrap(), config).unwrap();
        let text = run(&args).unwrap();
        let counted = ["pay", "take"].map(|name| text.contains(&format!("span_name=\"{name}\"")));
        assert_eq!(counted, want, "{policies:?}: {text}");
        assert!(text.contains(rule), "{policies:?}: {text}");
        assert_eq!(
            text.lines()
                .filter(|line| line.contains("filter_policies") && line.ends_with(": rejected"))
                .count(),
            want.iter().filter(|counts| !**counts).count(),
            "{text}"
        );
    }
}

/// Returns arguments without a tenant, for a configuration in which the service's name is the tenant.
fn by_attribute_args(directory: &Path, spans: &str, source: &str) -> Args {
    let args = Args {
        tenant: None,
        ..args(directory, spans)
    };
    let tenants = format!(
        "multitenancy_enabled: true\ndistributor: {{tenant: {{from: attribute, {source}}}}}"
    );
    std::fs::write(args.config_file.as_ref().unwrap(), tenants + CONFIG).unwrap();
    args
}

#[test]
fn spans_of_two_tenants_are_explained_apart_unless_a_tenant_is_named() {
    let directory = tempfile::tempdir().unwrap();
    let mut args = by_attribute_args(directory.path(), REQUEST, "attributes: [service.name]");
    let text = run(&args).unwrap();
    let (bank, shop) = text.split_once("== tenant shop\n").unwrap();
    assert!(bank.starts_with("== tenant bank\n"), "{text}");
    assert!(
        bank.contains("service.name names the tenant bank"),
        "{text}"
    );
    assert!(bank.contains(r#"_total{client="user","#), "{text}");
    assert!(!bank.contains("shop") && !shop.contains("bank"), "{text}");
    assert_eq!(
        shop.matches("service.name names the tenant shop").count(),
        2
    );

    args.tenant = Some(TenantId::parse("shop").unwrap());
    let text = run(&args).unwrap();
    assert!(text.contains(r#"{client="shop", server="bank"}"#), "{text}");
    let elsewhere = "--tenant names shop; without it, service.name names the tenant bank";
    assert!(
        text.contains(elsewhere) && text.matches("--tenant").count() == 1,
        "{text}"
    );
}

#[test]
fn span_without_a_valid_attribute_goes_to_the_fallback_or_is_rejected() {
    let directory = tempfile::tempdir().unwrap();
    let spans = REQUEST.replace("bank", "a/b");
    for (source, want) in [
        (
            "attributes: [team], id: unassigned",
            serde_json::json!(["unassigned", null]),
        ),
        ("attributes: [team]", serde_json::json!([null, "no_tenant"])),
        (
            "attributes: [service.name], id: unassigned",
            serde_json::json!([null, "invalid_tenant"]),
        ),
    ] {
        let args = Args {
            json: true,
            ..by_attribute_args(directory.path(), &spans, source)
        };
        let json: serde_json::Value = serde_json::from_str(&run(&args).unwrap()).unwrap();
        let mut spans = json["spans"].as_array().unwrap().iter();
        let span = spans.find(|span| span["name"] == "take").unwrap();
        let got = serde_json::json!([span["tenant"], span["refused"]["reason"]]);
        assert_eq!(got, want, "{source}");
        let is_explained = span["processors"] != serde_json::json!([]);
        assert_eq!(is_explained, span["refused"].is_null(), "{source}");
    }
}
