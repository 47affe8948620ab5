use api::problems::{Problem, ProblemKind, State};
use api::services::{EdgeSummary, NodeKind, RequestStats, ServiceSummary};
use api::tenants::MissingNode;

use super::*;

fn requests(per_second: f64, errors: f64) -> RequestStats {
    RequestStats {
        per_second,
        errors_per_second: per_second * errors,
        p95_seconds: Some(0.045),
        ..RequestStats::default()
    }
}

fn service(name: &str, kind: NodeKind) -> ServiceSummary {
    ServiceSummary {
        name: name.to_owned(),
        kind,
        requests: requests(12.0, 0.0),
        ..ServiceSummary::default()
    }
}

fn call(client: &str, server: &str, connection_type: &str) -> EdgeSummary {
    EdgeSummary {
        client: client.to_owned(),
        server: server.to_owned(),
        connection_type: connection_type.to_owned(),
        requests: requests(12.0, 0.0),
    }
}

fn shop() -> ServicesResponse {
    ServicesResponse {
        has_spans: true,
        until_ms: Some(1_766_565_790_000),
        period_seconds: 60.0,
        services: vec![
            service("checkout", NodeKind::Service),
            service("frontend", NodeKind::Service),
            service("orders-db", NodeKind::Database),
        ],
        edges: vec![
            call("frontend", "checkout", ""),
            call("checkout", "orders-db", "database"),
        ],
        ..ServicesResponse::default()
    }
}

fn add_problem(
    response: &mut ServicesResponse,
    service: &str,
    kind: ProblemKind,
    affected: &[&str],
) {
    response.verdict.state = State::Problems;
    response.verdict.problems.push(Problem {
        service: service.to_owned(),
        kind,
        evidence: format!("numbers of {service}"),
        environment: None,
        affected: affected.iter().map(|name| (*name).to_owned()).collect(),
        ..Problem::default()
    });
}

fn page_of(response: &ServicesResponse) -> String {
    page(&Frame::default(), response, &MapOptions::default())
}

/// The values of an attribute, in the order of the page.
fn values<'a>(page: &'a str, attribute: &str) -> Vec<&'a str> {
    page.split(&format!(" {attribute}=\""))
        .skip(1)
        .filter_map(|rest| rest.split('"').next())
        .collect()
}

#[test]
fn a_failing_service_is_named_above_the_map_and_marked_in_words() {
    let mut shop = shop();
    add_problem(&mut shop, "checkout", ProblemKind::Failing, &[]);
    shop.services[0].requests = requests(12.0, 0.34);
    shop.edges[0].requests = requests(12.0, 0.34);
    let page = page_of(&shop);
    assert!(page.contains("✕ Failing: </strong><a href=\"#n"), "{page}");
    assert!(
        page.contains(
            "checkout, service: 12 requests per second, 34 % failed, 95th percentile 45 ms"
        ),
        "{page}"
    );
    assert!(page.contains("frontend calls checkout: 12 requests per second, 34 % failed"));
    assert_eq!(page.matches("class=\"edge failing\"").count(), 1);
}

#[test]
fn only_the_service_where_a_slowdown_starts_is_highlighted() {
    let mut shop = shop();
    shop.services[2].requests = requests(12.0, 0.02);
    add_problem(&mut shop, "orders-db", ProblemKind::Slow, &["checkout"]);
    let page = page_of(&shop);
    let mut classes = values(page.split("map-legend").next().unwrap(), "class");
    classes.retain(|class| class.contains("slowed"));
    assert_eq!(classes, ["node fine affected slowed", "node some slowed"]);
}

#[test]
fn links_of_a_problem_lead_to_its_environment() {
    let mut shop = shop();
    add_problem(&mut shop, "checkout", ProblemKind::Down, &["frontend"]);
    shop.verdict.problems[0].environment = Some("staging".to_owned());
    let page = page_of(&shop);
    assert!(page.contains("/?environment=staging&amp;focus=checkout"));
    assert!(page.contains("/?environment=staging&amp;focus=frontend"));
}

#[test]
fn slowdown_in_one_environment_does_not_cover_an_outage_in_another() {
    let mut shop = shop();
    shop.services[0].requests = requests(0.0, 0.0);
    add_problem(&mut shop, "checkout", ProblemKind::Down, &[]);
    add_problem(&mut shop, "checkout", ProblemKind::Slow, &[]);
    assert!(page_of(&shop).contains(">down</text>"));
}

#[test]
fn service_that_is_down_is_filled_and_its_failing_caller_is_not() {
    let mut shop = shop();
    shop.services[0].requests = requests(0.0, 0.0);
    shop.services[1].requests = requests(12.0, 1.0);
    add_problem(&mut shop, "checkout", ProblemKind::Down, &["frontend"]);
    let page = page_of(&shop);
    let mut classes = values(page.split("map-legend").next().unwrap(), "class");
    classes.retain(|class| class.starts_with("node "));
    assert_eq!(
        classes,
        ["node failing affected", "node failing", "node fine"]
    );
    assert!(
        page.contains(">down</text>") && page.contains("numbers of checkout"),
        "{page}"
    );
}

#[test]
fn new_rates_move_nothing() {
    let shop = shop();
    let mut busy = shop.clone();
    busy.edges[1].requests = requests(90_000.0, 0.5);
    busy.services[0].requests = requests(0.0, 0.0);
    // Another order of the answer is the same map, too.
    busy.services.reverse();
    busy.edges.reverse();
    let (before, after) = (page_of(&shop), page_of(&busy));
    assert_ne!(before, after);
    for attribute in ["transform", "d", "id", "data-width", "data-height"] {
        assert_eq!(
            values(&before, attribute),
            values(&after, attribute),
            "{attribute}"
        );
    }
}

#[test]
fn names_are_text() {
    let long = "x".repeat(2_000);
    let names = [
        "<script>alert(1)</script>",
        "\" onload=\"alert(1)",
        "",
        &long,
    ];
    let mut response = shop();
    for name in names {
        response.services.push(service(name, NodeKind::Service));
        response.edges.push(call("frontend", name, name));
        add_problem(&mut response, name, ProblemKind::Failing, &[name]);
    }
    let page = page_of(&response);
    assert!(
        !page.contains("<script>alert") && !page.contains("\" onload"),
        "{page}"
    );
    assert!(
        page.contains("(no name)") && page.contains("xxx…xxx"),
        "{page}"
    );
    // Styles in the markup would be blocked by the policy.
    assert!(!page.contains(" style="));
    let mut ids = values(&page, "id");
    ids.sort_unstable();
    let count = ids.len();
    ids.dedup();
    assert_eq!(ids.len(), count);
}

#[test]
fn what_is_missing_is_said_with_what_to_do() {
    let mut response = shop();
    response.missing.push(MissingNode {
        node: "generator-2".to_owned(),
        why: "no answer".to_owned(),
    });
    response.services.push(ServiceSummary {
        unconnected: Some(Unconnected::OnlyInternalSpans),
        ..service("report", NodeKind::Service)
    });
    let page = page_of(&response);
    assert!(
        page.contains("Partial result") && page.contains("generator-2"),
        "{page}"
    );
    assert!(
        page.contains("1 service without calls: only internal spans arrive"),
        "{page}"
    );

    response.edges.clear();
    assert!(page_of(&response).contains("No calls between services yet"));
    for service in &mut response.services {
        service.unconnected = Some(Unconnected::ProcessorOff);
    }
    assert!(page_of(&response).contains("metrics_generator.processors"));

    response.services.clear();
    assert!(page_of(&response).contains("with the next update"));
    response.has_spans = false;
    assert!(page_of(&response).contains("href=\"/send\""));
}

#[test]
fn focus_that_finds_nothing_leads_back() {
    let options = MapOptions {
        focus: Some("<b>".to_owned()),
        ..MapOptions::default()
    };
    let page = page(&Frame::default(), &shop(), &options);
    assert!(page.contains("No service has this name"), "{page}");
    assert!(!page.contains("<b>"), "{page}");
}

#[test]
fn line_is_green_only_if_all_is_known_to_be_well() {
    for state in [
        State::Unavailable,
        State::Idle,
        State::Learning,
        State::Unclear,
        State::CatchingUp,
        State::Ok,
    ] {
        let mut shop = shop();
        shop.verdict.state = state;
        let page = page_of(&shop);
        assert_eq!(page.contains('✓'), state == State::Ok, "{state:?}");
        assert_eq!(
            page.contains("Cannot tell"),
            state != State::Ok,
            "{state:?}"
        );
    }
}

#[test]
fn notice_is_listed_as_text_below_a_green_line() {
    let mut shop = shop();
    shop.verdict.state = State::Ok;
    shop.verdict.notices.push(Problem {
        service: "<cache>".to_owned(),
        evidence: "<15 ms>".to_owned(),
        ..Problem::default()
    });
    let page = page_of(&shop);
    for text in [
        "✓ No problems that users feel.",
        ">Notice</span> ",
        "&lt;cache&gt;",
        "&lt;15 ms&gt;",
    ] {
        assert!(page.contains(text), "{text}: {page}");
    }
}

#[test]
fn ended_problems_are_listed_with_start_and_end() {
    let mut shop = shop();
    assert!(!page_of(&shop).contains("in the last hour"));
    shop.verdict.ended.push(Problem {
        since_ms: 60_000,
        until_ms: Some(180_000),
        ..Problem::default()
    });
    let page = page_of(&shop);
    for text in [
        "1 problem in the last hour",
        "all services",
        "00:01:00",
        "00:03:00",
    ] {
        assert!(page.contains(text), "{text}: {page}");
    }
}

#[test]
fn part_of_the_map_links_to_a_problem_elsewhere() {
    let mut shop = shop();
    shop.services.push(service("payments", NodeKind::Service));
    add_problem(&mut shop, "payments", ProblemKind::Failing, &[]);
    for (focus, link) in [("orders-db", "/?focus=payments"), ("payments", "#n")] {
        let focus = Some(focus.to_owned());
        let page = page(
            &Frame::default(),
            &shop,
            &MapOptions {
                focus,
                ..MapOptions::default()
            },
        );
        assert!(
            page.contains(&format!("Failing: </strong><a href=\"{link}")),
            "{page}"
        );
    }
}

/// Services and calls that differ for each seed, with cycles, loops, repeated calls, services without
/// calls, and calls without their services.
fn random_shop(seed: u64) -> ServicesResponse {
    let mut state = seed;
    let mut below = |limit: u64| {
        state = state
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        (state >> 33) % limit
    };
    let names = 1 + seed % 40;
    let errors = [0.0, 0.0, 0.02, 0.5];
    let mut response = shop();
    for _ in 0..below(names + 1) {
        let mut service = service(&format!("s{}", below(names)), NodeKind::Service);
        service.requests = requests(12.0, errors[below(4) as usize]);
        service.history.p95_seconds = vec![Some(0.01 * (1 + below(4)) as f64); 4];
        response.services.push(service);
    }
    for _ in 0..below(3 * names) {
        let [client, server] = [below(names), below(names)].map(|name| format!("s{name}"));
        let mut call = call(&client, &server, ["", "database"][below(2) as usize]);
        call.requests = requests(12.0, errors[below(4) as usize]);
        response.edges.push(call);
    }
    response
}

#[test]
fn every_call_of_the_focus_is_drawn_forall_graphs() {
    for seed in 0..200 {
        let response = random_shop(seed);
        let drawn = |page: String| values(&page, "data-from").len();
        let all = MapOptions {
            view: Some("all".to_owned()),
            ..MapOptions::default()
        };
        assert_eq!(
            drawn(page(&Frame::default(), &response, &all)),
            response.edges.len(),
            "{seed}"
        );
        let focus = Some("s0".to_owned());
        let focused = page(
            &Frame::default(),
            &response,
            &MapOptions {
                focus,
                ..MapOptions::default()
            },
        );
        let edges = response.edges.iter();
        let own = edges.filter(|edge| edge.client == "s0" || edge.server == "s0");
        assert_eq!(drawn(focused), own.count(), "{seed}");
    }
}

/// 300 services, each but the first with the caller that `caller` returns for its number.
fn company(caller: fn(usize) -> Option<usize>, namespaces: usize) -> ServicesResponse {
    let mut response = ServicesResponse::default();
    for number in 0..300_usize {
        let name = format!("s{number}");
        let namespace = number
            .checked_rem(namespaces)
            .map(|team| format!("team-{team}"));
        response.services.push(ServiceSummary {
            namespace: namespace.unwrap_or_default(),
            ..service(&name, NodeKind::Service)
        });
        let caller = caller(number).filter(|_| number > 0);
        response
            .edges
            .extend(caller.map(|caller| call(&format!("s{caller}"), &name, "")));
    }
    response
}

/// The names of the nodes that are drawn.
fn drawn(response: &ServicesResponse, group: Option<&str>) -> Vec<String> {
    let options = MapOptions {
        group: group.map(str::to_owned),
        ..MapOptions::default()
    };
    let page = page(&Frame::default(), response, &options);
    let texts = page.split("<text class=\"name\"").skip(1);
    texts
        .map(|text| {
            let element = text.split("</text>").next().unwrap();
            element.split(['>', '<']).skip(1).step_by(2).collect()
        })
        .collect()
}

#[test]
fn large_map_opens_on_few_groups_that_unfold_to_every_service() {
    for (case, response) in [
        ("namespaces", company(|number| Some(number / 4), 12)),
        ("large namespaces", company(|number| Some(number / 4), 2)),
        ("tree", company(|number| Some(number / 4), 0)),
        ("star", company(|_| Some(0), 0)),
        ("cycle", company(|number| Some(number % 299 + 1), 0)),
        ("no calls", company(|_| None, 0)),
    ] {
        let first = drawn(&response, None);
        assert!((10..=16).contains(&first.len()), "{case}: {first:?}");
        let mut found = Vec::new();
        for group in groups::of(&Graph::of(&response)) {
            let mut members = drawn(&response, Some(group.key));
            members.retain(|name| !first.contains(name));
            assert!(members.len() <= groups::MAX_MEMBERS, "{case}");
            found.extend(members);
        }
        found.sort();
        let all: Vec<_> = Graph::of(&response)
            .nodes
            .iter()
            .map(|node| node.name)
            .collect();
        assert_eq!(found, all, "{case}");
    }
}

#[test]
fn large_map_opens_on_a_problem_and_its_path() {
    let mut response = company(|number| Some(number / 4), 12);
    add_problem(&mut response, "s100", ProblemKind::Down, &["s25"]);
    assert_eq!(drawn(&response, None), ["s0", "s1", "s6", "s25", "s100"]);
    assert!(drawn(&response, Some("s7")).contains(&"s19".to_owned()));
}

#[test]
fn same_requests_have_the_same_numbers_on_node_edge_and_in_tables() {
    let mut shop = shop();
    shop.services[0].requests = requests(12.3, 0.0275);
    shop.edges[0].requests = requests(12.1, 0.028);
    shop.edges[0].requests.p95_seconds = Some(0.095);
    let page = page_of(&shop);
    assert_eq!(page.matches("✕ 2.75 %").count(), 3);
    assert!(
        !page.contains("12.1/s") && !page.contains("95 ms"),
        "{page}"
    );
}
