//! A service keeps its totals at the limit, and has one share of it.

use registry::{Scrape, Scraped};

use super::*;

impl Tenant {
    fn totals_of(&self, service: &str) -> [f64; 2] {
        let calls = self
            .destination
            .increase("calls", &[&format!("service={service}")]);
        [calls, self.errors_of(service)]
    }

    /// Scrapes like Prometheus, and returns the number of series. The time serves as the number of the round.
    fn scrape_into(&mut self, stored: &mut Destination, last: &mut Scraped) -> u64 {
        let (registry, now_ms) = (&self.registry, self.now_ms);
        registry.advance_unscraped(now_ms);
        let scrape = Scrape {
            now_ms,
            takes_exemplars: false,
            last_ms: Some(last.round),
        };
        let mut response = Destination::default();
        for family in registry.families_for(scrape) {
            registry.scrape(&family, scrape, &mut response, |_| true);
            registry.scrape_queued(&family, scrape, &mut response, |_| true);
        }
        for (id, value) in &response.live {
            let before = stored.live.insert(id.clone(), *value).unwrap_or(*value);
            *stored.increases.entry(id.clone()).or_default() += if *value < before {
                *value
            } else {
                value - before
            };
        }
        *last = Scraped {
            round: now_ms,
            counted_before_ms: now_ms,
            started_until_ms: last.round,
        };
        registry.note_scraped(Some(*last));
        self.now_ms += 1;
        response.counts().0
    }

    /// Returns how many of 30 new endpoints of a service get series of their own.
    fn admitted_endpoints(&self, service: &str) -> u64 {
        let before = self.registry.stats().updates_overflowed;
        self.scan(service, 0..30);
        30 - (self.registry.stats().updates_overflowed - before)
    }
}

#[test]
fn limit_at_the_present_number_of_series_leaves_all_totals_right() {
    let native = MetricKind::NativeHistogram {
        buckets: NativeBuckets::new(1.1, 100, Duration::ZERO),
    };
    let mut tenant = Tenant::new(Limits::default(), schemas(native));
    let services: Vec<_> = (0..60).map(|number| format!("s{number}")).collect();
    services.iter().for_each(|it| tenant.scan(it, 0..4));
    let limit = tenant.collect();
    tenant.registry.set_limits(series_limit(limit));
    let mut added = Vec::new();
    for _ in 0..10 {
        for service in &services {
            tenant.scan(service, 0..5);
            tenant.span(service, "/0", "error");
        }
        assert!(tenant.collect() <= limit);
        added.push(tenant.registry.stats().added);
    }
    for service in &services {
        assert_eq!(tenant.totals_of(service), [64.0, 10.0], "{service}");
    }
    assert_eq!(tenant.destination.peak(), limit);
    assert_eq!(added[3], added[9], "series come and go");
}

#[test]
fn flood_of_service_names_takes_no_totals_of_earlier_services() {
    let mut tenant = Tenant::with_limit(1_000);
    for round in 0..6 {
        tenant.scan("shop", 0..10);
        tenant.span("shop", "/0", "error");
        for step in 0..2 {
            for number in 0..1_000 {
                tenant.span(
                    &format!("{round}-{step}-{number}"),
                    "/",
                    ["unset", "error"][number % 2],
                );
            }
            assert!(tenant.collect() <= 1_000);
        }
    }
    assert_eq!(tenant.totals_of("shop"), [66.0, 6.0]);
    assert!(tenant.destination.peak() <= 1_000);
    // The room that was kept for evicted label sets is free again.
    tenant.now_ms += STALE_MS;
    assert_eq!(tenant.collect(), 0);
    (0..450).for_each(|number| tenant.span(&format!("s{number}"), "/", "unset"));
    tenant.collect();
    assert_eq!(tenant.totals_of("s449"), [1.0, 0.0]);
}

#[test]
fn service_has_one_share_in_all_tables() {
    for (name, service, job, call) in [
        ("a client", "noisy", "noisy", ["noisy", "db"]),
        (
            "a server in a namespace",
            "noisy",
            "shop/noisy",
            ["user", "noisy"],
        ),
        (
            "a slash in the name",
            "@a/noisy",
            "shop/@a/noisy",
            ["user", "@a/noisy"],
        ),
        (
            "a client of the calm one",
            "noisy",
            "noisy",
            ["noisy", "calm"],
        ),
        (
            "a server of the calm one",
            "noisy",
            "noisy",
            ["calm", "noisy"],
        ),
    ] {
        let tenant = Tenant::with_limit(10_000);
        for id in (0..2_400).map(|id| id.to_string()) {
            tenant.span(service, &id, "unset");
            tenant.call(call[0], call[1], &id, false);
            tenant.apply(2, &[("job", job), ("instance", &id)], &[1.0]);
        }
        assert_eq!(tenant.admitted_endpoints("calm"), 30, "{name}");
    }
}

/// forall orders of traffic, collections, scrapes and restarts, with ever more services: no scrape and no query has more
/// than the limit, and the scraper gets all calls of each service.
#[test]
fn forall_histories_scrapes_keep_the_cap_and_the_totals() {
    for seed in 0..20 {
        let random = &mut StdRng::seed_from_u64(seed);
        let limit = random.random_range(500..800);
        let mut tenant = Tenant::with_limit(limit);
        let (mut stored, mut sent) = (Destination::default(), BTreeMap::<String, f64>::new());
        let mut last = Scraped {
            round: 0,
            counted_before_ms: 0,
            started_until_ms: 0,
        };
        tenant.scrape_into(&mut stored, &mut last);
        for step in 1..40 {
            let has_traffic = step < 30;
            for _ in 0..random.random_range(0..60) * u32::from(has_traffic) {
                let [service, name] =
                    [3 * step, 3].map(|of| random.random_range(0..of).to_string());
                tenant.span(
                    &service,
                    &name,
                    if random.random() { "error" } else { "unset" },
                );
                *sent.entry(format!("service={service}")).or_default() += 1.0;
            }
            assert!(tenant.scraped().0 <= limit, "seed {seed}");
            assert!(tenant.registry.active().series <= limit, "seed {seed}");
            if !has_traffic || random.random() || tenant.registry.has_pending_changes() {
                tenant.collect();
            }
            if random.random_bool(0.1) {
                let unscraped = tenant.registry.save_unscraped(&tenant.header());
                tenant.restart();
                tenant.registry.restore_unscraped(&unscraped).unwrap();
                tenant.registry.note_scraped(Some(last));
            }
            if !has_traffic || random.random() {
                let series = tenant.scrape_into(&mut stored, &mut last);
                assert!(
                    series <= limit,
                    "seed {seed}, step {step}: {series} of {limit}"
                );
            }
        }
        for (service, want) in &sent {
            assert_eq!(
                stored.increase("calls", &[service]),
                *want,
                "seed {seed}, {service}"
            );
        }
        assert!(tenant.destination.peak() <= limit, "seed {seed}");
    }
}

/// forall limits with room for the totals, and all traffic, helpers, restarts, changes of limits and buckets, and
/// pauses: each service has all its calls and errors under its name.
#[test]
fn forall_histories_services_keep_their_totals_if_these_fit() {
    for seed in 0..40 {
        let random = &mut StdRng::seed_from_u64(seed);
        let services = random.random_range(5..80_u64);
        // Two totals of two series for each service, and the reserve.
        let limits = |random: &mut StdRng| {
            let spare = [0, 7, 100, 500][random.random_range(0..4)];
            match random.random_range(0..3) {
                0 => Limits {
                    max_active_entities: 2 * services + 25 + spare,
                    ..Limits::default()
                },
                _ => series_limit(4 * services + 100 + spare),
            }
        };
        let mut tenant = Tenant::new(limits(random), schemas(classic(3)));
        let helper = tenant.helper();
        let mut sent: BTreeMap<String, [f64; 2]> = BTreeMap::new();
        for step in 0..20 {
            let names = [1, 3, 1_000][random.random_range(0..3)];
            for _ in 0..random.random_range(0..200) {
                let node = if random.random() { &tenant } else { &helper };
                let [service, peer, name] =
                    [services, services, names].map(|of| random.random_range(0..of).to_string());
                let fails = random.random_bool(0.3);
                node.span(&service, &name, if fails { "error" } else { "unset" });
                node.call(&peer, &service, &name, fails);
                node.apply(2, &[("job", &service), ("pod", &name)], &[1.0]);
                let [calls, errors] = sent.entry(service).or_default();
                *calls += 1.0;
                *errors += f64::from(u8::from(fails));
            }
            tenant.add_increments(&helper);
            match random.random_range(0..6) {
                0 => tenant.restart(),
                1 => {
                    tenant.limits = limits(random);
                    tenant.registry.set_limits(tenant.limits);
                }
                2 => {
                    [tenant.schemas[0], ..] = schemas(classic(1 + step % 5));
                    let (table, schema) = (&tenant.tables[0], tenant.schemas[0].clone());
                    tenant.tables[0] = tenant.registry.replace_table(table, schema, tenant.now_ms);
                }
                _ => {}
            }
            tenant.collect();
            tenant.now_ms += [0, 0, 100_000, STALE_MS / 2][random.random_range(0..4)];
        }
        tenant.collect();
        for (service, want) in &sent {
            assert_eq!(
                tenant.totals_of(service),
                *want,
                "seed {seed}, service {service}"
            );
        }
    }
}
