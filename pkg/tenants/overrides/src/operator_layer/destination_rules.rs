//! An allow list of the keys of destinations in the API, and the substitution of named secrets.
//!
//! A key that is not listed is rejected, so a new setting cannot expose a file by accident.

use serde_json::Value;
use settings::{Problem, Problems};

use crate::named_secrets::SecretValues;

/// The keys of a destination and of its blocks, by rule.
const KEYS: [(Rule, &str); 7] = [
    (
        Rule::Public,
        "access_key action attributes batch_send_deadline ca capacity cert client_id cloud \
         divide_refused_requests enable_http2 external_id follow_redirects insecure_skip_verify \
         max_backoff max_samples_per_send max_shards max_version metrics min_backoff min_shards \
         min_version modulus name no_proxy protobuf_message protocol regex region remote_timeout \
         replacement retry_on_http_429 role_arn round_robin_dns sample_age_limit scope scopes send \
         send_exemplars send_interval send_native_histograms separator server_name service_name \
         session_name source_labels tags target_label temporality tenant_header tenant_id type \
         use_fips_sts_endpoint username values",
    ),
    (
        Rule::Secret,
        "bearer_token client_secret credentials key password secret_key secrets",
    ),
    (Rule::Url, "proxy_url token_url url"),
    (
        Rule::SecretsByName,
        "endpoint_params headers proxy_connect_header remote_write_headers",
    ),
    (
        Rule::Block,
        "authorization azuread basic_auth metadata_config oauth oauth2 otlp_names queue_config \
         sigv4 tls_config",
    ),
    (Rule::Blocks, "remote_write write_relabel_configs"),
    (Rule::HttpHeaders, "http_headers"),
];

/// Headers and OAuth parameters whose values are not secret, in lower case.
const PUBLIC_NAMES: [&str; 4] = ["x-scope-orgid", "thanos-tenant", "audience", "resource"];

/// Parts of the names of headers that usually have credentials, in lower case.
const SECRET_HEADERS: &str = "auth cookie credential key pass secret signature token";

const USE_NAME: &str = r#"define it in overrides.secrets, and write {"secret": "NAME"}"#;

/// The values that a key may have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Rule {
    /// Any value.
    Public,
    /// A reference to a secret, or a list of them.
    Secret,
    /// A URL without credentials, or a reference.
    Url,
    /// A mapping of names to secrets.
    SecretsByName,
    /// Keys with rules of their own.
    Block,
    /// A list of blocks.
    Blocks,
    /// A mapping of header names to blocks.
    HttpHeaders,
}

/// The result of replacing the references in a document by their secrets.
pub(super) struct Substitution<'a> {
    secrets: &'a SecretValues,
    /// Paths of the values that are secrets now.
    replaced: Vec<String>,
    pub(super) problems: Problems,
}

impl Rule {
    /// Returns the rule of a key; `None` if the API rejects it.
    pub(super) fn of(key: &str) -> Option<Self> {
        Self::all().find_map(|(listed, rule)| (listed == key).then_some(rule))
    }

    fn all() -> impl Iterator<Item = (&'static str, Self)> {
        KEYS.into_iter()
            .flat_map(|(rule, keys)| keys.split(' ').map(move |key| (key, rule)))
    }
}

impl<'a> Substitution<'a> {
    /// Checks the destinations of a document, and replaces their references.
    pub(super) fn apply(document: &mut Value, secrets: &'a SecretValues) -> Self {
        let mut substitution = Self {
            secrets,
            replaced: Vec::new(),
            problems: Problems::new(),
        };
        let block = "metrics_generator";
        if let Some(generator) = document.get_mut(block) {
            substitution.each_entry(generator, block, |substitution, key, value, path| {
                if matches!(key, "remote_write" | "remote_write_headers") {
                    substitution.setting(key, value, path);
                }
            });
        }
        substitution
    }

    /// Returns problems of the resulting document without locations, and without messages that
    /// could quote a secret.
    pub(super) fn without_secrets(&self, found: Problems) -> Problems {
        let mut problems = Problems::new();
        for Problem { path, message, .. } in found {
            let message = if self.replaced.contains(&path) {
                "cannot have this secret; check the secret's value, and for a URL \
                 overrides.remote_write_allowed_addresses"
            } else {
                &message
            };
            problems.push(Problem::new(path, message));
        }
        problems
    }

    fn setting(&mut self, key: &str, value: &mut Value, path: &str) {
        if key == "sigv4" {
            self.require_own_keys(value, path);
        }
        match (Rule::of(key), value) {
            (None, _) => self.reject(path, unlisted(key)),
            (Some(Rule::Public), Value::String(text)) if text.contains("PRIVATE KEY") => {
                self.reject(path, format!("has a private key; {USE_NAME} in key"));
            }
            (Some(Rule::Public), _) => {}
            (Some(Rule::Url), Value::String(url)) => {
                if url.contains(['@', '?', '#']) {
                    self.reject(path, format!("has a user, query or fragment; {USE_NAME}"));
                }
            }
            (Some(Rule::Secret | Rule::Url), value) => self.secret(value, path),
            (Some(Rule::SecretsByName), value) if key == "remote_write_headers" => {
                self.each_entry(value, path, Self::tenant_header);
            }
            (Some(Rule::SecretsByName), value) => self.each_entry(value, path, Self::named_value),
            (Some(Rule::HttpHeaders), value) => self.each_entry(value, path, Self::http_header),
            (Some(Rule::Block), value) => self.each_entry(value, path, Self::setting),
            (Some(Rule::Blocks), Value::Array(blocks)) => {
                for (index, block) in blocks.iter_mut().enumerate() {
                    self.each_entry(block, &format!("{path}[{index}]"), Self::setting);
                }
            }
            (Some(Rule::Blocks), _) => self.reject(path, "must be a list"),
        }
    }

    /// Rejects `sigv4` settings that would fall back to the environment and the files of the host.
    fn require_own_keys(&mut self, sigv4: &Value, path: &str) {
        for key in ["access_key", "region"] {
            let value = sigv4.get(key).and_then(Value::as_str);
            if value.is_none_or(str::is_empty) {
                let message = "is required, because the API cannot use that of the host";
                self.reject(&format!("{path}.{key}"), message);
            }
        }
    }

    fn named_value(&mut self, name: &str, value: &mut Value, path: &str) {
        if value.is_object() || !PUBLIC_NAMES.contains(&name.to_lowercase().as_str()) {
            self.secret(value, path);
        }
    }

    /// Also accepts the empty text, which drops an inherited header.
    fn tenant_header(&mut self, name: &str, value: &mut Value, path: &str) {
        if value.as_str() != Some("") {
            self.named_value(name, value, path);
        }
    }

    fn http_header(&mut self, name: &str, header: &mut Value, path: &str) {
        let name = name.to_lowercase();
        let is_secret = SECRET_HEADERS.split(' ').any(|part| name.contains(part));
        if is_secret && header.get("values").is_some() {
            let message = format!("may be a secret; {USE_NAME} in the list secrets");
            self.reject(&format!("{path}.values"), message);
        }
        self.each_entry(header, path, Self::setting);
    }

    fn secret(&mut self, value: &mut Value, path: &str) {
        if let Value::Array(items) = value {
            for (index, item) in items.iter_mut().enumerate() {
                self.secret(item, &format!("{path}[{index}]"));
            }
            return;
        }
        let reference = value.as_object().filter(|entries| entries.len() == 1);
        let name = reference.and_then(|entries| entries.get("secret")?.as_str());
        match name.map(|name| self.secrets.get(name)) {
            Some(Ok(secret)) => {
                *value = secret.expose().into();
                self.replaced.push(path.to_owned());
            }
            Some(Err(message)) => self.reject(path, message),
            None => self.reject(path, format!("the API stores no secret; {USE_NAME}")),
        }
    }

    fn each_entry(
        &mut self,
        block: &mut Value,
        path: &str,
        visit: fn(&mut Self, &str, &mut Value, &str),
    ) {
        let Value::Object(entries) = block else {
            return self.reject(path, "must have keys and values");
        };
        for (key, value) in entries {
            visit(self, key, value, &format!("{path}.{key}"));
        }
    }

    fn reject(&mut self, path: &str, message: impl Into<String>) {
        self.problems.push(Problem::new(path, message));
    }
}

fn unlisted(key: &str) -> String {
    let listed: Vec<_> = Rule::all().map(|(key, _)| key).collect();
    match settings::closest_name(key, &listed).filter(|_| !key.contains("file")) {
        Some(closest) => format!("is not a key of the API; did you mean {closest:?}?"),
        None => "is not a key of the API, which cannot use files, the environment or the identity \
                 of the host; use a secret of overrides.secrets, or a plan in the runtime file"
            .to_owned(),
    }
}
