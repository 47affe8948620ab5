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

/// The home has never had the helper's settings, and the helper has changed its own before it sends the counts.
#[test]
fn failures_stay_failures_at_the_limit_whatever_settings_have_labelled_them() {
    let with_status = |schema: Schema, failure| schema.keeping_status("v", failure, &["ok"]);
    for changed in [schema(), schema_with(vec![0.5])] {
        let (helper, table) = helper(with_status(schema(), "error"));
        let spans = [("1", "error", 0.1), ("2", "fine", 0.1), ("2", "fine", 0.1)];
        push(&helper, &table, 1, &spans);
        helper.retire_table(&table);
        helper.resume_table(with_status(changed, "broken"), 1);

        let (home, table) = registry(schema().series());
        let table = home.replace_table(&table, with_status(schema(), "failed"), 0);
        push(&home, &table, 1, &[("a", "fills the limit", 0.1)]);
        home.add_increments(&take(&helper, 1, 0), 1);
        let written = collect(&home, 2);
        let overflow =
            |status| written.last(&format!("calls_total{{metric_overflow=true,v={status}}}"));
        assert_eq!([overflow("failed"), overflow("ok")], [Some(1.0), Some(2.0)]);
    }
}

#[test]
fn late_counts_for_a_restored_table_keep_their_status_at_the_limit() {
    let with_status = || schema().keeping_status("v", "error", &["ok"]);
    let (former, table) = helper(with_status());
    push(&former, &table, 1, &[("ok", "ok", 0.1)]);
    let home = take(&former, 1, 0);
    let limits = Limits {
        max_active_series: 1,
        ..Limits::default()
    };
    home.set_limits(limits);
    // The second helper has the error in an overflow series of its own.
    for limits in [Limits::default(), limits] {
        let helper = Registry::for_increments(limits, 1);
        push(
            &helper,
            &helper.add_table(with_status()),
            1,
            &[("error", "error", 0.1)],
        );
        home.add_increments(&take(&helper, 1, 0), 1);
    }
    let written = collect(&home, 2);
    for labels in ["v=error", "metric_overflow=true,v=error"] {
        assert_eq!(
            written.before_end(&format!("calls_total{{{labels}}}")),
            [0.0, 1.0]
        );
    }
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

/// Returns the values of the series of the histogram, by the rest of their names.
fn latency(written: &Written) -> Vec<(&str, f64)> {
    let values = written.values().into_iter();
    let values = values.filter_map(|(id, value)| Some((id.strip_prefix("latency_")?, value)));
    values.collect()
}

const SPANS: [(&str, &str, f64); 3] = [("a", "a", 0.125), ("a", "a", 0.75), ("a", "a", 4.0)];

#[test]
fn histogram_with_more_bounds_is_added_exactly() {
    let (direct, table) = registry(0);
    push(&direct, &table, 1, &SPANS);
    let want = collect(&direct, 2);
    let (helper, table) = helper(schema_with(vec![0.25, 0.5, 0.8, 1.0, 2.0]));
    push(&helper, &table, 1, &SPANS);
    let increments = take(&helper, 1, 0);
    let (home, _table) = registry(0);
    let added = home.add_increments(&increments, 1);
    assert_eq!(added, AddedIncrements::default());
    let written = collect(&home, 2);
    assert_eq!(written.values(), want.values());
    assert_eq!(written.exemplars, want.exemplars);
}

#[test]
fn histogram_with_fewer_bounds_counts_only_in_buckets_that_are_certain() {
    let home = Registry::new(Limits::default(), 1);
    let _table = home.add_table(schema_with(vec![0.25, 0.5, 0.8, 1.0]));
    let (helper, table) = helper(schema());
    push(&helper, &table, 1, &SPANS);
    let added = home.add_increments(&take(&helper, 1, 0), 1);
    assert_eq!(added, AddedIncrements::default());
    let written = collect(&home, 2);
    let want = [
        ("bucket{v=a,le=+Inf}", 3.0),
        ("bucket{v=a,le=0.25}", 0.0),
        ("bucket{v=a,le=0.5}", 1.0),
        ("bucket{v=a,le=0.8}", 1.0),
        ("bucket{v=a,le=1}", 2.0),
        ("count{v=a}", 3.0),
        ("sum{v=a}", 4.875),
    ];
    assert_eq!(latency(&written), want);
    // An exemplar has its exact value.
    let exemplar = written.exemplars["latency_bucket{v=a,le=0.25}"];
    assert_eq!(exemplar.value, 0.125);
}

#[test]
fn series_of_a_snapshot_with_many_blocks_are_counted_without_restoring_it() {
    let (helper, table) = helper(schema());
    for number in 0..2_000 {
        let name = format!("{number:x<500}");
        push(&helper, &table, 1_000, &[(&name, &name, 0.1)]);
    }
    let header = SnapshotHeader {
        tenant: TenantId::single(),
        saved_ms: 1_000,
        last_sample_ms: 0,
        labelling: 0,
    };
    let mut bytes = Vec::new();
    helper.take_increments(&header, 0, &mut bytes).unwrap();
    let counted = Snapshot::open(&bytes[..]).unwrap().count_series().unwrap();
    assert_eq!(counted, 2_000 * schema().series());
}
