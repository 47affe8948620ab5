//! The `overrides` block of the configuration.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use document_store::config::UserConfigurableConfig;
use schemars::JsonSchema;
use serde::ser::Serializer;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use settings::{Problem, Secret};
use tenant_config::overrides_document::OverridesDocument;
use tenant_config::remote_write::allowed_addresses::AllowedAddresses;

use crate::named_secrets::NamedSecret;

/// The default directory of the store, in the data directory.
pub const OVERRIDES_DIR: &str = "overrides";

/// Keys below `remote_write` whose values are safe to show. The values of all other keys are
/// hidden, because `defaults` is shown as it was written.
pub(crate) const NOT_SECRET: [&str; 77] = [
    "action",
    "authorization",
    "azuread",
    "basic_auth",
    "batch_send_deadline",
    "bearer_token_file",
    "ca",
    "ca_file",
    "capacity",
    "cert",
    "cert_file",
    "client_id",
    "client_secret_file",
    "cloud",
    "credentials_file",
    "divide_refused_requests",
    "enable_http2",
    "files",
    "follow_redirects",
    "google_iam",
    "http_headers",
    "insecure_skip_verify",
    "key_file",
    "managed_identity",
    "max_backoff",
    "max_samples_per_send",
    "max_shards",
    "max_version",
    "metadata_config",
    "min_backoff",
    "min_shards",
    "min_version",
    "modulus",
    "name",
    "no_proxy",
    "oauth",
    "oauth2",
    "password_file",
    "profile",
    "protobuf_message",
    "protocol",
    "proxy_from_environment",
    "queue_config",
    "regex",
    "region",
    "remote_timeout",
    "replacement",
    "retry_on_http_429",
    "role_arn",
    "round_robin_dns",
    "sample_age_limit",
    "scope",
    "scopes",
    "sdk",
    "send",
    "send_exemplars",
    "send_interval",
    "send_native_histograms",
    "separator",
    "server_name",
    "service_name",
    "session_name",
    "sigv4",
    "source_labels",
    "target_label",
    "temporality",
    "tenant_header",
    "tenant_id",
    "tls_config",
    "token_file_path",
    "type",
    "use_fips_sts_endpoint",
    "username",
    "username_file",
    "values",
    "workload_identity",
    "write_relabel_configs",
];

/// Where the settings of tenants come from.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct OverridesConfig {
    /// Settings for all tenants that do not set their own. The keys are the same as in the runtime
    /// file.
    #[serde(
        serialize_with = "serialize_masked",
        skip_serializing_if = "Value::is_null"
    )]
    #[schemars(with = "OverridesDocument")]
    pub defaults: Value,
    /// File with settings per tenant, below `overrides:` and the tenant's id. The entry `"*"`
    /// applies to all tenants; a tenant's own entry takes precedence. Default: none.
    pub per_tenant_override_config: PathBuf,
    /// How often the file `per_tenant_override_config` is read again. Default: 10s.
    #[serde(with = "settings::duration")]
    #[schemars(with = "settings::duration::Text")]
    pub per_tenant_override_period: Duration,
    /// Whether the copy of the last valid runtime file in the data directory includes destinations with
    /// passwords, tokens or headers. Without them, a tenant whose entry is invalid at a start sends no
    /// samples until it is corrected. Default: false.
    pub last_valid_includes_secrets: bool,
    /// Addresses that remote-write destinations in the runtime file or the API may have: `public`, `private`,
    /// `loopback`, `link-local`, ranges such as `10.1.0.0/16`, single addresses, and host names.
    /// They are checked at each connection, after name resolution. Only add addresses that everyone
    /// who can edit the runtime file may reach. Metadata services of cloud providers are only
    /// allowed by a range or single address. Destinations in the main configuration file are not
    /// checked. Default: `[public, private]`.
    pub remote_write_allowed_addresses: AllowedAddresses,
    /// Secrets by name. Destinations that operators set through the API refer to them with
    /// `{"secret": "NAME"}`. Default: none.
    pub secrets: BTreeMap<String, NamedSecret>,
    /// Directory with further secrets, one in each file. The name of the file is that of the secret: letters,
    /// digits, `-`, `_` and `.`, but no `.` at the start. New files need no restart. `secrets` takes precedence.
    /// Default: none.
    pub secrets_directory: PathBuf,
    /// Settings that operators change through `/api/v1/tenants/{tenant}/overrides`.
    pub operator_api: OperatorApiConfig,
    /// Settings that tenants change themselves through `/api/overrides`.
    pub user_configurable_overrides: UserConfigurableConfig,
}

/// The API through which operators change the settings of any tenant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct OperatorApiConfig {
    /// Whether the API, its layer of overrides and the history of changes are on. They use the store in
    /// `user_configurable_overrides.client`, even if that block is not enabled. All nodes of a cluster must
    /// share the store. Default: false.
    pub enabled: bool,
    /// How often each generator writes the usage of its tenants to the store. Values below 1s count as 1s.
    /// Default: 1h.
    #[serde(with = "settings::duration")]
    #[schemars(with = "settings::duration::Text")]
    pub usage_interval: Duration,
}

impl Default for OperatorApiConfig {
    fn default() -> Self {
        Self {
            enabled: false,
            usage_interval: Duration::from_secs(3_600),
        }
    }
}

impl Default for OverridesConfig {
    fn default() -> Self {
        Self {
            defaults: Value::Null,
            per_tenant_override_config: PathBuf::new(),
            per_tenant_override_period: Duration::from_secs(10),
            last_valid_includes_secrets: false,
            remote_write_allowed_addresses: AllowedAddresses::default(),
            secrets: BTreeMap::new(),
            secrets_directory: PathBuf::new(),
            operator_api: OperatorApiConfig::default(),
            user_configurable_overrides: UserConfigurableConfig::default(),
        }
    }
}

/// Serializes a document and hides everything that may be secret.
fn serialize_masked<S: Serializer>(document: &Value, serializer: S) -> Result<S::Ok, S::Error> {
    let mut document = document.clone();
    if let Some(generator) = document.get_mut("metrics_generator") {
        for key in ["remote_write", "remote_write_headers"] {
            if let Some(value) = generator.get_mut(key) {
                hide_secrets(value, key != "remote_write");
            }
        }
    }
    document.serialize(serializer)
}

/// Hides all values except those below the keys in [`NOT_SECRET`].
fn hide_secrets(value: &mut Value, secret: bool) {
    match value {
        Value::Object(entries) => {
            for (key, value) in entries.iter_mut() {
                hide_secrets(value, secret || !NOT_SECRET.contains(&key.as_str()));
            }
        }
        Value::Array(items) => items.iter_mut().for_each(|item| hide_secrets(item, secret)),
        Value::Null => {}
        value if secret => *value = Value::String(Secret::new("value").to_string()),
        _ => {}
    }
}

impl OverridesConfig {
    /// Returns whether an API keeps settings in the store.
    pub fn uses_store(&self) -> bool {
        self.operator_api.enabled || self.user_configurable_overrides.enabled
    }

    /// Checks the settings and returns all problems, with paths from the top of the file.
    /// `defaults` is checked later, when the layers are read.
    pub fn validate(&self) -> Vec<Problem> {
        let mut problems = Vec::new();
        if self.per_tenant_override_period < Duration::from_secs(1) {
            problems.push(Problem::new(
                "overrides.per_tenant_override_period",
                "must be at least 1s",
            ));
        }
        let secrets = self.secrets.iter();
        problems.extend(secrets.filter_map(|(name, secret)| secret.problem(name)));
        problems.extend(self.user_configurable_overrides.validate(self.uses_store()));
        problems
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn defaults_are_shown_without_secrets() {
        let config = OverridesConfig {
            defaults: serde_json::json!({"metrics_generator": {
                "max_active_series": 1,
                "remote_write_headers": {"X-Key": "canary"},
                "remote_write": [{
                    "url": "http://u:canary@h/?key=canary",
                    "name": "shown",
                    "headers": {"name": "canary"},
                    "http_headers": {"values": {"secrets": ["canary"], "values": ["shown"]}},
                    "basic_auth": {"username": "shown", "password": "canary"},
                    "authorization": {"credentials": "canary"},
                    "bearer_token": "canary",
                    "tls_config": {"key": "canary", "server_name": "shown"},
                    "proxy_url": "http://u:canary@p",
                    "proxy_connect_header": {"X": ["canary"]},
                }],
            }}),
            ..OverridesConfig::default()
        };
        let shown = serde_json::to_string(&config).unwrap();
        assert!(!shown.contains("canary"), "{shown}");
        assert_eq!(shown.matches("shown").count(), 4, "{shown}");
    }
}
