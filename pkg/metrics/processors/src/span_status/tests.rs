use prost::Message as _;
use proto::otlp::common::any_value::Value::{BoolValue, DoubleValue, IntValue, StringValue};
use proto::otlp::common::{AnyValue, KeyValue};
use proto::otlp::trace::{self, Status};
use tenant_config::{MatchType, PolicyAttribute, PolicyMatch, PolicyValue};

use super::*;
use crate::rule::Rule;

/// Reads a span such as `server error key=404 other="404"`. It also has the attribute `app=1` on its resource.
fn read(
    failures: Option<&FailuresConfig>,
    graphs: Option<&ServiceGraphsConfig>,
    line: &str,
) -> (SpanStatus, Rule) {
    let mut words = line.split_whitespace();
    let mut place_in = |names: &str| {
        let word = words.next().unwrap();
        names.split(' ').position(|it| it == word).unwrap() as i32
    };
    let kind = place_in("unspecified internal server client producer consumer");
    let code = place_in("unset ok error");
    let attribute = |word: &str| {
        let (key, text) = word.split_once('=').unwrap();
        let value = (text.parse().map(IntValue).ok())
            .or(text.parse().map(DoubleValue).ok())
            .or(text.parse().map(BoolValue).ok())
            .unwrap_or(StringValue(text.trim_matches('"').to_owned()));
        KeyValue {
            key: key.replace("HTTP", HTTP_CODE_KEYS[0]),
            value: Some(AnyValue { value: Some(value) }),
            ..KeyValue::default()
        }
    };
    let span = trace::Span {
        kind,
        attributes: words.map(attribute).collect(),
        status: Some(Status {
            code,
            ..Status::default()
        }),
        ..trace::Span::default()
    };
    let (span, app) = (span.encode_to_vec(), attribute("app=1").encode_to_vec());
    let mut wanted = WantedKeys::default();
    let reader = StatusKeys::new(failures, graphs, &mut wanted);
    let (mut own, mut resource) = (vec![None; wanted.len()], vec![None; wanted.len()]);
    wanted.collect(&app, &mut resource).unwrap();
    let mut keys = KeySet::default();
    let span = Span::parse_with(&span, |attribute| {
        keys.add(wanted.collect(attribute, &mut own)?);
        Ok(())
    });
    let values = Values {
        resource: &resource,
        span: &own,
    };
    let span = span.unwrap();
    let status = reader.read(&span, values, keys, &mut FilterMemo::default());
    (status, reader.explain(&span, values))
}

fn built_in(line: &str) -> (SpanStatus, Rule) {
    read(Some(&FailuresConfig::default()), None, line)
}

#[test]
fn three_rules_for_failures_differ_on_purpose() {
    // A span, whether it fails its edge and its request, and what decides the latter.
    #[rustfmt::skip]
    let cases = [
        ("server unset", false, false, "status"),
        ("server error", true, true, "status"),
        ("server unset HTTP=200", false, false, "status"),
        ("server error HTTP=200", true, true, "status"),
        ("server unset HTTP=500", true, true, "span.HTTP"),
        ("server unset HTTP=500.0", true, true, "span.HTTP"),
        ("server ok HTTP=500", false, false, "status"),
        ("server unset HTTP=200 http.status_code=500", false, true, "span.http.status_code"),
        ("server unset HTTP=- http.status_code=500", false, true, "span.http.status_code"),
        // Only a server and the calls to it are excused.
        ("server unset HTTP=404", false, false, "span.HTTP"),
        ("server error HTTP=404", true, false, "span.HTTP"),
        ("client error HTTP=404", true, false, "span.HTTP"),
        ("producer error HTTP=403", true, false, "span.HTTP"),
        ("internal error HTTP=429", true, true, "status"),
        ("unspecified error HTTP=429", true, true, "status"),
        ("consumer error rpc.grpc.status_code=5", true, true, "status"),
        ("consumer unset HTTP=404", false, false, "status"),
        ("consumer unset HTTP=404 error=true", true, true, "span.error"),
        // Envoy
        ("server unset http.status_code=\"503\"", true, true, "span.http.status_code"),
        ("server unset http.status_code=\"0\" error=\"true\"", true, true, "span.error"),
        ("server unset error=false", false, false, "status"),
        ("server unset http.status_code=\"200\" grpc.status_code=\"14\"", false, true, "span.grpc.status_code"),
        ("server unset grpc.status_code=\"5\" error=\"true\"", true, false, "span.grpc.status_code"),
        // Micrometer, and applications with the same keys
        ("server unset status=\"503\" outcome=SERVER_ERROR", true, true, "span.status"),
        ("client error outcome=CLIENT_ERROR status=\"404\"", true, false, "span.status"),
        ("client error status=IO_ERROR outcome=UNKNOWN", true, true, "status"),
        ("server unset grpc.status_code=INTERNAL", false, true, "span.grpc.status_code"),
        ("server unset status=503", false, false, "status"),
        ("server error status=404 outcome=lost", true, true, "status"),
        ("server unset status=500 outcome=SUCCESS", false, false, "status"),
        ("server unset error.type=none", false, false, "status"),
        // The conventions
        ("server unset error.type=tool_error", false, true, "span.error.type"),
        ("server unset error.type=Invalid HTTP=400", false, false, "span.HTTP"),
        ("server unset rpc.grpc.status_code=13", false, true, "span.rpc.grpc.status_code"),
        ("server unset rpc.status_code=OK", false, false, "status"),
        ("server unset rpc.status_code=INTERNAL", false, true, "span.rpc.status_code"),
        ("client error rpc.response.status_code=NOT_FOUND", true, false, "span.rpc.response.status_code"),
        ("server error rpc.status_code=\"3\"", true, false, "span.rpc.status_code"),
        ("server error rpc.status_code=\"3\" rpc.system.name=grpc", true, false, "span.rpc.status_code"),
        ("server error rpc.status_code=\"3\" rpc.system.name=thrift", true, true, "status"),
        ("server unset rpc.status_code=\"2\" rpc.system=thrift", false, false, "status"),
        // Connect
        ("server error rpc.status_code=not_found rpc.system.name=connectrpc", true, false, "span.rpc.status_code"),
        ("server error rpc.connect_rpc.error_code=canceled", true, false, "span.rpc.connect_rpc.error_code"),
        ("server unset rpc.connect_rpc.error_code=data_loss", false, true, "span.rpc.connect_rpc.error_code"),
        // JSON-RPC and MCP
        ("server error rpc.status_code=\"3\" rpc.system.name=jsonrpc", true, true, "status"),
        ("server unset rpc.status_code=\"-32602\" rpc.system=jsonrpc", false, true, "span.rpc.status_code"),
        ("server unset rpc.jsonrpc.error_code=5", false, true, "span.rpc.jsonrpc.error_code"),
        ("server unset rpc.jsonrpc.error_code=0", false, false, "status"),
        ("server error rpc.status_code=\"-32602\" mcp.method.name=tools/call", true, false, "span.rpc.status_code"),
        ("server unset rpc.status_code=\"-32603\" mcp.method.name=tools/call", false, true, "span.rpc.status_code"),
    ];
    for (line, fails_edge, is_failed, want) in cases {
        let (status, Rule { rule, finding }) = built_in(line);
        assert_eq!(
            status.is_error(),
            line.contains(" error ") || line.ends_with(" error"),
            "{line}"
        );
        assert_eq!(status.is_failed_call(), fails_edge, "{line}");
        assert_eq!(status.is_failed_request(), is_failed, "{line}");
        assert_eq!(rule, want.replace("HTTP", HTTP_CODE_KEYS[0]), "{line}");
        assert_eq!(finding.ends_with(": failed"), is_failed, "{line}");
        let (of_graphs, _) = read(None, Some(&ServiceGraphsConfig::default()), line);
        assert_eq!(of_graphs.is_failed_call(), fails_edge, "{line}");
    }
}

#[test]
fn http_is_recognized_in_each_spelling_and_101_is_always_a_wait() {
    use Response::{Other, Wait};
    for (line, want) in [
        ("server unset HTTP=200", (true, Other)),
        ("server unset http.status_code=\"0\"", (true, Other)),
        ("server unset status=\"200\" outcome=SUCCESS", (true, Other)),
        ("server unset status=\"200\"", (false, Other)),
        ("server unset rpc.grpc.status_code=0", (false, Other)),
        ("server unset HTTP=101", (true, Wait)),
        ("server error HTTP=101 error.type=reset", (true, Wait)),
    ] {
        let (status, _) = built_in(line);
        assert_eq!((status.is_http(), status.response), want, "{line}");
    }
}

#[test]
fn rules_of_the_tenant_take_precedence_and_exclusions_come_first() {
    use Response::{GatewayError, Other, Refusal, ServerError, Wait};
    let rule = |keys: &[&str]| PolicyMatch {
        match_type: MatchType::Strict,
        attributes: Vec::from_iter(keys.iter().map(|key| PolicyAttribute {
            key: (*key).to_owned(),
            value: PolicyValue::Integer(1),
        })),
    };
    let config = FailuresConfig {
        include: vec![rule(&["span.a", "span.b"]), rule(&["span.bad"])],
        exclude: vec![rule(&["resource.app", "span.fine"])],
    };
    #[rustfmt::skip]
    let cases = [
        ("server unset a=1", false, Other, "status"),
        ("server ok a=1 b=1", true, ServerError, "failures.include[0]"),
        ("server unset bad=1 HTTP=429", true, ServerError, "failures.include[1]"),
        ("server unset bad=1 HTTP=503", true, GatewayError, "failures.include[1]"),
        ("server unset bad=1 HTTP=101", true, Wait, "failures.include[1]"),
        ("server unset bad=1 fine=1", false, Other, "failures.exclude[0]"),
        ("consumer error fine=1", false, Refusal, "failures.exclude[0]"),
        ("server unset fine=1 HTTP=503", false, Refusal, "failures.exclude[0]"),
    ];
    for (line, is_failed, response, want) in cases {
        let (status, Rule { rule, finding }) = read(Some(&config), None, line);
        let got = (status.is_failed_request(), status.response, &*rule);
        assert_eq!(got, (is_failed, response, want), "{line}");
        assert_eq!(finding.ends_with(": failed"), is_failed, "{line}");
        let fails_edge = built_in(line).0.is_failed_call();
        assert_eq!(status.is_failed_call(), fails_edge, "{line}");
    }
}
