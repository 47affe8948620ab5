//! The memory for splitting a request.

use model::TenantId;
use prost::Message as _;
use proto::otlp::collector::ExportTraceServiceRequest;
use proto::otlp::resource::Resource;
use proto::otlp::trace::ResourceSpans;
use server::MemoryBudget;

use crate::harness::{Cluster, Options, request};

/// Makes a request whose resources have `bytes` bytes each.
fn with_resources_of(bytes: usize) -> ExportTraceServiceRequest {
    let mut request = ExportTraceServiceRequest::decode(request(0..100)).unwrap();
    for ResourceSpans { resource, .. } in &mut request.resource_spans {
        let entity = proto::otlp::common::EntityRef {
            schema_url: "x".repeat(bytes),
            ..Default::default()
        };
        *resource = Some(Resource {
            entity_refs: vec![entity],
            ..Resource::default()
        });
    }
    request
}

#[tokio::test]
async fn copies_of_a_long_resource_need_memory_of_the_budget() {
    let budget = MemoryBudget::new(1_000_000);
    let options = Options {
        budget: Some(budget.clone()),
        ..Options::default()
    };
    let cluster = Cluster::with(8, options);
    let never = with_resources_of(100_000).encode_to_vec().into();
    let rejected = cluster.push(&never).await.unwrap_err();
    assert_eq!(rejected.http_status(), 400, "{rejected}");
    let long = with_resources_of(25_000).encode_to_vec().into();
    let others = budget.reserve(&TenantId::parse("other").unwrap(), 700_000);
    let rejected = cluster.push(&long).await.unwrap_err();
    assert_eq!(rejected.http_status(), 503, "{rejected}");
    assert_eq!(cluster.counted(), [0; 8]);
    assert_eq!(cluster.ledger(), (600, 0, 600));

    drop(others);
    assert_eq!(cluster.push(&long).await.unwrap().spans, 300);
    assert_eq!(cluster.counted(), cluster.owned(0..100, 0));
    assert_eq!(budget.used(), 0);
}
