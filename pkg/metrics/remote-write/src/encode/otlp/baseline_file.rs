//! Keeps the baselines of a queue from a planned stop to the next start, and encodes them for a tenant's next home.
//!
//! The file names the positions of the queue's cursor. It is used only while the cursor is still
//! there: otherwise later samples were sent, and their increases would be counted twice.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use encoding::{Fields, put_bytes, put_signed, put_varint};

use super::delta::{Baselines, Changes, Sample, SeriesKey};
use super::totals::Totals;
use crate::spool::checked_file;

const MAGIC: [u8; 8] = *b"spanbase";
const MOVED_VERSION: u8 = 1;

/// Saves baselines beside a cursor, whose shards are at `positions`. Without any, there is no file.
///
/// # Errors
///
/// An error of the system.
pub(crate) fn write(cursor: &Path, positions: &[u64], baselines: &Baselines) -> io::Result<()> {
    let all = baselines.all();
    if all.is_empty() {
        return Ok(());
    }
    let mut out = head(positions);
    put_series(&mut out, &all);
    checked_file::write(&path(cursor), &MAGIC, &out, false)
}

/// Reads and removes the file beside a cursor. Returns its baselines if the shards are still at the
/// same `positions`.
pub(crate) fn take(cursor: &Path, positions: &[u64]) -> Changes {
    let payload = checked_file::read(&path(cursor), &MAGIC).unwrap_or_else(|error| {
        tracing::warn!(
            error = %telemetry::error_chain(&error),
            "cannot read the saved baselines; the increases of one collection are not sent"
        );
        None
    });
    remove(cursor);
    let baselines = payload.and_then(|payload| parse(payload.strip_prefix(&*head(positions))?));
    baselines.unwrap_or_default()
}

/// Removes the file beside a cursor, if there is one.
pub(crate) fn remove(cursor: &Path) {
    let _ = std::fs::remove_file(path(cursor));
}

/// Appends the baselines of a destination to those that move to the tenant's next home.
pub(crate) fn put_moved(out: &mut Vec<u8>, destination: u64, all: &[(SeriesKey, Arc<Sample>)]) {
    if out.is_empty() {
        out.push(MOVED_VERSION);
    }
    let mut series = Vec::new();
    put_series(&mut series, all);
    put_varint(out, destination);
    put_bytes(out, &series);
}

/// Returns the moved baselines of a destination; `None` if it has none, or if they cannot be read.
pub(crate) fn find_moved(bytes: &[u8], destination: u64) -> Option<Changes> {
    let mut fields = Fields::new(bytes.strip_prefix(&[MOVED_VERSION])?);
    loop {
        let (key, series) = (fields.varint().ok()?, fields.bytes().ok()?);
        if key == destination {
            return parse(series);
        }
    }
}

fn put_series(out: &mut Vec<u8>, all: &[(SeriesKey, Arc<Sample>)]) {
    for (key, sample) in all {
        let totals = &sample.totals;
        out.extend_from_slice(&key.to_le_bytes());
        put_signed(out, sample.start_ms);
        put_signed(out, sample.time_ms);
        out.extend_from_slice(&totals.sum.to_le_bytes());
        put_varint(out, totals.zero_count);
        out.push(totals.scale as u8);
        put_varint(out, totals.bounds);
        put_varint(out, totals.buckets.len() as u64);
        for (index, count) in &totals.buckets {
            put_signed(out, (*index).into());
            put_varint(out, *count);
        }
    }
}

fn path(cursor: &Path) -> PathBuf {
    cursor.with_extension("baselines")
}

fn head(positions: &[u64]) -> Vec<u8> {
    let mut out = Vec::new();
    put_varint(&mut out, positions.len() as u64);
    for position in positions {
        put_varint(&mut out, *position);
    }
    out
}

fn parse(bytes: &[u8]) -> Option<Changes> {
    let mut fields = Fields::new(bytes);
    let mut baselines = Changes::new();
    while !fields.is_empty() {
        let key = u128::from_le_bytes(fields.array().ok()?);
        let mut sample = Sample {
            start_ms: fields.signed().ok()?,
            time_ms: fields.signed().ok()?,
            totals: Totals {
                sum: fields.f64().ok()?,
                zero_count: fields.varint().ok()?,
                scale: fields.byte().ok()? as i8,
                bounds: fields.varint().ok()?,
                buckets: Vec::new(),
            },
        };
        for _ in 0..fields.varint().ok()? {
            let index = i32::try_from(fields.signed().ok()?).ok()?;
            sample.totals.buckets.push((index, fields.varint().ok()?));
        }
        baselines.insert(key, Some(Arc::new(sample)));
    }
    Some(baselines)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_are_those_of_their_version_and_cursor() {
        let directory = tempfile::tempdir().unwrap();
        let cursor = directory.path().join("1.cursor");
        let sample = Sample {
            start_ms: 10,
            time_ms: 20,
            totals: Totals {
                sum: 1.5,
                zero_count: 2,
                buckets: vec![(-3, 4), (5, 600)],
                scale: -1,
                bounds: 7,
            },
        };
        let saved = Changes::from([(u128::MAX - 1, Some(Arc::new(sample)))]);
        let baselines = Baselines::default();
        baselines.apply(saved.clone());
        write(&cursor, &[3, 300], &baselines).unwrap();
        let format = fixtures::Format::new(env!("CARGO_MANIFEST_DIR"), "baselines");
        let written = std::fs::read(path(&cursor)).unwrap();
        format.check(1, &written).unwrap();
        assert_eq!(take(&cursor, &[3, 301]), Changes::new());
        for (version, kept) in format.kept().unwrap() {
            std::fs::write(path(&cursor), kept).unwrap();
            assert_eq!(take(&cursor, &[3, 300]), saved, "{version}");
            assert!(!path(&cursor).exists());
        }

        let mut moved = Vec::new();
        put_moved(&mut moved, 1, &[]);
        put_moved(&mut moved, 2, &baselines.all());
        let format = fixtures::Format::new(env!("CARGO_MANIFEST_DIR"), "moved-baselines");
        format.check(1, &moved).unwrap();
        for (version, kept) in format.kept().unwrap() {
            assert_eq!(find_moved(&kept, 2).as_ref(), Some(&saved), "{version}");
            assert_eq!(find_moved(&kept, 3), None);
            assert_eq!(find_moved(&kept[..kept.len() - 1], 2), None);
        }
    }
}
