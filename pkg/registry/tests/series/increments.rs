//! Increments: a helper empties its registry, and the home adds the counts to its series.

use model::TenantId;
use spanmill_registry::{AddedIncrements, Snapshot, SnapshotHeader};

use super::*;

/// Takes the increments of a registry, and reads them as the home does.
pub(crate) fn take(helper: &Registry, now_ms: i64, idle_since_ms: i64) -> Registry {
    let header = SnapshotHeader {
        tenant: TenantId::single(),
        saved_ms: now_ms,
        last_sample_ms: 0,
        labelling: 0,
    };
    let mut bytes = Vec::new();
    helper
        .take_increments(&header, idle_since_ms, &mut bytes)
        .unwrap();
    Registry::restore(Limits::default(), 1, Snapshot::open(&bytes[..]).unwrap(), 0)
        .unwrap()
        .0
}

fn helper(schema: Schema) -> (Registry, TableId) {
    let registry = Registry::for_increments(Limits::default(), 1);
    let table = registry.add_table(schema);
    (registry, table)
}

#[test]
fn each_span_is_in_one_increment_and_idle_label_sets_are_freed() {
    let ((home, _table), (helper, table)) = (registry(0), helper(schema()));
    push(&helper, &table, 1_000, &[("a", "a", 0.1), ("b", "b", 0.1)]);
    home.add_increments(&take(&helper, 1_000, 0), 1_000);
    push(&helper, &table, 2_000, &[("a", "a", 0.1)]);
    home.add_increments(&take(&helper, 2_000, 1_500), 2_000);
    assert_eq!(helper.active().entities, 1);
    push(&helper, &table, 3_000, &[("b", "b", 0.1)]);
    for now_ms in [3_000, 4_000, 5_000] {
        home.add_increments(&take(&helper, now_ms, now_ms), now_ms);
    }
    assert!(helper.is_empty());
    let written = collect(&home, 6_000);
    assert_eq!(
        ["a", "b"].map(|v| written.last(&format!("calls_total{{v={v}}}"))),
        [Some(2.0); 2]
    );
}

#[test]
fn limit_of_the_home_applies_to_increments() {
    let ((home, _table), (helper, table)) = (registry(schema().series()), helper(schema()));
    push(
        &helper,
        &table,
        1,
        &[("a", "a", 0.1), ("b", "b", 0.1), ("b", "b", 0.1)],
    );
    assert_eq!(
        home.add_increments(&take(&helper, 1, 0), 1)
            .overflowed_spans,
        2
    );
    assert_eq!(
        collect(&home, 2).last("calls_total{metric_overflow=true}"),
        Some(2.0)
    );
}

#[test]
fn histogram_with_other_buckets_is_rejected_and_counters_are_added() {
    let ((home, _table), (helper, table)) = (registry(0), helper(schema_with(vec![0.2])));
    push(&helper, &table, 1, &[("a", "a", 0.1)]);
    // Two buckets, the sum and the count.
    let want = AddedIncrements {
        rejected_series: 4,
        overflowed_spans: 0,
    };
    assert_eq!(home.add_increments(&take(&helper, 1, 0), 1), want);
    let written = collect(&home, 2);
    let values = ["calls_total", "latency_count", "size_total"]
        .map(|name| written.last(&format!("{name}{{v=a}}")));
    assert_eq!(values, [Some(1.0), Some(0.0), Some(100.0)]);
}
