//! At the limit of series, a real Prometheus computes the right numbers of errors, and never has more
//! series than the limit.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use proto::otlp::collector::ExportTraceServiceRequest;
use serde_json::json;
use spanmill_integration::traces::{SpanKind, Traces, post};
use spanmill_integration::{Prometheus, Spanmill, eventually};

const LIMIT: u64 = 1_000;
const CALLS: &str = "traces_spanmetrics_calls_total";
const FAILED: &str = "traces_service_graph_request_failed_total";
const DURATION: Duration = Duration::from_millis(5);

/// Sends spans, each in a trace of its own, and counts them.
#[derive(Default)]
struct Application {
    spans: u64,
}

impl Application {
    /// Sends one request to each of some endpoints of a service.
    async fn serve(
        &mut self,
        spanmill: &Spanmill,
        service: &str,
        endpoints: u64,
        errors: usize,
    ) -> anyhow::Result<()> {
        let mut traces = Traces::of_service(service);
        for endpoint in 0..endpoints {
            self.spans += 1;
            traces = traces.spans(&format!("GET /{endpoint}"), 1, DURATION, self.spans);
        }
        let mut request = traces.with_errors(errors).request();
        // Without a parent, they would be calls from `user`.
        spans(&mut request).for_each(|span| span.parent_span_id = vec![9; 8]);
        send(spanmill, &request).await
    }

    /// Sends both sides of calls from `shop` to a service, of which some fail.
    async fn call(
        &mut self,
        spanmill: &Spanmill,
        service: &str,
        calls: u64,
        errors: usize,
    ) -> anyhow::Result<()> {
        let [mut client, mut server] = ["shop", service].map(|service| {
            let traces = Traces::of_service(service).spans("pay", calls, DURATION, self.spans + 1);
            traces.with_errors(errors).request()
        });
        self.spans += 2 * calls;
        spans(&mut client).for_each(|span| span.kind = SpanKind::Client.into());
        for span in spans(&mut server) {
            span.parent_span_id = std::mem::replace(&mut span.span_id, vec![7; 8]);
        }
        send(spanmill, &client).await?;
        send(spanmill, &server).await
    }
}

fn spans(
    request: &mut ExportTraceServiceRequest,
) -> impl Iterator<Item = &mut proto::otlp::trace::Span> {
    let resources = request.resource_spans.iter_mut();
    let scopes = resources.flat_map(|resource| &mut resource.scope_spans);
    scopes.flat_map(|scope| &mut scope.spans)
}

async fn send(spanmill: &Spanmill, request: &ExportTraceServiceRequest) -> anyhow::Result<()> {
    let response = post(&spanmill.otlp_http(), request, None).await?;
    response.accepted().map(drop)
}

/// Returns a query for what some counters have gained. `increase()` would extrapolate beyond the end of evicted ones.
fn increase(selector: &str) -> String {
    format!("sum(max_over_time({selector}[1h]) - min_over_time({selector}[1h]))")
}

/// Waits until Prometheus has a number of spans, and returns the time of the last sample.
async fn wait_for(prometheus: &Prometheus, spans: u64) -> anyhow::Result<f64> {
    eventually("all spans in Prometheus", || async {
        let counted = prometheus.value(&increase(CALLS), None).await?;
        ensure!(counted == spans as f64, "{counted} of {spans}");
        let last = format!("max(timestamp({CALLS}))");
        prometheus.value(&last, None).await
    })
    .await
}

async fn errors_show_within_the_limit(histograms: &str) -> anyhow::Result<()> {
    let prometheus = Prometheus::start("scrape_configs: []").await?;
    let destination = json!({
        "url": prometheus.url("/api/v1/write"),
        "send_native_histograms": true,
    });
    let config = json!({
        "metrics_generator": {"storage": {"remote_write": [destination]}},
        "overrides": {"defaults": {"metrics_generator": {
            "processors": ["span-metrics", "service-graphs"],
            "generate_native_histograms": histograms,
            "max_active_series": LIMIT,
        }}},
    });
    let spanmill = Spanmill::builder().config(&config.to_string());
    let spanmill = spanmill.start().await?;
    let mut application = Application::default();
    application.call(&spanmill, "bank", 10, 0).await?;
    // A scanner tries URLs, and then more services appear than the reserve can name.
    application.serve(&spanmill, "shop", 3_000, 0).await?;
    for number in 0..100 {
        let service = format!("job{number}");
        application.serve(&spanmill, &service, 1, 0).await?;
    }
    wait_for(&prometheus, application.spans).await?;

    // The first errors of a service that has series, and of one whose series start with errors.
    application.call(&spanmill, "bank", 50, 41).await?;
    application.call(&spanmill, "mail", 7, 7).await?;
    wait_for(&prometheus, application.spans).await?;
    let (spanmill, _) = spanmill.restart().await?;
    application.call(&spanmill, "bank", 9, 9).await?;
    for number in 0..100 {
        let service = format!("job{number}");
        application.serve(&spanmill, &service, 1, 1).await?;
    }
    wait_for(&prometheus, application.spans).await?;

    let errors = r#"status_code="STATUS_CODE_ERROR""#;
    let served = |service| format!(r#"{CALLS}{{service="{service}", span_kind="SPAN_KIND_SERVER""#);
    let edge = |server| format!(r#"{FAILED}{{client="shop", server="{server}"}}"#);
    let wanted = [
        (format!("{}, {errors}}}", served("bank")), 50),
        (format!("{}}}", served("bank")), 69),
        (format!("{}, {errors}}}", served("mail")), 7),
        (format!("{}}}", served("shop")), 3_000),
        (format!("{CALLS}{{{errors}}}"), 2 * 57 + 100),
        (format!(r#"{CALLS}{{service=~"job.+"}}"#), 200),
        (format!(r#"{CALLS}{{service=~"job.+", {errors}}}"#), 100),
        (edge("bank"), 50),
        (edge("mail"), 7),
    ];
    // A collection can arrive in several requests.
    let last = eventually("the right increases", || async {
        let last = wait_for(&prometheus, application.spans).await?;
        for (selector, want) in &wanted {
            let increase = increase(selector);
            let value = prometheus.value(&increase, Some(last)).await?;
            ensure!(
                (value - f64::from(*want)).abs() < 1e-6,
                "{increase}: {value}"
            );
        }
        Ok(last)
    })
    .await?;

    let all = format!("{CALLS}[1h]");
    let all = prometheus.query(&all, Some(last)).await?;
    let first = all.iter().filter_map(|series| series.values.first());
    let first = first.map(|(time, _)| *time).reduce(f64::min);
    let range = (first.context("no series")?, last);
    let counts = prometheus.query_range(r#"count({__name__=~"traces_.*"})"#, range, 0.1);
    let counts = counts.await?.into_iter().flat_map(|series| series.values);
    let most = counts.map(|(_, count)| count).fold(0.0, f64::max);
    ensure!((850.0..=LIMIT as f64).contains(&most), "{most} series");

    spanmill.finish_restarted(application.spans).await?;
    prometheus.stop().await
}

#[tokio::test]
async fn errors_show_within_the_limit_with_classic_histograms() -> anyhow::Result<()> {
    errors_show_within_the_limit("classic").await
}

#[tokio::test]
async fn errors_show_within_the_limit_with_native_histograms() -> anyhow::Result<()> {
    errors_show_within_the_limit("native").await
}
