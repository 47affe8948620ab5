use std::sync::Arc;

use futures_util::FutureExt as _;
use lifecycle::TaskGroup;
use model::{PushError, PushSpans};
use overrides::{Overrides, TenantConfig};
use prost::Message as _;
use proto::otlp::collector::ExportTraceServiceRequest;
use proto::otlp::common::any_value::Value;
use server::{Admission, AdmissionDependencies, Admitted, CpuFairQueue, MemoryBudget, Tenancy};
use telemetry::new_metrics_registry;
use tokio::time::{sleep, timeout};

use super::partial_success::MAX_MESSAGE_BYTES;
use super::*;
use crate::test_fixtures::{by_attribute, resource_with};
use crate::{DiscardReason, DistributorConfig, DistributorMetrics, Limits};

const SLOW: Duration = Duration::from_secs(3);

/// Takes [`SLOW`] for tenants whose ids begin with `slow`, and a millisecond for others.
#[derive(Clone, Default)]
struct Generators(Arc<Mutex<Seen>>);

#[derive(Default)]
struct Seen {
    in_flight: usize,
    most_in_flight: usize,
    applied: Vec<(String, tokio::time::Instant)>,
}

struct Setup {
    distributor: Distributor,
    generators: Generators,
    shared: SharedRequests,
    budget: MemoryBudget,
}

impl PushSpans for Generators {
    async fn push(&self, push: Push) -> Result<PushOutcome, PushError> {
        {
            let mut seen = self.0.lock();
            seen.in_flight += 1;
            seen.most_in_flight = seen.most_in_flight.max(seen.in_flight);
        }
        match push.tenant.as_str().starts_with("slow") {
            true => sleep(SLOW).await,
            false => sleep(Duration::from_millis(1)).await,
        }
        let mut seen = self.0.lock();
        seen.in_flight -= 1;
        (seen.applied).push((push.tenant.to_string(), tokio::time::Instant::now()));
        Ok(PushOutcome::default())
    }
}

impl Setup {
    fn new(config: &TenantSourceConfig, budget: MemoryBudget) -> Self {
        Self::with(config, budget, TenantConfig::default())
    }

    fn with(config: &TenantSourceConfig, budget: MemoryBudget, tenants: TenantConfig) -> Self {
        let overrides = Overrides::fixed(tenants);
        let limits = Limits::new(overrides, budget.clone(), &DistributorConfig::default());
        let metrics = DistributorMetrics::register(&mut new_metrics_registry());
        let generators = Generators::default();
        Self {
            distributor: Distributor::new(generators.clone(), metrics, limits),
            shared: SharedRequests::new(config, Some(PushHistory::default()), by_name).unwrap(),
            generators,
            budget,
        }
    }

    fn unlimited() -> Self {
        Self::new(&by_attribute(), MemoryBudget::unlimited())
    }

    async fn push(&self, request: &Bytes) -> Result<PushOutcome, ReceiveError> {
        let admission = Admission::new(AdmissionDependencies {
            tenancy: Tenancy {
                multitenancy_enabled: true,
            },
            admits_shared_clients: true,
            ..AdmissionDependencies::default()
        });
        let Some(Ok(Admitted::Shared(client))) = admission.admit_datagram() else {
            panic!("not a shared client");
        };
        let memory = RequestMemory::default();
        let reserved = memory.reserve(&self.budget, &budget_id(&client), request.len());
        reserved.unwrap();
        let request = SharedRequest {
            receiver: Receiver::OtlpGrpc,
            client,
            request: request.clone(),
            skip_metrics: false,
            memory,
        };
        self.distributor.push_shared(&self.shared, request).await
    }

    fn applied(&self) -> Vec<String> {
        let seen = self.generators.0.lock();
        seen.applied.iter().map(|(id, _)| id.clone()).collect()
    }
}

fn by_name(mut tenants: Vec<TenantId>) -> BoxFuture<'static, HashSet<TenantId>> {
    tenants.retain(|tenant| !tenant.as_str().starts_with("known"));
    Box::pin(async { tenants.into_iter().collect() })
}

fn request_with(spans: usize, tenants: impl IntoIterator<Item = impl Into<String>>) -> Bytes {
    let resource = |name: String| resource_with(vec![("ns", Value::StringValue(name))], spans);
    let resource_spans = tenants.into_iter().map(Into::into).map(resource).collect();
    let request = ExportTraceServiceRequest { resource_spans };
    request.encode_to_vec().into()
}

fn numbered(prefix: &str, count: usize) -> impl Iterator<Item = String> {
    (0..count).map(move |number| format!("{prefix}{number}"))
}

#[tokio::test(start_paused = true)]
async fn thousand_tenants_take_four_round_trips() {
    let (setup, start) = (Setup::unlimited(), tokio::time::Instant::now());
    let request = request_with(1, numbered("t", 1_000));
    assert_eq!(setup.push(&request).await.unwrap(), PushOutcome::default());
    assert_eq!(setup.applied().len(), 1_000);
    assert_eq!(start.elapsed(), Duration::from_millis(4));
    assert_eq!(setup.generators.0.lock().most_in_flight, FIRST_WINDOW);
}

#[tokio::test(start_paused = true)]
async fn tenants_of_a_slow_generator_do_not_keep_others_waiting() {
    let (setup, start) = (Setup::unlimited(), tokio::time::Instant::now());
    let tenants = numbered("slow-a", 600).chain(["fast".into()]);
    let request = request_with(1, tenants.chain(numbered("slow-b", 2_000)));
    setup.push(&request).await.unwrap();
    let seen = setup.generators.0.lock();
    let (first, at) = &seen.applied[0];
    assert_eq!((first.as_str(), (*at - start).as_millis()), ("fast", 201));
    assert_eq!(seen.most_in_flight, MAX_WINDOW);
}

#[tokio::test(start_paused = true)]
async fn retry_after_a_disconnect_skips_the_parts_that_had_ended() {
    let setup = Setup::unlimited();
    let request = request_with(1, ["a", "slow", "b/c"]);
    assert!(timeout(SLOW / 2, setup.push(&request)).await.is_err());
    assert_eq!(setup.push(&request).await.unwrap().rejected_spans, 1);
    assert_eq!(setup.applied(), ["a", "slow"]);
    assert_eq!(setup.budget.used(), 0);
}

#[tokio::test(start_paused = true)]
async fn record_lasts_as_long_as_the_retries() {
    let setup = Setup::unlimited();
    let request = request_with(1, ["a", "heavy"]);
    let heavy = TenantId::parse("heavy").unwrap();
    setup.budget.set_rejection_rates(&[(heavy, 1.0)]);
    for _ in 0..3 {
        setup.push(&request).await.unwrap_err();
        sleep(Duration::from_mins(6)).await;
    }
    setup.budget.set_rejection_rates(&[]);
    for _ in 0..2 {
        setup.push(&request).await.unwrap();
        assert_eq!(setup.applied(), ["a", "heavy"]);
        sleep(Duration::from_mins(6)).await;
    }
    // Successful repeats do not renew it.
    setup.push(&request).await.unwrap();
    assert_eq!(setup.applied().len(), 4);
}

#[tokio::test(start_paused = true)]
async fn disconnect_refunds_only_the_parts_that_had_not_ended() {
    let mut tenants = TenantConfig::default();
    tenants.ingestion.rate_limit_bytes = 1;
    tenants.ingestion.burst_size_bytes = request_with(150, ["a"]).len() as u64;
    let setup = Setup::with(&by_attribute(), MemoryBudget::unlimited(), tenants);
    let request = request_with(100, ["a", "slow"]);
    assert!(timeout(SLOW / 2, setup.push(&request)).await.is_err());
    assert_eq!(setup.push(&request).await.unwrap().rejected_spans, 0);
    let next = setup.push(&request_with(101, ["a", "slow"])).await;
    assert_eq!(next.unwrap().rejected_spans, 202);
}

#[tokio::test(start_paused = true)]
async fn only_new_tenants_have_limits() {
    let mut config = by_attribute();
    (
        config.max_tenants_per_request,
        config.max_new_tenants_per_minute,
    ) = (2, 0);
    let setup = Setup::new(&config, MemoryBudget::unlimited());
    for (tenants, discards) in [
        (
            vec!["new", "known1", "known2", "known3"],
            "too_many_tenants: 1 spans of new (",
        ),
        (
            vec!["new", "known4"],
            "too_many_new_tenants: 1 spans of new (",
        ),
    ] {
        let outcome = setup.push(&request_with(1, tenants)).await.unwrap();
        assert!(outcome.message.starts_with(discards), "{outcome:?}");
        assert_eq!(outcome.rejected_spans, 1);
    }
}

#[tokio::test(start_paused = true)]
async fn part_that_is_broken_before_its_first_span_is_reported() {
    let setup = Setup::unlimited();
    let mut broken = resource_with(vec![("ns", Value::StringValue("b".into()))], 0).encode_to_vec();
    broken.extend([0x12, 2, 0x12, 0x7f]);
    let mut request = [request_with(1, ["a"]), request_with(0, ["empty"])].concat();
    encoding::protobuf::put_field(&mut request, 1, &broken);
    let outcome = setup.push(&request.into()).await.unwrap();
    let expected = "malformed: 0 spans of b (";
    assert!(outcome.message.starts_with(expected), "{outcome:?}");
    assert_eq!(setup.applied(), ["a"]);
}

#[tokio::test(start_paused = true)]
async fn part_without_memory_asks_for_a_retry_of_only_itself() {
    let setup = Setup::unlimited();
    let request = request_with(1, ["a", "heavy", "b"]);
    let heavy = TenantId::parse("heavy").unwrap();
    setup.budget.set_rejection_rates(&[(heavy, 1.0)]);
    let error = setup.push(&request).await.unwrap_err();
    assert_eq!(error.discard_reason(), DiscardReason::Overloaded);
    assert_eq!(error.grpc_code(), tonic::Code::Unavailable);
    setup.budget.set_rejection_rates(&[]);
    assert_eq!(setup.push(&request).await.unwrap(), PushOutcome::default());
    assert_eq!(setup.applied(), ["a", "b", "heavy"]);
}

#[tokio::test(start_paused = true)]
async fn request_above_the_memory_budget_advances_with_each_retry() {
    let setup = Setup::new(&by_attribute(), MemoryBudget::new(100));
    let request = request_with(10, ["a", "b"]);
    assert!(setup.push(&request).await.is_err());
    setup.push(&request).await.unwrap();
    assert_eq!(setup.applied(), ["a", "b"]);
}

#[tokio::test(start_paused = true)]
async fn split_needs_memory_for_many_tenants_and_little_for_empty_resources() {
    let setup = Setup::new(&by_attribute(), MemoryBudget::new(100_000));
    let other = setup.budget.reserve(&TenantId::single(), 1).unwrap();
    let empty = Bytes::from([0x0a, 0].repeat(1_000));
    setup.push(&empty).await.unwrap();
    let request = request_with(0, numbered("t", 1_000));
    let error = setup.push(&request).await.unwrap_err();
    assert_eq!(error.discard_reason(), DiscardReason::Overloaded);
    drop(other);
    setup.push(&request).await.unwrap();
}

/// The only thread is busy from the first request to the last.
#[tokio::test]
async fn only_the_part_of_a_heavy_tenant_waits_for_cpu_time() {
    let queue = CpuFairQueue::new(TaskGroup::new(), scheduler::CpuLimit::default(), None);
    let budget = MemoryBudget::with_cpu_queue(usize::MAX.into(), queue);
    let setup = Setup::new(&by_attribute(), budget);
    for spans in [40_000, 40_001] {
        let _started = setup.push(&request_with(spans, ["heavy"])).now_or_never();
        std::thread::sleep(Duration::from_millis(5));
    }
    let request = request_with(1, ["heavy", "light"]);
    let mut push = Box::pin(setup.push(&request));
    assert!((&mut push).now_or_never().is_none());
    assert_eq!(setup.generators.0.lock().in_flight, 3);
    push.await.unwrap();
    assert_eq!(setup.applied().len(), 2);
}

#[tokio::test(start_paused = true)]
async fn broken_resource_affects_only_its_tenant() {
    let setup = Setup::unlimited();
    let mut broken = resource_with(vec![("ns", Value::StringValue("b".into()))], 2).encode_to_vec();
    broken.extend([0x12, 0x7f]);
    let mut request = request_with(1, ["a"]).to_vec();
    encoding::protobuf::put_field(&mut request, 1, &broken);
    let outcome = setup.push(&request.into()).await.unwrap();
    assert_eq!(
        (outcome.rejected_spans, setup.applied()),
        (2, vec!["a".into()])
    );
    let error = setup.push(&Bytes::from_static(b"\x0a\x7f")).await;
    assert!(matches!(error, Err(ReceiveError::Malformed { .. })));
}

#[tokio::test(start_paused = true)]
async fn many_discarded_names_give_a_short_message_and_no_series() {
    let mut config = by_attribute();
    config.max_new_tenants_per_minute = 0;
    let setup = Setup::new(&config, MemoryBudget::unlimited());
    let long = "x".repeat(140);
    let names = numbered(&long, 5_000).chain(numbered("\0/", 5_000));
    let outcome = setup.push(&request_with(1, names)).await.unwrap();
    assert_eq!(outcome.rejected_spans, 10_000);
    assert!(outcome.message.len() < MAX_MESSAGE_BYTES / 4, "{outcome:?}");
    assert!(outcome.message.contains("x0 and 4999 more"), "{outcome:?}");
    assert!(setup.distributor.metrics.rejected_spans().is_empty());
}

#[test]
fn new_tenants_are_admitted_at_their_rate_for_a_minute() {
    let mut config = by_attribute();
    config.max_new_tenants_per_minute = 4;
    let shared = SharedRequests::new(&config, None, by_name).unwrap();
    let start = Instant::now();
    let admitted_after = |seconds| {
        let now = start + Duration::from_secs(seconds);
        (0..10).filter(|_| shared.new_tenants.admits(now)).count()
    };
    assert_eq!([0, 14, 31, 600].map(admitted_after), [4, 0, 2, 4]);
}
