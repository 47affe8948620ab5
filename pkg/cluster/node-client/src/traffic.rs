//! Counts the bytes on the connections of this node, by what they are for and by whether they cross zones.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use placement::Zone;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use strum::IntoStaticStr;
use telemetry::MetricsRegistry;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::Stream;

/// The purpose of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum Purpose {
    /// Spans from a distributor, and waiting spans from a generator.
    Pushes,
    /// Records of pushes, between distributors.
    PushRecords,
    /// Copies, increments, votes and the states of tenants that move.
    Homes,
    /// Heartbeats, and tests of connections.
    Heartbeats,
    /// Undelivered samples of a generator that stops.
    Samples,
    /// Records from Kafka.
    Kafka,
    /// Scrapes that are passed on to a home.
    Scrapes,
    /// Queries, pages and deletions.
    Queries,
}

/// The metrics of connections to other nodes.
#[derive(Clone, Debug, Default)]
pub struct TrafficMetrics {
    bytes: Family<[(&'static str, &'static str); 2], Counter>,
}

/// A stream that counts what is read and written.
pub(crate) struct CountedStream {
    pub(crate) stream: Box<dyn Stream>,
    pub(crate) bytes: Counter,
}

impl Purpose {
    /// Returns whether its requests gain from compression. The others are short, or consist of hashes.
    pub(crate) fn is_compressible(self) -> bool {
        match self {
            Self::Pushes | Self::Homes | Self::Samples | Self::Kafka => true,
            Self::PushRecords | Self::Heartbeats | Self::Scrapes | Self::Queries => false,
        }
    }
}

impl TrafficMetrics {
    /// Creates the metrics and registers each under its full name.
    pub fn register(registry: &mut MetricsRegistry) -> Self {
        let registry = registry.sub_registry_with_prefix("node_client");
        Self {
            bytes: registry.add(
                "bytes",
                "Bytes sent and received on connections that this node has opened to others, by purpose and by their zone: same, other or unknown",
            ),
        }
    }

    pub(crate) fn bytes(&self, purpose: Purpose, zone: Zone) -> Counter {
        let labels = [("purpose", purpose.into()), ("zone", zone.into())];
        self.bytes.get_or_create(&labels).clone()
    }
}

impl CountedStream {
    fn count(&self, written: io::Result<usize>) -> Poll<io::Result<usize>> {
        Poll::Ready(written.inspect(|bytes| _ = self.bytes.inc_by(*bytes as u64)))
    }
}

impl AsyncRead for CountedStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let result = ready!(Pin::new(&mut self.stream).poll_read(context, buffer));
        self.bytes.inc_by((buffer.filled().len() - before) as u64);
        Poll::Ready(result)
    }
}

impl AsyncWrite for CountedStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = ready!(Pin::new(&mut self.stream).poll_write(context, bytes));
        self.count(written)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = ready!(Pin::new(&mut self.stream).poll_write_vectored(context, slices));
        self.count(written)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
