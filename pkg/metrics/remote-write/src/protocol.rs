//! The protocols of destinations. Each implements [`Codec`], through which the sender and the client use it.
//!
//! A setting selects a [`Protocol`] in [`Protocol::of`], and [`Protocol::codec`] has its code.

mod otlp;
mod remote_write;

use std::sync::Arc;

use credentials::http_client::Transport;

use self::otlp::Otlp;
use self::remote_write::RemoteWrite;
use crate::client::response::{Attempt, Response};
use crate::config::{ExportProtocol, OtlpNames, Temporality};
use crate::encode::otlp::delta::SampleConverter;
use crate::encode::parts::SplitBy;
use crate::encode::relabel_watch::WatchedRules;
use crate::encode::{Request, RowEncoder, Version};

/// A version of remote write, or a transport of OTLP.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// 1.0: `prometheus.WriteRequest`.
    V1,
    /// 2.0: `io.prometheus.write.v2.Request`.
    V2,
    /// OTLP metrics over HTTP.
    OtlpHttp,
    /// OTLP metrics over gRPC.
    OtlpGrpc,
}

/// All that depends on the protocol. No method has a default, so that a new protocol has to decide each.
pub(crate) trait Codec: Sync {
    /// Returns an encoder for the requests of one shard.
    fn encoder(&self, settings: EncoderSettings<'_>) -> Box<dyn RowEncoder>;

    /// Returns whether its encoders need the totals that the queue has sent.
    fn needs_baselines(&self) -> bool;

    /// Returns how requests and responses travel.
    fn transport(&self) -> Transport;

    /// Returns the path of requests if it differs from the path in the settings.
    fn path(&self, configured: &str) -> Option<&'static str>;

    /// Returns the headers that each request needs.
    fn headers(&self) -> &'static [(&'static str, &'static str)];

    /// Returns whether the body of a response can be a binary message. Secrets in it must then be overwritten, because
    /// removing them would change its lengths.
    fn has_binary_responses(&self) -> bool;

    /// Interprets a response.
    fn read_response(&self, response: &Response<'_>, now_unix_nanos: u64) -> Attempt;

    /// Returns how many samples of a request the rejected points of [`Attempt::PartlyDelivered`] stand for.
    fn samples_of_points(&self, request: &Request, points: u64) -> u64;

    /// Returns whether the parts of a rejected request may be sent again. Those of one that is too large always may.
    fn may_resend_rejected(&self) -> bool;

    /// Splits a request in half, by the first criterion that is possible if it knows them; `None` if it cannot.
    fn split_in_half(&self, whole: &Request, split_by: &[SplitBy]) -> Option<[Request; 2]>;

    /// Returns a request without its native histograms; `None` if it has nothing else.
    fn without_histograms(&self, whole: &Request) -> Option<Request>;

    /// Returns the hash of a request's only series; `None` if it has several, or if series are never isolated.
    fn single_series(&self, request: &Request) -> Option<u64>;

    /// Splits a request into the series whose hashes are not listed, and those whose hashes are; `None` if series are
    /// never isolated.
    fn extract_series(
        &self,
        whole: &Request,
        is_listed: &dyn Fn(u64) -> bool,
    ) -> Option<[Option<Request>; 2]>;
}

/// The settings of a destination and the state of a queue that encoders can use.
pub(crate) struct EncoderSettings<'a> {
    /// The most samples of a request.
    pub(crate) max_samples: u64,
    pub(crate) relabeller: Arc<WatchedRules>,
    pub(crate) otlp_names: &'a Arc<OtlpNames>,
    pub(crate) temporality: Temporality,
    /// Whether series of remote write 2.0 have their type, help and unit.
    pub(crate) sends_metadata: bool,
    /// Makes a converter with the queue's baselines.
    pub(crate) converter: &'a dyn Fn() -> SampleConverter,
}

impl Protocol {
    /// Returns the protocol that a setting selects. For remote write that is 1.0, and negotiation may choose 2.0.
    pub(crate) fn of(setting: ExportProtocol) -> Self {
        match setting {
            ExportProtocol::RemoteWrite => Self::V1,
            ExportProtocol::OtlpHttp => Self::OtlpHttp,
            ExportProtocol::OtlpGrpc => Self::OtlpGrpc,
        }
    }

    /// Returns its implementation.
    pub(crate) fn codec(self) -> &'static dyn Codec {
        match self {
            Self::V1 => &RemoteWrite(Version::V1),
            Self::V2 => &RemoteWrite(Version::V2),
            Self::OtlpHttp => &Otlp(Transport::Http),
            Self::OtlpGrpc => &Otlp(Transport::Grpc),
        }
    }
}

#[cfg(test)]
mod tests {
    use tenant_config::remote_write::headers::RESERVED_HEADERS;

    use super::*;

    /// Otherwise a header of the settings could give a request of one protocol the encoding of another.
    #[test]
    fn settings_cannot_set_the_headers_that_describe_a_body() {
        for protocol in [
            Protocol::V1,
            Protocol::V2,
            Protocol::OtlpHttp,
            Protocol::OtlpGrpc,
        ] {
            let names = protocol.codec().headers().iter().map(|(name, _)| *name);
            let names: Vec<_> = names.filter(|name| !name.starts_with("grpc-")).collect();
            assert!(names.contains(&"content-type"), "{protocol:?}");
            assert!(
                names.iter().all(|it| RESERVED_HEADERS.contains(it)),
                "{protocol:?}"
            );
        }
    }
}
