use settings::Secret;
use tenant_config::overrides_document::OverridesDocument;

use super::destination_rules::Rule;
use super::*;

fn check(yaml: &str) -> Result<Layer, Problems> {
    let secrets = SecretValues {
        by_name: [("s".to_owned(), Ok(Secret::new("canary:x")))].into(),
        ..SecretValues::default()
    };
    let rules = OperatorRules {
        secrets: Arc::new(secrets),
        ..OperatorRules::default()
    };
    rules.check(&settings::read_str("", yaml).unwrap().to_json())
}

fn check_destination(keys: &str) -> Result<Layer, Problems> {
    let url = if keys.starts_with("url") {
        ""
    } else {
        "url: 'https://h', "
    };
    check(&format!(
        "metrics_generator: {{remote_write: [{{{url}{keys}}}]}}"
    ))
}

#[test]
fn references_are_replaced_by_their_secrets() {
    for keys in [
        "basic_auth: {username: u, password: {secret: s}}",
        "headers: {x-scope-orgid: a, X-Key: {secret: s}}",
        "http_headers: {X-Zone: {values: [a]}, X-Key: {secrets: [{secret: s}]}}",
        "proxy_url: 'http://p', proxy_connect_header: {X-Key: [{secret: s}]}",
        "sigv4: {region: r, access_key: a, secret_key: {secret: s}}",
        "oauth2: {client_id: a, client_secret: {secret: s}, token_url: 'https://t'}",
        "azuread: {oauth: {client_id: a, tenant_id: t, client_secret: {secret: s}}}",
    ] {
        let layer = check_destination(keys).unwrap();
        assert!(
            layer.node().to_json().to_string().contains("canary"),
            "{keys}"
        );
    }
}

#[test]
fn secrets_files_and_the_environment_are_rejected_without_quoting_them() {
    for (keys, want) in [
        ("bearer_token: canary", "stores no secret"),
        (
            "bearer_token: {secret: s, note: canary}",
            "stores no secret",
        ),
        ("bearer_token: {secret: canary}", "does not define"),
        ("bearer_token: [{secret: s}]", "bearer_token"),
        ("headers: {X-Key: canary}", "stores no secret"),
        (
            "http_headers: {X-Key: {values: [canary]}}",
            "may be a secret",
        ),
        ("url: 'https://u:canary@h'", "has a user"),
        ("url: {secret: s}", "cannot have this secret"),
        ("url: 'http://127.0.0.1'", "may not reach"),
        ("proxy_url: 'https://h?canary'", "has a user"),
        (
            "tls_config: {cert: BEGIN PRIVATE KEY canary}",
            "private key",
        ),
        ("name: {secret: s}", "name"),
        ("name: '${NAME}'", "does not replace"),
        ("oauth2: {tls_config: {ca_file: f}}", "cannot use files"),
        ("basic_auth: [u, f]", "must have keys"),
        ("basic_auht: {}", "did you mean"),
        ("sigv4: {region: r}", "that of the host"),
        ("google_iam: {}", "identity of the host"),
    ] {
        let problems = check_destination(keys).unwrap_err().summary();
        assert!(
            problems.contains(want) && !problems.contains("canary"),
            "{keys}: {problems}"
        );
    }
}

#[test]
fn other_keys_cannot_carry_secrets_or_be_without_effect() {
    for yaml in [
        "metrics_generator: {remote_write_headers: {Authorization: a}}",
        "metrics_generator_remote_write: [{url: 'http://h', bearer_token_file: f}]",
        "storage: {password: a}",
        "ingestion: {rate_strategy: global}",
        "forwarders: [none]",
    ] {
        assert!(check(yaml).is_err(), "{yaml}");
    }
}

/// Calls `visit` with the path and schema of each setting, and descends if it returns true.
fn walk(root: &Value, schema: &Value, path: &str, visit: &mut impl FnMut(&str, &Value) -> bool) {
    for (key, property) in schema["properties"].as_object().into_iter().flatten() {
        let path = format!("{path}.{key}");
        if visit(&path, property) {
            walk(root, property, &path, visit);
        }
    }
    let target = schema["$ref"]
        .as_str()
        .and_then(|target| root.pointer(&target[1..]));
    let parts = [
        target,
        schema.get("items"),
        schema.get("additionalProperties"),
    ];
    let choices = ["anyOf", "oneOf", "allOf"].map(|key| schema[key].as_array());
    for part in parts
        .into_iter()
        .flatten()
        .chain(choices.into_iter().flatten().flatten())
    {
        walk(root, part, path, visit);
    }
}

/// A new setting of destinations fails here until it has a rule or is listed as rejected.
#[test]
fn every_secret_and_file_in_the_schema_has_a_safe_rule() {
    let root = schemars::schema_for!(OverridesDocument).to_value();
    let of_host = regex::Regex::new(
        "(^|_)(files?|path|dir|directory|profile|env|environment|command|socket)(_|$)",
    )
    .unwrap();
    let mut rejected = BTreeSet::new();
    walk(&root, &root, "", &mut |path, schema| {
        let key = path.rsplit('.').next().unwrap();
        let is_destination = matches!(
            path.split('.').nth(2),
            Some("remote_write" | "remote_write_headers")
        );
        let rule = Rule::of(key).filter(|_| is_destination);
        if is_destination && rule.is_none() {
            rejected.insert(key.to_owned());
            return false;
        }
        let is_file = schema["description"]
            .as_str()
            .is_some_and(|text| text.starts_with("File"));
        assert!(
            !of_host.is_match(key) && !is_file,
            "{path} may read from the host"
        );
        assert_eq!(
            schema.to_string().contains(r#""format":"secret""#),
            matches!(rule, Some(Rule::Secret | Rule::Url | Rule::SecretsByName)),
            "{path}"
        );
        if rule == Some(Rule::Public) {
            walk(&root, schema, path, &mut |path, _| {
                panic!("{path} is not checked")
            });
        }
        true
    });
    assert_eq!(
        Vec::from_iter(rejected).join(" "),
        "bearer_token_file ca_file cert_file client_secret_file credentials_file files google_iam \
         key_file managed_identity password_file profile proxy_from_environment sdk username_file \
         workload_identity"
    );
}
