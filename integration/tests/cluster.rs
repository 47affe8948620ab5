//! A cluster under load, each node on its own virtual host. Planned changes lose no spans and count
//! none twice. A crash costs at most the spans of one collection.

#![allow(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    reason = "a test fails by panicking"
)]

mod all_in_one;
mod connections;
mod destination_outage;
mod edge_transfer;
mod full_suite;
mod harness;
mod home_failures;
mod homes;
mod learned_targets;
mod missing_processors;
mod problems;
mod promises;
mod removal;
mod scenario;
mod sdk_retries;
mod target_info;
mod untrusted_senders;
mod usage;
mod voters;

use std::time::{Duration, Instant};

use anyhow::ensure;
use reqwest::Method;
use spanmill_integration::binaries::binary;
use spanmill_integration::{Clients, Network, Node, Sent, Target, eventually};

use self::harness::{BETWEEN, Cluster, HOME_G1, under_load, under_load_in_doubt};
use self::removal::prepare_downscale;

/// Each time, pushes wait for a generator, so that it is killed during them.
#[test]
fn killed_distributor_loses_and_doubles_nothing() -> anyhow::Result<()> {
    under_load(1.0, async |cluster, _, clients| {
        for _ in 0..3 {
            // Shorter than the time after which other nodes consider it dead, and as long as ten
            // requests.
            cluster.generators[0].signal("STOP").await?;
            tokio::time::sleep(Duration::from_millis(500)).await;
            cluster.distributors[0].kill().await?;
            cluster.generators[0].signal("CONT").await?;
            clients.more(BETWEEN).await?;
            cluster.distributors[0].begin()?;
            cluster.distributors[0].ready().await?;
            clients.more(BETWEEN).await?;
        }
        Ok(())
    })
}

#[test]
fn killed_helper_costs_its_last_second_at_most() -> anyhow::Result<()> {
    Network::run(async |mut network| {
        let mut cluster = Cluster::start_with(&mut network, HOME_G1, &binary("spanmill")?).await?;
        let distributors = cluster.addresses();
        let kill = async |clients: &Clients| {
            clients.more(4 * BETWEEN).await?;
            // At most the spans since the helper's previous increments can be lost.
            let (begin, accepted) = (Instant::now(), clients.accepted());
            tokio::time::sleep(Duration::from_secs(1)).await;
            cluster.generators[1].kill().await?;
            let spangens = (begin.elapsed().as_secs() + 1) * Clients::SPANGEN_RATE;
            let spans = (clients.accepted() - accepted) * Sent::SPANS_OF_A_REQUEST + spangens;
            clients.more(BETWEEN).await?;
            // A distributor reports spans as possibly lost only when it lists their generator as dead.
            for distributor in &cluster.distributors {
                distributor.wait_until_dead("g2").await?;
            }
            cluster.wait_for_generators(2).await?;
            cluster.generators.remove(1);
            clients.more(4 * BETWEEN).await?;
            Ok((cluster, spans))
        };
        let ((mut cluster, spans), sent) = Clients::during(distributors, kill).await?;
        let unsure = cluster.possibly_duplicated().await?;
        // It owns a third of the traces, or slightly more.
        let least = sent.spans - spans / 2;
        let lost = cluster.possibly_lost().await?;
        let least = least.max(sent.spans - lost);
        cluster.is_within(&sent, least, sent.spans + unsure).await?;
        ensure!(sent.longest < Duration::from_secs(2), "{sent:?}");
        cluster.stop_nodes().await
    })
}
