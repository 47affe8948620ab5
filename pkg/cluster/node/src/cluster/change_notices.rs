//! Passes notices about changed overrides between this node and gossip, so that no node waits for its next poll.
//! They also show whether all nodes use the same store.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use tenant_store::StoredLayers;
use tokio::time::timeout;

use super::Cluster;
use crate::shutdown_group::ShutdownGroup;

/// The interval at which notices are published and read.
const INTERVAL: Duration = Duration::from_millis(100);

impl Cluster {
    /// Announces this node's changes of stored overrides, and follows those of other nodes, until shutdown.
    pub fn exchange_change_notices(&self, layers: StoredLayers, background: &ShutdownGroup) {
        if let Some(identity) = layers.identity.clone() {
            background.spawn_until_shutdown("store-id", async move { identity.run().await });
        }
        let (ring, shutdown) = (self.ring.clone(), background.shutdown.clone());
        background.tasks.spawn("change-notices", async move {
            let mut seen = HashMap::new();
            while timeout(INTERVAL, shutdown.requested()).await.is_err() {
                ring.set_change_notice(layers.notice().into());
                let mut previous = std::mem::take(&mut seen);
                let members = ring.members();
                let others = members.iter().filter(|status| !status.is_self);
                let alive = others.clone().filter(|status| status.member.is_alive);
                layers.compare_stores(alive.map(|it| (&*it.member.id, &*it.change_notice)));
                for status in others {
                    // A node counts its changes from its start.
                    let process = (status.member.id.clone(), status.member.incarnation);
                    let before: Arc<str> = previous.remove(&process).unwrap_or_default();
                    if before != status.change_notice {
                        layers.follow(&before, &status.change_notice);
                    }
                    seen.insert(process, status.change_notice.clone());
                }
            }
        });
    }
}
