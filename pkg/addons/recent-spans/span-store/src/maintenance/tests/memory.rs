//! Blocks are written within the memory of their tenant.

use std::thread;

use proto::otlp::trace::{ResourceSpans, Span, span::Event};
use scheduler::{Scheduler, SchedulerConfig};
use traceql::Projection;

use super::*;
use crate::block_reader::{BlockReader, FooterCache};
use crate::testing::text;

/// Returns a scheduler in which a tenant has 6 MiB.
fn small_scheduler() -> Scheduler {
    Scheduler::new(SchedulerConfig {
        memory: (8_usize << 20).into(),
        ..SchedulerConfig::default()
    })
}

/// Returns a text of 4,000 bytes that no other number has.
fn long(number: u64) -> String {
    format!("{number:08}").repeat(500)
}

fn with_event(id: u64) -> ResourceSpans {
    let events = vec![Event {
        name: long(id),
        ..Event::default()
    }];
    service(
        "web",
        vec![Span {
            events,
            ..span(1, id, 0, NOW, "a")
        }],
    )
}

fn with_attribute(id: u64, key: &str, value: &str) -> ResourceSpans {
    let attributes = vec![text(key, value)];
    service(
        "web",
        vec![Span {
            attributes,
            ..span(1, id, 0, NOW, "a")
        }],
    )
}

/// Writes one segment of 8 MB. Its spans have the ids 0 to 1,999, and each push is too large for one block.
fn write_log(directory: &Path, make: fn(u64) -> ResourceSpans) {
    let store = open(directory);
    for first in [0, 500, 1000, 1500] {
        append_with(
            &store,
            &record((first..first + 500).map(make).collect()),
            u64::MAX,
        );
    }
}

fn has_each_span_once(store: &SpanStore) -> bool {
    let projection = Projection {
        has_span_ids: true,
        ..Projection::default()
    };
    let (snapshot, footers) = (
        store.tenant(&TenantId::single()).unwrap().snapshot(),
        FooterCache::new(0),
    );
    let ids = snapshot.blocks.iter().flat_map(|block| {
        BlockReader::open(block, &footers)
            .unwrap()
            .load(&projection)
            .unwrap()
            .span_ids
    });
    snapshot.segments.is_empty() && ids.eq(0..2000)
}

#[test]
fn log_that_exceeds_the_memory_is_converted_whatever_it_contains() {
    for (case, make) in [
        ("events", with_event as fn(u64) -> ResourceSpans),
        ("values", |id| with_attribute(id, "key", &long(id))),
        ("many keys", |id| {
            with_attribute(id, &id.to_string(), &long(id))
        }),
        ("long keys", |id| with_attribute(id, &long(id), "value")),
        ("resources", |id| {
            service(&long(id), vec![span(1, id, 0, NOW, "a")])
        }),
    ] {
        let directory = tempfile::tempdir().unwrap();
        write_log(directory.path(), make);
        let store = open(directory.path()).with_scheduler(small_scheduler());
        store.convert_all().expect(case);
        assert!(contents(&store).1 > 4, "{case}");
        assert!(has_each_span_once(&store), "{case}");
    }
}

#[test]
fn crash_between_the_blocks_of_a_segment_keeps_each_span_once() {
    for moved in [0, 1] {
        let directory = tempfile::tempdir().unwrap();
        write_log(directory.path(), with_event);
        let tenant = directory.path().join(TenantId::single().directory());
        let (segment, staging) = (tenant.join("0000000001.log"), tenant.join("0000000001.tmp"));
        let log = fs::read(&segment).unwrap();
        let store = open(directory.path()).with_scheduler(small_scheduler());
        store.convert_all().unwrap();
        fs::write(segment, log).unwrap();
        fs::create_dir(&staging).unwrap();
        let blocks = store.tenant(&TenantId::single()).unwrap().snapshot().blocks;
        for block in &blocks[moved..] {
            let name = block.summary.directory_name();
            fs::rename(tenant.join(&name), staging.join(name)).unwrap();
        }
        // With enough memory, a segment becomes one block.
        let store = open(directory.path());
        store.convert_all().unwrap();
        assert_eq!(contents(&store).1, [1, blocks.len()][moved]);
        assert!(has_each_span_once(&store), "{moved}");
    }
}

#[test]
fn span_that_exceeds_the_memory_is_tried_once_and_stays_in_the_log_until_it_expires() {
    let directory = tempfile::tempdir().unwrap();
    let mut registry = telemetry::new_metrics_registry();
    let store = SpanStore::open(
        config(directory.path()),
        SpanStoreMetrics::register(&mut registry),
    );
    let store = store.unwrap().with_scheduler(small_scheduler());
    append_with(&store, &push(NOW, &"a".repeat(4 << 20)), 1);
    append_with(&store, &push(NOW, "b"), 1);
    for _ in 0..3 {
        maintain(&store, limits, NOW);
    }
    assert_eq!(contents(&store), (1, 1, 2));
    assert!(telemetry::encode_metrics(&registry).contains("write_failures_total 1\n"));
    maintain(&store, limits, NOW + 61 * MINUTE);
    assert!(store.tenants().is_empty());
}

#[test]
fn conversion_that_waits_for_memory_holds_up_neither_other_tenants_nor_the_shutdown() {
    let (directory, scheduler) = (tempfile::tempdir().unwrap(), small_scheduler());
    scheduler.set_available_memory(0);
    write_log(directory.path(), with_event);
    let store = open(directory.path()).with_scheduler(scheduler.clone());
    let (other, record) = (TenantId::parse("other").unwrap(), push(NOW, "a"));
    assert!(store.append(&other, &record.summary, &record.request, &[], 1));
    let shutdown = Shutdown::new();
    let is_waiting = || {
        scheduler
            .memory_by_tenant()
            .contains_key(TenantId::single().as_str())
    };
    let has_block = || store.tenant(&other).unwrap().usage().blocks == 1;
    let is_overtaken = thread::scope(|threads| {
        threads.spawn(|| store.run(limits, &model::Clock::manual(NOW), &shutdown));
        let is_overtaken = (0..6000).any(|_| {
            thread::sleep(Duration::from_millis(20));
            has_block() && is_waiting()
        });
        shutdown.trigger();
        is_overtaken
    });
    assert!(is_overtaken);
    assert_eq!(contents(&store), (1, 0, 2000));
}
