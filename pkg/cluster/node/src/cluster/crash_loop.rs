//! Detects a crash loop. Each crash loses the spans since a collection, so after repeated crashes a generator is
//! in quarantine: it gets no tenants until it has run for longer than it used to.
//!
//! The file `running` exists from a start to a planned stop, and has the numbers of [`Starts`].

use std::fs;
use std::path::Path;
use std::time::Duration;

use lifecycle::durable_files::Replacement;

const FILE: &str = "running";

/// The time after a start, or after its quarantine, from which a crash does not belong to a crash loop.
const STABLE_AFTER: Duration = Duration::from_secs(10 * 60);

/// The number of crashes in a row that make a crash loop.
const LOOP_CRASHES: u64 = 2;

/// The shortest quarantine.
const MIN_QUARANTINE: Duration = Duration::from_secs(10);

/// The longest quarantine. If a generator crashes only once it has tenants, each one is twice as long as the last.
const MAX_QUARANTINE: Duration = Duration::from_secs(60 * 60);

/// The starts since the last planned stop or stable run.
#[derive(Clone, Copy, Debug)]
struct Starts {
    count: u64,
    /// The time of the last one, in milliseconds since the Unix epoch.
    last_ms: u64,
    /// The longest time between two of them, in milliseconds. No run was longer.
    longest_ms: u64,
}

impl Starts {
    fn parse(text: &str) -> Option<Self> {
        let mut numbers = text.split_whitespace().map(|number| number.parse().ok());
        Some(Self {
            count: numbers.next()??,
            last_ms: numbers.next()??,
            // Version 0.1.0 does not write it.
            longest_ms: numbers.next().unwrap_or(Some(0))?,
        })
    }

    /// Adds a start after a crash. Returns `None` if the last run was stable.
    fn after_crash(self, now_ms: u64) -> Option<Self> {
        let run_ms = now_ms.abs_diff(self.last_ms);
        let stable_after = self.quarantine().unwrap_or_default() + STABLE_AFTER;
        (Duration::from_millis(run_ms) < stable_after).then_some(Self {
            count: self.count.saturating_add(1),
            last_ms: now_ms,
            longest_ms: self.longest_ms.max(run_ms),
        })
    }

    /// Returns the quarantine after the last start.
    fn quarantine(self) -> Option<Duration> {
        // Twice the longest run, because runs vary.
        let duration = Duration::from_millis(self.longest_ms.saturating_mul(2));
        // The count includes the first start, which followed no crash.
        (self.count > LOOP_CRASHES).then(|| duration.clamp(MIN_QUARANTINE, MAX_QUARANTINE))
    }
}

/// Records a start. Returns how long the generator should get no tenants, if it is in a crash loop.
pub fn record_start(directory: &Path, now_ms: u64) -> Option<Duration> {
    let path = directory.join(FILE);
    let starts = Starts::parse(&fs::read_to_string(&path).unwrap_or_default())
        .and_then(|earlier| earlier.after_crash(now_ms))
        .unwrap_or(Starts {
            count: 1,
            last_ms: now_ms,
            longest_ms: 0,
        });
    let text = format!("{} {now_ms} {}\n", starts.count, starts.longest_ms);
    // Without the file, the next start only counts as the first.
    let _ = Replacement::of(&path).syncs(false).write(text.as_bytes());
    let quarantine = starts.quarantine()?;
    tracing::warn!(
        crashes = starts.count - 1,
        seconds = quarantine.as_secs(),
        "this generator has crashed several times in a row; it stays read-only for a while, unless more \
         generators are read-only than active. A planned restart ends this"
    );
    Some(quarantine)
}

/// Records that the process stops as planned.
pub fn record_planned_stop(directory: &Path) {
    // A file that stays counts as one crash, which has no effect by itself.
    let _ = fs::remove_file(directory.join(FILE));
}

#[cfg(test)]
mod tests {
    use super::*;

    fn start(directory: &Path, second: u64) -> u64 {
        record_start(directory, second * 1_000).map_or(0, |quarantine| quarantine.as_secs())
    }

    #[test]
    fn quarantine_outlasts_the_runs_of_a_crash_loop() {
        for (case, starts, want) in [
            ("regular", [0, 20, 40, 60, 80], [0, 0, 40, 40, 40]),
            ("at once", [0, 1, 2, 3, 4], [0, 0, 10, 10, 10]),
            ("shorter runs", [0, 90, 95, 99, 100], [0, 0, 180, 180, 180]),
            (
                "only with tenants",
                [0, 500, 1_000, 2_500, 6_000],
                [0, 0, 1_000, 3_000, 3_600],
            ),
            ("a stable run", [0, 20, 40, 680, 700], [0, 0, 40, 0, 0]),
        ] {
            let directory = tempfile::tempdir().unwrap();
            assert_eq!(
                starts.map(|second| start(directory.path(), second)),
                want,
                "{case}"
            );
        }
    }

    #[test]
    fn crashes_of_an_earlier_version_count_until_a_planned_stop() {
        let directory = tempfile::tempdir().unwrap();
        fs::write(directory.path().join(FILE), "2 10000\n").unwrap();
        assert_eq!(start(directory.path(), 40), 60);
        record_planned_stop(directory.path());
        assert_eq!(start(directory.path(), 41), 0);
    }
}
