//! The dashboards and rules of `operations/mixin`, public dashboards and Jaeger's monitor tab get
//! correct values from a real Prometheus that has the metrics of real processes.

#![allow(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    reason = "a test fails by panicking"
)]

mod fallback_series;
mod files;
mod grafana;
mod jaeger_monitor;
mod low_cost;
mod operators;
mod public_queries;
mod requests;
mod services;
mod shop;

use std::path::{Path, PathBuf};

/// Returns the path of a file in `operations`.
fn operations(path: &str) -> PathBuf {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    root.join("operations").join(path)
}
