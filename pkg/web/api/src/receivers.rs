//! Where a tenant's clients can send traces, and whether any have arrived.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::services::TimeRejections;

/// `/api/v1/receivers`: where and how clients send traces.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ReceiversResponse {
    /// URL of OTLP over gRPC, such as `http://10.0.0.5:4317`; `https` if it has TLS. None if it
    /// is not listened on.
    pub otlp_grpc: Option<String>,
    /// URL of OTLP over HTTP with its path, such as `http://10.0.0.5:4318/v1/traces`.
    pub otlp_http: Option<String>,
    /// Zipkin's and Jaeger's receivers that are on.
    pub other_receivers: Vec<OtherReceiver>,
    /// The tenant that requests have to name in `X-Scope-OrgID`; none if they need no header.
    pub tenant: Option<String>,
    /// How requests that name no tenant get theirs; none if they are rejected.
    #[serde(default)]
    pub tenant_source: Option<TenantSource>,
    /// Whether requests need credentials.
    pub needs_credentials: bool,
    /// The state of the tenant's first traces.
    pub progress: IngestProgress,
    /// Spans that were rejected because of their time.
    #[serde(default)]
    pub time_rejections: TimeRejections,
}

/// The resource attributes that name the tenant of spans from a client of several tenants.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TenantSource {
    /// The names of the attributes. The first that a resource has counts.
    pub attributes: Vec<String>,
    /// The tenant of resources without any of them; none if their spans are discarded.
    pub fallback: Option<String>,
}

/// A receiver of another protocol than OTLP.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct OtherReceiver {
    /// Its protocol, such as `Zipkin` or `Jaeger (Thrift over HTTP)`.
    pub protocol: String,
    /// Its URL, or host and port.
    pub address: String,
}

/// The progress of a tenant's first traces, from a client to series.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum IngestProgress {
    /// No span has arrived.
    #[default]
    NoSpans,
    /// Spans have arrived, but no collection has taken place since.
    NoSeries,
    /// Spans have arrived, but the tenant has no processors.
    NoProcessors,
    /// The tenant has series.
    HasSeries,
}
