//! Spans are neither lost nor counted twice when a generator fails.

use distributor::ReceiveError;
use model::PushError;
use node_client::MetricsGeneratorClientConfig;
use placement::{Member, MemberState};
use settings::ByteSize;

use crate::harness::{Cluster, Options, request, until};

#[tokio::test]
async fn spans_of_an_unreachable_generator_go_to_the_next_owner() {
    let cluster = Cluster::new(3);
    let owned = cluster.owned(0..200, 0);
    cluster.nodes[0].disconnect().await;
    cluster.push(&request(0..200)).await.unwrap();
    // The spans are where the ring without this generator places them.
    cluster.ring.update(cluster.members().split_off(1));
    assert_eq!(cluster.counted(), cluster.owned(0..200, 0));
    assert!(owned[0] > 0);
    assert_eq!(cluster.ledger(), (600, 600, 0));
    assert_eq!(cluster.tenant_metric("spans_possibly_duplicated"), 0);
    let failures = "generator_push_failures_total{generator=\"g-1\"}";
    assert_eq!(cluster.metric(failures), 1);
}

#[tokio::test]
async fn spans_that_a_helper_gets_after_the_crash_of_the_home_are_not_possibly_lost() {
    let options = Options {
        ring_size: 1,
        ..Options::default()
    };
    let cluster = Cluster::with(2, options);
    cluster.push(&request(0..10)).await.unwrap();
    let home = cluster.counted().iter().position(|it| *it == 30).unwrap();
    cluster.nodes[home].disconnect().await;
    cluster.push(&request(10..20)).await.unwrap();
    assert_eq!(cluster.counted()[1 - home], 30);
    let mut members = cluster.members();
    members[home].is_alive = false;
    cluster.ring.update(members);
    let lost = || cluster.metric("generator_spans_possibly_lost_total");
    until(|| lost() > 0).await;
    assert_eq!(lost(), cluster.counted()[home]);
}

#[tokio::test]
async fn leaving_generator_rejects_spans_before_gossip_tells_the_distributor() {
    let cluster = Cluster::new(3);
    let leaving = Member {
        state: MemberState::Leaving,
        ..cluster.nodes[0].member()
    };
    // Only the node itself knows that it is leaving.
    let mut seen = cluster.members();
    seen[0] = leaving;
    cluster.nodes[0].ring.update(seen);
    cluster.push(&request(0..200)).await.unwrap();
    assert_eq!(cluster.nodes[0].rejected("leaving"), 1);
    cluster.ring.update(cluster.members().split_off(1));
    assert_eq!(cluster.counted(), cluster.owned(0..200, 0));
    assert_eq!(cluster.ledger(), (600, 600, 0));
    assert_eq!(cluster.tenant_metric("spans_possibly_duplicated"), 0);
}

#[tokio::test]
async fn spans_of_a_stopping_generator_go_to_the_next_owner() {
    let cluster = Cluster::new(2);
    cluster.nodes[0].generator.stop();
    cluster.push(&request(0..100)).await.unwrap();
    assert_eq!(cluster.counted(), [0, 300]);
    assert_eq!(cluster.nodes[0].rejected("stopping"), 1);
}

#[tokio::test]
async fn push_with_a_lost_response_is_retried_and_deduplicated() {
    let mut cluster = Cluster::new(2);
    let request = request(0..100);
    cluster.nodes[0].faults.lose_responses(true);
    let distributor = cluster.distributor.clone();
    let push = distributor.push(
        crate::harness::tenant(),
        request,
        false,
        server::RequestMemory::default(),
    );
    let (response, ()) = tokio::join!(push, cluster.nodes[0].wait_for_lost_response());
    assert_eq!(response.unwrap().spans, 300);
    let owned = cluster.owned(0..100, 0);
    assert_eq!(cluster.counted(), owned);
    assert_eq!(cluster.duplicates(), [owned[0], 0]);
    assert_eq!(cluster.ledger(), (300, 300, 0));
    assert_eq!(cluster.tenant_metric("spans_possibly_duplicated"), 0);
}

#[tokio::test]
async fn spans_that_a_dead_generator_may_have_counted_count_as_possibly_duplicated() {
    for name in ["ended", "forgotten"] {
        let cluster = Cluster::new(2);
        let owned = cluster.owned(0..100, 0);
        cluster.nodes[0].faults.lose_responses(true);
        let request = request(0..100);
        let push = cluster.push(&request);
        let meanwhile = async {
            cluster.nodes[0].faults.fault_hit.notified().await;
            if name == "ended" {
                cluster.nodes[0].disconnect().await;
            } else {
                cluster.ring.update(vec![cluster.nodes[1].member()]);
            }
        };
        let (response, ()) = tokio::join!(push, meanwhile);
        let response = match response {
            Err(_) if name == "forgotten" => cluster.push(&request).await,
            response => response,
        };
        assert_eq!(response.unwrap().spans, 300, "{name}");
        assert_eq!(cluster.counted(), [owned[0], 300], "{name}");
        let reported = cluster.tenant_metric("spans_possibly_duplicated");
        assert_eq!(reported, owned[0], "{name}");
        let unanswered = if name == "ended" { 0 } else { owned[0] };
        assert_eq!(cluster.ledger().2, unanswered, "{name}");
    }
}

#[tokio::test]
async fn restarted_generator_gets_the_push_that_its_earlier_incarnation_did_not_confirm() {
    let cluster = Cluster::new(1);
    cluster.nodes[0].faults.freeze();
    let request = request(0..10);
    let push = cluster.push(&request);
    let meanwhile = async {
        cluster.nodes[0].faults.fault_hit.notified().await;
        cluster.nodes[0].faults.thaw();
        // The response to the first attempt does not matter any more.
        let next = Member {
            incarnation: 2,
            ..cluster.nodes[0].member()
        };
        cluster.ring.update(vec![next]);
    };
    let (response, ()) = tokio::join!(push, meanwhile);
    assert_eq!(response.unwrap().spans, 30);
    assert_eq!(cluster.counted(), [30]);
}

#[tokio::test]
async fn client_is_told_to_retry_without_an_active_generator() {
    let cluster = Cluster::new(1);
    for members in [
        Vec::new(),
        vec![Member {
            state: MemberState::Joining,
            ..cluster.nodes[0].member()
        }],
    ] {
        cluster.update_all_rings(members);
        let rejected = cluster.push(&request(0..10)).await.unwrap_err();
        let ReceiveError::Push(PushError::Unavailable { retry_after, .. }) = &rejected else {
            panic!("{rejected:?}");
        };
        assert!(!retry_after.is_zero());
        assert_eq!(rejected.failure().retry_after, Some(*retry_after));
    }
    cluster.update_all_rings(cluster.members());
    cluster.nodes[0].disconnect().await;
    let rejected = cluster.push(&request(0..10)).await.unwrap_err();
    assert_eq!(rejected.http_status(), 503);
    assert_eq!(cluster.ledger(), (90, 0, 90));
    assert_eq!(cluster.rejected("unavailable"), 90);
    assert_eq!(cluster.tenant_metric("spans_unowned"), 90);
}

/// A slow generator takes only its share of the distributor's memory. A client that retries the
/// whole request has it counted once.
#[tokio::test]
async fn partly_applied_request_counts_once_after_a_retry() {
    let client = MetricsGeneratorClientConfig {
        max_in_flight_bytes: ByteSize::parse("1KiB").unwrap(),
        ..MetricsGeneratorClientConfig::default()
    };
    let options = Options {
        client,
        ..Options::default()
    };
    let cluster = Cluster::with(2, options);
    let owned = cluster.owned(0..100, 0);
    cluster.nodes[0].faults.freeze();
    let (slow, whole) = (request(100..200), request(0..100));
    let slow_owned = cluster.owned(100..200, 0);
    let first = cluster.push(&slow);
    let then = async {
        cluster.nodes[0].faults.fault_hit.notified().await;
        let answered = "generator_pushes_total{generator=\"g-2\"}";
        until(|| cluster.metric(answered) == 1).await;
        assert_eq!(cluster.counted(), [0, slow_owned[1]]);
        let rejected = cluster.push(&whole).await.unwrap_err();
        let ReceiveError::Push(PushError::Incomplete {
            applied_spans,
            unanswered_spans,
            ..
        }) = rejected
        else {
            panic!("{rejected:?}");
        };
        assert_eq!((applied_spans, unanswered_spans), (owned[1], 0));
        assert_eq!(cluster.rejected("unavailable"), owned[0]);
        cluster.nodes[0].faults.thaw();
    };
    let (response, ()) = tokio::join!(first, then);
    response.unwrap();
    cluster.push(&whole).await.unwrap();
    assert_eq!(cluster.counted(), cluster.owned(0..200, 0));
    // Applied spans are not even sent again.
    assert_eq!(cluster.duplicates(), [0, 0]);
    assert_eq!(cluster.ledger(), (900, 900 - owned[0], owned[0]));
}

/// The new ring would split the request into other shares, which generators could not deduplicate.
#[tokio::test]
async fn partly_applied_request_counts_once_after_the_ring_has_changed() {
    let client = MetricsGeneratorClientConfig {
        max_in_flight_bytes: ByteSize::parse("1KiB").unwrap(),
        ..MetricsGeneratorClientConfig::default()
    };
    let options = Options {
        client,
        ..Options::default()
    };
    let cluster = Cluster::with(3, options);
    let owned = cluster.owned(0..100, 0);
    cluster.nodes[0].faults.freeze();
    let (slow, whole) = (request(100..200), request(0..100));
    let first = cluster.push(&slow);
    let then = async {
        cluster.nodes[0].faults.fault_hit.notified().await;
        for node in ["g-2", "g-3"] {
            let answered = format!("generator_pushes_total{{generator=\"{node}\"}}");
            until(|| cluster.metric(&answered) == 1).await;
        }
        cluster.push(&whole).await.unwrap_err();
        assert_eq!(cluster.rejected("unavailable"), owned[0]);
        cluster.nodes[0].faults.thaw();
    };
    let (response, ()) = tokio::join!(first, then);
    response.unwrap();
    let before: u64 = cluster.counted().iter().sum();
    assert_eq!(before, 600 - owned[0]);
    let mut without_the_third = cluster.members();
    without_the_third.truncate(2);
    cluster.update_all_rings(without_the_third);
    assert_eq!(cluster.push(&whole).await.unwrap().spans, 300);
    let after: u64 = cluster.counted().iter().sum();
    assert_eq!(after, 600);
    assert_eq!(cluster.duplicates(), [0, 0, 0]);
    assert_eq!(cluster.tenant_metric("spans_possibly_duplicated"), 0);
    // Once more, as after a lost response.
    assert_eq!(cluster.push(&whole).await.unwrap().spans, 300);
    assert_eq!(cluster.counted().iter().sum::<u64>(), 600);
}

/// Generators could not deduplicate the shares of another ring.
#[tokio::test]
async fn request_with_a_lost_response_counts_once_after_the_ring_has_changed() {
    let cluster = Cluster::new(3);
    let two = cluster.members().split_off(1);
    cluster.update_all_rings(two);
    let owned = cluster.owned(0..100, 0);
    let whole = request(0..100);
    let response = cluster.push(&whole).await.unwrap();
    cluster.update_all_rings(cluster.members());
    assert_eq!(cluster.push(&whole).await.unwrap(), response);
    assert_eq!(cluster.counted(), owned);
    assert_eq!(cluster.tenant_metric("spans_recognised"), 300);
    assert_eq!(cluster.tenant_metric("spans_possibly_duplicated"), 0);
}

/// The retry goes to the generator that may have the spans, even if another one owns their traces
/// now.
#[tokio::test]
async fn request_of_a_disconnected_client_counts_once_after_the_ring_has_changed() {
    let cluster = Cluster::new(3);
    let two = cluster.members().split_off(1);
    cluster.update_all_rings(two);
    let owned = cluster.owned(0..100, 0);
    cluster.nodes[1].faults.lose_responses(true);
    let whole = request(0..100);
    {
        let push = cluster.push(&whole);
        let both = async {
            cluster.nodes[1].faults.fault_hit.notified().await;
            let answered = "generator_pushes_total{generator=\"g-3\"}";
            until(|| cluster.metric(answered) == 1).await;
        };
        tokio::select! {
            response = push => panic!("{response:?}"),
            () = both => {}
        }
    }
    assert_eq!(cluster.counted(), owned);
    cluster.nodes[1].faults.lose_responses(false);
    cluster.update_all_rings(cluster.members());
    assert_eq!(cluster.push(&whole).await.unwrap().spans, 300);
    assert_eq!(cluster.counted(), owned);
    assert_eq!(cluster.duplicates(), [0, owned[1], 0]);
    assert_eq!(cluster.tenant_metric("spans_possibly_duplicated"), 0);
}

#[tokio::test]
async fn late_response_of_a_generator_declared_dead_is_accepted() {
    let cluster = Cluster::new(2);
    let owned = cluster.owned(0..100, 0);
    cluster.nodes[0].faults.freeze();
    let request = request(0..100);
    let push = cluster.push(&request);
    let meanwhile = async {
        cluster.nodes[0].faults.fault_hit.notified().await;
        let dead = Member {
            is_alive: false,
            ..cluster.nodes[0].member()
        };
        cluster.ring.update(vec![dead, cluster.nodes[1].member()]);
        cluster.nodes[0].faults.thaw();
    };
    let (response, ()) = tokio::join!(push, meanwhile);
    assert_eq!(response.unwrap().spans, 300);
    assert_eq!(cluster.counted(), owned);
    assert_eq!(cluster.tenant_metric("spans_possibly_duplicated"), 0);
}

/// Another generator that took these spans would soon be short of memory as well.
#[tokio::test]
async fn spans_of_an_overloaded_generator_do_not_go_to_others() {
    let cluster = Cluster::new(3);
    cluster.nodes[1].budget.reject_all();
    let rejected = cluster.push(&request(0..60)).await.unwrap_err();
    let ReceiveError::Push(error) = &rejected else {
        panic!("{rejected:?}");
    };
    assert!(error.to_string().contains("short of memory"), "{error}");
    assert!(rejected.failure().retry_after.is_some(), "{rejected:?}");
    let [a, none, c] = cluster.counted().try_into().unwrap();
    assert!(a > 0 && none == 0 && c > 0 && a + c < 180, "{a} {none} {c}");
    assert_eq!(cluster.nodes[1].rejected("overloaded"), 1);
    // After a retry, only the missing spans are counted.
    cluster.nodes[1].budget.set_rejection_rates(&[]);
    assert_eq!(cluster.push(&request(0..60)).await.unwrap().spans, 180);
    assert_eq!(cluster.counted().iter().sum::<u64>(), 180);
}

/// Without deduplication, equal bytes are different spans.
#[tokio::test]
async fn without_deduplication_applied_spans_are_counted_again() {
    let options = Options {
        counts_duplicates: true,
        ..Options::default()
    };
    let cluster = Cluster::with(2, options);
    let (owned, whole) = (cluster.owned(0..100, 0), request(0..100));
    cluster.nodes[1].budget.reject_all();
    cluster.push(&whole).await.unwrap_err();
    assert_eq!(cluster.counted(), [owned[0], 0]);
    cluster.nodes[1].budget.set_rejection_rates(&[]);
    for pushes in 1..=2 {
        assert_eq!(cluster.push(&whole).await.unwrap().spans, 300);
        let counted = [owned[0] * (pushes + 1), owned[1] * pushes];
        assert_eq!(cluster.counted(), counted);
    }
    assert_eq!(cluster.tenant_metric("spans_recognised"), 0);
}

/// Without deduplication, the generator counts the retry as well.
#[tokio::test]
async fn without_deduplication_retries_in_doubt_count_as_possibly_duplicated() {
    let options = Options {
        counts_duplicates: true,
        ..Options::default()
    };
    let mut cluster = Cluster::with(2, options);
    let (owned, whole) = (cluster.owned(0..100, 0), request(0..100));
    cluster.nodes[0].faults.lose_responses(true);
    let distributor = cluster.distributor.clone();
    let push = distributor.push(
        crate::harness::tenant(),
        whole,
        false,
        server::RequestMemory::default(),
    );
    let (response, ()) = tokio::join!(push, cluster.nodes[0].wait_for_lost_response());
    assert_eq!(response.unwrap().spans, 300);
    assert_eq!(cluster.counted(), [2 * owned[0], owned[1]]);
    let reported = cluster.tenant_metric("spans_possibly_duplicated");
    assert_eq!(reported, owned[0]);
}
