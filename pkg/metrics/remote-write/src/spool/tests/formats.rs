//! Formats on disk and between nodes: each has a version, and files of earlier versions can be
//! read.

use std::fs;

use fixtures::Format;

use super::*;
use crate::handover::chunk::{Chunk, ChunkError};
use crate::handover::positions::{ImportedPositions, exported_position, write_exported_position};
use crate::spool::cursor::{Cursor, Found};
use crate::spool::{cursor, segment};

fn format(name: &str) -> Format {
    Format::new(env!("CARGO_MANIFEST_DIR"), name)
}

/// Returns the version at an offset, and the bytes with the next version.
fn next_version(written: &[u8], at: usize) -> (u64, Vec<u8>) {
    let version: [u8; 4] = written[at..at + 4].try_into().unwrap();
    let mut next = written.to_vec();
    next[at] += 1;
    (u32::from_le_bytes(version).into(), next)
}

#[test]
fn segments_are_those_of_their_version() {
    let directory = tempfile::tempdir().unwrap();
    let (want, _) = spool_with(directory.path(), 0..3);
    let [path] = segments(directory.path()).try_into().unwrap();
    let written = fs::read(&path).unwrap();
    let (version, mut next) = next_version(&written, 16);
    format("spool-segment").check(version, &written).unwrap();
    for (version, kept) in format("spool-segment").kept().unwrap() {
        fs::write(&path, kept).unwrap();
        let read = read_from(&reopened(directory.path()), 0);
        assert_eq!(read, (want.clone(), 0), "{version}");
    }
    // Nothing of a later version is read, even if it could be.
    let length: [u8; 4] = next[8..12].try_into().unwrap();
    let head = 16..16 + u32::from_le_bytes(length) as usize;
    let checksum = crc32fast::hash(&next[head]);
    next[12..16].copy_from_slice(&checksum.to_le_bytes());
    fs::write(&path, next).unwrap();
    let head = segment::SegmentHead::read(&fs::File::open(&path).unwrap()).unwrap();
    assert_eq!(head, segment::SegmentHead::Later { version: 2 });
    let (_, recovered) = Spool::open(config(directory.path())).unwrap();
    assert_eq!(
        (recovered[0].segments.len(), recovered[0].unreadable),
        (0, 1)
    );
}

#[test]
fn cursors_are_those_of_their_version() {
    let directory = tempfile::tempdir().unwrap();
    let path = cursor::path(directory.path(), 7);
    let cursor = Cursor {
        sequence: 3,
        frontier: 40,
        to_reread: 2,
        newest_ms: -5,
        shards: vec![38, 40],
    };
    let written = cursor.to_bytes();
    let (version, next) = next_version(&written, 8);
    format("spool-cursor").check(version, &written).unwrap();
    for (version, kept) in format("spool-cursor").kept().unwrap() {
        fs::write(&path, kept).unwrap();
        let read = Cursor::read(&path);
        assert_eq!(read, Found::Cursor(cursor.clone()), "{version}");
    }
    fs::write(&path, next).unwrap();
    assert_eq!(Cursor::read(&path), Found::Other { version: 2 });
}

#[test]
fn exported_positions_are_those_of_their_version() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("handed-over");
    write_exported_position(directory.path(), 0xabc, 77);
    let written = fs::read(&path).unwrap();
    let (version, next) = next_version(&written, 8);
    format("handed-over").check(version, &written).unwrap();
    for (version, kept) in format("handed-over").kept().unwrap() {
        fs::write(&path, kept).unwrap();
        assert_eq!(exported_position(directory.path()), Some(77), "{version}");
    }
    fs::write(&path, next).unwrap();
    assert_eq!(exported_position(directory.path()), None);
}

#[test]
fn imported_positions_are_those_of_their_version() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("taken-over");
    let mut imported = ImportedPositions::default();
    imported.set_position("generator-1", 0xabc, 77);
    imported.set_position("generator-2", 1, 5);
    imported.write(directory.path(), false).unwrap();
    let written = fs::read(&path).unwrap();
    let (version, next) = next_version(&written, 8);
    format("taken-over").check(version, &written).unwrap();
    for (version, kept) in format("taken-over").kept().unwrap() {
        fs::write(&path, kept).unwrap();
        assert_eq!(
            ImportedPositions::read(directory.path()),
            imported,
            "{version}"
        );
    }
    fs::write(&path, next).unwrap();
    assert_eq!(
        ImportedPositions::read(directory.path()),
        ImportedPositions::default()
    );
}

#[test]
fn chunks_are_those_of_their_version() {
    let (from, to) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let (want, _) = spool_with(from.path(), 0..3);
    let [written] = import::chunks(&reopened(from.path()), 0)
        .try_into()
        .unwrap();
    let (version, next) = next_version(&written, 8);
    format("handover-chunk").check(version, &written).unwrap();
    let (target, _) = Spool::open(config(to.path())).unwrap();
    let target = target.start(&id("acme"));
    for (version, kept) in format("handover-chunk").kept().unwrap() {
        let begin = target.extent().end;
        import::take(&target, &kept, 0);
        assert_eq!(read_from(&target, begin), (want.clone(), 0), "{version}");
    }
    let rejected = Chunk::read(&next).map(drop);
    assert_eq!(rejected, Err(ChunkError::Version { version: 2 }));
}
