//! Tombstones for time ranges in which a tenant's spans are lost. With them, queries report that they are incomplete.

use std::path::Path;
use std::{fs, io};

use lifecycle::durable_files;
use parking_lot::Mutex;

/// The file in the tenant's directory. See `docs/internals/block-format.md`.
const FILE: &str = "gaps";

/// The first line of the file, with the version of the format.
const HEADER: &str = "spanmill gaps 1";

/// The largest number of gaps with the same reason. Above it, the closest ones are merged.
const MAX_GAPS: usize = 16;

/// A time range in which accepted spans can be missing for good.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Gap {
    /// The cause.
    pub reason: GapReason,
    /// The earliest start of a lost span, in nanoseconds since 1970.
    pub from_ns: u64,
    /// The latest end of a lost span, in nanoseconds since 1970.
    pub until_ns: u64,
}

/// The cause of a gap.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum GapReason {
    /// The spans were deleted for disk space, and object storage has no copy.
    Deleted,
    /// The spans could not be appended to the log.
    NotWritten,
    /// The log cannot be read.
    Damaged,
}

/// The gaps of a tenant. Changes are saved later, because many happen while the disk is full.
#[derive(Debug, Default)]
pub(crate) struct Gaps {
    /// Sorted. Those with the same reason do not overlap.
    current: Mutex<Vec<Gap>>,
    /// The content of the file. It has its own lock, so that pushes do not wait for the disk.
    saved: Mutex<Vec<Gap>>,
}

impl Gap {
    pub(crate) fn new(reason: GapReason, (from_ns, until_ns): (u64, u64)) -> Self {
        Self {
            reason,
            from_ns,
            until_ns,
        }
    }

    fn to_line(self) -> String {
        format!(
            "{} {} {}\n",
            self.reason.name(),
            self.from_ns,
            self.until_ns
        )
    }

    fn from_line(line: &str) -> Option<Self> {
        let (name, times) = line.split_once(' ')?;
        let (from_ns, until_ns) = times.split_once(' ')?;
        let reason = GapReason::ALL
            .into_iter()
            .find(|reason| reason.name() == name)?;
        Some(Self::new(
            reason,
            (from_ns.parse().ok()?, until_ns.parse().ok()?),
        ))
    }
}

impl GapReason {
    const ALL: [Self; 3] = [Self::Deleted, Self::NotWritten, Self::Damaged];

    fn name(self) -> &'static str {
        match self {
            Self::Deleted => "deleted",
            Self::NotWritten => "not_written",
            Self::Damaged => "damaged",
        }
    }
}

impl Gaps {
    /// Reads the gaps of an earlier process. If that fails, any time until the last change of the file is a gap.
    pub(crate) fn load(directory: &Path) -> Self {
        let path = directory.join(FILE);
        let Ok(metadata) = path.metadata() else {
            return Self::default();
        };
        let text = fs::read_to_string(&path).unwrap_or_default();
        let gaps = parse(&text).unwrap_or_else(|| {
            tracing::warn!(path = %path.display(), "cannot read which recent spans are lost; older results count as incomplete");
            vec![Gap::new(GapReason::Damaged, (0, modified_ns(&metadata)))]
        });
        Self {
            current: Mutex::new(gaps.clone()),
            saved: Mutex::new(gaps),
        }
    }

    pub(crate) fn list(&self) -> Vec<Gap> {
        self.current.lock().clone()
    }

    pub(crate) fn add(&self, new: Gap) {
        let mut gaps = self.current.lock();
        gaps.push(new);
        gaps.sort_unstable();
        let similar = gaps.iter().filter(|gap| gap.reason == new.reason);
        let distance_ns =
            |earlier: &Gap, later: &Gap| later.from_ns.saturating_sub(earlier.until_ns);
        let mut merged_ns = 0;
        if similar.clone().count() > MAX_GAPS {
            let pairs = similar.clone().zip(similar.skip(1));
            let distances = pairs.map(|(earlier, later)| distance_ns(earlier, later));
            merged_ns = distances.min().unwrap_or(0);
        }
        gaps.dedup_by(|later, earlier| {
            let is_merged = [earlier.reason, later.reason] == [new.reason; 2]
                && distance_ns(earlier, later) <= merged_ns;
            if is_merged {
                earlier.until_ns = earlier.until_ns.max(later.until_ns);
            }
            is_merged
        });
    }

    pub(crate) fn retain(&self, is_kept: impl Fn(&Gap) -> bool) {
        self.current.lock().retain(is_kept);
    }

    /// Updates the file if the gaps have changed.
    pub(crate) fn save(&self, directory: &Path) -> io::Result<()> {
        // The lock comes before the copy, so that a slow thread cannot overwrite newer gaps with older ones.
        let mut saved = self.saved.lock();
        let gaps = self.list();
        if gaps == *saved {
            return Ok(());
        }
        if gaps.is_empty() {
            durable_files::remove_file(&directory.join(FILE))?;
        } else {
            let lines: String = gaps.iter().map(|gap| gap.to_line()).collect();
            durable_files::replace(directory, FILE, format!("{HEADER}\n{lines}").as_bytes())?;
        }
        *saved = gaps;
        Ok(())
    }
}

/// Returns the time of a file's last change in nanoseconds since 1970. It is rounded up, because the clock of a file
/// system is coarse.
pub(crate) fn modified_ns(metadata: &fs::Metadata) -> u64 {
    let seconds = std::os::unix::fs::MetadataExt::mtime(metadata);
    (seconds.unsigned_abs() + 1).saturating_mul(1_000_000_000)
}

fn parse(text: &str) -> Option<Vec<Gap>> {
    let lines = text.strip_prefix(HEADER)?.strip_prefix('\n')?.lines();
    lines.map(Gap::from_line).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_closest_gaps_are_merged_above_the_limit() {
        let gaps = Gaps::default();
        let gap = |times| Gap::new(GapReason::NotWritten, times);
        for number in 0..=MAX_GAPS as u64 {
            gaps.add(gap((10 << number, (10 << number) + 1)));
        }
        gaps.add(gap((35, 40)));
        assert_eq!(gaps.list().len(), MAX_GAPS);
        assert_eq!(gaps.list()[..3], [(10, 21), (35, 41), (80, 81)].map(gap));
    }

    #[test]
    fn files_of_all_versions_are_read() {
        let (directory, gaps) = (tempfile::tempdir().unwrap(), Gaps::default());
        let expected = GapReason::ALL.map(|reason| Gap::new(reason, (5, 7)));
        for gap in expected {
            gaps.add(gap);
        }
        gaps.save(directory.path()).unwrap();
        let path = directory.path().join(FILE);
        let format = fixtures::Format::new(env!("CARGO_MANIFEST_DIR"), "span-gaps");
        format.check(1, &fs::read(&path).unwrap()).unwrap();
        for (_, bytes) in format.kept().unwrap() {
            fs::write(&path, bytes).unwrap();
            assert_eq!(Gaps::load(directory.path()).list(), expected);
        }
        fs::write(&path, "spanmill gaps 99\n").unwrap();
        assert_eq!(Gaps::load(directory.path()).list()[0].from_ns, 0);
    }
}
