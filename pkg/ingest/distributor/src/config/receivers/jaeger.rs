//! Settings of the Jaeger receiver.
//!
//! They are those of the OpenTelemetry Collector. Source:
//! <https://github.com/open-telemetry/opentelemetry-collector-contrib/tree/main/receiver/jaegerreceiver>.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use server::Endpoint;
use settings::{ByteSize, Problem};

use super::{JaegerGrpcConfig, ThriftHttpConfig, endpoint, present};

/// The Jaeger receiver.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct JaegerConfig {
    /// Enabled protocols, at least one.
    pub protocols: JaegerProtocols,
    /// Not supported: spanmill does not serve sampling strategies.
    #[serde(skip_serializing)]
    pub remote_sampling: Option<Value>,
}

/// Protocols of Jaeger. Each that is named here is enabled, also without settings.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct JaegerProtocols {
    /// gRPC. Default: disabled.
    #[serde(
        deserialize_with = "settings::default_if_empty",
        skip_serializing_if = "Option::is_none"
    )]
    pub grpc: Option<JaegerGrpcConfig>,
    /// Thrift over HTTP. Default: disabled.
    #[serde(
        deserialize_with = "settings::default_if_empty",
        skip_serializing_if = "Option::is_none"
    )]
    pub thrift_http: Option<ThriftHttpConfig>,
    /// Thrift over UDP, in the compact encoding. Datagrams have no tenant id, so that all are
    /// rejected with `multitenancy_enabled`. Default: disabled.
    #[serde(
        deserialize_with = "settings::default_if_empty",
        skip_serializing_if = "Option::is_none"
    )]
    pub thrift_compact: Option<ThriftCompactConfig>,
    /// Thrift over UDP, in the binary encoding. Tenants: as for `thrift_compact`. Default:
    /// disabled.
    #[serde(
        deserialize_with = "settings::default_if_empty",
        skip_serializing_if = "Option::is_none"
    )]
    pub thrift_binary: Option<ThriftBinaryConfig>,
}

/// Defines the settings of a UDP receiver with its default endpoint.
macro_rules! udp_receiver {
    ($(#[$about:meta])* $name:ident at $endpoint:literal) => {
        $(#[$about])*
        #[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
        #[serde(default)]
        pub struct $name {
            /// Address to listen on, as `host:port`. `:port` listens on all IPv4 addresses.
            #[doc = concat!("Default: ", $endpoint, ".")]
            pub endpoint: String,
            /// Largest datagram. A larger one is rejected. UDP allows 65,507 bytes at most. 0 means
            /// the default. Default: 65000B.
            pub max_packet_size: ByteSize,
            /// Size of the socket's receive buffer. 0 means the default of the system. Default: 0.
            pub socket_buffer_size: ByteSize,
            /// Without effect: the socket's receive buffer is the queue. Default: not set.
            #[serde(skip_serializing_if = "Option::is_none")]
            pub queue_size: Option<Value>,
            /// Without effect. Default: not set.
            #[serde(skip_serializing_if = "Option::is_none")]
            pub workers: Option<Value>,
        }

        impl Default for $name {
            fn default() -> Self {
                Self {
                    endpoint: $endpoint.to_owned(),
                    max_packet_size: ByteSize::bytes(65_000),
                    socket_buffer_size: ByteSize::bytes(0),
                    queue_size: None,
                    workers: None,
                }
            }
        }

        impl $name {
            /// Returns the address to listen on. `path` is the path of this block.
            ///
            /// # Errors
            ///
            /// A [`Problem`] if the endpoint is not `host:port`.
            pub fn endpoint(&self, path: &str) -> Result<Endpoint, Problem> {
                endpoint(path, &self.endpoint)
            }

            /// Returns the largest datagram in bytes.
            pub fn max_datagram_bytes(&self) -> usize {
                const MAX_UDP_PAYLOAD: usize = 65_507;

                match self.max_packet_size.as_usize() {
                    0 => Self::default().max_packet_size.as_usize(),
                    bytes => bytes.min(MAX_UDP_PAYLOAD),
                }
            }

            fn without_effect(&self, path: &str) -> Vec<String> {
                let (queue_size, workers) = (self.queue_size.is_some(), self.workers.is_some());
                present(path, [("queue_size", queue_size), ("workers", workers)])
            }
        }
    };
}

udp_receiver! {
    /// Jaeger's Thrift over UDP, in the compact encoding.
    ThriftCompactConfig at "127.0.0.1:6831"
}

udp_receiver! {
    /// Jaeger's Thrift over UDP, in the binary encoding.
    ThriftBinaryConfig at "127.0.0.1:6832"
}

impl JaegerConfig {
    /// Returns the problems that deserialization cannot find. `path` is the path of this block.
    pub(super) fn validate(&self, path: &str) -> Vec<Problem> {
        let mut problems = Vec::new();
        if self.remote_sampling.is_some() {
            problems.push(Problem::new(
                format!("{path}.remote_sampling"),
                "spanmill does not serve sampling strategies; remove it",
            ));
        }
        let path = format!("{path}.protocols");
        let named = &self.protocols;
        if *named == JaegerProtocols::default() {
            problems.push(Problem::new(
                &path,
                "has no protocol; add grpc:, thrift_http:, thrift_compact: or thrift_binary:",
            ));
        }
        if let Some(grpc) = &named.grpc {
            problems.extend(grpc.validate(&format!("{path}.grpc")));
        }
        if let Some(http) = &named.thrift_http {
            problems.extend(http.validate(&format!("{path}.thrift_http")));
        }
        if let Some(udp) = &named.thrift_compact {
            problems.extend(udp.endpoint(&format!("{path}.thrift_compact")).err());
        }
        if let Some(udp) = &named.thrift_binary {
            problems.extend(udp.endpoint(&format!("{path}.thrift_binary")).err());
        }
        problems
    }

    /// Returns the paths of settings that are present and have no effect.
    pub(super) fn without_effect(&self, path: &str) -> Vec<String> {
        let named = &self.protocols;
        let path = format!("{path}.protocols");
        let mut ineffective = Vec::new();
        if let Some(grpc) = &named.grpc {
            ineffective.extend(grpc.without_effect(&format!("{path}.grpc")));
        }
        if let Some(http) = &named.thrift_http {
            ineffective.extend(http.without_effect(&format!("{path}.thrift_http")));
        }
        if let Some(udp) = &named.thrift_compact {
            ineffective.extend(udp.without_effect(&format!("{path}.thrift_compact")));
        }
        if let Some(udp) = &named.thrift_binary {
            ineffective.extend(udp.without_effect(&format!("{path}.thrift_binary")));
        }
        ineffective
    }
}
