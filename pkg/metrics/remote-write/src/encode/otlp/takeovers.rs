//! The times at which this generator became a tenant's home.
//!
//! Before such a time another generator has sent the tenant's increases, so an older baseline would
//! count them twice. The times are saved, because the spool may have samples from before and after
//! one when the process ends.

use std::io;
use std::path::Path;

use parking_lot::Mutex;

use crate::spool::checked_file;

const MAGIC: [u8; 8] = *b"spanhome";
const FILE: &str = "takeovers";

/// The most times that are kept while samples are pending.
const MAX_TIMES: usize = 1024;

/// The times of a tenant's takeovers, in milliseconds since the Unix epoch. Each is after the
/// samples of the previous home, and not after the first sample of this one. If that home has passed
/// its baselines on, it is the time of its last samples, so that only these stay valid.
#[derive(Debug, Default)]
pub(crate) struct Takeovers(Mutex<Vec<i64>>);

impl Takeovers {
    /// Reads the file in a tenant's directory, if there is one.
    pub(crate) fn read(directory: &Path) -> Self {
        let payload = checked_file::read(&directory.join(FILE), &MAGIC).unwrap_or_else(|error| {
            tracing::error!(
                error = %telemetry::error_chain(&error),
                "cannot read when the tenant moved; pending delta samples may count spans twice"
            );
            None
        });
        let (times, _) = payload.as_deref().unwrap_or_default().as_chunks::<8>();
        let times = times.iter().map(|time| i64::from_le_bytes(*time));
        Self(Mutex::new(times.collect()))
    }

    /// Adds a time. Earlier ones are needed only while samples are pending.
    pub(crate) fn add(&self, time_ms: i64, has_pending: bool) {
        let mut times = self.0.lock();
        let kept = if has_pending { MAX_TIMES - 1 } else { 0 };
        let excess = times.len().saturating_sub(kept);
        times.drain(..excess);
        times.push(time_ms);
    }

    /// Returns whether a takeover separates two samples.
    pub(crate) fn has_any(&self, earlier_ms: i64, later_ms: i64) -> bool {
        let times = self.0.lock();
        times.iter().any(|at| earlier_ms < *at && *at <= later_ms)
    }

    /// Replaces the file in a tenant's directory.
    ///
    /// # Errors
    ///
    /// An error of the system. Then the previous file is still there.
    pub(crate) fn write(&self, directory: &Path) -> io::Result<()> {
        let times = self.0.lock().clone();
        let payload: Vec<u8> = times.into_iter().flat_map(i64::to_le_bytes).collect();
        checked_file::write(&directory.join(FILE), &MAGIC, &payload, false)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_are_those_of_their_version() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join(FILE);
        let takeovers = Takeovers::default();
        takeovers.add(5, true);
        takeovers.add(10, false);
        takeovers.add(20, true);
        takeovers.write(directory.path()).unwrap();
        let format = fixtures::Format::new(env!("CARGO_MANIFEST_DIR"), "takeovers");
        format.check(1, &std::fs::read(&path).unwrap()).unwrap();
        for (version, kept) in format.kept().unwrap() {
            std::fs::write(&path, kept).unwrap();
            let read = Takeovers::read(directory.path());
            assert_eq!(*read.0.lock(), [10, 20], "{version}");
        }
    }
}
