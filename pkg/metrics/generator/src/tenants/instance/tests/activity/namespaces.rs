//! With `separate_namespaces`, a service behaves as if its namespace were part of its `service.name`.

use std::collections::BTreeSet;

use api::namespaces::{ATTRIBUTE, qualified};
use api::problems::ProblemKind;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use registry::Baseline;

use super::*;

/// A namespace and a name.
type Service<'a> = (&'a str, &'a str);

const SHOP_WEB: Service<'_> = ("shop", "web");
const SHOP_API: Service<'_> = ("shop", "api");
const BILLING_WEB: Service<'_> = ("billing", "web");
const BILLING_API: Service<'_> = ("billing", "api");

#[derive(Clone, Copy, PartialEq)]
enum Outcome {
    Success,
    Failure,
    NoAnswer,
    /// The server span is the child of the caller's server span.
    NoClientSpan,
}

fn config(are_separate: bool) -> TenantConfig {
    let mut config = TenantConfig {
        processors: [
            Processor::SpanMetrics,
            Processor::Requests,
            Processor::ServiceGraphs,
        ]
        .into(),
        ..TenantConfig::default()
    };
    config.separate_namespaces = are_separate;
    config
}

fn tenant(are_separate: bool) -> Tenant {
    Tenant::with_config(ActivityMemory::new(1 << 24), config(are_separate))
}

impl Tenant {
    /// Sends a request that makes a call. Within a namespace, the address is just the name.
    fn call_between(&mut self, client: Service<'_>, server: Service<'_>, outcome: Outcome) {
        self.pushes += 1;
        let host = match client.0 == server.0 {
            true => server.1.to_owned(),
            false => format!("{}.{}", server.1, server.0),
        };
        let is_failed = matches!(outcome, Outcome::Failure | Outcome::NoAnswer);
        let span = |id: u8, parent: u8, kind| Span {
            trace_id: u128::from(self.pushes).to_be_bytes().into(),
            span_id: vec![id; 8],
            parent_span_id: vec![parent; 8],
            name: "GET".to_owned(),
            kind,
            start_time_unix_nano: self.clock.unix_nanos() - SECOND / 50,
            end_time_unix_nano: self.clock.unix_nanos(),
            status: Some(Status {
                code: if is_failed { 2 } else { 0 },
                ..Status::default()
            }),
            attributes: key_values(&[("server.address", &host)]),
            ..Span::default()
        };
        let (entry, call) = (span(1, 0, SERVER), span(2, 1, CLIENT));
        let (outer, inner) = match outcome {
            Outcome::NoAnswer => (vec![entry, call], vec![]),
            Outcome::NoClientSpan => (vec![entry], vec![span(3, 1, SERVER)]),
            _ => (vec![entry, call], vec![span(3, 2, SERVER)]),
        };
        let mut push = push_of([(client.1, outer), (server.1, inner)]);
        add_to_resources(
            &mut push,
            &[&[(ATTRIBUTE, client.0)], &[(ATTRIBUTE, server.0)]],
        );
        self.instance.push(&push).unwrap();
    }

    /// Each `web` calls its own `api`, and that of the shop calls that of billing.
    fn trade(&mut self, minutes: u64, billing: Outcome) {
        for _ in 0..4 * minutes {
            for _ in 0..10 {
                self.call_between(SHOP_WEB, SHOP_API, Outcome::Success);
                self.call_between(BILLING_WEB, BILLING_API, billing);
                self.call_between(SHOP_API, BILLING_API, billing);
            }
            self.wait(15);
            self.instance.waiting_spans().expire();
            self.instance.collect(CollectionKind::Periodic);
        }
    }

    /// Returns the labels and the first two counts of the label sets of spans, requests and edges.
    fn totals(&self) -> BTreeSet<String> {
        self.wait(30);
        self.instance.waiting_spans().expire();
        let (aggregator, mut rows) = (self.instance.aggregator(), BTreeSet::new());
        let (series, now_ms) = (aggregator.series(), self.clock.unix_millis());
        for table in [series.spans, series.requests, series.edges] {
            series
                .registry
                .increases(table.unwrap(), &Baseline::default(), now_ms, |row| {
                    let labels = Vec::from_iter(row.labels.iter());
                    rows.insert(format!("{labels:?} {} {}", row.count(0), row.count(1)));
                });
        }
        rows
    }
}

#[test]
fn forall_calls_the_series_are_those_of_longer_names_or_else_of_no_namespaces() {
    let services = [SHOP_WEB, SHOP_API, BILLING_WEB, BILLING_API, ("", "api")];
    let outcomes = [Outcome::Success, Outcome::Failure, Outcome::NoClientSpan];
    for seed in fixtures::default_seeds(0..8) {
        let (mut random, are_separate) = (StdRng::seed_from_u64(seed), seed % 4 > 0);
        let (mut tenant, mut model) = (tenant(are_separate), tenant(false));
        for _ in 0..60 {
            let [client, server] = [(); 2].map(|()| services[random.random_range(0..5)]);
            let outcome = outcomes[random.random_range(0..3)];
            tenant.call_between(client, server, outcome);
            let [client, server] = [client, server].map(|(namespace, name)| {
                qualified(if are_separate { namespace } else { "" }, name)
            });
            model.call_between(("", &client), ("", &server), outcome);
        }
        assert_eq!(tenant.totals(), model.totals(), "seed {seed}");
    }
}

#[test]
fn problem_is_followed_across_namespaces_and_a_short_address_stays_in_its_own() {
    for (outcome, kind) in [
        (Outcome::Failure, ProblemKind::Failing),
        (Outcome::NoAnswer, ProblemKind::Down),
    ] {
        let mut tenant = tenant(true);
        tenant.trade(5, Outcome::Success);
        tenant.trade(2, outcome);
        let report = tenant.instance.activity(None);
        let problems = report.verdict.problems.iter();
        let problems =
            Vec::from_iter(problems.map(|it| (&*it.service, it.kind, it.affected.join(" "))));
        assert_eq!(
            problems,
            [("billing/api", kind, "billing/web shop/api".to_owned())]
        );
        assert_eq!(service(&report, "billing/api").namespace, "billing");
    }
}

#[test]
fn namesakes_get_a_hint_and_the_setting_raises_no_problem() {
    for is_restart in [false, true] {
        let mut tenant = tenant(false);
        tenant.trade(8, Outcome::Success);
        let verdict = tenant.instance.activity(None).verdict;
        let want = ["billing/api", "billing/web", "shop/api", "shop/web"];
        assert_eq!(verdict.mixed_services, want);
        assert!(verdict.hints().any(|it| it.contains("separate_namespaces")));
        if is_restart {
            let (saved, next) = (tenant.instance.activity.export(), self::tenant(true));
            next.clock.set(tenant.clock.unix_nanos());
            next.load_activity(&saved);
            tenant = next;
        } else {
            tenant.instance.update(&Overrides::fixed(config(true)));
        }
        tenant.trade(4, Outcome::Success);
        let verdict = tenant.instance.activity(None).verdict;
        assert_eq!(verdict.hints().next(), None);
        let listed = [verdict.problems, verdict.notices, verdict.ended].concat();
        assert_eq!(listed, [], "{is_restart}");
        tenant.load_activity(&tenant.instance.activity.export());
        assert_eq!(
            tenant.instance.activity.last_verdict().state,
            api::problems::State::Ok
        );
    }
}

#[test]
fn inspection_finds_a_service_by_the_name_of_its_series() {
    let mut push = push_of([
        ("api", vec![Span::default()]),
        ("api", vec![Span::default(); 2]),
    ]);
    add_to_resources(
        &mut push,
        &[&[(ATTRIBUTE, "shop")], &[(ATTRIBUTE, "billing")]],
    );
    let spans = |name, are_separate| {
        diagnostics::Split::of(&push.request, name, are_separate).service_spans
    };
    assert_eq!(
        [
            spans("api", false),
            spans("api", true),
            spans("billing/api", true)
        ],
        [3, 0, 2]
    );
}

#[test]
fn activity_with_namespaces_is_saved() {
    let (mut first, next) = (tenant(true), tenant(true));
    first.trade(1, Outcome::Failure);
    let format = fixtures::Format::new(env!("CARGO_MANIFEST_DIR"), "activity-with-namespaces");
    let kept = format.kept().unwrap_or_default().pop().map(|kept| kept.1);
    next.load_activity(&kept.unwrap_or_else(|| first.instance.activity.export().into()));
    let problems = next.instance.activity.last_verdict().problems;
    assert_eq!(problems[0].service, "billing/api");
    format.check(1, &next.instance.activity.export()).unwrap();
}
