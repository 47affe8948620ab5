//! Short pushes are sent in batches.

use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt as _;
use futures_util::future::{join, join_all};
use node_client::MetricsGeneratorClientConfig;

use tonic::Status;

use crate::harness::{Cluster, Faults, Options, SPANS_PER_TRACE, request, until};

/// Requests of different traces.
fn requests(count: u64) -> Vec<Bytes> {
    (0..count)
        .map(|number| request(number * 10..(number + 1) * 10))
        .collect()
}

/// Pushes all requests at once to a node that is frozen until the first call arrives. Returns the
/// number of calls.
async fn push_all(cluster: &Cluster, requests: &[Bytes]) -> u64 {
    let faults = &cluster.nodes[0].faults;
    faults.calls.store(0, Ordering::SeqCst);
    faults.freeze();
    let pushes = join_all(requests.iter().map(|request| cluster.push(request)));
    let (outcomes, ()) = join(pushes, thaw_after_one_call(faults)).await;
    for outcome in outcomes {
        assert_eq!(outcome.unwrap().spans, 10 * SPANS_PER_TRACE);
    }
    faults.calls.load(Ordering::SeqCst)
}

async fn thaw_after_one_call(faults: &Faults) {
    while faults.calls.load(Ordering::SeqCst) == 0 {
        tokio::task::yield_now().await;
    }
    faults.thaw();
}

#[tokio::test]
async fn pushes_during_a_call_are_sent_as_one_batch_and_count_once() {
    let cluster = Cluster::new(1);
    assert_eq!(push_all(&cluster, &requests(30)).await, 2);
    assert_eq!(cluster.counted(), [900]);
    let pushes = cluster.metric("generator_pushes_total{generator=\"g-1\"}");
    assert_eq!((pushes, cluster.duplicates()), (30, vec![0]));
}

#[tokio::test]
async fn batches_have_512_kib_at_most() {
    let cluster = Cluster::new(1);
    let requests = requests(800);
    let bytes: usize = requests.iter().skip(1).map(Bytes::len).sum();
    let fewest = bytes.div_ceil(512 << 10) as u64;
    // This opens the congestion window, which would keep batches smaller. On a slow machine it closes again.
    cluster.push(&request(10_000..30_000)).await.unwrap();
    let calls = push_all(&cluster, &requests).await;
    assert!((1 + fewest..80).contains(&calls), "{calls} {fewest}");
    assert_eq!(cluster.counted(), [800 * 30 + 20_000 * SPANS_PER_TRACE]);
}

/// The generator may accept the next batch, so that is tried as well.
#[tokio::test]
async fn generator_with_a_lower_message_limit_gets_single_pushes() {
    let cluster = Cluster::new(1);
    let faults = &cluster.nodes[0].faults;
    faults.reject_batches(Status::resource_exhausted("too long"));
    for requests in requests(60).chunks(30) {
        assert_eq!(push_all(&cluster, requests).await, 30 + 1);
    }
    assert_eq!(cluster.counted(), [2 * 900]);
    assert_eq!(cluster.tenant_metric("spans_possibly_duplicated"), 0);
}

#[tokio::test]
async fn batch_that_a_generator_does_not_apply_goes_to_the_next_owner() {
    for status in [
        Status::unimplemented("unknown"),
        Status::unauthenticated("no token"),
        server::nodes::NotApplied::Leaving.grpc_status(),
    ] {
        let cluster = Cluster::new(2);
        cluster.nodes[0].faults.reject_batches(status);
        push_all(&cluster, &requests(30)).await;
        let counted = cluster.counted();
        assert_eq!(counted[0] + counted[1], 900);
        assert!(counted[0] < 100, "{counted:?}");
        assert_eq!(cluster.tenant_metric("spans_possibly_duplicated"), 0);
    }
}

#[tokio::test]
async fn push_of_a_disconnected_client_is_not_sent() {
    let cluster = Cluster::new(1);
    let faults = &cluster.nodes[0].faults;
    faults.freeze();
    let requests = requests(2);
    let mut in_flight = std::pin::pin!(cluster.push(&requests[0]));
    assert!(in_flight.as_mut().now_or_never().is_none());
    let waiting = Box::pin(cluster.push(&requests[1]));
    assert!(
        waiting.now_or_never().is_none(),
        "it waits for a batch, and is dropped"
    );
    let (outcome, ()) = join(in_flight, thaw_after_one_call(faults)).await;
    assert_eq!(outcome.unwrap().spans, 30);
    assert_eq!(cluster.push(&requests[1]).await.unwrap().spans, 30);
    assert_eq!(
        (cluster.counted(), cluster.duplicates()),
        (vec![60], vec![0])
    );
}

/// Waiting pushes do not wait forever for the call in flight, and retries of an applied batch are
/// deduplicated.
#[tokio::test]
async fn batch_with_a_lost_response_counts_once() {
    let cluster = Cluster::with(
        1,
        Options {
            client: MetricsGeneratorClientConfig {
                remote_timeout: Duration::from_secs(2),
                ..MetricsGeneratorClientConfig::default()
            },
            ..Options::default()
        },
    );
    let faults = &cluster.nodes[0].faults;
    faults.freeze();
    let requests = requests(30);
    let pushes = join_all(requests.iter().map(|request| cluster.push(request)));
    let loses = async {
        while faults.calls.load(Ordering::SeqCst) == 0 {
            tokio::task::yield_now().await;
        }
        faults.lose_responses(true);
        faults.thaw();
        until(|| cluster.counted() == [900]).await;
        faults.lose_responses(false);
    };
    let (outcomes, ()) = join(pushes, loses).await;
    for outcome in outcomes {
        assert_eq!(outcome.unwrap().spans, 30);
    }
    assert_eq!(cluster.counted(), [900]);
    // Each push is retried once, or more often if the node is slow.
    assert!(cluster.duplicates()[0] >= 900);
    assert_eq!(cluster.tenant_metric("spans_possibly_duplicated"), 0);
}
