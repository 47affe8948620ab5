//! With many tenants, each sees only its own series.

use std::time::Duration;

use anyhow::ensure;
use serde_json::json;
use spanmill_integration::http::{client, text_of};
use spanmill_integration::quick::full_or;
use spanmill_integration::traces::{Traces, post};
use spanmill_integration::{Exposition, RemoteWriteSink, Spanmill, eventually};

const CALLS: &str = "traces_spanmetrics_calls_total";

async fn multi_tenant() -> anyhow::Result<Spanmill> {
    Spanmill::builder()
        .config("multitenancy_enabled: true")
        .start()
        .await
}

fn checkout(count: u64) -> Traces {
    Traces::of_service("checkout").spans("pay", count, Duration::from_millis(3), 1)
}

#[tokio::test]
async fn each_tenant_has_its_own_series_and_counts() -> anyhow::Result<()> {
    let spanmill = multi_tenant().await?;
    for (tenant, count) in [("acme", 5), ("globex", 7)] {
        post(
            &spanmill.otlp_http(),
            &checkout(count).request(),
            Some(tenant),
        )
        .await?
        .accepted()?;
    }
    for (tenant, count) in [("acme", 5.0), ("globex", 7.0)] {
        let by_header = spanmill.generated(tenant).await?;
        let page = spanmill.api(&format!("/metrics/generated?tenant={tenant}"));
        let by_query = Exposition::parse(&text_of(client().get(page)).await?)?;
        for generated in [by_header, by_query] {
            ensure!(
                generated.sum(CALLS, &[]) == count,
                "{tenant}: {generated:?}"
            );
        }
    }
    spanmill.finish(&[("acme", 5), ("globex", 7)]).await
}

/// Returns the number of open files of a process without connections, and that of its threads.
fn files_and_threads(spanmill: &Spanmill) -> anyhow::Result<(usize, usize)> {
    let pid = spanmill.pid()?;
    let entries = |what| std::fs::read_dir(format!("/proc/{pid}/{what}"));
    let files = entries("fd")?.filter(|entry| {
        // The file may be closed meanwhile.
        let file = entry
            .as_ref()
            .ok()
            .and_then(|entry| entry.path().read_link().ok());
        file.is_some_and(|file| !file.to_string_lossy().starts_with("socket:"))
    });
    Ok((files.count(), entries("task")?.count()))
}

#[tokio::test]
async fn push_without_a_tenant_is_rejected_permanently() -> anyhow::Result<()> {
    let spanmill = multi_tenant().await?;
    for tenant in [None, Some("../acme")] {
        let response = post(&spanmill.otlp_http(), &checkout(1).request(), tenant).await?;
        ensure!(
            response.status == 401,
            "tenant {tenant:?}: {}",
            response.status
        );
    }
    let scrape = client()
        .get(spanmill.api("/metrics/generated"))
        .send()
        .await?;
    ensure!(scrape.status() == 401, "scrape: {}", scrape.status());
    spanmill.finish(&[]).await
}

#[tokio::test]
async fn targets_list_every_tenant_for_http_sd() -> anyhow::Result<()> {
    let spanmill = multi_tenant().await?;
    for tenant in ["acme", "globex"] {
        post(&spanmill.otlp_http(), &checkout(1).request(), Some(tenant))
            .await?
            .accepted()?;
    }
    let text = text_of(client().get(spanmill.api("/metrics/generated/targets"))).await?;
    for tenant in ["acme", "globex"] {
        ensure!(
            text.contains(&format!("\"{tenant}\"")),
            "{tenant} is not in {text}"
        );
    }
    spanmill.finish(&[("acme", 1), ("globex", 1)]).await
}

mod full_suite {
    use super::*;

    #[tokio::test]
    async fn a_thousand_tenants_need_no_file_or_thread_each() -> anyhow::Result<()> {
        // More tenants than files that may stay open.
        let tenant_count = full_or(1_000, 500);

        let sink = RemoteWriteSink::start().await?;
        let config = json!({
            "multitenancy_enabled": true,
            "metrics_generator": {"storage": {"remote_write": [{"url": sink.url()}]}},
            "overrides": {"defaults": {"metrics_generator": {"collection_interval": "5s"}}},
        });
        let spanmill = Spanmill::builder()
            .config(&config.to_string())
            .start()
            .await?;
        let (files, threads) = files_and_threads(&spanmill)?;
        let tenants: Vec<_> = (0..tenant_count)
            .map(|number| format!("t{number}"))
            .collect();
        for tenant in &tenants {
            let response =
                post(&spanmill.otlp_http(), &checkout(2).request(), Some(tenant)).await?;
            response.accepted()?;
        }
        eventually("all tenants to be delivered", || async {
            let received = sink.received();
            let missing = |tenant: &&String| received.series(tenant, CALLS, &[]).next().is_none();
            let missing = tenants.iter().filter(missing).count();
            ensure!(missing == 0, "{missing} are missing");
            Ok(())
        })
        .await?;
        // Files of tenants with deliveries in progress are open, at most 256.
        eventually("files to be closed", || async {
            let now = files_and_threads(&spanmill)?;
            ensure!(
                now.0 < files + 300 && now.1 < threads + 50,
                "{now:?} files and threads, {files} and {threads} before"
            );
            Ok(())
        })
        .await?;
        let counts: Vec<_> = tenants.iter().map(|tenant| (tenant.as_str(), 2)).collect();
        spanmill.finish(&counts).await
    }
}
