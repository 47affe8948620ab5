//! Slow start after repeated crashes. Each crash loses the spans since a collection, so a generator in a crash
//! loop gets its tenants later and later.
//!
//! The file `running` exists from a start to a planned stop. It has the number of starts without such a stop, and
//! the time of the last one.

use std::fs;
use std::path::Path;
use std::time::Duration;

const FILE: &str = "running";

/// A crash after a longer run does not belong to a crash loop, in milliseconds.
const STABLE_AFTER_MS: u64 = 10 * 60_000;

/// The time for each quarter of the traffic after the second crash. It doubles with each further one.
const FIRST_STEP_TIME: Duration = Duration::from_secs(5);

/// The longest time for each quarter. All steps together are shorter than a stable run.
const MAX_STEP_TIME: Duration = Duration::from_secs(120);

/// Records a start. Returns the time between the steps in which the generator should get its tokens; zero for
/// the usual time.
pub(super) fn record_start(directory: &Path, now_ms: u64) -> Duration {
    let path = directory.join(FILE);
    let crashes =
        recent_crashes(&fs::read_to_string(&path).unwrap_or_default(), now_ms).unwrap_or(0);
    // Without the file, the next start is only as fast as usual.
    let _ = fs::write(path, format!("{} {now_ms}\n", crashes.saturating_add(1)));
    let Some(doublings) = crashes.checked_sub(2) else {
        return Duration::ZERO;
    };
    let step_time =
        MAX_STEP_TIME.min(FIRST_STEP_TIME.saturating_mul(2_u32.saturating_pow(doublings)));
    tracing::warn!(
        crashes,
        seconds = 3 * step_time.as_secs(),
        "this generator has crashed several times in a row; it takes its full share of the traffic slowly"
    );
    step_time
}

/// Records that the process stops as planned.
pub(crate) fn record_planned_stop(directory: &Path) {
    // A file that stays counts as one crash, which has no effect by itself.
    let _ = fs::remove_file(directory.join(FILE));
}

fn recent_crashes(text: &str, now_ms: u64) -> Option<u32> {
    let (starts, started_ms) = text.trim().split_once(' ')?;
    let is_recent = now_ms.abs_diff(started_ms.parse().ok()?) < STABLE_AFTER_MS;
    starts.parse().ok().filter(|_| is_recent)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steps_get_longer_with_each_crash_until_a_long_run_or_a_planned_stop() {
        let directory = tempfile::tempdir().unwrap();
        let start = |minute: u64| record_start(directory.path(), minute * 60_000).as_secs();
        assert_eq!(
            [0, 1, 2, 3, 4, 5, 6, 7, 8].map(start),
            [0, 0, 5, 10, 20, 40, 80, 120, 120]
        );
        assert_eq!([18, 19, 20].map(start), [0, 0, 5]);
        record_planned_stop(directory.path());
        assert_eq!(start(21), 0);
    }
}
