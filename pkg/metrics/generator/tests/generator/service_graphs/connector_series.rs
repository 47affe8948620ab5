//! Settings that give service graphs the series of the Collector's connector.

use super::*;

#[tokio::test]
async fn failed_label_separates_failed_requests_but_not_unpaired_spans() {
    let harness = graphs(|config| {
        config.enable_failed_label = true;
        config.enable_unpaired_metrics = true;
        config.dimensions = vec!["failed".to_owned()];
    });
    let error = |span| Span {
        status: Some(Status {
            code: 2,
            ..Status::default()
        }),
        ..span
    };
    harness.push_each([
        ("shop", span(CLIENT, 1, 0, 10)),
        ("cart", span(SERVER, 2, 1, 5)),
        ("shop", error(span(CLIENT, 3, 0, 10))),
        ("cart", span(SERVER, 4, 3, 5)),
        ("shop", span(CLIENT, 5, 0, 10)),
        ("cart", error(span(SERVER, 6, 5, 5))),
        ("mail", with(span(CLIENT, 7, 0, 10), &[("failed", "no")])),
    ]);
    harness.expire();
    let series = harness.graph_series().await.into_iter();
    let counters = series.filter(|(name, _)| name.contains("_total{"));
    let counters: Vec<_> = counters
        .map(|(name, value)| format!("{name} {value}"))
        .collect();
    assert_eq!(
        counters,
        [
            r#"request_failed_total{client="shop",failed="true",server="cart"} 2"#,
            r#"request_total{client="shop",failed="false",server="cart"} 1"#,
            r#"request_total{client="shop",failed="true",server="cart"} 2"#,
            r#"unpaired_spans_total{__failed="no",client="mail"} 1"#,
        ]
    );
}

#[tokio::test]
async fn database_and_unknown_server_are_named_as_in_the_connector() {
    let harness = graphs(|config| {
        config.name_databases_by_peer = false;
        config.database_name_attributes = vec!["db.name".to_owned()];
        config.unknown_server_name = "unknown".to_owned();
    });
    let orders = [
        ("db.name", "orders"),
        ("peer.service", "pg"),
        ("server.address", "db-1"),
    ];
    harness.push_each([
        ("shop", with(span(CLIENT, 1, 0, 10), &orders)),
        (
            "shop",
            with(span(CLIENT, 2, 0, 10), &[("db.system", "redis")]),
        ),
        ("shop", span(CLIENT, 3, 0, 10)),
        ("shop", span(CLIENT, 4, 0, 10)),
        ("cart", span(SERVER, 5, 4, 5)),
    ]);
    harness.expire();
    let edges: Vec<_> = harness.edges().await.into_keys().collect();
    assert_eq!(
        edges,
        [
            "shop->cart",
            "shop->orders database",
            "shop->redis virtual_node",
            "shop->unknown virtual_node",
        ]
    );
}
