//! A rolling upgrade of a cluster from each release to this version, and back.

use std::path::PathBuf;

use anyhow::ensure;
use spanmill_integration::binaries::binary;
use spanmill_integration::remote_write_sink::SinkResponse;
use spanmill_integration::{Clients, ClusterConfig, Network, needs};

use super::harness::{BETWEEN, Cluster};
use super::removal::prepare_downscale;

/// A released version. `RELEASES` in the `Makefile` has the same commits.
#[derive(Clone, Copy)]
struct Release {
    commit: &'static str,
    /// Whether a tenant has one set of series. Otherwise each generator writes its own, with its name.
    has_homes: bool,
    /// The settings with which its first node gets ready before the others start.
    first_start: &'static str,
}

const WITHOUT_HOMES: Release = Release {
    commit: "64d62cf7",
    has_homes: false,
    first_start: "{}",
};
const WITH_HOMES: Release = Release {
    commit: "88b52431",
    has_homes: true,
    first_start: "memberlist: {bootstrap: true}",
};

impl Release {
    fn program(self) -> anyhow::Result<PathBuf> {
        let commit = self.commit;
        let what =
            format!("the release {commit}, which `make test-full` builds from git's history");
        needs::tool_file(&format!("releases/{commit}/spanmill"), &what)
    }
}

#[test]
fn upgrade_from_64d62cf7_and_back_loses_and_doubles_nothing() -> anyhow::Result<()> {
    upgrade_node_by_node_and_back(WITHOUT_HOMES)
}

#[test]
fn upgrade_from_88b52431_and_back_loses_and_doubles_nothing() -> anyhow::Result<()> {
    upgrade_node_by_node_and_back(WITH_HOMES)
}

#[test]
fn upgraded_generators_deliver_the_samples_of_a_removed_earlier_one() -> anyhow::Result<()> {
    let previous = WITHOUT_HOMES.program()?;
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

fn upgrade_node_by_node_and_back(release: Release) -> anyhow::Result<()> {
    let previous = release.program()?;
    Network::run(async |mut network| {
        let next = binary("spanmill")?;
        let configure = |it: ClusterConfig| it.with_automatic_size().with(release.first_start);
        let mut cluster = Cluster::start_configured(&mut network, &previous, configure).await?;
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
                let is_named = program == &previous && !release.has_homes;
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
