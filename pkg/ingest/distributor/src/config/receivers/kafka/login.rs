//! The settings for TLS and SASL on connections to Kafka.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use settings::Secret;
use tenant_config::remote_write::Author;
use tenant_config::remote_write::cloud::SigV4Config;
use tenant_config::remote_write::oauth2::OAuth2Config;

/// TLS for connections to brokers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct KafkaTlsConfig {
    /// Whether connections are plain text, unless a CA is set. Default: false.
    pub insecure: bool,
    /// Whether any certificate of a broker is accepted. Default: false.
    pub insecure_skip_verify: bool,
    /// PEM file with the CA certificates of the brokers. Default: those of the system.
    pub ca_file: String,
    /// CA certificates as text, instead of `ca_file`.
    pub ca_pem: Secret,
    /// Whether the CA certificates of the system are trusted as well. Default: false.
    pub include_system_ca_certs_pool: bool,
    /// PEM file with the client certificate. Default: none.
    pub cert_file: String,
    /// Client certificate as text, instead of `cert_file`.
    pub cert_pem: Secret,
    /// PEM file with the key of the client certificate. Default: none.
    pub key_file: String,
    /// Key as text, instead of `key_file`.
    pub key_pem: Secret,
}

/// The login at brokers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct KafkaAuthConfig {
    /// SASL. Default: disabled.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sasl: Option<KafkaSaslConfig>,
    /// Not supported.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kerberos: Option<serde_json::Value>,
}

/// A login with SASL.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct KafkaSaslConfig {
    /// Mechanism. Default: PLAIN.
    pub mechanism: SaslMechanism,
    /// User name, for PLAIN and SCRAM.
    pub username: String,
    /// Password, for PLAIN and SCRAM.
    pub password: Secret,
    /// File with the password, instead of `password`.
    pub password_file: String,
    /// Token endpoint, for OAUTHBEARER.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub oauth2: Option<OAuth2Config>,
    /// File with a token that another program renews, instead of `oauth2`.
    pub token_file: String,
    /// Region and credentials, for `AWS_MSK_IAM_OAUTHBEARER`. `service_name` has no effect here.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub aws_msk: Option<SigV4Config>,
}

/// A mechanism of SASL.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum SaslMechanism {
    /// A password that is sent as it is.
    #[default]
    #[serde(rename = "PLAIN")]
    Plain,
    /// A password with SCRAM and SHA-256.
    #[serde(rename = "SCRAM-SHA-256")]
    ScramSha256,
    /// A password with SCRAM and SHA-512.
    #[serde(rename = "SCRAM-SHA-512")]
    ScramSha512,
    /// An access token of OAuth 2.0.
    #[serde(rename = "OAUTHBEARER")]
    OAuthBearer,
    /// IAM credentials for Amazon MSK. It enables TLS.
    #[serde(rename = "AWS_MSK_IAM_OAUTHBEARER", alias = "AWS_MSK_IAM")]
    AwsMskIam,
}

impl KafkaTlsConfig {
    /// Returns whether connections use TLS. As in the Collector, a CA overrides `insecure`.
    pub fn is_enabled(&self) -> bool {
        !self.insecure || !self.ca_file.is_empty() || !self.ca_pem.is_empty()
    }

    pub(super) fn validate(&self, report: &mut impl FnMut(&str, &str)) {
        let [_, has_certificate, has_key] = [
            ("ca", &self.ca_file, &self.ca_pem),
            ("cert", &self.cert_file, &self.cert_pem),
            ("key", &self.key_file, &self.key_pem),
        ]
        .map(|(name, file, text)| {
            if !file.is_empty() && !text.is_empty() {
                report(
                    "tls",
                    &format!("has both {name}_file and {name}_pem; keep one"),
                );
            }
            !file.is_empty() || !text.is_empty()
        });
        if has_certificate != has_key {
            report(
                "tls",
                "a client certificate needs both cert_file and key_file",
            );
        }
    }
}

impl KafkaAuthConfig {
    pub(super) fn validate(&self, report: &mut impl FnMut(&str, &str)) {
        if self.kerberos.is_some() {
            report(
                "auth.kerberos",
                "Kerberos is not supported; use auth.sasl or a client certificate",
            );
        }
        if let Some(sasl) = &self.sasl {
            sasl.validate(&mut |key, message| report(&format!("auth.sasl.{key}"), message));
        }
    }
}

impl KafkaSaslConfig {
    fn validate(&self, report: &mut impl FnMut(&str, &str)) {
        match self.mechanism {
            SaslMechanism::Plain | SaslMechanism::ScramSha256 | SaslMechanism::ScramSha512 => {
                if self.username.is_empty() {
                    report("username", "is required for the mechanisms PLAIN and SCRAM");
                }
                if self.password.is_empty() == self.password_file.is_empty() {
                    report("password", "set either password or password_file");
                }
            }
            SaslMechanism::OAuthBearer => {
                if self.oauth2.is_none() == self.token_file.is_empty() {
                    report("mechanism", "OAUTHBEARER needs either oauth2 or token_file");
                }
                for (key, message) in self
                    .oauth2
                    .iter()
                    .flat_map(|oauth2| oauth2.problems(&Author::Operator))
                {
                    report(&key, &message);
                }
            }
            SaslMechanism::AwsMskIam => {
                for (key, message) in self.aws_msk.iter().flat_map(SigV4Config::problems) {
                    report(&format!("aws_msk.{key}"), message);
                }
            }
        }
    }
}
