//! The text of own metrics with many tenants, and the memory that it takes.

use std::alloc::System;

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;
use scheduler::{CountingAllocator, allocated};
use spanmill_telemetry::{
    AliasKind, AliasLabel, AliasSource, MetricAlias, MetricsText, new_metrics_registry,
};

#[global_allocator]
static ALLOCATOR: CountingAllocator<System> = CountingAllocator::new(System);

const TENANTS: usize = 500;
const METRICS: usize = 40;

const ALIASES: &[MetricAlias] = &[MetricAlias {
    name: "alias",
    kind: AliasKind::Counter,
    of: &[AliasSource {
        metric: "spanmill_generator_spans_7_total",
        only: None,
    }],
    labels: &[("user", AliasLabel::Of("tenant"))],
}];

#[test]
fn pieces_make_the_whole_text_and_take_a_tenth_of_its_memory() {
    let mut registry = new_metrics_registry();
    let generator = registry.sub_registry_with_prefix("generator");
    for metric in 0..METRICS {
        let family: Family<[(&str, usize); 1], Counter> =
            generator.add(&format!("spans_{metric}"), "Spans");
        for tenant in 0..TENANTS {
            family
                .get_or_create(&[("tenant", tenant)])
                .inc_by(metric as u64);
        }
    }
    let text = || {
        let mut further = Registry::default();
        further.register("last", "Last", Counter::<u64>::default());
        MetricsText::new(&registry, ALIASES, further)
    };
    let whole = text().next_piece(usize::MAX);
    assert_eq!(whole.lines().count(), (METRICS + 1) * (TENANTS + 2) + 4);
    assert!(whole.contains("\nalias_total{user=\"499\"} 7\n"));
    assert!(whole.ends_with("\nlast_total 0\n# EOF\n"));

    let (before, mut rest, mut most) = (allocated(), whole.as_str(), 0);
    let mut text = text();
    while !text.is_finished() {
        let piece = text.next_piece(1);
        most = most.max(allocated() - before);
        rest = rest.strip_prefix(&piece).unwrap();
    }
    assert_eq!(rest, "");
    eprintln!("{most} bytes for a text of {}", whole.len());
    assert!(most > 0 && most.unsigned_abs() < whole.len() / 10, "{most}");
}
