//! The kinds of listeners, and their addresses.

use std::fmt;
use std::net::SocketAddr;

/// The protocol or API that a listener serves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ListenerKind {
    /// OTLP over gRPC.
    OtlpGrpc,
    /// OTLP over HTTP.
    OtlpHttp,
    /// Zipkin over HTTP.
    Zipkin,
    /// Jaeger over gRPC.
    JaegerGrpc,
    /// Jaeger over HTTP.
    JaegerThriftHttp,
    /// Jaeger over UDP, compact encoding.
    JaegerThriftCompact,
    /// Jaeger over UDP, binary encoding.
    JaegerThriftBinary,
    /// The HTTP API and the web pages.
    Api,
    /// Calls between nodes.
    Internal,
    /// Pages and commands for operators.
    Admin,
}

/// A listener with its bound address. It is displayed as where to send data, or which page to open.
#[derive(Clone, Debug)]
pub struct OpenListener {
    /// The protocol or API.
    pub kind: ListenerKind,
    /// The bound address.
    pub address: SocketAddr,
    /// Whether clients must use TLS.
    pub has_tls: bool,
    /// Path for spans, or of the first page; empty for gRPC and UDP.
    pub path: String,
}

impl ListenerKind {
    /// Returns the name for messages.
    pub fn name(self) -> &'static str {
        match self {
            Self::OtlpGrpc => "OTLP/gRPC",
            Self::OtlpHttp => "OTLP/HTTP",
            Self::Zipkin => "Zipkin",
            Self::JaegerGrpc => "Jaeger gRPC",
            Self::JaegerThriftHttp => "Jaeger Thrift over HTTP",
            Self::JaegerThriftCompact => "Jaeger Thrift over UDP, compact",
            Self::JaegerThriftBinary => "Jaeger Thrift over UDP, binary",
            Self::Api => "HTTP API",
            Self::Internal => "internal gRPC",
            Self::Admin => "admin",
        }
    }

    /// Returns whether the listener accepts spans. Such listeners are closed first.
    pub fn accepts_spans(self) -> bool {
        !matches!(self, Self::Api | Self::Admin)
    }
}

impl OpenListener {
    /// Returns `http` or `https`.
    pub fn scheme(&self) -> &'static str {
        if self.has_tls { "https" } else { "http" }
    }
}

impl fmt::Display for OpenListener {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { address, path, .. } = self;
        match self.kind {
            ListenerKind::OtlpGrpc | ListenerKind::JaegerGrpc | ListenerKind::Internal => {
                address.fmt(f)
            }
            ListenerKind::JaegerThriftCompact | ListenerKind::JaegerThriftBinary => {
                write!(f, "{address}/udp")
            }
            _ => write!(f, "{}://{address}{path}", self.scheme()),
        }
    }
}
