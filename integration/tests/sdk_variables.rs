//! With the variables of the README, SDKs send their spans and log nothing. If they also send metrics
//! and logs, their log names the variable that stops it.

use std::process::Stdio;

use anyhow::ensure;
use spanmill_integration::binaries::binary;
use spanmill_integration::http::{client, text_of};
use spanmill_integration::ledger::Ledger;
use spanmill_integration::polling::test_timeout;
use spanmill_integration::process::Process;
use spanmill_integration::spanmill::SINGLE_TENANT;
use spanmill_integration::{Exposition, Network, eventually, java, python, readme};
use tokio::process::Command;

const HERE: &str = env!("CARGO_MANIFEST_DIR");
/// Variables that send all signals to spanmill: by gRPC, and by HTTP.
const ALL_SIGNALS: [&str; 2] = [
    "export OTEL_EXPORTER_OTLP_ENDPOINT=http://127.0.0.1:4317 OTEL_EXPORTER_OTLP_PROTOCOL=grpc",
    "export OTEL_EXPORTER_OTLP_ENDPOINT=http://127.0.0.1:4318 OTEL_EXPORTER_OTLP_PROTOCOL=http/protobuf",
];
const METRICS_ADVICE: &str = "spanmill takes only traces; set OTEL_METRICS_EXPORTER=none";
const LOGS_ADVICE: &str = "spanmill takes only traces; set OTEL_LOGS_EXPORTER=none";

#[test]
fn python_sdk_logs_nothing() -> anyhow::Result<()> {
    let path = |name| anyhow::Ok(python::program(name)?.display().to_string());
    let script = format!("{HERE}/python/send_all_signals.py");
    let service = [path("opentelemetry-instrument")?, path("python")?, script];
    with_default_spanmill(async || {
        let log = run(&readme_variables()?, &service).await?;
        ensure!(log.is_empty(), "{log}");
        // The SDK logs the text of an answer only with gRPC.
        let log = run(ALL_SIGNALS[0], &service).await?;
        ensure!(log.contains(METRICS_ADVICE), "{log}");
        Ok(2)
    })
}

fn readme_variables() -> anyhow::Result<String> {
    readme::code("export OTEL_")
}

/// Runs `send` beside a spanmill on its default ports. `send` returns the number of its spans.
fn with_default_spanmill(send: impl AsyncFnOnce() -> anyhow::Result<u64>) -> anyhow::Result<()> {
    Network::run(async |_| {
        let directory = tempfile::tempdir()?;
        let mut spanmill = Process::start("spanmill", &binary("spanmill")?, &[], directory.path())?;
        let page = |path| text_of(client().get(format!("http://127.0.0.1:3200{path}")));
        eventually("spanmill to be ready", || page("/ready")).await?;
        let instructions = page("/send").await?;
        let same = format!(">{}<", readme_variables()?);
        ensure!(instructions.contains(&same), "{instructions}");

        let sent = send().await?;
        eventually("the spans", async || {
            let ledger = Ledger::check(&Exposition::parse(&page("/metrics").await?)?)?;
            let counted = ledger.counted(SINGLE_TENANT, "span-metrics");
            ensure!(counted == sent, "{counted} of {sent}");
            Ok(())
        })
        .await?;
        spanmill.stop().await?;
        Ok(())
    })
}

/// Runs a service after the shell commands `variables`, and returns its log.
async fn run(variables: &str, service: &[String]) -> anyhow::Result<String> {
    let output = Command::new("sh")
        .args(["-c", &format!("{variables}\nexec \"$@\" 2>&1"), "sh"])
        .args(service)
        .stdin(Stdio::null())
        .kill_on_drop(true)
        .output();
    let output = tokio::time::timeout(test_timeout(), output).await??;
    let log = String::from_utf8(output.stdout)?;
    ensure!(output.status.success(), "{log}");
    Ok(log)
}

mod full_suite {
    use super::*;

    #[test]
    fn java_agent_logs_only_its_version() -> anyhow::Result<()> {
        let service = java::with_agent("SendAllSignals.java")?;
        with_default_spanmill(async || {
            let log = run(&readme_variables()?, &service).await?;
            let mut of_agent = log.lines().filter(|line| line.contains("otel.javaagent"));
            let version = of_agent.next().unwrap_or_default();
            ensure!(version.contains("version:"), "{log}");
            ensure!(of_agent.next().is_none(), "{log}");
            for variables in ALL_SIGNALS {
                let log = run(variables, &service).await?;
                for advice in [METRICS_ADVICE, LOGS_ADVICE] {
                    ensure!(log.contains(advice), "{variables}: {log}");
                }
            }
            Ok(3)
        })
    }
}
