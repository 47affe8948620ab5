//! Limits on waiting spans and on series.

use super::*;

/// The edge store has a limit, and spans over it are counted in metrics that Tempo documents but
/// never writes.
#[tokio::test]
async fn store_respects_its_limit_and_expired_spans_make_room() {
    let harness = graphs(|config| {
        config.max_items = 2;
        config.enable_unpaired_metrics = true;
    });
    harness.push_each((1..5).map(|number| ("a", span(CLIENT, number, 9, 1))));
    assert_eq!((harness.waiting(), harness.discarded("store_full")), (2, 2));
    // The counterpart of a waiting span needs no room in the store.
    harness.push_each([("b", span(SERVER, 6, 1, 1))]);
    harness.expire();
    let late = |number| Span {
        end_time_unix_nano: NOW + 11 * SECOND,
        ..span(CLIENT, number, 9, 1)
    };
    assert_eq!(harness.edges().await, edges(&[("a->b", 1.0)]));
    harness.push_each((5..8).map(|number| ("a", late(number))));
    assert_eq!((harness.waiting(), harness.discarded("store_full")), (2, 3));
    let series = harness.graph_series().await;
    assert_eq!(series["unpaired_spans_total{client=\"a\"}"], 1.0);
    assert_eq!(series["dropped_spans_total{client=\"a\"}"], 3.0);
}

/// Without the names, services that appear at the limit would be missing from the graph.
#[tokio::test]
async fn calls_beyond_the_limit_of_series_keep_the_names_of_both_services() {
    let mut config = TenantConfig {
        processors: Processors::from_iter([Processor::ServiceGraphs]),
        ..TenantConfig::tempo()
    };
    // Room for one edge, with or without the lowest buckets. The other half is the reserve.
    config.max_active_series = 2 * 40;
    config.processor.service_graphs.dimensions = vec!["http.route".to_owned()];
    let harness = Harness::with(config, false);
    let database = [("db.system", "mysql"), ("http.route", "/")];
    harness.push_each([
        ("web", span(CLIENT, 1, 9, 1)),
        ("shop", span(SERVER, 2, 1, 1)),
        ("shop", with(span(CLIENT, 3, 2, 1), &database)),
        ("shop", span(CLIENT, 4, 2, 1)),
        ("pay", with(span(SERVER, 5, 4, 1), &[("http.route", "/a")])),
        ("shop", span(CLIENT, 6, 2, 1)),
        ("pay", with(span(SERVER, 7, 6, 1), &[("http.route", "/b")])),
    ]);
    harness.expire();
    let series = harness.graph_series().await.into_iter();
    let totals = series.filter(|(series, _)| series.starts_with("request_total"));
    let want = [
        (
            "{client=\"shop\",connection_type=\"database\",metric_overflow=\"true\",server=\"mysql\"}",
            1.0,
        ),
        (
            "{client=\"shop\",metric_overflow=\"true\",server=\"pay\"}",
            2.0,
        ),
        ("{client=\"web\",server=\"shop\"}", 1.0),
    ];
    let want = want.map(|(labels, value)| (format!("request_total{labels}"), value));
    assert_eq!(totals.collect::<Vec<_>>(), want);
}

#[tokio::test]
async fn memory_is_bounded_by_the_limit_and_freed() {
    let harness = graphs(|config| {
        config.max_items = 10_000;
        config.wait = Duration::from_secs(10);
    });
    let traces = (0..20_000_u32).map(|number| {
        let mut trace_id = vec![0; 12];
        trace_id.extend(number.to_be_bytes());
        Span {
            trace_id,
            ..span(CLIENT, 1, 9, 1)
        }
    });
    let traces: Vec<_> = traces.collect();
    for chunk in traces.chunks(500) {
        let request = request(&[("service.name", "a")], chunk.to_vec());
        let pushed = harness.push(Push {
            tenant: TenantId::single(),
            request: request.encode_to_vec().into(),
            skip_metrics: false,
        });
        pushed.unwrap();
    }
    harness.graph_series().await;
    assert_eq!(
        (harness.waiting(), harness.discarded("store_full")),
        (10_000, 10_000)
    );
    let bytes = || harness.own_of("processor_service_graphs_store_bytes{tenant=\"single-tenant\"}");
    let full = bytes();
    assert!(full < 150 * 10_000, "{full} bytes for 10,000 halves");
    harness.expire();
    harness.graph_series().await;
    assert_eq!(harness.waiting(), 0);
    assert!(bytes() * 2 < full, "{} bytes for none", bytes());
}
