//! Exemplars of series.

use super::*;

#[test]
fn last_exemplar_of_a_bucket_is_sent_once() {
    let (registry, table) = registry(0);
    let id = "latency_bucket{v=a,le=0.5}";
    push(&registry, &table, 1, &[("a", "a", 0.1), ("a", "a", 0.2)]);
    let written = collect(&registry, 2);
    assert_eq!(
        (written.exemplars.len(), written.exemplars[id].value),
        (1, 0.2)
    );
    assert!(collect(&registry, 3).exemplars.is_empty());
    push(&registry, &table, 4, &[("a", "a", 0.3)]);
    assert_eq!(scrape(&registry, 5).exemplars[id].value, 0.3);
    assert_eq!(collect(&registry, 6).exemplars[id].value, 0.3);
}

/// A lane finds the exemplars of the first 64 cells of a row by their position, and others in a list.
#[test]
fn later_span_replaces_only_the_exemplar_of_its_own_series_and_bucket() {
    let (registry, _) = registry(0);
    let table = registry.add_table(schema_with((1..=100).map(f64::from).collect()));
    let places = [("a", 1.0), ("b", 1.0), ("a", 2.0), ("a", 99.0), ("b", 99.0)];
    for below in [0.5, 0.25] {
        let spans = places.map(|(value, le)| (value, value, le - below));
        push(&registry, &table, 1, &spans);
    }
    let exemplars = collect(&registry, 2).exemplars.into_iter();
    let got: BTreeMap<_, _> = exemplars.map(|(id, it)| (id, it.value)).collect();
    let want =
        places.map(|(value, le)| (format!("latency_bucket{{v={value},le={le}}}"), le - 0.25));
    assert_eq!(got, want.into());
}

/// Two Prometheus servers scrape the same endpoint.
#[test]
fn exemplar_is_in_every_scrape_until_two_more_collections() {
    let (registry, table) = registry(0);
    push(&registry, &table, 1, &[("a", "a", 0.1)]);
    let collect = |now_ms| {
        let collection = Collection {
            now_ms,
            zero_ms: now_ms - 1,
            exemplars_from_ms: 0,
            idle_since_ms: 0,
            consumers: &[Consumer::Scrape],
        };
        registry.collect(collection, &mut Written::default());
    };
    collect(2);
    for now_ms in [3, 4] {
        assert_eq!(scrape(&registry, now_ms).exemplars.len(), 1);
    }
    collect(5);
    assert_eq!(scrape(&registry, 6).exemplars.len(), 1);
    collect(7);
    assert!(scrape(&registry, 8).exemplars.is_empty());

    push(&registry, &table, 9, &[("a", "a", 0.1)]);
    registry.mark_exemplars_as_scraped(10);
    collect(11);
    collect(12);
    assert!(scrape(&registry, 13).exemplars.is_empty());
}

/// A span may end slightly in the future, but its exemplar must not be later than the sample.
#[test]
fn exemplar_is_never_later_than_its_sample() {
    let (registry, table) = registry(0);
    let mut ahead = update("a", 0.1);
    ahead.timestamp_ms = 9_000;
    registry.apply(&table, &[ahead, update("b", 5.0)], 1, |_, _| Ok(()));
    let written = collect(&registry, 4_000);
    let times = written.exemplars.values();
    let times: Vec<_> = times.map(|exemplar| exemplar.timestamp_ms).collect();
    assert_eq!(times, [5, 4_000]);
}

#[test]
fn exemplar_of_a_late_span_has_the_time_of_its_sample() {
    for (end_ms, want) in [(5, 4_000), (3_000, 4_000), (3_001, 3_001), (4_000, 4_000)] {
        let (registry, table) = registry(0);
        let mut span = update("a", 0.1);
        span.timestamp_ms = end_ms;
        registry.apply(&table, &[span], 3_500, |_, _| Ok(()));
        let collection = Collection {
            now_ms: 4_000,
            zero_ms: 3_999,
            exemplars_from_ms: 3_001,
            idle_since_ms: 0,
            consumers: &[Consumer::RemoteWrite],
        };
        let mut written = Written::default();
        registry.collect(collection, &mut written);
        let times = written.exemplars.values().map(|it| it.timestamp_ms);
        assert_eq!(times.collect::<Vec<_>>(), [want], "{end_ms}");
    }
}

#[test]
fn span_without_a_trace_id_gives_no_exemplar() {
    let (registry, table) = registry(0);
    let mut anonymous = update("a", 0.1);
    anonymous.trace_id = [0; 16];
    registry.apply(&table, &[anonymous], 1, |_, _| Ok(()));
    assert!(collect(&registry, 2).exemplars.is_empty());
}

#[test]
fn busy_lane_keeps_its_exemplars_except_for_sampled_traces() {
    let (registry, table) = registry(0);
    let id = "latency_bucket{v=a,le=0.5}";
    let busy = vec![("a", "a", 0.1); 5_000];
    push(&registry, &table, 1, &busy);
    push(&registry, &table, 1, &[("a", "a", 0.2), ("a", "a", 5.0)]);
    let written = collect(&registry, 2);
    assert_eq!(
        (written.exemplars.len(), written.exemplars[id].value),
        (2, 0.1)
    );

    push(&registry, &table, 3, &busy);
    let mut sampled = update("a", 0.3);
    sampled.is_sampled = true;
    registry.apply(&table, &[sampled], 3, |_, _| Ok(()));
    assert_eq!(collect(&registry, 4).exemplars[id].value, 0.3);
}

#[test]
fn limit_keeps_the_exemplars_of_the_highest_buckets() {
    let values = |written: Written| -> Vec<f64> {
        let mut values: Vec<_> = written.exemplars.values().map(|e| e.value).collect();
        values.sort_by(f64::total_cmp);
        values
    };
    for (limit, want) in [(0, &[][..]), (2, &[0.7, 5.0]), (3, &[0.1, 0.7, 5.0])] {
        let (registry, table) = registry(0);
        let table = registry.replace_table(&table, schema().limiting_exemplars(limit), 1);
        let spans = [("a", "a", 0.1), ("a", "a", 0.7), ("a", "a", 5.0)];
        push(&registry, &table, 1, &spans);
        assert_eq!(values(scrape(&registry, 2)), want);
        assert_eq!(values(collect(&registry, 3)), want);
        // Exemplars that were sent do not take the place of a new one.
        push(&registry, &table, 4, &[("a", "a", 0.2)]);
        assert_eq!(values(collect(&registry, 5)), [0.2][..limit.min(1)]);
    }
}
