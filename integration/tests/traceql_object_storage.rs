//! With `flush_to_storage`, spans outlive the disk and their generator, and each counts once.

#![allow(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    reason = "a test fails by panicking"
)]

use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::ensure;
use serde_json::{Value, json};
use spanmill_integration::http::{client, text_of};
use spanmill_integration::ports::Port;
use spanmill_integration::python::Server;
use spanmill_integration::traces::{Traces, post};
use spanmill_integration::{ClusterConfig, Network, Node, Spanmill, Target, eventually};

const COUNT: &str = "/api/metrics/query?q=%7B%7D%20%7C%20count_over_time()&since=1h&partial=true";
const FLUSHED: &str = "spanmill_block_storage_blocks_flushed_total";
const INDEXED: &str = "spanmill_block_storage_blocks_indexed_total";
const READS: &str = "spanmill_block_storage_reads_total";

/// The directory with the indexes of the tenant "acme".
const INDEXES: &str = "span-blocks-v1/mfrw2zi/trace-index-v1";

fn settings(storage: &Value, local_blocks: &Value) -> String {
    let settings = json!({
        "multitenancy_enabled": true,
        "storage": {"recent_spans": storage},
        "metrics_generator": {"processor": {"local_blocks": {"flush_to_storage": true}}},
        "overrides": {"defaults": {"metrics_generator": {
            "processors": ["span-metrics", "local-blocks"],
            "processor": {"local_blocks": local_blocks},
        }}},
    });
    settings.to_string()
}

/// Sends traces with one span each, which ended `age` ago.
async fn send(url: &str, tenant: &str, traces: Range<u64>, age: Duration) -> anyhow::Result<()> {
    let count = traces.end - traces.start;
    let mut request = Traces::of_service("shop")
        .spans("GET /", count, Duration::from_millis(5), traces.start)
        .request();
    for span in &mut request.resource_spans[0].scope_spans[0].spans {
        span.start_time_unix_nano -= age.as_nanos() as u64;
        span.end_time_unix_nano -= age.as_nanos() as u64;
    }
    post(url, &request, Some(tenant))
        .await?
        .accepted()
        .map(drop)
}

async fn get(url: String, tenant: &str) -> anyhow::Result<Value> {
    let text = text_of(client().get(url).header("X-Scope-OrgID", tenant)).await?;
    Ok(serde_json::from_str(&text)?)
}

/// Returns the number of spans, and whether the response says that it is complete.
async fn count(url: String, tenant: &str) -> anyhow::Result<(u64, bool)> {
    let response = get(url, tenant).await?;
    let spans = response["series"][0]["value"].as_u64().unwrap_or(0);
    Ok((spans, response["status"].is_null()))
}

async fn delete(url: String, tenant: &str) -> anyhow::Result<()> {
    let request = client().post(format!("{url}/{tenant}/delete"));
    let request = request.header("Content-Type", "application/json");
    let response = text_of(request.body(json!({"tenant": tenant}).to_string())).await?;
    ensure!(response.contains("spans in object storage"), "{response}");
    Ok(())
}

async fn wait_for(spanmill: &Spanmill, metric: &str, value: f64) -> anyhow::Result<()> {
    eventually(metric, || async {
        let now = spanmill.metrics().await?.sum(metric, &[]);
        ensure!(now == value, "{now} instead of {value}");
        Ok(())
    })
    .await
}

/// Returns the files below a directory whose path contains a text, sorted.
fn files_below(path: &Path, text: &str) -> Vec<PathBuf> {
    let mut files = match fs::read_dir(path) {
        Ok(entries) => entries
            .flatten()
            .flat_map(|entry| files_below(&entry.path(), text))
            .collect(),
        Err(_) => vec![path.to_owned()],
    };
    files.retain(|file| file.is_file() && file.to_string_lossy().contains(text));
    files.sort();
    files
}

/// Returns the number of spans in the trace at a URL.
async fn spans_of_trace(url: String) -> anyhow::Result<usize> {
    Ok(get(url, "acme")
        .await?
        .to_string()
        .matches("spanId")
        .count())
}

/// Returns the number of spans in a trace, and the number of reads from object storage that it took.
async fn look_up(
    spanmill: &Spanmill,
    trace: u64,
    parameters: &str,
) -> anyhow::Result<(usize, usize)> {
    let before = spanmill.metrics().await?.sum(READS, &[]);
    let spans =
        spans_of_trace(spanmill.api(&format!("/api/v2/traces/{trace:x}?{parameters}"))).await?;
    Ok((
        spans,
        (spanmill.metrics().await?.sum(READS, &[]) - before) as usize,
    ))
}

/// Fills a directory with a block for every second hour of three days, and no index. The block that is `n` hours
/// old has the traces from `100 * n + 1` to `100 * n + 20`.
async fn store_three_days(directory: &Path) -> anyhow::Result<()> {
    let storage = json!({"local": {"path": directory}});
    let config = settings(
        &storage,
        &json!({"max_block_bytes": 1, "complete_block_timeout": "72h"}),
    );
    let writer = Spanmill::builder().config(&config).start().await?;
    for hours in (0..72).step_by(2) {
        let (first, age) = (100 * hours + 1, Duration::from_secs(hours * 3600));
        send(&writer.otlp_http(), "acme", first..first + 20, age).await?;
    }
    wait_for(&writer, FLUSHED, 36.0).await?;
    writer.stop().await?;
    Ok(files_below(directory, INDEXES)
        .iter()
        .try_for_each(fs::remove_file)?)
}

#[tokio::test]
async fn an_index_saves_reads_and_never_hides_a_trace() -> anyhow::Result<()> {
    let directory = tempfile::tempdir()?;
    store_three_days(directory.path()).await?;
    let indexes = || files_below(directory.path(), INDEXES);
    // The upload of the block from 50 hours ago ends after its window was indexed.
    let late = files_below(directory.path(), "spans.parquet").remove(10);
    fs::rename(&late, late.with_extension("late"))?;
    let config = settings(&json!({"local": {"path": directory.path()}}), &json!({}));
    let spanmill = Spanmill::builder().config(&config).start().await?;
    wait_for(&spanmill, INDEXED, 35.0).await?;
    let windows = indexes().len();
    assert!(windows <= 13, "{windows}");
    assert_eq!(look_up(&spanmill, 5001, "").await?, (0, windows));
    assert_eq!(look_up(&spanmill, 7020, "").await?, (1, windows + 4));
    fs::rename(late.with_extension("late"), &late)?;
    assert_eq!(look_up(&spanmill, 5001, "").await?, (1, windows + 4));

    let now = std::time::UNIX_EPOCH.elapsed()?.as_secs();
    for (start, end, expected) in [(31, 29, 1), (29, 27, 0), (33, 31, 0)] {
        let range = format!("start={}&end={}", now - start * 3600, now - end * 3600);
        let (spans, reads) = look_up(&spanmill, 3001, &range).await?;
        assert_eq!(
            (spans, reads),
            (expected, 1 + 4 * expected),
            "{start} hours ago"
        );
    }

    // Four windows of three blocks each. Trusting zeros would rule out every trace.
    let damaged = indexes();
    let mut zeroed = fs::read(&damaged[6])?;
    let row_bytes = zeroed.len() / 256;
    zeroed
        .chunks_mut(row_bytes)
        .for_each(|row| row[9..18].fill(0));
    fs::write(&damaged[6], zeroed)?;
    fs::write(&damaged[7], &fs::read(&damaged[7])?[..1000])?;
    fs::write(&damaged[8], "")?;
    fs::remove_file(&damaged[9])?;
    let find_all = async |spanmill: &Spanmill| {
        for trace in (1..7200).step_by(200) {
            let url = spanmill.api(&format!("/api/v2/traces/{trace:x}"));
            ensure!(spans_of_trace(url).await? == 1, "{trace}");
        }
        Ok(())
    };
    find_all(&spanmill).await?;

    // The next round repairs these, merges the late block into its index, and removes an index without blocks.
    fs::copy(
        &damaged[0],
        damaged[0].with_file_name("0400002-0000000000000001"),
    )?;
    let (spanmill, log) = spanmill.restart().await?;
    assert_eq!(log.matches("is damaged").count(), 3, "{log}");
    wait_for(&spanmill, INDEXED, 13.0).await?;
    eventually("one index for each window", || async {
        ensure!(indexes().len() == windows);
        ensure!(look_up(&spanmill, 99, "").await? == (0, windows));
        Ok(())
    })
    .await?;
    find_all(&spanmill).await?;

    delete(spanmill.admin("/api/v1/tenants"), "acme").await?;
    assert_eq!(files_below(directory.path(), "").len(), 0);
    spanmill.stop().await.map(drop)
}

#[tokio::test]
async fn spans_wait_on_disk_for_s3_and_are_queried_and_deleted_there() -> anyhow::Result<()> {
    let port = Port::reserve()?;
    let storage = json!({"backend": "s3", "s3": {
        "bucket": "spans", "prefix": "some/where", "endpoint": port.address(), "region": "eu-west-1",
        "access_key": "key", "secret_key": "canary", "insecure": true,
    }});
    let on_disk = json!({"max_block_bytes": 1, "complete_block_timeout": "4s"});
    let spanmill = Spanmill::builder()
        .config(&settings(&storage, &on_disk))
        .start()
        .await?;
    send(&spanmill.otlp_http(), "acme", 1..21, Duration::ZERO).await?;
    send(&spanmill.otlp_http(), "other", 1..4, Duration::ZERO).await?;

    // The store is down for longer than spans stay on disk.
    tokio::time::sleep(Duration::from_secs(6)).await;
    assert_eq!(count(spanmill.api(COUNT), "acme").await?, (20, false));
    let _s3 = Server::start("serve_s3.py", &[&port.number().to_string(), "spans"])?;
    wait_for(&spanmill, FLUSHED, 2.0).await?;
    wait_for(&spanmill, "spanmill_span_store_blocks", 0.0).await?;
    // Lists have a short time limit, which a busy machine can exceed.
    let expect = |tenant: &'static str, spans| {
        let url = spanmill.api(COUNT);
        eventually("a complete answer", move || {
            let url = url.clone();
            async move {
                let (counted, is_complete) = count(url, tenant).await?;
                ensure!(is_complete);
                assert_eq!(counted, spans);
                Ok(())
            }
        })
    };
    expect("acme", 20).await?;

    delete(spanmill.admin("/api/v1/tenants"), "acme").await?;
    let objects = text_of(client().get(format!("http://{}/spans", port.address()))).await?;
    // The name is "other" in base32.
    let of_other = "<Key>some/where/span-blocks-v1/n52gqzls/";
    assert_eq!(
        (
            objects.matches(".parquet</Key>").count(),
            objects.matches(of_other).count()
        ),
        (2, objects.matches("<Key>").count()),
        "{objects}"
    );
    expect("other", 3).await?;
    assert!(!spanmill.stop().await?.contains("canary"));
    Ok(())
}

#[tokio::test]
async fn old_traces_are_found_until_their_retention_ends() -> anyhow::Result<()> {
    let directory = tempfile::tempdir()?;
    let storage = json!({"local": {"path": directory.path()}});
    let start = |local_blocks| {
        Spanmill::builder()
            .config(&settings(&storage, &local_blocks))
            .start()
    };
    let first = start(json!({"max_block_bytes": 1, "complete_block_timeout": "24h"})).await?;
    for (trace, hours) in [(1, 0), (2, 2), (3, 8), (4, 12)] {
        let age = Duration::from_secs(hours * 3600);
        send(&first.otlp_http(), "acme", trace..trace + 1, age).await?;
    }
    wait_for(&first, FLUSHED, 4.0).await?;
    // The disk and the object storage have the same block.
    let (first, _) = first.restart().await?;
    assert_eq!(count(first.api(COUNT), "acme").await?, (1, true));
    first.stop().await?;
    assert_eq!(files_below(directory.path(), ".parquet").len(), 8);

    // Only the third block has outlived the retention with which it was written.
    let hours = fs::read_dir(directory.path().join("span-blocks-v1/mfrw2zi"))?;
    for block in hours.flat_map(|hour| fs::read_dir(hour.unwrap().path()).unwrap()) {
        let name = block?.path().display().to_string();
        fs::rename(&name, name.replace("-72h-0000000003-", "-5h-0000000003-"))?;
    }
    let second = start(json!({"storage_retention": "5h"})).await?;
    for (trace, is_found) in [(1, true), (2, true), (3, false), (4, false)] {
        let response = get(second.api(&format!("/api/v2/traces/{trace}")), "acme").await?;
        assert_eq!(
            response["trace"]["resourceSpans"].is_array(),
            is_found,
            "{trace}: {response}"
        );
    }
    let without_start = get(second.api("/api/search?q=%7B%7D"), "acme").await?;
    assert_eq!(without_start["traces"].as_array().unwrap().len(), 1);
    eventually("the third block to be deleted", || async {
        ensure!(files_below(directory.path(), ".parquet").len() == 6);
        Ok(())
    })
    .await?;
    second.stop().await?;
    assert_eq!(files_below(directory.path(), ".parquet").len(), 6);
    Ok(())
}

#[test]
fn spans_of_removed_and_crashed_generators_count_once() -> anyhow::Result<()> {
    Network::run(check_cluster)
}

async fn check_cluster(mut network: Network) -> anyhow::Result<()> {
    let directory = tempfile::tempdir()?;
    let storage = json!({"local": {"path": directory.path()}});
    let [g1, g2, g3, d1] = network.add_hosts(["g1", "g2", "g3", "d1"])?;
    let seeded = || ClusterConfig::seeded_by(&[&g1, &d1]);
    let flushes_at_once = seeded().with(&settings(&storage, &json!({"max_block_bytes": 1})))?;
    let keeps_log = seeded().with(&settings(&storage, &json!({})))?;
    let g1 = Node::start(g1, Target::Generator, &flushes_at_once).await?;
    let mut g2 = Node::start(g2, Target::Generator, &flushes_at_once).await?;
    let mut g3 = Node::start(g3, Target::Generator, &keeps_log).await?;
    let d1 = Node::start(d1, Target::Distributor, &flushes_at_once).await?;
    d1.wait_for_generators(3).await?;
    send(&d1.otlp_http(), "acme", 1..61, Duration::ZERO).await?;
    eventually("two generators to flush", || async {
        for node in [&g1, &g2] {
            ensure!(node.metrics().await?.sum(FLUSHED, &[]) == 1.0);
        }
        Ok(())
    })
    .await?;
    assert_eq!(count(d1.api(COUNT), "acme").await?, (60, true));
    let find_all = async || {
        for trace in 1..61 {
            let url = d1.api(&format!("/api/v2/traces/{trace:x}"));
            ensure!(spans_of_trace(url).await? == 1, "{trace}");
        }
        Ok(d1.metrics().await?.sum(READS, &[]))
    };
    // Blocks that a generator has searched on its disk are not read again.
    assert_eq!(find_all().await?, 0.0);

    text_of(client().post(g3.admin("/generator/prepare-downscale"))).await?;
    g3.stop().await?;
    assert!(find_all().await? > 0.0);

    // An empty disk ends the wait for the removed generator, as ten minutes would. It had copied all its spans.
    fs::remove_dir_all(g3.directory().join("data"))?;
    g3.begin()?;
    g3.ready().await?;
    d1.wait_for_generators(3).await?;
    eventually("a complete result", || async {
        let result = count(d1.api(COUNT), "acme").await?;
        ensure!(result == (60, true), "{result:?}");
        Ok(())
    })
    .await?;

    g2.kill().await?;
    for node in [&g1, &d1] {
        // The crashed generator could have had more spans in its log.
        assert_eq!(count(node.api(COUNT), "acme").await?, (60, false));
    }
    assert_eq!(files_below(directory.path(), ".parquet").len(), 6);
    delete(d1.admin("/api/v1/tenants"), "acme").await?;
    assert_eq!(files_below(directory.path(), "").len(), 0);
    Ok(())
}
