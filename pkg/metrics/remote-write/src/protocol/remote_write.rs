//! Prometheus remote write, 1.0 and 2.0.
//!
//! Source: <https://prometheus.io/docs/specs/prw/remote_write_spec_2_0/>.

use credentials::http_client::Transport;

use super::{Codec, EncoderSettings};
use crate::client::response::{Attempt, Response};
use crate::encode::parts::{self, SplitBy};
use crate::encode::writer::RequestWriter;
use crate::encode::{Request, RowEncoder, Version};

/// The header with the version.
const VERSION: &str = "x-prometheus-remote-write-version";

/// Remote write in one version.
pub(super) struct RemoteWrite(pub(super) Version);

impl Codec for RemoteWrite {
    fn encoder(&self, settings: EncoderSettings<'_>) -> Box<dyn RowEncoder> {
        Box::new(
            RequestWriter::new(self.0, settings.max_samples, settings.relabeller)
                .with_metadata(settings.sends_metadata),
        )
    }

    fn needs_baselines(&self) -> bool {
        false
    }

    fn transport(&self) -> Transport {
        Transport::Http
    }

    fn path(&self, _configured: &str) -> Option<&'static str> {
        None
    }

    fn headers(&self) -> &'static [(&'static str, &'static str)] {
        match self.0 {
            Version::V1 => &[
                ("content-encoding", "snappy"),
                ("content-type", "application/x-protobuf"),
                (VERSION, "0.1.0"),
            ],
            Version::V2 => &[
                ("content-encoding", "snappy"),
                (
                    "content-type",
                    "application/x-protobuf;proto=io.prometheus.write.v2.Request",
                ),
                (VERSION, "2.0.0"),
            ],
        }
    }

    fn has_binary_responses(&self) -> bool {
        false
    }

    fn read_response(&self, response: &Response<'_>, now_unix_nanos: u64) -> Attempt {
        Attempt::of_remote_write(response, self.0, now_unix_nanos)
    }

    fn samples_of_points(&self, request: &Request, points: u64) -> u64 {
        points.min(request.samples)
    }

    fn may_resend_rejected(&self) -> bool {
        true
    }

    fn split_in_half(&self, whole: &Request, split_by: &[SplitBy]) -> Option<[Request; 2]> {
        parts::split_in_half(whole, self.0, split_by)
    }

    fn without_histograms(&self, whole: &Request) -> Option<Request> {
        parts::without_histograms(whole, self.0)
    }

    fn single_series(&self, request: &Request) -> Option<u64> {
        parts::single_series(request, self.0)
    }

    fn extract_series(
        &self,
        whole: &Request,
        is_listed: &dyn Fn(u64) -> bool,
    ) -> Option<[Option<Request>; 2]> {
        parts::extract_series(whole, self.0, is_listed)
    }
}
