//! Converts the connection settings and credentials of exporters.

use tenant_config::remote_write::headers::RESERVED_HEADERS;

use super::Converter;
use super::processors::report_undefined;
use super::rules::Rule::{
    self, Block, Blocks, Merged, Renamed, RenamedBlock, Scalars, Texts, Unneeded, Unsupported,
};
use crate::Outcome::{Converted, Differs, ToDo};
use crate::output::Yaml;
use crate::pipeline::Pipeline;
use crate::setting::{Setting, Value};

/// The name in messages for an entry of `metrics_generator.storage.remote_write`.
pub(super) const ENDPOINT: &str = "remote_write[]";

pub(super) const RELABEL: &[Rule] = &[
    Texts(&[
        "source_labels",
        "separator",
        "regex",
        "target_label",
        "replacement",
        "action",
    ]),
    Scalars(&["modulus"]),
];

/// `tls_config` of Prometheus, and Alloy's names for its keys.
const PROMETHEUS_TLS: Rule = Block(
    "tls_config",
    &[
        Texts(&[
            "ca",
            "ca_file",
            "cert",
            "cert_file",
            "key",
            "key_file",
            "server_name",
            "min_version",
            "max_version",
        ]),
        Renamed("ca_pem", "ca"),
        Renamed("cert_pem", "cert"),
        Renamed("key_pem", "key"),
        Scalars(&["insecure_skip_verify"]),
    ],
);

/// `tls` of the Collector's clients.
pub(super) const CLIENT_TLS: Rule = RenamedBlock(
    "tls",
    "tls_config",
    &[
        Texts(&["ca_file", "cert_file", "key_file"]),
        Renamed("ca_pem", "ca"),
        Renamed("cert_pem", "cert"),
        Renamed("key_pem", "key"),
        Texts(&["server_name"]),
        Renamed("server_name_override", "server_name"),
        Scalars(&["insecure_skip_verify"]),
        Unneeded(&["insecure"], "the scheme of the URL decides about TLS"),
        Unneeded(
            &["reload_interval"],
            "files are read again when they change",
        ),
        Unsupported(
            &["include_system_ca_certs_pool"],
            "ca_file replaces the system's authorities; put all that you need into it",
        ),
    ],
);

const PROXY: Rule = Texts(&["proxy_url", "no_proxy", "proxy_connect_header"]);

const BASIC_AUTH: Rule = Texts(&["username", "username_file", "password", "password_file"]);

const OAUTH2: Rule = Texts(&[
    "client_id",
    "client_secret",
    "client_secret_file",
    "token_url",
    "scopes",
    "endpoint_params",
]);

/// The Collector's extension `oauth2client`.
pub(super) const OAUTH2_EXTENSION: &[Rule] = &[
    OAUTH2,
    CLIENT_TLS,
    Unneeded(
        &["timeout", "expiry_buffer"],
        "spanmill renews tokens in time",
    ),
];

/// `remote_write` of Prometheus and Agent's static mode, and Alloy's `endpoint`.
pub(super) const PROMETHEUS_CLIENT: &[Rule] = &[
    Texts(&[
        "name",
        "url",
        "remote_timeout",
        "headers",
        "protobuf_message",
        "bearer_token",
        "bearer_token_file",
    ]),
    Scalars(&["enable_http2", "proxy_from_environment"]),
    PROXY,
    PROMETHEUS_TLS,
    Block("basic_auth", &[BASIC_AUTH]),
    Block(
        "authorization",
        &[Texts(&["type", "credentials", "credentials_file"])],
    ),
    Block(
        "oauth2",
        &[
            OAUTH2,
            PROXY,
            PROMETHEUS_TLS,
            Scalars(&["proxy_from_environment"]),
        ],
    ),
    Block(
        "sigv4",
        &[Texts(&[
            "region",
            "access_key",
            "secret_key",
            "profile",
            "role_arn",
        ])],
    ),
    Block(
        "azuread",
        &[
            Texts(&["cloud", "scope"]),
            Block("managed_identity", &[Texts(&["client_id"])]),
            Block(
                "oauth",
                &[Texts(&["client_id", "client_secret", "tenant_id"])],
            ),
            Block(
                "workload_identity",
                &[Texts(&["client_id", "tenant_id", "token_file_path"])],
            ),
            Block("sdk", &[Texts(&["tenant_id"])]),
        ],
    ),
    Block("google_iam", &[Texts(&["credentials_file"])]),
    Block(
        "queue_config",
        &[
            Scalars(&[
                "max_samples_per_send",
                "max_shards",
                "min_shards",
                "retry_on_http_429",
            ]),
            Texts(&["min_backoff", "max_backoff", "sample_age_limit"]),
            Unneeded(
                &["capacity", "batch_send_deadline"],
                "samples wait on disk, and are sent at once",
            ),
        ],
    ),
    Blocks("write_relabel_configs", "write_relabel_configs", RELABEL),
    Blocks("write_relabel_config", "write_relabel_configs", RELABEL),
    Unneeded(
        &["send_exemplars", "send_native_histograms"],
        "spanmill sends the exemplars and histograms that it generates",
    ),
    Block(
        "metadata_config",
        &[
            Scalars(&["send"]),
            Unneeded(
                &["send_interval", "max_samples_per_send"],
                "there are no separate requests for metadata",
            ),
        ],
    ),
    Unneeded(
        &["round_robin_dns"],
        "spanmill has no such setting, and does not need it",
    ),
    Unsupported(
        &["follow_redirects"],
        "spanmill never follows redirects; make sure that the URL is the final one",
    ),
    Unsupported(
        &["http_headers"],
        "left out; add the headers to headers or http_headers of the destination",
    ),
];

impl Converter<'_> {
    /// Converts the extension that a client's `auth` names.
    pub(super) fn authenticator(
        &mut self,
        pipeline: &Pipeline<'_>,
        client: &Setting,
        endpoint: &mut Yaml,
    ) {
        let Some(auth) = client.get("auth") else {
            return;
        };
        let name = match &auth.value {
            Value::Reference(name) => Some(name.as_str()),
            _ => auth.get("authenticator").and_then(Setting::scalar),
        };
        let Some(extension) = name.and_then(|name| pipeline.extension(name)) else {
            return report_undefined(auth);
        };
        let (key, rules): (_, &[Rule]) = match extension.kind.as_str() {
            "basicauth" | "basic" => (
                "basic_auth",
                &[
                    Texts(&["username", "password"]),
                    Merged("client_auth", &[BASIC_AUTH]),
                ],
            ),
            "bearertokenauth" | "bearer" => (
                "authorization",
                &[
                    Renamed("scheme", "type"),
                    Renamed("token", "credentials"),
                    Renamed("filename", "credentials_file"),
                ],
            ),
            "oauth2client" | "oauth2" => ("oauth2", OAUTH2_EXTENSION),
            "sigv4auth" | "sigv4" => (
                "sigv4",
                &[
                    Texts(&["region"]),
                    Renamed("service", "service_name"),
                    Merged(
                        "assume_role",
                        &[
                            Renamed("arn", "role_arn"),
                            Texts(&["session_name", "external_id"]),
                        ],
                    ),
                ],
            ),
            _ => {
                let message = "no equivalent, left out; give the destination headers or other \
                               credentials, see docs/operators/remote-write.md";
                extension.settings.report(ToDo, message);
                return auth.mark_reported();
            }
        };
        let (name, mut block) = (format!("{ENDPOINT}.{key}"), Yaml::EMPTY);
        self.apply(extension.settings, rules, &mut block, &name);
        endpoint.set(key, block);
        auth.report(Converted, name);
        self.close(extension.settings);
    }
}

/// Removes the headers that spanmill sets itself, and moves an `Authorization` header to
/// `authorization`, which spanmill requires for it.
pub(super) fn headers(client: &Setting, endpoint: &mut Yaml) {
    let pair = |item: &Yaml| match item.get("name")? {
        Yaml::Text(name) => Some((name.clone(), item.get("value")?.clone())),
        _ => None,
    };
    let (block, mut others) = match (client.get("headers"), endpoint.get("headers")) {
        (Some(block), Some(Yaml::Map(headers))) => (block, headers.clone()),
        (Some(block), Some(Yaml::List(items))) => (block, items.iter().filter_map(pair).collect()),
        _ => return,
    };
    let is_reserved = |name: &str| RESERVED_HEADERS.contains(&name.to_ascii_lowercase().as_str());
    for (name, _) in others.extract_if(.., |(name, _)| is_reserved(name)) {
        block.remark(
            Differs,
            format!("{name} is left out, because spanmill sets this header itself"),
        );
    }
    let is_authorization = |name: &str| name.eq_ignore_ascii_case("authorization");
    let found: Vec<_> = others
        .extract_if(.., |(name, _)| is_authorization(name))
        .collect();
    let setting = block
        .children()
        .iter()
        .find(|header| is_authorization(&header.key))
        .unwrap_or(block);
    match endpoint {
        Yaml::Map(entries) if others.is_empty() => entries.retain(|(key, _)| key != "headers"),
        _ => endpoint.set("headers", Yaml::Map(others)),
    }
    let Some((_, Yaml::Text(value))) = found.first() else {
        return;
    };
    // A space in the default of a variable does not end the scheme.
    match value
        .split_once(' ')
        .filter(|(scheme, _)| !scheme.contains("${"))
    {
        Some((scheme, credentials)) => {
            endpoint.set("authorization.type", scheme);
            endpoint.set("authorization.credentials", credentials);
            setting.report(Converted, format!("{ENDPOINT}.authorization"));
        }
        None => {
            endpoint.set("authorization.credentials", Yaml::text(value));
            let message = "became authorization.credentials, which is sent after \"Bearer\"; \
                           if the value starts with a scheme, move that to authorization.type";
            setting.report(ToDo, message);
        }
    }
}

pub(super) fn tls_versions(client: &Setting, endpoint: &mut Yaml) {
    let parse = |version: &str| {
        let is_known = ["1.0", "1.1", "1.2", "1.3"].contains(&version);
        is_known.then(|| format!("TLS{}", version.replace('.', "")))
    };
    for key in ["min_version", "max_version"] {
        if let Some(tls) = client.get("tls")
            && let Some((setting, version)) = tls.read(key, "a TLS version such as 1.2", parse)
        {
            endpoint.set(&format!("tls_config.{key}"), version);
            setting.report(Converted, format!("{ENDPOINT}.tls_config.{key}"));
        }
    }
}
