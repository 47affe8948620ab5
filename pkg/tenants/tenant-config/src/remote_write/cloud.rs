//! Authentication with the managed Prometheus services of AWS, Azure and Google.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use settings::Secret;

/// Signs requests with AWS Signature Version 4, like `sigv4` of Prometheus. Without an access key,
/// credentials come from the first of these that has some: the configured profile, the environment,
/// a web identity token, the shared credentials file, and the container or instance.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct SigV4Config {
    /// AWS region of the destination. Default: `AWS_REGION`, or that of the profile.
    pub region: String,

    /// Access key. Requires `secret_key`.
    pub access_key: String,

    /// Secret key. Requires `access_key`.
    pub secret_key: Secret,

    /// Profile in the shared credentials file. Default: `AWS_PROFILE`, or `default`.
    pub profile: String,

    /// ARN of a role to assume. Default: none.
    pub role_arn: String,

    /// External id that the role requires. Default: none.
    pub external_id: String,

    /// Name of the role session. Default: `spanmill`.
    pub session_name: String,

    /// Tags of the role session. Default: none.
    pub tags: BTreeMap<String, String>,

    /// Whether the role is assumed at a FIPS-compliant endpoint. Default: false.
    pub use_fips_sts_endpoint: bool,

    /// Service name in signatures. Default: `aps`, Amazon Managed Service for Prometheus.
    #[serde(alias = "service")]
    pub service_name: String,
}

/// Access tokens of Microsoft Entra ID for Azure Monitor, like `azuread` of Prometheus. Exactly one
/// of the four identities is required.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct AzureAdConfig {
    /// Azure cloud that issues the tokens. Default: `AzurePublic`.
    pub cloud: AzureCloud,

    /// Scope to request. Default: that of Azure Monitor in the cloud.
    pub scope: String,

    /// Managed identity of the virtual machine or service.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub managed_identity: Option<AzureManagedIdentity>,

    /// Application with a client secret.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub oauth: Option<AzureOAuth>,

    /// Application that trusts a Kubernetes service account.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub workload_identity: Option<AzureWorkloadIdentity>,

    /// The first of these identities that the environment has settings for.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sdk: Option<AzureSdk>,
}

/// An Azure cloud.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
pub enum AzureCloud {
    /// The public cloud.
    #[default]
    AzurePublic,
    /// The cloud in China.
    AzureChina,
    /// The cloud of the government of the United States.
    AzureGovernment,
}

/// A managed identity.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct AzureManagedIdentity {
    /// Client id of a user-assigned identity. Default: the system-assigned identity.
    pub client_id: String,
}

/// An application with a client secret.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct AzureOAuth {
    /// Client id of the application. Required.
    pub client_id: String,
    /// Client secret of the application. Required.
    pub client_secret: Secret,
    /// Directory (tenant) id of the application. Required.
    pub tenant_id: String,
}

/// An application that trusts a Kubernetes service account.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct AzureWorkloadIdentity {
    /// Client id of the application. Required.
    pub client_id: String,
    /// Directory (tenant) id of the application. Required.
    pub tenant_id: String,
    /// File with the token of the service account. Default:
    /// `/var/run/secrets/azure/tokens/azure-identity-token`.
    pub token_file_path: String,
}

/// Settings from the environment, as the Azure SDKs read them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct AzureSdk {
    /// Directory (tenant) id of the application. Default: `AZURE_TENANT_ID`.
    pub tenant_id: String,
}

/// Access tokens for Google Cloud Monitoring, like `google_iam` of Prometheus.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct GoogleIamConfig {
    /// File with the key of a service account or the credentials of a user. It is read again when
    /// it changes. Default: the application default credentials.
    pub credentials_file: String,
}

impl SigV4Config {
    /// Returns the keys that cannot be used, each with the reason.
    pub fn problems(&self) -> Vec<(&'static str, &'static str)> {
        let mut problems = Vec::new();
        if self.access_key.is_empty() != self.secret_key.is_empty() {
            problems.push((
                "access_key",
                "set both access_key and secret_key, or neither",
            ));
        }
        // The region becomes part of a host name. Other characters could change the host that
        // credentials are sent to.
        let is_name = |text: &str| {
            let mut bytes = text.bytes();
            bytes.all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
        };
        for (key, text) in [
            ("region", &self.region),
            ("service_name", &self.service_name),
        ] {
            if !is_name(text) {
                problems.push((key, "can have letters, digits and hyphens only"));
            }
        }
        if !self.access_key.bytes().all(|byte| byte.is_ascii_graphic()) {
            problems.push(("access_key", "has a character that no signature can have"));
        }
        if self.role_arn.is_empty() {
            for (key, is_set) in [
                ("external_id", !self.external_id.is_empty()),
                ("session_name", !self.session_name.is_empty()),
                ("tags", !self.tags.is_empty()),
            ] {
                if is_set {
                    problems.push((key, "needs role_arn"));
                }
            }
        }
        problems
    }
}

impl AzureAdConfig {
    /// Returns the keys that cannot be used, each with the reason.
    pub(super) fn problems(&self) -> Vec<(&'static str, &'static str)> {
        let identities = [
            self.managed_identity.is_some(),
            self.oauth.is_some(),
            self.workload_identity.is_some(),
            self.sdk.is_some(),
        ];
        let mut problems = Vec::new();
        if identities.iter().filter(|is_set| **is_set).count() != 1 {
            problems.push((
                "managed_identity",
                "set exactly one of managed_identity, oauth, workload_identity and sdk",
            ));
        }
        let oauth = self.oauth.as_ref();
        let workload = self.workload_identity.as_ref();
        let required = [
            ("oauth.client_id", oauth.map(|of| of.client_id.is_empty())),
            (
                "oauth.client_secret",
                oauth.map(|of| of.client_secret.is_empty()),
            ),
            ("oauth.tenant_id", oauth.map(|of| of.tenant_id.is_empty())),
            (
                "workload_identity.client_id",
                workload.map(|of| of.client_id.is_empty()),
            ),
            (
                "workload_identity.tenant_id",
                workload.map(|of| of.tenant_id.is_empty()),
            ),
        ];
        for (key, is_missing) in required {
            if is_missing == Some(true) {
                problems.push((key, "is required"));
            }
        }
        // The id becomes part of the token endpoint's path.
        let is_id = |id: &str| {
            let mut bytes = id.bytes();
            bytes.all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.'))
        };
        for (key, id) in [
            ("oauth.tenant_id", oauth.map(|of| &of.tenant_id)),
            (
                "workload_identity.tenant_id",
                workload.map(|of| &of.tenant_id),
            ),
            ("sdk.tenant_id", self.sdk.as_ref().map(|of| &of.tenant_id)),
        ] {
            if id.is_some_and(|id| !is_id(id)) {
                problems.push((key, "is not the id or domain of a directory"));
            }
        }
        problems
    }
}
