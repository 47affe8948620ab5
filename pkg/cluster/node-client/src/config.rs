//! Settings for the connections of a distributor to the generators of its cluster.

use std::path::PathBuf;
use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use settings::{ByteSize, Problem};

use crate::certificates::{ClientTls, ClientTlsError};

/// The default of [`MetricsGeneratorClientConfig::remote_timeout`].
pub const DEFAULT_REMOTE_TIMEOUT: Duration = Duration::from_secs(5);

/// The block `metrics_generator_client`: how a distributor connects to the generators of its
/// cluster. The keys are those of Tempo.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "MetricsGeneratorClient")]
pub struct MetricsGeneratorClientConfig {
    /// Health checks of connections.
    pub pool_config: PoolConfig,
    /// Time that a generator has to respond to a push. After it, the push is sent again. All
    /// calls for one request together have four seconds, and then the client gets 503. A value above
    /// the default replaces those four seconds, up to ten. Default: 5s.
    #[serde(with = "settings::duration")]
    #[schemars(with = "settings::duration::Text")]
    pub remote_timeout: Duration,
    /// Message sizes, timeouts and TLS.
    pub grpc_client_config: GrpcClientConfig,
    /// Largest number of bytes of pushes in flight to one generator. Spans above it are rejected,
    /// and clients are told to retry. This limits the memory that a slow generator costs the
    /// distributor. Tenants have equal shares, and a share for one more tenant stays free, so that
    /// a single tenant may use half. Default: 128 MiB.
    pub max_in_flight_bytes: ByteSize,
}

/// Health checks of connections to generators, by HTTP/2 pings.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "MetricsGeneratorPool")]
pub struct PoolConfig {
    /// Interval of pings on an idle connection. While pushes wait, a ping follows half a second
    /// without responses. Default: 15s.
    #[serde(with = "settings::duration")]
    #[schemars(with = "settings::duration::Text")]
    pub checkinterval: Duration,
    /// Whether pings are sent. Default: true.
    pub healthcheckenabled: bool,
    /// Time that a generator has to respond to a ping. After it, new spans go to other generators
    /// until it responds again. Default: 1s.
    #[serde(with = "settings::duration")]
    #[schemars(with = "settings::duration::Text")]
    pub healthchecktimeout: Duration,
}

/// Message sizes, timeouts and TLS of connections to generators.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "MetricsGeneratorGrpcClient")]
pub struct GrpcClientConfig {
    /// Largest response that is read from a generator. Default: 100 MiB.
    pub max_recv_msg_size: ByteSize,
    /// Largest push that is sent to one generator. A larger one is rejected, and clients are told
    /// not to retry. Default: 100 MiB.
    pub max_send_msg_size: ByteSize,
    /// Time to open a connection. Default: 5s.
    #[serde(with = "settings::duration")]
    #[schemars(with = "settings::duration::Text")]
    pub connect_timeout: Duration,
    /// Compression of spans and states between nodes that are not in the same known zone. `none` or an empty
    /// string switches it off. Tempo's `snappy` and `gzip` mean `zstd`, which sends fewer bytes. Default: zstd.
    pub grpc_compression: String,
    /// Whether connections use TLS. Default: false.
    pub tls_enabled: bool,
    /// PEM file with the client certificate that this node presents to generators, and its
    /// intermediate certificates. Default: empty, no client certificate.
    pub tls_cert_path: PathBuf,
    /// PEM file with the private key of `tls_cert_path`. Default: empty.
    pub tls_key_path: PathBuf,
    /// PEM file with the CA certificates that generators' certificates are verified with. It may
    /// also have a generator's self-signed certificate itself. Default: empty, the CA certificates
    /// of the system.
    pub tls_ca_path: PathBuf,
    /// Host name that a generator's certificate must have. Default: empty, the generator's IP
    /// address.
    pub tls_server_name: String,
    /// Only `false` is accepted: without verification, spans could go to any server that answers
    /// at a generator's address. Default: false.
    pub tls_insecure_skip_verify: bool,
}

impl Default for MetricsGeneratorClientConfig {
    fn default() -> Self {
        Self {
            pool_config: PoolConfig::default(),
            remote_timeout: DEFAULT_REMOTE_TIMEOUT,
            grpc_client_config: GrpcClientConfig::default(),
            max_in_flight_bytes: ByteSize::mib(128),
        }
    }
}

impl Default for PoolConfig {
    fn default() -> Self {
        Self {
            checkinterval: Duration::from_secs(15),
            healthcheckenabled: true,
            healthchecktimeout: Duration::from_secs(1),
        }
    }
}

impl Default for GrpcClientConfig {
    fn default() -> Self {
        Self {
            max_recv_msg_size: ByteSize::mib(100),
            max_send_msg_size: ByteSize::mib(100),
            connect_timeout: Duration::from_secs(5),
            grpc_compression: "zstd".to_owned(),
            tls_enabled: false,
            tls_cert_path: PathBuf::new(),
            tls_key_path: PathBuf::new(),
            tls_ca_path: PathBuf::new(),
            tls_server_name: String::new(),
            tls_insecure_skip_verify: false,
        }
    }
}

impl GrpcClientConfig {
    /// Unknown values are no error, because releases up to 0.2.0 accept any.
    pub(crate) fn has_compression(&self) -> bool {
        let value = self.grpc_compression.trim();
        let means_off = |word: &&str| value.eq_ignore_ascii_case(word);
        !["", "none", "identity", "off", "false"]
            .iter()
            .any(means_off)
    }
}

impl PoolConfig {
    /// Returns the interval of pings and the time for a response; `None` if they are disabled.
    pub(crate) fn ping(&self) -> Option<(Duration, Duration)> {
        self.healthcheckenabled
            .then_some((self.checkinterval, self.healthchecktimeout))
    }
}

impl MetricsGeneratorClientConfig {
    /// Checks that the TLS files can be used, as at a start.
    ///
    /// # Errors
    ///
    /// [`ClientTlsError`].
    pub fn check_files(&self) -> Result<(), ClientTlsError> {
        ClientTls::load(&self.grpc_client_config).map(drop)
    }

    /// Returns the problems that deserialization cannot find, with paths from the top of the file.
    pub fn validate(&self) -> Vec<Problem> {
        let mut problems = Vec::new();
        let mut add = |key: &str, message: &str| {
            let path = format!("metrics_generator_client.{key}");
            problems.push(Problem::new(path, message));
        };
        let (pool, grpc) = (&self.pool_config, &self.grpc_client_config);
        for (key, duration) in [
            ("remote_timeout", self.remote_timeout),
            ("pool_config.checkinterval", pool.checkinterval),
            ("pool_config.healthchecktimeout", pool.healthchecktimeout),
            ("grpc_client_config.connect_timeout", grpc.connect_timeout),
        ] {
            if duration.is_zero() {
                add(key, "must be above 0");
            }
        }
        for (key, size) in [
            ("max_in_flight_bytes", self.max_in_flight_bytes),
            (
                "grpc_client_config.max_recv_msg_size",
                grpc.max_recv_msg_size,
            ),
            (
                "grpc_client_config.max_send_msg_size",
                grpc.max_send_msg_size,
            ),
        ] {
            if size.as_u64() == 0 {
                add(key, "must be above 0");
            }
        }
        let has_certificate = !grpc.tls_cert_path.as_os_str().is_empty();
        let has_key = !grpc.tls_key_path.as_os_str().is_empty();
        if has_certificate != has_key {
            let key = "grpc_client_config.tls_cert_path";
            add(key, "needs tls_key_path as well; set both or neither");
        }
        if grpc.tls_insecure_skip_verify {
            add(
                "grpc_client_config.tls_insecure_skip_verify",
                "is not supported; set tls_ca_path to the CA certificates of the generators",
            );
        }
        problems
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_settings_are_valid() {
        assert_eq!(MetricsGeneratorClientConfig::default().validate(), []);
    }

    #[test]
    fn every_problem_is_reported_with_its_path() {
        let mut config = MetricsGeneratorClientConfig {
            remote_timeout: Duration::ZERO,
            max_in_flight_bytes: ByteSize::mib(0),
            ..MetricsGeneratorClientConfig::default()
        };
        config.grpc_client_config.tls_key_path = "key.pem".into();
        config.grpc_client_config.tls_insecure_skip_verify = true;
        let problems = config.validate();
        let paths: Vec<_> = problems
            .iter()
            .map(|problem| problem.path.as_str())
            .collect();
        assert_eq!(
            paths,
            [
                "metrics_generator_client.remote_timeout",
                "metrics_generator_client.max_in_flight_bytes",
                "metrics_generator_client.grpc_client_config.tls_cert_path",
                "metrics_generator_client.grpc_client_config.tls_insecure_skip_verify",
            ]
        );
    }
}
