//! Version 0.2.0 splits long messages of gossip in two ways, and accepts no compressed ones.

use spanmill_integration::binaries::binary;
use spanmill_integration::{ClusterConfig, Network, Node, Target};

use super::{Release, V0_2_0, V0_3_0, V0_4_0};

#[test]
fn long_messages_reach_a379b0d2() -> anyhow::Result<()> {
    change_the_version_of_the_seed_node(V0_2_0)
}

#[test]
fn long_messages_reach_c51a6e06() -> anyhow::Result<()> {
    change_the_version_of_the_seed_node(V0_3_0)
}

#[test]
fn long_messages_reach_e949c565() -> anyhow::Result<()> {
    change_the_version_of_the_seed_node(V0_4_0)
}

/// The seed node contacts no other node at its start, so the other one cannot know its version.
fn change_the_version_of_the_seed_node(release: Release) -> anyhow::Result<()> {
    let (released, current) = (release.program()?, binary("spanmill")?);
    Network::run(async |mut network| {
        let [g1, g2] = network.add_hosts(["g1", "g2"])?;
        let config = ClusterConfig::seeded_by(&[&g1]);
        let mut seed = Node::new(g1, Target::Generator, &config)?;
        // With this id, no `Syn` fits four short datagrams.
        let id = format!(
            "metrics_generator: {{ring: {{instance_id: {:x<5000}}}}}",
            "g2"
        );
        let mut other = Node::new(g2, Target::Generator, &config.with(&id)?)?;
        other.begin()?;
        for program in [&released, &current, &released] {
            seed.set_program(program);
            seed.begin()?;
            seed.wait_for_generators(2).await?;
            other.wait_for_generators(2).await?;
            seed.stop().await?;
        }
        other.stop().await.map(drop)
    })
}
