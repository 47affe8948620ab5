//! Generated protobuf messages of OTLP, Jaeger, Zipkin, Prometheus and spanmill.
//!
//! They are for cold paths and tests only. On the hot path, the `otlp` crate reads spans in place,
//! and samples are written without these types.
//!
//! `make proto` generates the code from `proto/`. It is committed, so that a build needs no
//! protobuf compiler, which would take a tenth of the build time.

/// Every message as an encoded `google.protobuf.FileDescriptorSet`, for gRPC
/// reflection.
pub const DESCRIPTORS: &[u8] = include_bytes!("generated/descriptors.bin");

/// OTLP 1.x traces and metrics. Source: opentelemetry-proto.
pub mod otlp {
    /// The request and response of `TraceService/Export`.
    pub mod collector {
        pub use crate::generated::opentelemetry::proto::collector::trace::v1::*;
    }
    /// Spans with their resource and scope.
    pub mod trace {
        pub use crate::generated::opentelemetry::proto::trace::v1::*;
    }
    /// Metrics, with the request and response of `MetricsService/Export`.
    pub mod metrics {
        pub use crate::generated::opentelemetry::proto::collector::metrics::v1::*;
        pub use crate::generated::opentelemetry::proto::metrics::v1::*;
    }
    /// Attributes and instrumentation scopes.
    pub mod common {
        pub use crate::generated::opentelemetry::proto::common::v1::*;
    }
    /// Resources, which emit spans.
    pub mod resource {
        pub use crate::generated::opentelemetry::proto::resource::v1::*;
    }
}

/// Jaeger's spans and the request of its clients.
pub mod jaeger {
    pub use crate::generated::jaeger::api_v2::*;
    pub use prost_types::{Duration, Timestamp};
}

/// Zipkin's spans, version 2.
pub mod zipkin {
    pub use crate::generated::zipkin::proto3::*;
}

/// Metrics in Prometheus' protobuf format.
pub mod exposition {
    pub use crate::generated::io::prometheus::client::*;
    pub use prost_types::Timestamp;
}

/// Prometheus remote write 1.0.
pub mod remote_write {
    pub use crate::generated::prometheus::*;

    /// Prometheus remote write 2.0.
    pub mod v2 {
        pub use crate::generated::io::prometheus::write::v2::*;
    }
}

/// Tempo's services for pushing and querying spans.
pub mod tempopb {
    pub use crate::generated::tempopb::*;
}

/// The messages between the nodes of a spanmill cluster.
pub mod cluster {
    pub use crate::generated::spanmill::v1::*;
}

/// `google.rpc`: error details for clients.
pub mod rpc {
    pub use crate::generated::google::rpc::*;
}

#[allow(
    missing_docs,
    unreachable_pub,
    clippy::all,
    clippy::allow_attributes_without_reason,
    reason = "generated; the .proto files have the comments"
)]
mod generated {
    include!("generated/messages.rs");
}

#[cfg(test)]
mod tests {
    use prost::Message;

    use super::*;

    #[test]
    fn a_push_reads_an_export_request_unchanged() {
        let span = otlp::trace::Span {
            name: "GET /".into(),
            ..Default::default()
        };
        let export = otlp::collector::ExportTraceServiceRequest {
            resource_spans: vec![otlp::trace::ResourceSpans {
                scope_spans: vec![otlp::trace::ScopeSpans {
                    spans: vec![span],
                    ..Default::default()
                }],
                ..Default::default()
            }],
        };
        let push = tempopb::PushSpansRequest::decode(export.encode_to_vec().as_slice()).unwrap();
        assert_eq!(push.batches, export.resource_spans);
        assert!(!push.skip_metrics_generation);
    }

    #[test]
    fn descriptors_name_the_services_that_there_are() {
        let set = prost_types::FileDescriptorSet::decode(DESCRIPTORS).unwrap();
        let mut services: Vec<_> = set
            .file
            .iter()
            .flat_map(|file| {
                let package = file.package().to_owned();
                file.service
                    .iter()
                    .map(move |service| format!("{package}.{}", service.name()))
            })
            .collect();
        services.sort();
        assert_eq!(
            services,
            [
                "jaeger.api_v2.CollectorService",
                "opentelemetry.proto.collector.trace.v1.TraceService",
                "spanmill.v1.Generator",
                "spanmill.v1.Homes",
                "tempopb.Metrics",
                "tempopb.MetricsGenerator",
                "tempopb.StreamingQuerier"
            ]
        );
    }
}
