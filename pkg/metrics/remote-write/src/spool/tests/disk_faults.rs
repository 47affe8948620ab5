//! Damaged and missing segments, and a disk that rejects writes.

use super::*;

/// forall bytes of a segment: when it is flipped, or the file ends there, all other
/// records are read, and what is missing is known.
#[test]
fn damage_costs_the_records_that_it_hits_and_no_others() {
    let directory = tempfile::tempdir().unwrap();
    let (appended, end) = spool_with(directory.path(), 0..6);
    let [path] = &segments(directory.path())[..] else {
        panic!("one segment");
    };
    let whole = std::fs::read(path).unwrap();
    let mut losses = BTreeMap::new();
    for place in 0..whole.len() {
        let mut flipped = whole.clone();
        flipped[place] ^= 0x10;
        std::fs::write(path, &flipped).unwrap();
        let spool = reopened(directory.path());
        let (read, missing) = read_from(&spool, 0);
        // A missing last record looks as if it had never been written.
        let behind = end - spool.extent().end;
        assert_eq!(read.len() as u64 + missing + behind, end, "byte {place}");
        assert!(
            missing + behind <= 4,
            "byte {place} costs more than a record"
        );
        assert!(
            read.iter().all(|one| appended.contains(one)),
            "byte {place}"
        );
        *losses.entry(missing + behind).or_insert(0) += 1;
        std::fs::write(path, &whole[..place]).unwrap();
        let torn = reopened_if_any(directory.path());
        let read = torn.map_or(Vec::new(), |spool| read_from(&spool, 0).0);
        assert_eq!(read, appended[..read.len()], "ends at byte {place}");
    }
    // Damage to the header and to definitions, which are written twice, costs nothing.
    assert_eq!(losses.keys().copied().collect::<Vec<_>>(), [0, 4]);
}

fn reopened_if_any(directory: &Path) -> Option<Arc<TenantSpool>> {
    let (spool, mut recovered) = Spool::open(config(directory)).unwrap();
    recovered.pop().map(|found| spool.resume(found))
}

#[test]
fn missing_segments_and_those_of_a_later_version_are_skipped_and_counted() {
    let directory = tempfile::tempdir().unwrap();
    let mut appended = Vec::new();
    for process in 0..4 {
        let spool = reopened_if_any(directory.path());
        let spool = spool.unwrap_or_else(|| {
            let (spool, _) = Spool::open(config(directory.path())).unwrap();
            spool.start(&id("acme"))
        });
        appended.push(append(&spool, 10 * process..10 * process + 2));
    }
    let files = segments(directory.path());
    assert_eq!(files.len(), 4);
    std::fs::remove_file(&files[1]).unwrap();
    let mut later = std::fs::read(&files[2]).unwrap();
    later[16] = 200;
    let length = u32::from_le_bytes(later[8..12].try_into().unwrap()) as usize;
    let checksum = crc32fast::hash(&later[16..16 + length]);
    later[12..16].copy_from_slice(&checksum.to_le_bytes());
    std::fs::write(&files[2], later).unwrap();
    let (_, recovered) = Spool::open(config(directory.path())).unwrap();
    assert_eq!(recovered[0].unreadable, 1);
    let (read, missing) = read_from(&reopened(directory.path()), 0);
    assert_eq!((read.len(), missing), (16, 16));
    assert_eq!(read[..8], appended[0]);
    assert_eq!(read[8..], appended[3]);
}

/// An empty file with the next number, as a full disk may leave it.
#[test]
fn unreadable_last_file_costs_no_segment_before_it() {
    let directory = tempfile::tempdir().unwrap();
    let (appended, end) = spool_with(directory.path(), 0..3);
    let tenant = directory.path().join(id("acme").directory());
    std::fs::write(tenant.join("0000000000000001.segment"), b"").unwrap();
    let spool = reopened(directory.path());
    assert_eq!((spool.extent().first, spool.extent().end), (0, end));
    let more = append(&spool, 3..4);
    let all: Vec<_> = appended.into_iter().chain(more).collect();
    assert_eq!(read_from(&spool, 0), (all.clone(), 0));
    assert_eq!(read_from(&reopened(directory.path()), 0), (all, 0));
}

#[test]
fn samples_that_the_disk_does_not_take_are_read_from_memory_and_written_later() {
    let directory = tempfile::tempdir().unwrap();
    let (spool, _) = Spool::open(config(directory.path())).unwrap();
    let tenant = spool.start(&id("acme"));
    let path = directory.path().join(id("acme").directory());
    // A file in place of the directory.
    std::fs::write(&path, b"").unwrap();
    let mut want = Kept::default();
    for number in 0..3 {
        let mut append = begin(&tenant, &[]);
        append.feed(number);
        want.feed(number);
        let appended = append.finish();
        assert!(appended.error.is_some());
        assert_eq!((appended.samples, appended.dropped), (4, 0));
    }
    assert_eq!(tenant.unwritten_samples(0), 12);
    assert_eq!(read_from(&tenant, 0), (want.all.clone(), 0));
    std::fs::remove_file(&path).unwrap();
    want.all.extend(append(&tenant, 3..4));
    assert!(!tenant.has_unwritten());
    assert_eq!(read_from(&tenant, 0), (want.all.clone(), 0));
    assert_eq!(read_from(&reopened(directory.path()), 0), (want.all, 0));
}

#[test]
fn samples_in_memory_are_bounded_and_leave_room_for_other_tenants() {
    let directory = tempfile::tempdir().unwrap();
    let (spool, _) = Spool::open(config(directory.path())).unwrap();
    let [tenant, other] = ["acme", "globex"].map(|name| {
        std::fs::write(directory.path().join(id(name).directory()), b"").unwrap();
        spool.start(&id(name))
    });
    let mut dropped = 0;
    for number in 0..10_000 {
        let mut append = begin(&tenant, &[]);
        append.feed(number);
        dropped += append.finish().dropped;
    }
    assert!(dropped > 10_000, "{dropped}");
    let (read, missing) = read_from(&tenant, 0);
    assert_eq!((read.len() as u64 + dropped, missing), (40_000, 0));
    let appended = append(&other, 0..100);
    assert_eq!(read_from(&other, 0), (appended, 0));
    let end = tenant.extent().end;
    assert!(tenant.remove_all_if_before(end) && !tenant.has_unwritten());
    let appended = append(&tenant, 10_000..10_001);
    assert_eq!(read_from(&tenant, end), (appended, 0));
}

/// The file of the current segment is removed by something else.
#[test]
fn removed_segment_costs_one_record_and_another_is_started() {
    let directory = tempfile::tempdir().unwrap();
    let (spool, _) = Spool::open(config(directory.path())).unwrap();
    let tenant = spool.start(&id("acme"));
    append(&tenant, 0..1);
    for path in segments(directory.path()) {
        std::fs::remove_file(path).unwrap();
    }
    let mut next = begin(&tenant, &[]);
    next.feed(1);
    assert_eq!(next.finish().dropped, 4);
    let appended = append(&tenant, 2..3);
    assert_eq!(read_from(&tenant, 0), (appended, 4));
}
