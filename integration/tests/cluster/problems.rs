//! Every node has the verdict of the tenant's home, and the verdict moves with the tenant.

use anyhow::ensure;
use spanmill_integration::binaries::binary;
use spanmill_integration::{Network, eventually};

use super::harness::{Cluster, HOME_G1};
use crate::problems::{
    PROBLEMS, check_only_staging_fails, fail_in_staging, fail_until_named, failing_since,
};

#[test]
fn environments_stay_separate_when_the_home_stops() -> anyhow::Result<()> {
    Network::run(async |mut network| {
        let config = "overrides: {defaults: {metrics_generator: {home_generator: g1, separate_environments: true}}}";
        let mut cluster = Cluster::start_with(&mut network, config, &binary("spanmill")?).await?;
        let url = cluster.distributors[0].api("");
        fail_in_staging(&cluster.distributors[0].otlp_http(), &url).await?;
        cluster.wait_for_home("g1").await?;
        let mut home = cluster.generators.remove(0);
        home.stop().await?;
        cluster.gone.push(home);
        eventually("the verdict", || check_only_staging_fails(&url)).await?;
        cluster.stop_nodes().await
    })
}

mod full_suite {
    use super::*;

    #[test]
    fn problem_keeps_its_start_when_the_home_stops() -> anyhow::Result<()> {
        Network::run(async |mut network| {
            let mut cluster =
                Cluster::start_with(&mut network, HOME_G1, &binary("spanmill")?).await?;
            let distributor = &cluster.distributors[0];
            let since_ms =
                fail_until_named(&distributor.otlp_http(), &distributor.api(PROBLEMS)).await?;
            cluster.wait_for_home("g1").await?;
            let mut home = cluster.generators.remove(0);
            home.stop().await?;
            cluster.gone.push(home);
            // No more spans are sent, so the next home cannot find the problem by itself.
            for node in cluster.distributors.iter().chain(&cluster.generators) {
                let url = node.api(PROBLEMS);
                ensure!(eventually("the verdict", || failing_since(&url)).await? == since_ms);
            }
            cluster.stop_nodes().await
        })
    }
}
