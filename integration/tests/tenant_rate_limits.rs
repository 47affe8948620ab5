//! A tenant that sends ten times its rate limit gets exactly its limit and a time to retry. Other
//! tenants lose no spans.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use prost::Message as _;
use proto::rpc;
use spanmill_integration::Spanmill;
use spanmill_integration::http::client;
use spanmill_integration::spangen::Spangen;
use spanmill_integration::traces::Traces;

/// The rate limit in bytes per second, which is also the burst size.
const RATE: f64 = 200_000.0;

/// The minimum size of a span of the reference profile in bytes.
const SPAN: f64 = 600.0;

async fn spanmill() -> anyhow::Result<Spanmill> {
    let rates = format!("{{rate_limit_bytes: {RATE}, burst_size_bytes: {RATE}}}");
    Spanmill::builder()
        .config("multitenancy_enabled: true")
        .config(&format!("overrides: {{defaults: {{ingestion: {rates}}}}}"))
        .start()
        .await
}

#[tokio::test]
async fn tenant_above_its_rate_limit_does_not_affect_another() -> anyhow::Result<()> {
    let spanmill = spanmill().await?;
    let endpoint = spanmill.otlp_grpc();
    let run = |tenant, rate, patience| {
        let shape = ["--profile=reference", "--batch=50", "--duration=4s"];
        Spangen::start(&endpoint, tenant, &[&shape[..], &[rate, patience]].concat())
    };
    let noisy = run("noisy", "--rate=3000", "--retry-for=0s")?;
    // It retries when the server asks for it.
    let patient = run("patient", "--rate=600", "--retry-for=60s")?;
    let quiet = run("quiet", "--rate=100", "--retry-for=0s")?;
    let (noisy, patient, quiet) =
        tokio::try_join!(noisy.report(), patient.report(), quiet.report())?;

    ensure!(quiet.spans.accepted == quiet.spans.sent, "{quiet:?}");
    let came_again = patient.retries > 0 && patient.spans.accepted == patient.spans.sent;
    ensure!(came_again, "{patient:?}");
    for report in [&noisy, &patient] {
        let taken = report.spans.accepted as f64 * SPAN;
        let most = RATE * (report.seconds + 1.0);
        ensure!(taken <= most, "{taken} bytes of {most}: {report:?}");
    }
    ensure!(noisy.spans.accepted > 0 && noisy.spans.refused > noisy.spans.accepted);
    let calls = [
        ("noisy", noisy.spans.accepted),
        ("patient", patient.spans.accepted),
        ("quiet", quiet.spans.accepted),
    ];
    spanmill.finish(&calls).await
}

#[tokio::test]
async fn http_clients_keep_their_back_off_for_a_short_delay() -> anyhow::Result<()> {
    const SPANS: u64 = 1_000;

    let spanmill = spanmill().await?;
    let url = spanmill.otlp_http();
    let post = async |number| {
        let traces = Traces::of_service("shop");
        let traces = traces.spans("pay", SPANS, Duration::from_millis(3), number * SPANS + 1);
        let request = client()
            .post(&url)
            .header("x-scope-orgid", "acme")
            .header("content-type", "application/x-protobuf")
            .body(traces.request().encode_to_vec());
        anyhow::Ok(request.send().await?)
    };
    let (mut accepted, mut rejected) = (0, 0);
    while rejected < 2 {
        let response = post(accepted).await?;
        if response.status() == 200 {
            accepted += 1;
            continue;
        }
        rejected += 1;
        ensure!(response.status() == 429, "{response:?}");
        let has_header = response.headers().contains_key("retry-after");
        ensure!(!has_header, "{response:?}");
        let status = rpc::Status::decode(response.bytes().await?)?;
        let info = status.details.first().context("no details")?;
        let delay = rpc::RetryInfo::decode(info.value.as_slice())?.retry_delay;
        let delay = Duration::try_from(delay.context("no delay")?)?;
        ensure!(delay <= Duration::from_secs(1), "{delay:?}");
        tokio::time::sleep(delay).await;
        let response = post(accepted).await?;
        ensure!(response.status() == 200, "{response:?} after {delay:?}");
        accepted += 1;
    }
    spanmill.finish(&[("acme", accepted * SPANS)]).await
}
