//! The rules for nodes that need attention.

use api::attention::{AttentionItem, AttentionKind};
use api::ring::RingResponse;
use model::TenantId;

/// The load from which a node is listed. At 1 it rejects spans.
const HIGH_LOAD: f64 = 0.9;

/// The number of tenants that an item names.
const NAMED_TENANTS: usize = 10;

/// Returns the problems that gossip shows.
pub(crate) fn items(ring: &RingResponse) -> Vec<AttentionItem> {
    let mut items: Vec<_> = ring
        .problems
        .iter()
        .map(|text| item(text.clone(), 0.0))
        .collect();
    items.extend(ui::cluster::zone_warning(ring).map(|text| AttentionItem {
        kind: AttentionKind::SettingWarning,
        ..item(text, 1.0)
    }));
    if ring.has_duplicate_id {
        items.push(item(format!("two nodes have the id {}", ring.id), 1.0));
    }
    for member in &ring.members {
        let id = &member.id;
        if member.state == "dead" {
            let silence = ui::format::period(member.heartbeat_age_seconds);
            // A dead node is the cause of many other problems, so it comes first.
            items.push(item(format!("{id} has been silent for {silence}"), 2.0));
        } else if !member.has_same_cluster_seed {
            items.push(item(
                format!("{id} has another cluster_seed than {}", ring.id),
                1.0,
            ));
        } else if member.load >= HIGH_LOAD {
            let load = ui::format::percent(member.load);
            items.push(item(format!("{id} uses {load} of its CPU or memory"), 1.0));
        }
    }
    items
}

/// Returns an item if samples wait in memory for the disk. `node` is empty outside a cluster.
pub(crate) fn disk(node: &str, unwritten_samples: u64) -> Option<AttentionItem> {
    let node = if node.is_empty() { "this node" } else { node };
    let text = format!("{node} cannot write samples to its disk; free space below storage.path");
    (unwritten_samples > 0).then(|| item(text, 1.0))
}

/// Returns the item for a node of a cluster without `memberlist.installation`. The text does not name the node, so
/// that the items of all nodes merge.
pub(crate) fn missing_installation(node: &str) -> AttentionItem {
    let text = "memberlist.installation is not set, so this cluster can split in two for good after a full stop. \
                Choose one name for all nodes, set it there or in SPANMILL_INSTALLATION, and restart one node at a time.";
    AttentionItem {
        kind: AttentionKind::SettingWarning,
        subject: node.to_owned(),
        ..item(text.to_owned(), 1.0)
    }
}

/// Returns an item if the store lacks changes of these tenants.
pub(crate) fn reverted_store(tenants: &[TenantId]) -> Option<AttentionItem> {
    let names = Vec::from_iter(tenants.iter().take(NAMED_TENANTS).map(TenantId::as_str));
    let text = format!(
        "The store for overrides went back, so new nodes may accept revoked tokens. Import a newer backup, or repeat \
         the last changes of these tenants ({} in all): {}",
        tenants.len(),
        names.join(", ")
    );
    (!tenants.is_empty()).then(|| item(text, 2.0))
}

fn item(text: String, weight: f64) -> AttentionItem {
    AttentionItem {
        kind: AttentionKind::Node,
        text,
        weight,
        ..AttentionItem::default()
    }
}
