//! The `receivers` block: the protocols in which clients send spans.
//!
//! The settings are those of the OpenTelemetry Collector's `otlpreceiver`, `zipkinreceiver` and
//! `jaegerreceiver`. Source:
//! <https://github.com/open-telemetry/opentelemetry-collector-contrib/tree/main/receiver>.

use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use server::Endpoint;
use settings::Problem;

use super::present;

mod grpc;
mod http;
mod jaeger;
pub mod kafka;
mod tls;

pub use self::grpc::{
    GrpcReceiverConfig, JaegerGrpcConfig, KeepaliveConfig, KeepaliveEnforcementPolicy,
    KeepaliveServerParameters,
};
pub use self::http::{HttpReceiverConfig, ThriftHttpConfig, ZipkinConfig};
pub use self::jaeger::{JaegerConfig, JaegerProtocols, ThriftBinaryConfig, ThriftCompactConfig};
pub use self::kafka::KafkaConfig;

/// Receivers by name. Only those that are named here are enabled.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(from = "Named")]
pub struct ReceiversConfig {
    /// OTLP. Default: gRPC and HTTP on loopback, if no receiver is named at all.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub otlp: Option<OtlpConfig>,
    /// Zipkin. Default: disabled.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub zipkin: Option<ZipkinConfig>,
    /// Jaeger. Default: disabled.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub jaeger: Option<JaegerConfig>,
    /// Kafka. Default: disabled.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kafka: Option<KafkaConfig>,
    /// Whether `opencensus` is present with settings.
    #[serde(skip)]
    configures_opencensus: bool,
    /// Whether `opencensus` is present without settings.
    #[serde(skip)]
    names_opencensus: bool,
}

/// Receivers by name. Only those that are named here are enabled.
#[derive(Default, Deserialize, JsonSchema)]
#[serde(default)]
struct Named {
    /// OTLP. Default: gRPC and HTTP on loopback, if no receiver is named at all.
    #[serde(deserialize_with = "settings::default_if_empty")]
    otlp: Option<OtlpConfig>,
    /// Zipkin. Default: disabled.
    #[serde(deserialize_with = "settings::default_if_empty")]
    zipkin: Option<ZipkinConfig>,
    /// Jaeger. Default: disabled.
    #[serde(deserialize_with = "settings::default_if_empty")]
    jaeger: Option<JaegerConfig>,
    /// Kafka. Default: disabled.
    #[serde(deserialize_with = "settings::default_if_empty")]
    kafka: Option<KafkaConfig>,
    /// Not supported: without effect if it has no settings, otherwise an error. Send OTLP instead.
    #[serde(deserialize_with = "settings::default_if_empty")]
    opencensus: Option<Value>,
}

impl From<Named> for ReceiversConfig {
    fn from(named: Named) -> Self {
        let names_opencensus = named.opencensus.as_ref().is_some_and(is_empty);
        let configures_opencensus = named.opencensus.is_some() && !names_opencensus;
        let none = named.otlp.is_none() && named.zipkin.is_none() && named.jaeger.is_none();
        if none && named.kafka.is_none() && !configures_opencensus {
            return Self {
                names_opencensus,
                ..Self::default()
            };
        }
        Self {
            otlp: named.otlp,
            zipkin: named.zipkin,
            jaeger: named.jaeger,
            kafka: named.kafka,
            configures_opencensus,
            names_opencensus,
        }
    }
}

impl Default for ReceiversConfig {
    fn default() -> Self {
        Self {
            otlp: Some(OtlpConfig {
                protocols: Protocols {
                    grpc: Some(GrpcReceiverConfig::default()),
                    http: Some(HttpReceiverConfig::default()),
                },
            }),
            zipkin: None,
            jaeger: None,
            kafka: None,
            configures_opencensus: false,
            names_opencensus: false,
        }
    }
}

/// Returns whether a receiver has no settings.
fn is_empty(given: &Value) -> bool {
    given.is_null() || given.as_object().is_some_and(serde_json::Map::is_empty)
}

/// The OTLP receiver.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct OtlpConfig {
    /// Enabled protocols, at least one.
    pub protocols: Protocols,
}

/// Protocols of OTLP. Each that is named here is enabled, also without settings.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Protocols {
    /// OTLP over gRPC. Default: disabled.
    #[serde(
        deserialize_with = "settings::default_if_empty",
        skip_serializing_if = "Option::is_none"
    )]
    pub grpc: Option<GrpcReceiverConfig>,
    /// OTLP over HTTP, in protobuf and JSON. Default: disabled.
    #[serde(
        deserialize_with = "settings::default_if_empty",
        skip_serializing_if = "Option::is_none"
    )]
    pub http: Option<HttpReceiverConfig>,
}

impl ReceiversConfig {
    /// Returns the paths of settings that are present and have no effect.
    pub(super) fn without_effect(&self, path: &str) -> Vec<String> {
        let mut ineffective = present(path, [("opencensus", self.names_opencensus)]);
        if let Some(OtlpConfig { protocols }) = &self.otlp {
            if let Some(grpc) = &protocols.grpc {
                ineffective.extend(grpc.without_effect(&format!("{path}.otlp.protocols.grpc")));
            }
            if let Some(http) = &protocols.http {
                let path = format!("{path}.otlp.protocols.http");
                let other_signals = [
                    ("metrics_url_path", http.metrics_url_path.is_some()),
                    ("logs_url_path", http.logs_url_path.is_some()),
                ];
                ineffective.extend(http.without_effect(&path));
                ineffective.extend(present(&path, other_signals));
            }
        }
        if let Some(zipkin) = &self.zipkin {
            ineffective.extend(zipkin.without_effect(&format!("{path}.zipkin")));
        }
        if let Some(jaeger) = &self.jaeger {
            ineffective.extend(jaeger.without_effect(&format!("{path}.jaeger")));
        }
        ineffective
    }

    /// Returns the problems that deserialization cannot find. `path` is the path of this block.
    pub(super) fn validate(&self, path: &str) -> Vec<Problem> {
        let mut problems = Vec::new();
        if self.configures_opencensus {
            let message =
                "the opencensus receiver is not supported; send OTLP to the otlp receiver";
            problems.push(Problem::new(format!("{path}.opencensus"), message));
        }
        if let Some(kafka) = &self.kafka {
            problems.extend(kafka.validate(&format!("{path}.kafka")));
        }
        if let Some(otlp) = &self.otlp {
            problems.extend(otlp.validate(&format!("{path}.otlp.protocols")));
        }
        if let Some(zipkin) = &self.zipkin {
            problems.extend(zipkin.validate(&format!("{path}.zipkin")));
        }
        if let Some(jaeger) = &self.jaeger {
            problems.extend(jaeger.validate(&format!("{path}.jaeger")));
        }
        problems
    }
}

impl OtlpConfig {
    fn validate(&self, path: &str) -> Vec<Problem> {
        let protocols = &self.protocols;
        let mut problems = Vec::new();
        if protocols.grpc.is_none() && protocols.http.is_none() {
            problems.push(Problem::new(
                path,
                "has no protocol; add grpc: or http: or both",
            ));
        }
        if let Some(grpc) = &protocols.grpc {
            problems.extend(grpc.validate(&format!("{path}.grpc")));
        }
        if let Some(http) = &protocols.http {
            problems.extend(http.validate(&format!("{path}.http")));
            if !is_plain_path(&http.traces_url_path) {
                problems.push(Problem::new(
                    format!("{path}.http.traces_url_path"),
                    format!(
                        "{:?} is not a path; write one like /v1/traces",
                        http.traces_url_path
                    ),
                ));
            }
        }
        problems
    }
}

/// Returns `None` for zero, which means that a duration is not set.
fn non_zero(duration: Duration) -> Option<Duration> {
    (!duration.is_zero()).then_some(duration)
}

fn or_default(duration: Duration, default: Duration) -> Duration {
    non_zero(duration).unwrap_or(default)
}

fn auth_problem(path: &str, auth: Option<&Value>) -> Option<Problem> {
    auth.map(|_| {
        Problem::new(
            format!("{path}.auth"),
            "receivers do not support auth; use tls with client_ca_file, the top-level block authentication, \
             or a proxy that authenticates clients",
        )
    })
}

/// Returns whether a path is plain text, without a pattern for the router and without a query.
fn is_plain_path(path: &str) -> bool {
    path.len() > 1
        && path.starts_with('/')
        && path
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b"/-_.~".contains(&byte))
}

/// Parses the endpoint of the receiver at `path`. Host names are not resolved here.
fn endpoint(path: &str, endpoint: &str) -> Result<Endpoint, Problem> {
    Endpoint::parse(endpoint).map_err(|error| {
        let message = format!(
            "{endpoint:?} is not an address to listen on: {error}; write host:port, as in \
             127.0.0.1:4317"
        );
        Problem::new(format!("{path}.endpoint"), message)
    })
}
