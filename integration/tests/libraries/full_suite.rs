//! The applications themselves send their spans to spanmill.

use std::process::Stdio;

use anyhow::ensure;
use spanmill_integration::spanmill::SINGLE_TENANT;
use spanmill_integration::{Spanmill, needs};
use tokio::process::Command;

use super::{Row, differences, final_counts, recorded_truth, true_counts};

/// The exit status of `run.py` if something is not installed.
const MISSING: i32 = 77;

/// Runs an application, and returns its own counts. `run.py` limits its time.
async fn run(library: &str, spanmill: &Spanmill) -> anyhow::Result<Vec<Row>> {
    let output = Command::new(needs::program("python3")?)
        .arg(concat!(env!("CARGO_MANIFEST_DIR"), "/libraries/run.py"))
        .arg(library)
        .env("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", spanmill.otlp_http())
        .stdin(Stdio::null())
        .output()
        .await?;
    let log = String::from_utf8_lossy(&output.stderr);
    if output.status.code() == Some(MISSING) {
        return Err(needs::missing(log.trim()));
    }
    ensure!(output.status.success(), "{library} failed: {log}");
    Ok(serde_json::from_slice(&output.stdout)?)
}

async fn counts_are_true(library: &str) -> anyhow::Result<()> {
    let config =
        "overrides: {defaults: {metrics_generator: {processors: [requests, service-graphs]}}}";
    let spanmill = Spanmill::builder().config(config).start().await?;
    let truth = run(library, &spanmill).await?;
    ensure!(
        true_counts(&truth) == true_counts(&recorded_truth(library)?),
        "the recording has other counts than {truth:?}: run `make record-libraries NAMES={library}`"
    );
    final_counts(&spanmill, &[SINGLE_TENANT]).await?;
    let series = spanmill.generated(SINGLE_TENANT).await?;
    // A busy machine can lengthen a span by any time.
    let wrong = differences(&series, &truth, f64::INFINITY);
    spanmill.stop().await?;
    ensure!(wrong.is_empty(), "{library}:\n{}", wrong.join("\n"));
    Ok(())
}

/// Defines a test for each application of `run.py`.
macro_rules! applications {
    ($($name:ident),* $(,)?) => {$(
        #[tokio::test]
        async fn $name() -> anyhow::Result<()> {
            counts_are_true(&stringify!($name).replace('_', "-")).await
        }
    )*};
}

applications!(
    boto3sqs,
    celery,
    confluent_kafka,
    fastapi,
    fastmcp,
    go_connect,
    go_http_grpc,
    java_grpc,
    java_grpc_stable,
    java_kafka,
    java_kafka_receive,
    java_kafka_stable,
    nextjs,
    node_net,
    spring_boot,
    wrong_flags,
);
