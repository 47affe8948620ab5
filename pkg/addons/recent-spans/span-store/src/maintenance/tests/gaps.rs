//! Lost spans are recorded, and damaged or foreign files do no further harm.

use super::*;
use crate::gaps::{Gap, GapReason, modified_ns};

fn gaps(store: &SpanStore) -> Vec<Gap> {
    store.tenant(&TenantId::single()).unwrap().gaps()
}

#[test]
fn deleted_spans_without_a_copy_are_a_gap_until_they_would_have_expired() {
    let directory = tempfile::tempdir().unwrap();
    let store = open(directory.path());
    store.keep_unflushed_blocks();
    for time in [NOW - MINUTE, NOW] {
        append(&store, &push(time, "a"));
        store.convert_all().unwrap();
    }
    store.tenant(&TenantId::single()).unwrap().snapshot().blocks[0].mark_flushed();
    let no_space = |tenant: &TenantId| TenantLimits {
        max_bytes: 1,
        ..limits(tenant)
    };
    maintain(&store, no_space, NOW);
    let store = open(directory.path());
    maintain(&store, limits, NOW + 60 * MINUTE);
    assert_eq!(
        gaps(&store),
        [Gap::new(GapReason::Deleted, (NOW, NOW + 1_000_000))]
    );
    maintain(&store, limits, NOW + 61 * MINUTE);
    assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 0);
}

#[test]
fn gap_of_a_failed_append_ends_at_the_latest_accepted_end() {
    let (directory, tenant) = (tempfile::tempdir().unwrap(), TenantId::single());
    fs::write(directory.path().join(tenant.directory()), "").unwrap();
    let (store, record) = (open(directory.path()), push_with_future_start());
    assert!(!store.append(&tenant, &record.summary, &record.request, &[], 1));
    let period = (NOW + 60 * MINUTE, NOW + 60 * MINUTE);
    assert_eq!(gaps(&store), [Gap::new(GapReason::NotWritten, period)]);
}

#[test]
fn failed_append_is_a_gap_that_is_saved_when_the_disk_works_again() {
    let directory = tempfile::tempdir().unwrap();
    let obstacle = directory.path().join(TenantId::single().directory());
    fs::write(&obstacle, "").unwrap();
    let (store, record) = (open(directory.path()), push(NOW, "a"));
    assert!(!store.append(
        &TenantId::single(),
        &record.summary,
        &record.request,
        &[],
        1
    ));
    maintain(&store, limits, NOW);
    fs::remove_file(obstacle).unwrap();
    maintain(&store, limits, NOW);
    assert_eq!(
        gaps(&open(directory.path())),
        [Gap::new(GapReason::NotWritten, (NOW, NOW + 10))]
    );
}

#[test]
fn damaged_log_is_a_gap_if_spans_are_lost_and_expires() {
    for (case, position, is_restarted, expected) in [
        ("name", 0, true, (0, 1, 2)),
        ("version", 7, true, (1, 0, 0)),
        ("length", 15, true, (0, 0, 0)),
        ("second record", 200, true, (0, 1, 1)),
        ("while running", 200, false, (0, 1, 1)),
    ] {
        let directory = tempfile::tempdir().unwrap();
        let mut store = open(directory.path());
        append(&store, &push(NOW, "a"));
        append(&store, &push(NOW, "b"));
        let log = directory
            .path()
            .join(TenantId::single().directory())
            .join("0000000001.log");
        let mut bytes = fs::read(&log).unwrap();
        bytes[position] ^= 0x40;
        fs::write(&log, bytes).unwrap();
        let changed_ns = modified_ns(&log.metadata().unwrap());
        if is_restarted {
            store = open(directory.path());
        }
        store.convert_all().unwrap();
        let store = open(directory.path());
        assert_eq!(contents(&store), expected, "{case}");
        let is_gap = gaps(&store)
            .iter()
            .any(|gap| (gap.from_ns..gap.until_ns).contains(&NOW));
        assert_eq!(is_gap, expected.2 < 2, "{case}");
        maintain(&store, limits, changed_ns + 61 * MINUTE);
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 0, "{case}");
    }
}

#[test]
fn stray_files_prevent_neither_the_start_nor_blocks() {
    let directory = tempfile::tempdir().unwrap();
    append(&open(directory.path()), &push(NOW, "a"));
    let tenant = directory.path().join(TenantId::single().directory());
    for name in ["notes.tmp", "0000000001.tmp", "1.log", "1-2-3-4-5"] {
        fs::write(tenant.join(name), "a note of an operator").unwrap();
    }
    fs::create_dir(tenant.join("0000000002.log")).unwrap();
    let store = open(directory.path());
    append(&store, &push(NOW, "b"));
    store.convert_all().unwrap();
    assert_eq!((contents(&store), gaps(&store)), ((0, 2, 2), vec![]));
    assert!(tenant.join("notes.tmp").exists());
}
