//! Tables that are retired or replaced when a tenant's settings change.

use spanmill_registry::Scraped;

use super::*;

/// Another zero sample would make a destination count the total again.
#[test]
fn series_continues_if_the_clock_is_behind_its_start() {
    let (registry, table) = registry(0);
    push(&registry, &table, 100_000, &[("a", "a", 0.1)]);
    collect(&registry, 100_000);
    let _table = registry.replace_table(&table, schema_with(vec![1.0]), 90_000);
    assert_eq!(
        collect(&registry, 110_000).series["calls_total{v=a}"].len(),
        1
    );
}

#[test]
fn retired_table_ends_and_another_may_have_its_names() {
    let (registry, table) = registry(0);
    push(&registry, &table, 1, &[("a", "a", 0.1)]);
    collect(&registry, 2);
    registry.retire_table(&table);
    let next = registry.add_table(schema());
    push(&registry, &next, 3, &[("b", "b", 0.1)]);
    assert_eq!(scrape(&registry, 3).series.len(), 7);
    let written = collect(&registry, 4);
    assert_eq!(written.before_end("calls_total{v=a}"), [1.0]);
    assert_eq!(collect(&registry, 5).last("calls_total{v=b}"), Some(1.0));
    assert_eq!(registry.stats().active.series, 7);
}

/// A series must not end and start at the same time.
#[test]
fn table_that_is_restored_before_a_collection_continues() {
    let (registry, table) = registry(0);
    push(&registry, &table, 1, &[("a", "a", 0.1)]);
    collect(&registry, 2);
    registry.retire_table(&table);
    let next = registry.resume_table(schema(), 3);
    push(&registry, &next, 3, &[("a", "a", 0.1)]);
    let written = collect(&registry, 4);
    assert_eq!(written.series["calls_total{v=a}"].len(), 1);
    assert_eq!(written.last("calls_total{v=a}"), Some(2.0));
    // Ended series do not come back.
    registry.retire_table(&next);
    assert_eq!(collect(&registry, 5).before_end("calls_total{v=a}"), [2.0]);
    let last = registry.resume_table(schema(), 6);
    push(&registry, &last, 6, &[("a", "a", 0.1)]);
    assert_eq!(collect(&registry, 7).last("calls_total{v=a}"), Some(1.0));
}

/// When the metrics of a table change, those that stay the same continue, and the others end.
#[test]
fn replaced_table_continues_unchanged_metrics() {
    let (registry, table) = registry(14);
    push(&registry, &table, 1, &[("a", "a", 0.1), ("b", "b", 0.1)]);
    collect(&registry, 2);
    let bounds = vec![0.5, 2.0];
    let changed = Schema::new([
        Metric {
            name: "calls_total".to_owned(),
            help: "help",
            unit: "",
            kind: MetricKind::Counter,
            sparse: false,
        },
        Metric {
            name: "latency".to_owned(),
            help: "help",
            unit: "",
            kind: MetricKind::ClassicHistogram { bounds },
            sparse: false,
        },
    ]);
    let next = registry.replace_table(&table, changed, 3);
    push(&registry, &table, 3, &[("a", "a", 0.1)]); // Was under way.
    push(&registry, &next, 4, &[("a", "a", 0.7)]);
    let written = collect(&registry, 5);
    assert_eq!(written.last("calls_total{v=a}"), Some(4.0 - 1.0));
    assert_eq!(written.series["calls_total{v=a}"].len(), 1); // No zero again.
    assert_eq!(written.last("calls_total{v=b}"), Some(1.0));
    assert_eq!(written.before_end("size_total{v=a}"), [200.0]);
    assert!(written.series["latency_bucket{v=a,le=1}"][0].is_stale());
    for (series, want) in [("_bucket{v=a,le=0.5}", 2.0), ("_bucket{v=a,le=2}", 3.0)]
        .into_iter()
        .chain([("_count{v=a}", 3.0), ("_bucket{v=a,le=+Inf}", 3.0)])
    {
        let points = &written.series[&format!("latency{series}")];
        assert_eq!(points.len(), 1, "{series}");
        assert_eq!(points[0].value, want, "{series}");
    }
    assert_eq!(registry.stats().active.series, 12);
    assert_eq!(collect(&registry, 6).series.len(), 12);
}

/// Settings are changed and changed back before a collection. A destination accepts only one sample of
/// a series for each timestamp.
#[test]
fn series_missing_in_an_intermediate_table_are_written_once() {
    let (registry, table) = registry(14);
    push(&registry, &table, 1, &[("a", "a", 0.1)]);
    collect(&registry, 2);
    let between = registry.replace_table(&table, calls(), 3);
    let next = registry.replace_table(&between, schema(), 4);
    push(&registry, &next, 5, &[("a", "a", 0.1)]);
    assert_eq!(collect(&registry, 6).before_end("size_total{v=a}"), [100.0]);
    let written = collect(&registry, 9);
    assert_eq!(written.last("calls_total{v=a}"), Some(2.0));
    // The series starts again, because it was not counted in between.
    let sizes: Vec<f64> = written.series["size_total{v=a}"]
        .iter()
        .map(|p| p.value)
        .collect();
    assert_eq!(sizes[0], 0.0);
    assert_eq!(sizes.len(), 2);
}

/// The settings are changed once more, so that the final ones do not have these series.
#[test]
fn series_of_an_intermediate_table_end_once() {
    let (registry, table) = registry(14);
    push(&registry, &table, 1, &[("a", "a", 0.1)]);
    collect(&registry, 2);
    let off = registry.replace_table(&table, calls(), 3);
    let on = registry.replace_table(&off, schema(), 4);
    let off = registry.replace_table(&on, calls(), 5);
    push(&registry, &off, 6, &[("a", "a", 0.1)]);
    let written = collect(&registry, 7);
    assert_eq!(written.last("calls_total{v=a}"), Some(2.0));
    assert_eq!(written.before_end("size_total{v=a}"), [100.0]);
    let next = collect(&registry, 8);
    assert_eq!(next.values(), BTreeMap::from([("calls_total{v=a}", 2.0)]));
}

#[test]
fn replacing_a_table_does_not_postpone_the_end_of_idle_series() {
    let (registry, table) = registry(14);
    push(&registry, &table, 1_000, &[("a", "a", 0.1)]);
    collect(&registry, 2_000);
    registry.replace_table(&table, schema_with(vec![0.5]), 50_000);
    assert_eq!(
        collect(&registry, 60_000).last("calls_total{v=a}"),
        Some(1.0)
    );
    assert!(collect(&registry, 62_001).series["calls_total{v=a}"][0].is_stale());
}

/// With more buckets, fewer label sets fit under the limit.
#[test]
fn label_set_that_does_not_fit_into_the_new_table_ends_with_its_total() {
    let (registry, table) = registry(14);
    for (raw, count) in [("a", 3), ("b", 5), ("over", 1)] {
        push(&registry, &table, 1, &vec![(raw, raw, 0.1); count]);
    }
    collect(&registry, 2);
    let changed = schema_with(vec![0.5, 1.0, 2.0, 3.0]);
    let next = registry.replace_table(&table, changed, 3);
    push(&registry, &next, 4, &[("b", "b", 0.1)]);
    let written = collect(&registry, 5);
    let over = &written.series["calls_total{metric_overflow=true}"];
    assert_eq!((over.len(), over[0].value), (1, 2.0));
    assert_eq!(written.last("calls_total{v=a}"), Some(3.0));
    for gone in ["calls_total{v=b}", "latency_bucket{v=b,le=0.5}"] {
        assert_eq!(written.before_end(gone), [5.0], "{gone}");
    }
    assert_eq!(registry.stats().active.series, 9 + 2);
    assert!(
        !collect(&registry, 6)
            .series
            .contains_key("calls_total{v=b}")
    );
}

#[test]
fn replaced_gauge_has_no_value_under_its_new_name_before_it_is_set() {
    let gauge = |name: &str| {
        Schema::new([Metric {
            name: name.to_owned(),
            help: "help",
            unit: "",
            kind: MetricKind::Gauge,
            sparse: false,
        }])
    };
    let registry = Registry::new(Limits::default(), 1);
    let table = registry.add_table(gauge("hosts"));
    let mut set = update("a", 0.0);
    set.values[0] = 1.0;
    registry.apply(&table, &[set], 1, |_, _| Ok(()));
    collect(&registry, 2);
    registry.replace_table(&table, gauge("machines"), 3);
    let written = collect(&registry, 4);
    assert_eq!(written.before_end("hosts{}"), [1.0]);
    assert_eq!(written.series.len(), 1, "{:?}", written.series);
}

#[test]
fn metric_that_moves_to_another_table_ends_before_it_starts_again() {
    let (registry, table) = registry(0);
    push(&registry, &table, 1, &[("a", "a", 0.1), ("a", "a", 0.1)]);
    collect(&registry, 2);
    let without_calls = Schema::new(schema().metrics().skip(1).cloned());
    registry.replace_table(&table, without_calls, 3);
    let of_calls = registry.resume_table(calls(), 3);
    push(&registry, &of_calls, 3, &[("a", "a", 0.1)]);
    let written = collect(&registry, 4);
    assert_eq!(written.before_end("calls_total{v=a}"), [2.0]);
    assert_eq!(written.last("latency_count{v=a}"), Some(2.0));
    let points = &collect(&registry, 6).series["calls_total{v=a}"];
    let values: Vec<_> = points.iter().map(|point| point.value).collect();
    assert_eq!(values, [0.0, 1.0]);
}

#[test]
fn table_with_the_metrics_of_two_retired_ones_continues_the_histogram() {
    let (registry, table) = registry(0);
    let without_calls = Schema::new(schema().metrics().skip(1).cloned());
    let of_spans = registry.replace_table(&table, without_calls, 1);
    let of_calls = registry.resume_table(calls(), 1);
    for table in [&of_spans, &of_calls] {
        push(&registry, table, 1, &[("a", "a", 0.1)]);
        registry.retire_table(table);
    }
    registry.resume_table(schema(), 2);
    let written = scrape(&registry, 3);
    assert_eq!(written.last("latency_count{v=a}"), Some(1.0));
}

#[test]
fn series_that_ends_before_its_first_collection_gets_zero_value_and_marker() {
    let (registry, table) = registry(0);
    push(&registry, &table, 1, &[("a", "a", 0.1)]);
    registry.retire_table(&table);
    assert_eq!(
        collect(&registry, 5).before_end("calls_total{v=a}"),
        [0.0, 1.0]
    );
}

/// Earlier versions accepted weights that make a counter ignore further spans.
#[test]
fn counter_that_is_too_large_to_count_begins_again() {
    let (registry, table) = registry(0);
    let mut huge = update("a", 0.1);
    huge.values[0] = 2_f64.powi(62);
    registry.apply(&table, &[huge], 1, |_, labels| {
        labels.push("v", "a");
        Ok(())
    });
    assert_eq!(
        collect(&registry, 5).before_end("calls_total{v=a}"),
        [0.0, 2_f64.powi(62)]
    );
    push(&registry, &table, 6, &[("a", "a", 0.1)]);
    assert_eq!(collect(&registry, 9).last("calls_total{v=a}"), Some(1.0));
}

#[test]
fn at_most_16_entries_of_a_label_set_wait_for_a_scraper() {
    let (registry, mut table) = registry(0);
    registry.note_scraped(Some(Scraped {
        round: 0,
        counted_before_ms: 0,
        started_until_ms: 0,
    }));
    for life in 1..=20 {
        let now_ms = life * 10_000;
        push(&registry, &table, now_ms, &[("a", "a", 0.1)]);
        registry.retire_table(&table);
        collect(&registry, now_ms + 2_000);
        table = registry.resume_table(schema(), now_ms + 3_000);
    }
    assert_eq!(registry.unscraped_depth(), 16);
}
