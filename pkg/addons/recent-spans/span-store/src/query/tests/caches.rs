//! The caches and the memory of jobs.

use super::*;
use crate::query::chunk_cache::ChunkCache;

/// Returns a store whose log has 5,000 spans with different names.
fn store() -> Store {
    let spans =
        (1..=5_000).map(|id| crate::testing::span(1, id, 0, START_NS, &format!("name {id}")));
    Store::with_pushes(&[vec![crate::testing::service("web", spans.collect())]], 0)
}

/// Returns the number of spans in the first chunk of the log; `None` if it cannot be loaded.
fn load(cache: &ChunkCache, store: &Store) -> Option<usize> {
    let segment = &store.scope().snapshot.segments[0];
    Some(
        cache
            .load(segment, &segment.chunks()[0], &everything())
            .ok()?
            .len(),
    )
}

#[test]
fn job_is_charged_neither_for_what_a_cache_keeps_nor_for_what_it_evicts() {
    let stores = [store(), store()];
    for (name, max_bytes) in [
        ("both fit", 10_000_000),
        ("one fits", 600_000),
        ("none fits", 1),
    ] {
        let cache = ChunkCache::new(max_bytes);
        let charged = || {
            // The charge of a job cannot fall below 0.
            let _ballast = std::hint::black_box(vec![0_u8; 10 << 20]);
            let before = scheduler::free_bytes();
            for store in &stores {
                assert_eq!(load(&cache, store), Some(5_000));
            }
            before.abs_diff(scheduler::free_bytes())
        };
        let bytes = Scheduler::default()
            .run_here("a", JobClass::REQUEST, charged)
            .unwrap();
        assert!(bytes < 5_000, "{name}: {bytes} bytes");
    }
}

#[test]
fn job_that_stops_at_any_point_leaves_nothing_incomplete_in_the_cache() {
    let (store, cache) = (store(), ChunkCache::new(usize::MAX));
    let load_within = |bytes: usize| {
        let scheduler = Scheduler::new(scheduler::SchedulerConfig {
            memory: bytes.into(),
            ..Default::default()
        });
        scheduler
            .run_here("a", JobClass::REQUEST, || load(&cache, &store))
            .unwrap()
    };
    assert_eq!(load_within(0), None);
    assert_eq!(
        (0..10 << 20).step_by(100_000).find_map(load_within),
        Some(5_000)
    );
}
