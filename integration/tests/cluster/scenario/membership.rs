//! Planned stops and starts of nodes, and the voters that the generators show.

use std::path::Path;

use spanmill_integration::binaries::binary;
use spanmill_integration::{Node, Target};

use super::{Id, Scenario};

impl Scenario {
    /// Starts a new generator with the settings and the zone of g1. Does not wait until it is ready.
    pub(in crate::cluster) fn add_generator(&mut self, id: Id) -> anyhow::Result<()> {
        self.add_generator_of(id, &binary("spanmill")?)
    }

    /// Does the same with another program.
    pub(in crate::cluster) fn add_generator_of(
        &mut self,
        id: Id,
        program: &Path,
    ) -> anyhow::Result<()> {
        let config = self.configs["g1"].clone();
        let mut node = Node::new(self.network.add_host(id)?, Target::Generator, &config)?;
        node.set_program(program);
        node.begin()?;
        self.nodes.insert(id, node);
        self.configs.insert(id, config);
        Ok(())
    }

    /// Stops a node as planned.
    pub(in crate::cluster) async fn stop_node(&mut self, id: Id) -> anyhow::Result<()> {
        self.keep_reports(id).await?;
        let log = self.node(id).stop().await?;
        eprintln!("--- log of {id} until its stop\n{log}---");
        self.down.insert(id);
        Ok(())
    }

    /// Starts a node again with additional YAML, after a planned stop unless it is down. Does not wait until it is
    /// ready.
    pub(in crate::cluster) async fn restart_with(
        &mut self,
        id: Id,
        settings: &str,
    ) -> anyhow::Result<()> {
        if !self.down.contains(id) {
            self.stop_node(id).await?;
        }
        self.down.remove(id);
        self.nodes[id].set_config(&self.configs[id].clone().with(settings)?)?;
        self.node(id).begin()
    }

    /// Waits until each running generator shows these voters, which must be sorted.
    pub(in crate::cluster) async fn wait_for_voters(&self, want: &[Id]) -> anyhow::Result<()> {
        for id in self.generators_except(&[]) {
            self.nodes[id].wait_for_ring("voters", want).await?;
        }
        Ok(())
    }
}
