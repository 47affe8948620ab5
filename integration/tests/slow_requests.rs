//! Requests that take longer than the highest bucket bound do not look like that bound in the JSON API, on the
//! pages, or in `spanmillctl`.

use std::time::Duration;

use anyhow::ensure;
use serde_json::{Value, json};
use spanmill_integration::binaries::binary;
use spanmill_integration::http::{client, text_of};
use spanmill_integration::traces::{Traces, post};
use spanmill_integration::{Spanmill, eventually};
use tokio::process::Command;

#[tokio::test]
async fn quantile_above_the_highest_bound_is_shown_as_more_than_it() -> anyhow::Result<()> {
    let spanmill = Spanmill::builder().start().await?;
    let traces = Traces::of_service("llm")
        .spans("ask", 9, Duration::from_millis(100), 1)
        .spans("ask", 1, Duration::from_secs(60), 100);
    let response = post(&spanmill.otlp_http(), &traces.request(), None).await?;
    response.accepted()?;
    let get = async |path: &str| text_of(client().get(spanmill.api(path))).await;
    eventually("the quantiles", || async {
        let services: Value = serde_json::from_str(&get("/api/v1/services").await?)?;
        let field = |name: &str| services.pointer(&format!("/services/0/requests/{name}"));
        ensure!(
            field("above_highest_bound") == Some(&json!({"p50": false, "p95": true, "p99": true}))
                && field("p95_seconds") == Some(&json!(16.384)),
            "{services}"
        );
        Ok(())
    })
    .await?;
    for path in ["/", "/services", "/service?name=llm"] {
        let page = get(path).await?;
        let (all, marked) = (page.matches("16.4 s"), page.matches("&gt; 16.4 s"));
        let (all, marked) = (all.count(), marked.count());
        ensure!(marked > 0 && marked == all, "{path}: {page}");
    }
    let mut red = Command::new(binary("spanmillctl")?);
    red.args(["red", "--url", &spanmill.api("")]);
    let table = String::from_utf8(red.output().await?.stdout)?;
    ensure!(table.contains(" ms  >16.38 s  >16.38 s\n"), "{table}");
    spanmill.stop().await.map(drop)
}
