use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use model::{Exemplar, HistogramSample, LabelSet, Point, SampleSink, Series};
use proptest::prelude::*;

use crate::schema::tests::spans;
use crate::{
    Baseline, Collection, KeyHasher, Limits, MAX_METRICS, Metric, MetricKind, NativeBuckets,
    Registry, Schema, TableId, Update,
};

struct NoSamples;

impl SampleSink for NoSamples {
    fn label_set(&mut self, _: LabelSet<'_>) {}

    fn series(&mut self, _: Series<'_>, _: &[Point], _: Option<Exemplar>) {}

    fn histogram(&mut self, _: &str, _: &[HistogramSample<'_>], _: &[Exemplar]) {}
}

/// Ends all series, and frees the slots of those that had ended before.
fn end_series(registry: &Registry, now_ms: i64) {
    let collection = Collection {
        now_ms,
        zero_ms: now_ms - 2,
        exemplars_from_ms: 0,
        idle_since_ms: 0,
        consumers: &[],
    };
    registry.collect_last(collection, &mut NoSamples);
}

fn push(registry: &Registry, table: &TableId, now_ms: i64, name: &str, seconds: f64) {
    push_weighted(registry, table, now_ms, name, (seconds, 1.0));
}

fn push_weighted(
    registry: &Registry,
    table: &TableId,
    now_ms: i64,
    name: &str,
    (value, weight): (f64, f64),
) {
    let mut values = [f64::NAN; MAX_METRICS];
    for (place, value) in values.iter_mut().zip([weight, value, 100.0]) {
        *place = value;
    }
    let update = Update {
        key: KeyHasher::new().key(name.as_bytes()),
        weight,
        spans: 1,
        is_sampled: false,
        order: 0,
        values,
        trace_id: [7; 16],
        timestamp_ms: now_ms,
    };
    registry.apply(table, &[update], now_ms, |_, labels| {
        labels.push("name", name);
        Ok(())
    });
}

/// Returns the calls by name since a baseline.
fn calls(
    registry: &Registry,
    table: &TableId,
    since: &Baseline,
    now_ms: i64,
) -> BTreeMap<String, f64> {
    let mut calls = BTreeMap::new();
    registry.increases(table, since, now_ms, |increase| {
        let name = increase.labels.get("name").unwrap_or("overflow");
        calls.insert(name.to_owned(), increase.count(0));
    });
    calls
}

#[test]
fn increase_counts_updates_after_the_baseline() {
    let registry = Registry::new(Limits::default(), 1);
    let table = registry.add_table(spans());
    push(&registry, &table, 10, "old", 0.3);
    let mark = registry.baseline(&[&table], 20);
    push(&registry, &table, 20, "same millisecond", 0.3);
    for seconds in [0.3, 0.7, 3.0] {
        push(&registry, &table, 30, "old", seconds);
    }
    push(&registry, &table, 30, "new", 0.3);
    let want = [("new", 1.0), ("old", 3.0), ("same millisecond", 1.0)];
    let want = want.map(|(name, calls)| (name.to_owned(), calls));
    assert_eq!(calls(&registry, &table, &mark, 40), BTreeMap::from(want));

    let mut buckets = Vec::new();
    registry.increases(&table, &mark, 40, |increase| {
        if increase.labels.get("name") == Some("old") {
            assert_eq!(
                (increase.count(1), increase.sum(1), increase.sum(0)),
                (3.0, 4.0, 0.0)
            );
            buckets = increase.buckets(1).collect();
        }
    });
    assert_eq!(buckets, [(0.5, 1.0), (1.0, 1.0), (f64::INFINITY, 1.0)]);
    let mut slowest = Vec::new();
    registry.highest_exemplars(&table, 1, 40, |labels, exemplar| {
        slowest.push((labels.get("name") == Some("old"), exemplar.value));
    });
    assert_eq!(slowest, [(true, 3.0), (false, 0.3), (false, 0.3)]);
}

#[test]
fn table_without_a_baseline_counts_only_later_label_sets() {
    let registry = Registry::new(Limits::default(), 1);
    let table = registry.add_table(spans());
    push(&registry, &table, 10, "old", 0.3);
    let mark = registry.baseline(&[], 20);
    push(&registry, &table, 30, "old", 0.3);
    push(&registry, &table, 30, "new", 0.3);
    let calls = calls(&registry, &table, &mark, 40);
    assert_eq!((calls["old"], calls["new"]), (0.0, 1.0));
}

#[test]
fn native_histograms_are_read_from_a_millisecond_to_a_minute() {
    for (factor, unit, second) in [
        (1.1, "seconds", 1.0),
        (2.0, "seconds", 1.0),
        (16.0, "seconds", 1.0),
        (1.1, "milliseconds", 1024.0),
    ] {
        let registry = Registry::new(Limits::default(), 1);
        let metric = |name: &str, kind| Metric {
            name: name.to_owned(),
            help: "help",
            unit,
            kind,
            sparse: false,
        };
        let buckets = NativeBuckets::new(factor, 100, Duration::ZERO);
        let table = registry.add_table(Schema::new([
            metric("calls_total", MetricKind::Counter),
            metric("latency", MetricKind::NativeHistogram { buckets }),
        ]));
        let mark = registry.baseline(&[&table], 0);
        for seconds in [0.0, 0.95, 1e6] {
            push(&registry, &table, 10, "a", seconds * second);
        }
        let mut found = Vec::new();
        registry.increases(&table, &mark, 20, |increase| {
            found = increase
                .buckets(1)
                .filter(|(_, count)| *count > 0.0)
                .collect();
        });
        let smallest = (2.0_f64).powi(-10) * second;
        assert_eq!(
            found,
            [(smallest, 1.0), (second, 1.0), (f64::INFINITY, 1.0)],
            "{factor} {unit}"
        );
    }
}

#[test]
fn ended_label_sets_are_limited_in_bytes_and_do_not_add_to_the_size() {
    let registry = Registry::new(Limits::default(), 1);
    let table = registry.add_table(spans());
    let baseline = registry.baseline(&[&table], 10);
    for number in 0..3_000 {
        push(&registry, &table, 20, &format!("{number:01000}"), 1.0);
    }
    end_series(&registry, 30);
    let mut kept = 0;
    registry.increases(&table, &baseline, 40, |_| kept += 1);
    // 2 MiB, of which each takes a little more than its name.
    assert!((1_500..2_000).contains(&kept), "{kept}");
    assert_eq!(baseline.size(), 0);
}

fn native_table(registry: &Registry, buckets: NativeBuckets) -> TableId {
    let metric = |name: &str, kind| Metric {
        name: name.to_owned(),
        help: "help",
        unit: "seconds",
        kind,
        sparse: false,
    };
    registry.add_table(Schema::new([
        metric("calls_total", MetricKind::Counter),
        metric("latency", MetricKind::NativeHistogram { buckets }),
    ]))
}

/// Returns `histogram_quantile` of Prometheus for a native histogram of some values: exponential within a bucket.
fn exponential_quantile(values: &[f64], schema: i32, quantile: f64) -> f64 {
    let per_octave = f64::from(schema).exp2();
    let mut keys = Vec::from_iter(values.iter().map(|it| (it.log2() * per_octave).ceil()));
    keys.sort_by(f64::total_cmp);
    let rank = quantile * keys.len() as f64;
    let key = keys[rank.ceil() as usize - 1];
    let [below, to] = [key - 1.0, key].map(|end| keys.partition_point(|it| *it <= end) as f64);
    ((key - 1.0 + (rank - below) / (to - below)) / per_octave).exp2()
}

proptest! {
    /// forall durations and schemas, also if the buckets widen after the baseline: linear interpolation in the narrow
    /// buckets is within 10 % of Prometheus, and nothing from before the baseline is counted.
    #[test]
    fn quantiles_of_native_histograms_are_close_to_those_of_prometheus(
        powers in prop::collection::vec(-7.9..3.9_f64, 2..40),
        (earlier, most_buckets) in (0_usize..20, 8_u32..40),
        initial_schema in -1..7_i32,
        quantile in 0.01..0.999_f64,
    ) {
        let values = Vec::from_iter(powers.iter().map(|it| it.exp2()));
        let (before, after) = values.split_at(earlier.min(values.len() - 1));
        let factor = f64::from(-initial_schema).exp2().exp2() * 1.000_1;
        let registry = Registry::new(Limits::default(), 1);
        let table = native_table(&registry, NativeBuckets::new(factor, most_buckets, Duration::MAX));
        before.iter().for_each(|value| push(&registry, &table, 10, "a", *value));
        let mark = registry.baseline(&[&table], 20);
        after.iter().for_each(|value| push(&registry, &table, 30, "a", *value));
        let fits = |schema: &i32| {
            let key = |power: &f64| (power * f64::from(*schema).exp2()).ceil() as i32;
            BTreeSet::from_iter(powers.iter().map(key)).len() <= most_buckets as usize
        };
        let schema = (-4..=initial_schema).rev().find(fits).unwrap();
        let (mut narrow, mut counts) = (Vec::new(), [0.0; 3]);
        registry.increases(&table, &mark, 40, |row| {
            narrow = row.narrow_buckets(1).collect();
            counts = [row.count(1), row.buckets(1).map(|it| it.1).sum(), narrow.iter().map(|it| it.1).sum()];
        });
        prop_assert_eq!(counts, [after.len() as f64; 3]);
        let (mut lower, mut rank) = (0.0, quantile * after.len() as f64);
        for (upper, count) in narrow {
            if rank <= count {
                lower += (upper - lower) * rank / count;
                break;
            }
            (lower, rank) = (upper, rank - count);
        }
        let want = exponential_quantile(after, schema, quantile);
        prop_assert!((lower / want - 1.0).abs() < 0.1, "{lower} instead of {want}");
    }

    /// forall spans of any scale, and ends of series between them: the increases are those of the spans after the baseline.
    #[test]
    fn increase_is_exact_at_any_scale(
        // Powers of two, so that all sums are exact in any order.
        powers in prop::collection::vec((0_usize..3, -6_i32..10, 0_i32..30, -5_i32..3), 1..20),
        earlier in 0_usize..20,
    ) {
        let registry = Registry::new(Limits::default(), 1);
        let table = registry.add_table(spans());
        let names = ["a", "b", "c"];
        let (before, after) = powers.split_at(earlier.min(powers.len()));
        let add = |(name, value, weight, ends): (usize, i32, i32, i32), now_ms: i64| {
            let span = (2.0_f64.powi(value), 2.0_f64.powi(weight));
            push_weighted(&registry, &table, now_ms, names[name], span);
            (0..ends).for_each(|_| end_series(&registry, now_ms));
            span
        };
        let mut want = BTreeMap::new();
        for span in before {
            add(*span, 10);
            want.insert(names[span.0].to_owned(), [0.0_f64; 3]);
        }
        let mark = registry.baseline(&[&table], 20);
        for span in after {
            let (value, weight) = add(*span, 30);
            let totals = want.entry(names[span.0].to_owned()).or_insert([0.0; 3]);
            *totals = [totals[0] + weight, totals[1] + weight, totals[2] + value * weight];
        }
        let mut got: BTreeMap<_, _> = want.keys().map(|name| (name.clone(), [0.0_f64; 3])).collect();
        registry.increases(&table, &mark, 40, |increase| {
            let name = increase.labels.get("name").unwrap().to_owned();
            let totals = got.entry(name).or_insert([0.0; 3]);
            *totals = [totals[0] + increase.count(0), totals[1] + increase.count(1), totals[2] + increase.sum(1)];
        });
        prop_assert_eq!(got, want);
    }
}
