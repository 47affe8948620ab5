//! The allocated memory of a small tenant. A process can have tens of thousands of them.

use std::alloc::System;

use model::{Exemplar, HistogramSample, LabelSet, Point, SampleSink, Series};
use scheduler::{CountingAllocator, allocated};
use spanmill_registry::{
    Collection, Consumer, KeyHasher, Limits, Metric, MetricKind, Registry, Schema, Update,
};

#[global_allocator]
static ALLOCATOR: CountingAllocator<System> = CountingAllocator::new(System);

struct Discard;

impl SampleSink for Discard {
    fn label_set(&mut self, _: LabelSet<'_>) {}

    fn series(&mut self, _: Series<'_>, _: &[Point], _: Option<Exemplar>) {}

    fn histogram(&mut self, _: &str, _: &[HistogramSample<'_>], _: &[Exemplar]) {}
}

/// Returns a registry with five label sets of span metrics, each with four exemplars.
fn small_registry() -> Registry {
    let metric = |name: &str, kind| Metric {
        name: name.to_owned(),
        help: "help",
        unit: "",
        kind,
        sparse: false,
    };
    let bounds = (1..=14).map(f64::from).collect();
    let registry = Registry::new(Limits::default(), 2);
    let table = registry.add_table(Schema::new([
        metric("calls_total", MetricKind::Counter),
        metric("latency", MetricKind::ClassicHistogram { bounds }),
        metric("size_total", MetricKind::Counter),
    ]));
    let updates = (0..20_u8).map(|span| {
        let mut update = Update::info(KeyHasher::new().key(&[span % 5]));
        (update.values[1], update.values[2]) = (f64::from(span / 5 + 1), 500.0);
        update.trace_id = [1; 16];
        update
    });
    registry.apply(&table, &updates.collect::<Vec<_>>(), 1, |index, labels| {
        labels.push("span_name", &format!("GET /{}", index % 5));
        Ok(())
    });
    registry
}

#[test]
fn registry_with_95_series_takes_a_few_kilobytes() {
    // The first tenant allocates what all share.
    let _first = small_registry();
    let before = allocated();
    let registry = small_registry();
    let after_push = allocated() - before;
    let collection = Collection {
        now_ms: 10,
        zero_ms: 5,
        exemplars_from_ms: 0,
        idle_since_ms: 0,
        consumers: &[Consumer::RemoteWrite],
    };
    assert_eq!(registry.collect(collection, &mut Discard).series, 95);
    let after_collection = allocated() - before;
    eprintln!("{after_push} bytes after a push, {after_collection} after a collection");
    assert!(after_push <= 8_000, "{after_push} bytes");
    assert!(after_collection <= 4_000, "{after_collection} bytes");
}
