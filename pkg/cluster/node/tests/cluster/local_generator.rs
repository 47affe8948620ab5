//! A distributor with a generator in the same process.

use placement::{Member, MemberState};

use crate::harness::{Cluster, Options, request};

/// Makes a cluster whose first node has the distributor, and cannot be reached over the network.
async fn cluster(nodes: u16) -> Cluster {
    let options = Options {
        is_first_node: true,
        ..Options::default()
    };
    let cluster = Cluster::with(nodes, options);
    cluster.nodes[0].disconnect().await;
    cluster
}

#[tokio::test]
async fn share_of_the_local_generator_needs_no_connection_and_no_memory() {
    let cluster = cluster(3).await;
    // The distributor has reserved the memory of the request already.
    cluster.nodes[0].budget.reject_all();
    let request = request(0..200);
    assert_eq!(cluster.push(&request).await.unwrap().spans, 600);
    let owned = cluster.owned(0..200, 0);
    assert!(owned[0] > 0, "{owned:?}");
    assert_eq!(cluster.counted(), owned);
    assert_eq!(cluster.ledger(), (600, 600, 0));
    for node in &cluster.nodes {
        let of = format!("{{generator=\"{}\"}}", node.id);
        let series = ["pushes", "push_failures"].map(|name| format!("generator_{name}_total{of}"));
        assert_eq!(series.map(|series| cluster.metric(&series)), [1, 0]);
    }
}

#[tokio::test]
async fn local_generator_checks_its_share_as_one_from_the_network() {
    let cluster = cluster(2).await;
    let leaving = Member {
        state: MemberState::Leaving,
        ..cluster.nodes[0].member()
    };
    let seen = vec![leaving, cluster.nodes[1].member()];
    // Only the generator knows that it is leaving.
    cluster.nodes[0].ring.update(seen);
    cluster.push(&request(0..100)).await.unwrap();
    assert_eq!(cluster.counted(), [0, 300]);
    assert_eq!(cluster.nodes[0].rejected("leaving"), 1);
    assert_eq!(cluster.tenant_metric("spans_possibly_duplicated"), 0);
}

#[tokio::test]
async fn local_generator_deduplicates_its_share() {
    let cluster = cluster(1).await;
    let traces = request(0..10);
    let direct = model::Push {
        tenant: crate::harness::tenant(),
        request: traces.clone(),
        skip_metrics: false,
    };
    model::PushSpans::push(&cluster.nodes[0].generator, direct)
        .await
        .unwrap();
    assert_eq!(cluster.push(&traces).await.unwrap().spans, 30);
    assert_eq!(cluster.nodes[0].counted(), (30, 30));
}

#[tokio::test]
async fn earlier_incarnation_of_this_node_is_not_the_local_generator() {
    let cluster = cluster(2).await;
    let earlier = Member {
        incarnation: 0,
        ..cluster.nodes[0].member()
    };
    cluster
        .ring
        .update(vec![earlier, cluster.nodes[1].member()]);
    cluster.push(&request(0..100)).await.unwrap();
    assert_eq!(cluster.counted(), [0, 300]);
}
