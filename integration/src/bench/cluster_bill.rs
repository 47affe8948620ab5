//! The monthly bill of three distributors and three generators in three zones, under three kinds of load.

use std::time::{Duration, Instant};

use futures_util::future::try_join_all;
use tokio::process::Command;
use tokio::time::sleep;

use crate::cluster_node::{Node, Nodes, settled};
use crate::counting_destination::CountingDestination;
use crate::result_table::Table;
use crate::scenarios::megabytes;
use crate::spangen_run::run_for;
use crate::{Args, progress};

/// Round list prices of a large cloud in dollars: a core and a GB of memory for a month, and a GB between zones.
const CORE_PRICE: f64 = 30.0;
const MEMORY_PRICE: f64 = 3.3;
const TRAFFIC_PRICE: f64 = 0.02;

const SECONDS_PER_MONTH: f64 = 2.63e6;

/// The time until every tenant has its series and its copy.
const WARM_UP: Duration = Duration::from_secs(45);

/// The name of each load, the arguments of spangen for each distributor, and the target for the bytes of a span.
const LOADS: [(&str, &str, u32); 3] = [
    (
        "gateways",
        "--profile reference --series 5000 --gzip --tenants 12 --rate 10000 --batch 500",
        45,
    ),
    ("sdks", "--tenants 30 --rate 1500 --batch 20", 65),
    ("fleet", "--tenants 1500 --rate 1000 --batch 20", 130),
];

/// The resources used by all nodes since their start.
#[derive(Default)]
struct Totals {
    cpu_seconds: f64,
    /// Bytes between zones, without the headers of IP, TCP and UDP.
    zone_bytes: f64,
    resident_bytes: u64,
}

/// Measures each load on a new cluster.
pub(crate) async fn bill(args: &Args, table: &mut Table) -> anyhow::Result<()> {
    let sink = CountingDestination::start().await?;
    let settings = Nodes {
        binary: &args.spanmill,
        processors: &["span-metrics", "service-graphs"],
        collection_interval: args.collection_interval,
        remote_write: sink.url(),
        tenants: Some(1),
        has_zones: true,
    };
    for (name, load, target) in LOADS {
        progress(&format!("bill: {name}"));
        let roles = ["distributor", "generator"].map(|role| [role; 3]).concat();
        let nodes = (1..).zip(roles).map(|(n, role)| settings.start(role, n));
        let nodes = nodes.collect::<anyhow::Result<Vec<_>>>()?;
        settled(&Vec::from_iter(&nodes), 3).await?;
        let clients = (1_u8..=3).zip(&nodes).map(|(seed, distributor)| {
            let mut command = Command::new(&args.spangen);
            command
                .args(load.split(' '))
                .args(["--protocol=http", &format!("--seed={seed}")])
                .args(["--endpoint", &distributor.otlp_http()]);
            run_for(command, WARM_UP + args.duration)
        });
        let measurement = async {
            sleep(WARM_UP).await;
            let (before, start) = (totals(&nodes).await?, Instant::now());
            sleep(args.duration).await;
            anyhow::Ok((before, totals(&nodes).await?, start.elapsed().as_secs_f64()))
        };
        let (outcomes, (before, after, seconds)) =
            tokio::try_join!(try_join_all(clients), measurement)?;
        let spans: f64 = outcomes.iter().map(|outcome| outcome.per_second).sum();
        let bytes = (after.zone_bytes - before.zone_bytes) / seconds;
        table.row(
            &format!("{name}, {spans:.0} spans/s: bytes between zones for a span"),
            format!("{:.0}", bytes / spans),
            &format!("<= {target}"),
            "",
        );
        let cpu = (after.cpu_seconds - before.cpu_seconds) / seconds * CORE_PRICE;
        let memory = after.resident_bytes as f64 / 1e9 * MEMORY_PRICE;
        let traffic = bytes * SECONDS_PER_MONTH / 1e9 * TRAFFIC_PRICE;
        let resident = megabytes(after.resident_bytes);
        table.row(
            "    dollars a month: CPU, memory, between zones",
            format!("{cpu:.1}, {memory:.1} for {resident}, {traffic:.1}"),
            "",
            "",
        );
        // The next cluster uses the same addresses.
        try_join_all(nodes.into_iter().map(Node::kill)).await?;
    }
    Ok(())
}

async fn totals(nodes: &[Node]) -> anyhow::Result<Totals> {
    let mut totals = Totals::default();
    for node in nodes {
        let (usage, metrics) = (node.usage()?, node.metrics().await?);
        let calls = metrics.sum("spanmill_node_client_bytes_total", &[("zone", "other")]);
        let gossip = metrics.sum(
            "spanmill_ring_gossip_sent_bytes_total",
            &[("zone", "other")],
        );
        totals.cpu_seconds += usage.cpu.as_secs_f64();
        totals.zone_bytes += calls + gossip;
        totals.resident_bytes += usage.resident;
    }
    Ok(totals)
}
