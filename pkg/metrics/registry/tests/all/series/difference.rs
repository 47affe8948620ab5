//! The difference between two snapshots: a successor gets what was counted in between, and never more.

use std::time::Duration;

use model::TenantId;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use spanmill_registry::{NativeBuckets, Snapshot, SnapshotHeader, increments_between};

use self::Step::*;
use super::*;

/// Something that happens to a home.
#[derive(Clone, Copy, Debug)]
enum Step {
    /// A span with a label value, a latency and a weight.
    Span(&'static str, f64, f64),
    /// Moves the clock by some seconds.
    Wait(i64),
    /// Ends series that were idle for a minute.
    Collect,
    Bounds(&'static [f64]),
    /// Sets the most buckets of the native histogram, and the seconds after which it may restart.
    Native(u32, u64),
    MaxSeries(u64),
    /// Continues from a snapshot after a pause.
    Restore,
}

struct Home {
    registry: Registry,
    table: TableId,
    limits: Limits,
    bounds: &'static [f64],
    buckets: NativeBuckets,
    now_ms: i64,
}

/// Like [`Written`], with the count and the sum of native histograms as series.
#[derive(Default)]
struct WithNatives(Written);

const BOUNDS: &[f64] = &[0.5, 1.0];
const MORE_BOUNDS: Step = Bounds(&[0.5, 1.0, 2.0]);
const A: Step = Span("a", 0.25, 1.0);
const B: Step = Span("b", 0.25, 1.0);
const SLOW: Step = Span("a", 4.0, 1.0);

impl Home {
    fn new(bounds: &'static [f64]) -> Self {
        let registry = Registry::new(Limits::default(), 1);
        let buckets = NativeBuckets::new(1.1, 0, Duration::ZERO);
        Self {
            table: registry.add_table(both(bounds, buckets)),
            registry,
            limits: Limits::default(),
            bounds,
            buckets,
            now_ms: 100_000_000,
        }
    }

    /// Returns a snapshot after some steps.
    fn run(&mut self, steps: &[Step]) -> Vec<u8> {
        steps.iter().for_each(|step| self.take(*step));
        save(&self.registry, self.now_ms)
    }

    fn take(&mut self, step: Step) {
        self.now_ms += 1;
        match step {
            Span(label, latency, weight) => {
                let mut span = update(label, latency);
                (span.weight, span.values[0], span.timestamp_ms) = (weight, weight, self.now_ms);
                self.registry
                    .apply(&self.table, &[span], self.now_ms, |_, labels| {
                        labels.push("v", label);
                        Ok(())
                    });
            }
            Wait(seconds) => self.now_ms += seconds * 1_000,
            Collect => drop(collect_into::<WithNatives>(&self.registry, self.now_ms)),
            Bounds(bounds) => self.bounds = bounds,
            Native(max, seconds) => {
                self.buckets = NativeBuckets::new(1.1, max, Duration::from_secs(seconds));
            }
            MaxSeries(series) => {
                self.limits.max_active_series = series;
                self.registry.set_limits(self.limits);
            }
            Restore => {
                self.registry = restore(&save(&self.registry, self.now_ms), self.limits, 5_000);
                self.now_ms += 5_000;
                let schema = self.table.schema().clone();
                self.table = self.registry.resume_table(schema, self.now_ms);
            }
        }
        if let Bounds(_) | Native(..) = step {
            let schema = both(self.bounds, self.buckets);
            self.table = self
                .registry
                .replace_table(&self.table, schema, self.now_ms);
        }
    }

    fn written(&self) -> Written {
        collect_into::<WithNatives>(&self.registry, self.now_ms).0
    }
}

impl SampleSink for WithNatives {
    fn label_set(&mut self, labels: LabelSet<'_>) {
        self.0.label_set(labels);
    }

    fn series(&mut self, series: Series<'_>, points: &[Point], exemplar: Option<Exemplar>) {
        // Other tests check staleness markers.
        if points.iter().all(|point| !point.value.is_nan()) {
            self.0.series(series, points, exemplar);
        }
    }

    fn histogram(&mut self, _: &str, samples: &[HistogramSample<'_>], _: &[Exemplar]) {
        let last = samples.last().unwrap();
        assert!(last.is_float || last.counts.iter().all(|count| count.fract() == 0.0));
        for (name, value) in [("native_count", last.count), ("native_sum", last.sum)] {
            let point = Point {
                value,
                ..Point::stale(0)
            };
            self.0
                .series
                .insert(format!("{name}{{{}}}", self.0.labels), vec![point]);
        }
    }
}

fn both(bounds: &[f64], buckets: NativeBuckets) -> Schema {
    let mut metrics: Vec<_> = schema().metrics().take(2).cloned().collect();
    let bounds = bounds.to_vec();
    metrics[1].kind = MetricKind::ClassicAndNative { bounds, buckets };
    Schema::new(metrics)
}

fn save(registry: &Registry, saved_ms: i64) -> Vec<u8> {
    let header = SnapshotHeader {
        tenant: TenantId::single(),
        saved_ms,
        last_sample_ms: 0,
        labelling: 0,
    };
    let mut bytes = Vec::new();
    registry.save(&header, &mut bytes).unwrap();
    bytes
}

fn restore(bytes: &[u8], limits: Limits, pause_ms: i64) -> Registry {
    Registry::restore(limits, 1, Snapshot::open(bytes).unwrap(), pause_ms)
        .unwrap()
        .0
}

/// Returns the samples of a new home that got only the difference, and of one that got only the spans.
fn got_and_counted(before: &[Step], between: &[Step]) -> [Written; 2] {
    let mut home = Home::new(BOUNDS);
    let (earlier, later) = (home.run(before), home.run(between));
    assert_eq!(increments_between(&later, &later).unwrap().increments, None);
    let (successor, mut direct) = (Home::new(home.bounds), Home::new(home.bounds));
    if let Some(bytes) = increments_between(&earlier, &later).unwrap().increments {
        let increments = restore(&bytes, Limits::default(), 0);
        let added = successor
            .registry
            .add_increments(&increments, successor.now_ms);
        assert_eq!(added.rejected_series, 0);
    }
    let spans = between.iter().filter(|step| matches!(step, Span(..)));
    spans.for_each(|span| direct.take(*span));
    [successor.written(), direct.written()]
}

/// Returns the sum of a metric over all label sets.
fn total(written: &Written, name: &str) -> f64 {
    let values = written.values().into_iter();
    values
        .filter(|(id, _)| id.starts_with(name))
        .map(|(_, value)| value)
        .sum()
}

#[test]
fn difference_has_exactly_the_spans_in_between() {
    let cases: &[(&str, &[Step], &[Step])] = &[
        ("nothing", &[A], &[Collect]),
        ("unchanged series", &[A, B], &[A, SLOW]),
        ("new series", &[A], &[B]),
        ("restored", &[A, B], &[Restore, A]),
        ("ended", &[A], &[Wait(90), Collect]),
        ("began again, lower", &[A, A], &[Wait(90), Collect, A]),
        ("began again, higher", &[A], &[Wait(90), Collect, A, A]),
        ("weights", &[Span("a", 1.0, 2.5)], &[Span("a", 1.0, 0.25)]),
        ("one span after many", &[Span("a", 0.25, 1e14)], &[A]),
        (
            "fewer bounds and back with fractions",
            &[Span("a", 0.25, 1.0 / 0.3), Span("a", 4.0, 1e6)],
            &[Bounds(&[0.5]), Bounds(BOUNDS)],
        ),
        (
            "zero bucket",
            &[Span("a", 0.0, 1.0)],
            &[Span("a", 0.0, 2.0)],
        ),
        ("fewer bounds", &[A, B], &[A, Bounds(&[1.0]), SLOW]),
        ("unrelated bounds", &[A, B], &[Bounds(&[0.3, 3.0]), A]),
        (
            "bounds back and forth",
            &[A, B],
            &[Bounds(&[1.0]), Bounds(BOUNDS), SLOW],
        ),
        (
            "replaced under an earlier clock",
            &[A],
            &[Wait(-9), Bounds(&[1.0]), A],
        ),
        (
            "lost resolution",
            &[Native(2, 0), A, Span("a", 0.5, 1.0)],
            &[SLOW],
        ),
        ("native restart", &[Native(1, 5), A, A], &[Wait(9), SLOW]),
    ];
    for (case, before, between) in cases {
        let [got, counted] = got_and_counted(before, between);
        assert_eq!(got.values(), counted.values(), "{case}");
    }
}

#[test]
fn overflow_series_yield_only_new_counts() {
    let [got, _] = got_and_counted(&[MaxSeries(14), A, B, B], &[B]);
    assert_eq!(got.last("calls_total{metric_overflow=true}"), Some(1.0));
    // The replacement has no room for `b`, which ends.
    let [got, _] = got_and_counted(&[A, B, B], &[MaxSeries(14), MORE_BOUNDS, A]);
    assert_eq!(total(&got, "calls_total"), 1.0);
}

#[test]
fn difference_says_when_it_may_lack_counts() {
    let cases: &[(&str, &[Step], &[Step], bool)] = &[
        ("more spans", &[A], &[A, B], false),
        ("overflow", &[MaxSeries(14), A, B, B], &[B], false),
        (
            "lost resolution",
            &[Native(2, 0), A, Span("a", 0.5, 1.0)],
            &[SLOW],
            false,
        ),
        (
            "native restart",
            &[Native(1, 5), A],
            &[A, Wait(9), SLOW, Collect],
            true,
        ),
    ];
    for (case, before, between, want) in cases {
        let mut home = Home::new(BOUNDS);
        let (earlier, later) = (home.run(before), home.run(between));
        let difference = increments_between(&earlier, &later).unwrap();
        assert_eq!(difference.may_lack_counts, *want, "{case}");
    }
}

#[test]
fn only_new_exemplars_are_included() {
    let [got, _] = got_and_counted(&[A], &[SLOW]);
    let values: Vec<_> = got
        .exemplars
        .values()
        .map(|exemplar| exemplar.value)
        .collect();
    assert_eq!(values, [4.0]);
}

#[test]
fn new_and_changed_gauges_keep_their_values() {
    let gauges = || {
        let mut metric = calls().metrics().next().unwrap().clone();
        (metric.name, metric.kind) = ("info".to_owned(), MetricKind::Gauge);
        let registry = Registry::new(Limits::default(), 1);
        (registry.add_table(Schema::new([metric])), registry)
    };
    let ((table, home), (_table, successor)) = (gauges(), gauges());
    let set = |values: &[(&str, f64)]| {
        for (label, value) in values {
            let mut info = Update::info(KeyHasher::new().key(label.as_bytes()));
            info.values[0] = *value;
            home.apply(&table, &[info], 1, |_, labels| {
                labels.push("v", label);
                Ok(())
            });
        }
        save(&home, 1)
    };
    let earlier = set(&[("same", 1.0), ("lower", 5.0)]);
    let later = set(&[("same", 1.0), ("lower", 3.0), ("new", 1.0)]);
    let bytes = increments_between(&earlier, &later)
        .unwrap()
        .increments
        .unwrap();
    successor.add_increments(&restore(&bytes, Limits::default(), 0), 1);
    let want = [("info{v=lower}", 3.0), ("info{v=new}", 1.0)];
    assert_eq!(collect(&successor, 2).values(), want.into());
}

#[test]
fn empty_snapshot_is_nothing_and_damaged_one_is_an_error() {
    let mut home = Home::new(BOUNDS);
    assert_eq!(
        increments_between(&[], &home.run(&[])).unwrap().increments,
        None
    );
    let later = home.run(&[A, B]);
    assert!(increments_between(&later[..later.len() - 1], &later).is_err());
    assert_eq!(
        increments_between(&[], &later).unwrap().increments,
        Some(later)
    );
}

/// forall histories: the difference has at most the spans in between, and all of them unless the
/// registry has discarded counts or reached its limit.
#[test]
fn difference_never_exceeds_what_was_counted() {
    fn pick<T: Copy>(random: &mut StdRng, values: &[T]) -> T {
        values[random.random_range(0..values.len())]
    }
    for seed in fixtures::default_seeds(0..6_000) {
        let random = &mut StdRng::seed_from_u64(seed);
        let is_exact = seed % 3 == 0;
        let step = |_| match random.random_range(0..if is_exact { 12 } else { 16 }) {
            0..8 => Span(
                pick(random, &["a", "b", "c"]),
                pick(random, &[0.0, 0.1, 0.3, 0.7, 2.0, 50.0]),
                pick(random, &[1.0, 1.0, 10.0, 1.0 / 0.3]),
            ),
            8 => Collect,
            9 => Restore,
            10 => Bounds(pick(
                random,
                &[BOUNDS, &[1.0], &[0.2, 0.5, 1.0], &[0.4, 3.0]],
            )),
            11 => Native(pick(random, &[0, 2, 3]), 0),
            12 => Native(2, 5),
            13 => MaxSeries(pick(random, &[0, 14, 28])),
            _ => Wait(pick(random, &[-100, -1, 9, 90])),
        };
        let steps: Vec<_> = (0..30).map(step).collect();
        let (before, between) = steps.split_at(random.random_range(0..30));
        let [got, counted] = got_and_counted(before, between);
        let history = format!("seed {seed}: {before:?}, then {between:?}");
        for name in [
            "calls_total",
            "latency_count",
            "latency_sum",
            "native_count",
            "native_sum",
        ] {
            let surplus = total(&got, name) - total(&counted, name);
            assert!(
                surplus < 1e-9 && (!is_exact || surplus > -1e-9),
                "{name}: {surplus}, {history}"
            );
        }
        for (id, value) in got.values().into_iter().filter(|(id, _)| id.contains("v=")) {
            assert!(
                counted.last(id).is_some_and(|most| value < most + 1e-9),
                "{id}, {history}"
            );
        }
    }
}

#[test]
fn metric_that_joins_another_table_begins_again() {
    let home = Registry::new(Limits::default(), 1);
    let others = Schema::new(schema().metrics().skip(1).cloned());
    let tables = [others, calls()].map(|schema| home.add_table(schema));
    for table in &tables {
        push(&home, table, 1, &[("a", "a", 0.1); 2]);
    }
    let earlier = save(&home, 2);
    let [others, calls] = tables;
    let joined = home.replace_table(&others, schema(), 3);
    home.retire_table(&calls);
    collect(&home, 4);
    push(&home, &joined, 5, &[("a", "a", 0.1)]);

    let difference = increments_between(&earlier, &save(&home, 6)).unwrap();
    let bytes = difference.increments.unwrap();
    let snapshot = Snapshot::open(&bytes[..]).unwrap();
    let (increments, _) = Registry::restore(Limits::default(), 1, snapshot, 0).unwrap();
    let (successor, _table) = registry(0);
    successor.add_increments(&increments, 7);
    let written = collect(&successor, 8);
    let values = ["calls_total{v=a}", "latency_count{v=a}"].map(|id| written.last(id));
    assert_eq!(
        (values, difference.may_lack_counts),
        ([Some(1.0); 2], false)
    );
}
