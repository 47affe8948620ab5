//! Which label sets end at the limit.

use super::*;

/// The series of a label set of spans, and of its total.
const SERIES: u64 = 19;
const TOTAL: u64 = 2;

impl Tenant {
    /// Returns the label sets of spans at the destination that have a name and all of `labels`.
    fn endpoints(&self, labels: &[&str]) -> usize {
        let has = |all: &str, label: &&str| all.contains(&format!("{label},"));
        let live = self.destination.live.keys();
        let named = live.filter(|(name, all)| name == "latency_count" && all.contains("name="));
        named
            .filter(|(_, all)| labels.iter().all(|it| has(all, it)))
            .count()
    }

    fn span_in(&self, environment: &str, service: u64, name: u64, status: &str) {
        let [service, name] = [service, name].map(|it| it.to_string());
        let labels = [
            ("environment", environment),
            ("service", &service),
            ("name", &name),
            ("kind", "server"),
            ("status", status),
        ];
        self.apply(0, &labels, &[1.0, 0.5, 100.0]);
    }
}

/// Returns how many endpoints each service keeps, if the largest one loses one until all fits.
fn kept_by_the_model(before: &[u64], new_totals: u64, limit: u64) -> Vec<u64> {
    let mut kept = before.to_vec();
    let series = |kept: &[u64]| {
        let totals = kept.iter().zip(before).filter(|(kept, had)| kept < had);
        kept.iter().sum::<u64>() * SERIES + (totals.count() as u64 + new_totals) * TOTAL
    };
    while series(&kept) > limit {
        // Among equal services, the quietest one is the first.
        let most = *kept.iter().max().unwrap();
        *kept.iter_mut().find(|it| **it == most).unwrap() -= 1;
    }
    kept
}

/// forall services, and limits near their series: when further services begin, the largest ones lose their least used
/// endpoints, and only as many as the totals need.
#[test]
fn forall_tenants_at_the_limit_the_largest_services_lose_only_what_is_needed() {
    for seed in 0..40 {
        let random = &mut StdRng::seed_from_u64(seed);
        let services = random.random_range(5..9);
        let endpoints: Vec<u64> = (0..services).map(|_| random.random_range(2..7)).collect();
        let limit = endpoints.iter().sum::<u64>() * SERIES + random.random_range(0..12);
        let new_totals = random.random_range(1..15);
        let mut tenant = Tenant::with_limit(0);
        let steady = |tenant: &Tenant| {
            for (service, count) in (0..).zip(&endpoints) {
                for name in 0..*count {
                    // Later services are busier, and the first endpoint of each is its busiest.
                    let spans = (service + 1) * (1 + u64::from(name == 0));
                    (0..spans).for_each(|_| tenant.span_in("", service, name, "unset"));
                }
            }
        };
        steady(&tenant);
        tenant.collect();
        tenant.registry.set_limits(series_limit(limit));
        for _ in 0..3 {
            steady(&tenant);
            (0..new_totals).for_each(|it| tenant.span(&format!("new{it}"), "/", "unset"));
            assert!(tenant.scraped().0 <= limit, "seed {seed}");
            tenant.collect();
        }
        assert!(tenant.destination.peak() <= limit, "seed {seed}");
        for (service, want) in kept_by_the_model(&endpoints, new_totals, limit)
            .iter()
            .enumerate()
        {
            let service = format!("service={service}");
            let kept = [&[&*service][..], &[&service, "name=0"]].map(|it| tenant.endpoints(it));
            assert_eq!(kept, [*want as usize, 1], "seed {seed}, {service}");
        }
    }
}

#[test]
fn passing_label_sets_end_before_those_of_the_largest_service() {
    let mut tenant = Tenant::with_limit(0);
    for _ in 0..8 {
        tenant.scan("shop", 0..10);
        tenant.collect();
    }
    (0..5).for_each(|it| tenant.span(&format!("job{it}"), "/", "unset"));
    let limit = tenant.collect() - SERIES;
    tenant.registry.set_limits(series_limit(limit));
    assert!(tenant.collect() <= limit);
    assert_eq!(
        [&["service=shop"][..], &[]].map(|it| tenant.endpoints(it)),
        [10, 13]
    );
}

/// forall limits with room for production, and floods of quiet environments, with helpers, restarts and lowered
/// limits: production keeps its endpoints and its totals, and no span is lost.
#[test]
fn forall_floods_of_environments_production_keeps_its_label_sets() {
    for seed in 0..24 {
        let random = &mut StdRng::seed_from_u64(seed);
        let (services, names) = (random.random_range(3..12), random.random_range(1..4));
        let spare = random.random_range(10..40);
        let limits = match seed % 3 {
            0 => Limits {
                max_active_entities: 2 * services * names + 25 + spare,
                ..Limits::default()
            },
            _ => series_limit((services * names + spare) * SERIES + 200),
        };
        let [spans, edges, info] = schemas(classic(14));
        let schemas = [spans.keeping_environment("environment"), edges, info];
        let starts_unlimited = seed % 4 == 0;
        let first_limits = if starts_unlimited {
            Limits::default()
        } else {
            limits
        };
        let mut tenant = Tenant::new(first_limits, schemas);
        let (helper, mut sent) = (tenant.helper(), [0.0; 2]);
        for step in 0..8 {
            if step == 3 {
                tenant.limits = limits;
                tenant.registry.set_limits(limits);
            }
            for span in 0..services * names * 8 {
                tenant.span_in(
                    "production",
                    span % services,
                    span / services % names,
                    "unset",
                );
                sent = sent.map(|it| it + 1.0);
            }
            for _ in 0..200 * u32::from(step > 0) {
                let node = if random.random() { &tenant } else { &helper };
                let preview = format!("pr-{}", random.random_range(0..20 * (step + 1)));
                let status = ["unset", "error"][usize::from(random.random_bool(0.2))];
                node.span_in(&preview, random.random_range(0..services), 0, status);
                sent[0] += 1.0;
            }
            tenant.add_increments(&helper);
            let series = tenant.collect();
            let what = format!("seed {seed}, step {step}");
            let (series_limit, label_sets) = (
                tenant.limits.max_active_series,
                tenant.limits.max_active_entities,
            );
            assert!(series_limit == 0 || series <= series_limit, "{what}");
            assert!(
                label_sets == 0 || tenant.destination.counts().1 <= label_sets,
                "{what}"
            );
            let production = ["environment=production"];
            assert_eq!(
                tenant.endpoints(&production) as u64,
                services * names,
                "{what}"
            );
            let counted = [&[][..], &production].map(|it| tenant.destination.increase("calls", it));
            assert_eq!(counted, sent, "{what}");
            if random.random_bool(0.3) {
                tenant.restart();
            }
        }
    }
}

/// forall limits whose reserve the label sets have taken, and all further traffic: no scrape and no query has more than
/// the limit while overflow series win the reserve back.
#[test]
fn forall_histories_the_cap_holds_while_label_sets_are_in_the_reserve() {
    for seed in 0..24 {
        let random = &mut StdRng::seed_from_u64(seed);
        let mut tenant = Tenant::new(Limits::default(), schemas(classic(3)));
        let (mut sent, mut limit) = (0.0, u64::MAX);
        for step in 0..12 {
            for _ in 0..if step == 0 { 60 } else { 8 } {
                let [service, peer, name] =
                    [8 + step, 8 + step, 3].map(|of| random.random_range(0..of).to_string());
                let fails = random.random_bool(0.2);
                tenant.span(&service, &name, if fails { "error" } else { "unset" });
                tenant.call(&peer, &service, &name, fails);
                tenant.apply(2, &[("job", &service), ("pod", &name)], &[1.0]);
                sent += 1.0;
            }
            assert!(tenant.scraped().0 <= limit, "seed {seed}, step {step}");
            tenant.collect();
            if step == 0 {
                limit = tenant.registry.active().series + random.random_range(0..40);
                tenant.limits = series_limit(limit);
                tenant.registry.set_limits(tenant.limits);
            } else if random.random_bool(0.2) {
                tenant.restart();
            }
        }
        assert!(tenant.destination.peak() <= limit, "seed {seed}");
        let counted = ["calls", "requests"].map(|name| tenant.destination.increase(name, &[]));
        assert_eq!(counted, [sent; 2], "seed {seed}");
    }
}
