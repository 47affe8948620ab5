use super::*;

const SECOND: u64 = 1_000_000_000;
const NOW: u64 = 1_700_000_000 * SECOND;

fn outcome(spans: u64) -> PushOutcome {
    PushOutcome {
        spans,
        ..PushOutcome::default()
    }
}

/// Returns whether the push was new. A new push is applied at once.
fn push(deduplicator: &PushDeduplicator, request: &[u8], now: u64) -> bool {
    match deduplicator.begin(request, now) {
        Ok(pending) => {
            pending.applied(&outcome(1), now);
            true
        }
        Err(EarlierPush::Applied(_)) => false,
        Err(EarlierPush::BeingApplied) => panic!("nothing is being applied"),
    }
}

#[test]
fn applied_push_is_recognized_for_two_minutes_with_its_response() {
    let deduplicator = PushDeduplicator::new(SharedCapacity::default(), None);
    let answer = PushOutcome {
        spans: 7,
        rejected_spans: 2,
        message: "2 spans are not valid protobuf".to_owned(),
    };
    let Ok(pending) = deduplicator.begin(b"bytes", NOW) else {
        panic!("not new");
    };
    pending.applied(&answer, NOW);
    for later in [0, 1, 120] {
        let recognition = deduplicator.begin(b"bytes", NOW + later * SECOND);
        let Err(EarlierPush::Applied(again)) = recognition else {
            panic!("after {later} s: {recognition:?}");
        };
        assert_eq!(again, answer);
    }
    assert!(push(&deduplicator, b"byteS", NOW));
    assert!(push(&deduplicator, b"bytes", NOW + 121 * SECOND));
    // The window starts when it was last applied, not at the first time.
    assert!(!push(&deduplicator, b"bytes", NOW + 241 * SECOND));
    assert!(push(&deduplicator, b"bytes", NOW + 242 * SECOND));
    // The stored responses are removed together with their pushes.
    assert!(deduplicator.known.lock().applied.rejected.is_empty());
}

#[test]
fn copy_of_a_push_in_progress_is_neither_new_nor_answered() {
    let deduplicator = PushDeduplicator::new(SharedCapacity::default(), None);
    let first = deduplicator.begin(b"bytes", NOW);
    assert!(first.is_ok());
    let second = deduplicator.begin(b"bytes", NOW);
    assert!(matches!(second, Err(EarlierPush::BeingApplied)));
    // The first attempt fails.
    drop(first);
    assert!(push(&deduplicator, b"bytes", NOW));
    assert!(!push(&deduplicator, b"bytes", NOW));
}

#[test]
fn empty_pushes_and_those_without_spans_are_always_new() {
    let deduplicator = PushDeduplicator::new(SharedCapacity::default(), None);
    assert!(push(&deduplicator, b"", NOW));
    let first = deduplicator.begin(b"", NOW);
    assert!(first.is_ok());
    assert!(push(&deduplicator, b"", NOW));
    let Ok(pending) = deduplicator.begin(b"a resource", NOW) else {
        panic!("not new");
    };
    pending.applied(&outcome(0), NOW);
    assert!(push(&deduplicator, b"a resource", NOW));
}

#[test]
fn outdated_pushes_are_forgotten_and_their_memory_is_freed() {
    let capacity = SharedCapacity::default();
    let deduplicator = PushDeduplicator::new(capacity.clone(), None);
    for number in 0..5_000_u32 {
        assert!(push(&deduplicator, &number.to_le_bytes(), NOW));
    }
    for part in &deduplicator.known.lock().index {
        assert!((400..900).contains(&part.len()), "{}", part.len());
    }
    deduplicator.forget(NOW + 120 * SECOND);
    assert_eq!(capacity.0.load(Ordering::Relaxed), 5_000);
    deduplicator.forget(NOW + 121 * SECOND);
    assert_eq!(capacity.0.load(Ordering::Relaxed), 0);
    let known = deduplicator.known.lock();
    let capacity: usize = known.index.iter().map(HashTable::capacity).sum();
    assert_eq!((known.applied.len(), capacity), (0, 0));
}

#[test]
fn each_new_push_removes_up_to_two_outdated_ones() {
    let capacity = SharedCapacity::default();
    let deduplicator = PushDeduplicator::new(capacity.clone(), None);
    for number in 0..10_u32 {
        assert!(push(&deduplicator, &number.to_le_bytes(), NOW));
    }
    for (number, remembered) in (100_u32..).zip([9, 8, 7, 6, 5, 6, 7]) {
        assert!(push(
            &deduplicator,
            &number.to_le_bytes(),
            NOW + 121 * SECOND
        ));
        assert_eq!(capacity.0.load(Ordering::Relaxed), remembered);
    }
}

#[test]
fn full_capacity_evicts_the_oldest_pushes_but_keeps_the_last_thousand() {
    let capacity = SharedCapacity::default();
    let deduplicator = PushDeduplicator::new(capacity.clone(), None);
    for number in 0..1_030_u32 {
        if number == 10 {
            capacity.0.fetch_add(MAX_PUSHES, Ordering::Relaxed);
        }
        assert!(push(&deduplicator, &number.to_le_bytes(), NOW));
    }
    assert_eq!(deduplicator.known.lock().applied.len(), GUARANTEED_PUSHES);
    for number in 6..1_030_u32 {
        assert!(!push(&deduplicator, &number.to_le_bytes(), NOW), "{number}");
    }
    assert!(push(&deduplicator, &5_u32.to_le_bytes(), NOW));
    drop(deduplicator);
    assert_eq!(capacity.0.load(Ordering::Relaxed), MAX_PUSHES);
}

#[test]
fn numbers_wrap_around() {
    let deduplicator = PushDeduplicator::new(SharedCapacity::default(), None);
    deduplicator.known.lock().applied.first = u32::MAX - 2;
    for number in 0..8_u32 {
        let now = NOW + u64::from(number) * 60 * SECOND;
        assert!(push(&deduplicator, &number.to_le_bytes(), now));
        assert!(!push(&deduplicator, &number.to_le_bytes(), now));
        let before = number.saturating_sub(2);
        assert!(!push(&deduplicator, &before.to_le_bytes(), now));
    }
    assert_eq!(deduplicator.known.lock().applied.first, 2);
}

#[test]
fn blocks_of_the_queue_begin_and_end_without_a_gap() {
    let mut queue = Queue::default();
    let key = |number: u32| PushKey([number, 0, 0]);
    let count = 3 * applied_pushes::BLOCK as u32;
    for number in 0..count {
        assert_eq!(queue.push(key(number), number / 10, &outcome(1)), number);
        assert_eq!(queue.len(), number as usize + 1);
    }
    for number in 0..count {
        assert_eq!(queue.get(number).unwrap().key, key(number));
        assert_eq!(queue.at(number), Some(number / 10));
        assert_eq!(queue.at(count - 1), Some((count - 1) / 10));
        assert_eq!(queue.get(count - 1).unwrap().key, key(count - 1));
        queue.pop();
        assert_eq!(queue.len(), (count - number - 1) as usize);
    }
    assert_eq!((queue.at(count), queue.get(count).is_none()), (None, true));
    assert_eq!(queue.push(key(7), 0, &outcome(1)), count);
    assert_eq!(queue.get(count).unwrap().key, key(7));
}

#[test]
fn push_at_a_clock_that_was_set_back_is_recognised_as_long_as_the_one_before() {
    let deduplicator = PushDeduplicator::new(SharedCapacity::default(), None);
    assert!(push(&deduplicator, b"before", NOW));
    assert!(push(&deduplicator, b"after", NOW - 60 * SECOND));
    assert!(!push(&deduplicator, b"after", NOW + 120 * SECOND));
    assert!(push(&deduplicator, b"after", NOW + 121 * SECOND));
}

#[test]
fn push_is_recognized_for_the_slack_within_bounds() {
    for (slack, window) in [(30, 120), (300, 300), (600, 600), (43_200, 600)] {
        let deduplicator = PushDeduplicator::new(SharedCapacity::default(), None);
        deduplicator.set_slack(Duration::from_secs(slack));
        assert!(push(&deduplicator, b"bytes", NOW));
        let last = NOW + window * SECOND;
        deduplicator.forget(last);
        assert!(!push(&deduplicator, b"bytes", last), "{slack}");
        assert!(push(&deduplicator, b"bytes", last + SECOND), "{slack}");
    }
}

#[test]
fn pushes_older_than_two_minutes_give_way_when_memory_is_short() {
    let capacity = SharedCapacity::default();
    let deduplicator = PushDeduplicator::new(capacity.clone(), None);
    deduplicator.set_slack(Duration::from_secs(600));
    push(&deduplicator, b"old", NOW);
    push(&deduplicator, b"recent", NOW + 100 * SECOND);
    capacity.0.fetch_add(MAX_PUSHES / 2, Ordering::Relaxed);
    let now = NOW + 200 * SECOND;
    deduplicator.forget(now);
    assert!(!push(&deduplicator, b"recent", now));
    assert!(push(&deduplicator, b"old", now));
}
