//! The processors that select single metrics of service graphs.

use Processor::{
    ServiceGraphs, ServiceGraphsConnectionInfo, ServiceGraphsLatency, ServiceGraphsRequest,
};

use super::*;

#[tokio::test]
async fn each_subprocessor_writes_only_its_metrics() {
    let info = ("connection_info", 1.0);
    let client = ("request_client_seconds_sum", 1.0);
    let server = ("request_server_seconds_sum", 0.5);
    let total = ("request_total", 2.0);
    for (processors, want) in [
        (&[ServiceGraphs][..], &[client, server, total][..]),
        (&[ServiceGraphsRequest], &[total]),
        (&[ServiceGraphsLatency], &[client, server]),
        (&[ServiceGraphsConnectionInfo], &[info]),
        (
            &[ServiceGraphs, ServiceGraphsConnectionInfo],
            &[info, client, server, total],
        ),
    ] {
        let mut config = TenantConfig {
            processors: processors.iter().copied().collect(),
            ..TenantConfig::tempo()
        };
        // With this histogram, the metrics of an edge fill an update.
        config
            .processor
            .service_graphs
            .enable_messaging_system_latency_histogram = true;
        let harness = Harness::with(config, false);
        for id in [1, 3] {
            harness.push_each([
                ("a", span(CLIENT, id, 9, 500)),
                ("b", span(SERVER, id + 1, id, 250)),
            ]);
        }
        let series = harness.graph_series().await;
        let found = series.iter().filter_map(|(series, value)| {
            let (name, labels) = series.split_once('{')?;
            assert!(
                labels.contains("client=\"a\"") && labels.contains("server=\"b\""),
                "{series}"
            );
            (*value > 0.0 && !name.ends_with("_bucket") && !name.ends_with("_count"))
                .then_some((name, *value))
        });
        assert_eq!(found.collect::<Vec<_>>(), want, "{processors:?}");
    }
}
