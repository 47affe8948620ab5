//! A rolling upgrade of a cluster to the next version, and back.

use std::path::PathBuf;

use anyhow::{Context as _, ensure};
use spanmill_integration::binaries::binary;
use spanmill_integration::remote_write_sink::SinkResponse;
use spanmill_integration::{Clients, Network};

use super::harness::{BETWEEN, Cluster};
use super::removal::prepare_downscale;

/// The environment variable with the program of the previous version, which must support rolling
/// back.
const PREVIOUS: &str = "SPANMILL_PREVIOUS_BIN";

fn previous() -> anyhow::Result<PathBuf> {
    let previous = std::env::var_os(PREVIOUS).map(PathBuf::from);
    previous.with_context(|| format!("{PREVIOUS} is not set; `make test` does"))
}

#[test]
fn upgraded_generators_deliver_the_samples_of_a_removed_earlier_one() -> anyhow::Result<()> {
    let previous = previous()?;
    Network::run(async |mut network| {
        let mut cluster = Cluster::start_with(&mut network, "{}", &previous).await?;
        for node in &mut cluster.generators[1..] {
            node.set_program(&binary("spanmill")?);
            node.restart().await?;
        }
        cluster.wait_for_generators(3).await?;
        let distributors = cluster.addresses();
        let remove = async |clients: &Clients| {
            cluster
                .sink
                .always_respond(Some(SinkResponse::status(503)?));
            clients.more(2 * BETWEEN).await?;
            let mut earlier = cluster.generators.remove(0);
            prepare_downscale(&earlier, reqwest::Method::POST).await?;
            earlier.stop().await?;
            cluster.sink.always_respond(None);
            Ok(cluster)
        };
        let (mut cluster, sent) = Clients::during(distributors, remove).await?;
        cluster.is_exact(&sent, 0.99).await?;
        cluster.stop_nodes().await
    })
}

#[test]
fn upgrade_node_by_node_and_back_loses_and_doubles_nothing() -> anyhow::Result<()> {
    let previous = previous()?;
    Network::run(async |mut network| {
        let next = binary("spanmill")?;
        let mut cluster =
            Cluster::start_configured(&mut network, &previous, |it| Ok(it.with_automatic_size()))
                .await?;
        let distributors = cluster.addresses();
        let roll = async |clients: &Clients| {
            clients.more(BETWEEN).await?;
            for program in [&next, &previous] {
                for index in 0..3 {
                    let node = &mut cluster.generators[index];
                    node.set_program(program);
                    node.restart().await?;
                    cluster.wait_for_generators(3).await?;
                    clients.more(BETWEEN).await?;
                }
                for index in 0..2 {
                    let node = &mut cluster.distributors[index];
                    node.set_program(program);
                    node.restart().await?;
                    cluster.wait_for_generators(3).await?;
                    clients.more(BETWEEN).await?;
                }
                // Only the previous version names the generator in series.
                let is_named = program == &previous;
                cluster
                    .sink
                    .eventually("the end of the other version's series", |received| {
                        let mut active =
                            received.every_series().filter(|series| !series.has_ended());
                        let other = active.find(|series| {
                            series.labels.contains_key("spanmill_instance") != is_named
                        });
                        ensure!(other.is_none(), "{other:?}");
                        Ok(())
                    })
                    .await?;
            }
            Ok(cluster)
        };
        let (mut cluster, sent) = Clients::during(distributors, roll).await?;
        cluster.is_exact(&sent, 0.99).await?;
        cluster.stop_nodes().await
    })
}
