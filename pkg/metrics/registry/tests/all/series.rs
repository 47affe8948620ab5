//! Series: checks the samples that a registry writes for given updates.

use std::collections::BTreeMap;

use model::{
    Exemplar, HistogramSample, LabelSet, LabelSetBuf, Metadata, MetricType, Point, SampleSink,
    Series,
};
use proptest::prelude::*;
use spanmill_registry::{
    Applied, Collection, Consumer, InvalidLabels, KeyHasher, Limits, MAX_METRICS, Metric,
    MetricKind, Registry, Schema, TableId, Update,
};

mod difference;
mod exemplars;
mod increments;
mod replaced_processes;
mod replaced_tables;

/// All samples of a collection or scrape, by series.
#[derive(Default)]
struct Written {
    labels: String,
    series: BTreeMap<String, Vec<Point>>,
    exemplars: BTreeMap<String, Exemplar>,
}

impl SampleSink for Written {
    fn label_set(&mut self, labels: LabelSet<'_>) {
        self.labels = labels
            .iter()
            .map(|(name, value)| format!("{name}={value}"))
            .collect::<Vec<_>>()
            .join(",");
    }

    fn series(&mut self, series: Series<'_>, points: &[Point], exemplar: Option<Exemplar>) {
        let le = series.le.map(|le| format!(",le={le}")).unwrap_or_default();
        let id = format!("{}{{{}{le}}}", series.name, self.labels);
        if let Some(exemplar) = exemplar {
            self.exemplars.insert(id.clone(), exemplar);
        }
        let all = self.series.entry(id.clone()).or_default();
        all.extend(points);
        let is_in_order = all.is_sorted_by(|a, b| a.timestamp_ms < b.timestamp_ms);
        assert!(is_in_order, "{id} has {all:?}");
    }

    fn histogram(&mut self, name: &str, _: &[HistogramSample<'_>], _: &[Exemplar]) {
        unreachable!("{name} is not native");
    }
}

impl Written {
    fn last(&self, id: &str) -> Option<f64> {
        Some(self.series.get(id)?.last()?.value)
    }

    /// Returns the values of a series that ends, which come before its staleness marker.
    #[track_caller]
    fn before_end(&self, id: &str) -> Vec<f64> {
        let (marker, values) = self.series[id].split_last().unwrap();
        assert!(marker.is_stale(), "{id} does not end");
        values.iter().map(|point| point.value).collect()
    }

    fn values(&self) -> BTreeMap<&str, f64> {
        self.series
            .iter()
            .map(|(id, points)| (id.as_str(), points.last().unwrap().value))
            .collect()
    }
}

/// The type, help text and unit of a metric.
type OwnMetadata = (MetricType, String, String);

fn own(metadata: Metadata<'_>) -> OwnMetadata {
    (
        metadata.kind,
        metadata.help.to_owned(),
        metadata.unit.to_owned(),
    )
}

/// The metadata that the sink received for each series.
#[derive(Default)]
struct CollectedMetadata {
    metric: Option<OwnMetadata>,
    series: BTreeMap<String, OwnMetadata>,
}

impl SampleSink for CollectedMetadata {
    fn label_set(&mut self, _: LabelSet<'_>) {
        self.metric = None;
    }

    fn metric(&mut self, metadata: Metadata<'_>) {
        self.metric = Some(own(metadata));
    }

    fn series(&mut self, series: Series<'_>, _: &[Point], _: Option<Exemplar>) {
        self.series
            .insert(series.name.to_owned(), self.metric.clone().unwrap());
    }

    fn histogram(&mut self, name: &str, _: &[HistogramSample<'_>], _: &[Exemplar]) {
        unreachable!("{name} is not native");
    }
}

fn schema() -> Schema {
    schema_with(vec![0.5, 1.0])
}

fn calls() -> Schema {
    Schema::new([Metric {
        name: "calls_total".to_owned(),
        help: "help",
        unit: "",
        kind: MetricKind::Counter,
        sparse: false,
    }])
}

fn schema_with(bounds: Vec<f64>) -> Schema {
    let metric = |name: &str, kind| Metric {
        name: name.to_owned(),
        help: "help",
        unit: if name == "latency" { "seconds" } else { "" },
        kind,
        sparse: false,
    };
    Schema::new([
        metric("calls_total", MetricKind::Counter),
        metric("latency", MetricKind::ClassicHistogram { bounds }),
        metric("size_total", MetricKind::Counter),
    ])
}

/// Creates a registry with room for up to 100 series, and as many in the reserve. 0 is no limit.
fn registry(room: u64) -> (Registry, TableId) {
    let registry = Registry::new(
        Limits {
            max_active_series: 2 * room,
            ..Limits::default()
        },
        4,
    );
    let table = registry.add_table(schema());
    (registry, table)
}

fn update(raw: &str, latency: f64) -> Update {
    let mut values = [f64::NAN; MAX_METRICS];
    values[..3].copy_from_slice(&[1.0, latency, 100.0]);
    Update {
        key: KeyHasher::new().key(raw.as_bytes()),
        weight: 1.0,
        spans: 1,
        is_sampled: false,
        order: 0,
        values,
        trace_id: [7; 16],
        timestamp_ms: 5,
    }
}

/// Applies one update for each label value. Its raw value can differ from it.
fn push(registry: &Registry, table: &TableId, now_ms: i64, spans: &[(&str, &str, f64)]) -> Applied {
    let updates: Vec<Update> = spans.iter().map(|(raw, _, at)| update(raw, *at)).collect();
    registry.apply(table, &updates, now_ms, |index, labels| {
        if spans[index].1 == "invalid" {
            return Err(InvalidLabels);
        }
        labels.push("v", spans[index].1);
        Ok(())
    })
}

fn collect(registry: &Registry, now_ms: i64) -> Written {
    collect_into(registry, now_ms)
}

fn collect_into<S: SampleSink + Default>(registry: &Registry, now_ms: i64) -> S {
    let mut sink = S::default();
    registry.collect(
        Collection {
            now_ms,
            zero_ms: now_ms - 1_000,
            exemplars_from_ms: 0,
            idle_since_ms: now_ms - 60_000,
            consumers: &[Consumer::RemoteWrite],
        },
        &mut sink,
    );
    sink
}

fn scrape(registry: &Registry, now_ms: i64) -> Written {
    let mut written = Written::default();
    for family in registry.families(now_ms) {
        registry.walk(&family, now_ms, true, &mut written, |_| true);
    }
    written
}

#[test]
fn span_counts_in_every_metric_of_its_label_set() {
    let (registry, table) = registry(0);
    let applied = push(
        &registry,
        &table,
        100_000,
        &[("a", "a", 0.5), ("a", "a", 0.7), ("a", "a", 5.0)],
    );
    assert_eq!(applied.counted, 3);
    let written = collect(&registry, 100_000);
    assert_eq!(
        written.values(),
        BTreeMap::from([
            ("calls_total{v=a}", 3.0),
            ("latency_bucket{v=a,le=0.5}", 1.0),
            ("latency_bucket{v=a,le=1}", 2.0),
            ("latency_bucket{v=a,le=+Inf}", 3.0),
            ("latency_sum{v=a}", 6.2),
            ("latency_count{v=a}", 3.0),
            ("size_total{v=a}", 300.0),
        ])
    );
}

#[test]
fn metadata_of_a_series_stays_until_its_end() {
    let (registry, table) = registry(0);
    push(&registry, &table, 100_000, &[("a", "a", 0.5)]);
    let metadata = |kind, unit| Metadata {
        kind,
        help: "help",
        unit,
    };
    let counter = metadata(MetricType::Counter, "");
    let histogram = metadata(MetricType::Histogram, "seconds");
    let want = BTreeMap::from(
        [
            ("calls_total", counter),
            ("latency_bucket", histogram),
            ("latency_count", histogram),
            ("latency_sum", histogram),
            ("size_total", counter),
        ]
        .map(|(name, metadata)| (name.to_owned(), own(metadata))),
    );
    // The first collection has the last values, and the second the staleness markers.
    for now_ms in [100_000, 200_000] {
        let collected: CollectedMetadata = collect_into(&registry, now_ms);
        assert_eq!(collected.series, want, "{now_ms}");
    }
}

#[test]
fn weight_counts_in_the_histogram_and_values_as_they_are() {
    let (registry, table) = registry(0);
    let mut weighted = update("a", 0.7);
    weighted.weight = 2.5;
    registry.apply(&table, &[weighted], 1, |_, labels| {
        labels.push("v", "a");
        Ok(())
    });
    let written = collect(&registry, 100_000);
    assert_eq!(written.last("latency_count{v=a}"), Some(2.5));
    assert_eq!(written.last("latency_sum{v=a}"), Some(1.75));
    assert_eq!(written.last("calls_total{v=a}"), Some(1.0));
}

#[test]
fn first_value_comes_after_a_zero_and_later_ones_alone() {
    let (registry, table) = registry(0);
    push(&registry, &table, 90_000, &[("a", "a", 0.1)]);
    let first = collect(&registry, 100_000);
    for id in ["calls_total{v=a}", "latency_sum{v=a}"] {
        let zero = Point {
            timestamp_ms: 99_000,
            value: 0.0,
        };
        assert_eq!(first.series[id].len(), 2, "{id}");
        assert_eq!(first.series[id][0], zero, "{id}");
    }
    let second = collect(&registry, 115_000);
    assert_eq!(second.series["calls_total{v=a}"].len(), 1);
}

#[test]
fn raw_values_that_give_one_label_set_share_its_series() {
    let (registry, table) = registry(0);
    push(
        &registry,
        &table,
        1,
        &[("int 5", "5", 0.1), ("string 5", "5", 0.1)],
    );
    push(
        &registry,
        &table,
        2,
        &[("missing", "", 0.1), ("empty", "", 0.1)],
    );
    let written = collect(&registry, 100_000);
    assert_eq!(written.last("calls_total{v=5}"), Some(2.0));
    assert_eq!(written.last("calls_total{}"), Some(2.0));
    assert_eq!(written.series.len(), 14);
}

#[test]
fn invalid_label_set_costs_only_its_own_span() {
    let (registry, table) = registry(0);
    let spans = [("a", "a", 0.1), ("x", "invalid", 0.1), ("b", "b", 0.1)];
    let applied = push(&registry, &table, 1, &spans);
    assert_eq!((applied.counted, applied.invalid), (2, 1));
    assert_eq!(registry.stats().active.series, 14);
}

/// Label sets are admitted in the order of their arrival, with all their metrics or none.
#[test]
fn label_sets_over_the_limit_go_whole_to_the_overflow_series() {
    let (registry, table) = registry(15);
    let spans = [
        ("a", "a", 0.1),
        ("b", "b", 0.1),
        ("c", "c", 0.7),
        ("a", "a", 0.1),
        ("d", "d", 5.0),
    ];
    let applied = push(&registry, &table, 1, &spans);
    assert_eq!((applied.counted, applied.overflowed), (5, 2));
    assert_eq!(registry.stats().active.series, 21);
    let written = collect(&registry, 100_000);
    assert_eq!(written.series.len(), 21);
    assert_eq!(written.last("calls_total{v=a}"), Some(2.0));
    assert_eq!(written.last("calls_total{v=b}"), Some(1.0));
    let over = "metric_overflow=true";
    assert_eq!(written.last(&format!("calls_total{{{over}}}")), Some(2.0));
    assert_eq!(
        written.last(&format!("latency_bucket{{{over},le=1}}")),
        Some(1.0)
    );
    assert_eq!(written.last(&format!("latency_count{{{over}}}")), Some(2.0));
}

#[test]
fn idle_series_ends_with_a_staleness_marker_and_may_begin_again() {
    let (registry, table) = registry(0);
    push(
        &registry,
        &table,
        1_000,
        &[("a", "a", 0.1), ("b", "b", 0.1)],
    );
    collect(&registry, 1_000);
    push(&registry, &table, 50_000, &[("b", "b", 0.1)]);
    let ends = collect(&registry, 70_000);
    assert_eq!(ends.series.len(), 14);
    assert!(ends.series["calls_total{v=a}"][0].is_stale());
    assert!(ends.series["latency_bucket{v=a,le=+Inf}"][0].is_stale());
    assert_eq!(ends.last("calls_total{v=b}"), Some(2.0));
    assert_eq!(registry.stats().active.series, 7);
    assert_eq!(collect(&registry, 71_000).series.len(), 7);

    push(&registry, &table, 80_000, &[("a", "a", 0.1)]);
    let again = &collect(&registry, 80_000).series["calls_total{v=a}"];
    assert_eq!((again[0].value, again[1].value), (0.0, 1.0));
}

/// When the slot ends, the lane still knows its key. It must forget the key before the slot gets
/// another label set.
#[test]
fn freed_slot_is_never_mistaken_for_its_former_label_set() {
    let (registry, table) = registry(0);
    push(&registry, &table, 1_000, &[("a", "a", 0.1)]);
    collect(&registry, 1_000);
    collect(&registry, 70_000); // "a" ends.
    collect(&registry, 71_000); // Its slot is freed.
    push(&registry, &table, 72_000, &[("b", "b", 0.1)]);
    push(
        &registry,
        &table,
        72_000,
        &[("a", "a", 0.1), ("b", "b", 0.1)],
    );
    let written = collect(&registry, 73_000);
    assert_eq!(written.last("calls_total{v=a}"), Some(1.0));
    assert_eq!(written.last("calls_total{v=b}"), Some(2.0));
}

#[test]
fn push_between_the_end_of_a_series_and_its_removal_revives_it() {
    let (registry, table) = registry(0);
    push(&registry, &table, 1_000, &[("a", "a", 0.1)]);
    collect(&registry, 1_000);
    collect(&registry, 70_000); // "a" ends.
    push(&registry, &table, 70_500, &[("a", "a", 0.1)]);
    let written = collect(&registry, 71_000);
    let points = &written.series["calls_total{v=a}"];
    assert_eq!((points[0].value, points[1].value), (0.0, 1.0));
    assert_eq!(registry.stats().active.series, 7);
    let stats = registry.stats();
    assert_eq!((stats.added.series, stats.active.series), (14, 7));
}

#[test]
fn sparse_metric_appears_with_its_first_value() {
    let registry = Registry::new(Limits::default(), 1);
    let metric = |name: &str, sparse| Metric {
        name: name.to_owned(),
        help: "help",
        unit: "",
        kind: MetricKind::Counter,
        sparse,
    };
    let table = registry.add_table(Schema::new([metric("all", false), metric("failed", true)]));
    let mut span = update("a", f64::NAN);
    span.values[2] = f64::NAN;
    registry.apply(&table, &[span], 1, |_, _| Ok(()));
    assert_eq!(collect(&registry, 2).series.len(), 1);
    span.values[1] = 1.0;
    registry.apply(&table, &[span], 3, |_, _| Ok(()));
    let written = collect(&registry, 5_000);
    assert_eq!(written.series["all{}"].len(), 1);
    let failed: Vec<f64> = written.series["failed{}"].iter().map(|p| p.value).collect();
    assert_eq!(failed, [0.0, 1.0]);
    registry.retire_table(&table);
    assert_eq!(collect(&registry, 6_000).before_end("failed{}"), [1.0]);
}

#[test]
fn gauge_is_set_and_has_no_zero_before_it() {
    let registry = Registry::new(Limits::default(), 1);
    let table = registry.add_table(Schema::new([Metric {
        name: "info".to_owned(),
        help: "help",
        unit: "",
        kind: MetricKind::Gauge,
        sparse: false,
    }]));
    let mut set = update("a", 0.0);
    set.values[0] = 1.0;
    for now_ms in [1, 2_000, 4_000] {
        registry.apply(&table, &[set], now_ms, |_, _| Ok(()));
    }
    let written = collect(&registry, 5_000);
    assert_eq!(
        written.series["info{}"],
        [Point {
            timestamp_ms: 5_000,
            value: 1.0
        }]
    );
}

#[test]
fn concurrent_pushes_and_collections_lose_nothing() {
    let (registry, table) = registry(0);
    std::thread::scope(|scope| {
        for thread in 0..4 {
            let (registry, table) = (&registry, &table);
            scope.spawn(move || {
                for round in 0..500 {
                    let value = format!("{}", (round * 7 + thread) % 50);
                    let spans = [(value.as_str(), value.as_str(), 0.1); 20];
                    push(registry, table, 10_000 + round, &spans);
                }
            });
        }
        for now_ms in 10_000..10_020 {
            collect(&registry, now_ms);
        }
    });
    let written = collect(&registry, 20_000);
    let calls = written.values().into_iter();
    let calls = calls.filter(|(id, _)| id.starts_with("calls_total"));
    assert_eq!(calls.map(|(_, value)| value).sum::<f64>(), 40_000.0);
}

proptest! {
    /// forall pushes, split between two registries in any way: their counts, added to a third one,
    /// give the same result as one registry.
    #[test]
    fn merged_deltas_equal_one_registry(
        pushes in prop::collection::vec((0_u8..2, "[a-e]", 0_u32..30), 1..60)
    ) {
        let (one, of_one) = registry(0);
        let (third, _table) = registry(0);
        let parts = [registry(0), registry(0)];
        for (part, value, tenths) in &pushes {
            // Multiples of 1/4 add up exactly in any order.
            let span = [(value.as_str(), value.as_str(), f64::from(*tenths) / 4.0)];
            push(&one, &of_one, 1, &span);
            let (part, table) = &parts[usize::from(*part)];
            push(part, table, 1, &span);
        }
        for (part, _) in &parts {
            third.add_increments(&increments::take(part, 2, 0), 2);
            prop_assert!(collect(part, 3).series.is_empty());
        }
        let (want, got) = (collect(&one, 3), collect(&third, 3));
        prop_assert_eq!(want.values(), got.values());
        prop_assert_eq!(want.exemplars.len(), got.exemplars.len());
    }

    /// forall pushes under a limit: the totals, including overflow series, equal the input.
    #[test]
    fn totals_under_a_limit_are_exact(
        pushes in prop::collection::vec("[a-z]", 1..200), room in 11_u64..100
    ) {
        let (registry, table) = registry(room);
        for value in &pushes {
            push(&registry, &table, 1, &[(value, value, 0.5)]);
        }
        let written = collect(&registry, 2);
        for metric in ["calls_total{", "latency_count{", "latency_bucket{"] {
            let series = written.values().into_iter();
            let series = series.filter(|(id, _)| id.starts_with(metric) && !id.contains("le=1}") && !id.contains("Inf"));
            prop_assert_eq!(series.map(|(_, value)| value).sum::<f64>(), pushes.len() as f64);
        }
        prop_assert!(registry.stats().active.series <= 2 * room);
    }

    /// forall pushes under a limit: the estimate for the bill has each series of a collection, also overflow series.
    #[test]
    fn samples_of_the_metrics_are_those_of_a_collection(
        pushes in prop::collection::vec("[a-z]", 1..200), room in 2_u64..100
    ) {
        let (registry, table) = registry(room);
        for value in &pushes {
            push(&registry, &table, 1, &[(value, value, 0.5)]);
        }
        let written = collect(&registry, 2);
        for (name, samples) in registry.metric_samples(2) {
            let series = written.values().into_keys().filter(|id| id.starts_with(&name)).count();
            prop_assert_eq!(samples.plain, series as u64, "{}", name);
        }
    }
}

#[test]
fn label_buffer_reused_between_label_sets_keeps_nothing() {
    let mut labels = LabelSetBuf::new();
    labels.push("a", "1");
    labels.clear();
    labels.push("b", "2");
    assert_eq!(labels.finish().iter().collect::<Vec<_>>(), [("b", "2")]);
}
