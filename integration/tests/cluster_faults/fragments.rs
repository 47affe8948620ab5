//! Gossip works on a network with an MTU of 1,280 that drops IP fragments.

use rand::SeedableRng as _;
use rand::distr::{Alphanumeric, SampleString as _};
use rand::rngs::StdRng;
use spanmill_integration::{ClusterConfig, Network};

use super::{KEY, has_metric, node, push};

const GENERATORS: usize = 3;
const DISTRIBUTORS: usize = 13;

mod full_suite {
    use super::*;

    #[test]
    fn sixteen_nodes_form_a_cluster_without_ip_fragments() -> anyhow::Result<()> {
        Network::run(async |mut network| {
            network.drop("fragments", "ip frag-off & 0x3fff != 0")?;
            // The header of IPv6 would take the other 40 bytes.
            network.drop("mtu", "udp length > 1240")?;
            let mut hosts = Vec::from(network.add_hosts(["g1", "g2", "g3"])?);
            for number in 1..=DISTRIBUTORS {
                hosts.push(network.add_host(&format!("d{number}"))?);
            }
            let config = ClusterConfig::seeded_by(&[&hosts[0], &hosts[3]]).with(KEY)?;
            // So that two CPUs suffice for sixteen debug builds.
            let config = config.with("memberlist: {gossip_interval: 1s}")?;
            let (mut nodes, mut random) = (Vec::new(), StdRng::seed_from_u64(1));
            for host in hosts {
                // Such ids make messages longer than four datagrams, even with compression.
                let id = format!(
                    "{}x{}",
                    host.name(),
                    Alphanumeric.sample_string(&mut random, 296)
                );
                let id = format!(
                    "metrics_generator: {{ring: {{instance_id: {}}}}}",
                    id.to_lowercase()
                );
                let mut node = node(host, &config.clone().with(&id)?)?;
                node.begin()?;
                nodes.push(node);
            }
            for node in &mut nodes {
                node.ready().await?;
                node.wait_for_generators(GENERATORS).await?;
            }
            // It needs the state of all others at once.
            nodes[1].restart().await?;
            for node in &nodes {
                node.wait_for_generators(GENERATORS).await?;
                has_metric(node, "spanmill_ring_gossip_refused_total", |count| {
                    count == 0.0
                })
                .await?;
            }
            push(&nodes[15], 1, "pay").await?;
            for node in &mut nodes {
                node.kill().await?;
            }
            Ok(())
        })
    }
}
