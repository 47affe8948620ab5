//! Settings of receivers over HTTP.
//!
//! Names and meanings follow `confighttp` of the OpenTelemetry Collector:
//! <https://github.com/open-telemetry/opentelemetry-collector/tree/main/config/confighttp>.

use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use server::body_reader::BODY_READ_TIMEOUT;
use server::{CorsConfig, Endpoint, ServeOptions, Tls, TlsConfig};
use settings::{ByteSize, Problem};

use super::{auth_problem, endpoint, non_zero, or_default, present, tls};

/// Defines the settings of an HTTP receiver, with its default endpoint and its own additional
/// fields.
macro_rules! http_receiver {
    (
        $(#[$about:meta])*
        $name:ident at $endpoint:literal {
            $($(#[$about_field:meta])* $field:ident: $kind:ty = $default:expr,)*
        }
    ) => {
        $(#[$about])*
        #[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
        #[serde(default)]
        pub struct $name {
            /// Address to listen on, as `host:port`. `:port` listens on all IPv4 addresses.
            #[doc = concat!("Default: ", $endpoint, ".")]
            pub endpoint: String,
            $($(#[$about_field])* pub $field: $kind,)*
            /// Largest request body, before and after decompression. A larger one is rejected, and
            /// the client is told not to retry. 0 means the default. Default: 20MiB.
            pub max_request_body_size: ByteSize,
            /// TLS. Default: none, plain text.
            #[serde(skip_serializing_if = "Option::is_none")]
            pub tls: Option<TlsConfig>,
            /// Requests from web pages of other origins (CORS). Default: not allowed.
            pub cors: CorsConfig,
            /// Time for the body of a request to arrive. Default: 0s, which means 30s.
            #[serde(with = "settings::duration")]
            #[schemars(with = "settings::duration::Text")]
            pub read_timeout: Duration,
            /// Time for the headers of a request to arrive. More than 10s counts as 10s, so that
            /// slow clients cannot occupy connections. 0s means the default. Default: 10s.
            #[serde(with = "settings::duration")]
            #[schemars(with = "settings::duration::Text")]
            pub read_header_timeout: Duration,
            /// Time after which a connection is closed whose client does not read the response.
            /// Default: 0s, no limit.
            #[serde(with = "settings::duration")]
            #[schemars(with = "settings::duration::Text")]
            pub write_timeout: Duration,
            /// Time after which a connection without requests is closed. 0s means no limit.
            /// Default: 1m.
            #[serde(with = "settings::duration")]
            #[schemars(with = "settings::duration::Text")]
            pub idle_timeout: Duration,
            /// Whether connections stay open for further requests. Default: true.
            pub keep_alives_enabled: bool,
            /// Age at which a client is told to reconnect, together with the next response, with a
            /// random deviation of up to 10%. 0s means no limit. Default: not set, which means 1m
            /// in a cluster, so that new distributors get their share of connections, and no limit
            /// otherwise.
            #[serde(
                with = "settings::duration::option",
                skip_serializing_if = "Option::is_none"
            )]
            #[schemars(with = "Option<settings::duration::Text>")]
            pub max_connection_age: Option<Duration>,
            /// Without effect: request headers are always available. Default: false.
            pub include_metadata: bool,
            /// Without effect: gzip, deflate, zstd, Snappy and LZ4 are always accepted. Default:
            /// not set.
            #[serde(skip_serializing_if = "Option::is_none")]
            pub compression_algorithms: Option<Value>,
            /// Without effect. Default: not set.
            #[serde(skip_serializing)]
            pub response_headers: Option<Value>,
            /// Not supported. Use the top-level block `authentication`, which checks tokens,
            /// passwords and client certificates, or a proxy that authenticates clients.
            #[serde(skip_serializing)]
            pub auth: Option<Value>,
        }

        impl Default for $name {
            fn default() -> Self {
                Self {
                    endpoint: $endpoint.to_owned(),
                    $($field: $default,)*
                    max_request_body_size: ByteSize::mib(20),
                    tls: None,
                    cors: CorsConfig::default(),
                    read_timeout: Duration::ZERO,
                    read_header_timeout: Duration::from_secs(10),
                    write_timeout: Duration::ZERO,
                    idle_timeout: Duration::from_secs(60),
                    keep_alives_enabled: true,
                    max_connection_age: None,
                    include_metadata: false,
                    compression_algorithms: None,
                    response_headers: None,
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

            /// Returns the largest body in bytes.
            pub fn max_body_bytes(&self) -> usize {
                match self.max_request_body_size.as_usize() {
                    0 => Self::default().max_request_body_size.as_usize(),
                    bytes => bytes,
                }
            }

            /// Returns the time for a body to arrive.
            pub fn body_read_timeout(&self) -> Duration {
                or_default(self.read_timeout, BODY_READ_TIMEOUT)
            }

            /// Returns the options of the listener. `default_age` is the limit for the age of
            /// connections unless a setting has another one.
            pub fn serve_options(
                &self,
                tls: Option<Tls>,
                default_age: Option<Duration>,
            ) -> ServeOptions {
                let default = ServeOptions::default();
                let header = or_default(self.read_header_timeout, default.header_read_timeout);
                ServeOptions {
                    tls,
                    header_read_timeout: header.min(ServeOptions::MAX_HEADER_READ_TIMEOUT),
                    idle_timeout: non_zero(self.idle_timeout),
                    http2_idle_timeout: non_zero(self.idle_timeout),
                    write_timeout: non_zero(self.write_timeout),
                    http1_keep_alive: self.keep_alives_enabled,
                    max_connection_age: self.max_connection_age.map_or(default_age, non_zero),
                    ..default
                }
            }

            /// Returns the problems that deserialization cannot find, except in the additional
            /// fields.
            pub(super) fn validate(&self, path: &str) -> Vec<Problem> {
                let mut problems: Vec<_> = self.endpoint(path).err().into_iter().collect();
                problems.extend(auth_problem(path, self.auth.as_ref()));
                problems.extend(tls::problems(path, self.tls.as_ref()));
                problems
            }

            /// Returns the paths of settings that are present and have no effect.
            pub(super) fn without_effect(&self, path: &str) -> Vec<String> {
                let own = [
                    ("include_metadata", self.include_metadata),
                    (
                        "compression_algorithms",
                        self.compression_algorithms.is_some(),
                    ),
                    ("response_headers", self.response_headers.is_some()),
                ];
                present(path, own.into_iter().chain(tls::without_effect(self.tls.as_ref())))
            }
        }
    };
}

http_receiver! {
    /// OTLP over HTTP.
    HttpReceiverConfig at "127.0.0.1:4318" {
        /// Path for trace requests. Default: /v1/traces.
        traces_url_path: String = "/v1/traces".to_owned(),
        /// Without effect: only traces are received. Default: not set.
        #[serde(skip_serializing_if = "Option::is_none")]
        metrics_url_path: Option<String> = None,
        /// Without effect, as `metrics_url_path`. Default: not set.
        #[serde(skip_serializing_if = "Option::is_none")]
        logs_url_path: Option<String> = None,
    }
}

http_receiver! {
    /// Zipkin: version 1 in JSON, version 2 in JSON and protobuf.
    ZipkinConfig at "127.0.0.1:9411" {
        /// Whether tags that look like numbers or booleans are converted to these types. Default:
        /// false.
        parse_string_tags: bool = false,
    }
}

http_receiver! {
    /// Jaeger's Thrift over HTTP.
    ThriftHttpConfig at "127.0.0.1:14268" {}
}
