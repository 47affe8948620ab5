//! The log's own simulations, with redb on disks that lose sectors.
//!
//! `SPANMILL_SEEDS=START..END` replaces the seeds of a test. With `--nocapture`, each case prints its longest wait.

mod cluster;
mod hard_cases;
mod random_faults;
mod stepped;
mod workload;

use std::collections::BTreeMap;
use std::ops::Range;

pub(super) use self::workload::History;
use crate::Member;

/// What these tests add to a machine.
#[derive(Default)]
pub(super) struct Extras {
    /// The letter of its zone, in upper case for a distributor.
    letter: char,
    clock_lead_ms: i64,
    /// The error in the speed of its monotonic clock, from its next start.
    drift_percent: i32,
    is_leaving: bool,
    /// The last gossip of each node, and its time.
    heard: BTreeMap<usize, (u64, Member)>,
    waiting_since_ms: Option<u64>,
    longest_wait_ms: u64,
}

fn seeds(default: Range<u64>) -> Range<u64> {
    let Ok(text) = std::env::var("SPANMILL_SEEDS") else {
        return default;
    };
    let (start, end) = text
        .split_once("..")
        .expect("SPANMILL_SEEDS must be START..END");
    start.parse().unwrap()..end.parse().unwrap()
}
