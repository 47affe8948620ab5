use super::*;
use crate::KafkaConfig;

fn receiver(block: &str) -> (KafkaConfig, Vec<String>) {
    let text = format!("distributor: {{receivers: {{kafka: {{{block}}}}}}}");
    let mut root = settings::read_str("a", &text).unwrap();
    let warnings = normalize_receiver(&mut root);
    (
        settings::decode(root.get_path(&RECEIVER).unwrap()).unwrap(),
        warnings,
    )
}

fn ingest(text: &str) -> (Option<KafkaConfig>, String) {
    let (mut root, mut warnings) = (settings::read_str("a", text).unwrap(), Vec::new());
    let config = take_ingest(&mut root, false, &mut warnings);
    assert!(root.get("ingest").is_none());
    (config, warnings.join("\n"))
}

#[test]
fn older_spellings_mean_the_same_as_current_ones() {
    assert_eq!(
        receiver(
            "topic: a, encoding: otlp_json, auth: {tls: {}, plain_text: {username: u, password: p}}"
        ),
        receiver(
            "traces: {topics: [a], encoding: otlp_json}, tls: {}, auth: {sasl: {username: u, password: p}}"
        ),
    );
}

#[test]
fn keys_without_effect_get_a_reason() {
    let (config, warnings) = receiver("topic: a, traces: {topic: b}, session_timeout: 10s");
    assert_eq!(config.traces.topics, ["b"]);
    assert!(
        matches!(&warnings[..], [topic, session]
            if topic.ends_with("traces.topic replaces it") && session.ends_with("joining the group")),
        "{warnings:?}"
    );
}

#[test]
fn mistakes_are_reported_at_their_key() {
    for (key, block) in [
        ("brokers", "brokers: ['SSL://a:1']"),
        ("brokers", "brokers: 'a, [::1]:9092, b:port'"),
        ("traces.topics", "topic: 'spans-*'"),
        ("traces", "topic: '^('"),
        ("tenant.id", "tenant: {from: setting}"),
        ("max_backlog", "max_backlog: 0s"),
        ("max_record_bytes", "max_record_bytes: 1GiB"),
        ("tls", "tls: {cert_file: a}"),
        ("auth.kerberos", "auth: {kerberos: {realm: a}}"),
        ("auth.sasl.password", "auth: {sasl: {username: a}}"),
        (
            "auth.sasl.mechanism",
            "auth: {sasl: {mechanism: OAUTHBEARER}}",
        ),
    ] {
        let problems = receiver(block).0.validate("kafka");
        let paths: Vec<_> = problems.into_iter().map(|problem| problem.path).collect();
        assert_eq!(paths, [format!("kafka.{key}")], "{block}");
    }
}

#[test]
fn ingest_becomes_a_receiver_with_its_own_group() {
    let (config, warnings) = ingest(
        "ingest: {kafka: {address: 'k:1', topic: t, consumer_group: g, sasl_username: u, \
         sasl_password: 007, tls_enabled: true, write_timeout: 1s}}",
    );
    let (expected, _) = receiver(
        "brokers: ['k:1'], topic: t, encoding: tempo, group_id: g-spanmill, tenant: {from: key}, \
         initial_offset: earliest, tls: {}, auth: {sasl: {username: u, password: '007'}}",
    );
    assert_eq!(config, Some(expected));
    assert!(
        warnings.contains("write_timeout has no effect"),
        "{warnings}"
    );
}

#[test]
fn defaults_of_tempo_enable_neither_a_login_nor_tls() {
    let (config, _) = ingest(
        "metrics_generator: {codec: otlp}\ningest: {kafka: {topic: t, sasl_mechanism: PLAIN, \
         sasl_username: '', consumer_group: '', tls_enabled: false, tls_insecure_skip_verify: false}}",
    );
    let (expected, _) = receiver("topic: t, tenant: {from: key}, initial_offset: earliest");
    assert_eq!(config, Some(expected));
}

#[test]
fn an_unusable_ingest_block_is_only_a_warning() {
    for (cause, block) in [
        ("enabled is not true", "{enabled: off, kafka: {topic: t}}"),
        ("topic is not set", "{kafka: {topic: ''}}"),
        ("topic is not set", "[1]"),
        (
            "ingest.kafka.address",
            "{kafka: {topic: t, address: 'a b'}}",
        ),
        ("was not replaced", "{kafka: {topic: '${TOPIC}'}}"),
        ("GSSAPI", "{kafka: {topic: t, sasl_mechanism: GSSAPI}}"),
        (
            "precedence",
            "{kafka: {topic: t}}\ndistributor: {receivers: {kafka: }}",
        ),
    ] {
        let (config, warnings) = ingest(&format!("ingest: {block}"));
        assert!(
            config.is_none() && warnings.contains(cause),
            "{block}: {warnings}"
        );
    }
}
