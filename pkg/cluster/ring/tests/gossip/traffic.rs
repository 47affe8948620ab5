//! The bytes of gossip in a cluster without changes.

use super::*;

#[test]
fn exchange_without_changes_takes_two_compressed_datagrams() {
    let ids = ["node-1", "node-2", "node-3", "node-4", "node-5", "node-6"];
    let mut nodes = vec![generator(ids[0]).start_active()];
    for id in &ids[1..] {
        nodes.push(generator(id).joining(&[&nodes[0]]).start_active());
    }
    // The generators get their tokens in steps.
    (0..1_000).for_each(|_| step());
    let sent = || {
        ["datagrams", "bytes"].map(|unit| {
            let name = format!("spanmill_ring_gossip_{unit}_total{{direction=\"sent\"}}");
            nodes.iter().map(|node| node.metric(&name)).sum::<u64>()
        })
    };
    let before = sent();
    // Ten rounds, in each of which each node begins three exchanges.
    (0..400).for_each(|_| step());
    let [datagrams, bytes] = [0, 1].map(|unit| sent()[unit] - before[unit]);
    assert!((300..450).contains(&datagrams), "{datagrams}");
    // Without compression, each has more than 350 bytes.
    assert!(bytes / datagrams < 260, "{bytes} in {datagrams}");
}
