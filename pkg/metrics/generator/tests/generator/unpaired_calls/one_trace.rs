//! The edges of a single trace, in whatever order its spans arrive. These cases have attributes, links or times that the
//! specification in `processors` lacks; its property test covers the shapes of traces.

use super::{Harness, accurate, assert_trace, config, orders, parse};

type Case<'a> = (&'a str, &'a [&'a str], &'a [&'a str]);

async fn assert_all(cases: &[Case<'_>]) {
    for (what, lines, want) in cases {
        assert_trace(what, lines, want).await;
    }
}

#[tokio::test]
async fn call_with_one_side_counts() {
    assert_all(&[
        (
            "a host",
            &["web client 1 failed server.address=API.cards.example server.port=443"],
            &["web->api.cards.example virtual_node 1/1"],
        ),
        (
            "a URL",
            &["web client 1 http.url=https://me:secret@cards.example/pay?to=x"],
            &["web->cards.example virtual_node 1/0"],
        ),
        (
            "an IP address",
            &["web client 1 url.full=http://10.0.0.7:81/"],
            &["web->10.0.0.7:81 virtual_node 1/0"],
        ),
        (
            "a peer before a host",
            &["web client 1 peer.service=cards server.address=x.example"],
            &["web->cards virtual_node 1/0"],
        ),
        (
            "the names of both sides on a client",
            &["web client 1 client.service.name=web server.service.name=cards server.address=x.example"],
            &["web->cards virtual_node 1/0"],
        ),
        (
            "the names of both sides on a server",
            &["web server 1 server.service.name=web client.service.name=app"],
            &["app->web virtual_node 1/0"],
        ),
        (
            "only its own name",
            &["web client 1 client.service.name=app server.address=x.example"],
            &["web->x.example virtual_node 1/0"],
        ),
        (
            "a peer that is a number",
            &["web client 1 peer.service=17 server.address=x.example"],
            &["web->x.example virtual_node 1/0"],
        ),
        (
            "an RPC service",
            &["web client 1 failed rpc.method=demo.Pricing/Quote"],
            &["web->demo.Pricing virtual_node 1/1"],
        ),
        (
            "no target",
            &["web client 1 failed"],
            &["web->unknown virtual_node 1/1"],
        ),
        (
            "a load balancer",
            &["api server 2^1 failed"],
            &["user->api virtual_node 1/1"],
        ),
    ])
    .await;
}

#[tokio::test]
async fn nested_client_spans_are_one_call() {
    let pay = &["web->pay 1/0"][..];
    assert_all(&[
        (
            "an SDK over HTTP",
            &[
                "web client 1 peer.service=pay",
                "web client 2^1 peer.service=pay",
                "pay server 3^2",
            ],
            pay,
        ),
        (
            "the outer span sends the context",
            &[
                "web client 1",
                "web client 2^1 server.address=10.0.0.1",
                "pay server 3^1",
            ],
            pay,
        ),
        (
            "three levels",
            &[
                "web client 1 peer.service=pay",
                "web client 2^1",
                "web client 3^2 server.address=pay",
                "pay server 4^3",
            ],
            pay,
        ),
        (
            "no server",
            &[
                "web client 1 failed rpc.service=S3",
                "web client 2^1 failed server.address=s3.example",
            ],
            &["web->s3.example virtual_node 1/1"],
        ),
        (
            "a refused attempt before a good one",
            &[
                "web client 1",
                "web client 2^1 failed server.address=pay",
                "web client 3^1 server.address=pay",
                "pay server 4^3",
            ],
            &["web->pay 2/1"],
        ),
    ])
    .await;
}

#[tokio::test]
async fn driver_names_the_database_and_counts_each_query_of_an_orm() {
    let lines = [
        "web client 1 db.system=postgresql db.name=shop",
        "web internal 2^1",
        "web client 3^2 db.system=postgresql db.name=shop server.address=pg",
        "web client 4^1 db.system=postgresql db.name=shop server.address=pg",
    ];
    for order in crate::span_pairing::orders(lines.len()) {
        let harness = accurate();
        harness.push_together(order.iter().map(|at| parse(0, lines[*at])));
        harness.pass(11).await;
        let want = ["web->postgresql/shop@pg database 2/0"];
        assert_eq!(harness.graph_calls().await, want, "{order:?}");
    }
}

#[tokio::test]
async fn call_in_a_callback_of_another_one_counts() {
    let harness = accurate();
    let (service, mut later) = parse(0, "web client 2^1 failed server.address=pay");
    later.start_time_unix_nano = later.end_time_unix_nano + 1;
    later.end_time_unix_nano += 2;
    harness.send(0, &["web client 1 server.address=pay", "pay server 3^1"]);
    harness.push_each([(service, later)]);
    harness.pass(11).await;
    assert_eq!(harness.graph_calls().await, ["web->pay 2/1"]);
}

#[tokio::test]
async fn many_calls_below_one_span_all_count() {
    let harness = accurate();
    for number in 0..600_u64 {
        let (service, mut span) = parse(0, "job client 1^9 server.address=cards.example");
        span.span_id = (number + 1).to_be_bytes().into();
        harness.push_together([(service, span)]);
    }
    harness.pass(11).await;
    assert_eq!(
        harness.graph_calls().await,
        ["job->cards.example virtual_node 600/0"]
    );
}

#[tokio::test]
async fn many_requests_with_one_traceparent_all_count() {
    let harness = accurate();
    for number in 0..600_u64 {
        let (service, mut span) = parse(0, "api server 1^9 failed");
        span.span_id = (number + 1_000).to_be_bytes().into();
        harness.push_together([(service, span)]);
    }
    harness.pass(11).await;
    assert_eq!(
        harness.graph_calls().await,
        ["user->api virtual_node 600/600"]
    );
}

#[tokio::test]
async fn messages_count_once_and_polls_do_not() {
    let send = "shop producer 1 messaging.destination.name=orders";
    let direct = &["shop->mail messaging_system 1/0"][..];
    assert_all(&[
        ("no producer", &["mail consumer 2^1 messaging.destination=orders"], &["orders->mail messaging_system 1/0"]),
        ("no context", &["mail consumer 2 messaging.system=kafka"], &["kafka->mail messaging_system 1/0"]),
        ("a queue with a UUID", &["shop producer 1 messaging.system=nats messaging.destination.name=reply.4653a77c-bef9-4c45-bb96-0a7d3e555160"], &["shop->nats messaging_system 1/0"]),
        ("an empty poll", &["mail client 2 messaging.operation.type=receive server.address=kafka"], &[]),
        ("an empty poll of the old conventions", &["mail consumer 2 messaging.operation=receive messaging.system=kafka"], &[]),
        ("an empty poll in a job", &["mail internal 1", "mail consumer 2^1 messaging.operation=receive messaging.system=kafka"], &[]),
        ("a poll with a message in a job", &["mail internal 1", "mail consumer 2^1 messaging.operation=receive messaging.system=kafka", "mail consumer 3^2 messaging.system=kafka"], &["kafka->mail messaging_system 1/0"]),
        ("a queue with its producer's name", &["orders producer 1 messaging.destination.name=orders"], &["orders->queue/orders messaging_system 1/0"]),
        ("an acknowledgement", &["mail client 2 messaging.operation.type=settle server.address=kafka"], &[]),
        ("poll and process", &[send, "mail client 2 link=1 messaging.operation.type=receive", "mail consumer 3^1 link=1"], direct),
        ("the same without the producer", &["mail client 2 link=1 messaging.operation.type=receive messaging.system=kafka", "mail consumer 3^1 link=1 messaging.system=kafka"], &["kafka->mail messaging_system 1/0"]),
        ("a batch", &[send, "shop producer 2", "mail consumer 3 messaging.operation=receive", "mail consumer 4^3 link=1 link=2"], &["shop->mail messaging_system 2/0"]),
        ("a function", &[send, "mail server 2 faas.trigger=pubsub", "mail consumer 3^2 link=1"], direct),
        ("a function with one span", &[send, "mail server 2^1 faas.trigger=pubsub"], direct),
    ])
    .await;
}

#[tokio::test]
async fn function_without_a_trigger_has_no_edge_from_user() {
    let lines = [
        "shop producer 1",
        "mail server 2",
        "mail consumer 3^2 link=1",
    ];
    for order in crate::span_pairing::orders(lines.len()) {
        let harness = accurate();
        harness.push_together(order.iter().map(|at| parse(0, lines[*at])));
        harness.pass(11).await;
        let want = ["shop->mail messaging_system 1/0"];
        assert_eq!(harness.graph_calls().await, want, "{order:?}");
    }
}

#[tokio::test]
async fn http_status_decides_about_failures_as_the_caller_saw_them() {
    assert_all(&[
        (
            "a proxy's 503",
            &["proxy client 1 http.status_code=503", "pay server 2^1"],
            &["proxy->pay 1/1"],
        ),
        (
            "the tag error",
            &["proxy client 1", "pay server 2^1 error=true"],
            &["proxy->pay 1/1"],
        ),
        (
            "a 404",
            &[
                "proxy client 1 http.status_code=404",
                "pay server 2^1 http.status_code=404",
            ],
            &["proxy->pay 1/0"],
        ),
        (
            "an error after the response",
            &[
                "shop client 1 http.response.status_code=200",
                "pay server 2^1 failed http.response.status_code=200",
            ],
            &["shop->pay 1/1"],
        ),
    ])
    .await;
}

#[tokio::test]
async fn shared_flag_of_zipkin_is_believed_from_the_first_trace() {
    let lines = [
        "a client 1",
        "b server 1 zipkin.shared=true",
        "b client 2^1",
        "c server 2^1 zipkin.shared=true",
    ];
    assert_trace("no client", &lines[3..], &["user->c virtual_node 1/0"]).await;
    assert_trace("two calls", &lines, &["a->b 1/0", "b->c 1/0"]).await;
}

#[tokio::test]
async fn databases_have_names_that_say_what_they_are() {
    let harness = accurate();
    for (trace, line) in (0..).zip([
        "a client 1 db.system=postgresql db.name=shop server.address=localhost server.port=5432",
        "a client 1 db.system.name=postgresql db.namespace=shop|postgres server.address=localhost",
        "a client 1 db.system=postgresql db.name=stock server.address=localhost server.port=5432",
        "a client 1 db.system=redis server.address=localhost",
        "a client 1 db.system=redis net.peer.name=localhost net.peer.port=6380 db.redis.database_index=2",
        "a client 1 db.system=redis db.namespace=0",
        "a client 1 db.system=h2 db.name=4653a77c-bef9-4c45-bb96-0a7d3e555160",
        "a client 1 db.system.name=h2database db.namespace=bcb43f41-b238-4046-9b00-6bb4f6b9e670",
        "a client 1 db.system=mysql db.name=shop peer.service=orders-db",
    ]) {
        harness.send(trace, &[line]);
    }
    let want = [
        "a->h2 database 2/0",
        "a->orders-db database 1/0",
        "a->postgresql/shop@localhost database 2/0",
        "a->postgresql/stock@localhost database 1/0",
        "a->redis database 1/0",
        "a->redis/2@localhost:6380 database 1/0",
        "a->redis@localhost database 1/0",
    ];
    assert_eq!(harness.graph_calls().await, want);
}

#[tokio::test]
async fn failure_of_a_producer_stays_on_the_edge_to_its_queue() {
    let harness = Harness::with(config(|it| it.enable_messaging_system_nodes = true), false);
    let lines = [
        "shop producer 1 failed",
        "mail consumer 2^1",
        "mail consumer 3^1",
    ];
    for line in lines {
        harness.send(0, &[&format!("{line} messaging.destination.name=jobs")]);
    }
    harness.pass(11).await;
    let want = [
        "jobs->mail messaging_system 1/0",
        "shop->jobs messaging_system 1/1",
    ];
    assert_eq!(harness.graph_calls().await, want);
}

#[tokio::test]
async fn query_counts_although_the_span_of_its_database_is_filtered() {
    let policies = serde_json::json!([{"exclude": {
        "match_type": "strict",
        "attributes": [{"key": "resource.service.name", "value": "db"}],
    }}]);
    let config = config(|it| it.filter_policies = serde_json::from_value(policies).unwrap());
    let lines = [
        "web client 1 db.system=h2",
        "web client 2^1 db.system=h2",
        "db server 3^2",
    ];
    for order in orders(lines.len()) {
        let harness = Harness::with(config.clone(), false);
        harness.push_together(order.iter().map(|at| parse(0, lines[*at])));
        harness.pass(11).await;
        assert_eq!(
            harness.graph_calls().await,
            ["web->h2 database 1/0"],
            "{order:?}"
        );
    }
}
