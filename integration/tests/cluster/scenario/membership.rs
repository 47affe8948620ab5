//! Planned stops and starts of nodes, and the voters that the generators log.

use anyhow::{Context as _, ensure};
use spanmill_integration::{Node, Target, eventually};
use tokio::time::sleep;

use super::{Id, POLL_PAUSE, Scenario};

const VOTERS_CHANGED: &str = "the voters of the cluster have changed";

impl Scenario {
    /// Starts a new generator with the settings and the zone of g1. Does not wait until it is ready.
    pub(in crate::cluster) fn add_generator(&mut self, id: Id) -> anyhow::Result<()> {
        let config = self.configs["g1"].clone();
        let mut node = Node::new(self.network.add_host(id)?, Target::Generator, &config)?;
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

    /// Waits until each running generator has last logged these voters, which must be sorted. A restarted one logs
    /// none until they change.
    pub(in crate::cluster) async fn wait_for_voters(&self, want: &[Id]) -> anyhow::Result<()> {
        eventually(&format!("the voters {want:?}"), || async {
            sleep(POLL_PAUSE).await;
            for id in self.generators_except(&[]) {
                let log = self.nodes[id].log();
                let line = log.lines().rfind(|line| line.contains(VOTERS_CHANGED));
                let (_, names) = line
                    .and_then(|line| line.split_once("voters="))
                    .with_context(|| format!("{id} has logged no voters"))?;
                let mut voters: Vec<Id> = self.nodes.keys().copied().collect();
                voters.retain(|voter| names.contains(*voter));
                ensure!(voters == want, "{id} has the voters {voters:?}");
            }
            Ok(())
        })
        .await
    }
}
