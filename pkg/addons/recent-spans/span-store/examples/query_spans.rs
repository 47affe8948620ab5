//! Times queries over the blocks that `store_spans` wrote, each in its first run.
//!
//! ```text
//! cargo run --release -p spanmill-span-store --example store_spans 5 DIRECTORY
//! cargo run --release -p spanmill-span-store --example query_spans DIRECTORY [PART OF A QUERY] [RUNS]
//! ```

#![allow(clippy::print_stdout, reason = "a program for developers")]

use std::fs;
use std::time::Instant;

use anyhow::Context as _;
use model::TenantId;
use scheduler::{CountingAllocator, JobClass, Scheduler};
use spanmill_span_store::{
    QueryConfig, QueryRunner, QueryScope, SpanFsync, SpanStore, SpanStoreMetrics, StoreConfig,
};
use traceql::{Options, Plan, TimeRange};

#[global_allocator]
static ALLOCATOR: CountingAllocator<mimalloc::MiMalloc> =
    CountingAllocator::new(mimalloc::MiMalloc);

const STEP_NS: u64 = 10_000_000_000;

const QUERIES: [&str; 10] = [
    "{} | rate()",
    "{ status = error } | rate() by (resource.service.name)",
    "{ kind = server } | rate() by (resource.service.name, name)",
    "{nestedSetParent<0 && true} | rate()",
    "{nestedSetParent<0 && true} | histogram_over_time(duration)",
    "{ kind = server } | quantile_over_time(duration, .5, .9, .99) by (resource.service.name)",
    "{ span.http.response.status_code >= 500 } | count_over_time() by (resource.service.name)",
    "{ status = error } >> { kind = client } | rate()",
    "{ duration > 500ms } | count_over_time() by (name)",
    "{nestedSetParent<0 && true} | compare({status = error}, 10)",
];

fn main() -> anyhow::Result<()> {
    let mut arguments = std::env::args().skip(1);
    let directory = arguments.next().context("the directory is missing")?;
    let part = arguments.next().unwrap_or_default();
    let runs: usize = arguments.next().as_deref().unwrap_or("1").parse()?;
    let config = StoreConfig {
        directory: directory.into(),
        max_bytes: u64::MAX,
        min_free_bytes: 0,
        fsync: SpanFsync::Never,
    };
    let store = SpanStore::open(config, SpanStoreMetrics::default())?;
    let tenant = TenantId::single();
    let spans = store.tenant(&tenant).context("no spans")?;
    let snapshot = spans.snapshot();
    let summaries = snapshot.blocks.iter().map(|block| block.summary);
    let start_ms = summaries.clone().map(|it| it.first_start_ms).min();
    let end_ms = summaries.clone().map(|it| it.last_end_ms).max();
    let (start_ns, end_ns) = (
        start_ms.context("no blocks")? * 1_000_000,
        end_ms.context("no blocks")? * 1_000_000,
    );
    let count: u64 = summaries.map(|it| it.spans).sum();
    println!("{count} spans in {} blocks", snapshot.blocks.len());
    for text in QUERIES.iter().filter(|text| text.contains(&part)) {
        let query = query_syntax::parse(text)?;
        let range = match text.contains("compare") {
            true => TimeRange::instant(start_ns, end_ns)?,
            false => TimeRange::graph(start_ns, end_ns, STEP_NS)?,
        };
        for _ in 0..runs {
            let plan = Plan::new(&query, range, Options::default())?;
            let scope = QueryScope {
                snapshot: snapshot.clone(),
                from_ns: range.after_ns(),
                until_ns: range.until_ns(),
            };
            let (cpu, wall) = (cpu_seconds()?, Instant::now());
            let run = || QueryRunner::new(&QueryConfig::default()).run(&plan, &scope);
            let outcome =
                Scheduler::default().run_here(tenant.as_str(), JobClass::REQUEST, run)??;
            let result = outcome.part.finish(&plan)?;
            println!(
                "{:4} ms, {:4} ms CPU, {:6} series, {:4} MB at most  {text}",
                wall.elapsed().as_millis(),
                ((cpu_seconds()? - cpu) * 1e3) as u64,
                result.series.len(),
                peak_memory()?
            );
        }
    }
    Ok(())
}

fn cpu_seconds() -> anyhow::Result<f64> {
    let stat = fs::read_to_string("/proc/self/stat")?;
    let fields = stat.rsplit(')').next().context("stat")?;
    let times = fields.split_whitespace().skip(11).take(2);
    let ticks: Result<Vec<f64>, _> = times.map(str::parse).collect();
    Ok(ticks?.iter().sum::<f64>() * 0.01)
}

/// Returns the peak of the memory in use, in MB.
fn peak_memory() -> anyhow::Result<u64> {
    let status = fs::read_to_string("/proc/self/status")?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
    let kilobytes = line.and_then(|line| line.split_whitespace().next());
    Ok(kilobytes.context("VmHWM")?.parse::<u64>()? / 1024)
}
