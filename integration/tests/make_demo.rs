//! `make demo` shows a web shop at one address, and leaves no files behind.

use std::net::TcpListener;
use std::path::Path;

use anyhow::ensure;
use spanmill_integration::http::{client, text_of};
use spanmill_integration::process::Process;
use spanmill_integration::{Exposition, Network, eventually};

const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../operations/demo/run.sh");

/// The default ports are free in a network of its own.
#[test]
fn the_shop_is_at_one_address_until_the_demo_is_ended() -> anyhow::Result<()> {
    Network::run(async |_| {
        let directory = tempfile::tempdir()?;
        let mut demo = Process::start("make demo", Path::new(SCRIPT), &[], directory.path())?;
        eventually("calls of the shop", async || {
            let page = client().get("http://127.0.0.1:3200/metrics/generated");
            let series = Exposition::parse(&text_of(page).await?)?;
            let calls = series.sum(
                "traces_service_graph_request_total",
                &[("client", "checkout")],
            );
            ensure!(calls > 0.0, "none yet");
            let requests = series.sum("traces_requests_total", &[("service", "checkout")]);
            ensure!(requests > 0.0, "no requests yet");
            Ok(())
        })
        .await?;
        let traces = text_of(client().get("http://127.0.0.1:3200/query?q=%7B%7D")).await?;
        ensure!(traces.contains("/trace?id="), "{traces}");
        for part in [
            "This is a quick build",
            "/data/recent-spans, up to 1.0 GiB",
            "  http://127.0.0.1:3200/\n",
        ] {
            ensure!(demo.log().contains(part), "{}", demo.log());
        }
        demo.signal("INT").await?;
        let ended = demo.wait().await?;
        ensure!(ended.code() == Some(130), "{ended}: {}", demo.log());
        // Both processes have ended: their ports are free.
        for port in [3200, 4317] {
            TcpListener::bind(("127.0.0.1", port))?;
        }
        Ok(())
    })
}

#[test]
fn a_port_in_use_is_reported() -> anyhow::Result<()> {
    Network::run(async |_| {
        let _taken = TcpListener::bind("127.0.0.1:4317")?;
        let directory = tempfile::tempdir()?;
        let mut demo = Process::start("make demo", Path::new(SCRIPT), &[], directory.path())?;
        let ended = demo.wait().await?;
        ensure!(ended.code() == Some(1), "{ended}");
        let output = demo.log();
        let reason = "cannot listen on 127.0.0.1:4317, another process listens there";
        ensure!(
            output.contains(reason) && !output.contains("http://"),
            "{output}"
        );
        Ok(())
    })
}
