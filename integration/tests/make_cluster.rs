//! `make cluster` does what the README says, prints addresses that work, and ends with spangen's reports.
//!
//! The tests run in an isolated network, where the fixed addresses are free.

#![expect(clippy::indexing_slicing, reason = "a missing key of JSON gives null")]

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::{Context as _, ensure};
use serde_json::{Value, json};
use spanmill_integration::binaries::binary;
use spanmill_integration::http::{client, text_of};
use spanmill_integration::ledger::calls_in_log;
use spanmill_integration::process::Process;
use spanmill_integration::{Network, eventually, needs, python, readme};
use tempfile::TempDir;
use tokio::process::Command;

const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../operations/cluster/run.sh");
const API: &str = "http://127.0.0.11:3200/api/v1";
const TENANTS: [&str; 3] = ["acme", "globex", "initech"];
/// The arguments for a cluster that keeps its data.
const KEPT: &[&str] = &["--rate", "200", "--dir", "Kim's cluster"];

#[test]
fn override_of_the_readme_changes_one_of_three_tenants_in_prometheus() -> anyhow::Result<()> {
    needs::program("curl")?;
    needs::program("prometheus")?;
    Network::run(async |_| {
        let clone = built_clone()?;
        let output = with_cluster(clone.path(), KEPT, async |_| {
            wait_for_routes_of(&[]).await?;
            check_tenants().await?;
            paste(&readme::code("SPANMILL_TOKEN=")?, clone.path()).await?;
            wait_for_routes_of(&["acme"]).await?;

            // In a network of its own, the second script finds no Prometheus, as if that were stopped.
            for wrapper in [&[][..], &["unshare", "--net"]] {
                let mut second = start("second", clone.path(), wrapper, KEPT)?;
                let (ended, log) = (second.wait().await?, second.log());
                ensure!(!ended.success() && log.contains("is in use"), "{log}");
            }
            check_tenants().await
        })
        .await?;
        for part in [
            "This is a quick build",
            "2 distributors and 3 generators",
            "spangen-3 (initech):",
        ] {
            ensure!(output.contains(part), "no {part:?}: {output}");
        }
        let data = clone.path().join("Kim's cluster");
        check_counts(&output, &data)?;

        // Otherwise the samples of the first start would answer the query.
        std::fs::remove_dir_all(data.join("prometheus"))?;
        with_cluster(clone.path(), KEPT, async |_| {
            wait_for_routes_of(&["acme"]).await?;
            check_tenants().await
        })
        .await
        .map(drop)
    })
}

/// Creates a directory that has the programs of this build where `make cluster` puts its own.
fn built_clone() -> anyhow::Result<TempDir> {
    let (clone, program) = (TempDir::new()?, binary("spanmill")?);
    std::fs::create_dir(clone.path().join("target"))?;
    let programs = program.parent().context("no directory")?;
    std::os::unix::fs::symlink(programs, clone.path().join("target/quick"))?;
    Ok(clone)
}

fn start(
    name: &'static str,
    clone: &Path,
    wrapper: &[&str],
    arguments: &[&str],
) -> anyhow::Result<Process> {
    let arguments = [
        &["SPANMILL_BIN_DIR=target/quick"],
        wrapper,
        &[SCRIPT],
        arguments,
    ]
    .concat();
    let arguments: Vec<_> = arguments.into_iter().map(str::to_owned).collect();
    Process::start(name, Path::new("env"), &arguments, clone)
}

/// Starts the script, calls `body` with its output, and presses Ctrl-C. Returns the whole output.
async fn with_cluster(
    clone: &Path,
    arguments: &[&str],
    body: impl AsyncFnOnce(&str) -> anyhow::Result<()>,
) -> anyhow::Result<String> {
    let mut script = start("make cluster", clone, &[], arguments)?;
    let printed = eventually("the addresses", async || {
        let printed = script.log();
        ensure!(printed.contains("Ctrl-C stops everything"), "{printed}");
        Ok(printed)
    });
    let result = async { body(&printed.await?).await }.await;
    // Also after a failure, because a killed script would leave its programs running.
    script.signal("INT").await?;
    let (ended, output) = (script.wait().await?, script.log());
    result?;
    ensure!(
        ended.code() == Some(130) && !output.contains("is killed"),
        "{ended}: {output}"
    );
    Ok(output)
}

/// Runs a command in a shell without variables.
async fn paste(command: &str, directory: &Path) -> anyhow::Result<()> {
    let mut shell = Command::new("/bin/sh");
    shell
        .args(["-c", command])
        .env_clear()
        .current_dir(directory);
    let output = shell.output().await?;
    ensure!(output.status.success(), "{command}: {output:?}");
    Ok(())
}

async fn query(promql: &str) -> anyhow::Result<Vec<Value>> {
    let url = "http://127.0.0.10:9090/api/v1/query";
    let url = reqwest::Url::parse_with_params(url, [("query", promql)])?;
    let mut found: Value = serde_json::from_str(&text_of(client().get(url)).await?)?;
    Ok(serde_json::from_value(found["data"]["result"].take())?)
}

/// Waits until the query of the README shows calls of all tenants, and routes of exactly these.
async fn wait_for_routes_of(wanted: &[&str]) -> anyhow::Result<()> {
    let promql = format!("{} > 0", readme::code("sum by (tenant")?);
    eventually("the tenants' series in Prometheus", async || {
        let found = query(&promql).await?;
        let tenants_with = |label: &str| -> BTreeSet<&str> {
            let series = found.iter().filter(|it| it["metric"][label].is_string());
            series
                .filter_map(|it| it["metric"]["tenant"].as_str())
                .collect()
        };
        ensure!(
            tenants_with("tenant") == BTreeSet::from(TENANTS),
            "{found:?}"
        );
        ensure!(tenants_with("http_route").iter().eq(wanted), "{found:?}");
        Ok(())
    })
    .await
}

/// Checks plans and tokens, that nothing needs attention, and that Prometheus scrapes all nodes.
async fn check_tenants() -> anyhow::Result<()> {
    let get = |path: &str, user: &str| {
        client()
            .get(format!("{API}/{path}"))
            .bearer_auth(format!("demo-{user}"))
    };
    for (tenant, plan) in TENANTS.into_iter().zip(["pro", "free", "free"]) {
        let path = format!("tenants/{tenant}");
        let status: Value = serde_json::from_str(&text_of(get(&path, "operator")).await?)?;
        ensure!(status["plan"] == plan, "{status}");
        for user in TENANTS {
            let status = get(&path, user).send().await?.status();
            let wanted = if user == tenant { 200 } else { 403 };
            ensure!(status == wanted, "{user} gets {status} for {tenant}");
        }
    }
    // A busy machine can delay a node's answer. Discards and rejected samples stay listed for longer than this waits.
    eventually("an empty attention list, and scrapes", async || {
        let list: Value = serde_json::from_str(&text_of(get("attention", "operator")).await?)?;
        ensure!(
            list["groups"] == json!([]) && list["missing"] == json!([]),
            "{list}"
        );
        let scraped = query("up == 1").await?;
        ensure!(scraped.len() == 5, "{scraped:?}");
        Ok(())
    })
    .await
}

/// Checks that the generators have counted the spans that spangen reports as accepted.
fn check_counts(output: &str, data: &Path) -> anyhow::Result<()> {
    let accepted = output
        .lines()
        .filter_map(|line| line.strip_prefix("accepted "));
    let accepted = accepted.map(|rest| {
        let digits = rest.chars().filter(char::is_ascii_digit);
        digits.collect::<String>().parse::<u64>()
    });
    let accepted: u64 = accepted.sum::<Result<_, _>>()?;
    let mut counted = 0;
    for number in 1..=3 {
        let log = std::fs::read_to_string(data.join(format!("generator-{number}/log")))?;
        counted += calls_in_log(&log)?.unwrap_or_default();
    }
    ensure!(
        counted == accepted && accepted > 0,
        "{accepted} spans accepted, {counted} counted: {output}"
    );
    Ok(())
}

mod full_suite {
    use super::*;

    #[test]
    fn printed_command_and_pages_work() -> anyhow::Result<()> {
        for name in ["curl", "prometheus", "chromium"] {
            needs::program(name)?;
        }
        python::program("python")?;
        Network::run(async |_| {
            let clone = built_clone()?;
            let arguments = ["--rate", "200", "--distributors", "1", "--generators", "1"];
            with_cluster(clone.path(), &arguments, async |printed| {
                let mut paragraphs = printed.split("\n\n");
                let paragraph = paragraphs.find(|text| text.contains("overrides set"));
                let (_, command) = paragraph
                    .and_then(|text| text.split_once('\n'))
                    .context("no command")?;
                paste(command, Path::new("/")).await?;
                wait_for_routes_of(&["acme"]).await?;
                python::browse("browse_cluster.py", &[printed])
                    .await
                    .map(drop)
            })
            .await
            .map(drop)
        })
    }
}
