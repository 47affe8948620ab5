//! Addresses, files and credentials that admins and tenants may not use in a destination.

use super::*;

fn by(author: fn(Arc<AllowedAddresses>) -> Author, document: serde_json::Value) -> EndpointConfig {
    EndpointConfig {
        author: author(Arc::default()),
        ..endpoint(document)
    }
}

/// All spellings of an address in a URL have the same result.
#[test]
fn overrides_cannot_use_forbidden_addresses() {
    for hostile in [
        "http://127.0.0.1/",
        "http://127.1/",
        "http://127.0.1:9090/w",
        "http://0x7f.1/",
        "http://0x7f000001/",
        "http://0177.0.0.1/",
        "http://2130706433/",
        "http://127.0.0.1./",
        "http://%31%32%37.0.0.1/",
        "http://\u{ff11}\u{ff12}\u{ff17}.0.0.1/",
        "http://user:pw@127.0.0.1/",
        "http://[::1]:9090/w",
        "http://[0:0:0:0:0:0:0:1]/",
        "http://[::ffff:127.0.0.1]/",
        "http://[::ffff:7f00:1]/",
        "http://[::127.0.0.1]/",
        "http://[64:ff9b::127.0.0.1]/",
        "http://[::]/",
        "http://0.0.0.0/",
        "http://0/",
        "https://169.254.169.254/latest/meta-data/",
        "http://0xa9fea9fe/",
        "http://[fe80::1]/",
        "http://[fd00:ec2::254]/",
        "http://224.0.0.1/",
        "http://255.255.255.255/",
        "http://[ff02::1]/",
        "file:///etc/passwd",
        "gopher://mimir.example/",
        "ftp://mimir.example/",
        "unix:///run/docker.sock",
        "http://",
        "//mimir.example/",
    ] {
        for author in [Author::Admin, Author::Tenant] {
            let url = by(author, json!({"url": hostile}));
            let proxy = by(author, json!({"url": "http://h/", "proxy_url": hostile}));
            let keys = |config: EndpointConfig| {
                let problems = config.validate().into_iter();
                problems.map(|(key, _)| key).collect::<Vec<_>>()
            };
            assert_eq!(keys(url), ["url"], "{hostile}");
            assert_eq!(keys(proxy), ["proxy_url"], "{hostile}");
        }
    }
}

#[test]
fn operators_can_use_every_address_and_overrides_only_allowed_ones() {
    let document = json!({"url": "http://127.0.0.1:9090/", "proxy_url": "http://[::1]/"});
    assert_eq!(endpoint(document.clone()).validate(), []);
    let loopback = Arc::new(AllowedAddresses::new(vec!["loopback".parse().unwrap()]));
    let config = EndpointConfig {
        author: Author::Admin(loopback),
        ..endpoint(document)
    };
    assert_eq!(config.validate(), []);
    for usual in [
        "http://10.0.0.9/",
        "https://8.8.8.8/",
        "http://mimir.example/",
        "http://[2001:db8::1]/",
    ] {
        assert_eq!(
            by(Author::Admin, json!({"url": usual})).validate(),
            [],
            "{usual}"
        );
    }
}

#[test]
fn tenants_cannot_use_files_of_this_host_or_another_tenant_id() {
    let document = json!({
        "url": "https://h",
        "headers": {"x-scope-orgid": "other"},
        "http_headers": {"X-A": {"files": ["/etc/shadow"]}, "X-Scope-OrgID": {"values": ["b"]}},
        "basic_auth": {"username_file": "a", "password_file": "b"},
        "tls_config": {"ca_file": "c", "cert_file": "d", "key_file": "e"},
        "proxy_from_environment": true,
    });
    let problems = by(Author::Tenant, document.clone()).validate();
    let keys: Vec<_> = problems.iter().map(|(key, _)| key.as_str()).collect();
    assert_eq!(
        keys,
        [
            "headers.x-scope-orgid",
            "http_headers.X-Scope-OrgID",
            "http_headers.X-Scope-OrgID",
            "basic_auth.username_file",
            "basic_auth.password_file",
            "tls_config.ca_file",
            "tls_config.cert_file",
            "tls_config.key_file",
            "http_headers.X-A.files",
            "proxy_from_environment",
        ]
    );
    for (key, value) in [
        ("bearer_token_file", json!("f")),
        ("authorization", json!({"credentials_file": "f"})),
    ] {
        let problems = by(Author::Tenant, json!({"url": "http://h", key: value})).validate();
        assert_eq!(problems.len(), 1, "{key}");
    }
    for (key, value, problem) in [
        ("sigv4", json!({}), "sigv4.access_key"),
        (
            "sigv4",
            json!({"access_key": "a", "secret_key": "b", "profile": "c"}),
            "sigv4.access_key",
        ),
        ("azuread", json!({"managed_identity": {}}), "azuread.oauth"),
        ("google_iam", json!({}), "google_iam"),
        (
            "oauth2",
            json!({"client_id": "a", "client_secret_file": "f", "token_url": "https://t"}),
            "oauth2.client_secret_file",
        ),
        (
            "oauth2",
            json!({"client_id": "a", "token_url": "http://169.254.169.254/"}),
            "oauth2.token_url",
        ),
        (
            "oauth2",
            json!({"client_id": "a", "token_url": "https://t", "tls_config": {"ca_file": "f"}}),
            "oauth2.tls_config.ca_file",
        ),
    ] {
        let problems = by(Author::Tenant, json!({"url": "http://h", key: value})).validate();
        let keys: Vec<_> = problems.iter().map(|(key, _)| key.as_str()).collect();
        assert_eq!(keys, [problem]);
    }
    // The role would be assumed at a host that the tenant chooses.
    for region in ["@127.0.0.1:80/", "x.example/#", "a.b", "a?", "a\\"] {
        let role = json!({"region": region, "access_key": "a", "secret_key": "b", "role_arn": "r"});
        let problems = by(Author::Tenant, json!({"url": "http://h", "sigv4": role})).validate();
        let keys: Vec<_> = problems.iter().map(|(key, _)| key.as_str()).collect();
        assert_eq!(keys, ["sigv4.region"], "{region}");
    }
    let own = json!({"url": "http://h", "sigv4": {"access_key": "a", "secret_key": "b"}});
    assert_eq!(by(Author::Tenant, own).validate(), []);
    // Administrators write on behalf of tenants.
    let problems = by(Author::Admin, document).validate();
    assert_eq!(problems.len(), 1, "{problems:?}");
}
