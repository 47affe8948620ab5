//! Stopping the home while its receiver is down: another generator continues the counters.

use anyhow::ensure;
use reqwest::Method;
use spanmill_integration::binaries::binary;
use spanmill_integration::http::{client, text_of};
use spanmill_integration::remote_write_sink::SinkResponse;
use spanmill_integration::{Clients, Network, Node};

use super::harness::{BETWEEN, Cluster, HOME_G1};

/// Reads, sets or cancels `prepare-downscale` of a node, depending on the method.
pub(super) async fn prepare_downscale(node: &Node, method: Method) -> anyhow::Result<String> {
    let page = node.admin("/generator/prepare-downscale");
    let response = text_of(client().request(method, page)).await?;
    Ok(response.trim().to_owned())
}

#[test]
fn removed_home_drops_its_undelivered_samples_and_totals_stay_exact() -> anyhow::Result<()> {
    Network::run(async |mut network| {
        let mut cluster = Cluster::start_with(&mut network, HOME_G1, &binary("spanmill")?).await?;
        // The last attempt of the old home can meet the first one of the new home.
        cluster.sink.accept_late_samples();
        let distributors = cluster.addresses();
        let goes = async |clients: &Clients| {
            clients.more(BETWEEN).await?;
            cluster
                .sink
                .always_respond(Some(SinkResponse::status(503)?));
            clients.more(4 * BETWEEN).await?;
            let home = &mut cluster.generators[0];
            ensure!(prepare_downscale(home, Method::GET).await? == "unset");
            ensure!(prepare_downscale(home, Method::POST).await? == "set");
            let log = home.stop().await?;
            ensure!(log.contains("dropping the rest"), "{log}");
            ensure!(log.contains("no data of this generator is left"), "{log}");
            clients.more(BETWEEN).await?;

            // The tenant returns to the new node only when the receiver has the samples of its present home.
            home.begin()?;
            home.ready().await?;
            cluster.wait_for_generators(3).await?;
            clients.more(BETWEEN).await?;
            ensure!(cluster.homes().await? != ["g1"]);
            cluster.sink.always_respond(None);
            cluster.wait_for_home("g1").await?;
            clients.more(BETWEEN).await?;
            Ok(cluster)
        };
        let (cluster, sent) = Clients::during(distributors, goes).await?;
        cluster.is_exact(&sent, 0.99).await?;
        cluster.check_series_continue()?;
        cluster.stop().await
    })
}

#[test]
fn home_with_a_cancelled_removal_sends_its_samples_after_the_restart() -> anyhow::Result<()> {
    Network::run(async |mut network| {
        let mut cluster = Cluster::start_with(&mut network, HOME_G1, &binary("spanmill")?).await?;
        cluster.sink.accept_late_samples();
        let distributors = cluster.addresses();
        let stays = async |clients: &Clients| {
            clients.more(BETWEEN).await?;
            cluster
                .sink
                .always_respond(Some(SinkResponse::status(503)?));
            clients.more(4 * BETWEEN).await?;
            let home = &mut cluster.generators[0];
            ensure!(prepare_downscale(home, Method::POST).await? == "set");
            ensure!(prepare_downscale(home, Method::DELETE).await? == "unset");
            let log = home.stop().await?;
            ensure!(log.contains("the rest stays in the spool"), "{log}");
            home.begin()?;
            home.ready().await?;
            ensure!(
                home.log().contains("samples of an earlier process"),
                "{}",
                home.log()
            );
            ensure!(prepare_downscale(home, Method::GET).await? == "unset");
            cluster.sink.always_respond(None);
            cluster.wait_for_home("g1").await?;
            clients.more(BETWEEN).await?;
            Ok(cluster)
        };
        let (cluster, sent) = Clients::during(distributors, stays).await?;
        cluster.is_exact(&sent, 0.99).await?;
        cluster.check_series_continue()?;
        cluster.stop().await
    })
}
