//! Unpaired calls belong to the service that earlier calls showed behind their target.

use model::Clock;

use super::{accurate, config, start_in};
use crate::harness::{Harness, NOW};

impl Harness {
    /// Sends a call of `web` to each service in turn. Their client spans have the same attributes.
    fn pair(&self, first_trace: u32, attributes: &str, services: &[&str]) {
        for (trace, service) in (first_trace..).zip(services) {
            let (client, server) = (
                format!("web client 1 {attributes}"),
                format!("{service} server 2^1"),
            );
            self.send(trace, &[&client, &server]);
        }
    }

    /// Sends a failed call of `probe` without a server span, and returns the end of its edge.
    async fn callee_of(&self, attributes: &str) -> String {
        self.pass(1).await;
        self.send(9_999, &[&format!("probe client 1 failed {attributes}")]);
        self.pass(11).await;
        let calls = self.graph_calls().await;
        let mut own = calls.iter().filter_map(|edge| edge.strip_prefix("probe->"));
        let callee = own.next().unwrap().strip_suffix(" 1/1").unwrap();
        assert_eq!(own.next(), None);
        callee.to_owned()
    }
}

#[tokio::test]
async fn unpaired_call_finds_the_service_by_any_target_of_a_paired_one() {
    let java = "server.address=pay.svc server.port=8080 url.full=http://pay.svc:8080/a";
    let go = "server.address=10.0.0.5 server.port=9090 rpc.method=demo.Pay/Quote";
    for (what, paired, unpaired, want) in [
        (
            "the same address",
            java,
            "server.address=pay.svc server.port=8080",
            "pay",
        ),
        (
            "only a URL",
            java,
            "http.url=http://PAY.svc:8080/b?c",
            "pay",
        ),
        (
            "learned from a URL",
            "http.url=https://pay.svc/a",
            "server.address=pay.svc server.port=443",
            "pay",
        ),
        (
            "the old names",
            java,
            "net.peer.name=pay.svc net.peer.port=8080",
            "pay",
        ),
        ("no port", java, "server.address=pay.svc", "pay"),
        (
            "learned without the default port",
            "server.address=pay.svc",
            "url.full=http://pay.svc/",
            "pay",
        ),
        (
            "a URL beside an IP address",
            "server.address=10.0.0.5 url.full=http://pay.svc/",
            "http.url=http://pay.svc/",
            "pay",
        ),
        (
            "loopback",
            "url.full=http://localhost:81/",
            "url.full=http://127.0.0.1:81/",
            "pay",
        ),
        (
            "gRPC without an address",
            go,
            "rpc.method=demo.Pay/Charge",
            "pay",
        ),
        (
            "the old conventions of gRPC",
            go,
            "rpc.service=demo.Pay rpc.method=Charge",
            "pay",
        ),
        (
            "a new instance",
            go,
            "server.address=10.0.0.6 server.port=9090 rpc.method=demo.Pay/Quote",
            "pay",
        ),
        (
            "a peer with another name",
            "peer.service=payments",
            "peer.service=payments",
            "pay",
        ),
        (
            "another port",
            java,
            "server.address=pay.svc server.port=9000",
            "pay.svc virtual_node",
        ),
        (
            "another port of localhost",
            "url.full=http://localhost:81/",
            "url.full=http://localhost:82/",
            "localhost:82 virtual_node",
        ),
        (
            "the same API elsewhere",
            go,
            "server.address=pay.example rpc.service=demo.Pay",
            "pay.example virtual_node",
        ),
    ] {
        let harness = accurate();
        harness.pair(0, paired, &["pay"]);
        assert_eq!(harness.callee_of(unpaired).await, want, "{what}");
    }
}

#[tokio::test]
async fn unpaired_call_is_in_the_series_of_paired_ones_with_its_duration() {
    let harness = accurate();
    harness.pair(0, "server.address=pay", &["pay"]);
    harness.send(1, &["web client 1 failed server.address=pay"]);
    harness.pass(9).await;
    assert_eq!(harness.graph_calls().await, ["web->pay 1/0"]);
    harness.pass(2).await;
    assert_eq!(harness.graph_calls().await, ["web->pay 2/1"]);
    let series = harness.graph_series().await;
    let of = |name: &str| series[&format!("request_{name}{{client=\"web\",server=\"pay\"}}")];
    let names = [
        "client_seconds_count",
        "client_seconds_sum",
        "server_seconds_count",
    ];
    assert_eq!(names.map(of), [2.0, 0.1, 1.0]);
}

#[tokio::test]
async fn target_that_regularly_leads_to_several_services_is_a_node() {
    let many = |a, b| [vec![a; 30], vec![b; 30], vec![a; 30]].concat();
    for (what, services, want) in [
        ("in turns", vec!["a", "b", "a", "b"], "gw virtual_node"),
        ("in long turns", many("a", "b"), "gw virtual_node"),
        ("one stray call", vec!["a", "a", "b", "a", "a"], "a"),
        ("a stray call at the end", vec!["a", "a", "b"], "a"),
        (
            "an address that has moved",
            vec!["a", "a", "a", "b", "b", "b"],
            "b",
        ),
    ] {
        let harness = accurate();
        harness.pair(0, "server.address=gw", &services);
        assert_eq!(harness.callee_of("server.address=gw").await, want, "{what}");
    }
}

#[tokio::test]
async fn rpc_service_behind_a_gateway_and_address_of_a_common_rpc_service_are_known() {
    for (paired, unpaired) in [
        (
            [
                "server.address=gw rpc.service=A",
                "server.address=gw rpc.service=B",
            ],
            "server.address=gw rpc.service=B",
        ),
        (
            [
                "server.address=a rpc.service=Health",
                "server.address=b rpc.service=Health",
            ],
            "server.address=b rpc.service=Health",
        ),
    ] {
        let harness = accurate();
        for round in 0..3 {
            harness.pair(2 * round, paired[0], &["a"]);
            harness.pair(2 * round + 1, paired[1], &["b"]);
        }
        assert_eq!(harness.callee_of(unpaired).await, "b", "{unpaired}");
    }
}

#[tokio::test]
async fn redirects_teach_nothing() {
    let redirect = [
        "web client 1 server.address=stock",
        "stock server 2^1 http.response.status_code=302",
        "pricing server 3^1 http.response.status_code=200",
    ];
    for order in crate::span_pairing::orders(3) {
        for (good_calls, want) in [(&["stock"][..], "stock"), (&[], "stock virtual_node")] {
            let harness = accurate();
            harness.pair(0, "server.address=stock", good_calls);
            for trace in 1..6 {
                harness.send(
                    trace,
                    &order.iter().map(|at| redirect[*at]).collect::<Vec<_>>(),
                );
            }
            let callee = harness.callee_of("server.address=stock").await;
            assert_eq!(callee, want, "{order:?}");
        }
    }
}

#[tokio::test]
async fn failed_connection_belongs_to_the_database_at_its_address() {
    let connect = "server.address=localhost server.port=5432";
    let harness = accurate();
    harness.send(
        0,
        &["web client 1 db.system=postgresql db.name=shop server.address=localhost"],
    );
    harness.send(
        1,
        &["job client 1 db.system=postgresql db.name=stock server.address=localhost"],
    );
    harness.send(2, &[&format!("web client 1 failed {connect}")]);
    harness.send(3, &[&format!("job client 1 failed {connect}")]);
    harness.pass(11).await;
    let want = [
        "job->postgresql/stock@localhost database 2/1",
        "web->postgresql/shop@localhost database 2/1",
    ];
    assert_eq!(harness.graph_calls().await, want);
    assert!(harness.callee_of(connect).await.starts_with("postgresql/"));
}

#[tokio::test]
async fn flood_of_hosts_costs_only_its_own_service_detail() {
    let harness = Harness::with(config(|it| it.max_external_nodes = 8), false);
    for trace in 0..100 {
        harness.send(
            trace,
            &[&format!(
                "crawler client 1 failed server.address=h{trace}.example"
            )],
        );
    }
    assert_eq!(
        harness.callee_of("server.address=cards.example").await,
        "cards.example virtual_node"
    );
    let calls = harness.graph_calls().await;
    assert_eq!(calls.len(), 2 + 1 + 1, "{calls:?}");
    assert!(
        calls.contains(&"crawler->other virtual_node 98/98".to_owned()),
        "{calls:?}"
    );
}

#[tokio::test]
async fn service_with_many_host_names_does_not_displace_the_targets_of_others() {
    let harness = accurate();
    harness.pair(0, "server.address=pay.svc", &["pay"]);
    for trace in 1..3_000 {
        harness.pair(
            trace,
            &format!("server.address=c{trace}.shop.example"),
            &["shop"],
        );
        if trace % 200 == 0 {
            harness.pass(11).await;
        }
    }
    harness.pair(5_000, "server.address=stock.svc", &["stock"]);
    harness.send(5_001, &["web client 1 failed server.address=stock.svc"]);
    assert_eq!(harness.callee_of("server.address=pay.svc").await, "pay");
    assert!(
        harness
            .graph_calls()
            .await
            .contains(&"web->stock 2/1".to_owned())
    );
}

#[tokio::test]
async fn targets_survive_a_restart() {
    let (directory, clock) = (tempfile::tempdir().unwrap(), Clock::manual(NOW));
    let first = start_in(directory.path(), &clock);
    first.pair(0, "server.address=pay.svc", &["pay"]);
    first.pair(1, "server.address=gw", &["a", "b", "a", "b"]);
    first.pass(60).await;
    first.generator.stop();
    first.generator.save();
    let second = start_in(directory.path(), &clock);
    second.send(7, &["web client 1 server.address=gw"]);
    assert_eq!(second.callee_of("server.address=pay.svc").await, "pay");
    assert!(
        second
            .graph_calls()
            .await
            .contains(&"web->gw virtual_node 1/0".to_owned())
    );
}
