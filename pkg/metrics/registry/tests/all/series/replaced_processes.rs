//! A series of an info metric ends when another one of the same process has replaced it.

use proptest::test_runner::RngSeed;

use super::*;

/// The instance of a series, and the seconds in which it gets spans.
type Traffic<'a> = (&'a str, &'a dyn Fn(i64) -> bool);

/// Collects every second for 150 seconds. Returns the seconds in which each series has ended.
fn ends(traffic: [Traffic<'_>; 2], uses_helper: bool) -> [Vec<i64>; 2] {
    let schema = Schema::new([Metric {
        name: "info".to_owned(),
        help: "help",
        unit: "",
        kind: MetricKind::Gauge,
        sparse: false,
    }])
    .describing_processes(&["instance"]);
    let home = Registry::new(Limits::default(), 1);
    let helper = Registry::for_increments(Limits::default(), 1);
    let tables = [&home, &helper].map(|it| (it, it.add_table(schema.clone())));
    let (registry, table) = &tables[usize::from(uses_helper)];
    let mut ends = [Vec::new(), Vec::new()];
    for second in 0..150 {
        let now_ms = 1_000_000 + second * 1_000;
        for (version, (instance, has_spans)) in ["0", "1"].into_iter().zip(traffic) {
            if has_spans(second) {
                let update = Update::info(KeyHasher::new().key(version.as_bytes()));
                registry.apply(table, &[update], now_ms, |_, labels| {
                    if !instance.is_empty() {
                        labels.push("instance", instance);
                    }
                    labels.push("version", version);
                    Ok(())
                });
            }
        }
        home.add_increments(&increments::take(&helper, now_ms, 0), now_ms);
        for (id, points) in collect(&home, now_ms).series {
            if points.last().unwrap().is_stale() {
                ends[usize::from(id.contains("version=1"))].push(second);
            }
        }
    }
    ends
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 32,
        rng_seed: RngSeed::Fixed(1),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn forall_deploys_only_the_old_series_of_the_same_instance_ends_early(
        last_old in 10..25_i64,
        first_new in 10..25_i64,
        uses_helper: bool,
    ) {
        let (old, new) = (|second| second <= last_old, |second| second >= first_new);
        let replaced = last_old.max(first_new) + 20 + 2 * (last_old - first_new).max(0);
        let idle = last_old + 61;
        for (a, b, end) in [("a", "a", replaced), ("a", "b", idle), ("", "", idle)] {
            prop_assert_eq!(ends([(a, &old), (b, &new)], uses_helper), [vec![end], vec![]]);
        }
    }

    #[test]
    fn forall_rollbacks_the_withdrawn_series_ends_early(
        first in 1..20_i64,
        seconds in 0..15_i64,
        keeps_running: bool,
        uses_helper: bool,
    ) {
        let new = |second| (first..=first + seconds).contains(&second);
        let old = |second| keeps_running || !new(second);
        let replaced = first + seconds + 20 + 2 * seconds;
        prop_assert_eq!(ends([("a", &old), ("a", &new)], uses_helper), [vec![], vec![replaced]]);
    }

    #[test]
    fn forall_quiet_series_beside_an_older_one_it_ends_at_most_once(
        pause in 21..60_i64,
        start in 0..30_i64,
        uses_helper: bool,
    ) {
        let quiet = |second: i64| second >= start && (second - start) % pause == 0;
        let ended = ends([("a", &|_| true), ("a", &quiet)], uses_helper);
        prop_assert_eq!(ended, [vec![], vec![start + 20]]);
    }

    #[test]
    fn forall_two_series_with_spans_both_stay_or_a_quiet_one_ends_once(
        pauses in [1..50_i64, 1..21_i64],
        start in 0..30_i64,
        uses_helper: bool,
    ) {
        let old = |second: i64| second % pauses[0] == 0;
        let new = |second: i64| second >= start && (second - start) % pauses[1] == 0;
        let [old, new] = ends([("a", &old), ("a", &new)], uses_helper);
        prop_assert!(old.len() <= usize::from(pauses[0] > 20) && new.is_empty(), "{old:?} {new:?}");
    }
}
