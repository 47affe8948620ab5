use bytes::Bytes;
use model::{Push, TenantId};
use tokio::time::advance;

use super::progress_store::{INCOMPLETE_LIFE, MAX_BYTES};
use super::record_log::ROUTINE_PER_SECOND;
use super::*;
use crate::DistributorMetrics;
use crate::generator_client::to_message;

const SECOND: Duration = Duration::from_secs(1);

/// The history of one distributor.
struct Node {
    history: PushHistory,
    metrics: Arc<TenantMetrics>,
    registry: telemetry::MetricsRegistry,
}

impl Node {
    fn new() -> Self {
        let mut registry = telemetry::new_metrics_registry();
        Self {
            history: PushHistory::default(),
            metrics: DistributorMetrics::register(&mut registry).for_tenant(&TenantId::single()),
            registry,
        }
    }

    fn record(&self, record: PushRecord) {
        self.history.record(record, Urgency::AtOnce, &self.metrics);
    }

    fn send_to(&self, other: &Self) {
        let (message, _) = self.history.0.state.lock().log.read(0, Instant::now());
        other.history.receive(&message).unwrap();
    }

    fn find(&self, number: usize) -> Option<EarlierAttempt> {
        self.history
            .0
            .state
            .lock()
            .find(key(number), Instant::now())
    }

    fn reported(&self) -> u64 {
        let text = telemetry::encode_metrics(&self.registry);
        let line = text
            .lines()
            .find(|it| it.contains("possibly_duplicated_total{"));
        line.map_or(0, |it| it.rsplit(' ').next().unwrap().parse().unwrap())
    }
}

fn push(tenant: &str, number: usize) -> Push {
    Push {
        tenant: TenantId::parse(tenant).unwrap(),
        request: Bytes::from(number.to_le_bytes().to_vec()),
        skip_metrics: false,
    }
}

fn key(number: usize) -> PushKey {
    PushKey::of(&push("acme", number))
}

fn complete(number: usize, version: u32, route: u32) -> PushRecord {
    let mut record = PushRecord::new(key(number), version);
    (record.spans, record.route) = (7, route);
    record
}

fn incomplete(mut record: PushRecord, tenant: &str, spans: usize) -> PushRecord {
    record.progress = Some(Box::new(Progress {
        tenant: tenant.to_owned(),
        shares: vec![ShareRecord::default()],
        share_of_spans: vec![1; spans],
        ..Progress::default()
    }));
    record
}

#[test]
fn push_is_known_by_its_tenant_its_bytes_and_whether_it_wants_metrics() {
    let skipped = Push {
        skip_metrics: true,
        ..push("acme", 1)
    };
    for other in [push("other", 1), push("acme", 2), skipped] {
        assert_ne!(PushKey::of(&other), key(1), "{other:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn response_is_known_for_two_minutes_also_where_its_record_arrives_late() {
    for rejected_spans in [0, 1] {
        let (one, other) = (Node::new(), Node::new());
        let outcome = PushOutcome {
            spans: 7,
            rejected_spans,
            message: String::new(),
        };
        let mut record = complete(1, 1, 1);
        record.progress = (rejected_spans > 0).then(|| {
            Box::new(Progress {
                response: Some(to_message(outcome.clone())),
                ..Progress::default()
            })
        });
        one.record(incomplete(complete(1, 0, 1), "acme", 1));
        one.record(record);
        advance(119 * SECOND).await;
        one.send_to(&other);
        let want = Some(EarlierAttempt::Complete(outcome));
        assert_eq!([one.find(1), other.find(1)], [want.clone(), want]);
        advance(SECOND).await;
        assert_eq!([one.find(1), other.find(1)], [None, None]);
    }
}

#[tokio::test(start_paused = true)]
async fn latest_progress_is_kept_for_ten_minutes_and_then_freed() {
    let node = Node::new();
    for version in [0, 2, 1] {
        node.record(incomplete(complete(1, version, 1), "acme", 1));
    }
    advance(INCOMPLETE_LIFE - SECOND).await;
    let Some(EarlierAttempt::Incomplete { version, age, .. }) = node.find(1) else {
        panic!("{:?}", node.find(1));
    };
    assert_eq!((version, age), (2, INCOMPLETE_LIFE - SECOND));
    advance(SECOND).await;
    assert_eq!(node.find(1), None);
    node.record(complete(2, 0, 1));
    assert_eq!(node.history.0.state.lock().detailed.bytes(), 0);
}

#[tokio::test]
async fn attempts_that_did_not_know_of_each_other_are_reported_once_if_their_generators_differ() {
    let open = |version, route| incomplete(complete(1, version, route), "acme", 1);
    for (name, own, received, want) in [
        ("both complete", complete(1, 0, 1), complete(1, 0, 2), 7),
        ("same generators", complete(1, 0, 1), complete(1, 0, 1), 0),
        ("in doubt elsewhere", complete(1, 0, 1), open(0, 2), 7),
        ("in doubt here", open(0, 1), complete(1, 0, 2), 7),
        ("both in doubt", open(0, 1), open(0, 2), 7),
        ("continued elsewhere", open(0, 1), complete(1, 1, 2), 0),
        ("completed here", complete(1, 1, 1), open(0, 2), 0),
        ("continued here", open(1, 1), open(0, 2), 0),
        ("nothing was sent", complete(1, 0, 1), open(1, 0), 0),
    ] {
        let [one, other, third] = [(); 3].map(|()| Node::new());
        one.record(own);
        other.record(received);
        for (from, to) in [
            (&other, &one),
            (&other, &one),
            (&one, &third),
            (&other, &third),
        ] {
            from.send_to(to);
        }
        assert_eq!([one.reported(), third.reported()], [want, 0], "{name}");
    }
}

#[tokio::test]
async fn higher_version_of_an_independent_attempt_is_no_continuation() {
    let record = |origin, version, route, spans| {
        let mut record = complete(1, version, route);
        (record.origin, record.spans) = (origin, spans);
        record
    };
    for (name, first_route, first_spans) in [("partly elsewhere", 2, 30), ("failed over", 1, 100)] {
        let (frozen, other) = (Node::new(), Node::new());
        other.record(incomplete(
            record(2, 0, first_route, first_spans),
            "acme",
            1,
        ));
        other.record(record(2, 1, 3, 100));
        frozen.record(incomplete(record(1, 0, 1, 100), "acme", 1));
        other.send_to(&frozen);
        assert_eq!(frozen.reported(), 100, "{name}");
    }
}

#[tokio::test]
async fn heaviest_tenant_loses_its_oldest_progress_first() {
    let node = Node::new();
    node.record(incomplete(complete(0, 0, 1), "small", 1));
    for number in 1..=4 {
        node.record(incomplete(complete(number, 0, 1), "large", MAX_BYTES / 4));
    }
    let known = [0, 1, 2, 3, 4].map(|number| node.find(number).is_some());
    assert_eq!(known, [true, false, true, true, true]);
}

#[tokio::test(start_paused = true)]
async fn oldest_complete_pushes_are_removed_when_there_are_too_many() {
    let node = Node::new();
    (0..=2 * MAX_PER_GENERATION).for_each(|number| node.record(complete(number, 0, 1)));
    let numbers = [
        MAX_PER_GENERATION - 1,
        MAX_PER_GENERATION,
        2 * MAX_PER_GENERATION,
    ];
    assert_eq!(
        numbers.map(|it| node.find(it).is_some()),
        [false, true, true]
    );
}

#[tokio::test(start_paused = true)]
async fn only_routine_records_are_limited_by_the_number_of_distributors() {
    let mut log = RecordLog::default();
    log.tick(10, 10, Instant::now());
    for urgency in [Urgency::Routine, Urgency::AtOnce] {
        (0..1_000).for_each(|number| log.append(&complete(number, 0, 1), urgency, Instant::now()));
    }
    assert_eq!(log.end() as usize, ROUTINE_PER_SECOND / 10 + 1_000);
}

#[tokio::test(start_paused = true)]
async fn distributor_that_has_stalled_waits_for_the_records_that_it_missed() {
    let (stalled, other) = (Node::new(), Node::new());
    stalled
        .history
        .0
        .state
        .lock()
        .log
        .tick(1, 1, Instant::now());
    other.record(complete(1, 0, 1));
    advance(60 * SECOND).await;
    let (found, ()) = tokio::join!(stalled.history.find(key(1)), async {
        tokio::time::sleep(SECOND / 2).await;
        other.send_to(&stalled);
    });
    assert!(matches!(found, Some(EarlierAttempt::Complete(_))));
}

/// Distributors of different versions exchange these bytes.
#[test]
fn encoding_of_records_does_not_change() {
    let mut record = incomplete(complete(1, 2, 3), "acme", 2);
    (record.age_seconds, record.origin) = (4, 7);
    record.progress.as_mut().unwrap().shares[0] = ShareRecord {
        generator: "g".to_owned(),
        incarnation: 5,
        age_ms: 6,
        outcome: Some(to_message(PushOutcome::default())),
    };
    let bytes = PushRecords {
        records: vec![record],
    }
    .encode_to_vec();
    assert_eq!(
        format!("{:x}", Bytes::from(bytes)),
        "0a320985bddeb8598d4f00152776862f18072503000000280230043a150a0461636d6512090a01671005180622001a0201014007"
    );
}
