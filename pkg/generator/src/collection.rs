//! Collection: a tenant's series become samples.
//!
//! 1. The [`schedule`] decides when, or the [`stream_schedule`] for tenants that are fed by Kafka.
//! 2. The [`collector`] gives each series a sample.
//! 3. [`held_samples`] wait in a [`round`] until their state is saved or a quorum has confirmed it.
//! 4. The [`outlet`] appends them to the spool of remote write.
//!
//! A [`scrape`] reads the series instead, at a time that Prometheus chooses.

mod collector;
mod held_samples;
mod outlet;
mod round;
mod sample_times;
pub(crate) mod schedule;
pub(crate) mod scrape;
pub(crate) mod stream_schedule;

pub(crate) use self::collector::{Collected, CollectionKind, Collector};
pub(crate) use self::held_samples::HeldSamples;
pub(crate) use self::outlet::{Outlet, Spool};
pub(crate) use self::round::{Round, SafeState};
