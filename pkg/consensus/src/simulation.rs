//! A deterministic simulation of whole nodes, with the real openraft and redb, in virtual time.
//!
//! `SPANMILL_SEEDS=START..END` replaces the seeds of a test. With `--nocapture`, each case prints its longest wait.

mod cluster;
pub(crate) mod disk;
mod hard_cases;
mod random_faults;
pub(crate) mod runtime;
mod workload;
pub(crate) mod world;

use std::ops::Range;

fn seeds(default: Range<u64>) -> Range<u64> {
    let Ok(text) = std::env::var("SPANMILL_SEEDS") else {
        return default;
    };
    let (start, end) = text
        .split_once("..")
        .expect("SPANMILL_SEEDS must be START..END");
    start.parse().unwrap()..end.parse().unwrap()
}
