//! The `forwarders` block: other OTLP endpoints that get a copy of received spans.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use settings::{ByteSize, Problem};

use crate::endpoint_client::parse_endpoint;
use crate::ottl::{Condition, Context};

/// The largest number of endpoints of all forwarders together: each has a bit in a `u64`.
pub(crate) const MAX_ENDPOINTS: usize = 64;

/// One entry of `forwarders`. It gets the spans of tenants whose overrides name it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ForwarderConfig {
    /// Name that the `forwarders` setting in overrides refers to. Required.
    pub name: String,
    /// Protocol. Default: otlpgrpc.
    pub backend: Backend,
    /// Endpoints and TLS.
    pub otlpgrpc: OtlpGrpcConfig,
    /// Spans and events that are not forwarded.
    pub filter: FilterConfig,
    /// Whether a client gets its OK only once every endpoint has accepted its spans. If one does
    /// not, the request is rejected before its spans are counted, and the client retries. With
    /// false, spans are sent from a queue, and clients do not wait for it. Default: false.
    pub required: bool,
    /// Time that an endpoint has to respond to a request. Default: 5s.
    #[serde(with = "settings::duration")]
    #[schemars(with = "settings::duration::Text")]
    pub timeout: Duration,
    /// Largest number of requests of one tenant in the queue for an endpoint. Further ones are
    /// dropped. Required forwarders have no queue. Default: 100.
    pub queue_size: usize,
    /// Largest size of the requests of one tenant in the queue for an endpoint. Default: 16 MiB.
    pub queue_bytes: ByteSize,
    /// Largest size of the requests of all tenants in the queue for an endpoint. Default: 64 MiB.
    pub total_queue_bytes: ByteSize,
    /// Time for which a failed request is retried before it is dropped. Without effect for required
    /// forwarders. Default: 1m.
    #[serde(with = "settings::duration")]
    #[schemars(with = "settings::duration::Text")]
    pub max_elapsed_time: Duration,
}

/// The protocol of a forwarder.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Backend {
    /// OTLP over gRPC.
    #[default]
    OtlpGrpc,
}

/// The endpoints of a forwarder.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "ForwarderOtlpGrpc")]
pub struct OtlpGrpcConfig {
    /// Endpoints as `host:port`. Each gets all spans.
    pub endpoints: Vec<String>,
    /// TLS.
    pub tls: ForwarderTlsConfig,
}

/// TLS for connections to the endpoints of a forwarder.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "ForwarderTls")]
pub struct ForwarderTlsConfig {
    /// Whether connections are plain text, without TLS. Default: false.
    pub insecure: bool,
    /// PEM file with the CA certificates that the endpoints' certificates are verified with.
    /// Default: empty, the CA certificates of the system.
    pub cert_file: PathBuf,
}

/// The filter of a forwarder.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "ForwarderFilter")]
pub struct FilterConfig {
    /// Filter for traces.
    pub traces: TracesFilterConfig,
}

/// Conditions in the OpenTelemetry Transformation Language (OTTL).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "ForwarderTracesFilter")]
pub struct TracesFilterConfig {
    /// Spans for which any of these conditions is true are not forwarded. Default: none.
    pub span: Vec<String>,
    /// Span events for which any of these conditions is true are not forwarded. Default: none.
    pub spanevent: Vec<String>,
}

impl Default for ForwarderConfig {
    fn default() -> Self {
        Self {
            name: String::new(),
            backend: Backend::default(),
            otlpgrpc: OtlpGrpcConfig::default(),
            filter: FilterConfig::default(),
            required: false,
            timeout: Duration::from_secs(5),
            queue_size: 100,
            queue_bytes: ByteSize::mib(16),
            total_queue_bytes: ByteSize::mib(64),
            max_elapsed_time: Duration::from_secs(60),
        }
    }
}

/// Returns the problems of all forwarders. `path` is the path of their list.
pub fn validate(forwarders: &[ForwarderConfig], path: &str) -> Vec<Problem> {
    let mut problems = Vec::new();
    let mut names = BTreeSet::new();
    for (index, forwarder) in forwarders.iter().enumerate() {
        let path = format!("{path}[{index}]");
        if forwarder.name.is_empty() {
            problems.push(Problem::new(format!("{path}.name"), "may not be empty"));
        } else if !names.insert(&forwarder.name) {
            let message = format!(
                "{:?} is already the name of another forwarder",
                forwarder.name
            );
            problems.push(Problem::new(format!("{path}.name"), message));
        }
        forwarder.validate(&path, &mut problems);
    }
    let endpoints = forwarders
        .iter()
        .map(|forwarder| forwarder.otlpgrpc.endpoints.len());
    if endpoints.sum::<usize>() > MAX_ENDPOINTS {
        let message =
            format!("all forwarders together may have {MAX_ENDPOINTS} endpoints, and have more");
        problems.push(Problem::new(path, message));
    }
    problems
}

impl ForwarderConfig {
    fn validate(&self, path: &str, problems: &mut Vec<Problem>) {
        let mut add = |key: &str, message: String| {
            problems.push(Problem::new(format!("{path}.{key}"), message));
        };
        let OtlpGrpcConfig { endpoints, tls } = &self.otlpgrpc;
        if endpoints.is_empty() {
            add("otlpgrpc.endpoints", "needs at least one".to_owned());
        }
        for (index, endpoint) in endpoints.iter().enumerate() {
            if parse_endpoint(endpoint, tls.insecure).is_none() {
                let message = format!("{endpoint:?} is not accepted; expected host:port");
                add(&format!("otlpgrpc.endpoints[{index}]"), message);
            }
        }
        let traces = &self.filter.traces;
        for (key, context, conditions) in [
            ("span", Context::Span, &traces.span),
            ("spanevent", Context::SpanEvent, &traces.spanevent),
        ] {
            for (index, condition) in conditions.iter().enumerate() {
                if let Err(error) = Condition::parse(condition, context) {
                    add(&format!("filter.traces.{key}[{index}]"), error.to_string());
                }
            }
        }
        for (key, is_zero) in [
            ("timeout", self.timeout.is_zero()),
            ("queue_size", self.queue_size == 0),
            ("queue_bytes", self.queue_bytes.as_u64() == 0),
            ("total_queue_bytes", self.total_queue_bytes.as_u64() == 0),
        ] {
            if is_zero {
                add(key, "must be above 0".to_owned());
            }
        }
    }
}
