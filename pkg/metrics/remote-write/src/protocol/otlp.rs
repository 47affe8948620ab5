//! OTLP metrics, over HTTP and gRPC.
//!
//! Sources: <https://opentelemetry.io/docs/specs/otlp/> and
//! <https://github.com/grpc/grpc/blob/master/doc/PROTOCOL-HTTP2.md>.

use std::sync::Arc;

use credentials::http_client::Transport;

use super::{Codec, EncoderSettings, Protocol};
use crate::client::response::{self, Attempt, Response};
use crate::encode::otlp::parts;
use crate::encode::otlp::writer::OtlpWriter;
use crate::encode::parts::SplitBy;
use crate::encode::{Request, RowEncoder};

/// The path of OTLP's method for metrics.
const GRPC_METHOD: &str = "/opentelemetry.proto.collector.metrics.v1.MetricsService/Export";

/// OTLP over one transport.
pub(super) struct Otlp(pub(super) Transport);

impl Codec for Otlp {
    fn encoder(&self, settings: EncoderSettings<'_>) -> Box<dyn RowEncoder> {
        let protocol = match self.0 {
            Transport::Http => Protocol::OtlpHttp,
            Transport::Grpc => Protocol::OtlpGrpc,
        };
        Box::new(OtlpWriter::new(
            protocol,
            settings.max_samples,
            settings.relabeller,
            Arc::clone(settings.otlp_names),
            settings.temporality,
            (settings.converter)(),
        ))
    }

    fn needs_baselines(&self) -> bool {
        true
    }

    fn transport(&self) -> Transport {
        self.0
    }

    fn path(&self, configured: &str) -> Option<&'static str> {
        match self.0 {
            Transport::Http => (configured == "/").then_some("/v1/metrics"),
            Transport::Grpc => Some(GRPC_METHOD),
        }
    }

    fn headers(&self) -> &'static [(&'static str, &'static str)] {
        match self.0 {
            Transport::Http => &[
                ("content-encoding", "gzip"),
                ("content-type", "application/x-protobuf"),
            ],
            Transport::Grpc => &[
                ("content-type", "application/grpc"),
                ("te", "trailers"),
                ("grpc-encoding", "gzip"),
                ("grpc-accept-encoding", "gzip"),
            ],
        }
    }

    fn has_binary_responses(&self) -> bool {
        true
    }

    fn read_response(&self, response: &Response<'_>, now_unix_nanos: u64) -> Attempt {
        match self.0 {
            Transport::Http => response::otlp::of_http(response, now_unix_nanos),
            Transport::Grpc => response::otlp::of_grpc(response, now_unix_nanos),
        }
    }

    fn samples_of_points(&self, request: &Request, points: u64) -> u64 {
        parts::samples_of(request, points)
    }

    fn may_resend_rejected(&self) -> bool {
        // OTLP forbids to send rejected data again, and the destination may have stored a part of it.
        false
    }

    fn split_in_half(&self, whole: &Request, _split_by: &[SplitBy]) -> Option<[Request; 2]> {
        parts::split_in_half(whole)
    }

    fn without_histograms(&self, whole: &Request) -> Option<Request> {
        parts::without_exponential_histograms(whole).filter(|rest| rest.samples > 0)
    }

    fn single_series(&self, _request: &Request) -> Option<u64> {
        None
    }

    fn extract_series(
        &self,
        _whole: &Request,
        _is_listed: &dyn Fn(u64) -> bool,
    ) -> Option<[Option<Request>; 2]> {
        None
    }
}
