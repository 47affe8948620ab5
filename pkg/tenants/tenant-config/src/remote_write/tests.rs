//! Defaults and validation of a destination's settings.

mod relabel_rules;
mod restrictions;

use serde_json::json;

use super::*;

fn endpoint(document: serde_json::Value) -> EndpointConfig {
    serde_json::from_value(document).unwrap()
}

/// The documented defaults of `remote_write` in Prometheus.
#[test]
fn defaults_equal_those_of_prometheus() {
    let config = endpoint(json!({"url": "http://h/api/v1/write"}));
    assert_eq!(config.validate(), []);
    assert_eq!(config.remote_timeout, Duration::from_secs(30));
    assert_eq!(config.queue_config.min_backoff, Duration::from_millis(30));
    assert_eq!(config.queue_config.max_backoff, Duration::from_secs(5));
    assert_eq!(config.queue_config.max_shards, 50);
    assert!(!config.tls_config.insecure_skip_verify);
    assert_eq!(config.protobuf_message, ProtobufMessage::V1);
}

/// Prometheus sends 2,000, so that a collection of a large tenant takes dozens of requests.
#[test]
fn requests_have_up_to_25_000_samples_by_default() {
    let config = endpoint(json!({"url": "http://h/api/v1/write"}));
    assert_eq!(config.queue_config.max_samples_per_send, 25_000);
}

#[test]
fn accepts_the_message_names_of_prometheus_and_auto() {
    for (text, want) in [
        ("prometheus.WriteRequest", Some(ProtobufMessage::V1)),
        ("io.prometheus.write.v2.Request", Some(ProtobufMessage::V2)),
        ("auto", Some(ProtobufMessage::Auto)),
        ("io.prometheus.write.v3.Request", None),
    ] {
        let read = serde_json::from_value::<ProtobufMessage>(json!(text));
        assert_eq!(read.ok(), want, "{text}");
    }
}

#[test]
fn every_problem_is_reported_with_its_key() {
    for (document, keys) in [
        (json!({}), vec!["url"]),
        (json!({"url": "h:1/x"}), vec!["url"]),
        (json!({"url": "file:///etc/passwd"}), vec!["url"]),
        (json!({"url": "gopher://h/"}), vec!["url"]),
        (
            json!({"url": "http://h", "remote_timeout": "0s", "queue_config": {"max_shards": 0, "max_samples_per_send": 0}}),
            vec![
                "remote_timeout",
                "queue_config.max_samples_per_send",
                "queue_config.max_shards",
            ],
        ),
        (
            json!({"url": "http://h", "queue_config": {"min_shards": 3, "max_shards": 2}}),
            vec!["queue_config.min_shards"],
        ),
        (
            json!({"url": "http://h", "queue_config": {"min_shards": 2000, "max_shards": 1001}}),
            vec!["queue_config.max_shards"],
        ),
        (
            json!({"url": "http://h", "queue_config": {"min_backoff": "6s"}}),
            vec!["queue_config.max_backoff"],
        ),
        (
            json!({"url": "http://h", "headers": {"Content-Encoding": "gzip", "authorization": "x", "X-Ok": "y", "a b": "z"}}),
            vec![
                "headers.Content-Encoding",
                "headers.a b",
                "headers.authorization",
            ],
        ),
        (
            json!({"url": "http://h", "basic_auth": {"username": "u"}, "bearer_token": "t"}),
            vec!["authorization"],
        ),
        (
            json!({"url": "https://h", "tls_config": {"cert_file": "a"}}),
            vec!["tls_config.cert_file"],
        ),
        (
            json!({"url": "http://h", "write_relabel_configs": [{"action": "keep", "regex": "("}]}),
            vec!["write_relabel_configs[0]"],
        ),
        (
            json!({"url": "http://h", "sigv4": {}, "google_iam": {}}),
            vec!["authorization"],
        ),
        (
            json!({"url": "http://h", "sigv4": {"region": "a b", "access_key": "a", "external_id": "b"}}),
            vec!["sigv4.access_key", "sigv4.region", "sigv4.external_id"],
        ),
        (
            json!({"url": "http://h", "oauth2": {"token_url": "ftp://t", "client_secret": "a", "client_secret_file": "b", "tls_config": {"cert": "c"}, "no_proxy": "d"}}),
            vec![
                "oauth2.client_id",
                "oauth2.client_secret",
                "oauth2.token_url",
                "oauth2.no_proxy",
                "oauth2.tls_config.cert_file",
            ],
        ),
        (
            json!({"url": "http://h", "azuread": {"cloud": "AzureChina"}}),
            vec!["azuread.managed_identity"],
        ),
        (
            json!({"url": "http://h", "azuread": {"sdk": {}, "oauth": {"client_id": "a", "tenant_id": "b/c"}}}),
            vec![
                "azuread.managed_identity",
                "azuread.oauth.client_secret",
                "azuread.oauth.tenant_id",
            ],
        ),
        (
            json!({"url": "http://h", "headers": {"X-A": "1"}, "http_headers": {"x-a": {"values": ["1"]}, "Host": {"secrets": ["x"]}, "Authorization": {"files": ["f"]}, "X-B": {"values": ["a\nb"]}}}),
            vec![
                "http_headers.Authorization",
                "http_headers.Host",
                "http_headers.X-B",
                "http_headers.x-a",
            ],
        ),
        (
            json!({"url": "http://h", "proxy_url": "socks5://p", "proxy_from_environment": true}),
            vec!["proxy_url", "proxy_url"],
        ),
        (
            json!({"url": "http://h", "no_proxy": "a", "proxy_connect_header": {"X": ["1"]}}),
            vec!["no_proxy", "proxy_connect_header"],
        ),
        (
            json!({"url": "http://h", "proxy_url": "http://p", "proxy_connect_header": {"X": ["1\n"], "Proxy-Authorization": ["a"]}}),
            vec!["proxy_connect_header.X"],
        ),
        (
            json!({"url": "https://h", "tls_config": {"key": "a"}}),
            vec!["tls_config.key_file"],
        ),
        (
            json!({"url": "https://h", "tls_config": {"ca": "a", "ca_file": "b"}}),
            vec!["tls_config.ca"],
        ),
        (
            json!({"url": "https://h", "tls_config": {"max_version": "TLS11"}}),
            vec!["tls_config.max_version"],
        ),
        (
            json!({"url": "https://h", "tls_config": {"min_version": "TLS13", "max_version": "TLS13"}}),
            vec![],
        ),
    ] {
        let problems = endpoint(document.clone()).validate();
        let got: Vec<_> = problems.iter().map(|(key, _)| key.as_str()).collect();
        assert_eq!(got, keys, "{document}: {problems:?}");
    }
}

/// The keys of `remote_write` and `http_config` in Prometheus' documentation, each with its
/// default.
#[test]
fn accepts_every_key_of_prometheus() {
    let config = endpoint(json!({
        "url": "http://h", "name": "", "remote_timeout": "30s",
        "protobuf_message": "prometheus.WriteRequest", "headers": {},
        "write_relabel_configs": [], "send_exemplars": true, "round_robin_dns": false,
        "send_native_histograms": false, "metadata_config": {}, "queue_config": {},
        "basic_auth": null, "authorization": null, "tls_config": {}, "proxy_url": "",
        "no_proxy": "", "proxy_from_environment": false, "proxy_connect_header": {},
        "http_headers": {}, "enable_http2": true, "bearer_token": "", "bearer_token_file": "",
        "sigv4": null, "oauth2": null, "azuread": null, "google_iam": null,
    }));
    assert_eq!(config, endpoint(json!({"url": "http://h"})));
    assert_eq!(config.without_effect(), []);
}

#[test]
fn reports_settings_without_effect() {
    let config = endpoint(json!({
        "url": "http://h", "follow_redirects": true, "round_robin_dns": true,
        "send_exemplars": false, "metadata_config": {"send": false, "send_interval": "5s"},
        "queue_config": {"capacity": 1, "batch_send_deadline": "1s", "retry_on_http_429": false, "min_shards": 2},
    }));
    let keys: Vec<_> = config
        .without_effect()
        .iter()
        .map(|(key, _)| *key)
        .collect();
    assert_eq!(
        keys,
        [
            "follow_redirects",
            "round_robin_dns",
            "send_exemplars",
            "metadata_config.send_interval",
            "queue_config.capacity",
            "queue_config.batch_send_deadline",
        ]
    );
}

#[test]
fn only_a_written_false_switches_retries_of_429_off() {
    for (queue, drops) in [
        (json!({}), false),
        (json!({"max_shards": 2}), false),
        (json!({"retry_on_http_429": true}), false),
        (json!({"retry_on_http_429": false}), true),
    ] {
        let config = endpoint(json!({"url": "http://h", "queue_config": queue}));
        let printed = endpoint(serde_json::to_value(&config).unwrap());
        for config in [config, printed] {
            let found = config.queue_config.drops_samples();
            assert_eq!(found.is_some(), drops, "{queue}");
        }
    }
}

#[test]
fn rejects_settings_that_do_not_fit_the_protocol() {
    for (name, settings, want) in [
        (
            "delta over HTTP",
            json!({"protocol": "otlp-http", "temporality": "delta"}),
            None,
        ),
        ("gRPC", json!({"protocol": "otlp-grpc"}), None),
        (
            "delta in remote write",
            json!({"temporality": "delta"}),
            Some("temporality"),
        ),
        (
            "gRPC with a path",
            json!({"protocol": "otlp-grpc", "url": "http://h/v1/metrics"}),
            Some("url"),
        ),
        (
            "gRPC without HTTP/2",
            json!({"protocol": "otlp-grpc", "enable_http2": false}),
            Some("enable_http2"),
        ),
        (
            "plain gRPC through a proxy",
            json!({"protocol": "otlp-grpc", "proxy_url": "http://p"}),
            Some("proxy_url"),
        ),
        (
            "gRPC through a tunnel",
            json!({"protocol": "otlp-grpc", "url": "https://h", "proxy_url": "http://p"}),
            None,
        ),
    ] {
        let mut config = endpoint(settings);
        if config.url.is_empty() {
            config.url = Secret::new("http://h:4317");
        }
        let keys: Vec<_> = config.validate().into_iter().map(|(key, _)| key).collect();
        assert_eq!(keys, Vec::from_iter(want), "{name}");
    }
}

/// Examples from Prometheus' documentation and tests.
#[test]
fn accepts_the_settings_of_managed_services() {
    for document in [
        json!({"sigv4": {"region": "us-east-2"}}),
        json!({"sigv4": {
            "region": "us-east-2", "access_key": "a", "secret_key": "b", "service": "execute-api",
            "profile": "p", "role_arn": "arn:aws:iam::1:role/r", "external_id": "e",
            "session_name": "s", "tags": {"team": "t"}, "use_fips_sts_endpoint": true,
        }}),
        json!({"oauth2": {
            "client_id": "a", "client_secret_file": "f", "scopes": ["s"], "token_url": "https://t",
            "endpoint_params": {"audience": "x"}, "tls_config": {"insecure_skip_verify": true},
            "proxy_url": "http://p", "no_proxy": "q",
        }}),
        json!({"azuread": {"cloud": "AzureGovernment", "managed_identity": {"client_id": "a"}}}),
        json!({"azuread": {"managed_identity": {}}}),
        json!({"azuread": {"oauth": {"client_id": "a", "client_secret": "b", "tenant_id": "c-1"}}}),
        json!({"azuread": {"workload_identity": {"client_id": "a", "tenant_id": "b.example"}}}),
        json!({"azuread": {"sdk": {"tenant_id": ""}, "scope": "https://a/.default"}}),
        json!({"google_iam": {}}),
        json!({"google_iam": {"credentials_file": "f"}}),
    ] {
        let mut config = endpoint(document.clone());
        config.url = Secret::new("https://h");
        assert_eq!(config.validate(), [], "{document}");
    }
}

/// Names identify destinations in metrics and in the spool.
#[test]
fn destination_names_are_unique_within_a_list() {
    let list = [
        endpoint(json!({"url": "http://h", "name": "a"})),
        endpoint(json!({"url": "http://h"})),
        endpoint(json!({"url": "http://h", "name": "a"})),
        endpoint(json!({"url": "ftp://h"})),
    ];
    let keys: Vec<_> = validate_list(&list)
        .into_iter()
        .map(|(key, _)| key)
        .collect();
    assert_eq!(keys, ["[2].name", "[3].url"]);
}

#[test]
fn secrets_are_not_shown() {
    let config = endpoint(json!({
        "url": "http://user:canary@h/?key=canary",
        "headers": {"X-Key": "canary"},
        "basic_auth": {"username": "u", "password": "canary"},
        "authorization": {"credentials": "canary"},
        "bearer_token": "canary",
        "http_headers": {"X-Other": {"secrets": ["canary", "\n"]}},
        "tls_config": {"key": "canary"},
        "proxy_url": "ftp://user:canary@p/?key=canary",
        "proxy_connect_header": {"X": ["canary"], "b c": ["canary"]},
        "oauth2": {
            "client_secret": "canary", "token_url": "ftp://u:canary@t/",
            "endpoint_params": {"a": "canary"}, "tls_config": {"key": "canary"},
        },
        "sigv4": {"secret_key": "canary"},
        "azuread": {"oauth": {"client_secret": "canary"}},
    }));
    for shown in [
        format!("{config:?}"),
        serde_json::to_string(&config).unwrap(),
        format!("{:?}", config.validate()),
    ] {
        assert!(!shown.contains("canary"), "{shown}");
    }
}
