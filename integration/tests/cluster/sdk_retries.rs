//! A real SDK keeps its spans while the only generator restarts.

use std::time::Duration;

use anyhow::ensure;
use spanmill_integration::{ClusterConfig, Network, Node, Target, eventually, python};

/// Longer than the SDK's six attempts take if responses ask for a delay of one second. With its own
/// back-off, they take 25 seconds or more.
const OUTAGE: Duration = Duration::from_secs(7);

#[test]
fn python_sdk_outlasts_a_restart_of_the_only_generator() -> anyhow::Result<()> {
    Network::run(async |mut network| {
        let [g1, d1] = network.add_hosts(["g1", "d1"])?;
        let config = ClusterConfig::seeded_by(&[&g1, &d1]);
        let mut g1 = Node::start(g1, Target::Generator, &config).await?;
        let mut d1 = Node::start(d1, Target::Distributor, &config).await?;
        d1.wait_for_generators(1).await?;
        g1.stop().await?;

        let url = d1.otlp_http();
        let arguments = [url.as_str()];
        let restart = async {
            eventually("a rejected attempt", || async {
                let (name, result) = ("spanmill_distributor_pushes_total", "unavailable");
                ensure!(d1.metrics().await?.sum(name, &[("result", result)]) > 0.0);
                Ok(())
            })
            .await?;
            tokio::time::sleep(OUTAGE).await;
            g1.begin()?;
            g1.ready().await
        };
        tokio::try_join!(python::run("export_one_span.py", &arguments), restart)?;

        d1.stop().await?;
        g1.stop().await?;
        ensure!(g1.calls() == Some(1), "{:?} spans counted", g1.calls());
        Ok(())
    })
}
