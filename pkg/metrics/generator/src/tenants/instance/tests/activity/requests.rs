//! Which spans count as requests, and which as failed, although the labels of their series do not say.

mod processor;

use api::problems::{ProblemKind, State};
use processors::span_reading::{ProcessedPush, StoredSpans};

use super::*;

const PRODUCER: i32 = 4;
const CONSUMER: i32 = 5;
const LOCAL_PARENT: u32 = 0x101;

/// The id and the parent's id, the name, the kind and the flags of a span.
type Shape = ([u8; 2], &'static str, i32, u32);

impl Tenant {
    fn span(&self, ([id, parent], name, kind, flags): Shape) -> Span {
        Span {
            trace_id: u128::from(self.pushes + 1).to_be_bytes().into(),
            span_id: vec![id; 8],
            parent_span_id: vec![parent; if parent == 0 { 0 } else { 8 }],
            name: name.to_owned(),
            kind,
            flags,
            start_time_unix_nano: self.clock.unix_nanos() - SECOND / 50,
            end_time_unix_nano: self.clock.unix_nanos(),
            ..Span::default()
        }
    }

    /// Returns a root server span with an HTTP status code and a span status.
    fn served(&self, http: &str, code: i32) -> Span {
        Span {
            attributes: key_values(&[("http.response.status_code", http)]),
            status: Some(Status {
                code,
                ..Status::default()
            }),
            ..self.span(([1, 0], "GET", SERVER, 0))
        }
    }

    /// Returns so many of [`served`](Self::served) spans of `web`.
    fn answers(&self, kinds: &[(&str, i32, usize)]) -> Push {
        let spans = kinds
            .iter()
            .flat_map(|&(http, status, count)| vec![self.served(http, status); count]);
        push_of([("web", spans.collect())])
    }

    /// Adds spans to the series but not to the tallies, as the increments of a helper do.
    fn count_only(&self, push: &Push) -> Vec<Push> {
        let (aggregator, now) = (self.instance.aggregator(), self.clock.unix_nanos());
        let (slack, stored) = (
            aggregator.time_slack(now),
            StoredSpans::new(&aggregator.config, now),
        );
        let mut read =
            ProcessedPush::read(&push.request, &aggregator.processors, slack, stored).unwrap();
        let (time_ms, arrival_ms) = self
            .instance
            .stream_clock()
            .count(None, self.clock.unix_millis());
        aggregator.apply_ahead(&mut read, time_ms, arrival_ms);
        Vec::new()
    }

    /// Calls `send` once a second, with a collection every 15 s.
    fn play(&mut self, seconds: u64, send: impl Fn(&Self) -> Vec<Push>) -> ActivityReport {
        for second in 1..=seconds {
            for push in send(self) {
                self.instance.push(&push).unwrap();
            }
            self.pushes += 1;
            self.wait(1);
            self.instance.waiting_spans().expire();
            if second % 15 == 0 {
                self.instance.collect(CollectionKind::Periodic);
            }
        }
        self.instance.activity(None)
    }
}

fn tenant() -> Tenant {
    Tenant::new(ActivityMemory::new(1 << 20))
}

/// Pairs each case with a tenant that has span metrics, and with one that has `requests` instead.
fn for_both<T: Copy>(cases: &[T]) -> impl Iterator<Item = (T, Tenant)> {
    cases.iter().flat_map(|case| {
        [
            tenant(),
            processor::tenant_with(&[Processor::ServiceGraphs]),
        ]
        .map(|it| (*case, it))
    })
}

fn problems(report: &ActivityReport) -> Vec<(&str, ProblemKind)> {
    let problems = report.verdict.problems.iter();
    problems.map(|it| (&*it.service, it.kind)).collect()
}

#[test]
fn request_is_the_span_by_which_work_enters_a_service() {
    let (server, root) = (([1, 0], "GET", SERVER, 0), ([1, 0], "run", INTERNAL, 0));
    let local = ([2, 1], "page", SERVER, LOCAL_PARENT);
    #[rustfmt::skip]
    let cases: [(&str, &[&[Shape]], f64); 10] = [
        ("nested servers", &[&[([2, 1], "page", SERVER, 0), server]], 1.0),
        ("of one name", &[&[([2, 1], "GET", SERVER, 0), server]], 1.0),
        ("with a span between", &[&[([3, 2], "page", SERVER, 0), ([2, 1], "route", INTERNAL, 0), server]], 1.0),
        ("in separate pushes", &[&[local], &[server]], 1.0),
        ("whose outer one is missing", &[&[local]], 1.0),
        ("call to itself", &[&[([3, 2], "page", SERVER, 0), ([2, 1], "call", CLIENT, 0), server]], 2.0),
        ("job", &[&[([2, 1], "step", INTERNAL, 0), root]], 1.0),
        ("loop around a consumer", &[&[([2, 1], "process", CONSUMER, 0), root]], 1.0),
        ("poll", &[&[([1, 0], "BRPOP", CLIENT, 0)]], 0.0),
        ("cycle", &[&[([3, 2], "page", SERVER, 0), ([2, 2], "route", INTERNAL, 0)]], 1.0),
    ];
    let tenants = || [tenant(), processor::tenant_with(&[])];
    let cases = cases
        .into_iter()
        .flat_map(|case| tenants().map(|it| (case, it)));
    for ((name, pushes, per_second), mut tenant) in cases {
        let report = tenant.play(60, |tenant| {
            let spans = |shapes: &[Shape]| shapes.iter().map(|it| tenant.span(*it)).collect();
            let pushes = pushes.iter();
            pushes.map(|it| push_of([("web", spans(it))])).collect()
        });
        let web = report.services.iter().find(|it| it.name == "web");
        let got = web.map_or(0.0, |it| it.requests.per_second);
        assert!((got - per_second).abs() < 0.01, "{name}: {got}");
    }
}

#[test]
fn filtered_span_between_nested_ones_makes_no_second_request() {
    let mut config = TenantConfig::clone(&tenant().instance.config());
    let exclude = serde_json::json!([{"exclude": {"match_type": "strict", "attributes": [{"key": "name", "value": "route"}]}}]);
    config.processor.span_metrics.filter_policies = serde_json::from_value(exclude).unwrap();
    let report = Tenant::with_config(ActivityMemory::new(1 << 20), config).play(60, |tenant| {
        let shapes = [
            ([3, 2], "page", SERVER, 0),
            ([2, 1], "route", INTERNAL, 0),
            ([1, 0], "GET", SERVER, 0),
        ];
        vec![push_of([("web", shapes.map(|it| tenant.span(it)).into())])]
    });
    assert!((service(&report, "web").requests.per_second - 1.0).abs() < 0.01);
}

#[test]
fn one_nested_span_does_not_hide_its_operation() {
    let mut tenant = tenant();
    let send = |tenant: &Tenant, shapes: &[Shape]| {
        vec![push_of([(
            "web",
            shapes.iter().map(|it| tenant.span(*it)).collect(),
        )])]
    };
    tenant.play(30, |it| send(it, &[([1, 0], "GET /page", SERVER, 0)]));
    tenant.play(1, |it| {
        send(
            it,
            &[
                ([2, 1], "GET /page", SERVER, 0),
                ([1, 0], "GET /all", SERVER, 0),
            ],
        )
    });
    tenant.play(15, |_| Vec::new());
    let endpoints = tenant
        .instance
        .activity(Some("web"))
        .detail
        .unwrap()
        .endpoints;
    assert!(
        endpoints.iter().all(|it| it.is_request == Some(true)),
        "{endpoints:?}"
    );
}

#[test]
fn nesting_and_wrong_flags_hide_no_failure_on_pages() {
    let (health, outer) = (
        ([9, 0], "GET /health", SERVER, 0),
        ([1, 0], "POST /mcp", SERVER, 0),
    );
    let inner = ([2, 1], "tools/call", SERVER, LOCAL_PARENT);
    // The spans that succeed, the one that fails in every second trace, and the requests in a second.
    let cases: [(&str, &[Shape], Shape, f64); 4] = [
        ("wrong flags", &[health], inner, 4.0),
        ("inner failure", &[outer], inner, 2.0),
        ("outer failure", &[inner], ([1, 0], "GET", SERVER, 0), 2.0),
        (
            "poll",
            &[([1, 0], "recv", CONSUMER, 0)],
            ([2, 1], "process", CONSUMER, LOCAL_PARENT),
            2.0,
        ),
    ];
    for ((name, good, failing, per_second), mut tenant) in for_both(&cases) {
        let report = tenant.play(60, |tenant| {
            let pushes = [0, 2].into_iter().flat_map(|status| {
                let span = move |shape, status| {
                    let mut span = tenant.span(shape);
                    span.status = tenant.served("", status).status;
                    span
                };
                let spans = [span(failing, status)]
                    .into_iter()
                    .chain(good.iter().map(move |it| span(*it, 0)));
                spans.map(move |mut span| {
                    span.trace_id[0] = status as u8;
                    push_of([("web", vec![span])])
                })
            });
            pushes.collect()
        });
        let got = &service(&report, "web").requests;
        assert!(
            (got.per_second - per_second).abs() < 0.01,
            "{name}: {got:?}"
        );
        assert!(
            (got.errors_per_second - 1.0).abs() < 0.01,
            "{name}: {got:?}"
        );
        assert_eq!(problems(&report), [("web", ProblemKind::Failing)], "{name}");
    }
}

#[test]
#[ignore = "slow"]
fn pages_and_verdict_agree_on_what_has_failed() {
    for (http, status, spans, share) in [
        ("503", 0, 4, 0.5),
        ("404", 2, 4, 0.0),
        ("503", 0, 1_000, 0.5),
        ("404", 2, 1_000, 0.0),
    ] {
        let report = tenant().play(60, |tenant| {
            let pair = [tenant.served(http, status), tenant.served("200", 0)];
            let spans = pair.into_iter().cycle().take(spans);
            vec![push_of([("web", spans.collect())])]
        });
        let requests = &service(&report, "web").requests;
        let got = requests.errors_per_second / requests.per_second;
        assert!((got - share).abs() < 0.01, "{http} {spans}: {got}");
        assert_eq!(
            problems(&report).len(),
            usize::from(share > 0.0),
            "{http} {spans}"
        );
    }
}

fn failed_share(tenant: &Tenant) -> f64 {
    let report = tenant.instance.activity(None);
    let requests = &service(&report, "web").requests;
    requests.errors_per_second / requests.per_second
}

#[test]
fn old_tally_of_refusals_hides_no_new_failures() {
    let mut tenant = tenant();
    tenant.play(45, |it| vec![it.answers(&[("404", 2, 1), ("200", 0, 19)])]);
    let report = tenant.play(90, |it| {
        it.count_only(&it.answers(&[("404", 2, 1), ("500", 2, 19)]))
    });
    assert_eq!(problems(&report), [("web", ProblemKind::Failing)]);
    assert!(failed_share(&tenant) > 0.8);
}

#[test]
fn old_tally_makes_no_failures() {
    for (tallied, later) in [(("503", 0, 15), 0), (("404", 2, 15), 1)] {
        let mut tenant = tenant();
        tenant.play(15, |it| vec![it.answers(&[tallied])]);
        tenant.play(120, |it| it.count_only(&it.answers(&[("200", 0, 1)])));
        tenant.count_only(&tenant.answers(&[("404", 2, later)]));
        tenant.play(15, |it| it.count_only(&it.answers(&[("200", 0, 1)])));
        assert_eq!(failed_share(&tenant), 0.0, "{tallied:?}");
    }
}

#[test]
fn inner_spans_become_requests_when_outer_ones_are_dropped() {
    let mut tenant = tenant();
    let send = |tenant: &Tenant, other: Shape| {
        let shapes = [([2, 1], "page", SERVER, LOCAL_PARENT), other];
        shapes
            .map(|it| push_of([("web", vec![tenant.span(it)])]))
            .into()
    };
    for (other, want) in [
        (([1, 0], "GET", SERVER, 0), 1.0),
        (([3, 0], "process", CONSUMER, 0), 2.0),
    ] {
        let report = tenant.play(240, |it| send(it, other));
        let got = service(&report, "web").requests.per_second;
        assert!((got - want).abs() < 0.01, "{other:?}: {got}");
    }
}

#[test]
fn codes_count_under_each_key_and_in_each_form() {
    let (old, new) = ("rpc.grpc.status_code", "rpc.response.status_code");
    for (attributes, status, want) in [
        (&[(new, "5")][..], 2, 0.0),
        (&[(old, "NOT_FOUND")], 2, 0.0),
        (&[(new, "UNAVAILABLE")], 0, 1.0),
        (&[(new, "other"), (old, "14")], 0, 1.0),
        (
            &[
                ("http.response.status_code", "200"),
                ("http.status_code", "503"),
            ],
            0,
            1.0,
        ),
        (&[("error", "true")], 0, 1.0),
    ] {
        let mut tenant = tenant();
        tenant.play(15, |tenant| {
            let mut span = tenant.served("", status);
            span.attributes = key_values(attributes);
            vec![push_of([("web", vec![span])])]
        });
        assert_eq!(failed_share(&tenant), want, "{attributes:?}");
    }
}

#[test]
fn rules_of_the_tenant_decide_for_pages_and_problems() {
    let rule = |code: &str| {
        let attributes =
            [serde_json::json!({"key": "span.http.response.status_code", "value": code})];
        serde_json::json!([{"match_type": "strict", "attributes": attributes}])
    };
    let rules = serde_json::json!({"include": rule("429"), "exclude": rule("503")});
    for ((http, status, is_failed), tenant) in for_both(&[("429", 0, true), ("503", 2, false)]) {
        let mut config = TenantConfig::clone(&tenant.instance.config());
        config.failures = serde_json::from_value(rules.clone()).unwrap();
        let mut tenant = Tenant::with_config(ActivityMemory::new(1 << 20), config);
        let report = tenant.play(120, |it| vec![it.answers(&[(http, status, 5)])]);
        let failing = [("web", ProblemKind::Failing)];
        assert_eq!(problems(&report), failing[..is_failed.into()], "{http}");
        let requests = &service(&report, "web").requests;
        assert_eq!(requests.errors_per_second > 4.9, is_failed, "{http}");
        assert!(requests.differs_from_status, "{http}");
        let on_edge = report.edges[0].requests.errors_per_second;
        assert!(is_failed || on_edge < 0.01, "{http}: {on_edge}");
    }
}

#[test]
fn refused_calls_show_that_the_status_is_misleading() {
    let report = tenant().play(15, |tenant| {
        let mut lookup = tenant.served("404", 2);
        lookup.kind = CLIENT;
        vec![
            push_of([("web", vec![lookup])]),
            tenant.answers(&[("200", 0, 1)]),
        ]
    });
    assert!(service(&report, "web").requests.differs_from_status);
}

#[test]
fn failures_of_a_rare_operation_are_found_in_a_busy_tenant() {
    for (usual, failing) in [(("200", 0), ("503", 0)), (("404", 2), ("500", 2))] {
        let mut tenant = tenant();
        let send = |tenant: &Tenant, (http, status): (&str, i32)| {
            let others = vec![tenant.span(([2, 1], "step", INTERNAL, 0)); 1_000];
            let web = vec![tenant.served(http, status)];
            vec![push_of([("batch", others)]), push_of([("web", web)])]
        };
        assert_eq!(problems(&tenant.play(30, |it| send(it, usual))), []);
        let report = tenant.play(30, |it| send(it, failing));
        assert_eq!(problems(&report), [("web", ProblemKind::Failing)]);
    }
}

#[test]
fn edges_count_answers_such_as_404_only_if_requests_fail_by_them() {
    // The answer of `coupons`, that of `web` to its own caller, and the failed share of the edge.
    for ((name, answer, own, want), mut tenant) in for_both(&[
        ("404", "404", ("200", 0), 0.0),
        ("500", "500", ("200", 0), 1.0),
        ("429 that fails the caller", "429", ("500", 2), 1.0),
    ]) {
        let report = tenant.play(90, |tenant| {
            let call = |id, attributes: &[(&str, &str)]| Span {
                attributes: key_values(attributes),
                status: tenant.served("", 2).status,
                ..tenant.span(([id, 1], "call", CLIENT, 0))
            };
            let to_coupons = [("server.address", "coupons"), ("http.status_code", answer)];
            let web = vec![
                tenant.served(own.0, own.1),
                call(2, &to_coupons),
                call(3, &[("db.system", "redis")]),
            ];
            vec![push_of([("web", web)])]
        });
        for (server, want) in [("coupons", want), ("redis", 1.0)] {
            let edge = report.edges.iter().find(|edge| edge.server == server);
            let calls = &edge.unwrap().requests;
            let got = calls.errors_per_second / calls.per_second;
            assert!((got - want).abs() < 0.01, "{name}, {server}: {got}");
        }
    }
}

#[test]
fn shares_are_saved() {
    let send = |tenant: &Tenant| {
        let nested = tenant.span(([2, 1], "page", SERVER, 0));
        vec![push_of([("web", vec![nested, tenant.served("404", 2)])])]
    };
    let mut tenant = tenant();
    tenant.play(15, send);
    let format = fixtures::Format::new(env!("CARGO_MANIFEST_DIR"), "activity-with-shares");
    let kept = format.kept().unwrap_or_default().pop().map(|kept| kept.1);
    let saved = kept.unwrap_or_else(|| tenant.instance.activity.export().into());
    let mut next = self::tenant();
    let (aggregator, now_ms) = (next.instance.aggregator(), next.clock.unix_millis());
    let activity = &next.instance.activity;
    activity.read(&*saved, aggregator.series(), now_ms).unwrap();
    format.check(1, &activity.export()).unwrap();
    // The first verdict of the next home is not due yet.
    let report = next.play(2, send);
    let requests = &service(&report, "web").requests;
    assert_eq!(
        (requests.per_second, requests.errors_per_second),
        (1.0, 0.0)
    );
}

#[test]
fn proxy_is_not_named_if_edges_miss_the_failures_of_its_backend() {
    for (use_http_status, key, [good, bad]) in [
        (false, "http.response.status_code", ["200", "503"]),
        (true, "rpc.grpc.status_code", ["0", "13"]),
        (true, "error.type", ["none", "timeout"]),
    ] {
        let mut config = TenantConfig::clone(&tenant().instance.config());
        config.processor.service_graphs.use_http_status = use_http_status;
        let mut tenant = Tenant::with_config(ActivityMemory::new(1 << 20), config);
        for (code, want) in [(good, &[][..]), (bad, &[("api", ProblemKind::Failing)])] {
            let report = tenant.play(120, |tenant| {
                let answer = |shape| Span {
                    attributes: key_values(&[(key, code)]),
                    ..tenant.span(shape)
                };
                let proxy = vec![
                    answer(([1, 0], "GET", SERVER, 0)),
                    tenant.span(([2, 1], "call", CLIENT, 0)),
                ];
                let api = vec![answer(([3, 2], "items", SERVER, 0))];
                vec![push_of([("proxy", proxy), ("api", api)])]
            });
            assert_eq!(problems(&report), want, "{key}");
        }
    }
}

#[test]
fn failures_that_one_edge_has_counted_are_not_added_to_another() {
    let report = tenant().play(120, |tenant| {
        let call = |caller, id, code, status| {
            let client = Span {
                status: tenant.served("", status).status,
                ..tenant.span(([id, 0], "call", CLIENT, 0))
            };
            let server = Span {
                attributes: key_values(&[("rpc.grpc.status_code", code)]),
                ..tenant.span(([id + 1, id], "items", SERVER, 0))
            };
            push_of([(caller, vec![client]), ("api", vec![server])])
        };
        let direct = Span {
            attributes: key_values(&[("rpc.grpc.status_code", "13")]),
            status: tenant.served("", 2).status,
            ..tenant.span(([9, 0], "items", SERVER, 0))
        };
        let direct = push_of([("api", vec![direct])]);
        vec![call("web", 1, "13", 2), call("app", 3, "0", 0), direct]
    });
    assert_eq!(report.verdict.problems[0].affected, ["web"]);
}

#[test]
fn refusals_and_messages_do_not_hide_failures_that_an_edge_misses() {
    for (name, kinds, code, status) in [
        ("refusals", [CLIENT, SERVER], "5", 2),
        ("messages", [PRODUCER, CONSUMER], "0", 0),
    ] {
        let report = tenant().play(120, |tenant| {
            let answer = |shape, code| Span {
                attributes: key_values(&[("rpc.grpc.status_code", code)]),
                ..tenant.span(shape)
            };
            let mut proxy = vec![answer(([1, 0], "GET", SERVER, 0), "13")];
            proxy.push(tenant.span(([2, 1], "call", CLIENT, 0)));
            let mut api = vec![answer(([3, 2], "items", SERVER, 0), "13")];
            let mut web = Vec::new();
            for id in [4, 6, 8] {
                web.push(Span {
                    status: tenant.served("", status).status,
                    ..answer(([id, 0], "find", kinds[0], 0), code)
                });
                api.push(answer(([id + 1, id], "find", kinds[1], 0), code));
            }
            vec![push_of([("proxy", proxy), ("api", api), ("web", web)])]
        });
        assert_eq!(problems(&report), [("api", ProblemKind::Failing)], "{name}");
    }
}

#[test]
fn database_that_answers_with_404_is_not_down() {
    let down = [("elasticsearch", ProblemKind::Down)];
    for ((http, want), mut tenant) in for_both(&[("404", &[][..]), ("503", &down)]) {
        let report = tenant.play(180, |tenant| {
            let lookup = Span {
                attributes: key_values(&[
                    ("db.system", "elasticsearch"),
                    ("http.response.status_code", http),
                ]),
                status: tenant.served("", 2).status,
                ..tenant.span(([2, 1], "get", CLIENT, 0))
            };
            vec![push_of([("web", vec![lookup, tenant.served("200", 0)])])]
        });
        assert_eq!(problems(&report), want, "{http}");
    }
}

#[test]
fn processing_below_a_poll_is_a_request() {
    let report = tenant().play(120, |tenant| {
        let consumer = |ids, operation, status| Span {
            attributes: key_values(&[("messaging.operation.type", operation)]),
            status: tenant.served("", status).status,
            ..tenant.span((ids, operation, CONSUMER, 0))
        };
        let spans = vec![
            consumer([1, 0], "receive", 0),
            consumer([2, 1], "process", 2),
        ];
        vec![push_of([("worker", spans)])]
    });
    assert_eq!(problems(&report), [("worker", ProblemKind::Failing)]);
}

#[test]
fn waiting_for_messages_is_no_slow_request() {
    let (old, new) = ("messaging.operation", "messaging.operation.type");
    let slow = [("worker", ProblemKind::Slow)];
    for (name, operation, parent, has_link, want) in [
        ("empty queue", (new, "receive"), 0, false, &[][..]),
        ("older key", (old, "receive"), 0, false, &[]),
        ("rarer messages", (new, "receive"), 0, true, &[]),
        ("processing", (new, "process"), 0, false, &slow),
        ("listener of one message", (old, "receive"), 1, false, &slow),
    ] {
        let mut tenant = tenant();
        let send = |tenant: &Tenant, seconds| {
            let queue = [
                ("messaging.system", "aws_sqs"),
                ("messaging.destination.name", "mails"),
            ];
            let sent = Span {
                attributes: key_values(&queue),
                ..tenant.span(([1, 0], "send", PRODUCER, 0))
            };
            let mut span = tenant.span(([2, parent], "mails", CONSUMER, 0));
            span.attributes = key_values(&[queue[0], queue[1], operation]);
            span.start_time_unix_nano -= seconds * SECOND;
            if has_link {
                span.links.push(proto::otlp::trace::span::Link {
                    trace_id: sent.trace_id.clone(),
                    span_id: sent.span_id.clone(),
                    ..Default::default()
                });
            }
            vec![push_of([("web", vec![sent]), ("worker", vec![span])])]
        };
        tenant.play(180, |it| send(it, 0));
        let report = tenant.play(120, |it| send(it, 20));
        assert_eq!(problems(&report), want, "{name}");
        assert!(!want.is_empty() || report.verdict.state == State::Ok);
    }
}

#[test]
fn failed_traces_are_listed_among_more_refusals() {
    let mut tenant = tenant();
    tenant.play(60, |tenant| {
        let spans = ["500", "404", "404"].map(|http| tenant.served(http, 2));
        vec![push_of([("web", spans.into())])]
    });
    let traces = tenant.instance.activity(Some("web")).detail.unwrap().traces;
    assert!(
        traces.iter().filter(|trace| trace.is_error).count() > 1,
        "{traces:?}"
    );
}

#[test]
fn tallies_from_before_a_restart_are_discarded() {
    let mut tenant = tenant();
    let push = push_of([("web", vec![tenant.served("503", 0); 1_000])]);
    tenant.instance.push(&push).unwrap();
    let (aggregator, now_ms) = (tenant.instance.aggregator(), tenant.clock.unix_millis());
    tenant
        .instance
        .activity
        .restart(aggregator.series(), now_ms);
    tenant.play(15, |tenant| {
        vec![push_of([("web", vec![tenant.served("200", 0)])])]
    });
    assert_eq!(failed_share(&tenant), 0.0);
}

#[test]
fn backend_is_named_only_if_its_caller_answers_with_gateway_errors() {
    for (http, want) in [
        ("503", ("api", ProblemKind::Down)),
        ("500", ("proxy", ProblemKind::Failing)),
    ] {
        let mut tenant = tenant();
        tenant.play(180, |tenant| {
            let proxy = vec![
                tenant.served("200", 0),
                tenant.span(([2, 1], "call", CLIENT, 0)),
            ];
            let api = vec![tenant.span(([3, 2], "items", SERVER, 0))];
            vec![push_of([("proxy", proxy), ("api", api)])]
        });
        let fail = |tenant: &Tenant| vec![push_of([("proxy", vec![tenant.served(http, 2)])])];
        for seconds in [60, 600] {
            assert_eq!(problems(&tenant.play(seconds, fail)), [want], "{seconds}");
        }
    }
}

#[test]
fn closing_websockets_are_no_slow_requests() {
    let mut tenant = tenant();
    for connections in [0, 3] {
        let report = tenant.play(180, |tenant| {
            let mut connection = tenant.served("101", 0);
            connection.start_time_unix_nano -= 200 * SECOND;
            let mut spans = vec![tenant.served("200", 0); 6];
            spans.extend(vec![connection; connections]);
            vec![push_of([("proxy", spans)])]
        });
        assert_ne!(report.verdict.state, State::Learning);
        assert_eq!(
            (problems(&report), &*report.verdict.ended),
            (vec![], &[][..])
        );
    }
}

#[test]
fn notices_and_the_long_scale_are_saved() {
    let mut tenant = tenant();
    let report = tenant.play(60, |tenant| {
        let mut lookup = tenant.span(([2, 1], "lookup", CLIENT, 0));
        lookup.attributes = key_values(&[("server.address", "objects.example")]);
        lookup.status = tenant.served("404", 2).status;
        vec![push_of([("web", vec![lookup, tenant.served("200", 0)])])]
    });
    assert_eq!(problems(&report), []);
    assert_eq!(report.verdict.notices[0].service, "objects.example");
    let format = fixtures::Format::new(env!("CARGO_MANIFEST_DIR"), "activity-with-second-block");
    // The fixture is read and written again, so that it does not depend on the rule.
    let kept = format.kept().unwrap_or_default().pop().map(|kept| kept.1);
    let saved = kept.unwrap_or_else(|| tenant.instance.activity.export().into());
    let next = self::tenant().instance;
    let aggregator = next.aggregator();
    next.activity.read(&*saved, aggregator.series(), 1).unwrap();
    assert_eq!(next.activity.last_verdict().notices.len(), 1);
    format.check(1, &next.activity.export()).unwrap();
}
