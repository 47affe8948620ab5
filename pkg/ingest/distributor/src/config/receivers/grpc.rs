//! Settings of receivers over gRPC.
//!
//! They are those of the OpenTelemetry Collector. Source:
//! <https://github.com/open-telemetry/opentelemetry-collector/tree/main/config/configgrpc>.

use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use server::{Endpoint, ServeOptions, Tls, TlsConfig};
use settings::{ByteSize, Problem};

use super::{auth_problem, endpoint, non_zero, or_default, present, tls};

/// Defines the settings of a gRPC receiver with its default endpoint.
///
/// This is a macro because serde cannot derive a default that depends on a const parameter.
macro_rules! grpc_receiver {
    ($(#[$about:meta])* $name:ident at $endpoint:literal) => {
        $(#[$about])*
        #[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
        #[serde(default)]
        pub struct $name {
            /// Address to listen on, as `host:port`. `:port` listens on all IPv4 addresses.
            #[doc = concat!("Default: ", $endpoint, ".")]
            pub endpoint: String,
            /// Transport. Only `tcp` is supported. Default: tcp.
            pub transport: String,
            /// Largest request in MiB, before and after decompression. A larger one is rejected, and
            /// the client is told not to retry. 0 means the default. Default: 16.
            pub max_recv_msg_size_mib: u64,
            /// Largest number of concurrent requests on one connection. Default: 0, which means
            /// 100.
            pub max_concurrent_streams: u32,
            /// TLS. Default: none, plain text.
            #[serde(skip_serializing_if = "Option::is_none")]
            pub tls: Option<TlsConfig>,
            /// Lifetime of connections.
            pub keepalive: KeepaliveConfig,
            /// Without effect: request headers are always available. Default: false.
            pub include_metadata: bool,
            /// Without effect: HTTP/2 windows have 4 MiB and frames 1 MiB. Default: not set.
            #[serde(skip_serializing_if = "Option::is_none")]
            pub read_buffer_size: Option<ByteSize>,
            /// Without effect. Default: not set.
            #[serde(skip_serializing_if = "Option::is_none")]
            pub write_buffer_size: Option<ByteSize>,
            /// Not supported. Use the top-level block `authentication`, which checks tokens,
            /// passwords and client certificates, or a proxy that authenticates clients.
            #[serde(skip_serializing)]
            pub auth: Option<Value>,
        }

        impl Default for $name {
            fn default() -> Self {
                Self {
                    endpoint: $endpoint.to_owned(),
                    transport: "tcp".to_owned(),
                    // A Collector's default batch of 8,192 spans often exceeds gRPC's usual 4 MiB.
                    max_recv_msg_size_mib: 16,
                    max_concurrent_streams: 0,
                    tls: None,
                    keepalive: KeepaliveConfig::default(),
                    include_metadata: false,
                    read_buffer_size: None,
                    write_buffer_size: None,
                    auth: None,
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

            /// Returns the problems that deserialization cannot find.
            pub(super) fn validate(&self, path: &str) -> Vec<Problem> {
                let mut problems: Vec<_> = self.endpoint(path).err().into_iter().collect();
                if self.transport != "tcp" {
                    problems.push(Problem::new(
                        format!("{path}.transport"),
                        format!("{:?} is not supported; only tcp is", self.transport),
                    ));
                }
                problems.extend(auth_problem(path, self.auth.as_ref()));
                problems.extend(tls::problems(path, self.tls.as_ref()));
                problems
            }

            /// Returns the paths of settings that are present and have no effect.
            pub(super) fn without_effect(&self, path: &str) -> Vec<String> {
                let policy = &self.keepalive.enforcement_policy;
                let own = [
                    ("include_metadata", self.include_metadata),
                    ("read_buffer_size", self.read_buffer_size.is_some()),
                    ("write_buffer_size", self.write_buffer_size.is_some()),
                    (
                        "keepalive.enforcement_policy",
                        *policy != KeepaliveEnforcementPolicy::default(),
                    ),
                ];
                present(path, own.into_iter().chain(tls::without_effect(self.tls.as_ref())))
            }

            /// Returns the largest request in bytes.
            pub fn max_message_bytes(&self) -> usize {
                let mib = match self.max_recv_msg_size_mib {
                    0 => Self::default().max_recv_msg_size_mib,
                    mib => mib,
                };
                ByteSize::mib(mib).as_usize()
            }

            /// Returns the options of the listener. `default_age` is the limit for the age of
            /// connections unless a setting has another one.
            pub fn serve_options(
                &self,
                tls: Option<Tls>,
                default_age: Option<Duration>,
            ) -> ServeOptions {
                let keepalive = &self.keepalive.server_parameters;
                let default = ServeOptions::default();
                ServeOptions {
                    tls,
                    max_concurrent_streams: match self.max_concurrent_streams {
                        0 => default.max_concurrent_streams,
                        streams => streams,
                    },
                    ping_interval: or_default(keepalive.time, default.ping_interval),
                    ping_timeout: or_default(keepalive.timeout, default.ping_timeout),
                    http2_idle_timeout: non_zero(keepalive.max_connection_idle),
                    max_connection_age: keepalive.max_connection_age.map_or(default_age, non_zero),
                    max_connection_age_grace: non_zero(keepalive.max_connection_age_grace),
                    ..default
                }
            }
        }
    };
}

grpc_receiver! {
    /// OTLP over gRPC.
    GrpcReceiverConfig at "127.0.0.1:4317"
}

grpc_receiver! {
    /// Jaeger over gRPC.
    JaegerGrpcConfig at "127.0.0.1:14250"
}

/// Lifetime of gRPC connections, as in grpc-go.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct KeepaliveConfig {
    /// Actions of the server.
    pub server_parameters: KeepaliveServerParameters,
    /// Without effect: clients may ping at any time.
    pub enforcement_policy: KeepaliveEnforcementPolicy,
}

/// When a gRPC server closes connections, and how it checks them.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct KeepaliveServerParameters {
    /// Time after which a connection without requests is closed. Default: 0s, no limit.
    #[serde(with = "settings::duration")]
    #[schemars(with = "settings::duration::Text")]
    pub max_connection_idle: Duration,
    /// Age at which a client is asked to reconnect, with a random deviation of up to 10%. 0s means
    /// no limit. Default: not set, which means 1m in a cluster, so that new distributors get their
    /// share of connections, and no limit otherwise.
    #[serde(
        with = "settings::duration::option",
        skip_serializing_if = "Option::is_none"
    )]
    #[schemars(with = "Option<settings::duration::Text>")]
    pub max_connection_age: Option<Duration>,
    /// Time that requests on such a connection still have to complete. Default: 0s, no limit.
    #[serde(with = "settings::duration")]
    #[schemars(with = "settings::duration::Text")]
    pub max_connection_age_grace: Duration,
    /// Interval of pings to clients. Default: 0s, which means 1m.
    #[serde(with = "settings::duration")]
    #[schemars(with = "settings::duration::Text")]
    pub time: Duration,
    /// Time that a client has to respond to a ping. Default: 0s, which means 20s.
    #[serde(with = "settings::duration")]
    #[schemars(with = "settings::duration::Text")]
    pub timeout: Duration,
}

/// Limits for pings by clients. Without effect.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct KeepaliveEnforcementPolicy {
    /// Without effect. Default: 0s.
    #[serde(with = "settings::duration")]
    #[schemars(with = "settings::duration::Text")]
    pub min_time: Duration,
    /// Without effect. Default: false.
    pub permit_without_stream: bool,
}
