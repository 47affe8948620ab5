//! The memory for a series hardly depends on the number of threads that push.

#![allow(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    reason = "a test fails by panicking"
)]

use std::sync::Barrier;

use spanmill_registry::{KeyHasher, Limits, Metric, MetricKind, Registry, Schema, Update};

const THREADS: usize = 16;
/// 100,000 series.
const LABEL_SETS: usize = 5_264;
const BATCH: usize = 500;

fn resident_bytes() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    let line = status.lines().find(|it| it.starts_with("RssAnon:"));
    let kibibytes = line.unwrap().split_whitespace().nth(1).unwrap();
    kibibytes.parse::<u64>().unwrap() * 1024
}

#[test]
fn series_takes_at_most_100_bytes_with_16_threads() {
    let metric = |name: &str, kind| Metric {
        name: name.to_owned(),
        help: "help",
        unit: "",
        kind,
        sparse: false,
    };
    let bounds = (1..=14).map(f64::from).collect();
    let registry = Registry::new(Limits::default(), THREADS);
    let table = registry.add_table(Schema::new([
        metric("calls_total", MetricKind::Counter),
        metric("latency", MetricKind::ClassicHistogram { bounds }),
        metric("size_total", MetricKind::Counter),
    ]));
    let updates = (0..LABEL_SETS).map(|name| {
        let mut update = Update::info(KeyHasher::new().key(&name.to_le_bytes()));
        update.values[1..3].copy_from_slice(&[0.5, 500.0]);
        update.trace_id = [1; 16];
        update
    });
    let updates: Vec<_> = updates.collect();
    let before = resident_bytes();
    let start = Barrier::new(THREADS);
    let push = || {
        for (number, batch) in (0..20).flat_map(|_| updates.chunks(BATCH).enumerate()) {
            registry.apply(&table, batch, 1, |index, labels| {
                // With few cores, lanes are only busy at the same time if threads take turns.
                if index == 0 {
                    std::thread::yield_now();
                }
                labels.push("service", "shop");
                labels.push("span_name", &format!("GET /{number}/{index}"));
                labels.push("span_kind", "SPAN_KIND_SERVER");
                labels.push("status_code", "STATUS_CODE_UNSET");
                Ok(())
            });
        }
    };
    // While the tenant is small it can use all lanes. Collections free those that it then stops using.
    push();
    std::thread::scope(|scope| {
        for _ in 0..THREADS {
            scope.spawn(|| {
                start.wait();
                push();
            });
        }
    });
    let series = registry.active().series;
    assert_eq!(series, 19 * LABEL_SETS as u64);
    let each = resident_bytes().saturating_sub(before) / series;
    eprintln!("{each} bytes for each series");
    assert!(each <= 100, "{each} bytes for each series");
}
