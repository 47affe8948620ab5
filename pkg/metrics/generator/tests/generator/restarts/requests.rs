//! Requests that still wait for other spans of their trace when the process stops.

use super::*;

const SERVER: i32 = 2;

fn config(stale_on_shutdown: bool) -> TenantConfig {
    TenantConfig {
        processors: Processors::from_iter([Processor::Requests]),
        stale_on_shutdown,
        ..TenantConfig::default()
    }
}

impl Harness {
    /// Returns the requests of all series in a scrape.
    async fn requests(&self) -> f64 {
        let text = self.open_metrics().await;
        let series = text
            .lines()
            .filter_map(|it| it.strip_prefix("traces_requests_total{"));
        let values = series.map(|it| it.split_once("} ").unwrap().1.split(' ').next().unwrap());
        values.map(|it| it.parse::<f64>().unwrap()).sum()
    }
}

#[tokio::test]
async fn nested_spans_around_a_restart_are_one_request() {
    let (restarts, config) = (Restarts::new(), config(false));
    let before = restarts.start(&config);
    before.push_call(("web", 2, 1, SERVER, false));
    before.push_call(("web", 4, 3, SERVER, false));
    restarts.stop_at_once(before);

    let after = restarts.start(&config);
    after.push_call(("web", 1, 0, SERVER, false));
    assert_eq!(after.requests().await, 0.0);
    restarts.pass(MINUTE);
    // The first scrape of a series has its zero.
    after.requests().await;
    restarts.pass(MINUTE);
    assert_eq!(after.requests().await, 2.0);
}

#[tokio::test]
async fn requests_that_no_process_will_continue_count_at_the_stop() {
    let harness = Restarts::new().start(&config(true));
    harness.push_call(("web", 2, 1, SERVER, false));
    let counted = "spans_counted_total{tenant=\"single-tenant\",processor=\"requests\"}";
    assert_eq!(harness.own()[counted], 0);
    harness.generator.stop();
    assert_eq!(harness.own()[counted], 1);
}
