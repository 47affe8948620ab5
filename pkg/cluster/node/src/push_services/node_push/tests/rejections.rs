//! Pushes that a generator must not apply, because of its state, their age or their owner.

use super::*;

#[test]
fn generator_that_accepts_no_pushes_still_recognizes_earlier_ones() {
    for (state, why) in [
        (MemberState::Leaving, NotApplied::Leaving),
        (MemberState::ReadOnly, NotApplied::Leaving),
        (MemberState::Joining, NotApplied::NotOwner),
    ] {
        let fixture = Fixture::new(2);
        assert_eq!(fixture.push(&spans(1), SECOND, SECOND), Ok(1));
        let own = Member { state, ..member(1) };
        fixture.ring.update(vec![own, member(2)]);
        assert_eq!(
            fixture.push(&spans(2), SECOND, SECOND),
            rejected(why),
            "{state:?}"
        );
        assert_eq!(fixture.push(&spans(1), SECOND, SECOND), Ok(1));
        assert_eq!(fixture.ledger(), [2, 1, 1]);
    }
}

#[tokio::test]
async fn stopping_generator_rejects_pushes_and_direct_ones_are_not_checked() {
    let fixture = Fixture::new(2);
    fixture.push(&spans(1), SECOND, SECOND).unwrap();
    let own = Member {
        state: MemberState::Leaving,
        ..member(1)
    };
    fixture.ring.update(vec![own, member(2)]);
    let direct = Push {
        tenant: TenantId::parse("acme").unwrap(),
        request: spans(2).into(),
        skip_metrics: false,
    };
    fixture.generator().push(direct).await.unwrap();
    assert_eq!(fixture.ledger(), [2, 2, 0]);

    fixture.ring.update(vec![member(1), member(2)]);
    fixture.generator().stop();
    assert_eq!(
        fixture.push(&spans(3), SECOND, SECOND),
        rejected(NotApplied::Stopping)
    );
    assert_eq!(fixture.push(&spans(1), SECOND, SECOND), Ok(1));
    assert_eq!(
        fixture.metric("node_pushes_refused_total{reason=\"stopping\"}"),
        1
    );
}

#[tokio::test]
async fn push_that_an_earlier_incarnation_may_have_applied_is_rejected() {
    let fixture = Fixture::new(1);
    let push = |trace, incarnation| {
        let metadata = PushMetadata {
            expected_incarnation: Some(incarnation),
            ..metadata(placement_hash(&fixture.ring.placement()), SECOND)
        };
        let answer = fixture.pushes.push_local(metadata, spans(trace).into());
        let answer = scheduler::wait(answer).unwrap();
        answer.map_err(|status| NotApplied::from_headers(status.metadata().as_ref()))
    };
    assert_eq!(push(1, 1), Err(Some(NotApplied::Restarted)));
    assert_eq!(push(1, 2).map(|outcome| outcome.spans), Ok(1));
    // An earlier process has a higher number if its clock was ahead.
    assert_eq!(push(2, 3), Err(Some(NotApplied::Restarted)));
    // The ring can have a later incarnation of this node, after it has rejoined.
    fixture.ring.update(vec![Member {
        incarnation: 3,
        ..member(1)
    }]);
    assert_eq!(push(2, 3).map(|outcome| outcome.spans), Ok(1));
    // It was applied before, so the original response is returned, whichever incarnation it was
    // meant for.
    assert_eq!(push(1, 1).map(|outcome| outcome.spans), Ok(1));
}

#[test]
fn push_that_took_longer_than_its_sender_waits_is_rejected() {
    let fixture = Fixture::new(1);
    // The sender's clock is a day ahead.
    let day = 86_400 * SECOND;
    assert_eq!(fixture.push(&spans(1), day, SECOND), Ok(1));
    assert_eq!(fixture.push(&spans(2), day, SECOND + SECOND / 2), Ok(1));
    let late = fixture.push(&spans(3), day - 5 * SECOND, SECOND + SECOND / 2);
    assert_eq!(late, rejected(NotApplied::Expired));
    assert_eq!(fixture.ledger(), [2, 2, 0]);
}

#[test]
fn stalled_generator_rejects_pushes_until_it_is_back_in_the_ring() {
    let fixture = Fixture::new(1);
    assert_eq!(fixture.push(&spans(1), SECOND, SECOND), Ok(1));
    let frozen = fixture.push(&spans(2), 60 * SECOND, 60 * SECOND);
    assert_eq!(frozen, rejected(NotApplied::Frozen));
    // A push that was queued during the stall is still too old after it.
    let lain = fixture.push(&spans(3), 10 * SECOND, 60 * SECOND);
    assert_eq!(lain, rejected(NotApplied::Frozen));
    *fixture.last_response.lock() = fixture.begin + 61 * SECOND;
    assert_eq!(fixture.push(&spans(2), 61 * SECOND, 61 * SECOND), Ok(1));
    let lain = fixture.push(&spans(3), 10 * SECOND, 61 * SECOND);
    assert_eq!(lain, rejected(NotApplied::Expired));
    assert_eq!(fixture.ledger(), [2, 2, 0]);
}

#[test]
fn push_in_doubt_stays_with_a_generator_that_has_stalled_or_lacks_a_quorum() {
    for (state, at, why) in [
        (MemberState::Active, 60 * SECOND, NotApplied::Frozen),
        (MemberState::Joining, SECOND, NotApplied::NotOwner),
    ] {
        let fixture = Fixture::new(1);
        fixture.ring.update(vec![Member { state, ..member(1) }]);
        assert_eq!(fixture.push(&spans(1), at, at), rejected(why));
        let in_doubt = PushMetadata {
            expected_incarnation: Some(2),
            ..metadata(0, at)
        };
        let outcome = (fixture.pushes).push(&in_doubt, spans(1).into(), fixture.begin + at);
        assert_eq!(outcome.unwrap().spans, 1, "{why:?}");
    }
}

#[test]
fn push_is_rejected_only_if_a_stable_ring_clearly_assigns_it_to_others() {
    let fixture = Fixture::new(8);
    let tokens = TraceTokens::new(seed(), &TenantId::parse("acme").unwrap());
    let placement = fixture.ring.placement();
    // Returns the position of `g-1` among the owners of a trace.
    let rank = |trace: u8| {
        let mut owners = Vec::new();
        for owner in placement.from(tokens.of(&[trace; 16])) {
            if !owners.contains(&owner) {
                owners.push(owner);
            }
        }
        owners.iter().position(|owner| owner.0 == 0).unwrap()
    };
    let of_rank = |wanted: usize| (1..=255).find(|trace| rank(*trace) == wanted).unwrap();
    let other_ring = 1;
    let push = |rank: usize, placement: u64, arrives: u32| {
        let request = spans(of_rank(rank));
        fixture.push_by(placement, &request, arrives * SECOND, arrives * SECOND)
    };
    let ours = placement_hash(&placement);
    // A heartbeat every other second keeps the process from looking stalled.
    for second in 0..10 {
        assert_eq!(push(7, other_ring, second), Ok(1), "{second}");
    }
    for (rank, placement, want) in [
        (7, ours, Ok(1)),
        (0, other_ring, Ok(1)),
        (2, other_ring, Ok(1)),
        (3, other_ring, rejected(NotApplied::NotOwner)),
        (4, other_ring, rejected(NotApplied::NotOwner)),
    ] {
        assert_eq!(push(rank, placement, 10), want, "{rank} {placement}");
    }
    // The generator's own view has changed, so it may be the outdated one.
    fixture.ring.update((1..=7).map(member).collect());
    assert_eq!(push(3, other_ring, 11), Ok(1));
    assert_eq!(fixture.metric("node_pushes_not_owned_total"), 13);
    assert_eq!(
        fixture.metric("node_pushes_refused_total{reason=\"not_owner\"}"),
        2
    );
}
