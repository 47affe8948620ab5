//! In a cluster with zones, an upgrade leaves tenants where they are.

use std::collections::BTreeSet;

use anyhow::ensure;
use spanmill_integration::binaries::binary;
use spanmill_integration::{Clients, ClusterConfig, Network, eventually};

use super::{Release, V0_2_0, V0_3_0, V0_4_0};
use crate::cluster::harness::{BETWEEN, Cluster};

const TENANTS: usize = 12;

/// Tenants, each with the index of its home.
type Homes = BTreeSet<(String, usize)>;

#[test]
fn tenants_of_a379b0d2_keep_their_homes() -> anyhow::Result<()> {
    upgrade_and_go_back(V0_2_0)
}

#[test]
fn tenants_of_c51a6e06_keep_their_homes() -> anyhow::Result<()> {
    upgrade_and_go_back(V0_3_0)
}

#[test]
fn tenants_of_e949c565_keep_their_homes() -> anyhow::Result<()> {
    upgrade_and_go_back(V0_4_0)
}

fn upgrade_and_go_back(release: Release) -> anyhow::Result<()> {
    let (previous, next) = (release.program()?, binary("spanmill")?);
    Network::run(async |mut network| {
        let configure = |it: ClusterConfig| {
            let config = it.with_automatic_size().with_zones();
            let config = config.with(release.first_start)?;
            // A generator may move a tenant for its load at any time, but not a pinned one. A pin to an unknown
            // generator leaves the home to the tenant's hash.
            let pin = "overrides: {defaults: {metrics_generator: {home_generator: unknown}}}";
            config.with(pin)?.with("multitenancy_enabled: true")
        };
        let mut cluster = Cluster::start_configured(&mut network, &previous, configure).await?;
        let distributors = cluster.addresses();
        let roll = async |clients: &Clients| {
            let before = homes(&cluster, |_| true).await?;
            eprintln!("homes before the upgrade: {before:?}");
            for index in 0..3 {
                cluster.generators[index].set_program(&next);
                cluster.generators[index].restart().await?;
                cluster.wait_for_generators(3).await?;
            }
            for (index, program) in [(0, &next), (1, &next), (1, &previous)] {
                cluster.distributors[index].set_program(program);
                cluster.distributors[index].restart().await?;
                clients.more(BETWEEN).await?;
                homes(&cluster, |now| *now == before).await?;
            }
            Ok(cluster)
        };
        let tenants = (1..=TENANTS).map(|number| format!("tenant-{number}"));
        let (mut cluster, sent) =
            Clients::of_tenants(tenants.collect(), distributors, roll).await?;
        cluster.is_exact(&sent, 0.99).await?;
        cluster.stop_nodes().await
    })
}

/// Waits until each tenant, and that of spangen, has one home, and these are as wanted.
async fn homes(cluster: &Cluster, are_wanted: impl Fn(&Homes) -> bool) -> anyhow::Result<Homes> {
    eventually("the homes", || async {
        let mut homes = Homes::new();
        for (index, node) in cluster.generators.iter().enumerate() {
            for (tenant, metrics) in node.metrics().await?.by("tenant") {
                if metrics.sum("spanmill_generator_registry_active_series", &[]) > 0.0 {
                    homes.insert((tenant, index));
                }
            }
        }
        ensure!(
            homes.len() == TENANTS + 1 && are_wanted(&homes),
            "{homes:?}"
        );
        Ok(homes)
    })
    .await
}
