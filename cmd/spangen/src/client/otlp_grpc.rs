//! A client for OTLP/gRPC and Tempo's `PushSpans`. It writes requests directly into tonic's buffer,
//! without a copy.

use std::error::Error as _;
use std::num::NonZeroUsize;
use std::time::Duration;

use bytes::{Buf as _, Bytes};
use http::uri::PathAndQuery;
use prost::Message as _;
use proto::rpc::{self, RetryInfo};
use tonic::codec::{
    BufferSettings, Codec, CompressionEncoding, DecodeBuf, Decoder, EncodeBuf, Encoder,
};
use tonic::transport::Endpoint;
use tonic::{Code, ConnectError, Status};

use super::small_frames::FramedChannel;
use super::{Outcome, Payload, USER_AGENT};

/// The method of OTLP.
pub(crate) const EXPORT: &str = "/opentelemetry.proto.collector.trace.v1.TraceService/Export";
/// Tempo's push from distributor to generator. It accepts the same message.
pub(crate) const PUSH_SPANS: &str = "/tempopb.MetricsGenerator/PushSpans";

/// An HTTP/2 connection to a server.
#[derive(Clone, Debug)]
pub(crate) struct Grpc {
    channel: FramedChannel,
    gzip: bool,
    path: PathAndQuery,
}

impl Grpc {
    /// Creates a client that connects with the first request.
    pub(crate) fn new(endpoint: &str, method: &'static str, gzip: bool) -> anyhow::Result<Self> {
        const WINDOW: u32 = 4 << 20;
        const FRAME: u32 = 1 << 20;
        let channel = Endpoint::from_shared(endpoint.to_owned())?
            .user_agent(USER_AGENT)?
            .connect_timeout(Duration::from_secs(5))
            .initial_stream_window_size(WINDOW)
            .initial_connection_window_size(WINDOW)
            .max_frame_size(FRAME)
            .tcp_nodelay(true)
            .connect_lazy();
        Ok(Self {
            channel: FramedChannel(channel, None),
            gzip,
            path: PathAndQuery::from_static(method),
        })
    }

    /// Limits the size of frames, in bytes.
    pub(crate) fn with_frame_size(mut self, size: Option<NonZeroUsize>) -> Self {
        self.channel.1 = size;
        self
    }

    pub(super) async fn send(&self, payload: &Payload) -> Outcome {
        let mut inner = tonic::client::Grpc::new(self.channel.clone());
        if self.gzip {
            // Servers in Go, such as the Collector, compress the response like the request.
            inner = inner
                .send_compressed(CompressionEncoding::Gzip)
                .accept_compressed(CompressionEncoding::Gzip);
        }
        if let Err(problem) = inner.ready().await {
            return Outcome::not_connected(&problem);
        }
        let mut request = tonic::Request::new(payload.clone());
        for (name, value) in payload.headers() {
            request.metadata_mut().as_mut().insert(name, value);
        }
        let codec = TemplateCodec(payload.template.length());
        match inner.unary(request, self.path.clone(), codec).await {
            Ok(response) => Outcome::accepted(response.into_inner()),
            Err(status) => outcome_of(&status),
        }
    }
}

/// Classifies a gRPC status. The retryable codes are those of
/// <https://opentelemetry.io/docs/specs/otlp/#failures>.
pub(super) fn outcome_of(status: &Status) -> Outcome {
    if let Some(source) = status.source() {
        // A status with a source comes from tonic, not from the server.
        let mut causes = std::iter::successors(Some(source), |&error| error.source());
        return match causes.any(|error| error.is::<ConnectError>()) {
            true => Outcome::not_connected(source),
            false => Outcome::connection_broke(source),
        };
    }
    let after = retry_delay(status);
    let reason = format!("{:?}: {}", status.code(), status.message());
    let retryable = match status.code() {
        Code::Cancelled
        | Code::DeadlineExceeded
        | Code::Aborted
        | Code::OutOfRange
        | Code::Unavailable
        | Code::DataLoss => true,
        Code::ResourceExhausted => after.is_some(),
        Code::Ok
        | Code::Unknown
        | Code::InvalidArgument
        | Code::NotFound
        | Code::AlreadyExists
        | Code::PermissionDenied
        | Code::FailedPrecondition
        | Code::Unimplemented
        | Code::Internal
        | Code::Unauthenticated => false,
    };
    if retryable {
        Outcome::Retry { after, reason }
    } else {
        Outcome::Rejected { reason }
    }
}

/// Returns the delay of the first `RetryInfo` of a status, or zero if that has none.
fn retry_delay(status: &Status) -> Option<Duration> {
    let mut details = rpc::Status::decode(status.details())
        .ok()?
        .details
        .into_iter();
    let info = details.find(|any| any.type_url.ends_with("google.rpc.RetryInfo"))?;
    let info = RetryInfo::decode(info.value.as_slice()).ok()?;
    let delay = info.retry_delay.unwrap_or_default();
    Some(Duration::new(
        u64::try_from(delay.seconds).unwrap_or(0),
        u32::try_from(delay.nanos).unwrap_or(0).min(999_999_999),
    ))
}

/// A codec that encodes payloads of a known length and returns responses as bytes.
struct TemplateCodec(usize);

impl Codec for TemplateCodec {
    type Encode = Payload;
    type Decode = Bytes;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self::Encoder {
        Self(self.0)
    }

    fn decoder(&mut self) -> Self::Decoder {
        Self(self.0)
    }
}

// The crate `server` has such a decoder, but `cargo install` would build that crate a second time for it.
impl Decoder for TemplateCodec {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, response: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(response.copy_to_bytes(response.remaining())))
    }
}

impl Encoder for TemplateCodec {
    type Item = Payload;
    type Error = Status;

    fn encode(&mut self, payload: Payload, out: &mut EncodeBuf<'_>) -> Result<(), Status> {
        payload.template.write(&payload.values, out);
        Ok(())
    }

    fn buffer_settings(&self) -> BufferSettings {
        /// The size of the prefix of a gRPC message in bytes: a flag and a length.
        const PREFIX: usize = 5;
        let size = self.0 + PREFIX;
        BufferSettings::new(size, size)
    }
}
