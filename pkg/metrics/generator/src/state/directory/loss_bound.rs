//! A high-water mark on disk for the spans that a crash would lose. The next process reports it, because distributors
//! that crash too, or that are in the same process, cannot.

use std::fs;
use std::path::{Path, PathBuf};

use lifecycle::durable_files;
use parking_lot::Mutex;

const FILE: &str = "unsaved-spans";

/// The number of measurements after which the mark can fall: two of the longest collection intervals.
const WINDOW: u32 = 600;

/// The file with the mark. It exists from a start to a planned stop.
#[derive(Debug)]
pub(crate) struct LossBound {
    directory: PathBuf,
    /// `None` after a planned stop.
    mark: Mutex<Option<Mark>>,
}

#[derive(Debug, Default)]
struct Mark {
    on_disk: u64,
    /// The highest value in the present window, and the number of its measurements.
    peak: u64,
    measurements: u32,
}

impl LossBound {
    /// Uses the parent of the state directory, because a start can move that directory away.
    pub(super) fn beside(state_dir: &Path) -> Self {
        Self {
            directory: state_dir.parent().unwrap_or(state_dir).to_owned(),
            mark: Mutex::new(Some(Mark::default())),
        }
    }

    /// Reads the mark. Before the first measurement, there is one only if the previous process has crashed.
    pub(crate) fn read(&self) -> Option<u64> {
        let text = fs::read_to_string(self.directory.join(FILE)).ok()?;
        Some(text.trim().parse().unwrap_or(1))
    }

    /// Records the number of spans that are only in memory. Call this every second. Blocks if the mark changes.
    pub(crate) fn record(&self, spans: u64) {
        let mut mark = self.mark.lock();
        let Some(mark) = &mut *mark else { return };
        if mark.on_disk == 0 {
            // The next crash can come before a scrape of the last report.
            mark.on_disk = self.read().unwrap_or(0);
        }
        mark.measurements = (mark.measurements + 1) % WINDOW;
        mark.peak = mark.peak.max(spans);
        // The headroom covers the spans until the next measurement, and keeps steady traffic from causing writes.
        let wanted = 2 * mark.peak + 1;
        let is_low = mark.on_disk <= spans + spans / 2;
        let is_high = mark.measurements == 0 && mark.on_disk > wanted + wanted / 2;
        let write =
            || durable_files::replace(&self.directory, FILE, format!("{wanted}\n").as_bytes());
        // The next measurement retries. The spool reports a disk that fails.
        if (is_low || is_high) && write().is_ok() {
            mark.on_disk = wanted;
        }
        if mark.measurements == 0 {
            mark.peak = 0;
        }
    }

    /// Deletes the mark at the end of a planned stop.
    pub(crate) fn end(&self) {
        *self.mark.lock() = None;
        // A file that stays only makes the next start report a possible loss.
        let _ = durable_files::remove_file(&self.directory.join(FILE));
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt as _, SeedableRng as _};

    use super::*;

    #[test]
    fn forall_rates_the_mark_covers_the_unsaved_spans_until_a_planned_stop() {
        let (mut random, root) = (StdRng::seed_from_u64(1), tempfile::tempdir().unwrap());
        let bound = LossBound::beside(&root.path().join("state"));
        assert_eq!(bound.read(), None);
        bound.record(0);
        let format = fixtures::Format::new(env!("CARGO_MANIFEST_DIR"), FILE);
        format
            .check(1, &fs::read(root.path().join(FILE)).unwrap())
            .unwrap();
        for _ in 0..10 {
            let most = 1_u64 << random.random_range(0..20);
            for _ in 0..2 * WINDOW {
                let spans = random.random_range(0..most);
                bound.record(spans);
                assert!(bound.read() > Some(spans));
            }
            assert!(bound.read() <= Some(3 * most));
        }
        let before = bound.read();
        LossBound::beside(&root.path().join("state")).record(0);
        assert_eq!(bound.read(), before, "after a crash");
        bound.end();
        bound.record(1 << 30);
        assert_eq!(bound.read(), None);
    }
}
