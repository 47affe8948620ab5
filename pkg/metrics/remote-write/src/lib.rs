//! Sends samples to destinations of Prometheus remote write, 1.0 or 2.0, or of OTLP metrics.
//!
//! Start at [`RemoteWrite`], the handle that the rest of spanmill uses. The modules are in the
//! order of a sample's path:
//!
//! | Module | Purpose | Main types |
//! |---|---|---|
//! | `remote_write` | opens and removes tenants, and takes the samples of their collections | [`RemoteWrite`], [`TenantWriter`] |
//! | `spool` | keeps samples in a write-ahead log on disk, until every destination has them | `TenantSpool`, `SpoolAppend`, `Tailer` |
//! | `sender` | reads them back for each destination, sends and retries | `Queue`, `Run`, `Destination` |
//! | `encode` | makes requests of them in 1.0, 2.0 or OTLP, with relabelling | `RowEncoder`, `Request` |
//! | `client` | makes one HTTP request with [`credentials`], and interprets the response | `Client`, [`response::Attempt`] |
//!
//! `protocol` has one implementation of `Codec` for each protocol, through which `sender` and `client` use it.
//!
//! Beside this path, `handover` moves undelivered samples from a generator that stops to another, and
//! [`inspect`] reads a spool for `spanmillctl`.
//!
//! A tenant's settings arrive as [`TenantDestinations`]; `tenant-config` defines them. Its limits on
//! disk are in [`SpoolConfig`], and each lost sample is counted with a [`DropReason`].

mod client;
pub mod config;
mod encode;
pub mod error;
mod handover;
pub mod inspect;
pub mod metrics;
mod protocol;
mod remote_write;
mod sender;
mod spool;

pub use client::response::{self, ValidSamples, WrittenCounts};
pub use config::{EndpointConfig, ProtobufMessage, RemoteWriteConfig, TenantDestinations};
pub use encode::relabel_watch::{EqualSeries, RuleEffects};
pub use error::StartError;
pub use handover::ChunkError;
pub use metrics::{DropReason, RemoteWriteMetrics};
pub use protocol::Protocol;
pub use remote_write::{
    Append, DestinationStatus, ImportError, ImportedSamples, RemoteWrite, SampleExport,
    TenantStatus, TenantWriter,
};
pub use sender::destination::check_endpoint;
pub use sender::last_error::LastError;
pub use spool::{Fsync, SpoolConfig};
