//! With `separate_environments`, each environment behaves as a tenant of its own would.

use std::collections::BTreeSet;

use api::environments::{ATTRIBUTES, LABEL};
use api::problems::{ProblemKind, State};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use registry::{Baseline, TableId};

use super::*;

const NAMES: [&str; 2] = ["production", "staging"];

/// An environment, its calls in 15 s, and how many of them fail.
type Load<'a> = (&'a str, u64, u64);

const HEALTHY: [Load<'_>; 2] = [("production", 15, 0), ("staging", 15, 0)];

fn config(are_separate: bool) -> TenantConfig {
    let mut config = TenantConfig {
        processors: Processors::from_iter([
            Processor::SpanMetrics,
            Processor::ServiceGraphs,
            Processor::Requests,
            Processor::HostInfo,
            Processor::Problems,
        ]),
        ..TenantConfig::default()
    };
    config.separate_environments = are_separate;
    config.processor.span_metrics.enable_target_info = true;
    config.processor.host_info.host_identifiers = vec!["service.name".to_owned()];
    config
}

fn tenant(are_separate: bool) -> Tenant {
    Tenant::with_config(ActivityMemory::new(1 << 24), config(are_separate))
}

impl Tenant {
    /// `shop` calls `bank`, in both spellings by turns. Failures have no span status, so they need the tallies.
    fn call_in(&mut self, (environment, calls, failing): Load<'_>) {
        let mut request = ExportTraceServiceRequest::default();
        for number in 0..calls {
            self.pushes += 1;
            let code = if number < failing { "500" } else { "200" };
            let span = |id: u8, kind| Span {
                trace_id: u128::from(self.pushes).to_be_bytes().into(),
                span_id: vec![id; 8],
                parent_span_id: vec![id - 1; 8],
                name: "pay".to_owned(),
                kind,
                start_time_unix_nano: self.clock.unix_nanos() - SECOND / 50,
                end_time_unix_nano: self.clock.unix_nanos(),
                attributes: key_values(&[("http.response.status_code", code)]),
                ..Span::default()
            };
            let push = push_of([
                ("shop", vec![span(2, CLIENT)]),
                ("bank", vec![span(3, SERVER)]),
            ]);
            request.merge(push.request).unwrap();
        }
        for (number, spans) in request.resource_spans.iter_mut().enumerate() {
            let [current, former] = ATTRIBUTES;
            let attributes = match number % 3 {
                0 => key_values(&[(current, ""), (former, environment)]),
                1 if !environment.is_empty() => {
                    key_values(&[(former, "outdated"), (current, environment)])
                }
                _ => key_values(&[(current, environment)]),
            };
            spans
                .resource
                .as_mut()
                .unwrap()
                .attributes
                .extend(attributes);
        }
        let request = request.encode_to_vec().into();
        self.instance
            .push(&Push {
                request,
                ..push_of([])
            })
            .unwrap();
    }

    fn run(&mut self, minutes: u64, loads: &[Load<'_>]) {
        for _ in 0..4 * minutes {
            loads.iter().for_each(|load| self.call_in(*load));
            self.wait(15);
            self.instance.waiting_spans().expire();
            self.instance.collect(CollectionKind::Periodic);
        }
    }

    pub(super) fn load_activity(&self, saved: &[u8]) {
        let (aggregator, now_ms) = (self.instance.aggregator(), self.clock.unix_millis());
        let activity = &self.instance.activity;
        activity.restart(aggregator.series(), now_ms);
        activity.read(saved, aggregator.series(), now_ms).unwrap();
    }

    fn environments_of(&self, table: &TableId) -> Vec<String> {
        let (mut names, now_ms) = (BTreeSet::new(), self.clock.unix_millis());
        self.instance
            .registry()
            .increases(table, &Baseline::default(), now_ms, |row| {
                names.extend(row.labels.get(LABEL).map(str::to_owned));
            });
        names.into_iter().collect()
    }

    fn assert_all_tables_have(&self, names: &[&str]) {
        let aggregator = self.instance.aggregator();
        for labelled in aggregator.processors.labelled_tables(&aggregator.tables) {
            for table in labelled.tables {
                assert_eq!(self.environments_of(table), names, "{:?}", labelled.kind);
            }
        }
    }
}

#[test]
fn random_environments_behave_like_separate_tenants() {
    let summary = |report: &ActivityReport| {
        let problems = report.verdict.problems.iter().chain(&report.verdict.ended);
        let problems = Vec::from_iter(problems.map(|it| (it.service.clone(), it.kind)));
        let requests = &service(report, "bank").requests;
        let calls: f64 = report.edges.iter().map(|it| it.requests.per_second).sum();
        let rates = [requests.per_second, requests.errors_per_second, calls];
        (
            report.verdict.state,
            problems,
            rates.map(|rate| (rate * 15.0).round()),
        )
    };
    for seed in fixtures::default_seeds(0..8) {
        let mut random = StdRng::seed_from_u64(seed);
        let (mut shared, mut models) = (tenant(false), NAMES.map(|_| tenant(false)));
        shared.run(random.random_range(0..6), &HEALTHY);
        shared.instance.update(&Overrides::fixed(config(true)));
        // The pause lets the environments start in the same period as their models.
        shared.run(1, &[]);
        let mut loads = HEALTHY;
        for minute in 0..14 {
            if minute > 4 && random.random_bool(0.5) {
                let load = &mut loads[random.random_range(0..2)];
                (load.1, load.2) = [(0, 0), (15, 0), (30, 24)][random.random_range(0..3)];
            }
            shared.run(1, &[loads[0], loads[1], ("", 15, 0)]);
            let mut troubled = Vec::new();
            for (model, load) in models.iter_mut().zip(loads) {
                model.run(1, &[load]);
                let (got, want) = (
                    shared.instance.activity_in(Some(load.0), None),
                    model.instance.activity(None),
                );
                assert_eq!(
                    summary(&got),
                    summary(&want),
                    "seed {seed}, minute {minute}, {load:?}"
                );
                troubled.extend(
                    want.verdict
                        .problems
                        .iter()
                        .map(|_| Some(load.0.to_owned())),
                );
            }
            let all = shared.instance.activity(None).verdict.problems.into_iter();
            let mut named = Vec::from_iter(all.map(|it| it.environment));
            named.sort();
            assert_eq!(named, troubled, "seed {seed}");
            if random.random_bool(0.3) {
                for tenant in models.iter().chain([&shared]) {
                    tenant.load_activity(&tenant.instance.activity.export());
                }
            }
        }
        shared.assert_all_tables_have(&NAMES);
        shared.instance.update(&Overrides::fixed(config(false)));
        shared.run(2, &HEALTHY);
        shared.assert_all_tables_have(&[]);
        let verdict = shared.instance.activity(None).verdict;
        assert!(
            verdict.problems.is_empty() && verdict.environments.is_empty(),
            "seed {seed}"
        );
    }
}

#[test]
fn silent_production_is_a_problem_or_else_there_is_a_hint() {
    let [mixed, separate] = [false, true].map(|are_separate| {
        let mut tenant = tenant(are_separate);
        tenant.run(6, &HEALTHY);
        tenant.run(4, &[("staging", 15, 0)]);
        tenant
    });
    let verdict = mixed.instance.activity(None).verdict;
    assert_eq!(verdict.problems, []);
    assert_eq!(verdict.mixed_environments, NAMES);
    let verdict = separate.instance.activity(None).verdict;
    assert_eq!(
        (verdict.state, verdict.hints().next()),
        (State::Problems, None)
    );
    assert_eq!(verdict.problems[0].kind, ProblemKind::Silent);
    let gauge = separate.instance.aggregator().tables.problems.clone();
    assert_eq!(separate.environments_of(&gauge.unwrap()), ["production"]);
}

#[test]
fn environments_beyond_the_limit_are_judged_together() {
    let names = Vec::from_iter((0..20).map(|number| format!("preview-{number}")));
    let mut loads = Vec::from_iter(names.iter().map(|name| (name.as_str(), 20, 0)));
    loads.push(("last", 15, 15));
    let mut tenant = tenant(true);
    tenant.run(1, &loads);
    let verdict = tenant.instance.activity(None).verdict;
    assert_eq!(verdict.mixed_environments, ["last"]);
    assert_eq!(verdict.problems[0].environment, None);
    // It takes the place of one that has stopped.
    tenant.run(4, &loads[1..]);
    let verdict = tenant.instance.activity(None).verdict;
    assert_eq!(verdict.problems[0].environment.as_deref(), Some("last"));
}

#[test]
fn environments_are_saved() {
    let (mut first, next) = (tenant(true), tenant(true));
    first.run(1, &[("production", 15, 0), ("staging", 30, 24)]);
    let format = fixtures::Format::new(env!("CARGO_MANIFEST_DIR"), "activity-with-environments");
    let kept = format.kept().unwrap_or_default().pop().map(|kept| kept.1);
    next.load_activity(&kept.unwrap_or_else(|| first.instance.activity.export().into()));
    let verdict = next.instance.activity.last_verdict();
    assert_eq!(verdict.environments, NAMES);
    assert_eq!(verdict.problems[0].environment.as_deref(), Some("staging"));
    format.check(1, &next.instance.activity.export()).unwrap();
}
