use settings::ByteSize;

use super::tenant_sizes::TenantSize;
use super::*;

fn usage_by_tenant(of: &[(&str, u64)]) -> Vec<(TenantId, u64)> {
    of.iter()
        .map(|(tenant, usage)| (TenantId::parse(tenant).unwrap(), *usage))
        .collect()
}

fn rejected(pressure: f64, of: &[(&str, u64)]) -> Vec<(String, f64)> {
    let rejection_rates = rejection_rates(pressure, usage_by_tenant(of)).into_iter();
    rejection_rates
        .map(|(tenant, part)| (tenant.as_str().to_owned(), part))
        .collect()
}

fn named(of: &[(&str, f64)]) -> Vec<(String, f64)> {
    of.iter()
        .map(|(tenant, part)| ((*tenant).to_owned(), *part))
        .collect()
}

#[test]
fn only_a_large_tenant_needs_room_for_its_collection_below_the_soft_threshold() {
    let thresholds = MemoryThresholds::of(100_000_000);
    let room = |series| {
        thresholds.for_collection(&usage_by_tenant(&[("a", 200_000), ("b", series)]), false)
    };
    assert_eq!((room(200_000), room(1_000_000)), (0, 49_000_000));
    let in_cluster = thresholds.for_collection(&usage_by_tenant(&[("a", 200_000)]), true);
    assert_eq!(in_cluster, 2_800_000);
}

/// Returns the rejected share of a tenant's requests in each second, by its series and the percentage in use. The
/// tenant has further series and waiting spans, `fleeting`, in proportion to its accepted requests.
fn rejected_over_time(seconds: impl Iterator<Item = (u64, u64)>, fleeting: (u64, u64)) -> Vec<f64> {
    let (thresholds, mut sizes) = (MemoryThresholds::of(160 << 20), TenantSizes::default());
    let (tenant, mut now, second) = (TenantId::single(), Instant::now(), Duration::from_secs(1));
    // They follow the requests with a delay.
    let mut recent = [0.0; 3];
    let rates = seconds.map(|(series, percent)| {
        now += second;
        let accepted = |count: u64| (count as f64 * (1.0 - recent[0])) as u64;
        let size = TenantSize {
            series: series + accepted(fleeting.0),
            waiting_spans: accepted(fleeting.1),
            has_series: series > 0,
        };
        sizes.update(vec![(tenant.clone(), size)], now);
        let room = thresholds.for_collection(&sizes.usage, true);
        let rates = thresholds.rejections(thresholds.limit / 100 * percent, room, &sizes);
        sizes.note_rejections(&rates, second);
        let rate = rates.first().map_or(0.0, |(_, rate)| *rate);
        recent = [recent[1], recent[2], rate];
        rate
    });
    rates.collect()
}

#[test]
fn room_for_a_collection_rejects_only_a_tenant_that_grows() {
    // Each case has the tenant's first size, and then a minute of its series and the percentage in use.
    type Later = fn(u64) -> (u64, u64);
    let cases: [(&str, u64, Later, f64); 7] = [
        ("stops in time", 700_000, |_| (760_000, 63), 0.0),
        (
            "stops between short peaks",
            700_000,
            |s| (760_000, 63 + 12 * u64::from(s % 5 == 4)),
            0.0,
        ),
        ("others fill the room", 760_000, |s| (760_000 + s, 75), 0.0),
        ("is restored", 0, |_| (760_000, 75), 0.0),
        (
            "stops while it is rejected",
            700_000,
            |_| (760_000, 75),
            0.0,
        ),
        ("keeps growing", 760_000, |s| (760_000 + 4_000 * s, 75), 1.0),
        ("memory itself is short", 760_000, |_| (760_000, 86), 1.0),
    ];
    for (name, first, later, expected) in cases {
        for fleeting in [(0, 0), (0, 20_000), (20_000, 0)] {
            let seconds = [(first, 50)].into_iter().chain((0..60).map(later));
            let rates = rejected_over_time(seconds, fleeting);
            assert_eq!(rates[40..], [expected; 21], "{name}, {fleeting:?}");
        }
    }
    let growing = rejected_over_time([(700_000, 50), (760_000, 63)].into_iter(), (0, 0));
    assert!((0.3..0.5).contains(&growing[1]), "{growing:?}");
}

#[test]
fn each_growth_ends_with_a_chance_of_its_own() {
    let steps = (0..180).map(|second| (760_000 + second / 60 * 20_000, 75));
    let rates = rejected_over_time([(700_000, 50)].into_iter().chain(steps), (0, 0));
    for minute in rates[1..].chunks(60) {
        assert_eq!((minute[1], minute[59]), (1.0, 0.0), "{rates:?}");
    }
}

#[test]
fn waiting_spans_take_memory_but_are_no_growth() {
    let (mut sizes, tenant) = (TenantSizes::default(), TenantId::single());
    for waiting_spans in [0, 20_000] {
        let size = TenantSize {
            series: 760_000,
            waiting_spans,
            has_series: true,
        };
        sizes.update(vec![(tenant.clone(), size)], Instant::now());
    }
    assert!(!sizes.is_growing(&tenant));
    assert_eq!(sizes.usage, [(tenant, 780_000)]);
}

#[test]
fn load_is_1_at_the_threshold_of_rejections() {
    let thresholds = MemoryThresholds::of(1_000);
    assert_eq!((thresholds.part(400), thresholds.part(800)), (0.5, 1.0));
    assert!(thresholds.pressure(800) <= 0.0 && thresholds.pressure(801) > 0.0);
}

#[test]
fn thresholds_are_fractions_of_the_limit() {
    let memory = ProcessMemory::new(ByteSize::bytes(1_000));
    memory.refresh();
    let thresholds = memory.thresholds();
    let want = MemoryThresholds {
        limit: 1_000,
        soft: 800,
        hard: 950,
        in_flight: 125,
    };
    assert_eq!(thresholds, want);
    assert_eq!(thresholds.pressure(700), 0.0);
    assert_eq!(thresholds.pressure(800), 0.0);
    assert_eq!(thresholds.pressure(875), 0.5);
    assert_eq!(thresholds.pressure(950), 1.0);
}

#[test]
fn default_limit_comes_from_the_machine() {
    let thresholds = ProcessMemory::new(ByteSize::default()).thresholds();
    assert!(thresholds.limit > 100 << 20, "{thresholds:?}");
}

#[test]
fn rejects_the_largest_tenants_first_and_never_small_ones() {
    let tenants = [("small", 10), ("large", 300), ("larger", 600), ("new", 0)];
    for (pressure, want) in [
        (0.1, named(&[("larger", 0.45)])),
        (0.25, named(&[("larger", 1.0), ("large", 0.25)])),
        (0.4, named(&[("larger", 1.0), ("large", 1.0)])),
        (2.0, named(&[("larger", 1.0), ("large", 1.0)])),
    ] {
        let found = rejected(pressure, &tenants);
        assert_eq!(found.len(), want.len(), "{pressure}: {found:?}");
        for ((tenant, part), (name, wanted)) in found.iter().zip(&want) {
            assert_eq!(tenant, name);
            assert!((part - wanted).abs() < 1e-9, "{pressure}: {found:?}");
        }
    }
}

#[test]
fn rejects_a_growing_share_of_a_single_tenant() {
    let found = rejected(0.2, &[("only", 7)]);
    assert_eq!(found.len(), 1);
    assert!((found[0].1 - 0.6).abs() < 1e-9, "{found:?}");
    assert_eq!(rejected(0.5, &[]), []);
}
