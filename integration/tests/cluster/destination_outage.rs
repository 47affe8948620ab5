//! Homes stop while Prometheus is down. Their undelivered samples move with the tenant, so no gap remains.

use std::time::{Duration, SystemTime};

use anyhow::ensure;
use reqwest::Method;
use spanmill_integration::binaries::binary;
use spanmill_integration::prometheus::Prometheus;
use spanmill_integration::{Clients, Network, eventually};
use tokio::time::sleep;

use super::harness::{BETWEEN, Cluster, HOME_G1};
use super::removal::prepare_downscale;

const CALLS: &str = "traces_spanmetrics_calls_total";

/// The time from the beginning of the outage to the first stop.
const BACKLOG: Duration = Duration::from_secs(8);

/// The longest time between two samples, in seconds: the interval, and a move on a busy machine.
const MAX_GAP: f64 = 5.0;

/// Starts a Prometheus, and returns the YAML that makes it the only destination.
pub(super) async fn start_prometheus(network: &Network) -> anyhow::Result<(Prometheus, String)> {
    let prometheus = Prometheus::start_at(network.own_address(), "{}").await?;
    let url = prometheus.url("/api/v1/write");
    let layer = format!("metrics_generator: {{storage: {{remote_write: [{{url: '{url}'}}]}}}}");
    Ok((prometheus, layer))
}

/// Waits until the counters in Prometheus have exactly this number of spans.
pub(super) async fn has_spans(prometheus: &Prometheus, spans: u64) -> anyhow::Result<()> {
    eventually("all spans in Prometheus", || async {
        let counted = prometheus.value(&format!("sum({CALLS})"), None).await?;
        ensure!(counted == spans as f64, "{counted} of {spans}");
        Ok(())
    })
    .await
}

/// Runs `stops` under load, while g1 is the home and has a backlog.
fn during_outage(
    stops: impl AsyncFnOnce(&mut Cluster) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    Network::run(async |mut network| {
        let (mut prometheus, destination) = start_prometheus(&network).await?;
        let mut cluster = Cluster::start_configured(&mut network, &binary("spanmill")?, |config| {
            config
                .with_automatic_size()
                .with(HOME_G1)?
                .with(&destination)
        })
        .await?;
        let distributors = cluster.addresses();
        let work = async |clients: &Clients| {
            clients.more(BETWEEN).await?;
            cluster.wait_for_home("g1").await?;
            let total = format!("sum({CALLS})");
            eventually("the first samples", || prometheus.value(&total, None)).await?;
            let outage = SystemTime::UNIX_EPOCH.elapsed()?.as_secs_f64();
            prometheus.take_down().await?;
            sleep(BACKLOG).await;
            ensure!(cluster.homes().await? == ["g1"]);
            stops(&mut cluster).await?;
            clients.more(BETWEEN).await?;
            prometheus.bring_up().await?;
            Ok(outage)
        };
        let (outage, sent) = Clients::during(distributors, work).await?;
        has_spans(&prometheus, sent.spans).await?;
        let mut longest = 0.0_f64;
        for series in prometheus.query(&format!("{CALLS}[1h]"), None).await? {
            for pair in series.values.windows(2) {
                let ((earlier, before), (later, after)) = (pair[0], pair[1]);
                ensure!(after >= before, "{series:?}");
                // The first sample is a zero, which can be a minute older.
                if before > 0.0 && later > outage {
                    longest = longest.max(later - earlier);
                }
            }
        }
        eprintln!(
            "{} spans, at most {longest:.1} s between samples",
            sent.spans
        );
        ensure!(longest > 0.0 && longest <= MAX_GAP, "a gap of {longest} s");
        for node in &cluster.generators {
            let dropped = node
                .metrics()
                .await?
                .sum("spanmill_remote_write_samples_dropped_total", &[]);
            ensure!(dropped == 0.0, "{}", node.log());
        }
        cluster.stop_nodes().await
    })
}

#[test]
fn restart_of_the_home_during_an_outage_leaves_no_gap() -> anyhow::Result<()> {
    during_outage(async |cluster| {
        let home = &mut cluster.generators[0];
        ensure!(prepare_downscale(home, Method::POST).await? == "set");
        ensure!(prepare_downscale(home, Method::DELETE).await? == "unset");
        let log = home.stop().await?;
        ensure!(!log.contains("no data of this generator is left"), "{log}");
        home.begin()?;
        home.ready().await?;
        cluster.wait_for_generators(3).await?;
        // The tenant returns only when Prometheus has the samples of its present home.
        ensure!(!cluster.homes().await?.contains(&"g1"));
        Ok(())
    })
}

mod full_suite {
    use super::*;

    #[test]
    fn rolling_restart_during_an_outage_leaves_no_gap() -> anyhow::Result<()> {
        during_outage(async |cluster| {
            let mut hand_overs = 0;
            // As on Kubernetes, the next generator stops before the previous one has all its tokens.
            for node in &mut cluster.generators {
                let log = node.stop().await?;
                ensure!(!log.contains("stays in the spool"), "{log}");
                hand_overs += usize::from(log.contains("handed undelivered samples over"));
                node.begin()?;
                node.ready().await?;
            }
            ensure!(hand_overs >= 2, "{hand_overs}");
            Ok(())
        })
    }

    #[test]
    fn removal_of_the_home_during_an_outage_leaves_no_gap() -> anyhow::Result<()> {
        during_outage(async |cluster| {
            let mut home = cluster.generators.remove(0);
            ensure!(prepare_downscale(&home, Method::POST).await? == "set");
            let log = home.stop().await?;
            ensure!(log.contains("no data of this generator is left"), "{log}");
            cluster.gone.push(home);
            Ok(())
        })
    }
}
