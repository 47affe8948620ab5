//! An exporter of OTLP metrics: converts rows of the spool to data points.
//! Queues, retries and credentials are those of remote write.
//!
//! The spool always has cumulative samples. For delta temporality, each queue remembers the last
//! totals that it has sent (`delta.rs`). It also does so for histograms with fractional counts, so
//! that rounding does not lower them.
//!
//! Sources: <https://opentelemetry.io/docs/specs/otlp/> and
//! <https://opentelemetry.io/docs/specs/otel/compatibility/prometheus_and_openmetrics/>.

pub(crate) mod baseline_file;
mod classic_histogram;
mod data_point;
pub(crate) mod delta;
pub(crate) mod framing;
pub(crate) mod parts;
mod request;
pub(crate) mod takeovers;
mod totals;
pub(crate) mod writer;
