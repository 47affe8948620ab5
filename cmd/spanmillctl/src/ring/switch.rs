//! `spanmillctl ring switch-to-log`: asks a cluster to switch to the Raft log, and waits for it.

use std::io::Write as _;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use api::ring::{SwitchRequest, SwitchResponse};
use reqwest::Method;

use crate::api_client::{ApiClient, Request, Response};
use crate::options::Output;
use crate::text_table::printable;

/// The longest wait. A request that has had no effect expires in this time.
const TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Switches an upgraded cluster from the voting of 0.2.0 to the Raft log
///
/// Run it at any node, when all nodes are upgraded. Counters continue. Afterwards the cluster cannot
/// go back to 0.2.0. Without --yes, the command only checks the cluster. It is safe to repeat.
#[derive(Clone, Debug, clap::Args)]
pub(super) struct Args {
    /// Confirm the switch
    #[arg(long)]
    yes: bool,
}

/// Runs the command and returns the text to print.
pub(super) async fn run(args: &Args, output: Output, client: &ApiClient) -> anyhow::Result<String> {
    let mut response = send(client, !args.yes).await?;
    let progress: SwitchResponse = response.parse()?;
    ensure!(
        args.yes || progress.waiting_for.is_empty(),
        "the cluster at {} can switch to the Raft log. Afterwards it cannot go back to 0.2.0. Add --yes to confirm",
        client.server()
    );
    if !progress.is_done {
        response = wait(client).await.context(
            "the switch is not confirmed, but may still happen. Check `spanmillctl ring`, and repeat this command",
        )?;
    }
    output.format(&response, |_: &SwitchResponse| {
        "the cluster uses the Raft log\n".to_owned()
    })
}

async fn send(client: &ApiClient, dry_run: bool) -> anyhow::Result<Response> {
    let request = Request::operator("/ring/switch-to-log");
    client
        .send(&request.json(Method::POST, &SwitchRequest { dry_run })?)
        .await
}

/// Prints each change of the progress, until the switch is done.
async fn wait(client: &ApiClient) -> anyhow::Result<Response> {
    let (start, mut shown) = (Instant::now(), String::new());
    loop {
        let response = send(client, true).await?;
        let progress: SwitchResponse = response.parse()?;
        if progress.is_done {
            return Ok(response);
        }
        let mut parts = vec![match progress.waiting_for.as_slice() {
            [] => "waiting for a leader".to_owned(),
            generators => format!("waiting for {}", generators.join(", ")),
        }];
        parts.extend(progress.problems);
        let line = parts.join("; ");
        ensure!(start.elapsed() < TIMEOUT, "still {line}");
        if line != shown {
            // To stderr, because stdout can be JSON.
            let _ = writeln!(std::io::stderr(), "{}", printable(&line));
            shown = line;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
