//! The `overrides.user_configurable_overrides` block of the configuration.

use std::path::PathBuf;
use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use settings::{Problem, Secret};

/// Settings that tenants change themselves through the API.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct UserConfigurableConfig {
    /// Whether tenants may change their settings. Otherwise `/api/overrides` responds with 404.
    /// Without `authentication`, anyone who can reach the HTTP API may act as any tenant, so put an
    /// authenticating proxy in front of it. Default: false.
    pub enabled: bool,
    /// Interval at which changes by other processes are read from the store; at least 1s. Changes
    /// through this process take effect at once, and gossip announces those of a cluster. Default: 1m.
    #[serde(with = "settings::duration")]
    #[schemars(with = "settings::duration::Text")]
    pub poll_interval: Duration,
    /// Where the settings are stored.
    pub client: StoreConfig,
    /// Additional checks of the API.
    pub api: ApiConfig,
}

/// Where tenants' own settings are stored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "UserConfigurableStore")]
pub struct StoreConfig {
    /// Type of the store. Default: local.
    pub backend: Backend,
    /// Whether the start fails if the store does not support conditional writes, without which
    /// concurrent changes would be lost. The check writes a test object. Default: true.
    pub confirm_versioning: bool,
    /// Settings of a local directory.
    pub local: LocalConfig,
    /// Settings of a Google Cloud Storage bucket.
    pub gcs: GcsConfig,
    /// Settings of an S3 bucket, or of another store with the same API and conditional writes.
    pub s3: S3Config,
    /// Settings of an Azure Blob Storage container.
    pub azure: AzureConfig,
}

/// Type of a store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Backend {
    /// A local directory.
    #[default]
    #[serde(alias = "")]
    Local,
    /// Google Cloud Storage.
    Gcs,
    /// S3.
    S3,
    /// Azure Blob Storage.
    Azure,
}

/// A local directory as a store.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "UserConfigurableLocal")]
pub struct LocalConfig {
    /// Path of the directory. Several processes on one host may share it. Default: `overrides` in
    /// the data directory.
    pub path: PathBuf,
}

/// A Google Cloud Storage bucket.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "UserConfigurableGcs")]
pub struct GcsConfig {
    /// Name of the bucket. The application default credentials are used.
    pub bucket_name: String,
    /// Prefix of all object names. Default: empty.
    pub prefix: String,
    /// URL of the API if it is not Google's, such as `http://127.0.0.1:4443`. Default: empty.
    pub endpoint: String,
    /// Whether requests are sent without TLS and credentials, for an emulator. Default: false.
    pub insecure: bool,
}

/// An S3 bucket.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "UserConfigurableS3")]
pub struct S3Config {
    /// Name of the bucket.
    pub bucket: String,
    /// Prefix of all object names. Default: empty.
    pub prefix: String,
    /// Address of the store, as `host` or `host:port`. Default: AWS in the region.
    pub endpoint: String,
    /// Region. Default: that in the endpoint's name or in the environment, else `us-east-1`. With
    /// the endpoint `s3.amazonaws.com`, the region of the bucket.
    pub region: String,
    /// Access key. Without one, credentials come from the environment, a web identity, the
    /// container or the instance. Default: empty.
    pub access_key: String,
    /// Secret key. Default: empty.
    pub secret_key: Secret,
    /// Session token. Default: empty.
    pub session_token: Secret,
    /// Whether requests are sent without TLS. Default: false.
    pub insecure: bool,
    /// Where requests name the bucket: 1 in the host name, 2 in the path. 0 chooses the host name
    /// for the stores of Alibaba and Tencent, and otherwise the path. Default: 0.
    pub bucket_lookup_type: u8,
    /// Whether the bucket is in the path, whatever `bucket_lookup_type` says. Default: false.
    pub forcepathstyle: bool,
}

/// An Azure Blob Storage container.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "UserConfigurableAzure")]
pub struct AzureConfig {
    /// Name of the storage account.
    pub storage_account_name: String,
    /// Key of the storage account. Without one, credentials come from the environment, a federated
    /// token or the managed identity. Default: empty.
    pub storage_account_key: Secret,
    /// Client id of the managed identity to use. Default: the system-assigned one.
    pub user_assigned_id: String,
    /// Name of the container.
    pub container_name: String,
    /// Prefix of all object names. Default: empty.
    pub prefix: String,
    /// Host name after the account name. Default: `blob.core.windows.net`.
    pub endpoint_suffix: String,
}

/// Additional checks of the API.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "UserConfigurableApi")]
pub struct ApiConfig {
    /// Whether tenants are forbidden to set what their entry in the runtime file sets. A request
    /// with `skip-conflicting-overrides-check=true` may do it anyway. Default: false.
    pub check_for_conflicting_runtime_overrides: bool,
    /// Maximum number of tenants with stored settings, which are all read at each start. Requests
    /// of further tenants get the response 507. Tenants that deleted their settings still count. 0
    /// means no limit. Default: 100000.
    pub max_tenants: usize,
}

impl Default for UserConfigurableConfig {
    fn default() -> Self {
        Self {
            enabled: false,
            poll_interval: Duration::from_secs(60),
            client: StoreConfig::default(),
            api: ApiConfig::default(),
        }
    }
}

impl Default for StoreConfig {
    fn default() -> Self {
        Self {
            backend: Backend::default(),
            confirm_versioning: true,
            local: LocalConfig::default(),
            gcs: GcsConfig::default(),
            s3: S3Config::default(),
            azure: AzureConfig::default(),
        }
    }
}

impl Default for ApiConfig {
    fn default() -> Self {
        Self {
            check_for_conflicting_runtime_overrides: false,
            max_tenants: 100_000,
        }
    }
}

impl Default for AzureConfig {
    fn default() -> Self {
        Self {
            storage_account_name: String::new(),
            storage_account_key: Secret::default(),
            user_assigned_id: String::new(),
            container_name: String::new(),
            prefix: String::new(),
            endpoint_suffix: "blob.core.windows.net".to_owned(),
        }
    }
}

impl UserConfigurableConfig {
    /// Validates the settings beyond what their types check. Problems have paths from the top of
    /// the file.
    pub fn validate(&self, is_used: bool) -> Vec<Problem> {
        let block = "overrides.user_configurable_overrides";
        let mut problems = Vec::new();
        if self.poll_interval < Duration::from_secs(1) {
            let path = format!("{block}.poll_interval");
            problems.push(Problem::new(path, "must be at least 1s"));
        }
        if !is_used {
            return problems;
        }
        let StoreConfig { gcs, s3, azure, .. } = &self.client;
        problems.extend(
            self.client
                .backend
                .validate(&format!("{block}.client"), gcs, s3, azure),
        );
        problems
    }
}

impl Backend {
    /// Returns the problems of a store's settings, which are in the block with this path.
    pub fn validate(
        self,
        block: &str,
        gcs: &GcsConfig,
        s3: &S3Config,
        azure: &AzureConfig,
    ) -> Vec<Problem> {
        let mut problems = Vec::new();
        let needed: &[(&str, &str)] = match self {
            Self::Local => &[],
            Self::Gcs => &[("gcs.bucket_name", &gcs.bucket_name)],
            Self::S3 => &[("s3.bucket", &s3.bucket)],
            Self::Azure => &[
                ("azure.storage_account_name", &azure.storage_account_name),
                ("azure.container_name", &azure.container_name),
            ],
        };
        for (key, value) in needed {
            if value.is_empty() {
                let path = format!("{block}.{key}");
                problems.push(Problem::new(path, "may not be empty with this backend"));
            }
        }
        if s3.bucket_lookup_type > 2 {
            let path = format!("{block}.s3.bucket_lookup_type");
            let message = "must be 0 (automatic), 1 (host name) or 2 (path)";
            problems.push(Problem::new(path, message));
        }
        if s3.access_key.is_empty() != s3.secret_key.is_empty() {
            let path = format!("{block}.s3.access_key");
            let message = "set both access_key and secret_key, or neither";
            problems.push(Problem::new(path, message));
        }
        problems
    }
}
