use std::fs;
use std::path::Path;
use std::time::Duration;

use lifecycle::Shutdown;
use model::TenantId;

use crate::block::writer::WriteBlockError;
use crate::config::{SpanFsync, StoreConfig, TenantLimits};
use crate::log::record::Record;
use crate::metrics::SpanStoreMetrics;
use crate::store::SpanStore;
use crate::testing::{record, service, span};

mod gaps;
mod memory;

const MINUTE: u64 = 60_000_000_000;
const NOW: u64 = 1_000_000 * MINUTE;

fn config(directory: &Path) -> StoreConfig {
    StoreConfig {
        directory: directory.to_owned(),
        max_bytes: u64::MAX,
        min_free_bytes: 0,
        fsync: SpanFsync::default(),
    }
}

fn open(directory: &Path) -> SpanStore {
    SpanStore::open(config(directory), SpanStoreMetrics::default()).unwrap()
}

fn limits(_: &TenantId) -> TenantLimits {
    TenantLimits {
        retention: Duration::from_secs(3600),
        storage_retention: None,
        max_segment_age: Duration::from_secs(60),
        max_bytes: u64::MAX,
    }
}

fn push(at_ns: u64, name: &str) -> Record {
    let mut record = record(vec![service("web", vec![span(1, 1, 0, at_ns, name)])]);
    record.summary.arrival_ns = at_ns;
    record
}

/// Returns a push that accepts ends up to an hour from now. Its span ends now, and starts years later.
fn push_with_future_start() -> Record {
    let mut span = span(2, 1, 0, 100 * NOW, "a");
    span.end_time_unix_nano = NOW;
    let mut record = record(vec![service("web", vec![span])]);
    record.summary.arrival_ns = NOW;
    record.summary.selection.max_end_ns = NOW + 60 * MINUTE;
    record
}

fn append_with(store: &SpanStore, record: &Record, max_segment_bytes: u64) {
    let Record { summary, request } = record;
    let tenant = TenantId::single();
    assert!(store.append(&tenant, summary, request, &[], max_segment_bytes));
}

fn append(store: &SpanStore, record: &Record) {
    append_with(store, record, 1 << 20);
}

fn maintain(store: &SpanStore, limits: impl Fn(&TenantId) -> TenantLimits, now_ns: u64) {
    store.maintain(limits, now_ns, &Shutdown::new());
}

/// Returns the number of segments and blocks, and of spans in both.
fn contents(store: &SpanStore) -> (usize, usize, u64) {
    let snapshot = store.tenant(&TenantId::single()).unwrap().snapshot();
    let in_log: u64 = snapshot.segments.iter().map(|it| it.spans()).sum();
    let in_blocks: u64 = snapshot.blocks.iter().map(|it| it.summary.spans).sum();
    let (segments, blocks) = (snapshot.segments.len(), snapshot.blocks.len());
    (segments, blocks, in_log + in_blocks)
}

#[test]
fn few_spans_wait_in_the_log_for_more() {
    let directory = tempfile::tempdir().unwrap();
    let store = open(directory.path());
    append(&store, &push(NOW, "a"));
    // A 24th of an hour.
    for (seconds, expected) in [(149, (1, 0, 1)), (150, (0, 1, 1))] {
        maintain(&store, limits, NOW + seconds * 1_000_000_000);
        assert_eq!(contents(&store), expected, "{seconds}");
    }
    append(&store, &push(NOW + 3 * MINUTE, "b"));
    assert_eq!(contents(&store), (1, 1, 2));
}

#[test]
fn full_segment_is_converted_at_once() {
    let directory = tempfile::tempdir().unwrap();
    let store = open(directory.path());
    let record = push(NOW, "a");
    for _ in 0..2 {
        append_with(&store, &record, 1);
    }
    assert_eq!(contents(&store), (2, 0, 2));
    maintain(&store, limits, NOW);
    assert_eq!(contents(&store), (0, 2, 2));
}

#[test]
fn spans_are_deleted_after_the_retention() {
    let directory = tempfile::tempdir().unwrap();
    let store = open(directory.path());
    append(&store, &push(NOW, "a"));
    maintain(&store, limits, NOW + 10 * MINUTE);
    maintain(&store, limits, NOW + 60 * MINUTE);
    assert_eq!(contents(&store), (0, 1, 1));
    maintain(&store, limits, NOW + 61 * MINUTE);
    assert!(store.tenant(&TenantId::single()).is_none());
    assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 0);
    append(&store, &push(NOW + 62 * MINUTE, "b"));
    assert_eq!(contents(&store), (1, 0, 1));
}

#[test]
fn a_start_in_the_far_future_counts_as_the_latest_accepted_end() {
    let directory = tempfile::tempdir().unwrap();
    append(&open(directory.path()), &push_with_future_start());
    let store = open(directory.path());
    let snapshot = || store.tenant(&TenantId::single()).unwrap().snapshot();
    let period = (NOW + 60 * MINUTE, NOW + 60 * MINUTE);
    assert_eq!(snapshot().segments[0].period_ns(), Some(period));
    store.convert_all().unwrap();
    assert_eq!(snapshot().blocks[0].summary.period_ns(), period);
    maintain(&store, limits, NOW + 120 * MINUTE);
    assert_eq!(contents(&store), (0, 1, 1));
    maintain(&store, limits, NOW + 121 * MINUTE);
    assert!(store.tenant(&TenantId::single()).is_none());
}

#[test]
fn oldest_block_is_deleted_above_the_limit() {
    let directory = tempfile::tempdir().unwrap();
    let store = open(directory.path());
    for (minute, name) in [(0, "a"), (10, "b")] {
        append(&store, &push(NOW + minute * MINUTE, name));
        store.convert_all().unwrap();
    }
    let tenant = store.tenant(&TenantId::single()).unwrap();
    let both = tenant.usage().bytes();
    let limits = |_: &TenantId| TenantLimits {
        max_bytes: both - 1,
        ..limits(&TenantId::single())
    };
    // A query that started before still reads the block.
    let snapshot = tenant.snapshot();
    maintain(&store, limits, NOW + 10 * MINUTE);
    let [left] = &tenant.snapshot().blocks[..] else {
        panic!("one block")
    };
    assert_eq!(left.summary.first_start_ms, (NOW + 10 * MINUTE) / 1_000_000);
    let path = snapshot.blocks[0].spans_path();
    assert!(path.exists());
    drop(snapshot);
    assert!(!path.exists());
}

#[test]
fn limits_of_the_process_delete_the_oldest_block_and_count_it() {
    for (max_bytes, min_free_bytes, reason) in [
        (1, 0, "process_limit"),
        // One byte is missing, and there are none without a deletion.
        (u64::MAX, 1, "disk_full"),
    ] {
        let directory = tempfile::tempdir().unwrap();
        let mut registry = telemetry::new_metrics_registry();
        let config = StoreConfig {
            max_bytes,
            min_free_bytes,
            ..config(directory.path())
        };
        let metrics = SpanStoreMetrics::register(&mut registry);
        let store = SpanStore::open(config, metrics).unwrap();
        for minute in 0..2 {
            append(&store, &push(NOW + minute * MINUTE, "a"));
            store.convert_all().unwrap();
        }
        store.enforce_process_limits(0);
        let snapshot = store.tenant(&TenantId::single()).unwrap().snapshot();
        let left: Vec<_> = snapshot.blocks.iter().map(|it| it.summary.id).collect();
        let (expected, deleted) = match reason {
            "disk_full" => (vec![2], 1),
            _ => (vec![], 2),
        };
        assert_eq!(left, expected, "{reason}");
        let counted = format!("spans_deleted_total{{reason=\"{reason}\"}} {deleted}\n");
        let text = telemetry::encode_metrics(&registry);
        assert!(text.contains(&counted), "{text}");
    }
}

#[test]
fn log_is_limited_even_if_it_cannot_be_converted() {
    let directory = tempfile::tempdir().unwrap();
    let store = open(directory.path());
    for minute in 0..3 {
        append_with(&store, &push(NOW + minute * MINUTE, "a"), 1);
    }
    let tenant_directory = directory.path().join(TenantId::single().directory());
    // A file in the place of the unfinished block.
    fs::write(tenant_directory.join("0000000001.tmp"), "").unwrap();
    let tenant = store.tenant(&TenantId::single()).unwrap();
    let all = tenant.usage().bytes();
    let limits = |_: &TenantId| TenantLimits {
        max_bytes: all - 1,
        ..limits(&TenantId::single())
    };
    maintain(&store, limits, NOW + 3 * MINUTE);
    assert_eq!(contents(&store), (2, 0, 2));
    assert!(!tenant_directory.join("0000000001.log").exists());
}

#[test]
fn log_above_the_limit_is_compressed_before_spans_are_deleted() {
    for (max_segment_bytes, blocks) in [(u64::MAX, 1), (1, 4)] {
        let directory = tempfile::tempdir().unwrap();
        let store = open(directory.path());
        for _ in 0..4 {
            append_with(&store, &push(NOW, &"a".repeat(100_000)), max_segment_bytes);
        }
        let limits = |_: &TenantId| TenantLimits {
            max_bytes: 50_000,
            ..limits(&TenantId::single())
        };
        maintain(&store, limits, NOW);
        assert_eq!(contents(&store), (0, blocks, 4));
    }
}

#[test]
fn logs_that_exceed_the_limit_only_together_are_compressed() {
    let directory = tempfile::tempdir().unwrap();
    let config = StoreConfig {
        max_bytes: 500_000,
        ..config(directory.path())
    };
    let store = SpanStore::open(config, SpanStoreMetrics::default()).unwrap();
    let Record { summary, request } = push(NOW, &"a".repeat(100_000));
    let tenants = ["a", "b", "c", "d", "e", "f"].map(|name| TenantId::parse(name).unwrap());
    for tenant in &tenants {
        assert!(store.append(tenant, &summary, &request, &[], u64::MAX));
    }
    maintain(&store, limits, NOW);
    let blocks = tenants.map(|tenant| store.tenant(&tenant).unwrap().usage().blocks);
    assert_eq!(blocks, [1; 6]);
}

#[test]
fn full_disk_also_limits_the_segment_that_takes_pushes() {
    let directory = tempfile::tempdir().unwrap();
    let config = StoreConfig {
        min_free_bytes: 1,
        ..config(directory.path())
    };
    let store = SpanStore::open(config, SpanStoreMetrics::default()).unwrap();
    append(&store, &push(NOW, "a"));
    store.enforce_process_limits(0);
    assert_eq!(contents(&store), (0, 0, 0));
}

#[test]
fn shutdown_cancels_a_conversion_and_the_next_process_continues() {
    let directory = tempfile::tempdir().unwrap();
    let store = open(directory.path());
    append_with(&store, &push(NOW, "a"), 1);
    let shutdown = Shutdown::new();
    shutdown.trigger();
    store.maintain(limits, NOW, &shutdown);
    let spans = store.tenant(&TenantId::single()).unwrap();
    let [segment] = &spans.closed_segments()[..] else {
        panic!("one segment")
    };
    let canceled = store.convert(&TenantId::single(), &spans, segment, &shutdown);
    assert!(matches!(canceled, Err(WriteBlockError::Canceled)));
    assert_eq!(contents(&store), (1, 0, 1));
    drop((spans, store));
    let store = open(directory.path());
    maintain(&store, limits, NOW);
    assert_eq!(contents(&store), (0, 1, 1));
}

#[test]
fn restart_finds_all_spans_and_none_twice() {
    let directory = tempfile::tempdir().unwrap();
    let store = open(directory.path());
    append(&store, &push(NOW, "a"));
    let tenant_directory = directory.path().join(TenantId::single().directory());
    let segment = tenant_directory.join("0000000001.log");
    let log = fs::read(&segment).unwrap();
    store.convert_all().unwrap();
    append(&store, &push(NOW, "b"));
    assert_eq!(contents(&store), (1, 1, 2));
    drop(store);
    // The process ended after the block was complete, but before its segment was deleted, and during the
    // conversion of the second segment.
    fs::write(&segment, log).unwrap();
    fs::create_dir(tenant_directory.join("0000000002.tmp")).unwrap();
    let store = open(directory.path());
    assert_eq!(contents(&store), (1, 1, 2));
    append(&store, &push(NOW, "c"));
    assert_eq!(contents(&store), (2, 1, 3));
    store.convert_all().unwrap();
    assert_eq!(contents(&store), (0, 3, 3));
}

#[test]
fn deleted_tenant_leaves_no_files() {
    let directory = tempfile::tempdir().unwrap();
    let store = open(directory.path());
    append(&store, &push(NOW, "a"));
    store.convert_all().unwrap();
    append(&store, &push(NOW, "b"));
    let tenant = TenantId::single();
    assert!(store.delete_tenant(&tenant).unwrap());
    assert!(store.tenant(&tenant).is_none());
    assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 0);
    assert!(!store.delete_tenant(&tenant).unwrap());
}

#[test]
fn a_clock_that_jumps_ahead_expires_nothing_until_it_is_confirmed() {
    let directory = tempfile::tempdir().unwrap();
    let store = open(directory.path());
    append(&store, &push(NOW, "a"));
    store.convert_all().unwrap();
    let clock = model::Clock::manual(NOW);
    clock.set_reference(clock.unix_millis());
    clock.set(NOW + 120 * MINUTE);
    maintain(&store, limits, super::trusted_now_ns(&clock));
    assert_eq!(contents(&store), (0, 1, 1));
    clock.set_reference(clock.unix_millis());
    maintain(&store, limits, super::trusted_now_ns(&clock));
    assert!(store.tenants().is_empty());
}
