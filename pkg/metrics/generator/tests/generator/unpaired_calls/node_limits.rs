//! The limit on queues and databases.

use model::TenantId;

use super::*;
use crate::harness::NOW;

fn limited(limit: u64) -> TenantConfig {
    config(|it| it.max_queues_and_databases = limit)
}

fn message(side: &str, number: u32) -> String {
    format!("{side} messaging.system=nats messaging.destination.name=orders.{number}")
}

fn query(database: u32, host: u32) -> String {
    format!("crm client 1 db.system=mysql db.name=c{database} server.address=db{host}")
}

impl Harness {
    fn reached_limits(&self) -> Vec<(&'static str, u64)> {
        let overview = self.generator.overview(&TenantId::single()).unwrap();
        let ages = overview.node_limit_ages.into_iter();
        ages.map(|(setting, age)| (setting.rsplit('.').next().unwrap(), age.as_secs()))
            .collect()
    }
}

#[tokio::test]
async fn further_queues_and_databases_count_for_their_broker_or_server() {
    let harness = Harness::with(limited(2), false);
    harness.send(0, &[&query(0, 0)]);
    harness.send(1, &[&message("shop producer 1", 1)]);
    harness.pass(11).await;
    assert_eq!(harness.reached_limits(), []);
    for trace in 2..5 {
        harness.send(trace, &[&query(trace, 0), &query(0, 0)]);
        harness.send(trace + 10, &[&message("shop producer 1 failed", trace)]);
        harness.send(trace + 20, &[&message("mail consumer 2", trace)]);
    }
    harness.send(30, &[&message("mail consumer 2", 1)]);
    harness.pass(11).await;
    harness.pass(7).await;
    let want = [
        "crm->mysql/c0@db0 database 4/0",
        "crm->mysql@db0 database 3/0",
        "nats->mail messaging_system 3/0",
        "orders.1->mail messaging_system 1/0",
        "shop->nats messaging_system 3/3",
        "shop->orders.1 messaging_system 1/0",
    ];
    assert_eq!(harness.graph_calls().await, want);
    assert_eq!(harness.reached_limits(), [("max_queues_and_databases", 7)]);
}

#[tokio::test]
async fn queues_between_producers_and_consumers_have_the_limit_too() {
    let mut config = limited(1);
    config
        .processor
        .service_graphs
        .enable_messaging_system_nodes = true;
    let harness = Harness::with(config, false);
    for trace in 0..3 {
        let sides = ["shop producer 1", "mail consumer 2^1"].map(|side| message(side, trace));
        harness.send(trace, &[&sides[0], &sides[1]]);
    }
    let want = [
        "nats->mail messaging_system 2/0",
        "orders.0->mail messaging_system 1/0",
        "shop->nats messaging_system 2/0",
        "shop->orders.0 messaging_system 1/0",
    ];
    assert_eq!(harness.graph_calls().await, want);
}

#[tokio::test]
async fn servers_have_a_limit_too_and_idle_names_make_room() {
    let harness = Harness::with(limited(2), false);
    for trace in 0..100 {
        harness.send(trace, &[&query(trace, trace)]);
    }
    let calls = harness.graph_calls().await;
    assert_eq!(calls.len(), 2 + 5 + 1, "{calls:?}");
    assert_eq!(calls.last().unwrap(), "crm->other database 93/0");

    // The store is idle for most of this time.
    for _ in 0..16 {
        harness.pass(60).await;
    }
    let (service, mut span) = parse(200, &query(99, 99));
    span.start_time_unix_nano = harness.clock.unix_nanos();
    span.end_time_unix_nano = harness.clock.unix_nanos();
    harness.push_each([(service, span)]);
    let calls = harness.graph_calls().await;
    assert!(
        calls.contains(&"crm->mysql/c99@db99 database 1/0".to_owned()),
        "{calls:?}"
    );
}

/// Without a limit, a state has no list of names, as that of an earlier version.
#[tokio::test]
async fn restored_names_stay_even_beyond_the_limit() {
    let (directory, clock) = (tempfile::TempDir::new().unwrap(), Clock::manual(NOW));
    let mut calls = Vec::new();
    for (run, limit) in (0..).zip([0, 1, 1]) {
        let state = Some(directory.path().join("state"));
        let harness = Harness::start(limited(limit), false, state, clock.clone());
        harness.generator.restore().remove();
        // New names come first, so that they would take a free place.
        for number in (0..2 + run).rev() {
            let trace = 100 * run + number;
            let queue = format!(
                "{} messaging.destination.template=mail",
                message("shop producer 2", 0)
            );
            let queue = if number == 0 {
                queue
            } else {
                message("shop producer 2", number)
            };
            harness.send(trace, &[&query(number, 0), &queue]);
        }
        harness.send(100 * run + 50, &["mail server 1"]);
        harness.pass(11).await;
        calls = harness.graph_calls().await;
        harness.generator.stop();
        harness.generator.save();
    }
    let want = [
        "crm->mysql/c0@db0 database 3/0",
        "crm->mysql/c1@db0 database 3/0",
        "crm->mysql@db0 database 3/0",
        "shop->nats messaging_system 3/0",
        "shop->orders.1 messaging_system 3/0",
        "shop->queue/mail messaging_system 3/0",
        "user->mail virtual_node 3/0",
    ];
    assert_eq!(calls, want);
}

#[tokio::test]
async fn names_count_as_rules_have_joined_them() {
    let mut config = limited(1);
    let rule = serde_json::json!([{
        "source_labels": ["server"],
        "regex": r"orders\.\d+",
        "target_label": "server",
        "replacement": "orders",
    }]);
    config.processor.service_graphs.relabel_configs = serde_json::from_value(rule).unwrap();
    let harness = Harness::with(config, false);
    for trace in 0..3 {
        harness.send(trace, &[&message("shop producer 1", trace)]);
    }
    harness.pass(11).await;
    // The rule does not join clients.
    for trace in 0..3 {
        harness.send(10 + trace, &[&message("mail consumer 2", trace)]);
        harness.send(20 + trace, &[&query(trace, 0)]);
    }
    harness.pass(11).await;
    let want = [
        "crm->mysql@db0 database 3/0",
        "nats->mail messaging_system 3/0",
        "shop->orders messaging_system 3/0",
    ];
    assert_eq!(harness.graph_calls().await, want);
}

#[tokio::test]
async fn peers_have_as_many_places_as_queues_and_keep_them_in_a_restart() {
    let (directory, clock) = (tempfile::TempDir::new().unwrap(), Clock::manual(NOW));
    let mut calls = Vec::new();
    for (run, limit) in (0..).zip([0, 2, 2]) {
        let state = Some(directory.path().join("state"));
        let harness = Harness::start(limited(limit), false, state, clock.clone());
        harness.generator.restore().remove();
        harness.send(100 * run, &[&query(0, 0)]);
        harness.send(100 * run + 1, &[&query(1, 0)]);
        let peers = [&["p0"][..], &["p1", "p2", "p3", "p0"], &["p4", "p2", "p0"]];
        for (trace, peer) in (100 * run + 10..).zip(peers[run as usize]) {
            harness.send(trace, &[&format!("web client 1 peer.service={peer}")]);
            harness.pass(11).await;
        }
        harness.send(
            100 * run + 50,
            &[&format!("api server 1 peer.service=c{run}")],
        );
        calls = harness.graph_calls().await;
        harness.generator.stop();
        harness.generator.save();
    }
    let want = [
        "c0->api virtual_node 1/0",
        "crm->mysql/c0@db0 database 3/0",
        "crm->mysql/c1@db0 database 3/0",
        "other->api virtual_node 2/0",
        "web->other virtual_node 2/0",
        "web->p0 virtual_node 3/0",
        "web->p1 virtual_node 1/0",
        "web->p2 virtual_node 2/0",
    ];
    assert_eq!(calls, want);
}

#[tokio::test]
async fn limit_on_external_nodes_is_reported() {
    let harness = Harness::with(config(|it| it.max_external_nodes = 1), false);
    for (trace, want) in [(0, &[][..]), (1, &[("max_external_nodes", 0)])] {
        harness.send(
            trace,
            &[&format!("web client 1 server.address=h{trace}.example")],
        );
        harness.pass(11).await;
        assert_eq!(harness.reached_limits(), want);
    }
}
