//! Requests wait for CPU time when the CPUs are busy.

use axum::body::Body;
use futures_util::FutureExt as _;
use server::CpuFairQueue;
use server::grpc::Health;
use tower::ServiceExt as _;

use super::*;
use crate::config::{GrpcReceiverConfig, HttpReceiverConfig};
use crate::test_fixtures::{request, span};

const EXPORT: &str = "/opentelemetry.proto.collector.trace.v1.TraceService/Export";

/// The only thread is busy from the first request to the last.
#[tokio::test]
async fn requests_wait_for_cpu_time_when_the_cpus_are_busy() {
    // Large enough to use up the share of the tenant.
    let message = request(vec![span(&"x".repeat(1_100_000))]).encode_to_vec();
    let length = u32::try_from(message.len()).unwrap().to_be_bytes();
    let framed = [[0].as_slice(), &length, &message].concat();
    for (path, content_type, body) in [
        ("/v1/traces", "application/x-protobuf", message),
        (EXPORT, "application/grpc", framed),
    ] {
        let turns = CpuFairQueue::new(TaskGroup::new(), scheduler::CpuLimit::default(), None);
        let fixture = Fixture::within(MemoryBudget::with_cpu_queue(usize::MAX.into(), turns));
        let distributor = &fixture.distributor;
        let health = Health::new(Shutdown::new());
        let router = match path {
            EXPORT => {
                fixture.admitted(distributor.grpc_router(&GrpcReceiverConfig::default(), &health))
            }
            _ => fixture.admitted(distributor.http_router(&HttpReceiverConfig::default())),
        };
        let send = || {
            let request = ::http::Request::post(path).header("content-type", content_type);
            let request = request.body(Body::from(body.clone())).unwrap();
            Box::pin(router.clone().oneshot(request))
        };
        assert!(send().now_or_never().is_some(), "{path}");
        std::thread::sleep(Duration::from_millis(5));
        assert!(send().now_or_never().is_some(), "{path}");
        let mut waiting = send();
        assert!((&mut waiting).now_or_never().is_none(), "{path}");
        assert_eq!(fixture.recorder.pushes().len(), 2, "{path}");
        assert_eq!(waiting.await.unwrap().status(), 200, "{path}");
        assert_eq!(fixture.recorder.pushes().len(), 3, "{path}");
    }
}
