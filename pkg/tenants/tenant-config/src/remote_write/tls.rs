//! TLS settings of the connection to a remote-write destination, which gets a tenant's metrics.

use rustls_pki_types::ServerName;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use settings::Secret;

/// TLS settings of outgoing connections, like `tls_config` of Prometheus. Files are read again when
/// they change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct TlsClientConfig {
    /// Trusted certificate authorities in PEM, instead of those of the system. To trust a
    /// self-signed server, add its certificate.
    pub ca: String,

    /// File with the trusted certificate authorities.
    pub ca_file: String,

    /// Client certificate and its chain, in PEM. Requires a key.
    pub cert: String,

    /// File with the client certificate.
    pub cert_file: String,

    /// Private key of the client certificate, in PEM. Requires a certificate.
    pub key: Secret,

    /// File with the private key.
    pub key_file: String,

    /// Host name that the server's certificate must have. Default: the host of the URL.
    pub server_name: String,

    /// Accepts any certificate. Anyone between spanmill and the server can then read and change
    /// the data. Default: false.
    pub insecure_skip_verify: bool,

    /// Minimum TLS version. Versions below 1.2 are never used. Default: 1.2.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub min_version: Option<TlsVersion>,

    /// Maximum TLS version; at least 1.2. Default: 1.3.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_version: Option<TlsVersion>,
}

/// A TLS version.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema,
)]
pub enum TlsVersion {
    /// TLS 1.0. It is never used.
    #[serde(rename = "TLS10")]
    Tls10,
    /// TLS 1.1. It is never used.
    #[serde(rename = "TLS11")]
    Tls11,
    /// TLS 1.2.
    #[serde(rename = "TLS12")]
    Tls12,
    /// TLS 1.3.
    #[serde(rename = "TLS13")]
    Tls13,
}

impl TlsClientConfig {
    /// Returns whether the settings allow a version.
    pub fn allows(&self, version: TlsVersion) -> bool {
        self.min_version.is_none_or(|min| min <= version)
            && self.max_version.is_none_or(|max| version <= max)
    }

    /// Returns the first invalid key and the reason. Does not read files.
    pub(crate) fn problem(&self) -> Option<(&'static str, &'static str)> {
        for (key, inline, file) in [
            ("ca", !self.ca.is_empty(), &self.ca_file),
            ("cert", !self.cert.is_empty(), &self.cert_file),
            ("key", !self.key.is_empty(), &self.key_file),
        ] {
            if inline && !file.is_empty() {
                return Some((key, "is set both as text and as a file; keep one"));
            }
        }
        let certificate = !self.cert.is_empty() || !self.cert_file.is_empty();
        let key = !self.key.is_empty() || !self.key_file.is_empty();
        if certificate && !key {
            return Some(("cert_file", "needs key or key_file"));
        }
        if key && !certificate {
            return Some(("key_file", "needs cert or cert_file"));
        }
        if !self.server_name.is_empty() && ServerName::try_from(self.server_name.as_str()).is_err()
        {
            return Some(("server_name", "is not a host name"));
        }
        if !self.allows(TlsVersion::Tls12) && !self.allows(TlsVersion::Tls13) {
            return Some((
                "max_version",
                "excludes both supported versions, TLS12 and TLS13",
            ));
        }
        None
    }
}
