//! Reads the contents of a spool on disk for `spanmillctl spool`, also while a process uses it.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use model::{Exemplar, HistogramSample, LabelSet, Point, SampleSink, Series, TenantId};
use xxhash_rust::xxh3::xxh3_64;

use crate::sender::progress::Progress;
use crate::spool::cursor::Found;
use crate::spool::row_encoding::Values;
use crate::spool::tailer::{Next, Tailer};
use crate::spool::{Fsync, Shared, SpoolConfig, TenantSpool, recover_tenant};

/// The most attempts to read a tenant whose files are being removed. After the last, removed
/// samples count as missing.
const MAX_ATTEMPTS: usize = 5;

/// The contents of one tenant's spool.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SpoolContents {
    /// Segments that can be read.
    pub segments: usize,
    /// The size of these files in bytes.
    pub bytes: u64,
    /// Samples that can be read. Delivered ones are among them, because segments are removed as a
    /// whole.
    pub samples: u64,
    /// The time of the earliest of these, in milliseconds since the Unix epoch;
    /// `None` if there are none.
    pub oldest_ms: Option<i64>,
    /// The time of the latest.
    pub newest_ms: Option<i64>,
    /// Samples between these that are damaged or missing.
    pub missing: u64,
    /// Files that cannot be read, or are of a later version.
    pub unreadable_files: u64,
    /// The progress of each destination. One to which nothing was ever sent is not in the list.
    pub destinations: Vec<DestinationProgress>,
}

/// The progress of one destination.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DestinationProgress {
    /// The key of the destination: see [`destination_key`].
    pub key: u64,
    /// Samples that are neither delivered nor dropped.
    pub pending: u64,
    /// The time of the oldest of these, as precise as its record, in milliseconds since the Unix
    /// epoch; `None` if nothing is pending.
    pub oldest_pending_ms: Option<i64>,
    /// The time of the latest sample that was delivered, in milliseconds since the
    /// Unix epoch; `None` if none was.
    pub delivered_ms: Option<i64>,
    /// The number of shards.
    pub shards: usize,
}

/// A directory that cannot be read.
#[derive(Debug, thiserror::Error)]
#[error("cannot read {path}")]
pub struct InspectError {
    /// The directory.
    pub path: PathBuf,
    /// What the system said.
    pub source: io::Error,
}

/// Returns the key of a destination, which names its cursor: a hash of its name, or of its URL if
/// it has no name. Of several destinations with the same, the second has the next number, and so
/// on.
pub fn destination_key(name_or_url: &str) -> u64 {
    xxh3_64(name_or_url.as_bytes())
}

/// Reads the spools of all tenants, sorted by id. Changes nothing.
///
/// # Errors
///
/// The first directory that cannot be read.
pub fn inspect(directory: &Path) -> Result<Vec<(TenantId, SpoolContents)>, InspectError> {
    let mut tenants = Vec::new();
    for name in names(directory)? {
        if let Some(tenant) = TenantId::from_directory(&name) {
            let spooled = inspect_tenant(&tenant, &directory.join(name))?;
            tenants.push((tenant, spooled));
        }
    }
    tenants.sort_by(|(first, _), (second, _)| first.cmp(second));
    Ok(tenants)
}

fn inspect_tenant(tenant: &TenantId, directory: &Path) -> Result<SpoolContents, InspectError> {
    let mut attempt = 1;
    loop {
        let before = names(directory)?;
        let spooled = read(tenant, directory).map_err(|source| InspectError {
            path: directory.to_owned(),
            source,
        })?;
        let after = names(directory)?;
        if attempt == MAX_ATTEMPTS || before.iter().all(|name| after.contains(name)) {
            return Ok(spooled);
        }
        attempt += 1;
    }
}

fn names(directory: &Path) -> Result<Vec<String>, InspectError> {
    let names = std::fs::read_dir(directory).and_then(|entries| {
        let names = entries.map(|entry| Ok(entry?.file_name().into_string().ok()));
        names.collect::<io::Result<Vec<_>>>()
    });
    let names = names.map_err(|source| InspectError {
        path: directory.to_owned(),
        source,
    })?;
    Ok(names.into_iter().flatten().collect())
}

/// Reads a spool as the recovery at a start and a queue would.
fn read(tenant: &TenantId, directory: &Path) -> io::Result<SpoolContents> {
    let recovered = recover_tenant(tenant.clone(), directory)?;
    let mut spooled = SpoolContents {
        segments: recovered.segments.len(),
        unreadable_files: recovered.unreadable,
        ..SpoolContents::default()
    };
    // Nothing is appended or removed, so the bounds do not matter.
    let config = SpoolConfig {
        directory: PathBuf::new(),
        max_bytes_per_tenant: u64::MAX,
        max_bytes: u64::MAX,
        max_memory_bytes: 1 << 20,
        max_age: Duration::ZERO,
        fsync: Fsync::Never,
    };
    let spool = TenantSpool::new(
        tenant.clone(),
        directory.to_owned(),
        Arc::new(Shared::new(config)),
        recovered.segments,
        recovered.next_segment,
    );
    let mut destinations = Vec::new();
    for (key, found) in recovered.cursors {
        match found {
            Found::Cursor(cursor) => {
                spool.advance_to(cursor.frontier, cursor.newest_ms);
                destinations.push((key, Progress::resume(cursor)));
            }
            Found::Nothing => {}
            Found::Damaged | Found::Other { .. } => spooled.unreadable_files += 1,
        }
    }
    let extent = spool.extent();
    spooled.bytes = extent.bytes;
    spooled.destinations = destinations
        .into_iter()
        .map(|(key, progress)| destination_progress(key, &progress, &spool))
        .collect();
    let mut times = Times::default();
    let mut values = Values::default();
    let mut tailer = Tailer::new(Arc::clone(&spool), extent.first, None, true);
    loop {
        let next = match tailer.next()? {
            Next::Record(next) => next,
            Next::End(end) => {
                spooled.missing += end.saturating_sub(tailer.position());
                break;
            }
        };
        let mut unread = next.end - next.position;
        if let Some(mut rows) = tailer.rows() {
            while let Some(row) = rows.row()
                && let Some(samples) = rows.read(row, &mut values, &mut times)
            {
                unread = unread.saturating_sub(samples);
                spooled.samples += samples;
            }
        }
        spooled.missing += next.missing + unread;
    }
    spooled.oldest_ms = times.oldest_ms;
    spooled.newest_ms = times.newest_ms;
    Ok(spooled)
}

fn destination_progress(key: u64, progress: &Progress, spool: &TenantSpool) -> DestinationProgress {
    let delivered_ms = progress.newest_ms();
    DestinationProgress {
        key,
        pending: progress.pending(spool.extent().end),
        oldest_pending_ms: progress.oldest_pending_ms(spool),
        delivered_ms: (delivered_ms > i64::MIN).then_some(delivered_ms),
        shards: progress.shard_positions().len(),
    }
}

/// Finds the time of the oldest and newest sample.
#[derive(Debug, Default)]
struct Times {
    oldest_ms: Option<i64>,
    newest_ms: Option<i64>,
}

impl Times {
    fn add(&mut self, time_ms: i64) {
        self.oldest_ms = Some(self.oldest_ms.map_or(time_ms, |known| known.min(time_ms)));
        self.newest_ms = Some(self.newest_ms.map_or(time_ms, |known| known.max(time_ms)));
    }
}

impl SampleSink for Times {
    fn label_set(&mut self, _: LabelSet<'_>) {}

    fn series(&mut self, _: Series<'_>, points: &[Point], _: Option<Exemplar>) {
        for point in points {
            self.add(point.timestamp_ms);
        }
    }

    fn histogram(&mut self, _: &str, samples: &[HistogramSample<'_>], _: &[Exemplar]) {
        for sample in samples {
            self.add(sample.timestamp_ms);
        }
    }
}
