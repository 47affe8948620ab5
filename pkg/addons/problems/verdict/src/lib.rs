//! Anomaly detection and root cause analysis on a service graph: which service fails, is down, slow
//! or silent?
//!
//! A [`Detector`] gets the [`Counts`] of endpoints and calls, and keeps their recent and usual values
//! on two time scales. `rule::judge` compares the two. The crate has no clock and no I/O. docs/internals/problems.md has the rule.

mod counts;
mod detector;
mod history;
mod rule;
mod track;

pub use counts::{Connection, Counts, Source, Timing};
pub use detector::{Detector, Period};
