//! Remote-write destinations of a tenant, with the same keys as `remote_write` in Prometheus.

pub mod allowed_addresses;
pub mod auth;
pub mod cloud;
pub mod headers;
pub mod oauth2;
pub mod proxy;
pub mod queue;
pub mod relabel;
pub mod tenant_header;
pub mod tls;
mod validate_endpoint;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use settings::Secret;

use self::allowed_addresses::AllowedAddresses;
use self::auth::{Authorization, BasicAuth};
use self::cloud::{AzureAdConfig, GoogleIamConfig, SigV4Config};
use self::headers::HttpHeader;
use self::oauth2::OAuth2Config;
use self::queue::{MetadataConfig, QueueConfig};
use self::relabel::RelabelConfig;
use self::tls::TlsClientConfig;

pub use self::validate_endpoint::validate_list;

/// Header values by header name.
pub type RemoteWriteHeaders = BTreeMap<String, Secret>;

/// A destination for samples. Keys, units and defaults are those of `remote_write` in Prometheus,
/// except that redirects are not followed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct EndpointConfig {
    /// URL of the destination, `http` or `https`. Required. A user name and password in the URL are
    /// sent as basic authentication and never shown.
    pub url: Secret,

    /// Name of the destination in spanmill's own metrics (label `endpoint`). Default: host and port
    /// of the URL, with a number appended if several destinations share them.
    pub name: String,

    /// Protocol of the destination. With `otlp-http`, a URL without a path gets `/v1/metrics`. With
    /// `otlp-grpc`, the URL has no path, and `http` means without TLS. Default: remote-write.
    pub protocol: ExportProtocol,

    /// Whether counters and histograms in OTLP have totals or increases. Default: cumulative.
    pub temporality: Temporality,

    /// Other names for metrics and labels in OTLP, such as those with dots.
    pub otlp_names: OtlpNames,

    /// Timeout of a request, from connecting to the end of the response. Default: 30s.
    #[serde(with = "settings::duration")]
    #[schemars(with = "settings::duration::Text")]
    pub remote_timeout: Duration,

    /// Additional HTTP headers of every request. Headers that the protocol or authentication sets
    /// are rejected. Default: none.
    pub headers: BTreeMap<String, Secret>,

    /// Additional HTTP headers of every request, which may have several values and values from
    /// files. Default: none.
    pub http_headers: BTreeMap<String, HttpHeader>,

    /// The header by which the destination separates tenants: `X-Scope-OrgID` for Mimir and Cortex,
    /// `THANOS-TENANT` for Thanos. Each request has its tenant's id in it, unless another setting
    /// gives it a value. Default: none, so that `remote_write_add_org_id_header` applies, and tenants
    /// that share the destination without a label cause a warning.
    pub tenant_header: String,

    /// Basic authentication. Only one way to authenticate can be set.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub basic_auth: Option<BasicAuth>,

    /// The `Authorization` header, as type and credentials.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub authorization: Option<Authorization>,

    /// Bearer token. An older form of `authorization`.
    pub bearer_token: Secret,

    /// File with the bearer token. It is read again when it changes.
    pub bearer_token_file: String,

    /// TLS settings: how the destination's certificate is checked, and the client certificate.
    pub tls_config: TlsClientConfig,

    /// URL of an HTTP proxy, `http` or `https`. A user name and password in it are sent to the
    /// proxy as basic authentication and never shown. Default: none.
    pub proxy_url: Secret,

    /// Hosts that are reached without the proxy, separated by commas: host names, which include
    /// their subdomains, addresses, and ranges such as `10.0.0.0/8`. Names and addresses may have a
    /// port. Default: none.
    pub no_proxy: String,

    /// Whether the proxy comes from the environment variables `HTTP_PROXY`, `HTTPS_PROXY` and
    /// `NO_PROXY`, or their lower-case names. `localhost` and loopback addresses never use a proxy.
    /// Default: false.
    pub proxy_from_environment: bool,

    /// HTTP headers that are sent to the proxy when it opens a tunnel to an `https` destination.
    /// Default: none.
    pub proxy_connect_header: BTreeMap<String, Vec<Secret>>,

    /// Rules that change or drop series before they are sent to this destination. They see all
    /// labels, including `__name__` and external labels. Default: none.
    pub write_relabel_configs: Vec<RelabelConfig>,

    /// Batch size, parallelism and retry delays.
    pub queue_config: QueueConfig,

    /// Whether series in remote write 2.0 have metadata.
    pub metadata_config: MetadataConfig,

    /// Version of the remote-write protocol. Default: 1.0, as in Tempo.
    pub protobuf_message: ProtobufMessage,

    /// Whether a request that is rejected with 413 or 400 is split in half and sent again,
    /// repeatedly, so that one invalid series does not affect the others. Destinations that are known
    /// to store the valid series anyway, such as Mimir and Thanos, get nothing twice. In OTLP, only
    /// requests that are too large are split. Default: true.
    pub divide_refused_requests: bool,

    /// Has no effect: exemplars are always sent, as by Tempo.
    pub send_exemplars: bool,

    /// Has no effect: the histograms of the tenant's histogram mode are sent, as by Tempo.
    pub send_native_histograms: bool,

    /// Whether HTTP/2 may be used over TLS. Default: true.
    pub enable_http2: bool,

    /// Has no effect: redirects are never followed, because they could lead to any address.
    /// Default: false, unlike Prometheus.
    pub follow_redirects: bool,

    /// Has no effect: the addresses of a host name are tried in the order of the system's resolver.
    /// Default: false.
    pub round_robin_dns: bool,

    /// Request signatures for Amazon Managed Service for Prometheus.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sigv4: Option<SigV4Config>,

    /// Access tokens from an OAuth 2.0 authorization server.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub oauth2: Option<OAuth2Config>,

    /// Access tokens for Azure Monitor.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub azuread: Option<AzureAdConfig>,

    /// Access tokens for Google Cloud Monitoring.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub google_iam: Option<GoogleIamConfig>,

    /// Who wrote these settings. This is not a key. Default: the operator.
    #[serde(skip)]
    pub author: Author,
}

/// Who wrote a destination. This decides which addresses and files it may use.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Author {
    /// The operator, in the main configuration file. There are no restrictions.
    #[default]
    Operator,
    /// An administrator, in the runtime file. Only allowed addresses may be reached.
    Admin(Arc<AllowedAddresses>),
    /// A tenant, through the API. Like an administrator, but files, environment variables and the
    /// tenant header are forbidden as well.
    Tenant(Arc<AllowedAddresses>),
}

/// The protocol by which a destination gets samples.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum ExportProtocol {
    /// Prometheus remote write, in the version of `protobuf_message`.
    #[default]
    RemoteWrite,
    /// OTLP metrics over HTTP, as protobuf with gzip.
    OtlpHttp,
    /// OTLP metrics over gRPC, with gzip.
    OtlpGrpc,
}

/// Other names for metrics and labels in OTLP. They apply after `write_relabel_configs`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct OtlpNames {
    /// New names by metric name, which for a histogram is without `_bucket`. These metrics are sent
    /// with their unit. Default: none.
    pub metrics: BTreeMap<String, String>,
    /// Attribute keys by label name. Default: none.
    pub attributes: BTreeMap<String, String>,
}

/// The aggregation temporality of counters and histograms in OTLP.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Temporality {
    /// Totals since the start of the series, as in remote write.
    #[default]
    Cumulative,
    /// Increases since the previous collection. One collection is lost when the tenant moves to
    /// another generator.
    Delta,
}

/// Version of the remote-write protocol, by the name of its protobuf message, or `auto`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum ProtobufMessage {
    /// Version 1.0.
    #[default]
    #[serde(rename = "prometheus.WriteRequest")]
    V1,
    /// Version 2.0, which includes type, help and unit of each metric, and start timestamps. All
    /// samples are lost if the destination does not support it.
    #[serde(rename = "io.prometheus.write.v2.Request")]
    V2,
    /// Version 2.0, or 1.0 if the destination responds with 415, or with success but without the
    /// number of written samples. Several destinations that only support 1.0 do that and store
    /// nothing. Such a request is sent again in 1.0. Version 2.0 is tried again after an hour.
    #[serde(rename = "auto")]
    Auto,
}

impl Default for EndpointConfig {
    fn default() -> Self {
        Self {
            url: Secret::default(),
            name: String::new(),
            protocol: ExportProtocol::default(),
            temporality: Temporality::default(),
            otlp_names: OtlpNames::default(),
            remote_timeout: Duration::from_secs(30),
            headers: BTreeMap::new(),
            http_headers: BTreeMap::new(),
            tenant_header: String::new(),
            basic_auth: None,
            authorization: None,
            bearer_token: Secret::default(),
            bearer_token_file: String::new(),
            tls_config: TlsClientConfig::default(),
            proxy_url: Secret::default(),
            no_proxy: String::new(),
            proxy_from_environment: false,
            proxy_connect_header: BTreeMap::new(),
            write_relabel_configs: Vec::new(),
            queue_config: QueueConfig::default(),
            metadata_config: MetadataConfig::default(),
            protobuf_message: ProtobufMessage::default(),
            send_exemplars: true,
            send_native_histograms: false,
            divide_refused_requests: true,
            enable_http2: true,
            follow_redirects: false,
            round_robin_dns: false,
            sigv4: None,
            oauth2: None,
            azuread: None,
            google_iam: None,
            author: Author::default(),
        }
    }
}

impl Author {
    /// Returns the addresses that may be reached; `None` if there is no restriction.
    pub fn allowed_addresses(&self) -> Option<&Arc<AllowedAddresses>> {
        match self {
            Self::Operator => None,
            Self::Admin(allowed) | Self::Tenant(allowed) => Some(allowed),
        }
    }
}

impl EndpointConfig {
    /// Returns the keys that ask for unsupported behaviour, each with what happens instead.
    pub fn without_effect(&self) -> Vec<(&'static str, &'static str)> {
        let mut found = Vec::new();
        if self.follow_redirects {
            found.push(("follow_redirects", "redirects are never followed"));
        }
        if self.round_robin_dns {
            found.push((
                "round_robin_dns",
                "a name's addresses are tried in the order in which the system gives them",
            ));
        }
        if !self.send_exemplars {
            found.push(("send_exemplars", "exemplars are always sent"));
        }
        let (metadata, usual) = (&self.metadata_config, MetadataConfig::default());
        let only_send = "there are no separate requests for metadata, so only send applies";
        if metadata.send_interval != usual.send_interval {
            found.push(("metadata_config.send_interval", only_send));
        }
        if metadata.max_samples_per_send != usual.max_samples_per_send {
            found.push(("metadata_config.max_samples_per_send", only_send));
        }
        if !metadata.send && self.protocol != ExportProtocol::RemoteWrite {
            found.push((
                "metadata_config.send",
                "protocol does not select remote write",
            ));
        }
        if self.protocol != ExportProtocol::RemoteWrite
            && self.protobuf_message != ProtobufMessage::default()
        {
            found.push(("protobuf_message", "protocol does not select remote write"));
        }
        found.extend(self.queue_config.without_effect());
        found
    }
}

#[cfg(test)]
mod tests;
